//! The start times of one site's transactions under `--rate`.
//!
//! The sites take turns in one evenly spaced sequence, so they do not start transactions at the same
//! instant, and a fast site cannot take over the transactions of a slow one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The most groups into which [`Schedule::backlog`] divides the transactions.
const BACKLOG_GROUPS: u64 = 10_000;

pub(crate) struct Schedule {
    /// Transactions per second, over all sites.
    rate: f64,
    position: u64,
    sites: u64,
    /// The number of this site's transactions that are due before the run ends.
    total: u64,
    taken: AtomicU64,
}

impl Schedule {
    pub(crate) fn new(rate: f64, length: Duration, position: usize, sites: usize) -> Schedule {
        let (position, sites) = (position as u64, sites as u64);
        let of_all_sites = (length.as_secs_f64() * rate).ceil() as u64;
        let total = of_all_sites.saturating_sub(position).div_ceil(sites);
        Schedule { rate, position, sites, total, taken: AtomicU64::new(0) }
    }

    pub(crate) fn site_rate(&self) -> f64 {
        self.rate / self.sites as f64
    }

    fn due(&self, ticket: u64) -> Duration {
        Duration::from_secs_f64((ticket * self.sites + self.position) as f64 / self.rate)
    }

    /// Takes the next transaction, and returns how long after the start of the run it is due.
    pub(crate) fn take(&self) -> Option<Duration> {
        let ticket = self.taken.fetch_add(1, Ordering::Relaxed);
        (ticket < self.total).then(|| self.due(ticket))
    }

    /// The transactions that no client has taken, as pairs of a due time and a count.
    pub(crate) fn backlog(&self) -> impl Iterator<Item = (Duration, u64)> {
        let first = self.taken.load(Ordering::Relaxed).min(self.total);
        let size = (self.total - first).div_ceil(BACKLOG_GROUPS).max(1);
        let groups = (first..self.total).step_by(size as usize);
        groups.map(move |ticket| (self.due(ticket), size.min(self.total - ticket)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bench_sites_take_turns_in_the_schedule() {
        let times = |position| {
            let schedule = Schedule::new(4.0, Duration::from_secs(1), position, 3);
            let times = std::iter::from_fn(|| schedule.take()).map(|due| due.as_millis());
            let times: Vec<u128> = times.collect();
            assert_eq!(schedule.backlog().count(), 0);
            times
        };
        assert_eq!([times(0), times(1), times(2)], [vec![0, 750], vec![250], vec![500]]);
    }

    #[test]
    fn bench_backlog_counts_every_transaction_in_bounded_groups() {
        let schedule = Schedule::new(1e6, Duration::from_hours(1), 0, 1);
        assert_eq!(schedule.take(), Some(Duration::ZERO));
        assert_eq!(schedule.backlog().map(|(_, count)| count).sum::<u64>(), 3_599_999_999);
        assert_eq!(schedule.backlog().count() as u64, BACKLOG_GROUPS);
    }
}
