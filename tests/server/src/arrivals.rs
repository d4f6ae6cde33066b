//! Clients that overload nodes with an expensive transaction, and need little CPU time themselves.
//!
//! In the open loop, requests arrive at a fixed rate. Each takes an idle connection or opens one. After
//! an error or a timeout it closes the connection and tries again at once, which is the worst that a
//! client can do to a server.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout};

use crate::Server;
use crate::connect::{connect, rows};
use crate::wire::{Message, PROTOCOL_3_0, errors, frontend};

pub const TIMEOUT: Duration = Duration::from_secs(1);
pub const RETRIES: u32 = 3;
/// The approximate CPU time of one transaction, on any machine and in any build.
pub const COST: Duration = Duration::from_millis(40);
/// Further requests fail, so that the usual limit of 1,024 open files suffices.
const MAXIMUM_REQUESTS: usize = 800;
const ACCOUNTS: usize = 5_000;

/// What has happened so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub committed: u64,
    /// Requests that failed at their first attempt.
    pub retried: u64,
    /// This and the following count attempts.
    pub timed_out: u64,
    pub refused_transactions: u64,
    pub refused_logins: u64,
    pub other_errors: u64,
}

type Connection = BufReader<TcpStream>;

/// Logs in as `app`.
pub struct Clients {
    addresses: Vec<SocketAddr>,
    report: String,
    idle: Mutex<Vec<Connection>>,
    counts: Mutex<Counts>,
    attempts: AtomicUsize,
    requests: Arc<Semaphore>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no client panics")
}

fn report(values: u32) -> String {
    format!("select count(distinct md5(n::text)) from generate_series(1, {values}) n")
}

/// Sends `request`, and reads up to ReadyForQuery. The error is a SQLSTATE, or that of the socket.
async fn exchange(connection: &mut Connection, request: &[u8]) -> Result<(), String> {
    let exchange = async {
        connection.write_all(request).await?;
        loop {
            let kind = char::from(connection.read_u8().await?);
            let mut body = vec![0; connection.read_u32().await? as usize - 4];
            connection.read_exact(&mut body).await?;
            match kind {
                'Z' => return std::io::Result::Ok(Ok(())),
                'E' => return Ok(Err(errors(&[Message { kind, body }]))),
                _ => {}
            }
        }
    };
    exchange.await.map_err(|error| error.to_string())?
}

impl Clients {
    /// Creates the role and its table. `mode` is the role's `quorate.concurrency`.
    pub async fn create(nodes: &[Server], mode: &str) -> Arc<Clients> {
        const TRIAL_VALUES: u32 = 2_000;
        let admin = connect(&nodes[0]).await;
        let setup = format!(
            "create role app login; alter role app set quorate.concurrency = {mode};
             create table account (id int primary key, n int); grant all on account to app;
             insert into account select id, 0 from generate_series(0, {ACCOUNTS}) id"
        );
        rows(&admin, &setup).await;
        let mut fastest = Duration::MAX;
        for _ in 0..20 {
            let began = Instant::now();
            rows(&admin, &report(TRIAL_VALUES)).await;
            fastest = fastest.min(began.elapsed());
        }
        let values = f64::from(TRIAL_VALUES) * (COST / 2).div_duration_f64(fastest);
        Arc::new(Clients {
            addresses: nodes.iter().map(Server::sql_address).collect(),
            report: report(values as u32),
            idle: Mutex::default(),
            counts: Mutex::default(),
            attempts: AtomicUsize::new(0),
            requests: Arc::new(Semaphore::new(MAXIMUM_REQUESTS)),
        })
    }

    pub fn counts(&self) -> Counts {
        *lock(&self.counts)
    }

    async fn log_in(&self, number: usize) -> Result<Connection, String> {
        let stream = TcpStream::connect(self.addresses[number % self.addresses.len()]).await;
        let mut connection = BufReader::new(stream.map_err(|error| error.to_string())?);
        let login = [("user", "app"), ("database", "postgres")];
        exchange(&mut connection, &frontend::start_up(PROTOCOL_3_0, &login)).await?;
        Ok(connection)
    }

    /// Logs in, reads in a transaction block, and ends the session without ending the block.
    pub async fn read_without_commit(&self) -> Result<(), String> {
        let mut connection = self.log_in(0).await?;
        for sql in ["begin", &self.report] {
            exchange(&mut connection, &frontend::query(sql)).await?;
        }
        connection.write_all(&frontend::terminate()).await.map_err(|error| error.to_string())
    }

    async fn transact(&self) -> Result<(), String> {
        let number = self.attempts.fetch_add(1, Ordering::Relaxed);
        let idle = lock(&self.idle).pop();
        let mut connection = match idle {
            Some(connection) => connection,
            None => self.log_in(number).await?,
        };
        let update = format!("update account set n = n + 1 where id = {}", number % ACCOUNTS);
        for sql in ["begin", &self.report, &self.report, &update, "commit"] {
            exchange(&mut connection, &frontend::query(sql)).await?;
        }
        lock(&self.idle).push(connection);
        Ok(())
    }

    /// Returns whether the transaction has committed within `limit`.
    async fn attempt(&self, limit: Duration) -> bool {
        let outcome = timeout(limit, self.transact()).await;
        let mut counts = lock(&self.counts);
        match &outcome {
            Ok(Ok(())) => counts.committed += 1,
            Ok(Err(code)) if code == "53000" => counts.refused_transactions += 1,
            Ok(Err(code)) if code == "53300" => counts.refused_logins += 1,
            Ok(Err(_)) => counts.other_errors += 1,
            Err(_) => counts.timed_out += 1,
        }
        matches!(outcome, Ok(Ok(())))
    }

    async fn request(&self) {
        if self.attempt(TIMEOUT).await {
            return;
        }
        lock(&self.counts).retried += 1;
        for _ in 0..RETRIES {
            if self.attempt(TIMEOUT).await {
                return;
            }
        }
    }

    /// Runs `clients` that wait for each answer, until `is_done`.
    pub async fn closed_loop(&self, clients: usize, is_done: impl Fn() -> bool) {
        let client = async || {
            while !is_done() {
                self.attempt(Duration::from_mins(10)).await;
            }
        };
        futures::future::join_all((0..clients).map(|_| client())).await;
    }

    /// Starts `rate` requests a second for `length`. The last ones go on after the return.
    pub async fn open_loop(self: Arc<Self>, rate: f64, length: Duration) {
        let began = Instant::now();
        let offsets = (0..).map(|number: u32| Duration::from_secs_f64(f64::from(number) / rate));
        for offset in offsets.take_while(|offset| *offset < length) {
            sleep_until(began + offset).await;
            let Ok(permit) = Arc::clone(&self.requests).try_acquire_owned() else {
                lock(&self.counts).retried += 1;
                continue;
            };
            let clients = Arc::clone(&self);
            tokio::spawn(async move {
                clients.request().await;
                drop(permit);
            });
        }
    }
}
