//! Chooses the archive's next maintenance job from its manifest. No I/O.
//!
//! - Log layers (files of archived changes) are merged in tiers, so the number of layers that a
//!   restore reads is logarithmic in the amount of archived changes.
//! - A new full snapshot is due when the changes since the last snapshot are as large as that
//!   snapshot. A restore therefore reads at most about twice the size of the database, and the
//!   space for snapshots stays proportional to the space for changes.

use std::sync::Arc;

use protocol::Timestamp;
use protocol::long_timers;

use crate::layer::{Layer, LayerKind};
use crate::manifest::Manifest;

/// Old data expires in steps of at least this duration, so it may be kept for up to this long
/// beyond the retention period. Expiring continuously would cost a manifest edit every second.
const EXPIRY_STEP_NANOS: u64 = 600 * 1_000_000_000;
/// The archiver may copy a snapshot from the cluster's storage only at a timestamp that is less
/// than this far behind the newest archived timestamp.
const RECENT_NANOS: u64 = 60 * 1_000_000_000;
const MAX_MERGE_INPUTS: usize = 64;

/// The sizes that govern layer files and compaction, measured before compression. Simulations use
/// smaller values.
#[derive(Clone, Debug)]
pub struct Tuning {
    pub block_bytes: usize,
    pub file_bytes: usize,
    /// The memory limit for the commits that are collected into one new log layer.
    pub batch_bytes: usize,
    /// How many log layers (files of archived changes) of one compaction level are merged into one
    /// layer of the next level.
    pub fan_in: usize,
    /// A new snapshot is due when the log layers (archived changes) since the last snapshot reach
    /// both this size and the size of that snapshot.
    pub min_log_bytes: u64,
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning {
            block_bytes: 32 << 10,
            file_bytes: 16 << 20,
            batch_bytes: 24 << 20,
            fan_in: 8,
            min_log_bytes: 64 << 20,
        }
    }
}

pub enum Job {
    /// Take a snapshot from the cluster's storage.
    Capture(Timestamp),
    /// Compute a new full snapshot at this timestamp from the snapshot and changes that are already
    /// archived, without reading the cluster's storage.
    Consolidate(Timestamp),
    /// Merge these consecutive layers of archived changes into one layer.
    Merge(Vec<Arc<Layer>>),
    Expire(Timestamp),
}

pub fn level(layer: &Layer) -> u8 {
    match layer.kind {
        LayerKind::Log { level } => level,
        LayerKind::Snapshot => u8::MAX,
    }
}

/// Chooses the archive's next maintenance job, if one is due. Data before `cutoff` may expire.
pub fn next_job(manifest: &Manifest, tuning: &Tuning, cutoff: Timestamp) -> Option<Job> {
    let (start, tip) = manifest.last_span()?;
    let is_sound = |tau| manifest.damaged_until() < Some(tau);
    // Expiry comes first: it may free the space that the other jobs need.
    let windows = manifest.windows();
    if let (Some(first), Some(last)) = (windows.first(), windows.last())
        && cutoff.min(last.1).nanos_since(first.0) >= long_timers::nanos(EXPIRY_STEP_NANOS)
    {
        return Some(Job::Expire(cutoff.min(last.1)));
    }
    let Some(snapshot) =
        manifest.snapshots().next_back().filter(|last| last.to >= start && is_sound(last.to))
    else {
        let is_usable = |at: &Timestamp| tip.nanos_since(*at) < RECENT_NANOS && is_sound(*at);
        return [start, tip].into_iter().find(is_usable).map(Job::Capture);
    };
    let log_bytes: u64 = manifest.log_from(snapshot.to).map(|layer| layer.raw_bytes).sum();
    // Also take a snapshot if the last one is older than the retention period. Otherwise deleted
    // rows would never leave the archive of a database with few writes.
    if log_bytes >= snapshot.raw_bytes.max(tuning.min_log_bytes)
        || log_bytes > 0 && snapshot.to < cutoff
    {
        return Some(Job::Consolidate(tip));
    }
    next_merge(manifest, tuning, snapshot.to)
        .or_else(|| leftovers(manifest, tuning))
        .map(Job::Merge)
}

/// Finds at least `fan_in` consecutive log layers of the same level to merge. Only layers later
/// than the timestamp `after` are considered. The caller must ensure that there is no snapshot
/// later than `after`.
pub fn next_merge(
    manifest: &Manifest,
    tuning: &Tuning,
    after: Timestamp,
) -> Option<Vec<Arc<Layer>>> {
    let after =
        after.max(manifest.last_span()?.0).max(manifest.damaged_until().unwrap_or_default());
    let log: Vec<Arc<Layer>> = manifest.log_from(after).cloned().collect();
    let mut tiers = log.chunk_by(|left, right| level(left) == level(right));
    let tier = tiers.find(|tier| tier.len() >= tuning.fan_in)?;
    Some(tier[..tier.len().min(MAX_MERGE_INPUTS)].to_vec())
}

/// Finds consecutive small log layers to merge, in the time range between the last two snapshots.
/// That range gets no more layers, so the merge does not wait until `fan_in` layers of one level
/// have accumulated.
fn leftovers(manifest: &Manifest, tuning: &Tuning) -> Option<Vec<Arc<Layer>>> {
    let mut snapshots = manifest.snapshots().rev();
    let (end, start) = (snapshots.next()?.to, snapshots.next()?.to);
    let start =
        start.max(manifest.last_span()?.0).max(manifest.damaged_until().unwrap_or_default());
    let log: Vec<Arc<Layer>> =
        manifest.log_from(start).take_while(|layer| layer.to <= end).cloned().collect();
    let is_small = |layer: &Layer| layer.raw_bytes < tuning.file_bytes as u64 / 2;
    let run =
        log.chunk_by(|left, right| is_small(left) && is_small(right)).find(|run| run.len() > 1)?;
    Some(run[..run.len().min(MAX_MERGE_INPUTS)].to_vec())
}
