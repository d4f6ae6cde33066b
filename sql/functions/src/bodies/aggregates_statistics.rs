//! Variance, standard deviation, correlation and regression.

use types::numeric::Numeric;
use types::{Datum, SqlResult};

use crate::bodies::aggregates::NumericInputs;
use crate::bodies::arguments::{float, integer, wrong_kind};
use crate::bodies::arithmetic::float_overflow;
use crate::context::EvalContext;
use crate::definition::Accumulator;

/// The largest scale of a `numeric` that can be squared exactly, since a product keeps only 16,383
/// digits after the point.
const EXACT_SQUARE_SCALE: u16 = 8_191;
/// The maximum number of digits after the decimal point in the result of a `numeric` division.
const QUOTIENT_SCALE: i32 = 1_000;

/// Exact variance and standard deviation, from the count, the sum and the sum of squares.
pub(super) struct NumericVariance {
    rows: i64,
    inputs: NumericInputs,
    /// The first finite value. Every finite value is summed as its distance from this one, so that
    /// large values do not overflow the sums.
    origin: Option<Numeric>,
    sum: Numeric,
    squares: Numeric,
    /// A power of ten that multiplies every value's distance from `origin`. It is `None` until some
    /// distance has too many fractional digits to be squared exactly.
    factor: Option<Numeric>,
    sample: bool,
    root: bool,
}

impl NumericVariance {
    pub(super) fn new(sample: bool, root: bool) -> NumericVariance {
        NumericVariance {
            rows: 0,
            inputs: NumericInputs::default(),
            origin: None,
            sum: Numeric::zero(),
            squares: Numeric::zero(),
            factor: None,
            sample,
            root,
        }
    }
}

fn exact(argument: &Datum) -> SqlResult<Numeric> {
    match argument {
        Datum::Numeric(value) => Ok(value.clone()),
        Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) => Ok(Numeric::from(integer(argument)?)),
        other => Err(wrong_kind("numeric", other)),
    }
}

impl Accumulator for NumericVariance {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        let value = exact(&arguments[0])?;
        self.rows += 1;
        self.inputs.add(&value);
        if !value.is_finite() {
            return Ok(());
        }
        let mut value = value.sub(self.origin.get_or_insert_with(|| value.clone()))?;
        if self.factor.is_none() && value.scale() > EXACT_SQUARE_SCALE {
            let factor = Numeric::parse(&format!("1e{}", EXACT_SQUARE_SCALE + 1))?;
            self.sum = self.sum.mul(&factor)?.trim_scale();
            self.squares = self.squares.mul(&factor)?.mul(&factor)?.trim_scale();
            self.factor = Some(factor);
        }
        if let Some(factor) = &self.factor {
            value = value.mul(factor)?.trim_scale();
        }
        self.sum = self.sum.add(&value)?;
        self.squares = self.squares.add(&value.mul(&value)?)?;
        Ok(())
    }

    fn remove(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<bool> {
        let value = exact(&arguments[0])?;
        if self.factor.is_some() || !self.inputs.remove(&value) {
            return Ok(false);
        }
        if let Some(origin) = self.origin.as_ref().filter(|_| value.is_finite()) {
            let distance = value.sub(origin)?;
            self.sum = self.sum.sub(&distance)?;
            self.squares = self.squares.sub(&distance.mul(&distance)?)?;
        }
        self.rows -= 1;
        Ok(true)
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        let least = if self.sample { 2 } else { 1 };
        if self.rows < least {
            return Ok(Datum::Null);
        }
        if self.inputs.special_sum().is_some() {
            return Ok(Datum::Numeric(Numeric::nan()));
        }
        let rows = Numeric::from(self.rows);
        // Compute n·Σx² − (Σx)², the numerator of the variance. The arithmetic is exact, so the
        // result is never negative.
        let spread = rows.mul(&self.squares)?.sub(&self.sum.mul(&self.sum)?)?;
        if spread.signum() <= 0 {
            return Ok(Datum::Numeric(Numeric::zero()));
        }
        let divisor = if self.sample { Numeric::from(self.rows - 1) } else { rows.clone() };
        let divisor = rows.mul(&divisor)?;
        let variance = match &self.factor {
            None => spread.div(&divisor)?,
            Some(factor) => spread
                .round(i32::from(spread.scale()).max(QUOTIENT_SCALE))?
                .div(&divisor.mul(factor)?.mul(factor)?)?,
        };
        let result = if self.root {
            // Round the square root to the scale of the variance. It is computed with 20 extra
            // digits to avoid double-rounding errors.
            let scale = i32::from(variance.scale());
            variance.round(scale + 20)?.sqrt()?.round(scale)?
        } else {
            variance
        };
        Ok(Datum::Numeric(result))
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>() + 128
    }
}

/// Variance and standard deviation by the Youngs-Cramer algorithm, from the count, the sum, and the
/// sum of squared distances from the mean.
pub(super) struct FloatVariance {
    rows: f64,
    sum: f64,
    distances: f64,
    sample: bool,
    root: bool,
}

