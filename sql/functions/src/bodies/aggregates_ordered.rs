//! Ordered-set and hypothetical-set aggregates: percentiles, `mode` and the rank functions.
//!
//! The executor supplies the rows in WITHIN GROUP order. Each row starts with the direct arguments,
//! which are those written before WITHIN GROUP.

use types::compare::compare_as;
use types::{Array, Datum, Oid, SqlError, SqlResult, datetime, oid, sqlstate};

use crate::bodies::aggregates_collect::datum_bytes;
use crate::bodies::arguments::{float, wrong_kind};
use crate::context::EvalContext;
use crate::definition::Accumulator;

pub(super) struct Percentile {
    continuous: bool,
    fraction: Datum,
    values: Vec<Datum>,
    bytes: usize,
}

impl Percentile {
    pub(super) fn new(continuous: bool) -> Percentile {
        Percentile { continuous, fraction: Datum::Null, values: Vec::new(), bytes: 0 }
    }

    fn at(&self, fraction: &Datum) -> SqlResult<Datum> {
        if fraction.is_null() || self.values.is_empty() {
            return Ok(Datum::Null);
        }
        let fraction = float(fraction)?;
        if !(0.0..=1.0).contains(&fraction) {
            return Err(SqlError::new(
                sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
                format!("percentile value {fraction} is not between 0 and 1"),
            ));
        }
        let count = self.values.len();
        if !self.continuous {
            let row = (fraction * count as f64).ceil().max(1.0) as usize - 1;
            return Ok(self.values[row.min(count - 1)].clone());
        }
        let place = fraction * (count - 1) as f64;
        let (low, high) = (place.floor() as usize, place.ceil() as usize);
        if low == high {
            return Ok(self.values[low].clone());
        }
        let proportion = place - low as f64;
        match (&self.values[low], &self.values[high]) {
            (Datum::Float8(low), Datum::Float8(high)) => {
                Ok(Datum::Float8(low + proportion * (high - low)))
            }
            (Datum::Interval(low), Datum::Interval(high)) => {
                let difference = datetime::interval_sub(high, low)?;
                let part = datetime::interval_mul(&difference, proportion)?;
                Ok(Datum::Interval(datetime::interval_add(low, &part)?.into()))
            }
            (other, _) => Err(wrong_kind("double precision or interval", other)),
        }
    }
}

impl Accumulator for Percentile {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        self.fraction = arguments[0].clone();
        if !arguments[1].is_null() {
            self.bytes += size_of::<Datum>() + datum_bytes(&arguments[1]);
            self.values.push(arguments[1].clone());
        }
        Ok(())
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        let Datum::Array(fractions) = &self.fraction else {
            return self.at(&self.fraction);
        };
        if self.values.is_empty() {
            return Ok(Datum::Null);
        }
        let elements: SqlResult<Vec<Datum>> =
            fractions.elements.iter().map(|fraction| self.at(fraction)).collect();
        let element = match self.values.first() {
            Some(Datum::Interval(_)) => oid::INTERVAL,
            Some(Datum::Int2(_)) => oid::INT2,
            Some(Datum::Int4(_)) => oid::INT4,
            Some(Datum::Int8(_)) => oid::INT8,
            Some(Datum::Numeric(_)) => oid::NUMERIC,
            Some(Datum::Float8(_)) => oid::FLOAT8,
            Some(Datum::Float4(_)) => oid::FLOAT4,
            Some(Datum::Date(_)) => oid::DATE,
            Some(Datum::Timestamp(_)) => oid::TIMESTAMP,
            Some(Datum::TimestampTz(_)) => oid::TIMESTAMPTZ,
            Some(Datum::Uuid(_)) => oid::UUID,
            Some(Datum::Bool(_)) => oid::BOOL,
            _ => oid::TEXT,
        };
        let dimensions = fractions.dimensions.clone();
        Ok(Datum::Array(Array { element, dimensions, elements: elements? }.into()))
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.bytes
    }
}

/// The state of the aggregate `mode()`, which returns the most frequent value, or the first of
/// several equally frequent ones. The input is sorted, so it is enough to count consecutive equal
/// values.
#[derive(Default)]
pub(super) struct Mode {
    ty: Oid,
    best: Datum,
    best_count: u64,
    current: Datum,
    count: u64,
}

impl Mode {
    pub(super) fn new(types: &[Oid]) -> Mode {
        Mode { ty: types.first().copied().unwrap_or_default(), ..Mode::default() }
    }
}

