//! `quorate node reset-wal` continues a stopped node whose WAL is damaged, as a new database.

use std::path::PathBuf;

use archive::WallTime;
use clap::Args;
use data_directory::lost_ids::LostIds;
use data_directory::recovery::detach::DetachRecovery;
use data_directory::recovery::reset_wal;
use exit::Exit;
use membership::Role;
use protocol::storage_shard::StorageShard;
use query_processor::jobs::lost_ids::{self, Cause, Skip};

use crate::backup::print_line;
use crate::copies::{lacks_rows, lock, open_all_rows, peers};

#[derive(Debug, Args)]
pub struct ResetWalOptions {
    /// The data directory. Its node must be stopped.
    #[arg(long, env = "QUORATE_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
    /// Show which commits would be kept, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// For a member of a cluster in which no node has an intact WAL: continue as a single node.
    #[arg(long)]
    leave_cluster: bool,
    /// Skip N values of each sequence, instead of an estimate of those that lost commits have used.
    /// With 0, their ids are given out again.
    #[arg(long, value_name = "N")]
    skip_sequences: Option<u32>,
}

impl ResetWalOptions {
    pub async fn run(self) -> Result<(), Exit> {
        let done = runtime::spawn_blocking(move || self.reset()).await;
        done.map_err(|error| Exit::failure(error.to_string()))?
    }

    fn reset(&self) -> Result<(), Exit> {
        let (path, shown) = (&self.data_dir, self.data_dir.display());
        let (_lock, identity) = lock(path)?;
        let peers = peers(path, &identity)?;
        if !peers.is_empty() && !self.leave_cluster {
            return Err(Exit::failure(format!(
                "{shown} is a member of a cluster, which repairs its WAL when all nodes run. If no \
                 node has an intact WAL, stop them all and use --leave-cluster"
            )));
        }
        if identity.role.rows(identity.share) != StorageShard::ALL || !path.join("storage").exists()
        {
            return Err(lacks_rows(path));
        }
        let storage = open_all_rows(path)?;
        let reset = reset_wal::plan(path, &identity, &storage, &peers)?;
        if !reset.is_needed {
            return Err(Exit::failure(format!(
                "the WAL of {shown} is intact; nothing was changed"
            )));
        }
        let kept_until = WallTime::from_nanos(reset.kept_until.0);
        print_line(&format!(
            "kept      the commits up to {kept_until}\n\
             dropped   {} intact commits, which may depend on lost ones",
            reset.dropped_commits
        ));
        let window_seconds = WallTime::now().seconds_since(kept_until);
        let skip = Skip::new(Cause::WalReset, window_seconds, self.skip_sequences);
        let lost = skip.map(|skip| reset_wal::lost_ids(&reset, skip)).transpose()?;
        let preview =
            |lost: &LostIds| lost_ids::preview_stored(&*storage, lost.skip, &lost.reached);
        match lost.as_ref().map(preview) {
            Some(Ok(summary)) => print_line(&format!("ids       {summary}")),
            Some(Err(error)) => print_line(&format!("ids       the start reports them: {error}")),
            None => {}
        }
        if self.dry_run {
            return Ok(());
        }
        if let Some(lost) = lost {
            lost.write(path)?;
        }
        let (id, kept) = reset_wal::apply(path, &identity, reset)?;
        if !peers.is_empty()
            && let Some(recovery) = DetachRecovery::prepare(path, &identity, &storage, peers, true)?
        {
            data_directory::update(path, |identity| identity.role = Role::Full)?;
            recovery.store(path)?;
        }
        print_line(&format!(
            "old WAL   {}\n\
             database  {id}: new, without standbys and with invalid replication slots\n\
             backup    off until it gets a new --archive\n\
             start     quorate start --data-dir {shown}",
            kept.display()
        ));
        Ok(())
    }
}
