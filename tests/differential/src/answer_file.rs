//! The text format of PostgreSQL's answers to one corpus file.
//!
//! Each line is a keyword, a space and tab-separated fields. The first line is `postgres VERSION`,
//! and each statement starts with a `sql` line. `tests/differential/README.md` lists the keywords
//! and the escapes.

use super::canonical::Response;
use super::compare::{FIRST_OWN_OID, hex};
use super::wire::{Answer, Column, Diagnostic, Row};

const NULL: &str = "\\N";
/// Represents an empty field in an answer file. Without this marker a line could end in white
/// space, which editors remove.
const EMPTY: &str = "\\E";
/// Stands for the OID of any user-defined type.
const USER_TYPE: &str = "user";
const IDLE: u8 = b'I';

#[derive(Debug, PartialEq, Eq)]
pub struct AnswerFile {
    /// The PostgreSQL release that gave the answers.
    pub version: String,
    pub entries: Vec<Entry>,
}

/// A statement and its answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub sql: String,
    /// The input of a COPY FROM STDIN.
    pub stdin: Option<String>,
    pub response: Response,
}

impl AnswerFile {
    pub fn to_text(&self) -> String {
        let entries = self.entries.iter().map(|entry| format!("\n{}", entry.to_text()));
        format!("postgres {}\n{}", self.version, entries.collect::<String>())
    }

    /// Parses the text of an answer file. An error message starts with the number of the offending
    /// line.
    pub fn parse(text: &str) -> Result<AnswerFile, String> {
        let mut lines = text.lines().zip(1..);
        let version = lines.next().and_then(|(line, _)| line.strip_prefix("postgres "));
        let version = version.ok_or("1: expected `postgres VERSION`")?.to_owned();
        let mut entries = Vec::new();
        for (line, number) in lines.filter(|(line, _)| !line.is_empty()) {
            parse_line(line, &mut entries).ok_or_else(|| format!("{number}: malformed line"))?;
        }
        Ok(AnswerFile { version, entries })
    }
}

impl Entry {
    pub fn to_text(&self) -> String {
        let mut lines = vec![line("sql", [escape(&self.sql)])];
        lines.extend(self.stdin.iter().map(|input| line("stdin", [escape(input)])));
        match &self.response.text {
            Ok(answer) => text_lines(answer, &mut lines),
            Err(reason) => lines.push(line("lost", [escape(reason)])),
        }
        let text_rows = self.response.text.as_ref().ok().map(|answer| &answer.rows);
        match &self.response.binary {
            None => {}
            Some(Err(reason)) => lines.push(line("binary-lost", [escape(reason)])),
            Some(Ok(Answer { error: Some(error), .. })) => {
                lines.push(diagnostic_line("binary-error", error));
            }
            Some(Ok(answer)) if Some(&answer.rows) == text_rows => {
                lines.push(line("binary-same", []))
            }
            Some(Ok(answer)) if answer.rows.is_empty() => lines.push(line("binary-none", [])),
            Some(Ok(answer)) => {
                lines.extend(answer.rows.iter().map(|row| row_line("binary", row, hex)));
            }
        }
        lines.concat()
    }
}

fn text_lines(answer: &Answer, lines: &mut Vec<String>) {
    for columns in &answer.columns {
        lines.push(line("columns", columns.iter().map(column_field)));
    }
    lines.extend(answer.rows.iter().map(|row| row_line("row", row, |bytes| escape(bytes))));
    let copied = answer.copied.split_inclusive(|&byte| byte == b'\n');
    lines.extend(copied.map(|bytes| line("stdout", [escape(bytes)])));
    lines.extend(answer.notices.iter().map(|notice| diagnostic_line("notice", notice)));
    lines.extend(answer.tags.iter().map(|tag| line("tag", [escape(tag)])));
    lines.extend(answer.error.iter().map(|error| diagnostic_line("error", error)));
    if answer.state != IDLE {
        lines.push(line("state", [escape([answer.state])]));
    }
}

fn line(keyword: &str, fields: impl IntoIterator<Item = String>) -> String {
    let mut line = keyword.to_owned();
    for (index, field) in fields.into_iter().enumerate() {
        line.push(if index == 0 { ' ' } else { '\t' });
        line.push_str(if field.is_empty() { EMPTY } else { &field });
    }
    if line.ends_with(' ') {
        line.pop();
        line.push_str("\\x20");
    }
    line + "\n"
}

fn row_line(keyword: &str, row: &Row, encode: fn(&[u8]) -> String) -> String {
    line(keyword, row.iter().map(|field| field.as_deref().map_or_else(|| NULL.to_owned(), encode)))
}

