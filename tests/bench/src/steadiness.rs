//! `cargo xtask bench steadiness`: whether a node's throughput, resident memory and disk space stay
//! steady during a long run of TPC-C on data that is larger than the caches.
//!
//! One `quorate bench tpcc` runs without a break, so its sessions last for the whole benchmark.
//! Throughput is read from the database: each committed New-Order transaction increments the
//! `d_next_o_id` of one district. The consistency conditions are checked at the end.

mod report;

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::{Args, value_parser};
use launch::process::Server;
use launch::workspace;
use rustix::process::Signal;

use self::report::{Report, Sample};
use crate::disk::{allocated_bytes, temporary_folder};
use crate::servers::{Binaries, QuorateServer, Target, resident_mib};
use crate::tpcc::client::{Client, Outcome};

const MIB: f64 = 1_048_576.0;
/// How often resident memory is read, to find its peak within an interval.
const POLL: Duration = Duration::from_millis(500);
/// The client runs this much longer than the sampling, so that it covers the last interval.
const EXTRA_SECONDS: u32 = 5;
/// How long the client may take to exit after the last sample.
const EXIT_LIMIT: Duration = Duration::from_secs(600);

#[derive(Args)]
pub struct Options {
    /// Length of the measurement; a multiple of --interval.
    #[arg(long, default_value_t = 3_600, value_parser = value_parser!(u32).range(2..=604_800))]
    seconds: u32,
    /// Seconds between two samples.
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u32).range(1..=86_400))]
    interval: u32,
    /// Seconds of load before the measurement. The default exceeds the node's version retention,
    /// so that garbage collection runs from the first interval on.
    #[arg(long, default_value_t = 360, value_parser = value_parser!(u32).range(0..=86_400))]
    warmup: u32,
    /// Warehouses; their data must be larger than the caches.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(1..=10_000))]
    warehouses: u32,
    /// Clients that run transactions at the same time.
    #[arg(long, default_value_t = 16, value_parser = value_parser!(u32).range(1..=80))]
    clients: u32,
    /// Total size of the node's caches; --cache and --row-cache get half each.
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u32).range(2..))]
    cache_mib: u32,
    /// Folder with initdb, postgres, psql and pgbench; else the path, else
    /// /usr/lib/postgresql/*/bin.
    #[arg(long, env = "PG_BIN")]
    pg_bin: Option<PathBuf>,
    /// The quorate binary [default: a new release build].
    #[arg(long, env = "QUORATE_BIN")]
    quorate: Option<PathBuf>,
    /// Directory for all data; must be on a real disk.
    #[arg(long)]
    folder: Option<PathBuf>,
    /// One JSON document with every sample, instead of a table.
    #[arg(long)]
    json: bool,
}

pub fn run(options: &Options) -> Result<(), String> {
    let Options { seconds, interval, warmup, warehouses, clients, cache_mib, .. } = *options;
    if !seconds.is_multiple_of(interval) || seconds == interval {
        return Err("--seconds must be a multiple of --interval, and at least twice it".to_owned());
    }
    let binaries = Binaries::find(options.pg_bin.as_deref())?;
    let program = options.quorate.clone().map_or_else(workspace::release_program, Ok)?;
    let folder = temporary_folder(options.folder.as_deref())?;
    let (data, half) = (folder.path().join("quorate"), format!("{}MiB", cache_mib / 2));
    let caches = ["--cache", half.as_str(), "--row-cache", half.as_str()];
    let server = QuorateServer::start(&program, &binaries, &data, &caches)?;
    let node = Node { target: server.target(), binaries: &binaries, data: &data };
    let client = Client { program: &program, target: server.target(), warehouses };
    client.load()?;
    let loaded_mib = node.number("select pg_database_size(current_database())")? / MIB;
    if loaded_mib <= f64::from(cache_mib) {
        return Err(format!(
            "the data ({loaded_mib:.0} MiB) fits in the caches ({cache_mib} MiB); raise \
             --warehouses or lower --cache-mib"
        ));
    }

    let log = folder.path().join("tpcc.log");
    let read_log = || fs::read_to_string(&log).unwrap_or_default();
    let mut command = client.run_command(clients, warmup + seconds + EXTRA_SECONDS);
    let mut running = Server::spawn(&mut command, &log, Signal::TERM)?;
    let samples = node
        .sample(options, &mut running)
        .and_then(|samples| await_exit(&mut running).map(|()| samples))
        .map_err(|error| format!("{error}\n{}", read_log()))?;
    let outcome = Outcome::parse(&read_log())?;
    client.check()?;

    let method = format!(
        "{warehouses} warehouses ({loaded_mib:.0} MiB when loaded), {cache_mib} MiB of caches and \
         {clients} clients. Samples every {interval} s for {seconds} s, after {warmup} s of warm-up. \
         {} retries; {} transactions gave up.",
        outcome.retries, outcome.gave_up
    );
    let report = Report { method, samples };
    println!("{}", if options.json { report.to_json().to_string() } else { report.to_table() });
    Ok(())
}

fn await_exit(client: &mut Server) -> Result<(), String> {
    let begun = Instant::now();
    loop {
        match client.exit_status() {
            Some(status) if status.success() => return Ok(()),
            Some(status) => return Err(format!("quorate bench tpcc: {status}")),
            None if begun.elapsed() > EXIT_LIMIT => {
                return Err("quorate bench tpcc has not ended".to_owned());
            }
            None => sleep(POLL),
        }
    }
}

/// The node under load.
struct Node<'a> {
    target: &'a Target,
    binaries: &'a Binaries,
    data: &'a Path,
}

impl Node<'_> {
    fn number(&self, sql: &str) -> Result<f64, String> {
        let answer = self.target.query(self.binaries, sql)?;
        answer.parse().map_err(|_| format!("{sql} returned {answer:?}"))
    }

    /// Takes one sample at the end of the warm-up, and one at the end of each interval.
    fn sample(&self, options: &Options, client: &mut Server) -> Result<Vec<Sample>, String> {
        let start = Instant::now() + Duration::from_secs(options.warmup.into());
        let mut samples: Vec<Sample> = Vec::new();
        for second in (0..=options.seconds).step_by(options.interval as usize) {
            let due = start + Duration::from_secs(second.into());
            let peak_resident_mib = self.peak_until(due, client)?;
            let sample = Sample {
                seconds: start.elapsed().as_secs_f64(),
                new_orders: self.number("select sum(d_next_o_id) from tpcc_district")?,
                peak_resident_mib,
                disk_mib: allocated_bytes(self.data) as f64 / MIB,
            };
            if let Some(previous) = samples.last() {
                eprintln!(
                    "{second:>6} s: {:>8.0} tpmC, {peak_resident_mib:.0} MiB resident, {:.0} MiB on disk",
                    sample.per_minute_since(previous),
                    sample.disk_mib
                );
            }
            samples.push(sample);
        }
        Ok(samples)
    }

    /// Waits until `due`, and returns the node's highest resident memory meanwhile.
    fn peak_until(&self, due: Instant, client: &mut Server) -> Result<f64, String> {
        let mut peak = 0.0f64;
        loop {
            if let Some(status) = client.exit_status() {
                return Err(format!("quorate bench tpcc ended early ({status})"));
            }
            peak = peak.max(resident_mib(self.target.process).ok_or("the node has ended")?);
            let left = due.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(peak);
            }
            sleep(left.min(POLL));
        }
    }
}
