//! The temporary objects of a session.
//!
//! ```text
//! shared catalog as of the snapshot  +  the session's own descriptors  =  the catalog of its statements
//! ```
//!
//! Descriptors of temporary tables, views, sequences, types and functions are never stored. They
//! are part of the session state and overlay the shared catalog. So creating one invalidates no
//! other session's catalog or plans, causes no conflict, and the objects move with the session
//! between query processors. The node keeps the rows
//! ([`crate::services::temporary_tables`]). Sequence counters stay in the session.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use catalog::{Catalog, Descriptor, DescriptorChange, Sequence};
use parking_lot::Mutex;
use protocol::TableId;
use session::{SessionState, TemporaryState};
use types::{Oid, SqlResult};

use crate::services::sequences::{self, Counter, definition_of};
use crate::services::temporary_tables::range_of_table;
use crate::services::{Services, temporary_rows};
use crate::statistics::analyzed::{self, Analyzed};

/// The descriptors, sequence counters and statistics of a session's temporary objects.
#[derive(Default)]
pub struct TemporaryObjects {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    descriptors: Vec<Descriptor>,
    /// A cache: the shared catalog that was last used, and that catalog with the session's
    /// temporary objects (`descriptors`) added.
    complete: Option<(Weak<Catalog>, Arc<Catalog>)>,
    /// The counter and increment of each temporary sequence. The map's key is the sequence's OID
    /// and the version number of its definition. If an ALTER SEQUENCE is rolled back, the counter
    /// of the earlier version therefore applies again.
    counters: BTreeMap<(Oid, u64), (Counter, i64)>,
    /// The ANALYZE result of each temporary table, with its encoded form. The encoding is cached
    /// because the session state is reported after every change.
    statistics: HashMap<Oid, (Arc<Analyzed>, Bytes)>,
    /// The number of changes to the descriptors, counters and statistics so far.
    changes: u64,
}

impl Inner {
    fn state(&self) -> TemporaryState {
        let counters = self.counters.iter().map(|(key, (counter, increment))| {
            let mut bytes = sequences::encode(*counter).to_vec();
            bytes.extend_from_slice(&increment.to_be_bytes());
            (*key, bytes)
        });
        let encoded = self.descriptors.iter().map(|descriptor| descriptor.encode().to_vec());
        let statistics = self.statistics.iter().map(|(oid, (_, bytes))| (*oid, bytes.clone()));
        TemporaryState {
            descriptors: encoded.collect(),
            counters: counters.collect(),
            statistics: statistics.collect(),
        }
    }

    fn counter(&self, oid: Oid, definition: &Sequence) -> Counter {
        let known = self.counters.range((oid, 0)..=(oid, definition.generation)).next_back();
        match known {
            None => Counter::new(&definition_of(definition)),
            Some((_, (counter, increment))) => {
                counter.with_increment(*increment, definition.increment)
            }
        }
    }
}

impl TemporaryObjects {
    /// Restores the objects from the state saved by another query processor.
    pub fn of(state: &SessionState) -> TemporaryObjects {
        let TemporaryState { descriptors, counters, statistics } = &state.temporary;
        let descriptors = descriptors.iter().filter_map(|bytes| Descriptor::decode(bytes));
        let counters = counters.iter().filter_map(|(key, bytes)| {
            let (counter, increment) = bytes.split_last_chunk::<8>()?;
            let counter = sequences::decode(counter).ok()?;
            Some((*key, (counter, i64::from_be_bytes(*increment))))
        });
        let statistics = statistics.iter().filter_map(|(oid, bytes)| {
            Some((*oid, (Arc::new(analyzed::decode(bytes)?), bytes.clone())))
        });
        let inner = Inner {
            descriptors: descriptors.collect(),
            counters: counters.collect(),
            statistics: statistics.collect(),
            ..Inner::default()
        };
        TemporaryObjects { inner: Mutex::new(inner) }
    }

    pub fn save(&self, state: &mut SessionState) {
        state.temporary = self.inner.lock().state();
    }

    /// Returns the number of changes to the temporary objects so far. `changes` is the number that
    /// the caller saw last. If the two numbers differ, also returns the encoded objects.
    pub fn since(&self, changes: u64) -> (u64, Option<TemporaryState>) {
        let inner = self.inner.lock();
        (inner.changes, (inner.changes != changes).then(|| inner.state()))
    }

