//! `ts_headline`: an excerpt of a document with the query's words highlighted.

use limits::Checked;
use types::json::Json;
use types::text_search::{Lookup, MAX_POSITION, MatchPositions, Operand, Query, holds, places};
use types::{Datum, SqlError, SqlResult, sqlstate};

use super::configuration::Configuration;
use super::tokens::{Kind, tokens};
use crate::bodies::arguments::{jsonb, text};

struct Options {
    start: String,
    stop: String,
    delimiter: String,
    most_words: usize,
    least_words: usize,
    short_word: usize,
    fragments: usize,
    all: bool,
}

fn options(text: &str) -> SqlResult<Options> {
    let mut options = Options {
        start: "<b>".to_owned(),
        stop: "</b>".to_owned(),
        delimiter: " ... ".to_owned(),
        most_words: 35,
        least_words: 15,
        short_word: 3,
        fragments: 0,
        all: false,
    };
    let bad = |message: String| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message);
    for (key, value) in settings(text)? {
        let number = || {
            value.parse::<i32>().map_err(|_| {
                SqlError::new(
                    sqlstate::INVALID_TEXT_REPRESENTATION,
                    format!("invalid input syntax for type integer: \"{value}\""),
                )
            })
        };
        match key.to_ascii_lowercase().as_str() {
            "startsel" => options.start = value,
            "stopsel" => options.stop = value,
            "fragmentdelimiter" => options.delimiter = value,
            "maxwords" => options.most_words = number()?.max(0) as usize,
            "minwords" => options.least_words = number()?.max(0) as usize,
            "shortword" => {
                options.short_word = usize::try_from(number()?)
                    .map_err(|_| bad("ShortWord should be >= 0".to_owned()))?;
            }
            "maxfragments" => {
                options.fragments = usize::try_from(number()?)
                    .map_err(|_| bad("MaxFragments should be >= 0".to_owned()))?;
            }
            "highlightall" => {
                let word = value.to_ascii_lowercase();
                options.all = ["1", "on", "true", "t", "y", "yes"].contains(&word.as_str());
            }
            _ => return Err(bad(format!("unrecognized headline parameter: \"{key}\""))),
        }
    }
    if options.least_words >= options.most_words && !options.all {
        return Err(bad("MinWords should be less than MaxWords".to_owned()));
    }
    if options.least_words == 0 && !options.all {
        return Err(bad("MinWords should be positive".to_owned()));
    }
    Ok(options)
}

/// Parses an option list of the form `Key=value, Key="value"`.
fn settings(text: &str) -> SqlResult<Vec<(String, String)>> {
    let bad = || {
        SqlError::new(sqlstate::SYNTAX_ERROR, format!("invalid parameter list format: \"{text}\""))
    };
    let mut list = Vec::new();
    let mut rest = text.trim_start_matches([' ', ',']);
    while !rest.is_empty() {
        limits::check();
        let (key, after) = rest.split_once('=').ok_or_else(bad)?;
        let after = after.trim_start();
        let (value, after) = match after.chars().next() {
            Some(quote @ ('"' | '\'')) => {
                let (value, after) = after[1..].split_once(quote).ok_or_else(bad)?;
                (value, after)
            }
            _ => {
                let end = after.find([',', ' ']).unwrap_or(after.len());
                after.split_at(end)
            }
        };
        list.push((key.trim().to_owned(), value.to_owned()));
        rest = after.trim_start_matches([' ', ',']);
    }
    Ok(list)
}

struct Word<'a> {
    text: &'a str,
    kind: Kind,
    /// The indexes of the query operands that this word matches.
    operands: Vec<usize>,
    position: i32,
}

pub(super) fn headline(
    configuration: &Configuration,
    text: &str,
    query: &Query,
    given: &str,
) -> SqlResult<String> {
    let options = options(given)?;
    let mut operands: Vec<&Operand> = Vec::new();
    query.operands(&mut operands);
    operands.sort();
    operands.dedup();
    let (mut words, mut position) = (Vec::new(), 0);
    for (kind, text) in tokens(text) {
        let lexeme = configuration.lexize(kind, text);
        position = (position + i32::from(lexeme.is_some())).min(MAX_POSITION.into());
        let lexeme = lexeme.flatten().unwrap_or_default();
        let fits = |operand: &Operand| {
            if operand.prefix { lexeme.starts_with(&operand.word) } else { lexeme == operand.word }
        };
        words.push(Word {
            text,
            kind,
            position,
            operands: (0..operands.len()).filter(|&index| fits(operands[index])).collect(),
        });
    }
    if options.all {
        return Ok(written(&words, 0..words.len(), &options));
    }
    let covers = covers(&words, query, &operands);
    if options.fragments > 0 && !covers.is_empty() {
        return Ok(fragments(&words, &covers, &options));
    }
    Ok(written(&words, best_excerpt(&words, &covers, &options), &options))
}

