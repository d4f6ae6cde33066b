//! The records in which the base engine stores the page trees.
//!
//! | space | key | value |
//! | --- | --- | --- |
//! | `Meta` | `applied` | format 2, epoch (8), each tree's height, stage (1), the stage's fields |
//! | `Pages` | space (1), 0, name | a leaf's delta, epoch (8) |
//! | `Pages` | space (1), 1 + height, name | a node's page, epoch (8) |
//! | `Pages` | space (1), 255, name | a leaf's page in the [second area](super::areas), epoch (8) |
//!
//! During the conversion, the stage's fields are the boundary's space (1) and key. Afterwards they
//! are the target area (1), and if both areas are in use a zero (1) and the boundary. Without these fields,
//! all leaves are in the first area. If there is a tree for [`Aside`](super::aside), a 3 and its height
//! come before the stage.
//!
//! The first record is the *root record*. It takes the key of the row layout's first record, so code
//! that knows only that layout refuses the engine instead of finding it empty. The epoch in a
//! record is that of the checkpoint that wrote it. If its top bit is set, the page is stored as its
//! size (4) and an LZ4 block. If the next bit is set, the page has the
//! [column layout](super::columns).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use protocol::key::prefix_end;

use super::areas::{Area, Areas};
use super::cache::{Admission, Slot};
use super::node::{Child, Epoch, Leaf, Node, Place, Tree};
use super::page::Page;
use super::{Roots, Shared, Stage, columns};
use crate::engine::{EngineError, KeyRange, KvEngine, KvView, Space, ValueSink, WriteBatch};
use crate::key_order::compare;
use crate::layout::APPLIED_KEY;

const FORMAT: u8 = 2;
const NO_TREE: u8 = u8::MAX;
const STAGE_CONVERTING: u8 = 0;
const STAGE_CLEANING: u8 = 1;
const STAGE_PAGES: u8 = 2;
const HAS_ASIDE: u8 = 3;
const SECOND_AREA: u8 = u8::MAX;
const IS_COMPRESSED: Epoch = 1 << 63;
const HAS_COLUMNS: Epoch = 1 << 62;
/// A larger page, which holds one row, is not compressed, because that needs a second copy of it.
const COMPRESSED_PAGE_BYTES_MAX: usize = 4 << 20;
/// A page is stored compressed if that saves at least one byte in this many.
const BYTES_PER_SAVED_BYTE: usize = 8;
/// After this many pages in a row that did not compress, only one in `PAGES_PER_ATTEMPT` is tried.
const FAILED_ATTEMPTS: usize = 32;
const PAGES_PER_ATTEMPT: usize = 8;

pub(super) fn page_key(area: Area, place: Place<'_>) -> Vec<u8> {
    let kind = match area {
        Area::First => 1 + place.height,
        Area::Second => SECOND_AREA,
    };
    [&[place.space as u8, kind], place.name].concat()
}

pub(super) fn delta_key(place: Place<'_>) -> Vec<u8> {
    [&[place.space as u8, 0], place.name].concat()
}

/// The keys of the records that the nodes within `range` may have, up to `height`. Deltas come last.
pub(super) fn record_ranges(range: &KeyRange, height: u8) -> impl Iterator<Item = Range<Vec<u8>>> {
    (0..=1 + height).chain([SECOND_AREA]).rev().map(move |kind| keys_of_kind(range, kind))
}

/// The keys of the pages that the nodes of one height within `range` may have.
pub(super) fn page_ranges(range: &KeyRange, height: u8, areas: &Areas) -> Vec<Range<Vec<u8>>> {
    // A name is in the same area as the lowest one, unless it is at or above the boundary.
    let names = [&[][..]].into_iter().chain(areas.boundary.as_deref());
    let places = names.map(|name| Place { space: range.space, height, name });
    let mut kinds = Vec::from_iter(places.map(|place| page_key(areas.of(place), place)[1]));
    kinds.dedup();
    kinds.into_iter().map(|kind| keys_of_kind(range, kind)).collect()
}

fn keys_of_kind(range: &KeyRange, kind: u8) -> Range<Vec<u8>> {
    let prefix = [range.space as u8, kind];
    let key = |name: &Bytes| [&prefix, &name[..]].concat();
    let end = range.end.as_ref().map(key).or_else(|| prefix_end(&prefix));
    key(&range.start)..end.expect("no space has the last byte")
}

/// Encodes the records of one checkpoint.
pub(super) struct RecordWriter {
    epoch: Epoch,
    compressed: Vec<u8>,
    /// The number of pages since the last compressed one.
    plain_pages: usize,
}

