//! Decides when a leader uses the *short lead*, without I/O or a clock.
//!
//! A leader assigns commit timestamps ahead of its clock, so that every node has a commit by the time a snapshot
//! can include it. That distance is the *lead*. The normal lead allows time to replicate the commit and to
//! deliver it to the other nodes. A commit from a distant voter is then durable half a round trip before its
//! timestamp has passed, and its client waits for the rest.
//!
//! The short lead allows only for the delivery, which removes that wait. The cost is that the leader's own
//! watermark lags the clock, so its reads must wait for the pending writes that they touch.
//!
//! | condition | lead |
//! | --- | --- |
//! | no other node has committed user rows lately | normal: nobody would gain |
//! | the reads of some node would always wait | normal |
//! | the leader's snapshots and reads wait much more often than other nodes commit | normal |
//! | otherwise | short |
//!
//! Only latency depends on this choice.

/// The lead stays short for this long after a commit from another node.
const SHORT_MS: u64 = 10_000;
/// Writes are listed for this much longer, until the commits with a short lead have been applied.
const LISTED_MS: u64 = 2_000;
/// The waits of the leader's reads are compared with the remote commits over periods of this length. A
/// commit gains about twice as much time as a wait loses.
const PERIOD_MS: u64 = 1_000;
const WAITS_PER_COMMIT_MAX: u64 = 2;
/// This many waits in a period are always accepted.
const FREE_WAITS: u64 = 8;
/// More waits keep the lead normal for this long. They end with the short lead, so only a new trial shows
/// whether they would return. The time doubles if they do, within the maximum.
const RETRY_MS_MIN: u64 = 2_000;
const RETRY_MS_MAX: u64 = 30_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeadMode {
    #[default]
    Normal,
    /// The lead is normal, but the shards list their pending writes.
    Listing,
    /// The lead is short, and the shards list their pending writes.
    Short,
}

/// All times are milliseconds on the caller's clock.
#[derive(Debug, Default)]
pub struct ShortLead {
    wanted_until: u64,
    listed_until: u64,
    suspended_until: u64,
    /// The length of the last suspension.
    retry_ms: u64,
    period_ends: u64,
    commits_in_period: u64,
    waits_before_period: u64,
}

impl ShortLead {
    pub fn note_remote_commit(&mut self, now: u64) {
        self.wanted_until = now + SHORT_MS;
        self.commits_in_period += 1;
    }

    /// Takes the number of reads that have had to wait for a listed commit.
    pub fn note_waits(&mut self, now: u64, count: u64) {
        if now < self.period_ends {
            return;
        }
        let waits = count.saturating_sub(std::mem::replace(&mut self.waits_before_period, count));
        let commits = std::mem::take(&mut self.commits_in_period);
        if waits > FREE_WAITS + WAITS_PER_COMMIT_MAX * commits && now >= self.suspended_until {
            let has_returned = now < self.suspended_until + RETRY_MS_MAX;
            let doubled = if has_returned { 2 * self.retry_ms } else { 0 };
            self.retry_ms = doubled.clamp(RETRY_MS_MIN, RETRY_MS_MAX);
            self.suspended_until = now + self.retry_ms;
        }
        self.period_ends = now + PERIOD_MS;
    }

    /// `is_possible` tells whether every reading node can do with a short lead.
    pub fn mode(&mut self, now: u64, is_possible: impl FnOnce() -> bool) -> LeadMode {
        if now < self.wanted_until && is_possible() {
            self.listed_until = now + LISTED_MS;
            if now >= self.suspended_until {
                return LeadMode::Short;
            }
        }
        if now < self.listed_until { LeadMode::Listing } else { LeadMode::Normal }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lead_is_short_only_after_a_remote_commit_and_writes_stay_listed_afterwards() {
        let mut lead = ShortLead::default();
        assert_eq!(lead.mode(0, || true), LeadMode::Normal);
        lead.note_remote_commit(0);
        assert_eq!(lead.mode(1, || false), LeadMode::Normal);
        assert_eq!(lead.mode(2, || true), LeadMode::Short);
        assert_eq!(lead.mode(3, || false), LeadMode::Listing);
        assert_eq!(lead.mode(SHORT_MS - 1, || true), LeadMode::Short);
        assert_eq!(lead.mode(SHORT_MS, || true), LeadMode::Listing);
        assert_eq!(lead.mode(SHORT_MS + LISTED_MS, || true), LeadMode::Normal);
    }

    #[test]
    fn short_lead_is_suspended_if_it_delays_more_reads_than_it_hastens_commits() {
        let mut lead = ShortLead::default();
        lead.note_waits(0, 0);
        (0..10).for_each(|now| lead.note_remote_commit(now));
        lead.note_waits(PERIOD_MS, 20);
        assert_eq!(lead.mode(PERIOD_MS, || true), LeadMode::Short);
        lead.note_waits(2 * PERIOD_MS, 40);
        assert_eq!(lead.mode(2 * PERIOD_MS, || true), LeadMode::Listing);
        assert_eq!(lead.mode(2 * PERIOD_MS + RETRY_MS_MIN, || true), LeadMode::Short);
    }

    #[test]
    fn suspension_grows_only_while_the_waits_return() {
        let (mut lead, mut now, mut waits) = (ShortLead::default(), 0, 0);
        let mut suspension_after = |calm_ms: u64| {
            (now, waits) = (now + calm_ms, waits + 100);
            lead.note_waits(now, waits);
            let began = now;
            loop {
                lead.note_remote_commit(now);
                if lead.mode(now, || true) == LeadMode::Short {
                    return (now - began) / 1_000;
                }
                now += PERIOD_MS;
            }
        };
        assert_eq!([PERIOD_MS; 6].map(&mut suspension_after), [2, 4, 8, 16, 30, 30]);
        assert_eq!(suspension_after(RETRY_MS_MAX), 2);
    }
}
