//! Makes the commits of a load wait, in their order of arrival, for the [window](super::window).
//!
//! A peer confirms a mark by its answer to a probe. If that takes too long, its heartbeats do.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use membership::Member;
use parking_lot::Mutex;
use protocol::Timestamp;
use query_processor::Shortcut;
use query_processor::services::node::PACED_BYTES_MIN;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::window::Window;
use super::{LARGE_BYTES, SESSION_PACING_MAX, WAIT_MAX, probe};

/// A session runs a load once its counted commits in such a period add up to [`LARGE_BYTES`]. The
/// node's internal commits count as one session.
const LOAD_PERIOD: Duration = Duration::from_secs(10);
/// An admission lapses if its session has not submitted the commit within this time.
const SUBMIT_WITHIN: Duration = Duration::from_secs(2);
/// How often the first waiter looks at the heartbeats and the time.
const RECHECK: Duration = Duration::from_millis(50);

pub struct Pacer {
    member: Arc<Member>,
    window: Mutex<Window>,
    /// When the current period began, and the bytes of each session in it.
    sessions: Mutex<(Instant, HashMap<Option<i32>, usize>)>,
    /// The sessions that have been admitted and have not submitted yet. Locked before `window`.
    unsubmitted: Mutex<HashMap<i32, (Instant, Admitted)>>,
    /// Held by the first waiter.
    turn: tokio::sync::Mutex<()>,
    window_changed: Notify,
}

/// A commit that the window counts. Dropping it reports the outcome.
pub struct Admitted {
    pacer: Arc<Pacer>,
    bytes: u64,
    tau_commit: Option<Timestamp>,
}

impl Pacer {
    pub fn new(member: Arc<Member>) -> Arc<Pacer> {
        let (window, unsubmitted, turn, window_changed) = Default::default();
        let sessions = Mutex::new((Instant::now(), HashMap::new()));
        Arc::new(Pacer { member, window, sessions, unsubmitted, turn, window_changed })
    }

    fn counts(&self, bytes: usize) -> bool {
        bytes >= PACED_BYTES_MIN
            && Shortcut::LoadPacing.is_on()
            && self.member.membership().is_multi_node()
    }

    /// Adds `bytes` to those of `session` in the current period, and returns their sum.
    fn add_to_period(&self, session: Option<i32>, bytes: usize) -> usize {
        let mut sessions = self.sessions.lock();
        if sessions.0.elapsed() >= LOAD_PERIOD {
            *sessions = (Instant::now(), HashMap::new());
        }
        let total = sessions.1.entry(session).or_default();
        *total += bytes;
        *total
    }

    /// Notes that `session` submits a commit of this size, and returns whether it is part of a load.
    pub fn note_submitted(&self, session: Option<i32>, bytes: usize) -> bool {
        self.counts(bytes) && self.add_to_period(session, bytes) >= LARGE_BYTES.get()
    }

    /// Waits until `session` may submit a commit of this size. The window counts the commit from then on,
    /// or all waiting sessions would pass at once.
    pub async fn admit_session(self: Arc<Self>, session: i32, bytes: usize) {
        self.unsubmitted.lock().remove(&session);
        if self.counts(bytes) && self.add_to_period(Some(session), 0) + bytes >= LARGE_BYTES.get() {
            let admitted = self.clone().admit(bytes, SESSION_PACING_MAX).await;
            self.unsubmitted.lock().insert(session, (Instant::now(), admitted));
        }
    }

    /// Called when `session` submits a commit. One of a load that has no admission, such as a second attempt,
    /// gets it at once.
    pub fn take_admission(self: &Arc<Self>, session: i32, bytes: usize) -> Option<Admitted> {
        if !self.counts(bytes) {
            return None;
        }
        let is_load = self.note_submitted(Some(session), bytes);
        let earlier = self.unsubmitted.lock().remove(&session).map(|(_, admitted)| admitted);
        earlier.or_else(|| is_load.then(|| self.admit_at_once(bytes)))
    }

    fn admit_at_once(self: &Arc<Self>, bytes: usize) -> Admitted {
        let bytes = bytes as u64;
        self.window.lock().admit(bytes, Instant::now());
        Admitted { pacer: self.clone(), bytes, tau_commit: None }
    }

    /// Waits until the window is open, for at most `limit`.
    pub async fn admit(self: Arc<Self>, bytes: usize, limit: Duration) -> Admitted {
        let begun = Instant::now();
        let opening = async {
            let turn = self.turn.lock().await;
            while !self.is_open() {
                let _ = timeout(RECHECK, self.window_changed.notified()).await;
            }
            turn
        };
        let turn = timeout(limit, opening).await;
        let admitted = self.admit_at_once(bytes);
        drop(turn);
        metrics::histogram!("quorate_txn_flow_control_seconds").record(begun.elapsed());
        admitted
    }

    fn is_open(&self) -> bool {
        self.unsubmitted.lock().retain(|_, (since, _)| since.elapsed() < SUBMIT_WITHIN);
        let (membership, heartbeats) = (self.member.membership(), self.member.heartbeats());
        let mut peers = membership.nodes();
        peers.retain(|one| {
            one.node != membership.node_id()
                && one.state.is_established()
                && membership.is_reachable(one.node)
        });
        let round_trip = |node: u32| self.member.network().round_trip(node.into());
        let peers = peers.iter().map(|one| {
            let watermark = heartbeats.last_response(one.node).map(|it| it.watermark());
            (one.node, round_trip(one.node).unwrap_or_default(), watermark)
        });
        let peers: Vec<_> = peers.collect();
        let mut window = self.window.lock();
        let now = Instant::now();
        window.set_peers(peers.iter().map(|(node, round_trip, _)| (*node, *round_trip)));
        for (node, _, watermark) in peers {
            if let Some(watermark) = watermark {
                window.hear(node, watermark, now);
            }
        }
        window.is_open(now)
    }

    async fn await_confirmation(self: Arc<Self>, node: u32, tau: Timestamp) {
        // After `WAIT_MAX`, the peer answers whether or not it has reached `tau`.
        let begun = Instant::now();
        if probe(self.member.membership(), node, tau).await.is_ok() && begun.elapsed() < WAIT_MAX {
            self.window.lock().hear(node, tau, Instant::now());
            self.window_changed.notify_one();
        }
    }
}

impl Admitted {
    pub fn committed_at(mut self, tau_commit: Timestamp) {
        self.tau_commit = Some(tau_commit);
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let (pacer, mark_bytes) = (&self.pacer, LARGE_BYTES.get() as u64);
        let mut window = pacer.window.lock();
        let now = Instant::now();
        let mark = window.decide(self.bytes, self.tau_commit, mark_bytes, now);
        let peers = window.heard_peers(now);
        drop(window);
        pacer.window_changed.notify_one();
        let Some(tau) = mark else { return };
        for node in peers {
            runtime::spawn(pacer.clone().await_confirmation(node, tau));
        }
    }
}
