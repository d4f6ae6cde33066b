//! Selectivity estimates: the fraction of rows that a condition keeps.

use std::borrow::Cow;
use std::cmp::Ordering;

use catalog::AttributeNumber;
use functions::collations::KeyFormat;
use functions::{FunctionBody, FunctionDef};
use types::Datum;

use super::sample_rows::Samples;
use super::{patterns, stable_values};
use crate::catalog_view::{CatalogView, ColumnStatistics};
use crate::expression::{Call, Expr, RowOperator};
use crate::logical::{ColumnFacts, ColumnId};
use crate::sort_keys;
use crate::walk::{self, same_datum};

pub const EQUAL: f64 = 0.005;
pub const RANGE: f64 = 0.333_333;
pub const BETWEEN: f64 = 0.005;
pub const LIKE: f64 = 0.05;
pub const CONTAINS: f64 = 0.005;
pub const MATCHES: f64 = 0.01;
/// A range that is empty according to the statistics is still assumed to hold some rows: the
/// fraction `LEAST_SHARE` of the table, but at most `LEAST_ROWS` rows.
const LEAST_SHARE: f64 = 0.0001;
const LEAST_ROWS: f64 = 10.0;
/// A column is assumed to be filled from a sequence if the correlation between its values and the
/// order of the rows is at least this high.
const SERIAL_CORRELATION: f64 = 0.9;

/// The six comparison operators of an ordered type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Comparison {
    pub fn of(name: &str) -> Option<Comparison> {
        limits::check();
        Some(match name {
            "=" => Comparison::Equal,
            "<>" => Comparison::NotEqual,
            "<" => Comparison::Less,
            "<=" => Comparison::LessOrEqual,
            ">" => Comparison::Greater,
            ">=" => Comparison::GreaterOrEqual,
            _ => return None,
        })
    }

    /// The comparison that is TRUE exactly where this one is FALSE.
    pub fn negated(self) -> Comparison {
        match self {
            Comparison::Equal => Comparison::NotEqual,
            Comparison::NotEqual => Comparison::Equal,
            Comparison::Less => Comparison::GreaterOrEqual,
            Comparison::LessOrEqual => Comparison::Greater,
            Comparison::Greater => Comparison::LessOrEqual,
            Comparison::GreaterOrEqual => Comparison::Less,
        }
    }

    /// Whether the comparison holds for operands in this order.
    pub fn accepts(self, order: Ordering) -> bool {
        match self {
            Comparison::Equal => order.is_eq(),
            Comparison::NotEqual => order.is_ne(),
            Comparison::Less => order.is_lt(),
            Comparison::LessOrEqual => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::GreaterOrEqual => order.is_ge(),
        }
    }

    /// The same comparison with its operands exchanged.
    pub fn swapped(self) -> Comparison {
        match self {
            Comparison::Less => Comparison::Greater,
            Comparison::LessOrEqual => Comparison::GreaterOrEqual,
            Comparison::Greater => Comparison::Less,
            Comparison::GreaterOrEqual => Comparison::LessOrEqual,
            same => same,
        }
    }
}

/// Strips the casts that change neither the value nor how it compares.
pub fn stripped(expr: &Expr) -> &Expr {
    match expr {
        Expr::Cast(cast) if crate::families::keeps_comparisons(cast) => stripped(&cast.operand),
        other => other,
    }
}

pub fn as_column(expr: &Expr) -> Option<ColumnId> {
    match stripped(expr) {
        Expr::Column { index, .. } => Some(*index),
        _ => None,
    }
}

/// Matches a built-in comparison operator: `(left operand, comparison, right operand)`.
pub fn comparison(expr: &Expr) -> Option<(&Expr, Comparison, &Expr)> {
    let Expr::Call(call) = expr else {
        return None;
    };
    let [left, right] = call.arguments.as_slice() else {
        return None;
    };
    let name = crate::explain::deparse::operator_name(call.function.oid)?;
    Some((left, Comparison::of(name)?, right))
}

