//! Builds the stored form of queries. Syntax nodes are destructured exhaustively, so that a new
//! clause causes a compile error here.

use catalog::bound::Owner;
use catalog::bound::tree::{Body, Cte, Cycle, Grouping, Lock, Node, Query, Search, Select, Value};
use syntax::ast;
use types::{Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use super::calls::{build_window, sort_key};
use super::casts::{add_implicit_cast, assign_to};
use super::constants::constant;
use super::expressions::{build_expanded, build_expr, build_optional, build_resolved, build_row};
use super::from::build_from_item;
use super::modifications::build_statement;
use super::{Builder, unstorable};

/// The names and types of a query's columns.
type Outputs = Vec<(String, Oid)>;

pub(super) fn build_query(
    builder: &mut Builder<'_>,
    query: &ast::Query,
) -> SqlResult<(Query, Outputs)> {
    let (mut query, mut outputs) = build_untyped_query(builder, query)?;
    for (position, output) in outputs.iter_mut().enumerate() {
        if output.1 == oid::UNKNOWN {
            output.1 = oid::TEXT;
            type_literals(builder, &mut query, position, oid::TEXT)?;
        }
    }
    Ok((query, outputs))
}

/// Converts the untyped literals in the query's output column at `position` to the type `to`.
pub(super) fn type_literals(
    builder: &mut Builder<'_>,
    query: &mut Query,
    position: usize,
    to: Oid,
) -> SqlResult<()> {
    limits::check();
    match &mut query.body {
        Body::Select(select) => {
            if let Some((_, node)) = select.targets.get_mut(position)
                && let Node::Constant { ty, value } = node
            {
                *node =
                    add_implicit_cast(builder, constant(SqlType::new(ty.oid), value.clone()), to)?;
            }
            Ok(())
        }
        Body::SetOperation { first, rest } => {
            type_literals(builder, first, position, to)?;
            rest.iter_mut().try_for_each(|(_, query)| type_literals(builder, query, position, to))
        }
        Body::Parenthesized(inner) => type_literals(builder, inner, position, to),
        Body::Values(_) | Body::Modification(_) => Ok(()),
    }
}

/// Builds the stored form of a query, leaving the literals in its select list untyped.
pub(super) fn build_untyped_query(
    builder: &mut Builder<'_>,
    query: &ast::Query,
) -> SqlResult<(Query, Outputs)> {
    let ast::Query { with, body, order_by, limit, offset, locking, location: _ } = query;
    let ctes = builder.each(with.iter().flat_map(|with| &with.tables), build_cte)?;
    let (inner, outputs) = build_body(builder, body)?;
    let mut built = Query {
        recursive: with.as_ref().is_some_and(|with| with.recursive),
        ctes,
        order_by: builder.each(order_by, |builder, item| {
            Ok(sort_key(build_key(builder, &item.expr, &outputs)?, item))
        })?,
        offset: build_optional(builder, offset.as_ref(), oid::INT8)?,
        limit: match limit.as_ref().map(|limit| &limit.count) {
            Some(None) => Some(constant(SqlType::new(oid::INT8), Value::Null).node),
            count => build_optional(builder, count.and_then(Option::as_ref), oid::INT8)?,
        },
        with_ties: limit.as_ref().is_some_and(|limit| limit.with_ties),
        locks: builder.each(locking, |builder, clause| build_lock(builder, clause, &inner.body))?,
        body: Body::Values(Vec::new()),
    };
    match (built.has_clauses(), inner.has_clauses()) {
        (false, _) => built = inner,
        (true, false) => built.body = inner.body,
        (true, true) => built.body = Body::Parenthesized(Box::new(inner)),
    }
    // PostgreSQL lists the keys of DISTINCT ON in sort order.
    if let Body::Select(select) = &mut built.body
        && let Some(keys) = &mut select.distinct
    {
        keys.sort_by_cached_key(|key| {
            built.order_by.iter().take_while(|one| one.key != *key).count()
        });
    }
    Ok((built, outputs))
}

fn build_body(builder: &mut Builder<'_>, body: &ast::QueryBody) -> SqlResult<(Query, Outputs)> {
    limits::check();
    match body {
        ast::QueryBody::Select(select) => build_select(builder, select),
        ast::QueryBody::Values { rows, .. } => build_values(builder, rows),
        ast::QueryBody::SetOperation(operation) => build_set_operation(builder, operation),
        ast::QueryBody::Nested(query) => build_untyped_query(builder, query),
    }
}

pub(super) fn build_cte(builder: &mut Builder<'_>, table: &ast::CommonTable) -> SqlResult<Cte> {
    let ast::CommonTable { name, columns, materialized, statement, search, cycle, location: _ } =
        table;
    let may_write = matches!(builder.context.owner, Owner::Routine(_));
    if !may_write && !matches!(**statement, ast::Statement::Query(_)) {
        let message = "views must not contain data-modifying statements in WITH";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    let mut cycle = builder.each(cycle, |builder, cycle| {
        let mut values = builder.each(&cycle.mark_values, |builder, (marked, unmarked)| {
            let (marked, unmarked) = (build_expr(builder, marked)?, build_expr(builder, unmarked)?);
            let ty = find_common_type(builder, &[marked.ty.oid, unmarked.ty.oid], "CYCLE")?;
            Ok((add_implicit_cast(builder, marked, ty)?, add_implicit_cast(builder, unmarked, ty)?))
        })?;
        let (mark, path) = (cycle.mark_column.clone(), cycle.path_column.clone());
        Ok(Cycle { columns: cycle.columns.clone(), mark, values: values.pop(), path })
    })?;
    let query = build_statement(builder, statement)?;
    // Below cluster version 7, a node may rename this row if the enclosing INSERT has one too.
    builder.properties.has_newer_write |= query.excluded_range().is_some();
    Ok(Cte {
        name: name.clone(),
        columns: columns.clone(),
        materialized: *materialized,
        query,
        search: search.as_ref().map(|search| Search {
            breadth_first: search.breadth_first,
            columns: search.columns.clone(),
            sequence: search.sequence_column.clone(),
        }),
        cycle: cycle.pop(),
    })
}

fn find_common_type(builder: &Builder<'_>, types: &[Oid], construct: &str) -> SqlResult<Oid> {
    Ok(functions::common_type(builder.context.catalog, types, construct)?)
}

fn build_set_operation(
    builder: &mut Builder<'_>,
    mut operation: &ast::SetOperation,
) -> SqlResult<(Query, Outputs)> {
    let mut chain = vec![operation];
    while let ast::QueryBody::SetOperation(left) = &operation.left {
        operation = left;
        chain.push(operation);
    }
    let (first, mut outputs) = build_body(builder, &operation.left)?;
    let mut whole = Query::new(Body::SetOperation { first: Box::new(first), rest: Vec::new() });
    let is_append = |step: &ast::SetOperation| step.all && step.operator == ast::SetOperator::Union;
    while let Some(operation) = chain.pop() {
        // In a chain of UNION ALL operations, the binder resolves one type for all operands of the
        // chain. So literals may stay untyped until the chain's last operation.
        let may_stay_untyped = is_append(operation) && chain.last().copied().is_some_and(is_append);
        let keyword = match operation.operator {
            ast::SetOperator::Union => "UNION",
            ast::SetOperator::Intersect => "INTERSECT",
            ast::SetOperator::Except => "EXCEPT",
        };
        let (mut operand, columns) = build_body(builder, &operation.right)?;
        for (position, ((_, left), (_, right))) in outputs.iter_mut().zip(columns).enumerate() {
            if *left != right || right == oid::UNKNOWN && !may_stay_untyped {
                let common = find_common_type(builder, &[*left, right], keyword)?;
                for (query, ty) in [(&mut whole, *left), (&mut operand, right)] {
                    if ty == oid::UNKNOWN {
                        type_literals(builder, query, position, common)?;
                    }
                }
                *left = common;
            }
        }
        if let Body::SetOperation { rest, .. } = &mut whole.body {
            rest.push((format!("{keyword}{}", if operation.all { " ALL" } else { "" }), operand));
        }
    }
    Ok((whole, outputs))
}

fn build_values(builder: &mut Builder<'_>, rows: &[Vec<ast::Expr>]) -> SqlResult<(Query, Outputs)> {
    let rows = builder.each(rows, |builder, row| build_row(builder, row))?;
    let outputs = builder.each(0..rows.first().map_or(0, Vec::len), |builder, position| {
        let types: Vec<Oid> =
            rows.iter().filter_map(|row| Some(row.get(position)?.ty.oid)).collect();
        Ok((format!("column{}", position + 1), find_common_type(builder, &types, "VALUES")?))
    })?;
    let rows = builder.each(rows, |builder, row| {
        builder.each(row.into_iter().zip(&outputs), |builder, (value, output)| {
            assign_to(builder, value, SqlType::new(output.1))
        })
    })?;
    Ok((Query::new(Body::Values(rows)), outputs))
}

fn build_select(builder: &mut Builder<'_>, select: &ast::Select) -> SqlResult<(Query, Outputs)> {
    let ast::Select {
        distinct,
        items,
        into,
        from,
        as_of,
        filter,
        group_by,
        group_distinct,
        having,
        windows,
        location: _,
    } = select;
    if into.is_some() || as_of.is_some() {
        return Err(unstorable("INTO or AS OF SYSTEM TIME"));
    }
    let outer_calls = builder.called.len();
    let first_range = builder.ranges.len();
    let from = builder.each(from, |builder, item| build_from_item(builder, item, first_range))?;
    builder.called.truncate(outer_calls);
    let (mut targets, mut outputs) = (Vec::new(), Vec::new());
    for item in items {
        let is_star = match &item.expr {
            ast::Expr::ColumnRef(reference) => reference.star,
            ast::Expr::Indirection(path) => {
                matches!(path.steps[..], [ast::IndirectionStep::Star { .. }])
            }
            _ => false,
        };
        for (name, value) in build_expanded(builder, &item.expr)? {
            let name = item.alias.clone().filter(|_| !is_star).unwrap_or(name);
            outputs.push((name.clone(), value.ty.oid));
            targets.push((name, value.node));
        }
    }
    let select = Select {
        distinct: match distinct {
            ast::Distinct::All => None,
            ast::Distinct::Distinct => Some(Vec::new()),
            ast::Distinct::On(keys) => {
                Some(builder.each(keys, |builder, key| build_key(builder, key, &outputs))?)
            }
        },
        targets,
        from,
        filter: build_optional(builder, filter.as_ref(), oid::BOOL)?,
        group_distinct: *group_distinct,
        group_by: build_group_by(builder, group_by, &outputs)?,
        having: build_optional(builder, having.as_ref(), oid::BOOL)?,
        windows: builder.each(windows, |builder, window| {
            Ok((window.name.clone(), build_window(builder, &window.definition)?))
        })?,
    };
    // Every SELECT in the definition overwrites `selects_across_rows`. The outermost SELECT
    // finishes last, so its value is the one that remains.
    builder.properties.selects_across_rows =
        builder.called.drain(outer_calls..).any(|kind| kind != functions::FunctionKind::Scalar);
    Ok((Query::new(Body::Select(Box::new(select))), outputs))
}

/// Builds the stored form of an ORDER BY or GROUP BY key. A key is either an expression that the
/// binder has bound, or the name or position of an output column.
fn build_key(builder: &mut Builder<'_>, key: &ast::Expr, outputs: &Outputs) -> SqlResult<Node> {
    let position = match key {
        ast::Expr::Literal(ast::Literal { value: ast::LiteralValue::Integer(number), .. }) => {
            usize::try_from(number - 1).ok()
        }
        ast::Expr::ColumnRef(reference) if builder.notes.of(key).is_none() => {
            outputs.iter().position(|output| reference.fields == [output.0.as_str()])
        }
        _ => None,
    };
    match position {
        Some(position) => Ok(Node::Output(position)),
        None => Ok(build_resolved(builder, key)?.node),
    }
}

fn build_group_by(
    builder: &mut Builder<'_>,
    items: &[ast::GroupItem],
    outputs: &Outputs,
) -> SqlResult<Vec<Grouping>> {
    let mut groupings = Vec::new();
    for item in items {
        match build_grouping(builder, item, outputs)? {
            Grouping::Keys(keys) if keys.len() > 1 => {
                groupings.extend(keys.into_iter().map(|key| Grouping::Keys(vec![key])));
            }
            grouping => groupings.push(grouping),
        }
    }
    Ok(groupings)
}

fn build_grouping(
    builder: &mut Builder<'_>,
    item: &ast::GroupItem,
    outputs: &Outputs,
) -> SqlResult<Grouping> {
    limits::check();
    let set = |builder: &mut Builder<'_>, key: &ast::Expr| {
        build_keys(builder, key, outputs).map(Grouping::Keys)
    };
    match item {
        ast::GroupItem::Expr(key) => set(builder, key),
        ast::GroupItem::Empty { .. } => Ok(Grouping::Keys(Vec::new())),
        ast::GroupItem::Rollup { items, .. } => builder.each(items, set).map(Grouping::Rollup),
        ast::GroupItem::Cube { items, .. } => builder.each(items, set).map(Grouping::Cube),
        ast::GroupItem::GroupingSets { sets, .. } => builder
            .each(sets, |builder, set| build_grouping(builder, set, outputs))
            .map(Grouping::Sets),
    }
}

fn build_keys(
    builder: &mut Builder<'_>,
    key: &ast::Expr,
    outputs: &Outputs,
) -> SqlResult<Vec<Node>> {
    limits::check();
    match key {
        ast::Expr::Row { fields, explicit: false, .. } => {
            Ok(builder.each(fields, |builder, key| build_keys(builder, key, outputs))?.concat())
        }
        key => Ok(vec![build_key(builder, key, outputs)?]),
    }
}

fn build_lock(
    builder: &mut Builder<'_>,
    clause: &ast::LockingClause,
    body: &Body,
) -> SqlResult<Lock> {
    let items = match body {
        Body::Select(select) => select.items(),
        Body::Values(_)
        | Body::SetOperation { .. }
        | Body::Parenthesized(_)
        | Body::Modification(_) => Vec::new(),
    };
    let ranges = builder.each(&clause.of, |builder, name| {
        let found = items.iter().map(|item| item.range).find(|range| {
            let range = &builder.ranges[*range];
            let table = builder.context.catalog.relation(range.relation).map(|table| &table.name);
            range.alias.as_ref().or(table).is_some_and(|known| known == name.name())
        });
        found.ok_or_else(|| unstorable("a locking clause outside the parentheses of its query"))
    })?;
    let strength = match clause.strength {
        ast::LockStrength::KeyShare => "KEY SHARE",
        ast::LockStrength::Share => "SHARE",
        ast::LockStrength::NoKeyUpdate => "NO KEY UPDATE",
        ast::LockStrength::Update => "UPDATE",
    };
    let wait = match clause.wait {
        ast::LockWait::Block => None,
        ast::LockWait::SkipLocked => Some("SKIP LOCKED".to_owned()),
        ast::LockWait::NoWait => Some("NOWAIT".to_owned()),
    };
    Ok(Lock { strength: strength.to_owned(), ranges, wait })
}
