//! Recognizes one token of the default text search parser. Each function takes the remaining text
//! and returns the text after its match.

use super::tokens::Kind;
use crate::bodies::regular_expressions::{is_letter, is_mark};

type Scanned<'a> = (Kind, &'a str);

fn skip(text: &str, accepts: impl Fn(char) -> bool) -> &str {
    text.trim_start_matches(|next| {
        limits::check();
        accepts(next)
    })
}

/// Returns `text` without the leading characters that satisfy `accepts`. Unlike [`skip`], it
/// returns `None` if there is no such character.
fn run(text: &str, accepts: impl Fn(char) -> bool) -> Option<&str> {
    Some(skip(text, accepts)).filter(|rest| rest.len() < text.len())
}

pub(super) fn consumed<'a>(text: &'a str, rest: &str) -> &'a str {
    &text[..text.len() - rest.len()]
}

fn digits(text: &str) -> Option<&str> {
    run(text, |next| next.is_ascii_digit())
}

pub(super) fn is_alphanumeric(next: char) -> bool {
    next.is_ascii_digit() || is_letter(next)
}

fn is_ascii_letter(next: char) -> bool {
    next.is_ascii_alphabetic()
}

/// Scans a word of letters and digits that contains at least one letter. Returns the text after it.
fn word(text: &str) -> Option<&str> {
    text.strip_prefix(is_alphanumeric)?;
    run(digits(text).unwrap_or(text), |next| is_alphanumeric(next) || is_mark(next))
}

/// Returns the token kind `mixed` if the word contains a digit, `ascii` if it has only ASCII
/// letters, and otherwise `letters`.
pub(super) fn word_kind(word: &str, [ascii, letters, mixed]: [Kind; 3]) -> Kind {
    if word.contains(|next: char| next.is_ascii_digit()) {
        mixed
    } else if word.is_ascii() {
        ascii
    } else {
        letters
    }
}

fn exponent(text: &str) -> Option<Scanned<'_>> {
    let rest = text.strip_prefix(['e', 'E'])?;
    Some((Kind::Scientific, digits(rest.strip_prefix(['+', '-']).unwrap_or(rest))?))
}

/// Scans the rest of a number token. `rest` is the text after the number's leading digits.
/// `integer` is the token kind to report if no fraction or exponent follows those digits.
fn number(mut rest: &str, integer: Kind) -> Scanned<'_> {
    let mut kind = integer;
    while let Some(after) = rest.strip_prefix('.').and_then(digits) {
        (kind, rest) = (if kind == integer { Kind::Float } else { Kind::Version }, after);
    }
    exponent(rest).filter(|_| kind != Kind::Version).unwrap_or((kind, rest))
}

/// Scans the rest of an email address, starting at its `@`.
fn email(rest: &str) -> Option<Scanned<'_>> {
    let domain = rest.strip_prefix('@')?;
    let is_number = digits(domain).and_then(exponent).is_some();
    host(domain)
        .filter(|found| found.0 == Kind::Host && !is_number)
        .map(|found| (Kind::Email, found.1))
}

/// Scans an email address or a host name. A host name must end in a dot and at least two letters,
/// and may be followed by a port.
fn host(text: &str) -> Option<Scanned<'_>> {
    let label = |text| run(text, |next| next.is_ascii_alphanumeric());
    let (mut rest, mut end) = (label(text)?, None);
    while let Some(after) = rest.strip_prefix(['.', '-', '_']).and_then(label) {
        let domain = consumed(rest, after).strip_prefix('.');
        if domain.is_some_and(|domain| domain.len() > 1 && domain.chars().all(is_ascii_letter)) {
            end = Some(after);
        }
        rest = after;
    }
    email(rest).or_else(|| {
        end.map(|end| (Kind::Host, end.strip_prefix(':').and_then(digits).unwrap_or(end)))
    })
}

pub(super) fn url_path(text: &str) -> Option<&str> {
    run(text.strip_prefix('/')?, |next| next.is_ascii_graphic() && !"\"<>\\^`{|}".contains(next))
}

fn file_name(text: &str) -> Option<&str> {
    let is_part = |next: char| next.is_ascii_alphanumeric() || next == '_';
    Some(skip(text.strip_prefix(is_part)?, |next| is_part(next) || next == '-'))
}

fn parent_directory(text: &str) -> Option<&str> {
    text.strip_prefix("..")
        .filter(|rest| rest.chars().next().is_none_or(|next| next == '/' || next.is_whitespace()))
}

/// Scans one more `.extension` or `/component` of a file path. Returns the text after it.
fn file_step(text: &str) -> Option<&str> {
    let Some(mut rest) = text.strip_prefix('/') else { return file_name(text.strip_prefix('.')?) };
    while rest.starts_with("./") || rest.starts_with("~/") {
        limits::check();
        rest = &rest[2..];
    }
    parent_directory(rest).or_else(|| file_name(rest.strip_prefix(['.', '~']).unwrap_or(rest)))
}

