//! The row and table locks that a transaction holds, in the order in which it took them. They include
//! those that the running statement has only [collected](super).

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use locks::{Acquire, Awaited, Handle, Mode, ModeSet, RowLock, Wait};
use parking_lot::Mutex;
use protocol::threshold::Threshold;
use protocol::{Timestamp, TransactionId};

/// The most row locks that a transaction takes. Further rows are not locked, only validated at
/// COMMIT.
pub const MAXIMUM_LOCKS: usize = 100_000;
/// The limit on the total size of the locked keys.
const MAXIMUM_KEY_BYTES: usize = 8 << 20;
/// The most keys in one lock request that may wait.
pub const BATCH_KEYS: Threshold = Threshold::new(256, 1..=8);
/// The number of collected locks, and the size of their keys, at which they are requested before the
/// statement ends.
const COLLECTED_KEYS: Threshold = Threshold::new(8_192, 2..=16);
const COLLECTED_KEY_BYTES: usize = 512 << 10;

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

/// A row lock that the running statement treats as held, but has not requested yet.
pub struct Collected<M> {
    /// It is no longer `is_kept` after a rollback. The statement's outcome still depends on the row.
    pub lock: RowLock,
    /// The timestamp up to which the statement has seen the commits on the key.
    pub read_at: Timestamp,
    /// Under READ COMMITTED, the claims from here on may rely on the lock.
    pub claims: M,
    before: LockMark,
}

/// Whether the running statement collects its row locks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Collecting {
    #[default]
    No,
    Yes,
    /// A collected lock was not granted, or its row had changed. The statement must be undone.
    Failed,
}

/// `M` is a position in the transaction's claims. `S` is a search that relies on an
/// [announcement](locks::announcement).
pub struct HeldLocks<M, S> {
    state: Mutex<State>,
    /// It is locked only after `state`.
    collection: Mutex<Collection<M, S>>,
}

impl<M, S> Default for HeldLocks<M, S> {
    fn default() -> HeldLocks<M, S> {
        HeldLocks { state: Mutex::default(), collection: Mutex::default() }
    }
}

/// What the running statement has assumed since it last confirmed its locks.
pub struct Collection<M, S> {
    pub locks: Vec<Collected<M>>,
    /// The searches that rely on collected announcements, each with the timestamp at which it has read.
    pub searches: Vec<(S, Timestamp)>,
    /// The oldest snapshot on which a nested statement or a sequence value has relied after one of the locks.
    pub nested_snapshot: Option<Timestamp>,
    /// Whether one of the locks is on an existing row, rather than on a new key.
    locks_row: bool,
    bytes: usize,
}

impl<M, S> Default for Collection<M, S> {
    fn default() -> Collection<M, S> {
        let (locks, searches) = (Vec::new(), Vec::new());
        Collection { locks, searches, nested_snapshot: None, locks_row: false, bytes: 0 }
    }
}

#[derive(Default)]
struct State {
    /// The session's handle to the lock service. Set before the transaction's first lock request.
    handle: Option<Arc<Handle>>,
    held: HashMap<Bytes, ModeSet>,
    /// The undo log of the locks, in the order in which they were granted. Each entry holds a key,
    /// and the modes that the transaction held on that key before the grant.
    log: Vec<(Bytes, ModeSet)>,
    /// How often entries of `log` have been undone.
    releases: u64,
    /// The row locks that the transaction took only to wait for its turn on contended keys. Each
    /// entry holds the lock request's sequence number and the key. These locks may be released
    /// before the transaction ends.
    permits: Vec<(u64, Bytes)>,
    /// Locks that have not been requested yet. The requests are sent no later than the end of the
    /// statement. Each lock is taken only if it is free.
    unsent: BTreeMap<Mode, Vec<Bytes>>,
    /// Whether the locks in `unsent` are those of an optimistic transaction, which never relies on
    /// them.
    are_hints: bool,
    collecting: Collecting,
    /// A key whose lock has just been found busy, so that the next request for it can queue at once.
    busy: Option<Bytes>,
    /// Whether the cluster has nodes in other regions.
    has_regions: bool,
    /// Whether the leaders will release the row locks when they learn of the commit.
    ends_with_commit: bool,
    usage: Usage,
    /// An upper bound on the commit timestamps of this transaction and of the earlier holders of
    /// its locks. The transaction sends this bound when it releases its locks, so that the next
    /// holders take snapshots that include all those commits.
    horizon: Timestamp,
}

