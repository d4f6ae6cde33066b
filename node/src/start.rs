//! `quorate start`: from the command line to a serving node, and back to a stopped one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::time::{Duration, Instant};

use gateway::{Entrance, Gateway, GatewayConfig};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use protocol::share::Share;
use query_processor::{CatalogDirectory, ProcessorConfig, Services, Settings};
use runtime::files::SystemFiles;
use session::CancelRegistry;
use storage::{DiskOptions, RowCacheOptions};
use supervisor::Fleet;
use tokio::net::TcpListener;
use tokio::signal::unix::SignalKind;
use transport::{CertificateFiles, CertificateStore, Network, Security, TransportConfig};

use crate::access::Access;
use crate::announcement::announce;
use crate::check::service::CheckService;
use crate::command_line::{StartOptions, unrepeated};
use crate::commits::Commits;
use crate::data_directory::{
    CERTIFICATES, Claim, DataDirectory, FORMAT, Identity, Joined, Running, Shape,
};
use crate::exit::{Code, Exit};
use crate::garbage::Garbage;
use crate::http::{self, NodeStatus, Phase};
use crate::join::{self, Application, Welcome};
use crate::local_cluster::{LocalCluster, Opened, Opening};
use crate::logging;
use crate::node_view::View;
use crate::open_files::{FileBudget, LimitedListener};
use crate::processors::{self, Processors};
use crate::record::{Locality, Role, Standing};
use crate::roster::NotChanged;
use crate::serving::{Ended, SqlAddress, SqlListener, Stops, bind, signals};
use crate::space::SpaceGuard;
use crate::{access, admin, bootstrap, certificates, copies, data_directory, serving};

/// Seconds of a histogram's buckets in `/metrics`.
const BUCKETS: &[f64] = &[
    0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    10.0,
];
/// Histogram samples are buffered until upkeep folds them into buckets.
const METRICS_UPKEEP: Duration = Duration::from_secs(5);

const CATCH_UP_RETRY: Duration = Duration::from_secs(1);

