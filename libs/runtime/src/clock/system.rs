//! The clock of a running node.
//!
//! Until the clock is calibrated against cluster time, it follows the wall clock forward, and keeps
//! counting when the wall clock is set back. Once calibrated, it ignores the wall clock and
//! extrapolates cluster time from the hardware counter.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use protocol::{ClockReading, Timestamp};
use rustix::time::{ClockId, clock_gettime};

use super::{Clock, machine_time};

/// While an uncalibrated `SystemClock` is ahead of the wall clock, it runs slow by one nanosecond
/// in every `CATCH_UP_DIVISOR`, so that the wall clock catches up.
const CATCH_UP_DIVISOR: u64 = 1_024;
/// `SystemClock::anchor` is the clock's offset from the hardware counter. The anchor is raised only
/// if the clock lags the wall clock by more than this amount. Most clock readings therefore need
/// not write the anchor.
const ANCHOR_STEP_NANOS: u64 = 10_000;
/// `counter_nanos` checks whether the machine was suspended, but each thread does so at most once
/// in this interval. The check cannot miss a suspension, because suspending and resuming always
/// advances the raw hardware counter by more than this interval.
const SUSPEND_CHECK_NANOS: i64 = 200_000;

/// A clock's serialized state. Another process on this machine uses it to keep the same time.
pub type ClockState = [u64; 8];

fn read(clock: ClockId) -> i64 {
    let time = clock_gettime(clock);
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}

/// Nanoseconds since boot, including suspend. No time daemon steps or slews this counter.
pub fn counter_nanos() -> i64 {
    static SUSPENDED: AtomicI64 = AtomicI64::new(0);
    thread_local!(static CHECKED_AT: Cell<i64> = const { Cell::new(0) });
    let raw = read(ClockId::MonotonicRaw);
    if (raw - CHECKED_AT.get()).abs() >= SUSPEND_CHECK_NANOS {
        CHECKED_AT.set(raw);
        // `Boottime` is read before `Monotonic`, so their difference never overestimates the time
        // spent suspended. The largest difference seen is therefore the best estimate.
        SUSPENDED.fetch_max(read(ClockId::Boottime) - read(ClockId::Monotonic), Ordering::Relaxed);
    }
    raw + SUSPENDED.load(Ordering::Relaxed)
}

fn slow_counter_nanos() -> u64 {
    let raw = read(ClockId::MonotonicRaw).unsigned_abs();
    raw - raw / CATCH_UP_DIVISOR
}

/// Maps [`counter_nanos`] to cluster time. Times are in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Calibration {
    /// The value of the hardware counter at which the offsets below were measured.
    pub at: i64,
    /// A lower bound on the offset from the hardware counter to cluster time (`cluster time -
    /// counter`).
    pub earliest_offset: i64,
    /// An upper bound on the offset from the hardware counter to cluster time (`cluster time -
    /// counter`).
    pub latest_offset: i64,
    /// How fast the earliest and latest bounds on cluster time each widen, in parts per million.
    pub drift_ppm: i64,
    /// The value of the hardware counter at which this calibration expires. From then on
    /// [`Clock::is_synchronized`] returns false.
    pub expires: i64,
    /// How far timestamps are ahead of the time of day. See [`Clock::ahead_of_wall`].
    pub ahead_of_wall: i64,
}

impl Calibration {
    /// The clock's error bounds stop widening when the calibration reaches this age, which is long
    /// after it has expired.
    const MAXIMUM_AGE_NANOS: i64 = 600_000_000_000;
    /// Once a measured calibration has expired, its lower bound falls back by this much. The other
    /// nodes may have changed to a reference clock that is behind, without this node's knowledge.
    pub const EXPIRY_MARGIN_NANOS: i64 = 500_000_000;

    /// Bounds on cluster time at a counter value.
    pub fn reading(&self, counter: i64) -> ClockReading {
        let age = (counter - self.at).clamp(0, Calibration::MAXIMUM_AGE_NANOS);
        let drift = age * self.drift_ppm / 1_000_000;
        let has_expired = self.drift_ppm > 0 && counter >= self.expires;
        let margin = if has_expired { Calibration::EXPIRY_MARGIN_NANOS } else { 0 };
        let time = |offset: i64| Timestamp(u64::try_from(counter + offset).unwrap_or(0));
        ClockReading {
            earliest: time(self.earliest_offset - drift - margin),
            latest: time(self.latest_offset + drift),
        }
    }
}

/// A clock that neither runs backwards nor stops when someone changes the machine's wall clock.
#[derive(Debug, Default)]
pub struct SystemClock {
    error_nanos: u64,
    /// The offset from `slow_counter_nanos` to this clock's time, used until the clock is
    /// calibrated. It is the largest difference seen between the wall clock and that counter.
    anchor: AtomicU64,
    is_calibrated: AtomicBool,
    calibration: RwLock<Calibration>,
    earliest: AtomicU64,
    latest: AtomicU64,
}

impl SystemClock {
    /// Creates an uncalibrated clock. `error_nanos` is its error bound until it is calibrated; zero
    /// suits a process that never compares its times with another's.
    pub fn new(error_nanos: u64) -> SystemClock {
        SystemClock { error_nanos, ..SystemClock::default() }
    }

    /// Moves an uncalibrated clock forward to `time`. Does nothing if the clock is already later.
    pub fn advance_to(&self, time: Timestamp) {
        self.anchor.fetch_max(time.0.saturating_sub(slow_counter_nanos()), Ordering::Relaxed);
    }

