//! Binds the checks, index keys, foreign keys and generated columns of a table that is written to.

use std::sync::Arc;

use catalog::bound::Owner;
use catalog::{ConstraintKind, Generated, IndexKey, ReferentialAction, Relation, RelationKind};
use syntax::ast;
use types::{Datum, SqlError, SqlResult, oid, sqlstate};

use super::calls::call_by_name;
use super::coerce::{bind_stored_expression, coerce_for_assignment, coerce_to_boolean};
use super::expressions::constant;
use super::from::{lookup_relation, null_of};
use super::old_collations::keep_meaning;
use super::operators::apply_operator;
use super::partitions::{attached_index, partition_ancestors, partition_bounds, partition_routing};
use super::scope::{Boundary, Clause, Item, Level, ScopeColumn};
use super::state::Scopes;
use super::{Binder, error};
use crate::expression::Expr;
use crate::logical::ColumnId;
use crate::plan::{Check, Exclusion, IncomingKey, OutgoingKey, Target, TargetIndex};
use crate::{CatalogView, walk};

/// Represents a deferrable unique key as an exclusion constraint. The index of such a key allows
/// duplicates, so uniqueness must be checked separately.
fn deferrable_key(
    constraint: &catalog::Constraint,
    index: u32,
    indexes: &[TargetIndex],
) -> Option<Exclusion> {
    let place = indexes.iter().position(|known| known.index.oid == index)?;
    let keys = indexes[place].clone();
    let width = keys.keys.len();
    (!keys.index.unique).then(|| Exclusion {
        constraint: constraint.oid,
        name: constraint.name.clone(),
        is_key: true,
        deferrable: constraint.deferrable,
        initially_deferred: constraint.initially_deferred,
        index: place,
        keys,
        equal: width,
        is_ordered: false,
        condition: None,
        written: (0..width).collect(),
    })
}

/// Binds the constraints, indexes and other definitions that a write to this table must check or
/// maintain. The bound expressions refer to columns by their position in the row.
pub(crate) fn bind_write_target(
    binder: &mut Binder<'_>,
    relation: &Arc<Relation>,
) -> SqlResult<Target> {
    let needs_scope = relation
        .constraints
        .iter()
        .any(|constraint| matches!(constraint.kind, ConstraintKind::Check { .. }))
        || relation.columns.iter().any(|column| column.generated == Generated::Stored)
        || relation.indexes.iter().any(|index| {
            index.predicate.is_some()
                || index
                    .columns
                    .iter()
                    .any(|column| matches!(column.key, IndexKey::Expression { .. }))
        });
    let called = binder.privileges.routines().len();
    let first = if needs_scope { Some(open_row_scope(binder, relation)?) } else { None };
    let built = bind_target_parts(binder, relation, first.as_ref().map_or(0, |first| first.0));
    if let Some((_, outer)) = first {
        binder.scopes = outer;
    }
    // A write evaluates only some of these definitions. EXECUTE on their functions is checked when
    // they are called.
    binder.privileges.truncate_routines(called);
    built
}

/// Replaces the binder's scopes with a single scope that contains only a row of the relation.
/// Returns the id of the row's first column, and the previous scopes, which the caller must
/// restore.
pub(crate) fn open_row_scope(
    binder: &mut Binder<'_>,
    relation: &Arc<Relation>,
) -> SqlResult<(ColumnId, Scopes)> {
    let first = binder.columns.add_table(relation);
    let item = row_item(binder, relation, first, relation.name.clone())?;
    Ok((first, std::mem::replace(&mut binder.scopes, Scopes::only(Level::with_item(item)))))
}

/// Creates the scope entry through which names refer to a row of the relation. The row's plan
/// columns begin at `first`.
pub(super) fn row_item(
    binder: &mut Binder<'_>,
    relation: &Relation,
    first: ColumnId,
    name: String,
) -> SqlResult<Item> {
    let columns = row_columns(binder, relation, first)?;
    Ok(Item {
        name,
        schema: Some(relation.schema),
        hidden_name: None,
        columns,
        row_type: relation.type_oid,
        stored: Some((first, relation.columns.len())),
        scalar: false,
        may_be_missing: false,
    })
}

