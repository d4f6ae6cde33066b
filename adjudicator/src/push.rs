//! Pushes closed timestamps from the journals' leaders to the nodes that have readers.
//!
//! ```text
//!   reader's node ──Subscribe: measured delay──▶ leader's node    every second, while it has readers
//!         │      ◀──Closed: one per journal────────┘            every few milliseconds, for three seconds
//!         ▼
//!   crossbar: the watermark runs ahead of the clock, so new snapshots do not wait
//! ```
//!
//! An idle cluster sends nothing: a node stops subscribing shortly after its last transaction
//! began, unless it [expects readers](ClosedTimestampPusher::expect_readers_while), and a leader
//! stops pushing shortly after the last subscription. A lost message is
//! superseded by the next one. Only latency depends on this module: a reader that finds the
//! watermark too low still requests a closed timestamp.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{BufMut, Bytes};
use parking_lot::Mutex;
use protocol::adjudication::{ClosedTimestampSink, PushedClosedTimestamp};
use protocol::{ClockReading, JournalId, ServiceId, Timestamp};
use runtime::Clock;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use transport::{Caller, Class, Route, Service, Transport};

use crate::cluster::Cluster;
use crate::read_lead::ReadLead;
use crate::remote::ShardLeader;
use crate::short_lead::ShortLead;
use crate::timestamp_lead::{Quantile, Readers};

const WIRE_VERSION: u8 = 1;
/// How often a node that is running transactions renews its subscription to the closed timestamps
/// that other nodes push.
const RENEWAL: Duration = Duration::from_secs(1);
/// A node ends its subscription to pushed closed timestamps after this many `RENEWAL` intervals in
/// which it has begun no transaction.
const IDLE_RENEWALS: u32 = 4;
/// How long a node's subscription to closed timestamps lasts unless it is renewed.
const SUBSCRIPTION_MS: u64 = 3_000;
/// The delay of pushed closed timestamps is estimated from the last 16 measurements, sorted in
/// ascending order. The estimate is the measurement at this index.
const DELAY_QUANTILE: usize = 14;
/// When the clock comes within this many nanoseconds of the watermark, the node asks the shards to
/// close later timestamps. New snapshots then need not wait when the clock passes the current
/// watermark. The value is about the time that a busy node needs to close a timestamp.
const EXPIRY_NANOS: u64 = 500_000;

/// A one-way message between nodes. The variant order is part of the wire format.
#[derive(Debug, Serialize, Deserialize)]
enum PushMessage {
    /// The sender is running transactions and asks the receiver to push closed timestamps.
    /// `delay_nanos` is how long earlier pushes from the receiver took to reach the sender, if
    /// known.
    Subscribe { delay_nanos: Option<u64> },
    /// Closed timestamps, with the sender's `earliest` clock reading from just before it closed
    /// them.
    Closed { closed_at: Timestamp, closed: Vec<PushedClosedTimestamp> },
}

fn encode(notice: &PushMessage) -> Option<Bytes> {
    let mut bytes = Vec::with_capacity(128);
    bytes.put_u8(WIRE_VERSION);
    postcard::serialize_with_flavor(notice, bytes).ok().map(Bytes::from)
}

fn decode(bytes: &Bytes) -> Option<PushMessage> {
    let (version, rest) = bytes.split_first()?;
    (*version == WIRE_VERSION).then(|| postcard::from_bytes(rest).ok()).flatten()
}

/// Tells whether the lead may be short while these other nodes are reading.
type ShortLeadCondition = Box<dyn Fn(&[u64]) -> bool + Send + Sync>;

/// Exchanges closed timestamps with other nodes. It pushes those of the shards that this node leads
/// to subscribed nodes, and subscribes to those of the other shards.
pub struct ClosedTimestampPusher {
    cluster: Cluster,
    transport: Arc<dyn Transport>,
    clock: Arc<dyn Clock>,
    sink: Arc<dyn ClosedTimestampSink>,
    readers: Mutex<Readers>,
    short_lead: Mutex<ShortLead>,
    may_shorten_lead: OnceLock<ShortLeadCondition>,
    /// Set if the read lead is permitted.
    read_lead: OnceLock<Mutex<ReadLead>>,
    covers_uncertainty: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    push_now: Notify,
    /// Whether any subscribed node is distant, which means that pushed closed timestamps take at
    /// least `NEAR_NANOS` to reach it.
    has_distant_readers: watch::Sender<bool>,
    /// The other nodes that are subscribed to this node's closed timestamps.
    reading_nodes: watch::Sender<BTreeSet<u64>>,
    /// The node from which this one streams each journal. It batches entries unless it is subscribed to.
    stream_sources: Mutex<BTreeMap<JournalId, u64>>,
    /// For each other node that leads a shard: how long its pushed closed timestamps take to reach
    /// this node.
    delay: Mutex<BTreeMap<u64, Quantile>>,
    /// Whether a transaction has begun on this node since it last renewed its subscriptions to
    /// closed timestamps.
    has_new_readers: AtomicBool,
    reader_started: Notify,
    expects_readers: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    /// Notified when the delay of a leader's pushed closed timestamps has been measured for the
    /// first time, or a stream has a new source.
    measured: Notify,
    /// The last watermark for which `renew_if_expiring` has requested new closed timestamps. It
    /// prevents a second request for the same watermark.
    expiring: AtomicU64,
    renewal: Notify,
    started: Instant,
}

