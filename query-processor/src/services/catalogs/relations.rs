//! A summary of the relations of all databases, with which background jobs find a relation without
//! loading every catalog.
//!
//! All descriptors are read once. After that, only those that have changed are read.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use catalog::databases::{database_of, trailing_oid};
use catalog::{Descriptor, Relation, VectorLayout};
use protocol::key::{DESCRIPTOR_TABLE, PRIMARY_INDEX, prefix};
use protocol::storage::{Direction, ScanRequest};
use protocol::{TableId, Timestamp};
use types::{Oid, SqlResult};

use super::source::read_keys;
use crate::errors;
use crate::services::Services;

/// The number of descriptors that a scan holds at a time.
const BATCH_ROWS: usize = 1_000;

#[derive(Clone, PartialEq)]
pub struct RelationSummary {
    pub oid: Oid,
    pub database: Oid,
    pub table: TableId,
    /// The numbers of the indexes in storage.
    pub indexes: Box<[u16]>,
    /// The OID of each growing vector index that has entries.
    pub vector_indexes: Box<[Oid]>,
    /// Whether a vector index awaits its rebuild, or is the replacement of one.
    pub needs_rebuild: bool,
    pub is_analyzed_automatically: bool,
}

impl RelationSummary {
    fn of(relation: &Relation, database: Oid) -> RelationSummary {
        let vector_indexes = relation
            .indexes
            .iter()
            .filter(|index| {
                index.vector_layout() == Some(VectorLayout::Growing) && !relation.is_partitioned()
            })
            .map(|index| index.oid);
        RelationSummary {
            oid: relation.oid,
            database,
            table: relation.table_id,
            indexes: relation.indexes.iter().map(|index| index.number).collect(),
            vector_indexes: vector_indexes.collect(),
            needs_rebuild: !relation.is_partitioned()
                && relation
                    .indexes
                    .iter()
                    .any(|index| relation.awaits_rebuild(index) || index.replaced_oid().is_some()),
            is_analyzed_automatically: catalog::is_stored(relation.kind)
                && !relation.options.iter().any(turns_autovacuum_off),
        }
    }
}

fn turns_autovacuum_off((name, value): &(String, String)) -> bool {
    name == "autovacuum_enabled"
        && ["false", "off", "no", "0"].iter().any(|word| value.eq_ignore_ascii_case(word))
}

#[derive(Default)]
pub struct AllRelations {
    /// `None` until all descriptors have been read.
    read_at: Option<Timestamp>,
    by_oid: BTreeMap<Oid, RelationSummary>,
    /// Pairs of a storage id and its relation.
    by_table: BTreeSet<(u32, Oid)>,
    with_vector_indexes: BTreeSet<Oid>,
    needing_rebuild: BTreeSet<Oid>,
    /// The keys of the descriptors that this binary cannot decode in full.
    incomplete: BTreeSet<Bytes>,
    /// The relations whose summaries have appeared, changed or gone, each with the storage id that it
    /// had before. Automatic ANALYZE takes them.
    pub changed_relations: BTreeMap<Oid, Option<TableId>>,
    /// The databases in which a descriptor was read that may be outdated. The `migration` crate
    /// takes them.
    pub outdated_databases: BTreeSet<Oid>,
}

impl AllRelations {
    pub fn by_oid(&self, relation: Oid) -> Option<&RelationSummary> {
        self.by_oid.get(&relation)
    }

    pub fn by_table(&self, table: TableId) -> Option<&RelationSummary> {
        let (_, relation) = self.by_table.range((table.0, 0)..=(table.0, Oid::MAX)).next()?;
        self.by_oid(*relation)
    }

    pub fn with_vector_indexes(&self) -> &BTreeSet<Oid> {
        &self.with_vector_indexes
    }

    /// See [`RelationSummary::needs_rebuild`].
    pub fn needing_rebuild(&self) -> &BTreeSet<Oid> {
        &self.needing_rebuild
    }

    /// If not, stored rows that seem to belong to no relation may still be in use.
    pub fn is_complete(&self) -> bool {
        self.incomplete.is_empty()
    }

