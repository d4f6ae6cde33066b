//! Binds SELECT, and the ORDER BY, LIMIT and locking clauses of any query.

use syntax::ast;
use types::{SqlResult, oid, sqlstate};

use super::aggregate::bind_sort_key;
use super::coerce::{coerce_to_boolean, display_type, unknown_to_text};
use super::collations::collate_sort_keys;
use super::column_names::figure_name;
use super::cte::with_ctes;
use super::cte_buffers::{add_buffers, unbuffer_sole_input};
use super::expressions::{bind_expr, location_of};
use super::from::{bind_from_list, bind_row_count};
use super::grouping::{
    Groups, add_aggregation, bind_group_by, merge_set_calls, register_group_subqueries,
};
use super::nondeterministic::{self, equality_key, has_same_equality};
use super::output::{Postponed, key_column, output_columns, postpone_past_sort, with_sets};
use super::records::star_columns;
use super::row_locks::{RowLock, RowLocks, with_row_locks};
use super::scope::{Boundary, Clause, ScopeColumn};
use super::setops::bind_set_operation;
use super::values::bind_values;
use super::window::{bind_window_clause, project_window_keys, stack_windows};
use super::{Binder, error, unsupported};
use crate::expression::{Expr, SortKey};
use crate::logical::{ColumnId, Columns, Limit, Logical, Output};
use crate::{CatalogView, walk};

/// A bound query and its output columns.
pub struct BoundQuery {
    pub input: Logical,
    pub outputs: Vec<Output>,
}

/// An item of the select list.
pub struct Target {
    pub name: String,
    pub expr: Expr,
    pub location: u32,
    /// The SQL text of the item, used to recognize the same expression in GROUP BY or DISTINCT. Set
    /// only if the item contains a subquery and the query has one of these clauses.
    text: Option<String>,
}

/// The bound clauses of a SELECT that are evaluated after FROM and WHERE.
struct OutputClauses {
    targets: Vec<Target>,
    groups: Groups,
    having: Vec<Expr>,
    order: Vec<SortKey>,
    distinct_on: Vec<Expr>,
    /// One entry for each ORDER BY key, followed by one for each DISTINCT ON key. If the key names
    /// a select-list item, the entry is that item's position.
    key_targets: Vec<Option<usize>>,
}

/// PostgreSQL's limit on the length of a select list.
const MAXIMUM_TARGETS: usize = 1_664;

/// Binds a query. With `keep_unknown`, literals in the select list stay untyped for the caller
/// to coerce.
pub(super) fn bind_query(
    binder: &mut Binder<'_>,
    query: &ast::Query,
    keep_unknown: bool,
) -> SqlResult<BoundQuery> {
    bind_query_with_locks(binder, query, keep_unknown, RowLocks::new(query.locking.clone(), None))
}

/// Binds the query of a view or a subquery in FROM. `lock` is the row lock, if any, that a clause
/// such as FOR UPDATE in the outer query applies to it.
pub(super) fn bind_item_query(
    binder: &mut Binder<'_>,
    query: &ast::Query,
    lock: Option<RowLock>,
) -> SqlResult<BoundQuery> {
    bind_query_with_locks(binder, query, false, RowLocks::new(query.locking.clone(), lock))
}

fn bind_query_with_locks(
    binder: &mut Binder<'_>,
    query: &ast::Query,
    keep_unknown: bool,
    locks: RowLocks,
) -> SqlResult<BoundQuery> {
    let first_cte = binder.ctes.count();
    with_ctes(binder, query.with.as_ref(), |binder| {
        unbuffer_sole_input(binder, query, first_cte);
        let outer = binder.scopes.depth();
        binder.scopes.push(Boundary::Open);
        let bound = with_row_locks(binder, locks, |binder| {
            binder.nested(|binder| bind_query_body(binder, query, keep_unknown))
        });
        binder.scopes.truncate(outer);
        bound.map(|mut bound| {
            add_buffers(&binder.ctes, &mut bound.input, first_cte);
            bound
        })
    })
}

