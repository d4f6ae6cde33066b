//! Chooses the size of a large transaction's steps, and how many of them are in flight.
//!
//! A step's *delay* is the time that it takes beyond the latency of a small commit. It estimates how
//! long the step holds up other commits, on a link or in storage, whatever the distance to the quorum.
//! Steps grow while their delay is short. With a long delay they shrink, and then become fewer.

use std::time::Duration;

use protocol::threshold::Threshold;

use crate::Committer;

/// The size limits, in bytes and in keys, for each small commit of a large transaction. The limits
/// bound how long one such commit delays other commits, both on a slow link and in storage.
pub const STEP_BYTES: Threshold = Threshold::new(512 << 10, 64..=2_048);
pub const STEP_KEYS: Threshold = Threshold::new(4_096, 2..=32);
/// The size limits, in bytes and in keys, for each small commit of a large transaction when there
/// is only one node. No network is involved, so the limits are higher than `STEP_BYTES` and
/// `STEP_KEYS`. They are high enough for storage to write the commit straight to a file.
const LOCAL_STEP: (Threshold, Threshold) =
    (Threshold::new(4 << 20, 64..=2_048), Threshold::new(32 << 10, 2..=32));
/// In a cluster, the first step has this fraction of `STEP_BYTES`, because it measures the latency.
const FIRST_STEP_FRACTION: usize = 4;
/// The least time between two steps that are in flight together, in milliseconds. A link of
/// 100 Mbit/s carries `STEP_BYTES` in this time.
pub const STEP_INTERVAL: Threshold = Threshold::new(40, 1..=4);
/// A shorter delay doubles the size of the steps, and a longer one than `LONG_DELAY` halves it.
const SHORT_DELAY: Duration = Duration::from_millis(40);
const LONG_DELAY: Duration = Duration::from_millis(120);
const DOUBLINGS_MAX: u32 = 3;
const IN_FLIGHT_MAX: u32 = 16;
/// The assumed size of one staged key and value, used to estimate a number of bytes from a number
/// of keys.
pub const TYPICAL_CLAIM_BYTES: usize = 128;

/// In a cluster, steps begin at `STEP_BYTES` and `STEP_KEYS`, and grow towards `LOCAL_STEP`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pace {
    doublings: u32,
    /// The shortest time that a step has taken. Zero unless the first one was small.
    latency: Duration,
    /// How many steps may be in flight beside the oldest one.
    overlapping: u32,
}

/// How many further steps can begin, one in each interval, before a step of this latency ends.
fn intervals_in(latency: Duration) -> u32 {
    (latency.div_duration_f64(STEP_INTERVAL.duration()) as u32).min(IN_FLIGHT_MAX - 1)
}

impl Pace {
    /// The pace after a first, small step that has taken `latency`.
    pub fn with_latency(latency: Duration) -> Pace {
        Pace { doublings: 0, latency, overlapping: intervals_in(latency) }
    }

    /// The size limit of a transaction's first step, in bytes.
    pub fn first_bytes(committer: &Committer) -> usize {
        match committer.node.others_commit() {
            true => STEP_BYTES.get() / FIRST_STEP_FRACTION,
            false => LOCAL_STEP.0.get(),
        }
    }

    /// The size limits of the next commit, in bytes and in keys. `done` is the number of keys that
    /// have been committed so far.
    pub fn size(self, committer: &Committer, done: usize) -> (usize, usize) {
        let choose =
            |least: Threshold, local: Threshold, done| match committer.node.others_commit() {
                true => (least.after(done) << self.doublings)
                    .min(local.after(done).max(least.after(done))),
                false => local.after(done),
            };
        let bytes = choose(STEP_BYTES, LOCAL_STEP.0, done * TYPICAL_CLAIM_BYTES);
        (bytes, choose(STEP_KEYS, LOCAL_STEP.1, done))
    }

    pub fn in_flight_max(self) -> usize {
        1 + self.overlapping as usize
    }

    /// The pace after a step that began at the pace `earlier`, and has taken `elapsed`.
    pub fn after(mut self, earlier: Pace, elapsed: Duration) -> Pace {
        self.latency = self.latency.min(elapsed);
        let delay = elapsed - self.latency;
        // Overlapping steps must still fit into their interval once they are doubled.
        let short_delay = if self.overlapping > 0 { SHORT_DELAY / 2 } else { SHORT_DELAY };
        // A step of another size says nothing about the present one.
        if earlier.doublings == self.doublings {
            if delay < short_delay {
                self.doublings = (self.doublings + 1).min(DOUBLINGS_MAX);
            } else if delay > LONG_DELAY {
                self.doublings = self.doublings.saturating_sub(1);
            }
        }
        if delay <= LONG_DELAY.max(self.latency) {
            self.overlapping += 1;
        } else if earlier.overlapping <= self.overlapping {
            // One stall delays all steps in flight, but halves their number only once.
            self.overlapping /= 2;
        }
        self.overlapping = self.overlapping.min(intervals_in(self.latency));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_steps(mut pace: Pace, count: usize, milliseconds: u64) -> Pace {
        for _ in 0..count {
            pace = pace.after(pace, Duration::from_millis(milliseconds));
        }
        pace
    }

    #[test]
    fn steps_grow_at_any_distance_and_overlap_only_at_a_long_one() {
        for (latency, in_flight) in [(2, 1), (39, 1), (110, 3), (320, 9), (5_000, 16)] {
            let pace = Pace::with_latency(Duration::from_millis(latency));
            let pace = after_steps(pace, 5, latency + 10);
            assert_eq!((pace.doublings, pace.in_flight_max()), (DOUBLINGS_MAX, in_flight));
        }
        assert_eq!(after_steps(Pace::default(), 5, 320), Pace::default(), "no latency is known");
    }

    #[test]
    fn steps_that_queue_become_small_and_sequential_and_then_recover() {
        let fast = after_steps(Pace::with_latency(Duration::from_millis(320)), 3, 325);
        let slow = after_steps(fast, 8, 900);
        assert_eq!((slow.doublings, slow.in_flight_max()), (0, 1));
        assert_eq!(after_steps(slow, 8, 325), fast);
    }

    #[test]
    fn steps_that_were_in_flight_together_change_the_pace_once() {
        let first = Pace::with_latency(Duration::from_millis(320));
        let pace = (0..9).fold(first, |pace, _| pace.after(first, Duration::from_millis(325)));
        assert_eq!(pace.doublings, 1);
        let pace = (0..9).fold(first, |pace, _| pace.after(first, Duration::from_millis(900)));
        assert_eq!(pace.in_flight_max(), 5);
    }
}
