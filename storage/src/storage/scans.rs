//! Opens the scans of a [`Storage`], and their engine views. Refuses the old snapshots of a vacant hole.

use std::sync::atomic::Ordering;

use protocol::Timestamp;
use protocol::slots::SlotSet;
use protocol::storage::{ReadError, ScanRequest, SnapshotPin};

use super::Storage;
use super::holes::vacant_since;
use crate::cursor::Cursor;
use crate::engine::paged::PageSample;
use crate::engine::{EngineError, KeyRange, Space};
use crate::horizon::PinOwner;
use crate::repair::Mutation;
use crate::scan_snapshot::ScanSnapshot;
use crate::slots::needed_for;

fn is_enough(held: SlotSet, needed: SlotSet, request: &ScanRequest) -> bool {
    held.includes(needed & needed_for(&request.start, &request.end))
}

impl Storage {
    /// Fails unless a scan can begin with the slots `needed`. Returns the pin for its cursor.
    pub(crate) fn admit_scan(
        &self,
        request: &ScanRequest,
        needed: SlotSet,
    ) -> Result<SnapshotPin, ReadError> {
        let (tau, pin) = (request.tau, self.pin_for_scan(request.tau));
        self.check_watermark(tau)?;
        self.slots.read(
            tau,
            |held| is_enough(held, needed, request),
            || self.check_scan_horizon(request),
        )?;
        Ok(pin)
    }

    /// Like [`Storage::check_horizon`], for a range.
    fn check_scan_horizon(&self, request: &ScanRequest) -> Result<(), ReadError> {
        let ScanRequest { start, end, tau, .. } = request;
        let checked = self.horizon.check(*tau, |tables| tables.of_range(start, end));
        checked.map_err(|oldest| ReadError::TooOld { oldest })
    }

    pub(crate) fn pin_for_scan(&self, tau: Timestamp) -> SnapshotPin {
        self.horizon.pin(PinOwner::Scan, tau)
    }

    /// Opens a scan, if the slots `needed` are held. It also returns the stored rows of other slots,
    /// which may be incomplete or outdated.
    pub(crate) fn open_scan(
        &self,
        request: ScanRequest,
        needed: SlotSet,
    ) -> Result<Cursor, ReadError> {
        let pin = self.admit_scan(&request, needed)?;
        let storage = self.this.upgrade().expect("storage exists only within its `Arc`");
        Ok(Cursor::new(storage, request, needed, pin))
    }

    /// A view for a scan that is open, if the slots `needed` are still held.
    pub(crate) fn snapshot_for(
        &self,
        request: &ScanRequest,
        needed: SlotSet,
    ) -> Result<ScanSnapshot, ReadError> {
        let open = || {
            let deletions = self.deletions.current();
            let deletions = deletions.filter(|set| set.overlaps(&request.start, &request.end));
            let range = (&request.start[..], &request.end[..]);
            let view = self.buffer.view_of(self.engine.as_ref(), range, request.tau);
            let snapshot = ScanSnapshot::new(view, request.tau, deletions);
            let rows = || [KeyRange::all(Space::Latest).within(range.0, Some(range.1))];
            self.check_vacated(request.tau, rows)?;
            self.check_scan_horizon(request).map(|()| snapshot)
        };
        self.slots.read(request.tau, |held| is_enough(held, needed, request), open)
    }

    /// About `wanted` random pages of the rows in `start..end`. `None` if the range does not have more, on
    /// a clone, or if the pages cannot be read. A scan of the whole range then reports that error.
    pub fn sample_pages(&self, (start, end): (&[u8], &[u8]), wanted: usize) -> Option<PageSample> {
        self.merge_if_possible().ok()?;
        self.engine.as_paged()?.sample_leaves((start, end), wanted).ok()?
    }

    /// Drops the engine views of the scans that are not running. [`crate::Maintenance`] calls this.
    pub fn release_paused_scans(&self) {
        self.paused_scans.release();
    }

    /// An upper bound on [`Storage::complete_since`], also for the views that are open.
    pub(crate) fn vacated_at(&self) -> Timestamp {
        Timestamp(self.vacated_at.load(Ordering::Acquire))
    }

    /// The timestamp before which `range` may lack rows that were lost, and then dropped.
    pub(crate) fn complete_since(&self, range: &KeyRange) -> Timestamp {
        let holes = self.engine.as_paged().and_then(|pages| pages.holes());
        holes.map_or(Timestamp::ZERO, |holes| vacant_since(holes.overlapping(range)))
    }

    /// Fails if a read at `tau` needs such rows. Call it after the read, and check the horizon after it.
    #[inline]
    pub(super) fn check_vacated<R: IntoIterator<Item = KeyRange>>(
        &self,
        tau: Timestamp,
        ranges: impl FnOnce() -> R,
    ) -> Result<(), ReadError> {
        let is_missing = tau < self.vacated_at()
            && ranges().into_iter().any(|range| tau < self.complete_since(&range))
            && !Mutation::ReadsBeforeVacating.is_active();
        if is_missing { Err(EngineError::lost().into()) } else { Ok(()) }
    }
}
