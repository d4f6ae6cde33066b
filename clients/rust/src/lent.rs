//! Rolls back what the borrower of a plain connection has left open, before anybody else uses that connection.
//!
//! tokio-postgres does not tell whether a connection is in a transaction. Asking at every reuse would add a round trip to
//! each transaction, so only connections that were lent plainly are reset.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use deadpool_postgres::StatementCache;

use crate::pool::Connection;

/// The connections that may be in a transaction. Each is known by its statement cache, which lives as long as it does.
#[derive(Default)]
pub(crate) struct Lent(Mutex<Vec<Weak<StatementCache>>>);

impl Lent {
    fn caches(&self) -> MutexGuard<'_, Vec<Weak<StatementCache>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record(&self, connection: Connection) -> Connection {
        let mut caches = self.caches();
        caches.retain(|cache| cache.strong_count() > 0);
        caches.push(Arc::downgrade(&connection.statement_cache));
        connection
    }

    /// Returns `None` if the rollback fails; the connection is then closed.
    pub(crate) async fn reset(&self, connection: Connection) -> Option<Connection> {
        let own = Arc::downgrade(&connection.statement_cache);
        let was_lent = self.caches().iter().any(|cache| cache.ptr_eq(&own));
        if !was_lent {
            return Some(connection);
        }
        if connection.batch_execute("ROLLBACK").await.is_err() {
            drop(Connection::take(connection));
            return None;
        }
        // Only now, because this future may be dropped while it waits.
        self.caches().retain(|cache| !cache.ptr_eq(&own));
        Some(connection)
    }
}
