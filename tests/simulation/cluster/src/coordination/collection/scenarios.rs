//! A scenario in which a lock's holder commits between a trigger's read and the confirmation of its
//! locks. The holder leaves no claim, so only the lock service knows of it.
//!
//! Checks: K1

use std::sync::Arc;

use coordination::collection::held_locks::Collecting;
use coordination::collection::{self, Statement};
use locks::Mode;
use protocol::JournalId;
use tokio::time::sleep;

use super::session::{SETTLING, Session, keys_of};
use super::{Holder, Kind};
use crate::fibers::block_on;
use crate::world::World;
use crate::world::scenarios::{A, Scenario, Step, ensure};

pub const MISSED_HOLDER: Scenario = Scenario::new("missed-holder", missed_holder);

fn missed_holder(world: &mut World) -> Step {
    world.make_leader(A, JournalId(0))?;
    let is_confirmed = world.block(A, |node| {
        let session = Session::new(&node, &node.setup, Arc::default());
        block_on(sleep(SETTLING));
        confirms_after_commit(&session, &session.sibling())
    })?;
    ensure(!is_confirmed.ok_or("a step fails")?, "a trigger's read misses an earlier holder")
}

fn confirms_after_commit(writer: &Session, reader: &Session) -> Option<bool> {
    let keys = keys_of(&[0]);
    let earlier = writer.begin()?;
    earlier.wait_for(&keys)?;

    let later = reader.begin()?;
    later.held().set_collecting(Collecting::Yes);
    collection::collect(&later, &keys, Mode::Update).ok()?;
    let read_at = later.nested_snapshot()?;

    let holder = Holder { kind: Kind::WithoutClaims, rooms: vec![0], read_at, is_in_doubt: true };
    earlier.held().raise_horizon(writer.commit(holder, read_at).ok()?);
    drop(earlier);
    // The release reaches the lock table.
    block_on(sleep(SETTLING));
    collection::try_confirm(&later).ok()
}
