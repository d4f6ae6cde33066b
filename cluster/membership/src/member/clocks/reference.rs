//! The reference clock: lets a leader whose voters are far away read cluster time without uncertainty.
//!
//! Upholds: L1
//!
//! Between regions, every node knows the median of the voters' clocks only within half a round trip. But
//! the bounds of two nodes need not contain the median. Any common point will do, such as the leader's own
//! clock, which the leader knows exactly and the others know about as well as the median.
//!
//! 1. The leader's probes *claim* its clock as a reference. A node that gets a claim *pledges* that clock
//!    for [`PLEDGE`], and lists it in all its answers.
//! 2. A node's bounds include every clock that it or a peer has pledged.
//! 3. A voter *grants* a claim once it has pledged the clock for [`PLEDGE`] without a gap. The grants of
//!    a majority are a lease for [`LEASE`].
//! 4. While a node knows of such a lease, its bounds need not include the median.
//! 5. That narrows the bounds of the median by at most [`SHIFT_MAX`]. So a node that cannot measure a
//!    pledged clock, or may not have heard of one, widens the median's bounds by that much.
//!
//! A synchronized node has heard from a majority within [`LEASE`]. That majority shares a voter with the one
//! that has granted a lease, so the node includes the leased clock. Nothing requires that only one node
//! claims: two leaders include each other's clocks. And nothing waits for a lease, so a change of the
//! reference delays no failover.
//!
//! | event | rule |
//! | --- | --- |
//! | a clock steps, or its node restarts | it gets a new [`ClockId`]; the old clock is extrapolated while it is pledged |
//! | a voter restarts | it says that it may have forgotten a pledge; rule 5 applies unless all voters answer |
//! | a node is no longer synchronized | its `earliest` falls back by [`Calibration::EXPIRY_MARGIN_NANOS`] |
//!
//! # A failover, step by step
//!
//! Leader A has a lease, and is cut off at 0 s. It reads its own clock until 5 s at most. B is elected at
//! 2 s, claims its clock, and serves at once, with bounds that include the median and both clocks. The
//! pledges of A's clock end at 6 s. B's claim is granted at 8 s, and from then on B reads only its own clock.

use std::collections::{BTreeMap, BTreeSet};

use runtime::clock::Calibration;
use serde::{Deserialize, Serialize};

use super::estimator::{LEASE, PEER_EXPIRY};
use super::peer::{Bounds, MILLISECOND, OSCILLATOR_PPM, Peer, Report, SECOND, SLEW_PPM, drift};

/// The most by which a lease narrows each of a node's bounds. A round trip of twice this is fully covered.
const SHIFT_MAX: i64 = 250 * MILLISECOND;
/// How long a pledge lasts, and how long it must have lasted for a grant. It exceeds a lease, so that time
/// has made up for a shift before a node that does not know the reference reads its clock.
const PLEDGE: i64 = LEASE + SECOND;
/// A lease is used only if it lasts this much longer, which is well beyond the next calibration.
const LEASE_LEFT_MIN: i64 = 2 * SECOND;
/// A clock is claimed only at this age, when the other nodes have measured it.
const CLAIM_AGE: i64 = LEASE / 2;
/// A clock is extrapolated for this long after it was measured, which outlasts the pledges to a dead leader.
const MEASUREMENT_EXPIRY: i64 = 3 * LEASE;

const _: () = assert!(PLEDGE - LEASE > 2 * SHIFT_MAX);
const _: () = assert!(Calibration::EXPIRY_MARGIN_NANOS >= 2 * SHIFT_MAX);

/// Deliberate bugs, each of which leaves out one rule. They show that the simulation would notice a real one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    GrantAtOnce,
    ShortPledge,
    IgnorePledgesOfPeers,
    IgnoreUnmeasuredClocks,
    IgnoreRestarts,
    KeepIdAfterStep,
}

/// Names a node's clock for as long as it only slews.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClockId {
    node: u32,
    /// The node's hardware counter when the clock was last set.
    since: i64,
}

/// The part of a probe's answer that concerns reference clocks. It follows the [`Report`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ReferenceReport {
    /// The sender's clock, and its offset from the sender's hardware counter.
    clock: Option<(ClockId, i64)>,
    /// How much longer the lease of that clock lasts.
    lease_left: i64,
    pledged: Vec<ClockId>,
    may_have_forgotten: bool,
    /// The probe's claim, if the sender grants it.
    granted: Option<ClockId>,
}

