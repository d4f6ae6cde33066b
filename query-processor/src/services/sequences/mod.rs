//! Sequences: each node hands out values from a block that a small transaction has reserved.
//!
//! | operation | how the other nodes follow |
//! | --- | --- |
//! | `nextval` | Blocks never overlap: reservations conflict on the stored counter. |
//! | `setval`, `RESTART` | They store a new epoch. A block is valid only in the epoch of its reservation. |
//! | `last_value` | The node with the newest block reports its position. Otherwise it is that block's end. |
//!
//! Example: node 2 holds 1..=32 and has used 1. `setval(500)` on node 1 commits a counter and an
//! epoch. Node 2 sees the epoch at its next `nextval`, drops its block and reserves 501..=532. If
//! it crashes after using 501, `last_value` is 532 on every node: a gap, as PostgreSQL leaves one,
//! and never less than a value in use.

mod blocks;
pub mod counter;
mod ordered;
pub mod rows;

use std::sync::Arc;

use catalog::Sequence;
use types::{Oid, SqlResult};

use crate::services::Services;

pub use blocks::{BlockPosition, Blocks, ValueRange};
pub use counter::{Counter, decode, encode, limit_error, reserve};
pub use ordered::{FetchedValues, OrderedRequest};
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

    /// `last_value` and `is_called` of each sequence, over all nodes.
    fn states(
        &self,
        services: &Arc<Services>,
        sequences: Vec<(Oid, Sequence)>,
    ) -> SqlResult<Vec<(i64, bool)>>;

    /// Drops the node's block of a sequence.
    fn forget(&self, oid: Oid);

    /// One to `wanted` consecutive values.
    fn next_values(
        &self,
        services: &Services,
        oid: Oid,
        name: &str,
        definition: &Sequence,
        wanted: i64,
    ) -> SqlResult<ValueRange>;

    /// Values that follow all those returned to earlier ordered requests, on any node.
    fn ordered_values(&self, services: &Services, request: OrderedRequest)
    -> SqlResult<ValueRange>;

    /// As [`SequenceAllocator::ordered_values`], on the node that a request was sent to.
    fn serve_ordered(&self, services: &Services, request: OrderedRequest) -> SqlResult<ValueRange>;

    /// Takes back unused values, unless later ones have been handed out.
    fn give_back(&self, oid: Oid, values: ValueRange);

    /// How far this process has used its block, if it holds one.
    fn position(&self, sequence: Oid) -> Option<BlockPosition>;
}
