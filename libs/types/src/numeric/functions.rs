//! Rounding, roots and number theory.

use super::digits::Digits;
use super::{Form, MAX_SCALE, MIN_SIGNIFICANT_DIGITS, Numeric, clamp_scale, overflow, ten_to};
use crate::error::{SqlError, SqlResult};
use crate::sqlstate;

/// Factorials beyond this overflow the type.
const MAX_FACTORIAL: i64 = 32_177;

impl Numeric {
    /// Rounds half away from zero to `scale` digits after the point, or before it if `scale` is
    /// negative.
    pub fn round(&self, scale: i32) -> SqlResult<Numeric> {
        self.round_to_scale(scale.clamp(-MAX_SCALE - 120_000, MAX_SCALE))
    }

    pub(super) fn round_to_scale(&self, scale: i32) -> SqlResult<Numeric> {
        match self.form() {
            Form::Small { mantissa, scale: from } => {
                let drop = i32::from(from) - scale;
                if drop == 0 {
                    return Ok(self.clone());
                }
                if drop < 0
                    && let Some(value) = ten_to(drop.unsigned_abs())
                        .and_then(|factor| mantissa.checked_mul(factor))
                        .and_then(|value| Numeric::try_small(value, scale as u32))
                {
                    return Ok(value);
                }
                if (1..=36).contains(&drop) && scale >= 0 {
                    let unit = 10_i128.pow(drop as u32);
                    let rest = mantissa % unit;
                    let away = if rest.abs() >= unit / 2 { rest.signum() } else { 0 };
                    return Ok(Numeric::small(mantissa / unit + away, scale as u16));
                }
            }
            Form::Large(_) => {}
            _ => return Ok(self.clone()),
        }
        let mut digits = self.digits().unwrap_or_else(|| Digits::zero(0));
        digits.round(scale);
        Numeric::checked(digits)
    }

    /// Truncates to `scale` digits after (or, if negative, before) the point.
    pub fn trunc(&self, scale: i32) -> Numeric {
        let Some(mut digits) = self.digits() else {
            return self.clone();
        };
        digits.truncate(scale.clamp(-MAX_SCALE - 120_000, MAX_SCALE));
        Numeric::from_digits(digits)
    }

    pub fn ceil(&self) -> Numeric {
        let whole = self.trunc(0);
        if whole < *self { whole.add(&Numeric::one()).unwrap_or(whole) } else { whole }
    }

    pub fn floor(&self) -> Numeric {
        let whole = self.trunc(0);
        if whole > *self { whole.sub(&Numeric::one()).unwrap_or(whole) } else { whole }
    }

    pub fn sqrt(&self) -> SqlResult<Numeric> {
        if self.is_nan() || matches!(self.form(), Form::Infinity) {
            return Ok(self.clone());
        }
        if self.signum() < 0 {
            return Err(SqlError::new(
                sqlstate::INVALID_ARGUMENT_FOR_POWER_FUNCTION,
                "cannot take square root of a negative number",
            ));
        }
        let (weight, _) = self.leading_group();
        let scale =
            clamp_scale(MIN_SIGNIFICANT_DIGITS - (weight * 2 + 1), &[i32::from(self.scale())]);
        let digits = self.digits().unwrap_or_else(|| Digits::zero(0));
        Numeric::checked(square_root(&digits, scale))
    }

    pub fn gcd(&self, other: &Numeric) -> SqlResult<Numeric> {
        if !self.is_finite() || !other.is_finite() {
            return Ok(Numeric::nan());
        }
        let scale = i32::from(self.scale().max(other.scale()));
        let (mut left, mut right) = (self.abs(), other.abs());
        // Euclid's algorithm at least halves `right` every two iterations, so the number of
        // iterations is at most proportional to the number of digits.
        while !right.is_zero() {
            limits::check();
            let rest = left.rem(&right)?;
            left = right;
            right = rest;
        }
        left.round(scale)
    }

    pub fn lcm(&self, other: &Numeric) -> SqlResult<Numeric> {
        if !self.is_finite() || !other.is_finite() {
            return Ok(Numeric::nan());
        }
        let scale = i32::from(self.scale().max(other.scale()));
        if self.is_zero() || other.is_zero() {
            return Numeric::zero().round(scale);
        }
        let divisor = self.gcd(other)?;
        self.div_trunc(&divisor)?.mul(other)?.abs().round(scale)
    }

    pub fn factorial(number: i64) -> SqlResult<Numeric> {
        if number < 0 {
            return Err(SqlError::new(
                sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
                "factorial of a negative number is undefined",
            ));
        }
        if number > MAX_FACTORIAL {
            return Err(overflow());
        }
        let mut product = Numeric::one();
        for factor in 2..=number {
            limits::check();
            product = product.mul(&Numeric::from(factor))?;
        }
        Ok(product)
    }
}

/// The square root rounded to `scale`: Newton's method from a floating-point estimate, then an
/// exact correction of the rounding.
pub(super) fn square_root(value: &Digits, scale: i32) -> Digits {
    if value.is_zero() {
        return Digits::zero(scale);
    }
    let mut value = value.clone();
    value.strip();
    // Eight guard digits: one decides the rounding, and the rest absorb the iteration's error.
    let working = scale.max(0) + 8;
    let half = Digits::from_mantissa(5, 1);
    // Write `value` as `mantissa` · 10000^`even`, where `even` is an even number. The
    // floating-point square root of `mantissa` gives an estimate with about 15 correct digits.
    let even = value.weight & !1;
    let leading = (0..5).rfold(0.0, |lower, offset| {
        lower / 10_000.0 + f64::from(value.group_at(value.weight - offset))
    });
    let mantissa = if value.weight == even { leading } else { leading * 10_000.0 };
    let mut root = Digits::from_mantissa((mantissa.sqrt() * 1e16) as i128, 16);
    root.weight += even / 2;
    // Each iteration of Newton's method doubles the number of correct digits, so 64 iterations are
    // enough for any scale.
    for _ in 0..64 {
        let next = root.add(&value.div_truncated(&root, working)).mul(&half, working);
        let difference = next.sub(&root);
        root = next;
        // The error is about `difference² / root`. Truncation can make the last digits oscillate
        // forever, so a small enough difference counts as convergence too.
        let changed = difference.leading_exponent();
        let error = changed.min(2 * (changed + 1) - root.leading_exponent());
        if difference.is_zero() || error < 3 - working {
            break;
        }
    }
    root.round(scale);
    // `root` has been rounded twice, so its last digit can be wrong if the exact root is almost
    // halfway between two possible results. To correct the digit, square the values half a unit
    // below and above `root`, and compare the squares with the input.
    let unit = Digits::from_mantissa(1, scale.max(0) as u16);
    let half_unit = unit.mul(&half, working);
    let is_above = |midpoint: Digits| midpoint.mul(&midpoint, 2 * working).compare(&value).is_gt();
    if scale >= 0 && !root.is_zero() && is_above(root.sub(&half_unit)) {
        root.sub(&unit)
    } else if scale >= 0 && !is_above(root.add(&half_unit)) {
        root.add(&unit)
    } else {
        root
    }
}
