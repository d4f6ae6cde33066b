//! Storage reads by RPC.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use protocol::paging::{Page, PageSource, PagedCursor, RemoteReadError, Rows};
use protocol::pushdown::{Columns, EvaluatedPage, Pushdown, RangeReads, RangeRows};
use protocol::storage::{
    Changed, Direction, ReadError, ReadStorage, ScanCursor, ScanRequest, SnapshotPin, SomeValues,
};

use crate::process::attached_rows::{self, WithRows};
use crate::process::local_reads::{PageRequest, ScannedPage};
use crate::process::messages::{AsyncRequest, Request};
use crate::process::pushed_scans::PushedPage;
use crate::process::rpc::RpcClient;

pub struct RemoteStorage {
    pub rpc: Arc<RpcClient>,
}

impl ReadStorage for RemoteStorage {
    fn watermark(&self) -> Timestamp {
        self.rpc.known.watermark()
    }

    fn remote_nodes(&self) -> usize {
        self.rpc.call(&Request::RemoteNodes).unwrap_or_default()
    }

    fn watermark_of_holders(&self) -> Timestamp {
        let asked = self.is_scattered().then(|| self.rpc.call(&Request::WatermarkOfHolders).ok());
        asked.flatten().unwrap_or_else(|| self.watermark())
    }

    fn wait_for(&self, tau: Timestamp) -> BoxFuture<Result<(), ReadError>> {
        if self.watermark() >= tau {
            return Box::pin(std::future::ready(Ok(())));
        }
        let rpc = Arc::clone(&self.rpc);
        Box::pin(async move {
            let reached: Result<(), RemoteReadError> =
                rpc.call_async(&AsyncRequest::Reach { tau }).await?;
            Ok(reached?)
        })
    }

    fn get(&self, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, ReadError> {
        let request = Request::Get { key: Bytes::copy_from_slice(key), tau };
        let answer: Result<Option<Bytes>, RemoteReadError> = self.rpc.call(&request)?;
        Ok(answer?)
    }

    fn multi_get(&self, keys: &[Bytes], tau: Timestamp) -> Result<Vec<Option<Bytes>>, ReadError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let request = Request::MultiGet { keys: keys.to_vec(), tau };
        let answer: Result<Vec<Option<Bytes>>, RemoteReadError> = self.rpc.call(&request)?;
        Ok(answer?)
    }

    fn multi_get_columns(
        &self,
        keys: &[Bytes],
        columns: &Columns,
        tau: Timestamp,
    ) -> Result<Vec<Option<Bytes>>, ReadError> {
        let mut values = attached_rows::take(keys, columns, tau);
        let missing = keys.iter().zip(&values).filter(|(_, value)| value.is_none());
        let keys: Vec<Bytes> = missing.map(|(key, _)| key.clone()).collect();
        if !keys.is_empty() {
            let request = Request::Columns { keys, columns: columns.clone(), tau };
            let answer: Result<WithRows<Vec<Option<Bytes>>>, RemoteReadError> =
                self.rpc.call(&request)?;
            let missing = values.iter_mut().filter(|value| value.is_none());
            missing.zip(answer?.detach(Some(columns), tau)).for_each(|(to, value)| *to = value);
        }
        Ok(values)
    }

    fn read_ahead(
        &self,
        keys: &[Bytes],
        tau: Timestamp,
        bytes_max: usize,
    ) -> Result<SomeValues, ReadError> {
        let attached = attached_rows::take(keys, &Columns::All, tau).into_iter().enumerate();
        let (mut values, missing): (SomeValues, SomeValues) =
            attached.partition(|(_, row)| row.is_some());
        if !missing.is_empty() {
            let keys = missing.iter().map(|(position, _)| keys[*position].clone()).collect();
            let answer: Result<SomeValues, RemoteReadError> =
                self.rpc.call(&Request::ReadAhead { keys, tau, bytes_max })?;
            values.extend(answer?.into_iter().map(|(at, value)| (missing[at].0, value)));
        }
        Ok(values)
    }

