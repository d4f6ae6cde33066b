//! Answers the read requests for the slots that this replica holds.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use protocol::Timestamp;
use protocol::paging::{PAGE_BYTES, Page};
use protocol::pushdown::{Columns, Evaluator, PageBounds, Pushdown};
use protocol::slots::SlotSet;
use protocol::storage::{ReadError, ReadStorage, ScanCursor, ScanRequest};
use protocol::threshold::Threshold;

use super::pushdown::{HeldFilter, ReplicaFilter};
use super::{ReplicaRequest, ReplicaResponse, SlotScan, attached};
use crate::storage::Storage;

/// A scan of slots examines at most this many rows for each row that is requested, and at least
/// `EXAMINED_MIN`. A request thus ends soon, even if the range has only rows of other slots.
const EXAMINED_PER_ROW: Threshold = Threshold::new(16, 1..=4);
const EXAMINED_MIN: Threshold = Threshold::new(8_192, 1..=16);
/// The most rows that a program examines for one request.
const EVALUATED_MAX: Threshold = Threshold::new(1 << 20, 1..=32);
/// How many rows are read between two checks of the response's size.
const STEP: usize = 64;

pub(super) struct ScannedPage {
    pub rows: Bytes,
    /// The last key examined; `None` if the range has ended.
    pub last: Option<Bytes>,
    pub looked_at: usize,
}

impl SlotScan {
    fn examined_max(&self) -> usize {
        (self.rows as usize * EXAMINED_PER_ROW.get()).max(EXAMINED_MIN.get())
    }
}

impl Storage {
    /// Sets the function that runs the programs of scans. Until then, rows are returned as stored.
    pub fn evaluate_with(&self, evaluator: Evaluator) {
        self.evaluator.get_or_init(|| evaluator);
    }

    /// Scans the system rows and the rows of `slots`, which must be held.
    pub fn scan_slots(
        &self,
        request: ScanRequest,
        slots: SlotSet,
    ) -> Result<Box<dyn ScanCursor>, ReadError> {
        let filter = Arc::new(HeldFilter { slots, inner: request.filter.clone() });
        Ok(Box::new(self.open_scan(ScanRequest { filter: Some(filter), ..request }, slots)?))
    }

    /// Serves a request. The watermark must have reached [`ReplicaRequest::needed_watermark`].
    pub fn find(
        &self,
        tau: Timestamp,
        wanted: ReplicaRequest,
    ) -> Result<ReplicaResponse, ReadError> {
        let (needed, mut oldest) = (wanted.slots(), tau);
        let answered = match wanted {
            ReplicaRequest::Keys(keys) => {
                self.values(tau, &keys, &Columns::All).map(ReplicaResponse::Values)
            }
            ReplicaRequest::ForColumns { columns, local, request } => {
                attached::answer(self, tau, *request, (&columns, local))
            }
            ReplicaRequest::Unused1 | ReplicaRequest::Unused2 => {
                Err(ReadError::Engine("unknown read request".to_owned()))
            }
            ReplicaRequest::Scan(scan) => self.scanned(tau, scan),
            ReplicaRequest::Evaluate(scan, pushdown) => self.evaluated(tau, scan, &pushdown),
            ReplicaRequest::Ranges(reads, slots) => self.ranges(tau, reads, slots),
            ReplicaRequest::Unchanged { since, request } => {
                // The reader's pin does not protect a timestamp below `tau`.
                let _pin = self.pin_for_scan(tau.min(self.watermark()));
                return self.find(tau.min(self.watermark().max(since)), *request);
            }
            ReplicaRequest::WrittenAfter { keys, since } => {
                self.written_after(&keys, since, tau).map(ReplicaResponse::Written)
            }
            ReplicaRequest::Changes { keys, before } => {
                oldest = before;
                self.changed_keys(&keys, before, tau).map(ReplicaResponse::Changes)
            }
        };
        match answered {
            Err(ReadError::NotHeld) => {
                let slots = self.slots();
                let (held, since) = (slots.held_at(oldest), slots.since_of(needed));
                Ok(ReplicaResponse::NotHeld { held, since })
            }
            answered => answered,
        }
    }

