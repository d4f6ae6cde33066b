//! Produces the syntax tree that the binder needs for a stored definition, such as a view's query.
//!
//! A definition is stored as SQL text, usually together with a *bound tree*, in which names are
//! already resolved. Normally the bound tree is converted back to a syntax tree. The SQL text is
//! parsed only if there is no bound tree, or if that tree no longer fits the catalog. A tree can
//! become outdated because DDL does not update the temporary views of other sessions. If such a
//! view refers to an object that no longer exists, binding its SQL text reports that object by
//! name.

use std::collections::BTreeSet;

use syntax::SyntaxError;
use syntax::ast::{Expr, Query, Statement};
use types::{SqlError, SqlResult, sqlstate};

use super::lower::{Lowering, Naming};
use super::{Owner, Tree, sql};
use crate::Catalog;
use crate::user_values::composite_fields;

/// Returns the syntax tree of a stored expression, for the binder. Whole-row references and
/// `tableoid` in the expression refer to the table `owner`.
pub fn expression(catalog: &Catalog, owner: Owner<'_>, text: &str) -> SqlResult<Expr> {
    let lower = |tree: &Tree| Lowering::new(tree, catalog, owner, Naming::Pinned).expression();
    lowered_or_parsed(catalog, text, lower, syntax::parse_expression)
}

/// Like `expression`, but leaves functions and operators for the binder to resolve again. Use it
/// when the columns that the expression reads may have other types now.
pub fn portable_expression(catalog: &Catalog, owner: Owner<'_>, text: &str) -> SqlResult<Expr> {
    let lower = |tree: &Tree| Lowering::new(tree, catalog, owner, Naming::Portable).expression();
    lowered_or_parsed(catalog, text, lower, syntax::parse_expression)
}

/// The statements of a function body or a view.
pub fn statements(catalog: &Catalog, owner: Owner<'_>, text: &str) -> SqlResult<Vec<Statement>> {
    let lower = |tree: &Tree| Lowering::new(tree, catalog, owner, Naming::Pinned).statements();
    let parse = |sql: &str| Ok(syntax::parse(sql)?.into_iter().map(|one| one.statement).collect());
    lowered_or_parsed(catalog, text, lower, parse)
}

/// The query of a view, or of CREATE TABLE AS.
pub fn query(catalog: &Catalog, text: &str) -> SqlResult<Box<Query>> {
    let Some(Statement::Query(query)) = statements(catalog, Owner::None, text)?.into_iter().next()
    else {
        return Err(SqlError::new(sqlstate::INTERNAL_ERROR, "view definition is not a query"));
    };
    Ok(query)
}

fn lowered_or_parsed<T>(
    catalog: &Catalog,
    text: &str,
    lower: impl FnOnce(&Tree) -> Option<T>,
    parse: impl FnOnce(&str) -> Result<T, SyntaxError>,
) -> SqlResult<T> {
    let tree = Tree::decode(text).filter(|tree| has_current_fields(tree, catalog));
    match tree.as_ref().and_then(lower) {
        Some(lowered) => Ok(lowered),
        None => {
            parse(sql(text)).map_err(|failure| SqlError::new(failure.sqlstate, failure.message))
        }
    }
}

/// Whether every composite-type field that `tree` names still exists under that name. A stored tree
/// can contain the old name of a renamed field. If the tree were converted back to syntax, the
/// renamed field would be treated as newly added and would get the value NULL.
fn has_current_fields(tree: &Tree, catalog: &Catalog) -> bool {
    // Check only the fields of composite types. The filter skips table columns, whose `composite`
    // is 0, and dropped fields, whose name is empty.
    let fields = || tree.fields.iter().filter(|one| one.composite != 0 && !one.name.is_empty());
    let composites: BTreeSet<_> = fields().map(|field| field.composite).collect();
    composites.into_iter().all(|composite| {
        let current = composite_fields(catalog, composite).unwrap_or_default();
        fields()
            .filter(|field| field.composite == composite)
            .all(|field| current.iter().any(|(name, ..)| *name == field.name))
    })
}
