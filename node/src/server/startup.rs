//! Opens a node: its listeners, data directory, network and roles.

use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::thread::available_parallelism;
use std::time::Instant;

use archive::stream::Retention;
use data_directory::DataDirectory;
use data_directory::disk_space::SpaceGuard;
use data_directory::platform::SystemPlatform;
use data_directory::recovery::{self, Recovery};
use data_directory::rejoin::{self, Rows};
use exit::{Code, Exit};
use membership::member::{ClockSource, MemberConfig, Opened};
use membership::transfer::join::{Admission, JoinRequest};
use membership::{Member, NodeError, NodeState, Platform, Role};
use migration::guard::older_peers;
use query_processor::Shortcut;
use storage::{DiskOptions, PageOptions, StorageOptions};
use tokio::signal::unix::SignalKind;
use transport::{Network, TransportConfig};

use super::access::{self, Access};
use super::audit::OpenAuditLog;
use super::listeners::{Listeners, address_of};
use super::open_files::{FileBudget, LimitedListener};
use super::serving::{StopSignals, signals};
use super::{
    Server, SqlListeners, backup, identity, memory, rejoin_options, removed, standby, thresholds,
};
use crate::binary::installed::Installed;
use crate::cli::StartOptions;
use crate::http::check::CheckService;
use crate::http::{self, NodeStatus, Phase};
use crate::inventory::NodeInventory;
use crate::protections::Protections;
use crate::sql::slots::{SlotConfig, SlotKeeper};

impl Server {
    /// Opens the node's listeners, data directory and components. Returns `None` if a stop signal
    /// arrives while the node joins a cluster or copies its rows.
    pub(super) async fn open(
        options: StartOptions,
        stops: &mut StopSignals,
    ) -> Result<Option<(Server, SqlListeners)>, Exit> {
        let started = Instant::now();
        let (role, share) = identity::role(&options)?;
        backup::check_options(&options, role)?;
        let listeners = Listeners::bind(&options, role).await?;
        let files = FileBudget::claim(options.max_connections, options.qp_isolation)?;
        let description = listeners.describe(&options, role, share)?;
        let reader_addr = listeners.advertised_reader(&options)?;
        let opening = identity::open_directory(&options, &description, &listeners.nodes);
        let opened = stops.interrupt(opening).await;
        let Some((mut directory, admission)) = opened.transpose()? else { return Ok(None) };
        backup::update_clone_key(&options, &directory).await?;
        let prometheus = http::install_metrics()?;
        let audit = OpenAuditLog::open(&options, directory.identity.node_id)?;
        let (transport, access) = configure_security(&options, &directory, &admission, &audit)?;
        let space = Arc::new(SpaceGuard::new(directory.path.clone(), options.disk_reserve));
        let rpc = transport::Services::default();
        let network = Network::start(transport.clone(), listeners.nodes, rpc.clone())
            .map_err(|error| Exit::failure(error.to_string()))?;
        let platform = system_platform(&options, &directory, files, space.clone());
        let prepared = prepare_storage(admission, &mut directory, &network, &platform, &rpc);
        let Some(recovery) = stops.interrupt(prepared).await.transpose()? else { return Ok(None) };
        let config = member_config(&options, &directory, &description, platform, network, &rpc);
        let http_addr = address_of(&listeners.http)?.to_string();
        let http_listener = LimitedListener::new(listeners.http, files.http_connections);
        let opening = open_member(config, &mut directory, &options, &description, &recovery, stops);
        let member = match opening.await? {
            Opened::Running(member) => member,
            Opened::Behind(resync) => {
                runtime::spawn(async { axum::serve(http_listener, http::resync_router()).await });
                return match stops.interrupt(resync.run()).await {
                    None => Ok(None),
                    Some(NodeError::Removed) => Err(removed(&mut directory, &options)),
                    Some(error) => Err(error.into()),
                };
            }
        };
        data_directory::copies::record(&mut directory);
        lend_sql_to_storage(member.storage());
        recovery::preview::register(&member, &rpc);
        let mut sql_addresses = listeners.sql.iter().map(|(sql, _)| sql.address.to_string());
        let retention = Retention::new(member.journals().clone());
        let (log, disk) = (retention.clone(), space.clone());
        let replication =
            standby::start(&options, &directory, &member, &transport, log, disk, reader_addr, &rpc);
        let replication = match replication {
            Ok(replication) => replication,
            Err(exit) => return Err(super::scrub::restart_after_repair(&member, exit).await),
        };
        access.set_replication(&replication);
        let status = Arc::new(NodeStatus {
            slots: start_slots(&options, &directory, &member, &replication, &space, &retention),
            phase: AtomicU8::new(Phase::Starting as u8),
            started,
            cluster_id: directory.identity.cluster_id.to_string(),
            node_id: directory.identity.node_id,
            adjudicators: member.shards().shard_count(),
            secure: directory.identity.secure,
            sql_addr: sql_addresses.next().unwrap_or_default(),
            reader_addr: sql_addresses.next(),
            http_addr,
            data_dir: directory.path.display().to_string(),
            member: member.clone(),
            quorum_gaps: crate::events::QuorumGaps::start(member.clone(), &directory.path, started),
            backup: backup::start(&options, &directory, &member, space.clone(), retention, &rpc)?,
            replication,
            access,
            disk: http::DiskSamples::start(space.clone(), member.storage())?,
            space,
            sessions: Arc::default(),
            files_verified_at: Default::default(),
            processors: std::sync::OnceLock::new(),
            installed: Installed::new(options.qp_binary.as_deref()),
            inventory: NodeInventory::new(&options),
            protections: Protections::default(),
            prometheus,
            process: metrics_process::Collector::default(),
        });
        let server = Server {
            checks: CheckService::new(status.clone(), role),
            locks: lock_service::start(&member, &rpc, options.transactions.lock_lease()),
            options,
            description,
            directory,
            files,
            transport,
            rpc,
            member,
            status,
            recovery,
            client_writes: Arc::default(),
            sql_services: Arc::default(),
            audit,
        };
        server.serve_http(http_listener)?;
        Ok(Some((server, listeners.sql)))
    }
}

