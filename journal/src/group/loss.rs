//! Going on, without losing an entry, when exactly half of the voters are lost for good.
//!
//! Of six voters four are a majority. Three that are left can neither elect nor decide, but they have everything: whatever four
//! had, one of any three has. Quorums need only meet each other (Howard, Malkhi and Spiegelman, *Flexible Paxos*, 2016), and *all
//! three survivors* meets every four. So that is made a quorum: each survivor answers its own group in the name of one lost voter,
//! always with yes, and sends nothing to any of the lost ones.
//!
//! ```text
//!  voters 1 2 3 4 5 6      lost 1 4 6      a majority is now: 2, 3, 5 and the stand-in for 1
//! ```
//!
//! Only the survivor with the longest log gets the votes of all three, and what it decides is on all three. Its first decision is
//! that the survivors are the voters, by Raft's usual change of members; a yes of somebody without a vote then means nothing.
//! Nothing of this is on disk: a survivor that restarts before is told again.
//!
//! The other half is a quorum by the same argument, and the two do not meet. Only an operator can know that it is gone.
//!
//! Upholds: D1, F1

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::raft::{AppendEntriesResponse, SnapshotResponse, VoteResponse};
use parking_lot::RwLock;

use super::network::{GroupRequest, GroupResponse, TransportError, UNREACHABLE_PAUSE};

/// The lost half of a group's voters; empty as a rule. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Loss(Arc<RwLock<BTreeSet<u64>>>);

impl Loss {
    pub fn declare(&self, voters: BTreeSet<u64>) {
        *self.0.write() = voters;
    }

    pub fn includes(&self, node: u64) -> bool {
        self.0.read().contains(&node)
    }

    /// What a lost voter is taken to say.
    pub async fn answer(
        &self,
        node: u64,
        request: &GroupRequest,
    ) -> Result<GroupResponse, TransportError> {
        let has_stand_in = self.0.read().first() == Some(&node);
        match request {
            GroupRequest::Append(_) if has_stand_in => {
                Ok(GroupResponse::Append(AppendEntriesResponse::Success))
            }
            GroupRequest::Vote(asked) | GroupRequest::PreVote(asked) if has_stand_in => {
                Ok(GroupResponse::Vote(VoteResponse::new(asked.vote, None, true)))
            }
            GroupRequest::Snapshot { vote, .. } if has_stand_in => {
                Ok(GroupResponse::Snapshot(SnapshotResponse::new(*vote)))
            }
            _ => {
                tokio::time::sleep(UNREACHABLE_PAUSE).await;
                Err(TransportError { reason: format!("node {node} is lost") })
            }
        }
    }
}
