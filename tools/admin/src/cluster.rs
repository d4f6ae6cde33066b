//! `quorate node` and `quorate cluster`: sends a command to a running node and reports its
//! progress.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use exit::{Code, Exit, println};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use membership::{Command, Divide, Identity, PlacementMode};
use protocol::ClusterVersion;
use serde::Serialize;
use tokio::time::Instant;
use units::parse_duration;

use crate::api::status::StatusDocument;
use crate::api::{CLUSTER_PATH, UpgradeCommand};
use crate::backup::{self, BackupOptions};
use crate::copies::{ConfirmMoveOptions, DetachOptions};
use crate::http_client::{self, Client};
use crate::node_options::NodeOptions;
use crate::recover::RecoverOptions;
use crate::replication::{ReplicationCommand, RpoLimit};
use crate::reset_wal::ResetWalOptions;
use crate::salvage::SalvageOptions;
use crate::status;

/// How long a command is retried while the node is unavailable.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The node that receives a command, and how long to wait for the result.
#[derive(Debug, Args)]
pub struct Target {
    #[command(flatten)]
    pub node: NodeOptions,
    /// How long to wait for completion; the operation continues after a timeout.
    #[arg(long, default_value = "5min", value_parser = parse_duration, value_name = "TIME")]
    pub wait: Duration,
}

/// The subcommands of `quorate node` that change something.
#[derive(Debug, Subcommand)]
pub enum NodeChange {
    /// Move a node's Raft leaderships and SQL sessions to other nodes. It stays a member, and stays
    /// drained across restarts.
    Drain {
        /// Node id.
        #[arg(value_name = "NODE")]
        node: u32,
        #[command(flatten)]
        target: Target,
    },
    /// Return a drained node to service.
    Undrain {
        /// Node id.
        #[arg(value_name = "NODE")]
        node: u32,
        #[command(flatten)]
        target: Target,
    },
    /// Permanently remove live or dead nodes. Their ids are never reused.
    Decommission {
        /// Node ids.
        #[arg(value_name = "NODE", required = true)]
        nodes: Vec<u32>,
        /// Proceed even if this leaves too few voters or a single replica of some rows.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        target: Target,
    },
    /// Declare that a stopped node's data directory was moved, not copied, so that it keeps its
    /// place in its cluster.
    ConfirmMove(ConfirmMoveOptions),
    /// Replace the damaged WAL of a stopped node, and continue from its storage as a new database.
    ResetWal(ResetWalOptions),
    /// Make a copy of a single node readable for a dump, if a bad block holds system records.
    Salvage(SalvageOptions),
}

impl NodeChange {
    pub async fn run(self) -> Result<(), Exit> {
        let (command, target) = match self {
            NodeChange::ConfirmMove(options) => return options.run(),
            NodeChange::ResetWal(options) => return options.run().await,
            NodeChange::Salvage(options) => return options.run().await,
            NodeChange::Drain { node, target } => (Command::Drain { node }, target),
            NodeChange::Undrain { node, target } => (Command::Undrain { node }, target),
            NodeChange::Decommission { nodes, force, target } => {
                (Command::Decommission { nodes, force }, target)
            }
        };
        run(&target.node, &command, target.wait, &print).await
    }
}

