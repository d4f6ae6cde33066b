//! The backup service of a running node. It follows the cluster's backup settings, keeps journal
//! entries from being trimmed until they are archived, and writes the archive if this node is
//! elected as the archiver.
//!
//! The archiver broadcasts a progress report twice a second. The report tells the other nodes how
//! far they may trim their journals and what backup status to show, and keeps them from taking
//! over. The periodic work in this file never waits for the object store.

mod election;
mod key_check;
mod settings;
mod status;
mod worker;

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use journal::WalBudget;
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use protocol::storage::ReadStorage;
use protocol::transaction::Write;
use runtime::Clock;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::timeout;
use uuid::Uuid;

use self::election::Election;
use self::settings::{Destination, Settings};
pub use self::settings::{SettingsChange, check_retention, key_setting};
pub use self::status::{Health, Status};
use crate::store::{Activity, Store};
use crate::stream::{Holder, Retention, StreamPosition};
use crate::verify::Digest;
use crate::{
    Archive, Archiver, ClusterShape, Error, Key, KeySource, Location, Result, Source, Summary,
    WallTime,
};

const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long this node tries to reach a quorum. The same timeout applies to an object store request
/// when an operator's command is waiting for the result.
const TIMEOUT: Duration = Duration::from_secs(8);
/// How long a starting or stopping node waits for the archive to catch up.
const GRACE: Duration = Duration::from_secs(3);

/// What the backup service needs from the node and the cluster in which it runs.
pub trait Cluster: Send + Sync {
    /// The ids of the nodes that can become the archiver, in ascending order. These are the nodes
    /// that can read all rows.
    fn candidates(&self) -> Vec<u32>;

    /// Sends a progress report to all other nodes, which handle it in [`BackupService::receive`].
    /// The report may be lost.
    fn broadcast(&self, report: Bytes);

    /// Commits the writes. The future completes when they are visible on this node.
    fn commit(&self, writes: Vec<Write>) -> BoxFuture<std::result::Result<(), String>>;

    fn shape(&self) -> ClusterShape;

    /// The maximum total size, in bytes, of the unarchived journal entries that this node can
    /// currently keep.
    fn journal_budget(&self) -> WalBudget;
}

pub struct Config {
    pub node: u32,
    pub cluster_id: Uuid,
    pub cluster: Arc<dyn Cluster>,
    pub source: Source,
    pub journals: Arc<journal::Node>,
    pub retention: Arc<Retention>,
    pub clock: Arc<dyn Clock>,
    /// This node's own key option. It is used unless the cluster's settings name a key file that
    /// exists on this node.
    pub key: Option<KeySource>,
    /// Whether this node is a witness. A witness does not store the backup settings, so it learns
    /// them from the archiver's progress reports.
    pub is_witness: bool,
}

/// Whether to accept new backup settings if the object store that they name does not respond.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IfUnavailable {
    Fail,
    Accept,
}

/// The progress report that the archiver broadcasts to the other nodes. It is sent as JSON, so that
/// fields can be added. A JSON `null` in its place means that backup was turned off.
#[derive(Clone, Serialize, Deserialize)]
struct Report {
    settings: Settings,
    node: u32,
    epoch: u64,
    tip: StreamPosition,
    summary: Summary,
    /// If set, nothing was committed between the latest restorable time and this time. See
    /// [`Status::unchanged_until`].
    #[serde(default)]
    unchanged_until: Option<WallTime>,
    is_shipping: bool,
    error: Option<String>,
}

