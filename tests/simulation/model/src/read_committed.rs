//! The validation of READ COMMITTED transactions in storage, checked against every history of a few
//! optimistic commits.
//!
//! Locks are ignored here. [`super::locks`] covers them.

/// The number of optimistic commits during the transaction.
const COMMITS: u32 = 5;

/// How a key is validated from the time of its lock to the transaction's last snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyRule {
    Versions,
    /// Compares the key's value each time the transaction locked or wrote it with the final value.
    /// A node that cannot read versions uses this rule.
    ValuesAtEachClaim,
    /// A mutation: compares only the value at the time of the lock.
    ValuesAtFirstClaim,
}

/// A counterexample: a counter's values, and the indexes at which a transaction locks it and then
/// writes its whole row.
#[derive(Debug, PartialEq, Eq)]
pub struct LostUpdate {
    pub values: Vec<i32>,
    pub locked: usize,
    pub written: usize,
}

/// Checks `rule` against every history of a counter. Each optimistic commit adds -1, 0 or 1.
/// Returns the number of runs in which the transaction commits.
pub fn check_counter(rule: KeyRule) -> Result<usize, LostUpdate> {
    let mut commits = 0;
    for history in 0..3_i32.pow(COMMITS) {
        let mut values = vec![0];
        for commit in 0..COMMITS {
            values.push(values[commit as usize] + history / 3_i32.pow(commit) % 3 - 1);
        }
        let last = values[COMMITS as usize];
        for locked in 0..values.len() {
            for written in locked..values.len() {
                let is_valid = match rule {
                    KeyRule::Versions => values[locked..].iter().all(|value| *value == last),
                    KeyRule::ValuesAtEachClaim => values[locked] == last && values[written] == last,
                    KeyRule::ValuesAtFirstClaim => values[locked] == last,
                };
                if is_valid && values[written] != last {
                    return Err(LostUpdate { values, locked, written });
                }
                commits += usize::from(is_valid);
            }
        }
    }
    Ok(commits)
}

/// A half-open range under an exclusion constraint.
type Booking = (u8, u8);

/// Bookings lie within `0..=SLOTS`.
const SLOTS: u8 = 5;

/// Two overlapping bookings that both committed.
#[derive(Debug, PartialEq, Eq)]
pub struct Overlap(pub Booking, pub Booking);

fn overlaps(one: Booking, other: Booking) -> bool {
    one.0 < other.1 && other.0 < one.1
}

/// All ascending lists of bookings from `first` on that satisfy the constraint.
fn tables(first: u8) -> Vec<Vec<Booking>> {
    let mut all = vec![Vec::new()];
    for start in first..SLOTS {
        for end in start + 1..=SLOTS {
            all.extend(tables(end).into_iter().map(|rest| [vec![(start, end)], rest].concat()));
        }
    }
    all
}

/// Checks that no booking was added between `start` and the end of `new` when the table changed
/// from `before` to `after`. Returns `None` if one was, and otherwise the `start` for the next
/// validation. A `start` of `None` means that the gap has no lower bound.
fn validate_gap(
    (before, after): (&[Booking], &[Booking]),
    (start, new): (Option<Booking>, Booking),
    grows: bool,
) -> Option<Option<Booking>> {
    let start = match start {
        Some(neighbour) if grows && !after.contains(&neighbour) => {
            after.iter().copied().rfind(|other| *other < neighbour)
        }
        kept => kept,
    };
    let mut inside = after.iter().filter(|other| start <= Some(**other) && other.0 < new.1);
    inside.all(|other| before.contains(other)).then_some(start)
}

/// A transaction adds a booking. The gap between the booking and its lower neighbour is validated
/// twice, while other transactions change the table arbitrarily. If the neighbour is deleted, the
/// gap must extend to the next lower booking; `grows: false` disables that rule. Returns the number
/// of runs that commit.
pub fn check_exclusion(grows: bool) -> Result<usize, Overlap> {
    let (tables, mut commits) = (tables(0), 0);
    let bookings = (0..SLOTS).flat_map(|start| (start + 1..=SLOTS).map(move |end| (start, end)));
    for new in bookings {
        for first in tables.iter().filter(|all| !all.iter().any(|one| overlaps(*one, new))) {
            let neighbour = first.iter().copied().rfind(|other| other.0 < new.1);
            for second in &tables {
                let Some(start) = validate_gap((first, second), (neighbour, new), grows) else {
                    continue;
                };
                for third in &tables {
                    if validate_gap((second, third), (start, new), grows).is_none() {
                        continue;
                    }
                    if let Some(other) = third.iter().find(|other| overlaps(**other, new)) {
                        return Err(Overlap(new, *other));
                    }
                    commits += 1;
                }
            }
        }
    }
    Ok(commits)
}
