//! The definitions of the core aggregates, and the accumulators for count, sum, avg, min, max, and
//! the boolean and bitwise aggregates.

use std::cmp::Ordering;

use types::numeric::Numeric;
use types::{Datum, Interval, Oid, Row, SqlResult, datetime};

use crate::bodies::aggregates_collect as collect;
use crate::bodies::aggregates_ordered as ordered;
use crate::bodies::aggregates_statistics as statistics;
use crate::bodies::arguments::{float, integer, out_of_range, wrong_kind};
use crate::bodies::arithmetic::float_overflow;
use crate::bodies::json_standard::Selective;
use crate::context::EvalContext;
use crate::definition::{Accumulator, AggregateDef};

macro_rules! normal_aggregates {
    ($($name:ident: $skips_null:literal $start:expr;)*) => {$(
        pub(crate) static $name: AggregateDef = AggregateDef {
            start: $start,
            skips_null: $skips_null,
            kind: 'n',
        };
    )*};
}

normal_aggregates! {
    COUNT_ANY: true |_| Box::<Count>::default();
    COUNT_STAR: false |_| Box::<Count>::default();
    SUM_INTEGER: true |_| Box::new(IntegerSum::new(IntegerResult::Bigint));
    SUM_BIGINT: true |_| Box::new(IntegerSum::new(IntegerResult::Numeric));
    AVERAGE_INTEGER: true |_| Box::new(IntegerSum::new(IntegerResult::Average));
    SUM_NUMERIC: true |_| Box::new(NumericSum { average: false, ..NumericSum::default() });
    AVERAGE_NUMERIC: true |_| Box::new(NumericSum { average: true, ..NumericSum::default() });
    SUM_FLOAT4: true |_| Box::<SingleSum>::default();
    SUM_FLOAT8: true |_| Box::new(FloatSum { average: false, sum: -0.0, rows: 0 });
    AVERAGE_FLOAT: true |_| Box::new(FloatSum { average: true, ..FloatSum::default() });
    SUM_INTERVAL: true |_| Box::new(IntervalSum { average: false, ..IntervalSum::default() });
    AVERAGE_INTERVAL: true |_| Box::new(IntervalSum { average: true, ..IntervalSum::default() });
    MINIMUM: true |types| Box::new(MinMax::new(types, Ordering::Less));
    MAXIMUM: true |types| Box::new(MinMax::new(types, Ordering::Greater));
    ANY_VALUE: true |types| Box::new(MinMax::new(types, Ordering::Equal));
    ALL_TRUE: true |_| Box::new(BoolAggregate { all: true, ..BoolAggregate::default() });
    ANY_TRUE: true |_| Box::new(BoolAggregate { all: false, ..BoolAggregate::default() });
    BITS_AND: true |_| Box::new(Bits { value: Datum::Null, operation: |a, b| a & b });
    BITS_OR: true |_| Box::new(Bits { value: Datum::Null, operation: |a, b| a | b });
    BITS_XOR: true |_| Box::new(Bits { value: Datum::Null, operation: |a, b| a ^ b });
    STRING_JOIN: false |_| Box::<collect::TextJoin>::default();
    BYTES_JOIN: false |_| Box::<collect::BytesJoin>::default();
    ARRAY_OF_VALUES: false |types| Box::new(collect::ArrayOfValues::new(types));
    ARRAY_OF_ARRAYS: false |types| Box::new(collect::ArrayOfArrays::new(types));
    JSON_LIST: false |types| Box::new(collect::JsonList::new(types, false));
    JSONB_LIST: false |types| Box::new(collect::JsonList::new(types, true));
    JSON_MAP: false |types| Box::new(collect::JsonMap::new(types, false));
    JSONB_MAP: false |types| Box::new(collect::JsonMap::new(types, true));
    JSON_AGG_STRICT: false |types| selective(Box::new(collect::JsonList::new(types, false)), types, Some(0), false, false);
    JSONB_AGG_STRICT: false |types| selective(Box::new(collect::JsonList::new(types, true)), types, Some(0), false, true);
    JSON_OBJECT_AGG_STRICT: false |types| selective(Box::new(collect::JsonMap::new(types, false)), types, Some(1), false, false);
    JSON_OBJECT_AGG_UNIQUE: false |types| selective(Box::new(collect::JsonMap::new(types, false)), types, None, true, false);
    JSON_OBJECT_AGG_UNIQUE_STRICT: false |types| selective(Box::new(collect::JsonMap::new(types, false)), types, Some(1), true, false);
    JSONB_OBJECT_AGG_STRICT: false |types| selective(Box::new(collect::JsonMap::new(types, true)), types, Some(1), false, true);
    JSONB_OBJECT_AGG_UNIQUE: false |types| selective(Box::new(collect::JsonMap::new(types, true)), types, None, true, true);
    JSONB_OBJECT_AGG_UNIQUE_STRICT: false |types| selective(Box::new(collect::JsonMap::new(types, true)), types, Some(1), true, true);
    VAR_POP_NUMERIC: true |_| Box::new(statistics::NumericVariance::new(false, false));
    VAR_SAMP_NUMERIC: true |_| Box::new(statistics::NumericVariance::new(true, false));
    STDDEV_POP_NUMERIC: true |_| Box::new(statistics::NumericVariance::new(false, true));
    STDDEV_SAMP_NUMERIC: true |_| Box::new(statistics::NumericVariance::new(true, true));
    VAR_POP_FLOAT: true |_| Box::new(statistics::FloatVariance::new(false, false));
    VAR_SAMP_FLOAT: true |_| Box::new(statistics::FloatVariance::new(true, false));
    STDDEV_POP_FLOAT: true |_| Box::new(statistics::FloatVariance::new(false, true));
    STDDEV_SAMP_FLOAT: true |_| Box::new(statistics::FloatVariance::new(true, true));
    CORR: true |_| Box::new(statistics::Regression::new(statistics::Measure::Correlation));
    COVAR_POP: true |_| Box::new(statistics::Regression::new(statistics::Measure::CovariancePopulation));
    COVAR_SAMP: true |_| Box::new(statistics::Regression::new(statistics::Measure::CovarianceSample));
    REGR_AVGX: true |_| Box::new(statistics::Regression::new(statistics::Measure::AverageX));
    REGR_AVGY: true |_| Box::new(statistics::Regression::new(statistics::Measure::AverageY));
    REGR_COUNT: true |_| Box::new(statistics::Regression::new(statistics::Measure::Count));
    REGR_INTERCEPT: true |_| Box::new(statistics::Regression::new(statistics::Measure::Intercept));
    REGR_R2: true |_| Box::new(statistics::Regression::new(statistics::Measure::Determination));
    REGR_SLOPE: true |_| Box::new(statistics::Regression::new(statistics::Measure::Slope));
    REGR_SXX: true |_| Box::new(statistics::Regression::new(statistics::Measure::SumXX));
    REGR_SXY: true |_| Box::new(statistics::Regression::new(statistics::Measure::SumXY));
    REGR_SYY: true |_| Box::new(statistics::Regression::new(statistics::Measure::SumYY));
}

