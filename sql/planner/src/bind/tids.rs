//! Binds comparisons with system columns such as `ctid`. A `tid` value that came from a client is
//! first resolved to the storage key of its row (see [`types::tid`]).

use types::{Datum, oid};

use super::expressions::constant;
use crate::CatalogView;
use crate::expression::{Expr, SubPlan};
use crate::intrinsics::{self, RESOLVE_TID};
use crate::logical::{ColumnId, Columns};
use crate::plan::Operator;
use crate::walk::type_of;

fn is_system_column(plan_columns: &Columns, id: ColumnId) -> bool {
    plan_columns.facts.get(id).is_some_and(|facts| facts.table != 0 && facts.attribute == 0)
}

/// Rewrites `xmin = pg_current_xact_id()::xid`, the usual test for whether this transaction wrote a
/// row. In Quorate, `xmin` identifies a row version and is not a transaction id. So the rewrite
/// replaces the transaction id with the `xmin` value that this transaction gives to the rows it
/// writes.
pub(super) fn rewrite_xmin_comparison(plan_columns: &Columns, operands: &mut [Expr]) {
    let is_stamp = |operand: &Expr| matches!(operand, Expr::Column { index, ty } if ty.oid == oid::XID && is_system_column(plan_columns, *index));
    if operands.iter().any(is_stamp) {
        for operand in operands
            .iter_mut()
            .filter(|operand| type_of(operand).oid == oid::XID && is_current_transaction(operand))
        {
            *operand = intrinsics::call(&intrinsics::CURRENT_STAMP, Vec::new(), type_of(operand));
        }
    }
}

/// Whether a subquery of type `tid` returns a table's `ctid` unchanged.
pub(super) fn selects_row_keys(plan_columns: &Columns, plan: &SubPlan) -> bool {
    let Operator::CteScan { id } = plan.plan.operator else { return false };
    plan_columns.subqueries[id]
        .as_ref()
        .is_some_and(|query| query.columns.iter().all(|id| is_system_column(plan_columns, *id)))
}

/// Wraps a `tid` or `tid[]` operand in a call that converts it to row keys. The call searches the
/// tables whose `ctid` column the statement uses. Operands of other types are returned unchanged.
pub(super) fn resolve_tid(
    catalog: &dyn CatalogView,
    plan_columns: &Columns,
    operator: &str,
    operand: Expr,
) -> Expr {
    if plan_columns.addressed_tables.is_empty() {
        return operand;
    }
    let ty = type_of(&operand);
    let is_row_key =
        matches!(&operand, Expr::Column { index, .. } if is_system_column(plan_columns, *index));
    if is_row_key || !matches!(ty.oid, oid::TID | oid::TID_ARRAY) {
        return operand;
    }
    // A `tid` that refers to no existing row differs from every `ctid`, but is neither less nor
    // greater than any of them. So for `<`, `<=`, `>` and `>=`, the row must exist.
    let must_exist = matches!(operator, "<" | "<=" | ">" | ">=");
    let mut arguments = vec![operand, constant(Datum::Bool(must_exist), oid::BOOL)];
    let mut pending = plan_columns.addressed_tables.clone();
    while let Some(table) = pending.pop() {
        limits::check();
        if let Some(relation) = catalog.relation_by_oid(table) {
            arguments.push(constant(Datum::Oid(relation.table_id.0), oid::OID));
            pending.extend(relation.partitions.iter().copied().chain(relation.children()));
        }
    }
    intrinsics::call(&RESOLVE_TID, arguments, ty)
}

fn is_current_transaction(mut expr: &Expr) -> bool {
    while let Expr::Cast(cast) = expr {
        expr = &cast.operand;
    }
    let Expr::Call(call) = expr else { return false };
    call.function.oid < oid::FIRST_USER_OID
        && matches!(&*call.function.name, "pg_current_xact_id" | "txid_current")
}
