//! Handles the parameters (`$1`, `$2` and so on) of a query that is nested in EXPLAIN, DECLARE or
//! CREATE TABLE AS.

use std::sync::Arc;

use syntax::ast::{self, Statement};
use types::{Datum, Oid, SqlError, SqlResult, oid, sqlstate};

use crate::errors::{guarded, unsupported};
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::{Prepared, is_planned};
use crate::session::Session;
use crate::session::snapshot::statement_environment;
use crate::statements::ddl::run_ddl;
use crate::statements::prepare::bind_execute;
use crate::statements::{UtilityResult, parse_one};

/// The values of `$1`, `$2` and so on, with their types.
#[derive(Default)]
pub struct Arguments {
    pub types: Vec<Oid>,
    /// The types that the client has declared.
    pub given_types: Vec<Oid>,
    pub values: Vec<Datum>,
}

impl Arguments {
    pub fn new(prepared: &Prepared, values: Vec<Datum>) -> Arguments {
        Arguments {
            types: prepared.parameters.iter().map(|ty| ty.oid).collect(),
            given_types: prepared.given_types.clone(),
            values,
        }
    }

    /// Wraps `statement` as a prepared statement with these parameter types.
    pub(super) fn prepare(&self, text: &Arc<str>, statement: Statement, now: i64) -> Prepared {
        let prepared = Prepared::new(
            Arc::clone(text),
            Some(Arc::new(statement)),
            self.types.clone(),
            true,
            now,
        );
        if self.types.is_empty() { prepared.without_parameters() } else { prepared }
    }

    /// The query with typed literals in place of its parameters.
    fn inline(
        &self,
        query: &Statement,
        environment: &StatementEnvironment,
    ) -> SqlResult<Statement> {
        let literal = |(ty, value): (&Oid, &Datum)| {
            let text = match value {
                Datum::Null => "NULL".to_owned(),
                value => syntax::quote_literal(&functions::input_output::output(
                    environment,
                    *ty,
                    value,
                )?),
            };
            // Use the internal names of these two types, because `character` and `bit` without a
            // length mean a length of one.
            let name = match *ty {
                oid::BPCHAR => "pg_catalog.bpchar".to_owned(),
                oid::BIT => "pg_catalog.bit".to_owned(),
                ty => functions::type_catalog::name_of(environment, ty),
            };
            Ok(format!("{text}::{name}"))
        };
        let literals: Vec<String> =
            self.types.iter().zip(&self.values).map(literal).collect::<SqlResult<_>>()?;
        let text =
            syntax::deparse(query).ok_or_else(|| unsupported("this query in CREATE TABLE AS"))?;
        parse_one(&syntax::normalize::substitute(&text, &literals))
    }
}

/// The query or DML statement inside EXPLAIN, DECLARE or CREATE TABLE AS.
pub(super) fn inner_query(statement: &Statement) -> Option<Statement> {
    match statement {
        Statement::Explain(explain) => inner_query(&explain.statement),
        Statement::Declare(declare) => Some(Statement::Query(Box::new(declare.query.clone()))),
        Statement::CreateTableAs(create) => inner_query(&create.source),
        other => is_planned(other).then(|| other.clone()),
    }
}

/// CREATE TABLE AS with bound parameters or with EXECUTE.
pub(super) async fn create_table_with_arguments(
    session: &mut Session,
    create: &ast::CreateTableAs,
    arguments: Arguments,
) -> SqlResult<UtilityResult> {
    if create.materialized_view {
        return Err(unsupported("a materialized view with bound parameters"));
    }
    let (query, arguments) = match &*create.source {
        Statement::Execute(execute) => {
            let (prepared, values) = bind_execute(session, execute).await?;
            (prepared.statement.as_deref().cloned(), Arguments::new(&prepared, values))
        }
        query => (Some(query.clone()), arguments),
    };
    let Some(query @ Statement::Query(_)) = query else {
        return Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            "prepared statement is not a SELECT",
        ));
    };
    let environment = statement_environment(session).await?;
    let source = Box::new(guarded(|| arguments.inline(&query, &environment))?);
    Box::pin(run_ddl(
        session,
        &Statement::CreateTableAs(Box::new(ast::CreateTableAs { source, ..create.clone() })),
    ))
    .await
}
