//! Quorum recovery: rewrites the WAL of a stopped node, so that its journals continue after a
//! majority of their voters is lost.
//!
//! Every survivor makes the same edit to the entries that it has. Transactions above a timestamp,
//! the *cut*, are removed. Entries keep their ids and positions, so Raft's log matching property
//! still holds among the survivors. Each survivor then appends a configuration in which the node
//! with the most advanced log is the only voter.
//!
//! ```text
//!  node 2 (most advanced)   .. 7 8 9' 10' [voters: 2, term T+2]
//!  node 3                   .. 7 8 [voters: 2, term T+1]          replaced by node 2's entries
//! ```
//!
//! In the picture, `'` marks an edited entry. Each node gives its configuration entry a different
//! term, so that no two logs have the same id after different entries. On the other survivors the
//! entry only prevents voting under the old configuration.
//!
//! The edit truncates and appends, which is not atomic. The caller stores the [`Tail`] first, and
//! repeats the edit from it after a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use openraft::{EntryPayload, Membership};
use protocol::journal::{JournalEntry, Position};
use protocol::transaction::DecidedTransaction;
use protocol::{JournalId, Timestamp};
use runtime::files::Files;
use serde::{Deserialize, Serialize};

use crate::error::{LogFailure, OpenError};
use crate::group::state_machine::MachineState;
use crate::group::types::{Entry, Proposal, from_log_entry, log_id, to_log_entry};
use crate::log::inventory::Inventory;
use crate::log::salvage::Salvaged;
use crate::log::{Completion, EntryId, Log, LogEntry, StoredVote};
use crate::node::{JournalConfig, Node};

/// A summary of one journal's log on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSummary {
    /// The term and index of the last entry. Comparing these tuples tells which log is more up to
    /// date, as in a Raft election.
    pub last: Option<(u64, u64)>,
    /// The highest term that the node has seen.
    pub term: u64,
    /// The timestamp of the journal's latest commit on this node. No earlier commit is missing.
    pub last_commit: Timestamp,
    /// Entries up to this position are trimmed and cannot be sent to other nodes.
    pub trimmed: Position,
    /// The number of commits above the timestamp that the caller passed to `Node::summary`.
    pub later_commits: u64,
    #[serde(default)]
    pub extent: Extent,
}

/// How far a log reaches, for comparison with the storage of a node that keeps no log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The position of the last entry.
    pub end: Position,
    /// The last commit in the entries that are known to be committed.
    pub last_committed: Timestamp,
    /// The commits in the later entries. Another leader may have replaced them.
    pub uncommitted: Vec<(Position, Timestamp)>,
}

/// The original entries at the end of a journal, starting with the first one that
/// `StoppedLog::rewrite` changes.
#[derive(Serialize, Deserialize)]
pub struct Tail {
    after: Option<(u64, u64)>,
    /// The term, index and payload of each entry.
    entries: Vec<(u64, u64, Bytes)>,
}

impl Tail {
    pub fn encode(&self) -> Vec<u8> {
        postcard::serialize_with_flavor(self, Vec::new()).expect("plain data")
    }

    pub fn decode(bytes: &[u8]) -> io::Result<Tail> {
        postcard::from_bytes(bytes).map_err(io::Error::other)
    }
}

/// The Raft configuration with which a journal continues after its quorum was lost.
pub struct Takeover {
    /// The node whose log is rewritten.
    pub node: u64,
    pub voter: u64,
    /// The ids of all survivors.
    pub members: BTreeSet<u64>,
    /// The Raft term of the configuration entry that this node appends. It is above all earlier
    /// terms and differs on each surviving node. The node that becomes the only voter (`voter`)
    /// uses the highest.
    pub term: u64,
}

fn read_entry(log: &Log, group: u32, index: u64) -> io::Result<Option<LogEntry>> {
    Ok(log.read(group, index, index + 1, u64::MAX)?.pop())
}

fn stored_snapshot(log: &Log, group: u32) -> io::Result<MachineState> {
    let snapshot = log.snapshot(group).map(|bytes| MachineState::decode(&bytes));
    Ok(snapshot.transpose()?.unwrap_or_default())
}

