//! Starts a node's SQL side: the catalog, the query processors and the gateway.

use std::num::NonZeroU32;
use std::sync::Arc;

use commit::{PendingReads, StagedConflictCheck, StagedStorage};
use data_directory::lost_ids::LostIds;
use exit::Exit;
use gateway::{ClientListener, Gateway, GatewayConfig};
use protocol::adjudication::Commit;
use query_processor::jobs::garbage::GarbageCollector;
use query_processor::services::node::LockChanges;
use query_processor::{
    CatalogDirectory, ProcessorConfig, Services, Settings, Shortcut, TransactionLimits,
};
use replication::{Replication, WriteFence};
use session::CancelRegistry;
use supervisor::Fleet;

use super::client_writes::FirstWriteCheck;
use super::open_files::FileBudget;
use super::serving::OpenGateway;
use super::{Server, lost_commits, lost_ids, restart};
use crate::cli::StartOptions;
use crate::server::access::{Access, CurrentAccess};
use crate::sql::flow_control::{FlowControl, Pacer};
use crate::sql::node_view::View;
use crate::sql::processors::{Isolation, Processors};
use crate::sql::{bootstrap, peers};

/// Starts the SQL services, and returns a function that opens the gateway. Also returns the admin
/// password, if it was generated during this start.
pub(super) async fn start(
    server: &Server,
    lost: Option<LostIds>,
) -> Result<(OpenGateway, Option<String>), Exit> {
    let Server { options, directory, member, status, .. } = server;
    let services = make_services(server)?;
    if let Some(lost) = lost {
        lost_ids::finish(&services, &lost.reached).await?;
    }
    let mut password = None;
    if directory.identity.joined.is_none() {
        password = bootstrap::ensure(&services, directory).await?;
    }
    runtime::spawn(member.lag().clone().run());
    server.client_writes.expect_clients();
    status.replication.set_describer(lost_commits::describer(&services));
    status.replication.set_id_skipper(Arc::new(lost_ids::Skipper(services.clone())));
    let sessions = services.clone();
    runtime::spawn(status.replication.on_demotion(move || sessions.end_sessions_of_primary()));
    server.checks.enable_sql(&services);
    server.sql_services.get_or_init(|| services.clone());
    restart::reap_inherited_children();
    let processors = Processors::start(options, &services, status.installed.clone()).await?;
    peers::connect(member, &server.rpc, &services);
    let (membership, sessions) = (member.membership().clone(), status.sessions.clone());
    member.pusher().expect_readers_while(move || {
        membership::transfer::streams::regions::are_several(&membership)
            && !sessions.clients().is_empty()
    });
    // A child process cannot read above the watermark.
    if options.qp_isolation == Isolation::Thread && Shortcut::ShortLead.is_on() {
        member.permit_short_lead();
    }
    if Shortcut::ReadLead.is_on() {
        member.pusher().permit_read_lead();
    }
    let fleet = status.processors.get_or_init(|| processors).fleet.clone();
    let (access, sessions) = (status.access.clone(), status.sessions.clone());
    let replication = status.replication.clone();
    replication.set_canceller(peers::forward_cancel(services.clone()));
    let open = open_gateway(options, server.files, access, services, fleet, sessions, replication);
    Ok((Box::new(open), password))
}

fn make_services(server: &Server) -> Result<Arc<Services>, Exit> {
    let Server { options, directory, member, status, .. } = server;
    let spill_directory = directory.file("spill");
    // Delete the spill files left by a crash: the statements that wrote them no longer exist.
    let _ = std::fs::remove_dir_all(&spill_directory);
    std::fs::create_dir_all(&spill_directory)
        .map_err(|error| exit::from_io(&spill_directory, "create", &error))?;
    let garbage = Arc::new(GarbageCollector::default());
    let rows = member.rows();
    let lock_changes = Arc::new(LockChanges::default());
    member.subscribe(Arc::<LockChanges>::downgrade(&lock_changes));
    let view = View {
        storage: rows.clone(),
        budget: member.budget(),
        replica: member.storage().clone(),
        garbage: garbage.clone(),
        heartbeats: member.heartbeats().clone(),
        quorum: member.quorum().clone(),
        lag: member.lag().clone(),
        pacer: Pacer::new(member.clone()),
        versions: member.versions().clone(),
        membership: member.membership().clone(),
        journals: member.journals().clone(),
        wal_directory: directory.file("journal"),
        home_regions: directory.identity.home_regions.clone(),
        shards: member.shards(),
        adjudicators: member.adjudicators().clone(),
        pusher: member.pusher().clone(),
        backup: status.backup.clone(),
        replication: status.replication.clone(),
        access: status.access.clone(),
        locks: server.locks.clone(),
        lock_changes,
        is_salvaged: data_directory::salvaged::is_marked(&directory.path),
        slots: status.slots.clone(),
        start: uuid::Uuid::new_v4().as_u64_pair().0,
    };
    let slow_millis =
        options.slow_query.map(|time| i32::try_from(time.as_millis()).unwrap_or(i32::MAX));
    let slow_query =
        slow_millis.map(|millis| ("log_min_duration_statement".to_owned(), millis.to_string()));
    let (transactions, bytes) =
        (&options.transactions, |size| usize::try_from(size).unwrap_or(usize::MAX));
    let config = ProcessorConfig {
        settings: slow_query.into_iter().chain([transactions.concurrency.setting()]).collect(),
        limits: TransactionLimits {
            written_bytes: bytes(transactions.max_transaction_size),
            memory_bytes: bytes(
                super::thresholds::TRANSACTION_MEMORY.cap(transactions.transaction_memory),
            ),
            ..TransactionLimits::default()
        },
        transaction_age: transactions.max_transaction_age,
        version_retention: transactions.version_retention,
        staged_commit_lease: transactions.large_commit_lease(),
        table_lock_lease: transactions.ddl_lease(),
        advisory_lock_lease: transactions.advisory_lock_lease(),
        query_memory: bytes(options.query_memory),
        cache_bytes: bytes(options.cache),
        kept_memory: kept_memory(options),
        statement_threads: options.statement_threads.map(|threads| threads.get() as usize),
        spill_directory,
        disk_reserve: options.disk_reserve,
        extension_directory: options.extension_dir.clone(),
        audit: server.audit.log.floor().clone(),
    };
    let (storage, view) = (Arc::new(StagedStorage::new(rows)), Arc::new(view));
    let commit = commit_path(server, storage.clone(), view.clone());
    let (clock, sessions) = (member.clock().clone(), status.sessions.clone());
    let services = Services::new(storage, commit, clock, sessions, view, config);
    services.spawn_job(garbage.run(services.clone()));
    services.spawn(migration::notification_rows::delete(services.clone()));
    query_processor::services::notifications::start(&services, |sink| member.subscribe(sink));
    Ok(services)
}

