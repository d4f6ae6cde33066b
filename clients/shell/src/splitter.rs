//! Splits input into statements.
//!
//! Text arrives in pieces, such as lines, and statements are returned without their semicolon. A
//! semicolon ends a statement unless it is inside
//!
//! - a string `'…'`, an escape string `E'…'`, a quoted name `"…"` or a dollar quote `$tag$…$tag$`,
//! - a comment `-- …` or `/* … */`, the latter nesting,
//! - parentheses,
//! - the `BEGIN ATOMIC … END` body of a `CREATE FUNCTION` or `CREATE PROCEDURE`.
//!
//! Scanning resumes where it stopped, so the cost is linear in the length of the input.

/// The maximum size of one statement that the splitter buffers.
pub(crate) const MAXIMUM_STATEMENT_BYTES: usize = 64 * 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Plain,
    Text { escapes: bool },
    Name,
    Dollar { tag: Vec<u8> },
    LineComment,
    BlockComment { depth: u32 },
}

/// A statement and the line it starts at, counted from 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    pub text: String,
    pub line: usize,
}

/// Buffers text and yields complete statements.
pub struct Splitter {
    text: String,
    position: usize,
    state: State,
    parentheses: u32,
    bodies: u32,
    words: u32,
    creates: bool,
    routine: bool,
    has_content: bool,
    line: usize,
    start_line: usize,
    /// The length of the text from the first backslash outside quotes and comments to its end.
    command_bytes: Option<usize>,
}

impl Default for Splitter {
    fn default() -> Self {
        Self {
            text: String::new(),
            position: 0,
            state: State::Plain,
            parentheses: 0,
            bodies: 0,
            words: 0,
            creates: false,
            routine: false,
            has_content: false,
            line: 1,
            start_line: 1,
            command_bytes: None,
        }
    }
}

fn continues_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte >= 0x80
}

impl Splitter {
    /// Appends text. If the statement exceeds the limit, discards it and returns `false`.
    pub fn push(&mut self, text: &str) -> bool {
        if self.text.len() + text.len() > MAXIMUM_STATEMENT_BYTES {
            self.clear();
            return false;
        }
        self.text.push_str(text);
        true
    }

    /// Discards the buffered text.
    pub(crate) fn clear(&mut self) {
        *self = Self { line: self.line, start_line: self.line, ..Self::default() };
    }

    /// True if nothing but white space and comments was collected since the last statement.
    pub fn is_blank(&self) -> bool {
        !self.has_content && !matches!(self.state, State::BlockComment { .. })
    }

    /// The line that is being read, counted from 1.
    pub(crate) fn line(&self) -> usize {
        self.line
    }

    /// Counts an input line that was not passed to `push`, so that later statements get the right
    /// line numbers.
    pub(crate) fn skip_line(&mut self) {
        self.line += 1;
        self.start_line = self.line;
    }

    /// The next complete statement, if there is one.
    pub fn next_statement(&mut self) -> Option<Statement> {
        while self.position < self.text.len() {
            let bytes = self.text.as_bytes();
            let byte = bytes[self.position];
            let following = bytes.get(self.position + 1).copied();
            let was_at = self.position;
            match &mut self.state {
                State::Plain => {
                    if byte == b';' && self.parentheses == 0 && self.bodies == 0 {
                        let statement = self.cut(was_at);
                        if statement.is_some() {
                            return statement;
                        }
                        continue;
                    }
                    self.step_plain(byte, following);
                }
                State::Text { escapes } => {
                    let skips = *escapes && byte == b'\\' && following.is_some();
                    if skips && following == Some(b'\n') {
                        self.line += 1;
                    }
                    self.position += if skips { 2 } else { 1 };
                    // A doubled quote (`''`) needs no special case: scanning it as two adjacent
                    // strings finds the same end.
                    if byte == b'\'' {
                        self.state = State::Plain;
                    }
                }
                State::Name => {
                    self.position += 1;
                    if byte == b'"' {
                        self.state = State::Plain;
                    }
                }
                State::Dollar { tag } => {
                    if bytes[self.position..].starts_with(tag) {
                        self.position += tag.len();
                        self.state = State::Plain;
                    } else {
                        self.position += 1;
                    }
                }
                State::LineComment => {
                    self.position += 1;
                    if byte == b'\n' || byte == b'\r' {
                        self.state = State::Plain;
                    }
                }
                State::BlockComment { depth } => match (byte, following) {
                    (b'*', Some(b'/')) => {
                        self.position += 2;
                        *depth -= 1;
                        if *depth == 0 {
                            self.state = State::Plain;
                        }
                    }
                    (b'/', Some(b'*')) => {
                        self.position += 2;
                        *depth += 1;
                    }
                    _ => self.position += 1,
                },
            }
            if byte == b'\n' {
                self.line += 1;
                if !self.has_content {
                    self.start_line = self.line;
                }
            }
        }
        None
    }

    /// At the end of the input, returns a last statement that has no semicolon.
    pub(crate) fn finish(&mut self) -> Option<Statement> {
        let end = self.text.len();
        self.cut(end)
    }

