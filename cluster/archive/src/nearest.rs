//! When damage or a seeding makes the requested time unrestorable, finds a time that can be restored.

use std::collections::BTreeSet;

use protocol::Timestamp;

use crate::archive::Archive;
use crate::error::{Error, Result};
use crate::layer::{LayerId, LayerReader};
use crate::manifest::{Manifest, separate_damage};
use crate::time::{Target, WallTime};
use crate::verify::incomplete_layers;

/// When a restore time is unavailable, the error suggests the nearest restorable time. This is the
/// maximum number of bytes of archive layers that are downloaded to verify the suggestion. For the
/// remaining layers, only the file sizes are checked.
const CHECK_BYTES: u64 = 256 << 20;
/// One microsecond in nanoseconds, which is the precision of a [`WallTime`].
const MICROSECOND: u64 = 1_000;

/// Adds the nearest restorable time to an error that names a damaged or missing object.
pub(crate) fn explain(archive: &Archive, at: Timestamp, error: Error) -> Error {
    let (Error::Missing(name) | Error::Damaged { name, .. }) = &error else { return error };
    match search(archive, at, LayerId::of_file(name)) {
        Ok(nearest) => Error::Unrestorable { cause: Box::new(error), nearest },
        Err(failure) => {
            tracing::warn!(%failure, "could not find the nearest restorable time");
            error
        }
    }
}

/// The last time before `at` at which the cluster was not seeding. If the archive has none, its latest
/// time, unless the cluster was seeding then too.
pub(crate) fn outside_seeding(archive: &Archive, at: Timestamp) -> Result<Option<WallTime>> {
    let (manifest, key) = (archive.manifest(), crate::seeding_key());
    // The latest wall time up to `limit` that is in a window, and its timestamp.
    let up_to = |limit: Timestamp| {
        let ends = manifest.windows().into_iter().rev().filter(|(first, _)| *first <= limit);
        ends.map(|(_, last)| manifest.wall_time(last.min(limit))).find_map(|time| {
            let tau = manifest.resolve(&Target::Time(time)).ok()?;
            (tau <= limit).then_some((tau, time))
        })
    };
    let mut limit = at;
    while let Some((tau, time)) = up_to(limit) {
        let image = archive.image(tau)?;
        if image.row(&key)?.is_none() {
            return Ok(Some(time));
        }
        // A snapshot does not say when its rows were written.
        let snapshot = manifest.layers_at(tau)?.first().map_or(tau, |layer| layer.to);
        limit = image.changed_at(&key)?.max(snapshot).min(tau).minus_nanos(MICROSECOND);
    }
    let Some((tau, time)) = up_to(Timestamp::MAX) else { return Ok(None) };
    Ok(archive.image(tau)?.row(&key)?.is_none().then_some(time))
}

fn search(archive: &Archive, at: Timestamp, damaged: Option<LayerId>) -> Result<Option<WallTime>> {
    let manifest = archive.refresh()?;
    let incomplete = incomplete_layers(archive, &manifest)?;
    let mut bad: BTreeSet<LayerId> = incomplete.iter().map(|(layer, _)| layer.id).collect();
    bad.extend(damaged);
    let (mut checked, mut budget) = (BTreeSet::new(), CHECK_BYTES);
    // Verify the layers of the nearest candidate, and search again if one is damaged. The loop
    // ends, because every repetition adds a layer to `bad`.
    while let Some((found, time)) = nearest_without(&manifest, at, &bad) {
        let known = bad.len();
        for layer in manifest.layers_at(found)? {
            let Some(left) = budget.checked_sub(layer.stored_bytes()) else { continue };
            if checked.insert(layer.id) {
                budget = left;
                let reader = LayerReader::history(archive.objects().clone(), layer.clone());
                let read = (0..layer.files.len()).try_for_each(|file| reader.check_file(file));
                bad.extend(separate_damage(read)?.is_err().then_some(layer.id));
            }
        }
        if bad.len() == known {
            return Ok(Some(time));
        }
    }
    Ok(None)
}

/// Finds the restorable time nearest to `at` that needs none of the `bad` layers. Returns it as a
/// timestamp and as a wall time.
fn nearest_without(
    manifest: &Manifest,
    at: Timestamp,
    bad: &BTreeSet<LayerId>,
) -> Option<(Timestamp, WallTime)> {
    let (snapshots, mut candidates) = (Vec::from_iter(manifest.snapshots()), Vec::new());
    for (first, last) in manifest.windows() {
        for (index, snapshot) in snapshots.iter().enumerate() {
            let end = snapshots.get(index + 1).map_or(last, |next| next.to.previous().min(last));
            let mut log = manifest.log_from(snapshot.to).take_while(|layer| layer.from < end);
            let end = log.find(|layer| bad.contains(&layer.id)).map_or(end, |layer| layer.from);
            let start = first.max(snapshot.to);
            if start <= end {
                // Try `tau`, the time in `start..=end` that is nearest to `at`. Also try one
                // microsecond earlier and later, because `tau` itself may be unusable for two
                // reasons. Rounding to a wall time may move it out of the range. Or it may be
                // pinned, for example by a named snapshot. A pinned time is restored from the
                // layers that its pin lists, and those may be damaged.
                let tau = at.clamp(start, end);
                candidates.extend([tau, tau.minus_nanos(MICROSECOND), tau.plus_nanos(MICROSECOND)]);
            }
        }
    }
    candidates.sort_by_key(|tau| tau.0.abs_diff(at.0));
    candidates.into_iter().find_map(|tau| {
        let time = manifest.wall_time(tau);
        let found = manifest.resolve(&Target::Time(time)).ok()?;
        let layers = manifest.layers_at(found).ok()?;
        layers.iter().all(|layer| !bad.contains(&layer.id)).then_some((found, time))
    })
}
