//! The writer: the only thread that writes the WAL. It implements group commit.
//!
//! The writer takes all queued requests, writes them with one vectored write, calls `fdatasync` and
//! then runs their completions. Requests that arrive meanwhile form the next batch. So one fsync
//! serves the appends of all groups, and no request waits for a timer.
//!
//! - A batch is written only after the previous one is durable. Recovery depends on this.
//! - The [end](super::end) of each batch is recorded before its completions run.
//! - A failed fsync is never retried. It poisons the WAL before any completion reports it.
//! - A new segment starts with a checkpoint of every group's metadata. An older segment is removed
//!   only after a later checkpoint is durable and all its entries are purged.
//!
//! Example: the process dies after activating segment 8 and before syncing its checkpoint. Segment
//! 7 has not been removed, so recovery reads the votes and snapshots from there, and writes a new
//! checkpoint in segment 9.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use runtime::fault_injection::{Mark, Site, fires, reached};
use runtime::files::File;

use super::end::{Address, EndFile, EndRecord, HEADER_COPIES};
use super::format::{
    DATA_START, KEEP_NONE, RecordHeader, RecordKind, SegmentHeader, checksum, record_bytes,
};
use super::segment::{Fill, Spare, activate};
use super::state::{
    Completion, EntryId, GroupMetadata, LiveSegment, LogEntry, Placed, Request, Slot, StoredVote,
};
use super::writer_metrics::WriterMetrics;
use super::{DATA_ALIGNMENT, Shared};
use crate::error::LogFailure;

/// The writer adds no more records to a batch once it has this many bytes.
const BATCH_BYTES_MAX: u64 = 8 << 20;
/// Payloads up to this size are copied into the write buffer after their record header. Larger ones
/// are written from their own buffers, without a copy.
const COPY_BYTES_MAX: usize = 16 << 10;
/// The buffer capacity that the writer keeps between batches.
const KEPT_ARENA_BYTES: usize = 1 << 20;
/// The number of zeros that follow a small batch which reaches blocks that were never written.
const ZEROS_AHEAD_BYTES: u64 = 256 << 10;
/// The zeros that fill a batch's last page.
static PAGE_OF_ZEROS: [u8; DATA_ALIGNMENT as usize] = [0; DATA_ALIGNMENT as usize];
/// A node without peers updates the segment's header once in this many batches. That saves a block
/// in most syncs, and no other node could settle a doubt about the last batch.
const LONE_BATCHES: u64 = 16;
/// The interval between retries on a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(200);

/// The information that the writer needs to decide when a segment is obsolete.
pub(crate) struct WrittenSegment {
    pub sequence: u64,
    pub has_checkpoint: bool,
    pub highest: BTreeMap<u32, u64>,
}

pub(crate) struct Writer {
    pub shared: Arc<Shared>,
    pub file: Arc<dyn File>,
    pub path: PathBuf,
    pub bytes: u64,
    /// The offset from which the current segment's blocks have never been written.
    pub unwritten: u64,
    /// The offset of the next record in the current segment.
    pub end: u64,
    /// The WAL's segments, oldest first. The last one is being written.
    pub segments: Vec<WrittenSegment>,
    /// Each Raft group's metadata as of the last written record. It may be older than the metadata
    /// in the shared `State`, which also reflects queued requests.
    pub metadata: BTreeMap<u32, GroupMetadata>,
    /// An empty batch, kept so that its buffers are reused. The writer takes it out of this field
    /// while it writes a batch.
    pub batch: Batch,
    pub metrics: WriterMetrics,
    /// The end of the WAL, with the entries and votes of the batch that is being built.
    pub record: EndRecord,
    pub end_file: EndFile,
    /// Whether the end file must be synced before the current batch is acknowledged.
    pub must_sync_end: bool,
    /// The copy of the end in the segment's header that was written last.
    pub header_copy: usize,
}

/// A record to be written.
pub(crate) struct Record {
    pub group: u32,
    pub kind: RecordKind,
    pub id: EntryId,
    payload: Bytes,
    serial: u64,
}

impl Record {
    pub fn new(group: u32, kind: RecordKind, id: EntryId, payload: Bytes) -> Record {
        Record { group, kind, id, payload, serial: 0 }
    }

    pub fn link(group: u32, id: EntryId, previous_term: u64) -> Record {
        let payload = Bytes::copy_from_slice(&previous_term.to_le_bytes());
        Record::new(group, RecordKind::Link, id, payload)
    }

