//! Limits the bytes by which this node's loads run ahead of each peer. A state machine without I/O.
//!
//! The committed bytes are counted, and a *mark* notes their total at a timestamp. A peer *confirms* a
//! mark by reaching that timestamp. The next commit is admitted if one of these holds for every peer:
//!
//! | condition | purpose |
//! | --- | --- |
//! | the unconfirmed bytes are within its *window*: what it has confirmed lately, plus a margin | keeps its lag short at any bandwidth and distance |
//! | it has *credit*, which is half of what it confirms beyond the window | a peer with a long backlog catches up, and the load still moves |
//! | it is silent, or has confirmed nothing for [`STALLED_AFTER`] | a dead or stuck peer stops nobody |
//!
//! The margin is wide while the peer confirms each mark in about a round trip, so a load on a fast link
//! starts at full speed.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use protocol::Timestamp;
use tokio::time::Instant;

const WIDE_MARGIN: u64 = 8 << 20;
const NARROW_MARGIN: u64 = 512 << 10;
/// A mark is overdue after a round trip and this time.
const OVERDUE_AFTER: Duration = Duration::from_millis(100);
/// The window has the bytes that were confirmed in this time plus three round trips, which a commit and
/// its confirmation may take.
const RECENT: Duration = Duration::from_millis(500);
const SILENT_AFTER: Duration = Duration::from_secs(2);
const STALLED_AFTER: Duration = Duration::from_secs(10);
/// At this number, every other mark is dropped.
const MARKS_MAX: usize = 16 << 10;

#[derive(Clone, Copy)]
struct Mark {
    tau: Timestamp,
    total: u64,
    at: Instant,
}

#[derive(Default)]
struct Peer {
    round_trip: Duration,
    heard_at: Option<Instant>,
    /// The total of the last mark that it has confirmed, and when.
    confirmed: u64,
    confirmed_at: Option<Instant>,
    /// The bytes of each recent confirmation, oldest first.
    recent: VecDeque<(Instant, u64)>,
    credit: i64,
}

#[derive(Default)]
pub struct Window {
    /// The bytes that are admitted, and not decided yet.
    undecided: u64,
    committed: u64,
    last_commit: Timestamp,
    /// The total of the newest mark, even if that has been dropped.
    marked: u64,
    /// The marks that some peer has not confirmed, oldest first.
    marks: VecDeque<Mark>,
    peers: BTreeMap<u32, Peer>,
}

impl Window {
    /// Sets the peers, each with its round trip.
    pub fn set_peers(&mut self, peers: impl IntoIterator<Item = (u32, Duration)>) {
        let mut before = std::mem::take(&mut self.peers);
        for (node, round_trip) in peers {
            let new = || Peer { confirmed: self.marked, ..Peer::default() };
            let peer = before.remove(&node).unwrap_or_else(new);
            self.peers.insert(node, Peer { round_trip, ..peer });
        }
    }

    /// Records a sign of life from `node`, which has reached `watermark`.
    pub fn hear(&mut self, node: u32, watermark: Timestamp, now: Instant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.heard_at = Some(now);
        let reached = self.marks.partition_point(|mark| mark.tau <= watermark).checked_sub(1);
        let total = reached.map_or(0, |last| self.marks[last].total);
        if total > peer.confirmed {
            let bytes = total - std::mem::replace(&mut peer.confirmed, total);
            peer.confirmed_at = Some(now);
            peer.recent.push_back((now, bytes));
            peer.credit = peer.credit.min(WIDE_MARGIN.cast_signed()) + (bytes / 2).cast_signed();
        }
        let outdated = |at: Instant| now - at > RECENT + 3 * peer.round_trip;
        let count = peer.recent.partition_point(|(at, _)| outdated(*at));
        peer.recent.drain(..count);
    }

    /// The peers whose confirmations are worth asking for.
    pub fn heard_peers(&self, now: Instant) -> Vec<u32> {
        let heard = self.peers.iter().filter(|(_, peer)| !peer.is_silent(now));
        heard.map(|(node, _)| *node).collect()
    }

