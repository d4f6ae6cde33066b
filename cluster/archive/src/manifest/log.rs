//! Stores the manifest as numbered edits and checkpoints, using only writes that create a new
//! object.
//!
//! The writer that creates `edits/N` has made the N-th edit. `checkpoints/N` is the manifest after
//! that edit. The last two checkpoints and the edits after the older one are kept, so one damaged
//! checkpoint loses nothing. Each edit contains a copy of its predecessor, so one damaged edit
//! loses nothing unless it is the last.
//!
//! After an old edit has been deleted, a stalled writer can create another edit with the same
//! number. An edit is deleted only after a checkpoint covers it, so this can happen only if a
//! checkpoint has appeared. Every read and write of the manifest therefore ends by listing the
//! checkpoints. If there is a new one, the operation starts over from that checkpoint.

use std::sync::Arc;

use super::replay::{
    CHECKPOINTS, EDITS, Replayed, name, number_of, numbers, read_edit, replay, separate_damage,
};
use super::{Edit, Manifest};
use crate::envelope::Objects;
use crate::error::{Error, Result};
use crate::layer::Layer;
use crate::store::{Store, map_concurrently};

/// The minimum and maximum number of manifest edits between two checkpoints. Between these bounds,
/// the number grows with the size of the manifest. A larger checkpoint is thus written less often,
/// and the average cost per edit stays constant.
const MIN_EDITS: usize = 32;
const MAX_EDITS: usize = 1024;
const FILES_PER_EDIT: usize = 64;
/// How many times a manifest operation is attempted when it keeps losing races with other writers.
const ATTEMPTS: usize = 100;

fn contended() -> Error {
    Error::Unavailable("the manifest keeps changing".to_owned())
}

/// An edit that changes nothing: it removes the pin with the empty name, which never exists.
fn empty_edit() -> Edit {
    Edit::Unpin { name: String::new() }
}

/// How far the manifest's log of edits and checkpoints has been read or written.
#[derive(Clone, Copy, Default)]
pub struct LogEnd {
    /// The number of the last edit applied to the manifest.
    pub(super) number: u64,
    /// The number of the newest checkpoint.
    checkpoint: Option<u64>,
}

pub struct ManifestLog {
    objects: Arc<Objects>,
    manifest: Arc<Manifest>,
    end: LogEnd,
    /// The last manifest edit. It is kept because each edit stores a redundant copy of the edit
    /// before it. `None` if the manifest was loaded from a checkpoint that already includes the
    /// last edit.
    last_edit: Option<Edit>,
}

impl ManifestLog {
    pub fn exists(store: &dyn Store) -> Result<bool> {
        Ok(!numbers(store, CHECKPOINTS)?.is_empty())
    }

    /// Reads the manifest. Succeeds even if objects are damaged; see [`Manifest::loss`].
    pub fn load(objects: Arc<Objects>) -> Result<ManifestLog> {
        let store = objects.store();
        for _ in 0..ATTEMPTS {
            let checkpoints = numbers(store, CHECKPOINTS)?;
            let checkpoint = checkpoints.last().copied();
            let read = replay(&objects, &checkpoints);
            if numbers(store, CHECKPOINTS)?.pop() == checkpoint {
                objects.check_identity()?;
                let Replayed { manifest, number, last_edit } = read?;
                let (manifest, end) = (Arc::new(manifest), LogEnd { number, checkpoint });
                return Ok(ManifestLog { objects, manifest, end, last_edit });
            }
        }
        Err(contended())
    }

    fn reload(&mut self) -> Result<()> {
        ManifestLog::load(self.objects.clone()).map(|log| *self = log)
    }

    pub fn manifest(&self) -> &Arc<Manifest> {
        &self.manifest
    }

    pub fn end(&self) -> LogEnd {
        self.end
    }

