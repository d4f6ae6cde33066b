//! Counts and latencies of transactions over time, in bounded memory.
//!
//! Time is divided into equal intervals. When a run outlasts them, adjacent intervals are merged,
//! so the length of the run need not be known.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Percentiles;

const MAX_INTERVALS: u64 = 160;
const SHORTEST_INTERVAL_MILLIS: u128 = 250;
/// A latency keeps this many leading bits, so it is rounded down by less than 1.6 %.
const SIGNIFICANT_BITS: u32 = 7;

/// How a transaction ended for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Committed,
    Failed,
    Unknown,
}

/// The transactions of one region, client or workload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// How often the length of the intervals has doubled.
    doublings: u32,
    pub(crate) intervals: Vec<Interval>,
    /// When the last transaction ended.
    pub(crate) end: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Interval {
    /// The number of commits for each rounded latency in microseconds.
    latencies: BTreeMap<u32, u64>,
    longest: Duration,
    pub(crate) committed: u64,
    pub(crate) failed: u64,
    pub(crate) unknown: u64,
}

impl Timeline {
    /// Records a transaction that ended `at` after the start of the run. Calls may come in any
    /// order. Only the latencies of commits are kept.
    pub fn record(&mut self, at: Duration, latency: Duration, outcome: Outcome) {
        let position = at.as_millis() / SHORTEST_INTERVAL_MILLIS;
        while position >> self.doublings >= u128::from(MAX_INTERVALS) {
            self.widen();
        }
        self.end = self.end.max(at);
        let interval = self.interval((position >> self.doublings) as usize);
        match outcome {
            Outcome::Committed => {
                let micros = u32::try_from(latency.as_micros()).unwrap_or(u32::MAX).max(1);
                let dropped = (micros.ilog2() + 1).saturating_sub(SIGNIFICANT_BITS);
                *interval.latencies.entry((micros >> dropped) << dropped).or_default() += 1;
                interval.longest = interval.longest.max(latency);
                interval.committed += 1;
            }
            Outcome::Failed => interval.failed += 1,
            Outcome::Unknown => interval.unknown += 1,
        }
    }

    /// Adds the transactions of `other`, whose times must be measured from the same start.
    pub fn merge(&mut self, other: &Timeline) {
        while self.doublings < other.doublings {
            self.widen();
        }
        self.end = self.end.max(other.end);
        let shift = self.doublings - other.doublings;
        for (index, interval) in other.intervals.iter().enumerate() {
            self.interval(index.checked_shr(shift).unwrap_or(0)).merge(interval);
        }
    }

    /// The latencies of all commits, with the given labels.
    pub fn percentiles(&self, region: &str, operation: &str) -> Percentiles {
        let mut all = Interval::default();
        for interval in &self.intervals {
            all.merge(interval);
        }
        let millis = |quantile| all.quantile_ms(quantile).unwrap_or(0.0);
        Percentiles {
            region: region.to_owned(),
            operation: operation.to_owned(),
            count: all.committed,
            p50_ms: millis(0.5),
            p90_ms: millis(0.9),
            p99_ms: millis(0.99),
            p999_ms: millis(0.999),
            maximum_ms: all.longest.as_secs_f64() * 1e3,
            round_trip_ms: None,
        }
    }

    pub(crate) fn interval_seconds(&self) -> f64 {
        (SHORTEST_INTERVAL_MILLIS << self.doublings) as f64 / 1e3
    }

    /// Doubles the length of the intervals.
    pub(crate) fn widen(&mut self) {
        self.doublings += 1;
        for (index, interval) in std::mem::take(&mut self.intervals).iter().enumerate() {
            self.interval(index / 2).merge(interval);
        }
    }

    fn interval(&mut self, index: usize) -> &mut Interval {
        if index >= self.intervals.len() {
            self.intervals.resize_with(index + 1, Interval::default);
        }
        &mut self.intervals[index]
    }
}

impl Interval {
    pub(crate) fn merge(&mut self, other: &Interval) {
        for (micros, count) in &other.latencies {
            *self.latencies.entry(*micros).or_default() += count;
        }
        self.longest = self.longest.max(other.longest);
        self.committed += other.committed;
        self.failed += other.failed;
        self.unknown += other.unknown;
    }

    /// `None` if nothing committed.
    pub(crate) fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        let rank = (self.committed as f64 * quantile).ceil() as u64;
        let mut seen = 0;
        self.latencies.iter().find_map(|(micros, count)| {
            seen += count;
            (seen >= rank).then(|| f64::from(*micros) / 1e3)
        })
    }
}
