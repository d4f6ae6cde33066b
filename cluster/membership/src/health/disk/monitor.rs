//! Samples the disk, and keeps the node from leading journals while its disk is full, stalled or
//! slow.
//!
//! A node steps down and stays out of a journal's elections only while a majority of the voters
//! have better disks. Without such a majority no other leader could commit either, so the node
//! remains the leader.
//!
//! This module never waits for the disk. A leader transfer needs only a message. After that message
//! the old leader sends no more Raft heartbeats, and a leader that is blocked on the WAL sends none
//! anyway. The server's log file may be on the unhealthy disk, so another thread writes this
//! module's log messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use journal::GroupStatus;
use parking_lot::Mutex;
use protocol::JournalId;
use storage::Condition;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::detector::{Detector, DiskReport, Sample};
use super::{DiskHealth, FreeSpace};
use crate::NodeState;
use crate::member::Context;
use crate::placement::replicas::MAX_LAG_TO_LEAD;

const TICK: Duration = Duration::from_millis(100);
/// The interval while no operation is pending, and none has been slow lately.
const IDLE_TICK: Duration = Duration::from_millis(200);
/// When the monitor samples the disk, it adds the time since the previous sample to the duration of
/// a pending operation, but at most this much. A pause of the whole process therefore does not
/// count as a disk stall.
const LONGEST_TICK: Duration = Duration::from_millis(200);
/// The interval between repeated leader transfer requests.
const STEP_DOWN_RETRY: Duration = Duration::from_secs(1);
/// A node with a full, stalled or slow disk stays out of a journal's elections. It may become a
/// candidate again if no responsive peer has led the journal for this long.
const ABSTENTION_LIMIT: Duration = Duration::from_secs(5);
const ALLOCATION_RETRY: Duration = Duration::from_secs(2);

pub(crate) struct DiskMonitor {
    context: Arc<Context>,
    /// The detector, and the time of its last sample.
    detector: Mutex<(Detector, Instant)>,
}

/// The state kept for a journal that this node avoids leading because its disk is unhealthy.
struct Abstention {
    /// The last time that this node saw a responsive peer leading the journal. The initial value is
    /// the time at which this node began to stay out of the journal's elections.
    led_at: Instant,
    /// The time at which this node last asked to step down as the journal's leader, and the task
    /// that runs its first leader transfer attempt.
    step_down: Option<(Instant, JoinHandle<()>)>,
}

/// Chooses the voter to which a leader with an unhealthy disk transfers its leadership. `rank` is
/// `Some` for the nodes that have a better disk. A caught-up voter is preferred, and then the
/// lowest `rank`. Returns `None` unless a majority of the voters have a better disk.
fn successor<R: Ord>(status: &GroupStatus, rank: impl Fn(u64) -> Option<R>) -> Option<u64> {
    let voters = || status.members.iter().filter(|member| member.is_voter);
    let ranked = voters().filter_map(|member| {
        let is_behind = member.lag.is_none_or(|lag| lag > MAX_LAG_TO_LEAD);
        Some((is_behind, rank(member.node)?, member.node))
    });
    let ranked: Vec<_> = ranked.collect();
    let is_majority = ranked.len() * 2 > voters().count();
    ranked.into_iter().min().filter(|_| is_majority).map(|(_, _, node)| node)
}

impl DiskMonitor {
    pub fn new(context: Arc<Context>, min_election_timeout: Duration) -> Arc<DiskMonitor> {
        let detector = Mutex::new((Detector::new(min_election_timeout), Instant::now()));
        Arc::new(DiskMonitor { context, detector })
    }

    pub fn health(&self) -> DiskHealth {
        // Sample the disk here if the cluster has only this node. Such a node runs no background
        // sampling task, so that an idle process never wakes up.
        if !self.context.membership.is_multi_node() {
            let sample = self.sample(Duration::MAX);
            if sample.log.is_full && sample.space != FreeSpace::BelowReserve {
                self.context.journals.retry_allocation();
            }
        }
        self.report().health
    }

    fn report(&self) -> DiskReport {
        self.detector.lock().0.report()
    }

