//! Lets a join save work in its inputs, whatever the planner has estimated: it finds out early that an
//! input is empty, and it pushes the keys of one input down into the other.

use planner::expression::Expr;
use planner::plan::{JoinKind, NestedLoop, Operator, Plan};
use planner::walk::{has_subplan, is_volatile};
use types::{SqlResult, oid};

use super::{Node, State, is_data_error};
use crate::batch::Batch;
use crate::context::Context;
use crate::evaluate::direct::{Test, test_of};
use crate::operators::kept_join::KeptJoinState;
use crate::operators::key_filter::JoinFilter;

/// An input with fewer estimated rows may be started early. Its scan then gets no key filter, and
/// cannot be part of a pipeline.
const PEEKED_ROWS_MAX: f64 = 10_000.0;

/// A condition that is tested once is tested early if this many times its `peek_budget` may be spent.
const GATE_COST_FACTOR: f64 = 4.0;

/// The estimated cost of finding out that a plan has no rows. A LIMIT then saves nothing.
fn cost_without_rows(mut plan: &Plan) -> f64 {
    let mut cost = 0.0f64;
    loop {
        cost = cost.max(plan.estimate.total_cost);
        plan = match &plan.operator {
            Operator::Limit { input, .. }
            | Operator::TopN { input, .. }
            | Operator::Sort { input, .. }
            | Operator::Filter { input, one_time: false, .. }
            | Operator::Project { input, .. }
            | Operator::Materialize { input } => input,
            Operator::NestedLoop(join) => &join.left,
            Operator::HashJoin(join) => &join.left,
            // A LIMIT below another operator only makes this estimate too low.
            _ => return cost,
        };
    }
}

/// Whether the plan is a nested left join, which has rows exactly if its left side has.
fn is_left_loop(mut plan: &Plan) -> bool {
    while let Operator::Project { input, .. } = &plan.operator {
        plan = input;
    }
    matches!(&plan.operator, Operator::NestedLoop(join) if join.kind == JoinKind::Left)
}

/// The filter for the left side of an inner join, if the join's condition equates the filtered right
/// columns with left ones.
fn by_equal_columns(join: &NestedLoop, filter: &JoinFilter) -> Option<JoinFilter> {
    let condition = join.condition.as_ref().filter(|_| join.kind == JoinKind::Inner)?;
    let terms =
        if let Expr::And(terms) = condition { terms } else { std::slice::from_ref(condition) };
    let width = join.left.columns.len();
    let equal_to = |wanted: usize, term: &Expr| {
        let Expr::Call(call) = term else { return None };
        let [Expr::Column { index: first, ty }, Expr::Column { index: second, .. }] =
            call.arguments[..]
        else {
            return None;
        };
        // Equal values of these types cannot be told apart.
        let is_identity = test_of(call.function.oid) == Some(Test::Equal)
            && matches!(ty.oid, oid::INT4 | oid::INT8 | oid::UUID);
        let index = first.min(second);
        (is_identity && index < width && first.max(second) == wanted)
            .then_some(Expr::Column { index, ty })
    };
    let filter = filter.through(|index, column| match index < width {
        true => Some(column.clone()),
        false => terms.iter().find_map(|term| equal_to(index, term)),
    });
    filter?.for_side(0..width)
}

impl Node {
    pub(super) fn next_filtered(
        &mut self,
        plan: &Plan,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        loop {
            let next = match self.peeked.take() {
                Some(peeked) => *peeked,
                None => self.next_unfiltered(plan, context),
            };
            let Some(mut batch) = next? else { return Ok(None) };
            // The empty batch of a scan announces partial groups.
            let had_rows = !batch.is_empty();
            for filter in &self.key_filters {
                filter.apply(&mut batch, context)?;
            }
            if !had_rows || !batch.is_empty() {
                return Ok(Some(batch));
            }
            context.check_interrupts()?;
        }
    }

