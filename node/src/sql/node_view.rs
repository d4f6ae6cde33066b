//! Implements [`NodeView`], through which query processors get table sizes, the rows of `sys` views
//! and garbage collection from the node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use adjudicator::push::ClosedTimestampPusher;
use archive::WallTime;
use archive::service::BackupService;
use bytes::Bytes;
use change_feed::lineage::Lineage;
use change_feed::record::CommitPosition;
use change_feed::sweep::SlotLimits;
use commit::pending_reads::last_write_above_watermark;
use commit::uncertain_reads::KeyRange;
use membership::health::heartbeat::Heartbeats;
use membership::health::lag::LagMonitor;
use membership::health::quorum::QuorumMonitor;
use membership::member::budget::{COMMIT_BYTES_MIN, CommitBudget};
use membership::member::cluster_version::Versions;
use membership::table::view::Membership;
use protocol::journal::BoxFuture;
use protocol::key::ShardMap;
use protocol::storage::ReadStorage;
use protocol::{ClusterVersion, JournalId, ShardId, Timestamp};
use query_processor::jobs::garbage::GarbageCollector;
use query_processor::logical::slots::CommitBatch;
use query_processor::services::node::{CommitLimit, LockChanges, LockIndex};
use query_processor::{NodeView, PageSample, Start, Unreadable};
use replication::Replication;
use storage::engine::Space;
use storage::repair::Repair;
use types::{Array, Datum, SqlError, SqlResult, oid, sqlstate};

use crate::server::access::Access;
use crate::sql::flow_control::Pacer;
use crate::sql::slots::SlotKeeper;

const _: () = assert!(CommitLimit::LEAST_BYTES <= COMMIT_BYTES_MIN);

/// Gives query processors access to the node's state, such as its storage, cluster membership and
/// journals.
pub struct View {
    pub storage: Arc<dyn ReadStorage>,
    pub budget: CommitBudget,
    /// This node's own replica.
    pub replica: Arc<storage::Storage>,
    pub garbage: Arc<GarbageCollector>,
    pub membership: Arc<Membership>,
    pub heartbeats: Arc<Heartbeats>,
    pub quorum: Arc<QuorumMonitor>,
    pub lag: Arc<LagMonitor>,
    pub pacer: Arc<Pacer>,
    pub versions: Arc<Versions>,
    pub journals: Arc<journal::Node>,
    pub wal_directory: PathBuf,
    pub home_regions: Vec<String>,
    pub shards: ShardMap,
    pub adjudicators: adjudicator::Cluster,
    pub pusher: Arc<ClosedTimestampPusher>,
    pub backup: Arc<BackupService>,
    pub replication: Arc<Replication>,
    pub access: Arc<Access>,
    pub locks: Arc<dyn locks::Router>,
    pub lock_changes: Arc<LockChanges>,
    pub slots: Arc<SlotKeeper>,
    /// A random number that differs each time the node's process starts.
    pub start: u64,
    /// A [salvaged](data_directory::salvaged) copy takes no writes and runs no jobs, like a standby.
    pub is_salvaged: bool,
}

impl View {
    /// The rows of `sys.backups`: the restorable windows, then the snapshots and clones.
    fn backups(&self) -> Vec<Vec<Datum>> {
        self.backup.extend_window();
        let status = self.backup.status();
        let time = |time: WallTime| {
            Datum::TimestampTz(
                (time.nanos() / 1_000).cast_signed()
                    - types::datetime::UNIX_EPOCH_SECONDS * 1_000_000,
            )
        };
        let window = |from, to| vec![Datum::Null, Datum::text("continuous"), from, to];
        let mut rows: Vec<_> =
            status.summary.windows.iter().map(|one| window(time(one.from), time(one.to))).collect();
        if status.enabled {
            let current = rows.pop().unwrap_or_else(|| window(Datum::Null, Datum::Null));
            rows.iter_mut().for_each(|row| row.extend([Datum::Null, Datum::Null]));
            rows.push(
                [
                    current,
                    vec![number(status.summary.size_bytes), Datum::text(status.state.name())],
                ]
                .concat(),
            );
        }
        rows.extend(status.summary.backups.into_iter().map(|one| {
            let (name, kind) = (Datum::text(one.name), Datum::text(one.kind.name()));
            vec![name, kind, time(one.time), time(one.time), number(one.size_bytes), Datum::Null]
        }));
        rows
    }

    /// The rows of `pg_ls_waldir()`. Monitors count only names of PostgreSQL's form, so a segment's
    /// name is timeline 1 and the 16 digits of its file's name.
    fn wal_segments(&self) -> Option<Vec<Vec<Datum>>> {
        let row = |entry: std::fs::DirEntry| {
            let name = format!("00000001{}", entry.file_name().to_str()?.strip_suffix(".log")?);
            // The segment may have been removed since the directory was read.
            let file = entry.metadata().ok()?;
            let seconds = file.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs();
            let modified =
                (seconds.cast_signed() - types::datetime::UNIX_EPOCH_SECONDS) * 1_000_000;
            Some(vec![Datum::text(name), number(file.len()), Datum::TimestampTz(modified)])
        };
        let entries: std::io::Result<Vec<_>> =
            std::fs::read_dir(&self.wal_directory).ok()?.collect();
        Some(entries.ok()?.into_iter().filter_map(row).collect())
    }

