//! Restores a quorum, without losing an entry, after exactly half of the voters are permanently
//! lost.
//!
//! Six voters have a quorum of four. Three survivors can neither elect a leader nor commit, but
//! every committed entry is on at least one of them. Quorums only need to intersect (Howard, Malkhi
//! and Spiegelman, *Flexible Paxos*, 2016), and the set of all three survivors intersects every set
//! of four. To make that set a quorum, each survivor sends nothing to the lost voters, and
//! simulates one of them, the *stand-in*, which grants every request.
//!
//! ```text
//!  voters 1 2 3 4 5 6      lost 1 4 6      a majority is now: 2, 3, 5 and the stand-in for 1
//! ```
//!
//! A candidate needs the votes of all three survivors, so only the most advanced log wins, and
//! every new commit is on all three. The new leader first makes the survivors the only voters, by
//! an ordinary membership change. The stand-in's responses then no longer count. This state is not
//! persisted: if a survivor restarts before the change, the loss must be declared to it again.
//!
//! The other half could form a quorum in the same way, and the two would not intersect. So only an
//! operator may declare voters lost.
//!
//! Upholds: D1, F1

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::raft::{AppendEntriesResponse, SnapshotResponse, VoteResponse};
use parking_lot::RwLock;

use super::network::{GroupRequest, GroupResponse, TransportError, UNREACHABLE_PAUSE};

/// The voters that an operator has declared lost; normally empty. Clones share the set.
#[derive(Clone, Default)]
pub(crate) struct LostVoters(Arc<RwLock<BTreeSet<u64>>>);

impl LostVoters {
    pub fn declare(&self, voters: BTreeSet<u64>) {
        *self.0.write() = voters;
    }

    pub fn includes(&self, node: u64) -> bool {
        self.0.read().contains(&node)
    }

    /// Simulates the response of a lost voter. The lost voter with the lowest id (the *stand-in*)
    /// grants the request; the other lost voters appear unreachable.
    pub async fn response(
        &self,
        node: u64,
        request: &GroupRequest,
    ) -> Result<GroupResponse, TransportError> {
        let is_stand_in = self.0.read().first() == Some(&node);
        match request {
            GroupRequest::Append(_) if is_stand_in => {
                Ok(GroupResponse::Append(AppendEntriesResponse::Success))
            }
            GroupRequest::Vote(asked) | GroupRequest::PreVote(asked) if is_stand_in => {
                Ok(GroupResponse::Vote(VoteResponse::new(asked.vote, None, true)))
            }
            GroupRequest::Snapshot { vote, .. } if is_stand_in => {
                Ok(GroupResponse::Snapshot(SnapshotResponse::new(*vote)))
            }
            _ => {
                tokio::time::sleep(UNREACHABLE_PAUSE).await;
                Err(TransportError { reason: format!("node {node} is lost") })
            }
        }
    }
}
