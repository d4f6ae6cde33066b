//! A PostgreSQL 16 server for one test, which trusts the superuser `admin`. It is stopped when
//! dropped. Only tests in a module named `needs_setup` can start one.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use crate::{Options, Server, setup};

/// The user id of `nobody`. If the test runs as root, it starts PostgreSQL as this user, because
/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

pub struct Postgres {
    /// The folder of `postgres`, `pg_dump` and the other programs.
    pub programs: PathBuf,
    folder: TempDir,
    options: String,
    /// Holds PostgreSQL's address for the connection code. This `Server` never starts a node.
    pub server: Server,
}

impl Postgres {
    /// `settings` are options of `postgres`, such as `-c wal_level=logical`.
    pub fn start(settings: &str) -> Postgres {
        let folder = TempDir::new().expect("a temporary directory");
        fs::set_permissions(folder.path(), Permissions::from_mode(0o700)).expect("our directory");
        if rustix::process::geteuid().is_root() {
            chown(folder.path(), Some(NOBODY), Some(NOBODY)).expect("root can change the owner");
        }
        let server = Server::prepare(Options::default());
        let (host, port) = (server.sql_address().ip(), server.sql_address().port());
        let options = format!(
            "-h {host} -p {port} -c unix_socket_directories= -c fsync=off -c autovacuum=off {settings}"
        );
        let programs = setup::folder_of("postgres-16");
        let postgres = Postgres { programs, folder, options, server };
        postgres.run("initdb", &["-A", "trust", "-U", "admin", "-E", "UTF8", "--locale=C", "-N"]);
        postgres.restart();
        postgres
    }

    /// Stops the server without a checkpoint, so that its next start is a crash recovery.
    pub fn kill(&self) {
        self.run("pg_ctl", &["stop", "-t", "300", "-m", "immediate"]);
    }

    /// Starts the stopped server.
    pub fn restart(&self) {
        self.run("pg_ctl", &["start", "-w", "-t", "300", "-l", "log", "-o", &self.options]);
    }

    /// Makes every role but `admin` log in with SCRAM. Restarts the server.
    pub fn require_passwords(&self) {
        self.kill();
        let rules = "host all admin all trust\nhost all all all scram-sha-256\n";
        fs::write(self.folder.path().join("data/pg_hba.conf"), rules).expect("our file");
        self.restart();
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.programs.join(name));
        command.current_dir(self.folder.path()).env("PGDATA", self.folder.path().join("data"));
        if rustix::process::geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    fn run(&self, name: &str, arguments: &[&str]) {
        let output = self.command(name).args(arguments).output().expect(name);
        assert!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        drop(self.command("pg_ctl").args(["stop", "-m", "immediate"]).output());
    }
}
