//! Temporary objects: definitions that only their session has.
//!
//! ```text
//! shared catalog as of the snapshot  +  the session's own descriptors  =  the catalog of its statements
//! ```
//!
//! Descriptors of temporary tables, views, sequences, types and functions are never stored: they are part of the
//! session's state and lie over the shared catalog. So nobody else's catalog or plans change when one is made, no two
//! sessions conflict over one, and they move with their session from one query processor to another. Rows are stored
//! as those of other tables are ([`crate::temporary_tables`]); counters of sequences stay in the session.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use catalog::{Catalog, Descriptor, DescriptorChange, OnCommit, Relation, Sequence};
use definition::{Definition, Work};
use parking_lot::Mutex;
use protocol::TableId;
use session::{SessionState, TemporaryState};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::client_session::Session;
use crate::sequences::{self, Counter};
use crate::services::Services;
use crate::statistics::{self, Analyzed};
use crate::transaction::Transaction;

/// What a session has of its own.
#[derive(Default)]
pub struct TemporaryObjects {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    descriptors: Vec<Descriptor>,
    /// A shared catalog with these descriptors over it, as long as neither changes.
    complete: Option<(Weak<Catalog>, Arc<Catalog>)>,
    /// By sequence and generation of its definition, with the increment: one that is rolled back finds the counter that it
    /// had.
    counters: BTreeMap<(Oid, u64), (Counter, i64)>,
    /// With their encoded form, which is part of the state after every change.
    statistics: HashMap<Oid, (Arc<Analyzed>, Bytes)>,
    /// How often descriptors, counters or statistics changed.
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
            None => Counter::new(definition),
            Some((_, (counter, increment))) => {
                counter.with_increment(*increment, definition.increment)
            }
        }
    }
}

