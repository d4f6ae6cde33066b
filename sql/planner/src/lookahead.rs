//! Computes how many following rows of its partition a window function needs.
//!
//! If that number is bounded, results can be emitted before the whole partition is read.

use functions::FunctionBody;
use types::{Datum, oid};

use crate::expression::{Expr, FrameBound, FrameMode, WindowCall};
use crate::walk;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lookahead {
    pub rows: usize,
    /// Whether the rows that tie with the current row in the window's ORDER BY (its peers) are
    /// needed too.
    pub has_peers: bool,
}

/// How many rows after the current row must be read before all these window function calls can be
/// computed. Returns `None` if any call needs the whole partition, or has an argument that must not
/// be evaluated twice, such as a volatile one.
pub fn lookahead<'c>(calls: impl IntoIterator<Item = &'c WindowCall>) -> Option<Lookahead> {
    calls.into_iter().try_fold(Lookahead::default(), |all, call| {
        let own = of_call(call)?;
        Some(Lookahead { rows: all.rows.max(own.rows), has_peers: all.has_peers || own.has_peers })
    })
}

fn of_call(call: &WindowCall) -> Option<Lookahead> {
    let has_effects = |value: &Expr| walk::is_volatile(value) || walk::has_subplan(value);
    if !is_builtin(call) || call.arguments.iter().chain(&call.filter).any(has_effects) {
        return None;
    }
    if matches!(call.function.body, FunctionBody::Aggregate(_)) {
        return of_frame(call);
    }
    let offset = || call.arguments.get(1).map_or(Some(1), integer);
    let forward = match &*call.function.name {
        "row_number" | "rank" | "dense_rank" => 0,
        "lag" => offset()?.saturating_neg(),
        "lead" => offset()?,
        "first_value" | "last_value" | "nth_value" => return of_frame(call),
        // The other window functions, such as `ntile`, depend on the size of the whole partition.
        _ => return None,
    };
    let rows = usize::try_from(forward).unwrap_or(0);
    // If only part of a window partition has been read, `lead` treats the last rows read as if no
    // rows followed them, and evaluates its default argument. This needless evaluation is harmless
    // only if the default is a constant or a column.
    let is_plain = |value: &Expr| matches!(value, Expr::Constant { .. } | Expr::Column { .. });
    (rows == 0 || !call.ignore_nulls && call.arguments.get(2).is_none_or(is_plain))
        .then_some(Lookahead { rows, has_peers: false })
}

fn of_frame(call: &WindowCall) -> Option<Lookahead> {
    let has_peers = call.frame.mode != FrameMode::Rows;
    let rows = match &call.frame.end {
        FrameBound::UnboundedPreceding | FrameBound::Preceding(..) | FrameBound::CurrentRow => 0,
        FrameBound::Following(offset, _) if !has_peers => usize::try_from(integer(offset)?).ok()?,
        FrameBound::Following(..) | FrameBound::UnboundedFollowing => return None,
    };
    Some(Lookahead { rows, has_peers })
}

pub(crate) fn is_builtin(call: &WindowCall) -> bool {
    call.function.oid < oid::FIRST_USER_OID
}

/// The value of an integer constant.
pub(crate) fn integer(value: &Expr) -> Option<i64> {
    match value {
        Expr::Constant { value: Datum::Int2(value), .. } => Some(i64::from(*value)),
        Expr::Constant { value: Datum::Int4(value), .. } => Some(i64::from(*value)),
        Expr::Constant { value: Datum::Int8(value), .. } => Some(*value),
        _ => None,
    }
}