    /// Says that recovery has ended the group's log with `last`.
    pub fn cut(group: u32, last: Option<EntryId>) -> Record {
        let id = last.unwrap_or(EntryId { term: 0, index: KEEP_NONE });
        Record::new(group, RecordKind::Truncate, id, Bytes::from_static(&[1]))
    }

    pub fn entry(group: u32, entry: LogEntry, serial: u64) -> Record {
        Record { group, kind: RecordKind::Entry, id: entry.id, payload: entry.payload, serial }
    }
}

/// The records of one WAL request, and its completion callback. The records may span batches and
/// segments; the callback runs after the last record is durable.
struct Work {
    records: Records,
    done: Option<Completion>,
}

enum Records {
    Entries { group: u32, entries: std::vec::IntoIter<(LogEntry, u64)> },
    One(Option<Record>),
    Several(std::vec::IntoIter<Record>),
}

impl Iterator for Records {
    /// A record, and the bytes that were reserved for it.
    type Item = (Record, u64);

    fn next(&mut self) -> Option<(Record, u64)> {
        match self {
            Records::Entries { group, entries } => {
                let (entry, serial) = entries.next()?;
                let reserved_bytes =
                    entry.reservation.as_ref().map_or(0, |reserved| reserved.hand_to_writer());
                Some((Record::entry(*group, entry, serial), reserved_bytes))
            }
            Records::One(record) => Some((record.take()?, 0)),
            Records::Several(records) => Some((records.next()?, 0)),
        }
    }
}

/// The records that one write and one fsync make durable.
#[derive(Default)]
pub(crate) struct Batch {
    /// The buffer into which record headers, small payloads and padding are copied.
    arena: Vec<u8>,
    /// The bytes to write, in order. Each piece is a range of `arena`, or a large payload that was
    /// not copied into it.
    pieces: Vec<Piece>,
    placed: Vec<Placed>,
    copies: Vec<(Address, RecordHeader)>,
    pub bytes: u64,
    records: u64,
}

enum Piece {
    Arena(usize, usize),
    Payload(Bytes),
}

impl Batch {
    /// Empties the batch and keeps up to `KEPT_ARENA_BYTES` of its buffer.
    fn clear(&mut self) {
        self.arena.clear();
        self.arena.shrink_to(KEPT_ARENA_BYTES);
        self.pieces.clear();
        self.placed.clear();
        self.copies.clear();
        (self.bytes, self.records) = (0, 0);
    }

    pub(super) fn add(&mut self, sequence: u64, batch_start: u64, record: &Record) {
        let offset = batch_start + self.bytes;
        let header = RecordHeader {
            payload_bytes: record.payload.len() as u32,
            payload_crc: checksum(sequence, &record.payload),
            batch_start: batch_start as u32,
            group: record.group,
            kind: record.kind,
            term: record.id.term,
            index: record.id.index,
        };
        let start = self.arena.len();
        self.arena.extend_from_slice(&header.encode(sequence));
        let size = record_bytes(record.payload.len());
        let padding = size as usize - super::format::RECORD_HEADER_BYTES - record.payload.len();
        if record.payload.len() <= COPY_BYTES_MAX {
            self.arena.extend_from_slice(&record.payload);
            self.arena.resize(self.arena.len() + padding, 0);
            self.piece(start, self.arena.len());
        } else {
            self.piece(start, self.arena.len());
            self.pieces.push(Piece::Payload(record.payload.clone()));
            let start = self.arena.len();
            self.arena.resize(start + padding, 0);
            self.piece(start, start + padding);
        }
        if record.kind == RecordKind::Entry {
            self.placed.push(Placed {
                group: record.group,
                index: record.id.index,
                serial: record.serial,
                offset: offset as u32,
            });
        } else if record.kind == RecordKind::Copy {
            self.copies.push((Address { segment: sequence, offset }, header));
        }
        self.bytes += size;
        self.records += 1;
    }

    fn piece(&mut self, start: usize, end: usize) {
        match self.pieces.last_mut() {
            Some(Piece::Arena(_, last)) if *last == start => *last = end,
            _ => self.pieces.push(Piece::Arena(start, end)),
        }
    }

