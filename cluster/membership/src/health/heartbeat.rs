//! Node heartbeats: once a second every node polls every other. These are separate from Raft's
//! heartbeats.
//!
//! | a heartbeat gives | used for |
//! | --- | --- |
//! | liveness and round-trip time | [`crate::health::quorum`], choosing a replica in [`crate::requests::remote_reads`] |
//! | the node's time and clock bound | status |
//! | its commit count | placing leaders near the writers |
//! | its oldest snapshot | pinning MVCC versions for remote reads and exported snapshots; delaying the deletion of dropped rows |
//! | its disk's health and longest wait | judging this node's disk; choosing leaders |
//! | its watermark | avoiding lagging replicas |
//! | its view of the polling node's membership state | telling the polling node that it is being drained, even if its disk cannot apply that change |
//! | the size of its storage, and how many slots its disk can hold | [placing slots](crate::placement::placer) |
//! | its write load | deciding whether to divide the rows |
//! | its round trips to other regions, and its recent commits | placing leaders and voters by [latency](crate::placement::replicas::distances) |
//! | how late its peers answer | finding [slow nodes](crate::health::slowness) |
//! | the timestamp of its last commit | measuring this node's [lag](crate::health::lag) |
//! | whether it starts, stops or asks to stop | counting the [working nodes](crate::health::working) |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use protocol::storage::{ReadStorage, SnapshotPin};
use protocol::threshold::Threshold;
use protocol::{ServiceId, Timestamp};
use serde::{Deserialize, Serialize};
use storage::Storage;
use tokio::sync::Notify;
use tokio::time::Instant;
use transport::{Caller, Class, Network, Route, Service, Transport};

use crate::health::disk::DiskHealth;
use crate::health::disk::detector::DiskReport;
use crate::health::slowness::{DelayMeter, Delays, Judge, Pace, RoundTrip};
use crate::health::stop_check::{Answer, OwnIntent};
use crate::health::working::{Intent, NotWorking, Phase};
use crate::member::clocks::ClockSync;
use crate::placement::placer::{Load, LoadMeter, SlotSizes, Space};
use crate::placement::replicas::distances::{Distances, Measurements, Meter};
use crate::placement::replicas::write_locality::WriteLocality;
use crate::{Membership, NodeRecord, NodeState, wire};

/// The interval between heartbeat rounds, and the usual timeout of a heartbeat request.
const INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for a node in another region is at least this many round trips, up to [`PERIOD_MAX`].
const SLOWDOWN_MAX: u32 = 10;
/// The longest time from the start of one round to the start of the next. The failure detector's delays
/// must be longer, so that one lost heartbeat replaces no voter.
const PERIOD_MAX: Duration = Duration::from_secs(2);
/// While the cluster commits, each round begins this many milliseconds later after its tick than the one
/// before, modulo [`OFFSET_SPAN_MS`]. Otherwise all rounds would meet the same phase of a CPU quota.
const OFFSET_STEP_MS: u64 = 123;
const OFFSET_SPAN_MS: u64 = 200;
/// When a node stops answering heartbeats, its oldest snapshot stays protected from garbage
/// collection for this many milliseconds.
const PIN_TIMEOUT: Threshold = Threshold::new(60_000, 3_000..=5_000);

/// A node's clock, commit count and oldest snapshot.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Heartbeat {
    pub time: Timestamp,
    pub clock_error: Duration,
    pub commits: u64,
    pub oldest_snapshot: Option<Timestamp>,
}

/// A node's disk health, its watermark, and its view of the polling node's membership state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub disk: DiskReport,
    pub watermark: Timestamp,
    pub caller_state: Option<NodeState>,
}

/// A node's response to a heartbeat request. Its [`Intent`] follows, unless that is the default.
#[derive(Serialize, Deserialize)]
struct Message {
    heartbeat: Heartbeat,
    /// Always present.
    progress: Option<Progress>,
    space: Option<Space>,
    load: Option<Load>,
    slot_sizes: Option<SlotSizes>,
    measurements: Option<Measurements>,
    delays: Option<Delays>,
    last_commit: Option<Timestamp>,
}

impl Message {
    fn encode(&self, intent: Intent) -> Bytes {
        match intent == Intent::default() {
            true => wire::encode(self),
            false => wire::encode(&(self, Some(intent))),
        }
    }

    fn decode(body: &[u8]) -> Result<(Message, Intent), String> {
        let (message, mut trailing) = wire::decode_prefix(body)?;
        let intent: Option<Intent> = wire::take_optional(&mut trailing)?;
        Ok((message, intent.unwrap_or_default()))
    }
}

