//! `hstore`: a map from strings to strings or NULL.

use std::cmp::Ordering;

use limits::Checked;

use crate::{SqlError, SqlResult, sqlstate};

pub type Pair = (String, Option<String>);

/// An `hstore` value. Its keys are unique, and ordered by length, then by bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Hstore(Vec<Pair>);

fn compare_keys(left: &str, right: &str) -> Ordering {
    limits::check();
    (left.len(), left).cmp(&(right.len(), right))
}

/// If a key occurs more than once, its first pair is kept.
impl FromIterator<Pair> for Hstore {
    fn from_iter<I: IntoIterator<Item = Pair>>(pairs: I) -> Hstore {
        let mut pairs: Vec<Pair> = pairs.into_iter().checked().collect();
        pairs.sort_by(|left, right| compare_keys(&left.0, &right.0));
        pairs.dedup_by(|later, earlier| later.0 == earlier.0);
        Hstore(pairs)
    }
}

impl Hstore {
    pub fn pairs(&self) -> &[Pair] {
        &self.0
    }

    pub fn get(&self, key: &str) -> Option<&Pair> {
        self.0.get(self.0.binary_search_by(|pair| compare_keys(&pair.0, key)).ok()?)
    }

    pub fn size_bytes(&self) -> usize {
        self.0
            .iter()
            .map(|(key, value)| key.len() + value.as_ref().map_or(0, String::len) + 8)
            .sum()
    }

    /// PostgreSQL's order, which is that of [`Hstore::sort_key`].
    pub fn order(&self, other: &Hstore) -> Ordering {
        if self == other { Ordering::Equal } else { self.sort_key().cmp(&other.sort_key()) }
    }

    fn strings(&self) -> impl Iterator<Item = Option<&str>> {
        self.0.iter().flat_map(|(key, value)| [Some(key.as_str()), value.as_deref()])
    }

    /// A key whose byte order is PostgreSQL's order of `hstore` values. It consists of all keys and
    /// values concatenated, a zero byte, the number of pairs, and one number per string: twice its
    /// length, or 1 for NULL.
    pub fn sort_key(&self) -> Vec<u8> {
        let mut key: Vec<u8> = self.strings().flatten().flat_map(str::bytes).checked().collect();
        key.push(0);
        key.extend((self.0.len() as u32).to_be_bytes());
        for text in self.strings() {
            key.extend(text.map_or(1, |text| 2 * text.len() as u32).to_be_bytes());
        }
        key
    }

    /// The inverse of [`Hstore::sort_key`].
    pub fn from_sort_key(key: &[u8]) -> Option<Hstore> {
        let end = key.iter().position(|byte| *byte == 0)?;
        let mut joined = std::str::from_utf8(&key[..end]).ok()?;
        let mut take = |length: [u8; 4]| match u32::from_be_bytes(length) {
            1 => Some(None),
            twice => {
                let (text, rest) = joined.split_at_checked(twice as usize / 2)?;
                joined = rest;
                Some(Some(text.to_owned()))
            }
        };
        let pairs = key.get(end + 5..)?.as_chunks::<4>().0.as_chunks::<2>().0.iter();
        pairs.map(|[key, value]| Some((take(*key)??, take(*value)?))).collect()
    }

    pub fn parse(text: &str) -> SqlResult<Hstore> {
        let mut reader = Reader { text, rest: text.trim_ascii_start() };
        let mut pairs = Vec::new();
        while !reader.rest.is_empty() {
            let key = reader.string('=')?;
            reader.expect("=>")?;
            let is_quoted = reader.rest.starts_with('"');
            let value = reader.string(',')?;
            pairs.push((key, (is_quoted || !value.eq_ignore_ascii_case("null")).then_some(value)));
            if !reader.rest.is_empty() {
                reader.expect(",")?;
            }
        }
        Ok(pairs.into_iter().collect())
    }

    pub fn write(&self, out: &mut String) {
        for (index, (key, value)) in self.0.iter().enumerate().checked() {
            out.push_str(if index > 0 { ", " } else { "" });
            write_quoted(key, out);
            out.push_str("=>");
            match value {
                Some(value) => write_quoted(value, out),
                None => out.push_str("NULL"),
            }
        }
    }

    /// The binary wire format, which is also the stored one: a count, then keys and values with
    /// their lengths.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = (self.0.len() as i32).to_be_bytes().to_vec();
        for text in self.strings() {
            bytes.extend(text.map_or(-1, |text| text.len() as i32).to_be_bytes());
            bytes.extend_from_slice(text.unwrap_or("").as_bytes());
        }
        bytes
    }
}

fn write_quoted(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars().checked() {
        if matches!(character, '"' | '\\') {
            out.push('\\');
        }
        out.push(character);
    }
    out.push('"');
}

struct Reader<'a> {
    text: &'a str,
    rest: &'a str,
}

impl Reader<'_> {
    fn error(&self) -> SqlError {
        let position = self.text.len() - self.rest.len();
        let message = match self.rest.chars().next() {
            Some(next) => format!("syntax error in hstore, near \"{next}\" at position {position}"),
            None => "syntax error in hstore: unexpected end of string".to_owned(),
        };
        SqlError::new(sqlstate::SYNTAX_ERROR, message)
    }

    fn expect(&mut self, symbol: &str) -> SqlResult<()> {
        for wanted in symbol.chars() {
            self.rest = self.rest.strip_prefix(wanted).ok_or_else(|| self.error())?;
        }
        self.rest = self.rest.trim_ascii_start();
        Ok(())
    }

    fn next(&mut self) -> SqlResult<char> {
        limits::check();
        let next = self.rest.chars().next().ok_or_else(|| self.error())?;
        self.rest = &self.rest[next.len_utf8()..];
        Ok(next)
    }

    /// Parses a quoted string, or an unquoted one that ends at white space or at `delimiter`.
    fn string(&mut self, delimiter: char) -> SqlResult<String> {
        if delimiter == '=' && self.rest.starts_with('=') {
            return Err(self.error());
        }
        let is_quoted = self.rest.starts_with('"');
        self.rest = &self.rest[usize::from(is_quoted)..];
        let mut string = String::new();
        let continues = |next: char| next != delimiter && !next.is_ascii_whitespace();
        while is_quoted || string.is_empty() || self.rest.starts_with(continues) {
            match self.next()? {
                '"' if is_quoted => break,
                '\\' => string.push(self.next()?),
                other => string.push(other),
            }
        }
        self.rest = self.rest.trim_ascii_start();
        Ok(string)
    }
}
