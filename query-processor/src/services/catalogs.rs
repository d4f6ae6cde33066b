//! Loads and caches catalog snapshots.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use catalog::databases::{cluster_descriptors, own_rows};
use catalog::{BOOTSTRAP_DATABASE, Catalog, Descriptor};
use dashmap::DashMap;
use executor::vector_lists::Lists;
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::storage::StoredRow;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::errors;
use crate::services::Services;

/// Centres by the index's oid and the number of its keys.
pub type CentroidCache = DashMap<(Oid, u16), Arc<Lists>>;

/// Snapshots of a database's catalog kept: the newest and those that open transactions may still read.
const KEPT_CATALOGS: usize = 4;

/// Those of all databases together.
const MAXIMUM_KEPT_CATALOGS: usize = 256;

/// The descriptor rows that a catalog was made of.
type Source = (Arc<Catalog>, Vec<StoredRow>);

#[derive(Default)]
pub struct CatalogCache {
    /// Newest first.
    recent: Mutex<VecDeque<Arc<Catalog>>>,
    /// The last load for each database, which the next one starts from. Locked during a load, so that sessions share it.
    sources: Mutex<HashMap<Oid, Source>>,
}

impl Services {
    /// The catalog of `postgres` as of `tau`, which storage has reached. It has the cluster's roles and databases.
    pub fn catalog_at(&self, tau: Timestamp) -> SqlResult<Arc<Catalog>> {
        self.catalog_of(BOOTSTRAP_DATABASE, tau)
    }

    /// The catalog of a database as of `tau`, which storage has reached.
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
                one.database != database || of_database <= KEPT_CATALOGS
            });
            known.truncate(MAXIMUM_KEPT_CATALOGS);
        }
        Ok(loaded)
    }

    /// The catalogs of all databases, for work that goes on for the whole cluster.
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
        if let Some((last, _)) = sources.get(&database).filter(|(last, _)| last.version == version)
        {
            return Ok(Arc::clone(last));
        }
        let mut rows = self.rows_below(cluster_descriptors(), tau)?;
        if database != BOOTSTRAP_DATABASE {
            let [own, _] = own_rows(database);
            rows.extend(self.rows_below(own, tau)?);
            rows.sort_by(|left, right| left.key.cmp(&right.key));
        }
        let catalog = match sources
            .get(&database)
            .and_then(|(last, before)| last.refresh(version, before, &rows))
        {
            Some(refreshed) => Some(refreshed),
            None => Catalog::load(version, database, |start| self.rows_below(start, tau))?,
        };
        let catalog = Arc::new(catalog.ok_or_else(errors::no_such_database)?);
        if !catalog.unreadable().is_empty() {
            tracing::error!(database, objects = ?catalog.unreadable(), "catalog entries are unreadable");
        }
        if sources.len() >= MAXIMUM_KEPT_CATALOGS {
            sources.clear();
        }
        sources.insert(database, (Arc::clone(&catalog), rows));
        Ok(catalog)
    }

    /// What is defined in one database, as it is stored.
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
        let rows = self.rows_below(start, tau)?;
        rows.iter().map(|row| Descriptor::decode(&row.value).ok_or_else(corrupted)).collect()
    }
}
