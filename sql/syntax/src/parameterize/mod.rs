//! Separates a statement's text into its constants and the rest, without parsing it. Statements
//! that differ only in constants, comments and white space then have the same [`Pattern::key`], and
//! can share a plan in which parameters replace some of the constants.

mod places;
mod rows;

use std::borrow::Cow;
use std::fmt::Write;

use self::rows::Rows;
use crate::ast::Statement;
use crate::lexer::{Scanner, TokenKind, is_space, is_word_part};

/// Longer statements have no pattern, because they rarely repeat.
pub const MAXIMUM_BYTES: usize = 64 << 10;
const MAXIMUM_CONSTANTS: usize = 4_096;
/// A shorter IN list is not padded.
const PADDED_ITEMS: usize = 5;
/// The words that begin a statement which has a plan.
const FIRST_WORDS: [&str; 9] =
    ["select", "insert", "update", "delete", "with", "call", "merge", "values", "table"];
/// Stands before and after each constant's kind in a key. SQL text cannot contain it.
const MARK: char = '\0';

/// A literal, by the type that PostgreSQL initially gives it, or a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Int4,
    Int8,
    Numeric,
    /// A string, whose type is resolved from its context.
    String,
    Bool,
    /// The first use of the parameter with this 0-based number.
    Parameter(usize),
    /// Another use of a parameter, with the position of its first use among the constants.
    Repeated(usize),
}

impl Kind {
    fn letter(self) -> &'static str {
        match self {
            Kind::Int4 => "i",
            Kind::Int8 => "l",
            Kind::Numeric => "n",
            Kind::String => "s",
            Kind::Bool => "b",
            Kind::Parameter(_) | Kind::Repeated(_) => "p",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Constant<'a> {
    pub kind: Kind,
    /// The constant as it is written.
    pub source: &'a str,
    /// A literal's digits, or its characters after unescaping.
    pub value: Cow<'a, str>,
    /// Whether this only repeats the last item of an IN list.
    is_padding: bool,
    /// Whether this has the kind of another row's literal in its column of an INSERT.
    pub is_widened: bool,
}

impl Constant<'_> {
    /// NULL, TRUE and FALSE are constants only as items of the rows of an INSERT.
    pub fn is_null(&self) -> bool {
        self.source.eq_ignore_ascii_case("null")
    }

    pub fn is_literal(&self) -> bool {
        !matches!(self.kind, Kind::Parameter(_) | Kind::Repeated(_))
    }
}

/// A statement without its constants, and those constants.
///
/// The last item of an IN list is repeated until the list has one of a few lengths. That changes
/// neither its types nor its result.
#[derive(Debug)]
pub struct Pattern<'a> {
    pub key: String,
    pub constants: Vec<Constant<'a>>,
}

/// The text of one query or data-modifying statement, with single spaces in place of its comments
/// and white space. `None` for any other text, and for one that is too long or has a lexical error.
pub fn without_comments(sql: &str) -> Option<String> {
    Some(scan(sql, Constants::Kept)?.key)
}

/// The pattern of a text that [`without_comments`] accepts.
pub fn parameterize(sql: &str) -> Option<Pattern<'_>> {
    let padded = scan(sql, Constants::Padded)?;
    if padded.repeats_padded_parameter() { scan(sql, Constants::Extracted) } else { Some(padded) }
}

/// What a scan does with the constants of a text.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Constants {
    /// They stay in the key.
    Kept,
    Extracted,
    /// They are extracted, and IN lists are padded.
    Padded,
}

