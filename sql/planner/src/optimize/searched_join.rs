//! Plans joins that search a table once for each row of the other side. This module handles join
//! conditions other than equalities: an OR over several indexes, a range, or an operator of an
//! inverted index.

use super::access::access_paths;
use super::join_keys::{ParameterizedSide, RESTART_COST};
use super::physical::Planner;
use super::selectivity::{Comparison, comparison};
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical, Table};
use crate::walk;

fn is_own(table: &Table, id: ColumnId) -> bool {
    (table.first..table.end()).contains(&id)
}

/// Whether a join condition may be used to search `table` for each row of the other side. It must
/// refer to both sides, and must not be an equality.
pub fn is_search_term(term: &Expr, table: &Table) -> bool {
    !matches!(comparison(term), Some((_, Comparison::Equal, _)))
        && !walk::all_columns(term, &|id| is_own(table, id))
        && !walk::all_columns(term, &|id| !is_own(table, id))
        && !walk::is_volatile(term)
        && !walk::has_subplan(term)
        && (!table.guarded || !walk::leaks(term))
}

/// Returns a copy of the condition `term` in which an execution parameter replaces each column that
/// does not belong to `table`.
fn with_parameters(term: &Expr, table: &Table, slot: &mut dyn FnMut(&Expr) -> usize) -> Expr {
    let mut term = term.clone();
    walk::replace(&mut term, &mut |part| match part {
        Expr::Column { index, ty } if !is_own(table, *index) => {
            Some(Expr::ExecParameter { id: slot(part), ty: *ty })
        }
        _ => None,
    });
    term
}

/// The cost of one index search of `table` that uses the conditions `terms`. Returns `None` if no
/// index can use any of the conditions.
pub(super) fn search_cost(planner: &Planner<'_>, table: &Table, terms: &[&Expr]) -> Option<f64> {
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
    searched.filter.extend(terms.iter().map(|term| with_parameters(term, table, &mut unused_slot)));
    let is_joining = |used: &Expr| searched.filter[own..].iter().any(|t| walk::same(t, used));
    let accesses = access_paths(planner, &searched, &[], &|_| true);
    let searches = accesses.iter().filter(|access| access.consumed.iter().any(is_joining));
    searches.map(|access| access.estimate.total_cost + RESTART_COST).min_by(f64::total_cmp)
}

/// Moves the join's conditions into the table's scan, with the other side's columns as parameters.
/// Returns `None` if no index can use these conditions.
pub(super) fn parameterized_by_search(
    planner: &mut Planner<'_>,
    table: &Table,
    on: &[Expr],
) -> Option<ParameterizedSide> {
    let (terms, others): (Vec<&Expr>, Vec<&Expr>) =
        on.iter().partition(|term| is_search_term(term, table));
    search_cost(planner, table, &terms)?;
    let (mut searched, mut parameters) = (table.clone(), Vec::new());
    for term in terms {
        searched.filter.push(with_parameters(term, table, &mut |column| {
            let id = planner.columns.slot();
            parameters.push((id, column.clone()));
            id
        }));
    }
    let on = others.into_iter().cloned().collect();
    Some(ParameterizedSide { right: Logical::Table(Box::new(searched)), parameters, on })
}
