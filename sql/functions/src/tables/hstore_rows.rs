//! Functions, operators and casts of `hstore`.

use types::oid::*;

use crate::bodies::{hashing, hstore as bodies, json_records, subscripts, type_support as support};
use crate::definition::FunctionBody::*;
use crate::definition::{CastContext, CastDef, CastMethod, FunctionKind, FunctionRow, OperatorDef};
use crate::tables::cast_rows::cast;
use crate::tables::operator_rows::operator;
use crate::tables::row::{I, LAX, STRICT, row};

#[rustfmt::skip]
pub(super) static ROWS: &[FunctionRow] = &[
    row(15100, "hstore_in", &[CSTRING], HSTORE, STRICT, I, TypedScalar(support::input)),
    row(15101, "hstore_out", &[HSTORE], CSTRING, STRICT, I, TypedScalar(support::output)),
    row(15102, "hstore_send", &[HSTORE], BYTEA, STRICT, I, TypedScalar(support::send)),
    row(15103, "fetchval", &[HSTORE, TEXT], TEXT, STRICT, I, Scalar(bodies::fetchval)),
    row(15104, "slice_array", &[HSTORE, TEXT_ARRAY], TEXT_ARRAY, STRICT, I, Scalar(bodies::slice_array)),
    row(15105, "slice", &[HSTORE, TEXT_ARRAY], HSTORE, STRICT, I, Scalar(bodies::slice)),
    row(15106, "isexists", &[HSTORE, TEXT], BOOL, STRICT, I, Scalar(bodies::exist)),
    row(15107, "exist", &[HSTORE, TEXT], BOOL, STRICT, I, Scalar(bodies::exist)),
    row(15108, "exists_any", &[HSTORE, TEXT_ARRAY], BOOL, STRICT, I, Scalar(bodies::exists_any)),
    row(15109, "exists_all", &[HSTORE, TEXT_ARRAY], BOOL, STRICT, I, Scalar(bodies::exists_all)),
    row(15110, "isdefined", &[HSTORE, TEXT], BOOL, STRICT, I, Scalar(bodies::defined)),
    row(15111, "defined", &[HSTORE, TEXT], BOOL, STRICT, I, Scalar(bodies::defined)),
    row(15112, "delete", &[HSTORE, TEXT], HSTORE, STRICT, I, Scalar(bodies::delete_key)),
    row(15113, "delete", &[HSTORE, TEXT_ARRAY], HSTORE, STRICT, I, Scalar(bodies::delete_keys)),
    row(15114, "delete", &[HSTORE, HSTORE], HSTORE, STRICT, I, Scalar(bodies::delete_pairs)),
    row(15115, "hs_concat", &[HSTORE, HSTORE], HSTORE, STRICT, I, Scalar(bodies::concat)),
    row(15116, "hs_contains", &[HSTORE, HSTORE], BOOL, STRICT, I, Scalar(bodies::contains)),
    row(15117, "hs_contained", &[HSTORE, HSTORE], BOOL, STRICT, I, Scalar(bodies::contained)),
    row(15118, "tconvert", &[TEXT, TEXT], HSTORE, LAX, I, Scalar(bodies::from_pair)),
    row(15119, "hstore", &[TEXT, TEXT], HSTORE, LAX, I, Scalar(bodies::from_pair)),
    row(15120, "hstore", &[TEXT_ARRAY, TEXT_ARRAY], HSTORE, LAX, I, Scalar(bodies::from_arrays)),
    row(15121, "hstore", &[TEXT_ARRAY], HSTORE, STRICT, I, Scalar(bodies::from_array)),
    row(15122, "hstore_to_json", &[HSTORE], JSON, STRICT, I, Scalar(bodies::to_json)),
    row(15123, "hstore_to_json_loose", &[HSTORE], JSON, STRICT, I, Scalar(bodies::to_json_loose)),
    row(15124, "hstore_to_jsonb", &[HSTORE], JSONB, STRICT, I, Scalar(bodies::to_jsonb)),
    row(15125, "hstore_to_jsonb_loose", &[HSTORE], JSONB, STRICT, I, Scalar(bodies::to_jsonb_loose)),
    row(15126, "hstore", &[RECORD], HSTORE, LAX, I, TypedScalar(bodies::from_record)),
    row(15127, "hstore_to_array", &[HSTORE], TEXT_ARRAY, STRICT, I, Scalar(bodies::to_array)),
    row(15128, "hstore_to_matrix", &[HSTORE], TEXT_ARRAY, STRICT, I, Scalar(bodies::to_matrix)),
    row(15129, "akeys", &[HSTORE], TEXT_ARRAY, STRICT, I, Scalar(bodies::akeys)),
    row(15130, "avals", &[HSTORE], TEXT_ARRAY, STRICT, I, Scalar(bodies::avals)),
    FunctionRow { kind: FunctionKind::SetReturning, ..row(15131, "skeys", &[HSTORE], TEXT, STRICT, I, Set(bodies::skeys)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(15132, "svals", &[HSTORE], TEXT, STRICT, I, Set(bodies::svals)) },
    FunctionRow { columns: &[("key", TEXT), ("value", TEXT)], kind: FunctionKind::SetReturning, ..row(15133, "each", &[HSTORE], RECORD, STRICT, I, Set(bodies::each)) },
    row(15134, "populate_record", &[ANYELEMENT, HSTORE], ANYELEMENT, LAX, I, TypedScalar(json_records::populate_from_hstore)),
    row(15135, "hstore_eq", &[HSTORE, HSTORE], BOOL, STRICT, I, Scalar(support::eq)),
    row(15136, "hstore_ne", &[HSTORE, HSTORE], BOOL, STRICT, I, Scalar(support::ne)),
    row(15137, "hstore_gt", &[HSTORE, HSTORE], BOOL, STRICT, I, Scalar(support::gt)),
    row(15138, "hstore_ge", &[HSTORE, HSTORE], BOOL, STRICT, I, Scalar(support::ge)),
    row(15139, "hstore_lt", &[HSTORE, HSTORE], BOOL, STRICT, I, Scalar(support::lt)),
    row(15140, "hstore_le", &[HSTORE, HSTORE], BOOL, STRICT, I, Scalar(support::le)),
    row(15141, "hstore_cmp", &[HSTORE, HSTORE], INT4, STRICT, I, Scalar(support::cmp)),
    row(15142, "hstore_hash", &[HSTORE], INT4, STRICT, I, Scalar(hashing::hstore_hash)),
    row(15143, "hstore_hash_extended", &[HSTORE, INT8], INT8, STRICT, I, Scalar(hashing::hstore_hash_extended)),
    row(15199, "hstore_assign", &[HSTORE, TEXT, TEXT], HSTORE, LAX, I, Scalar(subscripts::hstore_assign)),
];

#[rustfmt::skip]
pub(super) static OPERATORS: &[OperatorDef] = &[
    operator(15300, "->", HSTORE, TEXT, TEXT, 15103, 0, 0, false, false),
    operator(15301, "->", HSTORE, TEXT_ARRAY, TEXT_ARRAY, 15104, 0, 0, false, false),
    operator(15302, "?", HSTORE, TEXT, BOOL, 15107, 0, 0, false, false),
    operator(15303, "?|", HSTORE, TEXT_ARRAY, BOOL, 15108, 0, 0, false, false),
    operator(15304, "?&", HSTORE, TEXT_ARRAY, BOOL, 15109, 0, 0, false, false),
    operator(15305, "-", HSTORE, TEXT, HSTORE, 15112, 0, 0, false, false),
    operator(15306, "-", HSTORE, TEXT_ARRAY, HSTORE, 15113, 0, 0, false, false),
    operator(15307, "-", HSTORE, HSTORE, HSTORE, 15114, 0, 0, false, false),
    operator(15308, "||", HSTORE, HSTORE, HSTORE, 15115, 0, 0, false, false),
    operator(15309, "<@", HSTORE, HSTORE, BOOL, 15117, 15310, 0, false, false),
    operator(15310, "@>", HSTORE, HSTORE, BOOL, 15116, 15309, 0, false, false),
    operator(15311, "%%", 0, HSTORE, TEXT_ARRAY, 15127, 0, 0, false, false),
    operator(15312, "%#", 0, HSTORE, TEXT_ARRAY, 15128, 0, 0, false, false),
    operator(15313, "#=", ANYELEMENT, HSTORE, ANYELEMENT, 15134, 0, 0, false, false),
    operator(15314, "<>", HSTORE, HSTORE, BOOL, 15136, 15314, 15315, false, false),
    operator(15315, "=", HSTORE, HSTORE, BOOL, 15135, 15315, 15314, true, true),
    operator(15316, "#>#", HSTORE, HSTORE, BOOL, 15137, 15318, 15319, false, false),
    operator(15317, "#>=#", HSTORE, HSTORE, BOOL, 15138, 15319, 15318, false, false),
    operator(15318, "#<#", HSTORE, HSTORE, BOOL, 15139, 15316, 15317, false, false),
    operator(15319, "#<=#", HSTORE, HSTORE, BOOL, 15140, 15317, 15316, false, false),
];

#[rustfmt::skip]
pub(super) static CASTS: &[CastDef] = &[
    cast(TEXT_ARRAY, HSTORE, CastContext::Explicit, CastMethod::Function(|context, value, _, _| bodies::from_array(context, std::slice::from_ref(value))), 0),
    cast(HSTORE, JSON, CastContext::Explicit, CastMethod::Function(|context, value, _, _| bodies::to_json(context, std::slice::from_ref(value))), 0),
    cast(HSTORE, JSONB, CastContext::Explicit, CastMethod::Function(|context, value, _, _| bodies::to_jsonb(context, std::slice::from_ref(value))), 0),
];
