//! The reports: a table for the terminal, and an HTML page that charts latencies and faults for
//! each run.

use std::fmt::Write;
use std::time::Duration;

use crate::campaign::{Campaign, Entry, layout_name};
use crate::gauges;
use crate::layout::Layout;
use crate::nemesis::Nemesis;
use crate::network::Wiring;
use crate::scenarios::{Availability, reaction};
use crate::timeline::{End, Fault, Sample};
use crate::verdict::{Report, name};

/// The size of a chart, in SVG units.
const WIDTH: f64 = 900.0;
const HEIGHT: f64 = 120.0;
/// The latency axis is logarithmic, from 0.1 ms to 100 s.
const LEAST_POWER: f64 = -1.0;
const POWERS: f64 = 6.0;
/// The number of points per curve.
const STEPS: usize = 120;

const STYLE: &str = "body{font:14px system-ui;margin:2em auto;max-width:960px;color:#222}\
table{border-collapse:collapse}td,th{padding:2px 10px;text-align:left;border-bottom:1px solid #ddd}\
svg{width:100%;background:#fafafa}.bad{color:#b00;font-weight:bold}pre{white-space:pre-wrap}\
rect{fill:#e8a33d;opacity:.25}polyline{fill:none;stroke-width:1.3}text{font-size:9px;fill:#666}";

/// Formats a table with a row for each nemesis (kind of injected fault) and a column for each
/// cluster layout.
pub fn table(entries: &[Entry], layouts: &[Option<Layout>]) -> String {
    let names: Vec<String> = layouts.iter().map(|layout| layout_name(*layout)).collect();
    let mut text =
        format!("| nemesis | {} |\n|{}\n", names.join(" | "), " --- |".repeat(names.len() + 1));
    let mut nemeses: Vec<Nemesis> = entries.iter().map(|entry| entry.nemesis).collect();
    nemeses.sort_unstable();
    nemeses.dedup();
    for nemesis in nemeses {
        let cells = layouts.iter().map(|layout| {
            let here = entries.iter().filter(|one| one.nemesis == nemesis && one.layout == *layout);
            cell(here)
        });
        let cells: Vec<String> = cells.collect();
        // Writing to a string does not fail.
        let _ = writeln!(text, "| `{}` | {} |", name(nemesis), cells.join(" | "));
    }
    text + &totals(entries)
}

/// Formats the report table, which has a row for each failure scenario.
pub fn bad_days(entries: &[Entry], campaign: &Campaign, wiring: Wiring) -> String {
    let workloads: Vec<String> = campaign.groups.iter().flatten().copied().map(name).collect();
    let wired = match wiring {
        Wiring::Namespaces => "in network namespaces of their own",
        Wiring::Loopback => "on loopback behind proxies",
    };
    let mut text = format!(
        "Nodes {wired}; workloads {}; {} s each.\n\n\
         | bad day | layout | reaction | faults (on a leader) | longest commit of a survivor \
         | transactions | verdict |\n|{}\n",
        workloads.join(", "),
        campaign.time.as_secs(),
        " --- |".repeat(7)
    );
    for entry in entries {
        let Availability { leaders_hit, longest, .. } = entry.availability;
        let cells = [
            format!("`{}`", name(entry.nemesis)),
            layout_name(entry.layout),
            reaction(entry.nemesis).unwrap_or_default().to_owned(),
            format!("{} ({leaders_hit})", entry.faults),
            longest.map_or_else(|| "–".to_owned(), |took| format!("{:.2} s", took.as_secs_f64())),
            entry.transactions.to_string(),
            if entry.is_valid { "valid" } else { "**not valid**" }.to_owned(),
        ];
        let _ = writeln!(text, "| {} |", cells.join(" | "));
    }
    text + &totals(entries)
}

fn totals(entries: &[Entry]) -> String {
    let invalid = entries.iter().filter(|entry| !entry.is_valid).count();
    let transactions: u64 = entries.iter().map(|entry| entry.transactions).sum();
    let faults: u64 = entries.iter().map(|entry| entry.faults).sum();
    let runs = entries.len();
    format!("\n{runs} runs, {transactions} transactions, {faults} faults, {invalid} not valid\n")
}

fn cell<'a>(entries: impl Iterator<Item = &'a Entry>) -> String {
    let (mut runs, mut valid, mut transactions, mut faults) = (0, 0, 0, 0);
    for entry in entries {
        runs += 1;
        valid += u64::from(entry.is_valid);
        transactions += entry.transactions;
        faults += entry.faults;
    }
    match runs {
        0 => "–".to_owned(),
        _ if valid == runs => format!("valid: {transactions} transactions, {faults} faults"),
        _ => format!("**{} of {runs} not valid**", runs - valid),
    }
}

pub fn page(entries: &[Entry], campaign: &Campaign) -> String {
    let mut rows = String::new();
    for entry in entries {
        let verdict = if entry.is_valid { "valid" } else { "<span class=bad>not valid</span>" };
        let (layout, nemesis) = (layout_name(entry.layout), name(entry.nemesis));
        let _ = writeln!(
            rows,
            "<tr><td><a href=\"#{layout}-{nemesis}\">{layout} × {nemesis}</a><td>{verdict}<td>{}<td>{}",
            entry.transactions, entry.faults
        );
    }
    let sections: String = entries.iter().map(|entry| entry.section.as_str()).collect();
    let Campaign { time, clients, seed, .. } = campaign;
    format!(
        "<!doctype html><meta charset=utf-8><title>Quorate: black box</title><style>{STYLE}</style>\
         <h1>Black box</h1><p>{} s each, {clients} clients for each workload, seed {seed}. Curves: \
         <span style=color:#2a6fb0>half</span> and <span style=color:#b04a2a>99 of 100</span> commits were quicker, from 0.1 ms \
         below to 100 s above. Bars below: commits, and in red ends that clients do not know. Shaded: a fault at work. Small charts: \
         what each node used.</p>\
         <table><tr><th>run<th>verdict<th>transactions<th>faults\n{rows}</table>\n{sections}",
        time.as_secs()
    )
}

