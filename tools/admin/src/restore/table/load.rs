//! Loads the restored rows into a new table, which becomes visible atomically.
//!
//! The load first tries one transaction, so a crash leaves nothing behind. If that transaction
//! exceeds the cluster's limits, the load fills a staging table in batches, and renames the table
//! in its final transaction.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use exit::Exit;
use futures::{SinkExt, TryStreamExt};
use indicatif::ProgressBar;
use shell::connection::Session;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

use super::Interrupts;
use super::connection::{Database, QUALIFY_NAMES, quote, sql_error};
use super::definition::Definition;

/// The load ends its COPY statement and begins a new one after this many bytes. Each COPY is kept
/// short, because the driver reports an error only when the COPY ends.
const STATEMENT_BYTES: u64 = 16 << 20;
/// The per-row overhead in a transaction's size, in addition to the size of the row's values.
const ROW_OVERHEAD_BYTES: u64 = 64;
/// If the server rejects one of the load's transactions as too large, the load starts again. It
/// divides the size of the rejected transaction by this factor to get its new transaction size.
const SHRINK_FACTOR: u64 = 4;
const MAX_CONFLICTS: u32 = 5;
const CANCEL_INTERVAL: Duration = Duration::from_millis(500);

const GRANTEES: &str = "\
    SELECT DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(a.grantee)) END
    FROM pg_class c, aclexplode(c.relacl) a WHERE c.oid = to_regclass($1::text) AND a.grantee <> c.relowner";

#[derive(Default)]
struct Size {
    rows: u64,
    bytes: u64,
}

struct Attempt<'a> {
    definition: &'a Definition,
    reader: Session,
    writer: Session,
    /// The quoted, schema-qualified name of the table that this attempt fills.
    table: String,
    /// The load commits a transaction whenever it has written this many bytes to the staging table.
    /// `None` if the load uses a single transaction and no staging table.
    transaction_bytes: Option<u64>,
    uncommitted: Size,
    rows: u64,
}

/// Copies the table's rows from `past`, the database as restored from the archive, into a new table
/// in `present`, the running database. Returns the number of rows.
pub async fn run(
    past: &Database,
    present: &Database,
    definition: &mut Definition,
    interrupts: &mut Interrupts,
) -> Result<u64, Exit> {
    let (mut transaction_bytes, mut conflicts) = (None, 0);
    loop {
        let name = match transaction_bytes {
            None => definition.name.clone(),
            Some(_) => format!("quorate_restore_{:012x}", rand::random::<u64>() >> 16),
        };
        let mut attempt = Attempt {
            reader: interrupts.allow(past.connect()).await??,
            writer: interrupts.allow(present.connect()).await??,
            table: format!("{}.{}", quote(&definition.schema), quote(&name)),
            definition,
            transaction_bytes,
            uncommitted: Size::default(),
            rows: 0,
        };
        let outcome = match interrupts.allow(attempt.fill()).await {
            // Do not let an interrupt cancel the final COMMIT, so that the command always learns
            // its outcome.
            Ok(Ok(())) => attempt.commit().await,
            other => other,
        };
        let failure = match outcome {
            Ok(Ok(())) => return Ok(attempt.rows),
            Ok(Err(error)) => Ok(error),
            Err(exit) => Err(exit),
        };
        let uncommitted = attempt.abandon(present, interrupts).await;
        let error = failure?;
        let state = error.code().map_or("", SqlState::code);
        match state {
            "54000" if uncommitted.rows > 1 => {
                transaction_bytes = Some(uncommitted.bytes / SHRINK_FACTOR);
            }
            "40001" if conflicts < MAX_CONFLICTS => conflicts += 1,
            _ if is_refused_value(state) && definition.use_plain_types() => {}
            _ => return Err(sql_error(error)),
        }
    }
}

/// Whether the SQLSTATE may mean that a type's input function rejected a value: a domain's check
/// failed, or the value names a dropped object.
fn is_refused_value(state: &str) -> bool {
    ["22", "23", "3F", "P0", "42P01", "42704", "42883"].iter().any(|start| state.starts_with(start))
}

