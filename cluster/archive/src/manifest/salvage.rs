//! Rebuilds as much as possible of a manifest that has lost an edit. No I/O.
//!
//! The later edits cannot be applied as they are, but their layers are still valid: each holds all
//! commits of its range. Even earlier times need them, because they may have replaced earlier
//! layers by merges. A lost append becomes a gap between spans.
//!
//! The lost edit may have recorded a change of the clock, so no later time can be restored. Named
//! snapshots can, because they need no clock. An archiver accepts the loss, and continues with a
//! new snapshot.

use std::sync::Arc;

use protocol::Timestamp;

use super::{ClusterShape, Edit, Manifest, Update};
use crate::error::Error;
use crate::layer::Layer;

/// Damage found while reading a manifest.
#[derive(Clone, Debug)]
pub(super) struct Damage {
    pub cause: Error,
    /// `None` if nothing was lost, because a redundant copy replaced the damaged object.
    pub loss: Option<Loss>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Loss {
    /// The end of the archive at the last good edit.
    pub complete_until: Timestamp,
    /// The number of readable edits after the lost one.
    pub later_edits: usize,
}

impl Manifest {
    /// Applies an edit that follows a lost edit, as far as it is still valid.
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
                // The lost edit may have removed an older pin with the same name, so remove it
                // here.
                self.pins.retain(|other, pin| other != name || pin.at == *at);
                let _ = self.apply(edit);
            }
            Edit::Unpin { .. } | Edit::ReportDamage { .. } => drop(self.apply(edit)),
        }
    }

    fn salvage_update(&mut self, update: &Update) {
        // The lost edit may have begun a new epoch. This edit was valid when it was made, so take
        // the epoch from its layer.
        if let Update::Append { layer: Some(layer), .. } | Update::AddLayer(layer) = update {
            self.epoch = layer.id.epoch;
        }
        if let Update::Append { from, tip, .. } = update
            && *from >= self.end()
        {
            self.include_span(*from, *from);
            // An append that ends at the current tip is ignored as a duplicate. Move the tip's
            // watermark back to `from`, so that this append is applied.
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

    /// Records that no commit is missing in this range, which joins the spans that it touches.
    fn include_span(&mut self, from: Timestamp, to: Timestamp) {
        let touched = self.spans.partition_point(|span| span.1 < from)
            ..self.spans.partition_point(|span| span.0 <= to);
        let joined = self.spans[touched.clone()]
            .iter()
            .fold((from, to), |all, span| (all.0.min(span.0), all.1.max(span.1)));
        self.spans.splice(touched, [joined]);
    }

    /// Takes a pin from its own object, whose list of layers is authoritative.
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

    /// Makes the salvaged state final. All its layers count as damaged, because the lost edit may
    /// have freed any of them.
    pub(super) fn accept_loss(&mut self) {
        self.damage = None;
        self.damaged_until = self.damaged_until.max(Some(self.end()));
    }

    pub(super) fn complete_until(&self) -> Option<Timestamp> {
        Some(self.damage.as_ref()?.loss?.complete_until)
    }

    /// Why a part of the manifest is lost, if one is.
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
