//! The page cache: the clean nodes that are in memory, evicted with the CLOCK policy.
//!
//! The cache has no index, because a node is found through its parent. An inner node is therefore
//! evicted only after its children, and a leaf only after its [separate page](SeparatePage).
//!
//! The leaves that a long scan loads are on *probation*: they wait in a queue of their own, which holds
//! a fixed share of the cache. In a full cache, most of them are evicted from there unless they were
//! used again. So a scan of a large table leaves most other pages in memory.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use metrics::{Counter, Gauge, counter, gauge};
use parking_lot::{Mutex, RwLock};

use super::filter::KeyFilter;
use super::node::{Child, Deleted, Node, SeparatePage};

/// The queue may have this many entries of freed slots before it is first searched for them.
const FREED_SLOTS: usize = 1 << 10;
/// A leaf without its page is about ten times smaller than a page, and stays for this many passes
/// of the clock without being used.
const SMALL_LEAF_LAPS: u8 = 10;

/// The leaves on probation take at most the cache's capacity divided by this.
const PROBATION_DIVISOR: usize = 4;
/// One unused leaf in this many passes its probation, so that a table that is scanned again and again
/// gradually replaces pages that nothing uses.
const LEAVES_PER_PASSED: usize = 16;
/// The cache counts as full if less than its capacity divided by this is free.
const FULL_DIVISOR: usize = 32;
/// Copies of [live rows](super::live_rows) take at most the cache's capacity divided by this.
const COPIES_DIVISOR: usize = 8;

/// The queue that a loaded node enters.
#[derive(Clone, Copy)]
pub(super) enum Admission {
    Clock,
    Probation,
}

/// The slots that hold a node. In each queue, the next candidate for eviction is first.
#[derive(Default)]
struct Queues {
    clock: VecDeque<Weak<Slot>>,
    /// Each slot with the size of its node.
    probation: VecDeque<(Weak<Slot>, usize)>,
    probation_bytes: usize,
    /// The number of leaves that have ended their probation unused in a full cache.
    unused_leaves: usize,
}

impl Queues {
    fn end_probation(&mut self) -> Option<Weak<Slot>> {
        let (slot, bytes) = self.probation.pop_front()?;
        self.probation_bytes -= bytes;
        Some(slot)
    }
}

/// The place of one clean node in memory. The node's contents never change.
#[derive(Default)]
pub(super) struct Slot {
    cached: RwLock<Option<Cached>>,
    is_used: AtomicBool,
    /// The passes of the clock since the node was last used.
    idle_laps: AtomicU8,
    pub deleted: Deleted,
}

impl Slot {
    pub fn node(&self) -> Option<Arc<Node>> {
        self.with_node(Arc::clone)
    }

    /// Calls `read` if the node is in memory.
    #[inline]
    pub fn with_node<T>(&self, read: impl FnOnce(&Arc<Node>) -> T) -> Option<T> {
        let cached = self.cached.read();
        let node = &cached.as_ref()?.node;
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
        }
        Some(read(node))
    }

    /// Whether the node must stay although it has not been used for a pass of the clock.
    ///
    /// An inner node stays while a reader is passing it, or it has a child in memory. Unless nothing
    /// else can be evicted, it also stays while only it knows that one of its children has no live
    /// rows.
    fn is_needed(&self, is_last_resort: bool) -> bool {
        let keeps_deleted = !is_last_resort && self.deleted.since().is_none();
        let is_in_memory = |child: &Child| match child {
            Child::Clean(slot) if keeps_deleted && slot.deleted.since().is_some() => true,
            Child::Clean(slot) => slot.cached.read().is_some(),
            Child::Dirty(_) => true,
        };
        self.cached.read().as_ref().is_some_and(|Cached { node, .. }| match &node.separate {
            Some(_) if is_last_resort => false,
            Some(page) => {
                page.slot.cached.read().is_some()
                    || self.idle_laps.fetch_add(1, Ordering::Relaxed) < SMALL_LEAF_LAPS
            }
            None if node.children.is_empty() => false,
            None => Arc::strong_count(node) > 1 || node.children.iter().any(is_in_memory),
        })
    }
}

/// A node that counts towards the cache's size until it is dropped.
struct Cached {
    node: Arc<Node>,
    usage: Arc<Usage>,
}

impl Drop for Cached {
    fn drop(&mut self) {
        self.usage.bytes.fetch_sub(self.node.memory_bytes(), Ordering::Relaxed);
        self.usage.nodes.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Default)]
struct Usage {
    bytes: AtomicUsize,
    nodes: AtomicUsize,
    copied_bytes: AtomicUsize,
}

/// The memory of a copy of live rows. It counts towards the cache's size until it is dropped.
pub(super) struct Charge {
    bytes: usize,
    usage: Arc<Usage>,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.usage.copied_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

pub(super) struct Cache {
    capacity: usize,
    usage: Arc<Usage>,
    /// The memory of dirty nodes, which also counts towards the capacity.
    dirty_bytes: AtomicUsize,
    queues: Mutex<Queues>,
    bytes: Gauge,
    loaded: Counter,
    evicted: Counter,
}

impl Cache {
    pub fn new(capacity: usize) -> Cache {
        Cache {
            capacity,
            usage: Arc::default(),
            dirty_bytes: AtomicUsize::new(0),
            queues: Mutex::default(),
            bytes: gauge!("quorate_storage_row_cache_bytes"),
            loaded: counter!("quorate_storage_row_cache_spans_total"),
            evicted: counter!("quorate_storage_row_cache_dropped_total"),
        }
    }

