//! PREPARE, EXECUTE and DEALLOCATE, and the analysis that they share with the Parse message.

use std::sync::Arc;

use syntax::ast;
use types::{Datum, SqlError, SqlResult, oid, sqlstate};

use crate::admission::memory::Kept;
use crate::errors::guarded;
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::{self, Prepared};
use crate::session::Session;
use crate::session::overload::admit;
use crate::session::prepared::PreparedStatements;
use crate::session::snapshot::statement_environment;
use crate::session::stale_reads::choose_age;
use crate::statements::{UtilityResult, arguments, tag, utility_columns};
use crate::wire;

/// The most prepared statements that one session may hold.
const MAXIMUM_PREPARED: usize = 10_000;

/// Records a statement's result columns, and the settings under which its literals were read.
pub fn describe(
    prepared: &mut Prepared,
    plan: &planner::plan::Statement,
    environment: &StatementEnvironment,
) {
    prepared.keep_literals(plan, environment);
    if plan.kind == planner::plan::StatementKind::Select || !plan.root.columns.is_empty() {
        prepared.columns = Some(wire::client_columns(&plan.root.columns, &environment.catalog));
    }
}

/// Finds the parameter types and result columns of a statement that is kept for later use.
pub async fn analyze(session: &mut Session, prepared: &mut Prepared) -> SqlResult<()> {
    if session.prepared.len() >= MAXIMUM_PREPARED {
        return Err(SqlError::new(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            format!("a session may hold at most {MAXIMUM_PREPARED} prepared statements"),
        ));
    }
    let Some(statement) = prepared.statement.clone() else { return Ok(()) };
    admit(session, &statement).await?;
    choose_age(session, &statement).await?;
    if prepared::is_planned(&statement) {
        let environment = statement_environment(session).await?;
        let plan = guarded(|| prepared.plan(&environment))?;
        prepared.parameters = plan.parameters.clone();
        prepared.described = Some(prepared::type_oids(&plan.parameters));
        describe(prepared, &plan, &environment);
    } else {
        if prepared.text.contains('$')
            && let Some(query) = arguments::inner_query(&statement)
        {
            let environment = Box::pin(statement_environment(session)).await?;
            let plan =
                guarded(|| prepared::plan(&query, &prepared.given_types, false, &environment))?;
            prepared.parameters = plan.parameters;
        }
        prepared.columns = utility_columns(&session.prepared, &session.portals, &statement)?;
    }
    Ok(())
}

pub(super) async fn prepare_statement(
    session: &mut Session,
    prepare: &ast::Prepare,
    text: &Arc<str>,
) -> SqlResult<UtilityResult> {
    if session.prepared.contains_key(&prepare.name) {
        return Err(SqlError::new(
            sqlstate::DUPLICATE_PREPARED_STATEMENT,
            format!("prepared statement \"{}\" already exists", prepare.name),
        ));
    }
    let environment = statement_environment(session).await?;
    let given = prepare
        .types
        .iter()
        .map(|name| {
            planner::resolve_type(name, &*environment)
                .map(|ty| if ty.oid == oid::UNKNOWN { 0 } else { ty.oid })
        })
        .collect::<SqlResult<Vec<_>>>()?;
    let own = (text, session.simple_query.range_in(text));
    let mut prepared = Prepared::from_prepare(&session.services, own, &prepare.statement, given)?;
    analyze(session, &mut prepared).await?;
    // A function passes the text of this statement alone.
    if !session.functions.is_active() {
        prepared.position = session.simple_query.position();
        prepared.range = session.simple_query.range_in(text);
    }
    prepared.keep(&session.cell.resources.memory, Kept::Lasting)?;
    session.prepared.insert(prepare.name.clone(), Arc::new(prepared));
    tag("PREPARE")
}

/// The statement that EXECUTE names, and the values of its arguments.
pub(super) async fn bind_execute(
    session: &mut Session,
    execute: &ast::Execute,
) -> SqlResult<(Arc<Prepared>, Vec<Datum>)> {
    let prepared = session.prepared.for_execution(&execute.name)?;
    if execute.arguments.len() != prepared.parameters.len() {
        return Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            format!("wrong number of parameters for prepared statement \"{}\"", execute.name),
        )
        .detail(format!(
            "Expected {} parameters but got {}.",
            prepared.parameters.len(),
            execute.arguments.len()
        )));
    }
    if let Some(statement) = prepared.statement.as_deref()
        && statement.as_of().is_some()
        && !session.functions.is_active()
    {
        choose_age(session, statement).await?;
    }
    let environment = statement_environment(session).await?;
    let types = prepared.parameters.clone();
    let arguments = execute.arguments.clone();
    let parameters = guarded(move || {
        arguments
            .iter()
            .zip(&types)
            .zip(1..)
            .map(|((argument, ty), number)| {
                crate::execution::expressions::argument(argument, number, *ty, &environment)
            })
            .collect::<SqlResult<Vec<_>>>()
    })?;
    Ok((prepared, parameters))
}

/// As in PostgreSQL, a statement that writes sees the rows that its arguments have written. A query does not.
pub(super) async fn execute_prepared(
    session: &mut Session,
    execute: &ast::Execute,
) -> SqlResult<UtilityResult> {
    let (prepared, parameters) = bind_execute(session, execute).await?;
    if !parameters.is_empty() && !prepared.statement.as_deref().is_none_or(is_plain_query) {
        statement_environment(session).await?.transaction.begin_after_nested_statements();
    }
    Ok(UtilityResult::Planned { prepared, parameters })
}

fn is_plain_query(statement: &ast::Statement) -> bool {
    let ast::Statement::Query(query) = statement else { return false };
    let mut tables = query.with.iter().flat_map(|with| &with.tables);
    tables.all(|table| matches!(*table.statement, ast::Statement::Query(_)))
}

pub(super) fn deallocate(
    prepared: &mut PreparedStatements,
    name: Option<&str>,
) -> SqlResult<UtilityResult> {
    match name {
        None => {
            prepared.clear();
            tag("DEALLOCATE ALL")
        }
        Some(name) => {
            prepared.require(name)?;
            prepared.remove(name);
            tag("DEALLOCATE")
        }
    }
}