    /// Replaces the calibration, unless the current one is newer.
    pub fn calibrate(&self, new: Calibration) {
        if new.at <= self.calibration.read().at {
            return;
        }
        let mut calibration = self.calibration.write();
        if new.at > calibration.at {
            *calibration = new;
            self.is_calibrated.store(true, Ordering::Release);
        }
    }

    /// Adopts the state that another process's clock has exported, so that this clock follows it.
    /// States may arrive in any order.
    pub fn import(&self, state: ClockState) {
        let [anchor, latest, calibration @ ..] = state;
        self.anchor.fetch_max(anchor, Ordering::Relaxed);
        self.latest.fetch_max(latest, Ordering::Relaxed);
        let [at, earliest_offset, latest_offset, drift_ppm, expires, ahead_of_wall] =
            calibration.map(u64::cast_signed);
        self.calibrate(Calibration {
            at,
            earliest_offset,
            latest_offset,
            drift_ppm,
            expires,
            ahead_of_wall,
        });
    }

    fn calibration(&self) -> Option<Calibration> {
        self.is_calibrated.load(Ordering::Acquire).then(|| *self.calibration.read())
    }

    fn follow(&self, wall: Timestamp) -> Timestamp {
        let counter = slow_counter_nanos();
        let counted = self.anchor.load(Ordering::Relaxed) + counter;
        if wall.0 > counted + ANCHOR_STEP_NANOS {
            self.anchor.fetch_max(wall.0 - counter, Ordering::Relaxed);
        }
        wall.max(Timestamp(counted))
    }
}

impl Clock for SystemClock {
    fn now(&self) -> ClockReading {
        let ClockReading { earliest, latest } = match self.calibration() {
            Some(calibration) => calibration.reading(counter_nanos()),
            None => {
                let (now, error) = (self.follow(machine_time()), self.error_nanos);
                ClockReading { earliest: now.minus_nanos(error), latest: now.plus_nanos(error) }
            }
        };
        // Every thread raises `latest` before `earliest`, and loads `latest` last. So the result
        // always has `earliest <= latest`.
        self.latest.fetch_max(latest.0, Ordering::Relaxed);
        let earliest = self.earliest.fetch_max(earliest.0, Ordering::AcqRel).max(earliest.0);
        let latest = self.latest.load(Ordering::Relaxed);
        ClockReading { earliest: Timestamp(earliest), latest: Timestamp(latest) }
    }

    fn is_synchronized(&self) -> bool {
        self.calibration().is_none_or(|calibration| counter_nanos() < calibration.expires)
    }

    fn time_of_day(&self) -> Timestamp {
        match self.calibration() {
            Some(calibration) => {
                self.now().latest.minus_nanos(calibration.ahead_of_wall.unsigned_abs())
            }
            None => machine_time(),
        }
    }

    fn ahead_of_wall(&self) -> Duration {
        Duration::from_nanos(match self.calibration() {
            Some(calibration) => calibration.ahead_of_wall.unsigned_abs(),
            None => self.now().earliest.nanos_since(machine_time()),
        })
    }

    fn export(&self) -> ClockState {
        let latest = self.now().latest;
        let calibration = self.calibration().unwrap_or_default();
        [
            self.anchor.load(Ordering::Relaxed),
            latest.0,
            calibration.at.cast_unsigned(),
            calibration.earliest_offset.cast_unsigned(),
            calibration.latest_offset.cast_unsigned(),
            calibration.drift_ppm.cast_unsigned(),
            calibration.expires.cast_unsigned(),
            calibration.ahead_of_wall.cast_unsigned(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000_000_000;

    #[test]
    fn concurrent_clock_readings_are_monotonic_with_earliest_at_most_latest() {
        let clock = SystemClock::new(0);
        let read = || {
            let mut last = clock.now();
            for _ in 0..400_000 {
                let now = clock.now();
                assert!(now.earliest <= now.latest, "{now:?}");
                assert!(now.earliest >= last.earliest && now.latest >= last.latest);
                last = now;
            }
        };
        std::thread::scope(|threads| {
            for _ in 0..8 {
                threads.spawn(read);
            }
        });
    }

    #[test]
    fn time_keeps_advancing_after_the_wall_clock_is_set_back() {
        let clock = SystemClock::new(0);
        let ahead = clock.follow(machine_time().plus_nanos(HOUR));
        let child = SystemClock::new(0);
        child.import(clock.export());
        for clock in [clock, child] {
            assert!((0..10_000_000).any(|_| clock.now().earliest > ahead.plus_nanos(1_000)));
            assert!(clock.time_of_day() < ahead.minus_nanos(HOUR / 2));
            assert!(clock.ahead_of_wall() > Duration::from_nanos(HOUR / 2));
        }
    }

    #[test]
    fn clock_bounds_stay_monotonic_across_calibrations() {
        let clock = SystemClock::new(0);
        let (hour, start) = (HOUR.cast_signed(), counter_nanos());
        let calibrate = |at, error: i64| {
            let (earliest_offset, latest_offset) = (hour - error, hour + error);
            clock.calibrate(Calibration {
                at,
                earliest_offset,
                latest_offset,
                ..Calibration::default()
            });
            clock.now()
        };
        let sharp = calibrate(start, 0);
        let vague = calibrate(start + 1, hour);
        assert!(vague.earliest >= sharp.earliest && vague.latest > sharp.latest);
        let again = calibrate(start + 2, 0);
        assert!(again.earliest >= vague.earliest && again.latest >= vague.latest);
        let child = SystemClock::new(0);
        child.import(clock.export());
        assert_eq!(child.calibration(), clock.calibration());
        assert!(child.now().latest >= again.latest && !child.is_synchronized());
    }
}
