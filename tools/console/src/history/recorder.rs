//! Turns a node's cumulative metrics into samples.

use std::time::Duration;

use super::{COUNTERS, Counter, INTERVAL, LATENCY_BOUNDS, Resources, Ring, SLOTS, Sample, Usage};

const REFUSALS: &str = r#"quorate_overload_refusals_total{request="transaction"} "#;

/// Records the metrics samples of one node.
pub struct Recorder {
    ring: Ring,
    /// The number of the last recorded sampling interval, and the counter totals at its end.
    previous: (u64, [f64; COUNTERS]),
    /// The total CPU time at the end of the last recorded sampling interval.
    previous_cpu: Option<Duration>,
    previous_refusals: f64,
}

impl Recorder {
    /// Creates a recorder. It takes the previous counter values to be zero, so the first sample
    /// includes everything since the process started.
    pub fn new(now: Duration) -> Recorder {
        let slot = now.div_duration_f64(INTERVAL) as u64;
        Recorder {
            ring: Ring::default(),
            previous: (slot, [0.0; COUNTERS]),
            previous_cpu: None,
            previous_refusals: 0.0,
        }
    }

    /// The time from `now` until the next sampling interval ends. `now` is the time since the Unix
    /// epoch.
    pub fn until_next_slot(now: Duration) -> Duration {
        INTERVAL - Duration::from_nanos((now.as_nanos() % INTERVAL.as_nanos()) as u64)
    }

    /// Records a sample from `metrics`, given in the Prometheus text format. If sampling intervals
    /// were missed, each counter's increase is divided evenly among the intervals since the
    /// previous sample.
    pub fn record(&mut self, now: Duration, metrics: &str, usage: Option<Usage>) {
        let slot = now.div_duration_f64(INTERVAL).round() as u64;
        if slot <= self.previous.0 {
            return;
        }
        let totals = parse(metrics);
        let (previous, before) = std::mem::replace(&mut self.previous, (slot, totals));
        let slots = slot - previous;
        let per_slot = |total: f64, before: f64| ((total - before).max(0.0) / slots as f64) as f32;
        let counts = std::array::from_fn(|at| per_slot(totals[at], before[at]));
        let refused = metrics.lines().find_map(|line| line.strip_prefix(REFUSALS)?.parse().ok());
        let refused = refused.unwrap_or(0.0);
        let refusals = per_slot(refused, std::mem::replace(&mut self.previous_refusals, refused));
        let cpu_before = std::mem::replace(&mut self.previous_cpu, usage.map(|usage| usage.cpu));
        let resources = usage.zip(cpu_before).map(|(usage, cpu)| Resources::new(usage, cpu, slots));
        for slot in slot - slots.min(SLOTS as u64) + 1..=slot {
            self.ring.push(Sample { slot, counts, resources, refusals });
        }
    }

    pub fn after(&self, slot: u64) -> Vec<Sample> {
        self.ring.after(slot).copied().collect()
    }
}

fn parse(metrics: &str) -> [f64; COUNTERS] {
    let mut totals = [0.0; COUNTERS];
    // The buckets of a histogram are cumulative, and listed in ascending order.
    let mut faster = 0.0;
    for line in metrics.lines().filter_map(|line| line.strip_prefix("quorate_txn_")) {
        let Some((series, value)) = line.rsplit_once(' ') else { continue };
        let Ok(value) = value.parse::<f64>() else { continue };
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        if name == "commit_seconds_bucket" {
            let bound = labels.split('"').nth(1).and_then(|bound| bound.parse().ok());
            let bucket = LATENCY_BOUNDS.partition_point(|own| *own < bound.unwrap_or(f64::MAX));
            let bucket = bucket.min(LATENCY_BOUNDS.len() - 1);
            totals[Counter::FirstLatencyBucket as usize + bucket] += value - faster;
            faster = value;
        } else if let Some(counter) = counter_of(name, labels) {
            totals[counter as usize] += value;
        }
    }
    totals
}

