//! The most recent commits and conflicts of this node, for `sys.transactions` and `sys.conflicts`.

use std::collections::VecDeque;

use bytes::Bytes;
use commit::CommitFailure;
use parking_lot::Mutex;
use protocol::TransactionId;
use protocol::transaction::Refusal;
use types::{Datum, Oid, Row};

/// The number of transactions, and of conflicts, that are kept.
const CAPACITY: usize = 1_000;

/// A transaction whose commit has been decided, or has an unknown outcome.
struct TransactionRecord {
    id: TransactionId,
    process_id: i32,
    database: Oid,
    /// When the transaction began, in microseconds since 2000-01-01 UTC.
    began_at: i64,
    at: i64,
    state: &'static str,
    writes: usize,
    reads: usize,
}

struct Conflict {
    at: i64,
    process_id: i32,
    database: Oid,
    loser: TransactionId,
    winner: Option<TransactionId>,
    kind: &'static str,
    table: u32,
    key: Bytes,
}

/// Ring buffers of recent transactions and conflicts.
#[derive(Default)]
pub struct History {
    transactions: Mutex<VecDeque<TransactionRecord>>,
    conflicts: Mutex<VecDeque<Conflict>>,
}

/// The facts that are recorded when a commit is submitted.
#[derive(Clone, Copy)]
pub struct SubmittedCommit {
    pub id: TransactionId,
    pub process_id: i32,
    pub database: Oid,
    pub began_at: i64,
    pub writes: usize,
    pub reads: usize,
}

fn push_bounded<T>(all: &Mutex<VecDeque<T>>, one: T) {
    let mut all = all.lock();
    if all.len() == CAPACITY {
        all.pop_front();
    }
    all.push_back(one);
}

fn conflict(refusal: &Refusal) -> Option<(&'static str, u32, Bytes, Option<TransactionId>)> {
    Some(match refusal {
        Refusal::Data { table, key, winner } => ("data", table.0, key.clone(), *winner),
        Refusal::Fenced { table, key, holder } => ("data", table.0, key.clone(), Some(*holder)),
        Refusal::Schema { table } => {
            ("schema", crate::services::commit::relation_of(*table), Bytes::new(), None)
        }
        Refusal::TooOld { .. }
        | Refusal::Expired
        | Refusal::KeyTooLong { .. }
        | Refusal::Unavailable { .. }
        | Refusal::ReadOnly
        | Refusal::DiskFull => return None,
    })
}

impl History {
    pub fn decided<T>(
        &self,
        submitted: SubmittedCommit,
        at: i64,
        result: &Result<T, CommitFailure>,
    ) {
        let SubmittedCommit { id, process_id, database, began_at, writes, reads } = submitted;
        let state = match result {
            Ok(_) => "committed",
            Err(CommitFailure::Refused(_)) => "not committed",
            Err(CommitFailure::Unknown { .. }) => "unknown",
        };
        if let Err(CommitFailure::Refused(refusal)) = result
            && let Some((kind, table, key, winner)) = conflict(refusal)
        {
            let conflict =
                Conflict { at, process_id, database, loser: id, winner, kind, table, key };
            push_bounded(&self.conflicts, conflict);
        }
        push_bounded(
            &self.transactions,
            TransactionRecord { id, process_id, database, began_at, at, state, writes, reads },
        );
    }

    /// The rows of `sys.transactions` or `sys.conflicts`, newest first, each with its database's
    /// OID appended. `None` for other views.
    pub fn rows(&self, relation: &str) -> Option<Vec<Row>> {
        let id = |id: TransactionId| Datum::Uuid(id.0);
        let count = |count: usize| Datum::Int8(i64::try_from(count).unwrap_or(i64::MAX));
        Some(match relation {
            "transactions" => {
                let transactions = self.transactions.lock();
                let row = |one: &TransactionRecord| {
                    vec![
                        id(one.id),
                        Datum::Int4(one.process_id),
                        Datum::TimestampTz(one.began_at),
                        Datum::TimestampTz(one.at),
                        Datum::text(one.state),
                        count(one.reads),
                        count(one.writes),
                        Datum::Oid(one.database),
                    ]
                };
                transactions.iter().rev().map(row).collect()
            }
            "conflicts" => {
                let conflicts = self.conflicts.lock();
                let row = |one: &Conflict| {
                    vec![
                        Datum::TimestampTz(one.at),
                        Datum::Int4(one.process_id),
                        id(one.loser),
                        one.winner.map_or(Datum::Null, id),
                        Datum::text(one.kind),
                        Datum::Oid(one.table),
                        Datum::Bytea(one.key[..].into()),
                        Datum::Oid(one.database),
                    ]
                };
                conflicts.iter().rev().map(row).collect()
            }
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use protocol::TableId;
    use uuid::Uuid;

    use super::*;

    /// For a conflict, the history records both the refused transaction and the one that committed.
    #[test]
    fn commit_history_keeps_only_the_latest_transactions() {
        let history = History::default();
        let id = |number| TransactionId(Uuid::from_u128(number));
        for number in 0..CAPACITY as u128 + 5 {
            let submitted = SubmittedCommit {
                id: id(number),
                process_id: 1,
                database: 5,
                began_at: 0,
                writes: 1,
                reads: 0,
            };
            let refusal =
                Refusal::Data { table: TableId(2_000), key: Bytes::new(), winner: Some(id(7)) };
            let result: Result<(), _> = match number % 2 {
                0 => Ok(()),
                _ => Err(CommitFailure::Refused(refusal)),
            };
            history.decided(submitted, 9, &result);
        }
        let transactions = history.rows("transactions").expect("known");
        assert_eq!(transactions.len(), CAPACITY);
        assert!(matches!(&transactions[0][4], Datum::Text(outcome) if **outcome == *"committed"));
        let conflicts = history.rows("conflicts").expect("known");
        let is =
            |datum: &Datum, number| matches!(datum, Datum::Uuid(found) if *found == id(number).0);
        assert!(is(&conflicts[0][2], CAPACITY as u128 + 3));
        assert!(is(&conflicts[0][3], 7));
        assert!(history.rows("jobs").is_none());
    }
}
