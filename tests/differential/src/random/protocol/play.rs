//! Plays a sequence on PostgreSQL, records what has arrived at each pause, and checks Quorate
//! against that record.
//!
//! A slow machine cannot cause a finding:
//!
//! - The record is exact. A write to a Unix socket wakes PostgreSQL's backend before it returns. So
//!   if the backend is asleep afterwards, and then waits for its client or for a lock, it has sent
//!   all that it will send.
//! - Quorate gets a long time for the replies that must arrive. The short time in which no further
//!   reply may arrive can only hide a fault.
//! - Other connections act only while the session waits for a lock or has answered everything.

use std::thread::sleep;
use std::time::{Duration, Instant};
use std::{fmt, fs, io};

use super::client::{Client, Connection, PATIENCE, TICK, Transport};
use super::replies::{Reply, Streams, is_accepted};
use super::sequence::{Lock, Request, Sequence, Step};
use crate::wire::Address;

/// How long the client watches for replies that must not arrive yet.
const GRACE: Duration = Duration::from_millis(3);

/// One job's database on one server.
pub struct Database<'a> {
    address: Address,
    transport: &'a Transport,
    /// Resets the tables, watches the session, and runs the statements of [`Step::Other`].
    observer: Connection,
    holder: Connection,
    held: Vec<Lock>,
}

/// What the client or another connection did before a pause.
#[derive(Clone, Copy)]
enum Action<'a> {
    Send(&'a [Request], u64),
    Release(Lock),
    Other(&'a str),
}

struct Pause<'a> {
    action: Action<'a>,
    /// The number of replies that had arrived from PostgreSQL.
    arrived: usize,
    /// The number of replies that must have arrived from Quorate.
    due: usize,
    /// Whether PostgreSQL had overflowed its buffer, so that Quorate may have too.
    has_overflowed: bool,
    /// Whether the session had answered every message, up to ReadyForQuery.
    is_idle: bool,
    awaited: Option<Lock>,
}

/// A sequence as it ran on PostgreSQL.
pub struct Record<'a> {
    pauses: Vec<Pause<'a>>,
    replies: Vec<Reply>,
    /// False if the sequence was ended before an accepted difference.
    is_complete: bool,
}

pub enum Verdict {
    Equal,
    /// The comparison has ended early, at an accepted difference.
    Accepted,
    Different(Finding),
}

pub struct Finding {
    /// The kind of difference, which a shorter sequence must keep.
    pub summary: String,
    /// The actions and replies up to the difference.
    pub log: String,
}

