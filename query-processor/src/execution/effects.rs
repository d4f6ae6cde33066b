//! Applies the [effect](Effect) of a built-in function to the mechanisms that run a statement again.
//!
//! | effect | restart after a lock wait | restart at a hot key | automatic retry | for a row that is never fetched |
//! | --- | --- | --- | --- | --- |
//! | `None`, `Repeatable` | calls it again | calls it again | calls it again | allowed |
//! | `SessionLock` | undoes it | undoes it | none | COMMIT fails |
//! | `SessionUnlock` | 40001, unless the statement took the lock | none | none | COMMIT fails |
//! | `Descriptor` | 40001 | none | calls it again | allowed |
//! | `Final` | 40001 | none | none | COMMIT fails |
//!
//! Before any effect but `None`, the statement confirms the row locks that it has collected. The
//! [mark](super::mark) of a restart sees the changes of advisory locks and descriptors itself.

use functions::Effect;
use functions::tables::effect_of;
use types::{Datum, Row, SqlResult};

use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::collection;

/// Calls a function that returns one value. A result of `false` means that it has done nothing.
pub fn call(
    environment: &StatementEnvironment,
    (name, arguments): (&str, &[Datum]),
    run: impl FnOnce() -> SqlResult<Datum>,
) -> SqlResult<Datum> {
    let effect = begin(environment, name, arguments)?;
    let result = run();
    let has_acted = match &result {
        Ok(value) => !matches!(value, Datum::Bool(false)),
        Err(_) => effect != Effect::SessionLock,
    };
    if has_acted && record(environment, effect) {
        environment.transaction.state.early_writes.count_write();
    }
    result
}

/// Calls a function that returns rows. Without any, it has done nothing. PostgreSQL too computes all
/// of them before the first fetch.
pub fn call_set(
    environment: &StatementEnvironment,
    (name, arguments): (&str, &[Datum]),
    run: impl FnOnce() -> SqlResult<Vec<Row>>,
) -> SqlResult<Vec<Row>> {
    let effect = begin(environment, name, arguments)?;
    let result = run();
    if !result.as_ref().is_ok_and(Vec::is_empty) {
        record(environment, effect);
    }
    result
}

fn begin(environment: &StatementEnvironment, name: &str, arguments: &[Datum]) -> SqlResult<Effect> {
    let effect = match (effect_of(name), arguments.first()) {
        (Effect::None, _) | (Effect::FinalUnlessTransactional, Some(Datum::Bool(true))) => {
            return Ok(Effect::None);
        }
        (Effect::FinalUnlessTransactional, _) => Effect::Final,
        (effect, _) => effect,
    };
    collection::stop(environment)?;
    if effect == Effect::Final && environment.attempt.is_outdated() {
        // The statement is going to run again, which it still can.
        return Err(executor::locking::outdated());
    }
    let may_stop_at_hot_key = match effect {
        Effect::None | Effect::Repeatable | Effect::SessionLock => true,
        Effect::SessionUnlock
        | Effect::Descriptor
        | Effect::Final
        | Effect::FinalUnlessTransactional => false,
    };
    if !may_stop_at_hot_key {
        environment.transaction.do_not_wait();
    }
    Ok(effect)
}

/// Returns whether the effect outlasts the transaction and must not be repeated.
fn record(environment: &StatementEnvironment, effect: Effect) -> bool {
    let (may_retry, may_restart) = match effect {
        Effect::None | Effect::Repeatable | Effect::Descriptor => (true, true),
        Effect::SessionLock | Effect::SessionUnlock => (false, true),
        Effect::Final | Effect::FinalUnlessTransactional => (false, false),
    };
    if !may_retry {
        environment.session.set_may_retry(false);
    }
    if !may_restart {
        environment.session.count_final_effect();
    }
    !may_retry
}
