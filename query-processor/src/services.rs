//! What a node gives to its query processors.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use catalog::databases::{cluster_descriptors, own_rows};
use catalog::{BOOTSTRAP_DATABASE, Catalog, Descriptor, SessionActivity};
use dashmap::DashMap;
use parking_lot::Mutex;
use protocol::adjudication::Commit;
use protocol::key::{JOB_TABLE, prefix_end, table_of};
use protocol::storage::{Direction, ReadStorage, ScanRequest, StoredRow};
use protocol::transaction::{CommitRequest, Refusal, SchemaUse, Write};
use protocol::{ClusterVersion, TableId, Timestamp, TransactionId};
use runtime::Clock;
use serde::{Deserialize, Serialize};
use session::CancelRegistry;
use tokio::sync::Semaphore;
use types::{Oid, SqlError, SqlResult, sqlstate};
use uuid::Uuid;

use crate::acknowledgement::{self, Acknowledgement};
use crate::activity::LiveSession;
use crate::advisory::AdvisoryLocks;
use crate::governor::interruptible::POLL_INTERVAL;
use crate::history::{Asked, History};
use crate::identifiers::ObjectIdentifiers;
use crate::jobs::Jobs;
use crate::notifications::Notifications;
use crate::outcome::Outcomes;
use crate::peers::Peers;
use crate::process::lines::Lines;
use crate::process::messages::{Question, Wish};
use crate::sequences::Sequences;
use crate::statistics::KeptStatistics;
use crate::temporary_tables::TemporaryTables;
use crate::transaction::TransactionLimits;
use crate::turns::Turns;
use crate::usage::Usage;
use crate::vector_indexes::KeptLists;
use crate::{deciding, errors};

/// Microseconds between 1970-01-01 and 2000-01-01.
const EPOCH_DIFFERENCE: i64 = 946_684_800_000_000;
/// Snapshots of a database's catalog kept: the newest and those that open transactions may still read.
const KEPT_CATALOGS: usize = 4;
/// Those of all databases together.
const MAXIMUM_KEPT_CATALOGS: usize = 256;
/// How long a transaction waits at its start for what other nodes have committed.
const SNAPSHOT_PATIENCE: Duration = Duration::from_secs(10);
/// How often a wait for the clock checks whether it was calibrated again.
const CLOCK_RECHECK: Duration = Duration::from_millis(50);

/// What an operator may set.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProcessorConfig {
    /// Bytes a statement may hold before it spills.
    pub query_memory: usize,
    pub spill_directory: PathBuf,
    pub limits: TransactionLimits,
    /// A transaction older than this is refused at its next statement and at commit (54000).
    pub transaction_age: Duration,
    /// How long draining waits for open transactions before it aborts them (57P01).
    pub drain: Duration,
    /// Values of settings that the configuration overrides, by name.
    pub settings: Vec<(String, String)>,
}

impl Default for ProcessorConfig {
    fn default() -> ProcessorConfig {
        ProcessorConfig {
            query_memory: 128 << 20,
            spill_directory: std::env::temp_dir(),
            limits: TransactionLimits::default(),
            transaction_age: Duration::from_secs(300),
            drain: Duration::from_secs(310),
            settings: Vec::new(),
        }
    }
}

/// One run of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    pub node: u32,
    /// No other start of the node has it.
    pub number: u64,
}

/// Answers about the node that only the node knows.
pub trait NodeView: Send + Sync {
    /// Which run of the node this is. Only its own process is asked.
    fn start(&self) -> Start {
        Start { node: self.number(), number: 0 }
    }

    fn stored_bytes(&self, table: TableId, index: Option<u16>) -> u64;

    /// Rows of a view of `sys` that the node fills; `None` if it does not know the view.
    fn system_rows(&self, relation: &str) -> Option<Vec<Vec<types::Datum>>>;

    /// Reads the certificates and `pg_hba.conf` again: whether they are in force now.
    fn reload_configuration(&self) -> bool {
        false
    }

