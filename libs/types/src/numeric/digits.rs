//! Arithmetic on numbers of any size, which are represented as groups of four decimal digits.

use std::cmp::Ordering;

use smallvec::SmallVec;

pub(crate) const GROUP_BASE: u32 = 10_000;
pub(crate) const GROUP_DIGITS: i32 = 4;
const POWERS: [u16; 4] = [1_000, 100, 10, 1];

/// The four-digit groups of a number, the most significant first. Up to 16 groups are stored
/// without a heap allocation.
pub type GroupVec = SmallVec<u16, 16>;

/// A number of any size, as groups of four decimal digits. Its value is `±Σ groups[i] ·
/// 10000^(weight − i)`, and it is displayed with `scale` digits after the point.
#[derive(Clone, Debug)]
pub(crate) struct Digits {
    pub negative: bool,
    pub weight: i32,
    pub scale: u16,
    pub groups: GroupVec,
}

impl Digits {
    pub fn zero(scale: i32) -> Digits {
        Digits {
            negative: false,
            weight: 0,
            scale: scale.clamp(0, i32::from(u16::MAX)) as u16,
            groups: GroupVec::new(),
        }
    }

    pub fn from_mantissa(mantissa: i128, scale: u16) -> Digits {
        let mut rest = mantissa.unsigned_abs();
        // The last fractional digit may fall inside the lowest four-digit group. Pad the rest of
        // that group with zeros.
        let padding = (GROUP_DIGITS - i32::from(scale) % GROUP_DIGITS) % GROUP_DIGITS;
        let mut groups = GroupVec::new();
        let kept = 10_u128.pow((GROUP_DIGITS - padding) as u32);
        groups.push(((rest % kept) * 10_u128.pow(padding as u32)) as u16);
        rest /= kept;
        while rest > 0 {
            groups.push((rest % u128::from(GROUP_BASE)) as u16);
            rest /= u128::from(GROUP_BASE);
        }
        groups.reverse();
        let fraction_groups = (i32::from(scale) + GROUP_DIGITS - 1) / GROUP_DIGITS;
        let weight = groups.len() as i32 - 1 - fraction_groups;
        let mut digits = Digits { negative: mantissa < 0, weight, scale, groups };
        digits.strip();
        digits
    }

    /// The value times `10^scale`, if it is an integer below `limit`.
    pub fn to_mantissa(&self, limit: i128) -> Option<i128> {
        if self.is_zero() {
            return Some(0);
        }
        if self.leading_exponent() + i32::from(self.scale) > 36 {
            return None;
        }
        let mut mantissa: i128 = 0;
        for &group in &self.groups {
            mantissa = mantissa.checked_mul(i128::from(GROUP_BASE))?.checked_add(group.into())?;
        }
        // The power of ten by which the stored digits must be multiplied, so that the mantissa has
        // exactly `scale` fractional digits.
        let shift = self.lowest_exponent() * GROUP_DIGITS + i32::from(self.scale);
        let power = 10_i128.checked_pow(shift.unsigned_abs())?;
        mantissa = if shift >= 0 { mantissa.checked_mul(power)? } else { mantissa / power };
        (mantissa < limit).then_some(if self.negative { -mantissa } else { mantissa })
    }

    pub fn is_zero(&self) -> bool {
        self.groups.iter().all(|&group| group == 0)
    }

    /// Removes zero groups at both ends; zero gets weight 0 and no sign.
    pub fn strip(&mut self) {
        while self.groups.last() == Some(&0) {
            self.groups.pop();
        }
        let leading = self.groups.iter().take_while(|&&group| group == 0).count();
        if leading > 0 {
            self.groups.drain(..leading);
            self.weight -= leading as i32;
        }
        if self.groups.is_empty() {
            self.weight = 0;
            self.negative = false;
        }
    }

    /// The place of the last four-digit group, as a power of 10,000.
    fn lowest_exponent(&self) -> i32 {
        self.weight - self.groups.len() as i32 + 1
    }

    /// The four-digit group with the place value 10,000^`exponent`; zero if it is outside the
    /// stored groups.
    pub fn group_at(&self, exponent: i32) -> u16 {
        let index = self.weight - exponent;
        usize::try_from(index).ok().and_then(|index| self.groups.get(index)).copied().unwrap_or(0)
    }

