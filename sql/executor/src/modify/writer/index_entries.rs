//! Maintains the index entries of a written row, and checks unique and exclusion constraints on
//! them.

use bytes::Bytes;
use catalog::VectorLayout;
use encoding::references::has_references;
use planner::plan::{TargetIndex, deferrable_arbiter_error};
use protocol::key::PREFIX_BYTES;
use protocol::transaction::{ConflictClass, Write};
use smallvec::SmallVec;
use types::{Datum, Row, SqlResult};

use super::identical::identical;
use super::{TableWriter, index_values};
use crate::context::internal;
use crate::environment::{CheckedRows, DeferredCheck};
use crate::locking::{self, Mode, OnDuplicate, find_unique};
use crate::modify::exclusion::Search;
use crate::modify::{errors, exclusion};
use crate::rows::{IndexEntry, split_entry};
use crate::vector_lists::growing::removal_key;

/// The entries of one row in one index, and the row's values for the index's columns.
type Entries = (SmallVec<IndexEntry, 1>, SmallVec<Datum, 3>);

/// The key of a conflicting row, and its stored value if the search has read all of the latest one.
type Conflict = (Bytes, Option<Bytes>);

impl TableWriter<'_> {
    /// Checks exclusion constraints and deferrable unique keys, or queues the check for the end of
    /// the statement or transaction. `before` holds the row's old storage key, if any, and `key` is
    /// its new storage key.
    pub(super) fn check_exclusions(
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
            let may_be_pending = exclusion.deferrable || locking::for_writes(self.env).is_some();
            let loses_pending_check = may_be_pending && !before.contains(&key);
            if old_values.is_some_and(is_same) && !loses_pending_check {
                continue;
            }
            let (env, codec) = (self.env, &self.codec);
            // For a deferrable unique key, search for a conflict now, and queue a recheck only if
            // one is found. For a deferrable exclusion constraint, do not search now, but queue a
            // check for every row.
            if !exclusion.deferrable || exclusion.is_key {
                let own = [before, &[key]].concat();
                let search = Search {
                    env,
                    codec,
                    exclusion,
                    values: &values,
                    own: &own,
                    scope: &self.scope,
                };
                let Some((_, other)) = search.run(Some(key))? else {
                    if let Some(locks) = locking::for_writes(env)
                        && let Some(key) = exclusion::values_key(codec, exclusion, &values)
                    {
                        locks.note_values_locked(&key);
                    }
                    continue;
                };
                if !exclusion.deferrable {
                    return Err(exclusion::violation(env, codec, exclusion, &values, &other)?);
                }
            }
            let check = DeferredCheck {
                constraint: exclusion.constraint,
                child: self.target.relation.oid,
                values: Row::new(),
                row_key: key.clone(),
                rows: CheckedRows::One,
                trigger: None,
                group: None,
            };
            match env.is_deferred(exclusion.constraint, exclusion.initially_deferred) {
                true => env.defer(check)?,
                false => self.events.borrow_mut().recheck_later(check),
            }
        }
        Ok(())
    }

    /// A row that its transaction inserts and deletes again has locked its values in
    /// each exclusion constraint, but leaves nothing that a search would find. Claims these values, in
    /// case the lock is lost.
    pub(super) fn claim_own_values(&self, key: &Bytes, row: &[Datum]) -> SqlResult<()> {
        if self.target.exclusions.is_empty() {
            return Ok(());
        }
        let Some(stored) = self.env.get_stored(key, true)? else { return Ok(()) };
        if !crate::row_versions::is_own(self.env, &stored)? {
            return Ok(());
        }
        for exclusion in self.target.exclusions.iter().filter(|one| !one.deferrable || one.is_key) {
            let Some(values) = self.index_values(exclusion.index, row)? else { continue };
            let both = [&values[..], &values[..]].concat();
            if let Some(key) = exclusion::values_key(&self.codec, exclusion, &values)
                && crate::evaluate::holds(exclusion.condition.as_ref(), &both, &self.scope)?
            {
                locking::claim_lock(self.env, &key, Mode::KeyWrite)?;
            }
        }
        Ok(())
    }

    /// Returns the conflict class for writing an index entry. The class determines which concurrent
    /// transactions the write conflicts with at COMMIT. A unique entry is `Exclusive`. So is an
    /// entry of an exclusion constraint, so that concurrent transactions detect the entry when they
    /// check their key ranges. Other entries conflict only with the ranges that others have read.
    fn class_of(&self, position: usize, entry: &IndexEntry) -> Option<ConflictClass> {
        let is_watched = self.target.exclusions.iter().any(|known| known.index == position);
        (entry.exclusive || is_watched).then_some(ConflictClass::Exclusive)
    }

    /// Finds a row that conflicts with `row` in one of the `arbiters`, or in any index
    /// if `arbiters` is empty.
    pub fn find_conflict(&self, row: &Row, arbiters: &[usize]) -> SqlResult<Option<Conflict>> {
        let is_arbiter = |position: usize| arbiters.is_empty() || arbiters.contains(&position);
        let indexes = self.codec.indexes().iter().enumerate();
        let mut unique =
            indexes.filter(|(at, index)| index.unique && is_arbiter(*at)).map(|(at, _)| at);
        let (first, has_several) = (unique.next(), unique.next().is_some());
        // Decide whether to release the key locks that the search takes if it finds a conflict.
        // They must be kept if an ON CONFLICT arbiter is an exclusion constraint. The check of an
        // exclusion constraint reads an index range that is validated at COMMIT, so the range must
        // stay locked until then.
        let has_exclusion = self.target.exclusions.iter().any(|known| is_arbiter(known.index));
        let Some(locks) = locking::for_writes(self.env).filter(|_| has_several && !has_exclusion)
        else {
            return Ok(self.first_conflict(row, arbiters)?.map(|(_, found)| found));
        };
        // A row that conflicts is not inserted. So if the row passes the first unique index and
        // conflicts in a later one, release the key locks that these checks took.
        let mut found = None;
        locks.unlock_if(&mut || {
            found = self.first_conflict(row, arbiters)?;
            Ok(found.as_ref().is_some_and(|(position, _)| Some(*position) != first))
        })?;
        Ok(found.map(|(_, found)| found))
    }

    /// Like [`Self::find_conflict`], but also returns the position of the index in which the
    /// conflict was found.
    fn first_conflict(
        &self,
        row: &Row,
        arbiters: &[usize],
    ) -> SqlResult<Option<(usize, Conflict)>> {
        // Check the indexes in creation order. A deferrable constraint cannot be an ON CONFLICT
        // arbiter, but that error is raised only if no earlier index has a conflict.
        for (position, index) in self.codec.indexes().iter().enumerate() {
            let exclusion = self.target.exclusions.iter().find(|known| known.index == position);
            if !arbiters.is_empty() && !arbiters.contains(&position) {
                continue;
            }
            let found = match exclusion {
                Some(exclusion) if exclusion.deferrable => {
                    return Err(deferrable_arbiter_error(&exclusion.name));
                }
                Some(exclusion) => {
                    let Some(values) = self.index_values(position, row)? else { continue };
                    let (env, codec) = (self.env, &self.codec);
                    let search = Search {
                        env,
                        codec,
                        exclusion,
                        values: &values,
                        own: &[],
                        scope: &self.scope,
                    };
                    search.run(None)?.map(|(key, _)| (key, None))
                }
                None if index.unique => self.find_duplicate(position, row)?,
                None => None,
            };
            if let Some(found) = found {
                return Ok(Some((position, found)));
            }
        }
        Ok(None)
    }

    /// Finds the row that has the same values as `row` in the unique index at `position`.
    fn find_duplicate(&self, position: usize, row: &Row) -> SqlResult<Option<Conflict>> {
        let index = self.codec.index(position)?;
        if index.primary {
            let key = self.codec.row_key(row, || [0; 16])?;
            // In locking mode, the row can change until the caller has locked it.
            let is_final = locking::for_writes(self.env).is_none();
            let is_usable = |value: &Bytes| is_final && !has_references(value);
            let found = find_unique(self.env, &key, OnDuplicate::ReadRow)?;
            return Ok(found.map(|value| (key, Some(value).filter(is_usable))));
        }
        let values = self.index_values(position, row)?;
        let Some(values) = values.filter(|values| index.is_exclusive(values)) else {
            return Ok(None);
        };
        let key = self.codec.unique_key(position, &values)?;
        let Some(entry) = find_unique(self.env, &key, OnDuplicate::ReadRow)? else {
            return Ok(None);
        };
        Ok(Some((self.codec.row_key_from_suffix(split_entry(&entry)?.0), None)))
    }

    pub(super) fn write(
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

    /// Writes or removes an index entry of a locked row. Only the holder of the row lock can write
    /// the entry, so locking the entry never waits.
    fn overwrite_entry(
        &self,
        key: Bytes,
        value: Option<Bytes>,
        class: Option<ConflictClass>,
    ) -> SqlResult<()> {
        if let Some((locks, class)) = locking::for_writes(self.env).zip(class) {
            let is_key_write = class == ConflictClass::Exclusive;
            locks
                .lock_entry(&key, if is_key_write { Mode::KeyWrite } else { Mode::NoKeyUpdate })?;
        }
        self.write(key, value, class)
    }

    pub(super) fn check_primary_key(&self, key: &Bytes, row: &[Datum]) -> SqlResult<()> {
        if find_unique(self.env, key, OnDuplicate::Fail)?.is_none() {
            return self.env.locks().map_or(Ok(()), |locks| locks.note_key_taken(key));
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
    pub(super) fn index_values(&self, position: usize, row: &[Datum]) -> SqlResult<Option<Row>> {
        index_values(&self.codec, self.target_index(position), position, row, &self.scope)
    }

    /// Returns the entries that a row has in the index at `position`, and the row's values for that
    /// index's columns. Returns `None` if a partial index excludes the row.
    pub(super) fn entries(
        &self,
        position: usize,
        row: &[Datum],
        key: &[u8],
    ) -> SqlResult<Option<Entries>> {
        let index = self.codec.index(position)?;
        let columns = index.attributes.iter().map(|attribute| row.get((*attribute)?).cloned());
        let is_partial = self.target_index(position).is_some_and(|bound| bound.predicate.is_some());
        let plain: Option<SmallVec<_, 3>> = if is_partial { None } else { columns.collect() };
        let values = match plain {
            Some(values) => values,
            None => match self.index_values(position, row)? {
                Some(values) => values.into(),
                None => return Ok(None),
            },
        };
        let entries = if index.inverted.is_empty() && index.vector.is_none() {
            SmallVec::from([self.codec.index_entry(position, &values, row, key)?])
        } else {
            let lists = |position| self.env.vector_lists(&self.codec, position);
            self.codec.index_entries(position, &values, row, key, &lists)?.into()
        };
        Ok(Some((entries, values)))
    }

    /// Whether the unique entry `key` exists, after waiting for a writer of its row.
    fn is_taken(&self, key: &Bytes) -> SqlResult<bool> {
        let Some(entry) = find_unique(self.env, key, OnDuplicate::Fail)? else { return Ok(false) };
        let row = self.codec.row_key_from_suffix(split_entry(&entry)?.0);
        Ok(!locking::lock_key(self.env, &row, Mode::WriteProbe)?
            || find_unique(self.env, key, OnDuplicate::Fail)?.is_some())
    }

    /// Writes a new index entry. Fails if the entry must be unique and its key already exists.
    pub(super) fn write_entry(
        &self,
        position: usize,
        entry: IndexEntry,
        values: &[Datum],
    ) -> SqlResult<()> {
        if entry.exclusive && self.is_taken(&entry.key)? {
            let relation = &self.target.relation;
            return Err(errors::duplicate(
                self.env,
                relation,
                &relation.indexes[position],
                values,
            )?);
        }
        let class = self.class_of(position, &entry);
        match entry.exclusive {
            true => self.write(entry.key, Some(entry.value), class),
            // Write a non-unique entry as an overwrite, because it may already exist: since the
            // statement began, a row with the same row key may have been inserted and then deleted.
            false => self.overwrite_entry(entry.key, Some(entry.value), class),
        }
    }

    pub(super) fn remove_entry(&self, position: usize, entry: IndexEntry) -> SqlResult<()> {
        if self.is_of_another_row(position, &entry)? {
            return Ok(());
        }
        self.write_removal(position, &entry)?;
        let class = self.class_of(position, &entry);
        self.overwrite_entry(entry.key, None, class)
    }

    /// Tells the job of a [growing](crate::vector_lists::growing) vector index that a row has lost its
    /// entry, which the job may have moved.
    fn write_removal(&self, position: usize, entry: &IndexEntry) -> SqlResult<()> {
        if !matches!(self.codec.index(position)?.vector, Some((_, VectorLayout::Growing))) {
            return Ok(());
        }
        let key = removal_key(&entry.key[..PREFIX_BYTES], split_entry(&entry.value)?.0);
        self.write(key, Some(Bytes::new()), None)
    }

    /// Whether the stored entry with the key of `entry` points to a different row. This can happen
    /// during the backfill of a unique index, when two rows may still have the same index key.
    fn is_of_another_row(&self, position: usize, entry: &IndexEntry) -> SqlResult<bool> {
        let state = self.target.relation.indexes[position].state;
        if !entry.exclusive || state != catalog::IndexState::Building {
            return Ok(false);
        }
        let Some(stored) = self.env.get_latest(&entry.key)? else { return Ok(false) };
        Ok(split_entry(&stored)?.0 != split_entry(&entry.value)?.0)
    }

    pub(super) fn change_entries(
        &self,
        position: usize,
        before: Option<Entries>,
        after: Option<Entries>,
    ) -> SqlResult<()> {
        let (before, old_values) = before.unwrap_or_default();
        let (after, values) = after.unwrap_or_default();
        if let ([before], [after]) = (before.as_slice(), after.as_slice()) {
            // In a vector index, rewrite the entry if the row's vector changed, even if the old and
            // new entries are equal. A vector index groups similar vectors into numbered lists. If
            // the index was created without centroids, writers put every entry into list 0, so the
            // two entries look equal. But a background job may since have moved the stored entry to
            // the list that suits the old vector.
            if self.codec.index(position)?.vector.is_some()
                && before == after
                && !types::compare::equal(&old_values[0], &values[0])
            {
                return self.write_entry(position, after.clone(), &values);
            }
            return self.change_entry(position, before.clone(), after.clone(), &values);
        }
        // The general case: the old or the new row has no index entry (as in a partial index) or
        // several (as in an inverted index). The entries of one row are sorted, which allows a
        // binary search.
        let find = |entries: &[IndexEntry], key: &[u8]| {
            entries.binary_search_by(|entry| entry.key[..].cmp(key)).is_ok()
        };
        for entry in before.iter().filter(|entry| !find(&after, &entry.key)) {
            if self.is_of_another_row(position, entry)? {
                continue;
            }
            self.write_removal(position, entry)?;
            self.overwrite_entry(entry.key.clone(), None, self.class_of(position, entry))?;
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
        values: &[Datum],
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
                self.write_removal(position, &before)?;
                let class = self.class_of(position, &before);
                self.overwrite_entry(before.key, None, class)?;
                self.write_entry(position, after, values)
            }
        }
    }
}
