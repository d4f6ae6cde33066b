//! Runs the benchmark's clients, checks the workload's invariant while they run, and builds the
//! report.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use shell::connection::{Session, open};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_postgres::Statement;

use crate::bank::{self, ledger_id};
use crate::error::{BenchError, while_doing};
use crate::options::BenchOptions;
use crate::record::{Record, TransactionResult};
use crate::report::{Report, curves, summarize_all};
use crate::tpcc::conditions;
use crate::workload::{Plan, Workload, attempt};

/// The time limit for one attempt to run a transaction. After it, the attempt is abandoned and its
/// connection is closed.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const VERIFY_CONNECT_TRIES: u32 = 50;
const CLIENTS_PER_DEFERRED_WORKER: usize = 8;
/// The capacity of each background worker's queue of TPC-C deliveries. Clients block while the
/// queue is full.
const DEFERRED_PER_WORKER: usize = 16;
const CONFLICT_CODES: [&str; 2] = ["40001", "40P01"];

/// The state that all clients share.
struct Run {
    options: BenchOptions,
    workload: Workload,
    number: u32,
    seed: u64,
    measure_from: Instant,
    start: Instant,
    end: Instant,
    tickets: AtomicU64,
    committed: AtomicU64,
    conflicts: AtomicU64,
}

/// The results of one client.
#[derive(Default)]
struct ClientResults {
    record: Record,
    acknowledged: Vec<i64>,
    unknown: Vec<i64>,
    counts: RunCounts,
}

/// Counts over the whole run, including the warm-up.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RunCounts {
    pub(crate) committed: u64,
    /// The number of committed transactions that wrote rows.
    pub(crate) changed: u64,
    pub(crate) unknown: u64,
}

/// One queue for each background worker. A queue holds deferred transactions (TPC-C deliveries)
/// with their scheduled start times. A warehouse always uses the same worker, so its deliveries do
/// not conflict with each other.
type Queues = Arc<Vec<mpsc::Sender<(Instant, Plan)>>>;

struct Worker {
    session: Session,
    prepared: Vec<Statement>,
}

async fn connect(
    options: &BenchOptions,
    workload: &Workload,
    index: usize,
) -> Result<Worker, BenchError> {
    let session = open(&options.connect_options(), index, |_| {}).await?;
    let prepared = workload.prepare(&session.client).await.map_err(|error| {
        let is_missing = error.code() == Some(&tokio_postgres::error::SqlState::UNDEFINED_TABLE);
        if is_missing {
            BenchError::NotInitialized(format!(
                "the tables do not exist; create them with: quorate bench {} init",
                workload.name()
            ))
        } else {
            while_doing("preparing statements")(error)
        }
    })?;
    Ok(Worker { session, prepared })
}

/// The bank's state before the run.
struct Baseline {
    totals: (i64, i64),
    balances: Vec<(i64, i64)>,
}

