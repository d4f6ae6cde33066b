//! Writes rows of one table: constraints, the row, its index entries, and the foreign keys to be
//! looked at later.
//!
//! | change                          | row                    | unique entry     | other entry |
//! | ------------------------------- | ---------------------- | ---------------- | ----------- |
//! | insert                          | exclusive              | exclusive        | unchecked   |
//! | update of no key column         | non-key update         | –                | unchecked   |
//! | update of a unique key's column | exclusive              | exclusive, both  | unchecked   |
//! | update of the primary key       | exclusive, old and new | exclusive        | unchecked   |
//! | delete                          | exclusive              | exclusive        | unchecked   |

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use bytes::Bytes;
use planner::plan::{IncomingKey, OutgoingKey, Target, TargetIndex, no_arbiter};
use protocol::transaction::{Addition, ConflictClass, Delta, Write};
use types::{Datum, Row, SqlResult, compare};

use super::foreign_keys::{EventQueue, ParentChange};
use super::triggers::{self, Event};
use super::{errors, exclusion, partitions};
use crate::context::internal;
use crate::environment::{DeferredCheck, Environment};
use crate::evaluate::{Scope, evaluate, evaluate_borrowed, holds};
use crate::locking::{self, Mode, OnDuplicate, find_unique};
use crate::rows::{IndexEntry, RowCodec, split_entry};

/// The largest amount of one addition. 2^31 of them, committed while one transaction lives, move a counter by 2^62.
pub const MAXIMUM_DELTA: i64 = 1 << 31;
/// How far from zero a counter may be for an addition that does not conflict: 2^62 more are still a `bigint`.
const MAXIMUM_COUNTER: u64 = 1 << 62;

/// A target that the plan has, or that was looked up for a partition.
pub enum Held<'a> {
    Borrowed(&'a Target),
    Shared(Arc<Target>),
}

impl std::ops::Deref for Held<'_> {
    type Target = Target;

    fn deref(&self) -> &Target {
        match self {
            Held::Borrowed(target) => target,
            Held::Shared(target) => target,
        }
    }
}

/// Writes to one table within one statement.
pub struct TableWriter<'a> {
    env: &'a dyn Environment,
    scope: Scope<'a>,
    target: Held<'a>,
    codec: Arc<RowCodec>,
    events: &'a RefCell<EventQueue>,
    outgoing: Vec<Arc<OutgoingKey>>,
    incoming: Vec<Arc<IncomingKey>>,
    /// Per column: a member of a unique index that is neither partial nor over expressions.
    is_key: Vec<bool>,
    secondary: Vec<usize>,
    /// Columns that UPDATE sets, by number.
    assigned: RefCell<Vec<i16>>,
    /// Rows inserted, updated and deleted.
    written: [Cell<u64>; 3],
    stamp: u32,
}

impl Drop for TableWriter<'_> {
    fn drop(&mut self) {
        let written = self.written.each_ref().map(Cell::get);
        if written != [0; 3] {
            self.env.note_written(&self.target.relation, written);
        }
    }
}

