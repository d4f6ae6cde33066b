//! Remote reads: how a gateway chooses a storage replica, and how the replica answers.
//!
//! Live replicas come first, then those in the same zone, the same region, and the nearest region. Ties are broken at random,
//! so a new replica takes its part of the load as soon as it has joined.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use adjudicator::ahead::Ahead;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use protocol::paging::FarReadError;
use protocol::share::Share;
use protocol::storage::{ReadError, ReadStorage};
use protocol::{ClusterVersion, Timestamp};
use storage::Storage;
use storage::scattered::{Found, Replicas, Wanted};
use tokio::time::Instant;
use transport::{Caller, Class, Route, Service};

use crate::heartbeat::Heartbeats;
use crate::platform::blocking;
use crate::{Membership, NodeState, Platform, wire};

pub const READ_SERVICE: u16 = 12;
/// Longer than an election, which a replica may have to wait for.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// A replica that failed is tried last for this long.
const FAILURE_PENALTY: Duration = Duration::from_secs(10);

/// The replicas of other nodes.
pub struct RemoteReplicas {
    membership: Arc<Membership>,
    heartbeats: Arc<Heartbeats>,
    runtime: tokio::runtime::Handle,
    failed: Mutex<BTreeMap<u32, Instant>>,
}

impl RemoteReplicas {
    pub fn new(membership: Arc<Membership>, heartbeats: Arc<Heartbeats>) -> RemoteReplicas {
        RemoteReplicas {
            membership,
            heartbeats,
            runtime: tokio::runtime::Handle::current(),
            failed: Mutex::default(),
        }
    }

    /// Sends one read to one replica.
    pub async fn read(
        &self,
        node: u32,
        tau: Timestamp,
        wanted: Wanted,
    ) -> Result<Found, ReadError> {
        let route = Route { node: node.into(), class: Class::Reads, service: READ_SERVICE };
        let answer: Result<Result<Found, FarReadError>, _> =
            self.membership.call(route, &(tau, wanted), REQUEST_TIMEOUT).await;
        if answer.is_err() {
            metrics::counter!("quorate_replica_failures_total").increment(1);
            self.failed.lock().insert(node, Instant::now());
        }
        Ok(answer.map_err(ReadError::Unreachable)??)
    }
}

impl Replicas for RemoteReplicas {
    fn holders(&self) -> Vec<(u32, Share)> {
        let here = self.membership.get(self.membership.node_id()).unwrap_or_default().locality;
        let mut nodes = self.membership.nodes();
        nodes.retain(|one| !one.rows().is_empty());
        nodes.sort_by_cached_key(|one| {
            let round_trip =
                self.heartbeats.last_response(one.node).map(|response| response.round_trip);
            let has_failed =
                self.failed.lock().get(&one.node).is_some_and(|at| at.elapsed() < FAILURE_PENALTY);
            (
                has_failed || round_trip.is_none(),
                one.state != NodeState::Member,
                one.locality != here,
                round_trip.filter(|_| one.locality.region != here.region),
                rand::random::<u32>(),
            )
        });
        nodes.iter().map(|one| (one.node, one.rows())).collect()
    }

    fn can_filter(&self) -> bool {
        self.membership.version().allows(ClusterVersion::V2)
    }

    fn ask(&self, tau: Timestamp, requests: Vec<(u32, Wanted)>) -> Vec<Result<Found, ReadError>> {
        let asked = requests.into_iter().map(|(node, wanted)| self.read(node, tau, wanted));
        tokio::task::block_in_place(|| self.runtime.block_on(join_all(asked)))
    }
}

/// Answers gateways.
pub(crate) struct ReadService {
    pub platform: Arc<dyn Platform>,
    pub storage: Arc<Storage>,
    pub ahead: Arc<Ahead>,
}

impl Service for ReadService {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        metrics::counter!("quorate_replica_reads_total").increment(1);
        self.ahead.reader_begins();
        let (storage, platform) = (self.storage.clone(), self.platform.clone());
        Box::pin(async move {
            let (tau, wanted): (Timestamp, Wanted) = wire::decode(&body)?;
            storage.wait_for(tau).await.map_err(|error| error.to_string())?;
            let find = move || wire::encode(&storage.find(tau, wanted).map_err(FarReadError::from));
            blocking(&*platform, find).await
        })
    }
}
