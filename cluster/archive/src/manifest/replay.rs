//! Reads the manifest from its checkpoints and edits, even if some of them are damaged or missing.
//!
//! If a checkpoint is lost, the checkpoint before it is used. If an edit is lost, the copy of it in
//! the next edit is used. If that copy is lost too, the manifest is complete only up to the
//! previous edit, and [`super::salvage`] recovers what it can from the later edits.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::salvage::{Damage, Loss};
use super::{Edit, Manifest, pins};
use crate::envelope::Objects;
use crate::error::{Error, Result};
use crate::layer::{self, LayerId};
use crate::store::{Store, map_concurrently};

pub(super) const EDITS: &str = "edits";
pub(super) const CHECKPOINTS: &str = "checkpoints";

pub(super) fn name(folder: &str, number: u64) -> String {
    format!("{folder}/{number:020}")
}

/// Parses the sequence number from the name of a manifest object. Any suffix, such as that of an
/// interrupted upload, is ignored.
pub(super) fn number_of(name: &str) -> Option<u64> {
    name.split_once('/')?.1.get(..20)?.parse().ok()
}

pub(super) fn numbers(store: &dyn Store, folder: &str) -> Result<Vec<u64>> {
    let complete = |(found, _): &(String, u64)| {
        number_of(found).filter(|number| name(folder, *number) == *found)
    };
    let mut numbers: Vec<u64> = store.list(folder)?.iter().filter_map(complete).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Moves an error about a damaged or missing object into the inner result, `Ok(Err(_))`. Other
/// errors, such as an outage, say nothing about the object and stay in the outer `Err`.
pub(crate) fn separate_damage<T>(read: Result<T>) -> Result<Result<T>> {
    match read {
        Err(error) if !error.is_damage() => Err(error),
        read => Ok(read),
    }
}

/// Decodes the contents of a manifest object. If the contents have a valid checksum but cannot be
/// decoded, the error says that they have a newer format. Reporting them as damage would let a
/// repair overwrite the object.
pub(super) fn decode<'a, T: Deserialize<'a>>(name: &str, plain: &'a [u8]) -> Result<(T, &'a [u8])> {
    postcard::take_from_bytes(plain).map_err(|error| {
        Error::Incompatible(format!("cannot decode {name} ({error:?}); use a newer Quorate"))
    })
}

pub(super) fn read_manifest(objects: &Objects, name: &str) -> Result<Manifest> {
    Ok(decode(name, &objects.read(name)?)?.0)
}

/// Reads the manifest edit `number`. Also returns the redundant copy of the previous edit, if the
/// object contains one.
pub(super) fn read_edit(objects: &Objects, number: u64) -> Result<(Edit, Option<Edit>)> {
    let name = name(EDITS, number);
    let plain = objects.read(&name)?;
    let (edit, rest) = decode(&name, &plain)?;
    Ok((edit, if rest.is_empty() { None } else { Some(decode(&name, rest)?.0) }))
}

/// Reads the manifest edits numbered above `base`. Returns the readable edits and the errors of the
/// unreadable ones, each keyed by edit number.
fn read_edits(
    objects: &Objects,
    listed: &[u64],
    base: u64,
) -> Result<(BTreeMap<u64, Edit>, BTreeMap<u64, Error>)> {
    let listed = &listed[listed.partition_point(|number| *number <= base)..];
    let reads = map_concurrently(objects.store(), listed, |number| {
        separate_damage(read_edit(objects, *number))
    })?;
    let (mut edits, mut errors, mut expected) = (BTreeMap::new(), BTreeMap::new(), base + 1);
    for (&number, read) in listed.iter().zip(reads) {
        if number != expected {
            errors.insert(expected, Error::Missing(name(EDITS, expected)));
        }
        expected = number.saturating_add(1);
        match read {
            Ok((edit, copy)) => {
                edits.insert(number, edit);
                // Each edit contains a copy of its predecessor. Prefer that copy to the stored
                // predecessor, because a lost edit's number may have been reused by another writer.
                edits.extend(copy.filter(|_| number - 1 > base).map(|copy| (number - 1, copy)));
            }
            Err(error) => drop(errors.insert(number, error)),
        }
    }
    Ok((edits, errors))
}

/// Lists the numbers of the stored edits. A listing can miss a concurrently created edit and still
/// include the next one, so a listing with a gap is repeated once.
fn list_edits(store: &dyn Store, base: u64) -> Result<Vec<u64>> {
    let mut listed = numbers(store, EDITS)?;
    let last = listed.last().copied().unwrap_or(0);
    if (listed.iter().filter(|number| **number > base).count() as u64) < last.saturating_sub(base) {
        listed = numbers(store, EDITS)?;
        listed.retain(|number| *number <= last);
    }
    Ok(listed)
}

pub(super) struct Replayed {
    pub manifest: Manifest,
    /// The highest number of any stored edit or checkpoint.
    pub number: u64,
    /// The last stored manifest edit, which has the number `self.number`. `None` if it was not
    /// read.
    pub last_edit: Option<Edit>,
}

/// Rebuilds the manifest from the newest readable checkpoint and the edits after it. The caller
/// must discard the result if a new checkpoint has appeared since `checkpoints` was listed.
pub(super) fn replay(objects: &Objects, checkpoints: &[u64]) -> Result<Replayed> {
    let store = objects.store();
    let (mut base, mut manifest, mut bad_checkpoint) = (0, Manifest::default(), None);
    for &number in checkpoints.iter().rev() {
        match separate_damage(read_manifest(objects, &name(CHECKPOINTS, number)))? {
            Ok(read) => {
                (base, manifest) = (number, read);
                break;
            }
            Err(error) => bad_checkpoint = bad_checkpoint.or(Some(error)),
        }
    }
    let listed = list_edits(store, base)?;
    let number = listed.last().max(checkpoints.last()).copied().unwrap_or(0);
    let (mut edits, mut errors) = read_edits(objects, &listed, base)?;

    let mut next = base + 1;
    while let Some(edit) = edits.get(&next) {
        if let Err(error) = manifest.apply(edit) {
            errors.insert(next, Error::damaged(&name(EDITS, next), error));
            break;
        }
        next += 1;
    }
    // Detect whether the manifest's last edits were deleted. The edit with the same number as the
    // newest checkpoint is always kept, so the listed edits must reach that number. Also, if data
    // files exist, there must be at least one edit.
    let has_lost_its_end =
        listed.last() < checkpoints.last() || number == 0 && !store.list(layer::FOLDER)?.is_empty();
    // Each pin (a point in time that the archive must keep) also has a copy outside the manifest.
    // The copy records the manifest's last edit number at the time of writing. If that number is
    // above the last listed edit, an edit was either lost or created after the listing. List the
    // edits again to tell which.
    let has_lost_a_pin = next > number
        && manifest.keeps_copies()
        && pins::last_edit_of_unknown(objects, &manifest)? > number
        && numbers(store, EDITS)?.pop() <= Some(number);
    if has_lost_a_pin {
        errors.insert(next, Error::Missing(name(EDITS, next)));
    } else if next > number && !has_lost_its_end {
        let cause = bad_checkpoint.or(errors.into_values().next());
        manifest.damage = cause.map(|cause| Damage { cause, loss: None });
        return Ok(Replayed { manifest, number, last_edit: edits.remove(&number) });
    }

    let cause = bad_checkpoint.filter(|_| next == 1).or(errors.remove(&next));
    let cause = cause.unwrap_or_else(|| Error::Missing(name(EDITS, next.min(number).max(1))));
    let (complete_until, later) = (manifest.end(), edits.split_off(&next));
    later.values().for_each(|edit| manifest.salvage(edit));
    pins::read_all(objects)?.into_iter().for_each(|pin| manifest.salvage_pin(pin));
    let files = store.list(layer::FOLDER)?;
    let epochs = files.iter().filter_map(|(name, _)| Some(LayerId::of_file(name)?.epoch));
    manifest.epoch = epochs.fold(manifest.epoch, u64::max);
    manifest.conclude_salvage(cause, Loss { complete_until, later_edits: later.len() });
    Ok(Replayed { manifest, number, last_edit: None })
}
