//! Watches, which record the keys that change within a key range. Background jobs use them to
//! rewrite a table's rows while clients keep writing.
//!
//! A journal stream carries only the rows that pass the node's [`RowFilter`], so a watch adds its
//! range to that filter. Commits that have already arrived stay as they are, and the watch starts
//! after them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::key::FIRST_USER_TABLE;
use protocol::row_filter::RowFilter;
use protocol::slots::SlotSet;
use protocol::storage::ChangeWatch;
use protocol::transaction::DecidedTransaction;

/// The maximum number of changed keys that one watch on a key range records. A watch that exceeds
/// this number fails.
const WATCHED_KEYS_MAX: usize = 4_000_000;
/// It also fails if its keys take more than this fraction of the node's memory limit. Taking the keys
/// needs as much memory again.
const NODE_FRACTION: usize = 8;
/// About the memory of a recorded key besides its bytes.
const KEY_OVERHEAD_BYTES: usize = 56;

/// The registry of active watches. A watch records which keys of one key range change. While no
/// watch exists, the cost per transaction is one atomic load.
#[derive(Default)]
pub struct Watches {
    any: AtomicBool,
    live: Mutex<Vec<Weak<Watch>>>,
    filtering: Mutex<Filtering>,
}

#[derive(Default)]
struct Filtering {
    /// The watches on user rows.
    watches: Vec<Weak<Watch>>,
    /// The last commit that has arrived through a filter; `None` if nothing has.
    filtered_up_to: Option<Timestamp>,
}

impl Filtering {
    fn filter(&mut self, slots: SlotSet) -> RowFilter {
        self.watches.retain(|watch| watch.strong_count() > 0);
        let watches = self.watches.iter().filter_map(Weak::upgrade);
        let ranges = watches.map(|watch| (watch.start.clone(), watch.end.clone())).collect();
        RowFilter { slots, ranges }
    }
}

struct Watch {
    start: Bytes,
    end: Bytes,
    starts_after: Timestamp,
    bytes_max: usize,
    /// `None` once the watch has failed because too many keys changed.
    changed: Mutex<Option<ChangedKeys>>,
}

#[derive(Default)]
struct ChangedKeys {
    /// The last commit timestamp of each key.
    commits: HashMap<Box<[u8]>, Timestamp>,
    /// The memory of `commits`.
    bytes: usize,
}

impl Watches {
    /// Starts a watch that records which keys in `start..end` change. The caller must hold
    /// storage's applier lock, so that the watch does not miss a transaction that is being applied.
    pub fn begin(&self, start: Bytes, end: Bytes) -> Arc<dyn ChangeWatch> {
        self.begin_within(start, end, limits::Budget::installed().node_bytes / NODE_FRACTION)
    }

    fn begin_within(&self, start: Bytes, end: Bytes, bytes_max: usize) -> Arc<dyn ChangeWatch> {
        let mut filtering = self.filtering.lock();
        let starts_after = filtering.filtered_up_to.unwrap_or_default();
        let changed = Mutex::new(Some(ChangedKeys::default()));
        let watch = Arc::new(Watch { start, end, starts_after, bytes_max, changed });
        if watch.end[..] > FIRST_USER_TABLE.to_be_bytes()[..] {
            filtering.watches.retain(|watch| watch.strong_count() > 0);
            filtering.watches.push(Arc::downgrade(&watch));
        }
        drop(filtering);
        self.live.lock().push(Arc::downgrade(&watch));
        self.any.store(true, Ordering::Release);
        watch
    }

    /// The filter that passes `slots` and the watched rows.
    pub fn filter(&self, slots: SlotSet) -> RowFilter {
        self.filtering.lock().filter(slots)
    }

    /// See [`crate::Storage::admit_filtered`]. `slots` is read under the lock, so whoever widens
    /// the slots and then calls [`Watches::filtered_up_to`] sees every admission of a narrower filter.
    pub fn admit(
        &self,
        used: &RowFilter,
        last_commit: Timestamp,
        slots: impl FnOnce() -> SlotSet,
    ) -> bool {
        let mut filtering = self.filtering.lock();
        let is_enough = used.includes(&filtering.filter(slots()));
        if is_enough {
            filtering.filtered_up_to = filtering.filtered_up_to.max(Some(last_commit));
        }
        is_enough
    }

    pub fn filtered_up_to(&self) -> Option<Timestamp> {
        self.filtering.lock().filtered_up_to
    }

