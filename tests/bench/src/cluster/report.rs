//! The figures of a measurement, as a Markdown table or as JSON. Only the JSON includes goals.

use std::time::Instant;

use serde_json::{Value, json};

/// Fewer samples than this are reported with their range instead of percentiles.
const PERCENTILE_SAMPLES_MIN: usize = 20;

/// The target for a benchmark figure: an upper or lower bound, in the figure's own unit.
#[derive(Clone, Copy)]
pub enum Goal {
    None,
    AtMost(f64),
    AtLeast(f64),
}

struct Figure {
    what: String,
    value: f64,
    unit: &'static str,
    goal: Goal,
    /// The samples, if the value is a median.
    samples: Vec<f64>,
}

impl Figure {
    /// The goal's bound, and whether the value is within it.
    fn verdict(&self) -> Option<(f64, bool)> {
        match self.goal {
            Goal::None => None,
            Goal::AtMost(bound) => Some((bound, self.value <= bound)),
            Goal::AtLeast(bound) => Some((bound, self.value >= bound)),
        }
    }

    /// The 5th and the 95th percentile, if there are enough samples.
    fn percentiles(&self) -> Option<[f64; 2]> {
        (self.samples.len() >= PERCENTILE_SAMPLES_MIN)
            .then(|| [0.05, 0.95].map(|part| quantile(&self.samples, part)))
    }

    fn to_row(&self) -> String {
        let value = format!("{} {}", rounded(self.value), self.unit);
        let spread = match (self.samples.len(), self.percentiles()) {
            (0 | 1, _) => String::new(),
            (count, Some([low, high])) => {
                format!("p5 {}, p95 {} ({count}) ", rounded(low), rounded(high))
            }
            (count, None) => {
                let [low, high] = [0.0, 1.0].map(|part| rounded(quantile(&self.samples, part)));
                format!("{low} to {high} ({count}) ")
            }
        };
        format!("| {} | {} | {spread}|", self.what, value.trim_end())
    }

    fn to_json(&self) -> Value {
        json!({
            "what": self.what,
            "value": self.value,
            "unit": self.unit,
            "goal": self.verdict().map(|(bound, _)| bound),
            "reached": self.verdict().map(|(_, is_reached)| is_reached),
            "samples": self.samples.len(),
            "p5": self.percentiles().map(|[low, _]| low),
            "p95": self.percentiles().map(|[_, high]| high),
        })
    }
}

/// The results of a benchmark, in the order of measurement. Each result is also printed to stderr
/// when it is added.
pub struct Report {
    method: String,
    figures: Vec<Figure>,
}

impl Report {
    pub fn new(method: String) -> Report {
        Report { method, figures: Vec::new() }
    }

    pub fn add(&mut self, what: &str, value: f64, unit: &'static str, goal: Goal) {
        self.push(Figure { what: what.to_owned(), value, unit, goal, samples: Vec::new() });
    }

    pub fn add_median(&mut self, what: &str, samples: &[f64], unit: &'static str, goal: Goal) {
        let (value, samples) = (median(samples), samples.to_vec());
        self.push(Figure { what: what.to_owned(), value, unit, goal, samples });
    }

    /// Merges the figures that were added under the same name, once in each round. The result has
    /// the median of their values, all their samples, and the goal of the first round.
    pub fn merge_rounds(mut self) -> Report {
        let mut rest = std::mem::take(&mut self.figures);
        while let Some(first) = rest.first() {
            let (what, unit, goal) = (first.what.clone(), first.unit, first.goal);
            let rounds: Vec<Figure>;
            (rounds, rest) = rest.into_iter().partition(|figure| figure.what == what);
            let values: Vec<f64> = rounds.iter().map(|round| round.value).collect();
            let samples: Vec<f64> = rounds.into_iter().flat_map(|round| round.samples).collect();
            let value = median(&values);
            let samples = if samples.is_empty() { values } else { samples };
            self.figures.push(Figure { what, value, unit, goal, samples });
        }
        self
    }

    fn push(&mut self, figure: Figure) {
        eprintln!("{}: {} {}", figure.what, rounded(figure.value), figure.unit);
        self.figures.push(figure);
    }

    pub fn to_table(&self) -> String {
        let head = "| | figure | spread (samples) |\n| --- | --- | --- |";
        let rows: Vec<String> = self.figures.iter().map(Figure::to_row).collect();
        format!("{}\n\n{head}\n{}", self.method, rows.join("\n"))
    }

    pub fn to_json(&self) -> Value {
        let figures: Vec<Value> = self.figures.iter().map(Figure::to_json).collect();
        json!({ "method": self.method, "figures": figures })
    }
}

fn rounded(value: f64) -> String {
    let digits = if value.abs() < 100.0 { 2 } else { 0 };
    format!("{value:.digits$}")
}

pub fn millis_since(begun: Instant) -> f64 {
    begun.elapsed().as_secs_f64() * 1_000.0
}

pub fn median(samples: &[f64]) -> f64 {
    quantile(samples, 0.5)
}

/// Returns the interpolated quantile of `samples`, for a `part` from 0 to 1. Without samples it
/// returns NaN, which fails every comparison with a benchmark goal.
pub fn quantile(samples: &[f64], part: f64) -> f64 {
    let Some(last) = samples.len().checked_sub(1) else { return f64::NAN };
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = part * last as f64;
    let (below, above) = (sorted[rank.floor() as usize], sorted[rank.ceil() as usize]);
    below + (above - below) * rank.fract()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_interpolated() {
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), 2.5);
        assert_eq!(quantile(&[4.0, 1.0, 2.0], 1.0), 4.0);
    }

    #[test]
    fn merged_rounds_have_a_median_and_percentiles_only_of_many_samples() {
        let mut report = Report::new(String::new());
        for value in [9.0, 1.0, 2.0] {
            report.add("few", value, "ms", Goal::None);
            report.add_median("many", &[value; 7], "ms", Goal::None);
        }
        let rows: Vec<String> = report.merge_rounds().figures.iter().map(Figure::to_row).collect();
        assert_eq!(
            rows,
            ["| few | 2.00 ms | 1.00 to 9.00 (3) |", "| many | 2.00 ms | p5 1.00, p95 9.00 (21) |"]
        );
    }

    /// A value equal to the goal reaches it. The table row does not show the goal.
    #[test]
    fn benchmark_json_report_states_whether_each_goal_is_reached() {
        let mut report = Report::new(String::new());
        report.add("even", 3.0, "ms", Goal::AtMost(3.0));
        report.add("slow", 3.5, "ms", Goal::AtMost(3.0));
        report.add("few", 0.7, "", Goal::AtLeast(0.8));
        report.add_median("nothing", &[], "ms", Goal::AtMost(3.0));
        for (figure, is_reached) in report.figures.iter().zip([true, false, false, false]) {
            assert_eq!(figure.to_json()["reached"], is_reached);
        }
        let row = "| slow | 3.50 ms | |";
        assert_eq!(report.figures[1].to_row(), row);
    }
}
