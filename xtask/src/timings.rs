//! The elapsed time of each step of a run, beside its budget.
//!
//! A step over its budget is marked but does not fail, because machines differ in speed.

use std::fmt::Write;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

struct Timing {
    name: String,
    seconds: u64,
    budget: u64,
    has_passed: bool,
}

pub struct Timings {
    begun: Instant,
    steps: Mutex<Vec<Timing>>,
}

impl Timings {
    pub fn start() -> Timings {
        Timings { begun: Instant::now(), steps: Mutex::default() }
    }

    /// Runs a step that should take at most `budget` seconds on 2 cores, with nothing built before
    /// the run.
    pub fn measure<T>(
        &self,
        name: &str,
        budget: u64,
        step: impl FnOnce() -> Result<T, String>,
    ) -> Result<T, String> {
        let begun = Instant::now();
        let result = step();
        self.record(name, budget, begun.elapsed().as_secs(), result.is_ok());
        result
    }

    pub fn record(&self, name: &str, budget: u64, seconds: u64, has_passed: bool) {
        let timing = Timing { name: name.to_owned(), seconds, budget, has_passed };
        self.steps.lock().unwrap_or_else(PoisonError::into_inner).push(timing);
    }

    /// The steps in the order in which they ended. Some overlap, so the total is less than their sum.
    pub fn table(&self) -> String {
        let mut table = "   time  budget  step\n".to_owned();
        for step in self.steps.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            let late = if step.seconds > step.budget { ", OVER BUDGET" } else { "" };
            let failed = if step.has_passed { "" } else { ", FAILED" };
            let (time, budget) = (minutes(step.seconds), minutes(step.budget));
            let _ = writeln!(table, "{time} {budget}  {}{late}{failed}", step.name);
        }
        table + &minutes(self.begun.elapsed().as_secs()) + "          in all"
    }
}

fn minutes(seconds: u64) -> String {
    format!("{:>4}:{:02}", seconds / 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timings_mark_late_and_failed_steps() {
        let timings = Timings::start();
        timings.record("build", 600, 600, true);
        timings.record("faults", 60, 61, true);
        assert_eq!(timings.measure("lints", 600, || Err::<(), _>("why".into())), Err("why".into()));
        let table = timings.table();
        let lines: Vec<&str> = table.lines().collect();
        assert_eq!(lines[1..3], ["  10:00   10:00  build", "   1:01    1:00  faults, OVER BUDGET"]);
        assert!(lines[3].ends_with("lints, FAILED"), "{table}");
    }
}
