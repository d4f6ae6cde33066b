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
//! What lies below a LockRows node therefore runs once. The query's own select list is usually
//! [left to the fetches](SelectList). A node that may depend on an outer row is not recorded. It runs
//! again on the same snapshot, and finds its rows locked.
//!
//! A query with SKIP LOCKED or a volatile condition [has no lock pass](crate::lock_at_fetch).

use std::cell::{Cell, RefCell};

use planner::expression::Expr;
use planner::plan::{LockTarget, Operator, Plan, Statement};
use planner::walk::{has_effects, has_subplan};
use types::{Datum, SqlResult};

use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::early_rows::{WriteWatch, note_locked};
use crate::evaluate::evaluate;
use crate::inspect::is_pure;
use crate::keys::FastMap;
use crate::lock_at_fetch::{self, LatestRows, recheck_of};
use crate::locking;
use crate::node::{BATCH_ROWS, Node};
use crate::operators::lock_rows::{LockRowsState, is_changed};
use crate::spill::{BufferCursor, RowBuffer};

/// Whether the statement is a locking query that can run twice without calling a volatile function
/// twice. With `makes_calls`, the lock pass must also make all calls of user-defined functions.
pub(crate) fn is_possible(statement: &Statement, makes_calls: bool) -> bool {
    statement.has_locking_clause()
        && (!statement.effects.calls_volatile_below_output || main_lock(statement).is_some())
        && (!makes_calls || makes_all_calls(statement))
}

