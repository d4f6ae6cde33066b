//! Recursive WITH queries: the two terms of the UNION, and the reference to the working table.

use syntax::ast;
use types::{SqlResult, SqlType, sqlstate};

use super::coerce::{display_type, try_coerce};
use super::cte::{CteKind, allocate_outputs, apply_column_list};
use super::expressions::location_of;
use super::key_formats::{distinct_format, has_field_collations};
use super::record_names::{are_names_mixed, common_shape, is_anonymous};
use super::scope::{Boundary, ScopeColumn};
use super::search_cycle::{bind_start_columns, bind_step_columns};
use super::select::{BoundQuery, bind_query};
use super::setops::{item_locations, literal};
use super::state::{Enclosing, Scopes};
use super::{Binder, error, search_cycle, unsupported};
use crate::CatalogView;
use crate::expression::Expr;
use crate::logical::{Bound, ColumnId, Columns, Logical, Recursive};
use crate::walk::type_of;

/// The binder's nesting state at the start of the recursive term of a WITH query. A self-reference
/// is legal only if the binder has entered no subquery, outer join, INTERSECT ALL or EXCEPT since
/// then.
#[derive(Clone, Copy)]
pub struct RecursiveTerm {
    levels: usize,
    enclosing: Enclosing,
}

/// Binds a UNION as a recursive query. Returns `None` if it does not reference itself.
pub(super) fn bind_recursive_union(
    binder: &mut Binder<'_>,
    table: &ast::CommonTable,
    query: &ast::Query,
    operation: &ast::SetOperation,
) -> SqlResult<Option<Bound>> {
    binder.ctes.push(&table.name, CteKind::Forbidden { place: "its non-recursive term" });
    let start = bind_term(binder, &operation.left, false);
    binder.ctes.pop();
    let start = start?;
    let mut columns = working_columns(binder, table, &start)?;
    let names: Vec<String> = columns.iter().map(|column| column.0.clone()).collect();
    let added_columns = search_cycle::added_columns(table, &names)?;
    let mut hidden = Vec::new();
    let mut start_items = Vec::new();
    let mut start_columns: Vec<ColumnId> = start.outputs.iter().map(|output| output.id).collect();
    if !added_columns.is_empty() {
        search_cycle::require_plain_terms(operation)?;
        let term: Vec<_> = names.iter().cloned().zip(start_columns.iter().copied()).collect();
        for (name, ty, item) in bind_start_columns(binder, &added_columns, &term)? {
            hidden.push((name, ty));
            start_columns.push(item.0);
            start_items.push(item);
        }
    }

    let first_inner = binder.columns.ctes.len();
    let Some((id, step)) = bind_step(binder, table, operation, &mut columns, &hidden)? else {
        return Ok(None);
    };
    reject_outer_clauses(query)?;
    let (mut step, mut step_columns) =
        coerce_recursive_term(binder, table, operation, step, &columns)?;
    if !added_columns.is_empty() {
        let before = std::mem::take(&mut binder.columns.working_hidden[id]);
        check_added_columns_visible(table, &step, &before)?;
        let before: Vec<_> = hidden.iter().map(|column| column.0.clone()).zip(before).collect();
        let term: Vec<_> = names.into_iter().zip(step_columns.iter().copied()).collect();
        let (input, added) = bind_step_columns(binder, &added_columns, step, &term, &before)?;
        step = input;
        step_columns.extend(added);
    }

    let shown = columns.iter().map(|_| true).chain(added_columns.shown()).collect::<Vec<bool>>();
    let all = allocate_outputs(&mut binder.columns, [columns, hidden].concat());
    let ids: Vec<_> = all.iter().map(|output| output.id).collect();
    let format = |id: &ColumnId| distinct_format(binder, binder.columns.facts[*id].ty);
    let distinct_formats = ids.iter().map(format).collect();
    let node = Recursive {
        id,
        start: start.input.projected(start_items),
        start_columns,
        step,
        step_columns,
        distinct: !operation.all,
        distinct_formats,
        dependent_ctes: ctes_reading(&mut binder.columns, id, first_inner),
        columns: ids,
    };
    let outputs = all.into_iter().zip(shown).filter(|(_, shown)| *shown);
    let outputs = outputs.map(|(output, _)| output).collect();
    Ok(Some(Bound::Query { input: Logical::Recursive(Box::new(node)), outputs }))
}

