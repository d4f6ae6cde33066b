//! The interface through which a running statement reaches its transaction and node.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use catalog::Relation;
use catalog::keys::Search;
use encoding::references::has_references;
use functions::EvalContext;
use planner::plan::{Scan, Target};
use protocol::key::prefix;
use protocol::pushdown::{Columns, RangeReads};
use protocol::storage::{Direction, ExpectedReads, RowFilter, ScanCursor, StoredRow};
use protocol::transaction::{Check, Gap, RowDelta, Write};
use types::{Row, SqlResult};

use crate::context::internal;
use crate::large_values::{LargeValues, Wanted, is_row_key};
use crate::locking::Locks;
use crate::modify::triggers::{DeferredRows, Event, Firing};
use crate::rows::RowCodec;
use crate::spill::RowBuffer;
use crate::vector_lists::Lists;
use crate::vector_lists::growing::lists_prefix;

/// A request to scan a key range as the transaction sees it: the stored rows at its snapshot,
/// overlaid with its own writes.
#[derive(Clone)]
pub struct ReadRequest {
    /// The first key of the range (inclusive).
    pub start: Bytes,
    /// The end of the key range (exclusive).
    pub end: Bytes,
    pub direction: Direction,
    /// Only rows that pass this filter are returned. Storage evaluates it for stored rows, and the
    /// transaction for its own uncommitted writes.
    pub filter: Option<Arc<dyn RowFilter>>,
    /// The maximum number of rows to return. Rows that the filter rejects do not count.
    pub limit: Option<u64>,
}

/// The estimated size of deleted rows, and of what updated rows have lost.
#[derive(Clone, Copy, Default)]
pub struct ReplacedRows {
    pub total_bytes: usize,
    pub largest_bytes: usize,
}

impl ReplacedRows {
    pub fn one(bytes: usize) -> ReplacedRows {
        ReplacedRows { total_bytes: bytes, largest_bytes: bytes }
    }

    #[must_use]
    pub fn and(self, other: ReplacedRows) -> ReplacedRows {
        ReplacedRows {
            total_bytes: self.total_bytes.saturating_add(other.total_bytes),
            largest_bytes: self.largest_bytes.max(other.largest_bytes),
        }
    }
}

/// A transaction as its statements see it.
///
/// Reads see the snapshot plus what *earlier statements* of the transaction wrote; only the
/// `latest` variants also see what this statement has written so far, as uniqueness checks must. If
/// the statement fails, the caller drops the statement's writes and checks; the executor need not
/// undo anything.
///
/// The `stored` variants return rows as they are stored. The others load their
/// [large values](crate::large_values).
pub trait Environment: EvalContext {
    /// Returns the base type of a domain, and any other type unchanged.
    fn base_type(&self, type_oid: types::Oid) -> types::Oid;

    /// A number that changes whenever a setting of the session does. It is read for every row.
    fn settings_version(&self) -> u64;

    fn get_stored(&self, key: &[u8], latest: bool) -> SqlResult<Option<Bytes>>;

    /// Reads several keys at once, and returns their values in the order of the keys.
    fn multi_get_stored(&self, keys: &[Bytes]) -> SqlResult<Vec<Option<Bytes>>>;

    /// Like [`Environment::multi_get_stored`], for a reader that decodes only `columns`. The keys are
    /// those of a table's rows, or of index entries whose rows are read next.
    fn multi_get_columns(
        &self,
        keys: &[Bytes],
        _columns: &Columns,
    ) -> SqlResult<Vec<Option<Bytes>>> {
        self.multi_get_stored(keys)
    }

    fn scan_stored(&self, request: ReadRequest, latest: bool) -> SqlResult<Box<dyn ScanCursor>>;

    /// Counts the rows with these keys as read under SERIALIZABLE. A look-up of single entries in a
    /// non-unique index must call it, because only scans detect the writes to such an index.
    fn depend_on_rows(&self, _keys: &mut dyn Iterator<Item = Bytes>) {}

    /// Counts all rows of a table as read under SERIALIZABLE.
    fn depend_on_table(&self, _table: protocol::TableId) {}

    /// The loader for the rows that a read begun now returns.
    fn large_values(&self, latest: bool) -> LargeValues;

