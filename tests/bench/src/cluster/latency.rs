//! Measures one client's commit and read latency across zones and regions.
//!
//! The report includes the cost of an fsync and of the network [round trips](super::round_trip),
//! measured in the same run. Reads are measured on rows that are being written at the same time,
//! with a pause between reads. Without the pause, thousands of fast reads would fit between two
//! slow ones, and the median would not reflect the slow reads.
//!
//! The regions have no time daemon, and the clock of the leading one is the reference. Reads are then local
//! everywhere. A commit takes one round trip if that region both runs and decides it, and otherwise two.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use futures::future::try_join_all;
use tests::Server;
use tests::wait::poll;

use super::Result;
use super::nodes::{
    Cluster, Connectivity, REGION_ROUND_TRIP, REGIONS, THREE_REGIONS, WITNESS_ROUND_TRIP,
    ZONE_ROUND_TRIP, ZONES, set_option,
};
use super::report::{Goal, Report, median};
use super::round_trip::round_trip_millis;
use super::table::{ANSWER_LIMIT, Operation, Table};
use crate::disk::fsync_millis;

const KEYS: Range<i64> = 0..1_000;
const READ_PAUSE: Duration = Duration::from_millis(10);
/// Operations run unmeasured for this long first, so that the nodes can adapt to where clients read
/// and write.
const WARM_UP: Duration = Duration::from_secs(1);
/// The regions of the first two nodes. Each is the home region of a table with the same name.
const HOMES: [&str; 2] = [REGIONS[0].region, REGIONS[1].region];
/// The cases to measure: the index of the client's region, the index of the table's home region,
/// and the label for that combination.
const CASES: [(usize, usize, &str); 4] =
    [(0, 0, "home"), (0, 1, "foreign"), (1, 1, "home"), (1, 0, "foreign")];
/// The part of a round trip that a commit may take for its own work and the next closed timestamp.
const COMMIT_ALLOWANCE: f64 = 0.2;
/// The reference clock's bound is below this, and a measured one between regions is above.
const REFERENCE_BOUND_MILLIS: f64 = 5.0;