impl Accumulator for Mode {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        let value = &arguments[0];
        if value.is_null() {
            return Ok(());
        }
        if self.count > 0 && compare_as(self.ty, value, &self.current).is_eq() {
            self.count += 1;
        } else {
            self.current = value.clone();
            self.count = 1;
        }
        if self.count > self.best_count {
            self.best = self.current.clone();
            self.best_count = self.count;
        }
        Ok(())
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        Ok(self.best.clone())
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + datum_bytes(&self.best) + datum_bytes(&self.current)
    }
}

#[derive(Clone, Copy)]
pub(super) enum RankFunction {
    Rank,
    DenseRank,
    PercentRank,
    CumulativeDistribution,
}

/// The state of a hypothetical-set aggregate such as `rank(x) WITHIN GROUP (…)`. It ranks the
/// hypothetical row, given by the direct arguments, among the aggregated rows. The first argument
/// encodes the sort order; see [`column_orders`].
pub(super) struct Hypothetical {
    place: RankFunction,
    /// Starts with the type of each column.
    types: Vec<Oid>,
    orders: i64,
    direct: Vec<Datum>,
    rows: Vec<Vec<Datum>>,
    bytes: usize,
}

/// Encodes the WITHIN GROUP sort order of a hypothetical-set aggregate as one integer, which is
/// passed as the aggregate's first argument. Each column has two bits: one for DESC and one for
/// NULLS FIRST.
pub fn column_orders(columns: impl Iterator<Item = (bool, bool)>) -> i64 {
    columns.enumerate().fold(0, |orders, (index, (descending, nulls_first))| {
        orders | (i64::from(descending) | i64::from(nulls_first) << 1) << (2 * index.min(31))
    })
}

impl Hypothetical {
    pub(super) fn new(place: RankFunction, types: &[Oid]) -> Hypothetical {
        let types = types.to_vec();
        Hypothetical { place, types, orders: 0, direct: Vec::new(), rows: Vec::new(), bytes: 0 }
    }
}

impl Accumulator for Hypothetical {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        let Some((Datum::Int8(orders), values)) = arguments.split_first() else {
            return Err(SqlError::new(sqlstate::INTERNAL_ERROR, "an order without columns"));
        };
        let (direct, row) = values.split_at(values.len() / 2);
        if self.rows.is_empty() {
            self.orders = *orders;
            self.direct = direct.to_vec();
        }
        self.bytes += row.iter().map(|item| size_of::<Datum>() + datum_bytes(item)).sum::<usize>();
        self.rows.push(row.to_vec());
        Ok(())
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        let order = |row: &Vec<Datum>| {
            row.iter()
                .zip(&self.direct)
                .enumerate()
                .map(|(column, (item, direct))| {
                    let bits = self.orders >> (2 * column.min(31));
                    let (is_descending, nulls_first) = (bits & 1 != 0, bits & 2 != 0);
                    // The order is ascending with NULL last. If exactly one of the two values is
                    // NULL, only NULLS FIRST reverses the result. Otherwise only DESC reverses it.
                    let by_null = item.is_null() != direct.is_null();
                    let order = compare_as(self.types[column], item, direct);
                    if (by_null && nulls_first) || (!by_null && is_descending) {
                        order.reverse()
                    } else {
                        order
                    }
                })
                .find(|order| order.is_ne())
                .unwrap_or(std::cmp::Ordering::Equal)
        };
        let before = self.rows.iter().filter(|row| order(row).is_lt()).count();
        let peers = self.rows.iter().filter(|row| order(row).is_eq()).count();
        let total = self.rows.len();
        Ok(match self.place {
            RankFunction::Rank => Datum::Int8(before as i64 + 1),
            RankFunction::DenseRank => {
                let mut distinct = 0;
                let mut last: Option<&Vec<Datum>> = None;
                for row in self.rows.iter().filter(|row| order(row).is_lt()) {
                    let same = last.is_some_and(|last| {
                        let mut columns = last.iter().zip(row).zip(&self.types);
                        columns.all(|((left, right), ty)| compare_as(*ty, left, right).is_eq())
                    });
                    distinct += i64::from(!same);
                    last = Some(row);
                }
                Datum::Int8(distinct + 1)
            }
            RankFunction::PercentRank if total == 0 => Datum::Float8(0.0),
            RankFunction::PercentRank => Datum::Float8(before as f64 / total as f64),
            RankFunction::CumulativeDistribution => {
                Datum::Float8((before + peers + 1) as f64 / (total + 1) as f64)
            }
        })
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.bytes
    }
}
