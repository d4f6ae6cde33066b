//! A shape: one value in each of the independent dimensions of a workload, and the sizes that follow.

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;

use crate::bounds::MIB;
use crate::costs::PAGE_BYTES;

/// Each dimension with its values. A replay that omits a dimension gets its first value.
pub const DIMENSIONS: [(&str, &[&str]); 12] = [
    ("keys", &["sequential", "random", "scattered", "hot"]),
    ("row", &["20", "200", "2000", "30000", "1000000"]),
    ("indexes", &["0", "1", "3", "8"]),
    ("load", &["copy", "insert", "commits"]),
    ("change", &["none", "update", "purge", "queue", "reload"]),
    ("idle", &["none", "cursors", "portals", "own-cursors", "own-portals", "snapshot"]),
    ("crowd", &["none", "sleep", "prepare", "hold"]),
    ("tables", &["few", "many"]),
    ("neighbour", &["quiet", "busy"]),
    ("restart", &["none", "kill"]),
    ("operations", &["none", "all"]),
    ("disk", &["fast", "slow"]),
];

/// The position of one value in each of the [`DIMENSIONS`].
pub type Choices = [usize; DIMENSIONS.len()];

/// The most bytes in a table at size N. At 10 N, a node cannot hold the table in memory.
const TABLE_BYTES: u64 = 32 * MIB;
/// The most rows and index entries at size N, if large statements write them and if small ones do.
const BULK_ENTRIES: u64 = 60_000;
const SMALL_COMMIT_ENTRIES: u64 = 15_000;
/// The size of a small commit.
const COMMIT_BYTES: u64 = 64 << 10;
const COMMIT_ROWS_MAX: u64 = 100;
const GROUP_ROWS_MAX: u64 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Keys {
    Sequential,
    /// UUIDs.
    Random,
    /// Consecutive rows go to the ends of different groups, as the readings of many devices do.
    Scattered,
    /// Sequential keys, of which a few are updated again and again.
    Hot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Load {
    /// One COPY, in the transaction that creates the table.
    Copy,
    /// One INSERT into an existing table.
    Insert,
    Commits,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Change {
    None,
    /// One UPDATE of all rows, and small ones of a tenth.
    Update,
    /// Small DELETEs, until the table is empty.
    Purge,
    /// Small INSERTs and DELETEs in turn, until the table is empty.
    Queue,
    /// TRUNCATE and a smaller load, several times, beside an untouched table.
    Reload,
}

/// What idle transactions hold during the writes. The `Own` kinds read their own uncommitted rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Idle {
    None,
    Cursors,
    Portals,
    OwnCursors,
    OwnPortals,
    Snapshot,
}

/// What the sessions of one careless role do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Crowd {
    None,
    Sleep,
    Prepare,
    Hold,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    pub choices: Choices,
    pub keys: Keys,
    pub row_bytes: u64,
    /// Secondary indexes, each on a column of scattered values.
    pub indexes: u64,
    pub load: Load,
    pub change: Change,
    pub idle: Idle,
    pub crowd: Crowd,
    pub has_many_tables: bool,
    /// Whether another table gets regular bulk updates while space should return.
    pub has_busy_neighbour: bool,
    /// Whether the nodes are killed and restarted after the writes.
    pub is_killed: bool,
    /// Whether a second table goes through online DDL, triggers, a cascade and a standby's catch-up.
    pub has_operations: bool,
    /// Whether each read and each sync of the nodes is delayed.
    pub has_slow_disk: bool,
}

/// The size of one run of a shape.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// N, in percent of the full N.
    pub percent: u64,
    /// 1 for size N, and 10 for size 10 N.
    pub scale: u64,
}

impl Size {
    /// Scales a number that is `full` at the full size N.
    pub fn of(self, full: u64) -> u64 {
        (full * self.percent).div_ceil(100) * self.scale
    }
}

impl Shape {
    pub fn new(choices: Choices) -> Shape {
        fn variant<T: ValueEnum>(name: &str) -> T {
            T::from_str(name, false).expect("each value has a variant")
        }
        let [
            keys,
            row,
            indexes,
            load,
            change,
            idle,
            crowd,
            tables,
            neighbour,
            restart,
            operations,
            disk,
        ] = std::array::from_fn(|at| DIMENSIONS[at].1[choices[at]]);
        Shape {
            choices,
            keys: variant(keys),
            row_bytes: row.parse().expect("a number"),
            indexes: indexes.parse().expect("a number"),
            load: variant(load),
            change: variant(change),
            idle: variant(idle),
            crowd: variant(crowd),
            has_many_tables: tables == "many",
            has_busy_neighbour: neighbour == "busy",
            is_killed: restart == "kill",
            has_operations: operations == "all",
            has_slow_disk: disk == "slow",
        }
    }

    /// The rows of the load at the full size N.
    pub fn rows(&self) -> u64 {
        let has_small_commits =
            self.load == Load::Commits || matches!(self.change, Change::Purge | Change::Queue);
        let entries = if has_small_commits { SMALL_COMMIT_ENTRIES } else { BULK_ENTRIES };
        (TABLE_BYTES / self.row_bytes).min(entries / (1 + self.indexes))
    }

    /// Whether the table at size 10 N is about as large as a node's memory.
    pub fn fills_memory(&self) -> bool {
        self.rows() * self.row_bytes >= TABLE_BYTES / 4 * 3
    }

    /// Whether the table at size 10 N is several times as large as the page cache.
    pub fn exceeds_caches(&self) -> bool {
        self.rows() * self.row_bytes >= TABLE_BYTES / 8
    }

    pub fn pauses_scans(&self) -> bool {
        !matches!(self.idle, Idle::None | Idle::Snapshot)
    }

    pub fn rows_per_commit(&self) -> u64 {
        (COMMIT_BYTES / self.row_bytes).clamp(1, COMMIT_ROWS_MAX)
    }

    /// The rows in one group of scattered keys, which is at most a page.
    pub fn rows_per_group(&self) -> u64 {
        (PAGE_BYTES / self.row_bytes).clamp(1, GROUP_ROWS_MAX)
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values = DIMENSIONS.iter().zip(self.choices);
        let values = values.map(|((name, values), choice)| format!("{name}={}", values[choice]));
        formatter.write_str(&values.collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Shape {
    type Err = String;

    fn from_str(text: &str) -> Result<Shape, String> {
        let mut choices = Choices::default();
        for item in text.split(',') {
            let (name, value) = item.split_once('=').ok_or("expected NAME=VALUE,...")?;
            let dimension = DIMENSIONS.iter().position(|dimension| dimension.0 == name);
            let dimension = dimension.ok_or_else(|| format!("there is no dimension `{name}`"))?;
            let values = DIMENSIONS[dimension].1;
            let choice = values.iter().position(|known| *known == value);
            choices[dimension] =
                choice.ok_or_else(|| format!("`{name}` is one of {}", values.join(", ")))?;
        }
        Ok(Shape::new(choices))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_shape_parses_to_the_same_shape() {
        for choice in 0..6 {
            let shape = Shape::new(DIMENSIONS.map(|(_, values)| choice % values.len()));
            assert_eq!(shape.to_string().parse(), Ok(shape));
        }
        assert!("keys=sorted".parse::<Shape>().is_err() && "colour=red".parse::<Shape>().is_err());
    }
}