/// Binds the recursive term, and returns it with the id of its working table. Returns `None` if it does
/// not read that table. If the terms give the records of a column different field names, the column's
/// type says so, as after any other UNION.
fn bind_step(
    binder: &mut Binder<'_>,
    table: &ast::CommonTable,
    operation: &ast::SetOperation,
    columns: &mut [(String, SqlType)],
    hidden: &[(String, SqlType)],
) -> SqlResult<Option<(usize, BoundQuery)>> {
    let outer_uses = binder.columns.working_uses.clone();
    loop {
        let id = binder.columns.working_tables;
        binder.columns.working_tables += 1;
        binder.columns.working_uses.push(0);
        binder.columns.working_hidden.push(Vec::new());
        let term = RecursiveTerm { levels: binder.scopes.depth(), enclosing: binder.enclosing };
        let kind =
            CteKind::Working { id, columns: columns.to_vec(), hidden: hidden.to_vec(), term };
        binder.ctes.push(&table.name, kind);
        let step = bind_term(binder, &operation.right, true);
        binder.ctes.pop();
        let step = step?;
        if binder.columns.working_uses[id] == 0 {
            return Ok(None);
        }
        let mut is_changed = false;
        for ((name, ty), output) in columns.iter_mut().zip(&step.outputs) {
            let own = literal(&step.input, output.id);
            let own = own.unwrap_or_else(|| binder.columns.column(output.id));
            let modifier = common_shape(&[Expr::Column { index: 0, ty: *ty }, own]);
            if !is_anonymous(ty.oid) || modifier == ty.modifier || !are_names_mixed(modifier) {
                continue;
            }
            if has_field_collations(binder.catalog, *ty) {
                let message =
                    format!("records in column \"{name}\" of a recursive query differ in names");
                return Err(unsupported(message, operation.location).hint(
                    "Records with collated fields need the same field names in both terms.",
                ));
            }
            (ty.modifier, is_changed) = (modifier, true);
        }
        if !is_changed {
            return Ok(Some((id, step)));
        }
        // The term has read the working table with the first term's names, and is bound again.
        binder.columns.working_uses[..outer_uses.len()].copy_from_slice(&outer_uses);
    }
}

fn bind_term(
    binder: &mut Binder<'_>,
    body: &ast::QueryBody,
    keep_unknown: bool,
) -> SqlResult<BoundQuery> {
    let query = ast::Query {
        with: None,
        body: body.clone(),
        order_by: Vec::new(),
        limit: None,
        offset: None,
        locking: Vec::new(),
        location: 0,
    };
    bind_query(binder, &query, keep_unknown)
}

/// The names and types of the working table's columns, which the non-recursive term determines.
fn working_columns(
    binder: &Binder<'_>,
    table: &ast::CommonTable,
    start: &BoundQuery,
) -> SqlResult<Vec<(String, SqlType)>> {
    let mut columns: Vec<(String, SqlType)> = start
        .outputs
        .iter()
        .map(|output| (output.name.clone(), binder.columns.facts[output.id].ty))
        .collect();
    apply_column_list(&mut columns, table)?;
    // For a column that holds anonymous records, keep the field names but drop the field types.
    // Later iterations may produce records with other field types, unless the fields have
    // collations, which the types must keep.
    for (_, ty) in &mut columns {
        if is_anonymous(ty.oid) && !has_field_collations(binder.catalog, *ty) {
            ty.modifier = super::record_names::names_only(ty.modifier);
        }
    }
    Ok(columns)
}

/// Coerces the outputs of the recursive term to the working table's types. Returns the term's
/// rows and its output columns.
fn coerce_recursive_term(
    binder: &mut Binder<'_>,
    table: &ast::CommonTable,
    operation: &ast::SetOperation,
    step: BoundQuery,
    columns: &[(String, SqlType)],
) -> SqlResult<(Logical, Vec<ColumnId>)> {
    if step.outputs.len() != columns.len() {
        let message = "each UNION query must have the same number of columns";
        return Err(error(sqlstate::SYNTAX_ERROR, message, operation.location));
    }
    let mut ids: Vec<ColumnId> = step.outputs.iter().map(|output| output.id).collect();
    let mut casts = Vec::new();
    let written = item_locations(&operation.left, operation.location);
    let places = item_locations(&operation.right, operation.location);
    for (position, (name, ty)) in columns.iter().enumerate() {
        let id = ids[position];
        let column = literal(&step.input, id).unwrap_or_else(|| binder.columns.column(id));
        let source = type_of(&column);
        if source.oid == ty.oid
            && source.modifier >= 0
            && source.modifier != ty.modifier
            && has_field_collations(binder.catalog, *ty)
            && super::record_names::merged_shape(ty.modifier, source.modifier).is_none()
        {
            let message =
                format!("records in column \"{name}\" of a recursive query differ in type");
            return Err(error(sqlstate::DATATYPE_MISMATCH, message, operation.location)
                .hint("Records with collated fields need the same field types in both terms."));
        }
        // Coerce to the column's type without its type modifier. If the recursive and non-recursive
        // terms have different modifiers, the UNION's result column has no modifier. If the
        // non-recursive term has one, its type then differs from the result's, and the code below
        // reports an error.
        let target = SqlType::new(ty.oid);
        let context = functions::CastContext::Implicit;
        let place = places.get(position).copied().unwrap_or(operation.location);
        let cast = try_coerce(binder, column, target, context, place)?;
        let overall = if cast.is_some() { target } else { source };
        let loses_modifier =
            ty.modifier >= 0 && source.modifier != ty.modifier && !is_anonymous(ty.oid);
        match cast.filter(|_| !loses_modifier) {
            Some(Expr::Column { .. }) => {}
            Some(cast) => {
                ids[position] = binder.columns.add(name, *ty);
                casts.push((ids[position], cast));
            }
            None => {
                let message = format!(
                    "recursive query \"{}\" column {} has type {} in non-recursive term but \
                     type {} overall",
                    table.name,
                    position + 1,
                    type_with_modifier(binder.catalog, *ty),
                    type_with_modifier(binder.catalog, overall)
                );
                let location = written.get(position).copied().unwrap_or(operation.location);
                return Err(error(sqlstate::DATATYPE_MISMATCH, message, location)
                    .hint("Cast the output of the non-recursive term to the correct type."));
            }
        }
    }
    Ok((step.input.projected(casts), ids))
}

