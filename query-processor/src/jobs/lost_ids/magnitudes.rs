//! How the value of a stored expression grows with the id in it.

use catalog::Column;
use catalog::bound::tree::{Callee, Node, Value};
use types::numeric::precision_and_scale;
use types::{Oid, oid};

/// No sequence reaches a number with this many digits.
const DIGITS_MAX: i128 = 20;
const UNLIMITED: i128 = 10_i128.pow(DIGITS_MAX as u32);
/// Expressions and domains are followed to this depth.
pub const DEPTH_MAX: usize = 32;
/// The modifier of `varchar(n)` and `char(n)` is n plus this.
const LENGTH_HEADER: i32 = 4;

/// What is known of the parts of an expression.
pub struct Source<'a> {
    pub is_id: &'a dyn Fn(&Node) -> bool,
    /// The declared number of characters of a column.
    pub width: &'a dyn Fn(&Node) -> Option<i128>,
}

pub fn declared_width(column: &Column) -> Option<i128> {
    let is_text = matches!(column.type_oid, oid::VARCHAR | oid::BPCHAR);
    (is_text && column.modifier > LENGTH_HEADER).then(|| (column.modifier - LENGTH_HEADER).into())
}

/// The most digits that a regular expression such as `^N[0-9]{1,6}$` allows. In any pattern but a
/// fixed prefix and digits, they may belong to something else than the id.
pub fn digits_of_pattern(pattern: &str) -> Option<i128> {
    let (start, counts) = pattern.strip_prefix('^')?.strip_suffix("}$")?.rsplit_once('{')?;
    let classes = ["[0-9]", r"\d", "[[:digit:]]"];
    let prefix = classes.into_iter().find_map(|class| start.strip_suffix(class))?;
    let is_fixed = prefix.chars().all(|one| one.is_alphanumeric() || "-_/# ".contains(one));
    is_fixed.then(|| counts.rsplit(',').next()?.parse().ok())?
}

pub fn with_digits(digits: i128) -> i128 {
    10_i128.pow(digits.clamp(0, DIGITS_MAX) as u32)
}

pub fn magnitude_of_type(type_oid: Oid, modifier: i32) -> i128 {
    match type_oid {
        oid::INT2 => 1 << 15,
        oid::INT4 => 1 << 31,
        oid::FLOAT4 => 1 << f32::MANTISSA_DIGITS,
        oid::FLOAT8 => 1 << f64::MANTISSA_DIGITS,
        oid::NUMERIC if let Some((precision, scale)) = precision_and_scale(modifier) => {
            with_digits((precision - scale).into())
        }
        oid::VARCHAR | oid::BPCHAR if modifier > LENGTH_HEADER => {
            with_digits((modifier - LENGTH_HEADER).into())
        }
        _ => UNLIMITED,
    }
}

