//! Resync: replaces the storage of a member that needs journal entries which the other nodes have
//! already trimmed, or whose storage is too damaged to start.
//!
//! 1. A leader sends a Raft snapshot instead of the entries. The node stops applying entries and
//!    restarts its process.
//! 2. At startup the node finds a gap between the last entry that its storage has applied and the
//!    first entry in its log. It copies another node's storage to `storage.partial`.
//! 3. If the copy matches its checksums and is recent enough to close that gap, it is renamed to
//!    `storage.new`, and the process restarts again.
//! 4. At startup `storage.new` replaces `storage`.
//! 5. If the source held only some of the node's slots, the node corrects its membership row when it
//!    registers, and gains the others before it is ready.
//!
//! Each step is determined by what is on disk, so after a crash the node repeats the interrupted
//! step. The node keeps its Raft log and votes, and therefore its id. The old rows stay until the
//! copy is durable, and are never served.
//!
//! Damaged storage begins at step 2, and is kept after step 3. No step needs a quorum, so one intact node
//! can heal all others. If storage opens, the node first tries to [repair](crate::transfer::repair) its bad blocks,
//! and supplies its intact ranges to the repairs of other nodes.
//!
//! A node that damage has not stopped copies while it runs. A peer asks for a lost range as of its own watermark,
//! so only a node that goes on applying commits can supply it.
//!
//! Example: B cannot repair its storage, and A has a bad block in other rows. A's snapshot reaches that block,
//! fetches the range from B, and continues. B sets its files aside once it has the whole copy. If no source has all of
//! B's slots, B copies from one source after the other until each slot has been read, and keeps the last copy.
//!
//! Upholds: R1

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use journal::recovery::trimmed_positions;
use protocol::JournalId;
use protocol::journal::Position;
use protocol::slots::SlotSet;
use storage::StorageOptions;
use transport::Network;

use crate::member::Context;
use crate::member::hooks::Mutation;
use crate::member::platform::{Folder, blocking, open_storage};
use crate::member::startup::journal_config;
use crate::table::view;
use crate::transfer::repair::Repairer;
use crate::transfer::snapshot::{FetchError, Fetcher};
use crate::{Identity, Membership, NodeError, NodeRecord, NodeState, Platform};

/// The pause before the next attempt, after copying storage has failed from every source node.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// A node with damaged storage exits after this many attempts.
const DAMAGED_ATTEMPTS_MAX: u32 = 16;

type Positions = BTreeMap<JournalId, Position>;
/// Says whether the node can continue from a copy that has these positions.
type IsRecent<'a> = &'a (dyn Fn(&Positions) -> bool + Sync);

fn reaches(positions: &Positions, required: &Positions) -> bool {
    required.iter().all(|(journal, at)| positions.get(journal).copied().unwrap_or_default() >= *at)
}

/// Why storage must be replaced.
pub(crate) enum Cause {
    /// It must reach this position in each journal.
    Behind(Positions),
    Damaged {
        reason: String,
        repairer: Option<Box<Repairer>>,
    },
}

/// A node whose storage must be replaced before it can run.
pub struct Resync {
    pub(crate) identity: Identity,
    pub(crate) membership: Arc<Membership>,
    pub(crate) network: Network,
    pub(crate) platform: Arc<dyn Platform>,
    pub(crate) cause: Cause,
    pub(crate) mutation: Option<Mutation>,
}

impl Resync {
    /// Copies a storage snapshot from another node, and returns [`NodeError::Restart`] on success. A
    /// node that is only behind retries without limit.
    pub async fn run(self) -> NodeError {
        let mut removed = self.network.decommissioned();
        tokio::select! {
            fetched = self.fetch() => {
                fetched.err().unwrap_or_else(|| NodeError::Restart("storage was copied or repaired".to_owned()))
            }
            _ = removed.wait_for(|removed| *removed) => NodeError::Removed,
        }
    }