impl<'a> Database<'a> {
    pub fn create(
        server: &Address,
        transport: &'a Transport,
        name: &str,
        setup: &[&str],
    ) -> io::Result<Database<'a>> {
        let mut first = Connection::open(server, transport)?;
        first.run(&format!("drop database if exists {name}"))?;
        first.run(&format!("create database {name}"))?;
        let address = Address { database: name.to_owned(), ..server.clone() };
        let open = || Connection::open(&address, transport);
        let (mut observer, holder) = (open()?, open()?);
        setup.iter().try_for_each(|sql| observer.run(sql).map(drop))?;
        Ok(Database { address, transport, observer, holder, held: Vec::new() })
    }

    fn begin(&mut self, sequence: &Sequence) -> io::Result<Client> {
        sequence.reset.iter().try_for_each(|sql| self.observer.run(sql).map(drop))?;
        for lock in &sequence.locks {
            let sql = match lock {
                Lock::Advisory => "select pg_advisory_lock(1)",
                Lock::Row => "begin; select from item where id = 1 for update",
            };
            self.holder.run(sql)?;
            self.held.push(*lock);
        }
        // Quorate ends a login after ten seconds, which a stall of the machine can exceed.
        let open = || Client::open(&self.address, self.transport, sequence.mode);
        open().or_else(|_| open())
    }

    /// Waits until the session has ended, because it may still be working through its input.
    fn end(&mut self, client: Client) -> io::Result<()> {
        let sql =
            format!("select from pg_stat_activity where pid = {}", client.transcript.process_id);
        drop(client);
        self.held.clone().into_iter().try_for_each(|lock| self.release(lock))?;
        let has_ended = || Ok(self.observer.run(&sql)?.is_empty().then_some(()));
        poll(PATIENCE, has_ended)?.ok_or_else(|| io::Error::other("the session does not end"))
    }

    fn release(&mut self, lock: Lock) -> io::Result<()> {
        self.held.retain(|held| *held != lock);
        let sql = match lock {
            Lock::Advisory => "select pg_advisory_unlock(1)",
            Lock::Row => "rollback",
        };
        self.holder.run(sql).map(drop)
    }

    fn act(&mut self, client: &mut Client, action: Action<'_>) -> io::Result<()> {
        match action {
            Action::Send(requests, packet_seed) => client.send(requests, packet_seed),
            Action::Release(lock) => self.release(lock),
            Action::Other(sql) => self.observer.run(sql).map(drop),
        }
    }

    /// Plays the sequence on PostgreSQL.
    pub fn record<'s>(&mut self, sequence: &'s Sequence) -> io::Result<Record<'s>> {
        let mut client = self.begin(sequence)?;
        let mut pauses: Vec<Pause<'s>> = Vec::new();
        let mut sent: Vec<&Request> = Vec::new();
        let mut is_complete = true;
        let releases = sequence.locks.iter().map(|_| &Step::Release);
        for step in sequence.steps.iter().chain([&sequence.ending]).chain(releases) {
            let (was_idle, awaited) =
                pauses.last().map_or((true, None), |it| (it.is_idle, it.awaited));
            let action = match (step, awaited) {
                (Step::Send { requests, packet_seed }, _) => {
                    sent.extend(requests);
                    Action::Send(requests, *packet_seed)
                }
                (Step::Release, Some(lock)) => Action::Release(lock),
                (Step::Other { sql, in_block }, _)
                    if was_idle && (*in_block || ready_status(&client) == Some("I")) =>
                {
                    Action::Other(sql)
                }
                _ => continue,
            };
            self.act(&mut client, action)?;
            let awaited = self.await_backend(&mut client)?;
            let replies = &client.transcript.replies;
            is_complete = !replies.iter().any(Reply::is_only_in_postgres);
            if !is_complete {
                break;
            }
            let before_overflow = client.transcript.flushed_before_overflow(client.partial_bytes());
            // Quorate reads the rows of a COPY in chunks, so it may find an invalid one only at
            // the end of the input.
            let last_request = sent.iter().rfind(|request| ***request != Request::Flush);
            let copy_start = replies.iter().rposition(|reply| reply.kind == b'G');
            let before_copy_error = copy_start
                .filter(|_| matches!(last_request, Some(Request::CopyData(_))))
                .map(|index| index + 1);
            pauses.push(Pause {
                action,
                arrived: replies.len(),
                due: before_copy_error.or(before_overflow).unwrap_or(replies.len()),
                has_overflowed: before_overflow.is_some(),
                is_idle: awaited.is_none()
                    && matches!(sent.last(), None | Some(Request::Sync | Request::Query(_)))
                    && ready_status(&client).is_some(),
                awaited,
            });
            if client.is_closed {
                break;
            }
        }
        let replies = std::mem::take(&mut client.transcript.replies);
        self.end(client)?;
        Ok(Record { pauses, replies, is_complete })
    }

    /// Receives until PostgreSQL's backend can do no more. Returns the lock that it waits for.
    fn await_backend(&mut self, client: &mut Client) -> io::Result<Option<Lock>> {
        let process = client.transcript.process_id;
        let sql = format!("select wait_event from pg_stat_get_activity({process})");
        let settled = poll(PATIENCE, || {
            let status = fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
            let is_asleep = status.contains(") S ");
            let rows = if is_asleep { self.observer.run(&sql)? } else { Vec::new() };
            client.receive()?;
            Ok(match rows.first().map(String::as_str) {
                Some("ClientRead") => Some(None),
                Some("advisory") => Some(Some(Lock::Advisory)),
                Some("transactionid") => Some(Some(Lock::Row)),
                _ => client.is_closed.then_some(None),
            })
        });
        settled?.ok_or_else(|| io::Error::other("PostgreSQL's backend does not come to rest"))
    }

    /// Plays the recorded actions on Quorate, and waits `patience` for each reply that is due.
    pub fn check(
        &mut self,
        sequence: &Sequence,
        record: &Record<'_>,
        patience: Duration,
    ) -> io::Result<Verdict> {
        let mut client = self.begin(sequence)?;
        let mut verdict = if record.is_complete { Verdict::Equal } else { Verdict::Accepted };
        for (index, pause) in record.pauses.iter().enumerate() {
            self.act(&mut client, pause.action)?;
            if let Some(summary) = self.check_pause(&mut client, record, pause, patience)? {
                let replies = &client.transcript.replies;
                verdict = match is_accepted(replies, &record.replies) {
                    true => Verdict::Accepted,
                    false => {
                        Verdict::Different(Finding { summary, log: record.log(index, replies) })
                    }
                };
                break;
            }
        }
        self.end(client)?;
        Ok(verdict)
    }

    fn check_pause(
        &mut self,
        client: &mut Client,
        record: &Record<'_>,
        pause: &Pause<'_>,
        patience: Duration,
    ) -> io::Result<Option<String>> {
        let process = client.transcript.process_id;
        let sql = format!("select unnest(pg_blocking_pids({process}))");
        let expected = Streams::of(&record.replies);
        let arrived = Streams::of(&record.replies[..pause.arrived]);
        let mut due = Streams::of(&record.replies[..pause.due]);
        // The notices of a waiting statement may have overtaken the results before them.
        while pause.awaited.is_some()
            && due.notices.last().is_some_and(|(place, _)| *place >= due.others.len())
            && due.others.pop_if(|last| last.is_result()).is_some()
        {}
        let wrong_reply = |client: &Client| {
            let actual = Streams::of(&client.transcript.replies);
            let early = actual.first_beyond(&arrived).filter(|_| !pause.has_overflowed);
            actual
                .difference(&expected)
                .or(early.map(|reply| format!("too early: {}", reply.name())))
        };
        let missing = |client: &Client| due.first_beyond(&Streams::of(&client.transcript.replies));
        let has_settled = poll(patience, || {
            client.receive()?;
            let has_settled = wrong_reply(client).is_some()
                || missing(client).is_none()
                    && (pause.awaited.is_none() || !self.observer.run(&sql)?.is_empty());
            Ok(has_settled.then_some(()))
        })?;
        if has_settled.is_none() {
            let late = missing(client).map(|reply| format!("too late: {}", reply.name()));
            return Ok(late.or(Some("the session does not wait for the lock".to_owned())));
        }
        if !pause.is_idle {
            sleep(GRACE);
            client.receive()?;
        }
        Ok(wrong_reply(client))
    }
}

