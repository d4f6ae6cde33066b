//! The [`Clock`] trait, through which all other crates read the time.

mod kernel;
mod system;

pub use kernel::kernel_clock_error;
pub use system::{Calibration, ClockState, SystemClock, counter_nanos};

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use protocol::{ClockReading, Timestamp};

/// A clock whose reading is an interval, from `earliest` to `latest`, that contains the cluster
/// time.
///
/// Contract: `earliest` and `latest` never decrease between two calls on one clock.
pub trait Clock: Send + Sync {
    fn now(&self) -> ClockReading;

    /// Whether this node has compared its clock with other nodes recently enough. If not, the upper
    /// bound of its clock readings (`latest`) may be lower than timestamps at which other nodes
    /// have already committed.
    fn is_synchronized(&self) -> bool;

    /// The time of day that users see. Unlike `now`, it moves backwards when wall clocks are set
    /// back.
    fn time_of_day(&self) -> Timestamp;

    /// How far cluster time is ahead of the real time of day. It gets ahead when the machines' wall
    /// clocks are set back.
    fn ahead_of_wall(&self) -> Duration;

    /// The state that another process on this machine passes to [`SystemClock::import`] to follow
    /// this clock.
    fn export(&self) -> ClockState;
}

/// The machine's wall clock, which may jump in either direction.
pub fn machine_time() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX / 2))
}

/// A clock that only advances when a test tells it to.
#[derive(Debug, Default)]
pub struct ManualClock {
    now: AtomicU64,
    error_nanos: AtomicU64,
}

impl ManualClock {
    pub fn new(now: Timestamp) -> ManualClock {
        ManualClock { now: AtomicU64::new(now.0), error_nanos: AtomicU64::new(0) }
    }

    pub fn advance_nanos(&self, nanos: u64) {
        self.now.fetch_add(nanos, Ordering::SeqCst);
    }

    pub fn set_error_nanos(&self, nanos: u64) {
        self.error_nanos.store(nanos, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> ClockReading {
        let now = self.now.load(Ordering::SeqCst);
        let error = self.error_nanos.load(Ordering::SeqCst);
        ClockReading {
            earliest: Timestamp(now.saturating_sub(error)),
            latest: Timestamp(now.saturating_add(error)),
        }
    }

    fn is_synchronized(&self) -> bool {
        true
    }

    fn time_of_day(&self) -> Timestamp {
        self.now().latest
    }

    fn ahead_of_wall(&self) -> Duration {
        Duration::ZERO
    }

    fn export(&self) -> ClockState {
        ClockState::default()
    }
}
