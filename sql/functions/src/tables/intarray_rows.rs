//! Functions and operators of `intarray`.

use types::oid::*;

use crate::bodies::{intarray as bodies, type_support as support};
use crate::definition::FunctionBody::{Scalar, TypedScalar};
use crate::definition::{FunctionRow, OperatorDef};
use crate::tables::operator_rows::operator;
use crate::tables::row::{I, STRICT, row};

#[rustfmt::skip]
pub(super) static ROWS: &[FunctionRow] = &[
    row(15600, "_int_contains", &[INT4_ARRAY, INT4_ARRAY], BOOL, STRICT, I, Scalar(bodies::contains)),
    row(15601, "_int_contained", &[INT4_ARRAY, INT4_ARRAY], BOOL, STRICT, I, Scalar(bodies::contained)),
    row(15602, "_int_overlap", &[INT4_ARRAY, INT4_ARRAY], BOOL, STRICT, I, Scalar(bodies::overlap)),
    row(15603, "_int_same", &[INT4_ARRAY, INT4_ARRAY], BOOL, STRICT, I, Scalar(bodies::same)),
    row(15604, "_int_different", &[INT4_ARRAY, INT4_ARRAY], BOOL, STRICT, I, Scalar(bodies::different)),
    row(15605, "_int_union", &[INT4_ARRAY, INT4_ARRAY], INT4_ARRAY, STRICT, I, Scalar(bodies::set_union)),
    row(15606, "_int_inter", &[INT4_ARRAY, INT4_ARRAY], INT4_ARRAY, STRICT, I, Scalar(bodies::intersection)),
    row(15607, "intset", &[INT4], INT4_ARRAY, STRICT, I, Scalar(bodies::intset)),
    row(15608, "icount", &[INT4_ARRAY], INT4, STRICT, I, Scalar(bodies::icount)),
    row(15609, "sort", &[INT4_ARRAY, TEXT], INT4_ARRAY, STRICT, I, Scalar(bodies::sort)),
    row(15610, "sort", &[INT4_ARRAY], INT4_ARRAY, STRICT, I, Scalar(bodies::sort_asc)),
    row(15611, "sort_asc", &[INT4_ARRAY], INT4_ARRAY, STRICT, I, Scalar(bodies::sort_asc)),
    row(15612, "sort_desc", &[INT4_ARRAY], INT4_ARRAY, STRICT, I, Scalar(bodies::sort_desc)),
    row(15613, "uniq", &[INT4_ARRAY], INT4_ARRAY, STRICT, I, Scalar(bodies::uniq)),
    row(15614, "idx", &[INT4_ARRAY, INT4], INT4, STRICT, I, Scalar(bodies::idx)),
    row(15615, "subarray", &[INT4_ARRAY, INT4, INT4], INT4_ARRAY, STRICT, I, Scalar(bodies::subarray)),
    row(15616, "subarray", &[INT4_ARRAY, INT4], INT4_ARRAY, STRICT, I, Scalar(bodies::subarray)),
    row(15617, "intarray_push_elem", &[INT4_ARRAY, INT4], INT4_ARRAY, STRICT, I, Scalar(bodies::push_element)),
    row(15618, "intarray_push_array", &[INT4_ARRAY, INT4_ARRAY], INT4_ARRAY, STRICT, I, Scalar(bodies::push_array)),
    row(15619, "intarray_del_elem", &[INT4_ARRAY, INT4], INT4_ARRAY, STRICT, I, Scalar(bodies::delete_element)),
    row(15620, "intset_union_elem", &[INT4_ARRAY, INT4], INT4_ARRAY, STRICT, I, Scalar(bodies::union_element)),
    row(15621, "intset_subtract", &[INT4_ARRAY, INT4_ARRAY], INT4_ARRAY, STRICT, I, Scalar(bodies::subtract)),
    row(15622, "bqarr_in", &[CSTRING], QUERY_INT, STRICT, I, TypedScalar(support::input)),
    row(15623, "bqarr_out", &[QUERY_INT], CSTRING, STRICT, I, TypedScalar(support::output)),
    row(15624, "boolop", &[INT4_ARRAY, QUERY_INT], BOOL, STRICT, I, Scalar(bodies::matches_query)),
    row(15625, "rboolop", &[QUERY_INT, INT4_ARRAY], BOOL, STRICT, I, Scalar(bodies::query_matches)),
];

#[rustfmt::skip]
pub(super) static OPERATORS: &[OperatorDef] = &[
    operator(15600, "@>", INT4_ARRAY, INT4_ARRAY, BOOL, 15600, 15601, 0, false, false),
    operator(15601, "<@", INT4_ARRAY, INT4_ARRAY, BOOL, 15601, 15600, 0, false, false),
    operator(15602, "&&", INT4_ARRAY, INT4_ARRAY, BOOL, 15602, 15602, 0, false, false),
    operator(15603, "|", INT4_ARRAY, INT4_ARRAY, INT4_ARRAY, 15605, 15603, 0, false, false),
    operator(15604, "&", INT4_ARRAY, INT4_ARRAY, INT4_ARRAY, 15606, 15604, 0, false, false),
    operator(15605, "#", 0, INT4_ARRAY, INT4, 15608, 0, 0, false, false),
    operator(15606, "#", INT4_ARRAY, INT4, INT4, 15614, 0, 0, false, false),
    operator(15607, "+", INT4_ARRAY, INT4, INT4_ARRAY, 15617, 0, 0, false, false),
    operator(15608, "+", INT4_ARRAY, INT4_ARRAY, INT4_ARRAY, 15618, 0, 0, false, false),
    operator(15609, "-", INT4_ARRAY, INT4, INT4_ARRAY, 15619, 0, 0, false, false),
    operator(15610, "|", INT4_ARRAY, INT4, INT4_ARRAY, 15620, 0, 0, false, false),
    operator(15611, "-", INT4_ARRAY, INT4_ARRAY, INT4_ARRAY, 15621, 0, 0, false, false),
    operator(15612, "@@", INT4_ARRAY, QUERY_INT, BOOL, 15624, 15613, 0, false, false),
    operator(15613, "~~", QUERY_INT, INT4_ARRAY, BOOL, 15625, 15612, 0, false, false),
];
