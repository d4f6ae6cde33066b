//! Lets a node whose WAL is unusable or missing join its cluster again, under a new id.
//!
//! 1. A peer confirms that the cluster can do without the node's data
//!    ([`membership::transfer::replacement`]). Without that confirmation nothing changes.
//! 2. The node writes `rejoin.json`, marks its id as removed so that it never votes under that id
//!    again, and restarts.
//! 3. At startup the node moves its old WAL to `damaged/`, and joins through the peers listed in
//!    `rejoin.json`. After a crash this step is repeated.
//!
//! The node keeps its storage, which may have the only intact copy of some rows, and catches up from there. Only
//! storage that has other commits than the cluster is moved to `damaged/` too.
//!
//! With `--ca-dir` or `--insecure` the new id is the next unused one. A node that cannot issue
//! itself a certificate keeps the one that it has, and gets an id derived from its old one (a
//! [successor id](protocol::node_id)).
//!
//! If a cluster's first node is wiped and started without `--join`, it cannot know its cluster and
//! creates a new one. Its former peers notice that, and tell it that its address belongs to their
//! cluster. The node then takes steps 2 and 3, provided that it has only just started and no client
//! has written to it.
//!
//! Upholds: R1

mod monitor;

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use exit::{Code, Exit, from_io};
use journal::recovery::is_absent;
use membership::transfer::replacement::ask_for_release;
use membership::{NodeError, NodeRecord, NodeState, Platform};
use runtime::files::SystemFiles;
use serde::{Deserialize, Serialize};
use transport::Network;
use uuid::Uuid;

pub use self::monitor::Monitor;
use crate::copies::Provenance;
use crate::small_files::{ADDRESS_CACHE, SmallFile};
use crate::{DataDirectory, recovery};

pub(crate) const FILE: SmallFile<'_> = SmallFile::json::<Rejoin>("rejoin.json");
const DAMAGED: &str = "damaged";
/// The files that a node moves aside before it rejoins the cluster under a new id, because they
/// belong to its old id. Certificates, passwords and access rules stay in place.
const SET_ASIDE: [&str; 3] = ["journal", STORAGE, "storage.partial"];
const STORAGE: &str = "storage";
/// Becomes [`STORAGE`] when the node next opens. A joining node that has it fetches no rows.
const NEXT_STORAGE: &str = "storage.new";
const SMALL_FILES_SET_ASIDE: [SmallFile<'_>; 2] = [ADDRESS_CACHE, recovery::FILE];
/// How long a node with unusable data keeps asking its peers for permission to rejoin. The peers
/// may not answer at once, because they may be electing a leader, starting up or repairing their own files.
const ASK_TIMEOUT: Duration = Duration::from_mins(2);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of times per hour that a node rejoins the cluster, or replaces its storage while it
/// runs. A disk that keeps damaging files needs an operator.
const REJOINS_PER_HOUR_MAX: usize = 3;

thread_local! {
    /// A deliberate bug of the tests: a rejoin sets storage aside with the WAL.
    static SETS_ROWS_ASIDE: Cell<bool> = const { Cell::new(false) };
}

/// What a rejoin does with the node's storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rows {
    Keep,
    /// They belong to another history.
    #[default]
    SetAside,
}

/// The contents of `rejoin.json`.
#[derive(Default, Serialize, Deserialize)]
pub struct Rejoin {
    /// The node id that this node had before the rejoin; 0 if the file only has `times`.
    node_id: u32,
    pub cluster_id: Uuid,
    pub peers: Vec<String>,
    reason: String,
    /// The times of the recent rejoins and replacements of storage, in Unix seconds.
    times: Vec<u64>,
    #[serde(default)]
    rows: Rows,
}

fn unix_seconds() -> u64 {
    archive::WallTime::now().nanos() / 1_000_000_000
}

fn recent_rejoins(directory: &Path) -> Vec<u64> {
    let last: Option<Rejoin> = FILE.read_json(directory).ok().flatten();
    let mut times = last.map(|last| last.times).unwrap_or_default();
    times.retain(|time| unix_seconds().abs_diff(*time) < 3600);
    times
}

/// Counts a replacement of storage towards [`REJOINS_PER_HOUR_MAX`].
fn count_replacement(directory: &DataDirectory, reason: &str) {
    let (cluster_id, mut times) = (directory.identity.cluster_id, recent_rejoins(&directory.path));
    times.push(unix_seconds());
    let counted = Rejoin { cluster_id, reason: reason.to_owned(), times, ..Rejoin::default() };
    if let Err(error) = FILE.write_json(&directory.path, &counted) {
        tracing::warn!(%error, "could not record that storage was replaced");
    }
}

