//! What comes with a range type that a user made: the functions that make its values, and its cast to the multirange.

use types::Oid;

use crate::bodies::ranges;
use crate::definition::{
    CastContext, CastDef, CastMethod, FunctionBody, FunctionDef, FunctionKind, Volatility,
};

/// A range type with its multirange, both of which functions are named after.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RangeType {
    pub range: Oid,
    /// The type of its bounds.
    pub element: Oid,
    pub multirange: Oid,
    /// Arrays of the range.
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

/// `name(lower, upper)` and `name(lower, upper, bounds)`.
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

/// `name()`, `name(range)` and `name(range, …)`.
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

/// A range as the multirange of itself.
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
