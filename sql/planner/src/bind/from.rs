//! Binds the FROM clause: tables, views and subqueries.

use std::sync::Arc;

use catalog::{Generated, Relation, RelationKind};
use functions::CastContext;
use syntax::ast;
use types::{Datum, SqlResult, SqlType, oid, sqlstate};

use super::coerce::{display_type, try_coerce};
use super::column_refs::{
    check_database, expose_view, find_item, missing_relation_error, reference_at_level,
};
use super::cte::bind_cte_reference;
use super::expressions::{bind_expr, location_of};
use super::inlining::table::with_arguments;
use super::joins::bind_join;
use super::partitions::scan_partitions;
use super::records::all_fields;
use super::row_locks::{mark_locked, relation_lock};
use super::row_security::apply_select_policies;
use super::sample::apply_sample;
use super::scope::{Boundary, Clause, Item, ScopeColumn};
use super::select::{BoundQuery, bind_item_query};
use super::stored::notes::{note_item, note_star};
use super::stored::qualify::{Object, note_name};
use super::table_functions::bind_table_function;
use super::target::row_columns;
use super::views::{bind_sequence_query, bind_view_query};
use super::{Binder, error, unsupported};
use crate::expression::Expr;
use crate::logical::{Columns, Join, Logical, Table};
use crate::plan::JoinKind;
use crate::walk::type_of;

/// A bound FROM item: its rows, and the relations and columns that it brings into scope.
pub struct Source {
    pub input: Logical,
    pub items: Vec<Item>,
    pub columns: Vec<ScopeColumn>,
}

/// Applies `ONLY` to a scan by removing the descendant tables from its inputs. A partitioned table
/// has no rows of its own, so no input remains. For an inheritance parent only the first input
/// remains, which scans the parent.
pub fn exclude_descendants(input: &mut Logical) {
    if let Logical::SetOperation(operation) = input
        && let Some(partitions) = &mut operation.partitions
    {
        let own = usize::from(partitions.levels.is_empty());
        operation.inputs.truncate(own);
        partitions.paths.truncate(own);
    }
}

/// Binds a FROM list and adds its relations and columns to the current scope.
pub(super) fn bind_from_list(
    binder: &mut Binder<'_>,
    list: &[ast::FromItem],
) -> SqlResult<Logical> {
    let mut input: Option<Logical> = None;
    for item in list {
        binder.nesting.add_node()?;
        let source = binder.in_clause(Clause::From, |binder| bind_from_item(binder, item))?;
        let level = binder.scopes.current();
        check_distinct_names(&level.items, &source.items)?;
        level.items.extend(source.items);
        level.columns.extend(source.columns);
        input = Some(match input {
            None => source.input,
            Some(left) => {
                Logical::Join(Box::new(Join::new(JoinKind::Inner, left, source.input, Vec::new())))
            }
        });
    }
    Ok(input.unwrap_or_else(Logical::one_row))
}

pub(super) fn bind_from_item(binder: &mut Binder<'_>, item: &ast::FromItem) -> SqlResult<Source> {
    binder
        .nested(|binder| match item {
            ast::FromItem::Table(table) => bind_table(binder, table),
            ast::FromItem::Subquery(subquery) => bind_derived_table(binder, subquery),
            ast::FromItem::Function(function) => bind_table_function(binder, function),
            ast::FromItem::Join(join) => bind_join(binder, join),
        })
        .inspect(|source| note_item(binder, item, source))
}