    fn cached(&self, node: Arc<Node>) -> Cached {
        self.usage.bytes.fetch_add(node.memory_bytes(), Ordering::Relaxed);
        self.usage.nodes.fetch_add(1, Ordering::Relaxed);
        Cached { node, usage: Arc::clone(&self.usage) }
    }

    /// Puts a node that was just loaded into `slot`. If another thread has filled the slot
    /// meanwhile, returns that thread's node instead.
    pub fn fill(&self, slot: &Arc<Slot>, node: Node, admission: Admission) -> Arc<Node> {
        let mut cached = slot.cached.write();
        if let Some(cached) = &*cached {
            return Arc::clone(&cached.node);
        }
        let node = Arc::new(node);
        *cached = Some(self.cached(Arc::clone(&node)));
        drop(cached);
        self.loaded.increment(1);
        match admission {
            Admission::Clock => self.admit([Arc::downgrade(slot)]),
            Admission::Probation => self.admit_on_probation(slot, node.memory_bytes()),
        }
        node
    }

    /// Makes a slot for a node that a checkpoint has stored. The caller must [`Cache::admit`] it.
    pub fn slot_of(&self, node: Arc<Node>) -> Arc<Slot> {
        let deleted = node.deleted.clone();
        let cached = RwLock::new(Some(self.cached(node)));
        Arc::new(Slot { cached, deleted, ..Slot::default() })
    }

    /// Moves the page of `leaf`, which the base engine must hold, to a slot of its own.
    pub fn separate_page(&self, leaf: &mut Node) {
        let page = std::mem::take(&mut leaf.page);
        let (filter, entries) = (KeyFilter::of(&page), page.len());
        let slot = self.slot_of(Arc::new(Node { page, ..Node::default() }));
        self.admit([Arc::downgrade(&slot)]);
        leaf.separate = Some(Arc::new(SeparatePage { slot, filter, entries }));
    }

    pub fn set_dirty_bytes(&self, bytes: usize) {
        self.dirty_bytes.store(bytes, Ordering::Relaxed);
    }

    /// `None` if the copies would exceed their share of the cache.
    pub fn charge_copy(&self, bytes: usize) -> Option<Charge> {
        let before = self.usage.copied_bytes.fetch_add(bytes, Ordering::Relaxed);
        let charge = Charge { bytes, usage: Arc::clone(&self.usage) };
        (before + bytes <= self.capacity / COPIES_DIVISOR).then_some(charge)
    }

    pub fn used_bytes(&self) -> usize {
        let all = [&self.usage.bytes, &self.usage.copied_bytes, &self.dirty_bytes];
        all.iter().map(|bytes| bytes.load(Ordering::Relaxed)).sum()
    }

    /// Makes `slots` candidates for eviction, and evicts nodes until the cache fits its capacity.
    pub fn admit(&self, slots: impl IntoIterator<Item = Weak<Slot>>) {
        let mut queues = self.queues.lock();
        // Without this, the leaves of the last scan would keep their share of the cache forever.
        if let Some(oldest) = queues.end_probation() {
            queues.clock.push_front(oldest);
        }
        queues.clock.extend(slots);
        self.make_room(&mut queues);
    }

    fn admit_on_probation(&self, slot: &Arc<Slot>, bytes: usize) {
        let mut queues = self.queues.lock();
        queues.probation.push_back((Arc::downgrade(slot), bytes));
        queues.probation_bytes += bytes;
        while queues.probation_bytes > self.capacity / PROBATION_DIVISOR
            && let Some(oldest) = queues.end_probation()
        {
            let is_unused =
                oldest.upgrade().is_some_and(|slot| !slot.is_used.load(Ordering::Relaxed));
            let free_bytes = self.capacity.saturating_sub(self.used_bytes());
            let is_surplus = is_unused && free_bytes < self.capacity / FULL_DIVISOR;
            queues.unused_leaves += usize::from(is_surplus);
            match is_surplus && !queues.unused_leaves.is_multiple_of(LEAVES_PER_PASSED) {
                true => queues.clock.push_front(oldest),
                false => queues.clock.push_back(oldest),
            }
        }
        self.make_room(&mut queues);
    }

    /// Evicts nodes until the cache fits its capacity.
    fn make_room(&self, queues: &mut Queues) {
        if queues.clock.len() > 2 * self.usage.nodes.load(Ordering::Relaxed) + FREED_SLOTS {
            queues.clock.retain(|slot| slot.strong_count() > 0);
        }
        self.evict(&mut queues.clock);
        if self.used_bytes() > self.capacity && !queues.probation.is_empty() {
            while let Some(slot) = queues.end_probation() {
                queues.clock.push_front(slot);
            }
            self.evict(&mut queues.clock);
        }
        self.bytes.set(self.used_bytes() as f64);
    }

    fn evict(&self, queue: &mut VecDeque<Weak<Slot>>) {
        let lap = queue.len();
        for step in 0..3 * lap {
            if self.used_bytes() <= self.capacity {
                break;
            }
            let Some(first) = queue.pop_front() else { break };
            let Some(slot) = first.upgrade() else { continue };
            if slot.is_used.swap(false, Ordering::Relaxed) {
                slot.idle_laps.store(0, Ordering::Relaxed);
                queue.push_back(first);
            } else if slot.is_needed(step >= 2 * lap) {
                queue.push_back(first);
            } else {
                let evicted = slot.cached.write().take();
                drop(evicted);
                slot.idle_laps.store(0, Ordering::Relaxed);
                self.evicted.increment(1);
            }
        }
    }
}