    pub fn slices(&self) -> Vec<IoSlice<'_>> {
        let slice = |piece: &'_ Piece| match piece {
            Piece::Arena(start, end) => (*start, *end),
            Piece::Payload(_) => (0, 0),
        };
        self.pieces
            .iter()
            .map(|piece| match piece {
                Piece::Payload(payload) => IoSlice::new(payload),
                arena => {
                    let (start, end) = slice(arena);
                    IoSlice::new(&self.arena[start..end])
                }
            })
            .collect()
    }
}

impl Writer {
    /// Writes batches until the WAL is closed or has failed.
    pub fn run(mut self) {
        while let Some((work, commit_indexes)) = self.take_requests() {
            if !self.write_or_stop(work, commit_indexes) {
                return;
            }
        }
        self.must_sync_end = true;
        if let Err(failure) = self.record_durable_end() {
            tracing::warn!(%failure, "could not record the end of the WAL");
        }
    }

    /// Writes the requests. On an error, stops the WAL permanently, fails the requests and returns
    /// false.
    pub fn write_or_stop(
        &mut self,
        work: VecDeque<Request>,
        commit_indexes: HashMap<u32, EntryId>,
    ) -> bool {
        let written = self.write(work, commit_indexes);
        self.shared.progress.is_writing.store(false, Ordering::Relaxed);
        let Err((failure, waiting)) = written else { return true };
        // Mark the WAL as failed before reporting the error, so that a caller who sees the error
        // and retries is rejected.
        self.shared.poison(failure.clone());
        for done in waiting {
            done(Err(failure.clone()));
        }
        false
    }

    /// Blocks until requests are queued, and returns all of them together with the commit indexes
    /// that have changed. Returns `None` when the WAL is closing or has failed.
    pub fn take_requests(&mut self) -> Option<(VecDeque<Request>, HashMap<u32, EntryId>)> {
        let mut state = self.shared.state.lock();
        while state.queue.is_empty() {
            if state.closing || state.failure.is_some() {
                return None;
            }
            self.shared.wake.wait(&mut state);
        }
        self.shared.progress.is_writing.store(true, Ordering::Relaxed);
        let mut work = std::mem::take(&mut state.queue);
        if work.len() > 1 && fires(Site::LogBatchOfOne) {
            state.queue = work.split_off(1);
        }
        let commit_indexes = std::mem::take(&mut state.committed);
        Some((work, commit_indexes))
    }

    fn write(
        &mut self,
        work: VecDeque<Request>,
        commit_indexes: HashMap<u32, EntryId>,
    ) -> Result<(), (LogFailure, Vec<Completion>)> {
        let mut must_rotate = self.shared.must_rotate.swap(false, Ordering::Relaxed);
        let mut batch = std::mem::take(&mut self.batch);
        let mut completions = Vec::with_capacity(work.len());
        let mut reserved_bytes = 0;
        let mut purged = false;
        let mut work = work.into_iter().map(Work::new);
        while let Some(mut item) = work.next() {
            while let Some((record, reserved)) = item.records.next() {
                let size = record_bytes(record.payload.len());
                let segment_full = self.end + batch.bytes + size > self.bytes
                    || std::mem::take(&mut must_rotate)
                    || fires(Site::LogSegmentCut);
                if segment_full || batch.bytes >= BATCH_BYTES_MAX {
                    let mut written = self.write_batch(
                        &batch,
                        std::mem::take(&mut reserved_bytes),
                        &mut completions,
                    );
                    batch.clear();
                    if segment_full && written.is_ok() {
                        written = self.rotate(size);
                    }
                    if let Err(failure) = written {
                        let rest = std::iter::once(item).chain(work).filter_map(|item| item.done);
                        completions.extend(rest);
                        return Err((failure, completions));
                    }
                }
                reserved_bytes += reserved;
                let sequence = self.sequence();
                batch.add(sequence, self.end, &record);
                self.track_record(&record);
                purged |= record.kind == RecordKind::Purged;
            }
            completions.extend(item.done);
        }
        for (group, id) in commit_indexes {
            let record =
                Record { group, kind: RecordKind::Committed, id, payload: Bytes::new(), serial: 0 };
            if self.end + batch.bytes + record_bytes(0) <= self.bytes {
                batch.add(self.sequence(), self.end, &record);
                self.track_record(&record);
            }
        }
        if let Err(failure) = self.write_batch(&batch, reserved_bytes, &mut completions) {
            return Err((failure, completions));
        }
        let fill = Fill::for_append(batch.bytes);
        batch.clear();
        self.batch = batch;
        if purged {
            self.collect_obsolete();
        }
        self.ask_for_spare(fill);
        Ok(())
    }

