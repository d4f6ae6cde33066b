//! Replication on a running node.
//!
//! Every node caches its cluster's stored replication state, answers other clusters and runs
//! operator commands. One node, the *coordinator*, also contacts the other clusters and, on a
//! standby, applies the primary's commits. If two nodes act as the coordinator at once, their
//! commits conflict with each other.

mod access;
mod applier;
mod cancel;
mod commands;
mod copies;
mod demotions;
pub(crate) mod exchange;
mod export;
mod gauges;
mod inventories;
mod link;
mod lost_ids;
pub(crate) mod removal;
mod reports;
mod seeding;
mod sender;
mod sent;
mod slots;
mod status;

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use archive::stream::{Holder, Positions, Retention};
use archive::{KeySource, Location, Source};
use change_feed::sweep::SlotLimits;
use membership::{Identity, Member};
use parking_lot::Mutex;
use protocol::storage::ReadStorage;
use protocol::{ServiceId, Timestamp};
use tokio::sync::watch;
use tokio::time::Instant;
use topology::ClusterRole;
use transport::TransportConfig;
use uuid::Uuid;

pub use self::access::AccessStore;
pub use self::copies::COPY_ADVICE;
pub use self::export::{Describer, LostCommits};
use self::gauges::Gauges;
use self::inventories::Inventories;
pub use self::inventories::InventorySource;
use self::link::Link;
pub use self::link::describe;
pub use self::lost_ids::IdSkipper;
use self::reports::LocalPeers;
pub use self::status::{StandbyStatus, Status};
use crate::batch::Changes;
use crate::command::{Command, Report};
use crate::directory::Directory;
use crate::error::{Error, Result};
use crate::inventory::Inventory;
use crate::peers::Peers;
use crate::state::State;
use crate::store::{self, Record, Store, blocking};
use crate::timeline::TimelineId;

const TICK: Duration = Duration::from_millis(200);
/// A standby keeps its own journal entries for at least this long, because it may become the
/// primary at any moment. The other clusters would then need its recent entries immediately, before
/// it has computed which entries to keep for them.
const RECENT: Duration = Duration::from_secs(10);
/// How long a starting primary waits to hear whether it has been replaced.
const STARTUP_CHECK: Duration = Duration::from_secs(2);

pub struct Config {
    pub identity: Identity,
    pub member: Arc<Member>,
    pub transport: TransportConfig,
    pub retention: Arc<Retention>,
    /// Returns how many bytes of journal entries this node can currently afford to keep for other
    /// clusters.
    pub journal_budget: Box<dyn Fn() -> archive::stream::WalBudget + Send + Sync>,
    /// Whether the data directory is a copy of another cluster's. If so, `identity` has the copy's
    /// cluster id, not the original's.
    pub is_copy: bool,
    /// The cluster from whose archive the data directory was restored or cloned.
    pub restored_from: Option<Uuid>,
    /// The addresses given with `--standby-of`.
    pub upstream: Vec<String>,
    /// The archive given with `--seed-from`, and its key file.
    pub seed_archive: Option<(Location, Option<KeySource>)>,
    pub reader_addr: Option<String>,
    /// The folder to which a former primary exports the transactions that were lost in a failover.
    pub export_folder: PathBuf,
}

/// The timestamp (`complete`) up to which this standby has applied every commit of the primary.
/// While the primary is idle, this timestamp is ahead of the checkpoint that the standby has stored
/// durably.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
struct Progress {
    timeline: TimelineId,
    complete: Timestamp,
}