pub(crate) async fn drive(
    options: &BenchOptions,
    workload: &Workload,
) -> Result<(Report, RunCounts), BenchError> {
    let (workload, checked_before) = prepare(options, workload).await?;
    let workload = &workload;
    let mut workers = Vec::new();
    for index in 0..options.clients {
        workers.push(connect(options, workload, index).await?);
    }
    let server_version =
        workers.first().map_or_else(String::new, |worker| worker.session.server_version.clone());
    let baseline = match workload {
        Workload::Bank(bank) => Some(baseline(options, bank, &workers[0].session).await?),
        Workload::Kv(_)
        | Workload::Tpcb(_)
        | Workload::Tpcc(_)
        | Workload::Counter(_)
        | Workload::Regions(_) => None,
    };
    let deferred = match workload {
        Workload::Tpcc(_) => options.clients.div_ceil(CLIENTS_PER_DEFERRED_WORKER),
        _ => 0,
    };
    let mut deferred_workers = Vec::new();
    for index in 0..deferred {
        deferred_workers.push(connect(options, workload, index).await?);
    }
    let seed = options.seed.unwrap_or_else(rand::random);
    let start = Instant::now();
    let run = Arc::new(Run {
        options: options.clone(),
        workload: workload.clone(),
        number: rand::random(),
        seed,
        start,
        measure_from: start + options.warmup,
        end: start + options.warmup + options.duration,
        tickets: AtomicU64::new(0),
        committed: AtomicU64::new(0),
        conflicts: AtomicU64::new(0),
    });
    let mut clients = tokio::task::JoinSet::new();
    let mut senders = Vec::new();
    for (index, worker) in deferred_workers.into_iter().enumerate() {
        let (sender, queue) = mpsc::channel(DEFERRED_PER_WORKER);
        senders.push(sender);
        clients.spawn(run_deferred(run.clone(), options.clients + index, worker, queue));
    }
    // Drop `queues` after each client has its clone, so that the queues close when the last client
    // exits.
    let queues: Queues = Arc::new(senders);
    for (index, worker) in workers.into_iter().enumerate() {
        clients.spawn(run_client(run.clone(), index, worker, queues.clone()));
    }
    drop(queues);
    let checker = baseline
        .as_ref()
        .map(|baseline| tokio::spawn(check_total_periodically(run.clone(), baseline.totals)));
    let progress = tokio::spawn(show_progress(run.clone()));

    let mut total = ClientResults::default();
    while let Some(outcome) = clients.join_next().await {
        let outcome = outcome.map_err(|error| BenchError::Task(error.to_string()))?;
        total.record.merge(&outcome.record);
        total.acknowledged.extend(outcome.acknowledged);
        total.unknown.extend(outcome.unknown);
        total.counts.committed += outcome.counts.committed;
        total.counts.changed += outcome.counts.changed;
        total.counts.unknown += outcome.counts.unknown;
    }
    let measured = run.measure_from.elapsed().max(options.duration);
    progress.abort();
    let (mut invariant_checks, mut violations) = match checker {
        Some(checker) => checker.await.map_err(|error| BenchError::Task(error.to_string()))?,
        None => (0, Vec::new()),
    };
    invariant_checks += checked_before.0;
    violations.extend(checked_before.1);
    check_afterwards(&run, baseline, &total, &mut invariant_checks, &mut violations).await?;
    let counts = total.counts;
    let report =
        make_report(&run, total.record, server_version, measured, invariant_checks, violations);
    Ok((report, counts))
}

/// Returns the workload, adjusted to the scale of the data that was loaded. Also returns the number
/// of consistency checks made before the benchmark, and the violations that they found.
async fn prepare(
    options: &BenchOptions,
    workload: &Workload,
) -> Result<(Workload, (u64, Vec<String>)), BenchError> {
    let Workload::Tpcc(tpcc) = workload else {
        return Ok((workload.clone(), (0, Vec::new())));
    };
    let session = open(&options.connect_options(), 0, |_| {}).await?;
    let tpcc = tpcc.with_loaded_scale(&session.client).await?;
    let mut checked = (0, Vec::new());
    if options.verify {
        checked = conditions::check(&session.client, tpcc).await?;
        for violation in &mut checked.1 {
            violation.insert_str(0, "before the run: ");
        }
    }
    Ok((Workload::Tpcc(tpcc), checked))
}

/// Opens a session, with retries, because the server may be recovering from an injected fault.
pub(crate) async fn open_with_retries(options: &BenchOptions) -> Result<Session, BenchError> {
    let mut tries = 1;
    loop {
        match open(&options.connect_options(), 0, |_| {}).await {
            Ok(session) => return Ok(session),
            Err(error) if tries >= VERIFY_CONNECT_TRIES => return Err(error.into()),
            Err(_) => {
                tries += 1;
                sleep(RECONNECT_PAUSE).await;
            }
        }
    }
}

fn make_report(
    run: &Run,
    record: Record,
    server_version: String,
    measured: Duration,
    invariant_checks: u64,
    violations: Vec<String>,
) -> Report {
    let new_orders = record.latencies.get("new_order").map_or(0, hdrhistogram::Histogram::len);
    let new_orders_per_minute = matches!(run.workload, Workload::Tpcc(_))
        .then(|| new_orders as f64 * 60.0 / measured.as_secs_f64());
    let not_begun = run.options.rate.map_or(0, |rate| {
        let due = ((run.end - run.start).as_secs_f64() * rate).ceil() as u64;
        due.saturating_sub(run.tickets.load(Ordering::Relaxed))
    });
    Report {
        workload: run.workload.name(),
        server_version,
        clients: run.options.clients,
        rate: run.options.rate,
        seed: run.seed,
        measured_seconds: measured.as_secs_f64(),
        committed: record.committed,
        committed_per_second: record.committed as f64 / measured.as_secs_f64(),
        new_orders_per_minute,
        conflicts: record.conflicts,
        retries: record.retries,
        gave_up: record.gave_up,
        unknown_outcomes: record.unknown,
        reconnects: record.reconnects,
        not_begun,
        latencies: summarize_all(&record),
        curves: curves(&record),
        errors_by_sqlstate: record.errors,
        invariant_checks,
        verified: run.options.verify,
        violations,
    }
}

