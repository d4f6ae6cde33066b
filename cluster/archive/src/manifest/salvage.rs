//! Rebuilds as much as possible of a manifest when one of its edits is lost. No I/O.
//!
//! The edits after the lost one cannot be applied unchanged. But the layers (data files) that they
//! add are still valid: each layer holds all commits of its time range. Those layers are needed
//! even to restore earlier times, because a merge may have replaced earlier layers with them. If
//! the lost edit appended commits, their time range becomes a gap in the archive.
//!
//! The lost edit may have recorded a change of the clock offset, so no wall time after that edit
//! can be restored. Named snapshots can still be restored, because they do not depend on the clock.
//! The next archiver accepts the loss, and continues with a new snapshot.

use std::sync::Arc;

use protocol::Timestamp;

use super::{ClusterShape, Edit, Manifest, Update};
use crate::error::Error;
use crate::layer::Layer;

/// Damage found while reading a manifest.
#[derive(Clone, Debug)]
pub(super) struct Damage {
    pub cause: Error,
    /// What the manifest has lost through the damage. `None` if nothing was lost, because a
    /// redundant copy replaced the damaged object.
    pub loss: Option<Loss>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Loss {
    /// The manifest is complete up to this timestamp. It is where the archive ended just before the
    /// lost manifest edit.
    pub complete_until: Timestamp,
    /// The number of manifest edits that follow the lost edit and are still readable.
    pub later_edits: usize,
}

impl Manifest {
    /// Applies a manifest edit that follows a missing or damaged edit. Skips the parts of `edit`
    /// that are not valid without that earlier edit.
    pub(super) fn salvage(&mut self, edit: &Edit) {
        match edit {
            Edit::Claim { writer, epoch } => {
                (self.writer, self.epoch) = (*writer, self.epoch.max(*epoch))
            }
            Edit::Update { writer, update } => {
                self.writer = *writer;
                self.salvage_update(update);
            }
            Edit::Pin { name, at, .. } => {
                // An earlier, lost manifest edit may have removed an older pin with this name.
                // Remove such a pin here, so that the new one can be added.
                self.pins.retain(|other, pin| other != name || pin.at == *at);
                let _ = self.apply(edit);
            }
            Edit::Unpin { .. } | Edit::ReportDamage { .. } => drop(self.apply(edit)),
        }
    }

    fn salvage_update(&mut self, update: &Update) {
        // The lost edit may have raised the archive's epoch, which rises when a new archiver takes
        // over and before each sweep for orphaned files. A layer's id contains an epoch, so take
        // the epoch from the layer that this update adds. That epoch is correct, because the update
        // was valid when it was written.
        if let Update::Append { layer: Some(layer), .. } | Update::AddLayer(layer) = update {
            self.epoch = layer.id.epoch;
        }
        if let Update::Append { from, tip, .. } = update
            && *from >= self.end()
        {
            self.include_span(*from, *from);
            // `tip` records where the archive ends. Set its watermark to `from`, where this update
            // starts. If the watermark were already at the update's end, `self.update` would ignore
            // the update as a duplicate.
            self.tip = Some(tip.clone());
            self.tip.iter_mut().for_each(|before| before.watermark = *from);
        }
        match update {
            Update::AddLayer(layer) => self.salvage_layer(layer),
            other => drop(self.update(other)),
        }
    }

    fn salvage_layer(&mut self, layer: &Arc<Layer>) {
        let spans = self.spans.clone();
        self.include_span(layer.from, layer.to);
        if self.update(&Update::AddLayer(layer.clone())).is_err() {
            self.spans = spans;
        }
    }

    /// Records that the archive has every commit from `from` to `to`. The range is merged with the
    /// existing spans (gap-free ranges of commits) that it touches.
    fn include_span(&mut self, from: Timestamp, to: Timestamp) {
        let touched = self.spans.partition_point(|span| span.1 < from)
            ..self.spans.partition_point(|span| span.0 <= to);
        let joined = self.spans[touched.clone()]
            .iter()
            .fold((from, to), |all, span| (all.0.min(span.0), all.1.max(span.1)));
        self.spans.splice(touched, [joined]);
    }

    /// Restores a pin to a damaged manifest. A pin is a timestamp that is kept restorable. `single`
    /// is the pin's separately stored copy: a manifest that contains only that pin and its layers.
    /// These layers replace any with the same ids.
    pub(super) fn salvage_pin(&mut self, single: Manifest) {
        let age = |shape: &ClusterShape| (shape.version, shape.home_regions.len());
        if age(&self.shape) < age(&single.shape) {
            self.shape = single.shape;
        }
        if self.tip.is_none() {
            self.clock = single.clock;
        }
        self.pins.extend(single.pins);
        self.layers.extend(single.layers);
    }

    pub(super) fn conclude_salvage(&mut self, cause: Error, mut loss: Loss) {
        let end = self.end();
        self.tip.take_if(|tip| tip.watermark != end);
        if self.shape == ClusterShape::default() {
            loss.complete_until = Timestamp::ZERO;
        }
        self.drop_unreferenced();
        self.damage = Some(Damage { cause, loss: Some(loss) });
    }

    /// Accepts the manifest as it was rebuilt after a lost edit. All its layers are marked as
    /// damaged, because the lost edit may have deleted any of them.
    pub(super) fn accept_loss(&mut self) {
        self.damage = None;
        self.damaged_until = self.damaged_until.max(Some(self.end()));
    }

    pub(super) fn complete_until(&self) -> Option<Timestamp> {
        Some(self.damage.as_ref()?.loss?.complete_until)
    }

    /// The error that made part of the manifest unreadable, or `None` if no part is lost.
    pub fn loss(&self) -> Option<&Error> {
        self.damage.as_ref().filter(|damage| damage.loss.is_some()).map(|damage| &damage.cause)
    }

    /// Describes the damage found while reading, and the commits that it affects.
    pub(crate) fn describe_damage(&self) -> Option<String> {
        let Damage { cause, loss } = self.damage.as_ref()?;
        let Some(Loss { complete_until, later_edits }) = *loss else {
            return Some(format!("{cause}; nothing is lost, because other objects replace it"));
        };
        let usable = match self.windows().last() {
            Some(window) => {
                format!("the last good edit ends the backup at {}", self.wall_time(window.1))
            }
            None => "only named snapshots may be restorable".to_owned(),
        };
        let beyond = match self.end() > complete_until && later_edits > 0 {
            true => format!(
                "{later_edits} later edits with the commits up to {} lie beyond it",
                self.wall_time(self.end())
            ),
            false => "commits that were archived later may be lost".to_owned(),
        };
        Some(format!("{cause}; {usable}, and {beyond}"))
    }
}
