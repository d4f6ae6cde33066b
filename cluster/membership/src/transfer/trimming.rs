//! Raft log compaction: trims each journal up to the position that all nodes have flushed to storage.
//!
//! A journal's Raft snapshot holds no rows, so a member that misses trimmed entries must copy
//! another node's storage (a [resync](crate::transfer::resync)). Each node reports its durable positions to
//! its peers; a member that has not reported is assumed to need everything. The `retention` module
//! limits how much is kept for a lagging member. That limit does not apply on a node with a bad block: the
//! lagging member may have the only intact copy, and can supply it only once it has caught up.
//!
//! A node that follows a journal by [stream](crate::transfer::streams) has no log for its backup, standbys and
//! replication slots to read. A voter can lose its log too: it may be replaced while it is down, or
//! have to install a snapshot. So every report also says which entries those readers still need.

pub mod retention;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::journal::{BoxFuture, JournalSink, Position};
use protocol::{JournalId, ServiceId, Timestamp};
use serde::{Deserialize, Serialize};
use storage::repair::Repair;
use storage::{Applied, EngineError, MaintenanceEvents};
use transport::{Caller, Class, Network, Route, Service, Transport};

use self::retention::Progress;
use crate::health::disk::FreeSpace;
use crate::member::hooks::{Event, Mutation};
use crate::member::{Context, MemberConfig};
use crate::table::changes::MembershipChanges;
use crate::{FailureSignal, NodeError, wire};

/// How often a node checks whether its readers have advanced since its last report.
const RETENTION_INTERVAL: Duration = Duration::from_secs(1);
/// An unchanged report is repeated after this many intervals, for the peers that have restarted.
const ROUNDS_PER_REPEAT: u32 = 5;
/// The WAL that a node with little free space keeps for the readers on other nodes.
const LOW_SPACE_BYTES: u64 = 64 << 20;

type Positions = BTreeMap<JournalId, Position>;

#[derive(Serialize, Deserialize)]
struct DurablePositions {
    positions: Vec<(JournalId, Position)>,
}

/// What one node needs of the journals.
#[derive(Clone, Default)]
struct Report {
    durable: Positions,
    /// The node's readers need the entries after these positions.
    retained: Positions,
}

impl Report {
    fn encode(&self) -> Bytes {
        let positions = DurablePositions { positions: self.durable.clone().into_iter().collect() };
        match self.retained.is_empty() {
            true => wire::encode(&positions),
            false => wire::encode(&(positions, &self.retained)),
        }
    }

    fn decode(body: &[u8]) -> Result<Report, String> {
        let (DurablePositions { positions }, mut trailing) = wire::decode_prefix(body)?;
        let retained = wire::take_optional(&mut trailing)?;
        Ok(Report { durable: positions.into_iter().collect(), retained })
    }
}

/// The positions up to which the journals must be trimmed to save space.
#[derive(Default)]
struct Limits {
    /// To fit their size limit.
    size: Positions,
    /// To keep no more than `LOW_SPACE_BYTES`, if the disk is nearly full.
    low_space: Positions,
}

/// Tracks every node's durable positions and trims the local log.
pub(crate) struct Trimmer {
    context: Arc<Context>,
    network: Network,
    changes: Arc<MembershipChanges>,
    /// The size limit of the WAL that all journals share, from `--max-journal-retention`.
    retention_bytes: Option<u64>,
    reports: Mutex<HashMap<u64, Report>>,
    /// This node's last report. Locked while one is sent, so that reports keep their order.
    sent: Mutex<Option<Report>>,
    failure: FailureSignal,
    /// Needed to spawn tasks, because storage reports its flushes from a thread outside the tokio
    /// runtime.
    runtime: tokio::runtime::Handle,
}

impl Trimmer {
    pub fn new(
        config: &MemberConfig,
        context: Arc<Context>,
        changes: Arc<MembershipChanges>,
        failure: FailureSignal,
    ) -> Arc<Trimmer> {
        Arc::new(Trimmer {
            context,
            network: config.network.clone(),
            retention_bytes: config.max_journal_retention,
            changes,
            reports: Mutex::default(),
            sent: Mutex::default(),
            failure,
            runtime: tokio::runtime::Handle::current(),
        })
    }

    /// The last position in `journal` that `node` has reported as durable. Reports are kept only in
    /// memory, so those from before the local node started do not count.
    pub fn durable_position(&self, node: u64, journal: JournalId) -> Position {
        let reports = self.reports.lock();
        reports.get(&node).and_then(|one| one.durable.get(&journal)).copied().unwrap_or_default()
    }

    /// For each journal, the position up to which it must be trimmed so that all journals together
    /// fit their size limit. Empty on a single node, where no limit applies.
    fn at_limit(&self) -> Positions {
        let Context { storage, hooks, membership, .. } = &*self.context;
        let found = Repair::of(storage).is_some_and(|it| it.damage().is_some());
        let needs_donor =
            hooks.has_bad_block(found) && hooks.mutation() != Some(Mutation::TrimPastDonor);
        if !membership.is_multi_node() || needs_donor && !self.is_low_on_space() {
            return Positions::new();
        }
        let limit = retention::limit_bytes(self.retention_bytes, storage.approximate_bytes());
        self.context.journals.positions_to_keep(limit)
    }

    fn is_low_on_space(&self) -> bool {
        let Context { membership, platform, .. } = &*self.context;
        membership.is_multi_node() && !matches!(platform.free_space(), FreeSpace::Enough)
    }

