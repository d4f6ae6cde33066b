//! Binds INSERT … ON CONFLICT: the arbiter indexes and the action.

use std::sync::Arc;

use catalog::{ConstraintKind, IndexKey, IndexState, Relation, bound};
use syntax::ast;
use types::{SqlResult, sqlstate};

use super::assignments::bind_assignments;
use super::expressions::bind_expr;
use super::insert::target_item;
use super::key_formats::text_format;
use super::old_collations::ignore_collations;
use super::scope::{Clause, Item};
use super::select::bind_condition;
use super::state::Privileges;
use super::target::{bind_write_target, open_row_scope};
use super::text_casts::{omits_netmasks, remove_address_casts};
use super::view_writes::WritableView;
use super::{Binder, error};
use crate::CatalogView;
use crate::expression::Expr;
use crate::logical::ColumnId;
use crate::optimize::fold::fold;
use crate::optimize::implied::implied;
use crate::plan::{ConflictAction, Target, TargetIndex};
use crate::walk;

/// Binds ON CONFLICT, and returns the arbiter indexes and the action. `item` is the scope entry of
/// the existing row. `stored` is the id of that row's first column, and `proposed` the id of the
/// EXCLUDED row's first column.
pub(super) fn bind_on_conflict(
    binder: &mut Binder<'_>,
    named: &Arc<Relation>,
    through: Option<&WritableView>,
    item: &Item,
    (stored, proposed): (ColumnId, ColumnId),
    conflict: &ast::OnConflict,
) -> SqlResult<(Vec<usize>, ConflictAction)> {
    let updates = matches!(conflict.action, ast::ConflictAction::Update { .. });
    if conflict.target.is_some() || updates {
        binder.privileges.track_reads(named);
        binder.written_row.mark_read();
    }
    let arbiters = bind_arbiters(binder, named, through, &item.name, conflict)?;
    let level = binder.scopes.current();
    level.columns.clone_from(&item.columns);
    level.items = vec![item.clone()];
    let mut excluded = target_item(binder, named, through, proposed, "excluded".to_owned())?;
    excluded.stored = None;
    // The existing row and EXCLUDED are both in scope, so an unqualified column name is ambiguous.
    let level = binder.scopes.current();
    level.columns.extend(excluded.columns.iter().cloned());
    level.items.push(excluded);
    let (assignments, filter) = match &conflict.action {
        ast::ConflictAction::Nothing => return Ok((arbiters, ConflictAction::Nothing)),
        ast::ConflictAction::Update { assignments, filter } => (assignments, filter),
    };
    if conflict.target.is_none() {
        let message = "ON CONFLICT DO UPDATE requires inference specification or constraint name";
        return Err(error(sqlstate::SYNTAX_ERROR, message, conflict.location)
            .hint("For example, ON CONFLICT (column_name)."));
    }
    let assignments = bind_assignments(binder, named, through, assignments, stored)?;
    let condition = match filter {
        Some(filter) => walk::conjunction(bind_condition(binder, filter, Clause::Where, "WHERE")?),
        None => None,
    };
    Ok((arbiters, ConflictAction::Update { assignments, condition }))
}

