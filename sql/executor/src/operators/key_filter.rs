//! A Bloom filter of a hash join's keys, pushed down into a scan.
//!
//! The scan's threads discard rows that cannot match before decoding them. False positives reach
//! the join, which drops them. There are no false negatives.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use encoding::RowView;
use planner::plan::ScanColumn;
use protocol::threshold::Threshold;
use smallvec::SmallVec;
use types::{Datum, SqlResult};

use crate::keys::hash_all;
use crate::rows::RowCodec;

/// The Bloom filter's size, in bits per key. Each key sets two bits, which gives about one false
/// positive in sixty.
const BITS_PER_KEY: usize = 16;
/// The maximum number of keys in a Bloom filter, which then takes 2 MiB. A larger filter is not
/// worth its memory.
pub const KEYS_MAX: Threshold = Threshold::new(1 << 20, 2..=64);
/// The number of rows that are tested to measure a Bloom filter's selectivity. If the filter
/// rejects too few of these rows, the scan stops applying it.
const TRIAL_ROWS: Threshold = Threshold::new(8192, 1..=16);
/// If a join side has at most this many key hashes, the Bloom filter also keeps them as a list.
/// Scans of system catalogs use the list to look up matching rows directly.
const FEW_KEYS: Threshold = Threshold::new(64, 1..=8);

/// A Bloom filter of the key hashes of one side of a join.
pub struct KeyBloomFilter {
    words: Vec<u64>,
    few: Option<Vec<u64>>,
    tested: AtomicU32,
    passed: AtomicU32,
}

impl KeyBloomFilter {
    pub fn new(count: usize, hashes: impl Iterator<Item = u64>) -> KeyBloomFilter {
        let words = (count * BITS_PER_KEY / 64).next_power_of_two().max(1);
        let mut words = vec![0u64; words];
        let mut few = (count <= FEW_KEYS.get()).then(Vec::new);
        for hash in hashes {
            few.iter_mut().for_each(|few| few.push(hash));
            for bit in KeyBloomFilter::bits(hash, words.len()) {
                words[bit / 64] |= 1 << (bit % 64);
            }
        }
        KeyBloomFilter { words, few, tested: AtomicU32::new(0), passed: AtomicU32::new(0) }
    }

    /// Returns the exact hashes of all keys. They are kept only if the filter has few keys.
    pub fn few(&self) -> Option<&[u64]> {
        self.few.as_deref()
    }

    fn bits(hash: u64, words: usize) -> [usize; 2] {
        let mask = words * 64 - 1;
        [hash as usize & mask, (hash >> 32) as usize & mask]
    }

    fn may_have(&self, hash: u64) -> bool {
        let has = |bit: usize| self.words[bit / 64] >> (bit % 64) & 1 == 1;
        KeyBloomFilter::bits(hash, self.words.len()).into_iter().all(has)
    }

    /// Whether the filter is worth applying: it has rejected at least a quarter of the tested rows,
    /// or has not yet tested enough rows to tell.
    fn is_selective(&self) -> bool {
        let tested = self.tested.load(Ordering::Relaxed);
        tested < TRIAL_ROWS.get() as u32
            || self.passed.load(Ordering::Relaxed) < tested - tested / 4
    }

    fn count(&self, passes: bool) {
        // Stop counting after the first `TRIAL_ROWS` rows, so that the counters cannot overflow.
        if self.tested.load(Ordering::Relaxed) < TRIAL_ROWS.get() as u32 {
            self.tested.fetch_add(1, Ordering::Relaxed);
            self.passed.fetch_add(u32::from(passes), Ordering::Relaxed);
        }
    }
}

/// A hash join's Bloom filter as it is pushed down to a plan node below the join. `columns` are the
/// positions of the join keys in that node's rows.
#[derive(Clone)]
pub struct KeyFilter {
    pub keys: Arc<KeyBloomFilter>,
    pub columns: Vec<usize>,
}

impl KeyFilter {
    /// Returns this filter with its column positions translated by `place`, so that it can be
    /// applied to an operator's input. Returns `None` if the input lacks one of the columns.
    pub fn through(&self, place: impl Fn(usize) -> Option<usize>) -> Option<KeyFilter> {
        let columns = self.columns.iter().map(|&column| place(column)).collect::<Option<_>>()?;
        Some(KeyFilter { keys: Arc::clone(&self.keys), columns })
    }

    /// Whether a stored row's join key may be in the Bloom filter. `columns` are the scan's output
    /// columns, and `self.columns` holds the positions of the join key among them.
    pub fn passes(
        &self,
        columns: &[ScanColumn],
        codec: &RowCodec,
        view: &RowView<'_>,
    ) -> SqlResult<bool> {
        if !self.keys.is_selective() {
            return Ok(true);
        }
        let mut values: SmallVec<[Datum; 4]> = SmallVec::new();
        for &column in &self.columns {
            match columns.get(column) {
                Some(ScanColumn::Attribute(attribute)) => {
                    values.push(codec.column(view, *attribute)?);
                }
                _ => return Ok(true),
            }
        }
        // Reject a key that contains NULL, because it cannot equal any join key.
        let passes =
            !values.iter().any(Datum::is_null) && self.keys.may_have(hash_all(values.iter()));
        self.keys.count(passes);
        Ok(passes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bloom_filter_has_no_false_negatives_and_few_false_positives() {
        let hash = |number: i64| hash_all([&Datum::Int8(number)]);
        for count in [0, 1, 100, 10_000] {
            let keys = KeyBloomFilter::new(count as usize, (0..count).map(hash));
            assert!((0..count).all(|number| keys.may_have(hash(number))));
            let wrong = (count..count + 10_000).filter(|number| keys.may_have(hash(*number)));
            assert!(wrong.count() < 400, "of {count}");
        }
    }

    #[test]
    fn join_bloom_filter_is_disabled_if_it_rejects_few_rows() {
        let keys = KeyBloomFilter::new(1, [7].into_iter());
        for _ in 0..TRIAL_ROWS.get() as u32 {
            assert!(keys.is_selective());
            keys.count(true);
        }
        assert!(!keys.is_selective());
    }
}
