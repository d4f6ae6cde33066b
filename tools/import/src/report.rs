//! The output: results on standard output, as text or as one JSON document, and progress on standard
//! error.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use exit::{eprintln, println};
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use crate::checksum::Comparison;
use crate::database::Side;
use crate::error::Error;
use crate::state::Stage;
use crate::stream::StreamStatus;

/// The interval between progress lines when standard error is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// The import cannot start, or the step cannot go on.
    Error,
    /// The import starts only with `--skip-unsupported`, and then leaves the object out.
    Unsupported,
    Warning,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    pub severity: Severity,
    pub object: String,
    pub message: String,
}

/// The output of `--json`.
#[derive(Default, Serialize)]
pub struct Document {
    ok: bool,
    error: Option<String>,
    pub stage: Option<Stage>,
    pub writer: Option<Side>,
    findings: Vec<Finding>,
    pub tables: Vec<Comparison>,
    pub lag_seconds: Option<f64>,
    pub pause_seconds: Option<f64>,
    pub stream: Option<StreamStatus>,
}

pub struct Report {
    document: RefCell<Document>,
    json: bool,
    bar: ProgressBar,
    last_logged: Cell<Instant>,
}

impl Report {
    pub fn new(json: bool) -> Report {
        let style = ProgressStyle::with_template("{elapsed_precise} {wide_msg}");
        Report {
            document: RefCell::default(),
            json,
            bar: ProgressBar::new_spinner().with_style(style.expect("the template is valid")),
            last_logged: Cell::new(Instant::now()),
        }
    }

    pub fn record(&self, change: impl FnOnce(&mut Document)) {
        change(&mut self.document.borrow_mut());
    }

    /// Prints a result.
    pub fn line(&self, text: &str) {
        if !self.json {
            self.bar.suspend(|| println!("{}", printable(text)));
        }
    }

    pub fn progress(&self, text: &str) {
        if !self.bar.is_hidden() {
            self.bar.set_message(printable(text));
        } else if self.last_logged.get().elapsed() >= LOG_INTERVAL {
            self.last_logged.set(Instant::now());
            eprintln!("{}", printable(text));
        }
    }

    pub fn finding(&self, severity: Severity, object: &str, message: &str) {
        let label = match severity {
            Severity::Error => "error",
            Severity::Unsupported => "unsupported",
            Severity::Warning => "warning",
        };
        self.line(&format!("{label}: {object}: {message}"));
        let finding = Finding { severity, object: object.to_owned(), message: message.to_owned() };
        self.document.borrow_mut().findings.push(finding);
    }

    pub fn count(&self, severity: Severity) -> usize {
        let document = self.document.borrow();
        document.findings.iter().filter(|finding| finding.severity == severity).count()
    }

    pub fn finish(&self, error: Option<&Error>) {
        self.bar.finish_and_clear();
        if self.json {
            let mut document = self.document.borrow_mut();
            document.ok = error.is_none();
            document.error = error.map(Error::to_string);
            let text = serde_json::to_string_pretty(&*document).expect("all keys are strings");
            println!("{text}");
        }
    }
}

/// Replaces the control characters that an object's name may contain.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
