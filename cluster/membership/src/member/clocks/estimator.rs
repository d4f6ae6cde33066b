//! Cluster time: a state machine that turns probes of other nodes into bounds for this node's
//! clock.
//!
//! Upholds: L1
//!
//! A clock reading is a pair of bounds, `earliest` and `latest`. Reads see every acknowledged
//! commit if no node's `earliest` exceeds a `latest` that another node reads afterwards. That needs
//! agreement, not true time. Each node runs a clock on its hardware counter, and cluster time is
//! the median of the voters' clocks: `earliest` is a time that a majority has certainly reached,
//! `latest` one that a majority has certainly not passed. Two majorities share a node, so the
//! bounds of any two nodes agree, whatever their wall clocks say.
//!
//! | situation | rule |
//! | --- | --- |
//! | a node starts | it takes the time of running nodes; if there are none, that of a majority's wall clocks |
//! | wall clocks are close to cluster time | clocks slew towards the median wall clock |
//! | a majority's wall clocks are ahead | clocks step forward |
//! | a majority's wall clocks are behind | clocks keep counting; SQL subtracts the difference |
//! | some node has a trusted wall clock | it uses that, and the others follow it |
//! | the voters are far apart | the leader's clock is the [reference](super::reference) |
//! | no majority answers | the bounds expire after [`LEASE`], and fresh reads wait |
//!
//! Example of a step: a laptop with three nodes wakes an hour later. Node 1 notices first and
//! raises its `latest`. Its `earliest` stays behind until it has seen every other node's `latest`
//! rise, so it acknowledges no commit that a snapshot on those nodes would miss. Node 3 is killed
//! meanwhile: the others wait for [`PEER_EXPIRY`], by which time node 3's bounds have expired.

use std::collections::BTreeMap;

use runtime::clock::Calibration;

use super::peer::{
    Bounds, MILLISECOND, OSCILLATOR_PPM, Peer, Report, SECOND, SLEW_PPM, Source, drift,
};
use super::reference::{ReferenceReport, References};

/// After a successful clock probe, a node may rely on its clock bounds for this long to serve
/// up-to-date reads.
pub const LEASE: i64 = 5 * SECOND;
/// A peer's clock counts in the estimate of cluster time for this long after the peer last answered
/// a probe.
pub const PEER_EXPIRY: i64 = 7 * SECOND;
/// Two wall clocks contradict each other if they differ by more than the sum of their error bounds
/// plus this margin.
const JUMP_LIMIT: i64 = 500 * MILLISECOND;
/// If this node's clock is more than this far behind the median of the voters' wall clocks, it
/// steps forward instead of slewing.
const WALL_STEP: i64 = 100 * MILLISECOND;
/// If this node's clock is more than this far behind a peer's, it steps forward. A smaller
/// difference is corrected by slewing, because the peers might not detect so small a step.
const PEER_STEP: i64 = 20 * MILLISECOND;
/// This node's clock is not slewed towards the wall clocks while it is within this distance of
/// them.
const DEAD_BAND: i64 = MILLISECOND / 20;
/// A time daemon's error bound or a reference clock is used only if probing the peers measures
/// cluster time with an uncertainty greater than this. That happens when the nodes are in different
/// regions.
const POOR_MEASUREMENT: i64 = 5 * MILLISECOND;
/// SQL shows the time of day as cluster time minus a correction, `ahead_of_wall`, which says how
/// far cluster time is ahead of the wall clocks. The correction is updated only when it is off by
/// more than this.
const TIME_OF_DAY_STEP: i64 = 10 * MILLISECOND;
/// With correct clocks, a timestamp in a journal (such as a ceiling) is at most this far ahead of
/// the present.
pub const CEILING_MARGIN: i64 = 2 * SECOND;

const _: () = assert!(LEASE < PEER_EXPIRY);

/// One reading of this machine's clocks.
#[derive(Clone, Copy, Debug)]
pub struct Local {
    pub counter: i64,
    /// The wall-clock time minus the reading of the machine's hardware time counter, in
    /// nanoseconds.
    pub wall: i64,
    pub daemon_error: Option<i64>,
}

