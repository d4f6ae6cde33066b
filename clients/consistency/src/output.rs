//! The result as text, JSON and HTML, and the files of the history.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;

use exit::{Exit, eprintln, println};
use html_report::{Anomaly, Block, Fault, Report, Section, Table};
use serde_json::{Value, json};

use crate::options::Options;
use crate::record::{Observed, Record, Run};
use crate::verdict::{Checked, CheckedWorkload, Verdict, judge};
use crate::workload::Workload;
use crate::{edn, name};

/// Prints a line of progress.
pub fn note(line: &str) {
    eprintln!("{line}");
}

fn unwritable(path: &Path) -> impl Fn(io::Error) -> Exit {
    move |error| Exit::failure(format!("could not write {}: {error}", path.display()))
}

/// Fails before a run if its files could not be written after it.
pub fn prepare_files(options: &Options) -> Result<(), Exit> {
    if let Some(folder) = &options.elle {
        fs::create_dir_all(folder).map_err(unwritable(folder))?;
    }
    for path in options.save.iter().chain(&options.report) {
        File::options().create(true).append(true).open(path).map_err(unwritable(path))?;
    }
    Ok(())
}

/// Checks `record`, and writes all that `options` ask for. The result is printed even if a file
/// cannot be written, and an anomaly then still decides the exit code.
pub fn conclude(options: &Options, record: &Record) -> Result<Verdict, Exit> {
    let saved =
        options.save.iter().try_for_each(|path| save(record, path).map_err(unwritable(path)));
    let exported =
        options.elle.iter().try_for_each(|path| export(record, path).map_err(unwritable(path)));
    let run = &record.run;
    let checked = judge(record, options.model.unwrap_or(run.model), options.min_commits);
    let reported = options.report.iter().try_for_each(|path| {
        fs::write(path, html_report::render(&page(run, &checked))).map_err(unwritable(path))
    });
    let result =
        if options.json { format!("{:#}", json(run, &checked)) } else { text(run, &checked) };
    println!("{result}");
    match saved.and(exported).and(reported) {
        Err(exit) if checked.verdict == Verdict::Invalid => note(&exit.message),
        written => written?,
    }
    Ok(checked.verdict)
}

fn save(record: &Record, path: &Path) -> io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    record.write(&mut file)?;
    file.flush()
}

fn export(record: &Record, folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    for one in &record.workloads {
        if let Observed::Lists(lists) = &one.observed {
            let path = folder.join(format!("{}.edn", name(one.workload)));
            fs::write(path, edn::write(&lists.history))?;
        }
    }
    Ok(())
}

fn conclusion(checked: &Checked) -> String {
    let is_invalid = checked.verdict == Verdict::Invalid;
    let concerned = checked.workloads.iter().filter(|one| !is_invalid || !one.anomalies.is_empty());
    let (with_rules, with_model): (Vec<_>, Vec<_>) =
        concerned.map(|one| one.workload).partition(|one| one.application().is_some());
    let names: Vec<String> = with_rules.into_iter().map(name).collect();
    let model = (!with_model.is_empty()).then(|| format!("the {} model", name(checked.model)));
    let rules = (!names.is_empty()).then(|| format!("the rules of {}", names.join(", ")));
    let claim = Vec::from_iter(model.into_iter().chain(rules)).join(" and ");
    let commits: u64 = checked.workloads.iter().map(|one| one.committed).sum();
    match checked.verdict {
        Verdict::Valid => format!("{commits} commits satisfy {claim}"),
        Verdict::Invalid => format!("the history violates {claim}"),
        Verdict::Inconclusive => format!("no anomaly, but too little evidence for {claim}"),
    }
}

fn table<const N: usize>(columns: [&str; N], rows: impl Iterator<Item = [String; N]>) -> Table {
    Table { columns: columns.map(str::to_owned).into(), rows: rows.map(Vec::from).collect() }
}

fn workload_table(checked: &Checked) -> Table {
    let rows = checked.workloads.iter().map(|one| {
        let [committed, failed, unknown] =
            [one.committed, one.failed, one.unknown].map(|count| count.to_string());
        let verdict = one.verdict().word().to_owned();
        [name(one.workload), verdict, committed, failed, unknown, one.evidence.clone()]
    });
    table(["workload", "verdict", "committed", "failed", "unknown", "checked"], rows)
}

fn error_table(run: &Run) -> Table {
    let rows = run.errors.iter().map(|(code, errors)| {
        let message = errors.message.lines().next().unwrap_or_default();
        [code.clone(), errors.times.to_string(), message.to_owned()]
    });
    table(["SQLSTATE", "count", "first message"], rows)
}

/// The lines of a table, with numbers aligned to the right.
fn align(table: &Table) -> Vec<String> {
    let all = || std::iter::once(&table.columns).chain(&table.rows);
    let mut lines = vec![String::new(); all().count()];
    for column in 0..table.columns.len() {
        let width = all().map(|row| row[column].chars().count()).max().unwrap_or(0);
        let is_number =
            column > 0 && table.rows.iter().all(|row| row[column].parse::<f64>().is_ok());
        for (line, row) in lines.iter_mut().zip(all()) {
            let cell = row[column].as_str();
            let padding = " ".repeat(width - cell.chars().count());
            line.extend(if is_number { [&*padding, cell, "  "] } else { [cell, &*padding, "  "] });
        }
    }
    lines
}

