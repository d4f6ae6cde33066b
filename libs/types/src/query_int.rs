//! intarray's `query_int`: a Boolean condition on the elements of an array, such as `1 & (2 | !3)`.
//! Values are [`crate::Datum::Text`] in canonical form.

use crate::boolean_query::{self, Condition, Tokens};
use crate::{SqlError, SqlResult, sqlstate};

/// The text that is not read yet.
struct Numbers<'a>(&'a str);

impl Tokens for Numbers<'_> {
    type Operand = i32;

    fn symbol(&mut self, symbol: char) -> bool {
        self.0 = self.0.trim_start_matches(' ');
        self.0.strip_prefix(symbol).map(|rest| self.0 = rest).is_some()
    }

    /// As in PostgreSQL, a leading zero makes a number octal, and a sign without digits is 0.
    fn operand(&mut self) -> SqlResult<i32> {
        let is_negative = self.symbol('-');
        let length = self.0.bytes().take_while(u8::is_ascii_digit).count();
        let (digits, rest) = self.0.split_at(length);
        if digits.is_empty() && !is_negative {
            return Err(self.syntax_error());
        }
        self.0 = rest;
        let radix = if digits.starts_with('0') { 8 } else { 10 };
        let sign = if is_negative { -1 } else { 1 };
        let append = |value: i32, digit: u32| {
            value.checked_mul(radix as i32)?.checked_add(sign * digit as i32)
        };
        let mut digits = digits.chars().map_while(|digit| digit.to_digit(radix));
        digits.try_fold(0, append).ok_or_else(|| self.syntax_error())
    }

    fn syntax_error(&self) -> SqlError {
        SqlError::new(sqlstate::SYNTAX_ERROR, "syntax error")
    }
}

pub fn parse(text: &str) -> SqlResult<Condition<i32>> {
    let mut tokens = Numbers(text);
    let condition = boolean_query::parse(&mut tokens)?;
    if tokens.0.is_empty() { Ok(condition) } else { Err(tokens.syntax_error()) }
}
