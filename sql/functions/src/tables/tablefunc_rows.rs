//! Functions of `tablefunc`. Those that run a query are volatile, so that they are neither folded
//! nor run on a helper thread.

use types::oid::*;

use crate::bodies::tablefunc as bodies;
use crate::definition::FunctionBody::Set;
use crate::definition::{FunctionKind, FunctionRow};
use crate::effect::Effect;
use crate::tables::row::{STRICT, V, row};

#[rustfmt::skip]
pub(super) static ROWS: &[FunctionRow] = &[
    FunctionRow { kind: FunctionKind::SetReturning, ..row(15650, "normal_rand", &[INT4, FLOAT8, FLOAT8], FLOAT8, STRICT, V(Effect::None), Set(bodies::normal_rand)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(15651, "crosstab", &[TEXT], RECORD, STRICT, V(Effect::None), Set(bodies::crosstab)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(15652, "crosstab", &[TEXT, INT4], RECORD, STRICT, V(Effect::None), Set(bodies::crosstab)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(15653, "crosstab", &[TEXT, TEXT], RECORD, STRICT, V(Effect::None), Set(bodies::crosstab_by_category)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(15654, "connectby", &[TEXT, TEXT, TEXT, TEXT, INT4], RECORD, STRICT, V(Effect::None), Set(bodies::connectby)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(15655, "connectby", &[TEXT, TEXT, TEXT, TEXT, INT4, TEXT], RECORD, STRICT, V(Effect::None), Set(bodies::connectby)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(15656, "connectby", &[TEXT, TEXT, TEXT, TEXT, TEXT, INT4], RECORD, STRICT, V(Effect::None), Set(bodies::connectby)) },
    FunctionRow { kind: FunctionKind::SetReturning, ..row(15657, "connectby", &[TEXT, TEXT, TEXT, TEXT, TEXT, INT4, TEXT], RECORD, STRICT, V(Effect::None), Set(bodies::connectby)) },
    FunctionRow { columns: &[("row_name", TEXT), ("category_1", TEXT), ("category_2", TEXT)], kind: FunctionKind::SetReturning, ..row(15658, "crosstab2", &[TEXT], RECORD, STRICT, V(Effect::None), Set(bodies::crosstab_of::<2>)) },
    FunctionRow { columns: &[("row_name", TEXT), ("category_1", TEXT), ("category_2", TEXT), ("category_3", TEXT)], kind: FunctionKind::SetReturning, ..row(15659, "crosstab3", &[TEXT], RECORD, STRICT, V(Effect::None), Set(bodies::crosstab_of::<3>)) },
    FunctionRow { columns: &[("row_name", TEXT), ("category_1", TEXT), ("category_2", TEXT), ("category_3", TEXT), ("category_4", TEXT)], kind: FunctionKind::SetReturning, ..row(15660, "crosstab4", &[TEXT], RECORD, STRICT, V(Effect::None), Set(bodies::crosstab_of::<4>)) },
];