/// Whether this kind of token is a hyphenated word or a URL. The parser also emits the parts of
/// such a token, and the headline prints those parts instead of the whole token.
fn has_parts(kind: Kind) -> bool {
    matches!(kind, Kind::AsciiCompound | Kind::Compound | Kind::NumberCompound | Kind::Url)
}

fn counts(word: &Word<'_>) -> bool {
    !has_parts(word.kind) && !matches!(word.kind, Kind::Blank | Kind::Tag)
}

/// Whether a headline should avoid beginning or ending with this word.
fn is_bad_end(word: &Word<'_>, options: &Options) -> bool {
    use Kind::{Entity, Float, Integer, Protocol, Scientific, Unsigned, Version};
    let is_symbol =
        matches!(word.kind, Entity | Float | Integer | Protocol | Scientific | Unsigned | Version);
    (is_symbol || !counts(word) || word.text.len() <= options.short_word)
        && word.operands.is_empty()
}

/// Returns sets of word positions that narrow the search for a match: a range of words can satisfy
/// the query only if it contains a position from each set. Returns `None` if the document does not
/// match.
fn required(query: &Query, lookup: Lookup<'_>) -> Option<Vec<MatchPositions>> {
    limits::check();
    match query {
        Query::Not(inner) => required(inner, lookup).is_none().then(Vec::new),
        Query::And(left, right) => {
            Some(required(left, lookup)?.into_iter().chain(required(right, lookup)?).collect())
        }
        Query::Or(left, right) => match (required(left, lookup), required(right, lookup)) {
            (Some(left), Some(right)) if !left.is_empty() && !right.is_empty() => {
                let either = |one: &MatchPositions, other: &MatchPositions| {
                    let mut at = [&one.at[..], &other.at].concat();
                    at.sort_unstable();
                    MatchPositions { at, width: one.width.max(other.width), negated: false }
                };
                Some(
                    left.iter()
                        .flat_map(|one| right.iter().map(move |other| either(one, other)))
                        .checked()
                        .collect(),
                )
            }
            (left, right) => left.into_iter().chain(right).max_by_key(Vec::len),
        },
        Query::Empty | Query::Stop | Query::Word(_) | Query::Phrase(..) => {
            let found = places(query, lookup).filter(|found| !found.is_nowhere())?;
            Some(if found.negated { Vec::new() } else { vec![found] })
        }
    }
}

