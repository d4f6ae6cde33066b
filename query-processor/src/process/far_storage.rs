//! Storage as a query processor in a process of its own reads it: over its lines to the node.

use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use protocol::paging::{FarReadError, Page, PageSource, PagedCursor, Rows};
use protocol::storage::{Direction, HoldGuard, ReadError, ReadStorage, ScanCursor, ScanRequest};

use crate::process::lines::Lines;
use crate::process::messages::{Question, Wish};

pub struct FarStorage {
    pub lines: Arc<Lines>,
}

impl ReadStorage for FarStorage {
    fn watermark(&self) -> Timestamp {
        self.lines.known.watermark()
    }

    fn wait_for(&self, tau: Timestamp) -> BoxFuture<Result<(), ReadError>> {
        if self.watermark() >= tau {
            return Box::pin(std::future::ready(Ok(())));
        }
        let lines = Arc::clone(&self.lines);
        Box::pin(async move {
            let reached: Result<(), FarReadError> = lines.wish(&Wish::Reach { tau }).await?;
            Ok(reached?)
        })
    }

    fn get(&self, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, ReadError> {
        let question = Question::Get { key: Bytes::copy_from_slice(key), tau };
        let answer: Result<Option<Bytes>, FarReadError> = self.lines.ask(&question)?;
        Ok(answer?)
    }

    fn multi_get(&self, keys: &[Bytes], tau: Timestamp) -> Result<Vec<Option<Bytes>>, ReadError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let question = Question::MultiGet { keys: keys.to_vec(), tau };
        let answer: Result<Vec<Option<Bytes>>, FarReadError> = self.lines.ask(&question)?;
        Ok(answer?)
    }

    fn scan(&self, request: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError> {
        Ok(Box::new(PagedCursor::new(self.another(), request)))
    }

    fn catalog_changed_at(&self) -> Timestamp {
        self.lines.known.catalog_changed_at()
    }

    fn changed_at(&self) -> Timestamp {
        self.lines.known.changed_at()
    }

    /// The node holds for each session what it may read, from before its first statement until it rests.
    fn hold(&self, _tau: Timestamp) -> HoldGuard {
        HoldGuard::new(|| {})
    }
}

/// A scan has no counterpart at the node: each page is a question of its own.
impl PageSource for FarStorage {
    fn next(&mut self, rest: &ScanRequest, rows: u32) -> Result<Rows, ReadError> {
        let question = Question::Scan {
            start: rest.start.clone(),
            end: rest.end.clone(),
            tau: rest.tau,
            is_descending: rest.direction == Direction::Descending,
            rows,
        };
        let page: Result<Page, FarReadError> = self.lines.ask(&question)?;
        page?.unpack()
    }

    fn cut(&self, rest: &ScanRequest, parts: u32) -> Result<Vec<Bytes>, ReadError> {
        let ScanRequest { start, end, tau, .. } = rest.clone();
        let question = Question::Cut { start, end, tau, parts };
        let cuts: Result<Vec<Bytes>, FarReadError> = self.lines.ask(&question)?;
        Ok(cuts?)
    }

    fn another(&self) -> FarStorage {
        FarStorage { lines: Arc::clone(&self.lines) }
    }
}
