//! The resources that the nodes of a soak use together, and the verdict on their growth.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ::tests::Server;
use ::tests::server::processors;
use consistency::gauges;
use rustix::time::{ClockId, clock_gettime};

use crate::servers::processor_time;

pub const PERIODS: u32 = 6;
const GROWTH_LIMIT_PERCENT: f64 = 15.0;
/// Growth is measured against at least this amount, because files below 1 MiB vary by more than the
/// limit.
const SMALLEST_BASE: f64 = 1.0;
const MIB: f64 = 1_048_576.0;

/// The columns of a [`Period`]. The WAL is preallocated, and would hide the growth of other files.
///
/// The client does the same work in every period, so its CPU time shows the machine's speed. On a
/// virtual machine that speed varies by more than the growth limit.
const RESOURCES: [&str; 6] = [
    "CPU time, as a multiple of the client's",
    "memory, MiB",
    "open files",
    "WAL, MiB",
    "other files, MiB",
    "archive, MiB",
];

#[derive(Clone, Copy, Default)]
pub struct Sample {
    transactions: u64,
    cpu_time: Duration,
    client_cpu_time: Duration,
    memory_bytes: u64,
    open_files: u64,
    wal_bytes: u64,
    other_bytes: u64,
    archive_bytes: u64,
}

impl Sample {
    pub fn take(nodes: &[Server], archive: &Path, transactions: u64) -> Result<Sample, String> {
        let processes = Vec::from_iter(nodes.iter().map(Server::process_id));
        let mut sample = Sample {
            transactions,
            cpu_time: processor_time(&processes)?,
            client_cpu_time: Duration::try_from(clock_gettime(ClockId::ProcessCPUTime))
                .map_err(|error| format!("the client's CPU time: {error}"))?,
            archive_bytes: folder_bytes(archive),
            ..Sample::default()
        };
        for node in nodes {
            let children = processors(node).into_iter().filter(|id| *id != node.process_id());
            // A query processor may be recycled during the sample.
            let running = children.chain([node.process_id()]);
            for gauge in running.filter_map(|id| gauges::sample(Duration::ZERO, 0, id, 0)) {
                sample.memory_bytes += gauge.memory;
                sample.open_files += gauge.handles;
            }
            let wal_bytes = folder_bytes(&node.data_directory().join("journal"));
            sample.wal_bytes += wal_bytes;
            sample.other_bytes += folder_bytes(&node.data_directory()).saturating_sub(wal_bytes);
        }
        Ok(sample)
    }
}

/// The size of the files below `folder`, without those that are deleted meanwhile.
fn folder_bytes(folder: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => folder_bytes(&entry.path()),
        Ok(metadata) => metadata.len(),
        Err(_) => 0,
    };
    fs::read_dir(folder).into_iter().flatten().flatten().map(size).sum()
}

/// One sixth of a soak.
pub struct Period {
    transactions: u64,
    cpu_time: Duration,
    /// The mean use of each of the [`RESOURCES`].
    used: [f64; RESOURCES.len()],
    /// How much of each the event log takes.
    events: [f64; RESOURCES.len()],
}

impl Period {
    pub fn of(samples: &[Sample], nodes: usize, event_bytes: u64) -> Period {
        let (first, last) = (samples[0], samples[samples.len() - 1]);
        let mean = |of: fn(&Sample) -> u64| {
            samples.iter().map(of).sum::<u64>() as f64 / samples.len() as f64
        };
        let transactions = last.transactions - first.transactions;
        let cpu_time = last.cpu_time.saturating_sub(first.cpu_time);
        let client_cpu_time = last.client_cpu_time.saturating_sub(first.client_cpu_time);
        let used = [
            cpu_time.div_duration_f64(client_cpu_time),
            mean(|sample| sample.memory_bytes) / MIB,
            mean(|sample| sample.open_files),
            mean(|sample| sample.wal_bytes) / MIB,
            mean(|sample| sample.other_bytes) / MIB,
            mean(|sample| sample.archive_bytes) / MIB,
        ];
        let log = event_bytes as f64 / MIB;
        Period {
            transactions,
            cpu_time,
            used,
            events: [0.0, 0.0, 0.0, 0.0, nodes as f64 * log, log],
        }
    }

