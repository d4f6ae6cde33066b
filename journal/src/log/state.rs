//! The WAL's in-memory state: each group's index, the request queue, free space and the entry
//! cache.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use protocol::journal::JournalEntry;
use runtime::files::File;
use serde::{Deserialize, Serialize};

use super::end::Address;
use super::format::RecordHeader;
use super::holes::Kept;
use super::missing::{Missing, PeerEntries};
use super::segment::{Fill, Spare};
use super::writer::Record;
use crate::error::LogFailure;

/// An entry's identity within its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct EntryId {
    pub term: u64,
    pub index: u64,
}

/// A group's vote as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredVote {
    pub term: u64,
    pub node: u64,
    pub committed: bool,
}

impl StoredVote {
    pub(crate) fn encode(self) -> Bytes {
        let mut bytes = [0; 9];
        bytes[..8].copy_from_slice(&self.node.to_le_bytes());
        bytes[8] = u8::from(self.committed);
        Bytes::copy_from_slice(&bytes)
    }

    pub(crate) fn decode(term: u64, bytes: &[u8]) -> Option<StoredVote> {
        let bytes: &[u8; 9] = bytes.try_into().ok()?;
        let node = u64::from_le_bytes(*bytes.first_chunk()?);
        Some(StoredVote { term, node, committed: bytes[8] == 1 })
    }
}

/// An entry as it is appended and read.
#[derive(Clone, Debug)]
pub struct LogEntry {
    pub id: EntryId,
    pub payload: Bytes,
    /// The decoded payload, cached so that recent entries need no decoding.
    pub decoded: Option<Arc<JournalEntry>>,
    /// The space reserved for the entry, released when it is written.
    pub reservation: Option<Arc<super::space::Reservation>>,
}

/// A group's persistent state other than its entries. Repeated at the start of each segment.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupMetadata {
    pub vote: Option<StoredVote>,
    pub purged: Option<EntryId>,
    pub committed: Option<EntryId>,
    pub snapshot: Option<Bytes>,
}

/// The location of one entry, in a group's in-memory index.
pub(crate) struct Slot {
    pub term: u64,
    /// Distinguishes an entry from a truncated one with the same index. Zero for recovered entries.
    pub serial: u64,
    /// The segment's sequence number; zero until the entry is written.
    pub segment: u64,
    /// Zero for a hole that recovery has found.
    pub offset: u32,
    pub payload_bytes: u32,
    /// The entry's contents in memory. Always set until the entry is written, and afterwards until
    /// it is evicted from the cache.
    pub cached: Option<Arc<Cached>>,
}

impl Slot {
    /// The location of an entry that recovery has found.
    pub fn stored(at: Address, header: RecordHeader) -> Slot {
        let RecordHeader { term, payload_bytes, .. } = header;
        let (segment, offset) = (at.segment, at.offset as u32);
        Slot { term, serial: 0, segment, offset, payload_bytes, cached: None }
    }

    /// An entry of which recovery has found no intact record. It counts as part of the segment of the
    /// `previous` one.
    pub fn hole(term: u64, previous: Option<&Slot>) -> Slot {
        let segment = previous.map_or(1, |slot| slot.segment);
        Slot { term, serial: 0, segment, offset: 0, payload_bytes: 0, cached: None }
    }
}

pub(crate) struct Cached {
    pub payload: Bytes,
    pub decoded: Option<Arc<JournalEntry>>,
}

#[derive(Default)]
pub(crate) struct Group {
    pub metadata: GroupMetadata,
    pub first: u64,
    pub slots: VecDeque<Slot>,
    /// The indexes of the slots whose record is damaged.
    pub holes: BTreeSet<u64>,
    pub kept: BTreeMap<u64, Kept>,
    /// The kept copies that the next append drops: rule 4 of [`super::salvage`].
    pub of_later_term: BTreeSet<u64>,
    /// The last of the peers' entries in doubt that this node could not fetch.
    pub searched: Option<EntryId>,
    /// See [`super::Log::note_blocked`].
    pub blocked_at: Option<u64>,
}

impl Group {
    pub fn next(&self) -> u64 {
        self.first + self.slots.len() as u64
    }

    pub fn slot(&self, index: u64) -> Option<&Slot> {
        self.slots.get(index.checked_sub(self.first)? as usize)
    }

    pub fn slot_mut(&mut self, index: u64) -> Option<&mut Slot> {
        self.slots.get_mut(index.checked_sub(self.first)? as usize)
    }

    /// The last entry that is durable.
    pub fn last_written(&self) -> Option<EntryId> {
        let at = self.slots.iter().rposition(|slot| slot.segment != 0);
        let id = |at: usize| EntryId { term: self.slots[at].term, index: self.first + at as u64 };
        at.map(id).or(self.metadata.purged)
    }

    pub fn last(&self) -> Option<EntryId> {
        let last = self.slots.back().map(|slot| EntryId {
            term: slot.term,
            index: self.first + self.slots.len() as u64 - 1,
        });
        last.or(self.metadata.purged)
    }
}

/// Called exactly once, when its request is durable or has failed.
pub type Completion = Box<dyn FnOnce(Result<(), LogFailure>) + Send>;

/// A request in the writer's queue.
pub(crate) enum Request {
    Append { group: u32, entries: Vec<(LogEntry, u64)>, done: Completion },
    Truncate { group: u32, keep: Option<EntryId> },
    Vote { group: u32, vote: StoredVote, done: Completion },
    Purge { group: u32, upto: EntryId, done: Completion },
    Snapshot { group: u32, payload: Bytes, done: Completion },
    Records { records: Vec<Record>, done: Completion },
}

