//! Takes the row locks of a cursor's query when it is opened, and still computes its rows on demand.
//!
//! In locking mode, a query that waits for a row may have to be restarted, so it must take its locks
//! before it returns a row. But it must also skip the rows that its transaction changes between two
//! fetches. So the plan runs twice:
//!
//! 1. The *lock pass* runs it to its end and discards the result. Each LockRows node records the rows
//!    that it returns.
//! 2. The fetches run it again. Each LockRows node replays its recorded rows, without those that the
//!    transaction has changed since. If a LIMIT then needs more, the node resumes its input.
//!
//! What lies below a LockRows node therefore runs once. A node that may depend on an outer row is not
//! recorded. It runs again on the same snapshot, and finds its rows locked.

use std::cell::{Cell, RefCell};

use planner::expression::Expr;
use planner::plan::{LockTarget, Operator, Plan, Statement};
use planner::walk::{has_effects, has_subplan};
use types::SqlResult;

use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::inspect::is_pure;
use crate::keys::FastMap;
use crate::node::{BATCH_ROWS, Node};
use crate::operators::lock_rows::{LockRowsState, is_changed};
use crate::spill::{BufferCursor, RowBuffer};

/// Whether the statement is a locking query that can run twice without calling a volatile function
/// twice.
pub fn is_possible(statement: &Statement) -> bool {
    statement.has_locking_clause()
        && statement.ctes.iter().all(|cte| !cte.modifies)
        && (!statement.effects.calls_volatile || main_lock(statement).is_some())
}

/// Whether the lock pass makes all of the statement's calls of user-defined functions.
pub fn makes_all_calls(statement: &Statement) -> bool {
    let mut plan = &statement.root;
    while let Operator::Project { input, expressions } = &plan.operator
        && expressions.iter().all(is_pure)
    {
        plan = input;
    }
    matches!(plan.operator, Operator::LockRows { .. })
}

/// The part of the plan that decides which rows are locked.
fn locking_part(statement: &Statement) -> &Plan {
    let mut plan = &statement.root;
    while let Operator::Project { input, expressions } = &plan.operator
        && !expressions.iter().any(|value| has_subplan(value) && may_lock(statement, value))
    {
        plan = input;
    }
    plan
}

/// Whether the subqueries of `value` may have a locking clause, or read a WITH query that has one.
fn may_lock(statement: &Statement, value: &Expr) -> bool {
    has_effects(value) || !statement.ctes.is_empty()
}

/// The LockRows node that the result comes from, if the nodes above it have no effects.
fn main_lock(statement: &Statement) -> Option<&Plan> {
    let is_repeatable = |value| !has_effects(value) && !has_subplan(value);
    let mut plan = locking_part(statement);
    loop {
        plan = match &plan.operator {
            Operator::LockRows { .. } => return Some(plan),
            Operator::CteScan { id } => &statement.ctes.get(*id)?.plan,
            Operator::Project { input, expressions } if expressions.iter().all(is_repeatable) => {
                input
            }
            Operator::Filter { input, condition, .. } if is_repeatable(condition) => input,
            Operator::Limit { input, limit, offset, .. }
                if !limit.iter().chain(offset).any(has_effects) =>
            {
                input
            }
            // Any other node may call a volatile function.
            _ => return None,
        };
    }
}

/// The rows that a LockRows node has returned in the lock pass, and its state after them.
struct Recording {
    rows: RowBuffer,
    rest: LockRowsState,
}

/// What a [`Context`] knows of the lock pass.
#[derive(Default)]
pub(crate) struct LockPass {
    is_running: Cell<bool>,
    /// By the address of the plan node. A node takes its recording out while it uses it.
    recordings: RefCell<FastMap<usize, Box<Recording>>>,
    /// The context of the finished lock pass, and the transaction's step at its end.
    finished: Option<(Box<Context>, u64)>,
}

/// Runs the lock pass in `context`, and then replaces that with the context for the fetches.
pub(crate) fn run(context: &mut Context) -> SqlResult<()> {
    let plan = locking_part(context.statement());
    context.lock_pass.is_running.set(true);
    let mut node = Node::new(plan);
    while node.next(plan, context)?.is_some() {}
    context.lock_pass.is_running.set(false);
    for recording in context.lock_pass.recordings.get_mut().values_mut() {
        recording.rows.finish()?;
        recording.rest.end_candidates();
    }
    let (step, fresh) = (context.env().current_step(), context.again());
    let finished = Box::new(std::mem::replace(context, fresh));
    context.lock_pass.finished = Some((finished, step));
    Ok(())
}

/// A LockRows node, in whichever pass it runs.
pub(crate) struct LockRowsNode {
    pub state: LockRowsState,
    /// `None` before the first row.
    role: Option<Role>,
}

enum Role {
    Plain,
    Records,
    Replays(Box<Recording>, BufferCursor),
}

impl LockRowsNode {
    pub fn new(input: &Plan) -> LockRowsNode {
        LockRowsNode { state: LockRowsState::new(input), role: None }
    }

    fn begin(&mut self, plan: &Plan, input: &Plan, context: &Context) -> Role {
        let (pass, address) = (&context.lock_pass, std::ptr::from_ref(plan) as usize);
        if let Some((finished, _)) = &pass.finished {
            let recording = finished.lock_pass.recordings.borrow_mut().remove(&address);
            return recording
                .map_or(Role::Plain, |one| Role::Replays(one, BufferCursor::default()));
        }
        let statement = context.statement();
        let is_uncorrelated = || {
            statement.exec_parameters == 0 && context.working_tables.borrow().is_empty()
                || main_lock(statement).is_some_and(|main| std::ptr::eq(main, plan))
        };
        if !(pass.is_running.get() && is_uncorrelated()) {
            return Role::Plain;
        }
        let rest = std::mem::replace(&mut self.state, LockRowsState::new(input));
        let recording = Box::new(Recording { rows: RowBuffer::new(context), rest });
        pass.recordings.borrow_mut().insert(address, recording);
        Role::Records
    }

    pub fn next(
        &mut self,
        (plan, input): (&Plan, &Plan),
        tables: &[LockTarget],
        is_limited: bool,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        if self.role.is_none() {
            self.role = Some(self.begin(plan, input, context));
        }
        let (pass, address) = (&context.lock_pass, std::ptr::from_ref(plan) as usize);
        match (&mut self.role, &pass.finished) {
            (Some(Role::Records), _) => {
                let recording = pass.recordings.borrow_mut().remove(&address);
                let mut recording =
                    recording.ok_or_else(|| internal("a locking clause has two readers"))?;
                let batch = recording.rest.next(input, tables, is_limited, context)?;
                if pass.is_running.get() {
                    let mut rows = batch.iter().flatten();
                    rows.try_for_each(|row| recording.rows.push(context, row.to_vec()))?;
                }
                pass.recordings.borrow_mut().insert(address, recording);
                Ok(batch)
            }
            (Some(Role::Replays(recording, cursor)), Some((finished, step))) => {
                let (pace, since) = (context.pace(), Some(*step));
                let size = pace.batch_rows(BATCH_ROWS.get());
                while let Some(mut batch) = recording.rows.read(cursor, size)? {
                    batch.retain(|row| Ok(!is_changed(row, tables, since, context)?))?;
                    if !batch.is_empty() {
                        return Ok(Some(batch));
                    }
                    context.check_interrupts()?;
                }
                finished.at_pace(pace, || recording.rest.next(input, tables, is_limited, finished))
            }
            (None | Some(Role::Plain | Role::Replays(..)), _) => {
                self.state.next(input, tables, is_limited, context)
            }
        }
    }
}
