//! Foreign key checks and referential actions.
//!
//! A statement queues this work as it writes rows, and runs it at its end. The actions on child
//! rows (CASCADE, SET NULL, SET DEFAULT) run first and may queue more work. The checks follow: each
//! new child row must have a parent, and no removed parent may have children. RESTRICT is never
//! deferred. Checking a child row also registers a key share conflict check on its parent, so that
//! a concurrent transaction cannot remove the parent.
//!
//! An action runs as the owner of the referencing table, and so do its BEFORE triggers. Its AFTER
//! triggers are queued, and run as the statement's role.

mod children;
mod prefetch;
pub mod unchecked;
mod user_code;
mod values;

use std::cell::RefCell;
use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use catalog::{ConstraintKind, ForeignKey, ReferentialAction, Relation};
use planner::plan::{IncomingKey, OutgoingKey, Target};
use protocol::transaction::{Check, ConflictClass};
use types::{Datum, Oid, Row, SqlError, SqlResult, compare, sqlstate};

use self::children::{Children, Purpose, find_children, has_children, lock_children};
use self::values::convert;
use super::partitions::Writers;
use super::prefetch::{KEYS, RANGES, deferred_exclusions};
use super::triggers::{self, Event, TriggerQueue};
use super::{errors, exclusion, partitions};
use crate::context::internal;
use crate::environment::{CheckedRows, DeferredCheck, Environment};
use crate::evaluate::{Scope, evaluate};
use crate::keys::{FastMap, HashKey, KeySet};
use crate::locking::{self, Mode};
use crate::rows::{RowCodec, split_entry};

/// The maximum number of rows that referential actions may change in one statement. It stops
/// endless cascades.
const MAXIMUM_ACTIONS: u64 = 10_000_000;

/// The constraint checks, referential actions and triggers queued for the end of a statement.
#[derive(Default)]
pub struct EventQueue {
    /// The queued checks that a referenced row exists. They run, and lock their parents, in the
    /// order of the child rows and then of the constraints.
    parents: Vec<ParentCheck>,
    /// The position in `parents` by foreign key and referenced value. Child rows that reference the
    /// same value share one check.
    parent_positions: FastMap<Oid, std::collections::HashMap<HashKey, usize>>,
    changes: VecDeque<ParentChange>,
    /// The changes of referenced rows that need a NO ACTION check. These checks run after all
    /// referential actions.
    last: Vec<ParentChange>,
    /// Rows to recheck against deferrable unique or exclusion constraints, which they may have
    /// violated when written.
    rows: Vec<DeferredCheck>,
    actions: u64,
    /// The pending AFTER triggers.
    pub(crate) triggers: TriggerQueue,
}

struct ParentCheck {
    key: Arc<OutgoingKey>,
    child: Arc<Relation>,
    values: Row,
    row_key: Bytes,
    rows: CheckedRows,
}

/// The deletion or update of a referenced key.
pub struct ParentChange {
    pub key: Arc<IncomingKey>,
    pub parent: Arc<Relation>,
    /// The old values of the referenced columns, in the order of the foreign key's columns.
    pub old: Row,
    pub new: Option<Row>,
}

fn foreign_key(kind: &ConstraintKind) -> SqlResult<&ForeignKey> {
    match kind {
        ConstraintKind::ForeignKey(key) => Ok(key),
        _ => Err(internal("constraint is not a foreign key")),
    }
}

fn is_deferred(env: &dyn Environment, constraint: &catalog::Constraint) -> bool {
    constraint.deferrable && env.is_deferred(constraint.oid, constraint.initially_deferred)
}

impl EventQueue {
    /// Queues a row to be rechecked at the end of the statement.
    pub(super) fn recheck_later(&mut self, row: DeferredCheck) {
        self.rows.push(row);
    }