/// The columns that a row of the relation brings into scope. A virtual generated column is
/// represented by its expression over the stored columns.
pub(super) fn row_columns(
    binder: &mut Binder<'_>,
    relation: &Relation,
    first: ColumnId,
) -> SqlResult<Vec<ScopeColumn>> {
    let live = relation.columns.iter().enumerate().filter(|(_, column)| !column.dropped);
    let mut columns: Vec<ScopeColumn> = live
        .map(|(position, column)| ScopeColumn {
            name: column.name.clone(),
            expr: binder.columns.column(first + position),
        })
        .collect();
    if relation.live_columns().all(|column| column.generated != Generated::Virtual) {
        return Ok(columns);
    }
    // Bind the expressions of virtual generated columns in a scope of their own. They must not see
    // the statement's other relations. Their column references must also not count as reads of the
    // statement's target table.
    let outer = std::mem::take(&mut binder.scopes);
    let written_row = std::mem::take(&mut binder.written_row);
    binder.scopes.push(Boundary::Open).columns.clone_from(&columns);
    let computed = relation.live_columns().zip(&mut columns).try_for_each(|(column, shown)| {
        if column.generated == Generated::Virtual
            && let Some(sql) = &column.default
        {
            let bound =
                bind_stored_expression(binder, Owner::Relation(relation), sql, Clause::Generated)?;
            let ty = crate::logical::column_type(column);
            let value = coerce_for_assignment(binder, bound, ty, &column.name, 0)?;
            let is_same = walk::type_of(&value).collation == ty.collation;
            shown.expr =
                if is_same { value } else { super::collations::collated(value, ty.collation) };
        }
        Ok(())
    });
    binder.scopes = outer;
    binder.written_row = written_row;
    computed.map(|()| columns)
}

fn bind_row_expression(
    binder: &mut Binder<'_>,
    relation: &Relation,
    sql: &str,
    clause: Clause,
    first: ColumnId,
    boolean: bool,
) -> SqlResult<Expr> {
    let mut bound = bind_stored_expression(binder, Owner::Relation(relation), sql, clause)?;
    // Nothing stored depends on the result of a CHECK constraint.
    if !matches!(clause, Clause::Check) {
        keep_meaning(binder.catalog, sql, &mut bound);
    }
    if boolean {
        bound = coerce_to_boolean(binder, bound, "CHECK", 0)?;
    }
    shift_columns(&mut bound, first);
    Ok(bound)
}

fn bind_target_parts(
    binder: &mut Binder<'_>,
    relation: &Arc<Relation>,
    first: ColumnId,
) -> SqlResult<Target> {
    let mut checks = Vec::new();
    let mut outgoing = Vec::new();
    for constraint in &relation.constraints {
        match &constraint.kind {
            ConstraintKind::Check { sql, .. } => checks.push(Check {
                name: constraint.name.clone(),
                condition: bind_row_expression(binder, relation, sql, Clause::Check, first, true)?,
            }),
            ConstraintKind::ForeignKey(_) => {
                outgoing.extend(outgoing_key(binder.catalog, relation, constraint))
            }
            ConstraintKind::PrimaryKey { .. }
            | ConstraintKind::Unique { .. }
            | ConstraintKind::Exclude(_) => {}
        }
    }
    // As in PostgreSQL, checks run in the order of their names, so that one can guard another.
    checks.sort_by(|left, right| left.name.cmp(&right.name));
    let indexes = bind_target_indexes(binder, relation, first)?;
    let exclusions = bind_exclusions(binder, relation, &indexes)?;
    let mut generated = stored_generated_columns(binder, relation, first)?;
    let conditions = checks.iter_mut().map(|check| &mut check.condition);
    for expr in conditions.chain(generated.iter_mut().map(|column| &mut column.1)) {
        super::row_security::replace_system_columns(expr, relation, 0);
    }
    let defaults = referential_defaults(binder, relation)?;
    Ok(Target {
        relation: relation.clone(),
        checks,
        indexes,
        outgoing,
        incoming: incoming_keys(binder.catalog, relation),
        generated,
        defaults,
        exclusions,
        partitions: partition_routing(binder, relation)?,
        bounds: partition_bounds(binder, relation)?,
    })
}

