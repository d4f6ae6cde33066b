//! The manifest: the layers, the times that they can restore, and the current archiver. A state
//! machine without I/O.
//!
//! ```text
//!  snapshots    S             S                   S
//!  log          ├───┬───┬─────┼───┬─┬─┤       ├─┬─┼─┬┬┤
//!  spans        [─────────────────────]  gap  [───────]  tip
//!  windows           [────────────────]           [───]
//!                  cutoff
//! ```
//!
//! A *span* is a time range in which no commit is missing; time without commits needs no layer. A
//! span can be restored from its first snapshot on. The *windows* are the ranges that can be
//! restored, data before the *cutoff* may expire, and archiving continues from the *tip*. No log
//! layer straddles a snapshot. A *pin* keeps the layers of one timestamp, even if the other layers
//! expire or are merged.

mod edit;
mod log;
pub(crate) mod pins;
mod replay;
mod salvage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::{ClusterVersion, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::edit::{Edit, Update};
pub use self::log::ManifestLog;
pub(crate) use self::replay::separate_damage;
use self::salvage::Damage;
use crate::envelope::{FIRST_FORMAT, FORMAT_WITH_HEADS};
use crate::error::{Error, Result};
use crate::layer::{Layer, LayerId};
use crate::stream::StreamPosition;
use crate::time::{ClockHistory, Target, WallTime};

/// How long the pin of an abandoned restore keeps its data from expiring: 7 days.
const RESTORE_PIN_NANOS: u64 = 7 * 86_400 * 1_000_000_000;

/// The configuration that a restored cluster inherits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterShape {
    pub adjudicators: u32,
    /// The cluster's home regions, each of which has a shard of its own. Their order matters,
    /// because table ids contain an index into this list.
    pub home_regions: Vec<String>,
    /// The cluster version. Archived rows may use the formats of this version.
    pub version: ClusterVersion,
    pub parent: Option<Parent>,
}

/// The source cluster and point in time of a restore or clone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parent {
    pub cluster_id: Uuid,
    pub time: WallTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PinKind {
    Snapshot,
    Clone,
    /// Protects the data of a running restore. The pin expires if the restore is abandoned.
    Restore,
}

impl PinKind {
    pub fn name(self) -> &'static str {
        match self {
            PinKind::Snapshot => "snapshot",
            PinKind::Clone => "clone",
            PinKind::Restore => "restore",
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Pin {
    pub kind: PinKind,
    pub at: Timestamp,
    /// The archive's end timestamp when the pin was created.
    created: Timestamp,
    layers: Vec<LayerId>,
}

/// The state of an archive, which is built by applying its edits in order.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Manifest {
    epoch: u64,
    writer: Uuid,
    shape: ClusterShape,
    clock: ClockHistory,
    tip: Option<StreamPosition>,
    /// The first and last timestamp of each time range without missing commits. Sorted by time, as
    /// are `snapshots` and `log`.
    spans: Vec<(Timestamp, Timestamp)>,
    snapshots: Vec<LayerId>,
    log: Vec<LayerId>,
    pins: BTreeMap<String, Pin>,
    layers: BTreeMap<LayerId, Arc<Layer>>,
    cutoff: Timestamp,
    /// The end timestamp (`to`) of the newest layer that was found to be damaged.
    damaged_until: Option<Timestamp>,
    #[serde(skip)]
    damage: Option<Damage>,
}

impl Manifest {
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    pub fn shape(&self) -> &ClusterShape {
        &self.shape
    }

    /// The position in the commit stream from which archiving continues.
    pub fn tip(&self) -> Option<&StreamPosition> {
        self.tip.as_ref()
    }

    pub fn wall_time(&self, tau: Timestamp) -> WallTime {
        self.clock.wall_time(tau)
    }

    pub(crate) fn clock(&self) -> &ClockHistory {
        &self.clock
    }

    pub(crate) fn last_span(&self) -> Option<(Timestamp, Timestamp)> {
        self.spans.last().copied()
    }

    pub(crate) fn damaged_until(&self) -> Option<Timestamp> {
        self.damaged_until
    }

    /// Whether restoring the latest archived time needs a layer that may be damaged.
    pub(crate) fn is_end_damaged(&self) -> bool {
        self.damaged_until.is_some()
            && self.damaged_until >= self.snapshots().next_back().map(|snapshot| snapshot.to)
    }

    /// Whether the archive stores redundant copies of manifest edits and pins. If not, it has the first
    /// format. A restore or a clone keeps that format, because the archive's cluster may still run.
    fn keeps_copies(&self) -> bool {
        const FIRST_VERSION_WITH_COPIES: u32 = 3;
        self.shape.version.0 >= FIRST_VERSION_WITH_COPIES
    }

    /// The archive format version in which this manifest and its edits are written.
    fn frame_format(&self) -> u8 {
        if self.keeps_copies() { FORMAT_WITH_HEADS } else { FIRST_FORMAT }
    }

