//! Reconstructs the catalogs of all databases as of each *lost commit*: a commit that did not reach
//! the new primary before a failover. The reconstruction starts at the *fork*, the last timestamp
//! that the new primary received.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use catalog::databases::database_of;
use catalog::{BOOTSTRAP_DATABASE, Catalog, Descriptor, Relation};
use commit::{export_markers, previous_definitions};
use protocol::key::{DESCRIPTOR_TABLE, PRIMARY_INDEX, prefix, table_of};
use protocol::run::DecidedRunWrite;
use protocol::storage::StoredRow;
use protocol::transaction::DecidedTransaction;
use protocol::{TableId, Timestamp};
use types::{Oid, SqlResult};

use crate::services::Services;

pub type Catalogs = BTreeMap<Oid, Arc<Catalog>>;

/// One descriptor that a commit wrote.
pub struct Redefinition {
    pub key: Bytes,
    pub database: Oid,
    pub before: Option<Descriptor>,
    pub after: Option<Descriptor>,
    /// Whether the descriptor's value before this commit is known. If not, `before` is meaningless.
    pub is_known: bool,
    /// Whether the commit ran TRUNCATE on the relation. `None` if the commit is in a form that
    /// does not record this.
    pub is_truncated: Option<bool>,
}

#[derive(Default)]
pub struct History {
    rows: BTreeMap<Bytes, Bytes>,
    pub catalogs: Catalogs,
    /// For each descriptor that a lost commit writes, its encoded value before the first lost
    /// commit. A *lost commit* is one that did not reach the new primary before a failover.
    at_fork: BTreeMap<Bytes, Option<Bytes>>,
    /// The keys of the descriptors whose earlier value the lost commits did not record. Until a
    /// lost commit writes such a descriptor, its value is unknown, and the value of that first
    /// write serves as a guess.
    unknown: HashSet<Bytes>,
    /// The ids of the tables whose descriptors the lost commits write.
    defined_tables: HashSet<TableId>,
}

fn descriptor_writes(commit: &DecidedTransaction) -> impl Iterator<Item = DecidedRunWrite<'_>> {
    commit.writes.system_writes().filter(|write| table_of(write.key) == Some(DESCRIPTOR_TABLE))
}

impl History {
    pub fn survey(&mut self, commit: &DecidedTransaction) {
        for (key, value) in previous_definitions::read(commit) {
            self.at_fork.entry(key).or_insert(value);
        }
        for DecidedRunWrite { key, value } in descriptor_writes(commit) {
            if !self.at_fork.contains_key(key) {
                // Copy the key, so that it does not keep the journal's whole buffer in memory.
                let key = Bytes::copy_from_slice(key);
                self.at_fork.insert(key.clone(), value.map(Bytes::copy_from_slice));
                self.unknown.insert(key);
            }
            if let Some(Descriptor::Relation(table)) = value.and_then(Descriptor::decode) {
                self.defined_tables.insert(table.table_id);
            }
        }
    }

    /// Loads the catalogs as they were at `fork`, the last timestamp that the new primary received.
    /// If storage still has that snapshot (`is_retained`), they are read from it. Otherwise they
    /// are derived by undoing the lost commits.
    pub fn rewind(
        &mut self,
        services: &Services,
        fork: Timestamp,
        is_retained: bool,
    ) -> SqlResult<()> {
        let tau = if is_retained { fork } else { services.storage.watermark() };
        let _pin = services.storage.pin_snapshot(tau);
        let rows =
            services.rows_with_prefix(prefix(DESCRIPTOR_TABLE, PRIMARY_INDEX).to_vec(), tau)?;
        self.rows = rows.into_iter().map(|row| (row.key, row.value)).collect();
        let at_fork = std::mem::take(&mut self.at_fork);
        match is_retained {
            true => self.unknown.clear(),
            false => at_fork.into_iter().for_each(|(key, value)| drop(self.set(key, value))),
        }
        self.load(fork)
    }

