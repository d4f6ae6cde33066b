//! Connects sessions to the node's [blocks of sequence values](coordination::sequences), which a query
//! processor process reaches by RPC.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;

use ::commit::Committer;
pub use coordination::sequences::counter::{self, Counter, decode, encode, limit_error, reserve};
pub use coordination::sequences::ordered::{OrderedRequest, ValuesRequest};
pub use coordination::sequences::rows::{self, key};
pub use coordination::sequences::{
    BlockPosition, Blocks, Definition, Draw, Draws, FetchedValues, Sequence, ValueRange,
};
use coordination::sequences::{Host, ordered};
use futures::FutureExt;
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use protocol::key::{PRIMARY_INDEX, prefix};
use protocol::storage::ReadStorage;
use types::{Oid, SqlResult};

use crate::services::peers::{Request, Response};
use crate::services::{Services, interruptible};
use crate::shortcuts::Shortcut;

pub fn definition_of(sequence: &catalog::Sequence) -> Definition {
    let catalog::Sequence {
        type_oid,
        start,
        increment,
        minimum,
        maximum,
        cache,
        cycle,
        owned_by,
        generation,
    } = *sequence;
    Definition { type_oid, start, increment, minimum, maximum, cache, cycle, owned_by, generation }
}

/// Non-transactional operations on committed sequences. All of them may block.
pub trait SequenceAllocator: Send + Sync {
    /// `None` in a query processor process.
    fn local(&self) -> Option<&Blocks>;

    /// One value, which a query processor process may have fetched ahead. It follows every `setval` of
    /// `snapshot`.
    fn next_value(
        &self,
        services: &Services,
        sequence: Sequence<'_>,
        snapshot: Timestamp,
    ) -> SqlResult<i64>;

    /// [`Blocks::next_values`] for a single node or a query processor process, whose snapshots are never
    /// above the watermark. `left_over` is given back first.
    fn next_values(
        &self,
        services: &Services,
        sequence: Sequence<'_>,
        left_over: Option<ValueRange>,
        wanted: i64,
    ) -> SqlResult<ValueRange>;

    /// See [`ordered::allocate`].
    fn ordered_values(&self, services: &Services, request: OrderedRequest)
    -> SqlResult<ValueRange>;

    /// See [`Blocks::give_back`].
    fn give_back(&self, services: &Services, oid: Oid, values: ValueRange) -> SqlResult<()>;

    /// See [`Blocks::set_value`].
    fn set_value(
        &self,
        services: &Services,
        sequence: Sequence<'_>,
        value: i64,
        is_called: bool,
    ) -> SqlResult<()>;

    /// Returns `last_value` and `is_called` of each sequence, as of `snapshot` or later. The result
    /// includes values that other nodes have handed out.
    fn states(
        &self,
        services: &Arc<Services>,
        sequences: Vec<(Oid, Definition)>,
        snapshot: Timestamp,
    ) -> SqlResult<Vec<(i64, bool)>>;

    /// Discards the node's reserved block of values of a sequence.
    fn forget(&self, oid: Oid);
}

impl Host for Services {
    fn storage(&self) -> &Arc<dyn ReadStorage> {
        &self.storage
    }

    fn committer(&self) -> &Arc<Committer> {
        &self.committer
    }

    fn others_commit(&self) -> bool {
        self.node.others_commit()
    }

    fn primary_epoch(&self) -> u64 {
        self.node.epoch()
    }

    fn refills(&self) -> bool {
        Shortcut::PrefetchedSequences.is_on()
    }

    fn spawn(&self, task: BoxFuture<()>) {
        Services::spawn(self, task);
    }

    fn forward(&self, request: &OrderedRequest) -> Option<BoxFuture<Option<ValueRange>>> {
        let network = self.peers.network()?;
        let allocator = match request.home {
            Some(table) => network.sequence_allocator(&prefix(table, PRIMARY_INDEX)),
            None => network.sequence_allocator(&key(request.values.sequence)),
        };
        if allocator == self.node.number() {
            return None;
        }
        let request = Request::OrderedValues(request.values.clone());
        Some(Box::pin(Arc::clone(network).send(allocator, request).map(|response| {
            let Some(Response::OrderedValues(values)) = response else { return None };
            Some(values)
        })))
    }
}

