//! Scenarios in which `nextval` has a snapshot above its node's watermark, and another node has
//! changed the sequence between the two.
//!
//! Checks: Q1, Q2

use std::sync::Arc;

use coordination::sequences::Sequence;
use coordination::sequences::ordered::{self, ValuesRequest};
use protocol::JournalId;

use super::host::Sequences;
use super::{ERA, ORDERED, PLAIN, sequence};
use crate::clock::MILLI;
use crate::fibers::block_on;
use crate::node::Node;
use crate::world::World;
use crate::world::scenarios::distant::{apart, let_b_commit_first};
use crate::world::scenarios::{A, B, C, Scenario, Step, ensure};

pub const PENDING_SETVAL: Scenario =
    Scenario::new("pending-setval", pending_setval).with(|plan| plan.relays = false);
pub const PENDING_RESERVATION: Scenario =
    Scenario::new("pending-reservation", pending_reservation).with(apart);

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

/// Draws an ordered value as the allocator.
fn serve(host: &Sequences) -> Step<i64> {
    let Sequence { oid, name, definition } = sequence(ORDERED, 0);
    let name = name.to_owned();
    let request = ValuesRequest { sequence: oid, name, definition, left_over: None, wanted: 1 };
    let values = block_on(ordered::serve(host, &host.blocks, request));
    Ok(values.map_err(|error| error.to_string())?.take_one())
}

/// A and B take turns as the allocator. B acknowledges its reservation before A has applied it.
fn pending_reservation(world: &mut World) -> Step {
    let_b_commit_first(world)?;
    let allocators = [world.block(A, start)?, world.block(B, start)?];
    let mut last = 0;
    for index in [A, B].repeat(4) {
        if index == B {
            world.insert_rows(B, 1)?;
        }
        let host = allocators[index].clone();
        let value = world.block(index, move |_| serve(&host))??;
        ensure(value > last, "ordered values are out of order")?;
        last = value;
    }
    Ok(())
}
