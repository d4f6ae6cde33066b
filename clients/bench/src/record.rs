//! The statistics of one site's clients: latencies, conflicts and errors.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use html_report::Timeline;

/// The SQLSTATE with which an overloaded server refuses a transaction.
pub(crate) const REFUSED: &str = "53000";
/// The largest latency that the histograms record: ten minutes.
const HIGHEST_MICROSECONDS: u64 = 600_000_000;
const MAXIMUM_OUTAGES: usize = 100;
/// Outages with a shorter gap between them count as one.
const OUTAGE_GAP: Duration = Duration::from_millis(500);

fn microseconds(latency: Duration) -> u64 {
    u64::try_from(latency.as_micros()).unwrap_or(u64::MAX).max(1)
}

fn new_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, HIGHEST_MICROSECONDS, 3)
        .expect("bounds and digits are constants within the library's range")
}

/// The final result of a transaction, after any retries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TransactionResult {
    /// The commit was acknowledged.
    Committed,
    /// Every attempt conflicted or was refused.
    GaveUp,
    /// The transaction failed with an error other than a conflict. Holds the SQLSTATE, or
    /// `connection` for a lost connection.
    Failed(String),
    /// The connection was lost during COMMIT.
    Unknown,
    /// The workload rolled the transaction back on purpose.
    RolledBack,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Record {
    /// A histogram of latencies in microseconds for each kind of operation.
    pub(crate) latencies: BTreeMap<&'static str, Histogram<u64>>,
    /// The waits of all transactions, also of those that failed or were never started.
    pub(crate) waits: Option<Histogram<u64>>,
    pub(crate) timeline: Timeline,
    /// The periods in which a client had no connection, measured from the start of the run.
    pub(crate) outages: Vec<(Duration, Duration)>,
    pub(crate) not_begun: u64,
    pub(crate) committed: u64,
    /// For each operation, the commits that were acknowledged before the end of the run.
    pub(crate) timely_commits: BTreeMap<&'static str, u64>,
    /// The number of attempts that ended in a serialization failure (40001) or a deadlock (40P01).
    pub(crate) conflicts: u64,
    pub(crate) refused: u64,
    pub(crate) timeouts: u64,
    /// The number of times that transactions were run again.
    pub(crate) retries: u64,
    pub(crate) gave_up: u64,
    pub(crate) unknown: u64,
    /// Failed transactions and conflicting attempts, by SQLSTATE.
    pub(crate) errors: BTreeMap<String, u64>,
    pub(crate) reconnects: u64,
}

impl Record {
    /// Records one finished transaction. `conflicts` has the SQLSTATE of every attempt that
    /// conflicted or was refused.
    pub(crate) fn add(
        &mut self,
        operation: &'static str,
        latency: Duration,
        conflicts: &[String],
        result: &TransactionResult,
    ) {
        self.add_waits(latency, 1);
        let conflict_count = conflicts.len() as u64;
        let refused = conflicts.iter().filter(|code| *code == REFUSED).count() as u64;
        self.refused += refused;
        self.conflicts += conflict_count - refused;
        for code in conflicts {
            *self.errors.entry(code.clone()).or_default() += 1;
        }
        // Every conflict led to a retry, except the last conflict of a transaction that gave up.
        self.retries += match result {
            TransactionResult::GaveUp => conflict_count.saturating_sub(1),
            _ => conflict_count,
        };
        match result {
            TransactionResult::Committed | TransactionResult::RolledBack => {
                self.committed += u64::from(*result == TransactionResult::Committed);
                self.latencies
                    .entry(operation)
                    .or_insert_with(new_histogram)
                    .saturating_record(microseconds(latency));
            }
            TransactionResult::GaveUp => self.gave_up += 1,
            TransactionResult::Unknown => self.unknown += 1,
            TransactionResult::Failed(code) => *self.errors.entry(code.clone()).or_default() += 1,
        }
    }

    pub(crate) fn add_waits(&mut self, wait: Duration, count: u64) {
        self.waits.get_or_insert_with(new_histogram).saturating_record_n(microseconds(wait), count);
    }

    /// Outages must be added in the order in which they end.
    pub(crate) fn add_outage(&mut self, mut from: Duration, to: Duration) {
        while let Some((earlier, _)) = self.outages.pop_if(|(_, end)| *end + OUTAGE_GAP >= from) {
            from = from.min(earlier);
        }
        if self.outages.len() < MAXIMUM_OUTAGES {
            self.outages.push((from, to));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bench_statistics_count_conflicts_retries_and_outcomes_separately() {
        let micros = Duration::from_micros;
        let conflict = || "40001".to_owned();
        let mut record = Record::default();
        record.add("transfer", micros(1_000), &[], &TransactionResult::Committed);
        record.add(
            "transfer",
            micros(3_000),
            &[conflict(), conflict()],
            &TransactionResult::Committed,
        );
        record.add(
            "transfer",
            micros(9_000),
            &[conflict(), conflict(), conflict()],
            &TransactionResult::GaveUp,
        );
        record.add("transfer", micros(5), &[], &TransactionResult::Failed("23505".to_owned()));
        record.add("transfer", micros(5), &[], &TransactionResult::Unknown);
        record.add("undone", micros(7), &[], &TransactionResult::RolledBack);
        assert_eq!(record.latencies["undone"].len(), 1, "a planned rollback has a latency");
        assert_eq!((record.committed, record.gave_up, record.unknown), (2, 1, 1));
        assert_eq!((record.conflicts, record.retries), (5, 4));
        assert_eq!(record.errors["40001"], 5);
        assert_eq!(record.errors["23505"], 1);
        let histogram = &record.latencies["transfer"];
        assert_eq!(histogram.len(), 2, "failed transactions have no latency");
        assert_eq!(record.waits.map(|waits| waits.len()), Some(6), "but their wait counts");
    }

    #[test]
    fn bench_merges_the_overlapping_outages_of_clients() {
        let seconds = |(from, to)| (Duration::from_secs(from), Duration::from_secs(to));
        let mut record = Record::default();
        for (from, to) in [(1, 2), (5, 6), (7, 8), (4, 9)].map(seconds) {
            record.add_outage(from, to);
        }
        assert_eq!(record.outages, [(1, 2), (4, 9)].map(seconds));
    }
}
