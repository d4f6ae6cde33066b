//! Replaces the text location of each syntax node by a unique number. The binder uses that number
//! to record how it resolved the node.
//!
//! A node keeps its number when the binder clones a subtree. The binder also expands stored
//! definitions, whose nodes still have text locations. The numbers are larger than any text
//! location, so the two cannot be confused. Syntax that is shorthand for several nodes is expanded
//! before it is numbered.

use syntax::ast::{self, Expr, FromItem, IndirectionStep};

use crate::syntax_walk::{self, Place};

pub(super) const FIRST: u32 = 1 << 30;

pub(super) fn expression(expr: &Expr) -> Expr {
    let (mut expr, mut last) = (expr.clone(), FIRST);
    syntax_walk::expression(&mut expr, &mut |place| number(place, &mut last));
    expr
}

pub(super) fn statements(statements: &[ast::Statement]) -> Vec<ast::Statement> {
    let (mut statements, mut last) = (statements.to_vec(), FIRST);
    for statement in &mut statements {
        syntax_walk::statement(statement, &mut |place| number(place, &mut last));
    }
    statements
}

/// Borrows the `location` field of an expression node, if the node has one. `$borrow` selects a
/// shared or a mutable borrow.
macro_rules! own_location {
    ($expr:expr, $($borrow:tt)+) => {
        match $expr {
            Expr::Parameter { location, .. }
            | Expr::Array { location, .. }
            | Expr::Row { location, .. }
            | Expr::Coalesce { location, .. }
            | Expr::MinMax { location, .. }
            | Expr::SqlValue { location, .. }
            | Expr::Grouping { location, .. }
            | Expr::MergeAction { location }
            | Expr::Default { location }
            | Expr::CurrentOf { location, .. } => Some(location),
            Expr::ColumnRef(node) => Some($($borrow)+ node.location),
            Expr::Literal(node) => Some($($borrow)+ node.location),
            Expr::TypeCast(node) => Some($($borrow)+ node.location),
            Expr::Operator(node) => Some($($borrow)+ node.location),
            Expr::Is(node) => Some($($borrow)+ node.location),
            Expr::IsDistinct(node) => Some($($borrow)+ node.location),
            Expr::InList(node) => Some($($borrow)+ node.location),
            Expr::Between(node) => Some($($borrow)+ node.location),
            Expr::Like(node) => Some($($borrow)+ node.location),
            Expr::Quantified(node) => Some($($borrow)+ node.location),
            Expr::Subquery(node) => Some($($borrow)+ node.location),
            Expr::Case(node) => Some($($borrow)+ node.location),
            Expr::NullIf(node) => Some($($borrow)+ node.location),
            Expr::Function(node) => Some($($borrow)+ node.location),
            Expr::Collate(node) => Some($($borrow)+ node.location),
            Expr::Xml(node) => Some($($borrow)+ node.location),
            Expr::Json(node) => Some($($borrow)+ node.location),
            Expr::And(_) | Expr::Or(_) | Expr::Not(_) | Expr::Indirection(_) => None,
        }
    };
}

/// The key under which the binder records how it resolved an expression. For `a[1].b`, the first
/// field is the number of the syntax node `a`. The second field counts the subscripts and field
/// selections that follow, which is 2 here.
pub(super) type Key = (u32, usize);

pub(super) fn key(mut expr: &Expr) -> Option<Key> {
    let mut steps = 0;
    while let Expr::Indirection(indirection) = expr {
        steps += indirection.steps.len();
        expr = &indirection.base;
    }
    own_location!(expr, &).filter(|number| **number >= FIRST).map(|number| (*number, steps))
}

pub(super) fn item_number(item: &FromItem) -> u32 {
    match item {
        FromItem::Table(table) => table.location,
        FromItem::Subquery(subquery) => subquery.location,
        FromItem::Function(function) => function.location,
        FromItem::Join(join) => join.location,
    }
}

fn number(place: Place<'_>, last: &mut u32) {
    let location = match place {
        Place::Expr(expr) => {
            split_indirection(expr);
            expand_json_array(expr);
            own_location!(expr, &mut)
        }
        Place::From(FromItem::Table(table)) => Some(&mut table.location),
        Place::From(FromItem::Subquery(subquery)) => Some(&mut subquery.location),
        Place::From(FromItem::Join(join)) => Some(&mut join.location),
        Place::From(FromItem::Function(function)) => {
            function.functions =
                crate::bind::table_functions::each_array(&function.functions).into_owned();
            Some(&mut function.location)
        }
        Place::Statement(statement) => return number_targets(statement, last),
    };
    if let Some(location) = location {
        *last += 1;
        *location = *last;
    }
}

/// Reserves four node numbers: for the statement's target table, for the EXCLUDED row of ON
/// CONFLICT, and for the rows OLD and NEW of RETURNING.
fn number_targets(statement: &mut ast::Statement, last: &mut u32) {
    let target = match statement {
        ast::Statement::Insert(insert) => &mut insert.location,
        ast::Statement::Update(update) => &mut update.location,
        ast::Statement::Delete(delete) => &mut delete.location,
        ast::Statement::Merge(merge) => &mut merge.location,
        _ => return,
    };
    *target = *last + 1;
    *last += 4;
}

/// Splits a chain of field selections and subscripts, so that `a[1].b` becomes `(a[1]).b`. Each
/// node then has either one field selection or only subscripts.
fn split_indirection(expr: &mut Expr) {
    let Expr::Indirection(outer) = expr else { return };
    let is_subscript =
        |step: &&_| matches!(step, IndirectionStep::Index(_) | IndirectionStep::Slice { .. });
    let own = outer.steps.iter().rev().take_while(is_subscript).count().max(1);
    if own < outer.steps.len() {
        let steps = outer.steps.drain(..outer.steps.len() - own).collect();
        let base = std::mem::replace(&mut outer.base, Expr::And(Vec::new()));
        outer.base = Expr::Indirection(Box::new(ast::Indirection { base, steps }));
    }
}

/// Rewrites `JSON_ARRAY(query)` as an aggregate over the query.
fn expand_json_array(expr: &mut Expr) {
    if let Expr::Json(json) = expr
        && let Some(query) = &json.query
    {
        *expr = crate::bind::json::array_as_aggregate(json, query.clone());
    }
}
