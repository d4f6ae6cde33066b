//! Estimates a peer's clock from timed probes.
//!
//! Times are nanoseconds. A clock is described by its *offset*: its time minus a hardware counter.

use serde::{Deserialize, Serialize};

pub const MILLISECOND: i64 = 1_000_000;
pub const SECOND: i64 = 1_000 * MILLISECOND;
/// The largest assumed difference between the rates of two machines' hardware time counters, in
/// parts per million.
pub const OSCILLATOR_PPM: i64 = 300;
/// The maximum rate at which a node slews its clock, in parts per million.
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

    /// Computes bounds on the median from the intervals in `all`, each of which encloses one node's
    /// value. The result's `low` is the `count`-th highest lower bound, and its `high` is the
    /// `count`-th lowest upper bound. If `count` is a majority of the nodes, the result contains
    /// the median of their values. Returns `None` if there are fewer than `count` intervals.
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
    /// The node takes its time from clock probes of other nodes.
    Measured,
    /// The node takes its time from its own wall clock, whose error bound comes from the operator
    /// or a time daemon.
    Wall,
}

/// A node's answer to a clock probe. Each clock value in it is an offset from that node's hardware
/// time counter.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Report {
    pub counter: i64,
    /// Whether the node advertises a loopback address.
    pub is_loopback: bool,
    pub wall: i64,
    /// The error bound of the node's wall clock (`wall`), as declared with `--max-clock-offset`.
    /// Zero if none was declared.
    pub wall_error: i64,
    pub source: Source,
    /// The reading of the reporting node's own clock. Cluster time is the median of the voters'
    /// clocks.
    pub clock: i64,
    /// The reporting node's lower and upper bounds on cluster time (`earliest` and `latest`).
    pub bounds: Bounds,
}

impl Report {
    /// Whether the report is well formed, and its values are small enough to compute with. Each
    /// time must lie between about one year before 1970 and 136 years after it.
    pub fn is_plausible(&self) -> bool {
        let Bounds { low, high } = self.bounds;
        let offsets = [0, self.wall, self.wall_error, self.clock, low, high];
        let range = -(1 << 55)..(1 << 32) * SECOND;
        let fits = |offset: &i64| range.contains(&self.counter.saturating_add(*offset));
        low <= high && self.wall_error >= 0 && offsets.iter().all(fits)
    }
}

/// A peer's latest clock report, and how the peer's hardware time counter relates to this node's.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    pub report: Report,
    /// This node's hardware time counter when the probe was sent.
    pub sent: i64,
    /// Whether both nodes run on one machine and so read the same hardware time counter. Network
    /// delay then adds no uncertainty.
    pub shares_counter: bool,
    /// The peer's hardware time counter minus this node's.
    counter_offset: Bounds,
}

impl Peer {
    /// Estimates a peer's clock from `report`, which the peer created at some point during the
    /// probe's `round_trip`. The result is intersected with the estimate from `earlier` probes, so
    /// that one slow response does not make the estimate less precise.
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

    /// Converts `offset`, a clock offset relative to the peer's hardware counter, to bounds
    /// relative to this node's counter at `now`.
    pub fn translate(&self, offset: i64, now: i64) -> Bounds {
        if self.shares_counter {
            return Bounds::exact(offset);
        }
        // Widen the bounds by how far the peer's clock may have drifted since the probe. The peer
        // also corrects its clock gradually (slewing), and may apply a whole second's correction at
        // once. Add that amount too.
        let error = drift(now - self.sent, OSCILLATOR_PPM + SLEW_PPM) + drift(SECOND, SLEW_PPM);
        let Bounds { low, high } = self.counter_offset;
        Bounds { low: low + offset, high: high + offset }.widened(error)
    }
}