impl Record<'_> {
    pub fn pauses(&self) -> usize {
        self.pauses.len()
    }

    pub fn waits(&self) -> usize {
        self.pauses.iter().filter(|pause| matches!(pause.action, Action::Release(_))).count()
    }

    pub fn replies(&self) -> usize {
        self.replies.len()
    }

    /// The actions up to the pause `last`, with the replies of both servers.
    fn log(&self, last: usize, actual: &[Reply]) -> String {
        let pairs = actual.iter().zip(&self.replies[..self.pauses[last].arrived]);
        let agreeing = pairs.take_while(|(actual, expected)| actual.agrees_with(expected)).count();
        let (mut lines, mut shown) = (Vec::new(), 0);
        for pause in &self.pauses[..=last] {
            lines.push(pause.action.to_string());
            let end = pause.arrived.min(agreeing);
            lines.extend(list("both    ", &self.replies[shown..end]));
            shown = end;
        }
        lines.extend(list("postgres", &self.replies[agreeing..self.pauses[last].arrived]));
        lines.extend(list("quorate ", &actual[agreeing..]));
        lines.extend(self.pauses[last].awaited.map(|_| "    the session waits".to_owned()));
        lines.join("\n")
    }
}

impl fmt::Display for Action<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Send(requests, _) => {
                let lines: Vec<String> = requests.iter().map(Request::to_string).collect();
                write!(out, "    send {}", lines.join("\n         "))
            }
            Action::Release(lock) => write!(out, "    another connection releases: {lock:?}"),
            Action::Other(sql) => write!(out, "    another connection runs: {sql}"),
        }
    }
}

/// One line for each reply, but only for the first three of a run of rows.
fn list(server: &str, replies: &[Reply]) -> Vec<String> {
    let runs =
        replies.chunk_by(|left, right| left.kind == right.kind && b"Dd".contains(&left.kind));
    let lines = runs.flat_map(|run| {
        let more = (run.len() > 3).then(|| format!("and {} more", run.len() - 3));
        run.iter().take(3).map(Reply::to_string).chain(more)
    });
    lines.map(|line| format!("      {server}  {line}")).collect()
}

/// The transaction status, if the last reply apart from notifications is ReadyForQuery.
fn ready_status(client: &Client) -> Option<&str> {
    let last = client.transcript.replies.iter().rfind(|reply| reply.kind != b'A');
    last.map_or(Some("I"), |reply| (reply.kind == b'Z').then_some(&reply.text))
}

/// Repeats `attempt` until it gives a value. The last attempt begins after `limit`, so a stall of
/// this thread does not count against the server.
fn poll<T>(
    limit: Duration,
    mut attempt: impl FnMut() -> io::Result<Option<T>>,
) -> io::Result<Option<T>> {
    let begun = Instant::now();
    loop {
        let waited = begun.elapsed();
        let value = attempt()?;
        if value.is_some() || waited > limit {
            return Ok(value);
        }
        sleep(TICK + waited / 8);
    }
}
