//! Converts ("lowers") a stored bound tree back to a syntax tree, so that it can be bound again.
//! Objects get the names that they currently have in the catalog.
//!
//! The result is a syntax tree that the parser could have produced, so the binder needs no rules of
//! its own for stored definitions. Methods return `None` if the tree refers to an object that does
//! not exist.

mod calls;
mod comparisons;
mod expressions;
mod from;
mod modifications;
mod names;
mod queries;

pub use names::builtin_type_name;

use syntax::ast;

use super::Owner;
use super::aliases::Aliases;
use super::tree::{Root, Tree};
use crate::Catalog;

/// The source location of syntax that is generated from a bound tree. Errors in such syntax have no
/// position.
const NOWHERE: ast::Location = 0;

/// How functions and operators are named when a bound tree is converted back to syntax.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Naming {
    /// Every function and operator is named so that the binder chooses exactly the overload that
    /// was stored.
    Pinned,
    /// User-defined functions and operators are named with their schema, and the binder resolves
    /// overloads again. This naming is used for unbound definitions, and to bind an expression
    /// again after a column's type has changed.
    Portable,
}

pub(super) struct Lowering<'a> {
    tree: &'a Tree,
    catalog: &'a Catalog,
    owner: Owner<'a>,
    naming: Naming,
    aliases: Aliases<'a>,
    level: Level,
    /// The paths of the target columns that the current statement has yet to name.
    paths: std::vec::IntoIter<Vec<ast::IndirectionStep>>,
}

/// The state for the query or subquery that is being converted back to syntax.
#[derive(Clone, Copy, Default)]
struct Level {
    qualifies_columns: bool,
    /// Whether this query or an enclosing query has a FROM item. A column of such an item could
    /// shadow a function parameter of the same name.
    has_ranges: bool,
}

impl<'a> Lowering<'a> {
    pub fn new(tree: &'a Tree, catalog: &'a Catalog, owner: Owner<'a>, naming: Naming) -> Self {
        let aliases = Aliases::new(tree, catalog, Some(naming));
        let paths = Vec::new().into_iter();
        Lowering { tree, catalog, owner, naming, aliases, level: Level::default(), paths }
    }

    pub fn expression(mut self) -> Option<ast::Expr> {
        if let Some(table) = self.owner.relation() {
            self.aliases.reserve(&table.name);
        }
        self.node(self.tree.expression()?)
    }

    pub fn statements(mut self) -> Option<Vec<ast::Statement>> {
        let Root::Queries(queries) = &self.tree.root else { return None };
        self.each(queries, Self::statement)
    }

    /// Converts the bound tree to SQL text. An expression is printed as a single operand, so it can
    /// be embedded in other SQL.
    pub fn sql(self) -> Option<String> {
        match self.tree.root {
            Root::Expression(_) => self.expression().as_ref().map(syntax::deparse_operand),
            Root::Queries(_) => {
                let texts: Option<Vec<_>> =
                    self.statements()?.iter().map(syntax::deparse).collect();
                Some(texts?.join(";\n"))
            }
        }
    }

    fn is_pinned(&self) -> bool {
        self.naming == Naming::Pinned
    }

    fn each<T, U>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut lower: impl FnMut(&mut Self, T) -> Option<U>,
    ) -> Option<Vec<U>> {
        items.into_iter().map(|item| lower(self, item)).collect()
    }

    /// Applies `lower` to an optional part of the tree, to convert it back to syntax. Returns
    /// `Some(None)` if the part is absent, and `None` if the conversion fails.
    fn optional<T, U>(
        &mut self,
        part: Option<T>,
        lower: impl FnOnce(&mut Self, T) -> Option<U>,
    ) -> Option<Option<U>> {
        part.map_or(Some(None), |part| lower(self, part).map(Some))
    }
}

fn object_name(parts: Vec<String>) -> ast::ObjectName {
    ast::ObjectName { parts, location: NOWHERE }
}

fn column_reference(fields: Vec<String>) -> ast::Expr {
    ast::Expr::ColumnRef(ast::ColumnRef { fields, star: false, location: NOWHERE })
}

fn literal(value: ast::LiteralValue) -> ast::Expr {
    ast::Expr::Literal(ast::Literal { value, location: NOWHERE })
}

fn integer(value: i32) -> ast::Expr {
    literal(ast::LiteralValue::Integer(value))
}

/// Builds the expression `ROW(a, b)`.
fn explicit_row(fields: Vec<ast::Expr>) -> ast::Expr {
    ast::Expr::Row { fields: unexpanded(fields), explicit: true, location: NOWHERE }
}

/// Builds the row `(a, b)`. A single field is returned as it is, without a row around it.
fn implicit_row(mut fields: Vec<ast::Expr>) -> Option<ast::Expr> {
    match fields.len() {
        0 | 1 => fields.pop(),
        _ => {
            Some(ast::Expr::Row { fields: unexpanded(fields), explicit: false, location: NOWHERE })
        }
    }
}

/// Wraps each `t.*` among a row's fields in COALESCE, so that it stays one field.
fn unexpanded(mut fields: Vec<ast::Expr>) -> Vec<ast::Expr> {
    for field in &mut fields {
        if matches!(field, ast::Expr::ColumnRef(reference) if reference.star) {
            *field = ast::Expr::Coalesce { arguments: vec![field.clone()], location: NOWHERE };
        }
    }
    fields
}
