//! The write path of a [`Storage`]: commits enter the [buffer](crate::buffer), merges move them to the
//! engine, and checkpoints make them durable.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{MutexGuard, RwLockWriteGuard};
use protocol::delivery::{DeliveredTransaction, Delivery};
use protocol::journal::Position;
use protocol::key::{
    DESCRIPTOR_TABLE, LOCK_TABLE, NAME_TABLE, PRIMARY_INDEX, RANGE_DELETION_TABLE, STAGED_TABLE,
    SystemIndex, deleted_range, prefix, table_of,
};
use protocol::threshold::Threshold;
use protocol::{JournalId, Timestamp};
use runtime::fault_injection::{Mark, Site, fires, reached};

use super::{Applier, Storage, Writer};
use crate::apply::{BATCH_BYTES, BULK_WRITES, EarlyWrites, SliceMerge, revert_delta_results};
use crate::buffer::segment::{Change, Segment, Version};
use crate::buffer::{Sealed, SharedSegment};
use crate::engine::{EngineError, Space, WriteBatch};
use crate::heads;
use crate::layout::{APPLIED_KEY, Applied, HEADS_KEY, LATEST_HEADER_BYTES, encode_timestamp};
use crate::outcomes;
use crate::range_deletions::RangeDeletion;
use crate::slots::Slots;

/// A large delivery waits for room in the buffer after each part of this size.
const PART_BYTES: Threshold = Threshold::new(1 << 20, 256..=8_192);
/// About what the engine stores for the outcome of a transaction.
const OUTCOME_BYTES: usize = 48;
/// Reads get a turn after this many insertions of one commit.
const INSERTIONS_PER_TURN: usize = 256;
/// The pages that a slice makes dirty should take this percentage of the cache. They are then still
/// cached when the slice is written, and need not be written through.
const SLICE_CACHE_PERCENT: usize = 10;

impl Storage {
    /// Whether `delivery` is small, changes no system table but the locks, and would be applied now without
    /// a wait for a merge or for the removal of a deleted range.
    pub fn applies_at_once(&self, delivery: &Delivery) -> bool {
        let all = || delivery.transactions.iter();
        let changes: usize = all().map(|one| 1 + one.writes.len() + one.row_deltas.len()).sum();
        let mut system_writes = all().flat_map(|one| one.writes.system_writes());
        changes <= INSERTIONS_PER_TURN
            && system_writes.all(|write| table_of(write.key) == Some(LOCK_TABLE))
            && self.buffer.has_room_for(all().map(|one| one.size_bytes()).sum())
            && !self.buffer.signal.has_failed()
            && self.deletions.current().is_none()
            && self.applier.try_lock().is_some_and(|applier| applier.has_begun)
    }

    pub(super) fn apply_all(&self, delivery: &Delivery) -> Result<(), EngineError> {
        // A delivery that is repeated after a failed merge must not add another part each time.
        self.make_room()?;
        while !self.apply_part(delivery)? {
            self.make_room()?;
            reached(Mark::DeliveryInParts);
        }
        self.make_room()
    }

    /// Buffers the next commits of `delivery` that are above the watermark, and advances the watermark.
    /// Returns whether those were the last.
    fn apply_part(&self, delivery: &Delivery) -> Result<bool, EngineError> {
        let mut applier = self.applier.lock();
        let done = applier.applied.watermark;
        if delivery.watermark <= done {
            return Ok(true);
        }
        if !applier.has_begun {
            self.revert_interrupted(&mut self.writer.lock())?;
            applier.has_begun = true;
        }
        applier.heads.get_or_insert_default();
        let first = delivery.transactions.partition_point(|one| one.tau_commit <= done);
        let (last, is_complete) = match &delivery.transactions[first..] {
            [] => (done, true),
            rest => self.insert_part(&mut applier, rest),
        };
        applier.applied.watermark = if is_complete { delivery.watermark } else { last };
        if is_complete {
            applier.applied.positions.extend(delivery.positions.iter().copied());
        }
        let Applied { watermark, catalog_changed_at, .. } = applier.applied;
        debug_assert!(last <= watermark, "a delivery has no commit above its watermark");
        self.metrics.watermark_seconds.set(watermark.0 as f64 / 1e9);
        self.catalog_changed_at.store(catalog_changed_at.0, Ordering::Release);
        // The watermark is last, so that a reader that sees it also sees the other timestamps.
        self.watermark.store(watermark.0, Ordering::Release);
        Ok(is_complete)
    }

