//! Estimates a peer's clock from timed probes.
//!
//! Times are nanoseconds. A clock is described by its *offset*: its time minus a hardware counter.

use serde::{Deserialize, Serialize};

pub const MILLISECOND: i64 = 1_000_000;
pub const SECOND: i64 = 1_000 * MILLISECOND;
/// The counters of two machines are assumed to differ in rate by no more than this.
pub const OSCILLATOR_PPM: i64 = 300;
/// A node steers its clock no faster than this.
pub const SLEW_PPM: i64 = 200;

pub fn drift(elapsed: i64, ppm: i64) -> i64 {
    elapsed.max(0) / 1_000 * ppm / 1_000
}

/// A closed interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bounds {
    pub low: i64,
    pub high: i64,
}

impl Bounds {
    pub fn exact(value: i64) -> Bounds {
        Bounds { low: value, high: value }
    }

    pub fn widened(self, by: i64) -> Bounds {
        Bounds { low: self.low - by, high: self.high + by }
    }

    pub fn middle(self) -> i64 {
        self.low.midpoint(self.high)
    }

    pub fn radius(self) -> i64 {
        (self.high - self.low) / 2
    }

    pub fn contains(self, other: Bounds) -> bool {
        self.low <= other.low && other.high <= self.high
    }

    pub fn intersection(self, other: Bounds) -> Option<Bounds> {
        let (low, high) = (self.low.max(other.low), self.high.min(other.high));
        (low <= high).then_some(Bounds { low, high })
    }

    /// Returns bounds whose `low` is the highest value that `count` of the intervals lie entirely
    /// at or above, and whose `high` is the lowest value that `count` of them lie entirely at or
    /// below. If `count` is a majority, the result contains the median. `None` if there are fewer
    /// than `count` intervals.
    pub fn of_quorum(all: &[Bounds], count: usize) -> Option<Bounds> {
        let (mut lows, mut highs): (Vec<_>, Vec<_>) =
            all.iter().map(|one| (one.low, one.high)).unzip();
        lows.sort_unstable();
        highs.sort_unstable();
        Some(Bounds { low: *lows.get(all.len().checked_sub(count)?)?, high: highs[count - 1] })
    }
}

/// Where a node's bounds on cluster time come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The node has started and does not know cluster time yet.
    Unset,
    /// Probes of other nodes.
    Measured,
    /// Its wall clock, within a bound from the operator or the kernel.
    Wall,
    /// Like `Wall`, but for a node that runs a binary of cluster version 1. Such a node reports its
    /// raw wall clock, even after a clock jump that its timestamps have not followed.
    LegacyWall,
}

/// A node's answer to a probe. Offsets are relative to that node's counter.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Report {
    pub counter: i64,
    /// Whether the node advertises a loopback address.
    pub is_loopback: bool,
    pub wall: i64,
    /// The error bound of `wall` that the operator declared, or zero.
    pub wall_error: i64,
    pub source: Source,
    /// The node's own clock: one input to the median.
    pub clock: i64,
    /// The node's `earliest` and `latest`.
    pub bounds: Bounds,
}

impl Report {
    /// Whether all values are small enough to compute with: within 136 years of 1970.
    pub fn is_plausible(&self) -> bool {
        let Bounds { low, high } = self.bounds;
        let offsets = [0, self.wall, self.wall_error, self.clock, low, high];
        let range = -(1 << 55)..(1 << 32) * SECOND;
        let fits = |offset: &i64| range.contains(&self.counter.saturating_add(*offset));
        low <= high && self.wall_error >= 0 && offsets.iter().all(fits)
    }
}

/// The latest report of a node, and how its counter relates to ours.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    pub report: Report,
    /// Our counter when the probe was sent.
    pub sent: i64,
    /// Both nodes run on one machine and share a counter, so network delay does not matter.
    pub shares_counter: bool,
    /// The peer's counter minus ours.
    counter_offset: Bounds,
}

impl Peer {
    /// The report was created at some point during `round_trip`. Earlier probes narrow the
    /// estimate, so one slow response does not widen it.
    pub fn new(
        report: Report,
        round_trip: Bounds,
        is_loopback: bool,
        earlier: Option<&Peer>,
    ) -> Peer {
        let measured =
            Bounds { low: report.counter - round_trip.high, high: report.counter - round_trip.low };
        let narrowed = earlier.and_then(|earlier| {
            let drifted = drift(round_trip.low - earlier.sent, OSCILLATOR_PPM);
            let during = drift(round_trip.high - round_trip.low, OSCILLATOR_PPM);
            earlier.counter_offset.widened(drifted).intersection(measured.widened(during))
        });
        Peer {
            report,
            sent: round_trip.low,
            shares_counter: is_loopback
                && report.is_loopback
                && measured.contains(Bounds::exact(0)),
            counter_offset: narrowed.unwrap_or(measured),
        }
    }

    /// Bounds on an offset from the report, relative to our counter at `now`.
    pub fn translate(&self, offset: i64, now: i64) -> Bounds {
        if self.shares_counter {
            return Bounds::exact(offset);
        }
        // Allow for drift since the probe, and for one second's worth of slew, which a node may
        // apply in a single update.
        let error = drift(now - self.sent, OSCILLATOR_PPM + SLEW_PPM) + drift(SECOND, SLEW_PPM);
        let Bounds { low, high } = self.counter_offset;
        Bounds { low: low + offset, high: high + offset }.widened(error)
    }
}
