//! Serves a simulated client's transactions: snapshot, scans and commit.
//!
//! Snapshots and reads are those of the `commit` crate. A commit goes straight to the node's commit
//! service, so that the checkers see each request once, and is acknowledged once it is visible locally.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use commit::pending_reads::last_commit_in;
use commit::uncertain_reads::UncertainReads;
use protocol::Timestamp;
use protocol::storage::{Direction, ReadStorage, ScanRequest, SnapshotPin};
use protocol::transaction::{CommitRequest, Outcome};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;

use crate::clock::START;
use crate::fibers;
use crate::net::{Net, Port, Socket};
use crate::node::Node;
use crate::plan::Mutant;
use crate::world::INITIAL_COMMIT;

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
    let body = postcard::to_vec(message).map_err(io::Error::other)?;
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
        let serving = serve(node.clone(), socket);
        fibers::spawn(&Handle::current(), || fibers::block_on(serving));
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
        Request::Scan { first, last } => scan(node, snapshot, &first, &last),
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
    // The snapshot must not be older than `INITIAL_COMMIT`, the commit timestamp of the initial
    // rows. That timestamp was not chosen by an adjudicator, so a clock that exceeds its error
    // bound may still show an earlier time.
    let fresh = match node.plan.is(Mutant::LocalSnapshot) {
        true => Ok(node.committer.readable_up_to().max(INITIAL_COMMIT)),
        false if node.plan.is(Mutant::SkipSnapshotWait) => {
            // The caller of this function must wait for its reads, which this session never does.
            let reads = UncertainReads::default();
            node.committer.fresh_snapshot_for(INITIAL_COMMIT, Some(&reads)).await
        }
        false if node.plan.has_short_lead() => {
            node.committer.fresh_snapshot_above_watermark(INITIAL_COMMIT).await
        }
        false => node.committer.fresh_snapshot(INITIAL_COMMIT).await,
    };
    let fresh = fresh.map_err(|error| error.to_string())?;
    let tau = match ago {
        0 => fresh,
        ago => Timestamp(fresh.minus_nanos(ago).0.max(START)),
    };
    *open = Some(Snapshot { tau, _pin: node.rows.pin_snapshot(tau) });
    Ok(Response::Began { tau, last: last_commit_in(&*node.rows, tau) })
}

fn scan(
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
    let mut cursor = node.rows.scan(request).map_err(|error| error.to_string())?;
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