/// Builds the path of every commit that SQL makes, in this process or in a child. A `Committer` submits
/// each attempt, which passes these layers in order:
///
/// | layer | job | refuses a commit that |
/// | --- | --- | --- |
/// | [`StagedConflictCheck`] | adds the lock log and the checks against large transactions; resolves their blocks | conflicts with a prepared one |
/// | [`FlowControl`] | counts the bytes of loads; delays an internal one while storage or a peer lags | |
/// | [`FirstWriteCheck`] | notes the first write of a client | arrives while a new cluster is abandoned |
/// | [`WriteFence`] | the write fence of a standby; adds its check | writes to a read-only cluster |
/// | the member's commit service | routes to the adjudicators | has too long a key, or finds the disk full |
///
/// Only the last layer can meet an unknown outcome, and only it tries to resolve one. The others pass
/// outcomes up unchanged.
fn commit_path(server: &Server, storage: Arc<StagedStorage>, node: Arc<View>) -> Arc<dyn Commit> {
    let Server { options, member, client_writes, .. } = server;
    let own =
        PendingReads { applied: member.storage().clone(), node: node.clone(), block_on: None };
    let fence = WriteFence::new(member.commits().clone(), Arc::new(own));
    let first_write =
        FirstWriteCheck { commits: Arc::new(fence), client_writes: client_writes.clone() };
    let lease = options.transactions.large_commit_lease();
    let flow_control = FlowControl::new(Arc::new(first_write), member, node.pacer.clone(), lease);
    Arc::new(StagedConflictCheck {
        commit: Arc::new(flow_control),
        storage,
        clock: member.clock().clone(),
        node,
    })
}

/// The memory that roles share by default for what their sessions keep between statements: half of
/// what the caches leave. The caches count for at most half of the node's limit.
fn kept_memory(options: &StartOptions) -> usize {
    let node = limits::Budget::installed().node_bytes;
    let caches = usize::try_from(options.cache);
    (node - caches.unwrap_or(usize::MAX).min(node / 2)) / 2
}

/// Starts a gateway on the SQL listeners. Called at startup, and again each time the node is
/// undrained.
fn open_gateway(
    options: &StartOptions,
    files: FileBudget,
    access: Arc<Access>,
    services: Arc<Services>,
    route: Arc<Fleet>,
    registry: Arc<CancelRegistry>,
    replication: Arc<Replication>,
) -> impl Fn(Vec<ClientListener>) -> Result<Arc<Gateway>, Exit> + use<> {
    let (insecure, maximum_connections) = (options.insecure, files.sessions);
    let connection_rate = options.max_connection_rate.map(NonZeroU32::get);
    let trusted_proxies = options.trusted_proxies.clone();
    metrics::gauge!("quorate_sessions_limit").set(maximum_connections as f64);
    move |client_listeners| {
        let client_access = access.client_access();
        let revocations = access.clone();
        let config = GatewayConfig {
            tls: client_access.tls,
            rules: client_access.rules,
            is_revoked: Some(Arc::new(move |der: &[u8]| revocations.is_revoked(der))),
            tokens: Some(access.tokens.clone()),
            audit: Some(access.audit.clone()),
            trusted_proxies: trusted_proxies.clone(),
            insecure,
            maximum_connections,
            maximum_unauthenticated: files.unauthenticated,
            connection_rate,
            connection_threads: std::thread::available_parallelism().map_or(1, usize::from),
            validate: Arc::new(Settings::check_initial),
            process_ids: session::process_ids(services.node.number()),
            forward_cancel: Some(peers::forward_cancel(services.clone())),
            forward_encrypted_cancel: Some(peers::cancel_in_other_clusters(replication.clone())),
            replication: Some(Arc::new(query_processor::Processor::new(services.clone()))),
            ..GatewayConfig::default()
        };
        let roles = CatalogDirectory::new(services.clone());
        let directory = Arc::new(CurrentAccess { roles, access: access.clone() });
        let gateway =
            Gateway::start(client_listeners, config, route.clone(), directory, registry.clone())
                .map_err(|error| Exit::failure(error.to_string()))?;
        access.set_gateway(&gateway);
        Ok(gateway)
    }
}
