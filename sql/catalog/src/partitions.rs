//! Partitioned tables: their descriptors, row routing and pruning.
//!
//! A partitioned table has no rows. Each partition is a table whose *bound* limits the partition
//! key of its rows. A partition may be partitioned again.
//!
//! ```text
//! t PARTITION BY RANGE (day)           partitioning: range, [day]      partitions: [p1, p2]
//! ├─ p1 FROM ('2026-01-01') TO (…)     partition: of t, with its bound
//! └─ p2 DEFAULT
//! ```

use std::borrow::Cow;
use std::cmp::Ordering;

use functions::collations::KeyFormat;
use serde::{Deserialize, Serialize};
use types::{Datum, Oid, SqlError, SqlResult, compare, sqlstate};

use crate::descriptor::{IndexColumn, Relation};

/// `PARTITION BY …`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partitioning {
    pub strategy: Strategy,
    /// The columns or expressions of the partition key, with their collations and operator classes.
    /// A key has no direction, so `descending` holds the mark of [`Partitioning::ignore_padding`].
    pub keys: Vec<IndexColumn>,
}

impl Partitioning {
    /// Marks a `char(n)` key of a new table to be hashed without its padding, as in PostgreSQL. A
    /// table without the mark places its rows with the padding.
    pub fn ignore_padding(key: &mut IndexColumn) {
        key.descending = true;
    }

    fn unpadded_keys(&self) -> Vec<usize> {
        (0..self.keys.len()).filter(|position| self.keys[*position].descending).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Strategy {
    List,
    Range,
    Hash,
}

impl Strategy {
    pub fn word(self) -> &'static str {
        match self {
            Strategy::List => "LIST",
            Strategy::Range => "RANGE",
            Strategy::Hash => "HASH",
        }
    }
}

/// A partition's link to its parent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    pub parent: Oid,
    pub bound: StoredBound,
    /// The partition's indexes, each with the parent's index that it is attached to.
    pub indexes: Vec<(Oid, Oid)>,
    /// The constraints and triggers that were cloned from the parent, as pairs of the clone and the
    /// original.
    pub inherited: Vec<(Oid, Oid)>,
}

