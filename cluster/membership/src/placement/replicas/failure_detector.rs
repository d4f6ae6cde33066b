//! Decides from heartbeats which nodes have been silent for so long that they should be replaced as
//! voters.
//!
//! Each node has a counter of silent time. The counter rises while the node misses heartbeats, and
//! falls three times as fast while the node responds. The node becomes *failed* when the counter
//! reaches the repair delay, and stays failed until the counter is back at zero. So a node that is
//! down most of the time fails, but a slow one does not. A node that returns must stay up for a
//! while before it can displace another voter.
//!
//! Time with a full or stalled disk counts as silence, because such a voter acknowledges no
//! entries.
//!
//! Only observed time counts: the time during which this process was down or paused is not
//! attributed to its peers.

use std::collections::BTreeMap;
use std::time::Duration;

/// A node counts as late (unresponsive, but not yet failed) after this long without a heartbeat
/// response. The duration is longer than a heartbeat round, so that a node does not become late
/// just because it has newly joined or has missed a single round.
const LATE_AFTER: Duration = Duration::from_millis(2_500);
/// The most that one check of the heartbeats adds to the time for which a peer counts as silent. A
/// longer gap between two checks means that this process itself was not running.
const MAX_STEP: Duration = Duration::from_secs(1);
const RECOVERY_RATE: u32 = 3;

/// The result of a node's last heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Healthy,
    CannotWrite,
    Missing,
}

/// A node's state according to its heartbeat history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    Live,
    /// The node is not responding, but not yet for long enough to count as failed. It stays a voter
    /// in its current Raft groups but is added to no others.
    Late,
    /// The node has been declared failed, but is responding again. It is chosen as a voter only if
    /// no live node is available.
    Recovering,
    /// The node has been declared failed and is still not responding. Any responding node may
    /// replace it as a voter.
    Silent,
}

impl Liveness {
    pub fn answers(self) -> bool {
        matches!(self, Liveness::Live | Liveness::Recovering)
    }

    /// Ranks how suitable a node with this liveness is as a voter. Lower is better.
    pub fn rank(self) -> u8 {
        match self {
            Liveness::Live | Liveness::Late => 0,
            Liveness::Recovering => 1,
            Liveness::Silent => 2,
        }
    }
}

#[derive(Clone, Copy, Default)]
struct History {
    since_answer: Duration,
    silent_time: Duration,
    has_failed: bool,
}

pub struct FailureDetector {
    delay: Duration,
    nodes: BTreeMap<u32, History>,
}

impl FailureDetector {
    pub fn new(delay: Duration) -> FailureDetector {
        FailureDetector { delay, nodes: BTreeMap::new() }
    }

    /// Records the result of each node's last heartbeat, and forgets nodes that are not in
    /// `answers`. `elapsed` is the time since the previous call.
    ///
    /// Without a quorum, this node is as likely to be cut off as its peers are, so the elapsed time
    /// does not count towards any peer's failure.
    pub fn observe(
        &mut self,
        elapsed: Duration,
        has_quorum: bool,
        answers: impl IntoIterator<Item = (u32, Answer)>,
    ) {
        let step = elapsed.min(MAX_STEP);
        let before = std::mem::take(&mut self.nodes);
        for (node, answer) in answers {
            let mut history = before.get(&node).copied().unwrap_or_default();
            history.since_answer = match answer {
                Answer::Healthy | Answer::CannotWrite => Duration::ZERO,
                Answer::Missing => history.since_answer + step,
            };
            if answer == Answer::Healthy {
                history.silent_time = history.silent_time.saturating_sub(step * RECOVERY_RATE);
                history.has_failed &= !history.silent_time.is_zero();
            } else if has_quorum {
                history.silent_time = (history.silent_time + step).min(self.delay);
                history.has_failed |= history.silent_time == self.delay;
            }
            self.nodes.insert(node, history);
        }
    }

    pub fn liveness(&self, node: u32) -> Liveness {
        let history = self.nodes.get(&node).copied().unwrap_or_default();
        match (history.has_failed, history.since_answer >= LATE_AFTER) {
            (false, false) => Liveness::Live,
            (false, true) => Liveness::Late,
            (true, false) => Liveness::Recovering,
            (true, true) => Liveness::Silent,
        }
    }

    /// Whether the node counts as failed and has also answered no heartbeat for at least
    /// `self.delay`. A node that answers but cannot write to its disk may count as failed, but
    /// never as dead.
    pub fn is_dead(&self, node: u32) -> bool {
        self.nodes.get(&node).is_some_and(|one| one.has_failed && one.since_answer >= self.delay)
    }
}

#[cfg(test)]
mod tests {
    use super::Answer::{CannotWrite, Healthy, Missing};
    use super::Liveness::{Late, Live, Recovering, Silent};
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn detector() -> FailureDetector {
        FailureDetector::new(30 * SECOND)
    }

    fn after(detector: &mut FailureDetector, seconds: u32, answer: Answer) -> Liveness {
        (0..seconds).for_each(|_| detector.observe(SECOND, true, [(2, answer)]));
        detector.liveness(2)
    }

    /// Once the node responds again, it recovers in a third of that delay.
    #[test]
    fn silent_node_is_marked_failed_after_the_repair_delay() {
        let mut detector = detector();
        assert_eq!(detector.liveness(2), Live, "without history");
        assert_eq!(after(&mut detector, 2, Missing), Live);
        assert_eq!(after(&mut detector, 27, Missing), Late);
        assert!(!detector.is_dead(2));
        assert_eq!(after(&mut detector, 1, Missing), Silent);
        assert!(detector.is_dead(2));
        assert_eq!(after(&mut detector, 1_000, Missing), Silent);
        assert_eq!(after(&mut detector, 9, Healthy), Recovering);
        assert_eq!(after(&mut detector, 1, Healthy), Live);
    }

    /// A flapping node stays failed, whereas a slow node never fails.
    #[test]
    fn failure_detector_distinguishes_a_flapping_node_from_a_slow_one() {
        let (mut flapping, mut slow) = (detector(), detector());
        assert_eq!(after(&mut flapping, 25, Missing), Late);
        for _ in 0..100 {
            after(&mut flapping, 5, Healthy);
            assert_eq!(after(&mut flapping, 25, Missing), Silent);
            assert!(!flapping.is_dead(2));
            assert_eq!(after(&mut slow, 6, Missing), Late);
            assert_eq!(after(&mut slow, 2, Healthy), Live);
        }
    }

    #[test]
    fn failure_detector_does_not_blame_peers_for_its_own_pause_or_partition() {
        let mut detector = detector();
        detector.observe(3_600 * SECOND, true, [(2, Missing)]);
        assert_eq!(detector.liveness(2), Live);
        (0..100).for_each(|_| detector.observe(SECOND, false, [(2, Missing)]));
        assert_eq!((detector.liveness(2), detector.is_dead(2)), (Late, false));
        assert_eq!(after(&mut detector, 1, Healthy), Live);
    }

    /// The node does not count as dead, because it still responds.
    #[test]
    fn node_with_an_unwritable_disk_is_marked_failed() {
        let mut detector = detector();
        assert_eq!(after(&mut detector, 29, CannotWrite), Live);
        assert_eq!(after(&mut detector, 100, CannotWrite), Recovering);
        assert!(!detector.is_dead(2));
        assert_eq!(after(&mut detector, 10, Healthy), Live);
    }

    #[test]
    fn silent_node_is_never_marked_failed_if_repair_is_disabled() {
        assert_eq!(after(&mut FailureDetector::new(Duration::MAX), 10_000, Missing), Late);
    }
}
