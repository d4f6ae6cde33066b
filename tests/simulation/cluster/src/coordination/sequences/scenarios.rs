//! A scenario in which `nextval` has a snapshot above its node's watermark, and a `setval` is between
//! the two.
//!
//! Checks: Q1

use std::sync::Arc;

use protocol::JournalId;

use super::host::Sequences;
use super::{ERA, PLAIN, sequence};
use crate::clock::MILLI;
use crate::fibers::block_on;
use crate::node::Node;
use crate::world::World;
use crate::world::scenarios::{A, B, C, Scenario, Step, ensure};

pub const PENDING_SETVAL: Scenario =
    Scenario::new("pending-setval", pending_setval).with(|plan| plan.relays = false);

fn start(node: Arc<Node>) -> Arc<Sequences> {
    Sequences::start(&node, node.setup.random(0))
}

fn next_value(host: &Sequences) -> Step<i64> {
    let snapshot = host.node.member.clock().now().latest;
    let drawing = host.blocks.next_values(host, sequence(PLAIN, 0), 1, snapshot);
    Ok(block_on(drawing).map_err(|error| error.to_string())?.take_one())
}

fn pending_setval(world: &mut World) -> Step {
    world.make_leader(A, JournalId(0))?;
    world.insert_rows(C, 1)?;
    let setter = world.block(A, start)?;
    let drawer = world.block(C, start)?;
    // C then has a block with further values.
    let host = drawer.clone();
    world.block(C, move |_| next_value(&host))??;
    world.pass(500 * MILLI)?;
    world.disconnect(C, &[A, B]);
    let set = world.block(A, move |_| {
        block_on(setter.blocks.set_value(&*setter, sequence(PLAIN, 0), ERA, true))
    })?;
    set.map_err(|error| error.to_string())?;
    let drawing = world.fork(C, move |_| next_value(&drawer))?;
    world.pass(200 * MILLI)?;
    world.reconnect(C, &[A, B]);
    ensure(world.join(drawing)?? > ERA, "a value is from before a setval")
}