    /// The power of ten of the first digit. Leading zero groups must have been removed with
    /// `strip`.
    pub fn leading_exponent(&self) -> i32 {
        let first = self.groups.first().copied().unwrap_or(1).max(1);
        self.weight * GROUP_DIGITS + first.ilog10() as i32
    }

    /// The smallest scale that represents the value exactly.
    pub fn least_scale(&self) -> i32 {
        let Some(&last) = self.groups.last() else {
            return 0;
        };
        let zeros = POWERS.iter().rev().skip(1).take_while(|&&power| last % (power) == 0).count();
        (-self.lowest_exponent() * GROUP_DIGITS - zeros as i32).max(0)
    }

    pub fn compare(&self, other: &Digits) -> Ordering {
        match (self.is_zero(), other.is_zero()) {
            (true, true) => Ordering::Equal,
            (true, false) if other.negative => Ordering::Greater,
            (true, false) => Ordering::Less,
            (false, true) if self.negative => Ordering::Less,
            (false, true) => Ordering::Greater,
            (false, false) => match (self.negative, other.negative) {
                (false, true) => Ordering::Greater,
                (true, false) => Ordering::Less,
                (false, false) => self.compare_magnitude(other),
                (true, true) => other.compare_magnitude(self),
            },
        }
    }

    fn compare_magnitude(&self, other: &Digits) -> Ordering {
        let top = self.weight.max(other.weight);
        let bottom = self.lowest_exponent().min(other.lowest_exponent());
        if self.weight != other.weight
            && self.groups.first().is_some_and(|&group| group > 0)
            && other.groups.first().is_some_and(|&group| group > 0)
        {
            return self.weight.cmp(&other.weight);
        }
        (bottom..=top)
            .rev()
            .map(|exponent| self.group_at(exponent).cmp(&other.group_at(exponent)))
            .find(|order| order.is_ne())
            .unwrap_or(Ordering::Equal)
    }

    pub fn negate(mut self) -> Digits {
        self.negative = !self.negative;
        self
    }

    pub fn add(&self, other: &Digits) -> Digits {
        let scale = self.scale.max(other.scale);
        let mut result = if self.is_zero() {
            other.clone()
        } else if other.is_zero() {
            self.clone()
        } else if self.negative == other.negative {
            self.add_magnitude(other)
        } else {
            match self.compare_magnitude(other) {
                Ordering::Equal => Digits::zero(0),
                Ordering::Greater => self.sub_magnitude(other),
                Ordering::Less => other.sub_magnitude(self),
            }
        };
        result.scale = scale;
        result.strip();
        result
    }

    pub fn sub(&self, other: &Digits) -> Digits {
        self.add(&other.clone().negate())
    }

    fn add_magnitude(&self, other: &Digits) -> Digits {
        let top = self.weight.max(other.weight) + 1;
        let bottom = self.lowest_exponent().min(other.lowest_exponent());
        let mut groups: GroupVec = std::iter::repeat_n(0, (top - bottom + 1) as usize).collect();
        let mut carry = 0;
        for exponent in bottom..=top {
            let sum = self.group_at(exponent) + other.group_at(exponent) + carry;
            carry = u16::from(sum >= GROUP_BASE as u16);
            groups[(top - exponent) as usize] = sum - carry * GROUP_BASE as u16;
        }
        Digits { negative: self.negative, weight: top, scale: 0, groups }
    }

    /// `|self| − |other|`, where `|self|` is the larger.
    fn sub_magnitude(&self, other: &Digits) -> Digits {
        let top = self.weight;
        let bottom = self.lowest_exponent().min(other.lowest_exponent());
        let mut groups: GroupVec = std::iter::repeat_n(0, (top - bottom + 1) as usize).collect();
        let mut borrow = 0;
        for exponent in bottom..=top {
            let left = i32::from(self.group_at(exponent));
            let right = i32::from(other.group_at(exponent)) + borrow;
            borrow = i32::from(left < right);
            groups[(top - exponent) as usize] = (left - right + borrow * GROUP_BASE as i32) as u16;
        }
        Digits { negative: self.negative, weight: top, scale: 0, groups }
    }

