//! Determines the identity of a starting node: an existing member, the first node of a new cluster,
//! or a joining node.

use certificates::credentials::{CertificateSource, keep_current};
use certificates::expiry::{self, Chain};
use certificates::renewal::{DEFAULT_LIFETIME, Renewal};
use data_directory::copies::{self, Provenance};
use data_directory::initialization::Initializer;
use data_directory::rejoin::Rejoin;
use data_directory::{DataDirectory, DirectoryLock};
use exit::{Code, Exit};
use membership::member::identity::{ClusterConfig, JoinProgress};
use membership::transfer::join::{self, Admission, JoinRequest};
use membership::{Identity, Role};
use protocol::storage_shard::StorageShard;
use tokio::net::TcpListener;
use transport::discovery::answer_while_waiting;
use transport::{CertificateFiles, CertificateStore, Security};

use super::standby;
use crate::cli::{StartOptions, validate_home_regions};
use crate::sql::bootstrap;

/// The node's role, and the part of the rows that it stores. Both come from the data directory, or
/// from the options if the node is new.
pub fn role(options: &StartOptions) -> Result<(Role, StorageShard), Exit> {
    let (role, share) = stored_or_requested_role(options)?;
    let problem = if options.ephemeral && role.votes() {
        "--ephemeral requires --role reader or --role gateway"
    } else if options.init && role != Role::Full {
        "--init requires --role full"
    } else {
        return Ok((role, share));
    };
    Err(Exit::new(Code::Usage, problem))
}

fn stored_or_requested_role(options: &StartOptions) -> Result<(Role, StorageShard), Exit> {
    let usage = |message: String| Err(Exit::new(Code::Usage, message));
    if let Some((role, share)) = data_directory::role(&options.data_dir) {
        if options.role.unwrap_or(role) == role && options.share.unwrap_or(share) == share {
            return Ok((role, share));
        }
        let (path, name, rows) = (options.data_dir.display(), role.name(), role.rows(share));
        return usage(format!(
            "{path} belongs to a {name} node (rows: {rows}); omit --role and --share"
        ));
    }
    let role = options.role.unwrap_or_default();
    if options.share.is_some() && role != Role::Storage {
        return usage("--share requires --role storage".to_owned());
    }
    if role != Role::Full && options.join.is_empty() {
        return usage(format!("a {} node cannot initialize a cluster; use --join", role.name()));
    }
    Ok((role, options.share.unwrap_or_default()))
}

pub fn certificate_folder(options: &StartOptions) -> std::path::PathBuf {
    options.sources().certificate_folder()
}

pub fn certificate_source(options: &StartOptions) -> CertificateSource {
    let folder = certificate_folder(options);
    let lifetime = options.cert_lifetime.unwrap_or(DEFAULT_LIFETIME);
    let renewal = |ca_directory| Renewal { ca_directory, folder: folder.clone(), lifetime };
    CertificateSource { renewal: options.ca_dir.clone().map(renewal), folder }
}

/// Issues this node's certificate with the CA in `--ca-dir`. Without that option, generates a CA
/// and a certificate, unless the node already has a certificate.
pub fn ensure_certificate(options: &StartOptions, node: u64) -> Result<(), Exit> {
    let mut hosts = vec![options.sql_addr.local_host()];
    let listening = [&options.http_addr].into_iter().chain(&options.reader_addr);
    hosts.extend(listening.filter_map(|address| address.name().map(str::to_owned)));
    hosts.extend(options.advertise_host.iter().chain(&options.cert_hosts).cloned());
    let CertificateSource { folder, renewal } = certificate_source(options);
    match renewal {
        Some(renewal) => renewal.issue_at_start(&certificates::own::names(&hosts, node)),
        None => hosts.iter().try_for_each(|host| certificates::own::ensure(&folder, host, node)),
    }
}

pub fn security(options: &StartOptions) -> Result<Security, Exit> {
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
    let own = Chain::read(&certificate_folder(options))?.own;
    if own.seconds_left() < 0 && options.ca_dir.is_none() {
        return Err(Exit::new(Code::Usage, expiry::renewal_advice(&own)));
    }
    Ok(Security::Tls(store))
}

