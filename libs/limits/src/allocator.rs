//! Counts live heap bytes, both per thread and per process. Also counts how many allocations the
//! process has made.
//!
//! An allocation updates only thread-local counters. A thread updates the process-wide totals when
//! its counters have changed by [`BATCH_BYTES`] or [`BATCH_ALLOCATIONS`], and when it exits.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::atomic::{AtomicIsize, AtomicU64, Ordering};

const BATCH_BYTES: usize = 64 << 10;
const BATCH_ALLOCATIONS: u64 = 1024;

static HEAP_BYTES: AtomicIsize = AtomicIsize::new(0);
static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);

struct Counter {
    published: Cell<isize>,
    pending: Cell<isize>,
    /// When the absolute value of `pending` exceeds this limit, the thread adds `pending` to the
    /// process-wide total. The limit is zero before [`FlushOnExit`] is registered and after it has
    /// run, so that no bytes go uncounted when the thread exits.
    batch: Cell<usize>,
    /// The allocations that the thread has not yet added to the process-wide total.
    allocations: Cell<u64>,
}

struct FlushOnExit;

thread_local! {
    static COUNTER: Counter = const {
        Counter { published: Cell::new(0), pending: Cell::new(0), batch: Cell::new(0), allocations: Cell::new(0) }
    };
    static FLUSH_ON_EXIT: FlushOnExit = const { FlushOnExit };
}

impl Drop for FlushOnExit {
    fn drop(&mut self) {
        COUNTER.with(Counter::publish);
    }
}

impl Counter {
    #[cold]
    fn publish(&self) {
        let pending = self.pending.take();
        self.published.set(self.published.get().wrapping_add(pending));
        HEAP_BYTES.fetch_add(pending, Ordering::Relaxed);
        self.publish_allocations();
        self.batch.set(FLUSH_ON_EXIT.try_with(|_| BATCH_BYTES).unwrap_or(0));
        if pending > 0 {
            crate::checks::request_slow_path();
        }
    }

    #[cold]
    fn publish_allocations(&self) {
        let allocations = self.allocations.take();
        if allocations > 0 {
            ALLOCATIONS.fetch_add(allocations, Ordering::Relaxed);
        }
    }

    #[inline]
    fn add_bytes(&self, bytes: isize) {
        let pending = self.pending.get().wrapping_add(bytes);
        self.pending.set(pending);
        if pending.unsigned_abs() > self.batch.get() {
            self.publish();
        }
    }
}

// Adds `bytes` to this thread's count of allocated memory.
//
// This function is not inlined in debug builds. This crate is always optimized, but a copy inlined
// into an unoptimized caller would not be.
#[cfg_attr(debug_assertions, inline(never))]
#[cfg_attr(not(debug_assertions), inline)]
fn count(bytes: isize) {
    COUNTER.with(|counter| counter.add_bytes(bytes));
}

// Counts one allocation of `bytes` on this thread. This crate is optimized even in debug builds.
// Those builds do not inline this function, because a copy inlined into an unoptimized caller would
// not be optimized.
#[cfg_attr(debug_assertions, inline(never))]
#[cfg_attr(not(debug_assertions), inline)]
fn count_allocation(bytes: isize) {
    COUNTER.with(|counter| {
        let allocations = counter.allocations.get().wrapping_add(1);
        counter.allocations.set(allocations);
        if allocations >= BATCH_ALLOCATIONS {
            counter.publish_allocations();
        }
        counter.add_bytes(bytes);
    });
}

/// Bytes allocated minus bytes freed by this thread. Only differences are meaningful.
#[inline]
pub(crate) fn thread_bytes() -> isize {
    COUNTER.with(|counter| counter.published.get().wrapping_add(counter.pending.get()))
}

/// Live heap bytes of this process; zero unless [`CountingAllocator`] is the global allocator.
pub fn heap_bytes() -> usize {
    usize::try_from(HEAP_BYTES.load(Ordering::Relaxed)).unwrap_or(0)
}

/// The number of allocations and reallocations of this process; zero unless [`CountingAllocator`]
/// is the global allocator. Threads add to the total in batches, so it can be short by fewer than
/// 1,024 allocations per running thread.
pub fn allocations() -> u64 {
    ALLOCATIONS.load(Ordering::Relaxed)
}

/// Adds memory that did not come from the allocator to the count of heap bytes. Dropping this guard
/// subtracts it again.
pub(crate) struct Mapped(isize);

impl Mapped {
    pub(crate) fn new(bytes: usize) -> Mapped {
        count(bytes as isize);
        Mapped(bytes as isize)
    }
}

impl Drop for Mapped {
    fn drop(&mut self) {
        count(-self.0);
    }
}

/// Wraps an allocator and counts what it hands out. It never refuses a request.
pub struct CountingAllocator<A>(pub A);

// SAFETY: every method passes its arguments to the inner allocator and returns its result
// unchanged. Counting neither unwinds nor uses the global allocator.
#[expect(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]
unsafe impl<A: GlobalAlloc> GlobalAlloc for CountingAllocator<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        counted(unsafe { self.0.alloc(layout) }, layout.size() as isize)
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        counted(unsafe { self.0.alloc_zeroed(layout) }, layout.size() as isize)
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let growth = size as isize - layout.size() as isize;
        counted(unsafe { self.0.realloc(block, layout, size) }, growth)
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(-(layout.size() as isize));
        unsafe { self.0.dealloc(block, layout) }
    }
}

#[inline]
fn counted(block: *mut u8, bytes: isize) -> *mut u8 {
    if !block.is_null() {
        count_allocation(bytes);
    }
    block
}
