//! Expands a partitioned table into its leaf partitions, for reads and for routing writes. An
//! inheritance parent is read in the same way, as itself and all of its descendants.

use std::sync::Arc;

use catalog::bound::Owner;
use catalog::partitions::{Members, Partitioning, StoredBound};
use catalog::{IndexKey, Relation};
use types::{Oid, SqlError, SqlResult, sqlstate};

use super::Binder;
use super::coerce::bind_stored_expression;
use super::from::null_of;
use super::scope::Clause;
use super::target::{open_row_scope, shift_columns};
use crate::expression::Expr;
use crate::logical::{
    ColumnId, Columns, Logical, PartitionedTable, SetOperation, Table, column_type,
};
use crate::partitions::Level;
use crate::plan::{PartitionBound, Partitions, SetKind};
use crate::{CatalogView, walk};

/// Limits the depth of subpartitioning, so that a corrupt catalog cannot cause an endless loop.
const DEPTH_MAX: usize = 32;

/// A flattened partition tree. `levels` holds the partitioned tables, and `leaves` holds the leaf
/// partitions. `paths` holds each leaf's path from the root. Each step of a path is a pair: a
/// table's index in `levels`, and the position of the chosen partition within that table.
#[derive(Default)]
struct Hierarchy {
    levels: Vec<Level>,
    paths: Vec<Vec<(usize, usize)>>,
    leaves: Vec<Arc<Relation>>,
}

fn missing_partition(relation: &Relation) -> SqlError {
    SqlError::new(
        sqlstate::INTERNAL_ERROR,
        format!("a partition of table \"{}\" is not in the catalog", relation.name),
    )
}

fn direct_partitions(catalog: &dyn CatalogView, table: &Relation) -> SqlResult<Vec<Arc<Relation>>> {
    let found = table.partitions.iter().map(|oid| catalog.relation_by_oid(*oid));
    found.map(|found| found.ok_or_else(|| missing_partition(table))).collect()
}

fn partition_members(
    catalog: &dyn CatalogView,
    table: &Relation,
    partitioning: &Partitioning,
) -> SqlResult<Arc<Members>> {
    let partitions = direct_partitions(catalog, table)?;
    Members::of(partitioning, partitions.iter().map(|partition| &**partition)).map(Arc::new)
}

/// Binds the partition key of `table`. The resulting expressions refer to column positions in the
/// relation `row`, which has the same column names as `table`.
fn bind_partition_key(
    binder: &mut Binder<'_>,
    table: &Relation,
    partitioning: &Partitioning,
    row: &Arc<Relation>,
) -> SqlResult<Vec<Expr>> {
    let mut key = Vec::with_capacity(partitioning.keys.len());
    for part in &partitioning.keys {
        key.push(match &part.key {
            IndexKey::Column(number) => {
                let named =
                    table.column_by_number(*number).ok_or_else(|| missing_partition(table))?;
                let column = row.column(&named.name).ok_or_else(|| missing_partition(table))?;
                Expr::Column { index: column.number as usize - 1, ty: column_type(column) }
            }
            IndexKey::Expression { sql, .. } => {
                let (first, outer) = open_row_scope(binder, row)?;
                let bound = bind_stored_expression(
                    binder,
                    Owner::Relation(table),
                    sql,
                    Clause::IndexExpression,
                );
                binder.scopes = outer;
                let mut bound = bound?;
                super::old_collations::keep_meaning(binder.catalog, sql, &mut bound);
                shift_columns(&mut bound, first);
                bound
            }
        });
    }
    Ok(key)
}

fn collect_partitions(
    binder: &mut Binder<'_>,
    root: &Arc<Relation>,
    table: &Arc<Relation>,
    path: &[(usize, usize)],
    tree: &mut Hierarchy,
) -> SqlResult<()> {
    let Some(partitioning) = table.partitioning.as_ref().filter(|_| path.len() < DEPTH_MAX) else {
        tree.paths.push(path.to_vec());
        tree.leaves.push(Arc::clone(table));
        return Ok(());
    };
    let key = bind_partition_key(binder, table, partitioning, root)?;
    let members = partition_members(binder.catalog, table, partitioning)?;
    let level = tree.levels.len();
    tree.levels.push(Level { key, members: Arc::clone(&members) });
    for (member, (oid, _)) in members.iter().enumerate() {
        let partition =
            binder.catalog.relation_by_oid(*oid).ok_or_else(|| missing_partition(table))?;
        let mut path = path.to_vec();
        path.push((level, member));
        collect_partitions(binder, root, &partition, &path, tree)?;
    }
    Ok(())
}

/// Collects an inheritance parent, then each descendant once.
fn collect_inheritors(catalog: &dyn CatalogView, table: &Relation, tree: &mut Hierarchy) {
    catalog::inheritance::closure(table.oid, |oid| {
        let Some(member) = catalog.relation_by_oid(oid) else { return Vec::new() };
        tree.paths.push(Vec::new());
        tree.leaves.push(Arc::clone(&member));
        member.children().collect()
    });
}

