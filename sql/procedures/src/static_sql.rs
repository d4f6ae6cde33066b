//! Visits all the SQL that a function can run, with the variables in scope, without running it.

use types::{Datum, SqlType, oid};

use crate::host::Binding;
use crate::interpreter::Interpreter;
use crate::tree::{Block, Declaration, Kind, Sql, Statement, children};

/// Tests a statement, which can refer to the given variables.
type Test<'t> = &'t dyn Fn(&str, &[Binding]) -> bool;

impl Interpreter {
    /// Whether all the SQL of the body `block` is known in advance, and passes `test`. It is not
    /// known if the body has dynamic SQL, cursors, loops, calls of procedures, or variables that are
    /// records or have user-defined types.
    pub fn runs_only(&mut self, block: &Block, test: Test<'_>) -> bool {
        let outer = self.variables.len();
        let passes = self.block_passes(block, test);
        self.truncate_variables(outer);
        passes
    }

    fn block_passes(&mut self, block: &Block, test: Test<'_>) -> bool {
        let label = block.label.as_ref();
        if !block.declarations.iter().all(|one| self.declaration_passes(one, label, test))
            || !self.all_pass(&block.body, test)
        {
            return false;
        }
        for name in ["sqlstate", "sqlerrm"] {
            self.push(name, None, SqlType::new(oid::TEXT), Datum::Null);
        }
        block.handlers.iter().all(|handler| self.all_pass(&handler.body, test))
    }

    /// Declares the variable without a value.
    fn declaration_passes(
        &mut self,
        declaration: &Declaration,
        label: Option<&String>,
        test: Test<'_>,
    ) -> bool {
        if let Some(original) = &declaration.alias {
            return self.declare_alias(&declaration.name, original, label).is_ok();
        }
        let Ok(variable) = self.declared_variable(declaration, label) else { return false };
        let passes = !variable.is_record
            && variable.ty.oid < oid::FIRST_USER_OID
            && variable.cursor.is_none()
            && declaration.default.iter().all(|default| self.sql_passes(default, test));
        self.variables.push(variable);
        self.values.push(Datum::Null);
        passes
    }

    fn sql_passes(&self, sql: &Sql, test: Test<'_>) -> bool {
        test(sql.statement(), &self.scope().bindings)
    }

    fn all_pass(&mut self, statements: &[Statement], test: Test<'_>) -> bool {
        limits::check();
        statements.iter().all(|statement| match &statement.kind {
            Kind::Block(block) => self.runs_only(block, test),
            Kind::Sql { text, .. } => self.sql_passes(text, test),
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
                parts.expressions.iter().all(|sql| self.sql_passes(sql, test))
                    && parts.bodies.iter().all(|body| self.all_pass(body, test))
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
