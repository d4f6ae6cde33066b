//! Tracks which sessions may have tables in each range of [temporary table
//! ids](crate::services::temporary_tables), so that the other ranges can be reused. A state machine
//! without I/O.
//!
//! A session holds a range from taking an id of it. It releases the range when it ends, or when it takes
//! a later id, has no committed table in the range, and can have no uncommitted one.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Ranges {
    /// For each session, its ranges and when it last took an id of each.
    held: HashMap<i32, HashMap<u16, Instant>>,
    holders: HashMap<u16, usize>,
    /// The ranges without holders, in the order of their release.
    released: VecDeque<u16>,
    reused_at: HashMap<u16, Instant>,
}

impl Ranges {
    /// Notes that a session has taken an id of `range`. It has committed tables in the ranges
    /// `committed`, and its transactions last at most `transaction_age`.
    pub fn hold(
        &mut self,
        (session, committed): (i32, &BTreeSet<u16>),
        range: u16,
        now: Instant,
        transaction_age: Duration,
    ) {
        let held = self.held.entry(session).or_default();
        if held.insert(range, now).is_none() {
            *self.holders.entry(range).or_default() += 1;
            self.released.retain(|released| *released != range);
        }
        let is_unused = |range: &u16, taken_at: &mut Instant| {
            !committed.contains(range) && now - *taken_at > transaction_age
        };
        let unused: Vec<u16> = held.extract_if(is_unused).map(|(range, _)| range).collect();
        unused.into_iter().for_each(|range| self.release(range));
    }

    pub fn end_session(&mut self, session: i32) {
        let held = self.held.remove(&session).unwrap_or_default();
        held.into_keys().for_each(|range| self.release(range));
    }

    fn release(&mut self, range: u16) {
        let holders = self.holders.get_mut(&range).expect("the range was held");
        *holders -= 1;
        if *holders == 0 {
            self.holders.remove(&range);
            self.released.push_back(range);
        }
    }

    /// The range that has had no holder for the longest time. It goes to the end of that order, in case
    /// the caller cannot use it.
    pub fn candidate(&mut self) -> Option<u16> {
        let range = self.released.pop_front()?;
        self.released.push_back(range);
        Some(range)
    }

    pub fn note_reuse(&mut self, range: u16, now: Instant) {
        self.reused_at.insert(range, now);
    }

    pub fn is_reused_since(&self, range: u16, time: Instant) -> bool {
        self.reused_at.get(&range).is_some_and(|at| *at >= time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_is_reused_only_when_no_session_can_have_a_table_in_it() {
        let (mut ranges, start, age) = (Ranges::default(), Instant::now(), Duration::from_secs(10));
        let mut take = |session, committed: &[u16], range, seconds| {
            let committed = committed.iter().copied().collect();
            ranges.hold((session, &committed), range, start + Duration::from_secs(seconds), age);
            ranges.candidate()
        };
        assert_eq!([take(1, &[], 7, 0), take(2, &[], 7, 0)], [None; 2]);
        assert_eq!(take(2, &[], 8, 11), None, "the other session holds it");
        assert_eq!(take(1, &[7], 8, 11), None, "a committed table is in it");
        assert_eq!(take(1, &[], 9, 12), Some(7));
        assert_eq!(take(3, &[], 7, 12), None, "it is held again");
        ranges.end_session(2);
        assert_eq!(ranges.candidate(), None, "an open transaction may have a table in range 8");
        ranges.end_session(3);
        assert_eq!(ranges.candidate(), Some(7));
    }
}
