//! Once a second each node of a cluster asks every other how it is.
//!
//! | a pulse says | for |
//! | --- | --- |
//! | its time and clock bound | status, and binaries of cluster version 1 ([`crate::clocks`]) |
//! | how often its clients have committed | leading where the writers are ([`crate::writers`]) |
//! | the oldest snapshot that a gateway still reads | keeping its versions here |
//! | that it is there, and how far away | reading from the nearest ([`crate::replicas`]) |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::storage::{HoldGuard, ReadStorage};
use serde::{Deserialize, Serialize};
use storage::Storage;
use transport::{Caller, Class, Route, Service};

use crate::book::Book;
use crate::clocks::ClockSync;
use crate::record::NodeRecord;
use crate::wire;
use crate::writers::Writers;

/// The number of this service among a node's.
pub const PULSE_SERVICE: u16 = 11;
/// Between two rounds, and how long an answer is waited for.
const EVERY: Duration = Duration::from_secs(1);
/// Versions are kept for a node that has been silent for less than this.
const HOLD_LIMIT: Duration = Duration::from_secs(60);

/// What a node says of itself.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Pulse {
    pub time: Timestamp,
    pub clock_error: Duration,
    pub commits: u64,
    pub oldest_snapshot: Option<Timestamp>,
}

/// What came of asking one node.
#[derive(Clone, Copy, Debug)]
pub struct Heard {
    pub pulse: Pulse,
    pub round_trip: Duration,
}

/// This node's pulse, and those of the others.
pub struct Pulses {
    book: Arc<Book>,
    clock: Arc<ClockSync>,
    storage: Arc<Storage>,
    commits: AtomicU64,
    /// Who has answered in the last round.
    heard: Mutex<BTreeMap<u32, Heard>>,
    holds: Mutex<BTreeMap<u32, (Instant, Option<HoldGuard>)>>,
    writers: Mutex<Writers>,
}

impl Pulses {
    pub fn new(book: Arc<Book>, clock: Arc<ClockSync>, storage: Arc<Storage>) -> Arc<Pulses> {
        let (commits, heard, holds, writers) = Default::default();
        Arc::new(Pulses { book, clock, storage, commits, heard, holds, writers })
    }

    /// A client of this node commits on tables without a home.
    pub fn count_commit(&self) {
        self.commits.fetch_add(1, Ordering::Relaxed);
    }

    /// `None` if the node has not answered in the last round.
    pub fn heard(&self, node: u32) -> Option<Heard> {
        if node == self.book.own() {
            return Some(Heard { pulse: self.own(), round_trip: Duration::ZERO });
        }
        self.heard.lock().get(&node).copied()
    }

    /// Whether this node and those that answer are more than half of all.
    pub fn hears_most(&self) -> bool {
        (self.heard.lock().len() + 1) * 2 > self.book.nodes().len()
    }

    /// See [`Writers::region`].
    pub fn writing_region(&self) -> Option<String> {
        self.writers.lock().region().cloned()
    }

    fn keeps_rows(&self) -> bool {
        !self.storage.options().share.is_empty()
    }

    fn own(&self) -> Pulse {
        let (time, clock_error) = self.clock.time_and_error();
        Pulse {
            time,
            clock_error,
            commits: self.commits.load(Ordering::Relaxed),
            oldest_snapshot: self.storage.oldest_hold().filter(|_| !self.keeps_rows()),
        }
    }

    async fn ask(&self, node: u64) -> Option<(u32, Heard)> {
        let route = Route { node, class: Class::Control, service: PULSE_SERVICE };
        // Whoever is elected next shall not begin with handshakes.
        self.book.connect(Route { class: Class::Journal, ..route });
        let begun = Instant::now();
        let pulse: Pulse = self.book.ask(route, &(), EVERY).await.ok()?;
        let round_trip = begun.elapsed();
        Some((u32::try_from(node).ok()?, Heard { pulse, round_trip }))
    }

    /// Asks every other node.
    pub async fn round(&self) {
        let others = self.book.others();
        let heard = join_all(others.iter().map(|node| self.ask(*node))).await;
        let heard: BTreeMap<u32, Heard> = heard.into_iter().flatten().collect();
        self.hold_snapshots(&heard);
        let before = std::mem::replace(&mut *self.heard.lock(), heard);
        for node in before.into_keys().filter(|node| self.heard(*node).is_none()) {
            tracing::warn!(node, "a node does not answer any more; see quorate node ls");
        }
        let count = |one: NodeRecord| {
            Some((one.node, one.locality.region, self.heard(one.node)?.pulse.commits))
        };
        self.writers.lock().take(self.book.nodes().into_iter().filter_map(count));
    }

    fn hold_snapshots(&self, heard: &BTreeMap<u32, Heard>) {
        let mut holds = self.holds.lock();
        for (node, heard) in heard.iter().filter(|_| self.keeps_rows()) {
            let hold = heard.pulse.oldest_snapshot.map(|tau| self.storage.hold(tau));
            holds.insert(*node, (Instant::now(), hold));
        }
        holds.retain(|_, (since, _)| since.elapsed() < HOLD_LIMIT);
    }

    /// Runs for ever. Sleeps while the node is alone.
    pub async fn run(self: Arc<Self>) {
        // The book lives as long as this does.
        let _ = self.book.changes().wait_for(|_| self.book.several()).await;
        loop {
            self.round().await;
            tokio::time::sleep(EVERY).await;
        }
    }
}

impl Service for Pulses {
    fn request(&self, _caller: Caller, _body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        Box::pin(std::future::ready(Ok(wire::encode(&self.own()))))
    }
}