fn start_slots(
    options: &StartOptions,
    directory: &DataDirectory,
    member: &Arc<Member>,
    replication: &Arc<replication::Replication>,
    space: &Arc<SpaceGuard>,
    retention: &Arc<Retention>,
) -> Arc<SlotKeeper> {
    SlotKeeper::start(SlotConfig {
        cluster: directory.identity.cluster_id,
        member: member.clone(),
        replication: replication.clone(),
        space: space.clone(),
        retention: retention.clone(),
        max_bytes: options.max_slot_retention,
        max_age: options.max_slot_age,
        is_witness: directory.identity.role == Role::Witness,
    })
}

/// Prepares storage before the journals are opened. A joining node fetches a copy of the rows, and
/// an interrupted recovery from a lost quorum is resumed.
async fn prepare_storage(
    admission: Option<Admission>,
    directory: &mut DataDirectory,
    network: &Network,
    platform: &Arc<dyn Platform>,
    rpc: &transport::Services,
) -> Result<Arc<Recovery>, Exit> {
    if let Some(admission) = admission {
        directory.identity =
            admission.fetch_snapshot(network, platform, &thresholds::ThresholdHooks).await?;
    }
    Recovery::resume(directory, network, rpc).await
}

fn member_config(
    options: &StartOptions,
    directory: &DataDirectory,
    description: &JoinRequest,
    platform: Arc<dyn Platform>,
    network: Network,
    rpc: &transport::Services,
) -> MemberConfig {
    MemberConfig {
        identity: directory.identity.clone(),
        platform,
        network,
        services: rpc.clone(),
        node_addr: description.node_addr.clone(),
        clock: ClockSource::System {
            max_offset: options.max_clock_offset,
            may_share: !options.measure_clocks,
            may_be_reference: Shortcut::ReferenceClock.is_on(),
            chronyd: options.chrony_addr,
        },
        storage: storage_options(options),
        budget: memory::commit_budget(options, directory.identity.role),
        min_election_timeout: options.min_election_timeout,
        repair_after: options.repair_after,
        copy_after: options.copy_after,
        divide: options.divide,
        is_ephemeral: options.ephemeral,
        waits_for_voters: options.wait_for_all_voters,
        finalize_after: options.finalize_after,
        max_journal_retention: options.max_journal_retention,
        hooks: Arc::new(thresholds::ThresholdHooks),
    }
}

/// Opens the node's roles. If a corrupt or missing WAL prevents that, this function asks the other
/// nodes for permission to join again under a new id. If another node gives
/// permission, the function returns an error that requests a restart. The node rejoins the cluster
/// after the restart.
async fn open_member(
    mut config: MemberConfig,
    directory: &mut DataDirectory,
    options: &StartOptions,
    description: &JoinRequest,
    recovery: &Recovery,
    stops: &mut StopSignals,
) -> Result<Opened, Exit> {
    // A quorum recovery restarts the node with the same options, and has compared all remaining logs.
    config.waits_for_voters &= !recovery.is_finishing();
    let (nodes, network) = (rejoin::cached_nodes(&config.platform), config.network.clone());
    // The node may have applied its removal, and been killed before it marked its directory.
    let own = nodes.iter().find(|one| one.node == directory.identity.node_id);
    if own.is_some_and(|own| own.state == NodeState::Gone) {
        return Err(removed(directory, options));
    }
    let opened = match rejoin::check_log_exists(directory, &nodes) {
        Ok(()) => Member::open(config).await,
        Err(error) => Err(error),
    };
    let (error, rows) = match opened {
        Ok(opened) => return Ok(opened),
        Err(error @ NodeError::Corrupt(_)) => (error, Rows::Keep),
        Err(error @ NodeError::Mismatch(_)) => (error, Rows::SetAside),
        Err(error) => {
            return Err(data_directory::attribute_to_corruption(error.into(), &directory.path));
        }
    };
    let exit = Exit::from(error);
    let rules = rejoin_options(options, description);
    let candidate = rejoin::Candidate { options: rules, directory, network: &network, nodes, rows };
    let exit = candidate.replace(exit, stops.wait()).await;
    // A node that restarts to join again leaves its old id behind anyway.
    let is_removed = *network.decommissioned().borrow() && exit.code != Code::Restart;
    Err(if is_removed { removed(directory, options) } else { exit })
}

