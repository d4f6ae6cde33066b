//! The terminal: line editing, history, prompt, password.

use std::borrow::Cow;
use std::io::{BufRead, Write};
use std::path::PathBuf;

use pg_client::TransactionStatus;
use reedline::{
    EditCommand, FileBackedHistory, Prompt, PromptEditMode, PromptHistorySearch,
    PromptHistorySearchStatus, Reedline, Signal, ValidationResult, Validator,
};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::editor::{self, PaintedLine};
use crate::runner::{Flow, Runner};
use crate::splitter::{Splitter, split_command};
use crate::{ShellError, commands};

const HISTORY_ENTRIES: usize = 5_000;

/// Reads a password from the terminal without showing it.
pub(crate) fn read_password() -> Result<String, ShellError> {
    let failed = |error: std::io::Error| ShellError::Terminal(error.to_string());
    let mut output = std::io::stderr();
    write!(output, "Password: ").map_err(failed)?;
    output.flush().map_err(failed)?;
    let input = std::io::stdin();
    let before = tcgetattr(&input).map_err(|error| failed(error.into()))?;
    let mut silent = before.clone();
    silent.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&input, OptionalActions::Flush, &silent).map_err(|error| failed(error.into()))?;
    let mut line = String::new();
    let outcome = input.lock().read_line(&mut line);
    // Restore the echo even if the read failed.
    tcsetattr(&input, OptionalActions::Flush, &before).map_err(|error| failed(error.into()))?;
    writeln!(output).map_err(failed)?;
    outcome.map_err(failed)?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// Enter submits the input if it ends with a complete statement or a command, and otherwise inserts
/// a line break.
struct StatementValidator;

impl Validator for StatementValidator {
    fn validate(&self, line: &str) -> ValidationResult {
        if is_complete(line) { ValidationResult::Complete } else { ValidationResult::Incomplete }
    }
}

fn is_complete(text: &str) -> bool {
    if text.trim().is_empty() || split_command(text).is_some() {
        return true;
    }
    let mut splitter = Splitter::default();
    // Treat oversized text as complete, so that it is submitted and the size error is reported when
    // it is run.
    if !splitter.push(text) || !splitter.push("\n") {
        return true;
    }
    while splitter.next_statement().is_some() {}
    splitter.is_blank()
}

struct ShellPrompt {
    text: String,
}

impl Prompt for ShellPrompt {
    fn render_prompt_left(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.text)
    }

    fn render_prompt_right(&self) -> Cow<'_, str> {
        Cow::Borrowed("")
    }

    fn render_prompt_indicator(&self, _mode: PromptEditMode) -> Cow<'_, str> {
        Cow::Borrowed(" ")
    }

    fn render_prompt_multiline_indicator(&self) -> Cow<'_, str> {
        Cow::Borrowed("-> ")
    }

    fn render_prompt_history_search_indicator(&self, search: PromptHistorySearch) -> Cow<'_, str> {
        let failing = match search.status {
            PromptHistorySearchStatus::Passing => "",
            PromptHistorySearchStatus::Failing => "failing ",
        };
        Cow::Owned(format!("({failing}search: {}) ", search.term))
    }
}

/// `database=>` when idle, `database=*>` in a transaction, `database=!>` in a failed one.
fn prompt_text(database: &str, status: TransactionStatus) -> String {
    let mark = match status {
        TransactionStatus::Idle => "",
        TransactionStatus::InTransaction => "*",
        TransactionStatus::Failed => "!",
    };
    format!("{database}={mark}>")
}

fn history_path() -> Option<PathBuf> {
    if let Some(path) = std::env::var_os("QUORATE_HISTORY") {
        return Some(PathBuf::from(path)).filter(|path| !path.as_os_str().is_empty());
    }
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).or_else(|| {
        std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".local").join("state"))
    })?;
    Some(state.join("quorate").join("sql_history"))
}

fn editor_with_history() -> Reedline {
    let editor = Reedline::create()
        .with_validator(Box::new(StatementValidator))
        .with_history_exclusion_prefix(Some(" ".to_owned()))
        .use_bracketed_paste(true);
    let history = history_path().map(|path| FileBackedHistory::with_file(HISTORY_ENTRIES, path));
    match history {
        Some(Ok(history)) => editor.with_history(Box::new(history)),
        // Without a writable history file, the history is kept in memory.
        Some(Err(_)) | None => editor,
    }
}

