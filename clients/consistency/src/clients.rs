//! The load: paced clients, which reconnect until the run is over.
//!
//! If transactions were spread evenly over time, they would rarely overlap at a low rate, and a
//! wrong database would pass. So all clients start at the same instants, and each runs a few
//! transactions in a row.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use checkers::Status;
use futures::future::join_all;
use indicatif::{ProgressBar, ProgressStyle};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use shell::connection::ConnectOptions;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::options::Options;
use crate::output::note;
use crate::record::{Fault, Run};
use crate::servers::Urls;
use crate::session::{Session, Writes};
use crate::timeline::{Log, Timeline};
use crate::workload::Work;

/// The most transactions that a client runs without a pause.
const MAX_BURST: u32 = 5;
/// This is short enough that a session makes only one attempt to connect.
const CONNECT_SLICE: Duration = Duration::from_millis(20);
const RECONNECT_PAUSE: Duration = Duration::from_millis(750);
/// A transaction that takes longer is shown as an outage of its server.
const STALL: Duration = Duration::from_secs(3);
/// The client of a standby reconnects this often, to notice a promotion.
const STANDBY_SESSION: Duration = Duration::from_secs(5);
/// Outages of one server that are closer than this are shown as one.
const OUTAGE_GAP: Duration = Duration::from_secs(2);
const MAX_OUTAGES: usize = 1_000;
const PROGRESS_TICK: Duration = Duration::from_millis(250);
/// How often progress is printed if standard error is no terminal.
const PROGRESS_LINE: Duration = Duration::from_secs(10);

/// The time during which the clients run.
pub struct Phase {
    begun: Instant,
    is_over: watch::Sender<bool>,
    pub seed: u64,
}

impl Phase {
    pub fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Awaits `work`, unless the phase is over first.
    pub async fn within<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut receiver = self.is_over.subscribe();
        tokio::select! {
            biased;
            _ = receiver.wait_for(|is_over| *is_over) => None,
            result = work => Some(result),
        }
    }

    pub(crate) fn end(&self) {
        self.is_over.send_replace(true);
    }
}

pub struct Load<'a> {
    options: &'a Options,
    run: &'a Run,
    works: &'a [Work],
    pub phase: Phase,
    pub log: Log,
    /// For each workload, when each transaction began, in milliseconds.
    pub starts: Vec<RefCell<Vec<u32>>>,
    /// When clients got no answer, which is all that they know of a user's faults.
    pub outages: RefCell<Vec<Fault>>,
    /// For each server, the writes of the clients that have ended.
    writes: RefCell<Vec<Writes>>,
}

