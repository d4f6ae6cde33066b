//! Opens a node's roles and registers its RPC services.
//!
//! The order is the reverse of the data flow: storage reports what it has applied, the crossbar
//! merges from there, the journals replay from there, and the adjudicators append to the journals.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Once};
use std::time::Duration;

use adjudicator::Cluster;
use adjudicator::push::ClosedTimestampPusher;
use adjudicator::rpc::{RpcRemoteShards, ShardService};
use bytes::Bytes;
use crossbar::Crossbar;
use journal::{
    Candidacy, EntryLimits, JournalConfig, JournalService, Node as Journals, OpenError, Regions,
    StoredCommits, WireTransport,
};
use protocol::delivery::DeliverySink;
use protocol::journal::Position;
use protocol::storage::ReadStorage;
use protocol::{JournalId, ServiceId};
use runtime::Clock;
use storage::{Storage, StorageOptions};
use tokio::sync::watch;
use tokio::time::Instant;
use transport::{CallError, Class, Network, Refusal, Route, Transport};

use super::budget::TakingTurns;
use super::routing::{DeferredAdjudicators, InlineDelivery, ShardLeaders};
use super::subscriber::LateSubscriber;
use super::{ClockSource, Context, Member, MemberConfig, Opened};
use crate::health::disk::forwarding::DrainService;
use crate::health::disk::monitor::DiskMonitor;
use crate::health::heartbeat::Heartbeats;
use crate::health::lag::LagMonitor;
use crate::health::log_reports::LogReports;
use crate::health::lost_commits;
use crate::health::quorum::QuorumMonitor;
use crate::health::recovery::RecoveryService;
use crate::health::stale_data_check::{self, Answers, StaleDataService};
use crate::member::clocks::{self, ClockSync};
use crate::member::cluster_version::{VersionService, Versions};
use crate::member::hooks::Mutation;
use crate::member::platform::{Folder, Mark, blocking, open_storage};
use crate::member::witness::WitnessSink;
use crate::placement::handover::HandoverService;
use crate::placement::placer::{MeteredSink, Placer};
use crate::placement::replicas::reconciler::Reconciler;
use crate::requests::commit::CommitService;
use crate::requests::commit::deliveries::{AwaitedCommits, NotifyingSink, ObservedJournal};
use crate::requests::remote_reads::{ReadService, RemoteReplicas};
use crate::table::changes::MembershipChanges;
use crate::table::view::{self, AddressService, MembershipSnapshot};
use crate::transfer::comparison::ComparisonService;
use crate::transfer::join::JoinService;
use crate::transfer::moves::TransferService;
use crate::transfer::repair::{RepairService, RepairState, Repairer};
use crate::transfer::replacement::ReleaseService;
use crate::transfer::resync::{self, Cause, Resync};
use crate::transfer::snapshot::ResumableSnapshotService;
use crate::transfer::streams;
use crate::transfer::trimming::{GapGuard, StorageEvents, TrimService, Trimmer};
use crate::{FailureSignal, Identity, Membership, NodeError, Platform, Role};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const ROUND_TRIPS: usize = 4;

/// The parts of a node that exist before its journals open.
struct Startup {
    config: MemberConfig,
    storage: Arc<Storage>,
    /// The position that storage has applied in each journal.
    positions: BTreeMap<JournalId, Position>,
    stored_commits: StoredCommits,
    entry_limits: EntryLimits,
    membership: Arc<Membership>,
    clock: Arc<dyn Clock>,
    clock_sync: Option<Arc<ClockSync>>,
    heartbeats: Arc<Heartbeats>,
    repair: Arc<RepairState>,
    adjudicators: Arc<DeferredAdjudicators>,
    awaited_commits: Arc<AwaitedCommits>,
    late_subscriber: Arc<LateSubscriber>,
    has_remote_readers: watch::Sender<bool>,
    reading_nodes: watch::Sender<BTreeSet<u64>>,
    /// Those peers, and the members from which they may stream.
    prompt_nodes: watch::Sender<BTreeSet<u64>>,
    regions: watch::Sender<Regions>,
    failure: FailureSignal,
}

