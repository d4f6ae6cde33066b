//! A clone of the archived database that exists only for one command. It consists of a private
//! directory, a pin on the archive's files, and a node that only this command can log in to.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use archive::{Archive, Parent, PinKind};
use data_directory::DirectoryLock;
use data_directory::origin::{FirstStart, Method, Origin};
use exit::files::write_private;
use exit::{Code, Exit, from_io};
use protocol::Timestamp;
use tempfile::TempDir;

use super::Source;
use crate::local_node::{LocalNode, SqlTarget};
use crate::restore::{open_engine, write_identity};
use crate::status;

const START_TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The temporary clone's `pg_hba.conf`. It admits only `admin`, who gets a new password in the
/// clone. The other roles still have their archived passwords, so these rules must keep them out.
const ACCESS_RULES: &str = "hostssl all admin 127.0.0.1/32 scram-sha-256\n";
const NODE_OPTIONS: [&str; 6] = [
    "--sql-addr=127.0.0.1:0",
    "--http-addr=127.0.0.1:0",
    "--node-addr=127.0.0.1:0",
    "--cache=32MiB",
    "--disk-reserve=16MiB",
    "--end-with-parent",
];

/// A temporary node that serves the archived database. Dropping this value stops the node, then
/// releases the pin that protects the archive's files from deletion, and then removes the node's
/// directory.
pub struct TemporaryClone<'a> {
    archive: &'a Archive,
    pin: String,
    node: Option<Child>,
    scratch: TempDir,
}

impl<'a> TemporaryClone<'a> {
    pub fn create(
        source: &'a Source,
        at: Timestamp,
        scratch: TempDir,
    ) -> Result<TemporaryClone<'a>, Exit> {
        let (archive, pin) =
            (&source.archive, format!("restore-{:012x}", rand::random::<u64>() >> 16));
        let clone = TemporaryClone { archive, pin, node: None, scratch };
        let (path, time) = (clone.data_dir(), archive.manifest().wall_time(at));
        let lock = DirectoryLock::take_for_restore(&path)?;
        let origin = Origin {
            method: Method::Clone,
            archive: source.location.clone(),
            key: source.key.clone(),
            to: time.to_string(),
            timestamp: at,
            parent: Parent { cluster_id: archive.cluster_id(), time },
            pin: clone.pin.clone(),
            is_temporary: true,
            first_start: Some(FirstStart { reset_admin_password: true, skip_sequences: 0 }),
        };
        origin.write(&path)?;
        let engine = open_engine(&path.join("storage"))?;
        // Protect the archive's files from deletion with a pin. Use `PinKind::Restore`, because a
        // pin of that kind expires if this process is killed.
        archive::restore::clone_as(archive, &clone.pin, PinKind::Restore, at, &engine)?;
        data_directory::access::restore(&path, archive, at)?;
        write_identity(lock, archive)?;
        write_private(&path.join("pg_hba.conf"), ACCESS_RULES.as_bytes())?;
        Ok(clone)
    }

    fn data_dir(&self) -> PathBuf {
        self.scratch.path().join("data")
    }

    /// Starts the node, and waits until it serves SQL.
    pub async fn start(&mut self) -> Result<SqlTarget, Exit> {
        let (path, log) = (self.data_dir(), self.scratch.path().join("log"));
        let errors = File::create(&log).map_err(|error| from_io(&log, "create", &error))?;
        let failed = |error| Exit::failure(format!("could not run the temporary clone: {error}"));
        let mut command = Command::new(std::env::current_exe().map_err(failed)?);
        command.arg("start").args(NODE_OPTIONS).arg("--data-dir").arg(&path);
        // Remove the `QUORATE_*` variables, because they configure the real node (its archive,
        // cluster and authentication) and must not apply to the temporary clone.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"QUORATE_") {
                command.env_remove(name);
            }
        }
        // Start the node in its own process group, so that it does not receive the terminal's
        // Ctrl-C.
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(errors);
        let node = self.node.insert(command.spawn().map_err(failed)?);
        let (local, begun) = (LocalNode::at(&path), Instant::now());
        while begun.elapsed() < START_TIMEOUT {
            if let Some(exit) = node.try_wait().map_err(failed)? {
                let log = std::fs::read_to_string(&log).unwrap_or_default();
                let reason = log.lines().last().unwrap_or_default();
                return Err(Exit::failure(format!("the temporary clone ended ({exit}): {reason}")));
            }
            if let Ok(running) = local.running()
                && status::fetch(&running.http_addr).await.is_ok_and(|one| one.state == "ready")
            {
                return local.sql_target();
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(Exit::new(Code::NotReady, "the temporary clone did not become ready"))
    }
}

impl Drop for TemporaryClone<'_> {
    fn drop(&mut self) {
        if let Some(node) = &mut self.node {
            // The node's data is discarded, so it needs no clean shutdown.
            let _ = node.kill();
            let _ = node.wait();
        }
        if self.archive.pin_kind(&self.pin).is_ok()
            && let Err(error) = self.archive.unpin(&self.pin)
        {
            let name = &self.pin;
            tracing::warn!(%error, name, "could not release the restore's pin; it expires in 7 days");
        }
    }
}
