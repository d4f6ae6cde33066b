//! How far ahead of time a journal's commits lie: arithmetic over what was measured, without I/O or clock.
//!
//! ```text
//!  leader    ──┬── promise up to t + lead ──┬──▶       every *interval*
//!              │                            │
//!  reader      │         lateness           └ here: everything up to t + lead; a transaction that begins waits for nothing
//!              t ─────────────────────────────▶ t + lateness, and until the next promise t + lateness + interval
//! ```
//!
//! So a reader needs `lead >= lateness + interval`, and a little more for commits, which wait for disks. Whatever it needs,
//! the lead is as long as half of the journal's appends take until a quorum has them: commits wait for their timestamp while
//! they wait for the quorum, so they lose nothing, and a longer lead would make them slower. In that time promises and commits
//! are wherever the quorum is; a reader that is further away waits for the rest.
//!
//! The reader measures the lateness itself, on its own clock, errors of both clocks included, and tells the leader.
//! Readers that are near ask when they need a promise: the answer is there in less time than a lead would take. But what is on its
//! way to the journal at their time they would have to wait for, so there is a lead for them, too. And one promise then serves all
//! transactions that begin within it.

use std::collections::{BTreeMap, VecDeque};

const MILLI: u64 = 1_000_000;
/// Where even the quickest append takes so long, voters are far away or disks slow.
const SLOW_NANOS: u64 = 4 * MILLI;
/// Who is nearer than this asks for promises.
const NEAR_NANOS: u64 = 2 * MILLI;
/// No clock and no network is so far off that a cluster works; what says so is wrong.
const LATENESS_MAX: u64 = 1_000 * MILLI;
/// Between promises: a part of the way that they take, within bounds.
const PARTS_OF_WAY: u64 = 4;
const INTERVAL_MIN: u64 = 2 * MILLI;
const INTERVAL_MAX: u64 = 10 * MILLI;
/// While all are near: often enough to notice when that changes.
const INTERVAL_NEAR: u64 = 200 * MILLI;

/// So many samples are looked at: few, because distances change at once when voters do.
const SAMPLES: usize = 16;

/// The value below which a given part of the last samples lies.
#[derive(Clone, Debug, Default)]
pub struct Quantile {
    samples: VecDeque<u64>,
    below: usize,
}

impl Quantile {
    /// `below` of sixteen samples are below the estimate.
    pub fn new(below: usize) -> Quantile {
        Quantile { samples: VecDeque::with_capacity(SAMPLES), below }
    }

