//! Opens the scans of a [`Storage`], and their engine views.

use protocol::Timestamp;
use protocol::slots::SlotSet;
use protocol::storage::{ReadError, ScanRequest, SnapshotPin};

use super::Storage;
use crate::cursor::Cursor;
use crate::engine::paged::PageSample;
use crate::engine::{KeyRange, Space};
use crate::horizon::PinOwner;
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
            || self.check_horizon(tau),
        )?;
        Ok(pin)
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
            self.check_horizon(request.tau).map(|()| snapshot)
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
}