impl RecordWriter {
    pub fn new(epoch: Epoch) -> RecordWriter {
        RecordWriter { epoch, compressed: Vec::new(), plain_pages: 0 }
    }

    /// Stores `page` as it is. That suits a delta, which is small and soon replaced.
    pub fn put_plain(&self, batch: &mut WriteBatch, key: &[u8], page: &[u8]) {
        batch.put(Space::Pages, key, &[page, &self.epoch.to_le_bytes()]);
    }

    /// Stores `page`, compressed if that makes it smaller. Compaction then copies fewer bytes.
    pub fn put(&mut self, batch: &mut WriteBatch, key: &[u8], page: &[u8]) {
        self.put_with(batch, key, page, self.epoch);
    }

    /// Like [`RecordWriter::put`], in the column layout if the page can have it.
    pub fn put_columns(&mut self, batch: &mut WriteBatch, key: &[u8], page: &Page) {
        match columns::encode(page) {
            Some(stored) => self.put_with(batch, key, &stored, self.epoch | HAS_COLUMNS),
            None => self.put(batch, key, page.bytes()),
        }
    }

    fn put_with(&mut self, batch: &mut WriteBatch, key: &[u8], page: &[u8], epoch: Epoch) {
        self.plain_pages += 1;
        let is_tried = self.plain_pages <= FAILED_ATTEMPTS
            || self.plain_pages.is_multiple_of(PAGES_PER_ATTEMPT);
        if is_tried && page.len() <= COMPRESSED_PAGE_BYTES_MAX {
            let room = lz4::block::compress_bound(page.len()).expect("the page is small enough");
            self.compressed.resize(room.max(self.compressed.len()), 0);
            let size = lz4::block::compress_to_buffer(page, None, false, &mut self.compressed)
                .expect("there is room");
            if size <= page.len() - page.len() / BYTES_PER_SAVED_BYTE {
                self.plain_pages = 0;
                let (length, epoch) = (page.len() as u32, epoch | IS_COMPRESSED);
                let (length, epoch) = (length.to_le_bytes(), epoch.to_le_bytes());
                return batch.put(Space::Pages, key, &[&length, &self.compressed[..size], &epoch]);
            }
        }
        batch.put(Space::Pages, key, &[page, &epoch.to_le_bytes()]);
    }
}

fn decompress(stored: &[u8]) -> Option<Bytes> {
    let (length, block) = stored.split_first_chunk()?;
    let length = u32::from_le_bytes(*length) as usize;
    let page = (length <= COMPRESSED_PAGE_BYTES_MAX)
        .then(|| lz4::block::decompress(block, Some(length as i32)))?;
    page.ok().filter(|page| page.len() == length).map(Bytes::from)
}

pub(super) fn put_root(roots: &Roots, epoch: Epoch, batch: &mut WriteBatch) {
    let height = |space: Space| roots.trees[space.index()].as_ref().map(|tree| tree.height);
    let mut heights = Space::ALL.map(|space| height(space).unwrap_or(NO_TREE)).to_vec();
    heights.extend(height(Space::Aside).into_iter().flat_map(|height| [HAS_ASIDE, height]));
    let stage = match &roots.stage {
        Stage::Rows => unreachable!("the row layout has no checkpoints"),
        Stage::Converting { space, key } => [&[STAGE_CONVERTING, *space as u8], &key[..]].concat(),
        Stage::Cleaning => vec![STAGE_CLEANING],
        Stage::Pages => match &roots.areas {
            Areas { target: Area::First, boundary: None } => vec![STAGE_PAGES],
            Areas { target, boundary: None } => vec![STAGE_PAGES, *target as u8],
            Areas { target, boundary: Some(name) } => {
                [&[STAGE_PAGES, *target as u8, 0], &name[..]].concat()
            }
        },
    };
    batch.put(Space::Meta, APPLIED_KEY, &[&[FORMAT], &epoch.to_le_bytes(), &heights, &stage]);
}

