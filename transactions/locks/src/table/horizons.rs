//! Tracks each key's *horizon*: an upper bound on the commit timestamps of the earlier holders of
//! its lock.
//!
//! Horizons are stored by a hash of the key. Each bucket knows the keys of its last releases, and one
//! bound for all its others. That bound only gives a horizon that is later than necessary.

use std::hash::{DefaultHasher, Hasher};

use protocol::Timestamp;

use crate::mode::Mode;

const MAXIMUM_BUCKETS: usize = 1 << 14;
const KEYS_PER_BUCKET: usize = 2;

#[derive(Clone, Copy, Debug, Default)]
struct Horizon {
    /// Covers the holders that conflict with a weak mode other than `WriteProbe`.
    strong: Timestamp,
    any: Timestamp,
}

impl Horizon {
    fn max(self, other: Horizon) -> Horizon {
        Horizon { strong: self.strong.max(other.strong), any: self.any.max(other.any) }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Bucket {
    /// The hash of each key, with its horizon.
    recent: [(u64, Horizon); KEYS_PER_BUCKET],
    others: Horizon,
}

#[derive(Clone, Debug)]
pub struct Horizons {
    buckets: Vec<Bucket>,
    latest: Timestamp,
}

impl Horizons {
    pub fn new(buckets: usize) -> Horizons {
        let buckets = vec![Bucket::default(); buckets.clamp(1, MAXIMUM_BUCKETS)];
        Horizons { buckets, latest: Timestamp::ZERO }
    }

    /// The position of the key's bucket, and the key's hash.
    fn locate(&self, key: &[u8]) -> (usize, u64) {
        let mut hasher = DefaultHasher::new();
        hasher.write(key);
        let hash = hasher.finish();
        (hash as usize % self.buckets.len(), hash)
    }

    /// An upper bound on the commit timestamps of the transactions that have held the lock on `key`
    /// in a mode that may conflict with `mode`.
    pub fn of(&self, key: &[u8], mode: Mode) -> Timestamp {
        let (position, hash) = self.locate(key);
        let bucket = &self.buckets[position];
        let own = bucket.recent.iter().filter(|(known, _)| *known == hash);
        let horizon = own.fold(bucket.others, |all, (_, own)| all.max(*own));
        if mode.is_weak() && mode != Mode::WriteProbe { horizon.strong } else { horizon.any }
    }

    /// An upper bound on the commit timestamp of every transaction that has held and released a
    /// lock on any key.
    pub fn latest(&self) -> Timestamp {
        self.latest
    }

    pub fn raise_all(&mut self, horizon: Timestamp) {
        self.latest = self.latest.max(horizon);
        for bucket in &mut self.buckets {
            bucket.others = bucket.others.max(Horizon { strong: horizon, any: horizon });
        }
    }

    pub fn raise(&mut self, key: &[u8], mode: Mode, horizon: Timestamp) {
        self.latest = self.latest.max(horizon);
        let is_strong =
            mode.conflicts_with(Mode::KeyShare) || mode.is_for_table() && !mode.is_weak();
        let raised =
            Horizon { strong: if is_strong { horizon } else { Timestamp::ZERO }, any: horizon };
        let (position, hash) = self.locate(key);
        let Bucket { recent, others } = &mut self.buckets[position];
        if let Some((_, own)) = recent.iter_mut().find(|(known, _)| *known == hash) {
            *own = own.max(raised);
        } else if let Some(oldest) = recent.iter_mut().min_by_key(|(_, own)| own.any) {
            *others = others.max(oldest.1);
            *oldest = (hash, raised);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks: K1
    #[test]
    fn horizon_is_exact_for_recent_releases_and_a_bound_for_older_ones() {
        let mut horizons = Horizons::new(1);
        for key in 1..=9 {
            horizons.raise(&[key], Mode::Update, Timestamp(key.into()));
        }
        let of = |key| horizons.of(&[key], Mode::KeyShare).0;
        assert_eq!([of(9), of(8), of(7), of(1), of(0)], [9, 8, 7, 7, 7]);
        horizons.raise(&[9], Mode::NoKeyUpdate, Timestamp(10));
        assert_eq!(horizons.of(&[9], Mode::KeyShare), Timestamp(9));
        assert_eq!(horizons.of(&[9], Mode::Share), Timestamp(10));
    }
}