/// A peer's clock report, converted to offsets from this node's hardware time counter.
struct Observed {
    votes: bool,
    sent: i64,
    source: Source,
    wall: i64,
    wall_error: i64,
    clock: Bounds,
    earliest: Bounds,
    latest: Bounds,
}

/// One node's view of cluster time.
pub struct Estimator {
    node: u32,
    is_loopback: bool,
    declared_error: Option<i64>,
    peers: BTreeMap<u32, Peer>,
    source: Source,
    clock: i64,
    calibration: Calibration,
    is_settled: bool,
    pub references: References,
    /// The end of the reference clock's lease, if the calibration relies on one.
    pub lease_end: Option<i64>,
}

impl Estimator {
    /// Creates an estimator. `declared_error` is the value of `--max-clock-offset`. Until the
    /// estimator first sets this node's clock, the clock reads the hardware counter plus `initial`.
    /// That sum must not be ahead of cluster time.
    pub fn new(
        node: u32,
        is_loopback: bool,
        declared_error: Option<i64>,
        initial: i64,
    ) -> Estimator {
        Estimator {
            node,
            is_loopback,
            declared_error,
            peers: BTreeMap::new(),
            source: Source::Unset,
            clock: initial,
            calibration: Calibration::default(),
            is_settled: false,
            references: References::default(),
            lease_end: None,
        }
    }

    /// Sets this node's clock to the hardware counter plus `offset`. For example, a node that has
    /// run alone does this when it gets its first peer.
    pub fn set(&mut self, offset: i64) {
        (self.clock, self.source) = (offset, Source::Measured);
    }

    /// Steps this node's clock forward to `floor`, the highest timestamp in the journals, if
    /// `floor` is far ahead of all known clocks. That is the case if the wall clocks were set back
    /// while all nodes were down.
    pub fn observe_floor(&mut self, floor: i64, now: i64) {
        let peers =
            self.peers.values().map(|peer| peer.translate(peer.report.bounds.high, now).high);
        if floor - now > peers.fold(self.calibration.latest_offset, i64::max) + CEILING_MARGIN {
            self.set(floor - now);
        }
    }

    pub fn record(&mut self, node: u32, answer: (Report, ReferenceReport), round_trip: Bounds) {
        let (report, references) = answer;
        let earlier = self.peers.get(&node);
        if report.is_plausible() && earlier.is_none_or(|peer| peer.sent <= round_trip.low) {
            let peer = Peer::new(report, round_trip, self.is_loopback, earlier);
            self.references.record(node, &peer, references, round_trip.high);
            self.peers.insert(node, peer);
        }
    }

    pub fn report(&self, local: Local) -> Report {
        let Calibration { at, earliest_offset: low, latest_offset: high, drift_ppm, .. } =
            self.calibration;
        Report {
            counter: local.counter,
            is_loopback: self.is_loopback,
            wall: local.wall,
            wall_error: self.declared_error.unwrap_or(0),
            source: self.source,
            clock: self.clock,
            bounds: Bounds { low, high }.widened(drift(local.counter - at, drift_ppm)),
        }
    }

    pub fn peer(&self, node: u32) -> Option<&Peer> {
        self.peers.get(&node)
    }

    /// Whether this node or a peer knows cluster time only poorly.
    pub fn has_wide_bounds(&self) -> bool {
        let Calibration { earliest_offset: low, latest_offset: high, .. } = self.calibration;
        let mut all =
            self.peers.values().map(|peer| peer.report.bounds).chain([Bounds { low, high }]);
        all.any(|bounds| bounds.radius() > POOR_MEASUREMENT)
    }

    /// Whether the estimate of cluster time is stable. It is unstable while this node waits for its
    /// peers to answer probes, and while the nodes' clocks are stepping forward.
    pub fn is_settled(&self) -> bool {
        self.is_settled
    }

