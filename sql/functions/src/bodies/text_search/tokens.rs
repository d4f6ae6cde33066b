//! The default text search parser, which splits text into words, numbers, addresses and blanks.

use super::scanner::{consumed, is_alphanumeric, scan, url_path, word_kind};

/// The token types, in the order of PostgreSQL's default parser.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    AsciiWord,
    Word,
    NumberWord,
    Email,
    Url,
    Host,
    Scientific,
    Version,
    NumberPart,
    WordPart,
    AsciiPart,
    Blank,
    Tag,
    Protocol,
    NumberCompound,
    AsciiCompound,
    Compound,
    UrlPath,
    File,
    Float,
    Integer,
    Unsigned,
    Entity,
}

impl Kind {
    pub(crate) fn number(self) -> i32 {
        self as i32 + 1
    }
}

/// The alias and description of each token type, in the order of the type numbers.
pub const KINDS: [(&str, &str); 23] = [
    ("asciiword", "Word, all ASCII"),
    ("word", "Word, all letters"),
    ("numword", "Word, letters and digits"),
    ("email", "Email address"),
    ("url", "URL"),
    ("host", "Host"),
    ("sfloat", "Scientific notation"),
    ("version", "Version number"),
    ("hword_numpart", "Hyphenated word part, letters and digits"),
    ("hword_part", "Hyphenated word part, all letters"),
    ("hword_asciipart", "Hyphenated word part, all ASCII"),
    ("blank", "Space symbols"),
    ("tag", "XML tag"),
    ("protocol", "Protocol head"),
    ("numhword", "Hyphenated word, letters and digits"),
    ("asciihword", "Hyphenated word, all ASCII"),
    ("hword", "Hyphenated word, all letters"),
    ("url_path", "URL path"),
    ("file", "File or path name"),
    ("float", "Decimal notation"),
    ("int", "Signed integer"),
    ("uint", "Unsigned integer"),
    ("entity", "XML entity"),
];

/// `Some(true)` if the tag opens a script or style element, `Some(false)` if it closes one,
/// otherwise `None`.
fn opens_script(tag: &str) -> Option<bool> {
    let name = tag
        .trim_start_matches(['<', '/'])
        .split(|next: char| next == '>' || next.is_whitespace())
        .next()?;
    (name.eq_ignore_ascii_case("script") || name.eq_ignore_ascii_case("style"))
        .then(|| !tag.starts_with("</"))
}

/// Splits a text into tokens. A hyphenated word is followed by one token for each of its parts, and
/// a URL by tokens for its host and path.
pub(crate) fn tokens(mut text: &str) -> impl Iterator<Item = (Kind, &str)> {
    let (mut parts, mut in_script) = (std::collections::VecDeque::new(), false);
    std::iter::from_fn(move || {
        limits::check();
        if let Some(part) = parts.pop_front() {
            return Some(part);
        }
        let (mut kind, mut rest) = scan(text, in_script)?;
        let mut token = consumed(text, rest);
        match kind {
            Kind::Tag => in_script = opens_script(token).unwrap_or(in_script),
            Kind::Host => {
                if let Some(after) = url_path(rest) {
                    parts.extend([(Kind::Host, token), (Kind::UrlPath, consumed(rest, after))]);
                    (kind, token, rest) = (Kind::Url, consumed(text, after), after);
                }
            }
            Kind::AsciiCompound | Kind::Compound | Kind::NumberCompound => {
                for part in token.split('-') {
                    limits::check();
                    parts.extend([
                        (
                            word_kind(part, [Kind::AsciiPart, Kind::WordPart, Kind::NumberPart]),
                            part,
                        ),
                        (Kind::Blank, "-"),
                    ]);
                }
                // If the compound word is followed by a hyphen and then a letter or digit, consume
                // the hyphen as a separator, so that it is not read as a minus sign.
                match rest.strip_prefix('-').filter(|after| after.starts_with(is_alphanumeric)) {
                    Some(after) => rest = after,
                    None => parts.truncate(parts.len() - 1),
                }
            }
            _ => {}
        }
        text = rest;
        Some((kind, token))
    })
}
