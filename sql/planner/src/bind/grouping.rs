//! Binds GROUP BY: keys, grouping sets, and the check for ungrouped columns.

use limits::Checked;
use syntax::ast;
use types::{Datum, SqlResult, SqlType, oid, sqlstate};

use super::coerce::unknown_to_text;
use super::expressions::{bind_expr, constant, location_of};
use super::key_formats::compared_type;
use super::nondeterministic::{group_by_sort_keys, has_same_equality, is_nondeterministic};
use super::operators::apply_operator;
use super::scope::Clause;
use super::select::{Target, position, repeated_target, require_equality};
use super::state::Scopes;
use super::stored::notes::note_functional_dependency;
use super::subqueries::register_key_subqueries;
use super::{Binder, error};
use crate::CatalogView;
use crate::expression::Expr;
use crate::logical::{Aggregation, ColumnId, Columns, Logical, SYSTEM_COLUMNS};
use crate::optimize::push::substituted;
use crate::walk::{self, type_of};

/// The grouping keys, and the grouping sets as positions in `keys`.
#[derive(Default)]
pub struct Groups {
    pub keys: Vec<(ColumnId, Expr)>,
    pub sets: Vec<Vec<usize>>,
    /// Each entry describes an output column that GROUP BY names by alias or position. It holds the
    /// column's position in the select list and its key's position in `keys`. The field is `None`
    /// if the query has no grouping sets.
    named: Option<Vec<(usize, usize)>>,
}

/// PostgreSQL's limit on the number of expanded grouping sets.
const MAXIMUM_SETS: usize = 4_096;

/// Makes the subqueries among the GROUP BY items recognizable in the clauses that are bound later.
pub(super) fn register_group_subqueries(
    binder: &mut Binder<'_>,
    items: &[ast::GroupItem],
) -> SqlResult<()> {
    for item in items {
        limits::check();
        let keys = match item {
            ast::GroupItem::Expr(expr) => std::slice::from_ref(expr),
            ast::GroupItem::Empty { .. } => continue,
            ast::GroupItem::Rollup { items, .. } | ast::GroupItem::Cube { items, .. } => items,
            ast::GroupItem::GroupingSets { sets, .. } => {
                register_group_subqueries(binder, sets)?;
                continue;
            }
        };
        binder.in_clause(Clause::GroupBy, |binder| register_key_subqueries(binder, keys))?;
    }
    Ok(())
}

pub(super) fn bind_group_by(
    binder: &mut Binder<'_>,
    select: &ast::Select,
    targets: &mut [Target],
) -> SqlResult<Groups> {
    let has_sets = select.group_by.iter().any(|item| !matches!(item, ast::GroupItem::Expr(_)));
    let mut groups = Groups { named: has_sets.then(Vec::new), ..Groups::default() };
    let mut sets: Vec<Vec<usize>> = vec![Vec::new()];
    for item in &select.group_by {
        let alternatives = bind_group_item(binder, item, targets, &mut groups)?;
        if sets.len() * alternatives.len() > MAXIMUM_SETS {
            return Err(error(
                sqlstate::STATEMENT_TOO_COMPLEX,
                "too many grouping sets present (maximum 4096)",
                select.location,
            ));
        }
        let mut product = Vec::with_capacity(sets.len() * alternatives.len());
        for set in &sets {
            for alternative in &alternatives {
                let mut combined = set.clone();
                for key in alternative.iter().checked() {
                    if !combined.contains(key) {
                        combined.push(*key);
                    }
                }
                product.push(combined);
            }
        }
        sets = product;
    }
    if select.group_distinct {
        for set in &mut sets {
            set.sort_unstable();
        }
        let mut seen: Vec<Vec<usize>> = Vec::new();
        sets.retain(|set| {
            let new = !seen.contains(set);
            if new {
                seen.push(set.clone());
            }
            new
        });
    }
    for &(target, key) in groups.named.iter().flatten() {
        let (id, expr) = &groups.keys[key];
        if groups.keys[..key].iter().any(|earlier| walk::same_text(&earlier.1, expr)) {
            targets[target].expr = binder.columns.column(*id);
        }
    }
    groups.sets = sets;
    Ok(groups)
}

