//! Runs the steps of a schedule one at a time, and checks the result of each.
//!
//! At most one session waits for a lock, and its later steps are deferred until it resumes. A
//! second statement that waits is cancelled, because two waiters would race when their locks are
//! released. This also resolves every deadlock.

use std::collections::{BTreeSet, VecDeque};

use super::differences::{Difference, adds_rows_to_subquery, replaces_rows};
use super::history::History;
use super::schedule::{Episode, Schedule, Step};
use super::sessions::{Sessions, Status};
use crate::random::INTERNAL_ERROR;
use crate::wire::{Address, Answer};

const SAVEPOINT: &str = "savepoint step";
const RECOVERY: &str = "rollback to step";

#[derive(Default)]
pub struct Report {
    pub steps: u64,
    pub waits: u64,
    /// How many episodes (short sequences of interleaved statements) have begun.
    pub episodes: usize,
    /// How many episodes (short sequences of interleaved statements) ended early, because the two
    /// servers differed in a known and accepted way.
    pub diverged: usize,
    /// The steps of the last episode in the order in which they ran, with their results.
    pub log: Vec<String>,
    /// The kind of failure that ended the round, if any.
    pub finding: Option<&'static str>,
}

#[derive(Clone)]
pub struct Waiter {
    pub step: Step,
    /// The number of transactions that had committed when the wait began.
    pub commits_before: usize,
}

/// Why an episode (a short sequence of interleaved statements) ends before its last step.
enum Stop {
    /// The servers differed in a known and accepted way, and are now in different states.
    Diverged,
    Finding(&'static str),
    /// A connection has failed: either a client's, or the one through which the test observes the
    /// server.
    Failure(String),
}

impl From<String> for Stop {
    fn from(failure: String) -> Stop {
        Stop::Failure(failure)
    }
}

struct Round<'a> {
    schedule: &'a Schedule,
    quorate: Sessions,
    postgres: Option<Sessions>,
    queue: VecDeque<Step>,
    waiter: Option<Waiter>,
    history: History,
    /// Sessions whose transaction waited for a lock while another transaction changed primary keys,
    /// deleted and reinserted rows, or inserted rows that its subquery reads. The waiting transaction
    /// may have matched different rows in Quorate than in PostgreSQL.
    uncertain: BTreeSet<usize>,
    report: Report,
}

/// Runs `episodes`, which are short sequences of interleaved statements. If `postgres` is given,
/// Quorate's results are compared with PostgreSQL's. Otherwise the schedule's invariants are
/// checked after each transaction.
pub fn run(
    schedule: &Schedule,
    episodes: &[Episode],
    quorate: &Address,
    postgres: Option<&Address>,
) -> Result<Report, String> {
    let mut round = Round {
        schedule,
        quorate: Sessions::open(quorate, schedule)?,
        postgres: postgres.map(|address| Sessions::open(address, schedule)).transpose()?,
        queue: VecDeque::new(),
        waiter: None,
        history: History::new(0),
        uncertain: BTreeSet::new(),
        report: Report::default(),
    };
    for episode in episodes {
        match round.run(episode) {
            Ok(()) => {}
            Err(Stop::Diverged) => round.abandon_episode()?,
            Err(Stop::Finding(kind)) => {
                round.report.finding = Some(kind);
                break;
            }
            Err(Stop::Failure(failure)) => {
                let log = round.report.log.join("\n");
                return Err(format!("{}\n{log}\n{failure}", schedule.describe()));
            }
        }
    }
    round.quorate.close()?;
    round.postgres.map_or(Ok(()), Sessions::close)?;
    Ok(round.report)
}

