//! The row and table locks that a transaction holds, in the order in which it took them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use locks::{Acquire, Handle, Mode, ModeSet, Wait};
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::threshold::Threshold;

/// The most row locks that a transaction takes. Further rows are not locked, only validated at
/// COMMIT.
pub const MAXIMUM_LOCKS: usize = 100_000;
/// The limit on the total size of the locked keys.
const MAXIMUM_KEY_BYTES: usize = 8 << 20;
/// The most keys in one lock request.
pub const BATCH_KEYS: Threshold = Threshold::new(256, 1..=8);

#[derive(Clone, Copy, Debug, Default)]
pub struct LockMark {
    log: usize,
    sequence: u64,
    usage: Usage,
}

#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    locks: usize,
    key_bytes: usize,
}

impl Usage {
    fn add(&mut self, key: &[u8]) {
        self.locks += 1;
        self.key_bytes += key.len();
    }

    fn has_room(self) -> bool {
        self.locks < MAXIMUM_LOCKS && self.key_bytes < MAXIMUM_KEY_BYTES
    }
}

#[derive(Default)]
pub struct HeldLocks(Mutex<State>);

#[derive(Default)]
struct State {
    /// The session's handle to the lock service. Set before the transaction's first lock request.
    handle: Option<Arc<Handle>>,
    held: HashMap<Bytes, ModeSet>,
    /// The undo log of the locks, in the order in which they were granted. Each entry holds a key,
    /// and the modes that the transaction held on that key before the grant.
    log: Vec<(Bytes, ModeSet)>,
    /// The row locks that the transaction took only to wait for its turn on contended keys. Each
    /// entry holds the lock request's sequence number and the key. These locks may be released
    /// before the transaction ends.
    permits: Vec<(u64, Bytes)>,
    /// Locks that have not been requested yet. The requests are sent no later than the end of the
    /// statement. Each lock is taken only if it is free.
    unsent: BTreeMap<Mode, Vec<Bytes>>,
    usage: Usage,
    /// An upper bound on the commit timestamps of this transaction and of the earlier holders of
    /// its locks. The transaction sends this bound when it releases its locks, so that the next
    /// holders take snapshots that include all those commits.
    horizon: Timestamp,
}

impl State {
    fn send(&mut self) {
        let Some(handle) = &self.handle else { return };
        for (mode, keys) in std::mem::take(&mut self.unsent) {
            let (owner, sequence, wait) = (handle.owner(), handle.new_sequence(), Wait::Skip);
            let request = Acquire { owner, sequence, mode, keys, wait, since: 0, check_at: 0 };
            handle.acquire_in_background(request);
        }
    }
}

impl HeldLocks {
    /// Stores the session's lock handle. Call this before requesting any lock, because the handle
    /// is needed to release the locks when the transaction ends.
    pub fn attach(&self, handle: &Arc<Handle>) {
        self.0.lock().handle.get_or_insert_with(|| Arc::clone(handle));
    }

    pub fn has_room(&self) -> bool {
        self.0.lock().usage.has_room()
    }

    pub fn holds(&self, key: &[u8], mode: Mode) -> bool {
        self.0.lock().held.get(key).is_some_and(|held| held.covers(mode))
    }

    pub fn has_permit(&self, key: &[u8]) -> bool {
        self.holds(key, Mode::NoKeyUpdate) || self.0.lock().permits.iter().any(|one| one.1 == key)
    }

    pub fn horizon(&self) -> Timestamp {
        self.0.lock().horizon
    }

    pub fn raise_horizon(&self, horizon: Timestamp) {
        let mut state = self.0.lock();
        state.horizon = state.horizon.max(horizon);
    }

    pub fn add(&self, keys: &[Bytes], mode: Mode) {
        let state = &mut *self.0.lock();
        for key in keys {
            let held = state.held.entry(key.clone()).or_default();
            state.log.push((key.clone(), std::mem::replace(held, held.with(mode))));
            state.usage.add(key);
        }
    }

    pub fn add_permit(&self, sequence: u64, key: Bytes) {
        self.0.lock().permits.push((sequence, key));
    }

    pub fn release_permits(&self) {
        let state = &mut *self.0.lock();
        let Some(handle) = &state.handle else { return };
        for (sequence, _) in state.permits.drain(..) {
            handle.release(sequence..sequence + 1, Timestamp::ZERO);
        }
    }

    /// Schedules a request for a lock on `key`. The request is sent in the background, before the
    /// statement's result is sent. The lock is taken only if it is free.
    pub fn add_if_free(&self, key: &Bytes, mode: Mode) {
        let state = &mut *self.0.lock();
        if !state.usage.has_room() || state.held.get(key).is_some_and(|held| held.covers(mode)) {
            return;
        }
        state.usage.add(key);
        let keys = state.unsent.entry(mode).or_default();
        keys.push(key.clone());
        if keys.len() >= BATCH_KEYS.get() {
            state.send();
        }
    }

    pub(super) fn finish_statement(&self) {
        self.0.lock().send();
    }

    pub fn mark(&self) -> LockMark {
        let mut state = self.0.lock();
        state.send();
        let sequence = state.handle.as_ref().map_or(0, |handle| handle.next_sequence());
        LockMark { log: state.log.len(), sequence, usage: state.usage }
    }

    /// Releases the locks that were taken after `mark`. `LockMark::default()` releases all locks.
    pub fn roll_back_to(&self, mark: LockMark) {
        let state = &mut *self.0.lock();
        let Some(handle) = &state.handle else { return };
        for (key, before) in state.log.drain(mark.log.min(state.log.len())..).rev() {
            match before == ModeSet::default() {
                true => state.held.remove(&key),
                false => state.held.insert(key, before),
            };
        }
        state.permits.retain(|(sequence, _)| *sequence < mark.sequence);
        state.unsent.clear();
        state.usage = mark.usage;
        if mark.sequence < handle.next_sequence() {
            handle.release(mark.sequence..handle.next_sequence(), state.horizon);
        }
        if mark.sequence == 0 {
            state.handle = None;
        }
    }
}

impl Drop for HeldLocks {
    fn drop(&mut self) {
        self.roll_back_to(LockMark::default());
    }
}