impl<'a> Load<'a> {
    pub fn new(options: &'a Options, run: &'a Run, works: &'a [Work], seed: u64) -> Load<'a> {
        let begun = Instant::now();
        Load {
            options,
            run,
            works,
            phase: Phase { begun, is_over: watch::Sender::new(false), seed },
            log: Rc::new(RefCell::new(Timeline::new(begun))),
            starts: vec![RefCell::default(); works.len()],
            outages: RefCell::default(),
            writes: RefCell::new(vec![Writes::default(); run.servers.len()]),
        }
    }

    /// Runs the clients until the time or the transactions are used up, or the phase is ended.
    /// Returns when every transaction has an outcome.
    pub async fn run(&self, targets: &[ConnectOptions]) {
        let mut seeds = StdRng::seed_from_u64(self.phase.seed);
        let clients = (0..self.run.clients).map(|slot| self.client(slot, targets, seeds.random()));
        let working = async {
            join_all(clients).await;
            self.phase.end();
        };
        let timing = async {
            self.phase.within(tokio::time::sleep(self.options.duration)).await;
            self.phase.end();
        };
        tokio::join!(working, timing, self.show_progress());
    }

    async fn client(&self, slot: usize, targets: &[ConnectOptions], seed: u64) {
        let Options { clients, concurrency, transactions, rate, .. } = *self.options;
        let (workload, server) = (slot / usize::from(clients), slot % targets.len());
        let targets = vec![targets[server].clone()];
        let urls = Urls { targets, needs_primary: false, sets_mode: concurrency.is_some() };
        let (sessions, log) = (self.run.sessions(), self.log.clone());
        let mut session = Session::new(slot, sessions, Box::new(urls), log, self.phase.begun);
        if let Some(concurrency) = concurrency {
            // The modes alternate among the servers, and among the clients of each.
            session.mode = concurrency.mode(server + slot / self.run.servers.len());
        }
        let all = self.run.clients as u32;
        let burst = (rate / all).clamp(1, MAX_BURST);
        let period = Duration::from_secs(1) * all * burst / rate;
        let mut ticks = tokio::time::interval_at(self.phase.begun.into(), period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (starts, share) = (&self.starts[workload], transactions as usize / self.works.len());
        let (mut random, mut renewed) = (StdRng::seed_from_u64(seed), Instant::now());
        while starts.borrow().len() < share && self.phase.within(ticks.tick()).await.is_some() {
            for _ in 0..burst {
                let is_ready = self.phase.within(self.connect(&mut session, server)).await;
                if is_ready != Some(true) || starts.borrow().len() >= share {
                    break;
                }
                let start = self.phase.elapsed();
                starts.borrow_mut().push(start.as_millis() as u32);
                self.works[workload].step(&mut session, &mut random).await;
                if self.phase.elapsed() > start + STALL && !self.works[workload].queues_for_locks()
                {
                    self.note_outage(server, start);
                }
                let is_demoted = session.last_sqlstate() == Some("25006");
                if is_demoted || session.is_read_only && renewed.elapsed() > STANDBY_SESSION {
                    session.disconnect();
                    renewed = Instant::now();
                }
            }
        }
        let writes = &mut self.writes.borrow_mut()[server];
        writes.sent += session.writes.sent;
        writes.committed += session.writes.committed;
    }

    /// Names each server that committed none of its writes. Its reads alone would prove little.
    pub fn doubts(&self) -> Vec<String> {
        let writes = self.writes.borrow();
        let all = self.run.servers.iter().zip(writes.iter());
        all.filter(|(_, writes)| writes.sent > 0 && writes.committed == 0)
            .map(|(label, writes)| format!("none of {} writes committed on {label}", writes.sent))
            .collect()
    }

    /// Connects if necessary. Records a failure as an outage of `server`.
    async fn connect(&self, session: &mut Session, server: usize) -> bool {
        let from = self.phase.elapsed();
        session.until = Instant::now() + CONNECT_SLICE;
        if session.ready().await {
            return true;
        }
        self.log.borrow_mut().count("08001", &session.last_error);
        self.note_outage(server, from);
        tokio::time::sleep(RECONNECT_PAUSE).await;
        false
    }

    fn note_outage(&self, server: usize, from: Duration) {
        let name = format!("no answer from {}", self.run.servers[server]);
        let (mut outages, to) = (self.outages.borrow_mut(), self.phase.elapsed());
        let last = outages.iter_mut().rfind(|outage| outage.name == name);
        if let Some(last) = last.filter(|last| from <= last.to + OUTAGE_GAP) {
            (last.from, last.to) = (last.from.min(from), to);
        } else if outages.len() < MAX_OUTAGES {
            outages.push(Fault { name, from, to });
        }
    }

    async fn show_progress(&self) {
        if self.options.quiet {
            return;
        }
        let style = ProgressStyle::with_template("{bar:20} {wide_msg}").expect("a valid template");
        let bar = ProgressBar::new(self.options.duration.as_millis() as u64).with_style(style);
        let (mut committed, mut failed, mut unknown) = (0, 0, 0);
        let mut next_line = PROGRESS_LINE;
        while self.phase.within(tokio::time::sleep(PROGRESS_TICK)).await.is_some() {
            for sample in &self.log.borrow().samples[committed + failed + unknown..] {
                match sample.status {
                    Status::Committed => committed += 1,
                    Status::Failed => failed += 1,
                    Status::Unknown => unknown += 1,
                }
            }
            let elapsed = self.phase.elapsed();
            let time = format!("{} of {} s", elapsed.as_secs(), self.options.duration.as_secs());
            let line = format!("{time}: {committed} committed, {failed} failed, {unknown} unknown");
            if bar.is_hidden() && elapsed >= next_line {
                note(&line);
                next_line = elapsed + PROGRESS_LINE;
            }
            bar.set_position(elapsed.as_millis() as u64);
            bar.set_message(line);
        }
        bar.finish_and_clear();
    }
}