/// A heartbeat with its measured round trip.
#[derive(Clone, Copy, Debug)]
pub struct HeartbeatResponse {
    pub heartbeat: Heartbeat,
    pub round_trip: Duration,
    /// Whether the responding node lags. It lags if its disk is stalled, or if it still lacks a
    /// commit that the polling node had applied one heartbeat round earlier.
    pub is_lagging: bool,
    pub(crate) progress: Progress,
    pub(crate) space: Option<Space>,
    pub(crate) load: Option<Load>,
    pub(crate) slot_sizes: Option<SlotSizes>,
    pub(crate) last_commit: Timestamp,
    intent: Intent,
}

impl HeartbeatResponse {
    fn answer(&self) -> Answer {
        Answer { intent: self.intent, disk: self.progress.disk.health }
    }

    pub fn watermark(&self) -> Timestamp {
        self.progress.watermark
    }
}

/// Sends and answers heartbeats.
pub struct Heartbeats {
    membership: Arc<Membership>,
    network: Network,
    clock: Option<Arc<ClockSync>>,
    storage: Arc<Storage>,
    disk: Mutex<DiskReport>,
    space: Mutex<Option<Space>>,
    slot_sizes: Mutex<Option<SlotSizes>>,
    pub(crate) meter: Arc<LoadMeter>,
    pub(crate) intent: OwnIntent,
    rounds: AtomicU64,
    /// The timestamp of the last commit that this node had applied when the last heartbeat round
    /// began.
    changed_at: AtomicU64,
    poll_soon: Notify,
    /// The last node that has polled this one without being in its membership table.
    unknown_caller: (AtomicU32, Notify),
    commits: AtomicU64,
    /// Each peer's response in the last heartbeat round.
    responses: Mutex<BTreeMap<u32, HeartbeatResponse>>,
    pins: Mutex<BTreeMap<u32, (Instant, Option<SnapshotPin>)>>,
    write_locality: Mutex<WriteLocality>,
    distance_meter: Mutex<Meter>,
    /// What each peer has measured, as of its last response.
    measurements: Mutex<BTreeMap<u32, Measurements>>,
    delay_meter: Mutex<DelayMeter>,
    /// The delays that each peer has reported in the current round.
    reported_delays: Mutex<BTreeMap<u32, Delays>>,
    judge: Mutex<Judge>,
}

impl Heartbeats {
    pub(crate) fn new(
        membership: Arc<Membership>,
        network: Network,
        clock: Option<Arc<ClockSync>>,
        storage: Arc<Storage>,
    ) -> Arc<Heartbeats> {
        let (commits, responses, pins, write_locality) = Default::default();
        Arc::new(Heartbeats {
            membership,
            network,
            clock,
            storage,
            disk: Mutex::default(),
            space: Mutex::default(),
            slot_sizes: Mutex::default(),
            meter: Arc::default(),
            intent: OwnIntent::new(),
            rounds: AtomicU64::new(0),
            changed_at: AtomicU64::new(0),
            poll_soon: Notify::new(),
            unknown_caller: Default::default(),
            commits,
            responses,
            pins,
            write_locality,
            distance_meter: Mutex::default(),
            measurements: Mutex::default(),
            delay_meter: Mutex::default(),
            reported_delays: Mutex::default(),
            judge: Mutex::default(),
        })
    }

    /// Waits for a poll by a node that is not in this node's membership table.
    pub(crate) async fn next_unknown_caller(&self) -> u32 {
        self.unknown_caller.1.notified().await;
        self.unknown_caller.0.load(Ordering::SeqCst)
    }

    /// Counts one commit whose deciding shard is not assigned to a home region. Heartbeats report
    /// the count, so that the leaders of such shards can move to the region with the most commits.
    pub fn count_commit(&self) {
        self.commits.fetch_add(1, Ordering::Relaxed);
    }

    /// The node's response in the last heartbeat round, or `None` if it has not answered.
    pub fn last_response(&self, node: u32) -> Option<HeartbeatResponse> {
        if node == self.membership.node_id() {
            return Some(HeartbeatResponse {
                heartbeat: self.own(),
                round_trip: Duration::ZERO,
                is_lagging: false,
                progress: self.progress(node.into()),
                space: *self.space.lock(),
                load: self.meter.load(),
                slot_sizes: *self.slot_sizes.lock(),
                last_commit: self.storage.changed_at(),
                intent: self.intent.get(),
            });
        }
        self.responses.lock().get(&node).copied()
    }