/// `FOR VALUES …`. Values are encoded by `encoding::spill`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredBound {
    Default,
    List(Vec<Vec<u8>>),
    Range { from: Vec<StoredEnd>, to: Vec<StoredEnd> },
    Hash { modulus: u32, remainder: u32 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredEnd {
    Minimum,
    Value(Vec<u8>),
    Maximum,
}

/// One end of a range, for one column of the key.
#[derive(Clone, Debug)]
pub enum End {
    Minimum,
    Value(Datum),
    Maximum,
}

/// A decoded [`StoredBound`].
#[derive(Clone, Debug)]
pub enum Bound {
    Default,
    List(Vec<Datum>),
    /// `from` is inclusive and `to` is exclusive.
    Range {
        from: Vec<End>,
        to: Vec<End>,
    },
    Hash {
        modulus: u32,
        remainder: u32,
    },
}

fn encode(value: &Datum) -> Vec<u8> {
    let mut bytes = Vec::new();
    encoding::write_datum(value, &mut bytes);
    bytes
}

fn decode(mut bytes: &[u8]) -> SqlResult<Datum> {
    encoding::read_datum(&mut bytes)
        .map_err(|_| SqlError::new(sqlstate::DATA_CORRUPTED, "could not read a partition bound"))
}

impl Bound {
    pub fn is_default(&self) -> bool {
        matches!(self, Bound::Default)
    }

    pub fn stored(&self) -> StoredBound {
        let ends = |ends: &[End]| {
            let stored = ends.iter().map(|end| match end {
                End::Minimum => StoredEnd::Minimum,
                End::Value(value) => StoredEnd::Value(encode(value)),
                End::Maximum => StoredEnd::Maximum,
            });
            stored.collect()
        };
        match self {
            Bound::Default => StoredBound::Default,
            Bound::List(values) => StoredBound::List(values.iter().map(encode).collect()),
            Bound::Range { from, to } => StoredBound::Range { from: ends(from), to: ends(to) },
            Bound::Hash { modulus, remainder } => {
                StoredBound::Hash { modulus: *modulus, remainder: *remainder }
            }
        }
    }

    pub fn read(stored: &StoredBound) -> SqlResult<Bound> {
        let ends = |ends: &[StoredEnd]| {
            let read = ends.iter().map(|end| {
                Ok(match end {
                    StoredEnd::Minimum => End::Minimum,
                    StoredEnd::Value(bytes) => End::Value(decode(bytes)?),
                    StoredEnd::Maximum => End::Maximum,
                })
            });
            read.collect::<SqlResult<Vec<End>>>()
        };
        Ok(match stored {
            StoredBound::Default => Bound::Default,
            StoredBound::List(values) => {
                Bound::List(values.iter().map(|bytes| decode(bytes)).collect::<SqlResult<_>>()?)
            }
            StoredBound::Range { from, to } => Bound::Range { from: ends(from)?, to: ends(to)? },
            StoredBound::Hash { modulus, remainder } => {
                Bound::Hash { modulus: *modulus, remainder: *remainder }
            }
        })
    }

    /// Whether the bound contains this key. False for the default partition, whose rows depend on
    /// the other bounds.
    fn holds(&self, key: &[Datum], hash: Option<u64>) -> bool {
        match self {
            Bound::Default => false,
            Bound::List(values) => {
                let key = &key[0];
                values.iter().any(|value| same(value, key))
            }
            Bound::Range { from, to } => {
                !key.iter().any(Datum::is_null)
                    && place(from, key) != Ordering::Greater
                    && place(to, key) == Ordering::Greater
            }
            Bound::Hash { modulus, remainder } => {
                hash.is_some_and(|hash| hash % u64::from(*modulus) == u64::from(*remainder))
            }
        }
    }
}

/// A `char(n)` value, or an array of them, without trailing blanks.
fn without_padding(value: &Datum) -> Datum {
    if let Datum::Text(text) = value {
        return Datum::text(text.trim_end_matches(' '));
    }
    let Datum::Array(array) = value else { return value.clone() };
    let mut array = types::Array::clone(array);
    array.elements = array.elements.iter().map(without_padding).collect();
    Datum::Array(array.into())
}

fn same(left: &Datum, right: &Datum) -> bool {
    match (left.is_null(), right.is_null()) {
        (true, true) => true,
        (false, false) => compare::equal(left, right),
        _ => false,
    }
}

/// Like [`place`], but compares a partition's upper bound with a prefix of the partition key. If
/// the prefix equals the bound's leading columns, a MINVALUE or MAXVALUE in the bound's next column
/// decides the order.
fn place_above(ends: &[End], key: &[Datum]) -> Ordering {
    place(ends, key).then_with(|| match ends.get(key.len()) {
        Some(End::Minimum) => Ordering::Less,
        Some(End::Maximum) => Ordering::Greater,
        _ => Ordering::Equal,
    })
}

/// Compares a range partition's bound `ends` with a partition key or a prefix of one. Columns after
/// the first MINVALUE or MAXVALUE are ignored.
fn place(ends: &[End], key: &[Datum]) -> Ordering {
    for (end, value) in ends.iter().zip(key) {
        let order = match end {
            End::Minimum => Ordering::Less,
            End::Maximum => Ordering::Greater,
            End::Value(end) => compare::compare(end, value),
        };
        if order != Ordering::Equal {
            return order;
        }
    }
    Ordering::Equal
}

/// Compares two bounds (FROM or TO) of range partitions, column by column.
pub fn compare_ends(left: &[End], right: &[End]) -> Ordering {
    for (left, right) in left.iter().zip(right) {
        let order = match (left, right) {
            (End::Minimum, End::Minimum) | (End::Maximum, End::Maximum) => return Ordering::Equal,
            (End::Minimum, _) | (_, End::Maximum) => Ordering::Less,
            (End::Maximum, _) | (_, End::Minimum) => Ordering::Greater,
            (End::Value(left), End::Value(right)) => compare::compare(left, right),
        };
        if order != Ordering::Equal {
            return order;
        }
    }
    Ordering::Equal
}

/// The operator of a [`Restriction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    Less,
    LessOrEqual,
    Equal,
    GreaterOrEqual,
    Greater,
    IsNull,
    IsNotNull,
}

/// A condition on one key column. With several values (`= ANY`), it holds if it holds for any of
/// them.
#[derive(Clone, Debug)]
pub struct Restriction {
    /// The position of the restricted column in the partition key.
    pub column: usize,
    pub comparison: Comparison,
    /// Results of [`Members::keyed`].
    pub values: Vec<Datum>,
}

/// The partitions of one table with their bounds.
#[derive(Clone, Debug)]
pub struct Members {
    pub strategy: Strategy,
    /// The number of key columns.
    width: usize,
    /// The positions of the key columns that are hashed without their padding.
    unpadded: Vec<usize>,
    /// For each key column, the format of the sort keys that take the place of its values. The
    /// bounds in `members` hold these sort keys.
    formats: Vec<Option<KeyFormat>>,
    members: Vec<(Oid, Bound)>,
}

