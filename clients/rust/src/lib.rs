//! A failover-aware connection pool for Quorate, built on tokio-postgres and deadpool-postgres.
//!
//! A [`Pool`] discovers the nodes of a global database from any of them, sends writes to the
//! nearest nodes of the primary and reads to the nearest readers, and closes its connections to a
//! node that stops answering. [`Pool::transaction`] applies a transaction exactly once, through
//! conflicts, lost connections and switchovers. With [`Config::split_reads`], [`Pool::query`]
//! chooses between writers and readers by parsing the SQL.
//!
//! ```no_run
//! # async fn example() -> Result<(), quorate_client::Error> {
//! let url = "postgresql://app:secret@db1,db2/shop?sslmode=verify-full&sslrootcert=ca.crt";
//! let pool = quorate_client::Pool::connect(url.parse()?).await?;
//! pool.transaction(|tx| async move {
//!     tx.execute("UPDATE account SET balance = balance - 10 WHERE id = 1", &[]).await?;
//!     tx.execute("UPDATE account SET balance = balance + 10 WHERE id = 2", &[]).await?;
//!     Ok(())
//! })
//! .await?;
//! # Ok(())
//! # }
//! ```

#![warn(missing_docs)]

mod borrowed;
mod config;
mod connector;
mod error;
mod monitor;
mod password;
mod pool;
mod probe;
mod read_only;
mod routing;
mod statement;
mod tls;
mod transaction;

pub use config::Config;
pub use error::Error;
pub use password::PasswordCallback;
pub use pool::{Connection, Pool};
pub use transaction::Transaction;
pub use {rustls, tokio_postgres};
