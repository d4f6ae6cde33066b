//! Loads and caches catalog snapshots.
//!
//! The cache has the newest catalog of each recently used database, and the last older one that was
//! asked for. Either is made from the newest by reading the descriptors that have changed. A
//! database takes its roles and databases from the catalog of `postgres`, so that they exist once.

pub(crate) mod changes;
pub(crate) mod relations;
mod source;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use catalog::databases::{cluster_descriptors, own_rows};
use catalog::{BOOTSTRAP_DATABASE, Catalog, Descriptor};
use commit::snapshots::Age;
use executor::vector_lists::Lists;
use protocol::Timestamp;
use protocol::threshold::Threshold;
use types::{Oid, SqlError, SqlResult, sqlstate};

use self::relations::AllRelations;
use self::source::{Source, Wanted, key_prefix};
use crate::services::Services;
use crate::services::byte_cache::{ByteCache, share_of_memory};
use crate::services::interruptible::{self, WaitMutex};

/// The centroids of vector indexes, by the index's OID and its key prefix in storage. Those of a growing
/// index follow their version.
pub type CentroidCache = ByteCache<(Oid, protocol::TableId, u16), (Option<Bytes>, Arc<Lists>)>;

const MAXIMUM_BYTES: Threshold = Threshold::unlimited((2 << 10)..=(64 << 10));
/// The cache takes at most this part of the node's memory.
const MEMORY_DIVISOR: usize = 8;
/// One catalog counts as at most this part of the cache, so that a few very large ones do not displace
/// each other.
const ENTRY_DIVISOR: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Snapshot {
    Newest,
    Older,
}

#[derive(Default)]
pub struct CatalogCache {
    sources: ByteCache<(Oid, Snapshot), Arc<Source>>,
    /// Locked while a catalog is loaded, so that concurrent sessions wait for that load instead of
    /// repeating it.
    loading: WaitMutex<()>,
    relations: WaitMutex<AllRelations>,
}

impl CatalogCache {
    fn find(&self, database: Oid, version: Timestamp) -> Option<Arc<Catalog>> {
        [Snapshot::Newest, Snapshot::Older].into_iter().find_map(|snapshot| {
            let source = self.sources.get(&(database, snapshot))?;
            (source.catalog.version == version).then(|| Arc::clone(&source.catalog))
        })
    }

    /// Stores `source`, which was made from `base`, the database's newest catalog so far.
    fn store(&self, source: &Arc<Source>, base: Option<&Source>) {
        let catalog = &source.catalog;
        let snapshot = match base {
            Some(base) if source.read_at < base.read_at => Snapshot::Older,
            Some(base) => {
                self.forget_outdated(&base.catalog, catalog);
                Snapshot::Newest
            }
            None => Snapshot::Newest,
        };
        let capacity = share_of_memory(MEMORY_DIVISOR, MAXIMUM_BYTES.get());
        let bytes = source.bytes.min(capacity / ENTRY_DIVISOR);
        self.sources.insert((catalog.database, snapshot), Arc::clone(source), bytes, capacity);
    }

    /// Removes the catalogs of dropped databases, and the older catalog that was made from `old`. That
    /// one would become expensive to compare with the newest.
    fn forget_outdated(&self, old: &Catalog, new: &Catalog) {
        self.sources.remove(&(new.database, Snapshot::Older));
        if new.database != BOOTSTRAP_DATABASE {
            return;
        }
        for oid in new.changed_since(old) {
            if old.database_by_oid(oid).is_some() && new.database_by_oid(oid).is_none() {
                self.sources.remove(&(oid, Snapshot::Newest));
                self.sources.remove(&(oid, Snapshot::Older));
            }
        }
    }
}

/// The catalog of `postgres`, from which that of any other `database` takes roles and databases.
fn first_catalog(
    services: &Services,
    database: Oid,
    tau: Timestamp,
) -> SqlResult<Option<Arc<Catalog>>> {
    (database != BOOTSTRAP_DATABASE).then(|| services.catalog_at(tau)).transpose()
}

