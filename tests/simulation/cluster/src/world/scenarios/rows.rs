//! Scenarios in which a node may have the only intact copy of some rows, and so must keep and supply them.
//!
//! Simulated storage has no blocks. So a node that cannot supply its rows lacks the service for
//! them, and the scenario calls the steps that the server takes after it has found damage.
//!
//! Checks: R1

use std::time::Duration;

use membership::member::platform::Folder;
use membership::transfer::replacement::ask_for_release;
use membership::{NodeError, wire};
use protocol::paging::RemoteReadError;
use protocol::slots::SlotSet;
use protocol::{ServiceId, Timestamp};
use runtime::files::SimulatedFiles;
use storage::engine::{KeyRange, Space};
use storage::repair::RangePart;
use transport::{Class, Route, Transport};

use super::{Clients, Scenario, Step, ensure};
use crate::clock::SECOND;
use crate::delivered::Positions;
use crate::node::AWAITS_COPY;
use crate::plan::parse_role;
use crate::world::World;

pub const REPLACE_STORAGE: Scenario =
    Scenario::new("replace-storage", replace_storage).clients(Clients::During).with(|plan| {
        plan.shards = 1 + plan.seed as u32 % 2;
        plan.roles = ["full", "1/2", "2/2"].map(|role| parse_role(role).expect("a role")).into();
    });
pub const LAGGING_DONOR: Scenario =
    Scenario::new("lagging-donor", lagging_donor).clients(Clients::During).with(|plan| {
        plan.journal_retention_bytes = Some(0);
        plan.segment_bytes = 16 << 10;
        plan.retention = 330 * SECOND;
        plan.repair_after = 300 * SECOND;
    });
pub const REJOIN: Scenario =
    Scenario::new("rejoin", rejoin).clients(Clients::During).with(|plan| {
        plan.shards = 1 + plan.seed as u32 % 2;
        plan.has_own_ids = false;
    });

const SNAPSHOTS: ServiceId = ServiceId::ResumableSnapshot;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A log is trimmed at most this many entries before the requested position.
const TRIM_MARGIN: u64 = 12;
/// This many entries fill several segments, so that a WAL is over its size limit.
const ENTRIES_BEYOND_LIMIT: u64 = 500;

fn has_storage(world: &World, index: usize) -> bool {
    world.machines[index].directory.lock().engines.contains_key(&Folder::Storage)
}

/// Makes the first node try once to replace its storage.
fn try_replacement(world: &mut World) -> Step<Result<bool, NodeError>> {
    let identity = world.machines[0].directory.lock().identity.clone().expect("it has joined");
    world.call(0, |node| async move {
        node.member.replace_storage(identity, "a scenario".to_owned()).await
    })
}

/// The first node must keep its storage, for the given reason.
fn fail_replacement(world: &mut World, although: &str) -> Step {
    let is_kept = try_replacement(world)? != Ok(true) && has_storage(world, 0);
    ensure(is_kept, &format!("storage is set aside although {although}"))?;
    world.node(0)?.member.remove_partial_copy().map_err(|error| error.to_string())
}

/// Each of the first node's peers has half of its slots.
fn replace_storage(world: &mut World) -> Step {
    let services = [world.withhold(1, SNAPSHOTS)?, world.withhold(2, SNAPSHOTS)?];
    fail_replacement(world, "no node supplies a copy")?;
    let [second, third] = services;
    world.node(1)?.services.register(SNAPSHOTS, second);
    fail_replacement(world, "no node supplies half of the slots")?;
    world.node(2)?.services.register(SNAPSHOTS, third);
    let directory = world.machines[0].directory.clone();
    directory.lock().damages_copies = true;
    fail_replacement(world, "the copy cannot be read back")?;
    directory.lock().damages_copies = false;
    // Several checkpoints then fall into the copy.
    directory.lock().blocking_delay = Duration::from_millis(500);
    let is_replaced = try_replacement(world)? == Ok(true);
    ensure(is_replaced, "a slow copy does not replace storage")?;
    world.kill(0);
    directory.lock().blocking_delay = Duration::ZERO;
    directory.lock().has_skipped = true;
    world.start(0);
    world.until_ready(0, "a node does not start on its copy")
}

/// Whether the machine has asked to trim more than `margin` entries beyond `positions`.
pub(super) fn has_trimmed_past(
    world: &World,
    index: usize,
    positions: &Positions,
    margin: u64,
) -> bool {
    let trimmed = world.machines[index].trimmed.lock();
    positions
        .iter()
        .any(|(journal, at)| trimmed.get(journal).is_some_and(|to| to.0 > at.0 + margin))
}

