//! Nodes with default flags under clock offsets, clock jumps and common time daemons.
//!
//! Checks: L1

use std::time::SystemTime;

use tests::connect::{connect, rows, sqlstate, try_connect};
use tests::wait::poll_async;
use tests::{Server, forming};

use crate::LIMIT;
use crate::fake_kernel::{Daemon, FakeKernel};

const HOUR_MS: i64 = 3_600_000;
/// Options that advertise the host name `127.1`. It resolves to 127.0.0.1, but nodes treat it as
/// the name of another machine.
const REMOTE: [&str; 2] = ["--advertise-host", "127.1"];
const PROCESS: [&str; 2] = ["--qp-isolation", "process"];

async fn create(node: &Server) {
    rows(&connect(node).await, "CREATE TABLE counter AS SELECT 0 AS n").await;
}

/// Writes through each node in turn, and asserts that every node sees each write immediately.
async fn assert_fresh(nodes: &[Server]) {
    let check = async {
        let clients = futures::future::join_all(nodes.iter().map(connect)).await;
        for writer in clients.iter().cycle().take(6) {
            let written: i32 = loop {
                match writer.query_one("UPDATE counter SET n = n + 1 RETURNING n", &[]).await {
                    Ok(row) => break row.get(0),
                    Err(error) => assert_eq!(sqlstate(&error), "40001", "{error:?}"),
                }
            };
            let reads = clients.iter().map(|reader| rows(reader, "SELECT n FROM counter"));
            for seen in futures::future::join_all(reads).await {
                assert_eq!(seen, [written.to_string()], "a stale read");
            }
        }
    };
    tokio::time::timeout(LIMIT, check).await.expect("commits do not hang");
}

/// Waits until `now()` on every node differs from the true time by `offset_ms`. Asserts that no
/// read is stale, both during and after the wait.
async fn assert_follows(nodes: &[Server], offset_ms: i64) {
    let followed = poll_async(LIMIT, || async {
        assert_fresh(nodes).await;
        for node in nodes {
            let now = connect(node)
                .await
                .query_one("SELECT extract(epoch FROM now())::float8", &[])
                .await;
            let expected =
                SystemTime::UNIX_EPOCH.elapsed().ok()?.as_secs_f64() + offset_ms as f64 / 1e3;
            ((now.ok()?.get::<_, f64>(0) - expected).abs() < 60.0).then_some(())?;
        }
        Some(())
    });
    assert!(followed.await.is_some(), "now() is not {offset_ms} ms from true time");
    assert_fresh(nodes).await;
    let client = connect(&nodes[0]).await;
    let present = rows(&client, "SELECT n FROM counter, pg_sleep(0.2)").await;
    assert_eq!(rows(&client, "SELECT n FROM counter AS OF SYSTEM TIME '-50ms'").await, present);
}

async fn restart_all(nodes: &mut [Server], meanwhile: impl FnOnce()) {
    nodes.iter_mut().for_each(Server::kill);
    meanwhile();
    nodes.iter_mut().for_each(Server::spawn);
    for node in nodes.iter() {
        let ready = poll_async(LIMIT, || async {
            (forming::status(node)["state"] == "ready").then_some(())?;
            try_connect(node).await.ok()
        });
        assert!(ready.await.is_some(), "{}", node.log());
    }
}

/// The nodes must stay up under each simulated state of the time daemon, including an outage.
#[tokio::test(flavor = "multi_thread")]
async fn reads_are_never_stale_when_host_clocks_are_poorly_synchronized() {
    let kernels = [400, -400, 150].map(|offset_ms| FakeKernel::new(Daemon::Timesyncd, offset_ms));
    let mut options: Vec<_> = kernels.iter().map(|kernel| kernel.options().with(&REMOTE)).collect();
    options[1] = options[1].clone().with(&PROCESS);
    let mut nodes = forming::nodes_of(options, None);
    create(&nodes[0]).await;
    assert_fresh(&nodes).await;
    for (daemon, offsets) in [
        (Daemon::Outage, [1_800, 900, -1_800]),
        (Daemon::ChronyWithoutRtcsync, [0, 0, HOUR_MS]),
        (Daemon::Container, [HOUR_MS, 0, -HOUR_MS]),
    ] {
        kernels.iter().zip(offsets).rev().for_each(|(kernel, offset)| kernel.set(daemon, offset));
        let measured = poll_async(LIMIT, || async {
            assert_fresh(&nodes).await;
            let third = &forming::status(&nodes[0])["nodes"][2];
            let error = third["clock_offset_ms"].as_f64()? - (offsets[2] - offsets[0]) as f64;
            (error.abs() < 100.0 && third["clock_bound_ms"].as_f64()? < 100.0).then_some(())
        });
        assert!(measured.await.is_some(), "{daemon:?}: {}", forming::status(&nodes[0]));
    }
    nodes[0].kill();
    assert_fresh(&nodes[1..]).await;
    nodes[0].restart();
    assert_follows(&nodes, 0).await;
}

