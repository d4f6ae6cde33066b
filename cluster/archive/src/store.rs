//! The interface to the object store. Its methods block, so each caller runs on its own thread.

mod bucket;
mod ca_bundle;
mod directory;
mod location;
mod profile;
mod refusal;
mod requests;
#[cfg(test)]
mod s3_tests;

use std::ops::Range;

use bytes::Bytes;

pub use self::location::Location;
use crate::error::Result;

/// An object store: immutable named objects with read-after-write consistency. Its `Display` output
/// is its URL.
pub trait Store: std::fmt::Display + Send + Sync {
    /// Atomically and durably creates an object. Returns `false` if the name is taken. After an
    /// error, the object may exist anyway, or appear later.
    fn create(&self, name: &str, bytes: Bytes) -> Result<bool>;

    /// Reads an object, or a byte range of it. If the object ends before the range does, the result
    /// is shorter than the range. Fails with [`crate::Error::Missing`] if the object does not
    /// exist.
    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes>;

    /// Full names and sizes of the objects in a folder, in any order.
    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>>;

    /// Deletes the named objects. Missing ones are ignored. After an error, some may be deleted.
    fn delete(&self, names: Vec<String>) -> Result<()>;

    /// The number of reads to run concurrently.
    fn concurrency(&self) -> usize {
        1
    }

    /// Whether each request costs money.
    fn is_metered(&self) -> bool;

    /// The state of the requests in flight. Does not block.
    fn activity(&self) -> Activity;

    /// Removes other users' access to the archive, if the store has file permissions.
    fn restrict_access(&self);
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Activity {
    /// No request is in flight. A store whose requests have no timeouts always reports this state.
    Idle,
    /// Requests to the object store are in flight, and none has failed or timed out.
    Running,
    /// A request has failed for this reason, and is being retried.
    Failing(String),
}

impl Activity {
    pub fn failure(&self) -> Option<String> {
        match self {
            Activity::Failing(cause) => Some(format!("a request is being repeated: {cause}")),
            Activity::Idle | Activity::Running => None,
        }
    }
}

/// Applies `map` to `items` concurrently, so that the requests to the store overlap. The results
/// are in the order of `items`.
pub(crate) fn map_concurrently<T: Sync, U: Send>(
    store: &dyn Store,
    items: &[T],
    map: impl Fn(&T) -> Result<U> + Sync,
) -> Result<Vec<U>> {
    let map_all = |items: &[T]| items.iter().map(&map).collect::<Result<Vec<U>>>();
    if store.concurrency().min(items.len()) < 2 {
        return map_all(items);
    }
    std::thread::scope(|scope| {
        let chunks = items.chunks(items.len().div_ceil(store.concurrency()));
        let threads: Vec<_> = chunks.map(|chunk| scope.spawn(move || map_all(chunk))).collect();
        let mut all = Vec::with_capacity(items.len());
        for thread in threads {
            all.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(all)
    })
}