/// Why storage cannot be used, and storage itself if it opens.
type Unusable = (NodeError, Option<Arc<Storage>>);

pub(super) async fn open(config: MemberConfig) -> Result<Opened, NodeError> {
    let mutation = config.hooks.mutation();
    if let Some(reason) = config.platform.load_mark(Mark::LostCommits)
        && mutation != Some(Mutation::IgnoreLostCommitsMark)
    {
        let membership = open_membership(&config, MembershipSnapshot::default());
        return Err(lost_commits::report(&membership, &reason).await);
    }
    if mutation != Some(Mutation::IgnoreOutdatedMark) {
        stale_data_check::check_not_outdated(&*config.platform)?;
    }
    resync::install_snapshot(&*config.platform)?;
    let mut opened = open_rows(&config).await;
    if matches!(opened, Err((NodeError::Corrupt(_), _))) {
        let platform = config.platform.clone();
        if blocking(&*config.platform, move || platform.rebuild_storage_files()).await == Ok(true) {
            drop(opened);
            opened = open_rows(&config).await;
        }
    }
    match opened {
        Ok((storage, stored)) => Startup::begin(config, storage, stored).finish().await,
        Err((NodeError::Corrupt(reason), storage)) => open_damaged(config, reason, storage),
        Err((error, _)) => Err(error),
    }
}

async fn open_rows(config: &MemberConfig) -> Result<(Arc<Storage>, MembershipSnapshot), Unusable> {
    let share = config.identity.role.rows(config.identity.share);
    let options = StorageOptions { share, ..config.storage.clone() };
    let storage = open_storage(&config.platform, Folder::Storage, options).await;
    let storage = storage.map_err(|error| (error, None))?;
    match view::read_stored(&storage) {
        Ok(stored) => Ok((storage, stored)),
        Err(error) => Err((error, Some(storage))),
    }
}

fn open_membership(config: &MemberConfig, stored: MembershipSnapshot) -> Arc<Membership> {
    let MemberConfig { identity, platform, network, .. } = config;
    let (version, lost) = (identity.cluster_version, identity.lost_nodes.clone());
    Membership::open(identity.node_id, network.clone(), platform.clone(), stored, version, lost)
}

/// Prepares to restore storage from the nodes in the address cache.
fn open_damaged(
    config: MemberConfig,
    reason: String,
    storage: Option<Arc<Storage>>,
) -> Result<Opened, NodeError> {
    let membership = open_membership(&config, MembershipSnapshot::default());
    if membership.peers().is_empty() {
        return Err(NodeError::Corrupt(reason));
    }
    let MemberConfig { identity, platform, network, services, hooks, .. } = config;
    let repairer = storage.map(|storage| {
        services.register(
            ServiceId::Repair,
            Arc::new(RepairService(storage.clone(), platform.clone())),
        );
        let heartbeats =
            Heartbeats::new(membership.clone(), network.clone(), None, storage.clone());
        Box::new(Repairer {
            state: RepairState::listen(&storage, &membership, identity.role),
            replicas: RemoteReplicas::new(membership.clone(), heartbeats),
            storage,
            membership: membership.clone(),
            platform: platform.clone(),
        })
    });
    let cause = Cause::Damaged { reason, repairer };
    let resync =
        Resync { identity, membership, network, platform, cause, mutation: hooks.mutation() };
    Ok(Opened::Behind(Box::new(resync)))
}

