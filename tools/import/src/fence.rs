//! Makes a database refuse writes.
//!
//! Each table gets a statement trigger, and all of them call one function. Replacing that function
//! closes or opens the *fence* for all tables at once, without locking any. A session cannot turn
//! this off as it can `default_transaction_read_only`. A subscription does not fire ordinary
//! triggers, so it still writes. Only the run that has [claimed](crate::state) a database can open or
//! close its fence.
//!
//! Revoking privileges would not do either: superusers ignore them, and owners can grant them
//! again.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::database::{Database, Side, create_schema};
use crate::error::Error;
use crate::inventory::{self, Tables};
use crate::report::Report;
use crate::state::State;

const FUNCTION: &str = "quorate_import_fence.refuse_writes()";
/// A query for the OIDs of the tables that have the trigger.
pub const FENCED: &str = "SELECT tgrelid FROM pg_trigger WHERE tgname = 'quorate_import_fence'";
const POLL_INTERVAL: Duration = Duration::from_millis(5);

fn function(body: &str) -> String {
    let schema = create_schema("quorate_import_fence");
    format!(
        "{schema};
         CREATE OR REPLACE FUNCTION {FUNCTION} RETURNS trigger LANGUAGE plpgsql AS $$BEGIN {body}; END$$"
    )
}

fn trigger(table: &str) -> String {
    format!(
        "CREATE TRIGGER quorate_import_fence BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table}
         FOR EACH STATEMENT EXECUTE FUNCTION {FUNCTION}"
    )
}

fn drop_trigger(table: &str) -> String {
    format!("DROP TRIGGER IF EXISTS quorate_import_fence ON {table}")
}

/// The tables whose trigger is enabled. A migration's DISABLE TRIGGER USER disables it too.
pub async fn tables(database: &Database<'_>) -> Result<BTreeSet<String>, Error> {
    inventory::names(database, &format!("c.oid IN ({FENCED} AND tgenabled = 'O')")).await
}

/// Allows writes.
pub async fn open(database: &Database<'_>, state: &State) -> Result<(), Error> {
    state.transaction(database, &function("RETURN NULL")).await
}

/// Installs an open fence on the source. Each table is locked on its own, which cannot deadlock.
pub async fn prepare_source(
    source: &Database<'_>,
    state: &State,
    tables: &Tables,
) -> Result<(), Error> {
    open(source, state).await?;
    let fenced = self::tables(source).await?;
    for table in tables.keys().filter(|table| !fenced.contains(*table)) {
        source.alter(&format!("{}; {}", drop_trigger(table), trigger(table))).await?;
    }
    Ok(())
}

/// Refuses new writes. On the source this needs [`prepare_source`] before it, and
/// [`wait_for_source_writers`] after it.
pub async fn close(database: &Database<'_>, state: &State, tables: &Tables) -> Result<(), Error> {
    let reason = match database.side {
        Side::Source => "this database has moved to Quorate",
        Side::Target => "this database is a copy of a PostgreSQL database that is being imported",
    };
    let mut sql = function(&format!(
        "RAISE EXCEPTION USING ERRCODE = '25006', MESSAGE = 'cannot write: {reason}'"
    ));
    if database.side == Side::Target {
        // A new trigger also makes the open transactions that have written its table fail at COMMIT.
        sql = format!("DROP SCHEMA IF EXISTS quorate_import_fence CASCADE; {sql}");
        sql.extend(tables.keys().map(|table| format!("; {}", trigger(table))));
    }
    state.transaction(database, &sql).await
}

/// Waits for the transactions that have begun to write to the tables with these `oids`, prepared
/// ones included. A transaction that locks a table later sees a fence that is closed by now, because
/// PostgreSQL reads catalog changes whenever it grants a lock.
pub async fn wait_for_source_writers(
    source: &Database<'_>,
    oids: &str,
    report: &Report,
) -> Result<(), Error> {
    let query = &format!(
        "SELECT DISTINCT virtualtransaction, pid FROM pg_locks
        WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
        AND relation IN ({oids}) AND mode IN ('RowExclusiveLock', 'AccessExclusiveLock')"
    );
    let mut writers: BTreeSet<[String; 2]> = source.rows(query).await?.into_iter().collect();
    while let Some([_, pid]) = writers.first() {
        let holder = if pid.is_empty() { "a prepared transaction" } else { "process " };
        report.progress(&format!("waiting for {holder}{pid} on the source"));
        tokio::time::sleep(POLL_INTERVAL).await;
        let current = source.rows(query).await?.into_iter();
        writers =
            current.filter(|holder| holder[1].is_empty() || writers.contains(holder)).collect();
    }
    Ok(())
}

pub async fn is_closed(database: &Database<'_>) -> Result<bool, Error> {
    let query = format!(
        "SELECT FROM pg_proc WHERE oid = to_regprocedure('{FUNCTION}') AND prosrc ~ 'RAISE'"
    );
    database.any(&query).await
}

/// Drops the triggers, one table at a time, and then the function.
pub async fn remove(database: &Database<'_>) -> Result<(), Error> {
    for table in inventory::names(database, &format!("c.oid IN ({FENCED})")).await? {
        database.alter(&drop_trigger(&table)).await?;
    }
    database.alter("DROP SCHEMA IF EXISTS quorate_import_fence CASCADE").await
}
