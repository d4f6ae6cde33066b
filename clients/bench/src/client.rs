//! One client of a run: it starts transactions when they are due, retries them, and reconnects.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use html_report::Outcome;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use shell::connection::{Driver, Session};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_postgres::Statement;
use tokio_postgres::error::SqlState;

use crate::bank::ledger_id;
use crate::checks::Outcomes;
use crate::error::{BenchError, while_doing};
use crate::options::BenchOptions;
use crate::record::{REFUSED, Record, TransactionResult};
use crate::schedule::Schedule;
use crate::sites::{RECONNECT_PAUSE, Site};
use crate::workload::{Ending, Plan, Workload, attempt};

/// The time limit for one attempt without `--timeout`. After it, the attempt is abandoned and its
/// connection is closed.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRIED_CODES: [&str; 3] = ["40001", "40P01", REFUSED];

/// The state that the clients of all sites share.
pub(crate) struct Run {
    pub(crate) options: BenchOptions,
    pub(crate) workload: Workload,
    /// The value for `quorate.concurrency`. `None` keeps the server's default.
    pub(crate) mode: Option<&'static str>,
    pub(crate) site_count: usize,
    pub(crate) number: u32,
    pub(crate) seed: u64,
    pub(crate) start: Instant,
    pub(crate) measure_from: Instant,
    pub(crate) end: Instant,
    pub(crate) committed: AtomicU64,
    pub(crate) conflicts: AtomicU64,
    pub(crate) outcomes: Mutex<Outcomes>,
}

/// The state that the clients of one site share.
pub(crate) struct SiteRun {
    pub(crate) site: Site,
    /// `None` in a closed loop.
    pub(crate) schedule: Option<Schedule>,
    pub(crate) record: Mutex<Record>,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a client that panics ends the run")
}

/// A transaction for a background worker (a TPC-C delivery), with its scheduled start.
pub(crate) type Deferred = (Instant, Plan);

pub(crate) struct Connection {
    pub(crate) session: Session,
    prepared: Vec<Statement>,
}

impl Connection {
    pub(crate) async fn open(
        site: &Site,
        index: usize,
        workload: &Workload,
        mode: Option<&str>,
    ) -> Result<Connection, BenchError> {
        let session = site.open(index).await?;
        let abandoned = CloseOnDrop(Some(&session.driver));
        if let Some(mode) = mode {
            let set = format!("set quorate.concurrency = {mode}");
            session.client.batch_execute(&set).await.map_err(while_doing("setting the mode"))?;
        }
        // An overloaded server admits each transaction separately, so all statements share one.
        let prepare = async {
            session.client.batch_execute("begin").await?;
            let prepared = workload.prepare(&session.client).await?;
            session.client.batch_execute("rollback").await.map(|()| prepared)
        };
        let prepared = prepare.await.map_err(|error| {
            if error.code() == Some(&SqlState::UNDEFINED_TABLE) {
                BenchError::NotInitialized(format!(
                    "the tables do not exist; create them with: quorate bench {} init",
                    workload.name()
                ))
            } else {
                while_doing("preparing statements")(error)
            }
        })?;
        abandoned.keep_open();
        Ok(Connection { session, prepared })
    }
}

/// Closes a socket at once. The driver would keep a dropped session open until its statement ends.
struct CloseOnDrop<'a>(Option<&'a Driver>);

impl CloseOnDrop<'_> {
    fn keep_open(mut self) {
        self.0 = None;
    }
}

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(driver) = self.0 {
            driver.abort();
        }
    }
}

pub(crate) struct Client {
    run: Arc<Run>,
    shared: Arc<SiteRun>,
    /// The client's position within its site.
    index: usize,
    /// Unique over all sites. Consecutive numbers go to different sites.
    number: usize,
    random: StdRng,
    connection: Option<Connection>,
    /// The number of transactions that it has planned.
    sequence: u64,
    /// Whether it has closed its connection after `--timeout`, which is no outage.
    has_timed_out: bool,
}

impl Client {
    pub(crate) fn new(
        run: Arc<Run>,
        shared: Arc<SiteRun>,
        index: usize,
        connection: Connection,
    ) -> Client {
        let number = index * run.site_count + shared.site.number;
        let random = StdRng::seed_from_u64(run.seed.wrapping_add(number as u64));
        let connection = Some(connection);
        Client { run, shared, index, number, random, connection, sequence: 0, has_timed_out: false }
    }