impl Rejoin {
    /// Continues a rejoin after a restart. The caller must hold the lock on `directory`.
    ///
    /// Returns the unfinished rejoin that `directory` records, if any, and whether the directory
    /// still has its old node id. If it does, this function also moves the node's old files to
    /// `damaged/`.
    pub fn resume(directory: &Path) -> Result<Option<(Rejoin, bool)>, Exit> {
        let Some(rejoin) = FILE.read_json::<Rejoin>(directory)? else { return Ok(None) };
        let Some(identity) = crate::identity(directory) else { return Ok(None) };
        if identity.gone && identity.node_id == rejoin.node_id {
            set_aside(directory, rejoin.node_id, rejoin.rows)?;
            if identity.cluster_id != rejoin.cluster_id {
                // The node is leaving a cluster that it created by mistake, so remove that
                // cluster's admin password file. Ignore errors, because a node that runs with
                // `--insecure` has no such file.
                let _ = std::fs::remove_file(directory.join(crate::PASSWORD_FILE));
            }
            return Ok(Some((rejoin, true)));
        }
        let is_joining =
            identity.joined == Some(membership::member::identity::JoinProgress::Admitted);
        Ok(is_joining.then_some((rejoin, false)))
    }
}

/// Moves the files of the old id to `damaged/node-ID`. Deletes the files that earlier rejoins left in
/// `damaged/`, so that they cannot fill the disk.
fn set_aside(directory: &Path, node: u32, rows: Rows) -> Result<(), Exit> {
    let damaged = directory.join(DAMAGED);
    let target = damaged.join(format!("node-{node}"));
    let work = || -> std::io::Result<()> {
        if damaged.exists() && !target.exists() {
            std::fs::remove_dir_all(&damaged)?;
        }
        std::fs::create_dir_all(&target)?;
        let (storage, next) = (directory.join(STORAGE), directory.join(NEXT_STORAGE));
        let is_mutant = cfg!(test) && SETS_ROWS_ASIDE.get();
        if rows == Rows::Keep && !is_mutant && storage.exists() && !next.exists() {
            std::fs::rename(storage, next)?;
        }
        let foreign = (rows == Rows::SetAside).then(|| NEXT_STORAGE.into());
        let small = SMALL_FILES_SET_ASIDE.iter().flat_map(|file| file.paths(Path::new("")));
        let names = small.chain(SET_ASIDE.map(Into::into)).chain(foreign);
        for name in names.filter(|name| directory.join(name).exists()) {
            std::fs::rename(directory.join(&name), target.join(&name))?;
        }
        let folders = [target.as_path(), damaged.as_path(), directory];
        folders.iter().try_for_each(|folder| std::fs::File::open(folder)?.sync_all())
    };
    work().map_err(|error| from_io(&target, "move the damaged files to", &error))
}

/// Starts a rejoin: durably marks this node's id as given up, and returns the `Exit` that restarts
/// the process, which then joins under a new id.
fn begin(
    directory: &DataDirectory,
    (cluster_id, peers): (Uuid, Vec<String>),
    reason: &str,
    rows: Rows,
) -> Exit {
    let (path, node_id) = (&directory.path, directory.identity.node_id);
    let mut times = recent_rejoins(path);
    times.push(unix_seconds());
    let rejoin = Rejoin { node_id, cluster_id, peers, reason: reason.to_owned(), times, rows };
    let stored = FILE
        .write_json(path, &rejoin)
        .and_then(|()| crate::update(path, |identity| identity.gone = true));
    let kept = path.join(DAMAGED);
    let message = format!(
        "{reason}; node {node_id} joins its cluster again under a new id, and keeps its old WAL in {}",
        kept.display()
    );
    stored.err().unwrap_or_else(|| Exit::new(Code::Restart, message))
}

/// The node's startup options that determine whether it can rejoin the cluster.
#[derive(Clone, Copy)]
pub struct RejoinOptions<'a> {
    /// The advertised node address.
    pub node_addr: &'a str,
    /// Whether the node uses TLS without `--ca-dir`, and so cannot issue itself a certificate.
    pub has_fixed_certificate: bool,
}

/// Returns the reason, if any, why this node must not replace its files by itself.
fn reason_to_keep_files(directory: &DataDirectory) -> Option<&'static str> {
    if directory.provenance != Provenance::Original {
        Some("the data directory is a copy")
    } else if recent_rejoins(&directory.path).len() >= REJOINS_PER_HOUR_MAX {
        Some("it has done so too often in the last hour; check the disk")
    } else {
        None
    }
}

/// Returns the reason, if any, why this node cannot rejoin its cluster under a
/// new id. This function asks no peer; it checks only local information. `nodes` are the cluster's
/// members as this node last knew them.
fn obstacle(
    options: RejoinOptions<'_>,
    directory: &DataDirectory,
    nodes: &[NodeRecord],
) -> Option<&'static str> {
    let identity = &directory.identity;
    let has_moved =
        nodes.iter().any(|one| one.node == identity.node_id && one.node_addr != options.node_addr);
    if let Some(reason) = reason_to_keep_files(directory) {
        Some(reason)
    } else if options.has_fixed_certificate && has_moved {
        Some(
            "its certificate is valid for a new id only at its previous node address; start it there",
        )
    } else {
        None
    }
}