    fn set(&mut self, key: Bytes, value: Option<Bytes>) -> Option<Bytes> {
        match value {
            Some(value) => self.rows.insert(key, value),
            None => self.rows.remove(&key),
        }
    }

    fn load(&mut self, version: Timestamp) -> SqlResult<()> {
        let scan = |start: Vec<u8>| {
            let rows = self.rows.range(Bytes::from(start.clone())..);
            Ok(rows
                .take_while(|(key, _)| key.starts_with(&start))
                .map(|(key, value)| StoredRow { key: key.clone(), value: value.clone() })
                .collect())
        };
        let (first, mut catalogs) = (Arc::new(Catalog::load(version, scan)?), Catalogs::new());
        for database in first.databases().filter(|one| one.oid != BOOTSTRAP_DATABASE) {
            let catalog = first.load_other(database.oid, scan)?;
            catalogs.extend(catalog.map(|catalog| (database.oid, Arc::new(catalog))));
        }
        catalogs.insert(BOOTSTRAP_DATABASE, first);
        self.catalogs = catalogs;
        Ok(())
    }

    pub fn apply(&mut self, commit: &DecidedTransaction) -> SqlResult<Vec<Redefinition>> {
        let mut writes: Vec<DecidedRunWrite<'_>> = descriptor_writes(commit).collect();
        writes.sort_by_key(|write| write.key);
        let (mut changes, mut removed, mut added) = (Vec::new(), Vec::new(), Vec::new());
        let truncated = export_markers::truncated_tables(commit);
        let has_markers = !truncated.is_empty() || !previous_definitions::read(commit).is_empty();
        for DecidedRunWrite { key, value } in writes {
            let key = Bytes::copy_from_slice(key);
            let value = value.map(Bytes::copy_from_slice);
            let before = self.set(key.clone(), value.clone());
            let decode = |row: &Option<Bytes>| row.as_deref().map(Descriptor::decode);
            let (old, new) = (decode(&before), decode(&value));
            let is_readable = !matches!(old, Some(None)) && !matches!(new, Some(None));
            let is_known = !self.unknown.remove(&key) && is_readable;
            removed.extend(before.map(|value| StoredRow { key: key.clone(), value }));
            added.extend(value.map(|value| StoredRow { key: key.clone(), value }));
            let (database, before, after) = (database_of(&key), old.flatten(), new.flatten());
            let is_truncated = has_markers
                .then(|| after.as_ref().is_some_and(|after| truncated.contains(&after.oid())));
            changes.push(Redefinition { key, database, before, after, is_known, is_truncated });
        }
        let Some(database) = changes.first().map(|change| change.database) else {
            return Ok(changes);
        };
        let is_local = |change: &Redefinition| {
            change.database == database
                && !change.before.iter().chain(&change.after).any(Descriptor::is_shared)
        };
        let catalog = self.catalogs.get(&database).filter(|_| changes.iter().all(is_local));
        match catalog.and_then(|one| one.refresh(commit.tau_commit, &removed, &added)) {
            Some(catalog) => drop(self.catalogs.insert(database, Arc::new(catalog))),
            None => self.load(commit.tau_commit)?,
        }
        Ok(changes)
    }

    /// Whether no descriptor has a guessed value at the lost commit that is being described.
    pub fn is_exact(&self) -> bool {
        self.unknown.is_empty()
    }

    pub fn is_defined_by_lost_commit(&self, table: TableId) -> bool {
        self.defined_tables.contains(&table)
    }

    pub fn table(&self, table: TableId) -> Option<(Arc<Catalog>, Arc<Relation>)> {
        let mut catalogs = self.catalogs.values();
        catalogs.find_map(|one| Some((one.clone(), one.relation_of_table(table)?.clone())))
    }

    pub fn relation(&self, oid: Oid) -> Option<(Arc<Catalog>, Arc<Relation>)> {
        self.catalogs.values().find_map(|one| Some((one.clone(), one.relation(oid)?.clone())))
    }
}
