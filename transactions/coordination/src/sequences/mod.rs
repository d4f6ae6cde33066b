//! Sequences: each node hands out values from a block that a small transaction has reserved.
//!
//! | operation | how the nodes stay consistent |
//! | --- | --- |
//! | `nextval` | Blocks never overlap: reservations conflict on the stored counter. |
//! | ordered `nextval` | Only the newest block is used, and [one node](ordered) serves it to all. |
//! | `setval`, `RESTART` | These commands store a new *epoch*, a random value. A block is valid only in the epoch of its reservation. |
//! | `last_value` | The node with the newest block reports its position. Without such a report, `last_value` is that block's end. |
//!
//! Example: node 2 holds 1..=32 and has used 1. `setval(500)` on node 1 commits a counter and an
//! epoch. Node 2 sees the epoch at its next `nextval`, drops its block and reserves 501..=532. If
//! it crashes after using 501, `last_value` is 532 on every node. This leaves a gap, as a crash
//! does in PostgreSQL, but `last_value` is never less than a value in use.
//!
//! Upholds: Q1

mod block;
mod blocks;
pub mod counter;
mod fetched;
pub mod ordered;
mod refill;
pub mod rows;
pub mod skip;

use std::cell::Cell;
use std::sync::Arc;

use commit::Committer;
use protocol::journal::BoxFuture;
use protocol::storage::ReadStorage;
use serde::{Deserialize, Serialize};
use types::Oid;

pub use block::{BlockPosition, ValueRange};
pub use blocks::Blocks;
pub use fetched::{Draw, Draws, FetchedValues};
use ordered::OrderedRequest;

/// A sequence's parameters. Nodes send them to each other, so the fields and their order are fixed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    pub type_oid: Oid,
    pub start: i64,
    pub increment: i64,
    pub minimum: i64,
    pub maximum: i64,
    pub cache: i64,
    pub cycle: bool,
    pub owned_by: Option<(Oid, i16)>,
    /// Incremented by ALTER SEQUENCE.
    pub generation: u64,
}

/// A committed sequence.
#[derive(Clone, Copy)]
pub struct Sequence<'a> {
    pub oid: Oid,
    /// For error messages.
    pub name: &'a str,
    pub definition: Definition,
}

/// The node that holds the blocks.
pub trait Host: Sync {
    fn storage(&self) -> &Arc<dyn ReadStorage>;

    fn committer(&self) -> &Arc<Committer>;

    /// See [`commit::Node::others_commit`].
    fn others_commit(&self) -> bool;

    /// Increases with each switchover or failover to a standby.
    fn primary_epoch(&self) -> u64;

    /// Whether the next block is reserved before it is needed.
    fn refills(&self) -> bool;

    fn spawn(&self, task: BoxFuture<()>);

    /// Has the sequence's [allocator](ordered) serve `request`. Returns `None` if that is this node. The
    /// future returns `None` if the allocator does not answer in time, or fails.
    fn forward(&self, request: &OrderedRequest) -> Option<BoxFuture<Option<ValueRange>>>;
}

/// Deliberate bugs, each of which leaves out one rule of this module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    ReserveWithoutConflict,
    ContinueOlderBlock,
    GiveBackBehindOthers,
    IgnoreEpoch,
    ServeOlderBlock,
    ServeWithoutSnapshot,
    KeepValuesAcrossLock,
    IgnorePendingEpoch,
    IgnorePendingReservation,
}

thread_local! {
    static MUTATION: Cell<Option<Mutation>> = const { Cell::new(None) };
}

impl Mutation {
    /// Sets the bug of the calling thread. Has no effect in a build without debug assertions.
    pub fn inject(self) {
        MUTATION.set(Some(self));
    }

    #[inline]
    fn is_active(self) -> bool {
        cfg!(debug_assertions) && MUTATION.get() == Some(self)
    }
}