/// As [`comparison`], and also matches `NOT (a < b)` as `a >= b`.
pub(super) fn comparison_or_negation(expr: &Expr) -> Option<(&Expr, Comparison, &Expr)> {
    let Expr::Not(operand) = expr else { return comparison(expr) };
    comparison(operand).map(|(left, kind, right)| (left, kind.negated(), right))
}

/// The selectivity of an operator between a column and a constant. It is costly to compute, and
/// planning a join asks for it many times.
#[derive(Clone, Debug)]
pub struct Sampled {
    function: types::Oid,
    constant: Datum,
    is_swapped: bool,
    selectivity: f64,
}

/// Estimates selectivities and group counts for an input of `rows` rows.
pub struct Estimator<'a> {
    pub facts: &'a [ColumnFacts],
    pub catalog: &'a dyn CatalogView,
    /// The values of the statement's parameters, if they are known.
    pub parameters: &'a [Datum],
    pub samples: &'a Samples,
    pub rows: f64,
}

impl Estimator<'_> {
    pub(super) fn column<T>(
        &self,
        id: ColumnId,
        read: impl FnOnce(&ColumnStatistics) -> T,
    ) -> Option<T> {
        let facts = self.facts.get(id)?;
        if facts.table == 0 {
            return None;
        }
        let statistics = self.catalog.statistics(facts.table)?;
        statistics.column(facts.attribute).filter(|_| statistics.rows > 0.0).map(read)
    }

    /// The column that an operand of a comparison is, or is the sort key of. In the second case, this
    /// also converts the column's statistics for [`Estimator::comparable_with`].
    pub(super) fn compared_column(&self, operand: &Expr) -> Option<ColumnId> {
        let id = as_column(sort_keys::without_key(operand))?;
        if let Some((_, format)) = sort_keys::parts(&functions::collations::KEY, operand) {
            let convert = || self.column(id, |column| of_sort_keys(column, &format))?;
            self.facts.get(id)?.key_statistics.get_or_init(convert);
        }
        Some(id)
    }

    /// The statistics of a column, or of its sort keys if `value` is one.
    pub(super) fn comparable_with<'s>(
        &'s self,
        id: ColumnId,
        column: &'s ColumnStatistics,
        value: Option<&Datum>,
    ) -> &'s ColumnStatistics {
        let of_keys = self.facts[id].key_statistics.get().and_then(Option::as_deref);
        of_keys.filter(|_| matches!(value, Some(Datum::Bytea(_)))).unwrap_or(column)
    }

    /// The value of a constant, or the current value of a stable expression such as `now()`.
    pub(super) fn value<'e>(&self, expr: &'e Expr) -> Option<Cow<'e, Datum>> {
        stable_values::present_value(expr, self.parameters, self.catalog.evaluation())
    }

    /// Two row counts of the column's table: the rows that ANALYZE counted, and the rows added
    /// since. Returns `None` if the table was not analyzed or was empty then.
    fn analyzed_and_added(&self, id: ColumnId) -> Option<(f64, f64)> {
        let facts = self.facts.get(id).filter(|facts| facts.table != 0)?;
        let analyzed = self.catalog.statistics(facts.table)?.rows;
        (analyzed > 0.0).then(|| (analyzed, self.catalog.added_rows(facts.table, analyzed)))
    }

    /// The minimum selectivity that is assumed for a range condition on the column.
    fn least_share(&self, id: ColumnId) -> f64 {
        self.table_rows(id).map_or(LEAST_SHARE, |rows| LEAST_SHARE.min(LEAST_ROWS / rows))
    }

    /// Estimates which fraction of the rows added since ANALYZE is below `value`. It assumes that
    /// new values continue above the histogram's last bound at the same density, and that dates and
    /// times are not in the future. `growth` is the number of added rows per analyzed row.
    fn added_below(&self, column: &ColumnStatistics, value: &Datum, growth: f64) -> Option<f64> {
        let [first, .., last] = column.histogram.as_slice() else { return None };
        let start = ordinal(last)?;
        let mut end = start + (start - ordinal(first)?) * growth;
        if matches!(last, Datum::Date(_) | Datum::Timestamp(_) | Datum::TimestampTz(_)) {
            let now = ordinal(&stable_values::now(self.catalog.evaluation())?)?;
            end = end.min(now);
        } else if column.correlation < SERIAL_CORRELATION {
            return None;
        }
        let below = (ordinal(value)? - start) / (end - start);
        (end > start && !below.is_nan()).then(|| below.clamp(0.0, 1.0))
    }

    /// Whether the column alone is a unique key.
    fn unique(&self, id: ColumnId) -> bool {
        let Some(facts) = self.facts.get(id).filter(|facts| facts.table != 0) else {
            return false;
        };
        self.catalog.relation_by_oid(facts.table).is_some_and(|relation| {
            relation.indexes.iter().any(|index| {
                index.unique
                    && index.predicate.is_none()
                    && index.columns.len() == 1
                    && index.columns[0].key == catalog::IndexKey::Column(facts.attribute)
            })
        })
    }

    /// If the column comes from a table, returns which reference to that table it belongs to, and
    /// its attribute number. A statement can refer to a table several times, so each reference is
    /// identified by the id of its first column.
    pub fn instance(&self, id: ColumnId) -> Option<(ColumnId, AttributeNumber)> {
        let facts = self.facts.get(id).filter(|facts| facts.table != 0 && facts.attribute > 0)?;
        // The columns of a table reference have consecutive ids.
        Some(((id + 1).checked_sub(facts.attribute as usize)?, facts.attribute))
    }

    /// The estimated row count of the column's table, or `None` if the table has not been analyzed.
    pub fn table_rows(&self, id: ColumnId) -> Option<f64> {
        self.analyzed_and_added(id).map(|(analyzed, added)| analyzed + added)
    }

    /// Estimates the number of distinct values of the column in its whole table, before any filter.
    pub fn distinct(&self, id: ColumnId) -> f64 {
        if let Some(distinct) = self.distinct_in_catalog(id) {
            return distinct;
        }
        let rows = self.table_rows(id).unwrap_or(self.rows).max(1.0);
        if self.unique(id) {
            return rows;
        }
        let known = self.column(id, |column| column.distinct);
        match known {
            Some(distinct) if distinct < 0.0 => (-distinct * rows).max(1.0),
            Some(distinct) if distinct > 0.0 => distinct,
            _ => rows.clamp(1.0, 200.0).min(self.distinct_of_source(id)),
        }
    }

    pub fn equal(&self, id: ColumnId, value: Option<&Datum>) -> f64 {
        if self.unique(id) {
            return 1.0 / self.table_rows(id).unwrap_or(self.rows).max(1.0);
        }
        // Use the number of distinct values in the whole table, even if fewer rows reach this
        // condition. Statistics may store that number as a fraction of the table's row count.
        let distinct = self.distinct(id);
        let known = self.column(id, |column| {
            equal_fraction(self.comparable_with(id, column, value), distinct, value)
        });
        known.unwrap_or_else(|| (1.0 / self.distinct(id)).max(1.0 / self.rows.max(1.0)).min(1.0))
    }

    /// The selectivity of comparing the column with a value by `<`, `<=`, `>` or `>=`.
    fn range(&self, id: ColumnId, comparison: Comparison, value: Option<&Datum>) -> f64 {
        let below = matches!(comparison, Comparison::Less | Comparison::LessOrEqual);
        let known = self.column(id, |column| {
            let column = self.comparable_with(id, column, value);
            let value = value?;
            let bounds = &column.histogram;
            let mut common = 0.0;
            let mut kept = 0.0;
            for (known, fraction) in &column.most_common {
                common += fraction;
                let order = order_of(known, value)?;
                let holds = match comparison {
                    Comparison::Less => order == Ordering::Less,
                    Comparison::LessOrEqual => order != Ordering::Greater,
                    Comparison::Greater => order == Ordering::Greater,
                    _ => order != Ordering::Less,
                };
                if holds {
                    kept += fraction;
                }
            }
            if bounds.len() < 2 {
                return (common > 0.0).then_some(kept);
            }
            order_of(&bounds[0], value)?;
            let place =
                bounds.partition_point(|bound| order_of(bound, value) == Some(Ordering::Less));
            let fraction = if place == 0 {
                0.0
            } else if place == bounds.len() {
                1.0
            } else {
                let within = between(&bounds[place - 1], value, &bounds[place]);
                ((place - 1) as f64 + within) / (bounds.len() - 1) as f64
            };
            let rest = (1.0 - column.null_fraction - common).max(0.0);
            let side = |fraction: f64| if below { fraction } else { 1.0 - fraction };
            let of_analyzed = kept + rest * side(fraction);
            let growth = self.analyzed_and_added(id).map_or(0.0, |(old, added)| added / old);
            let of_added = (growth > 0.0)
                .then(|| self.added_below(column, value, growth))
                .flatten()
                .map_or(of_analyzed, |fraction| (1.0 - column.null_fraction) * side(fraction));
            Some((of_analyzed + growth * of_added) / (1.0 + growth))
        });
        known.flatten().map_or(RANGE, |fraction| fraction.clamp(self.least_share(id), 1.0))
    }

    /// The fraction of the column's values that are NULL.
    pub fn nulls(&self, id: ColumnId) -> f64 {
        if self.facts.get(id).is_some_and(|facts| facts.is_declared_not_null) {
            return 0.0;
        }
        self.column(id, |column| column.null_fraction).unwrap_or(0.0)
    }

    /// The fraction of rows that have `value`, if it is one of the column's most common values, and
    /// otherwise 0. Returns `None` if the column has no list of most common values.
    fn common(&self, id: ColumnId, value: &Datum) -> Option<f64> {
        self.column(id, |column| {
            let known = column.most_common.iter().find(|known| same_datum(value, &known.0));
            match known {
                Some(known) => Some(known.1),
                None if column.most_common.is_empty() => None,
                None => Some(0.0),
            }
        })?
    }

    /// The selectivity of comparing `column` with `value` by the operator `kind`. `column` is
    /// `None` if that operand is not a plain column, and `value` is `None` if it is not known
    /// during planning.
    fn compared(&self, column: Option<ColumnId>, kind: Comparison, value: Option<&Datum>) -> f64 {
        match (kind, column) {
            (Comparison::Equal, Some(column)) => self.equal(column, value),
            (Comparison::Equal, None) => EQUAL,
            (Comparison::NotEqual, Some(column)) => {
                (1.0 - self.equal(column, value) - self.nulls(column)).max(0.0)
            }
            (Comparison::NotEqual, None) => 0.995,
            (kind, Some(column)) => self.range(column, kind, value),
            _ => RANGE,
        }
    }

    /// The selectivity of LIKE, a regular expression, or their negation.
    fn pattern(&self, call: &Call, name: &str, negated: bool) -> f64 {
        let unknown = if negated { 1.0 - LIKE } else { LIKE };
        let [operand, pattern] = call.arguments.as_slice() else { return unknown };
        let value = self.value(pattern);
        let Some(pattern @ Datum::Text(text)) = value.as_deref() else { return unknown };
        let guess = if name.contains("~~") { patterns::guess_like(text) } else { LIKE };
        let of_test = |matching: f64| if negated { 1.0 - matching } else { matching };
        // Without statistics, nothing suggests that most values match.
        let Some(id) = as_column(operand) else {
            if name.contains("~~") && patterns::is_plain(text) {
                return of_test(EQUAL);
            }
            let matches_all = name.contains("~~") && &**text == "%";
            return of_test(if matches_all { 1.0 } else { guess.min(0.5) });
        };
        let guess = of_test(guess);
        if matches!(name, "~~" | "!~~") && patterns::is_plain(text) {
            let kind = if negated { Comparison::NotEqual } else { Comparison::Equal };
            return self.compared(Some(id), kind, Some(pattern));
        }
        self.sampled(call, guess).unwrap_or(unknown)
    }

    /// The selectivity of an operator between a column and a constant, from its results for the values
    /// in the column's statistics. `guess` counts if those are few.
    fn sampled(&self, call: &Call, guess: f64) -> Option<f64> {
        let [left, right] = call.arguments.as_slice() else { return None };
        let (id, value, is_swapped) = match as_column(left) {
            Some(id) => (id, self.value(right)?, false),
            None => (as_column(right)?, self.value(left)?, true),
        };
        let constant = Some(&*value).filter(|value| !value.is_null())?;
        let (known, function) = (&self.facts.get(id)?.sampled, call.function.oid);
        if let Some(known) = known.get()
            && (known.function, known.is_swapped) == (function, is_swapped)
            && same_datum(&known.constant, constant)
        {
            return Some(known.selectivity);
        }
        let context = self.catalog.evaluation();
        let holds = |value: &Datum| {
            let mut arguments = [value.clone(), constant.clone()];
            arguments.rotate_left(usize::from(is_swapped));
            let answer = match call.function.body {
                FunctionBody::Scalar(function) => function(context, &arguments),
                FunctionBody::TypedScalar(function) => {
                    function(context, &arguments, &call.argument_types, call.ty.oid)
                }
                _ => return None,
            };
            match answer {
                Ok(Datum::Bool(holds)) => Some(holds),
                _ => None,
            }
        };
        let selectivity = self.column(id, |column| patterns::matching(column, guess, &holds))??;
        known.get_or_init(|| {
            Box::new(Sampled { function, constant: constant.clone(), is_swapped, selectivity })
        });
        Some(selectivity)
    }

    /// The fraction of rows for which the condition holds.
    pub fn of(&self, condition: &Expr) -> f64 {
        limits::check();
        let selectivity = match condition {
            Expr::Constant { value: Datum::Bool(true), .. } => 1.0,
            Expr::Constant { .. } => 0.0,
            Expr::And(terms) => self.all(terms),
            Expr::Or(terms) => terms.iter().fold(0.0, |sum, term| {
                let this = self.of(term);
                sum + this - sum * this
            }),
            Expr::Not(inner) => match comparison_or_negation(condition) {
                Some((left, kind, right)) => self.of_comparison(left, kind, right),
                None => 1.0 - self.of(inner),
            },
            Expr::IsNull { operand, negated } => {
                let nulls = match as_column(operand) {
                    Some(id)
                        if self.facts.get(id).is_some_and(|facts| facts.is_declared_not_null) =>
                    {
                        0.0
                    }
                    Some(id) => self.column(id, |column| column.null_fraction).unwrap_or(EQUAL),
                    None => EQUAL,
                };
                if *negated { 1.0 - nulls } else { nulls }
            }
            Expr::Column { index, .. } => self.common(*index, &Datum::Bool(true)).unwrap_or(0.5),
            Expr::BooleanTest { operand, value: Some(value), negated } => {
                let is_true = self.of(operand);
                if value == negated { 1.0 - is_true } else { is_true }
            }
            Expr::BooleanTest { .. } => 0.5,
            Expr::Distinct { left, right, negated, .. } => {
                let equal = self.of_comparison(left, Comparison::Equal, right);
                if *negated { equal } else { 1.0 - equal }
            }
            Expr::RowCompare { operator, pairs } => pairs.first().map_or(0.5, |(left, right)| {
                let kind = match operator {
                    RowOperator::Equal => Comparison::Equal,
                    RowOperator::NotEqual => Comparison::NotEqual,
                    RowOperator::Less | RowOperator::LessOrEqual => Comparison::LessOrEqual,
                    RowOperator::Greater | RowOperator::GreaterOrEqual => {
                        Comparison::GreaterOrEqual
                    }
                };
                self.compared(self.compared_column(left), kind, self.value(right).as_deref())
            }),
            Expr::InList { operand, list, negated, .. } => {
                let column = self.compared_column(super::index_conditions::unwidened(operand));
                let one = |item: &Expr| match column {
                    Some(id) => self.equal(id, self.value(item).as_deref()),
                    None => EQUAL,
                };
                let all = list.iter().map(one).sum::<f64>().min(1.0);
                if *negated { 1.0 - all } else { all }
            }
            Expr::AnyAll { operand, array, function, all } => {
                self.of_quantified(operand, function, array, *all)
            }
            Expr::Call(call) => match comparison(condition) {
                Some((left, kind, right)) => self.of_comparison(left, kind, right),
                None => match crate::explain::deparse::operator_name(call.function.oid) {
                    Some(name @ ("~~" | "~~*" | "~" | "~*" | "^@")) => {
                        self.pattern(call, name, false)
                    }
                    Some(name @ ("!~~" | "!~~*" | "!~" | "!~*")) => self.pattern(call, name, true),
                    Some("@>" | "<@" | "@@") => CONTAINS,
                    Some("&&" | "?" | "?|" | "?&" | "@?") => MATCHES,
                    Some("%" | "<%" | "%>" | "<<%" | "%>>") => MATCHES,
                    Some("<<" | "<<=" | ">>" | ">>=")
                        if *call.function.arguments == [types::oid::INET; 2] =>
                    {
                        self.sampled(call, CONTAINS).unwrap_or(CONTAINS)
                    }
                    _ => 0.333_333,
                },
            },
            _ => 0.5,
        };
        self.checked_by_sample(condition, selectivity.clamp(0.0, 1.0))
    }

    /// The selectivity of `operand op ANY (array)`, or of `ALL`.
    fn of_quantified(
        &self,
        operand: &Expr,
        function: &FunctionDef,
        array: &Expr,
        all: bool,
    ) -> f64 {
        let kind = crate::explain::deparse::operator_name(function.oid).and_then(Comparison::of);
        let one = |value: Option<&Datum>| match (self.compared_column(operand), kind) {
            (column, Some(kind)) => self.compared(column, kind, value),
            (_, None) => EQUAL,
        };
        let each: Vec<f64> = match (self.value(array).as_deref(), array) {
            (Some(Datum::Array(array)), _) => {
                array.elements.iter().map(|value| one(Some(value))).collect()
            }
            (_, Expr::Array { elements, .. }) => {
                elements.iter().map(|item| one(self.value(item).as_deref())).collect()
            }
            _ => vec![one(None); 10],
        };
        match (kind, all) {
            // For `= ANY`, assume that the array's elements are distinct. No row then matches two
            // of them, so their selectivities add up.
            (Some(Comparison::Equal), false) => each.iter().sum::<f64>().min(1.0),
            (Some(Comparison::NotEqual), true) => {
                1.0 - each.iter().map(|kept| 1.0 - kept).sum::<f64>().min(1.0)
            }
            (_, true) => each.iter().product(),
            (_, false) => 1.0 - each.iter().map(|kept| 1.0 - kept).product::<f64>(),
        }
    }

    fn of_comparison(&self, left: &Expr, kind: Comparison, right: &Expr) -> f64 {
        match (self.compared_column(left), self.compared_column(right)) {
            (Some(a), Some(b)) if a == b => match kind {
                Comparison::Equal | Comparison::LessOrEqual | Comparison::GreaterOrEqual => {
                    1.0 - self.nulls(a)
                }
                Comparison::NotEqual | Comparison::Less | Comparison::Greater => EQUAL,
            },
            (Some(a), Some(b)) if kind == Comparison::Equal => {
                (1.0 - self.nulls(a)) * (1.0 - self.nulls(b))
                    / self.distinct_in_join(a).max(self.distinct_in_join(b)).max(1.0)
            }
            (Some(_), Some(_)) => self.compared(None, kind, None),
            (column @ Some(_), None) => self.compared(column, kind, self.value(right).as_deref()),
            (None, column @ Some(_)) => {
                self.compared(column, kind.swapped(), self.value(left).as_deref())
            }
            (None, None) => self
                .of_expression(left, kind, right)
                .or_else(|| self.of_expression(right, kind, left))
                .unwrap_or_else(|| self.compared(None, kind, None)),
        }
    }

    /// The selectivity of a conjunction: by extended statistics where they apply, and otherwise
    /// assuming independence.
    pub fn all(&self, terms: &[Expr]) -> f64 {
        let (together, known) = self.together(terms);
        let others = terms.iter().zip(known).filter(|(_, known)| !known).map(|(term, _)| term);
        together * self.independent(others)
    }

    /// The selectivity of independent conditions. A lower and an upper bound on one column count as
    /// a range.
    pub fn independent<'e>(&self, terms: impl Iterator<Item = &'e Expr>) -> f64 {
        let mut product = 1.0;
        // For each column, the selectivities of its lower bound and of its upper bound.
        let mut bounds: Vec<(ColumnId, Option<f64>, Option<f64>)> = Vec::new();
        // The columns that another table bounds. The two ends of such a range are rarely independent.
        let mut joined = Vec::new();
        let source = |id| self.instance(id).map(|(first, _)| first);
        for term in terms {
            let this = self.of(term);
            let Some((id, lower)) = bound_of(self, term) else {
                product *= this;
                continue;
            };
            if !walk::all_columns(term, &|other| other == id) {
                if walk::all_columns(term, &|other| source(other) == source(id))
                    && source(id).is_some()
                {
                    product *= this;
                    continue;
                }
                joined.push(id);
            }
            let place = match bounds.iter().position(|known| known.0 == id) {
                Some(place) => place,
                None => {
                    bounds.push((id, None, None));
                    bounds.len() - 1
                }
            };
            let slot = if lower { &mut bounds[place].1 } else { &mut bounds[place].2 };
            *slot = Some(slot.map_or(this, |known: f64| known.min(this)));
        }
        for (id, low, high) in bounds {
            product *= match (low, high) {
                (Some(low), Some(high))
                    if joined.contains(&id)
                        || [low, high].iter().any(|end| (end - RANGE).abs() < 1e-9) =>
                {
                    BETWEEN
                }
                (Some(low), Some(high)) => {
                    // Combine the selectivities of the lower and the upper bound. Each of them
                    // excludes the NULLs, so `low + high - 1` subtracts the NULLs twice; add them
                    // back once.
                    (low + high - 1.0 + self.nulls(id)).max(self.least_share(id))
                }
                (low, high) => low.or(high).unwrap_or(1.0),
            };
        }
        product
    }
}