async fn baseline(
    options: &BenchOptions,
    bank: &bank::Bank,
    session: &Session,
) -> Result<Baseline, BenchError> {
    let totals = bank::totals(&session.client).await.map_err(while_doing("reading totals"))?;
    if totals.0 != bank.accounts.cast_signed() {
        return Err(BenchError::NotInitialized(format!(
            "found {} accounts, expected {}; pass --accounts {0}, or reload with: quorate bench \
             bank init --accounts {1}",
            totals.0, bank.accounts
        )));
    }
    let balances = if options.verify { bank::balances(&session.client).await? } else { Vec::new() };
    Ok(Baseline { totals, balances })
}

/// Checks once a second, until the benchmark ends, that the total of all account balances is
/// unchanged. A failed query is not a violation.
async fn check_total_periodically(run: Arc<Run>, expected: (i64, i64)) -> (u64, Vec<String>) {
    let mut checks = 0;
    let mut session: Option<Session> = None;
    while Instant::now() < run.end {
        sleep_until((Instant::now() + CHECK_INTERVAL).min(run.end)).await;
        if session.as_ref().is_none_or(|session| session.client.is_closed()) {
            session = open(&run.options.connect_options(), 0, |_| {}).await.ok();
        }
        let Some(open_session) = &session else { continue };
        match timeout(ATTEMPT_TIMEOUT, bank::totals(&open_session.client)).await {
            Ok(Ok(found)) => {
                checks += 1;
                if let Some(violation) = total_violation("during the run", expected, found) {
                    return (checks, vec![violation]);
                }
            }
            Ok(Err(_)) => {}
            Err(_) => session = None,
        }
    }
    (checks, Vec::new())
}

fn total_violation(when: &str, expected: (i64, i64), found: (i64, i64)) -> Option<String> {
    (expected != found).then(|| {
        format!(
            "{when} {} accounts held {}, expected {} accounts with {}",
            found.0, found.1, expected.0, expected.1
        )
    })
}

async fn check_afterwards(
    run: &Run,
    baseline: Option<Baseline>,
    total: &ClientResults,
    checks: &mut u64,
    violations: &mut Vec<String>,
) -> Result<(), BenchError> {
    let has_checks = matches!(run.workload, Workload::Tpcb(_) | Workload::Tpcc(_));
    if baseline.is_none() && !(has_checks && run.options.verify) {
        return Ok(());
    }
    let session = open_with_retries(&run.options).await?;
    let client = &session.client;
    if let Some(baseline) = baseline {
        let found = bank::totals(client).await.map_err(while_doing("verifying"))?;
        *checks += 1;
        violations.extend(total_violation("after the run", baseline.totals, found));
        if run.options.verify {
            // Read the ledger and the balances in one snapshot, because a transaction with an
            // unknown outcome may still commit between two separate reads.
            client.batch_execute(bank::BEGIN).await.map_err(while_doing("verifying"))?;
            let entries = bank::ledger(client, run.number).await?;
            let balances = bank::balances(client).await?;
            client.batch_execute("commit").await.map_err(while_doing("verifying"))?;
            let acknowledged: HashSet<i64> = total.acknowledged.iter().copied().collect();
            let unknown: HashSet<i64> = total.unknown.iter().copied().collect();
            *checks += 1;
            violations.extend(bank::check_ledger(
                &baseline.balances,
                &balances,
                &entries,
                &acknowledged,
                &unknown,
            ));
        }
    } else if let Workload::Tpcc(tpcc) = &run.workload {
        let (number, found) = conditions::check(client, *tpcc).await?;
        *checks += number;
        violations.extend(found);
    } else {
        *checks += 1;
        violations.extend(crate::tpcb::verify(client).await?);
    }
    Ok(())
}

