//! Binds joins in FROM, with their ON, USING and NATURAL conditions.

use syntax::ast;
use types::{Datum, SqlResult, SqlType, oid, sqlstate};

use super::coerce::{coerce_to_boolean, coerce_to_common_type};
use super::column_refs::require_column_read;
use super::expressions::{bind_expr, constant, location_of};
use super::from::{Source, bind_from_item, check_distinct_names, rename};
use super::operators::apply_operator;
use super::row_locks::RowLocks;
use super::scope::{Clause, Item, ScopeColumn};
use super::state::Scopes;
use super::{Binder, error};
use crate::expression::Expr;
use crate::logical::{Join, Logical};
use crate::plan::JoinKind;
use crate::walk::{self, type_of};

pub(super) fn bind_join(binder: &mut Binder<'_>, join: &ast::Join) -> SqlResult<Source> {
    let kind = match join.join_type {
        ast::JoinType::Inner | ast::JoinType::Cross => JoinKind::Inner,
        ast::JoinType::Left => JoinKind::Left,
        ast::JoinType::Right => JoinKind::Right,
        ast::JoinType::Full => JoinKind::Full,
    };
    let left_nullable = matches!(kind, JoinKind::Right | JoinKind::Full);
    let right_nullable = matches!(kind, JoinKind::Left | JoinKind::Full);
    let mut left = bind_join_side(binder, &join.left, left_nullable)?;
    let mut right = bind_right_side(binder, &join.right, right_nullable, &left, left_nullable)?;
    let mut on = match &join.constraint {
        ast::JoinConstraint::On(condition) => {
            bind_join_condition(binder, &left, &right, condition)?
        }
        ast::JoinConstraint::None
        | ast::JoinConstraint::Using { .. }
        | ast::JoinConstraint::Natural => Vec::new(),
    };
    let mut merged = Vec::new();
    for name in using_names(&join.constraint, &left, &right) {
        let a = using_column(&left.columns, &name, "left")?;
        let b = using_column(&right.columns, &name, "right")?;
        on.push(apply_operator(binder, "=", Some(a.clone()), b.clone(), join.location)?);
        let expr = merged_column(binder, kind, a, b, join.location)?;
        merged.push(ScopeColumn { name, expr });
    }
    for (side, is_nullable) in [(&mut left, left_nullable), (&mut right, right_nullable)] {
        if is_nullable {
            mark_nullable(binder, side);
        }
    }
    let node = Join::new(kind, left.input, right.input, on);
    let mut source =
        Source { input: Logical::Join(Box::new(node)), items: left.items, columns: left.columns };
    source.items.extend(right.items);
    source.columns.extend(right.columns);
    apply_join_names(&mut binder.scopes, &binder.row_locks, join, &mut source, merged)?;
    Ok(source)
}

fn bind_join_side(
    binder: &mut Binder<'_>,
    side: &ast::FromItem,
    is_nullable: bool,
) -> SqlResult<Source> {
    let outer = binder.enclosing;
    binder.enclosing = outer.in_join_side(is_nullable);
    let bound = bind_from_item(binder, side);
    binder.enclosing = outer;
    bound
}

/// Binds the right side of a join. Its LATERAL items may refer to the left side, unless the left
/// side is nullable, as in a RIGHT or FULL join.
fn bind_right_side(
    binder: &mut Binder<'_>,
    side: &ast::FromItem,
    is_nullable: bool,
    left: &Source,
    left_nullable: bool,
) -> SqlResult<Source> {
    let level = binder.scopes.current();
    let (items, columns, not_lateral) =
        (level.items.len(), level.columns.len(), level.not_lateral.len());
    if left_nullable {
        level.not_lateral.extend(left.items.iter().map(|item| item.name.clone()));
    } else {
        level.items.extend(left.items.iter().cloned());
        level.columns.extend(left.columns.iter().cloned());
    }
    let right = bind_join_side(binder, side, is_nullable);
    let level = binder.scopes.current();
    level.items.truncate(items);
    level.columns.truncate(columns);
    level.not_lateral.truncate(not_lateral);
    let right = right?;
    check_distinct_names(&left.items, &right.items)?;
    Ok(right)
}

fn bind_join_condition(
    binder: &mut Binder<'_>,
    left: &Source,
    right: &Source,
    condition: &ast::Expr,
) -> SqlResult<Vec<Expr>> {
    let level = binder.scopes.current();
    let items = std::mem::replace(
        &mut level.items,
        left.items.iter().chain(&right.items).cloned().collect(),
    );
    let columns = std::mem::replace(
        &mut level.columns,
        left.columns.iter().chain(&right.columns).cloned().collect(),
    );
    let others: Vec<String> = items.iter().map(|item| item.name.clone()).collect();
    let unreachable = level.unreachable.len();
    level.unreachable.extend(others);
    let bound = binder.in_clause(Clause::JoinCondition, |binder| {
        let bound = bind_expr(binder, condition)?;
        coerce_to_boolean(binder, bound, "JOIN/ON", location_of(condition))
    });
    let level = binder.scopes.current();
    level.unreachable.truncate(unreachable);
    level.items = items;
    level.columns = columns;
    let mut terms = Vec::new();
    walk::conjuncts(bound?, &mut terms);
    Ok(terms)
}

