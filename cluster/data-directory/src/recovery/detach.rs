//! The quorum recovery that `quorate cluster detach` runs to turn a copy of one member's data
//! directory into a single-node cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use exit::Exit;
use membership::Identity;
use membership::health::recovery::plan::{AppliedEntries, Plan};
use protocol::{JournalId, Timestamp};
use storage::Storage;

use super::{Order, Progress, Record, log_failed, open_log, survey};

/// The planned quorum recovery that turns a copied data directory into a single-node cluster. The
/// node runs it at its next start.
pub struct DetachRecovery {
    record: Record,
    /// The copied data directory contains every commit up to this timestamp.
    pub complete_until: Timestamp,
    /// The number of commits in the copied journals that are later than `complete_until`. The
    /// journals are complete only up to that time, so these commits may depend on others that the
    /// copy lacks.
    pub later_commits: u64,
}

impl DetachRecovery {
    /// Plans the quorum recovery by which a copied data directory drops `peers`, the other nodes of
    /// the original cluster. Returns `None` if that recovery has already begun.
    pub fn prepare(
        directory: &Path,
        identity: &Identity,
        storage: &Storage,
        peers: BTreeSet<u32>,
        keep_later_commits: bool,
    ) -> Result<Option<DetachRecovery>, Exit> {
        match Record::read(directory)? {
            Some(record) if record.order.lost == peers && record.plan.is_some() => return Ok(None),
            Some(record) if record.progress == Progress::Ordered && record.plan.is_some() => {
                return Err(Exit::failure("the node was copied during a recovery; copy it again"));
            }
            Some(_) | None => {}
        }
        let (applied, own) = (storage.applied(), identity.node_id);
        let (watermark, entries) = AppliedEntries::of(storage, identity.shards().shard_count());
        let surveyed = survey(directory, identity, (watermark, entries.clone()))?;
        let surveys = BTreeMap::from([(own, surveyed)]);
        let plan = Plan::new(&surveys);
        let (cut, has_logs) = (plan.cut, plan.check(&surveys).is_ok());
        let (log, mut later_commits) = (open_log(directory, identity).map_err(log_failed)?, 0);
        for journal in (0..identity.shards().shard_count()).map(JournalId) {
            let summary = log.summary(journal, cut).map_err(log_failed)?;
            let position = applied.positions.get(&journal).copied().unwrap_or_default();
            if !has_logs || summary.last.is_none() || position < summary.trimmed {
                return Err(Exit::failure(
                    "the node had not caught up with its cluster; copy another one",
                ));
            }
            later_commits += summary.later_commits;
        }
        let survivors = BTreeMap::from([(own, String::new())]);
        let record = Record {
            order: Order { lost: peers, survivors, keep_later_commits, skip: None },
            progress: Progress::Ordered,
            watermark,
            applied: entries,
            survey: None,
            plan: None,
            waiting_for: Vec::new(),
        };
        Ok(Some(DetachRecovery { record, complete_until: cut, later_commits }))
    }

    /// Stores the recovery plan in the directory, so that the node carries it out at its next
    /// start. The directory must already have its own cluster id. Otherwise the node would tell the
    /// original cluster's members that they were removed.
    pub fn store(&self, directory: &Path) -> Result<(), Exit> {
        self.record.write(directory)
    }
}
