//! Verifies the WAL of a running node, and reports damage until it is repaired or trimmed.
//!
//! From cluster version 6 on, the journals fetch the damaged entries while the node runs. Before, only a
//! leader can repair a log, which a restart ends at the damage. So the node restarts if a majority of each
//! journal's voters have just verified their own WALs: one of them then has every committed entry.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use journal::OpenError;
use protocol::Feature;
use tokio::time::{Instant, sleep, timeout};

use super::{Context, Member, TRANSFER_TIMEOUT};
use crate::NodeError;
use crate::member::platform::blocking;
use crate::transfer::comparison::has_intact_wal;

/// The pause before each attempt to repair doubles between these limits.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The pause also lasts this many times as long as the last attempt.
const PAUSE_PER_ATTEMPT: u32 = 20;

/// Blocks on the disk. The inner value describes the damage.
fn verify(
    context: &Context,
    proceed: &mut dyn FnMut(u64) -> bool,
) -> Result<Option<String>, String> {
    context.platform.evict_wal();
    let mut is_complete = true;
    let verified = context.journals.verify_wal(&mut |bytes| {
        is_complete = proceed(bytes);
        is_complete
    });
    let damage = match verified {
        Ok(()) => None,
        Err(damage @ OpenError::Corrupt { .. }) => Some(damage.to_string()),
        Err(error) => return Err(error.to_string()),
    };
    if is_complete
        && context.wal_damage.send_replace(damage.clone()).is_none()
        && let Some(damage) = &damage
    {
        tracing::error!(%damage, "found damage in the WAL; check the disk");
    }
    Ok(damage)
}

/// Whether the WAL has every entry that this node has acknowledged. Blocks on the disk.
pub(crate) fn is_intact(context: &Context) -> bool {
    verify(context, &mut |_| true) == Ok(None)
        && context.journal_ids().all(|journal| context.journals.missing_index(journal).is_none())
}

impl Member {
    /// Reads the whole WAL, and describes its damage. `proceed` gets the size of each read, and can end
    /// the pass. Blocks on the disk.
    pub fn verify_wal(
        &self,
        proceed: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Option<String>, String> {
        verify(&self.context, proceed)
    }

    /// What the last complete pass over the WAL has found.
    pub fn wal_damage(&self) -> Option<String> {
        self.context.wal_damage.borrow().clone()
    }

    /// Verifies a damaged WAL again until it is repaired. Stops the node if that needs a restart.
    pub async fn repair_wal(&self) {
        let (mut found, mut pause) = (self.context.wal_damage.subscribe(), PAUSE_MIN);
        while found.wait_for(Option::is_some).await.is_ok() {
            sleep(pause).await;
            let (context, begun) = (self.context.clone(), Instant::now());
            let verified =
                blocking(&*self.context.platform, move || verify(&context, &mut |_| true));
            if let Ok(Ok(Some(damage))) = verified.await
                && self.has_intact_quorum().await
            {
                // After a timeout, the peers hold an election.
                let _ = timeout(TRANSFER_TIMEOUT, self.transfer_leaderships()).await;
                return self.failure.raise(NodeError::Restart(damage));
            }
            pause = PAUSE_MAX.min(pause * 2).max(begun.elapsed() * PAUSE_PER_ATTEMPT);
        }
    }

    async fn has_intact_quorum(&self) -> bool {
        let membership = self.membership();
        let version = membership.version();
        if !version.has(Feature::WalRepair) || version.has(Feature::WalHoles) {
            return false;
        }
        let ask = |node| async move { has_intact_wal(membership, node).await.then_some(node) };
        let answers = join_all(membership.peers().into_iter().map(ask)).await;
        let intact: BTreeSet<u64> = answers.into_iter().flatten().collect();
        self.context.journal_ids().all(|journal| {
            self.journals().status(journal).is_ok_and(|status| {
                let voters = || status.members.iter().filter(|one| one.is_voter);
                let count = voters().filter(|one| intact.contains(&one.node)).count();
                !status.is_changing && !status.is_joint && count * 2 > voters().count()
            })
        })
    }
}