    /// Reads the first batch ahead, and returns whether there is none. An error from the values of a row
    /// is raised only when that batch is asked for, unless the failed work may have had effects.
    pub(crate) fn is_empty(&mut self, plan: &Plan, context: &Context) -> SqlResult<bool> {
        let statement = context.statement();
        let has_effects =
            || statement.effects.is_volatile || statement.ctes.iter().any(|cte| cte.modifies);
        let first = match self.next(plan, context) {
            Err(error) if !is_data_error(&error) || has_effects() => return Err(error),
            first => first,
        };
        Ok(matches!(**self.peeked.insert(Box::new(first)), Ok(None)))
    }

    /// Whether this node turns out to have no rows, by reading ahead in it or in the input that drives
    /// it, at an estimated cost below `budget`. Call it before the first batch.
    pub(crate) fn is_known_empty(
        &mut self,
        plan: &Plan,
        budget: f64,
        context: &Context,
    ) -> SqlResult<bool> {
        limits::check();
        if self.peeked.is_some()
            || !is_left_loop(plan)
                && plan.estimate.rows < PEEKED_ROWS_MAX
                && cost_without_rows(plan) < budget
        {
            return self.is_empty(plan, context);
        }
        if context.statement().effects.is_volatile {
            return Ok(false);
        }
        let drives = |kind| !matches!(kind, JoinKind::Right | JoinKind::Full);
        let (node, input) = match (&mut self.state, &plan.operator) {
            // A condition that is tested once may protect its input from errors.
            (
                State::Filter(state),
                Operator::Filter { input, condition, one_time, peek_budget },
            ) if !one_time || *peek_budget > 0.0 => {
                if *one_time
                    && budget > peek_budget * GATE_COST_FACTOR
                    && state.is_known_false(input, condition, *peek_budget, context)?
                {
                    return Ok(true);
                }
                (state.input(), &**input)
            }
            (State::Project(rows), Operator::Project { input, .. }) => (&mut rows.node, &**input),
            (State::NestedLoop(state), Operator::NestedLoop(join)) if drives(join.kind) => {
                if join.right.estimate.total_cost < budget
                    && state.is_ended_by_right(join, context)?
                {
                    return Ok(true);
                }
                (state.left(), &join.left)
            }
            (State::HashJoin(state), Operator::HashJoin(join)) if drives(join.kind) => {
                // The join would read this side first anyway.
                if join.kind == JoinKind::Inner
                    && join.right.estimate.total_cost <= join.left.estimate.total_cost * 4.0
                    && !matches!(join.right.operator, Operator::VirtualScan { .. })
                    && state.right().is_known_empty(&join.right, budget, context)?
                {
                    return Ok(true);
                }
                (state.left(), &join.left)
            }
            (State::HashJoin(state), Operator::HashJoin(join)) if join.kind == JoinKind::Right => {
                (state.right(), &join.right)
            }
            (State::IndexJoin(state), Operator::IndexJoin(join)) => (state.left(), &join.left),
            // Nothing is known about other operators.
            _ => return Ok(false),
        };
        // A catalog is better read once a join has given it its keys.
        Ok(!matches!(input.operator, Operator::VirtualScan { .. })
            && node.is_known_empty(input, budget, context)?)
    }

    pub(crate) fn kept_join(&mut self) -> Option<&mut KeptJoinState> {
        if let State::KeptJoin(state) = &mut self.state { Some(state) } else { None }
    }

    /// Pushes a hash join's Bloom filter of keys down towards a scan. This plan node may then omit rows
    /// that fail the filter.
    pub(crate) fn push_key_filter(&mut self, plan: &Plan, filter: JoinFilter) {
        limits::check();
        match self.pass_key_filter(plan, &filter) {
            // A group that fails the filter may now lack some of its rows. No parent may see its
            // aggregates, because a condition on them could raise an error.
            Some(()) if matches!(self.state, State::Aggregate(_)) => {
                self.key_filters.push(filter.required())
            }
            None if filter.saves_work && !filter.has_effects => self.key_filters.push(filter),
            Some(()) | None => {}
        }
    }

