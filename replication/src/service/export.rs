//! Writes the transactions that a fenced primary committed after the fork to a file, before its rows are overwritten.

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

/// Writes the lines of a commit, and returns whether it counts as a transaction. Internal work does not.
pub type Describer = Arc<
    dyn Fn(&DecidedTransaction, &mut dyn Write) -> std::result::Result<bool, String> + Send + Sync,
>;

#[derive(Default)]
struct Written {
    transactions: u64,
    has_writes: bool,
}

impl Replication {
    pub(super) async fn export(&self, epoch: u64, since: StreamPosition) -> Result<()> {
        let describer = self
            .describer
            .get()
            .cloned()
            .ok_or_else(|| Error::unavailable("the node is starting"))?;
        let watermark = self.store.present().await?.watermark;
        let file = self.config.export_folder.join(format!("epoch-{epoch}.jsonl"));
        let (source, from, path) = (self.store.source.clone(), since.clone(), file.clone());
        let written = match self.check_continues(&since).await {
            Ok(()) => {
                blocking(move || write_file(&source, from, watermark, &describer, &path)).await
            }
            Err(Error::Diverged) => {
                Err(Error::refused("this cluster's data directory was rolled back"))
            }
            Err(error) => return Err(error),
        };
        let Written { transactions, has_writes } = written.map_err(|error| {
            Error::Refused(format!(
                "could not export the lost transactions: {error}; to rejoin without them, run quorate cluster rejoin \
                 --allow-data-loss"
            ))
        })?;
        tracing::warn!(transactions, file = %file.display(), "exported the transactions that the failover lost");
        let export = Export { node: self.config.identity.node_id, file, transactions };
        self.transition(|state, _| state.exported(&since, export.clone(), has_writes))
            .await
            .map(drop)
    }
}

fn write_file(
    source: &Source,
    since: StreamPosition,
    watermark: Timestamp,
    describer: &Describer,
    path: &Path,
) -> Result<Written> {
    let failed = |error: std::io::Error| Error::Unavailable(format!("{}: {error}", path.display()));
    let (folder, draft) = (path.parent().expect("joined"), path.with_extension("tmp"));
    std::fs::create_dir_all(folder).map_err(failed)?;
    let mut output = BufWriter::new(File::create(&draft).map_err(failed)?);
    let (fork, mut stream, mut written) =
        (since.watermark, CommitStream::new(since), Written::default());
    while stream.position().watermark < watermark {
        for commit in stream.pull(&*source.journals, watermark, BATCH_BYTES)? {
            if commit.tau_commit <= fork || changes_of(&commit).next().is_none() {
                continue;
            }
            written.has_writes = true;
            written.transactions +=
                u64::from(describer(&commit, &mut output).map_err(Error::Unavailable)?);
        }
    }
    output.flush().and_then(|()| output.get_ref().sync_all()).map_err(failed)?;
    std::fs::rename(&draft, path).map_err(failed)?;
    for folder in folder.ancestors().take(2) {
        File::open(folder).and_then(|folder| folder.sync_all()).map_err(failed)?;
    }
    Ok(written)
}
