//! `--rates`: one measurement at each offered load, which shows what a server does beyond its capacity.

use html_report::{Block, Section, Table};

use crate::driver::drive;
use crate::error::BenchError;
use crate::options::BenchOptions;
use crate::report::{ActionReport, Measurement, Report};
use crate::sites::Sites;
use crate::workload::Workload;

pub(crate) async fn run(
    options: &BenchOptions,
    sites: &Sites,
    workload: &Workload,
    mode: Option<&'static str>,
) -> Result<ActionReport, BenchError> {
    let mut rates = Vec::<Measurement>::new();
    for rate in &options.rates {
        let options = BenchOptions { rate: Some(*rate), ..options.clone() };
        match (drive(&options, sites, workload, mode).await, rates.last_mut()) {
            (Ok(run), _) => rates.push(run),
            (Err(error), None) => return Err(error),
            (Err(error), Some(last)) => {
                last.note_later_failure(&error);
                break;
            }
        }
    }
    Ok(ActionReport::Rates { workload: workload.name(), rates })
}

/// One row for each offered load, summed over the regions.
pub(crate) fn table(runs: &[Measurement]) -> Table {
    let row = |run: &Measurement| {
        let sum =
            |count: fn(&Report) -> u64| run.regions.iter().map(count).sum::<u64>().to_string();
        let latencies = run.regions.iter().flat_map(|report| report.latencies.values());
        vec![
            format!("{:.1}", run.offered_per_second()),
            format!("{:.1}", run.committed_per_second()),
            sum(|report| report.refused),
            sum(|report| report.timeouts),
            sum(|report| report.conflicts),
            sum(|report| report.not_begun),
            format!("{:.2}", latencies.map(|latency| latency.p99_ms).fold(0.0, f64::max)),
        ]
    };
    let columns =
        ["offered/s", "commits/s", "refused", "timeouts", "conflicts", "not started", "p99 ms"];
    Table { columns: columns.map(str::to_owned).into(), rows: runs.iter().map(row).collect() }
}

fn sweeps(report: &ActionReport) -> Vec<&[Measurement]> {
    match report {
        ActionReport::Rates { rates, .. } => vec![rates],
        ActionReport::Modes { modes, .. } => modes.iter().flat_map(sweeps).collect(),
        ActionReport::Run(_) | ActionReport::Counter(_) | ActionReport::Check(_) => Vec::new(),
    }
}

/// Plots goodput against offered load, with a line for each concurrency mode. `None` without `--rates`.
pub(crate) fn section(report: &ActionReport) -> Option<Section> {
    let (mut series, mut blocks) = (Vec::new(), Vec::new());
    for runs in sweeps(report) {
        let mode = runs[0].regions[0].concurrency.as_ref();
        let name = mode.map_or("goodput".to_owned(), |mode| format!("{mode} mode"));
        let points = runs.iter().map(|run| (run.offered_per_second(), run.committed_per_second()));
        blocks.extend([Block::Text(name.clone()), Block::Table(table(runs))]);
        series.push((name, points.collect()));
    }
    series.first()?;
    blocks.insert(0, Block::Goodput(series));
    Some(Section { title: "Goodput against offered load".to_owned(), verdict: None, blocks })
}
