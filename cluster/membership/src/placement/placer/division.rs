//! Decides whether rows and votes are divided among the nodes, or every node keeps a whole copy.
//!
//! | reason | begins | ends after a day in which | divides |
//! | --- | --- | --- | --- |
//! | space | at once, if all rows fill a node beyond the level up to which it takes slots | they fill every node to at most half of that level | rows |
//! | apply | after half an hour in which two nodes spend half of their time applying commits | all rows would take half of that | rows |
//! | WAL | after half an hour in which two nodes receive 32 MiB/s of commits | all rows would bring half of that | rows and votes |
//!
//! Dividing lowers the load, so a reason ends by the load that whole copies would have. The reasons
//! are stored in the settings row. The times are kept in memory, so a restart only delays a change.

use protocol::storage_shard::SLOTS;
use protocol::threshold::Threshold;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::assignment::is_roomy;
use super::load::Load;

/// How many milliseconds a high load must last. A bulk load or an index build is usually shorter.
const SUSTAINED: Threshold = Threshold::new(30 * 60_000, 3_000..=5_000);
/// How many milliseconds a reason must be absent. That spans the daily peak.
const CALM: Threshold = Threshold::new(24 * 3_600_000, 10_000..=15_000);
const APPLY_PERCENT_MAX: u64 = 50;
const WAL_BYTES_PER_SECOND_MAX: u64 = 32 << 20;

/// When automatic placement divides rows and votes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Divide {
    /// Whenever there are enough nodes. Stored settings without a division mean this.
    #[default]
    Always,
    /// Only while there is a reason.
    Auto,
}

impl Divide {
    pub fn name(self) -> &'static str {
        match self {
            Divide::Always => "always",
            Divide::Auto => "auto",
        }
    }
}

impl std::str::FromStr for Divide {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Divide, &'static str> {
        let modes = [Divide::Always, Divide::Auto];
        modes.into_iter().find(|mode| mode.name() == text).ok_or("expected auto or always")
    }
}

/// Why [`Divide::Auto`] divides the rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reasons {
    pub space: bool,
    pub apply: bool,
    pub wal: bool,
}

impl Reasons {
    /// One sentence for each reason.
    pub fn describe(self) -> Vec<String> {
        let texts = [
            (
                self.space,
                "Rows are divided because a node had too little disk space for all of them.",
            ),
            (
                self.apply,
                "Rows are divided because the write load kept the nodes busy applying commits.",
            ),
            (
                self.wal,
                "Rows and votes are divided because the write load was too high for one WAL.",
            ),
        ];
        texts.iter().filter(|(applies, _)| *applies).map(|(_, text)| (*text).to_owned()).collect()
    }
}

/// The cluster settings that decide whether rows are divided, and how many copies they have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Division {
    pub mode: Divide,
    /// The least number of copies of each slot; `None` for the number of voters.
    pub copies: Option<u32>,
    pub reasons: Reasons,
}

impl Division {
    pub(super) fn divides_rows(self) -> bool {
        self.mode == Divide::Always || self.reasons != Reasons::default()
    }

    pub(super) fn divides_votes(self) -> bool {
        self.mode == Divide::Always || self.reasons.wal
    }
}

/// What a node that takes slots has reported.
#[derive(Clone, Copy, Debug)]
pub(super) struct Report {
    pub capacity: usize,
    pub held: usize,
    /// `None` unless the node is in service.
    pub load: Option<Load>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    Low,
    Moderate,
    High,
}

fn space_level(reports: &[Report]) -> Level {
    let capacity = reports.iter().map(|one| one.capacity).min().unwrap_or(0);
    let slots = usize::from(SLOTS);
    match (is_roomy(slots, capacity), is_roomy(2 * slots, capacity)) {
        _ if reports.is_empty() => Level::Moderate,
        (false, _) => Level::High,
        (true, false) => Level::Moderate,
        (true, true) => Level::Low,
    }
}

/// Compares a load with `limit`. The busiest node is left out, because it may only be slow.
fn load_level(reports: &[Report], figure: fn(Load) -> u64, limit: u64) -> Level {
    let second_highest = |scale: fn(u64, usize) -> u64| {
        let holders = reports.iter().filter(|one| one.held > 0);
        let mut figures: Vec<u64> =
            holders.filter_map(|one| Some(scale(figure(one.load?), one.held))).collect();
        figures.sort_unstable();
        figures.into_iter().nth_back(1)
    };
    let of_whole_copy = |figure: u64, held| figure.saturating_mul(SLOTS.into()) / held as u64;
    match (second_highest(|figure, _| figure), second_highest(of_whole_copy)) {
        (Some(actual), _) if actual >= limit => Level::High,
        (_, Some(whole)) if whole <= limit / 2 => Level::Low,
        _ => Level::Moderate,
    }
}

/// A level, and since when it has been observed.
#[derive(Default)]
struct Trend(Option<(Level, Instant)>);

impl Trend {
    fn observe(&mut self, level: Level, now: Instant) {
        self.0 = self.0.filter(|(known, _)| *known == level).or(Some((level, now)));
    }

    /// Whether the reason applies at `now`. `begins` is given the start of a high level.
    fn applies(&self, applied: bool, begins: impl Fn(Instant) -> bool, now: Instant) -> bool {
        match self.0 {
            Some((Level::High, since)) => applied || begins(since),
            Some((Level::Low, since)) => applied && now - since < CALM.duration(),
            Some((Level::Moderate, _)) | None => applied,
        }
    }
}

