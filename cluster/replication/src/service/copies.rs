//! Replication in a copied data directory. The copy runs under a new cluster id, but its
//! replication record still names the original cluster.
//!
//! The node keeps this *inherited* record unchanged, because `node confirm-move` may still declare
//! the copy to be the original. Meanwhile the node hides the other clusters that the record lists,
//! and neither contacts nor answers them.

use archive::stream::StreamPosition;
use topology::ClusterRole;
use uuid::Uuid;

use crate::batch::Changes;
use crate::directory::Directory;
use crate::error::{Error, Result};
use crate::store::{Record, Store};

pub const COPY_ADVICE: &str = "This data directory is a copy, so it is cut off from the original's nodes, standbys, \
    archive and clients. Stop the node. Then run quorate cluster detach to make it an independent database, or quorate \
    node confirm-move if it replaces the original for good.";

/// Converts the replication record that was copied with the data directory, so that it belongs to
/// the copy, whose cluster id is `cluster`. The result keeps the role of the original, but lists no
/// other clusters.
pub(super) fn without_other_clusters(inherited: &Record, cluster: Uuid) -> Record {
    Record { state: inherited.state.of_copy(cluster), directory: Directory::new(cluster) }
}

/// Makes a cluster whose data directory was copied from another cluster an independent primary, by
/// replacing the copied replication state. Does nothing if the stored state is already this
/// cluster's own.
pub(super) async fn detach(store: &Store, cluster: Uuid) -> Result<()> {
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
    store.update(Changes::NONE, decide).await.map(drop)
}
