//! Facts about the top-level statement that change how its parts are bound: whether it is a CALL,
//! has an AS OF SYSTEM TIME clause, or fills a materialized view.

use syntax::ast;
use types::Datum;

use crate::bind::location_of;

#[derive(Default)]
pub struct StatementContext<'a> {
    parameter_values: &'a [Datum],
    fills_materialized_view: bool,
    is_call: bool,
    /// The text location of the top-level AS OF SYSTEM TIME clause.
    as_of: Option<u32>,
}

impl<'a> StatementContext<'a> {
    pub fn new(fills_materialized_view: bool, parameter_values: &'a [Datum]) -> Self {
        StatementContext { fills_materialized_view, parameter_values, ..Self::default() }
    }

    /// The values of the parameters in a custom plan. Empty in a generic plan.
    pub fn parameter_values(&self) -> &'a [Datum] {
        self.parameter_values
    }

    /// Records the top-level statement, before it is bound.
    pub fn begin(&mut self, statement: &ast::Statement) {
        self.as_of = statement.as_of().map(location_of);
        self.is_call = matches!(statement, ast::Statement::Call(_));
    }

    pub fn may_write_materialized_view(&self) -> bool {
        self.fills_materialized_view
    }

    /// Whether the statement is CALL. A CALL is bound as a query that has the procedure in its FROM
    /// clause. In any other statement, a procedure in FROM is an error.
    pub fn is_call(&self) -> bool {
        self.is_call
    }

    /// Whether `as_of` is the top-level AS OF SYSTEM TIME clause. The session has already applied
    /// that clause to the snapshot.
    pub fn allows_as_of(&self, as_of: &ast::Expr) -> bool {
        self.as_of == Some(location_of(as_of))
    }
}
