//! Finds the new indexes that are loaded with scattered keys, such as random UUIDs.
//!
//! Each batch of such an index changes most of its pages, so committing all batches ahead would take
//! quadratic time. Its further keys therefore stay in the write set, which sorts them on disk, and
//! COMMIT writes them in key order.
//!
//! A batch is compared with the previous one, and with all earlier ones. The second comparison finds
//! loads that pass over the keys again and again, as the readings of many devices do if a pass is longer
//! than a batch.

use std::collections::{BTreeMap, BTreeSet};

use protocol::key::{PREFIX_BYTES, prefix_end};
use protocol::run::Run;
use protocol::threshold::Threshold;

/// The most keys that are kept of one index in one batch.
const SAMPLE_KEYS: usize = 1_024;
/// At most one key in this many is kept, so that random keys fall between most pairs of samples.
const KEYS_PER_SAMPLE: usize = 4;
/// A smaller sample decides nothing.
const SAMPLE_KEYS_MIN: Threshold = Threshold::new(32, 3..=6);
/// An index is scattered if a batch has keys on both sides of one in this many samples. A few distinct
/// values, each with ascending keys, hit only isolated gaps.
const SAMPLES_PER_HIT: usize = 16;
/// Against all earlier batches, fewer hits than the smallest sample divided by this number decide nothing.
const SAMPLES_MIN_PER_HIT: usize = 8;
/// All samples are forgotten once their keys have this size.
const SAMPLED_BYTES_MAX: usize = 8 << 20;
/// Rows of this average size nearly have their pages to themselves, so their order matters little.
const WIDE_ROW_BYTES: usize = 4 << 10;

type Prefix = [u8; PREFIX_BYTES];

fn prefix_of(key: &[u8]) -> Option<&Prefix> {
    key.first_chunk()
}

/// Evenly spaced keys of all batches of one index.
#[derive(Default)]
struct EarlierKeys {
    keys: Vec<Box<[u8]>>,
    /// One in 2^`halvings` of the offered keys is kept.
    halvings: u32,
    offered: u64,
}

impl EarlierKeys {
    fn add<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) {
        for key in keys {
            self.offered += 1;
            if self.offered.trailing_zeros() >= self.halvings {
                self.keys.push(key.into());
            }
        }
        self.keys.sort();
        while self.keys.len() > 2 * SAMPLE_KEYS {
            self.keys = std::mem::take(&mut self.keys).into_iter().step_by(2).collect();
            self.halvings += 1;
        }
    }

    /// Whether most of the `count` keys that `batch` has for the index lie among these keys.
    fn are_revisited(&self, batch: &Run, count: usize) -> bool {
        let positions: Vec<usize> = self.keys.iter().map(|key| position_of(batch, key)).collect();
        let hits = positions.windows(3).filter(|at| at[0] < at[1] && at[1] < at[2]);
        let (hits, keys) = hits.fold((0, 0), |(hits, keys), at| (hits + 1, keys + at[1] - at[0]));
        let least = SAMPLE_KEYS_MIN.get();
        self.keys.len() >= least && hits >= least.div_ceil(SAMPLES_MIN_PER_HIT) && 2 * keys >= count
    }
}

#[derive(Default)]
pub(super) struct Overlaps {
    /// For each index, evenly spaced keys of its last batch, or of several small ones.
    samples: BTreeMap<Prefix, Vec<Box<[u8]>>>,
    earlier: BTreeMap<Prefix, EarlierKeys>,
    sampled_bytes: usize,
    scattered: BTreeSet<Prefix>,
}

impl Overlaps {
    pub fn is_scattered(&self, key: &[u8]) -> bool {
        prefix_of(key).is_some_and(|prefix| self.scattered.contains(prefix))
    }

