//! The state of an import: one row of the schema `quorate_import` in the target.
//!
//! A run of the command can lose its advisory lock without noticing, so each run also *claims* both
//! databases: it stores a random id, first in the source and then in the target, and only then reads
//! the state. A transaction that changes the state or a fence checks the claim in its own database.
//! A later run must close the old writer's fence before it changes the writer, which needs its own
//! claim there. So an earlier run cannot open that fence again, even if it cannot read the state.
//!
//! A publication FOR ALL TABLES would send an ordinary table of the import to subscribers that lack it.
//! So the target's tables are UNLOGGED, which in Quorate only keeps them out of publications, and the
//! source has no table: its claim is the definition of a view.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sql_text::{quote_always, quote_literal};

use crate::database::{Database, Side, create_schema};
use crate::error::Error;
use crate::loans::Loan;
use crate::{Import, roles, schema, settings};

pub const CREATE_TABLE: &str = "CREATE UNLOGGED TABLE quorate_import.state
    (writer text NOT NULL, document text NOT NULL, run text NOT NULL)";

/// The [`State::version`] of a new import.
pub const VERSION: u32 = 1;

/// Creates the sequence of [`Stream::drain`](crate::stream::Stream::drain), and drops the table that
/// has the claim of an import of version 0.
const PREPARE_SOURCE: &str = "CREATE SEQUENCE IF NOT EXISTS quorate_import.flush;
    DO $$BEGIN IF (SELECT relkind = 'r' FROM pg_class WHERE oid = to_regclass('quorate_import.claim'))
    THEN DROP TABLE quorate_import.claim; END IF; END$$";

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
    /// 0 for a stored state without this field, until it is [upgraded](State::upgrade).
    #[serde(default)]
    pub version: u32,
    /// A random id, which the source has too.
    pub id: String,
    /// The result of [`source_identity`].
    pub source: String,
    pub writer: Side,
    pub stage: Stage,
    /// Whether the last switch was made with `--stream-back`.
    pub streams_back: bool,
    /// The tables that are not streamed, because one database lacked them.
    pub skipped_tables: BTreeSet<String>,
    /// The [unstreamed data](crate::preflight::unstreamed) that the user has agreed to lose.
    #[serde(default)]
    pub skipped_data: BTreeSet<String>,
    /// The tables that get REPLICA IDENTITY FULL, each with the keyword of its own identity.
    pub changed_identities: BTreeMap<String, String>,
    /// The objects of the dump that are left out with the user's consent, although the target takes
    /// their statements. The consent holds for the statements in `quorate_import.statements`.
    #[serde(default)]
    pub omitted: BTreeSet<String>,
    /// The roles and settings that the target has refused, each with the source's fingerprint.
    #[serde(default)]
    pub excused: BTreeMap<String, u64>,
    #[serde(default)]
    pub created_roles: BTreeSet<String>,
    /// The source's roles that the cluster had already, and that keep their attributes.
    #[serde(default)]
    pub kept_roles: BTreeSet<String>,
    /// The differences that the user has accepted, each with its fingerprint.
    #[serde(default)]
    pub accepted: BTreeMap<String, u64>,
    /// The tables that are yet to be emptied for [another copy](crate::recopy).
    #[serde(default)]
    pub recopied: BTreeSet<String>,
    #[serde(default)]
    pub loans: Vec<Loan>,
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
            let id = quote_literal(&state.id);
            let store = format!(
                "{schema}; {PREPARE_SOURCE};
                 CREATE OR REPLACE VIEW quorate_import.claim AS SELECT {id}::text AS id, '{run}'::text AS run"
            );
            source.transaction(&store).await?;
            if state.version == 0 {
                let tables = ["state", "statements"]
                    .map(|name| format!("ALTER TABLE quorate_import.{name} SET UNLOGGED"));
                target.transaction(&tables.join("; ")).await?;
            }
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
        // An import of version 0 has its id in the table `marker`.
        let holders =
            "SELECT oid::regclass FROM pg_class WHERE oid = to_regclass('quorate_import.marker')
            OR oid = to_regclass('quorate_import.claim') AND relkind = 'v'";
        for [holder] in source.rows(holders).await? {
            if source.row(&format!("SELECT id FROM {holder}")).await? != [state.id.as_str()] {
                let message =
                    format!("the source is being imported into another database than {name}");
                return Err(Error::Usage(message));
            }
        }
        Ok(state)
    }

    /// Completes the state of an import of version 0, which has neither noted its roles nor copied the
    /// settings of the source's server. A target that is in use keeps its settings.
    pub async fn upgrade(&mut self, import: &Import<'_>) -> Result<(), Error> {
        let Import { source, target, .. } = import;
        if self.version >= VERSION {
            return Ok(());
        }
        self.kept_roles = &roles::names(source).await? & &roles::names(target).await?;
        if self.writer == Side::Source {
            let database = format!("DATABASE {}", quote_always(target.name()));
            for (name, value) in schema::defaults_to_set(import, target).await? {
                let sql = settings::statement(&database, "", &name, &value).sql;
                match self.transaction(target, &sql).await {
                    // The comparison reports what the target refuses.
                    Ok(()) | Err(Error::Sql { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        self.version = VERSION;
        self.enter(import, self.stage).await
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
    /// `database`. The check locks or writes the claim, so that a concurrent claim waits or conflicts.
    pub async fn transaction(&self, database: &Database<'_>, sql: &str) -> Result<(), Error> {
        let run = &self.run;
        let (table, check) = match database.side {
            Side::Source => (
                "quorate_import.claim",
                format!(
                    "BEGIN; LOCK TABLE quorate_import.claim IN EXCLUSIVE MODE;
                     SELECT 1 FROM quorate_import.claim WHERE run = '{run}'"
                ),
            ),
            Side::Target => (
                "quorate_import.state",
                format!(
                    "BEGIN; UPDATE quorate_import.state SET run = run WHERE run = '{run}' RETURNING 1"
                ),
            ),
        };
        // The table is missing if the later run has ended the import.
        let is_missing = format!("SELECT 1 WHERE to_regclass('{table}') IS NULL");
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
