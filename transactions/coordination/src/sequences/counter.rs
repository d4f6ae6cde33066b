//! The counter of a sequence: its arithmetic and its stored form.

use bytes::Bytes;

use types::{SqlError, SqlResult, sqlstate};

use super::Definition;

/// The stored position of a sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counter {
    /// The next value to reserve or, if `exhausted` is set, the last value that was reserved.
    next: i64,
    exhausted: bool,
    /// `is_called` in PostgreSQL's sense: false until the first value is reserved.
    is_called: bool,
}

impl Counter {
    /// The counter of an unused sequence.
    pub fn new(definition: &Definition) -> Counter {
        Counter::restarted(definition.start)
    }

    pub fn restarted(next: i64) -> Counter {
        Counter { next, exhausted: false, is_called: false }
    }

    /// A counter that continues after `last`. The next value is computed when it is reserved, from
    /// the sequence's increment and limits at that time.
    pub fn after(last: i64) -> Counter {
        Counter { next: last, exhausted: true, is_called: true }
    }

    /// The counter after `setval`.
    pub fn set(
        definition: &Definition,
        name: &str,
        value: i64,
        is_called: bool,
    ) -> SqlResult<Counter> {
        if !(definition.minimum..=definition.maximum).contains(&value) {
            return Err(SqlError::new(
                sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
                format!(
                    "setval: value {value} is out of bounds for sequence \"{name}\" ({}..{})",
                    definition.minimum, definition.maximum
                ),
            ));
        }
        let start = Counter { next: value, exhausted: false, is_called };
        Ok(match is_called {
            false => start,
            true => reserve(start, definition, 1).map_or(start, |(_, _, after)| after),
        })
    }

    /// Adjusts the counter after the increment changes from `before` to `now`. The next value
    /// becomes the last reserved value plus the new increment.
    pub fn with_increment(mut self, before: i64, now: i64) -> Counter {
        if self.is_called && !self.exhausted {
            self.next = self.next.wrapping_sub(before).wrapping_add(now);
        }
        self
    }

    /// The next value to reserve, or the last one that was reserved.
    pub fn position(&self) -> i64 {
        self.next
    }

    /// The sequence's `last_value` and `is_called`, as SQL shows them.
    pub fn shown(&self, definition: &Definition) -> (i64, bool) {
        let (first, last) = match definition.increment > 0 {
            true => (definition.minimum, definition.maximum),
            false => (definition.maximum, definition.minimum),
        };
        match self.is_called {
            true if self.exhausted => (self.next, true),
            // The counter has just wrapped around, so the last value used was the sequence's limit:
            // its maximum, or its minimum if it descends.
            true if definition.cycle && self.next == first => (last, true),
            true => (self.next.wrapping_sub(definition.increment), true),
            false => (self.next, false),
        }
    }
}

pub fn encode(counter: Counter) -> Bytes {
    let mut bytes = vec![1];
    bytes.extend_from_slice(&counter.next.to_be_bytes());
    bytes.push(u8::from(counter.exhausted) | (u8::from(counter.is_called) << 1));
    Bytes::from(bytes)
}

pub fn decode(bytes: &[u8]) -> SqlResult<Counter> {
    let corrupt = || SqlError::new(sqlstate::DATA_CORRUPTED, "a sequence's counter is corrupt");
    if bytes.len() != 10 || bytes[0] != 1 {
        return Err(corrupt());
    }
    let next = i64::from_be_bytes(bytes[1..9].try_into().map_err(|_| corrupt())?);
    Ok(Counter { next, exhausted: bytes[9] & 1 != 0, is_called: bytes[9] & 2 != 0 })
}

pub fn limit_error(definition: &Definition, name: &str) -> SqlError {
    let (word, bound) = if definition.increment > 0 {
        ("maximum", definition.maximum)
    } else {
        ("minimum", definition.minimum)
    };
    SqlError::new(
        sqlstate::SEQUENCE_GENERATOR_LIMIT_EXCEEDED,
        format!("nextval: reached {word} value of sequence \"{name}\" ({bound})"),
    )
}

