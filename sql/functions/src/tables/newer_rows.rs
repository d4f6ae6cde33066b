//! Rows of `pg_proc`: functions of PostgreSQL 17 and 18.
//!
//! They have OIDs of Quorate's own, which mark them as additions: a user's function of the same name
//! hides them.

use types::oid::*;

use crate::bodies::{aggregates, json_records, json_values, newer as bodies, system};
use crate::definition::FunctionBody::*;
use crate::definition::{FunctionKind, FunctionRow};
use crate::effect::Effect;
use crate::tables::row::{I, LAX, S, STRICT, V, row};

#[rustfmt::skip]
pub(super) static ROWS: &[FunctionRow] = &[
    row(15910, "casefold", &[TEXT], TEXT, STRICT, I, Scalar(bodies::casefold)),
    row(15911, "to_bin", &[INT4], TEXT, STRICT, I, Scalar(bodies::to_bin)),
    row(15912, "to_bin", &[INT8], TEXT, STRICT, I, Scalar(bodies::to_bin)),
    row(15913, "to_oct", &[INT4], TEXT, STRICT, I, Scalar(bodies::to_oct)),
    row(15914, "to_oct", &[INT8], TEXT, STRICT, I, Scalar(bodies::to_oct)),
    row(15915, "crc32", &[BYTEA], INT8, STRICT, I, Scalar(bodies::crc32)),
    row(15916, "crc32c", &[BYTEA], INT8, STRICT, I, Scalar(bodies::crc32c)),
    row(15917, "reverse", &[BYTEA], BYTEA, STRICT, I, Scalar(bodies::reverse_bytes)),
    row(15918, "gamma", &[FLOAT8], FLOAT8, STRICT, I, Scalar(bodies::gamma)),
    row(15919, "lgamma", &[FLOAT8], FLOAT8, STRICT, I, Scalar(bodies::lgamma)),
    row(15920, "unicode_version", &[], TEXT, STRICT, I, Scalar(bodies::unicode_version)),
    row(15921, "unicode_assigned", &[TEXT], BOOL, STRICT, I, Scalar(bodies::unicode_assigned)),
    row(15922, "uuid_extract_version", &[UUID], INT2, STRICT, I, Scalar(bodies::uuid_extract_version)),
    row(15923, "uuid_extract_timestamp", &[UUID], TIMESTAMPTZ, STRICT, I, Scalar(bodies::uuid_extract_timestamp)),
    row(15924, "uuidv4", &[], UUID, STRICT, V(Effect::None), Scalar(system::gen_random_uuid)),
    FunctionRow { argument_names: &["shift"], ..row(15925, "uuidv7", &[INTERVAL], UUID, STRICT, V(Effect::None), Scalar(system::uuidv7)) },
    row(15926, "timezone", &[TIMESTAMPTZ], TIMESTAMP, STRICT, S, Scalar(bodies::at_local)),
    row(15927, "timezone", &[TIMESTAMP], TIMESTAMPTZ, STRICT, S, Scalar(bodies::at_local)),
    row(15928, "timezone", &[TIMETZ], TIMETZ, STRICT, S, Scalar(bodies::at_local)),
    FunctionRow { argument_names: &["min", "max"], ..row(15929, "random", &[INT4, INT4], INT4, STRICT, V(Effect::None), Scalar(bodies::random_integer)) },
    FunctionRow { argument_names: &["min", "max"], ..row(15930, "random", &[INT8, INT8], INT8, STRICT, V(Effect::None), Scalar(bodies::random_integer)) },
    FunctionRow { argument_names: &["min", "max"], ..row(15931, "random", &[NUMERIC, NUMERIC], NUMERIC, STRICT, V(Effect::None), Scalar(bodies::random_numeric)) },
    row(15932, "array_reverse", &[ANYARRAY], ANYARRAY, STRICT, I, Scalar(bodies::array_reverse)),
    row(15933, "array_sort", &[ANYARRAY], ANYARRAY, STRICT, I, Scalar(bodies::array_sort)),
    FunctionRow { argument_names: &["array", "descending"], ..row(15934, "array_sort", &[ANYARRAY, BOOL], ANYARRAY, STRICT, I, Scalar(bodies::array_sort)) },
    FunctionRow { argument_names: &["array", "descending", "nulls_first"], ..row(15935, "array_sort", &[ANYARRAY, BOOL, BOOL], ANYARRAY, STRICT, I, Scalar(bodies::array_sort)) },
    FunctionRow { argument_names: &["target", "strip_in_arrays"], ..row(15936, "json_strip_nulls", &[JSON, BOOL], JSON, STRICT, I, Scalar(json_values::json_strip_nulls)) },
    FunctionRow { argument_names: &["target", "strip_in_arrays"], ..row(15937, "jsonb_strip_nulls", &[JSONB, BOOL], JSONB, STRICT, I, Scalar(json_values::jsonb_strip_nulls)) },
    row(15938, "jsonb_populate_record_valid", &[ANYELEMENT, JSONB], BOOL, LAX, S, TypedScalar(json_records::can_populate_record)),
    row(15939, "pg_basetype", &[REGTYPE], REGTYPE, STRICT, S, Scalar(bodies::pg_basetype)),
    row(15940, "to_regtypemod", &[TEXT], INT4, STRICT, S, Catalog),
    FunctionRow { kind: FunctionKind::Aggregate, ..row(15941, "max", &[BYTEA], BYTEA, LAX, I, Aggregate(&aggregates::MAXIMUM)) },
    FunctionRow { kind: FunctionKind::Aggregate, ..row(15942, "min", &[BYTEA], BYTEA, LAX, I, Aggregate(&aggregates::MINIMUM)) },
    FunctionRow { kind: FunctionKind::Aggregate, ..row(15943, "max", &[RECORD], RECORD, LAX, I, Aggregate(&aggregates::MAXIMUM)) },
    FunctionRow { kind: FunctionKind::Aggregate, ..row(15944, "min", &[RECORD], RECORD, LAX, I, Aggregate(&aggregates::MINIMUM)) },
];
