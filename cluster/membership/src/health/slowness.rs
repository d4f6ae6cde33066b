//! Finds the nodes that answer their peers slowly, whatever the cause. A state machine without I/O.
//!
//! Each node measures the *delay* of each peer: by how much its recent heartbeats have exceeded the
//! shortest round trip, which is distance. The delays are part of the heartbeat responses, so all nodes
//! judge from the same figures. A node is *late* if most other nodes, and at least two, find its delay
//! both noticeable and much longer than that of their other peers. So neither a load on all nodes nor
//! the view of one slow node makes a node late.
//!
//! | a node is | from | until |
//! | --- | --- | --- |
//! | slow | [`VERDICT_ROUNDS`] rounds of being late | as many rounds without being half as late |
//! | on probation | then | a time that grows fourfold with each recent verdict on any node |
//!
//! Example: node 1 leads under a CPU quota, is found slow, and hands over to node 2. Without that work
//! it answers quickly again, but it may lead only after its probation. If node 2 and then node 3 become
//! slow in turn, leading itself is the cause. The others are then still on probation, so node 3 keeps it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A delay is taken from the round trips of this many heartbeat rounds, once a third of them are known.
const WINDOW_ROUNDS: usize = 15;
/// The delay is that of the round trip at this percentile.
const PERCENTILE: usize = 60;
/// Within a region, the shortest round trip is remembered for one to two times this many rounds. Between
/// regions, where routes change, it is that of the window.
const SHORTEST_ROUNDS: u32 = 1_800;
/// A node is late if its delay is at least this long, and [`LATE_FACTOR`] times that of the other peers.
const LATE_MIN: Duration = Duration::from_millis(20);
const LATE_FACTOR: u32 = 4;
const VERDICT_ROUNDS: u32 = 10;
const PROBATION_ROUNDS_MIN: u32 = 30;
const PROBATION_ROUNDS_MAX: u32 = 3_600;
/// After this many rounds without a slow node, the next probation is the shortest again.
const FORGET_ROUNDS: u32 = 2 * PROBATION_ROUNDS_MAX;

/// The delay of each peer, as one node has measured it. Delays too short to matter are left out.
pub type Delays = BTreeMap<u32, Duration>;

/// How a node answers its peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pace {
    #[default]
    Normal,
    /// It is at least half as late as a slow node, so it is no better successor to one.
    Doubtful,
    /// It was slow a short time ago.
    OnProbation,
    Slow,
}

/// A heartbeat's round trip to a peer.
#[derive(Clone, Copy)]
pub struct RoundTrip {
    pub node: u32,
    pub time: Duration,
    pub is_in_region: bool,
}

#[derive(Default)]
struct Link {
    /// Newest first.
    recent: VecDeque<Duration>,
    /// The shortest round trips of the current and of the previous period.
    shortest: [Option<Duration>; 2],
    rounds: u32,
}

impl Link {
    /// Records a round trip, and returns the delay.
    fn record(&mut self, RoundTrip { time, is_in_region, .. }: RoundTrip) -> Duration {
        self.recent.push_front(time);
        self.recent.truncate(WINDOW_ROUNDS);
        self.rounds = (self.rounds + 1) % SHORTEST_ROUNDS;
        if self.rounds == 0 {
            self.shortest = [None, self.shortest[0]];
        }
        self.shortest[0] = Some(self.shortest[0].map_or(time, |known| known.min(time)));
        if self.recent.len() < WINDOW_ROUNDS / 3 {
            return Duration::ZERO;
        }
        let mut sorted = Vec::from_iter(self.recent.iter().copied());
        sorted.sort_unstable();
        let remembered = self.shortest.into_iter().flatten().filter(|_| is_in_region);
        sorted[sorted.len() * PERCENTILE / 100] - remembered.fold(sorted[0], Duration::min)
    }
}

/// Measures the delays of this node's peers.
#[derive(Default)]
pub struct DelayMeter {
    links: BTreeMap<u32, Link>,
    delays: Delays,
}

