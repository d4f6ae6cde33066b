//! Runs utility statements, such as DDL and SET, inside functions. Most of them are passed on to
//! the session.

use std::sync::Arc;

use catalog::quote_identifier;
use planner::CatalogView;
use procedures::{Binding, Host, RowLimit, Rows};
use syntax::ast::{self, CreateTableAs, Statement, Transaction as Control};
use types::{Datum, SqlError, SqlResult, oid, sqlstate};

use crate::execution::locking::attempt::refresh_in_function;
use crate::execution::prepared::{Prepared, is_planned};
use crate::execution::routines::session_requests::{self, Operation};
use crate::execution::routines::statements::{Call, parse, refused};
use crate::execution::routines::{run_block, with_stack};

impl Call {
    pub(super) fn utility(
        &self,
        statement: Statement,
        sql: &str,
        variables: &[Binding],
        values: Vec<Datum>,
    ) -> SqlResult<Rows> {
        session_requests::check(&statement)?;
        if !self.is_volatile() {
            return Err(refused("utility statements are not allowed in a non-volatile function"));
        }
        refresh_in_function(&self.environment())?;
        let environment = self.begin_statement();
        let restricted = |action: &str| {
            let message = format!("cannot {action} within security-definer function");
            Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message))
        };
        match &statement {
            Statement::Transaction(_) if !environment.modes.may_commit() => {
                Err(SqlError::new("2D000", "invalid transaction termination"))
            }
            Statement::Transaction(control) if self.has_subtransaction() => {
                let verb =
                    if matches!(control, Control::Commit { .. }) { "commit" } else { "roll back" };
                Err(SqlError::new(
                    "2D000",
                    format!("cannot {verb} while a subtransaction is active"),
                ))
            }
            Statement::Transaction(_) => {
                environment.session.open_loops.finish_queries()?;
                self.in_session(statement, sql)
            }
            Statement::Set(set)
                if environment.role.is_fixed()
                    && matches!(set.name.as_str(), "role" | "session_authorization") =>
            {
                restricted(&format!("set parameter \"{}\"", set.name))
            }
            // Reject DECLARE in code that runs with its owner's privileges, such as a SECURITY
            // DEFINER function. The cursor's query would run later, with the privileges of the role
            // that fetches from it.
            Statement::Declare(_) if environment.role.is_fixed() => restricted("declare a cursor"),
            Statement::Do(block)
                if block.language.as_deref().is_none_or(|name| name == "plpgsql") =>
            {
                let environment = self.for_nested_call(environment);
                with_stack(&environment, || run_block(&environment, &block.body))
                    .map(|()| Rows::default())
            }
            Statement::CreateTableAs(create) if self.needs_variables(create, variables) => {
                self.create_table_as(create, variables, values)
            }
            _ => self.in_session(statement, sql),
        }
    }

    fn in_session(&self, statement: Statement, sql: &str) -> SqlResult<Rows> {
        let environment = self.environment();
        let role = (environment.role.oid(), Arc::clone(environment.role.name()));
        session_requests::send(
            &environment,
            Operation::Run { statement: Arc::new(statement), text: sql.into(), role },
        )
    }

    /// The prepared statement that EXECUTE names, and the values of its arguments.
    pub(super) fn bind_prepared(
        &self,
        execute: ast::Execute,
    ) -> SqlResult<(Arc<Prepared>, Vec<Datum>)> {
        let environment = self.environment();
        let role = (environment.role.oid(), Arc::clone(environment.role.name()));
        let (bound, answer) = std::sync::mpsc::sync_channel(1);
        session_requests::send(
            &environment,
            Operation::Bind { execute: Box::new(execute), role, bound },
        )?;
        let bound = answer.try_recv().ok();
        bound
            .filter(|(prepared, _)| prepared.statement.as_deref().is_some_and(is_planned))
            .ok_or_else(|| {
                refused("a prepared utility statement cannot be executed from a function")
            })
    }

    fn needs_variables(&self, create: &CreateTableAs, variables: &[Binding]) -> bool {
        !create.materialized_view
            && matches!(*create.source, Statement::Query(_))
            && !variables.is_empty()
            && self.plan_parsed(&create.source, &[]).is_err()
    }

    /// Runs CREATE TABLE AS with a query that refers to PL/pgSQL variables. DDL cannot have
    /// parameters, so the table is created empty and then filled by an INSERT.
    fn create_table_as(
        &self,
        create: &CreateTableAs,
        variables: &[Binding],
        values: Vec<Datum>,
    ) -> SqlResult<Rows> {
        let (before, name) = (self.environment(), create.name.name());
        let plan = self.plan_parsed(&create.source, variables)?;
        let format_type = functions::tables::functions_named("format_type")[0];
        let mut columns = Vec::new();
        for column in plan.root.columns.iter() {
            let arguments = [Datum::Oid(column.ty.oid), Datum::Int4(column.ty.modifier)];
            let ty = functions::invoke(format_type, &arguments, &[], oid::TEXT, &*before)?;
            columns.push(format!(
                "NULL::{} AS {}",
                self.text(&ty, oid::TEXT)?,
                quote_identifier(&column.name)
            ));
        }
        let source =
            Box::new(parse(&format!("SELECT {}", columns.join(", ")))?.swap_remove(0).statement);
        let empty = CreateTableAs { source, with_data: false, ..create.clone() };
        self.in_session(Statement::CreateTableAs(Box::new(empty)), "")?;
        let after = self.environment();
        let created = after
            .catalog
            .relations()
            .find(|table| table.name == name && before.catalog.relation(table.oid).is_none());
        let Some(table) = created.filter(|_| create.with_data) else { return Ok(Rows::default()) };
        if self
            .plan_parsed(&create.source, variables)?
            .relations
            .iter()
            .any(|used| used.relation.oid == table.oid)
        {
            return Err(refused(
                "CREATE TABLE AS with variables cannot hide a table that it reads",
            )
            .hint("Qualify that table with its schema."));
        }
        let target = catalog::qualified(&after.schema_name(table.schema).unwrap_or_default(), name);
        let query = syntax::deparse(&create.source).unwrap_or_default();
        self.query(&format!("INSERT INTO {target} {query}"), variables, values, RowLimit::DISCARD)
    }

    /// The variables that a CALL passes for the procedure's output parameters.
    pub(super) fn output_arguments(
        &self,
        sql: &str,
        variables: &[Binding],
    ) -> SqlResult<Vec<Vec<String>>> {
        let statement = parse(sql)?.swap_remove(0).statement;
        let Statement::Call(call) = &statement else { return Ok(Vec::new()) };
        let (plan, environment) = (self.plan_parsed(&statement, variables)?, self.environment());
        let procedure = plan
            .routines
            .iter()
            .filter_map(|oid| environment.catalog.routine(*oid))
            .find(|routine| routine.procedure);
        let parameters =
            procedure.into_iter().flat_map(|procedure| &procedure.arguments).enumerate();
        let outputs = parameters.filter(|(_, parameter)| matches!(parameter.mode, 'o' | 'b'));
        let targets = outputs.map(|(position, parameter)| {
            let named =
                call.arguments.iter().find(|given| given.name.as_ref() == Some(&parameter.name));
            let given = named.or(call.arguments.get(position).filter(|given| given.name.is_none()));
            match given.map(|given| &given.value) {
                Some(ast::Expr::ColumnRef(variable)) => Ok(variable.fields.clone()),
                Some(ast::Expr::Parameter { number, .. }) => Ok(vec![format!("${number}")]),
                _ => {
                    let problem =
                        "is an output parameter but corresponding argument is not writable";
                    let message = format!("procedure parameter \"{}\" {problem}", parameter.name);
                    Err(SqlError::new(sqlstate::SYNTAX_ERROR, message))
                }
            }
        });
        targets.collect()
    }
}