async fn run_client(run: Arc<Run>, index: usize, worker: Worker, queues: Queues) -> ClientResults {
    let mut outcome = ClientResults::default();
    let mut worker = Some(worker);
    let mut random = StdRng::seed_from_u64(run.seed.wrapping_add(index as u64));
    let mut sequence = 0u64;
    loop {
        // Reconnect if necessary. With `--rate`, the transactions that were scheduled during the
        // outage are not skipped, but start late.
        if worker.as_ref().is_none_or(|worker| worker.session.client.is_closed()) {
            worker = reconnect(&run, index, &mut outcome.record).await;
        }
        let Some(current) = &worker else { return outcome };
        let mut due = match run.options.rate {
            None => Instant::now(),
            Some(rate) => {
                if Instant::now() >= run.end {
                    return outcome;
                }
                let ticket = run.tickets.fetch_add(1, Ordering::Relaxed);
                run.start + Duration::from_secs_f64(ticket as f64 / rate)
            }
        };
        if due >= run.end {
            return outcome;
        }
        sleep_until(due).await;
        sequence += 1;
        let plan = run.workload.plan(&mut random, ledger_id(run.number, index, sequence), index);
        let mut thinking = Duration::ZERO;
        if run.options.think {
            let (keying, then) = plan.operator_times(&mut random);
            sleep_until((due + keying).min(run.end)).await;
            (due, thinking) = (due + keying, then);
            if due >= run.end {
                return outcome;
            }
        }
        if let Some(warehouse) = plan.deferred() {
            // The send fails only if the background worker has exited, which happens only if it
            // could not reconnect before the end of the benchmark.
            if queues[warehouse % queues.len()].send((due, plan)).await.is_err() {
                return outcome;
            }
            sleep_until((Instant::now() + thinking).min(run.end)).await;
            continue;
        }
        let mut conflicts = Vec::new();
        let result = transact(&run, current, &plan, &mut random, &mut conflicts).await;
        if record_result(&run, &mut outcome, &plan, due, &conflicts, &result).await
            == SessionHealth::Lost
        {
            worker = None;
        }
        sleep_until((Instant::now() + thinking).min(run.end)).await;
    }
}

/// Runs the transactions that clients queue for the background (TPC-C deliveries). It empties its
/// queue even after the benchmark has ended.
async fn run_deferred(
    run: Arc<Run>,
    index: usize,
    worker: Worker,
    mut queue: mpsc::Receiver<(Instant, Plan)>,
) -> ClientResults {
    let mut outcome = ClientResults::default();
    let mut worker = Some(worker);
    let mut random = StdRng::seed_from_u64(run.seed.wrapping_add(index as u64));
    while let Some((due, plan)) = queue.recv().await {
        if worker.as_ref().is_none_or(|worker| worker.session.client.is_closed()) {
            worker = reconnect(&run, index, &mut outcome.record).await;
        }
        let Some(current) = &worker else { return outcome };
        let mut conflicts = Vec::new();
        let result = transact(&run, current, &plan, &mut random, &mut conflicts).await;
        if record_result(&run, &mut outcome, &plan, due, &conflicts, &result).await
            == SessionHealth::Lost
        {
            worker = None;
        }
    }
    outcome
}

/// Whether a session can be reused after a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionHealth {
    Usable,
    Lost,
}

