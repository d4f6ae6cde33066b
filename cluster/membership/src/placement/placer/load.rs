//! Measures what applying commits costs this node. Heartbeats report it, so that the placer can
//! [divide the rows](super::division).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use protocol::delivery::{ApplyError, Delivery, DeliverySink};
use protocol::threshold::Threshold;
use serde::{Deserialize, Serialize};
use storage::Storage;
use tokio::time::Instant;

/// The figures are averages over about this many milliseconds.
const WINDOW: Threshold = Threshold::new(60_000, 1_000..=2_000);

/// A node's write load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Load {
    /// The part of the time that storage spends applying commits.
    pub apply_percent: u64,
    /// The size of the commits that the node receives.
    pub bytes_per_second: u64,
}

#[derive(Default)]
pub(crate) struct LoadMeter {
    busy_nanos: AtomicU64,
    bytes: AtomicU64,
    /// The averages of the two counters per second; `None` before the first sample.
    rates: Mutex<Option<[f64; 2]>>,
}

impl LoadMeter {
    /// Adds the work of the last `elapsed` to the averages.
    pub fn sample(&self, elapsed: Duration) {
        let seconds = elapsed.as_secs_f64();
        let window = WINDOW.duration().as_secs_f64().max(seconds);
        let mut rates = self.rates.lock();
        let is_first = rates.is_none();
        for (rate, counter) in
            rates.get_or_insert_default().iter_mut().zip([&self.busy_nanos, &self.bytes])
        {
            let amount = counter.swap(0, Ordering::Relaxed) as f64;
            if !is_first {
                *rate += (amount - *rate * seconds) / window;
            }
        }
    }

    pub fn load(&self) -> Option<Load> {
        let [nanos, bytes] = (*self.rates.lock())?;
        Some(Load { apply_percent: (nanos / 1e7) as u64, bytes_per_second: bytes as u64 })
    }
}

/// Passes deliveries on to `sink`, and measures them.
pub(crate) struct MeteredSink {
    pub sink: Arc<Storage>,
    pub meter: Arc<LoadMeter>,
}

impl DeliverySink for MeteredSink {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        if delivery.transactions.is_empty() {
            return self.sink.apply(delivery);
        }
        let begun = Instant::now();
        self.sink.apply(delivery)?;
        let bytes: usize = delivery.transactions.iter().map(|one| one.size_bytes()).sum();
        // Not the sum, because a slow delivery has waited for the merges.
        let nanos = (begun.elapsed().as_nanos() as u64).max(self.sink.take_merge_nanos());
        self.meter.busy_nanos.fetch_add(nanos, Ordering::Relaxed);
        self.meter.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_is_the_average_of_work_that_comes_in_bursts() {
        let meter = LoadMeter::default();
        assert_eq!(meter.load(), None);
        for tick in 0..2_000 {
            if tick % 8 == 4 {
                meter.busy_nanos.fetch_add(1_200_000_000, Ordering::Relaxed);
                meter.bytes.fetch_add(2_000, Ordering::Relaxed);
            }
            meter.sample(Duration::from_millis(250));
        }
        let Load { apply_percent, bytes_per_second } = meter.load().expect("sampled");
        assert!((58..=61).contains(&apply_percent), "{apply_percent}");
        assert!((980..=1_020).contains(&bytes_per_second), "{bytes_per_second}");
    }
}