    /// Sets the in-memory manifest to `manifest`, the state after edit `number`, and remembers
    /// `edit` as the last edit. If another writer has stored a checkpoint meanwhile, `manifest` may
    /// be outdated. This function then reloads the manifest from the store instead, and returns
    /// `false`.
    fn confirm(
        &mut self,
        manifest: Arc<Manifest>,
        number: u64,
        edit: Option<Edit>,
    ) -> Result<bool> {
        let newest = numbers(self.objects.store(), CHECKPOINTS)?.pop();
        if newest > self.end.checkpoint {
            return self.reload().map(|()| false);
        }
        // If the newest checkpoint has disappeared, check whether the whole archive was replaced,
        // and fail if it was. Otherwise keep the in-memory manifest. The scrubber, which checks and
        // repairs the archive, will rewrite the checkpoint from it.
        if newest < self.end.checkpoint {
            self.objects.check_identity()?;
        }
        (self.manifest, self.end.number, self.last_edit) = (manifest, number, edit);
        Ok(true)
    }

    /// Reads the edits that others have made.
    pub fn refresh(&mut self) -> Result<()> {
        if self.manifest.loss().is_some() {
            return self.reload();
        }
        let (mut manifest, mut number) = (self.manifest.clone(), self.end.number);
        let mut last_edit = self.last_edit.clone();
        loop {
            let applied = read_edit(&self.objects, number + 1)
                .and_then(|(edit, _)| Arc::make_mut(&mut manifest).apply(&edit).map(|_| edit));
            match applied {
                Ok(edit) => (number, last_edit) = (number + 1, Some(edit)),
                Err(Error::Missing(_)) => {
                    return self.confirm(manifest, number, last_edit).map(drop);
                }
                Err(error @ Error::Unavailable(_)) => return Err(error),
                // The manifest edit cannot be used. Either it is damaged, or the original edit was
                // deleted and a stalled writer then created another with the same number. Reloading
                // the manifest handles both cases.
                Err(_) => return self.reload(),
            }
        }
    }

    fn create_edit(&self, number: u64, edit: &Edit, after: &Manifest) -> Result<bool> {
        let (name, format) = (name(EDITS, number), after.frame_format());
        match self.last_edit.as_ref().filter(|_| after.keeps_copies()) {
            Some(previous) => self.objects.create(&name, format, &(edit, previous)),
            None => self.objects.create(&name, format, edit),
        }
    }

    /// Durably appends an edit to the stored manifest, and returns the layers that are no longer
    /// referenced.
    ///
    /// If an earlier edit has been lost from the store, this function accepts only `Edit::Claim`,
    /// with which a new archiver takes over. The claim makes the loss permanent. Other edits are
    /// refused because the lost edit may still be recovered: a running archiver has the whole
    /// manifest in memory, and an operator may have a copy of the lost object.
    pub fn commit(&mut self, edit: &Edit) -> Result<Vec<Arc<Layer>>> {
        for attempt in 0..ATTEMPTS {
            let (mut next, number) = (Manifest::clone(&self.manifest), self.end.number + 1);
            let loss = self.manifest.loss().cloned();
            match &loss {
                None => {}
                Some(_) if matches!(edit, Edit::Claim { .. }) => next.accept_loss(),
                Some(_) if attempt == 0 => {
                    self.reload()?;
                    continue;
                }
                Some(cause) => {
                    return Err(Error::Inconsistent(format!(
                        "{cause}; until the cluster's backup repairs that, it can be restored but not changed"
                    )));
                }
            }
            match next.apply(edit) {
                Err(error) if attempt > 0 => return Err(error),
                Ok(freed) if self.create_edit(number, edit, &next)? => {
                    if !self.confirm(Arc::new(next), number, Some(edit.clone()))? {
                        continue;
                    }
                    if let Some(cause) = loss {
                        tracing::error!(%cause, "the backup continues without a part of its manifest");
                        // This edit accepts the loss of an earlier edit. Write a checkpoint at
                        // once, because readers cannot replay the edits that follow the lost one.
                        self.checkpoint().inspect_err(|_| drop(self.reload()))?;
                    } else if let Err(error) = self.checkpoint_if_due() {
                        tracing::warn!(%error, "could not checkpoint the archive's manifest");
                    }
                    return Ok(freed);
                }
                _ => self.refresh()?,
            }
        }
        Err(contended())
    }

