//! The session state that running statements share with the connection task: settings, role,
//! notices and `currval`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use catalog::{Catalog, CursorRow, PreparedRow};
use executor::spill::SpillQuota;
use parking_lot::Mutex;
use planner::optimize::cost;
use session::SessionState;
use session::state::ServerInfo;
use smallvec::SmallVec;
use types::{Oid, SqlError, SqlResult};

use crate::admission::SessionResources;
use crate::admission::memory::{Charge, Kept, coarse};
use crate::execution::audit::Trail;
use crate::execution::current_of::CursorPosition;
use crate::execution::current_snapshot::ReportedSnapshot;
use crate::execution::large_objects::descriptors::Descriptors;
use crate::execution::locking::advisory_counts::AdvisoryCounts;
use crate::execution::notices::Notices;
use crate::execution::restart::forced::Draws;
use crate::execution::routines::queries::OpenLoops;
use crate::execution::routines::returned_records::ReturnedRecords;
use crate::execution::routines::session_requests::{FunctionChange, Requester};
use crate::execution::temporary::TemporaryObjects;
use crate::services::notifications::Mailbox;
use crate::services::sequences::FetchedValues;
use crate::settings::changes::{Assignment, Change};
use crate::settings::{
    REPORTED, SESSION_USER_OID, Settings, mode_defaulted_by, search_path, value_bytes,
};
use crate::statistics::growth::TableGrowth;
use crate::statistics::trace::Trace;
use crate::transaction::state::TransactionState;

/// The session's `currval` of each sequence, and the sequence that `lastval` refers to.
pub type SequenceValues = (BTreeMap<Oid, i64>, Option<Oid>);

/// The same values and the state of `random()`, at the start of a statement that may run again.
pub struct DrawnValues {
    random: u64,
    values: SmallVec<(Oid, i64), 4>,
    last: Option<Oid>,
    changes: u64,
}

struct Inner {
    settings: Settings,
    /// The open transaction, which logs the changes of settings.
    transaction: Option<Arc<TransactionState>>,
    settings_charge: Charge,
    undo_charge: Charge,
    current_user: (Oid, Arc<str>),
    /// See [`SessionCell::notice_despite_retries`].
    held_notice: Option<SqlError>,
    sequence_values: BTreeMap<Oid, i64>,
    last_sequence: Option<Oid>,
    /// Counts changes of `sequence_values` and `last_sequence`.
    sequence_changes: u64,
    random: u64,
    prepared: Vec<PreparedRow>,
    cursors: Vec<CursorRow>,
    cursor_positions: BTreeMap<String, CursorPosition>,
    /// The values last sent in ParameterStatus messages.
    reported: BTreeMap<&'static str, String>,
    /// The `settings_epoch` when `reported` was last updated. While the epoch is unchanged, no
    /// setting has changed.
    reported_epoch: Option<u64>,
    resolved_role: Option<ResolvedRole>,
    /// The cached cost parameters of the planner, with the `settings_epoch` at which they were
    /// read.
    cost_settings: Option<(u64, cost::Settings)>,
    /// The first field counts how often a running function has replaced the session's catalog or
    /// transaction, for example by DDL or COMMIT. The second field holds what the latest
    /// replacement produced, and is cleared when the transaction ends.
    changed: (u64, Option<FunctionChange>),
    /// See [`SessionCell::epoch`].
    epoch: u64,
    /// The highest epoch so far.
    last_epoch: u64,
}

/// A copy of the session's settings, with the epoch that they belong to.
pub struct SavedSettings {
    settings: Settings,
    epoch: u64,
}

/// The session's current role, as resolved in one version of the catalog.
#[derive(Clone)]
pub struct CurrentRole {
    pub oid: Oid,
    pub name: Arc<str>,
    /// The schemas of the search path on which the role has USAGE.
    pub search_path: Arc<[Oid]>,
}

/// A cached [`CurrentRole`], valid until a setting or the catalog changes.
struct ResolvedRole {
    epoch: u64,
    catalog: Weak<Catalog>,
    role: CurrentRole,
}

impl Inner {
    /// Applies `assignment`, and returns the assignment that restores the previous value.
    fn assign(&mut self, assignment: Assignment) -> Assignment {
        match assignment {
            Assignment::Setting(name, value) => {
                let before = self.settings.put(&name, value);
                Assignment::Setting(name, before)
            }
            Assignment::Role(oid, name) => {
                let (oid, name) = std::mem::replace(&mut self.current_user, (oid, name));
                Assignment::Role(oid, name)
            }
        }
    }

