//! The point to which ROLLBACK TO, an exception handler or the restart of a statement returns.
//!
//! | state | savepoint, exception block | restart |
//! | --- | --- | --- |
//! | writes, deferred checks, notifications, access mode, constraint timing, settings | undone | undone |
//! | DDL, LISTEN, cursors that were opened | undone | undone |
//! | row, table and transaction-level advisory locks | released | kept |
//! | notices, `currval`, the seed of `random()`, session-level advisory locks | kept | undone |
//!
//! New state of a session that a statement can change belongs in [`Mark`]. The thread that runs the
//! statement restores most of it; the [`SessionMark`] is restored by the session's task.

use std::sync::Arc;

use catalog::{Catalog, SystemContext};
use types::{SqlError, SqlResult};

use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::advisory_counts;
use crate::execution::routines::session_requests::Operation;
use crate::execution::session_cell::{DrawnValues, SessionCell};
use crate::transaction::state::{StateMark, TransactionState};
use crate::transaction::{Transaction, WritesMark};

/// The lengths of the lists that a transaction block keeps, and the memory of its temporary objects.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct BlockMark {
    pub drops: usize,
    pub listening: usize,
    pub temporary_bytes: usize,
}

/// The part of a [`Mark`] that only the session's task can restore.
#[derive(Clone)]
pub struct SessionMark {
    /// `None` if the transaction had no snapshot yet.
    pub catalog: Option<Arc<Catalog>>,
    pub block: BlockMark,
    pub cursor_uses: u64,
}

/// The state that is not transactional, which only a restart restores.
struct Effects {
    advisory_locks: advisory_counts::Mark,
    notices: usize,
    drawn: DrawnValues,
    descriptor_changes: u64,
    final_effects: u64,
}

pub struct Mark {
    /// `None` if the transaction had no snapshot yet.
    pub writes: Option<WritesMark>,
    pub state: StateMark,
    pub settings: usize,
    pub session: SessionMark,
    change_epoch: u64,
    /// Set in the mark of a restart.
    effects: Option<Effects>,
}

/// The error of a statement that would have to run again, but cannot be undone.
pub fn not_repeatable() -> SqlError {
    executor::locking::outdated().detail(
        "A row changed while the statement waited for it, and the statement cannot be run again.",
    )
}

impl Mark {
    /// `snapshot` is the transaction and its catalog, once a statement has started it.
    pub fn new(
        cell: &SessionCell,
        state: &TransactionState,
        snapshot: Option<(&Arc<Transaction>, &Arc<Catalog>)>,
        block: BlockMark,
    ) -> Mark {
        let catalog = snapshot.map(|(_, catalog)| Arc::clone(catalog));
        Mark {
            writes: snapshot.map(|(transaction, _)| transaction.mark()),
            state: state.mark(),
            settings: cell.setting_mark(),
            session: SessionMark { catalog, block, cursor_uses: cell.cursor_uses() },
            change_epoch: cell.change_epoch(),
            effects: None,
        }
    }

    /// The mark of a block with exception handlers.
    pub fn of(environment: &StatementEnvironment) -> Mark {
        let StatementEnvironment { session, transaction, catalog, block, .. } = environment;
        Mark::new(session, &transaction.state, Some((transaction, catalog)), *block)
    }

    pub fn for_restart(environment: &StatementEnvironment) -> Mark {
        let cell = &environment.session;
        let effects = Effects {
            advisory_locks: cell.advisory_counts.mark(),
            notices: cell.notices.mark(),
            drawn: cell.drawn_values(),
            descriptor_changes: cell.large_objects.changes(),
            final_effects: cell.final_effects(),
        };
        Mark { effects: Some(effects), ..Mark::of(environment) }
    }

    /// Whether a restart can undo what has happened since the mark. It cannot take back rows that were
    /// committed ahead, or some [effects of functions](super::effects).
    pub fn is_repeatable(&self, environment: &StatementEnvironment) -> bool {
        let cell = &environment.session;
        self.effects.as_ref().zip(self.writes).is_some_and(|(effects, writes)| {
            !environment.transaction.has_committed_ahead_since(writes)
                && cell.advisory_counts.taken_since(&effects.advisory_locks).is_some()
                && cell.large_objects.changes() == effects.descriptor_changes
                && cell.final_effects() == effects.final_effects
        })
    }

    /// Restores the transactional state, apart from the [`SessionMark`].
    pub fn undo(
        &self,
        cell: &SessionCell,
        state: &TransactionState,
        transaction: Option<&Arc<Transaction>>,
    ) {
        match self.writes.zip(transaction) {
            Some((writes, open)) if self.effects.is_some() => open.undo_for_restart(writes),
            Some((writes, open)) => open.roll_back_to(writes),
            None => {}
        }
        state.roll_back_to(self.state);
        cell.undo_settings(self.settings);
    }

    /// Returns to the mark from within a statement. If functions have run utility statements or used
    /// cursors since, the caller must have the session perform the returned operation.
    pub fn roll_back(&self, environment: &StatementEnvironment) -> SqlResult<Option<Operation>> {
        let (cell, transaction) = (&environment.session, &environment.transaction);
        if self.effects.is_some() && !self.is_repeatable(environment) {
            return Err(not_repeatable());
        }
        self.undo(cell, &transaction.state, Some(transaction));
        if let Some(Effects {
            advisory_locks,
            notices,
            drawn,
            descriptor_changes: _,
            final_effects: _,
        }) = &self.effects
        {
            for (key, is_shared) in
                cell.advisory_counts.taken_since(advisory_locks).iter().flatten()
            {
                environment.advisory_unlock(*key, *is_shared)?;
            }
            cell.notices.undo(*notices);
            cell.restore_drawn_values(drawn);
        }
        environment.usage.forget_touched();
        let is_changed = cell.change_epoch() != self.change_epoch
            || cell.cursor_uses() != self.session.cursor_uses;
        let is_restart = self.effects.is_some();
        Ok(is_changed.then(|| Operation::Restore { mark: self.session.clone(), is_restart }))
    }
}
