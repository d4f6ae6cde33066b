//! The nodes of a page tree in memory.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use protocol::Timestamp;

use super::cache::Slot;
use super::filter::KeyFilter;
use super::live_rows::LiveRows;
use super::page::{Entry, Page, merge};
use crate::engine::{KeyRange, Space};

/// The number of a checkpoint. A change belongs to the epoch of the checkpoint that will store it.
pub(super) type Epoch = u64;

/// The memory that a node takes in addition to its pages, and that each of its children takes while
/// the child is not loaded.
const NODE_BYTES: usize = 256;
const CHILD_BYTES: usize = 112;
/// The memory of a [`SeparatePage`] and its empty slot, apart from the filter's bits.
const SEPARATE_PAGE_BYTES: usize = 160;

/// A leaf or an inner node.
#[derive(Clone, Default)]
pub(super) struct Node {
    /// In a leaf, the pairs. In an inner node, the name of each child; the value is the number of
    /// entries that the child's page had when the child was created or split.
    pub page: Page,
    /// If set, this is the leaf's page, and `page` is empty.
    pub separate: Option<Arc<SeparatePage>>,
    /// In a leaf, the changes since `page` was packed.
    pub delta: Page,
    pub children: Vec<Child>,
    /// The epoch of the last change in this node or below it.
    pub changed: Epoch,
    /// The epoch in which `page` was packed; zero if it was loaded.
    pub packed: Epoch,
    /// Whether the base engine may hold a delta under this leaf's name.
    pub may_have_stored_delta: bool,
    pub deleted: Deleted,
}

/// The stored page of a leaf that receives new keys. The cache can evict the page while the leaf
/// stays in memory, even if the leaf is dirty. Inserting a key then needs only the filter and the delta.
pub(super) struct SeparatePage {
    /// Holds a node that has only the page.
    pub slot: Arc<Slot>,
    pub filter: KeyFilter,
    pub entries: usize,
}

/// The page and the delta of a leaf, both in memory.
pub(super) struct Leaf {
    pub page: Page,
    pub delta: Page,
}

impl Leaf {
    /// The pairs of the leaf, with its delta applied.
    pub fn pairs(&self) -> impl Iterator<Item = Entry<'_>> {
        merge(self.page.entries(), self.delta.entries()).filter(|(_, value)| value.is_some())
    }
}

impl Node {
    /// The node's memory. A separate page counts for itself.
    pub fn memory_bytes(&self) -> usize {
        let pages = self.page.bytes().len() + self.delta.bytes().len();
        let filter = self.separate.as_ref().map(|page| page.filter.memory_bytes());
        let separate = filter.map_or(0, |bytes| SEPARATE_PAGE_BYTES + bytes);
        NODE_BYTES + pages + separate + self.children.len() * CHILD_BYTES
    }

    /// The number of entries in the node's page.
    pub fn page_entries(&self) -> usize {
        self.separate.as_ref().map_or(self.page.len(), |page| page.entries)
    }

    /// The index of the child whose range contains `key`. The first child also covers the keys below
    /// its name.
    pub fn child_at(&self, key: &[u8]) -> usize {
        self.page.search(key).unwrap_or_else(|after| after.saturating_sub(1))
    }

    /// The range of the child `index`, if this node has the range `own`.
    pub fn range_of(&self, index: usize, own: &KeyRange) -> KeyRange {
        let start = if index == 0 { own.start.clone() } else { self.page.shared_key(index) };
        let next = (index + 1 < self.page.len()).then(|| self.page.shared_key(index + 1));
        KeyRange { space: own.space, start, end: next.or_else(|| own.end.clone()) }
    }

    /// The value of `key` in a leaf. Returns `None` if the page would have to be loaded.
    #[inline]
    pub fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.delta.get(key).or_else(|| match &self.separate {
            None => Some(self.page.get(key).flatten()),
            Some(page) if !page.filter.may_contain(key) => Some(None),
            Some(page) => page.slot.with_node(|node| node.page.get(key).flatten()),
        })
    }

    /// The number of pairs in a leaf; an estimate if its page is separate.
    pub fn pair_count(&self) -> usize {
        match &self.separate {
            Some(page) => page.entries,
            None => Leaf { page: self.page.clone(), delta: self.delta.clone() }.pairs().count(),
        }
    }
}

