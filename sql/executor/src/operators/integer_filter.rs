//! Comparisons of an integer column with a value that is the same for all rows. They read the
//! column from the stored row, and raise no errors of their own.

use encoding::RowView;
use planner::expression::Expr;
use planner::optimize::fold::invariants::marked;
use planner::plan::ScanColumn;
use types::{Datum, Oid, SqlResult};

use crate::evaluate::Caches;
use crate::evaluate::direct::Test;
use crate::integer_columns::{IntegerColumn, integer_of};
use crate::rows::RowCodec;

pub(super) struct IntegerComparison {
    column: IntegerColumn,
    test: Test,
    value: Value,
    /// Whether the column is the right operand.
    is_reversed: bool,
}

enum Value {
    Constant(Datum),
    Parameter(usize),
    ExecParameter(usize),
    Invariant(usize),
}

const TESTS: [Test; 6] = [
    Test::Equal,
    Test::NotEqual,
    Test::Less,
    Test::LessOrEqual,
    Test::Greater,
    Test::GreaterOrEqual,
];

/// The `pg_proc` OIDs of the comparisons for each pair of types, in the order of [`TESTS`].
pub const FUNCTIONS: [[Oid; 6]; 12] = [
    [63, 145, 64, 148, 146, 151],         // int2
    [65, 144, 66, 149, 147, 150],         // int4
    [467, 468, 469, 471, 470, 472],       // int8
    [158, 164, 160, 166, 162, 168],       // int2, int4
    [159, 165, 161, 167, 163, 169],       // int4, int2
    [852, 853, 854, 856, 855, 857],       // int4, int8
    [474, 475, 476, 478, 477, 479],       // int8, int4
    [1850, 1851, 1852, 1854, 1853, 1855], // int2, int8
    [1856, 1857, 1858, 1860, 1859, 1861], // int8, int2
    [1086, 1091, 1087, 1088, 1089, 1090], // date
    [2052, 2053, 2054, 2055, 2057, 2056], // timestamp
    [1152, 1153, 1154, 1155, 1157, 1156], // timestamptz
];

pub fn test_of(function: Oid) -> Option<Test> {
    let position = FUNCTIONS.as_flattened().iter().position(|known| *known == function)?;
    Some(TESTS[position % TESTS.len()])
}

impl IntegerComparison {
    /// Returns `None` if `condition` has another form. `columns` are the columns of the scan.
    pub fn of(
        condition: &Expr,
        columns: &[ScanColumn],
        codec: &RowCodec,
    ) -> Option<IntegerComparison> {
        let Expr::Call(call) = condition else { return None };
        let (index, other, is_reversed) = match call.arguments.as_slice() {
            [Expr::Column { index, .. }, other] => (index, other, false),
            [other, Expr::Column { index, .. }] => (index, other, true),
            _ => return None,
        };
        let column = codec.integer_column(*columns.get(*index)?)?;
        let value = match other {
            Expr::Constant { value, .. } => Value::Constant(value.clone()),
            Expr::Parameter { number, .. } => Value::Parameter(*number),
            Expr::ExecParameter { id, .. } => Value::ExecParameter(*id),
            other => Value::Invariant(marked(other)?.0),
        };
        Some(IntegerComparison { column, test: test_of(call.function.oid)?, value, is_reversed })
    }

    /// Whether the comparison is true for a stored row. Returns `None` if the other operand is not
    /// an integer, as when it is NULL, or is not computed yet. The caller then evaluates the
    /// condition in the general way.
    #[inline]
    pub fn holds(
        &self,
        view: &RowView<'_>,
        parameters: &[Datum],
        exec: &[Datum],
        caches: &Caches,
    ) -> SqlResult<Option<bool>> {
        let value = match &self.value {
            Value::Constant(value) => Some(value),
            Value::Parameter(number) => parameters.get(*number),
            Value::ExecParameter(id) => exec.get(*id),
            Value::Invariant(number) => caches.invariant(*number),
        };
        let Some(value) = value.and_then(integer_of) else { return Ok(None) };
        Ok(Some(self.column.read(view)?.is_some_and(|stored| {
            self.test.accepts(if self.is_reversed {
                value.cmp(&stored)
            } else {
                stored.cmp(&value)
            })
        })))
    }
}
