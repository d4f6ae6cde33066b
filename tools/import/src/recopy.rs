//! `--recopy`: takes tables out of the stream and empties them on the target. The step that follows
//! finds them unpublished, and copies them like new tables.

use crate::database::Side;
use crate::error::Error;
use crate::state::{Stage, State};
use crate::stream::Stream;
use crate::{Import, inventory};

/// Stores which tables the options name, so that any later step can continue.
pub async fn request(import: &Import<'_>, state: &mut State) -> Result<(), Error> {
    if state.writer != Side::Source || !matches!(state.stage, Stage::Copying | Stage::Streaming) {
        return Err(Error::Usage("--recopy needs a target that follows the source".to_owned()));
    }
    let tables = inventory::imported(import, state).await?;
    for name in &import.options.recopy {
        let names = [name.clone(), inventory::qualified("public", name)];
        let Some(table) = inventory::replicated(&tables).find(|table| names.contains(table)) else {
            return Err(Error::Usage(format!(
                "the import streams no table {name}; name a table or a partition as --verify prints it"
            )));
        };
        state.recopied.insert(table.clone());
    }
    state.enter(import, state.stage).await
}

/// Empties the tables that are to be copied again.
pub async fn prepare(import: &Import<'_>, state: &mut State) -> Result<(), Error> {
    if state.recopied.is_empty() {
        return Ok(());
    }
    let (target, stream) = (&import.target, Stream::out_of(import, Side::Source).await?);
    stream.withdraw(&state.recopied).await?;
    let existing = inventory::tables(target).await?;
    for table in state.recopied.iter().filter(|table| existing.contains_key(*table)) {
        import.report.progress(&format!("emptying {table}"));
        // Neither the fence nor other triggers and foreign keys apply to a replica.
        let as_replica =
            |sql: &str| format!("SET LOCAL session_replication_role = replica; {sql} ONLY {table}");
        match state.transaction(target, &as_replica("TRUNCATE")).await {
            // Another table references it.
            Err(Error::Sql { .. }) => state.transaction(target, &as_replica("DELETE FROM")).await?,
            outcome => outcome?,
        }
    }
    state.recopied.clear();
    state.enter(import, state.stage).await
}
