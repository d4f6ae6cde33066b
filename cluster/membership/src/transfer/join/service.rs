//! The part of a join that runs on an existing member. It validates the request, assigns a node id,
//! and waits until the joining node is a Raft learner, unless it is to follow by stream.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use protocol::slots::SlotSet;
use protocol::transaction::Write;
use protocol::{ClusterVersion, node_id};
use transport::{Caller, Service};

use super::messages::{JoinRequest, JoinResponse, Reply};
use crate::member::Context;
use crate::member::cluster_version::Versions;
use crate::member::identity::FORMAT;
use crate::table::changes::MembershipChanges;
use crate::table::view::{MembershipSnapshot, NODES_MAX};
use crate::transfer::streams::follows_by_stream;
use crate::{ChangeError, Identity, NodeRecord, NodeState};

const LEARNER_TIMEOUT: Duration = Duration::from_secs(25);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub(crate) struct JoinService {
    pub identity: Identity,
    pub network: transport::Network,
    pub context: Arc<Context>,
    pub changes: Arc<MembershipChanges>,
    pub versions: Arc<Versions>,
}

impl JoinService {
    async fn admit(
        &self,
        caller: Caller,
        request: JoinRequest,
    ) -> Result<JoinResponse, ChangeError> {
        let (identity, membership) = (&self.identity, &self.context.membership);
        if request.format != FORMAT {
            return Err(ChangeError::Refused(format!(
                "the cluster uses data format {FORMAT}, but version {} writes format {}",
                request.version, request.format
            )));
        }
        if request.secure != identity.secure {
            let mode = if identity.secure { "without" } else { "with" };
            return Err(ChangeError::Refused(format!("the cluster's nodes run {mode} --insecure")));
        }
        let nodes_on_arrival = membership.nodes();
        super::reachability::check(&self.network, identity.node_id, &request.node_addr).await?;
        let wanted = if identity.secure { u32::try_from(caller.node).ok() } else { request.node };
        // Refuse joins until this node has its own row in the membership table. The joining node
        // searches that table for a member from which to copy a storage snapshot.
        if membership.get(identity.node_id).is_none() {
            return Err(ChangeError::Unavailable("the first node is still starting".to_owned()));
        }
        let assigned = self.changes.transact(|snapshot| {
            check_version(&request, self.versions.prepared())?;
            check_not_joined_since(&nodes_on_arrival, snapshot, &request)?;
            let address = identity.secure.then_some(request.node_addr.as_str());
            let wanted = wanted.map(|wanted| id_for_certificate(snapshot, wanted, address));
            let assigned = assign_id(snapshot, identity.node_id, wanted, &request)?;
            check_sources(snapshot, &request).map(|()| assigned)
        });
        let node = assigned.await?;
        tokio::time::timeout(LEARNER_TIMEOUT, self.wait_until_learner(node))
            .await
            .map_err(|_| ChangeError::Unavailable("a journal has no leader".to_owned()))?;
        Ok(JoinResponse {
            cluster_id: identity.cluster_id,
            node,
            adjudicators: identity.adjudicators,
            nodes: membership.nodes(),
            home_regions: Vec::new(),
            versions: (membership.version().get(), self.versions.prepared()),
        })
    }

