//! Simulated clients. Each runs transactions in sequence and records its requests and their
//! results.

pub mod history;
pub mod request;
pub mod work;

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use checkers::Status;
use checkers::durability::Reported;
use checkers::oracle::{ClientEvent, Observation};
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::transaction::{Outcome, Refusal};

use self::history::TransactionRecord;
use self::work::{Intents, Kind, Step};
use crate::clock::MILLI;
use crate::net::{Net, Port, Socket};
use crate::plan::{Mutant, Plan};
use crate::random::Random;
use crate::session::{Request, Response, receive, send};
use crate::trace::Trace;

/// The network address of the first client. All nodes have lower addresses.
pub const CLIENTS: u64 = 100;
const CONNECT_LIMIT: Duration = Duration::from_secs(1);
const READ_LIMIT: Duration = Duration::from_secs(12);
const COMMIT_LIMIT: Duration = Duration::from_secs(25);

struct Transaction {
    client: u32,
    kind: Kind,
    seen: BTreeMap<u64, Bytes>,
    intents: Intents,
    reported: Reported,
    status: Status,
    invoked: u32,
    completed: Option<u32>,
}

/// The history that all clients record.
#[derive(Default)]
pub struct Record {
    transactions: Vec<Transaction>,
    pub client_events: Vec<ClientEvent>,
    pub observations: Vec<Observation>,
    pub events: u32,
    last_value: u64,
    /// The number of clients that have completed their final checks.
    pub finished: usize,
}

impl Record {
    pub fn transaction_records(&self) -> Vec<TransactionRecord<'_>> {
        let all = self.transactions.iter().map(|one| TransactionRecord {
            client: one.client,
            kind: &one.kind,
            seen: &one.seen,
            intents: &one.intents,
            reported: one.reported,
            status: one.status,
            invoked: one.invoked,
            completed: one.completed,
        });
        all.collect()
    }

    fn event(&mut self) -> u32 {
        self.events += 1;
        self.events - 1
    }
}

/// The state that the clients share.
#[derive(Clone)]
pub struct Context {
    pub plan: Arc<Plan>,
    pub net: Net,
    pub trace: Trace,
    pub record: Arc<Mutex<Record>>,
    /// The machines that serve SQL.
    pub endpoints: Arc<Mutex<Vec<u64>>>,
    /// Set once faults and membership changes are over. It tells the simulated clients to run their
    /// final checks.
    pub is_finishing: Arc<AtomicBool>,
}

/// A transaction's result, as the client sees it.
enum End {
    Committed(u64),
    /// The transaction certainly had no effect.
    Failed(&'static str),
    Unknown,
}

struct Client {
    context: Context,
    index: usize,
    node: u64,
    socket: Option<Socket>,
    random: Random,
}

/// Runs a client until the faults have stopped and its final checks have passed.
pub async fn run(context: Context, index: usize) {
    let plan = context.plan.clone();
    let endpoints = context.endpoints.lock().clone();
    let node = endpoints[index % endpoints.len()];
    let random = Random::new(plan.seed.wrapping_mul(1_000).wrapping_add(index as u64));
    let mut client = Client { context, index, node, socket: None, random };
    while !client.context.is_finishing.load(Ordering::SeqCst) {
        client.think(80).await;
        let kind = client.draw();
        client.transact(kind).await;
        // Sometimes switch to another node even without a failure, so that nodes that have just
        // joined get traffic.
        if client.random.per_mille(if client.socket.is_none() { 300 } else { 50 }) {
            client.node = client.random.pick(&client.context.endpoints.lock());
            client.socket = None;
        }
    }
    let endpoints = client.context.endpoints.lock().clone();
    for node in endpoints.into_iter().skip(index).step_by(plan.clients) {
        client.finish(node).await;
    }
    client.context.record.lock().finished += 1;
}

fn timed_out<T>(_: T) -> io::Error {
    io::ErrorKind::TimedOut.into()
}

async fn within<T>(limit: Duration, future: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(limit, future).await.map_err(timed_out)?
}

impl Client {
    async fn think(&mut self, most_ms: u64) {
        let pause = self.random.below(most_ms * MILLI);
        tokio::time::sleep(Duration::from_nanos(pause)).await;
    }

