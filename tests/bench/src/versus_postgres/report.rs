//! Reports the median results over all benchmark rounds, and Quorate's ratios to PostgreSQL, as a
//! Markdown table or as JSON.

use std::fmt::Write;

use serde_json::{Value, json};

use super::Workload;
use super::pgbench::Measurement;

/// The measurements of one workload over all rounds. `runs[0]` holds PostgreSQL's, and `runs[1]`
/// Quorate's.
pub struct Comparison<'a> {
    pub workload: &'a Workload,
    runs: [Vec<Measurement>; 2],
    /// The CPU time of the baseline server in each round. That server answers every query with one
    /// fixed row. It is measured only for the workloads that consist of SELECTs by key.
    pub exchange_micros: Vec<f64>,
}

impl<'a> Comparison<'a> {
    pub fn new(workload: &'a Workload) -> Comparison<'a> {
        Comparison { workload, runs: [Vec::new(), Vec::new()], exchange_micros: Vec::new() }
    }

    pub fn add(&mut self, target: usize, measurement: Measurement) {
        self.runs[target].push(measurement);
    }

    fn medians(&self, of: impl Fn(&Measurement) -> Option<f64>) -> [Option<f64>; 2] {
        [0, 1].map(|target| median(self.runs[target].iter().filter_map(&of).collect()))
    }

    fn sum(&self, target: usize, of: impl Fn(&Measurement) -> u64) -> u64 {
        self.runs[target].iter().map(of).sum()
    }

    /// Returns the median CPU times over the quietest third of the rounds. These are the rounds in
    /// which the baseline server, which answers every query with a fixed row, used the least CPU
    /// time. Other load on the machine slows all servers alike, so this choice favours neither
    /// database.
    fn quiet(&self) -> Option<Quiet> {
        let mut rounds: Vec<(f64, usize)> = self.exchange_micros.iter().copied().zip(0..).collect();
        rounds.sort_by(|a, b| a.0.total_cmp(&b.0));
        rounds.truncate(rounds.len().div_ceil(3));
        let of = |target: usize| {
            let runs = rounds.iter().filter_map(|(_, round)| self.runs[target].get(*round));
            median(runs.map(|run| run.processor_micros).collect())
        };
        Some(Quiet {
            rounds: rounds.len(),
            exchange: median(rounds.iter().map(|(micros, _)| *micros).collect())?,
            micros: [of(0)?, of(1)?],
        })
    }

    /// Quorate's median throughput divided by PostgreSQL's.
    fn ratio(&self) -> Option<f64> {
        match self.medians(|run| Some(run.per_second)) {
            [Some(postgres), Some(quorate)] if postgres > 0.0 => Some(quorate / postgres),
            _ => None,
        }
    }
}

/// The CPU time per statement, in microseconds. It covers only the quietest benchmark rounds, those
/// with the least other load on the machine.
struct Quiet {
    rounds: usize,
    exchange: f64,
    /// The CPU time of PostgreSQL and of Quorate, in that order.
    micros: [f64; 2],
}

pub struct Report<'a> {
    pub scale: u32,
    pub rounds: u32,
    pub seconds: u32,
    /// The median latency of a 512-byte write and fdatasync on the disk that both servers used.
    pub fsync_millis: f64,
    pub postgres_settings: Vec<(String, String)>,
    /// The peak resident memory of the Quorate node that the clients connect to.
    pub peak_mib: Option<f64>,
    pub comparisons: Vec<Comparison<'a>>,
}

