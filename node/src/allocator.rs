//! The allocator: mimalloc, and its options.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{c_int, c_long, c_void};
use std::sync::{Mutex, PoisonError};

use mimalloc::MiMalloc;

/// The number of an option in mimalloc.h, and its environment variable.
pub(crate) type Setting = (c_int, &'static str);
pub(crate) const PURGE_DELAY: Setting = (15, "MIMALLOC_PURGE_DELAY");
pub(crate) const ARENA_RESERVE: Setting = (23, "MIMALLOC_ARENA_RESERVE");
pub(crate) const ARENA_PURGE_MULT: Setting = (24, "MIMALLOC_ARENA_PURGE_MULT");
pub(crate) const ARENA_MAX_OBJECT_SIZE: Setting = (45, "MIMALLOC_ARENA_MAX_OBJECT_SIZE");
pub(crate) const ARENA_PURGE_IMMEDIATE_SIZE: Setting = (53, "MIMALLOC_ARENA_PURGE_IMMEDIATE_SIZE");
pub(crate) const REMAP_THRESHOLD: Setting = (55, "MIMALLOC_REMAP_THRESHOLD");
pub(crate) const ANY_OBJECT_KIB: c_long = 2 << 20;

// SAFETY: these are the signatures in mimalloc.h. The functions accept any option number, and store or
// load one word, which the allocator reads when it next needs it.
#[expect(unsafe_code, reason = "the binding has no safe way to set an option")]
unsafe extern "C" {
    safe fn mi_option_set(option: c_int, value: c_long);
    safe fn mi_option_get(option: c_int) -> c_long;
}

// SAFETY: these are the signatures in mimalloc.h.
#[expect(unsafe_code, reason = "the binding only has the slower functions that take an alignment")]
unsafe extern "C" {
    safe fn mi_malloc(size: usize) -> *mut c_void;
    safe fn mi_zalloc(size: usize) -> *mut c_void;
    fn mi_realloc(block: *mut c_void, size: usize) -> *mut c_void;
}

/// Whether every block of mimalloc is aligned enough.
#[inline]
fn is_word_aligned(layout: Layout) -> bool {
    layout.align() <= align_of::<usize>()
}

/// Sets an option, unless its environment variable does.
pub(crate) fn set((number, variable): Setting, value: c_long) {
    if std::env::var_os(variable).is_none() {
        mi_option_set(number, value);
    }
}

/// mimalloc. An object that cannot be mapped on its own, as under `ulimit -d`, takes the free room of
/// the arenas.
pub struct Allocator;

#[inline]
fn or_in_arena(allocate: impl Fn() -> *mut u8) -> *mut u8 {
    let block = allocate();
    if block.is_null() { in_arena(&allocate) } else { block }
}

#[cold]
fn in_arena(allocate: &dyn Fn() -> *mut u8) -> *mut u8 {
    // The option is global, so no other thread may restore it meanwhile. Linux's lock does not allocate.
    static RAISED: Mutex<()> = Mutex::new(());
    let _raised = RAISED.lock().unwrap_or_else(PoisonError::into_inner);
    let (number, _) = ARENA_MAX_OBJECT_SIZE;
    let before = mi_option_get(number);
    mi_option_set(number, ANY_OBJECT_KIB);
    let block = allocate();
    mi_option_set(number, before);
    block
}

// SAFETY: every method passes its arguments to mimalloc and returns its result. It repeats only a call
// that has failed, and so has changed nothing.
#[expect(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        or_in_arena(|| match is_word_aligned(layout) {
            true => mi_malloc(layout.size()).cast(),
            false => unsafe { MiMalloc.alloc(layout) },
        })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        or_in_arena(|| match is_word_aligned(layout) {
            true => mi_zalloc(layout.size()).cast(),
            false => unsafe { MiMalloc.alloc_zeroed(layout) },
        })
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        or_in_arena(|| match is_word_aligned(layout) {
            true => unsafe { mi_realloc(block.cast(), size).cast() },
            false => unsafe { MiMalloc.realloc(block, layout, size) },
        })
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}