fn bind_group_item(
    binder: &mut Binder<'_>,
    item: &ast::GroupItem,
    targets: &[Target],
    groups: &mut Groups,
) -> SqlResult<Vec<Vec<usize>>> {
    limits::check();
    match item {
        ast::GroupItem::Expr(expr) => Ok(vec![bind_group_keys(binder, expr, targets, groups)?]),
        ast::GroupItem::Empty { .. } => Ok(vec![Vec::new()]),
        ast::GroupItem::Rollup { items, .. } => {
            let mut parts = Vec::with_capacity(items.len());
            for item in items {
                parts.push(bind_group_keys(binder, item, targets, groups)?);
            }
            Ok((0..=parts.len()).rev().checked().map(|count| parts[..count].concat()).collect())
        }
        ast::GroupItem::Cube { items, location } => {
            if items.len() > 12 {
                return Err(error(
                    sqlstate::TOO_MANY_COLUMNS,
                    "CUBE is limited to 12 elements",
                    *location,
                ));
            }
            let mut parts = Vec::with_capacity(items.len());
            for item in items {
                parts.push(bind_group_keys(binder, item, targets, groups)?);
            }
            let count = parts.len();
            Ok((0..1usize << count)
                .rev()
                .checked()
                .map(|mask| {
                    (0..count)
                        .filter(|index| mask >> (count - 1 - index) & 1 == 1)
                        .flat_map(|index| parts[index].clone())
                        .collect()
                })
                .collect())
        }
        ast::GroupItem::GroupingSets { sets, .. } => {
            let mut all = Vec::new();
            for set in sets {
                all.extend(bind_group_item(binder, set, targets, groups)?);
            }
            Ok(all)
        }
    }
}

/// Adds a GROUP BY item to the grouping keys; for a list such as `(a, b)`, adds each member.
/// Returns the positions of these keys.
fn bind_group_keys(
    binder: &mut Binder<'_>,
    expr: &ast::Expr,
    targets: &[Target],
    groups: &mut Groups,
) -> SqlResult<Vec<usize>> {
    if let ast::Expr::Row { fields, explicit: false, .. } = expr {
        let mut keys = Vec::new();
        for field in fields {
            keys.extend(bind_group_keys(binder, field, targets, groups)?);
        }
        return Ok(keys);
    }
    let sets = binder.scopes.current().sets.len();
    let (bound, target) = bind_group_expression(binder, expr, targets)?;
    let bound = merge_set_calls(&binder.columns, &mut binder.scopes, bound, sets);
    let location = location_of(expr);
    let bound = unknown_to_text(binder, bound, location)?;
    check_group_key(binder.catalog, &mut binder.scopes, &bound, location)?;
    let equal = groups.keys.iter().position(|key| {
        walk::same_text(&key.1, &bound) && has_same_equality(binder.catalog, &key.1, &bound)
    });
    let mut known = equal;
    // Two output columns with the same expression stay separate grouping keys, because a grouping
    // set may make one of them NULL and not the other.
    if let Some((named, target)) = groups.named.as_mut().zip(target) {
        let own = named.iter().find(|one| one.0 == target).map(|one| one.1);
        known = own.or(equal.filter(|key| named.iter().all(|one| one.1 != *key)));
        named.push((target, known.unwrap_or(groups.keys.len())));
    }
    if let Some(known) = known {
        return Ok(vec![known]);
    }
    let id = match &bound {
        // A nondeterministic key becomes the result of an aggregate, and so a new column.
        Expr::Column { index, .. }
            if equal.is_none() && !is_nondeterministic(binder.catalog, &bound) =>
        {
            *index
        }
        _ => binder.columns.add("?column?", compared_type(binder.catalog, &bound)),
    };
    groups.keys.push((id, bound));
    Ok(vec![groups.keys.len() - 1])
}

