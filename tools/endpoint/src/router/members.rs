//! Tracks which clusters belong to the global database (a primary and its standbys), and their
//! highest epoch. The epoch rises with each change of primary.
//!
//! A cluster that the primary no longer lists has been removed. The cluster itself may not know
//! that it was removed, so its reports are ignored, even if they have a higher epoch.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(crate) struct Members {
    /// The highest replication epoch that each cluster has reported. The epoch rises with each
    /// change of primary.
    epochs: BTreeMap<String, u64>,
    /// For each cluster that has reported itself as the primary, the member clusters that it last
    /// listed.
    listed: BTreeMap<String, BTreeSet<String>>,
    removed: BTreeSet<String>,
}

impl Members {
    pub(crate) fn epoch(&self) -> u64 {
        self.epochs.values().copied().max().unwrap_or(0)
    }

    pub(crate) fn is_removed(&self, cluster: &str) -> bool {
        self.removed.contains(cluster)
    }

    /// Updates the known clusters from `listed`, the member clusters that a node of `cluster` has
    /// reported. Only the report of a ready primary can remove clusters, because other nodes may
    /// have an old list.
    pub(crate) fn observe(
        &mut self,
        cluster: &str,
        epoch: u64,
        is_ready_primary: bool,
        listed: &BTreeSet<String>,
    ) {
        let before = self.epoch();
        if self.is_removed(cluster) {
            return;
        }
        let highest = self.epochs.entry(cluster.to_owned()).or_default();
        *highest = epoch.max(*highest);
        if epoch < before {
            return;
        }
        if is_ready_primary {
            let earlier = self.listed.entry(cluster.to_owned()).or_default();
            self.removed.extend(earlier.difference(listed).cloned());
            earlier.clone_from(listed);
        }
        if is_ready_primary || epoch > before {
            self.removed.retain(|one| !listed.contains(one));
        }
    }

    /// Handles a cluster that reports the id of a different global database (a primary and its
    /// standbys) than the one that this endpoint serves. Such a cluster never belonged to the
    /// served database, so its epoch is forgotten.
    pub(crate) fn note_independent(&mut self, cluster: &str, global_id: &str) {
        // A node that has not yet learned the id of its global database (a primary and its
        // standbys) reports its cluster's id instead. That report does not prove that the cluster
        // belongs to another database.
        if global_id != cluster {
            self.epochs.remove(cluster);
        }
    }
}