/// The HTML for one run.
pub fn section(layout: &str, report: &Report) -> String {
    let nemesis = name(report.nemesis);
    let mut text = format!("<h2 id=\"{layout}-{nemesis}\">{layout} × {nemesis}</h2>\n");
    text += &chart(&report.timeline.samples, &report.faults.1, report.time);
    text += &gauges::charts(&report.gauges, report.time);
    text += "<table>";
    for verdict in &report.verdicts {
        let (workload, summary) = (name(verdict.workload), &verdict.evaluation.summary);
        let _ = writeln!(text, "<tr><td>{workload}<td>{}<td>{summary}", verdict.transactions);
    }
    for (code, errors) in &report.timeline.codes {
        let message = escaped(&errors.message);
        let _ = writeln!(text, "<tr><td>SQLSTATE {code}<td>{}<td>{message}", errors.times);
    }
    text += "</table>\n";
    text.extend(report.availability.summary().map(|summary| format!("<p>{summary}</p>\n")));
    for finding in report.all_findings() {
        let _ = writeln!(text, "<pre class=bad>{}</pre>", escaped(&finding));
    }
    text
}

pub fn broken(layout: &str, nemesis: Nemesis, why: &str) -> String {
    let (nemesis, why) = (name(nemesis), escaped(why));
    format!("<h2 id=\"{layout}-{nemesis}\">{layout} × {nemesis}</h2>\n<pre class=bad>{why}</pre>\n")
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

fn chart(samples: &[Sample], faults: &[Fault], time: Duration) -> String {
    let x = |at: Duration| (at.as_secs_f64() / time.as_secs_f64()).min(1.0) * WIDTH;
    let mut steps: Vec<Vec<Duration>> = vec![Vec::new(); STEPS];
    let mut unknown = [0_usize; STEPS];
    for sample in samples {
        let step = ((x(sample.at) / WIDTH * STEPS as f64) as usize).min(STEPS - 1);
        match sample.end {
            End::Committed => steps[step].push(sample.took),
            End::Failed => {}
            End::Unknown => unknown[step] += 1,
        }
    }
    let mut text = format!("<svg viewBox=\"0 0 {WIDTH} {}\">", HEIGHT * 1.4);
    for Fault { kind, from, to } in faults {
        let (left, width) = (x(*from), (x(*to) - x(*from)).max(1.0));
        let kind = name(*kind);
        let _ = write!(
            text,
            "<rect x={left:.1} y=0 width={width:.1} height={HEIGHT}><title>{kind}</title></rect>"
        );
    }
    let most = steps.iter().map(Vec::len).max().unwrap_or(0).max(1) as f64;
    let (mut half, mut nearly_all) = (String::new(), String::new());
    let width = WIDTH / STEPS as f64;
    for (index, step) in steps.iter_mut().enumerate() {
        step.sort_unstable();
        let left = index as f64 * width;
        for (curve, share) in [(&mut half, 0.5), (&mut nearly_all, 0.99)] {
            let place = (step.len() as f64 * share) as usize;
            if let Some(took) = step.get(place) {
                let _ = write!(curve, "{:.1},{:.1} ", left + width / 2.0, y(*took));
            }
        }
        for (count, colour) in [(step.len(), "#2a6fb0"), (unknown[index], "#b00")] {
            let height = (count as f64 / most * HEIGHT * 0.35).min(HEIGHT * 0.35);
            let top = HEIGHT * 1.4 - height;
            let _ = write!(
                text,
                "<rect style=\"fill:{colour};opacity:.6\" x={left:.1} y={top:.1} width={:.1} height={height:.1} />",
                width * 0.8
            );
        }
    }
    let _ = writeln!(
        text,
        "<polyline stroke=#2a6fb0 points=\"{half}\" /><polyline stroke=#b04a2a points=\"{nearly_all}\" /></svg>"
    );
    text
}

fn y(took: Duration) -> f64 {
    let power = (took.as_secs_f64() * 1_000.0).max(1e-9).log10();
    HEIGHT * (1.0 - ((power - LEAST_POWER) / POWERS).clamp(0.0, 1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consistency_report_table_highlights_invalid_runs() {
        let entry = |layout, is_valid| Entry {
            layout: Some(layout),
            nemesis: Nemesis::Kill,
            is_valid,
            transactions: 7,
            faults: 2,
            availability: Availability::default(),
            section: String::new(),
        };
        let entries = [entry(Layout::Three, true), entry(Layout::Regions, false)];
        let table = table(&entries, &[Some(Layout::Three), Some(Layout::Regions)]);
        let line = "| `kill` | valid: 7 transactions, 2 faults | **1 of 1 not valid** |";
        assert!(table.contains(line), "{table}");
        assert!(table.contains("2 runs, 14 transactions, 4 faults, 1 not valid"), "{table}");
    }

    #[test]
    fn consistency_report_chart_draws_longer_latencies_higher() {
        let heights = [1, 10, 1_000].map(|millis| y(Duration::from_millis(millis)));
        assert!(heights[0] > heights[1] && heights[1] > heights[2] && heights[2] > 0.0);
    }
}
