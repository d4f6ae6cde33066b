//! The servers that are compared. Each is either an existing server, given by URL, or a child
//! process.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use launch::node::{self, Addresses};
use launch::postgres::Programs;
use launch::process::{self, Server, free_port};
use launch::wait::poll;
use launch::workspace;
use tempfile::TempDir;

use super::random::peak_memory;
use super::wire::{Address, Connection};

/// How long a server may take to answer its first query.
const START_LIMIT: Duration = Duration::from_secs(60);
const DIVISION_LIMIT: Duration = Duration::from_mins(3);

/// Makes Quorate plan again at each hit in its plan cache, and fail with XX000 if the plans differ.
/// It is on unless the caller turns it off.
pub const VERIFY_PLANS: &str = "QUORATE_VERIFY_PLANS";

/// The two servers that are compared: one PostgreSQL and one Quorate.
pub struct Servers {
    pub postgres: Instance,
    pub quorate: Instance,
}

/// Where the rows are. By default, the node that runs the statements has them all.
#[derive(Args, Clone, Copy)]
#[group(id = "layout", multiple = false)]
pub struct Layout {
    /// Connect through a gateway node, so that all rows are read from another node.
    #[arg(long)]
    gateway: bool,
    /// Connect to one of four nodes that each hold half of the rows.
    #[arg(long)]
    divided: bool,
    /// Run the statements in a child process of the node.
    #[arg(long)]
    process_isolation: bool,
}

impl Layout {
    /// The option that selects this layout, with a space before it; empty for a single node.
    pub fn option(self) -> &'static str {
        match (self.gateway, self.divided) {
            (true, _) => " --gateway",
            (_, true) => " --divided",
            _ if self.process_isolation => " --process-isolation",
            _ => "",
        }
    }

    /// Further arguments of `quorate start`. In a cluster, a stall of the machine must cause no election.
    pub fn server_arguments(self) -> Option<String> {
        let isolation = self.process_isolation.then(|| "--qp-isolation=process".to_owned());
        self.divided.then(|| "--min-election-timeout=1min".to_owned()).or(isolation)
    }

    /// Adds the other nodes to `first`, and returns the node to connect to.
    pub fn around(
        self,
        first: Instance,
        program: &Path,
        arguments: &[String],
    ) -> Result<Instance, String> {
        match (self.gateway, self.divided) {
            (true, _) => first.behind_gateway(program, arguments),
            (_, true) => first.divided(program, arguments),
            _ => Ok(first),
        }
    }
}

/// A running server. If this program started the server, dropping this value stops it.
pub struct Instance {
    pub address: Address,
    // The server process and its folder, if this program started the server. A tuple's fields drop
    // in order, so the process stops before its folder is removed.
    started: Option<(Server, TempDir)>,
    /// The addresses of a Quorate server that this program started.
    node: Option<Addresses>,
    /// The other nodes of its cluster, which stop with it.
    _others: Vec<Instance>,
}

impl Instance {
    pub fn at(url: &str) -> Result<Instance, String> {
        let address = Address::parse(url)?;
        await_answer(&address)?;
        Ok(Instance { address, started: None, node: None, _others: Vec::new() })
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
        let instance = Instance::start_node(program, folder, "--insecure", arguments, environment)?;
        await_answer(&instance.address)?;
        Ok(instance)
    }

    /// Starts a server that requires TLS, but no password. A [`Connection`] cannot reach it.
    pub fn start_quorate_with_tls(
        program: &Path,
        arguments: &[String],
        environment: &[(&str, &str)],
    ) -> Result<Instance, String> {
        let folder = temporary_folder()?;
        let rules = folder.path().join("pg_hba.conf");
        std::fs::write(&rules, "host all all 127.0.0.1/32 trust\n")
            .map_err(|error| format!("{}: {error}", rules.display()))?;
        let security = format!("--hba-file={}", rules.display());
        Instance::start_node(program, folder, &security, arguments, environment)
    }

    /// The certificate of the CA of a Quorate server that this program started.
    pub fn ca_file(&self) -> Option<PathBuf> {
        self.started.as_ref().map(|(_, folder)| folder.path().join("data/certs/ca.crt"))
    }

    fn start_node(
        program: &Path,
        folder: TempDir,
        security_option: &str,
        arguments: &[String],
        environment: &[(&str, &str)],
    ) -> Result<Instance, String> {
        let addresses = Addresses::free();
        let mut command = node::command(program, &folder.path().join("data"));
        command.arg(security_option).args(addresses.options()).args(arguments);
        command.env(VERIFY_PLANS, "true").envs(environment.iter().copied());
        let server = node::start(&mut command, &addresses, &folder.path().join("log"))?;
        let (address, started) = (local(addresses.sql.port()), Some((server, folder)));
        Ok(Instance { address, started, node: Some(addresses), _others: Vec::new() })
    }

    /// Starts a node that joins the cluster of this server.
    pub fn start_joining(
        &self,
        program: &Path,
        arguments: &[String],
        role: &str,
    ) -> Result<Instance, String> {
        let addresses = self.node.as_ref().ok_or("this program has not started the server")?;
        let joins = [format!("--role={role}"), format!("--join={}", addresses.node)];
        Instance::start_quorate(program, &[arguments, &joins[..]].concat())
    }