    /// The row below [`heading`] for a period that ends at `end`.
    pub fn row(&self, end: Duration) -> String {
        let used = self.used.map(|used| format!("{used:.2}")).join(" | ");
        let micros = self.cpu_time.as_micros() / u128::from(self.transactions.max(1));
        format!("| {:.1} | {} | {micros} | {used} |", end.as_secs_f64() / 60.0, self.transactions)
    }
}

pub fn heading() -> String {
    let rule = " --- |".repeat(RESOURCES.len() + 3);
    let resources = RESOURCES.join(" | ");
    format!("| until minute | transactions | CPU µs per transaction | {resources} |\n|{rule}")
}

/// Compares the last period with the second. Returns a summary, or the resources that have grown.
pub fn judge(periods: &[Period]) -> Result<String, String> {
    let (early, late) = (&periods[1], &periods[periods.len() - 1]);
    let mut largest = 0.0_f64;
    let mut findings = Vec::new();
    for (column, name) in RESOURCES.iter().enumerate() {
        let new_events = (late.events[column] - early.events[column]).max(0.0);
        let (early, late) = (early.used[column], late.used[column]);
        let percent = (late - early - new_events) / early.max(SMALLEST_BASE) * 100.0;
        largest = largest.max(percent);
        if !early.is_normal() || !late.is_finite() {
            findings.push(format!("{name}: nothing was measured"));
        } else if percent > GROWTH_LIMIT_PERCENT {
            findings.push(format!("{name}: grew from {early:.1} to {late:.1}"));
        }
    }
    if !findings.is_empty() {
        return Err(findings.join("; "));
    }
    let transactions: u64 = periods.iter().map(|period| period.transactions).sum();
    Ok(format!("{transactions} transactions; the largest growth is {largest:.0}%"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_memory(mib: [f64; 6]) -> Vec<Period> {
        mib.map(|mib| Period {
            transactions: 10,
            cpu_time: Duration::from_secs(1),
            used: [1.0, mib, 1.0, 1.0, 1.0, 1.0],
            events: [0.0; 6],
        })
        .into()
    }

    fn period(cpu_seconds: [u64; 2], file_mib: u64, event_mib: u64) -> Period {
        let [cpu_time, client_cpu_time] = cpu_seconds.map(Duration::from_secs);
        let first = Sample {
            memory_bytes: 1,
            open_files: 1,
            wal_bytes: 1,
            other_bytes: file_mib << 20,
            archive_bytes: 1,
            ..Sample::default()
        };
        Period::of(&[first, Sample { cpu_time, client_cpu_time, ..first }], 3, event_mib << 20)
    }

    #[test]
    fn soak_verdict_allows_files_to_grow_only_by_the_new_events() {
        let verdict = |file_mib| {
            judge(
                &[(10, 0), (10, 1), (file_mib, 2)]
                    .map(|(files, events)| period([1, 1], files, events)),
            )
        };
        assert!(verdict(14).is_ok());
        assert_eq!(verdict(15), Err("other files, MiB: grew from 10.0 to 15.0".to_owned()));
    }

    #[test]
    fn soak_verdict_judges_cpu_time_by_the_speed_of_the_machine() {
        let verdict = |late| judge(&[[50, 5], [50, 5], late].map(|times| period(times, 1, 0)));
        assert!(verdict([70, 7]).is_ok());
        for late in [[60, 5], [48, 4], [0, 0]] {
            assert!(verdict(late).is_err_and(|found| found.starts_with("CPU time")), "{late:?}");
        }
    }

    #[test]
    fn soak_verdict_ignores_the_first_period_and_names_a_resource_that_grows_later() {
        let level = judge(&with_memory([20.0, 100.0, 120.0, 90.0, 100.0, 110.0]));
        assert_eq!(level.as_deref(), Ok("60 transactions; the largest growth is 10%"));
        let growing = judge(&with_memory([100.0, 100.0, 105.0, 110.0, 115.0, 120.0]));
        assert_eq!(growing, Err("memory, MiB: grew from 100.0 to 120.0".to_owned()));
        assert!(judge(&with_memory([0.0; 6])).is_err());
    }
}
