//! PostgreSQL and Quorate servers as child processes on private ports, stopped when dropped.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use launch::node::{self, Addresses};
use launch::postgres::Programs;
use launch::process::{Server, free_port, output};
use launch::workspace;

/// How long a server may take to answer its first query.
const START_LIMIT: Duration = Duration::from_secs(60);

/// The unit of CPU times in `/proc`, which is the same on all Linux machines.
const TICKS_PER_SECOND: u64 = 100;

/// The location of PostgreSQL's programs.
pub struct Binaries(Programs);

impl Binaries {
    pub fn find(given: Option<&Path>) -> Result<Binaries, String> {
        let has_server = |folder: &PathBuf| {
            ["initdb", "postgres", "psql", "pgbench"].iter().all(|name| folder.join(name).exists())
        };
        let folder = match given {
            Some(folder) => Some(folder.to_owned()).filter(has_server),
            None => {
                let path = std::env::var_os("PATH").unwrap_or_default();
                std::env::split_paths(&path).chain(installed_versions()).find(has_server)
            }
        };
        let folder = folder.ok_or(
            "PostgreSQL's initdb, postgres, psql and pgbench are not in one folder of the path or in \
             /usr/lib/postgresql/*/bin; install PostgreSQL or set PG_BIN",
        )?;
        Programs::new(folder).map(Binaries)
    }

    pub fn command(&self, name: &str) -> Command {
        self.0.command(name)
    }

    /// The server's name and version, such as "PostgreSQL 16.14".
    pub fn version(&self) -> Result<String, String> {
        let text = output(self.command("postgres").arg("--version"), "postgres --version")?;
        // The text is "postgres (PostgreSQL) 16.14", and may continue with the distribution's name.
        Ok(format!("PostgreSQL {}", text.split_whitespace().nth(2).unwrap_or_default()))
    }

    /// Builds a command for a program that works on a server's files. The command runs as the OS
    /// user that owns those files.
    pub fn server_command(&self, name: &str) -> Command {
        self.0.server_command(name)
    }
}

/// The folder with PostgreSQL 16's programs, as installed by `tests/setup`.
pub fn postgres_16() -> Result<PathBuf, String> {
    workspace::installed("postgres-16")
}

/// The `bin` folders of the PostgreSQL versions that are installed in Debian's layout, newest
/// first.
fn installed_versions() -> Vec<PathBuf> {
    let entries = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut versions: Vec<(u32, PathBuf)> = entries
        .filter_map(|entry| {
            let version = entry.file_name().to_str()?.parse().ok()?;
            Some((version, entry.path().join("bin")))
        })
        .collect();
    versions.sort_by_key(|(version, _)| std::cmp::Reverse(*version));
    versions.into_iter().map(|(_, folder)| folder).collect()
}

/// The connection details of a running server.
pub struct Target {
    pub name: &'static str,
    pub port: u16,
    pub user: &'static str,
    /// The server's process id.
    pub process: u32,
    /// The address at which a Quorate node serves its metrics.
    http: Option<SocketAddr>,
}

/// Parses `/proc/PID/stat`. Returns the CPU ticks of the process and its exited children, and the
/// process id of its parent.
fn times(stat: &str) -> Option<(u64, u32)> {
    // The program's name in parentheses may contain spaces.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks = fields.get(11..15)?.iter().map(|ticks| ticks.parse::<u64>().ok());
    Some((ticks.sum::<Option<u64>>()?, fields.get(1)?.parse().ok()?))
}

/// The user and system CPU time of these processes and their children so far.
pub fn processor_time(processes: &[u32]) -> Result<Duration, String> {
    let failed = |error: std::io::Error| format!("/proc: {error}");
    let mut ticks = 0;
    for entry in fs::read_dir("/proc").map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let number = entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok());
        // A process may exit during the listing.
        let stat = number.and_then(|_| fs::read_to_string(entry.path().join("stat")).ok());
        if let Some((own, parent)) = stat.as_deref().and_then(times)
            && processes.iter().any(|process| number == Some(*process) || parent == *process)
        {
            ticks += own;
        }
    }
    Ok(Duration::from_millis(ticks * 1_000 / TICKS_PER_SECOND))
}

/// The peak resident memory of a running process.
pub fn peak_mib(process: u32) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let kib: f64 = status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse().ok()?;
    Some(kib / 1024.0)
}

impl Target {
    /// Waits until the server on `port` answers a query.
    pub fn of(
        server: &mut Server,
        name: &'static str,
        port: u16,
        binaries: &Binaries,
    ) -> Result<Target, String> {
        let target = Target { name, port, user: "admin", process: server.id(), http: None };
        server.wait_until(START_LIMIT, || target.query(binaries, "select 1").is_ok())?;
        Ok(target)
    }

