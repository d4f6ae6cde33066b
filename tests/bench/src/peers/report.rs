//! The benchmark report: the results of Quorate, PostgreSQL and Galera side by side, and Quorate's
//! speed divided by that of the better of the other two.

use serde_json::{Value, json};

use super::sysbench::Run;
use crate::versus_postgres::report::median;

/// The measurements of one system.
#[derive(Default, serde::Serialize)]
pub struct Figures {
    pub name: &'static str,
    pub settings: String,
    pub runs: Vec<Run>,
    pub failover_millis: Vec<f64>,
}

pub struct Report {
    pub method: String,
    /// The measurements of each system, with Quorate's first.
    pub figures: [Figures; 3],
}

#[derive(Clone, Copy, serde::Serialize)]
#[serde(rename_all = "lowercase")]
enum Better {
    More,
    Less,
}

#[derive(serde::Serialize)]
struct Row {
    what: &'static str,
    medians: [Option<f64>; 3],
    better: Better,
    /// The ratio of speeds, also for a row of times: above 1, Quorate is faster.
    ratio: Option<f64>,
    goal: Option<f64>,
    reached: Option<bool>,
}

impl Row {
    fn new(
        what: &'static str,
        medians: [Option<f64>; 3],
        better: Better,
        goal: Option<f64>,
    ) -> Row {
        let best = match better {
            Better::More => f64::max,
            Better::Less => f64::min,
        };
        let peer = medians[1..].iter().flatten().copied().reduce(best);
        let ratio = medians[0].zip(peer).map(|(own, peer)| match better {
            Better::More => own / peer,
            Better::Less => peer / own,
        });
        let reached = ratio.zip(goal).map(|(ratio, goal)| ratio >= goal);
        Row { what, medians, better, ratio, goal, reached }
    }

    fn to_line(&self) -> String {
        let cell = |value: Option<f64>, digits: usize| {
            value.map_or_else(|| "none".to_owned(), |value| format!("{value:.digits$}"))
        };
        let medians = self.medians.map(|median| cell(median, 0)).join(" | ");
        format!("| {} | {medians} | {} |", self.what, cell(self.ratio, 2))
    }
}

impl Report {
    fn rows(&self) -> [Row; 3] {
        let all = self.figures.each_ref();
        let runs = |of: fn(&Run) -> f64| all.map(|one| median(one.runs.iter().map(of).collect()));
        let processor = runs(|run| run.processor_micros);
        let failover = all.map(|one| median(one.failover_millis.clone()));
        [
            Row::new("commits a second", runs(|run| run.per_second), Better::More, Some(1.0)),
            Row::new("µs of processor time a commit, three servers", processor, Better::Less, None),
            Row::new("ms from kill -9 to a write", failover, Better::Less, Some(2.0)),
        ]
    }

    pub fn to_table(&self) -> String {
        let all = self.figures.each_ref();
        format!(
            "{}\n\n| | {} | ratio to the better |\n|{}\n{}\n\n{}",
            self.method,
            all.map(|one| one.name).join(" | "),
            " --- |".repeat(5),
            self.rows().map(|row| row.to_line()).join("\n"),
            all.map(|one| format!("- {}: {}", one.name, one.settings)).join("\n"),
        )
    }

    pub fn to_json(&self) -> Value {
        json!({ "method": self.method, "figures": self.rows(), "systems": self.figures })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn benchmark_report_compares_with_the_best_other_database_that_was_measured() {
        let row = Row::new("rate", [Some(6.0), Some(8.0), Some(3.0)], Better::More, Some(1.0));
        assert_eq!(row.to_line(), "| rate | 6 | 8 | 3 | 0.75 |");
        assert_eq!(row.reached, Some(false));
        let row = Row::new("time", [Some(1.0), None, Some(4.0)], Better::Less, Some(2.0));
        assert_eq!(row.to_line(), "| time | 1 | none | 4 | 4.00 |");
        assert_eq!(row.reached, Some(true));
        let row = Row::new("time", [Some(4.0), Some(6.0), Some(8.0)], Better::Less, Some(2.0));
        assert_eq!(row.to_line(), "| time | 4 | 6 | 8 | 1.50 |");
        assert_eq!(row.reached, Some(false));
    }
}