    fn draw(&mut self) -> Kind {
        let mut record = self.context.record.lock();
        Kind::random(&mut self.random, &mut record.last_value)
    }

    /// Runs the final check after the faults have stopped: `node` must serve all rows and commit a
    /// write.
    async fn finish(&mut self, node: u64) {
        self.node = node;
        self.socket = None;
        let reads = (work::LISTS.0..=work::LISTS.1).map(|key| Step::Read { key }).collect();
        let value = {
            let mut record = self.context.record.lock();
            record.last_value += 1;
            record.last_value
        };
        let write = Step::Write { key: 110 + node, value };
        let everything = Kind::ReadAll { age: 0 };
        for kind in [Kind::Lists(reads), Kind::Registers(vec![write]), everything] {
            while !self.transact(kind.clone()).await {
                self.think(40).await;
            }
        }
    }

    /// Runs one transaction and records its outcome. Returns whether it committed.
    async fn transact(&mut self, kind: Kind) -> bool {
        let number = self.invoke(kind.clone());
        let end = self.attempt(number).await;
        let is_again = matches!(end, End::Unknown) && self.context.plan.is(Mutant::RetryUnknown);
        let (status, reported) = match end {
            End::Committed(tau_commit) => (Status::Committed, Reported::Committed { tau_commit }),
            End::Failed(_) => (Status::Failed, Reported::Refused),
            // With the deliberate bug `RetryUnknown` enabled, the client treats an unknown outcome
            // as a failure, and retries the transaction.
            End::Unknown if is_again => (Status::Failed, Reported::Refused),
            End::Unknown => (Status::Unknown, Reported::Unknown),
        };
        self.context.trace.mark(match end {
            End::Committed(_) => "committed",
            End::Failed(why) => why,
            End::Unknown => "outcome unknown",
        });
        self.complete(number, status, reported);
        if is_again {
            return Box::pin(self.transact(kind)).await;
        }
        status == Status::Committed
    }

    fn complete(&mut self, number: usize, status: Status, reported: Reported) {
        let record = &mut *self.context.record.lock();
        let completed = record.event();
        let one = &mut record.transactions[number];
        (one.status, one.reported, one.completed) = (status, reported, Some(completed));
        // Record the acknowledgement, so that the checker requires later transactions to see what
        // this one read or wrote. Historical reads are exempt.
        let is_past = matches!(one.kind, Kind::ReadAll { age } if age > 0);
        if let (Reported::Committed { tau_commit }, false) = (reported, is_past) {
            record
                .client_events
                .push(ClientEvent::Acknowledged { transaction: number as u64, tau_commit });
        }
        self.context.trace.line(format_args!("client {} T{number} {reported:?}", self.index));
    }

    fn invoke(&mut self, kind: Kind) -> usize {
        let record = &mut *self.context.record.lock();
        let number = record.transactions.len();
        let node = self.node;
        self.context
            .trace
            .line(format_args!("client {} node {node} T{number} {kind:?}", self.index));
        // Record that the transaction began. Its snapshot is not known yet, so `tau_start` holds a
        // placeholder until it is filled in. The placeholder is `u64::MAX`, so that the checker
        // cannot mistake it for a stale snapshot.
        if !matches!(kind, Kind::ReadAll { age } if age > 0) {
            let tau_start = u64::MAX;
            record.client_events.push(ClientEvent::Began { transaction: number as u64, tau_start });
        }
        let invoked = record.event();
        record.transactions.push(Transaction {
            client: self.index as u32,
            kind,
            seen: BTreeMap::new(),
            intents: Intents::default(),
            reported: Reported::Unknown,
            status: Status::Unknown,
            invoked,
            completed: None,
        });
        number
    }

