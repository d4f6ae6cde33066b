//! Advisory, row and table locks by RPC.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use catalog::AdvisoryLock;
use locks::advisory::Scope;
use protocol::TransactionId;
use protocol::journal::BoxFuture;
use protocol::transaction::Refusal;
use types::{Oid, SqlError, SqlResult};

use crate::process::interrupts::InterruptibleRequests;
use crate::process::messages::{AsyncRequest, Request, WireError, WireLock, WireLockRow};
use crate::process::rpc::{NodeUnreachable, RpcClient};
use crate::services::Services;
use crate::services::advisory::{CommitTerms, LockRequest, LockService, Mode, Waiter};

/// How often a waiter checks for an interrupt.
const WAITING_TICK: Duration = Duration::from_millis(50);

/// Forwards requests for row and table locks from a query processor child process to its node,
/// which routes them.
pub struct RemoteRouter(pub Arc<RpcClient>);

impl locks::Router for RemoteRouter {
    fn call(
        self: Arc<Self>,
        target: locks::Target,
        request: locks::Request,
    ) -> BoxFuture<locks::Routed> {
        Box::pin(async move {
            let routed = self.0.call_async(&AsyncRequest::Locks { target, request }).await;
            routed.unwrap_or(locks::Routed { targets: Vec::new(), response: locks::Response::Done })
        })
    }
}

pub struct RemoteLocks {
    rpc: Arc<RpcClient>,
    requests: InterruptibleRequests,
}

impl RemoteLocks {
    pub fn new(rpc: Arc<RpcClient>) -> RemoteLocks {
        RemoteLocks { rpc, requests: InterruptibleRequests::default() }
    }
}

/// Errors from releasing a lock are ignored. If this process cannot reach its node, the node has
/// exited and its locks are gone.
impl LockService for RemoteLocks {
    fn obtain(
        &self,
        wanted: &LockRequest,
        scope: Scope,
        waiter: Option<Waiter<'_>>,
    ) -> SqlResult<bool> {
        obtain(&self.rpc, &self.requests, wanted, scope, waiter)
    }

    fn release(&self, wanted: &LockRequest, scope: Scope) -> bool {
        self.rpc.call(&Request::Unlock { lock: WireLock::new(wanted, scope) }).unwrap_or(false)
    }

    fn release_session(&self, process_id: i32) {
        let _ = self.rpc.call::<()>(&Request::UnlockSession { process_id });
    }

    /// Does nothing. Only the node knows whether the session has ended or has merely moved to
    /// another process, so the node releases the locks.
    fn end_session(&self, _: i32) {}

    fn sessions(&self) -> Vec<i32> {
        shown(&self.rpc).iter().map(|lock| lock.process_id).collect()
    }

    fn blockers_of(&self, process_id: i32) -> Vec<i32> {
        self.rpc.call(&Request::Blockers { process_id }).unwrap_or_default()
    }

    /// Counts nothing in this process. The node adds the locks when it reports the usage of roles.
    fn count_by_role(&self) -> Vec<(Oid, usize)> {
        Vec::new()
    }

    fn shown(&self) -> Vec<AdvisoryLock> {
        shown(&self.rpc)
    }

    /// Does nothing in this process. When the node receives the commit request, the node itself
    /// adds the checks that the session still holds its advisory locks.
    fn commit_terms(
        &self,
        _: &Services,
        _: i32,
        _: TransactionId,
    ) -> Result<Option<CommitTerms>, Refusal> {
        Ok(None)
    }

    fn commit_decided(&self, _: i32) {}
}

impl WireLock {
    fn new(wanted: &LockRequest, scope: Scope) -> WireLock {
        WireLock {
            process_id: wanted.process_id,
            database: wanted.database,
            key: wanted.key,
            is_shared: wanted.mode == Mode::Shared,
            mode_name: wanted.mode.name().to_owned(),
            for_transaction: scope == Scope::Transaction,
            quota: wanted.quota,
        }
    }