    /// Adjusts this node's clock towards those of its peers, and computes new bounds on cluster
    /// time.
    pub fn update(&mut self, local: Local, voters: &[u32]) -> Calibration {
        let now = local.counter;
        self.peers.retain(|_, peer| now - peer.sent < PEER_EXPIRY);
        let mut peers = self.observe(now, voters);
        let walls =
            self.quorum(voters, &peers, Bounds::exact(local.wall), |peer| Bounds::exact(peer.wall));
        peers.retain(|peer| peer.source != Source::Unset);
        let before = self.clock;
        if self.source == Source::Unset && !self.initialize(&peers, walls) {
            let (earliest_offset, latest_offset) = (self.clock, self.clock);
            self.calibration =
                Calibration { at: now, earliest_offset, latest_offset, ..Calibration::default() };
            return self.calibration;
        }
        self.step(&peers, walls);
        let (own, confirmed) = self.choose_bounds(local, voters, &peers, walls);
        let is_median = confirmed.is_some()
            && self.source == Source::Measured
            && !peers.iter().any(|peer| self.can_follow(peer));
        let is_far = is_median && own.radius() > POOR_MEASUREMENT;
        self.references.update(self.node, self.clock, is_far, voters, now);
        let (own, lease_end) = match is_median {
            true => self.references.adjust_median(own, voters, now),
            false => (self.references.adjust_other(own, now), None),
        };
        self.lease_end = lease_end;
        let mut bounds = own;
        // Compare this node's bounds on cluster time with each peer's. Skip the peer if both nodes
        // have trusted wall clocks, because their bounds then do not depend on each other.
        for peer in
            peers.iter().filter(|peer| self.source != Source::Wall || !self.can_follow(peer))
        {
            // If the peer's bounds on cluster time are far from this node's, one of the two clocks
            // has just stepped. Widen this node's bounds to include the peer's until they overlap
            // again. A small gap comes from slewing, and is only closed: nodes that kept including
            // each other's bounds would keep an old value for as long as the clocks slew.
            match own.low - peer.latest.high {
                ..=0 => {}
                1..=PEER_STEP => bounds.low = bounds.low.min(peer.latest.low),
                _ => bounds.low = bounds.low.min(peer.earliest.low),
            }
            match peer.earliest.low - own.high {
                ..=0 => {}
                1..=PEER_STEP => bounds.high = bounds.high.max(peer.earliest.high),
                _ => bounds.high = bounds.high.max(peer.latest.high),
            }
        }
        let is_exact = self.is_loopback && self.peers.values().all(|peer| peer.shares_counter);
        self.is_settled = confirmed.is_some_and(|at| now - at < LEASE / 2)
            && own.widened(PEER_STEP).contains(bounds)
            && (self.clock - before).abs() < PEER_STEP;
        self.calibration = Calibration {
            at: now,
            earliest_offset: bounds.low,
            latest_offset: bounds.high,
            drift_ppm: if is_exact { 0 } else { OSCILLATOR_PPM + SLEW_PPM },
            expires: confirmed.map_or(0, |at| at + LEASE).min(self.lease_end.unwrap_or(i64::MAX)),
            ahead_of_wall: self.ahead_of(walls),
        };
        self.calibration
    }

    fn observe(&self, now: i64, voters: &[u32]) -> Vec<Observed> {
        let observe = |(node, peer): (&u32, &Peer)| Observed {
            votes: voters.contains(node),
            sent: peer.sent,
            source: peer.report.source,
            wall: peer.translate(peer.report.wall, now).middle(),
            wall_error: peer.report.wall_error,
            clock: peer.translate(peer.report.clock, now),
            earliest: peer.translate(peer.report.bounds.low, now),
            latest: peer.translate(peer.report.bounds.high, now),
        };
        self.peers.iter().map(observe).collect()
    }

    /// Computes lower and upper bounds on the voters' median of some quantity, such as their
    /// wall-clock time. `own` is this node's value, and `value` gives a peer's. Returns `None`
    /// unless the value is known for a majority of the voters.
    fn quorum(
        &self,
        voters: &[u32],
        peers: &[Observed],
        own: Bounds,
        value: impl Fn(&Observed) -> Bounds,
    ) -> Option<Bounds> {
        let own = voters.contains(&self.node).then_some(own);
        let all: Vec<Bounds> =
            peers.iter().filter(|peer| peer.votes).map(value).chain(own).collect();
        Bounds::of_quorum(&all, voters.len() / 2 + 1)
    }

