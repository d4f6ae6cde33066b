//! Statements that a function or trigger runs in the middle of another statement.
//!
//! A nested statement sees what the outer statement has written so far, so it begins a new step
//! (like PostgreSQL's command id). When the outer statement resumes, it must still read the rows as
//! they were at its own first step. It must also know which rows it has changed itself. These are
//! the rows written since that step at its own nesting depth. A `Frame` keeps this state for each
//! statement.
//!
//! For example, `UPDATE t … FROM u` matches one row of `t` twice, and a trigger writes an audit row
//! between the two matches. Without its frame, the UPDATE would not know that it has already
//! changed the row. It would update the old version of the row again, and the index entries written
//! by the first update would be left behind.

use std::sync::Arc;

use types::{Oid, SqlResult};

use super::Transaction;
use crate::write_set::Step;

#[derive(Default)]
struct Frame {
    /// The step (like PostgreSQL's command id) at which the statement began.
    start: Step,
    /// The tables that the statement writes to.
    targets: Vec<Oid>,
    /// The statement updates or deletes rows.
    changes_rows: bool,
}

/// The running statement and its suspended callers.
#[derive(Default)]
pub(super) struct Frames {
    running: Frame,
    suspended: Vec<Frame>,
}

impl Frames {
    pub fn depth(&self) -> u32 {
        self.suspended.len() as u32
    }

    /// The step (like PostgreSQL's command id) at which the running statement began.
    pub fn start(&self) -> Step {
        self.running.start
    }

    pub fn note_row_change(&mut self) {
        self.running.changes_rows = true;
    }

    pub fn changes_rows(&self) -> bool {
        self.running.changes_rows
    }

    /// Resets the state of the running statement when it ends. `next` is the first step (like
    /// PostgreSQL's command id) of the next statement at this nesting depth.
    pub fn end_statement(&mut self, next: Step) {
        self.running.targets.clear();
        self.running.changes_rows = false;
        self.running.start = next;
    }
}

/// A guard that keeps a statement suspended while a nested statement runs. Dropping the guard
/// resumes the outer statement.
pub struct Suspension {
    transaction: Arc<Transaction>,
}

impl Suspension {
    pub fn is_in(&self, transaction: &Arc<Transaction>) -> bool {
        Arc::ptr_eq(&self.transaction, transaction)
    }
}

impl Drop for Suspension {
    fn drop(&mut self) {
        // Finish the nested statement even if it failed. After an error the caller rolls its
        // effects back anyway.
        self.transaction.finish_statement();
        let frames = &mut self.transaction.inner.lock().frames;
        if let Some(caller) = frames.suspended.pop() {
            frames.running = caller;
        }
    }
}

impl Transaction {
    /// Suspends the running statement while a function or trigger runs nested statements. From then
    /// on, the suspended statement never waits in the row lock queue of a contended key. To wait
    /// there, the statement would have to be undone and run again, together with its nested
    /// statements.
    pub fn suspend_statement(self: &Arc<Self>) -> Suspension {
        let mut inner = self.inner.lock();
        inner.hot_keys = None;
        inner.flush_statement();
        let nested = Frame { start: inner.step, ..Frame::default() };
        let caller = std::mem::replace(&mut inner.frames.running, nested);
        inner.frames.suspended.push(caller);
        Suspension { transaction: Arc::clone(self) }
    }

    pub fn written_by_nested_statement(&self, key: &[u8]) -> bool {
        let mut inner = self.inner.lock();
        let own = inner.frames.depth();
        // Fast path: starting a nested statement increments `step`, so if `step` is unchanged since
        // this statement began, there was no nested statement.
        let start = inner.frames.start();
        inner.step > start && inner.written_since(&*self.storage, key, start, |depth| depth > own)
    }

    /// The step that the next write belongs to.
    pub fn current_step(&self) -> Step {
        self.inner.lock().step
    }

    /// Whether the row at `key` was updated or deleted in step `since` or later. Without `since`, the
    /// writes that the running statement does not see count. Only new rows are committed ahead, so
    /// the write set decides.
    pub fn has_changed(&self, key: &[u8], since: Option<Step>) -> SqlResult<bool> {
        let inner = self.inner.lock();
        inner.writes.was_written(key, since.unwrap_or(inner.frames.start()), |_| true)
    }

    /// Lets the running statement see what its nested statements have written so far. It must not have
    /// written a row itself.
    pub fn begin_after_nested_statements(&self) {
        let mut inner = self.inner.lock();
        inner.frames.running.start = inner.step;
    }

    pub fn note_target(&self, table: Oid) {
        let targets = &mut self.inner.lock().frames.running.targets;
        if !targets.contains(&table) {
            targets.push(table);
        }
    }

    /// The target tables of the statements that are suspended while a function or trigger runs.
    /// Those statements will write to these tables again when they resume.
    pub fn suspended_targets(&self) -> Vec<Oid> {
        self.inner.lock().frames.suspended.iter().flat_map(|frame| frame.targets.clone()).collect()
    }
}
