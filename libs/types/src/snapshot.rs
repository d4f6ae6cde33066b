//! The types `pg_snapshot` and `txid_snapshot`, whose text form is `xmin:xmax:running,…`. A value
//! is held as a [`crate::Datum::Text`] in canonical form.

use std::fmt;

use limits::Checked;

use crate::SqlResult;
use crate::io::invalid_syntax;

pub struct Snapshot {
    pub xmin: u64,
    pub xmax: u64,
    /// The ids of the transactions in progress, in ascending order and within `xmin..xmax`.
    pub running: Vec<u64>,
}

impl Snapshot {
    /// Builds a snapshot value. `None` unless `1 <= xmin <= xmax`, and `running` is sorted and lies
    /// within `xmin..xmax`.
    pub fn new(xmin: u64, xmax: u64, mut running: Vec<u64>) -> Option<Snapshot> {
        running.dedup();
        let is_valid = (1..=xmax).contains(&xmin)
            && running.is_sorted()
            && running.iter().all(|id| (xmin..xmax).contains(id));
        is_valid.then_some(Snapshot { xmin, xmax, running })
    }

    pub fn parse(text: &str) -> SqlResult<Snapshot> {
        let number = |digits: &str| digits.trim_ascii_start().parse().ok();
        let read = || {
            let (xmin, rest) = text.split_once(':')?;
            let (xmax, rest) = rest.split_once(':')?;
            Snapshot::new(
                number(xmin)?,
                number(xmax)?,
                rest.split_terminator(',').checked().map(number).collect::<Option<_>>()?,
            )
        };
        read().ok_or_else(|| invalid_syntax("pg_snapshot", text))
    }

    pub fn sees(&self, transaction: u64) -> bool {
        transaction < self.xmax && self.running.binary_search(&transaction).is_err()
    }
}

impl fmt::Display for Snapshot {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let running: Vec<String> = self.running.iter().checked().map(u64::to_string).collect();
        write!(out, "{}:{}:{}", self.xmin, self.xmax, running.join(","))
    }
}
