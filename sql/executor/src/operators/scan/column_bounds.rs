//! Skips the runs of a repeated sequential scan that cannot find a row.
//!
//! A subquery with `t.at > outer.at` stops at its first match, but reads all of `t` if there is none.
//! After a few such runs, the column's least and greatest value are computed. They decide whether a
//! later run is needed.

use planner::expression::Expr;
use planner::optimize::conditions::limited_column;
use planner::optimize::failures::may_compute_early;
use planner::plan::{Scan, ScanColumn, StatementKind};
use planner::walk;
use protocol::threshold::Threshold;
use types::compare::compare;
use types::{Datum, Oid, SqlResult};

use super::ScanState;
use crate::context::Context;
use crate::evaluate::is_true;
use crate::inspect::is_pure;
use crate::keys::FastMap;
use crate::node::is_data_error;

/// The bounds are computed after this many empty runs, each of which has read at least `ROWS_MIN` rows.
const EMPTY_RUNS: Threshold = Threshold::new(8, 1..=2);
const ROWS_MIN: Threshold = Threshold::new(128, 1..=2);

/// What a statement knows of its columns, by table and position.
pub(crate) type ColumnBounds = FastMap<(Oid, usize), Bounds>;

pub(crate) enum Bounds {
    Unknown {
        empty_runs: usize,
    },
    /// The least and the greatest value. They are NULL if the column has no other value.
    Known([Datum; 2]),
}

/// The terms of the filter that limit a column by a value, with the column's position in the scan's
/// rows and in the table.
fn limits(scan: &Scan) -> impl Iterator<Item = (&Expr, usize, usize)> {
    let is_sequential = scan.index.is_none() && scan.ranges.is_empty() && scan.bitmap.is_none();
    let terms = match scan.filter.as_ref().filter(|_| is_sequential) {
        Some(Expr::And(terms)) => terms,
        Some(term) => std::slice::from_ref(term),
        None => &[],
    };
    terms.iter().filter_map(|term| {
        let at = limited_column(term)?;
        let ScanColumn::Attribute(column) = scan.columns[at] else { return None };
        let is_correlated = walk::any(term, &|part| matches!(part, Expr::ExecParameter { .. }));
        (is_correlated && is_pure(term) && may_compute_early(term)).then_some((term, at, column))
    })
}

/// Whether the known bounds show that no row passes the scan's filter.
pub(super) fn excludes_all_rows(scan: &Scan, context: &Context) -> SqlResult<bool> {
    let columns = context.column_bounds.borrow();
    if columns.is_empty() {
        return Ok(false);
    }
    for (term, at, column) in limits(scan) {
        let Some(Bounds::Known([least, greatest])) = columns.get(&(scan.relation.oid, column))
        else {
            continue;
        };
        let mut row = vec![Datum::Null; at + 1];
        let mut may_hold = |bound: &Datum| {
            row[at] = bound.clone();
            match is_true(term, &row, &context.scope()) {
                // The scan raises this error if a row gets as far as the term.
                Err(error) if is_data_error(&error) => Ok(true),
                holds => holds,
            }
        };
        if !may_hold(least)? && !may_hold(greatest)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Records that a run of the scan has read `rows` rows and returned none.
pub(super) fn count_empty_run(scan: &Scan, rows: u64, context: &Context) -> SqlResult<()> {
    let statement = context.statement();
    let may_keep_bounds = rows >= ROWS_MIN.get() as u64
        && statement.kind == StatementKind::Select
        && !statement.effects.is_volatile
        && !statement.ctes.iter().any(|cte| cte.modifies);
    if !may_keep_bounds {
        return Ok(());
    }
    for (_, _, column) in limits(scan) {
        let key = (scan.relation.oid, column);
        let mut columns = context.column_bounds.borrow_mut();
        let bounds = columns.entry(key).or_insert(Bounds::Unknown { empty_runs: 0 });
        let Bounds::Unknown { empty_runs } = bounds else { continue };
        *empty_runs += 1;
        if *empty_runs >= EMPTY_RUNS.get() {
            drop(columns);
            let known = Bounds::Known(read_bounds(scan, column, context)?);
            context.column_bounds.borrow_mut().insert(key, known);
        }
    }
    Ok(())
}

fn read_bounds(scan: &Scan, column: usize, context: &Context) -> SqlResult<[Datum; 2]> {
    let columns = vec![ScanColumn::Attribute(column)];
    let whole = Scan { columns, filter: None, limit: None, unread: Vec::new(), ..scan.clone() };
    let (mut state, mut least, mut greatest) = (ScanState::default(), Datum::Null, Datum::Null);
    while let Some(batch) = state.next(&whole, context)? {
        for value in batch.iter().map(|row| &row[0]).filter(|value| !value.is_null()) {
            if least.is_null() || compare(value, &least).is_lt() {
                least = value.clone();
            }
            if greatest.is_null() || compare(value, &greatest).is_gt() {
                greatest = value.clone();
            }
        }
    }
    Ok([least, greatest])
}
