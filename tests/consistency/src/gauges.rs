//! The resource use of nodes: memory, file handles, threads and disk. It is checked against limits
//! and charted for each run.

use std::fs;
use std::path::Path;
use std::time::Duration;

use html_report::Block;

/// The sampling interval.
pub const TICK: Duration = Duration::from_secs(5);

const MIB: f64 = 1_048_576.0;

/// A resource of a node, and the limit for its use. The limits leave room for a page cache and a
/// block cache of 256 MiB each. For each client, they allow one connection, a few file handles and
/// an occasional thread.
struct Kind {
    what: &'static str,
    of: fn(&Gauge) -> f64,
    most: f64,
}

const KINDS: [Kind; 4] = [
    Kind { what: "memory, MiB", of: |gauge| gauge.memory as f64 / MIB, most: 2_048.0 },
    Kind { what: "file handles", of: |gauge| gauge.handles as f64, most: 2_048.0 },
    Kind { what: "threads", of: |gauge| gauge.threads as f64, most: 512.0 },
    Kind { what: "disk, MiB", of: |gauge| gauge.disk as f64 / MIB, most: 8_192.0 },
];
/// The thresholds for reporting a resource leak. The check compares a resource's median use in the
/// last third of a test run with that in the middle third. It reports a leak if the use grew by
/// more than the factor `GROWTH`, and also by more than the fraction `SHARE_OF_MOST` of the
/// resource's limit.
const GROWTH: f64 = 1.5;
const SHARE_OF_MOST: f64 = 0.25;

/// One sample of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gauge {
    /// When the sample was taken, measured from the start of the test run.
    pub at: Duration,
    /// The node's index.
    pub node: usize,
    /// Resident memory in bytes.
    pub memory: u64,
    pub handles: u64,
    pub threads: u64,
    /// The size of the data directory in bytes.
    pub disk: u64,
}

/// Samples a process; `None` if it has just exited.
pub fn sample(at: Duration, node: usize, process: u32, disk: u64) -> Option<Gauge> {
    let folder = Path::new("/proc").join(process.to_string());
    let status = fs::read_to_string(folder.join("status")).ok()?;
    let number = |name: &str| {
        let rest = status.lines().find_map(|line| line.strip_prefix(name))?;
        rest.split_whitespace().next()?.parse::<u64>().ok()
    };
    let (memory, threads) = (number("VmRSS:")? << 10, number("Threads:")?);
    let handles = fs::read_dir(folder.join("fd")).ok()?.count() as u64;
    Some(Gauge { at, node, memory, handles, threads, disk })
}

/// The median use of a resource by one node within a time range.
fn median(gauges: &[Gauge], node: usize, kind: &Kind, from: Duration, to: Duration) -> Option<f64> {
    let here = |gauge: &&Gauge| gauge.node == node && gauge.at >= from && gauge.at < to;
    let mut found: Vec<f64> = gauges.iter().filter(here).map(kind.of).collect();
    found.sort_by(f64::total_cmp);
    found.get(found.len() / 2).copied()
}

/// Reports resources that exceed their limit or keep growing.
pub fn findings(gauges: &[Gauge], time: Duration) -> Vec<String> {
    let mut findings = Vec::new();
    let nodes = gauges.iter().map(|gauge| gauge.node).max().map_or(0, |most| most + 1);
    for (node, kind) in (0..nodes).flat_map(|node| KINDS.iter().map(move |kind| (node, kind))) {
        let own = gauges.iter().filter(|gauge| gauge.node == node);
        let most = own.map(kind.of).fold(0.0, f64::max);
        let name = format!("node {}, {}", node + 1, kind.what);
        if most > kind.most {
            findings.push(format!("{name}: {most:.0}, and {:.0} is the limit", kind.most));
        }
        let (second, third) = (time / 3, time * 2 / 3);
        let before = median(gauges, node, kind, second, third);
        let after = median(gauges, node, kind, third, Duration::MAX);
        if let (Some(before), Some(after)) = (before, after)
            && after > before * GROWTH
            && after - before > kind.most * SHARE_OF_MOST
        {
            findings.push(format!("{name}: grew from {before:.0} to {after:.0}"));
        }
    }
    findings
}

/// One chart per resource, with one line per node.
pub fn charts(gauges: &[Gauge]) -> Vec<Block> {
    let Some(last) = gauges.iter().map(|gauge| gauge.node).max() else { return Vec::new() };
    let chart = |kind: &Kind| {
        let line = |node: usize| {
            let own = gauges.iter().filter(|gauge| gauge.node == node);
            (format!("node {}", node + 1), own.map(|gauge| (gauge.at, (kind.of)(gauge))).collect())
        };
        Block::Chart { title: kind.what.to_owned(), series: (0..=last).map(line).collect() }
    };
    KINDS.iter().map(chart).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn used(memory: impl Fn(u64) -> u64) -> Vec<Gauge> {
        let gauge = |second| Gauge {
            at: Duration::from_secs(second),
            node: 0,
            memory: memory(second) << 20,
            handles: 100,
            threads: 30,
            disk: 1 << 30,
        };
        (0..90).map(gauge).collect()
    }

    #[test]
    fn resource_leak_check_reports_steady_growth_but_not_a_plateau() {
        let time = Duration::from_secs(90);
        assert_eq!(findings(&used(|second| (second * 40).min(900)), time), Vec::<String>::new());
        let leaking = findings(&used(|second| 100 + second * 20), time);
        assert!(matches!(&leaking[..], [one] if one.contains("memory, MiB: grew")), "{leaking:?}");
        let too_much = findings(&used(|second| if second == 7 { 3_000 } else { 200 }), time);
        assert!(matches!(&too_much[..], [one] if one.contains("the limit")), "{too_much:?}");
    }

    #[test]
    fn resource_use_is_sampled_only_for_a_running_process() {
        let own = sample(Duration::ZERO, 0, std::process::id(), 5).expect("this process runs");
        assert!(own.memory > 1 << 20 && own.handles > 2 && own.threads > 0 && own.disk == 5);
        assert_eq!(sample(Duration::ZERO, 0, u32::MAX, 0), None);
    }
}