fn bind_query_body(
    binder: &mut Binder<'_>,
    query: &ast::Query,
    keep_unknown: bool,
) -> SqlResult<BoundQuery> {
    let mut bound = match &query.body {
        ast::QueryBody::Select(select) => return bind_select(binder, select, query, keep_unknown),
        ast::QueryBody::Values { rows, location } => {
            binder.row_locks.check_values()?;
            bind_values(binder, rows, *location)?
        }
        ast::QueryBody::Nested(inner) => bind_query_with_locks(
            binder,
            inner,
            keep_unknown,
            binder.row_locks.for_parenthesized(inner),
        )?,
        ast::QueryBody::SetOperation(operation) => {
            binder.row_locks.check_set_operation()?;
            bind_set_operation(binder, operation)?
        }
    };
    let is_set = matches!(query.body, ast::QueryBody::SetOperation(_));
    let columns: Vec<ScopeColumn> = bound
        .outputs
        .iter()
        .map(|output| ScopeColumn {
            name: output.name.clone(),
            expr: binder.columns.column(output.id),
        })
        .collect();
    let targets: Vec<Target> = columns
        .iter()
        .map(|column| Target {
            name: column.name.clone(),
            expr: column.expr.clone(),
            location: query.location,
            text: None,
        })
        .collect();
    binder.scopes.current().columns = columns;
    let mut keys = Vec::with_capacity(query.order_by.len());
    for item in &query.order_by {
        let (expression, _) = bind_order_expression(binder, item, &targets)?;
        if is_set && !matches!(expression, Expr::Column { .. }) {
            return Err(unsupported(
                "invalid UNION/INTERSECT/EXCEPT ORDER BY clause",
                location_of(&item.expr),
            )
            .detail("Only result column names can be used, not expressions or functions.")
            .hint(
                "Add the expression/function to every SELECT, or move the UNION into a FROM \
                 clause.",
            ));
        }
        keys.push(bind_sort_key(binder, expression, item)?);
    }
    bound.input = add_sort_and_limit(binder, bound.input, keys, Postponed::default(), query)?;
    Ok(bound)
}

/// Adds the nodes for ORDER BY, row locks, LIMIT and OFFSET.
fn add_sort_and_limit(
    binder: &mut Binder<'_>,
    input: Logical,
    keys: Vec<SortKey>,
    mut postponed: Postponed,
    query: &ast::Query,
) -> SqlResult<Logical> {
    let mut input = input;
    let keys = collate_sort_keys(binder.catalog, keys)?;
    if !keys.is_empty() {
        input = Logical::Sort { input: Box::new(input), keys: keys.clone() };
    }
    let input = binder.row_locks.apply(input, &mut postponed, query);
    let (count, with_ties) = match &query.limit {
        Some(limit) => (limit.count.as_ref(), limit.with_ties),
        None => (None, false),
    };
    let limit = match count {
        Some(count) => bind_row_count(binder, count, Clause::Limit)?,
        None => None,
    };
    let offset = match &query.offset {
        Some(offset) => bind_row_count(binder, offset, Clause::Offset)?,
        None => None,
    };
    if with_ties && keys.is_empty() {
        return Err(error(
            sqlstate::SYNTAX_ERROR,
            "WITH TIES cannot be specified without ORDER BY clause",
            query.location,
        ));
    }
    if with_ties && count.is_some() && limit.is_none() {
        let message = "row count cannot be null in FETCH FIRST ... WITH TIES clause";
        return Err(error(sqlstate::INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, message, 0));
    }
    if limit.is_none() && offset.is_none() {
        return Ok(postponed.over(input));
    }
    // Decide where to evaluate the select-list items that were postponed until after the sort. With
    // an OFFSET they go below the Limit node, because they must also be evaluated for the skipped
    // rows. They also go below it if they include set-returning calls, which change the number of
    // rows. Otherwise they go above it. The Limit node then stays directly above the sort, which
    // allows a top-N sort.
    let input = if offset.is_some() || postponed.has_sets() {
        std::mem::take(&mut postponed).over(input)
    } else {
        input
    };
    let limit = Limit { input, limit, offset, with_ties: with_ties.then_some(keys) };
    Ok(postponed.over(Logical::Limit(Box::new(limit))))
}

