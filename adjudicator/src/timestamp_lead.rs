//! Chooses the timestamp lead and the push interval from measurements, without I/O or a clock. The
//! *lead* is how far a leader's commit timestamps run ahead of its clock. The *push interval* is
//! how often the leader sends closed timestamps to nodes that have readers.
//!
//! ```text
//!   leader  ── at t: close t + lead ──┐             repeats every `interval`
//!                                     │ `delay`
//!   reader                            └──▶ at t + delay: the watermark is t + lead
//! ```
//!
//! A new snapshot does not wait for the watermark if `lead >= delay + interval`, plus a margin for
//! commits that are waiting for a disk. The lead is nevertheless at most the journal's median
//! append latency. With that lead, the commit wait overlaps with replication and costs nothing. A
//! longer lead would slow every commit. Pushes and journal entries reach the nodes of the quorum
//! within the append latency. A reader on a more distant node waits for the additional delay.
//!
//! The reader measures the delay on its own clock, so the result includes the error of both clocks.
//! It reports the delay to the leader. Nearby readers request closed timestamps on demand, which is
//! faster than waiting for a push. The leader uses a lead even if all readers are nearby. The lead
//! keeps them from waiting for entries in flight, and lets one closed timestamp serve all
//! transactions that start within the lead.
//!
//! Between regions without a time daemon, a snapshot is up to half a round trip ahead of the true time. Every
//! transaction would wait for that, so the lead then [grows](Readers::covering_lead) beyond the append latency,
//! and only commits wait.
//!
//! While other regions commit, the lead may be [shortened](crate::short_lead) to what their readers need.
//! While nothing commits, it may be [raised](crate::read_lead) so that nearby readers need no requests.

use std::collections::{BTreeMap, VecDeque};

use crate::read_lead;
use crate::short_lead::LeadMode;

const MILLI: u64 = 1_000_000;
/// Journal appends count as slow if even the fastest recent one took at least this long. That means
/// that the voters are distant, or that their disks are slow.
const SLOW_NANOS: u64 = 4 * MILLI;
/// A subscriber counts as nearby if pushed closed timestamps reach it in less than this time. A
/// nearby node requests closed timestamps on demand, so it needs no frequent pushes.
const NEAR_NANOS: u64 = 2 * MILLI;
/// A push delay that a subscriber reports is capped at this value, because no working cluster has a
/// larger one. The push delay is the time that a closed timestamp takes to reach the subscriber.
const DELAY_MAX: u64 = 1_000 * MILLI;
/// The interval between pushes of closed timestamps is the network delay to the farthest subscriber
/// divided by this number, but at least `INTERVAL_MIN` and at most `INTERVAL_MAX`.
const PUSHES_PER_DELAY: u64 = 4;
/// The same divisor for a short lead, which adds one interval to each distant commit.
const SHORT_PUSHES_PER_DELAY: u64 = 8;
const INTERVAL_MIN: u64 = 2 * MILLI;
const INTERVAL_MAX: u64 = 10 * MILLI;
/// The interval between pushes of closed timestamps while all subscribers are nearby. Such pushes
/// serve only to keep measuring the delay.
const INTERVAL_NEAR: u64 = 200 * MILLI;

/// With uncertain clocks, the lead covers the readers whose delay is at most this many append latencies. A more
/// distant reader waits, because it would slow every commit by more than the voters do.
const COVERED_APPENDS: u64 = 3;

/// The size of the sample window. It is small, because latency changes abruptly when voters move.
const SAMPLES: usize = 16;

/// A quantile of the most recent samples.
#[derive(Clone, Debug, Default)]
pub struct Quantile {
    samples: VecDeque<u64>,
    below: usize,
}

impl Quantile {
    /// Creates an estimator of the `below`/16 quantile. For example, 8 gives the median.
    pub fn new(below: usize) -> Quantile {
        Quantile { samples: VecDeque::with_capacity(SAMPLES), below }
    }

    pub fn add(&mut self, sample: u64) {
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    /// The estimated latency of a journal append. The adjudicator uses it as the timestamp lead,
    /// which is how far ahead of the clock it chooses commit timestamps.
    ///
    /// If all recent appends were slow, the result is the quantile estimate. Otherwise it is three
    /// quarters of the fastest sample, for two reasons. First, a lead longer than the append would
    /// make the commit wait on a timer, whose granularity would dominate the latency of a fast
    /// commit. Second, CPU contention delays some appends, and those must not be mistaken for a
    /// sign that the voters are distant.
    pub fn append_latency(&self) -> Option<u64> {
        match self.samples.iter().copied().min()? {
            SLOW_NANOS.. => self.estimate(),
            quickest => Some(quickest / 4 * 3),
        }
    }

    pub fn estimate(&self) -> Option<u64> {
        let mut sorted: Vec<u64> = self.samples.iter().copied().collect();
        sorted.sort_unstable();
        sorted.get(sorted.len() * self.below / SAMPLES).or(sorted.last()).copied()
    }
}

/// A node that has subscribed to the closed timestamps that this node pushes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Subscriber {
    /// The expiry of the subscription, in milliseconds on the caller's clock.
    until_ms: u64,
    /// How long pushed closed timestamps take to reach the subscriber, as the subscriber measures
    /// it. `None` before the first push.
    delay: Option<u64>,
}

