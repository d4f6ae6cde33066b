//! The sessions of a round on one server, and an observer connection that detects lock waits.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;
use std::{fmt, io, thread};

use super::schedule::{ROLE, Schedule};
use crate::side::Side;
use crate::wire::{Address, Answer, Connection};

const SCHEMA: &str = "diff_interleavings";
/// The first and the longest interval at which the observer checks whether a running statement
/// waits for a lock. They affect only the speed of a run, not its results.
const FIRST_POLL: Duration = Duration::from_millis(20);
const LONGEST_POLL: Duration = Duration::from_millis(500);
/// The most rows that a log line shows.
const SHOWN_ROWS: usize = 8;

/// The state of a statement that has finished or is blocked.
#[derive(Clone, Debug)]
pub enum Status {
    /// Blocked by these sessions.
    Waiting(BTreeSet<usize>),
    Done(Box<Answer>),
}

impl Status {
    pub fn is_waiting(&self) -> bool {
        matches!(self, Status::Waiting(_))
    }

    pub fn waits_for(&self, session: usize) -> bool {
        matches!(self, Status::Waiting(blockers) if blockers.contains(&session))
    }

    pub fn sqlstate(&self) -> Option<&str> {
        match self {
            Status::Waiting(_) => None,
            Status::Done(answer) => answer.error.as_ref().map(|error| error.code.as_str()),
        }
    }

    /// Whether two servers report the same status for a statement. Two `Waiting` statuses agree if
    /// they have a blocking session in common. They need not be equal, because PostgreSQL names
    /// only one of several sessions that share a row lock.
    pub fn agrees_with(&self, other: &Status) -> bool {
        match (self, other) {
            (Status::Waiting(own), Status::Waiting(others)) => !own.is_disjoint(others),
            (Status::Done(own), Status::Done(others)) => {
                own.state == others.state
                    && self.sqlstate() == other.sqlstate()
                    && (own.error.is_some()
                        || (own.tags == others.tags && rows(own) == rows(others)))
            }
            (Status::Waiting(_), Status::Done(_)) | (Status::Done(_), Status::Waiting(_)) => false,
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Status::Waiting(blockers) => write!(out, "waits for {blockers:?}"),
            Status::Done(answer) => {
                if let Some(error) = &answer.error {
                    return write!(out, "{} {}", error.code, error.message);
                }
                out.write_str(&answer.tags.join(", "))?;
                rows(answer).iter().take(SHOWN_ROWS).try_for_each(|row| write!(out, "  {row}"))
            }
        }
    }
}

/// The rows as text, sorted.
pub fn rows(answer: &Answer) -> Vec<String> {
    let lines = answer.rows.iter().map(|row| {
        let fields =
            row.iter().map(|field| String::from_utf8_lossy(field.as_deref().unwrap_or(b"\\N")));
        fields.collect::<Vec<_>>().join("|")
    });
    let mut lines: Vec<String> = lines.collect();
    lines.sort();
    lines
}

/// A connection that runs its statements on its own thread. The thread ends when the `Session` is
/// dropped.
pub struct Session {
    statements: Sender<String>,
    answers: Receiver<io::Result<Answer>>,
    pub process_id: String,
    is_running: bool,
}

impl Session {
    pub fn open(address: &Address, settings: &str) -> Result<Session, String> {
        let failed = |error: io::Error| format!("{}:{}: {error}", address.host, address.port);
        let mut connection = Connection::open(address).map_err(failed)?;
        let sql = format!("set search_path = {SCHEMA}; {settings}; select pg_backend_pid()");
        let answer = connection.simple(&sql, None).map_err(failed)?;
        let process_id = rows(&answer).pop().ok_or_else(|| format!("{sql}: {:?}", answer.error))?;
        let (statements, requests) = channel::<String>();
        let (replies, answers) = channel();
        thread::spawn(move || {
            for sql in requests {
                if replies.send(connection.simple(&sql, None)).is_err() {
                    break;
                }
            }
        });
        Ok(Session { statements, answers, process_id, is_running: false })
    }

    pub fn send(&mut self, sql: &str) -> Result<(), String> {
        self.is_running = true;
        self.statements.send(sql.to_owned()).map_err(|_| "a session has ended".to_owned())
    }

