//! `quorate start`: opens the data directory, runs a cluster [`Member`], serves HTTP and SQL, and shuts down.

mod announcement;
mod backup;
mod client_writes;
pub mod disk_space;
mod ephemeral;
mod identity;
mod initialization;
mod listeners;
mod lost_commits;
mod memory;
mod open_files;
mod platform;
pub mod recovery;
mod rejoin;
pub mod restart;
mod serving;
mod sql;
mod standby;
mod thresholds;

use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::time::Instant;

use archive::stream::Retention;
use membership::join::{self, JoinRequest};
use membership::member::{ClockSource, MemberConfig, Opened};
use membership::{Member, NodeError, NodeState};
use storage::{DiskOptions, RowCacheOptions, StorageOptions};
use tokio::net::TcpListener;
use tokio::signal::unix::SignalKind;
use transport::{Network, TransportConfig};

use self::announcement::announce;
use self::disk_space::SpaceGuard;
pub use self::identity::certificate_folder;
use self::listeners::{Listeners, address_of};
use self::open_files::{FileBudget, LimitedListener};
use self::platform::SystemPlatform;
use self::recovery::Recovery;
use self::serving::{Ended, SqlAddress, SqlListener, StopSignals, signals};
use crate::cli::StartOptions;
use crate::copies::Provenance;
use crate::data_directory::{self, DataDirectory, Running};
use crate::exit::{Code, Exit};
use crate::http::check::CheckService;
use crate::http::{self, NodeStatus, Phase, admin};
use crate::logging;
use crate::security::access::{self, Access};

/// A node whose roles are open.
struct Server {
    options: StartOptions,
    description: JoinRequest,
    directory: DataDirectory,
    files: FileBudget,
    transport: TransportConfig,
    rpc: transport::Services,
    locks: Arc<dyn locks::Router>,
    member: Arc<Member>,
    status: Arc<NodeStatus>,
    checks: Arc<CheckService>,
    recovery: Arc<Recovery>,
    client_writes: Arc<client_writes::ClientWrites>,
    /// Set once the node serves SQL.
    sql_services: Arc<std::sync::OnceLock<Arc<query_processor::Services>>>,
}

type SqlListeners = Vec<(SqlAddress, TcpListener)>;

/// Runs a node until it is stopped, fails or leaves the cluster.
pub async fn run(options: StartOptions) -> Result<(), Exit> {
    // Installs the handler, which stays for the life of the process, so that an early SIGHUP does
    // not kill it.
    drop(signals(SignalKind::hangup())?);
    restart::restore_process_name();
    memory::budget(&options).install();
    logging::start(&options.log_level);
    if let Some(seed) = options.tiny_thresholds {
        protocol::threshold::make_tiny(seed);
        tracing::warn!(seed = seed.get(), "--tiny-thresholds is for tests; this node will be slow");
    }
    if options.end_with_parent {
        let signal = Some(rustix::process::Signal::TERM);
        rustix::process::set_parent_process_death_signal(signal)
            .map_err(|error| Exit::failure(format!("--end-with-parent: {error}")))?;
    }
    let mut stops = StopSignals::listen()?;
    let Some((server, sql)) = Server::open(options, &mut stops).await? else { return Ok(()) };
    let ended = tokio::select! {
        biased;
        error = server.member.failed() => Err(error.into()),
        error = server.detect_wrong_join() => Err(error.into()),
        exit = standby::detect_wrong_primary(&server) => Err(exit),
        order = server.recovery.ordered() => Err(recovery::stop(&server.directory, &server.member, order).await),
        restart = rejoin::watch(&server) => Err(restart),
        ended = server.serve(sql, &mut stops) => ended,
    };
    let ended = match ended {
        Err(exit) => Err(rejoin::after_failure(&server, exit, &mut stops).await),
        Ok(ended) => Ok(ended),
    };
    server.finish(ended).await
}

