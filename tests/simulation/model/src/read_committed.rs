//! Checks the rules by which storage validates a READ COMMITTED transaction, by trying every
//! history of a few concurrent optimistic commits.
//!
//! Locks are ignored here. [`super::locks`] covers them.

/// The number of commits that optimistic transactions make while the READ COMMITTED transaction is
/// open.
const COMMITS: u32 = 5;

/// How a READ COMMITTED transaction checks at commit that no other transaction has changed a key
/// since the key was locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyRule {
    Versions,
    /// Requires the key's value at commit to equal both its value when the transaction locked it,
    /// and its value when the transaction wrote it. A node that cannot read row versions uses this
    /// rule.
    ValuesAtEachClaim,
    /// A deliberate bug: compares the key's value at commit only with its value when it was locked.
    ValuesAtFirstClaim,
}

/// A counterexample in which an update is lost. `values` are the successive values of a counter. A
/// transaction locks the counter when it holds `values[locked]`, and overwrites the counter's whole
/// row when it holds `values[written]`.
#[derive(Debug, PartialEq, Eq)]
pub struct LostUpdate {
    pub values: Vec<i32>,
    pub locked: usize,
    pub written: usize,
}

/// Checks the validation `rule` for a locking transaction that writes a counter. Concurrent
/// optimistic commits each add -1, 0 or 1 to the counter, and every such history is tried. Returns
/// the number of cases in which the locking transaction commits, or a case that loses an update.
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

/// A half-open range of slots. An exclusion constraint prevents two bookings from overlapping.
type Booking = (u8, u8);

/// The number of slots that can be booked. A booking is a range of slots, whose bounds lie within
/// `0..=SLOTS`.
const SLOTS: u8 = 5;

/// A counterexample: two bookings (ranges under an exclusion constraint) that overlap and both
/// committed.
#[derive(Debug, PartialEq, Eq)]
pub struct Overlap(pub Booking, pub Booking);

fn overlaps(one: Booking, other: Booking) -> bool {
    one.0 < other.1 && other.0 < one.1
}

/// Enumerates all states of the bookings table in which no bookings overlap. Only the slots from
/// `first` on are used. Each state is an ascending list of bookings.
fn tables(first: u8) -> Vec<Vec<Booking>> {
    let mut all = vec![Vec::new()];
    for start in first..SLOTS {
        for end in start + 1..=SLOTS {
            all.extend(tables(end).into_iter().map(|rest| [vec![(start, end)], rest].concat()));
        }
    }
    all
}

/// Checks that no other transaction added a booking to a range of slots while the table changed
/// from `before` to `after`. The range begins at the booking `start`, and ends where the booking
/// `new` ends. If `start` is `None`, the range has no lower bound.
///
/// Returns `None` if a booking was added. Otherwise returns the `start` to use in the next
/// validation.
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

/// Checks the validation of a transaction that adds a booking (a range under an exclusion
/// constraint). No other transaction may add a booking in the gap between the new booking and the
/// nearest booking below it. If that lower booking is deleted, the gap must extend down to the
/// nearest remaining booking. `grows: false` disables this extension. The transaction validates the
/// gap twice, while other transactions change the table arbitrarily.
///
/// Returns the number of cases in which the transaction commits. If a case commits two overlapping
/// bookings, returns those bookings as the error.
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
