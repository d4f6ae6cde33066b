//! Runs single statements, on a reader if [`Config::split_reads`](crate::Config::split_reads)
//! allows it.

use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Row, SimpleQueryMessage};

use crate::error::Error;
use crate::pool::Pool;
use crate::read_only::is_read_only;
use crate::transaction::Transaction;

impl Pool {
    /// Runs one statement in a [transaction](Pool::transaction) of its own and returns its rows.
    /// The SQL must not begin or end a transaction.
    ///
    /// With [`Config::split_reads`](crate::Config::split_reads), a statement that is certainly
    /// read-only runs on a [reader](Pool::read) instead.
    pub async fn query(
        &self,
        sql: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Error> {
        self.route(sql, |tx| async move { Ok(tx.query(sql, parameters).await?) }).await
    }

    /// Like [`Pool::query`], but returns the number of rows that the statement affected.
    pub async fn execute(
        &self,
        sql: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<u64, Error> {
        self.route(sql, |tx| async move { Ok(tx.execute(sql, parameters).await?) }).await
    }

    /// Like [`Pool::query`], for any number of statements without parameters. They share one
    /// transaction, which runs on a reader only if all of them are read-only.
    pub async fn simple_query(&self, sql: &str) -> Result<Vec<SimpleQueryMessage>, Error> {
        self.route(sql, |tx| async move { Ok(tx.simple_query(sql).await?) }).await
    }

    async fn route<T, F>(&self, sql: &str, body: impl Fn(Transaction) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        if self.config().split_reads && is_read_only(sql) {
            match self.read(&body).await {
                // The statement looked read-only but tried to write, through a view, a policy or an
                // overloaded function. The read-only transaction applied nothing, so run the
                // statement again on the writer.
                Err(error) if error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION) => {}
                result => return result,
            }
        }
        self.transaction(body).await
    }
}
