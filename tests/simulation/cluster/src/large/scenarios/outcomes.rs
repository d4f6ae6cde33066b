//! Scenarios in which a transaction does not know its own state: the outcome of its commit, or
//! whether the rows that it has committed ahead still exist.
//!
//! Checks: A1, D2

use commit::outcome::Xid;
use protocol::transaction::CommitRequest;

use super::Change::Insert;
use super::{Script, TABLE, caught, large, run};
use crate::fibers::block_on;
use crate::large::work::{self, CATALOG};
use crate::world::scenarios::{Scenario, Step};

pub const LOST_REPLY: Scenario =
    Scenario::new("lost-reply", |world| run(world, lost_reply)).with(large);
pub const EARLY_STATUS_QUERY: Scenario =
    Scenario::new("early-status-query", |world| run(world, early_status_query)).with(large);
pub const RECLAIMED_ROWS: Scenario =
    Scenario::new("reclaimed-rows", |world| run(world, reclaimed_rows)).with(large);

fn writes_first_row(request: &CommitRequest) -> bool {
    request.writes.iter().any(|write| work::key(TABLE, 1) == write.key)
}

fn lost_reply(script: &mut Script) -> Step {
    let open = script.small(&[Insert(1)])?;
    let trap = script.0.node.setup.trap.set(writes_first_row);
    let committing = script.fork(move |script| script.attempt(&open));
    caught(trap)?.forward_and_lose_reply(&script.0.node);
    block_on(committing);
    Ok(())
}

/// A status query overtakes the commit.
fn early_status_query(script: &mut Script) -> Step {
    let open = script.small(&[Insert(1)])?;
    let xid = Xid(open.number.into());
    let trap = script.0.node.setup.trap.set(writes_first_row);
    let committing = script.fork(move |script| script.submit(&open, Some(xid), None));
    let request = caught(trap)?;
    script.0.ask_status().ok_or("a status query gets no answer")?;
    request.forward(&script.0.node);
    block_on(committing);
    Ok(())
}

/// The garbage collector deletes the rows of a load. The second load then moves its snapshot.
fn reclaimed_rows(script: &mut Script) -> Step {
    for moves_snapshot in [false, true] {
        let mut open = script.small(&[])?;
        let table = script.0.load_ahead(&mut open).ok_or("no rows are committed ahead")?;
        script.0.collect_garbage().ok_or("no rows are reclaimed")?;
        if moves_snapshot {
            open.snapshot = script.0.snapshot().ok_or("a statement gets no snapshot")?;
        }
        let listing = work::insertion(work::key(CATALOG, table.0), work::value(open.number, 1));
        open.intent.claims.push(listing);
        script.attempt(&open);
        script.read(table)?;
    }
    Ok(())
}
