//! The archiver, which is the archive's only writer. It uploads the commit stream as files of
//! changes (log layers), and runs maintenance: merging layers, taking snapshots and expiring old
//! data.
//!
//! [`Archiver::ship`] uploads and [`Archiver::maintain`] runs maintenance. Both block and are meant
//! for separate threads, so that a long snapshot does not delay the upload of new commits. Each
//! call starts from the state in the manifest, and can be retried after any error.

mod maintenance;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::delivery::DeliveredTransaction;
use protocol::storage::ReadStorage;
use protocol::transaction::Delta;
use uuid::Uuid;

use crate::archive::Archive;
use crate::change::Change;
use crate::compaction::Tuning;
use crate::error::{Error, Result};
use crate::history;
use crate::layer::{LayerKind, LayerWriter, Record};
use crate::manifest::{ClusterShape, Edit, Update};
use crate::source::{Source, is_archived};
use crate::stream::CommitStream;

/// What the archiver does if this node's journals no longer have the entries that the archive needs
/// next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnGap {
    /// Fail with [`Error::Trimmed`]: another node may still have the entries.
    Refuse,
    /// Leave a gap in the archive, and continue after it with a new snapshot.
    Skip,
}

struct Shipping {
    stream: CommitStream,
    /// The timestamp up to which the archive is written. `stream` may be further ahead, but only if
    /// there were no commits in between.
    stored: Timestamp,
}

/// Writes one cluster's commits to an archive. It has registered itself in the manifest as the
/// archive's only writer.
pub struct Archiver {
    archive: Archive,
    source: Source,
    tuning: Tuning,
    writer: Uuid,
    /// The archiver's place in the commit stream. The lock is held while a log layer is being
    /// written and uploaded.
    stream: Mutex<Option<Shipping>>,
    /// Every commit up to this timestamp is archived.
    checked_until: Mutex<Timestamp>,
    /// The archive's end timestamp when orphaned files were last deleted. The mutex is held while a
    /// maintenance job runs.
    swept_at: Mutex<Option<Timestamp>>,
    failed_deletion: Mutex<Option<maintenance::FailedDeletion>>,
    /// Whether the last maintenance job failed.
    has_failed: AtomicBool,
    is_stopped: AtomicBool,
}

impl Archiver {
    /// Makes this node the archive's writer. The previous archiver can no longer change the archive
    /// afterwards.
    pub fn claim(
        archive: Archive,
        source: Source,
        tuning: Tuning,
        on_gap: OnGap,
    ) -> Result<Archiver> {
        let manifest = archive.manifest();
        let begin = match manifest.tip().map(|tip| source.check_continues(tip)) {
            Some(Ok(())) => None,
            Some(Err(error)) if error != Error::Trimmed || on_gap == OnGap::Refuse => {
                return Err(error);
            }
            Some(Err(_)) | None => Some(source.position()),
        };
        let writer = Uuid::new_v4();
        archive.commit(&Edit::Claim { writer, epoch: manifest.epoch() + 1 })?;
        if let Some(position) = begin {
            archive.commit(&Edit::Update { writer, update: Update::Begin(position) })?;
            if let Some(tip) = manifest.tip() {
                let since = manifest.wall_time(tip.watermark);
                tracing::error!(%since, "the backup has a gap; taking a new snapshot");
            }
        }
        archive.objects().store().restrict_access();
        let (stream, checked_until, swept_at, has_failed, is_stopped) = Default::default();
        Ok(Archiver {
            archive,
            source,
            tuning,
            writer,
            stream,
            checked_until,
            swept_at,
            failed_deletion: Mutex::default(),
            has_failed,
            is_stopped,
        })
    }

    /// Leaves a gap up to this node's position. The next archiver continues there, with a new snapshot.
    pub(crate) fn skip_gap(&self) -> Result<()> {
        let update = Update::Begin(self.source.position());
        self.archive.commit(&Edit::Update { writer: self.writer, update })?;
        tracing::error!("the backup has a gap; taking a new snapshot");
        Ok(())
    }

    pub fn archive(&self) -> &Archive {
        &self.archive
    }

    /// Stops the archiver: its running and future operations fail with [`Error::Fenced`].
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// The epoch under which this archiver writes to the archive. The epoch rises whenever a node
    /// takes over archiving, and before each sweep for orphaned files. Fails if this archiver was
    /// stopped, or knows that another has replaced it.
    pub fn epoch(&self) -> Result<u64> {
        let manifest = self.archive.manifest();
        manifest.check_writer(self.writer)?;
        if self.is_stopped.load(Ordering::Relaxed) {
            Err(Error::Fenced)
        } else {
            Ok(manifest.epoch())
        }
    }

    fn update(&self, update: Update) -> Result<()> {
        self.archive.commit(&Edit::Update { writer: self.writer, update })
    }

