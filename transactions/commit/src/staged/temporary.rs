//! The writes of a large transaction to temporary tables.
//!
//! These writes are not staged with the transaction's other writes, because standbys and backups
//! receive everything that is staged but must not receive temporary rows. The writes need no atomic
//! commit, because only their own session reads them. The session applies them after the
//! transaction has committed and before its next statement. If applying them fails, the session
//! ends and its temporary tables are dropped.

use std::iter::Peekable;
use std::sync::Arc;

use protocol::Timestamp;
use protocol::transaction::Write;
use tokio::time::Instant;
use types::SqlResult;

use crate::CommitFailure;
use crate::Committer;
use crate::claim::Claim;
use crate::errors;
use crate::request_at;
use crate::staged::pace::{STEP_BYTES, STEP_KEYS};
use crate::staged::staging::ClaimStream;
use crate::staged::steps::{PAUSE, REPLACED_STEPS, STEP_TIMEOUT};

/// The writes and locks of a large transaction to temporary tables, in key order.
pub struct Claims {
    pub(super) claims: Peekable<ClaimStream>,
    /// Whether the size of the replaced rows must limit each commit.
    pub(super) replaces_large_rows: bool,
}

/// Commits the writes that a large transaction made to temporary tables. Uses several small
/// commits, and returns the timestamp of the last one. Blocks the calling thread, and ignores
/// interrupts.
pub fn apply(committer: &Arc<Committer>, temporary: Claims) -> SqlResult<Timestamp> {
    let (mut writes, mut bytes) = (Vec::new(), 0);
    let mut done_bytes = 0;
    for (done, claim) in temporary.claims.enumerate() {
        let Claim { key, write: Some(value), .. } = claim? else { continue };
        if bytes >= STEP_BYTES.after(done_bytes) || writes.len() >= STEP_KEYS.after(done) {
            commit(committer, &std::mem::take(&mut writes))?;
            done_bytes += std::mem::take(&mut bytes);
        }
        bytes += key.len() + value.as_ref().map_or(0, |value| value.len());
        if temporary.replaces_large_rows {
            let old = committer.read_row(&key, committer.storage.watermark())?;
            bytes += old.map_or(0, |old| old.len() / REPLACED_STEPS);
        }
        writes.push(Write { key, value, class: None });
    }
    if writes.is_empty() { Ok(Timestamp::ZERO) } else { commit(committer, &writes) }
}

/// Commits one batch of writes to temporary tables. A commit with an unknown outcome is not
/// retried, because it could still take effect later and overwrite what the session commits next.
fn commit(committer: &Arc<Committer>, writes: &[Write]) -> SqlResult<Timestamp> {
    let began = Instant::now();
    loop {
        let id = committer.new_id();
        let request = request_at(id, committer.storage.watermark(), writes.to_vec());
        match committer.block_on(committer.commit_ahead(request)) {
            Ok(tau) => return Ok(tau),
            Err(CommitFailure::Refused(_)) if began.elapsed() < STEP_TIMEOUT => {
                committer.block_on(async { tokio::time::sleep(PAUSE).await });
            }
            Err(CommitFailure::Refused(refusal)) => {
                return Err(errors::from_refusal(refusal, |_, _| None));
            }
            Err(CommitFailure::Unknown { reason, .. }) => {
                return Err(errors::outcome_unknown(id, &reason));
            }
        }
    }
}
