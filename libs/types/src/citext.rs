//! `citext`: text that preserves case but compares case-insensitively, as in PostgreSQL's
//! extension.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

fn folded(value: &str) -> impl Iterator<Item = char> {
    limits::Checked::checked(value.chars()).flat_map(crate::unicode::full_lower_char)
}

/// Returns the lower-case comparison key. Each character is lowered on its own, so that the keys
/// sort as [`compare`] orders the values.
pub fn fold(value: &str) -> String {
    folded(value).collect()
}

pub fn compare(left: &str, right: &str) -> Ordering {
    folded(left).cmp(folded(right))
}

pub fn hash<H: Hasher>(value: &str, state: &mut H) {
    folded(value).for_each(|letter| letter.hash(state));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn citext_orders_by_case_folded_bytes() {
        for (left, right, expected) in [
            ("abc", "ABC", Ordering::Equal),
            ("É", "é", Ordering::Equal),
            ("a", "B", Ordering::Less),
            ("Z", "a", Ordering::Greater),
            ("ab", "ABC", Ordering::Less),
            ("ΑΣ", "ασ", Ordering::Equal),
            ("", "a", Ordering::Less),
        ] {
            assert_eq!(compare(left, right), expected, "{left} {right}");
            assert_eq!(fold(left).as_bytes().cmp(fold(right).as_bytes()), expected);
        }
    }
}
