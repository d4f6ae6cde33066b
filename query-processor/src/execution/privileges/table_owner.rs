//! Evaluates the expressions in a table's definition with the privileges of the table's owner.
//!
//! The owner chooses the functions in indexes, constraints and materialized views. When a superuser
//! maintains the table, these functions must not gain the superuser's privileges, either directly
//! or through settings and temporary objects that they leave in the session.

use std::cell::Cell;
use std::sync::Arc;

use catalog::Relation;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::privileges::run_as_owner::with_usual_path;
use crate::transaction::Transaction;

/// Runs `work` as the relation's owner. If the owner is not the current role, `work` runs as a
/// security-restricted operation, as in PostgreSQL. Any settings that it changes are restored
/// afterwards. It fails if it creates or changes temporary objects, or queues deferred triggers.
pub fn as_owner<T>(
    environment: &Arc<StatementEnvironment>,
    relation: &Relation,
    work: impl FnOnce(&Arc<StatementEnvironment>) -> SqlResult<T>,
) -> SqlResult<T> {
    if relation.owner == environment.role.oid() {
        return work(environment);
    }
    with_usual_path(environment, || as_role(environment, relation.owner, work))
}

/// Runs `work` as `role`, in a security-restricted operation.
pub(super) fn as_role<T>(
    environment: &StatementEnvironment,
    role: Oid,
    work: impl FnOnce(&Arc<StatementEnvironment>) -> SqlResult<T>,
) -> SqlResult<T> {
    let mut owner = environment.for_routine(Some(role));
    owner.inherit_view(environment);
    owner.modes.set_may_flush(environment.modes.may_flush());
    let owner = Arc::new(owner);
    let (settings, triggers) =
        (environment.session.setting_mark(), deferred_triggers(&environment.transaction));
    let result = work(&owner);
    environment.session.undo_settings(settings);
    let result = result?;
    if !owner.again().catalog.temporary_objects().eq(owner.catalog.temporary_objects()) {
        return Err(restricted("create temporary objects"));
    }
    if deferred_triggers(&environment.transaction) != triggers {
        return Err(restricted("fire deferred trigger"));
    }
    Ok(result)
}

fn deferred_triggers(transaction: &Transaction) -> usize {
    let count = Cell::new(0);
    transaction.take_deferred(|check| {
        count.set(count.get() + usize::from(check.trigger.is_some()));
        false
    });
    count.get()
}

fn restricted(action: &str) -> SqlError {
    let message = format!("cannot {action} within security-restricted operation");
    SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message)
}