    /// Whether the next commit may be admitted.
    pub fn is_open(&self, now: Instant) -> bool {
        self.peers.values().all(|peer| peer.credit > 0 || !self.is_too_far_ahead_of(peer, now))
    }

    fn is_too_far_ahead_of(&self, peer: &Peer, now: Instant) -> bool {
        let next = self.marks.get(self.marks.partition_point(|mark| mark.total <= peer.confirmed));
        let owed_since = next.map_or(now, |mark| mark.at);
        let progressed_at = peer.confirmed_at.map_or(owed_since, |at| at.max(owed_since));
        if peer.is_silent(now) || now - progressed_at >= STALLED_AFTER {
            return false;
        }
        let is_overdue = now - owed_since > peer.round_trip + OVERDUE_AFTER;
        let margin = if is_overdue { NARROW_MARGIN } else { WIDE_MARGIN };
        let recent: u64 = peer.recent.iter().map(|(_, bytes)| bytes).sum();
        self.undecided + self.committed - peer.confirmed >= recent + margin
    }

    /// Counts a commit that is being submitted. [`Window::decide`] must follow.
    pub fn admit(&mut self, bytes: u64, now: Instant) {
        let beyond = self.peers.values().map(|peer| self.is_too_far_ahead_of(peer, now));
        let beyond: Vec<bool> = beyond.collect();
        for (peer, is_beyond) in self.peers.values_mut().zip(beyond) {
            // A commit whose wait has timed out leaves no debt beyond its own size.
            peer.credit = if is_beyond { peer.credit.max(0) - bytes.cast_signed() } else { 0 };
        }
        self.undecided += bytes;
    }

    /// Records the outcome of an admitted commit: its timestamp, if it has committed. Returns the
    /// timestamp of a new mark, once `mark_bytes` have been committed since the last.
    pub fn decide(
        &mut self,
        bytes: u64,
        tau: Option<Timestamp>,
        mark_bytes: u64,
        now: Instant,
    ) -> Option<Timestamp> {
        self.undecided -= bytes;
        self.last_commit = self.last_commit.max(tau?);
        self.committed += bytes;
        if self.committed - self.marked < mark_bytes {
            return None;
        }
        let least = self.peers.values().map(|peer| peer.confirmed).min().unwrap_or(u64::MAX);
        self.marks.drain(..self.marks.partition_point(|mark| mark.total <= least));
        if self.marks.len() >= MARKS_MAX {
            self.marks = self.marks.iter().copied().step_by(2).collect();
        }
        self.marked = self.committed;
        self.marks.push_back(Mark { tau: self.last_commit, total: self.marked, at: now });
        Some(self.last_commit)
    }
}

