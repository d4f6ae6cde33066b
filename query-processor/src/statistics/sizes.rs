//! Caches the sizes of large tables for `pg_class` and `pg_database_size`, which monitoring tools
//! poll regularly.
//!
//! Measuring a table reads all of it. If a measurement is slow, its result is cached for a hundred
//! times as long as the measurement took. Polling therefore costs about 1% of a core per large
//! table. Small tables are measured every time.

use std::time::{Duration, Instant};

use dashmap::DashMap;
use protocol::TableId;
use types::SqlResult;

const SLOW: Duration = Duration::from_millis(100);
const REUSE_FACTOR: u32 = 100;

/// An estimate of at least `LARGE_BYTES` is cached for `ESTIMATE_LIFETIME`.
const LARGE_BYTES: u64 = 1 << 20;
const ESTIMATE_LIFETIME: Duration = Duration::from_secs(60);

/// Identifies the table or index whose size is cached. The second field is the index's number, or
/// `None` for the table's own rows.
type Key = (TableId, Option<u16>);

/// A cache of the sizes of tables and indexes in bytes, each with the time at which it expires.
#[derive(Default)]
pub struct RecentSizes(DashMap<Key, (u64, Instant)>);

impl RecentSizes {
    pub fn get(&self, key: Key, measure: impl FnOnce() -> SqlResult<u64>) -> SqlResult<u64> {
        let begun = Instant::now();
        if let Some(known) = self.0.get(&key).filter(|known| begun < known.1) {
            return Ok(known.0);
        }
        let (bytes, took) = (measure()?, begun.elapsed());
        if took >= SLOW {
            self.0.retain(|_, (_, expiry)| begun < *expiry);
            self.0.insert(key, (bytes, begun + took * REUSE_FACTOR));
        }
        Ok(bytes)
    }
}

/// Caches the table size estimates for `pg_class.relpages`. Computing one estimate reads many rows,
/// and every scan of `pg_class` needs an estimate for every table.
#[derive(Default)]
pub struct RecentEstimates(DashMap<Key, (u64, Instant)>);

impl RecentEstimates {
    pub fn get(&self, key: Key, estimate: impl FnOnce() -> u64) -> u64 {
        let now = Instant::now();
        if let Some(known) = self.0.get(&key).filter(|known| now < known.1) {
            return known.0;
        }
        let bytes = estimate();
        if bytes >= LARGE_BYTES {
            self.0.retain(|_, (_, expiry)| now < *expiry);
            self.0.insert(key, (bytes, now + ESTIMATE_LIFETIME));
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_estimate_is_cached_only_for_large_tables() {
        let (estimates, key) = (RecentEstimates::default(), (TableId(100), None));
        assert_eq!(estimates.get(key, || 1), 1);
        assert_eq!(estimates.get(key, || LARGE_BYTES), LARGE_BYTES);
        assert_eq!(estimates.get(key, || 2), LARGE_BYTES);
        estimates.0.insert(key, (LARGE_BYTES, Instant::now()));
        assert_eq!(estimates.get(key, || 3), 3);
    }

    #[test]
    fn slow_table_size_measurement_is_cached_until_it_expires() {
        let (sizes, key) = (RecentSizes::default(), (TableId(100), None));
        let slow = || {
            let begun = Instant::now();
            while begun.elapsed() < SLOW {
                std::thread::park_timeout(SLOW);
            }
            Ok(1)
        };
        assert_eq!(sizes.get(key, slow).ok(), Some(1));
        assert_eq!(sizes.get(key, || Ok(2)).ok(), Some(1));
        assert_eq!(sizes.get((key.0, Some(2)), || Ok(3)).ok(), Some(3), "an index");
        sizes.0.insert(key, (1, Instant::now()));
        assert_eq!(sizes.get(key, || Ok(4)).ok(), Some(4));
    }
}
