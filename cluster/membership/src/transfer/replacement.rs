//! Replaces a node that has lost its data by a new node at the same address.
//!
//! | step | rule |
//! | --- | --- |
//! | a node with an unusable WAL asks whether it may give up its id | it may if the other nodes have a quorum and a replica of its rows |
//! | a node finishes joining at the address of an earlier one | the earlier node is decommissioned if it does not respond |
//! | a member's address answers for another cluster | its peers send it a warning, [`Claim`], since the node may have initialized that cluster by mistake |
//!
//! The first rule is checked in a transaction that drains the asking node, and drained nodes do not
//! count among the other nodes. So two nodes that ask at once cannot each rely on the other.
//!
//! The rule does not show that the other replicas can be read. So the node keeps its rows under the new id,
//! and damaged rows are replaced only by a [resync](crate::transfer::resync).
//!
//! Upholds: D1

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use protocol::ServiceId;
use protocol::transaction::Write;
use serde::{Deserialize, Serialize};
use transport::{Caller, Class, Network, Route, Service, Transport};
use uuid::Uuid;

use crate::health::fault_tolerance::minimum_replicas;
use crate::health::recovery;
use crate::member::Context;
use crate::table::changes::MembershipChanges;
use crate::table::view::MembershipSnapshot;
use crate::{ChangeError, NodeRecord, NodeState, wire};

const RELEASE_TIMEOUT: Duration = Duration::from_secs(15);

/// Finds the existing members that the node `new` replaces, because `new` has joined with their
/// address. Those members cannot still be running at that address, because `new` has been receiving
/// journal entries there.
pub(crate) fn predecessors(
    snapshot: &MembershipSnapshot,
    new: &NodeRecord,
    answers: impl Fn(u32) -> bool,
) -> Vec<NodeRecord> {
    let is_replaced = |old: &&NodeRecord| {
        // If an old node with the same address still responds, do not replace it: it has either
        // moved to a new address, or uses the same address on another network.
        let is_displaced =
            old.node != new.node && old.node_addr == new.node_addr && !answers(old.node);
        is_displaced && (new.role.votes() || !old.role.votes())
    };
    let replaced: Vec<NodeRecord> = snapshot.present().filter(is_replaced).cloned().collect();
    let stays = |one: &&NodeRecord| one.state.is_established() && !replaced.contains(one);
    let staying: Vec<NodeRecord> = snapshot.present().filter(stays).chain([new]).cloned().collect();
    // Replace no node automatically if that would remove the last replica of some rows. Only an
    // operator may do that.
    if minimum_replicas(&staying) == 0 { Vec::new() } else { replaced }
}

/// Decides whether `node` may give up its id and its copy of the journals. It may if the other nodes
/// have a quorum in every journal and a replica of its rows. In that case, returns the writes to
/// the membership table that drain the node. `voters` holds each journal's set of voters.
fn release(
    snapshot: &MembershipSnapshot,
    node: u32,
    voters: &[BTreeSet<u64>],
    answers: impl Fn(u32) -> bool,
) -> Result<Vec<Write>, ChangeError> {
    let refused = |reason: &str| Err(ChangeError::Refused(reason.to_owned()));
    let is_asking = |one: &&NodeRecord| one.node == node && one.state != NodeState::Leaving;
    let Some(own) = snapshot.present().find(is_asking) else {
        return refused("this node is being decommissioned");
    };
    let is_well =
        |one: &&NodeRecord| one.node != node && one.state == NodeState::Member && answers(one.node);
    let others: Vec<&NodeRecord> = snapshot.present().filter(is_well).collect();
    let has_quorum = |voters: &BTreeSet<u64>| {
        others.iter().filter(|one| voters.contains(&u64::from(one.node))).count() * 2 > voters.len()
    };
    if !voters.iter().all(has_quorum) {
        return refused("the other nodes that are running and not drained have no quorum");
    }
    let only_here = others.iter().fold(own.kept_slots(), |rest, one| rest - one.kept_slots());
    // Once slots have moved, a node can take its rows from several others.
    let has_source =
        snapshot.has_moved_slots() || others.iter().any(|one| one.can_seed(own.role, own.share));
    if !only_here.is_empty() || !has_source {
        return refused("no other node that is running and not drained has this node's rows");
    }
    // A joining node keeps its state. Marking it as drained would make it eligible to vote.
    let state = if own.state == NodeState::Joining { own.state } else { NodeState::Drained };
    Ok(vec![NodeRecord { state, ..own.clone() }.write(), snapshot.settings.write()])
}

#[derive(Clone)]
pub(crate) struct ReleaseService {
    pub context: Arc<Context>,
    pub changes: Arc<MembershipChanges>,
}