fn column_field(column: &Column) -> String {
    let mut field = match column.type_oid {
        FIRST_OWN_OID => format!("{}:{USER_TYPE}", escape(&column.name)),
        oid => format!("{}:{oid}", escape(&column.name)),
    };
    if column.modifier != -1 {
        field.push_str(&format!("({})", column.modifier));
    }
    field
}

fn diagnostic_line(keyword: &str, diagnostic: &Diagnostic) -> String {
    let Diagnostic { severity, code, message, detail, hint, position } = diagnostic;
    let optional = [("detail", detail), ("hint", hint), ("position", position)];
    let optional = optional
        .into_iter()
        .filter_map(|(name, value)| Some(format!("{name}={}", escape(value.as_ref()?))));
    line(keyword, [severity, code, message].map(escape).into_iter().chain(optional))
}

fn escape(bytes: impl AsRef<[u8]>) -> String {
    let mut text = String::new();
    for chunk in bytes.as_ref().utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                '\n' => text.push_str("\\n"),
                '\t' => text.push_str("\\t"),
                _ if character.is_ascii_control() => {
                    text.push_str(&format!("\\x{:02x}", u32::from(character)));
                }
                _ => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    text
}

fn parse_line(line: &str, entries: &mut Vec<Entry>) -> Option<()> {
    let (keyword, fields) = match line.split_once(' ') {
        Some((keyword, rest)) => (keyword, rest.split('\t').collect()),
        None => (line, Vec::new()),
    };
    if let ("sql", [sql]) = (keyword, fields.as_slice()) {
        let text = Ok(Answer { state: IDLE, ..Answer::default() });
        let response = Response { text, binary: None };
        entries.push(Entry { sql: unescape_text(sql)?, stdin: None, response });
        return Some(());
    }
    let Entry { stdin, response: Response { text, binary }, .. } = entries.last_mut()?;
    let with_rows = |rows| Ok(Answer { rows, ..Answer::default() });
    match (keyword, fields.as_slice()) {
        ("stdin", [input]) => *stdin = Some(unescape_text(input)?),
        ("lost", [reason]) => *text = Err(unescape_text(reason)?),
        ("binary", _) => {
            let answer = binary.get_or_insert_with(|| with_rows(Vec::new())).as_mut().ok()?;
            answer.rows.push(parse_row(&fields, unhex)?);
        }
        ("binary-same", []) => *binary = Some(with_rows(text.as_ref().ok()?.rows.clone())),
        ("binary-none", []) => *binary = Some(with_rows(Vec::new())),
        ("binary-error", _) => {
            let error = Some(parse_diagnostic(&fields)?);
            *binary = Some(Ok(Answer { error, ..Answer::default() }));
        }
        ("binary-lost", [reason]) => *binary = Some(Err(unescape_text(reason)?)),
        _ => parse_text_line(keyword, &fields, text.as_mut().ok()?)?,
    }
    Some(())
}

fn parse_text_line(keyword: &str, fields: &[&str], answer: &mut Answer) -> Option<()> {
    match (keyword, fields) {
        ("columns", _) => {
            answer.columns.push(fields.iter().copied().map(parse_column).collect::<Option<_>>()?);
        }
        ("row", _) => answer.rows.push(parse_row(fields, unescape)?),
        ("stdout", [bytes]) => answer.copied.extend(unescape(bytes)?),
        ("notice", _) => answer.notices.push(parse_diagnostic(fields)?),
        ("tag", [tag]) => answer.tags.push(unescape_text(tag)?),
        ("error", _) => answer.error = Some(parse_diagnostic(fields)?),
        ("state", [state]) => [answer.state] = <[u8; 1]>::try_from(unescape(state)?).ok()?,
        _ => return None,
    }
    Some(())
}

fn parse_row(fields: &[&str], decode: fn(&str) -> Option<Vec<u8>>) -> Option<Row> {
    let value = |field: &&str| if *field == NULL { Some(None) } else { decode(field).map(Some) };
    fields.iter().map(value).collect()
}

fn parse_column(field: &str) -> Option<Column> {
    let (name, rest) = field.rsplit_once(':')?;
    let (oid, modifier) = match rest.split_once('(') {
        Some((oid, modifier)) => (oid, modifier.strip_suffix(')')?.parse().ok()?),
        None => (rest, -1),
    };
    let type_oid = if oid == USER_TYPE { FIRST_OWN_OID } else { oid.parse().ok()? };
    Some(Column { name: unescape_text(name)?, type_oid, modifier })
}

fn parse_diagnostic(fields: &[&str]) -> Option<Diagnostic> {
    let [severity, code, message, optional @ ..] = fields else { return None };
    let mut diagnostic = Diagnostic {
        severity: unescape_text(severity)?,
        code: unescape_text(code)?,
        message: unescape_text(message)?,
        ..Diagnostic::default()
    };
    for field in optional {
        let (name, value) = field.split_once('=')?;
        let place = match name {
            "detail" => &mut diagnostic.detail,
            "hint" => &mut diagnostic.hint,
            "position" => &mut diagnostic.position,
            _ => return None,
        };
        *place = Some(unescape_text(value)?);
    }
    Some(diagnostic)
}

