//! Scenarios in which a transaction has read a range of a non-unique index, and another adds an
//! entry to that range. Such an entry has no conflict class.
//!
//! Checks: I3

use commit::claim::Claim;
use protocol::transaction::SchemaUse;

use super::Change::Insert;
use super::{Script, caught, large, run};
use crate::fibers::block_on;
use crate::large::session::Open;
use crate::large::work::{self, INDEXED};
use crate::world::scenarios::{Scenario, Step};

pub const NEW_ENTRY: Scenario =
    Scenario::new("new-entry", |world| run(world, new_entry)).with(large);
pub const FORGOTTEN_ENTRY: Scenario =
    Scenario::new("forgotten-entry", |world| run(world, new_entry)).with(|plan| {
        large(plan);
        plan.config.max_entry_bytes = 100;
    });
pub const PREPARED_ENTRY: Scenario =
    Scenario::new("prepared-entry", |world| run(world, prepared_entry)).with(large);

/// Begins a transaction that has read the entries with the value 0.
fn reader(script: &Script) -> Step<Open> {
    let mut open = script.small(&[Insert(1)])?;
    open.intent.ranges.push(work::entries(0, 1));
    Ok(open)
}

/// Begins a transaction that inserts a row with the value `indexed`.
fn writer(script: &Script, indexed: u32) -> Step<Open> {
    let mut open = script.small(&[])?;
    let value = work::value(open.number, 1);
    let entry = [&work::entries(indexed, indexed).start[..], &open.number.to_be_bytes()].concat();
    open.intent.claims = vec![
        work::insertion(work::key(INDEXED, open.number), value.clone()),
        Claim { key: entry.into(), class: None, write: Some(Some(value)) },
    ];
    open.intent.schema.push(SchemaUse::Rows(INDEXED));
    Ok(open)
}

/// The later entries are outside the range. They displace the first one from a short log.
fn new_entry(script: &mut Script) -> Step {
    let reader = reader(script)?;
    for indexed in 0..10 {
        script.commit(&writer(script, indexed)?)?;
    }
    script.attempt(&reader);
    Ok(())
}

/// The reader submits its commit while the writer is prepared. If the request leaves the node, it
/// arrives after the writer's commit.
fn prepared_entry(script: &mut Script) -> Step {
    let mut writer = writer(script, 0)?;
    writer.intent.is_large = true;
    let staged = script.stage(&writer)?;
    let reader = reader(script)?;
    let trap = script.0.node.setup.trap.set(|request| !request.ranges.is_empty());
    let committing = script.fork(move |script| script.attempt(&reader));
    let request = caught(trap);
    script.submit(&writer, None, Some(&staged));
    if let Ok(request) = request {
        request.forward(&script.0.node);
    }
    block_on(committing);
    Ok(())
}