/// Builds the `wanted` catalog, from any snapshot `base` of its database.
fn build(services: &Services, wanted: Wanted<'_>, base: Option<&Source>) -> SqlResult<Arc<Source>> {
    // Even without `base`, this starts the log in time for the next refresh.
    let since = base.map_or(wanted.tau, |base| base.read_at.min(wanted.tau));
    let start = key_prefix(wanted.database);
    let changed = services.shared.descriptors.changed_since(services, since, &start)?;
    Source::build(services, wanted, base, changed)
}

/// The successive catalogs of one database, for a reader of commits. Once that reader has been behind,
/// they are built apart from the cache, so that they neither block nor displace the sessions' loads.
#[derive(Default)]
pub struct CatalogHistory {
    own: Option<Arc<Source>>,
    /// The catalog of `postgres`, if the database is another one.
    first: Option<Arc<Source>>,
}

impl CatalogHistory {
    /// The catalog as of `tau`. `written` has the descriptor keys that have changed since the
    /// previous call.
    pub fn advance(
        &mut self,
        services: &Services,
        database: Oid,
        tau: Timestamp,
        written: BTreeSet<Bytes>,
    ) -> SqlResult<Arc<Catalog>> {
        if self.own.is_none() && services.storage.catalog_changed_at() <= tau {
            return services.catalog_of(database, tau);
        }
        let next = |last: Option<&Source>, database: Oid, first: Option<&Catalog>| {
            let wanted = Wanted { database, tau, version: tau, first };
            if last.is_none() {
                let newest = services.catalogs.sources.peek(&(database, Snapshot::Newest));
                return build(services, wanted, newest.as_deref());
            }
            let start = key_prefix(database);
            let keys = written.iter().filter(|key| key.starts_with(&start)).cloned().collect();
            Source::build(services, wanted, last, Some(keys))
        };
        let first = (database != BOOTSTRAP_DATABASE)
            .then(|| next(self.first.as_deref(), BOOTSTRAP_DATABASE, None))
            .transpose()?;
        let own = next(self.own.as_deref(), database, first.as_ref().map(|first| &*first.catalog))?;
        let catalog = Arc::clone(&own.catalog);
        *self = CatalogHistory { own: Some(own), first };
        Ok(catalog)
    }
}

impl Services {
    /// Whether the privileges in `catalog` may be out of date, because the stored catalog has
    /// changed since they were read.
    pub fn has_newer_access(&self, catalog: &Catalog) -> bool {
        self.storage.catalog_changed_at() > catalog.access_version()
    }

    /// Updates a transaction's `catalog` with the newest privileges. `age` says whether the
    /// transaction reads a current or a historical snapshot.
    pub fn apply_present_access(&self, catalog: &mut Arc<Catalog>, age: Age) -> SqlResult<()> {
        if self.has_newer_access(catalog) {
            let present = self.latest_catalog(catalog.database)?;
            *catalog = match age {
                Age::Now => Arc::new(catalog.with_access_changes(&present)),
                Age::At(_) | Age::AtMost(_) => {
                    let older = self.catalogs.sources.peek(&(catalog.database, Snapshot::Older));
                    match older.filter(|older| Arc::ptr_eq(&older.catalog, catalog)) {
                        Some(older) => older.with_access_of(&present),
                        None => Arc::new(catalog.with_access_of(&present)),
                    }
                }
            };
        }
        Ok(())
    }

    /// The catalog of the database `postgres` as of `tau`; storage must have reached `tau`. This
    /// catalog includes the cluster's roles and databases.
    pub fn catalog_at(&self, tau: Timestamp) -> SqlResult<Arc<Catalog>> {
        self.catalog_of(BOOTSTRAP_DATABASE, tau)
    }

    /// The latest catalog that holds the objects shared by all databases, such as roles. See
    /// [`Services::latest_catalog`].
    pub fn latest_shared_catalog(&self) -> SqlResult<Arc<Catalog>> {
        self.latest_catalog(BOOTSTRAP_DATABASE)
    }

