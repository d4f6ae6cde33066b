//! Determines who a starting node is: an existing member, the first node of a new cluster, or a joining node.

use membership::identity::{ClusterConfig, JoinProgress};
use membership::join::{self, Admission, JoinRequest};
use membership::{Identity, Role};
use protocol::share::Share;
use transport::{CertificateFiles, CertificateStore, Security};

use crate::cli::{StartOptions, validate_home_regions};
use crate::data_directory::{self, CERTIFICATES, DataDirectory, DirectoryLock};
use crate::exit::{Code, Exit};
use crate::security::certificates;

/// The role and storage shard: from the data directory, or from the options for a new node.
pub fn role(options: &StartOptions) -> Result<(Role, Share), Exit> {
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
    let own = || options.data_dir.join(CERTIFICATES);
    options.certs_dir.clone().unwrap_or_else(own)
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
    match certificates::expiry(&certificate_folder(options)) {
        Some(expiry) if expiry.is_past() => Err(Exit::new(Code::Usage, expiry.to_string())),
        _ => Ok(Security::Tls(store)),
    }
}

/// Locks the data directory and, if it is new, initializes a cluster or asks to join one.
pub async fn open_directory(
    options: &StartOptions,
    request: &JoinRequest,
) -> Result<(DataDirectory, Option<Admission>), Exit> {
    let lock = DirectoryLock::take(&options.data_dir)?;
    let known = lock.identity()?;
    let unfinished =
        known.as_ref().filter(|identity| identity.joined == Some(JoinProgress::Admitted));
    if options.join.is_empty() && unfinished.is_some() {
        return Err(Exit::new(
            Code::Usage,
            format!(
                "{} has not finished joining; start it with --join",
                options.data_dir.display()
            ),
        ));
    }
    let is_new = known.is_none();
    let config = ClusterConfig {
        adjudicators: options.adjudicators,
        home_regions: validate_home_regions(&options.home_regions)?,
        secure: !options.insecure,
    };
    let open = |lock: DirectoryLock| lock.open(&config, || Identity::new_cluster(&config));
    if options.join.is_empty() || !(is_new || unfinished.is_some()) {
        return Ok((open(lock)?, None));
    }
    let security = security(options)?;
    let mut request = request.clone();
    request.node = match &security {
        Security::Insecure => unfinished.map(|identity| identity.node_id),
        Security::Tls(store) => match store.node().and_then(|node| u32::try_from(node).ok()) {
            Some(node) => Some(node),
            None => {
                let message =
                    "node.crt is not a node certificate; create one with quorate cert create-node";
                return Err(Exit::new(Code::Usage, message));
            }
        },
    };
    let is_initialized = || is_new && !matches!(lock.identity(), Ok(None));
    let Some(admission) =
        join::request_admission(&options.join, &request, &security, None, is_initialized).await?
    else {
        return Ok((open(lock)?, None));
    };
    let identity = admission.identity().clone();
    if let Some(unfinished) =
        unfinished.filter(|unfinished| unfinished.cluster_id != identity.cluster_id)
    {
        return Err(Exit::new(
            Code::DataDirectory,
            format!(
                "{} belongs to cluster {}, but --join points to cluster {}",
                options.data_dir.display(),
                unfinished.cluster_id,
                identity.cluster_id
            ),
        ));
    }
    let directory = lock.open(&config, || identity)?;
    Ok((directory, Some(admission)))
}
