//! Replication in a copied data directory, which runs under another cluster id than the one in its record.
//!
//! Such an *inherited* record stays stored, because `node confirm-move` may still declare the
//! directory the original. The node hides the other clusters in the record, never changes it, and
//! neither contacts nor answers those clusters.

use std::sync::atomic::Ordering;

use archive::stream::StreamPosition;
use topology::ClusterRole;

use super::Replication;
use crate::batch::Changes;
use crate::directory::Directory;
use crate::error::{Error, Result};
use crate::store::Record;

pub const COPY_ADVICE: &str = "This data directory is a copy, so it is cut off from the original's nodes, standbys, \
    archive and clients. Stop the node. Then run quorate cluster detach to make it an independent database, or quorate \
    node confirm-move if it replaces the original for good.";

impl Replication {
    pub(super) fn has_inherited_record(&self) -> bool {
        self.has_inherited_record.load(Ordering::Relaxed)
    }

    /// The stored record, without the other clusters if it is inherited.
    pub(super) fn own_view(&self, stored: Record) -> Record {
        let cluster = self.cluster_id();
        let is_inherited = stored.state.cluster() != cluster;
        self.has_inherited_record.store(is_inherited, Ordering::Relaxed);
        if !is_inherited {
            return stored;
        }
        Record { state: stored.state.of_copy(cluster), directory: Directory::new(cluster) }
    }

    /// Replaces an inherited record with that of a primary without standbys.
    pub async fn detach(&self) -> Result<()> {
        let cluster = self.cluster_id();
        let decide = |record: Option<&Record>, start: &StreamPosition| {
            let Some(record) = record.filter(|record| record.state.cluster() != cluster) else {
                return Ok(None);
            };
            if record.state.role() == ClusterRole::Seeding {
                return Err(Error::refused(
                    "this directory was copied from a standby that was seeding, so its rows are incomplete",
                ));
            }
            let state = record.state.detached(cluster, start.clone());
            Ok(Some(Record { state, directory: Directory::new(cluster) }))
        };
        self.store.update(Changes::NONE, decide).await?;
        self.refresh()
    }
}
