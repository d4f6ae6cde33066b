//! Row locks for the executor.
//!
//! | transaction | FOR UPDATE and FOR SHARE | writes | a row that changed since the snapshot |
//! | --- | --- | --- | --- |
//! | optimistic | take the lock if it is free; only NOWAIT and SKIP LOCKED react if it is not | no lock | 40001 at COMMIT |
//! | locking, REPEATABLE READ or SERIALIZABLE | wait | wait | 40001 at once |
//! | locking, READ COMMITTED | wait | wait | the statement runs again |
//!
//! SKIP LOCKED skips a changed row in an optimistic transaction and under READ COMMITTED, because
//! the row was locked at some time while the statement ran. That does not hold for FOR KEY SHARE, which
//! restarts instead. A cursor may stay open for long, so it tests such a row again ([`Locks::lock_latest`]).

use bytes::Bytes;
use catalog::Relation;
use coordination::collection::class_of;
use executor::environment::Environment;
use executor::locking::{
    CandidatesEnd, ChosenRows, KeyHistory, Locked, Locks, OfferedKeys, OnDuplicate, RowChange,
    outdated,
};
use executor::modify::exclusion::AnnouncedSearch;
use locks::{Mode, Wait, announcement};
use planner::plan::LockWait;
use protocol::key::table_of;
use protocol::storage::Changed;
use protocol::threshold::Threshold;
use protocol::transaction::Check;
use smallvec::SmallVec;
use types::SqlResult;

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::environment::modes::StatementModes;
use crate::execution::locking::attempt::{Awaited, acquire_in_place};
use crate::execution::locking::key_changes::Marker;
use crate::execution::locking::tables::lock_table_in_place;
use crate::execution::locking::waits::{
    Outcome, acquire_locks, announce, block_on_lock, lock_handle,
};
use crate::execution::locking::{announcements, choice, collection, key_changes};
use crate::execution::mark::not_repeatable;
use crate::statistics::conflicts::Finding;
use crate::transaction::Transaction;

/// Each announcement costs a lock request and a second check at COMMIT. A transaction with this many
/// pending checks locks the groups of its further rows instead, unless others have rows in them.
const MAXIMUM_ANNOUNCEMENTS: Threshold = Threshold::new(1_000, 8..=64);

type Keys = SmallVec<Bytes, 1>;

/// Returns the keys that need a lock, which are those that other transactions can also access.
/// Returns no keys in a read-only transaction, because the caller will reject the write or row lock
/// anyway.
fn shared_keys(transaction: &Transaction, modes: &StatementModes, keys: &[Bytes]) -> Keys {
    let is_shared = |key: &&Bytes| !modes.is_read_only() && transaction.is_shared(key);
    keys.iter().filter(is_shared).cloned().collect()
}

/// Records that `keys` were just locked, so that COMMIT checks them for conflicts only from now on.
/// Returns the keys whose rows may have changed since the statement's snapshot.
pub(super) fn note_locked(environment: &StatementEnvironment, mut keys: Keys, mode: Mode) -> Keys {
    let (snapshot, latest) = (environment.snapshot(), environment.transaction.tau_start());
    if let Some((mut timestamps, class)) = environment.transaction.timestamps().zip(class_of(mode))
    {
        keys.retain(|key| timestamps.note_key(key, class, latest) > snapshot);
    }
    keys
}

