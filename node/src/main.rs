//! The `quorate` binary, which contains only the allocator and the entry point. All other code is
//! in this package's library. Cargo can start to compile a library, but not a binary, while its
//! dependencies are still being optimized.

use std::ffi::{c_int, c_long};

#[global_allocator]
static ALLOCATOR: limits::CountingAllocator<mimalloc::MiMalloc> =
    limits::CountingAllocator(mimalloc::MiMalloc);

/// Makes the allocator keep freed memory for ten seconds instead of one, unless
/// `MIMALLOC_PURGE_DELAY` says otherwise. A bulk change frees and allocates large buffers all the
/// time, and the kernel has to clear every page that it got back.
#[expect(unsafe_code, reason = "the binding has no safe way to set an option")]
fn delay_purging() {
    const PURGE_DELAY: c_int = 15;
    const DEFAULT_MILLISECONDS: c_long = 1_000;
    // SAFETY: these are the signatures in mimalloc.h. Both functions accept any option number, and
    // no other thread runs yet.
    unsafe extern "C" {
        safe fn mi_option_get(option: c_int) -> c_long;
        safe fn mi_option_set_default(option: c_int, value: c_long);
    }
    if mi_option_get(PURGE_DELAY) == DEFAULT_MILLISECONDS {
        mi_option_set_default(PURGE_DELAY, 10 * DEFAULT_MILLISECONDS);
    }
}

fn main() -> std::process::ExitCode {
    delay_purging();
    node::run()
}