fn bind_select(
    binder: &mut Binder<'_>,
    select: &ast::Select,
    query: &ast::Query,
    keep_unknown: bool,
) -> SqlResult<BoundQuery> {
    if let Some(as_of) = &select.as_of
        && !binder.statement.allows_as_of(as_of)
    {
        return Err(unsupported(
            "AS OF SYSTEM TIME is only supported at the top of a statement",
            location_of(as_of),
        ));
    }
    if let Some(into) = &select.into {
        let message = "SELECT ... INTO is not allowed here";
        return Err(error(sqlstate::SYNTAX_ERROR, message, into.name.location));
    }
    let mut input = bind_from_list(binder, &select.from)?;
    if let Some(filter) = &select.filter {
        let condition = bind_condition(binder, filter, Clause::Where, "WHERE")?;
        input = input.filtered(condition);
    }
    register_group_subqueries(binder, &select.group_by)?;
    bind_window_clause(binder, &select.windows)?;
    let mut clauses = bind_output_clauses(binder, select, query, keep_unknown)?;
    let level = binder.scopes.current();
    let grouped = !select.group_by.is_empty()
        || select.having.is_some()
        || !level.aggregates.is_empty()
        || !level.groupings.is_empty();
    let windowed = !level.windows.is_empty();
    let has_sets = !level.sets.is_empty();
    check_locking(&binder.row_locks, select, grouped, windowed, has_sets)?;
    if grouped {
        input = group_rows(binder, input, &mut clauses)?;
    }
    input = input.filtered(std::mem::take(&mut clauses.having));
    let mut windows = std::mem::take(&mut binder.scopes.current().windows);
    input = project_window_keys(&mut binder.columns, input, &mut windows);
    input = stack_windows(input, windows);
    project_and_sort(binder, input, clauses, select, query)
}

fn bind_output_clauses(
    binder: &mut Binder<'_>,
    select: &ast::Select,
    query: &ast::Query,
    keep_unknown: bool,
) -> SqlResult<OutputClauses> {
    let mut targets = bind_targets(binder, &select.items, keep_unknown)?;
    if !select.group_by.is_empty() || select.distinct != ast::Distinct::All {
        for target in targets.iter_mut().filter(|target| walk::has_subplan(&target.expr)) {
            let item = select.items.iter().find(|item| item.location == target.location);
            target.text = item.map(|item| item.expr.to_string());
        }
    }
    let groups = bind_group_by(binder, select, &mut targets)?;
    let having = match &select.having {
        Some(having) => bind_condition(binder, having, Clause::Having, "HAVING")?,
        None => Vec::new(),
    };
    let mut order = Vec::with_capacity(query.order_by.len());
    let mut key_targets = Vec::new();
    for item in &query.order_by {
        let (expression, target) = bind_order_expression(binder, item, &targets)?;
        key_targets
            .push(target.filter(|_| !matches!(item.direction, ast::SortDirection::Using(_))));
        order.push(bind_sort_key(binder, expression, item)?);
    }
    let mut distinct_on = Vec::new();
    if let ast::Distinct::On(list) = &select.distinct {
        for item in list {
            let (expression, target) =
                bind_sort_target(binder, item, &targets, "SELECT DISTINCT ON", Clause::DistinctOn)?;
            key_targets.push(target);
            distinct_on.push(unknown_to_text(binder, expression, location_of(item))?);
        }
    }
    Ok(OutputClauses { targets, groups, having, order, distinct_on, key_targets })
}

