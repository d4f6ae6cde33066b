//! Estimates the size of a table or an index from its first entries and the table's row count, and
//! caches the measurements that are needed where the row count is unknown.
//!
//! Measuring reads all entries. A slow measurement is reused for a hundred times as long as it
//! took, so a monitoring tool that polls it uses about 1% of a core. The size of a small table is never
//! reused, although measuring it is slow if its rows are in another region.

use std::time::{Duration, Instant};

use catalog::system::Measurement;
use protocol::TableId;
use types::SqlResult;

use crate::governor::counted_map::CountedMap;

const SLOW: Duration = Duration::from_millis(10);
const REUSE_FACTOR: u32 = 100;

/// The first entries of a table or an index are read until they reach one of these limits. The size
/// of a smaller one is therefore exact.
pub const FIRST_ENTRIES: u64 = 256;
pub const FIRST_BYTES: u64 = 1 << 20;

/// What is known about a table's rows without reading them.
#[derive(Clone, Copy, Default)]
pub struct KnownRows {
    /// The rows that ANALYZE counted, and those added since.
    pub count: f64,
    /// The average size of a row, if ANALYZE has seen any.
    pub row_bytes: Option<f64>,
}

/// The size of a table or index that has one entry per row, and more entries than `first`. `None` if
/// that contradicts `rows`, as after a load through another node.
pub fn extrapolate(first: Measurement, rows: KnownRows) -> Option<u64> {
    let first_bytes = first.key_bytes + first.value_bytes;
    let entry_bytes = rows.row_bytes.unwrap_or(first_bytes as f64 / first.count.max(1) as f64);
    (rows.count >= first.count as f64).then(|| first_bytes.max((rows.count * entry_bytes) as u64))
}

/// Identifies the table or index whose size is cached. The second field is the index's number, or
/// `None` for the table's own rows.
type Key = (TableId, Option<u16>);

/// A cache of the sizes of tables and indexes in bytes, each with the time at which it expires.
#[derive(Default)]
pub struct RecentSizes(CountedMap<Key, (u64, Instant)>);

impl RecentSizes {
    pub fn get(
        &self,
        key: Key,
        measure: impl FnOnce() -> SqlResult<Measurement>,
    ) -> SqlResult<u64> {
        let begun = Instant::now();
        if let Some(known) = self.0.held().get(&key).filter(|known| begun < known.1) {
            return Ok(known.0);
        }
        let (found, took) = (measure()?, begun.elapsed());
        let bytes = found.key_bytes + found.value_bytes;
        if took >= SLOW && (found.count >= FIRST_ENTRIES || found.value_bytes >= FIRST_BYTES) {
            self.0.held().retain(|_, (_, expiry)| begun < *expiry);
            self.0.held().insert(key, (bytes, begun + took * REUSE_FACTOR));
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_is_extrapolated_only_from_a_row_count_that_can_be_right() {
        let first = Measurement { count: 100, key_bytes: 400, value_bytes: 600 };
        let size = |count, row_bytes| extrapolate(first, KnownRows { count, row_bytes });
        assert_eq!(size(5_000.0, None), Some(50_000));
        assert_eq!(size(5_000.0, Some(20.0)), Some(100_000));
        assert_eq!(size(99.0, Some(20.0)), None);
    }

    #[test]
    fn slow_table_size_measurement_is_cached_until_it_expires() {
        let (sizes, key) = (RecentSizes::default(), (TableId(100), None));
        let found = |count, key_bytes| Measurement { count, key_bytes, value_bytes: 0 };
        let slow = |count| {
            let begun = Instant::now();
            while begun.elapsed() < SLOW {
                std::thread::park_timeout(SLOW);
            }
            found(count, 1)
        };
        let size = |key, bytes| sizes.get(key, || Ok(found(1, bytes))).ok();
        assert_eq!(sizes.get(key, || Ok(slow(FIRST_ENTRIES - 1))).ok(), Some(1));
        assert_eq!(size(key, 2), Some(2), "a small table");
        assert_eq!(sizes.get(key, || Ok(slow(FIRST_ENTRIES))).ok(), Some(1));
        assert_eq!(size(key, 2), Some(1));
        assert_eq!(size((key.0, Some(2)), 3), Some(3), "an index");
        sizes.0.held().insert(key, (1, Instant::now()));
        assert_eq!(size(key, 4), Some(4));
    }
}
