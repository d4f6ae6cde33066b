//! The conflict matrix of `docs/internals/commit-protocol.md`.

use protocol::transaction::ConflictClass;

/// How a transaction that is being validated is affected by another transaction that uses the same
/// key. This applies if the other transaction committed, or received a yes vote, after the
/// validated transaction's `tau_start`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    Free,
    /// No conflict, but the transaction must commit with a later timestamp than the other.
    Later,
    Conflict,
}

use Relation::{Conflict, Free, Later};

/// The number of classes that the conflict history tracks: all but `Read`.
pub(crate) const TRACKED_CLASSES: usize = 4;

/// The conflict matrix. The row is the conflict class of the transaction being validated, and the
/// column is that of the other transaction. Rows and columns follow the order of [`ConflictClass`]:
/// exclusive, non-key update, delta, key share, read.
const TABLE: [[Relation; 5]; 5] = [
    [Conflict, Conflict, Conflict, Conflict, Later],
    [Conflict, Conflict, Conflict, Free, Later],
    [Conflict, Conflict, Free, Free, Later],
    [Conflict, Free, Free, Free, Free],
    [Conflict, Conflict, Conflict, Free, Free],
];

const fn index(class: ConflictClass) -> usize {
    match class {
        ConflictClass::Exclusive => 0,
        ConflictClass::NonKeyUpdate => 1,
        ConflictClass::Delta => 2,
        ConflictClass::KeyShare => 3,
        ConflictClass::Read => 4,
    }
}

pub const fn relation(mine: ConflictClass, other: ConflictClass) -> Relation {
    TABLE[index(mine)][index(other)]
}

/// The index of a conflict class in the conflict history's per-key timestamps, or `None` for
/// `Read`. Reads need no tracking: a shard's timestamps only increase, so every later writer is
/// already ordered after a committed read.
pub(crate) const fn tracked_index(class: ConflictClass) -> Option<usize> {
    match class {
        ConflictClass::Read => None,
        other => Some(index(other)),
    }
}

/// For each conflict class that the conflict history tracks (all but `Read`), whether it conflicts
/// with the class `mine`.
pub(crate) const fn conflicting(mine: ConflictClass) -> [bool; TRACKED_CLASSES] {
    let row = TABLE[index(mine)];
    [
        matches!(row[0], Conflict),
        matches!(row[1], Conflict),
        matches!(row[2], Conflict),
        matches!(row[3], Conflict),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use ConflictClass::{Delta, Exclusive, KeyShare, NonKeyUpdate, Read};

    /// Checks: I1
    #[test]
    fn conflict_matrix_matches_the_documented_table() {
        let expected = [
            (Exclusive, Exclusive, Conflict),
            (Exclusive, NonKeyUpdate, Conflict),
            (Exclusive, KeyShare, Conflict),
            (Exclusive, Read, Later),
            (NonKeyUpdate, Exclusive, Conflict),
            (NonKeyUpdate, NonKeyUpdate, Conflict),
            (NonKeyUpdate, KeyShare, Free),
            (NonKeyUpdate, Read, Later),
            (KeyShare, Exclusive, Conflict),
            (KeyShare, NonKeyUpdate, Free),
            (KeyShare, KeyShare, Free),
            (KeyShare, Read, Free),
            (Read, Exclusive, Conflict),
            (Read, NonKeyUpdate, Conflict),
            (Read, KeyShare, Free),
            (Read, Read, Free),
            (Exclusive, Delta, Conflict),
            (NonKeyUpdate, Delta, Conflict),
            (KeyShare, Delta, Free),
            (Read, Delta, Conflict),
            (Delta, Exclusive, Conflict),
            (Delta, NonKeyUpdate, Conflict),
            (Delta, Delta, Free),
            (Delta, KeyShare, Free),
            (Delta, Read, Later),
        ];
        for (mine, other, wanted) in expected {
            assert_eq!(relation(mine, other), wanted, "{mine:?} meets {other:?}");
            if let Some(place) = tracked_index(other) {
                assert_eq!(conflicting(mine)[place], wanted == Conflict);
            }
        }
    }

    #[test]
    fn conflicts_among_writes_are_symmetric() {
        for mine in [Exclusive, NonKeyUpdate, Delta, KeyShare] {
            for other in [Exclusive, NonKeyUpdate, Delta, KeyShare] {
                assert_eq!(relation(mine, other), relation(other, mine));
            }
        }
    }
}