impl Members {
    /// Decodes and sorts the bounds of a table's `partitions`, which may be given in any order.
    pub fn of<'r>(
        partitioning: &Partitioning,
        partitions: impl IntoIterator<Item = &'r Relation>,
    ) -> SqlResult<Members> {
        let mut all = Members {
            strategy: partitioning.strategy,
            width: partitioning.keys.len(),
            unpadded: partitioning.unpadded_keys(),
            formats: partitioning.keys.iter().map(|key| key.sort_key.clone()).collect(),
            members: Vec::new(),
        };
        for relation in partitions {
            if let Some(partition) = &relation.partition {
                let bound = all.keyed_bound(Bound::read(&partition.bound)?)?;
                all.members.push((relation.oid, bound));
            }
        }
        all.members.sort_by(|(_, left), (_, right)| order_of_bounds(left, right));
        Ok(all)
    }

    /// The format of a key column's sort keys; `None` if its values are compared directly.
    pub fn format(&self, column: usize) -> Option<&KeyFormat> {
        self.formats.get(column)?.as_ref()
    }

    /// Converts a value of a key column to the form in which it is compared with bounds.
    pub fn keyed(&self, column: usize, value: Datum) -> SqlResult<Datum> {
        match self.format(column) {
            Some(format) => format.keyed(&value),
            None => Ok(value),
        }
    }

    /// Applies [`Members::keyed`] to the values of a bound.
    pub fn keyed_bound(&self, mut bound: Bound) -> SqlResult<Bound> {
        match &mut bound {
            Bound::List(values) => {
                for value in values {
                    *value = self.keyed(0, std::mem::take(value))?;
                }
            }
            Bound::Range { from, to } => {
                for (column, end) in from.iter_mut().enumerate().chain(to.iter_mut().enumerate()) {
                    if let End::Value(value) = end {
                        *value = self.keyed(column, std::mem::take(value))?;
                    }
                }
            }
            Bound::Default | Bound::Hash { .. } => {}
        }
        Ok(bound)
    }

    fn keyed_row<'k>(&self, key: &'k [Datum]) -> SqlResult<Cow<'k, [Datum]>> {
        if self.formats.iter().all(Option::is_none) {
            return Ok(Cow::Borrowed(key));
        }
        let keyed = key.iter().enumerate().map(|(at, value)| self.keyed(at, value.clone()));
        keyed.collect::<SqlResult<Vec<Datum>>>().map(Cow::Owned)
    }

    pub fn iter(&self) -> impl Iterator<Item = &(Oid, Bound)> {
        self.members.iter()
    }

    pub fn default_partition(&self) -> Option<Oid> {
        let default = self.members.iter().find(|(_, bound)| bound.is_default());
        default.map(|(oid, _)| *oid)
    }

    fn hash(&self, key: &[Datum]) -> SqlResult<Option<u64>> {
        match self.strategy {
            Strategy::Hash if self.unpadded.is_empty() => functions::partition_hash(key).map(Some),
            Strategy::Hash => {
                let hashed = |(position, value)| match self.unpadded.contains(&position) {
                    true => without_padding(value),
                    false => Datum::clone(value),
                };
                let key: Vec<Datum> = key.iter().enumerate().map(hashed).collect();
                functions::partition_hash(&key).map(Some)
            }
            Strategy::List | Strategy::Range => Ok(None),
        }
    }

    /// The partition that a row with this key belongs to.
    pub fn find(&self, key: &[Datum]) -> SqlResult<Option<Oid>> {
        let key = &*self.keyed_row(key)?;
        let hash = self.hash(key)?;
        let found = match self.strategy {
            // Use binary search: the partitions are sorted by their bounds, with the default
            // partition last.
            Strategy::Range => {
                let above = self.members.partition_point(|(_, bound)| {
                    matches!(bound, Bound::Range { from, .. } if place(from, key) != Ordering::Greater)
                });
                above.checked_sub(1).and_then(|last| self.members.get(last))
            }
            _ => self.members.iter().find(|(_, bound)| bound.holds(key, hash)),
        };
        let found = found.filter(|(_, bound)| bound.holds(key, hash));
        Ok(found.map(|(oid, _)| *oid).or_else(|| self.default_partition()))
    }

    /// As [`Members::find`] for a list or range partitioning, but ignores the trailing blanks of the
    /// key columns that `is_padded` accepts.
    pub fn find_unpadded(
        &self,
        key: &[Datum],
        is_padded: impl Fn(usize) -> bool,
    ) -> SqlResult<Option<Oid>> {
        let trim = |column: usize, value: &mut Datum| {
            if is_padded(column) {
                *value = without_padding(value);
            }
        };
        let mut key = self.keyed_row(key)?.into_owned();
        key.iter_mut().enumerate().for_each(|(column, value)| trim(column, value));
        let found = self.members.iter().find(|(_, bound)| {
            let mut bound = bound.clone();
            match &mut bound {
                Bound::List(values) => values.iter_mut().for_each(|value| trim(0, value)),
                Bound::Range { from, to } => {
                    for (at, end) in from.iter_mut().enumerate().chain(to.iter_mut().enumerate()) {
                        if let End::Value(value) = end {
                            trim(at, value);
                        }
                    }
                }
                Bound::Default | Bound::Hash { .. } => {}
            }
            bound.holds(&key, None)
        });
        Ok(found.map(|(oid, _)| *oid).or_else(|| self.default_partition()))
    }

    /// Whether a row with this key belongs to the partition.
    pub fn is_in(&self, partition: Oid, key: &[Datum]) -> SqlResult<bool> {
        let key = &*self.keyed_row(key)?;
        match self.members.iter().find(|(oid, _)| *oid == partition) {
            Some((_, Bound::Default)) => Ok(self.find(key)? == Some(partition)),
            Some((_, bound)) => Ok(bound.holds(key, self.hash(key)?)),
            None => Ok(false),
        }
    }

    /// Returns a partition whose bound overlaps `bound`, ignoring the partition `but`. `bound` is a
    /// result of [`Members::keyed_bound`].
    pub fn overlapping(&self, bound: &Bound, but: Option<Oid>) -> Option<Oid> {
        let overlaps = |other: &Bound| match (bound, other) {
            (Bound::Default, Bound::Default) => true,
            (Bound::List(left), Bound::List(right)) => {
                left.iter().any(|value| right.iter().any(|other| same(value, other)))
            }
            (Bound::Range { from, to }, Bound::Range { from: start, to: end }) => {
                compare_ends(from, end) == Ordering::Less
                    && compare_ends(start, to) == Ordering::Less
            }
            (
                Bound::Hash { modulus, remainder },
                Bound::Hash { modulus: other, remainder: of_other },
            ) => {
                let common = greatest_common_divisor(*modulus, *other);
                remainder % common == of_other % common
            }
            _ => false,
        };
        let mut others = self.members.iter().filter(|(oid, _)| Some(*oid) != but);
        others.find(|(_, other)| overlaps(other)).map(|(oid, _)| *oid)
    }

    /// Whether the partition at index `member` of [`Members::iter`] may have rows that satisfy all
    /// `restrictions`.
    pub fn may_match(&self, member: usize, restrictions: &[Restriction]) -> SqlResult<bool> {
        let Some((_, bound)) = self.members.get(member) else { return Ok(true) };
        Ok(match bound {
            Bound::Default => self.default_may_match(restrictions)?,
            Bound::List(values) => values
                .iter()
                .any(|value| restrictions.iter().all(|restriction| allows(restriction, value))),
            Bound::Range { from, to } => may_overlap(from, to, restrictions),
            Bound::Hash { .. } => match self.known_hash(restrictions)? {
                Some(hash) => bound.holds(&[], Some(hash)),
                None => true,
            },
        })
    }

    /// Whether the default partition may hold rows that satisfy `restrictions`. It holds none if
    /// they limit the key to a set of values that all belong to other partitions.
    fn default_may_match(&self, restrictions: &[Restriction]) -> SqlResult<bool> {
        const NULL: &[Datum] = &[Datum::Null];
        let choices: Option<Vec<&[Datum]>> = (0..self.width)
            .map(|column| {
                let mut of_column = restrictions.iter().filter(|one| one.column == column);
                of_column.find_map(|restriction| match restriction.comparison {
                    Comparison::Equal => Some(restriction.values.as_slice()),
                    Comparison::IsNull => Some(NULL),
                    _ => None,
                })
            })
            .collect();
        let Some(choices) = choices else { return Ok(true) };
        // Assume a match if the key has several columns and one of them has several values.
        // Checking every combination would cost too much.
        if choices.len() > 1 && choices.iter().any(|values| values.len() > 1) {
            return Ok(true);
        }
        let default = self.default_partition();
        if let [values] = choices[..] {
            for value in values {
                if self.find(std::slice::from_ref(value))? == default {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        let key: Vec<Datum> = choices.iter().filter_map(|values| values.first()).cloned().collect();
        Ok(key.len() == self.width && self.find(&key)? == default)
    }

    /// The hash of the partition key, if the query's restrictions fix every key column to a single
    /// value.
    fn known_hash(&self, restrictions: &[Restriction]) -> SqlResult<Option<u64>> {
        let mut key = Vec::with_capacity(self.width);
        for column in 0..self.width {
            let value =
                restrictions.iter().filter(|one| one.column == column).find_map(|one| {
                    match (one.comparison, one.values.as_slice()) {
                        (Comparison::Equal, [only]) => Some(only.clone()),
                        (Comparison::IsNull, _) => Some(Datum::Null),
                        _ => None,
                    }
                });
            match value {
                Some(value) => key.push(value),
                None => return Ok(None),
            }
        }
        self.hash(&key)
    }
}

/// Partitions are read and shown in the order of their bounds, the default one last.
fn order_of_bounds(left: &Bound, right: &Bound) -> Ordering {
    let least = |values: &[Datum]| {
        let known = values.iter().filter(|value| !value.is_null());
        known.min_by(|left, right| compare::compare(left, right)).cloned()
    };
    match (left, right) {
        (Bound::List(left), Bound::List(right)) => match (least(left), least(right)) {
            (Some(left), Some(right)) => compare::compare(&left, &right),
            // A partition that holds only NULL sorts after those with values.
            (left, right) => left.is_none().cmp(&right.is_none()),
        },
        (Bound::Range { from, .. }, Bound::Range { from: other, .. }) => compare_ends(from, other),
        (
            Bound::Hash { modulus, remainder },
            Bound::Hash { modulus: other, remainder: of_other },
        ) => (modulus, remainder).cmp(&(other, of_other)),
        (left, right) => left.is_default().cmp(&right.is_default()),
    }
}

fn greatest_common_divisor(left: u32, right: u32) -> u32 {
    match right {
        0 => left.max(1),
        right => greatest_common_divisor(right, left % right),
    }
}

/// Whether a restriction may hold for a row with this value in its column.
fn allows(restriction: &Restriction, value: &Datum) -> bool {
    let one = |wanted: &Datum| {
        if wanted.is_null() || value.is_null() {
            return false;
        }
        let order = compare::compare(value, wanted);
        match restriction.comparison {
            Comparison::Less => order == Ordering::Less,
            Comparison::LessOrEqual => order != Ordering::Greater,
            Comparison::Equal => order == Ordering::Equal,
            Comparison::GreaterOrEqual => order != Ordering::Less,
            Comparison::Greater => order == Ordering::Greater,
            Comparison::IsNull | Comparison::IsNotNull => false,
        }
    };
    match restriction.comparison {
        Comparison::IsNull => value.is_null(),
        Comparison::IsNotNull => !value.is_null(),
        _ => restriction.values.iter().any(one),
    }
}

/// Whether a range partition may have rows that satisfy the restrictions. A key column is
/// considered only if the restrictions limit every earlier column to one value.
fn may_overlap(from: &[End], to: &[End], restrictions: &[Restriction]) -> bool {
    if restrictions.iter().any(|restriction| restriction.comparison == Comparison::IsNull) {
        return false;
    }
    let mut known: Vec<Datum> = Vec::new();
    for column in 0..from.len() {
        let mut only = None;
        for restriction in restrictions.iter().filter(|one| one.column == column) {
            let may_hold = |value: &Datum| {
                if value.is_null() {
                    return false;
                }
                let mut key = known.clone();
                key.push(value.clone());
                let (low, high) = (place(from, &key), place_above(to, &key));
                // The upper bound is exclusive. So a key that equals the bound is outside the
                // range, but only if all key columns are known. If only a prefix is known, the
                // later columns could still put the key inside the range.
                let is_whole = key.len() == from.len();
                let above = high == Ordering::Less || high == Ordering::Equal && is_whole;
                match restriction.comparison {
                    Comparison::Equal => low != Ordering::Greater && !above,
                    Comparison::Less => low == Ordering::Less,
                    Comparison::LessOrEqual => low != Ordering::Greater,
                    Comparison::Greater => high == Ordering::Greater,
                    Comparison::GreaterOrEqual => !above,
                    Comparison::IsNull => false,
                    Comparison::IsNotNull => true,
                }
            };
            if restriction.comparison == Comparison::IsNotNull {
                continue;
            }
            if !restriction.values.iter().any(may_hold) {
                return false;
            }
            if let (Comparison::Equal, [value]) =
                (restriction.comparison, restriction.values.as_slice())
            {
                only = Some(value.clone());
            }
        }
        match only {
            Some(value) => known.push(value),
            None => return true,
        }
    }
    true
}