impl DelayMeter {
    /// Records the round trips to the peers that have answered. `is_member` says which to remember.
    pub fn record_round(
        &mut self,
        round_trips: impl IntoIterator<Item = RoundTrip>,
        is_member: impl Fn(u32) -> bool,
    ) {
        self.links.retain(|node, _| is_member(*node));
        let delay =
            |one: RoundTrip| (one.node, self.links.entry(one.node).or_default().record(one));
        let delays = round_trips.into_iter().map(delay);
        self.delays = delays.filter(|(_, delay)| *delay >= LATE_MIN / LATE_FACTOR).collect();
    }

    pub fn delays(&self) -> &Delays {
        &self.delays
    }
}

/// Whether `node` is late, if the limits are divided by `divisor`.
fn is_late(reports: &BTreeMap<u32, Delays>, node: u32, divisor: u32) -> bool {
    let finds_late = |(observer, delays): &(&u32, &Delays)| {
        let delay = |peer: &u32| delays.get(peer).copied().unwrap_or_default();
        if delay(&node) < LATE_MIN / divisor {
            return false;
        }
        let others = reports.keys().filter(|other| **other != node && other != observer);
        let mut others: Vec<Duration> = others.map(delay).collect();
        others.sort_unstable();
        // The lower median, so that a second slow node does not hide the first.
        let usual = others.get(others.len().saturating_sub(1) / 2);
        usual.is_some_and(|usual| delay(&node) / (LATE_FACTOR / divisor) >= *usual)
    };
    let observers = reports.iter().filter(|(observer, _)| **observer != node);
    reports.contains_key(&node)
        && observers.clone().filter(finds_late).count() * 2 > observers.count()
}

#[derive(Clone, Copy, Default)]
struct Record {
    is_slow: bool,
    is_doubtful: bool,
    /// The rounds that speak for changing `is_slow`.
    evidence: u32,
    /// The rounds of probation that remain.
    probation: u32,
}

/// Judges all nodes, including this one.
#[derive(Default)]
pub struct Judge {
    records: BTreeMap<u32, Record>,
    /// The length of a probation after the latest verdict; zero if that is forgotten.
    probation: u32,
    rounds_without_slow_node: u32,
}

impl Judge {
    /// Processes one heartbeat round. `reports` has an entry for this node and for each peer that has
    /// answered.
    pub fn record_round(
        &mut self,
        reports: &BTreeMap<u32, Delays>,
        members: impl IntoIterator<Item = u32>,
    ) {
        let before = std::mem::take(&mut self.records);
        let mut has_verdict = false;
        for node in members {
            let mut record = before.get(&node).copied().unwrap_or_default();
            record.is_doubtful = is_late(reports, node, 2);
            record.evidence = match record.is_slow {
                true if record.is_doubtful => 0,
                true => record.evidence + 1,
                false if is_late(reports, node, 1) => record.evidence + 1,
                false => record.evidence.saturating_sub(2),
            };
            if record.evidence == VERDICT_ROUNDS {
                (record.is_slow, record.evidence) = (!record.is_slow, 0);
                has_verdict |= record.is_slow;
            }
            record.probation = record.probation.saturating_sub(u32::from(!record.is_slow));
            self.records.insert(node, record);
        }
        if has_verdict {
            self.probation = (self.probation * 4).clamp(PROBATION_ROUNDS_MIN, PROBATION_ROUNDS_MAX);
            let judged = self.records.values_mut().filter(|one| one.is_slow || one.probation > 0);
            judged.for_each(|record| record.probation = self.probation);
        }
        let has_slow_node = self.slow_nodes().next().is_some();
        self.rounds_without_slow_node =
            if has_slow_node { 0 } else { self.rounds_without_slow_node.saturating_add(1) };
        if self.rounds_without_slow_node >= FORGET_ROUNDS {
            self.probation = 0;
        }
    }

    pub fn pace(&self, node: u32) -> Pace {
        match self.records.get(&node).copied().unwrap_or_default() {
            Record { is_slow: true, .. } => Pace::Slow,
            Record { probation: 1.., .. } => Pace::OnProbation,
            Record { is_doubtful: true, .. } => Pace::Doubtful,
            Record { .. } => Pace::Normal,
        }
    }

    pub fn slow_nodes(&self) -> impl Iterator<Item = u32> {
        self.records.iter().filter(|(_, record)| record.is_slow).map(|(node, _)| *node)
    }
}
