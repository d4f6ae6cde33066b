//! Makes a second plan for a costly query, on the assumption that no arithmetic overflows.
//!
//! Most rewrites are omitted if they could compute `a + 1` for a row that the query excludes. The
//! *speculative* plan has them. If it fails, the executor runs the ordinary plan, so the assumption
//! never causes an error.

use std::cell::Cell;
use std::sync::Arc;

use protocol::threshold::Threshold;

use crate::parameters::{highest_cost, is_alike};
use crate::plan::{Statement, StatementKind};

/// A query is planned twice only if some node of its plan costs this much.
const COST_MIN: Threshold = Threshold::new(100, 1..=2);
/// The executor holds the whole result of a speculative plan, and gives it up if it is too large. So a
/// plan with more than `FEW_ROWS` rows must be cheaper: by the factor `SMALL_GAIN` if its result has at
/// most `SMALL_RESULT_BYTES`, and otherwise by `GAIN`.
const FEW_ROWS: f64 = 10_000.0;
const SMALL_RESULT_BYTES: f64 = 8e6;
const SMALL_GAIN: f64 = 1.1;
const GAIN: f64 = 2.0;

#[derive(Clone, Copy, PartialEq)]
enum Overflow {
    /// Arithmetic counts as fallible, and no rewrite has met any.
    Unseen,
    /// Arithmetic counts as fallible, and may have prevented a rewrite.
    Seen,
    Ignored,
}

thread_local! {
    /// The mode of the statement that this thread is planning. Most rewrites are functions of a tree
    /// alone, and have no access to the planner.
    static OVERFLOW: Cell<Overflow> = const { Cell::new(Overflow::Unseen) };
}

/// Restores the mode of an enclosing statement, also if planning is cancelled.
struct Restore(Overflow);

impl Drop for Restore {
    fn drop(&mut self) {
        OVERFLOW.set(self.0);
    }
}

/// Whether an operation that fails only by overflow counts as infallible. Records that a rewrite asked.
pub(super) fn ignores_overflow() -> bool {
    if OVERFLOW.get() == Overflow::Unseen {
        OVERFLOW.set(Overflow::Seen);
    }
    OVERFLOW.get() == Overflow::Ignored
}

/// Runs `test` as for the ordinary plan.
pub(super) fn without_assumption(test: impl FnOnce() -> bool) -> bool {
    let _restore = Restore(OVERFLOW.replace(Overflow::Unseen));
    test()
}

/// Calls `plan` for the ordinary plan, and again for a speculative one if that may help.
pub(crate) fn plan(
    is_cursor: bool,
    context: &dyn functions::EvalContext,
    plan: impl Fn() -> types::SqlResult<Statement>,
) -> types::SqlResult<Statement> {
    let _restore = Restore(OVERFLOW.replace(Overflow::Unseen));
    let mut ordinary = plan()?;
    if OVERFLOW.get() != Overflow::Seen
        || is_cursor
        || !may_run_twice(&ordinary)
        || highest_cost(&ordinary) < COST_MIN.get() as f64
    {
        return Ok(ordinary);
    }
    OVERFLOW.set(Overflow::Ignored);
    let notices = context.notice_count();
    let planned = plan();
    context.truncate_notices(notices);
    let mut speculative = match planned {
        Ok(speculative) => speculative,
        // A rewrite has made a constant that overflows, or a join that is not supported.
        Err(error) if error.sqlstate().starts_with(['0', '2']) => return Ok(ordinary),
        Err(error) => return Err(error),
    };
    let root = &speculative.root;
    let row_bytes =
        root.estimate.width as f64 + (root.columns.len() * size_of::<types::Datum>()) as f64;
    let gain = if root.estimate.rows * row_bytes <= SMALL_RESULT_BYTES { SMALL_GAIN } else { GAIN };
    let is_better = speculative.cost() * gain < ordinary.cost()
        || root.estimate.rows <= FEW_ROWS && !is_alike(&ordinary, &speculative);
    if is_better {
        if let Some(assumptions) = &mut ordinary.assumptions {
            assumptions.speculative = speculative.assumptions.take();
        }
        ordinary.is_self_contained &= speculative.is_self_contained;
        ordinary.speculative = Some(Arc::new(speculative));
    }
    Ok(ordinary)
}

/// Whether an abandoned run of the statement leaves no effect.
fn may_run_twice(statement: &Statement) -> bool {
    statement.kind == StatementKind::Select
        && !statement.is_trivial
        && !statement.effects.is_volatile
        && statement.routines.is_empty()
        && !statement.ctes.iter().any(|cte| cte.modifies)
}