macro_rules! ordered_aggregates {
    ($($name:ident: $kind:literal $start:expr;)*) => {$(
        pub(crate) static $name: AggregateDef = AggregateDef {
            start: $start,
            skips_null: false,
            kind: $kind,
        };
    )*};
}

ordered_aggregates! {
    PERCENTILE_CONT: 'o' |_| Box::new(ordered::Percentile::new(true));
    PERCENTILE_DISC: 'o' |_| Box::new(ordered::Percentile::new(false));
    MODE: 'o' |types| Box::new(ordered::Mode::new(types));
    RANK: 'h' |types| Box::new(ordered::Hypothetical::new(ordered::RankFunction::Rank, types));
    DENSE_RANK: 'h' |types| Box::new(ordered::Hypothetical::new(ordered::RankFunction::DenseRank, types));
    PERCENT_RANK: 'h' |types| Box::new(ordered::Hypothetical::new(ordered::RankFunction::PercentRank, types));
    CUME_DIST: 'h' |types| Box::new(ordered::Hypothetical::new(ordered::RankFunction::CumulativeDistribution, types));
}

fn selective(
    inner: Box<dyn Accumulator>,
    types: &[Oid],
    absent_at: Option<usize>,
    unique: bool,
    binary: bool,
) -> Box<dyn Accumulator> {
    Box::new(Selective::new(inner, types, absent_at, unique, binary))
}