/// Reads the log from `base`, the state at a committed entry, to its end.
pub(crate) fn extent(log: &Log, group: u32, base: &MachineState) -> io::Result<Extent> {
    const READ_BYTES: u64 = 4 << 20;
    let (end, last_committed) = (base.position, base.last_commit);
    let mut extent = Extent { end, last_committed, uncommitted: Vec::new() };
    let committed = log.committed(group).map(|id| id.index);
    let mut next = base.applied.map_or(0, |id| id.index + 1);
    loop {
        let read = log.read(group, next, u64::MAX, READ_BYTES)?;
        if read.is_empty() {
            return Ok(extent);
        }
        for stored in read {
            if stored.id.index != next {
                return Err(io::Error::other(format!("entry {next} was trimmed during the read")));
            }
            let is_committed = Some(next) <= committed;
            next += 1;
            let entry = from_log_entry(stored).map_err(io::Error::other)?;
            let EntryPayload::Normal(proposal) = entry.payload else { continue };
            extent.end.0 += 1;
            let JournalEntry::Transactions(all) = &*proposal.entry else { continue };
            for one in all {
                match is_committed {
                    true => extent.last_committed = one.tau_commit,
                    false => extent.uncommitted.push((extent.end, one.tau_commit)),
                }
            }
        }
    }
}

/// Summarizes a Raft group's log, without its extent. Also returns the index of the first entry
/// that contains a commit with a timestamp greater than `above`. The log is read from its end, and
/// only as far as needed to find that entry.
fn summarize(log: &Log, group: u32, above: Timestamp) -> io::Result<(LogSummary, Option<u64>)> {
    let snapshot = stored_snapshot(log, group)?;
    let last = log.bounds(group).1;
    let vote_term = log.vote(group).map_or(0, |vote| vote.term);
    let mut summary = LogSummary {
        last: last.map(|id| (id.term, id.index)),
        term: vote_term.max(last.map_or(0, |id| id.term)),
        last_commit: snapshot.last_commit,
        trimmed: snapshot.position,
        ..LogSummary::default()
    };
    let mut first_later = None;
    for index in (0..last.map_or(0, |id| id.index + 1)).rev() {
        let Some(stored) = read_entry(log, group, index)? else { break };
        let entry = from_log_entry(stored).map_err(io::Error::other)?;
        let EntryPayload::Normal(proposal) = entry.payload else { continue };
        let JournalEntry::Transactions(all) = &*proposal.entry else { continue };
        let Some(newest) = all.last() else { continue };
        summary.last_commit = summary.last_commit.max(newest.tau_commit);
        if newest.tau_commit <= above {
            break;
        }
        summary.later_commits += all.iter().filter(|one| one.tau_commit > above).count() as u64;
        first_later = Some(index);
    }
    Ok((summary, first_later))
}

/// Calls `visit` with each commit of an entry that is later than `above`.
pub(crate) fn visit_commits(
    stored: LogEntry,
    above: Timestamp,
    visit: impl FnMut(&DecidedTransaction),
) -> io::Result<()> {
    let entry = from_log_entry(stored).map_err(io::Error::other)?;
    if let EntryPayload::Normal(proposal) = &entry.payload
        && let JournalEntry::Transactions(all) = &*proposal.entry
    {
        all.iter().filter(|one| one.tau_commit > above).for_each(visit);
    }
    Ok(())
}

/// Returns the entry without its commits above the timestamp `cut`. An entry that loses all its
/// commits is replaced by a `Ceiling` entry, so that the positions of later entries do not change.
pub(crate) fn cut_entry(stored: LogEntry, cut: Timestamp) -> io::Result<LogEntry> {
    let mut entry = from_log_entry(stored).map_err(io::Error::other)?;
    if let EntryPayload::Normal(proposal) = &entry.payload
        && let JournalEntry::Transactions(all) = &*proposal.entry
        && let Some(newest) = all.last().map(|one| one.tau_commit).filter(|tau| *tau > cut)
    {
        let kept: Vec<_> = all.iter().filter(|one| one.tau_commit <= cut).cloned().collect();
        let shorter = match kept.is_empty() {
            true => JournalEntry::Ceiling(newest),
            false => JournalEntry::Transactions(kept),
        };
        let proposal = Proposal::new(Arc::new(shorter)).map_err(io::Error::other)?;
        entry.payload = EntryPayload::Normal(proposal);
    }
    to_log_entry(entry).map_err(io::Error::other)
}

fn durably(request: impl FnOnce(Completion)) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    request(Box::new(move |result| {
        // The send cannot fail, because the `recv` below waits for it.
        let _ = sender.send(result);
    }));
    Ok(receiver.recv().unwrap_or(Err(LogFailure::Closed))?)
}

