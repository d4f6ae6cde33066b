//! The console's SQL client.
//!
//! It uses the protocol codec and not a driver, because the editor needs command tags and the transaction status, and must
//! discard oversized rows without buffering them.

mod connection;
mod outcome;
pub mod views;

pub use self::connection::{CancelKey, Connection, ConnectionError, Login};
pub use self::outcome::{Outcome, ServerMessage, Table, TransactionStatus};