    /// Overlays the session's temporary objects on the shared catalog.
    pub fn over(&self, shared: Arc<Catalog>) -> Arc<Catalog> {
        let mut inner = self.inner.lock();
        if inner.descriptors.is_empty() {
            return shared;
        }
        if let Some((below, complete)) = &inner.complete
            && std::ptr::eq(below.as_ptr(), Arc::as_ptr(&shared))
        {
            return Arc::clone(complete);
        }
        let own = inner.descriptors.iter().cloned().map(DescriptorChange::Put);
        let complete = Arc::new(shared.with_own_changes(&own.collect::<Vec<_>>()));
        inner.complete = Some((Arc::downgrade(&shared), Arc::clone(&complete)));
        complete
    }

    /// Replaces the session's temporary objects with those in `catalog`, the catalog of a
    /// transaction that has just committed.
    pub fn keep(&self, catalog: &Catalog) {
        let mut inner = self.inner.lock();
        inner.descriptors = catalog.temporary_objects().collect();
        inner.changes += 1;
        inner.complete = None;
        let exists = |oid: &Oid| catalog.relation(*oid).is_some();
        inner.counters.retain(|(oid, _), _| exists(oid));
        inner.statistics.retain(|oid, _| exists(oid));
    }

    fn tables(&self) -> Vec<TableId> {
        let inner = self.inner.lock();
        let tables = inner.descriptors.iter().filter_map(|descriptor| match descriptor {
            Descriptor::Relation(relation) if catalog::is_stored(relation.kind) => {
                Some(relation.table_id)
            }
            _ => None,
        });
        tables.collect()
    }

    /// The ranges of ids that the session's temporary tables are in.
    pub fn ranges(&self) -> BTreeSet<u16> {
        self.tables().into_iter().map(range_of_table).collect()
    }

    /// Whether a sequence counter or statistics are kept under this OID, even for a dropped relation.
    pub fn has_state_of(&self, oid: Oid) -> bool {
        let inner = self.inner.lock();
        inner.counters.range((oid, 0)..=(oid, u64::MAX)).next().is_some()
            || inner.statistics.contains_key(&oid)
    }

    /// The key prefixes of the session's temporary tables.
    pub fn prefixes(&self) -> Vec<Vec<u8>> {
        self.tables().into_iter().map(prefix_of).collect()
    }

    /// Discards the rows of a session that has ended.
    pub fn discard_rows(&self, services: &Services) {
        let rows = self.prefixes();
        if !rows.is_empty() {
            temporary_rows::discard(services, rows);
            metrics::counter!("quorate_temporary_table_cleanups_total").increment(1);
        }
    }

    pub fn statistics(&self, relation: Oid) -> Option<Arc<Analyzed>> {
        self.inner.lock().statistics.get(&relation).map(|(analyzed, _)| Arc::clone(analyzed))
    }

    /// Stores the result of ANALYZE, and invalidates cached plans.
    pub fn set_statistics(&self, relation: Oid, analyzed: Analyzed) {
        let mut inner = self.inner.lock();
        let encoded = analyzed::encode(&analyzed).into();
        inner.statistics.insert(relation, (Arc::new(analyzed), encoded));
        inner.changes += 1;
        inner.complete = None;
    }

    pub fn next_value(&self, oid: Oid, name: &str, definition: &Sequence) -> SqlResult<i64> {
        let mut inner = self.inner.lock();
        let counter = inner.counter(oid, definition);
        let (value, _, after) = sequences::reserve(counter, &definition_of(definition), 1)
            .ok_or_else(|| sequences::limit_error(&definition_of(definition), name))?;
        inner.counters.insert((oid, definition.generation), (after, definition.increment));
        inner.changes += 1;
        Ok(value)
    }

    pub fn set_counter(&self, oid: Oid, definition: &Sequence, counter: Counter) {
        let counter = (counter, definition.increment);
        let mut inner = self.inner.lock();
        inner.counters.insert((oid, definition.generation), counter);
        inner.changes += 1;
    }

    /// The `last_value` and `is_called` of a temporary sequence.
    pub fn sequence_state(&self, oid: Oid, definition: &Sequence) -> (i64, bool) {
        self.inner.lock().counter(oid, definition).shown(&definition_of(definition))
    }
}

pub fn prefix_of(table: TableId) -> Vec<u8> {
    table.0.to_be_bytes().to_vec()
}
