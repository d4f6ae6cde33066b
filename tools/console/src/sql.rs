//! The console's SQL client.
//!
//! It uses `pg-client` instead of a driver, because the editor needs command tags and the
//! transaction status, and must discard oversized rows without buffering them.

mod connection;
mod outcome;
pub mod views;

pub use self::connection::{Connection, Login};
pub use self::outcome::{Outcome, ServerMessage, Table};
