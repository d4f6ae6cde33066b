//! Partitioned tables: read as all their partitions, and written to through them. An inheritance parent is read the
//! same way, as itself and all of its descendants.

use std::sync::Arc;

use catalog::bound::Owner;
use catalog::partitions::{Members, Partitioning};
use catalog::{IndexKey, Relation};
use types::{Oid, SqlError, SqlResult, sqlstate};

use super::Binder;
use super::scope::Clause;
use super::target::shift_columns;
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical, PartitionedTable, SetOperation, Table, column_type};
use crate::partitions::Level;
use crate::plan::{PartitionBound, Partitions, SetKind};
use crate::walk;

/// Partitions of partitions of partitions: more than anybody needs, and no endless loop over a corrupt catalog.
const DEPTH_MAX: usize = 32;

/// What is gathered on the way through a partitioned table.
#[derive(Default)]
struct Tree {
    levels: Vec<Level>,
    ways: Vec<Vec<(usize, usize)>>,
    leaves: Vec<Arc<Relation>>,
}

fn gone(relation: &Relation) -> SqlError {
    SqlError::new(
        sqlstate::INTERNAL_ERROR,
        format!("a partition of table \"{}\" is not in the catalog", relation.name),
    )
}

impl Binder<'_> {
    fn partitions(&self, table: &Relation) -> SqlResult<Vec<Arc<Relation>>> {
        let found = table.partitions.iter().map(|oid| self.catalog.relation_by_oid(*oid));
        found.map(|found| found.ok_or_else(|| gone(table))).collect()
    }

    fn members(&self, table: &Relation, partitioning: &Partitioning) -> SqlResult<Arc<Members>> {
        let partitions = self.partitions(table)?;
        Members::of(partitioning, partitions.iter().map(|partition| &**partition)).map(Arc::new)
    }

    /// The key of `table` over positions in the row of `row`, which has the same columns by name.
    fn partition_key(
        &mut self,
        table: &Relation,
        partitioning: &Partitioning,
        row: &Arc<Relation>,
    ) -> SqlResult<Vec<Expr>> {
        let mut key = Vec::with_capacity(partitioning.keys.len());
        for part in &partitioning.keys {
            key.push(match &part.key {
                IndexKey::Column(number) => {
                    let named = table.column_by_number(*number).ok_or_else(|| gone(table))?;
                    let column = row.column(&named.name).ok_or_else(|| gone(table))?;
                    Expr::Column { index: column.number as usize - 1, ty: column_type(column) }
                }
                IndexKey::Expression { sql, .. } => {
                    let (first, levels) = self.open_row(row)?;
                    let bound = self.stored_expression(
                        Owner::Relation(table),
                        sql,
                        Clause::IndexExpression,
                    );
                    self.levels = levels;
                    let mut bound = bound?;
                    shift_columns(&mut bound, first);
                    bound
                }
            });
        }
        Ok(key)
    }

    fn gather(
        &mut self,
        root: &Arc<Relation>,
        table: &Arc<Relation>,
        way: &[(usize, usize)],
        tree: &mut Tree,
    ) -> SqlResult<()> {
        let Some(partitioning) = table.partitioning.as_ref().filter(|_| way.len() < DEPTH_MAX)
        else {
            tree.ways.push(way.to_vec());
            tree.leaves.push(Arc::clone(table));
            return Ok(());
        };
        let key = self.partition_key(table, partitioning, root)?;
        let members = self.members(table, partitioning)?;
        let level = tree.levels.len();
        tree.levels.push(Level { key, members: Arc::clone(&members) });
        for (member, (oid, _)) in members.iter().enumerate() {
            let partition = self.catalog.relation_by_oid(*oid).ok_or_else(|| gone(table))?;
            let mut way = way.to_vec();
            way.push((level, member));
            self.gather(root, &partition, &way, tree)?;
        }
        Ok(())
    }

    /// An inheritance parent, then each descendant once.
    fn gather_inheritors(&self, table: &Relation, tree: &mut Tree) {
        catalog::inheritance::closure(table.oid, |oid| {
            let Some(member) = self.catalog.relation_by_oid(oid) else { return Vec::new() };
            tree.ways.push(Vec::new());
            tree.leaves.push(Arc::clone(&member));
            member.children().collect()
        });
    }

    /// All rows of a partitioned table or an inheritance parent, as columns from `first` on.
    pub fn read_partitions(
        &mut self,
        table: &Arc<Relation>,
        alias: &str,
        first: ColumnId,
    ) -> SqlResult<Logical> {
        let mut tree = Tree::default();
        match table.is_partitioned() {
            true => self.gather(table, table, &[], &mut tree)?,
            false => self.gather_inheritors(table, &mut tree),
        }
        for expr in tree.levels.iter_mut().flat_map(|level| &mut level.key) {
            walk::replace(expr, &mut |part| match part {
                Expr::Column { index, ty } => Some(Expr::Column { index: index + first, ty: *ty }),
                _ => None,
            });
        }
        let mut inputs = Vec::with_capacity(tree.leaves.len());
        for leaf in tree.leaves {
            inputs.push(self.read_partition(table, leaf, alias)?);
        }
        Ok(Logical::SetOperation(Box::new(SetOperation {
            kind: SetKind::Union,
            all: true,
            inputs,

            columns: (first..crate::logical::system_columns(first, table.columns.len()).end)
                .collect(),
            partitions: Some(Box::new(PartitionedTable {
                alias: alias.to_owned(),
                is_target: false,
                levels: tree.levels,
                ways: tree.ways,
                conditions: Vec::new(),
            })),
        })))
    }

    /// One partition, with its columns in the order of the whole table's.
    fn read_partition(
        &mut self,
        table: &Relation,
        leaf: Arc<Relation>,
        alias: &str,
    ) -> SqlResult<(Logical, Vec<ColumnId>)> {
        let first = self.columns.add_table(&leaf);
        let mut columns =
            Vec::with_capacity(table.columns.len() + crate::logical::SYSTEM_COLUMNS.len());
        let mut missing = Vec::new();
        for column in &table.columns {
            if column.dropped {
                let null = self.null(column_type(column));
                let id = self.columns.add(&column.name, walk::type_of(&null));
                missing.push((id, null));
                columns.push(id);
                continue;
            }
            // Another session's ALTER TABLE does not reach this session's temporary child.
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

    /// Where rows written to the table go, if it is partitioned.
    pub fn write_partitions(
        &mut self,
        table: &Arc<Relation>,
    ) -> SqlResult<Option<Arc<Partitions>>> {
        let Some(partitioning) = &table.partitioning else { return Ok(None) };
        let key = self.partition_key(table, partitioning, table)?;
        let members = self.members(table, partitioning)?;
        let mut leaves = Vec::new();
        let mut below = self.partitions(table)?;
        while let Some(partition) = below.pop() {
            match partition.is_partitioned() && leaves.len() < usize::from(u16::MAX) {
                true => below.extend(self.partitions(&partition)?),
                false => leaves.push(partition),
            }
        }
        leaves.sort_by_key(|leaf| leaf.table_id);
        Ok(Some(Arc::new(Partitions { key, members, leaves })))
    }

    /// What rows written to a partition must be, by the tables above it.
    pub fn partition_bounds(&mut self, table: &Arc<Relation>) -> SqlResult<Vec<PartitionBound>> {
        let mut bounds = Vec::new();
        let mut below = Arc::clone(table);
        while let Some(partition) = below.partition.as_ref().filter(|_| bounds.len() < DEPTH_MAX) {
            let parent =
                self.catalog.relation_by_oid(partition.parent).ok_or_else(|| gone(&below))?;
            if let Some(partitioning) = &parent.partitioning {
                bounds.push(PartitionBound {
                    key: self.partition_key(&parent, partitioning, table)?,
                    members: self.members(&parent, partitioning)?,
                    partition: below.oid,
                });
            }
            below = parent;
        }
        Ok(bounds)
    }

    /// The partition's index that is a part of an index of a table above it.
    pub fn part_of_index(&self, above: &Relation, index: Oid, partition: &Relation) -> Option<Oid> {
        let of = partition.partition.as_ref()?;
        let of_parent = match of.parent == above.oid {
            true => index,
            false => {
                let parent = self.catalog.relation_by_oid(of.parent)?;
                self.part_of_index(above, index, &parent)?
            }
        };
        of.indexes.iter().find(|(_, known)| *known == of_parent).map(|(own, _)| *own)
    }

    /// The tables that the table is a partition of, from its parent up.
    pub fn tables_above(&self, table: &Relation) -> Vec<Arc<Relation>> {
        let mut above: Vec<Arc<Relation>> = Vec::new();
        let mut parent = table.partition.as_ref().map(|partition| partition.parent);
        while let Some(oid) = parent.filter(|_| above.len() < DEPTH_MAX) {
            let Some(found) = self.catalog.relation_by_oid(oid) else { break };
            parent = found.partition.as_ref().map(|partition| partition.parent);
            above.push(found);
        }
        above
    }
}
