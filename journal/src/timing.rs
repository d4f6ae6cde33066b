//! Derives the heartbeat interval and election timeout from the round-trip time between voters.

use std::time::Duration;

/// The shortest election timeout. It cannot be lower, because a busy machine can pause for almost
/// this long.
const ELECTION_MS_MIN: u64 = 300;
/// The longest election timeout, which bounds the failover time.
const ELECTION_MS_MAX: u64 = 5_000;

/// The values of `heartbeat_ms` and `election_ms` in [`crate::JournalConfig`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    pub heartbeat_ms: u64,
    pub election_ms: u64,
}

impl Timing {
    /// Raises the election timeout to at least `minimum`. The heartbeat interval is left unchanged
    /// for two reasons. First, heartbeats must stay frequent enough for nodes that have a shorter
    /// election timeout. Second, when a leader's process exits, the followers hold an early
    /// election whose delay grows with the heartbeat interval.
    pub fn with_min_election_timeout(self, minimum: Duration) -> Timing {
        let minimum_ms = u32::try_from(minimum.as_millis()).unwrap_or(u32::MAX);
        Timing { election_ms: self.election_ms.max(minimum_ms.into()), ..self }
    }
}

/// The timing for a Raft group in which the longest round trip between voters is `longest`. The
/// election timeout must outlast a few lost heartbeats. It must also span several round trips, so
/// that a candidate receives its votes before another voter campaigns.
pub fn for_round_trip(longest: Duration) -> Timing {
    let round_trip_ms = u64::try_from(longest.as_millis()).unwrap_or(ELECTION_MS_MAX);
    let election_ms =
        (200 + 5 * round_trip_ms.min(ELECTION_MS_MAX)).clamp(ELECTION_MS_MIN, ELECTION_MS_MAX);
    Timing { heartbeat_ms: election_ms / 5, election_ms }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raising_the_election_timeout_leaves_the_heartbeat_interval_unchanged() {
        let derived = for_round_trip(Duration::from_millis(60));
        let with_minimum = |ms| derived.with_min_election_timeout(Duration::from_millis(ms));
        assert_eq!(with_minimum(300), derived);
        assert_eq!(with_minimum(9_000), Timing { election_ms: 9_000, ..derived });
    }

    #[test]
    fn election_timeout_scales_with_round_trip_within_bounds() {
        let election = |ms| for_round_trip(Duration::from_millis(ms)).election_ms;
        assert_eq!([0, 1, 30, 60, 10_000].map(election), [300, 300, 350, 500, 5_000]);
        for ms in [0, 1, 30, 200] {
            let timing = for_round_trip(Duration::from_millis(ms));
            assert!(timing.heartbeat_ms * 3 < timing.election_ms && timing.heartbeat_ms >= 50);
        }
    }
}
