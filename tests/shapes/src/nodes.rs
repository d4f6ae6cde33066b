//! The nodes of one run, each under a hard memory limit and on its own small disk, and what the
//! operating system knows about them.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use tempfile::TempDir;
use tests::connect::{config, connect_as};
use tests::disk::Disk;
use tests::server::{is_ready, metric, program};
use tests::wait::poll;
use tests::{Options, Server, forming, global, upgrades};
use tokio_postgres::{Client, Error};

use crate::Setup;
use crate::bounds::{
    DISK, HARD_MEMORY_LIMIT, MAX_MEMORY, MIB, NODE_SIZES, RESTART_LIMIT, RETENTION, SLOW_READ,
    SLOW_SYNC,
};
use crate::costs::Work;
use crate::finding::{Finding, Kind, Outcome};

/// These options keep an overloaded machine from causing elections, repairs and expired leases.
const PATIENCE: [&str; 4] =
    ["--min-election-timeout=10s", "--lease=2min", "--repair-after=never", "--copy-after=never"];
const PAGES_LOADED: &str = "quorate_storage_row_cache_spans_total";
const TICKS_PER_SECOND: f64 = 100.0;
const QUOTED_LOG_LINES: usize = 3;
/// How long a node may take to answer a request for its metrics.
const METRICS_LIMIT: Duration = Duration::from_mins(2);

pub struct Nodes {
    // Fields are dropped in this order, so the nodes end before their disks are unmounted.
    pub servers: Vec<Server>,
    /// A standby cluster of one node, once it is started.
    standby: Option<Server>,
    standby_options: Options,
    /// One for each node, or none.
    pub disks: Vec<Disk>,
    _launcher_folder: TempDir,
}

impl Nodes {
    pub fn start(setup: &Setup, has_slow_disk: bool) -> Nodes {
        let folder = TempDir::new().expect("a temporary directory");
        let program = std::path::absolute(program()).expect("the program has a path");
        let mut limits = format!("ulimit -c 0; ulimit -S -d {}", HARD_MEMORY_LIMIT >> 10);
        if has_slow_disk {
            limits +=
                &format!("; export LD_PRELOAD='{}'", compile_slow_disk(folder.path()).display());
        }
        let text = format!("{limits}; exec '{}' \"$@\"", program.display());
        let launcher = upgrades::script(folder.path().join("launcher"), &text);
        let mount = |_| Disk::mount((DISK / MIB) as u32).expect("a file system can be mounted");
        let disks: Vec<Disk> = (0..setup.nodes).filter(|_| setup.mounts).map(mount).collect();
        let sizes = NODE_SIZES.into_iter().chain([("--max-memory", MAX_MEMORY)]);
        let mut more: Vec<_> =
            sizes.map(|(name, size)| format!("{name}={}MiB", size / MIB)).collect();
        more.push(format!("--version-retention={}s", RETENTION.as_secs()));
        let options = |node: usize| {
            let folder = disks.get(node).map(|disk| disk.path().to_owned());
            let (program, more) = (Some(launcher.clone()), more.clone());
            Options { folder, program, more, ..Options::default() }.with(&PATIENCE)
        };
        let servers = forming::nodes_of((0..setup.nodes).map(options).collect(), None);
        let standby_options = options(setup.nodes);
        Nodes { servers, standby: None, standby_options, disks, _launcher_folder: folder }
    }

    /// The standby, which is started on first use under the same memory limits.
    pub fn standby(&mut self) -> &mut Server {
        self.standby
            .get_or_insert_with(|| global::standby(&self.servers[0], self.standby_options.clone()))
    }

    /// Opens a session on the first node.
    pub async fn connect(&self, role: &str) -> Result<Client, Error> {
        connect(&self.servers[0], role).await
    }

    /// Kills all nodes at once, and starts them again under the same limits.
    pub fn kill_and_restart(&mut self) -> Outcome {
        self.servers.iter_mut().for_each(Server::kill);
        self.servers.iter_mut().for_each(Server::spawn);
        let is_ready = |server: &Server| is_ready(server.http_address());
        let ended = poll(RESTART_LIMIT, || match self.death() {
            Some(death) => Some(Err(death)),
            None => self.servers.iter().all(is_ready).then_some(Ok(())),
        });
        ended.unwrap_or_else(|| Err(Finding::new(Kind::Death, "the nodes do not become ready")))
    }