impl Round<'_> {
    fn run(&mut self, episode: &Episode) -> Result<(), Stop> {
        self.report.episodes += 1;
        self.report.log = vec![format!("{};", episode.reset)];
        self.quorate.query(&episode.reset)?;
        if let Some(postgres) = &mut self.postgres {
            postgres.query(&episode.reset)?;
        }
        self.history = History::new(self.schedule.clients.len() + 1);
        self.queue = episode.steps.iter().cloned().collect();
        while let Some(step) = self.next_step() {
            let ended = [self.start(step)?, self.resume()?];
            if ended.iter().any(Option::is_some) {
                self.check_tables()?;
                self.uncertain.retain(|session| !ended.contains(&Some(*session)));
            }
        }
        if self.waiter.is_some() {
            return Err(self.finding("a session waits although no other is in a transaction", ""));
        }
        // This final check of the invariants is needed only in a comparison with PostgreSQL. In a
        // run without PostgreSQL, `check_tables` has already checked them after the last step.
        if self.postgres.is_some() { self.check_invariants() } else { Ok(()) }
    }

    fn abandon_episode(&mut self) -> Result<(), String> {
        self.report.diverged += 1;
        self.waiter = None;
        self.uncertain.clear();
        for sessions in self.postgres.iter_mut().chain([&mut self.quorate]) {
            sessions.roll_back()?;
            sessions.grant_all()?;
        }
        Ok(())
    }

    fn next_step(&mut self) -> Option<Step> {
        let waiting = self.waiter.as_ref().map(|waiter| waiter.step.session);
        if let Some(position) = self.queue.iter().position(|step| Some(step.session) != waiting) {
            return self.queue.remove(position);
        }
        // Commit the transactions that are still open. When the tester shrinks a failing schedule,
        // it may remove their COMMIT steps.
        let is_open = |session: &usize| self.history.open[*session].is_block;
        let mut others = (0..self.history.open.len()).filter(|session| Some(*session) != waiting);
        others.find(is_open).map(|session| Step { session, sql: "commit".to_owned() })
    }

    /// Sends a step to the servers, and waits until it finishes or blocks. If the step ended its
    /// session's transaction, returns the index of that session.
    fn start(&mut self, step: Step) -> Result<Option<usize>, Stop> {
        self.report.steps += 1;
        self.quorate.send(step.session, &step.sql)?;
        if let Some(postgres) = &mut self.postgres {
            postgres.send(step.session, &step.sql)?;
        }
        let answer = match self.settle(&step, false)? {
            Status::Done(answer) => *answer,
            Status::Waiting(_) if self.waiter.is_none() => {
                self.report.waits += 1;
                self.waiter = Some(Waiter { step, commits_before: self.history.commits.len() });
                return Ok(None);
            }
            Status::Waiting(_) => {
                self.report.waits += 1;
                self.report.log.push(format!("{} (cancelled)", step.session));
                if let Some(postgres) = &mut self.postgres {
                    postgres.cancel(step.session)?;
                }
                self.quorate.cancel(step.session)?
            }
        };
        Ok(self.finish(&step, &answer))
    }

    /// Collects the result of the statement that was waiting for a lock, if that statement has now
    /// finished. If the statement also ended its session's transaction, returns the index of that
    /// session.
    fn resume(&mut self) -> Result<Option<usize>, Stop> {
        let Some(Waiter { step, commits_before }) = self.waiter.clone() else { return Ok(None) };
        let committed = self.history.commits[commits_before..].concat();
        if replaces_rows(&committed) || adds_rows_to_subquery(&committed, &step.sql) {
            self.uncertain.insert(step.session);
        }
        let Status::Done(answer) = self.settle(&step, true)? else { return Ok(None) };
        self.waiter = None;
        Ok(self.finish(&step, &answer))
    }

    /// Waits until a step that was sent has, on each server, either finished or blocked. Then
    /// compares the step's status on the two servers.
    fn settle(&mut self, step: &Step, has_waited: bool) -> Result<Status, Stop> {
        let quorate = self.quorate.settle(step.session)?;
        let postgres = self.postgres.as_mut().map(|all| all.settle(step.session)).transpose()?;
        let differing = postgres.filter(|postgres| !postgres.agrees_with(&quorate));
        if !(has_waited && quorate.is_waiting() && differing.is_none()) {
            let sql = if has_waited { "..." } else { step.sql.as_str() };
            self.report.log.push(format!("{} {sql}  => {quorate}", step.session));
        }
        if quorate.sqlstate() == Some(INTERNAL_ERROR) {
            return Err(self.finding("an internal error", ""));
        }
        let Some(postgres) = differing else { return Ok(quorate) };
        let difference = Difference {
            step,
            postgres: &postgres,
            quorate: &quorate,
            schedule: self.schedule,
            history: &self.history,
            waiter: self.waiter.as_ref(),
        };
        if !difference.is_accepted() && self.uncertain.is_empty() {
            let kind = match postgres.is_waiting() || quorate.is_waiting() {
                true => "PostgreSQL waits differently",
                false => "PostgreSQL answers differently",
            };
            return Err(self.finding(kind, &postgres.to_string()));
        }
        self.fail_on_both(step.session, &postgres, quorate)
    }

    /// Handles a statement on which the servers differed in a known and accepted way. It makes the
    /// statement fail on both servers, so that they stay in the same state and the remaining steps
    /// can run. If the statement has already succeeded on one server, the rest of the episode is
    /// skipped.
    fn fail_on_both(
        &mut self,
        session: usize,
        postgres: &Status,
        quorate: Status,
    ) -> Result<Status, Stop> {
        let has_succeeded = |status: &Status| !status.is_waiting() && status.sqlstate().is_none();
        if has_succeeded(postgres) || has_succeeded(&quorate) {
            return Err(Stop::Diverged);
        }
        self.report.log.push(format!("{session} (made to fail on both; PostgreSQL: {postgres})"));
        if let Some(sessions) = self.postgres.as_mut().filter(|_| postgres.is_waiting()) {
            sessions.cancel(session)?;
        }
        Ok(if quorate.is_waiting() {
            Status::Done(Box::new(self.quorate.cancel(session)?))
        } else {
            quorate
        })
    }

    /// Records the server's answer to a step. If the step ended its session's transaction, returns
    /// the index of that session.
    fn finish(&mut self, step: &Step, answer: &Answer) -> Option<usize> {
        self.history.record(step, answer);
        if answer.state == b'I' {
            return Some(step.session);
        }
        let recovers = self.schedule.clients.get(step.session).is_some_and(|one| one.recovers);
        if recovers && step.sql != SAVEPOINT && step.sql != RECOVERY {
            let sql = if answer.error.is_some() { RECOVERY } else { SAVEPOINT };
            self.queue.push_front(Step { session: step.session, sql: sql.to_owned() });
        }
        None
    }

    fn check_tables(&mut self) -> Result<(), Stop> {
        let Some(postgres) = &mut self.postgres else { return self.check_invariants() };
        let expected = postgres.query(&self.schedule.contents)?;
        let actual = self.quorate.query(&self.schedule.contents)?;
        if expected == actual {
            Ok(())
        } else if self.uncertain.is_empty() {
            Err(self.finding("the tables differ", &format!("{actual:?}, not {expected:?}")))
        } else {
            self.check_invariants()?;
            Err(Stop::Diverged)
        }
    }

    fn check_invariants(&mut self) -> Result<(), Stop> {
        let violations = self.quorate.query(&self.schedule.violations)?;
        if !violations.is_empty() {
            return Err(self.finding("an invariant is broken", &violations.join("  ")));
        }
        let Some(sql) = &self.schedule.total else { return Ok(()) };
        let (actual, expected) = (self.quorate.query(sql)?.concat(), self.history.total);
        if actual != expected.to_string() {
            return Err(self.finding("an update is lost", &format!("{actual}, not {expected}")));
        }
        Ok(())
    }

    fn finding(&mut self, kind: &'static str, detail: &str) -> Stop {
        self.report.log.push(format!("    {kind}: {detail}"));
        Stop::Finding(kind)
    }
}