    /// Advances to the watermark. After an error, the next call repeats the work.
    pub(super) fn update(&mut self, services: &Services) -> SqlResult<()> {
        let storage = &services.storage;
        if self.read_at.is_some_and(|read_at| storage.catalog_changed_at() <= read_at) {
            return Ok(());
        }
        let _pin = storage.pin_snapshot(storage.watermark());
        let (tau, start) = (storage.watermark(), prefix(DESCRIPTOR_TABLE, PRIMARY_INDEX));
        let since = self.read_at.unwrap_or(tau);
        let changed = services.shared.descriptors.changed_since(services, since, &start)?;
        match self.read_at.and(changed) {
            Some(keys) => {
                read_keys(services, &keys, tau, |key, value| self.set(key, value.as_deref()))?
            }
            None => self.read_all(services, tau)?,
        }
        self.read_at = Some(tau);
        Ok(())
    }

    fn read_all(&mut self, services: &Services, tau: Timestamp) -> SqlResult<()> {
        let [start, end] = [PRIMARY_INDEX, PRIMARY_INDEX + 1]
            .map(|index| Bytes::copy_from_slice(&prefix(DESCRIPTOR_TABLE, index)));
        let direction = Direction::Ascending;
        let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
        let mut cursor = services.storage.scan(request).map_err(errors::from_read)?;
        let mut missing: BTreeSet<_> =
            self.by_oid.values().map(|one| (one.database, one.oid)).collect();
        (self.read_at, self.incomplete) = (None, BTreeSet::new());
        let (mut rows, mut more) = (Vec::new(), true);
        while more {
            more = cursor.next_batch(&mut rows, BATCH_ROWS).map_err(errors::from_read)?;
            for row in rows.drain(..) {
                missing.remove(&(database_of(&row.key), trailing_oid(&row.key)));
                self.set(&row.key, Some(&row.value));
            }
        }
        missing.into_iter().for_each(|(database, oid)| self.replace(database, oid, None));
        Ok(())
    }

    fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        let (database, mut decoded) = (database_of(key), value.and_then(Descriptor::decode_prefix));
        let is_whole =
            decoded.as_ref().is_some_and(|(_, extra)| extra.iter().all(|byte| *byte == 0));
        match is_whole || value.is_none() {
            true => self.incomplete.remove(key),
            false => self.incomplete.insert(Bytes::copy_from_slice(key)),
        };
        if decoded.as_mut().is_some_and(|(descriptor, _)| ddl::may_be_outdated(descriptor)) {
            self.outdated_databases.insert(database);
        }
        let summary = match decoded {
            Some((Descriptor::Relation(relation), _)) => {
                Some(RelationSummary::of(&relation, database))
            }
            _ => None,
        };
        self.replace(database, trailing_oid(key), summary);
    }

    fn replace(&mut self, database: Oid, oid: Oid, new: Option<RelationSummary>) {
        // A reused OID can appear in one database before its removal from another has been read.
        let old = self.by_oid(oid).filter(|old| new.is_some() || old.database == database);
        if old == new.as_ref() {
            return;
        }
        let old_table = old.map(|old| old.table);
        self.changed_relations.entry(oid).or_insert(old_table);
        if let Some(table) = old_table {
            self.by_oid.remove(&oid);
            self.by_table.remove(&(table.0, oid));
            self.with_vector_indexes.remove(&oid);
            self.needing_rebuild.remove(&oid);
        }
        if let Some(new) = new {
            self.by_table.insert((new.table.0, oid));
            self.with_vector_indexes.extend((!new.vector_indexes.is_empty()).then_some(oid));
            self.needing_rebuild.extend(new.needs_rebuild.then_some(oid));
            self.by_oid.insert(oid, new);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OID: Oid = 20_000;

    fn summary(database: Oid, table: u32) -> RelationSummary {
        RelationSummary {
            oid: OID,
            database,
            table: TableId(table),
            indexes: Box::default(),
            vector_indexes: Box::default(),
            needs_rebuild: false,
            is_analyzed_automatically: true,
        }
    }

    #[test]
    fn oid_that_is_reused_in_another_database_leaves_its_old_table() {
        let mut all = AllRelations::default();
        all.replace(2, OID, Some(summary(2, 100)));
        all.replace(1, OID, Some(summary(1, 200)));
        all.replace(2, OID, None);
        assert!(all.by_table(TableId(100)).is_none());
        assert_eq!(all.by_table(TableId(200)).map(|found| found.database), Some(1));
    }
}