/// Adds the aggregation node, and rewrites the expressions above it to refer to its output columns.
fn group_rows(
    binder: &mut Binder<'_>,
    input: Logical,
    clauses: &mut OutputClauses,
) -> SqlResult<Logical> {
    let OutputClauses { targets, groups, having, order, distinct_on, .. } = clauses;
    // Set-returning calls in grouping keys are evaluated below the aggregation.
    let (in_keys, mut sets): (Vec<_>, Vec<_>) =
        std::mem::take(&mut binder.scopes.current().sets).into_iter().partition(|(id, _)| {
            groups.keys.iter().any(|key| !walk::all_columns(&key.1, &|used| used != *id))
        });
    let input = with_sets(input, in_keys);
    let mut windows = std::mem::take(&mut binder.scopes.current().windows);
    let mut all: Vec<&mut Expr> = Vec::new();
    all.extend(targets.iter_mut().map(|target| &mut target.expr));
    all.extend(having.iter_mut());
    all.extend(order.iter_mut().map(|key| &mut key.expression));
    all.extend(distinct_on.iter_mut());
    for window in &mut windows {
        all.extend(window.partition.iter_mut());
        all.extend(window.order.iter_mut().map(|key| &mut key.expression));
        all.extend(window.call.arguments.iter_mut());
        all.extend(window.call.filter.iter_mut());
    }
    for (_, call) in &mut sets {
        all.extend(call.arguments.iter_mut());
    }
    let grouped = add_aggregation(binder, input, groups, all)?;
    let level = binder.scopes.current();
    level.windows = windows;
    level.sets = sets;
    Ok(grouped)
}

/// Adds the nodes for the select list, DISTINCT, ORDER BY and LIMIT.
fn project_and_sort(
    binder: &mut Binder<'_>,
    mut input: Logical,
    clauses: OutputClauses,
    select: &ast::Select,
    query: &ast::Query,
) -> SqlResult<BoundQuery> {
    let OutputClauses { targets, mut order, mut distinct_on, key_targets, .. } = clauses;
    let locations: Vec<u32> = targets.iter().map(|target| target.location).collect();
    let (outputs, mut items) = output_columns(binder, &input, targets);
    let visible = items.len();
    let mut key_ids = Vec::new();
    let keys = order.iter_mut().map(|key| &mut key.expression).chain(&mut distinct_on);
    for (key, target) in keys.zip(key_targets) {
        // After DISTINCT, only the output columns are left to sort by.
        let is_distinct = select.distinct == ast::Distinct::Distinct;
        let is_key = |item: &&(ColumnId, Expr)| {
            is_distinct
                && walk::same_text(&item.1, key)
                && walk::type_of(&item.1).collation == walk::type_of(key).collation
        };
        *key = match (target, items.iter().find(is_key).map(|item| item.0)) {
            (None, Some(id)) => binder.columns.column(id),
            (Some(target), _) if is_distinct || !matches!(key, Expr::Column { .. }) => {
                binder.columns.column(outputs[target].id)
            }
            _ => key_column(binder, key, &mut items),
        };
        walk::columns(key, &mut |id| key_ids.push(id));
    }
    let has_hidden_keys = items.len() > visible;
    let postponed = if order.is_empty() || select.distinct == ast::Distinct::Distinct {
        Postponed::default()
    } else {
        postpone_past_sort(&mut binder.scopes, &mut items, &key_ids)
    };
    input = with_sets(input, std::mem::take(&mut binder.scopes.current().sets)).projected(items);
    match &select.distinct {
        ast::Distinct::All => {}
        ast::Distinct::Distinct => {
            let is_output = |key: &SortKey| {
                matches!(&key.expression, Expr::Column { index, .. }
                    if outputs.iter().any(|output| output.id == *index))
            };
            if has_hidden_keys || !order.iter().all(is_output) {
                let location = query.order_by.first().map_or(0, |item| location_of(&item.expr));
                return Err(error(
                    sqlstate::INVALID_COLUMN_REFERENCE,
                    "for SELECT DISTINCT, ORDER BY expressions must appear in select list",
                    location,
                ));
            }
            input = add_distinct(binder.catalog, &binder.columns, input, &outputs, &locations)?;
        }
        ast::Distinct::On(list) => {
            let ties = query.limit.as_ref().filter(|limit| limit.with_ties).map(|_| order.clone());
            input = add_distinct_on(binder, input, distinct_on, &mut order, list)?;
            order = ties.unwrap_or_default();
        }
    }
    let input = add_sort_and_limit(binder, input, order, postponed, query)?;
    Ok(BoundQuery { input, outputs })
}

