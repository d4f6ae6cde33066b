//! Reads at a snapshot that is above the watermark.
//!
//! With a short timestamp lead, the watermark of the node that leads the journals lags its clock, because
//! commits with past timestamps are still being replicated. Another node may already have acknowledged them.
//! The leader knows the keys of these *pending* commits, and that no other commit can get such a timestamp:
//!
//! 1. A snapshot waits only for the pending commits that write the catalog, the state of a large transaction,
//!    or another system row that is not listed below.
//! 2. A read also waits for the pending commits that write its keys, whether or not those have rows yet.
//! 3. It then reads at the watermark. No commit between there and the snapshot writes its keys, so the result
//!    is that of the snapshot, whichever of the pending commits become durable.
//!
//! If the node does not know the pending commits, each wait is for the snapshot's own timestamp.
//!
//! # System rows that are awaited by key
//!
//! Ordinary applications write these rows all the time, so they are treated like user rows. A read at the
//! watermark may therefore miss a commit of the reader's own snapshot. That is safe only if the read's result is
//! committed with the watermark as its snapshot, or is repeated later. All others read at their snapshot, or
//! first call [`Committer::wait_for_keys`].
//!
//! | rows | read at the snapshot | read after a wait for their keys |
//! | --- | --- | --- |
//! | outcome records | COMMIT, `pg_xact_status`, `pg_current_snapshot` | |
//! | sequences | `last_value`, a copy of a database | `nextval`: the epoch, and the counter if it is ordered |
//! | notifications | | a listener's mailbox, at COMMIT; after a rollback they may follow the reply |
//! | advisory locks | COMMIT: the node's lease | a request for a lock, `pg_locks`, `pg_blocking_pids` |
//! | the lock log | validation | |
//!
//! # A failover, step by step
//!
//! Leader A appends a write of x at 1.2 s, closes 1.5 s, and is cut off. A session on A takes the snapshot 1.3 s.
//! It reads y at once: successor B commits only above A's ceiling. Its read of x waits until A hears from B
//! whether the write has survived.
//!
//! Upholds: I2, L1

use std::pin::{Pin, pin};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use protocol::key::{
    FIRST_USER_TABLE, LOCK_TABLE, NOTIFICATION_TABLE, OUTCOME_TABLE, PRIMARY_INDEX, SEQUENCE_TABLE,
    SystemIndex, prefix, prefix_end,
};
use protocol::pushdown::{Columns, RangeReads, RangeRows};
use protocol::storage::{
    ChangeWatch, Changed, ExpectedReads, ReadError, ReadStorage, ScanCursor, ScanRequest,
    SnapshotPin, SomeValues,
};
use types::SqlResult;

use crate::revalidation::catch_up;
use crate::uncertain_reads::KeyRange;
use crate::{Committer, Mutation, Node, interruptible};

/// A read of more keys than this is treated as one range.
const KEYS_MAX: usize = 256;

/// The keys that begin with `prefix`.
pub fn range_of_prefix(prefix: &[u8]) -> KeyRange {
    (Bytes::copy_from_slice(prefix), prefix_end(prefix).expect("not the last key").into())
}

static LOCK_LOG: LazyLock<KeyRange> =
    LazyLock::new(|| range_of_prefix(&SystemIndex::LockLog.prefix()));
static OUTCOMES: LazyLock<KeyRange> =
    LazyLock::new(|| range_of_prefix(&prefix(OUTCOME_TABLE, PRIMARY_INDEX)));
/// The system rows for which every snapshot waits: all but those that are awaited by key.
static SNAPSHOT_ROWS: LazyLock<Vec<KeyRange>> = LazyLock::new(|| {
    let mut awaited_by_key = [
        range_of_prefix(&SystemIndex::OutcomeRecords.prefix()),
        // The same index also has the reservations of OIDs and of temporary table ids.
        range_of_prefix(&[&prefix(SEQUENCE_TABLE, PRIMARY_INDEX)[..], &[1]].concat()),
        range_of_prefix(&prefix(NOTIFICATION_TABLE, PRIMARY_INDEX)),
        range_of_prefix(&prefix(LOCK_TABLE, PRIMARY_INDEX)),
        LOCK_LOG.clone(),
    ];
    awaited_by_key.sort_unstable();
    let (mut start, mut between) = (Bytes::new(), Vec::new());
    for (first, end) in awaited_by_key {
        between.push((std::mem::replace(&mut start, end), first));
    }
    between.push((start, Bytes::copy_from_slice(&FIRST_USER_TABLE.to_be_bytes())));
    between
});

