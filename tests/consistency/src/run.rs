//! Workloads at the same time under one nemesis, from start to verdicts.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::task::LocalSet;
use tokio_postgres::NoTls;

use crate::cluster::Cluster;
use crate::concurrency::Concurrency;
use crate::disturb::{self, Deeds};
use crate::gauges;
use crate::nemesis::Nemesis;
use crate::progress::{Length, Progress};
use crate::proxy;
use crate::session::{CancelTokens, Entrance, Outcome, Session};
use crate::timeline::{Log, Timeline};
use crate::verdict::{Report, Verdict};
use crate::workload::{Work, Workload};

/// After the faults the nodes must take everything again within this.
const HEALED_LIMIT: Duration = Duration::from_secs(60);
const CANCEL_GAP_MS: std::ops::Range<u64> = 5..60;
/// A client that cannot connect checks this often whether the run is over.
const CONNECT_SLICE: Duration = Duration::from_secs(1);

/// Everything about a run but its nodes.
#[derive(Clone, Debug)]
pub struct Plan {
    /// All of them at once, each with tables, clients and a judge of its own.
    pub workloads: Vec<Workload>,
    pub nemesis: Nemesis,
    pub concurrency: Concurrency,
    pub length: Length,
    /// Of each workload.
    pub clients: usize,
    /// Between two faults at least.
    pub pause: Duration,
    pub seed: u64,
}

impl Plan {
    /// The errors that belong to the work, and need no fault to explain them.
    fn conflicts(&self) -> Vec<&'static str> {
        let mut conflicts = vec!["40001", "23505"];
        let locks_rows = self.workloads.contains(&Workload::RowLock);
        if locks_rows {
            conflicts.push("55P03");
        }
        if locks_rows || self.concurrency != Concurrency::Optimistic {
            conflicts.push("40P01");
        }
        conflicts
    }
}

/// What is left when clients and faults have ended.
pub(crate) struct Done {
    /// With the number of transactions that its clients tried.
    pub works: Vec<(Work, u64)>,
    pub timeline: Timeline,
    pub took: Duration,
    pub deeds: Deeds,
    pub cluster: Cluster,
}

/// Runs the plan against the nodes, which are as they were when it ends, and judges what happened.
pub fn run(plan: &Plan, cluster: Cluster) -> (Report, Cluster) {
    judge(plan, block_on(drive(plan, cluster)))
}

/// All clients share one thread, so the order of their log is real time.
pub(crate) fn block_on(clients: impl Future<Output = Done>) -> Done {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    LocalSet::new().block_on(&runtime.expect("a runtime can be made"), clients)
}

pub(crate) fn judge(plan: &Plan, done: Done) -> (Report, Cluster) {
    let Done { works, timeline, took: time, deeds, cluster } = done;
    let seconds = plan.length.undisturbed_seconds(plan.nemesis);
    let judged = plan.workloads.iter().zip(works).map(|(workload, (work, transactions))| Verdict {
        workload: *workload,
        transactions,
        judgement: work.judge(seconds),
    });
    let verdicts = judged.collect();
    let mut findings = deeds.findings.clone();
    findings.extend(timeline.unexcused(plan.nemesis, &plan.conflicts()));
    findings.extend(cluster.damage());
    findings.extend(cluster.panics());
    findings.extend(gauges::findings(&deeds.gauges, time));
    let Plan { nemesis, seed, .. } = *plan;
    let (faults, gauges) = ((deeds.faults, deeds.timeline), deeds.gauges);
    let survival = deeds.survival;
    (
        Report { nemesis, seed, time, verdicts, findings, timeline, faults, gauges, survival },
        cluster,
    )
}

