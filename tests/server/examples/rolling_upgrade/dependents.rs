//! A backup, a clone and a standby that the old release begins, and that must continue through the
//! upgrade.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use tests::command::assert_intact;
use tests::server::metric;
use tests::wait::poll;
use tests::{Options, Server, copies, global};

use crate::{TIMEOUT, execute, finalize_alone, old_options};

const SNAPSHOT: &str = "before-the-upgrade";

pub struct Dependents {
    folder: TempDir,
    standby: Server,
    clone: Server,
    /// The tables of the named snapshot, and those of the clone.
    in_snapshot: Vec<String>,
    in_clone: Vec<String>,
}

/// Runs a subcommand of the old binary until it succeeds.
fn run_old(old: &Path, server: &Server, arguments: &[&str]) {
    let mut command = Command::new(old);
    command.args(arguments).arg("--data-dir").arg(server.data_directory()).env_clear();
    let mut output = || command.output().expect("the old binary starts");
    let done = poll(TIMEOUT, || output().status.success().then_some(()));
    assert!(done.is_some(), "{arguments:?}: {:?}", output());
}

impl Dependents {
    /// Call this while nobody writes to `source`.
    pub async fn start(old: &Path, source: &Server) -> Dependents {
        let folder = TempDir::new().expect("a temporary directory");
        let archive = folder.path().join("archive").display().to_string();
        run_old(old, source, &["cluster", "set", "--archive", &archive]);
        run_old(old, source, &["backup", "create", SNAPSHOT]);
        let in_snapshot = copies::digest(source).await;
        let mut clone = Server::prepare(old_options(old));
        run_old(old, &clone, &["clone", "--archive", &archive, "--to", SNAPSHOT]);
        clone.restart();
        execute(&clone, "update ballast set n = -n where n % 3 = 0").await;
        execute(&clone, "delete from ballast where n % 7 = 0").await;
        let in_clone = copies::digest(&clone).await;
        let standby = global::standby(source, old_options(old));
        println!("the old binary has begun a backup, a clone and a standby");
        Dependents { folder, standby, clone, in_snapshot, in_clone }
    }

    fn archive(&self) -> PathBuf {
        self.folder.path().join("archive")
    }

    /// A standby's binary must support its primary's cluster version, so it is upgraded before the
    /// primary is finalized.
    pub fn upgrade_standby(&mut self) {
        self.standby.upgrade();
    }

    /// Finalizes the standby, and upgrades and finalizes the clone.
    pub async fn finalize(&mut self) {
        finalize_alone(&self.standby);
        self.clone.upgrade();
        assert_eq!(copies::digest(&self.clone).await, self.in_clone, "the upgraded clone");
        finalize_alone(&self.clone);
    }

    /// Call this when nobody writes to `source` any more.
    pub async fn verify(mut self, source: &Server) {
        copies::compare(source, &self.standby, "the standby").await.expect("it is the same");
        let seeded = metric(&self.standby, "quorate_replication_seeded_bytes_total");
        assert_eq!(seeded.unwrap_or(0.0), 0.0, "the standby has continued without a new seed");
        assert_intact(&self.standby);

        let latest = copies::restore_latest(source, &self.archive()).await.expect("restored");
        copies::compare(source, &latest, "the restore").await.expect("it is the same");
        assert_intact(&latest);
        assert_eq!(copies::backup_gap(source).await, None);
        let named = copies::restore(&self.archive(), SNAPSHOT).expect("restored");
        assert_eq!(copies::digest(&named).await, self.in_snapshot, "the named snapshot");

        self.clone.kill();
        *self.clone.options_mut() = Options::default();
        self.clone.restart();
        assert_eq!(copies::digest(&self.clone).await, self.in_clone, "the restarted clone");
        execute(&self.clone, "update ballast set n = n + 1").await;
        assert_intact(&self.clone);
        println!("the standby and a restore equal the cluster; the clone has kept its rows");
    }
}
