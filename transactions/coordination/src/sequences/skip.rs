//! How far one sequence advances after a [loss of commits](crate::lost_ids). No I/O.
//!
//! A sequence's *room* is the number of values that are left before its limit, or before the first
//! value that one of its columns would refuse. A skip never wraps around, and always leaves room:
//!
//! | part of the skip | takes at most |
//! | --- | --- |
//! | up to a position that the lost commits are known to have reached | 15/16 of the room |
//! | a number that the operator has chosen | the same, together with that part |
//! | an estimate | a [share](share) of the remaining room, and of the way to 2^31 and to 2^53 |

use super::Definition;
use super::counter::{Counter, reserve};
use crate::lost_ids::Skip;

/// Any skip leaves the room divided by this, which is also the least share of an estimate.
const SHARE_DIVISOR: i128 = 16;
/// The share grows between estimates with these numbers of bits: loss windows of 20 minutes and of
/// 11 years.
const GROWTH_BITS: (f64, f64) = (27.0, 45.0);
/// Applications keep ids in `int` variables and in JavaScript numbers, which no catalog shows.
const CLIENT_LIMITS: [i128; 2] = [1 << 31, 1 << 53];
/// A sequence that is about to pass one of [`CLIENT_LIMITS`] by itself must still skip. It may
/// always advance by this distance, and by [`LEAST_VALUES`].
const LEAST_DISTANCE: i128 = 1_000_000;
const LEAST_VALUES: i128 = 1_000;
/// A sequence beyond the range of `int` may be very busy, so its estimate is multiplied by this.
const LARGE_FACTOR: i128 = 100;
/// How many blocks of a sequence's `CACHE` the lost commits are assumed to have reserved.
const CACHED_BLOCKS: i128 = 64;
/// A limit refuses this many values in a row. A check such as `id % 10 <> 0` is none.
const REFUSED_RUN: usize = 16;

/// The effect of a skip on one sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Advance {
    /// `None` if the sequence has no room for any skip.
    pub counter: Option<Counter>,
    pub values: u64,
    pub is_limited: bool,
}

/// How much of `room` an estimate of `values` may take: between a sixteenth and an eighth. The share
/// keeps growing with the loss window, so that a later restore of the same backup skips beyond the
/// ids that an earlier one began with.
fn share(room: i128, values: u64) -> i128 {
    let (first, last) = GROWTH_BITS;
    let growth = ((values as f64).log2().clamp(first, last) - first) / (last - first);
    let least = room / SHARE_DIVISOR;
    least + (least as f64 * growth) as i128
}

/// Finds the value from which on the columns of a sequence refuse its ids, by bisection. A condition
/// says whether an id is accepted. One that refuses the very next id says nothing about a skip.
pub fn first_refused(
    counter: Counter,
    definition: &Definition,
    conditions: &[impl Fn(i64) -> bool],
    reached: Option<i64>,
    skip: Skip,
) -> Option<i64> {
    let definition = &Definition { cycle: false, ..*definition };
    let (first, ..) = reserve(counter, definition, 1)?;
    let conditions = Vec::from_iter(conditions.iter().filter(|accepts| accepts(first)));
    let end = if definition.increment > 0 { definition.maximum } else { definition.minimum };
    let increment = i128::from(definition.increment);
    // Values are numbered from `first`, which is number 0.
    let last = (i128::from(end) - i128::from(first)) / increment;
    let value = |number: i128| (i128::from(first) + number * increment) as i64;
    // Lowers `limit`, the number of the first refused value, for each condition that refuses `probe`.
    let lower = |mut limit: i128, probe: i128| {
        for accepts in &conditions {
            let (mut accepted, mut refused) = (0, probe.min(limit - 1));
            if (refused..=last).take(REFUSED_RUN).map(value).any(accepts) {
                continue;
            }
            while refused - accepted > 1 {
                let middle = accepted.midpoint(refused);
                *if accepts(value(middle)) { &mut accepted } else { &mut refused } = middle;
            }
            // Even a condition that has changed its answer leaves the first value.
            limit = refused.max(1);
        }
        limit
    };
    let mut limit = lower(last + 1, last);
    // The skip must not end in a gap, such as one between two partitions.
    loop {
        let refused = (limit <= last).then(|| value(limit));
        let skipped = advance(counter, definition, refused, reached, skip).values.into();
        let lowered = lower(limit, skipped);
        if lowered == limit {
            return refused;
        }
        limit = lowered;
    }
}

