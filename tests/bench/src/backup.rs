//! `cargo xtask bench backup`: measures the lag and overhead of backup, memory use, and the time to
//! restore and to clone.
//!
//! The benchmark starts two standalone nodes, one of which backs up to a directory. Both get the
//! same pgbench data, and TPC-B runs alternate between them. The restore is compared with
//! `pg_restore`, which loads a dump of the same database with one job per core.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use launch::process::output;
use launch::workspace;

use crate::cluster::report::median;
use crate::servers::{Binaries, PostgresServer, QuorateServer, Target, peak_mib, postgres_16};

const LAG_SAMPLING: Duration = Duration::from_millis(450);
const MEMORY_SAMPLING: Duration = Duration::from_millis(10);
const DROP_TABLES: &str =
    "drop table pgbench_accounts, pgbench_branches, pgbench_history, pgbench_tellers";
const CONTENT: &str =
    "select count(*), sum(abalance), (select count(*) from pgbench_history) from pgbench_accounts";

#[derive(Args)]
pub struct Options {
    /// pgbench's scale factor; each unit is 100,000 accounts.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    scale: u32,
    /// Length of one pgbench run.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    seconds: u32,
    /// Number of runs with and without backup, and of each kind of restore and clone.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Do not fail if a figure is outside its limit. Short rounds vary too much to be judged.
    #[arg(long)]
    no_limits: bool,
    /// Folder with PostgreSQL 16's programs [default: installed by tests/setup].
    #[arg(long, env = "PG16_BIN")]
    pg_bin: Option<PathBuf>,
    /// The quorate binary [default: a new release build].
    #[arg(long, env = "QUORATE_BIN")]
    quorate: Option<PathBuf>,
    /// Where the data is kept; must be on a real disk.
    #[arg(long)]
    folder: Option<PathBuf>,
}

struct Figure {
    name: &'static str,
    value: String,
    /// The acceptable range of the measured value, as text. The benchmark fails if the value is
    /// outside this range.
    limit: &'static str,
    is_within_limit: bool,
}

struct Bench<'a> {
    options: &'a Options,
    program: PathBuf,
    binaries: Binaries,
    folder: &'a Path,
}

fn number_after(text: &str, label: &str) -> Option<f64> {
    text.split_once(label)?.1.split_whitespace().next()?.parse().ok()
}

