//! Inline tasks: tokio tasks that the thread which wakes them may poll itself.
//!
//! A commit passes through a chain of tasks, and each works for a few microseconds. Waking a worker
//! thread for them costs more than their work. So a thread can open a *scope* with [`run`] or
//! [`start`]. It then polls the inline tasks that it wakes, and those that they wake in turn.
//!
//! | an idle inline task is woken | it is polled by |
//! | --- | --- |
//! | in a scope | the scope's thread, before the scope ends |
//! | anywhere else | its *host*, an ordinary tokio task |
//!
//! A scope ends in three stages, so that one sync and one write to each peer serve all its work: it polls
//! the ready tasks, runs the [deferred](defer) steps, and polls the tasks that have asked to go
//! [last](after_others). Whatever a later stage wakes comes first again.
//!
//! A task is never polled inside the call that wakes it, so that caller may hold locks. The thread
//! that opens a scope must hold none. An inline task calls [`hand_off`] or [`opt_out`] before it
//! blocks or works for long.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;
use protocol::journal::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::fault_injection::delay_start;

/// The maximum number of polls in one scope. The tasks that are still ready go to their hosts.
const POLLS_MAX: usize = 512;

thread_local! {
    static IS_IN_SCOPE: Cell<bool> = const { Cell::new(false) };
    /// The tasks that this thread's scope has yet to poll.
    static READY: RefCell<VecDeque<Arc<Task>>> = const { RefCell::new(VecDeque::new()) };
    /// The steps that it runs when `READY` is empty.
    static DEFERRED: RefCell<VecDeque<Arc<dyn Step>>> = const { RefCell::new(VecDeque::new()) };
    /// The tasks that it polls only when both are empty.
    static LAST: RefCell<VecDeque<Arc<Task>>> = const { RefCell::new(VecDeque::new()) };
    /// The placement that the task being polled has asked for.
    static REQUESTED: Cell<Placement> = const { Cell::new(Placement::Anywhere) };
}

/// Spawns an inline task on the current runtime. Its host polls it first.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_boxed(Box::pin(future))
}

fn spawn_boxed<T: Send + 'static>(future: BoxFuture<T>) -> JoinHandle<T> {
    let (sender, mut output) = oneshot::channel();
    // The send fails only if the host has been dropped.
    let future = Box::pin(async move { drop(sender.send(future.await)) });
    let host = Host(Task::new(Handle::current(), delay_start(future), true));
    tokio::spawn(async move {
        host.await;
        output.try_recv().expect("the task has completed")
    })
}

/// Starts an inline task and polls it in a scope on this thread. The task gets a host on `runtime`
/// only when it needs one.
pub fn start(runtime: &Handle, future: BoxFuture<()>) {
    let task = Task::new(runtime.clone(), delay_start(future), false);
    run(|| READY.with_borrow_mut(|ready| ready.push_back(task)));
}

/// Calls `work` in a scope, and then polls the inline tasks that it has woken. If this thread is in
/// a scope already, that scope polls them.
pub fn run(work: impl FnOnce()) {
    if IS_IN_SCOPE.replace(true) {
        return work();
    }
    let _scope = Scope;
    work();
    for _ in 0..POLLS_MAX {
        if READY.with_borrow(VecDeque::is_empty)
            && let Some(step) = next_deferred()
        {
            step.run();
            continue;
        }
        let Some(task) = next_ready() else { break };
        // The task's timers and the tasks that it spawns belong to its own runtime.
        let _entered = task.runtime.enter();
        task.poll();
    }
}

/// Work that is needed only once for all the tasks of a scope.
pub trait Step: Send + Sync {
    /// In a scope, the thread holds no lock. Elsewhere it may, so the step should only wake someone.
    fn run(&self);
}