fn unescape_text(field: &str) -> Option<String> {
    String::from_utf8(unescape(field)?).ok()
}

fn unescape(field: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut rest = if field == EMPTY { "" } else { field };
    while let Some((plain, escaped)) = rest.split_once('\\') {
        let (byte, length) = match escaped.as_bytes().first()? {
            b'\\' => (b'\\', 1),
            b'n' => (b'\n', 1),
            b't' => (b'\t', 1),
            b'x' => (hex_byte(escaped, 1)?, 3),
            _ => return None,
        };
        bytes.extend(plain.bytes().chain([byte]));
        rest = &escaped[length..];
    }
    bytes.extend(rest.bytes());
    Some(bytes)
}

fn unhex(field: &str) -> Option<Vec<u8>> {
    let digits = if field == EMPTY { "" } else { field };
    (0..digits.len()).step_by(2).map(|start| hex_byte(digits, start)).collect()
}

fn hex_byte(text: &str, start: usize) -> Option<u8> {
    u8::from_str_radix(text.get(start..start + 2)?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::Outcome;

    fn file(text: Outcome, binary: Option<Outcome>) -> AnswerFile {
        let entry = Entry {
            sql: "select 'a\\b',\n\t1 ".to_owned(),
            stdin: Some("1\t\\N\n".to_owned()),
            response: Response { text, binary },
        };
        AnswerFile { version: "16.14".to_owned(), entries: vec![entry.clone(), entry] }
    }

    fn assert_round_trip(file: &AnswerFile) {
        let text = file.to_text();
        assert_eq!(AnswerFile::parse(&text).as_ref(), Ok(file), "{text}");
        assert!(text.lines().all(|line| !line.ends_with([' ', '\t'])), "{text}");
    }

    fn awkward_rows() -> Vec<Row> {
        let texts = ["", " ", "\\N", "\\E", "\\x41", "a\tb\r\n", "é∅", "sql x"];
        let mut rows: Vec<Row> =
            texts.iter().map(|text| vec![Some(text.as_bytes().to_vec())]).collect();
        rows.extend([vec![], vec![None], vec![Some((0..=255).collect()), None, Some(Vec::new())]]);
        rows
    }

    fn diagnostic() -> Diagnostic {
        Diagnostic {
            severity: "ERROR".to_owned(),
            code: "22012".to_owned(),
            message: String::new(),
            detail: Some("a=b\nc ".to_owned()),
            hint: Some(String::new()),
            position: Some("7".to_owned()),
        }
    }

    #[test]
    fn answer_file_round_trips_text_results() {
        let column =
            |name: &str, type_oid, modifier| Column { name: name.to_owned(), type_oid, modifier };
        let answer = Answer {
            columns: vec![
                vec![column("a:b(1)", 1700, 327_686), column("", FIRST_OWN_OID, -1)],
                vec![],
            ],
            rows: awkward_rows(),
            tags: vec!["SELECT 1".to_owned(), String::new()],
            notices: vec![diagnostic(), Diagnostic::default()],
            error: Some(diagnostic()),
            copied: b"1\t2\n\n\xff".to_vec(),
            state: b'T',
        };
        assert_round_trip(&file(Ok(answer), None));
        assert_round_trip(&file(Ok(Answer::default()), None));
        assert_round_trip(&file(Err("connection reset".to_owned()), None));
    }

    #[test]
    fn answer_file_round_trips_binary_results() {
        let with_rows = |rows| Ok(Answer { rows, ..Answer::default() });
        let failed = Ok(Answer { error: Some(diagnostic()), ..Answer::default() });
        for text in [with_rows(Vec::new()), with_rows(awkward_rows())] {
            let lost = Err("connection reset".to_owned());
            for binary in [with_rows(Vec::new()), with_rows(awkward_rows()), failed.clone(), lost] {
                assert_round_trip(&file(text.clone(), Some(binary)));
            }
        }
    }

    #[test]
    fn answer_file_parser_reports_malformed_lines_by_number() {
        for line in
            ["rows 1", "row \\q", "row \\x4", "binary 123", "columns x", "error ERROR", "tag"]
        {
            let parsed = AnswerFile::parse(&format!("postgres 16.14\n\nsql select\n{line}\n"));
            assert_eq!(parsed, Err("4: malformed line".to_owned()), "{line}");
        }
        assert!(AnswerFile::parse("postgres 16.14\nrow 1\n").is_err());
        assert!(AnswerFile::parse("sql select\n").is_err());
    }
}