/// Deduplicates the set-returning calls of the current query level, so that each is evaluated once.
/// `before` is the number of calls that come from the select list; they are first in the level's
/// list. A later call is dropped if it equals a call from the select list. Returns `bound`,
/// rewritten to use the calls that remain.
pub(super) fn merge_set_calls(
    plan_columns: &Columns,
    scopes: &mut Scopes,
    bound: Expr,
    before: usize,
) -> Expr {
    let mut known: Vec<(ColumnId, Expr)> = Vec::new();
    for (id, mut call) in scopes.current().sets.split_off(before) {
        call.arguments =
            call.arguments.into_iter().map(|argument| substituted(argument, &known)).collect();
        let same = scopes.current().sets[..before].iter().find(|(_, other)| {
            call.function == other.function
                && call.arguments.len() == other.arguments.len()
                && call.arguments.iter().zip(&other.arguments).all(|(a, b)| walk::same_text(a, b))
        });
        match same.map(|same| same.0) {
            Some(same) => known.push((id, plan_columns.column(same))),
            None => scopes.current().sets.push((id, call)),
        }
    }
    if known.is_empty() { bound } else { substituted(bound, &known) }
}

fn check_group_key(
    catalog: &dyn CatalogView,
    scopes: &mut Scopes,
    key: &Expr,
    location: u32,
) -> SqlResult<()> {
    let level = scopes.current();
    let uses = |ids: Vec<ColumnId>| !walk::all_columns(key, &|id| !ids.contains(&id));
    if uses(level.aggregates.iter().map(|call| call.0).collect()) {
        return Err(error(
            sqlstate::GROUPING_ERROR,
            "aggregate functions are not allowed in GROUP BY",
            location,
        ));
    }
    if uses(level.windows.iter().map(|window| window.id).collect()) {
        return Err(error(
            sqlstate::WINDOWING_ERROR,
            "window functions are not allowed in GROUP BY",
            location,
        ));
    }
    require_equality(catalog, type_of(key).oid, location)
}

/// Binds a grouping expression. Also returns the position of the output column that it names,
/// if any.
fn bind_group_expression(
    binder: &mut Binder<'_>,
    expr: &ast::Expr,
    targets: &[Target],
) -> SqlResult<(Expr, Option<usize>)> {
    if let ast::Expr::ColumnRef(reference) = expr
        && let [name] = reference.fields.as_slice()
        && !reference.star
        && !binder.scopes.current().columns.iter().any(|column| column.name == *name)
    {
        let mut matches = targets.iter().enumerate().filter(|(_, target)| target.name == *name);
        if let Some((place, first)) = matches.next() {
            if matches.any(|(_, other)| !walk::same_text(&other.expr, &first.expr)) {
                return Err(error(
                    sqlstate::AMBIGUOUS_COLUMN,
                    format!("GROUP BY \"{name}\" is ambiguous"),
                    reference.location,
                ));
            }
            return Ok((first.expr.clone(), Some(place)));
        }
    }
    if let Some(target) = position(expr, targets, "GROUP BY")? {
        return Ok((targets[target].expr.clone(), Some(target)));
    }
    let bound = binder.in_clause(Clause::GroupBy, |binder| bind_expr(binder, expr))?;
    let repeated = repeated_target(expr, &bound, targets);
    Ok((repeated.map_or(bound, |target| targets[target].expr.clone()), None))
}

