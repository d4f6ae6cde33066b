//! Describes a commit of the journals in terms of tables and columns, for the export of transactions lost in a failover.
//!
//! A commit holds rows as they were afterwards, so an insert and an update look alike. Index entries, sequences and statistics
//! are left out.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use bytes::BytesMut;
use catalog::{Catalog, Descriptor, Relation};
use executor::RowCodec;
use protocol::key::{
    DESCRIPTOR_TABLE, FIRST_USER_TABLE, PRIMARY_INDEX, is_temporary, prefix, table_of,
};
use protocol::transaction::{DecidedTransaction, DecidedWrite, Delta};
use protocol::{TableId, Timestamp};
use serde::Serialize;
use types::SqlResult;
use types::charset::Charset;
use types::formats::Formats;

use crate::execution::expressions::describe_key;
use crate::jobs::system_session::SystemSession;
use crate::services::Services;
use crate::services::outcome::{Xid, records};
use crate::wire::Format;

#[derive(Serialize)]
pub struct CommitDescription {
    /// What `pg_current_xact_id()` returned, if the transaction asked.
    pub xid: Option<String>,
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

/// `None` for a commit that changed nothing that users see. Blocks.
pub fn describe(
    services: &Arc<Services>,
    commit: &DecidedTransaction,
) -> SqlResult<Option<CommitDescription>> {
    let mut tables = Tables::new(services, commit.tau_commit)?;
    let (mut xid, mut changes) = (None, Vec::new());
    for DecidedWrite { key, value } in &commit.writes {
        let id = key.last_chunk().map(|bytes| Xid(i64::from_be_bytes(*bytes)));
        if let Some(id) = id.filter(|id| records::key(*id) == key) {
            xid = Some(id.0.to_string());
        } else if table_of(key) == Some(DESCRIPTOR_TABLE) {
            changes.push(match value.as_deref().and_then(Descriptor::decode) {
                Some(object) => Change::Define { oid: object.oid(), name: name_of(&object) },
                None => Change::Drop { catalog_key: hex(key) },
            });
        } else {
            changes.extend(tables.describe(key, RowChange::Write(value.as_deref()))?);
        }
    }
    for addition in &commit.additions {
        changes.extend(tables.describe(&addition.key, RowChange::Add(&addition.deltas))?);
    }
    Ok((!changes.is_empty()).then_some(CommitDescription { xid, changes }))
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