impl Bench<'_> {
    fn start(&self, name: &str, more: &[&str]) -> Result<QuorateServer, String> {
        QuorateServer::start(&self.program, &self.binaries, &self.folder.join(name), more)
    }

    fn quorate(&self, directory: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).args(["--data-dir", directory]).current_dir(self.folder);
        command
    }

    fn client(&self, name: &str, target: &Target, arguments: &[&str]) -> Result<String, String> {
        let mut command = self.binaries.command(name);
        target.address(command.args(arguments).current_dir(self.folder));
        output(&mut command, name)
    }

    /// Runs pgbench on `node`, and returns pgbench's output and the highest backup lag during the
    /// run. The benchmark compares a node that has a backup with one that has none. This function
    /// samples the lag on either node, so that sampling slows both equally.
    fn pgbench(
        &self,
        name: &str,
        node: &QuorateServer,
        arguments: &[&str],
    ) -> Result<(String, f64), String> {
        let target = node.target();
        thread::scope(|scope| {
            let (running, mut lag) =
                (scope.spawn(|| self.client("pgbench", target, arguments)), 0.0f64);
            while !running.is_finished() {
                let status =
                    output(&mut self.quorate(name, &["status", "--json"]), "quorate status")?;
                let status: serde_json::Value =
                    serde_json::from_str(&status).map_err(|error| error.to_string())?;
                let unknown =
                    if status["backup"]["enabled"] == false { 0.0 } else { f64::INFINITY };
                lag = lag.max(status["backup"]["lag_seconds"].as_f64().unwrap_or(unknown));
                thread::sleep(LAG_SAMPLING);
            }
            Ok((running.join().map_err(|_| "pgbench's thread panicked")??, lag))
        })
    }

    /// Restores or clones the current state of `source` into a new node, and checks the new node's
    /// rows. Returns the seconds until the new node answers a query for one account, and the peak
    /// memory of the restore or clone command.
    fn fork(&self, method: &str, name: &str, source: &QuorateServer) -> Result<(f64, f64), String> {
        output(&mut self.quorate("source", &["backup", "create", name]), "quorate backup create")?;
        let (started, mut memory) = (Instant::now(), 0.0);
        let failed = |error: std::io::Error| format!("quorate {method}: {error}");
        let mut command =
            self.quorate(name, &[method, "--archive", "archive", "--to", name, "--json"]);
        let mut child = command.stdout(std::io::stderr()).spawn().map_err(failed)?;
        while child.try_wait().map_err(failed)?.is_none() {
            memory = peak_mib(child.id()).unwrap_or(memory);
            thread::sleep(MEMORY_SAMPLING);
        }
        if !child.wait().map_err(failed)?.success() {
            return Err(format!("quorate {method} failed"));
        }
        let node = self.start(name, &[])?;
        node.target()
            .query(&self.binaries, "select abalance from pgbench_accounts where aid = 77777")?;
        let seconds = started.elapsed().as_secs_f64();
        self.compare(source.target(), node.target()).map(|()| (seconds, memory))
    }

    /// Calls [`Bench::fork`] once per round. Returns the median time and the highest peak memory.
    fn forks(
        &self,
        method: &str,
        name: &str,
        source: &QuorateServer,
    ) -> Result<(f64, f64), String> {
        let (mut times, mut peak) = (Vec::new(), 0.0f64);
        for round in 0..self.options.rounds {
            let (seconds, memory) = self.fork(method, &format!("{name}{round}"), source)?;
            times.push(seconds);
            peak = peak.max(memory);
        }
        Ok((median(&times), peak))
    }

    fn compare(&self, source: &Target, copy: &Target) -> Result<(), String> {
        let (expected, found) =
            (source.query(&self.binaries, CONTENT)?, copy.query(&self.binaries, CONTENT)?);
        if expected == found {
            Ok(())
        } else {
            Err(format!("the copy has {found} instead of {expected}"))
        }
    }

    fn pg_restore(&self, source: &QuorateServer) -> Result<f64, String> {
        self.client("pg_dump", source.target(), &["-Fc", "-Z1", "-f", "dump"])?;
        let postgres = PostgresServer::start(&self.binaries, self.folder)?;
        let jobs = thread::available_parallelism().map_or(1, usize::from).to_string();
        let mut times = Vec::new();
        for _ in 0..self.options.rounds {
            let started = Instant::now();
            self.client(
                "pg_restore",
                postgres.target(),
                &["-O", "-x", "-j", &jobs, "-d", "postgres", "dump"],
            )?;
            times.push(started.elapsed().as_secs_f64());
            self.compare(source.target(), postgres.target())?;
            postgres.target().query(&self.binaries, DROP_TABLES)?;
        }
        Ok(median(&times))
    }

    /// Runs all measurements.
    fn measure(&self) -> Result<Vec<Figure>, String> {
        let (scale, seconds) = (self.options.scale.to_string(), self.options.seconds.to_string());
        let plain = self.start("plain", &[])?;
        let source =
            self.start("source", &["--archive", &self.folder.join("archive").to_string_lossy()])?;
        let load = ["-i", "-q", "-s", &scale];
        self.pgbench("plain", &plain, &load)?;
        let (_, load_lag) = self.pgbench("source", &source, &load)?;
        let (first_clone, _) = self.forks("clone", "loaded", &source)?;
        // `fork` has compared the clone's rows with those of `source`, and that query has warmed
        // the caches of `source`. Run the same query on `plain`, the node without backup, so that
        // both nodes start warm.
        self.compare(source.target(), plain.target())?;
        let run = ["-n", "-M", "prepared", "--max-tries=100", "-c", "8", "-j", "2", "-T", &seconds];
        let (mut rates, mut lag) = ([Vec::new(), Vec::new()], 0.0f64);
        for side in (0..self.options.rounds as usize).flat_map(|round| [round % 2, 1 - round % 2]) {
            let (name, node) = [("plain", &plain), ("source", &source)][side];
            let seed = format!("--random-seed={}", rates[side].len());
            let (text, highest) =
                self.pgbench(name, node, &[&run[..], &[seed.as_str()]].concat())?;
            rates[side].push(number_after(&text, "tps = ").ok_or(text)?);
            lag = lag.max(highest);
        }
        eprintln!("tps without backup {:.0?}, with {:.0?}", rates[0], rates[1]);
        let [without, with] = rates.map(|rates| median(&rates));
        let [base, peak] =
            [&plain, &source].map(|node| peak_mib(node.target().process).unwrap_or(f64::NAN));
        drop(plain);
        let (clone, _) = self.forks("clone", "cloned", &source)?;
        let (restore, memory) = self.forks("restore", "restored", &source)?;
        let (postgres, ratio, extra) = (self.pg_restore(&source)?, with / without, peak - base);
        let figures = [
            ("highest lag, bulk load", format!("{load_lag:.1} s"), "<= 5 s", load_lag <= 5.0),
            ("highest lag, TPC-B", format!("{lag:.1} s"), "<= 5 s", lag <= 5.0),
            (
                "throughput with backup",
                format!("{ratio:.2} ({with:.0} / {without:.0} tps)"),
                ">= 0.9",
                ratio >= 0.9,
            ),
            (
                "restore, start, query",
                format!("{restore:.2} s (pg_restore {postgres:.2} s)"),
                "faster than pg_restore",
                restore < postgres,
            ),
            ("clone after bulk load", format!("{first_clone:.2} s"), "<= 5 s", first_clone <= 5.0),
            ("clone after TPC-B", format!("{clone:.2} s"), "<= 5 s", clone <= 5.0),
            (
                "extra peak memory",
                format!("{extra:.0} MiB ({peak:.0} - {base:.0})"),
                "<= 256 MiB",
                extra <= 256.0,
            ),
            ("memory of restore", format!("{memory:.0} MiB"), "<= 256 MiB", memory <= 256.0),
        ];
        let figure =
            |(name, value, limit, is_within_limit)| Figure { name, value, limit, is_within_limit };
        Ok(figures.map(figure).into())
    }
}