    /// Reports the first node that has exited, with the end of its log.
    pub fn death(&mut self) -> Option<Finding> {
        let mut all = self.servers.iter_mut().chain(&mut self.standby).enumerate();
        let (node, log) =
            all.find_map(|(node, one)| (!one.is_running()).then(|| (node, one.log())))?;
        let last =
            log.lines().rev().take(QUOTED_LOG_LINES).map(|line| format!("\n      {line:.300}"));
        let last: String = last.collect::<Vec<_>>().into_iter().rev().collect();
        Some(Finding::new(Kind::Death, format!("node {} has exited{last}", node + 1)))
    }

    /// The highest peak of resident memory since the nodes started.
    pub fn peak_memory(&self) -> u64 {
        self.servers
            .iter()
            .chain(&self.standby)
            .map(|server| field(server, "status", "VmHWM:") << 10)
            .max()
            .unwrap_or(0)
    }

    /// Raises the hard memory limit of the first node until it restarts.
    pub fn raise_hard_limit(&self, bytes: u64) {
        let process = i32::try_from(self.servers[0].process_id()).ok().and_then(Pid::from_raw);
        let limit =
            Rlimit { current: Some(HARD_MEMORY_LIMIT + bytes), ..getrlimit(Resource::Data) };
        // This fails if the node has exited, which the step's end reports.
        let _ = prlimit(Some(process.expect("a process id")), Resource::Data, limit);
    }

    /// The bytes that a node has passed to `write` calls, on average.
    pub fn bytes_written(&self) -> u64 {
        let all: u64 = self.servers.iter().map(|server| field(server, "io", "wchar:")).sum();
        all / self.servers.len() as u64
    }

    /// The work of a node since it started, on average.
    pub fn work(&self) -> Outcome<Work> {
        let mut all = Work::default();
        for server in &self.servers {
            let pages = poll(METRICS_LIMIT, || metric(server, PAGES_LOADED));
            let missing = || Finding::new(Kind::Failure, format!("no metric {PAGES_LOADED}"));
            all.pages_loaded += pages.ok_or_else(missing)?;
            all.cpu_seconds += server.cpu_ticks() as f64 / TICKS_PER_SECOND;
        }
        let average = all.times(1.0 / self.servers.len() as f64);
        Ok(Work { bytes_written: self.bytes_written() as f64, ..average })
    }

    /// How long each thread of the nodes has waited for a core.
    pub fn scheduling_delays(&self) -> HashMap<PathBuf, Duration> {
        let folders =
            self.servers.iter().map(|server| format!("/proc/{}/task", server.process_id()));
        let threads =
            folders.filter_map(|folder| std::fs::read_dir(folder).ok()).flatten().flatten();
        let delay = |thread: std::fs::DirEntry| {
            let text = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
            Some((thread.path(), Duration::from_nanos(text.split(' ').nth(1)?.parse().ok()?)))
        };
        threads.filter_map(delay).collect()
    }
}

/// Returns the library that delays a process's reads and syncs.
fn compile_slow_disk(folder: &Path) -> PathBuf {
    let [source, library] = ["slow_disk.c", "slow_disk.so"].map(|name| folder.join(name));
    std::fs::write(&source, include_str!("slow_disk.c")).expect("the folder is writable");
    let mut compiler = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()));
    compiler.arg(format!("-DREAD_MICROSECONDS={}", SLOW_READ.as_micros()));
    compiler.arg(format!("-DSYNC_MICROSECONDS={}", SLOW_SYNC.as_micros()));
    let compiled =
        compiler.args(["-shared", "-fPIC", "-Wall", "-o"]).args([&library, &source]).status();
    assert!(compiled.expect("a C compiler").success());
    library
}

/// Opens a session. A node allows ten seconds for a login, which an overloaded machine can exceed,
/// so a lost connection is tried again.
pub async fn connect(server: &Server, role: &str) -> Result<Client, Error> {
    let mut config = config(server);
    config.user(role);
    for _ in 0..2 {
        if let Ok(client) = connect_as(server, &config).await {
            return Ok(client);
        }
    }
    connect_as(server, &config).await
}

/// The number after `name` in a file of the node's folder in `/proc`; zero if the node has exited.
fn field(server: &Server, file: &str, name: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{}/{file}", server.process_id()));
    let text = text.unwrap_or_default();
    let rest = text.lines().find_map(|line| line.strip_prefix(name));
    rest.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// The first row of a query whose columns are integers.
pub async fn numbers(client: &Client, sql: &str) -> Result<Vec<i64>, Error> {
    let row = client.query_one(sql, &[]).await?;
    (0..row.len()).map(|column| row.try_get(column)).collect()
}
