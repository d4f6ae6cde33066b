//! Raises a data directory that is below [`ClusterVersion::OLDEST`] to that version.
//!
//! Formats have only grown, so the step changes nothing but `quorate.json`, in one atomic write. After
//! a crash the directory is either untouched or raised. The WAL is not converted, because only an
//! election decides which of its last entries are committed. It is replayed as after any crash.
//!
//! No replicated row has the cluster version. So each node raises its own directory, whatever its
//! role, and needs no quorum for that.

use data_directory::DataDirectory;
use exit::{Code, Exit};
use membership::Identity;
use protocol::ClusterVersion;
use tokio::net::TcpListener;
use transport::{Security, TransportConfig};

use crate::guard;

/// Does nothing unless the directory is older. Call it after the check for a copy, which must not
/// ask the original's peers. `security` is called only if there are peers; `reach` is `--reach`.
/// `never_finalizes` is true for `--finalize-after never`.
pub async fn raise(
    directory: &mut DataDirectory,
    listener: &TcpListener,
    reach: &[(String, String)],
    never_finalizes: bool,
    security: impl FnOnce() -> Result<Security, Exit>,
) -> Result<(), Exit> {
    let Identity { cluster_id, node_id, cluster_version: from, hold_version, .. } =
        directory.identity;
    let to = ClusterVersion::OLDEST;
    if from >= to {
        return Ok(());
    }
    if hold_version {
        let path = directory.path.display();
        let message = format!(
            "{path} is held at cluster version {from}. This binary needs version {to}, which ends \
             the rollback to your earlier release. To go on, run quorate cluster finalize \
             --data-dir {path}, and start this node again"
        );
        return Err(Exit::new(Code::DataDirectory, message));
    }
    if never_finalizes {
        let message = format!(
            "{} is at cluster version {from}. This binary needs version {to}, which ends the \
             rollback to your earlier release. To go on, start once without --finalize-after never",
            directory.path.display()
        );
        return Err(Exit::new(Code::DataDirectory, message));
    }
    let peers = guard::peers(directory);
    if !peers.is_empty() {
        let transport = TransportConfig {
            address_overrides: reach.iter().cloned().collect(),
            older_peers: guard::older_peers(directory, &[]),
            ..TransportConfig::new(*cluster_id.as_bytes(), node_id.into(), security()?)
        };
        guard::check_members(&peers, &transport, listener).await?;
    }
    let change = |identity: &mut Identity| {
        identity.activate(to);
        identity.may_have_older_peers = true;
    };
    data_directory::update(&directory.path, change)?;
    // A copy runs under a cluster id that the file does not have.
    change(&mut directory.identity);
    tracing::warn!(
        "raised the data directory from cluster version {from} to {to}; a binary without that \
         version is refused from now on"
    );
    Ok(())
}
