//! The results of a run, in the form that `--json` prints.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use html_report::{Fault, Timeline};
use serde::{Serialize, Serializer};

use crate::counter::CounterReport;
use crate::error::BenchError;
use crate::record::Record;
use crate::survey::Survey;

/// Latencies of one kind of operation, in milliseconds.
#[derive(Clone, Debug, Serialize)]
pub struct Latency {
    pub count: u64,
    pub mean_ms: f64,
    pub p50_ms: f64,
    pub p90_ms: f64,
    pub p95_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    pub maximum_ms: f64,
    /// The median in units of [`Report::round_trip_ms`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p50_round_trips: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_round_trips: Option<f64>,
}

/// The results of one site's clients.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Report {
    /// `None` if the run is not divided by region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    pub workload: &'static str,
    pub server_version: String,
    /// The result of `version()`.
    pub server: String,
    /// The sessions' `quorate.concurrency`; `None` on PostgreSQL.
    pub concurrency: Option<String>,
    /// The round trip from the site's server to the nearest other region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round_trip_ms: Option<f64>,
    /// The round trip from the clients to their server, which every statement includes.
    pub client_round_trip_ms: f64,
    pub clients: usize,
    /// The requested transactions per second; `None` in a closed loop.
    pub rate: Option<f64>,
    pub seed: u64,
    pub measured_seconds: f64,
    /// Acknowledged transactions.
    pub committed: u64,
    /// Leaves out the transactions that were still running at the end.
    pub committed_per_second: f64,
    /// TPC-C only: committed New-Order transactions per minute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub new_orders_per_minute: Option<f64>,
    /// The number of attempts that ended in a serialization failure (40001) or a deadlock (40P01).
    pub conflicts: u64,
    /// The number of attempts that an overloaded server refused (53000).
    pub refused: u64,
    /// The number of attempts that reached `--timeout`. Each also has an unknown outcome.
    pub timeouts: u64,
    pub retries: u64,
    /// Transactions whose last attempt conflicted or was refused.
    pub gave_up: u64,
    /// Transactions that lost their connection during COMMIT.
    pub unknown_outcomes: u64,
    pub reconnects: u64,
    /// With `--rate`: the number of transactions that were scheduled but had not started when the
    /// benchmark ended, or within `--timeout`.
    pub not_begun: u64,
    pub errors_by_sqlstate: BTreeMap<String, u64>,
    pub latencies: BTreeMap<&'static str, Latency>,
    /// The latency of every transaction that was due, whatever its outcome. One that was never
    /// started has waited until the end of the run.
    pub overall_latency: Option<Latency>,
    #[serde(skip)]
    pub timeline: Timeline,
    /// The periods in which a client had no connection.
    #[serde(skip)]
    pub outages: Vec<(Duration, Duration)>,
    /// The cumulative latency distribution for plots, as (milliseconds, percentile).
    #[serde(skip)]
    pub curves: BTreeMap<&'static str, Vec<(f64, f64)>>,
    /// How many times the workload's invariants were checked before, during and after the
    /// benchmark.
    pub invariant_checks: u64,
    /// Whether `--verify` was given.
    pub verified: bool,
    /// Descriptions of the failed consistency checks. Empty if all checks passed.
    pub violations: Vec<String>,
    /// See [`Measurement::error`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

fn summarize(histogram: &Histogram<u64>) -> Latency {
    let quantile = |quantile: f64| histogram.value_at_quantile(quantile) as f64 / 1_000.0;
    Latency {
        count: histogram.len(),
        mean_ms: histogram.mean() / 1_000.0,
        p50_ms: quantile(0.5),
        p90_ms: quantile(0.9),
        p95_ms: quantile(0.95),
        p99_ms: quantile(0.99),
        p999_ms: quantile(0.999),
        maximum_ms: histogram.max() as f64 / 1_000.0,
        p50_round_trips: None,
        p99_round_trips: None,
    }
}

fn summarize_all(record: &Record) -> BTreeMap<&'static str, Latency> {
    record
        .latencies
        .iter()
        .map(|(operation, histogram)| (*operation, summarize(histogram)))
        .collect()
}

fn curves(record: &Record) -> BTreeMap<&'static str, Vec<(f64, f64)>> {
    let curve = |histogram: &Histogram<u64>| {
        let percents = (0..=99).map(f64::from).chain([99.5, 99.9, 100.0]);
        let time = |percent: f64| histogram.value_at_percentile(percent) as f64 / 1_000.0;
        percents.map(|percent| (time(percent), percent)).collect()
    };
    record.latencies.iter().map(|(operation, found)| (*operation, curve(found))).collect()
}

