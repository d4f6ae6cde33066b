//! The node under test, and the measurements that judge each of its statements.
//!
//! Time is the node's CPU time wherever possible, so that a busy machine causes no findings.

use std::fmt;
use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Resource, Rlimit, prlimit};

use super::session::Session;
use crate::wait::poll;
use crate::wire::frontend;
use crate::{Options, Server};

const MAX_MEMORY_BYTES: u64 = 104 << 20;
const ALLOWED_BYTES: u64 = MAX_MEMORY_BYTES + MAX_MEMORY_BYTES * 15 / 100;
const STATEMENT_MEMORY_BYTES: usize = 20 << 20;
/// The size of the largest argument. A statement needs about four times its largest value.
pub const LARGEST_BYTES: usize = STATEMENT_MEMORY_BYTES / 4 - (1 << 20);
/// The hard limit, as `ulimit -d` sets it. It also counts thread stacks and the address space that
/// the allocator has reserved.
const HARD_LIMIT_BYTES: u64 = 3 << 30;

const STATEMENT_TIMEOUT: Duration = Duration::from_millis(50);
/// The CPU time that a statement may use beyond its timeout, or while another session waits.
const GRACE: Duration = Duration::from_millis(250);
/// How long a session may get no answer, even from a node that uses no CPU time.
const SILENCE_LIMIT: Duration = Duration::from_secs(20);
/// How often the node is measured while a statement runs.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// The factor by which the timeout is raised for a second attempt.
const PATIENCE: u32 = 4;

/// The objects that statements refer to. Nearly all are named `a`, which is the usual text.
const SETUP: &[&str] = &[
    "create role a login replication createrole in role pg_create_subscription",
    "grant create on database postgres to a",
    "set role a",
    "create schema a",
    "create table a (a int primary key, b text)",
    "insert into a values (1, 'a')",
    "create type mood as enum ('a')",
    "create function a() returns int language sql return 1",
    "create publication a for table a",
    "select pg_create_logical_replication_slot('feed', 'pgoutput')",
    "select pg_create_logical_replication_slot('decoded', 'test_decoding')",
    "update a set b = 'b'",
    "reset role",
    "set search_path = a, public",
];

/// The session that sends a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Login {
    /// A role that is not a superuser.
    Ordinary,
    Superuser,
    /// The ordinary role, on a replication connection.
    Replication,
}

impl Login {
    fn open(self, server: &Server) -> Session {
        let parameters: &[_] = match self {
            Login::Ordinary => &[("user", "a")],
            Login::Superuser => &[("user", "admin")],
            Login::Replication => &[("user", "a"), ("replication", "database")],
        };
        Session::open(server, parameters)
    }
}

/// Protocol messages. Except on a replication connection, they run in a transaction that is rolled
/// back.
pub struct Request {
    pub login: Login,
    pub messages: Vec<u8>,
    /// The number of Query and Sync messages.
    pub answers: usize,
}

impl Request {
    pub fn query(login: Login, sql: &str) -> Request {
        Request { login, messages: frontend::query(sql), answers: 1 }
    }
}

/// How a request ended that kept all limits.
#[derive(Debug)]
pub struct Outcome {
    /// Of the first error; empty if there was none.
    pub sqlstate: String,
    pub cpu: Duration,
}

impl Outcome {
    pub(super) fn is_refused_by_limit(&self) -> bool {
        ["53", "54", "57"].iter().any(|class| self.sqlstate.starts_with(class))
    }
}

#[derive(Debug)]
pub enum Violation {
    /// Holds the last lines of the node's log.
    Died(String),
    /// The session ended with this internal error.
    Panicked(String),
    Memory {
        bytes: u64,
    },
    Overrun {
        cpu: Duration,
        timeout: Duration,
    },
    NoAnswer,
    BystanderStalled,
}

impl fmt::Display for Violation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Violation::Died(log) => write!(out, "the node died: {log}"),
            Violation::Panicked(message) => write!(out, "the session ended: {message}"),
            Violation::Memory { bytes } => {
                write!(out, "memory reached {} MiB of {} MiB", bytes >> 20, MAX_MEMORY_BYTES >> 20)
            }
            Violation::Overrun { cpu, timeout } => {
                write!(out, "it used {cpu:.1?} of CPU time, with a timeout of {timeout:?}")
            }
            Violation::NoAnswer => write!(out, "no answer in {SILENCE_LIMIT:?}"),
            Violation::BystanderStalled => write!(out, "another session got no answer"),
        }
    }
}

pub struct Subject {
    server: Server,
    slowdown: u32,
    /// One for each [`Login`], opened when it is needed.
    sessions: [Option<Session>; 3],
    /// Enough sessions that one shares each of the node's connection threads.
    bystanders: Vec<Session>,
    clock: CpuClock,
}