    /// The catalog of a database as of the watermark. While a node catches up, its watermark may
    /// advance so fast that the row versions being read are garbage collected. In that case, this
    /// function pins a snapshot and reads again.
    pub fn latest_catalog(&self, database: Oid) -> SqlResult<Arc<Catalog>> {
        let tau = self.storage.watermark();
        let loaded = self.catalog_of(database, tau);
        if loaded.is_ok() || self.committer.check_snapshot_retained(tau).is_ok() {
            return loaded;
        }
        let _pin = self.storage.pin_snapshot(tau);
        self.catalog_of(database, self.storage.watermark())
    }

    /// The catalog of a database as of `tau`. Storage must have reached `tau`.
    pub fn catalog_of(&self, database: Oid, tau: Timestamp) -> SqlResult<Arc<Catalog>> {
        let (cache, version) = (&self.catalogs, self.storage.catalog_changed_at().min(tau));
        if let Some(found) = cache.find(database, version) {
            return Ok(found);
        }
        let first = first_catalog(self, database, tau)?;
        let _loading = interruptible::lock(&cache.loading)?;
        if let Some(found) = cache.find(database, version) {
            return Ok(found);
        }
        let newest = cache.sources.peek(&(database, Snapshot::Newest));
        let wanted = Wanted { database, tau, version, first: first.as_deref() };
        let source = build(self, wanted, newest.as_deref())?;
        cache.store(&source, newest.as_deref());
        Ok(Arc::clone(&source.catalog))
    }

    /// As [`Services::catalog_of`], for work that visits many databases once. It does not displace the
    /// catalogs that sessions use.
    pub fn visit_catalog(&self, database: Oid, tau: Timestamp) -> SqlResult<Arc<Catalog>> {
        if database == BOOTSTRAP_DATABASE
            || self.catalogs.sources.peek(&(database, Snapshot::Newest)).is_some()
        {
            return self.catalog_of(database, tau);
        }
        metrics::counter!("quorate_catalog_loads_total").increment(1);
        let scan = |start| self.rows_with_prefix(start, tau);
        let catalog = self.catalog_at(tau)?.load_other(database, scan)?;
        catalog.map(Arc::new).ok_or_else(crate::errors::no_such_database)
    }

    /// The catalogs of all databases. Periodic work must use [`Services::with_relations`] instead.
    pub fn all_catalogs(&self, tau: Timestamp) -> SqlResult<Vec<Arc<Catalog>>> {
        let first = self.catalog_at(tau)?;
        let others = first.databases().filter(|database| database.oid != BOOTSTRAP_DATABASE);
        let others = others.map(|database| self.visit_catalog(database.oid, tau));
        std::iter::once(Ok(Arc::clone(&first))).chain(others).collect()
    }

    /// Calls `work`, which must not wait, with the relations of all databases as of the watermark.
    pub fn with_relations<T>(&self, work: impl FnOnce(&mut AllRelations) -> T) -> SqlResult<T> {
        let mut relations = interruptible::lock(&self.catalogs.relations)?;
        relations.update(self)?;
        Ok(work(&mut relations))
    }

    /// The stored descriptors of one database, without the shared objects.
    pub fn own_descriptors(&self, database: Oid, tau: Timestamp) -> SqlResult<Vec<Descriptor>> {
        self.catalog_of(database, tau)?.check_complete()?;
        if database != BOOTSTRAP_DATABASE {
            let [own, _] = own_rows(database);
            return self.descriptors(own, tau);
        }
        let mut descriptors = self.descriptors(cluster_descriptors(), tau)?;
        descriptors.retain(|descriptor| !descriptor.is_shared());
        Ok(descriptors)
    }

    /// The descriptors whose keys begin with `start`.
    fn descriptors(&self, start: Vec<u8>, tau: Timestamp) -> SqlResult<Vec<Descriptor>> {
        let corrupted = || {
            SqlError::new(
                sqlstate::DATA_CORRUPTED,
                "could not decode a catalog entry written by a different Quorate version",
            )
        };
        let rows = self.rows_with_prefix(start, tau)?;
        rows.iter().map(|row| Descriptor::decode(&row.value).ok_or_else(corrupted)).collect()
    }
}
