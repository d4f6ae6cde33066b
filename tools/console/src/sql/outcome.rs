//! The database server's response to one console request, truncated to a bounded size.

use std::collections::BTreeMap;

use pg_client::{Diagnostic, Row};
use serde::Serialize;

use crate::editor::Fate;

/// The maximum number of rows to keep from one statement's result.
const MAXIMUM_ROWS: usize = 1_000;
/// The limit on the total size of the rows, column names and notices that are kept.
pub const MAXIMUM_BYTES: usize = 2 << 20;
/// The memory that one result value uses in addition to its text.
const VALUE_OVERHEAD_BYTES: usize = size_of::<Option<String>>();
/// The maximum number of statement results that are kept for one script. If a script has more, the
/// first results and the last result are kept.
const MAXIMUM_TABLES: usize = 100;
const MAXIMUM_NOTICES: usize = 100;
/// The built-in integer, floating-point and numeric types.
const NUMERIC_TYPES: [u32; 7] = [20, 21, 23, 26, 700, 701, 1700];

/// An ErrorResponse or a NoticeResponse.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ServerMessage {
    pub severity: String,
    pub code: String,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<String>,
    /// The position of the error in the SQL text, in characters, counted from 1.
    pub position: Option<u32>,
}

impl From<Diagnostic> for ServerMessage {
    fn from(diagnostic: Diagnostic) -> ServerMessage {
        let Diagnostic { severity, code, message, detail, hint, position, .. } = diagnostic;
        ServerMessage { severity, code, message, detail, hint, position }
    }
}

impl ServerMessage {
    pub fn new(severity: &str, message: &str) -> ServerMessage {
        let (severity, message) = (severity.to_owned(), message.to_owned());
        ServerMessage { severity, message, ..ServerMessage::default() }
    }

    fn size_bytes(&self) -> usize {
        self.message.len() + self.detail.iter().chain(&self.hint).map(String::len).sum::<usize>()
    }
}

#[derive(Debug, Serialize)]
pub struct Column {
    name: String,
    is_numeric: bool,
}

/// The result of one statement.
#[derive(Debug, Default, Serialize)]
pub struct Table {
    columns: Vec<Column>,
    rows: Vec<Vec<Option<String>>>,
    /// The number of further rows that were dropped because of the size limits.
    omitted_rows: u64,
    tag: String,
    fate: Option<Fate>,
}

#[derive(Debug, Default, Serialize)]
pub struct Outcome {
    pub results: Vec<Table>,
    /// The number of results that were dropped because of `MAXIMUM_TABLES`. The dropped results
    /// came just before the last entry of `results`.
    omitted_results: usize,
    /// How many of the dropped results have each fate.
    omitted_fates: BTreeMap<Fate, usize>,
    pub notices: Vec<ServerMessage>,
    omitted_notices: u64,
    pub error: Option<ServerMessage>,
    /// The fate of the statement that has failed, or of all that have got no answer.
    unfinished_fate: Option<Fate>,
    pub elapsed_ms: f64,
    #[serde(skip)]
    current: Table,
    #[serde(skip)]
    used_bytes: usize,
}

impl Outcome {
    fn reserve(&mut self, bytes: usize) -> bool {
        let fits = self.used_bytes + bytes <= MAXIMUM_BYTES;
        if fits {
            self.used_bytes += bytes;
        }
        fits
    }

    pub fn begin_rows(&mut self, description: Vec<pg_client::Column>) {
        let columns = description.into_iter().map(|column| Column {
            is_numeric: NUMERIC_TYPES.contains(&column.type_oid),
            name: column.name,
        });
        let columns: Vec<Column> = columns.collect();
        if self.reserve(columns.iter().map(|one| one.name.len() + size_of::<Column>()).sum()) {
            self.current.columns = columns;
        }
    }

    /// `COPY TO STDOUT` is shown as one column of lines.
    pub fn begin_copy(&mut self) {
        self.current.columns = vec![Column { name: "COPY".to_owned(), is_numeric: false }];
    }

    pub fn push_copy_line(&mut self, line: &[u8]) {
        if self.admit_row(line.len() + VALUE_OVERHEAD_BYTES) {
            let line = String::from_utf8_lossy(line.strip_suffix(b"\n").unwrap_or(line));
            self.current.rows.push(vec![Some(line.into_owned())]);
        }
    }

    pub fn push_row(&mut self, row: &Row) {
        if self.admit_row(row.size_bytes() + self.current.columns.len() * VALUE_OVERHEAD_BYTES) {
            self.current.rows.push(row.to_strings());
        }
    }

    /// Decides whether a row fits within the size limits of a result. Once one row is omitted, all
    /// later rows are omitted too, so that the rows shown are a prefix of the result.
    fn admit_row(&mut self, bytes: usize) -> bool {
        let Table { columns, rows, omitted_rows, .. } = &self.current;
        let has_room = !columns.is_empty() && *omitted_rows == 0 && rows.len() < MAXIMUM_ROWS;
        let is_admitted = has_room && self.reserve(bytes);
        if !is_admitted {
            self.omit_row();
        }
        is_admitted
    }

    pub fn omit_row(&mut self) {
        self.current.omitted_rows += 1;
    }

    pub fn complete(&mut self, tag: String) {
        if self.results.len() == MAXIMUM_TABLES {
            self.results.pop();
            self.omitted_results += 1;
        }
        self.results.push(Table { tag, ..std::mem::take(&mut self.current) });
    }

    /// The number of statements that have completed.
    pub fn completed(&self) -> usize {
        self.results.len() + self.omitted_results
    }

    /// `completed` has an entry for each statement that has completed.
    pub fn set_fates(&mut self, completed: &[Option<Fate>], unfinished: Option<Fate>) {
        let mut fates = completed.iter().copied();
        if let Some((last, first)) = self.results.split_last_mut() {
            last.fate = fates.next_back().flatten();
            for table in first {
                table.fate = fates.next().flatten();
            }
        }
        for fate in fates.flatten() {
            *self.omitted_fates.entry(fate).or_default() += 1;
        }
        self.unfinished_fate = unfinished;
    }

    pub fn push_notice(&mut self, notice: ServerMessage) {
        match self.notices.len() < MAXIMUM_NOTICES && self.reserve(notice.size_bytes()) {
            true => self.notices.push(notice),
            false => self.omit_notice(),
        }
    }

    pub fn omit_notice(&mut self) {
        self.omitted_notices += 1;
    }
}
