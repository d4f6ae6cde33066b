//! Publications: which changes of which tables logical replication sends.
//!
//! A publication covers all tables, or has *members*: tables and schemas. Each member is a
//! descriptor of its own, so adding one does not rewrite the others. A partition is covered if it
//! or one of its ancestors is.

use std::collections::BTreeMap;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::descriptor::{
    AttributeNumber, Index, IndexKey, IndexState, Relation, RelationKind, ReplicaIdentity,
};
use crate::snapshot::Catalog;

/// The kinds of change that a publication sends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operations {
    pub insert: bool,
    pub update: bool,
    pub delete: bool,
    pub truncate: bool,
}

impl Operations {
    pub const ALL: Operations =
        Operations { insert: true, update: true, delete: true, truncate: true };

    fn union(self, other: Operations) -> Operations {
        Operations {
            insert: self.insert || other.insert,
            update: self.update || other.update,
            delete: self.delete || other.delete,
            truncate: self.truncate || other.truncate,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publication {
    pub oid: Oid,
    pub name: String,
    pub owner: Oid,
    pub all_tables: bool,
    pub operations: Operations,
    /// `publish_via_partition_root`: a partition's changes are sent as changes of its topmost
    /// covered ancestor.
    pub via_root: bool,
    pub comment: Option<String>,
}

/// A table or schema in a publication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub oid: Oid,
    pub publication: Oid,
    /// The OID of the table or schema.
    pub object: Oid,
    pub is_schema: bool,
    /// A table's column list, in ascending order. Empty if it has none.
    pub columns: Vec<AttributeNumber>,
    pub filter: Option<RowFilter>,
}

/// The WHERE clause of a table in a publication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowFilter {
    /// In the stored format of [`crate::bound`].
    pub condition: String,
    /// The columns that the condition reads.
    pub columns: Vec<AttributeNumber>,
}

/// The publications of one catalog snapshot, and their members.
#[derive(Clone, Default)]
pub(crate) struct Publications {
    pub by_oid: BTreeMap<Oid, Arc<Publication>>,
    pub members: RedBlackTreeMapSync<Oid, Arc<Member>>,
    /// The members by table or schema, then by publication.
    by_object: RedBlackTreeMapSync<(Oid, Oid), Arc<Member>>,
}

impl Publications {
    pub fn put_member(&mut self, member: Member) {
        let member = Arc::new(member);
        self.by_object.insert_mut((member.object, member.publication), Arc::clone(&member));
        self.members.insert_mut(member.oid, member);
    }

    pub fn remove(&mut self, oid: Oid) {
        self.by_oid.remove(&oid);
        let Some(member) = self.members.get(&oid).cloned() else { return };
        self.members.remove_mut(&oid);
        // A member that replaces this one may already have taken its place.
        let key = (member.object, member.publication);
        if self.by_object.get(&key).is_some_and(|known| known.oid == oid) {
            self.by_object.remove_mut(&key);
        }
    }
}

pub fn find(catalog: &Catalog, name: &str) -> SqlResult<Arc<Publication>> {
    catalog.publication_by_name(name).cloned().ok_or_else(|| {
        SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("publication \"{name}\" does not exist"))
    })
}

/// The members of all publications.
pub fn all_members(catalog: &Catalog) -> impl Iterator<Item = &Arc<Member>> {
    catalog.publications.members.values()
}

pub fn members(catalog: &Catalog, publication: Oid) -> impl Iterator<Item = &Arc<Member>> {
    all_members(catalog).filter(move |member| member.publication == publication)
}

pub fn member_by_oid(catalog: &Catalog, oid: Oid) -> Option<&Arc<Member>> {
    catalog.publications.members.get(&oid)
}

/// The member that puts a table or schema into `publication`.
pub fn member(catalog: &Catalog, publication: Oid, object: Oid) -> Option<&Arc<Member>> {
    catalog.publications.by_object.get(&(object, publication))
}

/// The members that put a table or schema into any publication.
pub fn memberships(catalog: &Catalog, object: Oid) -> impl Iterator<Item = &Arc<Member>> {
    let range = (object, 0)..=(object, Oid::MAX);
    catalog.publications.by_object.range(range).map(|(_, member)| member)
}

pub fn is_publishable(relation: &Relation) -> bool {
    relation.kind == RelationKind::Table && !relation.is_temporary() && !relation.marks.unlogged
}

/// The table, followed by the partitioned tables above it.
pub(crate) fn lineage<'c>(
    catalog: &'c Catalog,
    table: &'c Arc<Relation>,
) -> impl Iterator<Item = &'c Arc<Relation>> {
    std::iter::successors(Some(table), |table| catalog.relation(table.partition.as_ref()?.parent))
}

