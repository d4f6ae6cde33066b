//! Finds the text that every match of a regular expression contains, for searches of an index.

use super::characters::{CharacterSet, Item};
use super::tree::{Assertion, Kind, Node};
use super::{Flags, PATTERN_BYTES, parser};

/// One part of a pattern's outline. If the pattern matches somewhere in a text, so does its outline,
/// except for the case of letters.
pub(crate) enum Piece {
    Character(char),
    /// The start or the end of the text or of a line.
    LineBoundary,
    AnyText,
    /// Text that one of these outlines matches.
    OneOf(Vec<Vec<Piece>>),
}

/// The outline of a pattern; `None` if the pattern is invalid.
pub(crate) fn outline(pattern: &str) -> Option<Vec<Piece>> {
    if pattern.len() > PATTERN_BYTES {
        return None;
    }
    let (root, ..) = parser::parse(pattern, Flags::default()).ok()?;
    Some(pieces_of(&root))
}

fn pieces_of(node: &Node) -> Vec<Piece> {
    let mut pieces = Vec::new();
    append(node, &mut pieces);
    pieces
}

fn append(node: &Node, pieces: &mut Vec<Piece>) {
    limits::check();
    match &node.kind {
        Kind::Set(set) => pieces.push(only_character(set).map_or(Piece::AnyText, Piece::Character)),
        Kind::Assertion(
            Assertion::TextStart | Assertion::TextEnd | Assertion::LineStart | Assertion::LineEnd,
        ) => pieces.push(Piece::LineBoundary),
        Kind::Assertion(_) | Kind::Lookaround(_) => {}
        Kind::Sequence(parts) => parts.iter().for_each(|part| append(part, pieces)),
        Kind::Pair(parts) => parts.iter().for_each(|part| append(part, pieces)),
        Kind::Group(_, body) => append(body, pieces),
        Kind::Alternatives(parts) => {
            pieces.push(Piece::OneOf(parts.iter().map(|part| pieces_of(part)).collect()));
        }
        Kind::Repeat(body, quantifier) => {
            if quantifier.min > 0 {
                append(body, pieces);
            }
            pieces.push(Piece::AnyText);
        }
        Kind::BackReference(..) => pieces.push(Piece::AnyText),
    }
}

fn only_character(set: &CharacterSet) -> Option<char> {
    match set.items[..] {
        [Item::Range(low, high)] if low == high && !set.is_negated => char::from_u32(low),
        _ => None,
    }
}
