//! Tracks each key's *horizon*: an upper bound on the commit timestamps of the earlier holders of
//! its lock.
//!
//! Horizons are stored by a hash of the key. A collision only gives a horizon that is later than
//! necessary.

use std::hash::{DefaultHasher, Hasher};

use protocol::Timestamp;

use crate::mode::Mode;

const MAXIMUM_BUCKETS: usize = 1 << 14;

#[derive(Clone, Copy, Debug, Default)]
struct Bucket {
    strong: Timestamp,
    any: Timestamp,
}

#[derive(Clone, Debug)]
pub struct Horizons(Vec<Bucket>);

impl Horizons {
    pub fn new(buckets: usize) -> Horizons {
        Horizons(vec![Bucket::default(); buckets.clamp(1, MAXIMUM_BUCKETS)])
    }

    fn position(&self, key: &[u8]) -> usize {
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        hasher.finish() as usize % self.0.len()
    }

    /// An upper bound on the commit timestamps of the transactions that have held the lock on `key`
    /// in a mode that may conflict with `mode`.
    pub fn of(&self, key: &[u8], mode: Mode) -> Timestamp {
        let bucket = self.0[self.position(key)];
        if mode.is_weak() { bucket.strong } else { bucket.any }
    }

    /// An upper bound on the commit timestamp of every transaction that has held and released a
    /// lock on any key.
    pub fn latest(&self) -> Timestamp {
        self.0.iter().map(|bucket| bucket.any).max().unwrap_or_default()
    }

    pub fn raise_all(&mut self, horizon: Timestamp) {
        for bucket in &mut self.0 {
            *bucket = Bucket { strong: bucket.strong.max(horizon), any: bucket.any.max(horizon) };
        }
    }

    pub fn raise(&mut self, key: &[u8], mode: Mode, horizon: Timestamp) {
        let position = self.position(key);
        let bucket = &mut self.0[position];
        bucket.any = bucket.any.max(horizon);
        if !mode.is_weak() {
            bucket.strong = bucket.strong.max(horizon);
        }
    }
}
