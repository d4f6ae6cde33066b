//! The `pg_proc` entries of the functions that generate series.

use types::oid::*;

use crate::bodies::series as bodies;
use crate::definition::FunctionBody::*;
use crate::definition::FunctionKind;
use crate::definition::FunctionRow;
use crate::tables::row::{I, S, STRICT, row};

#[rustfmt::skip]
pub(super) static ROWS: &[FunctionRow] = &[
    FunctionRow { kind: FunctionKind::SetReturning, ..row(938, "generate_series", &[TIMESTAMP, TIMESTAMP, INTERVAL], TIMESTAMP, STRICT, I, Set(bodies::generate_series_timestamp)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(939, "generate_series", &[TIMESTAMPTZ, TIMESTAMPTZ, INTERVAL], TIMESTAMPTZ, STRICT, S, Set(bodies::generate_series_timestamptz)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(1066, "generate_series", &[INT4, INT4, INT4], INT4, STRICT, I, Set(bodies::generate_series_step_int4)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(1067, "generate_series", &[INT4, INT4], INT4, STRICT, I, Set(bodies::generate_series_int4)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(1068, "generate_series", &[INT8, INT8, INT8], INT8, STRICT, I, Set(bodies::generate_series_step_int8)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(1069, "generate_series", &[INT8, INT8], INT8, STRICT, I, Set(bodies::generate_series_int8)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(3259, "generate_series", &[NUMERIC, NUMERIC, NUMERIC], NUMERIC, STRICT, I, Set(bodies::generate_series_step_numeric)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(3260, "generate_series", &[NUMERIC, NUMERIC], NUMERIC, STRICT, I, Set(bodies::generate_series_numeric)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(6274, "generate_series", &[TIMESTAMPTZ, TIMESTAMPTZ, INTERVAL, TEXT], TIMESTAMPTZ, STRICT, I, Set(bodies::generate_series_timestamptz)) },
];
