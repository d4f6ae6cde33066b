//! Measures the downtime after the leading node, zone or region fails.
//!
//! ```text
//!  stable leaders ── writers on all nodes ──┬── kill ── clients of one survivor try ── verify ── restart
//!                                           └── the clock starts before the signal is sent
//! ```
//!
//! The timed clients connect in advance and start once the victims are dead. There is one writer
//! for each shard that the victims led, because writes to other shards need no failover. The reader
//! queries the last acknowledged row. Its first read may still be covered by the old leader's
//! closed timestamp, so it continues until all shards accept writes, and records its longest wait.
//! After each round the survivor must have every acknowledged row, and at the end all nodes must.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use ::tests::Server;
use futures::future::{join_all, try_join_all};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::process::{Pid, Signal, WaitOptions, waitpid};
use tokio::time::sleep;

use super::Result;
use super::nodes::{Cluster, Connectivity, REGIONS, ZONES};
use super::report::{Goal, Report, millis_since, quantile};
use super::table::{ANSWER_LIMIT, STRIPE_KEYS, STRIPES_TRIED, Table, bounded};

const SEED: u64 = 1;
const MEDIAN_GOAL: Goal = Goal::AtMost(1_000.0);
const WORST_GOAL: Goal = Goal::AtMost(3_000.0);
/// The pause before a client retries.
const RETRY: Duration = Duration::from_millis(5);
const LOAD_PAUSE: Duration = Duration::from_millis(20);
/// How long the load runs before the kill. It is random, so that kills are not in phase with
/// heartbeats.
const LOAD_MILLIS: Range<u64> = 300..600;
/// For six seconds, a restart can widen the clock bounds of the other regions.
const AFTER_RESTART: Duration = Duration::from_secs(8);
/// The maximum number of rounds. Each round needs a new key on each shard. The benchmark takes a
/// shard's keys from one block of `STRIPE_KEYS` consecutive keys, so the block's size limits the
/// rounds.
const ROUNDS_MAX: i64 = STRIPE_KEYS - 1;
/// The names of the figures that a round measures.
const FIGURES: [&str; 4] =
    ["first write", "a write on every lost shard", "first strong read", "longest wait of reads"];

