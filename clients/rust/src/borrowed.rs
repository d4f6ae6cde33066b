//! Rolls back a transaction that was left open on a connection from `writer` or `reader`, before
//! the connection is reused.
//!
//! tokio-postgres does not expose the transaction status. A rollback at every reuse would add a
//! round trip to each transaction, so only connections from those two methods are reset.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use deadpool_postgres::StatementCache;

use crate::pool::Connection;

/// The connections that may be in a transaction. Each is identified by its statement cache, which
/// has the connection's lifetime.
#[derive(Default)]
pub(crate) struct BorrowedConnections(Mutex<Vec<Weak<StatementCache>>>);

impl BorrowedConnections {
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
        let was_borrowed = self.caches().iter().any(|cache| cache.ptr_eq(&own));
        if !was_borrowed {
            return Some(connection);
        }
        if connection.batch_execute("ROLLBACK").await.is_err() {
            drop(Connection::take(connection));
            return None;
        }
        // Removed only after the rollback, because this future may be dropped while it waits.
        self.caches().retain(|cache| !cache.ptr_eq(&own));
        Some(connection)
    }
}
