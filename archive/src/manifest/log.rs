//! Stores the manifest as numbered edits and checkpoints, using nothing but create-only writes.
//!
//! Whoever creates `edits/N` has made the N-th edit. `checkpoints/N` is the manifest after it. The last two checkpoints
//! and the edits after the older one are kept, so one damaged checkpoint loses nothing.
//!
//! A deleted number can be created again by a writer that was stalled. Edits are deleted only up to a checkpoint, so
//! every read and write ends by listing the checkpoints. If there is a new one, it starts over from there.

use std::sync::Arc;

use super::{Edit, Manifest};
use crate::envelope::Objects;
use crate::error::{Error, Result};
use crate::layer::Layer;
use crate::store::{Store, map_concurrently};

const EDITS: &str = "edits";
const CHECKPOINTS: &str = "checkpoints";
/// Edits between checkpoints: more as the manifest grows, which keeps the cost per edit flat.
const MIN_EDITS: usize = 32;
const MAX_EDITS: usize = 1024;
const FILES_PER_EDIT: usize = 64;
/// Races that an operation may lose.
const ATTEMPTS: usize = 100;

fn name(folder: &str, number: u64) -> String {
    format!("{folder}/{number:020}")
}

/// Also that of an interrupted upload, whose name has a suffix.
fn number_of(name: &str) -> Option<u64> {
    name.split_once('/')?.1.get(..20)?.parse().ok()
}

fn numbers(store: &dyn Store, folder: &str) -> Result<Vec<u64>> {
    let complete = |(found, _): &(String, u64)| {
        number_of(found).filter(|number| name(folder, *number) == *found)
    };
    let mut numbers: Vec<u64> = store.list(folder)?.iter().filter_map(complete).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

fn contended() -> Error {
    Error::Unavailable("the manifest keeps changing".to_owned())
}

pub struct ManifestLog {
    objects: Arc<Objects>,
    manifest: Arc<Manifest>,
    /// The last edit in `manifest`.
    number: u64,
    /// The newest checkpoint.
    checkpoint: Option<u64>,
}

impl ManifestLog {
    pub fn exists(store: &dyn Store) -> Result<bool> {
        Ok(!numbers(store, CHECKPOINTS)?.is_empty())
    }

    pub fn load(objects: Arc<Objects>) -> Result<ManifestLog> {
        let store = objects.store();
        for _ in 0..ATTEMPTS {
            let checkpoints = numbers(store, CHECKPOINTS)?;
            let checkpoint = checkpoints.last().copied();
            let number = numbers(store, EDITS)?.pop().max(checkpoint).unwrap_or(0);
            let mut read = Self::replay(&objects, checkpoint, number);
            if read.as_ref().is_err_and(Error::is_damage) {
                read = Self::replay(&objects, checkpoints.iter().rev().nth(1).copied(), number)
                    .or(read);
            }
            if numbers(store, CHECKPOINTS)?.pop() == checkpoint {
                objects.check_identity()?;
                return Ok(ManifestLog { objects, manifest: Arc::new(read?), number, checkpoint });
            }
        }
        Err(contended())
    }

    fn replay(objects: &Objects, checkpoint: Option<u64>, last: u64) -> Result<Manifest> {
        let mut manifest = match checkpoint {
            Some(number) => objects.read(&name(CHECKPOINTS, number))?,
            None => Manifest::default(),
        };
        for first in (checkpoint.unwrap_or(0) + 1..=last).step_by(MAX_EDITS) {
            let names: Vec<String> =
                (first..=last).take(MAX_EDITS).map(|number| name(EDITS, number)).collect();
            let edits =
                map_concurrently(objects.store(), &names, |name| objects.read::<Edit>(name))?;
            for (name, edit) in names.iter().zip(&edits) {
                manifest.apply(edit).map_err(|error| Error::damaged(name, error))?;
            }
        }
        Ok(manifest)
    }

    pub fn manifest(&self) -> &Arc<Manifest> {
        &self.manifest
    }

    /// Adopts `manifest` as the state after edit `number`, or reloads and returns `false`.
    fn confirm(&mut self, manifest: Arc<Manifest>, number: u64) -> Result<bool> {
        let is_current = numbers(self.objects.store(), CHECKPOINTS)?.pop() == self.checkpoint;
        match is_current {
            true => (self.manifest, self.number) = (manifest, number),
            false => *self = ManifestLog::load(self.objects.clone())?,
        }
        Ok(is_current)
    }

    /// Reads the edits that others have made.
    pub fn refresh(&mut self) -> Result<()> {
        let (mut manifest, mut number) = (self.manifest.clone(), self.number);
        loop {
            let edit = self.objects.read(&name(EDITS, number + 1));
            match edit.and_then(|edit| Arc::make_mut(&mut manifest).apply(&edit)) {
                Ok(_) => number += 1,
                Err(Error::Missing(_)) => return self.confirm(manifest, number).map(drop),
                Err(error @ Error::Unavailable(_)) => return Err(error),
                // Either a stalled writer's edit, which loading skips, or damage, which it reports.
                Err(_) => return ManifestLog::load(self.objects.clone()).map(|log| *self = log),
            }
        }
    }

    /// Makes an edit durable and returns the layers that it has freed.
    pub fn commit(&mut self, edit: &Edit) -> Result<Vec<Arc<Layer>>> {
        for attempt in 0..ATTEMPTS {
            let (mut next, number) = (Manifest::clone(&self.manifest), self.number + 1);
            match next.apply(edit) {
                Err(error) if attempt > 0 => return Err(error),
                Ok(freed) if self.objects.create(&name(EDITS, number), edit)? => {
                    if self.confirm(Arc::new(next), number)? {
                        if let Err(error) = self.checkpoint_if_due() {
                            tracing::warn!(%error, "could not checkpoint the archive's manifest");
                        }
                        return Ok(freed);
                    }
                }
                _ => self.refresh()?,
            }
        }
        Err(contended())
    }

    fn checkpoint_if_due(&mut self) -> Result<()> {
        let files: usize = self.manifest.layers.values().map(|layer| layer.files.len()).sum();
        let interval = (files / FILES_PER_EDIT).clamp(MIN_EDITS, MAX_EDITS) as u64;
        if self.checkpoint.is_some_and(|last| self.number < last + interval)
            || !self.objects.create(&name(CHECKPOINTS, self.number), &self.manifest)?
        {
            return Ok(());
        }
        let Some(previous) = self.checkpoint.replace(self.number) else { return Ok(()) };
        let store = self.objects.store();
        let names = [store.list(CHECKPOINTS)?, store.list(EDITS)?]
            .concat()
            .into_iter()
            .map(|(name, _)| name);
        store.delete(
            names.filter(|name| number_of(name).is_some_and(|number| number < previous)).collect(),
        )
    }

    /// Verifies the checksums of all edits and checkpoints, also those that loading does not need.
    pub fn check_objects(objects: &Objects) -> Result<()> {
        for folder in [CHECKPOINTS, EDITS] {
            map_concurrently(objects.store(), &numbers(objects.store(), folder)?, |number| {
                match objects.read::<()>(&name(folder, *number)) {
                    Err(Error::Missing(_)) => Ok(()),
                    other => other,
                }
            })?;
        }
        Ok(())
    }
}