fn add_distinct(
    catalog: &dyn CatalogView,
    plan_columns: &Columns,
    input: Logical,
    outputs: &[Output],
    locations: &[u32],
) -> SqlResult<Logical> {
    for (output, location) in outputs.iter().zip(locations) {
        require_equality(catalog, plan_columns.facts[output.id].ty.oid, *location)?;
    }
    let mut columns: Vec<ColumnId> = outputs.iter().map(|output| output.id).collect();
    columns.sort_unstable();
    columns.dedup();
    Ok(nondeterministic::distinct(catalog, plan_columns, input, columns))
}

/// Rejects a type that has no equality operator, which grouping and DISTINCT need.
pub(super) fn require_equality(
    catalog: &dyn CatalogView,
    ty: types::Oid,
    location: u32,
) -> SqlResult<()> {
    let is_geometric =
        types::geometry::is_geometric(functions::type_catalog::base_type(catalog.types(), ty));
    if !matches!(ty, oid::JSON | oid::XML) && !is_geometric {
        return Ok(());
    }
    let message =
        format!("could not identify an equality operator for type {}", display_type(catalog, ty));
    Err(error(sqlstate::UNDEFINED_FUNCTION, message, location))
}

fn add_distinct_on(
    binder: &mut Binder<'_>,
    input: Logical,
    keys: Vec<Expr>,
    order: &mut Vec<SortKey>,
    list: &[ast::Expr],
) -> SqlResult<Logical> {
    let mut sort: Vec<SortKey> = std::mem::take(order);
    let catalog = binder.catalog;
    let is_same = |on: &Expr, key: &SortKey| {
        walk::same(on, &key.expression) && has_same_equality(catalog, on, &key.expression)
    };
    let is_key = |key: &SortKey| keys.iter().any(|on| is_same(on, key));
    let leading = sort.iter().take_while(|key| is_key(key)).count();
    let all_led = keys.iter().all(|on| sort[..leading].iter().any(|key| is_same(on, key)));
    if !all_led && leading < sort.len() {
        return Err(error(
            sqlstate::INVALID_COLUMN_REFERENCE,
            "SELECT DISTINCT ON expressions must match initial ORDER BY expressions",
            list.first().map_or(0, location_of),
        ));
    }
    for on in &keys {
        if !sort.iter().any(|key| is_same(on, key)) {
            sort.push(SortKey { expression: on.clone(), descending: false, nulls_first: false });
        }
    }
    let sort = collate_sort_keys(binder.catalog, sort)?;
    let sorted = Logical::Sort { input: Box::new(input), keys: sort.clone() };
    let keys = keys.into_iter().map(|key| equality_key(catalog, key)).collect();
    Ok(Logical::DistinctOn { input: Box::new(sorted), keys, order: sort })
}

/// Binds a condition and splits it into conjuncts. `word` names the clause in errors.
pub(super) fn bind_condition(
    binder: &mut Binder<'_>,
    condition: &ast::Expr,
    clause: Clause,
    word: &str,
) -> SqlResult<Vec<Expr>> {
    let bound = binder.in_clause(clause, |binder| bind_expr(binder, condition))?;
    let bound = coerce_to_boolean(binder, bound, word, location_of(condition))?;
    let mut terms = Vec::new();
    walk::conjuncts(bound, &mut terms);
    Ok(terms)
}

/// Binds a select list or RETURNING list, expanding stars.
pub(super) fn bind_targets(
    binder: &mut Binder<'_>,
    items: &[ast::SelectItem],
    keep_unknown: bool,
) -> SqlResult<Vec<Target>> {
    let mut targets = Vec::with_capacity(items.len());
    for item in items {
        let location = item.location;
        if let Some(columns) = star_columns(binder, &item.expr)? {
            targets.extend(columns.into_iter().map(|ScopeColumn { name, expr }| Target {
                name,
                expr,
                location,
                text: None,
            }));
            continue;
        }
        let expr = bind_expr(binder, &item.expr)?;
        let expr = if keep_unknown { expr } else { unknown_to_text(binder, expr, location)? };
        let name = match &item.alias {
            Some(alias) => alias.clone(),
            None => figure_name(&item.expr).0,
        };
        targets.push(Target { name, expr, location, text: None });
    }
    if targets.len() > MAXIMUM_TARGETS {
        return Err(types::SqlError::new(
            types::sqlstate::TOO_MANY_COLUMNS,
            format!("target lists can have at most {MAXIMUM_TARGETS} entries"),
        ));
    }
    Ok(targets)
}

