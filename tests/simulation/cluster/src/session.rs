//! Serves a simulated client's transactions: snapshot, scans and commit.
//!
//! This module follows the query processor's rules. A transaction waits for two conditions before
//! it begins. First, the local watermark must reach the upper bound of the clock reading taken when
//! the client asked to begin. Second, the timestamp of the last commit in the snapshot must be in
//! the past on every clock. A commit is acknowledged once it is visible locally.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::storage::{Direction, ReadStorage, ScanRequest, SnapshotPin};
use protocol::transaction::{CommitRequest, Outcome};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::clock::START;
use crate::net::{Net, Port, Socket};
use crate::node::Node;
use crate::plan::Mutant;
use crate::remote_scan;
use crate::world::INITIAL_COMMIT;

/// The time limit for a snapshot to become readable. The real query processor uses the same value.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of rows that a scan fetches from storage in one request.
const PAGE_ROWS: usize = 8;
const MESSAGE_BYTES_MAX: u32 = 16 << 20;

/// A client's request.
#[derive(Serialize, Deserialize, Debug)]
pub enum Request {
    /// Begins a transaction whose snapshot is `ago` nanoseconds old.
    Begin { ago: u64 },
    /// Reads all rows from `first` up to and including `last`, at the transaction's snapshot.
    Scan { first: Bytes, last: Bytes },
    /// Commits. The session's snapshot replaces the request's `tau_start`.
    Commit(CommitRequest),
}

/// A node's response.
#[derive(Serialize, Deserialize, Debug)]
pub enum Response {
    /// The transaction has begun with the snapshot `tau`. `last` is an upper bound on the timestamp
    /// of the last commit in that snapshot.
    Began {
        tau: Timestamp,
        last: Timestamp,
    },
    Rows(Vec<(Bytes, Bytes)>),
    Ended(Outcome),
    /// The request failed and had no effect.
    Refused(String),
}

/// Writes one message.
pub async fn send(socket: &mut Socket, message: &impl Serialize) -> io::Result<()> {
    let body = postcard::to_stdvec(message).map_err(io::Error::other)?;
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;
    let mut bytes = length.to_le_bytes().to_vec();
    bytes.extend_from_slice(&body);
    socket.write_all(&bytes).await
}

/// Reads one message.
pub async fn receive<T: DeserializeOwned>(socket: &mut Socket) -> io::Result<T> {
    let length = socket.read_u32_le().await?;
    if length > MESSAGE_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut body = vec![0; length as usize];
    socket.read_exact(&mut body).await?;
    postcard::from_bytes(&body).map_err(io::Error::other)
}

/// Serves clients until the process ends.
pub async fn listen(node: Arc<Node>, net: Net) {
    node.trace.line(format_args!("node {} serves", node.number));
    while let Ok(socket) = net.accept(node.number, Port::Clients).await {
        tokio::spawn(serve(node.clone(), socket));
    }
}

async fn serve(node: Arc<Node>, mut socket: Socket) {
    let mut snapshot = None;
    while let Ok(ask) = receive(&mut socket).await {
        let answer = answer(&node, &mut snapshot, ask).await;
        if send(&mut socket, &answer).await.is_err() {
            return;
        }
    }
}

/// The pinned snapshot of an open transaction.
struct Snapshot {
    tau: Timestamp,
    _pin: SnapshotPin,
}

async fn answer(node: &Node, snapshot: &mut Option<Snapshot>, ask: Request) -> Response {
    let answered = match ask {
        Request::Begin { ago } => begin(node, snapshot, ago).await,
        Request::Scan { first, last } => scan(node, snapshot, &first, &last).await,
        Request::Commit(request) => match snapshot.take() {
            Some(snapshot) => {
                Ok(commit(node, CommitRequest { tau_start: snapshot.tau, ..request }).await)
            }
            None => Err("there is no transaction".to_owned()),
        },
    };
    answered.unwrap_or_else(Response::Refused)
}

async fn begin(node: &Node, open: &mut Option<Snapshot>, ago: u64) -> Result<Response, String> {
    let storage = node.member.storage();
    node.member.pusher().renew_if_expiring(storage.watermark());
    // The snapshot must not be older than `INITIAL_COMMIT`, the commit timestamp of the initial
    // rows. That timestamp was not chosen by an adjudicator, so a clock that exceeds its error
    // bound may still show an earlier time.
    let least = node
        .member
        .clock()
        .now()
        .latest
        .max(node.member.pusher().reader_begins())
        .max(INITIAL_COMMIT);
    // A single-node cluster skips commit wait, so an applied commit may be ahead of the clock. The
    // snapshot must still include every applied commit.
    let is_alone = !node.member.membership().is_multi_node();
    let least = if is_alone { least.max(storage.watermark()) } else { least };
    if storage.watermark() >= least {
        node.trace.mark("snapshot without waiting");
    }
    if storage.watermark() < least && !node.plan.is(Mutant::LocalSnapshot) {
        match tokio::time::timeout(SNAPSHOT_TIMEOUT, storage.wait_for(least)).await {
            Ok(reached) => reached.map_err(|error| error.to_string())?,
            Err(_) => return Err("no fresh snapshot in time".to_owned()),
        }
    }
    let fresh = storage.watermark().min(least);
    let tau = match ago {
        0 => fresh,
        ago => Timestamp(fresh.minus_nanos(ago).0.max(START)),
    };
    *open = Some(Snapshot { tau, _pin: storage.pin_snapshot(tau) });
    let last = tau.min(storage.changed_at());
    let earliest = node.member.clock().now().earliest;
    if earliest <= last {
        tokio::time::sleep(Duration::from_nanos(last.next().nanos_since(earliest))).await;
    }
    Ok(Response::Began { tau, last })
}

async fn scan(
    node: &Node,
    open: &Option<Snapshot>,
    first: &Bytes,
    last: &Bytes,
) -> Result<Response, String> {
    let tau = open.as_ref().ok_or("there is no transaction")?.tau;
    // The scan's end is exclusive, so use the smallest key that is greater than `last`.
    let mut end = last.to_vec();
    end.push(0);
    let request = ScanRequest {
        start: first.clone(),
        end: end.into(),
        tau,
        direction: Direction::Ascending,
        filter: None,
        limit: None,
    };
    remote_scan::run(node, |storage| read_rows(node, storage, request.clone())).await
}

fn read_rows(
    node: &Node,
    storage: &dyn ReadStorage,
    request: ScanRequest,
) -> Result<Response, String> {
    let mut cursor = storage.scan(request).map_err(|error| error.to_string())?;
    let mut rows = Vec::new();
    while cursor.next_batch(&mut rows, PAGE_ROWS).map_err(|error| error.to_string())? {
        if node.plan.is(Mutant::SkipAtPage) && rows.len() >= PAGE_ROWS {
            // Inject the deliberate bug: lose the last row of each page.
            rows.pop();
        }
    }
    Ok(Response::Rows(rows.into_iter().map(|row| (row.key, row.value)).collect()))
}

async fn commit(node: &Node, request: CommitRequest) -> Response {
    let number = request.id.0.as_u128();
    let outcome = node.member.commits().commit(request).await;
    node.trace.line(format_args!("node {} T{number} is decided: {outcome:?}", node.number));
    if let Outcome::Committed { tau_commit } = outcome
        && let Err(error) = node.member.storage().wait_for(tau_commit).await
    {
        return Response::Ended(Outcome::Unknown { reason: error.to_string() });
    }
    Response::Ended(outcome)
}
