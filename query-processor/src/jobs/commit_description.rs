//! Describes a commit of the journals in terms of tables and columns, for the export of transactions lost in a failover.
//!
//! A commit holds rows as they were afterwards, so an insert and an update look alike. Index entries, sequences and statistics
//! are left out.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Write;
use std::sync::Arc;

use bytes::BytesMut;
use catalog::{Catalog, Descriptor, Relation};
use executor::RowCodec;
use parking_lot::Mutex;
use protocol::key::{
    DESCRIPTOR_TABLE, FIRST_USER_TABLE, PREFIX_BYTES, PRIMARY_INDEX, STAGED_TABLE, is_temporary,
    prefix, table_of,
};
use protocol::transaction::{DecidedTransaction, DecidedWrite, Delta};
use protocol::{TableId, Timestamp, TransactionId};
use serde::Serialize;
use types::SqlResult;
use types::charset::Charset;
use types::formats::Formats;
use uuid::Uuid;

use crate::errors;
use crate::execution::expressions::describe_key;
use crate::jobs::system_session::SystemSession;
use crate::services::Services;
use crate::services::outcome::{Xid, records};
use crate::services::staged::blocks::BlockReader;
use crate::services::staged::state::{Phase, State, is_block};
use crate::wire::Format;

#[derive(Serialize)]
pub struct CommitDescription {
    /// What `pg_current_xact_id()` returned, if the transaction asked.
    pub xid: Option<String>,
    /// The same in all parts of a transaction that did not fit one commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub large_transaction: Option<TransactionId>,
    pub changes: Vec<Change>,
}

/// Values are in PostgreSQL's text form.
#[derive(Serialize)]
#[serde(tag = "operation", rename_all = "snake_case")]
pub enum Change {
    Upsert {
        database: String,
        table: String,
        key: String,
        row: BTreeMap<String, Option<String>>,
    },
    Delete {
        database: String,
        table: String,
        key: String,
    },
    Increment {
        database: String,
        table: String,
        key: String,
        by: BTreeMap<String, i64>,
    },
    /// The object was created or altered.
    Define {
        oid: u32,
        name: Option<String>,
    },
    Drop {
        catalog_key: String,
    },
    /// A row of a table whose definition is no longer known.
    Raw {
        table_id: u32,
        key: String,
        value: String,
    },
}

