//! Decides which statements may run directly on the thread that serves their connection.
//!
//! Other connections share that thread, so such a statement must not wait. It also must not call a
//! user-defined function, even through a constraint or an index. A user-defined function may run
//! SET, DDL or cursor commands. The session must execute those commands, and it cannot do so while
//! the statement occupies its thread.

use functions::{FunctionBody, FunctionDef, Volatility};
use types::Datum;

use crate::expression::{Aggregate, Expr, SortKey, SubPlanKind};
use crate::plan::{
    Check, ConflictAction, EqualTo, IndexRange, Insert, Operator, Plan, PolicyCheck, Scan,
    Statement, Target,
};
use crate::walk;

/// Volatile functions that never block for long.
const QUICK: &[&str] = &[
    "nextval",
    "currval",
    "lastval",
    "random",
    "gen_random_uuid",
    "uuid_generate_v4",
    "uuidv7",
    "clock_timestamp",
];
/// The limits within which a statement counts as `Effort::Trivial`. A scan's LIMIT may be at most
/// `TRIVIAL_ROWS`. `TRIVIAL_VALUES` limits both the rows of a VALUES list and the keys of a unique
/// lookup.
const TRIVIAL_ROWS: i64 = 64;
const TRIVIAL_VALUES: usize = 16;

/// How much work and waiting the execution of a plan may involve. The variants are in ascending
/// order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effort {
    /// Small, bounded work: a look-up by a unique key, or a few rows of VALUES.
    Trivial,
    /// Any amount of work, but the statement never waits and calls no user-defined function.
    SelfContained,
    /// Self-contained, apart from the triggers of the table that the statement writes.
    FiresTriggers,
    /// Any other work, including that of plan operators that this module does not classify.
    General,
}

fn of_function(function: &FunctionDef) -> Effort {
    let may_wait = matches!(function.body, FunctionBody::Routine { .. })
        || std::ptr::eq(function, &crate::intrinsics::RESOLVE_TID)
        || function.volatility == Volatility::Volatile && !QUICK.contains(&&*function.name);
    if may_wait { Effort::General } else { Effort::Trivial }
}

fn highest(efforts: impl IntoIterator<Item = Effort>) -> Effort {
    efforts.into_iter().max().unwrap_or(Effort::Trivial)
}

fn of_all<'e>(expressions: impl IntoIterator<Item = &'e Expr>) -> Effort {
    highest(expressions.into_iter().map(of_expression))
}

fn of_expression(expr: &Expr) -> Effort {
    let mut effort = match expr {
        Expr::Call(call) => of_function(&call.function),
        Expr::Cast(cast) => {
            highest(cast.path.user_defined_function().map(|function| of_function(function)))
        }
        Expr::Distinct { equal: function, .. }
        | Expr::NullIf { equal: function, .. }
        | Expr::InList { equal: function, .. }
        | Expr::AnyAll { function, .. } => of_function(function),
        Expr::SubPlan(subplan) => {
            let tests = match &subplan.kind {
                SubPlanKind::Quantified { tests, .. } => &tests[..],
                SubPlanKind::Exists
                | SubPlanKind::Scalar
                | SubPlanKind::Array { .. }
                | SubPlanKind::Rows => &[],
            };
            let tests = highest(tests.iter().map(|test| of_function(test)));
            highest([Effort::SelfContained, tests, of_plan(&subplan.plan)])
        }
        Expr::Constant { .. }
        | Expr::Column { .. }
        | Expr::Parameter { .. }
        | Expr::ExecParameter { .. }
        | Expr::And(_)
        | Expr::Or(_)
        | Expr::Not(_)
        | Expr::IsNull { .. }
        | Expr::BooleanTest { .. }
        | Expr::Case { .. }
        | Expr::Coalesce { .. }
        | Expr::Extreme { .. }
        | Expr::Array { .. }
        | Expr::Row { .. }
        | Expr::Field { .. }
        | Expr::Subscript(_)
        | Expr::RowCompare { .. }
        | Expr::Let { .. }
        | Expr::DomainCheck(_)
        | Expr::Assign(_) => Effort::Trivial,
    };
    walk::children(expr, &mut |child| effort = effort.max(of_expression(child)));
    effort
}

fn of_sort<'k>(keys: impl IntoIterator<Item = &'k SortKey>) -> Effort {
    of_all(keys.into_iter().map(|key| &key.expression))
}

fn of_aggregate(call: &Aggregate) -> Effort {
    if call.function.oid >= types::oid::FIRST_USER_OID {
        return Effort::General;
    }
    let arguments = of_all(call.arguments.iter().chain(&call.direct).chain(&call.filter));
    arguments.max(of_sort(&call.order_by))
}

