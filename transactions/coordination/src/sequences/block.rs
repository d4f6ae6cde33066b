//! One block of sequence values that a node has reserved.
//!
//! In a cluster, a block is [refilled](super::refill) when half of it is used. The new values extend
//! the block, unless another node has reserved some in between. Then they wait until the block is empty.

use std::time::Duration;

use protocol::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;
use types::{Oid, SqlResult};

use super::refill::{self, Reserved};
use super::rows::Stored;
use super::{Definition, Host, Mutation, Sequence};

/// The number of sequence values in the first block that a node reserves, and the maximum to which
/// later blocks can grow.
pub(super) const SMALLEST_BLOCK: i64 = 32;
pub(super) const LARGEST_BLOCK: i64 = 8_192;
/// If a block of sequence values is used up within this time, the next block is twice as large.
const BLOCK_TIME: Duration = Duration::from_secs(1);

/// The size of a block that serves a request for `wanted` values, and the next one like it.
pub(super) fn size_for(wanted: i64) -> i64 {
    wanted.saturating_mul(2).clamp(SMALLEST_BLOCK, LARGEST_BLOCK)
}

/// A run of consecutive unused sequence values, all from one reserved block.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ValueRange {
    block_id: u64,
    first: i64,
    count: i64,
    increment: i64,
}

impl ValueRange {
    pub(super) fn new(first: i64, count: i64, increment: i64) -> ValueRange {
        ValueRange { block_id: rand::random(), first, count, increment }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Takes the first value of a range that is not empty.
    pub fn take_one(&mut self) -> i64 {
        assert!(!self.is_empty(), "a value is taken from an empty range");
        self.take(1).first
    }

    fn take(&mut self, wanted: i64) -> ValueRange {
        let taken = ValueRange { count: self.count.min(wanted), ..*self };
        self.first = taken.end();
        self.count -= taken.count;
        taken
    }

    fn end(&self) -> i64 {
        self.first.wrapping_add(self.count.wrapping_mul(self.increment))
    }
}

/// A node's position in its reserved block of a sequence's values.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BlockPosition {
    pub sequence: Oid,
    pub stored: Stored,
    pub last_value: i64,
}

/// The state of the reservation that follows a block.
enum Refill {
    NotStarted,
    Running(Receiver<Reserved>),
    /// The new values do not adjoin the block.
    Apart(Reserved),
    Failed,
}

pub(super) struct Block {
    unused: ValueRange,
    /// `None` once the block is invalid. Its unused values may then have been released to other nodes.
    definition: Option<Definition>,
    /// The state that this node stored for the sequence when it reserved this block of values. As
    /// long as storage holds the same state, no node has reserved a later block.
    pub stored: Stored,
    epoch_checked_at: Timestamp,
    /// The replication epoch in which the block was reserved. The block is invalid in a later epoch,
    /// because another cluster may have been the primary and allocated later values.
    primary_epoch: u64,
    size: i64,
    reserved_at: Instant,
    refill: Refill,
}

impl Block {
    pub fn new(host: &dyn Host, definition: Definition, reserved: Reserved, size: i64) -> Block {
        Block {
            unused: ValueRange::new(reserved.first, reserved.count, definition.increment),
            definition: Some(definition),
            stored: reserved.stored,
            epoch_checked_at: Timestamp::ZERO,
            primary_epoch: host.primary_epoch(),
            size,
            reserved_at: Instant::now(),
            refill: Refill::NotStarted,
        }
    }

    pub fn unused_count(&self) -> i64 {
        self.unused.count
    }

    pub fn last_used(&self) -> i64 {
        self.unused.first.wrapping_sub(self.unused.increment)
    }