/// The nodes that are running transactions, and therefore need closed timestamps pushed to them.
/// This node can be one of them.
#[derive(Clone, Debug, Default)]
pub struct Readers {
    by_node: BTreeMap<u64, Subscriber>,
    /// The time until which this node needs closed timestamps for its own transactions. Zero if it
    /// needs none.
    local_until_ms: u64,
    mode: LeadMode,
    /// The distance from this node's `earliest` to its `latest`, if the lead must cover the clocks' uncertainty.
    uncertainty: Option<u64>,
    has_read_lead: bool,
}

impl Readers {
    /// Adds or renews the subscription of `node` to pushed closed timestamps. `delay` is how late
    /// the pushes reach that node, if it has measured that. Returns `true` if the subscriber is new
    /// or reports a delay for the first time.
    pub fn subscribe(&mut self, node: u64, until_ms: u64, delay: Option<u64>) -> bool {
        let delay = delay.map(|nanos| nanos.min(DELAY_MAX));
        let before = self.by_node.insert(node, Subscriber { until_ms, delay });
        before.is_none_or(|before| before.delay.is_none() && delay.is_some())
    }

    /// Records that this node needs closed timestamps for its own transactions until `until_ms`.
    /// This call takes the place of the subscription message that other nodes send. Returns `true`
    /// if this node did not need closed timestamps before.
    pub fn note_local_readers(&mut self, until_ms: u64) -> bool {
        std::mem::replace(&mut self.local_until_ms, until_ms) == 0
    }

    pub fn is_empty(&self) -> bool {
        self.by_node.is_empty() && self.local_until_ms == 0
    }

    pub fn set_mode(&mut self, mode: LeadMode) {
        self.mode = mode;
    }

    pub fn set_read_lead(&mut self, is_used: bool) {
        self.has_read_lead = is_used;
    }

    pub fn has_read_lead(&self) -> bool {
        self.has_read_lead
    }

    pub fn cover_uncertainty(&mut self, uncertainty: Option<u64>) {
        self.uncertainty = uncertainty;
    }

    /// Whether the shards must list the keys of their commits.
    pub fn needs_pending_writes(&self) -> bool {
        self.mode != LeadMode::Normal && !self.is_empty()
    }

    /// Drops expired subscriptions and returns the remaining remote nodes.
    pub fn active_nodes(&mut self, now_ms: u64) -> Vec<u64> {
        if self.local_until_ms <= now_ms {
            self.local_until_ms = 0;
        }
        self.by_node.retain(|_, subscriber| subscriber.until_ms > now_ms);
        self.by_node.keys().copied().collect()
    }

    /// The longest push delay that any subscriber has reported. The push delay is the time that a
    /// closed timestamp takes to reach the subscriber. `None` if no reported delay is at least
    /// `NEAR_NANOS`.
    pub fn longest_delay(&self) -> Option<u64> {
        let known = self.by_node.values().filter_map(|subscriber| subscriber.delay);
        known.max().filter(|delay| *delay >= NEAR_NANOS)
    }

    /// The time until closed timestamps are next pushed to the subscribed nodes, in nanoseconds.
    pub fn interval(&self) -> u64 {
        let is_new = self.by_node.values().any(|subscriber| subscriber.delay.is_none());
        let pushes = match self.mode {
            LeadMode::Short => SHORT_PUSHES_PER_DELAY,
            LeadMode::Normal | LeadMode::Listing => PUSHES_PER_DELAY,
        };
        match self.longest_delay() {
            Some(delay) => (delay / pushes).clamp(INTERVAL_MIN, INTERVAL_MAX),
            None if self.has_read_lead => read_lead::INTERVAL_NANOS,
            None if is_new => INTERVAL_MAX,
            None => INTERVAL_NEAR,
        }
    }

    /// Returns the timestamp lead, which is normally the journal's append latency, `append`.
    /// Returns zero if `append` is `None`, or if neither this node nor any subscriber needs closed
    /// timestamps. The lead is at most `DELAY_MAX`, so that a stall of the journal does not
    /// put later commits and ceilings far ahead of the clock.
    pub fn lead(&self, append: Option<u64>) -> u64 {
        let append = append.filter(|_| !self.is_empty()).unwrap_or_default().min(DELAY_MAX);
        let normal = self.covering_lead(append).min(DELAY_MAX);
        match self.longest_delay().filter(|_| self.mode == LeadMode::Short) {
            Some(delay) => {
                // A voter has synced an entry one delay before the leader hears of that.
                let to_voter = delay.max(normal.saturating_sub(delay));
                normal.min(to_voter + self.interval())
            }
            None if self.has_read_lead && !self.is_empty() => normal.max(read_lead::LEAD_NANOS),
            None => normal,
        }
    }

