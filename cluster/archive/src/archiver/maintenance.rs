//! The archive's maintenance: runs the merge, snapshot and expiry jobs that [`crate::compaction`]
//! chooses, and deletes the orphaned files that crashes have left.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::Timestamp;
use protocol::long_timers;
use protocol::storage::Direction;

use super::Archiver;
use crate::change::Change;
use crate::compaction::{Job, level, next_job, next_merge};
use crate::error::{Error, Result};
use crate::layer::{self, Cursor, KeyRange, Layer, LayerId, LayerKind, LayerReader, Merge, Record};
use crate::manifest::{Edit, Update};
use crate::source;

const SWEEP_INTERVAL_NANOS: u64 = 3_600 * 1_000_000_000;
/// While deletions fail, the interval between sweeps doubles from this one to the usual one.
const FIRST_RETRY_NANOS: u64 = 5 * 1_000_000_000;

/// The last sweep could not delete all orphaned files. That delays no other job, because a bucket
/// that protects its objects can refuse for weeks.
pub(super) struct FailedDeletion {
    error: Error,
    retry_nanos: u64,
}

type RowSink<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<()>;

impl Archiver {
    /// Runs one maintenance job. Returns `false` if there is nothing to do now. Data before
    /// `cutoff`, which comes from [`crate::ExpiryClock`], may expire.
    pub fn maintain(&self, cutoff: Timestamp) -> Result<bool> {
        let mut swept_at = self.swept_at.lock();
        let manifest = self.archive.manifest();
        let tip = manifest.tip().ok_or(Error::Fenced)?.watermark;
        let usual = long_timers::nanos(SWEEP_INTERVAL_NANOS);
        let retry = self.failed_deletion.lock().as_ref().map(|failed| failed.retry_nanos);
        let interval = retry.map_or(usual, |retry| retry.min(usual));
        if swept_at.is_none_or(|last| tip.nanos_since(last) >= interval) {
            let failure = self.archive.objects().store().delete(self.find_orphans()?).err();
            let retry_nanos = if retry.is_some() { interval * 2 } else { FIRST_RETRY_NANOS };
            *self.failed_deletion.lock() =
                failure.map(|error| FailedDeletion { error, retry_nanos });
            *swept_at = Some(tip);
            return Ok(true);
        }
        let done = match next_job(&manifest, &self.tuning, cutoff) {
            None => {
                self.has_failed.store(false, Ordering::Relaxed);
                return Ok(false);
            }
            Some(Job::Capture(at)) if self.source.rows.watermark() < at => return Ok(false),
            Some(Job::Capture(at)) => self.snapshot(at, |sink| {
                source::scan(&*self.source.rows, at, sink)?;
                Ok(self.source.storage.verify_rows()?)
            }),
            Some(Job::Consolidate(at)) => {
                self.consolidate(at).or_else(|error| self.report_damage(error, at))
            }
            Some(Job::Merge(layers)) => self.merge_or_report_damage(&layers),
            Some(Job::Expire(cutoff)) => self.update(Update::Expire { cutoff }),
        };
        self.has_failed.store(done.is_err(), Ordering::Relaxed);
        // After a failure, clear `swept_at`, so that the next call starts with a sweep, which
        // deletes orphaned files. The failed job may have left a manifest edit with an unknown
        // outcome. The sweep commits another edit, after which that outcome is known.
        done.map(|()| true).inspect_err(|_| *swept_at = None)
    }