    /// Hands the filter to this node's operator, or to one of its inputs. Returns `None` if that is not
    /// possible.
    fn pass_key_filter(&mut self, plan: &Plan, filter: &JoinFilter) -> Option<()> {
        let for_left = |left: &Plan| filter.for_side(0..left.columns.len());
        let for_right = |left: &Plan| filter.for_side(left.columns.len()..usize::MAX);
        let keeps_rights = |kind| matches!(kind, JoinKind::Right | JoinKind::Full);
        let (node, input, filter) = match (&mut self.state, &plan.operator) {
            (State::Scan(state), Operator::Scan(scan)) => {
                // The scan of a secondary index ignores the filter.
                let is_added = state.add_key_filter(filter.for_scan()?);
                return (is_added && scan.index.is_none()).then_some(());
            }
            (State::VirtualScan(state), _) => {
                state.add_key_filter(filter.for_scan()?);
                return Some(());
            }
            (State::Filter(state), Operator::Filter { input, condition, one_time, .. }) => {
                let mut filter = filter.clone();
                filter.saves_work |= !one_time && has_subplan(condition);
                (state.input(), &**input, filter)
            }
            (State::Project(rows), Operator::Project { input, expressions })
                if !expressions.iter().any(is_volatile) =>
            {
                let filter = filter.through(|index, _| expressions.get(index).cloned())?;
                (&mut rows.node, &**input, filter)
            }
            (State::Materialize(state), Operator::Materialize { input }) => {
                (state.input(), &**input, filter.clone())
            }
            (State::Aggregate(state), Operator::Aggregate(node))
                if matches!(&node.sets[..], [only] if only.len() == node.keys.len())
                    && node
                        .aggregates
                        .iter()
                        .all(|call| call.function.oid < oid::FIRST_USER_OID) =>
            {
                (
                    state.input(),
                    &node.input,
                    filter.for_groups(|index, _| node.keys.get(index).cloned())?,
                )
            }
            (State::Distinct(state), Operator::Distinct { input }) => {
                (state.input(), &**input, filter.for_groups(|_, column| Some(column.clone()))?)
            }
            (State::Sort(state), Operator::Sort { input, .. }) if !filter.has_effects => {
                (state.input(), &**input, filter.for_side(0..usize::MAX)?)
            }
            (State::HashJoin(state), Operator::HashJoin(join)) => match for_left(&join.left) {
                Some(filter) if !keeps_rights(join.kind) => (state.left(), &join.left, filter),
                _ if matches!(join.kind, JoinKind::Inner | JoinKind::Right) => {
                    (state.right(), &join.right, for_right(&join.left)?)
                }
                _ => return None,
            },
            (State::IndexJoin(state), Operator::IndexJoin(join)) => {
                (state.left(), &join.left, for_left(&join.left)?)
            }
            (State::KeptJoin(state), Operator::HashJoin(join))
                if !filter.has_effects && !join.left.columns.is_empty() =>
            {
                (state.left(), &join.left, for_left(&join.left)?)
            }
            (State::NestedLoop(state), Operator::NestedLoop(join))
                if !filter.has_effects && !keeps_rights(join.kind) =>
            {
                let is_read_once = join.parameters.is_empty()
                    && matches!(join.right.operator, Operator::Materialize { .. });
                match for_left(&join.left).or_else(|| by_equal_columns(join, filter)) {
                    Some(filter) => (state.left(), &join.left, filter),
                    None if join.kind == JoinKind::Inner && is_read_once => {
                        (state.right(), &join.right, for_right(&join.left)?)
                    }
                    None => return None,
                }
            }
            // The rows of other operators may depend on rows that fail the filter.
            _ => return None,
        };
        node.push_key_filter(input, filter);
        Some(())
    }
}
