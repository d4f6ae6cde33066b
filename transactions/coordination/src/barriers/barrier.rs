//! Barriers: commits that write no rows, but conflict like DDL with the concurrent users of some tables.
//!
//! Upholds: K6

use std::collections::BTreeSet;

use commit::probe::{Persistence, Probe, Probed};
use protocol::transaction::{ConflictClass, Refusal, SchemaUse};
use protocol::{TableId, Timestamp};
use types::SqlResult;

use crate::barriers::Mutation;
use crate::lock_rows::Host;

const BARRIER_ATTEMPTS: usize = 10;

/// Builds a new probe that fails if anything that a transaction has read has changed since its snapshot.
pub type Validation<'a> = &'a (dyn Fn() -> Probe + Sync);

/// Makes `probe` mark the tables `ids` as changed by DDL. Once it commits, concurrent writers of those
/// tables conflict with it.
pub fn claiming(probe: Probe, ids: &BTreeSet<TableId>) -> Probe {
    let claimed = ids.iter().filter(|_| !Mutation::BarrierClaimsNothing.is_active());
    Probe { schema: claimed.copied().map(SchemaUse::Definition).collect(), ..probe }
}

/// Commits a barrier on the lock ids `ids`. The caller must hold a DDL lease on them. After this
/// commit, a transaction can commit on those tables only if its snapshot is recent enough to see
/// the lease. Returns the commit timestamp, or `None` if every attempt fails.
pub async fn barrier(host: &dyn Host, ids: &BTreeSet<TableId>) -> SqlResult<Option<Timestamp>> {
    let committer = host.committer();
    for _ in 0..BARRIER_ATTEMPTS {
        let tau_start = committer.fresh_snapshot(Timestamp::ZERO).await?;
        let probe = claiming(committer.new_probe(tau_start), ids);
        if let Ok(tau) = committer.probe(probe, Persistence::Retry).await.required() {
            return Ok(Some(tau));
        }
    }
    Ok(None)
}

/// Like [`barrier`], but the commit also checks that the transaction's reads are unchanged. Returns
/// `None` if they have changed or the check could not be committed for another reason.
///
/// A commit that aborts the writers also aborts this transaction, unless this transaction advances
/// its snapshot past that commit. Advancing is safe only if the reads are unchanged at that commit,
/// so one commit does both the abort and the check.
pub async fn validating_barrier(
    host: &dyn Host,
    ids: &BTreeSet<TableId>,
    validation: Validation<'_>,
) -> SqlResult<Option<Timestamp>> {
    let submit = |probe| host.committer().probe(probe, Persistence::Retry);
    match submit(claiming(validation(), ids)).await {
        Probed::FreeUntil(tau) => Ok(Some(tau)),
        // Fall back to separate commits: one aborts the concurrent writers, and the next checks that
        // this transaction's reads are unchanged. The reads are also checked beforehand, because a
        // transaction that cannot advance past its own barrier conflicts with it.
        Probed::Refused(Refusal::Schema { .. }) | Probed::Unknown => {
            let mut trial = validation();
            // An exclusive check would conflict with the same check of the last commit.
            trial.checks.iter_mut().for_each(|check| check.class = ConflictClass::Read);
            if submit(trial).await.required().is_err() {
                return Ok(None);
            }
            barrier(host, ids).await?;
            Ok(submit(validation()).await.required().ok())
        }
        Probed::Refused(_) if Mutation::AdvanceUnvalidated.is_active() => barrier(host, ids).await,
        Probed::Refused(_) => Ok(None),
    }
}
