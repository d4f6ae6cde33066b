//! The constructor functions of a user-defined range type, and its cast to the multirange type.

use types::Oid;

use crate::bodies::ranges;
use crate::definition::{
    CastContext, CastDef, CastMethod, FunctionBody, FunctionDef, FunctionKind, Volatility,
};

/// The OIDs of a user-defined range type and its related types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RangeType {
    pub range: Oid,
    /// The subtype.
    pub element: Oid,
    pub multirange: Oid,
    /// The array type of the range.
    pub array: Oid,
}

fn constructor(name: &str, arguments: Vec<Oid>, result: Oid) -> FunctionDef {
    FunctionDef {
        oid: 0,
        name: name.to_owned().into(),
        arguments: arguments.into(),
        argument_names: Vec::new(),
        defaults: Vec::new(),
        variadic: 0,
        result,
        columns: Vec::new(),
        aggregate: None,
        kind: FunctionKind::Scalar,
        strict: false,
        volatility: Volatility::Immutable,
        body: FunctionBody::TypedScalar(ranges::range_constructor2),
    }
}

/// The constructor functions of a range type called `name`: `name(lower, upper)` and `name(lower,
/// upper, bounds)`.
pub fn of_range(name: &str, ty: &RangeType) -> Vec<FunctionDef> {
    let (element, range) = (ty.element, ty.range);
    vec![
        constructor(name, vec![element, element], range),
        FunctionDef {
            body: FunctionBody::TypedScalar(ranges::range_constructor3),
            ..constructor(name, vec![element, element, types::oid::TEXT], range)
        },
    ]
}

/// The constructor functions of a multirange type called `name`: `name()`, `name(range)` and
/// `name(range, …)`.
pub fn of_multirange(name: &str, ty: &RangeType) -> Vec<FunctionDef> {
    let strict_constructor = |arguments, body| FunctionDef {
        strict: true,
        body,
        ..constructor(name, arguments, ty.multirange)
    };
    vec![
        strict_constructor(Vec::new(), FunctionBody::TypedScalar(ranges::multirange_constructor0)),
        strict_constructor(vec![ty.range], FunctionBody::Scalar(ranges::multirange_constructor1)),
        FunctionDef {
            variadic: ty.range,
            ..strict_constructor(
                vec![ty.array],
                FunctionBody::TypedScalar(ranges::multirange_constructor2),
            )
        },
    ]
}

/// The cast from a range to a multirange with one member.
pub fn cast(ty: &RangeType) -> CastDef {
    CastDef {
        source: ty.range,
        target: ty.multirange,
        context: CastContext::Explicit,
        method: CastMethod::Function(|context, value, _, _| {
            ranges::multirange_constructor1(context, std::slice::from_ref(value))
        }),
        function: 0,
    }
}
