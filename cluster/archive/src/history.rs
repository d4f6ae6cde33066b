//! Checks that a commit stream position belongs to this node's history, not to a diverged copy.
//!
//! A copied or rolled-back data directory has the cluster id of its original and reuses its journal
//! positions. If the clock went back, it also reuses its range of timestamps. Only the commits
//! differ. A stream position holds a watermark, an entry position for each journal, and each
//! journal's *head*: the timestamp of its last commit. It belongs to a node's history if:
//!
//! 1. every journal reaches the position;
//! 2. no commit up to the position is later than its watermark, because the stream would skip that
//!    commit;
//! 3. each journal's last commit up to the watermark is the one in the position's [`JournalHeads`].
//!
//! ```text
//!  original      c1 ─ ceiling ─┬─ ceiling ─ ceiling ─ position, with head c1
//!  rolled back                 └─ c2 ────── ceiling ─ ceiling ─ c3
//! ```
//!
//! Here c1 to c3 are commits, and `ceiling` is an entry without commits. On the rolled-back node,
//! c2 breaks rule 2, or rule 3 if the clock went back. Before c2 only rule 1 is broken, as on a
//! node that lags. To tell the two cases apart, a caller that gets [`Verdict::Behind`] makes a
//! commit on the source cluster. The new commit comes after the position exactly if the position
//! belongs to the source's history.
//!
//! For a position without heads, rule 3 compares only the last commit of all journals.
//!
//! One last commit for all journals is not enough: a snapshot of a running disk can keep it and
//! lose an earlier commit of another journal. A random id for each start would not show how much of
//! each journal survived.

use protocol::journal::JournalEntry;
use protocol::{JournalId, Timestamp};

use crate::error::{Error, Result};
use crate::stream::{JournalHeads, JournalReader, StreamPosition};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Up to the checked stream position, this node has the same commits as the archive or standby.
    /// Streaming from that position yields exactly the commits that the archive or standby lacks.
    Continues,
    /// This node's journals have not reached the stream position being checked. Either the node
    /// lags, or its data directory was rolled back and it has committed nothing since.
    Behind,
    Diverged,
}

struct JournalScan {
    /// The timestamp of the last commit in this journal that the stream position covers. The stream
    /// position covers a commit if it has consumed the commit's entry, or if the commit is at or
    /// below its watermark.
    head: Timestamp,
    /// Whether the journal ends before it reaches the stream position that is being checked.
    is_short: bool,
}

/// Finds the timestamp of a journal's last commit (its head) as of `position`. Stops early on
/// finding a commit later than `limit`.
fn scan_journal(
    journals: &dyn JournalReader,
    journal: JournalId,
    position: &StreamPosition,
    limit: Timestamp,
) -> Result<JournalScan> {
    let consumed = position.positions[&journal];
    let (mut read, mut head) = journals.trim_point_before(journal, consumed)?;
    while head <= limit {
        let entries = journals.read(journal, read)?;
        if entries.is_empty() {
            return Ok(JournalScan { head, is_short: read < consumed });
        }
        for (at, entry) in entries {
            read = at;
            let JournalEntry::Transactions(commits) = &*entry else { continue };
            for commit in commits {
                if at > consumed && commit.tau_commit > position.watermark {
                    return Ok(JournalScan { head, is_short: false });
                }
                head = head.max(commit.tau_commit);
            }
        }
    }
    Ok(JournalScan { head, is_short: false })
}

/// Fills in each journal's head (the timestamp of its last commit) in the stream position
/// `position`, and returns the result. The position must come from this node's own history, not
/// from a diverged copy, and local storage must have reached it. Blocks on disk I/O. Fails with
/// [`Error::Trimmed`] if the journals no longer reach back to the position.
pub fn with_heads(
    position: StreamPosition,
    journals: &dyn JournalReader,
) -> Result<StreamPosition> {
    let head_of = |journal: &JournalId| {
        let scan = scan_journal(journals, *journal, &position, position.watermark)?;
        if scan.is_short || scan.head > position.watermark {
            return Err(Error::NotReady(format!(
                "journal {journal} on this node does not match the stream's position"
            )));
        }
        Ok((*journal, scan.head))
    };
    let heads = position.positions.keys().map(head_of).collect::<Result<JournalHeads>>()?;
    Ok(StreamPosition { heads, ..position })
}

/// Checks whether `position` belongs to the history in this node's journals. `applied` is the
/// watermark of local storage, which the caller reads before the call.
///
/// An archive or standby that started from a snapshot has not seen the individual commits in that
/// snapshot. For such a reader, pass as `snapshot` a timestamp at or after that of its snapshot.
/// For other readers, `snapshot` may be zero.
///
/// Fails with [`Error::Trimmed`] if the journals no longer reach back to the position.
pub fn judge(
    position: &StreamPosition,
    snapshot: Timestamp,
    journals: &dyn JournalReader,
    applied: Timestamp,
) -> Result<Verdict> {
    let watermark = position.watermark;
    let last_seen = position.last_commit.map(|(_, tau)| tau);
    let latest_allowed = last_seen.map_or(watermark, |tau| tau.max(snapshot).min(watermark));
    // If the stream position expects a commit that the journal lacks, the commit counts as lost
    // only if its timestamp is at or before `applied`, the watermark of local storage. A later
    // commit may simply not have reached this node yet.
    let is_lost = |expected: Option<Timestamp>, found: Timestamp| {
        expected.is_some_and(|tau| found < tau && tau <= applied)
    };
    let (mut latest, mut is_behind) = (Timestamp::ZERO, applied < watermark);
    for &journal in position.positions.keys() {
        let expected = position.heads.get(journal);
        let limit = expected.map_or(latest_allowed, |head| head.min(latest_allowed));
        let scan = scan_journal(journals, journal, position, limit)?;
        if scan.head > limit || is_lost(expected, scan.head) {
            return Ok(Verdict::Diverged);
        }
        latest = latest.max(scan.head);
        is_behind |= scan.is_short;
    }
    if is_lost(last_seen, latest) {
        return Ok(Verdict::Diverged);
    }
    Ok(if is_behind { Verdict::Behind } else { Verdict::Continues })
}
