//! Fault injection sites and coverage marks for simulation tests.
//!
//! Some events are legal at any time, but too rare to coincide in a test. Examples are a WAL batch
//! with a single request, a broken connection, and a rejected request to close a timestamp. At each
//! [`Site`] where one can happen, production code asks whether the fault [`fires`]. Production code
//! also reports each [`Mark`] (a rare code path) that it has [`reached`]. A simulator calls
//! [`install`], and uses its seed to decide which faults fire. Without debug assertions no fault is
//! injected, and the calls compile to nothing.

use protocol::journal::BoxFuture;

/// Whether this build can inject faults.
pub const ENABLED: bool = cfg!(debug_assertions);

/// A place in the code at which a fault can be injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Site {
    /// The WAL writes one request and leaves the others for the next batch.
    LogBatchOfOne,
    /// The WAL switches to the next segment although the current one has space.
    LogSegmentCut,
    /// Reserving space in the WAL fails as if the disk were full.
    LogNoSpace,
    /// A connection between nodes breaks before all of its queued frames are sent.
    LinkBreaks,
    /// An adjudicator rejects a request to close a timestamp, as if overloaded.
    CloseTimestampRejected,
    /// An adjudicator delays the outcome of a commit.
    OutcomeLate,
    /// An adjudicator discards the result of `Journal::lead` and calls it again.
    LeadRetried,
    /// The crossbar postpones a delivery to storage.
    DeliveryLate,
    /// Storage applies a delivery in several batches.
    DeliverySplit,
    /// Storage writes a checkpoint right after a step of a slot move, and then the power fails.
    CrashInMove,
    /// A message for a shard on the same node goes through its inbox, as if the shard were busy.
    ShardBusy,
}

impl Site {
    pub const ALL: [Site; 11] = [
        Site::LogBatchOfOne,
        Site::LogSegmentCut,
        Site::LogNoSpace,
        Site::LinkBreaks,
        Site::CloseTimestampRejected,
        Site::OutcomeLate,
        Site::LeadRetried,
        Site::DeliveryLate,
        Site::DeliverySplit,
        Site::CrashInMove,
        Site::ShardBusy,
    ];

    /// The site's name in a simulation's coverage report.
    pub fn name(self) -> &'static str {
        match self {
            Site::LogBatchOfOne => "buggify: log: a batch of one",
            Site::LogSegmentCut => "buggify: log: a segment ends early",
            Site::LogNoSpace => "buggify: log: no space",
            Site::LinkBreaks => "buggify: transport: a connection breaks",
            Site::CloseTimestampRejected => {
                "buggify: adjudicator: a request to close a timestamp is rejected"
            }
            Site::OutcomeLate => "buggify: adjudicator: an outcome is late",
            Site::LeadRetried => "buggify: adjudicator: asks twice to lead",
            Site::DeliveryLate => "buggify: crossbar: a delivery is late",
            Site::DeliverySplit => "buggify: storage: a delivery is split",
            Site::CrashInMove => "buggify: storage: power is lost after a step of a move",
            Site::ShardBusy => "buggify: adjudicator: a shard is too busy for a direct call",
        }
    }
}

/// A rare code path that a series of simulation runs must reach at least once, to show that it was
/// tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    LogSegmentStarted,
    LogSegmentRemoved,
    LogTailCut,
    LogFull,
    PeerSilent,
    LinkBroken,
    CommitWaits,
    CloseTimestampRejected,
    DeliveryInParts,
    VersionsCollected,
}

impl Mark {
    pub const ALL: [Mark; 10] = [
        Mark::LogSegmentStarted,
        Mark::LogSegmentRemoved,
        Mark::LogTailCut,
        Mark::LogFull,
        Mark::PeerSilent,
        Mark::LinkBroken,
        Mark::CommitWaits,
        Mark::CloseTimestampRejected,
        Mark::DeliveryInParts,
        Mark::VersionsCollected,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Mark::LogSegmentStarted => "log: a segment was started",
            Mark::LogSegmentRemoved => "log: a segment was removed",
            Mark::LogTailCut => "log: a torn tail was truncated",
            Mark::LogFull => "log: a reservation failed",
            Mark::PeerSilent => "transport: a peer fell silent",
            Mark::LinkBroken => "transport: a connection broke",
            Mark::CommitWaits => "adjudicator: a commit waited for the clock",
            Mark::CloseTimestampRejected => "crossbar: a request to close a timestamp was rejected",
            Mark::DeliveryInParts => "storage: a delivery was taken in parts",
            Mark::VersionsCollected => "storage: versions were collected",
        }
    }
}

/// Decides which faults are injected, and records which rare code paths were reached. It is called
/// often and from any thread, so it must be fast.
pub trait FaultInjector: Send + Sync {
    fn fires(&self, site: Site) -> bool;
    fn reached(&self, mark: Mark);
    /// How often each task yields before it starts.
    fn start_yields(&self) -> u32;
}

static INSTALLED: std::sync::OnceLock<Box<dyn FaultInjector>> = std::sync::OnceLock::new();

/// Installs the injector for the rest of the process. Returns false if one is already installed.
pub fn install(injector: Box<dyn FaultInjector>) -> bool {
    INSTALLED.set(injector).is_ok()
}

/// Whether to inject the fault on this call.
#[inline]
pub fn fires(site: Site) -> bool {
    ENABLED && INSTALLED.get().is_some_and(|injector| injector.fires(site))
}

/// Records that the code path was executed.
#[inline]
pub fn reached(mark: Mark) {
    if ENABLED && let Some(injector) = INSTALLED.get() {
        injector.reached(mark);
    }
}

#[inline]
pub(crate) fn start_yields() -> u32 {
    if ENABLED { INSTALLED.get().map_or(0, |it| it.start_yields()) } else { 0 }
}

/// Makes a new task yield as often as the injector asks, which changes the order of tasks.
pub(crate) fn delay_start<T: 'static>(task: BoxFuture<T>) -> BoxFuture<T> {
    let yields = start_yields();
    if yields == 0 {
        return task;
    }
    Box::pin(async move {
        for _ in 0..yields {
            crate::inline::yield_now().await;
        }
        task.await
    })
}
