//! Checks the values that were read from counters. Each value must include the deltas that were
//! certainly applied, and may include those that were possibly applied. This gives a lower and an
//! upper bound for the value.
//!
//! The check does not use the commit order, so it is independent of the `oracle` module. If a delta
//! is lost or doubled, a read made after all outcomes are known will detect it.

use std::fmt;

use crate::history::Status;

/// An amount added to a counter, by a delta or by read-modify-write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    pub transaction: u64,
    pub key: u64,
    pub amount: i64,
    pub status: Status,
    /// `invoked` and `completed` are positions in a single order of all clients' events.
    pub invoked: u32,
    pub completed: u32,
}

/// The value that a transaction read from a counter, before the transaction made any change of its
/// own to that counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CounterRead {
    pub transaction: u64,
    pub key: u64,
    pub value: i64,
    pub invoked: u32,
    pub completed: u32,
}

/// A counter read whose value is outside the possible range, `least` to `most`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    pub read: CounterRead,
    pub least: i64,
    pub most: i64,
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CounterRead { transaction, key, value, .. } = self.read;
        let (least, most) = (self.least, self.most);
        write!(
            formatter,
            "T{transaction} read counter {key} as {value}, expected {least} to {most}"
        )
    }
}

/// Checks that every counter read is within the range that the `changes` allow. All counters start
/// at `opening`. With `strong`, a read must include every change that was acknowledged before the
/// read began.
pub fn check(opening: i64, changes: &[Change], reads: &[CounterRead], strong: bool) -> Vec<Fault> {
    let faults = reads.iter().filter_map(|read| {
        let (mut least, mut most) = (opening, opening);
        let others = changes.iter().filter(|one| {
            one.key == read.key
                && one.transaction != read.transaction
                && one.status != Status::Failed
                && one.invoked < read.completed
        });
        for one in others {
            let is_certain =
                strong && one.status == Status::Committed && one.completed < read.invoked;
            least += if is_certain { one.amount } else { one.amount.min(0) };
            most += if is_certain { one.amount } else { one.amount.max(0) };
        }
        let is_possible = (least..=most).contains(&read.value);
        (!is_possible).then_some(Fault { read: *read, least, most })
    });
    faults.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(
        transaction: u64,
        amount: i64,
        status: Status,
        (invoked, completed): (u32, u32),
    ) -> Change {
        Change { transaction, key: 1, amount, status, invoked, completed }
    }

    fn read(value: i64, (invoked, completed): (u32, u32)) -> CounterRead {
        CounterRead { transaction: 9, key: 1, value, invoked, completed }
    }

    #[test]
    fn counter_checker_requires_committed_increments_and_allows_those_of_unknown_outcome() {
        let changes = [
            change(1, 5, Status::Committed, (0, 1)),
            change(2, -3, Status::Unknown, (0, 1)),
            change(3, 100, Status::Failed, (0, 1)),
            change(4, 7, Status::Committed, (2, 20)),
            change(5, 50, Status::Committed, (30, 31)),
        ];
        let is_fine = |value| check(10, &changes, &[read(value, (3, 9))], true).is_empty();
        assert!([12, 15, 19, 22].into_iter().all(is_fine));
        assert!(![10, 11, 23, 27, 65].into_iter().any(is_fine), "lost, and applied twice");
        let weak = |value| check(10, &changes, &[read(value, (3, 9))], false).is_empty();
        assert!(weak(10) && weak(7) && !weak(6) && !weak(23));
    }

    #[test]
    fn counter_checker_requires_the_exact_sum_once_all_outcomes_are_known() {
        let changes =
            [change(1, 5, Status::Committed, (0, 1)), change(9, 6, Status::Committed, (4, 5))];
        let faults = |value| check(0, &changes, &[read(value, (4, 5))], true).len();
        assert_eq!([4, 5, 6, 10, 11].map(faults), [1, 0, 1, 1, 1], "its own change comes after");
    }
}
