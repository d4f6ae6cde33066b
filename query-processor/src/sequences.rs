//! Sequences: each node hands out values from a block that a small transaction has reserved.
//!
//! | operation | how the other nodes follow |
//! | --- | --- |
//! | `nextval` | Blocks never overlap: reservations conflict on the stored counter. |
//! | `setval`, `RESTART` | They store a new epoch. A block is valid only in the epoch of its reservation. |
//! | `last_value` | The node with the newest block reports its position. Otherwise it is that block's end. |
//!
//! Example: node 2 holds 1..=32 and has used 1. `setval(500)` on node 1 commits a counter and an epoch. Node 2 sees the
//! epoch at its next `nextval`, drops its block and reserves 501..=532. If it crashes after using 501, `last_value` is
//! 532 on every node: a gap, as PostgreSQL leaves one, and never less than a value in use.

mod blocks;
mod counter;
mod rows;
mod statements;

use std::sync::Arc;

use catalog::Sequence;
use types::{Oid, SqlResult};

pub use blocks::{BlockPosition, Blocks, ValueRange};
pub use counter::{Counter, decode, encode, limit_error, reserve};
pub use rows::key;

use crate::process::far_sequences::FarSequences;
use crate::process::lines::Lines;
use crate::services::Services;

/// Non-transactional operations on committed sequences. All of them may block.
pub trait SequenceAllocator {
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
}

/// The sequence state of this process.
pub struct Sequences {
    blocks: Blocks,
    /// Set in a query processor process, whose node holds the blocks.
    remote: Option<FarSequences>,
}

impl Sequences {
    pub fn new(lines: Option<Arc<Lines>>) -> Sequences {
        Sequences { blocks: Blocks::default(), remote: lines.map(FarSequences::new) }
    }

    pub fn allocator(&self) -> &dyn SequenceAllocator {
        match &self.remote {
            Some(remote) => remote,
            None => &self.blocks,
        }
    }

    /// The node's blocks, for answering query processor processes and other nodes.
    pub fn blocks(&self) -> &Blocks {
        &self.blocks
    }
}
