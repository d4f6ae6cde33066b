//! Marks the *invariants* of a finished plan: the expressions that have the same value for all rows,
//! such as `now() - interval '1 day'` or `to_tsquery($1)`.
//!
//! The executor evaluates an invariant when a row first needs it, and keeps the value until a setting
//! changes. The mark is an [`Expr::Let`] with a reserved slot and the invariant as its body, so code
//! that does not know the mark treats it as the invariant itself.
//!
//! A missing mark changes no result, so only the expressions that are evaluated for many rows are marked.
//!
//! A STABLE user-defined function counts only in a condition, where PostgreSQL may also call it
//! once.

use std::cell::RefCell;
use std::sync::Arc;

use functions::{FunctionBody, Volatility};
use protocol::threshold::Threshold;
use types::{Datum, SqlType, oid};

use crate::expression::{ExecParameter, Expr};
use crate::optimize::Rule;
use crate::plan::{HashJoinMode, IndexRange, Operator, Plan, PolicyCheck, Scan, Statement};
use crate::walk;

/// The invariants of a statement are numbered from 1, and their numbers have at most this many bits.
pub const NUMBER_BITS: usize = 16;
/// The slot of a mark is this plus the number of its invariant.
const FIRST_SLOT: ExecParameter = 1 << 30;
/// An IN list of at least this many invariants becomes an array, which the executor can hash.
const ARRAY_ITEMS_MIN: Threshold = Threshold::new(9, 1..=4);

/// If `expr` is a mark, returns the number of its invariant, and the invariant.
#[inline]
pub fn marked(expr: &Expr) -> Option<(usize, &Expr)> {
    match expr {
        Expr::Let { slot, body, .. } if *slot >= FIRST_SLOT => Some((slot - FIRST_SLOT, body)),
        _ => None,
    }
}

pub(crate) fn mark(statement: &mut Statement) {
    let mut marker = Marker { count: 0, is_volatile: statement.effects.is_volatile };
    statement.ctes.iter_mut().for_each(|cte| marker.plan(&mut cte.plan, false));
    marker.plan(&mut statement.root, false);
    if marker.count > 0 {
        statement.effects.unprinted_rules.add(Rule::ComputeInvariantsOnce);
    }
}

/// What an expression is evaluated for. PostgreSQL may call a STABLE user-defined function in a
/// condition only once, but calls it for each row of output. Some applications rely on that.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Condition,
    Output,
}

struct Marker {
    count: usize,
    is_volatile: bool,
}

impl Marker {
    /// `is_repeated` says that the plan may run several times.
    fn plan(&mut self, plan: &mut Plan, is_repeated: bool) {
        limits::check();
        let input = match &mut plan.operator {
            Operator::Scan(scan) => return self.scan(scan, is_repeated),
            Operator::Values { rows } => {
                let values = rows.iter_mut().flatten();
                return self.outputs(values.filter(|value| walk::has_subplan(value)));
            }
            Operator::VirtualScan { filter, .. } => return self.conditions(filter),
            Operator::Filter { input, condition, .. } => {
                self.conditions([condition]);
                &mut **input
            }
            Operator::Project { input, expressions } => {
                let has_one_row =
                    matches!(&input.operator, Operator::Values { rows } if rows.len() == 1);
                let is_costly =
                    |value: &&mut Expr| is_repeated || !has_one_row || walk::has_subplan(value);
                self.outputs(expressions.iter_mut().filter(is_costly));
                &mut **input
            }
            Operator::Sort { input, keys, .. } | Operator::TopN { input, keys, .. } => {
                self.outputs(keys.iter_mut().map(|key| &mut key.expression));
                &mut **input
            }
            Operator::Aggregate(node) => {
                self.outputs(&mut node.keys);
                for call in &mut node.aggregates {
                    self.outputs(call.arguments.iter_mut().chain(&mut call.filter));
                }
                &mut node.input
            }
            Operator::Window { input, calls, .. } => {
                for call in calls {
                    self.outputs(call.arguments.iter_mut().chain(&mut call.filter));
                }
                &mut **input
            }
            Operator::NestedLoop(join) => {
                self.conditions(&mut join.condition);
                self.plan(&mut join.right, true);
                &mut join.left
            }
            Operator::HashJoin(join) => {
                let keys = join.left_keys.iter_mut().chain(&mut join.right_keys);
                self.conditions(keys.chain(&mut join.condition));
                if let HashJoinMode::KeepsTable { direct: Some(direct) } = &mut join.mode {
                    self.plan(direct, true);
                }
                self.plan(&mut join.right, is_repeated);
                &mut join.left
            }
            Operator::MergeJoin(join) => {
                self.conditions(&mut join.condition);
                self.plan(&mut join.right, is_repeated);
                &mut join.left
            }
            Operator::IndexJoin(join) => {
                self.conditions(&mut join.condition);
                self.scan(&mut join.scan, true);
                &mut join.left
            }
            Operator::SetOperation { left, right, .. }
            | Operator::Recursive { start: left, step: right, .. } => {
                self.plan(right, true);
                &mut **left
            }
            Operator::Append { inputs, .. } => {
                return inputs.iter_mut().for_each(|input| self.plan(input, is_repeated));
            }
            Operator::ProjectSet { input, .. }
            | Operator::Limit { input, .. }
            | Operator::Distinct { input }
            | Operator::DistinctOn { input, .. }
            | Operator::Materialize { input, .. }
            | Operator::LockRows { input, .. } => &mut **input,
            Operator::Insert(insert) => {
                self.policies(&mut insert.policy_checks);
                &mut insert.input
            }
            Operator::Update(update) => {
                self.policies(&mut update.policy_checks);
                self.outputs(update.assignments.iter_mut().map(|(_, value)| value));
                &mut update.input
            }
            Operator::Delete(delete) => &mut delete.input,
            Operator::Merge(merge) => &mut merge.input,
            _ => return,
        };
        self.plan(input, is_repeated);
    }

