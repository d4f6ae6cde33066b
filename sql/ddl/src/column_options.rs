//! Column options, which are set by `WITH (merge = delta)` in a column definition, and changed by
//! `ALTER COLUMN ... SET (...)` and `RESET (...)`.

use catalog::descriptor::MERGE;
use catalog::{Column, Relation};
use syntax::ast::OptionItem;
use types::{SqlResult, oid, sqlstate};

use crate::context::DdlContext;
use crate::errors::error;
use crate::option_values::option_text;
use crate::storage_parameters::ValidValues;
use crate::table::rewrite;

/// PostgreSQL's column options. They are stored and displayed, but the planner ignores them.
const POSTGRES_OPTIONS: [&str; 2] = ["n_distinct", "n_distinct_inherited"];

/// Validates and sets options of one column.
pub(crate) fn set(column: &mut Column, options: &[OptionItem]) -> SqlResult<()> {
    for (name, value) in option_text(options) {
        limits::check();
        match name.as_str() {
            "merge" if value == MERGE.1 => require_delta_type(column)?,
            "merge" => {
                return Err(error(
                    sqlstate::INVALID_PARAMETER_VALUE,
                    format!("invalid value for option \"merge\": {value}"),
                )
                .detail("Valid values are \"delta\"."));
            }
            kept if POSTGRES_OPTIONS.contains(&kept) => {
                ValidValues::Real(-1.0, f64::MAX).check(&name, &value)?;
            }
            _ => {
                return Err(error(
                    sqlstate::INVALID_PARAMETER_VALUE,
                    format!("unrecognized parameter \"{name}\""),
                ));
            }
        }
        column.options.retain(|(known, _)| *known != name);
        column.options.push((name, value));
    }
    Ok(())
}

pub(crate) fn reset(column: &mut Column, options: &[OptionItem]) {
    let names: Vec<String> = option_text(options).into_iter().map(|(name, _)| name).collect();
    column.options.retain(|(known, _)| !names.contains(known));
}

/// Fails unless `column` is a `bigint`, as `merge = delta` requires. Deltas are added in place to
/// the stored eight-byte value, and a `bigint` is large enough that the sum is unlikely to
/// overflow.
pub(crate) fn require_delta_type(column: &Column) -> SqlResult<()> {
    if column.type_oid == oid::INT8 {
        return Ok(());
    }
    Err(error(
        sqlstate::INVALID_TABLE_DEFINITION,
        format!("column \"{}\" must be of type bigint to merge deltas", column.name),
    ))
}

/// Schedules a table rewrite if some rows do not store a `merge = delta` column, because they were
/// written before the column was added. A delta can be applied only to a stored value.
pub(crate) fn materialize_delta_columns(
    ddl: &mut DdlContext<'_>,
    table: &mut Relation,
    old: Relation,
) -> SqlResult<()> {
    let is_absent = |column: &Column| column.merges_deltas() && column.missing.is_some();
    if table.columns.iter().any(is_absent) {
        let columns = vec![None; table.columns.len()];
        rewrite::rewrite_table(ddl, table, old, columns)?;
    }
    Ok(())
}
