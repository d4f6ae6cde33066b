//! A machine's simulated clock: true time plus an offset and a drift.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use protocol::{ClockReading, Timestamp};
use runtime::Clock;

pub const MICRO: u64 = 1_000;
pub const MILLI: u64 = 1_000_000;
pub const SECOND: u64 = 1_000_000_000;

/// The timestamp at which a simulation starts.
pub const START: u64 = 1_000 * SECOND;

/// The error of a simulated machine's clock. The simulator sets it, and it survives restarts of the
/// process.
#[derive(Debug)]
pub struct Skew {
    /// Nanoseconds that the clock is ahead.
    pub offset: AtomicI64,
    /// The clock's drift: how much faster than true time it runs, in parts per million.
    pub drift: AtomicI64,
    pub bound: u64,
}

/// One process's clock.
pub struct SimulatedClock {
    skew: Arc<Skew>,
    /// The true time at which the process started. `base` is the runtime's time at that moment.
    begun: u64,
    base: tokio::time::Instant,
    last: AtomicU64,
}

impl SimulatedClock {
    /// Creates the clock. It must be read inside the simulated process's tokio runtime.
    pub fn new(skew: Arc<Skew>, begun: u64, base: tokio::time::Instant) -> SimulatedClock {
        SimulatedClock { skew, begun, base, last: AtomicU64::new(0) }
    }
}

impl Clock for SimulatedClock {
    fn now(&self) -> ClockReading {
        let elapsed = u64::try_from(self.base.elapsed().as_nanos()).unwrap_or(u64::MAX / 2);
        let run = self.begun + elapsed;
        let drift = (run / 1_000_000) as i64 * self.skew.drift.load(Ordering::SeqCst);
        let off = self.skew.offset.load(Ordering::SeqCst) + drift;
        let local = (START + run).saturating_add_signed(off);
        let local = self.last.fetch_max(local, Ordering::SeqCst).max(local);
        ClockReading {
            earliest: Timestamp(local.saturating_sub(self.skew.bound)),
            latest: Timestamp(local + self.skew.bound),
        }
    }

    fn is_synchronized(&self) -> bool {
        true
    }

    fn time_of_day(&self) -> Timestamp {
        self.now().latest
    }

    fn ahead_of_wall(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    fn export(&self) -> runtime::clock::ClockState {
        runtime::clock::ClockState::default()
    }
}
