//! How the transactions of this node's sessions have ended lately: `sys.transactions`, and who lost to whom on what:
//! `sys.conflicts`.
//!
//! The node remembers the last ones of each, as they were decided. Names of tables and what keys say are made when somebody
//! reads them, who sees only rows of the current database, and keys only of tables that the role may read.

use std::collections::VecDeque;

use bytes::Bytes;
use catalog::privileges::{has_relation_privilege, reads_all_statistics};
use catalog::row_security;
use parking_lot::Mutex;
use protocol::key::FIRST_USER_TABLE;
use protocol::transaction::Refusal;
use protocol::{TableId, TransactionId};
use types::{Datum, Oid, Row};

use crate::binding::describe_key;
use crate::environment::StatementEnvironment;
use crate::services::CommitFailure;

/// Transactions, and conflicts, that are remembered.
const REMEMBERED: usize = 1_000;

/// A transaction that had something to commit.
struct Ended {
    id: TransactionId,
    process_id: i32,
    database: Oid,
    /// Microseconds since 2000-01-01 UTC.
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

/// What is remembered.
#[derive(Default)]
pub struct History {
    ended: Mutex<VecDeque<Ended>>,
    conflicts: Mutex<VecDeque<Conflict>>,
}

/// What is known of a transaction before it is decided.
#[derive(Clone, Copy)]
pub struct Asked {
    pub id: TransactionId,
    pub process_id: i32,
    pub database: Oid,
    pub began_at: i64,
    pub writes: usize,
    pub reads: usize,
}

fn remember<T>(all: &Mutex<VecDeque<T>>, one: T) {
    let mut all = all.lock();
    if all.len() == REMEMBERED {
        all.pop_front();
    }
    all.push_back(one);
}

fn conflict(refusal: &Refusal) -> Option<(&'static str, u32, Bytes, Option<TransactionId>)> {
    Some(match refusal {
        Refusal::Data { table, key, winner } => ("data", table.0, key.clone(), *winner),
        Refusal::Fenced { table, key, holder } => ("data", table.0, key.clone(), Some(*holder)),
        Refusal::Schema { table } => {
            ("schema", crate::table_locks::relation_of(*table), Bytes::new(), None)
        }
        Refusal::TooOld { .. }
        | Refusal::Expired
        | Refusal::KeyTooLong { .. }
        | Refusal::Unavailable { .. } => return None,
    })
}

impl History {
    pub fn decided<T>(&self, asked: Asked, at: i64, result: &Result<T, CommitFailure>) {
        let Asked { id, process_id, database, began_at, writes, reads } = asked;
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
            remember(&self.conflicts, conflict);
        }
        remember(
            &self.ended,
            Ended { id, process_id, database, began_at, at, state, writes, reads },
        );
    }

    /// What is remembered as plain values with the database last, for [`shown`]; `None` for other views.
    pub fn rows(&self, relation: &str) -> Option<Vec<Row>> {
        let id = |id: TransactionId| Datum::Uuid(id.0.into());
        let count = |count: usize| Datum::Int8(i64::try_from(count).unwrap_or(i64::MAX));
        Some(match relation {
            "transactions" => {
                let ended = self.ended.lock();
                let row = |one: &Ended| {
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
                ended.iter().rev().map(row).collect()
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

/// The rows as the views have them, for whoever reads them in this statement.
pub fn shown(environment: &StatementEnvironment, relation: &str, mut rows: Vec<Row>) -> Vec<Row> {
    if matches!(relation, "transactions" | "conflicts") {
        let catalog = &environment.catalog;
        let sees_all = reads_all_statistics(catalog, environment.current_role);
        rows.retain_mut(|row| {
            matches!(row.pop(), Some(Datum::Oid(database)) if sees_all || database == catalog.database)
        });
    }
    if relation != "conflicts" {
        return rows;
    }
    let show = |row: Row| {
        let [at, process_id, loser, winner, kind, table, key] = <[Datum; 7]>::try_from(row).ok()?;
        let (name, key) = described(environment, &table, &key);
        Some(vec![at, name, key, loser, winner, kind, process_id])
    };
    rows.into_iter().filter_map(show).collect()
}

/// The names of a table and of a key in it. The catalog's own rows are all called so, and what the reader may not read has no
/// key.
fn described(environment: &StatementEnvironment, table: &Datum, key: &Datum) -> (Datum, Datum) {
    let nothing = (Datum::Null, Datum::Null);
    let (Datum::Oid(table), Datum::Bytea(key)) = (table, key) else { return nothing };
    if *table < FIRST_USER_TABLE {
        return (Datum::text("pg_catalog"), Datum::Null);
    }
    let (catalog, role) = (&*environment.catalog, environment.current_role);
    let known = catalog.relation_of_table(TableId(*table)).or_else(|| catalog.relation(*table));
    let Some(relation) = known else { return nothing };
    let schema = catalog.schema(relation.schema).map_or("", |schema| schema.name.as_str());
    let name = Datum::text(catalog::qualified(schema, &relation.name));
    let may_read = has_relation_privilege(catalog, role, relation, 'r', false)
        && row_security::enforced(catalog, relation, role).is_none();
    let text = may_read.then(|| describe_key(catalog, relation, key, &environment.formats));
    (name, text.flatten().map_or(Datum::Null, Datum::text))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn conflicts_name_both_and_only_the_last_are_remembered() {
        let history = History::default();
        let id = |number| TransactionId(Uuid::from_u128(number));
        for number in 0..REMEMBERED as u128 + 5 {
            let asked = Asked {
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
            history.decided(asked, 9, &result);
        }
        let ended = history.rows("transactions").expect("known");
        assert_eq!(ended.len(), REMEMBERED);
        assert!(matches!(&ended[0][4], Datum::Text(outcome) if **outcome == *"committed"));
        let conflicts = history.rows("conflicts").expect("known");
        let is = |datum: &Datum, number| matches!(datum, Datum::Uuid(found) if *found == id(number).0.into());
        assert!(is(&conflicts[0][2], REMEMBERED as u128 + 3));
        assert!(is(&conflicts[0][3], 7));
        assert!(history.rows("jobs").is_none());
    }
}