/// Finds which of the newly locked `keys` another transaction has changed since the statement's
/// snapshot. Only changes that conflict with the lock mode `mode` count.
pub(super) fn changed_keys(
    environment: &StatementEnvironment,
    keys: &[Bytes],
    mode: Mode,
) -> SqlResult<Vec<Changed>> {
    let transaction = &environment.transaction;
    let latest = match (transaction.is_read_committed(), transaction.is_locking()) {
        (true, _) => transaction.tau_start(),
        (false, true) => transaction.locks.horizon(),
        // The transaction is optimistic. The earlier holders of these locks committed at or before
        // `locks.horizon()`. Most optimistic writers take no lock, however, and may have committed
        // later. So check up to the latest readable timestamp too.
        (false, false) => {
            transaction.locks.horizon().max(environment.services.committer.readable_up_to())
        }
    };
    if keys.is_empty() || latest <= environment.snapshot() {
        return Ok(Vec::new());
    }
    if let [key] = keys
        && environment.services.storage.is_scattered()
    {
        // For an optimistic transaction, COMMIT finds the changes after the earlier lock holders'.
        let least = if transaction.is_locking() { latest } else { transaction.locks.horizon() };
        let ahead = latest.max(environment.services.committer.readable_up_to());
        if transaction.is_expected_and_unchanged(key, environment.snapshot(), (least, ahead))? {
            return Ok(Vec::new());
        }
    }
    let changed = environment.services.storage.changed_keys(keys, environment.snapshot(), latest);
    let mut changed = changed.map_err(errors::from_read)?;
    changed.retain(|one| one.is_deleted || !mode.is_weak() || transaction.is_read_committed());
    Ok(changed)
}

/// The error for a row that has changed since the transaction's snapshot.
pub(super) fn conflict_on(environment: &StatementEnvironment, key: &[u8]) -> types::SqlError {
    environment.session.trace.explained(outdated(), Finding::of_key(key, environment.snapshot()))
}

/// Whether SKIP LOCKED cannot skip a changed row, because its update did not conflict with `mode`.
fn restarts_for_change(environment: &StatementEnvironment, mode: Mode) -> bool {
    environment.reads_latest() && mode.is_weak()
}

fn lock_without_waiting(
    environment: &StatementEnvironment,
    keys: &[Bytes],
    mode: Mode,
    wait: LockWait,
) -> SqlResult<bool> {
    if wait == LockWait::NoWait && collection::collect(environment, keys, mode)? {
        return Ok(true);
    }
    match block_on_lock(&environment.services, acquire_locks(environment, keys, mode, Wait::No))? {
        Outcome::Granted => Ok(true),
        Outcome::Busy => Ok(false),
        Outcome::NoRoom => Err(errors::too_many_locks()),
    }
}

impl Locks for StatementEnvironment {
    fn locks_writes(&self) -> bool {
        self.transaction.is_locking()
    }

    fn reads_latest(&self) -> bool {
        self.transaction.is_read_committed()
    }

    fn lock_rows(&self, keys: &[Bytes], mode: Mode, wait: LockWait) -> SqlResult<Locked> {
        let (keys, transaction) =
            (shared_keys(&self.transaction, &self.modes, keys), &self.transaction);
        // Under READ COMMITTED, the transaction records a timestamp for each locked key. Spill
        // these records to disk if they have grown large. It is not enough to spill them when rows
        // are written, because a statement that will be restarted locks its rows without writing
        // them.
        transaction.spill_timestamps(self.spill_directory())?;
        if wait == LockWait::SkipLocked {
            collection::confirm(self)?;
        }
        let skips_changed = wait == LockWait::SkipLocked
            && self.locks_writes() == self.reads_latest()
            && !restarts_for_change(self, mode);
        let mark = skips_changed.then(|| transaction.concurrency_mark());
        let before = self.reads_latest().then(|| transaction.locks.mark());
        match wait {
            LockWait::Block if !self.locks_writes() => {
                keys.iter().try_for_each(|key| self.lock_entry(key, mode))?;
                return Ok(Locked::Current);
            }
            LockWait::Block => drop(acquire_in_place(self, &keys, mode, Awaited::Rows)?),
            _ if !lock_without_waiting(self, &keys, mode, wait)? => return Ok(Locked::Busy),
            LockWait::NoWait if !self.locks_writes() => return Ok(Locked::Current),
            LockWait::NoWait | LockWait::SkipLocked => {}
        }
        let keys = note_locked(self, keys, mode);
        let changed = changed_keys(self, &keys, mode)?;
        if changed.is_empty() {
            return Ok(if self.attempt.is_outdated() { Locked::Outdated } else { Locked::Current });
        }
        if let Some(mark) = mark {
            transaction.unlock_since(mark);
            return Ok(Locked::Busy);
        }
        let Some(before) = before else {
            return Err(conflict_on(self, &keys[changed[0].position]));
        };
        if changed.iter().any(|one| one.is_deleted) {
            collection::release_deleted(self, before, mode)?;
        }
        match self.attempt.note_outdated(true) {
            true => Ok(Locked::Outdated),
            false => Err(not_repeatable()),
        }
    }