/// A node's in-memory replication state.
#[derive(Default)]
struct Memory {
    peers: Peers,
    local_peers: LocalPeers,
    inventories: Inventories,
    /// How far the standby has applied the primary's commits, and this node's uptime when it last
    /// made progress.
    progress: Option<(Progress, Duration)>,
    /// The error that keeps this standby from following the primary, if any.
    error: Option<Error>,
    /// The clusters that have reported this cluster's removal.
    removal_informants: BTreeSet<Uuid>,
    /// Whether this node has received a status summary or a batch of commits from another cluster
    /// since its last report to the nodes of its own cluster.
    has_peer_updates: bool,
    /// A timestamp at or after the last change of the stored replication state (`Record`). This
    /// node reports the timestamp to the other nodes. They wait until their storage has reached it,
    /// and then read the state again. A standby's progress in applying commits does not count as a
    /// change.
    changed_at: Timestamp,
    /// Two samples of this node's journal positions, taken about [`RECENT`] apart. The journals are
    /// kept at least back to the older sample. The fields are the older sample, the newer sample,
    /// and this node's uptime when it took the newer sample.
    recent: (Positions, Positions, Duration),
    /// How far this node lets a replication slot fall behind.
    slot_limits: SlotLimits,
}

/// The replication service of one node.
pub struct Replication {
    config: Config,
    store: Store,
    started: Instant,
    record: watch::Sender<Option<Arc<Record>>>,
    memory: Mutex<Memory>,
    /// The connections to other clusters, by cluster id. The nil id stands for the addresses given
    /// with `--standby-of`.
    links: Mutex<BTreeMap<Uuid, Arc<Link>>>,
    is_read_only: AtomicBool,
    is_paused: AtomicBool,
    has_inherited_record: AtomicBool,
    epoch: AtomicU64,
    /// A function that tells whether the node is ready. It is set once the node can commit.
    is_ready: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    describer: OnceLock<Describer>,
    canceller: OnceLock<cancel::Canceller>,
    access_store: OnceLock<AccessStore>,
    id_skipper: OnceLock<Arc<dyn IdSkipper>>,
    inventory: OnceLock<InventorySource>,
    gauges: Gauges,
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

impl Replication {
    /// Starts retaining journals for other clusters, and registers the RPC services.
    pub fn start(config: Config, rpc: &transport::Services) -> Result<Arc<Replication>> {
        let member = &config.member;
        let (journals, storage) = (member.journals().clone(), member.storage().clone());
        let store = Store {
            source: Source { journals, storage, rows: member.rows() },
            commits: member.commits().clone(),
            clock: member.clock().clone(),
            version: member.membership().version().clone(),
        };
        let service = Arc::new(Replication {
            config,
            store,
            started: Instant::now(),
            record: watch::Sender::new(None),
            memory: Mutex::default(),
            links: Mutex::default(),
            is_read_only: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            has_inherited_record: AtomicBool::new(false),
            epoch: AtomicU64::new(1),
            is_ready: OnceLock::new(),
            describer: OnceLock::new(),
            canceller: OnceLock::new(),
            access_store: OnceLock::new(),
            id_skipper: OnceLock::new(),
            inventory: OnceLock::new(),
            gauges: Gauges::default(),
        });
        service.refresh()?;
        rpc.register(
            ServiceId::ReplicationReport,
            Arc::new(reports::ReportService(service.clone())),
        );
        rpc.register(ServiceId::OtherClusters, Arc::new(exchange::PeerService(service.clone())));
        runtime::spawn(service.clone().tick());
        Ok(service)
    }

    /// Makes the first node of a new standby cluster a standby, before anything else is committed.
    pub async fn initialize(&self) -> Result<()> {
        self.refresh()?;
        let Some(global_id) = self.config.identity.standby_of else { return Ok(()) };
        let state = State::new_standby(self.cluster_id());
        let first = Record { state, directory: Directory::new(global_id) };
        while self.record().is_none() {
            let create =
                |record: Option<&Record>, _: &_| Ok(record.is_none().then(|| first.clone()));
            self.store.update(Changes::NONE, create).await?;
            self.refresh()?;
        }
        Ok(())
    }

