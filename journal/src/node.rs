//! Opens and runs the journals of a node: one WAL, and one Raft group per journal.
//!
//! Startup recovers the WAL, and then for each journal loads the snapshot, replays the committed
//! entries after it and starts openraft. A restarted leader always begins a new term. If the WAL or
//! any group fails, all journals stop and [`Node::failure`] tells the process to exit.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Config, Raft, SnapshotPolicy};
use parking_lot::Mutex;
use protocol::JournalId;
use protocol::journal::{Journal, JournalSink, Position};
use runtime::files::Files;
use tokio::sync::watch;

use crate::agreement::{StoredCommits, StoredPrefix};
use crate::error::{LogFailure, OpenError};
use crate::following::View;
use crate::group::early_commit::EarlyCommit;
use crate::group::elections::{Elections, may_lead};
use crate::group::fast_failover::{self, Candidacy};
use crate::group::feed::Feed;
use crate::group::forwarding::Forwarding;
use crate::group::lost_voters::LostVoters;
use crate::group::network::{GroupNetwork, InProcessTransport, Receiver, Transport};
use crate::group::pacing::{self, Pace, Responses};
use crate::group::repair::{Repair, Search};
use crate::group::reversion::Reversions;
use crate::group::state_machine::{StateMachine, StateMachineShared};
use crate::group::storage::GroupLog;
use crate::group::types::JournalTypes;
use crate::handle::{JournalHandle, Limits, Submitter};
use crate::log::preflight::Expected;
use crate::log::{DiskLatency, EntryLimits, Log, LogConfig, LogProgress, PeerEntry, Peers};
use crate::reader::RemoteJournals;
use crate::transfer::Transfers;

/// How long a single node that stops waits for its last entries to be applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) type RaftGroup = Raft<JournalTypes, StateMachine>;

/// The names of the nodes' regions, by node id.
pub type Regions = BTreeMap<u64, String>;

/// How many bytes of WAL may be kept for a reader, such as a backup.
#[derive(Clone, Copy, Debug)]
pub struct WalBudget {
    pub own_bytes: u64,
    /// The limit for the leader of a journal that this node follows by stream. A shortage of space on
    /// this node must not lower it, because the entries are on another disk.
    pub leader_bytes: u64,
}

impl From<u64> for WalBudget {
    fn from(bytes: u64) -> WalBudget {
        WalBudget { own_bytes: bytes, leader_bytes: bytes }
    }
}

/// The configuration of a node's journals.
#[derive(Clone, Debug)]
pub struct JournalConfig {
    /// The WAL's directory, which must contain nothing else.
    pub directory: PathBuf,
    /// Identifies the cluster and node that own the WAL. A segment with another identity is
    /// rejected.
    pub identity: u64,
    /// This node's Raft id. A node that has lost both its WAL and its end file must rejoin with a
    /// new id, because it has forgotten its votes.
    pub node: u64,
    /// The initial voters of a new journal. A node that is not listed waits to be added. Ignored
    /// for journals that exist.
    pub voters: Vec<u64>,
    /// The other nodes that can be voters, as far as this node knows without its log.
    pub peers: Vec<u64>,
    /// Whether the peers can send a damaged WAL's entries again. Otherwise it does not open.
    pub may_repair: bool,
    /// What the peers have [reported](Node::entry_for) at this start, by journal and peer.
    pub peer_entries: BTreeMap<(JournalId, u64), PeerEntry>,
    /// Whether this node neither votes nor campaigns until [`Node::end_wait_for_voters`].
    pub waits_for_voters: bool,
    /// The journals stop if their commits differ from these.
    pub stored: StoredCommits,
    pub segment_bytes: u64,
    /// The size of the in-memory cache of recent entries, which all journals share.
    pub cache_bytes: u64,
    pub limits: EntryLimits,
    /// The maximum number of appends in flight per journal. Further ones fail with `Overloaded`.
    pub appends_max: usize,
    /// The maximum bytes of appends in flight per journal.
    pub append_bytes_max: usize,
    /// The Raft heartbeat interval of a busy node. A group with one member sends no heartbeats.
    pub heartbeat_ms: u64,
    /// The Raft election timeout. An election starts after about twice this time without a message
    /// from the leader.
    pub election_ms: u64,
    /// When the leader's process exits, the voters campaign one after another. This option decides
    /// whether this node takes its turn in node id order, or campaigns after the other voters.
    pub candidacy: Candidacy,
    /// The initial number of journal entries between two trim points. The log can be trimmed only
    /// at a trim point. Each new WAL segment also adds a trim point. The distance between trim
    /// points doubles when there are too many of them.
    pub trim_stride: u64,
    /// Whether sessions are reading in a remote region. If so, followers may commit an entry
    /// without waiting for the leader's commit index. See [`crate::group::early_commit`].
    pub has_remote_readers: Option<watch::Receiver<bool>>,
    /// The peers on which sessions are reading. These peers get a new commit index at once. Other
    /// peers get it with a later append, which saves messages. `None` means that every peer gets it
    /// at once.
    pub reading_nodes: Option<watch::Receiver<BTreeSet<u64>>>,
    /// The region of each node that stores or reads rows.
    pub regions: Option<watch::Receiver<Regions>>,
    /// For single-threaded simulations: runs the writer as a task, with this disk latency.
    pub simulated_latency: Option<DiskLatency>,
}