fn bind_order_expression(
    binder: &mut Binder<'_>,
    item: &ast::OrderBy,
    targets: &[Target],
) -> SqlResult<(Expr, Option<usize>)> {
    bind_sort_target(binder, &item.expr, targets, "ORDER BY", Clause::OrderBy)
}

/// Binds an ORDER BY or DISTINCT ON item, which may be the name of an output column, the position
/// of one, or any expression. If the item names an output column, also returns that column's
/// position.
fn bind_sort_target(
    binder: &mut Binder<'_>,
    expr: &ast::Expr,
    targets: &[Target],
    word: &str,
    clause: Clause,
) -> SqlResult<(Expr, Option<usize>)> {
    if let ast::Expr::ColumnRef(reference) = expr
        && let [name] = reference.fields.as_slice()
        && !reference.star
    {
        let mut found: Option<usize> = None;
        for (place, target) in targets.iter().enumerate().filter(|(_, target)| target.name == *name)
        {
            if found.is_some_and(|known| !walk::same_text(&targets[known].expr, &target.expr)) {
                return Err(error(
                    sqlstate::AMBIGUOUS_COLUMN,
                    format!("{word} \"{name}\" is ambiguous"),
                    reference.location,
                ));
            }
            found = found.or(Some(place));
        }
        if let Some(target) = found {
            return Ok((targets[target].expr.clone(), found));
        }
    }
    if let Some(target) = position(expr, targets, word)? {
        return Ok((targets[target].expr.clone(), Some(target)));
    }
    let sets = binder.scopes.current().sets.len();
    let bound = binder.in_clause(clause, |binder| bind_expr(binder, expr))?;
    let bound = merge_set_calls(&binder.columns, &mut binder.scopes, bound, sets);
    let target = repeated_target(expr, &bound, targets);
    Ok((target.map_or(bound, |target| targets[target].expr.clone()), target))
}

fn check_locking(
    row_locks: &RowLocks,
    select: &ast::Select,
    grouped: bool,
    windowed: bool,
    has_sets: bool,
) -> SqlResult<()> {
    let what = if select.distinct != ast::Distinct::All {
        "DISTINCT clause"
    } else if !select.group_by.is_empty() {
        "GROUP BY clause"
    } else if select.having.is_some() {
        "HAVING clause"
    } else if grouped {
        "aggregate functions"
    } else if windowed {
        "window functions"
    } else if has_sets {
        "set-returning functions in the target list"
    } else {
        return row_locks.check_names();
    };
    row_locks.forbid(what)
}

/// Returns the position of the select-list item that equals `expr`, if `expr` contains a subquery.
/// Bound subqueries cannot be compared, so this compares the SQL text.
pub fn repeated_target(expr: &ast::Expr, bound: &Expr, targets: &[Target]) -> Option<usize> {
    let text = walk::has_subplan(bound).then(|| expr.to_string())?;
    targets.iter().position(|target| target.text.as_ref() == Some(&text))
}

/// Interprets an integer literal as a position in the select list. Returns it 0-based.
pub fn position(expr: &ast::Expr, targets: &[Target], word: &str) -> SqlResult<Option<usize>> {
    let ast::Expr::Literal(literal) = expr else {
        return Ok(None);
    };
    match &literal.value {
        ast::LiteralValue::Integer(number) => match usize::try_from(*number) {
            Ok(number) if number >= 1 && number <= targets.len() => Ok(Some(number - 1)),
            _ => Err(error(
                sqlstate::INVALID_COLUMN_REFERENCE,
                format!("{word} position {number} is not in select list"),
                literal.location,
            )),
        },
        _ => Err(error(
            sqlstate::SYNTAX_ERROR,
            format!("non-integer constant in {word}"),
            literal.location,
        )),
    }
}
