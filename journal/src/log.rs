//! The write-ahead log (WAL), shared by all journals of a node.
//!
//! ```text
//!   group 0   group 1   group 2          callers (Raft groups): append, vote, purge, snapshot
//!       \        |        /
//!        v       v       v
//!     +---------------------+   space   +-------------+
//!     |  queue  |  index    |<--------->| housekeeper |  prepares and removes segments
//!     +---------------------+           +-------------+
//!                |  all queued requests
//!                v
//!          +-----------+
//!          |  writer   |  one vectored write, one fdatasync, then all completions
//!          +-----------+
//!                v
//!   0000000000000007.log  0000000000000008.log  spare-3.segment
//! ```
//!
//! Rules:
//!
//! - A completion with `Ok` means that the request is durable, as are all earlier requests of every
//!   group.
//! - A read returns a group's entries in order and verified by checksum, or an error that names the
//!   damaged bytes. Such an entry is a [hole](holes) until a copy replaces it.
//! - A segment is removed only when all its entries are purged, whether or not it is damaged.
//! - After a failed write or fsync the contents of the disk are unknown. The WAL is then
//!   *poisoned*: it acknowledges nothing more, and the process must exit and run recovery.
//!
//! Upholds: D1, D2.
//!
//! Example: appends 1 to 3 form one batch, and power fails during its fsync. Sectors reach the disk
//! in any order, so it may hold the header of 1, all of 2 and half of 3. Recovery finds record 1
//! damaged and scans on. Record 2 is valid, but its header says that its batch starts at record 1.
//! So this looks like a torn tail, and all three are truncated. Had 2 belonged to a later batch, or
//! had the recorded `end` of the WAL been later, 1 would have been durable. That is damage, and
//! `repair` decides what follows. Writing resumes in a new segment, so the remains of a torn tail can
//! never be mistaken for records.
//!
//! The WAL does not interpret terms and indexes, and it neither compresses nor archives.

pub(crate) mod end;
pub(crate) mod format;
pub(crate) mod holes;
mod housekeeper;
pub(crate) mod inventory;
mod memory;
mod missing;
pub(crate) mod outline;
pub(crate) mod preflight;
mod progress;
pub(crate) mod recovery;
pub(crate) mod repair;
pub(crate) mod replace;
mod retention;
pub(crate) mod salvage;
mod scrub;
pub(crate) mod segment;
pub mod space;
pub(crate) mod state;
mod task;
mod writer;
mod writer_metrics;

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use protocol::journal::JournalEntry;
use runtime::files::{File, Files};
use tokio::sync::{Notify, watch};

pub use self::end::end_file;
pub use self::memory::EntryLimits;
pub use self::missing::PeerEntry;
pub use self::progress::LogProgress;
pub use self::recovery::{RecordPlace, last_batch_offset, record_places};
pub use self::repair::Peers;
pub use self::state::{Completion, EntryId, LogEntry, StoredVote};
pub use self::task::DiskLatency;

use self::end::EndFile;
use self::format::{RECORD_HEADER_BYTES, RecordHeader, RecordKind, SegmentHeader, checksum};
use self::outline::OutlineFile;
use self::preflight::Expected;
use self::progress::WriterProgress;
use self::recovery::Recovered;
use self::repair::Repaired;
use self::state::{Cached, Group, LiveSegment, Request, Slot, Space, State};
use self::task::WriterSignal;
use self::writer::{Record, Writer, WrittenSegment};
use crate::error::{LogFailure, Mismatch, OpenError};

/// The location and sizes of a WAL.
#[derive(Clone, Debug, Default)]
pub struct LogConfig {
    pub directory: PathBuf,
    /// Identifies this WAL. A segment with another identity is rejected.
    pub identity: u64,
    /// The size of a segment. An entry that does not fit gets a larger segment.
    pub segment_bytes: u64,
    /// The memory for caching written entries.
    pub cache_bytes: u64,
    pub limits: EntryLimits,
    /// The node whose votes the WAL holds.
    pub node: u64,
    /// The number of groups for which the end file needs room.
    pub groups: usize,
    pub peers: Peers,
}