    /// Starts replication once the node can commit. A primary first contacts its standbys, in case
    /// one has replaced it.
    pub async fn activate(self: &Arc<Self>, is_ready: impl Fn() -> bool + Send + Sync + 'static) {
        let is_first = self.is_ready.set(Box::new(is_ready)).is_ok();
        if !is_first || !self.serves_sql() || self.has_inherited_record() {
            return;
        }
        if self.record().is_some_and(|record| record.state.is_writable()) {
            self.contact_all(STARTUP_CHECK).await;
        }
        runtime::spawn(self.clone().coordinate());
        runtime::spawn(self.clone().follow());
    }

    /// Installs the function that renders lost transactions as JSON and SQL. These are the commits
    /// of a former primary that the new primary had not received at failover. The former primary
    /// exports them.
    pub fn set_describer(&self, describer: Describer) {
        self.describer.get_or_init(|| describer);
    }

    /// Installs the function that delivers cancel requests from other clusters to this cluster's
    /// sessions.
    pub fn set_canceller(&self, canceller: cancel::Canceller) {
        self.canceller.get_or_init(|| canceller);
    }

    /// Installs the function that commits the access records of witnesses and standbys.
    pub fn set_access_store(&self, store: AccessStore) {
        self.access_store.get_or_init(|| store);
    }

    /// Sends the access record of a witness, or of a standby's node, to a node that can commit it.
    pub async fn forward_access(&self, record: String) -> Result<()> {
        access::forward(self, record).await
    }

    /// Installs what skips the ids of lost commits after a failover.
    pub fn set_id_skipper(&self, skipper: Arc<dyn IdSkipper>) {
        self.id_skipper.get_or_init(|| skipper);
    }

    /// Installs the function that describes what this node has besides its rows.
    pub fn set_inventory(&self, source: InventorySource) {
        self.inventory.get_or_init(|| source);
    }

    /// What former primaries had and this node lacks. Empty unless this cluster is the primary.
    pub fn missing_on_node(&self) -> Inventory {
        let record = self.record().filter(|record| {
            record.state.is_writable() && !record.directory.inherited().is_empty()
        });
        let missing = |record: Arc<Record>| {
            record.directory.inherited().missing_from(inventories::own(self).as_slice())
        };
        record.map(missing).unwrap_or_default()
    }

    /// Runs a command. The caller must keep polling the future even if its client disconnects.
    pub async fn execute(&self, command: &Command, progress: commands::OnProgress<'_>) -> Report {
        commands::execute(self, command, progress).await
    }

    /// Sends a cancel request to all other clusters.
    pub async fn cancel_in_other_clusters(self: Arc<Self>, process_id: i32, key: Vec<u8>) {
        cancel::forward(&self, process_id, key).await;
    }

    /// Makes a copied data directory independent of the original cluster: replaces the copied
    /// replication state with that of a primary without standbys.
    pub async fn detach(&self) -> Result<()> {
        copies::detach(&self.store, self.cluster_id()).await?;
        self.refresh()
    }

    /// Returns a task that calls `react` on a blocking thread whenever this cluster stops being the
    /// primary. The task detects a demotion even if the cluster becomes the primary again before
    /// this node reads the state. It does so by comparing timeline epochs, which rise with each
    /// change of primary.
    pub fn on_demotion<F>(&self, react: F) -> impl Future<Output = ()> + use<F>
    where
        F: Fn() + Send + Sync + 'static,
    {
        demotions::watch_for_demotions(self.record.subscribe(), react)
    }

    /// Sets the gauges; called before they are scraped.
    pub fn record_metrics(&self) {
        self.gauges.set(&self.status());
    }

    /// Whether this cluster has stored replication state. That is true if the cluster has ever been
    /// a standby or has ever had a standby.
    pub fn is_global(&self) -> bool {
        self.record.borrow().is_some()
    }

    pub fn is_seeding(&self) -> bool {
        self.record().is_some_and(|record| record.state.role() == ClusterRole::Seeding)
    }

