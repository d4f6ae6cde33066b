//! Tests that an idle cluster sends little, and still replaces a leader that falls silent.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tests::connect::{connect, rows};
use tests::wait::poll_async;
use tests::{Options, forming};

use super::proxy::{Counts, Fault, counted_link};
use super::{LIMIT, retry, until};

/// Raft heartbeats and their responses take 20 writes a second, and node heartbeats and clock probes
/// another 8. TCP adds one acknowledgement to each exchange, which makes at most 60 packets.
const WRITES_PER_SECOND_MAX: usize = 40;
const WINDOW: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn idle_cluster_goes_quiet_and_still_replaces_a_silent_leader() {
    let (mut nodes, counts) = ([4; 3].map(Options::adjudicators), Arc::new(Counts::default()));
    let mut links = Vec::new();
    for pair in [[0, 1], [0, 2], [1, 2]] {
        let ends = nodes.get_disjoint_mut(pair).expect("two nodes");
        links.push((pair, counted_link(ends, counts.clone()).await));
    }
    let servers = forming::nodes_of(nodes.into(), None);
    retry(&connect(&servers[0]).await, "create table if not exists t as select 7 as id").await;

    // A busy machine delays responses, which makes heartbeats frequent. So wait for one quiet window.
    let fewest = AtomicUsize::new(usize::MAX);
    let is_quiet = || async {
        counts.writes.store(0, Ordering::Relaxed);
        tokio::time::sleep(WINDOW).await;
        let per_second = counts.writes.load(Ordering::Relaxed) / WINDOW.as_secs() as usize;
        fewest.fetch_min(per_second, Ordering::Relaxed);
        (1..=WRITES_PER_SECOND_MAX).contains(&per_second).then_some(())
    };
    assert!(poll_async(LIMIT, is_quiet).await.is_some(), "at least {fewest:?} writes a second");

    let leader = forming::leaders(&servers[0])[0];
    let index = usize::try_from(leader).expect("small") - 1;
    for (_, link) in links.iter().filter(|(pair, _)| pair.contains(&index)) {
        link.send_replace(Fault::Silent);
    }
    let survivor = &servers[(index + 1) % 3];
    until("new leaders", || {
        let leaders = forming::leaders(survivor);
        !leaders.is_empty() && leaders.iter().all(|one| ![0, leader].contains(one))
    });
    let client = connect(survivor).await;
    retry(&client, "update t set id = 8").await;
    assert_eq!(rows(&client, "select id from t").await, ["8"]);
}