impl Report {
    /// The figures of `record`. The caller adds the parameters of the run.
    pub(crate) fn of_record(record: Record, measured: Duration) -> Report {
        Report {
            measured_seconds: measured.as_secs_f64(),
            committed: record.committed,
            committed_per_second: record.timely_commits.values().sum::<u64>() as f64
                / measured.as_secs_f64(),
            conflicts: record.conflicts,
            refused: record.refused,
            timeouts: record.timeouts,
            retries: record.retries,
            gave_up: record.gave_up,
            unknown_outcomes: record.unknown,
            reconnects: record.reconnects,
            not_begun: record.not_begun,
            latencies: summarize_all(&record),
            overall_latency: record.waits.as_ref().map(summarize),
            curves: curves(&record),
            errors_by_sqlstate: record.errors,
            timeline: record.timeline,
            outages: record.outages,
            ..Report::default()
        }
    }

    pub(crate) fn add_survey(&mut self, survey: Survey) {
        for latency in self.latencies.values_mut().chain(&mut self.overall_latency) {
            latency.p50_round_trips = survey.round_trip_ms.map(|unit| latency.p50_ms / unit);
            latency.p99_round_trips = survey.round_trip_ms.map(|unit| latency.p99_ms / unit);
        }
        self.server_version = survey.server_version;
        self.server = survey.server;
        self.concurrency = survey.concurrency;
        self.round_trip_ms = survey.round_trip_ms;
        self.client_round_trip_ms = survey.client_round_trip_ms;
    }

    /// The latency of each operation, and then the overall latency.
    pub(crate) fn latency_rows(&self) -> impl Iterator<Item = (&'static str, &Latency)> {
        let each = self.latencies.iter().map(|(operation, latency)| (*operation, latency));
        each.chain(self.overall_latency.iter().map(|latency| ("overall", latency)))
    }
}

/// The results of all sites over one period.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Measurement {
    pub workload: &'static str,
    /// Has at least one entry.
    pub regions: Vec<Report>,
    /// The regions that had no ready node with a usable address.
    pub skipped_regions: Vec<String>,
    pub checks: u64,
    pub violations: Vec<String>,
    /// Why the final checks, or the later measurements, could not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether that error is a failure to connect, which has its own exit code.
    #[serde(skip)]
    pub is_unreachable: bool,
    #[serde(skip)]
    pub events: Vec<Fault>,
}

impl Measurement {
    pub(crate) fn note_later_failure(&mut self, error: &BenchError) {
        self.is_unreachable |= matches!(error, BenchError::Connect(_));
        self.error.get_or_insert_with(|| format!("a later measurement could not run: {error}"));
    }

    pub(crate) fn committed_per_second(&self) -> f64 {
        self.regions.iter().map(|report| report.committed_per_second).sum()
    }

    /// Zero in a closed loop.
    pub(crate) fn offered_per_second(&self) -> f64 {
        self.regions.iter().filter_map(|report| report.rate).sum()
    }

    /// If the run is not divided by region, its only report, with the results of the checks.
    pub(crate) fn undivided(&self) -> Option<Report> {
        let only = self.regions.first().filter(|report| report.region.is_none())?.clone();
        Some(Report {
            invariant_checks: self.checks,
            violations: self.violations.clone(),
            error: self.error.clone(),
            ..only
        })
    }
}

/// Serializes a measurement that is not divided by region as its only report.
pub(crate) struct Flattened<'a>(pub(crate) &'a Measurement);

impl Serialize for Flattened<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        flatten(self.0, serializer)
    }
}

fn flatten<S: Serializer>(run: &Measurement, serializer: S) -> Result<S::Ok, S::Error> {
    match run.undivided() {
        Some(report) => report.serialize(serializer),
        None => run.serialize(serializer),
    }
}

/// The result of the `check` action.
#[derive(Clone, Debug, Serialize)]
pub struct CheckReport {
    pub workload: &'static str,
    pub checks: u64,
    pub violations: Vec<String>,
}

/// The report of one `quorate bench` command, with a variant for each kind of report.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum ActionReport {
    Run(#[serde(serialize_with = "flatten")] Measurement),
    Counter(CounterReport),
    /// One measurement for each of `--rates`. There is at least one.
    Rates {
        workload: &'static str,
        #[serde(serialize_with = "crate::counter::flatten_each")]
        rates: Vec<Measurement>,
    },
    /// One report for each concurrency mode.
    Modes {
        workload: &'static str,
        modes: Vec<ActionReport>,
    },
    Check(CheckReport),
}

