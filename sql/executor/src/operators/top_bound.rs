//! Lets a scan discard rows early for a top-N sort (ORDER BY with LIMIT) above it.
//!
//! The sort publishes a bound: the sort keys of the last row that it would return so far. The
//! scan's threads decode only the sort keys of a row, and discard the row if it sorts after the
//! bound. The bound only tightens, and it comes from a row that precedes all unread rows in scan
//! order. The scan therefore discards only rows that the sort would discard itself, and ties keep
//! their order.
//!
//! Rows with large values are also compared with each other before those values are loaded, so a
//! batch loads no more of them than the sort can return.

use std::cmp::Ordering;
use std::sync::atomic::{self, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError};

use encoding::RowView;
use planner::expression::{Expr, SortKey};
use planner::plan::{Operator, Plan, ScanColumn};
use protocol::storage::StoredRow;
use types::{Datum, Row, SqlResult};

use crate::context::Context;
use crate::integer_columns::{IntegerColumn, integer_of};
use crate::keys::{SortOrder, plain_columns};
use crate::operators::scan::column_of;
use crate::rows::RowCodec;

pub struct TopBound {
    order: SortOrder,
    /// The positions of the sort keys in the input rows of the top-N sort.
    input_columns: Vec<usize>,
    /// The positions of the top-N sort's keys in the rows that the scan outputs.
    scan_columns: Vec<usize>,
    /// The sum of the limit and the offset.
    count: usize,
    with_ties: bool,
    /// The addresses of the plan nodes that a discarded row skips: the scan, and the projections
    /// between the scan and the top-N sort.
    nodes: Vec<usize>,
    /// The current bound: the sort keys of the last row that the top-N sort would return so far.
    /// `None` until the sort has enough rows.
    keys: Mutex<Option<Arc<[Datum]>>>,
    discarded: AtomicU64,
}

/// The first sort key of a bound, if it is an integer. It rejects most rows without decoding them.
pub(super) struct IntegerBound {
    column: IntegerColumn,
    value: i64,
    is_descending: bool,
    /// Whether a row that equals the bound in this key is discarded too.
    rejects_equal: bool,
}

impl IntegerBound {
    /// Whether a stored row is certain to sort too late. If not, [`TopBound::rejects`] decides.
    #[inline]
    pub fn rejects(&self, view: &RowView<'_>) -> SqlResult<bool> {
        Ok(self.column.read(view)?.is_some_and(|stored| match stored.cmp(&self.value) {
            Ordering::Less => self.is_descending,
            Ordering::Equal => self.rejects_equal,
            Ordering::Greater => !self.is_descending,
        }))
    }
}

impl TopBound {
    /// Creates the bound with which a top-N sort lets the scan below it discard rows. Returns
    /// `None` unless the sort keys are plain columns of that scan, and no expression is computed
    /// between the scan and the sort.
    pub fn new(input: &Plan, keys: &[SortKey], count: usize, with_ties: bool) -> Option<TopBound> {
        let column_of = |key: &SortKey| plain_columns(std::slice::from_ref(&key.expression))?.pop();
        let input_columns: Vec<usize> = keys.iter().map(column_of).collect::<Option<_>>()?;
        let (mut plan, mut scan_columns, mut nodes) = (input, input_columns.clone(), Vec::new());
        while let Operator::Project { input, expressions } = &plan.operator {
            let is_copy =
                |value: &Expr| matches!(value, Expr::Column { .. } | Expr::Constant { .. });
            if !expressions.iter().all(is_copy) {
                return None;
            }
            for column in &mut scan_columns {
                let Expr::Column { index, .. } = expressions.get(*column)? else { return None };
                *column = *index;
            }
            nodes.push(std::ptr::from_ref(plan) as usize);
            plan = input;
        }
        let Operator::Scan(scan) = &plan.operator else { return None };
        nodes.push(std::ptr::from_ref(plan) as usize);
        (scan.limit.is_none() && scan.nearest.is_none()).then(|| TopBound {
            order: SortOrder::over_keys(keys),
            input_columns,
            scan_columns,
            count,
            with_ties,
            nodes,
            keys: Mutex::new(None),
            discarded: AtomicU64::new(0),
        })
    }