#[derive(clap::Args)]
pub struct Options {
    /// Rounds per failure type.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(i64).range(1..=ROUNDS_MAX))]
    rounds: i64,
    /// Failure types to measure.
    #[arg(long, value_delimiter = ',', default_value = "node,zone,region,region-after-restart")]
    only: Vec<Loss>,
    /// SIGSTOP instead of SIGKILL: no connection is reset, as when a machine loses power.
    #[arg(long)]
    silent: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Loss {
    /// One of three nodes.
    Node,
    /// Two of six voters.
    Zone,
    /// One of two regions, with a witness in a third.
    Region,
    /// The same, but from the second round on, the region fails right after its restart.
    RegionAfterRestart,
}

pub async fn run(options: &Options, folder: &Path) -> Result<Report> {
    let (signal, signal_name) =
        if options.silent { (Signal::STOP, "SIGSTOP") } else { (Signal::KILL, "SIGKILL") };
    let mut report = Report::new(format!(
        "{} rounds each of {signal_name} for the leading node of three, the leading zone of six voters, the leading \
         region of two with a witness (30/60/60 ms); times on a survivor, under a light load of writes.",
        options.rounds
    ));
    let mut random = StdRng::seed_from_u64(SEED);
    for loss in &options.only {
        let (name, specs, connectivity) = match loss {
            Loss::Node => ("node", ZONES.to_vec(), Connectivity::Direct),
            Loss::Zone => ("zone", ZONES.repeat(2), Connectivity::Direct),
            Loss::Region => ("region", REGIONS.to_vec(), Connectivity::Delayed),
            Loss::RegionAfterRestart => {
                ("region after a restart", REGIONS.to_vec(), Connectivity::Delayed)
            }
        };
        let mut cluster = Cluster::start(&specs, connectivity, &[], folder)?;
        let stripes = Table::create(&cluster.nodes[0], "t", None).await?.stripes(&cluster).await?;
        let ledger = Ledger { acknowledged: RefCell::new(stripes.clone()) };
        let mut rounds = Vec::new();
        for number in 1..=options.rounds {
            if matches!(loss, Loss::Region) && number > 1 {
                sleep(AFTER_RESTART).await;
            }
            let keys: Vec<i64> = stripes.iter().map(|first| first + number).collect();
            let millis = round(&mut cluster, &ledger, &keys, signal, &mut random).await?;
            let shown = FIGURES.iter().zip(millis).map(|(what, ms)| format!("{what} {ms:.0} ms"));
            eprintln!("{name}, round {number}: {}", shown.collect::<Vec<_>>().join(", "));
            rounds.push(millis);
        }
        cluster.stable_leaders().await?;
        try_join_all(cluster.serving().map(|node| ledger.verify(node))).await?;
        for (index, what) in FIGURES.iter().enumerate() {
            let millis: Vec<f64> = rounds.iter().map(|round| round[index]).collect();
            report.add_median(&format!("{name}: {what}, median"), &millis, "ms", MEDIAN_GOAL);
            report.add(&format!("{name}: {what}, worst"), quantile(&millis, 1.0), "ms", WORST_GOAL);
        }
        let rows = ledger.acknowledged.borrow().len() as f64;
        report.add(&format!("{name}: acknowledged, none lost"), rows, "rows", Goal::None);
    }
    Ok(report)
}

/// Kills the SQL nodes in the zone of the first shard's leader, and later restarts them. Returns
/// the [`FIGURES`] in milliseconds. `keys` has one key per shard.
async fn round(
    cluster: &mut Cluster,
    ledger: &Ledger,
    keys: &[i64],
    signal: Signal,
    random: &mut StdRng,
) -> Result<[f64; 4]> {
    let leaders = cluster.stable_leaders().await?;
    let zone = |index: usize| (cluster.specs[index].region, cluster.specs[index].zone);
    let (victims, survivors): (Vec<usize>, Vec<usize>) = (0..cluster.nodes.len())
        .filter(|index| cluster.specs[*index].serves_sql())
        .partition(|index| zone(*index) == zone(leaders[0]));
    // Connect the timed clients to a random survivor, because a real client does not know which
    // node will lead next.
    let survivor = survivors[random.random_range(0..survivors.len())];
    let reader = Table::open(&cluster.nodes[survivor], "t").await?;
    let mut writers = Vec::new();
    for (key, _) in keys.iter().zip(&leaders).filter(|(_, leader)| victims.contains(leader)) {
        writers.push((Table::open(&cluster.nodes[survivor], "t").await?, *key));
    }
    let load = try_join_all(cluster.serving().map(|node| Table::open(node, "t"))).await?;
    let load = join_all(load.iter().map(|table| ledger.load(table, random.random())));
    let outage = async {
        sleep(Duration::from_millis(random.random_range(LOAD_MILLIS))).await;
        let stopped_at = Instant::now();
        stop_victims(&mut cluster.nodes, &victims, signal)?;
        bounded(RETRY, recovery(stopped_at, ledger, &writers, &reader)).await
    };
    let millis = tokio::select! {
        millis = outage => millis,
        _ = load => unreachable!("load has no end"),
    };
    let survivor = &cluster.nodes[survivor];
    let millis = millis.inspect_err(|_| eprintln!("the survivor's log:\n{}", survivor.log()))?;
    ledger.verify(survivor).await?;
    victims.iter().for_each(|victim| cluster.nodes[*victim].kill());
    victims.iter().for_each(|victim| cluster.nodes[*victim].restart());
    Ok(millis)
}

/// Signals all victims at once, and returns when none of them can respond.
fn stop_victims(nodes: &mut [Server], victims: &[usize], signal: Signal) -> Result<()> {
    victims.iter().for_each(|victim| nodes[*victim].signal(signal));
    for victim in victims {
        let node = &mut nodes[*victim];
        if signal == Signal::STOP {
            waitpid(Pid::from_raw(node.process_id().try_into()?), WaitOptions::UNTRACED)?;
        } else {
            node.kill();
        }
    }
    Ok(())
}

async fn recovery(
    stopped_at: Instant,
    ledger: &Ledger,
    writers: &[(Table, i64)],
    reader: &Table,
) -> Result<[f64; 4]> {
    let waiting = Cell::new(writers.len());
    let writes = try_join_all(writers.iter().map(async |(table, key)| {
        retried(|| ledger.write(table, *key)).await?;
        waiting.set(waiting.get() - 1);
        Result::Ok(millis_since(stopped_at))
    }));
    let reads = async {
        let (mut waits, mut since) = (Vec::new(), stopped_at);
        while waits.is_empty() || waiting.get() > 0 {
            let key = ledger.newest();
            if !retried(|| reader.has(key)).await? {
                return Err(format!("a strong read misses the acknowledged row {key}").into());
            }
            waits.push(millis_since(since));
            since = Instant::now();
            sleep(RETRY).await;
        }
        Ok(waits)
    };
    let (writes, waits) = tokio::try_join!(writes, reads)?;
    Ok([quantile(&writes, 0.0), quantile(&writes, 1.0), waits[0], quantile(&waits, 1.0)])
}

async fn retried<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    let begun = Instant::now();
    loop {
        match attempt().await {
            Err(_) if begun.elapsed() < ANSWER_LIMIT / 2 => sleep(RETRY).await,
            result => return result,
        }
    }
}

/// The keys of the rows whose inserts were acknowledged. These rows must never be lost.
struct Ledger {
    acknowledged: RefCell<Vec<i64>>,
}

impl Ledger {
    async fn write(&self, table: &Table, key: i64) -> Result<()> {
        table.fill(key..key + 1).await?;
        self.acknowledged.borrow_mut().push(key);
        Ok(())
    }

    fn newest(&self) -> i64 {
        *self.acknowledged.borrow().last().expect("the ledger starts with a row of each shard")
    }

    /// Inserts new rows on all shards until the future is dropped.
    async fn load(&self, table: &Table, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        loop {
            let key = random.random_range(STRIPES_TRIED * STRIPE_KEYS..i64::MAX);
            // A failed write is not acknowledged, so its row may or may not exist.
            let _ = self.write(table, key).await;
            sleep(LOAD_PAUSE).await;
        }
    }

    async fn verify(&self, node: &Server) -> Result<()> {
        let all = async || Ok(Table::open(node, "t").await?.client.query("table t", &[]).await?);
        let rows = bounded(RETRY, retried(all)).await?;
        self.expect_among(&rows.iter().map(|row| row.get("id")).collect())
    }

    fn expect_among(&self, found: &HashSet<i64>) -> Result<()> {
        let acknowledged = self.acknowledged.borrow();
        let lost: Vec<_> = acknowledged.iter().filter(|key| !found.contains(key)).collect();
        if lost.is_empty() { Ok(()) } else { Err(format!("acknowledged, lost: {lost:?}").into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_benchmark_allows_unacknowledged_rows_and_reports_lost_ones() {
        let ledger = Ledger { acknowledged: RefCell::new(vec![1, 2]) };
        assert!(ledger.expect_among(&HashSet::from([1, 2, 3])).is_ok());
        assert!(ledger.expect_among(&HashSet::from([1, 3])).is_err());
    }
}
