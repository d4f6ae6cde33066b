//! Writes the rows of one table: checks constraints, writes the row and its index entries, and
//! queues foreign key work. The conflict classes are:
//!
//! | change                          | row                    | unique entry     | other entry |
//! | ------------------------------- | ---------------------- | ---------------- | ----------- |
//! | insert                          | exclusive              | exclusive        | unchecked   |
//! | update of no key column         | non-key update         | –                | unchecked   |
//! | update of a unique key's column | exclusive              | exclusive, both  | unchecked   |
//! | update of the primary key       | exclusive, old and new | exclusive        | unchecked   |
//! | delete                          | exclusive              | exclusive        | unchecked   |

pub(crate) mod identical;
mod index_entries;
pub(super) mod large_values;

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use bytes::Bytes;
use catalog::publications::RowChange;
use planner::plan::{IncomingKey, OutgoingKey, Target, TargetIndex};
use protocol::transaction::{ConflictClass, Delta, RowDelta};
use smallvec::SmallVec;
use types::{Datum, Row, SqlResult};

use self::identical::identical;
use self::large_values::{Replacement, total_bytes};
use super::foreign_keys::{EventQueue, ParentChange};
use super::triggers::{self, Event};
use super::{errors, partitions};
use crate::context::internal;
use crate::environment::{Environment, ReplacedRows};
use crate::evaluate::{Scope, evaluate, evaluate_borrowed, holds};
use crate::locking::{self, Mode};
use crate::memory::datum_bytes;
use crate::rows::RowCodec;

/// The largest amount that one update may add to a `merge = delta` column as a delta. Even if 2^31
/// such deltas commit while one transaction is running, they change the column by at most 2^62.
pub const MAXIMUM_DELTA: i64 = 1 << 31;
/// The largest absolute value that a `merge = delta` column may have for an update to be sent as a
/// delta. This limit leaves room in a `bigint` for concurrent deltas that add up to 2^62.
const MAXIMUM_COUNTER: u64 = 1 << 62;

/// The description of a table to write to. For the table that the statement names, it is borrowed
/// from the plan. For a partition or inheritance child, it is looked up at run time.
pub enum TargetRef<'a> {
    Borrowed(&'a Target),
    Shared(Arc<Target>),
}

impl std::ops::Deref for TargetRef<'_> {
    type Target = Target;

    fn deref(&self) -> &Target {
        match self {
            TargetRef::Borrowed(target) => target,
            TargetRef::Shared(target) => target,
        }
    }
}

/// The copies of a target's foreign keys that queued events share. Each is made on first use.
struct SharedKeys<K>(RefCell<Vec<Option<Arc<K>>>>);

impl<K: Clone> SharedKeys<K> {
    fn get(&self, keys: &[K], position: usize) -> Arc<K> {
        let mut shared = self.0.borrow_mut();
        shared.resize(keys.len(), None);
        Arc::clone(shared[position].get_or_insert_with(|| Arc::new(keys[position].clone())))
    }
}

/// Inserts, updates and deletes the rows of one table for one statement.
pub struct TableWriter<'a> {
    env: &'a dyn Environment,
    scope: Scope<'a>,
    target: TargetRef<'a>,
    codec: Arc<RowCodec>,
    events: &'a RefCell<EventQueue>,
    enforces_keys: bool,
    outgoing: SharedKeys<OutgoingKey>,
    incoming: SharedKeys<IncomingKey>,
    /// The attribute numbers of the columns that the UPDATE assigns.
    assigned: RefCell<Vec<i16>>,
    /// The numbers of rows inserted, updated and deleted, in this order.
    written: [Cell<u64>; 3],
    replaced: Cell<ReplacedRows>,
    /// Whether the replica identity was checked for updates, and for deletes.
    has_identity: [Cell<bool>; 2],
    stamp: u32,
}

