//! Tracks which clusters belong to the global database (a primary and its standbys), and the
//! highest epoch that they have reported. The epoch rises with every switchover or failover.
//!
//! A cluster that disappears from the primary's list has been removed. It may be unaware of its
//! removal, so its reports are ignored, even if they have a higher epoch.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(crate) struct Members {
    /// The highest epoch that each cluster has reported. The epoch rises with every switchover or
    /// failover.
    epochs: BTreeMap<String, u64>,
    /// For each cluster, the cluster ids that it listed when it last answered a probe as the
    /// primary. A list names the primary and its standbys.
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

    /// Records what a node of `cluster` has reported. `listed` holds the ids of the primary and
    /// standby clusters that the node knows of. It may be stale if the node is not ready.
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

    /// Forgets the epoch of `cluster`, because that cluster has reported that it now belongs to
    /// `global_id`, a different global database (a primary with its standbys).
    pub(crate) fn note_independent(&mut self, cluster: &str, global_id: &str) {
        // A node may not yet know the id of its global database (the primary and its standbys). It
        // then reports its own cluster's id as `global_id`. Ignore such a report: it does not mean
        // that the cluster has left the global database.
        if global_id != cluster {
            self.epochs.remove(cluster);
        }
    }
}
