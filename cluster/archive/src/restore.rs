//! Builds the storage of a new cluster from an archive. A restore loads all rows; a clone loads
//! only the system tables.
//!
//! After any failure, a restore or clone can be repeated with the same arguments, and continues
//! after the last key that was stored durably.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use protocol::key::{FIRST_USER_TABLE, prefix_end, table_of};
use protocol::storage::Direction;
use protocol::{ClusterVersion, TableId, Timestamp};
use serde::Serialize;
use storage::engine::overlay::{BASE_START, set_base_name};
use storage::engine::{Pair, PairStream};
use storage::load::BulkLoad;
use storage::{DiskEngine, EngineError};

use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::image::Image;
use crate::layer::KeyRange;
use crate::manifest::PinKind;
use crate::nearest;

/// During a restore, one thread merges the archived rows and another writes them. The rows pass
/// between the two threads in batches of this size.
const BATCH_BYTES: usize = 1 << 20;
const QUEUED_BATCHES: usize = 16;
/// When a restore excludes a table, it skips up to this many of the table's keys one by one before
/// it seeks past the table. It does not seek at once, because a seek costs one request to the
/// object store for each layer of the archive that the restore reads.
const SEEK_AFTER_KEYS: usize = 10_000;
/// How many bytes of the source archive are verified when a clone is created. The remaining data is
/// verified when the clone reads it.
const CLONE_CHECK_BYTES: u64 = 64 << 20;

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Progress {
    /// The number of rows and index entries loaded since this restore was started or resumed.
    pub rows: u64,
    /// How many bytes of the archive's layers the restore has read so far, out of `total_bytes`.
    /// Both figures count bytes as they are stored in the archive.
    pub done_bytes: u64,
    pub total_bytes: u64,
}

/// Selects the user tables to load.
pub type TableFilter<'a> = &'a (dyn Fn(TableId) -> bool + Sync);
pub type OnProgress<'a> = &'a mut (dyn FnMut(Progress) + Send);

fn check_version(archive: &Archive) -> Result<()> {
    let version = archive.manifest().shape().version;
    if version > ClusterVersion::LATEST {
        return Err(Error::Incompatible(format!(
            "the archive was written at cluster version {version}; use a newer Quorate"
        )));
    }
    Ok(())
}

fn check_consistent(archive: &Archive, image: &Image) -> Result<()> {
    if image.row(&crate::seeding_key())?.is_none() {
        return Ok(());
    }
    let advice = match nearest::outside_seeding(archive, image.at())? {
        Some(time) if time <= archive.manifest().wall_time(image.at()) => {
            format!("the last restorable time before that is {time}")
        }
        Some(time) => format!("no earlier time is restorable, but {time} is"),
        None => "it has no restorable time yet, so use the primary's archive".to_owned(),
    };
    Err(Error::Invalid(format!(
        "at that time the cluster was a standby that was copying its primary's rows; {advice}"
    )))
}

/// Tries to pin the restore point `at`, so that its data cannot expire during the restore, and
/// returns whether that succeeded. If the archive is read-only or its manifest is damaged, the
/// restore continues without a pin.
fn try_pin(archive: &Archive, name: &str, at: Timestamp) -> Result<bool> {
    match archive.pin(name, PinKind::Restore, at) {
        Err(error) if error.is_damage() || matches!(error, Error::Unavailable(_)) => {
            tracing::warn!(%error, "could not pin the restore point; continuing without a pin");
            Ok(false)
        }
        pinned => pinned.map(|()| true),
    }
}

/// Runs `work` on the archived database as of `at`. Meanwhile a pin called `name` keeps the layers
/// for `at` from being deleted. If the archive cannot be written, `work` runs without a pin, and is
/// restarted whenever compaction deletes a layer that it needs.
pub fn with_pin<T>(
    archive: &Archive,
    name: &str,
    at: Timestamp,
    mut work: impl FnMut(&Image) -> Result<T>,
) -> Result<T> {
    check_version(archive)?;
    let is_pinned = try_pin(archive, name, at)?;
    let result = loop {
        let result = work(&archive.image(at)?);
        let Err(Error::Missing(file)) = &result else { break result };
        if archive
            .refresh()?
            .layers_at(at)?
            .iter()
            .any(|layer| layer.file_names().any(|name| name == *file))
        {
            break result;
        }
    };
    let may_resume = matches!(result, Err(Error::Unavailable(_) | Error::Storage(_)));
    if is_pinned
        && !may_resume
        && let Err(error) = archive.unpin(name)
    {
        tracing::warn!(%error, name, "could not release the restore's pin; it expires in 7 days");
    }
    result.map_err(|error| nearest::explain(archive, at, error))
}

/// Loads the database as of `at` into `engine`. Meanwhile a pin in the archive keeps the data for
/// `at` from being deleted; `name` must be a unique name for that pin.
pub fn restore(
    archive: &Archive,
    name: &str,
    at: Timestamp,
    engine: &DiskEngine,
    tables: TableFilter<'_>,
    on_progress: OnProgress<'_>,
) -> Result<()> {
    with_pin(archive, name, at, |image| {
        image.check(0)?;
        check_consistent(archive, image)?;
        load(image, None, engine, tables, on_progress)
    })
}