    /// The rows of `sys.topology`.
    fn topology(&self) -> Vec<Vec<Datum>> {
        let topology = self.replication.topology_for_sql();
        let text = |text: &str| Datum::text(text);
        let row = |cluster: &topology::Cluster, node: &topology::Node| {
            vec![
                text(&topology.global_id),
                number(topology.epoch),
                text(&cluster.id),
                text(cluster.role.name()),
                Datum::Bool(cluster.connected),
                cluster.lag_seconds.map_or(Datum::Null, Datum::Float8),
                Datum::Int4(node.id.cast_signed()),
                text(&node.region),
                text(&node.zone),
                node.sql_addr.as_deref().map_or(Datum::Null, text),
                node.reader_addr.as_deref().map_or(Datum::Null, text),
                text(&node.http_addr),
                Datum::Bool(node.ready),
                Datum::Bool(cluster.id == topology.cluster_id && node.id == topology.node_id),
            ]
        };
        let clusters = topology.clusters.iter();
        clusters.flat_map(|cluster| cluster.nodes.iter().map(|node| row(cluster, node))).collect()
    }

    /// The rows of `sys.nodes`.
    fn nodes(&self) -> Vec<Vec<Datum>> {
        let leaders = self
            .shards
            .shards()
            .map(|shard| (u64::from(shard.0), self.journals.leader(JournalId(shard.0))));
        let leaders: Vec<(u64, Option<u64>)> = leaders.collect();
        let rows = self.membership.nodes().into_iter().map(|record| {
            let node = u64::from(record.node);
            let led = leaders.iter().filter(|(_, leader)| *leader == Some(node));
            let response = self
                .heartbeats
                .last_response(record.node)
                .filter(|_| record.node != self.membership.node_id());
            let share = record.held_slots().to_string();
            vec![
                number(node),
                Datum::text(record.sql_addr),
                Datum::text(record.locality.to_string()),
                Datum::text(record.role.name()),
                Datum::text(record.state.name()),
                Datum::text(self.membership.reachability(record.node)),
                Datum::text(record.version),
                numbers(led.map(|(shard, _)| *shard)),
                Datum::Array(Arc::new(Array::from_elements(
                    oid::TEXT,
                    record.tags.iter().map(|tag| Datum::text(tag.as_str())).collect(),
                ))),
                Datum::text(share),
                response
                    .map_or(Datum::Null, |one| Datum::Float8(one.round_trip.as_secs_f64() * 1e3)),
            ]
        });
        rows.collect()
    }

    /// The `sys.shards` row of a shard. While the shard's journal is still opening, the row has
    /// only the shard id.
    fn shard(&self, shard: ShardId) -> Vec<Datum> {
        let own = number(u64::from(shard.0));
        let Ok(status) = self.journals.status(JournalId(shard.0)) else { return vec![own] };
        let members = |votes: bool| {
            let matching = status.members.iter().filter(move |member| member.is_voter == votes);
            numbers(matching.map(|member| member.node))
        };
        let leader = status.leader.map_or(Datum::Null, number);
        let home = self.shards.home_of_shard(shard);
        let home = home.and_then(|home| self.home_regions.get(home as usize));
        let home = home.map_or(Datum::Null, |region| Datum::text(region.as_str()));
        vec![own, leader, members(true), members(false), home]
    }
}

/// Converts to `bigint`. Node ids, shard ids, epochs and sizes all fit.
fn number(number: u64) -> Datum {
    Datum::Int8(number.cast_signed())
}

fn numbers(all: impl Iterator<Item = u64>) -> Datum {
    Datum::Array(Arc::new(Array::from_elements(oid::INT8, all.map(number).collect())))
}

impl commit::Node for View {
    fn number(&self) -> u32 {
        self.membership.node_id()
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.membership.version().get()
    }

    fn others_commit(&self) -> bool {
        self.membership.is_multi_node()
    }

    fn is_standby(&self) -> bool {
        self.is_salvaged || self.replication.is_read_only()
    }

    fn reader_begins(&self) -> Timestamp {
        self.pusher.renew_if_expiring(self.storage.watermark());
        self.pusher.reader_begins()
    }

    fn refresh_clock(&self) -> BoxFuture<()> {
        Box::pin(std::future::ready(()))
    }

    fn lag(&self) -> BoxFuture<Option<Duration>> {
        Box::pin(std::future::ready(self.lag.abnormal_time().filter(|_| !self.quorum.is_lost())))
    }

    fn last_pending_write(
        &self,
        ranges: &[KeyRange],
        interval: (Timestamp, Timestamp),
    ) -> Timestamp {
        self.adjudicators.last_pending_write(ranges, interval)
    }

