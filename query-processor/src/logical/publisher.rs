//! A replication connection to a subscription's publisher, and the commands that are sent on it.
//!
//! A lost connection is error 08006. After any error the connection must be dropped, except that
//! an error of [`Publisher::query`] with another code leaves it usable.

use std::collections::BTreeSet;

use catalog::subscriptions::Subscription;
use catalog::{Catalog, quote_literal};
use pg_client::conninfo::{Conninfo, Host, InvalidConninfo};
use pg_client::{Connection, Diagnostic, Message, dial, frontend};
use pgoutput::Lsn;
use syntax::quote_always;
use types::{Severity, SqlError, SqlResult, sqlstate};

/// PostgreSQL's limit for one message.
const MAXIMUM_MESSAGE_BYTES: usize = 1 << 30;
/// The oldest PostgreSQL that can be a publisher.
const OLDEST_VERSION: u32 = 12;
const PASSWORD_REQUIRED: &str = "2F003";
const COPY_BOTH_RESPONSE: u8 = b'W';

/// Makes the publisher print values exactly, and fail instead of hiding rows from the copy.
const PARAMETERS: &[(&str, &str)] = &[
    ("replication", "database"),
    ("DateStyle", "ISO"),
    ("IntervalStyle", "postgres"),
    ("extra_float_digits", "3"),
    ("lc_monetary", "C"),
    ("search_path", ""),
    ("row_security", "off"),
    ("statement_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
];

/// Makes the publisher release the slot of a silent node soon after another node has taken over.
/// The connection string's own `options` override this.
const DEFAULT_OPTIONS: &str = "-c wal_sender_timeout=15s";

type TextRow = Vec<Option<String>>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableName {
    pub schema: String,
    pub name: String,
}

pub struct Publisher {
    connection: Connection<Box<dyn dial::Stream>>,
    host: Host,
    /// PostgreSQL's major version.
    version: u32,
    /// Set if the connection has fallen back to plaintext.
    pub warning: Option<SqlError>,
}

/// Where and how a subscription connects.
pub struct Address {
    info: Conninfo,
    needs_password: bool,
}

fn invalid_connection(error: InvalidConninfo) -> SqlError {
    match error {
        InvalidConninfo::Unsupported(_) => {
            SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, error.to_string())
        }
        InvalidConninfo::TooLong | InvalidConninfo::TooManyHosts => {
            SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, error.to_string())
        }
        _ => {
            let message = format!("invalid connection string syntax: {error}");
            SqlError::new(sqlstate::SYNTAX_ERROR, message)
        }
    }
}

impl Address {
    /// Checks a connection string before it is stored. Its limits do not apply to stored ones.
    pub fn check_new(text: &str) -> SqlResult<()> {
        Conninfo::parse(text).map(drop).map_err(invalid_connection)
    }

    pub fn new(text: &str, subscription: &Subscription, catalog: &Catalog) -> SqlResult<Address> {
        let mut info = Conninfo::parse_stored(text).map_err(invalid_connection)?;
        let needs_password = subscription.needs_password(catalog);
        if needs_password && info.password.is_none() {
            return Err(SqlError::new(PASSWORD_REQUIRED, "password is required")
                .detail("Non-superusers must provide a password in the connection string."));
        }
        info.application_name.get_or_insert_with(|| subscription.name.clone());
        info.options = Some(format!("{DEFAULT_OPTIONS} {}", info.options.unwrap_or_default()));
        Ok(Address { info, needs_password })
    }