    /// Writes an empty manifest edit. Each edit contains a copy of the previous one, so this stores
    /// a second copy of the last edit.
    pub fn repeat_last_edit(&mut self) -> Result<()> {
        if self.manifest.keeps_copies() { self.commit(&empty_edit()).map(drop) } else { Ok(()) }
    }

    /// Rewrites the stored manifest from the copy in memory. Writes two new checkpoints, because
    /// the last two are always kept; all earlier checkpoints and edits are then obsolete.
    pub fn rewrite(&mut self) -> Result<()> {
        (0..2).try_for_each(|_| self.commit(&empty_edit()).and_then(|_| self.checkpoint()))
    }

    fn checkpoint_if_due(&mut self) -> Result<()> {
        let files: usize = self.manifest.layers.values().map(|layer| layer.files.len()).sum();
        let interval = (files / FILES_PER_EDIT).clamp(MIN_EDITS, MAX_EDITS) as u64;
        let is_due = self.end.checkpoint.is_none_or(|last| self.end.number >= last + interval);
        if is_due { self.checkpoint() } else { Ok(()) }
    }

    fn checkpoint(&mut self) -> Result<()> {
        let format = self.manifest.frame_format();
        if !self.objects.create(&name(CHECKPOINTS, self.end.number), format, &self.manifest)? {
            return Ok(());
        }
        if self.manifest.damage.is_some() {
            Arc::make_mut(&mut self.manifest).damage = None;
        }
        let Some(previous) = self.end.checkpoint.replace(self.end.number) else { return Ok(()) };
        let store = self.objects.store();
        let names = [store.list(CHECKPOINTS)?, store.list(EDITS)?]
            .concat()
            .into_iter()
            .map(|(name, _)| name);
        store.delete(
            names.filter(|name| number_of(name).is_some_and(|number| number < previous)).collect(),
        )
    }

    /// Checks the manifest's stored edits and checkpoints, including the redundant ones that
    /// loading skips. `known` holds the numbers of the last edit and checkpoint that the caller has
    /// seen. If the stored edits or checkpoints end before those numbers, that also counts as
    /// damage. Returns the first damage found, and the approximate number of objects.
    pub fn find_damage(objects: &Arc<Objects>, known: LogEnd) -> Result<(Option<Error>, u64)> {
        let store = objects.store();
        for _ in 0..ATTEMPTS {
            let stored = ManifestLog::load(objects.clone())?;
            let checkpoints = numbers(store, CHECKPOINTS)?;
            let older = checkpoints.iter().rev().take(2).min().copied();
            let mut spare: Vec<String> = older.iter().map(|one| name(CHECKPOINTS, *one)).collect();
            if let Some((older, newest)) = older.zip(checkpoints.last()) {
                let edits = (older..=*newest).rev().take(2 * MAX_EDITS);
                spare.extend(edits.map(|number| name(EDITS, number)));
            }
            let reads = map_concurrently(store, &spare, |name| {
                separate_damage(objects.read(name).map(drop))
            })?;
            // The manifest's edits are deleted only once two checkpoints exist. So if the first
            // edits are gone and there is only one checkpoint, a second checkpoint was lost.
            let first_edit = numbers(store, EDITS)?.first().copied().unwrap_or(0);
            if numbers(store, CHECKPOINTS)?.pop() != stored.end.checkpoint {
                continue;
            }
            let missing = |folder, number| Error::Missing(name(folder, number));
            let one_checkpoint = || Error::Inconsistent("a checkpoint is missing".to_owned());
            let lost_checkpoint =
                known.checkpoint.filter(|_| stored.end.checkpoint < known.checkpoint);
            let damage = (stored.manifest.damage.as_ref().map(|damage| damage.cause.clone()))
                .or(reads.into_iter().find_map(Result::err))
                .or(lost_checkpoint.map(|number| missing(CHECKPOINTS, number)))
                .or((checkpoints.len() < 2 && first_edit > 1).then(one_checkpoint))
                .or((stored.end.number < known.number).then(|| missing(EDITS, known.number)));
            return Ok((damage, stored.end.number - older.unwrap_or(0).min(stored.end.number)));
        }
        Err(contended())
    }
}