pub(crate) struct LiveSegment {
    pub path: PathBuf,
    pub file: Arc<dyn File>,
    /// The offset at which its durable records end.
    pub end: u64,
    /// Whether recovery or a scrub has found damage in it.
    pub is_damaged: bool,
}

/// Accounting of free and reserved WAL space.
#[derive(Default)]
pub(crate) struct Space {
    /// The free bytes in the current segment.
    pub current_left: u64,
    pub spare: Option<Spare>,
    /// If set, the background thread is asked to prepare a spare segment file of at least this
    /// size.
    pub requested_bytes: Option<u64>,
    /// How the requested spare segment is prepared.
    pub requested_fill: Fill,
    /// Whether the housekeeper thread is preparing a spare segment file.
    pub preparing: bool,
    /// The number of finished attempts to allocate a spare segment. A caller that is waiting to
    /// reserve WAL space watches this counter to learn when the attempt that it requested has
    /// finished.
    pub attempts: u64,
    /// Why the last attempt to prepare a spare segment failed, if it did.
    pub last_error: Option<Arc<std::io::Error>>,
    /// The bytes reserved for entries that are not yet written.
    pub reserved: u64,
}

pub(crate) struct State {
    pub groups: BTreeMap<u32, Group>,
    /// The groups that lack entries which this node may have acknowledged.
    pub missing: BTreeMap<u32, Missing>,
    pub peer_entries: PeerEntries,
    pub segments: BTreeMap<u64, LiveSegment>,
    pub queue: VecDeque<Request>,
    /// The commit indexes that have changed since the last batch, by group. The writer includes
    /// them in its next batch.
    pub committed: HashMap<u32, EntryId>,
    pub space: Space,
    /// Segments that no Raft group needs any more, oldest first. A background thread removes them.
    pub obsolete: VecDeque<(u64, LiveSegment)>,
    pub failure: Option<LogFailure>,
    /// New requests are rejected, and the writer exits when the queue is empty.
    pub closing: bool,
    pub writer_ended: bool,
    pub housekeeper_ended: bool,
    pub next_serial: u64,
    pub cache: Cache,
}

/// The offset at which the writer has placed an entry.
pub(crate) struct Placed {
    pub group: u32,
    pub index: u64,
    pub serial: u64,
    pub offset: u32,
}

/// Tracks the written entries that are cached, for eviction in FIFO order.
#[derive(Default)]
pub(crate) struct Cache {
    pub bytes: u64,
    pub order: VecDeque<(u32, u64, u64)>,
    /// An upper bound on the number of elements in `order` whose entries were truncated or purged.
    stale: usize,
}

/// The memory charged for a cached entry in addition to its payload.
const CACHED_ENTRY_BYTES: u64 = 128;

impl State {
    /// Records the location of written entries, and evicts the oldest cached entries while the
    /// cache exceeds `maximum` bytes.
    pub fn written(&mut self, placed: &[Placed], segment: u64, maximum: u64) {
        for run in placed.chunk_by(|one, next| one.group == next.group) {
            let Some(group) = run.first().and_then(|first| self.groups.get_mut(&first.group))
            else {
                continue;
            };
            for entry in run {
                let Some(slot) = group.slot_mut(entry.index) else { continue };
                if slot.serial != entry.serial {
                    continue;
                }
                assert!(
                    slot.segment == 0 && slot.cached.is_some(),
                    "an entry is written once, and stays in memory until then"
                );
                (slot.segment, slot.offset) = (segment, entry.offset);
                self.cache.bytes += u64::from(slot.payload_bytes) + CACHED_ENTRY_BYTES;
                self.cache.order.push_back((entry.group, entry.index, entry.serial));
            }
        }
        while self.cache.bytes > maximum {
            let oldest = self.cache.order.pop_front();
            let (group, index, serial) = oldest.expect("cached bytes belong to a queued entry");
            self.evict(group, index, serial);
        }
    }

    fn evict(&mut self, group: u32, index: u64, serial: u64) {
        let Some(slot) = self.groups.get_mut(&group).and_then(|group| group.slot_mut(index)) else {
            return;
        };
        if slot.serial == serial && slot.cached.take().is_some() {
            assert_ne!(slot.segment, 0, "only a written entry is evicted");
            self.cache.bytes -= u64::from(slot.payload_bytes) + CACHED_ENTRY_BYTES;
        }
    }

    /// Removes truncated or purged entries from the cache's accounting.
    pub fn uncache(&mut self, slots: impl IntoIterator<Item = Slot>) {
        for slot in slots {
            if slot.segment != 0 && slot.cached.is_some() {
                self.cache.bytes -= u64::from(slot.payload_bytes) + CACHED_ENTRY_BYTES;
                self.cache.stale += 1;
            }
        }
        // Entries that were removed from the cache stay in the eviction queue `order` as stale
        // elements. Compact the queue when most of it is stale.
        if self.cache.order.len() > 4096 && self.cache.stale > self.cache.order.len() / 2 {
            self.cache.stale = 0;
            let groups = &self.groups;
            let live = |(group, index, serial): &(u32, u64, u64)| {
                groups.get(group).is_some_and(|group| {
                    index
                        .checked_sub(group.first)
                        .and_then(|position| group.slots.get(position as usize))
                        .is_some_and(|slot| slot.serial == *serial && slot.cached.is_some())
                })
            };
            self.cache.order.retain(live);
        }
    }
}
