//! `cargo xtask soak`: whether a cluster is the same after a long time as after a short one.
//!
//! The [`application`] keeps a constant amount of data and runs at a fixed rate, so a resource that
//! keeps growing is a leak. The run has six periods. In the first, caches fill and everything that
//! expires reaches its steady amount: the timers are shortened so that a day is two fifths of a
//! period. [`usage`] compares the last period with the second.
//!
//! The nodes have small caches, and a small memory limit, which also sizes the plan cache and the
//! conflict history. One node runs its query processor in a process of its own.
//!
//! The event log is the exception: it would reach its limit only after thousands of migrations. So the
//! files may grow by the size of its new events.

mod application;
mod usage;

use std::path::{Path, PathBuf};
use std::time::Duration;

use tests::connect::try_connect;
use tests::{Server, command, copies, forming};
use tokio::time::{Instant, sleep_until};

use self::application::Application;
use self::usage::{PERIODS, Period, Sample};
use crate::cluster::{Result, interrupted};
use crate::disk::temporary_folder;

const DAY: Duration = Duration::from_hours(24);
const WAL_FILL_MIB: usize = 48;
const SAMPLES_PER_PERIOD: u32 = 120;

#[derive(clap::Args)]
pub struct Options {
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: u64,
    /// Requests per second.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Directory for node data; must be on a real disk.
    #[arg(long)]
    folder: Option<PathBuf>,
}

pub fn run(options: &Options) -> std::result::Result<(), String> {
    let folder = temporary_folder(options.folder.as_deref())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = runtime.map_err(|error| format!("the runtime: {error}"))?.block_on(async {
        tokio::select! {
            biased;
            result = interrupted() => result,
            result = soak(options, folder.path()) => result,
        }
    });
    outcome.map_err(|error| error.to_string())
}

async fn soak(options: &Options, folder: &Path) -> Result<()> {
    let period = Duration::from_secs(options.minutes * 60) / PERIODS;
    let archive = folder.join("archive");
    let nodes = start_nodes(folder, period * 2 / 5);
    fill_wal(&nodes[0]).await?;
    start_backup(&nodes[0], &archive)?;
    let application = Application::create(&nodes).await?;
    let periods = tokio::select! {
        failure = application.run(options.rate) => return Err(failure),
        periods = async {
            let periods = measure(&nodes, &archive, &application, period).await;
            application.pause().await?;
            periods
        } => periods?,
    };
    application.verify().await?;
    let restored = copies::restore_latest(&nodes[0], &archive).await?;
    copies::compare(&nodes[0], &restored, "the restored backup").await?;
    println!("{}", usage::judge(&periods)?);
    Ok(())
}

/// Starts three nodes on which a day lasts for `day`.
fn start_nodes(folder: &Path, day: Duration) -> Vec<Server> {
    let seconds = |time: Duration| format!("{}s", time.as_secs().max(1));
    let common = tests::Options { folder: Some(folder.to_owned()), ..tests::Options::default() };
    let common = forming::stall_tolerant(common).with(&[
        &format!("--shorten-timers={}", DAY.as_secs() / day.as_secs()),
        &format!("--version-retention={}", seconds((day / 4).max(Duration::from_secs(10)))),
        &format!("--scrub-interval={}", seconds(day / 4)),
        &format!("--qp-max-age={}", seconds(day / 8)),
        "--max-memory=256MiB",
        "--cache=16MiB",
    ]);
    let isolated = common.clone().with(&["--qp-isolation=process"]);
    forming::nodes_of(vec![common.clone(), common, isolated], None)
}

/// A new WAL is small, and grows once to its steady size: a segment in use and a spare one. This
/// writes enough to make that happen before the measurement.
async fn fill_wal(node: &Server) -> Result<()> {
    let client = try_connect(node).await?;
    client.batch_execute("CREATE TABLE filler (id int PRIMARY KEY, content bytea)").await?;
    for _ in 0..WAL_FILL_MIB * 4 {
        let content = Vec::from_iter(rand::random_iter::<u8>().take(256 << 10));
        let put = "INSERT INTO filler VALUES (1, $1) ON CONFLICT (id) DO UPDATE SET content = $1";
        client.execute(put, &[&content]).await?;
    }
    Ok(client.batch_execute("DROP TABLE filler").await?)
}

fn start_backup(node: &Server, archive: &Path) -> Result<()> {
    let archive = format!("--archive={}", archive.display());
    let arguments = ["cluster", "set", &archive, "--archive-retention=1d"];
    let finished = command::run(&node.data_directory(), &arguments);
    if finished.code == Some(0) { Ok(()) } else { Err(format!("{finished:?}").into()) }
}

/// Samples the nodes for all periods, and prints a row for each.
async fn measure(
    nodes: &[Server],
    archive: &Path,
    application: &Application<'_>,
    period: Duration,
) -> Result<Vec<Period>> {
    println!("{}", usage::heading());
    let sample = || Sample::take(nodes, archive, application.transactions());
    let (start, mut periods) = (Instant::now(), Vec::new());
    for number in 0..PERIODS {
        let mut samples = vec![sample()?];
        for step in 1..=SAMPLES_PER_PERIOD {
            sleep_until(start + period * number + period * step / SAMPLES_PER_PERIOD).await;
            samples.push(sample()?);
        }
        let measured = Period::of(&samples, nodes.len(), application.event_bytes().await?);
        println!("{}", measured.row(period * (number + 1)));
        periods.push(measured);
    }
    Ok(periods)
}