    /// Queues the check that a written child row has a parent.
    pub(super) fn check_parent(
        &mut self,
        env: &dyn Environment,
        key: &Arc<OutgoingKey>,
        child: &Arc<Relation>,
        row: &[Datum],
        row_key: &Bytes,
    ) -> SqlResult<()> {
        let values: Row = key
            .columns
            .iter()
            .map(|&column| row.get(column).cloned().unwrap_or_default())
            .collect();
        let nulls = values.iter().filter(|value| value.is_null()).count();
        if nulls == values.len() {
            return Ok(());
        }
        if nulls > 0 {
            if !foreign_key(&key.constraint.kind)?.match_full {
                return Ok(());
            }
            let mut error = missing_parent(env, child, key);
            error =
                error.detail("MATCH FULL does not allow mixing of null and nonnull key values.");
            return Err(error);
        }
        if is_deferred(env, &key.constraint) {
            return env.defer(DeferredCheck {
                constraint: key.constraint.oid,
                child: child.oid,
                values,
                row_key: row_key.clone(),
                rows: CheckedRows::One,
                trigger: None,
                group: None,
            });
        }
        let positions = self.parent_positions.entry(key.constraint.oid).or_default();
        match positions.entry(HashKey::new(values)) {
            Entry::Occupied(known) => self.parents[*known.get()].rows = CheckedRows::Written,
            Entry::Vacant(new) => {
                let values = new.key().values.clone();
                new.insert(self.parents.len());
                let (key, child, row_key) = (Arc::clone(key), Arc::clone(child), row_key.clone());
                self.parents.push(ParentCheck {
                    key,
                    child,
                    values,
                    row_key,
                    rows: CheckedRows::One,
                });
            }
        }
        Ok(())
    }

    /// Whether the next entry in the queue concerns the same removed or updated parent key as
    /// `change`, but through a different foreign key on the same child columns. If so, a NO ACTION
    /// check for `change` must not be postponed, because the actions of the two foreign keys must
    /// run in the order in which the keys were created.
    fn next_is_same_change(&self, change: &ParentChange) -> bool {
        self.changes.front().is_some_and(|next| {
            let (own, other) = (&change.key, &next.key);
            own.constraint.oid != other.constraint.oid
                && (own.child.oid, &own.child_columns) == (other.child.oid, &other.child_columns)
                && change.old.iter().zip(&next.old).all(|(left, right)| compare::equal(left, right))
        })
    }

    fn count_action(&mut self) -> SqlResult<()> {
        self.actions += 1;
        if self.actions > MAXIMUM_ACTIONS {
            let message = "too many cascading foreign key actions";
            return Err(SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, message));
        }
        Ok(())
    }

    /// Queues the action for a parent row that was deleted or whose key changed.
    pub(super) fn parent_changed(&mut self, change: ParentChange) {
        self.changes.push_back(change);
    }
}

/// Runs all queued actions, checks and AFTER triggers. Afterwards only deferred constraints can be
/// violated.
pub fn run_events(env: &dyn Environment, queue: &RefCell<EventQueue>) -> SqlResult<()> {
    // The number of queued changes whose child rows have been prefetched.
    let mut prefetched: usize = 0;
    loop {
        env.check_interrupts()?;
        if prefetched == 0 && queue.borrow().changes.len() > 1 {
            let changes = &queue.borrow().changes;
            prefetched = changes.len().min(RANGES.get());
            let acts = |change: &&ParentChange| {
                action_of(change).is_ok_and(|action| action != ReferentialAction::NoAction)
            };
            prefetch::children(env, changes.iter().take(prefetched).filter(acts))?;
        }
        let change = queue.borrow_mut().changes.pop_front();
        if let Some(change) = change {
            prefetched = prefetched.saturating_sub(1);
            run_action(env, queue, change)?;
            continue;
        }
        let parents = std::mem::take(&mut queue.borrow_mut().parents);
        queue.borrow_mut().parent_positions.clear();
        let last = std::mem::take(&mut queue.borrow_mut().last);
        let rows = std::mem::take(&mut queue.borrow_mut().rows);
        if parents.is_empty() && last.is_empty() && rows.is_empty() {
            let pending = std::mem::take(&mut queue.borrow_mut().triggers);
            return match pending.is_empty() {
                true => Ok(()),
                false => triggers::after_statement(env, pending),
            };
        }
        for batch in parents.chunks(KEYS.get()) {
            if batch.len() > 1 {
                prefetch::parents(env, batch)?;
            }
            let require = |check: &ParentCheck| {
                let rows = (check.rows, &check.row_key);
                require_parent(env, &check.child, &check.key, &check.values, rows)
            };
            locking::lock_together(env, || batch.iter().try_for_each(require))?;
        }
        for changes in last.chunks(RANGES.get()) {
            if changes.len() > 1 {
                prefetch::children(env, changes.iter())?;
            }
            changes.iter().try_for_each(|change| run_no_action(env, change))?;
        }
        for checks in rows.chunks(KEYS.get()) {
            deferred_exclusions(env, checks)?;
            checks.iter().try_for_each(|check| run_deferred(env, check))?;
        }
    }
}

