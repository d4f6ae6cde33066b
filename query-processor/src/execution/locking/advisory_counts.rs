//! Counts the session-level advisory locks that a transaction takes and releases. A rollback does
//! not release them, but the restart of a statement must.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::AdvisoryKey;
use parking_lot::Mutex;

/// A lock's key, and whether it is shared.
type Lock = (AdvisoryKey, bool);

#[derive(Clone, Default)]
pub struct Counts {
    /// How many more times each lock is held than at the start of the transaction.
    locks: Option<Arc<BTreeMap<Lock, i64>>>,
    unlock_all_calls: u64,
}

#[derive(Default)]
pub struct AdvisoryCounts(Mutex<Counts>);

impl AdvisoryCounts {
    pub fn add(&self, lock: Lock, change: i64) {
        let mut counts = self.0.lock();
        let locks = Arc::make_mut(counts.locks.get_or_insert_default());
        let count = locks.entry(lock).or_default();
        *count += change;
        if *count == 0 {
            locks.remove(&lock);
        }
    }

    pub fn note_unlock_all(&self) {
        let mut counts = self.0.lock();
        *counts = Counts { locks: None, unlock_all_calls: counts.unlock_all_calls + 1 };
    }

    pub fn clear(&self) {
        self.0.lock().locks = None;
    }

    pub fn mark(&self) -> Counts {
        self.0.lock().clone()
    }

    /// The locks that were taken since `mark`, each as often as it was taken. `None` if a lock that
    /// was held at `mark` has been released, which cannot be undone.
    pub fn taken_since(&self, mark: &Counts) -> Option<Vec<Lock>> {
        let now = self.mark();
        let mut changes = now.locks.as_deref().cloned().unwrap_or_default();
        for (lock, count) in mark.locks.iter().flat_map(|locks| locks.iter()) {
            *changes.entry(*lock).or_default() -= count;
        }
        let mut taken = Vec::new();
        for (lock, change) in changes {
            taken.extend(std::iter::repeat_n(lock, usize::try_from(change).ok()?));
        }
        (now.unlock_all_calls == mark.unlock_all_calls).then_some(taken)
    }
}
