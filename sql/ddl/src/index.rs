//! CREATE INDEX.

use catalog::{Index, IndexColumn, IndexKey, IndexState, Relation, RelationKind};
use syntax::ast::{CreateIndex, Expr, IndexBuild, IndexElement, NullsOrder, SortDirection};
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use crate::context::{DdlContext, Rows, Scope};
use crate::display::{self, dotted_name};
use crate::errors::{error, unsupported};
use crate::inheritance::recursion;
use crate::option_values::option_text;
use crate::partition::{self, indexes};
use crate::stored::expressions;
use crate::table::columns;
use crate::table::constraints::{self, MAXIMUM_INDEX_COLUMNS};
use crate::{collation, index_method, lookup, names, privileges, type_names, vector_index};

pub(crate) fn create_index(ddl: &mut DdlContext<'_>, create: &CreateIndex) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE INDEX");
    let method = create.method.as_deref().unwrap_or("btree");
    let relation = lookup::resolve_relation_unlocated(ddl.scope(), &create.table.name)?;
    if !matches!(relation.kind, RelationKind::Table | RelationKind::MaterializedView) {
        let kind = display::relation_kind_name(relation.kind);
        return Err(error(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("cannot create index on relation \"{}\"", relation.name),
        )
        .detail(format!("This operation is not supported for {kind}s.")));
    }
    privileges::require_relation_owner(ddl.scope(), &relation)?;
    privileges::require_create_in(ddl.scope(), relation.schema)?;
    index_method::require_method(ddl.scope(), method, create)?;
    let mut table = (*relation).clone();
    if create.elements.len() + create.including.len() > MAXIMUM_INDEX_COLUMNS {
        return Err(constraints::too_many_index_columns());
    }
    if let Some(name) = &create.name
        && ddl.catalog().relation_name_taken(table.schema, name)
    {
        if create.if_not_exists {
            ddl.effects_mut().notice(
                sqlstate::DUPLICATE_TABLE,
                format!("relation \"{name}\" already exists, skipping"),
            );
            return Ok(());
        }
        return Err(error(
            sqlstate::DUPLICATE_TABLE,
            format!("relation \"{name}\" already exists"),
        ));
    }
    let mut index = define_index(ddl.scope(), &table, method, create)?;
    index_method::choose_structure(&mut index);
    if method == "hash" {
        Index::HASH_OF_DIGESTS.clone_into(&mut index.method);
    }
    ddl.effects_mut().record_schema_change(table.oid, Rows::Affected);
    let before = lookup::relation_by_oid(ddl.catalog(), table.oid)?;
    constraints::add_index(ddl, &mut table, index, false)?;
    ddl.put_relation(table);
    match create.table.only {
        true => indexes::invalidate_new_indexes(ddl, &before),
        false => recursion::propagate_new_objects(ddl, &before),
    }
}

/// Resolves the columns, predicate and name of a new index. Its index id is assigned later.
fn define_index(
    scope: &Scope<'_>,
    table: &Relation,
    method: &str,
    create: &CreateIndex,
) -> SqlResult<Index> {
    let mut columns = Vec::new();
    let mut names: Vec<String> = Vec::new();
    for element in &create.elements {
        limits::check();
        let (column, name) = resolve_key_column(scope, table, method, element, create.unique)?;
        columns.push(column);
        names.push(unique_column_name(&names, name));
    }
    let mut include = Vec::new();
    for element in &create.including {
        let (column, name) = resolve_included_column(table, element)?;
        include.push(column);
        names.push(unique_column_name(&names, name));
    }
    let predicate = match &create.predicate {
        Some(predicate) => Some(expressions::bind_index_predicate(scope, table, predicate)?),
        None => None,
    };
    if create.unique {
        let keys: Vec<i16> = columns
            .iter()
            .filter_map(|column| match column.key {
                IndexKey::Column(number) => Some(number),
                IndexKey::Expression { .. } => None,
            })
            .collect();
        partition::require_partition_key(table, &keys, "UNIQUE")?;
    }
    if create.build != IndexBuild::Blocking && table.is_partitioned() {
        return Err(unsupported(format!(
            "cannot create index on partitioned table \"{}\" concurrently",
            table.name
        )));
    }
    let name = match &create.name {
        Some(name) => name.clone(),
        None => {
            let second = names::join_column_names(&names);
            names::choose_relation_name(
                scope.catalog(),
                table.schema,
                None,
                &table.name,
                &second,
                "idx",
                false,
            )
        }
    };
    Ok(Index {
        oid: scope.allocate_oid_in(table.schema)?,
        name,
        number: 0,
        columns,
        include,
        unique: create.unique,
        nulls_not_distinct: create.nulls_not_distinct,
        primary: false,
        predicate,
        // The index is valid at once: the transaction that creates it also builds it, so any
        // snapshot that sees the index sees all its entries.
        state: IndexState::Valid,
        method: method.to_owned(),
        comment: None,
        options: option_text(&create.options),
    })
}

