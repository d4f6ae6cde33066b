//! The work of the nodes, and whether it grows faster than the rows.
//!
//! A table of size N may fit in the caches and in the first level of files, where it costs nearly
//! nothing. So size 10 N is compared with the larger of what N has cost and a *floor*: the linear
//! cost of the same statements without a cache.

use std::ops::{Add, Sub};

use crate::bounds::{BYTES_WRITTEN_MIN, CPU_SECONDS_MIN, GROWTH_FACTOR, PAGES_LOADED_MIN};
use crate::finding::{Finding, Kind};

pub const PAGE_BYTES: u64 = 16 << 10;
/// An entry is written to a spill file, the WAL and a page, and once more by compaction.
const WRITES_PER_BYTE: f64 = 4.0;
/// What is written for a page that gets one new entry. It is less than the page, because most such
/// changes are stored as deltas.
const BYTES_PER_TOUCHED_PAGE: f64 = 8_192.0;
/// The CPU time of the page loads and writes that a cache saves.
const SECONDS_PER_PAGE: f64 = 30e-6;
const SECONDS_PER_BYTE: f64 = 2e-9;

#[derive(Clone, Copy, Debug, Default)]
pub struct Work {
    pub cpu_seconds: f64,
    pub pages_loaded: f64,
    pub bytes_written: f64,
}

impl Work {
    /// The floor for going `passes` times over `pages` pages, to write entries of `bytes` bytes.
    pub fn floor(pages: f64, bytes: f64, passes: f64) -> Work {
        let pages_loaded = pages * passes;
        let bytes_written = (bytes * WRITES_PER_BYTE + pages * BYTES_PER_TOUCHED_PAGE) * passes;
        let cpu_seconds = pages_loaded * SECONDS_PER_PAGE + bytes_written * SECONDS_PER_BYTE;
        Work { cpu_seconds, pages_loaded, bytes_written }
    }

    pub fn times(self, factor: f64) -> Work {
        self.combine(self, |one, _| one * factor)
    }

    fn combine(self, other: Work, operation: impl Fn(f64, f64) -> f64) -> Work {
        Work {
            cpu_seconds: operation(self.cpu_seconds, other.cpu_seconds),
            pages_loaded: operation(self.pages_loaded, other.pages_loaded),
            bytes_written: operation(self.bytes_written, other.bytes_written),
        }
    }
}

impl Add for Work {
    type Output = Work;

    fn add(self, other: Work) -> Work {
        self.combine(other, f64::add)
    }
}

impl Sub for Work {
    type Output = Work;

    fn sub(self, other: Work) -> Work {
        self.combine(other, f64::sub)
    }
}

/// The work from the start of a run to the end of one step. It is not the step's own, because a
/// compaction that one step has caused often runs during the next.
#[derive(Clone, Copy, Debug)]
pub struct Measurement {
    pub step: &'static str,
    pub work: Work,
    pub floor: Work,
}

/// How many times as much each cost per row is at size 10 N as at size N or at the floor.
pub fn growth(small: &Measurement, large: &Measurement) -> Work {
    let linear = small.work.times(10.0);
    let mut base = linear.combine(large.floor, f64::max);
    // The floor has only the CPU time that a cache saves, which comes on top of the statements' own.
    base.cpu_seconds = linear.cpu_seconds + large.floor.cpu_seconds;
    let least = Work {
        cpu_seconds: CPU_SECONDS_MIN,
        pages_loaded: PAGES_LOADED_MIN,
        bytes_written: BYTES_WRITTEN_MIN,
    };
    large.work.combine(base.combine(least.times(1.0 / GROWTH_FACTOR), f64::max), |a, b| a / b)
}

/// Reports CPU time, pages loaded and bytes written, each at the first step where it has grown too
/// much.
pub fn compare(small: &[Measurement], large: &[Measurement]) -> [Option<Finding>; 3] {
    let costs: [(&str, fn(Work) -> f64); 3] = [
        ("CPU seconds", |work| work.cpu_seconds),
        ("pages loaded", |work| work.pages_loaded),
        ("bytes written", |work| work.bytes_written),
    ];
    let first_excess = |(name, cost): (&str, fn(Work) -> f64)| {
        small.iter().zip(large).find_map(|(small, large)| {
            let factor = cost(growth(small, large));
            let text = format!(
                "{name} per row grow {factor:.1} times: {:.1} at N, {:.1} at 10 N, floor {:.1}",
                cost(small.work),
                cost(large.work),
                cost(large.floor),
            );
            (factor > GROWTH_FACTOR).then(|| Finding::new(Kind::Growth, text).at(large.step))
        })
    };
    costs.map(first_excess)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(small: f64, large: f64, floor: f64) -> usize {
        let measure = |pages_loaded| Measurement {
            step: "load",
            work: Work { pages_loaded, ..Work::default() },
            floor: Work::floor(floor, 0.0, 1.0),
        };
        compare(&[measure(small)], &[measure(large)]).iter().flatten().count()
    }

    #[test]
    fn quadratic_work_is_a_finding_and_linear_work_is_not() {
        assert_eq!(findings(10_000.0, 1_000_000.0, 20_000.0), 1);
        assert_eq!(findings(10_000.0, 250_000.0, 20_000.0), 0);
    }

    #[test]
    fn outgrowing_the_cache_is_a_finding_only_far_above_the_floor() {
        assert_eq!(findings(0.0, 50_000.0, 20_000.0), 0);
        assert_eq!(findings(0.0, 70_000.0, 20_000.0), 1);
        assert_eq!(findings(0.0, 1_000.0, 0.0), 0);
    }
}
