//! A Bloom filter of a hash join's keys, pushed down into the join's other input.
//!
//! The filter passes the joins of that input, so that they do no work for rows that cannot match. If
//! it reaches a scan, the scan's threads discard such rows before decoding them. False positives
//! reach the join, which drops them. There are no false negatives.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use encoding::RowView;
use functions::Volatility;
use planner::expression::Expr;
use planner::optimize::failures::may_compute_early;
use planner::plan::ScanColumn;
use planner::walk;
use protocol::threshold::Threshold;
use smallvec::SmallVec;
use types::{Datum, SqlResult, oid};

use crate::batch::Batch;
use crate::context::Context;
use crate::evaluate::Scope;
use crate::inspect::{expression_type, is_pure};
use crate::integer_columns::IntegerKind;
use crate::keys::{borrowed_keys, hash_all, plain_columns};
use crate::node::is_data_error;
use crate::rows::RowCodec;

/// The Bloom filter's size, in bits per key. Each key sets five bits of one word, which gives at most
/// one false positive in two hundred.
const BITS_PER_KEY: usize = 16;
/// The maximum number of keys in a Bloom filter, which then takes 2 MiB. A larger filter is not
/// worth its memory.
pub const KEYS_MAX: Threshold = Threshold::new(1 << 20, 2..=64);
/// The number of rows that are tested to measure a Bloom filter's selectivity. If the filter
/// rejects too few of these rows, the scan stops applying it.
pub const TRIAL_ROWS: Threshold = Threshold::new(8192, 1..=16);
/// If a join side has at most this many key hashes, the Bloom filter also keeps them as a list.
/// Scans of system catalogs use the list to look up matching rows directly.
const FEW_KEYS: Threshold = Threshold::new(64, 1..=8);

/// A Bloom filter of the key hashes of one side of a join.
pub struct KeyBloomFilter {
    words: Vec<u64>,
    few: Option<Vec<u64>>,
    tested: AtomicU32,
    passed: AtomicU32,
}

impl KeyBloomFilter {
    pub fn new(count: usize, hashes: impl Iterator<Item = u64>) -> KeyBloomFilter {
        let words = (count * BITS_PER_KEY / 64).next_power_of_two().max(1);
        let mut words = vec![0u64; words];
        let mut few = (count <= FEW_KEYS.get()).then(Vec::new);
        for hash in hashes {
            few.iter_mut().for_each(|few| few.push(hash));
            let (word, bits) = KeyBloomFilter::bits(hash, words.len());
            words[word] |= bits;
        }
        KeyBloomFilter { words, few, tested: AtomicU32::new(0), passed: AtomicU32::new(0) }
    }

    /// Returns the exact hashes of all keys. They are kept only if the filter has few keys.
    pub fn few(&self) -> Option<&[u64]> {
        self.few.as_deref()
    }

    /// The position of a key's word, and its bits in that word.
    fn bits(hash: u64, words: usize) -> (usize, u64) {
        let bit = |number: u32| 1u64 << (hash >> (34 + 6 * number) & 63);
        (hash as usize & (words - 1), bit(0) | bit(1) | bit(2) | bit(3) | bit(4))
    }

    pub fn may_have(&self, hash: u64) -> bool {
        let (word, bits) = KeyBloomFilter::bits(hash, self.words.len());
        self.words[word] & bits == bits
    }

    /// Whether the filter is worth applying: it has rejected at least a quarter of the tested rows,
    /// or has not yet tested enough rows to tell.
    pub fn is_selective(&self) -> bool {
        let tested = self.tested.load(Ordering::Relaxed);
        tested < TRIAL_ROWS.get() as u32
            || self.passed.load(Ordering::Relaxed) < tested - tested / 4
    }