impl ClosedTimestampPusher {
    /// Starts the background tasks that send and receive closed timestamps, on the current runtime.
    /// The caller must register the returned value as [`ServiceId::ClosedTimestampPush`].
    ///
    /// The tasks pass received closed timestamps to `sink`. They publish the nodes that subscribe
    /// to this node in `reading_nodes`, and whether any of those nodes is distant in
    /// `has_distant_readers`.
    pub fn start(
        cluster: Cluster,
        transport: Arc<dyn Transport>,
        clock: Arc<dyn Clock>,
        sink: Arc<dyn ClosedTimestampSink>,
        has_distant_readers: watch::Sender<bool>,
        reading_nodes: watch::Sender<BTreeSet<u64>>,
    ) -> Arc<ClosedTimestampPusher> {
        let pusher = Arc::new(ClosedTimestampPusher {
            cluster,
            transport,
            clock,
            sink,
            readers: Mutex::default(),
            short_lead: Mutex::default(),
            may_shorten_lead: OnceLock::new(),
            read_lead: OnceLock::new(),
            covers_uncertainty: OnceLock::new(),
            push_now: Notify::new(),
            has_distant_readers,
            reading_nodes,
            stream_sources: Mutex::default(),
            delay: Mutex::default(),
            has_new_readers: AtomicBool::new(false),
            reader_started: Notify::new(),
            expects_readers: OnceLock::new(),
            measured: Notify::new(),
            expiring: AtomicU64::new(0),
            renewal: Notify::new(),
            started: Instant::now(),
        });
        let weak = Arc::downgrade(&pusher);
        pusher.cluster.observe_commits(move |last| {
            if let Some(pusher) = weak.upgrade() {
                pusher.push_after_commits(last);
            }
        });
        runtime::spawn(Arc::clone(&pusher).push_loop());
        runtime::spawn(Arc::clone(&pusher).subscribe_loop());
        runtime::spawn(Arc::clone(&pusher).renew_locally());
        pusher
    }

    /// Notes that a transaction starts on this node, which keeps the node subscribed to pushed
    /// closed timestamps. Returns the highest shard floor that this node knows of: a transaction
    /// with an older snapshot may be refused as too old.
    pub fn reader_begins(&self) -> Timestamp {
        if !self.has_new_readers.load(Ordering::Relaxed)
            && !self.has_new_readers.swap(true, Ordering::AcqRel)
        {
            self.reader_started.notify_one();
        }
        self.cluster.known_floor()
    }

    /// Keeps this node subscribed between transactions for as long as `condition` holds, so that the
    /// next one need not wait for a distant leader. Only the first call counts.
    pub fn expect_readers_while(&self, condition: impl Fn() -> bool + Send + Sync + 'static) {
        self.expects_readers.get_or_init(|| Box::new(condition));
    }

    /// Permits a short lead whenever `condition` holds for the other reading nodes. Only the first call
    /// counts. This node's own readers then need [`Cluster::last_pending_write`] to avoid waits.
    pub fn shorten_lead_if(&self, condition: impl Fn(&[u64]) -> bool + Send + Sync + 'static) {
        self.may_shorten_lead.get_or_init(|| Box::new(condition));
    }

    /// Permits a longer lead while many reads wait and nothing commits.
    pub fn permit_read_lead(&self) {
        self.read_lead.get_or_init(Mutex::default);
    }

    /// Raises the lead by what the clocks' uncertainty would make reads wait, whenever `condition` holds.
    /// Only the first call counts.
    pub fn cover_uncertainty_if(&self, condition: impl Fn() -> bool + Send + Sync + 'static) {
        self.covers_uncertainty.get_or_init(|| Box::new(condition));
    }