    fn sample(&self, longest_tick: Duration) -> Sample {
        let Context { journals, storage, platform, heartbeats, .. } = &*self.context;
        let space = platform.free_space();
        let is_storage_full = matches!(storage.condition(), Condition::Full { .. });
        let (log, storage) = (journals.log_progress(), storage.progress());
        let sample = Sample { log, storage, space, is_storage_full };
        let (detector, sampled_at) = &mut *self.detector.lock();
        let now = Instant::now();
        detector.observe(sample, (now - *sampled_at).min(longest_tick));
        *sampled_at = now;
        heartbeats.set_disk(detector.report());
        sample
    }

    /// Monitors the disk until the process ends. Sleeps while the cluster has only this node.
    pub async fn run(self: Arc<Self>) {
        let Context { membership, heartbeats, journals, platform, .. } = &*self.context;
        // The wait cannot fail, because `membership` owns the channel's sender.
        let _ = membership.subscribe().wait_for(|_| membership.is_multi_node()).await;
        let mut abstentions: BTreeMap<JournalId, Abstention> = BTreeMap::new();
        let (mut round, mut has_asked) = (heartbeats.rounds(), false);
        let (mut logged, mut retried_at) = (DiskHealth::Healthy, Instant::now());
        let mut is_idle = false;
        loop {
            runtime::ticks::next(if is_idle { IDLE_TICK } else { TICK }).await;
            let sample = self.sample(LONGEST_TICK);
            is_idle = self.detector.lock().0.is_idle();
            if std::mem::replace(&mut round, heartbeats.rounds()) != round {
                self.compare();
            }
            let needs_comparison = self.detector.lock().0.needs_comparison();
            if needs_comparison && !has_asked {
                heartbeats.poll_soon();
            }
            has_asked = needs_comparison;
            for journal in self.context.journal_ids() {
                let before = abstentions.remove(&journal);
                let after = self.abstain(journal, before).await;
                abstentions.extend(after.map(|abstention| (journal, abstention)));
            }
            let may_have_room = sample.log.is_full && sample.space != FreeSpace::BelowReserve;
            if may_have_room && retried_at.elapsed() >= ALLOCATION_RETRY {
                retried_at = Instant::now();
                journals.retry_allocation();
            }
            let health = self.report().health;
            if std::mem::replace(&mut logged, health) != health {
                platform.spawn_blocking(Box::new(move || log_change(health)));
            }
        }
    }

    fn compare(&self) {
        let Context { membership, heartbeats, .. } = &*self.context;
        // Compare this node's disk latency only with that of peers that store rows. The disks of
        // other nodes have too little work for a fair comparison.
        let peers = membership.nodes().into_iter();
        let peers = peers.filter(|one| one.node != membership.node_id() && one.role.keeps_rows());
        let waits = peers.filter_map(|one| heartbeats.last_response(one.node));
        let waits = waits.map(|response| response.progress.disk.longest_wait).collect();
        let detector = &mut self.detector.lock().0;
        detector.compare(waits);
        heartbeats.set_disk(detector.report());
    }

    /// Ranks `node` as a successor to this node, which must step down as leader because its disk is
    /// unhealthy. The lowest rank is preferred. Returns `None` unless `node` is a responsive peer
    /// with a better disk.
    fn rank(&self, node: u64) -> Option<(bool, bool, bool)> {
        let Context { membership, heartbeats, .. } = &*self.context;
        let node = u32::try_from(node).ok().filter(|node| *node != membership.node_id())?;
        let (record, own) = (membership.get(node)?, membership.get(membership.node_id())?);
        let disk = heartbeats.last_response(node)?.progress.disk;
        let should_lead = record.role.keeps_rows() && record.state == NodeState::Member;
        let is_remote = record.locality.region != own.locality.region;
        let is_better = self.detector.lock().0.is_worse_than(&disk);
        is_better.then_some((!should_lead, disk.is_on_probation, is_remote))
    }