/// Like [`security`], but first replaces a missing or expired certificate if the node can do that.
fn renewed_security(options: &StartOptions, node: u32) -> Result<Security, Exit> {
    let is_valid = || {
        Chain::read(&certificate_folder(options)).is_ok_and(|chain| chain.own.seconds_left() > 0)
    };
    if !options.insecure && options.ca_dir.is_some() && !is_valid() {
        ensure_certificate(options, node.into())?;
    }
    security(options)
}

/// Locks the data directory and, if it is new, initializes a cluster or asks to join one.
pub async fn open_directory(
    options: &StartOptions,
    request: &JoinRequest,
    listener: &TcpListener,
) -> Result<(DataDirectory, Option<Admission>), Exit> {
    let password =
        options.admin_password_file.as_deref().map(bootstrap::read_password).transpose()?;
    let config = ClusterConfig {
        adjudicators: options.adjudicators,
        home_regions: validate_home_regions(&options.home_regions)?,
        secure: !options.insecure,
    };
    let lock = DirectoryLock::take(&options.data_dir)?;
    let admission = join_if_new(options, request, listener, &lock).await?;
    let mut directory = match &admission {
        Some(admission) => lock.open_admitted(&config, admission.identity().clone())?,
        None if lock.identity()?.is_none() => {
            let identity = first_identity(options, &config).await?;
            lock.open(&config, || identity)?
        }
        None => {
            apply_options_after_init(options, &config, &lock).await?;
            lock.open(&config, || Identity::new_cluster(&config))?
        }
    };
    let original = directory.identity.cluster_id;
    copies::examine(&mut directory, &request.node_addr)?;
    let node = directory.identity.node_id;
    let credentials = || renewed_security(options, node);
    let never_finalizes = options.finalize_after == Some(std::time::Duration::MAX);
    migration::directory::raise(
        &mut directory,
        listener,
        &options.reach,
        never_finalizes,
        credentials,
    )
    .await?;
    if directory.provenance == Provenance::Copy {
        tracing::warn!(%original, "{}", replication::COPY_ADVICE);
    }
    if let Some(password) = password {
        bootstrap::store_password(&directory, &password)?;
    }
    Ok((directory, admission))
}

/// The identity of the first node of a new cluster, which may be a standby.
async fn first_identity(options: &StartOptions, config: &ClusterConfig) -> Result<Identity, Exit> {
    if options.standby.addresses().is_empty() {
        return Ok(Identity::new_cluster(config));
    }
    if !options.insecure && options.ca_dir.is_some() {
        ensure_certificate(options, 1)?;
    }
    let (source, security) = (certificate_source(options), security(options)?);
    tokio::select! {
        never = keep_current(&source, &security) => match never {},
        identity = standby::new_identity(options, config, security.clone()) => identity,
    }
}

/// A directory that has an identity but no data yet gets the cluster that the node is started for.
/// The identity gives only the cluster's id, and what the node's options leave open. But
/// `--insecure` does not undo its choice of TLS and passwords, and opening the directory then fails.
async fn apply_options_after_init(
    options: &StartOptions,
    config: &ClusterConfig,
    lock: &DirectoryLock,
) -> Result<(), Exit> {
    let pending = lock.identity()?.filter(|one| lock.is_init_pending() && one.standby_of.is_none());
    let Some(pending) = pending else { return Ok(()) };
    if pending.secure && !config.secure {
        return Ok(());
    }
    let mut config = config.clone();
    config.adjudicators.get_or_insert(pending.adjudicators);
    let is_standby = !options.standby.addresses().is_empty();
    if config.home_regions.is_empty() && !is_standby {
        config.home_regions = pending.home_regions;
    }
    let identity = match is_standby {
        true => first_identity(options, &config).await?,
        false => Identity::at_version(&config, pending.cluster_version),
    };
    lock.amend_init(&Identity { cluster_id: pending.cluster_id, ..identity })
}

