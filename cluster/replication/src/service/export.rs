//! Exports to files the transactions that a former primary lost in a failover. The export runs
//! before the former primary's rows are overwritten with those of the new primary.
//!
//! An old primary often returns after storage has collected the versions of the fork, and pinning
//! them would stop garbage collection. So in a cluster that has had a standby, a commit that
//! changes definitions also journals up to 1 MiB of the previous ones. Old rows are not journalled,
//! because that would double every update; the script finds a row by its primary key or `ctid`.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::Arc;

use archive::Source;
use archive::stream::{CommitStream, StreamPosition};
use protocol::Timestamp;
use protocol::transaction::DecidedTransaction;

use super::{Replication, blocking};
use crate::batch::{BATCH_BYTES, changes_of};
use crate::error::{Error, Result};
use crate::state::Export;

/// Converts lost commits to JSON and SQL. Lost commits are those that a former primary made and the
/// new primary lacks after a failover. The implementation receives all of them twice, each time in
/// commit order.
pub trait LostCommits {
    /// Called once for each lost commit in a first pass over all of them, before any output is
    /// written.
    fn survey(&mut self, commit: &DecidedTransaction) -> std::result::Result<(), String>;

    /// The first lines of the SQL script.
    fn script_header(&self) -> &str;

    /// The last lines of the SQL script.
    fn script_footer(&self) -> &str;

    /// Writes one commit that was lost in a failover, as JSON lines and as SQL statements. It is
    /// called in the second pass over the lost commits. Returns `false` for an internal commit,
    /// which is not counted as lost.
    fn describe(
        &mut self,
        commit: &DecidedTransaction,
        json: &mut dyn Write,
        sql: &mut dyn Write,
    ) -> std::result::Result<bool, String>;
}

/// A function that starts an export of the commits that were lost in a failover. Its arguments are
/// the timestamp after which commits were lost, and a folder for temporary files.
pub type Describer = Arc<
    dyn Fn(Timestamp, &Path) -> std::result::Result<Box<dyn LostCommits>, String> + Send + Sync,
>;

#[derive(Default)]
struct Written {
    transactions: u64,
    has_writes: bool,
}

/// Writes the commits after `since`, which were lost in a failover, to export files. Then records
/// in the replication state that the export is done.
pub(super) async fn run(service: &Replication, epoch: u64, since: StreamPosition) -> Result<()> {
    let describer = service
        .describer
        .get()
        .cloned()
        .ok_or_else(|| Error::unavailable("the node is starting"))?;
    let watermark = service.store.present().await?.watermark;
    let file = service.config.export_folder.join(format!("epoch-{epoch}.jsonl"));
    let (source, from, path) = (service.store.source.clone(), since.clone(), file.clone());
    let written = match service.check_continues(&since).await {
        Ok(()) => blocking(move || write_files(&source, from, watermark, &describer, &path)).await,
        Err(Error::Diverged) => {
            Err(Error::refused("this cluster's data directory was rolled back"))
        }
        Err(Error::Trimmed) => Err(Error::Trimmed),
        Err(error) => return Err(error),
    };
    let Written { transactions, has_writes } = written.map_err(|error| {
        Error::Refused(format!(
            "could not export the lost transactions: {error}; to rejoin without them, run quorate cluster rejoin \
             --allow-data-loss"
        ))
    })?;
    tracing::warn!(transactions, file = %file.display(), "exported the transactions that the failover lost");
    let export = Export { node: service.config.identity.node_id, file, transactions };
    service
        .transition(|state, _| state.exported(&since, export.clone(), has_writes))
        .await
        .map(drop)
}

fn for_each_lost(
    source: &Source,
    since: &StreamPosition,
    watermark: Timestamp,
    mut visit: impl FnMut(&DecidedTransaction) -> std::result::Result<(), String>,
) -> Result<()> {
    let mut stream = CommitStream::new(since.clone());
    while stream.position().watermark < watermark {
        for commit in stream.pull(&*source.journals, watermark, BATCH_BYTES)? {
            if commit.tau_commit > since.watermark && changes_of(&commit).next().is_some() {
                visit(&commit).map_err(Error::Unavailable)?;
            }
        }
    }
    Ok(())
}

/// Writes the lost commits as JSON lines to `path`, and as an SQL script next to that file.
fn write_files(
    source: &Source,
    since: StreamPosition,
    watermark: Timestamp,
    describer: &Describer,
    path: &Path,
) -> Result<Written> {
    let failed = |error: std::io::Error| Error::Unavailable(format!("{}: {error}", path.display()));
    let folder = path.parent().expect("the file is in the export folder");
    std::fs::create_dir_all(folder).map_err(failed)?;
    let mut lost = describer(since.watermark, folder).map_err(Error::Unavailable)?;
    for_each_lost(source, &since, watermark, |commit| lost.survey(commit))?;

    let draft = |extension: &str| path.with_extension(format!("{extension}.tmp"));
    let create = |extension| File::create(draft(extension)).map(BufWriter::new).map_err(failed);
    let (mut json, mut sql, mut written) = (create("jsonl")?, create("sql")?, Written::default());
    sql.write_all(lost.script_header().as_bytes()).map_err(failed)?;
    for_each_lost(source, &since, watermark, |commit| {
        written.has_writes = true;
        written.transactions += u64::from(lost.describe(commit, &mut json, &mut sql)?);
        Ok(())
    })?;
    sql.write_all(lost.script_footer().as_bytes()).map_err(failed)?;
    for (mut output, extension) in [(sql, "sql"), (json, "jsonl")] {
        output.flush().and_then(|()| output.get_ref().sync_all()).map_err(failed)?;
        std::fs::rename(draft(extension), path.with_extension(extension)).map_err(failed)?;
    }
    for folder in folder.ancestors().take(2) {
        File::open(folder).and_then(|folder| folder.sync_all()).map_err(failed)?;
    }
    Ok(written)
}
