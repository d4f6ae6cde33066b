//! Allocates sequence values for transactions in locking mode. These values increase in the order
//! of the requests, across all nodes.
//!
//! For each sequence, one node (its allocator) serves all such requests from the most recently
//! reserved block of values. If the allocator does not answer, the requesting node reserves a newer
//! block, and the old block is no longer used. Only the order of the values depends on the
//! allocator: blocks never overlap, so the values are unique in any case.
//!
//! The allocator is the leader of the shard that has the sequence's counter. If the sequence belongs to
//! a table with a home region, it is the leader of that region's shard instead.

use std::collections::HashMap;
use std::sync::Arc;

use catalog::Sequence;
use limits::shared::Mutex;
use protocol::TableId;
use protocol::key::{PRIMARY_INDEX, prefix};
use serde::{Deserialize, Serialize};
use types::{Oid, SqlResult};

use crate::services::peers::{Request, Response};
use crate::services::sequences::{ValueRange, key};
use crate::services::{Services, interruptible};

/// If a statement's demand is unknown, a request fetches one value for every four that the statement
/// has drawn so far, up to [`LARGEST_BATCH`].
const DRAWN_PER_FETCHED: i64 = 4;
const LARGEST_BATCH: i64 = 1_024;

/// One statement's use of a sequence.
#[derive(Clone, Copy, Debug, Default)]
pub struct Draws {
    pub made: i64,
    /// How many more values the statement is known to draw.
    pub expected: i64,
}

impl Draws {
    /// The number of values to fetch. Those beyond the expected ones may become a gap, so only a long
    /// statement fetches them.
    fn wanted(self) -> i64 {
        match self.expected > 0 && self.made < LARGEST_BATCH {
            true => self.expected,
            false => (self.made / DRAWN_PER_FETCHED).clamp(1, LARGEST_BATCH).max(self.expected),
        }
    }
}

/// A request for values, and what decides the node that serves it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OrderedRequest {
    pub values: ValuesRequest,
    /// The table whose home region serves the sequence.
    pub home: Option<TableId>,
}

/// A request for consecutive values of a sequence: at least one, and at most `wanted`. Across all
/// nodes, a later request must receive later values.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ValuesRequest {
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
    let allocator = match request.home {
        Some(table) => network.sequence_allocator(&prefix(table, PRIMARY_INDEX)),
        None => network.sequence_allocator(&key(request.values.sequence)),
    };
    if allocator == services.node.number() {
        return Ok(None);
    }
    let sent = Arc::clone(network).send(allocator, Request::OrderedValues(request.values.clone()));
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
    /// The next value of a sequence. A statement's first value always comes from a new request, never
    /// from values fetched earlier.
    pub fn next(
        &self,
        services: &Services,
        sequence: Oid,
        name: &str,
        definition: &Sequence,
        home: Option<TableId>,
        draws: Draws,
    ) -> SqlResult<i64> {
        let generation = definition.generation;
        let fetched = self.0.lock().remove(&sequence);
        let mut values = match fetched {
            Some((values, fetched_in)) if draws.made > 0 && fetched_in == generation => values,
            _ => {
                let values = ValuesRequest {
                    sequence,
                    name: name.to_owned(),
                    definition: definition.clone(),
                    left_over: fetched.map(|(values, _)| values),
                    wanted: draws.wanted(),
                };
                services
                    .shared
                    .sequences
                    .ordered_values(services, OrderedRequest { values, home })?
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