    pub fn take(&mut self, sample: u64) {
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    /// How long appends are taken to last: the estimate where all are slow, otherwise less than any has. Commits then never wait
    /// for a timer, whose grain would be most of their time, and busy processors are not taken for distance.
    pub fn of_appends(&self) -> Option<u64> {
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

/// One node that wants promises ahead of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Follower {
    /// Milliseconds of the caller's time.
    until_ms: u64,
    /// As the follower measures it; `None` before the first promise.
    lateness: Option<u64>,
}

/// All nodes that want promises of this one, itself included.
#[derive(Clone, Debug, Default)]
pub struct Followers {
    by_node: BTreeMap<u64, Follower>,
    /// Somebody reads here until then; zero: nobody.
    here_until_ms: u64,
}

impl Followers {
    /// Whether that changes what the others get: the follower is new, or was heard of for the first time.
    pub fn follow(&mut self, node: u64, until_ms: u64, lateness: Option<u64>) -> bool {
        let lateness = lateness.map(|nanos| nanos.min(LATENESS_MAX));
        let before = self.by_node.insert(node, Follower { until_ms, lateness });
        before.is_none_or(|before| before.lateness.is_none() && lateness.is_some())
    }

    /// Transactions begin on this node, which needs no messages. Whether that is new.
    pub fn read_here(&mut self, until_ms: u64) -> bool {
        std::mem::replace(&mut self.here_until_ms, until_ms) == 0
    }

    pub fn is_empty(&self) -> bool {
        self.by_node.is_empty() && self.here_until_ms == 0
    }

    /// Those other nodes where somebody still reads.
    pub fn present(&mut self, now_ms: u64) -> Vec<u64> {
        if self.here_until_ms <= now_ms {
            self.here_until_ms = 0;
        }
        self.by_node.retain(|_, follower| follower.until_ms > now_ms);
        self.by_node.keys().copied().collect()
    }

    /// The longest lateness, unless all are near.
    pub fn farthest(&self) -> Option<u64> {
        let known = self.by_node.values().filter_map(|follower| follower.lateness);
        known.max().filter(|lateness| *lateness >= NEAR_NANOS)
    }

    /// Until the next promises go out.
    pub fn interval(&self) -> u64 {
        let is_new = self.by_node.values().any(|follower| follower.lateness.is_none());
        match self.farthest() {
            Some(lateness) => (lateness / PARTS_OF_WAY).clamp(INTERVAL_MIN, INTERVAL_MAX),
            None if is_new => INTERVAL_MAX,
            None => INTERVAL_NEAR,
        }
    }

    /// For a journal whose appends take so long; without any yet, or without readers, there is no lead.
    pub fn lead(&self, append: Option<u64>) -> u64 {
        append.filter(|_| !self.is_empty()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_forgets_what_was_long_ago_and_minds_no_single_sample() {
        let mut quantile = Quantile::new(8);
        assert_eq!(quantile.estimate(), None);
        (1..=16).for_each(|sample| quantile.take(sample));
        assert_eq!(quantile.estimate(), Some(9));
        quantile.take(1_000_000);
        assert_eq!(quantile.estimate(), Some(10));
        (0..16).for_each(|_| quantile.take(30));
        assert_eq!(quantile.estimate(), Some(30));
    }

    #[test]
    fn appends_count_as_slow_only_if_all_are() {
        let mut appends = Quantile::new(8);
        (30..45).for_each(|millis| appends.take(millis * MILLI));
        assert_eq!(appends.of_appends(), Some(37 * MILLI));
        appends.take(400);
        assert_eq!(appends.of_appends(), Some(300));
    }

    #[test]
    fn the_lead_is_as_long_as_appends_take_and_the_interval_follows_the_farthest() {
        let mut followers = Followers::default();
        followers.follow(2, 1_000, Some(12 * MILLI));
        assert_eq!(followers.interval(), 3 * MILLI);
        followers.follow(3, 1_000, Some(60 * MILLI));
        assert_eq!(followers.interval(), INTERVAL_MAX);
        assert_eq!((followers.lead(Some(30 * MILLI)), followers.lead(None)), (30 * MILLI, 0));
    }

    #[test]
    fn near_readers_cause_a_lead_and_those_who_stopped_are_forgotten() {
        let mut followers = Followers::default();
        followers.follow(2, 1_000, None);
        assert_eq!((followers.interval(), followers.lead(Some(MILLI))), (INTERVAL_MAX, MILLI));
        followers.follow(2, 1_000, Some(300_000));
        followers.follow(3, 2_000, Some(20 * MILLI));
        assert_eq!(followers.present(1_000), [3]);
        assert_eq!(followers.lead(Some(30 * MILLI)), 30 * MILLI);
        assert_eq!(followers.present(2_000), []);
        followers.follow(2, 3_000, Some(300_000));
        assert_eq!((followers.interval(), followers.lead(Some(MILLI))), (INTERVAL_NEAR, MILLI));
        assert_eq!(followers.lead(Some(9 * MILLI)), 9 * MILLI);
    }

    #[test]
    fn who_reads_on_the_leaders_node_waits_for_no_append_that_takes_long() {
        let mut followers = Followers::default();
        assert_eq!((followers.is_empty(), followers.lead(Some(30 * MILLI))), (true, 0));
        assert!(followers.read_here(1_000));
        assert!(!followers.read_here(2_000));
        assert_eq!(followers.present(1_000), []);
        assert_eq!((followers.interval(), followers.lead(Some(MILLI))), (INTERVAL_NEAR, MILLI));
        assert_eq!(followers.lead(Some(30 * MILLI)), 30 * MILLI);
        assert_eq!(followers.present(2_000), []);
        assert!(followers.is_empty());
    }
}
