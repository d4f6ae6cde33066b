//! `bit` and `varbit`: strings of bits.

use std::cmp::Ordering;
use std::fmt;

use crate::error::{SqlError, SqlResult};
use crate::sqlstate;

/// Longest bit string, in bits.
const MAX_BITS: usize = i32::MAX as usize - 7;

/// A bit string. The first bit is the highest bit of the first byte, and unused bits of the last
/// byte are zero.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct BitString {
    length: usize,
    bytes: Vec<u8>,
}

fn too_large() -> SqlError {
    SqlError::new(
        sqlstate::PROGRAM_LIMIT_EXCEEDED,
        format!("bit string length exceeds the maximum allowed ({MAX_BITS})"),
    )
}

fn different_sizes(verb: &str) -> SqlError {
    SqlError::new(
        sqlstate::STRING_DATA_LENGTH_MISMATCH,
        format!("cannot {verb} bit strings of different sizes"),
    )
}

impl BitString {
    /// A string of `length` zero bits.
    pub fn zeros(length: usize) -> SqlResult<BitString> {
        if length > MAX_BITS {
            return Err(too_large());
        }
        limits::reserve(length / 8);
        Ok(BitString { length, bytes: vec![0; length.div_ceil(8)] })
    }

    /// Builds a string from the first `length` bits of `bytes`. Returns `None` if `length` exceeds
    /// `MAX_BITS`, or if `bytes` is longer or shorter than those bits need.
    pub fn from_bytes(length: usize, bytes: &[u8]) -> Option<BitString> {
        if length > MAX_BITS || bytes.len() != length.div_ceil(8) {
            return None;
        }
        let mut result = BitString { length, bytes: bytes.to_vec() };
        result.clear_tail();
        Some(result)
    }

    fn clear_tail(&mut self) {
        let used = self.length % 8;
        if used > 0
            && let Some(last) = self.bytes.last_mut()
        {
            *last &= 0xff << (8 - used);
        }
    }

    pub fn len(&self) -> usize {
        self.length
    }

    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Parses a bit string in binary (`101` or `b101`) or hexadecimal (`x1F`).
    pub fn parse(text: &str) -> SqlResult<BitString> {
        let wrong = |character: char, base: &str| {
            SqlError::new(
                sqlstate::INVALID_TEXT_REPRESENTATION,
                format!("\"{character}\" is not a valid {base} digit"),
            )
        };
        let (body, width) = match text.as_bytes().first() {
            Some(b'b' | b'B') => (&text[1..], 1),
            Some(b'x' | b'X') => (&text[1..], 4),
            _ => (text, 1),
        };
        let mut result = BitString::zeros(body.len().saturating_mul(width))?;
        let mut position = 0;
        for character in body.chars() {
            limits::check();
            let value = match width {
                1 => character.to_digit(2).ok_or_else(|| wrong(character, "binary"))?,
                _ => character.to_digit(16).ok_or_else(|| wrong(character, "hexadecimal"))?,
            };
            for bit in (0..width).rev() {
                result.set(position, value >> bit & 1 == 1);
                position += 1;
            }
        }
        Ok(result)
    }

    /// The lowest `length` bits of an integer, sign-extended.
    pub fn from_integer(value: i64, length: usize) -> SqlResult<BitString> {
        let mut result = BitString::zeros(length)?;
        if value < 0 {
            result.bytes.fill(0xff);
            result.clear_tail();
        }
        for position in length.saturating_sub(64)..length {
            let shift = length - 1 - position;
            result.set(position, value >> shift & 1 == 1);
        }
        Ok(result)
    }

    /// Converts the string to an integer, with the last bit as the lowest. Returns `None` if the
    /// string has more than `width` bits.
    pub fn to_integer(&self, width: usize) -> Option<i64> {
        if self.length > width {
            return None;
        }
        let value = (0..self.length)
            .fold(0u64, |value, position| value << 1 | u64::from(self.get(position)));
        Some(value as i64)
    }

    pub fn get(&self, position: usize) -> bool {
        self.bytes.get(position / 8).is_some_and(|byte| byte >> (7 - position % 8) & 1 == 1)
    }

