//! Runs a schedule on Quorate, and reads the state of a database.

use std::fmt;
use std::time::Duration;

use launch::wait::poll;

use super::schedule::{Mode, Schedule, Vocabulary};
use crate::random::interleavings::sessions::{Session, rows};
use crate::wire::{Address, Answer, Connection};

const SETTINGS: &str = "set search_path = s; set deadlock_timeout = '50ms'";
/// How long a statement runs before it is suspected of waiting. In optimistic mode, where waits are
/// not visible, the other session then goes on. A wrong guess only gives another interleaving.
const PATIENCE: Duration = Duration::from_millis(80);
const JOB_LIMIT: Duration = Duration::from_secs(60);

/// A statement that has ended.
pub struct Event {
    pub session: usize,
    pub sql: String,
    pub answer: Answer,
    pub has_waited: bool,
}

pub fn sqlstate(answer: &Answer) -> Option<&str> {
    answer.error.as_ref().map(|error| error.code.as_str())
}

impl Event {
    pub fn is_conflict(&self) -> bool {
        sqlstate(&self.answer) == Some("40001")
    }

    pub fn is_deadlock(&self) -> bool {
        sqlstate(&self.answer) == Some("40P01")
    }
}

impl fmt::Display for Event {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let wait = if self.has_waited { "  (waited)" } else { "" };
        write!(out, "{} {}{wait}", self.session + 1, self.sql)?;
        self.answer.error.iter().try_for_each(|error| write!(out, "  => {error}"))
    }
}

/// A connection whose statements run one at a time.
pub struct Database<'v> {
    connection: Connection,
    vocabulary: &'v Vocabulary,
}

impl<'v> Database<'v> {
    pub fn open(address: &Address, vocabulary: &'v Vocabulary) -> Result<Database<'v>, String> {
        let connection = Connection::open(address).map_err(|error| error.to_string())?;
        let mut database = Database { connection, vocabulary };
        database.query(SETTINGS)?;
        Ok(database)
    }

    pub fn answer(&mut self, sql: &str) -> Result<Answer, String> {
        self.connection.simple(sql, None).map_err(|error| format!("{sql}: {error}"))
    }

    pub fn query(&mut self, sql: &str) -> Result<Vec<String>, String> {
        let answer = self.answer(sql)?;
        answer
            .error
            .as_ref()
            .map_or_else(|| Ok(rows(&answer)), |error| Err(format!("{sql}: {error}")))
    }

    /// All definitions, and the rows of all tables and views.
    pub fn state(&mut self) -> Result<Vec<String>, String> {
        let relations = self.query(
            "select relname from pg_class
             where relnamespace = 's'::regnamespace and relkind in ('r', 'p', 'v')",
        )?;
        let mut sql = self.vocabulary.text("definitions");
        sql.extend(relations.iter().map(|name| format!("; select '{name}', * from {name}")));
        self.query(&sql)
    }
}

/// One of the two sessions of the schedules.
pub struct Client {
    session: Session,
    /// The running statement, and whether it has waited.
    running: Option<(String, bool)>,
}

impl Client {
    pub fn open(address: &Address) -> Result<Client, String> {
        Ok(Client { session: Session::open(address, SETTINGS)?, running: None })
    }

    /// Returns the running statement when it has ended, or `None` when it waits.
    fn settle(
        &mut self,
        session: usize,
        mode: Mode,
        observer: &mut Database<'_>,
    ) -> Result<Option<Event>, String> {
        let Some((sql, has_waited)) = self.running.take() else { return Ok(None) };
        let blockers = format!("select unnest(pg_blocking_pids({}))", self.session.process_id);
        loop {
            let patience = if has_waited { PATIENCE / 4 } else { PATIENCE };
            if let Some(answer) = self.session.answer_within(patience)? {
                return Ok(Some(Event { session, sql, answer, has_waited }));
            }
            if mode == Mode::Optimistic || !observer.query(&blockers)?.is_empty() {
                self.running = Some((sql, true));
                return Ok(None);
            }
        }
    }
}

/// Returns the statements in the order in which they ended, once all background jobs have too.
pub fn run(
    schedule: &Schedule,
    observer: &mut Database<'_>,
    clients: &mut [Client; 2],
) -> Result<Vec<Event>, String> {
    observer.query(&schedule.setup)?;
    for client in clients.iter_mut() {
        client.session.send(&format!("set quorate.concurrency = {}", schedule.mode.name()))?;
        client.session.answer()?;
    }
    let mut unsent = schedule.statements.each_ref().map(|all| all.iter());
    let (mut history, mut sent) = (Vec::new(), 0);
    while history.len() < schedule.turns.len() {
        let turn = schedule.turns.get(sent).copied().unwrap_or(0);
        let mut idle = [turn, 1 - turn].into_iter().filter(|one| clients[*one].running.is_none());
        let next = idle.find_map(|one| Some((one, unsent[one].next()?)));
        if let Some((session, sql)) = next {
            clients[session].session.send(sql)?;
            clients[session].running = Some((sql.clone(), false));
            sent += 1;
        }
        let (first, mut ended) = (next.map_or(0, |(session, _)| session), Vec::new());
        for session in [first, 1 - first, first] {
            ended.extend(clients[session].settle(session, schedule.mode, observer)?);
        }
        // The victim of a deadlock has released the lock that the other statement needed.
        ended.sort_by_key(|event| !event.is_deadlock());
        history.extend(ended);
    }
    if history.iter().any(|event| event.sql.contains(" async ")) {
        let building = "select 1 from pg_index where not indisvalid";
        poll(JOB_LIMIT, || observer.query(building).ok().filter(Vec::is_empty))
            .ok_or("an index has not become valid")?;
    }
    Ok(history)
}