fn counter_of(name: &str, labels: &str) -> Option<Counter> {
    let has = |label| labels.contains(label);
    Some(match name {
        "total" if has(r#"outcome="committed""#) && has(r#"type="ro""#) => Counter::Reads,
        "total" if has(r#"outcome="committed""#) => Counter::Writes,
        "total" if has(r#"outcome="rolled back""#) => Counter::Rollbacks,
        "conflicts_total" if has(r#"kind="schema""#) => Counter::SchemaConflicts,
        "conflicts_total" if has(r#"kind="early""#) => Counter::EarlyConflicts,
        "conflicts_total" => Counter::DataConflicts,
        "hot_key_wait_seconds_count" => Counter::HotKeyWaits,
        "hot_key_wait_seconds_sum" => Counter::HotKeyWaitSeconds,
        "commit_seconds_sum" => Counter::CommitSeconds,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes(total: u64) -> String {
        format!("quorate_txn_total{{type=\"rw\",outcome=\"committed\"}} {total}\n")
    }

    fn recorded_writes(recorder: &Recorder) -> Vec<(u64, f32)> {
        let samples = recorder.after(0);
        samples.iter().map(|one| (one.slot, one.counts[Counter::Writes as usize])).collect()
    }

    #[test]
    fn metrics_recorder_loses_no_counts_when_sampled_irregularly() {
        let mut recorder = Recorder::new(INTERVAL * 10 - Duration::from_millis(1));
        for (slot, total) in [(10, 5), (11, 9), (11, 10), (14, 18)] {
            recorder.record(INTERVAL * slot, &writes(total), None);
        }
        let expected = [(10, 5.0), (11, 4.0), (12, 3.0), (13, 3.0), (14, 3.0)];
        assert_eq!(recorded_writes(&recorder), expected);
    }

    #[test]
    fn metrics_recorder_counts_refused_transactions_but_no_logins() {
        let mut recorder = Recorder::new(Duration::ZERO);
        for (slot, total) in [(1, 4), (3, 10)] {
            let logins = r#"quorate_overload_refusals_total{request="login"} 99"#;
            recorder.record(INTERVAL * slot, &format!("{logins}\n{REFUSALS}{total}\n"), None);
        }
        assert_eq!(
            Vec::from_iter(recorder.after(0).iter().map(|one| one.refusals)),
            [4.0, 3.0, 3.0]
        );
    }

    #[test]
    fn metrics_recorder_keeps_one_hour_even_if_the_clock_jumps() {
        let mut recorder = Recorder::new(Duration::ZERO);
        for slot in [1, 2, u32::MAX] {
            recorder.record(INTERVAL * slot, &writes(0), None);
        }
        assert_eq!(recorder.after(0).len(), SLOTS);
        assert_eq!(recorder.ring.0.capacity(), SLOTS);
    }

    #[test]
    fn metrics_recorder_converts_cumulative_histogram_buckets_to_counts() {
        let totals = parse(
            "# TYPE quorate_txn_commit_seconds histogram\n\
             quorate_txn_commit_seconds_bucket{le=\"0.0001\"} 1\n\
             quorate_txn_commit_seconds_bucket{le=\"0.0005\"} 4\n\
             quorate_txn_commit_seconds_bucket{le=\"+Inf\"} 6\n\
             quorate_txn_commit_seconds_sum 30.5\n\
             quorate_txn_total{type=\"rw\",outcome=\"refused\"} 7\n",
        );
        let buckets = &totals[Counter::FirstLatencyBucket as usize..];
        assert_eq!((&buckets[..3], buckets[14]), (&[1.0, 0.0, 3.0][..], 2.0));
        assert_eq!(totals[Counter::CommitSeconds as usize], 30.5);
        assert_eq!(totals[Counter::Writes as usize], 0.0);
    }
}