impl Startup {
    /// Opens the membership view, and starts to answer clock probes and heartbeats.
    fn begin(config: MemberConfig, storage: Arc<Storage>, stored: MembershipSnapshot) -> Startup {
        let MemberConfig { identity, network, services, .. } = &config;
        let (applied, heads) = storage.applied_with_heads();
        // A witness does not apply most commits, so its heads are not those of the journals.
        let heads = heads.filter(|_| identity.role != Role::Witness).unwrap_or_default();
        let stored_commits = StoredCommits { watermark: applied.watermark, heads };
        let position =
            |journal| (journal, applied.positions.get(&journal).copied().unwrap_or_default());
        let positions =
            identity.shards().shards().map(|shard| position(JournalId(shard.0))).collect();
        let membership = open_membership(&config, stored);
        let (clock, clock_sync) = match &config.clock {
            ClockSource::External(clock) => (clock.clone(), None),
            ClockSource::System { max_offset, chronyd, may_share, may_be_reference } => {
                let sync = ClockSync::new(
                    membership.clone(),
                    network.clone(),
                    *max_offset,
                    *chronyd,
                    *may_share && clocks::is_loopback(&config.node_addr),
                    *may_be_reference,
                    applied.watermark,
                );
                services.register(ServiceId::Clock, sync.clone());
                (sync.clock() as Arc<dyn Clock>, Some(sync))
            }
        };
        network.set_relaying(true);
        let heartbeats = Heartbeats::new(
            membership.clone(),
            network.clone(),
            clock_sync.clone(),
            storage.clone(),
        );
        services.register(ServiceId::Heartbeat, heartbeats.clone());
        Startup {
            late_subscriber: Arc::new(LateSubscriber::new(storage.applied().watermark)),
            repair: RepairState::listen(&storage, &membership, identity.role),
            entry_limits: config.budget.entry_limits(),
            config,
            storage,
            positions,
            stored_commits,
            membership,
            clock,
            clock_sync,
            heartbeats,
            adjudicators: Arc::default(),
            awaited_commits: Arc::default(),
            has_remote_readers: watch::Sender::new(false),
            reading_nodes: watch::Sender::default(),
            prompt_nodes: watch::Sender::default(),
            regions: watch::Sender::default(),
            failure: FailureSignal::default(),
        }
    }

    /// Runs the startup checks that involve other nodes, such as the clock check, then starts the
    /// roles that are not running yet.
    async fn finish(self) -> Result<Opened, NodeError> {
        if self.config.waits_for_voters && self.voting_peers().is_empty() {
            return Err(stale_data_check::no_voters_to_wait_for());
        }
        let clock_check = async {
            let Some(sync) = &self.clock_sync else { return Ok(()) };
            sync.begin().await
        };
        let peers = self.config.hooks.peers_at_start(self.membership.peers());
        let (clock_check, (), answers, round_trip) = tokio::join!(
            clock_check,
            self.heartbeats.round(),
            stale_data_check::ask_peers(peers, &self.config.network),
            longest_round_trip(&self.config.network, &self.membership)
        );
        clock_check?;
        let crossbar = self.start_crossbar()?;
        let journals = match self.open_journals(&crossbar, round_trip, &answers).await {
            Err(OpenError::Trimmed { journal, trimmed, .. })
                if !self.membership.peers().is_empty() =>
            {
                crossbar.stop();
                let resync = self.into_resync(JournalId(journal), Position(trimmed));
                return Ok(Opened::Behind(Box::new(resync)));
            }
            Err(error) => {
                crossbar.stop();
                return Err(open_failed(&error, &self.membership, &*self.config.platform));
            }
            Ok(journals) => journals,
        };
        let (node, platform) = (&self.config.identity, &*self.config.platform);
        let mut checked =
            stale_data_check::check(node, platform, &answers, &journals, &self.positions);
        if checked.is_ok() {
            checked =
                lost_commits::check_entries(platform, node.node_id, &journals, &answers).await;
        }
        if let Err(error) = checked {
            crossbar.stop();
            journals.shutdown().await;
            return Err(error);
        }
        journals.stop_waiting_for(&node.lost_nodes.iter().copied().map(u64::from).collect());
        self.membership.store_cache();
        let member = self.assemble(crossbar, Arc::new(journals));
        let (context, changes) = (member.context.clone(), member.changes.clone());
        let trimmer = Trimmer::new(&self.config, context, changes, self.failure.clone());
        runtime::spawn(trimmer.clone().report_retention());
        let readers = (self.reading_nodes.subscribe(), self.prompt_nodes.clone());
        streams::start(&member.context, &self.config, member.pusher(), readers);
        stale_data_check::save_entries(&member.context, &answers).await;
        self.connect_journals(&member, &trimmer, answers);
        self.register_services(&member, &trimmer);
        self.spawn_tasks(&member);
        self.config.platform.start_maintenance(self.storage, StorageEvents(trimmer))?;
        Ok(Opened::Running(Arc::new(member)))
    }

