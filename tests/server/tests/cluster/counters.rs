//! Tests counters (`WITH (merge = delta)`) under load while nodes are killed. No acknowledged delta
//! is lost, no delta is applied twice, and no delta of an aborted transaction is applied.
//!
//! Single statements increment the first counter row. Its value must include every acknowledged
//! delta, and may include any delta with an unknown outcome. Transactions that also insert a ledger
//! row increment the second counter row. Its value must equal the ledger's sum exactly.
//!
//! Checks: D1, I1 for deltas.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use tests::bank::connect_soon;
use tests::connect::{rows, sqlstate};
use tests::wait::poll_async;
use tests::{Options, Server, forming};
use tokio_postgres::{Client, Error};

/// The number of writers on each node. It is high enough that their commits do not all share one
/// fsync, so several deltas are in flight when a node is killed.
const WRITERS_PER_NODE: usize = 8;
/// How many more commits [`Load::progress`] waits for.
const PROGRESS_COMMITS: i64 = 200;
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// The outcomes that the writers observed.
#[derive(Default)]
struct Tally {
    /// The acknowledged increments of the counter row with id 1.
    added: i64,
    unknown: i64,
    /// Ids of the acknowledged ledger rows.
    ledger_ids: Vec<i64>,
    unexpected_errors: Vec<String>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    answered: AtomicI64,
    next: AtomicI64,
}

async fn create(server: &Server) {
    let client = connect_soon(server).await;
    let setup =
        "create table counter (id int primary key, n bigint not null with (merge = delta), \
                 m bigint not null with (merge = delta));
                 create table ledger (id bigint primary key, amount bigint not null);
                 insert into counter values (1, 0, 0), (2, 0, 0)";
    client.batch_execute(setup).await.expect("the tables are made");
}

async fn add(client: &Client) -> Result<(), Error> {
    let update = "update counter set n = n + 1, m = m - 2 where id = 1";
    client.batch_execute(update).await
}

/// In one transaction, updates the counter row with id 2 twice and inserts a ledger row that
/// records the amount added.
async fn add_with_ledger_row(client: &Client, id: i64) -> Result<(), Error> {
    let amount = id % 7 + 1;
    client.batch_execute("begin").await?;
    let update = format!("update counter set n = n + {amount}, m = m + 1 where id = 2");
    client.batch_execute(&update).await?;
    client.batch_execute(&format!("insert into ledger values ({id}, {amount})")).await?;
    client.batch_execute("update counter set m = m - 1 where id = 2").await?;
    client.batch_execute("commit").await
}

/// Increments the counters until told to stop or until the connection is lost.
async fn write(client: Client, shared: Arc<Shared>) -> Tally {
    let mut tally = Tally::default();
    while !shared.stop.load(Ordering::Relaxed) {
        let id = shared.next.fetch_add(1, Ordering::Relaxed);
        let has_ledger_row = id % 2 == 0;
        let outcome = if has_ledger_row {
            add_with_ledger_row(&client, id).await
        } else {
            add(&client).await
        };
        match outcome {
            Ok(()) => {
                shared.answered.fetch_add(1, Ordering::Relaxed);
                if has_ledger_row {
                    tally.ledger_ids.push(id);
                } else {
                    tally.added += 1;
                }
            }
            Err(error) => {
                let code = error.code().map(|code| code.code());
                let is_in_doubt = code == Some("08007") || code.is_none();
                tally.unknown += i64::from(is_in_doubt && !has_ledger_row);
                // 57P03: the shard had no leader. 40001: the transaction began before the new
                // leader's election. In both cases the transaction had no effect.
                if !is_in_doubt && !["57P03", "40001"].contains(&code.unwrap_or_default()) {
                    tally.unexpected_errors.push(format!("{}: {error:?}", sqlstate(&error)));
                }
                if client.batch_execute("rollback").await.is_err() {
                    break;
                }
            }
        }
    }
    tally
}

/// Background writers on the given nodes.
struct Load {
    shared: Arc<Shared>,
    writers: Vec<tokio::task::JoinHandle<Tally>>,
}