pub fn text(run: &Run, checked: &Checked) -> String {
    let servers = checked.servers.iter().map(|(label, chart)| {
        let found = chart.percentiles(label, "");
        let [p50, p99] = [found.p50_ms, found.p99_ms].map(|millis| format!("{millis:.1}"));
        [found.region, found.count.to_string(), p50, p99]
    });
    let faults = run.faults.iter().map(|fault| {
        let [from, to] = [fault.from, fault.to].map(|at| format!("{:.1}", at.as_secs_f64()));
        [fault.name.clone(), from, to]
    });
    let tables = [
        workload_table(checked),
        table(["server", "committed", "p50 ms", "p99 ms"], servers),
        table(["fault", "from s", "to s"], faults),
        error_table(run),
    ];
    let mut lines = Vec::new();
    for table in tables.iter().filter(|table| !table.rows.is_empty()) {
        lines.extend(align(table));
        lines.push(String::new());
    }
    for one in &checked.workloads {
        for anomaly in &one.anomalies {
            lines.push(format!("{} in {}", anomaly.name, name(one.workload)));
            lines.push(format!("  {}", anomaly.explanation));
            for step in &anomaly.cycle {
                lines.push(format!("  {}: {}", step.transaction, step.operations.join("; ")));
            }
            lines.extend(anomaly.cycle.iter().map(|step| format!("  {}", step.reason)));
            lines.push(String::new());
        }
    }
    lines.extend(checked.doubts.iter().cloned());
    lines.push(format!("{}: {}", checked.verdict.word(), conclusion(checked)));
    // Servers and saved histories supply some of the text, which must not control the terminal.
    let printable = lines.iter().map(|line| line.trim_end().replace(char::is_control, " "));
    printable.collect::<Vec<_>>().join("\n")
}

fn json(run: &Run, checked: &Checked) -> Value {
    let anomaly = |anomaly: &Anomaly| {
        let cycle = anomaly.cycle.iter().map(|step| {
            json!({
                "transaction": step.transaction, "detail": step.detail,
                "operations": step.operations, "dependency": step.edge, "reason": step.reason,
            })
        });
        let cycle = Value::from_iter(cycle);
        json!({ "name": anomaly.name, "explanation": anomaly.explanation, "cycle": cycle })
    };
    let workloads = checked.workloads.iter().map(|one| {
        json!({
            "name": one.workload, "verdict": one.verdict().word(),
            "committed": one.committed, "failed": one.failed, "unknown": one.unknown,
            "anomalies": Value::from_iter(one.anomalies.iter().map(anomaly)),
        })
    });
    let servers = checked.servers.iter().map(|(label, chart)| {
        let html_report::Percentiles { count, p50_ms, p99_ms, .. } = chart.percentiles(label, "");
        json!({ "name": label, "committed": count, "p50_ms": p50_ms, "p99_ms": p99_ms })
    });
    let faults = run.faults.iter().map(|fault| {
        let (from, to) = (fault.from.as_secs_f64(), fault.to.as_secs_f64());
        json!({ "name": fault.name, "from_seconds": from, "to_seconds": to })
    });
    json!({
        "verdict": checked.verdict.word(),
        "model": checked.model,
        "missing_evidence": checked.doubts,
        "workloads": Value::from_iter(workloads),
        "servers": Value::from_iter(servers),
        "faults": Value::from_iter(faults),
        "errors": run.errors,
    })
}

fn page(run: &Run, checked: &Checked) -> Report {
    let section = |title: &str, blocks| Section { title: title.to_owned(), verdict: None, blocks };
    let mut summary = vec![Block::Table(workload_table(checked))];
    summary.extend(checked.doubts.iter().cloned().map(Block::Text));
    let mut sections = vec![section("Workloads", summary)];
    sections
        .extend(checked.workloads.iter().filter(|one| !one.anomalies.is_empty()).map(anomalies));
    let faults =
        run.faults.iter().map(|one| Fault { name: one.name.clone(), from: one.from, to: one.to });
    let charts = Block::Timelines { series: checked.servers.clone(), faults: faults.collect() };
    sections.push(section("Over time", vec![charts]));
    let latencies = checked.servers.iter().map(|(label, chart)| chart.percentiles(label, ""));
    sections.push(section("Latency", vec![Block::Percentiles(latencies.collect())]));
    if !run.errors.is_empty() {
        sections.push(section("Errors", vec![Block::Table(error_table(run))]));
    }
    let verdict = match checked.verdict {
        Verdict::Valid => html_report::Verdict::Valid,
        Verdict::Invalid => html_report::Verdict::Invalid,
        Verdict::Inconclusive => html_report::Verdict::Inconclusive,
    };
    let verdict = Some((verdict, conclusion(checked)));
    Report { title: "Consistency check".to_owned(), verdict, facts: run.facts.clone(), sections }
}

fn anomalies(one: &CheckedWorkload) -> Section {
    let notation = match one.workload {
        Workload::Register => Some("A register is shown as the list of the values it has had."),
        Workload::Set => Some("An element is shown as a list that is empty until it is inserted."),
        Workload::Booking => Some("A key is a room, and a number is a seat in it."),
        Workload::IndexSkew => Some("A key is a range of an index, whose rows are numbered."),
        Workload::Listen => Some("Each write increments a counter, and notifies its own id."),
        Workload::ListAppend | Workload::Bank | Workload::Queue | Workload::Stream => None,
    };
    let mut blocks = Vec::from_iter(notation.map(|text| Block::Text(text.to_owned())));
    blocks.extend(one.anomalies.iter().cloned().map(Block::Anomaly));
    let title = format!("Anomalies in {}", name(one.workload));
    Section { title, verdict: Some(html_report::Verdict::Invalid), blocks }
}