    /// Compares `batch`, whose keys ascend, with the earlier ones.
    pub fn note_batch(&mut self, batch: &Run) {
        if self.sampled_bytes > SAMPLED_BYTES_MAX {
            (self.samples, self.earlier, self.sampled_bytes) = Default::default();
        }
        let mut start = 0;
        while let Some(&prefix) = batch.get(start).and_then(|write| prefix_of(write.key)) {
            let end = prefix_end(&prefix).map_or(batch.len(), |end| position_of(batch, &end));
            let mut sample = self.samples.remove(&prefix).unwrap_or_default();
            self.sampled_bytes -= size_of_sample(&sample);
            let earlier = self.earlier.entry(prefix).or_default();
            if sample.len() >= SAMPLE_KEYS_MIN.get()
                && is_interleaved(&std::mem::take(&mut sample), batch)
                || earlier.are_revisited(batch, end - start)
            {
                self.scattered.insert(prefix);
            }
            let step = ((end - start) / SAMPLE_KEYS).max(KEYS_PER_SAMPLE);
            let writes = (start..end).step_by(step).filter_map(|position| batch.get(position));
            let sizes =
                writes.clone().map(|write| write.key.len() + write.value.map_or(0, <[u8]>::len));
            if sizes.sum::<usize>() < (end - start).div_ceil(step) * WIDE_ROW_BYTES {
                self.sampled_bytes -= size_of_sample(&earlier.keys);
                earlier.add(writes.clone().map(|write| write.key));
                self.sampled_bytes += size_of_sample(&earlier.keys);
                sample.extend(writes.map(|write| write.key.into()));
                sample.sort_unstable();
                self.sampled_bytes += size_of_sample(&sample);
                self.samples.insert(prefix, sample);
            }
            start = end.max(start + 1);
        }
    }
}

fn position_of(batch: &Run, key: &[u8]) -> usize {
    batch.search(key).unwrap_or_else(|after| after)
}

fn size_of_sample(sample: &[Box<[u8]>]) -> usize {
    sample.iter().map(|key| size_of_val(key) + key.len()).sum()
}

fn is_interleaved(sample: &[Box<[u8]>], batch: &Run) -> bool {
    let positions: Vec<usize> = sample.iter().map(|key| position_of(batch, key)).collect();
    let hits = positions.windows(3).filter(|at| at[0] < at[1] && at[1] < at[2]).count();
    hits * SAMPLES_PER_HIT >= sample.len()
}

#[cfg(test)]
mod tests {
    use protocol::run::RunBuilder;

    use super::*;

    fn random(row: u64) -> u64 {
        let mixed = row.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (mixed ^ mixed >> 29).wrapping_mul(0xBF58_476D_1CE4_E5B9)
    }

    fn prefix(index: u8) -> Prefix {
        [0, 0, 1, 0, 0, index]
    }

    /// The batch `number` of one index. A key is `leading` of the row's number, and then that number.
    fn batch(index: u8, (number, rows): (u64, u64), leading: fn(u64) -> u64) -> Run {
        let rows = number * rows..(number + 1) * rows;
        let (keys, mut batch): (BTreeSet<_>, _) =
            (rows.map(|row| (leading(row), row)).collect(), RunBuilder::new());
        for (first, row) in keys {
            let key = [&prefix(index)[..], &first.to_be_bytes(), &row.to_be_bytes()];
            batch.push(&key.concat(), Some(b"row"), None);
        }
        batch.finish()
    }

    /// The indexes are loaded in turn.
    #[test]
    fn only_indexes_whose_batches_interleave_are_scattered() {
        let indexes: [(fn(u64) -> u64, bool); 6] = [
            (|row| row, false),
            (|row| u64::MAX - row, false),
            (|row| row % 200, false),
            (|row| row % 5_000, true),
            (random, true),
            (|row| if row % 5 == 0 { random(row) } else { 0 }, true),
        ];
        let mut overlaps = Overlaps::default();
        for number in 0..3 {
            for (index, (leading, is_scattered)) in (0..).zip(indexes) {
                overlaps.note_batch(&batch(index, (number, 8_000), leading));
                let found = overlaps.is_scattered(&prefix(index));
                assert_eq!(found, is_scattered && number > 0, "index {index}");
            }
        }
    }

    /// No two batches in a row overlap. Ascending keys, a few late ones, and few groups stay unaffected.
    #[test]
    fn load_that_passes_over_its_keys_again_is_found_in_its_second_pass() {
        let indexes: [(fn(u64) -> u64, Option<u64>); 5] = [
            (|row| row % 20_000, Some(10)),
            (|row| row % 100_000, Some(50)),
            (|row| row, None),
            (|row| if row % 100 == 0 { random(row) % (row + 1) } else { row }, None),
            (|row| row % 50, None),
        ];
        for (leading, expected) in indexes {
            let mut overlaps = Overlaps::default();
            let found = (0..60).find(|number| {
                overlaps.note_batch(&batch(0, (*number, 2_000), leading));
                overlaps.is_scattered(&prefix(0))
            });
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn index_with_few_keys_in_each_batch_is_found_after_several() {
        let mut overlaps = Overlaps::default();
        for number in 0..40 {
            overlaps.note_batch(&batch(0, (number, 20), |row| row));
            overlaps.note_batch(&batch(1, (number, 20), random));
        }
        assert_eq!([0, 1].map(|index| overlaps.is_scattered(&prefix(index))), [false, true]);
    }
}
