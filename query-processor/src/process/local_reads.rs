//! Answers the reads of a query processor process as a holder answers those of another node: with
//! the scan's program applied, with only the needed columns, and with many short ranges at once.
//!
//! The node keeps nothing between two pages, so a scan that stops early needs no call to close it.
//! Programs for rows on other nodes go through [`super::pushed_scans`] instead.

use bytes::Bytes;
use protocol::Timestamp;
use protocol::paging::{Page, Rows};
use protocol::pushdown::{Columns, EvaluatedPage, PageBounds, Pushdown, RangeReads};
use protocol::slots::SlotSet;
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest, StoredRow};
use protocol::threshold::Threshold;
use serde::{Deserialize, Serialize};

use crate::process::attached_rows::{WithRows, projected, row_key};
use crate::process::pushed_scans::pages;
use crate::services::pushdown::evaluate;

/// The most rows that a program examines for one page.
const EXAMINED_MAX: Threshold = Threshold::new(1 << 20, 1..=32);
/// For a reader that will probably stop early, a program examines this many rows for each one that
/// is requested, and at least `EXAMINED_MIN`.
const EXAMINED_PER_ROW: Threshold = Threshold::new(16, 1..=4);
const EXAMINED_MIN: Threshold = Threshold::new(8_192, 1..=16);
/// A range with more rows than this is left to a scan of its own.
const RANGE_ROWS_MAX: Threshold = Threshold::new(256, 2..=8);
/// No further range is read once those of a request have this many bytes.
const RANGES_BYTES: Threshold = Threshold::new(1 << 20, 32..=2_048);

/// Asks for the first `rows` rows of a range, or fewer.
#[derive(Debug, Serialize, Deserialize)]
pub struct PageRequest {
    pub start: Bytes,
    pub end: Bytes,
    pub tau: Timestamp,
    pub direction: Direction,
    pub rows: u32,
    pub program: Option<Pushdown>,
    /// Set if the range has index entries whose rows are read next.
    pub then_reads: Option<Columns>,
}

#[derive(Serialize, Deserialize)]
pub enum ScannedPage {
    /// The scan has no program, or the node has declined it.
    Stored(Page),
    Evaluated(EvaluatedPage),
}

pub fn page(
    storage: &dyn ReadStorage,
    request: PageRequest,
) -> Result<WithRows<ScannedPage>, ReadError> {
    let PageRequest { start, end, tau, direction, rows, program, then_reads } = request;
    // The limit keeps other nodes from sending more rows. It must not end the scan.
    let limit = storage.is_remote().then_some(u64::from(rows) + 1);
    let scan = ScanRequest { start, end, tau, direction, filter: None, limit: None };
    let rows = (rows as usize).max(1);
    if let Some(program) = &program {
        let examined = match program.expected_rows {
            Some(_) => (rows * EXAMINED_PER_ROW.get()).max(EXAMINED_MIN.get()),
            None => EXAMINED_MAX.get(),
        };
        let bounds = PageBounds { slots: SlotSet::ALL, rows, examined };
        if let Some(page) = evaluate(program, &mut *storage.scan(scan.clone())?, bounds)? {
            return Ok(WithRows::without_rows(ScannedPage::Evaluated(page)));
        }
    }
    let page = Page::read(storage, ScanRequest { limit, ..scan }, rows)?;
    let Some(columns) = then_reads else {
        return Ok(WithRows::without_rows(ScannedPage::Stored(page)));
    };
    let keys = row_keys(&Page { more: false, rows: page.rows.clone() }.unpack()?.rows);
    Ok(WithRows::new(ScannedPage::Stored(page), storage, keys, (&columns, tau)))
}

fn row_keys<'a>(entries: impl IntoIterator<Item = &'a StoredRow>) -> Vec<Bytes> {
    entries.into_iter().filter_map(|entry| row_key(&entry.key, &entry.value)).collect()
}

/// Reads the `columns` of rows, or index entries with those of their rows.
pub fn values(
    storage: &dyn ReadStorage,
    keys: &[Bytes],
    columns: &Columns,
    tau: Timestamp,
) -> Result<WithRows<Vec<Option<Bytes>>>, ReadError> {
    let (mut values, mut rows) = (storage.multi_get_columns(keys, columns, tau)?, Vec::new());
    for (key, value) in keys.iter().zip(&mut values) {
        *value = value.take().map(|value| projected(key, value, columns));
        rows.extend(value.as_ref().and_then(|value| row_key(key, value)));
    }
    Ok(WithRows::new(values, storage, rows, (columns, tau)))
}

pub fn ranges(
    storage: &dyn ReadStorage,
    reads: &RangeReads,
    tau: Timestamp,
) -> Result<WithRows<Vec<Option<Page>>>, ReadError> {
    if storage.is_remote() {
        return Ok(WithRows::without_rows(pages(storage.read_ranges(reads, tau)?)));
    }
    let rows_max = reads.limit.unwrap_or(u64::MAX).min(RANGE_ROWS_MAX.get() as u64);
    let (mut found, mut keys, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (start, end) in reads.ranges.iter().cloned() {
        let scan =
            ScanRequest { start, end, tau, direction: reads.direction, filter: None, limit: None };
        let page = Page::read(storage, scan, rows_max as usize)?;
        bytes += page.rows.len();
        let Rows { rows, .. } = Page { more: false, rows: page.rows.clone() }.unpack()?;
        let is_whole = !page.more || reads.limit == Some(rows.len() as u64);
        if is_whole && reads.then_reads.is_some() {
            keys.extend(row_keys(&rows));
        }
        found.push(is_whole.then_some(Page { more: false, ..page }));
        if bytes >= RANGES_BYTES.get() {
            break;
        }
    }
    Ok(match &reads.then_reads {
        Some(columns) => WithRows::new(found, storage, keys, (columns, tau)),
        None => WithRows::without_rows(found),
    })
}