    /// Waits up to `time` for the running statement's answer. A caller may retry in an unbounded
    /// loop, because the connection's read timeout eventually makes this call fail.
    pub fn answer_within(&mut self, time: Duration) -> Result<Option<Answer>, String> {
        let answer = match self.answers.recv_timeout(time) {
            Ok(answer) => answer.map_err(|error| format!("a session has no answer: {error}")),
            Err(RecvTimeoutError::Timeout) => return Ok(None),
            Err(RecvTimeoutError::Disconnected) => Err("a session has ended".to_owned()),
        };
        self.is_running = false;
        answer.map(Some)
    }

    pub fn answer(&mut self) -> Result<Answer, String> {
        loop {
            if let Some(answer) = self.answer_within(LONGEST_POLL)? {
                return Ok(answer);
            }
        }
    }
}

pub struct Sessions {
    observer: Side,
    sessions: Vec<Session>,
}

impl Sessions {
    /// Creates the schedule's tables, and connects its clients and the administrator.
    pub fn open(address: &Address, schedule: &Schedule) -> Result<Sessions, String> {
        let mut all = Sessions { observer: Side::open(address, SCHEMA)?, sessions: Vec::new() };
        // Ignore an SQL error here, because the role already exists if an earlier schedule has run
        // on this server.
        all.observer.run(|open| open.simple(&format!("create role {ROLE}"), None))?;
        all.query(&format!("{}; grant usage on schema {SCHEMA} to {ROLE}", schedule.setup))?;
        all.grant_all()?;
        // Make the observer connection prefer index scans, because its invariant checks compare the
        // results of index scans with those of sequential scans. Also turn off JIT. In PostgreSQL,
        // `enable_seqscan = off` adds a large cost to any sequential scan that remains, and that
        // cost would trigger JIT.
        all.query("set enable_seqscan = off; set jit = off")?;
        let settings = |concurrency: &str| {
            let timeout = schedule.deadlock_timeout;
            format!("set deadlock_timeout = '{timeout}'; set quorate.concurrency = {concurrency}")
        };
        for client in &schedule.clients {
            let settings = format!("{}; set role {ROLE}", settings(&client.concurrency));
            all.sessions.push(Session::open(address, &settings)?);
        }
        all.sessions.push(Session::open(address, &settings("locking"))?);
        Ok(all)
    }

    /// Runs a query on the observer connection, and returns its rows sorted.
    pub fn query(&mut self, sql: &str) -> Result<Vec<String>, String> {
        let answer = self.observer.run(|open| open.simple(sql, None))?;
        answer
            .error
            .as_ref()
            .map_or_else(|| Ok(rows(&answer)), |error| Err(format!("{sql}: {error}")))
    }

    pub fn send(&mut self, session: usize, sql: &str) -> Result<(), String> {
        self.sessions[session].send(sql)
    }

    /// Returns when the session's statement has finished or is waiting for a lock.
    ///
    /// When a statement releases locks, both PostgreSQL and Quorate release them before they reply.
    /// This function therefore never reports a wait for a lock that an earlier step has released.
    pub fn settle(&mut self, session: usize) -> Result<Status, String> {
        let sql = format!("select unnest(pg_blocking_pids({}))", self.sessions[session].process_id);
        let mut poll = FIRST_POLL;
        loop {
            if let Some(answer) = self.sessions[session].answer_within(poll)? {
                return Ok(Status::Done(Box::new(answer)));
            }
            let process_ids = self.query(&sql)?;
            let is_blocker = |at: &usize| process_ids.contains(&self.sessions[*at].process_id);
            let blockers: BTreeSet<usize> = (0..self.sessions.len()).filter(is_blocker).collect();
            if !blockers.is_empty() {
                return Ok(Status::Waiting(blockers));
            }
            poll = LONGEST_POLL.min(poll * 2);
        }
    }

    /// Cancels a statement that waits.
    pub fn cancel(&mut self, session: usize) -> Result<Answer, String> {
        self.query(&format!("select pg_cancel_backend({})", self.sessions[session].process_id))?;
        self.sessions[session].answer()
    }

    pub fn grant_all(&mut self) -> Result<(), String> {
        self.query(&format!("grant all on all tables in schema {SCHEMA} to {ROLE}")).map(drop)
    }

    /// Ends all statements and transactions.
    pub fn roll_back(&mut self) -> Result<(), String> {
        for session in 0..self.sessions.len() {
            if self.sessions[session].is_running {
                self.cancel(session)?;
            }
        }
        for session in 0..self.sessions.len() {
            self.send(session, "rollback")?;
            self.sessions[session].answer()?;
        }
        Ok(())
    }

    pub fn close(mut self) -> Result<(), String> {
        self.roll_back()?;
        self.observer.clean();
        Ok(())
    }
}