/// What a node may do. Every node pledges the clocks that are claimed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Duty {
    /// The node grants nothing, and so has nothing to forget.
    #[default]
    Pledge,
    Grant,
    /// The node also claims its clock, if its voters are far away.
    Claim,
}

/// A measurement of a clock. All times are on this node's hardware counter.
#[derive(Clone, Copy)]
struct Measurement {
    at: i64,
    offset: Bounds,
    lease_end: i64,
}

/// One node's knowledge of reference clocks. All times are on its hardware counter.
#[derive(Default)]
pub struct References {
    pub duty: Duty,
    pub mutation: Option<Mutation>,
    own: Option<ClockId>,
    is_claiming: bool,
    /// When this process first had a clock.
    started: Option<i64>,
    /// From when until when this node has pledged each clock.
    pledges: BTreeMap<ClockId, Bounds>,
    /// The last report of each peer, and when its probe was sent.
    reports: BTreeMap<u32, (i64, ReferenceReport)>,
    clocks: BTreeMap<ClockId, Measurement>,
}

impl References {
    fn is_mutated(&self, mutation: Mutation) -> bool {
        cfg!(test) && self.mutation == Some(mutation)
    }

    fn pledge(&mut self, id: ClockId, now: i64) {
        let length = if self.is_mutated(Mutation::ShortPledge) { 2 * SECOND } else { PLEDGE };
        let running = self.pledges.get(&id).filter(|pledge| now < pledge.high);
        let low = running.map_or(now, |pledge| pledge.low);
        self.pledges.insert(id, Bounds { low, high: now + length });
    }

    /// Whether the running pledge of `id` had lasted long enough for a grant at the time `at`.
    fn is_mature(&self, id: ClockId, at: i64) -> bool {
        let is_old = |pledge: &Bounds| (pledge.low + PLEDGE..pledge.high).contains(&at);
        self.pledges.get(&id).is_some_and(is_old) || self.is_mutated(Mutation::GrantAtOnce)
    }

    fn may_have_forgotten(&self, now: i64) -> bool {
        self.duty != Duty::Pledge && self.started.is_none_or(|started| now - started < PLEDGE)
    }

    /// The claim for a probe that is sent now.
    pub fn claim(&mut self, now: i64) -> Option<ClockId> {
        let id = self.own.filter(|_| self.is_claiming)?;
        self.pledge(id, now);
        Some(id)
    }

    /// Answers a probe.
    pub fn answer(&mut self, claim: Option<ClockId>, now: i64) -> ReferenceReport {
        if let Some(id) = claim {
            self.pledge(id, now);
        }
        let own = self.own.and_then(|id| Some((id, *self.clocks.get(&id)?)));
        let running = self.pledges.iter().filter(|(_, pledge)| now < pledge.high);
        ReferenceReport {
            clock: own.map(|(id, clock)| (id, clock.offset.low)),
            lease_left: own.map_or(0, |(_, clock)| (clock.lease_end - now).max(0)),
            pledged: running.map(|(id, _)| *id).collect(),
            may_have_forgotten: self.may_have_forgotten(now),
            granted: claim.filter(|id| self.duty != Duty::Pledge && self.is_mature(*id, now)),
        }
    }

    /// Records the answer of `node`, which `peer` has just measured.
    pub fn record(&mut self, node: u32, peer: &Peer, report: ReferenceReport, now: i64) {
        if let Some((id, clock)) = report.clock
            && (Report { clock, ..peer.report }).is_plausible()
        {
            let lease_end = peer.sent + report.lease_left.clamp(0, LEASE);
            let offset = peer.translate(clock, now);
            self.clocks.insert(id, Measurement { at: now, offset, lease_end });
        }
        self.reports.insert(node, (peer.sent, report));
    }

