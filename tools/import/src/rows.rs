//! Reads a table's rows in COPY's text format, and finds the rows in which two tables differ.
//!
//! The search needs no sort and little memory. A first pass sums the rows by the hash of their key.
//! A second keeps the keys, and a hash of each value, of the rows in some buckets whose sums differ.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use futures::TryStreamExt;
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use crate::database::{Session, Side};
use crate::error::Error;

const BUCKETS: usize = 1 << 16;
/// The second pass keeps about this many values.
const KEPT_VALUES: u64 = 2_000_000;
const SHOWN_ROWS: usize = 5;
const SHOWN_KEY_BYTES: usize = 120;
/// How Quorate writes a line that begins with U+FEFF. PostgreSQL has no backslash there.
const ESCAPED_MARK: &[u8] = "\\\u{feff}".as_bytes();

/// Assembles the lines of a text that arrives in arbitrary pieces.
#[derive(Default)]
pub struct Lines {
    partial: Vec<u8>,
}

impl Lines {
    /// Calls `each` for every line that `piece` ends. A line includes its line feed.
    pub fn add(&mut self, piece: &[u8], each: &mut impl FnMut(&[u8])) {
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            let is_whole = self.partial.is_empty() && part.ends_with(b"\n");
            if !is_whole {
                self.partial.extend_from_slice(part);
            }
            if part.ends_with(b"\n") {
                let line = if is_whole { part } else { &self.partial[..] };
                each(&line[usize::from(line.starts_with(ESCAPED_MARK))..]);
                self.partial.clear();
            }
        }
    }
}

/// Runs a COPY TO, and calls `each` for every line.
pub async fn read(
    session: &Session<'_>,
    copy: &str,
    mut each: impl FnMut(&[u8]),
) -> Result<(), Error> {
    let reading = async {
        let (mut pieces, mut lines) =
            (pin!(session.client().copy_out(copy).await?), Lines::default());
        while let Some(piece) = pieces.try_next().await? {
            lines.add(&piece, &mut each);
        }
        Ok(())
    };
    session.watch(reading).await
}

/// How a table is read.
pub struct Layout {
    /// The COPY statements for the source and the target.
    pub copies: [String; 2],
    pub columns: Vec<String>,
    /// The positions of the key's columns; all positions if there is no key.
    pub key: Vec<usize>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct RowDifference {
    /// Such as `("id") = (7)`.
    key: String,
    /// The database that has more rows with this key.
    extra_on: Option<Side>,
    /// The columns that differ.
    columns: Vec<String>,
}

impl std::fmt::Display for RowDifference {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.extra_on {
            Some(side) => write!(formatter, "row {} is missing on the {}", self.key, side.other()),
            None => write!(formatter, "row {} differs in {}", self.key, self.columns.join(", ")),
        }
    }
}

/// The rows of one database that have the same key.
#[derive(Default)]
struct Kept {
    count: u64,
    shown_key: String,
    /// For each column, the sum of the hashes of its values.
    sums: Vec<u64>,
}

impl Layout {
    /// The values of a line, and its key.
    fn split<'a>(&self, line: &'a [u8]) -> (Vec<&'a [u8]>, Vec<u8>) {
        let values: Vec<&[u8]> = line[..line.len() - 1].split(|byte| *byte == b'\t').collect();
        let key: Vec<&[u8]> =
            self.key.iter().filter_map(|position| values.get(*position).copied()).collect();
        let key = key.join(&b'\t');
        (values, key)
    }

    /// The number of rows in each bucket, and the sum of their hashes.
    async fn buckets(&self, session: &Session<'_>, copy: &str) -> Result<Vec<(u64, u64)>, Error> {
        let mut buckets = vec![(0, 0_u64); BUCKETS];
        let add = |line: &[u8]| {
            let (count, sum) = &mut buckets[bucket(xxh3_64(&self.split(line).1))];
            (*count, *sum) = (*count + 1, sum.wrapping_add(xxh3_64(line)));
        };
        read(session, copy, add).await.map(|()| buckets)
    }

    fn keep(&self, line: &[u8], chosen: &BTreeSet<usize>, kept: &mut BTreeMap<u64, Kept>) {
        let (values, key) = self.split(line);
        let hash = xxh3_64(&key);
        if !chosen.contains(&bucket(hash)) {
            return;
        }
        let row = kept.entry(hash).or_default();
        row.count += 1;
        row.shown_key =
            String::from_utf8_lossy(&key[..key.len().min(SHOWN_KEY_BYTES)]).replace('\t', ", ");
        row.sums.resize(values.len(), 0);
        for (sum, value) in row.sums.iter_mut().zip(values) {
            *sum = sum.wrapping_add(xxh3_64(value));
        }
    }

    fn first_differences(&self, [source, target]: &[BTreeMap<u64, Kept>; 2]) -> Vec<RowDifference> {
        let (none, mut found) = (Kept::default(), BTreeMap::new());
        let names: Vec<&str> =
            self.key.iter().map(|position| self.columns[*position].as_str()).collect();
        for (hash, Kept { shown_key, .. }) in source.iter().chain(target) {
            let [one, other] = [source, target].map(|side| side.get(hash).unwrap_or(&none));
            let extra_on = (one.count != other.count).then_some(if one.count > other.count {
                Side::Source
            } else {
                Side::Target
            });
            let pairs = self.columns.iter().zip(one.sums.iter().zip(&other.sums));
            let differing = pairs.filter(|(_, (one, other))| extra_on.is_none() && one != other);
            let columns: Vec<String> = differing.map(|(name, _)| name.clone()).collect();
            if extra_on.is_some() || !columns.is_empty() {
                let key = format!("({}) = ({shown_key})", names.join(", "));
                // Shorter keys come first, which sorts integers.
                found
                    .insert((shown_key.len(), shown_key), RowDifference { key, extra_on, columns });
            }
            if found.len() > SHOWN_ROWS {
                found.pop_last();
            }
        }
        found.into_values().collect()
    }

    /// Some rows that differ between the snapshots of the sessions on the source and on the target.
    pub async fn differences(
        &self,
        source: &Session<'_>,
        target: &Session<'_>,
    ) -> Result<Vec<RowDifference>, Error> {
        let [source_copy, target_copy] = &self.copies;
        let (one, other) =
            tokio::try_join!(self.buckets(source, source_copy), self.buckets(target, target_copy))?;
        let (mut chosen, mut values) = (BTreeSet::new(), 0);
        for (bucket, (one, other)) in one.iter().zip(&other).enumerate() {
            if one != other && values < KEPT_VALUES {
                chosen.insert(bucket);
                // A row's key and bookkeeping take about as much memory as 24 values.
                values += (one.0 + other.0) * (self.columns.len() as u64 + 24);
            }
        }
        let (mut one, mut other) = Default::default();
        tokio::try_join!(
            read(source, source_copy, |line| self.keep(line, &chosen, &mut one)),
            read(target, target_copy, |line| self.keep(line, &chosen, &mut other)),
        )?;
        Ok(self.first_differences(&[one, other]))
    }
}

fn bucket(hash: u64) -> usize {
    hash as usize % BUCKETS
}