    pub(crate) fn has_expired_data(&self) -> bool {
        self.cutoff > Timestamp::ZERO
    }

    /// The timestamp before which data may expire when the wall clock shows `now`.
    pub fn cutoff_at(&self, now: WallTime, retention: Duration) -> Timestamp {
        // Data expires only if it is old by both wall time and commit timestamp. Neither is
        // reliable alone: timestamps stay ahead after a forward clock jump is corrected, and wall
        // times repeat after a backward jump.
        let before = |nanos: u64| {
            let time = WallTime::from_nanos(now.nanos().saturating_sub(nanos));
            self.clock.timestamp(time).min(self.end().minus_nanos(nanos))
        };
        // A running restore protects its data with a pin. The `Expire` edit drops a restore's pin
        // once it is old, measured by commit timestamps. After a clock jump, a pin can be old by
        // that measure but still recent by wall time. Dropping it would wrongly abort the restore,
        // so expire nothing in that case.
        let too_early = before(RESTORE_PIN_NANOS)..self.end().minus_nanos(RESTORE_PIN_NANOS);
        if self
            .pins
            .values()
            .any(|pin| pin.kind == PinKind::Restore && too_early.contains(&pin.created))
        {
            return Timestamp::ZERO;
        }
        before(u64::try_from(retention.as_nanos()).unwrap_or(u64::MAX))
    }

    pub(crate) fn pins(&self) -> &BTreeMap<String, Pin> {
        &self.pins
    }

    /// All layers of the archive, including expired or merged ones that are kept only because a
    /// pin, such as a named snapshot, refers to them.
    pub(crate) fn layers(&self) -> &BTreeMap<LayerId, Arc<Layer>> {
        &self.layers
    }

    pub(crate) fn snapshots(&self) -> impl DoubleEndedIterator<Item = &Arc<Layer>> {
        self.snapshots.iter().map(|id| &self.layers[id])
    }

    /// The log layers that begin at or after `tau`.
    pub(crate) fn log_from(&self, tau: Timestamp) -> impl Iterator<Item = &Arc<Layer>> {
        let first = self.log.partition_point(|id| self.layers[id].from < tau);
        self.log[first..].iter().map(|id| &self.layers[id])
    }

    /// The first and last timestamp of each time range that can be restored, oldest range first.
    pub fn windows(&self) -> Vec<(Timestamp, Timestamp)> {
        let window = |&(start, end): &(Timestamp, Timestamp)| {
            let end = self.complete_until().map_or(end, |complete| complete.min(end));
            let first = self.snapshots().find(|snapshot| snapshot.to >= start)?.to.max(self.cutoff);
            (first <= end).then_some((first, end))
        };
        self.spans.iter().filter_map(window).collect()
    }

    /// The layers that make up the database at `at`, oldest first.
    pub(crate) fn layers_at(&self, at: Timestamp) -> Result<Vec<Arc<Layer>>> {
        if let Some(pin) = self.pins.values().find(|pin| pin.at == at) {
            return Ok(pin.layers.iter().map(|id| self.layers[id].clone()).collect());
        }
        let is_inside = self.windows().iter().any(|(first, last)| (first..=last).contains(&&at));
        let snapshot = self.snapshots().rfind(|snapshot| snapshot.to <= at).filter(|_| is_inside);
        let snapshot = snapshot.ok_or_else(|| self.outside(self.wall_time(at)))?;
        let log = self.log_from(snapshot.to).take_while(|layer| layer.from < at);
        Ok([snapshot].into_iter().chain(log).cloned().collect())
    }

    fn outside(&self, time: impl std::fmt::Display) -> Error {
        let windows: Vec<String> =
            crate::summary::windows(self).iter().map(ToString::to_string).collect();
        Error::Invalid(match windows.is_empty() {
            true => "nothing can be restored yet: the archive's first snapshot is not complete"
                .to_owned(),
            false => format!("{time} is outside the restorable window: {}", windows.join(", ")),
        })
    }

    /// Converts a restore target to a timestamp. Fails if the archive cannot restore that target.
    pub fn resolve(&self, target: &Target) -> Result<Timestamp> {
        if let Some((cause, complete_until)) = self.loss().zip(self.complete_until()) {
            let is_known = match target {
                Target::Latest => false,
                Target::Time(time) => self.clock.timestamp(*time) <= complete_until,
                Target::Name(name) => {
                    self.pins.contains_key(name) && self.shape != ClusterShape::default()
                }
            };
            if !is_known {
                return Err(cause.clone());
            }
        }
        match target {
            Target::Latest => {
                self.windows().last().map(|window| window.1).ok_or_else(|| self.outside("latest"))
            }
            Target::Time(time) => {
                let at = self.clock.timestamp(*time);
                self.layers_at(at).map(|_| at).map_err(|_| self.outside(time))
            }
            Target::Name(name) => self.pins.get(name).map(|pin| pin.at).ok_or_else(|| {
                Error::Invalid(format!("backup \"{name}\" does not exist; see quorate backup list"))
            }),
        }
    }
}
