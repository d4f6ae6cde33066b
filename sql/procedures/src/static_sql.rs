//! Visits all the SQL that a function can run, with the variables in scope, without running it.

use types::{Datum, SqlType, oid};

use crate::host::Binding;
use crate::interpreter::Interpreter;
use crate::tree::{Block, Declaration, Kind, Sql, Statement, children};

/// Tests a statement, which can refer to the given variables.
type Test<'t> = &'t dyn Fn(&str, &[Binding]) -> bool;

/// Whether all the SQL of `body` is known in advance, and passes `test`. It is not known if the body
/// has dynamic SQL, cursors, loops, calls of procedures, or variables that are records or have
/// user-defined types.
pub fn runs_only(interpreter: &mut Interpreter, body: &Block, test: Test<'_>) -> bool {
    let outer = interpreter.variables.len();
    let passes = Walk { interpreter, test }.block_passes(body);
    interpreter.truncate_variables(outer);
    passes
}

struct Walk<'w> {
    interpreter: &'w mut Interpreter,
    test: Test<'w>,
}

impl Walk<'_> {
    fn block_passes(&mut self, block: &Block) -> bool {
        let label = block.label.as_ref();
        if !block.declarations.iter().all(|one| self.declaration_passes(one, label))
            || !self.all_pass(&block.body)
        {
            return false;
        }
        for name in ["sqlstate", "sqlerrm"] {
            self.interpreter.push(name, None, SqlType::new(oid::TEXT), Datum::Null);
        }
        block.handlers.iter().all(|handler| self.all_pass(&handler.body))
    }

    /// Declares the variable without a value.
    fn declaration_passes(&mut self, declaration: &Declaration, label: Option<&String>) -> bool {
        if let Some(original) = &declaration.alias {
            return self.interpreter.declare_alias(&declaration.name, original, label).is_ok();
        }
        let Ok(variable) = self.interpreter.declared_variable(declaration, label) else {
            return false;
        };
        let passes = !variable.is_record
            && variable.ty.oid < oid::FIRST_USER_OID
            && variable.cursor.is_none()
            && declaration.default.iter().all(|default| self.sql_passes(default));
        self.interpreter.variables.push(variable);
        self.interpreter.values.push(Datum::Null);
        passes
    }

    fn sql_passes(&self, sql: &Sql) -> bool {
        (self.test)(sql.statement(), &self.interpreter.scope().bindings)
    }

    fn all_pass(&mut self, statements: &[Statement]) -> bool {
        limits::check();
        statements.iter().all(|statement| match &statement.kind {
            Kind::Block(block) => runs_only(self.interpreter, block, self.test),
            Kind::Sql { text, .. } => self.sql_passes(text),
            Kind::Null
            | Kind::Assign { .. }
            | Kind::If { .. }
            | Kind::Case { operand: None, .. }
            | Kind::Leave { .. }
            | Kind::Return(_)
            | Kind::Perform(_)
            | Kind::Raise(_)
            | Kind::Assert { .. }
            | Kind::Diagnostics { .. } => {
                let parts = children(&statement.kind);
                parts.expressions.iter().all(|sql| self.sql_passes(sql))
                    && parts.bodies.iter().all(|body| self.all_pass(body))
            }
            Kind::Case { operand: Some(_), .. }
            | Kind::Loop { .. }
            | Kind::While { .. }
            | Kind::ForInteger { .. }
            | Kind::ForQuery { .. }
            | Kind::ForCursor { .. }
            | Kind::Foreach { .. }
            | Kind::Open { .. }
            | Kind::Fetch { .. }
            | Kind::Close { .. }
            | Kind::ReturnNext(_)
            | Kind::ReturnQuery(_)
            | Kind::Call(_)
            | Kind::Execute { .. } => false,
        })
    }
}