#[derive(Default)]
struct Count {
    rows: i64,
}

impl Accumulator for Count {
    fn add(&mut self, _: &dyn EvalContext, _: &[Datum]) -> SqlResult<()> {
        self.rows = self.rows.checked_add(1).ok_or_else(|| out_of_range("bigint"))?;
        Ok(())
    }

    fn remove(&mut self, _: &dyn EvalContext, _: &[Datum]) -> SqlResult<bool> {
        self.rows -= 1;
        Ok(true)
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        Ok(Datum::Int8(self.rows))
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }

    fn state(&self) -> Option<Row> {
        Some(vec![Datum::Int8(self.rows)])
    }

    fn merge(&mut self, _: &dyn EvalContext, state: &[Datum]) -> SqlResult<()> {
        let rows = integer(&state[0])?;
        self.rows = self.rows.checked_add(rows).ok_or_else(|| out_of_range("bigint"))?;
        Ok(())
    }
}

enum IntegerResult {
    Bigint,
    Numeric,
    Average,
}

/// The accumulator for sums of integers. Its 128-bit sum cannot overflow, because that would take
/// 2^64 rows.
struct IntegerSum {
    sum: i128,
    rows: i64,
    wanted: IntegerResult,
}

impl IntegerSum {
    fn new(wanted: IntegerResult) -> IntegerSum {
        IntegerSum { sum: 0, rows: 0, wanted }
    }
}

impl Accumulator for IntegerSum {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        self.sum += i128::from(integer(&arguments[0])?);
        self.rows += 1;
        Ok(())
    }

    fn remove(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<bool> {
        self.sum -= i128::from(integer(&arguments[0])?);
        self.rows -= 1;
        Ok(true)
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        if self.rows == 0 {
            return Ok(Datum::Null);
        }
        match self.wanted {
            IntegerResult::Bigint => {
                i64::try_from(self.sum).map(Datum::Int8).map_err(|_| out_of_range("bigint"))
            }
            IntegerResult::Numeric => Ok(Datum::Numeric(Numeric::from(self.sum))),
            IntegerResult::Average => {
                let average = Numeric::from(self.sum).div(&Numeric::from(self.rows))?;
                Ok(Datum::Numeric(average))
            }
        }
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }

    fn state(&self) -> Option<Row> {
        let halves = [(self.sum >> 64) as i64, self.sum as i64];
        Some([halves[0], halves[1], self.rows].map(Datum::Int8).into())
    }

    fn merge(&mut self, _: &dyn EvalContext, state: &[Datum]) -> SqlResult<()> {
        let (high, low) = (integer(&state[0])?, integer(&state[1])?);
        self.sum += (i128::from(high) << 64) | i128::from(low as u64);
        self.rows += integer(&state[2])?;
        Ok(())
    }
}

/// What a sum of `numeric` values does not show, but the removal of a value needs: the values that
/// are not finite, and the largest scale, which is the scale of the sum.
#[derive(Default)]
pub(super) struct NumericInputs {
    /// The numbers of NaN, positive infinity and negative infinity.
    special: [u64; 3],
    largest_scale: u16,
    with_largest_scale: u64,
}

impl NumericInputs {
    fn count_of(&mut self, special: &Numeric) -> &mut u64 {
        &mut self.special[if special.is_nan() { 0 } else { 1 + usize::from(special.signum() < 0) }]
    }

    pub(super) fn add(&mut self, value: &Numeric) {
        if !value.is_finite() {
            *self.count_of(value) += 1;
            return;
        }
        match value.scale().cmp(&self.largest_scale) {
            Ordering::Less => {}
            Ordering::Equal => self.with_largest_scale += 1,
            Ordering::Greater => (self.largest_scale, self.with_largest_scale) = (value.scale(), 1),
        }
    }

