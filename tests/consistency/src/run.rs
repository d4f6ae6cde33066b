//! One test run: runs workloads concurrently under one kind of fault (the nemesis), and then checks
//! their results.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::LocalSet;
use tokio_postgres::NoTls;

use crate::cluster::Cluster;
use crate::concurrency::Concurrency;
use crate::connections::{CancelTokens, SqlTarget, new_session};
use crate::errors::unexpected_errors;
use crate::gauges;
use crate::injection::{self, FaultLog};
use crate::nemesis::Nemesis;
use crate::progress::{Length, Progress};
use crate::proxy;
use crate::session::{Outcome, Session};
use crate::timeline::{Log, Timeline};
use crate::verdict::{Report, Verdict};
use crate::workload::{Work, Workload};

/// After the faults, the nodes must serve again within this time.
const HEALED_LIMIT: Duration = Duration::from_secs(60);
const CANCEL_GAP_MS: std::ops::Range<u64> = 5..60;
/// A client that cannot connect checks this often whether the run is over.
const CONNECT_SLICE: Duration = Duration::from_secs(1);

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The workloads to run. They run concurrently, each with its own tables, clients and checker.
    pub workloads: Vec<Workload>,
    pub nemesis: Nemesis,
    pub concurrency: Concurrency,
    pub length: Length,
    /// The clients per workload.
    pub clients: usize,
    /// The minimum time between two faults.
    pub pause: Duration,
    pub seed: u64,
}

impl Plan {
    /// The SQLSTATEs that the workloads cause by themselves, without any fault.
    fn conflicts(&self) -> Vec<&'static str> {
        let mut conflicts = vec!["40001", "23505"];
        let locks_rows = self.workloads.contains(&Workload::RowLock);
        if locks_rows || self.workloads.contains(&Workload::Queue) {
            conflicts.push("55P03");
        }
        if locks_rows || self.concurrency != Concurrency::Optimistic {
            conflicts.push("40P01");
        }
        conflicts
    }
}

/// The state of a test run after its clients have stopped and its faults have ended.
pub(crate) struct FinishedRun {
    /// Each workload, with the number of transactions that its clients attempted.
    pub works: Vec<(Work, u64)>,
    pub timeline: Timeline,
    pub took: Duration,
    pub fault_log: FaultLog,
    pub cluster: Cluster,
}

/// Runs the plan and checks the results. Returns the cluster, healed, for further runs.
pub fn run(plan: &Plan, cluster: Cluster) -> (Report, Cluster) {
    evaluate(plan, block_on(drive(plan, cluster)))
}

/// Runs all clients on the calling thread, so that they log their events in real-time order.
pub(crate) fn block_on(clients: impl Future<Output = FinishedRun>) -> FinishedRun {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    LocalSet::new().block_on(&runtime.expect("a runtime can be made"), clients)
}

pub(crate) fn evaluate(plan: &Plan, done: FinishedRun) -> (Report, Cluster) {
    let FinishedRun { works, timeline, took: time, fault_log, mut cluster } = done;
    let seconds = plan.length.undisturbed_seconds(plan.nemesis);
    let evaluated = plan.workloads.iter().zip(works).map(|(workload, (work, transactions))| {
        Verdict { workload: *workload, transactions, evaluation: work.evaluate(seconds) }
    });
    let verdicts = evaluated.collect();
    let mut findings = fault_log.findings.clone();
    findings.extend(unexpected_errors(&timeline, plan.nemesis, &plan.conflicts()));
    findings.extend(cluster.differences_between_copies());
    findings.extend(cluster.damage());
    findings.extend(cluster.panics());
    findings.extend(gauges::findings(&fault_log.gauges, time));
    let Plan { nemesis, seed, .. } = *plan;
    let (faults, gauges) = ((fault_log.faults, fault_log.timeline), fault_log.gauges);
    let availability = fault_log.availability;
    (
        Report { nemesis, seed, time, verdicts, findings, timeline, faults, gauges, availability },
        cluster,
    )
}

