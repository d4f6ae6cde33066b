//! Measures the CPU cost per commit with 1, 2 and 4 adjudicator shards, on disjoint one-row
//! updates.
//!
//! A small machine cannot show that throughput scales, but it can show the precondition: one
//! CPU-second must give about as many commits with four shards as with one.
//!
//! More clients give larger batches, which lower the cost per commit. The benchmark therefore runs
//! two loads: one fixes the number of clients per shard, and the other fixes their total. Every
//! client has its own rows, all on one shard. Each round runs all cases, in the reverse order of
//! the previous round. Ratios compare cases of the same round.

use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tests::Server;

use super::Result;
use super::nodes::{Cluster, Connectivity, ZONES};
use super::report::{Goal, Report};
use super::table::{Operation, STRIPE_KEYS, Table};

const SHARDS_MAX: i64 = 4;
const SHARDS: [i64; 3] = [1, 2, SHARDS_MAX];
const KEYS_PER_CLIENT: i64 = 32;
/// The maximum number of clients per shard. One benchmark case puts `SHARDS_MAX` times this many
/// clients on a single shard. All their keys must fit into one stripe, a block of adjacent keys
/// that belongs to one shard.
const CLIENTS_MAX: i64 = STRIPE_KEYS / KEYS_PER_CLIENT / SHARDS_MAX;
const TICKS_PER_SECOND: f64 = 100.0;
const WARM_UP: Duration = Duration::from_millis(300);

#[derive(clap::Args)]
pub struct Options {
    /// Rounds per case.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Length of one run.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Clients per shard; the constant-load cases use four times this number in total.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(i64).range(1..=CLIENTS_MAX))]
    clients: i64,
    /// Use three nodes instead of one, and sum their CPU time.
    #[arg(long)]
    replicated: bool,
}

/// One benchmark configuration (a number of shards and of clients), with the figures measured in
/// each round.
#[derive(Default)]
struct Case {
    shards: i64,
    clients: i64,
    per_second: Vec<f64>,
    per_processor_second: Vec<f64>,
}

pub async fn run(options: &Options, folder: &Path) -> Result<Report> {
    let case = |shards, clients| Case { shards, clients, ..Case::default() };
    let mut loads = [
        ("same clients per shard", SHARDS.map(|shards| case(shards, options.clients * shards))),
        ("same clients in all", SHARDS.map(|shards| case(shards, options.clients * SHARDS_MAX))),
    ];
    for round in 1..=options.rounds {
        eprintln!("round {round} of {}", options.rounds);
        let mut order = [0, 1, 2];
        if round % 2 == 0 {
            order.reverse();
        }
        for index in order {
            let cases = loads.each_mut().map(|(_, cases)| &mut cases[index]);
            on_new_cluster(cases, options, folder).await?;
        }
    }
    let mut report = Report::new(format!(
        "Disjoint one-row updates on {}; medians of {} alternating rounds of {} s.",
        if options.replicated { "three nodes" } else { "one node" },
        options.rounds,
        options.seconds
    ));
    for (load, cases) in &loads {
        for case in cases {
            let what = format!("shards {}, clients {}", case.shards, case.clients);
            report.add_median(&what, &case.per_second, "commits/s", Goal::None);
            report.add_median(&what, &case.per_processor_second, "commits/CPU-s", Goal::None);
        }
        let [one, _, four] = cases.each_ref().map(|case| &case.per_processor_second);
        let ratios: Vec<f64> = four.iter().zip(one).map(|(four, one)| four / one).collect();
        let what = format!("{load}: work per core, 4 shards to 1");
        report.add_median(&what, &ratios, "", Goal::AtLeast(0.8));
    }
    Ok(report)
}

/// Runs the cases for one number of shards. They get a new cluster, so that background work left
/// over from other cases does not affect the measurement.
async fn on_new_cluster(cases: [&mut Case; 2], options: &Options, folder: &Path) -> Result<()> {
    let specs = if options.replicated { &ZONES[..] } else { &ZONES[..1] };
    let founding = ["--adjudicators", &cases[0].shards.to_string()];
    let cluster = Cluster::start(specs, Connectivity::Direct, &founding, folder)?;
    let stripes = Table::create(&cluster.nodes[0], "t", None).await?.stripes(&cluster).await?;
    for case in cases {
        case.measure(&cluster, &stripes, Duration::from_secs(options.seconds)).await?;
    }
    Ok(())
}

impl Case {
    async fn measure(
        &mut self,
        cluster: &Cluster,
        stripes: &[i64],
        length: Duration,
    ) -> Result<()> {
        let mut clients = Vec::new();
        for (number, stripe) in (0..self.clients).zip(stripes.iter().cycle()) {
            let first = stripe + number * KEYS_PER_CLIENT;
            let keys = first..first + KEYS_PER_CLIENT;
            let table = Table::open(&cluster.nodes[0], "t").await?;
            table.fill(keys.clone()).await?;
            clients.push((table, keys));
        }
        let write = |length| {
            try_join_all(clients.iter().map(move |(table, keys)| {
                table.repeat(Operation::Update, keys.clone(), Duration::ZERO, length)
            }))
        };
        write(WARM_UP).await?;
        let ticks = || cluster.nodes.iter().map(Server::cpu_ticks).sum::<u64>();
        let (begun, before) = (Instant::now(), ticks());
        let commits = write(length).await?.iter().map(Vec::len).sum::<usize>() as f64;
        let per_second = commits / begun.elapsed().as_secs_f64();
        let work = commits * TICKS_PER_SECOND / (ticks() - before) as f64;
        let Case { shards, clients, .. } = self;
        eprintln!("shards {shards}, clients {clients}: {per_second:.0}/s, {work:.0}/CPU-s");
        self.per_second.push(per_second);
        self.per_processor_second.push(work);
        Ok(())
    }
}
