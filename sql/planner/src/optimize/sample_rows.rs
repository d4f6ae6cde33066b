//! Checks the estimate of a condition that no statistics describe, such as `a + b > 10` or
//! `lower(a) < b`, by evaluating it for *sample rows*.
//!
//! These rows are not read from a table. Each of their columns takes evenly spaced values of its
//! statistics, independently of the other columns. So few rows cannot measure a small selectivity,
//! and they replace an estimate only if they clearly contradict it.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use types::Datum;

use super::failures::has_bounded_cost;
use super::index_conditions::unwidened;
use super::selectivity::{Comparison, Estimator, as_column, comparison_or_negation};
use super::stable_values::{Evaluator, is_about_time};
use crate::catalog_view::ColumnStatistics;
use crate::expression::Expr;
use crate::logical::{ColumnId, Logical};
use crate::{sort_keys, walk};

const ROWS: usize = 64;
/// The distances at which the columns step through their values. Each is coprime to [`ROWS`].
const STRIDES: [usize; 6] = [1, 27, 19, 45, 11, 53];
/// A condition is sampled only if its tables have this many rows, or combinations of rows.
const TABLE_ROWS_MIN: f64 = 2_000.0;
/// The limits on the work for one statement: its sampled conditions, and the nodes of each.
const CONDITIONS_MAX: usize = 16;
const NODES_MAX: usize = 48;
/// A column without a histogram is sampled if its most common values cover this share of its rows.
const LISTED_SHARE_MIN: f64 = 0.9;
/// Two histograms may share a few bounds, however rarely the values of their columns are equal.
const EQUAL_BY_CHANCE: f64 = 8.0;

/// The sampling state of one statement.
#[derive(Default)]
pub struct Samples {
    /// The sampled conditions, each with the number of rows that satisfy it.
    hits: RefCell<Vec<(Expr, Option<usize>)>>,
    /// The columns of the tables in which row security or a security barrier hides rows. An estimate
    /// must not reveal more of them than a leakproof condition does.
    hidden: Vec<Range<ColumnId>>,
}

impl Samples {
    pub(super) fn note_hidden_rows(&mut self, node: &mut Logical, is_hidden: bool) {
        if let Logical::Table(table) = node {
            self.hidden.extend((is_hidden || table.guarded).then(|| table.first..table.end()));
        }
        let is_hidden = is_hidden || matches!(node, Logical::Barrier { .. });
        node.inputs_mut().into_iter().for_each(|input| self.note_hidden_rows(input, is_hidden));
    }

    fn may_leak(&self, condition: &Expr) -> bool {
        !walk::all_columns(condition, &|id| self.hidden.iter().all(|ids| !ids.contains(&id)))
            && walk::leaks(condition)
    }
}

