//! Runs a node's blocking scan of several replicas on the simulator's single thread.
//!
//! The scan runs against recorded responses. When it needs a response that is not recorded yet, the
//! scan is abandoned, the request goes over the simulated network, and the scan starts again. The
//! last pass sees what a blocking scan would have seen.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use membership::wire;
use parking_lot::Mutex;
use protocol::slots::SlotSet;
use protocol::storage::{ReadError, ReadStorage};
use protocol::{ClusterVersion, Timestamp};
use storage::scattered::{ReplicaRequest, ReplicaResponse, Replicas, Scattered};

use crate::node::Node;

/// The responses to one call of [`Replicas::ask`], encoded so that they can be cloned.
type Responses = Vec<Result<Bytes, String>>;

struct Replay {
    holders: Vec<(u32, SlotSet)>,
    recorded: Mutex<VecDeque<Responses>>,
    first_missing: Mutex<Option<(Timestamp, Vec<(u32, ReplicaRequest)>)>>,
}

impl Replicas for Replay {
    fn holders(&self, _seed: u64) -> Vec<(u32, SlotSet)> {
        self.holders.clone()
    }

    fn version(&self) -> ClusterVersion {
        ClusterVersion::LATEST
    }

    fn ask(
        &self,
        tau: Timestamp,
        requests: Vec<(u32, ReplicaRequest)>,
    ) -> Vec<Result<ReplicaResponse, ReadError>> {
        let responses = self.recorded.lock().pop_front().unwrap_or_else(|| {
            let failures = vec![Err("not sent yet".to_owned()); requests.len()];
            self.first_missing.lock().get_or_insert((tau, requests));
            failures
        });
        let decoded =
            responses.into_iter().map(|response| wire::decode::<ReplicaResponse>(&response?));
        decoded.map(|found| found.map_err(ReadError::Unreachable)).collect()
    }
}

pub async fn run<T>(node: &Node, scan: impl Fn(&dyn ReadStorage) -> T) -> T {
    let seed = node.member.storage().watermark().0;
    let (holders, mut recorded) = (node.replicas.holders(seed), VecDeque::new());
    let mut slots = node.member.storage().slots();
    loop {
        // The scan makes other requests once this node's own slots have changed.
        if std::mem::replace(&mut slots, node.member.storage().slots()).held() != slots.held() {
            recorded.clear();
        }
        let replay = Arc::new(Replay {
            holders: holders.clone(),
            recorded: Mutex::new(recorded.clone()),
            first_missing: Mutex::default(),
        });
        let result =
            scan(&Scattered { here: node.member.storage().clone(), replicas: replay.clone() });
        let Some((tau, requests)) = replay.first_missing.lock().take() else { return result };
        let reads = requests.into_iter().map(|(replica, wanted)| read(node, replica, tau, wanted));
        recorded.push_back(join_all(reads).await);
    }
}

async fn read(
    node: &Node,
    replica: u32,
    tau: Timestamp,
    wanted: ReplicaRequest,
) -> Result<Bytes, String> {
    let found =
        node.replicas.read(replica, tau, wanted).await.map_err(|error| error.to_string())?;
    if node
        .member
        .membership()
        .get(replica)
        .is_some_and(|record| record.held_slots() != SlotSet::ALL)
    {
        node.trace.mark_under_faults("membership: read from a storage shard");
    }
    Ok(wire::encode(&found))
}
