//! Rows of `pg_proc`: built-in trigger functions. The query processor runs them.

use types::oid::TRIGGER;
use types::{Datum, Oid, SqlError, SqlResult};

use crate::EvalContext;
use crate::definition::FunctionBody::Scalar;
use crate::definition::FunctionRow;
use crate::effect::Effect;
use crate::tables::row::{LAX, STRICT, V, row};

pub const SUPPRESS_REDUNDANT_UPDATES: Oid = 1_291;
const TSVECTOR_UPDATE: Oid = 3_752;
pub const TSVECTOR_UPDATE_COLUMN: Oid = 3_753;
pub const MODDATETIME: Oid = 15_670;
pub const LO_MANAGE: Oid = 16_011;

fn called_directly(_: &dyn EvalContext, _: &[Datum]) -> SqlResult<Datum> {
    Err(SqlError::new("39P01", "trigger functions can only be called as triggers"))
}

#[rustfmt::skip]
pub(super) static ROWS: &[FunctionRow] = &[
    row(SUPPRESS_REDUNDANT_UPDATES, "suppress_redundant_updates_trigger", &[], TRIGGER, STRICT, V(Effect::None), Scalar(called_directly)),
    row(TSVECTOR_UPDATE, "tsvector_update_trigger", &[], TRIGGER, LAX, V(Effect::None), Scalar(called_directly)),
    row(TSVECTOR_UPDATE_COLUMN, "tsvector_update_trigger_column", &[], TRIGGER, LAX, V(Effect::None), Scalar(called_directly)),
    row(MODDATETIME, "moddatetime", &[], TRIGGER, LAX, V(Effect::None), Scalar(called_directly)),
    row(LO_MANAGE, "lo_manage", &[], TRIGGER, LAX, V(Effect::None), Scalar(called_directly)),
];
