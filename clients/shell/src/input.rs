//! Reads and runs SQL statements and backslash commands from files and pipes.

use std::path::Path;

use crate::line_source::LineSource;
use crate::runner::{Flow, Outcome, Runner};
use crate::splitter::Splitter;
use crate::{EXIT_INTERRUPTED, EXIT_SQL_ERROR, ShellError, commands};

/// How deep `\i` may nest.
const MAXIMUM_INCLUDE_DEPTH: usize = 16;

/// Runs a file; `-` is standard input.
pub(crate) async fn run_file(runner: &mut Runner, path: &Path) -> Result<Flow, ShellError> {
    if path == Path::new("-") {
        return run_standard_input(runner).await;
    }
    if runner.include_depth == MAXIMUM_INCLUDE_DEPTH {
        return Err(ShellError::Options(format!(
            "{}: includes are nested more than {MAXIMUM_INCLUDE_DEPTH} deep",
            path.display()
        )));
    }
    let source = LineSource::file(path).await?;
    runner.include_depth += 1;
    let outer = runner.location.take();
    let flow = run_lines(runner, source, true).await;
    runner.location = outer;
    runner.include_depth -= 1;
    flow
}

pub(crate) async fn run_standard_input(runner: &mut Runner) -> Result<Flow, ShellError> {
    run_lines(runner, LineSource::standard_input(), false).await
}

async fn run_lines(
    runner: &mut Runner,
    mut source: LineSource,
    is_file: bool,
) -> Result<Flow, ShellError> {
    let mut splitter = Splitter::default();
    loop {
        let line = tokio::select! {
            line = source.next_line(runner.input_charset) => line?,
            signal = tokio::signal::ctrl_c() => match signal {
                Ok(()) => return Ok(Flow::Stop(EXIT_INTERRUPTED)),
                Err(_) => continue,
            },
        };
        let Some(line) = line else { break };
        if splitter.is_blank() && line.trim_start().starts_with('\\') {
            let flow = Box::pin(commands::run(runner, line.trim())).await?;
            splitter.clear();
            splitter.skip_line();
            if flow != Flow::Continue {
                return Ok(flow);
            }
            continue;
        }
        if !splitter.push(&line) {
            return Err(ShellError::Options(format!(
                "{}:{}: the statement is too long",
                source.name(),
                splitter.line()
            )));
        }
        while let Some(statement) = splitter.next_statement() {
            let outcome = run_at(runner, &statement, &mut source, is_file).await?;
            let flow = stop_after(runner, outcome, is_file).await?;
            if flow != Flow::Continue {
                return Ok(flow);
            }
        }
    }
    if let Some(statement) = splitter.finish() {
        let outcome = run_at(runner, &statement, &mut source, is_file).await?;
        return stop_after(runner, outcome, is_file).await;
    }
    Ok(Flow::Continue)
}

async fn run_at(
    runner: &mut Runner,
    statement: &crate::splitter::Statement,
    source: &mut LineSource,
    is_file: bool,
) -> Result<Outcome, ShellError> {
    runner.location = is_file.then(|| format!("quorate:{}:{}", source.name(), statement.line));
    let outcome = runner.run_statement(&statement.text, Some(source)).await;
    runner.location = None;
    outcome
}

/// Decides whether to continue after a statement or command. A file stops at its first error, even
/// if it was included with `\i` from the prompt; the shell then returns to the prompt.
async fn stop_after(
    runner: &mut Runner,
    outcome: Outcome,
    is_file: bool,
) -> Result<Flow, ShellError> {
    if outcome == Outcome::Failed && is_file {
        return Ok(Flow::Stop(EXIT_SQL_ERROR));
    }
    runner.after(outcome).await
}