enum RowChange<'a> {
    Write(Option<&'a [u8]>),
    Add(&'a [Delta]),
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::from("\\x"), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Other kinds of objects are given by their OID.
fn name_of(object: &Descriptor) -> Option<String> {
    Some(match object {
        Descriptor::Database(database) => format!("database {}", database.name),
        Descriptor::Schema(schema) => format!("schema {}", schema.name),
        Descriptor::Relation(relation) => format!("relation {}", relation.name),
        Descriptor::Role(role) => format!("role {}", role.name),
        Descriptor::Type(user_type) => format!("type {}", user_type.name),
        Descriptor::Routine(routine) => format!("routine {}", routine.name),
        _ => return None,
    })
}

/// The large transaction of a key in the staging table.
fn staged_id(key: &[u8]) -> Option<TransactionId> {
    let id = key.get(PREFIX_BYTES..)?.first_chunk()?;
    Some(TransactionId(Uuid::from_bytes(*id)))
}

/// The large transaction whose blocks a commit moves to their tables or discards.
fn moved_by(commit: &DecidedTransaction) -> Option<TransactionId> {
    let deletes_block = |write: &&DecidedWrite| write.value.is_none() && is_block(&write.key);
    staged_id(&commit.writes.iter().find(deletes_block)?.key)
}

fn published_by(commit: &DecidedTransaction) -> Option<TransactionId> {
    let is_state =
        |write: &&DecidedWrite| write.key.starts_with(&prefix(STAGED_TABLE, PRIMARY_INDEX));
    let row = commit.writes.iter().find(is_state)?.value.as_deref()?;
    let state: State = postcard::from_bytes(row).ok()?;
    (state.phase == Phase::Published).then_some(state.id)
}

/// Describes the lost commits of a cluster that accepts no more writes, in order.
pub struct CommitDescriber {
    services: Arc<Services>,
    /// The large transactions published by those commits. Moving the rows of an earlier one loses nothing.
    published: Mutex<HashSet<TransactionId>>,
}

impl CommitDescriber {
    pub fn new(services: Arc<Services>) -> CommitDescriber {
        CommitDescriber { services, published: Mutex::default() }
    }

    /// Emits nothing for a commit that changed nothing that users see, and one description for each part of a large
    /// transaction. Returns whether the commit is that of a transaction that is described. Blocks.
    pub fn describe(
        &self,
        commit: &DecidedTransaction,
        emit: &mut dyn FnMut(CommitDescription) -> SqlResult<()>,
    ) -> SqlResult<bool> {
        let moved = moved_by(commit);
        if moved.is_some_and(|id| !self.published.lock().contains(&id)) {
            return Ok(false);
        }
        let published = published_by(commit).filter(|_| moved.is_none());
        let large_transaction = moved.or(published);
        let mut tables = Tables::new(&self.services, commit.tau_commit)?;
        let (mut xid, mut changes) = (None, Vec::new());
        for DecidedWrite { key, value } in &commit.writes {
            let id = key.last_chunk().map(|bytes| Xid(i64::from_be_bytes(*bytes)));
            match id.filter(|id| records::key(*id) == key) {
                Some(id) => xid = Some(id.0.to_string()),
                None => changes.extend(tables.describe_write(key, value.as_deref())?),
            }
        }
        for addition in &commit.additions {
            changes.extend(tables.describe(&addition.key, RowChange::Add(&addition.deltas))?);
        }
        if changes.is_empty() && published.is_none() {
            return Ok(false);
        }
        emit(CommitDescription { xid, large_transaction, changes })?;
        if let Some(id) = published {
            self.published.lock().insert(id);
            self.describe_unmoved(id, &mut tables, emit)?;
        }
        Ok(moved.is_none())
    }

    /// The blocks that no later commit has moved.
    fn describe_unmoved(
        &self,
        id: TransactionId,
        tables: &mut Tables<'_>,
        emit: &mut dyn FnMut(CommitDescription) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let storage = &self.services.storage;
        let tau = storage.watermark();
        let _pin = storage.hold(tau);
        let Some(state) = State::read(&**storage, id, tau).map_err(errors::from_read)? else {
            return Ok(());
        };
        let (mut reader, mut key) =
            (BlockReader::new(storage, &state, tau), state.first_key.clone());
        while let Some(block) = reader.seek(&key).map_err(errors::from_read)? {
            let mut changes = Vec::new();
            for write in block.resolution() {
                changes.extend(tables.describe_write(&write.key, write.value.as_deref())?);
            }
            if !changes.is_empty() {
                emit(CommitDescription { xid: None, large_transaction: Some(id), changes })?;
            }
            key = block.end();
        }
        Ok(())
    }
}

/// Finds tables in the present catalogs, and those dropped since in the catalogs of the commit while storage has them.
struct Tables<'a> {
    services: &'a Arc<Services>,
    catalogs: Vec<Arc<Catalog>>,
    not_loaded: Option<Timestamp>,
}

impl<'a> Tables<'a> {
    fn new(services: &'a Arc<Services>, at: Timestamp) -> SqlResult<Tables<'a>> {
        let catalogs = services.all_catalogs(services.storage.watermark())?;
        Ok(Tables { services, catalogs, not_loaded: Some(at) })
    }

    fn find(&mut self, table: TableId) -> Option<(Arc<Catalog>, Arc<Relation>)> {
        let has_it = |catalog: &Arc<Catalog>| {
            Some((catalog.clone(), catalog.relation_of_table(table)?.clone()))
        };
        self.catalogs.iter().find_map(has_it).or_else(|| {
            self.catalogs.extend(self.services.all_catalogs(self.not_loaded.take()?).ok()?);
            self.catalogs.iter().find_map(has_it)
        })
    }

    fn describe_write(&mut self, key: &[u8], value: Option<&[u8]>) -> SqlResult<Option<Change>> {
        if table_of(key) != Some(DESCRIPTOR_TABLE) {
            return self.describe(key, RowChange::Write(value));
        }
        Ok(Some(match value.and_then(Descriptor::decode) {
            Some(object) => Change::Define { oid: object.oid(), name: name_of(&object) },
            None => Change::Drop { catalog_key: hex(key) },
        }))
    }

    fn describe(&mut self, key: &[u8], change: RowChange<'_>) -> SqlResult<Option<Change>> {
        let is_row = |table: &TableId| {
            table.0 >= FIRST_USER_TABLE
                && !is_temporary(key)
                && key.starts_with(&prefix(*table, PRIMARY_INDEX))
        };
        let Some(table_id) = table_of(key).filter(is_row) else { return Ok(None) };
        let Some((catalog, relation)) = self.find(table_id) else {
            let raw = |value| Some(Change::Raw { table_id: table_id.0, key: hex(key), value });
            return Ok(match change {
                RowChange::Write(Some(row)) => raw(hex(row)),
                RowChange::Add(deltas) => raw(format!("{deltas:?}")),
                // Garbage collection, or rows of a table that a later commit of the export drops.
                RowChange::Write(None) => None,
            });
        };
        let database = catalog.own_database().map(|own| own.name.clone()).unwrap_or_default();
        let schema = catalog.schema(relation.schema).map_or("", |schema| &schema.name);
        let table = catalog::qualified(schema, &relation.name);
        let key =
            describe_key(&catalog, &relation, key, &Formats::default()).unwrap_or_else(|| hex(key));
        Ok(Some(match change {
            RowChange::Write(None) => Change::Delete { database, table, key },
            RowChange::Write(Some(row)) => {
                Change::Upsert { database, table, key, row: self.columns(catalog, &relation, row)? }
            }
            RowChange::Add(deltas) => {
                let amount = |delta: &Delta| {
                    Some((
                        relation.columns.get(usize::from(delta.column))?.name.clone(),
                        delta.amount,
                    ))
                };
                Change::Increment {
                    database,
                    table,
                    key,
                    by: deltas.iter().filter_map(amount).collect(),
                }
            }
        }))
    }

    fn columns(
        &self,
        catalog: Arc<Catalog>,
        relation: &Arc<Relation>,
        row: &[u8],
    ) -> SqlResult<BTreeMap<String, Option<String>>> {
        let session = SystemSession::in_database(self.services, &catalog)?;
        let environment = session.begin_over(self.services.storage.watermark(), catalog);
        let (mut codec, mut columns) = (environment.codec(Charset::UTF8), BTreeMap::new());
        let values = RowCodec::cached(relation)?.decode(row)?;
        for (column, value) in
            relation.columns.iter().zip(values.iter()).filter(|(column, _)| !column.dropped)
        {
            let mut field = BytesMut::new();
            codec.write(&mut field, column.type_oid, Format::Text, value)?;
            let text = String::from_utf8_lossy(&field[size_of::<i32>()..]).into_owned();
            columns.insert(column.name.clone(), (!value.is_null()).then_some(text));
        }
        Ok(columns)
    }
}