    fn sequence(&self) -> u64 {
        self.segments.last().map_or(0, |segment| segment.sequence)
    }

    /// Updates the writer's bookkeeping for a record that is added to the batch. An entry raises
    /// its group's highest index in the current segment. A vote, purge, commit index or snapshot
    /// record updates its group's metadata.
    fn track_record(&mut self, record: &Record) {
        let last = &mut self.record.end.last;
        if matches!(record.kind, RecordKind::Entry | RecordKind::Copy | RecordKind::Link) {
            if record.kind == RecordKind::Entry {
                last.insert(record.group, record.id);
            }
            if let Some(segment) = self.segments.last_mut() {
                let highest = segment.highest.entry(record.group).or_insert(0);
                *highest = (*highest).max(record.id.index);
            }
            return;
        }
        let metadata = self.metadata.entry(record.group).or_default();
        match record.kind {
            RecordKind::Entry | RecordKind::Copy | RecordKind::Link => {}
            RecordKind::Vote => {
                let vote = StoredVote::decode(record.id.term, &record.payload);
                let choice = |vote: StoredVote| (vote.term, vote.node);
                self.must_sync_end |= metadata.vote.map(choice) != vote.map(choice);
                self.record.votes.extend(vote.map(|vote| (record.group, vote)));
                metadata.vote = vote;
            }
            RecordKind::Purged => {
                metadata.purged = Some(record.id);
                if last.get(&record.group).is_none_or(|last| last.index <= record.id.index) {
                    last.insert(record.group, record.id);
                }
            }
            RecordKind::Truncate => {
                let keep = Some(record.id).filter(|keep| keep.index != KEEP_NONE);
                let kept = last.remove(&record.group).min(keep.max(metadata.purged));
                last.extend(kept.map(|kept| (record.group, kept)));
            }
            RecordKind::Committed => metadata.committed = Some(record.id),
            RecordKind::Snapshot => metadata.snapshot = Some(record.payload.clone()),
            RecordKind::Checkpoint => {}
        }
    }

    /// Writes and syncs the batch, releases the WAL space that was reserved for it
    /// (`reserved_bytes`), and calls the requests' completion callbacks.
    fn write_batch(
        &mut self,
        batch: &Batch,
        reserved_bytes: u64,
        completions: &mut Vec<Completion>,
    ) -> Result<(), LogFailure> {
        assert!(self.end + batch.bytes <= self.bytes, "a batch fits into its segment");
        if batch.bytes > 0 {
            let end = self.write_slices(batch)?;
            self.write_zeros_ahead(batch, end)?;
            self.record_batch_in_flight(batch)?;
            let started = Instant::now();
            self.file.sync_data().map_err(|error| self.failure("sync", error))?;
            self.metrics.record_sync(started.elapsed(), batch.bytes, batch.records);
            self.record_durable_end()?;
        }
        self.shared.progress.batches.fetch_add(1, Ordering::Relaxed);
        self.end += batch.bytes;
        let sequence = self.sequence();
        {
            let mut state = self.shared.state.lock();
            state.segments.entry(sequence).and_modify(|segment| segment.end = self.end);
            state.written(&batch.placed, sequence, self.shared.config.cache_bytes);
            for &(at, header) in &batch.copies {
                let group = state.groups.entry(header.group).or_default();
                group.place_copy(header.index, Slot::stored(at, header));
            }
            let reserved = state.space.reserved.checked_sub(reserved_bytes);
            state.space.reserved = reserved.expect("a reservation is released once");
            state.space.current_left = self.bytes - self.end;
        }
        if reserved_bytes > 0 {
            self.shared.space_changed.notify_waiters();
        }
        let is_shared = completions.len() > 1;
        let mut complete = || completions.drain(..).for_each(|done| done(Ok(())));
        match is_shared {
            // In one scope, the acknowledgements of all groups share a write.
            true => runtime::inline::run(complete),
            false => complete(),
        }
        Ok(())
    }

