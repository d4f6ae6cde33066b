//! Allocates sequence values for transactions in locking mode. These values increase in the order
//! of the requests, across all nodes.
//!
//! For each sequence, one node (its allocator) serves all such requests from the most recently
//! reserved block of values. If the allocator does not answer, the requesting node reserves a newer
//! block, and the old block is no longer used. Only the order of the values depends on the
//! allocator: blocks never overlap, so the values are unique in any case.

use std::collections::HashMap;
use std::sync::Arc;

use catalog::Sequence;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use types::{Oid, SqlResult};

use crate::services::peers::{Request, Response};
use crate::services::sequences::{ValueRange, key};
use crate::services::{Services, interruptible};

/// The batch size grows with a statement's use of a sequence: a request fetches one value for every
/// four that the statement has drawn so far, up to [`LARGEST_BATCH`].
const DRAWN_PER_FETCHED: i64 = 4;
const LARGEST_BATCH: i64 = 1_024;

/// A request for consecutive values of a sequence: at least one, and at most `wanted`. Across all
/// nodes, a later request must receive later values.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OrderedRequest {
    pub sequence: Oid,
    pub name: String,
    pub definition: Sequence,
    /// Values from the session's previous request that it did not use. The allocator takes them
    /// back before it serves this request.
    pub left_over: Option<ValueRange>,
    pub wanted: i64,
}

/// Sends the request to the node that allocates the sequence's ordered values. Returns `None` if
/// that node is this one, or if it did not serve the request.
pub(super) fn forward(
    services: &Services,
    request: &OrderedRequest,
) -> SqlResult<Option<ValueRange>> {
    let Some(network) = services.peers.network() else { return Ok(None) };
    let allocator = network.sequence_allocator(&key(request.sequence));
    if allocator == services.node.number() {
        return Ok(None);
    }
    let sent = Arc::clone(network).send(allocator, Request::OrderedValues(request.clone()));
    Ok(match interruptible::block_on(services, async { Ok(sent.await) })? {
        Some(Response::OrderedValues(values)) => Some(values),
        _ => None,
    })
}

/// For each sequence, the values that the session has prefetched but not used. The `u64` is the
/// sequence's generation at the time of the fetch. ALTER SEQUENCE increments the generation, which
/// invalidates the values.
#[derive(Default)]
pub struct FetchedValues(Mutex<HashMap<Oid, (ValueRange, u64)>>);

impl FetchedValues {
    /// The next value for a statement that has already drawn `drawn` values from this sequence. A
    /// statement's first value always comes from a new request, never from values fetched earlier.
    pub fn next(
        &self,
        services: &Services,
        sequence: Oid,
        name: &str,
        definition: &Sequence,
        drawn: i64,
    ) -> SqlResult<i64> {
        let generation = definition.generation;
        let fetched = self.0.lock().remove(&sequence);
        let mut values = match fetched {
            Some((values, fetched_in)) if drawn > 0 && fetched_in == generation => values,
            _ => {
                let request = OrderedRequest {
                    sequence,
                    name: name.to_owned(),
                    definition: definition.clone(),
                    left_over: fetched.map(|(values, _)| values),
                    wanted: (drawn / DRAWN_PER_FETCHED).clamp(1, LARGEST_BATCH),
                };
                services.shared.sequences.ordered_values(services, request)?
            }
        };
        let value = values.take_one();
        if !values.is_empty() {
            self.0.lock().insert(sequence, (values, generation));
        }
        Ok(value)
    }

    pub fn forget(&self, sequence: Oid) {
        self.0.lock().remove(&sequence);
    }
}