    /// Sends a request and waits for the response. The connection is dropped after an error.
    async fn ask(&mut self, ask: &Request, limit: Duration) -> io::Result<Response> {
        let Some(mut socket) = self.socket.take() else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        let answer = within(limit, async {
            send(&mut socket, ask).await?;
            receive(&mut socket).await
        });
        let answer = answer.await?;
        self.socket = Some(socket);
        Ok(answer)
    }

    async fn attempt(&mut self, number: usize) -> End {
        if self.socket.is_none() {
            let from = CLIENTS + self.index as u64;
            let dialled = self.context.net.dial(from, self.node, Port::Clients);
            match within(CONNECT_LIMIT, dialled).await {
                Ok(socket) => self.socket = Some(socket),
                Err(_) => return End::Failed("no connection"),
            }
        }
        let kind = self.context.record.lock().transactions[number].kind.clone();
        let ago = if let Kind::ReadAll { age } = kind { age * MILLI } else { 0 };
        let (tau, last) = match self.ask(&Request::Begin { ago }, READ_LIMIT).await {
            Ok(Response::Began { tau, last }) => (tau.0, last.0),
            Ok(_) => return End::Failed("no snapshot"),
            Err(_) => return End::Failed("lost while beginning"),
        };
        if ago == 0 {
            let began = |moment: &&mut ClientEvent| matches!(moment, ClientEvent::Began { transaction, .. } if *transaction == number as u64);
            let record = &mut *self.context.record.lock();
            if let Some(moment) = record.client_events.iter_mut().rev().find(began) {
                *moment = ClientEvent::Began { transaction: number as u64, tau_start: tau };
            }
        }
        let mut seen = BTreeMap::new();
        for (first, last) in kind.reads() {
            let ask =
                Request::Scan { first: work::encode_key(first), last: work::encode_key(last) };
            let rows = match self.ask(&ask, READ_LIMIT).await {
                Ok(Response::Rows(rows)) => rows,
                _ => return End::Failed("lost while reading"),
            };
            let rows: Vec<(u64, Bytes)> =
                rows.into_iter().map(|(key, value)| (work::decode_key(&key), value)).collect();
            let decoded =
                rows.iter().map(|(key, value)| (*key, work::decode(*key, value))).collect();
            let transaction = number as u64;
            let observation = Observation { transaction, tau, first, last, rows: decoded };
            self.context.record.lock().observations.push(observation);
            seen.extend(rows);
            if self.random.per_mille(200) {
                self.think(60).await;
            }
        }
        let intents = kind.intents(&seen, &mut self.random);
        let request = intents.request(number, Timestamp(tau), self.context.plan.omission());
        let only_reads = intents.only_reads();
        {
            let one = &mut self.context.record.lock().transactions[number];
            (one.seen, one.intents) = (seen, intents);
        }
        if only_reads {
            // Report a read-only transaction with the timestamp of the last commit that it saw. The
            // checkers then require later transactions to see that commit too.
            return End::Committed(last);
        }
        match self.ask(&Request::Commit(request), COMMIT_LIMIT).await {
            Ok(Response::Ended(Outcome::Committed { tau_commit })) => End::Committed(tau_commit.0),
            Ok(Response::Ended(Outcome::Refused(refusal))) => End::Failed(match refusal {
                Refusal::Data { .. } => "refused: conflict",
                Refusal::Fenced { .. } => "refused: fenced",
                Refusal::TooOld { .. } => "refused: too old",
                Refusal::KeyTooLong { .. } => "refused: key too long",
                Refusal::ReadOnly => "refused: read only",
                Refusal::Expired => "refused: votes expired",
                Refusal::Unavailable { .. } | Refusal::DiskFull => "refused: unavailable",
                Refusal::Schema { .. } => "refused: definition",
            }),
            Ok(Response::Refused(_)) => End::Failed("refused: no transaction"),
            _ => End::Unknown,
        }
    }
}