/// The watermark from which on [`SNAPSHOT_ROWS`] and `ranges` read as they do at `tau`. It is at most `tau`.
pub(crate) fn needed_watermark(
    node: &dyn Node,
    storage: &dyn ReadStorage,
    tau: Timestamp,
    ranges: impl FnOnce() -> Vec<KeyRange>,
) -> Timestamp {
    let watermark = storage.watermark();
    if tau <= watermark || storage.is_remote() {
        return tau;
    }
    let mut ranges = ranges();
    let touches = |ranges: &[KeyRange], other: &KeyRange| {
        ranges.iter().any(|(start, end)| *start < other.1 && other.0 < *end)
    };
    // Storage adds an outcome for every commit, and completes the keys of the lock log.
    if touches(&ranges, &OUTCOMES) {
        return tau;
    }
    if touches(&ranges, &LOCK_LOG) {
        ranges.push(LOCK_LOG.clone());
    }
    if Mutation::IgnorePendingWrites.is_active() {
        ranges.clear();
    }
    ranges.extend_from_slice(&SNAPSHOT_ROWS);
    node.last_pending_write(&ranges, (watermark.next(), tau))
}

impl Committer {
    /// Waits until a read of `ranges` at the watermark includes every commit of `snapshot`.
    pub async fn wait_for_keys(
        &self,
        snapshot: Timestamp,
        ranges: impl FnOnce() -> Vec<KeyRange>,
    ) -> SqlResult<()> {
        let needed = needed_watermark(&*self.node, &*self.storage, snapshot, ranges);
        if needed <= self.storage.watermark() {
            return Ok(());
        }
        metrics::counter!("quorate_pending_write_waits_total").increment(1);
        Box::pin(self.wait_for_storage(needed)).await
    }
}

fn ranges_of_keys<K: AsRef<[u8]>>(keys: &[K]) -> Vec<KeyRange> {
    let range = |first: &[u8], last: &[u8]| {
        (Bytes::copy_from_slice(first), Bytes::from([last, &[0]].concat()))
    };
    let all = || keys.iter().map(K::as_ref);
    match all().min().zip(all().max()) {
        Some((first, last)) if keys.len() > KEYS_MAX => vec![range(first, last)],
        Some(_) | None => all().map(|key| range(key, key)).collect(),
    }
}

/// Blocks the calling thread until a future completes.
pub type BlockOn = Box<dyn Fn(Pin<&mut dyn Future<Output = ()>>) + Send + Sync>;

/// Storage that also serves snapshots above its watermark. The methods that report on commits, such as
/// `changed_at`, still know only the applied ones.
pub struct PendingReads {
    pub applied: Arc<dyn ReadStorage>,
    pub node: Arc<dyn Node>,
    /// Without it, a read that would have to wait fails with [`ReadError::NotYet`].
    pub block_on: Option<BlockOn>,
}

impl PendingReads {
    /// Returns a timestamp that storage has reached, and at which `ranges` read as they do at `tau`.
    #[inline]
    fn readable(
        &self,
        tau: Timestamp,
        ranges: impl FnOnce() -> Vec<KeyRange>,
    ) -> Result<Timestamp, ReadError> {
        if tau <= self.applied.watermark() {
            return Ok(tau);
        }
        self.wait_until_applied(needed_watermark(&*self.node, &*self.applied, tau, ranges))?;
        Ok(tau.min(self.applied.watermark()))
    }

    fn wait_until_applied(&self, needed: Timestamp) -> Result<(), ReadError> {
        let watermark = self.applied.watermark();
        if needed <= watermark {
            return Ok(());
        }
        let mut result = Err(ReadError::NotYet { watermark });
        if let Some(block_on) = &self.block_on {
            metrics::counter!("quorate_pending_write_waits_total").increment(1);
            block_on(pin!(async {
                let applied = pin!(catch_up(&*self.applied, needed));
                let waited = interruptible::wait(applied, interruptible::check_thread).await;
                result = waited.unwrap_or_else(|error| Err(ReadError::Filter(Box::new(error))));
            }));
        }
        result
    }
}