    /// Tightens the bound to the sort keys of `row`, so that the scan discards rows that sort after
    /// it. `row` is an input row of the top-N sort.
    pub fn publish(&self, row: &[Datum]) {
        let keys = self.input_columns.iter().map(|&column| row[column].clone()).collect();
        *self.keys.lock().unwrap_or_else(PoisonError::into_inner) = Some(keys);
    }

    /// The current bound: the sort keys of the last row that the top-N sort would return so far.
    /// `None` until the sort has enough rows.
    pub fn keys(&self) -> Option<Arc<[Datum]>> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the first key of the bound `keys` if it is an integer. `columns` are the columns of
    /// the scan.
    pub(super) fn integer_bound(
        &self,
        keys: &[Datum],
        columns: &[ScanColumn],
        codec: &RowCodec,
    ) -> Option<IntegerBound> {
        Some(IntegerBound {
            column: codec.integer_column(*columns.get(*self.scan_columns.first()?)?)?,
            value: integer_of(keys.first()?)?,
            is_descending: self.order.is_descending(0),
            rejects_equal: keys.len() == 1 && !self.with_ties,
        })
    }

    /// Whether a scanned row sorts too late to be in the result of the top-N sort. `keys` is the
    /// current bound. `decode` returns one column of the row; columns are decoded only up to the
    /// first sort key that differs from the bound.
    #[inline]
    pub fn rejects(
        &self,
        keys: &[Datum],
        decode: impl Fn(usize) -> SqlResult<Datum>,
    ) -> SqlResult<bool> {
        for (position, (&column, key)) in self.scan_columns.iter().zip(keys).enumerate() {
            match self.order.compare_key(position, &decode(column)?, key) {
                Ordering::Less => return Ok(false),
                Ordering::Greater => return Ok(true),
                Ordering::Equal => {}
            }
        }
        Ok(!self.with_ties)
    }

    /// Returns whether each of `rows`, which are in scan order, may be in the result. A row is kept if
    /// a sort key is a large value, or unless `passes` is certain that it passes the scan's filter.
    pub(crate) fn select_unloaded(
        &self,
        rows: &[StoredRow],
        (columns, codec): (&[ScanColumn], &RowCodec),
        passes: impl Fn(usize) -> bool,
    ) -> Vec<bool> {
        let (mut is_kept, bound) = (vec![true; rows.len()], self.keys());
        if rows.len() <= self.count && bound.is_none() {
            return is_kept;
        }
        let keys_of = |row: &StoredRow| -> SqlResult<Row> {
            let view = RowView::new(&row.value)?;
            let decode = |&column: &usize| column_of(columns[column], codec, &view, &row.key);
            self.scan_columns.iter().map(decode).collect()
        };
        let passing = (0..rows.len()).filter(|at| passes(*at));
        let mut ranked: Vec<(Row, usize)> =
            passing.filter_map(|at| Some((keys_of(&rows[at]).ok()?, at))).collect();
        ranked.sort_by(|left, right| self.order.compare(&left.0, &right.0));
        // The number of ranked rows that sort before `keys`, with the ties that the sort returns.
        let before = |keys: &[Datum]| {
            ranked.partition_point(|(own, _)| {
                let order = self.order.compare(own, keys);
                order.is_lt() || order.is_eq() && self.with_ties
            })
        };
        let last = self.count.checked_sub(1).and_then(|last| ranked.get(last));
        let best = last.map_or(ranked.len(), |(keys, _)| before(keys).max(self.count));
        let late = &ranked[bound.map_or(best, |keys| best.min(before(&keys)))..];
        late.iter().for_each(|(_, at)| is_kept[*at] = false);
        self.count_discarded(late.len() as u64);
        is_kept
    }

    pub fn count_discarded(&self, rows: u64) {
        self.discarded.fetch_add(rows, atomic::Ordering::Relaxed);
    }

    /// Adds the rows that the scan discarded because of this bound to the row counts of EXPLAIN
    /// ANALYZE, as if they had reached the top-N sort.
    pub fn report(&self, context: &Context) {
        let rows = self.discarded.load(atomic::Ordering::Relaxed);
        for &node in &self.nodes {
            context.count_bypassed(node, rows, 0);
        }
    }
}