impl JournalConfig {
    /// The default configuration of a single node.
    pub fn single(directory: impl Into<PathBuf>) -> JournalConfig {
        JournalConfig {
            directory: directory.into(),
            identity: 0,
            node: 1,
            voters: vec![1],
            peers: Vec::new(),
            may_repair: false,
            peer_entries: BTreeMap::new(),
            waits_for_voters: false,
            stored: StoredCommits::default(),
            segment_bytes: 64 << 20,
            cache_bytes: 16 << 20,
            limits: EntryLimits::default(),
            appends_max: 8192,
            append_bytes_max: 256 << 20,
            heartbeat_ms: 200,
            election_ms: 1000,
            candidacy: Candidacy::InTurn,
            trim_stride: 64,
            has_remote_readers: None,
            reading_nodes: None,
            regions: None,
            simulated_latency: None,
        }
    }

    pub(crate) fn log_config(&self, groups: usize) -> LogConfig {
        let JournalConfig { identity, node, segment_bytes, cache_bytes, .. } = *self;
        let limits = self.limits.clone();
        let peers = match (self.peers.is_empty(), self.may_repair) {
            (true, _) => Peers::None,
            (false, false) => Peers::CannotRepair,
            (false, true) => Peers::CanRepair,
        };
        let directory = self.directory.clone();
        LogConfig { directory, identity, segment_bytes, cache_bytes, limits, node, groups, peers }
    }
}

pub(crate) struct RunningGroup {
    pub raft: RaftGroup,
    pub lost_voters: LostVoters,
    pub machine: Arc<StateMachineShared>,
    pub feed: Arc<Feed>,
    /// What the members have announced; `None` if this process was never outside the group.
    pub view: Mutex<Option<View>>,
    handle: Arc<JournalHandle>,
    pub elections: Arc<Elections>,
    pub reversions: Arc<Reversions>,
    pub stored: StoredPrefix,
    pub search: watch::Receiver<Search>,
}

/// The journals of a node.
pub struct Node {
    pub(crate) log: Log,
    pub(crate) running: HashMap<JournalId, RunningGroup>,
    pub(crate) transfers: Transfers,
    pub(crate) remote: OnceLock<Arc<dyn RemoteJournals>>,
    /// Changes with the leader, term or effective configuration of any group.
    pub(crate) changes: watch::Sender<()>,
    receiver: Receiver,
    pace: Arc<Pace>,
    closing: watch::Sender<bool>,
}