/// Replaces the values in a column's statistics with their sort keys. The bounds of the histogram are
/// evenly spaced in byte order, which makes them a sample for any other order.
fn of_sort_keys(column: &ColumnStatistics, format: &KeyFormat) -> Option<Box<ColumnStatistics>> {
    let mut column = Box::new(column.clone());
    let common = column.most_common.iter_mut().map(|known| &mut known.0);
    for value in common.chain(&mut column.histogram) {
        *value = format.keyed(value).ok()?;
    }
    column.histogram.sort_by(types::compare::compare);
    Some(column)
}

/// The selectivity of an equality with a constant, or with a value known only at run time (`None`).
pub fn equal_fraction(column: &ColumnStatistics, distinct: f64, value: Option<&Datum>) -> f64 {
    let Some(value) = value else {
        // The value is not known, so use the average frequency of all values. Treating it as an
        // uncommon value would give 0 if all values are in the most common list, and the plan would
        // then expect no rows.
        return ((1.0 - column.null_fraction) / distinct.max(1.0)).clamp(0.0, 1.0);
    };
    let mut common = 0.0;
    for (known, fraction) in &column.most_common {
        if is_alike(value, known) {
            return *fraction;
        }
        common += fraction;
    }
    let rest = (distinct - column.most_common.len() as f64).max(1.0);
    ((1.0 - column.null_fraction - common).max(0.0) / rest).min(1.0)
}

