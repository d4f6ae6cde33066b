//! Binds UPDATE and DELETE.

use std::sync::Arc;

use catalog::row_security::PolicyCommand;
use catalog::{Relation, RelationKind};
use syntax::ast;
use types::{SqlError, SqlResult, SqlType, oid, sqlstate};

use super::assignments::bind_assignments;
use super::calls::call_qualified;
use super::coerce::relabel;
use super::column_refs::{bind_column_ref, expose_view};
use super::expressions::constant;
use super::from::{bind_from_list, exclude_descendants, scan_relation};
use super::insert::bind_returning;
use super::operators::apply_operator;
use super::qualified_name::QualifiedName;
use super::returning::{RowVersion, add_row_versions};
use super::row_security::{WriteKind, apply_target_policies, bind_policy_checks};
use super::scope::{Boundary, Clause};
use super::select::bind_condition;
use super::state::{Scopes, WrittenRow};
use super::target::{bind_write_target, lookup_writable};
use super::view_writes::{
    ViewWrite, WritableView, as_view_owner, bind_view_row, has_instead_trigger, reads_target,
    resolve_writable_view, scan_view_as_table, view_item,
};
use super::{Binder, deltas};
use crate::expression::Expr;
use crate::logical::{BoundDelete, BoundUpdate, ColumnId, Join, Logical};
use crate::plan::{Access, JoinKind};
use crate::walk::{self, type_of};

/// Brings the target table into scope and joins the FROM or USING items to it. Also returns the id
/// of the first column of the target's row.
fn bind_write_source(
    binder: &mut Binder<'_>,
    relation: &Arc<Relation>,
    through: Option<&WritableView>,
    alias: Option<&String>,
    only: bool,
    from: &[ast::FromItem],
) -> SqlResult<(Logical, ColumnId)> {
    let base = through.map_or(relation, |through| &through.base);
    let alias = alias.map(|name| ast::Alias { name: name.clone(), columns: Vec::new() });
    let (mut input, mut item) = match base.kind {
        RelationKind::View => as_view_owner(binder, through, |binder| {
            scan_view_as_table(binder, base, alias.as_ref())
        })?,
        _ => scan_relation(binder, base.clone(), alias.as_ref())?,
    };
    let first = item.stored.map_or(0, |stored| stored.0);
    binder.written_row.add_version(first, base);
    if let Logical::SetOperation(operation) = &mut input
        && let Some(partitions) = &mut operation.partitions
    {
        partitions.is_target = true;
    }
    if through.map_or(only, |through| through.only) {
        exclude_descendants(&mut input);
    }
    if let Some(through) = through {
        let row = bind_view_row(binder, through, first)?;
        input = row.shown_rows(input);
        expose_view(&mut binder.scopes, relation, &row.columns);
        let name = alias.as_ref().map_or(&relation.name, |alias| &alias.name).clone();
        item = view_item(relation, &row, name);
        if alias.is_some() {
            item.schema = None;
            item.hidden_name = Some(relation.name.clone());
        }
    }
    let level = binder.scopes.current();
    level.columns.extend(item.columns.iter().cloned());
    level.items.push(item);
    if from.is_empty() {
        return Ok((input, first));
    }
    let others = bind_from_list(binder, from)?;
    let join = Join::new(JoinKind::Inner, input, others, Vec::new());
    Ok((Logical::Join(Box::new(join)), first))
}

pub(super) fn bind_update(binder: &mut Binder<'_>, update: &ast::Update) -> SqlResult<BoundUpdate> {
    let relation = lookup_writable(binder, &update.table.name)?;
    binder.scopes.push(Boundary::Open);
    let bound = bind_update_clauses(binder, relation, update);
    binder.scopes.pop();
    bound
}

fn bind_update_clauses(
    binder: &mut Binder<'_>,
    named: Arc<Relation>,
    update: &ast::Update,
) -> SqlResult<BoundUpdate> {
    let through = match named.kind {
        RelationKind::View if !has_instead_trigger(&named, ViewWrite::Update) => {
            Some(resolve_writable_view(binder, &named, ViewWrite::Update)?)
        }
        _ => None,
    };
    let relation = through.as_ref().map_or(&named, |through| &through.base).clone();
    binder.privileges.require(&named, Access::Update);
    binder.privileges.track_reads(&named);
    binder.written_row = WrittenRow::default();
    let (mut input, old) = bind_write_source(
        binder,
        &named,
        through.as_ref(),
        update.alias.as_ref(),
        update.table.only,
        &update.from,
    )?;
    if let Some(filter) = &update.filter {
        let conditions = match filter {
            ast::Expr::CurrentOf { cursor, .. } => {
                vec![bind_current_of(binder, cursor, &named, update.alias.as_ref())?]
            }
            filter => bind_condition(binder, filter, Clause::Where, "WHERE")?,
        };
        input = input.filtered(conditions);
    }
    let assignments = bind_assignments(binder, &named, through.as_ref(), &update.assignments, old)?;
    let new = binder.columns.add_table(&relation);
    binder.written_row.add_version(new, &relation);
    switch_to_new_row(&mut binder.scopes, old, new, relation.columns.len());
    add_row_versions(
        binder,
        update.returning.as_ref(),
        (&named, through.as_ref()),
        |_, is_old| RowVersion::fixed(if is_old { old } else { new }, true),
    )?;
    let returning = bind_returning(binder, &named, update.returning.as_ref())?;
    let view_checks = match &through {
        Some(through) => bind_view_row(binder, through, new)?.checks(&relation, new)?,
        None => Vec::new(),
    };
    let reads = reads_target(binder, through.as_ref(), old)?;
    let policy_checks = as_view_owner(binder, through.as_ref(), |binder| {
        apply_target_policies(
            binder,
            &mut input,
            (&relation, old),
            reads,
            Some(PolicyCommand::Update),
        )?;
        bind_policy_checks(binder, &relation, new, reads, WriteKind::Update)
    })?;
    let target = bind_write_target(binder, &relation)?;
    let mut bound = BoundUpdate {
        target,
        input,
        old,
        new,
        assignments,
        returning,
        view_checks,
        policy_checks,
        delta_columns: Vec::new(),
    };
    if relation.kind != RelationKind::View && !relation.is_partitioned() {
        bound.delta_columns = deltas::delta_columns(&mut bound);
    }
    Ok(bound)
}