    fn scan(&mut self, scan: &mut Scan, is_repeated: bool) {
        self.conditions(&mut scan.filter);
        if is_repeated {
            self.conditions(scan.ranges.iter_mut().flat_map(IndexRange::values_mut));
        }
    }

    fn policies(&mut self, checks: &mut [PolicyCheck]) {
        self.outputs(checks.iter_mut().map(|check| &mut check.condition));
    }

    fn conditions<'e>(&mut self, conditions: impl IntoIterator<Item = &'e mut Expr>) {
        conditions.into_iter().for_each(|expr| self.expression(expr, Purpose::Condition));
    }

    fn outputs<'e>(&mut self, values: impl IntoIterator<Item = &'e mut Expr>) {
        values.into_iter().for_each(|expr| self.expression(expr, Purpose::Output));
    }

    fn expression(&mut self, expr: &mut Expr, purpose: Purpose) {
        if matches!(expr, Expr::Constant { .. } | Expr::Parameter { .. })
            || purpose == Purpose::Output && is_converted_constant(expr)
            || self.count + 1 >= 1 << NUMBER_BITS
        {
            return;
        }
        if self.is_invariant(expr, purpose) {
            self.count += 1;
            let unused = || Expr::Constant { value: Datum::Null, ty: SqlType::new(oid::BOOL) };
            let body = Box::new(std::mem::replace(expr, unused()));
            *expr = Expr::Let { slot: FIRST_SLOT + self.count, value: Box::new(unused()), body };
            return;
        }
        match expr {
            Expr::InList { operand, list, equal, negated }
                if list.len() >= ARRAY_ITEMS_MIN.get()
                    && !list.iter().all(walk::is_constant)
                    && list.iter().all(|item| self.is_invariant(item, purpose)) =>
            {
                let element = walk::type_of(operand).oid;
                let array = Expr::Array { elements: list.to_vec(), element, nested: false };
                let any = Expr::AnyAll {
                    operand: operand.clone(),
                    array: Box::new(array),
                    function: equal.clone(),
                    all: false,
                };
                *expr = if *negated { Expr::Not(Box::new(any)) } else { any };
            }
            // A plan that several expressions share is identified by its address, and stays as it is.
            Expr::SubPlan(subquery) => {
                if let Some(plan) = Arc::get_mut(&mut subquery.plan) {
                    self.plan(plan, !subquery.parameters.is_empty());
                }
            }
            _ => {}
        }
        walk::children_mut(expr, &mut |child| self.expression(child, purpose));
    }

    fn is_invariant(&self, expr: &Expr, purpose: Purpose) -> bool {
        let keeps_routines = purpose == Purpose::Condition && !self.is_volatile;
        let own_slots = RefCell::new(Vec::new());
        let varies = |part: &Expr| {
            let function = match part {
                Expr::Column { .. } | Expr::SubPlan(_) => return true,
                Expr::ExecParameter { id, .. } => return !own_slots.borrow().contains(id),
                Expr::Let { slot, .. } => {
                    own_slots.borrow_mut().push(*slot);
                    None
                }
                Expr::DomainCheck(check) => {
                    own_slots.borrow_mut().push(check.slot);
                    None
                }
                Expr::Call(call) => Some(&call.function),
                Expr::Cast(cast) => cast.path.user_defined_function(),
                Expr::Distinct { equal: function, .. }
                | Expr::NullIf { equal: function, .. }
                | Expr::InList { equal: function, .. }
                | Expr::AnyAll { function, .. } => Some(function),
                Expr::Constant { .. }
                | Expr::Parameter { .. }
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
                | Expr::Assign(_) => None,
            };
            function.is_some_and(|function| match function.volatility {
                Volatility::Immutable => false,
                // A catalog function may report the state of the transaction, such as its id.
                Volatility::Stable => match function.body {
                    FunctionBody::Routine { .. } => !keeps_routines,
                    body => matches!(body, FunctionBody::Catalog),
                },
                Volatility::Volatile => true,
            })
        };
        !walk::any(expr, &varies)
    }
}

/// Whether the expression only converts a constant. A write looks for such expressions, to report
/// their errors even if it has no row.
fn is_converted_constant(mut expr: &Expr) -> bool {
    loop {
        expr = match expr {
            Expr::Cast(cast) => &cast.operand,
            Expr::DomainCheck(check) => &check.operand,
            other => return walk::is_constant(other),
        };
    }
}