impl Pattern<'_> {
    /// Whether a parameter that pads a list is used again. The padding gets new parameters, so the
    /// list would not match a later copy of it, as in GROUP BY.
    fn repeats_padded_parameter(&self) -> bool {
        let is_padded = |at: usize| self.constants.get(at + 1).is_some_and(|next| next.is_padding);
        self.constants.iter().any(|one| matches!(one.kind, Kind::Repeated(at) if is_padded(at)))
    }

    /// The statement with parameters in place of the literals that are `replaced`. All parameters
    /// are numbered in the order of their first use.
    pub fn text(&self, replaced: &[bool]) -> String {
        self.write(replaced).0
    }

    /// Also returns the offset of each constant.
    fn write(&self, replaced: &[bool]) -> (String, Vec<usize>) {
        let mut text = String::with_capacity(self.key.len());
        let (mut offsets, mut numbers, mut last) = (Vec::new(), Vec::new(), 0);
        let mut between = self.key.split(MARK).step_by(2);
        let stays = |position: usize| self.constants[position].is_literal() && !replaced[position];
        for ((position, constant), before) in
            self.constants.iter().enumerate().zip(between.by_ref())
        {
            // A list of literals keeps its length, so that it still matches an index's definition.
            if constant.is_padding && stays(position) && stays(position - 1) {
                offsets.push(text.len());
                numbers.push(None);
                continue;
            }
            text.push_str(before);
            offsets.push(text.len());
            let number = match constant.kind {
                Kind::Repeated(first) => numbers[first],
                _ if stays(position) => None,
                _ => {
                    last += 1;
                    Some(last)
                }
            };
            numbers.push(number);
            match number {
                Some(number) => drop(write!(text, " ${number} ")),
                None => text.push_str(constant.source),
            }
        }
        text.extend(between);
        (text, offsets)
    }

    /// For each constant, `None` unless it is a literal that a parameter can replace without a
    /// change of meaning. The others get a number, which is the same for those that belong together,
    /// such as the items of a list.
    pub fn replaceable(&self) -> Vec<Option<u32>> {
        let (text, offsets) = self.write(&vec![false; self.constants.len()]);
        let mut groups = vec![None; offsets.len()];
        let found = parse_one(&text).map(|statement| places::find(&statement, &text));
        for (location, group) in found.into_iter().flatten() {
            if let Ok(position) = offsets.binary_search(&(location as usize)) {
                groups[position] = self.constants[position].is_literal().then_some(group);
            }
        }
        for position in (1..groups.len()).filter(|position| self.constants[*position].is_padding) {
            groups[position] = groups[position - 1];
        }
        groups
    }
}

/// Parses a text that should hold exactly one statement.
pub fn parse_one(text: &str) -> Option<Statement> {
    let [one] = <[_; 1]>::try_from(crate::parse(text).ok()?).ok()?;
    Some(one.statement)
}

fn scan(sql: &str, mode: Constants) -> Option<Pattern<'_>> {
    if sql.len() > MAXIMUM_BYTES || sql.contains(MARK) {
        return None;
    }
    let mut scanner = Scanner::new(sql);
    skip_space(&mut scanner)?;
    let first = &sql[scanner.position..word_end(&scanner)];
    let is_first = |word: &&str| first.eq_ignore_ascii_case(word);
    if scanner.byte(scanner.position) != b'(' && !FIRST_WORDS.iter().any(is_first) {
        return None;
    }
    let pattern = Pattern { key: String::with_capacity(sql.len() + 16), constants: Vec::new() };
    let rows = (mode != Constants::Kept && is_first(&"insert")).then(Rows::default);
    let mut scan = Scan {
        scanner,
        pattern,
        mode,
        follows_in: false,
        list: None,
        rows,
        first_uses: Vec::new(),
    };
    while scan.scanner.position < sql.len() {
        scan.step()?;
    }
    let mut pattern = scan.pattern;
    if let Some(rows) = scan.rows {
        rows.widen(&mut pattern);
    }
    pattern.key.truncate(pattern.key.trim_end_matches(' ').len());
    (pattern.constants.len() <= MAXIMUM_CONSTANTS).then_some(pattern)
}

fn is_blank(scanner: &Scanner<'_>) -> bool {
    let (first, second) = (scanner.byte(scanner.position), scanner.byte(scanner.position + 1));
    is_space(first) || matches!((first, second), (b'-', b'-') | (b'/', b'*'))
}

