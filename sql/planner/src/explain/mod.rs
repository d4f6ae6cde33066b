//! EXPLAIN: the plan as text, JSON, YAML or XML, with PostgreSQL's names.

pub mod deparse;
pub mod format;
pub mod nodes;
mod rules;

pub use self::rules::applied_rules;
use crate::optimize::Rules;
use crate::plan::{Plan, Statement};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ExplainFormat {
    #[default]
    Text,
    Json,
    Yaml,
    Xml,
}

#[derive(Clone, Debug)]
pub struct ExplainOptions {
    pub format: ExplainFormat,
    pub verbose: bool,
    pub costs: bool,
    /// Print run-time statistics. The caller must then pass [`Actuals`].
    pub analyze: bool,
    pub timing: bool,
    pub summary: bool,
    pub planning_ms: Option<f64>,
    pub execution_ms: Option<f64>,
    /// Rows and index entries that the whole statement has read.
    pub rows_read: Option<u64>,
    /// How often the statement has waited for another region.
    pub cross_region_waits: Option<u64>,
    /// How many other nodes a scan of all slots asks; `None` if this node has all rows.
    pub remote_nodes: Option<usize>,
    /// The rules that have changed the plan, if they are to be listed.
    pub rules: Option<Rules>,
}

impl Default for ExplainOptions {
    fn default() -> ExplainOptions {
        ExplainOptions {
            format: ExplainFormat::Text,
            verbose: false,
            costs: true,
            analyze: false,
            timing: true,
            summary: false,
            planning_ms: None,
            execution_ms: None,
            rows_read: None,
            cross_region_waits: None,
            remote_nodes: None,
            rules: None,
        }
    }
}

/// The run-time statistics of a plan node, summed over all its loops.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeActuals {
    pub rows: u64,
    pub loops: u64,
    /// The time until the first batch, in milliseconds.
    pub startup_ms: f64,
    pub total_ms: f64,
    /// Rows that the node's filter dropped.
    pub removed: u64,
    /// The rows and index entries that the node itself read from storage. `bytes_read` counts their
    /// keys and values.
    pub rows_read: u64,
    pub bytes_read: u64,
    /// Bytes written to temporary files.
    pub spilled_bytes: u64,
}

/// Returns the run-time statistics of a plan node, or `None` if it never ran.
pub type Actuals<'a> = &'a dyn Fn(&Plan) -> Option<NodeActuals>;

/// The rows that EXPLAIN returns: one per line in the text format, and a single row in the others.
pub fn explain(
    statement: &Statement,
    options: &ExplainOptions,
    actuals: Option<Actuals<'_>>,
) -> Vec<String> {
    let tree = nodes::statement(statement, options.remote_nodes);
    format::write(&tree, options, if options.analyze { actuals } else { None })
}
