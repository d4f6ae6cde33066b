//! The size of a stream's receive window, which follows the product of bandwidth and delay.
//!
//! The bandwidth is the rate at which the receiver consumes messages, so the window of a stalled or
//! slow receiver does not grow. The streams of a connection share one budget for their growth.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::{WINDOW_BYTES, WINDOW_BYTES_MAX, WINDOW_GROWTH_BYTES_MAX};

/// A window holds the data of this many round trips, so that the rate can still rise.
const ROUND_TRIPS: f64 = 3.0;
/// A window that is too large shrinks by this fraction of the bytes that are consumed.
const SHRINK_FRACTION: usize = 4;

/// By how many bytes the windows of one connection exceed [`WINDOW_BYTES`].
#[derive(Clone, Default)]
pub(crate) struct Growth(Arc<Mutex<usize>>);

pub(crate) struct Window {
    bytes: usize,
    growth: Growth,
    granted_at: Instant,
}

impl Window {
    pub fn new(growth: Growth, now: Instant) -> Window {
        Window { bytes: WINDOW_BYTES, growth, granted_at: now }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Resizes the window after the receiver has consumed `taken` bytes since the last call, and
    /// returns the credit to grant. `round_trip` is `None` within a region.
    pub fn grant(&mut self, taken: usize, round_trip: Option<Duration>, now: Instant) -> usize {
        let elapsed = now - std::mem::replace(&mut self.granted_at, now);
        let wanted = round_trip.map_or(0, |round_trip| {
            let periods = round_trip.div_duration_f64(elapsed.max(Duration::from_micros(1)));
            (taken as f64 * periods * ROUND_TRIPS) as usize
        });
        let (before, mut growth) = (self.bytes, self.growth.0.lock());
        let least = before.saturating_sub(taken / SHRINK_FRACTION).max(WINDOW_BYTES);
        let most = WINDOW_BYTES_MAX.min(before + WINDOW_GROWTH_BYTES_MAX - *growth);
        self.bytes = wanted.clamp(least, most);
        *growth = *growth + self.bytes - before;
        taken + self.bytes - before
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        *self.growth.0.lock() -= self.bytes - WINDOW_BYTES;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_TRIP: Option<Duration> = Some(Duration::from_millis(100));

    /// Consumes 1 MiB every `period_ms`, and checks that the credit accounts for each change of size.
    fn consume(window: &mut Window, round_trip: Option<Duration>, period_ms: u64) -> usize {
        for _ in 0..100 {
            let (before, now) =
                (window.bytes, window.granted_at + Duration::from_millis(period_ms));
            let credit = window.grant(1 << 20, round_trip, now);
            assert_eq!(before + credit - (1 << 20), window.bytes);
        }
        window.bytes
    }

    #[test]
    fn window_follows_the_rate_of_a_distant_receiver() {
        let mut window = Window::new(Growth::default(), Instant::now());
        assert_eq!(consume(&mut window, None, 0), WINDOW_BYTES);
        assert_eq!(consume(&mut window, ROUND_TRIP, 50), 6 << 20);
        assert_eq!(consume(&mut window, ROUND_TRIP, 0), WINDOW_BYTES_MAX);
        assert_eq!(consume(&mut window, ROUND_TRIP, 1_000), WINDOW_BYTES);
    }

    #[test]
    fn windows_of_a_connection_share_a_budget_that_ended_streams_return() {
        let growth = Growth::default();
        let new_window = || Window::new(growth.clone(), Instant::now());
        let mut windows: Vec<_> = std::iter::repeat_with(new_window).take(20).collect();
        let total: usize = windows.iter_mut().map(|window| consume(window, ROUND_TRIP, 0)).sum();
        assert_eq!(total, 20 * WINDOW_BYTES + WINDOW_GROWTH_BYTES_MAX);
        drop(windows);
        assert_eq!(consume(&mut new_window(), ROUND_TRIP, 0), WINDOW_BYTES_MAX);
    }
}