/// The recent history of the figures that can give a reason.
#[derive(Default)]
pub(super) struct Trends {
    space: Trend,
    apply: Trend,
    wal: Trend,
}

impl Trends {
    pub fn observe(&mut self, reports: &[Report], now: Instant) {
        self.space.observe(space_level(reports), now);
        self.apply.observe(load_level(reports, |load| load.apply_percent, APPLY_PERCENT_MAX), now);
        let wal = load_level(reports, |load| load.bytes_per_second, WAL_BYTES_PER_SECOND_MAX);
        self.wal.observe(wal, now);
    }

    /// The reasons that follow the `stored` ones. None begins unless `can_divide` is set.
    pub fn reasons(&self, stored: Reasons, can_divide: bool, now: Instant) -> Reasons {
        let is_sustained = |since| can_divide && now - since >= SUSTAINED.duration();
        Reasons {
            space: self.space.applies(stored.space, |_| can_divide, now),
            apply: self.apply.applies(stored.apply, is_sustained, now),
            wal: self.wal.applies(stored.wal, is_sustained, now),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::Duration;

    use super::*;

    const DAY: u64 = 24 * 60;

    /// Six nodes, which hold half of the rows each while there is a reason.
    struct Run {
        trends: Trends,
        reasons: Reasons,
        now: Instant,
        changes: usize,
    }

    impl Run {
        fn new() -> Run {
            let (trends, reasons) = Default::default();
            Run { trends, reasons, now: Instant::now(), changes: 0 }
        }

        /// `apply_percent` and `mebibytes` are the load of a node with all rows.
        fn pass(&mut self, minutes: u64, capacity: usize, apply_percent: u64, mebibytes: u64) {
            for _ in 0..minutes {
                let parts = if self.reasons == Reasons::default() { 1 } else { 2 };
                let load = Load {
                    apply_percent: apply_percent / parts,
                    bytes_per_second: (mebibytes << 20) / parts,
                };
                let mut reports =
                    [Report { capacity: 1_024, held: 256 / parts as usize, load: Some(load) }; 6];
                reports[5].capacity = capacity;
                reports[0].load = Some(Load { apply_percent: 100, ..load });
                self.now += Duration::from_secs(60);
                self.trends.observe(&reports, self.now);
                let reasons = self.trends.reasons(self.reasons, true, self.now);
                self.changes +=
                    usize::from(std::mem::replace(&mut self.reasons, reasons) != reasons);
            }
        }

        fn divides(&self) -> (bool, bool) {
            let division = Division { mode: Divide::Auto, copies: None, reasons: self.reasons };
            (division.divides_rows(), division.divides_votes())
        }
    }

    #[test]
    fn short_bursts_and_one_slow_node_divide_nothing() {
        let mut run = Run::new();
        for _ in 0..50 {
            run.pass(25, 400, 100, 100);
            run.pass(5, 1_024, 45, 30);
        }
        assert_eq!((run.changes, run.divides()), (0, (false, false)));
    }

    #[test]
    fn space_divides_rows_at_once_and_until_they_take_half_as_much_for_a_day() {
        let mut run = Run::new();
        run.pass(1, 365, 0, 0);
        assert_eq!(run.divides(), (true, false));
        assert_matches!(&run.reasons.describe()[..], [one] if one.contains("disk space"));
        run.pass(3 * DAY, 700, 0, 0);
        run.pass(DAY - 1, 1_024, 0, 0);
        assert_eq!(run.changes, 1);
        run.pass(2, 1_024, 0, 0);
        assert_eq!((run.changes, run.divides()), (2, (false, false)));
    }

    #[test]
    fn load_that_the_division_lowers_or_that_returns_daily_does_not_flap() {
        let mut run = Run::new();
        run.pass(31, 1_024, 50, 1);
        assert_eq!(run.divides(), (true, false));
        assert_matches!(&run.reasons.describe()[..], [one] if one.contains("write load"));
        run.pass(3 * DAY, 1_024, 50, 1);
        for _ in 0..5 {
            run.pass(DAY - 60, 1_024, 2, 0);
            run.pass(60, 1_024, 60, 1);
        }
        assert_eq!(run.changes, 1);
        run.pass(DAY + 1, 1_024, 20, 1);
        assert_eq!((run.changes, run.divides()), (2, (false, false)));
    }

    #[test]
    fn votes_are_divided_only_while_the_wal_needs_it() {
        let mut run = Run::new();
        run.pass(31, 1_024, 10, 40);
        assert_eq!(run.divides(), (true, true));
        run.pass(DAY + 1, 300, 10, 10);
        assert_eq!(run.reasons, Reasons { space: true, ..Reasons::default() });
    }

    #[test]
    fn no_reason_begins_without_spare_nodes_and_none_ends_at_a_restart() {
        let mut run = Run::new();
        run.pass(60, 100, 100, 100);
        assert_eq!(run.trends.reasons(Reasons::default(), false, run.now), Reasons::default());
        let (stored, trends) = (run.reasons, Trends::default());
        let mut restarted = Run { trends, ..run };
        restarted.pass(DAY - 1, 1_024, 0, 0);
        assert_eq!(restarted.reasons, stored);
    }
}
