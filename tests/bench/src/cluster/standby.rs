//! A standby at 80 ms from its primary: commit latency, lag under load, switchover and failover.
//!
//! | figure | method |
//! | --- | --- |
//! | commit latency | one client's updates on the primary, first without the standby and then with it |
//! | lag | under a paced load, from the acknowledgement of a probe's write until a reader on the standby sees it |
//! | write gap | the longest time between two acknowledged inserts of a client of `quorate endpoint` |
//! | failover | the write gap across `kill -9` of the primary and an immediate `quorate cluster failover` |
//!
//! Each cluster is one node. After a switchover every acknowledged row must exist; after a
//! failover the missing ones are counted.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tests::connect::try_connect;
use tests::endpoint::Endpoint;
use tests::network::Network;
use tests::wait::poll_async;
use tests::{Server, command, forming};
use tokio::time::{interval, sleep};
use tokio_postgres::{Client, Config, NoTls};

use super::Result;
use super::report::{Goal, Report, quantile};
use super::table::{ANSWER_LIMIT, Operation, Table, bounded};

const ROUND_TRIP: Duration = Duration::from_millis(80);
const LOAD_CLIENTS: u32 = 20;
const LATENCY_LENGTH: Duration = Duration::from_secs(2);
const PROBE_PAUSE: Duration = Duration::from_millis(20);
const RETRY: Duration = Duration::from_millis(5);
/// The number of writes that must be acknowledged before and after each switchover or failover.
const WRITES_AROUND: usize = 20;

#[derive(clap::Args)]
pub struct Options {
    /// Commits per second while the lag is measured.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Duration of the load while the lag is measured.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    /// Rounds, each on new clusters and with one switchover and one failover.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    rounds: u32,
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}

/// Starts the node with index `own`, which reaches the other node through the relay.
fn start(network: &Network, own: usize, folder: &Path) -> Server {
    let other = network.places[1 - own];
    let (folder, node) = (Some(folder.to_owned()), Some(network.places[own].node));
    let options = tests::Options { folder, node, ..tests::Options::default() };
    let options = options.with(&["--reach", &format!("{}={}", other.node, other.advertised)]);
    Server::start(if own == 0 {
        options
    } else {
        options.with(&["--standby-of", &other.node.to_string()])
    })
}

pub async fn run(options: &Options, folder: &Path) -> Result<Report> {
    let mut report = Report::new(format!(
        "A primary and a standby of one node each, {} ms apart; medians of {} rounds with {} s of load.",
        ROUND_TRIP.as_millis(),
        options.rounds,
        options.seconds
    ));
    for _ in 0..options.rounds {
        round(&mut report, options, folder).await?;
    }
    Ok(report.merge_rounds())
}

async fn round(report: &mut Report, options: &Options, folder: &Path) -> Result<()> {
    let network = Network::start(2);
    network.links.set_base_latency(0, 1, ROUND_TRIP / 2);
    let primary = start(&network, 0, folder);
    let table = Table::create(&primary, "t", None).await?;
    table.fill(0..i64::from(LOAD_CLIENTS) + 2).await?;
    table.client.batch_execute("create table ledger (id bigint primary key)").await?;
    let latency = || table.repeat(Operation::Update, 1..2, RETRY, LATENCY_LENGTH);
    report.add_median("commit without a standby", &latency().await?, "ms", Goal::None);
    let mut nodes = [primary, start(&network, 1, folder)];
    report.add_median("commit with a standby", &latency().await?, "ms", Goal::None);

    let (lags, rate) = lag(&nodes, options).await?;
    if quantile(&lags, 0.5) < millis(ROUND_TRIP) / 4.0 {
        return Err("the stream does not pass through the relay".into());
    }
    report.add("load", rate, "commits/s", Goal::AtLeast(f64::from(options.rate) * 0.99));
    report.add_median("lag", &lags, "ms", Goal::AtMost(1_000.0));

    let endpoint = Endpoint::start(&nodes[0]);
    let writer =
        Writer { address: endpoint.writer(), next: Cell::new(0), acknowledged: RefCell::default() };
    for (name, goal, is_failover) in [("switchover", 2_000.0, false), ("failover", 5_000.0, true)] {
        let (gap, lost) = swap_roles(&mut nodes, &writer, is_failover).await?;
        if lost > 0.0 && !is_failover {
            return Err("a switchover lost acknowledged writes".into());
        }
        report.add(&format!("{name}: write gap"), gap, "ms", Goal::AtMost(goal));
        report.add(&format!("{name}: period of lost writes"), lost, "ms", Goal::None);
    }
    follows(&nodes[1]).await
}

