//! Connects [`Replication`] to a node, and applies `--standby-of` and `--seed-from`.

use std::sync::Arc;
use std::time::Duration;

use archive::stream::Retention;
use archive::{Archive, KeySource, Location};
use data_directory::DataDirectory;
use data_directory::copies::{self, Provenance};
use data_directory::disk_space::SpaceGuard;
use data_directory::origin::Origin;
use data_directory::small_files::ACCEPTED_UPSTREAM;
use exit::{Code, Exit};
use membership::member::identity::ClusterConfig;
use membership::{Identity, Member};
use protocol::ClusterVersion;
use replication::service::{Config, describe};
use replication::{Description, Replication};
use transport::{Security, TransportConfig};

use super::Server;
use crate::cli::StartOptions;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const LOST_TRANSACTIONS: &str = "lost-transactions";

fn seed_archive(options: &StartOptions) -> Result<Option<(Location, Option<KeySource>)>, Exit> {
    let Some(url) = &options.standby.seed_from else { return Ok(None) };
    Ok(Some((url.parse()?, options.backup.key()?)))
}

/// Tries `addresses` until a node answers, and returns the description of its cluster. Fails if
/// that cluster can never be the primary of this standby.
async fn find_primary(addresses: &[String], config: &TransportConfig) -> Result<Description, Exit> {
    let mut last_logged = std::collections::HashMap::new();
    loop {
        for address in addresses {
            match describe(config, address).await {
                Ok(description) => return Ok(description),
                Err(replication::Error::Unavailable(reason)) => {
                    if last_logged.insert(address, reason.clone()).as_ref() != Some(&reason) {
                        tracing::warn!(
                            address,
                            reason,
                            "--standby-of does not answer yet; retrying"
                        );
                    }
                }
                Err(error) => return Err(Exit::failure(format!("--standby-of: {error}"))),
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Creates the identity of a new standby cluster's first node. The node's options are checked
/// against the primary here, before anything is stored.
pub async fn new_identity(
    options: &StartOptions,
    config: &ClusterConfig,
    security: Security,
) -> Result<Identity, Exit> {
    let node = match &security {
        Security::Insecure => Some(1),
        Security::Tls(store) => store.node().and_then(|node| u32::try_from(node).ok()),
    };
    let node_id = node.ok_or_else(|| {
        Exit::new(
            Code::Usage,
            "node.crt is not a node certificate; create one with quorate cert create-node",
        )
    })?;
    let transport = TransportConfig {
        address_overrides: options.reach.iter().cloned().collect(),
        ..TransportConfig::new([0; 16], node_id.into(), security)
    };
    let primary = find_primary(&options.standby.addresses(), &transport).await?;
    primary.check_admits().map_err(|error| Exit::failure(format!("--standby-of: {error}")))?;
    if !config.home_regions.is_empty() && config.home_regions != primary.home_regions {
        let message = format!(
            "a standby has the home regions of its primary ({:?}); omit --home-regions",
            primary.home_regions
        );
        return Err(Exit::new(Code::Usage, message));
    }
    if let Some((location, key)) = seed_archive(options)? {
        let open = move || {
            let archive = Archive::connect(&location, key.as_ref())?;
            archive.manifest().resolve(&archive::Target::Latest).map(|_| archive.cluster_id())
        };
        let owner = archive::service::blocking(open).await?;
        if !primary.clusters.contains(&owner) {
            return Err(Exit::failure(format!(
                "--seed-from: wrong cluster: the archive is of cluster {owner}, which is not part of global database {}",
                primary.global_id
            )));
        }
    }
    let config = ClusterConfig { home_regions: primary.home_regions, ..config.clone() };
    Ok(Identity {
        node_id,
        standby_of: Some(primary.global_id),
        // If the primary is at an older cluster version, keep the standby at that version. After a
        // switchover, the former primary must be able to read what this cluster writes.
        hold_version: primary.version < ClusterVersion::LATEST,
        ..Identity::at_version(&config, primary.version)
    })
}

/// The `--standby-of` addresses. Empty if the data directory is a copy, because a copy must not
/// replicate from the original directory's primary.
fn upstream(options: &StartOptions, directory: &DataDirectory) -> Vec<String> {
    match directory.provenance {
        Provenance::Original => options.standby.addresses(),
        Provenance::Copy | Provenance::Detaching => Vec::new(),
    }
}

pub fn start(
    options: &StartOptions,
    directory: &DataDirectory,
    member: &Arc<Member>,
    transport: &TransportConfig,
    retention: Arc<Retention>,
    space: Arc<SpaceGuard>,
    reader_addr: Option<String>,
    rpc: &transport::Services,
) -> Result<Arc<Replication>, Exit> {
    let (own, limit) = (member.clone(), options.max_journal_retention);
    let budget = move || super::backup::journal_budget(&own, &space, limit);
    let folder = directory.file(LOST_TRANSACTIONS);
    let origin = Origin::read(&directory.path)?;
    let origin = origin.filter(|_| directory.provenance == Provenance::Original);
    let config = Config {
        identity: directory.identity.clone(),
        member: member.clone(),
        transport: transport.clone(),
        retention,
        journal_budget: Box::new(budget),
        is_copy: directory.provenance == Provenance::Copy,
        restored_from: origin.map(|origin| origin.parent.cluster_id),
        upstream: upstream(options, directory),
        seed_archive: seed_archive(options)?,
        reader_addr,
        export_folder: std::path::absolute(&folder).unwrap_or(folder),
    };
    Replication::start(config, rpc).map_err(failed)
}

fn failed(error: replication::Error) -> Exit {
    Exit::failure(format!("could not start replication: {error}"))
}

/// Initializes replication. On a standby, also waits until the initial copy of the primary's rows
/// is complete. Returns a number that identifies this copy. [`until_reseeded`] uses the number to
/// detect that a new copy has begun.
pub(super) async fn prepare(server: &Server) -> Result<u64, Exit> {
    let Server { options, directory, member, status, .. } = server;
    let replication = &status.replication;
    if directory.identity.role == membership::Role::Witness {
        replication.activate(readiness(server)).await;
        return Ok(0);
    }
    replication.initialize().await.map_err(failed)?;
    if directory.provenance == Provenance::Detaching {
        replication.detach().await.map_err(failed)?;
        super::backup::forget_archive(server).await?;
        copies::complete_detach(&directory.path, &server.description.node_addr)?;
    }
    if !upstream(options, directory).is_empty() && !replication.is_global() {
        return Err(wrong_cluster(directory, "is of a cluster that is not a standby"));
    }
    if replication.is_seeding() {
        member.register(&server.description).await?;
    }
    replication.activate(readiness(server)).await;
    Ok(replication.until_seeded().await)
}

fn readiness(server: &Server) -> impl Fn() -> bool + Send + Sync + 'static {
    let status = Arc::downgrade(&server.status);
    move || status.upgrade().is_some_and(|status| status.is_ready())
}

fn wrong_cluster(directory: &DataDirectory, problem: &str) -> Exit {
    let path = directory.path.display();
    Exit::new(
        Code::DataDirectory,
        format!(
            "wrong cluster: {path} {problem}; its data is unchanged: correct or omit --standby-of"
        ),
    )
}

/// Completes with an error if `--standby-of` names a cluster that is neither this cluster's primary
/// nor a standby of that primary. Never completes if `check_upstream` accepts the addresses or
/// skips its check.
pub(super) async fn detect_wrong_primary(server: &Server) -> Exit {
    match check_upstream(server).await {
        Ok(()) => std::future::pending().await,
        Err(exit) => exit,
    }
}

/// Fails if a newly added address in `--standby-of` belongs to a different *global database*, which
/// is a primary cluster together with its standbys.
///
/// Addresses that were accepted earlier are not checked again. If a different global database
/// answers at one of those, the primary has lost its data or was replaced. This cluster may then
/// have the only copy of the data, so it keeps serving.
async fn check_upstream(server: &Server) -> Result<(), Exit> {
    let (addresses, replication) =
        (upstream(&server.options, &server.directory), &server.status.replication);
    if addresses.is_empty() {
        return Ok(());
    }
    let path = &server.directory.path;
    let accepted: Option<Vec<String>> = ACCEPTED_UPSTREAM.read_json(path).unwrap_or_default();
    if accepted.as_ref() == Some(&addresses) {
        return Ok(());
    }
    if let Some(mut known) = accepted.filter(|_| replication.is_global()) {
        let nodes = replication.topology().clusters.into_iter().flat_map(|cluster| cluster.nodes);
        known.extend(nodes.map(|node| node.node_addr));
        let new = Vec::from_iter(addresses.iter().filter(|one| !known.contains(one)).cloned());
        if !new.is_empty() {
            let Ok(primary) = find_primary(&new, &server.transport).await else { return Ok(()) };
            let own = replication.status();
            // Fail if a new address belongs to an unrelated primary. Do not fail if this cluster
            // has been promoted to primary, because an unrelated cluster may now have the old
            // primary's address.
            if own.global_id != primary.global_id.to_string()
                && own.role != topology::ClusterRole::Primary
            {
                let problem = format!(
                    "belongs to global database {}, but --standby-of to {}",
                    own.global_id, primary.global_id
                );
                return Err(wrong_cluster(&server.directory, &problem));
            }
        }
    }
    if let Err(error) = ACCEPTED_UPSTREAM.write_json(path, &addresses) {
        tracing::warn!(%error, "could not store --standby-of");
    }
    Ok(())
}

/// Waits until the standby begins to copy the primary's rows again, and then returns a request to
/// restart the node. The restart is needed because the new copy makes the node's sessions, caches
/// and reserved sequence values stale.
pub(super) async fn until_reseeded(server: &Server, run: u64) -> Exit {
    if !server.directory.identity.role.serves_sql() {
        return std::future::pending().await;
    }
    server.status.replication.until_reseeded(run).await;
    Exit::new(Code::Restart, "the cluster is copying the primary's rows again")
}
