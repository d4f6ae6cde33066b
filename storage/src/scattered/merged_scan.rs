//! Merges the pages that several replicas return for one scan.
//!
//! The slots are divided into parts, each with its own position in the key range. A row is returned
//! once every other part has been read up to its key. A part's next page may come from any holder.
//!
//! With a program, a page stands for exactly the rows of its slots up to its last examined key. A
//! page is taken whole or asked for again, so a failover neither repeats nor misses a row.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use protocol::paging::{Page, PageSource, Rows};
use protocol::pushdown::{Columns, EvaluatedPage, Pushdown};
use protocol::slots::SlotSet;
use protocol::storage::{Direction, ReadError, ScanRequest, StoredRow};

use super::candidates::Candidates;
use super::{ReplicaRequest, ReplicaResponse, Scattered, SlotScan};
use crate::slots::asked_for;

/// While pages are empty, each request asks for four times as many rows, up to this number.
const SPARSE_ROWS_MAX: u32 = 16_384;

/// Slots that are read from one replica, and their rows that are not returned yet.
struct Part {
    slots: SlotSet,
    rows: VecDeque<StoredRow>,
    /// The last key that the replica has examined; `None` if no more rows are to be fetched.
    last: Option<Bytes>,
    /// With this many rows or fewer, the part's next page is fetched along with another part's.
    refill_at: usize,
}

pub struct MergedScan {
    source: Scattered,
    /// The start of the scan, once it has begun. It makes all its requests prefer the same replicas.
    start: Option<Bytes>,
    /// The slots whose next page must be fetched, each with the last key examined, if any.
    unfetched: Vec<(SlotSet, Option<Bytes>)>,
    parts: Vec<Part>,
    /// The scan's program, until a holder declines it.
    pushdown: Option<Pushdown>,
    /// Set if the scan returns index entries whose rows are read next.
    then_reads: Option<Columns>,
    /// Whether returned rows may stand for rows after them.
    is_reduced: bool,
    /// The least number of rows to request. It grows while pages are empty.
    sparse_rows: u32,
}

impl Part {
    /// Decodes a response. It is given back if it has no rows of a scan.
    fn new(
        slots: SlotSet,
        response: ReplicaResponse,
    ) -> Result<Part, Result<ReplicaResponse, ReadError>> {
        let (rows, last) = match response {
            ReplicaResponse::Scanned { rows, last }
            | ReplicaResponse::Evaluated(EvaluatedPage { rows, last, .. }) => {
                (Page { more: false, rows }.unpack().map_err(Err)?.rows, last)
            }
            other => return Err(Ok(other)),
        };
        Ok(Part { slots, refill_at: rows.len() / 2, rows, last })
    }

    /// The part's next row, or else the key after which its next row comes.
    fn front(&self) -> Option<&Bytes> {
        self.rows.front().map(|row| &row.key).or(self.last.as_ref())
    }
}

impl MergedScan {
    pub fn new(source: Scattered) -> MergedScan {
        MergedScan {
            source,
            start: None,
            unfetched: Vec::new(),
            parts: Vec::new(),
            pushdown: None,
            then_reads: None,
            is_reduced: false,
            sparse_rows: 0,
        }
    }