impl Drop for TableWriter<'_> {
    fn drop(&mut self) {
        let written = self.written.each_ref().map(Cell::get);
        if written != [0; 3] {
            self.env.note_written(&self.target.relation, written);
        }
        if self.replaced.get().total_bytes > 0 {
            self.env.note_replaced(self.replaced.get());
        }
    }
}

impl<'a> TableWriter<'a> {
    /// Creates a writer for `target`. It evaluates check constraints, generated columns and index
    /// expressions in `scope`.
    pub fn new(
        env: &'a dyn Environment,
        scope: Scope<'a>,
        target: TargetRef<'a>,
        events: &'a RefCell<EventQueue>,
    ) -> SqlResult<TableWriter<'a>> {
        let codec = RowCodec::cached(&target.relation)?;
        env.touch(&target.relation)?;
        let has_keys = !target.outgoing.is_empty() || !target.incoming.is_empty();
        Ok(TableWriter {
            env,
            scope,
            codec,
            events,
            enforces_keys: has_keys && !target.relation.foreign_keys_disabled && !env.is_replica(),
            outgoing: SharedKeys(RefCell::default()),
            incoming: SharedKeys(RefCell::default()),
            target,
            assigned: RefCell::default(),
            written: Default::default(),
            replaced: Cell::default(),
            has_identity: Default::default(),
            stamp: crate::row_versions::stamp(env),
        })
    }

    pub fn relation(&self) -> &Arc<catalog::Relation> {
        &self.target.relation
    }

    pub fn codec(&self) -> &Arc<RowCodec> {
        &self.codec
    }

    /// Starts a statement-level event: fires BEFORE STATEMENT triggers and registers AFTER
    /// STATEMENT triggers.
    pub fn begin_statement(&self, event: Event, columns: &[i16]) -> SqlResult<()> {
        let relation = &self.target.relation;
        match event {
            Event::Update => {
                self.check_replica_identity(RowChange::Update)?;
                *self.assigned.borrow_mut() = columns.to_vec();
            }
            Event::Delete => self.check_replica_identity(RowChange::Delete)?,
            Event::Insert | Event::Truncate => {}
        }
        if !triggers::any(relation, event) {
            return Ok(());
        }
        if !self.events.borrow_mut().triggers.begin(relation, event, columns) {
            return Ok(());
        }
        triggers::before_statement(self.env, relation, event, columns)
    }

    /// Fails if a publication sends this change without a replica identity. The table that a
    /// statement names is checked when it begins, and a partition or child at its first row.
    pub(super) fn check_replica_identity(&self, change: RowChange) -> SqlResult<()> {
        let checked = &self.has_identity[change as usize];
        if !checked.get() {
            self.env.check_replica_identity(self.relation(), change)?;
            checked.set(true);
        }
        Ok(())
    }

    /// Sets the columns for `UPDATE OF` triggers, for an update that is not a statement.
    pub(super) fn set_assigned_columns(&self, columns: Vec<i16>) {
        *self.assigned.borrow_mut() = columns;
    }

    /// Registers the AFTER STATEMENT triggers of an event without firing its BEFORE STATEMENT
    /// triggers. AFTER STATEMENT triggers fire in the order of registration.
    pub fn register_statement(&self, event: Event, columns: &[i16]) {
        self.events.borrow_mut().triggers.statement(&self.target.relation, event, columns);
    }

    /// Fires BEFORE INSERT row triggers. Returns the row to insert, or `None` to skip it.
    pub fn before_insert(&self, row: Row) -> SqlResult<Option<Row>> {
        if self.target.relation.triggers.is_empty() {
            return Ok(Some(row));
        }
        let relation = self.relation();
        let is_inherited =
            relation.triggers.iter().any(|one| relation.parent_object(one.oid).is_some());
        let must_stay = is_inherited && self.belongs(&row)?;
        match triggers::before_row(self.env, relation, Event::Insert, &[], None, Some(row))? {
            Some(row) if must_stay && !self.belongs(&row)? => {
                Err(triggers::moved_to_another_partition())
            }
            row => Ok(row),
        }
    }

    pub fn has_before_row_trigger(&self, event: Event) -> bool {
        self.target.relation.triggers.iter().any(|trigger| trigger.is_for(event.bit(), true, true))
    }

    /// Fails if a trigger or function that this statement called has written the row.
    pub fn check_not_rewritten(&self, key: &[u8], verb: &str) -> SqlResult<()> {
        match self.env.written_by_nested_statement(key) {
            true => Err(triggers::already_modified(verb)),
            false => Ok(()),
        }
    }

    /// Fails if a trigger or function has changed the row since this statement read it as `old`.
    /// Overwriting the row would lose that change, and leave the changed row's index entries
    /// behind.
    fn check_unmodified(&self, key: &[u8], old: &[Datum], verb: &str) -> SqlResult<()> {
        if !self.env.written_by_nested_statement(key) {
            return Ok(());
        }
        let latest =
            self.env.get_latest(key)?.map(|value| self.codec.decode(&value)).transpose()?;
        let mut old = old.to_vec();
        self.load_skipped(key, &mut old)?;
        match latest {
            Some(row) if self.codec.row_value(&row)? == self.codec.row_value(&old)? => Ok(()),
            _ => Err(triggers::already_modified(verb)),
        }
    }

    pub fn before_update(
        &self,
        key: &Bytes,
        old: &[Datum],
        mut new: Row,
    ) -> SqlResult<Option<Row>> {
        let relation = &self.target.relation;
        if relation.triggers.is_empty() {
            return Ok(Some(new));
        }
        let columns = self.assigned.borrow().clone();
        // Set the generated columns to NULL for the triggers, because their values are computed
        // only after the triggers have run.
        for (position, _) in &self.target.generated {
            new[*position] = Datum::Null;
        }
        let old = old.to_vec();
        let new = triggers::before_row(
            self.env,
            relation,
            Event::Update,
            &columns,
            Some(&old),
            Some(new),
        )?;
        if new.is_none() {
            locking::claim_lock(self.env, key, Mode::NoKeyUpdate)?;
        }
        Ok(new)
    }

    /// Fires BEFORE DELETE row triggers. Returns `false` if one skips the row.
    pub fn before_delete(&self, key: &Bytes, old: &[Datum]) -> SqlResult<bool> {
        let relation = &self.target.relation;
        if relation.triggers.is_empty() {
            return Ok(true);
        }
        let old = old.to_vec();
        let kept = triggers::before_row(self.env, relation, Event::Delete, &[], Some(&old), None)?;
        if kept.is_none() {
            locking::claim_lock(self.env, key, Mode::Update)?;
        }
        Ok(kept.is_some())
    }

    pub(super) fn queue_triggers(
        &self,
        event: Event,
        old: Option<&[Datum]>,
        new: Option<&Row>,
    ) -> SqlResult<()> {
        let relation = &self.target.relation;
        if relation.triggers.is_empty() {
            return Ok(());
        }
        let columns = self.assigned.borrow();
        let firing = triggers::after_row(self.env, relation, event, &columns, (old, new))?;
        self.events.borrow_mut().triggers.row(
            self.env,
            relation,
            event,
            &columns,
            (old, new),
            firing,
        )
    }

    /// Adds a changed row of a partition or inheritance child to this table's transition tables,
    /// which triggers read as OLD TABLE and NEW TABLE.
    pub(super) fn capture_transition(
        &self,
        event: Event,
        old: Option<&[Datum]>,
        new: Option<&Row>,
    ) -> SqlResult<()> {
        let (relation, columns) = (&self.target.relation, self.assigned.borrow());
        self.events.borrow_mut().triggers.row(
            self.env,
            relation,
            event,
            &columns,
            (old, new),
            Vec::new(),
        )
    }

    /// Copies the list of columns that the UPDATE assigns. `ancestor` is the writer of an ancestor
    /// table, so its column numbers are translated to those of this table. This table's `UPDATE OF`
    /// triggers need the list.
    pub(super) fn inherit_assigned_columns(&self, ancestor: &TableWriter<'_>) {
        if self.relation().triggers.is_empty() {
            return;
        }
        let own = |number: &i16| {
            Some(
                self.relation()
                    .column(&ancestor.relation().column_by_number(*number)?.name)?
                    .number,
            )
        };
        *self.assigned.borrow_mut() = ancestor.assigned.borrow().iter().filter_map(own).collect();
    }

    /// Computes generated columns, then checks NOT NULL, CHECK and the partition bounds.
    pub fn complete(&self, row: &mut Row) -> SqlResult<()> {
        self.complete_if(row, |_| Ok(()))
    }

    /// Computes the row's generated columns and checks its constraints, as
    /// [`TableWriter::complete`] does. Between these two steps it calls `allowed`, which can reject
    /// the row.
    pub fn complete_if(
        &self,
        row: &mut Row,
        allowed: impl FnOnce(&Row) -> SqlResult<()>,
    ) -> SqlResult<()> {
        if row.len() != self.target.relation.columns.len() {
            return Err(internal("a row does not have the table's columns"));
        }
        for (position, expression) in &self.target.generated {
            row[*position] = evaluate(expression, row, &self.scope)?;
        }
        allowed(row)?;
        for (position, column) in self.target.relation.columns.iter().enumerate() {
            if column.not_null && !column.dropped && row[position].is_null() {
                return Err(errors::not_null(self.env, &self.target, position, row)?);
            }
        }
        for check in &self.target.checks {
            let value = evaluate_borrowed(&check.condition, row, &self.scope)?;
            // A CHECK constraint fails only if it is false. NULL counts as satisfied.
            if matches!(*value, Datum::Bool(false)) {
                return Err(errors::check(self.env, &self.target, &check.name, row)?);
            }
        }
        match self.belongs(row)? {
            true => Ok(()),
            false => Err(errors::partition(self.env, &self.target, row)?),
        }
    }

    /// Whether a row satisfies this table's partition bounds.
    pub fn belongs(&self, row: &[Datum]) -> SqlResult<bool> {
        partitions::belongs(&self.target.bounds, row, &self.scope)
    }

    /// Inserts a row whose generated columns are already computed and whose NOT NULL and CHECK
    /// constraints are already checked. Returns the row's key.
    pub fn insert(&self, row: &Row) -> SqlResult<Bytes> {
        self.insert_as(row, || self.env.new_row_id())
    }

    /// Inserts a row as [`TableWriter::insert`] does. If the table has no primary key, `id`
    /// supplies the row id that forms the row's key.
    pub fn insert_as(&self, row: &Row, id: impl FnOnce() -> [u8; 16]) -> SqlResult<Bytes> {
        self.count(Event::Insert);
        let key = self.codec.row_key(row, id)?;
        let (value, separated) = self.encode(Some(&key), row, &[])?;
        if self.codec.primary().is_some() {
            self.check_primary_key(&key, row)?;
        }
        self.check_exclusions(None, row, &[], &key)?;
        self.write(key.clone(), Some(value), Some(ConflictClass::Exclusive))?;
        self.write_records(separated)?;
        for position in self.codec.secondary() {
            let Some((entries, values)) = self.entries(position, row, &key)? else { continue };
            for entry in entries {
                self.write_entry(position, entry, &values)?;
            }
        }
        self.queue_outgoing(None, row, &key)?;
        self.queue_triggers(Event::Insert, None, Some(row))?;
        Ok(key)
    }

    /// Encodes a new row and its index entries, and passes each key and value to `sink`. It neither
    /// reads nor writes storage, so it does not detect duplicate keys.
    pub fn encode_new(
        &self,
        row: &Row,
        id: [u8; 16],
        sink: &mut dyn FnMut(&[u8], &[u8]) -> SqlResult<()>,
    ) -> SqlResult<()> {
        self.count(Event::Insert);
        let key = self.codec.row_key(row, || id)?;
        let (value, separated) = self.encode(Some(&key), row, &[])?;
        sink(&key, &value)?;
        separated.records.iter().try_for_each(|(key, record)| sink(key, record))?;
        for position in self.codec.secondary() {
            for entry in self.entries(position, row, &key)?.into_iter().flat_map(|found| found.0) {
                crate::rows::check_encoded_key(&entry.key)?;
                sink(&entry.key, &entry.value)?;
            }
        }
        Ok(())
    }

    /// Updates an existing row. Returns the row's new key, which differs from `key` if the primary
    /// key changed.
    pub fn update(&self, key: &Bytes, old: &[Datum], new: &Row) -> SqlResult<Bytes> {
        self.check_unmodified(key, old, "updated")?;
        let changed: SmallVec<bool, 64> =
            old.iter().zip(new).map(|(old, new)| !identical(old, new)).collect();
        let differs = |attributes: &[Option<usize>]| {
            attributes.iter().flatten().any(|&attribute| changed.get(attribute) == Some(&true))
        };
        let moves = self.codec.primary().is_some_and(|primary| differs(&primary.attributes));
        if moves && let Some((old, new)) = self.with_skipped_values(key, old, new)? {
            return self.update(key, &old, &new);
        }
        self.count(Event::Update);
        let new_key = if moves { self.codec.row_key(new, || [0; 16])? } else { key.clone() };
        let checks_all_keys = self.checks_unchanged_keys(key, new_key != *key)?;
        let keeps = |column: usize| new_key == *key && !changed[column];
        let Replacement { value, records, replaced_bytes } =
            self.replacement((key, old), (&new_key, new), keeps)?;
        let columns = old.iter().zip(new).zip(&changed).filter(|(_, changed)| **changed);
        let lost = columns.map(|((old, new), _)| datum_bytes(old).saturating_sub(datum_bytes(new)));
        self.count_replaced(lost.sum::<usize>().max(replaced_bytes));
        self.check_exclusions(Some(old), new, &[key], &new_key)?;
        if new_key == *key {
            let touches_key =
                self.codec.key_columns().iter().any(|&column| changed.get(column) == Some(&true));
            let class =
                if touches_key { ConflictClass::Exclusive } else { ConflictClass::NonKeyUpdate };
            if touches_key {
                locking::lock_key(self.env, key, Mode::KeyWrite)?;
            }
            self.write(key.clone(), Some(value), Some(class))?;
        } else {
            locking::lock_key(self.env, key, Mode::KeyWrite)?;
            self.check_primary_key(&new_key, new)?;
            self.write(key.clone(), None, Some(ConflictClass::Exclusive))?;
            self.write(new_key.clone(), Some(value), Some(ConflictClass::Exclusive))?;
            locking::note_new_key(self.env, &new_key);
        }
        records.into_iter().try_for_each(|(key, record)| self.write(key, record, None))?;
        for position in self.codec.secondary() {
            let layout = self.codec.index(position)?;
            let plain = layout.attributes.iter().all(Option::is_some)
                && self.target.relation.indexes[position].predicate.is_none();
            let includes_changed =
                layout.include.iter().any(|&column| changed.get(column) == Some(&true));
            if plain && new_key == *key && !differs(&layout.attributes) && !includes_changed {
                continue;
            }
            let before = self.entries(position, old, key)?;
            let after = self.entries(position, new, &new_key)?;
            self.change_entries(position, before, after)?;
        }
        self.queue_outgoing((!checks_all_keys).then_some(&changed[..]), new, &new_key)?;
        self.queue_incoming(old, Some((new, &changed[..])));
        self.queue_triggers(Event::Update, Some(old), Some(new))?;
        Ok(new_key)
    }

    /// Tries to write an update as deltas (increments) to the columns at the positions `counters`.
    /// Returns `false` if one of these columns is NULL, or if its value or increment is so large
    /// that concurrent deltas could overflow the column.
    pub fn add(
        &self,
        key: &Bytes,
        old: &[Datum],
        new: &Row,
        counters: &[usize],
    ) -> SqlResult<bool> {
        if counters.is_empty() {
            return Ok(false);
        }
        self.check_unmodified(key, old, "updated")?;
        let mut deltas = Vec::with_capacity(counters.len());
        for &position in counters {
            let (Datum::Int8(before), Datum::Int8(after)) = (&old[position], &new[position]) else {
                return Ok(false);
            };
            let amount = after.checked_sub(*before);
            let Some(amount) = amount.filter(|amount| amount.abs() <= MAXIMUM_DELTA) else {
                return Ok(false);
            };
            if after.unsigned_abs() > MAXIMUM_COUNTER {
                return Ok(false);
            }
            let column = u16::try_from(position).map_err(|_| internal("too many columns"))?;
            deltas.push(Delta { column, amount });
        }
        let (value, _) = self.encode(None, new, &self.references_of(key, old)?)?;
        self.count(Event::Update);
        self.env.add(RowDelta { key: key.clone(), deltas }, value)?;
        Ok(true)
    }

    pub fn delete(&self, key: &Bytes, old: &[Datum]) -> SqlResult<()> {
        self.remove(key, old)?;
        self.queue_incoming(old, None);
        self.queue_triggers(Event::Delete, Some(old), None)
    }

    /// Deletes a row that an update moves to another partition. Unlike [`TableWriter::delete`], it
    /// queues no foreign key actions: the caller must call [`TableWriter::queue_move`] afterwards.
    pub(super) fn delete_for_move(&self, key: &Bytes, old: &[Datum]) -> SqlResult<()> {
        self.remove(key, old)?;
        self.queue_triggers(Event::Delete, Some(old), None)
    }

    /// Queues the foreign key actions for a row that an update has moved out of this partition.
    /// `to` holds its new partition and new values, or is `None` if a trigger discarded the row. A
    /// foreign key that references both partitions treats the move as an update; any other foreign
    /// key treats it as a deletion.
    pub(super) fn queue_move(&self, old: &[Datum], to: Option<(&TableWriter<'_>, &Row)>) {
        for (position, key) in self.incoming_keys().iter().enumerate() {
            let new = to.and_then(|(writer, row)| {
                let same = writer.target.incoming.iter().find(|other| {
                    (other.constraint.oid, other.child.oid) == (key.constraint.oid, key.child.oid)
                })?;
                Some(referenced_values(same, row))
            });
            self.queue_change(position, old, new);
        }
    }

    fn outgoing_keys(&self) -> &[OutgoingKey] {
        if self.enforces_keys { &self.target.outgoing } else { &[] }
    }

    fn incoming_keys(&self) -> &[IncomingKey] {
        if self.enforces_keys { &self.target.incoming } else { &[] }
    }

    fn count_replaced(&self, bytes: usize) {
        self.replaced.set(self.replaced.get().and(ReplacedRows::one(bytes)));
    }

    fn count(&self, event: Event) {
        let place = match event {
            Event::Insert => 0,
            Event::Update => 1,
            Event::Delete | Event::Truncate => 2,
        };
        self.written[place].set(self.written[place].get() + 1);
    }

    fn remove(&self, key: &Bytes, old: &[Datum]) -> SqlResult<()> {
        self.check_unmodified(key, old, "deleted")?;
        self.count(Event::Delete);
        let references = self.references_of(key, old)?;
        let decoded_bytes = old.iter().map(datum_bytes).sum::<usize>() - size_of_val(old);
        self.count_replaced(decoded_bytes.max(total_bytes(&references)));
        locking::lock_key(self.env, key, Mode::KeyWrite)?;
        self.claim_own_values(key, old)?;
        self.write(key.clone(), None, Some(ConflictClass::Exclusive))?;
        self.delete_records(key, &references)?;
        for position in self.codec.secondary() {
            for entry in self.entries(position, old, key)?.into_iter().flat_map(|found| found.0) {
                self.remove_entry(position, entry)?;
            }
        }
        Ok(())
    }

    /// Whether an update of the row at `key` must check the row's foreign keys even if their
    /// columns are unchanged. PostgreSQL does so if the same transaction wrote the row earlier.
    /// Quorate follows that rule only in the two cases where the extra check matters. The first is
    /// a NOT VALID foreign key. The second is an update that changes the row's key (`moves`),
    /// because a check queued by the earlier write would find no row under the old key.
    fn checks_unchanged_keys(&self, key: &[u8], moves: bool) -> SqlResult<bool> {
        if self.outgoing_keys().iter().all(|key| key.constraint.validated && !moves) {
            return Ok(false);
        }
        let Some(stored) = self.env.get_stored(key, true)? else { return Ok(false) };
        crate::row_versions::is_own(self.env, &stored)
    }

    /// Queues, for each foreign key of this table, a check that the referenced row exists. If
    /// `changed` is given, skips the foreign keys whose columns did not change.
    fn queue_outgoing(
        &self,
        changed: Option<&[bool]>,
        row: &Row,
        row_key: &Bytes,
    ) -> SqlResult<()> {
        for (position, key) in self.outgoing_keys().iter().enumerate() {
            let is_due = changed.is_none_or(|changed| {
                key.columns.iter().any(|&column| changed.get(column) == Some(&true))
            });
            if is_due {
                let key = self.outgoing.get(&self.target.outgoing, position);
                let mut events = self.events.borrow_mut();
                events.check_parent(self.env, &key, &self.target.relation, row, row_key)?;
            }
        }
        Ok(())
    }

    fn queue_incoming(&self, old: &[Datum], new: Option<(&Row, &[bool])>) {
        for (position, key) in self.incoming_keys().iter().enumerate() {
            let touched = new.is_none_or(|(_, changed)| {
                key.columns.iter().any(|&column| changed.get(column) == Some(&true))
            });
            if touched {
                self.queue_change(position, old, new.map(|(row, _)| referenced_values(key, row)));
            }
        }
    }

    /// Queues the referential action of the incoming key at `position` for a row that was updated or
    /// deleted. `new` holds the new values of the referenced columns, or is `None` for a deletion.
    fn queue_change(&self, position: usize, old_row: &[Datum], new: Option<Row>) {
        let old = referenced_values(&self.target.incoming[position], old_row);
        if !old.iter().any(Datum::is_null) {
            let key = self.incoming.get(&self.target.incoming, position);
            let parent = Arc::clone(&self.target.relation);
            self.events.borrow_mut().parent_changed(ParentChange { key, parent, old, new });
        }
    }
}

fn referenced_values(key: &IncomingKey, row: &[Datum]) -> Row {
    key.columns.iter().map(|&column| row.get(column).cloned().unwrap_or_default()).collect()
}

/// Returns the values of an index's columns for a row; `None` if a partial index excludes the row.
pub fn index_values(
    codec: &RowCodec,
    bound: Option<&TargetIndex>,
    position: usize,
    row: &[Datum],
    scope: &Scope<'_>,
) -> SqlResult<Option<Row>> {
    let index = codec.index(position)?;
    if let Some(bound) = bound
        && !holds(bound.predicate.as_ref(), row, scope)?
    {
        return Ok(None);
    }
    if index.attributes.iter().all(Option::is_some) {
        return codec.index_values(position, row).map(Some);
    }
    let bound = bound.ok_or_else(|| internal("an index expression was not bound"))?;
    let mut values = Vec::with_capacity(bound.keys.len());
    for key in &bound.keys {
        values.push(evaluate(key, row, scope)?);
    }
    Ok(Some(values))
}
