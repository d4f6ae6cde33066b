//! The frame of the page, its sections and its tables.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use crate::text::{label, omitted, prose};
use crate::{Block, Report, Section, Table, Verdict, chart, cycle, percentiles};

/// Once the page has this size, only anomalies are added, until it has twice this size.
pub(crate) const MAX_BYTES: usize = 8 << 20;
pub(crate) const MAX_ROWS: usize = 200;
const MAX_COLUMNS: usize = 32;
const MAX_FACTS: usize = 64;
const MAX_SECTIONS: usize = 1_000;
/// The number of anomalies with the same name that a section shows. Only the first is expanded.
const MAX_ANOMALIES: usize = 5;

const HEAD: &str = "<!doctype html>\n<html lang=en><meta charset=utf-8>\n\
<meta name=viewport content=\"width=device-width, initial-scale=1\">\n\
<meta http-equiv=Content-Security-Policy \
content=\"default-src 'none'; style-src 'unsafe-inline'\">";
const STYLE: &str = include_str!("style.css");

/// Returns the HTML document.
pub fn render(report: &Report) -> String {
    let mut out = String::new();
    document(&mut out, report).expect("writing to a string cannot fail");
    out
}

fn document(out: &mut String, report: &Report) -> fmt::Result {
    let title = label(&report.title);
    writeln!(out, "{HEAD}\n<title>{title}</title>\n<style>\n{STYLE}</style>")?;
    writeln!(out, "<main><h1>{title}</h1>")?;
    if let Some((verdict, reason)) = &report.verdict {
        let (verdict, reason) = (name(*verdict), prose(reason));
        writeln!(out, "<p class=\"verdict {verdict}\"><strong>{verdict}</strong>{reason}</p>")?;
    }
    out.push_str("<dl>");
    for (name, value) in report.facts.iter().take(MAX_FACTS) {
        writeln!(out, "<div><dt>{}<dd>{}</div>", label(name), label(value))?;
    }
    out.push_str("</dl>");
    omitted(out, "parameters", report.facts.len(), MAX_FACTS)?;
    let sections = || report.sections.iter().take(MAX_SECTIONS).enumerate();
    if report.sections.len() > 1 {
        out.push_str("<nav aria-label=Contents>");
        for (index, section) in sections() {
            writeln!(out, "<a href=\"#section-{index}\">{}</a>", heading(section))?;
        }
        out.push_str("</nav>");
    }
    for (index, section) in sections() {
        let (title, heading) = (label(&section.title), heading(section));
        writeln!(out, "<section id=section-{index} aria-label=\"{title}\"><h2>{heading}</h2>")?;
        blocks(out, &section.blocks)?;
        out.push_str("</section>\n");
    }
    omitted(out, "sections", report.sections.len(), MAX_SECTIONS)?;
    writeln!(out, "</main></html>")
}

fn name(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Valid => "valid",
        Verdict::Invalid => "invalid",
        Verdict::Inconclusive => "inconclusive",
    }
}

fn heading(section: &Section) -> String {
    let title = label(&section.title);
    match section.verdict.map(name) {
        Some(verdict) => format!("{title} <span class=\"badge {verdict}\">{verdict}</span>"),
        None => title.to_string(),
    }
}

fn blocks(out: &mut String, blocks: &[Block]) -> fmt::Result {
    let mut anomalies = BTreeMap::<&str, usize>::new();
    let mut skipped = 0;
    for block in blocks {
        let limit = if matches!(block, Block::Anomaly(_)) { 2 * MAX_BYTES } else { MAX_BYTES };
        if out.len() >= limit {
            skipped += 1;
            continue;
        }
        match block {
            Block::Text(text) => writeln!(out, "<p>{}</p>", prose(text))?,
            Block::Table(rows) => table(out, rows)?,
            Block::Timelines { series, faults } => chart::timelines(out, series, faults)?,
            Block::Percentiles(rows) => percentiles::table(out, rows)?,
            Block::Chart { title, series } => chart::quantity(out, title, series)?,
            Block::Goodput(series) => chart::goodput(out, series)?,
            Block::Anomaly(anomaly) => {
                let seen = anomalies.entry(&anomaly.name).or_default();
                *seen += 1;
                if *seen <= MAX_ANOMALIES {
                    cycle::anomaly(out, anomaly, *seen)?;
                }
            }
        }
    }
    omitted(out, "parts, because the report is full", blocks.len(), blocks.len() - skipped)?;
    let shown = anomalies.values().map(|seen| MAX_ANOMALIES.min(*seen)).sum();
    omitted(out, "examples", anomalies.values().sum(), shown)
}

pub(crate) fn table(out: &mut String, table: &Table) -> fmt::Result {
    let rows = || table.rows.iter().take(MAX_ROWS);
    let class = |column: usize| {
        let is_numeric = rows().filter_map(|row| row.get(column)).all(|cell| is_number(cell));
        if column > 0 && is_numeric { " class=number" } else { "" }
    };
    let classes: Vec<&str> = (0..MAX_COLUMNS).map(class).collect();
    out.push_str("<div class=scroll tabindex=0><table><thead><tr>");
    for (title, class) in table.columns.iter().zip(&classes) {
        write!(out, "<th{class}>{}", label(title))?;
    }
    out.push_str("<tbody>");
    let mut shown = 0;
    for row in rows() {
        if out.len() >= MAX_BYTES {
            break;
        }
        shown += 1;
        out.push_str("\n<tr>");
        for (cell, class) in row.iter().zip(&classes) {
            write!(out, "<td{class}>{}", label(cell))?;
        }
    }
    out.push_str("</table></div>\n");
    omitted(out, "columns", table.columns.len(), MAX_COLUMNS)?;
    omitted(out, "rows", table.rows.len(), shown)
}

/// Whether the cell is a number, possibly with a unit, or stands for a missing one.
fn is_number(cell: &str) -> bool {
    let unit = cell.trim_start_matches(|c: char| c.is_ascii_digit() || ",.-– ".contains(c));
    matches!(unit, "" | "%" | "s" | "ms" | "/s")
}
