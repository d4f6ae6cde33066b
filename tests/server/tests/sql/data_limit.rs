//! A node under `ulimit -d`.

use tests::connect::{connect, rows};
use tests::server::program;
use tests::{Options, Server, upgrades};

#[tokio::test]
async fn thread_stacks_leave_the_data_limit_to_the_heap() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let text = format!("ulimit -c 0; ulimit -d 819200; exec '{}' \"$@\"", program().display());
    let program = Some(upgrades::script(folder.path().join("limited"), &text));
    let server = Server::start(Options { program, ..Options::default() });
    let client = connect(&server).await;
    rows(&client, "select pg_advisory_lock(1)").await;
    // Each statement waits on a thread of its own.
    let wait = |_| async { rows(&connect(&server).await, "select pg_advisory_xact_lock(1)").await };
    tokio::join!(futures::future::join_all((0..30).map(wait)), async {
        let all_wait = || async {
            let sql =
                "select count(*) from pg_stat_activity where query like 'select pg_advisory_xact%'";
            (rows(&client, sql).await == ["30"]).then_some(())
        };
        tests::wait::poll_async(std::time::Duration::from_secs(60), all_wait)
            .await
            .expect("all wait");
        assert_eq!(
            rows(&client, "select octet_length(repeat(repeat('x', 1000), 40000))").await,
            ["40000000"]
        );
        rows(&client, "select pg_advisory_unlock(1)").await;
    });
}
