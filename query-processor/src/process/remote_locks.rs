//! Advisory, row and table locks by RPC.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io::{self, Write};
use std::sync::Arc;

use catalog::AdvisoryLock;
use coordination::advisory::{Requester, unless_interrupted};
use limits::shared::Mutex;
use locks::advisory::Scope;
use protocol::TransactionId;
use protocol::journal::BoxFuture;
use protocol::transaction::{CommitRequest, Refusal};
use tokio::runtime::Handle;
use types::{Oid, SqlError, SqlResult};

use crate::process::interrupts::{InterruptibleRequests, readable};
use crate::process::messages::{AsyncRequest, Request, WireError, WireLock, WireLockRow};
use crate::process::rpc::{NodeUnreachable, RpcClient};
use crate::services::Services;
use crate::services::advisory::{Blockers, CommitTerms, LockRequest, LockService, Mode, Waiter};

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
    runtime: Handle,
    /// The commits that this process may still submit again, each with its session.
    undecided: Mutex<HashMap<i32, Vec<TransactionId>>>,
}

impl RemoteLocks {
    pub fn new(rpc: Arc<RpcClient>) -> RemoteLocks {
        let (requests, undecided) = Default::default();
        RemoteLocks { rpc, requests, runtime: Handle::current(), undecided }
    }

    /// Precedes each release. The node aborts only the attempts that it has received by then.
    fn abandon_commits(&self, process_id: i32) {
        let undecided = self.undecided.lock().remove(&process_id);
        undecided.into_iter().flatten().for_each(|id| self.abandon_commit(id));
    }

    /// Waits for a lock on a dedicated socket, which is closed afterwards.
    fn wait(&self, request: &Request, requester: &dyn Requester) -> io::Result<Answer> {
        let mut socket = self.rpc.socket()?;
        socket.send(&[], request)?;
        let answered = async {
            readable(socket.incoming()).await;
            Ok(())
        };
        let waited = unless_interrupted(requester, answered);
        let interrupted = tokio::task::block_in_place(|| self.runtime.block_on(waited)).err();
        if interrupted.is_some() {
            socket.outgoing().write_all(&[0])?;
        }
        loop {
            match socket.receive() {
                Ok(Some(answer)) => return Ok((self.rpc.read(&answer)?, interrupted)),
                Ok(None) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Errors from releasing a lock are ignored. If this process cannot reach its node, the node has
/// exited and its locks are gone.
impl LockService for RemoteLocks {
    fn obtain(&self, wanted: &LockRequest, scope: Scope, waiter: Waiter<'_>) -> SqlResult<bool> {
        let lock = WireLock::new(wanted, scope);
        let request = |waits_since| Request::Lock { lock: lock.clone(), waits_since };
        // The lock is nearly always free, so first try without waiting. That request can use a pooled
        // socket; a waiting request needs its own.
        let taken: bool = self.requests.call(&self.rpc, &request(None)).map_err(with_severity)?;
        if taken || waiter.since.is_none() {
            return Ok(taken);
        }
        waiter.requester.begin_wait()?;
        match self.wait(&request(waiter.since), waiter.requester).map_err(NodeUnreachable::from)? {
            (answer, None) => answer.map_err(|error| with_severity(error.into())),
            (answer, Some(interrupted)) => {
                // The lock may have been granted just before the interrupt arrived. If so, release it.
                if let Ok(true) = answer {
                    self.rpc.call::<bool>(&Request::Unlock { lock })?;
                }
                Err(interrupted)
            }
        }
    }

    fn release(&self, wanted: &LockRequest, scope: Scope) -> bool {
        self.abandon_commits(wanted.process_id);
        self.rpc.call(&Request::Unlock { lock: WireLock::new(wanted, scope) }).unwrap_or(false)
    }

    fn release_session(&self, process_id: i32) {
        self.abandon_commits(process_id);
        let _ = self.rpc.call::<()>(&Request::UnlockSession { process_id });
    }

    /// Releases nothing. Only the node knows whether the session has ended or has merely moved to
    /// another process, so the node releases the locks.
    fn end_session(&self, process_id: i32) {
        self.abandon_commits(process_id);
    }

    fn sessions(&self) -> Vec<i32> {
        shown(&self.rpc).iter().map(|lock| lock.process_id).collect()
    }

    fn blockers(&self, process_id: i32, wanted: Blockers) -> Vec<i32> {
        self.rpc.call(&Request::Blockers { process_id, wanted }).unwrap_or_default()
    }

    /// Counts nothing in this process. The node adds the locks when it reports the usage of roles.
    fn count_by_role(&self) -> Vec<(Oid, usize)> {
        Vec::new()
    }

    fn shown(&self) -> Vec<AdvisoryLock> {
        shown(&self.rpc)
    }

    /// When the node receives the commit request, the node itself adds the checks that the session
    /// still holds its advisory locks.
    fn commit_terms(
        &self,
        _: &Services,
        process_id: i32,
        request: &CommitRequest,
    ) -> Result<Option<CommitTerms>, Refusal> {
        self.undecided.lock().entry(process_id).or_default().push(request.id);
        Ok(None)
    }

    fn commit_decided(&self, process_id: i32, id: TransactionId) {
        if let Entry::Occupied(mut undecided) = self.undecided.lock().entry(process_id) {
            undecided.get_mut().retain(|other| *other != id);
            if undecided.get().is_empty() {
                undecided.remove();
            }
        }
    }

    fn abandon_commit(&self, id: TransactionId) {
        let _ = self.rpc.call::<()>(&Request::AbandonCommit { id });
    }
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

/// Restores the FATAL severity, which [`WireError`] does not carry.
fn with_severity(error: SqlError) -> SqlError {
    let is_fatal = error.sqlstate() == types::sqlstate::ADMIN_SHUTDOWN;
    if is_fatal { error.severity(types::Severity::Fatal) } else { error }
}

type Answer = (Result<bool, WireError>, Option<SqlError>);

/// The advisory lock rows of `pg_locks`.
fn shown(rpc: &RpcClient) -> Vec<AdvisoryLock> {
    let rows: Vec<WireLockRow> = rpc.call(&Request::Locks).unwrap_or_default();
    rows.into_iter().map(AdvisoryLock::from).collect()
}
