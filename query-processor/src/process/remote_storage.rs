//! Storage reads by RPC.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use protocol::paging::{Page, PageSource, PagedCursor, RemoteReadError, Rows};
use protocol::storage::{
    Changed, Direction, ReadError, ReadStorage, ScanCursor, ScanRequest, SnapshotPin,
};

use crate::process::messages::{AsyncRequest, Request};
use crate::process::rpc::RpcClient;

pub struct RemoteStorage {
    pub rpc: Arc<RpcClient>,
}

impl ReadStorage for RemoteStorage {
    fn watermark(&self) -> Timestamp {
        self.rpc.known.watermark()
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

    fn scan(&self, request: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError> {
        Ok(Box::new(PagedCursor::new(self.duplicate(), request)))
    }

    fn catalog_changed_at(&self) -> Timestamp {
        self.rpc.known.catalog_changed_at()
    }

    fn changed_at(&self) -> Timestamp {
        self.rpc.known.changed_at()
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
}

/// The node keeps no cursor: each page is a separate request.
impl PageSource for RemoteStorage {
    fn next(&mut self, rest: &ScanRequest, rows: u32) -> Result<Rows, ReadError> {
        let request = Request::Scan {
            start: rest.start.clone(),
            end: rest.end.clone(),
            tau: rest.tau,
            is_descending: rest.direction == Direction::Descending,
            rows,
        };
        let page: Result<Page, RemoteReadError> = self.rpc.call(&request)?;
        page?.unpack()
    }

    fn cut(&self, rest: &ScanRequest, parts: u32) -> Result<Vec<Bytes>, ReadError> {
        let ScanRequest { start, end, tau, .. } = rest.clone();
        let request = Request::Split { start, end, tau, parts };
        let cuts: Result<Vec<Bytes>, RemoteReadError> = self.rpc.call(&request)?;
        Ok(cuts?)
    }

    fn duplicate(&self) -> RemoteStorage {
        RemoteStorage { rpc: Arc::clone(&self.rpc) }
    }
}
