//! The state of an import: one row of the schema `quorate_import` in the target.
//!
//! A run of the command can lose its advisory lock without noticing, so each run also *claims* both
//! databases: it stores a random id, first in the source and then in the target, and only then reads
//! the state. A transaction that changes the state or a fence checks the claim in its own database.
//! A later run must close the old writer's fence before it changes the writer, which needs its own
//! claim there. So an earlier run cannot open that fence again, even if it cannot read the state.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sql_text::quote_literal;

use crate::Import;
use crate::database::{Database, Side, create_schema};
use crate::error::Error;

pub const CREATE_TABLE: &str = "CREATE TABLE quorate_import.state
    (writer text NOT NULL, document text NOT NULL, run text NOT NULL)";

/// The source's copy of the column `run`.
const CREATE_CLAIM: &str =
    "CREATE TABLE IF NOT EXISTS quorate_import.claim (id int PRIMARY KEY, run text NOT NULL)";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The tables exist. Their rows are being copied, or their indexes built.
    Copying,
    /// The writer's changes are applied to the other database.
    Streaming,
    /// A switch has begun, so the writer may refuse writes. The next step undoes it.
    Switching,
    /// The writer has changed, and may still refuse writes. The next step completes the switch.
    Switched,
    /// The writer's changes are not streamed.
    Detached,
    /// `--finish` or `--abort` has begun.
    Ending,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct State {
    /// A random id, which the source has too.
    pub id: String,
    /// The result of [`source_identity`].
    pub source: String,
    pub writer: Side,
    pub stage: Stage,
    /// Whether the last switch was made with `--stream-back`.
    pub streams_back: bool,
    /// The source's tables that the target does not have.
    pub skipped_tables: BTreeSet<String>,
    /// The [unstreamed data](crate::preflight::unstreamed) that `--skip-unsupported` has accepted.
    #[serde(default)]
    pub skipped_data: BTreeSet<String>,
    /// The tables that get REPLICA IDENTITY FULL, each with the keyword of its own identity.
    pub changed_identities: BTreeMap<String, String>,
    /// A random id of this run of the command. Only the run that started last can store the state.
    #[serde(skip)]
    pub run: String,
}

/// Identifies the source's database. The value does not change with its address or in a failover.
pub async fn source_identity(import: &Import<'_>) -> Result<String, Error> {
    let query = "SELECT oid, has_function_privilege('pg_control_system()', 'EXECUTE')
                 FROM pg_database WHERE datname = current_database()";
    let [oid, is_readable] = import.source.row(query).await?;
    if is_readable != "t" {
        return Ok(oid);
    }
    let [system] = import.source.row("SELECT system_identifier FROM pg_control_system()").await?;
    Ok(format!("{system}/{oid}"))
}

impl State {
    /// Reads the state, and checks that it belongs to the source. With `claim`, also makes this run
    /// the only one that can change the state and the fences: neither an earlier run that has lost its
    /// lock nor a commit that one has left in flight can.
    pub async fn load(import: &Import<'_>, claim: bool) -> Result<Option<State>, Error> {
        let Import { source, target, .. } = import;
        if !target.any("SELECT WHERE to_regclass('quorate_import.state') IS NOT NULL").await? {
            return Ok(None);
        }
        let mut state = State::read(import).await?;
        if claim {
            let [run] = target.row("SELECT gen_random_uuid()").await?;
            let schema = create_schema("quorate_import");
            let store = format!(
                "{schema}; {CREATE_CLAIM}; INSERT INTO quorate_import.claim VALUES (1, '{run}')
                 ON CONFLICT (id) DO UPDATE SET run = excluded.run"
            );
            source.transaction(&store).await?;
            target.transaction(&format!("UPDATE quorate_import.state SET run = '{run}'")).await?;
            state = State { run, ..State::read(import).await? };
        }
        state.show(import);
        Ok(Some(state))
    }

    async fn read(import: &Import<'_>) -> Result<State, Error> {
        let Import { source, target, .. } = import;
        let [document] = target.row("SELECT document FROM quorate_import.state").await?;
        let state: State = serde_json::from_str(&document).map_err(|error| {
            Error::Failed(format!("target: quorate_import.state cannot be read: {error}"))
        })?;
        let name = target.name();
        if state.source != source_identity(import).await? {
            return Err(Error::Usage(format!("database {name} is the target of another source")));
        }
        if source.any("SELECT WHERE to_regclass('quorate_import.marker') IS NOT NULL").await?
            && source.row("SELECT id FROM quorate_import.marker").await? != [state.id.as_str()]
        {
            let message = format!("the source is being imported into another database than {name}");
            return Err(Error::Usage(message));
        }
        Ok(state)
    }

    fn values(&self) -> String {
        let document = serde_json::to_string(self).expect("all keys are strings");
        format!("('{}', {}, '{}')", self.writer, quote_literal(&document), self.run)
    }

    pub fn insert_statement(&self) -> String {
        format!("INSERT INTO quorate_import.state VALUES {}", self.values())
    }

    /// Stores the state with this stage.
    pub async fn enter(&mut self, import: &Import<'_>, stage: Stage) -> Result<(), Error> {
        self.stage = stage;
        let (values, run) = (self.values(), &self.run);
        let update = format!(
            "UPDATE quorate_import.state SET (writer, document, run) = {values} WHERE run = '{run}'"
        );
        import.target.transaction(&update).await?;
        self.require_own(import).await?;
        self.show(import);
        Ok(())
    }

    /// Like [`Database::transaction`], but fails with [`Error::Superseded`] if a later run has claimed
    /// `database`. The check writes the claim, so that a concurrent claim waits or conflicts.
    pub async fn transaction(&self, database: &Database<'_>, sql: &str) -> Result<(), Error> {
        let table = match database.side {
            Side::Source => "quorate_import.claim",
            Side::Target => "quorate_import.state",
        };
        // The table is missing if the later run has ended the import.
        let is_missing = format!("SELECT 1 WHERE to_regclass('{table}') IS NULL");
        let check =
            format!("BEGIN; UPDATE {table} SET run = run WHERE run = '{}' RETURNING 1", self.run);
        let attempt = async || {
            let session = database.session().await?;
            if !session.rows::<1>(&is_missing).await?.is_empty()
                || session.rows::<1>(&check).await?.is_empty()
            {
                return Err(Error::Superseded);
            }
            session.execute(sql).await?;
            session.commit().await
        };
        database.retry(attempt).await
    }

    /// Fails with [`Error::Superseded`] if a later run has claimed the state.
    pub async fn require_own(&self, import: &Import<'_>) -> Result<(), Error> {
        match import.target.row("SELECT run FROM quorate_import.state").await {
            Ok([run]) if run == self.run => Ok(()),
            // The table is missing if the later run has ended the import.
            Ok(_) | Err(Error::Sql { .. }) => Err(Error::Superseded),
            Err(error) => Err(error),
        }
    }

    pub fn show(&self, import: &Import<'_>) {
        import.report.record(|document| {
            (document.stage, document.writer) = (Some(self.stage), Some(self.writer));
        });
    }
}
