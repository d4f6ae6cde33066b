//! Classifies a disk's health from samples of its progress. A state machine without I/O.
//!
//! Below, the *limit* is two seconds or the minimum election timeout, whichever is longer. The
//! *peers' wait* is the lower median of the longest recent waits that the other nodes report. A
//! WAL write is *slow* if it takes at least a fifth of the limit.
//!
//! | health | begins when | ends when |
//! | --- | --- | --- |
//! | stalled | one operation has reached the limit and has also taken four times the peers' wait; or it has taken five times the limit | the operation finishes |
//! | slow | the last ten seconds had at least three slow WAL writes, their total is at least twice the limit, and their mean is at least four times the peers' wait | that no longer holds |
//! | full | free space is below the reserve, or a write of the WAL or of storage fails for lack of space | there is space |
//!
//! Nodes on one overloaded machine or disk all wait, so the comparison with the peers marks none of
//! them as stalled or slow.

use std::collections::VecDeque;
use std::time::Duration;

use journal::LogProgress;
use serde::{Deserialize, Serialize};
use storage::StorageProgress;

use super::{DiskHealth, FreeSpace};

/// The minimum stall limit. An I/O operation must take at least this long before the disk counts as
/// stalled.
const STALL_LIMIT: Duration = Duration::from_secs(2);
/// An operation that takes this many times the stall limit counts as stalled without a comparison
/// with the peers' disks.
const LIMITS_WITHOUT_COMPARISON: u32 = 5;
/// A WAL write counts as slow if it takes at least the disk stall limit divided by this number.
const SLOW_DIVISOR: u32 = 5;
const SLOW_WRITES_MIN: u32 = 3;
/// A node's disk counts as worse than a peer's only if its I/O waits are this many times longer.
const WORSE_FACTOR: u32 = 4;
/// How long the duration of a finished disk operation is remembered.
const WINDOW: Duration = Duration::from_secs(10);
/// How long a disk must be healthy again before leadership is moved back to its node.
const PROBATION: Duration = Duration::from_secs(10);
/// An operation's duration is divided by one of these values before it is compared with the stall
/// limit. They apply, in order, to a WAL write, a storage batch, a storage flush and a WAL segment
/// allocation. The last three move much more data than a WAL write, so they take longer even on a
/// healthy disk.
const DIVISORS: [u32; 4] = [1, 2, 2, 5];
const WAL: usize = 0;

/// The disk state that a node reports in its heartbeats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskReport {
    pub health: DiskHealth,
    /// Whether this node should not be made a leader now. It is set while the disk is full, stalled
    /// or slow and for a while afterwards, and also while the node starts or stops.
    pub is_on_probation: bool,
    /// The longest wait for the disk in the last ten seconds, including one that has not ended.
    pub longest_wait: Duration,
}

#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub log: LogProgress,
    pub storage: StorageProgress,
    pub space: FreeSpace,
    pub is_storage_full: bool,
}

#[derive(Clone, Copy, Default)]
struct Pending {
    operation: Option<u64>,
    wait: Duration,
}

struct Finished {
    at: Duration,
    kind: usize,
    wait: Duration,
}

pub struct Detector {
    limit: Duration,
    now: Duration,
    pending: [Pending; DIVISORS.len()],
    /// The recently finished disk operations, with their durations. An operation is kept only if it
    /// was pending in at least two samples, so the sampling rate limits how many entries `WINDOW`
    /// can hold.
    finished: VecDeque<Finished>,
    space: FreeSpace,
    is_stalled: bool,
    is_slow: bool,
    sick_at: Option<Duration>,
}

impl Detector {
    /// Creates a detector. Its stall limit is `STALL_LIMIT` or `min_election_timeout`, whichever is
    /// longer. An operation that reaches the limit counts as a stall only if the peers wait much
    /// less, or once it has taken `LIMITS_WITHOUT_COMPARISON` times the limit.
    pub fn new(min_election_timeout: Duration) -> Detector {
        Detector {
            limit: STALL_LIMIT.max(min_election_timeout),
            now: Duration::ZERO,
            pending: Default::default(),
            finished: VecDeque::new(),
            space: FreeSpace::Enough,
            is_stalled: false,
            is_slow: false,
            sick_at: None,
        }
    }

