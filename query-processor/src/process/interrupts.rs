//! Forwards a statement's cancellation or timeout to the node, from a query processor that runs as
//! a child process. The interrupt goes to the node thread that serves the statement's blocking RPC.
//! That thread may be waiting for a quorum, for example.
//!
//! The query processor signals the interrupt by shutting down its sending half of the RPC's socket.
//! It still reads the response, so it always learns what the node did.

use std::cell::Cell;
use std::error::Error;
use std::io;
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use coordination::advisory::Requester as LockRequester;
use futures::future::LocalBoxFuture;
use limits::shared::Mutex;
use limits::{Account, Supervisor};
use rustix::net::{RecvFlags, recv};
use serde::de::DeserializeOwned;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use types::{SqlError, SqlResult, sqlstate};

use crate::process::messages::{Request, WireError};
use crate::process::rpc::{NodeUnreachable, RpcClient, RpcSocket};
use crate::services::interruptible::{POLL_INTERVAL, check_thread};

const IDLE_SOCKETS_MAX: usize = 32;

/// A query processor's pool of sockets to the node, for RPC requests that can be cancelled. The
/// sockets have a read timeout, so that the caller can check for interrupts while it waits. Each
/// response must fit into one read.
#[derive(Default)]
pub struct InterruptibleRequests {
    idle: Mutex<Vec<RpcSocket>>,
}

impl InterruptibleRequests {
    pub fn call<T: DeserializeOwned>(&self, rpc: &RpcClient, request: &Request) -> SqlResult<T> {
        let (answer, interrupt) = self.exchange(rpc, request).map_err(NodeUnreachable::from)?;
        let answer: Result<T, WireError> = rpc.read(&answer).map_err(NodeUnreachable::from)?;
        answer.map_err(|error| interrupt.unwrap_or_else(|| error.into()))
    }

    fn exchange(
        &self,
        rpc: &RpcClient,
        request: &Request,
    ) -> io::Result<(Vec<u8>, Option<SqlError>)> {
        let idle = self.idle.lock().pop();
        let mut socket = match idle {
            Some(socket) => socket,
            None => {
                let socket = rpc.socket()?;
                socket.incoming().set_read_timeout(Some(POLL_INTERVAL))?;
                socket
            }
        };
        socket.send(&[], request)?;
        let mut interrupt = None;
        let answer = loop {
            match socket.receive() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                answer => break answer?.ok_or(io::ErrorKind::UnexpectedEof)?,
            }
            if interrupt.is_none()
                && let Err(error) = check_thread()
            {
                interrupt = Some(error);
                socket.outgoing().shutdown(Shutdown::Write)?;
            }
        };
        let mut idle = self.idle.lock();
        if interrupt.is_none() && idle.len() < IDLE_SOCKETS_MAX {
            idle.push(socket);
        }
        Ok((answer, interrupt))
    }
}

/// Runs in the node, and checks whether the query processor at the other end of `socket` has
/// cancelled its request. Returns a cancellation error if the query processor has sent a byte, has
/// shut down its sending half of the socket, or has exited.
pub fn check_requester(socket: &UnixStream) -> SqlResult<()> {
    match recv(socket, &mut [0u8; 1][..], RecvFlags::PEEK | RecvFlags::DONTWAIT) {
        Err(rustix::io::Errno::WOULDBLOCK | rustix::io::Errno::INTR) => Ok(()),
        _ => {
            Err(SqlError::new(sqlstate::QUERY_CANCELED, "canceling statement due to user request"))
        }
    }
}

/// Resolves when `socket` has data or its other end is shut down.
#[allow(deprecated, reason = "its replacement is unsafe; the borrow keeps the descriptor open")]
pub async fn readable(socket: &UnixStream) {
    match AsyncFd::with_interest(socket.as_fd(), Interest::READABLE) {
        Ok(watched) => drop(watched.readable().await),
        Err(_) => {
            while check_requester(socket).is_ok() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

/// In the node, the statement of a query processor that has requested an advisory lock on a socket. That
/// process applies the statement's timeouts.
pub struct RemoteRequester<'a> {
    socket: &'a UnixStream,
    has_begun: Cell<bool>,
}

impl RemoteRequester<'_> {
    pub fn new(socket: &UnixStream) -> RemoteRequester<'_> {
        RemoteRequester { socket, has_begun: Cell::new(false) }
    }
}

impl LockRequester for RemoteRequester<'_> {
    fn check(&self) -> SqlResult<()> {
        check_requester(self.socket)
    }

    fn signalled(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(readable(self.socket))
    }

    fn begin_wait(&self) -> SqlResult<()> {
        self.has_begun.set(true);
        Ok(())
    }

    fn has_begun(&self) -> bool {
        self.has_begun.get()
    }
}

/// Creates the resource account (`limits::Account`) for the node thread that serves the RPCs on
/// `socket`. On a thread that uses this account, [`check_thread`] calls [`check_requester`] to find
/// out whether the query processor has cancelled its request.
pub fn account_of(socket: Arc<UnixStream>) -> Arc<Account> {
    Account::new(Arc::new(Requester(socket)))
}

struct Requester(Arc<UnixStream>);

impl Supervisor for Requester {
    fn poll(&self) -> Result<(), Box<dyn Error + Send + Sync>> {
        Ok(check_requester(&self.0)?)
    }

    /// Does nothing: each RPC socket is served by its own thread, so a blocked request delays no
    /// other request.
    fn unblock_thread(&self) {}
}
