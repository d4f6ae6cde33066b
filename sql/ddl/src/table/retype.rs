//! Handles the effects of a column type change on foreign keys, and on columns that store values of
//! the altered table's row type.

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::{Catalog, Column, ConstraintKind, Relation};
use syntax::ast::{AlterColumnAction, AlterTableAction, ColumnSelector, Expr};
use types::{Oid, SqlResult, oid};

use crate::context::{DdlContext, Rows, Scope};
use crate::errors::{invalid_table, unsupported};
use crate::table::foreign_keys;
use crate::{RowWork, display, lookup, statistics, type_names};

/// If `action` changed the type of a column, rechecks that column's foreign keys and statistics.
/// Call this after all actions of the statement. The rewrites of the table `root` and its
/// descendants are then scheduled before the foreign key validations that read their rows.
pub(crate) fn recheck_foreign_keys(
    ddl: &mut DdlContext<'_>,
    root: Oid,
    action: &AlterTableAction,
) -> SqlResult<()> {
    let AlterTableAction::AlterColumn {
        column: ColumnSelector::Name(name),
        action: AlterColumnAction::SetType { using, .. },
    } = action
    else {
        return Ok(());
    };
    for oid in ddl.catalog().with_descendants(root) {
        let table = lookup::relation_by_oid(ddl.catalog(), oid)?;
        let Some(column) = table.column(&name.name) else { continue };
        statistics::rebind_statistics(ddl, &table)?;
        let old = ddl
            .effects()
            .relation_before_rewrite(oid)
            .and_then(|old| old.column_by_number(column.number));
        let is_rewritten = old.is_some();
        let changes_values =
            old.is_some_and(|old| !keeps_values(ddl.scope(), old, column, using.as_ref()));
        let mut keys = ddl.catalog().foreign_keys_into(oid);
        keys.retain(|(referencing, _)| referencing.oid != oid);
        keys.extend(table.constraints.iter().map(|own| (table.clone(), own.clone())));
        for (referencing, constraint) in keys {
            let ConstraintKind::ForeignKey(key) = &constraint.kind else { continue };
            let is_from = referencing.oid == oid && key.columns.contains(&column.number);
            let is_to = key.parent == oid && key.parent_columns.contains(&column.number);
            if !(is_from || is_to) || !referencing.is_local_constraint(constraint.oid) {
                continue;
            }
            let (name, parent) =
                (&constraint.name, lookup::relation_by_oid(ddl.catalog(), key.parent)?);
            foreign_keys::require_comparable(
                ddl.scope(),
                name,
                &referencing,
                &key.columns,
                &parent,
                &key.parent_columns,
            )?;
            if constraint.validated && (changes_values || is_from && is_rewritten) {
                ddl.effects_mut().record_schema_change(referencing.oid, Rows::Affected);
                ddl.effects_mut().record_schema_change(parent.oid, Rows::Affected);
                let (table, constraint) = (referencing.oid, constraint.oid);
                ddl.effects_mut().schedule(RowWork::ValidateForeignKey { table, constraint });
            }
        }
    }
    Ok(())
}

/// Whether a column's type change is a plain cast between integer types. Such a cast preserves
/// every value, so the foreign keys that reference the column need not be validated again.
fn keeps_values(scope: &Scope<'_>, old: &Column, new: &Column, using: Option<&Expr>) -> bool {
    let is_integer = |ty: Oid| matches!(ty, oid::INT2 | oid::INT4 | oid::INT8);
    let is_column = |expr: &Expr| matches!(expr, Expr::ColumnRef(name) if name.fields.last() == Some(&new.name));
    let is_plain = using.is_none_or(|using| match using {
        Expr::TypeCast(cast) => {
            let target = type_names::resolve_type(scope, &mut cast.type_name.clone());
            is_column(&cast.expr) && target.is_ok_and(|ty| is_integer(ty.oid))
        }
        other => is_column(other),
    });
    is_plain && is_integer(old.type_oid) && is_integer(new.type_oid)
}

/// Whether values of `outer` are or contain values of `inner`.
pub(crate) fn contains_type(catalog: &Catalog, outer: Oid, inner: Oid) -> bool {
    contained_types(catalog, outer).contains(&inner)
}

/// The user-defined types whose values occur in those of `outer`, including `outer` itself.
pub(crate) fn contained_types(catalog: &Catalog, outer: Oid) -> Vec<Oid> {
    if outer < oid::FIRST_USER_OID {
        return Vec::new();
    }
    let parts = |ty| part_types(catalog, ty).filter(|ty| *ty >= oid::FIRST_USER_OID).collect();
    catalog::inheritance::closure(outer, parts)
}

/// The types of the fields, base, elements or bounds of `ty`, and 0 for those that it lacks.
pub(crate) fn part_types(catalog: &Catalog, ty: Oid) -> impl Iterator<Item = Oid> {
    let fields =
        type_names::composite_fields(catalog, ty).into_iter().flatten().map(|field| field.1.oid);
    let below = functions::TypeCatalog::facts(catalog, ty)
        .map_or([0; 2], |facts| [facts.base, facts.element]);
    let bounds = functions::TypeCatalog::range_row(catalog, ty).map(|range| range.1);
    fields.chain(below).chain(bounds)
}

/// The tables that may have a column whose type is or contains `ty`.
pub(crate) fn tables_storing(catalog: &Catalog, ty: Oid) -> impl Iterator<Item = &Arc<Relation>> {
    let mut users = BTreeSet::new();
    catalog::inheritance::closure(ty, |inner| {
        let mut outer = vec![functions::type_catalog::array_type(catalog, inner)];
        for user in catalog.mentioning(inner) {
            users.insert(user);
            outer.push(catalog.relation(user).map_or(user, |relation| relation.type_oid));
        }
        outer.retain(|outer| contains_type(catalog, *outer, ty));
        outer
    });
    let relations = users.into_iter().filter_map(|oid| catalog.relation(oid));
    relations.filter(|relation| catalog::is_stored(relation.kind))
}

pub(crate) fn require_not_member_of_itself(
    scope: &Scope<'_>,
    table: &Relation,
    column_type: Oid,
) -> SqlResult<()> {
    if !contains_type(scope.catalog(), column_type, table.type_oid) {
        return Ok(());
    }
    let name = display::type_name(scope, table.type_oid);
    invalid_table(format!("composite type {name} cannot be made a member of itself"))
}

/// Fails if a column of any table stores values of `table`'s row type. When a column of `table`
/// changes its type, the matching field of those stored values would keep the old type.
pub(crate) fn require_row_type_unstored(catalog: &Catalog, table: &Relation) -> SqlResult<()> {
    for other in tables_storing(catalog, table.type_oid) {
        let mut columns = other.live_columns();
        if let Some(column) =
            columns.find(|one| contains_type(catalog, one.type_oid, table.type_oid))
        {
            return Err(unsupported(format!(
                "cannot alter table \"{}\" because column \"{}.{}\" uses its row type",
                table.name, other.name, column.name
            )));
        }
    }
    Ok(())
}
