//! Tests how a standby behaves after its primary's data directory is rolled back to a disk
//! snapshot.

use tests::Server;
use tests::global::{self, converge, try_rows};
use tests::rollback::{raise_ceilings, roll_back, snapshot};
use tests::wait::poll_async;

use super::{catch_up, run, small};

const COUNT: &str = "select count(*) from ticks";

#[tokio::test(flavor = "multi_thread")]
async fn standby_skips_no_commits_after_a_primary_disk_rollback() {
    let mut primary = Server::start(small());
    let mut standby = global::standby(&primary, small());
    catch_up(&primary, &standby).await;
    let saved = snapshot(&primary);
    raise_ceilings(&primary, 12).await;
    standby.kill();
    roll_back(&mut primary, &saved);
    primary.restart();
    // While the standby is down, grow the primary's journals beyond the positions up to which the
    // standby has replicated.
    for _ in 0..60 {
        run(&primary, "insert into ticks default values").await;
    }
    standby.restart();
    let has_diverged = poll_async(global::LIMIT, || async {
        let status = global::status(&standby);
        if status["error"].to_string().contains("the timelines have diverged") {
            return status["lag_seconds"].is_null().then_some(true);
        }
        // Accept a standby that reports no divergence, provided that it has all rows. Divergence
        // can go unreported if the rolled-back primary starts slowly. The primary then appends so
        // many ceiling entries to its journals that the standby's saved journal positions are also
        // valid in the primary's new history.
        (try_rows(&standby, COUNT).await? == ["61"]).then_some(false)
    });
    if has_diverged.await.unwrap_or_else(|| panic!("{:#}", global::status(&standby))) {
        // The standby must remember that its history has diverged from the primary's. After it
        // restarts while the primary is down, it must still report its lag as null (unknown).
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

#[tokio::test(flavor = "multi_thread")]
async fn diverged_standby_keeps_its_rows_after_journal_trimming() {
    let mut primary = Server::start(small().with(&["--max-journal-retention", "1MiB"]));
    run(&primary, "create table churn (id int primary key, v text)").await;
    let mut standby = global::standby(&primary, small());
    catch_up(&primary, &standby).await;
    let saved = snapshot(&primary);
    catch_up(&primary, &standby).await;
    roll_back(&mut primary, &saved);
    primary.restart();
    let has_diverged =
        |status: &serde_json::Value| status["error"].to_string().contains("have diverged");
    global::wait_status(&standby, has_diverged);
    standby.kill();

    let rewrite = "insert into churn values (1, repeat('c', 1000000) || random()) on conflict (id) do update set v = excluded.v";
    // Restart the primary halfway through the writes. Each start begins a new, small WAL segment,
    // so the test can exceed the journal's retention limit without filling a large segment.
    for round in 0..20 {
        run(&primary, rewrite).await;
        if round == 10 {
            primary.stop();
            primary.restart();
        }
    }
    let second_segment = primary.data_directory().join("journal/0000000000000002.log");
    tests::wait::poll(global::LIMIT, || (!second_segment.exists()).then_some(()))
        .expect("the journal is trimmed");
    standby.restart();
    global::wait_status(&standby, has_diverged);
    assert_eq!(try_rows(&standby, COUNT).await.expect("it serves reads"), ["2"]);
}
