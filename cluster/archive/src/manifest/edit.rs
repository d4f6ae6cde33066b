//! The edits that change the manifest. Each edit is stored as an object in the archive. Edits are
//! idempotent, because a writer repeats an edit if it does not know whether the edit succeeded.
//!
//! Each object also repeats the previous edit. A second object per edit would cover the last one
//! too, but would add a write to every second with commits. An idle cluster still writes edits, so
//! that a reader can tell an idle hour from a lost one. An edit cannot promise idleness ahead of
//! time, because an outage would make it false.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{ClusterShape, Manifest, Pin, PinKind, RESTORE_PIN_NANOS};
use crate::error::{Error, Result};
use crate::layer::{Layer, LayerId, LayerKind};
use crate::stream::StreamPosition;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Edit {
    /// Makes `writer` the archiver, unless another writer has already claimed `epoch`.
    Claim {
        writer: Uuid,
        epoch: u64,
    },
    /// A change that only the current archiver may make.
    Update {
        writer: Uuid,
        update: Update,
    },
    Pin {
        name: String,
        kind: PinKind,
        at: Timestamp,
    },
    Unpin {
        name: String,
    },
    /// Records that layers up to `until` may be damaged, which makes the archiver take a new
    /// snapshot from the cluster's storage.
    ReportDamage {
        until: Timestamp,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Update {
    Describe(ClusterShape),
    /// Records how far commit timestamps are ahead of wall time, from the archive's current end
    /// onwards.
    SetClockOffset {
        nanos: u64,
    },
    /// Starts a new span at this position in the commit stream. A span is a time range for which
    /// the archive has every commit.
    Begin(StreamPosition),
    /// Extends the archive from `from` to the new end `tip`. `layer` holds the commits in between,
    /// or is `None` if there were none.
    Append {
        from: Timestamp,
        tip: StreamPosition,
        layer: Option<Arc<Layer>>,
    },
    /// Adds a snapshot layer, or adds a merged log layer in place of the log layers that it covers.
    AddLayer(Arc<Layer>),
    /// Gives up the ability to restore times before `cutoff`.
    Expire {
        cutoff: Timestamp,
    },
}

fn require(condition: bool) -> Result<()> {
    condition
        .then_some(())
        .ok_or_else(|| Error::NotReady("the manifest has changed meanwhile".to_owned()))
}

impl Manifest {
    /// Applies `edit`, and returns the layers that the manifest no longer references. On an error
    /// the manifest is unchanged.
    pub(crate) fn apply(&mut self, edit: &Edit) -> Result<Vec<Arc<Layer>>> {
        match edit {
            Edit::Claim { writer, epoch } => {
                if *epoch != self.epoch + 1 && (*writer, *epoch) != (self.writer, self.epoch) {
                    return Err(Error::Fenced);
                }
                (self.writer, self.epoch) = (*writer, *epoch);
            }
            Edit::Update { writer, update } => {
                self.check_writer(*writer)?;
                self.update(update)?;
            }
            Edit::Pin { name, kind, at } => {
                if self.pins.get(name).is_some_and(|pin| (pin.kind, pin.at) != (*kind, *at)) {
                    return Err(Error::Invalid(format!("backup \"{name}\" already exists")));
                }
                let layers = self.layers_at(*at)?.iter().map(|layer| layer.id).collect();
                self.pins.insert(
                    name.clone(),
                    Pin { kind: *kind, at: *at, created: self.end(), layers },
                );
            }
            Edit::Unpin { name } => drop(self.pins.remove(name)),
            Edit::ReportDamage { until } => {
                self.damaged_until = self.damaged_until.max(Some(*until))
            }
        }
        Ok(match edit {
            Edit::Update { update: Update::Append { .. }, .. } => Vec::new(),
            _ => self.drop_unreferenced(),
        })
    }

    pub(crate) fn check_writer(&self, writer: Uuid) -> Result<()> {
        if writer == self.writer { Ok(()) } else { Err(Error::Fenced) }
    }

    pub(super) fn end(&self) -> Timestamp {
        self.last_span().map_or(Timestamp::ZERO, |span| span.1)
    }

    pub(super) fn update(&mut self, update: &Update) -> Result<()> {
        match update {
            Update::Describe(shape) => self.shape = shape.clone(),
            Update::SetClockOffset { nanos } => self.clock.set_offset(self.end(), *nanos),
            Update::Begin(tip) | Update::Append { tip, .. } if self.tip.as_ref() == Some(tip) => {}
            Update::Begin(tip) => {
                require(tip.watermark > self.end())?;
                self.spans.push((tip.watermark, tip.watermark));
                self.tip = Some(tip.clone());
            }
            Update::Append { from, tip, layer } => {
                require(self.tip.is_some() && *from == self.end() && tip.watermark > *from)?;
                if let Some(layer) = layer {
                    self.register(layer)?;
                    self.log.push(layer.id);
                }
                self.spans.last_mut().expect("a manifest with a tip has a span").1 = tip.watermark;
                self.tip = Some(tip.clone());
            }
            Update::AddLayer(layer) if self.layers.contains_key(&layer.id) => {}
            Update::AddLayer(layer) => self.add_layer(layer)?,
            Update::Expire { cutoff } => self.expire(*cutoff)?,
        }
        Ok(())
    }

    fn register(&mut self, layer: &Arc<Layer>) -> Result<()> {
        // Reject a layer from an earlier epoch, that is, from before the current writer claimed the
        // archive. The layer's files may already have been deleted as unreferenced.
        require(layer.id.epoch == self.epoch)?;
        self.layers.insert(layer.id, layer.clone());
        Ok(())
    }

    fn add_layer(&mut self, layer: &Arc<Layer>) -> Result<()> {
        let straddles = |layer: &Layer, tau| layer.from < tau && tau < layer.to;
        let is_cut =
            |other: &Arc<Layer>| straddles(other, layer.from) || straddles(other, layer.to);
        require(!self.log_from(Timestamp::ZERO).any(is_cut))?;
        require(!self.snapshots().any(|snapshot| straddles(layer, snapshot.to)))?;
        require(self.spans.iter().any(|span| span.0 <= layer.from && layer.to <= span.1))?;
        self.register(layer)?;
        let count_until =
            |ids: &[LayerId], tau| ids.partition_point(|id| self.layers[id].to <= tau);
        match layer.kind {
            LayerKind::Snapshot => {
                self.snapshots.insert(count_until(&self.snapshots, layer.to), layer.id)
            }
            LayerKind::Log { .. } => {
                let covered = count_until(&self.log, layer.from)..count_until(&self.log, layer.to);
                self.log.splice(covered, [layer.id]);
            }
        }
        Ok(())
    }

    fn expire(&mut self, cutoff: Timestamp) -> Result<()> {
        require(self.windows().last().is_some_and(|window| cutoff <= window.1))?;
        self.cutoff = self.cutoff.max(cutoff);
        let first = self.windows()[0].0;
        // Keep the last snapshot at or before the earliest restorable time, because restoring that
        // time starts from it.
        let base = self
            .snapshots()
            .rfind(|snapshot| snapshot.to <= first)
            .expect("every window begins at or after a snapshot")
            .to;
        self.spans.retain(|span| span.1 >= base);
        self.snapshots.retain(|id| self.layers[id].to >= base);
        self.log.retain(|id| self.layers[id].from >= base);
        self.damaged_until = self.damaged_until.filter(|until| *until >= base);
        let abandoned = self.end().minus_nanos(RESTORE_PIN_NANOS);
        self.pins.retain(|_, pin| pin.kind != PinKind::Restore || pin.created >= abandoned);
        self.clock.forget_before(self.pins.values().map(|pin| pin.at).fold(base, Timestamp::min));
        Ok(())
    }

    pub(super) fn drop_unreferenced(&mut self) -> Vec<Arc<Layer>> {
        let pinned = self.pins.values().flat_map(|pin| &pin.layers);
        let used: BTreeSet<&LayerId> =
            self.snapshots.iter().chain(&self.log).chain(pinned).collect();
        self.layers.extract_if(.., |id, _| !used.contains(id)).map(|(_, layer)| layer).collect()
    }
}
