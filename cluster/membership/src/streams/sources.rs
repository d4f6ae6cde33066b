//! Chooses the member from which a follower streams a journal. This is a state machine without I/O.
//!
//! A stream is silent while its journal is idle, and one large entry can take long. So a member's
//! health is judged by its announcements, which use another connection.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::journal::Position;
use tokio::time::Instant;

use super::announcer;

/// A member that has not announced itself for this long is the last choice.
const SILENT_AFTER: Duration = announcer::INTERVAL.saturating_mul(3);
/// A member is forgotten once others have announced themselves for this long without it.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
/// How long other members are preferred to one whose stream has failed.
const FAILURE_PENALTY: Duration = Duration::from_secs(2);

struct Source {
    heard_at: Instant,
    end: Position,
    failed_at: Option<Instant>,
}

/// The members that have announced a journal.
#[derive(Default)]
pub struct Sources(BTreeMap<u64, Source>);

/// What the follower knows when it chooses.
#[derive(Clone, Copy)]
pub struct Situation {
    pub now: Instant,
    pub leader: Option<u64>,
    /// The source of the open stream.
    pub current: Option<u64>,
    pub delivered: Position,
}

impl Sources {
    pub fn heard(&mut self, node: u64, end: Position, now: Instant) {
        let failed_at = self.0.get(&node).and_then(|known| known.failed_at);
        self.0.insert(node, Source { heard_at: now, end, failed_at });
        self.0.retain(|_, source| now - source.heard_at < FORGOTTEN_AFTER);
    }

    pub fn failed(&mut self, node: u64, now: Instant) {
        self.0.entry(node).and_modify(|source| source.failed_at = Some(now));
    }

    /// The leader, which has each entry first, or else a member that has more than the follower.
    pub fn choose(&self, situation: Situation, is_reachable: impl Fn(u64) -> bool) -> Option<u64> {
        let Situation { now, leader, current, delivered } = situation;
        let rank = |(node, source): &(&u64, &Source)| {
            (
                is_reachable(**node),
                now - source.heard_at < SILENT_AFTER,
                source.failed_at.is_none_or(|at| now - at >= FAILURE_PENALTY),
                Some(**node) == leader,
                source.end > delivered,
                Some(**node) == current,
                source.end,
            )
        };
        self.0.iter().max_by_key(rank).map(|(node, _)| *node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follower_prefers_the_leader_and_leaves_a_silent_failed_or_stuck_source() {
        let (start, mut sources) = (Instant::now(), Sources::default());
        let at = |millis| start + Duration::from_millis(millis);
        let choose = |sources: &Sources, millis, current, delivered| {
            let (now, delivered) = (at(millis), Position(delivered));
            sources.choose(Situation { now, leader: Some(1), current, delivered }, |_| true)
        };
        assert_eq!(choose(&sources, 0, None, 0), None);
        for (node, end) in [(1, 10), (2, 10), (3, 9)] {
            sources.heard(node, Position(end), at(0));
        }
        assert_eq!(choose(&sources, 0, Some(2), 5), Some(1));
        assert_eq!(choose(&sources, 5_000, Some(1), 5), Some(1), "all are silent");
        sources.heard(2, Position(20), at(5_000));
        sources.heard(3, Position(15), at(5_000));
        assert_eq!(choose(&sources, 5_000, Some(1), 10), Some(2), "the leader is silent");
        assert_eq!(choose(&sources, 5_000, Some(3), 10), Some(3), "it has more to send");
        assert_eq!(choose(&sources, 5_000, Some(3), 15), Some(2), "it is stuck");
        sources.failed(1, at(5_000));
        sources.heard(1, Position(20), at(6_000));
        assert_eq!(choose(&sources, 6_000, Some(2), 20), Some(2));
        assert_eq!(choose(&sources, 7_000, Some(2), 20), Some(1));
    }
}