/// Reserves up to `wanted` values. Returns the first value, the count and the new counter; `None`
/// if the sequence is exhausted.
pub fn reserve(
    counter: Counter,
    definition: &Definition,
    wanted: i64,
) -> Option<(i64, i64, Counter)> {
    let wrapped = if definition.increment > 0 { definition.minimum } else { definition.maximum };
    // Check the next value against the sequence's limits, which may have changed since the counter
    // was stored.
    let step = if counter.exhausted { definition.increment } else { 0 };
    let limits = definition.minimum..=definition.maximum;
    let first = counter.next.checked_add(step).filter(|next| limits.contains(next));
    let is_before_start =
        (counter.next < wrapped) == (definition.increment > 0) && counter.next != wrapped;
    let first = first.or((definition.cycle || is_before_start).then_some(wrapped))?;
    let room = if definition.increment > 0 {
        (i128::from(definition.maximum) - i128::from(first)) / i128::from(definition.increment)
    } else {
        (i128::from(first) - i128::from(definition.minimum)) / -i128::from(definition.increment)
    };
    let count = i64::try_from((room + 1).min(i128::from(wanted))).unwrap_or(wanted);
    let after = i128::from(first) + i128::from(count) * i128::from(definition.increment);
    let outside = after > i128::from(definition.maximum) || after < i128::from(definition.minimum);
    let counter = match (outside, definition.cycle) {
        (false, _) => Counter {
            next: i64::try_from(after).unwrap_or(wrapped),
            exhausted: false,
            is_called: true,
        },
        (true, true) => Counter { next: wrapped, exhausted: false, is_called: true },
        (true, false) => {
            let last = first.wrapping_add((count - 1).wrapping_mul(definition.increment));
            Counter { next: last, exhausted: true, is_called: true }
        }
    };
    Some((first, count, counter))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition(increment: i64, minimum: i64, maximum: i64, cycle: bool) -> Definition {
        Definition {
            type_oid: types::oid::INT8,
            start: minimum,
            increment,
            minimum,
            maximum,
            cache: 1,
            cycle,
            owned_by: None,
            generation: 0,
        }
    }

    #[test]
    fn sequence_reservation_stops_at_the_limit_and_wraps_only_with_cycle() {
        let start = Counter { next: 8, exhausted: false, is_called: true };
        let (first, count, after) =
            reserve(start, &definition(1, 1, 10, false), 32).expect("three left");
        assert_eq!((first, count, after.exhausted), (8, 3, true));
        assert!(reserve(after, &definition(1, 1, 10, false), 32).is_none());
        let (_, _, after) = reserve(start, &definition(1, 1, 10, true), 32).expect("three left");
        assert_eq!((after.next, after.exhausted), (1, false));
        let down = Counter { next: -8, exhausted: false, is_called: true };
        let (first, count, _) = reserve(down, &definition(-3, -10, -1, false), 32).expect("one");
        assert_eq!((first, count), (-8, 1));
    }

    #[test]
    fn sequence_last_value_is_the_limit_after_reserving_all_remaining_values() {
        for cycle in [false, true] {
            for (increment, limit) in [(1, 10), (-1, 1)] {
                let definition = definition(increment, 1, 10, cycle);
                let (_, _, after) = reserve(Counter::restarted(5), &definition, 32).expect("room");
                assert_eq!(after.shown(&definition), (limit, true));
            }
        }
    }

    #[test]
    fn sequence_reservation_does_not_overflow_at_i64_max() {
        let start = Counter { next: i64::MAX, exhausted: false, is_called: true };
        let (first, count, after) =
            reserve(start, &definition(1, 1, i64::MAX, false), 32).expect("one left");
        assert_eq!((first, count, after.exhausted), (i64::MAX, 1, true));
        assert_eq!(decode(&encode(after)).expect("round trip"), after);
    }
}