/// Records the result of a transaction.
async fn record_result(
    run: &Run,
    outcome: &mut ClientResults,
    plan: &Plan,
    due: Instant,
    conflicts: &[String],
    result: &TransactionResult,
) -> SessionHealth {
    run.conflicts.fetch_add(conflicts.len() as u64, Ordering::Relaxed);
    match result {
        TransactionResult::Committed => {
            run.committed.fetch_add(1, Ordering::Relaxed);
            outcome.counts.committed += 1;
            outcome.counts.changed += u64::from(!plan.only_reads());
        }
        TransactionResult::Unknown => outcome.counts.unknown += 1,
        TransactionResult::GaveUp
        | TransactionResult::Failed(_)
        | TransactionResult::RolledBack => {}
    }
    if let (Plan::Transfer { id, .. }, true) = (plan, run.options.verify) {
        match result {
            TransactionResult::Committed => outcome.acknowledged.push(*id),
            TransactionResult::Unknown => outcome.unknown.push(*id),
            TransactionResult::GaveUp
            | TransactionResult::Failed(_)
            | TransactionResult::RolledBack => {}
        }
    }
    if due >= run.measure_from {
        let microseconds = u64::try_from(due.elapsed().as_micros()).unwrap_or(u64::MAX);
        outcome.record.add(plan.operation(), microseconds, conflicts, result);
    }
    match result {
        TransactionResult::Unknown => SessionHealth::Lost,
        // Avoid a busy loop against a server that rejects everything immediately.
        TransactionResult::Failed(_) => {
            sleep(Duration::from_millis(5)).await;
            SessionHealth::Usable
        }
        TransactionResult::Committed
        | TransactionResult::GaveUp
        | TransactionResult::RolledBack => SessionHealth::Usable,
    }
}

/// Reconnects until a connection succeeds. Returns `None` if the benchmark ends first.
async fn reconnect(run: &Run, index: usize, record: &mut Record) -> Option<Worker> {
    while Instant::now() < run.end {
        if let Ok(worker) = connect(&run.options, &run.workload, index).await {
            record.reconnects += 1;
            return Some(worker);
        }
        sleep(RECONNECT_PAUSE).await;
    }
    None
}

/// Runs one transaction, with retries after conflicts.
async fn transact(
    run: &Run,
    worker: &Worker,
    plan: &Plan,
    random: &mut StdRng,
    conflicts: &mut Vec<String>,
) -> TransactionResult {
    let client = &worker.session.client;
    for number in 1..=run.options.max_tries {
        let outcome = match timeout(ATTEMPT_TIMEOUT, attempt(client, &worker.prepared, plan)).await
        {
            Ok(outcome) => outcome,
            // The attempt timed out, so the transaction's state is unknown. The caller discards the
            // session.
            Err(_) => return TransactionResult::Unknown,
        };
        let Err(failure) = outcome else {
            return if plan.is_rolled_back() {
                TransactionResult::RolledBack
            } else {
                TransactionResult::Committed
            };
        };
        let Some(code) = failure.error.code().map(|code| code.code().to_owned()) else {
            if failure.may_have_committed {
                return TransactionResult::Unknown;
            }
            if client.is_closed() {
                return TransactionResult::Failed("connection".to_owned());
            }
            // The error comes from the client, for example because a query returned no row where
            // one was required. Roll back and count the transaction as failed.
            let _ = client.batch_execute("rollback").await;
            return TransactionResult::Failed(failure.error.to_string());
        };
        if failure.may_have_committed && leaves_outcome_open(&code) {
            return TransactionResult::Unknown;
        }
        if !failure.may_have_committed {
            // If the rollback fails, the connection is closed and the next transaction reconnects.
            let _ = client.batch_execute("rollback").await;
        }
        if !CONFLICT_CODES.contains(&code.as_str()) {
            return TransactionResult::Failed(code);
        }
        conflicts.push(code);
        if number < run.options.max_tries {
            let most = 1u64 << number.min(6);
            sleep(Duration::from_micros(random.random_range(0..=most * 500))).await;
        }
    }
    TransactionResult::GaveUp
}

/// Whether this error from COMMIT leaves the outcome unknown: `statement_completion_unknown`, a
/// connection exception or a server shutdown.
fn leaves_outcome_open(code: &str) -> bool {
    code == "40003" || code.starts_with("08") || code.starts_with("57P")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_outcome_is_unknown_after_connection_and_shutdown_errors() {
        for code in ["40003", "08006", "57P01"] {
            assert!(leaves_outcome_open(code), "{code}");
        }
        for code in ["40001", "23505", "57014", "54000"] {
            assert!(!leaves_outcome_open(code), "{code}");
        }
    }

    #[test]
    fn bank_benchmark_reports_a_changed_total_balance() {
        assert_eq!(total_violation("now", (3, 30), (3, 30)), None);
        assert!(total_violation("now", (3, 30), (3, 29)).is_some());
        assert!(total_violation("now", (3, 30), (2, 30)).is_some());
    }
}