async fn drive(plan: &Plan, cluster: Cluster) -> Done {
    let works: Vec<Rc<Work>> =
        plan.workloads.iter().map(|workload| Rc::new(Work::new(*workload))).collect();
    let working = works.len() * plan.clients;
    // Each workload has one more, for the time before and after.
    let tokens: CancelTokens = Rc::new(RefCell::new(vec![None; working + works.len()]));
    let (mut proxies, mut switches) = (Vec::new(), Vec::new());
    for node in cluster.entrances() {
        let (address, own) = proxy::start(node.address).await.expect("a port is free");
        proxies.push(Entrance { address, ..node });
        switches.push(own);
    }
    let soon = Instant::now() + HEALED_LIMIT;
    let unjudged: Log = Rc::new(RefCell::new(Timeline::new(Instant::now())));
    let mut first = Session::new(working, cluster.entrances(), tokens.clone(), unjudged, soon);
    create_tables(&plan.workloads, &mut first).await;
    let begun = Instant::now();
    let end = begun + plan.length.minimum_time();
    let log: Log = Rc::new(RefCell::new(Timeline::new(begun)));
    let switchovers = cluster.pair.as_ref().map(|pair| pair.remaining.clone()).unwrap_or_default();
    let progress = Arc::new(Progress::new(plan.length, plan.nemesis, works.len(), switchovers));
    let mut random = StdRng::seed_from_u64(plan.seed);
    let clients: Vec<_> = (0..working)
        .map(|slot| {
            let mut session = Session::new(slot, proxies.clone(), tokens.clone(), log.clone(), end);
            session.mode = plan.concurrency.mode(slot % plan.clients);
            let workload = slot / plan.clients;
            let (work, progress) = (works[workload].clone(), progress.clone());
            let seed = random.random();
            tokio::task::spawn_local(async move {
                client(&work, workload, session, &progress, seed).await
            })
        })
        .collect();
    let canceller = plan
        .nemesis
        .cancels()
        .then(|| tokio::task::spawn_local(cancel(tokens.clone(), working, random.random())));
    let (nemesis, pause, seed) = (plan.nemesis, plan.pause, random.random());
    let shared = progress.clone();
    // Starting and ending processes blocks.
    let disturbing = tokio::task::spawn_blocking(move || {
        disturb::disturb(nemesis, pause, seed, cluster, &switches, &shared)
    });
    let mut ended = Vec::new();
    for client in clients {
        ended.push(client.await);
    }
    let took = begun.elapsed();
    // Before a client's panic is passed on: the runtime would wait for the nemesis for ever.
    progress.mark_clients_ended();
    let mut transactions = vec![0; works.len()];
    for (slot, tried) in ended.into_iter().enumerate() {
        transactions[slot / plan.clients] += tried.expect("a client does not panic");
    }
    let (mut deeds, cluster) = disturbing.await.expect("the nemesis does not panic");
    if let Some(canceller) = canceller {
        canceller.abort();
    }
    let until = Instant::now() + HEALED_LIMIT;
    for (index, work) in works.iter().enumerate() {
        let (slot, nodes) = (working + index, cluster.entrances());
        let mut last = Session::new(slot, nodes, tokens.clone(), log.clone(), until);
        let finished = work.finish(&mut last).await;
        let name = plan.workloads[index];
        deeds.findings.extend(finished.err().map(|finding| format!("{name:?}: {finding}")));
    }
    let alone = |work| Rc::into_inner(work).expect("every client has ended");
    let works = works.into_iter().map(alone).zip(transactions).collect();
    let timeline = log.borrow().clone();
    let vacuity = deeds.vacuity(plan.nemesis, plan.length.minimum_time(), plan.pause, &timeline);
    deeds.findings.extend(vacuity);
    deeds.findings.extend(progress.missed_deadline(deeds.timeline.len()));
    Done { works, timeline, took, deeds, cluster }
}

pub(crate) async fn create_tables(workloads: &[Workload], session: &mut Session) {
    assert!(session.ready().await, "a node takes connections");
    for workload in workloads {
        // Repeated as a user would: leaders may still change, and what it does may be done twice.
        loop {
            let outcome = session.alone(&workload.schema()).await.0;
            if outcome == Outcome::Committed {
                break;
            }
            let may_retry = session.ready().await && Instant::now() < session.until;
            assert!(may_retry, "no tables for {workload:?}: {outcome:?}");
        }
    }
}

/// One client's life: how many transactions it tried.
async fn client(
    work: &Work,
    workload: usize,
    mut session: Session,
    progress: &Progress,
    seed: u64,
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
        }
    }
    tried
}

/// Cancels what some client does, again and again.
async fn cancel(tokens: CancelTokens, clients: usize, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    loop {
        tokio::time::sleep(Duration::from_millis(random.random_range(CANCEL_GAP_MS))).await;
        let token = tokens.borrow()[random.random_range(0..clients)].clone();
        if let Some(token) = token {
            // The node may be away just now.
            let _ = token.cancel_query(NoTls).await;
        }
    }
}