    fn last_write(
        &self,
        ranges: Vec<KeyRange>,
        interval: (Timestamp, Timestamp),
    ) -> BoxFuture<Timestamp> {
        let pending = last_write_above_watermark(self, &*self.storage, &ranges, interval);
        Box::pin(std::future::ready(pending.max(self.replica.last_write(&ranges, interval))))
    }
}

impl NodeView for View {
    fn lock_router(&self) -> Arc<dyn locks::Router> {
        self.locks.clone()
    }

    fn next_lock_change(&self, index: LockIndex, tau: Timestamp) -> BoxFuture<Timestamp> {
        self.lock_changes.after(index, tau)
    }

    fn start(&self) -> Start {
        Start { node: self.membership.node_id(), number: self.start }
    }

    fn system_rows(&self, relation: &str) -> Option<Vec<Vec<Datum>>> {
        match relation {
            "backups" => Some(self.backups()),
            "topology" => Some(self.topology()),
            "nodes" => Some(self.nodes()),
            "shards" => Some(self.shards.shards().map(|shard| self.shard(shard)).collect()),
            "cluster_version" => {
                let status = self.versions.status();
                let [active, supported] =
                    [status.active, status.supported].map(|one| number(one.0.into()));
                Some(vec![vec![active, supported, status.pending.map_or(Datum::Null, Datum::text)]])
            }
            "home_regions" => {
                let regions = self.home_regions.iter();
                Some(regions.map(|region| vec![Datum::text(region.as_str())]).collect())
            }
            "pg_ls_waldir" => self.wal_segments(),
            "new_page_reads" => {
                let rows = storage::take_page_reads().into_iter().map(|(table, pages)| {
                    vec![Datum::Oid(table.0), number(pages.hits), number(pages.loads)]
                });
                Some(rows.collect())
            }
            "pg_hba_file_rules" => Some(self.access.shown_rules()),
            "pg_ident_file_mappings" => Some(self.access.shown_mappings()),
            _ => None,
        }
    }

    fn reload_configuration(&self) -> bool {
        self.access.reload()
    }

    fn checkpoint(&self) -> SqlResult<()> {
        self.replica.checkpoint().map_err(|error| {
            let is_full = matches!(error, storage::EngineError::Full { .. });
            let code = if is_full { sqlstate::DISK_FULL } else { sqlstate::IO_ERROR };
            SqlError::new(code, "checkpoint request failed").detail(error.to_string())
        })
    }

    fn unreadable_rows(&self, (start, end): (Bytes, Bytes)) -> SqlResult<Unreadable> {
        const KEYS_MAX: usize = 256;
        let Some(repair) = Repair::of(&self.replica) else { return Ok(Unreadable::Nothing) };
        let rows = storage::engine::KeyRange::all(Space::Latest).within(&start, Some(&end));
        let first = repair.unreadable().into_iter().find(|(range, _)| range.overlaps(&rows));
        let Some(range) = first.map(|(range, _)| range.within(&start, Some(&end))) else {
            return Ok(repair.damage().map_or(Unreadable::Nothing, |_| Unreadable::NotYetKnown));
        };
        let keys = repair.readable_keys(&range, KEYS_MAX);
        let keys = keys.map_err(|error| SqlError::new(sqlstate::IO_ERROR, error.to_string()))?;
        Ok(Unreadable::Range { start: range.start, end: range.end.unwrap_or(end), keys })
    }

    fn sample_pages(&self, (start, end): (Bytes, Bytes), wanted: usize) -> Option<PageSample> {
        let sample = self.replica.sample_pages((&start, &end), wanted)?;
        let slots = self.replica.slots().held();
        Some(PageSample { ranges: sample.ranges, share: sample.share, slots })
    }

    fn write_audit(&self, line: audit::Line) -> Result<(), audit::Unwritten> {
        self.access.audit.write(&line)
    }

    fn commits_are_paused(&self) -> bool {
        self.replication.is_paused()
    }

    fn pace(&self, session: i32, bytes: usize) -> BoxFuture<()> {
        Box::pin(self.pacer.clone().admit_session(session, bytes))
    }

    fn commit_limit(&self) -> SqlResult<Option<CommitLimit>> {
        let lowest = self.budget.lowest_limit(&self.membership);
        Ok(lowest.map(|(bytes, node)| CommitLimit { bytes, node }))
    }

    fn epoch(&self) -> u64 {
        self.replication.epoch()
    }

    fn commit_position(&self) -> SqlResult<CommitPosition> {
        Ok(self.slots.position())
    }

    fn read_commits(&self, after: &CommitPosition) -> SqlResult<CommitBatch> {
        self.slots.read(after)
    }

    fn lineage(&self) -> SqlResult<Lineage> {
        let failed = |error: replication::Error| {
            types::SqlError::new(types::sqlstate::IO_ERROR, error.to_string())
        };
        self.replication.lineage().map_err(failed)
    }

    fn replicated_up_to(&self) -> Option<Timestamp> {
        self.replication.replicated_up_to()
    }

    fn slot_limits(&self) -> Option<SlotLimits> {
        self.slots.limits()
    }

    fn rows_dropped(&self, prefixes: Vec<Vec<u8>>) {
        self.garbage.add(prefixes);
    }
}
