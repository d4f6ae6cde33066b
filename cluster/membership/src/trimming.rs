//! Raft log compaction: trims each journal up to the position that all of its members have flushed
//! to storage.
//!
//! A journal's Raft snapshot holds no rows, so a member that misses trimmed entries must copy
//! another node's storage (a [resync](crate::resync)). Each node reports its durable positions to
//! its peers; a member that has not reported is assumed to need everything. The `retention` module
//! limits how much is kept for a lagging member.

pub mod retention;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::journal::{BoxFuture, JournalSink, Position};
use protocol::{ClusterVersion, JournalId, ServiceId};
use serde::{Deserialize, Serialize};
use storage::{Applied, EngineError, MaintenanceEvents};
use transport::{Caller, Class, Network, Route, Service, Transport};

use self::retention::Progress;
use crate::hooks::Event;
use crate::member::{Context, MemberConfig};
use crate::{FailureSignal, NodeError, wire};

type Positions = BTreeMap<JournalId, Position>;

#[derive(Serialize, Deserialize)]
struct DurablePositions {
    positions: Vec<(JournalId, Position)>,
}

/// Tracks every node's durable positions and trims the local log.
pub(crate) struct Trimmer {
    context: Arc<Context>,
    network: Network,
    /// The size limit of the WAL that all journals share, from `--max-journal-retention`.
    retention_bytes: Option<u64>,
    durable: Mutex<HashMap<u64, Positions>>,

    failure: FailureSignal,
    /// Needed to spawn tasks, because storage reports its flushes from a thread outside the tokio
    /// runtime.
    runtime: tokio::runtime::Handle,
}

impl Trimmer {
    pub fn new(
        config: &MemberConfig,
        context: Arc<Context>,
        failure: FailureSignal,
    ) -> Arc<Trimmer> {
        Arc::new(Trimmer {
            context,
            network: config.network.clone(),
            retention_bytes: config.max_journal_retention,
            durable: Mutex::default(),
            failure,
            runtime: tokio::runtime::Handle::current(),
        })
    }

    /// The last position in `journal` that `node` has reported as durable. Reports are kept only in
    /// memory, so those from before the local node started do not count.
    pub fn durable_position(&self, node: u64, journal: JournalId) -> Position {
        let durable = self.durable.lock();
        durable
            .get(&node)
            .and_then(|positions| positions.get(&journal))
            .copied()
            .unwrap_or_default()
    }

    /// For each journal, the position up to which it must be trimmed so that all journals together
    /// fit their size limit. Empty on a single node and before cluster version 2, where no limit
    /// applies.
    fn at_limit(&self) -> Positions {
        // Apply the size limit only from cluster version 2 on. An older binary cannot recover if
        // the entries that it needs are trimmed.
        let may_limit = self.context.membership.is_multi_node()
            && self.context.membership.version().allows(ClusterVersion::V2);
        if !may_limit {
            return Positions::new();
        }
        let limit =
            retention::limit_bytes(self.retention_bytes, self.context.storage.approximate_bytes());
        self.context.journals.positions_to_keep(limit)
    }

    fn record(&self, node: u64, positions: Positions, at_limit: &Positions) {
        self.durable.lock().insert(node, positions.clone());
        let journals = &self.context.journals;
        let own = u64::from(self.context.membership.node_id());
        let may_gain = self.context.membership.version().allows(ClusterVersion::V3);
        for journal in positions.into_keys() {
            let Ok(status) = journals.status(journal) else { continue };
            let progress = |node| Progress {
                record: u32::try_from(node).ok().and_then(|node| self.context.membership.get(node)),
                durable: self.durable_position(node, journal),
            };
            let others = status.members.iter().filter(|member| member.node != own);
            let others: Vec<Progress> = others.map(|member| progress(member.node)).collect();
            let at_limit = at_limit.get(&journal).copied().unwrap_or_default();
            let position = retention::trim_position(&progress(own), &others, at_limit, may_gain);
            if position > Position::default() {
                self.context.hooks.observe(Event::Trimmed { journal, position });
                journals.trim(journal, position);
            }
        }
    }
}

/// The listener that storage notifies when it has flushed to disk or has failed. After a flush, it
/// reports the durable journal positions to the peers and to the local `Trimmer`, so that the
/// journals can be trimmed.
pub struct StorageEvents(pub(crate) Arc<Trimmer>);

impl MaintenanceEvents for StorageEvents {
    fn durable(&self, applied: &Applied) {
        let trimmer = &self.0;
        let _entered = trimmer.runtime.enter();
        let others = trimmer.context.membership.peers();
        if !others.is_empty() {
            let positions = applied.positions.iter().map(|(journal, at)| (*journal, *at)).collect();
            let body = wire::encode(&DurablePositions { positions });
            for node in others {
                let route = Route { node, class: Class::Control, service: ServiceId::Trim };
                if let Err(error) = trimmer.network.notify(route, body.clone()) {
                    // A failure is harmless, because the positions are reported again after the
                    // next flush of storage.
                    tracing::debug!(node, %error, "could not report durable positions");
                }
            }
        }
        trimmer.record(
            u64::from(trimmer.context.membership.node_id()),
            applied.positions.clone(),
            &trimmer.at_limit(),
        );
    }

    fn failed(&self, error: &EngineError) {
        self.0.failure.raise(NodeError::Failed(format!("storage failed: {error}")));
    }
}

/// The RPC service through which peers report the journal positions that are durable in their
/// storage. Those positions determine how far this node may trim its journals.
pub(crate) struct TrimService(pub Arc<Trimmer>);

impl Service for TrimService {
    fn notice(&self, caller: Caller, body: Bytes) {
        match wire::decode::<DurablePositions>(&body).ok() {
            Some(durable) => self.0.record(
                caller.node,
                durable.positions.into_iter().collect(),
                &Positions::new(),
            ),
            None => tracing::warn!(node = caller.node, "could not decode a trim report"),
        }
    }
}

/// A sink between the journals and the crossbar that detects missing entries. If a journal skips
/// entries, the sink stops all delivery, because storage must never apply anything after a gap. It
/// also starts a resync, which copies the rows from another node.
pub(crate) struct GapGuard {
    sink: Arc<dyn JournalSink>,
    failure: FailureSignal,
    has_gap: AtomicBool,
}

impl GapGuard {
    pub fn new(sink: Arc<dyn JournalSink>, failure: FailureSignal) -> GapGuard {
        GapGuard { sink, failure, has_gap: AtomicBool::new(false) }
    }
}

impl JournalSink for GapGuard {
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
            "this node is missing entries {} to {} of journal {journal}, which the leader has trimmed",
            from.0 + 1,
            to.0
        );
        self.failure.raise(NodeError::Restart(message));
    }
}
