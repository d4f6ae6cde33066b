//! The application of a soak. It deletes as much as it inserts, so its data does not grow.
//!
//! Each node has one client, which sends the requests of [`MIX`] in turn and listens for new jobs. A
//! fourth client reads the change feed. Clients retry only conflicts; any other error ends the soak.

use std::cell::Cell;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::select_all;
use futures::{FutureExt, StreamExt};
use tests::Server;
use tests::connect::{config, rows, try_connect};
use tests::wait::poll_async;
use tokio::sync::RwLock;
use tokio::time::{MissedTickBehavior, interval};
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, Client, NoTls};

use crate::cluster::Result;

const ACCOUNTS: u64 = 2_000;
/// The number of transfers of each client that the ledger keeps.
const LEDGER_ROWS: u64 = 200;
const ATTEMPTS: usize = 100;
const FEED_INTERVAL: Duration = Duration::from_secs(1);
const LIMIT: Duration = Duration::from_mins(2);

const SCHEMA: &str = "
    CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL, note text);
    CREATE TABLE ledger (
        id uuid PRIMARY KEY DEFAULT gen_random_uuid(), client int, number bigint, xid bigint,
        account int REFERENCES accounts, UNIQUE (client, number));
    CREATE TABLE jobs (id bigserial PRIMARY KEY, payload jsonb);
    CREATE TABLE workers (id int PRIMARY KEY, done bigint);
    INSERT INTO workers SELECT id, 0 FROM generate_series(0, 2) id";

const CHANGES: &str = "SELECT count(*) FILTER (WHERE data LIKE 'table public.jobs: INSERT%')
    FROM pg_logical_slot_get_changes('soak', NULL, NULL)";

/// The size of the event log: the descriptions, and about 32 bytes for each key and author.
const EVENT_BYTES: &str = "SELECT coalesce(sum(octet_length(description) + 32), 0) FROM sys.events";

#[derive(Clone, Copy)]
enum Request {
    Transfer,
    Read,
    Enqueue,
    Work,
    /// A new connection that uses a temporary table.
    Report,
    /// The next step of a cycle of DDL.
    Migrate,
}

/// Each kind of request, and how many of a hundred requests are of that kind.
const MIX: [(Request, u64); 6] = [
    (Request::Transfer, 25),
    (Request::Read, 39),
    (Request::Enqueue, 15),
    (Request::Work, 16),
    (Request::Report, 3),
    (Request::Migrate, 2),
];

/// A cycle of DDL, in which `{}` stands for a suffix that no earlier cycle has used. The statistics of
/// a dropped table stay for up to ten minutes, so the cycle first replaces them with empty ones.
const MIGRATION: [&str; 7] = [
    "CREATE TABLE t_{} (id serial PRIMARY KEY, name text)",
    "INSERT INTO t_{} (name) SELECT md5(n::text) FROM generate_series(1, 50) n; ANALYZE t_{}",
    "CREATE INDEX CONCURRENTLY ON t_{} (name)",
    "ALTER TABLE t_{} ADD COLUMN seen timestamptz DEFAULT now()",
    "CREATE ROLE r_{}; GRANT SELECT ON t_{} TO r_{}",
    "TRUNCATE t_{}; ANALYZE t_{}",
    "DROP TABLE t_{}; DROP ROLE r_{}",
];

/// The kind of a client's request number `turn`. The step of 37 spreads each kind over the hundred.
fn request_at(turn: u64) -> Request {
    let all = MIX.iter().flat_map(|(request, share)| (0..*share).map(move |_| *request));
    all.cycle().nth((turn * 37 % 100) as usize).expect("a cycle has no end")
}

pub struct Application<'a> {
    nodes: &'a [Server],
    /// The connection to each node, and the number of notifications that it has received.
    clients: Vec<(Client, Arc<AtomicU64>)>,
    feed: Client,
    /// Whether to stop. Each request holds the lock for reading.
    is_paused: RwLock<bool>,
    transactions: Cell<u64>,
    enqueued: Cell<u64>,
    /// The number of new jobs that the change feed has reported.
    fed: Cell<u64>,
}

