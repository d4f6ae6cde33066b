//! Table locks of locking transactions.

use bytes::Bytes;
use catalog::databases::key_in;
use catalog::{Descriptor, Relation};
use locks::{Mode, Wait};
use planner::plan::{Access, Statement};
use protocol::{TableId, Timestamp};
use syntax::ast::LockMode;
use types::{Oid, SqlResult};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::lock_visibility::stale_schema;
use crate::execution::locking::waits::Outcome;

/// The commits since the statement's snapshot, as found after locking its tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Changes {
    None,
    Rows,
    Definitions,
}

pub fn table_mode(mode: LockMode) -> Mode {
    match mode {
        LockMode::AccessShare => Mode::AccessShare,
        LockMode::RowShare => Mode::RowShare,
        LockMode::RowExclusive => Mode::RowExclusive,
        LockMode::ShareUpdateExclusive => Mode::ShareUpdateExclusive,
        LockMode::Share => Mode::TableShare,
        LockMode::ShareRowExclusive => Mode::ShareRowExclusive,
        LockMode::Exclusive => Mode::Exclusive,
        LockMode::AccessExclusive => Mode::AccessExclusive,
    }
}

/// Whether other sessions can conflict with a lock on the relation.
pub fn is_lockable(relation: &Relation) -> bool {
    !relation.is_temporary() && !relation.is_virtual() && relation.sequence.is_none()
}

/// The lock key of a table. It is shorter than any row key, so the two cannot collide.
fn lock_key(relation: Oid) -> Bytes {
    Bytes::copy_from_slice(&relation.to_be_bytes())
}

/// Whether the statement writes or locks rows.
pub fn takes_row_locks(plan: &Statement) -> bool {
    plan.relations.iter().any(|used| used.access != Access::Select)
}

impl StatementEnvironment {
    /// Locks the relations that a plan names.
    pub async fn lock_plan(&self, plan: &Statement) -> SqlResult<Changes> {
        let mut changes = Changes::None;
        for mode in [Mode::RowExclusive, Mode::RowShare, Mode::AccessShare] {
            let in_mode = plan.relations.iter().filter(|used| {
                mode == match used.access {
                    Access::Insert | Access::Update | Access::Delete => Mode::RowExclusive,
                    Access::Lock => Mode::RowShare,
                    Access::Select => Mode::AccessShare,
                }
            });
            for used in in_mode.filter(|used| is_lockable(&used.relation)) {
                let locked = self.lock_table(used.relation.oid, mode, Wait::Queue).await?;
                changes = changes.max(locked.unwrap_or(Changes::None));
            }
        }
        Ok(changes)
    }

    /// As [`lock_plan`], but blocks the thread of a running function.
    pub fn lock_plan_in_function(&self, plan: &Statement) -> SqlResult<Changes> {
        self.block_on_lock(self.lock_plan(plan))
    }

    /// Locks one table. Returns `None` if the lock is busy and `wait` forbids waiting.
    pub async fn lock_table(
        &self,
        relation: Oid,
        mode: Mode,
        wait: Wait,
    ) -> SqlResult<Option<Changes>> {
        let key = [lock_key(relation)];
        if !self.transaction.locks.holds(&key[0], mode)
            && self.acquire(&key, mode, wait).await? == Outcome::Busy
        {
            return Ok(None);
        }
        self.check_locked_table(relation, mode).map(Some)
    }

    /// Locks a table that the executor reaches indirectly, such as a partition or the parent of a
    /// foreign key.
    pub(crate) fn lock_table_in_place(&self, relation: &Relation, mode: Mode) -> SqlResult<()> {
        if !self.transaction.is_locking() || !is_lockable(relation) {
            return Ok(());
        }
        self.acquire_in_place(&[lock_key(relation.oid)], mode, mode)?;
        if self.check_locked_table(relation.oid, mode)? == Changes::Definitions {
            self.attempt.note_outdated(false);
            return Err(stale_schema());
        }
        Ok(())
    }

    /// The descriptor keys of the relation and its descendants that changed between the two timestamps.
    fn changed_descriptors(
        &self,
        relation: Oid,
        known_at: Timestamp,
        latest: Timestamp,
    ) -> SqlResult<Vec<Bytes>> {
        let storage = &self.services.storage;
        if latest.min(storage.catalog_changed_at()) <= known_at {
            return Ok(Vec::new());
        }
        let key = |oid| key_in(self.catalog.database, catalog::descriptor_key(oid));
        let keys: Vec<Bytes> =
            self.catalog.with_descendants(relation).into_iter().map(key).collect();
        let changed = storage.changed_keys(&keys, known_at, latest).map_err(errors::from_read)?;
        Ok(changed.iter().map(|one| keys[one.position].clone()).collect())
    }

    /// Whether a statement that locks the relation in `mode` needs a catalog newer than `known_at`.
    ///
    /// A reader or writer cannot always load one, and its lock does not keep out VALIDATE CONSTRAINT or COMMENT. So it
    /// ignores such changes. DDL does not, since it would store the old descriptor again.
    fn is_redefined(
        &self,
        (relation, mode): (Oid, Mode),
        known_at: Timestamp,
        latest: Timestamp,
    ) -> SqlResult<bool> {
        let read = |key: &Bytes, tau: Timestamp| -> SqlResult<Option<Relation>> {
            let stored = self.services.storage.get(key, tau).map_err(errors::from_read)?;
            Ok(match stored.and_then(|bytes| Descriptor::decode(&bytes)) {
                Some(Descriptor::Relation(found)) => Some(found.without_annotations()),
                _ => None,
            })
        };
        for key in self.changed_descriptors(relation, known_at, latest)? {
            let old = read(&key, known_at)?;
            if !mode.is_weak() || old.is_none() || old != read(&key, latest)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a transaction with one snapshot is about to write or lock rows of a table that was altered after it.
    pub fn writes_redefined_table(&self, plan: &Statement) -> SqlResult<bool> {
        if self.transaction.is_read_committed() {
            return Ok(false);
        }
        let (snapshot, latest) = (self.transaction.tau_start(), self.services.readable_up_to());
        for used in plan.relations.iter().filter(|used| used.access != Access::Select) {
            if !self.changed_descriptors(used.relation.oid, snapshot, latest)?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Only READ COMMITTED looks past its snapshot. At other levels COMMIT finds a changed definition.
    fn check_locked_table(&self, relation: Oid, mode: Mode) -> SqlResult<Changes> {
        if !self.transaction.is_read_committed() {
            return Ok(Changes::None);
        }
        let latest = self.transaction.tau_start();
        if self.is_redefined((relation, mode), self.attempt.catalog_at(), latest)? {
            return Ok(Changes::Definitions);
        }
        if let Some(mut timestamps) =
            self.transaction.timestamps().filter(|_| mode >= Mode::RowExclusive)
        {
            timestamps.note_definition(TableId(relation), Some(latest));
        }
        Ok(if latest > self.snapshot() { Changes::Rows } else { Changes::None })
    }
}