    /// Sets one bit. A position past the end is ignored.
    pub fn set(&mut self, position: usize, value: bool) {
        let mask = 0x80 >> (position % 8);
        if position < self.length
            && let Some(byte) = self.bytes.get_mut(position / 8)
        {
            *byte = if value { *byte | mask } else { *byte & !mask };
        }
    }

    pub fn count_ones(&self) -> i64 {
        self.bytes.iter().map(|byte| i64::from(byte.count_ones())).sum()
    }

    /// The eight bits from the 0-based position `start`. Bits outside the string are zero.
    fn eight_bits(&self, start: i64) -> u8 {
        let byte = |index| usize::try_from(index).ok().and_then(|index| self.bytes.get(index));
        let pair = [0, 1].map(|next| byte(start.div_euclid(8) + next).copied().unwrap_or(0));
        (u16::from_be_bytes(pair) << start.rem_euclid(8)).to_be_bytes()[0]
    }

    /// `length` bits from the 0-based position `start`. Bits outside the string are zero.
    fn window(&self, start: i64, length: usize) -> BitString {
        limits::reserve(length / 8);
        let bytes = (0..length.div_ceil(8) as i64).map(|index| {
            limits::check();
            self.eight_bits(start.saturating_add(8 * index))
        });
        let mut result = BitString { length, bytes: bytes.collect() };
        result.clear_tail();
        result
    }

    /// Up to `length` bits from the 0-based position `start`.
    pub fn slice(&self, start: usize, length: usize) -> BitString {
        let start = start.min(self.length);
        self.window(start as i64, length.min(self.length - start))
    }

    /// SQL's `substring`: positions from 1, a negative length is an error.
    pub fn substring(&self, start: i32, length: Option<i32>) -> SqlResult<BitString> {
        let first = i64::from(start) - 1;
        let end = match length {
            None => self.length as i64,
            Some(length) if length < 0 => {
                return Err(SqlError::new(
                    sqlstate::SUBSTRING_ERROR,
                    "negative substring length not allowed",
                ));
            }
            Some(length) => (first + i64::from(length)).min(self.length as i64),
        };
        let first = first.max(0);
        if end <= first {
            return Ok(BitString::default());
        }
        Ok(self.slice(first as usize, (end - first) as usize))
    }

    pub fn concat(&self, other: &BitString) -> SqlResult<BitString> {
        let length = self.length + other.length;
        if length > MAX_BITS {
            return Err(too_large());
        }
        let mut result = other.window(-(self.length as i64), length);
        result.bytes.iter_mut().zip(&self.bytes).for_each(|(byte, own)| *byte |= own);
        Ok(result)
    }

    /// `overlay(self placing other from start for length)`.
    pub fn overlay(&self, other: &BitString, start: i32, length: i32) -> SqlResult<BitString> {
        if start <= 0 {
            return Err(SqlError::new(
                sqlstate::SUBSTRING_ERROR,
                "negative substring length not allowed",
            ));
        }
        let end = start.checked_add(length).ok_or_else(|| {
            SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range")
        })?;
        let head = self.substring(1, Some(start - 1))?;
        let tail = self.substring(end, None)?;
        head.concat(other)?.concat(&tail)
    }

    /// The 1-based position of `needle`; 0 if it does not occur.
    pub fn position(&self, needle: &BitString) -> usize {
        if needle.length == 0 {
            return usize::from(self.length > 0);
        }
        if needle.length > self.length {
            return 0;
        }
        let matches_at = |start: usize| {
            needle.bytes.iter().zip((0..).step_by(8)).all(|(byte, at)| {
                limits::check();
                let unused = (at + 8_usize).saturating_sub(needle.length);
                self.eight_bits((start + at) as i64) & 0xff << unused == *byte
            })
        };
        (0..=self.length - needle.length).position(matches_at).map_or(0, |start| start + 1)
    }

    /// Applies a bitwise operator to two strings of equal length.
    pub fn combine(
        &self,
        other: &BitString,
        verb: &str,
        with: fn(u8, u8) -> u8,
    ) -> SqlResult<BitString> {
        if self.length != other.length {
            return Err(different_sizes(verb));
        }
        let bytes = self.bytes.iter().zip(&other.bytes).map(|(a, b)| with(*a, *b)).collect();
        Ok(BitString { length: self.length, bytes })
    }

