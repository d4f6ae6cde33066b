//! Errors and notices in psql's form.

use pg_client::{Diagnostic, Error};

/// The number of characters of a long line that are shown around the error position.
const LINE_WINDOW: usize = 60;

const RED: &str = "\x1b[1;31m";
const YELLOW: &str = "\x1b[33m";
const RESET: &str = "\x1b[0m";

/// Whether to colour the output with terminal escape sequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Colour {
    On,
    Off,
}

/// Formats a connection failure. `statement` is the query that was running.
pub(crate) fn error_text(error: &Error, statement: &str, colour: Colour) -> String {
    match error {
        Error::Fatal(error) => diagnostic_text(error, Some(statement), colour),
        other => format!("{}  {other}", severity("ERROR", colour)),
    }
}

/// Formats an error or a notice from the server.
pub(crate) fn diagnostic_text(
    error: &Diagnostic,
    statement: Option<&str>,
    colour: Colour,
) -> String {
    let mut text = format!("{}  {}", severity(&error.severity, colour), error.message);
    if let (Some(position), Some(statement)) = (error.position, statement) {
        text.push_str(&caret_lines(statement, position));
    } else if let (Some(position), Some(query)) = (error.internal_position, &error.internal_query) {
        text.push_str(&caret_lines(query, position));
        text.push_str("\nQUERY:  ");
        text.push_str(query);
    }
    let details = [("DETAIL", &error.detail), ("HINT", &error.hint), ("CONTEXT", &error.context)];
    for (label, value) in details {
        if let Some(value) = value {
            text.push_str(&format!("\n{label}:  {value}"));
        }
    }
    text
}

fn severity(name: &str, colour: Colour) -> String {
    match (colour, name) {
        (Colour::Off, _) => format!("{name}:"),
        (Colour::On, "ERROR" | "FATAL" | "PANIC") => format!("{RED}{name}:{RESET}"),
        (Colour::On, _) => format!("{YELLOW}{name}:{RESET}"),
    }
}

/// Formats `LINE n: text`, with a caret below the character at the 1-based `position`. Returns an
/// empty string if `position` is 0, or more than one character past the end of the statement.
fn caret_lines(statement: &str, position: u32) -> String {
    let Some(index) = (position as usize).checked_sub(1) else { return String::new() };
    let characters: Vec<char> = statement.chars().collect();
    if index > characters.len() {
        return String::new();
    }
    let before = &characters[..index];
    let line_number = 1 + before.iter().filter(|&&character| character == '\n').count();
    let start = before.iter().rposition(|&character| character == '\n').map_or(0, |at| at + 1);
    let end = characters[index..]
        .iter()
        .position(|&character| character == '\n')
        .map_or(characters.len(), |length| index + length);
    let column = index - start;
    let line = &characters[start..end];
    let from = if line.len() <= LINE_WINDOW { 0 } else { column.saturating_sub(LINE_WINDOW / 2) };
    let to = line.len().min(from + LINE_WINDOW);
    let mut prefix = format!("LINE {line_number}: ");
    if from > 0 {
        prefix.push_str("...");
    }
    // Control characters would misalign the caret or start an escape sequence.
    let shown: String = line[from..to]
        .iter()
        .map(|&character| if character.is_control() { ' ' } else { character })
        .collect();
    let ellipsis = if to < line.len() { "..." } else { "" };
    let indent = " ".repeat(prefix.chars().count() + column - from);
    format!("\n{prefix}{shown}{ellipsis}\n{indent}^")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caret_points_at_the_error_position() {
        assert_eq!(caret_lines("selec 1", 1), "\nLINE 1: selec 1\n        ^");
        assert_eq!(
            caret_lines("select\n  é, nope\nfrom t", 13),
            "\nLINE 2:   é, nope\n             ^"
        );
        assert_eq!(caret_lines("select", 7), "\nLINE 1: select\n              ^");
        assert_eq!(caret_lines("select", 0), "");
        assert_eq!(caret_lines("select", 99), "");
    }

    #[test]
    fn long_line_is_truncated_around_the_error() {
        let statement = format!("select {}, nope, {}", "a".repeat(100), "b".repeat(100));
        let text = caret_lines(&statement, 110);
        let mut lines = text.lines().skip(1);
        let (line, caret) = (lines.next().expect("line"), lines.next().expect("caret"));
        assert!(line.starts_with("LINE 1: ...a") && line.ends_with("b..."));
        let column = caret.find('^').expect("caret");
        assert!(line[column..].starts_with("nope"), "{text}");
    }

    #[test]
    fn severity_is_coloured_only_when_asked() {
        assert_eq!(severity("ERROR", Colour::Off), "ERROR:");
        assert!(severity("ERROR", Colour::On).contains(RED));
        assert!(severity("NOTICE", Colour::On).contains(YELLOW));
    }
}
