//! A bank workload: transfers between accounts, a ledger of all transfers, and their invariants.
//!
//! Each transfer is one transaction that changes two balances and inserts one ledger row. A client
//! counts a transfer as acknowledged only after COMMIT succeeds. The invariants hold at all times,
//! also after any crash:
//!
//! - every acknowledged transfer has its ledger row (durability);
//! - every balance matches the ledger (atomicity);
//! - the sum of balances never changes;
//! - the ledger's index has as many entries as the ledger has rows.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_postgres::{Client, Error};

use crate::connect::{connect, rows, sqlstate, try_connect};
use crate::server::Server;

pub const ACCOUNTS: i64 = 64;
const WRITERS_PER_NODE: u64 = 2;
/// How many more acknowledged transfers [`Load::progress`] waits for.
const PROGRESS_TRANSFERS: u64 = 30;
const PROGRESS_TIMEOUT: std::time::Duration = std::time::Duration::from_mins(2);
const START_BALANCE: i64 = 1_000;

/// Creates the tables, empty.
const TABLES: &str = "drop table if exists ledger; drop table if exists account;
    create table account (id bigint primary key, balance bigint not null);
    create table ledger (id bigint primary key, source bigint not null, target bigint not null,
                         amount bigint not null)";

/// The outcomes that one or more writers observed.
#[derive(Debug, Default)]
pub struct Tally {
    /// Ids of the transfers whose COMMIT succeeded.
    pub acknowledged: Vec<i64>,
    pub conflicts: u64,
    /// Errors other than conflicts and disconnects. Each starts with its SQLSTATE.
    pub unexpected_errors: Vec<String>,
    pub was_disconnected: bool,
}

pub async fn create(server: &Server) -> Result<(), Error> {
    let client = connect(server).await;
    client
        .batch_execute(&format!("{TABLES}; create index ledger_source on ledger (source)"))
        .await?;
    let values: Vec<String> = (0..ACCOUNTS).map(|id| format!("({id}, {START_BALANCE})")).collect();
    client.batch_execute(&format!("insert into account values {}", values.join(", "))).await
}

/// Makes transfers on one connection until told to stop or until the connection is lost.
pub async fn write(
    server_client: Client,
    seed: u64,
    stop: Arc<AtomicBool>,
    next: Arc<AtomicU64>,
    answered: Arc<AtomicU64>,
) -> Tally {
    write_paced(server_client, seed, stop, next, answered, None).await
}

/// As [`write()`], with a pause before each transfer.
pub async fn write_paced(
    server_client: Client,
    seed: u64,
    stop: Arc<AtomicBool>,
    next: Arc<AtomicU64>,
    answered: Arc<AtomicU64>,
    pause: Option<std::time::Duration>,
) -> Tally {
    let mut random = StdRng::seed_from_u64(seed);
    let mut tally = Tally::default();
    while !stop.load(Ordering::Relaxed) {
        if let Some(pause) = pause {
            tokio::time::sleep(pause).await;
        }
        let id = i64::try_from(next.fetch_add(1, Ordering::Relaxed)).expect("few transfers");
        let source = random.random_range(0..ACCOUNTS);
        let target = (source + random.random_range(1..ACCOUNTS)) % ACCOUNTS;
        let amount = random.random_range(1..10);
        match transfer(&server_client, id, source, target, amount).await {
            Ok(()) => {
                tally.acknowledged.push(id);
                answered.fetch_add(1, Ordering::Relaxed);
            }
            Err(_) if server_client.is_closed() => {
                tally.was_disconnected = true;
                break;
            }
            Err(error) => {
                match error.code().map(|code| code.code()) {
                    Some("40001") => tally.conflicts += 1,
                    // The node is shutting down.
                    Some("57P01") => {
                        tally.was_disconnected = true;
                        break;
                    }
                    Some(code) => tally.unexpected_errors.push(format!("{code}: {error:?}")),
                    // The connection broke before the response arrived.
                    None => {
                        tally.was_disconnected = true;
                        break;
                    }
                }
                if server_client.batch_execute("rollback").await.is_err() {
                    tally.was_disconnected = true;
                    break;
                }
            }
        }
    }
    tally
}

/// Background writers, `WRITERS_PER_NODE` on each given node.
pub struct Load {
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicU64>,
    writers: Vec<tokio::task::JoinHandle<Tally>>,
}

impl Load {
    pub async fn start(servers: &[&Server], next: &Arc<AtomicU64>) -> Load {
        Load::start_paced(servers, next, None).await
    }