/// Runs `step` when the scope has no ready task, and only once if it is deferred again before that.
/// Outside a scope, runs it now.
pub fn defer<S: Step + 'static>(step: &Arc<S>) {
    if !is_in_scope() {
        return step.run();
    }
    DEFERRED.with_borrow_mut(|steps| {
        if !steps.iter().any(|other| std::ptr::addr_eq(Arc::as_ptr(other), Arc::as_ptr(step))) {
            steps.push_back(step.clone());
        }
    });
}

/// Whether this thread is in a scope.
pub fn is_in_scope() -> bool {
    IS_IN_SCOPE.get()
}

/// Lets the other ready tasks run first, like [`tokio::task::yield_now`], but stays in the scope.
pub async fn yield_now() {
    if is_in_scope() { reschedule().await } else { tokio::task::yield_now().await }
}

/// Lets the scope's other tasks run first, and also those that they wake. Does nothing outside a scope.
pub async fn after_others() {
    if !(READY.with_borrow(VecDeque::is_empty) && DEFERRED.with_borrow(VecDeque::is_empty)) {
        REQUESTED.set(REQUESTED.get().max(Placement::Last));
        reschedule().await;
    }
}

/// Moves the calling task to its host if a scope is polling it. A later scope may poll it again.
pub async fn hand_off() {
    while is_in_scope() {
        REQUESTED.set(REQUESTED.get().max(Placement::HostOnce));
        reschedule().await;
    }
}

/// Moves the calling task to its host permanently. Does nothing in an ordinary task.
pub async fn opt_out() {
    REQUESTED.set(Placement::HostAlways);
    hand_off().await;
}

async fn reschedule() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn next_ready() -> Option<Arc<Task>> {
    READY.with_borrow_mut(VecDeque::pop_front).or_else(|| LAST.with_borrow_mut(VecDeque::pop_front))
}

fn next_deferred() -> Option<Arc<dyn Step>> {
    DEFERRED.with_borrow_mut(VecDeque::pop_front)
}

/// Ends this thread's scope when dropped. It passes the remaining tasks to their hosts, and runs the
/// remaining steps.
struct Scope;

impl Drop for Scope {
    fn drop(&mut self) {
        IS_IN_SCOPE.set(false);
        std::iter::from_fn(next_ready).for_each(Task::wake_host);
        std::iter::from_fn(next_deferred).for_each(|step| step.run());
    }
}

/// Where a task may be polled, from the weakest restriction to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Placement {
    Anywhere,
    /// At the end of the current scope.
    Last,
    HostOnce,
    HostAlways,
}

enum Phase {
    Idle(BoxFuture<()>),
    /// The task is in a scope's queue, or its host has been woken.
    Ready(BoxFuture<()>),
    /// A thread has taken the future and is polling it.
    Polling {
        is_woken: bool,
    },
    /// The future has completed, panicked or been cancelled. Holds the payload of the panic.
    Ended(Option<Box<dyn Any + Send>>),
}

struct State {
    phase: Phase,
    is_host_only: bool,
    has_host: bool,
    /// The host's waker, once the host has been polled.
    host: Option<Waker>,
}

struct Task {
    runtime: Handle,
    /// This mutex is never held while the future is polled or dropped, or the host is woken.
    state: Mutex<State>,
}

impl Task {
    fn new(runtime: Handle, future: BoxFuture<()>, has_host: bool) -> Arc<Task> {
        let state =
            State { phase: Phase::Ready(future), is_host_only: false, has_host, host: None };
        Arc::new(Task { runtime, state: Mutex::new(state) })
    }

    /// Takes the future in order to poll it. Returns `None` unless the task is ready.
    fn take_ready(&self) -> Option<BoxFuture<()>> {
        let mut state = self.state.lock();
        match std::mem::replace(&mut state.phase, Phase::Polling { is_woken: false }) {
            Phase::Ready(future) => Some(future),
            other => {
                state.phase = other;
                None
            }
        }
    }