    /// The disk health that `node` reported in the last heartbeat round. `None` if it has not
    /// answered.
    pub fn disk_health(&self, node: u32) -> Option<DiskHealth> {
        Some(self.last_response(node)?.progress.disk.health)
    }

    /// Why `node` did not count as working in the last heartbeat round. `None` if it did.
    pub fn not_working(&self, node: u32) -> Option<NotWorking> {
        self.last_response(node).map_or(Some(NotWorking::Silent), |one| one.answer().not_working())
    }

    /// Polls every peer outside the rounds, for a decision that must not rest on an earlier answer.
    pub(crate) async fn poll_now(&self) -> BTreeMap<u32, Answer> {
        let polls =
            self.membership.peers().into_iter().map(|node| self.poll(node, Timestamp::ZERO));
        let responses = join_all(polls).await.into_iter().flatten();
        responses.map(|(node, response)| (node, response.answer())).collect()
    }

    /// Whether leadership may be moved to the peer `node`. The peer must have answered the last
    /// heartbeat, must be neither starting nor stopping, and must not have had a full, stalled or
    /// slow disk lately. These conditions matter because Raft cannot cancel a leadership transfer.
    /// A failed transfer causes an election, and the leader's row locks are lost.
    pub(crate) fn may_lead(&self, node: u32) -> bool {
        self.last_response(node).is_some_and(|response| !response.progress.disk.is_on_probation)
    }

    pub(crate) fn pace(&self, node: u32) -> Pace {
        self.judge.lock().pace(node)
    }

    /// The nodes that answer their peers much later than the others do. This node may be among them.
    pub fn slow_nodes(&self) -> Vec<u32> {
        self.judge.lock().slow_nodes().collect()
    }

    pub(crate) fn set_in_service(&self, is_in_service: bool) {
        self.intent.set_phase(if is_in_service { Phase::InService } else { Phase::Starting });
    }

    /// Tells the peers that this node has begun to stop.
    pub fn announce_stop(&self) {
        self.intent.set_phase(Phase::Stopping);
    }

    pub(crate) fn set_disk(&self, disk: DiskReport) {
        *self.disk.lock() = disk;
    }

    pub(crate) fn set_space(&self, space: Space) {
        *self.space.lock() = Some(space);
    }

    pub(crate) fn set_slot_sizes(&self, sizes: Option<SlotSizes>) {
        *self.slot_sizes.lock() = sizes;
    }

    /// The number of finished heartbeat rounds.
    pub(crate) fn rounds(&self) -> u64 {
        self.rounds.load(Ordering::Acquire)
    }

    /// Starts the next heartbeat round without the usual pause.
    pub(crate) fn poll_soon(&self) {
        self.poll_soon.notify_one();
    }

    /// The region that dominates the recent commits, if there is one.
    pub fn writing_region(&self) -> Option<String> {
        self.write_locality.lock().region().cloned()
    }

    /// The measurements of this node, and of the peers that answered in the last round. It is empty in a
    /// cluster of one region.
    pub(crate) fn distances(&self) -> Distances {
        let mut all = self.measurements.lock().clone();
        all.extend(self.own_measurements().map(|own| (self.membership.node_id(), own)));
        let mut distances = Distances::default();
        for (node, measurements) in &all {
            if let Some(region) = self.region_of(*node) {
                distances.add(&region, measurements);
            }
        }
        distances
    }

    fn own_measurements(&self) -> Option<Measurements> {
        self.distance_meter.lock().measurements()
    }

    fn region_of(&self, node: u32) -> Option<String> {
        Some(self.membership.get(node)?.locality.region)
    }

    fn measure_distances(&self, responses: &BTreeMap<u32, HeartbeatResponse>) {
        self.measurements.lock().retain(|node, _| responses.contains_key(node));
        let own = self.region_of(self.membership.node_id());
        let round_trips = responses.iter().filter_map(|(node, response)| {
            let region = self.region_of(*node)?;
            (region != *own.as_ref()?).then_some((region, response.round_trip))
        });
        let round_trips: Vec<(String, Duration)> = round_trips.collect();
        self.distance_meter.lock().record_round(round_trips, self.commits.load(Ordering::Relaxed));
    }

    fn own_delays(&self) -> Option<Delays> {
        Some(self.delay_meter.lock().delays().clone()).filter(|all| !all.is_empty())
    }