fn type_with_modifier(catalog: &dyn CatalogView, ty: SqlType) -> String {
    match ty.modifier {
        -1 => display_type(catalog, ty.oid),
        modifier => types::builtin::format_type(ty.oid, modifier)
            .unwrap_or_else(|| display_type(catalog, ty.oid)),
    }
}

/// Checks that the recursive term `step` makes the columns `added` available at its top level.
/// These are the columns that SEARCH and CYCLE add to the working table.
fn check_added_columns_visible(
    table: &ast::CommonTable,
    step: &Logical,
    added: &[ColumnId],
) -> SqlResult<()> {
    if added.is_empty() {
        search_cycle::require_recursion(table)?;
    }
    if added.iter().all(|column| step.makes(*column)) {
        return Ok(());
    }
    let message = format!(
        "with a SEARCH or CYCLE clause, the recursive reference to WITH query \"{}\" must be at \
         the top level of its right-hand SELECT",
        table.name
    );
    Err(unsupported(message, 0))
}

fn reject_outer_clauses(query: &ast::Query) -> SqlResult<()> {
    let (clause, location) = if let Some(key) = query.order_by.first() {
        ("ORDER BY", key.location)
    } else if let Some(offset) = &query.offset {
        ("OFFSET", location_of(offset))
    } else if let Some(limit) = &query.limit {
        ("LIMIT", limit.count.as_ref().map_or(query.location, location_of))
    } else if !query.locking.is_empty() {
        ("FOR UPDATE/SHARE", 0)
    } else {
        return Ok(());
    };
    Err(unsupported(format!("{clause} in a recursive query is not implemented"), location))
}

/// Finds the WITH queries that read the recursive query's working table, directly or through
/// another WITH query. Only queries with ids from `first` on are considered.
fn ctes_reading(plan_columns: &mut Columns, working_table: usize, first: usize) -> Vec<usize> {
    let mut found = Vec::new();
    for (position, cte) in plan_columns.ctes.iter_mut().enumerate().skip(first) {
        let mut reads = false;
        crate::tree::each_statement_node(
            &mut cte.bound,
            &mut plan_columns.subqueries,
            &mut |node| {
                reads |= matches!(&*node, Logical::WorkingTable { id, .. } if *id == working_table)
                    || matches!(&*node, Logical::Cte { id, .. } if found.contains(id));
            },
        );
        if reads {
            found.push(position);
        }
    }
    found
}

/// Checks and counts a recursive query's reference to itself. The recursive term may have only one
/// such reference, and it must not be inside a subquery, the nullable side of an outer join,
/// INTERSECT ALL or EXCEPT.
pub(super) fn check_recursive_use(
    binder: &mut Binder<'_>,
    name: &str,
    id: usize,
    term: RecursiveTerm,
    location: u32,
) -> SqlResult<()> {
    let in_subquery = binder.scopes.levels()[term.levels..]
        .iter()
        .any(|level| !level.of_with && matches!(level.boundary, Boundary::SubPlan(_)));
    let place = if in_subquery {
        "within a subquery"
    } else if let Some(construct) = binder.enclosing.construct_since(term.enclosing) {
        construct
    } else if binder.columns.working_uses[id] > 0 {
        "more than once"
    } else {
        binder.columns.working_uses[id] += 1;
        return Ok(());
    };
    Err(error(
        sqlstate::INVALID_RECURSION,
        format!("recursive reference to query \"{name}\" must not appear {place}"),
        location,
    ))
}

/// Builds the scan of the working table, for a recursive query's reference to itself. The `hidden`
/// columns are in scope, but not part of `*`.
pub(super) fn scan_working_table(
    plan_columns: &mut Columns,
    scopes: &mut Scopes,
    id: usize,
    columns: Vec<(String, SqlType)>,
    hidden: Vec<(String, SqlType)>,
    qualifier: &str,
) -> BoundQuery {
    scopes.current().self_reference = true;
    let outputs = allocate_outputs(plan_columns, columns);
    let hidden = allocate_outputs(plan_columns, hidden);
    for output in &hidden {
        let column =
            ScopeColumn { name: output.name.clone(), expr: plan_columns.column(output.id) };
        scopes.current().unlisted.push((qualifier.to_owned(), column));
    }
    let columns = outputs.iter().chain(&hidden).map(|output| output.id).collect();
    plan_columns.working_hidden[id] = hidden.into_iter().map(|output| output.id).collect();
    BoundQuery { input: Logical::WorkingTable { id, columns }, outputs }
}