/// Reads the root record. An engine without one has the row layout.
pub(super) fn read_root(base: &dyn KvEngine) -> Result<Roots, EngineError> {
    let stored = match base.get(Space::Meta, APPLIED_KEY) {
        Err(EngineError::BadBlock { reason, .. }) => return Err(EngineError::Corrupt(reason)),
        stored => stored?.unwrap_or_default(),
    };
    let Some(rest) = stored.strip_prefix(&[FORMAT]) else { return Ok(Roots::default()) };
    let invalid = || EngineError::Corrupt("invalid root record".to_owned());
    let (epoch, rest) = rest.split_first_chunk().ok_or_else(invalid)?;
    let (listed, mut rest) = rest.split_at_checked(Space::ALL.len()).ok_or_else(invalid)?;
    let mut heights = [NO_TREE; Space::COUNT];
    heights[..listed.len()].copy_from_slice(listed);
    if let [HAS_ASIDE, height, stage @ ..] = rest {
        (heights[Space::Aside.index()], rest) = (*height, stage);
    }
    let mut areas = Areas::default();
    let stage = match rest {
        [STAGE_CONVERTING, space, key @ ..] => Stage::Converting {
            space: Space::from_byte(*space).ok_or_else(invalid)?,
            key: Bytes::copy_from_slice(key),
        },
        [STAGE_CLEANING] => Stage::Cleaning,
        [STAGE_PAGES] => Stage::Pages,
        [STAGE_PAGES, target @ (0 | 1), boundary @ ..] => {
            areas.target = if *target == 0 { Area::First } else { Area::Second };
            areas.boundary = boundary.get(1..).map(Bytes::copy_from_slice);
            Stage::Pages
        }
        _ => return Err(invalid()),
    };
    let tree =
        |height| (height != NO_TREE).then(|| Tree { height, root: Child::Clean(Arc::default()) });
    let stored = Epoch::from_le_bytes(*epoch);
    Ok(Roots { trees: heights.map(tree), stage, areas, stored, ..Roots::default() })
}

/// Loads the clean nodes of one state of the trees.
#[derive(Clone)]
pub(super) struct Loader<'a> {
    pub shared: &'a Shared,
    /// The last checkpoint that the state includes.
    pub stored: Epoch,
    pub areas: Areas,
    /// A view of the base engine that was opened with the state, and `Shared::through_writes` at that
    /// time. The writer needs none, because no checkpoint changes the records of a clean node in the
    /// current state.
    pub view: Option<(&'a dyn KvView, u64)>,
    pub admission: Admission,
    /// Is called with the name of each node that is about to be loaded, and may load it.
    pub before_load: Option<&'a dyn Fn(&[u8])>,
}

/// The records of a node that are loaded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Records {
    All,
    Page,
}