    fn set(&mut self, assignment: Assignment, local: bool) {
        let after_commit = (!local).then(|| assignment.clone());
        let before = self.assign(assignment);
        let transaction = self.transaction.get_or_insert_with(|| TransactionState::internal(0));
        transaction.setting_changes.lock().push(Change { before, after_commit });
    }

    fn take_changes(&self, mark: usize, is_wanted: impl Fn(&Change) -> bool) -> Vec<Change> {
        let open = self.transaction.as_ref();
        open.map_or_else(Vec::new, |open| open.setting_changes.lock().take_since(mark, is_wanted))
    }

    fn undo_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |open| open.setting_changes.lock().bytes())
    }
}

/// The session state that the connection's task shares with the thread that runs a statement.
pub struct SessionCell {
    database: String,
    mailbox: Arc<Mailbox>,
    /// The role that authenticated.
    login: Oid,
    server: Option<ServerInfo>,
    spilled_bytes: Arc<AtomicU64>,
    inner: Mutex<Inner>,
    /// A copy of [`Inner::epoch`] that is read without the lock. [`SessionCell::change`] updates
    /// it.
    epoch: AtomicU64,
    requester: Mutex<Option<Requester>>,
    pub resources: SessionResources,
    pub notices: Notices,
    pub audit: Trail,
    pub trace: Trace,
    pub temporary: TemporaryObjects,
    pub temporary_growth: TableGrowth,
    pub fetched_values: FetchedValues,
    pub extension_script: Mutex<Option<Arc<catalog::extensions::RunningScript>>>,
    pub large_objects: Descriptors,
    pub advisory_counts: AdvisoryCounts,
    pub forced_draws: Draws,
    pub returned_records: ReturnedRecords,
    pub open_loops: OpenLoops,
    /// Counts how often a cursor was opened or moved.
    cursor_uses: AtomicU64,
    /// Whether the running statements may be retried automatically. They must not be retried once
    /// they have had a non-transactional effect.
    may_retry: AtomicBool,
    /// Counts the calls of functions that [must not act twice](functions::Effect::Final).
    final_effects: AtomicU64,
    pub(super) reported_snapshot: Mutex<Option<ReportedSnapshot>>,
    /// A copy of the setting, which the session's transactions read without the lock.
    transaction_timeout: Arc<AtomicU64>,
    locks: OnceLock<Arc<locks::Handle>>,
}

impl AsRef<Trace> for SessionCell {
    fn as_ref(&self) -> &Trace {
        &self.trace
    }
}

impl SessionCell {
    pub fn new(
        state: &SessionState,
        superuser: bool,
        mailbox: Arc<Mailbox>,
        resources: SessionResources,
    ) -> SessionCell {
        let mut reset = state.reset_settings.clone();
        reset.insert("session_authorization".to_owned(), state.session_user.clone());
        reset.entry("role".to_owned()).or_insert_with(|| "none".to_owned());
        reset.insert("is_superuser".to_owned(), if superuser { "on" } else { "off" }.to_owned());
        let settings = Settings::new(state.settings.clone(), reset);
        let cell = SessionCell {
            epoch: AtomicU64::new(0),
            database: state.database.clone(),
            mailbox,
            login: state.session_user_oid,
            server: state.server,
            spilled_bytes: Arc::default(),
            inner: Mutex::new(Inner {
                settings,
                transaction: None,
                settings_charge: resources.memory.charge(Kept::Lasting),
                undo_charge: resources.memory.charge(Kept::Transient),
                current_user: (state.current_user_oid, state.current_user.as_str().into()),
                held_notice: None,
                sequence_values: state.sequence_values.clone(),
                last_sequence: state.last_sequence,
                sequence_changes: 0,
                random: state.random.unwrap_or_else(|| rand::random::<u64>() | 1),
                prepared: Vec::new(),
                cursors: Vec::new(),
                cursor_positions: BTreeMap::new(),
                reported: BTreeMap::new(),
                reported_epoch: None,
                resolved_role: None,
                cost_settings: None,
                changed: (0, None),
                epoch: 0,
                last_epoch: 0,
            }),
            requester: Mutex::new(None),
            notices: Notices::default(),
            audit: Trail::new(state),
            trace: Trace::default(),
            temporary: TemporaryObjects::of(state),
            temporary_growth: TableGrowth::default(),
            fetched_values: FetchedValues::default(),
            extension_script: Mutex::default(),
            large_objects: Descriptors::default(),
            advisory_counts: AdvisoryCounts::default(),
            forced_draws: Draws::default(),
            returned_records: ReturnedRecords::default(),
            open_loops: OpenLoops::default(),
            cursor_uses: AtomicU64::new(0),
            may_retry: AtomicBool::new(false),
            final_effects: AtomicU64::new(0),
            reported_snapshot: Mutex::new(None),
            transaction_timeout: Arc::default(),
            locks: OnceLock::new(),
            resources,
        };
        cell.change(|_| ());
        cell
    }