/// Adds the aggregation above `input`, and rewrites `all`, the expressions evaluated above it,
/// to use its output columns.
pub(super) fn add_aggregation(
    binder: &mut Binder<'_>,
    input: Logical,
    groups: &mut Groups,
    all: Vec<&mut Expr>,
) -> SqlResult<Logical> {
    let mut aggregates = std::mem::take(&mut binder.scopes.current().aggregates);
    let results: Vec<ColumnId> = aggregates.iter().map(|call| call.0).collect();
    // The direct arguments of ordered-set aggregates (those before WITHIN GROUP) are computed once
    // for each group, so treat them like the expressions above the aggregation.
    let mut above: Vec<&mut Expr> = all;
    above.extend(aggregates.iter_mut().flat_map(|call| &mut call.1.direct));
    let groupings = std::mem::take(&mut binder.scopes.current().groupings);
    let mut keys = std::mem::take(&mut groups.keys);
    let mut sets = std::mem::take(&mut groups.sets);
    for (id, key) in &mut keys {
        // If a grouping key is a column of an outer query, give it a new column id, because the
        // aggregation outputs it as its own column.
        if matches!(key, Expr::Column { index, .. } if index == id) && !input.makes(*id) {
            *id = binder.columns.add("?column?", compared_type(binder.catalog, key));
        }
    }
    for (argument, location) in groupings.iter().flat_map(|grouping| &grouping.1) {
        if !keys.iter().any(|key| walk::same_text(&key.1, argument)) {
            return Err(error(
                sqlstate::GROUPING_ERROR,
                "arguments to GROUPING must be grouping expressions of the associated query \
                 level",
                *location,
            ));
        }
    }
    for expr in above {
        walk::replace(expr, &mut |part| {
            let same = keys.iter().filter(|key| walk::same_text(&key.1, part));
            same.min_by_key(|key| !has_same_equality(binder.catalog, &key.1, part)).map(|key| {
                let column = binder.columns.column(key.0);
                super::collations::collated(column, walk::type_of(part).collation)
            })
        });
        let mut used = Vec::new();
        walk::columns(expr, &mut |id| used.push(id));
        for id in used {
            let known = keys.iter().any(|key| key.0 == id)
                || results.contains(&id)
                || groupings.iter().any(|grouping| grouping.0 == id);
            if known || !input.makes(id) {
                continue;
            }
            // A subquery's columns have no primary key. A stored definition may rely on that of the
            // table, so it gets that key.
            let is_of_table = !binder.columns.derived.contains(&id) || binder.origin.is_stored();
            if is_of_table && depends_on_keys(binder.catalog, &binder.columns, id, &keys, &sets) {
                note_functional_dependency(binder, id);
                for set in &mut sets {
                    set.push(keys.len());
                }
                keys.push((id, binder.columns.column(id)));
                continue;
            }
            return Err(ungrouped_column_error(&binder.columns, &mut binder.scopes, id));
        }
    }
    let several = sets.len() > 1 || sets.first().is_some_and(|set| set.len() < keys.len());
    let mask = (several && !groupings.is_empty())
        .then(|| binder.columns.add("grouping", SqlType::new(oid::INT4)));
    if mask.is_some() && keys.len() > 32 {
        return Err(super::unsupported(
            "GROUPING is not supported with more than 32 grouping columns",
            0,
        ));
    }
    let mut items = Vec::with_capacity(groupings.len());
    for (id, arguments) in groupings {
        let value = grouping_value(binder, &arguments, &keys, mask)?;
        items.push((id, value));
    }
    let input = input.projected(computed_keys(binder.catalog, &mut binder.columns, &mut keys));
    // HAVING without GROUP BY or aggregates needs no input rows.
    let input = if keys.is_empty() && aggregates.is_empty() { Logical::one_row() } else { input };
    let mut aggregation = Aggregation { input, keys, sets, aggregates, mask, failed: None };
    items.extend(group_by_sort_keys(binder.catalog, &mut binder.columns, &mut aggregation)?);
    Ok(Logical::Aggregate(Box::new(aggregation)).projected(items))
}

