//! The reports: a table for the terminal, and an HTML page that charts latencies and faults for
//! each run.

use std::fmt::Write;

use html_report::{Anomaly, Block, Fault, Section, Table, Timeline, Verdict};

use crate::campaign::{Campaign, Entry, layout_name};
use crate::gauges;
use crate::layout::Layout;
use crate::nemesis::Nemesis;
use crate::network::Wiring;
use crate::scenarios::{Availability, reaction};
use crate::verdict::{Report, name};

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

fn verdict(is_valid: bool) -> Verdict {
    if is_valid { Verdict::Valid } else { Verdict::Invalid }
}

pub fn page(entries: &[Entry], campaign: &Campaign) -> String {
    let is_valid = entries.iter().all(|entry| entry.is_valid);
    let facts = [
        ("seconds per run", campaign.time.as_secs()),
        ("clients per workload", campaign.clients as u64),
        ("seed", campaign.seed),
    ];
    html_report::render(&html_report::Report {
        title: "Black box".to_owned(),
        verdict: Some((verdict(is_valid), totals(entries).trim().to_owned())),
        facts: facts.map(|(name, value)| (name.to_owned(), value.to_string())).into(),
        sections: entries.iter().map(|entry| entry.section.clone()).collect(),
    })
}

/// One run's part of the HTML page.
pub fn section(layout: &str, report: &Report) -> Section {
    let mut blocks: Vec<Block> = report.all_findings().map(finding).collect();
    let (transactions, faults) = (report.transactions(), report.faults.0);
    blocks.push(Block::Text(format!("{transactions} transactions, {faults} faults")));
    let mut chart = Timeline::default();
    report.timeline.samples.iter().for_each(|sample| sample.add_to(&mut chart));
    let faults = report.faults.1.iter();
    let faults = faults.map(|one| Fault { name: name(one.kind), from: one.from, to: one.to });
    let series = vec![("all clients".to_owned(), chart)];
    blocks.push(Block::Timelines { series, faults: faults.collect() });
    blocks.extend(gauges::charts(&report.gauges));
    let workloads = report.verdicts.iter().map(|one| {
        vec![name(one.workload), one.transactions.to_string(), one.evaluation.summary.clone()]
    });
    let errors = report.timeline.codes.iter().map(|(code, errors)| {
        vec![format!("SQLSTATE {code}"), errors.times.to_string(), errors.message.clone()]
    });
    let columns = ["workload or error", "count", "details"].map(str::to_owned).into();
    blocks.push(Block::Table(Table { columns, rows: workloads.chain(errors).collect() }));
    blocks.extend(report.availability.summary().map(Block::Text));
    let title = format!("{layout} × {}", name(report.nemesis));
    Section { title, verdict: Some(verdict(report.is_valid())), blocks }
}

pub fn broken(layout: &str, nemesis: Nemesis, why: &str) -> Section {
    let title = format!("{layout} × {}", name(nemesis));
    Section { title, verdict: Some(Verdict::Invalid), blocks: vec![finding(why.to_owned())] }
}

fn finding(explanation: String) -> Block {
    Block::Anomaly(Anomaly { name: "Finding".to_owned(), explanation, cycle: Vec::new() })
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
            section: Section::default(),
        };
        let entries = [entry(Layout::Three, true), entry(Layout::Regions, false)];
        let table = table(&entries, &[Some(Layout::Three), Some(Layout::Regions)]);
        let line = "| `kill` | valid: 7 transactions, 2 faults | **1 of 1 not valid** |";
        assert!(table.contains(line), "{table}");
        assert!(table.contains("2 runs, 14 transactions, 4 faults, 1 not valid"), "{table}");
    }
}