/// Blocks on `future`. Most calls need no wait, and then a worker thread keeps its other tasks.
fn run<T>(services: &Services, future: impl Future<Output = SqlResult<T>>) -> SqlResult<T> {
    let mut future = pin!(future);
    if tokio::runtime::Handle::try_current().is_ok()
        && let Some(result) = future.as_mut().now_or_never()
    {
        return result;
    }
    interruptible::block_on(services, future)
}

/// Serves a request that another node has sent to this one as the sequence's allocator. May block.
pub fn serve_ordered(services: &Services, request: ValuesRequest) -> Option<ValueRange> {
    run(services, ordered::serve(services, services.shared.sequences.local()?, request)).ok()
}

/// How far this node has used its blocks of these sequences.
pub async fn positions(services: &Services, sequences: &[Oid]) -> Vec<BlockPosition> {
    let mut positions = Vec::new();
    if let Some(blocks) = services.shared.sequences.local() {
        for oid in sequences {
            positions.extend(blocks.position(*oid).await);
        }
    }
    positions
}

impl SequenceAllocator for Blocks {
    fn local(&self) -> Option<&Blocks> {
        Some(self)
    }

    fn next_value(
        &self,
        services: &Services,
        sequence: Sequence<'_>,
        snapshot: Timestamp,
    ) -> SqlResult<i64> {
        Ok(run(services, Blocks::next_values(self, services, sequence, 1, snapshot))?.take_one())
    }

    fn next_values(
        &self,
        services: &Services,
        sequence: Sequence<'_>,
        left_over: Option<ValueRange>,
        wanted: i64,
    ) -> SqlResult<ValueRange> {
        run(services, async {
            if let Some(values) = left_over {
                Blocks::give_back(self, sequence.oid, values).await;
            }
            Blocks::next_values(self, services, sequence, wanted, Timestamp::ZERO).await
        })
    }

    fn ordered_values(
        &self,
        services: &Services,
        request: OrderedRequest,
    ) -> SqlResult<ValueRange> {
        run(services, ordered::allocate(services, self, request))
    }

    fn give_back(&self, services: &Services, oid: Oid, values: ValueRange) -> SqlResult<()> {
        run(services, Blocks::give_back(self, oid, values).map(Ok))
    }

    fn set_value(
        &self,
        services: &Services,
        sequence: Sequence<'_>,
        value: i64,
        is_called: bool,
    ) -> SqlResult<()> {
        interruptible::block_on(
            services,
            Blocks::set_value(self, services, sequence, value, is_called),
        )
    }

    fn states(
        &self,
        services: &Arc<Services>,
        sequences: Vec<(Oid, Definition)>,
        snapshot: Timestamp,
    ) -> SqlResult<Vec<(i64, bool)>> {
        let storage = &*services.storage;
        let read = |oid| rows::Stored::read(storage, oid, snapshot.max(storage.watermark()));
        let mut states = Vec::with_capacity(sequences.len());
        // `remote` collects the sequences whose most recently reserved block of values may belong
        // to another node. It maps each of them to its stored state and its index in `states`.
        let mut remote = HashMap::new();
        for (oid, definition) in sequences {
            let (own, stored) = (run(services, self.position(oid).map(Ok))?, read(oid)?);
            let (mut last_value, is_called) = stored.counter(&definition)?.shown(&definition);
            if let Some(own) = own.filter(|own| own.stored == stored) {
                last_value = own.last_value;
            } else if is_called {
                remote.insert(oid, (stored, states.len()));
            }
            states.push((last_value, is_called));
        }
        if remote.is_empty() || !services.node.others_commit() {
            return Ok(states);
        }
        let request = Request::SequenceBlocks(remote.keys().copied().collect());
        for response in services.block_on(services.ask_cluster(request))?.responses {
            let Response::SequenceBlocks(positions) = response else { continue };
            for BlockPosition { sequence, stored, last_value } in positions {
                // The other node may have refilled its block since the first read.
                if let Some((seen, place)) = remote.get(&sequence)
                    && (stored == *seen || stored == read(sequence)?)
                {
                    states[*place].0 = last_value;
                }
            }
        }
        Ok(states)
    }

    fn forget(&self, oid: Oid) {
        Blocks::forget(self, oid);
    }
}
