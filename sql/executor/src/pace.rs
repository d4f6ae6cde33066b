//! How far operators may compute rows ahead of their consumer.
//!
//! PostgreSQL computes a row when it is asked for. Computing a batch gives the same rows, unless
//! something happens between two of them. A cursor's client may change a setting that the select list
//! reads. A loop's body or a volatile function may change a row that a locking clause has yet to
//! return, and that it must then skip.

use functions::Volatility;
use planner::expression::Expr;
use planner::plan::{Operator, Plan, Statement};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pace {
    Batches,
    /// An expression that is not immutable is evaluated only for rows that are being fetched.
    LazyExpressions,
    /// In addition, locking clauses and the joins above them return one row at a time.
    SingleRows,
}

impl Pace {
    /// The pace that the statement's own functions and triggers need.
    pub fn within(statement: &Statement) -> Pace {
        let may_write = statement.effects.calls_volatile && !statement.routines.is_empty()
            || matches!(&statement.root.operator, Operator::Insert(insert)
                if !insert.target.relation.triggers.is_empty());
        if may_write && statement.has_locking_clause() { Pace::SingleRows } else { Pace::Batches }
    }

    /// The pace if other statements may run between two rows of the result.
    pub fn interleaved(statement: &Statement) -> Pace {
        if statement.has_locking_clause() { Pace::SingleRows } else { Pace::LazyExpressions }
    }

    /// Whether `expression` must not be evaluated for a row before that row is asked for.
    pub fn defers(self, expression: &Expr) -> bool {
        self != Pace::Batches && planner::walk::volatility(expression) != Volatility::Immutable
    }

    /// The size of a batch that would otherwise have `rows` rows.
    pub fn batch_rows(self, rows: usize) -> usize {
        if self == Pace::SingleRows { 1 } else { rows }
    }
}

/// Whether the plan node reads its whole input before it returns a row. No other statement can then
/// run between two rows of that input.
pub(crate) fn reads_input_first(plan: &Plan) -> bool {
    match &plan.operator {
        Operator::Sort { presorted, .. } | Operator::TopN { presorted, .. } => *presorted == 0,
        Operator::Aggregate(node) => !node.sorted || node.keys.is_empty(),
        // For other nodes this answer only makes batches smaller.
        _ => false,
    }
}