    /// The product, rounded to `scale`.
    pub fn mul(&self, other: &Digits, scale: i32) -> Digits {
        if self.is_zero() || other.is_zero() {
            return Digits::zero(scale);
        }
        let mut sums: SmallVec<u64, 32> =
            std::iter::repeat_n(0, self.groups.len() + other.groups.len()).collect();
        for (left_index, &left) in self.groups.iter().enumerate() {
            limits::check();
            let left = u64::from(left);
            for (sum, &right) in sums[left_index + 1..].iter_mut().zip(&other.groups) {
                // This cannot overflow 64 bits: each element of `sums` receives at most 2^31
                // products, each below 10^8.
                *sum += left * u64::from(right);
            }
        }
        let mut groups: GroupVec = std::iter::repeat_n(0, sums.len()).collect();
        let mut carry = 0;
        for (group, sum) in groups.iter_mut().zip(&sums).rev() {
            let sum = sum + carry;
            *group = (sum % u64::from(GROUP_BASE)) as u16;
            carry = sum / u64::from(GROUP_BASE);
        }
        let mut product = Digits {
            negative: self.negative != other.negative,
            weight: self.weight + other.weight + 1,
            scale: self.scale.saturating_add(other.scale),
            groups,
        };
        product.round(scale);
        product
    }

    pub fn div_round(&self, other: &Digits, scale: i32) -> Digits {
        let mut quotient = self.quotient(other, scale);
        quotient.round(scale);
        quotient
    }

    pub fn div_truncated(&self, other: &Digits, scale: i32) -> Digits {
        let mut quotient = self.quotient(other, scale);
        quotient.truncate(scale);
        quotient
    }

    /// The quotient `self / other`, computed to at least one four-digit group beyond `scale` and
    /// truncated there. `other` must not be zero.
    fn quotient(&self, other: &Digits, scale: i32) -> Digits {
        if self.is_zero() {
            return Digits::zero(scale);
        }
        let (mut dividend, mut divisor) = (self.clone(), other.clone());
        dividend.strip();
        divisor.strip();
        let fraction_groups = scale.max(0) / GROUP_DIGITS + 2;
        let offset = dividend.lowest_exponent() - divisor.lowest_exponent();
        let appended = (offset + fraction_groups).max(0);
        dividend.groups.resize(dividend.groups.len() + appended as usize, 0);
        let groups = divide_groups(&dividend.groups, &divisor.groups);
        let weight = offset - appended + groups.len() as i32 - 1;
        let mut quotient =
            Digits { negative: self.negative != other.negative, weight, scale: 0, groups };
        quotient.strip();
        quotient
    }

    /// Rounds half away from zero to `scale` digits after (negative: before) the point.
    pub fn round(&mut self, scale: i32) {
        self.limit(scale, true);
    }

    /// Truncates to `scale` digits after the point.
    pub fn truncate(&mut self, scale: i32) {
        self.limit(scale, false);
    }

    fn limit(&mut self, scale: i32, round: bool) {
        self.scale = scale.clamp(0, i32::from(u16::MAX)) as u16;
        // The number of decimal digits to keep, counted from the start of the first group.
        let kept = i64::from(self.weight + 1) * i64::from(GROUP_DIGITS) + i64::from(scale);
        if kept < 0 || self.groups.is_empty() {
            *self = Digits::zero(scale);
            return;
        }
        let (whole, part) = ((kept / 4) as usize, (kept % 4) as usize);
        if whole >= self.groups.len() {
            self.strip();
            return;
        }
        let group = self.groups[whole];
        // The place value, within the four-digit `group`, of the last digit that is kept. It is
        // `GROUP_BASE` if that digit is the last one of the previous group.
        let unit = if part == 0 { GROUP_BASE } else { u32::from(POWERS[part - 1]) };
        let rest = u32::from(group) % unit;
        let up = round && rest >= unit / 2;
        self.groups.truncate(whole + 1);
        self.groups[whole] = (u32::from(group) - rest) as u16;
        if up {
            let mut carry = unit;
            let mut index = whole;
            loop {
                limits::check();
                let sum = u32::from(self.groups[index]) + carry;
                self.groups[index] = (sum % GROUP_BASE) as u16;
                carry = sum / GROUP_BASE;
                if carry == 0 {
                    break;
                }
                if index == 0 {
                    self.groups.insert(0, carry as u16);
                    self.weight += 1;
                    break;
                }
                index -= 1;
            }
        }
        self.strip();
    }
}

/// Division works on pairs of groups, which quarters the number of its steps.
const PAIR_BASE: u64 = GROUP_BASE as u64 * GROUP_BASE as u64;
type PairVec = SmallVec<u64, 24>;

