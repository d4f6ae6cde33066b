//! The RPC client of a query processor process, and the framing of its messages.
//!
//! A blocking call takes a socket from a pool and is served by that socket's thread in the node. It
//! costs two thread wake-ups and never waits behind another call. A response includes the *node
//! progress*: the node's watermark, clock and role.
//!
//! ```text
//! request:   length (4) │ postcard
//! response:  length (4) │ node progress │ postcard
//! ```

use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use limits::shared::Mutex;
use protocol::storage::ReadError;
use protocol::{ActiveVersion, ClusterVersion, Timestamp};
use runtime::SystemClock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use types::{SqlError, sqlstate};

use crate::process::control_socket::ControlSocket;
use crate::process::messages::{
    AsyncRequest, MAXIMUM_MESSAGE_BYTES, NodeFlags, NodeProgress, PROGRESS_BYTES, Report, Request,
};
use crate::process::stream::{self, Reader, Writer};
use crate::process::usage_reports::UsageReports;
use crate::services::interruptible::POLL_INTERVAL;
use crate::statistics::trace::Origin;

/// The most idle sockets in each of the two pools.
const IDLE_SOCKETS_MAX: usize = 128;
/// The size of one read. Nearly all messages are shorter.
const READ_BYTES: usize = 16 << 10;
/// Most messages fit in this many bytes, so that encoding them allocates once.
const SHORT_MESSAGE_BYTES: usize = 1 << 10;

/// An RPC failed, because the node has exited or is about to.
#[derive(Debug, thiserror::Error)]
#[error("lost connection to the node: {0}")]
pub struct NodeUnreachable(#[from] io::Error);

impl From<NodeUnreachable> for ReadError {
    fn from(error: NodeUnreachable) -> ReadError {
        ReadError::Engine(error.to_string())
    }
}

impl From<NodeUnreachable> for SqlError {
    fn from(error: NodeUnreachable) -> SqlError {
        SqlError::new(sqlstate::ADMIN_SHUTDOWN, error.to_string())
    }
}

/// One end of a blocking RPC connection. It has a socket for each direction, because a thread that
/// waits for input on a socket is also woken whenever the peer reads from it.
pub struct RpcSocket {
    incoming: Arc<UnixStream>,
    outgoing: Arc<UnixStream>,
    buffer: Box<[u8]>,
}

impl RpcSocket {
    /// Uses one socket for both directions.
    pub fn new(stream: UnixStream) -> RpcSocket {
        let incoming = Arc::new(stream);
        RpcSocket { outgoing: Arc::clone(&incoming), incoming, buffer: vec![0; READ_BYTES].into() }
    }

    /// The child's end. Sends the node the socket for its answers, before the first request.
    fn connect(requests: UnixStream) -> io::Result<RpcSocket> {
        let (answers, theirs) = UnixStream::pair()?;
        ControlSocket::new(requests.try_clone()?.into()).send(&0_u8, Some(theirs.as_fd()), true)?;
        Ok(RpcSocket { outgoing: Arc::new(requests), ..RpcSocket::new(answers) })
    }

    /// The node's end.
    pub fn accept(requests: UnixStream) -> io::Result<RpcSocket> {
        let first = ControlSocket::new(requests.try_clone()?.into()).receive_at_most(1)?;
        let answers = first.and_then(|(_, socket)| socket).ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(RpcSocket { outgoing: Arc::new(answers.into()), ..RpcSocket::new(requests) })
    }

    pub fn incoming(&self) -> &Arc<UnixStream> {
        &self.incoming
    }

    pub fn outgoing(&self) -> &UnixStream {
        &self.outgoing
    }

    /// Sends one frame that holds the raw bytes `head`, followed by the serialized `message`.
    pub fn send(&mut self, head: &[u8], message: &impl Serialize) -> io::Result<()> {
        self.outgoing().write_all(&encode(head, message)?)
    }

    /// Receives the next message, including the `head` bytes that were passed to `send`. Returns
    /// `None` at end of file.
    pub fn receive(&mut self) -> io::Result<Option<Vec<u8>>> {
        receive_from(&mut &*self.incoming, &mut self.buffer)
    }
}

/// Reads again whenever the socket's read timeout passes.
struct Retrying<'a> {
    stream: &'a UnixStream,
    is_interruptible: bool,
}

impl Read for Retrying<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.stream.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read,
            }
            if self.is_interruptible {
                limits::check();
            }
        }
    }
}

