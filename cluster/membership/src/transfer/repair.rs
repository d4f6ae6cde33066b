//! Repairs this node's bad blocks with rows from other nodes. [`storage::repair`] gives the rules.
//!
//! | a lost range | what the node does |
//! | --- | --- |
//! | is fetched | goes on |
//! | has no intact copy on a reachable node | keeps its files, keeps the writes to the range aside, reports it as missing, and tries again |
//! | cannot be restored by itself | marks its storage as corrupt, and so [copies all its rows](crate::transfer::resync) |

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use protocol::ServiceId;
use protocol::paging::RemoteReadError;
use protocol::storage::{ReadError, ReadStorage};
use runtime::Clock;
use storage::engine::KeyRange;
use storage::repair::{Fetch, FetchError, RangePart, RangeRequest, Repair};
use storage::scattered::Replicas;
use storage::{EngineError, Storage};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use transport::{Caller, Class, Route, Service};

use crate::member::Context;
use crate::member::platform::blocking;
use crate::requests::remote_reads::RemoteReplicas;
use crate::{Membership, Platform, Role, wire};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a repair waits for a watermark, which a bad block may have stopped.
const WATERMARK_TIMEOUT: Duration = Duration::from_secs(1);
/// For this long after a failure, a donor is asked last.
const FAILURE_PENALTY: Duration = Duration::from_secs(10);
/// The pause after a failed attempt doubles between these limits.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The pause also lasts this many times as long as the attempt has searched the files.
const PAUSE_PER_SEARCH: u32 = 10;
const CONCURRENT_RANGES: usize = 4;
/// The node gives up after this many attempts in a row that met further bad blocks.
const SETBACKS_MAX: u32 = 12;
/// Lost ranges are reported as missing after this time without progress.
const MISSING_AFTER: Duration = Duration::from_secs(10);
/// Commits wait this long for a donor. Then their writes are kept aside.
const COMMITS_WAIT: Duration = Duration::from_secs(2);
/// The longest wait of [`RepairState::attempt`].
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

/// The key ranges that could not be repaired so far.
#[derive(Clone, Debug)]
pub struct Missing {
    pub ranges: Vec<KeyRange>,
    pub reason: String,
}

pub(crate) struct RepairState {
    found_damage: Notify,
    role: Role,
    pub missing: Mutex<Option<Missing>>,
    /// Whether the running node is copying all its rows. It then needs the entries that follow the copy.
    pub is_copying: AtomicBool,
    /// How many attempts were requested, and how many of those have ended.
    requested: AtomicU64,
    answered: watch::Sender<u64>,
}

impl RepairState {
    /// Must be called before storage applies its first commit.
    pub fn listen(storage: &Storage, membership: &Arc<Membership>, role: Role) -> Arc<RepairState> {
        let (found_damage, missing, is_copying, requested, answered) = Default::default();
        let state =
            Arc::new(RepairState { found_damage, role, missing, is_copying, requested, answered });
        if let Some(repair) = Repair::of(storage) {
            let (state, membership) = (state.clone(), Arc::downgrade(membership));
            repair.listen(Box::new(move || {
                state.found_damage.notify_one();
                membership.upgrade().is_some_and(|membership| state.has_donors(&membership))
            }));
        }
        state
    }

    /// Returns when all known damage is repaired, or else set aside and reported as missing.
    pub async fn attempt(&self) {
        let request = self.requested.fetch_add(1, Ordering::Relaxed) + 1;
        self.found_damage.notify_one();
        let mut answered = self.answered.subscribe();
        let _ = timeout(ATTEMPT_TIMEOUT, answered.wait_for(|last| *last >= request)).await;
    }

    fn is_awaited(&self) -> bool {
        self.requested.load(Ordering::Relaxed) > *self.answered.borrow()
    }

    /// A witness stores so little that it is copied whole.
    fn has_donors(&self, membership: &Membership) -> bool {
        self.role != Role::Witness && membership.is_multi_node()
    }
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

pub(crate) struct Repairer {
    pub storage: Arc<Storage>,
    pub membership: Arc<Membership>,
    pub platform: Arc<dyn Platform>,
    pub state: Arc<RepairState>,
    pub replicas: RemoteReplicas,
}

impl Repairer {
    pub fn new(context: &Context) -> Repairer {
        Repairer {
            storage: context.storage.clone(),
            membership: context.membership.clone(),
            platform: context.platform.clone(),
            state: context.repair.clone(),
            replicas: RemoteReplicas::new(context.membership.clone(), context.heartbeats.clone()),
        }
    }