impl ReadStorage for PendingReads {
    fn get(&self, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, ReadError> {
        self.applied.get(key, self.readable(tau, || ranges_of_keys(&[key]))?)
    }

    fn multi_get(&self, keys: &[Bytes], tau: Timestamp) -> Result<Vec<Option<Bytes>>, ReadError> {
        self.applied.multi_get(keys, self.readable(tau, || ranges_of_keys(keys))?)
    }

    fn multi_get_columns(
        &self,
        keys: &[Bytes],
        columns: &Columns,
        tau: Timestamp,
    ) -> Result<Vec<Option<Bytes>>, ReadError> {
        self.applied.multi_get_columns(keys, columns, self.readable(tau, || ranges_of_keys(keys))?)
    }

    fn read_ahead(
        &self,
        keys: &[Bytes],
        tau: Timestamp,
        bytes_max: usize,
    ) -> Result<SomeValues, ReadError> {
        self.applied.read_ahead(keys, self.readable(tau, || ranges_of_keys(keys))?, bytes_max)
    }

    fn scan(&self, mut request: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError> {
        let ranges = || match Mutation::IgnorePendingWritesInRange.is_active() {
            true => ranges_of_keys(&[&request.start]),
            false => vec![(request.start.clone(), request.end.clone())],
        };
        request.tau = self.readable(request.tau, ranges)?;
        self.applied.scan(request)
    }

    /// The other nodes may also read the rows that the ranges point to, so this waits for all keys.
    fn read_ranges(&self, reads: &RangeReads, tau: Timestamp) -> Result<RangeRows, ReadError> {
        self.wait_until_applied(tau)?;
        self.applied.read_ranges(reads, tau)
    }

    fn written_after(
        &self,
        keys: &[Bytes],
        since: Timestamp,
        tau: Timestamp,
    ) -> Result<Vec<bool>, ReadError> {
        let readable = self.readable(tau, || ranges_of_keys(keys))?;
        self.applied.written_after(keys, since, tau.min(readable))
    }

    fn changed_keys(
        &self,
        keys: &[Bytes],
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Vec<Changed>, ReadError> {
        let readable = self.readable(before.max(after), || ranges_of_keys(keys))?;
        self.applied.changed_keys(keys, before.min(readable), after.min(readable))
    }

    /// Reads at `tau` may use any timestamp from the present watermark on.
    fn pin_snapshot(&self, tau: Timestamp) -> SnapshotPin {
        self.applied.pin_snapshot(tau.min(self.applied.watermark()))
    }

    fn pin_past_snapshot(&self, tau: Timestamp) -> SnapshotPin {
        self.applied.pin_past_snapshot(tau.min(self.applied.watermark()))
    }

    fn watch(&self, start: Bytes, end: Bytes) -> Option<Arc<dyn ChangeWatch>> {
        self.applied.watch(start, end)
    }

    fn watermark(&self) -> Timestamp {
        self.applied.watermark()
    }

    fn watermark_of_holders(&self) -> Timestamp {
        self.applied.watermark_of_holders()
    }

    fn wait_for(&self, tau: Timestamp) -> BoxFuture<Result<(), ReadError>> {
        self.applied.wait_for(tau)
    }

    fn catalog_changed_at(&self) -> Timestamp {
        self.applied.catalog_changed_at()
    }

    fn changed_at(&self) -> Timestamp {
        self.applied.changed_at()
    }

    fn staged_changed_at(&self) -> Timestamp {
        self.applied.staged_changed_at()
    }

    fn locks_logged_at(&self) -> Timestamp {
        self.applied.locks_logged_at()
    }

    fn load_pages(&self, reads: ExpectedReads<'_>) {
        self.applied.load_pages(reads);
    }

    fn is_remote(&self) -> bool {
        self.applied.is_remote()
    }

    fn is_scattered(&self) -> bool {
        self.applied.is_scattered()
    }

    fn remote_nodes(&self) -> usize {
        self.applied.remote_nodes()
    }

    fn oldest_snapshot(&self) -> Option<Timestamp> {
        self.applied.oldest_snapshot()
    }
}

/// An upper bound on the last commit that the snapshot `tau` includes, applied or pending.
pub fn last_commit_in(storage: &dyn ReadStorage, tau: Timestamp) -> Timestamp {
    if tau > storage.watermark() { tau } else { tau.min(storage.changed_at()) }
}

/// The part of [`Node::last_write`] that lies above the watermark. It must be called before storage is asked
/// for the rest, so that no commit is applied unnoticed in between.
pub fn last_write_above_watermark(
    node: &dyn Node,
    storage: &dyn ReadStorage,
    ranges: &[KeyRange],
    (from, up_to): (Timestamp, Timestamp),
) -> Timestamp {
    let watermark = storage.watermark();
    if up_to <= watermark {
        return Timestamp::ZERO;
    }
    node.last_pending_write(ranges, (from.max(watermark.next()), up_to))
}