    /// Fails unless `quorate check` finds the database `postgres` intact.
    pub fn check(&self, program: &Path) -> Result<(), String> {
        let (_, folder) = self.started.as_ref().ok_or("this program has not started the server")?;
        let mut check = Command::new(program);
        check.args(["check", "--database=postgres", "--data-dir"]).arg(folder.path().join("data"));
        process::output(check.env_clear(), "quorate check").map(drop)
    }

    /// Starts a gateway node that reads the rows of this server, and returns the gateway.
    fn behind_gateway(self, program: &Path, arguments: &[String]) -> Result<Instance, String> {
        let gateway = self.start_joining(program, arguments, "gateway")?;
        Ok(Instance { _others: vec![self], ..gateway })
    }

    /// Grows this server to four nodes that each hold half of the rows, and returns the last one.
    fn divided(self, program: &Path, arguments: &[String]) -> Result<Instance, String> {
        let (_, folder) = self.started.as_ref().ok_or("this program has not started the server")?;
        let mut set = Command::new(program);
        set.args(["cluster", "set", "--copies=2", "--data-dir"]).arg(folder.path().join("data"));
        let join = || self.start_joining(program, arguments, "full");
        let (second, third, last) = (join()?, join()?, join()?);
        process::output(set.env_clear(), "quorate cluster set")?;
        let others = vec![self, second, third];
        let has_half = |node: &Instance| {
            let metrics =
                node.node.as_ref().and_then(|node| node::http_get(node.http, "/metrics").ok());
            metrics
                .is_some_and(|(_, text)| text.lines().any(|line| line == "quorate_slots_held 128"))
        };
        poll(DIVISION_LIMIT, || others.iter().chain([&last]).all(has_half).then_some(()))
            .ok_or("the nodes have not divided the rows")?;
        Ok(Instance { _others: others, ..last })
    }

    /// Starts the PostgreSQL 16 that `tests/setup` finds or installs.
    pub fn start_postgres() -> Result<Instance, String> {
        Instance::start_postgres_with(&[])
    }

    /// Starts a PostgreSQL that also listens on a Unix socket, and returns the socket's path.
    pub fn start_postgres_with_socket() -> Result<(Instance, PathBuf), String> {
        // A server's working directory is its data directory.
        let server = Instance::start_postgres_with(&["unix_socket_directories=."])?;
        let (_, folder) = server.started.as_ref().expect("it was just started");
        let socket = folder.path().join(format!("cluster/.s.PGSQL.{}", server.address.port));
        Ok((server, socket))
    }

    /// Each of the further `settings` is `name=value`.
    pub fn start_postgres_with(settings: &[&str]) -> Result<Instance, String> {
        Instance::start_postgres_from(workspace::installed("postgres-16")?, settings)
    }

    /// Starts the PostgreSQL whose programs are in the folder `programs`.
    pub fn start_postgres_from(programs: PathBuf, settings: &[&str]) -> Result<Instance, String> {
        let programs = Programs::new(programs)?;
        let (folder, port) = (temporary_folder()?, free_port());
        let data = programs.initialize(folder.path(), &["-U", "admin", "-N"])?;
        // An ANALYZE in the background would make plans, and so the order of rows, depend on
        // timing.
        let settings = [&["fsync=off", "autovacuum=off", "wal_level=logical"], settings].concat();
        let server = programs.start(&data, port, &settings, &folder.path().join("log"))?;
        Instance::of(server, port, folder)
    }

    fn of(server: Server, port: u16, folder: TempDir) -> Result<Instance, String> {
        let started = Some((server, folder));
        let instance = Instance { address: local(port), started, node: None, _others: Vec::new() };
        await_answer(&instance.address)?;
        Ok(instance)
    }

    /// Makes `address` name a database with this ICU locale, and creates that unless it exists.
    pub fn in_locale(mut self, locale: Option<&str>) -> Result<Instance, String> {
        let Some(locale) = locale else { return Ok(self) };
        let sql = format!(
            "create database \"{locale}\" template template0 locale_provider icu icu_locale '{locale}'"
        );
        let answer = Connection::open(&self.address).and_then(|mut open| open.simple(&sql, None));
        let failure = answer.map_err(|error| format!("{sql}: {error}"))?.error;
        locale.clone_into(&mut self.address.database);
        match failure {
            Some(error) if Connection::open(&self.address).is_err() => {
                Err(format!("{sql}: {error}"))
            }
            _ => Ok(self),
        }
    }

    /// The id of the server's process. `None` unless this program started the server.
    pub fn process_id(&self) -> Option<u32> {
        self.started.as_ref().map(|(process, _)| process.id())
    }

    /// The server's output. Empty unless this program started the server.
    pub fn log(&self) -> String {
        let bytes =
            self.started.as_ref().map(|(_, folder)| std::fs::read(folder.path().join("log")));
        String::from_utf8_lossy(&bytes.and_then(Result::ok).unwrap_or_default()).into_owned()
    }

    /// The server's current and peak memory use. `None` unless this program started the server.
    pub fn memory(&self) -> Option<String> {
        self.process_id().and_then(peak_memory)
    }
}

fn temporary_folder() -> Result<TempDir, String> {
    TempDir::with_prefix("quorate-diff-").map_err(|error| format!("temporary folder: {error}"))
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