/// Makes the target's columns in scope refer to the new row instead of the old one, for
/// RETURNING.
pub(super) fn switch_to_new_row(scopes: &mut Scopes, old: ColumnId, new: ColumnId, count: usize) {
    let renew = |expr: &mut Expr| {
        walk::replace(expr, &mut |part| match part {
            Expr::Column { index, ty }
                if *index >= old && *index < crate::logical::system_columns(old, count).end =>
            {
                Some(Expr::Column { index: *index - old + new, ty: *ty })
            }
            _ => None,
        });
    };
    let level = scopes.current();
    level.columns.iter_mut().for_each(|column| renew(&mut column.expr));
    level.view_columns.iter_mut().for_each(|column| renew(&mut column.0));
    for item in &mut level.items {
        if item.stored == Some((old, count)) {
            item.stored = Some((new, count));
        }
        item.columns.iter_mut().for_each(|column| renew(&mut column.expr));
    }
}

/// Binds `WHERE CURRENT OF` as a comparison of `ctid` with the cursor's row, which is looked up
/// at run time.
fn bind_current_of(
    binder: &mut Binder<'_>,
    cursor: &str,
    relation: &Relation,
    alias: Option<&String>,
) -> SqlResult<Expr> {
    if relation.kind != RelationKind::Table {
        let message = "WHERE CURRENT OF on a view is not implemented";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    let table = alias.unwrap_or(&relation.name).clone();
    let key = bind_column_ref(binder, &ast::ColumnRef::row_key(table, 0))?;
    // In a function, the name may be a `refcursor` variable that holds the cursor's name.
    let name = match binder.variables.find(&[cursor.to_owned()]) {
        Some((variable, _)) if type_of(&variable).oid == oid::REFCURSOR => {
            relabel(variable, SqlType::new(oid::TEXT), 0)
        }
        _ => constant(types::Datum::text(cursor), oid::TEXT),
    };
    let table = constant(types::Datum::Oid(relation.oid), oid::OID);
    let function = QualifiedName { name: "current_row", schema: Some("sys"), pin: None };
    let current = call_qualified(binder, function, vec![name, table], 0)?;
    let current = relabel(current, SqlType::new(oid::TID), 0);
    apply_operator(binder, "=", Some(key), current, 0)
}

pub(super) fn bind_delete(binder: &mut Binder<'_>, delete: &ast::Delete) -> SqlResult<BoundDelete> {
    let relation = lookup_writable(binder, &delete.table.name)?;
    binder.scopes.push(Boundary::Open);
    let bound = bind_delete_clauses(binder, relation, delete);
    binder.scopes.pop();
    bound
}

fn bind_delete_clauses(
    binder: &mut Binder<'_>,
    named: Arc<Relation>,
    delete: &ast::Delete,
) -> SqlResult<BoundDelete> {
    let through = match named.kind {
        RelationKind::View if !has_instead_trigger(&named, ViewWrite::Delete) => {
            Some(resolve_writable_view(binder, &named, ViewWrite::Delete)?)
        }
        _ => None,
    };
    let relation = through.as_ref().map_or(&named, |through| &through.base).clone();
    binder.privileges.require(&named, Access::Delete);
    if delete.filter.is_some() || !delete.using.is_empty() {
        binder.privileges.track_reads(&named);
    }
    binder.written_row = WrittenRow::default();
    let (mut input, old) = bind_write_source(
        binder,
        &named,
        through.as_ref(),
        delete.alias.as_ref(),
        delete.table.only,
        &delete.using,
    )?;
    if let Some(filter) = &delete.filter {
        let conditions = match filter {
            ast::Expr::CurrentOf { cursor, .. } => {
                vec![bind_current_of(binder, cursor, &named, delete.alias.as_ref())?]
            }
            filter => bind_condition(binder, filter, Clause::Where, "WHERE")?,
        };
        input = input.filtered(conditions);
    }
    add_row_versions(
        binder,
        delete.returning.as_ref(),
        (&named, through.as_ref()),
        |_, is_old| RowVersion::fixed(old, is_old),
    )?;
    let returning = bind_returning(binder, &named, delete.returning.as_ref())?;
    let reads = reads_target(binder, through.as_ref(), old)?;
    as_view_owner(binder, through.as_ref(), |binder| {
        apply_target_policies(
            binder,
            &mut input,
            (&relation, old),
            reads,
            Some(PolicyCommand::Delete),
        )
    })?;
    let target = bind_write_target(binder, &relation)?;
    Ok(BoundDelete { target, input, old, returning })
}