impl Report<'_> {
    /// The geometric mean of the ratios of all measured workloads, and the lowest ratio with its
    /// workload. Returns `None` if a workload has no ratio.
    fn summary(&self) -> Option<(f64, (f64, &str))> {
        let ratios = self.comparisons.iter().map(|one| Some((one.ratio()?, one.workload.name)));
        let ratios: Vec<(f64, &str)> = ratios.collect::<Option<_>>()?;
        let mean = ratios.iter().map(|(ratio, _)| ratio.ln()).sum::<f64>() / ratios.len() as f64;
        Some((mean.exp(), ratios.into_iter().min_by(|a, b| a.0.total_cmp(&b.0))?))
    }

    fn median_ratio(&self) -> Option<f64> {
        median(self.comparisons.iter().filter_map(Comparison::ratio).collect())
    }

    /// A Markdown table, to be put into `docs/reference/benchmarks.md` as it is.
    pub fn to_table(&self) -> String {
        let mut text = format!(
            "Scale {}, {} rounds of {} s, write + fdatasync {:.2} ms (median).\n",
            self.scale, self.rounds, self.seconds, self.fsync_millis
        );
        text += "\n| name | workload | clients | PostgreSQL/s | Quorate/s | ratio | PostgreSQL µs \
                 | Quorate µs | allocations | failed |\n";
        text += "| --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |\n";
        for comparison in &self.comparisons {
            let [postgres, quorate] = comparison.medians(|run| Some(run.per_second));
            let micros = comparison.medians(|run| Some(run.processor_micros));
            writeln!(
                text,
                "| `{}` | {} | {} | {} | {} | {} | {} | {} | {} | {} |",
                comparison.workload.name,
                comparison.workload.what,
                comparison.workload.clients,
                shown_rate(postgres),
                shown_rate(quorate),
                shown(comparison.ratio(), 2),
                shown(micros[0], 1),
                shown(micros[1], 1),
                shown(comparison.medians(|run| run.allocations)[1], 0),
                comparison.sum(1, |run| run.failed),
            )
            .expect("writing to a string does not fail");
        }
        if let Some((mean, (lowest, name))) = self.summary() {
            text += &format!(
                "\n- All {} workloads: geometric mean **{mean:.2}**, median {}, lowest {lowest:.2} (`{name}`).",
                self.comparisons.len(),
                shown(self.median_ratio(), 2)
            );
        }
        if let Some(peak) = self.peak_mib {
            text += &format!("\n- Quorate's resident memory peaks at {peak:.0} MiB.");
        }
        text
    }

    pub fn to_json(&self) -> Value {
        let settings: serde_json::Map<String, Value> = self
            .postgres_settings
            .iter()
            .map(|(name, value)| (name.clone(), json!(value)))
            .collect();
        let one = |comparison: &Comparison<'_>, target: usize| {
            let per_second: Vec<f64> =
                comparison.runs[target].iter().map(|run| run.per_second).collect();
            json!({
                "per_second": median(per_second.clone()),
                "per_second_of_rounds": per_second,
                "processor_micros": comparison.medians(|run| Some(run.processor_micros))[target],
                "allocations": comparison.medians(|run| run.allocations)[target],
                "transaction_millis": comparison.medians(|run| run.median_millis)[target],
                "commit_millis": comparison.medians(|run| run.commit_millis)[target],
                "failed": comparison.sum(target, |run| run.failed),
                "retried": comparison.sum(target, |run| run.retried),
            })
        };
        let workloads: Vec<Value> = self
            .comparisons
            .iter()
            .map(|comparison| {
                json!({
                    "workload": comparison.workload.name,
                    "clients": comparison.workload.clients,
                    "postgres": one(comparison, 0),
                    "quorate": one(comparison, 1),
                    "exchange_micros": median(comparison.exchange_micros.clone()),
                    "quiet": comparison.quiet().map(|quiet| json!({
                        "rounds": quiet.rounds,
                        "postgres_micros": quiet.micros[0],
                        "quorate_micros": quiet.micros[1],
                        "exchange_micros": quiet.exchange,
                    })),
                    "ratio": comparison.ratio(),
                    "goal": comparison.workload.goal,
                })
            })
            .collect();
        json!({
            "scale": self.scale,
            "rounds": self.rounds,
            "seconds": self.seconds,
            "fsync_millis": self.fsync_millis,
            "postgres_settings": settings,
            "peak_mib": self.peak_mib,
            "geometric_mean": self.summary().map(|(mean, _)| mean),
            "median_ratio": self.median_ratio(),
            "lowest_ratio": self.summary().map(|(_, (lowest, _))| lowest),
            "workloads": workloads,
        })
    }
}

fn shown_rate(rate: Option<f64>) -> String {
    let decimals = match rate {
        // A load that takes minutes has a rate far below 1.
        Some(..1.0) => 4,
        Some(..100.0) => 2,
        _ => 0,
    };
    shown(rate, decimals)
}