fn skip_space(scanner: &mut Scanner<'_>) -> Option<()> {
    while is_blank(scanner) {
        scanner.next().ok()?;
    }
    Some(())
}

fn word_end(scanner: &Scanner<'_>) -> usize {
    let rest = &scanner.bytes[scanner.position..];
    scanner.position + rest.iter().take_while(|byte| is_word_part(**byte)).count()
}

/// An IN list that has so far held only constants, each with an optional cast.
struct List {
    items: usize,
    /// The lengths of the key and of the constants before the current item.
    item_start: (usize, usize),
}

/// Copies words and symbols, and leaves constants and comments to the lexer.
struct Scan<'a> {
    scanner: Scanner<'a>,
    pattern: Pattern<'a>,
    mode: Constants,
    follows_in: bool,
    list: Option<List>,
    /// Set in an INSERT.
    rows: Option<Rows>,
    /// The position among the constants of each parameter's first use.
    first_uses: Vec<Option<usize>>,
}

impl<'a> Scan<'a> {
    fn step(&mut self) -> Option<()> {
        if is_blank(&self.scanner) {
            self.pattern.key.push(' ');
            return skip_space(&mut self.scanner);
        }
        let (at, follows_in) = (self.scanner.position, std::mem::take(&mut self.follows_in));
        let (first, second) = (self.scanner.byte(at), self.scanner.byte(at + 1));
        let end = match (first, second) {
            (b'\'' | b'$' | b'0'..=b'9', _)
            | (b'.', b'0'..=b'9')
            | (b'e' | b'E' | b'b' | b'B' | b'x' | b'X', b'\'') => return self.constant(at),
            (b'-', b'0'..=b'9') if self.is_sign() => {
                self.scanner.position += 1;
                return self.constant(at);
            }
            (b'u' | b'U', b'&') => return None,
            (b';', _) => {
                self.scanner.position += 1;
                skip_space(&mut self.scanner)?;
                return (self.scanner.position == self.scanner.bytes.len()).then_some(());
            }
            (b'"', _) => at + 2 + self.scanner.source[at + 1..].find('"')?,
            _ if is_word_part(first) => word_end(&self.scanner),
            _ => at + 1,
        };
        let token = &self.scanner.source[at..end];
        self.scanner.position = end;
        if let Some(rows) = &mut self.rows {
            rows.advance(token);
            let words = [("null", Kind::String), ("true", Kind::Bool), ("false", Kind::Bool)];
            if let Some((_, kind)) = words.iter().find(|word| token.eq_ignore_ascii_case(word.0))
                && self.is_row_item(end)
            {
                self.push(*kind, token, Cow::Borrowed(token));
                return Some(());
            }
        }
        match first {
            b')' => self.pad_list(),
            b',' | b':' => {}
            _ if is_word_part(first) && self.pattern.key.ends_with("::") => {}
            _ => {
                self.list = None;
                self.follows_in =
                    token.eq_ignore_ascii_case("in") && self.last_symbol() != Some(b'.');
            }
        }
        self.pattern.key.push_str(token);
        let item_start = (self.pattern.key.len(), self.pattern.constants.len());
        match (first, &mut self.list) {
            (b'(', list) if follows_in => *list = Some(List { items: 1, item_start }),
            (b',', Some(list)) => *list = List { items: list.items + 1, item_start },
            _ => {}
        }
        Some(())
    }

    fn last_symbol(&self) -> Option<u8> {
        self.pattern.key.bytes().rfind(|byte| *byte != b' ')
    }