    /// Runs until the process ends.
    pub async fn run(self, clock: Arc<dyn Clock>) {
        let Some(repair) = Repair::of(&self.storage) else { return };
        loop {
            let requested = self.state.requested.load(Ordering::Relaxed);
            self.repair_all(&repair, &*clock).await;
            *self.state.missing.lock() = None;
            self.state.answered.send_modify(|last| *last = requested.max(*last));
            if !repair.has_holes() {
                self.state.found_damage.notified().await;
                continue;
            }
            // Only vacant holes are left, which end when the horizon has passed them.
            if timeout(PAUSE_MAX, self.state.found_damage.notified()).await.is_err()
                && let Err(error) = self.on_disk(|repair| repair.lost_ranges()).await
            {
                tracing::warn!(%error, "could not finish the repair of a bad block");
            }
        }
    }

    /// One attempt on a node whose journals do not run. Returns whether it has had bad blocks, and has
    /// repaired all of them durably.
    pub async fn repair_once(&self) -> bool {
        let is_damaged = || Repair::of(&self.storage).is_some_and(|it| it.damage().is_some());
        if !is_damaged() {
            return false;
        }
        for _ in 0..SETBACKS_MAX {
            let restored = match self.on_disk(|repair| repair.lost_ranges()).await {
                Ok(_) if !is_damaged() => return true,
                Ok(ranges) => self.restore_all(ranges).await,
                Err(EngineError::BadBlock { .. }) => continue,
                Err(error) => Err(error.into()),
            };
            if let Err(reason) = restored {
                tracing::warn!(%reason, "could not repair a bad block");
                break;
            }
        }
        false
    }

