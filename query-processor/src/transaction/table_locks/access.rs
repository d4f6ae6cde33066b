//! Tracks the relations that one transaction has read or locked, and builds the conflict checks
//! that COMMIT needs for those relations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::{Catalog, Relation};
use ddl::locks::excludes_writers;
use parking_lot::Mutex;
use protocol::TableId;
use protocol::key::{FIRST_TEMPORARY_TABLE, table_of};
use protocol::transaction::{CommitRequest, SchemaUse};
use smallvec::SmallVec;
use syntax::ast::LockMode;
use types::Oid;

use crate::services::commit::read_id;
use crate::transaction::table_locks::lease::Lease;

/// A lock on a table, taken by DDL or LOCK TABLE, in a mode that excludes writers.
#[derive(Clone, Copy, Debug)]
pub struct TableLock {
    relation: Oid,
    /// The relation's storage id when the lock was taken.
    rows: TableId,
    mode: LockMode,
}

impl TableLock {
    /// Returns the lock on `relation`. Returns `None` if `mode` allows writers, or if no other
    /// transaction can write the relation's rows.
    pub fn new(relation: &Relation, mode: LockMode) -> Option<TableLock> {
        let is_shared = !relation.is_temporary() && relation.sequence.is_none();
        let lock = TableLock { relation: relation.oid, rows: relation.table_id, mode };
        (is_shared && excludes_writers(mode)).then_some(lock)
    }

    fn ids(&self) -> impl Iterator<Item = TableId> + use<> {
        let readers = (self.mode == LockMode::AccessExclusive).then(|| read_id(self.relation));
        [TableId(self.relation)].into_iter().chain(readers)
    }
}

/// Tracks which tables one transaction has read, created and locked.
#[derive(Default)]
pub struct TableAccess(Mutex<State>);

#[derive(Default)]
struct State {
    /// The stored tables that the transaction has read.
    read: BTreeSet<TableId>,
    /// Views and partitioned tables that statements used.
    named: BTreeSet<Oid>,
    /// The partitioned tables that statements used other than as the target of an INSERT.
    queried: BTreeSet<Oid>,
    /// Relations created by this transaction, which need no lock.
    created: BTreeSet<Oid>,
    /// The tables whose rows statements may have changed, in ascending order.
    written: SmallVec<Oid, 8>,
    /// The tables whose rows were copied to a new storage id.
    rewritten: BTreeSet<Oid>,
    locks: Vec<TableLock>,
    lease: Option<Arc<Lease>>,
    /// The table ids that the transaction's DDL lease covers. After leasing an id, the transaction
    /// makes an empty commit, which aborts the table's writers that have not seen the lease. Each
    /// id maps to whether the transaction's snapshot includes that empty commit.
    leased: BTreeMap<TableId, bool>,
}

impl TableAccess {
    pub fn note_key(&self, key: &[u8]) {
        if let Some(table) = table_of(key).filter(|table| table.0 < FIRST_TEMPORARY_TABLE) {
            self.0.lock().read.insert(table);
        }
    }

    /// Records the views and partitioned tables that a plan uses. They store no rows, so reads of
    /// storage do not record them.
    pub fn note_plan(&self, plan: &planner::plan::Statement) {
        for used in &plan.relations {
            let relation = &used.relation;
            if relation.view.is_some() || relation.is_partitioned() {
                self.note_relation(relation);
            }
            if relation.is_partitioned() && used.access != planner::plan::Access::Insert {
                self.0.lock().queried.insert(relation.oid);
            }
        }
    }

    pub fn has_queried(&self, partitioned: Oid) -> bool {
        self.0.lock().queried.contains(&partitioned)
    }

    pub fn written(&self) -> Vec<Oid> {
        self.0.lock().written.to_vec()
    }

    pub fn note_relation(&self, relation: &Relation) {
        if !relation.is_temporary() && !relation.is_virtual() {
            self.0.lock().named.insert(relation.oid);
        }
    }

    pub fn note_created(&self, relation: Oid) {
        self.0.lock().created.insert(relation);
    }

    pub fn note_written(&self, table: Oid) {
        let written = &mut self.0.lock().written;
        if let Err(position) = written.binary_search(&table) {
            written.insert(position, table);
        }
    }

    /// Runs `copy`, which rewrites `table`. Its writes do not count as changes of the rows.
    pub fn rewriting<T>(&self, table: Oid, copy: impl FnOnce() -> T) -> T {
        let was_written = self.0.lock().written.contains(&table);
        let result = copy();
        let state = &mut *self.0.lock();
        state.written.retain(|one| was_written || *one != table);
        state.rewritten.insert(table);
        result
    }

    /// The rewritten tables whose rows the transaction has also changed, before or afterwards.
    pub fn rewritten_and_written(&self) -> Vec<Oid> {
        let state = self.0.lock();
        state.rewritten.iter().copied().filter(|one| state.written.contains(one)).collect()
    }

