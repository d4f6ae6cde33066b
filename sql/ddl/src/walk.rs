//! Inspects the expressions of a statement before they are bound.

use syntax::ast::Expr;

pub(crate) use planner::syntax_walk::{Place, expression};

/// The distinct column names that an expression references, without qualifiers.
pub(crate) fn columns_of(expr: &Expr) -> Vec<String> {
    let mut names = Vec::new();
    let mut copy = expr.clone();
    expression(&mut copy, &mut |place| {
        if let Place::Expr(Expr::ColumnRef(reference)) = place
            && let Some(name) = reference.fields.last()
            && !names.contains(name)
        {
            names.push(name.clone());
        }
    });
    names
}