    /// Sets the node from which this one streams `journal`, which is then told of its readers too.
    pub fn stream_from(&self, journal: JournalId, source: Option<u64>) {
        let mut sources = self.stream_sources.lock();
        let previous = match source {
            Some(node) => sources.insert(journal, node),
            None => sources.remove(&journal),
        };
        if source.is_some() && source != previous {
            self.measured.notify_one();
        }
    }

    /// Requests later closed timestamps if the clock is about to pass `watermark`, so that new
    /// snapshots do not have to wait for the watermark to advance. The caller passes the watermark
    /// that a transaction has just seen. The request has an effect only if this node leads all
    /// journals.
    pub fn renew_if_expiring(&self, watermark: Timestamp) {
        let now = self.clock.now().latest;
        if (now..now.plus_nanos(EXPIRY_NANOS)).contains(&watermark)
            && self.expiring.fetch_max(watermark.0, Ordering::Relaxed) < watermark.0
        {
            self.renewal.notify_one();
        }
    }

    async fn renew_locally(self: Arc<Self>) {
        loop {
            self.renewal.notified().await;
            if self.cluster.leaders().all(|leader| leader == ShardLeader::Local) {
                let readers = self.readers.lock().clone();
                self.sink.push(self.cluster.close_for_push(&readers).await);
            }
        }
    }

    // The methods below run on a node that subscribes to the closed timestamps of other nodes.

    async fn subscribe_loop(self: Arc<Self>) {
        loop {
            self.reader_started.notified().await;
            let mut idle = IDLE_RENEWALS;
            loop {
                let has_readers = self.has_new_readers.swap(false, Ordering::AcqRel)
                    || self.expects_readers.get().is_some_and(|condition| condition());
                idle = if has_readers { 0 } else { idle + 1 };
                if idle >= IDLE_RENEWALS {
                    break;
                }
                self.subscribe_to_leaders();
                // Wait until the subscription must be renewed. The wait ends early when the delay
                // of a leader's pushes is first measured, so that the renewal reports the delay to
                // that leader at once.
                let _ = tokio::time::timeout(RENEWAL, self.measured.notified()).await;
            }
        }
    }

    fn subscribe_to_leaders(&self) {
        let mut leaders = BTreeSet::new();
        let mut leads_here = false;
        for leader in self.cluster.leaders() {
            match leader {
                ShardLeader::Remote(node) => drop(leaders.insert(node)),
                ShardLeader::Local => leads_here = true,
                ShardLeader::Unknown => {}
            }
        }
        if leads_here && self.readers.lock().note_local_readers(self.elapsed_ms() + SUBSCRIPTION_MS)
        {
            self.push_now.notify_one();
        }
        leaders.extend(self.stream_sources.lock().values());
        for node in leaders {
            let known = self.delay.lock().get(&node).and_then(Quantile::estimate);
            self.notify(node, &PushMessage::Subscribe { delay_nanos: known });
        }
    }

    fn on_push(&self, node: u64, closed_at: Timestamp, closed: Vec<PushedClosedTimestamp>) {
        let ClockReading { latest, .. } = self.clock.now();
        let mut delay = self.delay.lock();
        let is_first = !delay.contains_key(&node);
        let measured = delay.entry(node).or_insert_with(|| Quantile::new(DELAY_QUANTILE));
        measured.add(latest.nanos_since(closed_at));
        drop(delay);
        self.sink.push(closed);
        if is_first {
            // Wake the subscription loop, so that it sends the measured delay to the leader, which
            // needs it to choose its push interval.
            self.measured.notify_one();
        }
    }

    // The methods below run on a node that leads shards and pushes their closed timestamps.

    /// Pushes closed timestamps for commits up to `last` that have just become durable. A node that reads
    /// needs them from all journals before it can apply these commits, and would otherwise request them.
    /// Does nothing if a subscriber is distant, because pushes are then frequent anyway.
    fn push_after_commits(&self, last: Timestamp) {
        let nodes = Vec::from_iter(self.reading_nodes.borrow().iter().copied());
        if nodes.is_empty() || *self.has_distant_readers.borrow() {
            return;
        }
        let closed_at = self.clock.now().earliest;
        let closed = self.cluster.close_idle_shards(last.max(closed_at));
        let Some(body) = encode(&PushMessage::Closed { closed_at, closed }) else { return };
        for node in nodes {
            // The journals' connection carries the commit indexes in the same write.
            let route =
                Route { node, class: Class::Journal, service: ServiceId::ClosedTimestampPush };
            if !self.transport.is_moving(node, Class::Journal) {
                // Without the message, the node sends its requests.
                let _ = self.transport.notify(route, body.clone());
            }
        }
    }

    /// Notes that another node has asked to commit user rows.
    pub(crate) fn on_remote_write(&self) {
        self.short_lead.lock().note_remote_commit(self.elapsed_ms());
    }