    /// Runs `apply`, which may modify the settings or `Inner::changed`. Then updates the lock-free
    /// copy of the epoch, and the count of the session's memory.
    fn change<T>(&self, apply: impl FnOnce(&mut Inner) -> T) -> T {
        let mut inner = self.inner.lock();
        let before = (inner.settings.epoch(), inner.changed.0);
        let result = apply(&mut inner);
        if before != (inner.settings.epoch(), inner.changed.0) {
            inner.last_epoch += 1;
            inner.epoch = inner.last_epoch;
        }
        self.publish(&mut inner);
        result
    }

    fn publish(&self, inner: &mut Inner) {
        self.epoch.store(inner.epoch, Ordering::Release);
        let undo_bytes = inner.undo_bytes();
        let Inner { settings, settings_charge, undo_charge, .. } = inner;
        self.transaction_timeout.store(settings.transaction_timeout_millis(), Ordering::Relaxed);
        settings_charge.set(coarse(settings.bytes()));
        undo_charge.set(coarse(undo_bytes));
        self.resources.memory.set_limit(settings.role_limits().memory_bytes);
    }

    pub fn save_settings(&self) -> SavedSettings {
        let inner = self.inner.lock();
        SavedSettings { settings: inner.settings.clone(), epoch: inner.epoch }
    }

    /// Exchanges the session's settings and epoch with `other`. Only the settings may have changed
    /// between the two epochs, and without undo records.
    pub fn swap_settings(&self, other: &mut SavedSettings) {
        let mut inner = self.inner.lock();
        std::mem::swap(&mut inner.settings, &mut other.settings);
        std::mem::swap(&mut inner.epoch, &mut other.epoch);
        self.publish(&mut inner);
    }

    /// Saves the session state into `state`, so that another query processor can take over the
    /// session.
    pub fn save(&self, state: &mut SessionState) {
        let inner = self.inner.lock();
        state.settings = inner.settings.values().clone();
        (state.current_user_oid, state.current_user) =
            (inner.current_user.0, inner.current_user.1.to_string());
        state.sequence_values = inner.sequence_values.clone();
        state.last_sequence = inner.last_sequence;
        state.random = Some(inner.random);
        self.temporary.save(state);
    }

    pub fn database(&self) -> String {
        self.database.clone()
    }

    pub fn database_oid(&self) -> Oid {
        self.mailbox.database()
    }

    pub fn lock_handle(&self, client: &Arc<locks::Client>) -> &Arc<locks::Handle> {
        self.locks.get_or_init(|| {
            let (process_id, database) = (self.mailbox.process_id(), self.database_oid());
            client.handle(locks::Owner { process_id, nonce: rand::random(), database })
        })
    }

    /// The session's handle to the row and table lock service, if some of its lock requests are
    /// still in flight.
    pub fn unsettled_locks(&self) -> Option<&Arc<locks::Handle>> {
        self.locks.get().filter(|handle| !handle.is_settled())
    }

    pub fn mailbox(&self) -> &Arc<Mailbox> {
        &self.mailbox
    }

    /// The role that logged in, unless SET SESSION AUTHORIZATION has chosen another.
    pub fn session_user(&self) -> Oid {
        self.with_settings(|settings| settings.get(SESSION_USER_OID)?.parse().ok())
            .unwrap_or(self.login)
    }

    pub fn login(&self) -> Oid {
        self.login
    }

    pub fn server(&self) -> Option<ServerInfo> {
        self.server
    }