    /// The lead with which this node's snapshots wait for no append, and the subscribers' snapshots hardly for
    /// a push. It is `append` unless the clocks are uncertain and the voters are distant.
    fn covering_lead(&self, append: u64) -> u64 {
        let Some(uncertainty) = self.uncertainty.filter(|_| append >= SLOW_NANOS) else {
            return append;
        };
        let delays = self.by_node.values().filter_map(|subscriber| subscriber.delay);
        let covered = delays.filter(|delay| *delay <= COVERED_APPENDS * append + uncertainty).max();
        let until_next_push = (self.interval() / 2).min(append / 8);
        (append + uncertainty).max(covered.unwrap_or_default() + until_next_push)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_quantile_ignores_old_samples_and_outliers() {
        let mut quantile = Quantile::new(8);
        assert_eq!(quantile.estimate(), None);
        (1..=16).for_each(|sample| quantile.add(sample));
        assert_eq!(quantile.estimate(), Some(9));
        quantile.add(1_000_000);
        assert_eq!(quantile.estimate(), Some(10));
        (0..16).for_each(|_| quantile.add(30));
        assert_eq!(quantile.estimate(), Some(30));
    }

    #[test]
    fn append_latency_estimate_is_the_median_only_if_all_appends_are_slow() {
        let mut appends = Quantile::new(8);
        (30..45).for_each(|millis| appends.add(millis * MILLI));
        assert_eq!(appends.append_latency(), Some(37 * MILLI));
        appends.add(400);
        assert_eq!(appends.append_latency(), Some(300));
    }

    #[test]
    fn closed_timestamps_are_sent_less_often_when_readers_are_distant() {
        let mut readers = Readers::default();
        readers.subscribe(2, 1_000, Some(12 * MILLI));
        assert_eq!(readers.interval(), 3 * MILLI);
        readers.subscribe(3, 1_000, Some(60 * MILLI));
        assert_eq!(readers.interval(), INTERVAL_MAX);
        assert_eq!((readers.lead(Some(30 * MILLI)), readers.lead(None)), (30 * MILLI, 0));
    }

    #[test]
    fn short_lead_covers_the_way_to_a_voter_and_its_disk() {
        let mut readers = Readers::default();
        readers.subscribe(2, 1_000, Some(40 * MILLI));
        readers.set_mode(LeadMode::Short);
        let leads = [80, 90, 20].map(|append| readers.lead(Some(append * MILLI)) / MILLI);
        assert_eq!((readers.interval(), leads), (5 * MILLI, [45, 55, 20]));
        readers.set_mode(LeadMode::Listing);
        assert_eq!(readers.lead(Some(80 * MILLI)), 80 * MILLI);
    }

    #[test]
    fn lead_covers_uncertain_clocks_except_for_very_distant_readers() {
        let mut readers = Readers::default();
        readers.subscribe(2, 1_000, Some(80 * MILLI));
        let leads =
            |readers: &Readers| [80, 40, 20, 1].map(|ms| readers.lead(Some(ms * MILLI)) / MILLI);
        assert_eq!(leads(&readers), [80, 40, 20, 1]);
        readers.cover_uncertainty(Some(0));
        assert_eq!(leads(&readers), [85, 85, 20, 1]);
        readers.cover_uncertainty(Some(80 * MILLI));
        assert_eq!((leads(&readers), readers.lead(None)), ([160, 120, 100, 1], 0));
    }

    #[test]
    fn closed_timestamp_timing_ignores_expired_subscriptions() {
        let mut readers = Readers::default();
        readers.subscribe(2, 1_000, None);
        assert_eq!((readers.interval(), readers.lead(Some(MILLI))), (INTERVAL_MAX, MILLI));
        readers.subscribe(2, 1_000, Some(300_000));
        readers.subscribe(3, 2_000, Some(20 * MILLI));
        assert_eq!(readers.active_nodes(1_000), [3]);
        assert_eq!(readers.lead(Some(30 * MILLI)), 30 * MILLI);
        assert_eq!(readers.active_nodes(2_000), []);
        readers.subscribe(2, 3_000, Some(300_000));
        assert_eq!((readers.interval(), readers.lead(Some(MILLI))), (INTERVAL_NEAR, MILLI));
        assert_eq!(readers.lead(Some(9 * MILLI)), 9 * MILLI);
    }

    #[test]
    fn commit_timestamps_run_ahead_of_the_clock_for_active_local_readers() {
        let mut readers = Readers::default();
        assert_eq!((readers.is_empty(), readers.lead(Some(30 * MILLI))), (true, 0));
        assert!(readers.note_local_readers(1_000));
        assert!(!readers.note_local_readers(2_000));
        assert_eq!(readers.active_nodes(1_000), []);
        assert_eq!((readers.interval(), readers.lead(Some(MILLI))), (INTERVAL_NEAR, MILLI));
        assert_eq!(readers.lead(Some(30 * MILLI)), 30 * MILLI);
        assert_eq!(readers.active_nodes(2_000), []);
        assert!(readers.is_empty());
    }
}
