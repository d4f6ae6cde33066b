//! How far journals may be trimmed: to what every node that has the journal holds durably.
//!
//! A journal's snapshot holds no rows, so a member that lacks trimmed entries needs a full copy. Each node reports its
//! durable positions to the others; a member that has not reported needs everything. [`crate::retention`] limits how much
//! is kept for it.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use journal::Node as Journals;
use parking_lot::Mutex;
use protocol::journal::{BoxFuture, JournalSink, Position};
use protocol::{ClusterVersion, JournalId};
use serde::{Deserialize, Serialize};
use storage::{Applied, EngineError, MaintenanceEvents, Storage};
use tokio::sync::watch;
use transport::{Caller, Class, Network, Route, Service, Transport};

use crate::book::Book;
use crate::exit::Code;
use crate::retention::{self, Progress};
use crate::wire;

/// The number of this service among a node's.
pub const TRIMMING_SERVICE: u16 = 3;

/// What ends the process: the code and the line.
pub type Failure = (Code, String);

type Positions = BTreeMap<JournalId, Position>;

#[derive(Serialize, Deserialize)]
struct Durable {
    positions: Vec<(JournalId, Position)>,
}

/// The nodes' durable positions, and what is done with them.
pub struct Trimming {
    journals: OnceLock<Arc<Journals>>,
    book: Arc<Book>,
    network: Network,
    storage: Arc<Storage>,
    /// `--max-journal-retention`.
    retention_bytes: Option<u64>,
    durable: Mutex<HashMap<u64, Positions>>,
    pub failure: watch::Sender<Option<Failure>>,
    /// Storage's own thread is outside of it.
    runtime: tokio::runtime::Handle,
}

impl Trimming {
    pub fn new(
        book: Arc<Book>,
        network: Network,
        storage: Arc<Storage>,
        retention_bytes: Option<u64>,
    ) -> Arc<Trimming> {
        Arc::new(Trimming {
            journals: OnceLock::new(),
            book,
            network,
            storage,
            retention_bytes,
            durable: Mutex::default(),
            failure: watch::Sender::new(None),
            runtime: tokio::runtime::Handle::current(),
        })
    }

    /// Journals exist only after storage has said where they are to begin.
    pub fn connect(&self, journals: Arc<Journals>) {
        // Nobody else sets it.
        let _ = self.journals.set(journals);
    }

    /// Up to where a node has said that its storage has a journal durably, since this one started.
    pub fn told_by(&self, node: u64, journal: JournalId) -> Position {
        let durable = self.durable.lock();
        durable.get(&node).and_then(|told| told.get(&journal)).copied().unwrap_or_default()
    }

    /// Where the size limit would cut each journal.
    fn at_limit(&self) -> Positions {
        // Older binaries cannot resync.
        let may_limit = self.book.several() && self.book.version().allows(ClusterVersion::V2);
        let Some(journals) = self.journals.get().filter(|_| may_limit) else {
            return Positions::new();
        };
        let limit = retention::limit_bytes(self.retention_bytes, self.storage.approximate_bytes());
        journals.positions_to_keep(limit)
    }

    fn note(&self, node: u64, positions: Positions, at_limit: &Positions) {
        self.durable.lock().insert(node, positions.clone());
        let Some(journals) = self.journals.get() else { return };
        let own = u64::from(self.book.own());
        for journal in positions.into_keys() {
            let Ok(status) = journals.status(journal) else { continue };
            let progress = |node| Progress {
                record: u32::try_from(node).ok().and_then(|node| self.book.get(node)),
                durable: self.told_by(node, journal),
            };
            let others = status.members.iter().filter(|member| member.node != own);
            let others: Vec<Progress> = others.map(|member| progress(member.node)).collect();
            let at_limit = at_limit.get(&journal).copied().unwrap_or_default();
            let position = retention::trim_position(&progress(own), &others, at_limit);
            if position > Position::default() {
                journals.trim(journal, position);
            }
        }
    }
}

/// Storage's events.
pub struct Events(pub Arc<Trimming>);

impl MaintenanceEvents for Events {
    fn durable(&self, applied: &Applied) {
        let trimming = &self.0;
        let _entered = trimming.runtime.enter();
        let others = trimming.book.others();
        if !others.is_empty() {
            let positions = applied.positions.iter().map(|(journal, at)| (*journal, *at)).collect();
            let body = wire::encode(&Durable { positions });
            for node in others {
                let route = Route { node, class: Class::Control, service: TRIMMING_SERVICE };
                if let Err(error) = trimming.network.notify(route, body.clone()) {
                    // It is told again with the next round.
                    tracing::debug!(node, %error, "a node was not told what is durable");
                }
            }
        }
        trimming.note(
            u64::from(trimming.book.own()),
            applied.positions.clone(),
            &trimming.at_limit(),
        );
    }

    fn failed(&self, error: &EngineError) {
        self.0.failure.send_replace(Some((Code::Failure, format!("storage failed: {error}"))));
    }
}

/// What other nodes tell.
pub struct Told(pub Arc<Trimming>);

impl Service for Told {
    fn notice(&self, caller: Caller, body: Bytes) {
        match wire::decode::<Durable>(&body).ok() {
            Some(durable) => {
                self.0.note(caller.node, durable.positions.into_iter().collect(), &Positions::new())
            }
            None => tracing::warn!(node = caller.node, "a message about trimming is unreadable"),
        }
    }
}

/// The crossbar as the journals' sink. Nothing passes after a gap: storage would lack its transactions for good.
pub struct Deliveries<S> {
    sink: Arc<S>,
    trimming: Arc<Trimming>,
    has_gap: AtomicBool,
}

impl<S> Deliveries<S> {
    pub fn new(sink: Arc<S>, trimming: Arc<Trimming>) -> Deliveries<S> {
        Deliveries { sink, trimming, has_gap: AtomicBool::new(false) }
    }
}

impl<S: JournalSink> JournalSink for Deliveries<S> {
    fn deliver(
        &self,
        journal: JournalId,
        entries: Vec<(Position, Arc<protocol::journal::JournalEntry>)>,
    ) {
        if !self.has_gap.load(Ordering::Acquire) {
            self.sink.deliver(journal, entries);
        }
    }

    fn back_pressure(&self, journal: JournalId) -> Option<BoxFuture<()>> {
        self.sink.back_pressure(journal)
    }

    fn skipped(&self, journal: JournalId, from: Position, to: Position) {
        self.has_gap.store(true, Ordering::Release);
        let message = format!(
            "this node lacks entries {} to {} of journal {journal}, which the leader has trimmed",
            from.0 + 1,
            to.0
        );
        self.trimming.failure.send_replace(Some((Code::Restart, message)));
    }
}
