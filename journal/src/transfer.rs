//! Planned leader transfers. Components that keep in-memory state on the leader send it to the next
//! leader before that node's election starts.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use protocol::JournalId;
use protocol::journal::BoxFuture;

use crate::membership::MembershipError;
use crate::node::{Node, RaftGroup};

/// A transfer has failed if no other node is the leader after this time.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// Held for the duration of a leader transfer. It is dropped when another node has become the
/// leader or the transfer has failed.
pub type TransferGuard = Box<dyn Send>;

/// A component that keeps in-memory state on a journal's leader, and hands it over in a planned
/// leader transfer.
pub trait LeaderState: Send + Sync {
    /// Stops changing this component's state for `journal`, and sends the state to the next leader
    /// `to`. Resolves within a bounded time; the leader transfer goes on even if sending failed.
    fn hand_over(self: Arc<Self>, journal: JournalId, to: u64) -> BoxFuture<TransferGuard>;
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    HandingOver,
    Electing,
}

#[derive(Default)]
pub(crate) struct Transfers {
    /// The components that hand over state in a transfer. The references are weak, because these
    /// components themselves refer to the journals.
    roles: Mutex<Vec<Weak<dyn LeaderState>>>,
    active: Arc<Mutex<HashMap<JournalId, Stage>>>,
}

/// A guard that removes one journal's entry from [`Transfers::active`] when dropped.
struct Active(JournalId, Arc<Mutex<HashMap<JournalId, Stage>>>);

impl Drop for Active {
    fn drop(&mut self) {
        self.1.lock().remove(&self.0);
    }
}

impl Node {
    /// Registers a component whose in-memory state must be handed over in every later leader
    /// transfer. The registration ends when the component is dropped.
    pub fn add_leader_state(&self, role: Weak<dyn LeaderState>) {
        self.transfers.roles.lock().push(role);
    }

    /// Transfers the leadership from this node to `to`. Returns once the election is requested;
    /// [`Node::leader`] shows the result.
    pub async fn transfer_leader(
        &self,
        journal: JournalId,
        to: u64,
    ) -> Result<(), MembershipError> {
        let raft = &self.group(journal)?.raft;
        let leader = self.leader(journal);
        if leader != Some(*raft.node_id()) {
            return Err(MembershipError::NotLeader { leader });
        }
        if leader == Some(to) {
            return Ok(());
        }
        let earlier = {
            let mut active = self.transfers.active.lock();
            let earlier = active.get(&journal).copied();
            active.entry(journal).or_insert(Stage::HandingOver);
            earlier
        };
        match earlier {
            Some(Stage::HandingOver) => return Ok(()),
            // Ask the successor again to start its election, because the first request may have
            // been lost.
            Some(Stage::Electing) => return start_election(raft, to).await,
            None => {}
        }
        let active = Active(journal, self.transfers.active.clone());
        let roles: Vec<_> = self.transfers.roles.lock().iter().filter_map(Weak::upgrade).collect();
        let handing: Vec<_> = roles.into_iter().map(|role| role.hand_over(journal, to)).collect();
        let guards = join_all(handing).await;
        start_election(raft, to).await?;
        self.transfers.active.lock().insert(journal, Stage::Electing);
        let elected = another_leads(raft.clone());
        runtime::spawn(async move {
            // If no other node is elected in time, the transfer has failed. Each guard keeps one
            // component paused after it has handed over its state. Dropping the guards lets those
            // components resume work, provided that this node still leads.
            let _ = tokio::time::timeout(ELECTION_TIMEOUT, elected).await;
            drop((guards, active));
        });
        Ok(())
    }
}

async fn start_election(raft: &RaftGroup, to: u64) -> Result<(), MembershipError> {
    let handed = raft.trigger().transfer_leader(to).await;
    handed.map_err(|error| MembershipError::Refused { reason: error.to_string() })
}

/// Resolves when another node is the leader or the group stops.
async fn another_leads(raft: RaftGroup) {
    let mut metrics = raft.server_metrics();
    loop {
        let leader = metrics.borrow_watched().current_leader;
        if leader.is_some_and(|node| node != *raft.node_id()) || metrics.changed().await.is_err() {
            return;
        }
    }
}