/// Runs a node until it is told to stop or fails.
pub async fn run(options: StartOptions) -> Result<(), Exit> {
    let begun = Instant::now();
    logging::start(&options.log_level);
    if options.end_with_parent {
        let signal = Some(rustix::process::Signal::TERM);
        rustix::process::set_parent_process_death_signal(signal)
            .map_err(|error| Exit::failure(format!("--end-with-parent: {error}")))?;
    }
    if options.insecure {
        let all = [options.sql_addr, options.http_addr, options.node_addr].into_iter();
        for address in all.chain(options.reader_addr) {
            if !address.ip().is_loopback() {
                return Err(Exit::new(
                    Code::Usage,
                    format!("--insecure listens on loopback addresses only, not on {address}"),
                ));
            }
        }
    }
    let (role, share) = role(&options)?;
    let files = FileBudget::claim(options.max_connections, options.qp_isolation)?;
    // All ports before any other work: a clash must not leave half a node behind.
    let sql = match role.serves_sql() {
        true => Some(bind(options.sql_addr, "--sql-addr").await?),
        false => None,
    };
    let reader = match options.reader_addr.filter(|_| sql.is_some()) {
        Some(address) => Some(bind(address, "--reader-addr").await?),
        None => None,
    };
    let admin = bind(options.http_addr, "--http-addr").await?;
    let nodes = bind(options.node_addr, "--node-addr").await?;
    let mut stops = Stops::listen()?;
    let application = Application {
        format: FORMAT,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        secure: !options.insecure,
        node: None,
        node_addr: advertised(&options, &nodes)?,
        sql_addr: sql.as_ref().map_or(Ok(String::new()), |sql| advertised(&options, sql))?,
        http_addr: advertised(&options, &admin)?,
        locality: options.locality.clone().unwrap_or_default(),
        role,
        tags: options.tags.clone(),
        share,
        supported: protocol::ClusterVersion::LATEST,
    };
    let (mut directory, welcome) = enter(&options, &application).await?;
    let prometheus = install_metrics()?;
    let sql_addr = sql.as_ref().map_or(Ok(options.sql_addr), address_of)?;
    let http_addr = address_of(&admin)?;
    if !options.insecure {
        let host = sql_addr.ip().to_string();
        for host in std::iter::once(&host).chain(&options.advertise_host) {
            certificates::ensure(&certificate_folder(&options), host, directory.identity.node_id)?;
        }
    }
    let security = security(&options)?;
    let access = Arc::new(Access::open(&options, &security)?);
    tokio::spawn(access::reload_on_hangups(access.clone(), signals(SignalKind::hangup())?));
    let rpc = transport::Services::default();
    let cluster_id = *directory.identity.cluster_id.as_bytes();
    let node_id = u64::from(directory.identity.node_id);
    let transport = TransportConfig {
        detours: options.reach.iter().cloned().collect(),
        ..TransportConfig::new(cluster_id, node_id, security.clone())
    };
    let fellows = if welcome.is_some() { Vec::new() } else { options.join.clone() };
    let (fellow_config, own_addr) = (transport.clone(), application.node_addr.clone());
    let foreign = join::find_foreign(&fellow_config, &fellows, &own_addr);
    let mut foreign = std::pin::pin!(foreign);
    let network = Network::start(transport, nodes, rpc.clone())
        .map_err(|error| Exit::failure(error.to_string()))?;
    let disk = DiskOptions {
        cache_bytes: options.cache,
        reserve_bytes: options.disk_reserve / 2,
        open_files: files.storage_files,
        ..DiskOptions::default()
    };
    if let Some((member, welcome)) = welcome {
        for record in &welcome.nodes {
            network.set_address(u64::from(record.node), record.node_addr.clone());
        }
        let givers = copies::givers(member, &welcome.nodes, &application);
        copies::take_copy(&network, &givers, &directory, &disk).await?;
        directory.note_joined(Joined::Wholly)?;
    }
    let opened = LocalCluster::open(Opening {
        max_journal_retention: options.max_journal_retention,
        directory: &directory.path,
        identity: &directory.identity,
        files: Arc::new(SystemFiles),
        disk,
        row_cache: RowCacheOptions {
            bytes: usize::try_from(options.row_cache).unwrap_or(usize::MAX),
            ..RowCacheOptions::default()
        },
        network,
        services: rpc.clone(),
        max_clock_offset: options.max_clock_offset,
        finalize_after: options.finalize_after,
        node_addr: application.node_addr.clone(),
    })
    .await?;
    let cluster = match opened {
        Opened::Running(cluster) => *cluster,
        Opened::Behind(resync) => tokio::select! {
            exit = resync.run(&directory, admin) => return Err(exit),
            () = stops.wait() => return Ok(()),
        },
    };
    let registry = Arc::new(CancelRegistry::default());
    let space = Arc::new(SpaceGuard::new(directory.path.clone(), options.disk_reserve));
    let status = Arc::new(NodeStatus {
        phase: AtomicU8::new(Phase::Starting as u8),
        started: begun,
        cluster_id: directory.identity.cluster_id.to_string(),
        node_id: directory.identity.node_id,
        adjudicators: directory.identity.shards().shard_count(),
        secure: directory.identity.secure,
        sql_addr: sql.as_ref().map(|_| sql_addr.to_string()).unwrap_or_default(),
        reader_addr: reader.as_ref().map(address_of).transpose()?.map(|one| one.to_string()),
        http_addr: http_addr.to_string(),
        data_dir: directory.path.display().to_string(),
        book: cluster.book.clone(),
        pulses: cluster.pulses.clone(),
        clock_sync: cluster.clock_sync.clone(),
        versions: cluster.versions.clone(),
        quorum: cluster.quorum.clone(),
        access: access.clone(),
        journals: cluster.journals.clone(),
        storage: cluster.storage.clone(),
        space: space.clone(),
        sessions: {
            let registry = registry.clone();
            Box::new(move || registry.len())
        },
        now_nanos: {
            let clock = cluster.clock.clone();
            Box::new(move || clock.now().latest.0)
        },
        processors: std::sync::OnceLock::new(),
        prometheus,
        process: metrics_process::Collector::default(),
    });
    let command_token = admin::new_token();
    let checks = CheckService::new(status.clone(), role, command_token.clone());
    let router = http::router(status.clone()).merge(checks.router()).merge(admin::router(
        cluster.roster.clone(),
        cluster.versions.clone(),
        command_token.clone(),
    ));
    let admin = LimitedListener::new(admin, files.http_connections);
    tokio::spawn(async move { axum::serve(admin, router).await });
    let commits = Arc::new(Commits {
        adjudicators: cluster.adjudicators.clone(),
        storage: cluster.storage.clone(),
        clock: cluster.clock.clone(),
        space: space.clone(),
        book: cluster.book.clone(),
        pulses: cluster.pulses.clone(),
        convoy: Arc::default(),
        shards: cluster.shards,
    });
    // Before it is ready: a node that waits for a majority can be asked why, and told to recover.
    directory.publish(&Running {
        pid: std::process::id(),
        sql_addr: status.sql_addr.clone(),
        http_addr: http_addr.to_string(),
        secure: directory.identity.secure,
        authority: options
            .certs_dir
            .as_ref()
            .and_then(|folder| std::fs::canonicalize(folder.join("ca.crt")).ok()),
        command_token,
    })?;
    tokio::select! {
        ready = cluster.become_ready() => ready?,
        exit = &mut foreign => return Err(exit),
        exit = cluster.failed() => return Err(end_for_good(&cluster, &mut directory, exit)),
        () = stops.wait() => {
            // Stopped before it was ready: there is nothing to drain.
            cluster.shutdown().await;
            return Ok(());
        }
    }
    // Set once, here.
    let _ = cluster.roster.commits.set(commits.clone());
    let mut password = None;
    let sql = match sql {
        None => None,
        Some(bound) => {
            let services =
                make_services(&options, &directory, &cluster, &registry, commits, &access)?;
            if directory.identity.joined.is_none() {
                password = bootstrap::ensure(&services, &directory).await?;
            }
            checks.enable_sql(&services);
            let processors = Processors::start(&options, &services).await?;
            processors::peers::connect(&cluster, &rpc, &services);
            processors::take_orders(&directory.path, processors.clone())?;
            let route = processors.fleet.clone();
            // Set once, here.
            let _ = status.processors.set(processors);
            let open = open_gateway(&options, files, access, services, route, registry);
            let place = |address, flag, reads_only| SqlAddress { address, flag, reads_only };
            let mut addresses = vec![place(sql_addr, "--sql-addr", false)];
            if let Some(reader) = &reader {
                addresses.push(place(address_of(reader)?, "--reader-addr", true));
            }
            let bound = std::iter::once(bound).chain(reader).collect();
            Some(SqlListener { addresses, bound, open })
        }
    };
    tokio::select! {
        corrected = correct_book(&cluster, application) => corrected?,
        exit = cluster.failed() => return Err(end_for_good(&cluster, &mut directory, exit)),
        () = stops.wait() => {
            cluster.shutdown().await;
            return Ok(());
        }
    }
    tokio::spawn(cluster.quorum.clone().run());
    let mut told = false;
    let ready = || {
        if !std::mem::replace(&mut told, true) {
            announce(&options, &directory, &status, password.as_deref(), begun.elapsed());
        }
    };
    let ended = tokio::select! {
        ended = serving::serve(&cluster, &status, sql, &mut stops, ready) => ended,
        exit = &mut foreign => Err(exit),
        // A part has failed: nothing more may be acknowledged.
        exit = cluster.failed() => Err(exit),
    };
    // Others may stop listening to a node that leaves before it hears that its end is noted.
    let leaves = matches!(cluster.book.standing(), Standing::Leaving | Standing::Gone);
    match ended {
        Ok(Ended::AtOnce) => Ok(()),
        Ok(Ended::Stopped) => {
            cluster.shutdown().await;
            Ok(())
        }
        Ok(Ended::Gone) => leave(cluster, directory).await,
        Err(_) if leaves && cluster.is_dismissed() => leave(cluster, directory).await,
        Err(exit) => Err(end_for_good(&cluster, &mut directory, exit)),
    }
}

