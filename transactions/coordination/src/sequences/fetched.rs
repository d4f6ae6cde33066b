//! The [ordered](super::ordered) values that a statement has fetched before it needs them.
//!
//! A value that is drawn under a lock must follow those of the lock's earlier holders. A fetch follows the
//! commits that the transaction has already waited for. So fetched values are given back as soon as a lock of
//! any kind makes the transaction wait for a later commit. Locks that nobody has used cost no request.
//!
//! Upholds: K1

use std::collections::BTreeMap;

use limits::shared::Mutex;
use protocol::Timestamp;
use types::{Oid, SqlResult};

use super::{Mutation, ValueRange};

/// If a statement's demand is unknown, a request fetches one value for every four that the statement
/// has drawn so far, up to [`LARGEST_BATCH`].
const DRAWN_PER_FETCHED: i64 = 4;
const LARGEST_BATCH: i64 = 1_024;

/// One statement's use of a sequence.
#[derive(Clone, Copy, Debug, Default)]
pub struct Draws {
    pub made: i64,
    /// How many more values the statement is known to draw.
    pub expected: i64,
}

impl Draws {
    /// The number of values to fetch. Those beyond the expected ones may become a gap, so only a long
    /// statement fetches them.
    fn wanted(self) -> i64 {
        match self.expected > 0 && self.made < LARGEST_BATCH {
            true => self.expected,
            false => (self.made / DRAWN_PER_FETCHED).clamp(1, LARGEST_BATCH).max(self.expected),
        }
    }
}

/// One call of `nextval`.
#[derive(Clone, Copy, Debug)]
pub struct Draw {
    pub sequence: Oid,
    /// See [`Definition::generation`](super::Definition::generation).
    pub generation: u64,
    pub draws: Draws,
    /// The transaction's latest snapshot.
    pub snapshot: Timestamp,
    /// An upper bound on the commits of the earlier holders of the transaction's locks.
    pub lock_horizon: Timestamp,
}

#[derive(Clone, Copy)]
struct Fetched {
    values: ValueRange,
    generation: u64,
    /// The commits up to this timestamp have drawn their values before these.
    follows: Timestamp,
    /// Set by a lock whose holders' commits are unknown.
    is_outdated: bool,
    /// How many values the statement has drawn since a lock last made it give some back.
    run: i64,
    /// The length of the run before that. Later fetches are no longer than a run, so that they leave
    /// no more gaps than values.
    previous_run: Option<i64>,
}

/// One session's fetched values, by sequence.
#[derive(Default)]
pub struct FetchedValues(Mutex<BTreeMap<Oid, Fetched>>);

impl FetchedValues {
    /// Returns the next value, and the timestamp up to which it follows the values of all commits. A
    /// statement's first value always comes from a new request. `fetch` makes one, from the values to give
    /// back and the number wanted.
    pub fn next(
        &self,
        draw: Draw,
        fetch: impl FnOnce(Option<ValueRange>, i64) -> SqlResult<ValueRange>,
    ) -> SqlResult<(i64, Timestamp)> {
        let Draw { sequence, generation, draws, snapshot, lock_horizon } = draw;
        let known = self.0.lock().remove(&sequence);
        let own = known.filter(|known| draws.made > 0 && known.generation == generation);
        let is_current = |own: &Fetched| {
            lock_horizon <= own.follows && !own.is_outdated
                || Mutation::KeepValuesAcrossLock.is_active()
        };
        let mut fetched = match own.filter(|own| is_current(own) && !own.values.is_empty()) {
            Some(own) => own,
            None => {
                let (run, previous_run) = match own {
                    Some(own) if is_current(&own) => (own.run, own.previous_run),
                    Some(own) => (0, Some(own.run)),
                    None => (0, None),
                };
                let wanted = draws.wanted().min(previous_run.map_or(i64::MAX, |one| one.max(run)));
                let left_over = known.map(|known| known.values).filter(|left| !left.is_empty());
                let (values, follows) = (fetch(left_over, wanted)?, snapshot.max(lock_horizon));
                Fetched { values, generation, follows, is_outdated: false, run, previous_run }
            }
        };
        let value = fetched.values.take_one();
        fetched.run += 1;
        self.0.lock().insert(sequence, fetched);
        Ok((value, fetched.follows))
    }

    /// Reports a lock that does not raise [`Draw::lock_horizon`].
    pub fn note_lock(&self) {
        self.0.lock().values_mut().for_each(|fetched| fetched.is_outdated = true);
    }

    pub fn forget(&self, sequence: Oid) {
        self.0.lock().remove(&sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes of the requests of a statement that draws 1,000 values.
    fn requests(lock_horizon: impl Fn(i64) -> u64) -> Vec<i64> {
        let (fetched, mut requests) = (FetchedValues::default(), Vec::new());
        for made in 0..1_000 {
            let draw = Draw {
                sequence: 1,
                generation: 0,
                draws: Draws { made, expected: 1_000 - made },
                snapshot: Timestamp(10),
                lock_horizon: Timestamp(lock_horizon(made)),
            };
            let fetch = |_, wanted| {
                requests.push(wanted);
                Ok(ValueRange::new(0, wanted, 1))
            };
            fetched.next(draw, fetch).expect("a value");
        }
        requests
    }

    /// Checks: K1
    #[test]
    fn values_are_fetched_again_only_after_a_lock_with_a_later_holder() {
        assert_eq!(requests(|row| row as u64 / 100), [1_000]);
        assert_eq!(requests(|row| if row < 200 { 0 } else { 11 }), [1_000, 200, 200, 400]);
        let each_row = requests(|row| 11 + row as u64);
        assert_eq!((each_row.len(), each_row.iter().sum()), (1_000, 1_999));
    }
}