    /// Inserts the first of `transactions`. Returns the last one's timestamp, and whether those were all.
    fn insert_part(
        &self,
        applier: &mut Applier,
        transactions: &[DeliveredTransaction],
    ) -> (Timestamp, bool) {
        let (open, slots) = (self.buffer.open_segment(), self.slots());
        let (mut last, mut bytes, mut count) = (Timestamp::ZERO, 0, 0);
        for transaction in transactions {
            // Two journals may commit at one timestamp, and the watermark passes both at once.
            let is_next = count > 0 && transaction.tau_commit > last;
            if is_next && (bytes >= PART_BYTES.get() || fires(Site::DeliverySplit)) {
                break;
            }
            last = transaction.tau_commit;
            self.insert(&open, transaction, &slots, &mut applier.applied);
            self.watches.note(transaction);
            self.recent_writes.note(transaction);
            applier.heads.get_or_insert_default().insert(transaction.journal, last);
            applier.pending_page.take_if(|pending| !pending.keep(transaction));
            bytes += size_of::<DeliveredTransaction>() + transaction.size_bytes();
            count += 1;
        }
        self.changed_at.fetch_max(last.0, Ordering::Release);
        self.metrics.applied_transactions.increment(count as u64);
        self.buffer.note_size(&open.read());
        self.metrics.buffer_bytes.set(self.buffer.unmerged_bytes() as f64);
        self.mark_dirty();
        (last, count == transactions.len())
    }

    /// Inserts the rows that `slots` accepts. The transaction's outcome is always recorded.
    fn insert(
        &self,
        open: &SharedSegment,
        transaction: &DeliveredTransaction,
        slots: &Slots,
        applied: &mut Applied,
    ) {
        let (tau, run) = (transaction.tau_commit, &transaction.writes);
        if run.len() >= BULK_WRITES.get() {
            metrics::counter!("quorate_storage_ingested_writes_total").increment(run.len() as u64);
        }
        let writes = run.iter().map(|write| (write.key, Change::Write(write.value)));
        let deltas = transaction.row_deltas.iter();
        let changes = writes.chain(deltas.map(|one| (&one.key[..], Change::Deltas(&one.deltas))));
        let (mut segment, mut deletions) = (open.write(), self.deletions.current());
        segment.begin(transaction.id, tau, transaction.journal);
        let mut written_bytes = OUTCOME_BYTES;
        for (count, (key, change)) in (1_usize..).zip(changes.filter(|(key, _)| slots.stores(key)))
        {
            if count.is_multiple_of(INSERTIONS_PER_TURN) {
                RwLockWriteGuard::bump(&mut segment);
            }
            written_bytes +=
                key.len() + LATEST_HEADER_BYTES + change.value().map_or(0, <[u8]>::len);
            match (table_of(key), change) {
                (Some(DESCRIPTOR_TABLE | NAME_TABLE), _) => {
                    applied.catalog_changed_at = tau;
                    segment.note_catalog_change();
                }
                (Some(STAGED_TABLE), _)
                    if key.starts_with(&prefix(STAGED_TABLE, PRIMARY_INDEX)) =>
                {
                    self.staged_changed_at.fetch_max(tau.0, Ordering::Release);
                }
                (Some(LOCK_TABLE), Change::Write(_)) if key == SystemIndex::LockLog.prefix() => {
                    let key = [key, &encode_timestamp(tau), transaction.id.0.as_bytes()].concat();
                    self.locks_logged_at.fetch_max(tau.0, Ordering::Release);
                    self.buffer.note_write(&key, tau);
                    segment.add(&key, Version { tau, change, expires: true }, run);
                    continue;
                }
                (Some(RANGE_DELETION_TABLE), Change::Write(value))
                    if deleted_range(key).is_some() =>
                {
                    let prefix = deleted_range(key).filter(|_| value.is_some());
                    if let Some(deletion) = prefix.and_then(|one| RangeDeletion::new(one, tau)) {
                        self.delete_range(&mut segment, deletion);
                        deletions = self.deletions.current();
                    }
                    continue;
                }
                _ => {}
            }
            for deletion in deletions.iter().flat_map(|set| set.over(key)) {
                if !deletion.is_mixed() {
                    // This waits while the range's pages are dropped.
                    RwLockWriteGuard::unlocked(&mut segment, || deletion.note_write());
                }
            }
            self.buffer.note_write(key, tau);
            segment.add(key, Version { tau, change, expires: false }, run);
        }
        self.metrics.written_bytes.increment(written_bytes as u64);
    }

