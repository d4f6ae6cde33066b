//! Frees the space of replaced pages in a base engine that is too large for a full compaction.
//!
//! The base engine cannot compact a chosen key range, but it can drop the files within one. So the
//! leaves of `Latest` have two [`Area`]s of record keys. A *relocation* stores all leaves in the
//! other area, in the order of their names, and drops the files of the area that it leaves. Its
//! boundary is in the root record, so it resumes after a crash.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::MutexGuard;
use protocol::threshold::Threshold;

use super::node::Place;
use super::{PagedEngine, Roots, Stage};
use crate::engine::{EngineError, Space};

/// The most leaves that are loaded while writes wait.
const STEP_LEAVES: Threshold = Threshold::new(32, 1..=8);
/// The number of steps in one call of [`PagedEngine::relocate`].
const STEPS: usize = 128;
/// A relocation begins if at least one in this many stored bytes is garbage.
const BYTES_PER_GARBAGE_BYTE: u64 = 5;
/// The least free space that a relocation leaves above the level at which commits are refused.
/// Dropped files are deleted with some delay.
const MARGIN_BYTES_MIN: u64 = 128 << 20;
/// A name above those of all leaves that hold rows of tables.
const LAST_NAME: &[u8] = &[u8::MAX; 8];

/// A range of record keys for the pages of leaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Area {
    #[default]
    First,
    Second,
}

impl Area {
    pub fn other(self) -> Area {
        match self {
            Area::First => Area::Second,
            Area::Second => Area::First,
        }
    }
}

/// Tells in which area each leaf of `Latest` is stored. All other nodes are in the first area.
#[derive(Clone, Debug, Default)]
pub(super) struct Areas {
    pub target: Area,
    /// During a relocation, the leaves from this name on are still in the other area.
    pub boundary: Option<Bytes>,
}

impl Areas {
    pub fn of(&self, place: Place<'_>) -> Area {
        match &self.boundary {
            _ if place.space != Space::Latest || place.height > 0 => Area::First,
            Some(boundary) if place.name >= &boundary[..] => self.target.other(),
            Some(_) | None => self.target,
        }
    }

    /// The areas that may hold leaves of `space`.
    pub fn in_use(&self, space: Space) -> Vec<Area> {
        match (space, &self.boundary) {
            (Space::Latest, Some(_)) => vec![self.target, self.target.other()],
            _ => vec![self.of(Place { space, height: 0, name: &[] })],
        }
    }
}

/// The free space below which a relocation pauses. Commits are refused at twice the engine's `reserve`.
/// A node gives up slots at four times the reserve, and must still be able to free their space.
fn pause_at(reserve: u64) -> u64 {
    reserve.saturating_mul(2).saturating_add(reserve.max(MARGIN_BYTES_MIN))
}

impl PagedEngine {
    /// Begins a relocation if `garbage_bytes` make it worthwhile, or has one follow the running
    /// relocation. Returns whether it does.
    pub(super) fn begin_relocation(&self, garbage_bytes: u64) -> Result<bool, EngineError> {
        let share = self.shared.base.approximate_bytes() / BYTES_PER_GARBAGE_BYTE;
        let writer = self.writer.lock();
        writer.check()?;
        let mut roots = Roots::clone(&self.roots());
        if garbage_bytes < share.max(self.options.checkpoint_bytes as u64 / 4)
            || roots.stage != Stage::Pages
        {
            return Ok(false);
        }
        if roots.areas.boundary.is_some() {
            self.relocates_again.store(true, Ordering::Relaxed);
        } else {
            roots.areas =
                Areas { target: roots.areas.target.other(), boundary: Some(Bytes::new()) };
            self.publish(roots);
        }
        Ok(true)
    }

    /// Continues the relocation for a while. Returns whether it should be called again soon.
    ///
    /// The relocation stops at a corrupt block, so that the other rows stay available.
    pub(super) fn relocate(&self) -> Result<bool, EngineError> {
        let base = &self.shared.base;
        let has_room =
            || base.free_bytes().is_none_or(|free| free >= pause_at(base.reserve_bytes()));
        if self.roots().areas.boundary.is_none() || base.corruption().is_some() || !has_room() {
            return Ok(false);
        }
        for _ in 0..STEPS {
            let has_more = match self.relocate_step(STEP_LEAVES.get()) {
                Err(EngineError::Corrupt(_)) if base.corruption().is_some() => return Ok(false),
                other => other?,
            };
            if !has_more || base.is_congested() {
                break;
            }
        }
        let Areas { target, boundary } = self.roots().areas.clone();
        self.release(Space::Latest, target.other(), &[], boundary.as_deref().unwrap_or(LAST_NAME));
        self.release_files()?;
        if boundary.is_none() || !has_room() {
            // The base engine deletes dropped files when it is asked to reclaim space.
            base.reclaim(0)?;
        }
        Ok(boundary.is_some()
            || self.relocates_again.swap(false, Ordering::Relaxed)
                && self.begin_relocation(u64::MAX)?)
    }

    /// Moves the boundary past `leaves` leaves. Returns whether there is still a boundary.
    pub(super) fn relocate_step(&self, leaves: usize) -> Result<bool, EngineError> {
        self.shared.base.check_space((leaves * self.options.page_bytes) as u64)?;
        self.limit_dirty_bytes()?;
        let mut writer = self.writer.lock();
        writer.check()?;
        let mut roots = Roots::clone(&self.roots());
        let Some(boundary) = roots.areas.boundary.take() else { return Ok(false) };
        let mut updater = self.updater(&self.roots(), &writer);
        roots.areas.boundary = updater.repack(&mut roots, &boundary, leaves)?;
        let has_more = roots.areas.boundary.is_some();
        self.publish(roots);
        self.record(&mut writer, updater.changes);
        MutexGuard::unlock_fair(writer);
        Ok(has_more)
    }
}