    /// Records the transaction's changed keys in all live watches. It must be called before the
    /// watermark reaches the transaction's commit timestamp.
    pub fn note(&self, transaction: &DecidedTransaction) {
        if !self.any.load(Ordering::Acquire) {
            return;
        }
        let mut live = self.live.lock();
        live.retain(|watch| watch.upgrade().is_some_and(|watch| watch.note(transaction)));
        self.any.store(!live.is_empty(), Ordering::Release);
    }
}

impl Watch {
    /// Records the watched keys that `transaction` changes. Returns `false` once the watch has
    /// overflowed, that is, has recorded too many keys.
    fn note(&self, transaction: &DecidedTransaction) -> bool {
        let written = transaction.writes.iter().map(|write| write.key);
        let added = transaction.row_deltas.iter().map(|row_delta| &row_delta.key[..]);
        let mut guard = self.changed.lock();
        let Some(changed) = guard.as_mut() else { return false };
        for key in
            written.chain(added).filter(|key| self.start[..] <= **key && **key < self.end[..])
        {
            if changed.commits.insert(key.into(), transaction.tau_commit).is_none() {
                changed.bytes += key.len() + KEY_OVERHEAD_BYTES;
            }
        }
        if changed.commits.len() > WATCHED_KEYS_MAX || changed.bytes > self.bytes_max {
            *guard = None;
        }
        guard.is_some()
    }
}

impl ChangeWatch for Watch {
    fn starts_after(&self) -> Timestamp {
        self.starts_after
    }

    fn take(&self, up_to: Timestamp) -> Option<Vec<Bytes>> {
        let mut guard = self.changed.lock();
        let ChangedKeys { commits, bytes } = guard.as_mut()?;
        let mut keys: Vec<Bytes> = commits.keys().map(|key| Bytes::copy_from_slice(key)).collect();
        // Return all changed keys. A key whose latest change is after `up_to` is included, because
        // it may also have changed earlier. Such a key also stays in `commits`, so that the next
        // call reports it again.
        commits.retain(|_, tau| *tau > up_to);
        *bytes = commits.keys().map(|key| key.len() + KEY_OVERHEAD_BYTES).sum();
        drop(guard);
        keys.sort_unstable();
        Some(keys)
    }
}

#[cfg(test)]
mod tests {
    use protocol::TransactionId;
    use protocol::transaction::{DecidedWrite, Delta, RowDelta};

    use super::*;

    fn transaction(
        tau: u64,
        written: &[&'static str],
        added: &[&'static str],
    ) -> DecidedTransaction {
        let key = |key: &&'static str| Bytes::from_static(key.as_bytes());
        DecidedTransaction {
            id: TransactionId(uuid::Uuid::from_u128(u128::from(tau))),
            tau_start: Timestamp(tau - 1),
            tau_commit: Timestamp(tau),
            writes: written.iter().map(|one| DecidedWrite { key: key(one), value: None }).collect(),
            row_deltas: added
                .iter()
                .map(|one| RowDelta { key: key(one), deltas: vec![Delta { column: 0, amount: 1 }] })
                .collect(),
        }
    }

    /// A key that changed after the requested timestamp is reported again by the next call.
    #[test]
    fn key_range_watch_reports_changed_keys_in_its_range() {
        let watches = Watches::default();
        watches.note(&transaction(5, &["b"], &[]));
        let watch = watches.begin(Bytes::from_static(b"b"), Bytes::from_static(b"d"));
        watches.note(&transaction(10, &["a", "b", "d"], &["c"]));
        watches.note(&transaction(20, &["c"], &[]));
        let taken = |up_to| watch.take(Timestamp(up_to)).expect("not too many");
        assert_eq!(taken(15), ["b", "c"]);
        assert_eq!(taken(20), ["c"], "it changed after 15 again");
        assert_eq!(taken(20), Vec::<Bytes>::new());
        drop(watch);
        watches.note(&transaction(30, &["c"], &[]));
        assert!(!watches.any.load(Ordering::Acquire), "the dropped watch is removed");
    }

    #[test]
    fn watch_fails_when_the_keys_that_are_not_taken_exceed_its_memory() {
        let watches = Watches::default();
        let (start, end) = (Bytes::from_static(b"a"), Bytes::from_static(b"z"));
        let watch = watches.begin_within(start, end, 2 * (1 + KEY_OVERHEAD_BYTES));
        watches.note(&transaction(10, &["a", "b"], &["b"]));
        assert_eq!(watch.take(Timestamp(10)).map(|keys| keys.len()), Some(2));
        watches.note(&transaction(20, &["c", "d"], &[]));
        assert_eq!(watch.take(Timestamp(15)).map(|keys| keys.len()), Some(2));
        watches.note(&transaction(30, &["e"], &[]));
        assert!(watch.take(Timestamp(30)).is_none());
    }
}
