//! Heartbeats and elections by the distance between voters.

use std::time::Duration;

/// Elections are not tuned finer: a busy machine pauses for so long.
const ELECTION_MS_MIN: u64 = 300;
/// Nor coarser: failover would take too long to be called one.
const ELECTION_MS_MAX: u64 = 5_000;

/// What [`crate::JournalConfig`] takes as `heartbeat_ms` and `election_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    pub heartbeat_ms: u64,
    pub election_ms: u64,
}

impl Timing {
    /// Heartbeats keep their pace, because followers with a shorter timeout depend on it, and so does the election after
    /// a leader's process has ended.
    pub fn with_min_election_timeout(self, minimum: Duration) -> Timing {
        let minimum_ms = u32::try_from(minimum.as_millis()).unwrap_or(u32::MAX);
        Timing { election_ms: self.election_ms.max(minimum_ms.into()), ..self }
    }
}

/// For voters whose longest round trip is the given one. An election must be rarer than lost heartbeats and several
/// round trips long, or candidates never hear of their votes before others stand.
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
    fn a_minimum_election_timeout_only_raises_the_timeout_and_keeps_heartbeats() {
        let derived = for_round_trip(Duration::from_millis(60));
        let with_minimum = |ms| derived.with_min_election_timeout(Duration::from_millis(ms));
        assert_eq!(with_minimum(300), derived);
        assert_eq!(with_minimum(9_000), Timing { election_ms: 9_000, ..derived });
    }

    #[test]
    fn elections_follow_the_distance_within_bounds() {
        let election = |ms| for_round_trip(Duration::from_millis(ms)).election_ms;
        assert_eq!([0, 1, 30, 60, 10_000].map(election), [300, 300, 350, 500, 5_000]);
        for ms in [0, 1, 30, 200] {
            let timing = for_round_trip(Duration::from_millis(ms));
            assert!(timing.heartbeat_ms * 3 < timing.election_ms && timing.heartbeat_ms >= 50);
        }
    }
}
