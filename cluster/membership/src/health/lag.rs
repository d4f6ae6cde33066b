//! Measures how far this node is behind its peers, and decides whether it should get no more clients.
//!
//! Heartbeats are small, so they still arrive on a link that cannot carry the journals. They give this
//! node *targets*: timestamps that a peer has reached. Its *lag* is the time for which it has known of a
//! target without reaching it. That needs no client and no clock of another node.
//!
//! | a peer's | is a target |
//! | --- | --- |
//! | last commit | always |
//! | watermark | if it is [`WATERMARK_GAP`] ahead; idle nodes would otherwise overtake each other for ever |
//!
//! The node is *lagging* from a lag of [`LAG_MAX`] until that has fallen to [`LAG_NORMAL`], but only while
//! a peer that serves clients has a higher watermark. So the foremost of those nodes is never lagging.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::storage::ReadStorage;
use tokio::time::Instant;

use crate::member::Context;
use crate::{NodeRecord, NodeState, Role};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// A target is known within two heartbeats, so the node is lagging before a snapshot has waited for
/// ten seconds and fails.
const LAG_MAX: Duration = Duration::from_secs(7);
const LAG_NORMAL: Duration = Duration::from_secs(2);
/// In nanoseconds.
const WATERMARK_GAP: u64 = 5_000_000_000;
/// A congested link loses heartbeats, so a peer still counts as serving for this long after its last one.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);
const TARGETS_MAX: usize = 4_096;

/// What a peer's last heartbeat has said.
#[derive(Clone, Copy)]
struct Report {
    watermark: Timestamp,
    last_commit: Timestamp,
    serves_clients: bool,
}

/// A state machine without I/O.
#[derive(Default)]
struct Lag {
    /// The targets that this node has not reached, ascending, and when it learned of each.
    targets: VecDeque<(Timestamp, Instant)>,
    /// The highest recent watermark of a peer that serves clients, and when it was reported.
    foremost: Option<(Timestamp, Instant)>,
    is_excessive: bool,
}

impl Lag {
    fn observe(&mut self, own: Timestamp, reports: &[Report], now: Instant) {
        self.targets.drain(..self.targets.partition_point(|(target, _)| *target <= own));
        let target = |report: &Report| match report.watermark.nanos_since(own) >= WATERMARK_GAP {
            true => report.watermark,
            false => report.last_commit.min(report.watermark),
        };
        let known = self.targets.back().map_or(own, |(target, _)| *target);
        if let Some(new) = reports.iter().map(target).max().filter(|new| *new > known) {
            let last = (self.targets.len() == TARGETS_MAX).then(|| self.targets.pop_back());
            self.targets.push_back((new, last.flatten().map_or(now, |(_, since)| since)));
        }
        let serving = reports.iter().filter(|report| report.serves_clients);
        let foremost = serving.map(|report| (report.watermark, now));
        let earlier = self.foremost.filter(|(_, at)| now - *at < REPORT_LIFETIME);
        self.foremost = foremost.chain(earlier).max();
        let limit = if self.is_excessive { LAG_NORMAL } else { LAG_MAX };
        self.is_excessive = self.time(now) >= limit;
    }

    fn time(&self, now: Instant) -> Duration {
        self.targets.front().map_or(Duration::ZERO, |(_, since)| now - *since)
    }

    fn is_lagging(&self, own: Timestamp) -> bool {
        self.is_excessive && self.foremost.is_some_and(|(watermark, _)| watermark > own)
    }
}

pub struct LagMonitor {
    context: Arc<Context>,
    lag: Mutex<Lag>,
}

impl LagMonitor {
    pub(crate) fn new(context: Arc<Context>) -> Arc<LagMonitor> {
        Arc::new(LagMonitor { context, lag: Mutex::default() })
    }

    pub fn time(&self) -> Duration {
        self.lag.lock().time(Instant::now())
    }

    /// The lag, if it is more than a healthy node has.
    pub fn abnormal_time(&self) -> Option<Duration> {
        Some(self.time()).filter(|time| *time >= LAG_NORMAL)
    }

    /// Whether clients should use another node.
    pub fn is_lagging(&self) -> bool {
        self.lag.lock().is_lagging(self.context.storage.watermark())
    }