    fn lock_latest(&self, key: &Bytes, mode: Mode, wait: LockWait) -> SqlResult<bool> {
        let keys = shared_keys(&self.transaction, &self.modes, std::slice::from_ref(key));
        self.transaction.spill_timestamps(self.spill_directory())?;
        // The caller reads the row next, so the lock must really be held.
        collection::stop(self)?;
        match wait {
            LockWait::Block => drop(acquire_in_place(self, &keys, mode, Awaited::Rows)?),
            LockWait::NoWait | LockWait::SkipLocked => {
                if !lock_without_waiting(self, &keys, mode, wait)? {
                    return Ok(false);
                }
            }
        }
        note_locked(self, keys, mode);
        Ok(true)
    }

    fn change_of(
        &self,
        key: &Bytes,
        table: &Relation,
        history: &mut KeyHistory,
    ) -> SqlResult<RowChange> {
        let keys = shared_keys(&self.transaction, &self.modes, std::slice::from_ref(key));
        let Some(changed) = changed_keys(self, &keys, Mode::Update)?.pop() else {
            return Ok(RowChange::None);
        };
        let now = self.transaction.tau_start();
        let since = std::mem::replace(&mut history.checked_until, now).max(self.snapshot());
        if since < now {
            let markers = key_changes::of_family(self, table.oid, (since, now))?;
            if markers.contains(&Marker::NewKey) {
                return Err(outdated().detail("A row of the cursor may have a new primary key."));
            }
            history.has_replacements |= markers.contains(&Marker::Replacement);
        }
        Ok(match changed {
            Changed { is_deleted: true, .. } => RowChange::Deleted,
            Changed { is_repeated, .. } if is_repeated || history.has_replacements => {
                RowChange::Repeated
            }
            Changed { .. } => RowChange::Updated,
        })
    }

    fn was_deleted(&self, key: &Bytes) -> SqlResult<bool> {
        let interval = (self.snapshot(), self.transaction.tau_start());
        key_changes::was_deleted(&self.services.storage, key, interval)
    }

    fn note_updated(&self, keys: &[Bytes]) -> SqlResult<()> {
        let held = &self.transaction.locks;
        let mode = Mode::NoKeyWrite;
        let lacks_mode =
            |key: &&Bytes| held.holds(key, Mode::NoKeyUpdate) && !held.holds(key, mode);
        let keys: Keys = keys.iter().filter(lacks_mode).cloned().collect();
        acquire_in_place(self, &keys, mode, Awaited::Keys).map(drop)
    }

    fn releases(&self) -> u64 {
        self.transaction.locks.releases()
    }

    fn spare_rows(&self) -> Option<usize> {
        choice::spare_rows(self)
    }

    fn choose_rows(&self, tables: &[OfferedKeys], count: usize) -> SqlResult<Option<ChosenRows>> {
        let is_shared = |OfferedKeys { keys, .. }: &OfferedKeys| {
            shared_keys(&self.transaction, &self.modes, keys).len() == keys.len()
        };
        if !tables.iter().all(is_shared)
            || tables.iter().any(|one| !one.accepts_changes && restarts_for_change(self, one.mode))
            || !self.transaction.locks.has_room()
            || self.attempt.is_outdated()
        {
            return Ok(None);
        }
        collection::confirm(self)?;
        self.transaction.spill_timestamps(self.spill_directory())?;
        choice::choose_rows(self, tables, count)
    }

    fn lock_ahead(&self, wanted: Vec<(Bytes, Mode)>) -> SqlResult<()> {
        if self.modes.is_read_only() { Ok(()) } else { choice::lock_ahead(self, wanted) }
    }

