//! The HTML report of `quorate bench` and `quorate consistency`.
//!
//! A caller describes a [`Report`], and [`render`] returns one file with inline SVG, which has no
//! script and loads nothing. Every string is plain text, and is escaped here. Long lists and texts
//! are shortened, so the file does not grow with the length of a run.

mod chart;
mod cycle;
mod page;
mod percentiles;
#[cfg(test)]
mod tests;
mod text;
mod timeline;

use std::time::Duration;

pub use page::render;
pub use timeline::{Outcome, Timeline};

#[derive(Clone, Debug, Default)]
pub struct Report {
    pub title: String,
    /// The verdict and a sentence that explains it. `None` if nothing was checked.
    pub verdict: Option<(Verdict, String)>,
    /// The names and values of the parameters, such as the server's version and the seed.
    pub facts: Vec<(String, String)>,
    pub sections: Vec<Section>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Valid,
    Invalid,
    Inconclusive,
}

/// A heading and what follows it. The table of contents links to each section.
#[derive(Clone, Debug, Default)]
pub struct Section {
    pub title: String,
    pub verdict: Option<Verdict>,
    pub blocks: Vec<Block>,
}

#[derive(Clone, Debug)]
pub enum Block {
    /// A paragraph.
    Text(String),
    Table(Table),
    /// Throughput, latency and failures over time, with a line for each named timeline.
    Timelines {
        series: Vec<(String, Timeline)>,
        faults: Vec<Fault>,
    },
    /// A table of latency percentiles, with a plot beside each row.
    Percentiles(Vec<Percentiles>),
    /// Another quantity over time, such as memory, with a line for each named series.
    Chart {
        title: String,
        series: Vec<(String, Vec<(Duration, f64)>)>,
    },
    /// Commits per second against offered transactions per second, with a line for each named series.
    Goodput(Vec<(String, Vec<(f64, f64)>)>),
    Anomaly(Anomaly),
}

/// Columns that hold only numbers are aligned to the right.
#[derive(Clone, Debug, Default)]
pub struct Table {
    pub columns: Vec<String>,
    pub rows: Vec<Vec<String>>,
}

/// A fault, with times measured from the start of the run.
#[derive(Clone, Debug)]
pub struct Fault {
    /// For example, "kill us-east".
    pub name: String,
    pub from: Duration,
    pub to: Duration,
}

/// The latencies of one operation in one region.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Percentiles {
    /// Empty if the run has no regions.
    pub region: String,
    /// Empty if the row covers all operations.
    pub operation: String,
    pub count: u64,
    pub p50_ms: f64,
    pub p90_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    pub maximum_ms: f64,
    /// The time of a round trip between regions. If it is known, the table also shows p50 and p99
    /// as multiples of it.
    pub round_trip_ms: Option<f64>,
}

/// An isolation anomaly or a broken invariant.
#[derive(Clone, Debug, Default)]
pub struct Anomaly {
    /// For example, "G2-item (write skew)".
    pub name: String,
    /// What the anomaly means. Without a cycle, this is also the evidence.
    pub explanation: String,
    /// Each step must precede the next, and the last must precede the first. May be empty.
    pub cycle: Vec<Step>,
}

/// A transaction of a cycle, and the edge from it to the next transaction.
#[derive(Clone, Debug, Default)]
pub struct Step {
    /// For example, "T17".
    pub transaction: String,
    /// For example, "client 3, us-east, at 1.204 s".
    pub detail: String,
    /// For example, "read key 4: [1, 2]" and "append 3 to key 5".
    pub operations: Vec<String>,
    /// The label of the arrow, such as "read-write, key 4".
    pub edge: String,
    /// The sentence that explains the arrow.
    pub reason: String,
}
