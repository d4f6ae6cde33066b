//! Times COMMITs on one node while slots move. The times are reported, and never judged.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio_postgres::Error;

use crate::concurrency::Mode;
use crate::connections::{SqlTarget, connect};
use crate::scenarios::Availability;

pub(super) const SCHEMA: &str = "create table timed (id bigint primary key)";
const GAP: Duration = Duration::from_millis(100);

/// Runs `change`. If there is a `node`, it meanwhile commits rows with random keys, which lie in random
/// slots and shards. No error but a serialization failure is allowed.
pub(super) fn measure(
    node: Option<SqlTarget>,
    availability: &mut Availability,
    change: impl FnOnce() -> Result<(), String>,
) -> Result<(), String> {
    let Some(node) = node else { return change() };
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let timer = scope.spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime can be made").block_on(commit(&node, &stop, availability))
        });
        // The scope joins the timer even after a panic, so the timer must be stopped first.
        let changed = catch_unwind(AssertUnwindSafe(change));
        stop.store(true, Ordering::Relaxed);
        let timed = timer.join().expect("the timer does not panic");
        changed.unwrap_or_else(|panic| resume_unwind(panic))?;
        timed.map_err(|error| format!("a commit failed during a move without faults: {error:?}"))
    })
}

async fn commit(
    node: &SqlTarget,
    stop: &AtomicBool,
    times: &mut Availability,
) -> Result<(), Error> {
    let (client, _) = connect(node, Mode::Optimistic).await?;
    while !stop.load(Ordering::Relaxed) {
        let [one, other] = rand::random::<[i64; 2]>();
        client
            .batch_execute(&format!("begin; insert into timed values ({one}), ({other})"))
            .await?;
        let begun = Instant::now();
        match client.batch_execute("commit").await {
            Err(error) if error.code().is_some_and(|code| code.code() == "40001") => {}
            other => other?,
        }
        times.commits_in_moves += 1;
        times.longest_in_moves = times.longest_in_moves.max(begun.elapsed());
        tokio::time::sleep(GAP).await;
    }
    Ok(())
}
