//! The interface of output plugins, and the parsing of their options.

use std::sync::Arc;

use change_feed::record::Plugin;
use pgoutput::Lsn;
use protocol::Timestamp;
use types::{SqlError, SqlResult, sqlstate};

use super::changes::Change;
use super::messages::LogicalMessage;
use super::pgoutput::PgOutput;
use super::tables::{Selection, Table};
use super::test_decoding::TestDecoding;
use crate::execution::environment::StatementEnvironment;

/// A plugin's options: names, each with an optional value.
pub type Options = Vec<(String, Option<String>)>;

/// One message of a plugin.
pub struct Record {
    pub lsn: Lsn,
    pub xid: u32,
    /// The message describes a table or type. In a stream it has no LSN, as in PostgreSQL.
    pub is_definition: bool,
    pub data: Vec<u8>,
}

/// A transaction whose changes are being sent.
#[derive(Clone, Copy)]
pub(super) struct Header {
    /// The feed time, which gives the LSNs.
    pub time: Timestamp,
    pub committed_at: Timestamp,
    pub xid: u32,
}

/// The messages for one change.
pub(super) struct Encoded {
    pub definitions: Vec<Vec<u8>>,
    pub change: Vec<u8>,
}

pub(super) trait Output: Send {
    fn selection(&self) -> Selection;

    /// Whether to leave out the transactions that a subscription applied.
    fn is_local_only(&self) -> bool;

    /// Whether the consumer wants the messages of `pg_logical_emit_message`.
    fn sends_messages(&self) -> bool;

    fn message(
        &self,
        message: &LogicalMessage,
        lsn: Lsn,
        environment: &StatementEnvironment,
    ) -> Vec<u8>;

    fn begin(&self, header: Header) -> Vec<u8>;

    /// `environment` has the catalog of the change's table.
    fn change(&mut self, change: &Change, environment: &StatementEnvironment)
    -> SqlResult<Encoded>;

    fn commit(&self, header: Header, environment: &StatementEnvironment) -> SqlResult<Vec<u8>>;
}

pub(super) fn open(plugin: Plugin, options: &Options) -> SqlResult<Box<dyn Output>> {
    Ok(match plugin {
        Plugin::PgOutput => Box::new(PgOutput::new(options)?),
        Plugin::TestDecoding => Box::new(TestDecoding::new(options)?),
    })
}

/// The table of a change, or the first one of a truncation.
pub(super) fn table_of(change: &Change) -> Option<&Arc<Table>> {
    match change {
        Change::Truncate(tables) => tables.first(),
        Change::Delete { table, .. }
        | Change::Update { table, .. }
        | Change::Insert { table, .. } => Some(table),
    }
}

pub(super) fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message.into())
}

/// The value of a Boolean option. An option without a value is true.
pub fn boolean(name: &str, value: Option<&str>) -> SqlResult<bool> {
    match value.unwrap_or("on").to_ascii_lowercase().as_str() {
        "on" | "true" | "t" | "yes" | "1" => Ok(true),
        "off" | "false" | "f" | "no" | "0" => Ok(false),
        _ => Err(invalid(format!("{name} requires a Boolean value"))),
    }
}

/// Fails if an option is given twice.
pub fn check_distinct(options: &Options) -> SqlResult<()> {
    let mut seen = std::collections::HashSet::new();
    match limits::Checked::checked(options.iter()).all(|(name, _)| seen.insert(name)) {
        true => Ok(()),
        false => Err(SqlError::new(sqlstate::SYNTAX_ERROR, "conflicting or redundant options")),
    }
}
