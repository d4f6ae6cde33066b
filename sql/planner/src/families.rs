//! Type families: sets of types whose values compare without conversion, such as all integer types.
//! They give the definition of equality and order that indexes, partitions, joins and the predicate
//! prover rely on.
//!
//! Within a family, the built-in comparison operators agree with [`Family::compare`], equality is
//! transitive, and equal values hash alike. None of this holds across families. For example, `'a'`
//! and `'a '` are different `varchar` values that equal the same `char(n)`, and two timestamps
//! around a daylight saving gap equal the same `timestamptz`. So a rewrite must either stay within
//! a family, or first convert one operand as the operator would, with [`converted`].
//!
//! A user-defined operator is only a filter. Partitions route a `char(n)` key by its padded bytes,
//! and changing that would strand stored rows, so pruning translates each condition to those bytes.
//! A `bpchar` key without a length is not pruned.

use std::cmp::Ordering;

use functions::type_catalog::{TypeKind, base_type};
use functions::{BuiltinTypes, CastContext, CastPath, FunctionDef, TypeCatalog, find_cast, tables};
use types::{Datum, Oid, SqlType, compare, oid};

use crate::expression::{Cast, Expr};
use crate::intrinsics;
use crate::walk::type_of;

/// A set of types whose values compare with each other without conversion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    Integer,
    Float,
    /// Strings that are compared by their bytes. If a collation defines another order, the binder
    /// compares the strings' sort keys instead.
    Text,
    /// `char(n)` strings, whose trailing blanks are ignored in comparisons.
    Padded,
    /// A type that is in none of the families above, and so forms a family by itself.
    Single(Oid),
}

/// Groups of types that have cross-type operators. When two types of a group are compared, the one
/// that is listed first is converted to the other.
pub const CONVERSIONS: [&[Oid]; 4] = [
    &[oid::INT2, oid::INT4, oid::INT8],
    &[oid::FLOAT4, oid::FLOAT8],
    &[oid::NAME, oid::VARCHAR, oid::TEXT],
    &[oid::DATE, oid::TIMESTAMP, oid::TIMESTAMPTZ],
];

impl Family {
    pub fn of(ty: Oid) -> Family {
        match ty {
            oid::INT2 | oid::INT4 | oid::INT8 => Family::Integer,
            oid::FLOAT4 | oid::FLOAT8 => Family::Float,
            oid::NAME | oid::VARCHAR | oid::TEXT => Family::Text,
            oid::BPCHAR => Family::Padded,
            other => Family::Single(other),
        }
    }

    /// The type family (a set of types that compare without conversion) of a comparison operator's
    /// operands. Returns `None` if the operator is user-defined or its operand types are in
    /// different families.
    pub(crate) fn of_operator(function: &FunctionDef) -> Option<Family> {
        let &[left, right] = &*function.arguments else { return None };
        let family = Family::of(left);
        (function.oid < oid::FIRST_USER_OID && family == Family::of(right)).then_some(family)
    }

    /// If the condition is a call of a comparison operator, returns the family of types that the
    /// operator compares; see [`Family::of_operator`].
    pub(crate) fn of_comparison(term: &Expr) -> Option<Family> {
        let Expr::Call(call) = term else { return None };
        Family::of_operator(&call.function)
    }

    /// Whether the family's operators are known to agree with [`compare::compare`].
    pub(crate) fn is_plainly_ordered(self) -> bool {
        match self {
            Family::Integer | Family::Float | Family::Text => true,
            Family::Padded => false,
            Family::Single(ty) => matches!(
                ty,
                oid::BOOL
                    | oid::NUMERIC
                    | oid::DATE
                    | oid::TIMESTAMP
                    | oid::TIMESTAMPTZ
                    | oid::UUID
            ),
        }
    }

    pub fn compare(self, left: &Datum, right: &Datum) -> Ordering {
        match self {
            Family::Integer | Family::Float | Family::Text => compare::compare(left, right),
            Family::Padded => compare::compare_as(oid::BPCHAR, left, right),
            Family::Single(ty) => compare::compare_as(ty, left, right),
        }
    }
}

