//! `cargo xtask bench peers`: sysbench on three copies of the data, in three systems.
//!
//! | system | takes writes | a commit waits for |
//! | --- | --- | --- |
//! | Quorate | every node | the syncs of two nodes |
//! | MariaDB Galera | every node | certification, and its own node's sync |
//! | PostgreSQL | the primary | the syncs of the primary and of one of two standbys |
//!
//! All give strong reads, and have 128 MiB of cache per server and no TLS. Twelve clients are spread over the
//! servers that take writes. The systems take turns, and each figure is the median of the rounds. CPU time is
//! the sum over the three servers, until two seconds after a run.

mod galera;

use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::Duration;

use clap::{Args, value_parser};
use launch::process::output;

use crate::cluster::report::median;
use crate::servers::{QuorateServer, processor_time};
use crate::systems::{Paths, SMALL, SMALL_CACHE_MIB, Systems};

const WORKLOADS: [&str; 6] =
    ["point_select", "read_only", "update_non_index", "update_index", "write_only", "read_write"];
const DATA: [&str; 4] =
    ["--tables=2", "--table-size=50000", "--auto-inc=off", "--rand-type=uniform"];
const CLIENTS: usize = 12;
const DEFERRED_WORK: Duration = Duration::from_secs(2);

#[derive(Args)]
pub struct Options {
    /// Only these workloads.
    #[arg(long, value_delimiter = ',', default_values = WORKLOADS, value_parser = WORKLOADS)]
    only: Vec<String>,
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// The length of each run.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u32).range(1..=3_600))]
    seconds: u32,
    /// Where Debian's mariadb-server, mariadb-server-core, mariadb-client, mariadb-client-core, galera-4
    /// and rsync are installed or unpacked, as by `tests/setup --path galera`. Without them, Galera is skipped.
    #[arg(long, env = "GALERA_ROOT", default_value = "/")]
    galera_root: PathBuf,
    #[command(flatten)]
    paths: Paths,
}

struct System {
    name: &'static str,
    /// For each server that takes writes, the options with which sysbench connects to it.
    writers: Vec<Vec<String>>,
    processes: Vec<u32>,
}

#[derive(Clone, Copy)]
struct Figures {
    per_second: f64,
    cpu_microseconds: f64,
}

pub fn run(options: &Options) -> Result<(), String> {
    output(Command::new("sysbench").arg("--version"), "this benchmark needs sysbench")?;
    let galera = galera::Installation::find(&options.galera_root);
    if let Err(missing) = &galera {
        println!("Galera is skipped: {} does not exist. See --galera-root.\n", missing.display());
    }
    let servers = Systems::start(&options.paths, &SMALL, true)?;
    let nodes = Vec::from_iter(servers.nodes.iter().map(QuorateServer::target));
    let (primary, standbys) = (servers.primary.target(), &servers.standbys);
    let galera = galera.ok().map(|galera| galera.start(servers.folder.path(), SMALL_CACHE_MIB));
    let galera = galera.transpose()?;

    let mut systems = vec![
        System {
            name: "Quorate",
            writers: nodes.iter().map(|node| connection("pgsql", node.user, node.port)).collect(),
            processes: nodes.iter().map(|node| node.process).collect(),
        },
        System {
            name: "PostgreSQL",
            writers: vec![connection("pgsql", primary.user, primary.port)],
            processes: standbys.iter().map(|one| one.0.id()).chain([primary.process]).collect(),
        },
    ];
    systems.extend(galera.iter().map(|nodes| System {
        name: "Galera",
        writers: nodes.iter().map(|node| connection("mysql", "root", node.port)).collect(),
        processes: nodes.iter().map(|node| node.server.id()).collect(),
    }));
    for system in &systems {
        sysbench(&system.writers[0], "read_write", &["prepare".to_owned()])?;
    }
    for target in [nodes[0], primary] {
        target.query(&servers.binaries, "vacuum analyze")?;
    }
    compare(&systems, options)
}

