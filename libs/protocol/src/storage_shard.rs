//! Storage shards: the rows that a storage replica holds.
//!
//! Each block of adjacent keys (a *stripe*, see [`crate::key::ShardMap`]) is hashed to one of
//! [`SLOTS`] slots, and a storage shard is a range of slots. Operators name storage shards as
//! nested fractions, so a shard can be split by copying each part from a replica of that shard:
//!
//! ```text
//!   slots  0 ────────────────────────────── 256
//!          │       1/2       │       2/2       │
//!          │  1/4   │  2/4   │  3/4   │  4/4   │
//! ```
//!
//! System tables are in every storage shard, even one that has no slots.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::slots::slot_of;

/// The number of hash slots into which rows are divided among storage nodes. Rows cannot be split
/// into more parts than this.
pub const SLOTS: u16 = 256;

/// The rows that a storage node holds: those in the hash slots `start..end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageShard {
    pub start: u16,
    pub end: u16,
}

impl Default for StorageShard {
    fn default() -> StorageShard {
        StorageShard::ALL
    }
}

impl StorageShard {
    pub const ALL: StorageShard = StorageShard { start: 0, end: SLOTS };
    pub const NONE: StorageShard = StorageShard { start: 0, end: 0 };

    /// The hash slots that a storage node must have in order to hold `key`. For a user table, this
    /// is the one slot that the key hashes to. For a system table it is empty, because every
    /// storage node holds those tables.
    pub fn of(key: &[u8]) -> StorageShard {
        let single = |slot| StorageShard { start: slot, end: slot + 1 };
        slot_of(key).map(u16::from).map_or(StorageShard::NONE, single)
    }

    pub fn is_empty(self) -> bool {
        self.start >= self.end
    }

    pub fn has(self, key: &[u8]) -> bool {
        self == StorageShard::ALL || self.includes(StorageShard::of(key))
    }

    pub fn includes(self, other: StorageShard) -> bool {
        other.is_empty() || self.start <= other.start && other.end <= self.end
    }
}

impl fmt::Display for StorageShard {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.end.saturating_sub(self.start) {
            0 => formatter.write_str("none"),
            SLOTS => formatter.write_str("all"),
            slots => write!(formatter, "{}/{}", self.start / slots + 1, SLOTS / slots),
        }
    }
}

impl FromStr for StorageShard {
    type Err = String;

    /// Parses `part/total`. For example, `3/4` is the third of four equal ranges of hash slots.
    fn from_str(text: &str) -> Result<StorageShard, String> {
        let numbers = text.split_once('/').map(|(part, of)| (part.parse(), of.parse::<u16>()));
        match numbers {
            Some((Ok(part), Ok(of))) if SLOTS.is_multiple_of(of) && (1..=of).contains(&part) => {
                Ok(StorageShard { start: (part - 1) * (SLOTS / of), end: part * (SLOTS / of) })
            }
            _ => {
                Err(format!("expected K/N, the K-th of N parts, with N one of 1, 2, 4, … {SLOTS}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TableId;
    use crate::key::{NODE_TABLE, prefix};

    fn shard(text: &str) -> StorageShard {
        text.parse().expect("a storage shard")
    }

    #[test]
    fn storage_shard_fraction_parses_only_with_power_of_two_denominator() {
        assert_eq!((shard("1/1"), shard("3/4").to_string()), (StorageShard::ALL, "3/4".to_owned()));
        assert!(shard("2/2").includes(shard("3/4")) && !shard("1/2").includes(shard("3/4")));
        for wrong in ["0/2", "3/2", "1/3", "1/0", "1/512", "half"] {
            assert!(wrong.parse::<StorageShard>().is_err(), "{wrong}");
        }
    }

    /// System rows, in contrast, belong to every storage shard.
    #[test]
    fn user_rows_spread_evenly_over_storage_shards() {
        let key = |stripe: u64| {
            [&prefix(TableId(2_000), 1)[..], &[1], &(stripe << 12).to_be_bytes()].concat()
        };
        let quarters = ["1/4", "2/4", "3/4", "4/4"].map(shard);
        let counts = quarters.map(|part| (0..4_000).filter(|one| part.has(&key(*one))).count());
        assert_eq!(counts.iter().sum::<usize>(), 4_000);
        assert!(counts.iter().all(|count| (900..1_100).contains(count)), "{counts:?}");
        assert!(StorageShard::NONE.has(&prefix(NODE_TABLE, 1)) && !StorageShard::NONE.has(&key(0)));
    }
}