    fn new_layer(&self, kind: LayerKind, range: (Timestamp, Timestamp)) -> Result<LayerWriter<'_>> {
        Ok(LayerWriter::new(self.archive.objects(), &self.tuning, self.epoch()?, kind, range))
    }

    /// Updates the cluster's configuration and clock offset in the manifest, if they have changed.
    /// Must be called before the first snapshot, and before archiving any commit that depends on
    /// the new values.
    pub fn describe(&self, mut shape: ClusterShape, ahead_of_wall: Duration) -> Result<()> {
        let manifest = self.archive.manifest();
        // Keep the `parent` (the cluster that this one was restored from) that the archive already
        // records, because only the node that ran the restore knows it.
        shape.parent = shape.parent.or(manifest.shape().parent);
        if *manifest.shape() != shape && manifest.shape().version <= shape.version {
            self.update(Update::Describe(shape))?;
        }
        if let Some(ring) = self.archive.objects().key_ring() {
            ring.start()?;
        }
        let nanos = u64::try_from(ahead_of_wall.as_nanos()).unwrap_or(0);
        if manifest.clock().is_outdated_by(nanos) {
            // A new clock offset applies from the archive's end timestamp onwards. That timestamp
            // lags behind while there are no commits, and the old offset still applies to this idle
            // period. So advance the end timestamp first.
            self.store_idle_time()?;
            self.update(Update::SetClockOffset { nanos })?;
        }
        Ok(())
    }

    fn store_idle_time(&self) -> Result<()> {
        let mut slot = self.stream.lock();
        let Some(Shipping { stream, stored: from }) = slot.take() else { return Ok(()) };
        let tip = stream.position().clone();
        let stored = tip.watermark;
        if stored > from {
            self.update(Update::Append { from, tip, layer: None })?;
        }
        *slot = Some(Shipping { stream, stored });
        Ok(())
    }

    /// The timestamp up to which every commit is known to be archived. It can be later than the end
    /// timestamp that the archive's manifest records, if there were no commits between the two
    /// timestamps. Does not block.
    pub fn checked_until(&self) -> Timestamp {
        *self.checked_until.lock()
    }

    /// Archives the next batch of the commits that local storage has applied. Returns whether more
    /// are waiting.
    pub fn ship(&self) -> Result<bool> {
        self.ship_after(Duration::ZERO)
    }

    /// Like [`Archiver::ship`], but if there are no new commits, advances the archive's end
    /// timestamp only once per [`Archive::idle_interval`].
    pub fn ship_if_due(&self) -> Result<bool> {
        self.ship_after(self.archive.idle_interval().unwrap_or_default())
    }

    fn ship_after(&self, idle: Duration) -> Result<bool> {
        let mut slot = self.stream.lock();
        let Shipping { mut stream, mut stored } = match slot.take() {
            Some(shipping) => shipping,
            None => {
                let tip = self.archive.refresh()?.tip().ok_or(Error::Fenced)?.clone();
                Shipping { stored: tip.watermark, stream: CommitStream::new(tip) }
            }
        };
        if stream.position().heads.is_empty() {
            let position = history::with_heads(stream.position().clone(), &*self.source.journals)?;
            stream = CommitStream::new(position);
        }
        let (from, watermark) = (stored, self.source.storage.watermark());
        let commits = stream.pull(&*self.source.journals, watermark, self.tuning.batch_bytes)?;
        let tip = stream.position().clone();
        let reached = tip.watermark;
        let is_due = !commits.is_empty() || Duration::from_nanos(reached.nanos_since(from)) >= idle;
        if reached > from && is_due {
            let mut writer = self.new_layer(LayerKind::Log { level: 0 }, (from, reached))?;
            write_commits(&commits, &mut writer)?;
            drop(commits);
            let layer = Some(Arc::new(writer.finish()?)).filter(|layer| !layer.files.is_empty());
            self.update(Update::Append { from, tip, layer })?;
            stored = reached;
        }
        *self.checked_until.lock() = reached;
        *slot = Some(Shipping { stream, stored });
        Ok(reached < watermark)
    }
}

enum Operation<'a> {
    Write(Option<&'a [u8]>),
    Add(&'a [Delta]),
}

fn write_commits(commits: &[DeliveredTransaction], writer: &mut LayerWriter<'_>) -> Result<()> {
    let mut operations = Vec::with_capacity(commits.iter().map(|commit| commit.keys()).sum());
    for commit in commits {
        let writes = commit.writes.iter().map(|one| (one.key, Operation::Write(one.value)));
        let deltas =
            commit.row_deltas.iter().map(|one| (&one.key[..], Operation::Add(&one.deltas)));
        let archived = writes.chain(deltas).filter(|(key, _)| is_archived(key));
        operations.extend(archived.map(|(key, operation)| (key, commit.tau_commit, operation)));
    }
    // The sort is stable, so each key's operations stay in commit order.
    operations.sort_by_key(|(key, ..)| *key);
    let mut change = Change::default();
    for of_key in operations.chunk_by(|left, right| left.0 == right.0) {
        change.clear();
        for at_once in of_key.chunk_by(|left, right| left.1 == right.1) {
            for (.., operation) in at_once {
                match operation {
                    Operation::Write(value) => change.write(*value),
                    Operation::Add(deltas) => change.add_deltas(deltas)?,
                }
            }
            writer.push(Record {
                key: at_once[0].0,
                tau: at_once[0].1,
                change: change.encoded(),
            })?;
        }
    }
    Ok(())
}
