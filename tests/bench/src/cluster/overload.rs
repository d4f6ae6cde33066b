//! Checks that overload costs only the excess, on one node and on three, in both concurrency modes.
//!
//! Eight clients that wait for their answers measure the capacity, and the commits per CPU-second at
//! that peak. Requests then [arrive](tests::arrivals) at three times the capacity, with a timeout of a
//! second and three retries. Then they slow down to 80 %. Unlike other benchmarks, this one fails if a
//! figure misses its goal.

use std::path::Path;
use std::time::{Duration, Instant};

use tests::arrivals::Clients;
use tests::{Server, forming};

use super::Result;
use super::nodes::{Cluster, Connectivity, ZONES};
use super::report::{Goal, Report};

const PEAK_CLIENTS: usize = 8;
const PEAK: Duration = Duration::from_secs(4);
const RECOVERY: Duration = Duration::from_secs(5);
/// The goal for the commits per CPU-second under overload, as a share of those at the peak.
const LEAST_EFFICIENCY: f64 = 0.7;
/// Service is normal if this share of the requests succeeds without a retry.
const LEAST_NORMAL: f64 = 0.98;

#[derive(clap::Args)]
pub struct Options {
    /// Length of the overload.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Cluster sizes.
    #[arg(long, value_delimiter = ',', default_value = "1,3", value_parser = clap::value_parser!(u8).range(1..=3))]
    nodes: Vec<u8>,
    /// Concurrency modes.
    #[arg(long, value_delimiter = ',', default_value = "optimistic,locking", value_parser = ["optimistic", "locking"])]
    modes: Vec<String>,
}

pub async fn run(options: &Options, folder: &Path) -> Result<Report> {
    let mut report = Report::new(format!(
        "{} s at three times the capacity, with timeouts of 1 s and three retries; then 80 % of it.",
        options.seconds
    ));
    let mut missed = Vec::new();
    for &size in &options.nodes {
        for mode in &options.modes {
            let specs = &ZONES[..usize::from(size)];
            let cluster = Cluster::start(specs, Connectivity::Direct, &[], folder)?;
            cluster.stable_leaders().await?;
            let case = format!("nodes {size}, {mode}");
            let length = Duration::from_secs(options.seconds);
            if !measure(&cluster.nodes, (&case, mode), length, &mut report).await {
                missed.push(case);
            }
        }
    }
    match missed.is_empty() {
        true => Ok(report),
        false => Err(format!("a goal was missed with {}", missed.join("; ")).into()),
    }
}

/// The sum of the Raft terms of all journals.
fn terms(node: &Server) -> u64 {
    let status = forming::status(node);
    let journals = status["journals"].as_array().expect("the status lists the journals");
    journals.iter().map(|journal| journal["term"].as_u64().expect("a journal has a term")).sum()
}

/// Runs `load`. Returns the commits per second and per CPU tick.
async fn rates(nodes: &[Server], clients: &Clients, load: impl Future<Output = ()>) -> (f64, f64) {
    let ticks = || nodes.iter().map(Server::cpu_ticks).sum::<u64>();
    let (began, ticks_before, before) = (Instant::now(), ticks(), clients.counts().committed);
    load.await;
    let commits = (clients.counts().committed - before) as f64;
    (commits / began.elapsed().as_secs_f64(), commits / (ticks() - ticks_before) as f64)
}

/// Returns whether all goals are reached.
async fn measure(
    nodes: &[Server],
    (case, mode): (&str, &str),
    length: Duration,
    report: &mut Report,
) -> bool {
    let clients = Clients::create(nodes, mode).await;
    let end = Instant::now() + PEAK;
    let peak = clients.closed_loop(PEAK_CLIENTS, || Instant::now() >= end);
    let (capacity, at_peak) = rates(nodes, &clients, peak).await;

    let terms_before = terms(&nodes[0]);
    let arrivals = |share: f64, length| clients.clone().open_loop(share * capacity, length);
    let (goodput, overloaded) = rates(nodes, &clients, arrivals(3.0, length)).await;
    arrivals(0.8, RECOVERY).await;
    let before = clients.counts();
    arrivals(0.8, RECOVERY).await;
    // The last requests have yet to succeed or fail.
    tokio::time::sleep(tests::arrivals::TIMEOUT).await;
    let retried = (clients.counts().retried - before.retried) as f64;
    let normal = 1.0 - retried / (0.8 * capacity * RECOVERY.as_secs_f64());
    let (efficiency, elections) = (overloaded / at_peak, terms(&nodes[0]) - terms_before);
    eprintln!("{case}: {:?}", clients.counts());

    let mut add = |what: &str, value, unit, goal| {
        report.add(&format!("{case}: {what}"), value, unit, goal);
    };
    add("capacity", capacity, "commits/s", Goal::None);
    add("goodput under overload", goodput, "commits/s", Goal::None);
    add("commits per CPU-second, to the peak's", efficiency, "", Goal::AtLeast(LEAST_EFFICIENCY));
    add("elections", elections as f64, "", Goal::AtMost(0.0));
    add("requests without a retry, from 5 s after", normal, "", Goal::AtLeast(LEAST_NORMAL));
    efficiency >= LEAST_EFFICIENCY && elections == 0 && normal >= LEAST_NORMAL
}