    fn judge_delays(&self, responses: &BTreeMap<u32, HeartbeatResponse>) {
        let (own, nodes) = (self.membership.node_id(), self.membership.nodes());
        let region =
            |node| nodes.iter().find(|one| one.node == node).map(|one| &one.locality.region);
        let round_trips = responses.iter().map(|(node, response)| RoundTrip {
            node: *node,
            time: response.round_trip,
            is_in_region: region(*node) == region(own),
        });
        // A leader whose rows fill the links to other regions is not slow: its successor's would too.
        let round_trips: Vec<RoundTrip> = round_trips
            .filter(|one| one.is_in_region || !self.network.is_saturated(one.node.into()))
            .collect();
        self.delay_meter.lock().record_round(round_trips, |node| region(node).is_some());
        let mut reports = std::mem::take(&mut *self.reported_delays.lock());
        reports.insert(own, self.own_delays().unwrap_or_default());
        let before = self.slow_nodes();
        self.judge.lock().record_round(&reports, nodes.iter().map(|one| one.node));
        for node in self.slow_nodes().into_iter().filter(|node| !before.contains(node)) {
            tracing::warn!(node, "a node answers its peers slowly; it leads only if no other can");
        }
    }

    /// Waits for the time of the next round.
    async fn next_round(&self) {
        runtime::ticks::next(INTERVAL).await;
        if self.storage.changed_at().0 > self.changed_at.load(Ordering::Relaxed) {
            let offset = self.rounds() * OFFSET_STEP_MS % OFFSET_SPAN_MS;
            tokio::time::sleep(Duration::from_millis(offset)).await;
        }
    }

    /// How long to wait for the response of `node`. A leader can leave a region whose links have become
    /// slow only if it still hears from the other regions.
    fn timeout(&self, node: u32) -> Duration {
        let region = self.region_of(node);
        let usual = region.and_then(|region| self.distance_meter.lock().round_trip(&region));
        (usual.unwrap_or_default() * SLOWDOWN_MAX).clamp(INTERVAL, PERIOD_MAX)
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
            oldest_snapshot: self.storage.oldest_local_pin(),
        }
    }

    fn progress(&self, caller: u64) -> Progress {
        let (mut disk, watermark) = (*self.disk.lock(), self.storage.watermark());
        disk.is_on_probation |= self.intent.get().phase != Phase::InService;
        let caller = u32::try_from(caller).ok().and_then(|node| self.membership.get(node));
        Progress { disk, watermark, caller_state: caller.map(|record| record.state) }
    }

    async fn poll(&self, node: u64, applied: Timestamp) -> Option<(u32, HeartbeatResponse)> {
        let route = Route { node, class: Class::Control, service: ServiceId::Heartbeat };
        // Keep Raft connections open, so that an election does not wait for handshakes.
        self.membership.connect(Route { class: Class::Journal, ..route });
        let node = u32::try_from(node).ok()?;
        let (timeout, begun) = (self.timeout(node), Instant::now());
        let body = self.network.request(route, wire::encode(&()), timeout).await.ok()?;
        let (message, intent) = Message::decode(&body).ok()?;
        let progress = message.progress?;
        let response = HeartbeatResponse {
            heartbeat: message.heartbeat,
            round_trip: begun.elapsed(),
            is_lagging: progress.watermark < applied || progress.disk.health == DiskHealth::Stalled,
            progress,
            space: message.space,
            load: message.load,
            slot_sizes: message.slot_sizes,
            last_commit: message.last_commit.unwrap_or_default(),
            intent,
        };
        self.reported_delays.lock().insert(node, message.delays.unwrap_or_default());
        match message.measurements {
            Some(measurements) => self.measurements.lock().insert(node, measurements),
            None => self.measurements.lock().remove(&node),
        };
        Some((node, response))
    }

    /// Polls every peer once.
    pub async fn round(&self) {
        let others = self.membership.peers();
        // Measure the peers' lag against this node's last commit and not against its watermark,
        // because the watermark of an idle node does not advance.
        let applied = self.changed_at.swap(self.storage.changed_at().0, Ordering::Relaxed);
        let responses =
            join_all(others.iter().map(|node| self.poll(*node, Timestamp(applied)))).await;
        runtime::inline::hand_off().await;
        let responses: BTreeMap<u32, HeartbeatResponse> = responses.into_iter().flatten().collect();
        self.pin_snapshots(&responses);
        self.follow_own_state(&responses);
        self.measure_distances(&responses);
        self.judge_delays(&responses);
        let before = std::mem::replace(&mut *self.responses.lock(), responses);
        self.rounds.fetch_add(1, Ordering::Release);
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

    /// Learns this node's own `NodeState` from its peers' heartbeat responses. A node whose disk is
    /// full, stalled or slow may be unable to apply the membership change that drains or undrains
    /// it. So until this node has caught up again, it uses the state that the peer with the highest
    /// watermark reports for it.
    fn follow_own_state(&self, responses: &BTreeMap<u32, HeartbeatResponse>) {
        let is_sick = self.disk.lock().health.is_sick();
        let reports = responses.values().map(|response| response.progress);
        if let Some(newest) = reports.max_by_key(|progress| progress.watermark)
            && (is_sick || self.membership.has_reported_state())
        {
            let is_ahead = newest.watermark > self.storage.watermark();
            self.membership.set_reported_state(newest.caller_state.filter(|_| is_ahead));
        }
    }

    fn pin_snapshots(&self, responses: &BTreeMap<u32, HeartbeatResponse>) {
        let mut pins = self.pins.lock();
        for (node, response) in responses {
            let pin = response.heartbeat.oldest_snapshot.map(|tau| self.storage.pin_for_peer(tau));
            pins.insert(*node, (Instant::now(), pin));
        }
        pins.retain(|_, (since, _)| since.elapsed() < PIN_TIMEOUT.duration());
    }

    /// Sends heartbeats until the process ends. Sleeps while the cluster has only this node. As an
    /// inline task, it shares its writes with the other messages of a tick.
    pub async fn run(self: Arc<Self>) {
        // The wait cannot fail, because `membership` owns the channel's sender.
        let _ = self.membership.subscribe().wait_for(|_| self.membership.is_multi_node()).await;
        loop {
            let begun = Instant::now();
            self.round().await;
            tokio::select! {
                biased;
                () = self.poll_soon.notified() => {}
                () = self.next_round() => {}
                () = tokio::time::sleep_until(begun + PERIOD_MAX) => {}
            }
        }
    }
}

