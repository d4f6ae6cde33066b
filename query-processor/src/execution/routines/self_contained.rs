//! Decides whether a write that fires triggers may run on its connection's thread.
//!
//! It may if the triggers never wait and never need the session, whichever branch they take. Proving
//! that plans all their statements, so it is done only for a table that is written often. The answer
//! is cached like a compiled function: for one catalog, role and set of planner settings.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use catalog::triggers::ROW;
use catalog::{Relation, UserTypeKind};
use executor::modify::triggers::{Event, Firing};
use executor::spill::RowBuffer;
use limits::shared::Publish;
use planner::CatalogView;
use planner::plan::{Operator, Statement};
use protocol::threshold::Threshold;
use types::{Row, SqlResult, oid};

use crate::errors::guarded;
use crate::execution::environment::StatementEnvironment;
use crate::execution::plan_cache;
use crate::execution::routines::triggers;

/// The number of statements that write a table before its triggers are examined.
const STATEMENTS_BEFORE_PROOF: Threshold = Threshold::new(64, 1..=4);

#[derive(Default)]
struct Proof {
    statements: AtomicUsize,
    holds: OnceLock<bool>,
}

/// Whether `plan` fires triggers, and yet never waits or sends a request to the session.
pub fn fires_self_contained_triggers(environment: &StatementEnvironment, plan: &Statement) -> bool {
    let (target, events): (_, &[Event]) = match &plan.root.operator {
        Operator::Insert(insert) if insert.on_conflict.is_none() => {
            (&insert.target, &[Event::Insert])
        }
        Operator::Insert(insert) => (&insert.target, &[Event::Insert, Event::Update]),
        Operator::Update(update) => (&update.target, &[Event::Update]),
        Operator::Delete(delete) => (&delete.target, &[Event::Delete]),
        _ => return false,
    };
    // A function's statement waits for locks on its own thread. After an advisory lock, it may ask
    // the session for a newer catalog.
    let (table, transaction) = (&target.relation, &environment.transaction);
    if table.triggers.is_empty()
        || transaction.is_locking()
        || transaction.lock_horizon.is_pending()
    {
        return false;
    }
    let decide =
        || Ok(is_proven(environment, table, events)? && plan.is_self_contained_without_triggers());
    guarded(decide).unwrap_or(false)
}

fn is_proven(
    environment: &StatementEnvironment,
    table: &Arc<Relation>,
    events: &[Event],
) -> SqlResult<bool> {
    let bits = events.iter().fold(0, |bits, event| bits | event.bit());
    let proof = plan_cache::derived(environment, table.oid, &[bits.unsigned_abs().into()], || {
        // Reading the setting here makes the cache entry depend on it.
        let setting = environment.planner_setting("quorate.run_as_owner");
        let holds = if setting.as_deref() == Some("on") { false.into() } else { OnceLock::new() };
        Ok(Proof { holds, ..Proof::default() })
    })?;
    if let Some(holds) = proof.holds.get() {
        return Ok(*holds);
    }
    // Exactly one statement makes the proof, and the others do not wait for it.
    if proof.statements.fetch_add(1, Ordering::Relaxed) != STATEMENTS_BEFORE_PROOF.get() {
        return Ok(false);
    }
    // Planning may evaluate an immutable function for a branch that never runs.
    let notices = environment.session.notices.mark();
    let holds = guarded(|| prove(environment, table, events)).unwrap_or(false);
    environment.session.notices.undo(notices);
    Ok(*proof.holds.get_or_publish(|| holds))
}

fn prove(
    environment: &StatementEnvironment,
    table: &Arc<Relation>,
    events: &[Event],
) -> SqlResult<bool> {
    // An assignment runs casts and the checks of domains, which are in no plan.
    let catalog = &environment.catalog;
    let is_plain = |ty| {
        ty < oid::FIRST_USER_OID
            || catalog.user_type(ty).is_some_and(|ty| matches!(ty.kind, UserTypeKind::Enum(_)))
    };
    if catalog.casts().next().is_some()
        || !table.live_columns().all(|column| is_plain(column.type_oid))
        || catalog.relation(table.oid).is_none_or(|current| current != table)
    {
        return Ok(false);
    }
    let row = Row::new();
    for &event in events {
        for trigger in table.triggers.iter().filter(|trigger| trigger.kind & event.bit() != 0) {
            let row = (trigger.kind & ROW != 0).then_some(&row);
            let firing = Firing {
                relation: table,
                trigger,
                event,
                columns: &[],
                old: row.filter(|_| event != Event::Insert),
                new: row.filter(|_| event != Event::Delete),
                old_rows: Some(Arc::new(RowBuffer::detached(environment))),
                new_rows: Some(Arc::new(RowBuffer::detached(environment))),
            };
            if !triggers::is_self_contained(environment, &firing)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