    /// The values of as many of the first `keys` as fit into one response.
    pub(super) fn values(
        &self,
        tau: Timestamp,
        keys: &[Bytes],
        columns: &Columns,
    ) -> Result<Vec<Option<Bytes>>, ReadError> {
        let (mut values, mut bytes) = (Vec::new(), 0);
        while let Some(key) = keys.get(values.len()).filter(|_| bytes < PAGE_BYTES.get()) {
            let value = match self.get(key, tau) {
                Err(ReadError::Corrupt(_)) if !values.is_empty() => break,
                value => value?.map(|value| attached::projected(key, value, columns)),
            };
            bytes += value.as_ref().map_or(0, Bytes::len);
            values.push(value);
        }
        Ok(values)
    }

    fn scanned(&self, tau: Timestamp, scan: SlotScan) -> Result<ReplicaResponse, ReadError> {
        let examined_max = scan.examined_max();
        let ScannedPage { rows, last, .. } = self.scan_page(tau, scan, examined_max)?;
        Ok(ReplicaResponse::Scanned { rows, last })
    }

    fn evaluated(
        &self,
        tau: Timestamp,
        scan: SlotScan,
        pushdown: &Pushdown,
    ) -> Result<ReplicaResponse, ReadError> {
        let Some(evaluate) = self.evaluator.get() else { return self.scanned(tau, scan) };
        // A reader that stops early should not wait for a holder that has none of its rows.
        let examined = pushdown.expected_rows.map_or(EVALUATED_MAX.get(), |_| scan.examined_max());
        let SlotScan { start, end, direction, slots, rows, .. } = scan.clone();
        let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
        let bounds = PageBounds { slots, rows: (rows as usize).max(1), examined };
        let page = match evaluate(pushdown, &mut self.open_scan(request, slots)?, bounds) {
            // A plain scan returns the rows before the bad block.
            Err(ReadError::Corrupt(_)) => None,
            page => page?,
        };
        match page {
            Some(page) => Ok(ReplicaResponse::Evaluated(page)),
            None => {
                metrics::counter!("quorate_replica_declined_programs_total").increment(1);
                self.scanned(tau, scan)
            }
        }
    }

    /// The rows that are newer than `tau` count towards `examined_max` too.
    pub(super) fn scan_page(
        &self,
        tau: Timestamp,
        scan: SlotScan,
        examined_max: usize,
    ) -> Result<ScannedPage, ReadError> {
        let SlotScan { start, end, direction, slots, rows, tests } = scan;
        let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
        let mut cursor = self.open_scan(request, slots)?;
        let mut filter = ReplicaFilter::new(slots, tests)?;
        let (mut bytes, mut last) = (BytesMut::new(), None);
        let (mut left, mut examined) = ((rows as usize).max(1), 0);
        let (mut more, mut looked_at, mut seen) = (true, 0, Vec::new());
        while more && last.is_none() {
            let visited = cursor.visit(STEP, &mut |key, value| {
                if last.is_none() {
                    examined += 1;
                    key.clone_into(&mut seen);
                    if filter.keeps(key, value) {
                        Page::encode_row(key, value, &mut bytes);
                        left -= 1;
                    }
                    let is_full = left == 0 || bytes.len() >= PAGE_BYTES.get();
                    last =
                        (is_full || examined >= examined_max).then(|| Bytes::copy_from_slice(key));
                }
                Ok(())
            });
            // The page ends before a bad block.
            if matches!(visited, Err(ReadError::Corrupt(_))) && examined > 0 {
                last = Some(seen.into());
                break;
            }
            let visited = visited?;
            (more, looked_at) = (visited.more, looked_at + visited.looked_at);
            if more && last.is_none() && looked_at >= examined_max {
                last = cursor.last_examined().map(Bytes::copy_from_slice);
            }
        }
        Ok(ScannedPage { rows: bytes.freeze(), last, looked_at })
    }
}
