//! CREATE VIEW, CREATE MATERIALIZED VIEW, CREATE TABLE AS, SELECT INTO, REFRESH.

use catalog::bound::tree::{Body, Node, Root, Tree};
use catalog::bound::{Owner, Reference, Usage};
use catalog::{Catalog, Column, Relation, RelationKind, View};
use functions::collations;
use syntax::ast::{
    CheckOption, CreateTableAs, CreateView, Persistence, Query, QueryBody, RefreshMaterializedView,
    Statement,
};
use types::{Collation, Oid, SqlResult, SqlType, sqlstate};

use crate::context::{DdlContext, Rows, Scope};
use crate::descriptors::{new_column, new_relation};
use crate::errors::{error, unsupported};
use crate::table::{self, MAXIMUM_COLUMNS, rewrite};
use crate::{
    RowWork, display, lookup, names, privileges, storage_parameters, stored, table_ids, type_names,
};

/// The name and type of an output column.
type Output = (String, SqlType);

/// The query of a view or of CREATE TABLE AS, after binding.
pub(crate) struct StoredQuery {
    pub text: String,
    pub outputs: Vec<Output>,
    /// The relations that the query reads, including sequences.
    pub depends_on: Vec<Oid>,
    /// If the query is automatically updatable, the output columns that map to writable columns of
    /// its base relation.
    pub updatable: Vec<i16>,
}

fn bind_stored_query(scope: &Scope<'_>, query: &Query) -> SqlResult<StoredQuery> {
    stored::with_binder(scope, Owner::None, Usage::Query, |context| {
        let bound = context.statements(&[Statement::Query(Box::new(query.clone()))])?;
        let relations = bound.tree.references.iter().filter_map(|reference| match reference {
            Reference::Relation(oid) => Some(scope.catalog().relation(*oid)?.oid),
            _ => None,
        });
        Ok(StoredQuery {
            text: stored::store(scope, context, &bound)?,
            depends_on: relations.collect(),
            updatable: updatable_columns(scope.catalog(), query, &bound.tree)
                .filter(|_| !bound.properties.selects_across_rows)
                .unwrap_or_default(),
            outputs: bound.outputs,
        })
    })
}

/// Binds the query of CREATE TABLE AS. The query runs only once, in this session, so it may use
/// features that are not supported in a stored query such as a view's.
fn bind_source_query(scope: &Scope<'_>, query: &Query) -> SqlResult<StoredQuery> {
    match bind_stored_query(scope, query) {
        Err(failure) if failure.sqlstate() == sqlstate::FEATURE_NOT_SUPPORTED => {
            stored::with_binder(scope, Owner::None, Usage::Query, |context| {
                Ok(StoredQuery {
                    outputs: context.columns(&Statement::Query(Box::new(query.clone())))?,
                    // The text is bound again once the new table exists, which may hide a table
                    // that the query reads.
                    text: context.qualified(&query.to_string())?,
                    depends_on: Vec::new(),
                    updatable: Vec::new(),
                })
            })
        }
        stored => stored,
    }
}

fn updatable_columns(catalog: &Catalog, query: &Query, tree: &Tree) -> Option<Vec<i16>> {
    let Root::Queries(queries) = &tree.root else { return None };
    let Body::Select(select) = &queries.first()?.body else { return None };
    let base = catalog.relation(tree.ranges[select.from.first()?.range].relation)?;
    let is_writable = |node: &Node| {
        let Node::Column { number, .. } = node else { return false };
        base.kind == RelationKind::Table
            || base.view.as_ref().is_some_and(|view| view.updatable.contains(number))
    };
    let columns = (1..).zip(&select.targets).filter(|(_, target)| is_writable(&target.1));
    planner::bind::view_writes::not_updatable(query)
        .is_none()
        .then(|| columns.map(|column| column.0).collect())
}

