//! Clock synchronization between nodes: sends and answers probes, and calibrates the node's clock.
//!
//! The rules are in [`estimator`]. A node that has never had peers sends no probes and follows its
//! wall clock.

mod chrony;
mod estimator;
mod peer;
mod reference;
#[cfg(test)]
mod reference_tests;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use protocol::{JournalId, ServiceId, Timestamp};
use runtime::clock::{counter_nanos, machine_time};
use runtime::{Clock, SystemClock, kernel_clock_error};
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};
use transport::{Caller, Class, Network, Route, Service, Transport};

use self::chrony::NoBound;
use self::estimator::{CEILING_MARGIN, Estimator, Local};
pub use self::peer::Report;
use self::peer::{Bounds, SECOND, Source};
use self::reference::Duty;
pub use self::reference::{ClockId, ReferenceReport};
use crate::transfer::streams::regions;
use crate::{Membership, NodeError, NodeRecord, wire};

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval between rounds of clock probes while the estimate of cluster time is not yet stable
/// on this node or on a peer.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
/// How long a round of clock probes waits for answers. Answers that arrive later are used in the
/// next round.
const ROUND_TIMEOUT: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of clock probes sent to each peer per round. The first probe also wakes the peer's
/// runtime, so the second measures a shorter round trip. An idle node sends only the first.
const PROBES: usize = 2;
/// A node exits if its peers' clocks have shown for this long that its own clock is off by more
/// than `--max-clock-offset` allows.
const OUTVOTED_NANOS: i64 = SECOND * 3 / 4;
/// For this long after an election, the timestamp lead ignores the clocks' uncertainty. The commits
/// that have waited for the new leader would otherwise wait another round trip.
const RECENT_ELECTION_NANOS: i64 = 3 * SECOND;
/// An upper bound on how far a stored watermark can be ahead of cluster time.
const WATERMARK_MARGIN_NANOS: u64 = 60 * SECOND.unsigned_abs();
/// The node's status shows a warning if a wall clock differs from cluster time by more than this.
const WARNING_NANOS: i64 = SECOND / 10;
/// The node's status shows a warning if its clock bound is wider than this.
const WIDE_BOUND_NANOS: i64 = SECOND / 100;

/// A peer's answer to a clock probe.
type Answer = (Report, ReferenceReport);

/// Keeps this node's clock in agreement with the others'.
pub struct ClockSync {
    clock: Arc<SystemClock>,
    membership: Arc<Membership>,
    network: Network,
    journals: OnceLock<Arc<journal::Node>>,
    declared_error: Option<Duration>,
    /// The command port of this machine's chronyd.
    chronyd: Option<SocketAddr>,
    /// Its last answer.
    chrony_bound: Mutex<Option<Result<Duration, NoBound>>>,
    is_loopback: bool,
    may_be_reference: bool,
    /// Whether the cluster has several regions, and a node has a wide clock bound that no operator
    /// has declared.
    is_uncertain_between_regions: AtomicBool,
    /// The term of journal 0, and the hardware counter when this node first saw it.
    term: Mutex<(u64, i64)>,
    /// The estimator of cluster time. `None` while the cluster has only this node.
    estimator: Mutex<Option<Estimator>>,
    wake: Notify,
}

/// How a node's clock compares with this one's.
pub struct ClockStatus {
    /// How far the other node's wall clock is ahead of this machine's, in milliseconds.
    pub offset_ms: f64,
    pub warning: Option<String>,
}

/// Converts a duration to nanoseconds, capped at one day so that later arithmetic cannot overflow.
fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX).min(86_400 * SECOND)
}

/// The offset of the clock `time` from the hardware time counter. A measurement is too low if the
/// thread is preempted between reading the clock and the counter, so the largest of three
/// measurements is used.
fn offset_of(time: impl Fn() -> Timestamp) -> i64 {
    let read = || time().0.cast_signed() - counter_nanos();
    read().max(read()).max(read())
}