/// The upper limit on the space that each segment keeps free for votes, purge positions and
/// snapshots. These records must be written even on a full disk.
const RESERVE_BYTES_MAX: u64 = 1 << 20;
/// The maximum size of the first WAL segment after startup. It is small, because startup waits
/// until this segment is filled with zeros. Segments are zero-filled and not just preallocated,
/// because the first write to a preallocated block must also update the file system's journal.
const FIRST_SEGMENT_BYTES_MAX: u64 = 8 << 20;
/// The smallest useful segment. It holds the header, the space reserved for votes and other
/// metadata, and a few records.
pub const SEGMENT_BYTES_MIN: u64 = 32 << 10;
/// The maximum size of a segment. Offsets within a segment must fit into 32 bits.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;

const _: () = assert!(SEGMENT_BYTES_MAX + (format::PAYLOAD_BYTES_MAX as u64) < u32::MAX as u64);

impl LogConfig {
    fn reserve_bytes(&self) -> u64 {
        RESERVE_BYTES_MAX.min(self.segment_bytes / 8)
    }
}

/// The state shared by the WAL's handles, its writer thread, and the housekeeper thread that
/// prepares and removes segments.
pub(crate) struct Shared {
    pub config: LogConfig,
    pub files: Arc<dyn Files>,
    pub state: Mutex<State>,
    /// Wakes the writer.
    pub wake: WriterSignal,
    /// True in simulations. The writer then runs as a tokio task, and also prepares and removes
    /// segments between batches, in place of the housekeeper thread.
    pub runs_as_task: bool,
    /// Whether another node may share a journal with this one.
    pub has_peers: AtomicBool,
    /// See [`crate::JournalConfig::waits_for_voters`].
    pub waits_for_voters: AtomicBool,
    /// The number in the file name of the latest spare segment.
    pub spares: AtomicU64,
    /// Wakes the housekeeper, the thread that prepares and removes segment files.
    pub housekeeping: Condvar,
    /// Notified after each attempt to prepare a spare segment.
    pub rotation: Condvar,
    /// Notified when the writer or the housekeeper exits.
    pub ended: Condvar,
    /// Notified when reserved space is released, and after each attempt to prepare a spare segment.
    pub space_changed: Notify,
    pub progress: WriterProgress,
    /// Notified when a log gets a hole.
    pub damage_found: Notify,
    /// Makes the next record begin a new segment.
    pub must_rotate: AtomicBool,
    pub outlines: Mutex<OutlineFile>,
    pub failure: watch::Sender<Option<LogFailure>>,
}

/// A scope wakes the writer after all its groups have appended, so that they share one sync.
impl runtime::inline::Step for Shared {
    fn run(&self) {
        self.wake_writer();
    }
}

impl Shared {
    pub fn wake_writer(&self) {
        self.wake.notify(self.runs_as_task);
    }

    /// Stops the WAL permanently. All queued and future requests fail.
    pub fn poison(&self, failure: LogFailure) {
        if !matches!(failure, LogFailure::Restart { .. }) {
            tracing::error!(%failure, "the WAL has stopped; no further commits are acknowledged");
        }
        let queue = {
            let mut state = self.state.lock();
            state.failure = Some(failure.clone());
            std::mem::take(&mut state.queue)
        };
        self.failure.send_replace(Some(failure.clone()));
        for request in queue {
            match request {
                Request::Append { done, .. }
                | Request::Vote { done, .. }
                | Request::Purge { done, .. }
                | Request::Records { done, .. }
                | Request::Snapshot { done, .. } => done(Err(failure.clone())),
                Request::Truncate { .. } => {}
            }
        }
        self.space_changed.notify_waiters();
        self.housekeeping.notify_all();
        self.rotation.notify_all();
    }
}

/// Stops the WAL if it is dropped by a panic. See [`Log::stop_on_panic`].
pub(crate) struct PanicGuard {
    log: Log,
    part: &'static str,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.log.stop(LogFailure::Panicked { part: self.part });
        }
    }
}

/// A handle to the WAL. Clones share it.
#[derive(Clone)]
pub struct Log {
    pub(crate) shared: Arc<Shared>,
}

/// The location of an entry: in the cache or in a segment.
enum EntryLocation {
    Cached(EntryId, Arc<Cached>),
    Stored { id: EntryId, file: Arc<dyn File>, segment: u64, offset: u32, payload_bytes: u32 },
}