    /// Waits until this cluster is not copying the primary's rows (seeding), so that its rows are
    /// consistent. Returns the number of the latest seeding, which the caller passes to
    /// [`Replication::until_reseeded`].
    pub async fn until_seeded(&self) -> u64 {
        let is_seeded = |record: &Record| record.state.role() != ClusterRole::Seeding;
        let record = self.until(|record| record.is_none_or(is_seeded)).await;
        record.map_or(0, |record| record.state.seeded().run)
    }

    /// Resolves when this standby has begun a new full copy of the primary's rows. A new copy
    /// invalidates all rows that the node has cached. `run` is the number of the last copy that the
    /// caller has seen.
    pub async fn until_reseeded(&self, run: u64) {
        self.until(|record| record.is_some_and(|record| record.state.seeded().run != run)).await;
    }

    /// Whether this cluster rejects writes, according to the role that this node last read. The
    /// answer may be stale; only the [`crate::WriteFence`], which checks each commit, is authoritative.
    pub fn is_read_only(&self) -> bool {
        self.is_read_only.load(Ordering::Relaxed)
    }

    /// Whether commits are paused because all standbys lag by more than the configured limit (the
    /// recovery point objective, RPO).
    pub fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Relaxed)
    }

    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Relaxed)
    }

    fn cluster_id(&self) -> Uuid {
        self.config.identity.cluster_id
    }

    fn serves_sql(&self) -> bool {
        self.config.identity.role.serves_sql()
    }

    fn record(&self) -> Option<Arc<Record>> {
        self.record.borrow().clone()
    }

    /// Whether this cluster knows that it was removed as a standby.
    pub fn is_removed(&self) -> bool {
        self.record().is_some_and(|record| record.is_removed())
    }

    fn has_inherited_record(&self) -> bool {
        self.has_inherited_record.load(Ordering::Relaxed)
    }

    /// Returns the stored replication state as this node should use it. If the data directory is a
    /// copy, the stored state describes the original cluster and its peers. The result then omits
    /// all clusters except this one; see [`copies`].
    fn own_view(&self, stored: Record) -> Record {
        let cluster = self.cluster_id();
        let is_inherited = stored.state.cluster() != cluster;
        self.has_inherited_record.store(is_inherited, Ordering::Relaxed);
        if is_inherited { copies::without_other_clusters(&stored, cluster) } else { stored }
    }

    fn uptime(&self) -> Duration {
        // Add a year to the uptime, so that callers can subtract the age of another cluster's
        // status without underflow. That status may be older than this process.
        self.started.elapsed() + Duration::from_hours(8_760)
    }

    fn now(&self) -> Timestamp {
        self.store.clock.now().latest
    }

    async fn until(&self, condition: impl Fn(Option<&Record>) -> bool) -> Option<Arc<Record>> {
        let mut receiver = self.record.subscribe();
        let met = receiver.wait_for(|record| condition(record.as_deref())).await;
        met.expect("the service owns the sender").clone()
    }

    async fn tick(self: Arc<Self>) {
        loop {
            runtime::ticks::next(TICK).await;
            if let Err(error) = self.refresh() {
                self.set_error(Some(error));
            }
            self.report_if_due();
        }
    }

    /// Reads the replication state from local storage. Then updates what is derived from it: the
    /// cluster's cached role, how much of the journals is retained, and whether commits are paused
    /// because the standbys lag too far.
    fn refresh(&self) -> Result<()> {
        let mut memory = self.memory.lock();
        if self.config.identity.role == membership::Role::Witness {
            self.config.retention.set(Holder::Standbys, None);
            return Ok(());
        }
        let watermark = self.store.source.storage.watermark();
        let stored = store::read(&*self.store.source.storage, watermark)?;
        let record = stored.map(|stored| self.own_view(stored));
        let needed = record.as_ref().map(|record| self.needed_journals(&mut memory, record));
        self.config.retention.set(Holder::Standbys, needed.filter(|_| self.serves_sql()).as_ref());
        let Some(record) = record else { return Ok(()) };
        self.is_paused
            .store(memory.peers.exceeds_rpo_limit(&record, self.now()), Ordering::Relaxed);
        let has_changed = self.publish(record);
        if has_changed {
            memory.changed_at = watermark;
            drop(memory);
            self.report();
        }
        Ok(())
    }

    /// Replaces the cached replication state. Returns whether anything has changed other than the
    /// standby's position in the commit stream.
    fn publish(&self, record: Record) -> bool {
        let before = self.record();
        if before.as_deref() == Some(&record) {
            return false;
        }
        let outline = |record: &Record| {
            (record.state.clone().with_checkpoint(None), record.directory.revision())
        };
        let has_changed = before.as_deref().map(outline) != Some(outline(&record));
        let (role, epoch) = (record.state.role(), record.state.timeline().epoch);
        if before.is_some_and(|old| (old.state.role(), old.state.timeline().epoch) != (role, epoch))
        {
            tracing::warn!(epoch, role = role.name(), "the cluster's role or epoch has changed");
        }
        self.epoch.store(epoch, Ordering::Relaxed);
        self.is_read_only.store(!record.state.is_writable(), Ordering::Relaxed);
        self.record.send_replace(Some(Arc::new(record)));
        has_changed
    }

    /// For each journal, the position after which this node retains entries for other clusters. The
    /// disk budget limits how far back this goes. A standby that needs older entries has to copy
    /// all rows again when it reconnects.
    fn needed_journals(&self, memory: &mut Memory, record: &Record) -> Positions {
        let (older, newer, sampled_at) = &mut memory.recent;
        if self.uptime() >= *sampled_at + RECENT {
            *older = std::mem::replace(newer, self.store.source.position().positions);
            *sampled_at = self.uptime();
        }
        let mut needed = match memory.peers.needed(record) {
            Some(needed) => archive::stream::earliest(needed, older.clone()),
            None => older.clone(),
        };
        let budget = (self.config.journal_budget)();
        for (journal, affordable) in self.config.member.journals().positions_to_keep(budget) {
            let position = needed.entry(journal).or_default();
            *position = affordable.max(*position);
        }
        needed
    }

    /// Commits a change of the existing replication state, and returns the state as it is
    /// afterwards.
    async fn update(
        &self,
        changes: &Changes,
        decide: impl Fn(&Record, &archive::stream::StreamPosition) -> Result<Option<Record>>,
    ) -> Result<Record> {
        self.update_with(|_| Ok(changes), decide).await
    }

    async fn update_with<C: Borrow<Changes>>(
        &self,
        changes_at: impl Fn(Timestamp) -> Result<C>,
        decide: impl Fn(&Record, &archive::stream::StreamPosition) -> Result<Option<Record>>,
    ) -> Result<Record> {
        let decide = |record: Option<&Record>, position: &_| {
            record.map_or(Ok(None), |record| decide(record, position))
        };
        let updated = self.store.update_with(changes_at, decide).await;
        self.refresh()?;
        updated?
            .record
            .ok_or_else(|| Error::refused("this cluster has no standbys and is not a standby"))
    }

    async fn transition(
        &self,
        step: impl Fn(&State, &archive::stream::StreamPosition) -> Option<State>,
    ) -> Result<Record> {
        let decide = |record: &Record, position: &_| {
            Ok(step(&record.state, position).map(|state| record.with_state(state)))
        };
        self.update(Changes::NONE, decide).await
    }

    fn set_error(&self, error: Option<Error>) {
        let before = std::mem::replace(&mut self.memory.lock().error, error.clone());
        if let Some(error) = error.filter(|error| before.as_ref() != Some(error)) {
            tracing::warn!(%error, "replication is interrupted");
        }
    }
}