    /// Whether the last maintenance job failed. A successful sweep of orphaned files does not reset
    /// this.
    pub fn has_failed_job(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Why the last sweep could not delete all orphaned files.
    pub fn deletion_error(&self) -> Option<Error> {
        self.failed_deletion.lock().as_ref().map(|failed| failed.error.clone())
    }

    /// Lists the layer files that the manifest does not list. To make their deletion safe, it first
    /// advances the archive's epoch, at a moment when no layer is being uploaded. The manifest
    /// accepts only layers that were written in the current epoch, so no later edit can refer to a
    /// deleted file.
    fn find_orphans(&self) -> Result<Vec<String>> {
        let shipping = self.stream.lock();
        self.archive.commit(&Edit::Claim { writer: self.writer, epoch: self.epoch()? + 1 })?;
        let manifest = self.archive.manifest();
        drop(shipping);
        // If the manifest records damage, one of its edits may have been lost. That edit may refer
        // to files that earlier archivers wrote, so keep those files.
        let first = manifest.damaged_until().map_or(0, |_| self.archive.epoch_at_open() + 1);
        let is_orphan = |id: LayerId| {
            (first..manifest.epoch()).contains(&id.epoch) && !manifest.layers().contains_key(&id)
        };
        let store = self.archive.objects().store();
        let names = store.list(layer::FOLDER)?.into_iter().map(|(name, _)| name);
        Ok(names.filter(|name| LayerId::of_file(name).is_some_and(is_orphan)).collect())
    }

    /// If `error` reports damaged data, records the damage in the manifest, which schedules a new
    /// snapshot from the cluster's storage. Returns any other error.
    fn report_damage(&self, error: Error, until: Timestamp) -> Result<()> {
        if !error.is_damage() {
            return Err(error);
        }
        // Check that this process is still the active archiver. If another archiver has replaced
        // it, that archiver may have deleted the job's input, which is not damage.
        self.archive.refresh()?.check_writer(self.writer)?;
        tracing::error!(%error, "some times cannot be restored; run quorate backup verify");
        self.archive.commit(&Edit::ReportDamage { until })
    }

    fn consolidate(&self, at: Timestamp) -> Result<()> {
        let mut rows = self.archive.image(at)?.rows(&KeyRange::default(), Direction::Ascending)?;
        self.snapshot(at, |sink| {
            while let Some((key, value)) = rows.next_row()? {
                sink(key, value)?;
            }
            Ok(())
        })
    }

    fn snapshot(
        &self,
        at: Timestamp,
        produce: impl FnOnce(RowSink<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut writer = self.new_layer(LayerKind::Snapshot, (at, at))?;
        let mut change = Change::default();
        produce(&mut |key, value| {
            change.write(Some(value));
            if writer.push(Record { key, tau: Timestamp::ZERO, change: change.encoded() })? {
                self.between_files(at)?;
            }
            Ok(())
        })?;
        metrics::counter!("quorate_backup_snapshots_total").increment(1);
        self.update(Update::AddLayer(Arc::new(writer.finish()?)))
    }

    /// Merges small log layers, so that they do not pile up while a long maintenance job is
    /// running. Only layers after `busy_until` are merged. The long job calls this function between
    /// two of its output files. Large layers are not merged, because merging them could keep the
    /// long job from finishing.
    fn between_files(&self, busy_until: Timestamp) -> Result<()> {
        self.epoch()?;
        let manifest = self.archive.manifest();
        let is_large = |layer: &&Arc<Layer>| {
            layer.raw_bytes >= (self.tuning.file_bytes / self.tuning.fan_in) as u64
        };
        let barriers = manifest.log_from(busy_until).filter(is_large).chain(manifest.snapshots());
        let after = barriers.map(|layer| layer.to).fold(busy_until, Timestamp::max);
        next_merge(&manifest, &self.tuning, after)
            .map_or(Ok(()), |layers| self.merge_or_report_damage(&layers))
    }

    fn merge_or_report_damage(&self, layers: &[Arc<Layer>]) -> Result<()> {
        let range = (layers[0].from, layers[layers.len() - 1].to);
        self.merge(layers, range).or_else(|error| self.report_damage(error, range.1))
    }

    fn merge(&self, layers: &[Arc<Layer>], range: (Timestamp, Timestamp)) -> Result<()> {
        let cursors = layers.iter().map(|layer| {
            let reader = LayerReader::history(self.archive.objects().clone(), layer.clone());
            Cursor::open(&reader, &KeyRange::default(), Direction::Ascending, layers.len())
        });
        let mut input = Merge::new(cursors.collect::<Result<_>>()?, Direction::Ascending);
        let mut writer =
            self.new_layer(LayerKind::Log { level: level(&layers[0]).saturating_add(1) }, range)?;
        // Each record holds the net change of its key since the start of its own layer. In the
        // merged layer, a record must hold the net change since the start of the first input layer.
        // So keep in `base` the net change of the current key over all earlier input layers, and
        // apply each record on top of it.
        let (mut base, mut change) = (Change::default(), Change::default());
        let (mut key, mut previous_layer) = (Vec::new(), 0);
        while let Some((layer, record)) = input.peek() {
            if record.key != key {
                record.key.clone_into(&mut key);
                base.clear();
            } else if layer != previous_layer {
                base.copy_from(&change);
            }
            previous_layer = layer;
            change.copy_from(&base);
            change.then(record.change)?;
            if writer.push(Record { change: change.encoded(), ..record })? {
                self.between_files(range.1)?;
            }
            input.advance()?;
        }
        self.update(Update::AddLayer(Arc::new(writer.finish()?)))
    }
}
