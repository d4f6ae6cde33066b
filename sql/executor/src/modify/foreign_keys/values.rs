//! Converts the values of a foreign key whose referencing and referenced columns have different
//! types. The values are compared in the type of the referenced column.

use catalog::Column;
use functions::{BuiltinTypes, CastContext, apply_cast, find_cast, input_output};
use types::{Datum, Oid, SqlResult, compare, oid};

use crate::environment::Environment;

/// Converts `value` from type `from` to type `to`. Returns `None` if no value of type `to` equals
/// it.
pub(super) fn convert(env: &dyn Environment, value: &Datum, from: Oid, to: Oid) -> Option<Datum> {
    if from == to {
        return Some(value.clone());
    }
    let value = convert_base(env, value, env.base_type(from), env.base_type(to))?;
    match padded_domain_modifier(env, to) {
        Some(modifier @ 0..) => types::io::apply_modifier(oid::BPCHAR, value, modifier, false).ok(),
        _ => Some(value),
    }
}

/// If `ty` is a domain over `char(n)`, returns the domain's length modifier. Callers need the
/// length because index keys of such a domain keep their trailing blanks.
fn padded_domain_modifier(env: &dyn Environment, ty: Oid) -> Option<i32> {
    (ty != oid::BPCHAR && env.base_type(ty) == oid::BPCHAR).then(|| env.domain_modifier(ty))
}

fn convert_base(env: &dyn Environment, value: &Datum, from: Oid, to: Oid) -> Option<Datum> {
    let cast = |value: &Datum, from, to, context| {
        apply_cast(env, &find_cast(&BuiltinTypes, from, to, context)?, value, -1, false).ok()
    };
    if from == to {
        return Some(value.clone());
    }
    cast(value, from, to, CastContext::Implicit).or_else(|| {
        let narrow = cast(value, from, to, CastContext::Assignment)?;
        compare::equal(&cast(&narrow, to, from, CastContext::Assignment)?, value).then_some(narrow)
    })
}

/// Whether equality between the types `left` and `right` is one-to-one: a value of either type
/// equals at most one value of the other. Only then can a single index lookup find all equal
/// values.
pub(super) fn is_one_to_one(env: &dyn Environment, left: Oid, right: Oid) -> bool {
    let family = |ty: Oid| match env.base_type(ty) {
        oid::INT2 | oid::INT4 | oid::INT8 => oid::NUMERIC,
        oid::VARCHAR => oid::TEXT,
        other => other,
    };
    let has_any_padding = |ty: Oid| matches!(padded_domain_modifier(env, ty), Some(..0));
    left == right
        || family(left) == family(right) && !has_any_padding(left) && !has_any_padding(right)
}

/// Whether the foreign key value `child` matches the referenced value `parent`. Each is given as a
/// value and its type.
pub(super) fn references(
    env: &dyn Environment,
    child: (&Datum, Oid),
    parent: (&Datum, Oid),
) -> bool {
    let converted = Some(child.0).filter(|value| !value.is_null());
    match (converted.and_then(|value| convert(env, value, child.1, parent.1)), parent.0) {
        (None, _) => false,
        (Some(Datum::Text(left)), Datum::Text(right)) if env.base_type(parent.1) == oid::BPCHAR => {
            left.trim_end_matches(' ') == right.trim_end_matches(' ')
        }
        (Some(left), right) => compare::equal(&left, right),
    }
}

/// Converts `value` from the type of the referenced column `source` to the type of the referencing
/// column `target`, by the rules of an assignment. Used for ON UPDATE CASCADE.
pub(super) fn assigned(
    env: &dyn Environment,
    value: &Datum,
    source: &Column,
    target: &Column,
) -> SqlResult<Datum> {
    if (source.type_oid, source.modifier) == (target.type_oid, target.modifier) {
        return Ok(value.clone());
    }
    let (from, to) = (env.base_type(source.type_oid), env.base_type(target.type_oid));
    let value = match find_cast(&BuiltinTypes, from, to, CastContext::Assignment) {
        Some(path) => apply_cast(env, &path, value, target.modifier, false)?,
        None => value.clone(),
    };
    if to == target.type_oid {
        return Ok(value);
    }
    env.check_domain(target.type_oid, &value)?;
    match value {
        Datum::Null => Ok(value),
        // The target type is a domain. Convert the value to text and back, because the domain's
        // input function applies the domain's length or precision.
        _ => input_output::input(env, target.type_oid, &input_output::output(env, to, &value)?, -1),
    }
}