impl Subject {
    /// Starts a node with all extensions. `slowdown` multiplies the time limits.
    pub fn start(slowdown: u32) -> Subject {
        let memory = format!("--max-memory={}MiB", MAX_MEMORY_BYTES >> 20);
        let statement = format!("--max-statement-memory={}MiB", STATEMENT_MEMORY_BYTES >> 20);
        let small = [&memory, &statement, "--query-memory=4MiB", "--cache=12MiB"];
        let server = Server::start(Options::default().with(&small));
        let id = server.process_id();
        let limit = Rlimit { current: Some(HARD_LIMIT_BYTES), maximum: Some(HARD_LIMIT_BYTES) };
        prlimit(Pid::from_raw(id.cast_signed()), Resource::Data, limit).expect("our own child");
        let count = 2 * std::thread::available_parallelism().map_or(1, usize::from);
        let bystanders = (0..count).map(|_| Login::Superuser.open(&server)).collect();
        let (sessions, clock) = ([None, None, None], CpuClock::new(id));
        let mut subject = Subject { server, slowdown, sessions, bystanders, clock };
        for row in subject.rows("select name from pg_available_extensions order by 1") {
            subject.rows(&format!("create extension if not exists \"{}\"", row[0]));
        }
        for sql in SETUP {
            subject.rows(sql);
        }
        subject
    }

    /// Replaces the node. If it were only restarted, it would hold on to replication slots for a
    /// while, and the statements that use them would fail early.
    fn restart(&mut self) {
        self.server.kill();
        *self = Subject::start(self.slowdown);
    }

    /// Runs a statement as a superuser, outside a transaction. Panics if it fails.
    pub fn rows(&mut self, sql: &str) -> Vec<Vec<String>> {
        let (session, begun) = (&mut self.bystanders[0], Instant::now());
        session.rows = Some(Vec::new());
        session.send(&frontend::query(sql), 1).expect("the node runs");
        while !session.is_idle() {
            assert!(begun.elapsed() < SILENCE_LIMIT * self.slowdown, "{sql:.200}: no answer");
            session.read().expect("the node runs");
        }
        assert_eq!(session.error, None, "{sql:.200}");
        session.rows.take().unwrap_or_default()
    }

    /// Sends the request and watches the node until it has answered. After a violation, the node is
    /// restarted.
    pub fn judge(&mut self, request: &Request) -> Result<Outcome, Violation> {
        self.judge_within(request, STATEMENT_TIMEOUT * self.slowdown)
    }

    /// Like [`Subject::judge`], but tries again with a longer timeout if the statement timed out
    /// while the node was waiting, for the CPU or for its disk. It may not have reached the code
    /// that the request is for.
    pub fn judge_patiently(&mut self, request: &Request) -> Result<Outcome, Violation> {
        let (timeout, begun) = (STATEMENT_TIMEOUT * self.slowdown, Instant::now());
        match self.judge_within(request, timeout)? {
            outcome if outcome.sqlstate == "57014" && outcome.cpu < begun.elapsed() * 3 / 4 => {
                self.judge_within(request, timeout * PATIENCE)
            }
            outcome => Ok(outcome),
        }
    }

    fn judge_within(&mut self, request: &Request, timeout: Duration) -> Result<Outcome, Violation> {
        let is_worn = memory(self.server.process_id()).now > MAX_MEMORY_BYTES / 2;
        match self.judge_once(request, timeout) {
            // The allocator keeps freed memory for a while. The statement is to blame only if it
            // does the same to the restarted node.
            Err(Violation::Memory { .. }) if is_worn => self.judge_once(request, timeout),
            verdict => verdict,
        }
    }

    fn judge_once(&mut self, request: &Request, timeout: Duration) -> Result<Outcome, Violation> {
        let known = self.sessions[request.login as usize].take();
        let mut session = known.unwrap_or_else(|| request.login.open(&self.server));
        let cpu_before = self.clock.read();
        let begin = match request.login {
            Login::Replication => format!("set statement_timeout = {}", timeout.as_millis()),
            _ => format!("begin; set local statement_timeout = {}", timeout.as_millis()),
        };
        let messages = [&frontend::query(&begin)[..], &request.messages].concat();
        let mut is_open = self.exchange(&mut session, &messages, request.answers + 1, timeout);
        let (sqlstate, message) = session.error.take().unwrap_or_default();
        if matches!(is_open, Ok(true)) {
            is_open = self.exchange(&mut session, &frontend::query("rollback"), 1, timeout);
        }
        let cpu = self.clock.read().saturating_sub(cpu_before);
        match is_open {
            Ok(true) => self.sessions[request.login as usize] = Some(session),
            Ok(false) if sqlstate == "XX000" => return Err(Violation::Panicked(message)),
            Ok(false) => {}
            Err(violation) => {
                self.restart();
                return Err(violation);
            }
        }
        Ok(Outcome { sqlstate, cpu })
    }

