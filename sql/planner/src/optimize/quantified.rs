//! Reduces an inequality with `ANY (array)` to a single bound, for index searches and partition
//! pruning.
//!
//! `x < ANY (array)` is TRUE exactly if `x` is below the array's greatest non-NULL element. If
//! there is no such element, the bound is NULL, which matches nothing. The comparison with the
//! bound may be FALSE where the original condition is NULL, or the reverse. So the bound only
//! narrows the search, and never replaces the condition itself.

use functions::TypeCatalog;
use functions::type_catalog::element_type;
use types::{SqlType, oid};

use super::selectivity::Comparison;
use crate::explain::deparse::operator_name;
use crate::expression::Expr;
use crate::families::Family;
use crate::intrinsics;
use crate::walk::type_of;

/// Converts `operand < ANY (array)`, or the same with `<=`, `>` or `>=`, to a comparison with the
/// array's greatest or least element. Returns `(operand, comparison, bound)`.
pub fn any_as_bound<'e>(
    types: &dyn TypeCatalog,
    condition: &'e Expr,
) -> Option<(&'e Expr, Comparison, Expr)> {
    let Expr::AnyAll { operand, array, function, all: false } = condition else { return None };
    let kind = Comparison::of(operator_name(function.oid)?)?;
    let greatest = match kind {
        Comparison::Less | Comparison::LessOrEqual => true,
        Comparison::Greater | Comparison::GreaterOrEqual => false,
        Comparison::Equal | Comparison::NotEqual => return None,
    };
    let &[left, right] = &*function.arguments else { return None };
    let element = element_type(types, type_of(array).oid);
    // The bound is valid only if the operator orders the array's elements in the same way as the
    // element type does. An operator that converts `timestamp` elements to `timestamptz` does not:
    // the conversion can change their order around a daylight saving gap.
    if Family::of(element) != Family::of(right)
        || (left, right) == (oid::TIMESTAMPTZ, oid::TIMESTAMP)
    {
        return None;
    }
    let ty = SqlType::new(element);
    let bound = match &**array {
        Expr::Constant { value, .. } => {
            Expr::Constant { value: intrinsics::extreme_element(value, element, greatest), ty }
        }
        array => {
            let function = if greatest { &intrinsics::ARRAY_MAX } else { &intrinsics::ARRAY_MIN };
            intrinsics::call(function, vec![array.clone()], ty)
        }
    };
    Some((operand, kind, bound))
}