    /// Writes the batch, and returns the offset at which the write ends. If the batch begins a page,
    /// zeros fill that page, because the system would otherwise read an uncached one from the disk.
    fn write_slices(&self, batch: &Batch) -> Result<u64, LogFailure> {
        let end = self.end + batch.bytes;
        let begins_page = end > self.end.next_multiple_of(DATA_ALIGNMENT);
        let page_end = end.next_multiple_of(DATA_ALIGNMENT).min(self.bytes);
        let zeros = if begins_page { page_end - end } else { 0 };
        let mut slices = batch.slices();
        if zeros > 0 {
            slices.push(IoSlice::new(&PAGE_OF_ZEROS[..zeros as usize]));
        }
        self.with_space(|| self.file.write_vectored_at(&slices, self.end))?;
        Ok(end + zeros)
    }

    /// When small batches follow a bulk load in a segment that was not zero-filled, writes zeros from
    /// `end` on. They spare most of these batches a slow fsync.
    fn write_zeros_ahead(&mut self, batch: &Batch, end: u64) -> Result<(), LogFailure> {
        let mut zeros = 0;
        if end > self.unwritten && Fill::for_append(batch.bytes) == Fill::Zeros {
            zeros = ZEROS_AHEAD_BYTES.min(self.bytes - end);
            self.with_space(|| self.file.write_zeros(zeros, end))?;
        }
        self.unwritten = self.unwritten.max(end + zeros);
        Ok(())
    }

    /// Describes the batch that has just been written in the segment's header, before their sync.
    fn record_batch_in_flight(&mut self, batch: &Batch) -> Result<(), LogFailure> {
        let durable = Address { segment: self.sequence(), offset: self.end };
        self.record.end.durable = durable;
        self.record.end.written = Address { offset: self.end + batch.bytes, ..durable };
        let batches = self.shared.progress.batches.load(Ordering::Relaxed);
        if !self.shared.has_peers.load(Ordering::Relaxed) && !batches.is_multiple_of(LONE_BATCHES) {
            return Ok(());
        }
        self.header_copy ^= 1;
        let copy = self.record.end.header_copy(&self.shared.config);
        self.with_space(|| self.file.write_at(&copy, HEADER_COPIES[self.header_copy] as u64))
    }

    /// Records in the end file that all written records are durable.
    fn record_durable_end(&mut self) -> Result<(), LogFailure> {
        let EndRecord { end, missing, .. } = &mut self.record;
        end.durable = end.written;
        if !missing.is_empty() {
            let current = &mut self.shared.state.lock().missing;
            current.retain(|group, one| one.after(end.last.get(group).copied()).is_some());
            self.must_sync_end |= current != missing;
            missing.clone_from(current);
            end.has_losses = missing.values().any(|one| one.is_damage);
        }
        let must_sync = std::mem::take(&mut self.must_sync_end);
        self.with_space(|| self.end_file.write(&self.shared.config, &self.record, must_sync))?;
        if must_sync {
            self.end_file.sync().map_err(|error| self.failure("sync the end file of", error))?;
        }
        Ok(())
    }

