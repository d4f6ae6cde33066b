//! Pauses a node during bulk loads, table rewrites and index builds, for longer than any lease
//! lasts. Meanwhile another node restarts.
//!
//! An acknowledged change must be fully applied, and a rejected change must be absent. A change
//! with an unknown outcome must be either fully applied or absent. The nodes run with tiny
//! thresholds, so even a few rows are committed ahead or staged, and leases are short.
//! `SILENCE_ROUNDS` sets the number of pauses, and `SEED` chooses the thresholds, the nodes and the
//! statements that each pause interrupts.

use std::time::Duration;

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::process::Signal;
use tests::command::assert_intact;
use tests::connect::{connect, sqlstate, try_connect};
use tests::server::metric;
use tests::wait::{poll, poll_async};
use tests::{Options, Server, forming};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_postgres::Client;

use super::{LIMIT, retry};

/// How long a node is paused. The pause outlasts every lease. It also outlasts the cleanup delay
/// for the leftover data of an abandoned schema change.
const PAUSE: Duration = Duration::from_secs(9);
const MODES: [&str; 2] = ["optimistic", "locking"];

/// The SQL that creates and fills a test table. In this file's statements, `@` stands for the name
/// of the table.
const SETUP: &str = "drop table if exists @; create table @ (id int primary key, v int);
    insert into @ select g, g from generate_series(1, 30) g";
const STATE: &str = "select concat_ws(' ', count(*), sum(v), pg_typeof(min(v)),
    (select count(*) from pg_index where indrelid = '@'::regclass and indisvalid)) from @";
const UNCHANGED: &str = "30 465 integer 1";
const SWAP: &str = "lock table @; drop table @; alter table @_next rename to @";
/// A query that makes the transaction advance its snapshot. In locking mode, every statement does
/// that.
const READ: &str = "select count(*) from ticks";

/// The schema changes under test. Each entry has the change's statements, and the result that the
/// `STATE` query returns once the change is applied.
const CHANGES: [(&[&str], &str); 8] = [
    (
        &[
            "begin; create table @_next (id int primary key, v int);
                insert into @_next select g, g from generate_series(1, 60) g",
            SWAP,
            "commit",
        ],
        "60 1830 integer 1",
    ),
    (
        &[
            "begin; create table @_next as select g id, g v from generate_series(1, 60) g",
            SWAP,
            "commit",
        ],
        "60 1830 integer 0",
    ),
    (
        &[
            "begin; truncate @; insert into @ select g, g from generate_series(1, 59) g",
            "insert into @ values (60, 60)",
            "commit",
        ],
        "60 1830 integer 1",
    ),
    (&["begin; alter table @ alter v type bigint", READ, "commit"], "30 465 bigint 1"),
    (&["begin; create unique index on @ (v)", READ, "commit"], "30 465 integer 2"),
    (&["begin; update @ set v = v + 1", READ, "commit"], "30 495 integer 1"),
    (&["alter table @ alter v type bigint"], "30 465 bigint 1"),
    (&["create index concurrently on @ (v)"], "30 465 integer 2"),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Open,
    Committed,
    Refused,
    Unknown,
}

/// One schema change under test, with its table and its own connection.
struct Change {
    table: String,
    statements: &'static [&'static str],
    changed: &'static str,
    client: Client,
    /// How many statements have run.
    done: usize,
    outcome: Outcome,
}

impl Change {
    /// Runs the remaining statements whose index is below `end`. Stops at the first one that fails.
    async fn run_to(&mut self, end: usize) {
        while self.outcome == Outcome::Open && self.done < end {
            let sql = self.statements[self.done].replace('@', &self.table);
            let answer = timeout(2 * LIMIT, self.client.batch_execute(&sql)).await;
            let answer = answer.unwrap_or_else(|_| panic!("no answer to {sql}"));
            self.done += 1;
            let is_last = self.done == self.statements.len();
            let Err(error) = answer else {
                self.outcome = if is_last { Outcome::Committed } else { Outcome::Open };
                continue;
            };
            let code = sqlstate(&error);
            let is_expected = ["08", "40", "55", "57", "72"].contains(&&code[..2]);
            assert!(is_expected || error.is_closed(), "{sql}: {error:?}");
            // Decide whether the change certainly failed. For a single-statement change, even a
            // 40001 error leaves the outcome unknown, because another node may complete the
            // change's background job.
            let is_refused = !is_last || code == "40001" && self.statements.len() > 1;
            self.outcome = if is_refused { Outcome::Refused } else { Outcome::Unknown };
            // Ignore an error. The rollback fails only if the session has ended, and then its locks
            // are released anyway.
            let _ = self.client.batch_execute("rollback").await;
        }
    }

    async fn verify(&self, observer: &Client) {
        let sql = STATE.replace('@', &self.table);
        let read = || async { observer.query_one(&sql, &[]).await.ok() };
        let state: String = poll_async(LIMIT, read).await.expect("the table is readable").get(0);
        let is_right = match self.outcome {
            Outcome::Committed => state == self.changed,
            Outcome::Refused => state == UNCHANGED,
            Outcome::Unknown => state == self.changed || state == UNCHANGED,
            Outcome::Open => false,
        };
        assert!(
            is_right,
            "{} is {state} after {:?}: {:?}",
            self.table, self.outcome, self.statements
        );
    }
}