fn local() -> Local {
    // Cap the wall clock reading, so that even a wildly wrong time cannot overflow the clock report
    // that is sent to the peers.
    let wall = offset_of(|| machine_time().min(Timestamp(4_000_000_000 * SECOND.unsigned_abs())));
    Local { wall, counter: counter_nanos(), daemon_error: None }
}

impl ClockSync {
    /// Creates the clock synchronizer. `declared_error` is the value of `--max-clock-offset`,
    /// `chronyd` that of `--chrony-addr`, `is_loopback` lets the node share a hardware counter with
    /// its peers, `may_be_reference` lets it claim its clock, and `watermark` is the watermark of its storage.
    pub fn new(
        membership: Arc<Membership>,
        network: Network,
        declared_error: Option<Duration>,
        chronyd: Option<SocketAddr>,
        is_loopback: bool,
        may_be_reference: bool,
        watermark: Timestamp,
    ) -> Arc<ClockSync> {
        let sync = ClockSync {
            clock: Arc::new(SystemClock::new(0)),
            membership,
            network,
            journals: OnceLock::new(),
            declared_error,
            chronyd,
            chrony_bound: Mutex::new(None),
            is_loopback,
            may_be_reference,
            is_uncertain_between_regions: AtomicBool::new(false),
            term: Mutex::default(),
            estimator: Mutex::new(None),
            wake: Notify::new(),
        };
        if sync.membership.is_multi_node() {
            // Start the clock at a time before the stored watermark, not at the wall clock time.
            // The wall clock may be ahead, and cluster time can never move back once a timestamp
            // has been issued.
            let mut estimator =
                sync.new_estimator(offset_of(|| watermark.minus_nanos(WATERMARK_MARGIN_NANOS)));
            sync.clock.calibrate(estimator.update(local(), &[]));
            *sync.estimator.lock() = Some(estimator);
        }
        Arc::new(sync)
    }

    fn new_estimator(&self, offset: i64) -> Estimator {
        let (node, declared_error) = (self.membership.node_id(), self.declared_error.map(nanos));
        let mut estimator = Estimator::new(node, self.is_loopback, declared_error, offset);
        estimator.references.duty = self.duty();
        estimator
    }

    /// Only a cluster of several regions has a reference clock, which is that of journal 0's leader.
    fn duty(&self) -> Duty {
        let is_measured = !self.is_loopback && self.declared_error.is_none();
        if !is_measured || !regions::are_several(&self.membership) {
            return Duty::Pledge;
        }
        let leader = self.journal_status().and_then(|status| status.leader);
        let may_claim = self.may_be_reference && leader == Some(self.membership.node_id().into());
        if may_claim { Duty::Claim } else { Duty::Grant }
    }

    /// Whether commits should wait for the clocks' uncertainty, so that reads need not.
    pub fn should_commits_wait(&self) -> bool {
        self.is_uncertain_between_regions.load(Ordering::Relaxed) && !self.has_recent_election()
    }

    fn has_recent_election(&self) -> bool {
        let (term, now) = (self.journal_status().map_or(0, |status| status.term), counter_nanos());
        let mut known = self.term.lock();
        if known.0 != term {
            *known = (term, now);
        }
        now - known.1 < RECENT_ELECTION_NANOS
    }

    fn journal_status(&self) -> Option<journal::GroupStatus> {
        self.journals.get()?.status(JournalId(0)).ok()
    }

    pub fn clock(&self) -> Arc<SystemClock> {
        self.clock.clone()
    }

    pub fn connect(&self, journals: Arc<journal::Node>) {
        self.journals.get_or_init(|| journals);
    }

    /// The voters of journal 0. A majority of them must answer clock probes. No transaction can
    /// begin without a majority of these voters anyway, so this requirement costs no availability.
    fn voters(&self) -> Vec<u32> {
        let status = self.journal_status();
        let members =
            status.iter().flat_map(|status| &status.members).filter(|member| member.is_voter);
        let voters: Vec<u32> =
            members.filter_map(|member| u32::try_from(member.node).ok()).collect();
        if !voters.is_empty() {
            return voters;
        }
        self.membership
            .nodes()
            .into_iter()
            .filter(NodeRecord::may_vote)
            .map(|record| record.node)
            .collect()
    }