async fn drive(plan: &Plan, cluster: Cluster) -> FinishedRun {
    let works: Vec<Rc<Work>> =
        plan.workloads.iter().map(|workload| Rc::new(Work::new(*workload))).collect();
    let working = works.len() * plan.clients;
    // Each workload has one extra session, for its setup and its final reads.
    let tokens: CancelTokens = Rc::new(RefCell::new(vec![None; working + works.len()]));
    let (mut proxies, mut controls) = (Vec::new(), Vec::new());
    // A cluster that will grow gets a proxy for each future node too.
    let targets = cluster.sql_targets();
    let count = cluster.scaling.as_ref().map_or(targets.len(), |scaling| scaling.plan.nodes);
    for node in targets.into_iter().cycle().take(count) {
        let (address, control) = proxy::start(node.address).await.expect("a port is free");
        proxies.push(SqlTarget { address, ..node });
        controls.push(control);
    }
    let soon = Instant::now() + HEALED_LIMIT;
    let setup_log: Log = Rc::new(RefCell::new(Timeline::new(Instant::now())));
    let mut first = new_session(working, cluster.sql_targets(), tokens.clone(), setup_log, soon);
    create_tables(&plan.workloads, &mut first).await;
    let begun = Instant::now();
    let end = begun + plan.length.minimum_time();
    let log: Log = Rc::new(RefCell::new(Timeline::new(begun)));
    let steps = cluster.remaining_steps();
    let progress = Arc::new(Progress::new(plan.length, plan.nemesis, works.len(), steps));
    let mut random = StdRng::seed_from_u64(plan.seed);
    let clients: Vec<_> = (0..working)
        .map(|slot| {
            let mut session = new_session(slot, proxies.clone(), tokens.clone(), log.clone(), end);
            session.mode = plan.concurrency.mode(slot % plan.clients);
            let workload = slot / plan.clients;
            let (work, progress) = (works[workload].clone(), progress.clone());
            let (seed, think_time) = (random.random(), plan.nemesis.think_time());
            tokio::task::spawn_local(async move {
                client(&work, workload, session, &progress, seed, think_time).await
            })
        })
        .collect();
    let canceller = plan
        .nemesis
        .cancels()
        .then(|| tokio::task::spawn_local(cancel(tokens.clone(), working, random.random())));
    let (nemesis, pause, seed) = (plan.nemesis, plan.pause, random.random());
    let shared = progress.clone();
    // Inject the faults on a separate thread, because starting and stopping processes blocks.
    let injecting = tokio::task::spawn_blocking(move || {
        injection::inject_faults(nemesis, pause, seed, cluster, &controls, &shared)
    });
    let mut ended = Vec::new();
    for client in clients {
        ended.push(client.await);
    }
    let took = begun.elapsed();
    // Mark the clients as ended before `expect` below propagates a client's panic. Otherwise the
    // fault injector would never stop, and the runtime would wait for it forever.
    progress.mark_clients_ended();
    let mut transactions = vec![0; works.len()];
    for (slot, tried) in ended.into_iter().enumerate() {
        transactions[slot / plan.clients] += tried.expect("a client does not panic");
    }
    let (mut fault_log, cluster) = injecting.await.expect("the nemesis does not panic");
    if let Some(canceller) = canceller {
        canceller.abort();
    }
    let until = Instant::now() + HEALED_LIMIT;
    for (index, work) in works.iter().enumerate() {
        let (slot, nodes) = (working + index, cluster.sql_targets());
        let mut last = new_session(slot, nodes, tokens.clone(), log.clone(), until);
        let finished = work.finish(&mut last).await;
        let name = plan.workloads[index];
        fault_log.findings.extend(finished.err().map(|finding| format!("{name:?}: {finding}")));
    }
    let unwrap_work = |work| Rc::into_inner(work).expect("every client has ended");
    let works = works.into_iter().map(unwrap_work).zip(transactions).collect();
    let timeline = log.borrow().clone();
    let vacuity =
        fault_log.vacuity(plan.nemesis, plan.length.minimum_time(), plan.pause, &timeline);
    fault_log.findings.extend(vacuity);
    fault_log.findings.extend(progress.missed_deadline(fault_log.timeline.len()));
    FinishedRun { works, timeline, took, fault_log, cluster }
}

pub(crate) async fn create_tables(workloads: &[Workload], session: &mut Session) {
    assert!(session.ready().await, "a node takes connections");
    for workload in workloads {
        // Retry until the tables exist, because leaders may still be changing. The schema
        // statements are idempotent.
        loop {
            let outcome = session.autocommit(&workload.schema()).await.0;
            if outcome == Outcome::Committed {
                break;
            }
            let may_retry = session.ready().await && Instant::now() < session.until;
            assert!(may_retry, "no tables for {workload:?}: {outcome:?}");
        }
    }
}

/// Runs one client until the run is over. Returns the number of transactions attempted.
async fn client(
    work: &Work,
    workload: usize,
    mut session: Session,
    progress: &Progress,
    seed: u64,
    think_time: Option<Duration>,
) -> u64 {
    let mut random = StdRng::seed_from_u64(seed);
    let mut tried = 0;
    while !progress.is_over(workload, work) {
        session.until = session.until.max(Instant::now() + CONNECT_SLICE);
        if session.ready().await {
            let before = session.committed;
            work.step(&mut session, &mut random).await;
            progress.add_commits(workload, session.committed - before);
            tried += 1;
            if let Some(mean) = think_time {
                tokio::time::sleep(mean.mul_f64(random.random_range(0.0..2.0))).await;
            }
        }
    }
    tried
}

/// Repeatedly cancels the statement of a random client.
async fn cancel(tokens: CancelTokens, clients: usize, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    loop {
        tokio::time::sleep(Duration::from_millis(random.random_range(CANCEL_GAP_MS))).await;
        let token = tokens.borrow()[random.random_range(0..clients)].clone();
        if let Some(token) = token {
            // Ignore errors: the cancel request fails if the node is down.
            let _ = token.cancel_query(NoTls).await;
        }
    }
}