    fn start_crossbar(&self) -> Result<Arc<Crossbar>, NodeError> {
        let (config, storage) = (&self.config, self.storage.clone());
        let rows: Arc<dyn DeliverySink> = match config.identity.role {
            Role::Full | Role::Storage | Role::Gateway | Role::Reader => {
                Arc::new(MeteredSink { sink: storage, meter: self.heartbeats.meter.clone() })
            }
            Role::Witness => Arc::new(WitnessSink { storage, mutation: config.hooks.mutation() }),
        };
        let subscribers: Vec<Arc<dyn DeliverySink>> = vec![
            self.late_subscriber.clone(),
            Arc::new(TakingTurns { sink: rows, limits: self.entry_limits.clone() }),
            self.adjudicators.clone(),
            self.membership.clone(),
        ];
        let closed_timestamps = config.hooks.closed_timestamps(self.adjudicators.clone());
        let watermark = self.storage.applied().watermark;
        let backlog_bytes = config.budget.backlog_bytes;
        let (crossbar, driver) = Crossbar::new(
            &self.positions,
            watermark,
            closed_timestamps,
            subscribers,
            backlog_bytes,
        );
        self.storage.connect(crossbar.clone());
        let policy = InlineDelivery {
            storage: self.storage.clone(),
            is_enabled: config.identity.role != Role::Witness && config.hooks.delivers_inline(),
            large_bytes: self.entry_limits.large_bytes,
            runtime: tokio::runtime::Handle::current(),
        };
        let driver = driver.with_inline_policy(policy);
        config.platform.start_crossbar(driver, self.failure.clone())?;
        Ok(crossbar)
    }

    async fn open_journals(
        &self,
        crossbar: &Arc<Crossbar>,
        round_trip: Duration,
        answers: &Answers,
    ) -> Result<Journals, OpenError> {
        let MemberConfig { identity, platform, network, hooks, .. } = &self.config;
        let (files, directory) = platform.journal_files();
        let peers = self.voting_peers();
        // No leader can repair the only voter, and a cluster of two nodes has only one.
        let may_vote_alone = identity.role.votes()
            && (peers.len() < 2 || self.membership.settings().journal_replicas < 2);
        let peer_entries = answers.iter().flat_map(|(peer, (_, entries))| {
            entries.iter().map(|(journal, entry)| ((*journal, *peer), *entry))
        });
        let config = hooks.journal_config(JournalConfig {
            peers,
            peer_entries: peer_entries.collect(),
            waits_for_voters: self.waits_for_voters(),
            cache_bytes: self.config.budget.wal_cache_bytes,
            limits: self.entry_limits.clone(),
            may_repair: !may_vote_alone,
            stored: self.stored_commits.clone(),
            has_remote_readers: Some(self.has_remote_readers.subscribe()),
            reading_nodes: Some(self.prompt_nodes.subscribe()),
            regions: Some(self.regions.subscribe()),
            ..journal_config(directory, identity, round_trip, self.config.min_election_timeout)
        });
        let awaited = self.awaited_commits.clone();
        let sink = NotifyingSink { awaited, sink: hooks.journal_sink(crossbar.clone()) };
        let sink = GapGuard::new(Arc::new(sink), self.failure.clone());
        let transport = Arc::new(WireTransport::new(Arc::new(network.clone())));
        let positions = self.positions.clone().into_iter().collect();
        Journals::open(config, files, positions, Arc::new(sink), Some(transport)).await
    }

    fn into_resync(self, journal: JournalId, trimmed: Position) -> Resync {
        let MemberConfig { identity, platform, network, services, hooks, .. } = self.config;
        // This node is about to copy another node's storage, and casts no Raft votes during the
        // copy. Stop answering heartbeats and clock probes, so that peers neither count this node
        // towards their quorum nor wait for its clock.
        services.remove(ServiceId::Heartbeat);
        services.remove(ServiceId::Clock);
        if hooks.mutation() != Some(Mutation::WithholdRanges) {
            let repairs = RepairService(self.storage, platform.clone());
            services.register(ServiceId::Repair, Arc::new(repairs));
        }
        let mut required = self.positions;
        required.insert(journal, trimmed);
        Resync {
            identity,
            membership: self.membership,
            network,
            platform,
            cause: Cause::Behind(required),
            mutation: hooks.mutation(),
        }
    }