pub fn run(options: &Options) -> Result<(), String> {
    let failed = |error: std::io::Error| error.to_string();
    let postgres = options.pg_bin.clone().map_or_else(postgres_16, Ok)?;
    let program = options.quorate.clone().map_or_else(workspace::release_program, Ok)?;
    let folder = tempfile::tempdir_in(options.folder.clone().unwrap_or_else(std::env::temp_dir))
        .map_err(failed)?;
    // Make the folder accessible to everyone, because PostgreSQL may run as another OS user.
    std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755))
        .map_err(failed)?;
    let (program, binaries) =
        (std::path::absolute(program).map_err(failed)?, Binaries::find(Some(&postgres))?);
    let figures = Bench { options, program, binaries, folder: folder.path() }.measure()?;
    println!("Scale {}, {} rounds of {} s.", options.scale, options.rounds, options.seconds);
    println!("\n| measurement | figure |\n| --- | --- |");
    for Figure { name, value, .. } in &figures {
        println!("| {name} | {value} |");
    }
    let outside = figures.iter().filter(|figure| !figure.is_within_limit);
    let outside: Vec<String> = outside
        .map(|Figure { name, value, limit, .. }| format!("{name} is {value}, but must be {limit}"))
        .collect();
    if outside.is_empty() || options.no_limits { Ok(()) } else { Err(outside.join("\n")) }
}
