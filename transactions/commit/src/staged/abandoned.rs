//! Finishes large transactions whose session has ended. If such a transaction has not reached its
//! commit point, it is aborted. Otherwise its staged rows are moved to their tables.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use protocol::key::table_of;
use protocol::{Timestamp, TransactionId};
use tokio::time::Instant;
use types::SqlResult;

use crate::Committer;
use crate::errors;
use crate::staged::pace::Pace;
use crate::staged::state::State;
use crate::staged::steps::{finish, lease_end};

const POLL: Duration = Duration::from_secs(1);
/// A large transaction's lease counts as expired if it ends at least this long after a newly
/// granted lease would end. Only a node with a wrong clock can have written such a lease.
const IMPLAUSIBLE_MICROSECONDS: i64 = 3_600_000_000;

/// The large transactions that this node began before its restart, and whose sessions are therefore
/// gone.
pub struct Orphans {
    known: HashSet<TransactionId>,
    started: Instant,
    /// When a lease that was granted at `started` ends.
    lease_end: i64,
}

impl Orphans {
    /// Storage may not have had `state` at the start. Its lease then shows that it was written before.
    fn contains(&self, committer: &Committer, state: &State) -> bool {
        // If the wall clock has been set back, the leases of new sessions end earlier too.
        let uptime = i64::try_from(self.started.elapsed().as_micros()).unwrap_or(i64::MAX);
        let first_new_end = self.lease_end.min(lease_end(committer).saturating_sub(uptime));
        self.known.contains(&state.id)
            || (state.node == committer.node.number() && state.lease_until < first_new_end)
    }
}

/// Must be called before the first session begins.
pub fn orphans(committer: &Committer) -> Orphans {
    let states = State::read_all(&*committer.storage, committer.storage.watermark());
    let own = states.into_iter().flatten().filter(|state| state.node == committer.node.number());
    let known = own.map(|state| state.id).collect();
    Orphans { known, started: Instant::now(), lease_end: lease_end(committer) }
}

/// Periodically aborts or completes the large transactions whose session has ended. Runs until the
/// runtime shuts down. `on_change` is called after large transactions have made progress, which
/// leaves many old row versions behind.
pub async fn run(committer: Arc<Committer>, orphans: Orphans, on_change: impl Fn()) {
    let (mut idle_at, opened_at) = (None, committer.storage.staged_changed_at());
    loop {
        let changed_at = committer.storage.staged_changed_at();
        if idle_at != Some(changed_at) {
            match round(&committer, &orphans).await {
                Ok(true) => idle_at = Some(changed_at),
                Ok(false) => {}
                Err(error) => tracing::debug!(%error, "could not finish a large transaction yet"),
            }
            if changed_at > opened_at {
                on_change();
            }
        }
        runtime::ticks::next(POLL).await;
    }
}

/// Aborts or completes each staged large transaction that has been abandoned: its lease has
/// expired, or it is in `orphans`. Returns true if no large transaction is open at all.
async fn round(committer: &Arc<Committer>, orphans: &Orphans) -> SqlResult<bool> {
    let read = |tau| State::read_all(&*committer.storage, tau).map_err(errors::from_read);
    let open = read(committer.storage.watermark())?.len();
    metrics::gauge!("quorate_large_commits").set(open as f64);
    if open == 0 {
        return Ok(true);
    }
    if committer.node.is_standby() {
        return Ok(false);
    }
    // Read the leases of the staged large transactions at a fresh snapshot, because a lagging
    // replica would miss recent lease renewals.
    let now = committer.now();
    let leases = now..lease_end(committer).saturating_add(IMPLAUSIBLE_MICROSECONDS);
    let states = read(committer.fresh_snapshot(Timestamp::ZERO).await?)?;
    for state in states {
        if orphans.contains(committer, &state) || !leases.contains(&state.lease_until) {
            finish_on_blocking_thread(committer, state.id).await?;
        }
    }
    Ok(false)
}

/// Finishes the large transactions that have unresolved writes at `tau` in the table of the key
/// `prefix`. Returns their number.
pub(crate) async fn finish_decided(
    committer: &Arc<Committer>,
    prefix: &[u8],
    tau: Timestamp,
) -> SqlResult<usize> {
    let mut states = State::read_all(&*committer.storage, tau).map_err(errors::from_read)?;
    let table = table_of(prefix);
    states.retain(|state| {
        state.phase.needs_resolving() && table.is_some_and(|table| state.has_table(table))
    });
    for state in &states {
        finish_on_blocking_thread(committer, state.id).await?;
    }
    Ok(states.len())
}

async fn finish_on_blocking_thread(committer: &Arc<Committer>, id: TransactionId) -> SqlResult<()> {
    let shared = Arc::clone(committer);
    let work = move || finish(&shared, id, Pace::default(), || Ok(()));
    committer.run_blocking(work).await.unwrap_or(Ok(()))
}

#[cfg(test)]
mod tests;
