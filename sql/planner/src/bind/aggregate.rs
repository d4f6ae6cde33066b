//! Binds aggregate calls. Each call becomes an output column of the aggregation in the query that
//! it belongs to.

use functions::FunctionBody;
use syntax::ast;
use types::{SqlResult, SqlType, oid, sqlstate};

use super::calls::{CallOrCast, bind_call_arguments, resolve_written_call};
use super::coerce::{coerce_to_boolean, coerce_to_common_type, display_type, unknown_to_text};
use super::collations::{
    check_order_collation, collate_aggregate, collate_sort_keys, derive_collation, is_collatable,
    string_from_key,
};
use super::column_refs::reference_at_level;
use super::expressions::bind_expr;
use super::key_formats::{compared_type, distinct_format, key_format};
use super::nondeterministic::equality_key;
use super::scope::Clause;
use super::state::Scopes;
use super::subqueries::register_key_subqueries;
use super::{Binder, error};
use crate::CatalogView;
use crate::expression::{Aggregate, Expr, SortKey};
use crate::walk::{self, type_of};

pub(super) fn bind_aggregate_call(
    binder: &mut Binder<'_>,
    call: &ast::FunctionCall,
) -> SqlResult<Expr> {
    let location = call.location;
    let arguments = call.arguments.iter().map(|argument| &argument.value);
    let ordered = call.order_by.iter().map(|item| &item.expr);
    if let Some(owner) = outer_aggregate_level(binder, arguments.chain(ordered).chain(&call.filter))
    {
        return bind_at_level(binder, owner, location, |binder| bind_aggregate_call(binder, call));
    }
    let level = binder.scopes.current();
    if level.in_aggregate {
        return Err(error(
            sqlstate::GROUPING_ERROR,
            "aggregate function calls cannot be nested",
            location,
        ));
    }
    if !level.clause.allows_aggregates() {
        let clause = level.clause.name();
        return Err(error(
            sqlstate::GROUPING_ERROR,
            format!("aggregate functions are not allowed in {clause}"),
            location,
        ));
    }
    // `self_reference` tells whether this query reads the recursive WITH query that contains it.
    // The FROM clause is already bound, so the flag is final.
    if level.self_reference {
        return Err(error(
            sqlstate::INVALID_RECURSION,
            "aggregate functions are not allowed in a recursive query's recursive term",
            location,
        ));
    }
    level.in_aggregate = true;
    let bound = bind_aggregate(binder, call);
    binder.scopes.current().in_aggregate = false;
    let aggregate = bound?;
    let function = aggregate.function.clone();
    let below = super::collations::type_behind_key(&aggregate.arguments);
    let known =
        binder.scopes.current().aggregates.iter().find(|known| same_call(&known.1, &aggregate));
    if let Some(known) = known.map(|known| known.0) {
        return Ok(string_from_key(binder.columns.column(known), &function, below, location));
    }
    let id = binder.columns.add(&function.name, aggregate.ty);
    binder.scopes.current().aggregates.push((id, aggregate));
    Ok(string_from_key(binder.columns.column(id), &function, below, location))
}

/// Returns the outer query level that an aggregate with these arguments belongs to, or `None`
/// for the current level. An aggregate belongs to the innermost query whose columns it uses.
fn outer_aggregate_level<'e>(
    binder: &mut Binder<'_>,
    mut arguments: impl Iterator<Item = &'e ast::Expr>,
) -> Option<usize> {
    if !binder.scopes.begin_aggregate_probe() {
        return None;
    }
    let is_valid =
        binder.on_trial(|binder| arguments.all(|argument| bind_expr(binder, argument).is_ok()));
    binder.scopes.end_aggregate_probe().filter(|_| is_valid)
}

