//! Services that the sessions of a node share: the committer, catalogs, locks, sequences and
//! notifications.
//!
//! State that must exist once per node is behind the traits of `SharedServices`. The local
//! implementations are in this folder. A query processor that runs as a child process uses RPC
//! clients instead. Callers do not know which implementation they use.

pub(crate) mod advisory;
pub(crate) mod byte_cache;
pub(crate) mod catalogs;
pub mod commit;
mod deadlocks;
mod demotion;
pub mod diagnosis;
pub mod directory;
pub(crate) mod distance;
pub mod events;
pub(crate) mod hot_keys;
pub(crate) mod identifiers;
pub(crate) mod interruptible;
mod lock_rows;
pub(crate) mod monitor;
pub mod node;
pub mod notifications;
pub mod peers;
pub(crate) mod plan_store;
pub mod pressure;
pub mod pushdown;
pub mod running_ids;
pub mod scram;
pub(crate) mod sequences;
pub(crate) mod statistics_cache;
mod tasks;
pub(crate) mod temporary_rows;
pub mod temporary_tables;

use std::sync::{Arc, Weak};
use std::time::Duration;

use ::commit::Committer;
use ::commit::outcome::FinishedIds;
pub use ::commit::{micros_of, timestamp_of};
use bytes::Bytes;
use coordination::barriers::LeaseWaiters;
use executor::large_values::{LargeValues, Wanted};
use protocol::adjudication::Commit;
use protocol::key::prefix_end;
use protocol::storage::{Direction, ReadStorage, ScanRequest, StoredRow};
use protocol::{Feature, Timestamp};
use runtime::Clock;
use session::CancelRegistry;
use types::{SqlError, SqlResult, sqlstate};

use crate::admission::Admission;
use crate::errors;
use crate::services::advisory::{AdvisoryLocks, LockService};
use crate::services::catalogs::changes::{DescriptorLog, LocalDescriptorLog};
use crate::services::catalogs::{CatalogCache, CentroidCache};
use crate::services::commit::reservations::Reservations;
use crate::services::diagnosis::Diagnosis;
use crate::services::hot_keys::HotKeys;
use crate::services::identifiers::{IdAllocator, IdBlocks, LocalIds, RowIds};
use crate::services::monitor::{LocalMonitor, Monitor};
use crate::services::node::{NodeView, ProcessorConfig};
use crate::services::notifications::{LocalNotifications, NotificationService};
use crate::services::peers::{Broadcast, LocalBroadcast, Peers};
use crate::services::plan_store::PlanCache;
use crate::services::sequences::{Blocks, SequenceAllocator};
use crate::services::statistics_cache::StatisticsCache;
use crate::services::tasks::{JobSignals, Tasks};
use crate::services::temporary_rows::{
    Disk, TemporaryRowService, TemporaryRows, WithTemporaryRows,
};
use crate::statistics::activity::SessionList;
use crate::statistics::usage::Usage;

/// The services that all sessions of a process share. Each service keeps its state private.
pub struct Services {
    pub storage: Arc<dyn ReadStorage>,
    pub committer: Arc<Committer>,
    pub clock: Arc<dyn Clock>,
    pub registry: Arc<CancelRegistry>,
    pub node: Arc<dyn NodeView>,
    pub config: ProcessorConfig,
    pub peers: Peers,
    pub diagnosis: Diagnosis,
    pub(crate) shared: SharedServices,
    pub(crate) activity: SessionList,
    pub(crate) admission: Admission,
    pub(crate) statistics: StatisticsCache,
    pub(crate) plans: PlanCache,
    pub(crate) vector_lists: CentroidCache,
    pub(crate) hot_keys: Arc<HotKeys>,
    pub(crate) reservations: Reservations,
    /// Row and table locks.
    pub(crate) locks: Arc<locks::Client>,
    pub(crate) lease_waiters: Arc<LeaseWaiters>,
    pub(crate) deadlocks: Arc<coordination::waits::Detector>,
    pub(crate) jobs: Arc<JobSignals>,
    pub(crate) usage: Arc<Usage>,
    id_blocks: IdBlocks,
    pub(crate) temporary_tables: temporary_tables::TemporaryTables,
    catalogs: CatalogCache,
    row_ids: RowIds,
    pub(crate) finished_ids: FinishedIds,
    tasks: Tasks,
}

/// State that exists once per node. A query processor process reaches it by RPC.
pub(crate) struct SharedServices {
    pub sequences: Arc<dyn SequenceAllocator>,
    pub locks: Arc<dyn LockService>,
    pub notifications: Arc<dyn NotificationService>,
    pub ids: Arc<dyn IdAllocator>,
    pub temporary_rows: Arc<dyn TemporaryRowService>,
    pub monitor: Arc<dyn Monitor>,
    pub cluster: Arc<dyn Broadcast>,
    pub descriptors: Arc<dyn DescriptorLog>,
}

impl SharedServices {
    fn local(
        services: &Weak<Services>,
        temporary_rows: Arc<TemporaryRows>,
        advisory_lease: Duration,
    ) -> SharedServices {
        SharedServices {
            sequences: Arc::new(Blocks::default()),
            locks: AdvisoryLocks::new(services.clone(), advisory_lease),
            notifications: Arc::new(LocalNotifications::default()),
            ids: Arc::new(LocalIds::default()),
            temporary_rows,
            monitor: Arc::new(LocalMonitor::default()),
            cluster: Arc::new(LocalBroadcast),
            descriptors: Arc::new(LocalDescriptorLog::default()),
        }
    }
}

