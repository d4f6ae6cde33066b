//! String functions. Each is named after the PostgreSQL C function that it implements
//! (`pg_proc.prosrc`). Positions count characters and start at 1.

use limits::Checked;
use types::unicode::{is_alphanumeric, lower_char, upper_char};
use types::{Array, Datum, SqlError, SqlResult, Text, oid, sqlstate};

use crate::bodies::arguments::{
    check_length, int4, int4_result, integer, invalid_parameter, out_of_range, reserve_length, text,
};
use crate::context::{EvalContext, NoSession};

macro_rules! text_functions {
    ($($name:ident: $value:ident => $result:expr;)*) => {$(
        pub(crate) fn $name(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
            let $value = text(arguments, 0)?;
            $result
        }
    )*};
}

/// Converts text to lower case by Unicode's simple case mapping, as `towlower` does.
pub(crate) fn lower_case(value: &str) -> String {
    if value.is_ascii() {
        return value.to_ascii_lowercase();
    }
    value.chars().checked().map(lower_char).collect()
}

fn capitalized(value: &str, is_ascii: bool) -> String {
    let mut result = String::with_capacity(value.len());
    let mut inside_word = false;
    for character in value.chars() {
        limits::check();
        let has_class = !is_ascii || character.is_ascii();
        result.push(match (has_class, inside_word) {
            (false, _) => character,
            (true, true) => lower_char(character),
            (true, false) => upper_char(character),
        });
        inside_word = has_class && is_alphanumeric(character);
    }
    result
}

/// Converts `value` to lower case, in the locale of `context`.
pub(crate) fn folded(context: &dyn EvalContext, value: &str) -> String {
    if context.is_ascii_locale() { value.to_ascii_lowercase() } else { lower_case(value) }
}

pub(crate) fn lower(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let value = text(arguments, 0)?;
    Ok(match value.is_ascii() || context.is_ascii_locale() {
        true => edited(value, str::make_ascii_lowercase),
        false => Datum::text(lower_case(value)),
    })
}

pub(crate) fn upper(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let value = text(arguments, 0)?;
    Ok(match value.is_ascii() || context.is_ascii_locale() {
        true => edited(value, str::make_ascii_uppercase),
        false => Datum::text(value.chars().checked().map(upper_char).collect::<String>()),
    })
}

fn edited(value: &str, change: fn(&mut str)) -> Datum {
    limits::reserve(value.len());
    Datum::Text(Text::edited(value, change))
}

pub(crate) fn initcap(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(capitalized(text(arguments, 0)?, context.is_ascii_locale())))
}

text_functions! {
    textlen: value => int4_result(value.chars().count());
    bpcharlen: value => int4_result(value.trim_end_matches(' ').chars().count());
    textoctetlen: value => int4_result(value.len());
    bpcharoctetlen: value => int4_result(value.len());
    text_bit_length: value => int4_result(value.len().saturating_mul(8));
    text_reverse: value => Ok(Datum::text(value.chars().rev().checked().collect::<String>()));
    ascii: value => Ok(Datum::Int4(value.chars().next().map_or(0, |first| first as i32)));
    btrim1: value => Ok(Datum::text(value.trim_matches(' ')));
    ltrim1: value => Ok(Datum::text(value.trim_start_matches(' ')));
    rtrim1: value => Ok(Datum::text(value.trim_end_matches(' ')));
    quote_literal: value => Ok(Datum::text(sql_text::quote_literal(value)));
    name_text: value => Ok(Datum::text(value));
    text_name: value => Ok(Datum::text(cut_name(value)));
    bpchar_name: value => Ok(Datum::text(cut_name(value.trim_end_matches(' '))));
    name_bpchar: value => Ok(Datum::text(value));
    text_char: value => crate::input_output::input(&NoSession::default(), oid::CHAR, value, -1);
}

/// The first `count` characters, and the rest.
fn split_after(value: &str, count: usize) -> (&str, &str) {
    const STEP: usize = 1 << 16;
    if count >= value.len() {
        return (value, "");
    }
    let mut rest = value.chars();
    for done in (0..count).step_by(STEP).checked() {
        rest.nth((count - done).min(STEP) - 1);
    }
    value.split_at(value.len() - rest.as_str().len())
}