    pub fn request(&self) -> LockRequest {
        let mode = if self.is_shared { Mode::Shared } else { Mode::Exclusive };
        let WireLock { process_id, database, key, quota, .. } = *self;
        LockRequest { process_id, database, key, mode, quota }
    }

    pub fn scope(&self) -> Scope {
        if self.for_transaction { Scope::Transaction } else { Scope::Session }
    }
}

impl From<AdvisoryLock> for WireLockRow {
    fn from(lock: AdvisoryLock) -> WireLockRow {
        let AdvisoryLock { process_id, database, key, mode, waiting_since } = lock;
        WireLockRow { process_id, database, key, mode_name: mode.to_owned(), waiting_since }
    }
}

impl From<WireLockRow> for AdvisoryLock {
    fn from(row: WireLockRow) -> AdvisoryLock {
        let WireLockRow { process_id, database, key, mode_name, waiting_since } = row;
        let mode = if mode_name == Mode::Shared.name() { Mode::Shared } else { Mode::Exclusive };
        AdvisoryLock { process_id, database, key, mode: mode.name(), waiting_since }
    }
}

/// Takes a lock as [`crate::services::advisory::AdvisoryLocks`] does.
fn obtain(
    rpc: &RpcClient,
    requests: &InterruptibleRequests,
    wanted: &LockRequest,
    scope: Scope,
    waiter: Option<Waiter<'_>>,
) -> SqlResult<bool> {
    let lock = WireLock::new(wanted, scope);
    let call = |waits, timeout_millis, now| Request::Lock {
        lock: lock.clone(),
        waits,
        timeout_millis,
        now,
    };
    // The lock is nearly always free, so first try without waiting. That request can use a pooled
    // socket; a waiting request needs its own.
    let taken: bool = requests.call(rpc, &call(false, None, 0)).map_err(with_severity)?;
    let Some(waiter) = waiter.filter(|_| !taken) else { return Ok(taken) };
    let millis = |timeout: Duration| u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    let request = call(true, waiter.timeout.map(millis), waiter.now);
    let (answer, interrupted) = wait(rpc, &request, &waiter).map_err(NodeUnreachable::from)?;
    match interrupted {
        None => answer.map_err(|error| with_severity(error.into())),
        Some(interrupted) => {
            // The lock may have been granted just before the interrupt arrived. If so, release it.
            if let Ok(true) = answer {
                rpc.call::<bool>(&Request::Unlock { lock })?;
            }
            Err(interrupted)
        }
    }
}

/// Restores the FATAL severity, which [`WireError`] does not carry.
fn with_severity(error: SqlError) -> SqlError {
    let is_fatal = error.sqlstate() == types::sqlstate::ADMIN_SHUTDOWN;
    if is_fatal { error.severity(types::Severity::Fatal) } else { error }
}

type Answer = (Result<bool, WireError>, Option<SqlError>);

/// Waits for a lock on a dedicated socket, which is closed afterwards.
fn wait(rpc: &RpcClient, request: &Request, waiter: &Waiter<'_>) -> io::Result<Answer> {
    let mut socket = rpc.socket()?;
    socket.send(&[], request)?;
    socket.incoming().set_read_timeout(Some(WAITING_TICK))?;
    let mut interrupted = None;
    loop {
        match socket.receive() {
            Ok(Some(answer)) => return Ok((rpc.read(&answer)?, interrupted)),
            Ok(None) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        if interrupted.is_none()
            && let Err(error) = (waiter.interrupted)()
        {
            interrupted = Some(error);
            socket.outgoing().write_all(&[0])?;
        }
    }
}

/// The advisory lock rows of `pg_locks`.
fn shown(rpc: &RpcClient) -> Vec<AdvisoryLock> {
    let rows: Vec<WireLockRow> = rpc.call(&Request::Locks).unwrap_or_default();
    rows.into_iter().map(AdvisoryLock::from).collect()
}
