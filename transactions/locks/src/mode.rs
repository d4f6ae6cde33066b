//! Lock modes and their conflicts.

use serde::{Deserialize, Serialize};

/// PostgreSQL's row and table lock modes, plus two probes and two modes of writers. These reproduce
/// how PostgreSQL waits for uncommitted index entries and row versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Mode {
    /// Waits until no transaction is inserting or deleting the key. A request in this mode only
    /// waits: it takes no lock once the wait is over.
    Probe,
    KeyShare,
    Share,
    NoKeyUpdate,
    Update,
    /// The lock of a transaction that inserts or deletes the key, or changes a unique key of its
    /// row.
    KeyWrite,
    AccessShare,
    RowShare,
    RowExclusive,
    ShareUpdateExclusive,
    TableShare,
    ShareRowExclusive,
    Exclusive,
    AccessExclusive,
    /// The lock of a transaction that updates the row. It differs from `NoKeyUpdate` only for a
    /// `WriteProbe`.
    NoKeyWrite,
    /// As `Probe`, but also waits for a transaction that has updated the row.
    WriteProbe,
}

/// The conflict matrix: an `x` in row `i` and column `j` means that the `i`th and `j`th variants of
/// `Mode` conflict.
#[rustfmt::skip]
const CONFLICTS: [u16; 16] = [
    row(b".....x.........."),
    row(b"....xx.........."),
    row(b"...xxx........x."),
    row(b"..xxxx........x."),
    row(b".xxxxx........x."),
    row(b"xxxxxx........xx"),
    row(b".............x.."),
    row(b"............xx.."),
    row(b"..........xxxx.."),
    row(b".........xxxxx.."),
    row(b"........xx.xxx.."),
    row(b"........xxxxxx.."),
    row(b".......xxxxxxx.."),
    row(b"......xxxxxxxx.."),
    row(b"..xxxx........xx"),
    row(b".....x........x."),
];

const fn row(marks: &[u8; 16]) -> u16 {
    let (mut bits, mut column) = (0, 0);
    while column < marks.len() {
        bits |= ((marks[column] == b'x') as u16) << column;
        column += 1;
    }
    bits
}

impl Mode {
    pub fn conflicts_with(self, other: Mode) -> bool {
        CONFLICTS[self as usize] & 1 << other as u16 != 0
    }

    pub fn is_for_table(self) -> bool {
        (Mode::AccessShare..=Mode::AccessExclusive).contains(&self)
    }

    /// Whether a request in this mode only waits, and takes no lock.
    pub fn is_probe(self) -> bool {
        matches!(self, Mode::Probe | Mode::WriteProbe)
    }

    /// Whether this is one of the weak modes, which never conflict with each other.
    pub fn is_weak(self) -> bool {
        use Mode::{AccessShare, KeyShare, RowExclusive, RowShare};
        self.is_probe() || matches!(self, KeyShare | AccessShare | RowShare | RowExclusive)
    }

    /// Whether a lock in this mode is taken on every node that serves SQL.
    pub fn is_on_all_nodes(self) -> bool {
        self.is_for_table() && !self.is_weak()
    }

    /// The name of this mode in `pg_locks`. A row lock mode is shown under the name of the table
    /// lock mode that has the same conflicts.
    pub fn name(self) -> &'static str {
        match self {
            Mode::AccessShare | Mode::KeyShare => "AccessShareLock",
            Mode::RowShare | Mode::Share => "RowShareLock",
            Mode::RowExclusive => "RowExclusiveLock",
            Mode::ShareUpdateExclusive => "ShareUpdateExclusiveLock",
            Mode::TableShare | Mode::Probe | Mode::WriteProbe => "ShareLock",
            Mode::ShareRowExclusive => "ShareRowExclusiveLock",
            Mode::Exclusive | Mode::NoKeyUpdate | Mode::NoKeyWrite => "ExclusiveLock",
            Mode::AccessExclusive | Mode::Update | Mode::KeyWrite => "AccessExclusiveLock",
        }
    }
}

/// The lock modes that one session holds on one key. They are represented by a bit set of all modes
/// that conflict with any held mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ModeSet(u16);

impl ModeSet {
    pub fn with(self, mode: Mode) -> ModeSet {
        ModeSet(self.0 | CONFLICTS[mode as usize])
    }

    /// Whether the modes already held conflict with everything that `mode` conflicts with, so that
    /// taking `mode` as well would change nothing.
    pub fn covers(self, mode: Mode) -> bool {
        self.with(mode) == self
    }
}

#[cfg(test)]
mod tests {
    use super::Mode::*;
    use super::*;

    const ROWS: [Mode; 6] = [Probe, KeyShare, Share, NoKeyUpdate, Update, KeyWrite];
    const TABLES: [Mode; 8] = [
        AccessShare,
        RowShare,
        RowExclusive,
        ShareUpdateExclusive,
        TableShare,
        ShareRowExclusive,
        Exclusive,
        AccessExclusive,
    ];

    #[test]
    fn lock_mode_conflicts_are_symmetric_and_weak_modes_never_conflict() {
        let all = || ROWS.into_iter().chain(TABLES).chain([NoKeyWrite, WriteProbe]);
        for one in all() {
            for other in all() {
                assert_eq!(one.conflicts_with(other), other.conflicts_with(one));
                let may_conflict = one.is_for_table() == other.is_for_table()
                    && !(one.is_weak() && other.is_weak());
                assert!(may_conflict || !one.conflicts_with(other), "{one:?} {other:?}");
            }
        }
    }

    #[test]
    fn row_lock_mode_implies_exactly_the_weaker_modes() {
        for held in ROWS {
            for wanted in ROWS {
                assert_eq!(ModeSet::default().with(held).covers(wanted), wanted <= held);
            }
        }
        assert!(!ModeSet::default().with(TableShare).covers(RowExclusive));
    }

    #[test]
    fn write_probe_waits_for_writers_but_not_for_locking_clauses() {
        for held in ROWS {
            assert_eq!(WriteProbe.conflicts_with(held), held == KeyWrite);
            assert_eq!(NoKeyWrite.conflicts_with(held), NoKeyUpdate.conflicts_with(held));
            assert_eq!(ModeSet::default().with(held).covers(NoKeyWrite), held == KeyWrite);
        }
        assert!(WriteProbe.conflicts_with(NoKeyWrite));
    }
}
