//! The output of `quorate check`: results on standard output, progress on standard error.

use std::time::{Duration, Instant};

use check::{Event, Problem, Progress, Skipped, Totals};
use exit::{Code, Exit, eprintln, println};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use super::CheckOptions;

/// The interval between progress lines when standard error is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// The output of `--json`.
#[derive(Default, Serialize)]
struct Document {
    /// The check completed and found no problem.
    ok: bool,
    /// The error that stopped `quorate check` before it finished, if any.
    error: Option<String>,
    checked: Totals,
    problems: Vec<Problem>,
    skipped: Vec<Skipped>,
    warnings: Vec<Skipped>,
    restored: Vec<String>,
}

pub struct Output {
    document: Document,
    json: bool,
    quiet: bool,
    bar: ProgressBar,
    last_logged: Option<Instant>,
}

impl Output {
    pub fn new(options: &CheckOptions) -> Output {
        let style = ProgressStyle::with_template("{elapsed_precise} {wide_msg}");
        let bar = if options.quiet { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
        Output {
            document: Document::default(),
            json: options.json,
            quiet: options.quiet,
            bar: bar.with_style(style.expect("the template is valid")),
            last_logged: None,
        }
    }

    pub fn show(&mut self, event: &Event) {
        let within = |database: &Option<String>| {
            database.as_ref().map(|name| format!("{name}: ")).unwrap_or_default()
        };
        match event {
            Event::Progress(progress) => self.progress(progress),
            Event::Problem(problem) => {
                let Problem { database, object, kind, count, examples, repair } = problem;
                self.line(&format!(
                    "{}{object}: {}: {count}",
                    within(database),
                    kind.description()
                ));
                examples.iter().for_each(|example| self.line(&format!("  {example}")));
                self.line(&format!("  repair: {repair}"));
                self.document.problems.push(problem.clone());
            }
            Event::Skipped(skipped) => {
                let Skipped { database, object, reason } = skipped;
                self.line(&format!("{}skipped {object}: {reason}", within(database)));
                self.document.skipped.push(skipped.clone());
            }
            Event::Warning(warning) => {
                let Skipped { database, object, reason } = warning;
                self.line(&format!("{}warning: {object}: {reason}", within(database)));
                self.document.warnings.push(warning.clone());
            }
            Event::Restored(object) => {
                self.line(&format!("created {object}"));
                self.document.restored.push(object.clone());
            }
            Event::Finished(totals) | Event::Failed { totals, .. } => {
                self.document.checked = *totals
            }
        }
    }

    fn progress(&mut self, Progress { activity, totals, expected_tables }: &Progress) {
        self.document.checked = *totals;
        let Totals { tables, rows, index_entries, storage_bytes, .. } = totals;
        let done = match totals.databases {
            0 => indicatif::HumanBytes(totals.replica_bytes.unwrap_or(*storage_bytes)).to_string(),
            _ => format!("{tables}/{expected_tables} tables, {rows} rows, {index_entries} entries"),
        };
        let text = printable(&format!("[{done}] checking {activity}"));
        if !self.bar.is_hidden() {
            self.bar.set_message(text);
        } else if !self.quiet && self.last_logged.is_none_or(|last| last.elapsed() >= LOG_INTERVAL)
        {
            self.last_logged = Some(Instant::now());
            // A failure to print progress does not stop the check.
            eprintln!("{text}");
        }
    }

    fn line(&self, text: &str) {
        if !self.json {
            self.bar.suspend(|| print(&printable(text)));
        }
    }

    /// Prints the summary. If damage was found, the exit code reports it even if `quorate check`
    /// did not finish.
    pub fn finish(mut self, result: Result<(), Exit>) -> Result<(), Exit> {
        self.bar.finish_and_clear();
        let problems = self.document.problems.len();
        self.document.ok = result.is_ok() && problems == 0;
        self.document.error = result.as_ref().err().map(Exit::to_string);
        if self.json {
            print(&serde_json::to_string(&self.document).expect("plain data"));
        } else if result.is_ok() {
            if let Some(bytes) = self.document.checked.replica_bytes {
                print(&format!("compared replicas: {}", indicatif::HumanBytes(bytes)));
            }
            let Totals { databases, tables, rows, indexes, .. } = self.document.checked;
            print(&format!(
                "checked databases: {databases}, tables: {tables}, rows: {rows}, \
                 secondary indexes: {indexes}; problems: {problems}"
            ));
        }
        match result {
            _ if problems == 0 => result,
            Ok(()) => Err(Exit::new(Code::Corrupt, "damage found")),
            Err(exit) => {
                Err(Exit::new(Code::Corrupt, format!("damage found; check incomplete: {exit}")))
            }
        }
    }
}

fn print(line: &str) {
    println!("{line}");
}

/// Replaces control characters, because names and values come from users and are printed to a
/// terminal.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}