/// Whether two values are equal for the purpose of an estimate. Their types may be different but
/// related.
pub(crate) fn is_alike(left: &Datum, right: &Datum) -> bool {
    if std::mem::discriminant(left) == std::mem::discriminant(right) {
        return same_datum(left, right) || same_padded(left, right);
    }
    order_of(left, right) == Some(Ordering::Equal)
}

/// Compares strings without trailing blanks: `character(n)` values are stored padded, and constants
/// are not.
pub fn same_padded(left: &Datum, right: &Datum) -> bool {
    match (left, right) {
        (Datum::Text(left), Datum::Text(right)) => {
            left.trim_end_matches(' ') == right.trim_end_matches(' ')
        }
        _ => false,
    }
}

/// If the term compares a column with a bound, returns the column and whether it is a lower bound.
fn bound_of(estimator: &Estimator<'_>, term: &Expr) -> Option<(ColumnId, bool)> {
    let (left, kind, right) = comparison_or_negation(term)?;
    let (id, kind) = match (estimator.compared_column(left), estimator.compared_column(right)) {
        (Some(id), None) => (id, kind),
        (None, Some(id)) => (id, kind.swapped()),
        // In a join, the smaller table is taken to hold the bounds.
        (Some(a), Some(b)) => {
            match estimator.table_rows(a).partial_cmp(&estimator.table_rows(b))? {
                Ordering::Greater => (a, kind),
                Ordering::Less => (b, kind.swapped()),
                Ordering::Equal => return None,
            }
        }
        (None, None) => return None,
    };
    match kind {
        Comparison::Greater | Comparison::GreaterOrEqual => Some((id, true)),
        Comparison::Less | Comparison::LessOrEqual => Some((id, false)),
        _ => None,
    }
}