    fn step_plain(&mut self, byte: u8, following: Option<u8>) {
        match (byte, following) {
            (b'-', Some(b'-')) => {
                self.state = State::LineComment;
                self.position += 2;
                return;
            }
            (b'/', Some(b'*')) => {
                self.state = State::BlockComment { depth: 1 };
                self.position += 2;
                return;
            }
            _ => {}
        }
        if byte.is_ascii_whitespace() {
            self.position += 1;
            return;
        }
        self.has_content = true;
        match byte {
            b'\'' => {
                self.state = State::Text { escapes: false };
                self.position += 1;
            }
            b'"' => {
                self.state = State::Name;
                self.position += 1;
            }
            b'\\' => {
                self.command_bytes.get_or_insert(self.text.len() - self.position);
                self.position += 1;
            }
            b'(' => {
                self.parentheses += 1;
                self.position += 1;
            }
            b')' => {
                self.parentheses = self.parentheses.saturating_sub(1);
                self.position += 1;
            }
            b'$' => match dollar_tag(&self.text.as_bytes()[self.position..]) {
                Some(tag) => {
                    self.position += tag.len();
                    self.state = State::Dollar { tag };
                }
                None => self.position += 1,
            },
            _ if continues_word(byte) => self.step_word(),
            _ => self.position += 1,
        }
    }

    /// Consumes a whole word, so that `a$b$` is one name and the prefix of `E'…'` is recognized.
    fn step_word(&mut self) {
        let rest = &self.text.as_bytes()[self.position..];
        let length = rest
            .iter()
            .position(|&byte| !(continues_word(byte) || byte == b'$'))
            .unwrap_or(rest.len());
        let word = rest[..length].to_ascii_lowercase();
        let opens_escape_text = word == b"e" && rest.get(length) == Some(&b'\'');
        self.position += length;
        if opens_escape_text {
            self.position += 1;
            self.state = State::Text { escapes: true };
            return;
        }
        self.words += 1;
        match word.as_slice() {
            // A parameter may be named `begin`.
            _ if self.parentheses > 0 => {}
            b"create" if self.words == 1 => self.creates = true,
            b"function" | b"procedure" if self.creates && self.words <= 4 => self.routine = true,
            b"begin" if self.routine => self.bodies += 1,
            b"case" if self.bodies > 0 => self.bodies += 1,
            b"end" => self.bodies = self.bodies.saturating_sub(1),
            _ => {}
        }
    }

    /// Removes the text up to and including the semicolon at `end`. A blank statement yields
    /// `None`.
    fn cut(&mut self, end: usize) -> Option<Statement> {
        let found = self
            .has_content
            .then(|| Statement { text: self.text[..end].trim().to_owned(), line: self.start_line });
        let rest = self.text.get(end + 1..).unwrap_or_default().to_owned();
        let Self { line, command_bytes, .. } = *self;
        *self = Self { text: rest, line, start_line: line, command_bytes, ..Self::default() };
        found
    }
}

/// Splits text that was typed at the prompt into SQL and the command that follows it, if there is
/// one. A command begins with a backslash outside quotes and comments. It can also be a last line
/// with one of the shell's words, unless that line is inside quotes, parentheses or a routine.
pub(crate) fn split_command(text: &str) -> Option<(&str, &str)> {
    let scan = |text: &str| {
        let mut splitter = Splitter::default();
        splitter.push(text).then(|| {
            while splitter.next_statement().is_some() {}
            splitter
        })
    };
    if let Some(bytes) = scan(text)?.command_bytes {
        return Some(text.split_at(text.len() - bytes));
    }
    let (sql, last) = text.split_at(text.trim_end().rfind('\n').map_or(0, |at| at + 1));
    let command = match if sql.trim().is_empty() { last.trim() } else { last.trim_end() } {
        "quit" | "exit" => "\\q",
        "help" => "\\?",
        _ => return None,
    };
    let before = scan(sql)?;
    let is_outside = before.state == State::Plain && before.parentheses == 0 && before.bodies == 0;
    is_outside.then_some((sql, command))
}

/// The opening `$tag$` at the start of the text, if it is one.
fn dollar_tag(rest: &[u8]) -> Option<Vec<u8>> {
    let length = rest[1..].iter().position(|&byte| !continues_word(byte))?;
    let tag = &rest[..length + 2];
    let begins_with_digit = tag.get(1).is_some_and(u8::is_ascii_digit);
    (tag.last() == Some(&b'$') && !begins_with_digit).then(|| tag.to_vec())
}

/// The first words of a statement in lower case, comments left out.
pub(crate) fn leading_words(statement: &str, count: usize) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = statement;
    while words.len() < count {
        rest = rest.trim_start();
        if let Some(comment) = rest.strip_prefix("--") {
            rest = comment.split_once(['\n', '\r']).map_or("", |(_, after)| after);
        } else if let Some(comment) = rest.strip_prefix("/*") {
            rest = comment.split_once("*/").map_or("", |(_, after)| after);
        } else {
            let length = rest
                .find(|character: char| !(character.is_alphanumeric() || character == '_'))
                .unwrap_or(rest.len());
            if length == 0 {
                break;
            }
            words.push(rest[..length].to_lowercase());
            rest = &rest[length..];
        }
    }
    words
}

#[cfg(test)]
#[path = "splitter_tests.rs"]
mod tests;