/// `quorate cluster`.
#[derive(Debug, Subcommand)]
pub enum ClusterChange {
    /// Change cluster settings. `quorate status --json` shows the current values.
    #[command(arg_required_else_help = true)]
    Set {
        /// Voters per journal: 3, 5 or 6 (limited by the number of nodes).
        #[arg(long, value_name = "N")]
        journal_replicas: Option<u32>,
        /// Preferred regions for journal leaders, best first; "" for no preference.
        #[arg(long, value_name = "NAME,...")]
        leader_region: Option<String>,
        /// "auto" chooses the nodes for the rows and votes; "manual" leaves them where they are.
        #[arg(long, value_name = "MODE")]
        placement: Option<PlacementMode>,
        /// "auto" divides the rows and votes only when disk space or write load calls for it; "always"
        /// whenever there are enough nodes.
        #[arg(long, value_name = "MODE")]
        divide: Option<Divide>,
        /// Least number of copies of divided rows, 2 to 64; or "auto" for as many as voters.
        #[arg(long, value_parser = parse_copies, value_name = "N")]
        copies: Option<u32>,
        /// Back up continuously to a directory or s3://BUCKET/PREFIX; "off" stops.
        #[arg(long, value_name = "URL")]
        archive: Option<String>,
        /// How far back the cluster can be restored: 1d to 35d.
        #[arg(long, value_parser = backup::parse_retention, value_name = "TIME")]
        archive_retention: Option<Duration>,
        /// The file with the archive's key, which every node needs. It encrypts a new archive.
        #[arg(long, value_name = "FILE")]
        archive_key_file: Option<PathBuf>,
        /// Encrypt a new archive with the output of this command. Every node must have been started
        /// with it.
        #[arg(long, conflicts_with = "archive_key_file", value_name = "COMMAND")]
        archive_key_command: Option<String>,
        /// Pause commits while all standbys lag by more than TIME; or "off". Set it on the primary.
        #[arg(long, value_parser = RpoLimit::parse, value_name = "TIME")]
        rpo_limit: Option<RpoLimit>,
        #[command(flatten)]
        target: Target,
    },
    /// Prevent automatic finalization of an upgrade, so that nodes can still roll back.
    Hold(Target),
    /// Activate this binary's cluster version. All nodes must run it, and none can roll back
    /// afterwards.
    Finalize(Target),
    /// Restore quorum after the permanent loss of half of a journal's voters or more. If no journal
    /// has lost more than half, no acknowledged commit is lost. Otherwise the command shows what may
    /// be lost, and asks before it acts.
    ///
    /// All surviving nodes must be running. Never run this while the lost nodes are only cut off:
    /// the cluster would split into two databases.
    Recover(RecoverOptions),
    /// End the alert that the cluster has lost commits.
    ClearLostCommits(Target),
    /// Make the copy of a single node's data directory an independent database, without standbys or
    /// an archive.
    Detach(DetachOptions),
    #[command(flatten)]
    Replication(ReplicationCommand),
}

fn parse_copies(text: &str) -> Result<u32, &'static str> {
    match text {
        "auto" => Ok(0),
        number => {
            number.parse().ok().filter(|copies| *copies > 0).ok_or("expected 2 to 64, or auto")
        }
    }
}

impl ClusterChange {
    pub async fn run(self) -> Result<(), Exit> {
        let (command, target) = match self {
            ClusterChange::Hold(target) => {
                return run_upgrade(&target, UpgradeCommand::Hold).await;
            }
            ClusterChange::Finalize(target) => {
                if let Some(path) = target.node.data_dir().filter(|path| is_held_too_low(path)) {
                    return end_hold(path);
                }
                return run_upgrade(&target, UpgradeCommand::Finalize).await;
            }
            ClusterChange::ClearLostCommits(target) => (Command::ClearLostCommits, target),
            ClusterChange::Detach(options) => return options.run(),
            ClusterChange::Replication(command) => return command.run().await,
            ClusterChange::Recover(options) => return options.run().await,
            ClusterChange::Set {
                journal_replicas,
                leader_region,
                placement,
                divide,
                copies,
                archive,
                archive_retention,
                archive_key_file,
                archive_key_command,
                rpo_limit,
                target,
            } => {
                let backup = BackupOptions {
                    archive,
                    archive_retention,
                    archive_key_file,
                    archive_key_command,
                };
                if let NodeOptions::Remote(_) = target.node {
                    backup.check_for_remote_node()?;
                }
                let change = backup.change()?;
                let has_others = change != Default::default() || rpo_limit.is_some();
                if let Some(limit) = rpo_limit {
                    limit.set(&target.node, target.wait).await?;
                }
                if change != Default::default() {
                    backup::configure(target.node.client()?, change).await?;
                }
                if has_others
                    && journal_replicas.is_none()
                    && leader_region.is_none()
                    && placement.is_none()
                    && divide.is_none()
                    && copies.is_none()
                {
                    return Ok(());
                }
                let leader_regions = leader_region.map(|regions| {
                    let names = regions.split(',').map(str::trim).filter(|name| !name.is_empty());
                    names.map(str::to_owned).collect()
                });
                (
                    Command::Set { journal_replicas, leader_regions, placement, divide, copies },
                    target,
                )
            }
        };
        run(&target.node, &command, target.wait, &print).await
    }
}