/// Whether no user-defined function is called above the locking clause.
fn makes_all_calls(statement: &Statement) -> bool {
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

/// A select list that lies below its LockRows node, and is computed only for the rows that are fetched.
/// The node records the input rows of that projection.
struct SelectList {
    /// The tables to lock, with their key columns in those rows.
    tables: Vec<LockTarget>,
}

impl SelectList {
    /// The select list below `lock`, if it is not pure and the lock pass does not need its values.
    fn below(lock: &Plan, statement: &Statement) -> Option<SelectList> {
        let is_column = |value: &Expr| matches!(value, Expr::Column { .. });
        let mut plan = locking_part(statement);
        while !std::ptr::eq(plan, lock) {
            plan = match &plan.operator {
                Operator::Limit { input, with_ties: None, .. } => input,
                Operator::Project { input, expressions } if expressions.iter().all(is_column) => {
                    input
                }
                // Any other node may read the values.
                _ => return None,
            };
        }
        let Operator::LockRows { input, tables, .. } = &lock.operator else { return None };
        let (_, values) = projection(input)?;
        let locks_more = |value| has_subplan(value) && may_lock(statement, value);
        if values.iter().all(is_pure) || values.iter().any(locks_more) {
            return None;
        }
        let in_input = |table: &LockTarget| {
            let Expr::Column { index, .. } = values.get(table.key_column)? else { return None };
            Some(LockTarget { key_column: *index, ..table.clone() })
        };
        Some(SelectList { tables: tables.iter().map(in_input).collect::<Option<_>>()? })
    }
}

fn projection(plan: &Plan) -> Option<(&Plan, &[Expr])> {
    let Operator::Project { input, expressions } = &plan.operator else { return None };
    Some((input, expressions))
}

/// The rows that a LockRows node has returned in the lock pass, and its state after them.
struct Recording {
    rows: RowBuffer,
    rest: LockRowsState,
    select_list: Option<SelectList>,
}

impl Recording {
    fn new(lock: &Plan, input: &Plan, state: LockRowsState, context: &Context) -> Recording {
        let select_list =
            SelectList::below(lock, context.statement()).filter(|_| !context.lock_pass.makes_calls);
        let rest = match select_list.as_ref().and(projection(input)) {
            Some((below, _)) => state.for_input(below),
            None => state,
        };
        Recording { rows: RowBuffer::new(context), rest, select_list }
    }

    /// Locks the next rows of the input.
    fn lock_next(
        &mut self,
        (input, tables): (&Plan, &[LockTarget]),
        is_limited: bool,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        match self.select_list.as_ref().zip(projection(input)) {
            Some((list, (below, _))) => self.rest.next(below, &list.tables, is_limited, context),
            None => self.rest.next(input, tables, is_limited, context),
        }
    }

    /// The node's result for rows of [`Recording::lock_next`]. `compute` gives a value of the select list.
    fn output(
        &self,
        rows: Batch,
        input: &Plan,
        compute: impl Fn(&Expr, &[Datum]) -> SqlResult<Datum>,
    ) -> SqlResult<Batch> {
        let Some((_, values)) = self.select_list.as_ref().and(projection(input)) else {
            return Ok(rows);
        };
        let mut output = Batch::new();
        for row in &rows {
            output.push(values.iter().map(|value| compute(value, row)).collect::<SqlResult<_>>()?);
        }
        Ok(output)
    }
}

/// What a [`Context`] knows of the lock pass.
#[derive(Default)]
pub(crate) struct LockPass {
    is_running: Cell<bool>,
    /// Whether the lock pass must make all calls of user-defined functions.
    makes_calls: bool,
    /// By the address of the plan node. A node takes its recording out while it uses it.
    recordings: RefCell<FastMap<usize, Box<Recording>>>,
    /// The context of the finished lock pass, and the transaction's step at its end.
    finished: Option<(Box<Context>, u64)>,
}

/// Runs the lock pass in `context`, and then replaces that with the context for the fetches.
pub(crate) fn run(
    context: &mut Context,
    makes_calls: bool,
    watch: &mut WriteWatch,
) -> SqlResult<()> {
    context.lock_pass.makes_calls = makes_calls;
    let plan = locking_part(context.statement());
    context.lock_pass.is_running.set(true);
    let mut node = Node::new(plan);
    while watch.count(node.next(plan, context)?.as_ref(), context) {}
    context.lock_pass.is_running.set(false);
    for recording in context.lock_pass.recordings.get_mut().values_mut() {
        recording.rows.finish()?;
        recording.rest.end_candidates();
        recording.rest.returns_changed = recording.select_list.is_some();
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
    /// Set if a row that another transaction has changed is tested again, instead of a restart.
    latest: Option<LatestRows>,
}

enum Role {
    Plain,
    Records,
    Replays(Box<Recording>, BufferCursor),
}

impl LockRowsNode {
    pub fn new(input: &Plan) -> LockRowsNode {
        LockRowsNode { state: LockRowsState::new(input), role: None, latest: None }
    }

    fn begin(&mut self, plan: &Plan, input: &Plan, context: &Context) -> Role {
        let (pass, address) = (&context.lock_pass, std::ptr::from_ref(plan) as usize);
        if let Some((finished, _)) = &pass.finished {
            let recording = finished.lock_pass.recordings.borrow_mut().remove(&address);
            return recording
                .map_or(Role::Plain, |one| Role::Replays(one, BufferCursor::default()));
        }
        let statement = context.statement();
        if !pass.is_running.get()
            && let Some(locks) = locking::for_writes(context.env())
            && lock_at_fetch::locks_at_fetch(statement)
        {
            self.state.lock_at_fetch(locks);
            self.latest = locks.reads_latest().then(LatestRows::default);
        }
        let is_uncorrelated = || {
            statement.exec_parameters == 0 && context.working_tables.borrow().is_empty()
                || main_lock(statement).is_some_and(|main| std::ptr::eq(main, plan))
        };
        if !(pass.is_running.get() && is_uncorrelated()) {
            return Role::Plain;
        }
        let state = std::mem::replace(&mut self.state, LockRowsState::new(input));
        let recording = Box::new(Recording::new(plan, input, state, context));
        pass.recordings.borrow_mut().insert(address, recording);
        Role::Records
    }

    fn next_unrecorded(
        &mut self,
        (plan, input): (&Plan, &Plan),
        tables: &[LockTarget],
        is_limited: bool,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        while let Some(mut rows) = self.state.next(input, tables, is_limited, context)? {
            if let Some(latest) = &mut self.latest {
                rows = latest.replace(rows, tables, recheck_of(plan), context)?;
            }
            if !rows.is_empty() {
                return Ok(Some(rows));
            }
        }
        Ok(None)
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
                let batch = recording.lock_next((input, tables), is_limited, context)?;
                if pass.is_running.get() {
                    let mut rows = batch.iter().flatten();
                    rows.try_for_each(|row| recording.rows.push(context, row.to_vec()))?;
                }
                let output =
                    batch.map(|rows| recording.output(rows, input, |_, _| Ok(Datum::Null)));
                pass.recordings.borrow_mut().insert(address, recording);
                output.transpose()
            }
            (Some(Role::Replays(recording, cursor)), Some((finished, step))) => {
                let pace = context.pace();
                let size = pace.batch_rows(BATCH_ROWS.get());
                let compute = |value: &Expr, row: &[Datum]| evaluate(value, row, &context.scope());
                loop {
                    let mut rows = recording.rows.read(cursor, size)?;
                    let since = rows.is_some().then_some(*step);
                    if rows.is_none() {
                        let resume = || recording.lock_next((input, tables), is_limited, finished);
                        rows = finished.at_pace(pace, resume)?;
                    }
                    let Some(rows) = rows else { return Ok(None) };
                    let mut batch = recording.output(rows, input, compute)?;
                    batch.retain(|row| Ok(!is_changed(row, tables, since, context)?))?;
                    if !batch.is_empty() {
                        return Ok(Some(batch));
                    }
                    context.check_interrupts()?;
                }
            }
            (None | Some(Role::Plain | Role::Replays(..)), _) => {
                let batch = self.next_unrecorded((plan, input), tables, is_limited, context)?;
                batch.iter().try_for_each(|rows| note_locked(rows, tables, context))?;
                Ok(batch)
            }
        }
    }
}
