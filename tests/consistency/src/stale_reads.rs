//! The negative control: causes stale reads, which the checkers must then find in the recorded
//! history.
//!
//! A snapshot's timestamp is the upper bound (`latest`) of the reading node's clock, regardless of
//! what its storage has applied. A commit is acknowledged once the lower bound (`earliest`) of its
//! leader's or its coordinator's clock has passed the commit timestamp. So a read misses an
//! acknowledged write exactly if it begins on a node whose clock has not reached that timestamp.
//! This module arranges that:
//!
//! | condition | arrangement |
//! | --- | --- |
//! | the reader trusts its wall clock | it runs with `--max-clock-offset`, and its clock lags too little for it to distrust the clock or exit |
//! | the commit waits on another clock | of two nodes only the first votes, so the reader never leads |
//! | the reader's session did not commit the write | the writer is connected to the first node |
//! | the read begins within the lag | it is sent as soon as the write is acknowledged |
//!
//! The lag takes effect only at the reader's next clock probe, and a stalled commit can take longer
//! than the lag. So writes and reads alternate until the client has seen enough stale reads.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use crate::Isolation;
use crate::cluster::Cluster;
use crate::concurrency::Concurrency;
use crate::connections::{CancelTokens, new_session};
use crate::injection::FaultLog;
use crate::nemesis::Nemesis;
use crate::progress::Length;
use crate::run::{self, FinishedRun, Plan};
use crate::timeline::{Log, Timeline};
use crate::verdict::Report;
use crate::workload::{self, Work, Workload};

/// How far the reader's clock is set back. A larger lag would not work, because a node stops
/// trusting its wall clock once the clock differs too much from cluster time. The limit is 500 ms
/// plus twice the node's clock error bound.
const LAG: Duration = Duration::from_millis(500);
const DEADLINE: Duration = Duration::from_mins(2);
const WRITER: usize = 0;
const READER: usize = 1;

/// Runs the list-append workload until `count` reads have been stale, and then checks the recorded
/// history with the ordinary checker.
///
/// # Panics
/// If fewer than `count` reads were stale by the deadline.
pub fn provoke(count: u64) -> Report {
    let plan = Plan {
        workloads: vec![Workload::Append],
        nemesis: Nemesis::Clock,
        concurrency: Concurrency::Optimistic,
        length: Length::Counts { faults: 1, commits: count },
        clients: 2,
        pause: Duration::ZERO,
        seed: 0,
    };
    let cluster = Cluster::of_voter_and_learner(plan.nemesis);
    run::evaluate(&plan, run::block_on(drive(&plan, cluster, count))).0
}

async fn drive(plan: &Plan, mut cluster: Cluster, count: u64) -> FinishedRun {
    let (begun, nodes) = (Instant::now(), cluster.sql_targets());
    let tokens: CancelTokens = Rc::new(RefCell::new(vec![None; plan.clients]));
    let log: Log = Rc::new(RefCell::new(Timeline::new(begun)));
    let [mut writer, mut reader] = [WRITER, READER].map(|node| {
        new_session(node, vec![nodes[node].clone()], tokens.clone(), log.clone(), begun + DEADLINE)
    });
    run::create_tables(&plan.workloads, &mut writer).await;
    cluster.clock_behind(READER, LAG);
    let lists = workload::lists(Isolation::RepeatableRead);
    let (mut stale, mut rounds) = (0, 0);
    while stale < count {
        let is_ready = writer.ready().await && reader.ready().await;
        assert!(
            is_ready && begun.elapsed() < DEADLINE,
            "{stale} of {rounds} reads were stale in {DEADLINE:?}: {:?}",
            log.borrow().codes
        );
        stale += u64::from(lists.is_append_missed(&mut writer, &mut reader).await);
        rounds += 1;
    }
    cluster.heal();
    let work = Work::Lists(lists);
    let findings = Vec::from_iter(work.finish(&mut writer).await.err());
    let (fault_log, timeline) =
        (FaultLog { findings, ..FaultLog::default() }, log.borrow().clone());
    FinishedRun {
        works: vec![(work, 2 * rounds)],
        timeline,
        took: begun.elapsed(),
        fault_log,
        cluster,
    }
}