    pub fn spill_quota(&self, on_close: Box<dyn Fn(u64) + Send + Sync>) -> SpillQuota {
        let kibibytes = self.with_settings(|settings| settings.integer("temp_file_limit"));
        SpillQuota {
            limit_bytes: u64::try_from(kibibytes).map_or(u64::MAX, |limit| limit << 10),
            used_bytes: Arc::clone(&self.spilled_bytes),
            on_close,
        }
    }

    pub fn current_user(&self) -> (Oid, Arc<str>) {
        self.inner.lock().current_user.clone()
    }

    /// Updates the settings that show whether the cluster is a standby. Must be called between
    /// transactions.
    pub fn set_standby(&self, is_standby: bool) {
        self.change(|inner| inner.settings.set_standby(is_standby));
    }

    pub fn may_retry(&self) -> bool {
        self.may_retry.load(Ordering::Relaxed)
    }

    pub(super) fn final_effects(&self) -> u64 {
        self.final_effects.load(Ordering::Relaxed)
    }

    pub(super) fn count_final_effect(&self) {
        self.final_effects.fetch_add(1, Ordering::Relaxed);
    }

    pub fn set_may_retry(&self, may_retry: bool) {
        self.may_retry.store(may_retry, Ordering::Relaxed);
    }

    /// Creates the state of the session's next transaction, which from now on logs the changes of
    /// settings.
    pub fn begin_transaction(&self, started_at: i64, modes: (bool, bool)) -> Arc<TransactionState> {
        let timeout = Some(Arc::clone(&self.transaction_timeout));
        let state = TransactionState::new(started_at, modes, timeout);
        // Some statements change settings before they open their block.
        if let Some(earlier) = self.inner.lock().transaction.replace(Arc::clone(&state)) {
            *state.setting_changes.lock() = std::mem::take(&mut earlier.setting_changes.lock());
        }
        state
    }

    /// As [`SessionCell::set`], for the current role.
    pub fn set_current_user(&self, oid: Oid, name: &str, local: bool) {
        self.change(|inner| inner.set(Assignment::Role(oid, name.into()), local));
    }

    pub fn with_settings<T>(&self, read: impl FnOnce(&Settings) -> T) -> T {
        read(&self.inner.lock().settings)
    }

    /// Changes whenever a setting changes.
    pub fn settings_epoch(&self) -> u64 {
        self.inner.lock().epoch
    }

    /// The current role, cached until a setting, the role or the catalog changes. On a cache miss
    /// the role's name is read from the catalog, because the role may have been renamed.
    pub fn current_role(&self, catalog: &Arc<Catalog>) -> CurrentRole {
        let mut inner = self.inner.lock();
        let (epoch, oid) = (inner.epoch, inner.current_user.0);
        if let Some(known) = &inner.resolved_role {
            let same_catalog = std::ptr::eq(known.catalog.as_ptr(), Arc::as_ptr(catalog));
            if known.epoch == epoch && known.role.oid == oid && same_catalog {
                return known.role.clone();
            }
        }
        let name: Arc<str> = catalog::scope::role_name(catalog, oid).into();
        let setting = inner.settings.get("search_path").unwrap_or_default();
        let search_path = search_path::resolve(setting, catalog, (oid, &name));
        let role = CurrentRole { oid, name, search_path };
        let catalog = Arc::downgrade(catalog);
        inner.resolved_role = Some(ResolvedRole { epoch, catalog, role: role.clone() });
        role
    }

    /// The planner's cost parameters, cached until a setting changes.
    pub fn cost_settings(&self) -> cost::Settings {
        let mut inner = self.inner.lock();
        let epoch = inner.epoch;
        match inner.cost_settings {
            Some((known, settings)) if known == epoch => settings,
            _ => {
                let text = |name: &str| inner.settings.get(name).map(str::to_owned);
                let settings = cost::Settings::read(&text);
                inner.cost_settings = Some((epoch, settings));
                settings
            }
        }
    }

    /// Sets a parameter to a value that the caller has validated. A rollback undoes the change. If
    /// `local` is set, a commit undoes it too.
    pub fn set(&self, name: &str, value: Option<String>, local: bool) {
        if name == crate::settings::SEED.name {
            return value.iter().flat_map(|seed| seed.parse()).for_each(|seed| self.set_seed(seed));
        }
        self.change(|inner| {
            // Changing a `default_transaction_*` setting must not affect the open transaction. So
            // first fix the matching `transaction_*` setting at its current value, as SET LOCAL
            // would. SHOW then reports that value until the transaction ends.
            if let Some(mode) = mode_defaulted_by(name) {
                let current = inner.settings.get(mode).map(str::to_owned);
                inner.set(Assignment::Setting(mode.to_owned(), current), true);
            }
            inner.set(Assignment::Setting(name.to_owned(), value), local);
        });
    }