    /// The node's number in its cluster.
    fn number(&self) -> u32 {
        1
    }

    /// The active cluster version.
    fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion::LATEST
    }

    /// Whether other nodes commit too. Then storage here may lack what they have acknowledged, and a transaction that
    /// begins waits for it.
    fn others_commit(&self) -> bool {
        false
    }

    /// A transaction begins that wants to see what others have committed: their promises had better be here before the
    /// next one. With a snapshot below the answer it could not commit.
    fn reader_begins(&self) -> Timestamp {
        Timestamp::ZERO
    }

    /// Prefixes whose rows nobody will read again once storage's watermark has passed the transaction that dropped them.
    fn rows_dropped(&self, prefixes: Vec<Vec<u8>>);
}

/// Everything that query processors share on one node.
pub struct Services {
    pub storage: Arc<dyn ReadStorage>,
    pub commit: Arc<dyn Commit>,
    pub clock: Arc<dyn Clock>,
    pub registry: Arc<CancelRegistry>,
    pub node: Arc<dyn NodeView>,
    pub config: ProcessorConfig,
    pub sequences: Sequences,
    pub peers: Peers,
    pub identifiers: ObjectIdentifiers,
    pub temporary_tables: TemporaryTables,
    pub activity: DashMap<i32, Arc<LiveSession>>,
    pub kept_statistics: KeptStatistics,
    pub vector_lists: KeptLists,
    pub turns: Arc<Turns>,
    pub advisory: Arc<AdvisoryLocks>,
    pub(crate) outcomes: Outcomes,
    pub notifications: Notifications,
    pub jobs: Arc<Jobs>,
    pub history: Arc<History>,
    pub usage: Arc<Usage>,
    /// To the node, in a query processor that is a process of its own.
    pub lines: Option<Arc<Lines>>,
    catalogs: Mutex<VecDeque<Arc<Catalog>>>,
    row_ids: AtomicU64,
    row_id_origin: u64,
    runtime: tokio::runtime::Handle,
    /// Threads that may help statements of other threads to read.
    helpers: Arc<Semaphore>,
}

impl Services {
    /// Rows of views that are made of what this node remembers of its sessions, as plain values; `None` for other views.
    pub fn remembered_rows(&self, relation: &str) -> Option<Vec<types::Row>> {
        self.history.rows(relation).or_else(|| self.usage.rows(relation))
    }

    /// Forgets how often statements (of a user, a database, a number; 0 is all) or else tables were used.
    pub fn forget_use(&self, statements: Option<(types::Oid, types::Oid, i64)>) {
        if let Some(lines) = &self.lines {
            // What this process has not told yet is forgotten as well. Without the node there is nothing to forget.
            drop(self.usage.take());
            return lines.ask(&Question::ForgetUse { statements }).unwrap_or_default();
        }
        match statements {
            Some((user, database, number)) => {
                self.usage.forget_statements(user, database, number, self.now());
            }
            None => self.usage.forget_relations(),
        }
    }

    /// # Panics
    /// Outside of a tokio runtime: statements that must wait for a commit of their own use it.
    pub fn new(
        storage: Arc<dyn ReadStorage>,
        commit: Arc<dyn Commit>,
        clock: Arc<dyn Clock>,
        registry: Arc<CancelRegistry>,
        node: Arc<dyn NodeView>,
        config: ProcessorConfig,
    ) -> Arc<Services> {
        Services::with_lines(storage, commit, clock, registry, node, config, None)
    }