/// The columns that a USING or NATURAL join compares and merges.
fn using_names(constraint: &ast::JoinConstraint, left: &Source, right: &Source) -> Vec<String> {
    match constraint {
        ast::JoinConstraint::None | ast::JoinConstraint::On(_) => Vec::new(),
        ast::JoinConstraint::Using { columns, .. } => columns.clone(),
        ast::JoinConstraint::Natural => left
            .columns
            .iter()
            .filter(|column| right.columns.iter().any(|other| other.name == column.name))
            .map(|column| column.name.clone())
            .collect(),
    }
}

fn using_column(columns: &[ScopeColumn], name: &str, side: &str) -> SqlResult<Expr> {
    let mut matches = columns.iter().filter(|column| column.name == name);
    match (matches.next(), matches.next()) {
        (Some(column), None) => Ok(column.expr.clone()),
        (Some(_), Some(_)) => Err(error(
            sqlstate::AMBIGUOUS_COLUMN,
            format!("common column name \"{name}\" appears more than once in {side} table"),
            0,
        )),
        _ => Err(error(
            sqlstate::UNDEFINED_COLUMN,
            format!("column \"{name}\" specified in USING clause does not exist in {side} table"),
            0,
        )),
    }
}

/// The value of a USING column, given its left and right inputs.
fn merged_column(
    binder: &mut Binder<'_>,
    kind: JoinKind,
    left: Expr,
    right: Expr,
    location: u32,
) -> SqlResult<Expr> {
    for side in [&left, &right] {
        require_column_read(binder, binder.scopes.depth() - 1, side);
    }
    if kind != JoinKind::Full && type_of(&left).oid == type_of(&right).oid {
        return Ok(if kind == JoinKind::Right { right } else { left });
    }
    let right_type = type_of(&right).oid;
    let (mut arguments, ty) =
        coerce_to_common_type(binder, vec![left, right], "JOIN/USING", &[location])?;
    Ok(if kind == JoinKind::Full {
        Expr::Coalesce { arguments, ty }
    } else {
        // An inner join takes the side that needs no cast.
        let takes_right =
            kind == JoinKind::Right || kind == JoinKind::Inner && right_type == ty.oid;
        arguments.remove(usize::from(takes_right))
    })
}

/// Adds marker columns to the nullable side of an outer join. A marker is NULL if the join found no
/// match. A whole-row reference uses it to distinguish a missing row from a row whose columns are
/// all NULL.
fn mark_nullable(binder: &mut Binder<'_>, side: &mut Source) {
    let mut markers = Vec::new();
    for item in side.items.iter_mut().filter(|item| !item.may_be_missing) {
        item.may_be_missing = true;
        let table = item.stored.and_then(|(first, _)| {
            binder.catalog.relation_by_oid(binder.columns.facts[first].table)
        });
        if table.is_none_or(|table| table.is_virtual()) {
            let id = binder.columns.add("*", SqlType::new(oid::BOOL));
            binder.columns.unused_markers.insert(id);
            binder.scopes.current().presence_markers.push((item.name.clone(), id));
            markers.push((id, constant(Datum::Bool(true), oid::BOOL)));
        }
    }
    side.input = std::mem::replace(&mut side.input, Logical::one_row()).projected(markers);
}

/// Replaces each pair of USING columns of the two join inputs with the corresponding column of
/// `merged`, and applies the join's aliases.
fn apply_join_names(
    scopes: &mut Scopes,
    row_locks: &RowLocks,
    join: &ast::Join,
    source: &mut Source,
    merged: Vec<ScopeColumn>,
) -> SqlResult<()> {
    if let ast::JoinConstraint::Using { alias: Some(alias), .. } = &join.constraint {
        row_locks.check_not_named(alias, "a join")?;
        let item = Item::derived(alias.clone(), merged.clone());
        check_distinct_names(&source.items, std::slice::from_ref(&item))?;
        source.items.push(item);
    }
    source.columns.retain(|column| merged.iter().all(|using| using.name != column.name));
    source.columns.splice(0..0, merged);
    if let Some(alias) = &join.alias {
        row_locks.check_not_named(&alias.name, "a join")?;
        rename(&mut source.columns, Some(alias), &alias.name)?;
        scopes.current().unreachable.extend(source.items.drain(..).map(|item| item.name));
        source.items.push(Item::derived(alias.name.clone(), source.columns.clone()));
    }
    Ok(())
}
