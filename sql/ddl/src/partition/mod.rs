//! Declarative partitioning: links a partition to its parent, and gives it the parent's columns,
//! constraints, indexes and triggers.

pub(crate) mod attach;
pub(crate) mod bounds;
pub(crate) mod indexes;

use std::collections::BTreeMap;

use catalog::partitions::Partition;
use catalog::{
    AttributeNumber, Catalog, Column, Constraint, ConstraintKind, Generated, IndexKey, Relation,
};
use syntax::ast::{self, CreateTable, PartitionBound, TableElement};
use types::{Oid, SqlResult, sqlstate};

use crate::context::{DdlContext, Rows, Scope};
use crate::descriptors::is_identity;
use crate::errors::{error, unsupported};
use crate::inheritance::merge;
use crate::stored::{self, expressions};
use crate::table::foreign_keys;
use crate::{DdlEnvironment, RowWork, lookup, names, privileges, walk};

/// The deepest partition hierarchy that the planner supports.
const MAXIMUM_LEVELS: usize = 32;

/// The event that makes a partition inherit constraints, indexes and triggers from its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InheritReason {
    /// The partition is being created.
    New,
    Attached,
    /// The parent has gained a constraint, index or trigger.
    Altered,
}

/// Maps a parent's column numbers to those of a partition.
type ColumnMap = BTreeMap<AttributeNumber, AttributeNumber>;

pub(crate) fn column_map(parent: &Relation, partition: &Relation) -> ColumnMap {
    let shared = parent
        .live_columns()
        .filter_map(|column| Some((column.number, partition.column(&column.name)?.number)));
    shared.collect()
}

pub(crate) fn map_columns(
    columns: &[AttributeNumber],
    numbers: &ColumnMap,
) -> Vec<AttributeNumber> {
    columns.iter().filter_map(|number| numbers.get(number)).copied().collect()
}

/// The table that `PARTITION OF` names.
pub(crate) fn resolve_parent(
    scope: &Scope<'_>,
    create: &CreateTable,
) -> SqlResult<Option<Relation>> {
    let Some((name, _)) = &create.partition_of else { return Ok(None) };
    let parent = lookup::resolve_relation_unlocated(scope, name)?;
    privileges::require_relation_owner(scope, &parent)?;
    if !parent.is_partitioned() {
        let message = format!("\"{}\" is not partitioned", parent.name);
        return Err(error(sqlstate::INVALID_OBJECT_DEFINITION, message));
    }
    Ok(Some((*parent).clone()))
}

/// Copies the parent's columns to a new partition.
pub(crate) fn inherit_columns(parent: &Relation, table: &mut Relation) {
    for (number, column) in (1..).zip(parent.live_columns()) {
        let is_identity = is_identity(column);
        table.columns.push(Column {
            number,
            default: column.default.clone().filter(|_| !is_identity),
            generated: if is_identity { Generated::No } else { column.generated },
            missing: None,
            owned_sequence: None,
            grants: None,
            comment: None,
            ..column.clone()
        });
    }
}

/// Applies the column options listed after `PARTITION OF parent` or `OF type`, and returns the
/// listed constraints.
pub(crate) fn apply_elements(
    scope: &Scope<'_>,
    table: &mut Relation,
    elements: &[TableElement],
) -> SqlResult<Vec<ast::Constraint>> {
    let (mut constraints, mut seen) = (Vec::new(), std::collections::BTreeSet::new());
    for element in elements {
        limits::check();
        let column = match element {
            TableElement::Constraint(constraint) => {
                constraints.push(constraint.clone());
                continue;
            }
            TableElement::Like(_) => {
                return Err(error(sqlstate::SYNTAX_ERROR, "LIKE is not supported for partitions"));
            }
            TableElement::Column(column) => column,
        };
        let known = table.columns.iter().position(|known| known.name == column.name);
        let Some(position) = known else {
            let message = format!("column \"{}\" does not exist", column.name);
            return Err(error(sqlstate::UNDEFINED_COLUMN, message));
        };
        if !seen.insert(position) {
            let message = format!("column \"{}\" specified more than once", column.name);
            return Err(error(sqlstate::DUPLICATE_COLUMN, message));
        }
        for constraint in &column.constraints {
            let names = vec![column.name.clone()];
            let kind = match &constraint.kind {
                ast::ConstraintKind::Default(expr) => {
                    let of = table.columns[position].clone();
                    merge::require_overridable(&of, Generated::No)?;
                    table.columns[position].default =
                        expressions::bind_default(scope, &of, expr)?.0;
                    continue;
                }
                ast::ConstraintKind::Generated { expr, stored: true } if table.of_type == 0 => {
                    let of = table.columns[position].clone();
                    merge::require_overridable(&of, Generated::Stored)?;
                    table.columns[position].default =
                        Some(expressions::bind_generation(scope, table, &of, expr)?);
                    continue;
                }
                ast::ConstraintKind::Null => continue,
                ast::ConstraintKind::NotNull { .. } => {
                    table.columns[position].not_null = true;
                    continue;
                }
                ast::ConstraintKind::PrimaryKey(key) => {
                    let key = ast::KeyConstraint { columns: names, ..key.clone() };
                    ast::ConstraintKind::PrimaryKey(key)
                }
                ast::ConstraintKind::Unique { nulls_not_distinct, key } => {
                    let key = ast::KeyConstraint { columns: names, ..key.clone() };
                    ast::ConstraintKind::Unique { nulls_not_distinct: *nulls_not_distinct, key }
                }
                ast::ConstraintKind::ForeignKey(key) => {
                    let key = ast::ForeignKey { columns: names, ..(**key).clone() };
                    ast::ConstraintKind::ForeignKey(Box::new(key))
                }
                ast::ConstraintKind::Check(expr) => ast::ConstraintKind::Check(expr.clone()),
                _ => {
                    return Err(unsupported("this column option is not supported for partitions"));
                }
            };
            constraints.push(ast::Constraint { kind, ..constraint.clone() });
        }
    }
    Ok(constraints)
}

