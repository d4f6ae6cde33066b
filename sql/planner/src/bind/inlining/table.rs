//! Inlines a set-returning SQL function in FROM as a LATERAL subquery, so that conditions, joins
//! and limits reach the tables that it reads.

use std::collections::BTreeSet;

use catalog::Routine;
use functions::CastContext;
use types::{Collation, Oid, SqlType};

use super::{Body, calls_superseded, has_more_than, have_types, inlinable};
use crate::bind::Binder;
use crate::bind::coerce::{composite_fields, domain_base, relabel, try_coerce};
use crate::bind::collations::collated;
use crate::bind::from::Source;
use crate::bind::record_names::is_anonymous;
use crate::bind::scope::Boundary;
use crate::bind::select::bind_item_query;
use crate::expression::Expr;
use crate::logical::{ColumnId, Columns, Logical};
use crate::plan::SetCall;
use crate::walk::{self, type_of};
use crate::{CatalogView, tree};

/// The most calls in FROM that one statement tries to inline. Without a limit, functions that each
/// call the next one twice would expand exponentially.
const MAXIMUM_ATTEMPTS: usize = 256;
/// A call stays if an argument has more nodes than this, besides constants. Without a limit, functions
/// that each pass `x + x` to the next one would expand exponentially.
const MAXIMUM_ARGUMENT_NODES: usize = 100;

/// The state of inlining in one statement.
#[derive(Default)]
pub struct Inlining {
    /// The functions whose bodies are being bound, outermost first.
    enclosing: Vec<Oid>,
    attempts: usize,
    pub inlined: Vec<Oid>,
}

/// A bound body: its rows, and the value of each result column.
struct Inlined {
    input: Logical,
    values: Vec<Expr>,
}

/// If `source` is one call of a function that can be inlined, replaces the call with the body.
pub fn inline_table_function(binder: &mut Binder<'_>, source: &mut Source) {
    let Logical::Function { calls, ordinality: false, columns } = &source.input else { return };
    let ([call], [item]) = (calls.as_slice(), source.items.as_mut_slice()) else { return };
    let Some(inlining) = binder.inlining.as_mut() else { return };
    let Some(routine) = inlinable(binder.catalog, &call.function) else { return };
    let is_repeatable = |one: &Expr| {
        !has_more_than(one, MAXIMUM_ARGUMENT_NODES, |part| !walk::is_constant(part))
            && !walk::is_volatile(one)
            && !walk::has_subplan(one)
    };
    if !routine.returns_set
        || routine.strict
        || routine.volatility == 'v'
        || columns.len() != source.columns.len()
        || !have_types(&call.arguments, &call.argument_types)
        || !call.arguments.iter().all(is_repeatable)
        || inlining.enclosing.contains(&routine.oid)
        || inlining.attempts >= MAXIMUM_ATTEMPTS
    {
        return;
    }
    inlining.attempts += 1;
    // A table's row type also has the modifiers of its columns.
    let wanted: Vec<SqlType> = match composite_fields(binder.catalog, item.row_type) {
        Some(fields) => fields.into_iter().map(|field| field.1).collect(),
        None => columns.iter().map(|id| binder.columns.facts[*id].ty).collect(),
    };
    let Some(Inlined { input, values }) = bind_body(binder, routine, call, (&wanted, item.scalar))
    else {
        return;
    };
    let (mut items, mut reused) = (Vec::new(), BTreeSet::new());
    for (position, (declared, value)) in columns.iter().copied().zip(values).enumerate() {
        let Some(column) = reuse_column(&mut binder.columns, declared, &value, &mut reused) else {
            items.push((declared, value));
            continue;
        };
        let level = binder.scopes.current();
        // Reading the function's column needs no further privilege on the table's.
        level.view_columns.push((column.clone(), 0, 0));
        if let ([_], Some((_, unlisted))) = (columns.as_slice(), level.unlisted.last_mut()) {
            unlisted.expr = column.clone();
        }
        item.columns[position].expr = column.clone();
        source.columns[position].expr = column;
    }
    source.input = input.projected(items);
}

/// Lets a column of the body stand for the function's column `declared`, if that does not change
/// its meaning. The optimizer can then search the table below for each row of a join.
fn reuse_column(
    columns: &mut Columns,
    declared: ColumnId,
    value: &Expr,
    reused: &mut BTreeSet<ColumnId>,
) -> Option<Expr> {
    let (&Expr::Column { index, .. }, ty) = (value, columns.facts[declared].ty) else {
        return None;
    };
    if columns.facts[index].ty.collation != ty.collation || !reused.insert(index) {
        return None;
    }
    columns.derived.insert(index);
    columns.note_copy(index, declared);
    Some(Expr::Column { index, ty })
}

