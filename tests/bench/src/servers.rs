//! PostgreSQL and Quorate servers as child processes on private ports, stopped when dropped.

use std::fs;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use launch::process::{Server, free_port, output, server_user};
use launch::workspace;
use rustix::process::Signal;

/// How long a server may take to answer its first query.
const START_LIMIT: Duration = Duration::from_secs(60);

/// The unit of CPU times in `/proc`, which is the same on all Linux machines.
const TICKS_PER_SECOND: u64 = 100;

/// The location of PostgreSQL's programs.
pub struct Binaries {
    folder: PathBuf,
    /// The user and group for the server if this process is root, because PostgreSQL refuses to run
    /// as root.
    server_user: Option<(u32, u32)>,
}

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
        Ok(Binaries { folder, server_user: server_user()? })
    }

    pub fn command(&self, name: &str) -> Command {
        Command::new(self.folder.join(name))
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
        let mut command = self.command(name);
        if let Some((user, group)) = self.server_user {
            command.uid(user).gid(group);
        }
        command
    }
}

/// The folder with PostgreSQL 16's programs, as installed by `tests/setup`.
pub fn postgres_16() -> Result<PathBuf, String> {
    let mut setup = Command::new(workspace::root().join("tests/setup"));
    output(setup.args(["--path", "postgres-16"]), "tests/setup").map(PathBuf::from)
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
}

/// Parses `/proc/PID/stat`. Returns the CPU ticks of the process and its exited children, and the
/// process id of its parent.
pub fn times(stat: &str) -> Option<(u64, u32)> {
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

/// The resident memory of a running process.
pub fn resident_mib(process: u32) -> Option<f64> {
    status_mib(process, "VmRSS:")
}

/// The peak resident memory of a running process.
pub fn peak_mib(process: u32) -> Option<f64> {
    status_mib(process, "VmHWM:")
}

fn status_mib(process: u32, label: &str) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let kib: f64 = status.split_once(label)?.1.split_whitespace().next()?.parse().ok()?;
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
        let target = Target { name, port, user: "admin", process: server.id() };
        target.await_first_answer(binaries, server)?;
        Ok(target)
    }

    /// The user and system CPU time of the server and its children so far.
    pub fn processor_time(&self) -> Result<Duration, String> {
        processor_time(&[self.process])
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

    fn await_first_answer(&self, binaries: &Binaries, server: &mut Server) -> Result<(), String> {
        let begun = Instant::now();
        loop {
            let last = match self.query(binaries, "select 1") {
                Ok(_) => return Ok(()),
                Err(error) => error,
            };
            if let Some(status) = server.exit_status() {
                return Err(format!("{} ended while starting: {status}", self.name));
            }
            if begun.elapsed() > START_LIMIT {
                return Err(format!("{} did not answer: {last}", self.name));
            }
            thread::sleep(Duration::from_millis(100));
        }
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
        let base = folder.join("postgres");
        let failed = |error: std::io::Error| format!("{}: {error}", base.display());
        fs::create_dir(&base).map_err(failed)?;
        if let Some((user, group)) = binaries.server_user {
            chown(&base, Some(user), Some(group)).map_err(failed)?;
        }
        let cluster = base.join("cluster");
        let mut initdb = binaries.server_command("initdb");
        initdb.args(["-A", "trust", "-U", "postgres", "-E", "UTF8", "--locale=C", "-D"]);
        output(initdb.arg(&cluster).current_dir(&base), "initdb")?;

        let mut target =
            Target { name: "postgres", port: free_port(), user: "postgres", process: 0 };
        let mut command = binaries.server_command("postgres");
        command.arg("-D").arg(&cluster).arg("-k").arg(&base);
        command.args(["-h", "127.0.0.1", "-p", &target.port.to_string()]).current_dir(&base);
        command.args(settings.iter().flat_map(|setting| ["-c", *setting]));
        // SIGINT is PostgreSQL's fast shutdown.
        let mut server = Server::spawn(&mut command, &folder.join("postgres.log"), Signal::INT)?;
        target.process = server.id();
        target.await_first_answer(binaries, &mut server)?;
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
    pub http_port: u16,
    command: Command,
    log: PathBuf,
    server: Server,
}

impl QuorateServer {
    /// Starts a node with the additional options in `more`, and waits until it answers.
    pub fn start(
        program: &Path,
        binaries: &Binaries,
        directory: &Path,
        more: &[&str],
    ) -> Result<QuorateServer, String> {
        let (port, node_port, http_port) = (free_port(), free_port(), free_port());
        let mut command = node_command(program, directory, port, node_port, http_port);
        let log = directory.with_extension("log");
        let mut server = Server::spawn(command.args(more), &log, Signal::TERM)?;
        let target = Target::of(&mut server, "quorate", port, binaries)?;
        Ok(QuorateServer { target, node_port, http_port, command, log, server })
    }

    pub fn kill(&mut self) {
        self.server.kill();
    }

    /// Restarts a killed node on the same ports, and waits until it answers.
    pub fn restart(&mut self, binaries: &Binaries) -> Result<(), String> {
        self.server = Server::spawn(&mut self.command, &self.log, Signal::TERM)?;
        self.target = Target::of(&mut self.server, self.target.name, self.target.port, binaries)?;
        Ok(())
    }

    pub fn target(&self) -> &Target {
        &self.target
    }
}

/// The command that starts a node on loopback.
fn node_command(
    program: &Path,
    data: &Path,
    sql_port: u16,
    node_port: u16,
    http_port: u16,
) -> Command {
    let address = |port: u16| format!("127.0.0.1:{port}");
    let mut command = Command::new(program);
    command.args(["start", "--insecure", "--data-dir"]).arg(data);
    command.args(["--sql-addr", &address(sql_port)]);
    command.args(["--http-addr", &address(http_port)]);
    command.args(["--node-addr", &address(node_port)]);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_includes_exited_children() {
        let stat = "42 (a (b) c) S 7 42 42 0 -1 4194304 500 600 0 0 10 20 300 4000 20 0 1 0 1 2 3";
        assert_eq!(times(stat), Some((4_330, 7)));
        assert_eq!(times("42 (broken) S 7"), None);
        let own = Target { name: "us", port: 0, user: "", process: std::process::id() };
        let before = own.processor_time().expect("/proc is there");
        let mut sum = 0u64;
        while own.processor_time().expect("/proc is there") <= before {
            sum = (0..1_000_000u64).fold(sum, |sum, i| sum.wrapping_mul(31).wrapping_add(i));
        }
        assert_ne!(sum, 1);
    }
}
