//! Runs a [speculative plan](planner::plan::Statement::speculative). No row is returned until the plan
//! has finished, so the ordinary plan can still take its place.

use std::collections::VecDeque;

use types::SqlResult;

use crate::batch::Batch;
use crate::context::Context;
use crate::memory::Reservation;
use crate::node::{BATCH_ROWS, Node};

const RESULT_BYTES_MAX: usize = 16 << 20;

/// The prefixes of the SQLSTATEs that depend on which rows a plan computes: errors of values, among them
/// 0A000 for a cast of NaN to an integer, and limits on memory, temporary files and sizes.
const PLAN_ERRORS: [&str; 7] = ["0A", "21", "22", "23", "53200", "53400", "54"];

pub struct Rows {
    pub batches: VecDeque<Batch>,
    memory: Reservation,
}

/// Returns `None` if the plan fails in a way that the ordinary one may not, or if its result is too large.
pub fn run(context: &Context) -> SqlResult<Option<Rows>> {
    let notices = context.env().notice_count();
    let rows = match limits::catch(|| collect(context)) {
        Err(error) if PLAN_ERRORS.iter().any(|code| error.sqlstate().starts_with(code)) => None,
        outcome => outcome?,
    };
    if rows.is_none() {
        context.env().truncate_notices(notices);
    }
    Ok(rows)
}

fn collect(context: &Context) -> SqlResult<Option<Rows>> {
    let plan = &context.statement().root;
    let mut node = Node::new(plan);
    let mut rows = Rows { batches: VecDeque::new(), memory: Reservation::new(context.memory()) };
    while let Some(batch) = node.next(plan, context)? {
        rows.memory.grow(batch.size_bytes());
        if rows.memory.bytes() > RESULT_BYTES_MAX || rows.memory.should_spill() {
            return Ok(None);
        }
        // A batch with few rows may have room for many more, which is not counted.
        match rows.batches.back_mut() {
            Some(last) if last.len() + batch.len() <= BATCH_ROWS.get() => {
                batch.into_iter().move_into(last, BATCH_ROWS.get());
            }
            _ => rows.batches.push_back(batch),
        }
    }
    Ok(Some(rows))
}
