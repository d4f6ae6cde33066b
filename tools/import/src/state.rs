//! The state of an import: one row of the schema `quorate_import` in the target.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sql_text::quote_literal;

use crate::Import;
use crate::database::Side;
use crate::error::Error;

pub const CREATE_TABLE: &str =
    "CREATE TABLE quorate_import.state (writer text NOT NULL, document text NOT NULL)";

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
    /// The tables that get REPLICA IDENTITY FULL, each with the keyword of its own identity.
    pub changed_identities: BTreeMap<String, String>,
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
    /// Reads the state, and checks that it belongs to the source. With `claim`, also writes the row,
    /// so that a commit which an earlier run has left in flight can no longer succeed.
    pub async fn load(import: &Import<'_>, claim: bool) -> Result<Option<State>, Error> {
        let Import { source, target, .. } = import;
        if !target.any("SELECT WHERE to_regclass('quorate_import.state') IS NOT NULL").await? {
            return Ok(None);
        }
        if claim {
            target.transaction("UPDATE quorate_import.state SET document = document").await?;
        }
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
        state.show(import);
        Ok(Some(state))
    }

    fn values(&self) -> String {
        let document = serde_json::to_string(self).expect("all keys are strings");
        format!("('{}', {})", self.writer, quote_literal(&document))
    }

    pub fn insert_statement(&self) -> String {
        format!("INSERT INTO quorate_import.state VALUES {}", self.values())
    }

    /// Stores the state with this stage.
    pub async fn enter(&mut self, import: &Import<'_>, stage: Stage) -> Result<(), Error> {
        self.stage = stage;
        let update =
            format!("UPDATE quorate_import.state SET (writer, document) = {}", self.values());
        import.target.transaction(&update).await?;
        self.show(import);
        Ok(())
    }

    pub fn show(&self, import: &Import<'_>) {
        import.report.record(|document| {
            (document.stage, document.writer) = (Some(self.stage), Some(self.writer));
        });
    }
}