/// Positions of the arbiter indexes of ON CONFLICT. Empty means every unique index.
fn bind_arbiters(
    binder: &mut Binder<'_>,
    named: &Arc<Relation>,
    through: Option<&WritableView>,
    alias: &str,
    conflict: &ast::OnConflict,
) -> SqlResult<Vec<usize>> {
    let relation = through.map_or(named, |through| &through.base);
    match &conflict.target {
        None => Ok(Vec::new()),
        Some(ast::ConflictTarget::Constraint { name, .. }) => {
            Ok(vec![constraint_arbiter(&mut binder.privileges, relation, name, &conflict.action)?])
        }
        Some(ast::ConflictTarget::Inference { elements, predicate, location }) => {
            let (first, outer) = open_row_scope(binder, relation)?;
            let item = target_item(binder, named, through, first, alias.to_owned())?;
            let level = binder.scopes.current();
            level.columns.clone_from(&item.columns);
            level.items.retain(|table| through.is_none() && table.name != alias);
            level.items.push(item);
            let keys = elements.iter().map(|element| {
                let is_column = matches!(element.expr, ast::Expr::ColumnRef(_));
                bind_expr(binder, &element.expr).map_err(|mut failure| {
                    // If an element of the conflict target is a plain column, report an error in it
                    // at the start of the conflict target, as PostgreSQL does.
                    if is_column {
                        failure.fields_mut().location = Some(*location);
                    }
                    failure
                })
            });
            let keys: SqlResult<Vec<Expr>> = keys.collect();
            let terms = match predicate {
                Some(predicate) => {
                    bind_condition(binder, predicate, Clause::IndexPredicate, "WHERE")
                }
                None => Ok(Vec::new()),
            };
            binder.scopes = outer;
            let (mut keys, mut terms) = (keys?, terms?);
            for expr in keys.iter_mut().chain(&mut terms) {
                super::target::shift_columns(expr, first);
            }
            let mut target = bind_write_target(binder, relation)?;
            match_older_indexes(binder.catalog, &mut target, keys.iter_mut().chain(&mut terms));
            let elements = elements.iter().zip(&keys);
            if binder.ignores_arbiters {
                // This only checks that the collations exist.
                return with_named_collations(binder.catalog, &target, Vec::new(), elements);
            }
            let values = binder.statement.parameter_values();
            let is_parameter = |part: &Expr| matches!(part, Expr::Parameter { .. });
            let has_parameters = terms.iter().any(|term| walk::any(term, &is_parameter));
            binder.columns.needs_values |= has_parameters && !values.is_empty();
            for term in &mut terms {
                walk::replace(term, &mut |part| match part {
                    Expr::Parameter { number, ty } => {
                        Some(Expr::Constant { value: values.get(*number)?.clone(), ty: *ty })
                    }
                    _ => None,
                });
            }
            let found = infer_arbiters(binder.catalog, &target, &keys, Some(terms));
            let found = found.or_else(|failure| {
                if !has_parameters || !values.is_empty() {
                    return Err(failure);
                }
                // This plan only describes the statement. Each execution is planned for its values.
                binder.columns.needs_values = true;
                infer_arbiters(binder.catalog, &target, &keys, None)
            })?;
            require_arbiter(with_named_collations(binder.catalog, &target, found, elements)?)
        }
    }
}

/// If the table has an index that may [ignore collations](super::old_collations), makes the conflict
/// target and all indexes of `target` do so, in order that the same text still matches. The conflict
/// target likewise follows an index that [omits netmasks](omits_netmasks).
fn match_older_indexes<'e>(
    catalog: &dyn CatalogView,
    target: &'e mut Target,
    written: impl Iterator<Item = &'e mut Expr>,
) {
    let has_older = bound::stored_in_relation(&target.relation).iter().any(|stored| {
        matches!(stored.site, bound::Site::Index(_)) && !bound::inherits_collations(stored.text)
    });
    let stored = || target.indexes.iter().flat_map(|one| one.keys.iter().chain(&one.predicate));
    let has_bare_addresses = stored().any(|expr| omits_netmasks(catalog, expr));
    let mut written: Vec<&mut Expr> = written.collect();
    for expr in &mut written {
        if has_bare_addresses && !stored().any(|newer| walk::same_text(newer, expr)) {
            remove_address_casts(catalog, expr);
        }
    }
    if has_older {
        let indexes = target.indexes.iter_mut();
        let stored = indexes.flat_map(|index| index.keys.iter_mut().chain(&mut index.predicate));
        for expr in stored.chain(written) {
            ignore_collations(catalog, expr);
        }
    }
}