/// The integer `groups` times `factor` as pairs of groups, with one more pair in front.
fn scaled_pairs(groups: &[u16], factor: u64) -> PairVec {
    let mut pairs: PairVec = std::iter::repeat_n(0, groups.len().div_ceil(2) + 1).collect();
    let mut carry = 0;
    for (pair, groups) in pairs.iter_mut().rev().zip(groups.rchunks(2)) {
        let product = pair_value(groups) * factor + carry;
        (*pair, carry) = (product % PAIR_BASE, product / PAIR_BASE);
    }
    pairs[0] = carry;
    pairs
}

fn pair_value(groups: &[u16]) -> u64 {
    groups.iter().fold(0, |value, &group| value * u64::from(GROUP_BASE) + u64::from(group))
}

/// Long division of integers in groups (Knuth, The Art of Computer Programming 2, 4.3.1, algorithm
/// D). The first group of `divisor` is not zero. The quotient may begin with zeros.
fn divide_groups(dividend: &[u16], divisor: &[u16]) -> GroupVec {
    if dividend.len() < divisor.len() {
        return SmallVec::from([0]);
    }
    let factor = PAIR_BASE / (pair_value(&divisor[..2 - divisor.len() % 2]) + 1);
    let (mut rest, divisor) = (scaled_pairs(dividend, factor), scaled_pairs(divisor, factor));
    let (rest, divisor) = (&mut rest[..], &divisor[1..]);
    let mut quotient: GroupVec = std::iter::repeat_n(0, 2 * (rest.len() - divisor.len())).collect();
    for (position, groups) in quotient.as_chunks_mut::<2>().0.iter_mut().enumerate() {
        limits::check();
        let pair = divide_once(&mut rest[position..=position + divisor.len()], divisor);
        groups[0] = (pair / u64::from(GROUP_BASE)) as u16;
        groups[1] = (pair % u64::from(GROUP_BASE)) as u16;
    }
    quotient
}

/// Returns one pair of the quotient, and leaves the remainder in all but the first pair of `rest`.
/// `rest` is one pair longer than `divisor`, whose first pair is at least half of the base.
fn divide_once(rest: &mut [u64], divisor: &[u64]) -> u64 {
    let top = rest[0] * PAIR_BASE + rest[1];
    let (mut guess, mut left) = (top / divisor[0], top % divisor[0]);
    if divisor.len() == 1 {
        rest[1] = left;
        return guess;
    }
    while left < PAIR_BASE
        && (guess >= PAIR_BASE || guess * divisor[1] > left * PAIR_BASE + rest[2])
    {
        (guess, left) = (guess - 1, left + divisor[0]);
    }
    let mut borrow = 0;
    for (pair, by) in rest[1..].iter_mut().zip(divisor).rev() {
        let product = guess * by + borrow;
        let (low, is_short) = (product % PAIR_BASE, *pair < product % PAIR_BASE);
        *pair = *pair + u64::from(is_short) * PAIR_BASE - low;
        borrow = product / PAIR_BASE + u64::from(is_short);
    }
    if rest[0] < borrow {
        // The guess was one too high: add the divisor back.
        guess -= 1;
        let mut carry = 0;
        for (pair, by) in rest[1..].iter_mut().zip(divisor).rev() {
            let sum = *pair + by + carry;
            (*pair, carry) = (sum % PAIR_BASE, sum / PAIR_BASE);
        }
    }
    guess
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_quotient_leaves_a_remainder_below_the_divisor() {
        // Such groups reach the corrections of the guess, which random ones almost never do.
        const GROUPS: [u16; 6] = [0, 1, 4_999, 5_000, 9_998, 9_999];
        let mut random = crate::random::Random(1);
        let mut number = |length: usize| {
            let mut group = || GROUPS[random.below(GROUPS.len())];
            let mut groups: GroupVec = (0..length).map(|_| group()).collect();
            groups[0] = groups[0].max(1);
            Digits { negative: false, weight: length as i32 - 1, scale: 0, groups }
        };
        for round in 0..50_000 {
            let (dividend, divisor) = (number(1 + round % 13), number(1 + round % 7));
            let rest = dividend.sub(&dividend.div_truncated(&divisor, 0).mul(&divisor, 0));
            assert!(!rest.negative && rest.compare(&divisor).is_lt(), "{dividend:?} / {divisor:?}");
        }
    }
}