impl Attempt<'_> {
    /// Creates the table and copies all rows into it, but leaves the final COMMIT to the caller.
    async fn fill(&mut self) -> Result<(), Error> {
        let (reader, writer) = (&self.reader.client, &self.writer.client);
        reader.batch_execute(QUALIFY_NAMES).await?;
        writer.batch_execute(QUALIFY_NAMES).await?;
        writer.batch_execute("BEGIN").await?;
        create(writer, &self.table, self.definition).await?;
        // Use `COPY (SELECT ...)` because, unlike `COPY table`, it includes partitions, inheritance
        // children and generated columns.
        let query = format!("COPY (SELECT * FROM {}) TO STDOUT", self.definition.source);
        let mut rows = pin!(reader.copy_out(query.as_str()).await?);
        let (copy, progress) =
            (format!("COPY {} FROM STDIN", self.table), ProgressBar::new_spinner());
        let limit = self.transaction_bytes.unwrap_or(u64::MAX);
        let mut next = rows.try_next().await?;
        while next.is_some() {
            if self.uncommitted.bytes > limit {
                writer.batch_execute("COMMIT").await?;
                self.uncommitted = Size::default();
                writer.batch_execute("BEGIN").await?;
            }
            let end = limit.min(self.uncommitted.bytes + STATEMENT_BYTES);
            let mut sink = pin!(writer.copy_in::<_, Bytes>(copy.as_str()).await?);
            while let Some(data) = next {
                let ends_row = data.ends_with(b"\n");
                self.uncommitted.rows += u64::from(ends_row);
                self.uncommitted.bytes += data.len() as u64 + ROW_OVERHEAD_BYTES;
                sink.feed(data).await?;
                next = rows.try_next().await?;
                if ends_row && self.uncommitted.bytes > end {
                    break;
                }
            }
            self.rows += sink.as_mut().finish().await?;
            progress.set_message(format!("restoring: {} rows", self.rows));
        }
        if self.transaction_bytes.is_some() {
            // Rename the staging table in a separate transaction, because a transaction with DDL is
            // more likely to conflict than one that only writes rows.
            writer.batch_execute("COMMIT").await?;
            let name = quote(&self.definition.name);
            writer
                .batch_execute(&format!("BEGIN; ALTER TABLE {} RENAME TO {name}", self.table))
                .await?;
        }
        Ok(())
    }

    /// Commits the last transaction. An inner error means that the transaction did not commit. An
    /// outer error means that its outcome is unknown, so the load must not be retried.
    async fn commit(&self) -> Result<Result<(), Error>, Exit> {
        let is_unknown = |error: &Error| {
            let state = error.code().map_or("08", SqlState::code);
            ["08", "57", "40003"].iter().any(|start| state.starts_with(start))
        };
        match self.writer.client.batch_execute("COMMIT").await {
            Err(error) if is_unknown(&error) => Err(Exit::failure(format!(
                "the outcome of the last commit is unknown; if {} exists, it is complete: {}",
                self.definition.shown_name,
                sql_error(error)
            ))),
            outcome => Ok(outcome),
        }
    }

    /// Abandons this attempt to load the table. Ends the reader and writer sessions, and drops the
    /// staging table. Returns the size of the attempt's last transaction.
    async fn abandon(self, present: &Database, interrupts: &mut Interrupts) -> Size {
        let Attempt { reader, writer, table, transaction_bytes, uncommitted, .. } = self;
        // Cancel the COPY. Otherwise the driver would read all remaining rows before it closes the
        // connection.
        let _ = reader.canceller().cancel().await;
        let cleanup = async {
            roll_back(&writer).await;
            if transaction_bytes.is_some() {
                let statement = format!("DROP TABLE IF EXISTS {table}");
                present
                    .connect()
                    .await?
                    .client
                    .batch_execute(&statement)
                    .await
                    .map_err(sql_error)?;
            }
            Ok::<(), Exit>(())
        };
        if let Err(error) = interrupts.allow(cleanup).await.and_then(|result| result)
            && transaction_bytes.is_some()
        {
            tracing::warn!(%error, table, "could not drop the staging table");
        }
        uncommitted
    }
}

/// Rolls back the session's open transaction. If a COMMIT is still in progress, this waits for it,
/// because that COMMIT may create the staging table that the caller must drop.
async fn roll_back(session: &Session) {
    loop {
        // Repeat the cancel request, because it has no effect on a statement that has been sent but
        // has not begun.
        let rollback = session.client.batch_execute("ROLLBACK");
        if tokio::time::timeout(CANCEL_INTERVAL, rollback).await.is_ok() {
            return;
        }
        let _ = session.canceller().cancel().await;
    }
}

/// Creates a table that only its owner can use, whatever the default privileges are.
async fn create(writer: &Client, table: &str, definition: &Definition) -> Result<(), Error> {
    writer.batch_execute(&format!("CREATE TABLE {table} ({})", definition.elements())).await?;
    for row in writer.query(GRANTEES, &[&table]).await? {
        let grantee: &str = row.get(0);
        writer.batch_execute(&format!("REVOKE ALL ON {table} FROM {grantee}")).await?;
    }
    // Members of `pg_read_all_data` can read the new table without a grant. So also enable row
    // security on the new table if the original table has it.
    if definition.has_row_security {
        writer.batch_execute(&format!("ALTER TABLE {table} ENABLE ROW LEVEL SECURITY")).await?;
    }
    Ok(())
}