/// The end of a node that was asked to leave.
async fn leave(cluster: LocalCluster, mut directory: DataDirectory) -> Result<(), Exit> {
    directory.note_gone()?;
    cluster.shutdown().await;
    farewell(&directory);
    Ok(())
}

/// After a failure. A node that was told that it is no member any more will not start again.
fn end_for_good(cluster: &LocalCluster, directory: &mut DataDirectory, exit: Exit) -> Exit {
    match cluster.is_dismissed() {
        true => directory.note_gone().err().unwrap_or_else(|| {
            let message = data_directory::gone(&directory.path, directory.identity.node_id);
            Exit::new(Code::DataDirectory, message)
        }),
        false => exit,
    }
}

#[expect(clippy::print_stdout, reason = "the last word of a node that has left")]
fn farewell(directory: &DataDirectory) {
    println!(
        "node {} has left the cluster; {} can be removed",
        directory.identity.node_id,
        directory.path.display()
    );
}

/// What the node is there for: its data directory says, and the command line says of a new one.
fn role(options: &StartOptions) -> Result<(Role, Share), Exit> {
    let usage = |message: String| Err(Exit::new(Code::Usage, message));
    if let Some((role, share)) = data_directory::role(&options.data_dir) {
        if options.role.unwrap_or(role) == role && options.share.unwrap_or(share) == share {
            return Ok((role, share));
        }
        let (path, name, rows) = (options.data_dir.display(), role.name(), role.rows(share));
        return usage(format!(
            "{path} is that of a {name} node (rows: {rows}); leave --role and --share out"
        ));
    }
    let role = options.role.unwrap_or_default();
    if options.share.is_some() && role != Role::Storage {
        return usage("--share goes with --role storage".to_owned());
    }
    if role != Role::Full && options.join.is_empty() {
        return usage(format!("a {} node cannot found a cluster: say whom to --join", role.name()));
    }
    Ok((role, options.share.unwrap_or_default()))
}