    /// Runs `act` on the estimator of cluster time. A single-node cluster has no estimator, so this
    /// method creates one when the node first contacts a peer.
    fn with_estimator<T>(&self, act: impl FnOnce(&mut Estimator) -> T) -> T {
        let mut estimator = self.estimator.lock();
        act(estimator.get_or_insert_with(|| {
            let offset = offset_of(|| self.clock.now().latest);
            let mut estimator = self.new_estimator(offset);
            estimator.set(offset);
            self.clock.calibrate(estimator.update(local(), &[self.membership.node_id()]));
            estimator
        }))
    }

    /// The error bound that a time daemon reports: the smaller of chronyd's own and the kernel's.
    async fn daemon_error(&self) -> Option<Duration> {
        let mut from_chrony = None;
        if let Some(chronyd) = self.chronyd {
            let bound = chrony::error_bound(chronyd).await;
            *self.chrony_bound.lock() = Some(bound);
            from_chrony = bound.ok();
        }
        // Ignore an error, because containers may forbid the system call that reads the kernel's
        // clock error.
        from_chrony.into_iter().chain(kernel_clock_error().ok().flatten()).min()
    }

    async fn update(&self) {
        let daemon_error = self.daemon_error().await.map(nanos);
        let (voters, duty) = (self.voters(), self.duty());
        // Note the term even while no leader asks for it.
        self.has_recent_election();
        self.with_estimator(|estimator| {
            estimator.references.duty = duty;
            // Read the clock before recalibrating it, for the side effect: a read records the
            // clock's current upper bound (`latest`), so that the new calibration cannot lower it.
            // Peers rely on the upper bound that this node has reported.
            self.clock.now();
            self.clock.calibrate(estimator.update(Local { daemon_error, ..local() }, &voters));
            let is_uncertain = duty != Duty::Pledge && estimator.has_wide_bounds();
            self.is_uncertain_between_regions.store(is_uncertain, Ordering::Relaxed);
        });
    }

    async fn probe(&self, node: u64, is_urgent: bool) -> Option<(Answer, Bounds)> {
        let route = Route { node, class: Class::Control, service: ServiceId::Clock };
        let claim = self.with_estimator(|estimator| estimator.references.claim(counter_nanos()));
        let request = wire::encode(&(is_urgent, claim));
        let low = counter_nanos();
        let body = self.network.request(route, request, PROBE_TIMEOUT).await.ok()?;
        let round_trip = Bounds { low, high: counter_nanos() };
        Some((wire::decode(&body).ok()?, round_trip))
    }

    async fn round(self: &Arc<Self>, timeout: Duration, is_idle: bool) {
        let is_urgent = !self.with_estimator(|estimator| estimator.is_settled());
        let count = if is_idle && !is_urgent { 1 } else { PROBES };
        let probes = self.membership.peers().into_iter().map(|node| {
            let (sync, (running, ended)) = (self.clone(), oneshot::channel::<()>());
            let probing = async move {
                let Ok(id) = u32::try_from(node) else { return };
                for _ in 0..count {
                    let Some((answer, round_trip)) = sync.probe(node, is_urgent).await else {
                        break;
                    };
                    sync.with_estimator(|estimator| estimator.record(id, answer, round_trip));
                }
                drop(running);
            };
            runtime::inline::start(&Handle::current(), Box::pin(probing));
            ended
        });
        // This timeout ends only the wait. Unfinished probes continue in the background.
        let _ = tokio::time::timeout(timeout, join_all(probes)).await;
        runtime::inline::hand_off().await;
        self.update().await;
    }