    /// Adds a range tombstone. Reads below its timestamp ignore it, so it is published at once.
    fn delete_range(&self, segment: &mut Segment, deletion: RangeDeletion) {
        let newest = |entry| segment.versions(entry).next().map(|version| version.tau);
        let RangeDeletion { start, end, tau, .. } = &deletion;
        if segment.between(start, Some(end)).any(|entry| newest(entry) == Some(*tau)) {
            deletion.note_write();
        }
        let deletion = Arc::new(deletion);
        self.deletions.insert(Arc::clone(&deletion));
        segment.deletions.push(deletion);
    }

    /// Waits until the buffer can take more. After a failed merge it takes nothing until one succeeds.
    fn make_room(&self) -> Result<(), EngineError> {
        let (buffer, signal) = (&self.buffer, &self.buffer.signal);
        if buffer.is_full() {
            signal.wait_while(|| buffer.is_full());
        }
        if buffer.is_full() || signal.has_failed() {
            self.merge()?;
            self.request_due_checkpoint();
        }
        Ok(())
    }

    /// Moves all commits that were applied before this call from the buffer to the engine.
    pub fn merge(&self) -> Result<(), EngineError> {
        self.merge_with(|| self.buffer.seal(&self.applier.lock().applied))
    }

    /// Like [`Storage::merge`], but leaves the commits in the buffer if they must wait for disk space, for
    /// a repair or for the base of a clone.
    pub(crate) fn merge_if_possible(&self) -> Result<(), EngineError> {
        self.merge().or_else(|error| if error.is_temporary() { Ok(()) } else { Err(error) })
    }

    /// Empties the buffer, and keeps commits out until the guards are dropped.
    pub(super) fn drained(
        &self,
    ) -> Result<(MutexGuard<'_, Applier>, MutexGuard<'_, Writer>), EngineError> {
        // Commits wait only for the merge of what has arrived during this one.
        self.merge()?;
        let applier = self.applier.lock();
        self.merge_with(|| self.buffer.seal(&applier.applied))?;
        Ok((applier, self.writer.lock()))
    }

    fn merge_with(&self, seal: impl Fn() -> bool) -> Result<(), EngineError> {
        let _running = self.batches.begin();
        // If an older segment is left, the next one has all commits up to now, whoever seals it.
        let result = self.fail_on_panic(|| {
            if !seal() {
                self.merge_sealed()?;
                seal();
            }
            self.merge_sealed()
        });
        self.buffer.signal.note_result(result.is_err());
        self.metrics.buffer_bytes.set(self.buffer.unmerged_bytes() as f64);
        result.inspect_err(|error| self.note(error))
    }

    /// Merges the segment that is sealed now. Garbage collection and other merging threads get the writer
    /// lock between its slices.
    fn merge_sealed(&self) -> Result<(), EngineError> {
        let Some(sealed) = self.buffer.sealed() else { return Ok(()) };
        let (segment, mut writer) = (sealed.segment.read(), self.writer.lock());
        while self.buffer.is_sealed(&sealed.segment)
            && let Some(start) = self.advance_merged(&mut writer, (&sealed, &segment))
        {
            let slice = next_slice(&segment, start, self.buffer.slice_versions());
            self.merge_slice(&mut writer, (&sealed, &segment), slice)?;
            self.advance_merged(&mut writer, (&sealed, &segment));
            MutexGuard::bump(&mut writer);
        }
        Ok(())
    }

    /// Advances the merged timestamp up to the first unmerged commit of the sealed segment, and returns its
    /// index. If there is none, the segment is removed.
    fn advance_merged(
        &self,
        writer: &mut Writer,
        (sealed, segment): (&Sealed, &Segment),
    ) -> Option<usize> {
        let commits = segment.commits();
        let start = commits.partition_point(|commit| commit.tau <= writer.applied.watermark);
        let Some(first) = commits.get(start) else {
            writer.applied = Applied::clone(&sealed.applied);
            self.buffer.advance(writer.applied.watermark, None);
            return None;
        };
        // A repair of the next slice's pages needs a recent timestamp, also after a long idle time.
        writer.applied.watermark = writer.applied.watermark.max(first.tau.previous());
        let left = (commits.len() - start + segment.versions_in(start..commits.len())) as u64;
        let all = (commits.len() + segment.version_count()) as u64;
        let left_bytes = (segment.memory_bytes() as u64 * left / all) as usize;
        self.buffer.advance(writer.applied.watermark, Some(left_bytes));
        Some(start)
    }

