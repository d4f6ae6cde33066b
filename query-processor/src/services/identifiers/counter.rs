//! A stored counter that reuses its ids. A state machine without I/O.
//!
//! The counter hands out blocks from a run of free ids. When the run is used up, it moves to the next
//! long run of ids that are neither in use nor *recent*. An id is recent from the reservation of its
//! block until storage's horizon has passed the last time at which a transaction could commit it. So an
//! object that is not committed yet, or that was created and dropped since the horizon, has a recent id.
//! Any other object that a snapshot can see exists now or at the horizon, where the caller finds it.
//!
//! Example: node 2 reserves ids 100 to 163, gives 100 to an open transaction, and crashes. The ids stay
//! recent for the life of the block and of a transaction, and for the retention of row versions. Then
//! they are free, unless the transaction has left rows behind that are not deleted yet.

use std::ops::Range;

use protocol::Timestamp;
use protocol::threshold::Threshold;
use serde::{Deserialize, Serialize};

/// The longest run. The counter also prefers this many ids at the start of its range, so that tests
/// reach the reuse of ids.
const RUN: Threshold = Threshold::unlimited(64..=128);
/// Beyond this many entries of recent ids, the last one grows instead.
const RECENT_MAX: usize = 64;
/// When a counter takes over, the last ids of its predecessor count as recent: its range divided by this.
const TAKEOVER_DIVISOR: u32 = 16;

