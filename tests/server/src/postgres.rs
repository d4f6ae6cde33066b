//! A PostgreSQL 16 server for one test, which trusts the superuser `admin`. It is stopped when
//! dropped. Only tests in a module named `needs_setup` can start one.

use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;

use launch::postgres::Programs;
use launch::process;
use tempfile::TempDir;

use crate::{Options, Server, setup};

pub struct Postgres {
    /// Declared before `folder`, so that the server stops before its files are removed.
    process: Mutex<Option<process::Server>>,
    /// The folder of `postgres`, `pg_dump` and the other programs.
    pub programs: PathBuf,
    folder: TempDir,
    data: PathBuf,
    settings: Vec<&'static str>,
    /// Holds PostgreSQL's address for the connection code. This `Server` never starts a node.
    pub server: Server,
}

impl Postgres {
    /// Each of the `settings` is `name=value`.
    pub fn start(settings: &[&'static str]) -> Postgres {
        let folder = TempDir::new().expect("a temporary directory");
        let programs = setup::folder_of("postgres-16");
        let data = Programs::new(programs.clone())
            .and_then(|programs| programs.initialize(folder.path(), &["-U", "admin", "-N"]))
            .unwrap_or_else(|error| panic!("{error}"));
        let settings = [&["fsync=off", "autovacuum=off"], settings].concat();
        let server = Server::prepare(Options::default());
        let postgres =
            Postgres { process: Mutex::default(), programs, folder, data, settings, server };
        postgres.restart();
        postgres
    }

    /// Stops the server without a checkpoint, so that its next start is a crash recovery.
    pub fn kill(&self) {
        *self.process.lock().expect("not poisoned") = None;
    }

    /// Starts the stopped server.
    pub fn restart(&self) {
        let (port, log) = (self.server.sql_address().port(), self.folder.path().join("log"));
        let started = Programs::new(self.programs.clone())
            .and_then(|programs| programs.start(&self.data, port, &self.settings, &log));
        let started = started.unwrap_or_else(|error| panic!("{error}"));
        *self.process.lock().expect("not poisoned") = Some(started);
    }

    /// Makes every role but `admin` log in with SCRAM. Restarts the server.
    pub fn require_passwords(&self) {
        self.kill();
        let rules = "host all admin all trust\nhost all all all scram-sha-256\n";
        fs::write(self.data.join("pg_hba.conf"), rules).expect("our file");
        self.restart();
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }
}
