//! The state of the extended query protocol between two messages.

use std::sync::{Arc, Weak};

use types::SqlResult;

use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::Prepared;

/// The state carried between the messages of the extended query protocol.
#[derive(Default)]
pub struct ExtendedQueryState {
    environment: Option<Arc<StatementEnvironment>>,
    /// The statement of the last Parse, until something may have changed the catalog.
    just_parsed: Weak<Prepared>,
    error_text: Option<Arc<str>>,
}

impl ExtendedQueryState {
    /// Stores `environment`, so that the next protocol message of the same statement can reuse it.
    /// Pass `None` when the statement is over.
    pub fn keep_environment(&mut self, environment: Option<Arc<StatementEnvironment>>) {
        if environment.is_none() {
            self.just_parsed = Weak::new();
        }
        self.environment = environment;
    }

    pub fn note_parsed(&mut self, prepared: &Arc<Prepared>) {
        self.just_parsed = Arc::downgrade(prepared);
    }

    pub fn has_just_parsed(&self, prepared: &Arc<Prepared>) -> bool {
        self.just_parsed.as_ptr() == Arc::as_ptr(prepared)
    }

    pub fn take_environment(&mut self) -> Option<Arc<StatementEnvironment>> {
        self.environment.take()
    }

    pub fn statement_time(&self) -> Option<i64> {
        self.environment.as_ref().map(|environment| environment.times.statement())
    }

    /// Returns `result` unchanged. If it is an error, remembers the SQL `text` that the error's
    /// position refers to.
    pub fn locate_error<T>(&mut self, result: SqlResult<T>, text: &Arc<str>) -> SqlResult<T> {
        if result.is_err() {
            self.error_text = Some(Arc::clone(text));
        }
        result
    }

    pub fn take_error_text(&mut self) -> Option<Arc<str>> {
        self.error_text.take()
    }
}