/// [`str::replace`] that can be cancelled.
fn replaced(value: &str, from: &str, to: &str) -> String {
    value.split(from).checked().flat_map(|part| [to, part]).skip(1).collect()
}

/// Truncates to the 63 bytes of a `name`, at a character boundary.
fn cut_name(value: &str) -> &str {
    let mut end = value.len().min(63);
    while !value.is_char_boundary(end) {
        end -= 1;
    }
    &value[..end]
}

pub(crate) fn char_text(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let byte = crate::bodies::arguments::byte(arguments, 0)?;
    Ok(Datum::text(match byte {
        0 => String::new(),
        1..128 => char::from(byte).to_string(),
        _ => format!("\\{byte:03o}"),
    }))
}

pub(crate) fn char_bpchar(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    char_text(context, arguments)
}

pub(crate) fn booltext(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let value = crate::bodies::arguments::boolean(arguments, 0)?;
    Ok(Datum::text(if value { "true" } else { "false" }))
}

/// Quotes an identifier where needed, or always under `quote_all_identifiers`.
pub(crate) fn identifier_for(context: &dyn EvalContext, name: &str) -> String {
    match context.formats().quote_all_identifiers {
        true => sql_text::quote_always(name),
        false => sql_text::quote_identifier(name),
    }
}

pub(crate) fn quote_ident(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(identifier_for(context, text(arguments, 0)?)))
}

pub(crate) fn quote_nullable(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    if arguments[0].is_null() {
        return Ok(Datum::text("NULL"));
    }
    Ok(Datum::text(sql_text::quote_literal(text(arguments, 0)?)))
}

/// `quote_literal(anyelement)` and `quote_nullable(anyelement)`.
pub(crate) fn quote_any_literal(
    context: &dyn EvalContext,
    arguments: &[Datum],
    types: &[u32],
    _: u32,
) -> SqlResult<Datum> {
    if arguments[0].is_null() {
        return Ok(Datum::text("NULL"));
    }
    let value = crate::input_output::output(context, types[0], &arguments[0])?;
    Ok(Datum::text(sql_text::quote_literal(&value)))
}

pub(crate) fn textcat(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (left, right) = (text(arguments, 0)?, text(arguments, 1)?);
    reserve_length(context, left.len() + right.len())?;
    Ok(Datum::Text(Text::concat(left, right)))
}

/// `text || anything` and `anything || text`.
pub(crate) fn any_concatenation(
    context: &dyn EvalContext,
    arguments: &[Datum],
    types: &[u32],
    _: u32,
) -> SqlResult<Datum> {
    // Convert each operand as a cast to text would. This matters for a boolean, which the cast
    // turns into `true` and the type's output function into `t`.
    let part = |index: usize| match &arguments[index] {
        Datum::Bool(value) => Ok(value.to_string()),
        value => crate::input_output::output(context, types[index], value),
    };
    let mut joined = part(0)?;
    joined.push_str(&part(1)?);
    check_length(context, joined.len())?;
    Ok(Datum::text(joined))
}

/// The part of `value` from character `start` (1-based, may be below 1) for `length` characters.
pub(crate) fn substring(value: &str, start: i32, length: Option<i32>) -> SqlResult<&str> {
    let first = i64::from(start);
    let end = match length {
        Some(length) if length < 0 => {
            return Err(SqlError::new(
                sqlstate::SUBSTRING_ERROR,
                "negative substring length not allowed",
            ));
        }
        Some(length) => first + i64::from(length),
        None => i64::MAX,
    };
    let skip = usize::try_from((first - 1).max(0)).unwrap_or(usize::MAX);
    let take = usize::try_from((end - first.max(1)).max(0)).unwrap_or(usize::MAX);
    Ok(split_after(split_after(value, skip).1, take).0)
}

pub(crate) fn text_substr(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let length = Some(int4(arguments, 2)?);
    substring(text(arguments, 0)?, int4(arguments, 1)?, length).map(Datum::text)
}

pub(crate) fn text_substr_no_len(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    substring(text(arguments, 0)?, int4(arguments, 1)?, None).map(Datum::text)
}