    async fn wait_until_learner(&self, id: u32) {
        let node = u64::from(id);
        for journal in self.context.journal_ids() {
            let is_member = || {
                let status = self.context.journals.status(journal);
                status.is_ok_and(|status| status.members.iter().any(|member| member.node == node))
            };
            while !is_member() && !follows_by_stream(&self.context.membership, id) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

impl Service for JoinService {
    fn request(&self, caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let service = self.clone();
        Box::pin(async move {
            if let Ok(claim) = serde_json::from_slice(&body) {
                service.context.membership.claims.send_replace(Some(claim));
                return Ok(Bytes::new());
            }
            let request = JoinRequest::decode(&body)
                .map_err(|error| format!("invalid join request: {error}"))?;
            let homes = &service.identity.home_regions;
            let reply = match service.admit(caller, request).await {
                Ok(response) if homes.is_empty() => Reply::Accepted(response),
                Ok(response) => Reply::AcceptedWithHomes(response, homes.clone()),
                Err(ChangeError::Refused(reason)) => Reply::Rejected(reason),
                Err(ChangeError::Unavailable(reason)) => Reply::Retry(reason),
            };
            Ok(reply.encode())
        })
    }
}

fn check_version(request: &JoinRequest, needed: ClusterVersion) -> Result<(), ChangeError> {
    if request.supported >= needed {
        return Ok(());
    }
    Err(ChangeError::Refused(format!(
        "the cluster is at cluster version {needed}, and this binary supports only {}; use a newer binary",
        request.supported
    )))
}

/// Checks that the joining node can get its rows.
fn check_sources(snapshot: &MembershipSnapshot, request: &JoinRequest) -> Result<(), ChangeError> {
    let rows = SlotSet::from(request.role.rows(request.share));
    let missing = snapshot.present().fold(rows, |rest, one| rest - one.held_slots());
    if missing.is_empty() {
        return Ok(());
    }
    Err(ChangeError::Refused(format!(
        "the nodes do not store all of the requested rows ({}); join with --role storage and a \
         --share that they cover",
        request.share
    )))
}

/// Chooses the node id for a joining node whose certificate contains the node id `certified`.
///
/// `address` is the address at which the joining node has just been reached. If an existing member
/// has the same certificate and the same address, the joining node must be that member after losing
/// its data. It then gets a new id that is derived from the old one (a [successor id](node_id)).
///
/// Otherwise the result is the latest id used with the certificate, or the certificate's own id if
/// no node has used it. [`assign_id`] refuses an id that may have belonged to a voter.
fn id_for_certificate(snapshot: &MembershipSnapshot, certified: u32, address: Option<&str>) -> u32 {
    let original = node_id::original(certified);
    let holders = || snapshot.nodes.iter().filter(|one| node_id::original(one.node) == original);
    let Some(latest) = holders().max_by_key(|one| one.node) else { return original };
    let is_replaced =
        |one: &NodeRecord| one.state.is_established() && Some(one.node_addr.as_str()) == address;
    if latest.state != NodeState::Joining && holders().any(is_replaced) {
        return node_id::successor(latest.node).unwrap_or(latest.node);
    }
    latest.node
}

/// Fails if the node has joined through another request while this one was waiting. It would
/// otherwise be taken for a node that lost its data, and get a second id. A sender that still waits
/// for this request retries.
fn check_not_joined_since(
    on_arrival: &[NodeRecord],
    snapshot: &MembershipSnapshot,
    request: &JoinRequest,
) -> Result<(), ChangeError> {
    let has_joined =
        |one: &&NodeRecord| one.state != NodeState::Joining && one.node_addr == request.node_addr;
    let is_new =
        |one: &&NodeRecord| !on_arrival.iter().filter(has_joined).any(|old| old.node == one.node);
    snapshot.nodes.iter().filter(has_joined).find(is_new).map_or(Ok(()), |one| {
        Err(ChangeError::Unavailable(format!(
            "node {} has just joined from this address",
            one.node
        )))
    })
}

/// Assigns an id to the joining node, and returns it with the writes that add the node's membership
/// row. The id of a node that may have been a voter is never reused: a Raft voter that forgets its
/// log can lose committed entries.
fn assign_id(
    snapshot: &MembershipSnapshot,
    own: u32,
    wanted: Option<u32>,
    request: &JoinRequest,
) -> Result<(Vec<Write>, u32), ChangeError> {
    let refused = |reason: String| Err(ChangeError::Refused(reason));
    let clashes = |node: u32| snapshot.present().any(|known| node_id::clash(node, known.node));
    let last = snapshot.nodes.iter().map(|known| node_id::original(known.node)).max().unwrap_or(0);
    // Certificates may have skipped ids, which remain for when the highest is taken.
    let is_new =
        |node: &u32| snapshot.nodes.iter().all(|known| node_id::original(known.node) != *node);
    let mut ids = (last + 1..node_id::SUCCESSOR_STEP).chain((1..last).filter(is_new));
    let Some(next) = ids.find(|node| !clashes(*node)) else {
        return refused("the cluster has used all node ids; restore it into a new one".to_owned());
    };
    // If a joining node repeats its request because the first response was lost, reuse its
    // membership row. A second row would leave a learner that never answers, which would block log
    // trimming, cluster version upgrades and quorum recovery.
    let is_retried = |known: &&NodeRecord| {
        known.state == NodeState::Joining
            && known.node_addr == request.node_addr
            && !node_id::is_successor(known.node)
    };
    let retried = snapshot.nodes.iter().find(is_retried).map(|known| known.node);
    let node = wanted.or(retried).unwrap_or(next);
    let hint =
        format!("create a certificate for a new id (quorate cert create-node --node-id {next})");
    let known = snapshot.nodes.iter().find(|known| known.node == node);
    match known.map(|known| known.state) {
        _ if node == own => return refused(format!("node id {node} is in use; {hint}")),
        Some(NodeState::Gone) => {
            return refused(format!("node {node} has left the cluster; {hint}"));
        }
        None if !node_id::is_successor(node) && clashes(node) => {
            return refused(format!(
                "node {node} would share transaction or process ids with a member; {hint}"
            ));
        }
        None | Some(NodeState::Joining) => {}
        Some(_) => {
            return refused(format!(
                "node {node} is a member with a different data directory. If its data is lost, join a new \
                 node and run quorate node decommission {node}; {hint}"
            ));
        }
    }
    if known.is_none() && snapshot.present().count() >= NODES_MAX {
        return refused(format!("a cluster has at most {NODES_MAX} nodes"));
    }
    let mut record = request.record(node);
    record.wanted = crate::placement::placer::slots_at_join(snapshot, &record);
    // Rewrite the unchanged settings row too, so that this join conflicts with a concurrent
    // activation of a new cluster version, which also writes that row.
    Ok((vec![record.write(), snapshot.settings.write()], node))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use protocol::storage_shard::StorageShard;

    use super::*;
    use crate::transfer::join::snapshot_sources;
    use crate::{Locality, Role};

    fn request() -> JoinRequest {
        JoinRequest {
            format: FORMAT,
            version: "1".to_owned(),
            secure: false,
            node: None,
            node_addr: "a:1".to_owned(),
            sql_addr: String::new(),
            http_addr: "a:3".to_owned(),
            locality: Locality::default(),
            role: Role::Witness,
            tags: vec!["batch".to_owned()],
            share: StorageShard::ALL,
            supported: ClusterVersion::LATEST,
        }
    }

    #[test]
    fn joining_node_gets_no_id_that_shares_transaction_or_process_ids_with_a_member() {
        let assigned = |last: u32, wanted| {
            let member = NodeRecord { node: 1, state: NodeState::Member, ..NodeRecord::default() };
            let nodes = vec![member, NodeRecord::gone(2), NodeRecord::gone(last)];
            let snapshot = MembershipSnapshot { nodes, ..MembershipSnapshot::default() };
            assign_id(&snapshot, 1, wanted, &request()).ok().map(|(_, node)| node)
        };
        let next = [9, 2_146, 2_147, 4_096, 999_999].map(|last| assigned(last, None));
        assert_eq!(next, [10, 2_148, 2_148, 4_098, 3].map(Some));
        assert_eq!([4_097, 4_098].map(|node| assigned(9, Some(node))), [None, Some(4_098)]);
    }

    #[test]
    fn joining_binary_must_support_the_cluster_version() {
        let latest = ClusterVersion::LATEST;
        assert_eq!(JoinRequest::decode(&request().encode()), Ok(request()));
        assert!(check_version(&request(), latest).is_ok());
        let older = JoinRequest { supported: ClusterVersion(latest.0 - 1), ..request() };
        assert!(check_version(&older, latest).is_err());
    }

    #[test]
    fn joining_node_copies_storage_only_from_nodes_that_have_its_rows() {
        use NodeState::{Drained, Gone, Joining, Leaving, Member};
        let record = |(node, state): (u32, NodeState)| {
            let region = if node > 4 { "w" } else { "e" };
            let locality = Locality { region: region.to_owned(), zone: String::new() };
            NodeRecord { node, state, locality, ..NodeRecord::default() }
        };
        let states = [Member, Member, Gone, Joining, Drained, Leaving];
        let mut nodes: Vec<NodeRecord> = (1..).zip(states).map(record).collect();
        nodes[0].role = Role::Witness;
        let mut new = JoinRequest { role: Role::Full, ..request() }.record(7);
        new.locality.region = "w".to_owned();
        assert_eq!(
            snapshot_sources(1, &nodes, &new),
            [5, 6, 2],
            "the admitting witness has no rows"
        );
        assert_eq!(snapshot_sources(2, &nodes, &new), [2, 5, 6]);
        new.role = Role::Witness;
        assert_eq!(
            snapshot_sources(1, &nodes, &new),
            [1, 5, 6, 2],
            "every node has the membership table"
        );
    }

    #[test]
    fn joining_node_may_take_its_rows_from_several_nodes() {
        let half = |(node, share): (u32, &str)| {
            let share = share.parse().expect("a share");
            NodeRecord { node, role: Role::Storage, share, ..NodeRecord::default() }
        };
        let mut nodes = Vec::from([(1, "1/2"), (2, "2/2")].map(half));
        nodes.push(NodeRecord { node: 3, role: Role::Gateway, ..NodeRecord::default() });
        let full = JoinRequest { role: Role::Full, ..request() };
        assert_eq!(snapshot_sources(2, &nodes, &full.record(4)), [2, 1]);
        let is_admitted = |nodes: &[NodeRecord]| {
            let table = MembershipSnapshot { nodes: nodes.to_vec(), ..Default::default() };
            check_sources(&table, &full).is_ok()
        };
        assert!(is_admitted(&nodes));
        assert!(!is_admitted(&nodes[1..]));
    }

    #[test]
    fn node_id_is_never_reused() {
        let record = |(node, state)| NodeRecord { node, state, ..NodeRecord::default() };
        let states = [NodeState::Member, NodeState::Member, NodeState::Joining, NodeState::Gone];
        let nodes = (1..).zip(states).map(record).collect();
        let snapshot = MembershipSnapshot { nodes, ..MembershipSnapshot::default() };
        let number = |wanted| assign_id(&snapshot, 1, wanted, &request()).map(|(_, node)| node);
        assert_eq!(number(None), Ok(5), "a decommissioned id is skipped");
        assert_eq!((number(Some(3)), number(Some(9))), (Ok(3), Ok(9)));
        for (taken, why) in [(1, "in use"), (2, "decommission 2"), (4, "has left")] {
            let Err(ChangeError::Refused(reason)) = number(Some(taken)) else {
                panic!("node {taken} was let in again");
            };
            assert!(reason.contains(why) && reason.contains("--node-id 5"), "{reason}");
        }
    }

    /// The node presents its old certificate, and gets a new id if it was a member.
    #[test]
    fn wiped_node_can_rejoin_only_from_its_old_address() {
        use NodeState::{Drained, Gone, Joining, Leaving, Member};
        let admit = |holders: &[(u32, NodeState)], certified: Option<u32>, address| {
            let record =
                |(node, state): &(u32, _)| NodeRecord { state: *state, ..request().record(*node) };
            let mut nodes = vec![NodeRecord { node: 1, ..NodeRecord::default() }];
            nodes.extend(holders.iter().map(record));
            let snapshot = MembershipSnapshot { nodes, ..MembershipSnapshot::default() };
            let wanted = certified.map(|node| id_for_certificate(&snapshot, node, address));
            assign_id(&snapshot, 1, wanted, &request()).ok().map(|(_, node)| node)
        };
        for (holders, expected) in [
            (&[][..], Some(2)),
            (&[(2, Joining)], Some(2)),
            (&[(2, Member)], Some(1_000_002)),
            (&[(2, Drained), (1_000_002, Joining)], Some(1_000_002)),
            (&[(2, Drained), (1_000_002, Gone)], Some(2_000_002)),
            (&[(2, Gone), (1_000_002, Member)], Some(2_000_002)),
            (&[(2, Leaving)], None),
            (&[(2, Gone)], None),
            (&[(2, Gone), (1_000_002, Gone)], None),
        ] {
            for claimed in [2, 7_000_002] {
                assert_eq!(admit(holders, Some(claimed), Some("a:1")), expected, "{holders:?}");
            }
        }
        assert_eq!(admit(&[(2, Member)], Some(2), Some("b:1")), None, "another address");
        assert_eq!(admit(&[(2, Member)], Some(2), None), None, "an insecure cluster");
        assert_eq!(
            admit(&[(2, Gone), (1_000_002, Joining)], None, None),
            Some(3),
            "no certificate"
        );
    }

    #[test]
    fn retried_join_reuses_the_id_until_the_node_is_a_member() {
        for (state, expected) in [(NodeState::Joining, 2), (NodeState::Member, 3)] {
            let first = NodeRecord { node: 1, ..NodeRecord::default() };
            let nodes = vec![first, NodeRecord { state, ..request().record(2) }];
            let snapshot = MembershipSnapshot { nodes, ..MembershipSnapshot::default() };
            assert_eq!(assign_id(&snapshot, 1, None, &request()).map(|(_, id)| id), Ok(expected));
        }
    }

    #[test]
    fn waiting_join_request_fails_once_its_node_has_joined() {
        use NodeState::{Joining, Leaving, Member};
        let nodes = |state| vec![NodeRecord { state, ..request().record(2) }];
        let check = |on_arrival: &[NodeRecord], state| {
            let snapshot =
                MembershipSnapshot { nodes: nodes(state), ..MembershipSnapshot::default() };
            check_not_joined_since(on_arrival, &snapshot, &request())
        };
        for on_arrival in [Vec::new(), nodes(Joining)] {
            assert_eq!(check(&on_arrival, Joining), Ok(()));
            for state in [Member, Leaving] {
                assert_matches!(check(&on_arrival, state), Err(ChangeError::Unavailable(_)));
            }
        }
        assert_eq!(check(&nodes(Member), Member), Ok(()), "a wiped node may join again");
        assert_eq!(check(&nodes(Member), Leaving), Ok(()), "an address may be used again");
    }

    #[test]
    fn join_reply_of_another_message_version_is_rejected() {
        let reply = Reply::Retry("later".to_owned());
        let bytes = reply.encode();
        assert_eq!(Reply::decode(&bytes), Ok(reply));
        assert!(Reply::decode(&bytes[..1]).is_err());
        assert!(Reply::decode(&[9, 1]).is_err());
        assert!(Reply::decode(&[]).is_err());
    }
}
