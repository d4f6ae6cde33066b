//! Tells the adjudicators whether the cluster's shape permits a short timestamp lead.
//!
//! With that lead, a node's snapshots need not wait only if it learns of a commit within half a round trip of the
//! append, or knows all pending commits. The first holds for one of at most three voters, and the second for the
//! leader of all journals.

use protocol::slots::SlotSet;

use crate::member::Context;
use crate::transfer::streams::regions;

/// With more voters, the leader and one other voter are not a quorum.
const VOTERS_MAX: usize = 3;

/// `readers` are the other nodes that run transactions.
pub(crate) fn is_possible(context: &Context, readers: &[u64]) -> bool {
    let Context { membership, journals, .. } = context;
    let own = u64::from(membership.node_id());
    // A node that lacks rows would read them from the leader, below whose watermark they must be.
    let holds_all_rows = |node: &u64| {
        let record = u32::try_from(*node).ok().and_then(|node| membership.get(node));
        record.is_some_and(|record| record.held_slots() == SlotSet::ALL)
    };
    let is_suitable = |status: journal::GroupStatus| {
        let voters = || status.members.iter().filter(|one| one.is_voter).map(|one| one.node);
        status.leader == Some(own)
            && voters().count() <= VOTERS_MAX
            && readers.iter().all(|reader| voters().any(|voter| voter == *reader))
    };
    regions::are_several(membership)
        && readers.iter().chain([&own]).all(holds_all_rows)
        && context.journal_ids().all(|journal| journals.status(journal).is_ok_and(is_suitable))
}