fn address_of(listener: &TcpListener) -> Result<SocketAddr, Exit> {
    listener.local_addr().map_err(|error| Exit::failure(error.to_string()))
}

fn install_metrics() -> Result<PrometheusHandle, Exit> {
    let handle = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), BUCKETS)
        .and_then(PrometheusBuilder::install_recorder)
        .map_err(|error| Exit::failure(format!("metrics: {error}")))?;
    let upkeep = handle.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(METRICS_UPKEEP).await;
            upkeep.run_upkeep();
        }
    });
    Ok(handle)
}

/// The address that others are told: the one listened on, or the same port of `--advertise-host`.
fn advertised(options: &StartOptions, listener: &TcpListener) -> Result<String, Exit> {
    let address = address_of(listener)?;
    Ok(match &options.advertise_host {
        Some(host) => format!("{host}:{}", address.port()),
        None => address.to_string(),
    })
}

pub fn certificate_folder(options: &StartOptions) -> std::path::PathBuf {
    let own = || options.data_dir.join(CERTIFICATES);
    options.certs_dir.clone().unwrap_or_else(own)
}

fn security(options: &StartOptions) -> Result<Security, Exit> {
    if options.insecure {
        return Ok(Security::Insecure);
    }
    let files = CertificateFiles::of_directory(&certificate_folder(options));
    let store = CertificateStore::open(files).map_err(|error| {
        Exit::new(
            Code::Usage,
            format!("{error}; a node that joins needs certificates: see quorate cert --help"),
        )
    })?;
    match certificates::expiry(&certificate_folder(options)) {
        Some(expiry) if expiry.is_past() => Err(Exit::new(Code::Usage, expiry.to_string())),
        _ => Ok(Security::Tls(store)),
    }
}

/// Opens the data directory: one that is there, that of a new cluster, or that of a node that another one lets in.
async fn enter(
    options: &StartOptions,
    application: &Application,
) -> Result<(DataDirectory, Option<(u64, Welcome)>), Exit> {
    let claim = Claim::take(&options.data_dir)?;
    let known = claim.identity()?;
    let halfway = known.as_ref().filter(|identity| identity.joined == Some(Joined::Halfway));
    if options.join.is_empty() && halfway.is_some() {
        return Err(Exit::new(
            Code::Usage,
            format!("{} has joined half-way; start it with --join", options.data_dir.display()),
        ));
    }
    let is_new = known.is_none();
    let shape = Shape {
        adjudicators: options.adjudicators,
        home_regions: unrepeated(&options.home_regions)?,
        secure: !options.insecure,
    };
    let open = |claim: Claim| claim.open(&shape, || Identity::found(&shape));
    if options.join.is_empty() || !(is_new || halfway.is_some()) {
        return Ok((open(claim)?, None));
    }
    let security = security(options)?;
    let mut application = application.clone();
    application.node = match &security {
        Security::Insecure => halfway.map(|identity| identity.node_id),
        Security::Tls(store) => match store.node().and_then(|node| u32::try_from(node).ok()) {
            Some(node) => Some(node),
            None => {
                let message =
                    "the certificate is no node's: make one with quorate cert create-node";
                return Err(Exit::new(Code::Usage, message));
            }
        },
    };
    let founded = || is_new && !matches!(claim.identity(), Ok(None));
    let Some((member, welcome)) =
        join::ask(&options.join, &application, &security, founded).await?
    else {
        return Ok((open(claim)?, None));
    };
    if let Some(halfway) = halfway.filter(|halfway| halfway.cluster_id != welcome.cluster_id) {
        return Err(Exit::new(
            Code::DataDirectory,
            format!(
                "{} belongs to cluster {}, the nodes of --join to {}",
                options.data_dir.display(),
                halfway.cluster_id,
                welcome.cluster_id
            ),
        ));
    }
    let (active, prepared) = welcome.versions;
    let mut identity = Identity {
        cluster_id: welcome.cluster_id,
        node_id: welcome.node,
        joined: Some(Joined::Halfway),
        role: application.role,
        share: application.share,
        ..Identity::at_version(
            &Shape {
                adjudicators: Some(welcome.adjudicators),
                home_regions: welcome.home_regions.clone(),
                secure: !options.insecure,
            },
            active,
        )
    };
    identity.prepare(prepared);
    let directory = claim.open(&shape, || identity)?;
    Ok((directory, Some((member, welcome))))
}

