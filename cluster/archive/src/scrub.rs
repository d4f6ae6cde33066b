//! The scrubber checks the archive for damage and repairs it. It runs in the background while the
//! archiver runs.
//!
//! A damaged header, key ring, manifest or pin object is rewritten from memory. For a damaged layer
//! (a set of data files), the scrubber only records the damage in the manifest. That record makes
//! the archiver take a new snapshot. The layer is not deleted: some points in time may still be
//! restorable from its intact files and blocks, or from a copy that an operator puts back.

use std::sync::Arc;
use std::time::Duration;

use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::idle::LONG_INTERVAL;
use crate::layer::{Layer, LayerId, LayerReader};
use crate::manifest::{Edit, Manifest, ManifestLog, pins, separate_damage};
use crate::verify::incomplete_layers;

/// A scrubbing round ends once it has verified `ROUND_FILES` layer files or `ROUND_BYTES` bytes.
const ROUND_FILES: u64 = 32;
const ROUND_BYTES: u64 = 4 << 20;
/// The maximum rates at which scrubbing may load the store. The pause between scrubbing rounds is
/// chosen to stay below them.
const OBJECTS_PER_SECOND: u64 = 10;
const BYTES_PER_SECOND: u64 = 1 << 20;
const MIN_PAUSE: Duration = Duration::from_secs(5);
/// A store may charge for requests and bytes, so scrubbing slows down over time. The pause between
/// rounds is multiplied by a factor that starts at 1. The factor grows by 1 every `ROUNDS_PER_STEP`
/// rounds, up to `MAX_PAUSE_FACTOR`.
const ROUNDS_PER_STEP: u32 = 12;
const MAX_PAUSE_FACTOR: u32 = 60;
/// On a store that charges for requests, the scrubber lists the layer files at this interval by
/// default. The minimum pause between full scrubbing rounds also starts from this value. It doubles
/// after each round, up to `METERED_BUSY_PAUSE` or `METERED_IDLE_PAUSE`.
const METERED_LISTING: Duration = Duration::from_secs(60);
const METERED_BUSY_PAUSE: Duration = Duration::from_mins(15);
const METERED_IDLE_PAUSE: Duration = Duration::from_hours(6);
/// The number of object names that one S3 list request returns at most.
const NAMES_PER_LISTING: u64 = 1_000;

/// Checks an archive in rounds, each of which verifies the next few layer files.
#[derive(Default)]
pub struct Scrubber {
    /// The layer file that was verified last.
    position: Option<(LayerId, usize)>,
    rounds: u32,
    /// The time since the last scrubbing round. On a store that charges for requests, the next
    /// round does not start before this time reaches `pause`, the delay that the last round
    /// returned.
    waited: Duration,
    pause: Duration,
}

impl Scrubber {
    /// Runs a scrubbing round, and returns the pause before the next call. On a store that charges
    /// for requests, most calls only list the layer files and check their sizes.
    pub fn run(&mut self, archive: &Archive) -> Result<Duration> {
        if !archive.objects().store().is_metered() {
            return self.round(archive);
        }
        let (manifest, idle) = (archive.manifest(), archive.idle_interval());
        let longest =
            if idle == Some(LONG_INTERVAL) { METERED_IDLE_PAUSE } else { METERED_BUSY_PAUSE };
        let doubled = METERED_LISTING.saturating_mul(2_u32.saturating_pow(self.rounds));
        if self.rounds == 0 || self.waited >= self.pause.max(doubled.min(longest)) {
            self.pause = self.round(archive)?;
            self.waited = Duration::ZERO;
        } else {
            for (layer, damage) in incomplete_layers(archive, &manifest)? {
                report(archive, &layer, &damage)?;
            }
        }
        let files: usize = manifest.layers().values().map(|layer| layer.files.len()).sum();
        let listings = 1 + files as u32 / NAMES_PER_LISTING as u32;
        let pause = (idle.unwrap_or(METERED_LISTING) * listings).min(longest);
        self.waited += pause;
        Ok(pause)
    }

    /// Checks the header, the manifest, the pin objects and the sizes of all layer files, and
    /// verifies the checksums of the next few files. Returns the pause before the next round.
    fn round(&mut self, archive: &Archive) -> Result<Duration> {
        let objects = archive.objects();
        if let Some(damage) = objects.repair_header()? {
            archive.note_repair(&damage);
        }
        if let Some(ring) = objects.key_ring() {
            // Write no ring into an archive that has replaced this one.
            objects.check_identity()?;
            if let Some(damage) = ring.repair()? {
                archive.note_repair(&damage);
            }
        }
        let (damage, edits) = ManifestLog::find_damage(objects, archive.with_log(|log| log.end()))?;
        if let Some(damage) = damage {
            tracing::error!(%damage, "writing the archive's manifest again");
            archive.with_log(ManifestLog::rewrite)?;
            archive.note_repair(&damage);
        }
        let listed = pins::list(objects)?;
        let manifest = archive.refresh()?;
        if let Some(cause) = manifest.loss() {
            return Err(cause.clone());
        }
        let end = archive.with_log(|log| log.end());
        if let Some(damage) = pins::reconcile(objects, &manifest, &listed, end)? {
            archive.note_repair(&damage);
        }
        for (layer, damage) in incomplete_layers(archive, &manifest)? {
            report(archive, &layer, &damage)?;
        }
        let (files, bytes) = self.verify_next_files(archive, &manifest)?;
        let listings = manifest.layers().len() as u64 / NAMES_PER_LISTING;
        let requests = edits + listed.len() as u64 + listings + files;
        let seconds = (requests / OBJECTS_PER_SECOND).max(bytes / BYTES_PER_SECOND);
        let factor = (1 + self.rounds / ROUNDS_PER_STEP).min(MAX_PAUSE_FACTOR);
        self.rounds = self.rounds.saturating_add(1);
        Ok(Duration::from_secs(seconds).max(MIN_PAUSE) * factor)
    }

    /// Verifies the next layer files, continuing after the last one verified. Returns the number of
    /// files and bytes read.
    fn verify_next_files(&mut self, archive: &Archive, manifest: &Manifest) -> Result<(u64, u64)> {
        let all = manifest.layers().values();
        let all = all.flat_map(|layer| (0..layer.files.len()).map(move |file| (layer, file)));
        let (done, due): (Vec<_>, Vec<_>) =
            all.partition(|(layer, file)| Some((layer.id, *file)) <= self.position);
        let (mut files, mut bytes) = (0, 0);
        for (layer, file) in due.into_iter().chain(done) {
            if files == ROUND_FILES || bytes >= ROUND_BYTES {
                break;
            }
            (files, bytes) = (files + 1, bytes + layer.files[file].end);
            self.position = Some((layer.id, file));
            let reader = LayerReader::history(archive.objects().clone(), layer.clone());
            if let Err(damage) = separate_damage(reader.check_file(file))? {
                report(archive, layer, &damage)?;
            }
        }
        Ok((files, bytes))
    }
}

fn report(archive: &Archive, layer: &Arc<Layer>, damage: &Error) -> Result<()> {
    // Report nothing if the manifest already records damage up to this layer's end. Also report
    // nothing if the layer is no longer in the manifest. Such a layer was deleted on purpose, for
    // example when the last pin that needed it was removed, so its missing files are not damage.
    if archive.manifest().damaged_until() >= Some(layer.to)
        || !archive.refresh()?.layers().contains_key(&layer.id)
    {
        return Ok(());
    }
    tracing::error!(%damage, "some times cannot be restored; run quorate backup verify");
    archive.commit(&Edit::ReportDamage { until: layer.to })
}