/// Builds a relation's columns from a query's outputs. `names` overrides the names of the first
/// columns.
fn output_columns(
    scope: &Scope<'_>,
    outputs: &[Output],
    names: &[String],
) -> SqlResult<Vec<Column>> {
    if outputs.len() > MAXIMUM_COLUMNS {
        return Err(table::too_many_columns());
    }
    let mut columns: Vec<Column> = Vec::new();
    for (number, (name, ty)) in (1_i16..).zip(outputs) {
        let name = names.get(columns.len()).unwrap_or(name);
        if columns.iter().any(|column| column.name == *name) {
            return Err(error(
                sqlstate::DUPLICATE_COLUMN,
                format!("column \"{name}\" specified more than once"),
            ));
        }
        if ty.collation == Collation::Conflict {
            let message =
                format!("could not determine which collation to use for column \"{name}\"");
            return Err(error(sqlstate::INDETERMINATE_COLLATION, message)
                .hint("Use the COLLATE clause to set the collation explicitly."));
        }
        type_names::require_storable(scope, ty.oid, name)?;
        type_names::require_usage(scope, ty.oid)?;
        let stored = catalog::bound::tree::Type::from(*ty);
        columns.push(Column {
            collation: ty.collation.applied().and_then(collations::stored_name),
            ..new_column(number, name, SqlType::with_modifier(stored.oid, stored.modifier))
        });
    }
    Ok(columns)
}

pub(crate) fn create_view(ddl: &mut DdlContext<'_>, create: &CreateView) -> SqlResult<()> {
    ddl.effects_mut().set_tag("CREATE VIEW");
    if has_into(&create.query) {
        return Err(unsupported("views must not contain SELECT INTO"));
    }
    let name = create.name.name();
    let stored = match create.recursive {
        true => bind_stored_query(ddl.scope(), &recursive_query(create)?)?,
        false => bind_stored_query(ddl.scope(), &create.query)?,
    };
    let mut persistence = create.persistence;
    if persistence != Persistence::Temporary && reads_temporary(ddl.catalog(), &stored) {
        persistence = Persistence::Temporary;
        let message = format!("view \"{name}\" will be a temporary view");
        ddl.effects_mut().notice(sqlstate::SUCCESSFUL_COMPLETION, message);
    }
    let schema = lookup::relation_creation_schema(ddl.scope(), &create.name, persistence).map_err(
        |mut failure| {
            if persistence != create.persistence {
                failure.fields_mut().location = None;
            }
            failure
        },
    )?;
    if create.columns.len() > stored.outputs.len() {
        return Err(error(
            sqlstate::SYNTAX_ERROR,
            "CREATE VIEW specifies more column names than columns",
        ));
    }
    let columns = output_columns(ddl.scope(), &stored.outputs, &create.columns)?;
    let options = storage_parameters::validate(&create.options, true)?;
    let check_option = create.check_option.as_ref().map(|option| match option {
        CheckOption::Local => "local".to_owned(),
        CheckOption::Cascaded => "cascaded".to_owned(),
    });
    let mut view = View {
        updatable: stored.updatable,
        query: stored.text,
        check_option,
        security_barrier: false,
        security_invoker: false,
        depends_on: stored.depends_on,
    };
    storage_parameters::apply_to_view(&mut view, &options);
    if view.check_option.is_some()
        && let Some(detail) = planner::bind::view_writes::not_updatable(&create.query)
    {
        return Err(unsupported(
            "WITH CHECK OPTION is supported only on automatically updatable views",
        )
        .hint(detail));
    }
    let old = ddl.catalog().relation_by_name(schema, name).cloned();
    if let (Some(old), true) = (&old, create.or_replace) {
        return replace_view(ddl, old, columns, view, options);
    }
    names::require_free(ddl.catalog(), schema, name)?;
    let relation = Relation {
        type_oid: ddl.allocate_oid_in(schema)?,
        array_type_oid: ddl.allocate_oid_in(schema)?,
        columns,
        view: Some(view),
        options,
        ..new_relation(ddl.allocate_oid_in(schema)?, schema, name, ddl.role(), RelationKind::View)
    };
    ddl.put_relation(relation);
    Ok(())
}

fn reads_temporary(catalog: &Catalog, query: &StoredQuery) -> bool {
    let read = query.depends_on.iter().filter_map(|oid| catalog.relation(*oid));
    read.into_iter().any(|relation| relation.is_temporary())
}

