//! Decides when a node tries to become the archiver. This is a state machine without I/O.
//!
//! A node remains the archiver as long as it makes progress. If it reports none for a while, the
//! other candidates try to take over, in the order of their ids. The timing affects only the
//! backup's lag, not its correctness. Even if several nodes try, the epoch number in the manifest
//! lets only one of them write.

use std::time::Duration;

use crate::archiver::OnGap;

const SILENCE: Duration = Duration::from_secs(2);
const STAGGER: Duration = Duration::from_secs(1);
/// The upper limit on a node's rank in the election of the archiver. The rank is the number of
/// candidates with a lower id, not counting the previous archiver. A node with a higher rank waits
/// longer before it tries to become the archiver.
const MAX_RANK: usize = 4;
/// If this node's journals no longer have the entries that the archive needs next, the node waits
/// this long for another node to become the archiver. Then it continues the archive itself, leaving
/// a gap.
const GAP_DELAY: Duration = Duration::from_secs(15);
/// An archiver that has made no progress for this long, because a request hangs, lets another node
/// take over.
const STALL: Duration = Duration::from_secs(60);

/// One node's state in the election of the archiver, the node that writes the cluster's backup.
/// Times are readings of a monotonic clock.
#[derive(Debug, Default)]
pub struct Election {
    progress_at: Duration,
    trimmed_since: Option<Duration>,
    has_volunteered: bool,
}

impl Election {
    pub fn new(now: Duration) -> Election {
        Election { progress_at: now, ..Election::default() }
    }

    /// Records that the archiver has made progress, whether it runs on this node or another.
    pub fn saw_progress(&mut self, now: Duration) {
        *self = Election::new(now);
    }

    /// Lets this node become the archiver at once, without the usual election delay. Called when
    /// this node has set a new archive location, which has no archiver yet.
    pub fn volunteer(&mut self) {
        self.has_volunteered = true;
    }

    /// Records that this node's journals no longer have the entries that the archive needs next.
    pub fn found_trimmed(&mut self, now: Duration) {
        self.trimmed_since.get_or_insert(now);
    }

    pub fn is_stalled(&self, now: Duration) -> bool {
        now >= self.progress_at + STALL
    }

    /// Decides whether `node` should try to become the archiver now, and returns `None` if not.
    /// Otherwise the result says whether the node may leave a gap in the archive if its journals no
    /// longer have the entries that the archive needs next. `previous` is the last known archiver.
    pub fn should_claim(
        &self,
        now: Duration,
        node: u32,
        candidates: &[u32],
        previous: Option<u32>,
    ) -> Option<OnGap> {
        if candidates == [node] {
            return Some(OnGap::Skip);
        }
        let before = candidates.iter().filter(|other| **other < node && Some(**other) != previous);
        let due = self.progress_at + SILENCE + STAGGER * before.count().min(MAX_RANK) as u32;
        let is_last_resort = self.trimmed_since.is_some_and(|since| now >= since + GAP_DELAY);
        (candidates.contains(&node) && (self.has_volunteered || now >= due))
            .then_some(if is_last_resort { OnGap::Skip } else { OnGap::Refuse })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidates_take_over_from_a_silent_archiver_after_staggered_delays() {
        let mut election = Election::new(Duration::ZERO);
        let claims = |election: &Election, now| {
            [2, 3, 4].map(|node| election.should_claim(now, node, &[1, 2, 3], Some(1)))
        };
        assert_eq!(claims(&election, SILENCE / 2), [None; 3]);
        assert_eq!(claims(&election, SILENCE), [Some(OnGap::Refuse), None, None]);
        assert_eq!(claims(&election, STALL), [Some(OnGap::Refuse), Some(OnGap::Refuse), None]);
        election.found_trimmed(STALL);
        assert_eq!(claims(&election, STALL + GAP_DELAY / 2)[0], Some(OnGap::Refuse));
        assert_eq!(claims(&election, STALL + GAP_DELAY)[0], Some(OnGap::Skip));
        election.saw_progress(STALL * 2);
        assert_eq!(claims(&election, STALL * 2), [None; 3]);
        assert_eq!(claims(&election, STALL * 3)[0], Some(OnGap::Refuse));
        assert_eq!(election.should_claim(STALL * 2, 1, &[1], None), Some(OnGap::Skip));
    }
}
