//! Checks streams of events whose ids are drawn under the stream's lock, and so must follow the
//! order of the commits.
//!
//! The key of a row is its stream, and its value is its id.
//!
//! Checks: K1, Q1, Q2

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use serde::{Deserialize, Serialize};

use super::{History, Violation};

/// The result of reading one stream at `id > after`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Poll {
    pub stream: u64,
    pub after: u64,
    /// In ascending order.
    pub ids: Vec<u64>,
}

pub fn check(history: &History) -> Vec<Violation> {
    let Some(rows) = &history.rows else { return Vec::new() };
    let mut violations = history.wrong_outcomes(rows.iter().map(|row| row.write));
    let mut report = |name, description| violations.push(Violation { name, description });
    // The write of each id, for each stream.
    let mut streams = BTreeMap::<u64, BTreeMap<u64, u64>>::new();
    let mut owners = BTreeMap::new();
    for row in rows {
        streams.entry(row.key).or_default().insert(row.value, row.write);
        if let Some(other) = owners.insert(row.value, row.write) {
            let [one, other] = [row.write, other].map(|id| history.describe(id));
            report("repeated-id", format!("{other} and {one} both got id {}", row.value));
        }
    }
    for Poll { stream, after, ids } in &history.polls {
        let mut stored = streams.entry(*stream).or_default().range((Excluded(*after), Unbounded));
        let mut pairs = ids.iter().map(|id| (id, stored.next()));
        let reader = || format!("a reader of stream {stream} at id > {after} got id");
        match pairs.find(|(id, row)| row.is_none_or(|(stored, _)| stored != *id)) {
            None => {}
            Some((id, Some((missed, write)))) if missed < id => {
                let (reader, who) = (reader(), history.describe(*write));
                report("backward-id", format!("{reader} {id} before {who} committed id {missed}"));
            }
            Some((id, _)) => report("lost-write", format!("{} {id}, which is gone", reader())),
        }
    }
    for (stream, writes) in &streams {
        if let Some(pair) = history.against_real_time(writes.values().copied()) {
            let [lower, higher] = [pair.0, pair.1].map(|id| history.describe(id));
            let text = format!("{lower} began after {higher} had committed, but has a lower id");
            report("backward-id", format!("in stream {stream}, {text}"));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Status::{Committed, Unknown};
    use crate::applications::tests::{concurrent, names, sequential};

    fn polled(after: u64, ids: &[u64]) -> Vec<&'static str> {
        let rows = [[0, 1, 30], [1, 1, 10], [2, 2, 15], [3, 1, 20]];
        let mut history = concurrent(&[Committed, Committed, Committed, Unknown], &rows);
        history.polls.push(Poll { stream: 1, after, ids: ids.to_vec() });
        names(check(&history))
    }

    #[test]
    fn reader_may_lag_but_not_skip_an_event() {
        for (after, ids) in [(0, &[][..]), (0, &[10]), (0, &[10, 20, 30]), (10, &[20])] {
            assert!(polled(after, ids).is_empty(), "{ids:?}");
        }
        assert_eq!(polled(0, &[10, 30]), ["backward-id"]);
        assert_eq!(polled(10, &[30]), ["backward-id"]);
        assert_eq!(polled(0, &[10, 15]), ["lost-write"]);
        assert_eq!(polled(30, &[40]), ["lost-write"]);
    }

    #[test]
    fn later_write_must_have_a_higher_id_in_its_stream() {
        let found = |first, rows: &[[u64; 3]]| {
            names(check(&sequential(concurrent(&[first, Committed], rows))))
        };
        assert!(found(Committed, &[[0, 1, 10], [1, 1, 20]]).is_empty());
        assert!(found(Committed, &[[0, 1, 20], [1, 2, 10]]).is_empty());
        assert!(found(Unknown, &[[0, 1, 20], [1, 1, 10]]).is_empty(), "T0 may have run late");
        assert_eq!(found(Committed, &[[0, 1, 20], [1, 1, 10]]), ["backward-id"]);
        assert_eq!(found(Committed, &[[0, 1, 10], [1, 2, 10]]), ["repeated-id"]);
    }
}