    fn initialize(&mut self, peers: &[Observed], walls: Option<Bounds>) -> bool {
        // Start from the median of the peers' clocks. If there are two middle values, take the
        // lower one, because a clock can step forward later but never back.
        let mut clocks: Vec<Bounds> = peers.iter().map(|peer| peer.clock).collect();
        clocks.sort_unstable_by_key(|clock| clock.middle());
        let running = clocks.get(clocks.len().saturating_sub(1) / 2).map(|clock| clock.middle());
        let Some(offset) = running.or(walls.map(|walls| walls.low)) else { return false };
        self.set(offset.max(self.clock));
        true
    }

    fn step(&mut self, peers: &[Observed], walls: Option<Bounds>) {
        if let Some(walls) = walls.filter(|walls| walls.low - self.clock > WALL_STEP) {
            self.clock = walls.low;
        }
        for peer in peers {
            let reached = peer.clock.low - peer.wall_error;
            if reached - self.clock > PEER_STEP {
                self.clock = reached;
            }
        }
    }

    fn is_near(&self, peer: &Observed) -> bool {
        let errors = peer.wall_error + self.declared_error.unwrap_or(0);
        peer.clock.widened(2 * JUMP_LIMIT + errors).contains(Bounds::exact(self.clock))
    }

    fn can_follow(&self, peer: &Observed) -> bool {
        peer.source != Source::Measured && self.is_near(peer)
    }

    /// Returns bounds on cluster time, and the hardware counter's value when they were last
    /// confirmed. The bounds come from this node's wall clock if it is trusted, which means that it
    /// has a reliable error bound. Otherwise they come from the peers with trusted wall clocks. If
    /// there are no such peers, they come from the median of the voters' clocks.
    fn choose_bounds(
        &mut self,
        local: Local,
        voters: &[u32],
        peers: &[Observed],
        walls: Option<Bounds>,
    ) -> (Bounds, Option<i64>) {
        let median = |own: &Estimator| {
            own.quorum(voters, peers, Bounds::exact(own.clock), |peer| peer.clock)
        };
        let measured = median(self);
        if let Some(error) = self.trusted_error(local, measured) {
            (self.clock, self.source) = (local.wall, Source::Wall);
            return (Bounds::exact(local.wall).widened(error), Some(local.counter));
        }
        self.source = Source::Measured;
        if let Some((bounds, sent)) = self.follow(peers) {
            self.clock = bounds.middle();
            return (bounds, Some(sent));
        }
        if let (Some(measured), Some(walls)) = (measured, walls) {
            self.slew(local.counter, measured, walls);
        }
        let sent = self
            .quorum(voters, peers, Bounds::exact(local.counter), |peer| Bounds::exact(peer.sent));
        // `alone` is the fallback for when no majority of the voters has answered. Its lower bound
        // is `PEER_STEP` below this node's clock, because a peer's clock may lag by that much
        // without stepping forward.
        let alone = Bounds { low: self.clock - PEER_STEP, high: self.clock };
        (median(self).unwrap_or(alone), sent.map(|sent| sent.low))
    }

    fn slew(&mut self, now: i64, median: Bounds, walls: Bounds) {
        // Slew towards the median of the nodes' clocks, plus a correction (`pull`) towards the wall
        // clocks. The correction is clamped separately, so that agreement between the nodes takes
        // priority over agreement with the wall clocks.
        let limit = drift((now - self.calibration.at).min(SECOND), SLEW_PPM);
        let middle = median.middle();
        let pull = middle.clamp(walls.low - DEAD_BAND, walls.high + DEAD_BAND) - middle;
        self.clock += (middle + pull.clamp(-limit, limit) - self.clock).clamp(-limit, limit);
        // If this node's clock lies just outside the bounds on the voters' median clock (by at most
        // `PEER_STEP`), jump towards those bounds instead of slewing. That is safe: a move towards
        // the median that does not cross it changes no other node's bounds on cluster time.
        let nearest = self.clock.clamp(median.low - limit, median.high + limit);
        if (nearest - self.clock).abs() <= PEER_STEP {
            self.clock = nearest;
        }
    }

