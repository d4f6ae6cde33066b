//! The keys on which optimistic transactions of this process have recently conflicted.
//!
//! With first-committer-wins, n - 1 of n concurrent writers of a row abort. So the writers of a hot
//! key queue for its row lock, called a *permit* here, and then refresh their snapshots. This is
//! adaptive transaction scheduling (Yoo and Lee, SPAA 2008), applied per key.
//!
//! A key is hot for two seconds after a conflict.
//!
//! - After waiting, a transaction advances its snapshot if everything that it has read is
//!   unchanged, and reruns the statement. An open cursor, or more than 1,024 earlier reads or 4,096
//!   rows, prevents the advance; a changed row then fails at once.
//! - A session that retries within half a second of a conflict queues before its first statement.
//! - A writer proceeds without the lock if one holder keeps it for a second, if waiting would close
//!   a cycle on one node, or after ten seconds.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use limits::shared::Mutex;
use protocol::threshold::Threshold;

/// How long a key counts as hot (contended) after the last conflict on it or wait for it.
const HOT_FOR: Duration = Duration::from_secs(2);
/// The maximum number of keys that are tracked as hot (contended). For contended keys beyond this
/// limit, writers do not queue, and conflicts are detected only at COMMIT.
const MAXIMUM_KEYS: Threshold = Threshold::new(4_096, 1..=8);
const USES_PER_SWEEP: usize = 4_096;

#[derive(Default)]
pub struct HotKeys {
    /// When each key was last contended.
    keys: Mutex<HashMap<Bytes, Instant>>,
    /// The number of hot (contended) keys, kept here so that it can be read without the mutex. It
    /// is nearly always zero.
    count: AtomicUsize,
    /// How often [`HotKeys::any`] has found a key.
    uses: AtomicUsize,
}

impl HotKeys {
    pub fn any(&self) -> bool {
        if self.count.load(Ordering::Relaxed) == 0 {
            return false;
        }
        // A key that nobody writes again must not keep all writes on the slower path.
        if self.uses.fetch_add(1, Ordering::Relaxed).is_multiple_of(USES_PER_SWEEP) {
            let mut keys = self.keys.lock();
            keys.retain(|_, contended| contended.elapsed() < HOT_FOR);
            self.count.store(keys.len(), Ordering::Relaxed);
        }
        true
    }

    /// Marks `key` as hot. Called when a transaction has lost a conflict on the key, or has waited
    /// for it.
    pub fn note_contention(&self, key: &Bytes) {
        let mut keys = self.keys.lock();
        if keys.len() >= MAXIMUM_KEYS.get() {
            keys.retain(|_, contended| contended.elapsed() < HOT_FOR);
        }
        if keys.len() < MAXIMUM_KEYS.get() || keys.contains_key(key) {
            keys.insert(key.clone(), Instant::now());
        }
        self.count.store(keys.len(), Ordering::Relaxed);
    }

    pub fn is_hot(&self, key: &Bytes) -> bool {
        let mut keys = self.keys.lock();
        let Some(contended) = keys.get(key) else { return false };
        if contended.elapsed() < HOT_FOR {
            return true;
        }
        keys.remove(key);
        self.count.store(keys.len(), Ordering::Relaxed);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_counts_as_contended_for_a_limited_time_after_its_last_conflict() {
        let (hot_keys, key) = (HotKeys::default(), Bytes::from_static(b"key"));
        assert!(!hot_keys.any() && !hot_keys.is_hot(&key));
        hot_keys.note_contention(&key);
        assert!(hot_keys.any() && hot_keys.is_hot(&key));
        hot_keys.keys.lock().insert(key.clone(), Instant::now() - HOT_FOR);
        assert!(!hot_keys.is_hot(&key) && !hot_keys.any());
    }
}