impl FloatVariance {
    pub(super) fn new(sample: bool, root: bool) -> FloatVariance {
        FloatVariance { rows: 0.0, sum: 0.0, distances: 0.0, sample, root }
    }
}

impl Accumulator for FloatVariance {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        let value = float(&arguments[0])?;
        let before = self.sum;
        self.rows += 1.0;
        self.sum += value;
        if self.rows > 1.0 {
            let distance = value * self.rows - self.sum;
            self.distances += distance * distance / (self.rows * (self.rows - 1.0));
            if self.sum.is_infinite() || self.distances.is_infinite() {
                if !before.is_infinite() && !value.is_infinite() {
                    return Err(float_overflow());
                }
                self.distances = f64::NAN;
            }
        } else if !value.is_finite() {
            self.distances = f64::NAN;
        }
        Ok(())
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        let divisor = if self.sample { self.rows - 1.0 } else { self.rows };
        if divisor <= 0.0 {
            return Ok(Datum::Null);
        }
        let variance = self.distances / divisor;
        Ok(Datum::Float8(if self.root { variance.sqrt() } else { variance }))
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }
}

#[derive(Clone, Copy)]
pub(super) enum Measure {
    Correlation,
    CovariancePopulation,
    CovarianceSample,
    AverageX,
    AverageY,
    Count,
    Intercept,
    Determination,
    Slope,
    SumXX,
    SumXY,
    SumYY,
}

/// The running sums of a linear regression of Y (first argument) on X (second).
pub(super) struct Regression {
    measure: Measure,
    rows: f64,
    sum_x: f64,
    sum_y: f64,
    xx: f64,
    yy: f64,
    xy: f64,
}

impl Regression {
    pub(super) fn new(measure: Measure) -> Regression {
        Regression { measure, rows: 0.0, sum_x: 0.0, sum_y: 0.0, xx: 0.0, yy: 0.0, xy: 0.0 }
    }

    fn value(&self) -> Option<f64> {
        if self.rows < 1.0 {
            return None;
        }
        let flat_x = self.xx == 0.0;
        let flat_y = self.yy == 0.0;
        match self.measure {
            Measure::Count => None,
            Measure::SumXX => Some(self.xx),
            Measure::SumXY => Some(self.xy),
            Measure::SumYY => Some(self.yy),
            Measure::AverageX => Some(self.sum_x / self.rows),
            Measure::AverageY => Some(self.sum_y / self.rows),
            Measure::CovariancePopulation => Some(self.xy / self.rows),
            Measure::CovarianceSample => (self.rows >= 2.0).then(|| self.xy / (self.rows - 1.0)),
            Measure::Correlation => {
                (!flat_x && !flat_y).then(|| self.xy / (self.xx * self.yy).sqrt())
            }
            Measure::Determination => match (flat_x, flat_y) {
                (true, _) => None,
                (false, true) => Some(1.0),
                (false, false) => Some(self.xy * self.xy / (self.xx * self.yy)),
            },
            Measure::Slope => (!flat_x).then(|| self.xy / self.xx),
            Measure::Intercept => {
                (!flat_x).then(|| (self.sum_y - self.sum_x * self.xy / self.xx) / self.rows)
            }
        }
    }
}

impl Accumulator for Regression {
    fn add(&mut self, _: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<()> {
        let (y, x) = (float(&arguments[0])?, float(&arguments[1])?);
        if matches!(self.measure, Measure::Count) {
            self.rows += 1.0;
            return Ok(());
        }
        let known_x = !self.sum_x.is_infinite() && !x.is_infinite();
        let known_y = !self.sum_y.is_infinite() && !y.is_infinite();
        self.rows += 1.0;
        self.sum_x += x;
        self.sum_y += y;
        if self.rows > 1.0 {
            let (dx, dy) = (x * self.rows - self.sum_x, y * self.rows - self.sum_y);
            let scale = 1.0 / (self.rows * (self.rows - 1.0));
            self.xx += dx * dx * scale;
            self.yy += dy * dy * scale;
            self.xy += dx * dy * scale;
            let overflow = (self.sum_x.is_infinite() || self.xx.is_infinite()) && known_x
                || (self.sum_y.is_infinite() || self.yy.is_infinite()) && known_y
                || self.xy.is_infinite() && known_x && known_y;
            if overflow {
                return Err(float_overflow());
            }
            for sum in [&mut self.xx, &mut self.yy, &mut self.xy] {
                if sum.is_infinite() {
                    *sum = f64::NAN;
                }
            }
        } else {
            if !x.is_finite() {
                (self.xx, self.xy) = (f64::NAN, f64::NAN);
            }
            if !y.is_finite() {
                (self.yy, self.xy) = (f64::NAN, f64::NAN);
            }
        }
        Ok(())
    }

    fn result(&mut self, _: &dyn EvalContext) -> SqlResult<Datum> {
        if matches!(self.measure, Measure::Count) {
            return Ok(Datum::Int8(self.rows as i64));
        }
        Ok(self.value().map_or(Datum::Null, Datum::Float8))
    }

    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }
}