    fn assemble(&self, crossbar: Arc<Crossbar>, journals: Arc<Journals>) -> Member {
        let Startup { config, clock, membership, .. } = self;
        let context = Arc::new(Context {
            shards: config.identity.shards(),
            home_regions: config.identity.home_regions.clone(),
            storage: self.storage.clone(),
            journals: journals.clone(),
            membership: membership.clone(),
            heartbeats: self.heartbeats.clone(),
            clock: clock.clone(),
            platform: config.platform.clone(),
            hooks: config.hooks.clone(),
            repair: self.repair.clone(),
            compared: Default::default(),
            wal_damage: Default::default(),
        });
        let observed = |id| -> Arc<dyn protocol::journal::Journal> {
            let journal = journals.journal(id).expect("opened");
            Arc::new(ObservedJournal { awaited: self.awaited_commits.clone(), journal })
        };
        let logs = context.journal_ids().map(observed).collect();
        let transport: Arc<dyn Transport> = Arc::new(config.network.clone());
        let leaders = Arc::new(ShardLeaders { membership: membership.clone(), journals });
        let remote = Arc::new(RpcRemoteShards::new(transport.clone(), leaders));
        let shard_bytes = config.budget.shard_bytes(context.shards.shard_count() as usize);
        let limits = config.hooks.adjudicator_config().within(shard_bytes);
        let adjudicators =
            Cluster::start_with(context.shards, logs, clock.clone(), limits, Some(remote));
        let pusher = ClosedTimestampPusher::start(
            adjudicators.clone(),
            transport,
            clock.clone(),
            crossbar.clone(),
            self.has_remote_readers.clone(),
            self.reading_nodes.clone(),
        );
        if let Some(sync) = self.clock_sync.as_ref().map(Arc::downgrade) {
            pusher.cover_uncertainty_if(move || {
                sync.upgrade().is_some_and(|sync| sync.should_commits_wait())
            });
        }
        self.adjudicators.0.get_or_init(|| adjudicators.clone());
        let commits = Arc::new(CommitService::new(
            context.clone(),
            adjudicators.clone(),
            self.awaited_commits.clone(),
        ));
        let changes = Arc::new(MembershipChanges::new(context.clone(), commits.clone()));
        let identity = config.identity.clone();
        Member {
            versions: Versions::new(
                context.clone(),
                changes.clone(),
                identity,
                config.finalize_after,
            ),
            placer: Placer::new(context.clone(), changes.clone(), config.copy_after),
            quorum: QuorumMonitor::new(context.clone()),
            lag: LagMonitor::new(context.clone()),
            disk: DiskMonitor::new(context.clone(), config.min_election_timeout),
            clock_sync: self.clock_sync.clone(),
            budget: config.budget,
            is_ephemeral: config.is_ephemeral,
            divide: config.divide,
            network: config.network.clone(),
            failure: self.failure.clone(),
            mover_started: Once::new(),
            awaited_commits: self.awaited_commits.clone(),
            late_subscriber: self.late_subscriber.clone(),
            may_lack_slots: config.identity.may_lack_slots,
            context,
            adjudicators,
            crossbar,
            pusher,
            commits,
            changes,
        }
    }

    /// The other nodes whose role allows a vote.
    fn voting_peers(&self) -> Vec<u64> {
        let (nodes, own) = (self.membership.nodes(), self.config.identity.node_id);
        let peers = nodes.iter().filter(|one| one.node != own && one.role.votes());
        peers.map(|one| one.node.into()).collect()
    }

    fn waits_for_voters(&self) -> bool {
        self.config.waits_for_voters
            && self.config.hooks.mutation() != Some(Mutation::SkipWaitForVoters)
    }

