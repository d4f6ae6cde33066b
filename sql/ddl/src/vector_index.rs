//! Approximate indexes on vectors, with the options, classes and errors of pgvector.

use catalog::{IndexKey, Relation};
use functions::vector_index::VectorClass;
use syntax::ast::CreateIndex;
use types::{SqlResult, oid, sqlstate};

use crate::context::Scope;
use crate::errors::{error, unsupported};
use crate::option_values::option_text;
use crate::{display, index};

/// The maximum number of dimensions of an indexed vector, as in pgvector.
const MAXIMUM_DIMENSIONS: i32 = 2_000;

const DEFAULT_M: i64 = 16;

const DEFAULT_EF_CONSTRUCTION: i64 = 64;

/// Validates the `WITH (…)` options of an index `USING ivfflat`.
pub(crate) fn check_ivfflat_options(create: &CreateIndex) -> SqlResult<()> {
    index::require_known_options(create, &["lists"])?;
    integer_option(create, "lists", 1, 32_768).map(|_| ())
}

/// Validates the `WITH (…)` options of an index `USING hnsw`.
pub(crate) fn check_hnsw_options(create: &CreateIndex) -> SqlResult<()> {
    index::require_known_options(create, &["m", "ef_construction"])?;
    let m = integer_option(create, "m", 2, 100)?.unwrap_or(DEFAULT_M);
    let ef_construction =
        integer_option(create, "ef_construction", 4, 1_000)?.unwrap_or(DEFAULT_EF_CONSTRUCTION);
    if ef_construction < 2 * m {
        return Err(error(
            sqlstate::INVALID_PARAMETER_VALUE,
            "ef_construction must be greater than or equal to 2 * m",
        ));
    }
    Ok(())
}

fn integer_option(
    create: &CreateIndex,
    name: &str,
    minimum: i64,
    maximum: i64,
) -> SqlResult<Option<i64>> {
    let options = option_text(&create.options);
    let Some((_, text)) = options.iter().find(|(known, _)| known == name) else {
        return Ok(None);
    };
    let Ok(value) = text.parse::<i64>() else {
        return Err(error(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("invalid value for integer option \"{name}\": {text}"),
        ));
    };
    if !(minimum..=maximum).contains(&value) {
        return Err(error(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("value {value} out of bounds for option \"{name}\""),
        )
        .detail(format!("Valid values are between \"{minimum}\" and \"{maximum}\".")));
    }
    Ok(Some(value))
}

/// Resolves the operator class of a vector index's only column.
pub(crate) fn resolve_operator_class(
    scope: &Scope<'_>,
    table: &Relation,
    key: &IndexKey,
    method: &str,
    named: Option<&str>,
) -> SqlResult<String> {
    let IndexKey::Column(number) = key else {
        return Err(unsupported(format!(
            "access method \"{method}\" takes columns, not expressions"
        )));
    };
    let (type_oid, modifier) =
        table.column_by_number(*number).map_or((0, -1), |found| (found.type_oid, found.modifier));
    let is_vector = functions::type_catalog::base_type(scope.catalog(), type_oid) == oid::VECTOR;
    let name = match named {
        Some(name) => name.rsplit('.').next().unwrap_or(name),
        None if is_vector && method == "ivfflat" => "vector_l2_ops",
        None => return Err(index::no_default_class_error(scope, type_oid, method)),
    };
    let class =
        VectorClass::named(name).filter(|class| method == "hnsw" || *class != VectorClass::Taxicab);
    if class.is_none() {
        return Err(error(
            sqlstate::UNDEFINED_OBJECT,
            format!("operator class \"{name}\" does not exist for access method \"{method}\""),
        ));
    }
    if !is_vector {
        return Err(error(
            sqlstate::DATATYPE_MISMATCH,
            format!(
                "operator class \"{name}\" does not accept data type {}",
                display::type_name(scope, type_oid)
            ),
        ));
    }
    if modifier < 0 {
        return Err(error(sqlstate::INVALID_PARAMETER_VALUE, "column does not have dimensions"));
    }
    if modifier > MAXIMUM_DIMENSIONS {
        return Err(error(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            format!(
                "column cannot have more than {MAXIMUM_DIMENSIONS} dimensions for {method} index"
            ),
        ));
    }
    Ok(name.to_owned())
}
