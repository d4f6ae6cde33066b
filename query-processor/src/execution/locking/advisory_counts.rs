//! Records the session-level advisory locks that a statement takes and releases. A rollback does
//! not release them, but the restart of a statement must.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::AdvisoryKey;
use parking_lot::Mutex;

/// A lock's key, and whether it is shared.
type Lock = (AdvisoryKey, bool);

/// A position in the log. Changes are recorded only while a mark exists.
pub struct Mark {
    length: usize,
    _user: Arc<()>,
}

#[derive(Default)]
pub struct AdvisoryCounts {
    /// Each change of a lock's count. `None` is the release of all locks.
    log: Mutex<Vec<Option<(Lock, i64)>>>,
    users: Arc<()>,
}

impl AdvisoryCounts {
    pub fn add(&self, lock: Lock, change: i64) {
        self.record(Some((lock, change)));
    }

    pub fn note_unlock_all(&self) {
        self.record(None);
    }

    fn record(&self, change: Option<(Lock, i64)>) {
        if Arc::strong_count(&self.users) > 1 {
            self.log.lock().push(change);
        }
    }

    /// Frees the log, unless a running statement needs it.
    pub fn clear(&self) {
        if Arc::strong_count(&self.users) == 1 {
            *self.log.lock() = Vec::new();
        }
    }

    pub fn mark(&self) -> Mark {
        self.clear();
        Mark { length: self.log.lock().len(), _user: Arc::clone(&self.users) }
    }

    /// The locks that were taken since `mark`, each as often as it was taken. `None` if a lock that
    /// was held at `mark` may have been released, which cannot be undone.
    pub fn taken_since(&self, mark: &Mark) -> Option<Vec<Lock>> {
        let mut changes = BTreeMap::<Lock, i64>::new();
        for entry in &self.log.lock()[mark.length..] {
            let (lock, change) = (*entry)?;
            *changes.entry(lock).or_default() += change;
        }
        let mut taken = Vec::new();
        for (lock, change) in changes {
            taken.extend(std::iter::repeat_n(lock, usize::try_from(change).ok()?));
        }
        Some(taken)
    }
}
