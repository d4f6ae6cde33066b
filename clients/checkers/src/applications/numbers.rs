//! Checks a rule that no constraint enforces: a write reads the rows of a key, and adds one with
//! the next number as its value. The numbers are 1, 2, 3 and so on only if each write saw all
//! earlier ones.
//!
//! Checks: K1, K3, K5

use super::{History, Violation};

/// `duplicate` names the violation of two rows with one number.
pub fn check(history: &History, duplicate: &'static str) -> Vec<Violation> {
    let Some(mut rows) = history.rows.clone() else { return Vec::new() };
    let mut violations = history.wrong_outcomes(rows.iter().map(|row| row.write));
    rows.sort_by_key(|row| (row.key, row.value, row.write));
    for rows in rows.chunk_by(|one, other| one.key == other.key) {
        let before = violations.len();
        for pair in rows.windows(2).filter(|pair| pair[0].value == pair[1].value) {
            let [one, other] = [pair[0].write, pair[1].write].map(|id| history.describe(id));
            let (key, number) = (pair[0].key, pair[0].value);
            let description = format!(
                "{one} and {other} both took number {number} of key {key}, so neither saw the other"
            );
            violations.push(Violation { name: duplicate, description });
        }
        // A duplicate explains a later gap, if the writes count the rows.
        if violations.len() == before
            && let Some((number, row)) = (1..).zip(rows).find(|(number, row)| row.value != *number)
        {
            let (who, key, taken) = (history.describe(row.write), row.key, row.value);
            let description =
                format!("{who} took number {taken} of key {key}, but no row has number {number}");
            violations.push(Violation { name: "skipped-number", description });
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Status::{Committed, Failed, Unknown};
    use crate::applications::tests::{concurrent, names};

    fn found(rows: &[[u64; 3]]) -> Vec<&'static str> {
        names(check(&concurrent(&[Committed, Committed, Unknown, Failed], rows), "twice"))
    }

    #[test]
    fn consecutive_numbers_of_each_key_are_valid() {
        assert!(found(&[[0, 7, 2], [1, 7, 1]]).is_empty());
        assert!(found(&[[0, 7, 1], [1, 8, 1], [2, 7, 2]]).is_empty());
    }

    #[test]
    fn repeated_and_skipped_numbers_are_found() {
        assert_eq!(found(&[[0, 7, 1], [1, 7, 1], [2, 7, 3]]), ["twice"]);
        assert_eq!(found(&[[0, 7, 1], [1, 7, 2], [2, 7, 2]]), ["twice"]);
        assert_eq!(found(&[[0, 7, 1], [1, 7, 3]]), ["skipped-number"]);
        assert_eq!(found(&[[0, 7, 1], [3, 7, 2]]), ["lost-write", "aborted-write"]);
    }
}
