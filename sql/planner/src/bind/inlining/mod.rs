//! Replaces calls of SQL functions with their bodies, under PostgreSQL's conditions.
//!
//! | function | body | inlined |
//! | --- | --- | --- |
//! | returns one value | one expression | in the bound statement, by [`scalar`] |
//! | returns a set, and is called in FROM | one query | while FROM is bound, by [`table`] |
//!
//! A body is bound as it would be for a call: for the current role, along the current search path,
//! and without the names of the calling statement. If that fails, the call stays, and reports the
//! error when it runs. A definition that is being stored keeps all its calls.
//!
//! Scalar functions are inlined after binding, so that a call has the same name, type, collation
//! and grouping whether or not it is inlined.

pub(crate) mod scalar;
pub(super) mod statement;
pub(super) mod table;

use std::cell::Cell;

use catalog::{Routine, bound};
use functions::{FunctionBody, FunctionDef, record_shapes};
use syntax::ast;
use types::{Oid, SqlType, oid};

use super::old_collations::IGNORED;
use super::record_names::is_anonymous;
use super::state::{Parameters, TextOrigin, Variables};
use super::{Binder, Variable};
use crate::CatalogView;
use crate::expression::Expr;
use crate::optimize::Rule;
use crate::walk::{self, type_of};

/// The definition of `function`, unless its attributes or the session rule out inlining.
fn inlinable<'c>(catalog: &'c dyn CatalogView, function: &FunctionDef) -> Option<&'c Routine> {
    if !matches!(function.body, FunctionBody::Routine { collation, .. } if collation != IGNORED) {
        return None;
    }
    let routine = &**catalog.catalog_snapshot().routine(function.oid)?;
    let is_plain = routine.language == "sql"
        && !routine.procedure
        && !routine.security_definer
        && routine.settings.is_empty()
        && !bound::has_text_body(routine)
        && routine.result != oid::VOID;
    (is_plain
        && catalog.may_inline(routine)
        && catalog.cost_settings().rules.has(Rule::InlineFunctions))
    .then_some(routine)
}

/// Whether the arguments have exactly these types, and none is an anonymous record.
fn have_types(arguments: &[Expr], types: &[Oid]) -> bool {
    let fits = |(argument, ty): (&Expr, &Oid)| {
        type_of(argument).oid == *ty && !is_anonymous(record_shapes::identified(*ty).oid)
    };
    arguments.len() == types.len() && arguments.iter().zip(types).all(fits)
}

/// Whether more than `limit` nodes of the expression satisfy `counts`.
fn has_more_than(expr: &Expr, limit: usize, counts: impl Fn(&Expr) -> bool) -> bool {
    let found = Cell::new(0);
    walk::any(expr, &|part| {
        found.set(found.get() + usize::from(counts(part)));
        found.get() > limit
    })
}

/// A function body that consists of one query.
struct Body {
    query: Box<ast::Query>,
    arguments: Vec<Variable>,
    origin: TextOrigin,
}

impl Body {
    /// Parses the body for a call whose arguments have these types and this collation.
    fn parse(
        catalog: &dyn CatalogView,
        routine: &Routine,
        types: &[Oid],
        collation: Oid,
    ) -> Option<Body> {
        let is_bound = routine.standard_body.is_some();
        let statements = if is_bound {
            let owner = bound::Owner::Routine(routine);
            bound::statements(catalog.catalog_snapshot(), owner, &routine.body)
        } else {
            crate::parse(&crate::string_settings::apply(catalog, &routine.body).ok()?)
        };
        let Ok([ast::Statement::Query(query)]) = <[ast::Statement; 1]>::try_from(statements.ok()?)
        else {
            return None;
        };
        let inputs = routine.inputs().zip(types).enumerate();
        let arguments = inputs.map(|(parameter, (input, ty))| Variable {
            qualifiers: vec![routine.name.clone()],
            bare: !input.name.is_empty(),
            name: input.name.clone(),
            parameter,
            positional: true,
            ty: crate::with_input_collation(catalog, SqlType::new(*ty), collation),
            conflicts: false,
        });
        let origin = if is_bound { TextOrigin::Catalog } else { TextOrigin::Statement };
        Some(Body { query, arguments: arguments.collect(), origin })
    }

    /// A binder in which the function's arguments are the statement's parameters.
    fn binder<'b>(&'b self, catalog: &'b dyn CatalogView) -> Binder<'b> {
        let types: Vec<Oid> = self.arguments.iter().map(|argument| argument.ty.oid).collect();
        Binder {
            parameters: Parameters::new(&types, types.is_empty()),
            variables: Variables::new(&self.arguments, false),
            origin: self.origin,
            ..Binder::new(catalog)
        }
    }
}

/// Whether a body calls a function that was replaced after the snapshot. Such a call is checked
/// more strictly inside a function than in the client's statement, so it must stay there.
fn calls_superseded(binder: &Binder<'_>) -> bool {
    binder.privileges.routines().iter().any(|routine| binder.catalog.is_superseded(*routine))
}
