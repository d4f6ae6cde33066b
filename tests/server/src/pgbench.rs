//! Runs pgbench against one node while that node restarts, and checks that every transaction that
//! pgbench counted is stored.
//!
//! The script is pgbench's TPC-B, except that it has 5,000 accounts and each history row records
//! the id of its pgbench run. The environment variable `PGBENCH` overrides the pgbench binary.

use std::io::Write;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::connect::{connect, rows};
use crate::server::Server;
use crate::wait::poll;

const CLIENTS: u64 = 2;
const RUN_SECONDS: &str = "3";
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
const PROGRESS_TIMEOUT: Duration = Duration::from_mins(2);
pub const ROWS: &str = "insert into pgbench_branches values (1, 0);
    insert into pgbench_tellers select generate_series(1, 10), 1, 0;
    insert into pgbench_accounts select generate_series(1, 5000), 1, 0";
const SCRIPT: &str = r"\set aid random(1, 5000)
\set tid random(1, 10)
\set delta random(-5000, 5000)
BEGIN;
UPDATE pgbench_accounts SET abalance = abalance + :delta WHERE aid = :aid;
SELECT abalance FROM pgbench_accounts WHERE aid = :aid;
UPDATE pgbench_tellers SET tbalance = tbalance + :delta WHERE tid = :tid;
UPDATE pgbench_branches SET bbalance = bbalance + :delta WHERE bid = 1;
INSERT INTO pgbench_history VALUES (:tid, 1, :aid, :delta, CURRENT_TIMESTAMP, :run);
END;
";

/// The result of one execution of pgbench.
#[derive(Debug)]
pub struct Run {
    id: u64,
    pub acknowledged: u64,
    /// Whether pgbench was aborted. If so, each of its clients may have committed one transaction
    /// that was not acknowledged.
    was_aborted: bool,
}

/// Runs pgbench again and again until it is stopped or dropped.
pub struct Pgbench {
    stop: Arc<AtomicBool>,
    good_runs: Arc<AtomicU64>,
    thread: Option<JoinHandle<Vec<Run>>>,
}

/// pgbench, with the options to connect to `address`.
pub fn command(address: SocketAddr) -> Command {
    let mut command = Command::new(std::env::var_os("PGBENCH").unwrap_or_else(|| "pgbench".into()));
    command.args(["-h", &address.ip().to_string(), "-p", &address.port().to_string()]);
    command.args(["-U", "admin"]).env("PGDATABASE", "postgres").env("LC_ALL", "C");
    command
}

/// Creates the tables. [`ROWS`] fills them.
pub fn create_tables(server: &Server) {
    let output = command(server.sql_address()).args(["-i", "-I", "dtp"]).output();
    let output = output.expect("pgbench is installed, or PGBENCH names it");
    assert!(output.status.success(), "{output:?}");
}

fn run_once(address: SocketAddr) -> Run {
    static NEXT_ID: AtomicU64 = AtomicU64::new(0);
    let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
    let mut command = command(address);
    command.args(["-n", "-f", "-", "--max-tries=0", "-T", RUN_SECONDS]);
    command.args(["-c", &CLIENTS.to_string(), "-D", &format!("run={id}")]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().expect("pgbench starts");
    child.stdin.take().expect("piped").write_all(SCRIPT.as_bytes()).expect("pgbench reads");
    let output = child.wait_with_output().expect("pgbench ends");
    let count = String::from_utf8_lossy(&output.stdout).lines().find_map(|line| {
        line.strip_prefix("number of transactions actually processed: ")?.parse().ok()
    });
    Run { id, acknowledged: count.unwrap_or(0), was_aborted: !output.status.success() }
}

impl Pgbench {
    pub fn start(server: &Server) -> Pgbench {
        let (stop, good_runs) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let (address, stopped, good) = (server.sql_address(), stop.clone(), good_runs.clone());
        let thread = std::thread::spawn(move || {
            let mut runs = Vec::new();
            while !stopped.load(Ordering::Relaxed) {
                let run = run_once(address);
                if run.was_aborted {
                    std::thread::sleep(RECONNECT_DELAY);
                } else if run.acknowledged > 0 {
                    good.fetch_add(1, Ordering::Relaxed);
                }
                runs.push(run);
            }
            runs
        });
        Pgbench { stop, good_runs, thread: Some(thread) }
    }

    /// Waits for the next successful execution of pgbench: one that commits transactions and ends
    /// without an error.
    pub fn progress(&self) {
        let good = || self.good_runs.load(Ordering::Relaxed);
        let before = good();
        poll(PROGRESS_TIMEOUT, || (good() > before).then_some(())).expect("pgbench commits");
    }

    pub fn stop(mut self) -> Vec<Run> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().expect("not stopped before").join().expect("the thread does not panic")
    }
}

impl Drop for Pgbench {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Panics unless the node has stored the acknowledged transactions of every pgbench run, and
/// pgbench's balances add up.
pub async fn verify(server: &Server, runs: &[Run]) {
    let client = connect(server).await;
    let counts =
        rows(&client, "select trim(filler), count(*) from pgbench_history group by 1").await;
    for run in runs {
        let stored = counts.iter().find_map(|row| row.strip_prefix(&format!("{}|", run.id)));
        let stored: u64 = stored.map_or(0, |count| count.parse().expect("a number"));
        let most = run.acknowledged + if run.was_aborted { CLIENTS } else { 0 };
        assert!((run.acknowledged..=most).contains(&stored), "{stored} stored of {run:?}");
    }
    let sums = "select sum(abalance) from pgbench_accounts union select sum(tbalance) from pgbench_tellers
        union select sum(bbalance) from pgbench_branches union select sum(delta) from pgbench_history";
    let sums = rows(&client, sums).await;
    assert_eq!(sums.len(), 1, "the balances differ: {sums:?}");
}