    /// Returns whether the session is still open.
    fn exchange(
        &mut self,
        session: &mut Session,
        messages: &[u8],
        answers: usize,
        timeout: Duration,
    ) -> Result<bool, Violation> {
        let (begun, cpu_before) = (Instant::now(), self.clock.read());
        let (mut sampled, mut asked) = (begun, (begun, cpu_before));
        let mut is_open = session.send(messages, answers).is_ok();
        let is_waiting = |bystanders: &[Session]| bystanders.iter().any(|one| !one.is_idle());
        while is_open && !session.is_idle() {
            is_open = session.read().is_ok();
            if sampled.elapsed() < SAMPLE_INTERVAL {
                continue;
            }
            self.check_memory()?;
            let cpu = self.clock.read();
            if cpu - cpu_before > timeout + GRACE * self.slowdown {
                return Err(Violation::Overrun { cpu: cpu - cpu_before, timeout });
            }
            self.read_bystanders()?;
            if !is_waiting(&self.bystanders) {
                self.ask_bystanders()?;
                asked = (Instant::now(), cpu);
            } else if cpu - asked.1 > GRACE * self.slowdown || asked.0.elapsed() > SILENCE_LIMIT / 2
            {
                return Err(Violation::BystanderStalled);
            }
            if begun.elapsed() > SILENCE_LIMIT * self.slowdown {
                return Err(Violation::NoAnswer);
            }
            sampled = Instant::now();
        }
        if !is_open {
            // Their answers tell whether only the session has ended, or the node.
            self.ask_bystanders()?;
        }
        let ended = Instant::now();
        while is_waiting(&self.bystanders) {
            self.read_bystanders()?;
            if ended.elapsed() > SILENCE_LIMIT {
                return Err(Violation::BystanderStalled);
            }
        }
        self.check_memory().map(|()| is_open)
    }

    fn ask_bystanders(&mut self) -> Result<(), Violation> {
        let query = frontend::query("select 1");
        let sent = self.bystanders.iter_mut().try_for_each(|one| one.send(&query, 1));
        sent.map_err(|_| self.death())
    }

    fn read_bystanders(&mut self) -> Result<(), Violation> {
        /// The messages in the answer to `select 1`.
        const MESSAGES: usize = 4;
        let read = self.bystanders.iter_mut().try_for_each(|one| {
            (0..MESSAGES).try_for_each(|_| if one.is_idle() { Ok(()) } else { one.read() })
        });
        read.map_err(|_| self.death())
    }

    fn death(&mut self) -> Violation {
        poll(SILENCE_LIMIT, || (!self.server.is_running()).then_some(()));
        let log = self.server.log();
        let last: Vec<String> =
            log.lines().rev().take(2).map(|line| format!("{line:.200}")).collect();
        Violation::Died(last.join(" | "))
    }

    fn check_memory(&self) -> Result<(), Violation> {
        match memory(self.server.process_id()).peak {
            bytes if bytes > ALLOWED_BYTES => Err(Violation::Memory { bytes }),
            _ => Ok(()),
        }
    }
}

/// Resident bytes, without those of the program's file. Zero for a process that has ended.
struct Memory {
    now: u64,
    peak: u64,
}

fn memory(process_id: u32) -> Memory {
    let status = std::fs::read_to_string(format!("/proc/{process_id}/status")).unwrap_or_default();
    let field = |name: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(name));
        let kibibytes = value.and_then(|value| value.split_whitespace().next()?.parse().ok());
        kibibytes.unwrap_or(0_u64) << 10
    };
    Memory { now: field("RssAnon:"), peak: field("VmHWM:").saturating_sub(field("RssFile:")) }
}

/// The CPU time of a process. Linux reports it precisely only for each thread.
struct CpuClock {
    folder: String,
    /// Each thread's name in `folder`, its statistics, and its nanoseconds at the last reading.
    threads: Vec<(std::ffi::OsString, File, u64)>,
    total: Duration,
}

impl CpuClock {
    fn new(process_id: u32) -> CpuClock {
        let folder = format!("/proc/{process_id}/task");
        CpuClock { folder, threads: Vec::new(), total: Duration::ZERO }
    }

    fn read(&mut self) -> Duration {
        self.advance();
        // The folder has two links, and one more for each thread.
        let links = std::fs::metadata(&self.folder).map_or(0, |folder| folder.nlink());
        if links != self.threads.len() as u64 + 2 {
            for entry in std::fs::read_dir(&self.folder).into_iter().flatten().flatten() {
                if self.threads.iter().all(|known| known.0 != entry.file_name())
                    && let Ok(file) = File::open(entry.path().join("schedstat"))
                {
                    self.threads.push((entry.file_name(), file, 0));
                }
            }
            self.advance();
        }
        self.total
    }

    /// Adds the time that the known threads have used, and forgets those that have ended.
    fn advance(&mut self) {
        self.threads.retain_mut(|(_, file, before)| {
            let mut buffer = [0; 80];
            let length = file.read_at(&mut buffer, 0).unwrap_or(0);
            let text = std::str::from_utf8(&buffer[..length]).unwrap_or_default();
            let Some(Ok(now)) = text.split(' ').next().map(str::parse::<u64>) else { return false };
            self.total += Duration::from_nanos(now.saturating_sub(std::mem::replace(before, now)));
            true
        });
    }
}