impl Log {
    /// Recovers the WAL in the configured directory, or creates one. Reads every segment.
    pub fn open(files: Arc<dyn Files>, config: LogConfig) -> Result<Log, OpenError> {
        Log::open_with(files, config, &Expected::default(), None)
    }

    /// Opens the WAL like [`Log::open`]. If a simulated disk `latency` is given, the writer runs as
    /// a task of the current tokio runtime instead of a thread.
    pub(crate) fn open_with(
        files: Arc<dyn Files>,
        config: LogConfig,
        expected: &Expected,
        latency: Option<DiskLatency>,
    ) -> Result<Log, OpenError> {
        let mut config = config;
        config.segment_bytes = config
            .segment_bytes
            .clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX)
            .next_multiple_of(DATA_ALIGNMENT);
        let repaired = repair::recover_or_repair(&*files, &config, expected)?;
        Self::begin(files, config, repaired, latency)
    }

    /// Makes the last recovered records durable, and starts a new segment after them.
    fn begin(
        files: Arc<dyn Files>,
        config: LogConfig,
        repaired: Repaired,
        latency: Option<DiskLatency>,
    ) -> Result<Log, OpenError> {
        let directory = &config.directory;
        let Repaired { recovered, mut record, outlines, sequence, is_salvaged } = repaired;
        let mut previous_end = 0;
        if recovered.is_end_damaged {
            previous_end = format::END_UNKNOWN;
        } else if let Some(last) = recovered.segments.last() {
            let batch = &recovered.last_batch;
            last.file
                .write_at(batch, last.end - batch.len() as u64)
                .map_err(OpenError::files(&last.path, "write to"))?;
            // Truncate the file, so that the bytes after the last valid record are never read
            // again.
            last.file
                .set_len(last.end)
                .and_then(|()| last.file.sync_all())
                .map_err(OpenError::files(&last.path, "shorten"))?;
            previous_end = last.end;
        }
        let end_file = EndFile::create(&*files, &config, &record, &outlines)
            .map_err(OpenError::files(end_file(directory), "write"))?;
        let groups = recovered.groups.iter();
        record.end.last =
            groups.filter_map(|(group, found)| Some((*group, found.last()?))).collect();
        record.end.has_losses = record.missing.values().any(|missing| missing.is_damage);
        record.end.begin_segment(sequence);
        let salvaged = recovered.groups.iter().filter(|_| is_salvaged);
        let cuts = salvaged.map(|(group, found)| Record::cut(*group, found.last())).collect();
        let path = segment::spare_path(directory, 1);
        let metadata: BTreeMap<u32, state::GroupMetadata> = recovered
            .groups
            .iter()
            .map(|(group, found)| (*group, found.metadata.clone()))
            .collect();
        let snapshots = metadata.values().filter_map(|metadata| metadata.snapshot.as_ref());
        let snapshot_bytes: u64 = snapshots.map(|snapshot| snapshot.len() as u64 + 256).sum();
        let first = config.segment_bytes.min(FIRST_SEGMENT_BYTES_MAX);
        let least = snapshot_bytes + SEGMENT_BYTES_MIN;
        let spare = segment::prepare_first(&*files, &path, first.max(least), least)
            .map_err(OpenError::files(&path, "prepare"))?;
        let header = SegmentHeader { identity: config.identity, sequence, previous_end };
        let path = segment::activate(&*files, &config, &spare, header, &record.end)
            .map_err(OpenError::files(&path, "start"))?;
        let outlines = end_file.outline_file(outlines);
        let (shared, written) = Self::shared(files, config, recovered, outlines, latency.is_some());
        shared.state.lock().missing.clone_from(&record.missing);
        let mut writer = Writer {
            shared: shared.clone(),
            file: spare.file.clone(),
            path: path.clone(),
            bytes: spare.bytes,
            unwritten: spare.unwritten,
            end: format::DATA_START,
            segments: written,
            metadata,
            batch: Default::default(),
            metrics: Default::default(),
            record,
            end_file,
            must_sync_end: false,
            header_copy: 0,
        };
        writer.adopt_first(spare.file, path.clone(), header.sequence);
        writer.write_checkpoint_now(cuts).map_err(|failure| match failure {
            LogFailure::Files { file, doing, error } => {
                OpenError::Files { path: file, doing, error: io::Error::other(error) }
            }
            other => OpenError::Files { path, doing: "write to", error: io::Error::other(other) },
        })?;
        match latency {
            None => start_threads(&shared, writer)?,
            Some(latency) => {
                runtime::spawn(task::write(writer, latency));
            }
        }
        Ok(Log { shared })
    }

    fn shared(
        files: Arc<dyn Files>,
        config: LogConfig,
        recovered: Recovered,
        outlines: OutlineFile,
        runs_as_task: bool,
    ) -> (Arc<Shared>, Vec<WrittenSegment>) {
        let mut segments = BTreeMap::new();
        let mut written = Vec::new();
        for segment in recovered.segments {
            let (path, file, is_damaged) = (segment.path, segment.file, segment.is_damaged);
            let live = LiveSegment { path, file, end: segment.end, is_damaged };
            segments.insert(segment.sequence, live);
            written.push(WrittenSegment {
                sequence: segment.sequence,
                has_checkpoint: segment.has_checkpoint,
                highest: segment.highest,
            });
        }
        let groups = recovered.groups.into_iter().map(|(number, found)| {
            let recovery::RecoveredGroup {
                metadata, first, slots, holes, kept, of_later_term, ..
            } = found;
            (
                number,
                Group { metadata, first, slots, holes, kept, of_later_term, ..Group::default() },
            )
        });
        let state = State {
            groups: groups.collect(),
            missing: BTreeMap::new(),
            peer_entries: outlines.stored.peer_entries.clone(),
            segments,
            queue: VecDeque::new(),
            committed: HashMap::new(),
            space: Space::default(),
            obsolete: VecDeque::new(),
            failure: None,
            closing: false,
            writer_ended: false,
            housekeeper_ended: false,
            next_serial: 1,
            cache: state::Cache::default(),
        };
        let shared = Shared {
            has_peers: AtomicBool::new(config.peers != Peers::None),
            waits_for_voters: AtomicBool::new(false),
            config,
            files,
            state: Mutex::new(state),
            wake: WriterSignal::default(),
            runs_as_task,
            spares: AtomicU64::new(1),
            housekeeping: Condvar::new(),
            rotation: Condvar::new(),
            ended: Condvar::new(),
            space_changed: Notify::new(),
            progress: WriterProgress::default(),
            damage_found: Notify::new(),
            must_rotate: AtomicBool::new(false),
            outlines: Mutex::new(outlines),
            failure: watch::Sender::new(None),
        };
        (Arc::new(shared), written)
    }

    /// Appends entries to a group. They are readable immediately, and `done` is called when they
    /// are durable. Their indexes must follow the group's last index without a gap.
    pub fn append(&self, group: u32, entries: Vec<LogEntry>, done: Completion) {
        let mut guard = self.shared.state.lock();
        let state = &mut *guard;
        if let Some(failure) = state.refusal() {
            drop(guard);
            return done(Err(failure));
        }
        let target = state.groups.entry(group).or_default();
        if !target.of_later_term.is_empty() && !entries.is_empty() {
            holes::drop_copies(&mut target.kept, &mut target.of_later_term, 0);
        }
        let mut numbered = Vec::with_capacity(entries.len());
        for entry in entries {
            if target.slots.is_empty() {
                assert!(
                    target.metadata.purged.is_none_or(|purged| entry.id.index > purged.index),
                    "a purged index is not used again"
                );
                target.first = entry.id.index;
            }
            assert_eq!(entry.id.index, target.next(), "entries of a group have no gaps");
            debug_assert!(
                target.slots.back().is_none_or(|last| last.term <= entry.id.term),
                "terms never fall within a group's log"
            );
            let serial = state.next_serial;
            state.next_serial += 1;
            let (payload, decoded) = (entry.payload.clone(), entry.decoded.clone());
            target.slots.push_back(Slot {
                term: entry.id.term,
                serial,
                segment: 0,
                offset: 0,
                payload_bytes: entry.payload.len() as u32,
                cached: Some(Arc::new(Cached { payload, decoded })),
            });
            numbered.push((entry, serial));
        }
        state.queue.push_back(Request::Append { group, entries: numbered, done });
        drop(guard);
        runtime::inline::defer(&self.shared);
    }

    /// Removes a group's entries after `keep`, or all of them if `keep` is `None`. No later request
    /// becomes durable before this truncation does.
    pub fn truncate(&self, group: u32, keep: Option<EntryId>) -> Result<(), LogFailure> {
        let mut guard = self.shared.state.lock();
        let state = &mut *guard;
        if let Some(failure) = state.refusal() {
            return Err(failure);
        }
        let target = state.groups.entry(group).or_default();
        let next = keep.map_or(0, |keep| keep.index + 1);
        let count = next.saturating_sub(target.first).min(target.slots.len() as u64);
        let dropped: Vec<Slot> = target.slots.drain(count as usize..).collect();
        target.holes.split_off(&next);
        target.kept.split_off(&next);
        state.uncache(dropped);
        state.queue.push_back(Request::Truncate { group, keep });
        drop(guard);
        self.shared.wake_writer();
        Ok(())
    }

    /// Stores a group's vote.
    pub fn save_vote(&self, group: u32, vote: StoredVote, done: Completion) {
        self.request(group, done, |target, done| {
            target.metadata.vote = Some(vote);
            Request::Vote { group, vote, done }
        });
    }

    /// Stores a group's snapshot. It must be small, because every segment repeats it.
    pub fn save_snapshot(&self, group: u32, payload: Bytes, done: Completion) {
        self.request(group, done, |target, done| {
            target.metadata.snapshot = Some(payload.clone());
            Request::Snapshot { group, payload, done }
        });
    }

    /// Discards a group's entries up to and including `upto`. If no entry remains, the group's next
    /// index is the one after `upto`.
    pub fn purge(&self, group: u32, upto: EntryId, done: Completion) {
        let mut guard = self.shared.state.lock();
        let state = &mut *guard;
        let target = state.groups.entry(group).or_default();
        let count = (upto.index + 1).saturating_sub(target.first).min(target.slots.len() as u64);
        let dropped: Vec<Slot> = target.slots.drain(..count as usize).collect();
        target.first += count;
        if target.slots.is_empty() {
            target.first = target.first.max(upto.index + 1);
        }
        target.metadata.purged = target.metadata.purged.max(Some(upto));
        target.holes = target.holes.split_off(&target.first);
        target.kept = target.kept.split_off(&target.first);
        state.uncache(dropped);
        drop(guard);
        self.request(group, done, |_, done| Request::Purge { group, upto, done });
    }

    /// Records a group's commit index. It is written with the next batch, and may be lost in a
    /// crash.
    pub fn note_committed(&self, group: u32, id: EntryId) {
        let mut state = self.shared.state.lock();
        state.groups.entry(group).or_default().metadata.committed = Some(id);
        state.committed.insert(group, id);
    }

    fn request(
        &self,
        group: u32,
        done: Completion,
        make: impl FnOnce(&mut Group, Completion) -> Request,
    ) {
        let mut guard = self.shared.state.lock();
        if let Some(failure) = guard.refusal() {
            drop(guard);
            return done(Err(failure));
        }
        let request = make(guard.groups.entry(group).or_default(), done);
        guard.queue.push_back(request);
        drop(guard);
        self.shared.wake_writer();
    }

    pub fn vote(&self, group: u32) -> Option<StoredVote> {
        self.shared.state.lock().groups.get(&group)?.metadata.vote
    }

    pub fn snapshot(&self, group: u32) -> Option<Bytes> {
        self.shared.state.lock().groups.get(&group)?.metadata.snapshot.clone()
    }

    pub fn committed(&self, group: u32) -> Option<EntryId> {
        self.shared.state.lock().groups.get(&group)?.metadata.committed
    }

    /// The term of a group's entry at `index`, unless the log ends before it or is purged beyond it.
    pub(crate) fn term_at(&self, group: u32, index: u64) -> Option<u64> {
        self.shared.state.lock().groups.get(&group)?.term_before(index.checked_add(1)?)
    }

    /// Returns the ids of a Raft group's last purged entry and of its last entry.
    pub fn bounds(&self, group: u32) -> (Option<EntryId>, Option<EntryId>) {
        let state = self.shared.state.lock();
        match state.groups.get(&group) {
            Some(group) => (group.metadata.purged, group.last()),
            None => (None, None),
        }
    }

    /// Returns the group's entries with indexes in `start..end`. Stops before exceeding
    /// `bytes_max`, but returns at least one entry if there is any.
    pub fn read(
        &self,
        group: u32,
        start: u64,
        end: u64,
        bytes_max: u64,
    ) -> io::Result<Vec<LogEntry>> {
        let (entries, error) = self.read_prefix(group, start..end, bytes_max);
        error.map_or(Ok(entries), Err)
    }

    /// Like [`Log::read`], but stops before a damaged entry. Fails only if that is the first one.
    pub(crate) fn read_intact(
        &self,
        group: u32,
        indexes: Range<u64>,
        bytes_max: u64,
    ) -> io::Result<Vec<LogEntry>> {
        let (entries, error) = self.read_prefix(group, indexes, bytes_max);
        error.filter(|_| entries.is_empty()).map_or(Ok(entries), Err)
    }

    fn read_prefix(
        &self,
        group: u32,
        indexes: Range<u64>,
        bytes_max: u64,
    ) -> (Vec<LogEntry>, Option<io::Error>) {
        let (mut found, mut failed) = (Vec::new(), None);
        {
            let state = self.shared.state.lock();
            let Some(target) = state.groups.get(&group) else { return (Vec::new(), None) };
            let mut bytes = 0;
            for index in indexes.start.max(target.first)..indexes.end.min(target.next()) {
                let slot = &target.slots[(index - target.first) as usize];
                bytes += u64::from(slot.payload_bytes);
                if bytes > bytes_max && !found.is_empty() {
                    break;
                }
                let Some(location) = state.locate(index, slot) else {
                    let problem = format!("entry {index} of the WAL is damaged");
                    failed = Some(io::Error::new(io::ErrorKind::InvalidData, problem));
                    break;
                };
                found.push(location);
            }
        }
        let mut entries = Vec::with_capacity(found.len());
        for location in found {
            match self.load_or_note(group, location) {
                Ok(entry) => entries.push(entry),
                Err(error) => return (entries, Some(error)),
            }
        }
        (entries, failed)
    }

    /// Loads an entry, and makes it a hole if it is damaged.
    fn load_or_note(&self, group: u32, location: EntryLocation) -> io::Result<LogEntry> {
        let EntryLocation::Stored { id, segment, offset, .. } = location else {
            return load(group, location);
        };
        load(group, location).inspect_err(|error| {
            if holes::is_damaged(error) {
                self.note_hole(group, id, (segment, offset));
            }
        })
    }

    /// A watch channel whose value becomes `Some` when the WAL has failed permanently.
    pub fn failure(&self) -> watch::Receiver<Option<LogFailure>> {
        self.shared.failure.subscribe()
    }

    /// The error with which the WAL rejects all further writes, if it has failed or is closing.
    pub(crate) fn refusal(&self) -> Option<LogFailure> {
        self.shared.state.lock().refusal()
    }

    /// Stops the WAL permanently with `failure`, so that it acknowledges no more writes. Does
    /// nothing if the WAL has already failed.
    pub(crate) fn stop(&self, failure: LogFailure) {
        if self.shared.state.lock().failure.is_none() {
            self.shared.poison(failure);
            self.shared.wake_writer();
        }
    }

    /// Stops the WAL because storage has applied other entries. Returns the error for openraft.
    pub(crate) fn stop_for(&self, mismatch: Mismatch) -> io::Error {
        if crate::Mutation::IgnoreReplacedCommits.is_active() {
            return io::Error::other(mismatch.to_string());
        }
        self.stop(LogFailure::Mismatch(mismatch.clone()));
        io::Error::other(mismatch)
    }

    /// Makes a panic of the calling thread or task stop the WAL, and so end the process. Otherwise
    /// the node would stay up without `part`. Call it before taking any lock.
    pub(crate) fn stop_on_panic(&self, part: &'static str) -> PanicGuard {
        PanicGuard { log: self.clone(), part }
    }

    /// Writes the queued requests and blocks until the writer and the housekeeper have exited.
    pub fn close(&self) {
        let mut state = self.shared.state.lock();
        state.closing = true;
        self.shared.wake_writer();
        self.shared.rotation.notify_all();
        while !(state.writer_ended && state.housekeeper_ended) {
            self.shared.ended.wait(&mut state);
        }
        drop(state);
        self.shared.space_changed.notify_waiters();
    }

    /// The number of segments that hold records.
    pub fn segment_count(&self) -> usize {
        self.shared.state.lock().segments.len()
    }
}