    /// With `lines`, what all query processors of a node share is the node's.
    pub fn with_lines(
        storage: Arc<dyn ReadStorage>,
        commit: Arc<dyn Commit>,
        clock: Arc<dyn Clock>,
        registry: Arc<CancelRegistry>,
        node: Arc<dyn NodeView>,
        config: ProcessorConfig,
        lines: Option<Arc<Lines>>,
    ) -> Arc<Services> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let services = Arc::new(Services {
            storage,
            commit,
            clock,
            registry,
            node,
            config,
            sequences: Sequences::new(lines.clone()),
            peers: Peers::default(),
            identifiers: ObjectIdentifiers::default(),
            temporary_tables: TemporaryTables::default(),
            activity: DashMap::new(),
            kept_statistics: KeptStatistics::new(lines.clone()),
            vector_lists: KeptLists::default(),
            turns: Arc::default(),
            advisory: Arc::new(AdvisoryLocks::new(lines.clone())),
            outcomes: Outcomes::default(),
            notifications: Notifications::new(lines.clone()),
            jobs: Arc::default(),
            history: Arc::default(),
            usage: Arc::default(),
            lines,
            catalogs: Mutex::new(VecDeque::new()),
            row_ids: AtomicU64::new(0),
            row_id_origin: Uuid::new_v4().as_u64_pair().0,
            runtime: tokio::runtime::Handle::current(),
            helpers: Arc::new(Semaphore::new(cores)),
        });
        services.advisory.attach(Arc::downgrade(&services));
        services
    }

    /// Whether formats and messages introduced in `version` may be written and sent.
    pub fn allows(&self, version: ClusterVersion) -> bool {
        self.node.cluster_version() >= version
    }

    /// Refuses a feature that has no form that nodes older than `version` understand.
    pub fn require_version(&self, version: ClusterVersion, feature: &str) -> SqlResult<()> {
        if self.allows(version) {
            return Ok(());
        }
        let message = format!("{feature} requires cluster version {version}");
        let mut error = SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
        error.fields_mut().hint =
            Some("Upgrade every node, then run \"quorate cluster finalize\".".to_owned());
        Err(error)
    }

    /// Microseconds since 2000-01-01 UTC.
    pub fn now(&self) -> i64 {
        micros_of(self.clock.time_of_day())
    }

    /// The key of a row without primary key: time first, so that rows of one node stay in order of insertion.
    pub fn new_row_id(&self) -> [u8; 16] {
        let now = self.clock.now().latest.0;
        let last = self.row_ids.fetch_max(now, Ordering::Relaxed).max(now);
        let unique = self.row_ids.fetch_add(1, Ordering::Relaxed).max(last);
        let mut id = [0; 16];
        id[..8].copy_from_slice(&unique.to_be_bytes());
        id[8..].copy_from_slice(&self.row_id_origin.to_be_bytes());
        id
    }

    /// A snapshot that has everything that was acknowledged before, on whatever node, and not less than `least`.
    ///
    /// Where this node alone commits, storage has everything acknowledged. Otherwise the true time is at most the clock's
    /// latest now, and whatever was acknowledged was certainly in the past then (DESIGN 3): storage that has reached
    /// that has it. The snapshot is not later than that: storage may have commits that lie in the future.
    pub async fn fresh_snapshot(&self, least: Timestamp) -> SqlResult<Timestamp> {
        let several = self.node.others_commit();
        if several && !self.clock.is_synchronized() {
            Box::pin(self.until_synchronized()).await?;
        }
        let least = match several {
            true => least.max(self.clock.now().latest).max(self.node.reader_begins()),
            false => least,
        };
        self.reached(least).await?;
        let snapshot = if several { least } else { self.storage.watermark() };
        self.until_certain(snapshot).await;
        Ok(snapshot)
    }

    async fn until_synchronized(&self) -> SqlResult<()> {
        let wait = async {
            self.refresh_clock().await;
            while !self.clock.is_synchronized() {
                tokio::time::sleep(CLOCK_RECHECK).await;
                self.refresh_clock().await;
            }
        };
        tokio::time::timeout(SNAPSHOT_PATIENCE, wait).await.map_err(|_| errors::no_fresh_snapshot())
    }

    /// A query processor in its own process gets the node's calibration with every answer.
    async fn refresh_clock(&self) {
        if let Some(lines) = &self.lines {
            // Without the node this process is about to end.
            let _ = lines.wish::<()>(&Wish::Count { entries: Vec::new() }).await;
        }
    }

    /// Waits until storage here has everything up to `tau`; not for ever.
    pub async fn reached(&self, tau: Timestamp) -> SqlResult<()> {
        if self.storage.watermark() >= tau {
            return Ok(());
        }
        // In steps, so that a session that waits here is woken to check for interrupts.
        let mut reaching = self.storage.wait_for(tau);
        for _ in 0..SNAPSHOT_PATIENCE.as_millis() / POLL_INTERVAL.as_millis() {
            if let Ok(reached) = tokio::time::timeout(POLL_INTERVAL, &mut reaching).await {
                return reached.map_err(errors::from_read);
            }
        }
        Err(errors::no_fresh_snapshot())
    }

    /// Waits until everything in a snapshot is certainly past, before a client is told of it.
    ///
    /// The watermark of several nodes is the promise of some clock and may be ahead of the true time, and so may be a
    /// commit below it that nobody was told of yet. Who reads it and tells of it must not be followed by somebody whose
    /// clock is behind, and whose snapshot does not have it.
    pub async fn until_certain(&self, snapshot: Timestamp) {
        if !self.node.others_commit() {
            return;
        }
        let last = snapshot.min(self.storage.changed_at());
        loop {
            match self.clock.now().until_past(last) {
                Duration::ZERO => return,
                left if left <= CLOCK_RECHECK => tokio::time::sleep(left).await,
                _ => {
                    tokio::time::sleep(CLOCK_RECHECK).await;
                    Box::pin(self.refresh_clock()).await;
                }
            }
        }
    }

    /// Up to where storage has everything and clients may be told of it at once.
    pub fn told_up_to(&self) -> Timestamp {
        let watermark = self.storage.watermark();
        match self.node.others_commit() {
            true => watermark.min(self.clock.now().earliest.previous()),
            false => watermark,
        }
    }

    /// Has another thread run something, unless as many are at that as the machine has cores.
    pub fn help(&self, task: impl FnOnce() + Send + 'static) -> bool {
        let Ok(permit) = Arc::clone(&self.helpers).try_acquire_owned() else {
            return false;
        };
        self.runtime.spawn_blocking(move || {
            task();
            drop(permit);
        });
        true
    }

    /// The catalog of `postgres` as of `tau`, which storage has reached. It has the cluster's roles and databases.
    pub fn catalog_at(&self, tau: Timestamp) -> SqlResult<Arc<Catalog>> {
        self.catalog_of(BOOTSTRAP_DATABASE, tau)
    }

    /// The catalog of a database as of `tau`, which storage has reached.
    pub fn catalog_of(&self, database: Oid, tau: Timestamp) -> SqlResult<Arc<Catalog>> {
        let changed = self.storage.catalog_changed_at();
        let is_wanted = |known: &Catalog| known.version == changed && known.database == database;
        if changed <= tau {
            let known = self.catalogs.lock();
            if let Some(found) = known.iter().find(|known| is_wanted(known)) {
                return Ok(Arc::clone(found));
            }
        }
        let loaded = Arc::new(self.load_catalog(database, tau, changed.min(tau))?);
        if changed <= tau {
            let mut known = self.catalogs.lock();
            known.push_front(Arc::clone(&loaded));
            let mut of_database = 0;
            known.retain(|one| {
                of_database += usize::from(one.database == database);
                one.database != database || of_database <= KEPT_CATALOGS
            });
            known.truncate(MAXIMUM_KEPT_CATALOGS);
        }
        Ok(loaded)
    }

    /// The catalogs of all databases, for work that goes on for the whole cluster.
    pub fn all_catalogs(&self, tau: Timestamp) -> SqlResult<Vec<Arc<Catalog>>> {
        let first = self.catalog_at(tau)?;
        let others = first.databases().filter(|database| database.oid != BOOTSTRAP_DATABASE);
        let others = others.map(|database| self.catalog_of(database.oid, tau));
        std::iter::once(Ok(Arc::clone(&first))).chain(others).collect()
    }

    fn load_catalog(
        &self,
        database: Oid,
        tau: Timestamp,
        version: Timestamp,
    ) -> SqlResult<Catalog> {
        let catalog = Catalog::load(version, database, |start| self.rows_below(start, tau))?;
        let catalog = catalog.ok_or_else(errors::no_such_database)?;
        if !catalog.unreadable().is_empty() {
            tracing::error!(database, objects = ?catalog.unreadable(), "catalog entries are unreadable");
        }
        Ok(catalog)
    }

    /// What is defined in one database, as it is stored.
    pub fn own_descriptors(&self, database: Oid, tau: Timestamp) -> SqlResult<Vec<Descriptor>> {
        self.catalog_of(database, tau)?.check_complete()?;
        if database != BOOTSTRAP_DATABASE {
            let [own, _] = own_rows(database);
            return self.descriptors(own, tau);
        }
        let mut descriptors = self.descriptors(cluster_descriptors(), tau)?;
        descriptors.retain(|descriptor| !descriptor.is_shared());
        Ok(descriptors)
    }

    /// The descriptors whose keys begin with `start`.
    fn descriptors(&self, start: Vec<u8>, tau: Timestamp) -> SqlResult<Vec<Descriptor>> {
        let corrupted = || {
            SqlError::new(
                sqlstate::DATA_CORRUPTED,
                "a catalog descriptor was written by another version of this program",
            )
        };
        let rows = self.rows_below(start, tau)?;
        rows.iter().map(|row| Descriptor::decode(&row.value).ok_or_else(corrupted)).collect()
    }

    /// Commits and waits until the commit is visible to reads on this node. It is decided on the node's own threads: what
    /// drops the future does not stop the commit.
    pub fn commit_visibly(&self, request: CommitRequest) -> Acknowledgement {
        self.commit_for(None, request)
    }

    /// As [`Services::commit_visibly`], for the client of a session.
    pub fn commit_for(&self, session: Option<i32>, request: CommitRequest) -> Acknowledgement {
        self.commit_with(deciding::TRIES, session, request)
    }

    /// As [`Services::commit_visibly`], for a query processor that asks again by itself where that helps.
    pub fn commit_once(&self, session: Option<i32>, request: CommitRequest) -> Acknowledgement {
        self.commit_with(1, session, request)
    }

    fn commit_with(
        &self,
        tries: usize,
        session: Option<i32>,
        mut request: CommitRequest,
    ) -> Acknowledgement {
        self.kept_statistics.count(&request);
        let (decision, acknowledgement) = acknowledgement::channel();
        let fenced =
            session.map_or(Ok(false), |session| self.advisory.fence(self, session, &mut request));
        let lock_holder = match fenced {
            Ok(is_fenced) => session.zip(is_fenced.then(|| Arc::clone(&self.advisory))),
            Err(refusal) => {
                decision.tell(Err(CommitFailure::Refused(refusal)), &*self.storage, None);
                return acknowledgement;
            }
        };
        let (commit, storage) = (Arc::clone(&self.commit), Arc::clone(&self.storage));
        // A process of its own has the node remember.
        let remembered = session.filter(|_| self.lines.is_none()).map(|process_id| {
            let asked = Asked {
                id: request.id,
                process_id,
                database: self.registry.database_of(process_id).unwrap_or_default(),
                began_at: micros_of(request.tau_start),
                writes: request.writes.len() + request.additions.len(),
                reads: request.checks.len() + request.ranges.len(),
            };
            (asked, Arc::clone(&self.history), Arc::clone(&self.clock))
        });
        // One of several nodes may be cut off just after a commit. A session's next snapshot waits for it anyway; the
        // system's own work, jobs among it, goes on from the watermark.
        let is_job = |write: &Write| table_of(&write.key) == Some(JOB_TABLE);
        let may_be_unseen =
            session.is_some() && self.node.others_commit() && !request.writes.iter().any(is_job);
        let patience = may_be_unseen.then_some(SNAPSHOT_PATIENCE);
        crate::governor::release_commit(&request);
        self.runtime.spawn(async move {
            let result = deciding::decide(&*commit, tries, session, request).await;
            if let Some((process_id, locks)) = lock_holder
                && !matches!(result, Err(CommitFailure::Unknown { .. }))
            {
                locks.commit_decided(process_id);
            }
            if let Some((asked, history, clock)) = remembered {
                history.decided(asked, micros_of(clock.now().latest), &result);
            }
            decision.tell(result, &*storage, patience);
        });
        acknowledgement
    }

    /// A small transaction of the system's own, repeated while it loses conflicts: counters of sequences and
    /// identifiers. `make` reads as of the given snapshot and returns the writes with a result.
    pub async fn run_small<T>(
        &self,
        make: impl Fn(Timestamp) -> SqlResult<(Vec<Write>, T)>,
    ) -> SqlResult<T> {
        const TRIES: usize = 200;
        let mut last = None;
        for _ in 0..TRIES {
            let tau_start = self.storage.watermark();
            let (writes, result) = make(tau_start)?;
            let request = CommitRequest {
                id: deciding::new_commit_id(self.clock.now().latest),
                tau_start,
                writes,
                additions: Vec::new(),
                checks: Vec::new(),
                ranges: Vec::new(),
                schema: Vec::<SchemaUse>::new(),
            };
            let id = request.id;
            match self.commit_visibly(request).await {
                Ok(_) => return Ok(result),
                Err(CommitFailure::Refused(refusal)) => last = Some(refusal),
                Err(CommitFailure::Unknown { attempt, reason }) => {
                    return Err(errors::outcome_unknown(attempt.unwrap_or(id), &reason));
                }
            }
        }
        Err(errors::from_refusal(last.expect("tried at least once"), |_, _| None))
    }

    /// What each session of the node does.
    pub fn sessions(&self) -> Vec<SessionActivity> {
        match &self.lines {
            Some(lines) => lines.ask(&Question::Sessions).unwrap_or_default(),
            None => self.activity.iter().map(|entry| entry.value().shown()).collect(),
        }
    }

    /// Runs something beside the sessions.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(work);
    }

    /// Nothing of a session that is over stays behind.
    pub fn session_ended(&self, process_id: i32) {
        self.activity.remove(&process_id);
        // The session may go on with another process: whether it is over is the node's to know.
        if self.lines.is_none() {
            self.advisory.end_session(process_id);
            self.notifications.forget(process_id);
        }
    }

    /// Waits for a future from code that runs a statement on a thread. Statements run on threads that may block, or on
    /// a worker of the runtime that others then take over from.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        tokio::task::block_in_place(|| self.runtime.block_on(future))
    }

    /// Reads all of the system's own rows whose keys begin with `start`, which are few.
    pub fn rows_below(&self, start: Vec<u8>, tau: Timestamp) -> SqlResult<Vec<StoredRow>> {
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

    /// Reads one of the system's own rows.
    pub fn read_row(&self, key: &[u8], tau: Timestamp) -> SqlResult<Option<Bytes>> {
        self.storage.get(key, tau).map_err(errors::from_read)
    }
}

/// Microseconds since 2000-01-01 UTC, as SQL counts.
pub fn micros_of(timestamp: Timestamp) -> i64 {
    i64::try_from(timestamp.0 / 1_000).unwrap_or(i64::MAX) - EPOCH_DIFFERENCE
}

/// The other way; what is before 1970 is the beginning of time.
pub fn timestamp_of(micros: i64) -> Timestamp {
    let since_epoch = u64::try_from(micros.saturating_add(EPOCH_DIFFERENCE)).unwrap_or(0);
    Timestamp(since_epoch.saturating_mul(1_000))
}

/// Why a commit did not succeed.
#[derive(Debug)]
pub enum CommitFailure {
    /// Nothing happened.
    Refused(Refusal),
    /// It may have happened.
    Unknown {
        /// Under which identifier to ask, if it is not the request's.
        attempt: Option<TransactionId>,
        reason: String,
    },
}