async fn send(client: &Client, command: &impl Serialize) -> Result<String, Exit> {
    let reply = http_client::post(client, CLUSTER_PATH, command).await?;
    let (code, answer) = (reply.status().as_u16(), reply.text().await?);
    match code {
        200 => Ok(answer),
        503 => Err(Exit::new(Code::NotReady, answer)),
        _ => Err(Exit::failure(answer)),
    }
}

fn copying(document: &StatusDocument) -> String {
    let slots: usize = document.nodes.iter().map(|node| node.slots_to_copy).sum();
    format!("{slots} slots are being copied")
}

/// Describes the work that the command still has to finish; empty when it is complete.
fn pending_work(command: &Command, document: &StatusDocument) -> Vec<String> {
    let is_automatic = document.placement == PlacementMode::Auto;
    match command {
        Command::Drain { node } => {
            let led = document.journals.iter().filter(|one| one.leader == Some((*node).into()));
            let led = led.count();
            let own = document.node_id == *node;
            let sessions = if own { document.sessions } else { 0 };
            let mut left = Vec::new();
            if led > 0 {
                left.push(format!("node {node} leads {led} journals"));
            }
            if sessions > 0 {
                left.push(format!("node {node} has {sessions} sessions"));
            }
            left
        }
        Command::Decommission { nodes, .. } | Command::Recover { lost: nodes } => nodes
            .iter()
            .filter_map(|node| {
                let number = u64::from(*node);
                let votes = document.journals.iter().filter(|one| one.voters.contains(&number));
                let keeps = document.journals.iter().filter(|one| one.learners.contains(&number));
                let (votes, keeps) = (votes.count(), keeps.count());
                let entry = document.nodes.iter().find(|known| known.node_id == *node);
                (entry.is_some() || votes + keeps > 0).then(|| {
                    match entry.map_or(0, |entry| entry.slots_to_drop) {
                        slots if slots > 0 && is_automatic && votes == 0 => format!(
                            "node {node} keeps {slots} slots until other nodes have them; {}",
                            copying(document)
                        ),
                        _ => format!(
                            "node {node} is a voter in {votes} journals and a learner in {keeps}"
                        ),
                    }
                })
            })
            .collect(),
        Command::Set { placement: Some(PlacementMode::Auto), .. } => {
            let is_pending = document.is_rebalancing || !is_automatic;
            is_pending.then(|| format!("rebalancing; {}", copying(document))).into_iter().collect()
        }
        Command::Set { divide, copies, .. } if divide.is_some() || copies.is_some() => {
            let rebalancing = || format!("rebalancing; {}", copying(document));
            document.is_rebalancing.then(rebalancing).into_iter().collect()
        }
        Command::Undrain { .. } | Command::ClearLostCommits | Command::Set { .. } => Vec::new(),
    }
}

/// Like [`pending_work`], followed by what holds up the slots that the command waits for.
fn pending_work_with_causes(command: &Command, document: &StatusDocument) -> Vec<String> {
    let mut left = pending_work(command, document);
    if !left.is_empty() && !matches!(command, Command::Drain { .. }) {
        let causes = document.placement_waits.iter();
        left.extend(causes.map(|cause| cause.trim_end_matches('.').to_owned()));
    }
    left
}

pub(super) fn print(line: &str) {
    println!("{line}");
}

/// Whether the directory's node is stopped, and has a hold with which this binary cannot start it.
fn is_held_too_low(path: &Path) -> bool {
    let is_too_low =
        |one: Identity| one.hold_version && one.cluster_version < ClusterVersion::OLDEST;
    data_directory::running(path).is_none()
        && data_directory::identity(path).is_some_and(is_too_low)
}

fn end_hold(path: &Path) -> Result<(), Exit> {
    let _lock = crate::copies::lock_any(path)?;
    data_directory::update(path, |identity| identity.hold_version = false)?;
    print("the hold has ended; the node's next start with this binary raises its cluster version");
    Ok(())
}

async fn run_upgrade(target: &Target, command: UpgradeCommand) -> Result<(), Exit> {
    submit(&target.node, &command, target.wait, &print).await.map(drop)
}