fn action_of(change: &ParentChange) -> SqlResult<ReferentialAction> {
    let key = foreign_key(&change.key.constraint.kind)?;
    Ok(if change.new.is_some() { key.on_update } else { key.on_delete })
}

fn run_action(
    env: &dyn Environment,
    queue: &RefCell<EventQueue>,
    change: ParentChange,
) -> SqlResult<()> {
    let action = action_of(&change)?;
    if action == ReferentialAction::Restrict {
        return require_no_children(env, &change);
    }
    if action == ReferentialAction::NoAction {
        if queue.borrow().next_is_same_change(&change) {
            return run_no_action(env, &change);
        }
        queue.borrow_mut().last.push(change);
        return Ok(());
    }
    let deletes = action == ReferentialAction::Cascade && change.new.is_none();
    let purpose = if deletes { Purpose::Delete } else { Purpose::Update };
    let children = lock_children(env, &change, purpose)?;
    // Run the referential action as a statement on the table that declares the foreign key, even if
    // the affected rows are in its partitions.
    let table = named_child(env, &change.key)?;
    if children.is_empty() && table.triggers.is_empty() {
        return Ok(());
    }
    let target = env.target(table.oid)?;
    if env.runs_as(table.owner) || !user_code::may_run(env, &target, &change.key.child, deletes)? {
        change_children(env, queue, &change, &target, children)?;
    } else {
        // Only the statement's own environment can restart it after a wait for a table lock.
        env.touch(&table)?;
        if !children.is_empty() {
            env.touch(&change.key.child)?;
        }
        let mut children = children;
        env.run_as(table.owner, &mut |owner| {
            change_children(owner, queue, &change, &target, std::mem::take(&mut children))
        })?;
    }
    if action == ReferentialAction::SetDefault {
        // After SET DEFAULT, the default may equal the parent key that was just removed. So queue a
        // final check that no child row still references that key.
        queue.borrow_mut().last.push(change);
    }
    Ok(())
}

/// Deletes or updates the locked `children` of a changed parent row. `target` is the table that
/// declares the foreign key.
fn change_children(
    env: &dyn Environment,
    queue: &RefCell<EventQueue>,
    change: &ParentChange,
    target: &Target,
    children: Children,
) -> SqlResult<()> {
    let action = action_of(change)?;
    let deletes = action == ReferentialAction::Cascade && change.new.is_none();
    let writers = Writers::new(env, move || Scope::detached(env, &[], &[]), target, queue)?;
    let assigned = assigned_columns(change, &target.relation)?;
    let numbers: Vec<i16> = assigned.iter().map(|(_, column)| column.number).collect();
    writers.table.begin_statement(if deletes { Event::Delete } else { Event::Update }, &numbers)?;
    for child in children.into_rows() {
        let (row_key, old) = child?;
        queue.borrow_mut().count_action()?;
        let destination = writers.of_key(&row_key)?;
        let old = destination.to_table_row(old);
        if deletes {
            writers.delete(&row_key, &old)?;
            continue;
        }
        let mut new = old.clone();
        for &(part, column) in &assigned {
            let position = column.number as usize - 1;
            let default = target.defaults.iter().find(|known| known.0 == position);
            new[position] = match (action, &change.new, default) {
                (ReferentialAction::Cascade, Some(values), _) => {
                    let source = &change.parent.columns[change.key.columns[part]];
                    values::assigned(env, &values[part], source, column)?
                }
                (ReferentialAction::SetDefault, _, Some((_, default))) => {
                    evaluate(default, &[], &Scope::detached(env, &[], &[]))?
                }
                _ => Datum::Null,
            };
            if new[position].is_null() && env.base_type(column.type_oid) != column.type_oid {
                env.check_domain(column.type_oid, &Datum::Null)?;
            }
        }
        writers.update(&destination, &row_key, (&old[..], new), &[], &|_| Ok(()))?;
    }
    Ok(())
}

/// Returns the columns of `table` that a referential action such as SET NULL assigns, each with its
/// position in the foreign key.
fn assigned_columns<'t>(
    change: &ParentChange,
    table: &'t Relation,
) -> SqlResult<Vec<(usize, &'t catalog::Column)>> {
    let listed = &foreign_key(&change.key.constraint.kind)?.delete_set_columns;
    let mut columns = Vec::new();
    for (part, &position) in change.key.child_columns.iter().enumerate() {
        let own = &change.key.child.columns[position];
        if change.new.is_some() || listed.is_empty() || listed.contains(&own.number) {
            let column = table.column(&own.name);
            columns.push((
                part,
                column.ok_or_else(|| internal("a partition has its own key column"))?,
            ));
        }
    }
    Ok(columns)
}