fn overlay(
    context: &dyn EvalContext,
    value: &str,
    replacement: &str,
    start: i32,
    length: i32,
) -> SqlResult<Datum> {
    if start <= 0 {
        return Err(SqlError::new(
            sqlstate::SUBSTRING_ERROR,
            "negative substring length not allowed",
        ));
    }
    let after = start.checked_add(length).ok_or_else(|| out_of_range("integer"))?;
    check_length(context, value.len() * 2 + replacement.len())?;
    let mut result = substring(value, 1, Some(start - 1))?.to_owned();
    result.push_str(replacement);
    result.push_str(substring(value, after, None)?);
    Ok(Datum::text(result))
}

pub(crate) fn textoverlay(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (start, length) = (int4(arguments, 2)?, int4(arguments, 3)?);
    overlay(context, text(arguments, 0)?, text(arguments, 1)?, start, length)
}

pub(crate) fn textoverlay_no_len(
    context: &dyn EvalContext,
    arguments: &[Datum],
) -> SqlResult<Datum> {
    let replacement = text(arguments, 1)?;
    let length = i32::try_from(replacement.chars().count()).map_err(|_| out_of_range("integer"))?;
    overlay(context, text(arguments, 0)?, replacement, int4(arguments, 2)?, length)
}

/// `position` and `strpos`: returns the 1-based character position of the substring, or 0 if it is
/// not found.
pub(crate) fn textpos(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (value, wanted) = (text(arguments, 0)?, text(arguments, 1)?);
    match value.find(wanted) {
        Some(offset) => int4_result(value[..offset].chars().count() + 1),
        None => Ok(Datum::Int4(0)),
    }
}

pub(crate) fn text_starts_with(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(text(arguments, 0)?.starts_with(text(arguments, 1)?)))
}

fn is_in(set: &str) -> impl Fn(char) -> bool {
    move |character| {
        limits::check();
        set.contains(character)
    }
}

pub(crate) fn btrim(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let set = text(arguments, 1)?;
    Ok(Datum::text(text(arguments, 0)?.trim_matches(is_in(set))))
}

pub(crate) fn ltrim(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let set = text(arguments, 1)?;
    Ok(Datum::text(text(arguments, 0)?.trim_start_matches(is_in(set))))
}

pub(crate) fn rtrim(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let set = text(arguments, 1)?;
    Ok(Datum::text(text(arguments, 0)?.trim_end_matches(is_in(set))))
}

/// Pads or truncates to `length` characters. `on_left` selects the side of the padding.
fn pad(
    context: &dyn EvalContext,
    value: &str,
    length: i32,
    filling: &str,
    on_left: bool,
) -> SqlResult<Datum> {
    let length = usize::try_from(length).unwrap_or(0);
    reserve_length(context, length)?;
    let present = value.chars().count();
    if present >= length || filling.is_empty() {
        return Ok(Datum::text(split_after(value, length).0));
    }
    check_length(context, value.len() + (length - present).saturating_mul(4))?;
    let added: String = filling.chars().cycle().take(length - present).checked().collect();
    Ok(Datum::text(if on_left { added + value } else { value.to_owned() + &added }))
}

pub(crate) fn lpad(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    pad(context, text(arguments, 0)?, int4(arguments, 1)?, text(arguments, 2)?, true)
}

pub(crate) fn rpad(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    pad(context, text(arguments, 0)?, int4(arguments, 1)?, text(arguments, 2)?, false)
}

pub(crate) fn lpad_blank(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    pad(context, text(arguments, 0)?, int4(arguments, 1)?, " ", true)
}

pub(crate) fn rpad_blank(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    pad(context, text(arguments, 0)?, int4(arguments, 1)?, " ", false)
}

/// Returns the number of characters that `left(value, wanted)` keeps. A negative `wanted` is the
/// number of characters to drop from the end.
fn kept_characters(value: &str, wanted: i32) -> usize {
    match usize::try_from(wanted) {
        Ok(wanted) => wanted,
        Err(_) => value.chars().count().saturating_sub(wanted.unsigned_abs() as usize),
    }
}