impl Node {
    /// Opens the WAL and starts the journals. Committed entries are delivered to `sink`. `journals`
    /// pairs each journal with the last position that `sink` has persisted; delivery starts after
    /// that position. Must be called within a tokio runtime.
    pub async fn open(
        config: JournalConfig,
        files: Arc<dyn Files>,
        journals: Vec<(JournalId, Position)>,
        sink: Arc<dyn JournalSink>,
        transport: Option<Arc<dyn Transport>>,
    ) -> Result<Node, OpenError> {
        let log_config = config.log_config(journals.len());
        let stored: Vec<StoredPrefix> =
            journals.iter().map(|(journal, at)| config.stored.of(*journal, *at)).collect();
        let expected = Expected { stored, is_first_voter: config.voters.contains(&config.node) };
        let log = match config.simulated_latency.clone() {
            Some(latency) => Log::open_with(files, log_config, &expected, Some(latency))?,
            None => {
                let opening = runtime::spawn_blocking(move || {
                    Log::open_with(files, log_config, &expected, None)
                });
                match opening.await {
                    Ok(log) => log?,
                    Err(panic) => std::panic::resume_unwind(panic.into_panic()),
                }
            }
        };
        log.shared.waits_for_voters.store(config.waits_for_voters, Ordering::SeqCst);
        for ((journal, peer), entry) in &config.peer_entries {
            log.await_peer_entry(journal.0, *peer, *entry);
        }
        let transport = transport.unwrap_or_else(|| Arc::new(InProcessTransport::default()));
        let receiver = Receiver {
            log: log.clone(),
            transport: transport.clone(),
            groups: Arc::new(Mutex::new(HashMap::new())),
            notices: Arc::default(),
            announced: Arc::default(),
        };
        let closing = watch::Sender::new(false);
        let mut node = Node {
            log,
            running: HashMap::new(),
            transfers: Transfers::default(),
            remote: OnceLock::new(),
            changes: watch::Sender::new(()),
            receiver,
            pace: Arc::new(Pace::new(&config)),
            closing,
        };
        for (journal, persisted) in journals {
            let started =
                node.start(&config, journal, persisted, sink.clone(), transport.clone()).await;
            if let Err(error) = started {
                node.shutdown().await;
                return Err(error);
            }
        }
        Ok(node)
    }

