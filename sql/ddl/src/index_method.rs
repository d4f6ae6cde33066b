//! Index access methods: what each allows, its operator classes, and the structure that serves it.

use catalog::pg_catalog::classes::class_input_type;
use catalog::{Index, IndexColumn, IndexKey, Relation};
use functions::inverted::{InvertedClass, OperatorClass};
use protocol::ClusterVersion;
use syntax::ast::{CreateIndex, OptionItem};
use types::{Oid, SqlResult, sqlstate};

use crate::dependents::Object;
use crate::index::known_options;
use crate::run::{Run, error, unsupported};
use crate::sequence::option_text;
use crate::storage_parameters::Domain;
use crate::table::constraints::constraint_index;

/// Whether the method's classes are those of [`OperatorClass`].
pub(crate) fn has_listed_classes(method: &str) -> bool {
    matches!(method, "gin" | "gist" | "spgist" | "brin")
}

/// Fails unless the method exists and can do what the statement asks of it.
pub(crate) fn require_method(method: &str, create: &CreateIndex) -> SqlResult<()> {
    let options = match method {
        "btree" => return Ok(()),
        "hash" => Ok(()),
        "gin" => known_options(create, &["fastupdate", "gin_pending_list_limit"]),
        "gist" => known_options(create, &["fillfactor", "buffering"]),
        "spgist" => known_options(create, &["fillfactor"]),
        "brin" => known_options(create, &["pages_per_range", "autosummarize"]),
        "ivfflat" => crate::vector_index::check_lists(create),
        "hnsw" => crate::vector_index::check_graph(create),
        _ => {
            let message = format!("access method \"{method}\" does not exist");
            return Err(error(sqlstate::UNDEFINED_OBJECT, message));
        }
    };
    let lacking = if create.unique {
        "unique indexes"
    } else if !create.including.is_empty() && !matches!(method, "gist" | "spgist") {
        "included columns"
    } else if create.elements.len() > 1 && !matches!(method, "gin" | "gist" | "brin") {
        "multicolumn indexes"
    } else {
        return options;
    };
    Err(unsupported(format!("access method \"{method}\" does not support {lacking}")))
}

/// Parameters of operator classes size structures that do not exist here. They are only checked.
pub(crate) fn check_class_options(method: &str, options: &[OptionItem]) -> SqlResult<()> {
    let options = option_text(options);
    for (position, (name, value)) in options.iter().enumerate() {
        let invalid = |message: String| Err(error(sqlstate::INVALID_PARAMETER_VALUE, message));
        let domain = match (method, name.as_str()) {
            _ if options[..position].iter().any(|(earlier, _)| earlier == name) => {
                return invalid(format!("parameter \"{name}\" specified more than once"));
            }
            ("gist", "siglen") => Domain::Integer(1, 2_024),
            ("brin", "values_per_range") => Domain::Integer(8, 256),
            ("brin", "n_distinct_per_range") => Domain::Real(-1.0, i32::MAX.into()),
            ("brin", "false_positive_rate") => Domain::Real(0.0001, 0.25),
            _ => return invalid(format!("unrecognized parameter \"{name}\"")),
        };
        domain.check(name, value)?;
    }
    Ok(())
}

/// `gist` and `brin` over fixed-size scalars are ordered indexes. All other listed classes need an inverted index, which
/// has no limit on the size of a value.
pub(crate) fn choose_structure(index: &mut Index) {
    let is_small = |column: &IndexColumn| match index.listed_class(column).map(|found| found.class)
    {
        Some(InvertedClass::Scalar(ty)) => {
            types::builtin::type_info(ty).is_some_and(|info| info.length > 0)
        }
        _ => false,
    };
    let method = index.access_method();
    let is_ordered = index.columns.iter().all(is_small) && index.include.is_empty();
    index.method = match has_listed_classes(method) && method != "gin" && !is_ordered {
        true => format!("{}{method}", Index::INVERTED),
        false => method.to_owned(),
    };
}

impl Run<'_> {
    /// The operator class of an index column, by its name or as the type's default.
    pub fn listed_class(
        &self,
        method: &str,
        type_oid: Oid,
        name: Option<&str>,
    ) -> SqlResult<String> {
        // The first release had these, and asked for no extension.
        let is_original = |class: &OperatorClass| {
            class.method == "gin" && matches!(class.extension, None | Some("pg_trgm"))
        };
        let is_available = |class: &&OperatorClass| {
            let is_created = |name| self.catalog.extensions().any(|known| known.name == name);
            is_original(class) || class.extension.is_none_or(is_created)
        };
        let base = functions::type_catalog::base_type(&self.catalog, type_oid);
        let inputs = [base, class_input_type(&self.catalog, base)];
        let class = match name {
            None => inputs
                .into_iter()
                .find_map(|input| OperatorClass::default_of(method, input).filter(is_available))
                .ok_or_else(|| self.no_default_class(type_oid, method))?,
            Some(name) => {
                OperatorClass::named(method, name).filter(is_available).ok_or_else(|| {
                    let message = format!(
                        "operator class \"{name}\" does not exist for access method \"{method}\""
                    );
                    error(sqlstate::UNDEFINED_OBJECT, message)
                })?
            }
        };
        let shown = format!("operator class \"{}\"", class.name);
        if !inputs.contains(&class.input) {
            let message = format!("{shown} does not accept data type {}", self.type_name(type_oid));
            return Err(error(sqlstate::DATATYPE_MISMATCH, message));
        }
        if !is_original(class) {
            self.context.require_version(ClusterVersion::V2, &shown)?;
        }
        Ok(class.name.clone())
    }

    /// The matching indexes, each as its constraint if it has one.
    pub fn indexes_where(&self, matches: impl Fn(&Index) -> bool) -> Vec<Object> {
        let mut found = Vec::new();
        for table in self.catalog.relations() {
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
    pub fn indexes_of_extension(&self, extension: Oid) -> Vec<Object> {
        let Some(extension) = self.catalog.extensions().find(|known| known.oid == extension) else {
            return Vec::new();
        };
        self.indexes_where(|index| {
            let mut classes = index.columns.iter().filter_map(|column| index.listed_class(column));
            classes.any(|class| class.extension == Some(extension.name.as_str()))
        })
    }

    /// After a change of column types: every index needs an operator class for each of its keys.
    pub fn reclassify_indexes(&self, table: &mut Relation) -> SqlResult<()> {
        for index in &mut table.indexes {
            let method = index.access_method().to_owned();
            // The index of an exclusion constraint is ordered, whichever method it names.
            let is_listed = has_listed_classes(&method)
                && !table.constraints.iter().any(|one| constraint_index(one) == Some(index.oid));
            for column in &mut index.columns {
                let ty = match &column.key {
                    IndexKey::Column(number) => table.columns[*number as usize - 1].type_oid,
                    IndexKey::Expression { type_oid, .. } => *type_oid,
                };
                if is_listed {
                    let kept = self.listed_class(&method, ty, column.operator_class.as_deref());
                    column.operator_class =
                        Some(kept.or_else(|_| self.listed_class(&method, ty, None))?);
                } else {
                    self.require_ordered(ty)?;
                }
            }
            if is_listed {
                choose_structure(index);
            }
        }
        Ok(())
    }
}
