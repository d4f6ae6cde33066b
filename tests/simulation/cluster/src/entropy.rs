//! Replaces the operating system's random numbers with seeded ones.
//!
//! Hash map keys, election jitter and the branch order of `select!` all derive from `getrandom`.
//! The standard library and the `getrandom` crate resolve that C function by its symbol, so a
//! program that defines the symbol controls them. With one thread and one run per process, the seed
//! then determines the whole run.
//!
//! A simulation generates no secrets. Only this package's program and tests link this function; no
//! other program depends on the package.
#![allow(unsafe_code, reason = "the C library's function can only be replaced by a C function")]

use std::sync::atomic::{AtomicU64, Ordering};

use crate::random::Random;

static SEED: AtomicU64 = AtomicU64::new(0);
static CALLS: AtomicU64 = AtomicU64::new(0);

/// Restarts the random numbers from `seed`.
pub fn seed(seed: u64) {
    SEED.store(seed, Ordering::SeqCst);
    CALLS.store(0, Ordering::SeqCst);
}

/// Fills the whole buffer with random bytes.
///
/// # Safety
/// As for the C function: `buffer` must point to `length` writable bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    let call = CALLS.fetch_add(1, Ordering::SeqCst);
    let mut random = Random::new(SEED.load(Ordering::SeqCst).rotate_left(32) ^ call);
    for place in 0..length {
        let byte = (random.word() >> 24) as u8;
        // SAFETY: `place` is below the length that the caller says may be written.
        unsafe { buffer.add(place).write(byte) };
    }
    isize::try_from(length).unwrap_or(isize::MAX)
}
