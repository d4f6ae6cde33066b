//! A primary whose data directory is rolled back to a snapshot of its disk.

use tests::Server;
use tests::global::{self, converge, try_rows};
use tests::rollback::{raise_ceilings, roll_back, snapshot};
use tests::wait::poll_async;

use super::{catch_up, run, small};

const COUNT: &str = "select count(*) from ticks";

#[tokio::test(flavor = "multi_thread")]
async fn after_a_rollback_that_lost_no_commit_a_standby_skips_nothing() {
    let mut primary = Server::start(small());
    let mut standby = global::standby(&primary, small());
    catch_up(&primary, &standby).await;
    let saved = snapshot(&primary);
    raise_ceilings(&primary, 12).await;
    standby.kill();
    roll_back(&mut primary, &saved);
    primary.restart();
    // The journals grow past the standby's checkpoint before it returns.
    for _ in 0..60 {
        run(&primary, "insert into ticks default values").await;
    }
    standby.restart();
    let has_diverged = poll_async(global::LIMIT, || async {
        let status = global::status(&standby);
        if status["error"].to_string().contains("the timelines have diverged") {
            return status["lag_seconds"].is_null().then_some(true);
        }
        // A slow start may raise the ceiling so often that the checkpoint is on the new history too.
        (try_rows(&standby, COUNT).await? == ["61"]).then_some(false)
    });
    if has_diverged.await.unwrap_or_else(|| panic!("{:#}", global::status(&standby))) {
        // The standby remembers it without the primary.
        primary.kill();
        standby.kill();
        standby.restart();
        assert!(global::status(&standby)["lag_seconds"].is_null());
        assert_eq!(try_rows(&standby, COUNT).await.expect("it serves reads"), ["1"]);
        primary.restart();
        assert_eq!(global::run(&standby, &["rejoin", "--allow-data-loss"]).0, 0);
    }
    assert_eq!(converge(&primary, &standby, COUNT).await, ["61"]);
}
