//! Promises ahead of time, from the nodes that lead journals to those where somebody reads (`docs/internals/commit-protocol.md`).
//!
//! ```text
//!  a transaction begins ──▶ reader's node ──Follow: my lateness──▶ leader's node      every second, while there are readers
//!                                │ ◀──Promises: made at, one per journal────┘         every few milliseconds, for three seconds
//!                                ▼
//!                            crossbar: the watermark is ahead of the clock, and nobody waits
//! ```
//!
//! An idle cluster is silent: the reader's node stops asking a while after the last transaction began, and the leader's
//! node stops a while after it was asked last. A notice that is lost is replaced by the next. Nothing depends on any of
//! this but speed: who finds the watermark too low asks for a promise as ever.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{BufMut, Bytes};
use parking_lot::Mutex;
use protocol::adjudication::{PromiseAhead, PromiseSink};
use protocol::{ClockReading, Timestamp};
use runtime::Clock;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use transport::{Caller, Class, Route, Service, Transport};

use crate::cluster::Cluster;
use crate::elsewhere::Owner;
use crate::lead::{Followers, Quantile};

/// The service's number among a node's.
pub const AHEAD_SERVICE: u16 = 8;
const WIRE_VERSION: u8 = 1;
/// How often a node where somebody reads says so.
const RENEWAL: Duration = Duration::from_secs(1);
/// How long it goes on after the last transaction began, in renewals.
const RENEWALS_AFTER: u32 = 4;
/// How long a leader makes promises after it was asked last.
const FOLLOWED_MS: u64 = 3_000;
/// Sixteenths of the promises that come in time.
const IN_TIME: usize = 14;
/// A watermark that is less than this ahead of the clock is about to expire. Renewing it takes about as long on a busy node.
const EXPIRY_NANOS: u64 = 500_000;

/// What nodes tell each other.
#[derive(Debug, Serialize, Deserialize)]
enum Notice {
    /// Somebody reads here; how late promises of the node come, if that is known.
    Follow { lateness_nanos: Option<u64> },
    /// Promises, and the earliest time it could have been when they were made.
    Promises { made: Timestamp, promises: Vec<PromiseAhead> },
}

fn encode(notice: &Notice) -> Option<Bytes> {
    let mut bytes = Vec::with_capacity(128);
    bytes.put_u8(WIRE_VERSION);
    postcard::to_extend(notice, bytes).ok().map(Bytes::from)
}

fn decode(bytes: &Bytes) -> Option<Notice> {
    let (version, rest) = bytes.split_first()?;
    (*version == WIRE_VERSION).then(|| postcard::from_bytes(rest).ok()).flatten()
}

/// One node's part: as leader and as reader.
pub struct Ahead {
    cluster: Cluster,
    wire: Arc<dyn Transport>,
    clock: Arc<dyn Clock>,
    sink: Arc<dyn PromiseSink>,
    followers: Mutex<Followers>,
    followed: Notify,
    /// Whether one of them is so far away that it needs a lead.
    is_far: watch::Sender<bool>,
    /// The other nodes among them.
    reading_nodes: watch::Sender<BTreeSet<u64>>,
    /// How late promises of other nodes come here.
    lateness: Mutex<BTreeMap<u64, Quantile>>,
    /// A transaction has begun since this was looked at last.
    is_read: AtomicBool,
    reading: Notify,
    /// The lateness of another leader's promises is known for the first time.
    measured: Notify,
    /// The last watermark that was about to expire.
    expiring: AtomicU64,
    renewal: Notify,
    begun: Instant,
}

impl Ahead {
    /// Closed timestamps go to `sink`; `is_far` hears whether somebody far away reads, and `reading_nodes` which other nodes
    /// have readers. To be called in a runtime; register the result as [`AHEAD_SERVICE`].
    pub fn start(
        cluster: Cluster,
        wire: Arc<dyn Transport>,
        clock: Arc<dyn Clock>,
        sink: Arc<dyn PromiseSink>,
        is_far: watch::Sender<bool>,
        reading_nodes: watch::Sender<BTreeSet<u64>>,
    ) -> Arc<Ahead> {
        let ahead = Arc::new(Ahead {
            cluster,
            wire,
            clock,
            sink,
            followers: Mutex::default(),
            followed: Notify::new(),
            is_far,
            reading_nodes,
            lateness: Mutex::default(),
            is_read: AtomicBool::new(false),
            reading: Notify::new(),
            measured: Notify::new(),
            expiring: AtomicU64::new(0),
            renewal: Notify::new(),
            begun: Instant::now(),
        });
        tokio::spawn(Arc::clone(&ahead).lead());
        tokio::spawn(Arc::clone(&ahead).follow());
        tokio::spawn(Arc::clone(&ahead).renew_locally());
        ahead
    }

    /// A transaction begins here and wants everything that was committed before. Below the answer it could not commit.
    pub fn reader_begins(&self) -> Timestamp {
        if !self.is_read.load(Ordering::Relaxed) && !self.is_read.swap(true, Ordering::AcqRel) {
            self.reading.notify_one();
        }
        self.cluster.known_floor()
    }

