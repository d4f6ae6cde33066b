//! Loads and caches catalog snapshots.

mod changes;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use catalog::databases::{cluster_descriptors, own_rows};
use catalog::{BOOTSTRAP_DATABASE, Catalog, Descriptor};
use commit::snapshots::Age;
use executor::vector_lists::Lists;
use limits::shared::Mutex;
use protocol::Timestamp;
use protocol::storage::StoredRow;
use protocol::threshold::Threshold;
use types::{Oid, SqlError, SqlResult, sqlstate};

use self::changes::DescriptorChanges;
use crate::errors;
use crate::governor::counted_map::CountedMap;
use crate::services::Services;
use crate::services::interruptible::WaitMutex;

/// The centroids of vector indexes, by the index's OID and its key prefix in storage. Those of a growing
/// index follow their version.
pub type CentroidCache =
    CountedMap<(Oid, protocol::TableId, u16), (Option<bytes::Bytes>, Arc<Lists>)>;

/// How many catalog snapshots are cached per database: the newest, and older ones that open
/// transactions may still read.
const KEPT_CATALOGS: Threshold = Threshold::new(4, 1..=2);

/// The most catalog snapshots that are cached, over all databases.
const MAXIMUM_KEPT_CATALOGS: Threshold = Threshold::new(256, 4..=8);

/// A catalog with the descriptor rows that it was built from.
#[derive(Clone)]
struct Source {
    catalog: Arc<Catalog>,
    rows: BTreeMap<Bytes, Bytes>,
    read_at: Timestamp,
}

#[derive(Default)]
struct Sources {
    /// The most recently loaded catalog of each database. The next load of that database starts
    /// from it.
    last: HashMap<Oid, Option<Source>>,
    changes: DescriptorChanges,
}

#[derive(Default)]
pub struct CatalogCache {
    /// The cached catalog snapshots, newest first.
    recent: Mutex<VecDeque<Arc<Catalog>>>,
    /// Locked while a catalog is loaded, so that concurrent sessions wait for that load instead of
    /// repeating it.
    sources: WaitMutex<Sources>,
}

/// The successive catalogs of one database, for a reader of commits. Once that reader has been behind,
/// they are built apart from the cache, so that they neither block nor displace the sessions' loads.
#[derive(Default)]
pub struct CatalogHistory(Option<Source>);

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
        if self.0.is_none() && services.storage.catalog_changed_at() <= tau {
            return services.catalog_of(database, tau);
        }
        let mut changed = Some(written);
        if self.0.is_none() {
            let mut sources = crate::services::interruptible::lock(&services.catalogs.sources)?;
            sources.changes.update(&*services.storage);
            self.0 = sources.last.get(&database).cloned().flatten();
            let keys =
                self.0.as_ref().and_then(|last| sources.changes.since(last.read_at.min(tau)));
            changed = keys.map(|keys| keys.into_iter().cloned().collect());
        }
        let changed = changed.as_ref().map(|keys| keys.iter().collect());
        services.rebuild(&mut self.0, changed, database, tau, tau)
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
            *catalog = Arc::new(match age {
                Age::Now => catalog.with_access_changes(&present),
                Age::At(_) | Age::AtMost(_) => catalog.with_access_of(&present),
            });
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
        let changed = self.storage.catalog_changed_at();
        let is_wanted = |known: &Catalog| known.version == changed && known.database == database;
        if changed <= tau {
            let known = self.catalogs.recent.lock();
            if let Some(found) = known.iter().find(|known| is_wanted(known)) {
                return Ok(Arc::clone(found));
            }
        }
        let loaded = self.load_catalog(database, tau, changed.min(tau))?;
        if changed <= tau {
            let mut known = self.catalogs.recent.lock();
            known.retain(|one| !is_wanted(one));
            known.push_front(Arc::clone(&loaded));
            let mut of_database = 0;
            known.retain(|one| {
                of_database += usize::from(one.database == database);
                one.database != database || of_database <= KEPT_CATALOGS.get()
            });
            known.truncate(MAXIMUM_KEPT_CATALOGS.get());
        }
        Ok(loaded)
    }

    /// The catalogs of all databases, for cluster-wide background work.
    pub fn all_catalogs(&self, tau: Timestamp) -> SqlResult<Vec<Arc<Catalog>>> {
        let first = self.catalog_at(tau)?;
        let others = first.databases().filter(|database| database.oid != BOOTSTRAP_DATABASE);
        let others = others.map(|database| self.catalog_of(database.oid, tau));
        std::iter::once(Ok(Arc::clone(&first))).chain(others).collect()
    }

    fn load_catalog(
        &self,
        database: Oid,
        tau: Timestamp,
        version: Timestamp,
    ) -> SqlResult<Arc<Catalog>> {
        let mut sources = crate::services::interruptible::lock(&self.catalogs.sources)?;
        let Sources { last, changes } = &mut *sources;
        if last.len() >= MAXIMUM_KEPT_CATALOGS.get() && !last.contains_key(&database) {
            last.clear();
        }
        let source = last.entry(database).or_default();
        if let Some(source) = source.as_ref().filter(|source| source.catalog.version == version) {
            return Ok(Arc::clone(&source.catalog));
        }
        changes.update(&*self.storage);
        let changed = source.as_ref().and_then(|source| changes.since(source.read_at.min(tau)));
        self.rebuild(source, changed, database, tau, version)
    }

    /// Replaces `last` by the catalog as of `tau`. `changed` includes the descriptor keys in which the
    /// two differ; without it, all descriptors are read.
    fn rebuild(
        &self,
        last: &mut Option<Source>,
        changed: Option<BTreeSet<&Bytes>>,
        database: Oid,
        tau: Timestamp,
        version: Timestamp,
    ) -> SqlResult<Arc<Catalog>> {
        let source = last.as_ref();
        let mut prefixes = vec![cluster_descriptors()];
        prefixes.extend((database != BOOTSTRAP_DATABASE).then(|| own_rows(database)[0].clone()));
        let (mut before, mut after) = (Vec::new(), Vec::new());
        let stored =
            |(key, value): (&Bytes, &Bytes)| StoredRow { key: key.clone(), value: value.clone() };
        if let Some((source, keys)) = source.zip(changed) {
            for key in
                keys.into_iter().filter(|key| prefixes.iter().any(|one| key.starts_with(one)))
            {
                before.extend(source.rows.get_key_value(key).map(stored));
                after.extend(self.read_row(key, tau)?.map(|value| stored((key, &value))));
            }
        } else {
            before.extend(source.into_iter().flat_map(|source| &source.rows).map(stored));
            for prefix in prefixes {
                after.extend(self.rows_with_prefix(prefix, tau)?);
            }
            after.sort_by(|left, right| left.key.cmp(&right.key));
        }
        let catalog = match source
            .and_then(|source| source.catalog.refresh(version, &before, &after))
        {
            Some(refreshed) => Some(refreshed),
            None => Catalog::load(version, database, |start| self.rows_with_prefix(start, tau))?,
        };
        let catalog = Arc::new(catalog.ok_or_else(errors::no_such_database)?);
        if !catalog.unreadable().is_empty() {
            tracing::error!(database, objects = ?catalog.unreadable(), "catalog entries are unreadable");
        }
        let mut rows = last.take().map(|source| source.rows).unwrap_or_default();
        before.iter().for_each(|row| drop(rows.remove(&row.key)));
        rows.extend(after.into_iter().map(|row| (row.key, row.value)));
        *last = Some(Source { catalog: Arc::clone(&catalog), rows, read_at: tau });
        Ok(catalog)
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