/// Runs the workloads, and prints the report. The first system is Quorate.
fn compare(systems: &[System], options: &Options) -> Result<(), String> {
    let peers = &systems[1..];
    let titles = peers.iter().map(|peer| format!(" against {} |", peer.name));
    let titles =
        titles.chain(systems.iter().map(|one| format!(" {}: per second, CPU µs |", one.name)));
    println!("| workload |{}", titles.collect::<String>());
    println!("{}|", "| --- ".repeat(2 * systems.len()));
    let mut ratios = vec![Vec::new(); peers.len()];
    for workload in &options.only {
        let mut rounds = vec![Vec::new(); systems.len()];
        for round in 0..options.rounds {
            for (system, figures) in systems.iter().zip(&mut rounds) {
                figures.push(system.measure(workload, options.seconds, round)?);
            }
        }
        let medians = Vec::from_iter(rounds.iter().map(|figures| Figures {
            per_second: median(&Vec::from_iter(figures.iter().map(|one| one.per_second))),
            cpu_microseconds: median(&Vec::from_iter(
                figures.iter().map(|one| one.cpu_microseconds),
            )),
        }));
        print!("| `{workload}` |");
        for (peer, ratios) in medians[1..].iter().zip(&mut ratios) {
            let ratio = peer.cpu_microseconds / medians[0].cpu_microseconds;
            print!(" {ratio:.2} |");
            ratios.push(ratio);
        }
        medians
            .iter()
            .for_each(|one| print!(" {:.0}, {:.0} |", one.per_second, one.cpu_microseconds));
        println!();
    }
    println!();
    for (peer, ratios) in peers.iter().zip(ratios) {
        let mean = (ratios.iter().map(|ratio| ratio.ln()).sum::<f64>() / ratios.len() as f64).exp();
        let lowest = ratios.into_iter().fold(f64::INFINITY, f64::min);
        println!(
            "- Work per CPU-second against {}: geometric mean **{mean:.2}**, lowest {lowest:.2}.",
            peer.name
        );
    }
    Ok(())
}

impl System {
    fn measure(&self, workload: &str, seconds: u32, round: u32) -> Result<Figures, String> {
        let (before, threads) = (processor_time(&self.processes)?, CLIENTS / self.writers.len());
        let run = |writer: &[String], number: u32| {
            let seed = format!("--rand-seed={}", 1 + round * 10 + number);
            let load =
                [format!("--threads={threads}"), format!("--time={seconds}"), seed, "run".into()];
            let report = sysbench(writer, workload, &load)?;
            transactions(&report)
                .ok_or_else(|| format!("{} has run no transaction:\n{report}", self.name))
        };
        let count = thread::scope(|scope| {
            let clients = self.writers.iter().zip(0..);
            let clients =
                Vec::from_iter(clients.map(|(writer, at)| scope.spawn(move || run(writer, at))));
            let counts =
                clients.into_iter().map(|one| one.join().expect("a client does not panic"));
            counts.sum::<Result<u64, String>>()
        })? as f64;
        thread::sleep(DEFERRED_WORK);
        let used = processor_time(&self.processes)?.saturating_sub(before);
        Ok(Figures {
            per_second: count / f64::from(seconds),
            cpu_microseconds: used.as_secs_f64() * 1e6 / count,
        })
    }
}

fn connection(driver: &str, user: &str, port: u16) -> Vec<String> {
    let database = if driver == "mysql" { "sbtest" } else { "postgres" };
    let own = [
        "host=127.0.0.1".to_owned(),
        format!("port={port}"),
        format!("user={user}"),
        format!("db={database}"),
    ];
    own.iter()
        .map(|option| format!("--{driver}-{option}"))
        .chain([format!("--db-driver={driver}")])
        .collect()
}

fn sysbench(connection: &[String], workload: &str, more: &[String]) -> Result<String, String> {
    let mut command = Command::new("sysbench");
    command.arg(format!("oltp_{workload}")).args(connection).args(DATA).args(more);
    output(command.env("PGSSLMODE", "disable").env_remove("PGOPTIONS"), "sysbench")
}

/// The count in sysbench's report, unless it is zero.
fn transactions(report: &str) -> Option<u64> {
    let count = report.split_once("transactions:")?.1.split_whitespace().next()?;
    count.parse().ok().filter(|count| *count > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_without_transactions_gives_no_figure() {
        assert_eq!(transactions("    transactions:      812    (202.4 per sec.)"), Some(812));
        assert_eq!(transactions("    transactions:      0      (0.00 per sec.)"), None);
        assert_eq!(transactions("FATAL: connection refused"), None);
    }

    #[test]
    fn missing_galera_is_named() {
        let missing = galera::Installation::find("/nowhere".as_ref()).err();
        assert_eq!(missing, Some("/nowhere/usr/sbin/mariadbd".into()));
    }
}
