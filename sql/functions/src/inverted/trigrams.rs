//! The entries and searches of the trigram operator classes of `pg_trgm`.

use types::SqlResult;
use types::unicode::{is_alphanumeric, lower_char};

use super::EntryQuery;
use crate::bodies::extensions::operator_threshold;
use crate::bodies::regular_expressions::literals::{Piece, outline};
use crate::bodies::similarity::trigrams;
use crate::context::EvalContext;

fn entry(letters: &[char]) -> Vec<u8> {
    letters.iter().collect::<String>().into_bytes()
}

pub(super) fn entries(text: &str) -> Vec<Vec<u8>> {
    trigrams(text).into_iter().map(|trigram| trigram.text().into_bytes()).collect()
}

pub(super) fn query(
    operator: &str,
    text: &str,
    context: &dyn EvalContext,
) -> SqlResult<EntryQuery> {
    if let Some(threshold) = operator_threshold(context, operator)? {
        return Ok(similar(text, threshold));
    }
    Ok(match operator {
        "=" => EntryQuery::and(entries(text).into_iter().map(EntryQuery::Entry)),
        "~~" | "~~*" => containing(&like_letters(text)),
        "~" | "~*" => outline(text).map_or(EntryQuery::All, |pieces| outlined(&pieces)),
        _ => EntryQuery::All,
    })
}

/// No measure of a value's similarity to `text` exceeds the share of the trigrams of `text` that the
/// value has.
fn similar(text: &str, threshold: f64) -> EntryQuery {
    let entries = entries(text);
    let share = |count: usize| f64::from(count as f32 / entries.len().max(1) as f32);
    match (0..=entries.len()).find(|count| share(*count) >= threshold) {
        None => EntryQuery::Nothing,
        Some(0) => EntryQuery::All,
        Some(count) => EntryQuery::AtLeast(count, entries),
    }
}

/// The characters of a LIKE pattern, with `None` for each wildcard.
fn like_letters(pattern: &str) -> Vec<Option<char>> {
    let (mut letters, mut unread) = (Vec::new(), pattern.chars());
    while let Some(letter) = unread.next() {
        limits::check();
        match letter {
            '%' | '_' => letters.push(None),
            '\\' => letters.extend(unread.next().map(Some)),
            letter => letters.push(Some(letter)),
        }
    }
    letters
}

/// Searches for the values in which the outline of a regular expression matches somewhere.
fn outlined(pieces: &[Piece]) -> EntryQuery {
    limits::check();
    let (mut letters, mut choices) = (vec![None], Vec::new());
    for piece in pieces {
        letters.push(match piece {
            Piece::Character(letter) => Some(*letter),
            Piece::LineBoundary => Some(' '),
            Piece::AnyText => None,
            Piece::OneOf(outlines) => {
                choices.push(EntryQuery::or(outlines.iter().map(|pieces| outlined(pieces))));
                None
            }
        });
    }
    letters.push(None);
    EntryQuery::and([containing(&letters)].into_iter().chain(choices))
}

/// Searches for the values that consist of `letters`, in any case, where `None` stands for any text.
/// Each word is padded with blanks, except on a side that is next to a `None`.
fn containing(letters: &[Option<char>]) -> EntryQuery {
    // The lower case of `Σ` depends on whether the letter ends a word, and a pattern does not show
    // whether it does.
    if letters.contains(&Some('Σ')) {
        return EntryQuery::All;
    }
    let (mut found, mut word) = (Vec::new(), vec![' ', ' ']);
    for letter in letters.iter().map(|letter| letter.map(lower_char)).chain([Some(' ')]) {
        limits::check();
        if let Some(letter) = letter.filter(|letter| is_alphanumeric(*letter)) {
            word.push(letter);
            continue;
        }
        if letter.is_some() && word.last().is_some_and(|last| *last != ' ') {
            word.push(' ');
        }
        found.extend(word.windows(3).map(|letters| EntryQuery::Entry(entry(letters))));
        word = if letter.is_some() { vec![' ', ' '] } else { Vec::new() };
    }
    EntryQuery::and(found)
}
