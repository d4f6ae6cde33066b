//! Plans joins that search a table once for each row of the other side. This module handles join
//! conditions other than equalities: an OR over several indexes, a range, or an operator of an
//! inverted index.

use super::access::{Access, access_paths};
use super::cost::DISABLED;
use super::join_keys::{ParameterizedSide, RESTART_COST};
use super::join_order;
use super::physical::Planner;
use super::push::push;
use super::selectivity::{Comparison, comparison};
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical, Table};
use crate::plan::JoinKind;
use crate::{tree, walk};

fn is_own(table: &Table, id: ColumnId) -> bool {
    (table.first..table.end()).contains(&id)
}

/// Whether a join condition may be used to search `table` for each row of the other side. It must
/// refer to both sides, and must not be an equality.
fn is_search_term(term: &Expr, table: &Table) -> bool {
    !matches!(comparison(term), Some((_, Comparison::Equal, _)))
        && !walk::all_columns(term, &|id| is_own(table, id))
        && !walk::all_columns(term, &|id| !is_own(table, id))
        && !walk::is_volatile(term)
        && !walk::has_subplan(term)
        && (!table.guarded || !walk::leaks(term))
}

/// Returns a copy of the condition `term` in which an execution parameter replaces each column that
/// `is_kept` rejects.
fn with_parameters(
    term: &Expr,
    is_kept: &dyn Fn(ColumnId) -> bool,
    slot: &mut dyn FnMut(&Expr) -> usize,
) -> Expr {
    let mut term = term.clone();
    walk::replace(&mut term, &mut |part| match part {
        Expr::Column { index, ty } if !is_kept(*index) => {
            Some(Expr::ExecParameter { id: slot(part), ty: *ty })
        }
        _ => None,
    });
    term
}

/// The cost of one index search of `table` that uses the conditions `terms`. Returns `None` if no
/// index can use any of the conditions.
fn search_cost(planner: &Planner<'_>, table: &Table, terms: &[&Expr]) -> Option<f64> {
    if terms.is_empty() || table.relation.is_virtual() {
        return None;
    }
    let mut count = planner.columns.exec_parameters;
    let mut unused_slot = |_: &Expr| {
        count += 1;
        count
    };
    let mut searched = table.clone();
    let own = table.filter.len();
    let is_kept = |id| is_own(table, id);
    searched
        .filter
        .extend(terms.iter().map(|term| with_parameters(term, &is_kept, &mut unused_slot)));
    let is_joining = |used: &Expr| searched.filter[own..].iter().any(|t| walk::same(t, used));
    let accesses = access_paths(planner, &searched, &[], &|_| true);
    let searches = accesses.iter().filter(|access| access.consumed.iter().any(is_joining));
    // A range of one index is searched by an index join, whose lookups have their own cost.
    let cost = |access: &Access| match access.estimate.total_cost {
        total if access.bitmap.is_some() || total >= DISABLED => total + RESTART_COST,
        total => {
            join_order::search_cost(planner, table, access, access.read).min(total + RESTART_COST)
        }
    };
    searches.map(cost).min_by(f64::total_cmp)
}

/// Collects the tables of a join input into which conditions on its output can be pushed.
fn filtered_tables<'n>(node: &'n Logical, found: &mut Vec<&'n Table>) {
    limits::check();
    match node {
        Logical::Table(table) => found.push(table),
        Logical::Filter { input, .. }
        | Logical::Project { input, .. }
        | Logical::Barrier { input } => filtered_tables(input, found),
        Logical::Join(join) => {
            if !matches!(join.kind, JoinKind::Right | JoinKind::Full) {
                filtered_tables(&join.left, found);
            }
            if matches!(join.kind, JoinKind::Inner | JoinKind::Right) {
                filtered_tables(&join.right, found);
            }
        }
        // The tables below other nodes are not searched, so the input is read in full.
        _ => {}
    }
}

/// Finds the table of the join input `side` that is cheapest to search by some of the conditions
/// `on`. Returns the cost of one search of `side`, and those conditions.
pub(super) fn cheapest_search<'e>(
    planner: &Planner<'_>,
    side: &Logical,
    on: &[&'e Expr],
) -> Option<(f64, Vec<&'e Expr>)> {
    let mut tables = Vec::new();
    filtered_tables(side, &mut tables);
    // Each row that is found needs a lookup in each of the other tables.
    let factor = tables.len() as f64;
    let searches = tables.into_iter().filter_map(|table| {
        let is_usable = |term: &&Expr| {
            is_search_term(term, table)
                && walk::all_columns(term, &|id| is_own(table, id) || !side.makes(id))
        };
        let terms: Vec<&Expr> = on.iter().copied().filter(is_usable).collect();
        Some((search_cost(planner, table, &terms)? * factor, terms))
    });
    searches.min_by(|a, b| a.0.total_cmp(&b.0))
}

/// Moves the join's conditions into the scan of a table of `side`, with the other side's columns as
/// parameters. Returns `None` if no index can use these conditions.
pub(super) fn parameterized_by_search(
    planner: &mut Planner<'_>,
    side: &mut Logical,
    on: &[Expr],
) -> Option<ParameterizedSide> {
    let (_, terms) = cheapest_search(planner, side, &on.iter().collect::<Vec<_>>())?;
    if !matches!(side, Logical::Table(_)) && tree::is_volatile(side) {
        return None;
    }
    let (mut pushed, mut parameters) = (Vec::new(), Vec::new());
    for term in &terms {
        pushed.push(with_parameters(term, &|id| side.makes(id), &mut |column| {
            let id = planner.columns.slot();
            parameters.push((id, column.clone()));
            id
        }));
    }
    let right = match side.clone() {
        Logical::Table(mut table) => {
            table.filter.extend(pushed);
            Logical::Table(table)
        }
        other => push(other, pushed, planner.settings.rules),
    };
    let others = on.iter().filter(|term| !terms.iter().any(|used| std::ptr::eq(*used, *term)));
    Some(ParameterizedSide { right, parameters, on: others.cloned().collect() })
}