    fn expect_rows(&self, keys: Vec<Bytes>) {
        self.transaction.expect_locks(keys);
    }

    fn lock_keys(&self, keys: &[Bytes], mode: Mode) -> SqlResult<bool> {
        let (keys, before) =
            (shared_keys(&self.transaction, &self.modes, keys), self.transaction.tau_start());
        acquire_in_place(self, &keys, mode, Awaited::Keys)?;
        if !self.reads_latest()
            && let Some(changed) = changed_keys(self, &keys, mode)?.first()
        {
            return Err(conflict_on(self, &keys[changed.position]));
        }
        note_locked(self, keys, mode);
        Ok(self.transaction.tau_start() > before)
    }

    fn lock_entry(&self, key: &Bytes, mode: Mode) -> SqlResult<()> {
        let keys = shared_keys(&self.transaction, &self.modes, std::slice::from_ref(key));
        if !keys.is_empty() && !collection::collect(self, &keys, mode)? {
            lock_handle(self);
            self.transaction.locks.add_if_free(key, mode, !self.locks_writes());
        }
        note_locked(self, keys, mode);
        Ok(())
    }

    fn claim_lock(&self, key: &Bytes, mode: Mode) -> SqlResult<()> {
        let keys = shared_keys(&self.transaction, &self.modes, std::slice::from_ref(key));
        for (key, class) in keys.into_iter().zip(class_of(mode)) {
            self.transaction.claim_lock(Check { key, class });
        }
        self.transaction.spill_if_large(self.spill_directory())
    }

    fn note_values_locked(&self, key: &Bytes) {
        let keys = shared_keys(&self.transaction, &self.modes, std::slice::from_ref(key));
        note_locked(self, keys, Mode::KeyWrite);
    }

    fn note_entry_read(&self, key: &Bytes) {
        note_locked(
            self,
            shared_keys(&self.transaction, &self.modes, std::slice::from_ref(key)),
            Mode::KeyShare,
        );
    }

    fn refresh_latest(&self) -> SqlResult<bool> {
        if !self.reads_latest() || self.modes.is_read_only() {
            return Ok(false);
        }
        let before = self.transaction.tau_start();
        self.transaction.read_up_to(block_on_lock(
            &self.services,
            self.services.committer.fresh_snapshot(before),
        )?);
        Ok(self.transaction.tau_start() > before)
    }

    fn reserve_unique(&self, key: &Bytes, on_duplicate: OnDuplicate) -> SqlResult<Option<Bytes>> {
        let (keys, transaction) = (
            shared_keys(&self.transaction, &self.modes, std::slice::from_ref(key)),
            &self.transaction,
        );
        let mut value = transaction.get_latest(key)?;
        let probe = if on_duplicate == OnDuplicate::Fail { Mode::WriteProbe } else { Mode::Probe };
        if value.is_some() && self.lock_keys(&keys, probe)? {
            value = transaction.get_latest(key)?;
        }
        if value.is_some() || keys.is_empty() {
            return Ok(value);
        }
        let before = transaction.tau_start();
        let mark =
            (!transaction.locks.holds(key, Mode::KeyWrite)).then(|| transaction.concurrency_mark());
        acquire_in_place(self, &keys, Mode::KeyWrite, Awaited::NewKey)?;
        if !self.reads_latest() {
            return match changed_keys(self, &keys, Mode::KeyWrite)?.is_empty() {
                true => Ok(None),
                false
                    if on_duplicate == OnDuplicate::Fail
                        && !transaction.state.is_serializable() =>
                {
                    let latest = self.services.read_row(key, transaction.locks.horizon())?;
                    latest.map(Some).ok_or_else(|| conflict_on(self, key))
                }
                false => Err(conflict_on(self, key)),
            };
        }
        if transaction.tau_start() > before {
            value = transaction.get_latest(key)?;
        }
        match (&value, mark) {
            // Another transaction inserted this key first, so release the lock just taken.
            // PostgreSQL does not leave that row locked either.
            (Some(_), Some(mark)) => transaction.unlock_since(mark),
            _ => drop(note_locked(self, keys, Mode::KeyWrite)),
        }
        Ok(value)
    }

