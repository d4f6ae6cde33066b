//! A statement's wait for an advisory lock or a DDL lease. A cancel or a timeout ends it, and nothing
//! wakes it before.

use std::pin::pin;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use coordination::advisory::Requester;
use coordination::barriers::Waiting;
use futures::future::{Either, LocalBoxFuture, select};
use types::SqlResult;

use crate::admission::threads::Parked;
use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::services::interruptible::POLL_INTERVAL;

pub struct LockWait<'a> {
    environment: &'a StatementEnvironment,
    begun: OnceLock<Begun>,
}

struct Begun {
    /// When `lock_timeout` ends the wait.
    deadline: Option<Instant>,
    _parked: Option<Parked>,
    _unrenewed_lease: Option<Waiting>,
}

impl<'a> LockWait<'a> {
    pub fn new(environment: &'a StatementEnvironment) -> LockWait<'a> {
        LockWait { environment, begun: OnceLock::new() }
    }

    fn deadline(&self) -> Option<Instant> {
        self.begun.get()?.deadline
    }

    /// The first time at which [`Requester::check`] may fail without a signal to the session.
    fn next_check(&self) -> Instant {
        let (environment, now) = (self.environment, Instant::now());
        let timeouts = [
            environment.interrupts.statement_timeout(),
            environment.transaction.state.timeout(),
            self.deadline(),
        ];
        let first = timeouts.into_iter().flatten().fold(environment.age_deadline(), Instant::min);
        // A FETCH, and a procedure that has committed, have further deadlines.
        match environment.view().is_some() || environment.change_since_start().1.is_some() {
            true => now + POLL_INTERVAL,
            false => first,
        }
    }

    fn next_signal(&self) -> impl Future<Output = ()> + Send + '_ {
        let (signalled, at) = (self.environment.interrupts.handle().signalled(), self.next_check());
        async move {
            let _ = tokio::time::timeout_at(at.into(), signalled).await;
        }
    }

    /// Waits for `future`.
    pub async fn until<T>(&self, future: impl Future<Output = T>) -> SqlResult<T> {
        self.begin_wait()?;
        let (_timer, mut future) = (self.environment.session.trace.time_lock_wait(), pin!(future));
        loop {
            let signalled = pin!(self.next_signal());
            self.check()?;
            if let Either::Left((output, _)) = select(future.as_mut(), signalled).await {
                return Ok(output);
            }
        }
    }
}

impl Requester for LockWait<'_> {
    fn check(&self) -> SqlResult<()> {
        self.environment.check_interrupts_now()?;
        match self.deadline().is_some_and(|deadline| Instant::now() >= deadline) {
            true => Err(errors::lock_timeout()),
            false => Ok(()),
        }
    }

    fn signalled(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.next_signal())
    }

    fn begin_wait(&self) -> SqlResult<()> {
        if self.has_begun() {
            return Ok(());
        }
        let StatementEnvironment { session, transaction, .. } = self.environment;
        let millis = session.with_settings(|settings| settings.integer("lock_timeout"));
        let millis = u64::try_from(millis).ok().filter(|millis| *millis > 0);
        let _ = self.begun.set(Begun {
            deadline: millis.map(|millis| Instant::now() + Duration::from_millis(millis)),
            _parked: session.resources.threads.park()?,
            _unrenewed_lease: transaction.tables.lease().map(|lease| lease.begin_wait()),
        });
        // The deadline is new, so whoever waits for the next signal must begin again.
        self.environment.interrupts.handle().wake();
        Ok(())
    }

    fn has_begun(&self) -> bool {
        self.begun.get().is_some()
    }
}
