//! EXPLAIN and EXPLAIN ANALYZE.

use std::sync::Arc;
use std::time::Instant;

use planner::optimize::Rules;
use planner::plan::OutputColumn;
use syntax::ast::{Explain, OptionItem, OptionValue};
use syntax::lexer::{Token, tokenize};
use syntax::parameterize::{MAXIMUM_BYTES, parameterize};
use types::{Datum, Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::{Prepared, text_column};
use crate::execution::privileges::run_as_owner;
use crate::execution::start::{Author, Started, start};

/// The options of an EXPLAIN statement.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub analyze: bool,
    pub lists_rules: bool,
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
                "rules" => options.lists_rules = on()?,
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

/// A plan, with the values of its parameters.
pub type PlanAndValues = (Arc<planner::plan::Statement>, Vec<Datum>);

/// The part of `text` that holds the statement which `explain` explains.
pub fn explained_text<'t>(explain: &Explain, text: &'t str) -> Option<&'t str> {
    let last_word = explain.options.last().map_or(explain.location, |option| option.location);
    let text = text.get(explain.location as usize..)?;
    // A longer statement has no template.
    let is_whole = text.len() <= 2 * MAXIMUM_BYTES;
    let text = &text[..text.floor_char_boundary(2 * MAXIMUM_BYTES)];
    let tokens = tokenize(text).tokens;
    let is = |token: &Token<'_>, symbol| {
        text.get(token.start as usize..token.end as usize) == Some(symbol)
    };
    let mut rest = tokens.iter().skip_while(|token| explain.location + token.start <= last_word);
    if !explain.options.is_empty() && is(tokens.get(1)?, "(") {
        rest.find(|token| is(token, ")"))?;
    }
    let start = rest.next()?.start as usize;
    let end = rest.find(|token| is(token, ";")).map(|token| token.start as usize);
    // The beginning of a statement can be another valid statement, which ANALYZE must not run.
    text.get(start..end.or(is_whole.then_some(text.len()))?)
}

/// The shared plan with which `text` would run as a simple query or an unnamed statement, whose
/// parameters have the declared `types` and the `values`. `None` if it would be planned as it is written.
pub fn shared_plan(
    text: &Arc<str>,
    (types, values): (&[Oid], &[Datum]),
    environment: &Arc<StatementEnvironment>,
) -> SqlResult<Option<PlanAndValues>> {
    let Some(pattern) = parameterize(text) else { return Ok(None) };
    let Some(template) = environment.services.plans.known_template(&pattern, types) else {
        return Ok(None);
    };
    let instance = Prepared::instance(text, (&template, &pattern), types, environment)?;
    let Some((prepared, _)) = instance.filter(|one| one.0.parameters.len() == values.len()) else {
        return Ok(None);
    };
    let chosen = prepared.choose(values, environment)?;
    Ok(chosen.values.map(|values| (chosen.plan, values)))
}

/// Returns the plan as lines of text. With ANALYZE the statement is run, and its effects stay in
/// the transaction.
pub fn run(
    make_plan: impl FnOnce() -> SqlResult<PlanAndValues>,
    find_rules: impl FnOnce() -> SqlResult<Rules>,
    environment: &Arc<StatementEnvironment>,
    options: &Options,
) -> SqlResult<Vec<String>> {
    let mut inner = options.inner.clone();
    let storage = &environment.services.storage;
    inner.remote_nodes = storage.is_scattered().then(|| storage.remote_nodes());
    let begun = Instant::now();
    let (plan, parameters) = make_plan()?;
    if inner.summary {
        inner.planning_ms = Some(milliseconds(begun));
    }
    inner.rules = options.lists_rules.then(find_rules).transpose()?;
    if !options.analyze {
        return Ok(planner::explain(&plan, &inner, None));
    }
    let started = start(environment, Arc::clone(&plan), Author::User)?;
    match run_as_owner::writer(environment, &plan) {
        Some(owner) => run_as_owner::as_writer(environment, owner, &plan, |owner| {
            analyze(started, parameters, owner, inner)
        }),
        None => analyze(started, parameters, environment, inner),
    }
}

/// Runs the plan, and returns its lines with the counts and times of that run.
fn analyze(
    started: Started,
    parameters: Vec<Datum>,
    environment: &Arc<StatementEnvironment>,
    mut inner: planner::ExplainOptions,
) -> SqlResult<Vec<String>> {
    let begun = Instant::now();
    let constraint_reads = environment.count_constraint_reads();
    let plan = Arc::clone(started.plan());
    let mut execution = started.instrumented(environment, parameters)?;
    while execution.fetch(crate::execution::prepared::BATCH_ROWS.get())?.is_some() {}
    execution.finish()?;
    inner.execution_ms = inner.summary.then(|| milliseconds(begun));
    inner.rows_read = inner.summary.then(|| execution.rows_read() + constraint_reads.rows());
    inner.cross_region_waits =
        inner.summary.then(|| environment.session.trace.costs().cross_region_waits);
    let actuals = |node: &planner::plan::Plan| execution.actuals(node).map(node_actuals);
    Ok(planner::explain(&plan, &inner, Some(&actuals)))
}

fn milliseconds(begun: Instant) -> f64 {
    begun.elapsed().as_secs_f64() * 1_000.0
}

/// Converts the executor's counters to the form that EXPLAIN prints.
pub fn node_actuals(counted: executor::NodeActuals) -> planner::NodeActuals {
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