impl State {
    /// A reply waits for a request to another region only if the client may rely on its effect.
    fn awaited(&self, is_relied_on: bool) -> Awaited {
        if is_relied_on || !self.has_regions { Awaited::Always } else { Awaited::IfNear }
    }

    fn add(&mut self, key: &Bytes, mode: Mode) {
        let held = self.held.entry(key.clone()).or_default();
        // An update of a locked row does not count against the limit again.
        if mode != Mode::NoKeyWrite || !held.covers(Mode::NoKeyUpdate) {
            self.usage.add(key);
        }
        self.log.push((key.clone(), std::mem::replace(held, held.with(mode))));
    }

    fn forget_since(&mut self, mark: LockMark) {
        self.releases += u64::from(mark.log < self.log.len());
        for (key, before) in self.log.drain(mark.log.min(self.log.len())..).rev() {
            match before == ModeSet::default() {
                true => self.held.remove(&key),
                false => self.held.insert(key, before),
            };
        }
        self.usage = mark.usage;
    }

    fn send(&mut self) {
        let Some(handle) = &self.handle else { return };
        for (mode, keys) in std::mem::take(&mut self.unsent) {
            let (owner, sequence, wait) = (handle.owner(), handle.new_sequence(), Wait::Skip);
            let request = Acquire { owner, sequence, mode, keys, wait, since: 0, check_at: 0 };
            handle.acquire_in_background(request, self.awaited(!self.are_hints));
        }
    }
}

impl<M, S> HeldLocks<M, S> {
    /// Stores the session's lock handle. Call this before requesting any lock, because the handle
    /// is needed to release the locks when the transaction ends.
    pub fn attach(&self, handle: &Arc<Handle>, has_regions: bool) {
        let mut state = self.state.lock();
        state.handle.get_or_insert_with(|| Arc::clone(handle));
        state.has_regions = has_regions;
    }

    pub fn has_room(&self) -> bool {
        self.state.lock().usage.has_room()
    }

    pub fn holds(&self, key: &[u8], mode: Mode) -> bool {
        self.state.lock().held.get(key).is_some_and(|held| held.covers(mode))
    }

    /// Changes whenever locks are released.
    pub fn releases(&self) -> u64 {
        self.state.lock().releases
    }

    pub fn has_permit(&self, key: &[u8]) -> bool {
        self.holds(key, Mode::NoKeyUpdate)
            || self.state.lock().permits.iter().any(|one| one.1 == key)
    }

    pub fn horizon(&self) -> Timestamp {
        self.state.lock().horizon
    }

    pub fn raise_horizon(&self, horizon: Timestamp) {
        let mut state = self.state.lock();
        state.horizon = state.horizon.max(horizon);
    }

    pub fn add(&self, keys: &[Bytes], mode: Mode) {
        let state = &mut *self.state.lock();
        keys.iter().for_each(|key| state.add(key, mode));
    }

    /// Adds `mode` to the locks on `keys`, which already exclude every holder that conflicts with it.
    /// The request is sent in the background.
    pub fn upgrade(&self, keys: &[Bytes], mode: Mode) {
        let state = &mut *self.state.lock();
        let Some(handle) = state.handle.clone() else { return };
        let keys = keys.to_vec();
        keys.iter().for_each(|key| state.add(key, mode));
        let (owner, sequence, wait) = (handle.owner(), handle.new_sequence(), Wait::Skip);
        let request = Acquire { owner, sequence, mode, keys, wait, since: 0, check_at: 0 };
        handle.acquire_in_background(request, state.awaited(false));
    }