    fn plan(&mut self) -> Plan {
        self.sequence += 1;
        let id = ledger_id(self.run.number, self.number, self.sequence);
        self.run.workload.plan(&mut self.random, id, self.number)
    }

    /// Runs transactions until the end of the run. `queues` lead to the site's background workers.
    pub(crate) async fn generate(mut self, queues: Arc<[mpsc::Sender<Deferred>]>) {
        let run = self.run.clone();
        // With `--rate`, the transactions that were due during an outage start late.
        while self.reconnect().await && Instant::now() < run.end {
            let mut due = match self.shared.schedule.as_ref().map(Schedule::take) {
                None => Instant::now(),
                Some(Some(offset)) => run.start + offset,
                Some(None) => return,
            };
            if let Some(late) = run.options.timeout.filter(|timeout| due.elapsed() > *timeout) {
                let mut record = lock(&self.shared.record);
                record.not_begun += 1;
                record.add_waits(late, 1);
                continue;
            }
            let plan = self.plan();
            let mut thinking = Duration::ZERO;
            if run.options.think {
                let (keying, then) = plan.operator_times(&mut self.random);
                (due, thinking) = (due + keying, then);
                if due >= run.end {
                    return wait_until(run.end).await;
                }
            }
            wait_until(due).await;
            if let Some(warehouse) = plan.deferred() {
                // A warehouse always uses the same worker, so that a site's deliveries do not
                // conflict.
                let queue = &queues[warehouse / run.site_count % queues.len()];
                if queue.send((due, plan)).await.is_err() {
                    return;
                }
            } else {
                self.execute_with_timeouts(plan, due).await;
            }
            wait_until((Instant::now() + thinking).min(run.end)).await;
        }
    }

    /// Runs the transactions that other clients defer. It empties its queue even after the run has
    /// ended.
    pub(crate) async fn run_deferred(mut self, mut queue: mpsc::Receiver<Deferred>) {
        while let Some((due, plan)) = queue.recv().await {
            if self.reconnect().await {
                self.execute(&plan, due, self.run.options.max_tries).await;
            } else {
                self.record(&plan, due, &[], &TransactionResult::Failed("connection".into()));
            }
        }
    }

    /// Replaces a lost connection. Returns false if the run ends first.
    async fn reconnect(&mut self) -> bool {
        if self.connection.as_ref().is_some_and(|open| !open.session.client.is_closed()) {
            return true;
        }
        let (run, lost_at) = (&self.run, self.run.start.elapsed());
        self.connection = None;
        while self.connection.is_none() && Instant::now() < run.end {
            let open = Connection::open(&self.shared.site, self.index, &run.workload, run.mode);
            let limit =
                run.options.timeout.map_or(run.end, |time| run.end.min(Instant::now() + time));
            match timeout_at(limit, open).await {
                Ok(Ok(connection)) => self.connection = Some(connection),
                Ok(Err(_)) | Err(_) => sleep(RECONNECT_PAUSE).await,
            }
        }
        let mut record = lock(&self.shared.record);
        if !std::mem::take(&mut self.has_timed_out) {
            record.add_outage(lost_at, run.start.elapsed());
        }
        record.reconnects += u64::from(self.connection.is_some());
        self.connection.is_some()
    }

    /// An attempt that has timed out may have committed, so its retry has a new plan.
    async fn execute_with_timeouts(&mut self, mut plan: Plan, due: Instant) {
        let mut tries = self.run.options.max_tries;
        loop {
            tries = tries.saturating_sub(self.execute(&plan, due, tries).await);
            if !self.has_timed_out || tries == 0 || !self.reconnect().await {
                return;
            }
            if Instant::now() >= self.run.measure_from {
                lock(&self.shared.record).retries += 1;
            }
            plan = self.plan();
        }
    }

    /// Returns the number of attempts.
    async fn execute(&mut self, plan: &Plan, due: Instant, max_tries: u32) -> u32 {
        let mut conflicts = Vec::new();
        let result = self.transact(plan, max_tries, &mut conflicts).await;
        self.record(plan, due, &conflicts, &result);
        match result {
            TransactionResult::Unknown => self.connection = None,
            // Avoid a busy loop against a server that rejects everything immediately.
            TransactionResult::Failed(_) => sleep(Duration::from_millis(5)).await,
            TransactionResult::Committed
            | TransactionResult::GaveUp
            | TransactionResult::RolledBack => {}
        }
        conflicts.len() as u32 + 1
    }