    /// Takes the offset of this node's clock. `is_far` tells whether its bounds on the median are wide.
    pub fn update(&mut self, node: u32, clock: i64, is_far: bool, voters: &[u32], now: i64) {
        self.started.get_or_insert(now);
        self.pledges.retain(|_, pledge| now < pledge.high);
        self.reports.retain(|_, (sent, _)| now - *sent < PEER_EXPIRY);
        let has_only_slewed = |id: &ClockId| {
            let is_near = |last: &Measurement| {
                (clock - last.offset.low).abs() <= drift((now - last.at).min(SECOND), SLEW_PPM)
            };
            self.clocks.get(id).is_some_and(is_near) || self.is_mutated(Mutation::KeepIdAfterStep)
        };
        let id = self.own.filter(has_only_slewed).unwrap_or(ClockId { node, since: now });
        self.own = Some(id);
        self.is_claiming = self.duty == Duty::Claim && is_far && now - id.since >= CLAIM_AGE;
        let lease_end = self.granted_at(id, voters, now).map_or(now, |sent| sent + LEASE);
        self.clocks.insert(id, Measurement { at: now, offset: Bounds::exact(clock), lease_end });
        self.clocks.retain(|_, clock| now - clock.at < MEASUREMENT_EXPIRY);
    }

    /// The last time at which this node sent a claim of `id` that it and a majority have granted.
    fn granted_at(&self, id: ClockId, voters: &[u32], now: i64) -> Option<i64> {
        let granted_at = |voter: &u32| match self.reports.get(voter) {
            Some((sent, report)) if report.granted == Some(id) => Some(*sent),
            Some(_) | None => (*voter == id.node).then_some(now),
        };
        let times = voters.iter().filter_map(granted_at).filter(|at| self.is_mature(id, *at));
        let majority =
            Bounds::of_quorum(&times.map(Bounds::exact).collect::<Vec<_>>(), voters.len() / 2 + 1);
        majority.filter(|_| voters.contains(&id.node)).map(|times| times.low)
    }

    fn pledged(&self) -> BTreeSet<ClockId> {
        let of_peers = self.reports.values().flat_map(|(_, report)| &report.pledged);
        let of_peers = of_peers.filter(|_| !self.is_mutated(Mutation::IgnorePledgesOfPeers));
        self.pledges.keys().chain(of_peers).copied().collect()
    }

    /// Whether a voter may have a lease that rests on a pledge which another voter has lost in a restart.
    /// A voter that answers lists its own claim.
    fn may_miss_pledge(&self, voters: &[u32], now: i64) -> bool {
        let has_forgotten = |voter: &u32| match self.own {
            Some(own) if own.node == *voter => Some(self.may_have_forgotten(now)),
            Some(_) | None => {
                let recent = self.reports.get(voter).filter(|(sent, _)| now - sent < LEASE);
                recent.map(|(_, report)| report.may_have_forgotten)
            }
        };
        let answers: Vec<Option<bool>> = voters.iter().map(has_forgotten).collect();
        answers.contains(&Some(true))
            && answers.contains(&None)
            && !self.is_mutated(Mutation::IgnoreRestarts)
    }

    /// Widens `bounds` to include the pledged clocks, and `unmeasured` if one has no measurement.
    fn include_pledged(&self, bounds: Bounds, unmeasured: Bounds, now: i64) -> Bounds {
        self.pledged().iter().fold(bounds, |bounds, id| {
            let clock = match self.clocks.get(id) {
                Some(last) => last.offset.widened(drift(now - last.at, OSCILLATOR_PPM + SLEW_PPM)),
                None if self.is_mutated(Mutation::IgnoreUnmeasuredClocks) => bounds,
                None => unmeasured,
            };
            Bounds { low: bounds.low.min(clock.low), high: bounds.high.max(clock.high) }
        })
    }

    /// The bounds of a node that relies on a trusted wall clock, or has no majority.
    pub fn adjust_other(&self, bounds: Bounds, now: i64) -> Bounds {
        self.include_pledged(bounds, bounds.widened(SHIFT_MAX), now)
    }

    /// The bounds of a node that has measured `median`, and the end of the lease that they rely on.
    pub fn adjust_median(&self, median: Bounds, voters: &[u32], now: i64) -> (Bounds, Option<i64>) {
        let limit = median.widened(SHIFT_MAX);
        if self.may_miss_pledge(voters, now) {
            return (self.include_pledged(limit, limit, now), None);
        }
        let leases = self.pledged().into_iter().filter_map(|id| self.clocks.get(&id));
        let lease_end = leases.map(|clock| clock.lease_end).max();
        let lease_end = lease_end.filter(|end| end - now >= LEASE_LEFT_MIN);
        // These narrowed bounds may be inverted, until they include the leased clock.
        let least = if lease_end.is_some() { median.widened(-SHIFT_MAX) } else { median };
        (self.include_pledged(least, limit, now), lease_end)
    }
}