/// A reference to a node.
#[derive(Clone)]
pub(super) enum Child {
    /// The node equals its records in the base engine, so the cache may evict it.
    Clean(Arc<Slot>),
    /// The node, or one below it, has changes that no checkpoint has stored.
    Dirty(Arc<Node>),
}

impl Child {
    /// The node, unless it must be loaded.
    pub fn in_memory(&self) -> Option<Arc<Node>> {
        match self {
            Child::Clean(slot) => slot.node(),
            Child::Dirty(node) => Some(Arc::clone(node)),
        }
    }

    /// Calls `read` with the leaf whose range contains `key`, unless a node would have to be loaded.
    #[inline]
    pub fn with_leaf<T>(&self, key: &[u8], read: &impl Fn(&Node) -> Option<T>) -> Option<T> {
        let below = |node: &Arc<Node>| match node.children.is_empty() {
            true => read(node),
            false => node.children[node.child_at(key)].with_leaf(key, read),
        };
        match self {
            Child::Clean(slot) => slot.with_node(below)?,
            Child::Dirty(node) => below(node),
        }
    }

    pub fn deleted(&self) -> &Deleted {
        match self {
            Child::Clean(slot) => &slot.deleted,
            Child::Dirty(node) => &node.deleted,
        }
    }
}

/// Identifies a node, and so its records in the base engine.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    pub space: Space,
    /// Zero for a leaf.
    pub height: u8,
    /// A key within the node's range, so no two nodes of one height have the same name. The name of
    /// a root is empty.
    pub name: &'a [u8],
}

impl Place<'_> {
    pub fn child<'b>(&self, name: &'b [u8]) -> Place<'b> {
        Place { space: self.space, height: self.height - 1, name }
    }
}

/// The tree of one key space that has at least one pair.
#[derive(Clone)]
pub(super) struct Tree {
    pub height: u8,
    pub root: Child,
}

impl Tree {
    pub fn place(&self, space: Space) -> Place<'static> {
        Place { space, height: self.height, name: &[] }
    }
}

/// Whether all rows below a node of `Latest` are deleted, and since when. Scans compute this, and
/// later scans then skip the node without loading it. If a few rows are left, it may have their
/// [copy](super::live_rows).
#[derive(Default)]
pub(super) struct Deleted {
    since: AtomicU64,
    live_rows: OnceLock<Option<Arc<LiveRows>>>,
}

impl Deleted {
    const UNKNOWN: u64 = 0;

    pub fn is_known(&self) -> bool {
        self.since.load(Ordering::Relaxed) != Deleted::UNKNOWN
    }

    /// The timestamp of the last deletion, if all rows are known to be deleted.
    pub fn since(&self) -> Option<Timestamp> {
        Some(Timestamp(self.since.load(Ordering::Relaxed)))
            .filter(|since| since.0 != Deleted::UNKNOWN && *since != Timestamp::MAX)
    }

    /// Records the timestamp of the last deletion, or with `None` that a row exists.
    pub fn set(&self, since: Option<Timestamp>) {
        self.since.store(since.unwrap_or(Timestamp::MAX).0, Ordering::Relaxed);
    }

    pub fn live_rows(&self) -> Option<&LiveRows> {
        self.live_rows.get()?.as_deref()
    }

    /// Keeps the result of `copy`, if this is the first call. Its memory belongs to the cache.
    pub fn copy_once(&self, copy: impl FnOnce() -> Option<LiveRows>) {
        self.live_rows.get_or_init(|| limits::uncharged(|| copy().map(Arc::new)));
    }
}

impl Clone for Deleted {
    fn clone(&self) -> Deleted {
        let since = AtomicU64::new(self.since.load(Ordering::Relaxed));
        Deleted { since, live_rows: self.live_rows.clone() }
    }
}
