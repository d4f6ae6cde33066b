//! The types that represent a transaction on the commit path: the commit request, the committed
//! transaction in a journal, and the outcome.
//!
//! The order of fields and variants is part of the stored and wire formats.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::identity::{TableId, TransactionId};
pub use crate::refusal::{Refusal, Unavailability};
use crate::run::{DecidedRun, Run};
use crate::time::Timestamp;

/// Outcomes can be looked up for at least 24 hours.
pub fn outcome_retention_nanos() -> u64 {
    crate::long_timers::nanos(24 * 3_600 * 1_000_000_000)
}

/// How a transaction uses a key, for conflict detection (`docs/internals/commit-protocol.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ConflictClass {
    /// The row is inserted or deleted, has a key column updated, or is locked with `FOR UPDATE`.
    Exclusive,
    /// The transaction updates only non-key columns of the row.
    NonKeyUpdate,
    /// The row is changed by a [`RowDelta`], or locked with `FOR SHARE`.
    Delta,
    /// The row is referenced by a foreign key, or locked with `FOR KEY SHARE`.
    KeyShare,
    /// A read under `SERIALIZABLE`.
    Read,
}

/// The new value of a row or index entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Write {
    pub key: Bytes,
    /// The new value; `None` deletes the key.
    pub value: Option<Bytes>,
    /// `None` skips the conflict check. For example, an entry of a non-unique index needs none,
    /// because the key of its row is checked. SERIALIZABLE still sees it in the ranges that it has read.
    pub class: Option<ConflictClass>,
}

/// Commutative increments of one row's counter columns. Storage applies them in commit order.
///
/// Their conflict class is [`ConflictClass::Delta`], which conflicts with every write except other
/// deltas. So only other deltas can have changed the row between `tau_start` and the commit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RowDelta {
    pub key: Bytes,
    /// The increments to apply to the row, at most one per column.
    pub deltas: Vec<Delta>,
}

/// An increment of one `bigint` column. The column must be present in the stored row and not null.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Delta {
    /// The column's position in the stored row.
    pub column: u16,
    pub amount: i64,
}

/// A key that the transaction does not write, but that must have no conflicting commit since
/// `tau_start`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Check {
    pub key: Bytes,
    pub class: ConflictClass,
}

/// A range of keys read under `SERIALIZABLE`: `start` inclusive, `end` exclusive.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RangeCheck {
    pub start: Bytes,
    pub end: Bytes,
}

/// A key range of an index in which an exclusion constraint check found no conflicting row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The lowest key that a conflicting index entry could have.
    pub floor: Bytes,
    /// The key range in which other transactions must not add index entries. If the check found an
    /// existing entry just below the entry being inserted, the range starts at the existing entry's
    /// indexed values, because that entry already rules out conflicts below itself. Otherwise the
    /// range starts at `floor`.
    pub range: RangeCheck,
}

/// How a transaction depends on a table's definition (`docs/internals/commit-protocol.md`). Each
/// shard keeps its own record of definition changes, and checks the transaction against that
/// record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SchemaUse {
    /// The transaction writes rows of the table. It conflicts with any change of the table's
    /// definition since `tau_start`.
    Rows(TableId),
    /// The transaction changes the table's definition. It conflicts with any other transaction that
    /// has changed that definition since `tau_start`.
    Definition(TableId),
    /// The transaction changes the table's definition in a way that depends on the rows, such as a
    /// new index or constraint. It conflicts with other changes of the definition and with rows
    /// written since `tau_start`.
    DefinitionAndRows(TableId),
}

impl SchemaUse {
    pub fn table(self) -> TableId {
        match self {
            SchemaUse::Rows(table)
            | SchemaUse::Definition(table)
            | SchemaUse::DefinitionAndRows(table) => table,
        }
    }

    /// Whether every shard must take part in the commit. This is true if the transaction changes
    /// the table's definition, because each shard keeps its own record of the definition's version.
    pub fn concerns_all_shards(self) -> bool {
        !matches!(self, SchemaUse::Rows(_))
    }
}

/// The write set and checks that a query processor sends at COMMIT.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CommitRequest {
    pub id: TransactionId,
    pub tau_start: Timestamp,
    /// The transaction's writes. A key appears at most once in `writes` and `row_deltas` together.
    pub writes: Run,
    pub row_deltas: Vec<RowDelta>,
    pub checks: Vec<Check>,
    pub ranges: Vec<RangeCheck>,
    pub schema: Vec<SchemaUse>,
}

impl CommitRequest {
    /// The keys that are checked for conflicts: those of the writes that have a conflict class,
    /// then those of the deltas, then those of the checks.
    pub fn checked_keys(&self) -> impl Iterator<Item = (&[u8], ConflictClass)> + Clone {
        let written = self.writes.iter().filter_map(|write| Some((write.key, write.class?)));
        let added = self.row_deltas.iter().map(|one| (&one.key[..], ConflictClass::Delta));
        written.chain(added).chain(self.checks.iter().map(|check| (&check.key[..], check.class)))
    }
}

/// A committed transaction, as stored in a journal.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DecidedTransaction {
    pub id: TransactionId,
    pub tau_start: Timestamp,
    pub tau_commit: Timestamp,
    pub writes: DecidedRun,
    pub row_deltas: Vec<RowDelta>,
}

impl DecidedTransaction {
    /// The total size of the transaction's keys, values and deltas, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.writes.size_bytes() + size_of_row_deltas(&self.row_deltas)
    }

    /// The number of keys that the transaction changes.
    pub fn keys(&self) -> usize {
        self.writes.len() + self.row_deltas.len()
    }
}

/// The total size of the deltas' keys and increments, in bytes.
pub fn size_of_row_deltas(row_deltas: &[RowDelta]) -> usize {
    row_deltas.iter().map(|one| one.key.len() + one.deltas.len() * size_of::<Delta>()).sum()
}

/// One write of a decided transaction, which owns its key and value.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DecidedWrite {
    pub key: Bytes,
    pub value: Option<Bytes>,
}

/// The result of a commit request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Outcome {
    Committed {
        tau_commit: Timestamp,
    },
    Refused(Refusal),
    /// The transaction may or may not be committed. This is reported as 08007, never as an abort.
    Unknown {
        reason: String,
    },
}

/// The result of looking up a transaction's outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TransactionStatus {
    Committed {
        tau_commit: Timestamp,
    },
    NotCommitted,
    InProgress,
    /// The outcome is too old to be known.
    Forgotten,
}