    fn limits(&self) -> Limits {
        let journals = &self.context.journals;
        let low_space = self.is_low_on_space().then(|| journals.positions_to_keep(LOW_SPACE_BYTES));
        Limits { size: self.at_limit(), low_space: low_space.unwrap_or_default() }
    }

    /// What this node's readers need of the journals.
    fn retained(&self) -> Positions {
        let journals = &self.context.journals;
        // While the node starts, its readers may not have said yet what they need.
        let needed = |journal: JournalId| match self.changes.is_enabled() {
            true => Some((journal, journals.retained_after(journal)?)),
            false => Some((journal, Position::default())),
        };
        self.context.journal_ids().filter_map(needed).collect()
    }

    fn send(&self, report: &Report, has_news: bool) {
        let body = report.encode();
        for node in self.context.membership.peers() {
            let route = Route { node, class: Class::Control, service: ServiceId::Trim };
            let sent = match has_news {
                true => self.network.notify(route, body.clone()),
                false => self.network.notify_deferred(route, body.clone()),
            };
            if let Err(error) = sent {
                // A failure is harmless, because the report is repeated.
                tracing::debug!(node, %error, "could not report durable positions");
            }
        }
    }

    /// Reports the progress of this node's readers, which continues after the last flush. Runs until
    /// the process ends, and sleeps while the cluster has only this node.
    pub async fn report_retention(self: Arc<Self>) {
        let membership = &self.context.membership;
        // The wait cannot fail, because `membership` owns the channel's sender.
        let _ = membership.subscribe().wait_for(|_| membership.is_multi_node()).await;
        for round in (0..ROUNDS_PER_REPEAT).cycle() {
            runtime::ticks::next(RETENTION_INTERVAL).await;
            let (mut sent, retained) = (self.sent.lock(), self.retained());
            let Some(report) = sent.as_mut() else { continue };
            let has_news = report.retained != retained;
            if has_news || round == 0 {
                report.retained = retained;
                self.send(report, has_news);
            }
            // A node with a full disk does not flush, and must still give up its peers' entries.
            let is_abandoned = |journal| self.context.journals.abandoned(journal).is_some();
            if self.is_low_on_space() || self.context.journal_ids().any(is_abandoned) {
                self.record(membership.node_id().into(), report.clone(), &self.limits());
            }
        }
    }

    fn record(&self, node: u64, report: Report, limits: &Limits) {
        let Context { journals, membership, hooks, .. } = &*self.context;
        let reported: Vec<JournalId> = report.durable.keys().copied().collect();
        self.reports.lock().insert(node, report);
        let own = u64::from(membership.node_id());
        let has_followers = hooks.mutation() != Some(Mutation::TrimIgnoresFollowers);
        let peers = if has_followers { membership.peers() } else { Vec::new() };
        for journal in reported {
            let Ok(status) = journals.status(journal) else { continue };
            let limit = |all: &Positions| all.get(&journal).copied().unwrap_or_default();
            let retained = |node: u64| {
                let retained = self.reports.lock().get(&node)?.retained.get(&journal).copied();
                let retained = retained?.max(limit(&limits.low_space));
                (hooks.mutation() != Some(Mutation::TrimIgnoresReaders)).then_some(retained)
            };
            let progress = |node: u64| Progress {
                record: u32::try_from(node).ok().and_then(|node| membership.get(node)),
                durable: self.durable_position(node, journal),
                retained: retained(node),
            };
            let members = status.members.iter().map(|member| member.node);
            let mut others: BTreeSet<u64> = members.chain(peers.iter().copied()).collect();
            others.remove(&own);
            let others: Vec<Progress> = others.into_iter().map(progress).collect();
            // An entry that is lost is treated like one beyond the size limit.
            let (own, abandoned) = (progress(own), journals.abandoned(journal));
            if let Some(record) = own.record.as_ref().filter(|_| abandoned.is_some()) {
                let copyable = retention::copyable_position(record, &own, &others);
                let journals = journals.clone();
                let skipping = async move { journals.skip_abandoned(journal, copyable).await };
                runtime::spawn_on(&self.runtime, skipping);
            }
            let at_limit = limit(&limits.size).max(abandoned.unwrap_or_default());
            let position = retention::trim_position(&own, &others, at_limit);
            if position > Position::default() {
                hooks.observe(Event::Trimmed { journal, position });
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
        trimmer.context.journals.note_checkpoint();
        // The copy will take the place of this checkpoint, and may be older.
        if trimmer.context.repair.is_copying.load(Ordering::Relaxed)
            && trimmer.context.hooks.mutation() != Some(Mutation::TrimDuringCopy)
        {
            return;
        }
        let mut sent = trimmer.sent.lock();
        let report = Report { durable: applied.positions.clone(), retained: trimmer.retained() };
        trimmer.send(&report, true);
        *sent = Some(report.clone());
        drop(sent);
        trimmer.record(trimmer.context.membership.node_id().into(), report, &trimmer.limits());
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
        match Report::decode(&body) {
            Ok(report) => self.0.record(caller.node, report, &Limits::default()),
            Err(_) => tracing::warn!(node = caller.node, "could not decode a trim report"),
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

    fn announce(&self, journal: JournalId, delivered: Position, tau: Timestamp) -> BoxFuture<()> {
        self.sink.announce(journal, delivered, tau)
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

#[cfg(test)]
mod golden_tests;