    pub async fn connect(&self) -> SqlResult<Publisher> {
        let connected = dial::connect(&self.info, PARAMETERS, MAXIMUM_MESSAGE_BYTES).await;
        let dial::Dialed { connection, host, warning } = connected.map_err(|reason| {
            let message = format!("could not connect to the publisher: {reason}");
            SqlError::new(sqlstate::CONNECTION_FAILURE, message)
        })?;
        let warning = warning.map(|message| {
            let application_name = self.info.application_name.as_deref();
            tracing::warn!(application_name, "a subscription's {message}");
            SqlError::new(sqlstate::WARNING, message)
                .severity(Severity::Warning)
                .hint("Use sslmode=require to refuse such a connection, or sslmode=disable to ask for it.")
        });
        if self.needs_password && !connection.state().used_password() {
            return Err(SqlError::new(PASSWORD_REQUIRED, "password is required").detail(
                "Non-superuser cannot connect if the server does not request a password.",
            ));
        }
        let version = connection.state().parameter("server_version").unwrap_or_default();
        let version = version.split(|letter: char| !letter.is_ascii_digit()).next();
        let version = version.and_then(|digits| digits.parse().ok()).unwrap_or(0);
        let mut publisher = Publisher { connection, host, version, warning };
        publisher.require_version(OLDEST_VERSION, "a subscription")?;
        if version >= 17 {
            publisher.query("SET transaction_timeout = 0").await?;
        }
        Ok(publisher)
    }
}

pub fn lost(reason: impl std::fmt::Display) -> SqlError {
    let message = format!("lost the connection to the publisher: {reason}");
    SqlError::new(sqlstate::CONNECTION_FAILURE, message)
}

pub fn protocol_error(problem: impl std::fmt::Display) -> SqlError {
    let message = format!("invalid message from the publisher: {problem}");
    SqlError::new(sqlstate::PROTOCOL_VIOLATION, message)
}

fn remote_error(remote: Diagnostic) -> SqlError {
    let is_code = remote.code.len() == 5 && remote.code.is_ascii();
    if remote.is_fatal() || !is_code {
        return lost(remote.message);
    }
    let message = format!("error on the publisher: {}", remote.message);
    let mut error = SqlError::with_sqlstate(&remote.code, message);
    (error.fields_mut().detail, error.fields_mut().hint) = (remote.detail, remote.hint);
    error
}

fn text(row: &TextRow, column: usize) -> SqlResult<&str> {
    row.get(column).and_then(Option::as_deref).ok_or_else(|| protocol_error("a value is missing"))
}

fn lsn(rows: &[TextRow], column: usize) -> SqlResult<Lsn> {
    let row = rows.first().ok_or_else(|| protocol_error("a row is missing"))?;
    text(row, column)?.parse().map_err(protocol_error)
}

fn literals(names: &[String]) -> String {
    names.iter().map(|name| quote_literal(name)).collect::<Vec<_>>().join(", ")
}

