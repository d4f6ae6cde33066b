//! Rolls back a transaction that the application left open on a connection from `Pool::writer` or
//! `Pool::reader`, before the connection is reused.
//!
//! tokio-postgres does not expose the transaction status. A rollback at every reuse would add a
//! round trip to each transaction, so only connections from those two methods are reset.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use deadpool_postgres::StatementCache;

use crate::pool::Connection;

/// The pooled connections that were handed to the application and may have an open transaction.
/// Each is identified by a weak reference to its statement cache, which lives exactly as long as
/// the connection.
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

    /// Runs ROLLBACK on the connection if it was handed out by `Pool::writer` or `Pool::reader`. If
    /// the rollback fails, closes the connection and returns `None`.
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
        // Mark the connection as reset only after the rollback has finished. If this future is
        // dropped during the rollback, the connection must still be reset before its next use.
        self.caches().retain(|cache| !cache.ptr_eq(&own));
        Some(connection)
    }
}