    /// As [`SessionCell::set`], for a value that the client chose. Fails with 53200 if the session's
    /// role may not keep it.
    pub fn set_within_limits(&self, name: &str, value: String, local: bool) -> SqlResult<()> {
        {
            let inner = &mut *self.inner.lock();
            let new = value_bytes(name, Some(&value));
            let old = value_bytes(name, inner.settings.values().get(name));
            // A superuser must be able to raise the limit.
            if name != "quorate.max_role_memory" {
                // The old value moves to the undo log, which also copies a value that outlasts
                // COMMIT. What the settings shrink by is therefore not growth of the log.
                let logged = size_of::<Change>() + old.min(new) + if local { 0 } else { new };
                let undo_bytes = inner.undo_bytes() + logged;
                inner.undo_charge.resize(coarse(undo_bytes))?;
                let settings_bytes = inner.settings.bytes() + new.saturating_sub(old);
                inner.settings_charge.resize(coarse(settings_bytes))?;
            }
        }
        self.set(name, Some(value), local);
        Ok(())
    }

    /// Sets a validated parameter without an undo record. Returns the previous value, which the
    /// caller must restore.
    pub fn put_setting(&self, name: &str, value: Option<String>) -> Option<String> {
        self.change(|inner| inner.settings.put(name, value))
    }

    /// Restores the setting `name` when a function with a SET clause returns. If the function ran
    /// SET LOCAL on that setting, the change is undone too, but a plain SET stays in effect. `mark`
    /// is the position in the undo log at the function's start.
    pub fn restore_setting(&self, name: &str, before: Option<String>, mark: usize) {
        let is_same = |change: &Change| matches!(&change.before, Assignment::Setting(other, _) if other == name);
        self.change(|inner| {
            let changes = inner.take_changes(mark, is_same);
            let after_commit = changes.into_iter().rev().find_map(|change| change.after_commit);
            inner.settings.put(name, before);
            if let Some(assignment) = after_commit {
                inner.set(assignment, false);
            }
        });
    }

    /// The number of setting changes so far in this transaction. Passing it to
    /// [`SessionCell::undo_settings`] later undoes the changes made in between.
    pub fn setting_mark(&self) -> usize {
        self.inner.lock().transaction.as_ref().map_or(0, |open| open.setting_changes.lock().mark())
    }

    /// Undoes the setting changes made after `mark`.
    pub fn undo_settings(&self, mark: usize) {
        self.change(|inner| {
            for change in inner.take_changes(mark, |_| true).into_iter().rev() {
                inner.assign(change.before);
            }
        });
    }

    /// Sets the channel on which functions send requests to the connection task.
    pub fn set_requester(&self, requester: Requester) {
        *self.requester.lock() = Some(requester);
    }

    pub fn requester(&self) -> Option<Requester> {
        self.requester.lock().clone()
    }

    pub fn set_changed(&self, changed: FunctionChange) {
        self.change(|inner| {
            inner.changed.0 += 1;
            inner.changed.1 = Some(changed);
        });
    }

    /// How often a statement inside a function has replaced the session's catalog or transaction,
    /// for example by DDL or COMMIT.
    pub fn change_epoch(&self) -> u64 {
        self.inner.lock().changed.0
    }