    async fn start(
        &mut self,
        config: &JournalConfig,
        journal: JournalId,
        persisted: Position,
        sink: Arc<dyn JournalSink>,
        transport: Arc<dyn Transport>,
    ) -> Result<(), OpenError> {
        let consensus = |reason: String| OpenError::Consensus { journal: journal.0, reason };
        let storage = GroupLog { log: self.log.clone(), group: journal.0 };
        let stored = config.stored.of(journal, persisted);
        let machine = open_state_machine(config, &storage, stored, sink).await?;
        let (shared, feed) = (machine.shared.clone(), machine.feed.clone());
        let raft_config =
            raft_config(config).validate().map_err(|error| consensus(error.to_string()))?;
        let lost_voters = LostVoters::default();
        let regions = config.regions.clone().unwrap_or_else(|| watch::channel(Regions::new()).1);
        let network = GroupNetwork {
            transport: transport.clone(),
            journal,
            log: self.log.clone(),
            lost_voters: lost_voters.clone(),
            reversions: Arc::new(Reversions::new(self.log.clone(), journal, transport.clone())),
            reading_nodes: config.reading_nodes.clone(),
            responses: Arc::new(Responses::new(self.pace.clone())),
            forwarding: Arc::new(Forwarding::new(config.node, regions, shared.clone())),
        };
        let raft = Raft::new(config.node, Arc::new(raft_config), network.clone(), storage, machine)
            .await
            .map_err(|error| consensus(error.to_string()))?;
        // openraft publishes its configuration before it answers its first request. Until then, the
        // checks for an old copy would see no voters.
        raft.is_initialized().await.map_err(|error| consensus(error.to_string()))?;
        network.reversions.connect(raft.clone());
        self.receiver.groups.lock().insert(journal, raft.clone());
        let (responses, reversions) = (network.responses.clone(), network.reversions.clone());
        let repair = Arc::new(Repair {
            raft: raft.clone(),
            log: self.log.clone(),
            journal,
            transport: transport.clone(),
            machine: shared.clone(),
            peers: config.peers.clone(),
            search: watch::Sender::default(),
            has_fetched: false.into(),
        });
        let elections = Elections::start(raft.clone(), self.log.clone(), network, repair.clone());
        runtime::spawn(follow_membership(
            raft.clone(),
            journal,
            config.node,
            self.log.clone(),
            self.closing.subscribe(),
            self.changes.clone(),
        ));
        runtime::inline::spawn(pacing::run(raft.clone(), journal, self.log.clone(), responses));
        let heartbeat = Duration::from_millis(config.heartbeat_ms);
        runtime::spawn(fast_failover::watch(
            raft.clone(),
            transport.clone(),
            heartbeat,
            config.candidacy,
            elections.clone(),
        ));
        let search = repair.search.subscribe();
        runtime::spawn(repair.run(self.closing.subscribe()));
        let notices =
            EarlyCommit::start(raft.clone(), journal, self.log.clone(), transport, config);
        self.receiver.notices.lock().insert(journal, notices);
        let limits = Limits { appends: config.appends_max, bytes: config.append_bytes_max };
        let (handle, queue) =
            JournalHandle::new(journal, limits, raft.clone(), shared.clone(), &self.log);
        let submitter = Submitter { raft: raft.clone(), log: self.log.clone(), queue };
        runtime::inline::spawn(submitter.run());
        let running = RunningGroup {
            reversions,
            raft,
            lost_voters,
            machine: shared,
            feed,
            view: Mutex::default(),
            handle: Arc::new(handle),
            elections,
            stored,
            search,
        };
        self.running.insert(journal, running);
        Ok(())
    }

    /// A handle to the journal; `None` if this node did not open it.
    pub fn journal(&self, journal: JournalId) -> Option<Arc<dyn Journal>> {
        let running = self.running.get(&journal)?;
        Some(running.handle.clone())
    }

    /// Reports that storage has persisted the entries up to `position`, so they need not be
    /// delivered again. Their WAL space is reclaimed in the background, which costs two fsyncs.
    pub fn trim(&self, journal: JournalId, position: Position) {
        let Some(running) = self.running.get(&journal) else { return };
        let Some(index) = running.machine.trim(position) else { return };
        let snapshot = running.raft.metrics().borrow_watched().snapshot.map(|id| id.index);
        if snapshot.is_some_and(|snapshot| snapshot >= index) {
            return;
        }
        let raft = running.raft.clone();
        runtime::spawn(async move {
            // openraft purges the log up to the new snapshot. An error means that the group has
            // stopped.
            let _ = raft.trigger().snapshot().await;
        });
    }

    /// Returns the position to which each journal must be trimmed so that the WAL shrinks to
    /// `budget`, plus at most a few segments. The result is empty if the WAL is already within it.
    pub fn positions_to_keep(&self, budget: impl Into<WalBudget>) -> BTreeMap<JournalId, Position> {
        let (WalBudget { own_bytes, leader_bytes }, sizes) =
            (budget.into(), self.log.segment_sizes());
        let segment =
            sizes.iter().find(|(total, _)| *total >= own_bytes).map(|(_, segment)| *segment);
        let positions = self.running.iter().filter_map(|(journal, running)| {
            let local = segment.and_then(|segment| self.position_at_segment(*journal, segment));
            let remote = running.followed(|view| view.position_to_keep(leader_bytes)).flatten();
            Some((*journal, local.max(remote)?))
        });
        positions.collect()
    }

    /// The position to which the journal must be trimmed to need no segment before `segment`.
    pub(crate) fn position_at_segment(&self, journal: JournalId, segment: u64) -> Option<Position> {
        let index = self.log.first_index_from(journal.0, segment)?;
        self.running.get(&journal)?.machine.trim_point_at(index)
    }

