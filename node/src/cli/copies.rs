//! `quorate cluster detach` and `quorate node confirm-move`: say what a copied data directory is. No node may run on it.

use std::path::{Path, PathBuf};

use clap::Args;
use membership::{Identity, NodeState};
use serde::Deserialize;

use super::backup::print_line;
use crate::copies;
use crate::data_directory::{self, ADDRESS_CACHE, DirectoryLock, read_json};
use crate::exit::{Code, Exit};

#[derive(Debug, Args)]
pub struct DetachOptions {
    /// The copy. Its node must be stopped.
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
    /// Proceed even if the directory looks like the original.
    #[arg(long)]
    force: bool,
}

#[derive(Debug, Args)]
pub struct ConfirmMoveOptions {
    /// The moved directory. Its node must be stopped.
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
}

fn lock(path: &Path) -> Result<(DirectoryLock, Identity), Exit> {
    let missing = || {
        let message = format!("{} is not a Quorate data directory", path.display());
        Exit::new(Code::DataDirectory, message)
    };
    // Taking the lock would create it.
    data_directory::role(path).ok_or_else(missing)?;
    let lock = DirectoryLock::take(path)?;
    let identity = lock.identity()?.ok_or_else(missing)?;
    Ok((lock, identity))
}

fn has_peers(path: &Path, identity: &Identity) -> Result<bool, Exit> {
    #[derive(Deserialize)]
    struct Cached {
        node: u32,
        standing: NodeState,
    }
    let cached: Option<Vec<Cached>> = read_json(&path.join(ADDRESS_CACHE))?;
    let is_peer = |one: &Cached| one.node != identity.node_id && one.standing != NodeState::Gone;
    Ok(cached.map_or(identity.joined.is_some(), |all| all.iter().any(is_peer)))
}

impl DetachOptions {
    pub fn run(&self) -> Result<(), Exit> {
        let (path, shown) = (&self.data_dir, self.data_dir.display());
        let (_lock, identity) = lock(path)?;
        if has_peers(path, &identity)? {
            return Err(Exit::failure(format!(
                "{shown} is one of several nodes, and may lack committed rows; copy such a cluster with quorate restore \
                 or quorate clone"
            )));
        }
        if !self.force && copies::is_original(path)? {
            return Err(Exit::failure(format!(
                "{shown} is not a copy: it last ran in this place. Use --force to cut it off from its standbys and its \
                 archive for good"
            )));
        }
        let id = copies::begin_detach(path, &identity)?;
        print_line(&format!(
            "{shown} is now the independent database {id}, without standbys\n\
             start     quorate start --data-dir {shown}\n\
             backup    off until it gets its own --archive"
        ));
        Ok(())
    }
}

impl ConfirmMoveOptions {
    pub fn run(&self) -> Result<(), Exit> {
        let (_lock, identity) = lock(&self.data_dir)?;
        copies::confirm_move(&self.data_dir)?;
        print_line(&format!(
            "{} is node {} of cluster {}; never start the directory that it was copied from",
            self.data_dir.display(),
            identity.node_id,
            identity.cluster_id
        ));
        Ok(())
    }
}
