//! The ways in which Quorate may differ from PostgreSQL in an interleaving test without failing the
//! test. `docs/reference/postgres-differences.md` lists them.

use super::history::History;
use super::round::Waiter;
use super::schedule::{Schedule, Step};
use super::sessions::Status;

/// An SQL comment that marks a generated statement whose errors and lock waits can occur in any
/// order. The two servers need not stop at the same error or wait.
const ANY_ORDER: &str = "/* any order */";

/// A step on which the servers disagree.
pub struct Difference<'a> {
    pub step: &'a Step,
    pub postgres: &'a Status,
    pub quorate: &'a Status,
    pub schedule: &'a Schedule,
    pub history: &'a History,
    pub waiter: Option<&'a Waiter>,
}

impl Difference<'_> {
    pub fn is_accepted(&self) -> bool {
        self.is_order_of_checks()
            || self.is_lock_of_waiting_statement()
            || self.is_conflict_reported_without_wait()
            || self.is_wait_for_deferrable_key_or_exclusion()
            || self.is_repeated_parent_check()
            || self.is_wait_despite_skip_locked()
            || self.is_effect_of_restart()
            || self.is_privilege_changed_during_wait()
            || self.is_cursor_on_replaced_row()
    }

    /// Whether the difference between the servers may be explained by the order in which the
    /// statement visits its rows and checks its constraints. SQL does not specify that order.
    fn is_order_of_checks(&self) -> bool {
        let is_stopped = |status: &Status| {
            let is_data_error = |code: &str| code.starts_with("22") || code.starts_with("23");
            status.is_waiting() || status.sqlstate().is_some_and(is_data_error)
        };
        let one_waits = self.postgres.is_waiting() || self.quorate.is_waiting();
        self.step.sql.contains(ANY_ORDER)
            && ((is_stopped(self.postgres) && is_stopped(self.quorate))
                || (one_waits && self.hides_conflicts()))
    }

    /// Whether the difference may be caused by another session's waiting statement, which locked
    /// some rows before it began to wait. The two servers may have locked different rows, because
    /// SQL does not specify the order in which rows are visited.
    fn is_lock_of_waiting_statement(&self) -> bool {
        self.waiter.map(|waiter| waiter.step.session).is_some_and(|waiter| {
            waiter != self.step.session
                && (self.postgres.waits_for(waiter)
                    || self.quorate.waits_for(waiter)
                    || self.avoids_waits())
        })
    }

    /// Whether Quorate reported a key conflict at once where PostgreSQL waits. Quorate's search
    /// for referencing rows waits only for sessions that insert or delete them; PostgreSQL also
    /// waits for other writers of the row.
    fn is_conflict_reported_without_wait(&self) -> bool {
        let Status::Waiting(blockers) = self.postgres else { return false };
        let holds_row = |session: &usize| {
            let statements = &self.history.open[*session].statements;
            statements.contains("update")
                || (statements.contains("delete") && self.schedule.setup.contains("set null"))
        };
        blockers.iter().any(holds_row)
            && !self.quorate.is_waiting()
            && (self.hides_conflicts()
                || matches!(self.quorate.sqlstate(), Some("23505" | "23503")))
    }

    /// Whether either server may be waiting on a deferrable unique constraint or an exclusion
    /// constraint. The servers wait in different cases, because Quorate checks these constraints by
    /// locking a range of the index and comparing only committed rows.
    fn is_wait_for_deferrable_key_or_exclusion(&self) -> bool {
        let setup = &self.schedule.setup;
        (setup.contains("exclude using") || setup.contains("unique deferrable"))
            && (self.postgres.is_waiting() || self.quorate.is_waiting())
    }

    /// Whether the difference arises because PostgreSQL checks a foreign key a second time and
    /// waits. If a transaction updates a child row that it has already written, PostgreSQL locks
    /// the parent row again.
    fn is_repeated_parent_check(&self) -> bool {
        let is_stopped_in_postgres = self.postgres.is_waiting() || self.avoids_waits();
        let writes_twice = |session: usize| {
            let running = if session == self.step.session { self.step.sql.as_str() } else { "" };
            let statements = format!("{}{running}", self.history.open[session].statements);
            statements.rsplit_once("update child").is_some_and(|(before, _)| {
                ["into child", "update child", "update parent"]
                    .iter()
                    .any(|one| before.contains(one))
            })
        };
        is_stopped_in_postgres
            && !self.quorate.is_waiting()
            && (0..self.history.open.len()).any(writes_twice)
    }

    /// Whether PostgreSQL waits despite SKIP LOCKED or NOWAIT. In PostgreSQL, FOR KEY SHARE waits
    /// for the locks on a row's newer versions even with those options.
    fn is_wait_despite_skip_locked(&self) -> bool {
        self.has("key share") && self.avoids_waits() && self.postgres.is_waiting()
    }

    /// Whether only PostgreSQL reported a division by zero after a lock wait. Quorate restarts a
    /// statement after a wait, so it evaluates no expression on the outdated rows.
    fn is_effect_of_restart(&self) -> bool {
        self.own_wait().is_some()
            && self.postgres.sqlstate() == Some("22012")
            && self.quorate.sqlstate().is_none()
    }

    /// Whether a GRANT or REVOKE committed while the statement waited. The servers can then see
    /// different privileges. Quorate reads privileges when a client's statement starts or restarts.
    /// PostgreSQL also reads them for each statement inside a `DO` block.
    fn is_privilege_changed_during_wait(&self) -> bool {
        let is_change = |sql: &String| sql.starts_with("grant ") || sql.starts_with("revoke ");
        [self.postgres, self.quorate].iter().any(|status| status.sqlstate() == Some("42501"))
            && self.own_wait().is_some_and(|waiter| {
                self.history.commits[waiter.commits_before..].iter().any(is_change)
            })
    }

    /// Whether a cursor's row may have been replaced since DECLARE. Quorate's `WHERE CURRENT OF`
    /// finds the row by its primary key, so it may find another row than PostgreSQL does.
    fn is_cursor_on_replaced_row(&self) -> bool {
        let since = self.history.open[self.step.session].commits_before_cursor;
        self.has("current of")
            && self.history.commits[since..].iter().any(|statements| replaces_rows(statements))
    }

    fn own_wait(&self) -> Option<&Waiter> {
        self.waiter.filter(|waiter| waiter.step.session == self.step.session)
    }

    fn hides_conflicts(&self) -> bool {
        self.has("do nothing") || self.has("exception when")
    }

    fn avoids_waits(&self) -> bool {
        self.has("nowait") || self.has("skip locked")
    }

    fn has(&self, text: &str) -> bool {
        self.step.sql.contains(text)
    }
}

/// Whether these statements may have changed a row's primary key, or deleted a row and inserted
/// another with its key.
pub fn replaces_rows(statements: &str) -> bool {
    let inserts = statements.split("insert into ").skip(1).any(|rest| !rest.starts_with("filler"));
    statements.contains("set id") || (inserts && statements.contains("delete from"))
}

/// Whether these statements inserted into the table that a subquery of the `waiting` statement reads.
/// Quorate sees such rows if it runs the statement again.
pub fn adds_rows_to_subquery(statements: &str, waiting: &str) -> bool {
    waiting.contains("(select v from rate") && statements.contains("insert into rate")
}