    /// Whether the block may serve `sequence`. A block that has failed this check never serves again.
    pub fn validate(&mut self, host: &dyn Host, sequence: Sequence<'_>) -> SqlResult<bool> {
        let storage = &**host.storage();
        let mut is_valid = self.definition == Some(sequence.definition)
            && self.primary_epoch == host.primary_epoch();
        if is_valid
            && storage.changed_at() > self.epoch_checked_at
            && !Mutation::IgnoreEpoch.is_active()
        {
            let tau = storage.watermark();
            is_valid = self.stored.has_current_epoch(storage, sequence.oid, tau)?;
            self.epoch_checked_at = tau;
        }
        if !is_valid {
            self.definition = None;
        }
        Ok(is_valid)
    }

    /// Whether no node had reserved a later block by the watermark.
    pub fn is_newest(&self, host: &dyn Host, oid: Oid) -> SqlResult<bool> {
        let storage = &**host.storage();
        Ok(self.stored == Stored::read(storage, oid, storage.watermark())?)
    }

    pub fn next_size(&self) -> i64 {
        match self.reserved_at.elapsed() < BLOCK_TIME {
            true => (self.size * 2).min(LARGEST_BLOCK),
            false => self.size,
        }
    }

    /// Takes at most `wanted` values, and starts a refill if few are left.
    pub fn take(&mut self, host: &dyn Host, sequence: Sequence<'_>, wanted: i64) -> ValueRange {
        let taken = self.unused.take(wanted);
        if self.unused.count < self.size / 2
            && matches!(self.refill, Refill::NotStarted)
            && host.others_commit()
        {
            self.size = self.next_size().max(size_for(wanted));
            let size = self.size.max(sequence.definition.cache);
            self.refill = Refill::Running(refill::start(host, sequence, self.stored.clone(), size));
        }
        taken
    }

    /// Takes back `values` if they are the last that were taken.
    pub fn give_back(&mut self, values: ValueRange) {
        if self.unused.block_id == values.block_id
            && (self.unused.first == values.end() || Mutation::GiveBackBehindOthers.is_active())
        {
            self.unused = ValueRange { count: values.count + self.unused.count, ..values };
        }
    }

    /// Takes the result of a refill that has ended.
    pub fn poll_refill(&mut self) {
        let Refill::Running(receiver) = &mut self.refill else { return };
        match receiver.try_recv() {
            Err(TryRecvError::Empty) => {}
            received @ (Ok(_) | Err(TryRecvError::Closed)) => self.finish_refill(received.ok()),
        }
    }

    pub async fn wait_for_refill(&mut self) {
        let Refill::Running(receiver) = &mut self.refill else { return };
        let received = receiver.await;
        self.finish_refill(received.ok());
    }

    fn finish_refill(&mut self, reserved: Option<Reserved>) {
        match reserved {
            Some(reserved) if reserved.first == self.unused.end() => self.extend(reserved),
            Some(reserved) => self.refill = Refill::Apart(reserved),
            None => self.refill = Refill::Failed,
        }
    }

    fn extend(&mut self, Reserved { stored, count, .. }: Reserved) {
        self.unused.count += count;
        (self.stored, self.reserved_at, self.refill) = (stored, Instant::now(), Refill::NotStarted);
    }

    /// Gives up the unused values for those of a refill that does not adjoin them, if there is one.
    pub fn skip_to_refill(&mut self) {
        match std::mem::replace(&mut self.refill, Refill::NotStarted) {
            Refill::Apart(reserved) => {
                self.unused = ValueRange::new(reserved.first, 0, self.unused.increment);
                self.extend(reserved);
            }
            other @ (Refill::NotStarted | Refill::Running(_) | Refill::Failed) => {
                self.refill = other;
            }
        }
    }

    pub fn position(&self, sequence: Oid) -> BlockPosition {
        let (stored, next) = match &self.refill {
            // Other nodes may have used all values up to those of the refill.
            Refill::Apart(reserved) => (&reserved.stored, reserved.first),
            Refill::NotStarted | Refill::Running(_) | Refill::Failed => {
                (&self.stored, self.unused.first)
            }
        };
        let last_value = next.wrapping_sub(self.unused.increment);
        BlockPosition { sequence, stored: stored.clone(), last_value }
    }
}
