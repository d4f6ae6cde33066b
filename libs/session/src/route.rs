//! The interfaces between the gateway, the supervisor and query processors.

use std::sync::Arc;

use protocol::journal::BoxFuture;

use crate::QueryProcessor;

/// Selects the query processor for a session.
///
/// Contract: `current` never blocks and returns a query processor that accepts sessions. The result
/// may change between calls.
pub trait Route: Send + Sync {
    fn current(&self) -> Arc<dyn QueryProcessor>;

    /// Reports that `processor` panicked while it served a session.
    fn crashed(&self, processor: &Arc<dyn QueryProcessor>);
}

/// Why a query processor must be replaced before it reaches its maximum age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessorFault {
    /// It has exceeded its memory limit, but is still serving.
    OverMemoryLimit,
    /// Its process has exited.
    Exited,
}

/// Identifies a query processor to operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessorView {
    /// The id of the operating system process that it runs in.
    pub pid: u32,
    pub version: String,
}

/// A query processor as the supervisor sees it.
///
/// Contract: no call blocks. After `drain`, the processor returns every session to the gateway at
/// its next transaction boundary. A session that arrives later completes its startup and is
/// returned at once.
pub trait ManagedProcessor: QueryProcessor {
    fn drain(&self);

    /// The number of sessions that it is serving.
    fn sessions(&self) -> usize;

    /// Ends the sessions that this query processor still serves, and no others.
    fn terminate(&self);

    /// Called when the supervisor discards the query processor. Any work that it still has is
    /// abandoned.
    fn retire(&self);

    /// Resolves with the next fault that has not been reported yet.
    fn next_fault(&self) -> BoxFuture<ProcessorFault>;

    fn view(&self) -> ProcessorView;
}
