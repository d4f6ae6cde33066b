//! Overlaps the page loads of an operation on many ascending keys.
//!
//! Nothing happens until the operation misses the cache. It then finds the nodes that its next keys lack,
//! and loads them together, one level of the tree at a time. These loads only fill the cache: the
//! operation repeats one that has failed or was evicted.
//!
//! A statement that will read its keys one by one can [announce](load_pages) them.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use protocol::storage::{ExpectedRead, ExpectedReads};

use super::node::{Child, Node, Place};
use super::page::{Entry, entry_bytes};
use super::read_counts::counted;
use super::view::Snapshot;
use super::{PageOptions, PagedEngine};
use crate::engine::{EngineError, Space};

/// The most nodes that are loaded together. They also take at most the cache's size divided by
/// [`CACHE_DIVISOR`].
const LOADS_MAX: usize = 128;
const CACHE_DIVISOR: usize = 16;
/// The most leaves that are examined after one miss.
const EXAMINED_MAX: usize = 1_024;

/// What an operation does with a key.
pub(super) trait Access: Sized {
    fn key(&self) -> &[u8];

    /// Whether `all` need the separate page of their leaf.
    fn need_page(all: &[Self], leaf: &Node, options: &PageOptions) -> bool;
}

/// A look-up.
impl Access for &[u8] {
    fn key(&self) -> &[u8] {
        self
    }

    fn need_page(all: &[Self], leaf: &Node, _: &PageOptions) -> bool {
        let may_have =
            |key| leaf.separate.as_ref().is_some_and(|page| page.filter.may_contain(key));
        all.iter().any(|key| may_have(*key) && leaf.delta.search(key).is_err())
    }
}

/// A write.
impl Access for Entry<'_> {
    fn key(&self) -> &[u8] {
        self.0
    }

    fn need_page(all: &[Self], leaf: &Node, options: &PageOptions) -> bool {
        leaf.delta.bytes().len() + all.iter().map(entry_bytes).sum::<usize>() > options.delta_bytes
            || 2 * (leaf.delta.len() + all.len()) >= leaf.page_entries()
    }
}

impl Access for ExpectedRead {
    fn key(&self) -> &[u8] {
        &self.key
    }

    fn need_page(all: &[Self], leaf: &Node, options: &PageOptions) -> bool {
        all.iter().any(|read| read.is_scan || <&[u8]>::need_page(&[read.key()], leaf, options))
    }
}

/// A node that is not in memory, or a leaf without its page.
struct Missing {
    child: Child,
    height: u8,
    name: Bytes,
    /// The first key that needs it.
    key: Vec<u8>,
}

impl Missing {
    fn load(&self, snapshot: &Snapshot, space: Space) -> Result<(), EngineError> {
        let (loader, place) =
            (snapshot.loader(), Place { space, height: self.height, name: &self.name });
        counted(space, &self.key, 0, || match self.height {
            0 => loader.page(&*loader.leaf_of(&self.child, place, &self.key)?, place).map(drop),
            _ => loader.node(&self.child, place).map(drop),
        })
    }
}

/// A search for the next missing nodes.
struct Search<'a> {
    options: &'a PageOptions,
    missing: Vec<Missing>,
    loads_max: usize,
    examined: usize,
    /// The number of accesses whose nodes were examined.
    passed: usize,
}

impl Search<'_> {
    /// `has_one_entry` marks a leaf that may hold a row of any size. Those are not loaded together.
    fn below<A: Access>(
        &mut self,
        child: &Child,
        (height, name, has_one_entry): (u8, Bytes, bool),
        mut all: &[A],
    ) {
        let node = child.in_memory();
        if let Some(node) = node.as_ref().filter(|_| height > 0) {
            while let Some(first) = all.first()
                && self.missing.len() < self.loads_max
                && self.examined < EXAMINED_MAX
            {
                let index = node.child_at(first.key());
                let end = (index + 1 < node.page.len()).then(|| node.page.key(index + 1));
                let count = all.partition_point(|one| end.is_none_or(|end| one.key() < end));
                let has_one_entry = node.page.entry(index).1 == Some(&1_u32.to_le_bytes()[..]);
                let place = (height - 1, node.page.shared_key(index), height == 1 && has_one_entry);
                self.below(&node.children[index], place, &all[..count]);
                all = &all[count..];
            }
            return;
        }
        let lacks_page = |leaf: Arc<Node>| {
            leaf.separate.as_ref().is_some_and(|page| page.slot.node().is_none())
                && A::need_page(all, &leaf, self.options)
        };
        if !has_one_entry && node.is_none_or(lacks_page) {
            let (child, key) = (child.clone(), all[0].key().to_vec());
            self.missing.push(Missing { child, height, name, key });
        }
        (self.examined, self.passed) = (self.examined + 1, self.passed + all.len());
    }
}

/// The state of one operation.
pub(super) struct ReadAhead<'a, A> {
    engine: &'a PagedEngine,
    space: Space,
    accesses: &'a [A],
    /// The number of accesses whose nodes were loaded once.
    covered: Cell<usize>,
}

impl<'a, A: Access> ReadAhead<'a, A> {
    /// The keys of `accesses` must ascend.
    pub fn new(engine: &'a PagedEngine, space: Space, accesses: &'a [A]) -> ReadAhead<'a, A> {
        ReadAhead { engine, space, accesses, covered: Cell::new(0) }
    }

    /// The operation is about to load the node with this name.
    pub fn before_load(&self, name: &[u8]) {
        let (pool, options, space) = (&self.engine.shared.pool, &self.engine.options, self.space);
        if !pool.is_useful() {
            return;
        }
        let start = self.accesses.partition_point(|one| one.key() < name);
        if start < self.covered.get() || start + 1 >= self.accesses.len() {
            return;
        }
        let snapshot = Arc::new(self.engine.snapshot());
        let Some(tree) = &snapshot.roots.trees[space.index()] else { return };
        let loads_max =
            (options.cache_bytes / options.page_bytes / CACHE_DIVISOR).clamp(2, LOADS_MAX);
        for _ in 0..=tree.height {
            let (missing, examined, passed) = Default::default();
            let mut search = Search { options, missing, loads_max, examined, passed };
            search.below(&tree.root, (tree.height, Bytes::new(), false), &self.accesses[start..]);
            self.covered.set(start + search.passed);
            let (missing, snapshot) = (search.missing, Arc::clone(&snapshot));
            let is_last = missing.iter().all(|node| node.height == 0);
            pool.run(missing.len(), move |index| drop(missing[index].load(&snapshot, space)));
            if is_last {
                break;
            }
        }
    }
}

/// Loads the pages of `reads` in `Latest`, up to half of the cache.
pub(super) fn load_pages(engine: &PagedEngine, reads: ExpectedReads<'_>) {
    if !engine.shared.pool.expects_loads() {
        return;
    }
    let mut reads = reads();
    reads
        .sort_unstable_by(|one, other| (&one.key, !one.is_scan).cmp(&(&other.key, !other.is_scan)));
    reads.dedup_by(|one, earlier| one.key == earlier.key);
    let ahead = ReadAhead::new(engine, Space::Latest, &reads);
    for _ in 0..CACHE_DIVISOR / 2 {
        let Some(next) = reads.get(ahead.covered.get()) else { break };
        limits::uncharged(|| ahead.before_load(&next.key));
    }
}