/// Replaces the keys that must be computed only once with columns, and returns their definitions.
/// Both a sort and the aggregation may read a key, and a nondeterministic one is used twice.
fn computed_keys(
    catalog: &dyn CatalogView,
    columns: &mut Columns,
    keys: &mut [(ColumnId, Expr)],
) -> Vec<(ColumnId, Expr)> {
    let mut computed = Vec::new();
    for (_, key) in keys {
        if walk::is_volatile(key) || walk::has_subplan(key) && is_nondeterministic(catalog, key) {
            let id = columns.add("?column?", compared_type(catalog, key));
            computed.push((id, std::mem::replace(key, columns.column(id))));
        }
    }
    computed
}

fn grouping_value(
    binder: &mut Binder<'_>,
    arguments: &[(Expr, u32)],
    keys: &[(ColumnId, Expr)],
    mask: Option<ColumnId>,
) -> SqlResult<Expr> {
    let int = |value: i32| constant(Datum::Int4(value), oid::INT4);
    let mut value: Option<Expr> = None;
    for (argument, _) in arguments {
        let key = keys.iter().position(|key| walk::same_text(&key.1, argument));
        let (Some(key), Some(mask)) = (key, mask) else {
            continue;
        };
        let shift = (keys.len() - 1 - key).min(31) as i32;
        let mask = binder.columns.column(mask);
        let shifted = apply_operator(binder, ">>", Some(mask), int(shift), 0)?;
        let bit = apply_operator(binder, "&", Some(shifted), int(1), 0)?;
        value = Some(match value {
            None => bit,
            Some(before) => {
                let before = apply_operator(binder, "<<", Some(before), int(1), 0)?;
                apply_operator(binder, "|", Some(before), bit, 0)?
            }
        });
    }
    Ok(value.unwrap_or_else(|| int(0)))
}

/// Whether the column is functionally dependent on the keys: every grouping set contains the
/// primary key of its table.
fn depends_on_keys(
    catalog: &dyn CatalogView,
    plan_columns: &Columns,
    id: ColumnId,
    keys: &[(ColumnId, Expr)],
    sets: &[Vec<usize>],
) -> bool {
    let facts = &plan_columns.facts[id];
    if facts.table == 0 {
        return false;
    }
    let Some(relation) = catalog.relation_by_oid(facts.table) else {
        return false;
    };
    let system = SYSTEM_COLUMNS.iter().position(|column| column.0 == facts.name);
    let first = match (facts.attribute, system) {
        (1.., _) => id - (facts.attribute as usize - 1),
        (_, Some(offset)) => id - offset - relation.columns.len(),
        (_, None) => return false,
    };
    let Some(primary) = relation.primary_key() else {
        return false;
    };
    primary.columns.iter().all(|column| match &column.key {
        catalog::IndexKey::Column(number) => {
            let wanted = first + *number as usize - 1;
            keys.iter().enumerate().any(|(position, key)| {
                matches!(key.1, Expr::Column { index, .. } if index == wanted)
                    && sets.iter().all(|set| set.contains(&position))
            })
        }
        catalog::IndexKey::Expression { .. } => false,
    })
}

fn ungrouped_column_error(
    plan_columns: &Columns,
    scopes: &mut Scopes,
    id: ColumnId,
) -> types::SqlError {
    let location =
        scopes.current().references.iter().find(|known| known.0 == id).map(|known| known.1);
    let item = scopes
        .current()
        .items
        .iter()
        .find(|item| {
            item.columns
                .iter()
                .any(|column| matches!(column.expr, Expr::Column { index, .. } if index == id))
        })
        .map(|item| item.name.clone());
    let name = match item {
        Some(item) => format!("{item}.{}", plan_columns.facts[id].name),
        None => plan_columns.facts[id].name.clone(),
    };
    error(
        sqlstate::GROUPING_ERROR,
        format!(
            "column \"{name}\" must appear in the GROUP BY clause or be used in an aggregate \
             function"
        ),
        location.unwrap_or(0),
    )
}