impl Peer {
    fn is_silent(&self, now: Instant) -> bool {
        self.heard_at.is_none_or(|at| now - at >= SILENT_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP_MS: u64 = 10;
    const COMMIT_BYTES: u64 = 400_000;
    const ROUND_TRIP_MS: u64 = 200;

    /// Sessions that load through a fast majority, and one further peer behind a link.
    struct Load {
        window: Window,
        start: Instant,
        ms: u64,
        sessions: usize,
        /// When each undecided commit is decided.
        undecided: VecDeque<u64>,
        /// The time and the unsent bytes of each commit that waits for the link.
        queue: VecDeque<(u64, u64)>,
        /// When the confirmation of each commit arrives.
        confirmations: VecDeque<(u64, Timestamp)>,
        watermark: Timestamp,
    }

    /// What a period has shown: the committed megabytes, and the peer's longest lag in seconds.
    #[derive(Debug)]
    struct Period {
        megabytes: f64,
        lag: f64,
    }

    impl Load {
        fn new(sessions: usize) -> Load {
            let mut window = Window::default();
            window.set_peers([(2, Duration::from_millis(ROUND_TRIP_MS))]);
            let (undecided, queue, confirmations, watermark) = Default::default();
            let start = Instant::now();
            Load { window, start, ms: 0, sessions, undecided, queue, confirmations, watermark }
        }

        /// The link carries `rate` bytes a second. Without one, it does not even carry heartbeats.
        fn run(&mut self, seconds: u64, rate: Option<u64>) -> Period {
            let (before, mut lag) = (self.window.committed, 0);
            for _ in 0..seconds * 1_000 / STEP_MS {
                self.ms += STEP_MS;
                let (ms, now) = (self.ms, self.start + Duration::from_millis(self.ms));
                while self.undecided.pop_front_if(|at| *at <= ms).is_some() {
                    let tau = Timestamp(self.window.committed + 1);
                    self.window.decide(COMMIT_BYTES, Some(tau), 256 << 10, now);
                    self.queue.push_back((ms, COMMIT_BYTES));
                }
                self.carry(rate.unwrap_or(0) * STEP_MS / 1_000);
                while let Some((_, tau)) = self.confirmations.pop_front_if(|(at, _)| *at <= ms) {
                    self.watermark = tau;
                }
                if rate.is_some() {
                    self.window.hear(2, self.watermark, now);
                }
                while self.undecided.len() < self.sessions && self.window.is_open(now) {
                    self.window.admit(COMMIT_BYTES, now);
                    self.undecided.push_back(ms + ROUND_TRIP_MS);
                }
                lag = lag.max(self.queue.front().map_or(0, |(since, _)| ms - since));
                assert!(self.window.marks.len() <= MARKS_MAX);
            }
            let megabytes = (self.window.committed - before) as f64 / 1e6;
            Period { megabytes, lag: lag as f64 / 1e3 }
        }

        fn carry(&mut self, mut bytes: u64) {
            while let Some((_, unsent)) = self.queue.front_mut() {
                if *unsent > bytes {
                    *unsent -= bytes;
                    return;
                }
                bytes -= *unsent;
                let tau = self.window.committed - self.queue.len() as u64 * COMMIT_BYTES + 1;
                self.confirmations.push_back((self.ms + ROUND_TRIP_MS, Timestamp(tau)));
                self.queue.pop_front();
            }
        }
    }

    #[test]
    fn load_settles_at_the_rate_of_a_slow_link_and_keeps_the_lag_short() {
        for sessions in [1, 4, 64] {
            for rate in [500_000, 1_250_000] {
                let mut load = Load::new(sessions);
                load.run(60, Some(rate));
                let period = load.run(100, Some(rate));
                let share = period.megabytes / (rate as f64 / 1e4);
                assert!(share > 0.9 && period.lag < 3.5, "{sessions} at {rate}: {period:?}");
            }
        }
    }

    #[test]
    fn fast_link_does_not_slow_a_load() {
        for sessions in [1, 8, 200] {
            let mut load = Load::new(sessions);
            if sessions > 8 {
                load.run(5, Some(1 << 30));
            }
            let (period, unlimited) = (load.run(2, Some(1 << 30)), sessions as f64 * 4.0);
            assert!(period.megabytes > 0.85 * unlimited, "{sessions}: {period:?}");
        }
    }

    #[test]
    fn dead_or_stuck_peer_delays_a_load_only_once() {
        assert!(Load::new(4).run(1, None).megabytes > 6.0);
        for (rate, patience) in [(None, SILENT_AFTER), (Some(0), STALLED_AFTER)] {
            let mut load = Load::new(4);
            load.run(5, Some(1 << 30));
            load.run(patience.as_secs() + 1, rate);
            assert!(load.run(1_000, rate).megabytes > 7_990.0, "{rate:?}");
        }
    }

    #[test]
    fn peer_with_a_backlog_catches_up_while_the_load_goes_on() {
        let mut load = Load::new(4);
        load.run(60, None);
        let catching_up = load.run(100, Some(4_000_000));
        assert!((150.0..250.0).contains(&catching_up.megabytes), "{catching_up:?}");
        load.run(200, Some(4_000_000));
        assert!(load.run(10, Some(4_000_000)).lag < 2.0);
    }

    #[test]
    fn refused_commits_leave_the_window_open() {
        let (mut window, now) = (Window::default(), Instant::now());
        window.set_peers([(2, Duration::ZERO)]);
        window.hear(2, Timestamp::ZERO, now);
        window.admit(WIDE_MARGIN, now);
        assert!(!window.is_open(now));
        assert_eq!(window.decide(WIDE_MARGIN, None, 1, now), None);
        assert!(window.is_open(now));
    }
}