impl Service for Heartbeats {
    fn is_inline(&self) -> bool {
        true
    }

    fn request(&self, caller: Caller, _body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        if let Ok(node) = u32::try_from(caller.node)
            && self.membership.get(node).is_none()
        {
            self.unknown_caller.0.store(node, Ordering::SeqCst);
            self.unknown_caller.1.notify_one();
        }
        let (space, slot_sizes) = (*self.space.lock(), *self.slot_sizes.lock());
        let message = Message {
            heartbeat: self.own(),
            progress: Some(self.progress(caller.node)),
            space,
            load: self.meter.load(),
            slot_sizes,
            measurements: self.own_measurements(),
            delays: self.own_delays(),
            last_commit: Some(self.storage.changed_at()),
        };
        Box::pin(std::future::ready(Ok(message.encode(self.intent.get()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeat_keeps_its_encoding_with_and_without_an_intent() {
        let (time, clock_error) = (Timestamp(1), Duration::ZERO);
        let disk = DiskReport {
            health: DiskHealth::Stalled,
            is_on_probation: true,
            longest_wait: Duration::from_secs(2),
        };
        let round_trips = BTreeMap::from([("w".to_owned(), Duration::new(1, 2))]);
        let message = Message {
            heartbeat: Heartbeat { time, clock_error, commits: 7, oldest_snapshot: None },
            progress: Some(Progress { disk, watermark: Timestamp(9), caller_state: None }),
            space: Some(Space { stored_bytes: 5, capacity: Some(3) }),
            load: Some(Load { apply_percent: 4, bytes_per_second: 6 }),
            slot_sizes: Some(SlotSizes::default()),
            measurements: Some(Measurements { round_trips, commits: 9 }),
            delays: Some(Delays::from([(3, Duration::new(0, 4))])),
            last_commit: Some(Timestamp(8)),
        };
        let fields: [&[u8]; 9] = [
            &[1, 1, 0, 0, 7, 0],
            &[1, 3, 1, 2, 0, 9, 0],
            &[1, 5, 1, 3],
            &[1, 4, 6],
            &[1],
            &[0; 256],
            &[1, 1, 1, b'w', 1, 2, 9],
            &[1, 1, 3, 0, 4],
            &[1, 8],
        ];
        let stopping = Intent { phase: Phase::Stopping, is_cleared: true, ..Intent::default() };
        for (intent, trailing) in [(Intent::default(), &[][..]), (stopping, &[1, 2, 0, 1, 0])] {
            let body = message.encode(intent);
            assert_eq!(body, [&fields.concat(), trailing].concat());
            let (decoded, decoded_intent) = Message::decode(&body).expect("decodes");
            assert_eq!(decoded.encode(decoded_intent), body);
        }
    }
}
