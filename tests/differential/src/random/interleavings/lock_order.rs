//! `cargo xtask diff-postgres --lock-order`: transactions that take their locks in sorted order
//! must not deadlock.
//!
//! Any number of sessions may wait here, so the waiters for a lock can race when it is released.
//! The servers therefore run an episode independently, and only what holds in every order is
//! compared: no statement fails, and the tables end with the same contents.

use std::collections::BTreeSet;
use std::thread;

use super::round::Report;
use super::schedule::{Episode, Schedule, Step};
use super::sessions::{Sessions, Status};
use crate::wire::Address;

const DEADLOCK: &str = "40P01";

/// Runs `episodes` on both servers, up to the first finding.
pub fn run(
    schedule: &Schedule,
    episodes: &[Episode],
    quorate: &Address,
    postgres: &Address,
) -> Result<Report, String> {
    let mut quorate = Sessions::open(quorate, schedule)?;
    let mut postgres = Sessions::open(postgres, schedule)?;
    let mut report = Report::default();
    for episode in episodes {
        let (expected, actual) = thread::scope(|scope| {
            let expected = scope.spawn(|| Trace::record(&mut postgres, episode));
            let actual = Trace::record(&mut quorate, episode);
            (expected.join().expect("an episode does not panic"), actual)
        });
        let (expected, actual) = (expected?, actual?);
        report.episodes += 1;
        report.steps += actual.steps;
        report.waits += actual.waits;
        report.log = actual.log;
        let finding = match (expected.sqlstate.as_deref(), actual.sqlstate.as_deref()) {
            (Some(DEADLOCK), _) => {
                report.diverged += 1;
                None
            }
            (Some(_), _) => return Err(format!("PostgreSQL fails:\n{}", expected.log.join("\n"))),
            (None, Some(DEADLOCK)) => Some(("a deadlock", "PostgreSQL has none".to_owned())),
            (None, Some(_)) => Some(("an error", "PostgreSQL has none".to_owned())),
            (None, None) => check_tables(schedule, &mut quorate, &mut postgres)?,
        };
        if let Some((kind, detail)) = finding {
            report.log.push(format!("    {kind}: {detail}"));
            report.finding = Some(kind);
            break;
        }
    }
    quorate.close()?;
    postgres.close()?;
    Ok(report)
}

/// Returns the kind and the details of a finding, if there is one.
fn check_tables(
    schedule: &Schedule,
    quorate: &mut Sessions,
    postgres: &mut Sessions,
) -> Result<Option<(&'static str, String)>, String> {
    let violations = quorate.query(&schedule.violations)?;
    if !violations.is_empty() {
        return Ok(Some(("an invariant is broken", violations.join("  "))));
    }
    let (expected, actual) =
        (postgres.query(&schedule.contents)?, quorate.query(&schedule.contents)?);
    Ok((expected != actual).then(|| ("the tables differ", format!("{actual:?}, not {expected:?}"))))
}

/// The course of an episode on one server.
#[derive(Default)]
struct Trace {
    steps: u64,
    waits: u64,
    log: Vec<String>,
    /// The SQLSTATE of the first statement that failed.
    sqlstate: Option<String>,
    waiting: BTreeSet<usize>,
    in_transaction: BTreeSet<usize>,
}

impl Trace {
    /// Runs an episode until all its transactions have ended. The steps of a waiting session are
    /// deferred. If all sessions wait, the server's deadlock detection ends one of the waits.
    fn record(sessions: &mut Sessions, episode: &Episode) -> Result<Trace, String> {
        sessions.query(&episode.reset)?;
        let mut trace = Trace { log: vec![format!("{};", episode.reset)], ..Trace::default() };
        let mut queue = episode.steps.clone();
        loop {
            let progress = match trace.next_step(&mut queue) {
                Some(step) => trace.start(sessions, &step),
                None if trace.waiting.is_empty() => return Ok(trace),
                None => trace.resume(sessions),
            };
            progress.map_err(|failure| format!("{}\n{failure}", trace.log.join("\n")))?;
        }
    }

    fn next_step(&self, queue: &mut Vec<Step>) -> Option<Step> {
        if let Some(at) = queue.iter().position(|step| !self.waiting.contains(&step.session)) {
            return Some(queue.remove(at));
        }
        // The shrinker may have removed the end of a transaction.
        let session = *self.in_transaction.difference(&self.waiting).next()?;
        Some(Step { session, sql: "commit".to_owned() })
    }

    fn start(&mut self, sessions: &mut Sessions, step: &Step) -> Result<(), String> {
        let held_locks = self.in_transaction.contains(&step.session);
        sessions.send(step.session, &step.sql)?;
        let status = sessions.settle(step.session)?;
        self.steps += 1;
        self.waits += u64::from(status.is_waiting());
        self.note(step.session, &step.sql, &status);
        if held_locks && !self.in_transaction.contains(&step.session) {
            self.resume(sessions)?;
        }
        Ok(())
    }

    /// Lets each waiting statement run until it finishes or waits again.
    fn resume(&mut self, sessions: &mut Sessions) -> Result<(), String> {
        for session in self.waiting.clone() {
            let status = sessions.settle(session)?;
            if !status.is_waiting() {
                self.note(session, "...", &status);
            }
        }
        Ok(())
    }

    fn note(&mut self, session: usize, sql: &str, status: &Status) {
        self.log.push(format!("{session} {sql}  => {status}"));
        self.sqlstate = self.sqlstate.take().or_else(|| status.sqlstate().map(str::to_owned));
        let Status::Done(answer) = status else {
            self.waiting.insert(session);
            return;
        };
        self.waiting.remove(&session);
        if answer.state == b'I' {
            self.in_transaction.remove(&session);
        } else {
            self.in_transaction.insert(session);
        }
    }
}