    /// As [`Load::start`], with a pause before each transfer.
    pub async fn start_paced(
        servers: &[&Server],
        next: &Arc<AtomicU64>,
        pause: Option<std::time::Duration>,
    ) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let answered = Arc::new(AtomicU64::new(0));
        let mut writers = Vec::new();
        // Each load of a test makes other transfers.
        static LOADS: AtomicU64 = AtomicU64::new(0);
        let mut seeds =
            StdRng::seed_from_u64(crate::seed() + LOADS.fetch_add(1, Ordering::Relaxed));
        for server in servers {
            for _ in 0..WRITERS_PER_NODE {
                let client = connect_soon(server).await;
                let (stop, next, answered) = (stop.clone(), next.clone(), answered.clone());
                let seed = seeds.random();
                writers.push(tokio::spawn(write_paced(client, seed, stop, next, answered, pause)));
            }
        }
        Load { stop, answered, writers }
    }

    /// Waits until `PROGRESS_TRANSFERS` more transfers are acknowledged. On timeout, panics with
    /// the logs of `servers`.
    pub async fn progress(&self, what: &str, servers: &[&Server]) {
        let wanted = self.answered.load(Ordering::Relaxed) + PROGRESS_TRANSFERS;
        let done = crate::wait::poll_async(PROGRESS_TIMEOUT, || async {
            (self.answered.load(Ordering::Relaxed) >= wanted).then_some(())
        });
        if done.await.is_none() {
            let logs: Vec<String> = servers.iter().map(|server| server.log()).collect();
            panic!("no transfers {what}:\n{}", logs.join("\n----\n"));
        }
    }

    /// Stops the writers and appends their acknowledged transfers. The only errors allowed are
    /// conflicts, disconnects and unknown outcomes (08007).
    pub async fn end(self, acknowledged: &mut Vec<i64>) {
        self.stop.store(true, Ordering::Relaxed);
        for writer in self.writers {
            let tally = writer.await.expect("a writer does not panic");
            let unexpected_errors: Vec<&String> = tally
                .unexpected_errors
                .iter()
                .filter(|error| !error.starts_with("08007"))
                .collect();
            assert!(unexpected_errors.is_empty(), "{unexpected_errors:?}");
            acknowledged.extend(tally.acknowledged);
        }
    }

    /// Stops the writers and returns their acknowledged transfers. Panics on a disconnect or any
    /// error but a conflict.
    pub async fn end_without_errors(self) -> Vec<i64> {
        self.stop.store(true, Ordering::Relaxed);
        let mut acknowledged = Vec::new();
        for writer in self.writers {
            let tally = writer.await.expect("a writer does not panic");
            assert!(tally.unexpected_errors.is_empty(), "{:?}", tally.unexpected_errors);
            assert!(!tally.was_disconnected, "a connection was lost");
            acknowledged.extend(tally.acknowledged);
        }
        acknowledged
    }
}

async fn transfer(
    client: &Client,
    id: i64,
    source: i64,
    target: i64,
    amount: i64,
) -> Result<(), Error> {
    client.batch_execute("begin").await?;
    let take = "update account set balance = balance - $1 where id = $2";
    client.execute(take, &[&amount, &source]).await?;
    let give = "update account set balance = balance + $1 where id = $2";
    client.execute(give, &[&amount, &target]).await?;
    let note = "insert into ledger (id, source, target, amount) values ($1, $2, $3, $4)";
    client.execute(note, &[&id, &source, &target, &amount]).await?;
    client.batch_execute("commit").await
}

/// Retries until the node accepts a connection.
pub async fn connect_soon(server: &Server) -> Client {
    let limit = std::time::Duration::from_secs(30);
    let client = crate::wait::poll_async(limit, || async { try_connect(server).await.ok() }).await;
    client.expect("the node takes connections")
}

/// The rows of a query with `N` integer columns.
async fn numbers<const N: usize>(client: &Client, sql: &str) -> Vec<[i64; N]> {
    let parse = |row: &String| -> [i64; N] {
        let mut fields = row.split('|').map(|field| field.parse::<i64>().expect("a number"));
        std::array::from_fn(|_| fields.next().expect("a column"))
    };
    rows(client, sql).await.iter().map(parse).collect()
}

/// Checks the invariants and returns one message per violation.
pub async fn violations(server: &Server, acknowledged: &[i64]) -> Vec<String> {
    let client = connect_soon(server).await;
    if let Err(error) = client.batch_execute("begin").await {
        return vec![format!("no transaction: {}", sqlstate(&error))];
    }
    let ledger =
        numbers(&client, "select id, source, target, amount from ledger order by id").await;
    let balances = numbers(&client, "select id, balance from account order by id").await;
    let indexed = "select count(*) from ledger where source >= 0 and source < 1000000";
    let by_index = rows(&client, indexed).await;
    let mut found = checkers::invariants::ledger(&ledger, &balances, ACCOUNTS, START_BALANCE);
    let mut present = HashSet::new();
    for &[id, ..] in &ledger {
        if !present.insert(id) {
            found.push(format!("transfer {id} is there twice"));
        }
    }
    let lost: Vec<&i64> = acknowledged.iter().filter(|id| !present.contains(id)).collect();
    if !lost.is_empty() {
        found.push(format!("{} acknowledged transfers are lost: {lost:?}", lost.len()));
    }
    if by_index != [ledger.len().to_string()] {
        found.push(format!("the index finds {by_index:?} rows of {}", ledger.len()));
    }
    found
}
