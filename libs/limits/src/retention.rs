//! Keeps values alive for as long as the session or job that needs them.
//!
//! This is for values that are referred to by number, from places that cannot hold an [`Arc`].

use std::any::Any;
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use crate::account;

/// Owns the values that [`retain`] keeps for one session or job. Every [`crate::Account`] has one.
#[derive(Clone, Default)]
pub struct Retained(Arc<Mutex<HashMap<usize, Arc<dyn Any + Send + Sync>>>>);

thread_local! {
    static ENTERED: RefCell<Option<Retained>> = const { RefCell::new(None) };
}

/// A guard that makes a `Retained` the current thread's target for `retain`, and restores the
/// previous target when dropped.
struct Entered(Option<Retained>);

impl Drop for Entered {
    fn drop(&mut self) {
        drop(ENTERED.replace(self.0.take()));
    }
}

impl Retained {
    /// Runs `work`, and keeps the values that it passes to `retain` in this set. This is for work
    /// without an account, such as a step of a background job.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let _entered = Entered(ENTERED.replace(Some(self.clone())));
        work()
    }
}

/// Keeps `value` until the current session or job ends; outside of both, until the process does.
pub fn retain(value: Arc<dyn Any + Send + Sync>) {
    static PROCESS: LazyLock<Retained> = LazyLock::new(Retained::default);
    let owner = ENTERED.with_borrow(Option::clone).or_else(account::retained);
    let owner = owner.unwrap_or_else(|| PROCESS.clone());
    let address = Arc::as_ptr(&value).cast::<()>().addr();
    owner.0.lock().unwrap_or_else(PoisonError::into_inner).entry(address).or_insert(value);
}

#[cfg(test)]
mod tests {
    use std::error::Error;

    use super::*;
    use crate::{Account, Supervisor, ThreadKind};

    struct Unsupervised;

    impl Supervisor for Unsupervised {
        fn poll(&self) -> Result<(), Box<dyn Error + Send + Sync>> {
            Ok(())
        }

        fn unblock_thread(&self) {}
    }

    #[test]
    fn retained_value_lives_until_each_retaining_session_and_job_ends() {
        let value = Arc::new(7);
        let (session, job) = (Account::new(Arc::new(Unsupervised)), Retained::default());
        for _ in 0..2 {
            session.enter(ThreadKind::Dedicated, || retain(value.clone()));
            job.enter(|| retain(value.clone()));
        }
        assert_eq!(Arc::strong_count(&value), 3);
        drop(session);
        assert_eq!(Arc::strong_count(&value), 2);
        drop(job);
        assert_eq!(Arc::strong_count(&value), 1);
    }
}