impl ReleaseService {
    fn voters(&self) -> Result<Vec<BTreeSet<u64>>, ChangeError> {
        let mut all = Vec::new();
        for journal in self.context.journal_ids() {
            let status = self.context.journals.status(journal).ok();
            let status = status.filter(|status| !status.is_changing && !status.is_joint);
            let changing = || ChangeError::Unavailable("the voters are changing".to_owned());
            let members = status.ok_or_else(changing)?.members;
            all.push(members.iter().filter(|one| one.is_voter).map(|one| one.node).collect());
        }
        Ok(all)
    }
}

impl Service for ReleaseService {
    fn request(&self, caller: Caller, _body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let service = self.clone();
        Box::pin(async move {
            let node = u32::try_from(caller.node).map_err(|error| error.to_string())?;
            let running = recovery::nodes_with_journals(&service.context).await;
            let answers = |peer: u32| running.contains(&peer);
            let decide = |snapshot: &MembershipSnapshot| -> Result<_, ChangeError> {
                Ok((release(snapshot, node, &service.voters()?, answers)?, ()))
            };
            service.changes.transact(decide).await.map_err(|error| error.to_string())?;
            tracing::warn!(node, "a node has corrupt files and will join again under a new id");
            Ok(wire::encode(&()))
        })
    }
}

/// Asks a peer whether this node may give up its id and its WAL.
pub async fn ask_for_release(network: &Network, peer: u32) -> Result<(), String> {
    let route = Route { node: peer.into(), class: Class::Control, service: ServiceId::Replacement };
    let answer = network.request(route, wire::encode(&()), RELEASE_TIMEOUT).await;
    answer.map(drop).map_err(|error| format!("node {peer}: {error}"))
}

/// A warning to the node at `address` that it may have created a separate cluster by mistake. The
/// sender's cluster has a member with that address. The warning is sent over the same channel as
/// join requests. It is encoded as JSON, which tells it from them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Claim {
    pub address: String,
    pub cluster_id: Uuid,
    /// The addresses of the other nodes of the cluster that sends this claim.
    pub members: Vec<String>,
    pub is_standby: bool,
}

#[cfg(test)]
mod tests {
    use protocol::slots::HeldSlots;

    use super::*;
    use crate::Role;

    fn record(node: u32, address: &str) -> NodeRecord {
        NodeRecord { node, node_addr: address.to_owned(), ..NodeRecord::default() }
    }

    fn three() -> MembershipSnapshot {
        let nodes = vec![record(1, "a"), record(2, "b"), record(3, "c")];
        MembershipSnapshot { nodes, ..MembershipSnapshot::default() }
    }

    #[test]
    fn new_node_replaces_an_unresponsive_node_at_the_same_address_when_safe() {
        let replaced = |snapshot: &MembershipSnapshot, new: NodeRecord, answers: bool| {
            let found = predecessors(snapshot, &new, |_| answers);
            found.iter().map(|one| one.node).collect::<Vec<_>>()
        };
        let with_role = |role| NodeRecord { role, ..record(4, "b") };
        assert_eq!(replaced(&three(), record(4, "b"), false), [2]);
        assert!(replaced(&three(), record(4, "b"), true).is_empty());
        assert!(replaced(&three(), record(4, "d"), false).is_empty());
        assert!(replaced(&three(), with_role(Role::Reader), false).is_empty());
        let mut only_copy = three();
        (only_copy.nodes[0].role, only_copy.nodes[2].role) = (Role::Witness, Role::Witness);
        assert!(replaced(&only_copy, with_role(Role::Witness), false).is_empty());
    }

    /// The other nodes must have a quorum and a copy of the rows.
    #[test]
    fn node_may_discard_its_data_only_if_the_cluster_can_do_without_it() {
        let may = |snapshot: &MembershipSnapshot, voters: &[u64], silent: u32| {
            let voters = [voters.iter().copied().collect()];
            release(snapshot, 1, &voters, |node| node != silent).is_ok()
        };
        assert!(may(&three(), &[1, 2, 3], 0));
        assert!(may(&three(), &[2], 3), "a learner");
        assert!(!may(&three(), &[1, 2, 3], 3));
        assert!(!may(&three(), &[1], 0));
        let mut other_released = three();
        other_released.nodes[1].state = NodeState::Drained;
        assert!(!may(&other_released, &[1, 2, 3], 0));
        let mut only_copy = three();
        (only_copy.nodes[1].role, only_copy.nodes[2].role) = (Role::Witness, Role::Witness);
        assert!(!may(&only_copy, &[1, 2, 3], 0));
        let mut divided = three();
        for (node, half) in divided.nodes[1..].iter_mut().zip([0..=127, 128..=255]) {
            let slots = half.collect();
            (node.wanted, node.held) =
                (Some(slots), Some(HeldSlots { slots, ..HeldSlots::default() }));
        }
        assert!(may(&divided, &[1, 2, 3], 0), "two nodes together have its rows");
        assert!(!may(&divided, &[2], 3));
    }
}