    /// A reader has found this watermark. If the clock is about to pass it, a node that leads all journals closes the next
    /// timestamps now, so that its readers do not all have to wait for them.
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
            if self.cluster.owners().all(|owner| owner == Owner::Here) {
                let followers = self.followers.lock().clone();
                self.sink.promised(self.cluster.promise_ahead(&followers).await);
            }
        }
    }

    // ----- the reader's side -----

    async fn follow(self: Arc<Self>) {
        loop {
            self.reading.notified().await;
            let mut idle = RENEWALS_AFTER;
            loop {
                idle = if self.is_read.swap(false, Ordering::AcqRel) { 0 } else { idle + 1 };
                if idle >= RENEWALS_AFTER {
                    break;
                }
                self.ask_leaders();
                // Woken before the time when there is something new to tell.
                let _ = tokio::time::timeout(RENEWAL, self.measured.notified()).await;
            }
        }
    }

    fn ask_leaders(&self) {
        let mut leaders = BTreeSet::new();
        let mut leads_here = false;
        for owner in self.cluster.owners() {
            match owner {
                Owner::Node(node) => drop(leaders.insert(node)),
                Owner::Here => leads_here = true,
                Owner::Nobody => {}
            }
        }
        if leads_here && self.followers.lock().read_here(self.elapsed_ms() + FOLLOWED_MS) {
            self.followed.notify_one();
        }
        for node in leaders {
            let known = self.lateness.lock().get(&node).and_then(Quantile::estimate);
            self.tell(node, &Notice::Follow { lateness_nanos: known });
        }
    }

    fn take_promises(&self, node: u64, made: Timestamp, promises: Vec<PromiseAhead>) {
        let ClockReading { latest, .. } = self.clock.now();
        let mut lateness = self.lateness.lock();
        let is_first = !lateness.contains_key(&node);
        let measured = lateness.entry(node).or_insert_with(|| Quantile::new(IN_TIME));
        measured.take(latest.nanos_since(made));
        drop(lateness);
        self.sink.promised(promises);
        if is_first {
            // The leader does not know yet how long its lead has to be.
            self.measured.notify_one();
        }
    }

    // ----- the leader's side -----

    /// Another node is told of its commit, and needs the promises of all other journals before it can see it. They go along, which
    /// spares it a round trip. Far away they are there already.
    pub(crate) fn committed_for_another(&self) {
        if !*self.is_far.borrow() {
            self.followed.notify_one();
        }
    }

    async fn lead(self: Arc<Self>) {
        loop {
            self.followed.notified().await;
            loop {
                let now_ms = self.elapsed_ms();
                let (nodes, followers) = {
                    let mut followers = self.followers.lock();
                    (followers.present(now_ms), followers.clone())
                };
                let is_far = followers.farthest().is_some();
                self.is_far.send_if_modified(|known| std::mem::replace(known, is_far) != is_far);
                self.reading_nodes.send_if_modified(|known| {
                    let has_changed = !known.iter().eq(&nodes);
                    if has_changed {
                        *known = nodes.iter().copied().collect();
                    }
                    has_changed
                });
                let made = self.clock.now().earliest;
                // Without followers the lead is over, which the adjudicators have to hear as well.
                let promises = self.cluster.promise_ahead(&followers).await;
                if followers.is_empty() {
                    break;
                }
                if !promises.is_empty() && !nodes.is_empty() {
                    self.tell_all(&nodes, &Notice::Promises { made, promises });
                }
                let pause = Duration::from_nanos(followers.interval());
                // A new follower does not wait for what suits the others.
                let _ = tokio::time::timeout(pause, self.followed.notified()).await;
            }
        }
    }

    fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn tell(&self, node: u64, notice: &Notice) {
        self.tell_all(&[node], notice);
    }

    fn tell_all(&self, nodes: &[u64], notice: &Notice) {
        let Some(body) = encode(notice) else { return };
        for node in nodes {
            let route = Route { node: *node, class: Class::Control, service: AHEAD_SERVICE };
            // Lost: the next one says more.
            let _ = self.wire.notify(route, body.clone());
        }
    }
}

impl Service for Ahead {
    fn notice(&self, caller: Caller, body: Bytes) {
        match decode(&body) {
            Some(Notice::Follow { lateness_nanos }) => {
                let until = self.elapsed_ms() + FOLLOWED_MS;
                let mut followers = self.followers.lock();
                if followers.follow(caller.node, until, lateness_nanos) {
                    self.followed.notify_one();
                }
            }
            Some(Notice::Promises { made, promises }) => {
                self.take_promises(caller.node, made, promises);
            }
            None => {
                tracing::debug!(node = caller.node, "could not decode a closed timestamp update")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_of_another_version_or_cut_short_are_not_read() {
        let whole = encode(&Notice::Follow { lateness_nanos: Some(7) }).expect("encodes");
        assert!(matches!(decode(&whole), Some(Notice::Follow { lateness_nanos: Some(7) })));
        assert!((0..whole.len()).all(|length| decode(&whole.slice(..length)).is_none()));
        let mut newer = whole.to_vec();
        newer[0] += 1;
        assert!(decode(&newer.into()).is_none());
    }
}
