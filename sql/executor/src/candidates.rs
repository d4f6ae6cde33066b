//! Restricts a restarted statement to the rows that its first execution has matched. PostgreSQL
//! considers no other rows either, and a row that has arrived since could be locked out of order.

use functions::Volatility;
use planner::expression::Expr;
use planner::plan::{IndexRange, Operator, Plan};
use planner::walk;

use crate::context::Context;
use crate::inspect::calls_routine;
use crate::locking::{self, CandidatesEnd, Locks};

/// Makes the rows of `plan` the statement's candidates, unless the statement cannot be restarted or
/// another node has asked first.
pub(crate) fn claim<'c>(plan: &Plan, context: &'c Context) -> Option<&'c dyn Locks> {
    let node = std::ptr::from_ref(plan) as usize;
    locking::for_writes(context.env())
        .filter(|locks| locks.reads_latest() && locks.claim_candidates(node))
}

/// The end of the candidates when all rows of `plan` have been read.
pub(crate) fn end_of(plan: &Plan) -> CandidatesEnd {
    if has_own_filter(plan) { CandidatesEnd::OwnFilter } else { CandidatesEnd::DependentFilter }
}

/// Whether a row's own values decide if `plan` returns it.
pub(crate) fn has_own_filter(plan: &Plan) -> bool {
    limits::check();
    match &plan.operator {
        Operator::Scan(scan) => {
            let values = scan.ranges.iter().flat_map(IndexRange::values);
            scan.filter.iter().all(is_own) && values.into_iter().all(is_own)
        }
        Operator::Filter { input, condition, .. } => is_own(condition) && has_own_filter(input),
        Operator::Project { input, .. } | Operator::Sort { input, .. } => has_own_filter(input),
        Operator::Append { inputs, .. } => inputs.iter().all(has_own_filter),
        // Any other node may combine rows. The answer only makes a restart consider more rows.
        _ => false,
    }
}

fn is_own(value: &Expr) -> bool {
    let is_foreign = |part: &Expr| match part {
        Expr::SubPlan(subquery) => !matches!(&subquery.plan.operator, Operator::Values { rows }
            if rows.iter().flatten().all(is_own)),
        other => matches!(other, Expr::ExecParameter { .. }),
    };
    !walk::any(value, &is_foreign)
        && !walk::is_volatile(value)
        && !calls_routine(value, |volatility| volatility != Volatility::Immutable)
}