/// Whether the third node answers the first one's request for its rows as of `tau`.
fn supplies_range(world: &mut World, tau: Timestamp) -> Step<bool> {
    let node = world.machines[2].id().into();
    let route = Route { node, class: Class::Reads, service: ServiceId::Repair };
    // The fields of a `RangeRequest`, which only storage in files can make.
    let request = wire::encode(&(KeyRange::all(Space::Latest), tau, SlotSet::ALL, true));
    let answer = world.call(0, move |node| async move {
        node.member.network().request(route, request, Duration::from_secs(5)).await
    })?;
    let decoded = answer.ok().map(|it| wire::decode::<Result<RangePart, RemoteReadError>>(&it));
    Ok(matches!(decoded, Some(Ok(Ok(_)))))
}

/// The third node is down, and the others keep no entry for it unless they have a bad block.
fn lagging_donor(world: &mut World) -> Step {
    let set_bad_blocks = |world: &World, has_bad_block| {
        world.machines[..2].iter().for_each(|it| it.directory.lock().has_bad_block = has_bad_block);
    };
    set_bad_blocks(world, true);
    world.pass(SECOND)?;
    let limit = world.node(2)?.member.budget().commit_bytes.zip(Some(world.machines[2].id()));
    let stored = world.machines[2].inspect(|node| node.member.storage().persist());
    let stored = stored.and_then(Result::ok).ok_or("node 3 makes no checkpoint")?;
    world.kill(2);
    for _ in 0..ENTRIES_BEYOND_LIMIT / 100 {
        let last =
            |world: &World| world.delivered.last_transactions().values().map(|at| at.0).max();
        let goal = last(world).map(|at| at + 100);
        world.until("two nodes commit nothing", |world| last(world) >= goal)?;
    }
    let first = &world.node(0)?.member;
    let is_limited = first.budget().lowest_limit(first.membership()) == limit;
    ensure(is_limited, "commits may be too large for an absent node")?;
    let is_kept = (0..2).all(|index| !has_trimmed_past(world, index, &stored.positions, 0));
    ensure(is_kept, "a node with a bad block trims past its absent donor")?;

    set_bad_blocks(world, false);
    world.until("no log is trimmed past an absent node", |world| {
        (0..2).all(|index| has_trimmed_past(world, index, &stored.positions, TRIM_MARGIN))
    })?;
    world.pass(SECOND)?;
    // The third node then stays behind, and is the only source.
    let second = world.withhold(1, SNAPSHOTS)?;
    world.start(2);
    world.until("node 3 does not open", |world| world.node(2).is_ok())?;
    world.withhold(2, ServiceId::Journal)?;
    world.pass(SECOND)?;
    fail_replacement(world, "the copy does not reach the log")?;

    let first = world.withhold(0, SNAPSHOTS)?;
    world.kill(2);
    world.start(2);
    world.until("node 3 needs no copy", |world| world.trace.marks().contains_key(AWAITS_COPY))?;
    world.pass(2 * SECOND)?;
    ensure(has_storage(world, 2), "a node that waits for a copy has given up its rows")?;
    let is_supplied = supplies_range(world, stored.watermark)?;
    ensure(is_supplied, "a node that waits for a copy supplies no range")?;
    world.node(0)?.services.register(SNAPSHOTS, first);
    world.node(1)?.services.register(SNAPSHOTS, second);
    world.until_ready(2, "a node does not start on its copy")
}

/// The third node loses its WAL, and takes the steps of `data_directory::rejoin`.
fn rejoin(world: &mut World) -> Step {
    world.withhold(0, SNAPSHOTS)?;
    world.withhold(1, SNAPSHOTS)?;
    let (peer, old_id) = (world.machines[0].id(), world.machines[2].id());
    world.call(2, move |node| async move {
        while ask_for_release(node.member.network(), peer).await.is_err() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    })?;
    world.kill(2);
    let machine = &mut world.machines[2];
    machine.files = SimulatedFiles::new();
    {
        let directory = &mut *machine.directory.lock();
        (directory.identity, directory.address_cache) = (None, None);
        let rows = directory.engines.remove(&Folder::Storage).expect("it has run");
        directory.engines.insert(Folder::CompleteSnapshot, rows);
    }
    // The new id begins without a vote.
    world.delivered.note_old_copy(machine.node);
    world.start(2);
    world.until_ready(2, "a node does not join again with its own rows")?;
    ensure(world.machines[2].id() != old_id, "a node without its votes keeps its id")
}
