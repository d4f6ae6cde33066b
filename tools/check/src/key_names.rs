//! Names the tables and rows of stored keys, for reports about storage.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use catalog::{Catalog, Index, Relation};
use protocol::TableId;
use protocol::key::{
    FIRST_USER_TABLE, LARGE_VALUE_INDEX, PREFIX_BYTES, PRIMARY_INDEX, prefix, table_of,
};
use query_processor::inspection::expressions::{describe_key, index_of_key};
use query_processor::inspection::{LARGE_OBJECT_TABLE, object_of_page};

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
            None if table == LARGE_OBJECT_TABLE => (None, "large objects".to_owned()),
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

    /// The tables that may have keys in `start..end`, or only their indexes if the rows are elsewhere.
    pub fn objects_in(&self, start: &[u8], end: Option<&[u8]>) -> Vec<String> {
        let begins_within = |table: &TableId| {
            let first = &table.0.to_be_bytes()[..];
            start <= first && end.is_none_or(|end| first < end)
        };
        let relations = self.0.iter().flat_map(|catalog| catalog.relations());
        let stored = relations.filter(|one| catalog::is_stored(one.kind)).map(|one| one.table_id);
        let tables: BTreeSet<_> = stored.filter(begins_within).chain(table_of(start)).collect();
        tables.into_iter().flat_map(|table| self.parts_in(table, start, end)).collect()
    }

    fn parts_in(&self, table: TableId, start: &[u8], end: Option<&[u8]>) -> Vec<String> {
        let overlaps = |number: u16| {
            let first = &prefix(table, number)[..];
            (start < first || start.starts_with(first)) && end.is_none_or(|end| first < end)
        };
        let has_rows = overlaps(PRIMARY_INDEX) || overlaps(LARGE_VALUE_INDEX);
        let Some((catalog, relation)) = self.relation(table).filter(|_| !has_rows) else {
            return vec![self.table(table)];
        };
        let name = |index: &Index| {
            let name = qualified(catalog, relation.schema, &index.name);
            format!("index {name} in database {}", database_name(catalog))
        };
        relation.indexes.iter().filter(|index| overlaps(index.number)).map(name).collect()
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
        let by_object = || Some(format!("large object {}", object_of_page(key)?));
        by_columns()
            .or_else(by_object)
            .unwrap_or_else(|| format!("key {:x}", Bytes::copy_from_slice(key)))
    }
}