fn replace_view(
    ddl: &mut DdlContext<'_>,
    old: &Relation,
    columns: Vec<Column>,
    view: View,
    options: Vec<(String, String)>,
) -> SqlResult<()> {
    if old.kind != RelationKind::View {
        return Err(error(sqlstate::WRONG_OBJECT_TYPE, format!("\"{}\" is not a view", old.name)));
    }
    privileges::require_relation_owner(ddl.scope(), old)?;
    let invalid = |message: String| Err(error(sqlstate::INVALID_TABLE_DEFINITION, message));
    if columns.len() < old.columns.len() {
        return invalid("cannot drop columns from view".to_owned());
    }
    let mut merged = columns;
    for (new, known) in merged.iter_mut().zip(&old.columns) {
        if new.name != known.name {
            return Err(error(
                sqlstate::INVALID_TABLE_DEFINITION,
                format!("cannot change name of view column \"{}\" to \"{}\"", known.name, new.name),
            )
            .hint("Use ALTER VIEW ... RENAME COLUMN ... to change name of view column instead."));
        }
        if (new.type_oid, new.modifier) != (known.type_oid, known.modifier) {
            return invalid(format!(
                "cannot change data type of view column \"{}\" from {} to {}",
                known.name,
                display::type_name(ddl.scope(), known.type_oid),
                display::type_name(ddl.scope(), new.type_oid)
            ));
        }
        if new.collation != known.collation {
            let [old, new] = [known, new].map(|column| {
                let oid = column.collation.as_deref().and_then(collations::by_name);
                ddl.catalog().collation_parts(oid.unwrap_or(collations::DEFAULT)).1
            });
            return invalid(format!(
                "cannot change collation of view column \"{}\" from \"{old}\" to \"{new}\"",
                known.name
            ));
        }
        *new = known.clone();
    }
    if view.depends_on.contains(&old.oid) {
        return Err(error(
            sqlstate::INVALID_OBJECT_DEFINITION,
            format!("infinite recursion detected in rules for relation \"{}\"", old.name),
        ));
    }
    ddl.update_relation(old.oid, |relation| {
        relation.columns = merged;
        relation.view = Some(view);
        relation.options = options;
    })?;
    ddl.effects_mut().record_schema_change(old.oid, Rows::Unaffected);
    Ok(())
}

pub(crate) fn create_table_as(ddl: &mut DdlContext<'_>, create: &CreateTableAs) -> SqlResult<()> {
    let Statement::Query(query) = create.source.as_ref() else {
        return Err(unsupported("CREATE TABLE AS EXECUTE is not supported"));
    };
    ddl.effects_mut().set_tag(if create.materialized_view {
        "CREATE MATERIALIZED VIEW"
    } else {
        "CREATE TABLE AS"
    });
    let schema = lookup::relation_creation_schema(ddl.scope(), &create.name, create.persistence)?;
    let on_commit = table::resolve_on_commit(create.on_commit, schema)?;
    let name = create.name.name();
    if create.if_not_exists && ddl.catalog().relation_name_taken(schema, name) {
        ddl.effects_mut().notice(
            sqlstate::DUPLICATE_TABLE,
            format!("relation \"{name}\" already exists, skipping"),
        );
        return Ok(());
    }
    names::require_free(ddl.catalog(), schema, name)?;
    let stored = match create.materialized_view {
        true => bind_stored_query(ddl.scope(), query)?,
        false => bind_source_query(ddl.scope(), query)?,
    };
    if create.columns.len() > stored.outputs.len() {
        return Err(error(sqlstate::SYNTAX_ERROR, "too many column names were specified"));
    }
    if create.materialized_view && reads_temporary(ddl.catalog(), &stored) {
        return Err(unsupported("materialized views must not use temporary tables or views"));
    }
    let columns = output_columns(ddl.scope(), &stored.outputs, &create.columns)?;
    let kind = match create.materialized_view {
        true => RelationKind::MaterializedView,
        false => RelationKind::Table,
    };
    let view = create.materialized_view.then(|| View {
        query: stored.text.clone(),
        check_option: None,
        security_barrier: false,
        security_invoker: false,
        depends_on: stored.depends_on,
        updatable: Vec::new(),
    });
    let mut relation = Relation {
        type_oid: ddl.allocate_oid_in(schema)?,
        array_type_oid: ddl.allocate_oid_in(schema)?,
        columns,
        view,
        options: storage_parameters::validate(&create.options, false)?,
        on_commit,
        marks: catalog::Marks {
            unpopulated: create.materialized_view && !create.with_data,
            ..table::persistence_marks(create.persistence)
        },
        ..new_relation(ddl.allocate_oid_in(schema)?, schema, name, ddl.role(), kind)
    };
    table_ids::assign_table_id(ddl.environment(), &mut relation)?;
    ddl.effects_mut().schedule(RowWork::FreshTable { table: relation.table_id });
    if create.with_data {
        ddl.effects_mut().schedule(RowWork::Populate { table: relation.oid, query: stored.text });
    }
    ddl.put_relation(relation);
    Ok(())
}

