//! Names the tables and rows of stored keys, for reports about storage.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use catalog::{Catalog, Relation};
use protocol::TableId;
use protocol::key::{FIRST_USER_TABLE, PREFIX_BYTES, table_of};
use query_processor::inspection::expressions::{describe_key, index_of_key};

use super::{database_name, qualified};

/// The catalogs of all databases.
pub struct KeyNames(pub Vec<Arc<Catalog>>);

impl KeyNames {
    fn relation(&self, table: TableId) -> Option<(&Catalog, &Relation)> {
        self.0.iter().find_map(|catalog| Some((&**catalog, &**catalog.relation_of_table(table)?)))
    }

    /// The table's database, and its name within that.
    pub fn object(&self, table: TableId) -> (Option<String>, String) {
        match self.relation(table) {
            Some((catalog, relation)) => {
                let name = qualified(catalog, relation.schema, &relation.name);
                (Some(database_name(catalog).to_owned()), format!("table {name}"))
            }
            None if table.0 < FIRST_USER_TABLE => (None, format!("system table {}", table.0)),
            None => (None, format!("the table with storage id {}", table.0)),
        }
    }

    pub fn table(&self, table: TableId) -> String {
        match self.object(table) {
            (Some(database), name) => format!("{name} in database {database}"),
            (None, name) => name,
        }
    }

    /// The tables that may have keys in `start..end`.
    pub fn tables_in(&self, start: &[u8], end: Option<&[u8]>) -> Vec<String> {
        let begins_within = |table: &TableId| {
            let first = &table.0.to_be_bytes()[..];
            start <= first && end.is_none_or(|end| first < end)
        };
        let relations = self.0.iter().flat_map(|catalog| catalog.relations());
        let stored = relations.filter(|one| catalog::is_stored(one.kind)).map(|one| one.table_id);
        let tables: BTreeSet<_> = stored.filter(begins_within).chain(table_of(start)).collect();
        tables.into_iter().map(|table| self.table(table)).collect()
    }

    /// The key by its columns, or in hexadecimal if it is not a whole key of an index over columns.
    pub fn key(&self, key: &[u8]) -> String {
        let by_columns = || {
            let (catalog, relation) = self.relation(table_of(key.get(..PREFIX_BYTES)?)?)?;
            let text = describe_key(catalog, relation, key, &Default::default())?;
            let index = index_of_key(relation, key)?;
            Some(if index.primary {
                format!("row {text}")
            } else {
                format!("entry {text} of {}", index.name)
            })
        };
        by_columns().unwrap_or_else(|| format!("key {:x}", Bytes::copy_from_slice(key)))
    }
}