fn require_no_children(env: &dyn Environment, change: &ParentChange) -> SqlResult<()> {
    match lock_children(env, change, Purpose::Probe)?.is_empty() {
        true => Ok(()),
        false => Err(still_referenced(env, change)?),
    }
}

fn run_no_action(env: &dyn Environment, change: &ParentChange) -> SqlResult<()> {
    if is_deferred(env, &change.key.constraint) && !change.parent.is_temporary() {
        env.note_passed_check(change.key.constraint.oid);
    }
    // The check passes if another parent row now has the same key.
    let key = foreign_key(&change.key.constraint.kind)?;
    let place = change.parent.indexes.iter().position(|index| index.oid == key.parent_index);
    if let Some(place) = place {
        let codec = RowCodec::cached(&change.parent)?;
        let mut values = Vec::with_capacity(change.old.len());
        for attribute in codec.index(place)?.attributes.iter().flatten() {
            let at = change.key.columns.iter().position(|column| column == attribute);
            values.extend(at.and_then(|at| change.old.get(at)).cloned());
        }
        if env.get_stored(&codec.unique_key(place, &values)?, true)?.is_some() {
            return Ok(());
        }
    }
    if !is_deferred(env, &change.key.constraint) {
        return require_no_children(env, change);
    }
    let target = env.target(change.key.child.oid)?;
    let outgoing = target
        .outgoing
        .iter()
        .find(|outgoing| outgoing.constraint.oid == change.key.constraint.oid)
        .ok_or_else(|| internal("foreign key not found on the referencing table"))?;
    // Defer one check for each distinct key value among the child rows. There can be several values
    // for one parent row if the child columns have a different type than the parent columns.
    let mut deferred = KeySet::default();
    for child in find_children(env, change, Purpose::Check)?.into_rows() {
        let (row_key, row) = child?;
        let values: Row = outgoing
            .columns
            .iter()
            .map(|&column| row.get(column).cloned().unwrap_or_default())
            .collect();
        if deferred.insert(HashKey::new(values.clone())) {
            env.defer(DeferredCheck {
                constraint: change.key.constraint.oid,
                child: change.key.child.oid,
                values,
                row_key,
                rows: CheckedRows::All,
                trigger: None,
                group: None,
            })?;
        }
    }
    Ok(())
}

/// Runs deferred constraint checks and triggers in order.
pub fn run_all_deferred(env: &dyn Environment, checks: &[DeferredCheck]) -> SqlResult<()> {
    // Lock the groups of exclusion constraints in key order, so that commits cannot deadlock.
    let groups: BTreeSet<&Bytes> = checks.iter().flat_map(|check| &check.group).collect();
    if let Some(locks) = locking::for_writes(env).filter(|_| !groups.is_empty()) {
        locks.lock_keys(&groups.into_iter().cloned().collect::<Vec<_>>(), Mode::KeyWrite)?;
    }
    for checks in checks.chunks(KEYS.get()) {
        if checks.len() > 1 {
            prefetch::deferred_parents(env, checks)?;
            deferred_exclusions(env, checks)?;
        }
        let run_one = if env.is_read_only() { run_deferred_read_only } else { run_deferred };
        let run =
            |checks: &[DeferredCheck]| checks.iter().try_for_each(|check| run_one(env, check));
        if checks.len() > 1 && checks.iter().all(|check| check.trigger.is_none()) {
            locking::lock_together(env, || run(checks))?;
        } else {
            run(checks)?;
        }
    }
    Ok(())
}

/// Runs a deferred constraint check or trigger.
pub fn run_deferred(env: &dyn Environment, check: &DeferredCheck) -> SqlResult<()> {
    let target = env.target(check.child)?;
    if let Some(pending) = &check.trigger {
        return triggers::run_deferred(env, &target.relation, check.constraint, pending);
    }
    let mut exclusions = target.exclusions.iter();
    if let Some(found) = exclusions.find(|known| known.constraint == check.constraint) {
        return exclusion::run_deferred(env, &target, found, check);
    }
    let Some(key) =
        target.outgoing.iter().find(|outgoing| outgoing.constraint.oid == check.constraint)
    else {
        // There is nothing to check: the constraint was dropped after the check was queued.
        return Ok(());
    };
    let rows = (check.rows, &check.row_key);
    // In locking mode, skip the check if a cheap search shows that no child row to be checked still
    // has these key values. Locking the parent row could otherwise wait or deadlock needlessly.
    if locking::for_writes(env).is_some()
        && children::is_obsolete(env, &target.relation, &key.columns, &check.values, rows)?
    {
        return Ok(());
    }
    require_parent(env, &target.relation, key, &check.values, rows)
}