    /// Makes this node step down as leader of `journal` and stay out of its elections while the
    /// local disk is full, stalled or slow. Returns `None` once the node takes part in elections
    /// again.
    async fn abstain(&self, journal: JournalId, before: Option<Abstention>) -> Option<Abstention> {
        let Context { journals, membership, heartbeats, .. } = &*self.context;
        let status =
            self.report().health.is_sick().then(|| journals.status(journal).ok()).flatten();
        let next = status.as_ref().and_then(|status| successor(status, |node| self.rank(node)));
        let (Some(status), Some(next)) = (status, next) else {
            journals.set_may_campaign(journal, true);
            return None;
        };
        let now = Instant::now();
        let mut abstention = before.unwrap_or(Abstention { led_at: now, step_down: None });
        let leader = status.leader.and_then(|leader| u32::try_from(leader).ok());
        let is_leader = leader == Some(membership.node_id());
        if !is_leader && leader.is_some_and(|leader| heartbeats.last_response(leader).is_some()) {
            abstention.led_at = now;
        }
        journals.set_may_campaign(journal, now - abstention.led_at >= ABSTENTION_LIMIT);
        match &mut abstention.step_down {
            _ if !is_leader => {}
            // Step down with a planned leader transfer, which hands over the row locks and the
            // conflict history, so that other nodes' transactions survive the change of leader. The
            // locks of this node's own transactions are handed over too; the lock service frees
            // them if the disk stays stalled.
            None => {
                metrics::counter!("quorate_disk_step_downs_total").increment(1);
                let journals = Arc::clone(journals);
                // The result of the leader transfer is ignored. If the transfer fails and this node
                // stays the leader, a later call of this function asks it to step down again.
                let transfer = async move { drop(journals.transfer_leader(journal, next).await) };
                abstention.step_down = Some((now, runtime::spawn(transfer)));
            }
            Some((asked_at, transfer)) => {
                if transfer.is_finished() && now - *asked_at >= STEP_DOWN_RETRY {
                    *asked_at = now;
                    // A timeout is ignored. It occurs if the Raft group is blocked on the disk and
                    // handles no requests, and the followers then elect another leader by
                    // themselves.
                    let _ = tokio::time::timeout(TICK, journals.step_down(journal, next)).await;
                }
            }
        }
        Some(abstention)
    }
}

fn log_change(health: DiskHealth) {
    let disk = health.name();
    match health {
        DiskHealth::Healthy => tracing::info!("the disk is healthy again"),
        DiskHealth::LowSpace => tracing::warn!(disk, "the disk is low on space"),
        DiskHealth::Full | DiskHealth::Stalled | DiskHealth::Slow => {
            tracing::warn!(disk, "the disk is unhealthy; this node leads only if no other can");
        }
    }
}

#[cfg(test)]
mod tests {
    use journal::Member;

    use super::*;

    /// Calls `successor` for a journal that node 1 leads. Nodes 1 to `voters` vote, node 9 is a
    /// learner, the nodes in `better` have better disks, and node `behind` lags.
    fn next(voters: u64, better: &[u64], behind: u64) -> Option<u64> {
        let member = |node| {
            let lag = Some(if node == behind { MAX_LAG_TO_LEAD + 1 } else { 0 });
            Member { node, is_voter: node != 9, lag }
        };
        let members = (1..=voters).chain([9]).map(member).collect();
        let status =
            GroupStatus { leader: Some(1), term: 1, members, is_changing: false, is_joint: false };
        successor(&status, |node| better.iter().position(|one| *one == node))
    }

    #[test]
    fn leader_with_a_failing_disk_steps_down_only_for_a_healthier_majority() {
        assert_eq!(next(3, &[3, 2], 0), Some(3));
        assert_eq!(next(3, &[3, 2], 3), Some(2), "one that has caught up comes first");
        assert_eq!(next(3, &[], 0), None);
        assert_eq!(next(3, &[2, 9], 0), None);
        assert_eq!(next(1, &[9], 0), None);
        assert_eq!(next(6, &[2, 3, 4], 0), None);
        assert_eq!(next(6, &[2, 3, 4, 5], 0), Some(2));
    }
}