/// Resolves a foreign key of the relation. Returns `None` if its parent table or index is missing.
fn outgoing_key(
    catalog: &dyn CatalogView,
    relation: &Arc<Relation>,
    constraint: &catalog::Constraint,
) -> Option<OutgoingKey> {
    let ConstraintKind::ForeignKey(key) = &constraint.kind else { return None };
    let parent = if key.parent == relation.oid {
        relation.clone()
    } else {
        catalog.relation_by_oid(key.parent)?
    };
    let parent_index = parent.indexes.iter().position(|index| index.oid == key.parent_index)?;
    // The referencing columns, in the order of the parent index's columns.
    let columns = parent.indexes[parent_index]
        .columns
        .iter()
        .filter_map(|column| match &column.key {
            IndexKey::Column(number) => key
                .parent_columns
                .iter()
                .position(|parent| parent == number)
                .and_then(|place| key.columns.get(place))
                .map(|number| *number as usize - 1),
            IndexKey::Expression { .. } => None,
        })
        .collect();
    Some(OutgoingKey { constraint: constraint.clone(), parent, parent_index, columns })
}

fn bind_target_indexes(
    binder: &mut Binder<'_>,
    relation: &Relation,
    first: ColumnId,
) -> SqlResult<Vec<TargetIndex>> {
    let mut indexes = Vec::with_capacity(relation.indexes.len());
    for index in &relation.indexes {
        let mut keys = Vec::with_capacity(index.columns.len());
        for column in &index.columns {
            keys.push(match &column.key {
                IndexKey::Column(number) => {
                    let position = *number as usize - 1;
                    let column = &relation.columns[position];
                    Expr::Column { index: position, ty: crate::logical::column_type(column) }
                }
                IndexKey::Expression { sql, .. } => bind_row_expression(
                    binder,
                    relation,
                    sql,
                    Clause::IndexExpression,
                    first,
                    false,
                )?,
            });
        }
        let predicate = match &index.predicate {
            Some(sql) => Some(bind_row_expression(
                binder,
                relation,
                sql,
                Clause::IndexPredicate,
                first,
                true,
            )?),
            None => None,
        };
        indexes.push(TargetIndex { index: index.clone(), keys, predicate });
    }
    Ok(indexes)
}

/// The position and expression of each stored generated column.
fn stored_generated_columns(
    binder: &mut Binder<'_>,
    relation: &Relation,
    first: ColumnId,
) -> SqlResult<Vec<(usize, Expr)>> {
    let mut generated = Vec::new();
    for (position, column) in relation.columns.iter().enumerate() {
        if column.generated == Generated::Stored
            && !column.dropped
            && let Some(sql) = &column.default
        {
            let bound =
                bind_stored_expression(binder, Owner::Relation(relation), sql, Clause::Generated)?;
            let ty = crate::logical::column_type(column);
            let mut bound = coerce_for_assignment(binder, bound, ty, &column.name, 0)?;
            keep_meaning(binder.catalog, sql, &mut bound);
            shift_columns(&mut bound, first);
            generated.push((position, bound));
        }
    }
    Ok(generated)
}

/// The position and default of each column that a SET DEFAULT referential action may write.
fn referential_defaults(
    binder: &mut Binder<'_>,
    relation: &Relation,
) -> SqlResult<Vec<(usize, Expr)>> {
    let mut defaults: Vec<(usize, Expr)> = Vec::new();
    for constraint in &relation.constraints {
        let ConstraintKind::ForeignKey(key) = &constraint.kind else {
            continue;
        };
        let sets = ReferentialAction::SetDefault;
        if key.on_delete != sets && key.on_update != sets {
            continue;
        }
        for position in key.columns.iter().map(|number| *number as usize - 1) {
            if !defaults.iter().any(|known| known.0 == position) {
                defaults.push((position, bind_default(binder, relation, position)?));
            }
        }
    }
    Ok(defaults)
}

