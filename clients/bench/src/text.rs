//! Formats the reports for a terminal. The HTML report shares the table of counts and the notes.

use html_report::Table;

use crate::counter::CounterReport;
use crate::report::{ActionReport, Measurement, Report};
use crate::sites::why_skipped;

/// A client that is farther than this from its server is probably in another region.
const DISTANT_CLIENT_MS: f64 = 5.0;

pub(crate) fn render(report: &ActionReport) -> String {
    let mut lines = match report {
        ActionReport::Run(run) => match run.undivided() {
            Some(report) => undivided(&report),
            None => by_region(run),
        },
        ActionReport::Counter(report) => counter(report),
        ActionReport::Rates { rates, .. } => by_rate(rates),
        ActionReport::Check(report) => {
            verdict("all checks passed", report.checks, &report.violations)
        }
        ActionReport::Modes { modes, .. } => {
            return modes.iter().map(render).collect::<Vec<_>>().join("\n");
        }
    };
    lines.extend(report.error().map(|error| format!("INCOMPLETE: {error}")));
    lines.join("\n") + "\n"
}

fn verdict(success: &str, checks: u64, violations: &[String]) -> Vec<String> {
    let verdict = if violations.is_empty() { success } else { "VIOLATED" };
    let details = violations.iter().map(|violation| format!("  {violation}"));
    std::iter::once(format!("{verdict} ({checks} checks)")).chain(details).collect()
}

/// The workload, the mode and the load of a site.
fn heading(report: &Report) -> String {
    let mode = report.concurrency.as_ref().map_or(String::new(), |mode| format!(", {mode} mode"));
    format!("{}{mode}, {}", report.workload, load(report))
}

pub(crate) fn load(report: &Report) -> String {
    let each = if report.region.is_some() { " per region" } else { "" };
    let kind = match report.rate {
        Some(rate) => format!("open loop at {}/s", (rate * 1e3).round() / 1e3),
        None => "closed loop".to_owned(),
    };
    format!("{kind}, {} clients{each}", report.clients)
}

fn undivided(report: &Report) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = |label: &str, value: String| lines.push(format!("{label:18} {value}"));
    line("workload", heading(report));
    line("server", report.server_version.clone());
    line("seed", report.seed.to_string());
    line("measured", format!("{:.1} s", report.measured_seconds));
    line("committed", format!("{} ({:.1}/s)", report.committed, report.committed_per_second));
    if let Some(rate) = report.new_orders_per_minute {
        line("tpmC", format!("{rate:.1}"));
    }
    line("conflicts", format!("{} ({} retries)", report.conflicts, report.retries));
    if report.refused + report.timeouts > 0 {
        line("refused", report.refused.to_string());
        line("timeouts", report.timeouts.to_string());
    }
    line("gave up", report.gave_up.to_string());
    line("unknown outcomes", report.unknown_outcomes.to_string());
    line("reconnects", report.reconnects.to_string());
    if report.rate.is_some() {
        line("not started", report.not_begun.to_string());
    }
    for (code, count) in &report.errors_by_sqlstate {
        line(&format!("error {code}"), count.to_string());
    }
    lines.push(String::new());
    lines.push(format!(
        "{:16} {:>9} {:>9} {:>9} {:>9} {:>9} {:>9} {:>9} {:>9}",
        "latency ms", "count", "mean", "p50", "p90", "p95", "p99", "p99.9", "max"
    ));
    for (operation, latency) in report.latency_rows() {
        lines.push(format!(
            "{operation:16} {:>9} {:>9.3} {:>9.3} {:>9.3} {:>9.3} {:>9.3} {:>9.3} {:>9.3}",
            latency.count,
            latency.mean_ms,
            latency.p50_ms,
            latency.p90_ms,
            latency.p95_ms,
            latency.p99_ms,
            latency.p999_ms,
            latency.maximum_ms
        ));
    }
    if !report.violations.is_empty() || (report.invariant_checks > 0 && report.error.is_none()) {
        let success =
            if report.verified { "verified: all checks passed" } else { "the invariant held" };
        lines.push(String::new());
        lines.extend(verdict(success, report.invariant_checks, &report.violations));
    }
    lines
}

fn by_region(run: &Measurement) -> Vec<String> {
    let first = &run.regions[0];
    let mut lines = vec![format!("{}, seed {}", heading(first), first.seed)];
    lines.extend(tables(run));
    lines.extend(notes(run));
    if !run.violations.is_empty() || (run.checks > 0 && run.error.is_none()) {
        lines.extend(verdict("all checks passed", run.checks, &run.violations));
    }
    lines
}

fn by_rate(runs: &[Measurement]) -> Vec<String> {
    let first = &runs[0].regions[0];
    let mode = first.concurrency.as_ref().map_or(String::new(), |mode| format!(", {mode} mode"));
    let heading =
        format!("{}{mode}, {} clients, seed {}", first.workload, first.clients, first.seed);
    let mut lines = vec![heading, String::new()];
    lines.extend(aligned(&crate::sweep::table(runs), 0));
    let checks = runs.iter().map(|run| run.checks).sum();
    let violations: Vec<String> = runs.iter().flat_map(|run| run.violations.clone()).collect();
    if !violations.is_empty() || (checks > 0 && runs.iter().all(|run| run.error.is_none())) {
        lines.push(String::new());
        lines.extend(verdict("all checks passed", checks, &violations));
    }
    lines
}

fn tables(run: &Measurement) -> Vec<String> {
    let blank = || vec![String::new()];
    [blank(), aligned(&counts(run), 1), blank(), aligned(&latencies(run), 2), blank()].concat()
}

