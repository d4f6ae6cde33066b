//! Expands views and sequences in FROM. Also binds the query of CREATE TABLE AS.

use std::sync::Arc;

use catalog::{Relation, View};
use syntax::ast;
use types::{Oid, SqlResult, sqlstate};

use super::row_locks::RowLock;
use super::select::{BoundQuery, bind_item_query, bind_query};
use super::{Binder, error};
use crate::logical::Bound;

/// The role whose privileges and policies apply to the relations that a view reads. This is
/// normally the view's owner. For a `security_invoker` view, returns `None`, which means the
/// current user. The current user applies even if the view is read through another view.
pub(super) fn checked_role(view: &Relation) -> Option<Oid> {
    let is_invoker = view.view.as_ref().is_some_and(|view| view.security_invoker);
    (!is_invoker).then_some(view.owner)
}

pub(super) fn bind_view_query(
    binder: &mut Binder<'_>,
    relation: &Arc<Relation>,
    view: &View,
    lock: Option<RowLock>,
) -> SqlResult<BoundQuery> {
    binder.privileges.require_rows(relation);
    let query = catalog::bound::query(binder.catalog.catalog_snapshot(), &view.query)?;
    let owner = checked_role(relation);
    let mut bound = binder
        .definition(&view.query, |binder| bind_isolated_query(binder, &query, owner, lock))?;
    let mut seen = std::collections::BTreeSet::new();
    let mut copies = Vec::new();
    for (output, column) in bound.outputs.iter_mut().zip(relation.live_columns()) {
        output.name.clone_from(&column.name);
        // If the view outputs the same column twice, give the second copy its own id, because
        // privileges are tracked for each view column separately.
        if !seen.insert(output.id) {
            let value = binder.columns.column(output.id);
            output.id = binder.columns.add(&column.name, crate::walk::type_of(&value));
            copies.push((output.id, value));
        }
    }
    bound.input = bound.input.projected(copies);
    Ok(bound)
}

/// Binds the single row that `SELECT ... FROM` a sequence returns. `log_cnt` is always 0.
pub(super) fn bind_sequence_query(
    binder: &mut Binder<'_>,
    relation: &Arc<Relation>,
) -> SqlResult<BoundQuery> {
    binder.privileges.require_rows(relation);
    let text = format!(
        "SELECT last_value, 0::pg_catalog.int8 AS log_cnt, is_called FROM \
         pg_catalog.pg_get_sequence_data({}::pg_catalog.oid)",
        relation.oid
    );
    let Some(ast::Statement::Query(query)) = crate::parse(&text)?.pop() else {
        return Err(error(sqlstate::INTERNAL_ERROR, "sequence definition is not a query", 0));
    };
    bind_isolated_query(binder, &query, binder.privileges.role(), None)
}

/// Binds the query that produces the rows of a view or sequence, under the privileges of `owner`.
/// The query cannot refer to names in the enclosing statement.
fn bind_isolated_query(
    binder: &mut Binder<'_>,
    query: &ast::Query,
    owner: Option<Oid>,
    lock: Option<RowLock>,
) -> SqlResult<BoundQuery> {
    let bound = binder.as_role(owner, |binder| {
        binder.isolated(|binder| binder.nested(|binder| bind_item_query(binder, query, lock)))
    });
    bound.map_err(|mut failure| {
        // Drop the error's location: it is an offset in the view's definition, not in the client's
        // statement.
        failure.fields_mut().location = None;
        failure
    })
}

pub(super) fn bind_create_table_as(
    binder: &mut Binder<'_>,
    create: &ast::CreateTableAs,
) -> SqlResult<Bound> {
    match &*create.source {
        ast::Statement::Query(query) => {
            let bound = bind_query(binder, query, false)?;
            Ok(Bound::Query { input: bound.input, outputs: bound.outputs })
        }
        _ => Err(super::unsupported("CREATE TABLE AS EXECUTE is not planned", create.location)),
    }
}