impl Publisher {
    fn require_version(&self, version: u32, feature: &str) -> SqlResult<()> {
        if self.version >= version {
            return Ok(());
        }
        let message = format!("{feature} needs a publisher of PostgreSQL {version} or later");
        Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message))
    }

    /// The next message that is not a notice or a parameter. Cancel-safe.
    async fn receive(&mut self) -> SqlResult<Message> {
        loop {
            match self.connection.receive().await.map_err(lost)? {
                Message::Notice(_) | Message::ParameterStatus { .. } => {}
                Message::Oversized(_) => return Err(protocol_error("it is larger than 1 GB")),
                message => return Ok(message),
            }
        }
    }

    async fn send_query(&mut self, sql: &str) -> SqlResult<()> {
        self.connection.send(&frontend::query(sql).map_err(lost)?).await.map_err(lost)
    }

    /// Reads to the end of the current command, and returns its rows.
    pub async fn finish_command(&mut self) -> SqlResult<Vec<TextRow>> {
        let mut result = Ok(Vec::new());
        loop {
            match (self.receive().await?, &mut result) {
                (Message::DataRow(row), Ok(rows)) => rows.push(row.to_strings()),
                (Message::Error(error), _) if error.is_fatal() => return Err(remote_error(error)),
                (Message::Error(error), _) => result = Err(remote_error(error)),
                (Message::ReadyForQuery(_), _) => return result,
                _ => {}
            }
        }
    }

    pub async fn query(&mut self, sql: &str) -> SqlResult<Vec<TextRow>> {
        self.send_query(sql).await?;
        self.finish_command().await
    }

    /// Cancels the command that was abandoned on this connection. A failure is not reported.
    pub async fn cancel(self) {
        let _ = dial::cancel(&self.host, self.connection.state().cancel_key()).await;
    }

    /// Sends a command that is answered with CopyData messages.
    async fn start_copy(&mut self, sql: &str) -> SqlResult<()> {
        self.send_query(sql).await?;
        match self.receive().await? {
            Message::CopyOut | Message::Other(COPY_BOTH_RESPONSE) => Ok(()),
            Message::Error(error) => Err(remote_error(error)),
            _ => Err(protocol_error("the copy did not start")),
        }
    }

    /// The next CopyData message, or `None` after the last. Cancel-safe.
    pub async fn copy_data(&mut self) -> SqlResult<Option<Vec<u8>>> {
        match self.receive().await? {
            Message::CopyData(data) => Ok(Some(data)),
            Message::Acknowledgement | Message::CommandComplete(_) => Ok(None),
            Message::Error(error) => Err(remote_error(error)),
            _ => Err(protocol_error("the copy was interrupted")),
        }
    }

    pub async fn send_copy_data(&mut self, data: &[u8]) -> SqlResult<()> {
        self.connection.send(&frontend::copy_data(data)).await.map_err(lost)
    }

    pub async fn missing_publications(&mut self, names: &[String]) -> SqlResult<Vec<String>> {
        let list = literals(names);
        let sql =
            format!("SELECT pubname FROM pg_catalog.pg_publication WHERE pubname IN ({list})");
        let found: Vec<String> = self.query(&sql).await?.into_iter().flatten().flatten().collect();
        Ok(names.iter().filter(|name| !found.contains(name)).cloned().collect())
    }

    pub async fn published_tables(&mut self, names: &[String]) -> SqlResult<BTreeSet<TableName>> {
        let list = literals(names);
        // From version 16 on, this omits a partition that another publication sends as its root.
        let sql = match self.version >= 16 {
            true => format!(
                "SELECT n.nspname, c.relname FROM pg_catalog.pg_class c \
                 JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
                 JOIN (SELECT (pg_catalog.pg_get_publication_tables(VARIADIC array_agg(pubname::text))).* \
                 FROM pg_catalog.pg_publication WHERE pubname IN ({list})) AS gpt ON gpt.relid = c.oid"
            ),
            false => format!(
                "SELECT schemaname, tablename FROM pg_catalog.pg_publication_tables \
                 WHERE pubname IN ({list})"
            ),
        };
        let name = |row| Ok(TableName { schema: text(row, 0)?.into(), name: text(row, 1)?.into() });
        self.query(&sql).await?.iter().map(name).collect()
    }

    pub async fn create_slot(&mut self, slot: &str) -> SqlResult<()> {
        let option = if self.version >= 15 { "(SNAPSHOT 'nothing')" } else { "NOEXPORT_SNAPSHOT" };
        let slot = quote_always(slot);
        let sql = format!("CREATE_REPLICATION_SLOT {slot} LOGICAL pgoutput {option}");
        self.query(&sql).await.map(drop)
    }

    /// Waits until the slot is not in use. Returns `false` if it does not exist.
    pub async fn drop_slot(&mut self, slot: &str) -> SqlResult<bool> {
        match self.query(&format!("DROP_REPLICATION_SLOT {} WAIT", quote_always(slot))).await {
            Err(error) if error.sqlstate() == sqlstate::UNDEFINED_OBJECT => Ok(false),
            result => result.map(|_| true),
        }
    }

    /// The position before which the slot has forgotten all transactions.
    pub async fn confirmed_position(&mut self, slot: &str) -> SqlResult<Lsn> {
        let sql = format!(
            "SELECT confirmed_flush_lsn FROM pg_catalog.pg_replication_slots \
             WHERE slot_name = {} AND confirmed_flush_lsn IS NOT NULL",
            quote_literal(slot)
        );
        let rows = self.query(&sql).await?;
        if rows.is_empty() {
            let message = format!("replication slot \"{slot}\" does not exist on the publisher");
            return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
        }
        lsn(&rows, 0)
    }

    pub async fn current_position(&mut self) -> SqlResult<Lsn> {
        lsn(&self.query("IDENTIFY_SYSTEM").await?, 2)
    }

    /// Begins a transaction with a temporary slot. It sees exactly the transactions that committed
    /// before the returned position.
    pub async fn begin_snapshot(&mut self, slot: &str) -> SqlResult<Lsn> {
        self.query("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ").await?;
        let option = if self.version >= 15 { "(SNAPSHOT 'use')" } else { "USE_SNAPSHOT" };
        let slot = quote_always(slot);
        let sql = format!("CREATE_REPLICATION_SLOT {slot} TEMPORARY LOGICAL pgoutput {option}");
        lsn(&self.query(&sql).await?, 1)
    }

    /// Starts to copy the published rows of a table in text format. Returns their columns.
    pub async fn start_table_copy(
        &mut self,
        table: &TableName,
        publications: &[String],
    ) -> SqlResult<Vec<String>> {
        let (schema, name) = (quote_literal(&table.schema), quote_literal(&table.name));
        let sql = format!(
            "SELECT c.relkind, a.attname FROM pg_catalog.pg_class c \
             JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
             JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid \
             WHERE n.nspname = {schema} AND c.relname = {name} \
             AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = '' ORDER BY a.attnum"
        );
        let rows = self.query(&sql).await?;
        let only = if rows.first().is_some_and(|row| text(row, 0).is_ok_and(|kind| kind == "p")) {
            ""
        } else {
            "ONLY "
        };
        let columns = rows.iter().map(|row| text(row, 1).map(str::to_owned));
        let mut columns = columns.collect::<SqlResult<Vec<_>>>()?;
        let mut filter = String::new();
        if self.version >= 15 {
            let sql = format!(
                "SELECT unnest(attnames), rowfilter FROM pg_catalog.pg_publication_tables \
                 WHERE schemaname = {schema} AND tablename = {name} AND pubname IN ({})",
                literals(publications)
            );
            let rows = self.query(&sql).await?;
            let listed: BTreeSet<&str> = rows.iter().filter_map(|row| text(row, 0).ok()).collect();
            columns.retain(|column| listed.is_empty() || listed.contains(column.as_str()));
            // A publication without a row filter publishes all rows.
            let filters: Option<BTreeSet<&str>> =
                rows.iter().map(|row| text(row, 1).ok()).collect();
            if let Some(filters) = filters.filter(|filters| !filters.is_empty()) {
                filter = format!(" WHERE ({})", Vec::from_iter(filters).join(") OR ("));
            }
        }
        let list = columns.iter().map(|column| quote_always(column)).collect::<Vec<_>>().join(", ");
        let table = format!("{}.{}", quote_always(&table.schema), quote_always(&table.name));
        let sql = match filter.is_empty() && !only.is_empty() && !columns.is_empty() {
            true => format!("COPY {table} ({list}) TO STDOUT"),
            false => format!("COPY (SELECT {list} FROM {only}{table}{filter}) TO STDOUT"),
        };
        self.start_copy(&sql).await.map(|()| columns)
    }

    /// Starts the stream of the transactions that committed at or after `from`.
    pub async fn start_replication(
        &mut self,
        subscription: &Subscription,
        slot: &str,
        from: Lsn,
    ) -> SqlResult<()> {
        let names = subscription.publications.iter().map(|name| quote_always(name));
        // Replication commands have no escape strings.
        let names = names.collect::<Vec<_>>().join(",").replace('\'', "''");
        let mut options = format!("proto_version '1', publication_names '{names}'");
        if subscription.binary && self.version >= 14 {
            options.push_str(", binary 'true'");
        }
        if subscription.skips_replicated {
            self.require_version(16, "origin = none")?;
            options.push_str(", origin 'none'");
        }
        let slot = quote_always(slot);
        self.start_copy(&format!("START_REPLICATION SLOT {slot} LOGICAL {from} ({options})")).await
    }
}
