//! Decides how much of a journal is kept for members that lag behind.
//!
//! An entry is kept until every member's storage has applied it durably, unless the log exceeds its
//! size limit. A member that needs a trimmed entry must copy another node's storage
//! ([`crate::resync`]). So even when the log is over its limit, an entry is trimmed only if the
//! lagging member can copy from a node whose storage has applied the entry durably. Without such a
//! node, the log is the member's only way to catch up, and is kept at any size.

use protocol::journal::Position;

use crate::record::NodeRecord;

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
}

/// Chooses the position up to which a journal is trimmed. `own` is this node's progress, and
/// `others` is that of the other members. `at_limit` is the trim position that would bring the log
/// down to its size limit.
pub fn trim_position(own: &Progress, others: &[Progress], at_limit: Position) -> Position {
    let in_snapshot = |member: &NodeRecord| {
        let can_seed = |source: &NodeRecord| source.can_seed(member.role, member.share);
        let sources = others.iter().chain([own]);
        let sources = sources.filter(|source| source.record.as_ref().is_some_and(can_seed));
        sources.map(|source| source.durable).max()
    };
    let needs_after = |member: &Progress| {
        if member.durable >= at_limit {
            return member.durable;
        }
        let in_snapshot = member.record.as_ref().and_then(in_snapshot).unwrap_or_default();
        member.durable.max(at_limit.min(in_snapshot))
    };
    others.iter().map(needs_after).fold(own.durable, Position::min)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{NodeState, Role};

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
        Progress { record, durable: Position(durable) }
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
}