/// The times that matter to a reservation.
#[derive(Clone, Copy)]
pub struct Times {
    /// No snapshot before this can be read.
    pub horizon: Timestamp,
    pub now: Timestamp,
    /// No id is taken from the reserved block after this.
    pub block_expiry: Timestamp,
    /// No transaction commits an id of the block after this.
    pub last_commit: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Recent {
    ids: Range<u32>,
    /// Blocks that are reserved before this time join the entry.
    open_until: Timestamp,
    last_commit: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counter {
    free: Range<u32>,
    /// Oldest first.
    recent: Vec<Recent>,
    /// Whether an id may have belonged to an earlier object.
    pub has_wrapped: bool,
}

fn first_run(ids: &Range<u32>) -> Range<u32> {
    let length = u32::try_from(RUN.get()).unwrap_or(u32::MAX);
    ids.start..ids.end.min(ids.start.saturating_add(length))
}

/// The runs of `within` that none of the sorted ranges in `taken` overlaps.
fn gaps(taken: &[Range<u32>], within: Range<u32>) -> Vec<Range<u32>> {
    let (mut found, mut start) = (Vec::new(), within.start);
    for ids in taken {
        found.extend(Some(start..ids.start.min(within.end)).filter(|gap| !gap.is_empty()));
        start = start.max(ids.end);
    }
    found.extend(Some(start..within.end).filter(|gap| !gap.is_empty()));
    found
}

impl Counter {
    /// A counter of the ids in `all`, of which an earlier one has handed out those below `next`.
    pub fn after(next: u32, all: &Range<u32>, times: Times) -> Counter {
        let next = next.clamp(all.start, all.end);
        let mut counter =
            Counter { free: first_run(&(next..all.end)), recent: Vec::new(), has_wrapped: false };
        let first = next.saturating_sub((all.end - all.start) / TAKEOVER_DIVISOR).max(all.start);
        counter.remember(first..next, times);
        counter
    }

    /// Reserves at most `count` of the ids in `all`. `None` if none is free. `in_use` is called only if
    /// the current run is used up, and must return every id that is in use now or was at the horizon.
    pub fn reserve<E>(
        &mut self,
        count: u32,
        all: &Range<u32>,
        times: Times,
        in_use: impl FnOnce() -> Result<Vec<u32>, E>,
    ) -> Result<Option<Range<u32>>, E> {
        self.recent.retain(|recent| recent.last_commit >= times.horizon);
        if self.free.is_empty() {
            let Some(run) = self.next_run(all, &in_use()?) else { return Ok(None) };
            self.has_wrapped |= run.start < self.free.end;
            self.free = first_run(&run);
        }
        let block = self.free.start..self.free.end.min(self.free.start.saturating_add(count));
        self.free.start = block.end;
        self.remember(block.clone(), times);
        Ok(Some(block))
    }

    /// Reserves the next ids in circular order, even if they are in use or recent.
    pub fn reserve_unchecked(&mut self, count: u32, all: &Range<u32>) -> Range<u32> {
        let start = Some(self.free.start).filter(|next| all.contains(next)).unwrap_or(all.start);
        self.free = all.end.min(start.saturating_add(count))..all.end;
        start..self.free.start
    }

    /// The next id of the current run.
    pub fn position(&self) -> u32 {
        self.free.start
    }

    /// Continues at `reached`, if that lies ahead in the current run.
    pub fn catch_up(&mut self, reached: Option<u32>) {
        self.free.start = reached.filter(|id| self.free.contains(id)).unwrap_or(self.free.start);
    }

    /// Passes over at most `count` ids, and at most half of the current run: the search for the next
    /// run could return to them.
    pub fn skip(&mut self, count: u32) {
        self.free.start += count.min(self.free.end.saturating_sub(self.free.start) / 2);
    }

    /// The next free run, in circular order, that is at least half as long as the longest. Shorter ones
    /// are skipped, because each run costs a search.
    fn next_run(&self, all: &Range<u32>, in_use: &[u32]) -> Option<Range<u32>> {
        let mut taken: Vec<Range<u32>> =
            in_use.iter().map(|id| *id..id.saturating_add(1)).collect();
        taken.extend(self.recent.iter().map(|recent| recent.ids.clone()));
        taken.sort_unstable_by_key(|ids| ids.start);
        let mut runs = gaps(&taken, first_run(all));
        if runs.is_empty() {
            runs = gaps(&taken, all.clone());
        }
        let longest = runs.iter().map(ExactSizeIterator::len).max()?;
        runs.retain(|run| run.len() >= longest.div_ceil(2));
        runs.iter().find(|run| run.start >= self.free.end).or(runs.first()).cloned()
    }

    fn remember(&mut self, ids: Range<u32>, times: Times) {
        let is_full = self.recent.len() >= RECENT_MAX;
        match self.recent.last_mut() {
            Some(last) if is_full || times.now < last.open_until && ids.start >= last.ids.end => {
                last.ids = last.ids.start.min(ids.start)..last.ids.end.max(ids.end);
                last.last_commit = last.last_commit.max(times.last_commit);
            }
            _ if ids.is_empty() => {}
            _ => self.recent.push(Recent {
                ids,
                open_until: times.block_expiry,
                last_commit: times.last_commit,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::convert::Infallible;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const ALL: Range<u32> = 100..400;
    const BLOCK_LIFE: u64 = 5;
    const TRANSACTION_AGE: u64 = 40;

    fn at(now: u64, horizon: u64) -> Times {
        Times {
            horizon: Timestamp(horizon),
            now: Timestamp(now),
            block_expiry: Timestamp(now + BLOCK_LIFE),
            last_commit: Timestamp(now + BLOCK_LIFE + TRANSACTION_AGE),
        }
    }

    fn reserve(counter: &mut Counter, times: Times, in_use: &[u32]) -> Option<Range<u32>> {
        let Ok(block) = counter.reserve(4, &ALL, times, || Ok::<_, Infallible>(in_use.to_vec()));
        block
    }

    #[test]
    fn counter_continues_its_predecessor_or_recovers_from_its_end() {
        let mut early = Counter::after(150, &ALL, at(0, 0));
        assert_eq!(
            (reserve(&mut early, at(0, 0), &[]), early.has_wrapped),
            (Some(150..154), false)
        );
        let mut late = Counter::after(9_000, &ALL, at(0, 0));
        let block = reserve(&mut late, at(0, 0), &[100, 101, 110]);
        assert_eq!((block, late.has_wrapped), (Some(111..115), true));
        let bytes = postcard::to_vec(&Counter::after(150, &ALL, at(0, 0))).expect("it encodes");
        assert_eq!(bytes, [150, 1, 144, 3, 1, 132, 1, 150, 1, 5, 45, 0], "it must not change");
    }

    #[test]
    fn unchecked_reservations_wrap_around_at_once() {
        let mut counter = Counter::after(0, &ALL, at(0, 0));
        let blocks = [(); 3].map(|()| counter.reserve_unchecked(200, &ALL));
        assert_eq!(blocks, [100..300, 300..400, 100..300]);
    }

    #[test]
    fn counter_refuses_while_all_ids_are_recent_and_then_goes_on() {
        let mut counter = Counter::after(0, &ALL, at(0, 0));
        assert_eq!(std::iter::from_fn(|| reserve(&mut counter, at(0, 0), &[])).count(), 75);
        assert_eq!(reserve(&mut counter, at(900, 45), &[]), None);
        assert_eq!(reserve(&mut counter, at(900, 46), &[]), Some(100..104));
    }

    /// Three nodes hold blocks. Their transactions commit late or roll back, objects are dropped at any
    /// time, and the horizon sometimes stalls.
    #[test]
    fn id_is_never_reused_while_a_transaction_or_snapshot_may_hold_it() {
        let chosen = std::env::var("SEED").ok().map(|seed| seed.parse().expect("a number"));
        for seed in chosen.map_or(0..20, |seed: u64| seed..seed + 1) {
            let replay = format!("replay with SEED={seed} cargo test -p query-processor counter");
            let mut random = StdRng::seed_from_u64(seed);
            let mut counter = Counter::after(0, &ALL, at(0, 0));
            let mut blocks = [(0..0, 0), (0..0, 0), (0..0, 0)];
            // For each id, the time in which its latest object is committed.
            let mut lives: HashMap<u32, Range<u64>> = HashMap::new();
            let (mut horizon, mut reused) = (0, 0);
            for now in 0..4_000 {
                if now % 1_000 < 800 {
                    horizon = now - now.min(10);
                }
                let (block, expiry) = &mut blocks[random.random_range(0..3)];
                if Range::is_empty(block) || now >= *expiry {
                    let exists = |life: &Range<u64>| life.contains(&now) || life.contains(&horizon);
                    let in_use = lives.iter().filter(|(_, life)| exists(life)).map(|(id, _)| *id);
                    let found = reserve(&mut counter, at(now, horizon), &Vec::from_iter(in_use));
                    (*block, *expiry) = (found.unwrap_or_default(), now + BLOCK_LIFE);
                }
                let Some(id) = block.next() else { continue };
                let commit = now + random.random_range(0..=TRANSACTION_AGE);
                let longest = [0, 0, 5, 5, 5, 50, 400][random.random_range(0..7)];
                let life = commit..commit + random.random_range(0..=longest);
                if let Some(earlier) = lives.insert(id, life) {
                    assert!(earlier.end <= horizon, "id {id} at {now}: {earlier:?}; {replay}");
                    reused += 1;
                }
                assert!(counter.recent.len() <= RECENT_MAX, "{replay}");
            }
            assert!(reused > 1_000, "{reused} ids were reused; {replay}");
        }
    }
}
