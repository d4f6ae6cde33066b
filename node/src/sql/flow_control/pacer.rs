//! Makes the commits of a load wait, in their order of arrival, for the [window](super::window).
//!
//! A peer confirms a mark by its answer to a probe. If that takes too long, its heartbeats do.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use membership::Member;
use membership::table::record::NodeState;
use parking_lot::Mutex;
use protocol::Timestamp;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::window::Window;
use super::{LARGE_BYTES, WAIT_MAX, probe};

/// A smaller commit is never counted or delayed.
const COUNTED_BYTES: usize = 16 << 10;
/// A session runs a load once its counted commits in such a period add up to [`LARGE_BYTES`]. The
/// node's internal commits count as one session.
const LOAD_PERIOD: Duration = Duration::from_secs(10);
/// How often the first waiter looks at the heartbeats and the time.
const RECHECK: Duration = Duration::from_millis(50);

pub struct Pacer {
    member: Arc<Member>,
    window: Mutex<Window>,
    /// When the current period began, and the bytes of each session in it.
    sessions: Mutex<(Instant, HashMap<Option<i32>, usize>)>,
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
        let (window, turn, window_changed) = Default::default();
        let sessions = Mutex::new((Instant::now(), HashMap::new()));
        Arc::new(Pacer { member, window, sessions, turn, window_changed })
    }

    /// Notes that `session` submits a commit of this size, and returns whether it is part of a load.
    pub fn is_load(&self, session: Option<i32>, bytes: usize) -> bool {
        if bytes < COUNTED_BYTES || !self.member.membership().is_multi_node() {
            return false;
        }
        let mut sessions = self.sessions.lock();
        if sessions.0.elapsed() >= LOAD_PERIOD {
            *sessions = (Instant::now(), HashMap::new());
        }
        let total = sessions.1.entry(session).or_default();
        *total += bytes;
        *total >= LARGE_BYTES.get()
    }

    /// Waits until the window is open, for at most `limit`.
    pub async fn admit(self: Arc<Self>, bytes: usize, limit: Duration) -> Admitted {
        let (begun, bytes) = (Instant::now(), bytes as u64);
        let opening = async {
            let turn = self.turn.lock().await;
            while !self.is_open() {
                let _ = timeout(RECHECK, self.window_changed.notified()).await;
            }
            turn
        };
        let turn = timeout(limit, opening).await;
        self.window.lock().admit(bytes, Instant::now());
        drop(turn);
        metrics::histogram!("quorate_txn_flow_control_seconds").record(begun.elapsed());
        Admitted { pacer: self, bytes, tau_commit: None }
    }

    fn is_open(&self) -> bool {
        let (membership, heartbeats) = (self.member.membership(), self.member.heartbeats());
        let mut peers = membership.nodes();
        peers.retain(|one| {
            one.node != membership.node_id()
                && matches!(one.state, NodeState::Member | NodeState::Drained)
                && membership.is_reachable(one.node)
        });
        let round_trip = |node: u32| self.member.network().round_trip(node.into());
        let peers = peers.iter().map(|one| {
            let watermark = heartbeats.last_response(one.node).and_then(|it| it.watermark());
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