fn counter(report: &CounterReport) -> Vec<String> {
    let mut lines = vec![heading(&report.plain[0].regions[0])];
    for (name, run) in report.rounds() {
        let Some(report) = run.undivided() else {
            lines.push(format!("{name}: {:.1}/s", run.committed_per_second()));
            lines.extend(tables(run));
            lines.extend(notes(run));
            continue;
        };
        let latency = report.latencies.get("add");
        let (p50, p99) = latency.map_or((0.0, 0.0), |found| (found.p50_ms, found.p99_ms));
        lines.push(format!(
            "{name}: {:>10.1}/s  p50 {p50:.3} ms  p99 {p99:.3} ms  {} conflicts, {} gave up, \
             {} unknown",
            report.committed_per_second, report.conflicts, report.gave_up, report.unknown_outcomes
        ));
    }
    let delta = match report.delta_per_second.zip(report.ratio) {
        Some((rate, ratio)) => format!("delta {rate:.1}/s, ratio {ratio:.1}"),
        None => "delta not measured".to_owned(),
    };
    lines.push(format!("medians: plain {:.1}/s, {delta}", report.plain_per_second));
    lines.extend(verdict("the sums are exact", report.checks, &report.violations));
    lines
}

/// A cell's column and value.
type Cell = (&'static str, Option<String>);

/// Leaves out the columns that have no value in any row.
fn table<const N: usize>(rows: &[[Cell; N]]) -> Table {
    let used: Vec<usize> =
        (0..N).filter(|at| rows.iter().any(|row| row[*at].1.is_some())).collect();
    let values =
        |row: &[Cell; N]| used.iter().map(|at| row[*at].1.clone().unwrap_or_default()).collect();
    Table {
        columns: used.iter().map(|at| rows[0][*at].0.to_owned()).collect(),
        rows: rows.iter().map(values).collect(),
    }
}

pub(crate) fn counts(run: &Measurement) -> Table {
    let decimal = |value: f64| format!("{value:.1}");
    let row = |report: &Report| {
        [
            ("region", report.region.clone()),
            ("commits/s", Some(decimal(report.committed_per_second))),
            ("tpmC", report.new_orders_per_minute.map(decimal)),
            ("conflicts", Some(report.conflicts.to_string())),
            ("refused", (report.refused > 0).then(|| report.refused.to_string())),
            ("timeouts", (report.timeouts > 0).then(|| report.timeouts.to_string())),
            ("retries", Some(report.retries.to_string())),
            ("gave up", Some(report.gave_up.to_string())),
            ("unknown", Some(report.unknown_outcomes.to_string())),
            ("reconnects", Some(report.reconnects.to_string())),
            ("not started", report.rate.map(|_| report.not_begun.to_string())),
            ("RTT ms", report.round_trip_ms.map(decimal)),
        ]
    };
    table(&run.regions.iter().map(row).collect::<Vec<_>>())
}

fn latencies(run: &Measurement) -> Table {
    let decimal = |value: f64| format!("{value:.2}");
    let mut rows = Vec::new();
    for report in &run.regions {
        for (operation, latency) in report.latency_rows() {
            rows.push([
                ("region", report.region.clone()),
                ("latency ms", Some(operation.to_owned())),
                ("count", Some(latency.count.to_string())),
                ("p50", Some(decimal(latency.p50_ms))),
                ("p90", Some(decimal(latency.p90_ms))),
                ("p99", Some(decimal(latency.p99_ms))),
                ("p99.9", Some(decimal(latency.p999_ms))),
                ("max", Some(decimal(latency.maximum_ms))),
                ("p50/RTT", latency.p50_round_trips.map(decimal)),
                ("p99/RTT", latency.p99_round_trips.map(decimal)),
            ]);
        }
    }
    table(&rows)
}

/// The lines of a table. Its first `labels` columns are aligned to the left.
fn aligned(table: &Table, labels: usize) -> Vec<String> {
    let rows = || std::iter::once(&table.columns).chain(&table.rows);
    let cell = |(at, text): (usize, &String)| {
        let width = rows().map(|row| row[at].chars().count()).max().unwrap_or(0);
        if at < labels { format!("{text:width$}") } else { format!("{text:>width$}") }
    };
    rows().map(|row| row.iter().enumerate().map(cell).collect::<Vec<_>>().join("  ")).collect()
}

/// The errors, and whatever makes the figures misleading.
pub(crate) fn notes(run: &Measurement) -> Vec<String> {
    let mut notes = Vec::new();
    if !run.skipped_regions.is_empty() {
        notes.push(format!("not measured: {}", why_skipped(&run.skipped_regions)));
    }
    for report in &run.regions {
        let place = report.region.as_ref().map_or(String::new(), |name| format!("{name}: "));
        for (code, count) in &report.errors_by_sqlstate {
            notes.push(format!("{place}error {code}: {count}"));
        }
        if report.client_round_trip_ms > DISTANT_CLIENT_MS {
            notes.push(format!(
                "{place}each statement includes {:.1} ms between this machine and the server",
                report.client_round_trip_ms
            ));
        }
        if report.not_begun > 0 {
            notes.push(format!(
                "{place}{} transactions were not started, because the clients were busy or \
                 disconnected",
                report.not_begun
            ));
        }
    }
    if run.regions[0].rate.is_none() {
        notes.push("a closed loop understates stalls; to measure latency, give --rate".to_owned());
    }
    notes
}