    /// Writes the commits `slice` in one batch. If they are too large for one, it only makes the next
    /// slice smaller.
    fn merge_slice(
        &self,
        writer: &mut Writer,
        (sealed, segment): (&Sealed, &Segment),
        slice: Range<usize>,
    ) -> Result<(), EngineError> {
        self.revert_interrupted(writer)?;
        self.enable_pages(writer)?;
        let (engine, deletions) = (self.engine.as_ref(), self.deletions.current());
        let early = EarlyWrites::new(engine, &self.batches);
        let source = (segment, slice.clone());
        let versions = segment.versions_in(slice.clone());
        writer.may_be_interrupted = true;
        let Some(mut merged) =
            SliceMerge::new(engine, deletions.as_deref(), source, early).run()?
        else {
            writer.may_be_interrupted = false;
            self.buffer.adapt_slices(versions, 200);
            return Ok(());
        };
        let (mut applied, mut heads) = (writer.applied.clone(), writer.heads.clone());
        for commit in &segment.commits()[slice.clone()] {
            applied.watermark = commit.tau;
            if commit.changes_catalog {
                applied.catalog_changed_at = commit.tau;
            }
            heads.insert(commit.journal, commit.tau);
        }
        if slice.end == segment.commits().len() {
            applied = Applied::clone(&sealed.applied);
        }
        outcomes::store(&segment.commits()[slice], &mut merged.batch);
        merged.batch.put(Space::Meta, APPLIED_KEY, &[&applied.encode()]);
        merged.batch.put(Space::Meta, HEADS_KEY, &[&heads::encode(&heads)]);
        engine.write(&merged.batch)?;
        (writer.stored, writer.applied, writer.heads) = (applied.clone(), applied, heads);
        writer.may_be_interrupted = false;
        self.batches.step();
        self.metrics.written_bytes.increment(merged.superseded_bytes as u64);
        let of_pages = engine.dirtied_percent() * 100 / SLICE_CACHE_PERCENT;
        let of_undo = merged.superseded_bytes * 100 / BATCH_BYTES.get().div_ceil(2);
        self.buffer.adapt_slices(versions, of_pages.max(of_undo));
        Ok(())
    }

    fn revert_interrupted(&self, writer: &mut Writer) -> Result<(), EngineError> {
        if writer.may_be_interrupted {
            revert_delta_results(self.engine.as_ref(), &self.batches)?;
            writer.may_be_interrupted = false;
        }
        Ok(())
    }

    /// The time that background merges have taken since the last call. It is a part of applying commits.
    pub fn take_merge_nanos(&self) -> u64 {
        self.buffer.signal.take_busy_nanos()
    }

    /// Writes the applied journal positions to the engine, so that [`Storage::persist`] returns
    /// them. Normally they are written only together with a transaction. A node that stores only
    /// some of the rows needs this call, because it may receive no transaction for a long time.
    pub fn store_positions(&self) -> Result<(), EngineError> {
        self.merge()?;
        let mut writer = self.writer.lock();
        if writer.stored.positions != writer.applied.positions {
            let mut batch = WriteBatch::new();
            batch.put(Space::Meta, APPLIED_KEY, &[&writer.applied.encode()]);
            self.engine.write(&batch).inspect_err(|error| self.note(error))?;
            writer.stored = writer.applied.clone();
            self.dirty.mark();
        }
        Ok(())
    }

    /// Durably passes the journal entries up to `positions`, which have no commit above the watermark.
    /// Nothing may be delivered afterwards.
    pub fn persist_positions(
        &self,
        positions: &[(JournalId, Position)],
    ) -> Result<(), EngineError> {
        for (journal, position) in positions {
            let applied = &mut self.applier.lock().applied;
            let known = applied.positions.entry(*journal).or_default();
            *known = (*position).max(*known);
        }
        self.store_positions()?;
        self.persist().map(drop)
    }

    /// Makes the applied transactions durable, as far as they can be merged. The journals may be trimmed
    /// up to the returned positions.
    pub fn persist(&self) -> Result<Applied, EngineError> {
        self.merge_if_possible()?;
        self.persist_merged()
    }

