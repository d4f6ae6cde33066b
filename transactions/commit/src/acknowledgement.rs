//! Waits until a commit is durable and visible, with a single wake-up of the connection task.
//!
//! One thread receives the commit's outcome, and a crossbar thread later reports that storage has
//! applied the commit. Waking the connection task is a large part of the cost of a short commit. So
//! the thread that receives a successful outcome does not wake the task. Instead it registers the
//! task's waker with storage, and the waker is called when the commit is visible.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use protocol::storage::{ReadError, ReadStorage};

use crate::CommitFailure;

enum State {
    /// The outcome is not known yet. Holds the waker, once the future has been polled.
    Undecided(Option<Waker>),
    /// Committed, and perhaps not visible yet.
    AwaitingVisibility(Timestamp, BoxFuture<Result<(), ReadError>>),
    Refused(CommitFailure),
    /// The outcome has been returned, or the session has stopped waiting for it.
    Done,
}

/// The future that a session awaits after submitting a commit. It resolves when the commit is
/// visible or refused, or when its outcome turns out to be unknown.
pub struct Acknowledgement {
    state: Arc<Mutex<State>>,
}

/// The sending half of a commit's acknowledgement. The task that runs the commit reports the
/// outcome through it.
pub(crate) struct Decision {
    /// The state shared with the `Acknowledgement`. `None` once the outcome has been reported.
    state: Option<Arc<Mutex<State>>>,
}

impl Acknowledgement {
    /// The acknowledgement of a commit that has failed before it was submitted.
    pub fn failed(failure: CommitFailure) -> Acknowledgement {
        Acknowledgement { state: Arc::new(Mutex::new(State::Refused(failure))) }
    }

    /// Gives up on the outcome. The running attempt may still commit, but no other one begins.
    pub(crate) fn abandon(self) {
        *self.state.lock() = State::Done;
    }
}

pub(crate) fn channel() -> (Decision, Acknowledgement) {
    let state = Arc::new(Mutex::new(State::Undecided(None)));
    (Decision { state: Some(Arc::clone(&state)) }, Acknowledgement { state })
}

impl Decision {
    /// See [`Acknowledgement::abandon`].
    pub fn is_abandoned(&self) -> bool {
        self.state.as_ref().is_some_and(|state| matches!(*state.lock(), State::Done))
    }

    /// Reports the commit's outcome. If `visibility_timeout` is given, the commit is acknowledged
    /// after that time even if local storage has not applied it.
    pub fn report(
        mut self,
        result: Result<Timestamp, CommitFailure>,
        storage: &dyn ReadStorage,
        visibility_timeout: Option<Duration>,
    ) {
        if let Some(state) = self.state.take() {
            let visible = |tau| -> BoxFuture<_> {
                let visible = storage.wait_for(tau);
                let Some(limit) = visibility_timeout else { return visible };
                Box::pin(
                    async move { tokio::time::timeout(limit, visible).await.unwrap_or(Ok(())) },
                )
            };
            report(&state, result.map(|tau| (tau, visible(tau))));
        }
    }
}

type Visible = (Timestamp, BoxFuture<Result<(), ReadError>>);

fn report(state: &Mutex<State>, result: Result<Visible, CommitFailure>) {
    let mut state = state.lock();
    let State::Undecided(waker) = std::mem::replace(&mut *state, State::Done) else { return };
    let (next, is_ready) = match result {
        Err(failure) => (State::Refused(failure), true),
        Ok((tau, mut visible)) => {
            let is_ready = waker.as_ref().is_some_and(|waker| {
                visible.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
            });
            match is_ready {
                // The future `visible` has completed and must not be polled again, so store a ready
                // future in its place.
                true => {
                    (State::AwaitingVisibility(tau, Box::pin(std::future::ready(Ok(())))), true)
                }
                false => (State::AwaitingVisibility(tau, visible), false),
            }
        }
    };
    *state = next;
    drop(state);
    if is_ready && let Some(waker) = waker {
        waker.wake();
    }
}

impl Drop for Decision {
    fn drop(&mut self) {
        if let Some(state) = self.state.take() {
            let reason = "the commit coordinator has stopped".to_owned();
            report(&state, Err(CommitFailure::Unknown { attempt: None, reason }));
        }
    }
}

impl Future for Acknowledgement {
    type Output = Result<Timestamp, CommitFailure>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.state.lock();
        if let State::Undecided(waker) = &mut *state {
            match waker {
                Some(waker) => waker.clone_from(context.waker()),
                None => *waker = Some(context.waker().clone()),
            }
            return Poll::Pending;
        }
        // The commit is durable, so a storage error is ignored here. Later reads report it.
        if let State::AwaitingVisibility(_, visible) = &mut *state
            && visible.as_mut().poll(context).is_pending()
        {
            return Poll::Pending;
        }
        match std::mem::replace(&mut *state, State::Done) {
            State::AwaitingVisibility(tau, _) => Poll::Ready(Ok(tau)),
            State::Refused(failure) => Poll::Ready(Err(failure)),
            State::Undecided(_) | State::Done => Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn poll(
        acknowledgement: &mut Acknowledgement,
        count: &Arc<Count>,
    ) -> Poll<Result<Timestamp, CommitFailure>> {
        let waker = Waker::from(Arc::clone(count));
        Pin::new(acknowledgement).poll(&mut Context::from_waker(&waker))
    }

    #[test]
    fn session_is_woken_only_once_when_its_commit_becomes_visible() {
        let count = Arc::new(Count::default());
        let (decision, mut acknowledgement) = channel();
        assert!(poll(&mut acknowledgement, &count).is_pending());
        let (sender, receiver) = tokio::sync::oneshot::channel::<()>();
        let visible: BoxFuture<Result<(), ReadError>> = Box::pin(async move {
            let _ = receiver.await;
            Ok(())
        });
        let mut decision = decision;
        report(&decision.state.take().expect("not reported yet"), Ok((Timestamp(7), visible)));
        assert_eq!(count.0.load(Ordering::Relaxed), 0, "decided, but not visible");
        sender.send(()).expect("the receiver is alive");
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
        assert_matches!(poll(&mut acknowledgement, &count), Poll::Ready(Ok(Timestamp(7))));
    }

    #[test]
    fn commit_outcome_is_not_lost_if_it_arrives_before_the_first_poll() {
        let count = Arc::new(Count::default());
        let (mut decision, mut acknowledgement) = channel();
        let visible = Box::pin(std::future::ready(Ok(())));
        report(&decision.state.take().expect("not reported yet"), Ok((Timestamp(7), visible)));
        assert_matches!(poll(&mut acknowledgement, &count), Poll::Ready(Ok(Timestamp(7))));
    }

    #[test]
    fn commit_outcome_is_unknown_if_its_task_ends_without_reporting() {
        let count = Arc::new(Count::default());
        let (decision, mut acknowledgement) = channel();
        assert!(poll(&mut acknowledgement, &count).is_pending());
        drop(decision);
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
        let outcome = poll(&mut acknowledgement, &count);
        assert_matches!(outcome, Poll::Ready(Err(CommitFailure::Unknown { .. })));
    }
}