    pub fn collecting(&self) -> Collecting {
        self.state.lock().collecting
    }

    pub fn set_collecting(&self, collecting: Collecting) {
        self.state.lock().collecting = collecting;
    }

    /// Whether the running statement has assumed a lock that it does not hold.
    pub fn has_unconfirmed(&self) -> bool {
        self.collecting() == Collecting::Failed || !self.collection.lock().locks.is_empty()
    }

    /// Whether one request has room for the collected locks and `keys`.
    pub(super) fn can_collect(&self, keys: &[Bytes]) -> bool {
        let bytes = keys.iter().map(Bytes::len).sum::<usize>();
        let collection = self.collection.lock();
        collection.locks.len() + keys.len() <= COLLECTED_KEYS.get()
            && collection.bytes + bytes <= COLLECTED_KEY_BYTES
    }

    /// Adds a lock without requesting it.
    pub(super) fn collect(
        &self,
        (key, mode): (&Bytes, Mode),
        sequence: u64,
        (read_at, claims): (Timestamp, M),
    ) {
        let (mut state, mut collection) = (self.state.lock(), self.collection.lock());
        let before = LockMark { log: state.log.len(), sequence, usage: state.usage };
        if !mode.is_probe() {
            state.add(key, mode);
        }
        // Every mode waits for what a probe waits for.
        collection.locks.pop_if(|last| {
            last.lock.mode == Mode::Probe && last.lock.key == *key && last.read_at == read_at
        });
        let lock = RowLock { key: key.clone(), mode, sequence, is_kept: true };
        collection.locks.push(Collected { lock, read_at, claims, before });
        collection.bytes += key.len();
        collection.locks_row |= mode != Mode::KeyWrite && !mode.is_probe();
    }

    /// Keeps `search`, whose size is `bytes`, if its announcement may only have been collected.
    pub fn note_search(&self, search: S, bytes: usize, read_at: Timestamp) {
        let mut collection = self.collection.lock();
        if !collection.locks.is_empty() {
            collection.bytes += bytes;
            collection.searches.push((search, read_at));
        }
    }

    /// Reports the snapshot of a statement in a trigger or a volatile function.
    pub fn note_nested_snapshot(&self, snapshot: Timestamp) {
        let mut collection = self.collection.lock();
        if !collection.locks.is_empty() {
            collection.nested_snapshot.get_or_insert(snapshot);
        }
    }

    /// Reports a sequence value that follows those of the commits up to `follows`.
    pub fn note_sequence_value(&self, follows: Timestamp) {
        let mut collection = self.collection.lock();
        if collection.locks_row {
            let oldest = collection.nested_snapshot.map_or(follows, |known| known.min(follows));
            collection.nested_snapshot = Some(oldest);
        }
    }

    /// The caller must get these locks granted, or pass them to [`HeldLocks::give_up`].
    pub(super) fn take_collection(&self) -> Collection<M, S> {
        std::mem::take(&mut self.collection.lock())
    }

    /// Releases the `collected` locks and all later ones, and marks the collection as failed.
    pub(super) fn give_up(&self, collected: &[Collected<M>]) {
        if let Some(first) = collected.iter().find(|one| one.lock.is_kept) {
            self.roll_back_to(first.before);
        }
        self.set_collecting(Collecting::Failed);
    }

    /// Fails the collection without a request.
    pub fn abandon_collection(&self) {
        self.give_up(&self.take_collection().locks);
    }

    /// The keys that were locked after `mark`.
    pub fn keys_since(&self, mark: LockMark) -> Vec<Bytes> {
        self.state.lock().log.iter().skip(mark.log).map(|(key, _)| key.clone()).collect()
    }

    /// Releases the locks that were taken after `mark`, except those of `kept`. The request
    /// `sequence` has locked these again.
    pub(super) fn keep_only(&self, mark: LockMark, (kept, mode): (&[Bytes], Mode), sequence: u64) {
        let state = &mut *self.state.lock();
        state.forget_since(mark);
        kept.iter().for_each(|key| state.add(key, mode));
        if let Some(handle) = &state.handle {
            handle.release(mark.sequence..sequence, state.horizon, Awaited::Always);
        }
    }