    /// Like [`Storage::persist`], but does not wait for a running merge. A buffer of deletions can
    /// replace so many bytes that the dirty pages would reach their limit, at which commits wait for
    /// the whole checkpoint.
    pub(crate) fn persist_promptly(&self) -> Result<Applied, EngineError> {
        if !self.buffer.is_merging() {
            return self.persist();
        }
        // The buffered commits need another checkpoint.
        self.dirty.mark();
        self.persist_merged()
    }

    fn persist_merged(&self) -> Result<Applied, EngineError> {
        let writer = self.writer.lock();
        let applied = writer.stored.clone();
        assert!(
            applied.watermark <= writer.applied.watermark,
            "only a merged watermark is reported as durable"
        );
        drop(writer);
        let _running = self.flushes.begin();
        self.engine.persist().inspect_err(|error| self.note(error))?;
        self.note_success();
        self.metrics.persists.increment(1);
        Ok(applied)
    }

    pub(super) fn mark_dirty(&self) {
        if self.engine.should_persist() {
            self.dirty.hurry();
        } else {
            self.dirty.mark();
        }
    }

    /// Wakes the maintenance thread if a merge has made a checkpoint due.
    pub(crate) fn request_due_checkpoint(&self) {
        if self.engine.should_persist() {
            self.dirty.hurry();
        }
    }
}

/// The commits from `start` on that have at most `versions` versions, but all those of one timestamp.
fn next_slice(segment: &Segment, start: usize, versions: usize) -> Range<usize> {
    let (commits, mut end) = (segment.commits(), start);
    for same in commits[start..].chunk_by(|one, next| one.tau == next.tau) {
        if end > start && segment.versions_in(start..end + same.len()) > versions {
            break;
        }
        end += same.len();
    }
    start..end
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use protocol::delivery::{DeliveredTransaction, Delivery};
    use protocol::journal::{JournalEntry, Position};
    use protocol::transaction::{DecidedTransaction, DecidedWrite};
    use protocol::{JournalId, Timestamp, TransactionId};

    use crate::{MemoryEngine, Storage, StorageOptions};

    fn apply(storage: &Storage, tau: u64) {
        let write = DecidedWrite { key: Bytes::from_static(b"\0\0\0\x07row"), value: None };
        let entry = Arc::new(JournalEntry::Transactions(vec![DecidedTransaction {
            id: TransactionId(uuid::Uuid::from_u128(tau.into())),
            tau_start: Timestamp(tau - 1),
            tau_commit: Timestamp(tau),
            writes: vec![write].into(),
            row_deltas: Vec::new(),
        }]));
        let transactions = DeliveredTransaction::new(JournalId(0), entry, 0).into_iter().collect();
        let positions = vec![(JournalId(0), Position(tau))];
        let delivery = Delivery { transactions, watermark: Timestamp(tau), positions };
        storage.apply_all(&delivery).expect("applied");
    }

    #[test]
    fn storage_reports_the_backlog_of_a_slow_merge_while_small_commits_still_fit() {
        for buffer_bytes in [1 << 16, 64 << 20] {
            let options = StorageOptions { buffer_bytes, ..Default::default() };
            let storage = Storage::open(Arc::new(MemoryEngine::default()), options).expect("opens");
            apply(&storage, 10);
            assert!(storage.buffer.seal(&storage.applier.lock().applied));
            assert!(!storage.has_backlog());
            let mut timestamps = 11..10_000;
            while !storage.has_backlog() {
                apply(&storage, timestamps.next().expect("a backlog begins"));
            }
            timestamps.take(5).for_each(|tau| apply(&storage, tau));
            assert!(storage.buffer.is_merging(), "no commit has waited for the merge");
            storage.merge().expect("merges");
            assert!(!storage.has_backlog());
        }
    }

    #[test]
    fn scheduled_checkpoint_does_not_wait_for_a_running_merge() {
        let options =
            StorageOptions { buffer_bytes: 1 << 20, retention_nanos: 0, ..Default::default() };
        let storage = Storage::open(Arc::new(MemoryEngine::default()), options).expect("opens");
        let durable = || storage.persist_promptly().expect("persists").positions[&JournalId(0)];
        apply(&storage, 10);
        assert_eq!(durable(), Position(10));
        apply(&storage, 20);
        assert!(storage.buffer.seal(&storage.applier.lock().applied));
        storage.collect(u64::MAX).expect("collects");
        assert_eq!(durable(), Position(10));
        storage.merge().expect("merges");
        assert_eq!(durable(), Position(20));
    }
}
