//! Estimates the selectivity of LIKE patterns and regular expressions, and finds their fixed
//! prefixes.
//!
//! The estimate matches the pattern against the column's most common values and its histogram
//! bounds. The bounds serve as a sample of the remaining values. As in PostgreSQL, if the histogram
//! is short, its result is blended with a guess that is based on the pattern's characters.

use types::unicode::is_alphanumeric;

use crate::catalog_view::ColumnStatistics;

/// A histogram with fewer bounds than this is not used to estimate a pattern's selectivity.
const FEWEST_BOUNDS: usize = 10;
/// If the histogram has at least this many bounds, the estimate gives no weight to the fallback
/// selectivity, which is guessed from the pattern's characters.
const ENOUGH_BOUNDS: usize = 100;
/// The factors by which each part of a LIKE pattern multiplies its estimated selectivity: a literal
/// character, `_` and `%`, in that order.
const CHARACTER: f64 = 0.2;
const ANY_CHARACTER: f64 = 0.9;
const ANYTHING: f64 = 5.0;
/// Pattern selectivities are kept between `LEAST` and `1 - LEAST`, because a sample cannot prove
/// that no row or every row matches.
const LEAST: f64 = 0.0001;

/// Estimates the fraction of rows whose column value satisfies `holds`, by testing the values in
/// the column's statistics. For the rows outside the most common values, the estimate blends the
/// histogram's result with the fallback selectivity `guess`. The shorter the histogram, the more
/// weight `guess` has. Returns `None` if `holds` returns `None` for any value.
pub fn matching(
    column: &ColumnStatistics,
    guess: f64,
    holds: &dyn Fn(&types::Datum) -> Option<bool>,
) -> Option<f64> {
    let (mut common, mut kept) = (0.0, 0.0);
    for (value, fraction) in &column.most_common {
        common += fraction;
        if holds(value)? {
            kept += fraction;
        }
    }
    let bounds = column.histogram.len();
    let among_others = if bounds < FEWEST_BOUNDS {
        guess
    } else {
        let mut hits = 0usize;
        for bound in &column.histogram {
            hits += usize::from(holds(bound)?);
        }
        let seen = hits as f64 / bounds as f64;
        let weight = (bounds as f64 / ENOUGH_BOUNDS as f64).min(1.0);
        (seen * weight + guess * (1.0 - weight)).clamp(LEAST, 1.0 - LEAST)
    };
    let others = (1.0 - column.null_fraction - common).max(0.0);
    Some((kept + others * among_others).clamp(0.0, 1.0))
}

/// Guesses the selectivity of a LIKE pattern from its characters alone.
pub fn guess_like(pattern: &str) -> f64 {
    let mut fraction = 1.0f64;
    let mut characters = pattern.trim_start_matches('%').chars();
    while let Some(character) = characters.next() {
        fraction *= match character {
            '%' => ANYTHING,
            '_' => ANY_CHARACTER,
            '\\' => {
                characters.next();
                CHARACTER
            }
            _ => CHARACTER,
        };
    }
    fraction.clamp(LEAST, 1.0)
}

/// Whether a LIKE pattern is a plain string: only that string matches.
pub fn is_plain(pattern: &str) -> bool {
    !pattern.contains(['%', '_', '\\'])
}

/// Whether a LIKE pattern has the form `%word%`. All such patterns allow the same access paths: they
/// have no fixed prefix, but at least one trigram.
pub fn is_substring_search(pattern: &str) -> bool {
    let mut words = pattern.split(|character: char| !is_alphanumeric(character));
    pattern.starts_with('%')
        && pattern.ends_with('%')
        && words.any(|word| word.chars().nth(2).is_some())
}

/// Returns the fixed prefix of a LIKE pattern, and whether the prefix is the whole pattern. Returns
/// `None` if the pattern ends in a lone backslash before any wildcard.
pub fn like_fixed_prefix(pattern: &str) -> Option<(String, bool)> {
    let (mut start, mut characters) = (String::new(), pattern.chars());
    while let Some(character) = characters.next() {
        match character {
            '%' | '_' => return Some((start, false)),
            '\\' => start.push(characters.next()?),
            other => start.push(other),
        }
    }
    Some((start, true))
}

/// The fixed prefix of an anchored regular expression.
pub fn regex_prefix(pattern: &str) -> Option<String> {
    let rest = pattern.strip_prefix('^').filter(|rest| !rest.contains('|'))?;
    // A quantifier makes what precedes it optional. A comment can stand between the two, as in
    // `a(?#comment)*`.
    let may_quantify = |text: &str| text.starts_with(['*', '?', '{']) || text.starts_with("(?#");
    let enters_groups = !rest.split(')').skip(1).any(may_quantify);
    let (mut start, mut unread) = (String::new(), rest);
    loop {
        let mut characters = unread.chars();
        let literal = match characters.next() {
            Some('(') if enters_groups => {
                match characters.as_str().strip_prefix("?:") {
                    Some(group) => unread = group,
                    None => unread = characters.as_str(),
                }
                continue;
            }
            Some(')') => {
                unread = characters.as_str();
                continue;
            }
            Some('\\') => characters.next().filter(char::is_ascii_punctuation),
            other => other.filter(|character| !"^$.[]()*+?{}".contains(*character)),
        };
        unread = characters.as_str();
        match literal {
            Some(literal) if !may_quantify(unread) => start.push(literal),
            _ => return Some(start),
        }
    }
}
