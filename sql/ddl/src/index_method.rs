//! Index access methods: their features, their operator classes, and whether each is stored as an
//! ordered or an inverted index.

use catalog::pg_catalog::classes::class_input_type;
use catalog::{Catalog, Index, IndexColumn, IndexKey, Relation};
use functions::inverted::{InvertedClass, OperatorClass};
use syntax::ast::{CreateIndex, OptionItem};
use types::{Oid, SqlResult, sqlstate};

use crate::context::Scope;
use crate::dependents::Object;
use crate::descriptors::constraint_index;
use crate::errors::{error, unsupported};
use crate::option_values::option_text;
use crate::storage_parameters::ValidValues;
use crate::table::constraints;
use crate::{display, index, vector_index};

/// Whether the operator classes of this index access method are listed as [`OperatorClass`] values.
pub(crate) fn has_listed_classes(method: &str) -> bool {
    matches!(method, "gin" | "gist" | "spgist" | "brin" | "bloom")
}

/// Fails unless the method exists and supports the statement's options and features.
pub(crate) fn require_method(
    scope: &Scope<'_>,
    method: &str,
    create: &CreateIndex,
) -> SqlResult<()> {
    let options = match method {
        "btree" => return Ok(()),
        "hash" => Ok(()),
        "gin" => index::require_known_options(create, &["fastupdate", "gin_pending_list_limit"]),
        "gist" => index::require_known_options(create, &["fillfactor", "buffering"]),
        "spgist" => index::require_known_options(create, &["fillfactor"]),
        "brin" => index::require_known_options(create, &["pages_per_range", "autosummarize"]),
        "bloom" if scope.catalog().extensions().any(|known| known.name == method) => {
            check_bloom_options(create)
        }
        "ivfflat" => vector_index::check_ivfflat_options(create),
        "hnsw" => vector_index::check_hnsw_options(create),
        _ => {
            let message = format!("access method \"{method}\" does not exist");
            return Err(error(sqlstate::UNDEFINED_OBJECT, message));
        }
    };
    let lacking = if create.unique {
        "unique indexes"
    } else if !create.including.is_empty() && !matches!(method, "gist" | "spgist") {
        "included columns"
    } else if create.elements.len() > 1 && !matches!(method, "gin" | "gist" | "brin" | "bloom") {
        "multicolumn indexes"
    } else {
        return options;
    };
    Err(unsupported(format!("access method \"{method}\" does not support {lacking}")))
}

/// Validates the sizes of a `bloom` index's signatures. They have no effect, because the index is
/// stored as an inverted index.
fn check_bloom_options(create: &CreateIndex) -> SqlResult<()> {
    for (name, value) in option_text(&create.options) {
        let column = name.strip_prefix("col").and_then(|number| number.parse::<u8>().ok());
        let most = match column {
            Some(1..=32) => 4_095,
            _ if name == "length" => 4_096,
            _ => {
                let message = format!("unrecognized parameter \"{name}\"");
                return Err(error(sqlstate::INVALID_PARAMETER_VALUE, message));
            }
        };
        ValidValues::Integer(1, most).check(&name, &value)?;
    }
    Ok(())
}

/// Validates operator class parameters. They tune PostgreSQL's index structures and have no effect
/// in Quorate.
pub(crate) fn check_class_options(method: &str, options: &[OptionItem]) -> SqlResult<()> {
    let options = option_text(options);
    for (position, (name, value)) in options.iter().enumerate() {
        let invalid = |message: String| Err(error(sqlstate::INVALID_PARAMETER_VALUE, message));
        let valid_values = match (method, name.as_str()) {
            _ if options[..position].iter().any(|(earlier, _)| earlier == name) => {
                return invalid(format!("parameter \"{name}\" specified more than once"));
            }
            ("gist", "siglen") => ValidValues::Integer(1, 2_024),
            ("brin", "values_per_range") => ValidValues::Integer(8, 256),
            ("brin", "n_distinct_per_range") => ValidValues::Real(-1.0, i32::MAX.into()),
            ("brin", "false_positive_rate") => ValidValues::Real(0.0001, 0.25),
            _ => return invalid(format!("unrecognized parameter \"{name}\"")),
        };
        valid_values.check(name, value)?;
    }
    Ok(())
}

/// Chooses whether the index is stored as an ordered or an inverted index, and records the choice
/// in `index.method`. A `gist`, `spgist` or `brin` index is ordered if all its keys are fixed-size
/// scalars and it has no INCLUDE columns. Otherwise it is inverted, which puts no limit on the size
/// of a value. A `gin` or `bloom` index is always inverted.
pub(crate) fn choose_structure(index: &mut Index) {
    let is_small = |column: &IndexColumn| match index.listed_class(column).map(|found| found.class)
    {
        Some(InvertedClass::Scalar(ty)) => {
            types::builtin::type_info(ty).is_some_and(|info| info.length > 0)
        }
        _ => false,
    };
    let method = index.access_method();
    let is_ordered =
        index.columns.iter().all(is_small) && index.include.is_empty() && method != "bloom";
    index.method = match has_listed_classes(method) && method != "gin" && !is_ordered {
        true => format!("{}{method}", Index::INVERTED),
        false => method.to_owned(),
    };
}