#[derive(clap::Args)]
pub struct Options {
    /// Rounds, each on new clusters.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Duration of each measurement.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Parts to measure.
    #[arg(long, value_delimiter = ',', default_value = "zones,regions")]
    only: Vec<Part>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Part {
    /// Three zones of one region.
    Zones,
    /// Three equidistant regions with default options.
    ThreeRegions,
    /// Two home regions and a witness.
    Regions,
}

pub async fn run(options: &Options, folder: &Path) -> Result<Report> {
    let length = Duration::from_secs(options.seconds);
    let mut report = Report::new(format!(
        "Medians of {} rounds of {} s; one client, one row, prepared statements. The witness is {WITNESS_ROUND_TRIP:?} away.",
        options.rounds, options.seconds
    ));
    for _ in 0..options.rounds {
        let fsyncs = fsync_millis(folder)?;
        report.add_median("write + fdatasync", &fsyncs, "ms", Goal::None);
        for part in &options.only {
            match part {
                Part::Zones => zones(&mut report, median(&fsyncs), length, folder).await?,
                Part::ThreeRegions => three_regions(&mut report, length, folder).await?,
                Part::Regions => regions(&mut report, length, folder).await?,
            }
        }
    }
    Ok(report.merge_rounds())
}

async fn round_trip(report: &mut Report, injected: Duration) -> Result<f64> {
    let millis = round_trip_millis(injected).await?;
    report.add(&format!("round trip, {injected:?} injected"), millis, "ms", Goal::None);
    Ok(millis)
}

async fn sample(
    node: &Server,
    table: &str,
    operation: Operation,
    keys: Range<i64>,
    length: Duration,
) -> Result<Vec<f64>> {
    let table = Table::open(node, table).await?;
    let pause = if matches!(operation, Operation::Read) { READ_PAUSE } else { Duration::ZERO };
    table.repeat(operation, keys.clone(), pause, WARM_UP).await?;
    table.repeat(operation, keys, pause, length).await
}

async fn zones(report: &mut Report, fsync: f64, length: Duration, folder: &Path) -> Result<()> {
    let goal = Goal::AtMost(fsync + 2.0 * round_trip(report, ZONE_ROUND_TRIP).await? + 1.0);
    let cluster = Cluster::start(&ZONES, Connectivity::Delayed, &[], folder)?;
    let table = Table::create(&cluster.nodes[0], "t", None).await?;
    let first = table.stripes(&cluster).await?[0];
    let keys = first..first + KEYS.end;
    table.fill(keys.clone()).await?;
    for (offset, place) in ["the leader's node", "another node"].into_iter().enumerate() {
        let leader = cluster.stable_leaders().await?[0];
        let node = &cluster.nodes[(leader + offset) % ZONES.len()];
        let millis = sample(node, "t", Operation::Commit, keys.clone(), length).await?;
        report.add_median(&format!("zones, {place}: COMMIT"), &millis, "ms", goal);
        let millis = sample(node, "t", Operation::Update, keys.clone(), length).await?;
        report.add_median(&format!("zones, {place}: autocommit UPDATE"), &millis, "ms", Goal::None);
    }
    Ok(())
}

async fn three_regions(report: &mut Report, length: Duration, folder: &Path) -> Result<()> {
    let cluster = Cluster::start(&THREE_REGIONS, Connectivity::Delayed, &[], folder)?;
    Table::create(&cluster.nodes[0], "t", None).await?.fill(KEYS).await?;
    let leaders = cluster.stable_leaders().await?;
    let far = (0..THREE_REGIONS.len()).find(|node| !leaders.contains(node));
    let far = far.ok_or("every region leads a shard")?;
    await_reference(&cluster, leaders[0])?;
    let sample =
        |node: usize, operation| sample(&cluster.nodes[node], "t", operation, KEYS, length);
    let (commits, reads) =
        tokio::try_join!(sample(leaders[0], Operation::Commit), sample(far, Operation::Read))?;
    let far_commits = sample(far, Operation::Commit).await?;
    for (what, millis) in [
        ("leading region: COMMIT", commits),
        ("far region: read of the rows that these commits write", reads),
        ("far region: COMMIT", far_commits),
    ] {
        report.add_median(&format!("three regions, {what}"), &millis, "ms", Goal::None);
    }
    Ok(())
}

async fn regions(report: &mut Report, length: Duration, folder: &Path) -> Result<()> {
    let trip = round_trip(report, REGION_ROUND_TRIP).await?;
    let single = reads_of_single_node(length, folder).await?;
    report.add_median("single node: read", &single, "ms", Goal::None);
    let read_goal = Goal::AtMost(median(&single) + 1.0);

    let commit_goal = |region: usize, home: usize| {
        let trips = if (region, home) == (0, 0) { 1.0 } else { 2.0 };
        Goal::AtMost((trips + COMMIT_ALLOWANCE) * trip)
    };

    let cluster = with_homes(folder).await?;
    let sample = |region: usize, home: usize, operation| {
        sample(&cluster.nodes[region], HOMES[home], operation, KEYS, length)
    };
    for (region, home, kind) in CASES {
        let what = format!("{}, {kind} keys", HOMES[region]);
        let goal = commit_goal(region, home);
        let millis = sample(region, home, Operation::Commit).await?;
        report.add_median(&format!("{what}: COMMIT"), &millis, "ms", goal);
        let trips = median(&millis) / trip;
        report.add(&format!("{what}: COMMIT in round trips"), trips, "", Goal::None);
    }
    let readers = || CASES.map(|(region, home, _)| sample(region, home, Operation::Read));
    for ((region, _, kind), millis) in CASES.into_iter().zip(try_join_all(readers()).await?) {
        let what = format!("{}, {kind} keys: read without writers", HOMES[region]);
        report.add_median(&what, &millis, "ms", read_goal);
    }
    let writers = [0, 1].map(|region| sample(region, region, Operation::Commit));
    let (reads, commits) = tokio::try_join!(try_join_all(readers()), try_join_all(writers))?;
    for ((region, _, kind), millis) in CASES.into_iter().zip(reads) {
        let what = format!("{}, {kind} keys: read beside writers in both regions", HOMES[region]);
        report.add_median(&what, &millis, "ms", read_goal);
    }
    for (region, millis) in commits.into_iter().enumerate() {
        let what = format!("{}, home keys: COMMIT of these writers", HOMES[region]);
        report.add_median(&what, &millis, "ms", commit_goal(region, region));
    }
    Ok(())
}

async fn reads_of_single_node(length: Duration, folder: &Path) -> Result<Vec<f64>> {
    let single = Cluster::start(&ZONES[..1], Connectivity::Direct, &[], folder)?;
    Table::create(&single.nodes[0], "t", None).await?.fill(KEYS).await?;
    sample(&single.nodes[0], "t", Operation::Read, KEYS, length).await
}

/// Starts a cluster with nodes in two regions and a witness. Each of the two regions is the home
/// region of one table, and so leads that table's journal. The first also leads the other journals.
async fn with_homes(folder: &Path) -> Result<Cluster> {
    let founding = ["--home-regions", &HOMES.join(",")];
    let cluster = Cluster::start(&REGIONS, Connectivity::Delayed, &founding, folder)?;
    set_option(&cluster.nodes[0], "--leader-region", HOMES[0])?;
    // Wait until nodes 1 and 2 each lead the shard of their home region. Those shards come last in
    // the list.
    let at_home = || tests::forming::leaders(&cluster.nodes[0]).ends_with(&[1, 2]).then_some(());
    poll(ANSWER_LIMIT, at_home).ok_or("the journals are not led from their homes")?;
    cluster.stable_leaders().await?;
    for home in HOMES {
        Table::create(&cluster.nodes[0], home, Some(home)).await?.fill(KEYS).await?;
    }
    await_reference(&cluster, 0)?;
    Ok(cluster)
}

/// Waits until the clock of the node with this index is the reference.
fn await_reference(cluster: &Cluster, node: usize) -> Result<()> {
    let is_reference = || {
        let status = tests::forming::status(&cluster.nodes[node]);
        let bound = status["nodes"][node]["clock_bound_ms"].as_f64();
        bound.filter(|millis| *millis < REFERENCE_BOUND_MILLIS).map(drop)
    };
    Ok(poll(ANSWER_LIMIT, is_reference).ok_or("the leading region's clock is not the reference")?)
}
