//! The servers that are compared. Each is either an existing server, given by URL, or a child
//! process.
//!
//! `tests/setup` finds PostgreSQL 16, or installs it once. PostgreSQL refuses to run as root, so if
//! this program runs as root, it starts PostgreSQL as another user.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use launch::process::{Server, free_port, output, server_user};
use launch::workspace;
use rustix::process::Signal;
use tempfile::TempDir;

use super::random::peak_memory;
use super::wire::{Address, Connection};

/// How long a server may take to answer its first query.
const START_LIMIT: Duration = Duration::from_secs(60);

/// The two servers that are compared: one PostgreSQL and one Quorate.
pub struct Servers {
    pub postgres: Instance,
    pub quorate: Instance,
}

/// A running server. If this program started the server, dropping this value stops it.
pub struct Instance {
    pub address: Address,
    // The server process and its folder, if this program started the server. A tuple's fields drop
    // in order, so the process stops before its folder is removed.
    started: Option<(Server, TempDir)>,
    /// The port at which other nodes reach a Quorate server that this program started.
    node_port: Option<u16>,
    /// The node that holds the rows of a gateway.
    holder: Option<Box<Instance>>,
}

impl Instance {
    pub fn at(url: &str) -> Result<Instance, String> {
        let address = Address::parse(url)?;
        await_answer(&address)?;
        Ok(Instance { address, started: None, node_port: None, holder: None })
    }

    pub fn start_quorate(program: &Path, arguments: &[String]) -> Result<Instance, String> {
        Instance::start_quorate_with(program, arguments, &[])
    }

    pub fn start_quorate_with(
        program: &Path,
        arguments: &[String],
        environment: &[(&str, &str)],
    ) -> Result<Instance, String> {
        let folder = temporary_folder()?;
        let [sql, http, node] = [(); 3].map(|()| free_port());
        let mut command = Command::new(program);
        // Remove the inherited `QUORATE_*` variables. They could change the answers, or name a real
        // archive or cluster.
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("QUORATE_") && text != "QUORATE_LOG" {
                command.env_remove(&name);
            }
        }
        command.envs(environment.iter().copied());
        command.args(["start", "--insecure", "--data-dir"]).arg(folder.path().join("data"));
        for (option, port) in [("--sql-addr", sql), ("--http-addr", http), ("--node-addr", node)] {
            command.args([option, &format!("127.0.0.1:{port}")]);
        }
        let instance = Instance::spawn(command.args(arguments), Signal::TERM, sql, folder)?;
        Ok(Instance { node_port: Some(node), ..instance })
    }

    /// Starts a gateway node that reads the rows of this server, and returns the gateway.
    pub fn behind_gateway(self, program: &Path, arguments: &[String]) -> Result<Instance, String> {
        let port = self.node_port.ok_or("a gateway needs a server that this program started")?;
        let joins = ["--role=gateway".to_owned(), format!("--join=127.0.0.1:{port}")];
        let mut gateway = Instance::start_quorate(program, &[arguments, &joins[..]].concat())?;
        gateway.holder = Some(Box::new(self));
        Ok(gateway)
    }

    pub fn start_postgres() -> Result<Instance, String> {
        let programs = programs()?;
        let folder = temporary_folder()?;
        let base = folder.path().join("postgres");
        let failed = |error: std::io::Error| format!("{}: {error}", base.display());
        fs::create_dir(&base).map_err(failed)?;
        let user = server_user()?;
        if let Some((user, group)) = user {
            chown(&base, Some(user), Some(group)).map_err(failed)?;
        }
        let command = |name: &str| {
            let mut command = Command::new(programs.join(name));
            // Set `TZ` and unset `PGDATESTYLE`, because they determine the server's defaults, which
            // RESET restores.
            command.current_dir(&base).env("TZ", "UTC").env_remove("PGDATESTYLE");
            if let Some((user, group)) = user {
                command.uid(user).gid(group);
            }
            command
        };
        let cluster = base.join("cluster");
        let mut initdb = command("initdb");
        initdb.args(["-A", "trust", "-U", "admin", "-E", "UTF8", "--locale=C", "-N", "-D"]);
        output(initdb.arg(&cluster), "initdb")?;
        let port = free_port();
        let mut server = command("postgres");
        server.arg("-D").arg(&cluster).arg("-k").arg(&base);
        server.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-c", "fsync=off"]);
        // An ANALYZE in the background would make plans, and so the order of rows, depend on
        // timing.
        server.args(["-c", "autovacuum=off"]);
        server.args(["-c", "wal_level=logical"]);
        // SIGINT is PostgreSQL's fast shutdown.
        Instance::spawn(&mut server, Signal::INT, port, folder)
    }

    fn spawn(
        command: &mut Command,
        stop: Signal,
        port: u16,
        folder: TempDir,
    ) -> Result<Instance, String> {
        let log = folder.path().join("log");
        let process = Server::spawn(command, &log, stop)?;
        let started = Some((process, folder));
        let instance = Instance { address: local(port), started, node_port: None, holder: None };
        await_answer(&instance.address)
            .map_err(|error| format!("{error}\n{}", fs::read_to_string(log).unwrap_or_default()))?;
        Ok(instance)
    }

    /// The server's current and peak memory use. `None` unless this program started the server.
    pub fn memory(&self) -> Option<String> {
        self.started.as_ref().and_then(|(process, _)| peak_memory(process.id()))
    }
}

fn temporary_folder() -> Result<TempDir, String> {
    tempfile::Builder::new()
        .prefix("quorate-diff-")
        .permissions(fs::Permissions::from_mode(0o755))
        .tempdir()
        .map_err(|error| format!("temporary folder: {error}"))
}

/// The folder of PostgreSQL's programs, installed on first use.
fn programs() -> Result<PathBuf, String> {
    let mut find = Command::new(workspace::root().join("tests/setup"));
    // Show the installer's progress.
    find.args(["--path", "postgres-16"]).stderr(Stdio::inherit());
    let answer = output(&mut find, "tests/setup")?;
    Ok(PathBuf::from(answer.trim()))
}

fn local(port: u16) -> Address {
    Address {
        host: "127.0.0.1".to_owned(),
        port,
        user: "admin".to_owned(),
        database: "postgres".to_owned(),
    }
}

fn await_answer(address: &Address) -> Result<(), String> {
    let begun = Instant::now();
    loop {
        let tried = Connection::open(address).and_then(|mut open| open.simple("select 1", None));
        match tried {
            Ok(answer) if answer.error.is_none() => return Ok(()),
            Ok(answer) if begun.elapsed() > START_LIMIT => {
                return Err(format!("{:?}", answer.error));
            }
            Err(error) if begun.elapsed() > START_LIMIT => {
                return Err(format!("{}:{}: {error}", address.host, address.port));
            }
            _ => thread::sleep(Duration::from_millis(100)),
        }
    }
}