    /// The error bound of this machine's wall clock: the one that the operator declared, or else
    /// a time daemon's. `None` if neither can be relied on.
    fn trusted_error(&self, local: Local, measured: Option<Bounds>) -> Option<i64> {
        if let Some(error) = self.declared_error {
            return ((local.wall - self.clock).abs() <= JUMP_LIMIT + 2 * error).then_some(error);
        }
        let measured = measured.filter(|measured| measured.radius() > POOR_MEASUREMENT)?;
        local
            .daemon_error
            .filter(|error| measured.contains(Bounds::exact(local.wall).widened(*error)))
    }

    /// Derives this node's bounds on cluster time from the peers that have a trusted wall clock.
    /// The result agrees with the bounds of all those peers. Also returns the send time of the
    /// latest probe that one of them has answered.
    fn follow(&self, peers: &[Observed]) -> Option<(Bounds, i64)> {
        let trusted = || peers.iter().filter(|peer| self.can_follow(peer));
        let mut low = trusted().map(|peer| peer.earliest.low).max()?;
        let mut high = trusted().map(|peer| peer.latest.high).min()?;
        if low > high {
            // The peers with trusted wall clocks report bounds that do not overlap. Use bounds that
            // span the gap between them, so that this node's reads still miss no acknowledged
            // commit.
            low = trusted().map(|peer| peer.latest.low).min()?;
            high = trusted().map(|peer| peer.earliest.high).max()?;
        }
        Some((Bounds { low, high }, trusted().map(|peer| peer.sent).max()?))
    }

    fn ahead_of(&self, walls: Option<Bounds>) -> i64 {
        let known = self.calibration.ahead_of_wall;
        match walls.map(|walls| self.clock - walls.high) {
            _ if self.source == Source::Wall => 0,
            Some(ahead) if ahead < JUMP_LIMIT => 0,
            Some(ahead) if ahead > 2 * JUMP_LIMIT || known > 0 => {
                if (ahead - known).abs() > TIME_OF_DAY_STEP { ahead } else { known }
            }
            Some(_) | None => known,
        }
    }

    /// Checks whether the peers' wall clocks show that this node's wall clock is off by more than
    /// `--max-clock-offset`. If so, returns the peers that contradict this node, each with how far
    /// its wall clock is ahead of this node's.
    ///
    /// The contradicting peers must agree with each other, and must outnumber the nodes that agree
    /// with this node. This rule prevents two groups of nodes from each declaring the other wrong.
    /// This node's own clock counts as `own_votes` nodes. A starting node passes zero, so that
    /// running nodes win a tie.
    pub fn outvoted_by(&self, local: Local, own_votes: usize) -> Option<Vec<(u32, i64)>> {
        let wall = |bounds: Bounds, error: i64| bounds.widened(error + JUMP_LIMIT / 2);
        let own = wall(Bounds::exact(local.wall), self.declared_error?);
        let recent = self.peers.iter().filter(|(_, peer)| {
            local.counter - peer.sent < LEASE / 2 && peer.report.source != Source::Unset
        });
        let walls = recent.map(|(node, peer)| {
            (*node, wall(peer.translate(peer.report.wall, local.counter), peer.report.wall_error))
        });
        let (agreeing, against): (Vec<_>, Vec<_>) =
            walls.partition(|(_, wall)| wall.intersection(own).is_some());
        let groups = against.iter().map(|(_, one)| {
            let group = against.iter().filter(|(_, other)| other.contains(Bounds::exact(one.low)));
            group.map(|(node, wall)| (*node, wall.middle() - local.wall)).collect::<Vec<_>>()
        });
        groups.max_by_key(Vec::len).filter(|group| group.len() > agreeing.len() + own_votes)
    }
}