fn of_checks(of_views: &[Check], of_policies: &[PolicyCheck]) -> Effort {
    let of_views = of_views.iter().map(|check| &check.condition);
    of_all(of_views.chain(of_policies.iter().map(|check| &check.condition)))
}

/// Classifies how much work or waiting it takes to write one row to the table, including its
/// constraints and triggers. `may_change` says whether the write may change or remove the value that
/// an existing row has in a column.
fn of_target(target: &Target, may_change: impl Fn(usize) -> bool) -> Effort {
    // A change of a referenced key reads or writes other tables, whose code is not in the plan.
    let mut referenced = target.incoming.iter().flat_map(|key| &key.columns);
    if referenced.any(|column| may_change(*column))
        || !target.relation.inheritance.children().is_empty()
        || target.partitions.is_some()
    {
        return Effort::General;
    }
    let indexes = target.indexes.iter().chain(target.exclusions.iter().map(|one| &one.keys));
    highest([
        if target.relation.triggers.is_empty() { Effort::Trivial } else { Effort::FiresTriggers },
        of_checks(&target.checks, &[]),
        of_all(indexes.flat_map(|index| index.keys.iter().chain(&index.predicate))),
        of_all(target.generated.iter().map(|(_, value)| value)),
        of_all(target.exclusions.iter().flat_map(|one| &one.condition)),
        of_all(target.bounds.iter().flat_map(|bound| &bound.key)),
    ])
}

fn is_assigned(target: &Target, assignments: &[(usize, Expr)], column: usize) -> bool {
    assignments.iter().chain(&target.generated).any(|(assigned, _)| *assigned == column)
}

/// Classifies how much work or waiting is needed to evaluate a scan's expressions. The number of
/// rows that the scan reads is not considered.
fn of_scan_expressions(scan: &Scan) -> Effort {
    if scan.nearest.is_some() {
        return Effort::General;
    }
    // The filter of a bitmap scan includes the conditions of its searches.
    let bounds = scan.ranges.iter().flat_map(IndexRange::values);
    of_all(bounds.chain(&scan.filter))
}

pub fn is_unique_lookup(scan: &Scan) -> bool {
    let Some(index) = scan.index.map(|index| &scan.relation.indexes[index]) else { return false };
    index.unique
        && (1..=TRIVIAL_VALUES).contains(&scan.ranges.len())
        && scan.ranges.iter().all(|range| {
            range.equal.len() == index.columns.len()
                && range.equal.iter().all(|to| matches!(to, EqualTo::Value(_)))
        })
}

/// Classifies how much work it takes to read only the first few rows of a plan. Returns `None` if
/// the plan may discard rows that it reads, because it may then read many. Skipping locked rows
/// does not count as discarding.
fn of_first_rows(plan: &Plan) -> Option<Effort> {
    match &plan.operator {
        Operator::Scan(scan) if scan.filter.is_none() && scan.bitmap.is_none() => {
            Some(of_scan_expressions(scan))
        }
        Operator::Project { input, expressions } => {
            Some(of_first_rows(input)?.max(of_all(expressions)))
        }
        Operator::LockRows { input, .. } => of_first_rows(input),
        _ => None,
    }
}

fn of_insert(insert: &Insert) -> Effort {
    let (assignments, condition) = match insert.on_conflict.as_ref().map(|one| &one.action) {
        None | Some(ConflictAction::Nothing) => (&[][..], None),
        Some(ConflictAction::Update { assignments, condition }) => {
            (&assignments[..], condition.as_ref())
        }
    };
    let may_change =
        |column| !assignments.is_empty() && is_assigned(&insert.target, assignments, column);
    highest([
        of_plan(&insert.input),
        of_target(&insert.target, may_change),
        of_checks(&insert.view_checks, &insert.policy_checks),
        of_all(insert.returning.iter().flatten()),
        of_all(assignments.iter().map(|(_, value)| value).chain(condition)),
    ])
}

/// An upper bound on the number of rows of a trivial plan, or of one with a LIMIT.
fn most_rows(plan: &Plan) -> Option<usize> {
    limits::check();
    match &plan.operator {
        Operator::Values { rows } => Some(rows.len()),
        Operator::Scan(scan) => is_unique_lookup(scan).then_some(scan.ranges.len()),
        Operator::Limit {
            limit: Some(Expr::Constant { value: Datum::Int8(count), .. }),
            with_ties: None,
            input,
            ..
        } => usize::try_from(*count).ok().into_iter().chain(most_rows(input)).min(),
        Operator::Project { input, .. }
        | Operator::Filter { input, .. }
        | Operator::LockRows { input, .. } => most_rows(input),
        // No bound is always a right answer.
        _ => None,
    }
}