impl Load {
    async fn start(servers: &[&Server], first_id: i64) -> Load {
        let shared = Arc::new(Shared { next: AtomicI64::new(first_id), ..Shared::default() });
        let mut writers = Vec::new();
        for server in servers {
            for _ in 0..WRITERS_PER_NODE {
                let client = connect_soon(server).await;
                writers.push(tokio::spawn(write(client, shared.clone())));
            }
        }
        Load { shared, writers }
    }

    /// Waits for `PROGRESS_COMMITS` more commits.
    async fn progress(&self, what: &str) {
        let wanted = self.shared.answered.load(Ordering::Relaxed) + PROGRESS_COMMITS;
        let done = poll_async(PROGRESS_TIMEOUT, || async {
            (self.shared.answered.load(Ordering::Relaxed) >= wanted).then_some(())
        });
        assert!(done.await.is_some(), "no additions {what}");
    }

    /// Stops the writers, adds their outcomes to `total`, and returns the next unused ledger id.
    async fn end(self, total: &mut Tally) -> i64 {
        self.shared.stop.store(true, Ordering::Relaxed);
        for writer in self.writers {
            let tally = writer.await.expect("a writer does not panic");
            assert!(tally.unexpected_errors.is_empty(), "{:?}", tally.unexpected_errors);
            total.added += tally.added;
            total.unknown += tally.unknown;
            total.ledger_ids.extend(tally.ledger_ids);
        }
        self.shared.next.load(Ordering::Relaxed)
    }
}

fn numbers(row: &str) -> Vec<i64> {
    row.split('|').map(|field| field.parse().expect("a number")).collect()
}

async fn check(server: &Server, total: &Tally, when: &str) {
    let client = connect_soon(server).await;
    client.batch_execute("begin").await.expect("a transaction");
    let found = rows(&client, "select n, m from counter order by id").await;
    let (first, second) = (numbers(&found[0]), numbers(&found[1]));
    let ledger = rows(&client, "select id, amount from ledger").await;
    client.batch_execute("commit").await.expect("it has read");
    let (least, most) = (total.added, total.added + total.unknown);
    assert!((least..=most).contains(&first[0]), "{when}: {} of {least} to {most}", first[0]);
    assert_eq!(first[1], -2 * first[0], "{when}: both columns of the first row");
    let ledger: Vec<Vec<i64>> = ledger.iter().map(|row| numbers(row)).collect();
    let sum: i64 = ledger.iter().map(|row| row[1]).sum();
    assert_eq!(second, [sum, 0], "{when}: the second row and its ledger");
    let present: HashSet<i64> = ledger.iter().map(|row| row[0]).collect();
    let lost: Vec<&i64> = total.ledger_ids.iter().filter(|id| !present.contains(id)).collect();
    assert!(lost.is_empty(), "{when}: acknowledged and lost: {lost:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn delta_counter_is_exact_after_repeated_crashes() {
    for adjudicators in [1, 4] {
        let mut server = Server::start(Options::adjudicators(adjudicators));
        create(&server).await;
        let (mut total, mut next) = (Tally::default(), 1);
        for round in 1..=3 {
            let load = Load::start(&[&server], next).await;
            load.progress("before the kill").await;
            server.kill();
            next = load.end(&mut total).await;
            server.restart();
            check(&server, &total, &format!("{adjudicators} adjudicators, kill {round}")).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn delta_counter_is_exact_on_all_nodes_after_a_leader_crash() {
    let mut servers = forming::nodes(3, &Options::adjudicators(2));
    create(&servers[0]).await;
    let mut total = Tally::default();
    // The first node, which is killed below, leads all journals.
    let load = Load::start(&servers.iter().collect::<Vec<_>>(), 1).await;
    load.progress("on three nodes").await;
    servers[0].kill();
    load.progress("after the leader was killed").await;
    load.end(&mut total).await;
    for server in &servers[1..] {
        check(server, &total, "after the leader was killed").await;
    }
    servers[0].restart();
    for server in &servers {
        check(server, &total, "when it is back").await;
    }
}
