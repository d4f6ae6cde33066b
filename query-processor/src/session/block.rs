//! The transaction block and its savepoints.

use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, own_changes};
use commit::snapshots::Age;
use ddl::RowWork;
use ddl::rebase::{Conflict, rebase};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::admission::memory::{Charge, Kept, SessionMemory, coarse};
use crate::errors::guarded;
use crate::execution::ddl::conflict_errors::changed_concurrently;
use crate::execution::environment::StatementScope;
use crate::execution::mark::{BlockMark, Mark, SessionMark};
use crate::execution::session_cell::SessionCell;
use crate::execution::transaction_modes::{isolation_set_too_late, read_write_set_too_late};
use crate::services::Services;
use crate::services::notifications::ListenAction;
use crate::settings::MODES;
use crate::transaction::Transaction;
use crate::transaction::state::TransactionState;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockKind {
    /// Opened by the server around one statement, a pipeline up to Sync, or a query string.
    Implicit,
    /// Opened by BEGIN.
    Explicit,
}

/// The name and the value of each setting in [`MODES`].
pub type ModeValues = [(&'static str, Option<String>); MODES.len()];

struct Savepoint {
    name: String,
    mark: Mark,
}

/// An open transaction block. The first statement that needs a snapshot starts its transaction.
pub struct Block {
    kind: BlockKind,
    /// Whether a statement has failed. The block then accepts only ROLLBACK TO and the statements
    /// that end it.
    failed: bool,
    /// The modes that AND CHAIN has passed on from the previous block.
    chained_modes: Option<Box<ModeValues>>,
    age: Age,
    state: Arc<TransactionState>,
    transaction: Option<Arc<Transaction>>,
    /// The catalog at the snapshot, with this transaction's own DDL.
    catalog: Option<Arc<Catalog>>,
    /// The newer catalog that the transaction has moved to, without its own DDL.
    reloaded_catalog: Option<Arc<Catalog>>,
    savepoints: Vec<Savepoint>,
    /// The key prefixes of the tables and indexes that the transaction has dropped. Their rows
    /// become garbage if it commits.
    drops: Vec<Vec<u8>>,
    /// The objects that the transaction has created, altered or dropped.
    changed_objects: Vec<Oid>,
    /// Whether the transaction has created background jobs, which start when it commits.
    has_jobs: bool,
    /// LISTEN and UNLISTEN, which take effect at commit.
    listening: Vec<ListenAction>,
    /// Whether temporary objects were created, altered or dropped.
    defines_temporary: bool,
    /// The memory of the temporary objects that the transaction has defined. They are in `catalog`
    /// only, not among its writes.
    temporary_bytes: usize,
    /// Set once the block keeps enough memory to be counted.
    charge: Option<Charge>,
}

impl Block {
    pub fn new(kind: BlockKind, modes: (bool, bool), started_at: i64, cell: &SessionCell) -> Block {
        Block {
            kind,
            failed: false,
            chained_modes: None,
            age: Age::Now,
            state: cell.begin_transaction(started_at, modes),
            transaction: None,
            catalog: None,
            reloaded_catalog: None,
            savepoints: Vec::new(),
            drops: Vec::new(),
            changed_objects: Vec::new(),
            has_jobs: false,
            listening: Vec::new(),
            defines_temporary: false,
            temporary_bytes: 0,
            charge: None,
        }
    }

    pub fn chained(self, modes: ModeValues) -> Block {
        Block { chained_modes: Some(Box::new(modes)), ..self }
    }

    /// The modes with which the block began, unless they were the session's defaults.
    pub fn chained_modes(&self) -> Option<&ModeValues> {
        self.chained_modes.as_deref()
    }

    pub fn is_explicit(&self) -> bool {
        self.kind == BlockKind::Explicit
    }

    pub fn make_explicit(&mut self) {
        self.kind = BlockKind::Explicit;
    }

    pub fn is_failed(&self) -> bool {
        self.failed
    }

    pub fn is_serializable(&self) -> bool {
        self.state.is_serializable()
    }

    pub fn is_read_only(&self) -> bool {
        self.state.is_read_only()
    }

    /// The requested age of the block's snapshot: current, of bounded staleness, or at a fixed
    /// timestamp.
    pub fn age(&self) -> Age {
        self.age
    }

    pub fn set_age(&mut self, age: Age) {
        self.age = age;
    }

    pub fn make_read_only(&mut self) {
        self.state.set_read_only(true);
    }

    pub fn started_at(&self) -> i64 {
        self.state.started_at()
    }

    pub fn elapsed(&self) -> Duration {
        self.state.begun().elapsed()
    }

    pub fn state(&self) -> &Arc<TransactionState> {
        &self.state
    }

    /// Sets the isolation level, given by its SQL name, if it can still be changed.
    pub fn set_isolation(&mut self, level: &str) -> SqlResult<()> {
        let serializable = level == "serializable";
        if self.transaction.as_ref().is_some_and(|open| open.differs_from_level(level)) {
            return Err(isolation_set_too_late());
        }
        if !self.savepoints.is_empty() && serializable != self.is_serializable() {
            let message = "SET TRANSACTION ISOLATION LEVEL must not be called in a subtransaction";
            return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message));
        }
        self.state.set_serializable(serializable);
        Ok(())
    }

    /// Sets READ WRITE, if the access mode can still be changed.
    pub fn make_read_write(&mut self) -> SqlResult<()> {
        if matches!(self.age, Age::At(_)) {
            let message = "AS OF SYSTEM TIME transactions are read-only";
            return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message));
        }
        if self.is_read_only() && !self.savepoints.is_empty() {
            let message = "cannot set transaction read-write mode inside a read-only transaction";
            return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message));
        }
        if self.is_read_only() && self.transaction.is_some() {
            return Err(read_write_set_too_late());
        }
        self.state.set_read_only(false);
        Ok(())
    }

    /// `None` until a statement has taken the snapshot.
    pub fn transaction(&self) -> Option<&Arc<Transaction>> {
        self.transaction.as_ref()
    }

    pub fn catalog(&self) -> Option<&Arc<Catalog>> {
        self.catalog.as_ref()
    }

    pub fn start_transaction(&mut self, transaction: Arc<Transaction>, catalog: Arc<Catalog>) {
        // A rollback to an earlier savepoint must keep the snapshot and its reads, because the client
        // has seen them. Upholds: I3
        if !transaction.is_read_committed() {
            for Savepoint { mark, .. } in &mut self.savepoints {
                mark.writes = Some(transaction.mark());
                mark.session.catalog = Some(Arc::clone(&catalog));
            }
        }
        (self.transaction, self.catalog) = (Some(transaction), Some(catalog));
    }

    /// Drops the snapshot and all writes. The next statement takes a new snapshot.
    pub fn discard_transaction(&mut self) {
        if let Some(transaction) = self.transaction.take() {
            transaction.release_locks();
        }
        self.catalog = None;
    }

    /// The inputs for the environment of the next statement. The transaction must have started.
    pub fn statement_scope(&self, statement_time: i64, is_multi_statement: bool) -> StatementScope {
        StatementScope {
            transaction: Arc::clone(self.transaction().expect("the transaction has started")),
            catalog: Arc::clone(self.catalog().expect("the transaction has started")),
            statement_time,
            may_flush: self.savepoints.is_empty(),
            may_commit: !self.is_explicit() && !is_multi_statement,
            block: self.mark(),
        }
    }

    /// Marks the block as failed, undoes the running statement, and releases the locks taken since
    /// the last savepoint.
    pub fn fail(&mut self) {
        self.failed = true;
        let Some(transaction) = &self.transaction else { return };
        transaction.abandon_statement();
        match self.savepoints.last().and_then(|last| last.mark.writes) {
            Some(mark) => transaction.release_locks_since(mark),
            None => transaction.release_locks(),
        }
    }

    /// Updates the catalog with the privileges that were granted or revoked after the snapshot.
    pub fn refresh_privileges(&mut self, services: &Services) -> SqlResult<()> {
        match &mut self.catalog {
            Some(catalog) => services.apply_present_access(catalog, self.age),
            None => Ok(()),
        }
    }

    /// Moves the transaction to `newer`, a committed catalog with the session's temporary objects.
    /// Fails with 40001 if the transaction's own DDL conflicts with it.
    pub fn reload_catalog(&mut self, newer: Arc<Catalog>) -> SqlResult<()> {
        self.catalog = Some(self.rebased(self.catalog.as_ref().unwrap_or(&newer), &newer)?);
        self.reloaded_catalog = Some(newer);
        Ok(())
    }

    /// Returns `newer` with the transaction's changes that are in `own`.
    fn rebased(&self, own: &Catalog, newer: &Arc<Catalog>) -> SqlResult<Arc<Catalog>> {
        if !own_changes::exist(own) && !self.defines_temporary {
            return Ok(Arc::clone(newer));
        }
        let rebased = guarded(|| Ok(rebase(own, newer.other_committed().unwrap_or(newer))))?;
        rebased.map(Arc::new).map_err(|Conflict(oid)| changed_concurrently(own, oid))
    }

    /// The catalog for a rollback to `saved`. It keeps the changes of other transactions that have
    /// arrived since, because a snapshot never moves back.
    fn restored(&self, saved: &Arc<Catalog>) -> SqlResult<Arc<Catalog>> {
        match self.reloaded_catalog.as_ref().filter(|newer| newer.version > saved.version) {
            Some(newer) => self.rebased(saved, newer),
            None => Ok(Arc::clone(saved)),
        }
    }

    /// Records a DDL statement. `catalog` includes its changes.
    pub fn record_ddl(
        &mut self,
        catalog: Arc<Catalog>,
        work: &[RowWork],
        changed_objects: Vec<Oid>,
        defines_temporary: bool,
    ) {
        self.catalog = Some(catalog);
        self.drops.extend(work.iter().filter_map(dropped_prefix));
        self.changed_objects.extend(changed_objects);
        self.defines_temporary |= defines_temporary;
    }

    pub fn mark(&self) -> BlockMark {
        let (drops, listening) = (self.drops.len(), self.listening.len());
        BlockMark { drops, listening, temporary_bytes: self.temporary_bytes }
    }

    /// Undoes the DDL and LISTEN since `mark`, and returns whether there was any.
    pub fn restore(&mut self, mark: &SessionMark) -> SqlResult<bool> {
        let is_changed = self.mark() != mark.block;
        match (&mark.catalog, &self.catalog) {
            (Some(saved), Some(now)) if Arc::ptr_eq(saved, now) && !is_changed => return Ok(false),
            (Some(saved), Some(_)) => self.catalog = Some(self.restored(saved)?),
            // The mark is older than the snapshot, so the next statement takes a new one.
            (None, Some(_)) => self.discard_transaction(),
            (_, None) => {}
        }
        let BlockMark { drops, listening, temporary_bytes } = mark.block;
        self.drops.truncate(drops);
        self.listening.truncate(listening);
        self.temporary_bytes = temporary_bytes;
        Ok(true)
    }

    pub fn changed_objects(&self) -> &[Oid] {
        &self.changed_objects
    }

    pub fn note_jobs(&mut self) {
        self.has_jobs = true;
    }

    pub fn has_jobs(&self) -> bool {
        self.has_jobs
    }

    pub fn defines_temporary(&self) -> bool {
        self.defines_temporary
    }

    pub fn take_drops(&mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.drops)
    }

    pub fn change_listening(&mut self, change: ListenAction) {
        self.listening.push(change);
    }

    pub fn changes_listening(&self) -> bool {
        !self.listening.is_empty()
    }

    /// The number of the transaction's LISTEN statements.
    pub fn listen_count(&self) -> usize {
        self.listening.iter().filter(|change| matches!(change, ListenAction::Begin(_))).count()
    }

    /// Records that definitions of temporary objects of `old` bytes were replaced by ones of `new`
    /// bytes. Those that a savepoint would restore stay in memory.
    pub fn replace_temporary_bytes(&mut self, old: usize, new: usize) {
        let saved =
            self.savepoints.last().map_or(0, |last| last.mark.session.block.temporary_bytes);
        self.temporary_bytes = self.temporary_bytes.saturating_sub(old).max(saved) + new;
    }

    /// Stops counting the temporary objects, which the session takes over at COMMIT.
    pub fn release_temporary_bytes(&mut self) {
        let bytes = std::mem::take(&mut self.temporary_bytes);
        if let Some(charge) = &mut self.charge {
            charge.set(charge.bytes().saturating_sub(bytes));
        }
    }

    /// Counts the block against its session's memory, or fails with 53200. `other` is what the
    /// transaction keeps outside the block.
    pub fn count_memory(&mut self, memory: &Arc<SessionMemory>, other: usize) -> SqlResult<()> {
        const NAME_BYTES: usize = 64;
        let written_bytes = self.transaction.as_ref().map_or(0, |open| open.memory_bytes());
        let lists = self.savepoints.len() * (size_of::<Savepoint>() + NAME_BYTES)
            + self.listening.len() * (size_of::<ListenAction>() + NAME_BYTES)
            + self.state.memory_bytes();
        let bytes = coarse(written_bytes + self.temporary_bytes + lists + other);
        if bytes > 0 || self.charge.is_some() {
            self.charge.get_or_insert_with(|| memory.charge(Kept::Transient)).resize(bytes)?;
        }
        Ok(())
    }

    /// The memory that [`Block::count_memory`] has counted.
    pub fn counted_bytes(&self) -> usize {
        self.charge.as_ref().map_or(0, Charge::bytes)
    }

    pub fn take_listening(&mut self) -> Vec<ListenAction> {
        std::mem::take(&mut self.listening)
    }

    pub fn savepoint_depth(&self) -> usize {
        self.savepoints.len()
    }

    pub fn set_savepoint(&mut self, name: &str, cell: &SessionCell) {
        let snapshot = self.transaction.as_ref().zip(self.catalog.as_ref());
        let mark = Mark::new(cell, &self.state, snapshot, self.mark());
        self.savepoints.push(Savepoint { name: name.to_owned(), mark });
    }

    /// The setting mark of the innermost savepoint, or of the block's start.
    pub fn setting_mark(&self) -> usize {
        self.savepoints.last().map_or(0, |savepoint| savepoint.mark.settings)
    }

    fn position(&self, name: &str) -> SqlResult<usize> {
        self.savepoints.iter().rposition(|savepoint| savepoint.name == name).ok_or_else(|| {
            SqlError::new(
                sqlstate::INVALID_SAVEPOINT_SPECIFICATION,
                format!("savepoint \"{name}\" does not exist"),
            )
        })
    }

    pub fn release(&mut self, name: &str) -> SqlResult<()> {
        let position = self.position(name)?;
        let was_read_only = self.savepoints[position].mark.state.is_read_only;
        self.state.set_read_only(was_read_only || self.age != Age::Now);
        self.savepoints.truncate(position);
        Ok(())
    }

    /// Rolls back to a savepoint, which stays defined.
    pub fn roll_back_to(&mut self, name: &str, cell: &SessionCell) -> SqlResult<()> {
        let position = self.position(name)?;
        self.savepoints.truncate(position + 1);
        self.restore(&self.savepoints[position].mark.session.clone())?;
        let mark = &self.savepoints[position].mark;
        mark.undo(cell, &self.state, self.transaction.as_ref());
        self.state.set_read_only(mark.state.is_read_only || self.age != Age::Now);
        self.failed = false;
        Ok(())
    }
}

/// If `work` drops the rows of a table or index, returns their key prefix. The rows become garbage
/// when the DDL commits.
fn dropped_prefix(work: &RowWork) -> Option<Vec<u8>> {
    match work {
        RowWork::DropRows { table } => Some(table.0.to_be_bytes().to_vec()),
        RowWork::DropIndexRows { table, index } => {
            Some(protocol::key::prefix(*table, *index).to_vec())
        }
        _ => None,
    }
}