    /// Returns `false` if the value is the last with the largest scale. The sum must then be computed
    /// again.
    pub(super) fn remove(&mut self, value: &Numeric) -> bool {
        if !value.is_finite() {
            *self.count_of(value) -= 1;
        } else if value.scale() == self.largest_scale {
            self.with_largest_scale -= 1;
            return self.with_largest_scale > 0;
        }
        true
    }

    /// The sum of all values, if one of them is not finite.
    pub(super) fn special_sum(&self) -> Option<Numeric> {
        match self.special {
            [0, 0, 0] => None,
            [0, _, 0] => Some(Numeric::infinity()),
            [0, 0, _] => Some(Numeric::negative_infinity()),
            _ => Some(Numeric::nan()),
        }
    }
}

#[derive(Default)]
struct NumericSum {
    /// The sum of the finite values.
    finite: Option<Numeric>,
    inputs: NumericInputs,
    rows: i64,
    average: bool,
}

impl NumericSum {
    fn sum(&self) -> Option<Numeric> {
        self.inputs.special_sum().or_else(|| self.finite.clone())
    }
}

impl Accumulator for NumericSum {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        let Datum::Numeric(value) = &arguments[0] else {
            return Err(wrong_kind("numeric", &arguments[0]));
        };
        if value.is_finite() {
            self.finite = Some(match &self.finite {
                Some(sum) => sum.add(value)?,
                None => value.clone(),
            });
        }
        self.inputs.add(value);
        self.rows += 1;
        Ok(())
    }

    fn remove(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<bool> {
        let Datum::Numeric(value) = &arguments[0] else {
            return Err(wrong_kind("numeric", &arguments[0]));
        };
        if let Some(sum) = self.finite.as_mut().filter(|_| value.is_finite()) {
            *sum = sum.sub(value)?;
        }
        self.rows -= 1;
        Ok(self.inputs.remove(value))
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        let Some(sum) = self.sum() else { return Ok(Datum::Null) };
        Ok(Datum::Numeric(if self.average { sum.div(&Numeric::from(self.rows))? } else { sum }))
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + 64
    }

    fn state(&self) -> Option<Row> {
        let sum = self.sum().map_or(Datum::Null, Datum::Numeric);
        Some(vec![sum, Datum::Int8(self.rows)])
    }

    fn merge(&mut self, context: &dyn EvalContext, state: &[Datum]) -> SqlResult<()> {
        if !state[0].is_null() {
            self.add(context, &state[..1])?;
            self.rows += integer(&state[1])? - 1;
        }
        Ok(())
    }
}

#[derive(Default)]
struct SingleSum {
    sum: Option<f32>,
}

impl Accumulator for SingleSum {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        let value = crate::bodies::arguments::float4(arguments, 0)?;
        // Start from the first value, not from 0, so that the sum of negative zeros is negative
        // zero.
        let Some(before) = self.sum else {
            self.sum = Some(value);
            return Ok(());
        };
        let after = before + value;
        if after.is_infinite() && before.is_finite() && value.is_finite() {
            return Err(float_overflow());
        }
        self.sum = Some(after);
        Ok(())
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        Ok(self.sum.map_or(Datum::Null, Datum::Float4))
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }
}

#[derive(Default)]
struct FloatSum {
    sum: f64,
    rows: u64,
    average: bool,
}

impl Accumulator for FloatSum {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        let value = float(&arguments[0])?;
        let after = self.sum + value;
        if after.is_infinite() && self.sum.is_finite() && value.is_finite() {
            return Err(float_overflow());
        }
        self.sum = after;
        self.rows += 1;
        Ok(())
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        Ok(match self.rows {
            0 => Datum::Null,
            rows if self.average => Datum::Float8(self.sum / rows as f64),
            _ => Datum::Float8(self.sum),
        })
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }
}