/// Scans the remaining components of a file path. `first` is the text after the path's first
/// component, or `None` if that component was invalid.
fn file(first: Option<&str>) -> Option<Scanned<'_>> {
    std::iter::successors(first, |rest| file_step(rest)).last().map(|rest| (Kind::File, rest))
}

fn xml_name(text: &str) -> Option<&str> {
    let rest = text.strip_prefix(|first| is_ascii_letter(first) || matches!(first, ':' | '_'))?;
    Some(skip(rest, |next| is_alphanumeric(next) || ":_.-".contains(next)))
}

/// Scans an XML entity after its `&`.
fn entity(text: &str) -> Option<&str> {
    let rest = match text.strip_prefix('#') {
        Some(code) => digits(code)
            .or_else(|| run(code.strip_prefix(['x', 'X'])?, |next| next.is_ascii_hexdigit())),
        None => xml_name(text),
    };
    rest?.strip_prefix(';')
}

/// Scans an XML tag or comment after its `<`.
fn tag(text: &str) -> Option<&str> {
    if let Some(comment) = text.strip_prefix("!--") {
        return Some(comment.split_once("-->")?.1);
    }
    let mut rest = match text.get(..2) {
        Some("!D" | "!d" | "?x") => &text[2..],
        _ => match xml_name(
            text.strip_prefix('/').filter(|name| name.starts_with(is_ascii_letter)).unwrap_or(text),
        )? {
            rest if rest.starts_with(char::is_whitespace) => rest,
            rest => return rest.trim_prefix('/').strip_prefix('>'),
        },
    };
    loop {
        let mut characters = skip(rest, |next| {
            next.is_ascii_alphanumeric() || next.is_whitespace() || "=-_#/:.&?%~".contains(next)
        })
        .chars();
        match characters.next()? {
            '>' => return Some(characters.as_str()),
            quote @ ('"' | '\'') => {
                while characters.find(|next| *next == quote || *next == '\\')? != quote {
                    limits::check();
                    characters.next();
                }
            }
            _ => return None,
        }
        rest = characters.as_str();
    }
}

fn alphanumeric(text: &str) -> Option<Scanned<'_>> {
    if let Some(found) = digits(text).and_then(exponent).or_else(|| host(text)) {
        return Some(found);
    }
    let Some(rest) = word(text) else {
        let rest = digits(text)?;
        return file(file_step(rest).filter(|_| rest.starts_with('/')))
            .or_else(|| Some(number(rest, Kind::Unsigned)));
    };
    let kind = word_kind(consumed(text, rest), [Kind::AsciiWord, Kind::Word, Kind::NumberWord]);
    let longer = match rest.chars().next() {
        Some(':') if kind == Kind::AsciiWord => {
            rest.strip_prefix("://").map(|rest| (Kind::Protocol, rest))
        }
        Some('@') if kind != Kind::Word => email(rest),
        Some('.' | '/') if kind != Kind::Word => file(file_step(rest)),
        _ => std::iter::successors(Some(rest), |rest| word(rest.strip_prefix('-')?))
            .skip(1)
            .last()
            .map(|rest| {
                (
                    word_kind(
                        consumed(text, rest),
                        [Kind::AsciiCompound, Kind::Compound, Kind::NumberCompound],
                    ),
                    rest,
                )
            }),
    };
    longer.or(Some((kind, rest)))
}

/// Scans the first token of `text`, and returns its kind and the remaining text. Inside an HTML
/// script or style element (`in_script`), only tags are recognized.
pub(super) fn scan(text: &str, in_script: bool) -> Option<Scanned<'_>> {
    let first = text.chars().next()?;
    let rest = &text[first.len_utf8()..];
    let found = match first {
        '<' => tag(rest).map(|rest| (Kind::Tag, rest)),
        _ if in_script => None,
        '&' => entity(rest).map(|rest| (Kind::Entity, rest)),
        '+' | '-' => digits(rest)
            .map(|rest| number(rest, Kind::Integer))
            .filter(|found| found.0 != Kind::Version),
        '.' | '~' if rest.starts_with('/') => file(file_step(rest)),
        '.' => file(parent_directory(text)),
        '~' => file(file_name(rest)),
        '/' => file(file_step(text)),
        _ => alphanumeric(text),
    };
    let is_blank = |next| {
        next != '<'
            && (in_script || !(is_alphanumeric(next) || matches!(next, '-' | '+' | '&' | '/')))
    };
    found.or_else(|| Some((Kind::Blank, skip(rest, is_blank))))
}
