//! How many voters each journal should have, has, and hears from, as this node sees it.

use protocol::JournalId;

use crate::Member;
use crate::placement::wanted_voters;

/// The voters of one journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterCount {
    pub journal: JournalId,
    /// `--journal-replicas`, or the largest odd number of nodes that may vote if there are fewer. Dead nodes count until
    /// they are decommissioned.
    pub wanted: usize,
    /// The voters that answered the last round of heartbeats.
    pub live: usize,
}

impl Member {
    /// A journal has lost redundancy while `live` is below `wanted`.
    pub fn voter_counts(&self) -> Vec<VoterCount> {
        let wanted = wanted_voters(&self.membership().nodes(), &self.membership().settings());
        let is_live = |member: &&journal::Member| {
            let answers = |node| self.heartbeats().last_response(node).is_some();
            member.votes && u32::try_from(member.node).is_ok_and(answers)
        };
        let count = |journal| {
            let status = self.journals().status(journal);
            let live = status.map_or(0, |status| status.members.iter().filter(is_live).count());
            VoterCount { journal, wanted, live }
        };
        (0..self.shards().shard_count()).map(JournalId).map(count).collect()
    }
}
