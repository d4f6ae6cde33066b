//! Keeps this binary from running beside a node below [`ClusterVersion::OLDEST`]. Such a node would
//! misread this one's messages and commits.
//!
//! | when | check |
//! | --- | --- |
//! | before an older directory is [raised](crate::directory) | [`check_members`]: no member that answers is older |
//! | before a new node asks to join | [`check_cluster`]: the cluster is not older |
//! | whenever a member connects | [`older_peers`]: the transport refuses an older one |
//!
//! The first two only spare the operator a node that can never become ready. Safety comes from the
//! last, because a member can be silent at the start, and return later.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use data_directory::DataDirectory;
use data_directory::small_files::ADDRESS_CACHE;
use exit::{Code, Exit};
use futures::future::{join_all, select_ok};
use membership::member::cluster_version::{NodeVersion, Request};
use membership::table::view;
use membership::{NodeRecord, NodeState, wire};
use protocol::ClusterVersion;
use tokio::net::TcpListener;
use transport::TransportConfig;
use transport::discovery::answer_while_waiting;
use transport::older_peers::{OlderPeers, Rules, check_running};

const OLDEST: ClusterVersion = ClusterVersion::OLDEST;
/// The major and minor number of the release that has introduced [`OLDEST`].
const PREVIOUS_RELEASE: (u32, u32) = (0, 6);
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Judges members by their rows in the address cache.
struct Members {
    path: PathBuf,
    /// The rows that came with this node's admission, before it has a cache.
    admitted_with: Vec<NodeRecord>,
    may_have_older_peers: bool,
}

/// The rules for the transport. `admitted_with` is empty unless the node is joining.
pub fn older_peers(directory: &DataDirectory, admitted_with: &[NodeRecord]) -> Arc<OlderPeers> {
    Arc::new(OlderPeers::new(Members {
        path: directory.path.clone(),
        admitted_with: admitted_with.to_vec(),
        may_have_older_peers: directory.identity.may_have_older_peers,
    }))
}

/// Without a readable cache no member is known.
fn known_members(path: &Path) -> Vec<NodeRecord> {
    let cache = ADDRESS_CACHE.read(path).ok().flatten();
    cache.map(|text| view::parse_cache(&text)).unwrap_or_default()
}

fn release(record: &NodeRecord) -> Option<(u32, u32)> {
    let mut numbers = record.version.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

/// Whether a member must be at [`OLDEST`] or later. Its row names the release that it last ran.
///
/// Unless the directory was raised, a finalization has prepared all members. A node that has joined
/// since does not know that, so it still doubts the rows of older releases.
fn is_current(record: Option<&NodeRecord>, may_have_older_peers: bool) -> bool {
    let Some(record) = record else { return !may_have_older_peers };
    match release(record) {
        // A joining node cannot be asked before it has copied its rows.
        Some(PREVIOUS_RELEASE) => !may_have_older_peers || record.state == NodeState::Joining,
        Some(release) => release > PREVIOUS_RELEASE,
        None => false,
    }
}

impl Rules for Members {
    fn vouches_for(&self, node: u64) -> bool {
        let cached = known_members(&self.path);
        let mut records = cached.iter().chain(&self.admitted_with);
        is_current(records.find(|one| u64::from(one.node) == node), self.may_have_older_peers)
    }

    fn question(&self) -> Bytes {
        wire::encode(&Request::Status)
    }

    fn judge(&self, answer: &[u8]) -> Result<(), String> {
        match wire::decode::<NodeVersion>(answer) {
            Ok(version) if version.active >= OLDEST => Ok(()),
            Ok(version) if version.supported >= OLDEST => {
                Err(format!("runs at cluster version {}", version.active))
            }
            Ok(_) | Err(_) => {
                let (major, minor) = PREVIOUS_RELEASE;
                Err(format!("runs a release before {major}.{minor}.0"))
            }
        }
    }
}

/// The other members that the directory knows.
pub(crate) fn peers(directory: &DataDirectory) -> Vec<NodeRecord> {
    let identity = &directory.identity;
    let absent: BTreeSet<u32> =
        identity.lost_nodes.iter().copied().chain([identity.node_id]).collect();
    let mut members = known_members(&directory.path);
    members.retain(|one| one.state != NodeState::Gone && !absent.contains(&one.node));
    members
}

/// Fails if one of `peers` runs and is older. Meanwhile it answers the handshakes on `listener`, so
/// that nodes which start together do not wait for each other.
pub(crate) async fn check_members(
    peers: &[NodeRecord],
    transport: &TransportConfig,
    listener: &TcpListener,
) -> Result<(), Exit> {
    let ask = async |peer: &NodeRecord| {
        let reason = check_running(transport, peer.node.into(), &peer.node_addr).await.err()?;
        Some(format!("node {} at {} {reason}", peer.node, peer.node_addr))
    };
    let answers = tokio::select! {
        never = answer_while_waiting(transport.clone(), listener) => match never {},
        answers = join_all(peers.iter().map(ask)) => answers,
    };
    let older: Vec<String> = answers.into_iter().flatten().collect();
    if older.is_empty() {
        return Ok(());
    }
    let (major, minor) = PREVIOUS_RELEASE;
    let message = format!(
        "{}. The data directory is unchanged. Stop all nodes, and then start this binary on each. \
         To avoid downtime, first upgrade to {major}.{minor}.0 and run quorate cluster finalize",
        older.join("; ")
    );
    Err(Exit::new(Code::DataDirectory, message))
}

/// Fails if the cluster at `addresses` says that it is older. It would admit this node, and then keep
/// journal entries for a member that never starts.
pub async fn check_cluster(transport: &TransportConfig, addresses: &[String]) -> Result<(), Exit> {
    if addresses.is_empty() {
        return Ok(());
    }
    let asked =
        addresses.iter().map(|one| Box::pin(replication::service::describe(transport, one)));
    match tokio::time::timeout(DESCRIBE_TIMEOUT, select_ok(asked)).await {
        Ok(Ok((description, _))) if description.version < OLDEST => {
            Err(Exit::new(Code::DataDirectory, cannot_join(description.version)))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Fails if an older cluster, which did not answer [`check_cluster`], has admitted this node.
pub fn check_admission(identity: &membership::Identity) -> Result<(), Exit> {
    if identity.cluster_version >= OLDEST {
        return Ok(());
    }
    let message = format!(
        "{}, or run quorate node decommission {} there",
        cannot_join(identity.cluster_version),
        identity.node_id
    );
    Err(Exit::new(Code::DataDirectory, message))
}

fn cannot_join(version: ClusterVersion) -> String {
    format!(
        "the cluster is at cluster version {version}, and this binary needs {OLDEST}; upgrade the \
         cluster and start this node again"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_asked_unless_its_row_or_a_finalization_shows_that_it_is_current() {
        use NodeState::{Joining, Member};
        for (version, state, finalized, raised) in [
            ("0.5.0", Member, false, false),
            ("0.5.0", Joining, false, false),
            ("0.6.0", Member, true, false),
            ("0.6.1", Joining, true, true),
            ("0.10.0", Member, true, true),
            ("", Member, false, false),
        ] {
            let record = NodeRecord { version: version.to_owned(), state, ..NodeRecord::default() };
            let found = [false, true].map(|is_raised| is_current(Some(&record), is_raised));
            assert_eq!(found, [finalized, raised], "{version} {state:?}");
        }
        assert!(is_current(None, false) && !is_current(None, true));
    }
}