/// Whether a cast changes neither the value nor how it compares with other values.
///
/// A cast between `char(n)` and a domain over it does change comparisons: sorts, hash tables and
/// index keys ignore trailing blanks only for `char(n)` itself.
pub(crate) fn keeps_comparisons(cast: &Cast) -> bool {
    let is_padded = |ty: SqlType| Family::of(ty.oid) == Family::Padded;
    matches!(cast.path, CastPath::Relabel { .. })
        && cast.ty.modifier < 0
        && is_padded(cast.ty) == is_padded(type_of(&cast.operand))
}

/// Converts the value to type `to` in the way that a cross-type comparison operator would. Returns
/// `None` if no operator makes this conversion. The returned expression never fails at run time.
pub fn converted(value: &Expr, to: Oid) -> Option<Expr> {
    let (from, ty) = (type_of(value).oid, SqlType::new(to));
    if from == to {
        return Some(value.clone());
    }
    let path = match (Family::of(from), Family::of(to)) {
        (Family::Text, Family::Text) => CastPath::Relabel { target: to },
        _ if common_type(from, to) != Some(to) => return None,
        (_, Family::Single(oid::TIMESTAMP)) => {
            return Some(intrinsics::call(&intrinsics::AS_TIMESTAMP, vec![value.clone()], ty));
        }
        (_, Family::Single(oid::TIMESTAMPTZ)) => {
            return Some(intrinsics::call(&intrinsics::AS_TIMESTAMPTZ, vec![value.clone()], ty));
        }
        _ => find_cast(&BuiltinTypes, from, to, CastContext::Implicit)?,
    };
    let operand = value.clone();
    Some(Expr::Cast(Box::new(Cast { operand, path, ty, explicit: false, location: 0 })))
}

/// Converts a value of another date or time type to an inclusive lower or upper bound for the keys
/// of type `key` that may equal it. This covers a `date` key with a `timestamp` or `timestamptz`
/// value, and a `timestamp` key with a `timestamptz` value. The value has no exact counterpart in the
/// key's type: several keys may equal it, or none.
pub(crate) fn local_time_bound(key: Oid, value: &Expr, is_upper: bool) -> Option<Expr> {
    let function = match (key, type_of(value).oid) {
        (oid::DATE, oid::TIMESTAMP | oid::TIMESTAMPTZ) => &intrinsics::DATE_BOUND,
        (oid::TIMESTAMP, oid::TIMESTAMPTZ) => &intrinsics::TIMESTAMP_BOUND,
        _ => return None,
    };
    let is_upper = Expr::Constant { value: Datum::Bool(is_upper), ty: SqlType::new(oid::BOOL) };
    Some(intrinsics::call(function, vec![value.clone(), is_upper], SqlType::new(key)))
}

/// Converts the operands of a built-in comparison to a common type, so that they can be hashed,
/// sorted and grouped together.
pub fn as_one_type(left: &Expr, right: &Expr) -> Option<(Expr, Expr)> {
    let ty = common_type(type_of(left).oid, type_of(right).oid)?;
    Some((converted(left, ty)?, converted(right, ty)?))
}

fn common_type(left: Oid, right: Oid) -> Option<Oid> {
    if left == right {
        return Some(left);
    }
    let both = CONVERSIONS.iter().find(|list| list.contains(&left) && list.contains(&right))?;
    both.iter().copied().rfind(|ty| *ty == left || *ty == right)
}

/// The function that implements the `=` operator for a built-in, non-polymorphic type.
pub(crate) fn equality(ty: Oid) -> Option<&'static FunctionDef> {
    let operators = tables::operators_named("=");
    tables::function(operators.iter().find(|one| one.left == ty && one.right == ty)?.function)
}

/// Whether the value may be of a composite type. `IS NULL` on such a value tests its fields, so it
/// cannot be used for an index search or for partition pruning.
pub(crate) fn is_composite(types: &dyn TypeCatalog, value: &Expr) -> bool {
    let ty = base_type(types, type_of(value).oid);
    ty == oid::RECORD || types.facts(ty).is_none_or(|facts| facts.kind == TypeKind::Composite)
}
