//! The commit stream: a cursor over the merged history of all journals, which advances only as fast
//! as its consumer reads.
//!
//! The stream runs its own instance of the crossbar's merge. So it sees commits in the same order
//! as storage, and a slow consumer never stalls storage.

mod position;

use std::collections::BTreeMap;
use std::sync::Arc;

use crossbar::{Merge, MergeError};
pub use journal::WalBudget;
use parking_lot::Mutex;
use protocol::adjudication::ClosedTimestamp;
use protocol::delivery::DeliveredTransaction;
use protocol::journal::{JournalEntry, Position};
use protocol::{JournalId, Timestamp};

pub use self::position::{JournalHeads, StreamPosition};
use crate::error::{Error, Result};

/// The committed journal entries that a node has received. Reads block on the disk or the network.
pub trait JournalReader: Send + Sync {
    fn journals(&self) -> Vec<JournalId>;

    /// Reads a limited number of consecutive entries that follow `after`. The result is empty only
    /// if no later entry has been delivered to storage. Fails if `after` is beyond the journal's
    /// end, and with [`Error::Trimmed`] if the entries were trimmed.
    fn read(
        &self,
        journal: JournalId,
        after: Position,
    ) -> Result<Vec<(Position, Arc<JournalEntry>)>>;

    /// Returns a position from which `read` can start, at or before both `position` and the
    /// journal's end. Also returns the timestamp of the last commit up to the returned position.
    /// Fails with [`Error::Trimmed`] if `position` was trimmed.
    fn trim_point_before(
        &self,
        journal: JournalId,
        position: Position,
    ) -> Result<(Position, Timestamp)>;
}

impl JournalReader for journal::Node {
    fn journals(&self) -> Vec<JournalId> {
        self.journal_ids().collect()
    }

    fn read(
        &self,
        journal: JournalId,
        after: Position,
    ) -> Result<Vec<(Position, Arc<JournalEntry>)>> {
        self.block_on(self.read_committed(journal, after)).map_err(Error::from)
    }

    fn trim_point_before(
        &self,
        journal: JournalId,
        position: Position,
    ) -> Result<(Position, Timestamp)> {
        self.block_on(self.find_trim_point(journal, position)).map_err(Error::from)
    }
}

impl From<journal::ReadError> for Error {
    fn from(error: journal::ReadError) -> Error {
        match error {
            journal::ReadError::Trimmed => Error::Trimmed,
            journal::ReadError::NotReady(reason) => Error::NotReady(reason),
        }
    }
}

/// A position for each journal. A journal that is not listed is at its beginning.
pub type Positions = BTreeMap<JournalId, Position>;

/// For each journal, the earlier of the two positions.
pub fn earliest(mut one: Positions, other: Positions) -> Positions {
    for (journal, position) in &mut one {
        *position = other.get(journal).copied().unwrap_or_default().min(*position);
    }
    one
}

/// A reader of the commit stream. The journals keep the entries that it has not read yet.
#[derive(Clone, Copy, Debug)]
pub enum Holder {
    Backup,
    Standbys,
    Slots,
}

/// Keeps a node's journals from trimming entries that a `Holder` has not read yet. Until the backup
/// and the standbys first call [`Retention::set`], they are assumed to need every entry. So the
/// replication slots must call it before both have.
pub struct Retention {
    journals: Arc<journal::Node>,
    needed: Mutex<[Option<Positions>; 3]>,
}

impl Retention {
    /// Starts with all journal entries retained. Must be called before the journals are first
    /// trimmed.
    pub fn new(journals: Arc<journal::Node>) -> Arc<Retention> {
        journals.retain_after(Some(&Positions::new()));
        let needed = Mutex::new([Some(Positions::new()), Some(Positions::new()), None]);
        Arc::new(Retention { journals, needed })
    }

    /// Records that `holder`, a reader of the commit stream, still needs the journal entries after
    /// these positions, so that they are not trimmed. `None` means that it needs no entries.
    pub fn set(&self, holder: Holder, after: Option<&Positions>) {
        let mut needed = self.needed.lock();
        needed[holder as usize] = after.cloned();
        self.journals.retain_after(needed.iter().flatten().cloned().reduce(earliest).as_ref());
    }
}

/// A cursor that reads the commits of all journals in timestamp order. After an error it is
/// unusable, and the caller must create a new one.
pub struct CommitStream {
    merge: Merge,
    read_up_to: BTreeMap<JournalId, Position>,
    position: StreamPosition,
}

fn broken(error: MergeError) -> Error {
    Error::Incompatible(format!("the journals do not continue the archive: {error}"))
}

impl CommitStream {
    /// Starts a stream at `position`. The caller must first check with [`crate::Source::judge`]
    /// that `position` belongs to the journals that the stream will read. A position from a copy of
    /// those journals that has since diverged is not valid.
    pub fn new(position: StreamPosition) -> CommitStream {
        let merge = Merge::new(&position.positions, position.watermark);
        CommitStream { merge, read_up_to: position.positions.clone(), position }
    }

    pub fn position(&self) -> &StreamPosition {
        &self.position
    }

    /// Returns the next commits in timestamp order. Stops when the stream has passed `watermark`,
    /// or when the commits take about `max_bytes` of memory. Commits with equal timestamps are
    /// always returned together. Local storage must have reached `watermark`.
    pub fn pull(
        &mut self,
        journals: &dyn JournalReader,
        watermark: Timestamp,
        max_bytes: usize,
    ) -> Result<Vec<DeliveredTransaction>> {
        let (mut commits, mut bytes) = (Vec::<DeliveredTransaction>::new(), 0);
        while self.merge.watermark() < watermark && bytes < max_bytes {
            // Read only from the journals that hold back the merge's watermark. The merge then
            // buffers at most one batch of entries per journal.
            for journal in self.merge.behind(self.merge.watermark().next()).collect::<Vec<_>>() {
                let after = self.read_up_to[&journal];
                let entries = journals.read(journal, after)?;
                if entries.is_empty() {
                    self.merge
                        .close(ClosedTimestamp { journal, up_to: watermark, after })
                        .map_err(broken)?;
                }
                for (position, entry) in entries {
                    self.merge.deliver(journal, position, entry).map_err(broken)?;
                    self.read_up_to.insert(journal, position);
                }
            }
            if let Some(delivery) = self.merge.release() {
                self.position.watermark = delivery.watermark;
                self.position.positions.extend(delivery.positions);
                bytes += self.merge.take_freed_bytes().map(|(_, bytes)| bytes).sum::<usize>();
                commits.extend(delivery.transactions);
            }
        }
        for commit in &commits {
            self.position.heads.advance(commit.journal, commit.tau_commit);
            self.position.last_commit = Some((commit.id, commit.tau_commit));
        }
        Ok(commits)
    }
}