    /// Whether the minus sign here is part of the number that follows it. It is not if it ends an
    /// operator such as `@>-`, or if the number has a cast, which binds more tightly.
    fn is_sign(&self) -> bool {
        let before = self.pattern.key.bytes().rev();
        let mut before = before.skip_while(|byte| b"+-*/<>=".contains(byte));
        let mut after = Scanner::new(&self.scanner.source[self.scanner.position + 1..]);
        matches!(self.last_symbol(), Some(b'(' | b',' | b'=' | b'<' | b'>'))
            && !before.next().is_some_and(|byte| b"~!@#%^&|`?".contains(&byte))
            && after.next().is_ok()
            && skip_space(&mut after).is_some()
            && after.byte(after.position) != b':'
    }

    /// Scans a constant that begins at `start`. The scanner is already past its sign.
    fn constant(&mut self, start: usize) -> Option<()> {
        let token = self.scanner.next().ok()??;
        let source = &self.scanner.source[start..self.scanner.position];
        let value = match source.strip_prefix('-') {
            None => token.text,
            Some(digits) if digits == token.text => Cow::Borrowed(source),
            Some(_) => Cow::Owned(format!("-{}", token.text)),
        };
        let kind = match token.kind {
            _ if self.mode == Constants::Kept => None,
            TokenKind::String => Some(Kind::String),
            TokenKind::Integer | TokenKind::Float => Some(match value.parse::<i64>() {
                Ok(number) if i32::try_from(number).is_ok() => Kind::Int4,
                Ok(_) => Kind::Int8,
                Err(_) => Kind::Numeric,
            }),
            TokenKind::Parameter => Some(self.parameter(value.parse().ok()?)?),
            _ => None,
        };
        let Some(kind) = kind else {
            self.list = None;
            self.pattern.key.push_str(source);
            return Some(());
        };
        self.push(kind, source, value);
        Some(())
    }

    /// Adds a constant that the scanner has passed.
    fn push(&mut self, kind: Kind, source: &'a str, value: Cow<'a, str>) {
        let constant = Constant { kind, source, value, is_padding: false, is_widened: false };
        let is_item = constant.is_literal() && self.is_row_item(self.scanner.position);
        let Pattern { key, constants } = &mut self.pattern;
        key.push(MARK);
        if let Some(rows) = self.rows.as_mut().filter(|_| is_item) {
            rows.add(constants.len(), key.len());
        }
        match kind {
            Kind::Repeated(first) => drop(write!(key, "{first}")),
            other => key.push_str(other.letter()),
        }
        key.push(MARK);
        constants.push(constant);
    }

    /// Whether the next token, which ends at `end`, is a whole item of a row of an INSERT.
    fn is_row_item(&self, end: usize) -> bool {
        let mut rest = self.scanner.bytes[end..].iter();
        self.rows.as_ref().is_some_and(Rows::is_in_row)
            && matches!(self.last_symbol(), Some(b'(' | b','))
            && matches!(rest.find(|byte| !is_space(**byte)), Some(b',' | b')'))
    }

    fn parameter(&mut self, number: usize) -> Option<Kind> {
        let index = number.checked_sub(1).filter(|index| *index < MAXIMUM_CONSTANTS)?;
        if self.first_uses.len() <= index {
            self.first_uses.resize(index + 1, None);
        }
        let position = self.pattern.constants.len();
        let first = *self.first_uses[index].get_or_insert(position);
        Some(if first == position { Kind::Parameter(index) } else { Kind::Repeated(first) })
    }

    /// At the end of an IN list, repeats its last item up to a length of 6, 8, 12, 16, 24 and so on.
    fn pad_list(&mut self) {
        let Some(List { items, item_start: (start, before) }) = self.list.take() else { return };
        let Pattern { key, constants } = &mut self.pattern;
        if self.mode != Constants::Padded || items < PADDED_ITEMS || constants.len() != before + 1 {
            return;
        }
        let power = items.next_power_of_two();
        let padded = if items <= power / 4 * 3 { power / 4 * 3 } else { power };
        let item = start..key.len();
        for _ in items..padded {
            key.push(',');
            key.extend_from_within(item.clone());
            constants.push(Constant { is_padding: true, ..constants[before].clone() });
        }
    }
}