/// Runs `bind` as if it were in the enclosing query at level `owner`. Returns an expression through
/// which the current query can use the result.
fn bind_at_level(
    binder: &mut Binder<'_>,
    owner: usize,
    location: u32,
    bind: impl FnOnce(&mut Binder<'_>) -> SqlResult<Expr>,
) -> SqlResult<Expr> {
    let inner = binder.scopes.suspend(owner + 1);
    let bound = bind(binder);
    binder.scopes.resume(inner);
    Ok(reference_at_level(binder, owner, bound?, location))
}

/// Resolves and validates an aggregate call, and binds its arguments, ORDER BY and FILTER.
fn bind_aggregate(binder: &mut Binder<'_>, call: &ast::FunctionCall) -> SqlResult<Aggregate> {
    let outer_keys = binder.scopes.current().key_subqueries.len();
    if call.distinct {
        register_key_subqueries(binder, call.order_by.iter().map(|item| &item.expr))?;
    }
    let (mut arguments, names) = bind_call_arguments(binder, call)?;
    let mut order_by: Vec<SortKey> = Vec::with_capacity(call.order_by.len());
    for item in &call.order_by {
        let expression = bind_expr(binder, &item.expr)?;
        order_by.push(bind_sort_key(binder, expression, item)?);
    }
    binder.scopes.current().key_subqueries.truncate(outer_keys);
    let direct_count = arguments.len();
    let uncoerced = if call.distinct { arguments.clone() } else { Vec::new() };
    if call.within_group {
        add_within_group_arguments(binder, call, &mut arguments, &mut order_by)?;
    }
    let mut aggregate = resolve_aggregate(binder, call, arguments, &names, order_by)?;
    if call.within_group {
        split_direct_arguments(binder.catalog, call, &mut aggregate, direct_count)?;
    } else if call.distinct {
        order_distinct_input(call, &mut aggregate, &uncoerced)?;
    }
    collate_inputs(binder, call, &mut aggregate)?;
    if let Some(filter) = &call.filter {
        let condition = binder.in_clause(Clause::Filter, |binder| {
            binder.scopes.current().in_aggregate = true;
            bind_expr(binder, filter)
        })?;
        aggregate.filter = Some(coerce_to_boolean(
            binder,
            condition,
            "FILTER",
            super::expressions::location_of(filter),
        )?);
    }
    for argument in aggregate.arguments.iter().chain(&aggregate.filter) {
        if uses_windows(&mut binder.scopes, argument) {
            let message = "aggregate function calls cannot contain window function calls";
            return Err(error(sqlstate::GROUPING_ERROR, message, call.location));
        }
    }
    Ok(aggregate)
}

/// Appends the WITHIN GROUP keys to the direct arguments, since overload resolution sees both.
fn add_within_group_arguments(
    binder: &mut Binder<'_>,
    call: &ast::FunctionCall,
    arguments: &mut Vec<Expr>,
    order_by: &mut [SortKey],
) -> SqlResult<()> {
    // Record the columns of the direct arguments (those before WITHIN GROUP) as referenced outside
    // an aggregate. They are not aggregated, so they must appear in GROUP BY.
    for (argument, place) in arguments.iter().zip(super::calls::argument_places(call)) {
        walk::columns(argument, &mut |id| binder.scopes.current().references.push((id, place)));
    }
    if arguments.len() == order_by.len() && is_hypothetical(call.name.name()) {
        for (direct, key) in arguments.iter_mut().zip(order_by.iter_mut()) {
            let pair = vec![key.expression.clone(), direct.clone()];
            let (mut pair, _) =
                coerce_to_common_type(binder, pair, "WITHIN GROUP", &[call.location])?;
            *direct = pair.remove(1);
            key.expression = pair.remove(0);
        }
    }
    arguments.extend(order_by.iter().map(|key| key.expression.clone()));
    Ok(())
}

/// Resolves the aggregate function, and checks that the call's syntax is valid for that kind of
/// aggregate.
fn resolve_aggregate(
    binder: &mut Binder<'_>,
    call: &ast::FunctionCall,
    arguments: Vec<Expr>,
    names: &[String],
    order_by: Vec<SortKey>,
) -> SqlResult<Aggregate> {
    let (name, location) = (call.name.name(), call.location);
    if call.star && !arguments.is_empty() {
        return Err(error(sqlstate::SYNTAX_ERROR, "* takes no other arguments", location));
    }
    let resolved = resolve_written_call(binder, call, arguments, names)
        .map_err(|failure| explain_missing_within_group(failure, call))?;
    let CallOrCast::Call(mut coerced) = resolved else {
        let message = format!("function {name} does not exist");
        return Err(error(sqlstate::UNDEFINED_FUNCTION, message, location));
    };
    collate_aggregate(binder.catalog, &mut coerced)?;
    let reject = |message: String| Err(error(sqlstate::WRONG_OBJECT_TYPE, message, location));
    let FunctionBody::Aggregate(definition) = coerced.resolved.definition.body else {
        return reject(format!("{name} is not an aggregate function"));
    };
    let is_ordered_set = definition.kind != 'n';
    if !call.star && call.arguments.is_empty() && !is_ordered_set {
        return reject(format!(
            "{name}(*) must be used to call a parameterless aggregate function"
        ));
    }
    if is_ordered_set && !call.within_group {
        return reject(format!("WITHIN GROUP is required for ordered-set aggregate {name}"));
    }
    if !is_ordered_set && call.within_group {
        return reject(format!(
            "{name} is not an ordered-set aggregate, so it cannot have WITHIN GROUP"
        ));
    }
    Ok(Aggregate {
        function: coerced.resolved.definition,
        definition,
        arguments: coerced.arguments,
        argument_types: coerced.argument_types,
        direct: Vec::new(),
        distinct: call.distinct,
        distinct_formats: Vec::new(),
        order_by,
        filter: None,
        ty: coerced.resolved.result,
    })
}

/// Separates the coerced arguments of an ordered-set aggregate into direct and aggregated ones.
fn split_direct_arguments(
    catalog: &dyn CatalogView,
    call: &ast::FunctionCall,
    aggregate: &mut Aggregate,
    direct_count: usize,
) -> SqlResult<()> {
    let Aggregate { definition, arguments, argument_types, direct, order_by, .. } = aggregate;
    let aggregated = arguments.split_off(direct_count.min(arguments.len()));
    *direct = std::mem::replace(arguments, aggregated);
    for (key, argument) in order_by.iter_mut().zip(arguments.iter()) {
        key.expression = argument.clone();
    }
    if definition.kind != 'h' {
        return Ok(());
    }
    if direct.len() != order_by.len() {
        let name = call.name.name();
        let given = functions::Call { name, arguments: argument_types, ..Default::default() };
        let signature = functions::resolve::signature(catalog.types(), &given);
        let message = format!("function {signature} does not exist");
        return Err(error(sqlstate::UNDEFINED_FUNCTION, message, call.location).hint(format!(
            "To use the hypothetical-set aggregate {name}, the number of hypothetical direct \
             arguments (here {}) must match the number of ordering columns (here {}).",
            direct.len(),
            order_by.len()
        )));
    }
    let keys = order_by.iter().map(|key| (key.descending, key.nulls_first));
    let orders = types::Datum::Int8(functions::column_orders(keys));
    direct.insert(0, Expr::Constant { value: orders, ty: SqlType::new(oid::INT8) });
    Ok(())
}

/// Makes an aggregate's ORDER BY, DISTINCT and WITHIN GROUP follow the collations of its inputs.
fn collate_inputs(
    binder: &Binder<'_>,
    call: &ast::FunctionCall,
    aggregate: &mut Aggregate,
) -> SqlResult<()> {
    let catalog = binder.catalog;
    let Aggregate { function, definition, arguments, direct, order_by, .. } = aggregate;
    let is_built_in = |name: &str| function.oid < oid::FIRST_USER_OID && function.name == name;
    if definition.kind == 'h' {
        // These aggregates compare each row with the direct arguments after the first one.
        let pairs = arguments.iter_mut().zip(direct.iter_mut().skip(1));
        for ((argument, direct), key) in pairs.zip(order_by.iter_mut()) {
            let collation = derive_collation(catalog, [&*argument, &*direct])?;
            let Some(format) =
                key_format(catalog, compared_type(catalog, argument).collated(collation))?
            else {
                continue;
            };
            *direct = crate::sort_keys::sort_key(direct.clone(), &format);
            *argument = crate::sort_keys::sort_key(argument.clone(), &format);
            key.expression = argument.clone();
        }
    }
    *order_by = collate_sort_keys(catalog, std::mem::take(order_by))?;
    let format = |argument: &Expr| distinct_format(binder, compared_type(catalog, argument));
    if arguments.iter().all(|argument| format(argument).is_none()) {
        return Ok(());
    }
    if is_built_in("mode") {
        let message = "nondeterministic collations are not supported for function mode";
        return Err(super::unsupported(message, call.location));
    } else if call.distinct && is_built_in("count") {
        *arguments = arguments.drain(..).map(|value| equality_key(catalog, value)).collect();
    } else if call.distinct {
        aggregate.distinct_formats = arguments.iter().map(format).collect();
    }
    Ok(())
}

fn uses_windows(scopes: &mut Scopes, expr: &Expr) -> bool {
    let windows: Vec<usize> = scopes.current().windows.iter().map(|window| window.id).collect();
    !walk::all_columns(expr, &|id| !windows.contains(&id))
}

/// Builds the sort key for an ORDER BY item whose expression is already bound.
pub(super) fn bind_sort_key(
    binder: &mut Binder<'_>,
    expression: Expr,
    item: &ast::OrderBy,
) -> SqlResult<SortKey> {
    let mut expression = unknown_to_text(binder, expression, item.location)?;
    check_order_collation(binder.catalog, &expression, item)?;
    let ty = type_of(&expression).oid;
    let base = functions::type_catalog::base_type(binder.catalog.types(), ty);
    if matches!(ty, oid::JSON | oid::XML) || types::geometry::is_geometric(base) {
        return Err(error(
            sqlstate::UNDEFINED_FUNCTION,
            format!(
                "could not identify an ordering operator for type {}",
                display_type(binder.catalog, ty)
            ),
            super::expressions::location_of(&item.expr),
        )
        .hint("Use an explicit ordering operator or modify the query."));
    }
    let descending = match &item.direction {
        ast::SortDirection::Default | ast::SortDirection::Ascending => false,
        ast::SortDirection::Descending => true,
        ast::SortDirection::Using(operator) => match operator.name() {
            "<" | "<=" => false,
            ">" | ">=" => true,
            // The operators `~<~` and `~>~` compare bytes under every collation.
            name @ ("~<~" | "~>~") if is_collatable(binder.catalog, ty) => {
                let bytes = match key_format(binder.catalog, SqlType::new(ty))? {
                    Some(_) => types::Collation::Implicit(functions::collations::C),
                    None => types::Collation::Default,
                };
                expression = super::collations::collated(expression, bytes);
                name == "~>~"
            }
            other => {
                return Err(error(
                    sqlstate::WRONG_OBJECT_TYPE,
                    format!("operator {other} is not a valid ordering operator"),
                    item.location,
                )
                .hint(
                    "Ordering operators must be \"<\" or \">\" members of btree operator \
                     families.",
                ));
            }
        },
    };
    let nulls_first = match item.nulls {
        ast::NullsOrder::Default => descending,
        ast::NullsOrder::First => true,
        ast::NullsOrder::Last => false,
    };
    Ok(SortKey { expression, descending, nulls_first })
}

/// Binds `GROUPING(a, b)` as a column, which is computed once the grouping sets are known.
pub(super) fn bind_grouping_call(
    binder: &mut Binder<'_>,
    arguments: &[ast::Expr],
    location: u32,
) -> SqlResult<Expr> {
    if let Some(owner) = outer_aggregate_level(binder, arguments.iter()) {
        return bind_at_level(binder, owner, location, |binder| {
            bind_grouping_call(binder, arguments, location)
        });
    }
    if !binder.scopes.current().clause.allows_aggregates() {
        let clause = binder.scopes.current().clause.name();
        return Err(error(
            sqlstate::GROUPING_ERROR,
            format!("grouping operations are not allowed in {clause}"),
            location,
        ));
    }
    if arguments.len() > 31 {
        return Err(error(
            sqlstate::TOO_MANY_ARGUMENTS,
            "GROUPING must have fewer than 32 arguments",
            location,
        ));
    }
    let before = std::mem::replace(&mut binder.scopes.current().in_aggregate, true);
    let bound: SqlResult<Vec<(Expr, u32)>> = arguments
        .iter()
        .map(|item| Ok((bind_expr(binder, item)?, super::expressions::location_of(item))))
        .collect();
    binder.scopes.current().in_aggregate = before;
    let bound = bound?;
    let id = binder.columns.add("grouping", SqlType::new(oid::INT4));
    binder.scopes.current().groupings.push((id, bound));
    Ok(binder.columns.column(id))
}

/// Checks that the ORDER BY keys of a DISTINCT aggregate are among its arguments. If the order of
/// the input matters, also sorts by the remaining arguments.
fn order_distinct_input(
    call: &ast::FunctionCall,
    aggregate: &mut Aggregate,
    uncoerced: &[Expr],
) -> SqlResult<()> {
    for (key, item) in aggregate.order_by.iter().zip(&call.order_by) {
        // A string literal in ORDER BY is untyped, so it never matches the coerced argument.
        let is_untyped = matches!(&item.expr, ast::Expr::Literal(literal)
            if matches!(literal.value, ast::LiteralValue::String(_)));
        let is_key = |argument: &Expr| walk::same(argument, &key.expression);
        if is_untyped || !aggregate.arguments.iter().chain(uncoerced).any(is_key) {
            return Err(error(
                sqlstate::INVALID_COLUMN_REFERENCE,
                "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list",
                item.location,
            ));
        }
    }
    // If the result of a DISTINCT aggregate may depend on the order of its input, sort the input.
    // This matches PostgreSQL, which removes duplicates by sorting.
    if aggregate.function.aggregate.is_some() || is_order_sensitive(call.name.name()) {
        for argument in &aggregate.arguments {
            if !aggregate.order_by.iter().any(|key| walk::same(&key.expression, argument)) {
                let expression = argument.clone();
                aggregate.order_by.push(SortKey {
                    expression,
                    descending: false,
                    nulls_first: false,
                });
            }
        }
    }
    Ok(())
}

fn is_hypothetical(name: &str) -> bool {
    let known = functions::tables::functions_named(name);
    known.iter().any(|function| matches!(function.body, FunctionBody::Aggregate(definition) if definition.kind == 'h'))
}

/// Whether the result of a built-in aggregate depends on the order of its input.
fn is_order_sensitive(name: &str) -> bool {
    matches!(
        name,
        "array_agg"
            | "string_agg"
            | "json_agg"
            | "json_agg_strict"
            | "jsonb_agg"
            | "jsonb_agg_strict"
            | "json_object_agg"
    )
}

/// Replaces a type mismatch by "WITHIN GROUP is required" if an ordered-set aggregate was called
/// without that clause.
fn explain_missing_within_group(
    failure: types::SqlError,
    call: &ast::FunctionCall,
) -> types::SqlError {
    let name = call.name.name();
    let ordered = |function: &&functions::FunctionDef| matches!(function.body, FunctionBody::Aggregate(definition) if definition.kind != 'n');
    let known = functions::tables::functions_named(name);
    if call.within_group
        || known.is_empty()
        || failure.sqlstate() != sqlstate::DATATYPE_MISMATCH
        || !known.iter().all(ordered)
    {
        return failure;
    }
    error(
        sqlstate::WRONG_OBJECT_TYPE,
        format!("WITHIN GROUP is required for ordered-set aggregate {name}"),
        call.location,
    )
}

fn same_call(left: &Aggregate, right: &Aggregate) -> bool {
    let lists = |a: &[Expr], b: &[Expr]| {
        a.len() == b.len() && a.iter().zip(b).all(|(a, b)| walk::same(a, b))
    };
    left.function == right.function
        && (left.distinct, &left.distinct_formats) == (right.distinct, &right.distinct_formats)
        && lists(&left.arguments, &right.arguments)
        && lists(&left.direct, &right.direct)
        && left.filter.is_some() == right.filter.is_some()
        && left.filter.iter().zip(&right.filter).all(|(a, b)| walk::same(a, b))
        && super::window::same_order(&left.order_by, &right.order_by)
        && left
            .order_by
            .iter()
            .zip(&right.order_by)
            .all(|(a, b)| type_of(&a.expression) == type_of(&b.expression))
        && !left.arguments.iter().any(walk::is_volatile)
}
