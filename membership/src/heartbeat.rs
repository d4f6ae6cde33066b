//! Node heartbeats: once a second every node polls every other. These are separate from Raft's heartbeats.
//!
//! | a heartbeat gives | used for |
//! | --- | --- |
//! | liveness and round-trip time | [`crate::quorum`], choosing a replica in [`crate::remote_reads`] |
//! | the node's time and clock bound | status, and binaries of cluster version 1 ([`crate::clocks`]) |
//! | its commit count | placing leaders near the writers |
//! | its oldest snapshot | pinning MVCC versions for remote reads and exported snapshots; delaying the deletion of dropped rows |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::storage::HoldGuard;
use protocol::threshold::Threshold;
use serde::{Deserialize, Serialize};
use storage::Storage;
use tokio::time::Instant;
use transport::{Caller, Class, Route, Service};

use crate::clocks::ClockSync;
use crate::placement::write_locality::WriteLocality;
use crate::{Membership, NodeRecord, wire};

pub const HEARTBEAT_SERVICE: u16 = 11;
/// Also the request timeout.
const INTERVAL: Duration = Duration::from_secs(1);
/// A silent node's snapshot stays pinned for this many milliseconds.
const PIN_TIMEOUT: Threshold = Threshold::new(60_000, 3_000..=5_000);

/// What a node reports about itself.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Heartbeat {
    pub time: Timestamp,
    pub clock_error: Duration,
    pub commits: u64,
    pub oldest_snapshot: Option<Timestamp>,
}

/// A heartbeat with its measured round trip.
#[derive(Clone, Copy, Debug)]
pub struct HeartbeatResponse {
    pub heartbeat: Heartbeat,
    pub round_trip: Duration,
}

/// Sends and answers heartbeats.
pub struct Heartbeats {
    membership: Arc<Membership>,
    clock: Option<Arc<ClockSync>>,
    storage: Arc<Storage>,
    commits: AtomicU64,
    /// From the last round.
    responses: Mutex<BTreeMap<u32, HeartbeatResponse>>,
    pins: Mutex<BTreeMap<u32, (Instant, Option<HoldGuard>)>>,
    write_locality: Mutex<WriteLocality>,
}

impl Heartbeats {
    pub(crate) fn new(
        membership: Arc<Membership>,
        clock: Option<Arc<ClockSync>>,
        storage: Arc<Storage>,
    ) -> Arc<Heartbeats> {
        let (commits, responses, pins, write_locality) = Default::default();
        Arc::new(Heartbeats {
            membership,
            clock,
            storage,
            commits,
            responses,
            pins,
            write_locality,
        })
    }

    /// Counts a commit on tables without a home region.
    pub fn count_commit(&self) {
        self.commits.fetch_add(1, Ordering::Relaxed);
    }

    /// `None` if the node has not answered in the last round.
    pub fn last_response(&self, node: u32) -> Option<HeartbeatResponse> {
        if node == self.membership.node_id() {
            return Some(HeartbeatResponse { heartbeat: self.own(), round_trip: Duration::ZERO });
        }
        self.responses.lock().get(&node).copied()
    }

    /// Whether a majority of all nodes, including this one, answered the last round.
    pub fn reaches_majority(&self) -> bool {
        (self.responses.lock().len() + 1) * 2 > self.membership.nodes().len()
    }

    /// The region that most recent commits came from, if one dominates.
    pub fn writing_region(&self) -> Option<String> {
        self.write_locality.lock().region().cloned()
    }

    fn own(&self) -> Heartbeat {
        let (time, clock_error) = self
            .clock
            .as_ref()
            .map_or((Timestamp::ZERO, Duration::ZERO), |clock| clock.time_and_error());
        Heartbeat {
            time,
            clock_error,
            commits: self.commits.load(Ordering::Relaxed),
            oldest_snapshot: self.storage.oldest_hold(),
        }
    }

    async fn poll(&self, node: u64) -> Option<(u32, HeartbeatResponse)> {
        let route = Route { node, class: Class::Control, service: HEARTBEAT_SERVICE };
        // Keep Raft connections open, so that an election does not wait for handshakes.
        self.membership.connect(Route { class: Class::Journal, ..route });
        let begun = Instant::now();
        let heartbeat: Heartbeat = self.membership.call(route, &(), INTERVAL).await.ok()?;
        let round_trip = begun.elapsed();
        Some((u32::try_from(node).ok()?, HeartbeatResponse { heartbeat, round_trip }))
    }

    /// Polls every peer once.
    pub async fn round(&self) {
        let others = self.membership.peers();
        let responses = join_all(others.iter().map(|node| self.poll(*node))).await;
        let responses: BTreeMap<u32, HeartbeatResponse> = responses.into_iter().flatten().collect();
        self.pin_snapshots(&responses);
        let before = std::mem::replace(&mut *self.responses.lock(), responses);
        for node in before.into_keys().filter(|node| self.last_response(*node).is_none()) {
            tracing::warn!(node, "a node stopped answering heartbeats; see quorate node ls");
        }
        let count = |one: NodeRecord| {
            Some((one.node, one.locality.region, self.last_response(one.node)?.heartbeat.commits))
        };
        self.write_locality
            .lock()
            .record_round(self.membership.nodes().into_iter().filter_map(count));
    }

    fn pin_snapshots(&self, responses: &BTreeMap<u32, HeartbeatResponse>) {
        let mut pins = self.pins.lock();
        for (node, response) in responses {
            let hold =
                response.heartbeat.oldest_snapshot.map(|tau| self.storage.hold_for_peer(tau));
            pins.insert(*node, (Instant::now(), hold));
        }
        pins.retain(|_, (since, _)| since.elapsed() < PIN_TIMEOUT.duration());
    }

    /// Runs for ever. Sleeps while the node is alone.
    pub async fn run(self: Arc<Self>) {
        // The sender lives in `membership`.
        let _ = self.membership.subscribe().wait_for(|_| self.membership.is_multi_node()).await;
        loop {
            self.round().await;
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

impl Service for Heartbeats {
    fn request(&self, _caller: Caller, _body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        Box::pin(std::future::ready(Ok(wire::encode(&self.own()))))
    }
}
