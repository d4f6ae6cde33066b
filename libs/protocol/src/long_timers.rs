//! The periods of hours and days after which records expire, and the test mode that shortens them.
//!
//! After [`shorten`], a run of minutes reaches the state of a cluster that has run for weeks. All
//! nodes of a cluster need the same divisor, because they expire each other's records.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

static DIVISOR: AtomicU32 = AtomicU32::new(1);

/// Divides every long period of this process by `divisor`. Call it before any period is read.
pub fn shorten(divisor: NonZeroU32) {
    DIVISOR.store(divisor.get(), Ordering::Relaxed);
}

/// The period that is normally `normal`.
pub fn duration(normal: Duration) -> Duration {
    normal / DIVISOR.load(Ordering::Relaxed)
}

/// Like [`duration`], in nanoseconds.
pub fn nanos(normal: u64) -> u64 {
    normal / u64::from(DIVISOR.load(Ordering::Relaxed))
}

/// Like [`duration`], in the microseconds of SQL timestamps.
pub fn microseconds(normal: i64) -> i64 {
    normal / i64::from(DIVISOR.load(Ordering::Relaxed))
}
