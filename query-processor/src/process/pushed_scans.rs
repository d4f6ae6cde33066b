//! The cursors that the node keeps for a query processor's scans with a program for other nodes.
//!
//! A partial aggregate stands for rows after its key, so such a scan cannot be opened again for each
//! page.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Bytes, BytesMut};
use limits::shared::Mutex;
use protocol::paging::{PAGE_BYTES, Page};
use protocol::pushdown::{Pushdown, RangeRows};
use protocol::storage::{ReadError, ScanCursor, StoredRow};
use serde::{Deserialize, Serialize};

/// How many rows are read between two checks of a page's size.
const STEP_ROWS: usize = 16;

/// Like a [`Page`], but it may be empty before the end of the scan. The query processor can thus
/// notice a cancellation while the holders find no rows.
#[derive(Serialize, Deserialize)]
pub struct PushedPage {
    pub rows: Bytes,
    pub more: bool,
    /// What [`Pushdown::removed`] has counted since the previous page.
    pub removed: u64,
}

/// The open scans of one process, by the numbers that it chose. A scan is `None` while it is being
/// read; an interrupted statement may close it meanwhile.
#[derive(Default)]
pub struct PushedScans(Mutex<std::collections::HashMap<u64, Option<OpenScan>>>);

struct OpenScan {
    cursor: Box<dyn ScanCursor>,
    removed: Arc<AtomicU64>,
}

impl PushedScans {
    pub fn open(&self, number: u64, mut cursor: Box<dyn ScanCursor>, pushdown: Pushdown) {
        let removed = Arc::clone(&pushdown.removed);
        cursor.push_down(pushdown);
        self.0.lock().insert(number, Some(OpenScan { cursor, removed }));
    }

    /// Reads at most `rows` rows. The scan is closed at its end.
    pub fn next(&self, number: u64, rows: u32) -> Result<PushedPage, ReadError> {
        let scan = self.0.lock().get_mut(&number).and_then(Option::take);
        let mut scan = scan.ok_or_else(|| ReadError::Engine("the scan is not open".to_owned()))?;
        let (mut bytes, mut left) = (BytesMut::new(), (rows as usize).max(1));
        let more = loop {
            let (step, mut taken) = (left.min(STEP_ROWS), 0);
            let visited = scan.cursor.visit(step, &mut |key, value| {
                Page::encode_row(key, value, &mut bytes);
                taken += 1;
                Ok(())
            })?;
            left = left.saturating_sub(taken);
            if !visited.more || taken < step || left == 0 || bytes.len() >= PAGE_BYTES.get() {
                break visited.more;
            }
        };
        let removed = scan.removed.swap(0, Ordering::Relaxed);
        if !more {
            self.close(number);
        } else if let Some(place) = self.0.lock().get_mut(&number) {
            *place = Some(scan);
        }
        Ok(PushedPage { rows: bytes.freeze(), more, removed })
    }

    pub fn close(&self, number: u64) {
        // The cursor is dropped after the lock is released.
        let _closed = self.0.lock().remove(&number);
    }
}

/// Encodes the rows of each range.
pub fn pages(ranges: RangeRows) -> Vec<Option<Page>> {
    let page = |rows: Vec<StoredRow>| {
        let mut bytes = BytesMut::new();
        rows.iter().for_each(|row| Page::encode_row(&row.key, &row.value, &mut bytes));
        Page { more: false, rows: bytes.freeze() }
    };
    ranges.into_iter().map(|rows| rows.map(page)).collect()
}