/// Runs SELECT INTO by converting it to the equivalent CREATE TABLE AS.
pub(crate) fn select_into(ddl: &mut DdlContext<'_>, query: &Query) -> SqlResult<()> {
    let mut query = query.clone();
    let mut body = &mut query.body;
    let into = loop {
        body = match body {
            QueryBody::Select(select) => break select.into.take(),
            QueryBody::Values { .. } => break None,
            QueryBody::Nested(inner) => &mut inner.body,
            QueryBody::SetOperation(operation) => &mut operation.left,
        };
    };
    let into = into.ok_or_else(|| error(sqlstate::SYNTAX_ERROR, "not a SELECT INTO statement"))?;
    let location = into.name.location;
    create_table_as(
        ddl,
        &CreateTableAs {
            name: into.name,
            materialized_view: false,
            persistence: into.persistence,
            if_not_exists: false,
            columns: Vec::new(),
            access_method: None,
            options: Vec::new(),
            on_commit: None,
            tablespace: None,
            source: Box::new(Statement::Query(Box::new(query))),
            with_data: true,
            location,
        },
    )
}

pub(crate) fn refresh_materialized_view(
    ddl: &mut DdlContext<'_>,
    refresh: &RefreshMaterializedView,
) -> SqlResult<()> {
    ddl.effects_mut().set_tag("REFRESH MATERIALIZED VIEW");
    let relation = lookup::resolve_relation(ddl.scope(), &refresh.name)?;
    let query = match (&relation.view, relation.kind) {
        (Some(view), RelationKind::MaterializedView) => view.query.clone(),
        _ => {
            return Err(unsupported(format!("\"{}\" is not a materialized view", relation.name)));
        }
    };
    privileges::require_maintainer(ddl.scope(), &relation)?;
    if refresh.concurrently && !refresh.with_data {
        return Err(error(
            sqlstate::SYNTAX_ERROR,
            "REFRESH options CONCURRENTLY and WITH NO DATA cannot be used together",
        ));
    }
    rewrite::replace_rows(ddl, relation.oid)?;
    ddl.update_relation(relation.oid, |relation| relation.marks.unpopulated = !refresh.with_data)?;
    if refresh.with_data {
        ddl.effects_mut().schedule(RowWork::Populate { table: relation.oid, query });
    }
    Ok(())
}

/// Whether the query is SELECT INTO. In a set operation, INTO follows the first SELECT.
pub(crate) fn has_into(query: &Query) -> bool {
    let mut body = &query.body;
    loop {
        body = match body {
            QueryBody::Select(select) => return select.into.is_some(),
            QueryBody::Values { .. } => return false,
            QueryBody::Nested(inner) => &inner.body,
            QueryBody::SetOperation(operation) => &operation.left,
        };
    }
}

/// `CREATE RECURSIVE VIEW v (a) AS q` means `CREATE VIEW v AS WITH RECURSIVE v (a) AS (q) SELECT a
/// FROM v`.
fn recursive_query(create: &CreateView) -> SqlResult<Query> {
    let name = catalog::quote_identifier(create.name.name());
    let columns: Vec<_> =
        create.columns.iter().map(|name| catalog::quote_identifier(name)).collect();
    let columns = columns.join(", ");
    let query = &create.query;
    let text =
        format!("WITH RECURSIVE {name} ({columns}) AS ({query}) SELECT {columns} FROM {name}");
    let parsed = syntax::parse(&text).ok().and_then(|mut statements| statements.pop());
    match parsed.map(|parsed| parsed.statement) {
        Some(Statement::Query(query)) => Ok(*query),
        _ => Err(error(sqlstate::INTERNAL_ERROR, "invalid query for a recursive view")),
    }
}
