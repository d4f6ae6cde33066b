//! Which rows a storage replica keeps.
//!
//! Each stripe of keys ([`crate::key::ShardMap`]) falls into one of [`SLOTS`] slots by its hash, and a *share* is a range of
//! slots. Operators name shares as fractions whose parts nest, so a share is split by copying from it:
//!
//! ```text
//!  slots  0 ────────────────────────────── 256
//!         │       1/2       │       2/2       │
//!         │  1/4   │  2/4   │  3/4   │  4/4   │
//! ```
//!
//! The system's own tables are in every share, also in the empty one.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::key::{FIRST_USER_TABLE, stripe_hash, table_of};

/// Into so many parts rows can be divided at most.
pub const SLOTS: u16 = 256;

/// The slots from `start` to before `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub start: u16,
    pub end: u16,
}

impl Default for Share {
    fn default() -> Share {
        Share::ALL
    }
}

impl Share {
    pub const ALL: Share = Share { start: 0, end: SLOTS };
    pub const NONE: Share = Share { start: 0, end: 0 };

    /// The least share that has the key: one slot, or none for the system's own.
    pub fn of(key: &[u8]) -> Share {
        match table_of(key).filter(|table| table.0 >= FIRST_USER_TABLE) {
            Some(table) => {
                let slot = u16::from(stripe_hash(table, key).to_be_bytes()[0]);
                Share { start: slot, end: slot + 1 }
            }
            None => Share::NONE,
        }
    }

    pub fn is_empty(self) -> bool {
        self.start >= self.end
    }

    pub fn has(self, key: &[u8]) -> bool {
        self == Share::ALL || self.includes(Share::of(key))
    }

    pub fn includes(self, other: Share) -> bool {
        other.is_empty() || self.start <= other.start && other.end <= self.end
    }

    /// Divides this share among holders, of which the earlier ones are wanted more; `None` if nobody has some slot.
    pub fn divide<T: Copy>(self, holders: &[(T, Share)]) -> Option<Vec<(T, Share)>> {
        let mut parts = Vec::new();
        let mut start = self.start;
        while start < self.end {
            let first = Share { start, end: start + 1 };
            let place = holders.iter().position(|(_, share)| share.includes(first))?;
            let (holder, share) = holders[place];
            let better = holders[..place].iter().map(|(_, share)| share.start);
            let end = better.filter(|next| *next > start).fold(share.end.min(self.end), u16::min);
            parts.push((holder, Share { start, end }));
            start = end;
        }
        Some(parts)
    }
}

impl fmt::Display for Share {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.end.saturating_sub(self.start) {
            0 => formatter.write_str("none"),
            SLOTS => formatter.write_str("all"),
            slots => write!(formatter, "{}/{}", self.start / slots + 1, SLOTS / slots),
        }
    }
}

impl FromStr for Share {
    type Err = String;

    /// `3/4` is the third of four parts.
    fn from_str(text: &str) -> Result<Share, String> {
        let numbers = text.split_once('/').map(|(part, of)| (part.parse(), of.parse::<u16>()));
        match numbers {
            Some((Ok(part), Ok(of))) if SLOTS.is_multiple_of(of) && (1..=of).contains(&part) => {
                Ok(Share { start: (part - 1) * (SLOTS / of), end: part * (SLOTS / of) })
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

    fn share(text: &str) -> Share {
        text.parse().expect("a share")
    }

    #[test]
    fn fractions_nest_and_others_are_refused() {
        assert_eq!((share("1/1"), share("3/4").to_string()), (Share::ALL, "3/4".to_owned()));
        assert!(share("2/2").includes(share("3/4")) && !share("1/2").includes(share("3/4")));
        for wrong in ["0/2", "3/2", "1/3", "1/0", "1/512", "half"] {
            assert!(wrong.parse::<Share>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn stripes_spread_evenly_and_the_systems_rows_are_everywhere() {
        let key = |stripe: u64| {
            [&prefix(TableId(2_000), 1)[..], &[1], &(stripe << 12).to_be_bytes()].concat()
        };
        let quarters = ["1/4", "2/4", "3/4", "4/4"].map(share);
        let counts = quarters.map(|part| (0..4_000).filter(|one| part.has(&key(*one))).count());
        assert_eq!(counts.iter().sum::<usize>(), 4_000);
        assert!(counts.iter().all(|count| (900..1_100).contains(count)), "{counts:?}");
        assert!(Share::NONE.has(&prefix(NODE_TABLE, 1)) && !Share::NONE.has(&key(0)));
    }

    #[test]
    fn each_slot_goes_to_the_first_who_has_it() {
        let holders = [('a', share("2/4")), ('b', share("1/2")), ('c', Share::ALL)];
        let divided = vec![('b', share("1/4")), ('a', share("2/4")), ('c', share("2/2"))];
        assert_eq!(Share::ALL.divide(&holders), Some(divided));
        assert_eq!(Share::ALL.divide(&holders[..2]), None);
    }
}