    /// Processes the next sample of the disk's state, taken `elapsed` after the previous one.
    pub fn observe(&mut self, sample: Sample, elapsed: Duration) {
        self.note_sickness();
        self.now += elapsed;
        let Sample { log, storage, space, is_storage_full } = sample;
        let operations =
            [log.pending_batch, storage.pending_batch, storage.pending_flush, log.pending_segment];
        for (kind, operation) in operations.into_iter().enumerate() {
            let pending = &mut self.pending[kind];
            if operation.is_some() && operation == pending.operation {
                pending.wait += elapsed / DIVISORS[kind];
                continue;
            }
            if !pending.wait.is_zero() {
                self.finished.push_back(Finished { at: self.now, kind, wait: pending.wait });
            }
            *pending = Pending { operation, wait: Duration::ZERO };
        }
        while self.finished.front().is_some_and(|one| self.now - one.at > WINDOW) {
            self.finished.pop_front();
        }
        // Ignore storage's disk-full flag once there is enough space. Only a write clears the flag,
        // and an idle cluster does not write.
        let is_refused = log.is_full || is_storage_full && space != FreeSpace::Enough;
        self.space = if is_refused { FreeSpace::BelowReserve } else { space };
        let wait = self.current_wait();
        self.is_stalled =
            self.is_stalled && wait >= self.limit || wait / LIMITS_WITHOUT_COMPARISON >= self.limit;
        self.is_slow &= self.slow_write().is_some();
    }

    /// Decides whether this disk is stalled or slow, by comparing its I/O waits with `peers`: the
    /// longest wait that each peer has just reported.
    pub fn compare(&mut self, mut peers: Vec<Duration>) {
        self.note_sickness();
        peers.sort();
        // Compare with the lower median of the peers' waits, so that a second bad disk in the
        // cluster does not make this one look normal.
        let usual = peers.get(peers.len().saturating_sub(1) / 2);
        let is_worse = |own: Duration| usual.is_some_and(|usual| own / WORSE_FACTOR >= *usual);
        self.is_stalled |= self.needs_comparison() && is_worse(self.current_wait());
        self.is_slow = self.slow_write().is_some_and(is_worse);
    }

    /// Whether a pending disk operation has reached the stall limit, but the stall is not confirmed
    /// yet. Confirming it needs a comparison with the peers' disk reports.
    pub fn needs_comparison(&self) -> bool {
        !self.is_stalled && self.current_wait() >= self.limit
    }

    /// Whether no operation is pending, and none has lasted from one sample to the next lately.
    pub fn is_idle(&self) -> bool {
        self.finished.is_empty() && self.pending.iter().all(|one| one.operation.is_none())
    }

    pub fn report(&self) -> DiskReport {
        let health = self.health();
        let waits = self.finished.iter().map(|one| one.wait);
        DiskReport {
            health,
            is_on_probation: health.is_sick()
                || self.sick_at.is_some_and(|at| self.now - at < PROBATION),
            longest_wait: waits.fold(self.current_wait(), Duration::max),
        }
    }

    /// Whether this disk is worse than the peer's. For that, this disk must be full, stalled or
    /// slow. The peer's disk must be none of these, and must have much shorter I/O waits.
    pub fn is_worse_than(&self, peer: &DiskReport) -> bool {
        let own_wait = match self.health() {
            DiskHealth::Healthy | DiskHealth::LowSpace => return false,
            DiskHealth::Full => Duration::MAX,
            DiskHealth::Stalled => self.current_wait(),
            DiskHealth::Slow => self.slow_write().unwrap_or_default(),
        };
        !peer.health.is_sick() && own_wait / WORSE_FACTOR >= peer.longest_wait
    }

    fn health(&self) -> DiskHealth {
        match self.space {
            FreeSpace::BelowReserve => DiskHealth::Full,
            _ if self.is_stalled => DiskHealth::Stalled,
            _ if self.is_slow => DiskHealth::Slow,
            FreeSpace::Low => DiskHealth::LowSpace,
            FreeSpace::Enough => DiskHealth::Healthy,
        }
    }

    fn note_sickness(&mut self) {
        if self.health().is_sick() {
            self.sick_at = Some(self.now);
        }
    }

    fn current_wait(&self) -> Duration {
        self.pending.iter().map(|one| one.wait).max().unwrap_or_default()
    }