/// Makes this node a member, or corrects what the address book says of it.
async fn correct_book(cluster: &LocalCluster, application: Application) -> Result<(), Exit> {
    let mut own = application.record(cluster.book.own());
    // Where it stands is kept unless it is said again.
    if own.locality == Locality::default()
        && let Some(known) = cluster.book.get(own.node)
    {
        own.locality = known.locality;
    }
    loop {
        match cluster.roster.correct(&own).await {
            // This needs a current snapshot, and catching up takes as long as it takes.
            Err(NotChanged::NotNow(reason)) if cluster.book.several() => {
                tracing::warn!(reason, "not ready yet: catching up, or waiting for a quorum");
                tokio::time::sleep(CATCH_UP_RETRY).await;
            }
            done => {
                return done.map_err(|reason| Exit::failure(format!("the address book: {reason}")));
            }
        }
    }
}

fn make_services(
    options: &StartOptions,
    directory: &DataDirectory,
    cluster: &LocalCluster,
    registry: &Arc<CancelRegistry>,
    commits: Arc<Commits>,
    access: &Arc<Access>,
) -> Result<Arc<Services>, Exit> {
    let spill_directory = directory.file("spill");
    // What a crash left there belongs to statements that no longer exist.
    let _ = std::fs::remove_dir_all(&spill_directory);
    std::fs::create_dir_all(&spill_directory)
        .map_err(|error| crate::exit::from_io(&spill_directory, "create", &error))?;
    let garbage = Arc::new(Garbage::default());
    let rows = cluster.rows();
    let view = View {
        storage: rows.clone(),
        garbage: garbage.clone(),
        versions: cluster.versions.clone(),
        book: cluster.book.clone(),
        journals: cluster.journals.clone(),
        home_regions: directory.identity.home_regions.clone(),
        shards: cluster.shards,
        ahead: cluster.ahead.clone(),
        access: access.clone(),
        start: uuid::Uuid::new_v4().as_u64_pair().0,
    };
    let config = ProcessorConfig {
        query_memory: usize::try_from(options.query_memory).unwrap_or(usize::MAX),
        spill_directory,
        ..ProcessorConfig::default()
    };
    let services = Services::new(
        rows,
        commits,
        cluster.clock.clone(),
        registry.clone(),
        Arc::new(view),
        config,
    );
    tokio::spawn(garbage.run(services.clone()));
    Ok(services)
}

/// How clients are let in, again after each time that the node was drained.
fn open_gateway(
    options: &StartOptions,
    files: FileBudget,
    access: Arc<Access>,
    services: Arc<Services>,
    route: Arc<Fleet>,
    registry: Arc<CancelRegistry>,
) -> impl Fn(Vec<Entrance>) -> Result<Arc<Gateway>, Exit> {
    let (insecure, maximum_connections) = (options.insecure, files.sessions);
    move |entrances| {
        let terms = access.terms()?;
        let config = GatewayConfig {
            tls: terms.tls,
            rules: terms.rules,
            insecure,
            maximum_connections,
            maximum_unauthenticated: files.unauthenticated,
            connection_threads: std::thread::available_parallelism().map_or(1, usize::from),
            validate: Arc::new(|name, value| Settings::check(name, value, false)),
            process_ids: session::process_ids(services.node.number()),
            forward_cancel: Some(processors::peers::forward_cancel(services.clone())),
            ..GatewayConfig::default()
        };
        let directory = Arc::new(CatalogDirectory::new(services.clone()));
        let gateway = Gateway::start(entrances, config, route.clone(), directory, registry.clone())
            .map_err(|error| Exit::failure(error.to_string()))?;
        access.note_gateway(&gateway);
        Ok(gateway)
    }
}