    /// Tests one key. A key that contains NULL cannot equal any join key.
    fn passes<'v>(&self, values: impl Iterator<Item = &'v Datum> + Clone) -> bool {
        let passes = !values.clone().any(Datum::is_null) && self.may_have(hash_all(values));
        self.count(passes);
        passes
    }

    pub fn count(&self, passes: bool) {
        // Stop counting after the first `TRIAL_ROWS` rows, so that the counters cannot overflow.
        if self.tested.load(Ordering::Relaxed) < TRIAL_ROWS.get() as u32 {
            self.tested.fetch_add(1, Ordering::Relaxed);
            if passes {
                self.passed.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// A hash join's Bloom filter as it is pushed down to a plan node below the join.
#[derive(Clone)]
pub struct JoinFilter {
    keys: Arc<KeyBloomFilter>,
    /// The join keys, as expressions over that node's rows.
    values: Vec<Expr>,
    /// Whether costly work lies between that node and the join.
    pub saves_work: bool,
    /// Whether the statement has effects, which must also happen for rows without a match.
    pub has_effects: bool,
    /// Whether the filter must be applied even if it rejects few rows.
    is_required: bool,
}

impl JoinFilter {
    /// Whether the join keys `values` may be computed an additional time, and for more rows.
    pub fn allows(values: &[Expr]) -> bool {
        let is_immutable = |key| is_pure(key) && walk::volatility(key) == Volatility::Immutable;
        values.iter().all(|key| is_immutable(key) && may_compute_early(key))
    }

    pub fn new(keys: KeyBloomFilter, values: &[Expr], context: &Context) -> JoinFilter {
        let has_effects = context.statement().effects.is_volatile;
        JoinFilter {
            keys: Arc::new(keys),
            values: values.to_vec(),
            saves_work: false,
            has_effects,
            is_required: false,
        }
    }

    /// Returns this filter for an operator's input, where `source` gives the value of each of the
    /// operator's output columns. Returns `None` if the input cannot provide one.
    pub fn through(&self, source: impl Fn(usize, &Expr) -> Option<Expr>) -> Option<JoinFilter> {
        let (mut filter, mut is_complete) = (self.clone(), true);
        for value in &mut filter.values {
            walk::replace(value, &mut |part| {
                let Expr::Column { index, ty } = part else { return None };
                let found = source(*index, part).filter(|new| expression_type(new).oid == ty.oid);
                is_complete &= found.is_some();
                found
            });
        }
        (is_complete && JoinFilter::allows(&filter.values)).then_some(filter)
    }

    /// Returns this filter for the input of a join that has the output columns `columns`.
    pub fn for_side(&self, columns: std::ops::Range<usize>) -> Option<JoinFilter> {
        let filter = self.through(|index, column| {
            let ty = expression_type(column);
            columns.contains(&index).then(|| Expr::Column { index: index - columns.start, ty })
        })?;
        Some(JoinFilter { saves_work: true, ..filter })
    }

    /// Returns this filter for the input of an operator that groups its rows by `keys`, its first output
    /// columns. It must give the same result for all rows of a group.
    pub fn for_groups(&self, keys: impl Fn(usize, &Expr) -> Option<Expr>) -> Option<JoinFilter> {
        // An expression may tell equal values of other types apart, such as 1.0 and 1.00.
        let is_ambiguous = |part: &Expr| {
            matches!(part, Expr::Column { ty, .. } if IntegerKind::of_type(ty.oid).is_none()
                && !matches!(ty.oid, oid::BOOL | oid::UUID | oid::TEXT | oid::VARCHAR))
        };
        let is_same_in_group =
            |value: &Expr| matches!(value, Expr::Column { .. }) || !walk::any(value, &is_ambiguous);
        let filter = self
            .through(keys)
            .filter(|_| !self.has_effects && self.values.iter().all(is_same_in_group))?;
        Some(JoinFilter { saves_work: true, ..filter })
    }

    pub fn required(self) -> JoinFilter {
        JoinFilter { is_required: true, ..self }
    }

    /// The form for a scan, if the keys are plain columns.
    pub fn for_scan(&self) -> Option<KeyFilter> {
        Some(KeyFilter { keys: Arc::clone(&self.keys), columns: plain_columns(&self.values)? })
    }

    /// Drops the rows whose keys are not in the filter.
    pub fn apply(&self, batch: &mut Batch, context: &Context) -> SqlResult<()> {
        if !self.is_required && !self.keys.is_selective() {
            return Ok(());
        }
        let scope = context.scope();
        batch.retain(|row| self.passes(row, &scope))
    }

    pub fn passes(&self, row: &[Datum], scope: &Scope<'_>) -> SqlResult<bool> {
        match borrowed_keys(&self.values, row, scope) {
            Ok(values) => Ok(self.keys.passes(values.iter().map(|value| &**value))),
            // The join raises this error if the row gets that far.
            Err(error) if is_data_error(&error) => Ok(true),
            Err(error) => Err(error),
        }
    }
}

/// A [`JoinFilter`] in a scan. `columns` are the positions of the join keys in the scan's rows.
#[derive(Clone)]
pub struct KeyFilter {
    pub keys: Arc<KeyBloomFilter>,
    pub columns: Vec<usize>,
}

impl KeyFilter {
    /// Whether a stored row's join key may be in the Bloom filter. `columns` are the scan's output
    /// columns, and `self.columns` holds the positions of the join key among them.
    pub fn passes(
        &self,
        columns: &[ScanColumn],
        codec: &RowCodec,
        view: &RowView<'_>,
    ) -> SqlResult<bool> {
        if !self.keys.is_selective() {
            return Ok(true);
        }
        if let [column] = self.columns[..]
            && let Some(ScanColumn::Attribute(attribute)) = columns.get(column)
        {
            let mut value = Datum::Null;
            codec.column_into(view, *attribute, &mut value)?;
            return Ok(self.keys.passes(std::iter::once(&value)));
        }
        let mut values: SmallVec<Datum, 4> = SmallVec::new();
        for &column in &self.columns {
            match columns.get(column) {
                Some(ScanColumn::Attribute(attribute)) => {
                    values.push(codec.column(view, *attribute)?);
                }
                _ => return Ok(true),
            }
        }
        Ok(self.keys.passes(values.iter()))
    }
}
