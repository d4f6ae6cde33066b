//! Which tables a consumer receives, and in which form, as of one catalog.

use std::collections::HashMap;
use std::sync::Arc;

use catalog::publications::{self, Identity, Operations, Publication, Published};
use catalog::{Catalog, Column, Generated, Relation};
use executor::RowCodec;
use protocol::TableId;
use types::{Oid, SqlResult};

use crate::services::Services;

/// The tables that a consumer asks for.
#[derive(Clone)]
pub enum Selection {
    All,
    Publications(Vec<String>),
}

/// How a consumer finds the row that was updated or deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IdentityKind {
    Nothing,
    Key,
    Full,
}

pub struct SentColumn {
    pub definition: Column,
    /// The column's position in the stored row.
    pub position: usize,
    pub is_key: bool,
}

/// A table whose changes are sent.
pub struct Table {
    pub catalog: Arc<Catalog>,
    /// Decodes the stored rows.
    pub codec: RowCodec,
    /// The table itself, or the partitioned table under which it is sent.
    pub sent_as: Arc<Relation>,
    pub operations: Operations,
    pub columns: Vec<SentColumn>,
    pub identity: IdentityKind,
    /// The numbers of the secondary unique indexes. Empty unless an update can be sent as a delete
    /// and an insert.
    pub unique_indexes: Vec<u16>,
}

impl Table {
    fn new(catalog: &Arc<Catalog>, stored: &Arc<Relation>, sent: Published) -> SqlResult<Table> {
        // A partitioned table may have no replica identity although its partitions do.
        let (identity, identified) = match publications::identity(&sent.relation) {
            Identity::Nothing => (publications::identity(stored), stored),
            identity @ (Identity::Full | Identity::Key(_)) => (identity, &sent.relation),
        };
        let column = |number: &i16| {
            let definition = sent.relation.column_by_number(*number)?.clone();
            let is_same = |own: &Column| !own.dropped && own.name == definition.name;
            let is_key = match &identity {
                Identity::Nothing => false,
                Identity::Full => true,
                Identity::Key(key) => key.contains(&identified.column(&definition.name)?.number),
            };
            let position = stored.columns.iter().position(is_same)?;
            Some(SentColumn { definition, position, is_key })
        };
        let Operations { insert, update, delete, .. } = sent.operations;
        let may_split = insert && update && delete && identity != Identity::Nothing;
        let codec = RowCodec::new(stored)?;
        let unique = codec.indexes().iter().filter(|one| may_split && one.unique && !one.primary);
        Ok(Table {
            unique_indexes: unique.map(|index| index.number).collect(),
            catalog: Arc::clone(catalog),
            codec,
            columns: sent.columns.iter().filter_map(column).collect(),
            operations: sent.operations,
            identity: match identity {
                Identity::Nothing => IdentityKind::Nothing,
                Identity::Key(_) => IdentityKind::Key,
                Identity::Full => IdentityKind::Full,
            },
            sent_as: sent.relation,
        })
    }

    pub fn stored(&self) -> &Arc<Relation> {
        self.codec.relation()
    }

    pub fn schema_name(&self, schema: Oid) -> &str {
        self.catalog.schema(schema).map_or("", |schema| &schema.name)
    }
}

pub struct Tables {
    services: Arc<Services>,
    selection: Selection,
    pub catalog: Arc<Catalog>,
    known: HashMap<TableId, Option<Arc<Table>>>,
}

impl Tables {
    pub fn new(services: &Arc<Services>, selection: Selection, catalog: Arc<Catalog>) -> Tables {
        Tables { services: Arc::clone(services), selection, catalog, known: HashMap::new() }
    }

    /// The same selection in another catalog.
    pub fn with_catalog(&self, catalog: Arc<Catalog>) -> Tables {
        Tables::new(&self.services, self.selection.clone(), catalog)
    }

    /// The selected publications. One that is created later is left out, so that a slot can be
    /// older than its publication. One that does not exist now either is an error.
    pub fn publications(&self) -> SqlResult<Vec<Arc<Publication>>> {
        let Selection::Publications(names) = &self.selection else { return Ok(Vec::new()) };
        let mut found = Vec::new();
        for name in names {
            if let Some(publication) = self.catalog.publication_by_name(name) {
                found.push(Arc::clone(publication));
            } else {
                publications::find(&*self.services.latest_catalog(self.catalog.database)?, name)?;
            }
        }
        Ok(found)
    }

    /// The table whose rows are stored under `id`, if it is sent.
    pub fn get(&mut self, id: TableId) -> SqlResult<Option<Arc<Table>>> {
        if id.0 < protocol::key::FIRST_USER_TABLE {
            return Ok(None);
        }
        if let Some(known) = self.known.get(&id) {
            return Ok(known.clone());
        }
        let Some(stored) = self.catalog.relation_of_table(id) else {
            // An unreadable descriptor could be this table's, whose changes must not be left out.
            return match self.catalog.unreadable().is_empty() {
                true => Ok(None),
                false => self.catalog.check_complete().map(|()| None),
            };
        };
        let sent = match self.selection {
            _ if stored.is_partitioned() => None,
            Selection::All => publications::is_publishable(stored).then(|| whole(stored)),
            Selection::Publications(_) => {
                publications::published(&self.catalog, &self.publications()?, stored)?
            }
        };
        let table = sent.map(|sent| Table::new(&self.catalog, stored, sent)).transpose()?;
        Ok(self.known.entry(id).or_insert(table.map(Arc::new)).clone())
    }
}

fn whole(table: &Arc<Relation>) -> Published {
    let stored = table.live_columns().filter(|column| column.generated != Generated::Virtual);
    let columns = stored.map(|column| column.number).collect();
    Published { operations: Operations::ALL, relation: Arc::clone(table), columns }
}