    fn scan(&self, request: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError> {
        Ok(Box::new(PagedCursor::new(RemoteScan::new(&self.rpc), request)))
    }

    fn catalog_changed_at(&self) -> Timestamp {
        self.rpc.known.catalog_changed_at()
    }

    fn changed_at(&self) -> Timestamp {
        self.rpc.known.changed_at()
    }

    fn written_after(
        &self,
        keys: &[Bytes],
        since: Timestamp,
        tau: Timestamp,
    ) -> Result<Vec<bool>, ReadError> {
        let request = Request::WrittenAfter { keys: keys.to_vec(), since, tau };
        let answer: Result<Vec<bool>, RemoteReadError> = self.rpc.call(&request)?;
        Ok(answer?)
    }

    fn changed_keys(
        &self,
        keys: &[Bytes],
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Vec<Changed>, ReadError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let request = Request::ChangedKeys { keys: keys.to_vec(), before, after };
        let answer: Result<Vec<Changed>, RemoteReadError> = self.rpc.call(&request)?;
        Ok(answer?)
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn is_scattered(&self) -> bool {
        self.rpc.known.is_scattered()
    }

    fn read_ranges(&self, reads: &RangeReads, tau: Timestamp) -> Result<RangeRows, ReadError> {
        let then_reads = reads.then_reads.clone();
        let request = Request::Ranges { reads: reads.clone(), then_reads, tau };
        let pages: Result<WithRows<Vec<Option<Page>>>, RemoteReadError> =
            self.rpc.call(&request)?;
        let pages = pages?.detach(reads.then_reads.as_ref(), tau);
        let rows = |page: Page| page.unpack().map(|page| Vec::from(page.rows));
        pages.into_iter().map(|page| page.map(rows).transpose()).collect()
    }

    /// Does nothing, because the parent node process already pins a snapshot for each session that
    /// it relays to this query processor. The node holds that pin from before the session's first
    /// statement until the session is idle.
    fn pin_snapshot(&self, _tau: Timestamp) -> SnapshotPin {
        SnapshotPin::new(|| {})
    }

    /// Errors are ignored: if the node is unreachable, this process is about to exit.
    fn pin_past_snapshot(&self, tau: Timestamp) -> SnapshotPin {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let (rpc, number) = (Arc::clone(&self.rpc), NEXT.fetch_add(1, Ordering::Relaxed));
        let _ = rpc.call::<()>(&Request::Pin { number, tau });
        SnapshotPin::new(move || drop(rpc.call::<()>(&Request::Unpin { number })))
    }

    /// The node reports no closer bound to this process.
    fn staged_changed_at(&self) -> Timestamp {
        self.changed_at()
    }

    /// The node reports no bound to this process.
    fn locks_logged_at(&self) -> Timestamp {
        Timestamp::MAX
    }

    /// Only the node knows the pins, so this process must assume that any snapshot is in use.
    fn oldest_snapshot(&self) -> Option<Timestamp> {
        Some(Timestamp::ZERO)
    }

    fn watch(&self, _start: Bytes, _end: Bytes) -> Option<Arc<dyn protocol::storage::ChangeWatch>> {
        None
    }
}

/// The pages of one scan. The node keeps a cursor only if it passes a program on to other nodes.
struct RemoteScan {
    rpc: Arc<RpcClient>,
    pushdown: Option<Pushdown>,
    /// Whether the program is for other nodes.
    is_passed_on: bool,
    /// The number of the node's cursor, while it has one.
    open: Option<u64>,
    /// The last key on which the node has run the program. It may lie beyond the last returned row.
    examined: Option<Bytes>,
}

impl RemoteScan {
    fn new(rpc: &Arc<RpcClient>) -> RemoteScan {
        let rpc = Arc::clone(rpc);
        RemoteScan { rpc, pushdown: None, is_passed_on: false, open: None, examined: None }
    }

    fn next_from_node(&mut self, rest: &ScanRequest, rows: u32) -> Result<Rows, ReadError> {
        let ScanRequest { mut start, mut end, tau, direction, .. } = rest.clone();
        match (&self.examined, direction) {
            (None, _) => {}
            (Some(last), Direction::Ascending) => {
                start = start.max([&last[..], &[0]].concat().into());
            }
            (Some(last), Direction::Descending) => end = end.min(last.clone()),
        }
        if start >= end {
            return Ok(Rows { more: false, rows: Default::default() });
        }
        let then_reads = self.pushdown.as_ref().and_then(|pushdown| pushdown.then_reads.as_ref());
        let program = self.pushdown.clone().filter(|_| then_reads.is_none());
        let request = PageRequest {
            start,
            end,
            tau,
            direction,
            rows,
            program,
            then_reads: then_reads.cloned(),
        };
        let page: Result<WithRows<ScannedPage>, RemoteReadError> =
            self.rpc.call(&Request::Scan(request))?;
        match page?.detach(then_reads, tau) {
            ScannedPage::Stored(page) => {
                // A program that the node has declined is not sent again.
                self.pushdown.take_if(|pushdown| pushdown.then_reads.is_none());
                page.unpack()
            }
            ScannedPage::Evaluated(EvaluatedPage { rows, last, removed }) => {
                if let Some(pushdown) = &self.pushdown {
                    pushdown.removed.fetch_add(removed, Ordering::Relaxed);
                }
                self.examined = last;
                let rows = Page { more: false, rows }.unpack()?.rows;
                Ok(Rows { more: self.examined.is_some(), rows })
            }
        }
    }
}

/// Errors are ignored: if the node is unreachable, this process is about to exit.
impl Drop for RemoteScan {
    fn drop(&mut self) {
        if let Some(number) = self.open {
            let _ = self.rpc.call::<()>(&Request::CloseScan { number });
        }
    }
}

impl PageSource for RemoteScan {
    fn push_down(&mut self, pushdown: Pushdown) -> bool {
        (self.pushdown, self.is_passed_on) = (Some(pushdown), self.rpc.known.is_scattered());
        true
    }

    fn next(&mut self, rest: &ScanRequest, rows: u32) -> Result<Rows, ReadError> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        if self.pushdown.is_some() {
            limits::check();
        }
        if let Some(pushdown) = self.pushdown.as_ref().filter(|_| self.is_passed_on) {
            let request = match self.open {
                Some(number) => Request::NextPage { number, rows },
                None => Request::OpenScan {
                    number: *self.open.insert(NEXT.fetch_add(1, Ordering::Relaxed)),
                    range: (rest.start.clone(), rest.end.clone()),
                    tau: rest.tau,
                    direction: rest.direction,
                    pushdown: pushdown.clone(),
                    then_reads: pushdown.then_reads.clone(),
                    rows,
                },
            };
            let page: Result<PushedPage, RemoteReadError> = self.rpc.call(&request)?;
            let PushedPage { rows, more, removed } = page?;
            pushdown.removed.fetch_add(removed, Ordering::Relaxed);
            self.open.take_if(|_| !more);
            return Ok(Rows { more, rows: Page { more: false, rows }.unpack()?.rows });
        }
        self.next_from_node(rest, rows)
    }

    fn cut(&self, rest: &ScanRequest, parts: u32) -> Result<Vec<Bytes>, ReadError> {
        if self.pushdown.as_ref().is_some_and(|pushdown| pushdown.reduces) {
            return Ok(Vec::new());
        }
        let ScanRequest { start, end, tau, .. } = rest.clone();
        let request = Request::Split { start, end, tau, parts };
        let cuts: Result<Vec<Bytes>, RemoteReadError> = self.rpc.call(&request)?;
        Ok(cuts?)
    }

    fn duplicate(&self) -> RemoteScan {
        RemoteScan {
            rpc: Arc::clone(&self.rpc),
            pushdown: self.pushdown.clone(),
            is_passed_on: self.is_passed_on,
            open: None,
            examined: self.examined.clone(),
        }
    }
}