/// Creates a clone of the archived database as of `at`, and prepares `engine` for
/// [`crate::open_clone`]. Adds a pin called `name` to the archive. The data for `at` is not deleted
/// while that pin exists.
pub fn clone(archive: &Archive, name: &str, at: Timestamp, engine: &DiskEngine) -> Result<()> {
    clone_as(archive, name, PinKind::Clone, at, engine)
}

/// Like [`clone`], but `kind` selects the kind of pin that protects the clone's data in the
/// archive. Use `PinKind::Restore` for a temporary clone. A pin of that kind expires. It is also
/// optional: if the archive cannot be written, the clone is created without a pin.
pub fn clone_as(
    archive: &Archive,
    name: &str,
    kind: PinKind,
    at: Timestamp,
    engine: &DiskEngine,
) -> Result<()> {
    check_version(archive)?;
    if kind == PinKind::Restore {
        try_pin(archive, name, at)?;
    } else {
        archive.pin(name, kind, at)?;
    }
    let prepare = || {
        let image = archive.image(at)?;
        image.check(CLONE_CHECK_BYTES)?;
        check_consistent(archive, &image)?;
        set_base_name(engine, name)?;
        load(&image, Some(BASE_START.to_vec()), engine, &|_| false, &mut |_| {})
    };
    // If the clone cannot be prepared, remove its pin from the archive again. If that fails too,
    // the pin stays listed and an operator can delete it.
    prepare()
        .inspect_err(|_| drop(archive.unpin(name)))
        .map_err(|error| nearest::explain(archive, at, error))
}

pub(crate) fn load(
    image: &Image,
    end: Option<Vec<u8>>,
    engine: &DiskEngine,
    tables: TableFilter<'_>,
    on_progress: OnProgress<'_>,
) -> Result<()> {
    let load = BulkLoad::new(engine, image.at());
    let start = load.last_key()?.map(|key| [&key[..], &[0]].concat()).unwrap_or_default();
    let (sender, batches) = sync_channel(QUEUED_BATCHES);
    std::thread::scope(|scope| {
        let merging = scope
            .spawn(move || produce(image, &KeyRange { start, end }, tables, &sender, on_progress));
        // If the thread that merges the layers fails, the rows loaded before the failure are kept,
        // so that a repeated restore continues after them.
        load.append(&mut Received { batches, batch: Batch::default(), next: 0 })?;
        merging.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?;
    Ok(load.finish()?)
}

fn produce(
    image: &Image,
    range: &KeyRange,
    tables: TableFilter<'_>,
    sender: &SyncSender<Batch>,
    on_progress: OnProgress<'_>,
) -> Result<()> {
    let mut rows = image.rows(range, Direction::Ascending)?;
    let mut progress = Progress { total_bytes: image.stored_bytes(), ..Progress::default() };
    let (mut table, mut is_wanted, mut skipped) = (None, true, 0);
    loop {
        let mut batch = Batch::default();
        while batch.bytes.len() < BATCH_BYTES
            && let Some(next) = rows.next_key().map(table_of)
        {
            if next != table {
                (table, skipped) = (next, 0);
                is_wanted = next.is_none_or(|table| table.0 < FIRST_USER_TABLE || tables(table));
            }
            if let Some(row) = rows.take_key()?.filter(|_| is_wanted) {
                batch.push(row);
            }
            skipped += usize::from(!is_wanted);
            if skipped == SEEK_AFTER_KEYS
                && let Some(start) = table.and_then(|table| prefix_end(&table.0.to_be_bytes()))
            {
                rows = image
                    .rows(&KeyRange { start, end: range.end.clone() }, Direction::Ascending)?;
            }
        }
        progress.rows += batch.offsets.len() as u64;
        progress.done_bytes = progress.total_bytes - rows.bytes_left();
        on_progress(progress);
        // A failed send means that the writer thread has stopped, and that thread reports its own
        // error.
        if batch.offsets.is_empty() || sender.send(batch).is_err() {
            return Ok(());
        }
    }
}

#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    /// For each row, the offsets of its key, its value and its end.
    offsets: Vec<[usize; 3]>,
}

impl Batch {
    fn push(&mut self, (key, value): Pair<'_>) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        self.offsets.push([start, start + key.len(), self.bytes.len()]);
    }
}

struct Received {
    batches: Receiver<Batch>,
    batch: Batch,
    next: usize,
}

impl PairStream for Received {
    fn next(&mut self) -> std::result::Result<Option<Pair<'_>>, EngineError> {
        if self.next == self.batch.offsets.len() {
            let Ok(batch) = self.batches.recv() else { return Ok(None) };
            (self.batch, self.next) = (batch, 0);
        }
        let [key, value, end] = self.batch.offsets[self.next];
        self.next += 1;
        Ok(Some((&self.batch.bytes[key..value], &self.batch.bytes[value..end])))
    }
}
