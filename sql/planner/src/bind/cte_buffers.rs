//! Binds WITH queries that are volatile and also refer to an outer query.
//!
//! All references to such a query must see the same rows, but the rows must be computed again for
//! each outer row. So the query that has the WITH clause first starts an empty buffer, and each
//! reference reads that through a handle. The executor fills it as far as it is read. A query that is
//! [read only once](unbuffer_sole_input) needs no buffer.

use std::rc::Rc;

use syntax::ast;
use types::{SqlResult, SqlType, oid};

use super::Binder;
use super::column_refs::reference_at_level;
use super::cte::CteKind;
use super::select::BoundQuery;
use super::state::{CteScope, Scopes};
use super::subqueries::{make_subplan, pack_into_record};
use crate::expression::{ExecParameter, Expr, SubPlanKind};
use crate::intrinsics::READ_ROWS;
use crate::logical::{ColumnId, Columns, Join, Logical, Output};
use crate::plan::{JoinKind, SetCall};
use crate::syntax_walk::{self, Place};

#[derive(Clone)]
pub struct CteBuffer {
    /// The plan column that holds the handle of the WITH query's rows, and the expression that
    /// computes it.
    handle: (ColumnId, Expr),
    /// The query level that provides that column.
    level: usize,
    columns: Vec<(String, SqlType)>,
    /// A query without a reference is not computed.
    pub is_read: bool,
}

pub(super) fn buffer_cte(
    plan_columns: &mut Columns,
    scopes: &Scopes,
    query: BoundQuery,
    parameters: Vec<(ExecParameter, Expr)>,
    columns: Vec<(String, SqlType)>,
) -> CteBuffer {
    let (rows, _) = pack_into_record(plan_columns, query);
    let ty = SqlType::new(oid::INT8);
    let value = make_subplan(plan_columns, SubPlanKind::Rows, rows, parameters, ty);
    let handle = (plan_columns.add("rows", ty), value);
    CteBuffer { handle, level: scopes.depth() - 1, columns, is_read: false }
}

/// If the FROM clause of `query` is just one of its buffered WITH queries, and nothing else refers to
/// that, makes it a subquery. The reader's LIMIT then decides how many rows it locks. The WITH queries of `query`
/// start at position `first`.
pub(super) fn unbuffer_sole_input(binder: &mut Binder<'_>, query: &ast::Query, first: usize) {
    let Some(with) = query.with.as_ref().filter(|with| !with.recursive) else { return };
    let ast::QueryBody::Select(select) = &query.body else { return };
    let [ast::FromItem::Table(input)] = select.from.as_slice() else { return };
    let name = input.relation.name.name();
    let Some(index) = with.tables.iter().position(|table| table.name == name) else { return };
    if !matches!(binder.ctes.kind(first + index), CteKind::Buffered(_)) {
        return;
    }
    let mut references = 0;
    syntax_walk::query(&mut query.clone(), &mut |place| {
        if let Place::From(ast::FromItem::Table(table)) = place {
            references += usize::from(table.relation.name.name() == name);
        }
    });
    if references != 1 {
        return;
    }
    let mut table = with.tables[index].clone();
    if let ast::Statement::Query(own) = &mut *table.statement {
        // OFFSET 0 keeps the reader's conditions out of the subquery.
        let zero = ast::Literal { value: ast::LiteralValue::Integer(0), location: 0 };
        own.offset.get_or_insert(ast::Expr::Literal(zero));
    }
    let (levels, visible) = (binder.scopes.depth(), first + index);
    let table = Rc::new(table);
    let kind = CteKind::Inline { table, recursive: false, levels, visible };
    binder.ctes.set_kind(first + index, kind);
}

pub(super) fn read_buffer(binder: &mut Binder<'_>, buffer: CteBuffer) -> SqlResult<BoundQuery> {
    if buffer.level >= binder.scopes.depth() {
        return Err(super::unsupported("outer-level aggregate cannot use a nested CTE", 0));
    }
    let handle =
        reference_at_level(binder, buffer.level, binder.columns.column(buffer.handle.0), 0);
    let record = SqlType::new(oid::RECORD);
    let call = SetCall {
        function: (&READ_ROWS).into(),
        arguments: vec![handle],
        argument_types: vec![oid::INT8],
        columns: vec![record],
    };
    let row = binder.columns.add("row", record);
    let (mut items, mut outputs) = (Vec::new(), Vec::new());
    for (index, (name, ty)) in buffer.columns.into_iter().enumerate() {
        let id = binder.columns.add(&name, ty);
        items.push((id, Expr::Field { operand: Box::new(binder.columns.column(row)), index, ty }));
        outputs.push(Output { name, id });
    }
    let input = Logical::Function { calls: vec![call], ordinality: false, columns: vec![row] };
    Ok(BoundQuery { input: input.projected(items), outputs })
}

/// Adds steps at the start of `query` that start each buffered WITH query. A WITH query is buffered
/// if it is volatile and refers to an outer query. The entries of `ctes` before position `first` are
/// skipped.
pub(super) fn add_buffers(ctes: &CteScope, query: &mut Logical, first: usize) {
    // The handle of each WITH query is attached to `query` by a join. Wrap that join in barrier
    // nodes, so that the optimizer does not merge it with other joins. In a merged join, the query
    // could be started more than once.
    let apart = |input: Logical| Logical::Barrier { input: Box::new(input) };
    let mut handles = Vec::new();
    for position in first..ctes.count() {
        if let CteKind::Buffered(buffer) = ctes.kind(position)
            && buffer.is_read
        {
            handles.push(buffer.handle.clone());
        }
    }
    // Under WITH RECURSIVE, a query may read a later one. That one was then bound first, and so has
    // the lower column id.
    handles.sort_by_key(|(column, _)| *column);
    for handle in handles.into_iter().rev() {
        let left = Logical::one_row().projected(vec![handle]);
        let right = apart(std::mem::replace(query, Logical::one_row()));
        *query =
            apart(Logical::Join(Box::new(Join::new(JoinKind::Inner, left, right, Vec::new()))));
    }
}