fn receive_from(stream: &mut impl Read, buffer: &mut [u8]) -> io::Result<Option<Vec<u8>>> {
    let mut filled = 0;
    while filled < 4 {
        match stream.read(&mut buffer[filled..]) {
            Ok(0) if filled == 0 => return Ok(None),
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    let length = length(&buffer[..4])?;
    let first = &buffer[4..filled];
    if first.len() > length {
        return Err(io::Error::other("unexpected data after an RPC message"));
    }
    let mut message = Vec::with_capacity(length);
    message.extend_from_slice(first);
    let left = (length - message.len()) as u64;
    if left > 0 && Read::take(stream, left).read_to_end(&mut message)? as u64 != left {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(message))
}

fn length(bytes: &[u8]) -> io::Result<usize> {
    let length = u32::from_le_bytes(bytes.try_into().map_err(io::Error::other)?) as usize;
    match length <= MAXIMUM_MESSAGE_BYTES {
        true => Ok(length),
        false => Err(io::Error::other("RPC message is too long")),
    }
}

/// Encodes a frame: the length, `head`, then the message.
pub fn encode(head: &[u8], message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(SHORT_MESSAGE_BYTES);
    bytes.extend_from_slice(&[0; 4]);
    bytes.extend_from_slice(head);
    let mut bytes = postcard::serialize_with_flavor(message, bytes).map_err(io::Error::other)?;
    let length = bytes.len() - 4;
    if length > MAXIMUM_MESSAGE_BYTES {
        return Err(io::Error::other("RPC message is too long"));
    }
    bytes[..4].copy_from_slice(&(length as u32).to_le_bytes());
    Ok(bytes)
}

/// The async form of [`RpcSocket::receive`].
pub async fn receive(stream: &mut Reader) -> io::Result<Option<Vec<u8>>> {
    let mut head = [0; 4];
    match stream.read_exact(&mut head).await {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    }
    // Grow the buffer only as bytes arrive, so that a corrupt length cannot cause a huge
    // allocation.
    let length = length(&head)?;
    let mut message = Vec::with_capacity(length.min(READ_BYTES));
    if stream.take(length as u64).read_to_end(&mut message).await? != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(message))
}

/// The newest [`NodeProgress`] that this process has received.
pub struct KnownProgress {
    watermark: AtomicU64,
    changed_at: AtomicU64,
    catalog_changed_at: AtomicU64,
    statistics: AtomicU64,
    /// The latest [`NodeFlags`].
    flags: AtomicU64,
    cluster_version: ActiveVersion,
    /// The oldest snapshot that the adjudicators still accept, as learned from `Refusal::TooOld`.
    floor: AtomicU64,
    pub clock: Arc<SystemClock>,
}

impl KnownProgress {
    pub fn new(progress: NodeProgress) -> KnownProgress {
        let known = KnownProgress {
            watermark: AtomicU64::new(0),
            changed_at: AtomicU64::new(0),
            catalog_changed_at: AtomicU64::new(0),
            statistics: AtomicU64::new(0),
            flags: AtomicU64::new(0),
            cluster_version: ActiveVersion::new(progress.cluster_version),
            floor: AtomicU64::new(0),
            clock: Arc::new(SystemClock::new(0)),
        };
        known.note(progress);
        known
    }

    pub fn note_floor(&self, floor: Timestamp) {
        self.floor.fetch_max(floor.0, Ordering::Relaxed);
    }

    pub fn floor(&self) -> Timestamp {
        Timestamp(self.floor.load(Ordering::Relaxed))
    }

    /// Records the progress that a message from the node reports. Messages may be passed in any
    /// order.
    pub fn note(&self, progress: NodeProgress) {
        self.clock.import(progress.clock);
        self.flags.fetch_max(progress.flags.0, Ordering::Relaxed);
        self.cluster_version.advance(progress.cluster_version);
        // Store `catalog_changed_at` and `changed_at` before the watermark, so that a thread that
        // has read the watermark sees values that are at least as new.
        self.catalog_changed_at.fetch_max(progress.catalog_changed_at.0, Ordering::Release);
        self.changed_at.fetch_max(progress.changed_at.0, Ordering::Release);
        self.watermark.fetch_max(progress.watermark.0, Ordering::Release);
        // Last, because the new statistics are then read at the watermark.
        self.statistics.fetch_max(progress.statistics, Ordering::Release);
    }

    pub fn watermark(&self) -> Timestamp {
        Timestamp(self.watermark.load(Ordering::Acquire))
    }

    pub fn changed_at(&self) -> Timestamp {
        Timestamp(self.changed_at.load(Ordering::Acquire))
    }

    pub fn catalog_changed_at(&self) -> Timestamp {
        Timestamp(self.catalog_changed_at.load(Ordering::Acquire))
    }

    pub fn statistics(&self) -> u64 {
        self.statistics.load(Ordering::Acquire)
    }

    pub fn cluster_version(&self) -> ClusterVersion {
        self.cluster_version.get()
    }

    fn flags(&self) -> NodeFlags {
        NodeFlags(self.flags.load(Ordering::Relaxed))
    }

    pub fn is_standby(&self) -> bool {
        self.flags().has(NodeFlags::IS_STANDBY)
    }

    pub fn commits_are_paused(&self) -> bool {
        self.flags().has(NodeFlags::COMMITS_ARE_PAUSED)
    }

    pub fn is_scattered(&self) -> bool {
        self.flags().has(NodeFlags::IS_SCATTERED)
    }

    pub fn others_commit(&self) -> bool {
        self.flags().has(NodeFlags::OTHERS_COMMIT)
    }
}

/// The RPC client of a query processor process, with its socket pools.
pub struct RpcClient {
    pub known: KnownProgress,
    /// Who makes each undecided commit, by its `commit_number`.
    pub origins: Mutex<HashMap<u128, Origin>>,
    pub usage_reports: UsageReports,
    control: Arc<ControlSocket>,
    blocking_sockets: Mutex<Vec<RpcSocket>>,
    async_sockets: Mutex<Vec<(tokio::runtime::Id, (Reader, Writer))>>,
    commits: AtomicU64,
}

impl RpcClient {
    pub fn new(control: Arc<ControlSocket>, progress: NodeProgress) -> RpcClient {
        RpcClient {
            known: KnownProgress::new(progress),
            origins: Mutex::default(),
            usage_reports: UsageReports::default(),
            control,
            blocking_sockets: Mutex::default(),
            async_sockets: Mutex::default(),
            commits: AtomicU64::new(0),
        }
    }

    /// The number of commits submitted so far.
    pub fn commits(&self) -> u64 {
        self.commits.load(Ordering::SeqCst)
    }

    /// Increments the count of submitted commits, and returns it as the sequence number of the
    /// commit that is about to be submitted.
    pub fn next_commit(&self) -> u64 {
        self.commits.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Creates a socket pair and sends one end to the node.
    fn open(&self, kind: &Report) -> io::Result<UnixStream> {
        let (ours, theirs) = UnixStream::pair()?;
        let theirs = OwnedFd::from(theirs);
        self.control.send(kind, Some(theirs.as_fd()), true)?;
        Ok(ours)
    }

    /// Sends a request to the node and blocks until the response arrives. `T` must be the response
    /// type that the `Request` variant documents. If the connection fails, a read-only request is
    /// retried once on another socket. The retry can succeed because the node serves each socket on
    /// its own thread, and only that thread may have failed.
    pub fn call<T: DeserializeOwned>(&self, request: &Request) -> Result<T, NodeUnreachable> {
        let answered = self.try_call(request).or_else(|error| {
            tracing::warn!(%error, "lost an RPC connection to the node");
            match request.only_reads() {
                true => self.try_call(request),
                false => Err(error),
            }
        });
        answered.map_err(NodeUnreachable)
    }

    fn try_call<T: DeserializeOwned>(&self, request: &Request) -> io::Result<T> {
        let free = self.blocking_sockets.lock().pop();
        let mut socket = match free {
            Some(socket) => socket,
            None => {
                let socket = self.socket()?;
                socket.incoming.set_read_timeout(Some(POLL_INTERVAL))?;
                socket
            }
        };
        let answer = self.call_on(&mut socket, request)?;
        let mut free = self.blocking_sockets.lock();
        if free.len() < IDLE_SOCKETS_MAX {
            free.push(socket);
        }
        Ok(answer)
    }

    /// Opens a new blocking socket to the node, instead of taking one from the pool.
    pub fn socket(&self) -> io::Result<RpcSocket> {
        self.open(&Report::BlockingSocket).and_then(RpcSocket::connect)
    }

    fn call_on<T: DeserializeOwned>(
        &self,
        socket: &mut RpcSocket,
        request: &Request,
    ) -> io::Result<T> {
        socket.send(&[], request)?;
        // A read of rows may wait for other nodes. An interrupt unwinds, and closes the socket.
        let is_interruptible =
            request.runs_program() || request.reads_rows() && self.known.is_scattered();
        let mut stream = Retrying { stream: &socket.incoming, is_interruptible };
        // A stalled audit log must not delay the other sessions of this thread.
        let is_late = matches!(request, Request::Audit { .. })
            && rustix::net::recv(&*socket.incoming, &mut [0; 1], rustix::net::RecvFlags::PEEK)
                .is_err();
        let mut receive = || receive_from(&mut stream, &mut socket.buffer);
        let answer = if is_late { tokio::task::block_in_place(receive) } else { receive() }?;
        let answer = answer.ok_or(io::ErrorKind::UnexpectedEof)?;
        self.read(&answer)
    }

    /// Decodes an RPC response. Stores the `NodeProgress` from its header in `self.known`, and
    /// returns its body.
    pub fn read<T: DeserializeOwned>(&self, answer: &[u8]) -> io::Result<T> {
        let (progress, answer) = answer
            .split_first_chunk::<PROGRESS_BYTES>()
            .ok_or_else(|| io::Error::other("RPC response has no header"))?;
        self.known.note(NodeProgress::from_bytes(progress));
        postcard::from_bytes(answer).map_err(io::Error::other)
    }

    /// The async form of [`RpcClient::call`]. If the future is dropped, the request may still take
    /// effect.
    pub async fn call_async<T: DeserializeOwned>(
        &self,
        request: &AsyncRequest,
    ) -> Result<T, NodeUnreachable> {
        let mut answered = self.try_call_async(request).await;
        if let Err(error) = &answered {
            tracing::warn!(%error, "lost an RPC connection to the node");
            if request.only_reads() {
                answered = self.try_call_async(request).await;
            }
        }
        answered.map_err(NodeUnreachable)
    }

    async fn try_call_async<T: DeserializeOwned>(&self, request: &AsyncRequest) -> io::Result<T> {
        // Another runtime's socket would wake that runtime's thread first.
        let runtime = Handle::current().id();
        let free = {
            let mut free = self.async_sockets.lock();
            free.iter().rposition(|(owner, _)| *owner == runtime).map(|found| free.remove(found).1)
        };
        let (mut reader, mut writer) = match free {
            Some(socket) => socket,
            None => stream::split(self.open(&Report::AsyncSocket)?)?,
        };
        writer.write_all(&encode(&[], request)?).await?;
        let answer = receive(&mut reader).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let answer = self.read(&answer)?;
        let mut free = self.async_sockets.lock();
        if free.len() == IDLE_SOCKETS_MAX {
            free.remove(0);
        }
        free.push((runtime, (reader, writer)));
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delayed_message_does_not_restore_older_node_flags() {
        let received = |sequence, flags| {
            let flags = NodeFlags::new(sequence, flags);
            NodeProgress::from_bytes(&NodeProgress { flags, ..NodeProgress::default() }.to_bytes())
        };
        let known = KnownProgress::new(received(1, NodeFlags::COMMITS_ARE_PAUSED));
        let flags = || (known.others_commit(), known.is_standby(), known.commits_are_paused());
        assert_eq!(flags(), (false, false, true));
        known.note(received(3, NodeFlags::OTHERS_COMMIT));
        known.note(received(2, NodeFlags::IS_STANDBY | NodeFlags::COMMITS_ARE_PAUSED));
        assert_eq!(flags(), (true, false, false));
        known.note(received(4, NodeFlags::IS_STANDBY));
        assert_eq!(flags(), (false, true, false));
    }

    #[test]
    fn node_progress_survives_its_encoding() {
        let progress = NodeProgress {
            watermark: Timestamp(1),
            changed_at: Timestamp(2),
            catalog_changed_at: Timestamp(3),
            statistics: 4,
            clock: [5, 6, 7, 8, 9, 10, 11, 12],
            cluster_version: ClusterVersion(13),
            flags: NodeFlags::new(14, NodeFlags::IS_STANDBY),
        };
        assert_eq!(NodeProgress::from_bytes(&progress.to_bytes()), progress);
    }
}
