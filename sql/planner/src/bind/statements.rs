//! Dispatches on the kind of statement.

use syntax::ast;
use types::{SqlError, SqlResult, sqlstate};

use super::call_statement::bind_call_statement;
use super::cte::with_ctes;
use super::insert::bind_insert;
use super::merge::bind_merge;
use super::select::bind_query;
use super::update::{bind_delete, bind_update};
use super::views::bind_create_table_as;
use super::{Binder, unsupported};
use crate::logical::Bound;

pub(super) fn bind_statement(
    binder: &mut Binder<'_>,
    statement: &ast::Statement,
) -> SqlResult<Bound> {
    if binder.nesting.depth() == 0 {
        binder.statement.begin(statement);
    }
    match statement {
        ast::Statement::Query(query) => {
            let bound = bind_query(binder, query, false)?;
            Ok(Bound::Query { input: bound.input, outputs: bound.outputs })
        }
        ast::Statement::Insert(insert) => with_ctes(binder, insert.with.as_ref(), |binder| {
            Ok(Bound::Insert(Box::new(bind_insert(binder, insert)?)))
        }),
        ast::Statement::Update(update) => with_ctes(binder, update.with.as_ref(), |binder| {
            Ok(Bound::Update(Box::new(bind_update(binder, update)?)))
        }),
        ast::Statement::Delete(delete) => with_ctes(binder, delete.with.as_ref(), |binder| {
            Ok(Bound::Delete(Box::new(bind_delete(binder, delete)?)))
        }),
        ast::Statement::Merge(merge) => with_ctes(binder, merge.with.as_ref(), |binder| {
            Ok(Bound::Merge(Box::new(bind_merge(binder, merge)?)))
        }),
        ast::Statement::Explain(explain) => bind_statement(binder, &explain.statement),
        ast::Statement::CreateTableAs(create) => bind_create_table_as(binder, create),
        ast::Statement::Declare(declare) => {
            let bound = bind_query(binder, &declare.query, false)?;
            Ok(Bound::Query { input: bound.input, outputs: bound.outputs })
        }
        ast::Statement::Copy(copy) => match &copy.source {
            ast::CopySource::Statement(inner) => bind_statement(binder, inner),
            ast::CopySource::Table { .. } => {
                Err(unsupported("COPY of a table is not planned as a query", copy.location))
            }
        },
        ast::Statement::Call(call) => bind_call_statement(binder, call),
        _ => Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, "this statement has no plan")),
    }
}
