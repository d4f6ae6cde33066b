//! Encodes and sorts the entries of a plain index on several threads.
//!
//! The scan is split into parts. Each thread takes one part after the other, and has a sorter of its
//! own. The threads work in short rounds, so that the caller can report progress and be cancelled.

use std::sync::Arc;

use encoding::RowView;
use executor::bulk::PlainIndex;
use parking_lot::Mutex;
use protocol::storage::ScanCursor;
use protocol::threshold::Threshold;
use spill::{PairSorter, SortedPairs};
use types::SqlResult;

use super::SCAN_ROWS;
use crate::errors;
use crate::services::Services;

const THREADS_MAX: usize = 8;
const PARTS_PER_THREAD: usize = 8;
/// A thread ends its round after examining this many rows, or after reading this many bytes.
const ROUND_ROWS: Threshold = Threshold::new(64 << 10, 1..=32);
const ROUND_BYTES: usize = 8 << 20;

/// The key and the stored bytes of a row.
type StoredRow = (Vec<u8>, Vec<u8>);

struct Worker {
    part: Option<Box<dyn ScanCursor>>,
    plain: PlainIndex,
    sorter: PairSorter,
}

/// The result of one round.
#[derive(Default)]
pub struct Round {
    pub rows: u64,
    /// The rows that the plain encoder has refused. The caller must encode them.
    pub refused: Vec<StoredRow>,
    pub has_more: bool,
}

pub struct ParallelSort {
    /// The parts that no thread has taken yet, the next one last.
    parts: Mutex<Vec<Box<dyn ScanCursor>>>,
    /// Each is `None` after [`ParallelSort::finish`].
    workers: Vec<Mutex<Option<Worker>>>,
}

impl ParallelSort {
    /// Divides the remaining rows of `cursor` among the calling thread and `helpers` others.
    pub fn new(
        services: &Services,
        cursor: Box<dyn ScanCursor>,
        plain: &PlainIndex,
        helpers: usize,
    ) -> SqlResult<Arc<ParallelSort>> {
        let threads = THREADS_MAX.min(helpers + 1);
        let mut parts = cursor.split(threads * PARTS_PER_THREAD).map_err(errors::from_read)?;
        parts.reverse();
        let threads = threads.min(parts.len());
        let worker = |_| {
            let sorter = super::sorter_of(services, threads);
            Mutex::new(Some(Worker { part: None, plain: plain.clone(), sorter }))
        };
        let workers = (0..threads).map(worker).collect();
        Ok(Arc::new(ParallelSort { parts: Mutex::new(parts), workers }))
    }

    pub fn round(self: &Arc<Self>, services: &Services) -> SqlResult<Round> {
        let (sort, mut all) = (Arc::clone(self), Round::default());
        let work = move |number| sort.round_of(number);
        for round in services.map_in_parallel(self.workers.len(), usize::MAX, work)? {
            all.rows += round.rows;
            all.refused.extend(round.refused);
            all.has_more |= round.has_more;
        }
        Ok(all)
    }

    fn round_of(&self, number: usize) -> SqlResult<Round> {
        let mut worker = self.workers[number].lock();
        let Worker { part, plain, sorter } = worker.as_mut().expect("the sort is not finished");
        let (mut round, mut looked_at, mut bytes) = (Round::default(), 0, 0);
        while looked_at < ROUND_ROWS.get() && bytes < ROUND_BYTES {
            if part.is_none() {
                *part = self.parts.lock().pop();
            }
            let Some(cursor) = part else { return Ok(round) };
            // Rows can be large, so few are read between two checks of the limits.
            let visited = cursor.visit(SCAN_ROWS.get().div_ceil(32), &mut |key, row| {
                round.rows += 1;
                bytes += row.len();
                match RowView::new(row).ok().and_then(|view| plain.encode(&view, key)) {
                    Some((key, value)) => sorter.push(key, value)?,
                    None => round.refused.push((key.to_vec(), row.to_vec())),
                }
                Ok(())
            });
            let visited = visited.map_err(errors::from_read)?;
            looked_at += visited.looked_at.max(1);
            if !visited.more {
                *part = None;
            }
        }
        Ok(Round { has_more: true, ..round })
    }

    /// Returns the sorted entries of each thread.
    pub fn finish(self: Arc<Self>, services: &Services) -> SqlResult<Vec<SortedPairs>> {
        services.map_in_parallel(self.workers.len(), usize::MAX, move |number| {
            let worker = self.workers[number].lock().take();
            worker.expect("the sort is finished once").sorter.finish()
        })
    }
}