/// Like [`run_deferred`], but a foreign key check that is still needed fails, because it locks a row.
fn run_deferred_read_only(env: &dyn Environment, check: &DeferredCheck) -> SqlResult<()> {
    let target = env.target(check.child)?;
    let key = target.outgoing.iter().find(|outgoing| outgoing.constraint.oid == check.constraint);
    let Some(key) = key.filter(|key| !key.parent.is_temporary()) else {
        return run_deferred(env, check);
    };
    let rows = (check.rows, &check.row_key);
    let is_needed = check.rows == CheckedRows::All
        || has_children(env, &target.relation, &key.columns, &check.values, rows)?;
    if is_needed { Err(read_only_check()) } else { Ok(()) }
}

/// The error of a deferred check in a transaction that was made read-only after its writes.
pub fn read_only_check() -> SqlError {
    let message = "cannot execute SELECT FOR KEY SHARE in a read-only transaction";
    SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, message)
}

/// Fails if no parent row has the key `values` and one of the child `rows` still references that
/// key.
fn require_parent(
    env: &dyn Environment,
    child: &Arc<Relation>,
    key: &OutgoingKey,
    values: &[Datum],
    rows: (CheckedRows, &Bytes),
) -> SqlResult<()> {
    if mark_parent(env, child, key, values)?
        || !has_children(env, child, &key.columns, values, rows)?
    {
        return Ok(());
    }
    // In locking mode, look for the parent row again among the latest commits before failing.
    // Another transaction may have committed the parent after this statement began, and locking the
    // parent's key does not make a newly inserted row visible.
    if let Some(locks) = locking::for_writes(env)
        && locks.refresh_latest()?
        && mark_parent(env, child, key, values)?
    {
        return Ok(());
    }
    Err(absent_parent(env, child, key, values)?)
}

/// Looks up the row that a foreign key references, and returns whether it exists. If it exists,
/// this also registers a conflict check like that of FOR KEY SHARE, so that a concurrent
/// transaction cannot remove the row.
fn mark_parent(
    env: &dyn Environment,
    child: &Relation,
    key: &OutgoingKey,
    values: &[Datum],
) -> SqlResult<bool> {
    let Some(values) = &parent_values(env, child, key, values) else { return Ok(false) };
    match holder_of_key(env, key, values)? {
        Some((parent, index)) => mark_in(env, &parent, index, values),
        None => Ok(false),
    }
}

/// Converts the `values` of a child row to the types of the referenced columns. Returns `None` if no
/// parent can have them.
fn parent_values(
    env: &dyn Environment,
    child: &Relation,
    key: &OutgoingKey,
    values: &[Datum],
) -> Option<Row> {
    let columns = key.columns.iter().zip(&key.parent.indexes[key.parent_index].columns);
    let converted = columns.zip(values).map(|((own, referenced), value)| {
        let catalog::IndexKey::Column(number) = referenced.key else { return None };
        convert(
            env,
            value,
            child.columns[*own].type_oid,
            key.parent.column_by_number(number)?.type_oid,
        )
    });
    converted.collect()
}

/// The table or partition that would store the referenced row, and the position of its unique index.
/// A unique key includes the partition key, so `values` determine the partition.
fn holder_of_key(
    env: &dyn Environment,
    key: &OutgoingKey,
    values: &[Datum],
) -> SqlResult<Option<(Arc<Relation>, usize)>> {
    if !key.parent.is_partitioned() {
        return Ok(Some((Arc::clone(&key.parent), key.parent_index)));
    }
    let target = env.target(key.parent.oid)?;
    let Some(below) = &target.partitions else { return Ok(None) };
    let index = &key.parent.indexes[key.parent_index];
    let mut row = vec![Datum::Null; key.parent.columns.len()];
    for (column, value) in index.columns.iter().zip(values) {
        let catalog::IndexKey::Column(number) = column.key else { return Ok(None) };
        row[number as usize - 1] = value.clone();
    }
    let scope = Scope::detached(env, &[], &[]);
    let partition = match partitions::route(env, &scope, &target, below, &row) {
        Ok(partition) => env.target(partition)?,
        Err(error) if error.sqlstate() == sqlstate::CHECK_VIOLATION => return Ok(None),
        Err(error) => return Err(error),
    };
    match partitions::part_of(env, &key.parent, index.oid, &partition.relation)? {
        Some(own) => Ok(Some((Arc::clone(&partition.relation), own))),
        None => Err(internal("a partition lacks the unique index of its table")),
    }
}

