//! Finds the earlier lost commits that a lost commit builds on. It is replayed only after them,
//! because the rows that it writes carry their effects.
//!
//! | a commit that | builds on the last commit that |
//! | --- | --- |
//! | writes a row | wrote the row, and on those that have added to its counters since |
//! | adds to a row's counters | wrote the row |
//! | changes a row in any way | created, renamed or emptied the table, or changed its columns |
//! | writes a row with a foreign key | may have created the referenced key |
//! | changes a definition | changed that definition |
//!
//! A commit that discards a table's values builds on all that changed its rows. What a transaction
//! has only read is unknown.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, Hash, RandomState};

use catalog::{Catalog, ConstraintKind, Descriptor, ForeignKey, Relation};
use protocol::{TableId, TransactionId};
use types::Oid;

use super::history::Redefinition;
use super::printer::Fields;
use crate::logical::replay::{column_list, discards_values};

/// What a commit writes or needs. Only its hash is kept; a collision adds a dependency.
#[derive(Hash)]
enum Subject<'a> {
    Key(&'a [u8]),
    Table(Oid),
    /// The values of some columns of a referenced table.
    Referenced(Oid, &'a [i16], Vec<&'a str>),
}

/// One side of a foreign key, with its columns by name, since partitions number them differently.
struct KeySide {
    key: ForeignKey,
    columns: Vec<String>,
}

impl KeySide {
    fn new(key: &ForeignKey, table: &Relation, numbers: &[i16]) -> KeySide {
        let columns = numbers.iter().filter_map(|number| table.column_by_number(*number));
        KeySide { key: key.clone(), columns: columns.map(|one| one.name.clone()).collect() }
    }

    /// `None` if one of the row's values is null.
    fn subject<'a>(&'a self, row: &'a Fields<'_>) -> Option<Subject<'a>> {
        let value = |name: &String| row.iter().find(|(one, _)| one.name == *name)?.1.as_deref();
        let values = self.columns.iter().map(value).collect::<Option<_>>()?;
        Some(Subject::Referenced(self.key.parent, &self.key.parent_columns, values))
    }
}

#[derive(Default)]
struct ForeignKeys {
    outgoing: Vec<KeySide>,
    /// Each with whether it references the primary key.
    incoming: Vec<(KeySide, bool)>,
}

impl ForeignKeys {
    fn of(catalog: &Catalog, table: &Relation) -> ForeignKeys {
        let mut keys = ForeignKeys::default();
        for constraint in &table.constraints {
            if let ConstraintKind::ForeignKey(key) = &constraint.kind {
                keys.outgoing.push(KeySide::new(key, table, &key.columns));
            }
        }
        for (_, constraint) in catalog.foreign_keys_into(table.oid) {
            if let ConstraintKind::ForeignKey(key) = &constraint.kind
                && let Some(parent) = catalog.relation(key.parent)
            {
                let is_primary =
                    parent.primary_key().is_some_and(|one| one.oid == key.parent_index);
                keys.incoming.push((KeySide::new(key, parent, &key.parent_columns), is_primary));
            }
        }
        keys
    }
}

fn relation_of(object: Option<&Descriptor>) -> Option<&Relation> {
    if let Some(Descriptor::Relation(relation)) = object { Some(relation) } else { None }
}

/// Commits are numbered by their position in `commits`. The last is the one being described.
#[derive(Default)]
pub struct Dependencies {
    commits: Vec<TransactionId>,
    needed: BTreeSet<usize>,
    hasher: RandomState,
    last_writers: HashMap<u64, usize>,
    /// For each row, the commits that have added to its counters since it was last written.
    incrementers: HashMap<u64, Vec<usize>>,
    table_writers: HashMap<TableId, Vec<usize>>,
    /// For each object that a lost commit has created or changed, whether it existed at the fork,
    /// and for a relation with which storage.
    origins: HashMap<Oid, Origin>,
    foreign_keys: HashMap<Oid, ForeignKeys>,
}

#[derive(Clone, Copy)]
enum Origin {
    Created,
    AtFork(Option<TableId>),
}

impl Dependencies {
    pub fn begin(&mut self, commit: TransactionId) {
        self.commits.push(commit);
        self.needed.clear();
    }

