//! Decides when the dialer pings a silent connection, and when it tries another path.
//!
//! | connection | is watched |
//! | --- | --- |
//! | any | while it has a pending request, or an open stream outside the journal class |
//! | control class | from each message that it sends until the next input |
//! | other classes | for [`WATCHED_INTERVALS`] after its last message, or after the control connection to the same node has failed |
//!
//! An unused connection is not pinged, so a cut goes unnoticed until the next message. That message
//! waits no longer than one that is sent at the moment of the cut. Node heartbeats use the control
//! connection every second.

/// Another path to the peer is tried after this many silent probe intervals in a row.
const SILENT_INTERVALS: u32 = 3;
const WATCHED_INTERVALS: u32 = 10;

/// The state of a connection at the end of a probe interval.
#[derive(Clone, Copy, Default)]
pub(crate) struct Sample {
    /// A counter that rises with each input other than a ping.
    pub activity: u64,
    /// A counter that rises with each use that keeps the connection watched for a while.
    pub uses: u64,
    pub awaits_input: bool,
}

#[derive(Default)]
pub(crate) struct Probing {
    last: Sample,
    /// The number of intervals for which the last use keeps the connection watched.
    watched_for: u32,
    /// Whether the connection was in use when the current interval began.
    was_in_use: bool,
    silent: u32,
}

impl Probing {
    /// Ends a probe interval. Returns the number of silent intervals in a row; unless that is zero, the
    /// caller must send a ping.
    pub fn observe(&mut self, sample: Sample) -> u32 {
        let last = std::mem::replace(&mut self.last, sample);
        self.watched_for = match sample.uses == last.uses {
            true => self.watched_for.saturating_sub(1),
            false => WATCHED_INTERVALS,
        };
        let has_input = sample.activity != last.activity;
        let is_watched = sample.awaits_input || self.watched_for > 0 || self.silent > 0;
        let was_in_use = std::mem::replace(&mut self.was_in_use, is_watched || has_input);
        self.silent = if is_watched && was_in_use && !has_input { self.silent + 1 } else { 0 };
        self.silent
    }

    pub fn has_failed(&self) -> bool {
        self.silent >= SILENT_INTERVALS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each sample has the activity, the uses, and whether input is awaited.
    fn silences<const N: usize>(samples: [(u64, u64, bool); N]) -> [u32; N] {
        let mut probing = Probing::default();
        samples.map(|(activity, uses, awaits_input)| {
            probing.observe(Sample { activity, uses, awaits_input })
        })
    }

    #[test]
    fn connection_is_pinged_only_while_it_is_in_use() {
        let (idle, asking) = ((1, 0, false), (1, 0, true));
        assert_eq!(silences([idle, idle, asking, (2, 0, false)]), [0; 4], "a prompt response");
        assert_eq!(silences([idle, asking, asking, asking]), [0, 1, 2, 3], "a cut under load");
        assert_eq!(silences([idle, idle, asking, asking, idle, idle]), [0, 0, 0, 1, 2, 3]);
        // After one use, each ping is answered in the next interval.
        let answered: [_; 14] = std::array::from_fn(|at| (at as u64 / 2 + 1, 1, false));
        assert_eq!(silences(answered), [0, 1, 0, 1, 0, 1, 0, 1, 0, 1, 0, 0, 0, 0]);
    }
}
