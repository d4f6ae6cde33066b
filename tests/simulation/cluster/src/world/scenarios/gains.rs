//! Scenarios in which new nodes copy slots. The checks of every simulation compare their rows.
//!
//! Checks: P1, P2

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use runtime::fault_injection::Site;

use super::{A, Scenario, Step, ensure};
use crate::clock::{MILLI, SECOND};
use crate::net::Link;
use crate::operator::Operator;
use crate::plan::Plan;
use crate::world::{Provision, World};

pub const COMMITS_DURING_PAGES: Scenario =
    Scenario::new("commits-during-pages", commits_during_pages).with(|plan| {
        growing(plan);
        plan.slot_page_bytes = 1 << 20;
    });
pub const CRASHES_BETWEEN_PAGES: Scenario =
    Scenario::new("crashes-between-pages", crashes_between_pages).with(|plan| {
        growing(plan);
        plan.slot_page_bytes = 16;
        plan.longest_fault_ms = 50;
        plan.only_site = Some(Site::CrashInMove);
    });

const NEW: [usize; 2] = [3, 4];

fn growing(plan: &mut Plan) {
    plan.set_nodes(3, 5);
    plan.retention = 330 * SECOND;
}

fn grow(world: &mut World) -> Step {
    NEW.into_iter().for_each(|index| world.provision(index, Provision::InService));
    let plan = world.plan.clone();
    world.complete(Operator::settling(&plan));
    ensure(world.trace.faults().is_empty(), "another check has failed")
}

/// Rows that are never written again are inserted while each page is on its way.
fn commits_during_pages(world: &mut World) -> Step {
    for new in NEW {
        for old in 0..3 {
            world.set_link(new, old, Link { extra_delay: 100 * MILLI, ..Link::default() });
        }
    }
    let is_over = Arc::new(AtomicBool::new(false));
    for _ in 0..4 {
        let is_over = is_over.clone();
        world.fork(A, move |node| {
            while !is_over.load(Ordering::SeqCst) {
                node.insert(&[0]);
            }
        })?;
    }
    grow(world)?;
    is_over.store(true, Ordering::SeqCst);
    Ok(())
}

/// Each page has one row, and the power often fails right after one.
fn crashes_between_pages(world: &mut World) -> Step {
    world.insert_rows(A, 150)?;
    world.trace.set_fault_phase(true);
    grow(world)?;
    world.trace.set_fault_phase(false);
    Ok(())
}