    fn check_declared_error(&self, own_votes: usize) -> Result<(), NodeError> {
        let Some(others) =
            self.with_estimator(|estimator| estimator.outvoted_by(local(), own_votes))
        else {
            return Ok(());
        };
        let others = others
            .iter()
            .map(|(node, offset)| format!("node {node}: {:+.1} s", *offset as f64 / 1e9));
        let message = format!(
            "this machine's clock is far from those of other nodes ({}); correct it, or start the node without \
             --max-clock-offset",
            others.collect::<Vec<_>>().join(", ")
        );
        Err(NodeError::Clock(message))
    }

    /// Runs the first round of clock probes, before the journals open. Fails if the clocks of the
    /// running nodes show that this node's clock is off by more than `--max-clock-offset` allows.
    pub async fn begin(self: &Arc<Self>) -> Result<(), NodeError> {
        if !self.membership.is_multi_node() {
            return Ok(());
        }
        self.round(FIRST_ROUND_TIMEOUT, false).await;
        self.check_declared_error(0)
    }

    /// Probes the peers' clocks periodically, and sleeps while the node has no peers. Returns only
    /// if the peers' clocks show that this node's clock is off by more than `--max-clock-offset`
    /// allows. As an inline task, it shares its writes with the other messages of a tick.
    /// The node counts as idle while `watermark` stands still.
    pub async fn run(self: Arc<Self>, watermark: impl Fn() -> Timestamp) -> NodeError {
        // The wait cannot fail, because `membership` owns the channel's sender.
        let _ = self.membership.subscribe().wait_for(|_| self.membership.is_multi_node()).await;
        let (mut outvoted_since, mut last_watermark) = (None, None);
        loop {
            let current = watermark();
            self.round(ROUND_TIMEOUT, last_watermark.replace(current) == Some(current)).await;
            let now = counter_nanos();
            match self.check_declared_error(1) {
                Ok(()) => outvoted_since = None,
                Err(error) if now - *outvoted_since.get_or_insert(now) > OUTVOTED_NANOS => {
                    return error;
                }
                Err(_) => {}
            }
            tokio::time::sleep(SHORT_INTERVAL).await;
            if self.with_estimator(|estimator| estimator.is_settled()) {
                tokio::select! {
                    biased;
                    () = self.wake.notified() => {}
                    () = runtime::ticks::next(INTERVAL) => {}
                }
            }
        }
    }

    /// Called at startup with `floor`, the highest timestamp in the journals. If this node's clock
    /// is far behind `floor`, as it is after the wall clock was set back, advances the clock to
    /// `floor`. A small difference is ignored, because a journal's ceiling can be ahead of a
    /// correct clock.
    pub async fn resume_from(&self, floor: Timestamp) {
        if !self.membership.is_multi_node() {
            if floor > self.clock.now().latest.plus_nanos(CEILING_MARGIN.unsigned_abs()) {
                tracing::warn!(
                    "the clock was set back; timestamps continue from the last one stored"
                );
                self.clock.advance_to(floor);
            }
            return;
        }
        self.wait_until(Timestamp::ZERO).await;
        self.with_estimator(|estimator| {
            estimator.observe_floor(floor.0.cast_signed(), counter_nanos())
        });
        self.update().await;
        self.wake.notify_one();
    }

    /// Waits until the clock is synchronized and new snapshots include `time`. Returns at once on a
    /// single node.
    pub async fn wait_until(&self, time: Timestamp) {
        while self.membership.is_multi_node()
            && !(self.clock.is_synchronized() && self.clock.now().latest >= time)
        {
            tokio::time::sleep(SHORT_INTERVAL / 10).await;
        }
    }

    /// Cluster time and its error bound, for heartbeats.
    pub fn time_and_error(&self) -> (Timestamp, Duration) {
        let local = local();
        let report = self.estimator.lock().as_ref().map(|estimator| estimator.report(local));
        let Some(report) = report.filter(|report| report.source != Source::Unset) else {
            return (machine_time(), self.declared_error.unwrap_or_default());
        };
        let time = u64::try_from(local.counter + report.bounds.middle()).unwrap_or(0);
        let declared = self.declared_error.filter(|_| report.source == Source::Wall);
        (
            Timestamp(time),
            declared.unwrap_or(Duration::from_nanos(report.bounds.radius().unsigned_abs())),
        )
    }