    /// Polls the future once, if the task is ready.
    fn poll(self: &Arc<Task>) {
        let Some(mut future) = self.take_ready() else { return };
        let waker = Waker::from(self.clone());
        let outer = REQUESTED.replace(Placement::Anywhere);
        let polled = catch_unwind(AssertUnwindSafe(|| {
            let context = &mut Context::from_waker(&waker);
            match is_in_scope() {
                // tokio's budget belongs to the task that opened the scope. If it ran out, tokio
                // would suspend this task until that one yields.
                true => Pin::new(&mut tokio::task::coop::unconstrained(&mut future)).poll(context),
                false => future.as_mut().poll(context),
            }
        }));
        let requested = REQUESTED.replace(outer);
        match polled {
            Ok(Poll::Pending) => self.suspend(future, requested),
            Ok(Poll::Ready(())) => self.end(future, None),
            Err(panic) => self.end(future, Some(panic)),
        }
    }

    fn suspend(self: &Arc<Task>, future: BoxFuture<()>, requested: Placement) {
        let mut state = self.state.lock();
        state.is_host_only |= requested == Placement::HostAlways;
        match state.phase {
            Phase::Polling { is_woken: false } => state.phase = Phase::Idle(future),
            Phase::Polling { is_woken: true } => {
                state.phase = Phase::Ready(future);
                let placement = if state.is_host_only { Placement::HostAlways } else { requested };
                drop(state);
                self.clone().schedule(placement);
            }
            // The host was dropped during the poll.
            Phase::Ended(_) => {
                drop(state);
                drop(future);
            }
            Phase::Idle(_) | Phase::Ready(_) => unreachable!("this thread has the future"),
        }
    }

    fn end(&self, future: BoxFuture<()>, panic: Option<Box<dyn Any + Send>>) {
        drop(future);
        let mut state = self.state.lock();
        state.phase = Phase::Ended(panic);
        // Outside a scope, the caller is the host.
        let host = state.host.take().filter(|_| is_in_scope());
        drop(state);
        if let Some(host) = host {
            host.wake();
        }
    }

    fn schedule(self: Arc<Task>, placement: Placement) {
        match (is_in_scope(), placement) {
            (true, Placement::Anywhere) => READY.with_borrow_mut(|ready| ready.push_back(self)),
            (true, Placement::Last) => LAST.with_borrow_mut(|last| last.push_back(self)),
            (true, Placement::HostOnce | Placement::HostAlways) | (false, _) => self.wake_host(),
        }
    }

    fn wake_host(self: Arc<Task>) {
        let mut state = self.state.lock();
        let (had_host, host) = (std::mem::replace(&mut state.has_host, true), state.host.take());
        drop(state);
        if let Some(host) = host {
            host.wake();
        } else if !had_host {
            self.runtime.spawn(Host(self.clone()));
        }
    }
}

impl Wake for Task {
    fn wake(self: Arc<Task>) {
        let mut state = self.state.lock();
        match std::mem::replace(&mut state.phase, Phase::Polling { is_woken: true }) {
            Phase::Idle(future) => {
                state.phase = Phase::Ready(future);
                let placement =
                    if state.is_host_only { Placement::HostAlways } else { Placement::Anywhere };
                drop(state);
                self.schedule(placement);
            }
            Phase::Polling { .. } => {}
            unchanged @ (Phase::Ready(_) | Phase::Ended(_)) => state.phase = unchanged,
        }
    }
}

/// The future of a task's host. It ends when the task ends, and dropping it cancels the task.
struct Host(Arc<Task>);

impl Future for Host {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let task = &self.0;
        task.state.lock().host = Some(context.waker().clone());
        Task::poll(task);
        let panic = match &mut task.state.lock().phase {
            Phase::Ended(panic) => panic.take(),
            Phase::Idle(_) | Phase::Ready(_) | Phase::Polling { .. } => return Poll::Pending,
        };
        match panic {
            Some(panic) => resume_unwind(panic),
            None => Poll::Ready(()),
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        let removed = (std::mem::replace(&mut state.phase, Phase::Ended(None)), state.host.take());
        drop(state);
        drop(removed);
    }
}

#[cfg(test)]
mod tests;