/// The covers (minimal runs of words that satisfy the query), as indexes of their first and last
/// words.
fn covers(words: &[Word<'_>], query: &Query, operands: &[&Operand]) -> Vec<(usize, usize)> {
    let marked: Vec<usize> =
        (0..words.len()).filter(|&index| !words[index].operands.is_empty()).collect();
    let positions = |among: &[usize], operand: &Operand| {
        let index = operands.binary_search(&operand).ok()?;
        Some(
            among
                .iter()
                .map(|at| &words[*at])
                .filter(|word| word.operands.contains(&index))
                .map(|word| word.position)
                .collect(),
        )
    };
    let required = required(query, &|operand| positions(&marked, operand)).unwrap_or_default();
    let next = |from: i32| {
        let ends: Option<Vec<i32>> = required
            .iter()
            .map(|set| set.at.get(set.at.partition_point(|end| *end < from)).copied())
            .collect();
        let end = ends?.into_iter().max()?;
        let starts = required
            .iter()
            .map(|set| set.at[set.at.partition_point(|at| at - set.width <= end) - 1] - set.width);
        Some((starts.min()?.max(from), end))
    };
    let before = |position: i32| marked.partition_point(|at| words[*at].position < position);
    std::iter::successors(next(0), |(start, _)| next(start + 1))
        .checked()
        .filter_map(|(start, end)| {
            let among = marked.get(before(start)..before(end + 1))?;
            holds(query, &|operand| positions(among, operand))
                .then_some((*among.first()?, *among.last()?))
        })
        .collect()
}

/// Extends or truncates a cover (a range of words that satisfies the query) to the requested
/// headline length. It avoids beginning or ending on a word for which [`is_bad_end`] is true.
fn fitted(
    words: &[Word<'_>],
    (first, last): (usize, usize),
    options: &Options,
) -> std::ops::Range<usize> {
    let (most, least) = (options.most_words, options.least_words);
    let size = |at: usize| usize::from(counts(&words[at]));
    let is_bad = |at: usize| is_bad_end(&words[at], options);
    let (mut start, mut end, mut count) = (first, first, 0);
    while end <= last && count < most {
        (count, end) = (count + size(end), end + 1);
    }
    if count >= most {
        for at in (first..=end.min(last)).rev() {
            if count <= least || !is_bad(at) {
                break;
            }
            (count, end) = (count - size(at), at);
        }
        return start..end;
    }
    while end < words.len() && count < most && (count < least || is_bad(end - 1)) {
        (count, end) = (count + size(end), end + 1);
    }
    while start > 0 && count < most && (count < least || is_bad(start)) {
        (count, start) = (count + size(start - 1), start - 1);
    }
    start..end
}

/// Picks the best excerpt for a headline. Each candidate is built from one cover, a range of words
/// that satisfies the query. Candidates are ranked first by whether they contain their whole cover,
/// then by their number of query words, and then by whether they end with a suitable word.
fn best_excerpt(
    words: &[Word<'_>],
    covers: &[(usize, usize)],
    options: &Options,
) -> std::ops::Range<usize> {
    let candidates =
        covers.iter().rev().checked().map(|cover| (fitted(words, *cover, options), cover.1));
    let best = candidates.max_by_key(|(range, last)| {
        let marked = words[range.clone()].iter().filter(|word| !word.operands.is_empty()).count();
        (range.end > *last, marked, !is_bad_end(&words[range.end - 1], options))
    });
    if let Some((range, _)) = best {
        return range;
    }
    let mut end = 0;
    let mut count = 0;
    while end < words.len() && count < options.least_words {
        count += usize::from(counts(&words[end]));
        end += 1;
    }
    0..end
}

/// A passage of the document that is short enough for one headline fragment, and begins and ends
/// with a query word.
struct Piece {
    range: std::ops::Range<usize>,
    /// The number of words, and how many of them match the query.
    words: usize,
    marked: usize,
}

/// Splits a cover, a range of words that satisfies the query, into pieces of at most `most_words`
/// words.
fn pieces(words: &[Word<'_>], (first, last): (usize, usize), most_words: usize) -> Vec<Piece> {
    let is_marked = |at: &usize| !words[*at].operands.is_empty();
    let mut found = Vec::new();
    let mut from = first;
    while let Some(start) = (from..=last).find(is_marked) {
        limits::check();
        let (mut end, mut count, mut marked) = (start, 0, 0);
        while end <= last && count < most_words {
            count += usize::from(counts(&words[end]));
            marked += usize::from(is_marked(&end));
            end += 1;
        }
        // Shorten a truncated piece so that it ends with a query word.
        if end < last {
            while end > start && !is_marked(&end) {
                count -= usize::from(counts(&words[end])).min(count);
                end -= 1;
            }
            end += 1;
        } else {
            end = last + 1;
        }
        found.push(Piece { range: start..end, words: count, marked });
        from = end;
    }
    found
}

/// Builds a headline from several fragments. It selects the matching passages with the most query
/// words, preferring shorter ones, and extends each with surrounding words.
fn fragments(words: &[Word<'_>], covers: &[(usize, usize)], options: &Options) -> String {
    let mut left: Vec<Piece> =
        covers.iter().flat_map(|cover| pieces(words, *cover, options.most_words)).collect();
    let mut shown = vec![false; words.len()];
    for _ in 0..options.fragments {
        limits::check();
        let best = (0..left.len())
            .min_by_key(|&at| (std::cmp::Reverse(left[at].marked), left[at].words, at));
        let Some(best) = best else { break };
        let range = grown(words, left.swap_remove(best), &shown, options);
        left.retain(|piece| piece.range.end <= range.start || piece.range.start >= range.end);
        left.sort_by_key(|piece| piece.range.start);
        shown[range].fill(true);
    }
    let mut parts: Vec<String> = Vec::new();
    let mut at = 0;
    while let Some(start) = (at..words.len()).find(|&at| shown[at]) {
        limits::check();
        let end = (start..words.len()).find(|&at| !shown[at]).unwrap_or(words.len());
        parts.push(written(words, start..end, options));
        at = end;
    }
    parts.join(&options.delimiter)
}

/// Extends a headline fragment to `MaxWords` words. Up to half of the added words go before the
/// fragment, and the others after it. Then trims from both ends the words for which [`is_bad_end`]
/// is true.
fn grown(
    words: &[Word<'_>],
    piece: Piece,
    shown: &[bool],
    options: &Options,
) -> std::ops::Range<usize> {
    let Piece { range, words: mut count, .. } = piece;
    if count >= options.most_words {
        return range;
    }
    let room = (options.most_words - count) / 2;
    let (mut start, mut before) = (range.start, 0);
    while start > 0 && before < room && !shown[start - 1] {
        start -= 1;
        before += usize::from(counts(&words[start]));
    }
    count += before;
    while start < range.start && is_bad_end(&words[start], options) {
        count -= usize::from(counts(&words[start]));
        start += 1;
    }
    let mut end = range.end;
    while end < words.len() && count < options.most_words && !shown[end] {
        count += usize::from(counts(&words[end]));
        end += 1;
    }
    while end > range.end && is_bad_end(&words[end - 1], options) {
        end -= 1;
    }
    start..end
}

fn written(words: &[Word<'_>], range: std::ops::Range<usize>, options: &Options) -> String {
    let mut out = String::new();
    for word in words[range].iter().filter(|word| !has_parts(word.kind)) {
        limits::check();
        if word.operands.is_empty() {
            // Drop the document's tags, which would mix with the highlighting markup.
            out.push_str(if word.kind == Kind::Tag && !options.all { " " } else { word.text });
        } else {
            out.push_str(&options.start);
            out.push_str(word.text);
            out.push_str(&options.stop);
        }
    }
    out
}

/// Returns the options string of `ts_headline` on JSON, or the empty string if that argument was
/// omitted.
fn options_of(arguments: &[Datum]) -> SqlResult<&str> {
    if arguments.len() > 2 { text(arguments, 2) } else { Ok("") }
}

/// Replaces each string value of a `jsonb` document with its headline.
pub(super) fn of_jsonb(configuration: &Configuration, arguments: &[Datum]) -> SqlResult<Datum> {
    let (query, options) = (Query::parse(text(arguments, 1)?)?, options_of(arguments)?);
    let shown = |value: &str| headline(configuration, value, &query, options);
    fn walk(value: &Json, shown: &dyn Fn(&str) -> SqlResult<String>) -> SqlResult<Json> {
        limits::check();
        Ok(match value {
            Json::String(text) => Json::String(shown(text)?),
            Json::Array(list) => {
                Json::Array(list.iter().map(|item| walk(item, shown)).collect::<SqlResult<_>>()?)
            }
            Json::Object(pairs) => {
                let pairs = pairs.iter().map(|(key, item)| Ok((key.clone(), walk(item, shown)?)));
                Json::Object(pairs.collect::<SqlResult<_>>()?)
            }
            other => other.clone(),
        })
    }
    Ok(Datum::Jsonb(walk(&jsonb(arguments, 0)?.to_tree(), &shown)?.into()))
}

/// Like [`of_jsonb`] for `json` text. Preserves the key order and the formatting of numbers.
pub(super) fn of_json(configuration: &Configuration, arguments: &[Datum]) -> SqlResult<Datum> {
    let (query, options) = (Query::parse(text(arguments, 1)?)?, options_of(arguments)?);
    let source = text(arguments, 0)?;
    let bytes = source.as_bytes();
    let (mut out, mut at) = (String::with_capacity(source.len()), 0);
    while at < bytes.len() {
        limits::check();
        if bytes[at].is_ascii_whitespace() {
            at += 1;
            continue;
        }
        let start = at;
        if bytes[at] != b'"' {
            at += source[at..].chars().next().map_or(1, char::len_utf8);
            out.push_str(&source[start..at]);
            continue;
        }
        at += 1;
        while at < bytes.len() && bytes[at] != b'"' {
            at += if bytes[at] == b'\\' { 2 } else { 1 };
        }
        at = (at + 1).min(bytes.len());
        let written = &source[start..at];
        match Json::parse(written)? {
            Json::String(value) if !source[at..].trim_start().starts_with(':') => {
                let shown = headline(configuration, &value, &query, options)?;
                types::json::write_string(&shown, &mut out);
            }
            _ => out.push_str(written),
        }
    }
    Ok(Datum::text(out))
}
