//! EXPLAIN and EXPLAIN ANALYZE.

use std::sync::Arc;
use std::time::Instant;

use planner::plan::OutputColumn;
use syntax::ast::{OptionItem, OptionValue};
use types::{Datum, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::execution::audit::audited;
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::text_column;
use crate::execution::privileges::run_as_owner;

/// The options of an EXPLAIN statement.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub analyze: bool,
    pub inner: planner::ExplainOptions,
}

impl Options {
    pub fn read(items: &[OptionItem]) -> SqlResult<Options> {
        let mut options = Options::default();
        let mut timing = None;
        let mut summary = None;
        let (mut wal, mut generic) = (false, false);
        for item in items {
            let on = || boolean(item);
            match item.name.as_str() {
                "analyze" | "analyse" => options.analyze = on()?,
                "verbose" => options.inner.verbose = on()?,
                "costs" => options.inner.costs = on()?,
                "timing" => timing = Some(on()?),
                "summary" => summary = Some(on()?),
                // BUFFERS, SETTINGS and WAL are accepted but add no output. Quorate has no shared
                // buffers and no per-session WAL counters.
                "buffers" | "settings" => {
                    on()?;
                }
                "wal" => wal = on()?,
                "generic_plan" => generic = on()?,
                "format" => options.inner.format = format(item)?,
                other => {
                    return Err(SqlError::new(
                        sqlstate::SYNTAX_ERROR,
                        format!("unrecognized EXPLAIN option \"{other}\""),
                    )
                    .at(item.location));
                }
            }
        }
        let refusal = match options.analyze {
            false if wal => Some("EXPLAIN option WAL requires ANALYZE"),
            false if timing == Some(true) => Some("EXPLAIN option TIMING requires ANALYZE"),
            true if generic => {
                Some("EXPLAIN options ANALYZE and GENERIC_PLAN cannot be used together")
            }
            _ => None,
        };
        if let Some(message) = refusal {
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        options.inner.analyze = options.analyze;
        options.inner.timing = timing.unwrap_or(options.analyze);
        options.inner.summary = summary.unwrap_or(options.analyze);
        Ok(options)
    }
}

/// The result column of EXPLAIN. Its type is `json` with FORMAT JSON, and `text` otherwise. Invalid
/// options are reported later, at execution.
pub fn column(items: &[OptionItem]) -> OutputColumn {
    let format = items.iter().rfind(|item| item.name == "format").map(format);
    let ty = match format {
        Some(Ok(planner::ExplainFormat::Json)) => oid::JSON,
        _ => oid::TEXT,
    };
    OutputColumn { ty: SqlType::new(ty), ..text_column("QUERY PLAN") }
}

/// The value of an option that is on or off.
pub fn boolean(item: &OptionItem) -> SqlResult<bool> {
    let text = match &item.value {
        None => return Ok(true),
        Some(OptionValue::Word(text) | OptionValue::String(text) | OptionValue::Number(text)) => {
            text.to_ascii_lowercase()
        }
        Some(_) => String::new(),
    };
    match text.as_str() {
        "on" | "true" | "1" => Ok(true),
        "off" | "false" | "0" => Ok(false),
        _ => Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            format!("{} requires a Boolean value", item.name),
        )),
    }
}

fn format(item: &OptionItem) -> SqlResult<planner::ExplainFormat> {
    use planner::ExplainFormat;
    let text = match &item.value {
        Some(OptionValue::Word(text) | OptionValue::String(text)) => text.to_ascii_lowercase(),
        _ => String::new(),
    };
    match text.as_str() {
        "text" => Ok(ExplainFormat::Text),
        "json" => Ok(ExplainFormat::Json),
        "yaml" => Ok(ExplainFormat::Yaml),
        "xml" => Ok(ExplainFormat::Xml),
        other => Err(SqlError::new(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("unrecognized value for EXPLAIN option \"format\": \"{other}\""),
        )
        .at(item.location)),
    }
}

/// Returns the plan as lines of text. With ANALYZE the statement is run, and its effects stay in
/// the transaction.
pub fn run(
    make_plan: impl FnOnce() -> SqlResult<Arc<planner::plan::Statement>>,
    parameters: Vec<Datum>,
    environment: &Arc<StatementEnvironment>,
    options: &Options,
) -> SqlResult<Vec<String>> {
    let mut inner = options.inner.clone();
    let storage = &environment.services.storage;
    inner.remote_nodes = storage.is_scattered().then(|| storage.remote_nodes());
    let begun = Instant::now();
    let plan = make_plan()?;
    if inner.summary {
        inner.planning_ms = Some(milliseconds(begun));
    }
    if !options.analyze {
        return Ok(planner::explain(plan.speculative.as_ref().unwrap_or(&plan), &inner, None));
    }
    audited(environment, |auditor| auditor.plan(&environment.catalog, &plan))?;
    match run_as_owner::writer(environment, &plan) {
        Some(owner) => run_as_owner::as_writer(environment, owner, &plan, |owner| {
            analyze(&plan, parameters, owner, inner)
        }),
        None => analyze(&plan, parameters, environment, inner),
    }
}

/// Runs the plan, and returns its lines with the counts and times of that run.
fn analyze(
    plan: &Arc<planner::plan::Statement>,
    parameters: Vec<Datum>,
    environment: &Arc<StatementEnvironment>,
    mut inner: planner::ExplainOptions,
) -> SqlResult<Vec<String>> {
    let begun = Instant::now();
    let constraint_reads = environment.count_constraint_reads();
    let context = Arc::clone(environment) as Arc<dyn executor::Environment>;
    let mut execution =
        executor::Execution::with_instrumentation(Arc::clone(plan), parameters, context)?;
    execution.expect_all_rows();
    while execution.fetch(crate::execution::prepared::BATCH_ROWS.get())?.is_some() {}
    execution.finish()?;
    inner.execution_ms = Some(milliseconds(begun));
    inner.rows_read = inner.summary.then(|| execution.rows_read() + constraint_reads.rows());
    let actuals = |node: &planner::plan::Plan| execution.actuals(node).map(node_actuals);
    Ok(planner::explain(execution.plan(), &inner, Some(&actuals)))
}

fn milliseconds(begun: Instant) -> f64 {
    begun.elapsed().as_secs_f64() * 1_000.0
}

/// Converts the executor's counters to the form that EXPLAIN prints.
fn node_actuals(counted: executor::NodeActuals) -> planner::NodeActuals {
    planner::NodeActuals {
        rows: counted.rows,
        loops: counted.loops,
        startup_ms: counted.startup_microseconds as f64 / 1_000.0,
        total_ms: counted.microseconds as f64 / 1_000.0,
        removed: counted.removed,
        rows_read: counted.rows_read,
        bytes_read: counted.bytes_read,
        spilled_bytes: counted.spilled_bytes,
    }
}
