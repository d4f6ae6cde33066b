//! Binds WITH queries that are volatile and also refer to an outer query.
//!
//! All references to such a query must see the same rows, but the rows must be computed again for
//! each outer row. So the query that has the WITH clause first collects the rows in an array, and
//! each reference unnests that array. A query that is [read only once](unbuffer_sole_input) needs no
//! array.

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
use crate::logical::{ColumnId, Columns, Join, Logical, Output};
use crate::plan::{JoinKind, SetCall};
use crate::syntax_walk::{self, Place};

const UNNEST: types::Oid = 2_331;

#[derive(Clone)]
pub struct CteBuffer {
    /// The plan column that holds the WITH query's rows as an array, and the expression that
    /// computes the array.
    array: (ColumnId, Expr),
    /// The query level that provides the array column, which holds the WITH query's rows.
    level: usize,
    columns: Vec<(String, SqlType)>,
    /// A query without a reference is not computed.
    pub is_read: bool,
}

/// Whether the rows come from a recursive query or from another WITH query. Only a reader's LIMIT may
/// end them, so they cannot be collected first.
pub(super) fn may_be_endless(node: &mut Logical) -> bool {
    limits::check();
    matches!(node, Logical::Recursive(_) | Logical::Cte { .. })
        || node.inputs_mut().into_iter().any(may_be_endless)
}

pub(super) fn buffer_cte(
    plan_columns: &mut Columns,
    scopes: &Scopes,
    query: BoundQuery,
    parameters: Vec<(ExecParameter, Expr)>,
    columns: Vec<(String, SqlType)>,
) -> CteBuffer {
    let (rows, _) = pack_into_record(plan_columns, query);
    let ty = SqlType::new(oid::RECORD_ARRAY);
    let value = make_subplan(
        plan_columns,
        SubPlanKind::Array { element: oid::RECORD },
        rows,
        parameters,
        ty,
    );
    let array = (plan_columns.add("rows", ty), value);
    CteBuffer { array, level: scopes.depth() - 1, columns, is_read: false }
}

/// If the FROM clause of `query` is just one of its buffered WITH queries, and nothing else refers to
/// that, makes it a subquery. It is then computed only as far as it is read. The WITH queries of `query`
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
    let kind = CteKind::Inline { table, recursive: false, levels, visible, is_volatile: false };
    binder.ctes.set_kind(first + index, kind);
}

pub(super) fn read_buffer(binder: &mut Binder<'_>, buffer: CteBuffer) -> SqlResult<BoundQuery> {
    if buffer.level >= binder.scopes.depth() {
        return Err(super::unsupported("outer-level aggregate cannot use a nested CTE", 0));
    }
    let array = reference_at_level(binder, buffer.level, binder.columns.column(buffer.array.0), 0);
    let record = SqlType::new(oid::RECORD);
    let function = functions::tables::function(UNNEST).expect("unnest is built in");
    let call = SetCall {
        function: function.into(),
        arguments: vec![array],
        argument_types: vec![oid::RECORD_ARRAY],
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

/// Adds steps at the start of `query` that collect the rows of each buffered WITH query in an
/// array. A WITH query is buffered if it is volatile and refers to an outer query. The entries of
/// `ctes` before position `first` are skipped.
pub(super) fn add_buffers(ctes: &CteScope, query: &mut Logical, first: usize) {
    // Each array of a WITH query's rows is attached to `query` by a join. Wrap that join in barrier
    // nodes, so that the optimizer does not merge it with other joins. In a merged join, the array
    // could be computed more than once.
    let apart = |input: Logical| Logical::Barrier { input: Box::new(input) };
    let mut arrays = Vec::new();
    for position in first..ctes.count() {
        if let CteKind::Buffered(buffer) = ctes.kind(position)
            && buffer.is_read
        {
            arrays.push(buffer.array.clone());
        }
    }
    // Under WITH RECURSIVE, a query may read a later one. That one was then bound first, and so has
    // the lower column id.
    arrays.sort_by_key(|(column, _)| *column);
    for array in arrays.into_iter().rev() {
        let left = Logical::one_row().projected(vec![array]);
        let right = apart(std::mem::replace(query, Logical::one_row()));
        *query =
            apart(Logical::Join(Box::new(Join::new(JoinKind::Inner, left, right, Vec::new()))));
    }
}
