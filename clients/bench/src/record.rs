//! Per-client statistics: latencies, conflicts and errors.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;

/// The largest latency that the histograms record: ten minutes.
const HIGHEST_MICROSECONDS: u64 = 600_000_000;

fn new_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, HIGHEST_MICROSECONDS, 3)
        .expect("bounds and digits are constants within the library's range")
}

/// The final result of a transaction, after any retries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TransactionResult {
    /// The commit was acknowledged.
    Committed,
    /// Every attempt ended in a conflict.
    GaveUp,
    /// The transaction failed with an error other than a conflict. Holds the SQLSTATE, or
    /// `connection` for a lost connection.
    Failed(String),
    /// The connection was lost during COMMIT.
    Unknown,
    /// The workload rolled the transaction back on purpose.
    RolledBack,
}

/// One client's counts; those of all clients are merged for the report.
#[derive(Clone, Debug, Default)]
pub(crate) struct Record {
    /// A histogram of latencies in microseconds for each kind of operation.
    pub(crate) latencies: BTreeMap<&'static str, Histogram<u64>>,
    pub(crate) committed: u64,
    /// The number of attempts that ended in a serialization failure (40001) or a deadlock (40P01).
    pub(crate) conflicts: u64,
    /// The number of times that transactions were run again after a conflict.
    pub(crate) retries: u64,
    pub(crate) gave_up: u64,
    pub(crate) unknown: u64,
    /// Failed transactions and conflicting attempts, by SQLSTATE.
    pub(crate) errors: BTreeMap<String, u64>,
    pub(crate) reconnects: u64,
}

impl Record {
    /// Records one finished transaction. `conflicts` has the SQLSTATE of every attempt that
    /// conflicted.
    pub(crate) fn add(
        &mut self,
        operation: &'static str,
        microseconds: u64,
        conflicts: &[String],
        result: &TransactionResult,
    ) {
        let conflict_count = conflicts.len() as u64;
        self.conflicts += conflict_count;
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
                    .saturating_record(microseconds.max(1));
            }
            TransactionResult::GaveUp => self.gave_up += 1,
            TransactionResult::Unknown => self.unknown += 1,
            TransactionResult::Failed(code) => *self.errors.entry(code.clone()).or_default() += 1,
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (operation, histogram) in &other.latencies {
            self.latencies
                .entry(operation)
                .or_insert_with(new_histogram)
                .add(histogram)
                .expect("all histograms have the same bounds");
        }
        self.committed += other.committed;
        self.conflicts += other.conflicts;
        self.retries += other.retries;
        self.gave_up += other.gave_up;
        self.unknown += other.unknown;
        self.reconnects += other.reconnects;
        for (code, count) in &other.errors {
            *self.errors.entry(code.clone()).or_default() += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bench_statistics_count_conflicts_retries_and_outcomes_separately() {
        let conflict = || "40001".to_owned();
        let mut record = Record::default();
        record.add("transfer", 1_000, &[], &TransactionResult::Committed);
        record.add("transfer", 3_000, &[conflict(), conflict()], &TransactionResult::Committed);
        record.add(
            "transfer",
            9_000,
            &[conflict(), conflict(), conflict()],
            &TransactionResult::GaveUp,
        );
        record.add("transfer", 5, &[], &TransactionResult::Failed("23505".to_owned()));
        record.add("transfer", 5, &[], &TransactionResult::Unknown);
        record.add("undone", 7, &[], &TransactionResult::RolledBack);
        assert_eq!(record.latencies["undone"].len(), 1, "a planned rollback has a latency");
        assert_eq!((record.committed, record.gave_up, record.unknown), (2, 1, 1));
        assert_eq!((record.conflicts, record.retries), (5, 4));
        assert_eq!(record.errors["40001"], 5);
        assert_eq!(record.errors["23505"], 1);
        let histogram = &record.latencies["transfer"];
        assert_eq!(histogram.len(), 2, "failed transactions have no latency");
    }

    #[test]
    fn merging_bench_client_statistics_sums_their_counts() {
        let mut left = Record::default();
        left.add("read", 10, &[], &TransactionResult::Committed);
        let mut right = Record::default();
        right.add("read", HIGHEST_MICROSECONDS * 2, &[], &TransactionResult::Committed);
        right.add("write", 20, &["40001".to_owned()], &TransactionResult::Committed);
        left.merge(&right);
        assert_eq!(left.committed, 3);
        assert_eq!(left.latencies["read"].len(), 2);
        assert_eq!(left.latencies["write"].len(), 1);
        assert_eq!(left.errors["40001"], 1);
    }
}