impl Node {
    /// Summarizes the journal's local log. Blocks on the disk.
    pub fn summary(&self, journal: JournalId, above: Timestamp) -> io::Result<LogSummary> {
        let group = self.running.get(&journal).ok_or(io::ErrorKind::NotFound)?;
        let base = group.machine.state_near(Position(u64::MAX)).unwrap_or_default();
        let extent = extent(&self.log, journal.0, &base)?;
        Ok(LogSummary { extent, ..summarize(&self.log, journal.0, above)?.0 })
    }
}

/// Whether nothing is left of a WAL: neither a segment nor the record of its end.
pub fn is_absent(files: &dyn Files, config: &JournalConfig) -> bool {
    Inventory::read(files, &config.log_config(0))
        .is_ok_and(|found| found.segments.is_empty() && found.ends.file.is_none())
}

/// The position up to which each journal is trimmed. Changes no file.
pub fn trimmed_positions(
    files: &dyn Files,
    config: &JournalConfig,
) -> Result<BTreeMap<JournalId, Position>, OpenError> {
    let inventory = Inventory::read(files, &config.log_config(0))?;
    let groups = Salvaged::read(&inventory)?.recovered.groups.into_iter();
    let positions = groups.filter_map(|(group, found)| {
        Some((JournalId(group), MachineState::decode(&found.metadata.snapshot?).ok()?.position))
    });
    Ok(positions.collect())
}

/// A WAL that is opened without starting its Raft groups. All methods block.
pub struct StoppedLog(Log);

impl StoppedLog {
    /// Runs crash recovery, which verifies all checksums.
    pub fn open(files: Arc<dyn Files>, config: &JournalConfig) -> Result<StoppedLog, OpenError> {
        Log::open(files, config.log_config(0)).map(StoppedLog)
    }

    pub fn summary(&self, journal: JournalId, above: Timestamp) -> io::Result<LogSummary> {
        let extent = extent(&self.0, journal.0, &stored_snapshot(&self.0, journal.0)?)?;
        Ok(LogSummary { extent, ..summarize(&self.0, journal.0, above)?.0 })
    }

    /// Calls `visit` with each commit of a journal that is later than `above`.
    pub fn visit_commits(
        &self,
        journal: JournalId,
        above: Timestamp,
        mut visit: impl FnMut(&DecidedTransaction),
    ) -> io::Result<()> {
        let Some(mut index) = summarize(&self.0, journal.0, above)?.1 else { return Ok(()) };
        while let Some(entry) = read_entry(&self.0, journal.0, index)? {
            visit_commits(entry, above, &mut visit)?;
            index += 1;
        }
        Ok(())
    }

    pub fn tail(&self, journal: JournalId, cut: Timestamp) -> io::Result<Tail> {
        let (log, group) = (&self.0, journal.0);
        let (summary, first_later) = summarize(log, group, cut)?;
        let Some(first) = first_later else {
            return Ok(Tail { after: summary.last, entries: Vec::new() });
        };
        let previous = first.checked_sub(1).map(|index| read_entry(log, group, index));
        let previous = previous.transpose()?.flatten().map(|entry| entry.id);
        let entries = log.read(group, first, u64::MAX, u64::MAX)?.into_iter();
        Ok(Tail {
            after: previous.or(log.bounds(group).0).map(|id| (id.term, id.index)),
            entries: entries.map(|entry| (entry.id.term, entry.id.index, entry.payload)).collect(),
        })
    }

