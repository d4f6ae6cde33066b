//! Sizes and times at which the server switches strategy, and the test mode that makes them tiny.
//!
//! A [`Threshold`] says when to spill, to write a bulk load's rows before its COMMIT, to end a
//! batch or to evict. No query result may depend on its value, so a limit that causes an error is
//! not a threshold. After [`make_tiny`], each threshold has a small value that the seed determines,
//! and ordinary tests with a few rows take the code paths of large data.

use std::num::NonZeroU64;
use std::ops::RangeInclusive;
use std::panic::Location;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::splitmix::mix;

/// The seed from which each threshold's very small test value is derived; zero if thresholds have
/// their normal values.
static SEED: AtomicU64 = AtomicU64::new(0);

/// Controls how fast a threshold grows during a long operation in test mode. The threshold is at
/// least `done / GROWTH_DIVISOR`, where `done` is the number of rows or other units handled so far.
/// The threshold never exceeds its normal value. See [`Threshold::after`].
const GROWTH_DIVISOR: usize = 8;

/// Turns on the test mode in which every threshold has a very small value. It applies to the whole
/// process, and must be called before any threshold is read.
pub fn make_tiny(seed: NonZeroU64) {
    SEED.store(seed.get(), Ordering::Relaxed);
}

/// Lets a limit grow during a long operation in test mode (see [`make_tiny`]). `capped` is the
/// limit, as returned by [`Threshold::cap`]. `done` is the number of rows or other units handled so
/// far. The result grows with `done`, as in [`Threshold::after`]. Outside test mode, returns
/// `capped` unchanged.
pub fn grown(capped: usize, done: usize) -> usize {
    match SEED.load(Ordering::Relaxed) {
        0 => capped,
        _ => capped.max(done / GROWTH_DIVISOR),
    }
}

/// A limit at which the server changes how it does something, for example by spilling to disk. It
/// is a count, a size in bytes, or a time in milliseconds. Tests can make all such limits very
/// small.
#[derive(Clone, Copy, Debug)]
pub struct Threshold {
    normal: usize,
    least: usize,
    most: usize,
    /// Mixed into the seed, so that each threshold gets an independent random value in test mode.
    salt: u64,
}

impl Threshold {
    /// Creates a threshold whose value is `normal`. In the test mode that makes all thresholds very
    /// small, its value is taken from `tiny` instead.
    #[track_caller]
    pub const fn new(normal: usize, tiny: RangeInclusive<usize>) -> Threshold {
        let (least, most) = (*tiny.start(), *tiny.end());
        assert!(0 < least && least <= most && most <= normal);
        let mut salt = mix(mix(normal as u64) ^ most as u64);
        let mut file = Location::caller().file().as_bytes();
        while let [byte, rest @ ..] = file {
            (salt, file) = (mix(salt ^ *byte as u64), rest);
        }
        Threshold { normal, least, most, salt }
    }

    /// Creates a threshold whose value is `usize::MAX` in production, and a small value from `tiny`
    /// in test mode. Use it with [`Threshold::cap`] to shrink a configured size in tests.
    #[track_caller]
    pub const fn unlimited(tiny: RangeInclusive<usize>) -> Threshold {
        Threshold::new(usize::MAX, tiny)
    }

    #[inline]
    pub fn get(&self) -> usize {
        self.after(0)
    }

    /// The threshold's value for an operation that has handled `done` rows or other units so far.
    /// In test mode, where thresholds are very small, the value grows with `done`, so that a large
    /// operation makes only logarithmically many commits or files.
    #[inline]
    pub fn after(&self, done: usize) -> usize {
        match SEED.load(Ordering::Relaxed) {
            0 => self.normal,
            seed => self.draw(seed, done),
        }
    }

    /// The lower of `configured` and this threshold.
    pub fn cap(&self, configured: u64) -> u64 {
        configured.min(self.get() as u64)
    }

    pub fn duration(&self) -> Duration {
        Duration::from_millis(self.get() as u64)
    }

    /// Picks a pseudo-random test value for this threshold from `seed`. Each power of two in the
    /// threshold's test range is about equally likely.
    #[cold]
    fn draw(&self, seed: u64, done: usize) -> usize {
        let random = mix(mix(seed) ^ self.salt);
        let doublings = (self.most / self.least).ilog2() + 1;
        let low = self.least << (random as u32 % doublings);
        let drawn = (low + (random >> 32) as usize % low).min(self.most);
        drawn.max(done / GROWTH_DIVISOR).min(self.normal)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const ROWS: Threshold = Threshold::new(1_000, 2..=9);

    #[test]
    fn size_threshold_has_its_default_value_outside_test_mode() {
        assert_eq!((ROWS.get(), ROWS.after(1 << 30)), (1_000, 1_000));
        assert_eq!(Threshold::unlimited(1..=4).cap(77), 77);
        assert_eq!(grown(77, 1 << 30), 77);
    }

    #[test]
    fn randomized_size_threshold_covers_exactly_its_configured_range() {
        let drawn: BTreeSet<usize> = (1..500).map(|seed| ROWS.draw(seed, 0)).collect();
        assert_eq!(drawn, (2..=9).collect());
    }

    /// The threshold starts small and grows with the amount of work already done.
    #[test]
    fn test_mode_size_threshold_grows_back_to_its_default() {
        assert_eq!((ROWS.draw(1, 800), ROWS.draw(1, 1 << 30)), (100, 1_000));
    }
}
