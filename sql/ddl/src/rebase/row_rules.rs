//! What a row of a table is checked against, collected from all the descriptors that have a say.
//!
//! A transaction checks its rows under its own catalog. They are also complete and valid under a
//! merged catalog if the table has the same [`RowRules`] in both. For example, a new partition is
//! unchanged when another transaction attaches its root to a new parent, but it has one more bound.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::partitions::{Partitioning, StoredBound};
use catalog::publications::{self, Member, Publication};
use catalog::{Catalog, ConstraintKind, Relation, UserType, UserTypeKind};
use protocol::TableId;
use types::Oid;

use super::tables::fixed_part;
use crate::table::retype::contained_types;

/// Everything that decides whether a row may be written to one table, and which entries it gets.
pub struct RowRules {
    checks: Checks,
    /// What the rows may refer to. More of these cannot invalidate a row.
    targets: BTreeSet<Target>,
}

#[derive(PartialEq)]
struct Checks {
    /// The columns, indexes, constraints and triggers.
    table: Relation,
    /// From the table up to its root.
    levels: Vec<Level>,
    /// The definitions of the types in the columns, at any depth, other than enums.
    types: Vec<(Oid, UserTypeKind)>,
    /// A publication of the table refuses changes of rows that have no replica identity.
    publications: Vec<(Arc<Publication>, Vec<Arc<Member>>)>,
}

/// The place of a partition in its parent.
#[derive(PartialEq)]
struct Level {
    parent: Oid,
    key: Option<Partitioning>,
    bound: StoredBound,
    /// For a default partition, the bounds of all partitions of the parent.
    excluded: Vec<StoredBound>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    /// The storage of a table, or of one of its partitions, that a foreign key references.
    Rows { key: Oid, storage: TableId },
    /// The label of an enum, with the bits of its sort position.
    Label { of: Oid, label: String, position: u32 },
}

impl RowRules {
    pub fn of(catalog: &Catalog, table: &Relation) -> RowRules {
        let lineage = relations(catalog, catalog.with_ancestors(table.oid));
        let (mut types, mut targets) = (Vec::new(), referenced_rows(catalog, table));
        for used in column_types(catalog, table) {
            if let UserTypeKind::Enum(labels) = &used.kind {
                targets.extend(labels.iter().map(|(label, position)| Target::Label {
                    of: used.oid,
                    label: label.clone(),
                    position: position.to_bits(),
                }));
            } else {
                types.push((used.oid, used.kind.clone()));
            }
        }
        let checks = Checks {
            table: fixed_part(table, &BTreeSet::new()).without_annotations(),
            levels: lineage.iter().filter_map(|one| Level::of(catalog, one)).collect(),
            types,
            publications: publications_of(catalog, &lineage),
        };
        RowRules { checks, targets }
    }

    /// Whether every row that was written under these rules is complete and valid under `later`.
    pub fn hold_under(&self, later: &RowRules) -> bool {
        self.checks == later.checks && self.targets.is_subset(&later.targets)
    }
}

impl Level {
    fn of(catalog: &Catalog, table: &Relation) -> Option<Level> {
        let link = table.partition.as_ref()?;
        let parent = catalog.relation(link.parent)?;
        let siblings =
            if link.bound == StoredBound::Default { &parent.partitions[..] } else { &[] };
        let bound_of = |oid: &Oid| Some(catalog.relation(*oid)?.partition.as_ref()?.bound.clone());
        Some(Level {
            parent: parent.oid,
            key: parent.partitioning.clone(),
            bound: link.bound.clone(),
            excluded: siblings.iter().filter_map(bound_of).collect(),
        })
    }
}

fn relations(catalog: &Catalog, oids: Vec<Oid>) -> Vec<&Arc<Relation>> {
    oids.into_iter().filter_map(|oid| catalog.relation(oid)).collect()
}

fn column_types<'c>(catalog: &'c Catalog, table: &Relation) -> Vec<&'c Arc<UserType>> {
    let used = table.live_columns().flat_map(|column| contained_types(catalog, column.type_oid));
    BTreeSet::from_iter(used).into_iter().filter_map(|oid| catalog.user_type(oid)).collect()
}

fn referenced_rows(catalog: &Catalog, table: &Relation) -> BTreeSet<Target> {
    let mut targets = BTreeSet::new();
    for constraint in &table.constraints {
        let ConstraintKind::ForeignKey(key) = &constraint.kind else { continue };
        for referenced in relations(catalog, catalog.with_descendants(key.parent)) {
            targets.insert(Target::Rows { key: constraint.oid, storage: referenced.table_id });
        }
    }
    targets
}

/// The publications that cover one of `tables`, each with the members through which it does.
fn publications_of(
    catalog: &Catalog,
    tables: &[&Arc<Relation>],
) -> Vec<(Arc<Publication>, Vec<Arc<Member>>)> {
    let covering = catalog.publications().filter_map(|publication| {
        let objects = tables.iter().flat_map(|table| [table.oid, table.schema]);
        let members = objects.filter_map(|one| publications::member(catalog, publication.oid, one));
        let members: Vec<Arc<Member>> = members.cloned().collect();
        (publication.all_tables || !members.is_empty()).then(|| (Arc::clone(publication), members))
    });
    covering.collect()
}