/// Binds the body with a binder of its own, which shares only the plan's columns with `outer`.
fn bind_body(
    outer: &mut Binder<'_>,
    routine: &Routine,
    call: &SetCall,
    result: (&[SqlType], bool),
) -> Option<Inlined> {
    let body =
        Body::parse(outer.catalog, routine, &call.argument_types, call.function.collation())?;
    let mut inner = body.binder(outer.catalog);
    let (ctes, subqueries) = (outer.columns.ctes.len(), outer.columns.subqueries.len());
    let arguments = call.arguments.iter().zip(&body.arguments);
    let arguments = arguments.map(|(value, own)| as_argument(value.clone(), own.ty.collation));
    inner.variables.set_arguments(arguments.collect());
    inner.columns = std::mem::take(&mut outer.columns);
    inner.nesting = outer.nesting;
    inner.inlining = outer.inlining.take();
    inner.inlining.iter_mut().for_each(|inlining| inlining.enclosing.push(routine.oid));
    // The arguments belong to this level.
    inner.scopes.push(Boundary::Open);
    let mut inlined = bind_result(&mut inner, &body, result);
    let inlined = inlined.take_if(|inlined| may_expand(&mut inner, &mut inlined.input, ctes));
    (outer.columns, outer.inlining) = (inner.columns, inner.inlining);
    let inlining = outer.inlining.as_mut()?;
    inlining.enclosing.pop();
    if inlined.is_none() {
        outer.columns.ctes.truncate(ctes);
        outer.columns.subqueries.truncate(subqueries);
        return None;
    }
    inlining.inlined.push(routine.oid);
    outer.nesting = inner.nesting;
    outer.privileges.absorb(inner.privileges);
    inlined
}

/// Makes an argument behave like a parameter: it has the call's collation, and is not compared
/// field by field as a row constructor is.
fn as_argument(mut argument: Expr, collation: Collation) -> Expr {
    let ty = type_of(&argument);
    if matches!(argument, Expr::Row { .. }) {
        argument = relabel(argument, ty, 0);
    }
    if ty.collation == collation { argument } else { collated(argument, collation) }
}

/// Binds the body's query, and converts its columns to the `wanted` types.
fn bind_result(
    binder: &mut Binder<'_>,
    body: &Body,
    (wanted, is_scalar): (&[SqlType], bool),
) -> Option<Inlined> {
    let query = binder.nested(|binder| bind_item_query(binder, &body.query, None)).ok()?;
    let given: Vec<Expr> = query.outputs.iter().map(|one| binder.columns.column(one.id)).collect();
    // A single column of a row type may be the whole result, instead of its first field.
    let is_ambiguous =
        !is_scalar && matches!(given.as_slice(), [only] if is_row(binder.catalog, type_of(only)));
    if is_ambiguous || given.len() != wanted.len() || wanted.iter().any(|ty| is_anonymous(ty.oid)) {
        return None;
    }
    let values = given.into_iter().zip(wanted).map(|(value, ty)| {
        let ty = SqlType::with_modifier(ty.oid, ty.modifier);
        try_coerce(binder, value, ty, CastContext::Assignment, 0).ok()?
    });
    Some(Inlined { input: query.input, values: values.collect::<Option<_>>()? })
}

fn is_row(catalog: &dyn CatalogView, ty: SqlType) -> bool {
    is_anonymous(ty.oid) || composite_fields(catalog, domain_base(catalog, ty).oid).is_some()
}

/// Whether the bound body has the same meaning inside the calling statement. Its WITH queries begin
/// at `first_cte`.
fn may_expand(binder: &mut Binder<'_>, input: &mut Logical, first_cte: usize) -> bool {
    let has_arguments = binder.variables.any_declared();
    let Columns { ctes, subqueries, .. } = &mut binder.columns;
    let mut is_safe = true;
    let queries = ctes[first_cte..].iter_mut().map(|cte| cte.bound.input_mut());
    for query in queries.chain([input]) {
        tree::each_node(query, subqueries, &mut |node| {
            // A grouping set would not distinguish an argument from an equal expression.
            let has_sets = matches!(node, Logical::Aggregate(one) if one.sets.len() > 1);
            is_safe &= !(matches!(node, Logical::Lock { .. }) || has_sets && has_arguments);
        });
    }
    // A trigger's transition tables are not in the catalog, and the body must not see them.
    let is_stored = |relation: Oid| binder.catalog.relation_by_oid(relation).is_some();
    is_safe && binder.privileges.relations().all(is_stored) && !calls_superseded(binder)
}

/// In the body of an inlined table function, replaces the function's parameters in `expr` with the
/// call's arguments. A subquery receives an argument as it does a column of an outer query.
pub fn with_arguments(binder: &mut Binder<'_>, mut expr: Expr) -> Expr {
    let Binder { variables, scopes, columns, .. } = binder;
    if variables.arguments().is_empty() {
        return expr;
    }
    let varies = |part: &Expr| matches!(part, Expr::Column { .. } | Expr::ExecParameter { .. });
    walk::replace(&mut expr, &mut |part| {
        let Expr::Parameter { number, .. } = part else { return None };
        let argument = variables.arguments()[*number].clone();
        Some(match walk::any(&argument, &varies) {
            true => scopes.pass_inward(0, argument, columns),
            false => argument,
        })
    });
    expr
}