fn configure_security(
    options: &StartOptions,
    directory: &DataDirectory,
    admission: &Option<Admission>,
    audit: &OpenAuditLog,
) -> Result<(TransportConfig, Arc<Access>), Exit> {
    let (cluster, node) = (directory.identity.cluster_id, directory.identity.node_id);
    if !options.insecure {
        identity::ensure_certificate(options, node.into())?;
    }
    let security = identity::security(options)?;
    let access = Access::open(options, &directory.identity, &security, audit.log.clone())?;
    runtime::spawn(access::reload_on_hangups(access.clone(), signals(SignalKind::hangup())?));
    let transport = TransportConfig {
        address_overrides: options.reach.iter().cloned().collect(),
        older_peers: older_peers(directory, admission.as_ref().map_or(&[], Admission::nodes)),
        last_addresses: data_directory::last_addresses::open(directory),
        ..TransportConfig::new(*cluster.as_bytes(), node.into(), security)
    };
    // Before any connection opens, mark as decommissioned the nodes that a quorum recovery declared
    // lost. If a lost voter returns, it is then rejected before it can become leader.
    directory
        .identity
        .lost_nodes
        .iter()
        .for_each(|lost| transport.decommissioned.add((*lost).into()));
    Ok((transport, access))
}

/// The most threads that overlap storage's page reads.
const READ_THREADS: usize = 32;
/// The most threads that merge commits into pages.
const WRITE_THREADS: usize = 8;

fn system_platform(
    options: &StartOptions,
    directory: &DataDirectory,
    files: FileBudget,
    space: Arc<SpaceGuard>,
) -> Arc<dyn Platform> {
    // The block cache needs room mainly for indexes and filters, so pages get the rest.
    let block_cache_bytes = (options.cache / 8).max((options.cache / 2).min(32 << 20));
    let page_cache_bytes = options.cache - block_cache_bytes;
    let cache_bytes = usize::try_from(page_cache_bytes).unwrap_or(usize::MAX);
    let large_value_bytes = memory::commit_budget(options, directory.identity.role).large_bytes;
    let pages = thresholds::pages(PageOptions {
        cache_bytes,
        large_value_bytes,
        read_threads: READ_THREADS,
        write_threads: match Shortcut::ParallelWorkers.is_on() {
            true => available_parallelism().map_or(1, |cores| cores.get().min(WRITE_THREADS)),
            false => 1,
        },
        ..PageOptions::default()
    });
    let disk = DiskOptions {
        cache_bytes: block_cache_bytes,
        memtable_bytes: (options.cache / 32).clamp(4 << 20, 16 << 20),
        large_value_bytes,
        reserve_bytes: options.disk_reserve / 2,
        open_files: files.storage_files,
        ..DiskOptions::default()
    };
    let (path, disk) = (directory.path.clone(), thresholds::disk(disk));
    Arc::new(SystemPlatform::new(path, disk, pages, space, migration::storage_log::convert))
}

fn storage_options(options: &StartOptions) -> StorageOptions {
    let retention = options.transactions.version_retention.as_nanos();
    let retention_nanos = u64::try_from(retention).unwrap_or(u64::MAX);
    let wanted_bytes = (options.cache / 16).max(1 << 20);
    let buffer_bytes = thresholds::WRITE_BUFFER_BYTES.cap(wanted_bytes) as usize;
    let normal = StorageOptions::default();
    // The WAL is trimmed only up to a checkpoint, so a low limit on its size needs frequent ones.
    let journal_bytes = options.max_journal_retention.map_or(u64::MAX, |limit| limit / 4);
    StorageOptions {
        retention_nanos,
        buffer_bytes,
        journal_bytes: journal_bytes.min(normal.journal_bytes),
        ..normal
    }
}

/// Gives storage the functions that need to understand rows or the catalog.
fn lend_sql_to_storage(storage: &storage::Storage) {
    storage.evaluate_with(query_processor::services::pushdown::evaluate);
    storage.release_tables_with(storage::SlotNeeds {
        all_tables_nanos: change_feed::standby::SEED_BACK_NANOS,
        held_tables: query_processor::logical::held_tables::held_tables,
    });
}