/// Keeps the arbiters in which equality means what it does under the collations that the conflict
/// target names. All deterministic collations agree on equality.
fn with_named_collations<'a>(
    catalog: &dyn CatalogView,
    target: &Target,
    mut arbiters: Vec<usize>,
    elements: impl Iterator<Item = (&'a ast::IndexElement, &'a Expr)>,
) -> SqlResult<Vec<usize>> {
    for (element, expr) in elements {
        let Some(name) = &element.collation else { continue };
        let named = (catalog.find_collation(name.schema(), name.name()))
            .ok_or_else(|| catalog::collations::undefined(&name.parts.join(".")))?;
        let wanted = text_format(catalog, named).filter(|format| !format.is_deterministic);
        let wanted = wanted.map(|format| format.locale);
        arbiters.retain(|position| {
            let TargetIndex { keys, index, .. } = &target.indexes[*position];
            keys.iter().zip(&index.columns).any(|(key, column)| {
                let format = column.sort_key.as_ref().filter(|format| !format.is_deterministic);
                walk::same(key, expr) && format.map(|format| &format.locale) == wanted.as_ref()
            })
        });
    }
    Ok(arbiters)
}

/// The position of the index behind the constraint that ON CONSTRAINT names.
fn constraint_arbiter(
    privileges: &mut Privileges,
    relation: &Relation,
    name: &str,
    action: &ast::ConflictAction,
) -> SqlResult<usize> {
    let named = || relation.constraints.iter().filter(|constraint| constraint.name == name);
    if matches!(action, ast::ConflictAction::Update { .. })
        && named().any(|constraint| matches!(constraint.kind, ConstraintKind::Exclude(_)))
    {
        let message = "ON CONFLICT DO UPDATE not supported with exclusion constraints";
        return Err(error(sqlstate::WRONG_OBJECT_TYPE, message, 0));
    }
    let oid = named().find_map(|constraint| match &constraint.kind {
        ConstraintKind::PrimaryKey { index } | ConstraintKind::Unique { index } => Some(*index),
        ConstraintKind::Exclude(exclusion) => Some(exclusion.index),
        ConstraintKind::Check { .. } | ConstraintKind::ForeignKey(_) => None,
    });
    let Some(position) = relation.indexes.iter().position(|index| Some(index.oid) == oid) else {
        let message =
            format!("constraint \"{name}\" for table \"{}\" does not exist", relation.name);
        return Err(error(sqlstate::UNDEFINED_OBJECT, message, 0));
    };
    // Require SELECT on the constraint's columns, because a conflict reveals their values.
    for column in &relation.indexes[position].columns {
        if let IndexKey::Column(number) = column.key {
            privileges.require_column(relation.oid, number);
        }
    }
    Ok(position)
}

/// Infers the arbiter indexes of ON CONFLICT. Returns the positions of the unique indexes that have
/// exactly these keys, and whose predicate, if any, follows from the conditions in `terms`.
/// Without `terms`, predicates are ignored.
fn infer_arbiters(
    catalog: &dyn CatalogView,
    target: &Target,
    keys: &[Expr],
    terms: Option<Vec<Expr>>,
) -> SqlResult<Vec<usize>> {
    let (takes_any_predicate, mut terms) = (terms.is_none(), terms.unwrap_or_default());
    for term in &mut terms {
        fold(term, catalog.evaluation());
    }
    let condition = walk::conjunction(terms.clone());
    let terms: Vec<&Expr> = terms.iter().collect();
    let is_arbiter = |index: &TargetIndex| {
        target.relation.is_key(&index.index)
            && index.index.state == IndexState::Valid
            && keys.iter().all(|expr| index.keys.iter().any(|key| walk::same(key, expr)))
            && index.keys.iter().all(|key| keys.iter().any(|expr| walk::same(key, expr)))
            && index.predicate.clone().is_none_or(|mut predicate| {
                fold(&mut predicate, catalog.evaluation());
                takes_any_predicate
                    || condition.as_ref().is_some_and(|given| walk::same(given, &predicate))
                    || implied(catalog.types(), &predicate, &terms)
            })
    };
    let found: Vec<usize> = (0..target.indexes.len())
        .filter(|position| is_arbiter(&target.indexes[*position]))
        .collect();
    require_arbiter(found)
}

fn require_arbiter(found: Vec<usize>) -> SqlResult<Vec<usize>> {
    if found.is_empty() {
        return Err(error(
            sqlstate::INVALID_COLUMN_REFERENCE,
            "there is no unique or exclusion constraint matching the ON CONFLICT specification",
            0,
        ));
    }
    Ok(found)
}
