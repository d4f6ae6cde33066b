//! Describes the HTML report of `--report`, which has one section for each measurement.

use html_report::{Anomaly, Block, Fault, Percentiles, Section, Verdict};

use crate::options::BenchOptions;
use crate::report::{ActionReport, Measurement};
use crate::{sweep, text};

pub(crate) fn render(report: &ActionReport, options: &BenchOptions) -> String {
    let runs = report.measurements();
    let first = &runs.first().expect("only a run can have a report").1.regions[0];
    let checks: u64 = runs.iter().map(|(_, run)| run.checks).sum();
    let verdict = if !report.passed() {
        Some((Verdict::Invalid, "An invariant of the workload was violated.".to_owned()))
    } else if let Some(error) = report.error() {
        Some((Verdict::Inconclusive, format!("The run is incomplete: {error}")))
    } else if runs.iter().any(|(_, run)| run.committed_per_second() == 0.0) {
        Some((Verdict::Inconclusive, "A measurement had no commits.".to_owned()))
    } else {
        (checks > 0).then(|| (Verdict::Valid, format!("All {checks} checks of invariants passed.")))
    };
    let goodput = sweep::section(report);
    let sections = runs.iter().map(|(title, run)| section(title, run));
    let load = match goodput {
        Some(_) => format!("open loop at several rates, {} clients", first.clients),
        None => text::load(first),
    };
    let facts = [
        ("Server", first.server.clone()),
        ("Load", load),
        ("Duration", format!("{:?}", options.duration)),
        ("Warm-up", format!("{:.1} s, shown only in the charts", options.warmup.as_secs_f64())),
        ("Options", options.workload_flags()),
        ("Seed", first.seed.to_string()),
    ];
    html_report::render(&html_report::Report {
        title: format!("quorate bench {}", first.workload),
        verdict,
        facts: facts.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
        sections: goodput.into_iter().chain(sections).collect(),
    })
}

fn section(title: &str, run: &Measurement) -> Section {
    let (mut percentiles, mut series, mut faults) = (Vec::new(), Vec::new(), run.events.clone());
    for report in &run.regions {
        percentiles.extend(report.latency_rows().map(|(operation, latency)| Percentiles {
            region: report.region.clone().unwrap_or_default(),
            operation: operation.to_owned(),
            count: latency.count,
            p50_ms: latency.p50_ms,
            p90_ms: latency.p90_ms,
            p99_ms: latency.p99_ms,
            p999_ms: latency.p999_ms,
            maximum_ms: latency.maximum_ms,
            round_trip_ms: report.round_trip_ms,
        }));
        let name = report.region.as_deref().unwrap_or("clients");
        series.push((name.to_owned(), report.timeline.clone()));
        for &(from, to) in &report.outages {
            faults.push(Fault { name: format!("{name} disconnected"), from, to });
        }
    }
    faults.sort_by_key(|fault| fault.from);
    let anomaly = |violation: &String| {
        let name = "Violated invariant".to_owned();
        Block::Anomaly(Anomaly { name, explanation: violation.clone(), cycle: Vec::new() })
    };
    let mut blocks: Vec<Block> = run.violations.iter().map(anomaly).collect();
    blocks.push(Block::Table(text::counts(run)));
    blocks.extend(text::notes(run).into_iter().map(Block::Text));
    blocks.extend([Block::Percentiles(percentiles), Block::Timelines { series, faults }]);
    let verdict = (!run.violations.is_empty()).then_some(Verdict::Invalid);
    Section { title: title.to_owned(), verdict, blocks }
}
