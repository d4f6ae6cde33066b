//! The task that does the I/O of a tokio-postgres client, and receives its notifications.

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::task::AbortHandle;
use tokio_postgres::error::DbError;
use tokio_postgres::{AsyncMessage, Connection, Notification};

/// The connection is closed if more notifications than this are waiting to be read.
const MAX_NOTIFICATIONS: usize = 100_000;

/// A handle of the task. The task runs until the client is dropped and all responses have come.
pub struct Driver {
    task: AbortHandle,
    pub notifications: mpsc::Receiver<Notification>,
}

impl Driver {
    /// `notice` receives the server's notices.
    pub fn spawn<S, T>(
        mut connection: Connection<S, T>,
        notice: impl Fn(DbError) + Send + 'static,
    ) -> Driver
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (sender, notifications) = mpsc::channel(MAX_NOTIFICATIONS);
        let task = tokio::spawn(async move {
            // A connection error also fails the statement in flight, so it is not reported here.
            while let Some(Ok(message)) =
                std::future::poll_fn(|cx| connection.poll_message(cx)).await
            {
                if let AsyncMessage::Notice(message) = message {
                    notice(message);
                } else if let AsyncMessage::Notification(message) = message
                    && let Err(TrySendError::Full(_)) = sender.try_send(message)
                {
                    return;
                }
            }
        });
        Driver { task: task.abort_handle(), notifications }
    }

    /// Closes the socket without waiting for responses, as when the client's process is killed.
    pub fn abort(&self) {
        self.task.abort();
    }
}