impl Estimator<'_> {
    /// Returns `estimate`, unless the sample rows contradict it.
    pub(super) fn checked_by_sample(&self, condition: &Expr, estimate: f64) -> f64 {
        let Some(hits) = self.hits(condition) else { return estimate };
        let (hits, rows) = (hits as f64, ROWS as f64);
        let excess = hits - estimate * rows;
        let compared = comparison_or_negation(condition);
        let equal_excess = match compared {
            Some((_, Comparison::Equal, _)) => excess,
            Some((_, Comparison::NotEqual, _)) => -excess,
            Some(_) | None => -1.0,
        };
        let has_statistics = |(left, kind, right): (&Expr, Comparison, &Expr)| {
            self.of_expression(left, kind, right)
                .or(self.of_expression(right, kind, left))
                .is_some()
        };
        let is_confirmed = excess.abs() <= 0.5 + 2.0 * (hits * (rows - hits) / rows).sqrt()
            || (0.0..EQUAL_BY_CHANCE).contains(&equal_excess)
            || compared.is_some_and(has_statistics);
        if is_confirmed { estimate } else { hits.clamp(0.5, rows - 0.5) / rows }
    }

    /// The number of sample rows that satisfy the condition, or `None` if it is not sampled.
    fn hits(&self, condition: &Expr) -> Option<usize> {
        if !is_guessed(condition) || !is_cheap(condition) || self.samples.may_leak(condition) {
            return None;
        }
        let mut known = self.samples.hits.borrow_mut();
        if let Some((_, hits)) = known.iter().find(|one| walk::same(&one.0, condition)) {
            return *hits;
        }
        let columns = (known.len() < CONDITIONS_MAX).then(|| self.sample_columns(condition))??;
        let values = self.evaluate_for_rows(condition, &columns);
        let hits =
            values.map(|all| all.iter().filter(|one| matches!(one, Datum::Bool(true))).count());
        known.push((condition.clone(), hits));
        hits
    }

    /// The value of `expr` in each sample row, or `None` if conditions on it are not sampled.
    pub(super) fn sample_values(&self, expr: &Expr) -> Option<Vec<Datum>> {
        let is_sampled = is_cheap(expr) && !self.samples.may_leak(expr);
        self.evaluate_for_rows(expr, &is_sampled.then(|| self.sample_columns(expr))??)
    }

    fn evaluate_for_rows(
        &self,
        expr: &Expr,
        columns: &[(ColumnId, Vec<Datum>)],
    ) -> Option<Vec<Datum>> {
        let value = |row: usize| {
            let column = |id: ColumnId| {
                let place = columns.iter().position(|column| column.0 == id)?;
                let stride = STRIDES[place % STRIDES.len()];
                Some(columns[place].1[(row * stride + place) % ROWS].clone())
            };
            let context = self.catalog.evaluation();
            Evaluator { parameters: self.parameters, column: &column, context }.value(expr)
        };
        (0..ROWS).map(value).collect()
    }

    /// The values of each column of the condition. `None` if one has no statistics, or if the tables
    /// are small.
    fn sample_columns(&self, condition: &Expr) -> Option<Vec<(ColumnId, Vec<Datum>)>> {
        let mut ids = Vec::new();
        walk::columns(condition, &mut |id| ids.extend((!ids.contains(&id)).then_some(id)));
        let (mut tables, mut rows) = (Vec::new(), 1.0);
        for id in &ids {
            let (table, table_rows) = (self.instance(*id)?.0, self.table_rows(*id)?);
            if !tables.contains(&table) {
                tables.push(table);
                rows *= table_rows;
            }
        }
        let with_values = |id| Some((id, self.column(id, spaced_values)??));
        (rows >= TABLE_ROWS_MIN).then(|| ids.into_iter().map(with_values).collect())?
    }
}

/// Whether the condition is a single test whose estimate does not come from statistics: it tests a
/// computed value, or relates several columns other than by an equality.
fn is_guessed(condition: &Expr) -> bool {
    let test = match condition {
        Expr::And(_) | Expr::Or(_) | Expr::BooleanTest { .. } => return false,
        Expr::Not(test) if comparison_or_negation(condition).is_some() => test,
        Expr::Not(_) => return false,
        test => test,
    };
    let (mut operands, mut is_computed) = (0, false);
    walk::children(test, &mut |operand| {
        if !walk::all_columns(operand, &|_| false) {
            operands += 1;
            is_computed |= as_column(unwidened(sort_keys::without_key(operand))).is_none();
        }
    });
    let is_equality = matches!(comparison_or_negation(condition), Some((_, Comparison::Equal, _)));
    is_computed || operands > 1 && !is_equality
}

fn is_cheap(condition: &Expr) -> bool {
    let nodes = Cell::new(0);
    !walk::any(condition, &|part| {
        let elements = match part {
            Expr::Constant { value: Datum::Array(array), .. } => array.elements.len(),
            _ => 0,
        };
        nodes.set(nodes.get() + 1 + elements);
        nodes.get() > NODES_MAX
            || matches!(part, Expr::Call(call) if !has_bounded_cost(part) && !is_about_time(call))
            || matches!(part, Expr::Cast(cast) if cast.ty.modifier >= 0)
    })
}

/// [`ROWS`] values with the column's distribution. `None` if the statistics lack some of its values.
fn spaced_values(column: &ColumnStatistics) -> Option<Vec<Datum>> {
    let mut values = Vec::with_capacity(ROWS);
    let common = column.most_common.iter().map(|(value, share)| (value, *share));
    let mut listed = 0.0;
    for (value, share) in std::iter::once((&Datum::Null, column.null_fraction)).chain(common) {
        listed += share;
        values.resize(((listed * ROWS as f64).round() as usize).min(ROWS), value.clone());
    }
    if column.histogram.is_empty() && listed >= LISTED_SHARE_MIN {
        values.resize(ROWS, values.last()?.clone());
    }
    let (others, bounds) = (ROWS - values.len(), &column.histogram);
    for number in 0..others {
        values.push(bounds.get((2 * number + 1) * bounds.len() / (2 * others))?.clone());
    }
    Some(values)
}
