//! Finds the new indexes that are loaded with scattered keys, such as random UUIDs.
//!
//! Each batch of such an index changes most of its pages, so committing all batches ahead would take
//! quadratic time. Its further keys therefore stay in the write set, which sorts them on disk, and
//! COMMIT writes them in key order.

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
/// All samples are forgotten once their keys have this size.
const SAMPLED_BYTES_MAX: usize = 4 << 20;
/// Rows of this average size nearly have their pages to themselves, so their order matters little.
const WIDE_ROW_BYTES: usize = 4 << 10;

type Prefix = [u8; PREFIX_BYTES];

fn prefix_of(key: &[u8]) -> Option<&Prefix> {
    key.first_chunk()
}

#[derive(Default)]
pub(super) struct Overlaps {
    /// For each index, evenly spaced keys of its last batch, or of several small ones.
    samples: BTreeMap<Prefix, Vec<Box<[u8]>>>,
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
            (self.samples, self.sampled_bytes) = Default::default();
        }
        let mut start = 0;
        while let Some(&prefix) = batch.get(start).and_then(|write| prefix_of(write.key)) {
            let end = prefix_end(&prefix).map_or(batch.len(), |end| position_of(batch, &end));
            let mut sample = self.samples.remove(&prefix).unwrap_or_default();
            self.sampled_bytes -= size_of_sample(&sample);
            if sample.len() >= SAMPLE_KEYS_MIN.get()
                && is_interleaved(&std::mem::take(&mut sample), batch)
            {
                self.scattered.insert(prefix);
            }
            let step = ((end - start) / SAMPLE_KEYS).max(KEYS_PER_SAMPLE);
            let writes = (start..end).step_by(step).filter_map(|position| batch.get(position));
            let sizes =
                writes.clone().map(|write| write.key.len() + write.value.map_or(0, <[u8]>::len));
            if sizes.sum::<usize>() < (end - start).div_ceil(step) * WIDE_ROW_BYTES {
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