    /// Returns the subscribed nodes, and all readers with the lead that they now get.
    fn update_readers(&self) -> (Vec<u64>, Readers) {
        let now_ms = self.elapsed_ms();
        let is_covered = self.covers_uncertainty.get().is_some_and(|condition| condition());
        let uncertainty =
            is_covered.then(|| self.clock.now()).map(|now| now.latest.nanos_since(now.earliest));
        let read_lead = self.read_lead.get();
        let has_read_lead =
            read_lead.is_some_and(|lead| lead.lock().update(now_ms, self.cluster.activity()));
        let (nodes, mut readers) = {
            let mut readers = self.readers.lock();
            readers.set_read_lead(has_read_lead);
            readers.cover_uncertainty(uncertainty);
            (readers.active_nodes(now_ms), readers.clone())
        };
        if let Some(condition) = self.may_shorten_lead.get() {
            let mut lead = self.short_lead.lock();
            lead.note_waits(now_ms, self.cluster.pending_waits());
            let mode = lead.mode(now_ms, || readers.longest_delay().is_some() && condition(&nodes));
            readers.set_mode(mode);
            self.readers.lock().set_mode(mode);
        }
        (nodes, readers)
    }

    async fn push_loop(self: Arc<Self>) {
        loop {
            self.push_now.notified().await;
            loop {
                let (nodes, readers) = self.update_readers();
                let has_distant_readers = readers.longest_delay().is_some();
                self.has_distant_readers.send_if_modified(|known| {
                    std::mem::replace(known, has_distant_readers) != has_distant_readers
                });
                self.reading_nodes.send_if_modified(|known| {
                    let has_changed = !known.iter().eq(&nodes);
                    if has_changed {
                        *known = nodes.iter().copied().collect();
                    }
                    has_changed
                });
                let closed_at = self.clock.now().earliest;
                // Call `close_for_push` even if no node subscribes any more. While there are
                // subscribers, the shards choose commit timestamps ahead of the clock. A call
                // without subscribers ends that.
                let closed = self.cluster.close_for_push(&readers).await;
                if readers.is_empty() {
                    break;
                }
                if readers.has_read_lead() && !closed.is_empty() {
                    self.sink.push(closed.clone());
                }
                if !closed.is_empty() && !nodes.is_empty() {
                    self.notify_all(&nodes, &PushMessage::Closed { closed_at, closed });
                }
                let pause = Duration::from_nanos(readers.interval());
                // Wait until the next push is due. A new subscriber ends the wait early.
                let is_due = async {
                    tokio::select! {
                        biased;
                        () = self.push_now.notified() => {}
                        () = self.cluster.many_reads_have_waited(), if self.read_lead.get().is_some() => {}
                    }
                };
                let _ = tokio::time::timeout(pause, is_due).await;
            }
        }
    }

    fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn notify(&self, node: u64, notice: &PushMessage) {
        self.notify_all(&[node], notice);
    }

    fn notify_all(&self, nodes: &[u64], notice: &PushMessage) {
        let Some(body) = encode(notice) else { return };
        for node in nodes {
            let route = Route {
                node: *node,
                class: Class::Control,
                service: ServiceId::ClosedTimestampPush,
            };
            // A lost message is superseded by the next one.
            let _ = self.transport.notify(route, body.clone());
        }
    }
}

impl Service for ClosedTimestampPusher {
    fn notice(&self, caller: Caller, body: Bytes) {
        match decode(&body) {
            Some(PushMessage::Subscribe { delay_nanos }) => {
                let until = self.elapsed_ms() + SUBSCRIPTION_MS;
                let mut readers = self.readers.lock();
                if readers.subscribe(caller.node, until, delay_nanos) {
                    self.push_now.notify_one();
                }
            }
            Some(PushMessage::Closed { closed_at, closed }) => {
                self.on_push(caller.node, closed_at, closed);
            }
            None => {
                tracing::debug!(node = caller.node, "could not decode a closed timestamp update")
            }
        }
    }
}

#[cfg(test)]
mod golden_tests;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn push_message_is_rejected_if_truncated_or_of_a_newer_version() {
        let whole = encode(&PushMessage::Subscribe { delay_nanos: Some(7) }).expect("encodes");
        assert_matches!(decode(&whole), Some(PushMessage::Subscribe { delay_nanos: Some(7) }));
        assert!((0..whole.len()).all(|length| decode(&whole.slice(..length)).is_none()));
        let mut newer = whole.to_vec();
        newer[0] += 1;
        assert!(decode(&newer.into()).is_none());
    }
}