    /// Fetches the next page of every part that is running out of rows.
    fn refill(&mut self, rest: &ScanRequest, rows: u32) -> Result<(), ReadError> {
        for part in self.parts.iter_mut().filter(|part| part.rows.len() <= part.refill_at) {
            self.unfetched.extend(part.last.take().map(|last| (part.slots, Some(last))));
        }
        if self.start.is_none() {
            self.unfetched = vec![(asked_for(&rest.start, &rest.end), None)];
        }
        let source = self.source.clone();
        let start = self.start.get_or_insert_with(|| rest.start.clone());
        let mut candidates = Candidates::new(&source, rest.tau, start);
        let tests = rest.filter.as_ref().map(|filter| filter.column_tests()).unwrap_or_default();
        let mut is_declined = false;
        while !self.unfetched.is_empty() {
            let (mut asked, mut requests) = (Vec::new(), Vec::new());
            for (slots, last) in &self.unfetched {
                let (mut start, mut end) = (rest.start.clone(), rest.end.clone());
                match (last, rest.direction) {
                    (None, _) => {}
                    (Some(last), Direction::Ascending) => start = [&last[..], &[0]].concat().into(),
                    (Some(last), Direction::Descending) => end = last.clone(),
                }
                for (node, slots) in candidates.divide(*slots)? {
                    let (start, end, tests) = (start.clone(), end.clone(), tests.clone());
                    let scan =
                        SlotScan { start, end, direction: rest.direction, slots, rows, tests };
                    let request = match &self.pushdown {
                        Some(pushdown) => ReplicaRequest::Evaluate(scan, pushdown.clone()),
                        None => ReplicaRequest::Scan(scan),
                    };
                    asked.push((node, slots, last.clone()));
                    requests.push((node, request));
                }
            }
            let responses = source.ask(rest.tau, requests, self.then_reads.as_ref())?;
            self.unfetched.clear();
            for ((node, slots, last), response) in asked.into_iter().zip(responses) {
                match (&response, &self.pushdown) {
                    (Ok(ReplicaResponse::Evaluated(page)), Some(pushdown)) => {
                        pushdown.removed.fetch_add(page.removed, Relaxed);
                    }
                    (Ok(ReplicaResponse::Scanned { .. }), _) => is_declined = true,
                    _ => {}
                }
                match response.map_or_else(|error| Err(Err(error)), |found| Part::new(slots, found))
                {
                    Ok(part) => self.parts.push(part),
                    Err(response) => {
                        candidates.record_failure(node, slots, response);
                        self.unfetched.push((slots, last));
                    }
                }
            }
        }
        self.pushdown.take_if(|_| is_declined);
        Ok(())
    }

    /// Takes rows in scan order, until the next one might come from a page that is not fetched yet.
    fn merge(&mut self, direction: Direction) -> VecDeque<StoredRow> {
        // At equal keys, a row comes before another part's position.
        let order = |left: &&mut Part, right: &&mut Part| -> Ordering {
            let by_key = left.front().cmp(&right.front());
            let by_key = if direction == Direction::Ascending { by_key } else { by_key.reverse() };
            by_key.then(left.rows.is_empty().cmp(&right.rows.is_empty()))
        };
        let mut rows = VecDeque::new();
        while let Some(first) =
            self.parts.iter_mut().filter(|part| part.front().is_some()).min_by(order)
            && let Some(row) = first.rows.pop_front()
        {
            rows.push_back(row);
        }
        self.parts.retain(|part| part.front().is_some());
        rows
    }
}

impl PageSource for MergedScan {
    fn next(&mut self, rest: &ScanRequest, rows: u32) -> Result<Rows, ReadError> {
        if self.sparse_rows > 0 {
            limits::check();
        }
        let rows = rows.max(self.sparse_rows);
        self.refill(rest, rows)?;
        let merged = self.merge(rest.direction);
        self.sparse_rows =
            if merged.is_empty() { rows.saturating_mul(4).min(SPARSE_ROWS_MAX) } else { 0 };
        Ok(Rows { more: !self.parts.is_empty(), rows: merged })
    }

    fn push_down(&mut self, pushdown: Pushdown) -> bool {
        if self.start.is_some() {
            return false;
        }
        self.is_reduced = pushdown.reduces;
        match pushdown.then_reads {
            Some(columns) => self.then_reads = Some(columns),
            None => self.pushdown = Some(pushdown),
        }
        true
    }

    /// Slots are interleaved, so the local rows are a sample of the range. Without any, it is not split.
    fn cut(&self, rest: &ScanRequest, parts: u32) -> Result<Vec<Bytes>, ReadError> {
        let here = &self.source.here;
        if self.is_reduced || here.slots().held().is_empty() {
            return Ok(Vec::new());
        }
        match here.open_scan(rest.clone(), SlotSet::NONE)?.split_keys(parts as usize) {
            Err(ReadError::Corrupt(_)) => Ok(Vec::new()),
            keys => keys,
        }
    }

    fn duplicate(&self) -> MergedScan {
        MergedScan { pushdown: self.pushdown.clone(), ..MergedScan::new(self.source.clone()) }
    }
}