/// Looks up a relation by name, with PostgreSQL's error if it does not exist.
pub(super) fn lookup_relation(
    binder: &mut Binder<'_>,
    name: &ast::ObjectName,
) -> SqlResult<Arc<Relation>> {
    let location = name.location;
    if name.parts.len() == 3 {
        check_database(binder.catalog, &name.parts, location)?;
    }
    binder.origin.check_schema_usage(binder.catalog, name.schema(), location)?;
    let found = match binder.catalog.relation(name.schema(), name.name()) {
        // A query reports a missing schema as a missing relation.
        Err(failure) if failure.sqlstate() == sqlstate::INVALID_SCHEMA_NAME => None,
        found => found.map_err(|failure| failure.at(location))?,
    };
    if let Some(relation) = found.as_ref().filter(|_| name.schema().is_none()) {
        note_name(binder, name.name(), location, Object::Relation(relation.oid));
    }
    found.ok_or_else(|| {
        let shown = match name.schema() {
            Some(schema) => format!("{schema}.{}", name.name()),
            None => name.name().to_owned(),
        };
        let failure = error(
            sqlstate::UNDEFINED_TABLE,
            format!("relation \"{shown}\" does not exist"),
            location,
        );
        if name.schema().is_some() || !binder.ctes.is_defined_later(&shown) {
            return failure;
        }
        failure
            .detail(format!(
                "There is a WITH item named \"{shown}\", but it cannot be referenced from \
                 this part of the query."
            ))
            .hint("Use WITH RECURSIVE, or re-order the WITH items to remove forward references.")
    })
}

fn bind_table(binder: &mut Binder<'_>, table: &ast::TableReference) -> SqlResult<Source> {
    let not_sampled = |table: &ast::TableReference| match &table.sample {
        None => Ok(()),
        Some(_) => Err(unsupported(
            "TABLESAMPLE clause can only be applied to tables and materialized views",
            table.location,
        )),
    };
    let name = &table.relation.name;
    if name.schema().is_none()
        && let Some(source) = bind_cte_reference(binder, name.name(), table)?
    {
        not_sampled(table)?;
        let shown = table.alias.as_ref().map_or(name.name(), |alias| alias.name.as_str());
        binder.row_locks.check_not_named(shown, "a WITH query")?;
        return Ok(source);
    }
    let relation = lookup_relation(binder, name)?;
    let alias = table.alias.as_ref();
    let lock = relation_lock(binder, &relation, alias)?;
    if let Some(view) = &relation.view
        && relation.kind == RelationKind::View
    {
        not_sampled(table)?;
        let query = bind_view_query(binder, &relation, view, lock)?;
        let mut source =
            query_as_source(&mut binder.columns, query, alias, relation.name.as_str())?;
        expose_view(&mut binder.scopes, &relation, &source.columns);
        if view.security_barrier {
            source.input = Logical::Barrier { input: Box::new(source.input) };
        }
        for item in &mut source.items {
            item.row_type = relation.type_oid;
            item.schema = alias.is_none().then_some(relation.schema);
        }
        return Ok(source);
    }
    if relation.kind == RelationKind::Sequence {
        not_sampled(table)?;
        let query = bind_sequence_query(binder, &relation)?;
        return query_as_source(&mut binder.columns, query, alias, relation.name.as_str());
    }
    binder.privileges.require_rows(&relation);
    let (mut input, mut item) = scan_relation(binder, relation.clone(), alias)?;
    if table.relation.only {
        exclude_descendants(&mut input);
    }
    if let Some((first, _)) = item.stored {
        input = apply_select_policies(binder, input, &relation, first)?;
        if let Some(lock) = lock {
            mark_locked(binder, &mut input, (&relation, first), lock)?;
        }
    }
    if let Some(sample) = &table.sample {
        input = apply_sample(binder, input, sample, &item.columns)?;
    }
    input = project_virtual_columns(&mut binder.columns, input, &relation, &mut item);
    Ok(Source { input, columns: item.columns.clone(), items: vec![item] })
}

/// Computes virtual generated columns in a projection directly above the scan. An outer join then
/// sets them to NULL in unmatched rows, as it does with stored columns.
fn project_virtual_columns(
    plan_columns: &mut Columns,
    input: Logical,
    relation: &Relation,
    item: &mut Item,
) -> Logical {
    let mut computed = Vec::new();
    for (column, shown) in relation.live_columns().zip(&mut item.columns) {
        if column.generated == Generated::Virtual {
            let id = plan_columns.add(&column.name, crate::logical::column_type(column));
            let facts = &mut plan_columns.facts[id];
            (facts.table, facts.attribute) = (relation.oid, column.number);
            computed.push((id, std::mem::replace(&mut shown.expr, plan_columns.column(id))));
        }
    }
    input.projected(computed)
}