    /// Repeats `write` while the disk is full.
    fn with_space(&self, write: impl Fn() -> io::Result<()>) -> Result<(), LogFailure> {
        loop {
            match write() {
                Ok(()) => return Ok(()),
                // Some file systems run out of space even for preallocated blocks. Nothing of this
                // batch was acknowledged, so it is safe to write the same bytes again.
                Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                    let mut state = self.shared.state.lock();
                    if state.closing || self.shared.runs_as_task {
                        return Err(self.failure("write", error));
                    }
                    self.shared.rotation.wait_for(&mut state, FULL_DISK_PAUSE);
                }
                Err(error) => return Err(self.failure("write", error)),
            }
        }
    }

    fn failure(&self, doing: &'static str, error: io::Error) -> LogFailure {
        LogFailure::Files { file: self.path.clone(), doing, error: Arc::new(error) }
    }

    /// Switches to the next segment, and starts it with a copy of every group's metadata (a
    /// checkpoint). Blocks while the disk is full. Normally only a metadata record can be blocked
    /// in this way, because space for log entries is reserved in advance. The exception is a set of
    /// entries that needs more than the largest possible reservation.
    fn rotate(&mut self, record_bytes: u64) -> Result<(), LogFailure> {
        let checkpoint = checkpoint_records(&self.metadata);
        let checkpoint_bytes: u64 =
            checkpoint.iter().map(|record| super::format::record_bytes(record.payload.len())).sum();
        let needed = DATA_START + checkpoint_bytes + record_bytes;
        let spare = self.take_spare(needed)?;
        reached(Mark::LogSegmentStarted);
        let header = SegmentHeader {
            identity: self.shared.config.identity,
            sequence: self.sequence() + 1,
            previous_end: self.end,
        };
        self.record.end.begin_segment(header.sequence);
        let path =
            activate(&*self.shared.files, &self.shared.config, &spare, header, &self.record.end)
                .map_err(|error| self.failure("start the segment after", error))?;
        self.adopt(spare, path, header.sequence);
        self.write_checkpoint(checkpoint)
    }

    /// Makes a segment that was just added to the WAL the one that the writer appends to.
    fn adopt(&mut self, spare: Spare, path: PathBuf, sequence: u64) {
        let file = spare.file.clone();
        let segment = LiveSegment { path: path.clone(), file, end: DATA_START, is_damaged: false };
        let replaced = self.shared.state.lock().segments.insert(sequence, segment);
        assert!(replaced.is_none(), "a segment's sequence number is used once");
        self.file = spare.file;
        self.path = path;
        self.bytes = spare.bytes;
        self.unwritten = spare.unwritten;
        self.end = DATA_START;
        let highest = BTreeMap::new();
        self.segments.push(WrittenSegment { sequence, has_checkpoint: false, highest });
    }

    /// Writes every group's metadata at the start of the current segment, so that older segments
    /// can be removed. `cuts` precede it.
    pub fn write_checkpoint_now(&mut self, cuts: Vec<Record>) -> Result<(), LogFailure> {
        let checkpoint = cuts.into_iter().chain(checkpoint_records(&self.metadata)).collect();
        self.write_checkpoint(checkpoint)
    }

    fn write_checkpoint(&mut self, checkpoint: Vec<Record>) -> Result<(), LogFailure> {
        assert_eq!(self.end, DATA_START, "a segment begins with its checkpoint");
        let mut batch = Batch::default();
        for record in &checkpoint {
            batch.add(self.sequence(), self.end, record);
        }
        self.must_sync_end = true;
        self.write_batch(&batch, 0, &mut Vec::new())?;
        if let Some(segment) = self.segments.last_mut() {
            segment.has_checkpoint = true;
        }
        self.collect_obsolete();
        Ok(())
    }

    fn take_spare(&self, needed: u64) -> Result<Spare, LogFailure> {
        let mut state = self.shared.state.lock();
        loop {
            if let Some(spare) = state.space.spare.take_if(|spare| spare.bytes >= needed) {
                return Ok(spare);
            }
            // The housekeeper prepares no segment once the WAL has stopped.
            if let Some(failure) = &state.failure {
                return Err(failure.clone());
            }
            let requested_bytes = needed.max(self.shared.config.segment_bytes);
            state.space.requested_bytes =
                Some(state.space.requested_bytes.unwrap_or(0).max(requested_bytes));
            state.space.requested_fill = Fill::for_append(needed - DATA_START);
            self.shared.housekeeping.notify_all();
            let attempts = state.space.attempts;
            if self.shared.runs_as_task {
                parking_lot::MutexGuard::unlocked(&mut state, || {
                    super::housekeeper::run_pending(&self.shared);
                });
            } else if state.space.last_error.is_some() {
                self.shared.rotation.wait_for(&mut state, FULL_DISK_PAUSE);
            } else {
                self.shared.rotation.wait(&mut state);
            }
            // If the disk was too full to allocate the segment, keep waiting for space. Fail
            // instead if the WAL is closing, or if the writer runs as a tokio task, as it does in
            // simulations. Any other allocation error is permanent.
            if state.space.attempts > attempts
                && let Some(error) = &state.space.last_error
                && (state.closing
                    || self.shared.runs_as_task
                    || error.kind() != io::ErrorKind::StorageFull)
            {
                let (file, error) = (self.path.clone(), error.clone());
                let doing = "prepare the segment after";
                return Err(LogFailure::Files { file, doing, error });
            }
        }
    }

    /// Asks the background thread to prepare the next segment file once the current segment is half
    /// full.
    fn ask_for_spare(&self, fill: Fill) {
        let mut state = self.shared.state.lock();
        let space = &mut state.space;
        let half_used = self.end > self.bytes / 2;
        // Do not request a spare segment in advance if the last allocation failed. Only an append
        // that needs the space retries the allocation.
        let idle =
            space.requested_bytes.is_none() && !space.preparing && space.last_error.is_none();
        if half_used && idle && space.spare.is_none() {
            space.requested_bytes = Some(self.shared.config.segment_bytes);
            space.requested_fill = fill;
            self.shared.housekeeping.notify_all();
        }
    }

    /// Queues obsolete segments for removal, oldest first. A segment is obsolete when all its
    /// entries are purged and a later segment contains a checkpoint, which is a copy of every Raft
    /// group's metadata.
    pub fn collect_obsolete(&mut self) {
        let mut obsolete = 0;
        for (position, segment) in self.segments.iter().enumerate() {
            let later = &self.segments[position + 1..];
            let repeated = later.iter().any(|later| later.has_checkpoint);
            let purged = segment.highest.iter().all(|(group, highest)| {
                let metadata = self.metadata.get(group);
                metadata.and_then(|metadata| metadata.purged).is_some_and(|id| id.index >= *highest)
            });
            if !(repeated && purged) {
                break;
            }
            obsolete += 1;
        }
        if obsolete == 0 {
            return;
        }
        let mut state = self.shared.state.lock();
        let kept = self.segments.get(obsolete).expect("the current segment is kept").sequence;
        let mut oldest = state.groups.values().filter_map(|group| group.slots.front());
        assert!(
            oldest.all(|slot| slot.offset == 0 || slot.segment >= kept),
            "a segment is removed only after all its entries are purged"
        );
        for segment in self.segments.drain(..obsolete) {
            if let Some(live) = state.segments.remove(&segment.sequence) {
                state.obsolete.push_back((segment.sequence, live));
            }
        }
        self.shared.housekeeping.notify_all();
    }
}

