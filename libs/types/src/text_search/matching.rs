//! Decides whether a `tsvector` document matches a `tsquery`.

use super::query::{Operand, Query};
use super::search::{LexemeText, VectorText};

/// Returns the ascending positions at which a query word occurs in the document, or `None` if it
/// occurs but its positions are unknown.
pub type Lookup<'a> = &'a dyn Fn(&Operand) -> Option<Vec<i32>>;

/// The `@@` operator. A lexeme without positions matches regardless of the weights in the query.
pub fn matches(vector: VectorText<'_>, query: &Query) -> bool {
    limits::check();
    match query {
        Query::Empty | Query::Stop => false,
        Query::Word(operand) => vector
            .find_all(&operand.word, operand.prefix)
            .any(|lexeme| !lexeme.has_positions() || weighted(lexeme, operand).next().is_some()),
        Query::Not(inner) => !matches(vector, inner),
        Query::And(left, right) => matches(vector, left) && matches(vector, right),
        Query::Or(left, right) => matches(vector, left) || matches(vector, right),
        Query::Phrase(..) => holds(query, &|operand| {
            let mut at = Vec::new();
            for lexeme in vector.find_all(&operand.word, operand.prefix) {
                if !lexeme.has_positions() {
                    return None;
                }
                at.extend(weighted(lexeme, operand));
            }
            at.sort_unstable();
            at.dedup();
            Some(at)
        }),
    }
}

/// The positions of a lexeme that have one of the weights that `operand` asks for.
fn weighted(lexeme: LexemeText<'_>, operand: &Operand) -> impl Iterator<Item = i32> {
    let weights = operand.weights;
    lexeme
        .positions()
        .filter(move |position| weights == 0 || weights & (1 << position.weight) != 0)
        .map(|position| i32::from(position.at))
}

/// Whether the document that `lookup` searches matches the query. A phrase does not match if it
/// depends on a word whose positions are unknown.
pub fn holds(query: &Query, lookup: Lookup<'_>) -> bool {
    limits::check();
    match query {
        Query::Empty | Query::Stop => false,
        Query::Word(operand) => lookup(operand).is_none_or(|at| !at.is_empty()),
        Query::Not(inner) => !holds(inner, lookup),
        Query::And(left, right) => holds(left, lookup) && holds(right, lookup),
        Query::Or(left, right) => holds(left, lookup) || holds(right, lookup),
        Query::Phrase(..) => places(query, lookup).is_some_and(|places| !places.is_nowhere()),
    }
}

/// Describes where a subexpression of a `tsquery` matches a document. `at` holds the position at
/// which each match ends. If `negated` is set, the subexpression matches at all positions except
/// those in `at`. `width` is the distance from a match's first word to its last.
#[derive(Default)]
pub struct MatchPositions {
    pub at: Vec<i32>,
    pub width: i32,
    pub negated: bool,
}

impl MatchPositions {
    pub fn is_nowhere(&self) -> bool {
        self.at.is_empty() && !self.negated
    }
}

/// The positions at which `query` matches the document. `None` if they depend on a word whose
/// positions are unknown.
pub fn places(query: &Query, lookup: Lookup<'_>) -> Option<MatchPositions> {
    limits::check();
    let (left, right) = match query {
        Query::Empty | Query::Stop => return Some(MatchPositions::default()),
        Query::Word(operand) => {
            return Some(MatchPositions { at: lookup(operand)?, ..MatchPositions::default() });
        }
        Query::Not(inner) => {
            return places(inner, lookup)
                .map(|inner| MatchPositions { negated: !inner.negated, ..inner });
        }
        Query::Phrase(left, right, _) | Query::And(left, right) | Query::Or(left, right) => {
            (places(left, lookup), places(right, lookup))
        }
    };
    let both = !matches!(query, Query::Or(..));
    let (left, right) =
        match [&left, &right].map(|side| side.as_ref().is_some_and(MatchPositions::is_nowhere)) {
            [false, false] => (left?, right?),
            [false, true] if !both => return left,
            [true, false] if !both => return right,
            _ => return Some(MatchPositions::default()),
        };
    if let Query::Phrase(.., distance) = query {
        let offset = i32::from(*distance) + right.width;
        return Some(combined(&left, &right, offset, 0, offset + left.width, both));
    }
    let width = left.width.max(right.width);
    Some(combined(&left, &right, width - left.width, width - right.width, width, both))
}

/// The intersection (if `both`) or union of two position sets, each shifted by its offset. Either
/// set may be negated.
fn combined(
    left: &MatchPositions,
    right: &MatchPositions,
    left_offset: i32,
    right_offset: i32,
    width: i32,
    both: bool,
) -> MatchPositions {
    let shifted = |places: &MatchPositions, offset: i32| -> Vec<i32> {
        places.at.iter().map(|at| at + offset).collect()
    };
    let (one, other) = (shifted(left, left_offset), shifted(right, right_offset));
    let in_both =
        || one.iter().copied().filter(|at| other.binary_search(at).is_ok()).collect::<Vec<i32>>();
    let only = |these: &[i32], not: &[i32]| -> Vec<i32> {
        these.iter().copied().filter(|at| not.binary_search(at).is_err()).collect()
    };
    let in_any = || {
        let mut all = one.clone();
        all.extend(&other);
        all.sort_unstable();
        all.dedup();
        all
    };
    let (at, negated) = match (left.negated, right.negated, both) {
        (false, false, true) => (in_both(), false),
        (false, false, false) => (in_any(), false),
        (true, true, true) => (in_any(), true),
        (true, true, false) => (in_both(), true),
        (false, true, true) => (only(&one, &other), false),
        (true, false, true) => (only(&other, &one), false),
        (false, true, false) => (only(&other, &one), true),
        (true, false, false) => (only(&one, &other), true),
    };
    MatchPositions { at, width, negated }
}