fn bind_exclusions(
    binder: &mut Binder<'_>,
    relation: &Relation,
    indexes: &[TargetIndex],
) -> SqlResult<Vec<Exclusion>> {
    let mut exclusions = Vec::new();
    for constraint in &relation.constraints {
        let definition = match &constraint.kind {
            ConstraintKind::Exclude(definition) => definition,
            ConstraintKind::PrimaryKey { index } | ConstraintKind::Unique { index } => {
                exclusions.extend(deferrable_key(constraint, *index, indexes));
                continue;
            }
            _ => continue,
        };
        let found = relation.indexes.iter().position(|index| index.oid == definition.index);
        let Some(index) = found else { continue };
        let keys = indexes[index].clone();
        let width = keys.keys.len();
        let mut terms = Vec::with_capacity(width);
        for (place, operator) in &definition.elements {
            let place = usize::from(*place);
            let named = keys.index.columns[place].collation.as_deref();
            let ty = walk::type_of(&keys.keys[place]);
            let ty = (named.and_then(functions::collations::by_name))
                .map_or(ty, |collation| ty.collated(types::Collation::Implicit(collation)));
            let left = Expr::Column { index: place, ty };
            let right = Expr::Column { index: width + place, ty };
            terms.push(apply_operator(binder, operator, Some(left), right, 0)?);
        }
        let equal = definition.elements.iter().filter(|(_, operator)| operator == "=").count();
        let overlaps = definition.elements.iter().any(|(_, operator)| operator == "&&");
        let is_range = keys.keys.last().is_some_and(|key| {
            let base =
                functions::type_catalog::base_type(binder.catalog.types(), walk::type_of(key).oid);
            types::builtin::range_of(base).is_some()
        });
        let descends = keys.index.columns.last().is_some_and(|column| column.descending);
        let Some(condition) = walk::conjunction(terms) else { continue };
        exclusions.push(Exclusion {
            constraint: constraint.oid,
            name: constraint.name.clone(),
            is_key: false,
            deferrable: constraint.deferrable,
            initially_deferred: constraint.initially_deferred,
            index,
            equal,
            is_ordered: equal + 1 == width && overlaps && is_range && !descends,
            condition: Some(condition),
            written: definition.elements.iter().map(|(place, _)| usize::from(*place)).collect(),
            keys,
        });
    }
    Ok(exclusions)
}

/// The foreign keys that reference the table or one of its partition ancestors.
fn incoming_keys(catalog: &dyn CatalogView, relation: &Arc<Relation>) -> Vec<IncomingKey> {
    let mut incoming = keys_referencing(catalog, relation, relation);
    for above in partition_ancestors(catalog, relation) {
        let keys = keys_referencing(catalog, &above, relation).into_iter();
        incoming.extend(keys.filter_map(|key| key_for_partition(catalog, key, &above, relation)));
    }
    incoming
}

/// Translates a foreign key that references a partitioned table to the columns and index of one
/// partition.
fn key_for_partition(
    catalog: &dyn CatalogView,
    mut incoming: IncomingKey,
    above: &Relation,
    partition: &Relation,
) -> Option<IncomingKey> {
    let own = |position: usize| {
        let column = partition.column(&above.columns.get(position)?.name)?;
        Some(column.number as usize - 1)
    };
    incoming.columns = incoming.columns.iter().map(|column| own(*column)).collect::<Option<_>>()?;
    if let ConstraintKind::ForeignKey(key) = &mut incoming.constraint.kind {
        key.parent = partition.oid;
        key.parent_columns = incoming.columns.iter().map(|column| *column as i16 + 1).collect();
        key.parent_index = attached_index(catalog, above, key.parent_index, partition)?;
    }
    Some(incoming)
}

fn keys_referencing(
    catalog: &dyn CatalogView,
    relation: &Arc<Relation>,
    written: &Relation,
) -> Vec<IncomingKey> {
    let mut incoming = Vec::new();
    let mut seen = Vec::new();
    for &child_oid in &relation.referenced_by {
        if seen.contains(&child_oid) {
            continue;
        }
        seen.push(child_oid);
        let child = if child_oid == relation.oid {
            Some(relation.clone())
        } else {
            catalog.relation_by_oid(child_oid)
        };
        // Skip a referencing table that is partitioned. It has no rows itself, and each of its
        // partitions has its own copy of the foreign key.
        let Some(child) = child.filter(|child| !child.is_partitioned()) else {
            continue;
        };
        if written.is_partitioned() {
            continue;
        }
        for constraint in &child.constraints {
            let ConstraintKind::ForeignKey(key) = &constraint.kind else {
                continue;
            };
            if key.parent != relation.oid {
                continue;
            }
            let starts_with_key = |index: &catalog::Index| {
                index.predicate.is_none()
                    && index.is_ordered()
                    && index.state == catalog::IndexState::Valid
                    && index.columns.len() >= key.columns.len()
                    && index.columns[..key.columns.len()]
                        .iter()
                        .zip(&key.columns)
                        .all(|(column, number)| column.key == IndexKey::Column(*number))
                    && index.columns.iter().zip(&key.parent_columns).all(|(column, number)| {
                        let referenced = relation.index_by_oid(key.parent_index);
                        let referenced = referenced.and_then(|index| index.key_column(*number));
                        column.equality() == referenced.and_then(catalog::IndexColumn::equality)
                    })
            };
            incoming.push(IncomingKey {
                constraint: constraint.clone(),
                child: child.clone(),
                child_columns: key.columns.iter().map(|number| *number as usize - 1).collect(),
                columns: key.parent_columns.iter().map(|number| *number as usize - 1).collect(),
                child_index: child.indexes.iter().position(starts_with_key),
            });
        }
    }
    incoming
}