    fn current(&self) -> usize {
        self.commits.len() - 1
    }

    /// The commits that the current one builds on.
    pub fn earlier(&self) -> impl Iterator<Item = TransactionId> {
        self.needed.range(..self.current()).map(|number| self.commits[*number])
    }

    fn need(&mut self, subject: &Subject<'_>) {
        self.needed.extend(self.last_writers.get(&self.hasher.hash_one(subject)));
    }

    fn replace(&mut self, subject: &Subject<'_>) {
        let (hash, current) = (self.hasher.hash_one(subject), self.current());
        self.needed.extend(self.last_writers.insert(hash, current));
        self.needed.extend(self.incrementers.remove(&hash).unwrap_or_default());
    }

    /// Whether a lost commit has written the row `key`, so that the replay has inserted it anew.
    pub fn was_written(&self, key: &[u8]) -> bool {
        self.last_writers.contains_key(&self.hasher.hash_one(Subject::Key(key)))
    }

    pub fn was_created(&self, object: Oid) -> bool {
        matches!(self.origins.get(&object), Some(Origin::Created))
    }

    /// The id of the table's storage at the fork; `None` if a lost commit created the table.
    pub fn storage_at_fork(&self, table: &Relation) -> Option<TableId> {
        match self.origins.get(&table.oid) {
            Some(Origin::Created) => None,
            Some(Origin::AtFork(storage)) => *storage,
            None => Some(table.table_id),
        }
    }

    /// Notes that the current commit changes rows of `table`. Call it once for each table.
    pub fn change_table(&mut self, table: &Relation) {
        self.need(&Subject::Table(table.oid));
        let current = self.current();
        self.table_writers.entry(table.table_id).or_default().push(current);
    }

    pub fn write_row(&mut self, key: &[u8]) {
        self.replace(&Subject::Key(key));
    }

    pub fn increment_row(&mut self, key: &[u8]) {
        let (subject, current) = (Subject::Key(key), self.current());
        self.need(&subject);
        self.incrementers.entry(self.hasher.hash_one(&subject)).or_default().push(current);
    }

    /// Notes the keys that a written row references, and those that it provides.
    pub fn link_row(
        &mut self,
        catalog: &Catalog,
        table: &Relation,
        row: &Fields<'_>,
        is_update: bool,
    ) {
        let current = self.current();
        let Dependencies { foreign_keys, hasher, last_writers, needed, .. } = self;
        let keys = foreign_keys.entry(table.oid).or_insert_with(|| ForeignKeys::of(catalog, table));
        for subject in keys.outgoing.iter().filter_map(|side| side.subject(row)) {
            needed.extend(last_writers.get(&hasher.hash_one(subject)));
        }
        let provided = keys.incoming.iter().filter(|(_, is_primary)| !(is_update && *is_primary));
        for subject in provided.filter_map(|(side, _)| side.subject(row)) {
            last_writers.insert(hasher.hash_one(subject), current);
        }
    }

    /// Notes a changed descriptor. Without `is_replayed`, the script has no statement for it, as
    /// for a step of an index build, so no commit can build on it.
    pub fn redefine(&mut self, change: &Redefinition, is_replayed: bool) {
        self.foreign_keys.clear();
        let Some(object) = change.after.as_ref().or(change.before.as_ref()) else { return };
        let before = relation_of(change.before.as_ref());
        let after = relation_of(change.after.as_ref());
        if change.before.is_none() {
            self.origins.insert(object.oid(), Origin::Created);
        }
        let origin = Origin::AtFork(before.map(|before| before.table_id));
        self.origins.entry(object.oid()).or_insert(origin);
        if !is_replayed || change.before == change.after {
            return;
        }
        self.replace(&Subject::Key(&change.key));
        let shape = |one: &Relation| (one.schema, one.name.clone(), one.table_id, column_list(one));
        if before.map(shape) != after.map(shape) {
            self.replace(&Subject::Table(object.oid()));
        }
        if let Some(before) = before.filter(|before| discards_values(before, after)) {
            self.needed.extend(self.table_writers.get(&before.table_id).into_iter().flatten());
        }
    }
}