pub(crate) fn text_left(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let value = text(arguments, 0)?;
    let kept = kept_characters(value, int4(arguments, 1)?);
    Ok(Datum::text(split_after(value, kept).0))
}

pub(crate) fn text_right(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let value = text(arguments, 0)?;
    let kept = kept_characters(value, int4(arguments, 1)?);
    let skipped = value.chars().count().saturating_sub(kept);
    Ok(Datum::text(split_after(value, skipped).1))
}

pub(crate) fn repeat(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let value = text(arguments, 0)?;
    let count = usize::try_from(int4(arguments, 1)?).unwrap_or(0);
    reserve_length(context, value.len().saturating_mul(count))?;
    Ok(Datum::text(value.repeat(count)))
}

pub(crate) fn replace_text(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (value, from, to) = (text(arguments, 0)?, text(arguments, 1)?, text(arguments, 2)?);
    if from.is_empty() {
        return Ok(arguments[0].clone());
    }
    if to.len() > from.len() {
        let matches = value.matches(from).checked().count();
        let growth = matches.saturating_mul(to.len() - from.len());
        reserve_length(context, value.len().saturating_add(growth))?;
    }
    Ok(Datum::text(replaced(value, from, to)))
}

pub(crate) fn translate(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let from: Vec<char> = text(arguments, 1)?.chars().checked().collect();
    let to: Vec<char> = text(arguments, 2)?.chars().checked().collect();
    let translated: String = text(arguments, 0)?
        .chars()
        .checked()
        .filter_map(|character| match from.iter().position(|&known| known == character) {
            Some(position) => to.get(position).copied(),
            None => Some(character),
        })
        .collect();
    Ok(Datum::text(translated))
}

pub(crate) fn split_part(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (value, delimiter) = (text(arguments, 0)?, text(arguments, 1)?);
    let field = int4(arguments, 2)?;
    if field == 0 {
        return Err(invalid_parameter("field position must not be zero"));
    }
    let position = field.unsigned_abs() as usize - 1;
    let part = if value.is_empty() {
        None
    } else if delimiter.is_empty() {
        (position == 0).then_some(value)
    } else if field > 0 {
        value.split(delimiter).checked().nth(position)
    } else {
        // For a negative position, count the fields and then index from the start. Splitting from
        // the end would give different fields if delimiters overlap.
        let parts = || value.split(delimiter).checked();
        parts().count().checked_sub(position + 1).and_then(|index| parts().nth(index))
    };
    Ok(Datum::text(part.unwrap_or("")))
}

pub(crate) fn chr(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let code = int4(arguments, 0)?;
    let limit = |message: String| SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message);
    if code < 0 {
        return Err(invalid_parameter("character number must be positive"));
    }
    if code == 0 {
        return Err(limit("null character not permitted".to_owned()));
    }
    match char::from_u32(code as u32) {
        Some(character) => Ok(Datum::text(character.to_string())),
        None if code > 0x10_ffff => {
            Err(limit(format!("requested character too large for encoding: {code}")))
        }
        None => Err(limit(format!("requested character not valid for encoding: {code}"))),
    }
}

pub(crate) fn to_hex32(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(format!("{:x}", int4(arguments, 0)?)))
}

pub(crate) fn to_hex64(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::text(format!("{:x}", integer(&arguments[0])?)))
}

/// The length coercion to `varchar(n)`. The arguments are the value, the type modifier, and whether
/// the cast is explicit.
pub(crate) fn varchar(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let explicit = crate::bodies::arguments::boolean(arguments, 2)?;
    types::io::apply_modifier(oid::VARCHAR, arguments[0].clone(), int4(arguments, 1)?, explicit)
}

/// The type modifier of the longest allowed `character(n)`. A modifier is the length `n` plus 4.
const LONGEST_CHARACTER: i32 = 10_485_760 + 4;

pub(crate) fn bpchar(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    // Reject a modifier above the type's maximum before allocating the padding.
    if int4(arguments, 1)? > LONGEST_CHARACTER {
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "requested length too large"));
    }
    let explicit = crate::bodies::arguments::boolean(arguments, 2)?;
    types::io::apply_modifier(oid::BPCHAR, arguments[0].clone(), int4(arguments, 1)?, explicit)
}

