//! Divides the open-file limit, so that client connections can never take the file descriptors that
//! commits need.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use exit::{Code, Exit};
use rustix::process::{Resource, getrlimit};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep};

use crate::sql::processors::Isolation;

/// The file descriptors reserved for listeners, logs, locks and the journal.
const FIXED_FILES: usize = 48;
/// The file descriptors reserved per core, because each core has a connection thread with its own
/// event loop.
const FILES_PER_CORE: usize = 4;
/// The minimum number of file descriptors that must remain after `FIXED_FILES` and `FILES_PER_CORE`
/// are reserved. With fewer, the node does not start.
const MINIMUM_SHARED_FILES: usize = 64;
/// Enough to keep all files of a terabyte of storage open.
const STORAGE_FILES_MAX: usize = 4_096;
/// An HTTP connection is closed when the node has written nothing to it for this long. That frees
/// its slot for another client.
const HTTP_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum number of open file descriptors for each purpose.
#[derive(Clone, Copy, Debug)]
pub struct FileBudget {
    pub sessions: usize,
    pub unauthenticated: usize,
    pub http_connections: usize,
    pub storage_files: usize,
}

impl FileBudget {
    /// Raises the soft limit on open files to the hard limit, and divides the descriptors among
    /// sessions, HTTP and storage.
    pub fn claim(max_connections: usize, isolation: Isolation) -> Result<FileBudget, Exit> {
        if let Err(error) = query_processor::process::host::raise_file_limit() {
            tracing::warn!(%error, "could not raise the open-file limit");
        }
        let limit =
            getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
        let limit = limit.unwrap_or(usize::MAX);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let shared = limit.saturating_sub(FIXED_FILES + FILES_PER_CORE * cores);
        if shared < MINIMUM_SHARED_FILES {
            let message = format!(
                "the open-file limit of {limit} is too low; raise it with ulimit -n or LimitNOFILE"
            );
            return Err(Exit::new(Code::Failure, message));
        }
        let budget = FileBudget::divide(shared, max_connections, isolation);
        if budget.sessions < max_connections {
            tracing::warn!(
                "the open-file limit of {limit} allows {} client connections, not {max_connections}; raise it with \
                 ulimit -n or LimitNOFILE",
                budget.sessions
            );
        }
        Ok(budget)
    }

    fn divide(files: usize, max_connections: usize, isolation: Isolation) -> FileBudget {
        // With process isolation, a session needs three file descriptors: the client's socket, a
        // channel to its query processor, and a connection from that process back to the node.
        let per_session = if isolation == Isolation::Process { 3 } else { 1 };
        let storage_files = (files / 8).clamp(10, STORAGE_FILES_MAX);
        let http_connections = (files / 16).min(1_024);
        // Keep some descriptors for connections to other nodes, compactions and spill files.
        let reserve = (files / 4).min(4_096);
        let clients = files - storage_files - http_connections - reserve;
        let sessions = ((clients - clients / 8) / per_session).min(max_connections);
        let unauthenticated = (clients - sessions * per_session).min(8_192);
        FileBudget { sessions, unauthenticated, http_connections, storage_files }
    }
}

/// An HTTP listener that leaves connections in the kernel's backlog while too many are open.
pub struct LimitedListener {
    listener: TcpListener,
    permits: Arc<Semaphore>,
}

impl LimitedListener {
    pub fn new(listener: TcpListener, connections: usize) -> LimitedListener {
        LimitedListener { listener, permits: Arc::new(Semaphore::new(connections)) }
    }
}

impl axum::serve::Listener for LimitedListener {
    type Io = LimitedStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (LimitedStream, SocketAddr) {
        let permit = self.permits.clone().acquire_owned().await.expect("never closed");
        let (stream, address) = axum::serve::Listener::accept(&mut self.listener).await;
        let idle = Box::pin(tokio::time::sleep(HTTP_IDLE_TIMEOUT));
        (LimitedStream { stream, idle, _permit: permit }, address)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// A connection of a [`LimitedListener`].
pub struct LimitedStream {
    stream: TcpStream,
    idle: Pin<Box<Sleep>>,
    _permit: OwnedSemaphorePermit,
}

impl AsyncRead for LimitedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.stream).poll_read(context, buffer) {
            Poll::Pending => {
                self.idle.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
            }
            ready => ready,
        }
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.idle.as_mut().reset(Instant::now() + HTTP_IDLE_TIMEOUT);
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_descriptor_budget_leaves_a_reserve_at_every_open_file_limit() {
        for files in (MINIMUM_SHARED_FILES..50_000).chain([usize::MAX]) {
            for (isolation, per_session) in [(Isolation::Thread, 1), (Isolation::Process, 3)] {
                let budget = FileBudget::divide(files, 10_000, isolation);
                let parts = [
                    budget.sessions * per_session,
                    budget.unauthenticated,
                    budget.http_connections,
                    budget.storage_files,
                ];
                assert!(parts.iter().all(|part| *part >= 4), "{budget:?}");
                assert!(
                    files - parts.iter().sum::<usize>() >= (files / 4).min(4_096),
                    "{budget:?}"
                );
            }
        }
        assert_eq!(FileBudget::divide(20_000, 10_000, Isolation::Thread).sessions, 10_000);
    }
}