    pub fn lock(&self, locks: impl IntoIterator<Item = TableLock>) {
        let state = &mut *self.0.lock();
        let existing = locks.into_iter().filter(|lock| !state.created.contains(&lock.relation));
        state.locks.extend(existing);
    }

    /// The number of table locks taken so far. Passing it to [`TableAccess::roll_back_to`] forgets
    /// the locks that are taken later.
    pub fn mark(&self) -> usize {
        self.0.lock().locks.len()
    }

    /// Keeps the first `mark` table locks and forgets the rest. If this removes the transaction's
    /// last table lock, it also releases the transaction's DDL lease.
    pub fn roll_back_to(&self, mark: usize) {
        let undone = self.mark() > mark;
        self.0.lock().locks.truncate(mark);
        if undone && mark == 0 {
            self.release();
        }
    }

    /// Releases the transaction's DDL lease (its expiring lock on tables), if it has one.
    pub fn release(&self) {
        let mut state = self.0.lock();
        state.lease = None;
        state.leased.clear();
    }

    pub fn tables_read(&self) -> BTreeSet<TableId> {
        self.0.lock().read.clone()
    }

    pub fn has_read_nothing(&self) -> bool {
        let state = self.0.lock();
        state.read.is_empty() && state.named.is_empty()
    }

    pub fn locked_ids(&self) -> BTreeSet<TableId> {
        self.0.lock().locks.iter().flat_map(TableLock::ids).collect()
    }

    /// Returns the table ids that must be leased for `locks` but that the transaction's DDL lease
    /// does not cover yet. Relations that the transaction has created need no lease.
    pub fn unleased(&self, locks: &[TableLock]) -> BTreeSet<TableId> {
        let state = self.0.lock();
        let existing = locks.iter().filter(|lock| !state.created.contains(&lock.relation));
        existing.flat_map(TableLock::ids).filter(|id| !state.leased.contains_key(id)).collect()
    }

    pub fn lease(&self) -> Option<Arc<Lease>> {
        self.0.lock().lease.clone()
    }

    pub fn add_lease(&self, lease: Arc<Lease>, ids: &BTreeSet<TableId>, advanced: bool) {
        let mut state = self.0.lock();
        state.lease = Some(lease);
        state.leased.extend(ids.iter().map(|id| (*id, advanced)));
    }

    /// Adds the table-level checks to a commit.
    pub fn add_checks(&self, catalog: &Catalog, request: &mut CommitRequest) {
        let state = self.0.lock();
        if !state.locks.is_empty() {
            state.add_claims(&mut request.schema);
        }
        // If the request checks no table and no key, add no checks for the transaction's reads
        // either. For example, a transaction that wrote only temporary tables counts as read-only.
        if request.schema.is_empty() && request.checks.is_empty() {
            return;
        }
        request.schema.sort_by_key(|used| used.table());
        let stored = state.read.iter().filter_map(|table| catalog.relation_of_table(*table));
        let relations = stored.map(|relation| relation.oid).chain(state.named.iter().copied());
        // Add a conflict check for each relation that the transaction only read. A relation that
        // the request already lists as written needs none, because DDL that conflicts with its
        // readers also conflicts with its writers.
        let is_unlisted =
            |oid: &Oid| request.schema.binary_search_by_key(oid, |used| used.table().0).is_err();
        let reads = relations.filter(is_unlisted).map(|oid| SchemaUse::Rows(read_id(oid)));
        let reads: Vec<SchemaUse> = reads.collect();
        request.schema.extend(reads);
    }
}

impl State {
    /// Adds to `schema` the conflict check that COMMIT makes for each table lock.
    ///
    /// A transaction that has read no rows can be ordered after the table's concurrent writers, so
    /// its check covers only the table's definition. A transaction that has read rows may have
    /// missed the rows of those writers, so its check also conflicts with the writers.
    ///
    /// Normally a read of any table counts as having read rows. The exception concerns a DDL lease.
    /// After taking the lease, the transaction makes an empty commit that aborts earlier writers.
    /// If the transaction's snapshot is older than that commit, only reads of the locked relation
    /// count.
    fn add_claims(&self, schema: &mut Vec<SchemaUse>) {
        let mut claims: BTreeMap<TableId, bool> = BTreeMap::new();
        for lock in &self.locks {
            let was_read = self.read.contains(&lock.rows) || self.named.contains(&lock.relation);
            for id in lock.ids() {
                let is_current = self.leased.get(&id).copied().unwrap_or(true);
                *claims.entry(id).or_default() |= was_read || is_current && !self.read.is_empty();
            }
        }
        schema.retain(|used| {
            let Some(needs_rows) = claims.get_mut(&used.table()) else { return true };
            *needs_rows |= matches!(used, SchemaUse::DefinitionAndRows(_));
            false
        });
        schema.extend(claims.into_iter().map(|(id, needs_rows)| match needs_rows {
            true => SchemaUse::DefinitionAndRows(id),
            false => SchemaUse::Definition(id),
        }));
    }
}