/// The relation under which `publication` sends the changes of `table`, and how many levels above
/// the table it is. `None` if the publication does not cover the table.
fn sent_as<'c>(
    catalog: &'c Catalog,
    publication: &Publication,
    table: &'c Arc<Relation>,
) -> Option<(usize, &'c Arc<Relation>)> {
    let has = |object| member(catalog, publication.oid, object).is_some();
    let topmost = lineage(catalog, table)
        .enumerate()
        .filter(|(_, one)| publication.all_tables || has(one.oid) || has(one.schema))
        .last()?;
    match publication.via_root {
        true => Some(topmost),
        false => (!table.is_partitioned()).then_some((0, table)),
    }
}

fn column_list<'c>(
    catalog: &'c Catalog,
    publication: &Publication,
    table: &Relation,
) -> Option<&'c [AttributeNumber]> {
    let columns = &member(catalog, publication.oid, table.oid)?.columns;
    (!columns.is_empty()).then_some(columns.as_slice())
}

fn row_filter<'c>(
    catalog: &'c Catalog,
    publication: &Publication,
    table: &Relation,
) -> Option<&'c RowFilter> {
    member(catalog, publication.oid, table.oid)?.filter.as_ref()
}

/// The condition on the rows of `table` that `publication` sends. A publication that also has the
/// table's schema sends all rows.
pub(crate) fn row_condition<'c>(
    catalog: &'c Catalog,
    publication: &Publication,
    table: &Relation,
) -> Option<&'c str> {
    let has_schema = member(catalog, publication.oid, table.schema).is_some();
    row_filter(catalog, publication, table).filter(|_| !has_schema).map(|one| &*one.condition)
}

/// The columns of `table` that `publication` sends, in ascending order.
pub(crate) fn sent_columns(
    catalog: &Catalog,
    publication: &Publication,
    table: &Relation,
) -> Vec<AttributeNumber> {
    match column_list(catalog, publication, table) {
        Some(listed) => listed.to_vec(),
        None => {
            table.live_columns().filter(|one| !one.is_generated()).map(|one| one.number).collect()
        }
    }
}

/// For each kind of change, the stored conditions of which a row must satisfy one. If there are
/// none, all rows are sent.
#[derive(Clone, Debug, Default)]
pub struct Conditions {
    pub insert: Vec<String>,
    pub update: Vec<String>,
    pub delete: Vec<String>,
}

/// How the changes of one table are sent.
#[derive(Clone, Debug)]
pub struct Published {
    pub operations: Operations,
    /// The table itself, or the ancestor under which its changes are sent.
    pub relation: Arc<Relation>,
    /// The columns of `relation` that are sent, in ascending order.
    pub columns: Vec<AttributeNumber>,
    pub conditions: Conditions,
}

impl Published {
    /// For each of `columns`, its number in `table`. A partition can order its columns differently.
    pub fn source_columns(&self, table: &Relation) -> Vec<AttributeNumber> {
        let own = |number: &AttributeNumber| {
            Some(table.column(&self.relation.column_by_number(*number)?.name)?.number)
        };
        self.columns.iter().filter_map(own).collect()
    }
}

/// How a subscriber of `publications` receives the changes of `table`; `None` if it does not. The
/// publications that send the table under its highest ancestor decide the rows and the columns, and
/// must agree on the columns.
pub fn published(
    catalog: &Catalog,
    publications: &[Arc<Publication>],
    table: &Arc<Relation>,
) -> SqlResult<Option<Published>> {
    // An unreadable descriptor may be a member, whose changes would silently be left out.
    if !catalog.unreadable().is_empty() {
        catalog.check_complete()?;
    }
    if !is_publishable(table) {
        return Ok(None);
    }
    let covering: Vec<_> =
        publications.iter().filter_map(|one| Some((one, sent_as(catalog, one, table)?))).collect();
    let Some(&(deciding, (level, relation))) = covering.iter().max_by_key(|(_, (level, _))| *level)
    else {
        return Ok(None);
    };
    let columns = sent_columns(catalog, deciding, relation);
    let conditions = |sends: fn(Operations) -> bool| -> Vec<String> {
        let own = covering.iter().filter(|(one, (at, _))| *at == level && sends(one.operations));
        let found = own.map(|(one, _)| row_condition(catalog, one, relation).map(str::to_owned));
        found.collect::<Option<_>>().unwrap_or_default()
    };
    let conditions = Conditions {
        insert: conditions(|sent| sent.insert),
        update: conditions(|sent| sent.update),
        delete: conditions(|sent| sent.delete),
    };
    let mut operations = Operations::default();
    for (publication, (own_level, _)) in covering {
        operations = operations.union(publication.operations);
        if own_level == level && sent_columns(catalog, publication, relation) != columns {
            let schema = catalog.schema(relation.schema).map_or("", |schema| &schema.name);
            let message = format!(
                "cannot use different column lists for table \"{schema}.{}\" in different \
                 publications",
                relation.name
            );
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
    }
    Ok(Some(Published { operations, relation: Arc::clone(relation), columns, conditions }))
}

/// The columns by which a subscriber finds the row that was updated or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    Nothing,
    Full,
    /// The key columns of the identity index, in ascending order.
    Key(Vec<AttributeNumber>),
}

