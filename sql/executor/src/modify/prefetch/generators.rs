//! Decides whether a statement may compute serial numbers, UUIDs and the like for a batch of rows
//! before it inserts the first. The batch's keys can then be checked together.
//!
//! Each row must get the values that it would get otherwise, and nothing may see a sequence ahead of
//! its row. The only difference is that a statement that fails has used more sequence values.

use catalog::Relation;
use catalog::triggers::{BEFORE, ROW};
use planner::expression::Expr;
use planner::plan::{ConflictAction, Insert, Merge, MergeKind, Target};
use planner::walk;

use crate::context::Context;
use crate::inspect::{calls_routine, walk as each_part};

/// Volatile built-in functions whose results no other function reveals.
const INDEPENDENT: &[&str] =
    &["gen_random_uuid", "uuid_generate_v4", "uuidv4", "uuidv7", "clock_timestamp"];
/// Those whose results follow from the order of their calls.
const ORDERED: &[&str] = &["nextval", "random"];

/// What the expressions of a statement may call ahead of their rows.
pub(crate) struct Generators {
    allows_ordered: bool,
}

/// Whether `expressions` call one of [`ORDERED`]; `None` if they may have any other effect.
fn calls_ordered<'e>(expressions: impl IntoIterator<Item = &'e Expr>) -> Option<bool> {
    let (mut is_ordered, mut is_known) = (false, true);
    for expression in expressions {
        is_known &= !calls_routine(expression, |_| true);
        each_part(expression, &mut |part| match part {
            Expr::Call(call) if ORDERED.contains(&&*call.function.name) => is_ordered = true,
            Expr::Call(call) if INDEPENDENT.contains(&&*call.function.name) => {}
            Expr::Call(call) => {
                is_known &= call.function.volatility != functions::Volatility::Volatile;
            }
            Expr::SubPlan(subplan) => is_known &= !subplan.is_volatile,
            _ => {}
        });
    }
    is_known.then_some(is_ordered)
}

impl Generators {
    /// `later` are the other expressions that are evaluated for each row.
    fn new<'e>(
        target: &'e Target,
        later: impl Iterator<Item = &'e Expr>,
        context: &Context,
    ) -> Generators {
        let fires_before = |relation: &Relation| {
            relation.triggers.iter().any(|one| one.kind & (BEFORE | ROW) == BEFORE | ROW)
        };
        let mut leaves = target.partitions.iter().flat_map(|partitions| &partitions.leaves);
        let checks = target.checks.iter().map(|check| &check.condition);
        let allows_ordered = context.statement().routines.is_empty()
            && !fires_before(&target.relation)
            && !leaves.any(|leaf| fires_before(leaf))
            && calls_ordered(later.chain(checks)) == Some(false);
        Generators { allows_ordered }
    }

    pub fn of_insert(insert: &Insert, context: &Context) -> Generators {
        let mut later: Vec<&Expr> = insert.returning.iter().flatten().collect();
        later.extend(insert.view_checks.iter().map(|check| &check.condition));
        later.extend(insert.policy_checks.iter().map(|check| &check.condition));
        if let Some(ConflictAction::Update { assignments, condition }) =
            insert.on_conflict.as_ref().map(|on_conflict| &on_conflict.action)
        {
            later.extend(assignments.iter().map(|one| &one.1).chain(condition));
        }
        Generators::new(&insert.target, later.into_iter(), context)
    }

    /// Whether the rows that `merge` inserts may be computed ahead.
    pub fn allow_merge(merge: &Merge, context: &Context) -> bool {
        let mut later: Vec<&Expr> = merge.returning.iter().flatten().collect();
        later.extend(merge.policy_checks.iter().map(|check| &check.condition));
        let mut inserted = Vec::new();
        for action in &merge.actions {
            match &action.action {
                MergeKind::Insert(values) => inserted.extend(values),
                MergeKind::Update(set) => later.extend(set.iter().map(|one| &one.1)),
                MergeKind::Delete | MergeKind::Nothing => {}
            }
        }
        // A trigger or a function could change a setting, and with it the action that a row takes.
        let mut generators = Generators::new(&merge.target, later.into_iter(), context);
        generators.allows_ordered
            && !inserted.iter().any(|value| walk::has_subplan(value))
            && generators.allow(inserted, context)
    }

    /// Whether `expressions` may be evaluated ahead. Ask from the last step of a row to the first.
    pub fn allow<'e>(
        &mut self,
        expressions: impl IntoIterator<Item = &'e Expr> + Clone,
        context: &Context,
    ) -> bool {
        // A subquery may call any of the statement's user-defined functions.
        let may_call = !context.statement().routines.is_empty()
            && expressions.clone().into_iter().any(walk::has_subplan);
        match calls_ordered(expressions).filter(|_| !may_call) {
            // The calls of two steps would not alternate.
            Some(true) => std::mem::take(&mut self.allows_ordered),
            Some(false) => true,
            None => false,
        }
    }
}