impl TemporaryObjects {
    /// What another query processor has left in the session's state.
    pub fn of(state: &SessionState) -> TemporaryObjects {
        let TemporaryState { descriptors, counters, statistics } = &state.temporary;
        let descriptors = descriptors.iter().filter_map(|bytes| Descriptor::decode(bytes));
        let counters = counters.iter().filter_map(|(key, bytes)| {
            let (counter, increment) = bytes.split_last_chunk::<8>()?;
            let counter = sequences::decode(counter).ok()?;
            Some((*key, (counter, i64::from_be_bytes(*increment))))
        });
        let statistics = statistics.iter().filter_map(|(oid, bytes)| {
            Some((*oid, (Arc::new(statistics::decode(bytes)?), bytes.clone())))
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

    /// The session's part of the state, if it changed since there were so many changes; and how many there are now.
    pub fn since(&self, changes: u64) -> (u64, Option<TemporaryState>) {
        let inner = self.inner.lock();
        (inner.changes, (inner.changes != changes).then(|| inner.state()))
    }

    /// The shared catalog with the session's objects over it.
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
        let complete = Arc::new(shared.with_changes(&own.collect::<Vec<_>>()));
        inner.complete = Some((Arc::downgrade(&shared), Arc::clone(&complete)));
        complete
    }

    /// A transaction that defined temporary objects has committed.
    fn keep(&self, catalog: &Catalog) {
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

    /// Where the session's rows are.
    pub fn prefixes(&self) -> Vec<Vec<u8>> {
        self.tables().into_iter().map(prefix_of).collect()
    }

    /// Has the rows of a session that has ended collected.
    pub fn discard_rows(&self, services: &Services) {
        let rows = self.prefixes();
        if !rows.is_empty() {
            services.node.rows_dropped(rows);
            metrics::counter!("quorate_temporary_table_cleanups_total").increment(1);
        }
    }

    pub fn statistics(&self, relation: Oid) -> Option<Arc<Analyzed>> {
        self.inner.lock().statistics.get(&relation).map(|(analyzed, _)| Arc::clone(analyzed))
    }

    /// Plans are made again with what ANALYZE has found.
    pub fn set_statistics(&self, relation: Oid, analyzed: Analyzed) {
        let mut inner = self.inner.lock();
        let encoded = statistics::encode(&analyzed).into();
        inner.statistics.insert(relation, (Arc::new(analyzed), encoded));
        inner.changes += 1;
        inner.complete = None;
    }

    pub fn next_value(&self, oid: Oid, name: &str, definition: &Sequence) -> SqlResult<i64> {
        let mut inner = self.inner.lock();
        let counter = inner.counter(oid, definition);
        let (value, _, after) = sequences::reserve(counter, definition, 1)
            .ok_or_else(|| sequences::limit_error(definition, name))?;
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

    /// `last_value` and `is_called`.
    pub fn sequence_state(&self, oid: Oid, definition: &Sequence) -> (i64, bool) {
        self.inner.lock().counter(oid, definition).shown(definition)
    }
}

fn prefix_of(table: TableId) -> Vec<u8> {
    table.0.to_be_bytes().to_vec()
}

/// What COMMIT has to do with temporary tables.
fn tables_with(catalog: &Catalog, wanted: OnCommit) -> Vec<Relation> {
    let tables = catalog.temporary_objects().filter_map(|descriptor| match descriptor {
        Descriptor::Relation(relation) if relation.on_commit == wanted => Some(*relation),
        _ => None,
    });
    tables.collect()
}

fn require_same_end(catalog: &Catalog, table: &Relation) -> SqlResult<()> {
    let children = table.referenced_by.iter().filter_map(|child| catalog.relation(*child));
    match children.into_iter().find(|child| child.on_commit == OnCommit::PreserveRows) {
        None => Ok(()),
        Some(child) => Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "unsupported ON COMMIT and foreign key combination",
        )
        .detail(format!(
            "Table \"{}\" references \"{}\", but they do not have the same ON COMMIT setting.",
            child.name, table.name
        ))),
    }
}

impl Session {
    /// Does what tables were made with: `ON COMMIT DROP` and `ON COMMIT DELETE ROWS`. Rows of such a table are never
    /// sent to be stored.
    pub async fn end_temporary_rows(&mut self, transaction: &Transaction) -> SqlResult<()> {
        let catalog = self.block.as_ref().and_then(|block| block.catalog.clone());
        let Some(catalog) = catalog.filter(|catalog| catalog.has_temporary_objects()) else {
            return Ok(());
        };
        let dropped = tables_with(&catalog, OnCommit::Drop);
        for table in &dropped {
            transaction.take_written(&prefix_of(table.table_id));
        }
        if !dropped.is_empty() {
            self.drop_quietly(&dropped).await?;
        }
        let ahead = transaction.flushed_prefixes();
        for mut table in tables_with(&catalog, OnCommit::DeleteRows) {
            require_same_end(&catalog, &table)?;
            transaction.take_written(&prefix_of(table.table_id));
            if ahead.contains(&prefix_of(table.table_id)) {
                // Some of them are stored already.
                let environment = self.environment().await?;
                let services = Arc::clone(&environment.services);
                let old = table.table_id;
                table.table_id = self
                    .run_blocking(move || services.temporary_tables.allocate(&services))
                    .await?;
                let put = DescriptorChange::Put(Descriptor::Relation(Box::new(table)));
                let work = vec![Work::DropRows { table: old }];
                let made = Definition { changes: vec![put], work, ..Definition::default() };
                crate::work::apply(self, environment, made).await?;
            }
        }
        Ok(())
    }

    async fn drop_quietly(&mut self, tables: &[Relation]) -> SqlResult<()> {
        let names: Vec<String> =
            tables.iter().map(|table| catalog::qualified("pg_temp", &table.name)).collect();
        let text = format!("DROP TABLE {} CASCADE", names.join(", "));
        let parsed =
            syntax::parse(&text).map_err(|error| crate::errors::from_syntax(error, &text))?;
        for one in parsed {
            let environment = self.environment().await?;
            let context = Arc::clone(&environment);
            let made =
                self.run_blocking(move || definition::execute(&one.statement, &*context)).await?;
            let made = Definition { notices: Vec::new(), ..made };
            crate::work::apply(self, environment, made).await?;
        }
        Ok(())
    }

    /// `DISCARD TEMP`.
    pub async fn drop_temporary_objects(&mut self) -> SqlResult<()> {
        let environment = self.environment().await?;
        let objects: Vec<Descriptor> = environment.catalog.temporary_objects().collect();
        if objects.is_empty() {
            return Ok(());
        }
        let work = objects.iter().filter_map(|object| match object {
            Descriptor::Relation(relation) if catalog::is_stored(relation.kind) => {
                Some(Work::DropRows { table: relation.table_id })
            }
            _ => None,
        });
        let made = Definition {
            work: work.collect(),
            changes: objects.iter().map(|object| DescriptorChange::Remove(object.oid())).collect(),
            ..Definition::default()
        };
        crate::work::apply(self, environment, made).await.map(drop)
    }

    /// What the transaction that has just committed defined comes into force.
    pub fn keep_temporary_objects(&self) {
        if let Some(block) = &self.block
            && block.defines_temporary
            && let Some(catalog) = &block.catalog
        {
            self.cell.temporary.keep(catalog);
        }
    }

    /// Rows that the transaction committed ahead and nobody will name, now that it is rolled back.
    pub fn unnamed(&self, mut prefixes: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
        // An index of a temporary table was being built: the shared catalog would not say that the table is there.
        let kept = self.cell.temporary.prefixes();
        prefixes.retain(|prefix| !kept.iter().any(|table| prefix.starts_with(table)));
        prefixes
    }
}