/// The magnitude below which an id must stay, so that `node` stays below `magnitude`. `None` if no
/// part of `node` is the id.
pub fn magnitude_at(
    source: &Source<'_>,
    node: &Node,
    magnitude: i128,
    depth: usize,
) -> Option<i128> {
    if (source.is_id)(node) {
        return Some(magnitude);
    }
    if depth >= DEPTH_MAX {
        return None;
    }
    let within = |operand: &Node, magnitude| magnitude_at(source, operand, magnitude, depth + 1);
    let without_characters = |count: i128| match magnitude < UNLIMITED {
        true => magnitude / with_digits(count),
        false => magnitude,
    };
    if let Node::Assigned(operand) = node {
        return within(operand, magnitude);
    }
    if let Node::Cast { operand, ty, .. } = node {
        return within(operand, magnitude.min(magnitude_of_type(ty.oid, ty.modifier)));
    }
    if let Node::Construct { arguments, .. } = node {
        return arguments.iter().find_map(|argument| within(argument, magnitude));
    }
    if let Some((operator, left, right)) = binary(node) {
        if matches!(operator, "%" | "&" | ">>") {
            // The result does not grow with the id, or only slowly.
            return within(left, UNLIMITED).or_else(|| within(right, UNLIMITED));
        }
        let beside = |other: &Node| match (operator, integer(other)) {
            ("*", Some(factor)) => magnitude / factor.abs().max(1),
            ("/", Some(divisor)) => magnitude.saturating_mul(divisor.abs()).min(UNLIMITED),
            ("<<", Some(bits)) => magnitude >> bits.clamp(0, 64),
            ("+" | "-", Some(term)) => magnitude - term.abs(),
            ("||", _) => without_characters(width(source, other, depth)),
            _ => magnitude,
        };
        return within(left, beside(right)).or_else(|| within(right, beside(left)));
    }
    let (name, arguments) = builtin_call(node)?;
    let cut_to = |digits: Option<i128>| magnitude.min(digits.map_or(UNLIMITED, with_digits));
    let second = arguments.get(1).copied();
    let narrowed = match name {
        "lpad" => cut_to(second.and_then(integer)),
        "to_char" => {
            let digits = |format: &str| format.matches(['0', '9']).count() as i128;
            cut_to(second.and_then(text).map(digits))
        }
        // The padding is cut off, so it takes no digits from the id.
        "right" => {
            return within(arguments.first()?, UNLIMITED).map(|_| cut_to(second.and_then(integer)));
        }
        "concat" | "concat_ws" | "format" => {
            let widths =
                Vec::from_iter(arguments.iter().map(|argument| width(source, argument, depth)));
            let total: i128 = widths.iter().sum();
            let beside_others = |(argument, own)| within(argument, without_characters(total - own));
            return arguments.into_iter().zip(widths).find_map(beside_others);
        }
        // These do not grow with the id, and a limit that does not exist would make ids repeat.
        "ascii" | "bit_count" | "bit_length" | "char_length" | "character_length" | "length"
        | "ln" | "log" | "log10" | "md5" | "mod" | "octet_length" | "sign" | "width_bucket" => {
            UNLIMITED
        }
        name if name.starts_with("hash") || name.starts_with("sha") => UNLIMITED,
        "overlay" => {
            let start = arguments.get(2).copied().and_then(integer);
            without_characters(start.map_or(0, |start| start - 1))
        }
        _ => magnitude,
    };
    arguments.into_iter().find_map(|argument| within(argument, narrowed))
}

/// The number of characters that `node` is known to add to a text. A placeholder of `format` adds
/// none.
fn width(source: &Source<'_>, node: &Node, depth: usize) -> i128 {
    let node = without_casts(node);
    if let Some(declared) = (source.width)(node) {
        return declared;
    }
    if let Some(text) = text(node) {
        return text.replace("%s", "").chars().count() as i128;
    }
    if let Some(("||", left, right)) = binary(node)
        && depth < DEPTH_MAX
    {
        return width(source, left, depth + 1) + width(source, right, depth + 1);
    }
    let Some((name, arguments)) = builtin_call(node) else { return 0 };
    match (name, &arguments[..]) {
        ("to_char", [_, format]) => text(format).map_or(0, |text| text.chars().count() as i128),
        ("extract" | "date_part", [field, _]) if text(field) == Some("year") => 4,
        ("extract" | "date_part", _) => 2,
        ("lpad" | "rpad" | "left" | "right", [_, length, ..]) => integer(length).unwrap_or(0),
        _ => 0,
    }
}

/// The name and the arguments of a call of a built-in function.
pub fn builtin_call(node: &Node) -> Option<(&str, Vec<&Node>)> {
    let Node::Call(call) = node else { return None };
    let Callee::Builtin { name, .. } = &call.function else { return None };
    Some((name.as_str(), call.arguments.iter().map(|(_, argument)| argument).collect()))
}

/// The name and the operands of a built-in binary operator.
pub fn binary(node: &Node) -> Option<(&str, &Node, &Node)> {
    let Node::Operator { operator: Callee::Builtin { name, .. }, left, right } = node else {
        return None;
    };
    Some((name.as_str(), left.as_deref()?, &**right))
}

pub fn without_casts(mut node: &Node) -> &Node {
    while let Node::Cast { operand, .. } = node {
        node = operand;
    }
    node
}

pub fn text(node: &Node) -> Option<&str> {
    let Node::Constant { value: Value::Text(text), .. } = without_casts(node) else { return None };
    Some(text)
}

/// The whole part of a numeric constant that a sequence could reach.
pub fn integer(node: &Node) -> Option<i128> {
    text(node)?.split('.').next()?.parse::<i64>().ok().map(i128::from)
}