/// Segment sizes are multiples of a page.
const DATA_ALIGNMENT: u64 = 4096;

impl State {
    /// Where the entry at `index` is; `None` for a hole that recovery has found.
    fn locate(&self, index: u64, slot: &Slot) -> Option<EntryLocation> {
        let Slot { term, segment, offset, payload_bytes, .. } = *slot;
        let id = EntryId { term, index };
        if let Some(cached) = &slot.cached {
            return Some(EntryLocation::Cached(id, cached.clone()));
        }
        let file = self.segments.get(&segment).filter(|_| offset != 0)?.file.clone();
        Some(EntryLocation::Stored { id, file, segment, offset, payload_bytes })
    }

    fn refusal(&self) -> Option<LogFailure> {
        match &self.failure {
            Some(failure) => Some(failure.clone()),
            None if self.closing => Some(LogFailure::Closed),
            None => None,
        }
    }
}

impl Writer {
    /// Registers the segment that was created at startup.
    fn adopt_first(&mut self, file: Arc<dyn File>, path: PathBuf, sequence: u64) {
        let live = LiveSegment { path, file, end: format::DATA_START, is_damaged: false };
        self.shared.state.lock().segments.insert(sequence, live);
        let highest = BTreeMap::new();
        self.segments.push(WrittenSegment { sequence, has_checkpoint: false, highest });
    }
}

