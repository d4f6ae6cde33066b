//! Stores a separate copy of the pin of each named snapshot and clone. A pin is a manifest entry
//! that keeps one timestamp restorable. With the copy, that timestamp stays restorable even if the
//! manifest's edits and checkpoints are lost.
//!
//! Each copy is one object with two parts: a manifest that has only that pin, and the number of the
//! last manifest edit at the time of writing. The object is written after the edit that creates the
//! pin. It is read only if an edit is lost or the archive's manifest lacks the pin.

use std::collections::{BTreeMap, BTreeSet};

use super::log::LogEnd;
use super::replay::{decode, read_manifest, separate_damage};
use super::{Manifest, Pin, PinKind};
use crate::envelope::{FIRST_FORMAT, Objects};
use crate::error::{Error, Result};

const FOLDER: &str = "pins";

/// The name of a pin's object. It includes the timestamp, because a pin name can be reused for
/// another timestamp.
fn object_name(name: &str, pin: &Pin) -> String {
    format!("{FOLDER}/{:020}-{name}", pin.at.0)
}

fn lasting(manifest: &Manifest) -> impl Iterator<Item = (&String, &Pin)> {
    manifest.pins.iter().filter(|(_, pin)| pin.kind != PinKind::Restore && manifest.keeps_copies())
}

/// Lists the names of the objects that store pins, oldest pin first.
pub fn list(objects: &Objects) -> Result<Vec<String>> {
    let mut names: Vec<String> =
        objects.store().list(FOLDER)?.into_iter().map(|(name, _)| name).collect();
    // Skip names that contain `#`, which are the temporary files of unfinished uploads.
    names.retain(|name| !name.contains('#'));
    names.sort_unstable();
    Ok(names)
}

/// Writes a pin to its own object in the store, as a redundant copy of the manifest's entry. Writes
/// nothing and returns `false` if the pin is unknown or belongs to a running restore, or if the
/// archive keeps no copies.
pub fn write(objects: &Objects, manifest: &Manifest, name: &str, end: LogEnd) -> Result<bool> {
    let Some((_, pin)) = lasting(manifest).find(|(other, _)| *other == name) else {
        return Ok(false);
    };
    let single = Manifest {
        shape: manifest.shape.clone(),
        clock: manifest.clock.clone(),
        pins: BTreeMap::from([(name.to_owned(), pin.clone())]),
        layers: pin.layers.iter().map(|id| (*id, manifest.layers[id].clone())).collect(),
        ..Manifest::default()
    };
    objects.create(&object_name(name, pin), FIRST_FORMAT, &(single, end.number)).map(|_| true)
}

/// Deletes the separately stored copy of the pin `name`. `manifest` must still contain the pin,
/// because the copy's object name is derived from it.
pub fn delete(objects: &Objects, manifest: &Manifest, name: &str) -> Result<()> {
    match lasting(manifest).find(|(other, _)| *other == name) {
        Some((_, pin)) => objects.store().delete(vec![object_name(name, pin)]),
        None => Ok(()),
    }
}

/// Reads the separately stored copies of the pins, each of which is a manifest with one pin. Skips
/// damaged copies.
pub(super) fn read_all(objects: &Objects) -> Result<Vec<Manifest>> {
    let mut all = Vec::new();
    for name in list(objects)? {
        all.extend(separate_damage(read_manifest(objects, &name))?.ok());
    }
    Ok(all)
}

/// Each stored copy of a pin records the number of the last manifest edit at the time of its
/// writing. Returns the highest of these numbers among the copies whose pins are not in `manifest`,
/// or 0 if there are none. An edit with that number must once have existed, so the caller can use
/// the number to detect lost edits.
pub(super) fn last_edit_of_unknown(objects: &Objects, manifest: &Manifest) -> Result<u64> {
    let known: BTreeSet<String> =
        lasting(manifest).map(|(name, pin)| object_name(name, pin)).collect();
    let mut last = 0;
    for name in list(objects)?.iter().filter(|name| !known.contains(*name)) {
        if let Ok(plain) = separate_damage(objects.read(name))? {
            let ((_, number), _) = decode::<(Manifest, u64)>(name, &plain)?;
            last = number.max(last);
        }
    }
    Ok(last)
}

/// Reads the `listed` pin objects, and returns the name and error of each damaged one.
pub fn find_damage(objects: &Objects, listed: &[String]) -> Result<Vec<(String, Error)>> {
    let mut found = Vec::new();
    for name in listed {
        if let Err(error @ Error::Damaged { .. }) = separate_damage(objects.read(name))? {
            found.push((name.clone(), error));
        }
    }
    Ok(found)
}

/// Deletes and writes the separately stored copies of the pins until they match the pins in
/// `manifest`. `listed` names the existing copies. The caller must list them before it reads
/// `manifest`. This function also repairs damaged copies, and returns the error from reading the
/// first damaged copy.
pub fn reconcile(
    objects: &Objects,
    manifest: &Manifest,
    listed: &[String],
    end: LogEnd,
) -> Result<Option<Error>> {
    let wanted: BTreeMap<String, &String> =
        lasting(manifest).map(|(name, pin)| (object_name(name, pin), name)).collect();
    let damaged = find_damage(objects, listed)?;
    let is_intact = |object: &String| !damaged.iter().any(|(other, _)| other == object);
    let (kept, unwanted): (Vec<String>, Vec<String>) =
        listed.iter().cloned().partition(|object| wanted.contains_key(object) && is_intact(object));
    let repairs = !unwanted.iter().all(is_intact);
    if !unwanted.is_empty()
        && let Err(error) = objects.store().delete(unwanted)
    {
        if repairs {
            return Err(error);
        }
        // A store can refuse deletions for weeks. That must not stop the checks for damage.
        tracing::warn!(%error, "could not delete the copies of deleted pins");
    }
    for (_, name) in wanted.iter().filter(|(object, _)| !kept.contains(object)) {
        write(objects, manifest, name, end)?;
    }
    Ok(damaged.into_iter().next().map(|(_, error)| error))
}
