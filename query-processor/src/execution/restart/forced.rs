//! Fault injection: restarts each statement once after it has run, to show that the undo is complete.
//!
//! In a debug build, `QUORATE_FORCE_RESTART` names the reason. It applies wherever the reason can
//! occur: `hot-key` to the writes of optimistic transactions, and the others to the statements that take
//! row locks in locking mode. Sequences are set back too, so that a test sees the same values.

use std::sync::LazyLock;

use locks::Mode;
use parking_lot::Mutex;
use planner::plan::{Statement, StatementKind};
use protocol::key::{OUTCOME_TABLE, PRIMARY_INDEX, prefix};
use types::Oid;

use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::attempt::Awaited;
use crate::execution::locking::tables::Changes;
use crate::execution::mark::Mark;
use crate::execution::restart::Restart;
use crate::execution::sequences::set_sequence_value;

/// Each level of nested statements doubles the work, so deeper ones are not restarted.
const MAXIMUM_DEPTH: usize = 2;

static REASON: LazyLock<Option<String>> =
    LazyLock::new(|| std::env::var("QUORATE_FORCE_RESTART").ok());

fn reason() -> Option<Restart> {
    if !cfg!(debug_assertions) {
        return None;
    }
    Some(match REASON.as_deref()? {
        "outdated" => Restart::Outdated,
        "wait" => Restart::WaitFor(Vec::new(), Mode::KeyWrite, Awaited::Keys),
        "row-by-row" => Restart::RowByRow,
        "tables" => Restart::TablesChanged(Changes::Rows),
        // No row has this key.
        "hot-key" => Restart::HotKey(prefix(OUTCOME_TABLE, PRIMARY_INDEX).to_vec().into()),
        other => panic!("QUORATE_FORCE_RESTART={other} names no reason"),
    })
}

pub fn has_hot_keys() -> bool {
    matches!(reason(), Some(Restart::HotKey(_)))
}

/// The sequence values that a session's transaction has drawn, if restarts are forced.
#[derive(Default)]
pub struct Draws(Mutex<Vec<(Oid, i64)>>);

impl Draws {
    pub fn note(&self, sequence: Oid, value: i64) {
        if reason().is_some() {
            self.0.lock().push((sequence, value));
        }
    }

    pub fn clear(&self) {
        if reason().is_some() {
            self.0.lock().clear();
        }
    }
}

/// The restart that is due at the end of an execution.
pub struct Forced {
    reason: Restart,
    draws: usize,
}

impl Forced {
    pub fn begin(environment: &StatementEnvironment, plan: &Statement) -> Option<Forced> {
        let reason = reason()?;
        let can_occur = matches!(reason, Restart::HotKey(_))
            != environment.transaction.is_locking()
            && plan.kind != StatementKind::Call
            && environment.calls.routine_depth() as usize <= MAXIMUM_DEPTH;
        can_occur.then(|| Forced { reason, draws: environment.session.forced_draws.0.lock().len() })
    }

    /// `is_complete` tells whether the execution has visited all its rows.
    pub fn restart(self, environment: &StatementEnvironment, mark: &Mark, is_complete: bool) {
        if environment.attempt.is_outdated() || !mark.is_repeatable(environment) {
            return;
        }
        if !is_complete {
            environment.attempt.forget();
        }
        environment.attempt.restart(self.reason);
        let draws = environment.session.forced_draws.0.lock().split_off(self.draws);
        for (sequence, value) in draws.into_iter().rev() {
            // This fails for a sequence that the statement has created, and the undo drops.
            let _ = set_sequence_value(environment, sequence, value, false);
        }
    }
}