fn start_threads(shared: &Arc<Shared>, writer: Writer) -> Result<(), OpenError> {
    let failed = |error| OpenError::Files {
        path: shared.config.directory.clone(),
        doing: "start a thread for",
        error,
    };
    // A thread counts as ended after a panic too, because `Log::close` waits for it.
    let spawn = |name: &'static str, body: Box<dyn FnOnce() + Send>, end: fn(&Shared)| {
        let log = Log { shared: shared.clone() };
        let run = move || {
            if catch_unwind(AssertUnwindSafe(body)).is_err() {
                log.stop(LogFailure::Panicked { part: name });
            }
            end(&log.shared);
        };
        std::thread::Builder::new().name(name.into()).spawn(run).map_err(failed)
    };
    spawn("journal-writer", Box::new(move || writer.run()), writer::end)?;
    let housekeeper = shared.clone();
    spawn(
        "journal-housekeeper",
        Box::new(move || housekeeper::run(housekeeper)),
        housekeeper::end,
    )?;
    Ok(())
}

fn load(group: u32, found: EntryLocation) -> io::Result<LogEntry> {
    let (id, payload, decoded): (_, _, Option<Arc<JournalEntry>>) = match found {
        EntryLocation::Cached(id, cached) => (id, cached.payload.clone(), cached.decoded.clone()),
        EntryLocation::Stored { id, file, segment, offset, payload_bytes } => {
            let mut bytes = vec![0; RECORD_HEADER_BYTES + payload_bytes as usize];
            let count = file.read_at(&mut bytes, u64::from(offset))?;
            let header = RecordHeader::decode(segment, &bytes).filter(|header| {
                count == bytes.len()
                    && matches!(header.kind, RecordKind::Entry | RecordKind::Copy)
                    && (header.group, header.term, header.index) == (group, id.term, id.index)
                    && header.payload_crc == checksum(segment, &bytes[RECORD_HEADER_BYTES..])
            });
            if header.is_none() {
                let problem =
                    format!("log segment {segment} is damaged at byte {offset}: entry {id:?}");
                return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
            }
            (id, Bytes::from(bytes).slice(RECORD_HEADER_BYTES..), None)
        }
    };
    Ok(LogEntry { id, payload, decoded, reservation: None })
}