/// Maps a number, time or date to a scalar for interpolation. Dates and timestamps share one scale.
pub(super) fn ordinal(value: &Datum) -> Option<f64> {
    Some(match value {
        Datum::Int2(value) => f64::from(*value),
        Datum::Int4(value) => f64::from(*value),
        Datum::Int8(value) | Datum::Time(value) => *value as f64,
        Datum::Float4(value) => f64::from(*value),
        Datum::Float8(value) => *value,
        Datum::Numeric(value) => value.to_f64(),
        Datum::Oid(value) => f64::from(*value),
        Datum::Date(days) => f64::from(*days) * 86_400e6,
        Datum::Timestamp(micros) | Datum::TimestampTz(micros) => *micros as f64,
        _ => return None,
    })
}

pub fn order_of(left: &Datum, right: &Datum) -> Option<Ordering> {
    if let (Some(left), Some(right)) = (ordinal(left), ordinal(right)) {
        return left.partial_cmp(&right);
    }
    if std::mem::discriminant(left) == std::mem::discriminant(right) {
        return Some(types::compare::compare(left, right));
    }
    None
}

/// The position of `value` between `low` and `high`, from 0 to 1. A string is converted to a number
/// by reading the bytes after the bounds' common prefix as base-256 digits.
fn between(low: &Datum, value: &Datum, high: &Datum) -> f64 {
    fn bytes(value: &Datum) -> Option<&[u8]> {
        match value {
            Datum::Text(text) => Some(text.as_bytes()),
            Datum::Bytea(bytes) => Some(&bytes[..]),
            _ => None,
        }
    }
    let numbers = match (bytes(low), bytes(value), bytes(high)) {
        (Some(low), Some(value), Some(high)) => {
            let shared = low.iter().zip(high).take_while(|(a, b)| a == b).count();
            let digits = |bytes: &[u8]| {
                (0..6).fold(0.0, |sum, at| {
                    sum * 256.0 + f64::from(bytes.get(shared + at).copied().unwrap_or(0))
                })
            };
            Some((digits(low), digits(value), digits(high)))
        }
        _ => ordinal(low).zip(ordinal(value)).zip(ordinal(high)).map(|((a, b), c)| (a, b, c)),
    };
    match numbers {
        Some((low, value, high)) if high > low => ((value - low) / (high - low)).clamp(0.0, 1.0),
        _ => 0.5,
    }
}