    /// The user and system CPU time of the server and its children so far.
    pub fn processor_time(&self) -> Result<Duration, String> {
        processor_time(&[self.process])
    }

    /// The server's memory allocations so far, if it reports them.
    pub fn allocations(&self) -> Option<f64> {
        let (_, metrics) = ::tests::server::http_get(self.http?, "/metrics").ok()?;
        metrics
            .lines()
            .find_map(|line| line.strip_prefix("quorate_allocations_total ")?.parse().ok())
    }

    /// Sets the libpq variables that connect a client program to this server.
    pub fn address(&self, command: &mut Command) {
        command
            .env("PGHOST", "127.0.0.1")
            .env("PGPORT", self.port.to_string())
            .env("PGUSER", self.user)
            .env("PGDATABASE", "postgres")
            .env("PGSSLMODE", "disable")
            .env_remove("PGOPTIONS")
            .stdin(Stdio::null());
    }

    /// Runs `sql` with psql, and returns the unaligned output.
    pub fn query(&self, binaries: &Binaries, sql: &str) -> Result<String, String> {
        let mut command = binaries.command("psql");
        self.address(command.args(["-X", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-c", sql]));
        output(&mut command, self.name)
    }
}

pub struct PostgresServer {
    target: Target,
    server: Server,
}

impl PostgresServer {
    pub fn start(binaries: &Binaries, folder: &Path) -> Result<PostgresServer, String> {
        PostgresServer::start_with(binaries, folder, &[])
    }

    /// Each of the `settings` is `name=value`.
    pub fn start_with(
        binaries: &Binaries,
        folder: &Path,
        settings: &[&str],
    ) -> Result<PostgresServer, String> {
        let (data, port) =
            (binaries.0.initialize(&folder.join("postgres"), &["-U", "postgres"])?, free_port());
        let server = binaries.0.start(&data, port, settings, &folder.join("postgres.log"))?;
        let target =
            Target { name: "postgres", port, user: "postgres", process: server.id(), http: None };
        Ok(PostgresServer { target, server })
    }

    pub fn target(&self) -> &Target {
        &self.target
    }

    /// The settings that determine the cost of a commit.
    pub fn settings(&self, binaries: &Binaries) -> Result<Vec<(String, String)>, String> {
        debug_assert!(self.server.id() != 0, "the server runs as long as this lives");
        let names = [
            "server_version",
            "fsync",
            "synchronous_commit",
            "full_page_writes",
            "wal_sync_method",
            "synchronous_standby_names",
            "shared_buffers",
        ];
        let show = |name: &str| {
            let value = self.target.query(binaries, &format!("show {name}"))?;
            Ok((name.to_owned(), value))
        };
        names.into_iter().map(show).collect()
    }
}

pub struct QuorateServer {
    target: Target,
    /// The port for traffic between nodes.
    pub node_port: u16,
    _server: Server,
}

impl QuorateServer {
    /// Starts a node with the additional options in `more`, and waits until it answers.
    pub fn start(
        program: &Path,
        binaries: &Binaries,
        directory: &Path,
        more: &[&str],
    ) -> Result<QuorateServer, String> {
        let (addresses, log) = (Addresses::free(), directory.with_extension("log"));
        let mut command = node::command(program, directory);
        command.arg("--insecure").args(addresses.options()).args(more);
        let mut server = node::start(&mut command, &addresses, &log)?;
        let target = Target::of(&mut server, "quorate", addresses.sql.port(), binaries)?;
        let target = Target { http: Some(addresses.http), ..target };
        Ok(QuorateServer { target, node_port: addresses.node.port(), _server: server })
    }

    pub fn target(&self) -> &Target {
        &self.target
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_includes_exited_children() {
        let stat = "42 (a (b) c) S 7 42 42 0 -1 4194304 500 600 0 0 10 20 300 4000 20 0 1 0 1 2 3";
        assert_eq!(times(stat), Some((4_330, 7)));
        assert_eq!(times("42 (broken) S 7"), None);
        let own = Target { name: "us", port: 0, user: "", process: std::process::id(), http: None };
        let before = own.processor_time().expect("/proc is there");
        let mut sum = 0u64;
        while own.processor_time().expect("/proc is there") <= before {
            sum = (0..1_000_000u64).fold(sum, |sum, i| sum.wrapping_mul(31).wrapping_add(i));
        }
        assert_ne!(sum, 1);
    }
}
