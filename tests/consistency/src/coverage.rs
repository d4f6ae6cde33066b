//! The minimum coverage that these tests require of the workloads of `quorate consistency`.

use checkers::{Counters, MinimumCoverage, Report, Status};
use consistency_check::Isolation;
use consistency_check::applications::{Application, Evidence};
use consistency_check::bank::BankRecord;

/// The minimum coverage of a valid test run: the required numbers of commits, reads, and
/// dependencies between transactions. They grow with `seconds`, the run's fault-free time.
pub fn of_lists(seconds: u64, isolation: Isolation) -> MinimumCoverage {
    MinimumCoverage {
        committed: seconds * 10,
        reads_with_content: seconds * 5,
        write_write: seconds * 2,
        write_read: seconds * 2,
        read_write: seconds * 2,
        // Under snapshot isolation, the test run must produce at least one write skew, unless it is
        // very short. Under SERIALIZABLE none is required, because a write skew would be an
        // anomaly.
        skews: if isolation == Isolation::RepeatableRead && seconds >= 10 { 1 } else { 0 },
        failed_per_mille: 5,
    }
}

pub fn of_registers(seconds: u64) -> MinimumCoverage {
    MinimumCoverage { skews: 0, ..of_lists(seconds, Isolation::RepeatableRead) }
}

/// Says so if the bank has too few transfers or reads.
pub fn shortfall_of_bank(record: &BankRecord, seconds: u64) -> Option<String> {
    let (committed, reads) = (record.count(Status::Committed), record.reads.len() as u64);
    (reads < seconds * 2 || committed < seconds * 5)
        .then(|| format!("{committed} transfers and {reads} reads are too few"))
}

/// The evidence of a workload, which needs more concurrent commits and reads in a longer run.
pub fn of_application(work: &Application, seconds: u64) -> Evidence {
    work.kind.evidence(&work.history(), 5 + seconds)
}

/// Whether a run that is still in progress can be expected to end with the minimum coverage
/// `floors`. Counts, such as the number of commits, can only grow, so it is enough that they meet
/// their minimums now. The fraction of failed transactions can still fall, so it must be at least
/// twice its minimum now.
pub fn will_reach(report: &Report, floors: MinimumCoverage) -> bool {
    report
        .vacuity(&MinimumCoverage { failed_per_mille: 2 * floors.failed_per_mille, ..floors })
        .is_empty()
}

/// Formats the checker's counters for the report of a list or register workload.
pub fn summary(counters: &Counters) -> String {
    format!(
        "{} ww, {} wr, {} rw, {} skews, {} of {} unknown seen",
        counters.write_write,
        counters.write_read,
        counters.read_write,
        counters.skews,
        counters.unknown_applied,
        counters.unknown
    )
}