    fn get(&self, key: &[u8]) -> SqlResult<Option<Bytes>> {
        get_loaded(self, key, false)
    }

    /// The request must have no filter.
    fn scan(&self, request: ReadRequest) -> SqlResult<Box<dyn ScanCursor>> {
        scan_loaded(self, request, false)
    }

    /// Like [`Environment::get`], but also sees what the current statement has written so far.
    fn get_latest(&self, key: &[u8]) -> SqlResult<Option<Bytes>> {
        get_loaded(self, key, true)
    }

    /// Like [`Environment::scan`], but also sees what the current statement has written so far. The
    /// scanned rows must not be changed while the cursor is open.
    fn scan_latest(&self, request: ReadRequest) -> SqlResult<Box<dyn ScanCursor>> {
        scan_loaded(self, request, true)
    }

    /// Whether `nextval` may need a request to another node.
    fn draws_remotely(&self) -> bool {
        false
    }

    /// Hints that the statement will draw at least `count` more values from the sequence.
    fn expect_sequence_values(&self, _sequence: types::Oid, _count: usize) {}

    /// Whether each storage read needs a request to another process or node. Those can usually
    /// run programs, and read several ranges at once.
    fn reads_remotely(&self) -> bool {
        false
    }

    /// See [`protocol::storage::ReadStorage::load_pages`].
    fn load_pages(&self, _reads: ExpectedReads<'_>) {}

    /// Hints that [`Environment::get_latest`] will soon be called for these keys, so that they can
    /// be read ahead. The keys probably do not exist.
    fn prefetch(&self, _keys: Vec<Bytes>) -> SqlResult<()> {
        Ok(())
    }

    /// Like [`Environment::prefetch`], for keys that probably exist. Stops early if their values are
    /// large. Without `latest`, the hint is for [`Environment::multi_get_stored`].
    fn prefetch_rows(&self, _keys: Vec<Bytes>, _latest: bool) -> SqlResult<()> {
        Ok(())
    }

    /// The stored value that was read ahead for `key`. The transaction may not see it, so it serves only
    /// to find further keys to prefetch.
    fn prefetched(&self, _key: &[u8]) -> Option<Bytes> {
        None
    }

    /// Hints that these ranges will soon be scanned. Returns for each the stored rows that were read
    /// ahead, which the transaction may not see.
    fn prefetch_ranges(&self, _reads: RangeReads) -> SqlResult<Vec<Vec<StoredRow>>> {
        Ok(Vec::new())
    }

    /// Whether this statement has already written `key`. This detects a second UPDATE or ON
    /// CONFLICT DO UPDATE of the same row.
    fn written_by_statement(&self, key: &[u8]) -> bool;

    /// Whether a trigger or function that this statement called has written `key`.
    fn written_by_nested_statement(&self, key: &[u8]) -> bool;

    /// The step, like PostgreSQL's command id, that the transaction's next write belongs to.
    fn current_step(&self) -> u64;

    /// Whether the transaction has updated or deleted the row at `key`, which this statement has read,
    /// in step `since` or later. Without `since`, the writes that the statement does not see count.
    fn changed_by_transaction(&self, key: &[u8], since: Option<u64>) -> SqlResult<bool>;

    /// `None` in an environment that has no cursors.
    fn early_writes(&self) -> Option<&crate::EarlyWrites> {
        None
    }

    /// Adds a write to the transaction's write set. Fails with SQLSTATE 25006 in a read-only
    /// transaction, and with 54000 if the transaction exceeds its size limits.
    fn write(&self, write: Write) -> SqlResult<()>;

    /// Adds a delta to the write set: a write that only increments `merge = delta` columns. `value`
    /// is the row as this transaction will read it afterwards.
    fn add(&self, row_delta: RowDelta, value: Bytes) -> SqlResult<()>;

    /// Registers a conflict check on a key that is not written, such as a row under `FOR UPDATE` or
    /// the parent of a foreign key.
    fn check(&self, check: Check) -> SqlResult<()>;

    /// The interface for taking row and table locks. `None` in an environment that has no
    /// concurrent transactions, and so needs no locks.
    fn locks(&self) -> Option<&dyn Locks>;

    /// Registers a check, run at COMMIT, that no other transaction has inserted an index entry into
    /// the key range `gap`.
    fn guard(&self, gap: Gap) -> SqlResult<()>;

    /// Records that the transaction writes rows of `relation`. At commit, each shard then checks
    /// that the relation's definition is unchanged.
    fn touch(&self, relation: &Relation) -> SqlResult<()>;

    /// Queues a check for the end of the transaction, or for SET CONSTRAINTS IMMEDIATE.
    fn defer(&self, check: DeferredCheck) -> SqlResult<()>;

    /// Notes that a referenced row of a deferred foreign key is gone. [`Environment::defer`] is called
    /// only if that row has left children.
    fn note_passed_check(&self, _constraint: types::Oid) {}

    /// Whether the transaction may neither write nor lock permanent rows.
    fn is_read_only(&self) -> bool {
        false
    }

    /// Whether a deferrable constraint is deferred now.
    fn is_deferred(&self, constraint: types::Oid, initially: bool) -> bool;

    /// Returns the rows of a `pg_catalog` or `information_schema` relation, with all columns in
    /// order. `search` is a hint: the result may include rows that do not match.
    fn virtual_rows(&self, relation: &Relation, search: Search<'_>) -> SqlResult<Vec<Row>>;

    /// The rows of `relation`, if it is a transition table of the running trigger.
    fn transition_rows(&self, relation: &Relation) -> Option<Arc<RowBuffer>>;

    /// Returns what a statement needs in order to write to a table, including its bound constraints
    /// and expressions. Used for tables that the plan does not name, such as partitions and the
    /// referencing tables of foreign keys.
    fn target(&self, relation: types::Oid) -> SqlResult<Arc<Target>>;

    /// Whether `role` is the role that the statement runs as.
    fn runs_as(&self, role: types::Oid) -> bool;

    /// Runs `work` as part of this statement, but as `role`.
    fn run_as(
        &self,
        _role: types::Oid,
        _work: &mut dyn FnMut(&dyn Environment) -> SqlResult<()>,
    ) -> SqlResult<()> {
        Err(internal("the role cannot be changed here"))
    }

    /// See [`planner::trigger_columns::of_table`].
    fn trigger_columns(&self, table: &catalog::Relation, _events: i16) -> Option<Vec<usize>> {
        table.triggers.is_empty().then(Vec::new)
    }

    /// Evaluates a trigger's WHEN condition.
    fn trigger_applies(&self, firing: &Firing<'_>) -> SqlResult<bool>;

    /// Runs a trigger's function. For a BEFORE ROW trigger, returns the row that the statement must
    /// use from then on.
    fn fire_trigger(&self, firing: &Firing<'_>) -> SqlResult<Option<Row>> {
        Err(types::SqlError::new(
            types::sqlstate::FEATURE_NOT_SUPPORTED,
            format!("trigger \"{}\" cannot fire here", firing.trigger.name),
        ))
    }

    /// Returns a row id for a table without a primary key. Ids are unique, and increase on each
    /// node.
    fn new_row_id(&self) -> [u8; 16];

    /// Returns the centroids that writers use for the vector index at `position` in the relation's
    /// index list. They never change after the index is built.
    fn vector_lists(&self, codec: &RowCodec, position: usize) -> SqlResult<Arc<Lists>> {
        let index = codec.index(position)?;
        let (class, _) = index.vector.ok_or_else(|| internal("not a vector index"))?;
        let prefix = prefix(codec.relation().table_id, index.number);
        Lists::read(class, &prefix, |request| self.scan_latest(request)).map(Arc::new)
    }

    /// Returns the centroids of a [growing](crate::vector_lists::growing) vector index at the snapshot.
    fn growing_lists(&self, codec: &RowCodec, position: usize) -> SqlResult<Arc<Lists>> {
        let index = codec.index(position)?;
        let (class, _) = index.vector.ok_or_else(|| internal("not a vector index"))?;
        let prefix = lists_prefix(&prefix(codec.relation().table_id, index.number));
        Lists::read(class, &prefix, |request| self.scan(request)).map(Arc::new)
    }

    /// Bytes that the statement may hold before it spills.
    fn memory_budget(&self) -> usize;

    /// The number of helper threads that a parallel scan of this statement may use.
    fn helpers(&self) -> usize {
        0
    }

    /// Runs a task on a helper thread. Returns `false`, and drops the task, if no thread is free.
    /// The task ends soon after the statement ends.
    fn help(&self, task: Box<dyn FnOnce() + Send>) -> bool {
        drop(task);
        false
    }

    /// Adds to the cumulative statistics of a table. `scans` counts new scans or lookups, and
    /// `rows` counts the rows examined since the last call. `index` is the position of the index
    /// used, or `None` for a sequential scan.
    fn note_read(&self, scan: &Scan, index: Option<usize>, scans: u64, rows: u64);

    /// Reports the number of rows that a sequential scan has examined since it began.
    fn note_scanned(&self, relation: &Relation, rows: u64);

    /// Reports the numbers of inserted, updated and deleted rows, in that order.
    fn note_written(&self, _relation: &Relation, _rows: [u64; 3]) {}

    /// Reports the old rows that updates and deletions have replaced. Storage copies them when it
    /// applies the commit.
    fn note_replaced(&self, rows: ReplacedRows);

    /// The directory for spill files. The files are removed when the statement ends.
    fn spill_directory(&self) -> &Path;

    /// The limit that spill files count against, if there is one.
    fn spill_quota(&self) -> Option<crate::spill::SpillQuota>;

    /// Fails if a publication sends this change of the table without a replica identity.
    fn check_replica_identity(
        &self,
        table: &Arc<Relation>,
        change: catalog::publications::RowChange,
    ) -> SqlResult<()>;

    /// Whether `session_replication_role` is `replica`, which turns off foreign key checks and
    /// ordinary triggers.
    fn is_replica(&self) -> bool;
}

fn get_loaded(
    env: &(impl Environment + ?Sized),
    key: &[u8],
    latest: bool,
) -> SqlResult<Option<Bytes>> {
    match env.get_stored(key, latest)? {
        Some(row) if has_references(&row) && is_row_key(key) => {
            env.large_values(latest).load(key, row, &Wanted::All).map(Some)
        }
        other => Ok(other),
    }
}

fn scan_loaded(
    env: &(impl Environment + ?Sized),
    request: ReadRequest,
    latest: bool,
) -> SqlResult<Box<dyn ScanCursor>> {
    assert!(request.filter.is_none(), "a filter would see rows that are not loaded");
    let has_rows = is_row_key(&request.start);
    let cursor = env.scan_stored(request, latest)?;
    Ok(if has_rows { env.large_values(latest).cursor(cursor, Wanted::All) } else { cursor })
}

/// A foreign key check, exclusion check or constraint trigger that is deferred to the end of the
/// transaction.
#[derive(Clone)]
pub struct DeferredCheck {
    pub constraint: types::Oid,
    pub child: types::Oid,
    /// For a foreign key check, the values of the referencing row's foreign key columns, in the
    /// order of the key. Empty for an exclusion constraint, whose check reads the values from the
    /// row itself.
    pub values: Row,
    /// The storage key of one referencing row to check. The field `rows` says whether other rows
    /// with the same foreign key values are checked too. The check passes if every row that it
    /// covers has been deleted.
    pub row_key: Bytes,
    pub rows: CheckedRows,
    /// The constraint trigger to fire, if this entry stands for a deferred trigger instead of a
    /// constraint check.
    pub trigger: Option<Arc<DeferredTrigger>>,
    /// Set if the row has passed an exclusion constraint without locking its group, the rows that
    /// are equal in the `=` columns. COMMIT then locks this key and checks the row again.
    pub group: Option<Bytes>,
}

/// Selects the child rows that a foreign key check applies to. Only rows whose foreign key columns
/// equal [`DeferredCheck::values`] are considered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckedRows {
    /// Check only the row at [`DeferredCheck::row_key`].
    One,
    /// Check only the rows that this transaction has written.
    Written,
    /// Check all child rows whose foreign key equals `DeferredCheck::values`, because their parent
    /// row was removed. Other transactions may still change the foreign key columns of these child
    /// rows.
    All,
}

/// The row change for which a deferred constraint trigger fires.
pub struct DeferredTrigger {
    pub event: Event,
    pub rows: DeferredRows,
}