fn shown(number: Option<f64>, decimals: usize) -> String {
    number.map_or_else(|| "–".to_owned(), |number| format!("{number:.decimals$}"))
}

/// The median of `numbers`. For an even count, it is the mean of the two middle values.
pub fn median(mut numbers: Vec<f64>) -> Option<f64> {
    numbers.sort_by(f64::total_cmp);
    let middle = numbers.len() / 2;
    match numbers.len() {
        0 => None,
        length if length % 2 == 1 => Some(numbers[middle]),
        _ => Some((numbers[middle - 1] + numbers[middle]) / 2.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::versus_postgres::WORKLOADS;

    fn run(per_second: f64) -> Measurement {
        let none = None;
        Measurement {
            per_second,
            processor_micros: per_second / 10.0,
            allocations: Some(7.0),
            median_millis: none,
            commit_millis: none,
            failed: 1,
            retried: 2,
        }
    }

    #[test]
    fn median_handles_empty_odd_and_even_counts() {
        assert_eq!(median(vec![]), None);
        assert_eq!(median(vec![3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(vec![4.0, 1.0, 2.0, 3.0]), Some(2.5));
    }

    /// The least noisy rounds are those in which the baseline server used the least CPU time.
    #[test]
    fn benchmark_report_selects_the_least_noisy_rounds() {
        let mut comparison = Comparison::new(&WORKLOADS[0]);
        // Each pair describes one benchmark round. The first number scales the CPU times of both
        // databases, and the second is the CPU time of the baseline server. The databases are
        // fastest in the first round, but that round must not be chosen, because its baseline was
        // slow.
        for (micros, exchange) in [(10.0, 20.0), (30.0, 11.0), (50.0, 19.0), (40.0, 10.0)] {
            comparison.add(0, run(20.0 * micros));
            comparison.add(1, run(10.0 * micros));
            comparison.exchange_micros.push(exchange);
        }
        let quiet = comparison.quiet().expect("there are rounds");
        assert_eq!((quiet.rounds, quiet.exchange, quiet.micros), (2, 10.5, [70.0, 35.0]));
        assert!(Comparison::new(&WORKLOADS[0]).quiet().is_none());
    }

    #[test]
    fn benchmark_throughput_ratio_is_computed_from_medians() {
        let mut comparison = Comparison::new(&WORKLOADS[0]);
        for (postgres, quorate) in [(100.0, 90.0), (200.0, 160.0), (900.0, 170.0)] {
            comparison.add(0, run(postgres));
            comparison.add(1, run(quorate));
        }
        let report = Report {
            scale: 1,
            rounds: 3,
            seconds: 10,
            fsync_millis: 0.4,
            postgres_settings: vec![("fsync".to_owned(), "on".to_owned())],
            peak_mib: None,
            comparisons: vec![comparison],
        };
        assert_eq!(report.to_json()["workloads"][0]["ratio"], 0.8);
        let row = "| one account by key (-S) | 8 | 200 | 160 | 0.80 | 20.0 | 16.0 | 7 | 3 |";
        assert!(report.to_table().contains(row), "{}", report.to_table());
    }

    #[test]
    fn geometric_mean_covers_every_workload() {
        let compare = |workload: &'static Workload| {
            let mut comparison = Comparison::new(workload);
            comparison.add(0, run(100.0));
            comparison.add(
                1,
                run(match workload.name {
                    "locking-queue" => 25.0,
                    "count" => 400.0,
                    _ => 100.0,
                }),
            );
            comparison
        };
        let report = Report {
            scale: 1,
            rounds: 1,
            seconds: 1,
            fsync_millis: 0.4,
            postgres_settings: Vec::new(),
            peak_mib: Some(512.0),
            comparisons: WORKLOADS.iter().map(compare).collect(),
        };
        let table = report.to_table();
        assert!(
            table.contains(
                "All 24 workloads: geometric mean **1.00**, median 1.00, lowest 0.25 (`locking-queue`)"
            ),
            "{table}"
        );
        assert!(table.contains("peaks at 512 MiB"), "{table}");
    }
}
