//! A scenario in which transactions outlast the adjudicators' history, so that only revalidation
//! can find their conflicts.
//!
//! Checks: I1

use std::time::Duration;

use protocol::transaction::{ConflictClass, Gap, Outcome, Refusal, SchemaUse};
use tokio::time::sleep;

use super::Change::{Delete, Insert, Lock, Update};
use super::{Script, TABLE, large, run};
use crate::clock::SECOND;
use crate::fibers::block_on;
use crate::large::session::Open;
use crate::large::work::{self, EXCLUSION};
use crate::world::scenarios::{Scenario, Step};

pub const FORGOTTEN_CONFLICTS: Scenario =
    Scenario::new("forgotten-conflicts", |world| run(world, forgotten_conflicts)).with(|plan| {
        large(plan);
        plan.config.history_age_nanos = SECOND;
    });

/// Begins a transaction that adds the entry `indexed` to an empty exclusion index.
fn exclusion_entry(script: &Script, indexed: u32) -> Step<Open> {
    let mut open = script.small(&[])?;
    let floor = work::key(EXCLUSION, 0);
    open.intent.gaps.push(Gap { floor, range: work::rows(EXCLUSION, 0, indexed + 1) });
    open.intent.claims.push(work::exclusion_entry(indexed, open.number));
    open.intent.schema.push(SchemaUse::Rows(EXCLUSION));
    Ok(open)
}

/// Each of the `losers` conflicts with one later commit, by a rule of its own.
fn forgotten_conflicts(script: &mut Script) -> Step {
    script.write(&[Insert(1), Insert(3), Insert(5)])?;
    let mut range_reader = script.small(&[Insert(21)])?;
    range_reader.intent.ranges.push(work::rows(TABLE, 7, 9));
    let losers = [
        script.small(&[Update(1)])?,
        script.small(&[Lock(3, ConflictClass::KeyShare), Insert(23)])?,
        script.small(&[Update(5)])?,
        range_reader,
        exclusion_entry(script, 3)?,
    ];
    script.write(&[Update(1), Delete(3), Lock(5, ConflictClass::Exclusive), Insert(7)])?;
    script.commit(&exclusion_entry(script, 2)?)?;
    attempt_late(script, &losers);

    let mut ddl = script.small(&[])?;
    ddl.intent.schema.push(SchemaUse::DefinitionAndRows(TABLE));
    script.write(&[Insert(9)])?;
    attempt_late(script, &[ddl]);

    let writer = script.small(&[Insert(11)])?;
    let mut ddl = script.small(&[])?;
    ddl.intent.schema.push(SchemaUse::Definition(TABLE));
    script.commit(&ddl)?;
    attempt_late(script, &[writer]);

    let writer = script.small(&[Insert(13)])?;
    script.0.change_role().ok_or("the role does not change")?;
    attempt_late(script, &[writer]);
    Ok(())
}

/// Tries to commit each transaction once the adjudicator refuses its snapshot.
fn attempt_late(script: &mut Script, all: &[Open]) {
    let node = script.0.node.clone();
    for open in all {
        let probe = || block_on(node.member.commits().commit(node.insertion(open.snapshot, &[0])));
        while !matches!(probe(), Outcome::Refused(Refusal::TooOld { .. })) {
            block_on(sleep(Duration::from_millis(200)));
        }
        script.attempt(open);
    }
}
