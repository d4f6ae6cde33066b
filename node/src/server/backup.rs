//! Connects the [`BackupService`] to a node, and applies the `--archive` options of `quorate
//! start`.

use std::sync::Arc;

use archive::service::{BackupService, Cluster, Config, IfUnavailable, SettingsChange};
use archive::stream::Retention;
use archive::{ClusterShape, Key, KeySource, Source};
use bytes::Bytes;
use data_directory::DataDirectory;
use data_directory::disk_space::SpaceGuard;
use data_directory::origin::{self, Origin};
use data_directory::small_files::ARCHIVE_OPTIONS;
use exit::Exit;
use journal::WalBudget;
use membership::transfer::trimming::retention;
use membership::{Member, NodeState, Role};
use protocol::ServiceId;
use protocol::journal::BoxFuture;
use protocol::transaction::Write;
use transport::{Caller, Class, Route, Service, Transport};

use super::Server;
use crate::cli::StartOptions;

struct MemberCluster {
    member: Arc<Member>,
    shape: ClusterShape,
    space: Arc<SpaceGuard>,
    max_journal_retention: Option<u64>,
}

impl Cluster for MemberCluster {
    fn candidates(&self) -> Vec<u32> {
        let membership = self.member.membership();
        if !membership.is_multi_node() {
            return vec![membership.node_id()];
        }
        let nodes = membership.nodes().into_iter();
        nodes
            .filter(|one| one.role.serves_sql() && one.state != NodeState::Joining)
            .map(|one| one.node)
            .collect()
    }

    fn broadcast(&self, report: Bytes) {
        for node in self.member.membership().peers() {
            // Errors are ignored, because the next report replaces a lost one.
            let route = Route { node, class: Class::Control, service: ServiceId::Backup };
            let _ = self.member.network().notify(route, report.clone());
        }
    }

    fn commit(&self, writes: Vec<Write>) -> BoxFuture<Result<(), String>> {
        let changes = self.member.changes().clone();
        Box::pin(async move {
            changes.transact(|_| Ok((writes.clone(), ()))).await.map_err(|error| error.to_string())
        })
    }

    fn shape(&self) -> ClusterShape {
        ClusterShape { version: self.member.membership().version().get(), ..self.shape.clone() }
    }

    fn journal_budget(&self) -> WalBudget {
        journal_budget(&self.member, &self.space, self.max_journal_retention)
    }
}

/// The WAL that may be kept for a backup or a standby. `limit` is `--max-journal-retention`.
pub(super) fn journal_budget(member: &Member, space: &SpaceGuard, limit: Option<u64>) -> WalBudget {
    let bytes = retention::limit_bytes(limit, member.storage().approximate_bytes());
    WalBudget { own_bytes: if space.is_low() { 0 } else { bytes }, leader_bytes: bytes }
}

struct Reports(Arc<BackupService>);

impl Service for Reports {
    fn notice(&self, _caller: Caller, body: Bytes) {
        self.0.receive(&body);
    }
}

/// Fails if the archive's URL or key file is invalid, or its credentials are missing. Called before
/// the data directory is touched. A key command is not run here, so that the node also starts while
/// its key service is down. Nor is a key file read that this start does not apply: `quorate cluster
/// set` may have replaced it.
pub fn check_options(options: &StartOptions, role: Role) -> Result<(), Exit> {
    let change = options.backup.change()?;
    if role.serves_sql() {
        let last = ARCHIVE_OPTIONS.read_json(&options.data_dir).ok().flatten().unwrap_or_default();
        if let Some(file @ KeySource::File(_)) = options.backup.key()?
            && change.since(&last).key_file.is_some()
        {
            Key::of(&file).check()?;
        }
        change.location.map(|location| location.connect()).transpose()?;
    }
    Ok(())
}

/// Lets a clone read its base with this node's key option, after the base's key was rotated.
pub async fn update_clone_key(
    options: &StartOptions,
    directory: &DataDirectory,
) -> Result<(), Exit> {
    let (Some(key), path) = (options.backup.key()?, directory.path.clone()) else { return Ok(()) };
    let adopted = runtime::spawn_blocking(move || origin::adopt_key(&path, key)).await;
    adopted.map_err(|error| Exit::failure(error.to_string()))?
}

pub fn start(
    options: &StartOptions,
    directory: &DataDirectory,
    member: &Arc<Member>,
    space: Arc<SpaceGuard>,
    retention: Arc<Retention>,
    rpc: &transport::Services,
) -> Result<Arc<BackupService>, Exit> {
    let identity = &directory.identity;
    let shape = ClusterShape {
        adjudicators: identity.adjudicators,
        home_regions: identity.home_regions.clone(),
        version: identity.cluster_version,
        parent: Origin::read(&directory.path)?.map(|origin| origin.parent),
    };
    let max_journal_retention = options.max_journal_retention;
    let service = BackupService::start(Config {
        node: identity.node_id,
        cluster_id: identity.cluster_id,
        cluster: Arc::new(MemberCluster {
            member: member.clone(),
            shape,
            space,
            max_journal_retention,
        }),
        source: Source {
            journals: member.journals().clone(),
            storage: member.storage().clone(),
            rows: member.rows(),
        },
        journals: member.journals().clone(),
        retention,
        clock: member.clock().clone(),
        key: options.backup.key()?,
        is_witness: identity.role == Role::Witness,
    });
    rpc.register(ServiceId::Backup, Arc::new(Reports(service.clone())));
    Ok(service)
}

/// Turns off archiving in a copied data directory that has been detached from its original cluster.
/// The copy has inherited that cluster's archive settings. Also clears the `--archive` options that
/// were recorded at the last start, so that all options given at this start count as changed and
/// are applied.
pub(super) async fn forget_archive(server: &Server) -> Result<(), Exit> {
    let off = SettingsChange { turn_off: true, ..SettingsChange::default() };
    server.status.backup.configure(&off, IfUnavailable::Accept).await?;
    ARCHIVE_OPTIONS.write_json(&server.directory.path, &SettingsChange::default())
}

/// Applies only those `--archive` options that have changed since the last start, so that a restart
/// does not undo `quorate cluster set`.
pub(super) async fn activate(server: &Server) -> Result<(), Exit> {
    let Server { options, directory, status, .. } = server;
    if !directory.identity.role.serves_sql() {
        return Ok(());
    }
    let (given, path) = (options.backup.change()?, &directory.path);
    let last: SettingsChange = ARCHIVE_OPTIONS.read_json(path)?.unwrap_or_default();
    if given != last {
        let joined_archive = status.backup.location().ok().filter(|_| directory.is_new);
        match joined_archive {
            None => status.backup.configure(&given.since(&last), IfUnavailable::Accept).await?,
            Some(archive) if given.location.as_ref().is_some_and(|given| *given != archive) => {
                tracing::warn!(%archive, "ignoring --archive: the cluster that this node joined has an archive");
            }
            Some(_) => {}
        }
        ARCHIVE_OPTIONS.write_json(path, &given)?;
    }
    status.backup.activate().await;
    Ok(())
}