fn mark_in(
    env: &dyn Environment,
    parent: &Arc<Relation>,
    parent_index: usize,
    values: &[Datum],
) -> SqlResult<bool> {
    let codec = RowCodec::cached(parent)?;
    let index = codec.index(parent_index)?;
    let entry_key = codec.unique_key(parent_index, values)?;
    locking::lock_relation(env, parent, Mode::RowShare)?;
    while let Some(value) = env.get_stored(&entry_key, true)? {
        let row_key = match index.primary {
            true => entry_key.clone(),
            false => codec.row_key_from_suffix(split_entry(&value)?.0),
        };
        if locking::lock_key(env, &row_key, Mode::KeyShare)? {
            continue;
        }
        let class = ConflictClass::KeyShare;
        env.check(Check { key: row_key, class })?;
        if !index.primary {
            if let Some(locks) = locking::for_writes(env) {
                locks.note_entry_read(&entry_key);
            }
            env.check(Check { key: entry_key, class })?;
        }
        return Ok(true);
    }
    Ok(false)
}

fn missing_parent(env: &dyn Environment, child: &Relation, key: &OutgoingKey) -> SqlError {
    let mut error = SqlError::new(
        sqlstate::FOREIGN_KEY_VIOLATION,
        format!(
            "insert or update on table \"{}\" violates foreign key constraint \"{}\"",
            child.name, key.constraint.name
        ),
    )
    .constraint(key.constraint.name.as_str());
    errors::name_table(&mut error, env, child);
    error
}

fn absent_parent(
    env: &dyn Environment,
    child: &Relation,
    key: &OutgoingKey,
    values: &[Datum],
) -> SqlResult<SqlError> {
    // List the columns in the error's DETAIL in the order of the foreign key's definition.
    let definition = foreign_key(&key.constraint.kind)?;
    let mut columns = Vec::with_capacity(values.len());
    let mut ordered = Vec::with_capacity(values.len());
    for number in &definition.columns {
        let column = usize::try_from(number - 1).unwrap_or(usize::MAX);
        if let Some(place) = key.columns.iter().position(|&position| position == column) {
            columns.push(column);
            ordered.extend(values.get(place).cloned());
        }
    }
    let text = errors::key_text(env, child, &columns, &ordered)?;
    Ok(missing_parent(env, child, key)
        .detail(format!("{text} is not present in table \"{}\".", key.parent.name)))
}

/// Returns the table that declares the foreign key. This is the referencing table itself, or the
/// partitioned ancestor from which that table inherits the key.
fn named_child(env: &dyn Environment, key: &IncomingKey) -> SqlResult<Arc<Relation>> {
    let (mut child, mut constraint) = (Arc::clone(&key.child), key.constraint.oid);
    loop {
        let Some(of) = &child.partition else { return Ok(child) };
        let Some((_, above)) = of.inherited.iter().find(|(own, _)| *own == constraint) else {
            return Ok(child);
        };
        constraint = *above;
        child = Arc::clone(&env.target(of.parent)?.relation);
    }
}

fn still_referenced(env: &dyn Environment, change: &ParentChange) -> SqlResult<SqlError> {
    let constraint = &change.key.constraint.name;
    let named = named_child(env, &change.key)?;
    let child = &named.name;
    let text = errors::key_text(env, &change.parent, &change.key.columns, &change.old)?;
    let mut error = SqlError::new(
        sqlstate::FOREIGN_KEY_VIOLATION,
        format!(
            "update or delete on table \"{}\" violates foreign key constraint \"{constraint}\" on \
             table \"{child}\"",
            change.parent.name
        ),
    )
    .detail(format!("{text} is still referenced from table \"{child}\"."))
    .constraint(constraint.as_str());
    errors::name_table(&mut error, env, &named);
    Ok(error)
}