/// Submits a command to the node and prints the response.
async fn submit(
    node: &NodeOptions,
    command: &impl Serialize,
    wait: Duration,
    print: &(dyn Fn(&str) + Sync),
) -> Result<Client, Exit> {
    let client = node.client()?;
    let begun = Instant::now();
    // Commands are idempotent, so one is retried if the node is unavailable or the response was
    // lost.
    let response = loop {
        match send(&client, command).await {
            Ok(response) => break response,
            // The node decommissioned itself before it could answer.
            Err(_) if has_left(node) => {
                break "the node has left the cluster".to_owned();
            }
            Err(exit)
                if (exit.code == Code::NotReady || exit.message.is_empty())
                    && begun.elapsed() < wait.min(SUBMIT_TIMEOUT) =>
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Err(exit) => return Err(exit),
        }
    };
    print(&response);
    Ok(client)
}

/// Submits a command and shows its progress until it is done, at most for `wait`.
pub(super) async fn run(
    node: &NodeOptions,
    command: &Command,
    wait: Duration,
    print: &(dyn Fn(&str) + Sync),
) -> Result<(), Exit> {
    let begun = Instant::now();
    let node = &choose_receiver(node, command).await?;
    let client = submit(node, command, wait, print).await?;
    follow((node, &client), command, (begun, wait), print).await
}

fn has_left(node: &NodeOptions) -> bool {
    node.data_dir().is_some_and(data_directory::is_decommissioned)
}

/// Replaces a remote node with another member if it could not see the command through: a drained node
/// cannot check a role, and a decommissioned one cannot report that it has left.
async fn choose_receiver(named: &NodeOptions, command: &Command) -> Result<NodeOptions, Exit> {
    let affected = match command {
        Command::Decommission { nodes, .. } => &nodes[..],
        Command::Drain { node } | Command::Undrain { node } => std::slice::from_ref(node),
        Command::Set { .. } | Command::Recover { .. } | Command::ClearLostCommits => &[],
    };
    let (NodeOptions::Remote(client), [_, ..]) = (named, affected) else {
        return Ok(named.clone());
    };
    let document = status::fetch(client).await?;
    let is_capable = document.state == "ready" && !matches!(command, Command::Decommission { .. });
    if is_capable || !affected.contains(&document.node_id) {
        return Ok(named.clone());
    }
    let ask = async |address: &str| {
        let peer = client.for_peer(address);
        let found = status::fetch(&peer).await.ok()?;
        let is_usable = found.cluster_id == document.cluster_id
            && !affected.contains(&found.node_id)
            && found.state == "ready";
        is_usable.then_some(peer)
    };
    let peers = document.nodes.iter().filter(|one| one.role.serves_sql());
    let mut answers = FuturesUnordered::from_iter(peers.map(|one| ask(&one.http_addr)));
    while let Some(answer) = answers.next().await {
        if let Some(peer) = answer {
            return Ok(NodeOptions::Remote(peer));
        }
    }
    let message = format!(
        "{client} is node {}, which cannot run this command for itself, and no other member is ready at \
         its advertised address; name one with --server, or use --data-dir on the node's machine",
        document.node_id
    );
    Err(Exit::new(Code::NotReady, message))
}

/// Shows the progress of a command that was submitted at `begun`, until it is done.
pub(super) async fn follow(
    (node, client): (&NodeOptions, &Client),
    command: &Command,
    (begun, wait): (Instant, Duration),
    print: &(dyn Fn(&str) + Sync),
) -> Result<(), Exit> {
    let mut shown = BTreeSet::new();
    loop {
        let left = match status::fetch(client).await {
            Ok(document) => pending_work_with_causes(command, &document),
            // The node has decommissioned itself.
            Err(_) if has_left(node) => Vec::new(),
            Err(exit) => vec![exit.message],
        };
        if left.is_empty() {
            print("done");
            return Ok(());
        }
        for line in &left {
            if shown.insert(line.clone()) {
                print(line);
            }
        }
        if begun.elapsed() >= wait {
            let message = format!(
                "not done after {} s: {}. The operation continues; repeat the command to keep waiting",
                wait.as_secs(),
                left.join("; ")
            );
            return Err(Exit::new(Code::NotReady, message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