impl Server {
    /// Returns `None` if the node is stopped while it joins or resyncs.
    async fn open(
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
        let opened = stops
            .interrupt(identity::open_directory(&options, &description, &listeners.nodes))
            .await;
        let Some((mut directory, admission)) = opened.transpose()? else { return Ok(None) };
        let prometheus = http::install_metrics()?;
        let (transport, access) = configure_security(&options, &directory)?;
        let space = Arc::new(SpaceGuard::new(directory.path.clone(), options.disk_reserve));
        let rpc = transport::Services::default();
        let network = Network::start(transport.clone(), listeners.nodes, rpc.clone())
            .map_err(|error| Exit::failure(error.to_string()))?;
        let platform = system_platform(&options, &directory, files, space.clone());
        if let Some(admission) = admission {
            let fetched = stops.interrupt(admission.fetch_snapshot(&network, &platform)).await;
            let Some(identity) = fetched else { return Ok(None) };
            directory.identity = identity?;
        }
        let resumed = stops.interrupt(Recovery::resume(&mut directory, &network, &rpc)).await;
        let Some(recovery) = resumed.transpose()? else { return Ok(None) };
        let nodes = rejoin::cached_nodes(&platform);
        let peers = network.clone();
        let config = MemberConfig {
            identity: directory.identity.clone(),
            platform,
            network,
            services: rpc.clone(),
            node_addr: description.node_addr.clone(),
            clock: ClockSource::System { max_offset: options.max_clock_offset },
            storage: storage_options(&options),
            min_election_timeout: options.min_election_timeout,
            repair_after: options.repair_after,
            is_ephemeral: options.ephemeral,
            finalize_after: options.finalize_after,
            max_journal_retention: options.max_journal_retention,
            attempt_ids: |id| query_processor::attempt_ids(id).collect(),
            hooks: Arc::new(thresholds::ThresholdHooks),
        };
        let http_addr = address_of(&listeners.http)?.to_string();
        let http_listener = LimitedListener::new(listeners.http, files.http_connections);
        let opened = match rejoin::check_log_exists(&directory, &nodes) {
            Ok(()) => Member::open(config).await,
            Err(error) => Err(error),
        };
        let opened = match opened.map_err(|error| Exit::from(error).or_corruption(&directory.path))
        {
            Err(exit) if rejoin::is_damage(&directory, &exit) => {
                let node = rejoin::Candidate {
                    options: &options,
                    directory: &directory,
                    network: &peers,
                    nodes,
                };
                return Err(node.replace(exit, stops).await);
            }
            opened => opened?,
        };
        let member = match opened {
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
        recovery::preview::register(&member, &rpc);
        let mut sql_addresses = listeners.sql.iter().map(|(sql, _)| sql.address.to_string());
        let retention = Retention::new(member.journals().clone());
        let replication = standby::start(
            &options,
            &directory,
            &member,
            &transport,
            retention.clone(),
            space.clone(),
            reader_addr,
            &rpc,
        )?;
        let status = Arc::new(NodeStatus {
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
            backup: backup::start(&options, &directory, &member, space.clone(), retention, &rpc)?,
            replication,
            access,
            disk: http::DiskSamples::start(space.clone(), member.storage())?,
            space,
            sessions: Arc::default(),
            processors: std::sync::OnceLock::new(),
            prometheus,
            process: metrics_process::Collector::default(),
        });
        let token = admin::new_token();
        let checks = CheckService::new(status.clone(), role, token.clone());
        let server = Server {
            locks: crate::sql::lock_network::start(&member, &rpc, options.transactions.lock_lease),
            options,
            description,
            directory,
            files,
            transport,
            rpc,
            member,
            status,
            checks,
            recovery,
            client_writes: Arc::default(),
            sql_services: Arc::default(),
        };
        server.serve_http(http_listener, token)?;
        Ok(Some((server, listeners.sql)))
    }

    /// Resolves if `--join` names a node of another cluster. A member that is already serving with
    /// peers only logs a warning: the address is then more likely that of a wiped first node, and
    /// the cluster may need this node's vote.
    async fn detect_wrong_join(&self) -> NodeError {
        let is_copy = self.directory.provenance != Provenance::Original;
        let peers = if self.directory.is_new || is_copy { &[] } else { &self.options.join[..] };
        let own = &self.description.node_addr;
        let error = join::detect_foreign_cluster(&self.transport, peers, own).await;
        if self.status.phase() == Phase::Starting || !self.member.membership().is_multi_node() {
            return error;
        }
        tracing::warn!(?peers, "a node in the --join list belongs to another cluster");
        std::future::pending().await
    }

    /// HTTP is served before the node is ready, so that a node without a quorum can be inspected and recovered.
    fn serve_http(&self, listener: LimitedListener, command_token: String) -> Result<(), Exit> {
        let router = http::router(self.status.clone())
            .merge(self.checks.router())
            .merge(http::options::router(self.options.carried.clone()))
            .merge(http::transactions::router(self.sql_services.clone()))
            .merge(http::backup::router(self.status.clone(), command_token.clone()))
            .merge(http::replication::router(
                self.status.replication.clone(),
                command_token.clone(),
            ))
            .merge(http::recovery::router(
                self.member.clone(),
                self.recovery.clone(),
                command_token.clone(),
            ))
            .merge(admin::router(self.member.clone(), command_token.clone()));
        let router = http::endpoints::track(router);
        let (status, token) = (self.status.clone(), command_token.clone());
        http::console::serve(listener, router, status, &self.rpc, &self.options, token);
        let ca_file = self.options.certs_dir.as_ref().map(|folder| folder.join("ca.crt"));
        self.directory.publish(&Running {
            pid: std::process::id(),
            sql_addr: self.status.sql_addr.clone(),
            sql_host: Some(self.options.sql_addr.local_host()),
            http_addr: self.status.http_addr.clone(),
            secure: self.status.secure,
            authority: ca_file.and_then(|file| std::fs::canonicalize(file).ok()),
            hba_file: self
                .options
                .hba_file
                .as_ref()
                .and_then(|file| std::path::absolute(file).ok()),
            command_token,
        })
    }

    async fn serve(&self, listeners: SqlListeners, stops: &mut StopSignals) -> Result<Ended, Exit> {
        let Server { options, directory, member, status, .. } = self;
        tokio::select! {
            ready = member.become_ready() => ready?,
            () = stops.wait() => return Ok(Ended::Stopped),
        }
        let completed = stops.interrupt(self.recovery.complete(directory, member)).await;
        let Some(()) = completed.transpose()? else { return Ok(Ended::Stopped) };
        let Some(seeding_run) = stops.interrupt(standby::prepare(self)).await.transpose()? else {
            return Ok(Ended::Stopped);
        };
        let (mut sql, mut password) = (None, None);
        if !listeners.is_empty() {
            let (open, generated) = sql::start(self).await?;
            let (addresses, bound) = listeners.into_iter().unzip();
            (sql, password) = (Some(SqlListener { addresses, bound, open }), generated);
        }
        tokio::select! {
            registered = member.register(&self.description) => registered?,
            () = stops.wait() => return Ok(Ended::Stopped),
        }
        tokio::select! {
            activated = backup::activate(self) => activated?,
            () = stops.wait() => return Ok(Ended::Stopped),
        }
        let (replication, role) = (status.replication.clone(), self.description.role);
        runtime::spawn(crate::events::record(member.clone(), replication, role));
        let mut is_announced = false;
        let ready = || {
            if !std::mem::replace(&mut is_announced, true) {
                announce(options, directory, status, password.as_deref(), status.started.elapsed());
            }
        };
        tokio::select! {
            biased;
            exit = standby::until_reseeded(self, seeding_run) => Err(exit),
            ended = serving::serve(member, status, sql, stops, ready) => ended,
        }
    }

    async fn finish(mut self, ended: Result<Ended, Exit>) -> Result<(), Exit> {
        // Peers may reject a leaving node before it sees its own removal commit.
        let state = self.member.membership().own_state();
        let is_leaving = matches!(state, NodeState::Leaving | NodeState::Gone);
        let has_served = self.status.phase() != Phase::Starting;
        match ended {
            Ok(Ended::Forced) => {}
            Ok(Ended::Stopped) => {
                self.status.backup.finish().await;
                if self.options.ephemeral && ephemeral::leave(&self.member).await {
                    self.directory.mark_removed()?;
                    announcement::announce_removal(&self.directory);
                }
                self.member.shutdown().await;
            }
            Err(exit) if !self.member.is_removed() => return Err(exit),
            Err(_) if !(is_leaving && has_served) => {
                return Err(removed(&mut self.directory, &self.options));
            }
            Ok(Ended::Decommissioned) | Err(_) => {
                self.directory.mark_removed()?;
                self.member.shutdown().await;
                announcement::announce_removal(&self.directory);
            }
        }
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.member.abort();
    }
}

/// Marks the directory of a node that its peers have decommissioned, so that it never starts again
/// under this id.
fn removed(directory: &mut DataDirectory, options: &StartOptions) -> Exit {
    directory.mark_removed().err().unwrap_or_else(|| {
        if options.ephemeral && !options.join.is_empty() {
            return Exit::new(Code::Restart, "this node was removed; it joins again as a new node");
        }
        let message = data_directory::removed_message(&directory.path, directory.identity.node_id);
        Exit::new(Code::DataDirectory, message)
    })
}

fn configure_security(
    options: &StartOptions,
    directory: &DataDirectory,
) -> Result<(TransportConfig, Arc<Access>), Exit> {
    let (cluster, node) = (directory.identity.cluster_id, directory.identity.node_id);
    if !options.insecure {
        identity::ensure_certificate(options, node.into())?;
    }
    let security = identity::security(options)?;
    let access = Arc::new(Access::open(options, &security)?);
    runtime::spawn(access::reload_on_hangups(access.clone(), signals(SignalKind::hangup())?));
    let transport = TransportConfig {
        detours: options.reach.iter().cloned().collect(),
        ..TransportConfig::new(*cluster.as_bytes(), node.into(), security)
    };
    // Set before the first connection, so that a lost voter that returns is rejected before it can
    // become leader.
    directory.identity.lost_nodes.iter().for_each(|lost| transport.dismissals.add((*lost).into()));
    Ok((transport, access))
}

fn system_platform(
    options: &StartOptions,
    directory: &DataDirectory,
    files: FileBudget,
    space: Arc<SpaceGuard>,
) -> Arc<dyn membership::Platform> {
    let disk = DiskOptions {
        cache_bytes: options.cache,
        // Three memtables are in memory under steady writes, and more during a long compaction.
        memtable_bytes: (options.cache / 8).clamp(32 << 20, 64 << 20),
        reserve_bytes: options.disk_reserve / 2,
        open_files: files.storage_files,
        ..DiskOptions::default()
    };
    Arc::new(SystemPlatform::new(directory.path.clone(), thresholds::disk(disk), space))
}

fn storage_options(options: &StartOptions) -> StorageOptions {
    let bytes = usize::try_from(options.row_cache).unwrap_or(usize::MAX);
    let row_cache = thresholds::row_cache(RowCacheOptions { bytes, ..RowCacheOptions::default() });
    let retention = options.transactions.version_retention.as_nanos();
    let retention_nanos = u64::try_from(retention).unwrap_or(u64::MAX);
    StorageOptions { row_cache, retention_nanos, ..StorageOptions::default() }
}