    async fn fetch(&self) -> Result<(), NodeError> {
        let required = match &self.cause {
            Cause::Behind(required) => required,
            Cause::Damaged { reason, repairer } => {
                return self.heal(reason, repairer.as_deref()).await;
            }
        };
        let is_recent = |at: &Positions| reaches(at, required);
        while !self.copy("storage is behind the journals", &is_recent, SlotSet::NONE).await? {
            tracing::warn!(
                "no node could supply this node's rows; retrying. Start a node that has them, or join a new node \
                 and run quorate node decommission {}",
                self.identity.node_id
            );
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    async fn heal(&self, reason: &str, repairer: Option<&Repairer>) -> Result<(), NodeError> {
        tracing::error!(
            reason,
            "storage is damaged, and is restored from the other nodes; check the disk"
        );
        let platform = &*self.platform;
        let (files, directory) = platform.journal_files();
        let config = journal_config(directory, &self.identity, Duration::ZERO, Duration::ZERO);
        // The copy must reach the positions up to which the WAL is trimmed. If the WAL is unreadable, any
        // copy is accepted: the next start repairs the WAL, and copies again if this one is too old.
        let trimmed = move || trimmed_positions(&*files, &config).unwrap_or_default();
        let required = blocking(platform, trimmed).await.map_err(NodeError::Failed)?;
        // Storage that opens may have the only intact copy of some rows.
        let unread = repairer.map(|repairer| repairer.storage.slots().held()).unwrap_or_default();
        for attempt in 0..DAMAGED_ATTEMPTS_MAX {
            if attempt > 0 {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            if let Some(repairer) = repairer
                && repairer.repair_once().await
            {
                return platform.remove(Folder::PartialSnapshot);
            }
            if self.copy("storage is damaged", &|at| reaches(at, &required), unread).await? {
                return self.set_aside();
            }
        }
        platform.remove(Folder::PartialSnapshot)?;
        Err(NodeError::Corrupt(format!(
            "{reason}; no other node could supply the rows: start one that has them and then this node, or \
             restore a backup"
        )))
    }

    /// Tries each source once, while the node of `context` runs. Returns whether a copy is stored.
    pub(crate) async fn copy_beside(&self, context: &Context) -> Result<bool, NodeError> {
        let Context { journals, storage, repair, .. } = context;
        repair.is_copying.store(true, Ordering::Relaxed);
        let applied = storage.applied().positions;
        // The node replays the entries that the copy lacks.
        let is_recent = |copied: &Positions| {
            context.journal_ids().all(|journal| {
                let at = |all: &Positions| all.get(&journal).copied().unwrap_or_default();
                let is_kept = journals.trim_point_before(journal, at(copied)).is_some();
                let is_readable = !journals.has_holes(journal) || at(copied) >= at(&applied);
                journals.is_following(journal) || is_kept && is_readable
            })
        };
        // This node may have the only intact copy of a block that another holder has not read yet.
        let own = self.membership.get(self.identity.node_id);
        let unread = own.map(|own| own.kept_slots()).unwrap_or_default();
        let stored = self.copy("storage is damaged", &is_recent, unread).await;
        // After a copy, the last checkpoint before the restart must not trim the log either.
        repair.is_copying.store(stored == Ok(true), Ordering::Relaxed);
        stored
    }

    /// Keeps the damaged storage that a stored copy replaces. The node must have stopped.
    pub(crate) fn set_aside(&self) -> Result<(), NodeError> {
        if !self.platform.exists(Folder::Storage) {
            return Ok(());
        }
        self.platform.remove(Folder::DamagedStorage)?;
        self.platform.rename(Folder::Storage, Folder::DamagedStorage)
    }

    /// Tries each source once. Returns whether a verified, recent copy is stored. None is kept before
    /// the sources have together supplied the slots in `unread`.
    async fn copy(
        &self,
        why: &str,
        is_recent: IsRecent<'_>,
        mut unread: SlotSet,
    ) -> Result<bool, NodeError> {
        let Resync { identity, network, platform, .. } = self;
        match self.mutation {
            Some(Mutation::SetAsideBeforeCopy) => self.set_aside()?,
            Some(Mutation::IgnoreUnreadSlots) => unread = SlotSet::NONE,
            Some(_) | None => {}
        }
        let partial = Folder::PartialSnapshot;
        let fetcher = Fetcher { network, platform, folder: partial, identity };
        let mut sources = self.sources();
        fetcher.prefer_unfinished(&mut sources).await;
        for source in sources {
            let record = u32::try_from(source).ok().and_then(|node| self.membership.get(node));
            let held = record.map(|record| record.held_slots()).unwrap_or_default();
            if !unread.is_empty() && (unread & held).is_empty() {
                continue;
            }
            tracing::warn!(source, "{why}; fetching a snapshot");
            match fetcher.fetch(source).await {
                Ok(()) => {
                    let (positions, slots) = self.verify(partial).await?;
                    unread -= slots;
                    if !unread.is_empty() {
                        tracing::warn!(slots = unread.len(), "other nodes must supply more slots");
                    } else if is_recent(&positions)
                        || self.mutation == Some(Mutation::AcceptOldCopy)
                    {
                        platform.update_identity(&|own| own.may_lack_slots = true)?;
                        return platform.rename(partial, Folder::CompleteSnapshot).map(|()| true);
                    } else {
                        tracing::warn!(source, "that node's storage is behind too");
                    }
                }
                Err(FetchError::Remote(reason)) => {
                    tracing::warn!(source, reason, "could not fetch the snapshot");
                }
                Err(FetchError::Local(reason)) => {
                    platform.remove(partial)?;
                    if platform.exists(Folder::DamagedStorage) {
                        tracing::warn!(reason, "deleting damaged/storage to free disk space");
                        return platform.remove(Folder::DamagedStorage).map(|()| false);
                    }
                    return Err(NodeError::Failed(format!(
                        "could not store a snapshot from node {source}: {reason}; the data directory needs free \
                         space for a second copy of this node's rows"
                    )));
                }
            }
        }
        Ok(false)
    }

    /// The nodes from which this node can copy its rows. Those that have most of them come first, and
    /// among these the ones in its own region.
    fn sources(&self) -> Vec<u64> {
        let Identity { node_id, role, share, .. } = self.identity;
        let own = NodeRecord { role, share, ..self.membership.get(node_id).unwrap_or_default() };
        // Treat nodes that are listed as joining as possible sources of the storage copy too: this
        // node's membership table is stale, so they may be members by now. A node that is still
        // joining rejects the request.
        let rank = |one: NodeRecord| {
            let is_distant = one.locality.region != own.locality.region;
            let one = NodeRecord { state: NodeState::Member, ..one };
            let missing = one.missing_for(&own)?.len();
            (one.node != node_id).then_some((missing, is_distant, u64::from(one.node)))
        };
        let sources: BTreeSet<_> = self.membership.nodes().into_iter().filter_map(rank).collect();
        sources.into_iter().map(|(_, _, node)| node).collect()
    }

    /// Reads a copy back from the disk, and returns its positions and its slots.
    async fn verify(&self, folder: Folder) -> Result<(Positions, SlotSet), NodeError> {
        let storage = open_storage(&self.platform, folder, StorageOptions::default()).await?;
        let reads_back = self.mutation != Some(Mutation::SkipReadBack);
        let verify = move || {
            storage.verify(&mut |_| reads_back).map_err(|error| {
                NodeError::Corrupt(format!("the copied rows cannot be read back: {error}"))
            })?;
            // A copy with which the start fails would be followed by another one.
            view::read_stored(&storage)
                .map(|_| (storage.applied().positions, storage.slots().held()))
        };
        blocking(&*self.platform, verify).await.map_err(NodeError::Failed)?
    }
}

/// Replaces storage with a complete snapshot, if there is one. Must run before storage is opened.
pub(crate) fn install_snapshot(platform: &dyn Platform) -> Result<(), NodeError> {
    if !platform.exists(Folder::CompleteSnapshot) {
        return Ok(());
    }
    platform.remove(Folder::Storage)?;
    platform.rename(Folder::CompleteSnapshot, Folder::Storage)
}