/// This node's in-memory backup state. It is reset when the archive's location changes.
#[derive(Default)]
struct State {
    settings: Settings,
    election: Election,
    archiver: Option<Arc<Archiver>>,
    /// The newest progress report from the archiver, which may be this node.
    report: Option<Report>,
    /// Why this node could not open, claim or append to the archive.
    error: Option<String>,
    /// The object store that this node opened most recently. It lets the node report failing
    /// requests while the archive is still being opened, before an archiver exists.
    opened: Option<Weak<dyn Store>>,
    maintenance_error: Option<String>,
    /// Why this node's key file or command does not give the archive's key.
    key_error: Option<Error>,
    /// Set if the key should be checked before its next turn.
    wants_key_check: bool,
    /// Whether a lack of disk space forced this node to trim journal entries that were not yet
    /// archived.
    is_over_budget: bool,
    /// The timestamp that a caller is waiting to see archived.
    wanted: Timestamp,
    /// Set if this node should make a dummy commit. That commit prompts the archiver, which runs on
    /// another node, to extend the archive and so advance the latest restorable time.
    wants_edit: bool,
}

impl State {
    fn resign(&mut self) {
        if let Some(archiver) = self.archiver.take() {
            archiver.stop();
        }
        self.maintenance_error = None;
    }
}

/// The backup service of one node.
pub struct BackupService {
    config: Config,
    /// The key of this node's key command, which is kept for as long as the node runs.
    command_key: Option<Key>,
    state: Mutex<State>,
    wake_worker: Notify,
    wake_maintenance: Notify,
}

pub(crate) fn monotonic() -> Duration {
    Duration::from_nanos(runtime::clock::counter_nanos().unsigned_abs())
}

/// Runs a blocking archive operation on a thread of the blocking pool, so that async code can await
/// it.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    runtime::spawn_blocking(work).await.map_err(|error| Error::NotReady(error.to_string()))?
}

impl BackupService {
    /// Starts retaining unarchived journal entries. Must be called before the journals are first
    /// trimmed.
    pub fn start(config: Config) -> Arc<BackupService> {
        let (state, wake_worker, wake_maintenance) = Default::default();
        let command = config.key.as_ref().filter(|own| matches!(own, KeySource::Command { .. }));
        let command_key = command.map(Key::of);
        let service =
            Arc::new(BackupService { config, command_key, state, wake_worker, wake_maintenance });
        service.tick();
        let ticking = service.clone();
        runtime::spawn(async move {
            loop {
                runtime::ticks::next(REPORT_INTERVAL).await;
                ticking.tick();
            }
        });
        service
    }

    /// Allows this node to become the archiver. Call it once the node can commit. If this node is
    /// the only candidate for archiver, the call waits briefly until the archive has its first
    /// snapshot, so that the node's first commits can be restored.
    pub async fn activate(self: &Arc<Self>) {
        self.tick();
        let is_first = self.config.cluster.candidates() == [self.config.node];
        runtime::spawn(worker::run(self.clone()));
        runtime::spawn(key_check::run(self.clone()));
        if is_first {
            self.wait_started().await;
        }
    }

    /// Waits briefly until the archive has its first snapshot, or until an error occurs.
    pub async fn wait_started(&self) {
        self.wait_until(GRACE, || {
            !matches!(self.status().state, Health::Starting | Health::Lagging)
        })
        .await;
    }