    /// How the clock of `node` compares with this node's clock. `None` if that node has not
    /// answered a probe recently.
    pub fn status(&self, node: u32) -> Option<ClockStatus> {
        let (local, estimator) = (local(), self.estimator.lock());
        let Some(estimator) = estimator.as_ref() else {
            let warning = wall_warning(node, -nanos(self.clock.ahead_of_wall()));
            return Some(ClockStatus { offset_ms: 0.0, warning });
        };
        let own = estimator.report(local);
        let (report, wall) = match node == self.membership.node_id() {
            true => (own, Bounds::exact(own.wall)),
            false => estimator
                .peer(node)
                .map(|peer| (peer.report, peer.translate(peer.report.wall, local.counter)))?,
        };
        let offset_ms = (wall.middle() - own.wall) as f64 / 1e6;
        let errors = report.bounds.radius() + own.bounds.radius() + SECOND / 1_000;
        let is_explained =
            own.source != Source::Wall || wall.widened(errors).contains(Bounds::exact(own.wall));
        let is_own = node == self.membership.node_id();
        let is_wide = is_own && estimator.is_settled() && own.bounds.radius() > WIDE_BOUND_NANOS;
        let warning = match report.source {
            Source::Unset => None,
            Source::Measured => wall_warning(node, report.wall - report.clock),
            Source::Wall => (!is_explained).then(|| {
                format!("The clock of node {node} is {offset_ms:+.1} ms from this one's, beyond their bounds: reads may be stale.")
            }),
        };
        let warning = warning.or_else(|| {
            let chrony_bound = *self.chrony_bound.lock();
            is_wide.then(|| bound_warning(own.bounds.radius(), self.declared_error, chrony_bound))
        });
        Some(ClockStatus { offset_ms, warning })
    }
}

/// Says what a clock bound of `radius` costs, and how to narrow it.
fn bound_warning(
    radius: i64,
    declared_error: Option<Duration>,
    chrony_bound: Option<Result<Duration, NoBound>>,
) -> String {
    let advice = match (declared_error, chrony_bound) {
        (Some(_), _) => {
            "Lower --max-clock-offset, or run chrony and use --chrony-addr instead.".to_owned()
        }
        (None, None) => {
            "Run chrony on every machine, and start the nodes with --chrony-addr 127.0.0.1:323."
                .to_owned()
        }
        (None, Some(Err(reason))) => {
            format!("The chronyd at --chrony-addr {}: see chronyc tracking.", reason.describe())
        }
        (None, Some(Ok(bound))) => {
            let millis = bound.as_secs_f64() * 1e3;
            format!(
                "chronyd reports ±{millis:.1} ms: give it closer time sources, and check that all machines agree."
            )
        }
    };
    let millis = radius as f64 / 1e6;
    format!(
        "The clock bound of this node is ±{millis:.0} ms, so a read of rows that have just changed can wait {:.0} ms, \
         and a commit takes at least as long. {advice}",
        2.0 * millis
    )
}

fn wall_warning(node: u32, offset: i64) -> Option<String> {
    (offset.abs() > WARNING_NANOS).then(|| {
        let seconds = offset as f64 / 1e9;
        format!("The wall clock of node {node} is {seconds:+.1} s from cluster time. Transactions are not affected.")
    })
}

impl Service for ClockSync {
    fn is_inline(&self) -> bool {
        true
    }

    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let answer = wire::decode::<(bool, Option<ClockId>)>(&body).map(|(is_urgent, claim)| {
            if is_urgent {
                self.wake.notify_one();
            }
            let answer: Answer = self.with_estimator(|estimator| {
                let local = local();
                (estimator.report(local), estimator.references.answer(claim, local.counter))
            });
            wire::encode(&answer)
        });
        Box::pin(std::future::ready(answer))
    }
}

pub(crate) fn is_loopback(advertised: &str) -> bool {
    let host = advertised.rsplit_once(':').map_or(advertised, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
