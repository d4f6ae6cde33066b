//! Keeps the stacks of threads that run statements out of `ulimit -d`.
//!
//! Linux counts all [`limits::STACK_BYTES`] of a thread's stack as data, although few of its pages are
//! ever touched. A dozen threads would leave the heap less than its budget, and a failed allocation
//! ends the process. A mapping with `MAP_GROWSDOWN` counts as stack instead, like that of the main thread.

/// Maps the unused part of a new thread's stack again, as stack, if the process has a data limit.
#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64")))]
#[expect(unsafe_code, reason = "a thread cannot be given a stack through the standard library")]
pub fn exclude_from_data_limit() {
    use std::ffi::{c_int, c_void};

    use rustix::process::{Resource, getrlimit};

    /// Left alone at both ends, for the guard and for the frames in use. A multiple of every page size.
    const MARGIN_BYTES: usize = 128 << 10;
    const READ_WRITE: c_int = 0x1 | 0x2;
    const PRIVATE_FIXED_ANONYMOUS_STACK: c_int = 0x2 | 0x10 | 0x20 | 0x2_0000;
    const GROWSDOWN: c_int = 0x100;
    /// Room for a `pthread_attr_t`, which has at most 64 bytes.
    type Attributes = [u64; 16];
    unsafe extern "C" {
        fn pthread_self() -> usize;
        fn pthread_getattr_np(thread: usize, attributes: *mut Attributes) -> c_int;
        fn pthread_attr_getstack(
            attributes: *const Attributes,
            lowest: *mut *mut c_void,
            bytes: *mut usize,
        ) -> c_int;
        fn pthread_attr_destroy(attributes: *mut Attributes) -> c_int;
        fn mmap(
            at: *mut c_void,
            bytes: usize,
            access: c_int,
            flags: c_int,
            file: c_int,
            offset: i64,
        ) -> *mut c_void;
    }

    if getrlimit(Resource::Data).current.is_none() {
        return;
    }
    let (mut attributes, mut lowest, mut bytes) =
        (Attributes::default(), std::ptr::null_mut::<c_void>(), 0_usize);
    // SAFETY: the pointers are to locals, and the attributes are used only once they are initialized.
    unsafe {
        if pthread_getattr_np(pthread_self(), &raw mut attributes) == 0 {
            pthread_attr_getstack(&raw const attributes, &raw mut lowest, &raw mut bytes);
            pthread_attr_destroy(&raw mut attributes);
        }
    }
    let unused = (&raw const attributes).addr().saturating_sub(lowest.addr());
    if !(4 * MARGIN_BYTES..bytes).contains(&unused) {
        return;
    }
    let start = lowest.map_addr(|at| (at + 1).next_multiple_of(MARGIN_BYTES));
    let length = (unused / MARGIN_BYTES - 2) * MARGIN_BYTES;
    // SAFETY: the range is in this thread's stack, at least `MARGIN_BYTES` below every frame in use. The
    // new mapping cannot grow, because the pages below it stay mapped.
    let map = |flags| unsafe { mmap(start, length, READ_WRITE, flags, -1, 0) == start };
    // A failed call may have left a hole in the stack, so the thread must not run statements.
    let is_mapped =
        map(PRIVATE_FIXED_ANONYMOUS_STACK | GROWSDOWN) || map(PRIVATE_FIXED_ANONYMOUS_STACK);
    assert!(is_mapped, "could not map the stack of a thread");
}

#[cfg(not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))))]
pub fn exclude_from_data_limit() {}