    /// Starts the checks for old copies, and lets Raft messages in as soon as the start check is complete.
    fn connect_journals(&self, member: &Member, trimmer: &Arc<Trimmer>, answers: Answers) {
        let (context, failure) = (member.context.clone(), self.failure.clone());
        let (network, rpc) = (self.config.network.clone(), self.config.services.clone());
        let reports = LogReports::new(context.clone(), network.clone(), failure.clone());
        runtime::spawn(reports.clone().run());
        let (trimmer, changes) = (trimmer.clone(), member.changes.clone());
        let checks = StaleDataService { context: context.clone(), trimmer, reports, changes };
        rpc.register(ServiceId::StaleDataCheck, Arc::new(checks));
        let raft = Arc::new(JournalService::new(context.journals.receiver()));
        if !self.waits_for_voters() {
            return rpc.register(ServiceId::Journal, raft);
        }
        let identity = self.config.identity.clone();
        runtime::spawn(async move {
            match stale_data_check::wait_for_voters(&context, &identity, &network, answers).await {
                Ok(()) => rpc.register(ServiceId::Journal, raft),
                // The next start finds the damage before it opens anything, and can join again.
                Err(NodeError::Corrupt(reason)) => failure.raise(NodeError::Restart(reason)),
                Err(error) => failure.raise(error),
            }
        });
    }

    fn register_services(&self, member: &Member, trimmer: &Arc<Trimmer>) {
        let Member { context, adjudicators, pusher, changes, versions, .. } = member;
        let join = JoinService {
            identity: self.config.identity.clone(),
            network: self.config.network.clone(),
            context: context.clone(),
            changes: changes.clone(),
            versions: versions.clone(),
        };
        let reads = ReadService {
            platform: context.platform.clone(),
            storage: context.storage.clone(),
            pusher: pusher.clone(),
        };
        let rpc = &self.config.services;
        rpc.register(
            ServiceId::Shard,
            Arc::new(ShardService::new(adjudicators.clone(), pusher.clone())),
        );
        rpc.register(ServiceId::ClosedTimestampPush, pusher.clone());
        let handover =
            Arc::new(HandoverService::new(self.membership.clone(), adjudicators.clone()));
        context.journals.add_leader_state(Arc::<HandoverService>::downgrade(&handover));
        rpc.register(ServiceId::Handover, handover);
        rpc.register(ServiceId::Drain, Arc::new(DrainService(changes.clone())));
        rpc.register(ServiceId::Trim, Arc::new(TrimService(trimmer.clone())));
        rpc.register(ServiceId::ClusterVersion, Arc::new(VersionService(versions.clone())));
        rpc.register(ServiceId::Join, Arc::new(join));
        let resumable = ResumableSnapshotService::new(context.clone());
        rpc.register(ServiceId::ResumableSnapshot, Arc::new(resumable));
        rpc.register(ServiceId::Address, Arc::new(AddressService(self.membership.clone())));
        rpc.register(ServiceId::QuorumRecovery, Arc::new(RecoveryService(context.clone())));
        let release = ReleaseService { context: context.clone(), changes: changes.clone() };
        rpc.register(ServiceId::Replacement, Arc::new(release));
        rpc.register(
            ServiceId::Repair,
            Arc::new(RepairService(context.storage.clone(), context.platform.clone())),
        );
        rpc.register(ServiceId::Comparison, Arc::new(ComparisonService(context.clone())));
        rpc.register(ServiceId::RemoteRead, Arc::new(reads));
        rpc.register(ServiceId::SlotTransfer, Arc::new(TransferService(context.clone())));
    }

    fn spawn_tasks(&self, member: &Member) {
        runtime::spawn(member.versions.clone().run());
        runtime::inline::spawn(self.heartbeats.clone().run());
        runtime::spawn(streams::regions::publish(self.membership.clone(), self.regions.clone()));
        runtime::spawn(member.placer.clone().run());
        let (context, failure) = (member.context.clone(), self.failure.clone());
        runtime::spawn(stale_data_check::exit_if_unknown_member_calls(context, failure));
        runtime::spawn(member.disk.clone().run());
        runtime::spawn(Repairer::new(&member.context).run(self.clock.clone()));
        if let Some(sync) = self.clock_sync.clone() {
            sync.connect(member.journals().clone());
            let failure = self.failure.clone();
            let storage = member.context.storage.clone();
            let running = sync.run(move || ReadStorage::watermark(&*storage));
            runtime::inline::spawn(async move { failure.raise(running.await) });
        }
        let (changes, homes) = (member.changes.clone(), self.config.identity.home_regions.clone());
        let (context, repair_after) = (member.context.clone(), self.config.repair_after);
        runtime::spawn(Reconciler::new(context, changes.clone(), homes, repair_after).run());
        let (membership, address) = (self.membership.clone(), self.config.node_addr.clone());
        runtime::spawn(view::announce_address(membership, address, move || changes.is_enabled()));
    }
}