    async fn wait_until(&self, limit: Duration, condition: impl Fn() -> bool) -> bool {
        let wait = async {
            while !condition() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        timeout(limit, wait).await.is_ok()
    }

    fn tick(&self) {
        let mut state = self.state.lock();
        if self.config.is_witness {
            self.config.retention.set(Holder::Backup, None);
        } else {
            self.follow_settings(&mut state);
            self.report(&mut state);
            self.retain_journals(&mut state);
        }
        drop(state);
        self.status().record_metrics();
    }

    fn follow_settings(&self, state: &mut State) {
        let settings = match Settings::read(&self.config.source.storage) {
            Ok(settings) => settings,
            Err(error) => {
                state.error = Some(error.to_string());
                return;
            }
        };
        if settings.destination != state.settings.destination {
            state.resign();
            *state = State { election: Election::new(monotonic()), ..State::default() };
            if settings.destination.is_none() {
                self.config.cluster.broadcast(Bytes::from_static(b"null"));
            }
        }
        state.settings = settings;
    }

    fn report(&self, state: &mut State) {
        let Some(archiver) = &state.archiver else { return };
        let (Ok(epoch), Some(tip)) =
            (archiver.epoch(), archiver.archive().manifest().tip().cloned())
        else {
            return state.resign();
        };
        let activity = archiver.archive().objects().store().activity();
        // An upload that is slow but still running does not count as a stall of the archiver. A
        // stall would let another node take over as archiver, but that node's upload would take
        // just as long.
        let is_stalled = state.election.is_stalled(monotonic()) && activity != Activity::Running;
        let checked = Some(archiver.checked_until()).filter(|checked| *checked > tip.watermark);
        let unchanged_until =
            checked.map(|checked| archiver.archive().manifest().wall_time(checked));
        // An outage of the key service does not make the backup fail, but a lost key does.
        let lost_key = state.key_error.as_ref().filter(|error| matches!(error, Error::Invalid(_)));
        let slow_error = state.maintenance_error.clone().or(lost_key.map(Error::to_string));
        let report = Report {
            unchanged_until,
            settings: state.settings.clone(),
            node: self.config.node,
            epoch,
            tip,
            summary: Summary::of(archiver.archive()),
            is_shipping: state.error.is_none() && !is_stalled,
            error: state.error.clone().or(activity.failure()).or(slow_error),
        };
        self.config.cluster.broadcast(serde_json::to_vec(&report).expect("plain data").into());
        state.report = Some(report);
    }

    fn retain_journals(&self, state: &mut State) {
        let Config { journals, retention, cluster, node, .. } = &self.config;
        if state.settings.destination.is_none() || !cluster.candidates().contains(node) {
            return retention.set(Holder::Backup, None);
        }
        let mut keep_after =
            state.report.as_ref().map(|report| report.tip.positions.clone()).unwrap_or_default();
        let mut is_over_budget = false;
        for (journal, affordable) in journals.positions_to_keep(cluster.journal_budget()) {
            let archived = keep_after.entry(journal).or_default();
            is_over_budget |= affordable > *archived && state.report.is_some();
            *archived = affordable.max(*archived);
        }
        if is_over_budget && !std::mem::replace(&mut state.is_over_budget, true) {
            tracing::error!("{}", status::OVER_BUDGET);
        }
        retention.set(Holder::Backup, Some(&keep_after));
    }

    /// Processes the backup progress report that another node has sent.
    pub fn receive(&self, body: &[u8]) {
        let Ok(report) = serde_json::from_slice::<Option<Report>>(body) else {
            return tracing::warn!("could not decode a backup report");
        };
        let mut state = self.state.lock();
        if self.config.is_witness {
            state.settings =
                report.as_ref().map(|report| report.settings.clone()).unwrap_or_default();
            state.report = None;
        }
        let Some(report) = report else { return };
        let known_epoch = state.report.as_ref().map_or(0, |known| known.epoch);
        if report.settings.destination != state.settings.destination || report.epoch < known_epoch {
            return;
        }
        if state
            .archiver
            .as_ref()
            .is_some_and(|own| own.epoch().is_ok_and(|epoch| epoch > report.epoch))
        {
            return;
        }
        state.resign();
        if report.is_shipping {
            state.election.saw_progress(monotonic());
        }
        state.report = Some(report);
    }

    pub fn status(&self) -> Status {
        let clock = &self.config.clock;
        let ahead = u64::try_from(clock.ahead_of_wall().as_nanos()).unwrap_or(0);
        let now = WallTime::from_nanos(clock.now().latest.minus_nanos(ahead).0);
        Status::of_node(&mut self.state.lock(), self.config.node, now)
    }

    /// A message for the node's status, while its key file or command does not give the archive's key.
    pub fn key_warning(&self) -> Option<String> {
        let cause = match self.state.lock().key_error.clone()? {
            Error::Unavailable(cause) => cause,
            error => error.to_string(),
        };
        Some(format!(
            "The archive's key cannot be read again ({cause}), so a restore may be impossible. Put the key back, or repair its command."
        ))
    }

    /// Checks the key within about a second.
    pub fn check_key_soon(&self) {
        self.state.lock().wants_key_check = true;
    }

    /// Asks the archiver to advance the latest restorable time now, for callers that poll that
    /// time. Without such a request, the archiver of an idle database advances it only at long
    /// intervals. Does not block.
    pub fn extend_window(&self) {
        let mut state = self.state.lock();
        let idle = state.report.as_ref().filter(|report| report.unchanged_until.is_some());
        let Some(after_tip) = idle.map(|report| report.tip.watermark.next()) else { return };
        // Ask the archiver to extend the archive, unless that was already requested since the
        // archive's end last advanced.
        if state.wanted < after_tip {
            state.wanted = after_tip;
            state.wants_edit = state.archiver.is_none();
            self.wake_worker.notify_one();
        }
    }

    /// Waits until local storage has applied every acknowledged commit, and returns its watermark.
    async fn reach_now(&self) -> Result<Timestamp> {
        let storage = &self.config.source.storage;
        let reached = timeout(TIMEOUT, storage.wait_for(self.config.clock.now().latest)).await;
        reached
            .map_err(|_| Error::NotReady("could not obtain a snapshot: no quorum".to_owned()))??;
        Ok(storage.watermark())
    }

    async fn commit(&self, writes: Vec<Write>) -> Result<()> {
        self.config.cluster.commit(writes).await.map_err(Error::NotReady)
    }

    /// Makes a dummy commit, which prompts the archiver to extend the archive. Waits for the commit
    /// only briefly and ignores its result, because archiving must continue even when a full disk
    /// prevents commits.
    async fn commit_heartbeat(&self) {
        let committing = runtime::spawn(self.config.cluster.commit(vec![settings::heartbeat()]));
        let _ = timeout(REPORT_INTERVAL, committing).await;
    }

    /// The archive's URL, and where this node gets its key.
    pub fn access(&self) -> Result<(Location, Option<KeySource>)> {
        let destination = self.destination()?;
        Ok((destination.location.clone(), destination.key_source(self.config.key.as_ref())?))
    }

    pub fn location(&self) -> Result<Location> {
        Ok(self.destination()?.location)
    }

    fn destination(&self) -> Result<Destination> {
        self.state.lock().settings.destination.clone().ok_or_else(settings::backup_is_off)
    }

    /// Opens the cluster's archive.
    pub async fn archive(&self) -> Result<Archive> {
        let settings = self.state.lock().settings.clone();
        self.open(&settings).await
    }

    async fn open(&self, settings: &Settings) -> Result<Archive> {
        let destination = settings.destination.clone().ok_or_else(settings::backup_is_off)?;
        let key =
            destination.key_source(self.config.key.as_ref())?.and_then(|source| match source {
                KeySource::File(_) => Some(Key::of(&source)),
                KeySource::Command { .. } => self.command_key.clone(),
            });
        let owner = self.config.cluster_id;
        let may_create = settings.may_create(self.config.node);
        let is_current = self.state.lock().settings.destination == settings.destination;
        let store = blocking(move || destination.location.connect()).await?;
        if is_current {
            self.state.lock().opened = Some(Arc::downgrade(&store));
        }
        let opened = blocking(move || match may_create {
            true => Archive::open_or_create(store, key, owner),
            false => Archive::open(store, key, Some(owner)),
        });
        opened.await.map_err(|error| match error {
            Error::NoArchive(url) => Error::Unavailable(format!(
                "node {} finds nothing at {url}; a directory must be mounted on every node that is to archive. If the \
                 archive is lost, start a new one with quorate cluster set --archive",
                self.config.node
            )),
            other => other,
        })
    }

    /// Changes the cluster-wide backup settings, after checking that the archive can be opened with
    /// the new settings.
    pub async fn configure(
        &self,
        change: &SettingsChange,
        if_unavailable: IfUnavailable,
    ) -> Result<()> {
        if !self.config.cluster.candidates().contains(&self.config.node) {
            return Err(Error::Invalid(
                "backup is configured through a node that serves SQL".to_owned(),
            ));
        }
        change.check_key_command(self.config.key.as_ref())?;
        self.reach_now().await?;
        let before = Settings::read(&self.config.source.storage)?;
        let mut change = change.clone();
        if before.destination.is_none() {
            // Backup is off, so there is no archive that needs a key yet. Put this node's
            // key option into the cluster's settings only if the requested `change` also sets an
            // archive location.
            let own = self.config.key.as_ref().map(key_setting);
            change.key_file = match change.location {
                Some(_) => change.key_file.or(own),
                None => change.key_file.filter(|given| Some(given) != own.as_ref()),
            };
        }
        let after = before.changed(&change, self.config.node)?;
        let is_new = after.destination.is_some() && after.destination != before.destination;
        let mut outage = None;
        if is_new {
            let silent = Err(Error::Unavailable("the store does not answer".to_owned()));
            match timeout(TIMEOUT, self.open(&after)).await.unwrap_or(silent) {
                Err(error @ Error::Unavailable(_)) if if_unavailable == IfUnavailable::Accept => {
                    outage = Some(error.to_string())
                }
                opened => drop(opened?),
            }
        }
        self.commit(after.writes_since(&before)).await?;
        self.tick();
        if is_new {
            let mut state = self.state.lock();
            state.error = outage;
            state.election.volunteer();
            self.wake_worker.notify_one();
        }
        Ok(())
    }

    /// Waits until all commits that have been acknowledged so far are archived, and returns a
    /// timestamp that covers them.
    pub async fn flush(&self) -> Result<Timestamp> {
        self.destination()?;
        let now = self.reach_now().await?;
        self.state.lock().wanted = now;
        self.wake_worker.notify_one();
        if self.state.lock().archiver.is_none() {
            // The archiver runs on another node. Make a dummy commit, because while the database is
            // idle the archiver extends the archive only at long intervals.
            self.commit_heartbeat().await;
        }
        let is_archived =
            || self.state.lock().report.as_ref().is_some_and(|report| report.tip.watermark >= now);
        if self.wait_until(TIMEOUT, is_archived).await {
            return Ok(now);
        }
        Err(Error::NotReady(format!("the archive has not caught up; backup is {}", self.status())))
    }

    /// Waits until all acknowledged commits are archived. Returns the timestamp up to which they
    /// are archived, and a digest of the live cluster's rows at that timestamp, for comparison with
    /// the backup.
    pub async fn digest(&self) -> Result<(Timestamp, Digest)> {
        if !self.config.cluster.candidates().contains(&self.config.node) {
            return Err(Error::Invalid(
                "a backup is compared through a node that serves SQL".to_owned(),
            ));
        }
        let (at, rows) = (self.flush().await?, self.config.source.rows.clone());
        Ok((at, blocking(move || Digest::of_storage(&*rows, at)).await?))
    }

    /// Called before a clean stop. If this node is the archiver, archives the last commits,
    /// provided that the store answers in time.
    pub async fn finish(&self) {
        let Some(archiver) = self.state.lock().archiver.clone() else { return };
        // Try to catch up with all acknowledged commits. A failure is ignored: without a quorum,
        // the commits that storage has already applied can still be archived.
        let _ = timeout(REPORT_INTERVAL, self.reach_now()).await;
        let ship_all = async {
            while worker::ship(self, &archiver).await? {}
            let stopping = archiver.clone();
            blocking(move || stopping.archive().protect_end()).await
        };
        if timeout(GRACE, ship_all).await != Ok(Ok(())) {
            tracing::warn!("the last commits are not archived yet; they remain in the journals");
        }
    }
}

#[cfg(test)]
mod golden_tests;
