//! Builds a database's catalog from stored rows, and from another snapshot of it if there is one.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use catalog::databases::{cluster_descriptors, own_rows};
use catalog::{BOOTSTRAP_DATABASE, Catalog};
use limits::shared::Mutex;
use protocol::Timestamp;
use protocol::storage::StoredRow;
use rpds::RedBlackTreeMapSync;
use types::{Oid, SqlResult};

use crate::errors;
use crate::services::Services;

/// The memory of a descriptor in a catalog is estimated as `DESCRIPTOR_BYTES`, plus
/// `BYTES_PER_STORED_BYTE` times its stored size.
const DESCRIPTOR_BYTES: usize = 2 << 10;
const BYTES_PER_STORED_BYTE: usize = 20;
/// The number of descriptors that are read by key at a time.
const BATCH_KEYS: usize = 1_000;

/// A catalog with the descriptor rows that it was built from.
pub(super) struct Source {
    pub catalog: Arc<Catalog>,
    rows: RedBlackTreeMapSync<Bytes, Bytes>,
    /// The estimated memory, without what all catalogs share.
    pub bytes: usize,
    pub read_at: Timestamp,
    /// The last result of [`Source::with_access_of`], after its argument.
    with_access: Mutex<Option<(Weak<Catalog>, Arc<Catalog>)>>,
}

/// The snapshot of a database that is to be built.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'c> {
    pub database: Oid,
    pub tau: Timestamp,
    pub version: Timestamp,
    /// The catalog of `postgres` at `tau`, unless that is the one to build.
    pub first: Option<&'c Catalog>,
}

/// The key prefix of the descriptors from which a database's catalog is built.
pub(super) fn key_prefix(database: Oid) -> Vec<u8> {
    let [own, _] = own_rows(database);
    if database == BOOTSTRAP_DATABASE { cluster_descriptors() } else { own }
}

/// Calls `visit` with each key and its value at `tau`.
pub(super) fn read_keys(
    services: &Services,
    keys: &[Bytes],
    tau: Timestamp,
    mut visit: impl FnMut(&Bytes, Option<Bytes>),
) -> SqlResult<()> {
    for batch in keys.chunks(BATCH_KEYS) {
        let values = services.storage.multi_get(batch, tau).map_err(errors::from_read)?;
        batch.iter().zip(values).for_each(|(key, value)| visit(key, value));
    }
    Ok(())
}

fn estimated_bytes(row: &StoredRow) -> usize {
    DESCRIPTOR_BYTES + BYTES_PER_STORED_BYTE * row.value.len()
}

impl Source {
    /// `changed` includes the descriptor keys in which `base` differs from the wanted catalog, in
    /// order. Without it, all descriptors of the database are read.
    pub fn build(
        services: &Services,
        wanted: Wanted<'_>,
        base: Option<&Source>,
        changed: Option<Vec<Bytes>>,
    ) -> SqlResult<Arc<Source>> {
        let Wanted { database, tau, version, first } = wanted;
        let (mut before, mut after) = (Vec::new(), Vec::new());
        let stored =
            |(key, value): (&Bytes, &Bytes)| StoredRow { key: key.clone(), value: value.clone() };
        if let Some((base, keys)) = base.zip(changed) {
            read_keys(services, &keys, tau, |key, value| {
                before.extend(base.rows.get_key_value(key).map(stored));
                after.extend(value.map(|value| stored((key, &value))));
            })?;
        } else {
            before.extend(base.into_iter().flat_map(|base| &base.rows).map(stored));
            after = services.rows_with_prefix(key_prefix(database), tau)?;
        }
        let scan = |start| services.rows_with_prefix(start, tau);
        let refreshed = base.and_then(|base| base.catalog.refresh(version, &before, &after));
        metrics::counter!("quorate_catalog_loads_total").increment(refreshed.is_none().into());
        let catalog = match (refreshed, first) {
            (Some(refreshed), Some(first)) => refreshed.with_shared_objects_of(first),
            (Some(refreshed), None) => Some(refreshed),
            (None, Some(first)) => first.load_other(database, scan)?,
            (None, None) => Some(Catalog::load(version, scan)?),
        };
        let mut catalog = catalog.ok_or_else(errors::no_such_database)?;
        catalog.version = version;
        if !catalog.unreadable().is_empty() {
            tracing::error!(database, objects = ?catalog.unreadable(), "catalog entries are unreadable");
        }
        let (mut rows, mut bytes) =
            base.map_or_else(Default::default, |base| (base.rows.clone(), base.bytes));
        for row in before {
            bytes -= estimated_bytes(&row);
            rows.remove_mut(&row.key);
        }
        for row in after {
            bytes += estimated_bytes(&row);
            // The copies keep no buffer of storage alive.
            rows.insert_mut(Bytes::copy_from_slice(&row.key), Bytes::copy_from_slice(&row.value));
        }
        let (catalog, with_access) = (Arc::new(catalog), Mutex::default());
        Ok(Arc::new(Source { catalog, rows, bytes, read_at: tau, with_access }))
    }

    /// [`Catalog::with_access_of`], computed once for all historical reads of this snapshot.
    pub fn with_access_of(&self, present: &Arc<Catalog>) -> Arc<Catalog> {
        let known = self.with_access.lock().clone();
        if let Some((_, catalog)) = known.filter(|(of, _)| of.as_ptr() == Arc::as_ptr(present)) {
            return catalog;
        }
        let catalog = Arc::new(self.catalog.with_access_of(present));
        let _replaced =
            self.with_access.lock().replace((Arc::downgrade(present), Arc::clone(&catalog)));
        catalog
    }
}