pub(super) fn open_failed(
    error: &OpenError,
    membership: &Membership,
    platform: &dyn Platform,
) -> NodeError {
    let kind = match error {
        OpenError::Foreign { .. } | OpenError::Newer { .. } => NodeError::DataDirectory,
        OpenError::Corrupt { .. } | OpenError::Mismatch(_) if membership.peers().is_empty() => {
            let (_, wal) = platform.journal_files();
            return NodeError::Corrupt(format!(
                "{error}; restore a backup, or continue without the lost commits: quorate node \
                 reset-wal --data-dir {}",
                wal.parent().unwrap_or(&wal).display()
            ));
        }
        OpenError::Corrupt { .. } | OpenError::Trimmed { .. } => NodeError::Corrupt,
        OpenError::Mismatch(_) => NodeError::Mismatch,
        OpenError::Full { .. } => NodeError::DiskFull,
        _ => NodeError::Failed,
    };
    kind(error.to_string())
}

pub(crate) fn journal_config(
    directory: PathBuf,
    identity: &Identity,
    longest_round_trip: Duration,
    min_election_timeout: Duration,
) -> JournalConfig {
    let timing = journal::timing::for_round_trip(longest_round_trip)
        .with_min_election_timeout(min_election_timeout);
    // Give a witness a longer election timeout than other nodes, because a witness that wins an
    // election must transfer the leadership at once. Make it only 1.5 times as long, because the
    // timeout is also the length of the leader lease, during which the witness refuses to vote for
    // a new leader.
    let (election_ms, candidacy) = match identity.role {
        Role::Witness => (timing.election_ms * 3 / 2, Candidacy::Last),
        _ => (timing.election_ms, Candidacy::InTurn),
    };
    JournalConfig {
        identity: identity.cluster_id.as_u64_pair().0,
        node: u64::from(identity.node_id),
        // Only the cluster's first node creates the Raft groups, with itself as voter. A node that
        // has joined is added to the existing groups.
        voters: match identity.joined {
            None => vec![u64::from(identity.node_id)],
            Some(_) => Vec::new(),
        },
        heartbeat_ms: timing.heartbeat_ms,
        election_ms,
        candidacy,
        ..JournalConfig::single(directory)
    }
}

/// Measures the round-trip time to `node`. Takes the minimum of several measurements, which filters
/// out scheduling delays.
async fn round_trip(network: &Network, node: u64) -> Option<Duration> {
    let route = Route { node, class: Class::Control, service: ServiceId::Address };
    let mut shortest = None;
    // Send one request more than `ROUND_TRIPS`, because the first one also has to open the
    // connection.
    for _ in 0..=ROUND_TRIPS {
        let begun = Instant::now();
        match network.request(route, Bytes::new(), PROBE_TIMEOUT).await {
            // A peer that is still starting refuses the request, because it has not registered the
            // service yet. The refusal measures the round trip just as well.
            Err(CallError::Refused(Refusal::NoService { .. })) => {}
            Err(CallError::Refused(_)) => break,
            _ => {}
        }
        shortest = Some(shortest.unwrap_or(Duration::MAX).min(begun.elapsed()));
    }
    shortest
}

/// The round trip to the farthest reachable peer, which determines the election timeout.
async fn longest_round_trip(network: &Network, membership: &Membership) -> Duration {
    let others = membership.peers();
    let measured = others.iter().map(|node| round_trip(network, *node));
    let measured = futures::future::join_all(measured).await;
    measured.into_iter().flatten().max().unwrap_or_default()
}