/// Looks up the target of a write, and rejects relations that cannot be modified.
pub(super) fn lookup_writable(
    binder: &mut Binder<'_>,
    name: &ast::ObjectName,
) -> SqlResult<Arc<Relation>> {
    let relation = lookup_relation(binder, name)?;
    let reject = |message: String| Err(error(sqlstate::WRONG_OBJECT_TYPE, message, name.location));
    match relation.kind {
        RelationKind::Table => Ok(relation),
        RelationKind::View => Ok(relation),
        RelationKind::MaterializedView if binder.statement.may_write_materialized_view() => {
            Ok(relation)
        }
        RelationKind::MaterializedView => {
            let message = format!("cannot change materialized view \"{}\"", relation.name);
            Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
        }
        RelationKind::Sequence => reject(format!("cannot change sequence \"{}\"", relation.name)),
        RelationKind::Virtual | RelationKind::VirtualView => Err(error(
            sqlstate::INSUFFICIENT_PRIVILEGE,
            format!("permission denied: \"{}\" is a system catalog", relation.name),
            name.location,
        )
        .detail("System catalogs are computed, so not even a superuser can write to them.")
        .hint(match relation.name.as_str() {
            "pg_index" => {
                "An index cannot be paused. Leave out this statement, or drop the index and \
                 create it again."
            }
            _ => "Use CREATE, ALTER or DROP to change an object.",
        })),
    }
}

/// The default of a column as a bound expression of its type; NULL if it has none.
pub(super) fn bind_default(
    binder: &mut Binder<'_>,
    relation: &Relation,
    position: usize,
) -> SqlResult<Expr> {
    let column = &relation.columns[position];
    let ty = crate::logical::column_type(column);
    if matches!(column.generated, Generated::IdentityAlways | Generated::IdentityByDefault)
        && let Some(sequence) = column.owned_sequence
    {
        let sequence = constant(Datum::Oid(sequence), oid::REGCLASS);
        let mut next = call_by_name(binder, "nextval", vec![sequence], 0)?;
        if let Expr::Call(call) = &mut next {
            // For an identity column, pass an extra argument that makes `nextval` skip the
            // privilege check on the sequence. SQL cannot pass this argument.
            call.arguments.push(constant(Datum::Bool(true), oid::BOOL));
        }
        return coerce_for_assignment(binder, next, ty, &column.name, 0);
    }
    let null = constant(Datum::Null, oid::UNKNOWN);
    let Some(sql) = column.default.as_ref().filter(|_| column.generated == Generated::No) else {
        if let Some(user) = binder.catalog.user_type_by_oid(column.type_oid)
            && let catalog::UserTypeKind::Domain { default: Some(sql), .. } = &user.kind
        {
            let outer = std::mem::take(&mut binder.scopes);
            let bound = bind_stored_expression(binder, Owner::None, sql, Clause::Default);
            binder.scopes = outer;
            return coerce_for_assignment(binder, bound?, ty, &column.name, 0);
        }
        return if column.is_generated() || column.dropped {
            Ok(null_of(ty))
        } else {
            coerce_for_assignment(binder, null, ty, &column.name, 0)
        };
    };
    let outer = std::mem::take(&mut binder.scopes);
    let bound = bind_stored_expression(binder, Owner::None, sql, Clause::Default);
    binder.scopes = outer;
    coerce_for_assignment(binder, bound?, ty, &column.name, 0)
}

/// Rewrites the column references in `expr` from column ids to positions in a table's row. `first`
/// is the id of the row's first column.
pub fn shift_columns(expr: &mut Expr, first: ColumnId) {
    walk::replace(expr, &mut |part| match part {
        Expr::Column { index, ty } if *index >= first => {
            Some(Expr::Column { index: index - first, ty: *ty })
        }
        _ => None,
    });
}
