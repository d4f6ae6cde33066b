//! Keeps values alive until the session or job that needs them ends.
//!
//! Use this module for a value that is referenced only by a numeric id, because the referring data
//! cannot hold an [`Arc`]. An example is the shape of a record type, whose id is a type modifier.

use std::any::Any;
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use crate::account;

/// Keeps alive the values that one session or job has passed to [`retain`]. Every
/// [`crate::Account`] has one.
#[derive(Clone, Default)]
pub struct Retained(Arc<Mutex<HashMap<usize, Arc<dyn Any + Send + Sync>>>>);

thread_local! {
    static ENTERED: RefCell<Option<Retained>> = const { RefCell::new(None) };
}

/// A guard that makes `retain` on this thread store its values in a given `Retained` set. It
/// restores the previous set when dropped.
struct Entered(Option<Retained>);

impl Drop for Entered {
    fn drop(&mut self) {
        drop(ENTERED.replace(self.0.take()));
    }
}

impl Retained {
    /// Runs `work`, and keeps the values that it passes to `retain` alive in this set. This is for
    /// work that belongs to no session's statement, such as a step of a background job.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let _entered = Entered(ENTERED.replace(Some(self.clone())));
        work()
    }

    /// Passes each value of this set to [`retain`], so that the current session or job keeps it too.
    pub fn share(&self) {
        let values: Vec<_> =
            self.0.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect();
        values.into_iter().for_each(retain);
    }
}

/// Keeps `value` alive until the current session or job ends. If the thread works for neither, the
/// value lives until the process ends.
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
    fn retained_value_is_freed_only_after_all_its_holders_are_dropped() {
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