impl<'a> Application<'a> {
    pub async fn create(nodes: &'a [Server]) -> Result<Application<'a>> {
        let feed = try_connect(&nodes[1]).await?;
        feed.batch_execute(SCHEMA).await?;
        let fill = "INSERT INTO accounts SELECT id, 0, repeat('x', 80) FROM generate_series";
        feed.batch_execute(&format!("{fill}(0, {ACCOUNTS} - 1) id")).await?;
        rows(&feed, "SELECT pg_create_logical_replication_slot('soak', 'test_decoding')").await;
        let mut clients = Vec::new();
        for node in nodes {
            clients.push(listening_client(node).await?);
        }
        let (transactions, enqueued, fed) = Default::default();
        let is_paused = RwLock::new(false);
        Ok(Application { nodes, clients, feed, is_paused, transactions, enqueued, fed })
    }

    pub fn transactions(&self) -> u64 {
        self.transactions.get()
    }

    pub async fn event_bytes(&self) -> Result<u64> {
        Ok(self.feed.query_one(EVENT_BYTES, &[]).await?.get::<_, i64>(0).unsigned_abs())
    }

    /// Sends `rate` requests a second, and returns the first error.
    pub async fn run(&self, rate: u32) -> Box<dyn Error + Send + Sync> {
        let pause = Duration::from_secs(self.clients.len() as u64) / rate;
        let clients = (0..self.clients.len())
            .map(|index| self.repeat(pause, move |turn| self.request(index, turn)).boxed_local());
        let feed = self.repeat(FEED_INTERVAL, |_| self.read_feed()).boxed_local();
        select_all(clients.chain([feed])).await.0
    }

    /// Waits for the running requests, and prevents new ones.
    pub async fn pause(&self) -> Result<()> {
        let paused = tokio::time::timeout(LIMIT, self.is_paused.write()).await;
        *paused.map_err(|_| "a request does not end")? = true;
        Ok(())
    }

    async fn repeat<F: Future<Output = Result<()>>>(
        &self,
        pause: Duration,
        step: impl Fn(u64) -> F,
    ) -> Box<dyn Error + Send + Sync> {
        let (mut ticks, mut turn) = (interval(pause), 0);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        loop {
            ticks.tick().await;
            let is_paused = self.is_paused.read().await;
            if !*is_paused && let Err(error) = step(turn).await {
                return error;
            }
            turn += 1;
        }
    }

    async fn request(&self, index: usize, turn: u64) -> Result<()> {
        let client = &self.clients[index].0;
        let (from, to) = (rand::random_range(0..ACCOUNTS), rand::random_range(0..ACCOUNTS));
        match request_at(turn) {
            Request::Transfer => {
                let oldest = turn.saturating_sub(4 * LEDGER_ROWS);
                let sql = format!(
                    "UPDATE accounts SET balance = balance - 1 WHERE id = {from};
                     UPDATE accounts SET balance = balance + 1 WHERE id = {to};
                     INSERT INTO ledger (client, number, xid, account)
                         VALUES ({index}, {turn}, txid_current(), {to});
                     DELETE FROM ledger WHERE client = {index} AND number < {oldest}"
                );
                self.commit(client, &sql).await
            }
            Request::Read => {
                let sql = format!("SELECT balance, note FROM accounts WHERE id = {from}");
                self.commit(client, &sql).await
            }
            Request::Enqueue => {
                let sql = format!(
                    "INSERT INTO jobs (payload) VALUES (jsonb_build_object('account', {to}));
                     NOTIFY jobs, '{turn}'"
                );
                self.commit(client, &sql).await?;
                self.enqueued.update(|count| count + 1);
                Ok(())
            }
            Request::Work => {
                let sql = format!(
                    "SELECT pg_advisory_xact_lock({from});
                     WITH job AS (
                         DELETE FROM jobs
                         WHERE id = (SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)
                         RETURNING id)
                     UPDATE workers SET done = done + (SELECT count(*) FROM job) WHERE id = {index}"
                );
                client.batch_execute("SET quorate.concurrency = locking").await?;
                self.commit(client, &sql).await?;
                Ok(client.batch_execute("RESET quorate.concurrency").await?)
            }
            Request::Report => {
                let sql = format!(
                    "CREATE TEMP TABLE report (id int PRIMARY KEY, balance bigint);
                     INSERT INTO report SELECT id, balance FROM accounts WHERE id >= {from} LIMIT 20;
                     SELECT sum(balance) FROM report"
                );
                self.commit(&try_connect(&self.nodes[index]).await?, &sql).await
            }
            Request::Migrate => {
                // Two requests of each hundred are of this kind.
                let earlier = (turn - turn % 100..turn).map(request_at);
                let step = turn / 100 * 2
                    + earlier.filter(|other| matches!(other, Request::Migrate)).count() as u64;
                let (cycle, step) =
                    (step / MIGRATION.len() as u64, step as usize % MIGRATION.len());
                self.commit(client, &MIGRATION[step].replace("{}", &format!("{index}_{cycle}")))
                    .await
            }
        }
    }

    /// Runs `sql` as one transaction, and retries it after a conflict.
    async fn commit(&self, client: &Client, sql: &str) -> Result<()> {
        for _ in 0..ATTEMPTS {
            match client.batch_execute(sql).await {
                Ok(()) => {
                    self.transactions.update(|count| count + 1);
                    return Ok(());
                }
                Err(error) if error.code() == Some(&SqlState::T_R_SERIALIZATION_FAILURE) => {}
                Err(error) => return Err(format!("{sql}: {error:?}").into()),
            }
        }
        Err(format!("{sql}: {ATTEMPTS} conflicts").into())
    }

    async fn read_feed(&self) -> Result<()> {
        let changes = self.feed.query_one(CHANGES, &[]).await;
        let jobs: i64 = changes.map_err(|error| format!("the feed: {error:?}"))?.get(0);
        self.fed.update(|count| count + jobs.unsigned_abs());
        Ok(())
    }

    /// Checks, after [`Application::pause`], that nothing was lost or repeated.
    pub async fn verify(&self) -> Result<()> {
        let enqueued = self.enqueued.get();
        let totals = "SELECT (SELECT sum(balance) FROM accounts),
            (SELECT sum(done) FROM workers) + (SELECT count(*) FROM jobs)";
        let found = rows(&self.feed, totals).await;
        if found != [format!("0|{enqueued}")] {
            return Err(format!("balances and jobs are {found:?}, after {enqueued} jobs").into());
        }
        let delivered = || {
            let notified = self.clients.iter().map(|(_, count)| count.load(Ordering::Relaxed));
            Vec::from_iter(notified.chain([self.fed.get()]))
        };
        let has_all = || async {
            let read = self.read_feed().await;
            (read.is_err() || delivered().iter().all(|count| *count >= enqueued)).then_some(read)
        };
        poll_async(LIMIT, has_all).await.transpose()?;
        if delivered().iter().any(|count| *count != enqueued) {
            let counts = delivered();
            return Err(format!("listeners and feed got {counts:?} of {enqueued} jobs").into());
        }
        Ok(())
    }
}

/// Connects and listens for new jobs. Returns the client and the count of its notifications.
async fn listening_client(node: &Server) -> Result<(Client, Arc<AtomicU64>)> {
    let (client, mut connection) = config(node).connect(NoTls).await?;
    let notified = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&notified);
    tokio::spawn(async move {
        let mut messages = futures::stream::poll_fn(|context| connection.poll_message(context));
        while let Some(Ok(message)) = messages.next().await {
            if matches!(message, AsyncMessage::Notification(_)) {
                counter.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    client.batch_execute("LISTEN jobs").await?;
    Ok((client, notified))
}
