//! The `pg_proc` entries of the concatenation functions and of `format`.

use types::oid::*;

use crate::bodies::concatenation as bodies;
use crate::definition::FunctionBody::*;
use crate::definition::FunctionRow;
use crate::tables::row::{I, LAX, S, row};

#[rustfmt::skip]
pub(super) static ROWS: &[FunctionRow] = &[
    FunctionRow { variadic: ANY, ..row(438, "num_nulls", &[ANY], INT4, LAX, I, Scalar(bodies::pg_num_nulls)) },
    FunctionRow { variadic: ANY, ..row(440, "num_nonnulls", &[ANY], INT4, LAX, I, Scalar(bodies::pg_num_nonnulls)) },
    FunctionRow { variadic: ANY, ..row(3058, "concat", &[ANY], TEXT, LAX, S, TypedScalar(bodies::text_concat)) },
    FunctionRow { variadic: ANY, ..row(3059, "concat_ws", &[TEXT, ANY], TEXT, LAX, S, TypedScalar(bodies::text_concat_ws)) },
    FunctionRow { variadic: ANY, ..row(3539, "format", &[TEXT, ANY], TEXT, LAX, S, TypedScalar(bodies::text_format)) },
    row(3540, "format", &[TEXT], TEXT, LAX, S, TypedScalar(bodies::text_format_nv)),
];
