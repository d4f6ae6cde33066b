//! The writes of a large transaction to temporary tables.
//!
//! These writes are not staged with the transaction's other writes, because standbys and backups
//! receive everything that is staged but must not receive temporary rows. The writes need no atomic
//! commit, because only their own session reads them. The session applies them after the
//! transaction has committed and before its next statement. If applying them fails, the session
//! ends and its temporary tables are dropped.

use std::iter::Peekable;
use std::time::Instant;

use protocol::Timestamp;
use protocol::transaction::Write;
use types::SqlResult;

use crate::errors;
use crate::services::Services;
use crate::services::claim::Claim;
use crate::services::commit::CommitFailure;
use crate::services::commit::submit::{new_commit_id, request_at};
use crate::services::staged::steps::{PAUSE, REPLACED_STEPS, STEP_BYTES, STEP_KEYS, STEP_TIMEOUT};

/// The writes and locks of a large transaction to temporary tables, in key order.
pub struct Claims {
    pub claims: Peekable<Box<dyn Iterator<Item = SqlResult<Claim>> + Send>>,
    /// Whether the size of the replaced rows must limit each commit.
    pub replaces_large_rows: bool,
}

/// Commits the writes that a large transaction made to temporary tables. Uses several small
/// commits, and returns the timestamp of the last one. Blocks the calling thread, and ignores
/// interrupts.
pub fn apply(services: &Services, temporary: Claims) -> SqlResult<Timestamp> {
    let (mut writes, mut bytes) = (Vec::new(), 0);
    let mut done_bytes = 0;
    for (done, claim) in temporary.claims.enumerate() {
        let Claim { key, write: Some(value), .. } = claim? else { continue };
        if bytes >= STEP_BYTES.after(done_bytes) || writes.len() >= STEP_KEYS.after(done) {
            commit(services, &std::mem::take(&mut writes))?;
            done_bytes += std::mem::take(&mut bytes);
        }
        bytes += key.len() + value.as_ref().map_or(0, |value| value.len());
        if temporary.replaces_large_rows {
            let old = services.read_row(&key, services.storage.watermark())?;
            bytes += old.map_or(0, |old| old.len() / REPLACED_STEPS);
        }
        writes.push(Write { key, value, class: None });
    }
    if writes.is_empty() { Ok(Timestamp::ZERO) } else { commit(services, &writes) }
}

/// Commits one batch of writes to temporary tables. A commit with an unknown outcome is not
/// retried, because it could still take effect later and overwrite what the session commits next.
fn commit(services: &Services, writes: &[Write]) -> SqlResult<Timestamp> {
    let began = Instant::now();
    loop {
        let id = new_commit_id(services.clock.now().latest);
        let request = request_at(id, services.storage.watermark(), writes.to_vec());
        match services.block_on(services.commit_ahead(request)) {
            Ok(tau) => return Ok(tau),
            Err(CommitFailure::Refused(_)) if began.elapsed() < STEP_TIMEOUT => {
                services.block_on(async { tokio::time::sleep(PAUSE).await });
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