fn text_array(parts: Vec<Datum>) -> Datum {
    Datum::Array(Array::from_elements(oid::TEXT, parts).into())
}

/// Splits the text for `string_to_array`. A NULL delimiter splits it into single characters, and an
/// empty delimiter does not split it at all.
fn parts_of(arguments: &[Datum]) -> SqlResult<Option<Vec<Datum>>> {
    if arguments[0].is_null() {
        return Ok(None);
    }
    let value = text(arguments, 0)?;
    let null_text = match arguments.get(2) {
        Some(Datum::Text(null_text)) => Some(&**null_text),
        _ => None,
    };
    if value.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let datum = |part: &str| if null_text == Some(part) { Datum::Null } else { Datum::text(part) };
    let parts = if arguments[1].is_null() {
        value.split_inclusive(|_| true).checked().map(datum).collect()
    } else {
        match text(arguments, 1)? {
            "" => vec![datum(value)],
            delimiter => value.split(delimiter).checked().map(datum).collect(),
        }
    };
    Ok(Some(parts))
}

pub(crate) fn text_to_array(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    Ok(parts_of(arguments)?.map_or(Datum::Null, text_array))
}

pub(crate) fn text_to_array_null(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    Ok(parts_of(arguments)?.map_or(Datum::Null, text_array))
}

pub(crate) fn text_to_table(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: &mut dyn FnMut(types::Row) -> SqlResult<bool>,
) -> SqlResult<()> {
    for (round, part) in parts_of(arguments)?.unwrap_or_default().into_iter().enumerate() {
        crate::bodies::arguments::check_every(context, round)?;
        if !emit(vec![part])? {
            break;
        }
    }
    Ok(())
}

pub(crate) fn text_to_table_null(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: &mut dyn FnMut(types::Row) -> SqlResult<bool>,
) -> SqlResult<()> {
    text_to_table(context, arguments, emit)
}

/// `parse_ident`: the parts of a qualified name.
pub(crate) fn parse_ident(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let value = text(arguments, 0)?;
    let strict = crate::bodies::arguments::boolean(arguments, 1)?;
    let invalid = |detail: Option<&str>| {
        let error = invalid_parameter(format!("string is not a valid identifier: \"{value}\""));
        match detail {
            Some(detail) => error.detail(detail),
            None => error,
        }
    };
    let mut parts = Vec::new();
    let mut rest = value.trim_start();
    loop {
        limits::check();
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut part = String::new();
            let mut characters = quoted.char_indices().peekable();
            let end = loop {
                limits::check();
                match characters.next() {
                    Some((_, '"')) if characters.peek().is_some_and(|next| next.1 == '"') => {
                        characters.next();
                        part.push('"');
                    }
                    Some((offset, '"')) => break offset + 1,
                    Some((_, character)) => part.push(character),
                    None => {
                        return Err(invalid(Some("String has unclosed double quotes.")));
                    }
                }
            };
            if part.is_empty() {
                return Err(invalid(Some("Quoted identifier must not be empty.")));
            }
            parts.push(Datum::text(part));
            rest = &quoted[end..];
        } else {
            let starts = |character: char| {
                character.is_ascii_alphabetic() || character == '_' || !character.is_ascii()
            };
            if !rest.starts_with(starts) {
                return Err(invalid(match rest.chars().next() {
                    Some('.') => Some("No valid identifier before \".\"."),
                    None if !parts.is_empty() => Some("No valid identifier after \".\"."),
                    _ => None,
                }));
            }
            let end = rest
                .find(|character: char| {
                    !(starts(character) || character.is_ascii_digit() || character == '$')
                })
                .unwrap_or(rest.len());
            parts.push(Datum::text(rest[..end].to_ascii_lowercase()));
            rest = &rest[end..];
        }
        rest = rest.trim_start();
        match rest.strip_prefix('.') {
            Some(after) => rest = after.trim_start(),
            None if rest.is_empty() || !strict => break,
            None => return Err(invalid(None)),
        }
    }
    Ok(text_array(parts))
}