    async fn repair_all(&self, repair: &Repair<'_>, clock: &dyn Clock) {
        let Repairer { state, membership, storage, .. } = self;
        let (mut pause, mut setbacks, mut progressed_at) = (PAUSE_MIN, 0, Instant::now());
        while repair.damage().is_some() {
            let (begun, requested) = (Instant::now(), state.requested.load(Ordering::Relaxed));
            let is_awaited = requested > *state.answered.borrow();
            let lost = self.on_disk(|repair| repair.lost_ranges()).await;
            let searched = begun.elapsed();
            if lost.as_ref().is_ok_and(|ranges| !ranges.is_empty()) && !repair.is_apply_blocked() {
                // The watermark of an idle node may be below the donors' horizons.
                let _ = timeout(WATERMARK_TIMEOUT, storage.wait_for(clock.now().earliest)).await;
            }
            let (ranges, restored) = match lost {
                Ok(ranges) => (ranges.clone(), self.restore_all(ranges).await),
                Err(error) => (Vec::new(), Err(error.into())),
            };
            let failure = match restored {
                Ok(()) => {
                    (pause, setbacks, progressed_at) = (PAUSE_MIN, 0, Instant::now());
                    state.missing.lock().take_if(|_| ranges.is_empty());
                    sleep(PAUSE_MIN).await;
                    continue;
                }
                Err(failure) => failure,
            };
            let is_final = match &failure {
                Failure::Fetch(FetchError::NoDonor(_)) => !state.has_donors(membership),
                // The node catches up once it keeps its writes aside.
                Failure::Fetch(FetchError::TooOld) => false,
                Failure::Engine(EngineError::Full { .. } | EngineError::Unavailable(_)) => false,
                Failure::Engine(EngineError::BadBlock { .. } | EngineError::Fatal(_)) => {
                    setbacks += 1;
                    setbacks >= SETBACKS_MAX
                }
                Failure::Fetch(FetchError::TooLarge)
                | Failure::Engine(EngineError::Corrupt(_) | EngineError::Locked) => true,
            };
            let is_missing = is_final || is_awaited || progressed_at.elapsed() >= MISSING_AFTER;
            if (is_missing || repair.is_apply_blocked() && progressed_at.elapsed() >= COMMITS_WAIT)
                && let Err(error) = self.on_disk(|repair| repair.set_aside()).await
            {
                tracing::warn!(%error, "could not set a bad block aside");
            }
            if is_missing {
                // The holes leave out the keys that nobody needs.
                let holes = Vec::from_iter(repair.unreadable().into_iter().map(|(hole, _)| hole));
                let ranges = if holes.is_empty() { ranges } else { holes };
                let (reason, count) = (failure.to_string(), ranges.len());
                if state
                    .missing
                    .lock()
                    .replace(Missing { ranges, reason: reason.clone() })
                    .is_none()
                {
                    tracing::error!(reason, ranges = count, "could not repair a bad block");
                }
                if is_final {
                    repair.give_up(&reason);
                }
                if is_final && matches!(failure, Failure::Engine(_)) {
                    repair.end_waiting();
                }
            }
            state.answered.send_replace(requested);
            let resume_at = Instant::now() + pause.max(searched * PAUSE_PER_SEARCH);
            sleep(PAUSE_MIN.max(searched)).await;
            while Instant::now() < resume_at && !repair.is_apply_blocked() && !state.is_awaited() {
                sleep(PAUSE_MIN).await;
            }
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(Repair<'_>) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, EngineError> {
        let storage = self.storage.clone();
        let work = move || work(Repair::of(&storage).expect("only such a storage reports damage"));
        blocking(&*self.platform, work).await.map_err(EngineError::Fatal)?
    }

    /// Fails only if no range was restored.
    async fn restore_all(&self, ranges: Vec<KeyRange>) -> Result<(), Failure> {
        let restores = futures::stream::iter(ranges).map(|range| self.restore(range));
        let results: Vec<_> = restores.buffered(CONCURRENT_RANGES).collect().await;
        match results.iter().any(Result::is_ok) {
            true => Ok(()),
            false => results.into_iter().collect(),
        }
    }

    async fn restore(&self, range: KeyRange) -> Result<(), Failure> {
        let (mut fetch, _pin) = self.on_disk(|repair| repair.fetch(range)).await?;
        self.complete(&mut fetch).await?;
        let is_restored = self.on_disk(|repair| repair.restore(fetch)).await?;
        metrics::counter!("quorate_storage_repaired_ranges_total").increment(is_restored.into());
        Ok(())
    }

    /// Asks the other nodes until `fetch` has its whole range.
    pub async fn complete(&self, fetch: &mut Fetch) -> Result<(), FetchError> {
        let Repairer { membership, state, .. } = self;
        let holders = || match state.has_donors(membership) {
            true => self.replicas.holders(membership.node_id().into()),
            false => Vec::new(),
        };
        while let Some((node, request)) = fetch.next_request(&holders())? {
            let answer = self.ask(node, &request).await;
            fetch.receive(node, answer.inspect_err(|_| self.replicas.avoid(node, FAILURE_PENALTY)));
        }
        Ok(())
    }

    async fn ask(&self, node: u32, request: &RangeRequest) -> Result<RangePart, ReadError> {
        let route = Route { node: node.into(), class: Class::Reads, service: ServiceId::Repair };
        let decode = |body: &[u8]| Ok((decode_part(body)?, body.len()));
        let answer = self.membership.call_with(route, request, REQUEST_TIMEOUT, decode).await;
        let (part, bytes) = answer.map_err(ReadError::Unreachable)?;
        metrics::counter!("quorate_storage_repair_received_bytes_total").increment(bytes as u64);
        part
    }
}

/// The table horizons follow the part, if there are any.
fn encode_part(part: Result<RangePart, ReadError>) -> Bytes {
    let part = part.map_err(RemoteReadError::from);
    match part.as_ref().map(|part| &part.table_horizons) {
        Ok(horizons) if !horizons.is_empty() => wire::encode(&(&part, horizons)),
        Ok(_) | Err(_) => wire::encode(&part),
    }
}

fn decode_part(body: &[u8]) -> Result<Result<RangePart, ReadError>, String> {
    let (mut part, mut trailing) = wire::decode_prefix::<Result<RangePart, RemoteReadError>>(body)?;
    if let Ok(part) = &mut part {
        part.table_horizons = wire::take_optional(&mut trailing)?;
    }
    Ok(part.map_err(ReadError::from))
}

/// The donor's side. It keeps no state between requests.
pub(crate) struct RepairService(pub Arc<Storage>, pub Arc<dyn Platform>);

impl Service for RepairService {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let (storage, platform) = (self.0.clone(), self.1.clone());
        Box::pin(async move {
            let request: RangeRequest = wire::decode(&body)?;
            // If the wait fails, the answer says that this node is behind.
            let _ = timeout(WATERMARK_TIMEOUT, storage.wait_for(request.tau)).await;
            let read = move || encode_part(request.answer(&storage));
            blocking(&*platform, read).await
        })
    }
}