impl Statement {
    pub fn may_return_more_than(&self, rows: usize) -> bool {
        most_rows(&self.root).is_none_or(|most| most > rows)
    }

    /// Whether the statement is self-contained if the triggers of the table that it writes are.
    pub fn is_self_contained_without_triggers(&self) -> bool {
        self.ctes.is_empty() && of_plan(&self.root) <= Effort::FiresTriggers
    }
}

pub fn of_plan(plan: &Plan) -> Effort {
    limits::check();
    let bounded = |is_bounded| if is_bounded { Effort::Trivial } else { Effort::SelfContained };
    let unbounded = |efforts: &[Effort]| highest(efforts.iter().copied()).max(bounded(false));
    match &plan.operator {
        Operator::Values { rows } => {
            bounded(rows.len() <= TRIVIAL_VALUES).max(of_all(rows.iter().flatten()))
        }
        Operator::Scan(scan) => bounded(is_unique_lookup(scan)).max(of_scan_expressions(scan)),
        Operator::Project { input, expressions } => of_plan(input).max(of_all(expressions)),
        Operator::Filter { input, condition, .. } => of_plan(input).max(of_expression(condition)),
        Operator::LockRows { input, .. } => of_plan(input),
        Operator::Limit { input, limit, offset, with_ties } => {
            let takes_few = offset.is_none()
                && with_ties.is_none()
                && matches!(
                    limit,
                    Some(Expr::Constant { value: Datum::Int8(..=TRIVIAL_ROWS), .. })
                );
            highest([
                takes_few.then(|| of_first_rows(input)).flatten().unwrap_or_else(|| of_plan(input)),
                of_all(limit.iter().chain(offset)),
                of_sort(with_ties.iter().flatten()),
            ])
        }
        Operator::Insert(insert) => of_insert(insert),
        Operator::Update(update) => highest([
            of_plan(&update.input),
            of_target(&update.target, |column| {
                is_assigned(&update.target, &update.assignments, column)
            }),
            of_checks(&update.view_checks, &update.policy_checks),
            of_all(update.assignments.iter().map(|(_, value)| value)),
            of_all(update.returning.iter().flatten()),
        ]),
        Operator::Delete(delete) => highest([
            of_plan(&delete.input),
            of_target(&delete.target, |_| true),
            of_all(delete.returning.iter().flatten()),
        ]),
        Operator::Sort { input, keys, .. } => unbounded(&[of_plan(input), of_sort(keys)]),
        Operator::TopN { input, keys, limit, offset, .. } => {
            unbounded(&[of_plan(input), of_sort(keys), of_expression(limit), of_all(offset)])
        }
        Operator::Distinct { input } | Operator::Materialize { input } => {
            unbounded(&[of_plan(input)])
        }
        Operator::DistinctOn { input, keys } => unbounded(&[of_plan(input), of_all(keys)]),
        Operator::Aggregate(node) => unbounded(&[
            of_plan(&node.input),
            of_all(&node.keys),
            highest(node.aggregates.iter().map(of_aggregate)),
        ]),
        Operator::NestedLoop(join) => unbounded(&[
            of_plan(&join.left),
            of_plan(&join.right),
            of_all(join.parameters.iter().map(|(_, value)| value).chain(&join.condition)),
        ]),
        Operator::HashJoin(join) => unbounded(&[
            of_plan(&join.left),
            of_plan(&join.right),
            of_all(join.left_keys.iter().chain(&join.right_keys).chain(&join.condition)),
        ]),
        Operator::MergeJoin(join) => unbounded(&[
            of_plan(&join.left),
            of_plan(&join.right),
            of_all(join.left_keys.iter().chain(&join.right_keys).chain(&join.condition)),
        ]),
        Operator::IndexJoin(join) => unbounded(&[
            of_plan(&join.left),
            of_scan_expressions(&join.scan),
            of_all(&join.condition),
        ]),
        Operator::SetOperation { left, right, .. } => unbounded(&[of_plan(left), of_plan(right)]),
        Operator::Append { inputs, pruning: None, order } => {
            unbounded(&[highest(inputs.iter().map(of_plan)), of_sort(order)])
        }
        Operator::Append { pruning: Some(_), .. }
        | Operator::VirtualScan { .. }
        | Operator::ProjectSet { .. }
        | Operator::FunctionScan { .. }
        | Operator::Window { .. }
        | Operator::Recursive { .. }
        | Operator::WorkingTable { .. }
        | Operator::CteScan { .. }
        | Operator::Merge(_) => Effort::General,
    }
}
