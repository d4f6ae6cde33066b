//! Chooses the member from which a follower streams a journal. This is a state machine without I/O.
//!
//! A stream is silent while its journal is idle, and one large entry can take long. So a member's
//! health is judged by its announcements, which use another connection.
//!
//! A near member is preferred to the leader, which then sends each entry to fewer nodes. But it may be
//! cut off from the leader, so it must keep up: within one interval, it must announce the highest
//! position that any member has announced.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::journal::Position;
use tokio::time::Instant;

use super::announcer;
use super::nearby::Nearness;

/// A member that has not announced itself for this long is the last choice.
const SILENT_AFTER: Duration = announcer::INTERVAL.saturating_mul(3);
/// A member is forgotten once others have announced themselves for this long without it.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
/// How long other members are preferred to one whose stream has failed.
const FAILURE_PENALTY: Duration = Duration::from_secs(2);
/// How long a member that has not kept up counts as far.
const LAG_PENALTY: Duration = Duration::from_secs(5);
/// A little less than the interval between two announcements.
const CATCH_UP_TIME: Duration = announcer::INTERVAL.saturating_sub(Duration::from_millis(100));

struct Source {
    heard_at: Instant,
    end: Position,
    failed_at: Option<Instant>,
    /// The position that the member must reach, and since when.
    due: (Position, Instant),
    lagged_at: Option<Instant>,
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
        let due = (self.0.values().map(|source| source.end).fold(end, Ord::max), now);
        let new = Source { heard_at: now, end, failed_at: None, due, lagged_at: None };
        let source = self.0.entry(node).or_insert(new);
        (source.heard_at, source.end) = (now, end);
        if now - source.due.1 >= CATCH_UP_TIME {
            source.lagged_at = if end < source.due.0 { Some(now) } else { source.lagged_at };
            source.due = due;
        }
        self.0.retain(|_, source| now - source.heard_at < FORGOTTEN_AFTER);
    }

    pub fn failed(&mut self, node: u64, now: Instant) {
        self.0.entry(node).and_modify(|source| source.failed_at = Some(now));
    }

    /// The nearest member that keeps up. Among equally near ones it is the leader, which has each entry
    /// first, or else a member that has more than the follower.
    pub fn choose(
        &self,
        situation: Situation,
        is_reachable: impl Fn(u64) -> bool,
        nearness: impl Fn(u64) -> Nearness,
    ) -> Option<u64> {
        let Situation { now, leader, current, delivered } = situation;
        let rank = |(node, source): &(&u64, &Source)| {
            let keeps_up = source.lagged_at.is_none_or(|at| now - at >= LAG_PENALTY);
            (
                is_reachable(**node),
                now - source.heard_at < SILENT_AFTER,
                source.failed_at.is_none_or(|at| now - at >= FAILURE_PENALTY),
                if keeps_up { nearness(**node) } else { Nearness::Far },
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
            let situation = Situation { now, leader: Some(1), current, delivered };
            sources.choose(situation, |_| true, |_| Nearness::Far)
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

    #[test]
    fn follower_prefers_a_near_member_while_that_keeps_up_with_the_leader() {
        let (start, mut sources) = (Instant::now(), Sources::default());
        let nearness =
            |node: u64| [Nearness::Far, Nearness::Region, Nearness::Zone][node as usize - 1];
        let mut chosen = Vec::new();
        for round in 0..18 {
            let now = start + announcer::INTERVAL * round as u32;
            // The other members are always a little behind, and node 3 is cut off for a while.
            let ends = [round * 10 + 5, round * 10, if round / 3 == 1 { 20 } else { round * 10 }];
            (1..).zip(ends).for_each(|(node, end)| sources.heard(node, Position(end), now));
            let (current, delivered) = (chosen.last().copied(), Position(round * 10));
            let situation = Situation { now, leader: Some(1), current, delivered };
            chosen.extend(sources.choose(situation, |_| true, nearness));
        }
        assert_eq!(chosen, [&[3; 3][..], &[2; 12], &[3; 3]].concat());
    }
}
