//! Chooses the mode in which an update locks its rows.
//!
//! A unique check waits for a row that is locked with [`Mode::NoKeyWrite`], and in PostgreSQL only for one
//! that has been written. An update that may itself wait between the lock and the write could therefore
//! deadlock. It takes [`Mode::NoKeyUpdate`], and calls [`note_updated`] afterwards.

use bytes::Bytes;
use catalog::Relation;
use planner::expression::Expr;
use planner::plan::{ConflictAction, Insert, Target};
use planner::walk::has_effects;
use types::SqlResult;

use super::triggers::Event;
use crate::Environment;
use crate::inspect::mark_columns;
use crate::locking::{self, Mode};

/// The mode for a row that is updated directly after it is locked.
pub(super) fn for_row(
    env: &dyn Environment,
    target: &Target,
    assignments: &[(usize, Expr)],
) -> Mode {
    if locking::for_writes(env).is_none() {
        return Mode::NoKeyWrite;
    }
    let has_trigger = |table: &Relation| {
        table.triggers.iter().any(|trigger| trigger.is_for(Event::Update.bit(), true, true))
    };
    let has_child_trigger = match &target.partitions {
        Some(partitions) => partitions.leaves.iter().any(|leaf| has_trigger(leaf)),
        None => target.relation.has_children(),
    };
    let may_wait = has_child_trigger
        || has_trigger(&target.relation)
        || assignments.iter().any(|(_, value)| has_effects(value));
    if may_wait { Mode::NoKeyUpdate } else { Mode::NoKeyWrite }
}

/// The mode for the conflicting row of ON CONFLICT DO UPDATE. A condition may leave it unchanged.
pub(super) fn for_upsert(env: &dyn Environment, insert: &Insert) -> Mode {
    match insert.on_conflict.as_ref().map(|one| &one.action) {
        Some(ConflictAction::Update { assignments, condition: None }) => {
            for_row(env, &insert.target, assignments)
        }
        Some(ConflictAction::Update { condition: Some(_), .. } | ConflictAction::Nothing)
        | None => Mode::NoKeyUpdate,
    }
}

/// Whether the update of one row may wait for a unique value, while later rows of its batch are locked.
pub(super) fn assigns_key(target: &Target, assignments: &[(usize, Expr)]) -> bool {
    let mut is_key = vec![false; target.relation.columns.len()];
    let unique = target.indexes.iter().filter(|one| one.index.unique);
    for index in unique.chain(target.exclusions.iter().map(|one| &one.keys)) {
        index.keys.iter().chain(&index.predicate).for_each(|key| mark_columns(key, &mut is_key));
    }
    assignments.iter().chain(&target.generated).any(|(column, _)| is_key[*column])
}

/// Makes unique checks wait for the rows `keys`, which were locked in `mode` and have been updated.
pub(super) fn note_updated(env: &dyn Environment, keys: &[Bytes], mode: Mode) -> SqlResult<()> {
    let locks = locking::for_writes(env).filter(|_| mode == Mode::NoKeyUpdate);
    locks.map_or(Ok(()), |locks| locks.note_updated(keys))
}