    /// The journal's leader, as far as this node knows.
    pub fn leader(&self, journal: JournalId) -> Option<u64> {
        let running = self.running.get(&journal)?;
        running.followed(View::leader).unwrap_or_else(|| running.raft_leader()).1
    }

    /// The term and leader of the newest heartbeat received. Unlike [`Node::leader`], this result
    /// stays current even if a stalled disk prevents Raft from storing a new term.
    pub fn announced_leader(&self, journal: JournalId) -> Option<(u64, u64)> {
        self.receiver.announced.lock().get(&journal).copied()
    }

    /// Sets whether this node starts elections. Either way it votes and accepts a leader transfer.
    pub fn set_may_campaign(&self, journal: JournalId, may_campaign: bool) {
        if let Some(running) = self.running.get(&journal) {
            running.elections.set_willing(may_campaign);
        }
    }

    /// Starts a Raft leader transfer immediately, without writing to the WAL or calling
    /// [`crate::LeaderState::hand_over`]. Does nothing on a follower.
    pub async fn step_down(&self, journal: JournalId, successor: u64) {
        if let Some(running) = self.running.get(&journal) {
            // The result is ignored, because the call fails only if the Raft group has stopped.
            let _ = running.raft.trigger().transfer_leader(successor).await;
        }
    }

    /// Samples the WAL's pending I/O without touching the disk. See [`Log::progress`].
    pub fn log_progress(&self) -> LogProgress {
        self.log.progress()
    }

    /// Reads the whole WAL, and fails with [`OpenError::Corrupt`] if it is damaged. `proceed` gets the
    /// size of each read, and can end the pass. Blocks on the disk.
    pub fn verify_wal(&self, proceed: &mut dyn FnMut(u64) -> bool) -> Result<(), OpenError> {
        self.log.verify(proceed)
    }

    /// Retries a failed allocation of a WAL segment in the background. See
    /// [`Log::retry_allocation`].
    pub fn retry_allocation(&self) {
        self.log.retry_allocation();
    }

    /// The entry point for Raft RPCs from other nodes.
    pub fn receiver(&self) -> Receiver {
        self.receiver.clone()
    }

    /// Becomes `Some` when the WAL or a journal has stopped permanently. The process must then
    /// exit.
    pub fn failure(&self) -> watch::Receiver<Option<LogFailure>> {
        self.log.failure()
    }

    async fn until_applied(&self) {
        for (journal, running) in &self.running {
            loop {
                let applied = running.machine.applied.notified();
                let last = self.log.bounds(journal.0).1.map(|id| id.index);
                if running.machine.latest().applied.map(|id| id.index) >= last
                    || running.raft_leader().1.is_none()
                {
                    break;
                }
                applied.await;
            }
        }
    }

    /// Stops the journals, writes the queued requests and closes the WAL. Appends in flight fail
    /// with `Unknown`.
    pub async fn shutdown(&self) {
        self.closing.send_replace(true);
        for running in self.running.values() {
            running.handle.close();
        }
        if !self.log.shared.has_peers.load(Ordering::Relaxed) && self.log.refusal().is_none() {
            // Otherwise the next start would depend on the last entries, which no outline covers.
            let _ = tokio::time::timeout(APPLY_TIMEOUT, self.until_applied()).await;
        }
        self.receiver.notices.lock().clear();
        let groups = std::mem::take(&mut *self.receiver.groups.lock());
        for raft in groups.into_values() {
            // An error means that the group has already stopped.
            let _ = raft.shutdown().await;
        }
        let (log, outlines) = (self.log.clone(), self.outlines());
        let close = move || {
            log.close();
            crate::damage::save_outlines(&log, outlines, true);
        };
        let _ = runtime::spawn_blocking(close).await;
    }
}

