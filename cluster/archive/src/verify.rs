//! Verifies an archive. One check verifies the checksums of all its objects. Another restores the
//! archive and compares a digest of the restored rows with the expected digest.

use std::collections::HashMap;
use std::sync::Arc;

use protocol::Timestamp;
use protocol::storage::{Direction, ReadStorage};
use serde::{Deserialize, Serialize};
use storage::{DiskEngine, Storage, StorageOptions};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::image::Image;
use crate::key_ring::KeyRing;
use crate::layer::{self, KeyRange, Layer, LayerReader};
use crate::manifest::{Edit, Manifest, ManifestLog, pins};
use crate::restore::{OnProgress, load, with_pin};
use crate::source;

/// Count and hash of all archived rows and index entries at one timestamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    pub rows: u64,
    pub hash: u64,
}

impl Digest {
    fn include(&mut self, key: &[u8], value: &[u8]) {
        self.rows += 1;
        self.hash = self.hash.wrapping_add(xxh3_64_with_seed(value, xxh3_64(key)));
    }

    pub fn of_storage(storage: &dyn ReadStorage, at: Timestamp) -> Result<Digest> {
        let mut digest = Digest::default();
        source::scan(storage, at, |key, value| {
            digest.include(key, value);
            Ok(())
        })?;
        Ok(digest)
    }

    pub fn of_image(image: &Image) -> Result<Digest> {
        let (mut digest, mut rows) =
            (Digest::default(), image.rows(&KeyRange::default(), Direction::Ascending)?);
        while let Some((key, value)) = rows.next_row()? {
            digest.include(key, value);
        }
        Ok(digest)
    }
}

/// Records the damage in the manifest, which makes the archiver take a new snapshot. Only logs a
/// warning if this process cannot write to the archive.
fn report_damage(archive: &Archive, until: Timestamp) {
    if let Err(error) = archive.commit(&Edit::ReportDamage { until }) {
        tracing::warn!(%error, "could not record the damage in the archive");
    }
}

/// The layers with a file that is missing or has the wrong size, newest first. The result may
/// include a layer that was deleted legitimately after `manifest` was read.
pub(crate) fn incomplete_layers(
    archive: &Archive,
    manifest: &Manifest,
) -> Result<Vec<(Arc<Layer>, Error)>> {
    let sizes: HashMap<String, u64> =
        archive.objects().store().list(layer::FOLDER)?.into_iter().collect();
    let check =
        |layer: &Arc<Layer>| layer.check_sizes(&sizes).err().map(|error| (layer.clone(), error));
    let mut found: Vec<_> = manifest.layers().values().filter_map(check).collect();
    found.sort_by_key(|(layer, _)| std::cmp::Reverse(layer.to));
    Ok(found)
}

/// Checks for damage that is visible without reading a layer: a lost manifest edit, or a missing or
/// truncated file.
pub fn check_complete(archive: &Archive) -> Result<()> {
    let incomplete = incomplete_layers(archive, &archive.manifest())?;
    let manifest = archive.refresh()?;
    let needed =
        incomplete.into_iter().find(|(layer, _)| manifest.layers().contains_key(&layer.id));
    manifest.loss().cloned().or(needed.map(|(_, error)| error)).map_or(Ok(()), Err)
}

/// Reads and verifies every object, and returns the number of layer files. If several layers are
/// damaged, fails with the error of the newest one.
pub fn check_objects(archive: &Archive) -> Result<usize> {
    let mut layers: Vec<_> = archive.manifest().layers().values().cloned().collect();
    layers.sort_by_key(|layer| std::cmp::Reverse(layer.to));
    for layer in &layers {
        let reader = LayerReader::history(archive.objects().clone(), layer.clone());
        match (0..layer.files.len()).try_for_each(|file| reader.check_file(file)) {
            Err(Error::Missing(_)) if !archive.refresh()?.layers().contains_key(&layer.id) => {}
            Err(error) if error.is_damage() => {
                report_damage(archive, layer.to);
                return Err(error);
            }
            checked => checked?,
        }
    }
    let objects = archive.objects();
    objects.check_header()?;
    objects.key_ring().map(KeyRing::check).transpose()?;
    let (in_log, _) = ManifestLog::find_damage(objects, archive.with_log(|log| log.end()))?;
    let in_pins = pins::find_damage(objects, &pins::list(objects)?)?.pop();
    if let Some(damage) = in_log.or(in_pins.map(|(_, damage)| damage)) {
        return Err(damage);
    }
    Ok(layers.iter().map(|layer| layer.files.len()).sum())
}

/// Restores the database as of `at` into the empty engine `scratch`, and checks the digest of the
/// restored rows. They must match `cluster`, the digest of the source cluster's rows. If `cluster`
/// is `None`, the expected digest is computed by reading the archive again.
pub fn check_restore(
    archive: &Archive,
    at: Timestamp,
    cluster: Option<Digest>,
    scratch: DiskEngine,
    on_progress: OnProgress<'_>,
) -> Result<Digest> {
    let expected = with_pin(archive, &format!("verify-{}", uuid::Uuid::new_v4()), at, |image| {
        load(image, None, &scratch, &|_| true, on_progress)?;
        cluster.map_or_else(|| Digest::of_image(image), Ok)
    })?;
    let restored =
        Digest::of_storage(&*Storage::open(Arc::new(scratch), StorageOptions::default())?, at)?;
    if restored != expected {
        report_damage(archive, archive.manifest().tip().map_or(at, |tip| tip.watermark));
        return Err(Error::Inconsistent(format!(
            "the restore has {} rows with checksum {:016x}, but {} rows with checksum {:016x} were expected",
            restored.rows, restored.hash, expected.rows, expected.hash
        )));
    }
    Ok(restored)
}