    pub fn complement(&self) -> BitString {
        let bytes = self.bytes.iter().map(|byte| !byte).collect();
        let mut result = BitString { length: self.length, bytes };
        result.clear_tail();
        result
    }

    /// Shifts left by `count`, or right if it is negative. The length is unchanged, and vacated
    /// bits are zero.
    pub fn shift_left(&self, count: i64) -> BitString {
        self.window(count, self.length)
    }

    /// Truncates, or pads with zeros on the right.
    pub fn resized(&self, length: usize) -> SqlResult<BitString> {
        if length <= self.length {
            return Ok(self.slice(0, length));
        }
        let mut result = BitString::zeros(length)?;
        result.bytes[..self.bytes.len()].copy_from_slice(&self.bytes);
        Ok(result)
    }
}

impl fmt::Display for BitString {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (0..self.length).try_for_each(|position| {
            limits::check();
            formatter.write_str(if self.get(position) { "1" } else { "0" })
        })
    }
}

impl Ord for BitString {
    /// Compares the bytes first and then the lengths, as PostgreSQL's `bit_cmp` does.
    fn cmp(&self, other: &BitString) -> Ordering {
        let common = self.bytes.len().min(other.bytes.len());
        self.bytes[..common].cmp(&other.bytes[..common]).then(self.length.cmp(&other.length))
    }
}

impl PartialOrd for BitString {
    fn partial_cmp(&self, other: &BitString) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bits(text: &str) -> BitString {
        BitString::parse(text).expect("valid")
    }

    #[test]
    fn bit_strings_convert_from_text_and_integers() {
        assert_eq!(bits("x1F").to_string(), "00011111");
        assert_eq!(bits("101").to_string(), "101");
        assert_eq!(BitString::from_integer(-3, 4).expect("short").to_string(), "1101");
        assert_eq!(BitString::from_integer(44, 10).expect("short").to_string(), "0000101100");
        assert_eq!(bits("101").to_integer(32), Some(5));
        assert!(BitString::parse("12").is_err());
        assert!(BitString::parse("xg").is_err());
    }

    #[test]
    fn bit_string_operators_match_postgresql() {
        let long = bits("1100110011");
        assert_eq!(long.substring(2, Some(4)).expect("fits").to_string(), "1001");
        assert_eq!(long.substring(-2, Some(5)).expect("fits").to_string(), "11");
        assert_eq!(long.shift_left(3).to_string(), "0110011000");
        assert_eq!(long.shift_left(-3).to_string(), "0001100110");
        assert_eq!(long.concat(&bits("01")).expect("fits").to_string(), "110011001101");
        assert_eq!(long.position(&bits("0011")), 3);
        assert_eq!(long.overlay(&bits("000"), 2, 3).expect("fits").to_string(), "1000110011");
        assert_eq!(bits("101").complement().to_string(), "010");
        assert!(bits("1") < bits("10"));
        assert!(bits("0001") < bits("1"));
    }

    #[test]
    fn bit_strings_are_cut_and_joined_at_every_offset() {
        let text = "1101001110001011110000101";
        let whole = bits(text);
        for cut in 0..=text.len() {
            let (head, tail) = text.split_at(cut);
            let zeros = "0".repeat(cut);
            assert_eq!(whole.slice(cut, usize::MAX), bits(tail));
            assert_eq!(whole.slice(0, cut), bits(head));
            assert_eq!(bits(head).concat(&bits(tail)), Ok(whole.clone()));
            assert_eq!(whole.shift_left(cut as i64), bits(&format!("{tail}{zeros}")));
            let kept = &text[..text.len() - cut];
            assert_eq!(whole.shift_left(-(cut as i64)), bits(&format!("{zeros}{kept}")));
            assert_eq!(Some(whole.position(&bits(tail)) - 1), text.find(tail));
        }
        assert_eq!(whole.position(&bits("01010")), 0);
        assert_eq!(whole.shift_left(i64::MAX).count_ones(), 0);
        assert_eq!(whole.shift_left(i64::MIN).count_ones(), 0);
        let wide = BitString::from_integer(-2, 70).expect("short");
        assert_eq!(wide, bits(&format!("{}0", "1".repeat(69))));
    }
}