/// Makes `table` a partition of `parent`. The table must already have the parent's columns, and the
/// caller writes it to the catalog.
pub(crate) fn link_partition(
    ddl: &mut DdlContext<'_>,
    parent: &Relation,
    table: &mut Relation,
    written: &PartitionBound,
    is_new: bool,
) -> SqlResult<()> {
    let depth = |oid: Oid| ddl.catalog().with_ancestors(oid).len();
    let height = ddl.catalog().with_descendants(table.oid).into_iter().map(depth).max();
    if depth(parent.oid) + height.unwrap_or(1) > MAXIMUM_LEVELS {
        let message = format!("a partition hierarchy can have at most {MAXIMUM_LEVELS} levels");
        return Err(error(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let bound = bounds::resolve_bound(ddl.scope(), parent, written)?;
    bounds::require_no_overlap(ddl.scope(), parent, &table.name, &bound, written)?;
    let default = bounds::current_partitions(ddl.catalog(), parent)?.default_partition();
    table.partition = Some(Partition {
        parent: parent.oid,
        bound: bound.stored(),
        indexes: Vec::new(),
        inherited: Vec::new(),
    });
    let reason = if is_new { InheritReason::New } else { InheritReason::Attached };
    inherit_objects(ddl, parent, table, reason)?;
    let oid = table.oid;
    ddl.effects_mut().record_schema_change(parent.oid, Rows::Unaffected);
    ddl.update_relation(parent.oid, |parent| parent.partitions.push(oid))?;
    if let Some(default) = default.filter(|_| !bound.is_default()) {
        // The default partition may hold rows that belong in the new partition, so schedule a
        // validation of its rows.
        ddl.effects_mut().record_schema_change(default, Rows::Affected);
        ddl.effects_mut().schedule(RowWork::ValidatePartition { table: default, is_default: true });
    }
    Ok(())
}

/// Gives a partition the constraints, indexes and row triggers of `parent`.
pub(crate) fn inherit_objects(
    ddl: &mut DdlContext<'_>,
    parent: &Relation,
    table: &mut Relation,
    reason: InheritReason,
) -> SqlResult<()> {
    for constraint in &parent.constraints {
        match (&constraint.kind, table.constraint(&constraint.name).map(|own| own.oid)) {
            (ConstraintKind::Check { .. }, Some(own)) if reason == InheritReason::Attached => {
                record_inherited(table, own, constraint.oid);
            }
            (ConstraintKind::Check { .. }, _) => {
                let validated = constraint.validated || reason == InheritReason::New;
                merge::inherit_check(
                    ddl,
                    parent,
                    table,
                    &Constraint { validated, ..constraint.clone() },
                )?;
            }
            (ConstraintKind::ForeignKey(key), _) => {
                let numbers = column_map(parent, table);
                let key = catalog::ForeignKey {
                    columns: map_columns(&key.columns, &numbers),
                    delete_set_columns: map_columns(&key.delete_set_columns, &numbers),
                    ..key.clone()
                };
                let own = inherit_foreign_key(ddl, table, constraint, key, reason)?;
                record_inherited(table, own, constraint.oid);
            }
            // Nothing to do here: the partition inherits these constraints together with their
            // indexes, below.
            (
                ConstraintKind::PrimaryKey { .. }
                | ConstraintKind::Unique { .. }
                | ConstraintKind::Exclude(_),
                _,
            ) => {}
        }
    }
    for index in &parent.indexes {
        indexes::inherit_index(ddl, parent, table, index, reason)?;
    }
    parent
        .triggers
        .iter()
        .try_for_each(|trigger| inherit_trigger(ddl.environment(), parent, table, trigger))
}

/// Gives the partition `table` a foreign key of its parent, and returns the OID of the partition's
/// constraint. If the partition already has an equivalent foreign key under any name, that one is
/// reused.
fn inherit_foreign_key(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    constraint: &Constraint,
    key: catalog::ForeignKey,
    reason: InheritReason,
) -> SqlResult<Oid> {
    let referenced = lookup::relation_by_oid(ddl.catalog(), key.parent)?;
    let columns = key.columns.iter().filter_map(|number| table.column_by_number(*number));
    let columns: Vec<String> = columns.map(|column| column.name.clone()).collect();
    let kind = ConstraintKind::ForeignKey(key);
    let timing = |of: &Constraint| (of.deferrable, of.initially_deferred);
    let existing = table.constraints.iter().find(|own| {
        own.kind == kind
            && timing(own) == timing(constraint)
            && (own.validated || !constraint.validated)
            && table.is_local_constraint(own.oid)
    });
    if let Some(own) = existing {
        return Ok(own.oid);
    }
    let name = match table.constraint(&constraint.name) {
        Some(_) => names::choose_constraint_name(
            ddl.catalog(),
            table,
            &names::join_column_names(&columns),
            "fkey",
        ),
        None => constraint.name.clone(),
    };
    let oid = ddl.allocate_oid_in(table.schema)?;
    table.constraints.push(Constraint { oid, name, kind, comment: None, ..constraint.clone() });
    let is_self = referenced.oid == table.oid;
    foreign_keys::record_reference(ddl, table, &referenced, is_self, reason != InheritReason::New)?;
    // Validate the foreign key here only for ATTACH PARTITION. When a foreign key is instead added
    // to the parent, one validation on the parent covers all partitions.
    if reason == InheritReason::Attached && constraint.validated {
        ddl.effects_mut()
            .schedule(RowWork::ValidateForeignKey { table: table.oid, constraint: oid });
    }
    Ok(oid)
}

fn inherit_trigger(
    environment: &dyn DdlEnvironment,
    parent: &Relation,
    table: &mut Relation,
    trigger: &catalog::triggers::Trigger,
) -> SqlResult<()> {
    // Statement-level triggers are not inherited: they fire only for the table that a statement
    // names.
    if trigger.kind & catalog::triggers::ROW == 0 {
        return Ok(());
    }
    if table.triggers.iter().any(|known| known.name == trigger.name) {
        return Err(error(
            sqlstate::DUPLICATE_OBJECT,
            format!("trigger \"{}\" for relation \"{}\" already exists", trigger.name, table.name),
        ));
    }
    let mut own = trigger.clone();
    own.oid = environment.allocate_oid(crate::Lifetime::in_schema(table.schema))?;
    own.columns = map_columns(&trigger.columns, &column_map(parent, table));
    let oid = own.oid;
    table.triggers.push(own);
    table.triggers.sort_by(|a, b| a.name.cmp(&b.name));
    record_inherited(table, oid, trigger.oid);
    Ok(())
}

/// Fails unless a unique key contains all partition key columns, since each partition enforces
/// uniqueness separately.
pub(crate) fn require_partition_key(
    table: &Relation,
    columns: &[AttributeNumber],
    what: &str,
) -> SqlResult<()> {
    let Some(partitioning) = &table.partitioning else { return Ok(()) };
    for part in &partitioning.keys {
        let IndexKey::Column(number) = part.key else {
            return Err(unsupported(format!(
                "unsupported {what} constraint with partition key definition"
            ))
            .detail(format!(
                "{what} constraints cannot be used when partition keys include expressions."
            )));
        };
        if !columns.contains(&number) {
            let lacking = table.column_by_number(number).map_or("", |column| &column.name);
            return Err(unsupported(
                "unique constraint on partitioned table must include all partitioning columns",
            )
            .detail(format!(
                "{what} constraint on table \"{}\" lacks column \"{lacking}\" which is part of \
                 the partition key.",
                table.name
            )));
        }
    }
    Ok(())
}

/// The names of the columns that the partition key uses, including those inside its expressions.
pub(crate) fn key_column_names(catalog: &Catalog, table: &Relation) -> SqlResult<Vec<String>> {
    let mut names = Vec::new();
    for part in table.partitioning.iter().flat_map(|partitioning| &partitioning.keys) {
        match &part.key {
            IndexKey::Column(number) => {
                names.extend(table.column_by_number(*number).map(|column| column.name.clone()));
            }
            IndexKey::Expression { sql, .. } => {
                names.extend(walk::columns_of(&stored::to_syntax(catalog, table, sql)?));
            }
        }
    }
    Ok(names)
}

/// Records that the partition's object `own` is inherited from the parent's object `of_parent`.
pub(crate) fn record_inherited(table: &mut Relation, own: Oid, of_parent: Oid) {
    if let Some(partition) = &mut table.partition {
        partition.inherited.push((own, of_parent));
    }
}