    /// The mean duration of the recent slow WAL writes, or `None` if they are too few or too short
    /// for the disk to count as slow.
    fn slow_write(&self) -> Option<Duration> {
        let is_slow = |one: &&Finished| one.kind == WAL && one.wait >= self.limit / SLOW_DIVISOR;
        let slow = self.finished.iter().filter(is_slow);
        let (count, total) =
            slow.fold((0, Duration::ZERO), |(count, total), one| (count + 1, total + one.wait));
        (count >= SLOW_WRITES_MIN && total / 2 >= self.limit).then(|| total / count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(100);

    fn idle() -> Sample {
        let (log, storage) = Default::default();
        Sample { log, storage, space: FreeSpace::Enough, is_storage_full: false }
    }

    fn writing(batch: u64) -> Sample {
        Sample { log: LogProgress { pending_batch: Some(batch), ..idle().log }, ..idle() }
    }

    /// Runs three detectors that sample and compare at every tick. Returns the first one's final
    /// health.
    fn run(nodes: &mut [Detector; 3], ticks: u64, at: impl Fn(u64) -> [Sample; 3]) -> DiskHealth {
        for tick in 0..ticks {
            for (node, sample) in nodes.iter_mut().zip(at(tick)) {
                node.observe(sample, TICK);
            }
            let waits = nodes.each_ref().map(|node| node.report().longest_wait);
            for (index, node) in nodes.iter_mut().enumerate() {
                node.compare(vec![waits[(index + 1) % 3], waits[(index + 2) % 3]]);
            }
        }
        nodes[0].report().health
    }

    fn three() -> [Detector; 3] {
        [Duration::ZERO; 3].map(Detector::new)
    }

    #[test]
    fn disk_counts_as_stalled_while_a_wal_write_hangs() {
        let nodes = &mut three();
        let hanging = |tick| [writing(0), writing(tick), writing(tick)];
        assert_eq!(run(nodes, 20, hanging), DiskHealth::Healthy);
        assert_eq!(run(nodes, 1, hanging), DiskHealth::Stalled);
        assert!(nodes[0].is_worse_than(&nodes[1].report()));
        assert!(!nodes[1].is_worse_than(&nodes[0].report()));
        assert_eq!(run(nodes, 1, |_| [idle(); 3]), DiskHealth::Healthy);
        run(nodes, 98, |_| [idle(); 3]);
        assert!(nodes[0].report().is_on_probation);
        run(nodes, 5, |_| [idle(); 3]);
        assert_eq!(nodes[0].report(), DiskReport::default());
    }

    #[test]
    fn disk_counts_as_stalled_when_storage_hangs_but_the_wal_works() {
        for (pending_batch, pending_flush) in [(Some(7), None), (None, Some(7))] {
            let (nodes, storage) = (&mut three(), StorageProgress { pending_batch, pending_flush });
            let hanging = |tick| [Sample { storage, ..writing(tick) }, idle(), idle()];
            assert_eq!(run(nodes, 40, hanging), DiskHealth::Healthy);
            assert_eq!(run(nodes, 1, hanging), DiskHealth::Stalled);
        }
    }

    #[test]
    fn no_disk_counts_as_worse_than_its_peers_when_all_disks_hang() {
        let nodes = &mut three();
        run(nodes, 10, |_| [writing(0), idle(), idle()]);
        for tick in 10..300 {
            let health = run(nodes, 1, |_| [writing(0); 3]);
            assert_eq!(health == DiskHealth::Stalled, tick >= 100, "tick {tick}");
            assert!(!nodes[0].is_worse_than(&nodes[1].report()), "tick {tick}");
        }
    }

    #[test]
    fn disk_counts_as_slow_only_when_its_peers_are_much_faster() {
        let every = |ticks: [u64; 3]| move |tick: u64| ticks.map(|ticks| writing(tick / ticks));
        for (ticks, expected) in [
            ([10, 1, 1], DiskHealth::Slow),
            ([10, 10, 1], DiskHealth::Slow),
            ([10, 5, 5], DiskHealth::Healthy),
            ([10, 10, 10], DiskHealth::Healthy),
            ([3, 1, 1], DiskHealth::Healthy),
        ] {
            let nodes = &mut three();
            assert_eq!(run(nodes, 100, every(ticks)), expected, "{ticks:?}");
            assert_eq!(run(nodes, 100, every([1; 3])), DiskHealth::Healthy, "{ticks:?}");
        }
    }

    #[test]
    fn longer_election_timeout_raises_the_stall_limit() {
        let nodes = &mut [Duration::from_secs(30); 3].map(Detector::new);
        assert_eq!(run(nodes, 300, |_| [writing(0), idle(), idle()]), DiskHealth::Healthy);
        assert_eq!(run(nodes, 1, |_| [writing(0), idle(), idle()]), DiskHealth::Stalled);
    }

    /// A failed WAL allocation also counts as a full disk.
    #[test]
    fn disk_health_distinguishes_low_space_from_a_full_disk() {
        let log = LogProgress { is_full: true, ..idle().log };
        for (sample, expected) in [
            (Sample { space: FreeSpace::Low, ..idle() }, DiskHealth::LowSpace),
            (Sample { space: FreeSpace::BelowReserve, ..idle() }, DiskHealth::Full),
            (Sample { space: FreeSpace::Low, is_storage_full: true, ..idle() }, DiskHealth::Full),
            (Sample { is_storage_full: true, ..idle() }, DiskHealth::Healthy),
            (Sample { log, ..idle() }, DiskHealth::Full),
        ] {
            let nodes = &mut three();
            assert_eq!(run(nodes, 1, |_| [sample, sample, idle()]), expected);
            assert!(!nodes[0].is_worse_than(&nodes[1].report()));
            assert_eq!(nodes[0].is_worse_than(&nodes[2].report()), expected.is_sick());
        }
    }
}