    fn record(&self, plan: &Plan, due: Instant, conflicts: &[String], result: &TransactionResult) {
        let (run, now) = (&self.run, Instant::now());
        let is_committed = *result == TransactionResult::Committed;
        run.committed.fetch_add(u64::from(is_committed), Ordering::Relaxed);
        run.conflicts.fetch_add(conflicts.len() as u64, Ordering::Relaxed);
        lock(&run.outcomes).add(plan, result, run.options.verifies());
        let mut record = lock(&self.shared.record);
        // The end decides, so that a stall or a backlog that began in the warm-up is measured.
        if now >= run.measure_from {
            record.add(plan.operation(result), now - due, conflicts, result);
            record.timeouts += u64::from(self.has_timed_out);
            if is_committed && now <= run.end {
                *record.timely_commits.entry(plan.operation(result)).or_default() += 1;
            }
        }
        let outcome = match result {
            TransactionResult::Committed => Outcome::Committed,
            TransactionResult::GaveUp | TransactionResult::Failed(_) => Outcome::Failed,
            TransactionResult::Unknown => Outcome::Unknown,
            TransactionResult::RolledBack => return,
        };
        if run.options.report.is_some() {
            record.timeline.record(now - run.start, now - due, outcome);
        }
    }

    /// Runs one transaction, with retries after conflicts and refusals.
    async fn transact(
        &mut self,
        plan: &Plan,
        max_tries: u32,
        conflicts: &mut Vec<String>,
    ) -> TransactionResult {
        let Connection { session, prepared } =
            self.connection.as_ref().expect("the caller has connected");
        let (client, limit) = (&session.client, self.run.options.timeout);
        for number in 1..=max_tries {
            let attempt = async {
                let outcome = attempt(client, prepared, plan).await;
                if outcome.as_ref().is_err_and(|failure| !failure.may_have_committed) {
                    // If this fails, the connection is closed and the next transaction reconnects.
                    let _ = client.batch_execute("rollback").await;
                }
                outcome
            };
            let failure = match timeout(limit.unwrap_or(ATTEMPT_TIMEOUT), attempt).await {
                Ok(Ok(Ending::Commit)) => return TransactionResult::Committed,
                Ok(Ok(Ending::Rollback)) => return TransactionResult::RolledBack,
                Ok(Err(failure)) => failure,
                Err(_) if limit.is_some() => {
                    session.driver.abort();
                    self.has_timed_out = true;
                    return TransactionResult::Unknown;
                }
                Err(_) => {
                    // The driver keeps a dropped session open until its statement ends.
                    let canceller = session.canceller();
                    tokio::spawn(async move { canceller.cancel().await });
                    return TransactionResult::Unknown;
                }
            };
            let code = failure.error.code().map(SqlState::code);
            if failure.may_have_committed && code.is_none_or(leaves_outcome_open) {
                return TransactionResult::Unknown;
            }
            match code {
                Some(code) if RETRIED_CODES.contains(&code) => conflicts.push(code.to_owned()),
                Some(code) => return TransactionResult::Failed(code.to_owned()),
                None if client.is_closed() => {
                    return TransactionResult::Failed("connection".into());
                }
                // The driver has raised the error, for example because a required row is missing.
                None => return TransactionResult::Failed(failure.error.to_string()),
            }
            if Instant::now() > self.run.end + ATTEMPT_TIMEOUT {
                break;
            }
            if number < max_tries {
                let step_micros = if code == Some(REFUSED) { 25_000 } else { 500 };
                let most = step_micros << number.min(6);
                sleep(Duration::from_micros(self.random.random_range(0..=most))).await;
            }
        }
        TransactionResult::GaveUp
    }
}

/// Returns at once if `time` has passed. Tokio's timer would wait for its next tick, and add up to a
/// millisecond to the latency.
async fn wait_until(time: Instant) {
    if time > Instant::now() {
        sleep_until(time).await;
    }
}

/// Whether this error from COMMIT leaves the outcome unknown: `statement_completion_unknown`, a
/// connection exception or a server shutdown.
fn leaves_outcome_open(code: &str) -> bool {
    code == "40003" || code.starts_with("08") || code.starts_with("57P")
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
}