impl ActionReport {
    /// Whether all checks passed.
    pub fn passed(&self) -> bool {
        match self {
            Self::Run(report) => report.violations.is_empty(),
            Self::Counter(report) => report.violations.is_empty(),
            Self::Rates { rates, .. } => rates.iter().all(|run| run.violations.is_empty()),
            Self::Modes { modes, .. } => modes.iter().all(Self::passed),
            Self::Check(report) => report.violations.is_empty(),
        }
    }

    /// Why the command is incomplete, although it has figures.
    pub fn error(&self) -> Option<&str> {
        self.measurements().into_iter().find_map(|(_, run)| run.error.as_deref())
    }

    /// Every measurement, with a title.
    pub(crate) fn measurements(&self) -> Vec<(String, &Measurement)> {
        let title = |name: &str, run: &Measurement| match &run.regions[0].concurrency {
            Some(mode) => format!("{name}, {mode} mode"),
            None => name.to_owned(),
        };
        match self {
            Self::Run(run) => vec![(title(run.workload, run), run)],
            Self::Counter(report) => {
                report.rounds().map(|(name, run)| (title(&name, run), run)).collect()
            }
            Self::Rates { workload, rates } => {
                let name =
                    |run: &Measurement| format!("{workload} at {:.0}/s", run.offered_per_second());
                rates.iter().map(|run| (title(&name(run), run), run)).collect()
            }
            Self::Modes { modes, .. } => modes.iter().flat_map(Self::measurements).collect(),
            Self::Check(_) => Vec::new(),
        }
    }

    pub(crate) fn print(&self, as_json: bool) -> Result<(), BenchError> {
        let text = if as_json {
            serde_json::to_string_pretty(self)
                .map_err(|error| BenchError::Output(std::io::Error::other(error)))?
                + "\n"
        } else {
            crate::text::render(self)
        };
        exit::output::print(format_args!("{text}"));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::TransactionResult;
    use crate::text::render;

    fn report(region: Option<&str>, violations: Vec<String>) -> ActionReport {
        let mut record = Record::default();
        for latency in (1..=100).map(Duration::from_millis) {
            record.add("transfer", latency, &[], &TransactionResult::Committed);
        }
        record.errors.insert("23505".to_owned(), 2);
        record.add_waits(Duration::from_secs(1), 10);
        let figures = Report::of_record(record, Duration::from_secs(2));
        let mut report = Report { region: region.map(str::to_owned), verified: true, ..figures };
        report.add_survey(Survey {
            server_version: "16".to_owned(),
            server: "PostgreSQL 16".to_owned(),
            concurrency: None,
            round_trip_ms: Some(20.0),
            client_round_trip_ms: 30.0,
        });
        let regions = vec![report];
        ActionReport::Run(Measurement { regions, checks: 3, violations, ..Measurement::default() })
    }

    #[test]
    fn report_percentiles_match_the_recorded_latencies() {
        let json = serde_json::to_value(report(None, Vec::new())).expect("serializable");
        for (path, expected) in [
            ("/latencies/transfer/p50_ms", 50.0),
            ("/latencies/transfer/p99_ms", 99.0),
            ("/latencies/transfer/maximum_ms", 100.0),
            ("/latencies/transfer/p50_round_trips", 2.5),
            ("/overall_latency/p99_ms", 1_000.0),
        ] {
            let found = json.pointer(path).and_then(serde_json::Value::as_f64).expect(path);
            assert!((found - expected).abs() / expected < 0.002, "{path}: {found}");
        }
    }

    #[test]
    fn bench_report_says_whether_the_checks_passed() {
        let text = render(&report(None, Vec::new()));
        assert!(text.contains("verified: all checks passed (3 checks)"), "{text}");
        assert!(text.contains("error 23505        2"), "{text}");
        for region in [None, Some("east")] {
            let broken = report(region, vec!["account 1 is missing".to_owned()]);
            let modes = vec![report(region, Vec::new()), broken];
            let both = ActionReport::Modes { workload: "bank", modes };
            assert!(!both.passed());
            assert!(render(&both).ends_with("VIOLATED (3 checks)\n  account 1 is missing\n"));
        }
    }

    #[test]
    fn bench_report_shows_round_trips_and_warns_of_distant_clients() {
        let text = render(&report(Some("east"), Vec::new()));
        assert!(text.contains("  2.50     4.95\n"), "{text}");
        assert!(text.contains("east: each statement includes 30.0 ms"), "{text}");
    }
}