/// Computes the skip of a sequence. `reached` is a position that it had in the lost commits, and
/// `refused` the result of [`first_refused`].
pub fn advance(
    counter: Counter,
    definition: &Definition,
    refused: Option<i64>,
    reached: Option<i64>,
    skip: Skip,
) -> Advance {
    let definition = &Definition { cycle: false, ..*definition };
    let Some((first, ..)) = reserve(counter, definition, 1) else {
        return Advance { counter: None, values: 0, is_limited: true };
    };
    // Mirror a descending sequence, so that all positions rise.
    let sign = i128::from(definition.increment.signum());
    let step = i128::from(definition.increment).abs();
    let start = sign * i128::from(first);
    let values_before = |from: i128, end: i128| (end - from + step - 1) / step;

    let last = if sign > 0 { definition.maximum } else { definition.minimum };
    let end = refused.map(|value| sign * i128::from(value)).filter(|end| *end > start);
    let beyond_last = sign * i128::from(last) + 1;
    let room = values_before(start, end.map_or(beyond_last, |end| end.min(beyond_last)));
    let usable = room * (SHARE_DIVISOR - 1) / SHARE_DIVISOR;

    let known = reached.map_or(0, |end| values_before(start, sign * i128::from(end)).max(0));
    let taken = known.min(usable);
    let mut wanted = i128::from(skip.values);
    let mut allowed = usable - taken;
    if skip.is_estimate {
        let position = start + taken * step;
        if position >= CLIENT_LIMITS[0] {
            wanted *= LARGE_FACTOR;
        }
        wanted += i128::from(definition.cache - 1) * CACHED_BLOCKS;
        let least = (LEAST_DISTANCE / step).max(LEAST_VALUES);
        let share_of = |room| share(room, skip.values);
        let limits = CLIENT_LIMITS.into_iter().filter(|limit| *limit > position);
        let shares = limits.map(|limit| least.max(share_of(values_before(position, limit))));
        allowed = shares.fold(share_of(room - taken), i128::min);
    }
    let total = taken + wanted.min(allowed);
    let count = i64::try_from(total).unwrap_or(i64::MAX);
    let reserved = if count > 0 { reserve(counter, definition, count) } else { None };
    Advance {
        counter: reserved.map(|(.., after)| after),
        values: count.unsigned_abs(),
        is_limited: total < known + wanted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lost_ids::Cause;

    const ESTIMATE: Skip =
        Skip { id: 0, cause: Cause::Failover, values: 10_000_000, is_estimate: true };

    fn definition(increment: i64, minimum: i64, maximum: i64) -> Definition {
        let start = if increment > 0 { minimum } else { maximum };
        Definition { start, increment, minimum, maximum, cache: 1, ..Definition::default() }
    }

    fn next(counter: Counter, definition: &Definition) -> i64 {
        reserve(counter, definition, 1).expect("the sequence is not exhausted").0
    }

    /// The next value after the skip of an unused sequence, and whether the skip was limited.
    fn after(
        of: Definition,
        refused: Option<i64>,
        reached: Option<i64>,
        skip: Skip,
    ) -> (i64, bool) {
        let advance = advance(Counter::new(&of), &of, refused, reached, skip);
        (next(advance.counter.unwrap_or(Counter::new(&of)), &of), advance.is_limited)
    }

    #[test]
    fn estimate_takes_a_sixteenth_of_the_room_at_most() {
        let plain = |definition| after(definition, None, None, ESTIMATE);
        assert_eq!(plain(definition(1, 1, i64::MAX)), (10_000_001, false));
        assert_eq!(plain(definition(-2, i64::MIN, -1)), (-20_000_001, false));
        assert_eq!(plain(definition(1, 1, 32_767)), (2_048, true));
        assert_eq!(plain(definition(1, 1, 15)), (1, true));
        assert_eq!(plain(definition(1, 1 << 40, i64::MAX)), ((1 << 40) + 1_000_000_000, false));
        assert_eq!(plain(Definition { cycle: true, ..definition(1, 1, 160) }), (11, true));
        let cached = Definition { cache: 1_000_001, ..definition(1, 1, i64::MAX) };
        assert_eq!(plain(cached), (74_000_001, false));
        assert_eq!(after(definition(1, 1, i64::MAX), Some(1_601), None, ESTIMATE), (101, true));
    }

    #[test]
    fn bisection_finds_limits_and_gaps_but_not_single_refusals() {
        let found = |increment, conditions: &[fn(i64) -> bool]| {
            let of = Definition { start: 1, ..definition(increment, i64::MIN, i64::MAX) };
            first_refused(Counter::new(&of), &of, conditions, None, ESTIMATE)
        };
        assert_eq!(found(1, &[]), None);
        assert_eq!(found(1, &[|id| id < 9_000, |id| id < 500]), Some(500));
        assert_eq!(found(1, &[|id| id < 2]), Some(2));
        assert_eq!(found(-7, &[|id| id > -100]), Some(-104));
        assert_eq!(found(i64::MAX - 1, &[|id| id < 2]), Some(i64::MAX));
        assert_eq!(found(1, &[|id| id > 1_000, |id| id < 9_000]), Some(9_000));
        assert_eq!(found(1, &[|id| id % 10 != 0, |id| id != 10_000_001]), None);
        assert_eq!(found(1, &[|id| !(9_000_000..11_000_000).contains(&id)]), Some(9_000_000));
        assert_eq!(found(1, &[|id| !(1_000..2_000).contains(&id)]), None);
    }

    #[test]
    fn later_restore_of_one_backup_skips_further() {
        let first_id = |maximum, hours: f64| {
            let skip = Skip::new(Cause::Restore, hours * 3_600.0, None).expect("an estimate");
            after(definition(1, 1, maximum), None, None, skip).0
        };
        for maximum in [i32::MAX.into(), i64::MAX] {
            let gap = |earlier, later| first_id(maximum, later) - first_id(maximum, earlier);
            assert!(gap(0.1, 0.2) > 30_000_000);
            assert!(gap(24.0, 48.0) > 7_000_000);
            assert!(gap(720.0, 721.0) > 10_000);
            assert!(first_id(maximum, 1e9) < 1 << 28);
        }
        assert!(first_id(32_767, 48.0) - first_id(32_767, 24.0) > 100);
    }

    #[test]
    fn known_position_and_chosen_number_may_take_most_of_the_room() {
        let small = definition(1, 1, 1_600);
        let chosen = |values| Skip { values, is_estimate: false, ..ESTIMATE };
        assert_eq!(after(small, None, Some(801), ESTIMATE), (851, true));
        assert_eq!(after(small, None, Some(801), chosen(7)), (808, false));
        assert_eq!(after(small, None, Some(-4), chosen(7)), (8, false));
        assert_eq!(after(small, None, Some(i64::MAX), chosen(7)), (1_501, true));
        assert_eq!(after(small, None, None, chosen(9_999)), (1_501, true));
    }

    #[test]
    fn many_skips_stay_below_the_limits_of_clients() {
        for (values, skips) in [(1 << 27, 80), (u64::MAX, 40)] {
            let skip = Skip { values, ..ESTIMATE };
            for (start, limit) in [(1, 1 << 31), (1 << 31, 1 << 53)] {
                let definition = definition(1, start, i64::MAX);
                let mut counter = Counter::new(&definition);
                for _ in 0..skips {
                    counter =
                        advance(counter, &definition, None, None, skip).counter.expect("room");
                }
                assert!(next(counter, &definition) < limit);
            }
        }
        let near = definition(1, (1 << 31) - 5, i64::MAX);
        assert_eq!(after(near, None, None, ESTIMATE), ((1 << 31) + 999_995, true));
    }

    #[test]
    fn skips_never_exhaust_a_sequence_or_move_it_back() {
        let increments = [1, -1, 7, -1_000_003, i64::MAX, i64::MIN];
        let ranges = [(1, 2), (-32_768, 32_767), (i64::MIN, i64::MAX), (i64::MAX - 99, i64::MAX)];
        for (increment, (minimum, maximum)) in
            increments.into_iter().flat_map(|increment| ranges.map(|range| (increment, range)))
        {
            for reached in [None, Some(i64::MIN), Some(i64::MAX)] {
                let definition = definition(increment, minimum, maximum);
                let mut counter = Counter::new(&definition);
                for round in 0..300 {
                    let skip = Skip { values: u64::MAX, is_estimate: round % 50 < 49, ..ESTIMATE };
                    let before = i128::from(next(counter, &definition));
                    let advance = advance(counter, &definition, None, reached, skip);
                    counter = advance.counter.unwrap_or(counter);
                    let moved = i128::from(next(counter, &definition)) - before;
                    assert_eq!(moved, i128::from(advance.values) * i128::from(increment));
                }
            }
        }
    }
}
