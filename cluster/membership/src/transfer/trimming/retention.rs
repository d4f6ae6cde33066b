//! Decides how much of a journal is kept for members that lag behind.
//!
//! An entry is kept until every member's storage has applied it durably, unless the log exceeds its
//! size limit. A member that needs a trimmed entry must copy another node's storage
//! ([`crate::transfer::resync`]). So even when the log is over its limit, an entry is trimmed only if the
//! lagging member can copy from a node whose storage has applied the entry durably. Without such a
//! node, the log is the member's only way to catch up, and is kept at any size.
//!
//! A member can also copy its slots from several nodes. For that, a majority of each slot's holders
//! must have applied the entry durably.
//!
//! Each node reports what its backup, standbys and replication slots need. That is kept within the
//! size limit. Replication slots have a limit of their own, which each member applies itself.
//!
//! Upholds: P3

use std::cmp::Reverse;

use protocol::journal::Position;
use protocol::slots::SlotSet;

use crate::table::record::NodeRecord;

/// The lower bound on the default size limit of the WAL. All journals share that WAL.
const DEFAULT_LIMIT_BYTES: u64 = 1 << 30;

/// The size limit of the log. The default is at least the size of storage, because replaying a log
/// that is smaller than storage is cheaper than copying storage.
pub fn limit_bytes(configured: Option<u64>, storage_bytes: u64) -> u64 {
    configured.unwrap_or(storage_bytes.max(DEFAULT_LIMIT_BYTES))
}

/// One node's membership row, and the journal position that the node's storage is known to have
/// applied durably.
pub struct Progress {
    /// The member's row in the membership table, or `None` if this node has not applied that row
    /// yet.
    pub record: Option<NodeRecord>,
    pub durable: Position,
    /// The node's readers need the entries after this position.
    pub retained: Option<Position>,
}

/// The position that a majority of the holders of each of `slots` have reached. Of two holders, one
/// is enough, because the other is the lagging member.
fn majority_position(slots: SlotSet, nodes: &[(&NodeRecord, Position)]) -> Option<Position> {
    let kept: Vec<_> = nodes.iter().map(|(record, at)| (record.kept_slots(), *at)).collect();
    let of_slot = |slot: u8| {
        let holders = kept.iter().filter(|(slots, _)| slots.contains(slot));
        let mut positions: Vec<Position> = holders.map(|(_, at)| *at).collect();
        positions.sort_unstable_by_key(|at| Reverse(*at));
        let last_needed = if positions.len() == 2 { 0 } else { positions.len() / 2 };
        positions.get(last_needed).copied().unwrap_or_default()
    };
    slots.iter().map(of_slot).min()
}

/// The position up to which `member` can copy its rows from the nodes.
pub fn copyable_position(member: &NodeRecord, own: &Progress, others: &[Progress]) -> Position {
    let nodes = others.iter().chain([own]);
    let nodes: Vec<_> = nodes.filter_map(|one| Some((one.record.as_ref()?, one.durable))).collect();
    let is_complete = |source: &NodeRecord| source.missing_for(member) == Some(SlotSet::NONE);
    let from_one = nodes.iter().filter(|(one, _)| is_complete(one)).map(|(_, at)| *at).max();
    let from_several = majority_position(member.wanted_slots(), &nodes);
    // A placed node's single source may drop the slots before the node is back.
    let position = if member.wanted.is_some() {
        from_several.or(from_one)
    } else {
        from_several.max(from_one)
    };
    position.unwrap_or_default()
}

/// Chooses the position up to which a journal is trimmed. `own` is this node's progress, and
/// `others` is that of the other members. `at_limit` is the trim position that would bring the log
/// down to its size limit.
pub fn trim_position(own: &Progress, others: &[Progress], at_limit: Position) -> Position {
    let needs_after = |member: &Progress| {
        let needed =
            member.retained.map_or(member.durable, |at| at.max(at_limit).min(member.durable));
        if member.durable >= at_limit {
            return needed;
        }
        let in_snapshot =
            member.record.as_ref().map(|it| copyable_position(it, own, others)).unwrap_or_default();
        needed.max(at_limit.min(in_snapshot))
    };
    others.iter().map(needs_after).fold(own.durable, Position::min)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::record::{NodeState, Role};

    fn progress((kind, durable): (&str, u64)) -> Progress {
        let full = NodeRecord::default();
        let record = match kind {
            "full" => Some(full),
            "joining" => Some(NodeRecord { state: NodeState::Joining, ..full }),
            "witness" => Some(NodeRecord { role: Role::Witness, ..full }),
            "unknown" => None,
            share => Some(NodeRecord {
                role: Role::Storage,
                share: share.parse().expect("a share"),
                ..full
            }),
        };
        Progress { record, durable: Position(durable), retained: None }
    }

    /// The journal entries that a lagging node needs are trimmed only if that node can copy storage
    /// from another node instead.
    #[test]
    fn oversized_journal_is_trimmed_only_as_far_as_lagging_nodes_can_recover() {
        // Each case lists three things: the members with their durable positions (this node first),
        // the trim position that would bring the log down to its size limit, and the expected trim
        // position.
        for (members, at_limit, expected) in [
            ([("full", 90), ("full", 80), ("full", 10)], 0, 10),
            ([("full", 90), ("full", 80), ("full", 10)], 50, 50),
            ([("full", 90), ("full", 80), ("full", 70)], 50, 70),
            ([("full", 20), ("full", 80), ("full", 70)], 50, 20),
            ([("full", 90), ("witness", 5), ("joining", 0)], 50, 50),
            ([("witness", 90), ("full", 30), ("full", 10)], 50, 30),
            ([("witness", 90), ("joining", 90), ("full", 10)], 50, 10),
            ([("1/2", 90), ("1/2", 90), ("2/2", 10)], 50, 10),
            ([("1/2", 90), ("2/2", 90), ("4/4", 10)], 50, 50),
            ([("full", 90), ("full", 90), ("unknown", 0)], 50, 0),
        ] {
            let [own, others @ ..] = members.map(progress);
            let found = trim_position(&own, &others, Position(at_limit));
            assert_eq!(found, Position(expected), "{members:?} with the limit at {at_limit}");
        }
    }

    #[test]
    fn readers_on_a_follower_hold_the_log_up_to_its_size_limit() {
        for (durable, at_limit, expected) in [(80, 0, 20), (80, 50, 50), (10, 0, 10), (40, 50, 50)]
        {
            let follower = Progress { retained: Some(Position(20)), ..progress(("1/2", durable)) };
            let (own, other) = (progress(("full", 90)), progress(("full", 90)));
            let found = trim_position(&own, &[other, follower], Position(at_limit));
            assert_eq!(found, Position(expected), "at {durable} with the limit at {at_limit}");
        }
    }

    /// Checks: P3
    #[test]
    fn lagging_node_is_left_behind_once_a_majority_holds_each_of_its_slots() {
        let [own, others @ ..] = [("1/2", 90), ("2/2", 40), ("full", 10)].map(progress);
        assert_eq!(trim_position(&own, &others, Position(50)), Position(40));
        for (second, expected) in [(20, 20), (80, 50)] {
            let mut nodes = [("full", 90), ("full", second), ("full", 10)].map(progress);
            for record in nodes.iter_mut().filter_map(|one| one.record.as_mut()) {
                record.wanted = Some(SlotSet::ALL);
            }
            assert_eq!(trim_position(&nodes[0], &nodes[1..], Position(50)), Position(expected));
        }
    }
}
