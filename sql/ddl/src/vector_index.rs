//! Approximate indexes on vectors, with the options, classes and errors of pgvector.

use catalog::{IndexKey, Relation};
use functions::type_catalog::base_type;
use functions::vector_index::VectorClass;
use syntax::ast::CreateIndex;
use types::{Oid, SqlResult, oid, sqlstate};

use crate::context::Scope;
use crate::errors::{error, unsupported};
use crate::option_values::option_text;
use crate::{display, index};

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
    let (type_oid, modifier) = match key {
        IndexKey::Column(number) => {
            let column = table.column_by_number(*number);
            column.map_or((0, -1), |found| (found.type_oid, found.modifier))
        }
        IndexKey::Expression { type_oid, modifier, .. } => (*type_oid, *modifier),
    };
    let base = base_type(scope.catalog(), type_oid);
    let name = match named {
        Some(name) => name.rsplit('.').next().unwrap_or(name),
        None if base == oid::VECTOR && method == "ivfflat" => VectorClass::DEFAULT.name,
        None => return Err(index::no_default_class_error(scope, type_oid, method)),
    };
    let class = VectorClass::named(name).filter(|class| method == "hnsw" || class.is_in_ivfflat());
    let Some(class) = class else {
        return Err(error(
            sqlstate::UNDEFINED_OBJECT,
            format!("operator class \"{name}\" does not exist for access method \"{method}\""),
        ));
    };
    if (class.type_oid, base) == (oid::BIT, oid::VARBIT) {
        return Err(unsupported(format!("type not supported for {method} index")));
    }
    if class.type_oid != base {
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
    let maximum = maximum_dimensions(base);
    if modifier > maximum {
        return Err(error(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            format!("column cannot have more than {maximum} dimensions for {method} index"),
        ));
    }
    Ok(name.to_owned())
}

/// The most dimensions of an indexed value, as in pgvector.
fn maximum_dimensions(type_oid: Oid) -> i32 {
    match type_oid {
        oid::HALFVEC => 4_000,
        oid::BIT => 64_000,
        oid::SPARSEVEC => i32::MAX,
        _ => 2_000,
    }
}

/// Fails if the class of one of the table's vector indexes does not accept its key, whose type has
/// changed.
pub(crate) fn check_classes(scope: &Scope<'_>, table: &Relation) -> SqlResult<()> {
    for index in table.indexes.iter().filter(|index| index.is_vector()) {
        for column in &index.columns {
            let class = column.operator_class.as_deref();
            resolve_operator_class(scope, table, &column.key, index.access_method(), class)?;
        }
    }
    Ok(())
}