    /// Measures until the process ends. Sleeps while the cluster has only this node.
    pub async fn run(self: Arc<Self>) {
        let Context { membership, storage, .. } = &*self.context;
        // The wait cannot fail, because `membership` owns the channel's sender.
        let _ = membership.subscribe().wait_for(|_| membership.is_multi_node()).await;
        let mut before = Timestamp::ZERO;
        loop {
            let (own, was_lagging) = (storage.watermark(), self.is_lagging());
            let reports = self.reports();
            let target = {
                let mut lag = self.lag.lock();
                lag.observe(own, &reports, Instant::now());
                lag.targets.back().map(|(target, _)| *target)
            };
            match (was_lagging, self.is_lagging()) {
                (false, true) => tracing::warn!("this node is far behind its peers, and not ready"),
                (true, false) => tracing::warn!("this node is no longer reported as lagging"),
                (false, false) | (true, true) => {}
            }
            // Without a commit, the watermark advances only while somebody waits for it.
            let has_stopped = std::mem::replace(&mut before, own) == own;
            let advancing = async {
                if let Some(target) = target.filter(|_| has_stopped) {
                    // After a failure, the lag keeps growing.
                    let _ = storage.wait_for(target).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = runtime::ticks::next(CHECK_INTERVAL) => {}
                () = advancing => {}
            }
        }
    }

    fn reports(&self) -> Vec<Report> {
        let Context { membership, heartbeats, .. } = &*self.context;
        let report = |peer: NodeRecord| {
            let response = heartbeats.last_response(peer.node)?;
            let serves_clients = peer.role == Role::Full
                && peer.state == NodeState::Member
                && heartbeats.may_lead(peer.node);
            let (watermark, last_commit) = (response.watermark(), response.last_commit);
            Some(Report { watermark, last_commit, serves_clients })
        };
        let peers = membership.nodes().into_iter().filter(|one| one.node != membership.node_id());
        peers.filter_map(report).collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp(seconds * 1_000_000_000)
    }

    fn report(watermark: u64, last_commit: u64) -> Report {
        Report { watermark: at(watermark), last_commit: at(last_commit), serves_clients: true }
    }

    /// Returns a function that takes the time, this node's watermark and the reports, and gives the
    /// seconds of lag and whether the node is lagging.
    fn node() -> impl FnMut(u64, u64, &[Report]) -> (u64, bool) {
        let (mut lag, start) = (Lag::default(), Instant::now());
        move |seconds, own, reports| {
            let now = start + Duration::from_secs(seconds);
            lag.observe(at(own), reports, now);
            assert!(lag.targets.len() <= TARGETS_MAX);
            (lag.time(now).as_secs(), lag.is_lagging(at(own)))
        }
    }

    #[test]
    fn node_that_lacks_one_commit_of_an_idle_cluster_lags_until_it_has_it() {
        let (mut node, peer) = (node(), [report(101, 101)]);
        assert_eq!(node(0, 100, &peer), (0, false));
        assert_eq!(node(6, 100, &peer), (6, false));
        assert_eq!(node(7, 100, &peer), (7, true));
        assert_eq!(node(9, 100, &[]), (9, true), "a heartbeat is lost");
        assert_eq!(node(12, 100, &[]), (12, false), "no other node serves");
        assert_eq!(node(13, 100, &[Report { serves_clients: false, ..peer[0] }]), (13, false));
        assert_eq!(node(14, 100, &peer), (14, true));
        assert_eq!(node(15, 101, &peer), (0, false));
    }

    #[test]
    fn watermark_of_a_peer_without_commits_counts_only_if_it_is_far_ahead() {
        let mut node = node();
        assert_eq!(node(0, 100, &[report(104, 50)]), (0, false));
        assert_eq!(node(60, 100, &[report(104, 50)]), (0, false));
        assert_eq!(node(61, 100, &[report(161, 50)]), (0, false));
        assert_eq!(node(68, 100, &[report(168, 50)]), (7, true));
    }

    #[test]
    fn node_that_falls_behind_a_load_is_ready_again_only_when_it_has_nearly_caught_up() {
        let mut node = node();
        for now in 1..10_000 {
            assert_eq!(node(now, 0, &[report(now, now)]), (now - 1, now > 7));
        }
        for now in 10_000..10_010 {
            assert!(node(now, now - 5, &[report(now, now)]).1);
        }
        assert_eq!(node(10_010, 10_008, &[report(10_010, 10_010)]), (1, false));
    }

    /// The nodes advance at random, and hear of each other late or not at all.
    #[test]
    fn nodes_never_lag_all_at_once() {
        let mut lagged = 0;
        for seed in 0..100 {
            let (mut random, start) = (StdRng::seed_from_u64(seed), Instant::now());
            let (mut lags, mut history) = ([(); 3].map(|()| Lag::default()), vec![[0; 3]]);
            for second in 1..200 {
                let mut own: [u64; 3] = history[history.len() - 1];
                for watermark in &mut own {
                    if random.random_ratio(1, 8) {
                        *watermark = random.random_range(*watermark..=second);
                    }
                }
                history.push(own);
                for (node, lag) in lags.iter_mut().enumerate() {
                    let heard = history[history.len() - 1 - random.random_range(0..2)];
                    let peers = (0..3).filter(|peer| *peer != node && random.random_ratio(3, 4));
                    let reports =
                        Vec::from_iter(peers.map(|peer| report(heard[peer], heard[peer])));
                    lag.observe(at(own[node]), &reports, start + Duration::from_secs(second));
                }
                let lagging = (0..3).filter(|node| lags[*node].is_lagging(at(own[*node]))).count();
                assert!(lagging < 3, "seed {seed}, second {second}");
                lagged += lagging;
            }
        }
        assert!(lagged > 0);
    }
}