pub(crate) fn resolve_key_column(
    scope: &Scope<'_>,
    table: &Relation,
    method: &str,
    element: &IndexElement,
    is_unique: bool,
) -> SqlResult<(IndexColumn, String)> {
    if let Expr::Collate(collate) = &element.expr {
        let collation = element.collation.clone().or(Some(collate.collation.clone()));
        let inner = IndexElement { expr: collate.expr.clone(), collation, ..element.clone() };
        return resolve_key_column(scope, table, method, &inner, is_unique);
    }
    let (descending, nulls_first) = sort_order(method, element)?;
    let (key, value_type, name) = match &element.expr {
        Expr::ColumnRef(reference) if reference.fields.len() == 1 && !reference.star => {
            let name = &reference.fields[0];
            columns::reject_system_column(name, "create an index on")?;
            let column = table.column(name).ok_or_else(|| {
                error(sqlstate::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"))
            })?;
            constraints::require_stored(column, "indexes")?;
            (IndexKey::Column(column.number), planner::logical::column_type(column), name.clone())
        }
        expr => {
            let (key, bound) =
                expressions::bind_key(scope, table, catalog::bound::Usage::IndexKey, expr)?;
            let name = bound
                .outputs
                .first()
                .map(|output| output.0.as_str())
                .filter(|name| *name != "?column?");
            (key, bound.ty(), name.unwrap_or("expr").to_owned())
        }
    };
    let ty = value_type.oid;
    type_names::require_storable(scope, ty, &name)?;
    let named = element.operator_class.as_ref().map(dotted_name);
    let operator_class = if index_method::has_listed_classes(method) {
        index_method::check_class_options(method, &element.operator_class_options)?;
        Some(index_method::resolve_listed_class(scope, method, ty, named.as_deref())?)
    } else if matches!(method, "ivfflat" | "hnsw") {
        Some(vector_index::resolve_operator_class(scope, table, &key, method, named.as_deref())?)
    } else {
        constraints::require_ordered(scope, ty)?;
        if is_unique {
            require_own_equality(scope, element, ty, "a unique index")?;
        }
        named
    };
    let collation = collation::resolve_for_key(scope, element.collation.as_ref(), value_type)?;
    let sort_key = crate::sort_keys::key_format(scope, collation.as_deref(), value_type)?;
    let column = IndexColumn { key, descending, nulls_first, collation, operator_class, sort_key };
    Ok((column, name))
}

/// Keys are always compared with the equality of their type. Fails for an operator class that has
/// another one, under which PostgreSQL would accept or route other rows.
pub(crate) fn require_own_equality(
    scope: &Scope<'_>,
    element: &IndexElement,
    type_oid: Oid,
    what: &str,
) -> SqlResult<()> {
    let Some(class) = &element.operator_class else { return Ok(()) };
    let base = functions::type_catalog::base_type(scope.catalog(), type_oid);
    let differs = match class.name() {
        "text_ops" | "text_pattern_ops" | "varchar_ops" | "varchar_pattern_ops" => {
            base == oid::CITEXT
        }
        "bpchar_ops" | "bpchar_pattern_ops" => {
            matches!(base, oid::TEXT | oid::VARCHAR | oid::CITEXT)
        }
        name => name == "record_image_ops",
    };
    if !differs {
        return Ok(());
    }
    let (class, ty) = (class.name(), display::type_name(scope, type_oid));
    let message = format!("operator class \"{class}\" is not supported for type {ty} in {what}");
    Err(unsupported(message)
        .detail("The operator class and the type disagree on which values are equal.")
        .hint("Omit the operator class, or cast the key to the type that the class compares."))
}

pub(crate) fn no_default_class_error(scope: &Scope<'_>, type_oid: Oid, method: &str) -> SqlError {
    error(
        sqlstate::UNDEFINED_OBJECT,
        format!(
            "data type {} has no default operator class for access method \"{method}\"",
            display::type_name(scope, type_oid)
        ),
    )
    .hint(
        "You must specify an operator class for the index or define a default operator class \
         for the data type.",
    )
}

fn resolve_included_column(table: &Relation, element: &IndexElement) -> SqlResult<(i16, String)> {
    let Expr::ColumnRef(reference) = &element.expr else {
        return Err(unsupported("expressions are not supported in included columns"));
    };
    let name = reference.fields.last().cloned().unwrap_or_default();
    let column = table.column(&name).ok_or_else(|| {
        error(sqlstate::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"))
    })?;
    constraints::require_stored(column, "indexes")?;
    Ok((column.number, name))
}

pub(crate) fn require_known_options(create: &CreateIndex, known: &[&str]) -> SqlResult<()> {
    match option_text(&create.options).iter().find(|(name, _)| !known.contains(&name.as_str())) {
        Some((name, _)) => Err(error(
            sqlstate::INVALID_PARAMETER_VALUE,
            format!("unrecognized parameter \"{name}\""),
        )),
        None => Ok(()),
    }
}

/// Returns `(descending, nulls_first)`. By default NULLs sort last in ascending order and first in
/// descending order.
fn sort_order(method: &str, element: &IndexElement) -> SqlResult<(bool, bool)> {
    if method != "btree" {
        if !matches!(element.direction, SortDirection::Default) {
            return Err(unsupported(format!(
                "access method \"{method}\" does not support ASC/DESC options"
            )));
        }
        if !matches!(element.nulls, NullsOrder::Default) {
            return Err(unsupported(format!(
                "access method \"{method}\" does not support NULLS FIRST/LAST options"
            )));
        }
    }
    let descending = match element.direction {
        SortDirection::Default | SortDirection::Ascending => false,
        SortDirection::Descending => true,
        SortDirection::Using(_) => {
            return Err(unsupported("USING is not allowed in an index"));
        }
    };
    let nulls_first = match element.nulls {
        NullsOrder::Default => descending,
        NullsOrder::First => true,
        NullsOrder::Last => false,
    };
    Ok((descending, nulls_first))
}

/// Appends a number to `name` if another column of the index already has that name.
fn unique_column_name(names: &[String], name: String) -> String {
    let mut number = 0_u32;
    let mut candidate = name.clone();
    while names.contains(&candidate) {
        number += 1;
        candidate = format!("{name}{number}");
    }
    candidate
}
