//! One measurement: connects the clients of all sites, runs them over the same period, checks the
//! workload's invariants, and reports each site's figures.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use indicatif::{ProgressBar, ProgressStyle};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::checks::{Checks, FINAL_TIMEOUT};
use crate::client::{Client, Connection, Run, SiteRun, lock};
use crate::error::{BenchError, while_doing};
use crate::options::BenchOptions;
use crate::report::{Measurement, Report};
use crate::schedule::Schedule;
use crate::sites::{Site, Sites};
use crate::survey::{self, Survey};
use crate::workload::Workload;

const CLIENTS_PER_DEFERRED_WORKER: usize = 8;
/// The capacity of each background worker's queue of TPC-C deliveries. Clients block while the
/// queue is full.
const DEFERRED_PER_WORKER: usize = 16;

/// `mode` is the value for `quorate.concurrency`, or `None` for the server's default.
pub(crate) async fn drive(
    options: &BenchOptions,
    sites: &Sites,
    workload: &Workload,
    mode: Option<&'static str>,
) -> Result<Measurement, BenchError> {
    let connecting = sites.active.iter().map(|site| connect(options, site, workload, mode));
    let (connections, mut surveys): (Vec<_>, Vec<_>) =
        try_join_all(connecting).await?.into_iter().unzip();
    let first = &connections[0][0].session.client;
    let workload = workload.with_loaded_scale(first).await?;
    let mut checks = Checks::before(first, &workload, options.verifies()).await?;

    let start = Instant::now();
    let run = Arc::new(Run {
        options: options.clone(),
        workload,
        mode,
        site_count: sites.count(),
        number: rand::random(),
        seed: options.seed.unwrap_or_else(rand::random),
        start,
        measure_from: start + options.warmup,
        end: start + options.warmup + options.duration,
        committed: AtomicU64::new(0),
        conflicts: AtomicU64::new(0),
        outcomes: Mutex::default(),
    });
    let progress = tokio::spawn(show_progress(run.clone()));
    let running = connections.into_iter().enumerate();
    let running =
        running.map(|(position, connections)| run_site(&run, sites, position, connections));
    let (regions, ()) = tokio::join!(try_join_all(running), checks.during(sites, run.end));
    progress.abort();
    let mut regions = regions?;

    let events = match options.report {
        Some(_) if sites.is_quorate => survey::events(&sites.active, start).await,
        _ => Vec::new(),
    };
    let outcomes = std::mem::take(&mut *lock(&run.outcomes));
    let checking = checks.after(sites, &run.workload, run.number, &outcomes);
    let checked = tokio::time::timeout(FINAL_TIMEOUT, checking).await;
    let checked = checked.unwrap_or(Err(BenchError::ChecksTimedOut(FINAL_TIMEOUT)));
    join_all(surveys.iter_mut().zip(&sites.active).map(|(survey, site)| survey.refine(site))).await;
    let stated = options.round_trip.map(|time| time.as_secs_f64() * 1e3);
    for (report, survey) in regions.iter_mut().zip(surveys) {
        report.add_survey(Survey { round_trip_ms: stated.or(survey.round_trip_ms), ..survey });
    }
    Ok(Measurement {
        workload: run.workload.name(),
        regions,
        skipped_regions: sites.skipped.clone(),
        checks: checks.count,
        violations: checks.violations,
        is_unreachable: matches!(checked, Err(BenchError::Connect(_))),
        error: checked.err().map(|error| format!("the final checks could not run: {error}")),
        events,
    })
}

/// Opens the connections of a site's clients, followed by those of its background workers.
async fn connect(
    options: &BenchOptions,
    site: &Site,
    workload: &Workload,
    mode: Option<&'static str>,
) -> Result<(Vec<Connection>, Survey), BenchError> {
    let workers = match workload {
        Workload::Tpcc(_) => options.clients.div_ceil(CLIENTS_PER_DEFERRED_WORKER),
        _ => 0,
    };
    let mut connections = Vec::new();
    for index in 0..options.clients + workers {
        connections.push(Connection::open(site, index, workload, mode).await?);
    }
    let survey = Survey::take(&connections[0].session, site).await;
    Ok((connections, survey.map_err(while_doing("measuring round trips"))?))
}

/// Runs the clients of the active site at `position`.
async fn run_site(
    run: &Arc<Run>,
    sites: &Sites,
    position: usize,
    mut connections: Vec<Connection>,
) -> Result<Report, BenchError> {
    let (options, length) = (&run.options, run.end - run.start);
    let shared = Arc::new(SiteRun {
        site: sites.active[position].clone(),
        schedule: options
            .rate
            .map(|rate| Schedule::new(rate, length, position, sites.active.len())),
        record: Mutex::default(),
    });
    let client = |index, connection| Client::new(run.clone(), shared.clone(), index, connection);
    let mut tasks = JoinSet::new();
    let mut queues = Vec::new();
    for (index, connection) in (options.clients..).zip(connections.split_off(options.clients)) {
        let (sender, queue) = mpsc::channel(DEFERRED_PER_WORKER);
        queues.push(sender);
        tasks.spawn(client(index, connection).run_deferred(queue));
    }
    let queues: Arc<[_]> = queues.into();
    for (index, connection) in connections.into_iter().enumerate() {
        tasks.spawn(client(index, connection).generate(queues.clone()));
    }
    // The queues must close when the last client exits.
    drop(queues);
    while let Some(ended) = tasks.join_next().await {
        ended.map_err(|error| BenchError::Task(error.to_string()))?;
    }
    let measured = options.duration;

    let mut record = std::mem::take(&mut *lock(&shared.record));
    for (due, count) in shared.schedule.iter().flat_map(Schedule::backlog) {
        record.not_begun += count;
        record.add_waits(length.saturating_sub(due), count);
    }
    let new_orders = record.timely_commits.get("new_order").copied().unwrap_or(0);
    Ok(Report {
        region: shared.site.region.clone(),
        workload: run.workload.name(),
        clients: options.clients,
        rate: shared.schedule.as_ref().map(Schedule::site_rate),
        seed: run.seed,
        new_orders_per_minute: matches!(run.workload, Workload::Tpcc(_))
            .then(|| new_orders as f64 * 60.0 / measured.as_secs_f64()),
        verified: options.verifies(),
        ..Report::of_record(record, measured)
    })
}

async fn show_progress(run: Arc<Run>) {
    if run.options.quiet {
        return;
    }
    let seconds = (run.end - run.start).as_secs().max(1);
    // The bar draws only on a terminal.
    let bar = ProgressBar::new(seconds);
    if let Ok(style) = ProgressStyle::with_template("{bar:30} {pos}/{len} s  {msg}") {
        bar.set_style(style);
    }
    let mut before = (0, 0);
    for second in 1..=seconds {
        sleep_until(run.start + Duration::from_secs(second)).await;
        let now = (run.committed.load(Ordering::Relaxed), run.conflicts.load(Ordering::Relaxed));
        let phase = if Instant::now() < run.measure_from { " (warming up)" } else { "" };
        bar.set_position(second);
        bar.set_message(format!(
            "{} committed/s, {} conflicts/s{phase}",
            now.0 - before.0,
            now.1 - before.1
        ));
        before = now;
    }
    bar.finish_and_clear();
}