/// The read-eval-print loop.
pub(crate) async fn run(runner: &mut Runner) -> Result<Flow, ShellError> {
    if !runner.is_quiet {
        writeln!(
            std::io::stdout(),
            "Quorate SQL shell (server {}). Type \\? for help, \\q to quit.",
            runner.session.server_version()
        )?;
    }
    let painted = PaintedLine::default();
    let mut line_editor = editor::configure(editor_with_history(), runner.colour, &painted);
    line_editor = editor::with_empty_cache(line_editor, &runner.options, None, &painted);
    loop {
        // Completion uses other connections, which see DDL only after its transaction has ended.
        let is_idle = runner.session.transaction() == TransactionStatus::Idle;
        if runner.has_stale_names && is_idle && !runner.session.is_lost() {
            let rows = runner.rows("SHOW search_path").await?;
            let search_path = rows.into_iter().flatten().flatten().flatten().next();
            line_editor =
                editor::with_empty_cache(line_editor, &runner.options, search_path, &painted);
            runner.has_stale_names = false;
        }
        let prompt = ShellPrompt {
            text: prompt_text(runner.session.database(), runner.session.transaction()),
        };
        // Run the line editor on a blocking thread: it blocks while it reads, and the runtime must
        // keep running for completion's catalog lookups.
        let (returned, signal) = tokio::task::spawn_blocking(move || {
            let signal = line_editor.read_line(&prompt);
            (line_editor, signal)
        })
        .await
        .map_err(|error| ShellError::Terminal(error.to_string()))?;
        line_editor = returned;
        let flow = match signal {
            Ok(Signal::Success(text)) => {
                let (flow, unfinished) = run_entry(runner, &text).await?;
                if let Some(unfinished) = unfinished {
                    line_editor.run_edit_commands(&[EditCommand::InsertString(unfinished + "\n")]);
                }
                flow
            }
            Ok(Signal::CtrlC(_)) => Flow::Continue,
            Ok(Signal::CtrlD) => return Ok(runner.quit()),
            Ok(other) => return Err(ShellError::Terminal(format!("unexpected input: {other:?}"))),
            Err(error) => return Err(ShellError::Terminal(error.to_string())),
        };
        if flow != Flow::Continue {
            return Ok(flow);
        }
    }
}

/// Runs what was submitted. Also returns the unfinished statement that a command has interrupted,
/// which the user goes on editing.
async fn run_entry(runner: &mut Runner, text: &str) -> Result<(Flow, Option<String>), ShellError> {
    let Some((sql, command)) = split_command(text) else {
        return Ok((runner.run_text(text).await?, None));
    };
    let mut splitter = Splitter::default();
    splitter.push(sql);
    while let Some(statement) = splitter.next_statement() {
        let flow = runner.run_text(&statement.text).await?;
        if flow != Flow::Continue {
            return Ok((flow, None));
        }
    }
    let unfinished = splitter.finish().map(|statement| statement.text);
    Ok(match command.trim().trim_end_matches(';') {
        "\\g" => (runner.run_text(&unfinished.unwrap_or_default()).await?, None),
        "\\r" | "\\reset" => (Flow::Continue, None),
        _ => (commands::run(runner, command).await?, unfinished),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enter_submits_only_complete_statements() {
        assert!(is_complete("select 1;") && is_complete("\\d t") && is_complete("  "));
        assert!(is_complete("select 1; -- done"));
        assert!(!is_complete("select 1") && !is_complete("select ';") && !is_complete("select (;"));
        assert!(!is_complete("select 1; select"));
    }

    #[test]
    fn command_is_found_after_a_forgotten_semicolon() {
        assert_eq!(split_command("select 1\n\\q"), Some(("select 1\n", "\\q")));
        assert_eq!(split_command("select 1; select (2 \\g"), Some(("select 1; select (2 ", "\\g")));
        assert_eq!(split_command("\\d t; x"), Some(("", "\\d t; x")));
        assert_eq!(split_command("select 1 -- note\nexit"), Some(("select 1 -- note\n", "\\q")));
        assert_eq!(split_command(" help "), Some(("", "\\?")));
        for sql in [
            "select '\n\\q",
            "select E'\\\\' -- \\q",
            "select 1 as help",
            "select\n  help",
            "create table t (\nhelp",
            "do $$ begin loop\nexit",
        ] {
            assert!(!is_complete(sql), "{sql}");
        }
    }

    #[test]
    fn prompt_shows_the_transaction_status() {
        assert_eq!(prompt_text("shop", TransactionStatus::Idle), "shop=>");
        assert_eq!(prompt_text("shop", TransactionStatus::InTransaction), "shop=*>");
        assert_eq!(prompt_text("shop", TransactionStatus::Failed), "shop=!>");
    }
}