    pub fn note_busy(&self, key: Bytes) {
        self.state.lock().busy = Some(key);
    }

    pub fn was_busy(&self, keys: &[Bytes]) -> bool {
        self.state.lock().busy.as_ref().is_some_and(|busy| keys.contains(busy))
    }

    pub fn take_busy(&self) -> Option<Bytes> {
        self.state.lock().busy.take()
    }

    /// Releases locks that may have been granted, but that the transaction has not used.
    pub fn withdraw(&self, sequences: Range<u64>) {
        let state = self.state.lock();
        if let Some(handle) = &state.handle {
            handle.release(sequences, Timestamp::ZERO, state.awaited(false));
        }
    }

    /// In a cluster with several regions, lets the commit `id` release the row locks. The reply to
    /// COMMIT then does not wait for a release in another region.
    pub fn release_with_commit(&self, id: TransactionId) {
        let state = &mut *self.state.lock();
        if let Some(handle) = state.handle.as_ref().filter(|_| state.has_regions) {
            handle.release_with_commit(id);
            state.ends_with_commit = true;
        }
    }

    pub fn add_permit(&self, sequence: u64, key: Bytes) {
        self.state.lock().permits.push((sequence, key));
    }

    pub fn release_permits(&self) {
        let state = &mut *self.state.lock();
        let Some(handle) = &state.handle else { return };
        for (sequence, _) in state.permits.drain(..) {
            handle.release(sequence..sequence + 1, Timestamp::ZERO, Awaited::Always);
        }
    }

    /// Schedules a request for a lock on `key`. The request is sent in the background, before the
    /// statement's result is sent. The lock is taken only if it is free. If it `is_hint`, the result
    /// does not wait for a leader in another region.
    pub fn add_if_free(&self, key: &Bytes, mode: Mode, is_hint: bool) {
        let state = &mut *self.state.lock();
        state.are_hints = is_hint;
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

    pub fn finish_statement(&self) {
        self.state.lock().send();
    }

    pub fn mark(&self) -> LockMark {
        let mut state = self.state.lock();
        state.send();
        let sequence = state.handle.as_ref().map_or(0, |handle| handle.next_sequence());
        LockMark { log: state.log.len(), sequence, usage: state.usage }
    }

    /// Releases the locks that were taken after `mark`. `LockMark::default()` releases all locks.
    pub fn roll_back_to(&self, mark: LockMark) {
        let state = &mut *self.state.lock();
        let Some(handle) = state.handle.clone() else { return };
        // At the end of a transaction, the client may also rely on the release of hints and permits.
        let is_relied_on = mark.sequence == 0 || mark.log < state.log.len();
        let awaited = state.awaited(is_relied_on && !state.ends_with_commit);
        for one in self.collection.lock().locks.iter_mut().rev() {
            if one.lock.sequence < mark.sequence {
                break;
            }
            one.lock.is_kept = false;
        }
        state.forget_since(mark);
        state.permits.retain(|(sequence, _)| *sequence < mark.sequence);
        state.unsent.clear();
        if mark.sequence < handle.next_sequence() {
            handle.release(mark.sequence..handle.next_sequence(), state.horizon, awaited);
        }
        if mark.sequence == 0 {
            state.handle = None;
        }
    }
}

impl<M, S> Drop for HeldLocks<M, S> {
    fn drop(&mut self) {
        self.roll_back_to(LockMark::default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_of_a_locked_row_is_not_counted_again() {
        let (mut state, key) = (State::default(), Bytes::from_static(b"row"));
        state.add(&key, Mode::NoKeyUpdate);
        state.add(&key, Mode::NoKeyWrite);
        assert_eq!((state.usage.locks, state.usage.key_bytes), (1, key.len()));
    }
}