    /// Identifies the state of the settings and of [`SessionCell::change_epoch`], and is read without
    /// a lock. An epoch recurs only if [`SessionCell::swap_settings`] restores its state.
    #[inline]
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Acquire)
    }

    pub fn cursor_uses(&self) -> u64 {
        self.cursor_uses.load(Ordering::Relaxed)
    }

    /// Counts one use of a cursor, and returns its number.
    pub fn count_cursor_use(&self) -> u64 {
        self.cursor_uses.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub fn changed(&self) -> (u64, Option<FunctionChange>) {
        self.inner.lock().changed.clone()
    }

    /// Reverts settings at the end of a transaction. SET LOCAL changes are always undone, and other
    /// changes are undone unless the transaction `committed`. Also closes its large objects.
    pub fn transaction_ended(&self, committed: bool) {
        self.large_objects.close_all();
        self.advisory_counts.clear();
        self.forced_draws.clear();
        self.resources.transaction_ended();
        let held = self.inner.lock().held_notice.take_if(|_| committed || !self.may_retry());
        held.into_iter().for_each(|notice| self.notices.push(notice));
        self.change(|inner| {
            inner.changed.1 = None;
            (inner.prepared, inner.cursors) = (Vec::new(), Vec::new());
            inner.settings.formats().sent_tids.transaction_ended();
            let undo = inner.take_changes(0, |_| true);
            inner.transaction = None;
            // Undo all setting changes of the transaction. If it committed, then reapply in order
            // those that were not SET LOCAL.
            let mut kept = Vec::new();
            for entry in undo.into_iter().rev() {
                inner.assign(entry.before);
                kept.extend(entry.after_commit.filter(|_| committed));
            }
            for assignment in kept.into_iter().rev() {
                inner.assign(assignment);
            }
        });
    }

    pub fn notice(&self, notice: SqlError) {
        if self.with_settings(|settings| settings.shows(notice.fields().severity)) {
            self.notices.push(notice);
        }
    }

    /// Raises a notice that a second run of the statement would not raise again. A retry discards
    /// the unsent notices, so this one is held until no retry can follow.
    pub fn notice_despite_retries(&self, notice: SqlError) {
        match self.may_retry() {
            true => self.inner.lock().held_notice = Some(notice),
            false => self.notices.push(notice),
        }
    }

    pub fn sequence_used(&self, sequence: Oid, value: i64) {
        let mut inner = self.inner.lock();
        inner.sequence_values.insert(sequence, value);
        inner.last_sequence = Some(sequence);
        inner.sequence_changes += 1;
    }

    pub fn drawn_values(&self) -> DrawnValues {
        let inner = self.inner.lock();
        let values = inner.sequence_values.iter().map(|(oid, value)| (*oid, *value)).collect();
        DrawnValues {
            random: inner.random,
            values,
            last: inner.last_sequence,
            changes: inner.sequence_changes,
        }
    }

    /// Makes `currval`, `lastval` and `random()` return what they would have at `mark`.
    pub fn restore_drawn_values(&self, mark: &DrawnValues) {
        let mut inner = self.inner.lock();
        inner.random = mark.random;
        if inner.sequence_changes != mark.changes {
            inner.sequence_values = mark.values.iter().copied().collect();
            inner.last_sequence = mark.last;
            inner.sequence_changes += 1;
        }
    }

    pub fn sequence_value(&self, sequence: Oid) -> Option<i64> {
        self.inner.lock().sequence_values.get(&sequence).copied()
    }

    /// Returns how many times the session's `currval` and `lastval` state has changed. `changes` is
    /// the count that the caller saw last. If the two counts differ, the state is returned too.
    pub fn sequences_since(&self, changes: u64) -> (u64, Option<SequenceValues>) {
        let inner = self.inner.lock();
        let changed = inner.sequence_changes != changes;
        let values = changed.then(|| (inner.sequence_values.clone(), inner.last_sequence));
        (inner.sequence_changes, values)
    }

    /// The sequence that `lastval` reads.
    pub fn last_sequence(&self) -> Option<Oid> {
        self.inner.lock().last_sequence
    }

    pub fn forget_sequences(&self) {
        let mut inner = self.inner.lock();
        inner.sequence_values.clear();
        inner.sequence_changes += 1;
        inner.last_sequence = None;
    }

    /// The next value of `random()`: xorshift64*, which is fast and not cryptographically secure.
    pub fn random(&self) -> u64 {
        let mut inner = self.inner.lock();
        let mut x = inner.random;
        x ^= x >> 12;
        x ^= x << 25;
        x ^= x >> 27;
        inner.random = x;
        x.wrapping_mul(0x2545_F491_4F6C_DD1D)
    }

    pub fn random_state(&self) -> u64 {
        self.inner.lock().random
    }

    pub fn set_seed(&self, seed: f64) {
        self.inner.lock().random = seed.to_bits() | 1;
    }

    pub fn set_prepared_rows(&self, rows: Vec<PreparedRow>) {
        self.inner.lock().prepared = rows;
    }

    pub fn prepared_rows(&self) -> Vec<PreparedRow> {
        self.inner.lock().prepared.clone()
    }

    pub fn set_cursor_rows(&self, rows: Vec<CursorRow>) {
        self.inner.lock().cursors = rows;
    }

    /// Records a cursor's current row. `None` means that the cursor is closed.
    pub fn set_cursor_position(&self, cursor: &str, cursor_position: Option<CursorPosition>) {
        let cursor_positions = &mut self.inner.lock().cursor_positions;
        match cursor_position {
            Some(cursor_position) => {
                drop(cursor_positions.insert(cursor.to_owned(), cursor_position))
            }
            None => drop(cursor_positions.remove(cursor)),
        }
    }

    pub fn cursor_position(&self, cursor: &str) -> Option<CursorPosition> {
        self.inner.lock().cursor_positions.get(cursor).cloned()
    }

    pub fn cursor_rows(&self) -> Vec<CursorRow> {
        self.inner.lock().cursors.clone()
    }

    /// The settings to report to the client in ParameterStatus messages, because their values
    /// differ from those last sent. `None` if no setting has changed since the last call.
    pub fn take_reports(&self) -> Option<Vec<(&'static str, String)>> {
        let mut inner = self.inner.lock();
        let epoch = inner.epoch;
        let mut changed = Vec::new();
        if inner.reported_epoch.replace(epoch) == Some(epoch) {
            return None;
        }
        for name in REPORTED {
            let value = inner.settings.get(name).unwrap_or_default();
            if inner.reported.get(name).is_none_or(|reported| reported != value) {
                let value = value.to_owned();
                inner.reported.insert(name, value.clone());
                changed.push((*name, value));
            }
        }
        Some(changed)
    }

    /// Records the current values of the ParameterStatus settings as already sent to the client.
    /// Call this for a session taken over from another query processor, which has already sent
    /// them.
    pub fn assume_reported(&self) {
        self.take_reports();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cell() -> SessionCell {
        let state = SessionState::new(1, "postgres".to_owned(), "admin".to_owned(), 10);
        let resources = crate::admission::Admission::new(None, usize::MAX).register(10, true);
        SessionCell::new(&state, true, Mailbox::new(1, 5), resources)
    }

    fn shown(cell: &SessionCell) -> String {
        cell.with_settings(|settings| settings.show("work_mem").expect("known"))
    }

    #[test]
    fn set_local_ends_at_commit_and_set_is_undone_by_rollback() {
        let cell = cell();
        cell.set("work_mem", Some("1024".to_owned()), false);
        cell.set("work_mem", Some("2048".to_owned()), true);
        assert_eq!(shown(&cell), "2MB");
        cell.transaction_ended(true);
        assert_eq!(shown(&cell), "1MB");
        cell.set("work_mem", Some("4096".to_owned()), false);
        cell.transaction_ended(false);
        assert_eq!(shown(&cell), "1MB");
    }

    #[test]
    fn cached_settings_version_stays_current_after_each_settings_change() {
        let cell = cell();
        let value = || Some("1024".to_owned());
        let changes: [&dyn Fn(); 7] = [
            &|| cell.set("work_mem", value(), false),
            &|| cell.undo_settings(0),
            &|| drop(cell.put_setting("work_mem", value())),
            &|| cell.restore_setting("work_mem", None, 0),
            &|| cell.set("work_mem", value(), true),
            &|| cell.transaction_ended(true),
            &|| cell.set_standby(true),
        ];
        assert_eq!(cell.epoch(), cell.settings_epoch());
        for change in changes {
            change();
            assert_eq!(cell.epoch(), cell.settings_epoch());
        }
    }

    #[test]
    fn epoch_recurs_only_with_its_settings() {
        let cell = cell();
        let (mut other, outer) = (cell.save_settings(), shown(&cell));
        cell.put_setting("work_mem", Some("1024".to_owned()));
        let epochs = [other.epoch, cell.epoch()];
        cell.swap_settings(&mut other);
        assert_eq!(([cell.epoch(), other.epoch], shown(&cell)), (epochs, outer));
        cell.put_setting("work_mem", Some("2048".to_owned()));
        assert!(!epochs.contains(&cell.epoch()));
    }

    #[test]
    fn parameter_status_is_reported_once_per_change() {
        let cell = cell();
        assert_eq!(cell.take_reports().unwrap_or_default().len(), REPORTED.len());
        assert!(cell.take_reports().unwrap_or_default().is_empty());
        cell.set("application_name", Some("x".to_owned()), false);
        assert_eq!(cell.take_reports().unwrap_or_default(), [("application_name", "x".to_owned())]);
    }
}
