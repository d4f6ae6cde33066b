//! Runs utility statements, such as DDL and SET, inside functions. Most of them are passed on to
//! the session.

use std::sync::Arc;

use catalog::quote_identifier;
use functions::collations::{name_of, stored_name};
use planner::CatalogView;
use planner::bind::Variable;
use planner::bind::stored::qualify_relations;
use planner::syntax_walk::{self, Place};
use procedures::{Binding, Host, RowLimit, Rows};
use syntax::ast::{self, CreateTableAs, Statement, Transaction as Control};
use types::{Collation, Datum, SqlError, SqlResult, SqlType, oid, sqlstate};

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
            Statement::Transaction(
                Control::Set(_) | Control::SetSnapshot(_) | Control::SetSessionCharacteristics(_),
            ) => self.in_session(statement, sql),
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
            Statement::CreateTableAs(create) if self.reads_function_state(create, variables) => {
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
        let statement = bound.as_ref().and_then(|(prepared, _)| prepared.statement.as_deref());
        statement.map_or(Ok(()), session_requests::refuse_as_of)?;
        bound
            .filter(|(prepared, _)| prepared.statement.as_deref().is_some_and(is_planned))
            .ok_or_else(|| {
                refused("a prepared utility statement cannot be executed from a function")
            })
    }

    /// Whether the query may refer to a variable or a transition table. The session knows neither.
    fn reads_function_state(&self, create: &CreateTableAs, variables: &[Binding]) -> bool {
        if create.materialized_view || !matches!(*create.source, Statement::Query(_)) {
            return false;
        }
        let environment = self.environment();
        let is_variable = |name: &String| {
            variables.iter().any(|one| one.name == *name || one.qualifiers.contains(name))
        };
        let is_transition_table = |name: &ast::ObjectName| {
            let mut tables = environment.calls.transitions().iter();
            name.schema().is_none() && tables.any(|table| table.relation.name == name.name())
        };
        let mut found = false;
        syntax_walk::statement(&mut (*create.source).clone(), &mut |place| {
            if let Place::Expr(ast::Expr::ColumnRef(reference)) = &place {
                found |= reference.fields.first().is_some_and(is_variable);
            } else if let Place::From(ast::FromItem::Table(table)) = &place {
                found |= is_transition_table(&table.relation.name);
            } else {
                found |= matches!(place, Place::Expr(ast::Expr::Parameter { .. }));
            }
        });
        found
    }

    /// Runs CREATE TABLE AS with a query that refers to variables or transition tables. DDL can
    /// read neither, so the table is created empty and then filled by an INSERT.
    fn create_table_as(
        &self,
        create: &CreateTableAs,
        variables: &[Binding],
        values: Vec<Datum>,
    ) -> SqlResult<Rows> {
        let (before, name) = (self.environment(), create.name.name());
        let plan = self.plan_parsed(&create.source, variables)?;
        let columns = plan.root.columns.iter().map(|column| {
            Ok(format!("{} AS {}", self.typed_null(column.ty)?, quote_identifier(&column.name)))
        });
        let columns = columns.collect::<SqlResult<Vec<_>>>()?.join(", ");
        let mut query = syntax::deparse(&create.source).unwrap_or_default();
        // The new table may hide a relation that the query reads.
        if before.relation(None, name)?.is_some() {
            let variables: Vec<Variable> = variables.iter().map(planner_variable).collect();
            query = qualify_relations(&*before, &query, &variables)?;
        }
        let source = Box::new(parse(&format!("SELECT {columns}"))?.swap_remove(0).statement);
        let empty = CreateTableAs { source, with_data: false, ..create.clone() };
        self.in_session(Statement::CreateTableAs(Box::new(empty)), "")?;
        let after = self.environment();
        let created = after
            .catalog
            .relations()
            .find(|table| table.name == name && before.catalog.relation(table.oid).is_none());
        let (Some(table), Statement::Query(mut query)) =
            (created.filter(|_| create.with_data), parse(&query)?.swap_remove(0).statement)
        else {
            return Ok(Rows::default());
        };
        let parts = vec![after.schema_name(table.schema).unwrap_or_default(), name.to_owned()];
        let insert = ast::Insert {
            // A WITH clause that modifies data must be at the top level of the statement.
            with: query.with.take(),
            table: ast::ObjectName { parts, location: 0 },
            alias: None,
            columns: Vec::new(),
            overriding: ast::Overriding::None,
            source: ast::InsertSource::Query(query),
            on_conflict: None,
            returning: None,
            location: 0,
        };
        self.query(&insert.to_string(), variables, values, RowLimit::DISCARD)
    }

    /// The SQL for a NULL with the type, modifier and collation of `ty`.
    fn typed_null(&self, ty: SqlType) -> SqlResult<String> {
        let environment = self.environment();
        let format_type = functions::tables::functions_named("format_type")[0];
        let arguments = [Datum::Oid(ty.oid), Datum::Int4(ty.modifier)];
        let name = functions::invoke(format_type, &arguments, &[], oid::TEXT, &*environment)?;
        let null = format!("NULL::{}", self.text(&name, oid::TEXT)?);
        let Some(collation) = ty.collation.applied().filter(|own| stored_name(*own).is_some())
        else {
            return Ok(null);
        };
        let (schema, name) = match environment.catalog.collation(collation) {
            Some(found) => (found.schema, found.name.as_str()),
            None => (catalog::PG_CATALOG, name_of(collation)),
        };
        let schema = environment.schema_name(schema).unwrap_or_default();
        Ok(format!("{null} COLLATE {}", catalog::qualified(&schema, name)))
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

pub(super) fn planner_variable(variable: &Binding) -> Variable {
    Variable {
        qualifiers: variable.qualifiers.clone(),
        bare: variable.bare,
        name: variable.name.clone(),
        parameter: variable.parameter,
        positional: variable.positional,
        ty: variable.ty.collated(match variable.ty.collation {
            // A field of a record may come from an expression that has no single collation.
            Collation::Conflict => Collation::Default,
            other => other.of_column(),
        }),
        conflicts: false,
    }
}