impl Services {
    /// `storage` and `commit` are the node's read path and commit path.
    ///
    /// # Panics
    /// If called outside a tokio runtime. Background tasks and internal commits need the runtime.
    pub fn new(
        storage: Arc<dyn ReadStorage>,
        commit: Arc<dyn Commit>,
        clock: Arc<dyn Clock>,
        registry: Arc<CancelRegistry>,
        node: Arc<dyn NodeView>,
        config: ProcessorConfig,
    ) -> Arc<Services> {
        let (directory, reserve_bytes) = (config.spill_directory.clone(), config.disk_reserve);
        let local = Arc::new(TemporaryRows::new(Disk { directory, reserve_bytes }));
        let stored = commit::with_pending_reads(storage, node.clone());
        let storage = Arc::new(WithTemporaryRows { stored, local: Arc::clone(&local) });
        let lease = config.advisory_lock_lease;
        let shared = |services: &Weak<Services>| SharedServices::local(services, local, lease);
        Services::with_shared(storage, commit, clock, registry, node, config, shared)
    }

    /// As [`Services::new`], with a choice of local or remote shared services.
    pub(crate) fn with_shared(
        storage: Arc<dyn ReadStorage>,
        commit: Arc<dyn Commit>,
        clock: Arc<dyn Clock>,
        registry: Arc<CancelRegistry>,
        node: Arc<dyn NodeView>,
        config: ProcessorConfig,
        shared: impl FnOnce(&Weak<Services>) -> SharedServices,
    ) -> Arc<Services> {
        // The first parse of a process builds the table of keywords. In a session, that table would
        // be measured as part of the syntax tree, and charged to everyone who prepares the statement.
        let _ = syntax::parse("SELECT");
        Arc::new_cyclic(|services| {
            let shared = shared(services);
            let (runtime, monitor) =
                (tokio::runtime::Handle::current(), Arc::clone(&shared.monitor));
            let committer = Committer::new(
                Arc::clone(&storage),
                commit,
                Arc::clone(&clock),
                node.clone(),
                Box::new(commit::Threads { runtime, monitor }),
                config.staged_commit_lease,
            );
            let locks = locks::Client::start(node.lock_router());
            let host = Arc::new(deadlocks::SearchHost(services.clone()));
            Services {
                deadlocks: coordination::waits::Detector::new(Arc::clone(&locks), host),
                locks,
                admission: Admission::new(config.statement_threads, config.kept_memory),
                storage,
                committer,
                clock,
                registry,
                node,
                config,
                peers: Peers::default(),
                diagnosis: Diagnosis::default(),
                shared,
                activity: SessionList::default(),
                statistics: StatisticsCache::default(),
                plans: PlanCache::default(),
                vector_lists: CentroidCache::default(),
                hot_keys: Arc::default(),
                reservations: Reservations::default(),
                lease_waiters: Arc::default(),
                jobs: Arc::default(),
                usage: Arc::default(),
                id_blocks: IdBlocks::default(),
                temporary_tables: temporary_tables::TemporaryTables::default(),
                catalogs: CatalogCache::default(),
                row_ids: RowIds::default(),
                finished_ids: FinishedIds::default(),
                tasks: Tasks::on_current_runtime(),
            }
        })
    }

    /// Whether the active cluster version has `feature`.
    pub fn has(&self, feature: Feature) -> bool {
        self.node.cluster_version().has(feature)
    }

    /// Fails with 55000 unless the cluster version has `feature`. `subject` names, for the error
    /// message, what the user asked for.
    pub fn require_version(&self, feature: Feature, subject: &str) -> SqlResult<()> {
        if self.has(feature) {
            return Ok(());
        }
        let message = format!("{subject} requires cluster version {}", feature.version());
        let mut error = SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
        error.fields_mut().hint =
            Some("Upgrade every node, then run \"quorate cluster finalize\".".to_owned());
        Err(error)
    }

    /// The current time in microseconds since 2000-01-01 UTC.
    pub fn now(&self) -> i64 {
        micros_of(self.clock.time_of_day())
    }

    /// Removes an ended session's activity entry, advisory locks, LISTEN registrations and local
    /// temporary rows.
    pub fn session_ended(&self, process_id: i32) {
        // Whoever sees that the session is gone must find its locks free.
        self.shared.locks.end_session(process_id);
        self.activity.remove(process_id);
        if let Some(notifications) = self.shared.notifications.local() {
            notifications.forget(process_id);
        }
        self.shared.temporary_rows.end_session(process_id);
        self.temporary_tables.end_session(process_id);
    }

    /// Reads all system rows whose keys begin with `start` into memory. Use it only for small
    /// ranges.
    pub fn rows_with_prefix(&self, start: Vec<u8>, tau: Timestamp) -> SqlResult<Vec<StoredRow>> {
        let end = prefix_end(&start).expect("not the last key");
        let request = ScanRequest {
            start: start.into(),
            end: end.into(),
            tau,
            direction: Direction::Ascending,
            filter: None,
            limit: None,
        };
        let mut cursor = self.storage.scan(request).map_err(errors::from_read)?;
        let mut rows = Vec::new();
        while cursor.next_batch(&mut rows, 1_000).map_err(errors::from_read)? {}
        Ok(rows)
    }

    /// Opens a scan of the committed rows of a user table, with the large values of `wanted`.
    pub fn scan_rows(
        &self,
        request: ScanRequest,
        wanted: Wanted,
    ) -> SqlResult<Box<dyn protocol::storage::ScanCursor>> {
        let values = LargeValues::in_storage(&self.storage, request.tau);
        Ok(values.cursor(self.storage.scan(request).map_err(errors::from_read)?, wanted))
    }

    /// Reads one system row.
    pub fn read_row(&self, key: &[u8], tau: Timestamp) -> SqlResult<Option<Bytes>> {
        self.storage.get(key, tau).map_err(errors::from_read)
    }
}
