//! Decides whether a position of the commit stream lies on the history that a node's journals hold.
//!
//! A copied or rolled-back data directory has the cluster id of its original, and reuses its journal positions and, if the
//! clock went back, its timestamps. Commits tell the two apart. A position is on a history if:
//!
//! 1. every journal reaches the position;
//! 2. no commit up to the position is later than its watermark, because the stream would skip that commit;
//! 3. the last commit up to the watermark is the last one that the consumer has seen.
//!
//! ```text
//!  original      c1 ─ ceiling ─┬─ ceiling ─ ceiling ─ position, with last commit c1
//!  rolled back                 └─ c2 ────── ceiling ─ ceiling ─ c3
//! ```
//!
//! Here c2 breaks rule 2, or rule 3 if the clock went back. Before c2 only rule 1 is broken, as on a node that lags. A
//! consumer that is told [`Verdict::Behind`] therefore has the source commit something: on the position's own history that
//! commit comes after the position, and on another it does not.

use protocol::Timestamp;
use protocol::journal::JournalEntry;

use crate::error::Result;
use crate::stream::{JournalReader, StreamPosition};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The stream from the position has exactly the commits that the consumer lacks.
    Continues,
    /// This node has not reached the position. It lags, or has made no commit since it was rolled back.
    Behind,
    Diverged,
}

/// Judges a position on a node whose storage had reached `applied` before the call. `snapshot` is the timestamp of rows that
/// the consumer has copied without seeing their commits, or zero. Fails with [`crate::Error::Trimmed`].
pub fn judge(
    position: &StreamPosition,
    snapshot: Timestamp,
    journals: &dyn JournalReader,
    applied: Timestamp,
) -> Result<Verdict> {
    let watermark = position.watermark;
    let last_seen = position.last_commit.map(|(_, tau)| tau);
    let latest_allowed = last_seen.map_or(watermark, |tau| tau.max(snapshot).min(watermark));
    let (mut latest, mut is_behind) = (Timestamp::ZERO, applied < watermark);
    for (&journal, &consumed) in &position.positions {
        let (mut read, earlier) = journals.mark_before(journal, consumed)?;
        latest = latest.max(earlier);
        'journal: while latest <= latest_allowed {
            let entries = journals.read(journal, read)?;
            if entries.is_empty() {
                is_behind |= read < consumed;
                break;
            }
            for (at, entry) in entries {
                read = at;
                let JournalEntry::Transactions(commits) = &*entry else { continue };
                for commit in commits {
                    if at > consumed && commit.tau_commit > watermark {
                        break 'journal;
                    }
                    latest = latest.max(commit.tau_commit);
                }
            }
        }
        if latest > latest_allowed {
            return Ok(Verdict::Diverged);
        }
    }
    Ok(match last_seen {
        Some(tau) if latest < tau && tau <= applied => Verdict::Diverged,
        _ if is_behind => Verdict::Behind,
        _ => Verdict::Continues,
    })
}