impl<'a> TableWriter<'a> {
    /// `scope` is what checks, generated columns and index expressions are evaluated in.
    pub fn new(
        env: &'a dyn Environment,
        scope: Scope<'a>,
        target: Held<'a>,
        events: &'a RefCell<EventQueue>,
    ) -> SqlResult<TableWriter<'a>> {
        let codec = RowCodec::cached(&target.relation)?;
        env.touch(&target.relation)?;
        let mut is_key = vec![false; target.relation.columns.len()];
        let mut secondary = Vec::new();
        for (position, (index, layout)) in
            target.relation.indexes.iter().zip(codec.indexes()).enumerate()
        {
            if !index.primary {
                secondary.push(position);
            }
            let plain = layout.attributes.iter().all(Option::is_some) && index.predicate.is_none();
            if index.unique && plain {
                for attribute in layout.attributes.iter().flatten() {
                    if let Some(mark) = is_key.get_mut(*attribute) {
                        *mark = true;
                    }
                }
            }
        }
        let enforces_keys = || !target.relation.foreign_keys_disabled && !env.is_replica();
        Ok(TableWriter {
            env,
            scope,
            codec,
            events,
            outgoing: target
                .outgoing
                .iter()
                .filter(|_| enforces_keys())
                .cloned()
                .map(Arc::new)
                .collect(),
            incoming: target
                .incoming
                .iter()
                .filter(|_| enforces_keys())
                .cloned()
                .map(Arc::new)
                .collect(),
            target,
            is_key,
            secondary,
            assigned: RefCell::default(),
            written: Default::default(),
            stamp: crate::row_versions::stamp(env),
        })
    }

    pub fn relation(&self) -> &Arc<catalog::Relation> {
        &self.target.relation
    }

    pub fn codec(&self) -> &Arc<RowCodec> {
        &self.codec
    }

    /// The statement is about to do this to rows of the table, perhaps to none.
    pub fn begins(&self, event: Event, columns: &[i16]) -> SqlResult<()> {
        let relation = &self.target.relation;
        if event == Event::Update {
            *self.assigned.borrow_mut() = columns.to_vec();
        }
        if !triggers::any(relation, event) {
            return Ok(());
        }
        if !self.events.borrow_mut().triggers.begin(relation, event, columns) {
            return Ok(());
        }
        triggers::before_statement(self.env, relation, event, columns)
    }

    /// As [`TableWriter::begins`], for what fires after only.
    pub fn announce(&self, event: Event, columns: &[i16]) {
        self.events.borrow_mut().triggers.statement(&self.target.relation, event, columns);
    }

    /// The row as triggers want it, or none.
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

    /// Fails if a trigger or function has changed the row since it was read as `old`: that change would be lost, and its index
    /// entries would stay.
    fn check_unmodified(&self, key: &[u8], old: &[Datum], verb: &str) -> SqlResult<()> {
        if !self.env.written_by_nested_statement(key) {
            return Ok(());
        }
        let latest =
            self.env.get_latest(key)?.map(|value| self.codec.decode(&value)).transpose()?;
        match latest {
            Some(row) if self.codec.row_value(&row)? == self.codec.row_value(old)? => Ok(()),
            _ => Err(triggers::already_modified(verb)),
        }
    }

    pub fn before_update(&self, old: &[Datum], mut new: Row) -> SqlResult<Option<Row>> {
        let relation = &self.target.relation;
        if relation.triggers.is_empty() {
            return Ok(Some(new));
        }
        let columns = self.assigned.borrow().clone();
        // Generated columns are computed from what the triggers leave.
        for (position, _) in &self.target.generated {
            new[*position] = Datum::Null;
        }
        let old = old.to_vec();
        triggers::before_row(self.env, relation, Event::Update, &columns, Some(&old), Some(new))
    }

    /// Whether triggers let the row be deleted.
    pub fn before_delete(&self, old: &[Datum]) -> SqlResult<bool> {
        let relation = &self.target.relation;
        if relation.triggers.is_empty() {
            return Ok(true);
        }
        let old = old.to_vec();
        let kept = triggers::before_row(self.env, relation, Event::Delete, &[], Some(&old), None)?;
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
        self.events.borrow_mut().triggers.row(relation, event, &columns, (old, new), firing)
    }

    /// Adds a descendant's row to this table's transition tables.
    pub(super) fn capture_transition(
        &self,
        event: Event,
        old: Option<&[Datum]>,
        new: Option<&Row>,
    ) -> SqlResult<()> {
        let (relation, columns) = (&self.target.relation, self.assigned.borrow());
        self.events.borrow_mut().triggers.row(relation, event, &columns, (old, new), Vec::new())
    }

    /// Tells `UPDATE OF` triggers which columns the statement sets through an ancestor.
    pub(super) fn assigns_as(&self, ancestor: &TableWriter<'_>) {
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

    /// Computes generated columns, then looks at NOT NULL and CHECK.
    pub fn complete(&self, row: &mut Row) -> SqlResult<()> {
        self.complete_if(row, |_| Ok(()))
    }

    /// As [`TableWriter::complete`]; `allowed` may refuse the row before its constraints do.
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
            // An unknown check is passed.
            if matches!(*value, Datum::Bool(false)) {
                return Err(errors::check(self.env, &self.target, &check.name, row)?);
            }
        }
        match self.belongs(row)? {
            true => Ok(()),
            false => Err(errors::partition(self.env, &self.target, row)?),
        }
    }

    /// Whether a row of a partition is one that the tables above would put there.
    pub fn belongs(&self, row: &[Datum]) -> SqlResult<bool> {
        partitions::belongs(&self.target.bounds, row, &self.scope)
    }

    /// Writes a new, complete row.
    pub fn insert(&self, row: &Row) -> SqlResult<Bytes> {
        self.insert_as(row, || self.env.new_row_id())
    }

    /// As [`TableWriter::insert`]; `id` is the row's key if the table has no primary key.
    pub fn insert_as(&self, row: &Row, id: impl FnOnce() -> [u8; 16]) -> SqlResult<Bytes> {
        self.count(Event::Insert);
        let key = self.codec.row_key(row, id)?;
        let value = self.codec.stamped_value(row, self.stamp)?;
        if self.codec.primary().is_some() {
            self.refuse_duplicate_row(&key, row)?;
        }
        self.refuse_excluded(None, row, &[], &key)?;
        self.write(key.clone(), Some(value), Some(ConflictClass::Exclusive))?;
        for &position in &self.secondary {
            let Some((entries, values)) = self.entries(position, row, &key)? else { continue };
            for entry in entries {
                self.write_entry(position, entry, &values)?;
            }
        }
        self.queue_outgoing(None, row, &key)?;
        self.queue_triggers(Event::Insert, None, Some(row))?;
        Ok(key)
    }

    /// Writes the new version of a row that is there; answers with its key, which is new if the
    /// primary key changed.
    pub fn update(&self, key: &Bytes, old: &[Datum], new: &Row) -> SqlResult<Bytes> {
        self.check_unmodified(key, old, "updated")?;
        self.count(Event::Update);
        let is_repeated = self.repeats_unvalidated_write(key)?;
        let changed: Vec<bool> =
            old.iter().zip(new).map(|(old, new)| !identical(old, new)).collect();
        let differs = |attributes: &[Option<usize>]| {
            attributes.iter().flatten().any(|&attribute| changed.get(attribute) == Some(&true))
        };
        let moves = self.codec.primary().is_some_and(|primary| differs(&primary.attributes));
        let new_key = if moves { self.codec.row_key(new, || [0; 16])? } else { key.clone() };
        let value = self.codec.stamped_value(new, self.stamp)?;
        self.refuse_excluded(Some(old), new, &[key], &new_key)?;
        if new_key == *key {
            let touches_key =
                changed.iter().zip(&self.is_key).any(|(changed, is_key)| *changed && *is_key);
            let class =
                if touches_key { ConflictClass::Exclusive } else { ConflictClass::NonKeyUpdate };
            if touches_key {
                locking::lock_key(self.env, key, Mode::KeyWrite)?;
            }
            self.write(key.clone(), Some(value), Some(class))?;
        } else {
            locking::lock_key(self.env, key, Mode::KeyWrite)?;
            self.refuse_duplicate_row(&new_key, new)?;
            self.write(key.clone(), None, Some(ConflictClass::Exclusive))?;
            self.write(new_key.clone(), Some(value), Some(ConflictClass::Exclusive))?;
        }
        for &position in &self.secondary {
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
        self.queue_outgoing((!is_repeated).then_some((&changed[..], key)), new, &new_key)?;
        self.queue_incoming(old, Some((new, &changed)))?;
        self.queue_triggers(Event::Update, Some(old), Some(new))?;
        Ok(new_key)
    }

    /// Writes the new version of a row as an addition to its counters, if that is possible: they are there, and sums and
    /// amounts are so small that those of all transactions that may commit meanwhile cannot leave the type.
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
        let value = self.codec.stamped_value(new, self.stamp)?;
        self.count(Event::Update);
        self.env.add(Addition { key: key.clone(), deltas }, value)?;
        Ok(true)
    }

    pub fn delete(&self, key: &Bytes, old: &[Datum]) -> SqlResult<()> {
        self.remove(key, old)?;
        self.queue_incoming(old, None)?;
        self.queue_triggers(Event::Delete, Some(old), None)
    }

    /// As [`TableWriter::delete`], for a row that goes on as `new` in another partition: to those who refer to it, its key
    /// has changed.
    pub fn delete_for_move(&self, key: &Bytes, old: &[Datum], new: &Row) -> SqlResult<()> {
        let changed: Vec<bool> =
            old.iter().zip(new).map(|(old, new)| !identical(old, new)).collect();
        self.remove(key, old)?;
        self.queue_incoming(old, Some((new, &changed)))?;
        self.queue_triggers(Event::Delete, Some(old), None)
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
        locking::lock_key(self.env, key, Mode::KeyWrite)?;
        self.write(key.clone(), None, Some(ConflictClass::Exclusive))?;
        for &position in &self.secondary {
            for entry in self.entries(position, old, key)?.into_iter().flat_map(|found| found.0) {
                self.remove_entry(position, entry)?;
            }
        }
        Ok(())
    }

    /// Looks at exclusion constraints and deferrable keys, or sees to it that this is done at the end of the statement or the
    /// transaction; `before` is the key that the row had, `key` the one that it gets.
    fn refuse_excluded(
        &self,
        old: Option<&[Datum]>,
        row: &[Datum],
        before: &[&Bytes],
        key: &Bytes,
    ) -> SqlResult<()> {
        for exclusion in &self.target.exclusions {
            let Some(values) = self.index_values(exclusion.index, row)? else { continue };
            let old_values = match old {
                Some(old) => self.index_values(exclusion.index, old)?,
                None => None,
            };
            let is_same = |old: Row| old.iter().zip(&values).all(|(a, b)| identical(a, b));
            let loses_pending_check = exclusion.deferrable && !before.contains(&key);
            if old_values.is_some_and(is_same) && !loses_pending_check {
                continue;
            }
            let (env, codec) = (self.env, &self.codec);
            // Of two rows with the same key the later one is looked at again. Ranges are all looked at together, at the end.
            if !exclusion.deferrable || exclusion.is_key {
                let own = [before, &[key]].concat();
                let found =
                    exclusion::conflicting(env, codec, exclusion, &values, &own, &self.scope)?;
                let Some((_, other)) = found else { continue };
                if !exclusion.deferrable {
                    return Err(exclusion::violation(env, codec, exclusion, &values, &other)?);
                }
            }
            let check = DeferredCheck {
                constraint: exclusion.constraint,
                child: self.target.relation.oid,
                values: Row::new(),
                row_key: key.clone(),
                trigger: None,
            };
            match env.is_deferred(exclusion.constraint, exclusion.initially_deferred) {
                true => env.defer(check)?,
                false => self.events.borrow_mut().look_again(check),
            }
        }
        Ok(())
    }

    /// Entries of unique indexes exclude others, and those of exclusion constraints must be seen by who looks for them.
    fn class_of(&self, position: usize, entry: &IndexEntry) -> Option<ConflictClass> {
        let is_watched = self.target.exclusions.iter().any(|known| known.index == position);
        (entry.exclusive || is_watched).then_some(ConflictClass::Exclusive)
    }

    /// The key of a row that excludes this one by one of the given unique indexes; by any if none
    /// is given.
    pub fn find_conflict(&self, row: &Row, arbiters: &[usize]) -> SqlResult<Option<Bytes>> {
        // The oldest index comes first, so a conflict there hides that a later one is deferrable.
        for (position, index) in self.codec.indexes().iter().enumerate() {
            let exclusion = self.target.exclusions.iter().find(|known| known.index == position);
            if !arbiters.is_empty() && !arbiters.contains(&position) {
                continue;
            }
            let found = match exclusion {
                Some(exclusion) if exclusion.deferrable => return Err(no_arbiter(&exclusion.name)),
                Some(exclusion) => {
                    let Some(values) = self.index_values(position, row)? else { continue };
                    let (env, codec) = (self.env, &self.codec);
                    exclusion::conflicting(env, codec, exclusion, &values, &[], &self.scope)?
                        .map(|(key, _)| key)
                }
                None if index.unique => self.find_duplicate(position, row)?,
                None => None,
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The key of the row that has the same entry in a unique index.
    fn find_duplicate(&self, position: usize, row: &Row) -> SqlResult<Option<Bytes>> {
        let index = self.codec.index(position)?;
        if index.primary {
            let key = self.codec.row_key(row, || [0; 16])?;
            return Ok(find_unique(self.env, &key, OnDuplicate::ReadRow)?.map(|_| key));
        }
        let values = self.index_values(position, row)?;
        let Some(values) = values.filter(|values| index.is_exclusive(values)) else {
            return Ok(None);
        };
        let key = self.codec.unique_key(position, &values)?;
        let Some(entry) = find_unique(self.env, &key, OnDuplicate::ReadRow)? else {
            return Ok(None);
        };
        Ok(Some(self.codec.row_key_from_suffix(split_entry(&entry)?.0)))
    }

    fn write(
        &self,
        key: Bytes,
        value: Option<Bytes>,
        class: Option<ConflictClass>,
    ) -> SqlResult<()> {
        if value.is_some() {
            crate::rows::check_encoded_key(&key)?;
        }
        self.env.write(Write { key, value, class })
    }

    /// Changes or removes an index entry of a locked row.
    fn overwrite_entry(
        &self,
        key: Bytes,
        value: Option<Bytes>,
        class: Option<ConflictClass>,
    ) -> SqlResult<()> {
        if let Some((locks, class)) = locking::for_writes(self.env).zip(class) {
            let is_key_write = class == ConflictClass::Exclusive;
            locks.lock_entry(&key, if is_key_write { Mode::KeyWrite } else { Mode::NoKeyUpdate });
        }
        self.write(key, value, class)
    }

    fn refuse_duplicate_row(&self, key: &Bytes, row: &[Datum]) -> SqlResult<()> {
        if find_unique(self.env, key, OnDuplicate::Fail)?.is_none() {
            return Ok(());
        }
        let position = self
            .target
            .relation
            .indexes
            .iter()
            .position(|index| index.primary)
            .ok_or_else(|| internal("duplicate row id"))?;
        let values = self.codec.index_values(position, row)?;
        let relation = &self.target.relation;
        Err(errors::duplicate(self.env, relation, &relation.indexes[position], &values)?)
    }

    fn target_index(&self, position: usize) -> Option<&TargetIndex> {
        let oid = self.target.relation.indexes.get(position)?.oid;
        match self.target.indexes.get(position) {
            Some(bound) if bound.index.oid == oid => Some(bound),
            _ => self.target.indexes.iter().find(|bound| bound.index.oid == oid),
        }
    }

    /// The values of an index's columns; `None` if the index does not cover the row.
    fn index_values(&self, position: usize, row: &[Datum]) -> SqlResult<Option<Row>> {
        index_values(&self.codec, self.target_index(position), position, row, &self.scope)
    }

    /// The entries of a row in an index, with the values of the index's columns.
    fn entries(
        &self,
        position: usize,
        row: &[Datum],
        key: &[u8],
    ) -> SqlResult<Option<(Vec<IndexEntry>, Row)>> {
        let Some(values) = self.index_values(position, row)? else {
            return Ok(None);
        };
        let lists = |position| self.env.vector_lists(&self.codec, position);
        Ok(Some((self.codec.index_entries(position, &values, row, key, &lists)?, values)))
    }

    /// Writes an entry that was not there.
    fn write_entry(&self, position: usize, entry: IndexEntry, values: &Row) -> SqlResult<()> {
        if entry.exclusive && find_unique(self.env, &entry.key, OnDuplicate::Fail)?.is_some() {
            let relation = &self.target.relation;
            return Err(errors::duplicate(
                self.env,
                relation,
                &relation.indexes[position],
                values,
            )?);
        }
        let class = self.class_of(position, &entry);
        self.write(entry.key, Some(entry.value), class)
    }

    fn remove_entry(&self, position: usize, entry: IndexEntry) -> SqlResult<()> {
        if self.is_of_another_row(position, &entry)? {
            return Ok(());
        }
        let class = self.class_of(position, &entry);
        self.overwrite_entry(entry.key, None, class)
    }

    /// During the backfill of a unique index two rows may still have the same key, and the stored entry may be the other's.
    fn is_of_another_row(&self, position: usize, entry: &IndexEntry) -> SqlResult<bool> {
        let state = self.target.relation.indexes[position].state;
        if !entry.exclusive || state != catalog::IndexState::Building {
            return Ok(false);
        }
        let Some(stored) = self.env.get_latest(&entry.key)? else { return Ok(false) };
        Ok(split_entry(&stored)?.0 != split_entry(&entry.value)?.0)
    }

    fn change_entries(
        &self,
        position: usize,
        before: Option<(Vec<IndexEntry>, Row)>,
        after: Option<(Vec<IndexEntry>, Row)>,
    ) -> SqlResult<()> {
        let (before, old_values) = before.unwrap_or_default();
        let (after, values) = after.unwrap_or_default();
        if let ([before], [after]) = (before.as_slice(), after.as_slice()) {
            // A background job may have moved the entry to the list of the old vector.
            if self.codec.index(position)?.vector.is_some()
                && before == after
                && !types::compare::equal(&old_values[0], &values[0])
            {
                return self.write_entry(position, after.clone(), &values);
            }
            return self.change_entry(position, before.clone(), after.clone(), &values);
        }
        // Several entries are sorted, and none is exclusive.
        let find = |entries: &[IndexEntry], key: &[u8]| {
            entries.binary_search_by(|entry| entry.key[..].cmp(key)).is_ok()
        };
        for entry in before.iter().filter(|entry| !find(&after, &entry.key)) {
            if self.is_of_another_row(position, entry)? {
                continue;
            }
            let class = entry.exclusive.then_some(ConflictClass::Exclusive);
            self.overwrite_entry(entry.key.clone(), None, class)?;
        }
        for entry in after {
            if !find(&before, &entry.key) {
                self.write_entry(position, entry, &values)?;
            }
        }
        Ok(())
    }

    fn change_entry(
        &self,
        position: usize,
        before: IndexEntry,
        after: IndexEntry,
        values: &Row,
    ) -> SqlResult<()> {
        match (before, after) {
            (before, after) if before == after => Ok(()),
            (before, after) if self.is_of_another_row(position, &before)? => {
                self.write_entry(position, after, values)
            }
            (before, after) if before.key == after.key => {
                let class = after.exclusive.then_some(
                    if split_entry(&before.value)?.0 == split_entry(&after.value)?.0 {
                        ConflictClass::NonKeyUpdate
                    } else {
                        ConflictClass::Exclusive
                    },
                );
                self.overwrite_entry(after.key, Some(after.value), class)
            }
            (before, after) => {
                let class = self.class_of(position, &before);
                self.overwrite_entry(before.key, None, class)?;
                self.write_entry(position, after, values)
            }
        }
    }

    /// PostgreSQL checks the foreign keys of a row that its transaction wrote before, even if they are unchanged. Only a key
    /// that is NOT VALID can fail then.
    fn repeats_unvalidated_write(&self, key: &[u8]) -> SqlResult<bool> {
        if self.outgoing.iter().all(|key| key.constraint.validated) {
            return Ok(false);
        }
        let Some(stored) = self.env.get_latest(key)? else { return Ok(false) };
        Ok(encoding::RowView::new(&stored)?.stamp() == Some(self.stamp))
    }

    fn queue_outgoing(
        &self,
        before: Option<(&[bool], &Bytes)>,
        row: &Row,
        row_key: &Bytes,
    ) -> SqlResult<()> {
        for key in &self.outgoing {
            let changed = before.is_none_or(|(changed, old_key)| {
                // A pending check names the row by its old key, and would find nothing there.
                old_key != row_key && self.events.borrow().may_be_pending(self.env, &key.constraint)
                    || key.columns.iter().any(|&column| changed.get(column) == Some(&true))
            });
            if changed {
                let mut events = self.events.borrow_mut();
                events.check_parent(self.env, key, &self.target.relation, row, row_key)?;
            }
        }
        Ok(())
    }

    fn queue_incoming(&self, old: &[Datum], new: Option<(&Row, &[bool])>) -> SqlResult<()> {
        for key in &self.incoming {
            let touched = new.is_none_or(|(_, changed)| {
                key.columns.iter().any(|&column| changed.get(column) == Some(&true))
            });
            let old_values: Row = key
                .columns
                .iter()
                .map(|&column| old.get(column).cloned().unwrap_or_default())
                .collect();
            if !touched || old_values.iter().any(Datum::is_null) {
                continue;
            }
            let new_values = new.map(|(row, _)| {
                key.columns
                    .iter()
                    .map(|&column| row.get(column).cloned().unwrap_or_default())
                    .collect()
            });
            let change = ParentChange {
                key: Arc::clone(key),
                parent: Arc::clone(&self.target.relation),
                old: old_values,
                new: new_values,
            };
            self.events.borrow_mut().parent_changed(change);
        }
        Ok(())
    }
}

/// The values of an index's columns in a row; `None` if a partial index leaves the row out.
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

/// Whether two values are stored alike. Stricter than SQL's equality: 1.0 is not 1.00.
fn identical(left: &Datum, right: &Datum) -> bool {
    match (left, right) {
        (Datum::Null, Datum::Null) => true,
        (Datum::Null, _) | (_, Datum::Null) => false,
        (Datum::Text(left), Datum::Text(right)) => left == right,
        (Datum::Numeric(first), Datum::Numeric(second)) => {
            first.scale() == second.scale() && compare::equal(left, right)
        }
        (Datum::Float8(left), Datum::Float8(right)) => left.to_bits() == right.to_bits(),
        (Datum::Float4(left), Datum::Float4(right)) => left.to_bits() == right.to_bits(),
        (Datum::Interval(left), Datum::Interval(right)) => left == right,
        (Datum::TimeTz(time, zone), Datum::TimeTz(other_time, other_zone)) => {
            time == other_time && zone == other_zone
        }
        (
            Datum::Bool(_)
            | Datum::Int2(_)
            | Datum::Int4(_)
            | Datum::Int8(_)
            | Datum::Oid(_)
            | Datum::Char(_)
            | Datum::Bytea(_)
            | Datum::Uuid(_)
            | Datum::Date(_)
            | Datum::Time(_)
            | Datum::Timestamp(_)
            | Datum::TimestampTz(_)
            | Datum::Unsigned(_)
            | Datum::Money(_)
            | Datum::Enum(_)
            | Datum::Bits(_)
            | Datum::Inet(_),
            _,
        ) => {
            std::mem::discriminant(left) == std::mem::discriminant(right)
                && compare::equal(left, right)
        }
        // Numbers inside of these may differ in scale only.
        _ => false,
    }
}