/// Builds the scan of a stored or virtual relation, and its scope item with aliases applied.
pub(super) fn scan_relation(
    binder: &mut Binder<'_>,
    relation: Arc<Relation>,
    alias: Option<&ast::Alias>,
) -> SqlResult<(Logical, Item)> {
    let first = binder.columns.add_table(&relation);
    let mut columns = row_columns(binder, &relation, first)?;
    let name = alias.map_or(relation.name.as_str(), |alias| alias.name.as_str()).to_owned();
    rename(&mut columns, alias, &name)?;
    let item = Item {
        name: name.clone(),
        schema: alias.is_none().then_some(relation.schema),
        hidden_name: alias.map(|_| relation.name.clone()),
        columns,
        row_type: relation.type_oid,
        stored: Some((first, relation.columns.len())),
        scalar: false,
        may_be_missing: false,
    };
    if relation.is_partitioned() || relation.has_children() {
        return Ok((scan_partitions(binder, &relation, &name, first)?, item));
    }
    let table = Table { relation, alias: name, first, filter: Vec::new(), guarded: false };
    Ok((Logical::Table(Box::new(table)), item))
}

/// Exposes a query's outputs as a FROM item, named by the alias or by `default`.
pub(super) fn query_as_source(
    plan_columns: &mut Columns,
    query: BoundQuery,
    alias: Option<&ast::Alias>,
    default: &str,
) -> SqlResult<Source> {
    let (mut columns, mut copies) = (Vec::new(), Vec::new());
    let mut seen = std::collections::BTreeSet::new();
    for output in &query.outputs {
        let mut expr = plan_columns.column(output.id);
        // If the subquery outputs the same column twice, the second copy needs its own id, because
        // a grouping set may make one copy NULL and not the other.
        if !seen.insert(output.id) {
            let copy = plan_columns.add(&output.name, crate::walk::type_of(&expr));
            plan_columns.note_copy(copy, output.id);
            copies.push((copy, std::mem::replace(&mut expr, plan_columns.column(copy))));
        }
        columns.push(ScopeColumn { name: output.name.clone(), expr });
    }
    plan_columns.derived.extend(seen);
    let name = alias.map_or(default, |alias| alias.name.as_str()).to_owned();
    rename(&mut columns, alias, &name)?;
    let item = Item::derived(name, columns.clone());
    Ok(Source { input: query.input.projected(copies), items: vec![item], columns })
}

fn bind_derived_table(binder: &mut Binder<'_>, subquery: &ast::FromSubquery) -> SqlResult<Source> {
    let name = subquery.alias.as_ref().map(|alias| alias.name.as_str());
    let lock = binder.row_locks.lock_for(name, binder.enclosing)?;
    if binder.scopes.depth() > 0 && !subquery.lateral {
        binder.scopes.current().hidden = true;
    }
    let outer = binder.scopes.depth();
    binder.scopes.push(Boundary::Open);
    let bound = binder.nested(|binder| bind_item_query(binder, &subquery.query, lock));
    binder.scopes.truncate(outer);
    if outer > 0 {
        binder.scopes.current().hidden = false;
    }
    let query = bound?;
    let default = "unnamed_subquery";
    let mut source = query_as_source(&mut binder.columns, query, subquery.alias.as_ref(), default)?;
    if subquery.alias.is_none() {
        // Without an alias, the columns are in scope but cannot be qualified.
        source.items.clear();
    }
    Ok(source)
}

