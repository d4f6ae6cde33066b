//! Adds up the samples of all nodes into the lines of a chart.

use serde::Serialize;

use super::{COUNTERS, Counter, INTERVAL, LATENCY_BOUNDS, Ring, SLOTS};

/// The target number of points in a chart line. Each point covers a period of one sampling
/// interval, or of several if the time range is long. A line can have one extra point, because the
/// periods are aligned to the Unix epoch.
pub(super) const POINTS: u64 = 150;

/// One point of the throughput and latency charts. Counts are per second; a latency is `None` if
/// nothing was measured.
#[derive(Debug, PartialEq, Serialize)]
pub struct Point {
    /// The end of the period, in seconds since the Unix epoch.
    time: u64,
    reads: f32,
    writes: f32,
    rollbacks: f32,
    refusals: f32,
    data_conflicts: f32,
    schema_conflicts: f32,
    early_conflicts: f32,
    hot_key_waits: f32,
    hot_key_wait_ms: Option<f32>,
    commit_mean_ms: Option<f32>,
    commit_p99_ms: Option<f32>,
}

#[derive(Clone, Default)]
struct Period {
    sums: [f64; COUNTERS],
    refusals: f64,
    /// The first and the last sampling interval of this period for which any node has a sample.
    slots: Option<(u64, u64)>,
}

/// The chart points for the last `seconds` seconds up to the sampling interval numbered `end`. Each
/// point covers a period of one or more sampling intervals. Periods without any sample are left
/// out.
pub(super) fn points<'a>(
    rings: impl Iterator<Item = &'a Ring>,
    end: u64,
    seconds: u64,
) -> Vec<Point> {
    let slots = (seconds / INTERVAL.as_secs()).clamp(1, SLOTS as u64);
    let (start, width) = (end.saturating_sub(slots), slots.div_ceil(POINTS));
    // Align the periods to the Unix epoch, so that a chart line keeps its shape while it scrolls.
    let period_of = |slot: u64| (slot / width - start / width) as usize;
    let mut periods = vec![Period::default(); period_of(end) + 1];
    for sample in rings.flat_map(|ring| ring.after(start)).filter(|sample| sample.slot <= end) {
        let period = &mut periods[period_of(sample.slot)];
        let (first, last) = period.slots.unwrap_or((sample.slot, sample.slot));
        period.slots = Some((first.min(sample.slot), last.max(sample.slot)));
        for (sum, count) in period.sums.iter_mut().zip(&sample.counts) {
            *sum += f64::from(*count);
        }
        period.refusals += f64::from(sample.refusals);
    }
    periods.iter().filter_map(Period::point).collect()
}

impl Period {
    fn point(&self) -> Option<Point> {
        let (first, last) = self.slots?;
        let seconds = (last - first + 1) as f64 * INTERVAL.as_secs_f64();
        let sum = |counter: Counter| self.sums[counter as usize];
        let rate = |counter| (sum(counter) / seconds) as f32;
        let mean_ms = |total, count: f64| (count > 0.0).then(|| (sum(total) / count * 1e3) as f32);
        let buckets = &self.sums[Counter::FirstLatencyBucket as usize..];
        Some(Point {
            time: last * INTERVAL.as_secs(),
            reads: rate(Counter::Reads),
            writes: rate(Counter::Writes),
            rollbacks: rate(Counter::Rollbacks),
            refusals: (self.refusals / seconds) as f32,
            data_conflicts: rate(Counter::DataConflicts),
            schema_conflicts: rate(Counter::SchemaConflicts),
            early_conflicts: rate(Counter::EarlyConflicts),
            hot_key_waits: rate(Counter::HotKeyWaits),
            hot_key_wait_ms: mean_ms(Counter::HotKeyWaitSeconds, sum(Counter::HotKeyWaits)),
            commit_mean_ms: mean_ms(Counter::CommitSeconds, buckets.iter().sum()),
            commit_p99_ms: quantile(buckets, 0.99).map(|seconds| (seconds * 1e3) as f32),
        })
    }
}

/// Estimates a quantile from the counts of the latency histogram. It interpolates within a bucket,
/// as Prometheus's `histogram_quantile` does.
fn quantile(buckets: &[f64], quantile: f64) -> Option<f64> {
    let mut rank = buckets.iter().sum::<f64>() * quantile;
    let mut lower = 0.0;
    for (count, upper) in buckets.iter().zip(LATENCY_BOUNDS) {
        if *count > 0.0 && rank <= *count {
            return Some(lower + (upper - lower) * rank / count);
        }
        (rank, lower) = (rank - count, upper);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Sample;

    fn ring(slots: std::ops::RangeInclusive<u64>, writes: f32) -> Ring {
        let (mut ring, mut counts) = (Ring::default(), [0.0; COUNTERS]);
        counts[Counter::Writes as usize] = writes;
        slots.for_each(|slot| ring.push(Sample { slot, counts, resources: None, refusals: 0.0 }));
        ring
    }

    #[test]
    fn chart_points_sum_the_samples_of_live_and_failed_nodes() {
        let rings = [ring(1..=5, 2.0), ring(1..=2, 20.0)];
        let found = points(rings.iter(), 4, 300);
        let writes: Vec<_> = found.iter().map(|point| (point.time, point.writes)).collect();
        assert_eq!(writes, [(2, 11.0), (4, 11.0), (6, 1.0), (8, 1.0)]);
        assert_eq!((found[0].commit_mean_ms, found[0].commit_p99_ms), (None, None));
    }

    #[test]
    fn chart_downsampling_bounds_the_number_of_points_and_preserves_rates() {
        let rings = [ring(1..=5_003, 6.0)];
        for seconds in [0, 7, 300, 900, 3_600, u64::MAX] {
            let found = points(rings.iter(), 5_003, seconds);
            assert!((1..=POINTS + 1).contains(&(found.len() as u64)), "{seconds}");
            assert!(found.iter().all(|point| point.writes == 3.0), "{seconds}");
        }
    }

    #[test]
    fn a_quantile_is_interpolated_within_its_bucket() {
        let mut buckets = [0.0; LATENCY_BOUNDS.len()];
        (buckets[3], buckets[12]) = (98.0, 2.0);
        assert_eq!(quantile(&buckets, 0.99), Some(0.75));
    }
}