async fn survive_clock_jumps(count: usize, flags: &[&str]) {
    let kernel = FakeKernel::new(Daemon::Timesyncd, 0);
    let mut nodes = forming::nodes(count, &kernel.options().with(flags));
    create(&nodes[0]).await;
    for offset_ms in [HOUR_MS, 0] {
        kernel.set(Daemon::Timesyncd, offset_ms);
        assert_follows(&nodes, offset_ms).await;
    }
    restart_all(&mut nodes, || kernel.set(Daemon::Timesyncd, -HOUR_MS)).await;
    assert_follows(&nodes, -HOUR_MS).await;
    nodes.extend(forming::join(&nodes[0], vec![kernel.options().with(flags)]));
    assert_follows(&nodes, -HOUR_MS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_survives_forward_and_backward_clock_jumps() {
    survive_clock_jumps(1, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_nodes_on_one_host_survive_forward_and_backward_clock_jumps() {
    survive_clock_jumps(3, &PROCESS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn point_in_time_restore_works_on_a_host_whose_clock_is_behind() {
    let (kernel, folder) =
        (FakeKernel::new(Daemon::Timesyncd, HOUR_MS), tempfile::tempdir().expect("a directory"));
    let archives = ["a", "b", "c"].map(|name| folder.path().join(name).display().to_string());
    let mut node = Server::start(kernel.options().with(&["--archive", &archives[0]]));
    create(&node).await;
    for (round, pair) in (1..).zip(archives.windows(2)) {
        let client = connect(&node).await;
        let is_on = poll_async(LIMIT, || async {
            rows(&client, "SELECT 1 FROM sys.backups WHERE state = 'ok'").await.pop()
        });
        is_on.await.expect("backup starts");
        rows(&client, "UPDATE counter SET n = n + 1").await;
        // Leave a gap around the restore time, because the archive records the clock offset only to
        // within 10 ms.
        rows(&client, "SELECT pg_sleep(0.05)").await;
        let time = rows(&client, "SELECT now() FROM pg_sleep(0.05)").await.remove(0);
        rows(&client, "DELETE FROM counter").await;
        let flushed = tests::command::run(&node.data_directory(), &["backup", "create"]);
        node = Server::prepare(tests::Options::default().with(&["--archive", &pair[1]]));
        let restored = tests::command::run(
            &node.data_directory(),
            &["restore", "--archive", &pair[0], "--to", &time],
        );
        assert_eq!(restored.code, Some(0), "{flushed:?} {restored:?}");
        node.restart();
        assert_eq!(rows(&connect(&node).await, "TABLE counter").await, [format!("{round}")]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn max_clock_offset_stops_only_the_node_that_exceeds_it() {
    let kernels = [5, -5, 0].map(|offset_ms| FakeKernel::new(Daemon::Container, offset_ms));
    let mut options: Vec<_> = kernels.iter().map(|kernel| kernel.options().with(&REMOTE)).collect();
    options[2] = options[2].clone().with(&["--max-clock-offset", "7ms"]);
    let mut nodes = forming::nodes_of(options, None);
    create(&nodes[0]).await;
    assert_fresh(&nodes).await;
    assert_eq!(forming::status(&nodes[2])["nodes"][2]["clock_bound_ms"], 7.0);
    kernels[2].set(Daemon::Container, HOUR_MS);
    assert_eq!(nodes[2].wait_exit().code(), Some(9));
    assert_follows(&nodes[..2], 0).await;
}
