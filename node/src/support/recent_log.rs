//! Keeps the node's latest log lines in memory for a support bundle, without values and secrets.
//!
//! No pattern can recognize a row's value in a text, so the origin of a line decides what is kept:
//!
//! | origin | kept |
//! | --- | --- |
//! | the statement log; the levels `debug` and `trace` | nothing |
//! | the crates of [`WITHOUT_SQL`] | the text after [`without_values`], except the fields of [`SECRET_WORDS`] |
//! | any other crate, such as the query processor or a library | of warnings and errors, the place in the source, numbers and the SQLSTATE |
//!
//! So the text of a new crate stays out until the crate is listed here.

use std::collections::VecDeque;
use std::fmt::Debug;

use archive::WallTime;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

use super::redaction::{HIDDEN, without_values};

const MAXIMUM_BYTES: usize = 1 << 20;
const MAXIMUM_FIELD_BYTES: usize = 2 << 10;
/// The log targets that neither decode rows nor see statements.
const WITHOUT_SQL: [&str; 16] = [
    "adjudicator",
    "archive",
    "audit",
    "certificates",
    "crossbar",
    "data_directory",
    "gateway",
    "journal",
    "membership",
    "node",
    "replication",
    "shutdown",
    "storage",
    "supervisor",
    "tokens",
    "transport",
];
/// A text field whose name has one of these words is hidden. The `cause` of a refused login can quote
/// a token's claims.
const SECRET_WORDS: [&str; 7] = ["key", "value", "password", "secret", "token", "command", "cause"];

static LINES: Mutex<Lines> = Mutex::new(Lines { lines: VecDeque::new(), bytes: 0 });

struct Lines {
    lines: VecDeque<String>,
    bytes: usize,
}

impl Lines {
    fn push(&mut self, line: String) {
        self.bytes += line.len();
        self.lines.push_back(line);
        while self.bytes > MAXIMUM_BYTES
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}

/// The kept lines as JSON, oldest first.
pub fn text() -> String {
    LINES.lock().lines.iter().map(String::as_str).collect()
}

/// The layer that records the lines.
pub struct RecentLog;

impl<S: Subscriber> Layer<S> for RecentLog {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let (level, target) = (*metadata.level(), metadata.target());
        let keeps_text = WITHOUT_SQL.contains(&target.split("::").next().unwrap_or_default());
        // Without their text, the many `info` lines of a library would only evict useful ones.
        let most_verbose = if keeps_text { Level::INFO } else { Level::WARN };
        if level > most_verbose || target == "statements" {
            return;
        }
        let mut fields = Fields { keeps_text, kept: Map::new() };
        event.record(&mut fields);
        let source = metadata.file().zip(metadata.line());
        let line = json!({
            "timestamp": WallTime::now(),
            "level": level.as_str(),
            "target": target,
            "source": source.map(|(file, line)| format!("{file}:{line}")),
            "fields": fields.kept,
        });
        LINES.lock().push(format!("{line}\n"));
    }
}

struct Fields {
    keeps_text: bool,
    kept: Map<String, Value>,
}

impl Fields {
    fn keep(&mut self, field: &Field, value: impl Into<Value>) {
        self.kept.insert(field.name().to_owned(), value.into());
    }

    fn keep_text(&mut self, field: &Field, text: impl FnOnce() -> String) {
        let is_secret = SECRET_WORDS.iter().any(|word| field.name().contains(word));
        if is_secret || !(self.keeps_text || field.name() == "sqlstate") {
            return self.keep(field, HIDDEN);
        }
        let mut text = without_values(&text());
        text.truncate(text.floor_char_boundary(MAXIMUM_FIELD_BYTES));
        self.keep(field, text);
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.keep_text(field, || format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.keep_text(field, || value.to_owned());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.keep(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.keep(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.keep(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.keep(field, value);
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn recent_log_keeps_no_values_and_is_bounded() {
        let _default =
            tracing::subscriber::set_default(tracing_subscriber::registry().with(RecentLog));
        let (key, error) = (bytes::Bytes::from_static(b"hush"), "Key (a)=(hush) already exists");
        tracing::info!(target: "statements", statement = "select 'hush'", "statement");
        tracing::debug!(target: "storage", "hush");
        tracing::warn!(target: "query_processor::jobs", job = 7, error, sqlstate = "23505", "{error}");
        tracing::warn!(target: "new_crate", "hush");
        tracing::info!(target: "new_crate", "hush");
        tracing::error!(target: "membership::report", keys = "hush", reason = ?key, "replicas differ");
        tracing::warn!(target: "tokens", "could not fetch https://u:hush@idp/keys?hush");
        let kept = text();
        assert!(!kept.contains("hush") && kept.lines().count() == 4, "{kept}");
        for part in [r#""job":7"#, "23505", "replicas differ", "idp/keys", "recent_log.rs:"] {
            assert!(kept.contains(part), "{part}: {kept}");
        }

        let long = "é".repeat(MAXIMUM_FIELD_BYTES);
        (0..600).for_each(|number| tracing::warn!(target: "node", number, "{long}"));
        let kept = text();
        assert!(kept.len() <= MAXIMUM_BYTES && kept.contains(r#""number":599"#));
    }
}
