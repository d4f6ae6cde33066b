//! The extension fuzzystrmatch: edit distances and phonetic codes.
//!
//! Indexes store these results, so they must match PostgreSQL's exactly. Phonetic libraries
//! implement other variants of the same algorithms.

mod daitch_mokotoff;
mod double_metaphone;
mod metaphone;

use limits::Checked;
use types::{Array, Datum, SqlError, SqlResult, oid, sqlstate};

use crate::bodies::arguments::{int4, invalid_parameter, out_of_range, scalar_functions, text};
use crate::context::EvalContext;

/// The maximum length of an argument of `levenshtein` (in characters) or `metaphone` (in bytes).
const MAXIMUM_LENGTH: usize = 255;

/// An upper-case word with a cursor, as the phonetic algorithms scan it. Reading a position outside
/// the word returns a space.
struct Letters {
    bytes: Vec<u8>,
    at: isize,
}

impl Letters {
    fn new(word: &str) -> Letters {
        Letters { bytes: word.as_bytes().to_ascii_uppercase(), at: 0 }
    }

    /// The letter at `offset` from the cursor.
    fn get(&self, offset: isize) -> u8 {
        let index = usize::try_from(self.at + offset).ok();
        index.and_then(|index| self.bytes.get(index)).copied().unwrap_or(b' ')
    }

    /// Whether one of the `|`-separated `alternatives` starts at `offset` from the cursor.
    fn has(&self, offset: isize, alternatives: &str) -> bool {
        self.at + offset >= 0
            && alternatives
                .split('|')
                .any(|one| one.bytes().zip(offset..).all(|(letter, at)| self.get(at) == letter))
    }

    fn starts_with(&self, alternatives: &str) -> bool {
        self.has(-self.at, alternatives)
    }

    /// The number of letters after the one at the cursor.
    fn remaining(&self) -> isize {
        self.bytes.len() as isize - self.at - 1
    }
}

/// Computes the Levenshtein distance between the first two arguments. Three optional further
/// arguments give the costs of an insertion, a deletion and a substitution.
fn distance(arguments: &[Datum]) -> SqlResult<i32> {
    let cost = |position| if arguments.len() > 4 { int4(arguments, position) } else { Ok(1) };
    let [insertion, deletion, substitution] = [cost(2)?, cost(3)?, cost(4)?].map(i64::from);
    let (source, target) = (text(arguments, 0)?, text(arguments, 1)?);
    let (from, to) = (source.chars().count(), target.chars().count());
    let total = if from == 0 || to == 0 {
        from as i64 * deletion + to as i64 * insertion
    } else if from.max(to) > MAXIMUM_LENGTH {
        return Err(invalid_parameter(format!(
            "levenshtein argument exceeds maximum length of {MAXIMUM_LENGTH} characters"
        )));
    } else {
        let mut row: Vec<i64> = (0..=from as i64).map(|count| count * deletion).collect();
        for wanted in target.chars() {
            let mut diagonal = row[0];
            row[0] += insertion;
            for (at, found) in source.chars().enumerate() {
                let replaced = diagonal + if found == wanted { 0 } else { substitution };
                diagonal = row[at + 1];
                row[at + 1] = replaced.min(diagonal + insertion).min(row[at] + deletion);
            }
        }
        row[from]
    };
    i32::try_from(total).map_err(|_| out_of_range("integer"))
}

/// `levenshtein_less_equal`: the edit distance, limited by the bound in the last argument. A
/// distance above the bound is reported as the bound plus one.
fn bounded_distance(arguments: &[Datum]) -> SqlResult<i32> {
    let (found, bound) = (distance(arguments)?, int4(arguments, arguments.len() - 1)?);
    let is_empty = text(arguments, 0)?.is_empty() || text(arguments, 1)?.is_empty();
    Ok(if bound < 0 || is_empty { found } else { found.min(bound.saturating_add(1)) })
}

/// Returns the Soundex code of `word`: a letter and three digits, or the empty string if the word
/// has no letter.
fn soundex_code(word: &str) -> String {
    const DIGITS: &[u8; 26] = b"01230120022455012623010202";
    let digit = |byte: u8| match byte.to_ascii_uppercase() {
        letter @ b'A'..=b'Z' => DIGITS[usize::from(letter - b'A')],
        other => other,
    };
    let word = word.trim_start_matches(|first: char| !first.is_ascii_alphabetic()).as_bytes();
    let Some(first) = word.first() else { return String::new() };
    let changes = word
        .windows(2)
        .checked()
        .filter(|pair| pair[1].is_ascii_alphabetic() && digit(pair[0]) != digit(pair[1]));
    let digits = changes.map(|pair| digit(pair[1])).filter(|digit| *digit != b'0');
    let code = [first.to_ascii_uppercase()].into_iter().chain(digits).chain(*b"000");
    code.take(4).map(char::from).collect()
}

fn soundex_agreement(left: &str, right: &str) -> i32 {
    let [left, right] = [left, right].map(|word| format!("{:4}", soundex_code(word)));
    left.bytes().zip(right.bytes()).map(|(left, right)| i32::from(left == right)).sum()
}

fn metaphone_code(word: &str, length: i32) -> SqlResult<String> {
    let too_long = |what| {
        invalid_parameter(format!("{what} exceeds the maximum length of {MAXIMUM_LENGTH} bytes"))
    };
    match usize::try_from(length) {
        _ if word.is_empty() => Ok(String::new()),
        _ if word.len() > MAXIMUM_LENGTH => Err(too_long("argument")),
        Ok(length @ 1..=MAXIMUM_LENGTH) => Ok(metaphone::encode(word, length)),
        Ok(1..) => Err(too_long("output")),
        _ => Err(SqlError::new(
            sqlstate::ZERO_LENGTH_CHARACTER_STRING,
            "output cannot be empty string",
        )),
    }
}

scalar_functions! {
    levenshtein(a) => Datum::Int4(distance(a)?);
    levenshtein_less_equal(a) => Datum::Int4(bounded_distance(a)?);
    soundex(a) => Datum::text(soundex_code(text(a, 0)?));
    difference(a) => Datum::Int4(soundex_agreement(text(a, 0)?, text(a, 1)?));
    metaphone(a) => Datum::text(metaphone_code(text(a, 0)?, int4(a, 1)?)?);
    dmetaphone(a) => Datum::text(double_metaphone::encode(text(a, 0)?).0);
    dmetaphone_alt(a) => Datum::text(double_metaphone::encode(text(a, 0)?).1);
    daitch_mokotoff(a) => match daitch_mokotoff::encode(text(a, 0)?) {
        codes if codes.is_empty() => Datum::Null,
        codes => {
            let codes = codes.into_iter().map(Datum::text).collect();
            Datum::Array(Array::from_elements(oid::TEXT, codes).into())
        }
    };
}