/// Expands `*` or `t.*` into columns.
pub(super) fn expand_star(
    binder: &mut Binder<'_>,
    reference: &ast::ColumnRef,
) -> SqlResult<Vec<ScopeColumn>> {
    let location = reference.location;
    let top = binder.scopes.depth().saturating_sub(1);
    let (level, columns) = match reference.fields.as_slice() {
        [] => {
            let level = binder.scopes.current();
            if level.items.is_empty() && level.columns.is_empty() {
                return Err(error(
                    sqlstate::SYNTAX_ERROR,
                    "SELECT * with no tables specified is not valid",
                    location,
                ));
            }
            (top, level.columns.clone())
        }
        [.., name] => {
            let schema = match reference.fields.as_slice() {
                [.., schema, _] => Some(schema.as_str()),
                _ => None,
            };
            let Some((level, item)) = find_item(binder.catalog, &binder.scopes, schema, name)
            else {
                return match binder.variables.find(&reference.fields) {
                    Some((row, _)) => {
                        all_fields(binder.catalog, &with_arguments(binder, row), location)
                    }
                    None => Err(missing_relation_error(&binder.scopes, name, location)),
                };
            };
            (level, binder.scopes.levels()[level].items[item].columns.clone())
        }
    };
    note_star(binder, location, &columns);
    Ok(columns
        .into_iter()
        .map(|column| ScopeColumn {
            expr: reference_at_level(binder, level, column.expr, location),
            name: column.name,
        })
        .collect())
}

/// Binds a LIMIT or OFFSET expression as `bigint`. Returns `None` for a NULL constant.
pub(super) fn bind_row_count(
    binder: &mut Binder<'_>,
    expr: &ast::Expr,
    clause: Clause,
) -> SqlResult<Option<Expr>> {
    let location = location_of(expr);
    let references = binder.scopes.current().references.len();
    let bound = binder.in_clause(clause, |binder| bind_expr(binder, expr))?;
    if binder.scopes.current().references.len() > references {
        return Err(error(
            sqlstate::INVALID_COLUMN_REFERENCE,
            format!("argument of {} must not contain variables", clause.name()),
            location,
        ));
    }
    let source = type_of(&bound).oid;
    let ty = SqlType::new(oid::INT8);
    let bound =
        try_coerce(binder, bound, ty, CastContext::Assignment, location)?.ok_or_else(|| {
            error(
                sqlstate::DATATYPE_MISMATCH,
                format!(
                    "argument of {} must be type bigint, not type {}",
                    clause.name(),
                    display_type(binder.catalog, source)
                ),
                location,
            )
        })?;
    let is_null = matches!(&bound, Expr::Constant { value: Datum::Null, .. });
    Ok((!is_null).then_some(bound))
}

/// A NULL constant of the given type.
pub(super) fn null_of(ty: SqlType) -> Expr {
    Expr::Constant { value: Datum::Null, ty }
}

pub(super) fn rename(
    columns: &mut [ScopeColumn],
    alias: Option<&ast::Alias>,
    name: &str,
) -> SqlResult<()> {
    let Some(alias) = alias else {
        return Ok(());
    };
    if alias.columns.len() > columns.len() {
        return Err(error(
            sqlstate::INVALID_COLUMN_REFERENCE,
            format!(
                "table \"{name}\" has {} columns available but {} columns specified",
                columns.len(),
                alias.columns.len()
            ),
            0,
        ));
    }
    for (column, new) in columns.iter_mut().zip(&alias.columns) {
        column.name.clone_from(new);
    }
    Ok(())
}

/// Whether the names of two FROM items conflict. Tables of different schemas may share a name if
/// neither has an alias.
fn names_conflict(one: &Item, other: &Item) -> bool {
    one.name == other.name
        && (one.schema == other.schema || one.schema.is_none() || other.schema.is_none())
}

/// Rejects an item whose name conflicts with one of the `known` items.
pub(super) fn check_distinct_names(known: &[Item], added: &[Item]) -> SqlResult<()> {
    match added.iter().find(|item| known.iter().any(|known| names_conflict(known, item))) {
        Some(item) => {
            let message = format!("table name \"{}\" specified more than once", item.name);
            Err(error(sqlstate::DUPLICATE_ALIAS, message, 0))
        }
        None => Ok(()),
    }
}
