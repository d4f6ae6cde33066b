//! A session's guards over the [gate](super::gate): its threads, its place in the queue, and its
//! lock waits.
//!
//! A session's own state is locked before the gate, and never while the gate is locked.

use std::sync::Arc;

use limits::Exceeded;
use limits::shared::Mutex;
use tokio::sync::oneshot;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::admission::gate::{Gate, Permit, Request, Ticket};

/// The maximum number of threads that one session may occupy. A session can need several: when a
/// function runs DDL or fetches from a cursor, that work runs on another thread while the
/// function's own thread blocks.
const MAXIMUM_THREADS: usize = 64;
/// A permit covers a statement's own thread and the first nested one, so that an ordinary function
/// never fails for lack of threads.
const THREADS_PER_PERMIT: usize = 2;

pub(super) type SharedGate = Mutex<Gate<oneshot::Sender<Permit>>>;

/// Admits the queued statements that can run now.
fn dispatch(gate: &mut Gate<oneshot::Sender<Permit>>) {
    while let Some((waker, permit)) = gate.admit_next() {
        waker.send(permit).expect("a statement leaves the queue before it drops its receiver");
    }
}

fn exhausted(message: &str) -> SqlError {
    SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message)
        .hint("sys.role_usage shows the statements of each role.")
}

#[derive(Default)]
struct State {
    threads: usize,
    /// Set while the session has a thread and is not parked.
    permit: Option<Permit>,
}

/// The threads of one session.
pub struct SessionThreads {
    gate: Arc<SharedGate>,
    role: Oid,
    is_superuser: bool,
    state: Mutex<State>,
}

impl SessionThreads {
    pub(super) fn new(gate: Arc<SharedGate>, role: Oid, is_superuser: bool) -> Arc<SessionThreads> {
        Arc::new(SessionThreads { gate, role, is_superuser, state: Mutex::default() })
    }

    pub fn is_superuser(&self) -> bool {
        self.is_superuser
    }

    fn request(&self, limit: Option<usize>, holds_locks: bool) -> Request {
        Request { role: self.role, limit, is_superuser: self.is_superuser, holds_locks }
    }

    fn first(self: &Arc<Self>, permit: Permit) -> Thread {
        let mut state = self.state.lock();
        assert!(state.threads == 0, "only a session without a thread asks for a permit");
        *state = State { threads: 1, permit: Some(permit) };
        Thread { session: Arc::clone(self), is_spare: false }
    }

    /// Takes a further thread without waiting. Returns `None` if the session has no thread yet.
    /// Fails with 54001 if the session has too many, and with 53400 if its role has.
    pub fn nest(self: &Arc<Self>) -> SqlResult<Option<Thread>> {
        let mut state = self.state.lock();
        if state.threads == 0 {
            return Ok(None);
        }
        if state.threads >= MAXIMUM_THREADS {
            return Err(Exceeded::Depth.into());
        }
        let is_spare = state.threads >= THREADS_PER_PERMIT;
        if is_spare && !self.gate.lock().nest(self.role) {
            return Err(exhausted("too many nested statements are running for this role"));
        }
        state.threads += 1;
        Ok(Some(Thread { session: Arc::clone(self), is_spare }))
    }

    /// Takes the session's first thread, if it need not wait.
    pub fn try_enter(self: &Arc<Self>, limit: Option<usize>) -> Option<Thread> {
        let permit = self.gate.lock().try_enter(&self.request(limit, false))?;
        Some(self.first(permit))
    }

    /// Takes the session's first thread regardless of all limits.
    pub fn force(self: &Arc<Self>) -> Thread {
        let permit = self.gate.lock().force(self.role);
        self.first(permit)
    }

    /// Queues for the session's first thread.
    pub fn enqueue(self: &Arc<Self>, limit: Option<usize>, holds_locks: bool) -> Queued {
        let (waker, permit) = oneshot::channel();
        let mut gate = self.gate.lock();
        let ticket = gate.enqueue(self.request(limit, holds_locks), waker);
        dispatch(&mut gate);
        Queued { session: Arc::clone(self), ticket, permit }
    }

    /// Gives up the session's permit while it waits for another session, which may need that permit.
    /// Returns `None` if the session has none. Fails with 53400 if too many threads of its role wait.
    pub fn park(self: &Arc<Self>) -> SqlResult<Option<Parked>> {
        let mut state = self.state.lock();
        let Some(permit) = state.permit else { return Ok(None) };
        let mut gate = self.gate.lock();
        if !gate.park(self.role, permit) {
            return Err(exhausted("too many statements of this role are waiting for locks"));
        }
        state.permit = None;
        dispatch(&mut gate);
        Ok(Some(Parked(Arc::clone(self))))
    }

    /// Parks the session into `parked`, unless an earlier call has done so.
    pub fn stay_parked(self: &Arc<Self>, parked: &mut Option<Parked>) -> SqlResult<()> {
        if parked.is_none() {
            *parked = self.park()?;
        }
        Ok(())
    }
}

/// The right to occupy one thread. The session's last one returns the permit.
pub struct Thread {
    session: Arc<SessionThreads>,
    is_spare: bool,
}

impl Drop for Thread {
    fn drop(&mut self) {
        let SessionThreads { gate, role, state, .. } = &*self.session;
        let mut state = state.lock();
        state.threads -= 1;
        if self.is_spare {
            gate.lock().unnest(*role);
        }
        if state.threads == 0
            && let Some(permit) = state.permit.take()
        {
            let mut gate = gate.lock();
            gate.leave(*role, permit);
            dispatch(&mut gate);
        }
    }
}

/// A place in the queue, which is given up when this is dropped.
pub struct Queued {
    session: Arc<SessionThreads>,
    ticket: Ticket,
    permit: oneshot::Receiver<Permit>,
}

impl Queued {
    /// Waits for the statement's turn. Dropping the future keeps the place in the queue.
    pub async fn admitted(&mut self) -> Thread {
        let permit = (&mut self.permit).await.expect("the gate outlives its queue");
        self.session.first(permit)
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        let mut gate = self.session.gate.lock();
        // The statement may have been admitted just as it gave up.
        if gate.withdraw(self.ticket).is_none()
            && let Ok(permit) = self.permit.try_recv()
        {
            gate.leave(self.session.role, permit);
            dispatch(&mut gate);
        }
    }
}

/// A wait for another session. When this is dropped, the statement counts as running again.
pub struct Parked(Arc<SessionThreads>);

impl Drop for Parked {
    fn drop(&mut self) {
        let SessionThreads { gate, role, state, .. } = &*self.0;
        let mut state = state.lock();
        let mut gate = gate.lock();
        gate.unpark(*role);
        if state.threads > 0 && state.permit.is_none() {
            state.permit = Some(gate.force(*role));
        }
    }
}