/// Replays a journal's committed entries and checks them against storage. Creates a new journal.
async fn open_state_machine(
    config: &JournalConfig,
    storage: &GroupLog,
    stored: StoredPrefix,
    sink: Arc<dyn JournalSink>,
) -> Result<StateMachine, OpenError> {
    let (log, journal) = (&storage.log, storage.group);
    let failed = |error: std::io::Error| match error.downcast() {
        Ok(mismatch) => OpenError::Mismatch(mismatch),
        Err(error) => OpenError::Consensus { journal, reason: error.to_string() },
    };
    let mut machine =
        StateMachine::open(storage.clone(), sink, stored, config.trim_stride).map_err(failed)?;
    stored.check_start(machine.trimmed())?;
    machine.replay().await.map_err(failed)?;
    if log.missing(journal).is_some() {
        return Ok(machine);
    }
    let is_new = log.bounds(journal) == (None, None) && log.vote(journal).is_none();
    if is_new && config.voters.contains(&config.node) {
        // Write the group's first log entry, which lists its voters, before openraft starts.
        // openraft's `initialize` would append that entry and campaign at once. A single node
        // would then become leader before the write completes, and log a warning about the late
        // completion.
        storage.bootstrap(config.voters.iter().copied().collect()).await.map_err(failed)?;
    }
    Ok(machine)
}

fn raft_config(config: &JournalConfig) -> Config {
    Config {
        cluster_name: "quorate".into(),
        heartbeat_interval: config.heartbeat_ms,
        election_timeout_min: config.election_ms,
        // Followers reject vote requests until the leader has been silent for
        // `election_timeout_max`, and a candidate waits a random timeout on top of that. The range
        // of the random timeouts spans several round trips, so split votes are rare.
        election_timeout_max: config.election_ms + config.election_ms / 3,
        install_snapshot_timeout: 10_000,
        max_payload_entries: 128,
        // Bounds how long a restarted or new replica waits before replication to it resumes.
        backoff: "50ms 100ms ...250ms".into(),
        // openraft takes no snapshots on its own. `Node::trim` triggers them as storage persists
        // entries. The log is then purged right up to the snapshot.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: 0,
        enable_pre_vote: Some(true),
        // A recent append makes a heartbeat unnecessary.
        heartbeat_min_interval: Some(config.heartbeat_ms / 2),
        // A restarted leader must begin a new term. To resume its old term, it would need the
        // journal's state at the start of that term (its `Leadership`), and that state is not
        // persisted.
        enable_leader_restore: Some(false),
        // `group::pacing` starts openraft's timer when an election may be due.
        enable_tick: false,
        ..Config::default()
    }
}

/// Reacts to changes of the group's membership, and starts an election if this node is the only
/// member. If the group stops unexpectedly, this also marks the WAL as failed.
async fn follow_membership(
    raft: RaftGroup,
    journal: JournalId,
    node: u64,
    log: Log,
    closing: watch::Receiver<bool>,
    changes: watch::Sender<()>,
) {
    let mut metrics = raft.server_metrics();
    let mut asked = false;
    loop {
        let (members, alone, leaderless) = {
            let metrics = metrics.borrow_and_update();
            let membership = metrics.membership_config.membership();
            let mut voters = membership.voter_ids();
            let members = membership.nodes().count();
            let alone = members == 1 && voters.next() == Some(node);
            (members, alone, metrics.current_leader.is_none())
        };
        log.shared.has_peers.fetch_or(members > 1, Ordering::Relaxed);
        changes.send_replace(());
        if alone && leaderless && !asked && may_lead(&log, journal) {
            asked = true;
            if raft.trigger().elect(false).await.is_err() {
                break;
            }
        }
        if metrics.changed().await.is_err() {
            break;
        }
    }
    if *closing.borrow() {
        return;
    }
    let reason = match &raft.metrics().borrow_watched().running_state {
        Ok(()) => "the Raft task exited".to_owned(),
        Err(fatal) => fatal.to_string(),
    };
    log.stop(LogFailure::Consensus { journal: journal.0, reason });
}