/// The records that repeat the metadata of `groups` at the start of a segment.
pub(super) fn checkpoint_records(groups: &BTreeMap<u32, GroupMetadata>) -> Vec<Record> {
    let mut records = Vec::new();
    for (group, metadata) in groups {
        let record = |kind, id, payload| Record { group: *group, kind, id, payload, serial: 0 };
        if let Some(vote) = metadata.vote {
            let id = EntryId { term: vote.term, index: 0 };
            records.push(record(RecordKind::Vote, id, vote.encode()));
        }
        if let Some(snapshot) = &metadata.snapshot {
            records.push(record(RecordKind::Snapshot, EntryId::default(), snapshot.clone()));
        }
        if let Some(purged) = metadata.purged {
            records.push(record(RecordKind::Purged, purged, Bytes::new()));
        }
        if let Some(committed) = metadata.committed {
            records.push(record(RecordKind::Committed, committed, Bytes::new()));
        }
    }
    let id = EntryId::default();
    records.push(Record {
        group: 0,
        kind: RecordKind::Checkpoint,
        id,
        payload: Bytes::new(),
        serial: 0,
    });
    records
}

/// Records that the writer has exited, and wakes everything that waits for it.
pub(crate) fn end(shared: &Shared) {
    shared.state.lock().writer_ended = true;
    shared.housekeeping.notify_all();
    shared.ended.notify_all();
    shared.space_changed.notify_waiters();
}

impl Work {
    fn new(request: Request) -> Work {
        let single = |group, kind, id, payload, done| Work {
            records: Records::One(Some(Record { group, kind, id, payload, serial: 0 })),
            done,
        };
        match request {
            Request::Append { group, entries, done } => {
                let entries = entries.into_iter();
                Work { records: Records::Entries { group, entries }, done: Some(done) }
            }
            Request::Records { records, done } => {
                Work { records: Records::Several(records.into_iter()), done: Some(done) }
            }
            Request::Truncate { group, keep } => {
                let id = keep.unwrap_or(EntryId { term: 0, index: KEEP_NONE });
                single(group, RecordKind::Truncate, id, Bytes::new(), None)
            }
            Request::Vote { group, vote, done } => {
                let id = EntryId { term: vote.term, index: 0 };
                single(group, RecordKind::Vote, id, vote.encode(), Some(done))
            }
            Request::Purge { group, upto, done } => {
                single(group, RecordKind::Purged, upto, Bytes::new(), Some(done))
            }
            Request::Snapshot { group, payload, done } => {
                single(group, RecordKind::Snapshot, EntryId::default(), payload, Some(done))
            }
        }
    }
}