/// The local node as a candidate for a rejoin.
pub struct Candidate<'a> {
    pub options: RejoinOptions<'a>,
    pub directory: &'a DataDirectory,
    pub network: &'a Network,
    /// The last known members, including this node.
    pub nodes: Vec<NodeRecord>,
    pub rows: Rows,
}

impl Candidate<'_> {
    fn peers(&self) -> impl Iterator<Item = &NodeRecord> {
        let own = self.directory.identity.node_id;
        self.nodes.iter().filter(move |one| one.node != own && one.state != NodeState::Gone)
    }

    /// Asks all peers concurrently whether this node may give up its id. If one agrees, returns
    /// the `Exit` that restarts the node to rejoin; otherwise returns the last refusal.
    async fn ask(&self, reason: &str) -> Result<Exit, String> {
        let mut asked = Vec::new();
        for peer in self.peers() {
            asked.push(Box::pin(ask_for_release(self.network, peer.node)));
        }
        if asked.is_empty() {
            return Err("it has no peers".to_owned());
        }
        futures::future::select_ok(asked).await?;
        let peers = self.peers().map(|one| one.node_addr.clone()).collect();
        Ok(begin(self.directory, (self.directory.identity.cluster_id, peers), reason, self.rows))
    }

    /// Tries to rejoin the cluster under a new id, because this node's WAL is unusable. If a
    /// peer agrees, returns the `Exit` that restarts the
    /// process to rejoin. Otherwise returns `exit` unchanged.
    pub async fn replace(&self, exit: Exit, stop: impl Future<Output = ()>) -> Exit {
        if self.peers().next().is_none() {
            return exit;
        }
        let mut refusal = "no peer answers".to_owned();
        if let Some(obstacle) = obstacle(self.options, self.directory, &self.nodes) {
            obstacle.clone_into(&mut refusal);
        } else {
            tracing::warn!(reason = %exit, "asking the other nodes whether this one may join again");
            for peer in self.peers() {
                self.network.set_address(u64::from(peer.node), peer.node_addr.clone());
            }
            let asking = async {
                while !*self.network.decommissioned().borrow() {
                    match self.ask(&exit.message).await {
                        Ok(restart) => return Some(restart),
                        Err(reason) => refusal = reason,
                    }
                    tokio::time::sleep(CHECK_INTERVAL).await;
                }
                "it has been removed from its cluster; start it on an empty directory with --join"
                    .clone_into(&mut refusal);
                None
            };
            let asked = tokio::select! {
                asked = tokio::time::timeout(ASK_TIMEOUT, asking) => asked.ok().flatten(),
                () = stop => None,
            };
            if let Some(restart) = asked {
                return restart;
            }
        }
        tracing::warn!(reason = refusal, "this node keeps its files and does not join again");
        exit
    }
}

/// The nodes in the address cache, which is readable even if storage is not.
pub fn cached_nodes(platform: &Arc<dyn Platform>) -> Vec<NodeRecord> {
    membership::table::view::load_cache(&**platform)
}

/// Fails if an established member of a multi-node cluster has neither a WAL nor its end file. Such
/// a node has forgotten its votes and must not vote again.
pub fn check_log_exists(directory: &DataDirectory, nodes: &[NodeRecord]) -> Result<(), NodeError> {
    let (folder, own) = (directory.file("journal"), directory.identity.node_id);
    let is_missing =
        is_absent(&SystemFiles, &recovery::journal_config(&directory.path, &directory.identity));
    let has_run = nodes.iter().any(|one| one.node == own && one.state.is_established());
    let has_peers = nodes.iter().any(|one| one.node != own && one.state != NodeState::Gone);
    if is_missing && has_run && has_peers {
        return Err(NodeError::Corrupt(format!("the log in {} is missing", folder.display())));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejoining_node_keeps_only_its_latest_set_of_damaged_files() {
        let home = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| home.path().join(name);
        for (node, name) in [(1, "journal"), (4, "journal"), (4, "storage")] {
            std::fs::create_dir(path(name)).expect("created");
            set_aside(home.path(), node, Rows::SetAside).expect("moved");
            assert!(!path(name).exists());
        }
        assert!(!path("damaged/node-1").exists());
        assert!(path("damaged/node-4/journal").exists() && path("damaged/node-4/storage").exists());
    }

    #[test]
    #[should_panic(expected = "storage.new/rows")]
    fn rejoin_that_sets_its_rows_aside_is_caught() {
        SETS_ROWS_ASIDE.set(true);
        rejoining_node_keeps_its_rows_across_a_repeated_start_unless_they_are_foreign();
    }

    #[test]
    fn rejoining_node_keeps_its_rows_across_a_repeated_start_unless_they_are_foreign() {
        let home = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| home.path().join(name);
        std::fs::create_dir_all(path("storage/rows")).expect("created");
        for _ in 0..2 {
            set_aside(home.path(), 1, Rows::Keep).expect("moved");
            assert!(path("storage.new/rows").exists() && !path("storage").exists());
        }
        set_aside(home.path(), 4, Rows::SetAside).expect("moved");
        assert!(path("damaged/node-4/storage.new/rows").exists() && !path("storage.new").exists());
    }
}