/// Resolves the operator class of an index column: the class `name` if it is given, and otherwise
/// the type's default class.
pub(crate) fn resolve_listed_class(
    scope: &Scope<'_>,
    method: &str,
    type_oid: Oid,
    name: Option<&str>,
) -> SqlResult<String> {
    let is_available = |class: &&OperatorClass| {
        // The `pg_trgm` operator classes of `gin` are available without CREATE EXTENSION.
        let is_exempt = class.method == "gin" && class.extension == Some("pg_trgm");
        let is_created = |name| scope.catalog().extensions().any(|known| known.name == name);
        is_exempt || class.extension.is_none_or(is_created)
    };
    let base = functions::type_catalog::base_type(scope.catalog(), type_oid);
    // The classes for `text` accept the types that PostgreSQL coerces to it without a conversion.
    let is_citext = base == types::oid::CITEXT;
    let coerced =
        if is_citext { types::oid::TEXT } else { class_input_type(scope.catalog(), base) };
    let inputs = [base, coerced];
    let class = match name {
        None => inputs
            .into_iter()
            .find_map(|input| OperatorClass::default_of(method, input).filter(is_available))
            .ok_or_else(|| index::no_default_class_error(scope, type_oid, method))?,
        Some(name) => OperatorClass::named(method, name).filter(is_available).ok_or_else(|| {
            let message =
                format!("operator class \"{name}\" does not exist for access method \"{method}\"");
            error(sqlstate::UNDEFINED_OBJECT, message)
        })?,
    };
    if !inputs.contains(&class.input) {
        let shown = display::type_name(scope, type_oid);
        let message =
            format!("operator class \"{}\" does not accept data type {shown}", class.name);
        return Err(error(sqlstate::DATATYPE_MISMATCH, message));
    }
    Ok(class.name.clone())
}

/// The indexes for which `matches` returns true. An index that belongs to a constraint is returned
/// as that constraint.
pub(crate) fn indexes_where(catalog: &Catalog, matches: impl Fn(&Index) -> bool) -> Vec<Object> {
    let mut found = Vec::new();
    for table in catalog.relations() {
        found.extend(table.indexes.iter().filter(|index| matches(index)).map(|index| {
            let owner =
                table.constraints.iter().find(|one| constraint_index(one) == Some(index.oid));
            owner.map_or(Object::Index(table.oid, index.oid), |one| {
                Object::Constraint(table.oid, one.oid)
            })
        }));
    }
    found
}

/// The indexes that use one of the extension's operator classes.
pub(crate) fn indexes_of_extension(catalog: &Catalog, extension: Oid) -> Vec<Object> {
    let Some(extension) = catalog.extensions().find(|known| known.oid == extension) else {
        return Vec::new();
    };
    indexes_where(catalog, |index| {
        let mut classes = index.columns.iter().filter_map(|column| index.listed_class(column));
        // Other vector indexes depend on the extension through the type of their key.
        let is_on_bits =
            index.vector_class().is_some_and(|class| class.type_oid == types::oid::BIT);
        classes.any(|class| class.extension == Some(extension.name.as_str()))
            || is_on_bits && extension.name == "vector"
    })
}

/// Resolves the operator class of each index key again after a change of column types.
pub(crate) fn reclassify_indexes(scope: &Scope<'_>, table: &mut Relation) -> SqlResult<()> {
    for index in &mut table.indexes {
        let method = index.access_method().to_owned();
        // An index that belongs to a constraint is treated as an ordered index, and its operator
        // classes are not resolved again. This holds even for an exclusion constraint that names
        // another access method, such as `gist`.
        let is_listed = has_listed_classes(&method)
            && !table.constraints.iter().any(|one| constraint_index(one) == Some(index.oid));
        for column in &mut index.columns {
            let ty = match &column.key {
                IndexKey::Column(number) => table.columns[*number as usize - 1].type_oid,
                IndexKey::Expression { type_oid, .. } => *type_oid,
            };
            if is_listed {
                let kept =
                    resolve_listed_class(scope, &method, ty, column.operator_class.as_deref());
                column.operator_class =
                    Some(kept.or_else(|_| resolve_listed_class(scope, &method, ty, None))?);
            } else {
                constraints::require_ordered(scope, ty)?;
            }
        }
        if is_listed {
            choose_structure(index);
        }
    }
    vector_index::check_classes(scope, table)
}
