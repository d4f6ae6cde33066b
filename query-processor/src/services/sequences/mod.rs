//! Sequences: each node hands out values from a block that a small transaction has reserved.
//!
//! | operation | how the nodes stay consistent |
//! | --- | --- |
//! | `nextval` | Blocks never overlap: reservations conflict on the stored counter. |
//! | `setval`, `RESTART` | These commands store a new *epoch*, a random value. A block is valid only in the epoch of its reservation. |
//! | `last_value` | The node with the newest block reports its position. Without such a report, `last_value` is that block's end. |
//!
//! Example: node 2 holds 1..=32 and has used 1. `setval(500)` on node 1 commits a counter and an
//! epoch. Node 2 sees the epoch at its next `nextval`, drops its block and reserves 501..=532. If
//! it crashes after using 501, `last_value` is 532 on every node. This leaves a gap, as a crash
//! does in PostgreSQL, but `last_value` is never less than a value in use.

mod blocks;
pub mod counter;
mod ordered;
mod refill;
pub mod rows;

use std::sync::Arc;

use catalog::Sequence;
use types::{Oid, SqlResult};

use crate::services::Services;

pub use blocks::{BlockPosition, Blocks, ValueRange};
pub use counter::{Counter, decode, encode, limit_error, reserve};
pub use ordered::{Draws, FetchedValues, OrderedRequest, ValuesRequest};
pub use rows::key;

/// Non-transactional operations on committed sequences. All of them may block.
pub trait SequenceAllocator: Send + Sync {
    fn next_value(
        &self,
        services: &Services,
        oid: Oid,
        name: &str,
        definition: &Sequence,
    ) -> SqlResult<i64>;

    /// `setval`: takes effect at once, whether or not the caller's transaction commits.
    fn set_value(
        &self,
        services: &Services,
        oid: Oid,
        name: &str,
        definition: &Sequence,
        value: i64,
        is_called: bool,
    ) -> SqlResult<()>;

    /// Returns `last_value` and `is_called` of each sequence. The result includes values that other
    /// nodes have handed out.
    fn states(
        &self,
        services: &Arc<Services>,
        sequences: Vec<(Oid, Sequence)>,
    ) -> SqlResult<Vec<(i64, bool)>>;

    /// Discards the node's reserved block of values of a sequence.
    fn forget(&self, oid: Oid);

    /// Allocates at least one and at most `wanted` consecutive values.
    fn next_values(
        &self,
        services: &Services,
        oid: Oid,
        name: &str,
        definition: &Sequence,
        wanted: i64,
    ) -> SqlResult<ValueRange>;

    /// Allocates sequence values that come after all values that earlier calls of this method have
    /// returned on any node.
    fn ordered_values(&self, services: &Services, request: OrderedRequest)
    -> SqlResult<ValueRange>;

    /// Serves a request that [`SequenceAllocator::ordered_values`] has sent to this node.
    fn serve_ordered(&self, services: &Services, request: OrderedRequest) -> SqlResult<ValueRange>;

    /// Takes back unused sequence values so that they can be handed out again. Does nothing if
    /// later values have been handed out in the meantime.
    fn give_back(&self, oid: Oid, values: ValueRange);

    /// How far this process has used its reserved block of the sequence's values. Returns `None` if
    /// it holds no block.
    fn position(&self, sequence: Oid) -> Option<BlockPosition>;
}
