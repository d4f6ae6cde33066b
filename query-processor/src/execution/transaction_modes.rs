//! The rules for changing the isolation level and the access mode of an open transaction.

use types::{Severity, SqlError, SqlResult, sqlstate};

use crate::execution::session_cell::SessionCell;
use crate::settings::{Concurrency, ISOLATION_NOTICE, MODES, Settings};
use crate::transaction::Transaction;

/// In a read-only transaction, rejects a plan that writes to permanent tables. The plan is rejected
/// even if it would match no rows.
pub fn check_read_only(plan: &planner::plan::Statement) -> SqlResult<()> {
    use planner::plan::{Access, StatementKind};
    let writes =
        |used: &planner::plan::RelationUse| !matches!(used.access, Access::Select | Access::Lock);
    let mut written = plan.relations.iter().filter(|used| writes(used)).peekable();
    if written.peek().is_some() && written.all(|used| used.relation.is_temporary()) {
        return Ok(());
    }
    let written = plan.relations.iter().any(writes);
    let word = match plan.kind {
        StatementKind::Insert => "INSERT",
        StatementKind::Update => "UPDATE",
        StatementKind::Delete => "DELETE",
        StatementKind::Merge => "MERGE",
        StatementKind::Select if written => "SELECT",
        // Allow CALL: the procedure's writes are rejected when it attempts them.
        StatementKind::Select | StatementKind::Call => return Ok(()),
    };
    Err(crate::transaction::read_only_error(word))
}

pub fn isolation_set_too_late() -> SqlError {
    let message = "SET TRANSACTION ISOLATION LEVEL must be called before any query";
    SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message)
}

pub fn read_write_set_too_late() -> SqlError {
    let message = "transaction read-write mode must be set before any query";
    SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message)
}

/// Handles `set_config` or a function's SET clause. If `name` is one of the settings in [`MODES`], such as
/// `transaction_read_only`, the call fails when it is too late in the transaction to change that
/// setting. Returns whether `name` is in `MODES`.
pub fn change_transaction_mode(
    transaction: &Transaction,
    name: &str,
    value: &str,
) -> SqlResult<bool> {
    if name == "transaction_isolation" && transaction.differs_from_level(value) {
        return Err(isolation_set_too_late());
    }
    if name == "transaction_read_only" && value == "on" {
        transaction.state.set_read_only(true);
    } else if name == "transaction_read_only" && transaction.state.is_read_only() {
        return Err(read_write_set_too_late());
    }
    Ok(MODES.contains(&name))
}

/// Called when the client gives the setting `name` a canonical `value`. The first time that a
/// session asks optimistic mode for a level below REPEATABLE READ, it is told what it gets instead.
pub fn note_requested_isolation(cell: &SessionCell, name: &str, value: &str) {
    let is_due = |settings: &Settings| {
        settings.concurrency() == Concurrency::Optimistic
            && settings.shows(Severity::Notice)
            && !settings.values().contains_key(ISOLATION_NOTICE)
    };
    if matches!(name, "transaction_isolation" | "default_transaction_isolation")
        && matches!(value, "read committed" | "read uncommitted")
        && cell.with_settings(is_due)
    {
        let level = value.to_ascii_uppercase();
        let message = format!("a {level} transaction keeps one snapshot in optimistic mode");
        let notice = SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, message)
            .severity(Severity::Notice)
            .detail("Its statements do not see what others commit after its first query.")
            .hint(
                "Locking mode takes a snapshot for each statement. To turn it on, SET \
                 quorate.concurrency = locking, or start the nodes with --concurrency locking.",
            );
        cell.put_setting(ISOLATION_NOTICE, Some("sent".to_owned()));
        cell.notice_despite_retries(notice);
    }
}
