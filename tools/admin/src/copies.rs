//! `quorate cluster detach` declares that a copied data directory is independent of the original.
//! `quorate node confirm-move` declares that a directory was moved. For both commands, the
//! directory's node must be stopped.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use archive::WallTime;
use clap::Args;
use data_directory::recovery::detach::DetachRecovery;
use data_directory::small_files::ADDRESS_CACHE;
use data_directory::{DirectoryLock, copies};
use exit::{Code, Exit};
use membership::member::identity::JoinProgress;
use membership::{Identity, NodeState, Role};
use protocol::storage_shard::StorageShard;
use serde::Deserialize;
use storage::{PageOptions, PagedEngine, Storage, StorageOptions};

use crate::backup::print_line;
use crate::restore::open_engine;

#[derive(Debug, Args)]
pub struct DetachOptions {
    /// The copied data directory. Its node must be stopped.
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
    /// Proceed even if the directory looks like the original.
    #[arg(long)]
    force: bool,
    /// For a member of a cluster that was not stopped cleanly: keep the node's last commits,
    /// although they may depend on commits that the node does not have.
    #[arg(long)]
    keep_later_commits: bool,
}

#[derive(Debug, Args)]
pub struct ConfirmMoveOptions {
    /// The moved directory. Its node must be stopped.
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
}

pub(crate) fn lock(path: &Path) -> Result<(DirectoryLock, Identity), Exit> {
    if data_directory::salvaged::is_marked(path) {
        let message = format!("{} was salvaged, and can only be dumped", path.display());
        return Err(Exit::new(Code::DataDirectory, message));
    }
    lock_any(path)
}

/// Like [`lock`], but accepts a salvaged copy.
pub(crate) fn lock_any(path: &Path) -> Result<(DirectoryLock, Identity), Exit> {
    let missing = || {
        let message = format!("{} is not a Quorate data directory", path.display());
        Exit::new(Code::DataDirectory, message)
    };
    // Check that the directory belongs to a node before locking it, because taking the lock would
    // create a missing directory.
    data_directory::role(path).ok_or_else(missing)?;
    let lock = DirectoryLock::take(path)?;
    let identity = lock.identity()?.ok_or_else(missing)?;
    Ok((lock, identity))
}

/// The ids of the other nodes of the directory's cluster.
pub(crate) fn peers(path: &Path, identity: &Identity) -> Result<BTreeSet<u32>, Exit> {
    #[derive(Deserialize)]
    struct Cached {
        node: u32,
        standing: NodeState,
    }
    let cached: Option<Vec<Cached>> = ADDRESS_CACHE.read_json(path)?;
    if identity.joined == Some(JoinProgress::Admitted)
        || cached.is_none() && identity.joined.is_some()
    {
        return Err(Exit::failure(format!(
            "{} has not finished joining; copy another node",
            path.display()
        )));
    }
    let is_peer = |one: &Cached| one.node != identity.node_id && one.standing != NodeState::Gone;
    Ok(cached.into_iter().flatten().filter(is_peer).map(|one| one.node).collect())
}

pub(crate) fn lacks_rows(path: &Path) -> Exit {
    Exit::failure(format!(
        "{} does not hold all rows of its cluster; copy a node that does, such as a reader, or use quorate restore or quorate clone",
        path.display()
    ))
}

/// Opens the storage of a stopped node, which must hold all slots.
pub(crate) fn open_all_rows(path: &Path) -> Result<Arc<Storage>, Exit> {
    let failed = |error| Exit::failure(format!("could not open storage: {error}"));
    let disk = Arc::new(open_engine(&path.join("storage"))?);
    let engine = PagedEngine::open(disk, &PageOptions::default()).map_err(failed)?;
    let storage = Storage::open(Arc::new(engine), StorageOptions::default()).map_err(failed)?;
    if storage.holds_all_slots() { Ok(storage) } else { Err(lacks_rows(path)) }
}

impl DetachOptions {
    pub fn run(&self) -> Result<(), Exit> {
        let (path, shown) = (&self.data_dir, self.data_dir.display());
        let (_lock, identity) = lock(path)?;
        let peers = peers(path, &identity)?;
        if identity.role.rows(identity.share) != StorageShard::ALL {
            return Err(lacks_rows(path));
        }
        if !self.force && copies::is_original(path)? {
            return Err(Exit::failure(format!(
                "{shown} is not a copy: it last ran in this place. Use --force to cut it off from its peers, its standbys \
                 and its archive for good"
            )));
        }
        let recovery = if peers.is_empty() { None } else { self.recovery(&identity, peers)? };
        let id = copies::begin_detach(path, &identity)?;
        if let Some(recovery) = &recovery {
            data_directory::update(path, |identity| identity.role = Role::Full)?;
            recovery.store(path)?;
        }
        print_line(&format!(
            "{shown} is now the independent database {id}, without standbys\n\
             start     quorate start --data-dir {shown}\n\
             backup    off until it gets its own --archive"
        ));
        if let Some(DetachRecovery { complete_until, later_commits, .. }) = recovery {
            let time = WallTime::from_nanos(complete_until.0);
            print_line(&format!("rows      every commit of the cluster up to {time}"));
            if later_commits > 0 && !self.keep_later_commits {
                print_line(&format!(
                    "dropped   {later_commits} later commits, which may depend on ones that this node lacks; to keep them, \
                     repeat the command with --keep-later-commits before the first start"
                ));
            }
        }
        Ok(())
    }

    fn recovery(
        &self,
        identity: &Identity,
        peers: BTreeSet<u32>,
    ) -> Result<Option<DetachRecovery>, Exit> {
        let storage = open_all_rows(&self.data_dir)?;
        DetachRecovery::prepare(&self.data_dir, identity, &storage, peers, self.keep_later_commits)
    }
}

impl ConfirmMoveOptions {
    pub fn run(&self) -> Result<(), Exit> {
        let (_lock, identity) = lock(&self.data_dir)?;
        let former = match copies::confirm_move(&self.data_dir, &identity)? {
            Some(path) => format!("{path} will no longer start"),
            None => "delete the directory that it was copied from, if that still exists".to_owned(),
        };
        print_line(&format!(
            "{} is node {} of cluster {}; {former}",
            self.data_dir.display(),
            identity.node_id,
            identity.cluster_id
        ));
        Ok(())
    }
}