/// Measures the standby's replication lag under load. Returns the lag samples in milliseconds, and
/// the write rate that the load reached.
async fn lag([primary, standby]: &[Server; 2], options: &Options) -> Result<(Vec<f64>, f64)> {
    let length = Duration::from_secs(options.seconds);
    let clients = try_join_all((0..=LOAD_CLIENTS).map(|_| try_connect(primary))).await?;
    let (reader, begun) = (try_connect(standby).await?, Instant::now());
    // Row 0 is written only by the client that measures the lag, and its `n` counts that client's
    // writes.
    let write = async |client: &Client, key: i64, period: Duration| -> Result<Vec<Instant>> {
        let update = client.prepare("update t set n = n + 1 where id = $1").await?;
        sleep(period * key as u32 / LOAD_CLIENTS).await;
        let (mut ticks, mut acknowledged) = (interval(period), Vec::new());
        while begun.elapsed() < length {
            ticks.tick().await;
            client.execute(&update, &[&key]).await?;
            acknowledged.push(Instant::now());
        }
        Ok(acknowledged)
    };
    let period = Duration::from_secs(LOAD_CLIENTS.into()) / options.rate;
    let load =
        try_join_all((1..).zip(&clients[1..]).map(|(key, client)| write(client, key, period)));
    let total = Cell::new(usize::MAX);
    let probe = async {
        write(&clients[0], 0, PROBE_PAUSE)
            .await
            .inspect(|acknowledged| total.set(acknowledged.len()))
    };
    let watch = async {
        let (read, mut seen) = (reader.prepare("select n from t where id = 0").await?, Vec::new());
        while seen.len() < total.get() {
            let count: i32 = reader.query_one(&read, &[]).await?.get(0);
            seen.resize(usize::try_from(count)?, Instant::now());
            sleep(RETRY).await;
        }
        Result::Ok(seen)
    };
    let (load, written, seen) =
        bounded(length, async { tokio::try_join!(load, probe, watch) }).await?;
    let lags = seen
        .iter()
        .zip(written)
        .map(|(seen, written)| millis(seen.saturating_duration_since(written)));
    Ok((lags.collect(), load.iter().map(Vec::len).sum::<usize>() as f64 / length.as_secs_f64()))
}

/// Inserts numbered rows through the endpoint, and reconnects after any error.
struct Writer {
    address: SocketAddr,
    next: Cell<i64>,
    acknowledged: RefCell<Vec<(i64, Instant)>>,
}

impl Writer {
    async fn write(&self) -> std::result::Result<std::convert::Infallible, tokio_postgres::Error> {
        let mut config = Config::new();
        config
            .hostaddr(self.address.ip())
            .port(self.address.port())
            .user("admin")
            .dbname("postgres");
        let (client, connection) = config.connect(NoTls).await?;
        tokio::spawn(connection);
        loop {
            let id = self.next.replace(self.next.get() + 1);
            client.batch_execute(&format!("insert into ledger values ({id})")).await?;
            self.acknowledged.borrow_mut().push((id, Instant::now()));
            sleep(RETRY).await;
        }
    }

    async fn run(&self) -> ! {
        loop {
            let Err(_) = self.write().await;
            sleep(RETRY).await;
        }
    }

    async fn progress(&self) {
        let wanted = self.acknowledged.borrow().len() + WRITES_AROUND;
        while self.acknowledged.borrow().len() < wanted {
            sleep(RETRY).await;
        }
    }
}

async fn follows(standby: &Server) -> Result<()> {
    let has_caught_up = || {
        let status = &forming::status(standby)["replication"];
        let is_near = status["lag_seconds"].as_f64().is_some_and(|lag| lag < 1.0);
        std::future::ready((status["role"] == "standby" && is_near).then_some(()))
    };
    let waited = poll_async(ANSWER_LIMIT, has_caught_up).await;
    waited.ok_or_else(|| format!("the standby does not follow:\n{}", standby.log()).into())
}

/// Promotes `nodes[1]` by a switchover or a failover, and swaps the two nodes. Returns two
/// durations in milliseconds: the longest gap between acknowledged writes, and the length of the
/// period in which acknowledged writes were lost.
async fn swap_roles(
    nodes: &mut [Server; 2],
    writer: &Writer,
    is_failover: bool,
) -> Result<(f64, f64)> {
    follows(&nodes[1]).await?;
    let promote = async {
        writer.progress().await;
        let mut arguments = &["cluster", "switchover"][..];
        if is_failover {
            nodes[0].kill();
            arguments = &["cluster", "failover", "--allow-data-loss"];
        }
        let directory = nodes[1].data_directory();
        let finished =
            tokio::task::spawn_blocking(move || command::run(&directory, arguments)).await?;
        if finished.code != Some(0) {
            return Err(finished.stderr.into());
        }
        writer.progress().await;
        Ok(())
    };
    tokio::select! {
        promoted = bounded(ANSWER_LIMIT, promote) => promoted?,
        never = writer.run() => match never {},
    }
    nodes.swap(0, 1);
    let acknowledged = writer.acknowledged.take();
    let rows =
        try_connect(&nodes[0]).await?.query("select id from ledger order by id", &[]).await?;
    let present: Vec<i64> = rows.iter().map(|row| row.get(0)).collect();
    let is_lost = |(id, _): &(i64, Instant)| present.binary_search(id).is_err();
    let lost = match (acknowledged.iter().position(is_lost), acknowledged.iter().rposition(is_lost))
    {
        // Measure the time window of lost writes, from the last write that survived to the last
        // write that was lost.
        (Some(first), Some(last)) => {
            (acknowledged[last].1 - acknowledged[first.saturating_sub(1)].1).max(RETRY)
        }
        _ => Duration::ZERO,
    };
    if is_failover {
        nodes[1].restart();
    }
    let gap = acknowledged.windows(2).map(|pair| pair[1].1 - pair[0].1).max().unwrap_or_default();
    Ok((millis(gap), millis(lost)))
}
