//! Searches a `tsvector` in its canonical text, without parsing the rest of it.
//!
//! The text is a sorted list such as `'a' 'b':1,3A 'it''s':2`. Every word is quoted, and the quotes
//! and backslashes in it are doubled. So a byte lies inside a word exactly if an odd number of
//! quotes comes before it, which lets a binary search find the next lexeme from any offset.

use super::vector::{Lexeme, Position, Vector};

/// A binary search ends when at most this many bytes remain.
const LINEAR_BYTES: usize = 24;
/// A text of up to this size is scanned for a word, which is faster than the branches of a binary search.
const SCANNED_BYTES: usize = 2_048;
/// The positions that the scan tests at once.
const LANES: usize = 32;

/// The canonical text of a `tsvector`.
#[derive(Clone, Copy)]
pub struct VectorText<'a>(&'a [u8]);

/// One lexeme of a [`VectorText`].
#[derive(Clone, Copy)]
pub struct LexemeText<'a> {
    /// The text between the word's quotes.
    word: &'a [u8],
    /// Empty, or a list such as `:1,3A`.
    positions: &'a [u8],
}

impl<'a> VectorText<'a> {
    pub fn new(text: &'a str) -> VectorText<'a> {
        VectorText(text.as_bytes())
    }

    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub fn lexemes(self) -> impl Iterator<Item = LexemeText<'a>> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            limits::check();
            let lexeme;
            (lexeme, rest) = split_lexeme(rest)?;
            Some(lexeme)
        })
    }

    /// The lexemes that equal `word`, or that start with it if `prefix` is set.
    pub fn find_all(self, word: &str, prefix: bool) -> impl Iterator<Item = LexemeText<'a>> {
        let is_before = move |lexeme: &LexemeText<'_>| lexeme.word().lt(word.bytes());
        let start = scan_for(self.0, word.as_bytes()).unwrap_or_else(|| self.bisect(is_before));
        let compared = if prefix { word.len() } else { usize::MAX };
        VectorText(&self.0[start..])
            .lexemes()
            .skip_while(is_before)
            .take_while(move |lexeme| lexeme.word().take(compared).eq(word.bytes()))
    }

    /// The offset of the first lexeme for which `is_before` is false, or of one shortly before it.
    fn bisect(self, is_before: impl Fn(&LexemeText<'_>) -> bool) -> usize {
        // A lexeme starts at `low`, and all before it sort before the word. None of those that
        // start at or after `high` does.
        let (mut low, mut high) = (0, self.0.len());
        while high - low > LINEAR_BYTES {
            let middle = low + (high - low) / 2;
            let in_word = has_odd_quotes(&self.0[low..middle]);
            let next = middle + next_lexeme(&self.0[middle..high], in_word);
            match self.0.get(next..).filter(|_| next < high).and_then(split_lexeme) {
                Some((lexeme, _)) if is_before(&lexeme) => low = next,
                _ => high = middle + 1,
            }
        }
        low
    }

    pub fn to_vector(self) -> Vector {
        let lexemes = self.lexemes().map(|lexeme| Lexeme {
            word: String::from_utf8(lexeme.word().collect()).unwrap_or_default(),
            positions: lexeme.positions().collect(),
        });
        Vector { lexemes: lexemes.collect() }
    }
}

/// The offset of the first lexeme that starts with `word`, or else the length of `text`. Returns `None`
/// if the text is too long or too short for a scan, or if the word is written with escapes.
fn scan_for(text: &[u8], word: &[u8]) -> Option<usize> {
    let (first, last) = (*word.first()?, *word.last()?);
    let last_block = text.len().checked_sub(word.len() + LANES)?;
    if text.len() > SCANNED_BYTES || word.iter().any(|byte| matches!(byte, b'\'' | b'\\')) {
        return None;
    }
    let is_match = |at: usize| {
        text[at + 1..].starts_with(word)
            && (at == 0 || text[at - 1] == b' ' && !has_odd_quotes(&text[..at]))
    };
    for block in 0..=last_block.div_ceil(LANES) {
        let start = (block * LANES).min(last_block);
        let lanes = |offset: usize| text[start + offset..].first_chunk::<LANES>();
        let (quotes, firsts, lasts) = (lanes(0)?, lanes(1)?, lanes(word.len())?);
        // Without branches, this compiles to a few vector instructions.
        let mut hits = [0_u8; LANES];
        for (at, hit) in hits.iter_mut().enumerate() {
            *hit = u8::from((quotes[at] == b'\'') & (firsts[at] == first) & (lasts[at] == last));
        }
        if hits != [0; LANES]
            && let Some(at) = (0..LANES).find(|at| hits[*at] != 0 && is_match(start + at))
        {
            return Some(start + at);
        }
    }
    Some(text.len())
}

fn has_odd_quotes(text: &[u8]) -> bool {
    text.iter().fold(0_u8, |count, &byte| count.wrapping_add(u8::from(byte == b'\''))) % 2 == 1
}

/// The offset after the first blank of `text` that is not in a word, or the length of `text`.
fn next_lexeme(text: &[u8], mut in_word: bool) -> usize {
    let blank = text.iter().position(|&byte| {
        in_word ^= byte == b'\'';
        byte == b' ' && !in_word
    });
    blank.map_or(text.len(), |blank| blank + 1)
}

/// The lexeme at the start of `text`, and the text from the next lexeme on.
fn split_lexeme(text: &[u8]) -> Option<(LexemeText<'_>, &[u8])> {
    let (lexeme, rest) = text.split_at(next_lexeme(text, false));
    let end = lexeme.iter().rposition(|&byte| byte == b'\'')?;
    let positions = lexeme[end + 1..].trim_ascii_end();
    Some((LexemeText { word: lexeme.get(1..end)?, positions }, rest))
}

impl<'a> LexemeText<'a> {
    /// The bytes of the word.
    pub fn word(self) -> impl Iterator<Item = u8> + 'a {
        let mut bytes = self.word.iter().copied();
        std::iter::from_fn(move || match bytes.next()? {
            b'\'' | b'\\' => bytes.next(),
            byte => Some(byte),
        })
    }

    pub fn has_positions(self) -> bool {
        !self.positions.is_empty()
    }

    /// The positions, in ascending order.
    pub fn positions(self) -> impl Iterator<Item = Position> + 'a {
        self.positions.split(|byte| matches!(byte, b':' | b',')).skip(1).map(|written| {
            let mut position = Position { at: 0, weight: 0 };
            for &byte in written {
                match byte {
                    b'A'..=b'D' => position.weight = b'D' - byte,
                    digit => {
                        position.at =
                            position.at.wrapping_mul(10).wrapping_add((digit & 15).into());
                    }
                }
            }
            position
        })
    }
}
