//! Creates, loads and drops the tables.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use rand::SeedableRng;
use rand::rngs::StdRng;
use shell::connection::{Session, open};
use tokio_postgres::error::SqlState;

use crate::error::{BenchError, while_doing};
use crate::options::BenchOptions;
use crate::sites::Sites;
use crate::workload::Workload;

/// The rows per INSERT. Each INSERT is one transaction, well below the size limit.
const BATCH_ROWS: u64 = 500;
/// The approximate maximum size of the values in one INSERT.
const BATCH_BYTES: u64 = 500_000;
const LOADERS: usize = 4;
const MAXIMUM_TRIES: u32 = 20;

async fn session(options: &BenchOptions) -> Result<Session, BenchError> {
    Ok(open(&options.connect_options(), 0, |_| {}).await?)
}

/// Runs a statement, and retries it after serialization failures.
async fn execute(session: &Session, text: &str, doing: &'static str) -> Result<(), BenchError> {
    let mut tries = 1;
    while let Err(error) = session.client.batch_execute(text).await {
        pause_after_conflict(error, &mut tries, doing).await?;
    }
    Ok(())
}

/// Sleeps before a retry if `error` is a serialization failure and tries remain. Any other error is
/// returned without a retry, because the statement may have committed.
pub(crate) async fn pause_after_conflict(
    error: tokio_postgres::Error,
    tries: &mut u32,
    doing: &'static str,
) -> Result<(), BenchError> {
    let is_conflict = error.code() == Some(&SqlState::T_R_SERIALIZATION_FAILURE);
    if !is_conflict || *tries >= MAXIMUM_TRIES {
        return Err(while_doing(doing)(error));
    }
    tokio::time::sleep(Duration::from_millis(10 * u64::from(*tries))).await;
    *tries += 1;
    Ok(())
}

pub(crate) async fn clean_up(
    options: &BenchOptions,
    workload: &Workload,
) -> Result<(), BenchError> {
    let session = session(options).await?;
    for table in workload.tables() {
        execute(&session, &format!("drop table if exists {table}"), "dropping tables").await?;
    }
    Ok(())
}

pub(crate) async fn initialize(
    options: &BenchOptions,
    sites: &Sites,
    workload: &Workload,
) -> Result<(), BenchError> {
    clean_up(options, workload).await?;
    let session = session(options).await?;
    let definitions = match workload {
        Workload::Regions(_) => {
            crate::regions::definitions(&session.client, &sites.regions).await?
        }
        _ => workload.definitions().iter().map(|text| (*text).to_owned()).collect(),
    };
    for definition in &definitions {
        execute(&session, definition, "creating tables").await?;
    }
    if matches!(workload, Workload::Counter(_)) && sites.is_quorate {
        for definition in crate::counter::DELTA_DEFINITIONS {
            execute(&session, definition, "creating tables").await?;
        }
    }
    if let Workload::Tpcb(tpcb) = workload {
        for statement in tpcb.small_inserts() {
            execute(&session, &statement, "loading").await?;
        }
    }
    let total = match workload {
        Workload::Kv(kv) => kv.keys,
        Workload::Bank(bank) => bank.accounts,
        Workload::Tpcb(tpcb) => tpcb.account_count(),
        Workload::Tpcc(tpcc) => crate::tpcc::load::row_count(*tpcc),
        // The counter workload has no rows to load, because its two rows are inserted when its
        // tables are created.
        Workload::Counter(_) => 0,
        Workload::Regions(regions) => regions.row_count(),
        Workload::App(app) => app.keys,
        Workload::Queue => options.keys,
    };
    let batch = match workload {
        Workload::Kv(_) => (BATCH_BYTES / (options.value_size as u64 + 16)).clamp(1, BATCH_ROWS),
        _ => BATCH_ROWS,
    };
    let progress = if options.quiet { ProgressBar::hidden() } else { ProgressBar::new(total) };
    if let Ok(style) = ProgressStyle::with_template("loading {bar:30} {pos}/{len} rows, {eta}") {
        progress.set_style(style);
    }
    if let Workload::Tpcc(tpcc) = workload {
        crate::tpcc::load::fill(options, *tpcc, &progress).await?;
        progress.finish_and_clear();
        return Ok(());
    }
    let next = Arc::new(AtomicU64::new(0));
    let mut loaders = tokio::task::JoinSet::new();
    for loader in 0..LOADERS {
        let (options, workload) = (options.clone(), workload.clone());
        let (next, progress) = (next.clone(), progress.clone());
        loaders.spawn(async move {
            let session = open(&options.connect_options(), loader, |_| {}).await?;
            let mut random = StdRng::seed_from_u64(loader as u64);
            loop {
                let from = next.fetch_add(batch, Ordering::Relaxed);
                if from >= total {
                    return Ok::<(), BenchError>(());
                }
                let to = total.min(from + batch);
                let statement = match &workload {
                    Workload::Kv(kv) => kv.insert(from, to, &mut random),
                    Workload::Bank(bank) => bank.insert(from, to),
                    Workload::Tpcb(tpcb) => tpcb.insert(from, to),
                    Workload::Regions(regions) => regions.insert(from, to),
                    Workload::App(_) => crate::app::insert(from, to),
                    Workload::Queue => crate::queue::insert(to - from),
                    Workload::Tpcc(_) | Workload::Counter(_) => return Ok(()),
                };
                execute(&session, &statement, "loading").await?;
                progress.inc(to - from);
            }
        });
    }
    while let Some(outcome) = loaders.join_next().await {
        outcome.map_err(|error| BenchError::Task(error.to_string()))??;
    }
    progress.finish_and_clear();
    Ok(())
}