impl ReplicaIdentity {
    /// As in `pg_class.relreplident`.
    pub fn letter(self) -> char {
        match self {
            ReplicaIdentity::Default => 'd',
            ReplicaIdentity::Nothing => 'n',
            ReplicaIdentity::Full => 'f',
            ReplicaIdentity::Index(_) => 'i',
        }
    }
}

/// The index that identifies the table's rows. A deferrable primary key does not.
pub fn identity_index(table: &Relation) -> Option<&Index> {
    let index = match table.marks.replica_identity {
        ReplicaIdentity::Default => table.declared_primary_key(),
        ReplicaIdentity::Index(index) => table.index_by_oid(index),
        ReplicaIdentity::Nothing | ReplicaIdentity::Full => None,
    };
    index.filter(|index| index.unique && index.state == IndexState::Valid)
}

pub fn identity(table: &Relation) -> Identity {
    if table.marks.replica_identity == ReplicaIdentity::Full {
        return Identity::Full;
    }
    let Some(index) = identity_index(table) else { return Identity::Nothing };
    let mut key: Vec<AttributeNumber> = (index.columns.iter())
        .filter_map(|column| match column.key {
            IndexKey::Column(number) => Some(number),
            IndexKey::Expression { .. } => None,
        })
        .collect();
    key.sort_unstable();
    key.dedup();
    Identity::Key(key)
}

/// A change that a subscriber can apply only with a replica identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowChange {
    Update,
    Delete,
}

/// Fails if a publication sends this change of `table` without a replica identity, or filters it
/// by a column outside the identity.
pub fn check_identity(
    catalog: &Catalog,
    table: &Arc<Relation>,
    change: RowChange,
) -> SqlResult<()> {
    if !catalog.has_publications() || !is_publishable(table) || table.is_partitioned() {
        return Ok(());
    }
    let (verb, gerund, noun) = match change {
        RowChange::Update => ("update", "updating", "updates"),
        RowChange::Delete => ("delete from", "deleting from", "deletes"),
    };
    let sends = |publication: &&Arc<Publication>| match change {
        RowChange::Update => publication.operations.update,
        RowChange::Delete => publication.operations.delete,
    };
    let (identity, name) = (identity(table), &table.name);
    for publication in catalog.publications().filter(sends) {
        let Some((_, relation)) = sent_as(catalog, publication, table) else { continue };
        let invalid = |detail: &str| {
            let message = format!("cannot {verb} table \"{name}\"");
            SqlError::new(sqlstate::INVALID_COLUMN_REFERENCE, message).detail(detail.to_owned())
        };
        let is_identifying = |number: &AttributeNumber| {
            let own = relation.column_by_number(*number).and_then(|one| table.column(&one.name));
            match &identity {
                Identity::Key(key) => own.is_some_and(|own| key.contains(&own.number)),
                Identity::Full => true,
                Identity::Nothing => false,
            }
        };
        let filter = row_filter(catalog, publication, relation);
        if filter.is_some_and(|filter| !filter.columns.iter().all(is_identifying)) {
            return Err(invalid(
                "Column used in the publication WHERE expression is not part of the replica \
                 identity.",
            ));
        }
        let listed = column_list(catalog, publication, relation);
        let is_listed = |number: &AttributeNumber| {
            let Some(listed) = listed else { return true };
            let column = table.column_by_number(*number).and_then(|own| relation.column(&own.name));
            column.is_some_and(|column| listed.contains(&column.number))
        };
        let is_covered = match &identity {
            Identity::Key(key) => key.iter().all(is_listed),
            Identity::Full => listed.is_none(),
            Identity::Nothing => {
                let message = format!(
                    "cannot {verb} table \"{name}\" because it does not have a replica identity \
                     and publishes {noun}"
                );
                let hint = format!(
                    "To enable {gerund} the table, set REPLICA IDENTITY using ALTER TABLE."
                );
                let state = sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
                return Err(SqlError::new(state, message).hint(hint));
            }
        };
        if !is_covered {
            return Err(invalid(
                "Column list used by the publication does not cover the replica identity.",
            ));
        }
    }
    Ok(())
}
