//! A session on one of the compared servers, with fixed settings and a schema of its own.

use super::compare::Outcome;
use super::wire::{Address, Answer, Connection};

/// One connection, which is reopened after it is lost.
pub struct Side {
    address: Address,
    schema: String,
    connection: Option<Connection>,
}

impl Side {
    pub fn open(address: &Address, schema: &str) -> Result<Side, String> {
        let mut side =
            Side { address: address.clone(), schema: schema.to_owned(), connection: None };
        side.connect(true)?;
        Ok(side)
    }

    fn connect(&mut self, is_new: bool) -> Result<(), String> {
        let place = format!("{}:{}", self.address.host, self.address.port);
        let failed = |error: std::io::Error| format!("{place}: {error}");
        let mut connection = Connection::open(&self.address).map_err(failed)?;
        let schema = &self.schema;
        let mut preparation = vec![
            "set timezone = 'UTC'".to_owned(),
            "set datestyle = 'ISO, MDY'".to_owned(),
            "set intervalstyle = 'postgres'".to_owned(),
            // Turn off Memoize. PostgreSQL 16 omits the parameters of some lateral subqueries from
            // the Memoize cache key, so the query loses rows.
            "set enable_memoize = off".to_owned(),
            "set statement_timeout = '30s'".to_owned(),
            format!("set search_path = {schema}"),
        ];
        if is_new {
            preparation.insert(0, format!("drop schema if exists {schema} cascade"));
            preparation.insert(1, format!("create schema {schema}"));
        }
        for sql in preparation {
            if let Some(error) = connection.simple(&sql, None).map_err(failed)?.error {
                return Err(format!("{place}: {sql}: {error}"));
            }
        }
        self.connection = Some(connection);
        Ok(())
    }

    pub fn run(
        &mut self,
        action: impl FnOnce(&mut Connection) -> std::io::Result<Answer>,
    ) -> Outcome {
        if self.connection.is_none() {
            self.connect(false)?;
        }
        let connection = self.connection.as_mut().expect("it was just opened");
        let outcome = action(connection);
        let is_lost = match &outcome {
            Ok(answer) => answer.error.as_ref().is_some_and(|error| error.severity == "FATAL"),
            Err(_) => true,
        };
        if is_lost {
            self.connection = None;
        }
        outcome.map_err(|error| error.to_string())
    }

    pub fn clean(&mut self) {
        if let Some(connection) = &mut self.connection {
            // Errors are ignored, because leftover objects do no harm. The next test run drops the
            // schema before it creates it again.
            let _ = connection.simple("rollback", None);
            // Drop temporary tables now. Otherwise they would outlive the connection for a moment.
            let _ = connection.simple("discard all", None);
            let _ = connection.simple(&format!("drop schema {} cascade", self.schema), None);
        }
    }
}
