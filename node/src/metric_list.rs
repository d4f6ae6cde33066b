//! The list of all metrics. It gives `/metrics` its help texts, and `docs/reference/metrics.md` is
//! generated from it.
//!
//! A line of `metric_list.txt` is empty, `# HEADING`, or `NAME | TYPE | LABELS | MEANING`. A test
//! compares the list with the metrics that the sources record.

use metrics::{describe_counter, describe_gauge, describe_histogram};

pub const LIST: &str = include_str!("metric_list.txt");

/// The name, type, labels and meaning in a line of the list, or `None` if it is not a metric.
pub fn fields(line: &str) -> Option<[&str; 4]> {
    line.split('|').map(str::trim).collect::<Vec<_>>().try_into().ok()
}

/// Registers the help texts with the installed recorder.
pub fn describe() {
    for [name, kind, _, meaning] in LIST.lines().filter_map(fields) {
        match kind {
            "counter" => describe_counter!(name, meaning),
            "gauge" => describe_gauge!(name, meaning),
            _ => describe_histogram!(name, meaning),
        }
    }
}