#[derive(Default)]
struct IntervalSum {
    sum: Interval,
    rows: u64,
    average: bool,
}

impl Accumulator for IntervalSum {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        let value = crate::bodies::arguments::interval(arguments, 0)?;
        self.sum = datetime::interval_add(&self.sum, &value)?;
        self.rows += 1;
        Ok(())
    }

    fn remove(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<bool> {
        let value = crate::bodies::arguments::interval(arguments, 0)?;
        self.sum = datetime::interval_sub(&self.sum, &value)?;
        self.rows -= 1;
        Ok(true)
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        if self.rows == 0 {
            return Ok(Datum::Null);
        }
        let result = match self.average {
            true => datetime::interval_div(&self.sum, self.rows as f64)?,
            false => self.sum,
        };
        Ok(Datum::Interval(result.into()))
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }
}

/// The accumulator of `min` (`wanted` is `Less`), `max` (`Greater`) and `any_value` (`Equal`).
/// `any_value` keeps the first value.
struct MinMax {
    value: Datum,
    wanted: Ordering,
    padded: bool,
}

impl MinMax {
    fn new(types: &[Oid], wanted: Ordering) -> MinMax {
        MinMax { value: Datum::Null, wanted, padded: types.first() == Some(&types::oid::BPCHAR) }
    }
}

impl Accumulator for MinMax {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        let candidate = &arguments[0];
        let order = match (&self.value, candidate) {
            (Datum::Null, _) => {
                self.value = candidate.clone();
                return Ok(());
            }
            (Datum::Text(held), Datum::Text(new)) if self.padded => {
                types::compare::compare_bpchar(new, held)
            }
            (held, new) => types::compare::compare(new, held),
        };
        if self.wanted != Ordering::Equal && order == self.wanted {
            self.value = candidate.clone();
        }
        Ok(())
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        Ok(self.value.clone())
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + crate::bodies::aggregates_collect::datum_bytes(&self.value)
    }

    fn state(&self) -> Option<Row> {
        Some(vec![self.value.clone()])
    }

    fn merge(&mut self, context: &dyn EvalContext, state: &[Datum]) -> SqlResult<()> {
        if state[0].is_null() { Ok(()) } else { self.add(context, state) }
    }
}

#[derive(Default)]
struct BoolAggregate {
    all: bool,
    rows: u64,
    true_rows: u64,
}

impl Accumulator for BoolAggregate {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        self.rows += 1;
        self.true_rows += u64::from(crate::bodies::arguments::boolean(arguments, 0)?);
        Ok(())
    }

    fn remove(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<bool> {
        self.rows -= 1;
        self.true_rows -= u64::from(crate::bodies::arguments::boolean(arguments, 0)?);
        Ok(true)
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        Ok(match self.rows {
            0 => Datum::Null,
            rows if self.all => Datum::Bool(self.true_rows == rows),
            _ => Datum::Bool(self.true_rows > 0),
        })
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }

    fn state(&self) -> Option<Row> {
        let counts = [self.rows, self.true_rows];
        Some(counts.map(|count| Datum::Int8(count.cast_signed())).into())
    }

    fn merge(&mut self, _: &dyn EvalContext, state: &[Datum]) -> SqlResult<()> {
        self.rows += integer(&state[0])?.cast_unsigned();
        self.true_rows += integer(&state[1])?.cast_unsigned();
        Ok(())
    }
}

struct Bits {
    value: Datum,
    operation: fn(i64, i64) -> i64,
}

impl Accumulator for Bits {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        let new = &arguments[0];
        self.value = match (&self.value, new) {
            (Datum::Null, new) => new.clone(),
            (held, Datum::Int2(_)) => {
                Datum::Int2((self.operation)(integer(held)?, integer(new)?) as i16)
            }
            (held, Datum::Int4(_)) => {
                Datum::Int4((self.operation)(integer(held)?, integer(new)?) as i32)
            }
            (held, new) => Datum::Int8((self.operation)(integer(held)?, integer(new)?)),
        };
        Ok(())
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        Ok(self.value.clone())
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }
}
