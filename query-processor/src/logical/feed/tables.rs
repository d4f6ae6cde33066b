//! Which tables a consumer receives, and in which form, as of one catalog.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use catalog::bound::{Reference, Tree};
use catalog::publications::{self, Conditions, Identity, Operations, Publication, Published};
use catalog::{Catalog, Column, ConstraintKind, Generated, IndexKey, Relation};
use executor::RowCodec;
use limits::shared::Publish;
use protocol::TableId;
use types::{Oid, SqlResult};

use super::row_filter::RowFilter;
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

#[derive(Clone)]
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
    pub codec: Arc<RowCodec>,
    /// The table itself, or the partitioned table under which it is sent.
    pub sent_as: Arc<Relation>,
    pub operations: Operations,
    pub columns: Vec<SentColumn>,
    pub identity: IdentityKind,
    /// The numbers of the secondary unique indexes. Empty unless an update can be sent as a delete
    /// and an insert.
    pub unique_indexes: Vec<u16>,
    /// The positions of the columns that exclusion constraints read. Empty under the same condition.
    pub excluding_columns: Vec<usize>,
    pub filter: RowFilter,
    full: OnceLock<Arc<Table>>,
}

fn excluding_columns(table: &Relation) -> Vec<usize> {
    let reads = |text: &str, column: &Column| {
        Tree::decode(text).is_none_or(|tree| {
            tree.references.contains(&Reference::WholeRow)
                || tree.own_columns().any(|name| name == column.name)
        })
    };
    let mut positions = Vec::new();
    for constraint in &table.constraints {
        let ConstraintKind::Exclude(exclusion) = &constraint.kind else { continue };
        let Some(index) = table.index_by_oid(exclusion.index) else { continue };
        let is_read = |column: &&Column| {
            index.predicate.iter().any(|text| reads(text, column))
                || index.columns.iter().any(|part| match &part.key {
                    IndexKey::Column(number) => *number == column.number,
                    IndexKey::Expression { sql, .. } => reads(sql, column),
                })
        };
        positions.extend(table.live_columns().filter(is_read).map(|one| one.number as usize - 1));
    }
    positions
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
        let codec = Arc::new(RowCodec::new(stored)?);
        let unique = codec.indexes().iter().filter(|one| may_split && one.unique && !one.primary);
        Ok(Table {
            unique_indexes: unique.map(|index| index.number).collect(),
            excluding_columns: if may_split { excluding_columns(stored) } else { Vec::new() },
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
            filter: RowFilter::new(sent.conditions),
            full: OnceLock::new(),
        })
    }

    /// The same table with the replica identity FULL.
    fn with_full_identity(&self) -> Arc<Table> {
        let as_key = |column: &SentColumn| SentColumn { is_key: true, ..column.clone() };
        Arc::clone(self.full.get_or_publish(|| {
            Arc::new(Table {
                catalog: Arc::clone(&self.catalog),
                codec: Arc::clone(&self.codec),
                sent_as: Arc::clone(&self.sent_as),
                operations: self.operations,
                columns: self.columns.iter().map(as_key).collect(),
                identity: IdentityKind::Full,
                unique_indexes: self.unique_indexes.clone(),
                excluding_columns: self.excluding_columns.clone(),
                filter: self.filter.clone(),
                full: OnceLock::new(),
            })
        }))
    }

    /// The form in which to send an update or a delete. These can commit without a replica
    /// identity, for example if the transaction began before the table was published. The whole old
    /// row then identifies them.
    pub fn identified(self: &Arc<Table>) -> Arc<Table> {
        match self.identity {
            IdentityKind::Nothing => self.with_full_identity(),
            IdentityKind::Key | IdentityKind::Full => Arc::clone(self),
        }
    }

    /// The form in which to send the changes of a transaction that began with the catalog `before`.
    /// If it changed the replica identity, the old rows may have no values for the new one.
    pub fn since(self: Arc<Table>, before: Option<&Catalog>) -> Arc<Table> {
        let has_changed = |now: &Arc<Relation>| {
            let earlier = before.and_then(|catalog| catalog.relation(now.oid));
            earlier.is_some_and(|one| publications::identity(one) != publications::identity(now))
        };
        match has_changed(&self.sent_as) || has_changed(self.stored()) {
            true => self.with_full_identity(),
            false => self,
        }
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
    /// The selected publications that did not exist yet when a table was looked up.
    pub missing: BTreeSet<String>,
}

impl Tables {
    pub fn new(services: &Arc<Services>, selection: Selection, catalog: Arc<Catalog>) -> Tables {
        let (services, known, missing) = (Arc::clone(services), HashMap::new(), BTreeSet::new());
        Tables { services, selection, catalog, known, missing }
    }

    /// The same selection in another catalog.
    pub fn with_catalog(&self, catalog: Arc<Catalog>) -> Tables {
        Tables::new(&self.services, self.selection.clone(), catalog)
    }

    /// The selected publications, each under its present name or its name in this catalog. One that
    /// is created later is left out, so that a slot can be older than its publication. One that does
    /// not exist now either is an error.
    pub fn publications(&mut self) -> SqlResult<Vec<Arc<Publication>>> {
        let Selection::Publications(names) = &self.selection else { return Ok(Vec::new()) };
        let mut found = Vec::new();
        for name in names {
            limits::check();
            if let Some(publication) = self.catalog.publication_by_name(name) {
                found.push(Arc::clone(publication));
                continue;
            }
            let latest = self.services.latest_catalog(self.catalog.database)?;
            match self.catalog.publication(publications::find(&latest, name)?.oid) {
                Some(renamed) => found.push(Arc::clone(renamed)),
                None => drop(self.missing.insert(name.clone())),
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
        let Some(stored) = &self.catalog.relation_of_table(id).cloned() else {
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
                let selected = self.publications()?;
                publications::published(&self.catalog, &selected, stored)?
            }
        };
        let table = sent.map(|sent| Table::new(&self.catalog, stored, sent)).transpose()?;
        Ok(self.known.entry(id).or_insert(table.map(Arc::new)).clone())
    }
}

fn whole(table: &Arc<Relation>) -> Published {
    let stored = table.live_columns().filter(|column| column.generated != Generated::Virtual);
    let columns = stored.map(|column| column.number).collect();
    let conditions = Conditions::default();
    Published { operations: Operations::ALL, relation: Arc::clone(table), columns, conditions }
}
