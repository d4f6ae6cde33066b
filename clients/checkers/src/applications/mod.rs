//! Checks the rules that applications build on locks, sequences and notifications.
//!
//! These workloads share one kind of history. Each write has an id, which is its index, and stores
//! that id in its rows. So the rows at the end of a run tell which writes took effect, even if
//! their clients never learned it.
//!
//! | module | rule |
//! | --- | --- |
//! | [`numbers`] | each write takes the next number of its key, so no number is taken twice |
//! | [`queue`] | each job is done at most once, and waits until then |
//! | [`stream`] | ids follow the order of the commits, so a reader at `id > last` misses none |
//! | [`notifications`] | a commit is visible after LISTEN, or is notified once and in order |
//!
//! Without the final rows, no checker finds anything.

pub mod notifications;
pub mod numbers;
pub mod queue;
pub mod stream;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::Status;

/// What the clients of one workload saw.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// In order of invocation.
    pub writes: Vec<Write>,
    pub polls: Vec<stream::Poll>,
    pub listeners: Vec<notifications::Listener>,
    /// The final rows. `None` until they have been read.
    pub rows: Option<Vec<Row>>,
    /// How often a client closed its connection while it waited for the server.
    pub disconnects: u64,
}

/// A transaction that writes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Write {
    /// Names the SQL that it used, such as `FOR UPDATE in a trigger`.
    pub form: String,
    /// How many rows it leaves if it commits.
    pub rows: usize,
    pub status: Status,
    /// `invoked` and `completed` are positions in a single order of all clients' events.
    pub invoked: u64,
    pub completed: u64,
}

/// A final row. Each checker says what its key and its value are.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Row {
    pub write: u64,
    pub key: u64,
    pub value: u64,
}

/// One case of a broken rule.
#[derive(Clone, Debug)]
pub struct Violation {
    pub name: &'static str,
    pub description: String,
}

impl History {
    fn write(&self, id: u64) -> Option<&Write> {
        self.writes.get(usize::try_from(id).ok()?)
    }

    /// Names a write in a message.
    fn describe(&self, id: u64) -> String {
        self.write(id).map_or_else(|| format!("T{id}"), |write| format!("T{id} ({})", write.form))
    }

    /// The number of writes that committed rows, and ran at the same time as another write.
    pub fn concurrent_commits(&self) -> u64 {
        let (mut count, mut busy_until) = (0, 0);
        for (index, write) in self.writes.iter().enumerate() {
            let next = self.writes.get(index + 1);
            let overlaps =
                write.invoked < busy_until || next.is_some_and(|one| one.invoked < write.completed);
            count += u64::from(overlaps && write.rows > 0 && write.status == Status::Committed);
            busy_until = busy_until.max(write.completed);
        }
        count
    }

    /// Compares the outcomes with `stored`, which has the write of each final row.
    fn wrong_outcomes(&self, stored: impl Iterator<Item = u64>) -> Vec<Violation> {
        let mut counts = BTreeMap::<u64, usize>::new();
        stored.for_each(|id| *counts.entry(id).or_default() += 1);
        let mut violations = Vec::new();
        for (id, write) in (0..).zip(&self.writes) {
            let found = counts.remove(&id).unwrap_or(0);
            let (name, outcome) = match write.status {
                Status::Failed | Status::Unknown if found == 0 => continue,
                Status::Committed | Status::Unknown if found == write.rows => continue,
                Status::Failed => ("aborted-write", "failed"),
                Status::Committed if found < write.rows => ("lost-write", "was acknowledged"),
                Status::Committed | Status::Unknown => ("impossible-result", "took effect"),
            };
            let (who, rows) = (self.describe(id), write.rows);
            let description = format!("{who} {outcome}, but {found} of its {rows} rows are stored");
            violations.push(Violation { name, description });
        }
        violations.extend(counts.keys().map(|id| Violation {
            name: "impossible-result",
            description: format!("T{id} has a row, but was never sent"),
        }));
        violations
    }

    /// Finds two writes in `order`, of which the second was acknowledged before the first was sent.
    fn against_real_time(&self, order: impl Iterator<Item = u64>) -> Option<(u64, u64)> {
        let mut sent_last = None;
        for (id, write) in order.filter_map(|id| Some((id, self.write(id)?))) {
            if let Some((invoked, first)) = sent_last
                && write.status == Status::Committed
                && write.completed < invoked
            {
                return Some((first, id));
            }
            sent_last = sent_last.max(Some((write.invoked, id)));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A history of writes with one row each, which all overlap.
    pub fn concurrent(statuses: &[Status], rows: &[[u64; 3]]) -> History {
        let write = |(invoked, status): (u64, &Status)| {
            let (form, completed) = ("a form".to_owned(), 100 + invoked);
            Write { form, rows: 1, status: *status, invoked, completed }
        };
        let rows = rows.iter().map(|&[write, key, value]| Row { write, key, value }).collect();
        let writes = (0..).zip(statuses).map(write).collect();
        History { writes, rows: Some(rows), ..History::default() }
    }

    /// Makes each write end before the next one begins.
    pub fn sequential(mut history: History) -> History {
        for (write, index) in history.writes.iter_mut().zip(0..) {
            (write.invoked, write.completed) = (2 * index, 2 * index + 1);
        }
        history
    }

    pub fn names(violations: Vec<Violation>) -> Vec<&'static str> {
        violations.iter().map(|violation| violation.name).collect()
    }

    #[test]
    fn stored_rows_must_match_the_outcomes() {
        let mut history = concurrent(&[Status::Committed, Status::Failed, Status::Unknown], &[]);
        history.writes[2].rows = 2;
        let check = |stored: &[u64]| names(history.wrong_outcomes(stored.iter().copied()));
        assert!(check(&[0]).is_empty() && check(&[0, 2, 2]).is_empty());
        assert_eq!(check(&[]), ["lost-write"]);
        assert_eq!(check(&[0, 1]), ["aborted-write"]);
        for stored in [[0, 0], [0, 2], [0, u64::MAX]] {
            assert_eq!(check(&stored), ["impossible-result"], "{stored:?}");
        }
    }

    #[test]
    fn only_commits_beside_another_write_count_as_concurrent() {
        let history = concurrent(&[Status::Committed, Status::Failed, Status::Committed], &[]);
        assert_eq!(history.concurrent_commits(), 2);
        assert_eq!(sequential(history).concurrent_commits(), 0);
    }
}
