//! Decides when a leader uses the *read lead*, without I/O or a clock.
//!
//! On a fast network, the normal [lead](crate::timestamp_lead) is shorter than a timer's tick. Readers then
//! request closed timestamps, and sleep until the answer arrives. A lead that covers the time between two
//! pushes ends these requests, but each commit must wait for it. So it is used only while many reads wait and
//! nothing commits. The first commit ends it, and at most two commits per second are delayed.
//!
//! Only latency depends on this choice.

/// The lead, and the time between two pushes. The difference covers the delays of a busy machine.
pub const LEAD_NANOS: u64 = 20_000_000;
pub const INTERVAL_NANOS: u64 = 8_000_000;
/// The lead begins after this many requests for closed timestamps, if they arrive at the given rate.
pub const REQUESTS_MIN: u64 = 128;
const REQUESTS_PER_MS_MIN: u64 = 1;
/// The lead begins no earlier than this after a commit.
const QUIET_MS: u64 = 500;
/// The lead ends after this time, because only requests show whether it is still needed.
const DURATION_MS: u64 = 2_000;

/// The totals of the shards that a node leads.
#[derive(Clone, Copy, Debug, Default)]
pub struct Activity {
    pub close_requests: u64,
    /// Commits and prepares.
    pub writes: u64,
}

/// All times are milliseconds on the caller's clock.
#[derive(Debug, Default)]
pub struct ReadLead {
    /// The start of the period in which requests are being counted, and the totals then.
    counted_from: (u64, Activity),
    allowed_from: u64,
    active_until: u64,
}

impl ReadLead {
    /// Returns whether the next push has the read lead.
    pub fn update(&mut self, now: u64, activity: Activity) -> bool {
        let (since, before) = self.counted_from;
        let requests = activity.close_requests - before.close_requests;
        if activity.writes != before.writes {
            (self.allowed_from, self.active_until) = (now + QUIET_MS, 0);
        } else if requests < REQUESTS_MIN {
            return now < self.active_until;
        } else if requests >= (now - since) * REQUESTS_PER_MS_MIN && now >= self.allowed_from {
            self.active_until = now + DURATION_MS;
        }
        self.counted_from = (now, activity);
        now < self.active_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn activity(batches: u64, writes: u64) -> Activity {
        Activity { close_requests: batches * REQUESTS_MIN, writes }
    }

    #[test]
    fn lead_begins_with_frequent_requests_and_ends_without_them() {
        let mut lead = ReadLead::default();
        assert!(!lead.update(1_000, activity(1, 0)));
        assert!(lead.update(1_010, activity(2, 0)));
        assert!(lead.update(1_009 + DURATION_MS, activity(2, 0)));
        assert!(!lead.update(1_010 + DURATION_MS, activity(2, 0)));
    }

    #[test]
    fn commit_ends_the_lead_until_a_quiet_time_has_passed() {
        let mut lead = ReadLead::default();
        assert!(lead.update(10, activity(1, 0)));
        assert!(!lead.update(20, activity(1, 1)));
        assert!(!lead.update(30, activity(2, 1)));
        assert!(!lead.update(10 + QUIET_MS, activity(20, 1)));
        assert!(lead.update(20 + QUIET_MS, activity(21, 1)));
    }
}
