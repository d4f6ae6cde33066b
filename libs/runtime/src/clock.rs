//! The clock: the only place where time comes from.

mod kernel;

pub use kernel::kernel_clock_error;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use protocol::{ClockReading, Timestamp};

/// Tells an interval that contains true time.
///
/// Contract: `earliest` and `latest` never go back between two calls on one clock object.
pub trait Clock: Send + Sync {
    fn now(&self) -> ClockReading;

    /// What another process of this machine gives to [`SystemClock::set_anchor`] to tell the same time; zero for none.
    fn anchor(&self) -> Timestamp {
        Timestamp::ZERO
    }
}

/// A clock with an anchor does not follow the machine's when that is set by more than this.
pub const JUMP_LIMIT: Duration = Duration::from_millis(500);

/// The time of day as the machine tells it, jumps and all.
pub fn machine_time() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX / 2))
}

/// When the machine was started, going by its time of day. It changes only when that is set: keepers of time that make it run
/// faster or slower do the same to the time since the start.
pub fn machine_anchor() -> Timestamp {
    machine_time().minus_nanos(uptime_nanos())
}

fn uptime_nanos() -> u64 {
    let uptime = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    uptime.tv_sec.unsigned_abs() * 1_000_000_000 + uptime.tv_nsec.unsigned_abs()
}

/// The operating system's clock with a bound on its error; never runs backwards.
#[derive(Debug)]
pub struct SystemClock {
    anchor: AtomicU64,
    error_nanos: AtomicU64,
    earliest: AtomicU64,
    latest: AtomicU64,
}

impl SystemClock {
    /// `error_nanos`: how far the clock may be from true time, either way. Zero for a process that compares only with
    /// itself.
    pub fn new(error_nanos: u64) -> SystemClock {
        SystemClock {
            anchor: AtomicU64::new(0),
            error_nanos: AtomicU64::new(error_nanos),
            earliest: AtomicU64::new(0),
            latest: AtomicU64::new(0),
        }
    }

    /// What is known of the error from now on.
    pub fn set_error(&self, error: Duration) {
        let nanos = u64::try_from(error.as_nanos()).unwrap_or(u64::MAX);
        self.error_nanos.store(nanos, Ordering::Relaxed);
    }

    /// Takes a [`machine_anchor`] for true. While the machine's time is more than [`JUMP_LIMIT`] away from what follows from it,
    /// this clock counts on from the anchor: one timestamp from the future in a journal would stop all commits until then.
    pub fn set_anchor(&self, anchor: Timestamp) {
        self.anchor.store(anchor.0, Ordering::Relaxed);
    }

    fn read(&self) -> u64 {
        let told = machine_time().0;
        let counted = match self.anchor() {
            Timestamp::ZERO => return told,
            anchor => anchor.plus_nanos(uptime_nanos()).0,
        };
        if Duration::from_nanos(told.abs_diff(counted)) > JUMP_LIMIT { counted } else { told }
    }

    pub fn error(&self) -> Duration {
        Duration::from_nanos(self.error_nanos.load(Ordering::Relaxed))
    }
}

impl Clock for SystemClock {
    fn anchor(&self) -> Timestamp {
        Timestamp(self.anchor.load(Ordering::Relaxed))
    }

    fn now(&self) -> ClockReading {
        let now = self.read();
        let error = self.error_nanos.load(Ordering::Relaxed);
        // Both limits that an earlier reading gave are still true: that time has passed the earliest, and a latest that is
        // too late only makes the interval wider.
        let (earliest, latest) = (now.saturating_sub(error), now.saturating_add(error));
        // Whoever raised `earliest` had raised `latest` before: looked at last, it is never the smaller of the two.
        self.latest.fetch_max(latest, Ordering::Relaxed);
        let earliest = self.earliest.fetch_max(earliest, Ordering::AcqRel).max(earliest);
        let latest = self.latest.load(Ordering::Relaxed);
        ClockReading { earliest: Timestamp(earliest), latest: Timestamp(latest) }
    }
}

/// A clock that a test moves by hand.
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_clock_never_runs_backwards() {
        let clock = SystemClock::new(5);
        let mut last = clock.now();
        for _ in 0..1_000 {
            let now = clock.now();
            assert!(now.earliest >= last.earliest && now.latest.nanos_since(now.earliest) == 10);
            last = now;
        }
    }

    #[test]
    fn no_reading_begins_after_its_end_however_threads_meet() {
        let clock = SystemClock::new(0);
        let read = || {
            for _ in 0..400_000 {
                let now = clock.now();
                assert!(now.earliest <= now.latest, "{now:?}");
            }
        };
        std::thread::scope(|threads| {
            for _ in 0..8 {
                threads.spawn(read);
            }
        });
    }

    #[test]
    fn a_jump_of_the_machines_time_is_followed_only_when_the_anchor_moves() {
        const HOUR: u64 = 3_600_000_000_000;
        let clock = SystemClock::new(0);
        clock.set_anchor(machine_anchor().minus_nanos(HOUR));
        assert!(clock.now().latest < machine_time().minus_nanos(HOUR / 2));
        clock.set_anchor(machine_anchor());
        assert!(clock.now().earliest > machine_time().minus_nanos(HOUR / 2));
    }

    #[test]
    fn neither_limit_goes_back_when_the_error_changes() {
        let clock = SystemClock::new(0);
        let sharp = clock.now();
        clock.set_error(Duration::from_secs(1));
        let vague = clock.now();
        assert!(vague.earliest >= sharp.earliest && vague.latest > sharp.latest);
        clock.set_error(Duration::ZERO);
        let again = clock.now();
        assert!(again.earliest > vague.earliest && again.latest >= vague.latest);
    }
}
