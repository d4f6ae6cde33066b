//! Streams a snapshot of one node's storage to a node that joins, or that has fallen too far behind
//! the journals. This file is the receiver's side.
//!
//! Raft snapshots carry no rows, so rows are transferred separately. A witness asks for the
//! membership table, and any other node for the slots that its membership row wants. The source
//! sends those that it holds, and the node [gains](crate::transfer::moves) the others once it runs.
//!
//! A transfer is resumable. The receiver stores its position with each chunk, and the source keeps
//! the snapshot for a while after the stream breaks. The source's first message says whether it
//! resumes or starts over.

mod service;

use std::sync::Arc;
use std::time::Duration;

use protocol::ServiceId;
use serde::{Deserialize, Serialize};
use storage::KvEngine;
use storage::copy::{Position, copy_in};
use tokio::time::Instant;
use transport::{Class, Network, Route, Stream, Transport};

pub(crate) use self::service::ResumableSnapshotService;
use crate::member::platform::{Folder, blocking};
use crate::{Identity, Platform, Role, wire};

/// A copy is made durable when its unstored part reaches the stored bytes divided by this number, or
/// `UNSTORED_BYTES_MIN` if that is more.
const UNSTORED_DIVISOR: u64 = 16;
const UNSTORED_BYTES_MIN: u64 = 16 << 20;

const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// An interrupted transfer is retried from the same source until it has made no progress for this
/// long. After that, another source may be tried.
const RESUME_TIMEOUT: Duration = Duration::from_secs(15);
const RESUME_INTERVAL: Duration = Duration::from_millis(300);
const MEMBERSHIP_ONLY: &[u8] = &[1];
const WANTED_SLOTS: &[u8] = &[2];

#[derive(Serialize, Deserialize)]
struct Request {
    /// [`MEMBERSHIP_ONLY`] or [`WANTED_SLOTS`].
    selection: Vec<u8>,
    position: Option<Position>,
}

#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The source or the network failed. A retry may succeed.
    #[error("{0}")]
    Remote(String),
    /// The snapshot could not be stored.
    #[error("{0}")]
    Local(String),
}

/// Downloads another node's storage snapshot into one folder. The folder's contents are deleted
/// first, unless they are a partial download of the same snapshot.
pub struct Fetcher<'a> {
    pub network: &'a Network,
    pub platform: &'a Arc<dyn Platform>,
    pub folder: Folder,
    pub identity: &'a Identity,
}

impl Fetcher<'_> {
    /// If a snapshot download was interrupted, moves the node that it came from to the front of
    /// `sources`, so that the download can resume.
    pub async fn prefer_unfinished(&self, sources: &mut [u64]) {
        if let Some(position) = self.position().await {
            sources.sort_by_key(|source| *source != position.label.0);
        }
    }

    /// Downloads a snapshot of the storage of node `source` and stores it durably. Resumes the
    /// download after an interruption.
    pub async fn fetch(&self, source: u64) -> Result<(), FetchError> {
        let (mut position, mut deadline) = (self.position().await, Instant::now() + RESUME_TIMEOUT);
        loop {
            let reason = match self.receive(source, position.clone()).await {
                Err(FetchError::Remote(reason)) => reason,
                ended => return ended,
            };
            let before = std::mem::replace(&mut position, self.position().await);
            if position != before {
                tracing::warn!(source, reason, "storage snapshot interrupted; resuming");
                deadline = Instant::now() + RESUME_TIMEOUT;
            }
            if position.as_ref().is_none_or(|at| at.label.0 != source) || Instant::now() > deadline
            {
                return Err(FetchError::Remote(reason));
            }
            tokio::time::sleep(RESUME_INTERVAL).await;
        }
    }

    /// How far an interrupted snapshot download has got. Returns `None` if there is none or its
    /// folder is unreadable; the download then starts over.
    async fn position(&self) -> Option<Position> {
        let engine = self.platform.exists(self.folder).then(|| self.open())?.await.ok()?;
        self.on_disk(move || Position::of(engine.as_ref())).await.ok()?
    }

    async fn open(&self) -> Result<Arc<dyn KvEngine>, FetchError> {
        let (platform, folder) = (self.platform.clone(), self.folder);
        self.on_disk(move || platform.open_engine(folder)).await
    }

    async fn on_disk<T: Send + 'static, E: ToString + Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, E> + Send + 'static,
    ) -> Result<T, FetchError> {
        let result = blocking(&**self.platform, work).await.map_err(FetchError::Local)?;
        result.map_err(|error| FetchError::Local(error.to_string()))
    }

    /// Requests a storage snapshot from `node`. Returns the stream of chunks, and whether the
    /// stream resumes at `position` instead of starting over.
    async fn request(
        &self,
        node: u64,
        position: Option<Position>,
    ) -> Result<(Stream, bool), String> {
        let selection = match self.identity.role {
            Role::Witness => MEMBERSHIP_ONLY,
            Role::Full | Role::Reader | Role::Storage | Role::Gateway => WANTED_SLOTS,
        };
        let route = Route { node, class: Class::Bulk, service: ServiceId::ResumableSnapshot };
        let request = wire::encode(&Request { selection: selection.to_vec(), position });
        let opened = self.network.open(route, request, OPEN_TIMEOUT).await;
        let mut stream = opened.map_err(|error| error.to_string())?;
        let first = stream.receiver.next().await.map_err(|ended| ended.reason)?;
        Ok((stream, wire::decode(&first.unwrap_or_default())?))
    }

    async fn receive(&self, source: u64, position: Option<Position>) -> Result<(), FetchError> {
        let (mut stream, resumes) =
            self.request(source, position).await.map_err(FetchError::Remote)?;
        if resumes {
            tracing::info!(source, "resuming the storage snapshot");
        } else {
            let (platform, folder) = (self.platform.clone(), self.folder);
            self.on_disk(move || platform.remove(folder)).await?;
        }
        let engine = self.open().await?;
        let paged = engine.clone();
        self.on_disk(move || paged.enable_pages()).await?;
        let received = loop {
            let chunk = match stream.receiver.next().await {
                Ok(Some(chunk)) => chunk,
                ended => break ended.map(drop).map_err(|ended| FetchError::Remote(ended.reason)),
            };
            let engine = engine.clone();
            // A crash loses the chunks that the engine has only in memory, so they are kept few.
            let store = move || {
                copy_in(engine.as_ref(), &chunk)?;
                let most = (engine.approximate_bytes() / UNSTORED_DIVISOR).max(UNSTORED_BYTES_MIN);
                let is_due = engine.should_persist() || engine.dirty_bytes() >= most;
                if is_due { engine.persist() } else { Ok(()) }
            };
            self.on_disk(store).await?;
        };
        stream.sender.finish();
        self.on_disk(move || engine.persist()).await.and(received)
    }
}

#[cfg(test)]
mod golden_tests;