async fn prepare(node: &Server, round: u64) -> Vec<Change> {
    let mut changes = Vec::new();
    for mode in MODES {
        for (number, (statements, changed)) in CHANGES.into_iter().enumerate() {
            let (table, client) = (format!("{mode}_{number}_{round}"), connect(node).await);
            retry(&client, &SETUP.replace('@', &table)).await;
            retry(&client, &format!("set quorate.concurrency = {mode}")).await;
            changes.push(Change {
                table,
                statements,
                changed,
                client,
                done: 0,
                outcome: Outcome::Open,
            });
        }
    }
    changes
}

/// Waits until the node can commit again, and returns a new session on it.
async fn recovered(node: &Server) -> Client {
    let attempt = || async {
        let client = try_connect(node).await.ok()?;
        client.batch_execute("insert into ticks values (1)").await.ok().map(|()| client)
    };
    poll_async(LIMIT, attempt).await.expect("the node commits again")
}

async fn run_round(nodes: &mut [Server], round: u64, random: &mut StdRng) {
    let paused = random.random_range(0..nodes.len());
    let restarted = (paused + random.random_range(1..nodes.len())) % nodes.len();
    let mut changes = prepare(&nodes[paused], round).await;

    // Start each schema change before the node is paused, by running its first `begun` statements.
    // `interrupted` records how many statements each change will have sent by the end of the pause.
    let mut interrupted = Vec::new();
    for change in &mut changes {
        let count = change.statements.len();
        let is_idle = count > 1 && random.random_ratio(2, 3);
        let begun = if is_idle { 1 } else { random.random_range(0..count) };
        change.run_to(begun).await;
        interrupted.push(if is_idle { begun } else { begun + 1 });
    }

    // Commit a write through the node that is about to restart. This forces the node to apply all
    // earlier commits, including the rows that the unfinished schema changes have committed ahead
    // or staged. If the node is then stopped cleanly, it finds these rows at startup and treats
    // them as orphaned.
    drop(recovered(&nodes[restarted]).await);
    let is_orderly = round == 0 || random.random();
    if is_orderly {
        nodes[restarted].stop();
    } else {
        nodes[restarted].kill();
    }
    let starts_before_pause: bool = random.random();
    if starts_before_pause {
        nodes[restarted].restart();
    }
    let resume = |(mut change, end): (Change, usize)| {
        tokio::spawn(async move {
            change.run_to(end).await;
            change
        })
    };
    let running: Vec<_> = changes.into_iter().zip(interrupted).map(resume).collect();
    sleep(Duration::from_millis(random.random_range(0..100))).await;

    nodes[paused].signal(Signal::STOP);
    if !starts_before_pause {
        nodes[restarted].restart();
    }
    let end = Instant::now() + PAUSE;
    if round == 0 {
        let reclaimed = || metric(&nodes[restarted], "quorate_reclaimed_ranges_total");
        let has_reclaimed = poll(LIMIT, || reclaimed().filter(|ranges| *ranges > 0.0));
        assert!(has_reclaimed.is_some(), "nothing that was committed ahead is deleted");
    }
    sleep_until(end).await;
    nodes[paused].signal(Signal::CONT);

    let mut observers = Vec::new();
    for node in nodes.iter() {
        observers.push(recovered(node).await);
    }
    // Finish all schema changes concurrently, because the open transaction of one change can block
    // the others.
    let finish = |task: tokio::task::JoinHandle<Change>| async move {
        let mut change = task.await.expect("no statement fails unexpectedly");
        change.run_to(change.statements.len()).await;
        change
    };
    let mut changes = join_all(running.into_iter().map(finish)).await;
    for change in &changes {
        eprintln!("{}: {:?} at statement {}", change.table, change.outcome, change.done);
        for observer in &observers {
            change.verify(observer).await;
        }
    }

    // A rejected change must succeed when it is retried.
    for change in &mut changes {
        let deadline = Instant::now() + LIMIT;
        while change.outcome == Outcome::Refused && !change.client.is_closed() {
            assert!(Instant::now() < deadline, "{} stays refused", change.table);
            (change.done, change.outcome) = (0, Outcome::Open);
            change.run_to(change.statements.len()).await;
            change.verify(&observers[restarted]).await;
        }
    }
    assert_intact(&nodes[paused]);
    for change in changes.iter().filter(|change| change.outcome == Outcome::Committed) {
        retry(&observers[paused], &format!("drop table if exists {}", change.table)).await;
    }
}

/// Checks: D2
#[tokio::test(flavor = "multi_thread")]
async fn bulk_changes_are_atomic_when_a_node_pauses_beyond_all_leases() {
    let seed = tests::seed();
    let rounds = std::env::var("SILENCE_ROUNDS").map_or(1, |text| text.parse().expect("a number"));
    eprintln!(
        "replay: SEED={seed} SILENCE_ROUNDS={rounds} cargo test -p tests --test cluster long_pauses"
    );
    let tiny = format!("--tiny-thresholds={}", seed.max(1));
    let mut nodes = forming::nodes(3, &Options::default().with(&[&tiny, "--version-retention=1s"]));
    retry(&connect(&nodes[0]).await, "create table if not exists ticks (n int)").await;
    let mut random = StdRng::seed_from_u64(seed);
    for round in 0..rounds {
        run_round(&mut nodes, round, &mut random).await;
    }
}
