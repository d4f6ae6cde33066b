//! Quorum recovery (`quorate cluster recover`): lets the cluster continue after exactly half of the
//! voters are permanently lost.
//!
//! Nothing can commit without a quorum, so the command is sent to all survivors directly, in two
//! phases. In the first, each survivor checks that it cannot reach the lost nodes. In the second,
//! each survivor lets its Raft groups treat all survivors together as a quorum
//! ([`Journals::declare_lost`]). The groups then elect leaders, which make the survivors the
//! voters. The lost nodes are then decommissioned in the ordinary way.
//!
//! If more than half of the voters are lost, the survivors must edit their Raft logs instead;
//! [`plan`] decides how.

pub mod plan;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use journal::Node as Journals;
use protocol::ServiceId;
use transport::{Caller, Class, Route, Service};

use crate::member::Context;
use crate::{ChangeError, wire};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The two phases of declaring nodes lost. `Ask` only validates the request; `Declare` takes
/// effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Phase {
    Ask,
    Declare,
}

fn run_phase(context: &Context, phase: Phase, lost: &BTreeSet<u64>) -> Result<(), String> {
    let membership = &context.membership;
    let mut named = membership.nodes().into_iter().filter(|one| lost.contains(&one.node.into()));
    if let Some(alive) = named.find(|one| membership.is_reachable(one.node)) {
        return Err(format!(
            "node {} is not lost: node {} can reach it",
            alive.node,
            membership.node_id()
        ));
    }
    let step = match phase {
        Phase::Ask => Journals::check_lost,
        Phase::Declare => Journals::declare_lost,
    };
    context
        .journal_ids()
        .try_for_each(|journal| step(&context.journals, journal, lost))
        .map_err(|error| error.to_string())
}

/// Tells every surviving node that the `lost` nodes are permanently gone. First asks all survivors,
/// and changes nothing unless all of them agree.
pub(crate) async fn declare_lost(context: &Context, lost: &[u32]) -> Result<(), ChangeError> {
    let lost: BTreeSet<u64> = lost.iter().copied().map(u64::from).collect();
    for phase in [Phase::Ask, Phase::Declare] {
        run_phase(context, phase, &lost).map_err(ChangeError::Refused)?;
        let request = (phase, &lost);
        let survivors = context.membership.peers().into_iter().filter(|node| !lost.contains(node));
        let asked = survivors.map(|node| {
            let route = Route { node, class: Class::Control, service: ServiceId::QuorumRecovery };
            context.membership.call::<()>(route, &request, REQUEST_TIMEOUT)
        });
        if let Some(reason) = join_all(asked).await.into_iter().find_map(Result::err) {
            return Err(ChangeError::Refused(format!(
                "all surviving nodes must be running and agree; {reason}"
            )));
        }
    }
    tracing::warn!(?lost, "continuing without the nodes that the operator declared lost");
    Ok(())
}

/// Returns the nodes whose journals are running, including this node. Each peer is probed with a
/// `Phase::Ask` request that names no lost nodes. That request has no effect, and in every release
/// a node answers it only once its journals are running. Heartbeats cannot serve as the probe,
/// because a node answers them before it has read its WAL, even if the WAL is corrupt.
pub(crate) async fn nodes_with_journals(context: &Context) -> BTreeSet<u32> {
    let (membership, request) = (&context.membership, (Phase::Ask, BTreeSet::<u64>::new()));
    let mut peers: Vec<u32> = membership.nodes().iter().map(|one| one.node).collect();
    peers.retain(|node| {
        *node != membership.node_id() && context.heartbeats.last_response(*node).is_some()
    });
    let mut asked = Vec::new();
    for node in &peers {
        let route = Route {
            node: (*node).into(),
            class: Class::Control,
            service: ServiceId::QuorumRecovery,
        };
        asked.push(membership.call::<()>(route, &request, REQUEST_TIMEOUT));
    }
    let answers = join_all(asked).await;
    let running = peers.into_iter().zip(answers).filter(|(_, answer)| answer.is_ok());
    running.map(|(node, _)| node).chain([membership.node_id()]).collect()
}

/// Serves the RPCs of a quorum recovery: runs the requested `Phase` on this node for the node that
/// coordinates the recovery.
pub(crate) struct RecoveryService(pub Arc<Context>);

impl Service for RecoveryService {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let done = wire::decode(&body).and_then(|(phase, lost)| run_phase(&self.0, phase, &lost));
        Box::pin(std::future::ready(done.map(|()| wire::encode(&()))))
    }
}
