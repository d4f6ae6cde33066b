//! A scenario in which LISTEN follows a notification that storage has applied, but whose timestamp
//! is still in the future. The next query does not see that commit, so the listener must hear of
//! it.
//!
//! Checks: N1

use std::sync::atomic::Ordering;
use std::time::Duration;

use protocol::JournalId;
use tokio::time::sleep;

use super::{CHANNELS, Shared, verdict};
use crate::clock::MILLI;
use crate::fibers::{self, block_on};
use crate::world::World;
use crate::world::scenarios::{A, Scenario, Step};

pub const FUTURE_NOTIFICATION: Scenario = Scenario::new("future-notification", future_notification)
    .with(|plan| plan.clock_bound = 400 * MILLI);

fn future_notification(world: &mut World) -> Step {
    world.make_leader(A, JournalId(0))?;
    world.machines[A].skew.offset.store(world.plan.clock_bound.cast_signed(), Ordering::SeqCst);
    world.insert_rows(A, 1)?;
    let record = world.block(A, |node| {
        let shared = Shared::default();
        let [mut sender, mut listener] = shared.connect(&node);
        let before = node.rows.changed_at();
        let sending = fibers::run(move || sender.notify(vec![CHANNELS[0]]));
        while node.rows.changed_at() == before {
            block_on(sleep(Duration::from_millis(10)));
        }
        listener.audit(&listener.connect());
        block_on(sending);
        shared.0
    })?;
    verdict::judge(&record.lock(), &world.delivered.transactions(), &world.trace);
    Ok(())
}