    fn lock_together(&self, checks: &mut dyn FnMut() -> SqlResult<()>) -> SqlResult<()> {
        collection::lock_together(self, checks)
    }

    fn unlock_if(&self, search: &mut dyn FnMut() -> SqlResult<bool>) -> SqlResult<()> {
        let mark = self.transaction.concurrency_mark();
        if search()? {
            self.transaction.unlock_since(mark);
        }
        Ok(())
    }

    fn announce(
        &self,
        group: &Bytes,
        row: &[u8],
        conflicts: &dyn Fn(&[u8]) -> SqlResult<bool>,
    ) -> SqlResult<bool> {
        let (transaction, held) = (&self.transaction, &self.transaction.locks);
        if shared_keys(transaction, &self.modes, std::slice::from_ref(group)).is_empty()
            || held.holds(group, Mode::KeyWrite)
        {
            return Ok(false);
        }
        // Above READ COMMITTED, the check at COMMIT could not see the rows that others have added.
        let prefers_group =
            !self.reads_latest() || transaction.deferred_count() >= MAXIMUM_ANNOUNCEMENTS.get();
        let key = announcements::key(lock_handle(self).owner(), group, row);
        let takes_group = prefers_group && !held.holds(&key, Mode::KeyWrite);
        let wanted = if takes_group { announcement::key(group, &[]) } else { key.clone() };
        if collection::collect(self, &[wanted], Mode::KeyWrite)? {
            return Ok(!takes_group);
        }
        while !held.holds(&key, Mode::KeyWrite) {
            let mark = transaction.concurrency_mark();
            if prefers_group {
                let whole = announcement::key(group, &[]);
                let others = block_on_lock(&self.services, announce(self, &whole))?;
                if others.is_some_and(|others| others.is_empty()) {
                    return Ok(false);
                }
                transaction.unlock_since(mark);
            }
            let Some(others) = block_on_lock(&self.services, announce(self, &key))? else {
                return Ok(false);
            };
            for other in others {
                if announcements::row_of(&other).map_or(Ok(true), conflicts)? {
                    transaction.unlock_since(mark);
                    if acquire_in_place(self, &[other], Mode::Probe, Awaited::Keys)?
                        != Outcome::Granted
                    {
                        return Ok(false);
                    }
                    break;
                }
            }
        }
        Ok(true)
    }

    fn note_search(&self, search: AnnouncedSearch) {
        let bytes = search.group.len() + search.row.len();
        self.transaction.locks.note_search(search, bytes, self.transaction.tau_start());
    }

    fn lock_relation(&self, relation: &Relation, mode: Mode) -> SqlResult<()> {
        lock_table_in_place(self, relation, mode)
    }

    fn claim_candidates(&self, node: usize) -> bool {
        self.attempt.claim_candidates(node)
    }

    fn is_candidate(&self, key: &Bytes) -> SqlResult<bool> {
        let key_changes =
            |since| key_changes::rekeyed_tables(&self.services.storage, (since, self.snapshot()));
        self.attempt.with_candidates(|candidates| candidates.allows(key, key_changes))
    }

    fn note_new_key(&self, key: &Bytes) {
        if let Some(table) = table_of(key).filter(|_| self.transaction.is_shared(key)) {
            self.transaction.check(Marker::NewKey.check(table));
        }
    }

    fn note_key_taken(&self, key: &Bytes) -> SqlResult<()> {
        if let Some(table) = table_of(key).filter(|table| self.transaction.has_deleted_in(*table))
            && self.transaction.has_changed(key, Some(0))?
        {
            self.transaction.check(Marker::Replacement.check(table));
        }
        Ok(())
    }

    fn end_candidates(&self, end: CandidatesEnd) -> SqlResult<()> {
        self.attempt.with_candidates(|candidates| {
            candidates.end(end);
            Ok(())
        })
    }

    fn awaits_candidates(&self) -> bool {
        self.attempt.awaits_candidates()
    }
}
