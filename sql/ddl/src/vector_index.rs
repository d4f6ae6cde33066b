//! Approximate indexes on vectors, with the options, classes and errors of pgvector.

use catalog::{IndexKey, Relation};
use functions::vector_index::VectorClass;
use syntax::ast::CreateIndex;
use types::{SqlResult, oid, sqlstate};

use crate::index::known_options;
use crate::run::{Run, error, unsupported};
use crate::sequence::option_text;

/// More numbers are not indexed, as in pgvector.
const MAXIMUM_DIMENSIONS: i32 = 2_000;
const USUAL_M: i64 = 16;
const USUAL_EF_CONSTRUCTION: i64 = 64;

/// The options of `USING ivfflat`.
pub(crate) fn check_lists(create: &CreateIndex) -> SqlResult<()> {
    known_options(create, &["lists"])?;
    option(create, "lists", 1, 32_768).map(|_| ())
}

/// The options of `USING hnsw`.
pub(crate) fn check_graph(create: &CreateIndex) -> SqlResult<()> {
    known_options(create, &["m", "ef_construction"])?;
    let m = option(create, "m", 2, 100)?.unwrap_or(USUAL_M);
    let breadth = option(create, "ef_construction", 4, 1_000)?.unwrap_or(USUAL_EF_CONSTRUCTION);
    if breadth < 2 * m {
        return Err(error(
            sqlstate::INVALID_PARAMETER_VALUE,
            "ef_construction must be greater than or equal to 2 * m",
        ));
    }
    Ok(())
}

fn option(create: &CreateIndex, name: &str, least: i64, most: i64) -> SqlResult<Option<i64>> {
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
    if !(least..=most).contains(&value) {
        return Err(error(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("value {value} out of bounds for option \"{name}\""),
        )
        .detail(format!("Valid values are between \"{least}\" and \"{most}\".")));
    }
    Ok(Some(value))
}

impl Run<'_> {
    /// The operator class of the one column of an index on vectors.
    pub(crate) fn vector_class(
        &self,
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
        let (type_oid, modifier) = table
            .column_by_number(*number)
            .map_or((0, -1), |found| (found.type_oid, found.modifier));
        let is_vector = functions::type_catalog::base_type(&self.catalog, type_oid) == oid::VECTOR;
        let name = match named {
            Some(name) => name.rsplit('.').next().unwrap_or(name),
            None if is_vector && method == "ivfflat" => "vector_l2_ops",
            None => return Err(self.no_default_class(type_oid, method)),
        };
        let class = VectorClass::named(name)
            .filter(|class| method == "hnsw" || *class != VectorClass::Taxicab);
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
                    self.type_name(type_oid)
                ),
            ));
        }
        if modifier < 0 {
            return Err(error(
                sqlstate::INVALID_PARAMETER_VALUE,
                "column does not have dimensions",
            ));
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
}
