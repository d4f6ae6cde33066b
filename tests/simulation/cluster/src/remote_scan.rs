//! Runs a gateway node's blocking scan of several storage nodes on the simulator's single thread.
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
use protocol::Timestamp;
use protocol::storage::{ReadError, ReadStorage};
use protocol::storage_shard::StorageShard;
use storage::scattered::{ReplicaRequest, ReplicaResponse, Replicas, Scattered};

use crate::node::Node;

/// The responses to one call of [`Replicas::ask`], encoded so that they can be cloned.
type Responses = Vec<Result<Bytes, String>>;

struct Replay {
    holders: Vec<(u32, StorageShard)>,
    recorded: Mutex<VecDeque<Responses>>,
    first_missing: Mutex<Option<(Timestamp, Vec<(u32, ReplicaRequest)>)>>,
}

impl Replicas for Replay {
    fn holders(&self) -> Vec<(u32, StorageShard)> {
        self.holders.clone()
    }

    fn can_filter(&self) -> bool {
        true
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
    let (holders, mut recorded) = (node.replicas.holders(), VecDeque::new());
    loop {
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
    if node.member.membership().get(replica).is_some_and(|record| record.share != StorageShard::ALL)
    {
        node.trace.mark_under_faults("membership: read from a storage shard");
    }
    Ok(wire::encode(&found))
}
