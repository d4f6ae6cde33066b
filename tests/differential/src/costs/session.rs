//! A new server with one session, and the CPU time that the server spends on a statement.
//!
//! On PostgreSQL that is the time of the session's process. On Quorate it is the time of the whole
//! node, which includes its background work.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{io, thread};

use growth::{Form, Query};

use crate::servers::{Instance, VERIFY_PLANS};
use crate::wire::{Answer, Connection, Diagnostic};

/// A sample repeats its statement until it has this much CPU time, or [`SAMPLE_RUNS`] runs.
pub const SAMPLE_TIME: Duration = Duration::from_millis(30);
/// A prepared statement may change to a generic plan after five runs.
const SAMPLE_RUNS: u32 = 6;
/// Loading a million rows takes minutes.
const READ_TIMEOUT: Duration = Duration::from_mins(30);
/// A server is idle if it uses less than a twentieth of a core during this time.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_LIMIT: Duration = Duration::from_secs(30);
/// Without parallel workers, the session's process does all the work. The time to compile
/// expressions would hide slow plans. The memory is about that of Quorate's defaults, and both
/// servers sync their commits.
const POSTGRES_SETTINGS: [&str; 7] = [
    "fsync=on",
    "max_parallel_workers_per_gather=0",
    "jit=off",
    "shared_buffers=512MB",
    "work_mem=64MB",
    "random_page_cost=1.1",
    "max_locks_per_transaction=1024",
];
const STATEMENT: &str = "q";

/// The mean times of one run of a statement, with its BEGIN and the end of its transaction.
#[derive(Default)]
pub struct Sample {
    pub cpu: Duration,
    pub elapsed: Duration,
    /// The error of the last run.
    pub error: Option<Diagnostic>,
}

pub struct Session {
    name: &'static str,
    connection: Connection,
    /// The process whose CPU time counts.
    process: u32,
    _server: Instance,
}

impl Session {
    pub fn postgres() -> Result<Session, String> {
        let server = Instance::start_postgres_with(&POSTGRES_SETTINGS)?;
        let mut session = Session::open("PostgreSQL", server)?;
        let process = text(&session.require("select pg_backend_pid()")?);
        session.process = process.parse().map_err(|_| format!("{process} is no process id"))?;
        Ok(session)
    }

    pub fn quorate(program: &Path) -> Result<Session, String> {
        let server = Instance::start_quorate_with(program, &[], &[(VERIFY_PLANS, "false")])?;
        Session::open("Quorate", server)
    }

    fn open(name: &'static str, server: Instance) -> Result<Session, String> {
        let connection = Connection::open_with_timeout(&server.address, READ_TIMEOUT);
        let connection = connection.map_err(|error| format!("{name}: {error}"))?;
        let process = server.process_id().expect("this program started the server");
        let mut session = Session { name, connection, process, _server: server };
        session.require(growth::CREATE_ROLE)?;
        session.require(growth::SETTINGS)?;
        Ok(session)
    }

    pub fn set_up(&mut self, statements: &[String]) -> Result<(), String> {
        for sql in statements {
            self.require(sql)?;
        }
        self.require("vacuum")?;
        self.wait_until_idle()
    }

    /// Waits for the end of background work, but at most for [`IDLE_LIMIT`].
    pub fn wait_until_idle(&self) -> Result<(), String> {
        let begun = Instant::now();
        loop {
            let before = cpu_time(self.process)?;
            thread::sleep(IDLE_INTERVAL);
            let used = cpu_time(self.process)?.saturating_sub(before);
            if used < IDLE_INTERVAL / 20 || begun.elapsed() > IDLE_LIMIT {
                return Ok(());
            }
        }
    }

    pub fn prepare(&mut self, query: &Query) -> Result<(), String> {
        self.require("deallocate all")?;
        let answer = self.connection.prepare(STATEMENT, &query.prepared, &query.types);
        self.succeeded(answer, &query.prepared).map(drop)
    }

    /// Measures a statement. One that runs longer than `timeout` fails with 57014.
    pub fn sample(
        &mut self,
        query: &Query,
        form: Form,
        timeout: Duration,
    ) -> Result<Sample, String> {
        let (begun, before) = (Instant::now(), cpu_time(self.process)?);
        let mut runs = 0;
        loop {
            let error = self.run(query, form, timeout);
            let error = error.map_err(|error| format!("{}: {error}", self.name))?;
            let cpu = cpu_time(self.process)?.saturating_sub(before);
            runs += 1;
            if error.is_some() || runs == SAMPLE_RUNS || cpu >= SAMPLE_TIME {
                return Ok(Sample { cpu: cpu / runs, elapsed: begun.elapsed() / runs, error });
            }
        }
    }

    /// Runs the query in a transaction of its own, and returns its error.
    fn run(
        &mut self,
        query: &Query,
        form: Form,
        timeout: Duration,
    ) -> io::Result<Option<Diagnostic>> {
        let begin =
            format!("{}; SET LOCAL statement_timeout = {}", query.begin(), timeout.as_millis());
        let mut error = self.connection.simple(&begin, None)?.error;
        let answer = match form {
            Form::Simple => self.connection.simple(&query.simple, None)?,
            Form::Prepared => self.connection.execute(STATEMENT, &query.values)?,
        };
        error = error.or(answer.error);
        if let Some(fetch) = query.fetch() {
            error = error.or(self.connection.simple(fetch, None)?.error);
        }
        let mut end = self.connection.simple(query.end(), None)?;
        if end.state != b'I' {
            // A timeout that comes too late for the query can cancel the next statement.
            end = self.connection.simple("ROLLBACK", None)?;
        }
        Ok(error.or(end.error))
    }

    /// The output of EXPLAIN, or why there is none.
    pub fn plan(&mut self, query: &Query) -> Result<String, String> {
        self.require(query.begin())?;
        let plan = self.require(&format!("explain {}", query.simple));
        self.require("rollback")?;
        Ok(plan.map_or_else(|error| error, |plan| format!("{}:\n{}", self.name, text(&plan))))
    }

    fn require(&mut self, sql: &str) -> Result<Answer, String> {
        let answer = self.connection.simple(sql, None);
        self.succeeded(answer, sql)
    }

    fn succeeded(&self, answer: io::Result<Answer>, sql: &str) -> Result<Answer, String> {
        match answer {
            Ok(Answer { error: Some(error), .. }) => Err(error.to_string()),
            answer => answer.map_err(|error| error.to_string()),
        }
        .map_err(|error| format!("{}: {sql:.200}: {error}", self.name))
    }
}

/// The values of an answer, one on each line.
fn text(answer: &Answer) -> String {
    let values = answer.rows.iter().flatten().flatten();
    values.map(|value| String::from_utf8_lossy(value)).collect::<Vec<_>>().join("\n")
}

/// The CPU time of a process, with that of its exited threads. `/proc` has this sum only in steps
/// of 10 ms.
#[expect(unsafe_code, reason = "rustix cannot read the CPU clock of another process")]
fn cpu_time(process: u32) -> Result<Duration, String> {
    let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
    // SAFETY: each call only writes to the local variable that it is given.
    let is_read = unsafe {
        libc::clock_getcpuclockid(process.cast_signed(), &raw mut clock) == 0
            && libc::clock_gettime(clock, &raw mut time) == 0
    };
    if !is_read {
        return Err(format!("cannot read the CPU time of process {process}"));
    }
    Ok(Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}
