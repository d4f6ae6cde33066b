//! Tests that leadership leaves a node that answers its peers slowly.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::Signal;
use tests::connect::connect;
use tests::server::metric;
use tests::wait::poll_async;
use tests::{Options, forming};

use super::{LIMIT, retry};

/// The leader runs 50 of every 500 ms, as under a CPU quota whose period divides that of the heartbeats.
#[tokio::test(flavor = "multi_thread")]
async fn throttled_leader_hands_over_and_is_named_in_the_status() {
    let servers = forming::nodes(3, &forming::stall_tolerant(Options::default()));
    let (slow, healthy) = (&servers[0], &servers[1]);
    let client = connect(healthy).await;
    retry(&client, "create table if not exists t (id int primary key, n int)").await;
    assert!(forming::leaders(healthy).contains(&1));
    let is_done = AtomicBool::new(false);
    let throttle = async {
        while !is_done.load(Ordering::Relaxed) {
            slow.signal(Signal::STOP);
            tokio::time::sleep(Duration::from_millis(450)).await;
            slow.signal(Signal::CONT);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let has_moved = || async {
        retry(&client, "insert into t values (1, 0) on conflict (id) do update set n = t.n + 1")
            .await;
        let is_reported =
            forming::status(healthy)["messages"].to_string().contains("Node 1 is slow");
        (is_reported && forming::leaders(healthy).iter().all(|leader| *leader > 1)).then_some(())
    };
    let watch = async {
        let moved = poll_async(LIMIT, has_moved).await;
        is_done.store(true, Ordering::Relaxed);
        moved
    };
    let ((), moved) = tokio::join!(throttle, watch);
    assert!(moved.is_some(), "{:#}", forming::status(healthy));
    assert_eq!(metric(healthy, "quorate_cluster_slow_nodes"), Some(1.0));
}
