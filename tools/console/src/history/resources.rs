//! CPU, memory and disk use. The charts show these for each node, and do not sum them over the
//! cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::series::POINTS;
use super::{INTERVAL, Ring, SLOTS};

/// The resource usage of a node and its query processors at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// The CPU time used since the node started.
    pub cpu: Duration,
    pub memory_bytes: u64,
    pub disk_used_bytes: u64,
    pub disk_size_bytes: u64,
}

/// One node's resource use during one sampling interval, or during a period of several intervals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Resources {
    /// The CPU use, where 100 means one fully used core.
    cpu_percent: f32,
    memory_bytes: f32,
    disk_percent: f32,
}

impl Resources {
    /// Computes the resource use over the last `slots` sampling intervals. `cpu_before` is the
    /// total CPU time at the start of that period.
    pub(super) fn new(usage: Usage, cpu_before: Duration, slots: u64) -> Resources {
        let cores = usage.cpu.saturating_sub(cpu_before).div_duration_f32(INTERVAL) / slots as f32;
        let disk = usage.disk_used_bytes as f32 / usage.disk_size_bytes.max(1) as f32;
        Resources {
            cpu_percent: cores * 100.0,
            memory_bytes: usage.memory_bytes as f32,
            disk_percent: disk * 100.0,
        }
    }

    /// Combines several samples into the mean CPU use and the peak memory and disk use.
    fn combine(all: &[Resources]) -> Resources {
        let peak = |value: fn(&Resources) -> f32| all.iter().map(value).fold(0.0, f32::max);
        Resources {
            cpu_percent: all.iter().map(|one| one.cpu_percent).sum::<f32>() / all.len() as f32,
            memory_bytes: peak(|one| one.memory_bytes),
            disk_percent: peak(|one| one.disk_percent),
        }
    }
}

/// One point of the resource charts: the resource use of each node that has samples in one period.
#[derive(Debug, Serialize)]
pub struct ResourcePoint {
    /// The end of the period, in seconds since the Unix epoch.
    time: u64,
    nodes: BTreeMap<u32, Resources>,
}

/// The resource chart's points for a period of `seconds` seconds that ends with sampling interval
/// `end`.
pub(super) fn points(rings: &BTreeMap<u32, Ring>, end: u64, seconds: u64) -> Vec<ResourcePoint> {
    let slots = (seconds / INTERVAL.as_secs()).clamp(1, SLOTS as u64);
    let width = slots.div_ceil(POINTS);
    let mut periods = BTreeMap::<u64, BTreeMap<u32, Vec<Resources>>>::new();
    for (node, ring) in rings {
        for sample in ring.after(end.saturating_sub(slots)).filter(|sample| sample.slot <= end) {
            let Some(resources) = sample.resources else { continue };
            let period = periods.entry(sample.slot.next_multiple_of(width).min(end)).or_default();
            period.entry(*node).or_default().push(resources);
        }
    }
    let points = periods.into_iter().map(|(slot, nodes)| ResourcePoint {
        time: slot * INTERVAL.as_secs(),
        nodes: nodes.into_iter().map(|(node, all)| (node, Resources::combine(&all))).collect(),
    });
    points.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{COUNTERS, Sample};

    #[test]
    fn resource_charts_are_per_node_and_skip_nodes_of_older_releases() {
        let ring = |last: u64, cpu_seconds: Option<u64>| {
            let resources = cpu_seconds.map(|seconds| {
                let cpu = Duration::from_secs(seconds);
                let usage = Usage { cpu, memory_bytes: 7, disk_used_bytes: 1, disk_size_bytes: 4 };
                Resources::new(usage, Duration::ZERO, 1)
            });
            let mut ring = Ring::default();
            (1..=last).for_each(|slot| {
                ring.push(Sample { slot, counts: [0.0; COUNTERS], resources, refusals: 0.0 })
            });
            ring
        };
        let rings = BTreeMap::from([
            (1, ring(1_800, Some(1))),
            (2, ring(900, Some(4))),
            (3, ring(1_800, None)),
        ]);
        let found = points(&rings, 1_800, 3_600);
        assert_eq!(found.len() as u64, POINTS);
        let expected =
            |cpu_percent| Resources { cpu_percent, memory_bytes: 7.0, disk_percent: 25.0 };
        assert_eq!(found[0].nodes, BTreeMap::from([(1, expected(50.0)), (2, expected(200.0))]));
        assert_eq!((found[149].time, found[149].nodes.len()), (3_600, 1));

        let old = serde_json::json!({ "slot": 1, "counts": vec![0.0; COUNTERS] });
        assert_eq!(serde_json::from_value::<Sample>(old).unwrap().resources, None);
    }
}
