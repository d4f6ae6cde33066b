//! Finds the new indexes that are loaded with scattered keys, such as random UUIDs.
//!
//! Each batch of such an index changes most of its pages, so committing all batches ahead would take
//! quadratic time. Its further keys therefore stay in the write set, which sorts them on disk, and
//! COMMIT writes them in key order.

use std::collections::{BTreeMap, BTreeSet};

use protocol::key::PREFIX_BYTES;
use protocol::run::Run;
use protocol::threshold::Threshold;

/// The most keys that are kept of one index in one batch.
const SAMPLE_KEYS: usize = 1_024;
/// At most one key in this many is kept, so that random keys fall between most pairs of samples.
const KEYS_PER_SAMPLE: usize = 4;
/// A smaller sample decides nothing.
const SAMPLE_KEYS_MIN: Threshold = Threshold::new(32, 2..=4);
/// Rows of this average size nearly have their pages to themselves, so their order matters little.
const WIDE_ROW_BYTES: usize = 4 << 10;

type Prefix = [u8; PREFIX_BYTES];

fn prefix_of(key: &[u8]) -> Option<&Prefix> {
    key.first_chunk()
}

#[derive(Default)]
pub(super) struct Overlaps {
    /// Evenly spaced keys of each index in the last batch.
    samples: BTreeMap<Prefix, Vec<Box<[u8]>>>,
    scattered: BTreeSet<Prefix>,
}

impl Overlaps {
    pub fn is_scattered(&self, key: &[u8]) -> bool {
        prefix_of(key).is_some_and(|prefix| self.scattered.contains(prefix))
    }

    /// Compares `batch`, whose keys ascend, with the previous one.
    pub fn note_batch(&mut self, batch: &Run) {
        let key_at = |position| batch.get(position).expect("within the batch").key;
        let position_of = |key: &[u8]| batch.search(key).unwrap_or_else(|after| after);
        let (previous, mut start) = (std::mem::take(&mut self.samples), 0);
        while let Some(&prefix) = batch.get(start).and_then(|write| prefix_of(write.key)) {
            let end =
                protocol::key::prefix_end(&prefix).map_or(batch.len(), |end| position_of(&end));
            // The gaps between the previous samples that have a key of this batch.
            let sample = previous.get(&prefix).map_or(&[][..], Vec::as_slice);
            let positions: Vec<usize> = sample.iter().map(|key| position_of(key)).collect();
            let hits = positions.windows(2).filter(|gap| gap[0] < gap[1]).count();
            if sample.len() >= SAMPLE_KEYS_MIN.get() && 2 * hits >= sample.len() {
                self.scattered.insert(prefix);
            }
            let step = ((end - start) / SAMPLE_KEYS).max(KEYS_PER_SAMPLE);
            let sampled = (start..end).step_by(step);
            let writes = sampled.clone().filter_map(|position| batch.get(position));
            let bytes: usize =
                writes.map(|write| write.key.len() + write.value.map_or(0, <[u8]>::len)).sum();
            if bytes < sampled.len() * WIDE_ROW_BYTES {
                self.samples.insert(prefix, sampled.map(|at| key_at(at).into()).collect());
            }
            start = end.max(start + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::run::RunBuilder;

    use super::*;

    const ROWS: u64 = 8_000;

    /// The second part of each index's key is the row's number.
    fn batch(number: u64, leading: &[fn(u64) -> u64]) -> Run {
        let mut batch = RunBuilder::new();
        for (index, leading) in (0..).zip(leading) {
            let rows = number * ROWS..(number + 1) * ROWS;
            let keys: BTreeSet<_> = rows.map(|row| (leading(row), row)).collect();
            for (first, row) in keys {
                let key = [&[0, 0, 1, 0, 0, index][..], &first.to_be_bytes(), &row.to_be_bytes()];
                batch.push(&key.concat(), Some(b"row"), None);
            }
        }
        batch.finish()
    }

    #[test]
    fn only_indexes_whose_batches_interleave_are_scattered() {
        let leading: [fn(u64) -> u64; 5] = [
            |row| row,
            |row| u64::MAX - row,
            |row| row % 10,
            |row| row % 5_000,
            |row| row.wrapping_mul(0x9E37_79B9_7F4A_7C15),
        ];
        let mut overlaps = Overlaps::default();
        for number in 0..3 {
            overlaps.note_batch(&batch(number, &leading));
            let found = [0, 1, 2, 3, 4].map(|index| overlaps.is_scattered(&[0, 0, 1, 0, 0, index]));
            assert_eq!(found, [false, false, false, number > 0, number > 0]);
        }
    }
}
