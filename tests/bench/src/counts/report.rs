//! The counts per operation, as a Markdown table or as JSON.

use serde_json::{Value, json};

use super::System;
use super::workloads::{Size, Workload};

/// The heading and the JSON key of each figure, in the order of [`Row::figures`].
const COLUMNS: [(&str, &str); 6] = [
    ("CPU µs", "cpu_micros"),
    ("allocations", "allocations"),
    ("system calls", "system_calls"),
    ("voluntary switches", "voluntary_switches"),
    ("engine keys", "engine_keys"),
    ("bytes written", "written_bytes"),
];

/// The note on the deferred work that a node does not do within a run.
const UNCOUNTED: &str = "Quorate's figures lack the removal of transaction outcomes after a day, \
    and the flush of memtables that are not yet full.";

/// The totals of one workload on one system. A total is `None` if it is not available.
pub struct Counts {
    pub cpu_micros: f64,
    pub allocations: Option<f64>,
    pub system_calls: Option<f64>,
    pub voluntary_switches: f64,
    pub engine_keys: Option<f64>,
    pub written_bytes: Option<f64>,
}

struct Row {
    workload: Workload,
    system: System,
    operations: u64,
    counts: Counts,
}

impl Row {
    /// The counts per operation.
    fn figures(&self) -> [Option<f64>; COLUMNS.len()] {
        let totals = [
            Some(self.counts.cpu_micros),
            self.counts.allocations,
            self.counts.system_calls,
            Some(self.counts.voluntary_switches),
            self.counts.engine_keys,
            self.counts.written_bytes,
        ];
        totals.map(|total| total.map(|total| total / self.operations as f64))
    }

    fn to_json(&self) -> Value {
        let mut row = json!({
            "workload": self.workload.name(),
            "system": self.system.name(),
            "operations": self.operations,
        });
        for ((_, key), figure) in COLUMNS.into_iter().zip(self.figures()) {
            row[key] = json!(figure);
        }
        row
    }

    fn to_line(&self) -> String {
        let (workload, system) = (self.workload.name(), self.system.name());
        let figures = self.figures().map(cell).join(" | ");
        format!("| {workload} | {system} | {} | {figures} |", self.operations)
    }
}

pub struct Report {
    size: Size,
    rows: Vec<Row>,
    notes: Vec<String>,
}

impl Report {
    pub fn new(size: Size) -> Report {
        Report { size, rows: Vec::new(), notes: Vec::new() }
    }

    /// Adds a note, unless the report already has it.
    pub fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    pub fn add(&mut self, workload: Workload, system: System, counts: Counts) {
        if counts.allocations.is_none() || counts.engine_keys.is_none() {
            let note = match system {
                System::Postgres => "PostgreSQL does not count allocations or engine keys.",
                System::Quorate => "This quorate binary does not count allocations or engine keys.",
            };
            self.note(note.to_owned());
        }
        if matches!(system, System::Quorate) && workload.writes() {
            self.note(UNCOUNTED.to_owned());
        }
        if counts.written_bytes.is_none() {
            let name = system.name();
            self.note(format!("Bytes are not counted: /proc/PID/io of {name} is not readable."));
        }
        self.rows.push(Row {
            workload,
            system,
            operations: workload.operations(self.size),
            counts,
        });
    }

    pub fn to_json(&self) -> Value {
        let rows: Vec<Value> = self.rows.iter().map(Row::to_json).collect();
        json!({
            "rows": self.size.rows,
            "statements": self.size.statements,
            "per_operation": rows,
            "notes": self.notes,
        })
    }

    pub fn to_table(&self) -> String {
        let headings = COLUMNS.map(|(heading, _)| heading).join(" | ");
        let mut lines = vec![
            format!("| workload | system | operations | {headings} |"),
            format!("| --- | --- | ---: |{}", " ---: |".repeat(COLUMNS.len())),
        ];
        lines.extend(self.rows.iter().map(Row::to_line));
        lines.push("\nFigures are per operation, until the server is idle.".to_owned());
        lines.extend(self.notes.iter().cloned());
        lines.join("\n")
    }
}

/// Formats a figure with three significant digits, but with at most four decimals.
fn cell(figure: Option<f64>) -> String {
    let Some(figure) = figure else { return "–".to_owned() };
    if figure == 0.0 {
        return "0".to_owned();
    }
    let decimals = [100.0, 10.0, 1.0, 0.1].into_iter().filter(|&bound| figure < bound).count();
    format!("{figure:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_shows_counts_per_operation_and_notes_missing_counts() {
        let mut report = Report::new(Size { rows: 1, statements: 1_000 });
        let counts = || Counts {
            cpu_micros: 250_000.0,
            allocations: None,
            system_calls: Some(12_500.0),
            voluntary_switches: 20.0,
            engine_keys: None,
            written_bytes: Some(0.0),
        };
        report.add(Workload::Update, System::Postgres, counts());
        report.add(Workload::Select, System::Postgres, counts());

        let line = "| update | postgres | 1000 | 250 | – | 12.5 | 0.0200 | – | 0 |";
        assert!(report.to_table().contains(line), "{}", report.to_table());
        let document = report.to_json();
        assert_eq!(document["per_operation"][0]["system_calls"], json!(12.5));
        assert_eq!(document["per_operation"][0]["allocations"], Value::Null);
        assert_eq!(document["notes"].as_array().map(Vec::len), Some(1));
    }
}