/// Builds the scan of all rows of a partitioned table or an inheritance parent. `first` is the id
/// of the scan's first output column.
pub(super) fn scan_partitions(
    binder: &mut Binder<'_>,
    table: &Arc<Relation>,
    alias: &str,
    first: ColumnId,
) -> SqlResult<Logical> {
    let mut tree = Hierarchy::default();
    match table.is_partitioned() {
        true => collect_partitions(binder, table, table, &[], &mut tree)?,
        false => collect_inheritors(binder.catalog, table, &mut tree),
    }
    for expr in tree.levels.iter_mut().flat_map(|level| &mut level.key) {
        walk::replace(expr, &mut |part| match part {
            Expr::Column { index, ty } => Some(Expr::Column { index: index + first, ty: *ty }),
            _ => None,
        });
    }
    let mut inputs = Vec::with_capacity(tree.leaves.len());
    for leaf in tree.leaves {
        inputs.push(scan_partition(&mut binder.columns, table, leaf, alias)?);
    }
    Ok(Logical::SetOperation(Box::new(SetOperation {
        kind: SetKind::Union,
        all: true,
        inputs,

        columns: (first..crate::logical::system_columns(first, table.columns.len()).end).collect(),
        partitions: Some(Box::new(PartitionedTable {
            alias: alias.to_owned(),
            is_target: false,
            levels: tree.levels,
            paths: tree.paths,
            conditions: Vec::new(),
        })),
    })))
}

/// Builds the scan of one partition, with its columns in the parent's order.
fn scan_partition(
    plan_columns: &mut Columns,
    table: &Relation,
    leaf: Arc<Relation>,
    alias: &str,
) -> SqlResult<(Logical, Vec<ColumnId>)> {
    let first = plan_columns.add_table(&leaf);
    let mut columns =
        Vec::with_capacity(table.columns.len() + crate::logical::SYSTEM_COLUMNS.len());
    let mut missing = Vec::new();
    for column in &table.columns {
        if column.dropped {
            let null = null_of(column_type(column));
            let id = plan_columns.add(&column.name, walk::type_of(&null));
            missing.push((id, null));
            columns.push(id);
            continue;
        }
        // Find the parent's column in the child, and fail if it is missing or has another type.
        // That can happen for a temporary child table: when another session alters the parent, the
        // temporary child is not updated.
        let own = leaf.column(&column.name).filter(|own| own.type_oid == column.type_oid);
        let own = own.ok_or_else(|| {
            let message = format!(
                "table \"{}\" does not match column \"{}\" of its parent \"{}\"",
                leaf.name, column.name, table.name
            );
            SqlError::new(sqlstate::INVALID_COLUMN_DEFINITION, message)
        })?;
        columns.push(first + own.number as usize - 1);
    }
    columns.extend(crate::logical::system_columns(first, leaf.columns.len()));
    let table = Table {
        relation: leaf,
        alias: alias.to_owned(),
        first,
        filter: Vec::new(),
        guarded: false,
    };
    Ok((Logical::Table(Box::new(table)).projected(missing), columns))
}

/// The routing information for writes to the table, if it is partitioned.
pub(super) fn partition_routing(
    binder: &mut Binder<'_>,
    table: &Arc<Relation>,
) -> SqlResult<Option<Arc<Partitions>>> {
    let Some(partitioning) = &table.partitioning else { return Ok(None) };
    let key = bind_partition_key(binder, table, partitioning, table)?;
    let members = partition_members(binder.catalog, table, partitioning)?;
    let mut leaves = Vec::new();
    let mut below = direct_partitions(binder.catalog, table)?;
    while let Some(partition) = below.pop() {
        match partition.is_partitioned() && leaves.len() < usize::from(u16::MAX) {
            true => below.extend(direct_partitions(binder.catalog, &partition)?),
            false => leaves.push(partition),
        }
    }
    leaves.sort_by_key(|leaf| leaf.table_id);
    Ok(Some(Arc::new(Partitions { key, members, leaves })))
}

/// The bounds that a row written to a partition must satisfy, one for each ancestor.
pub(super) fn partition_bounds(
    binder: &mut Binder<'_>,
    table: &Arc<Relation>,
) -> SqlResult<Vec<PartitionBound>> {
    let mut bounds = Vec::new();
    let mut below = Arc::clone(table);
    while let Some(partition) = below.partition.as_ref().filter(|_| bounds.len() < DEPTH_MAX) {
        let parent = binder
            .catalog
            .relation_by_oid(partition.parent)
            .ok_or_else(|| missing_partition(&below))?;
        if let Some(partitioning) = &parent.partitioning {
            // Only the bound of a default partition depends on the other partitions.
            let members = match partition.bound == StoredBound::Default {
                true => partition_members(binder.catalog, &parent, partitioning)?,
                false => Arc::new(Members::of(partitioning, [&*below])?),
            };
            bounds.push(PartitionBound {
                key: bind_partition_key(binder, &parent, partitioning, table)?,
                members,
                partition: below.oid,
            });
        }
        below = parent;
    }
    Ok(bounds)
}

/// Finds the partition's index that is attached to `index` of the ancestor `above`.
pub(super) fn attached_index(
    catalog: &dyn CatalogView,
    above: &Relation,
    index: Oid,
    partition: &Relation,
) -> Option<Oid> {
    let of = partition.partition.as_ref()?;
    let of_parent = match of.parent == above.oid {
        true => index,
        false => {
            let parent = catalog.relation_by_oid(of.parent)?;
            attached_index(catalog, above, index, &parent)?
        }
    };
    of.indexes.iter().find(|(_, known)| *known == of_parent).map(|(own, _)| *own)
}

/// The ancestors of a partition, starting with its parent.
pub(super) fn partition_ancestors(
    catalog: &dyn CatalogView,
    table: &Relation,
) -> Vec<Arc<Relation>> {
    let mut above: Vec<Arc<Relation>> = Vec::new();
    let mut parent = table.partition.as_ref().map(|partition| partition.parent);
    while let Some(oid) = parent.filter(|_| above.len() < DEPTH_MAX) {
        let Some(found) = catalog.relation_by_oid(oid) else { break };
        parent = found.partition.as_ref().map(|partition| partition.parent);
        above.push(found);
    }
    above
}