    /// Durably rewrites the end of a journal's log after the quorum was lost. It removes from
    /// `tail` the commits with timestamps above `cut`, and makes `takeover.voter` the only voter.
    /// The call may be repeated with the same arguments, as long as no Raft group has run on the
    /// log since the first call.
    pub fn rewrite(
        &self,
        journal: JournalId,
        tail: Tail,
        cut: Timestamp,
        takeover: &Takeover,
    ) -> io::Result<()> {
        let (log, group) = (&self.0, journal.0);
        let after = tail.after.map(|(term, index)| EntryId { term, index });
        let mut entries = Vec::new();
        for (term, index, payload) in tail.entries {
            let id = EntryId { term, index };
            entries
                .push(cut_entry(LogEntry { id, payload, decoded: None, reservation: None }, cut)?);
        }
        // If the log is empty, there is nothing to rewrite: a node without entries has no Raft
        // configuration, so it cannot vote.
        let Some(last) = entries.last().map(|entry| entry.id).or(after) else { return Ok(()) };
        // Nor can a former member that has replaced its log by a snapshot.
        let (purged, end) = log.bounds(group);
        let snapshot = stored_snapshot(log, group)?;
        let is_listed = snapshot.membership.membership().get_node(&takeover.node).is_some();
        if entries.is_empty() && end <= purged && !is_listed && takeover.node != takeover.voter {
            return Ok(());
        }
        let voters = vec![BTreeSet::from([takeover.voter])];
        let membership = Membership::new_with_defaults(voters, takeover.members.iter().copied());
        let configuration = Entry {
            log_id: log_id(EntryId { term: takeover.term, index: last.index + 1 }),
            payload: EntryPayload::Membership(membership),
        };
        entries.push(to_log_entry(configuration).map_err(io::Error::other)?);
        let vote = StoredVote { term: takeover.term, node: takeover.voter, committed: false };
        // The outline has the last commit of the unedited entries.
        log.update_outlines(|outlines| {
            outlines.groups.remove(&group);
            outlines.peer_entries.clear();
        })?;
        durably(|done| log.save_vote(group, vote, done))?;
        log.truncate(group, after)?;
        durably(|done| log.append(group, entries, done))
    }
}

impl Drop for StoppedLog {
    fn drop(&mut self) {
        self.0.close();
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use protocol::TransactionId;
    use protocol::transaction::DecidedTransaction;
    use runtime::files::SystemFiles;

    use super::*;

    const JOURNAL: JournalId = JournalId(0);

    pub fn commits(taus: &[u64]) -> JournalEntry {
        let commit = |tau: &u64| DecidedTransaction {
            id: TransactionId(Default::default()),
            tau_start: Timestamp::ZERO,
            tau_commit: Timestamp(*tau),
            writes: Default::default(),
            row_deltas: Vec::new(),
        };
        JournalEntry::Transactions(taus.iter().map(commit).collect())
    }

    fn stored(index: u64, entry: JournalEntry) -> LogEntry {
        let proposal = Proposal::new(Arc::new(entry)).expect("encoded");
        let id = EntryId { term: 1, index };
        LogEntry { id, payload: proposal.encoded, decoded: None, reservation: None }
    }

    /// The log is rewritten twice, to check that the rewrite is idempotent.
    #[test]
    fn quorum_recovery_drops_commits_above_the_cutoff_from_the_log() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let config = JournalConfig {
            segment_bytes: 1 << 20,
            ..JournalConfig::single(directory.path().join("log"))
        };
        let open = || StoppedLog::open(Arc::new(SystemFiles), &config).expect("it opens");
        let ceiling = |tau| JournalEntry::Ceiling(Timestamp(tau));
        let numbered = |entries: [JournalEntry; 4]| -> Vec<LogEntry> {
            (0..).zip(entries).map(|(index, entry)| stored(index, entry)).collect()
        };
        let before = numbered([commits(&[3]), commits(&[5, 8]), ceiling(20), commits(&[9])]);
        let expected = numbered([commits(&[3]), commits(&[5]), ceiling(20), ceiling(9)]);
        let (log, cut) = (open(), Timestamp(5));
        durably(|done| log.0.append(0, before, done)).expect("appended");
        let summary = log.summary(JOURNAL, cut).expect("read");
        assert_eq!((summary.last_commit, summary.later_commits), (Timestamp(9), 2));
        let tail = log.tail(JOURNAL, cut).expect("read").encode();
        drop(log);
        let takeover = Takeover { node: 2, voter: 2, members: BTreeSet::from([2, 3]), term: 7 };
        for _ in 0..2 {
            let tail = Tail::decode(&tail).expect("decoded");
            open().rewrite(JOURNAL, tail, cut, &takeover).expect("rewritten");
        }
        let log = open();
        let contents = |entries: Vec<LogEntry>| -> Vec<_> {
            entries.into_iter().map(|entry| (entry.id, entry.payload)).collect()
        };
        assert_eq!(contents(log.0.read(0, 0, 4, u64::MAX).expect("read")), contents(expected));
        let summary = log.summary(JOURNAL, cut).expect("read");
        assert_eq!((summary.last, summary.later_commits), (Some((7, 4)), 0));
    }
}