impl Loader<'_> {
    pub fn node(&self, child: &Child, place: Place<'_>) -> Result<Arc<Node>, EngineError> {
        match child {
            Child::Dirty(node) => Ok(Arc::clone(node)),
            Child::Clean(slot) => self.cached(slot, place, || self.load(place, Records::All)),
        }
    }

    /// The page of `leaf`, which is at `place`.
    pub fn page(&self, leaf: &Node, place: Place<'_>) -> Result<Page, EngineError> {
        let Some(separate) = &leaf.separate else { return Ok(leaf.page.clone()) };
        Ok(self.cached(&separate.slot, place, || self.load(place, Records::Page))?.page.clone())
    }

    /// The stored delta of the clean node at `place`, if it has one that can be read. The caller must
    /// hold the writer lock.
    pub fn delta(&self, place: Place<'_>) -> Option<Page> {
        let key = (place.height == 0).then(|| delta_key(place))?;
        self.page_of(self.shared.base.get(Space::Pages, &key).ok()??).ok()?
    }

    pub fn leaf(&self, child: &Child, place: Place<'_>) -> Result<Leaf, EngineError> {
        let node = self.node(child, place)?;
        Ok(Leaf { page: self.page(&node, place)?, delta: node.delta.clone() })
    }

    /// Looks `key` up below `child`.
    pub fn get(
        &self,
        child: &Child,
        place: Place<'_>,
        key: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        if place.height > 0 {
            let node = self.node(child, place)?;
            let index = node.child_at(key);
            return self.get(&node.children[index], place.child(node.page.key(index)), key);
        }
        let leaf = self.leaf_of(child, place, key)?;
        match leaf.get(key) {
            Some(value) => Ok(value),
            None => Ok(self.page(&leaf, place)?.get(key).flatten()),
        }
    }

    /// Looks ascending `keys` up below `child`, and passes each node only once.
    pub fn get_ascending(
        &self,
        child: &Child,
        place: Place<'_>,
        mut keys: &[&[u8]],
        found: ValueSink<'_>,
    ) -> Result<(), EngineError> {
        if place.height > 0 {
            let node = self.node(child, place)?;
            while let [first, others @ ..] = keys {
                let index = node.child_at(first);
                let end = (index + 1 < node.page.len()).then(|| node.page.key(index + 1));
                let count =
                    others.iter().take_while(|key| end.is_none_or(|end| compare(key, end).is_lt()));
                let (below, rest) = keys.split_at(1 + count.count());
                let place = place.child(node.page.key(index));
                self.get_ascending(&node.children[index], place, below, found)?;
                keys = rest;
            }
            return Ok(());
        }
        let Some(first) = keys.first() else { return Ok(()) };
        let leaf = self.leaf_of(child, place, first)?;
        let (mut in_delta, mut in_page, mut loaded) = (0, 0, None);
        for key in keys {
            if let Some(changed) = leaf.delta.get_next(&mut in_delta, key) {
                found(changed)?;
                continue;
            }
            if loaded.is_none()
                && leaf.separate.as_ref().is_some_and(|page| page.filter.may_contain(key))
            {
                loaded = Some(self.page(&leaf, place)?);
            }
            // A leaf's own page is empty if it has a separate one, so `in_page` stays zero until then.
            found(loaded.as_ref().unwrap_or(&leaf.page).get_next(&mut in_page, key).flatten())?;
        }
        Ok(())
    }

    /// The leaf `child`, in which `key` is about to be looked up.
    pub fn leaf_of(
        &self,
        child: &Child,
        place: Place<'_>,
        key: &[u8],
    ) -> Result<Arc<Node>, EngineError> {
        match child {
            Child::Dirty(node) => Ok(Arc::clone(node)),
            Child::Clean(slot) => self.cached(slot, place, || {
                // A key that is not found is usually about to be inserted, and others will follow.
                let mut leaf = self.load(place, Records::All)?;
                if leaf.delta.search(key).is_err() && leaf.page.search(key).is_err() {
                    self.shared.cache.separate_page(&mut leaf);
                }
                Ok(leaf)
            }),
        }
    }

    fn cached(
        &self,
        slot: &Arc<Slot>,
        place: Place<'_>,
        load: impl FnOnce() -> Result<Node, EngineError>,
    ) -> Result<Arc<Node>, EngineError> {
        if let Some(node) = slot.node() {
            return Ok(node);
        }
        limits::uncharged(|| {
            if let Some(before_load) = self.before_load {
                before_load(place.name);
                if let Some(node) = slot.node() {
                    return Ok(node);
                }
            }
            Ok(self.shared.cache.fill(slot, self.shared.pool.timed(load)?, self.admission))
        })
    }

    /// Tries the current records first. The view has those that a later checkpoint has replaced.
    fn load(&self, place: Place<'_>, records: Records) -> Result<Node, EngineError> {
        super::read_counts::note_load();
        let mut node = self.read(place, records, |key| self.shared.base.get(Space::Pages, key))?;
        if let Some((view, through_writes)) = self.view
            && (node.is_none()
                || self.shared.through_writes.load(Ordering::SeqCst) != through_writes)
        {
            node = self.read(place, records, |key| view.get(Space::Pages, key))?;
        }
        node.ok_or_else(|| EngineError::Corrupt(format!("a page of {:?} is missing", place.space)))
    }

    /// Returns `None` if a later checkpoint has replaced or removed a record of the node.
    ///
    /// A checkpoint removes a delta only after it has replaced or removed the page. The delta is
    /// therefore read first: if it is missing for that reason, the page shows it.
    fn read(
        &self,
        place: Place<'_>,
        records: Records,
        get: impl Fn(&[u8]) -> Result<Option<Bytes>, EngineError>,
    ) -> Result<Option<Node>, EngineError> {
        let has_delta = place.height == 0 && records == Records::All;
        let stored_delta = if has_delta { get(&delta_key(place))? } else { None };
        let delta = match stored_delta {
            Some(record) => self.page_of(record)?,
            None => Some(Page::default()),
        };
        let page = get(&page_key(self.areas.of(place), place))?;
        let page = page.map(|record| self.page_of(record)).transpose()?;
        let Some((page, delta)) = page.flatten().zip(delta) else { return Ok(None) };
        let count = if place.height == 0 { 0 } else { page.len() };
        let children = (0..count).map(|_| Child::Clean(Arc::default())).collect();
        Ok(Some(Node { page, delta, children, ..Node::default() }))
    }

    fn page_of(&self, mut record: Bytes) -> Result<Option<Page>, EngineError> {
        let invalid = || EngineError::Corrupt("invalid page".to_owned());
        let (page, epoch) = record.split_last_chunk().ok_or_else(invalid)?;
        let epoch = Epoch::from_le_bytes(*epoch);
        if epoch & !(IS_COMPRESSED | HAS_COLUMNS) > self.stored {
            return Ok(None);
        }
        match epoch & IS_COMPRESSED {
            0 => record.truncate(page.len()),
            _ => record = decompress(page).ok_or_else(invalid)?,
        }
        let page = match epoch & HAS_COLUMNS {
            0 => Page::decode(record)?,
            _ => columns::decode(&record).ok_or_else(invalid)?,
        };
        if page.is_empty() { Err(invalid()) } else { Ok(Some(page)) }
    }
}