/// Asks to join a cluster if the data directory is new. Returns `None` for an existing member, and
/// for a node that is to create the cluster.
async fn join_if_new(
    options: &StartOptions,
    request: &JoinRequest,
    listener: &TcpListener,
    lock: &DirectoryLock,
) -> Result<Option<Admission>, Exit> {
    let rejoin = Rejoin::resume(&options.data_dir)?;
    let has_old_id = rejoin.as_ref().is_some_and(|(_, has_old_id)| *has_old_id);
    let starts_over =
        has_old_id || options.ephemeral && data_directory::is_decommissioned(&options.data_dir);
    let mut addresses = options.join.clone();
    addresses.extend(rejoin.iter().flat_map(|(rejoin, _)| rejoin.peers.iter().cloned()));
    let known = if starts_over { None } else { lock.identity()? };
    let is_unfinished =
        known.as_ref().is_some_and(|one| one.joined == Some(JoinProgress::Admitted));
    let path = options.data_dir.display();
    if addresses.is_empty() && is_unfinished {
        let message = format!("{path} has not finished joining; start it with --join");
        return Err(Exit::new(Code::Usage, message));
    }
    let is_initialized = known.is_some() && lock.is_init_pending();
    if addresses.is_empty() || !(known.is_none() || is_unfinished || is_initialized) {
        return Ok(None);
    }
    let (security, node) = credentials(options, known.as_ref())?;
    let request = JoinRequest { node, ..request.clone() };
    let transport = join::transport_config(&request, &security);
    let source = certificate_source(options);
    let initializer = Initializer {
        join: &options.join,
        has_init_flag: options.init,
        lock,
        transport: &transport,
    };
    let may_create = known.is_none() && !has_old_id && request.role == Role::Full;
    let admitted = admission_to_current_cluster(&addresses, &request, &security);
    let admission = tokio::select! {
        never = answer_while_waiting(transport.clone(), listener) => match never {},
        never = keep_current(&source, &security) => match never {},
        confirmed = initializer.confirm(), if is_initialized => return confirmed.map(|()| None),
        () = initializer.wait_for_init(), if may_create => return Ok(None),
        admission = admitted, if !is_initialized => admission?,
    };
    let own = known.map(|known| known.cluster_id).or(rejoin.map(|(rejoin, _)| rejoin.cluster_id));
    if let (Some(own), Some(admission)) = (own, &admission)
        && let other = admission.identity().cluster_id
        && own != other
    {
        let message =
            format!("{path} belongs to cluster {own}, but --join points to cluster {other}");
        return Err(Exit::new(Code::DataDirectory, message));
    }
    Ok(admission)
}

/// Asks to join the cluster at `addresses`. Fails if its cluster version is too old for this binary.
async fn admission_to_current_cluster(
    addresses: &[String],
    request: &JoinRequest,
    security: &Security,
) -> Result<Option<Admission>, Exit> {
    migration::guard::check_cluster(&join::transport_config(request, security), addresses).await?;
    let admission = join::request_admission(addresses, request, security, None, || false).await?;
    if let Some(admission) = &admission {
        migration::guard::check_admission(admission.identity())?;
    }
    Ok(admission)
}

/// The TLS credentials with which a node asks to join a cluster, and the node id that it requests,
/// if any.
fn credentials(
    options: &StartOptions,
    known: Option<&Identity>,
) -> Result<(Security, Option<u32>), Exit> {
    let node = known.map(|identity| identity.node_id);
    let is_first = known.is_some_and(|identity| identity.joined.is_none());
    let issues_own = !options.insecure && (options.ca_dir.is_some() || is_first);
    if issues_own {
        ensure_certificate(options, node.map_or(join::UNASSIGNED_NODE, u64::from))?;
    }
    let security = security(options)?;
    let node = match &security {
        Security::Tls(store) if !issues_own => {
            let message =
                "node.crt is not a node certificate; create one with quorate cert create-node";
            let node = store.node().and_then(|node| u32::try_from(node).ok());
            Some(node.ok_or_else(|| Exit::new(Code::Usage, message))?)
        }
        Security::Tls(_) | Security::Insecure => node,
    };
    Ok((security, node))
}
