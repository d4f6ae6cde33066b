//! Access to sequences from a query processor's child process. The node holds the reserved blocks
//! of values.
//!
//! Normally the child fetches each value with a separate request, so values are handed out in the
//! node's order. It fetches several at a time only when `nextval` is called in quick succession. It
//! returns unused values to the node, so there are no gaps while the child lives.

use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::Timestamp;
use types::{Oid, SqlResult};

use crate::governor::counted_map::CountedMap;
use crate::process::interrupts::InterruptibleRequests;
use crate::process::messages::{Request, WireError};
use crate::process::rpc::RpcClient;
use crate::services::interruptible::WaitMutex;
use crate::services::sequences::{
    Blocks, Definition, OrderedRequest, Sequence, SequenceAllocator, ValueRange,
};
use crate::services::{Services, interruptible};

/// The most values that one request fetches.
const MAXIMUM_RUN: i64 = 256;
/// The maximum age of prefetched sequence values. Older ones are returned to the node before the
/// next `nextval`.
const FRESH: Duration = Duration::from_millis(5);

/// Sequence values that were fetched from the node before they are needed.
struct Run {
    unused: ValueRange,
    size: i64,
    generation: u64,
    taken_at: Instant,
    /// The timestamp of the latest commit that this process knew of when it fetched the values. Any
    /// later commit could be a `setval`, so the process stops using the values as soon as it learns
    /// of one.
    changed_at: Timestamp,
}

pub struct RemoteSequences {
    rpc: Arc<RpcClient>,
    requests: InterruptibleRequests,
    runs: CountedMap<Oid, Arc<WaitMutex<Option<Run>>>>,
}

impl RemoteSequences {
    pub fn new(rpc: Arc<RpcClient>) -> RemoteSequences {
        RemoteSequences {
            rpc,
            requests: InterruptibleRequests::default(),
            runs: CountedMap::default(),
        }
    }

    fn return_unused(&self, services: &Services, sequence: Oid) -> SqlResult<()> {
        let slot = self.runs.held().get(&sequence).map(|slot| Arc::clone(&slot));
        let Some(slot) = slot else { return Ok(()) };
        let run = interruptible::lock(&slot)?.take();
        match run.filter(|run| !run.unused.is_empty()) {
            Some(run) => self.give_back(services, sequence, run.unused),
            None => Ok(()),
        }
    }
}

/// The node needs no snapshots, because those of a child process are never above its watermark.
impl SequenceAllocator for RemoteSequences {
    fn local(&self) -> Option<&Blocks> {
        None
    }

    fn next_value(
        &self,
        services: &Services,
        sequence: Sequence<'_>,
        _: Timestamp,
    ) -> SqlResult<i64> {
        let slot = Arc::clone(&self.runs.held().entry(sequence.oid).or_default());
        let mut held = interruptible::lock(&slot)?;
        let (generation, changed_at) =
            (sequence.definition.generation, self.rpc.known.changed_at());
        let mut size = 1;
        if let Some(run) = &mut *held
            && (run.generation, run.changed_at) == (generation, changed_at)
            && run.taken_at.elapsed() < FRESH
        {
            if !run.unused.is_empty() {
                return Ok(run.unused.take_one());
            }
            size = (run.size * 2).min(MAXIMUM_RUN);
        }
        let unused =
            self.next_values(services, sequence, held.take().map(|run| run.unused), size)?;
        let run = Run { unused, size, generation, taken_at: Instant::now(), changed_at };
        Ok(held.insert(run).unused.take_one())
    }

    fn set_value(
        &self,
        _: &Services,
        Sequence { oid: sequence, name, definition }: Sequence<'_>,
        value: i64,
        is_called: bool,
    ) -> SqlResult<()> {
        let name = name.to_owned();
        let request = Request::SetValue { sequence, name, definition, value, is_called };
        self.requests.call(&self.rpc, &request)
    }

    fn states(
        &self,
        services: &Arc<Services>,
        sequences: Vec<(Oid, Definition)>,
        _: Timestamp,
    ) -> SqlResult<Vec<(i64, bool)>> {
        sequences.iter().try_for_each(|(oid, _)| self.return_unused(services, *oid))?;
        Ok(self.rpc.call::<Result<_, WireError>>(&Request::SequenceStates { sequences })??)
    }

    fn forget(&self, sequence: Oid) {
        self.runs.held().remove(&sequence);
        // Ignore a failure. If the node is unreachable, it has exited, and so it has already lost
        // the sequence values that it had reserved.
        let _ = self.rpc.call::<()>(&Request::ForgetSequence { sequence });
    }

    fn next_values(
        &self,
        _: &Services,
        Sequence { oid: sequence, name, definition }: Sequence<'_>,
        left_over: Option<ValueRange>,
        wanted: i64,
    ) -> SqlResult<ValueRange> {
        let name = name.to_owned();
        let request = Request::NextValues { sequence, name, definition, left_over, wanted };
        self.requests.call(&self.rpc, &request)
    }

    fn ordered_values(&self, _: &Services, request: OrderedRequest) -> SqlResult<ValueRange> {
        // This call blocks for a round trip between nodes, so let the runtime move other sessions
        // off this worker thread.
        tokio::task::block_in_place(|| {
            self.requests.call(&self.rpc, &Request::OrderedValues(request))
        })
    }

    fn give_back(&self, _: &Services, sequence: Oid, values: ValueRange) -> SqlResult<()> {
        self.requests.call(&self.rpc, &Request::ReturnValues { sequence, values })
    }
}
