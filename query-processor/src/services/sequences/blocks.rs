//! The blocks of sequence values that a node has reserved.
//!
//! In a cluster, a block is [refilled](super::refill) when half of it is used. The new values extend
//! the block, unless another node has reserved some in between. Then they wait until the block is empty.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::time::{Duration, Instant};

use catalog::Sequence;
use parking_lot::MutexGuard;
use protocol::Timestamp;
use serde::{Deserialize, Serialize};
use types::{Oid, SqlResult};

use crate::governor::counted_map::CountedMap;
use crate::services::interruptible::WaitMutex;
use crate::services::peers::{Request, Response};
use crate::services::sequences::SequenceAllocator;
use crate::services::sequences::counter::{Counter, limit_error, reserve};
use crate::services::sequences::ordered::{self, OrderedRequest, ValuesRequest};
use crate::services::sequences::refill::{self, Reserved};
use crate::services::sequences::rows::Stored;
use crate::services::{Services, interruptible};

/// The number of sequence values in the first block that a node reserves, and the maximum to which
/// later blocks can grow.
const SMALLEST_BLOCK: i64 = 32;
const LARGEST_BLOCK: i64 = 8_192;
/// If a block of sequence values is used up within this time, the next block is twice as large.
const BLOCK_TIME: Duration = Duration::from_secs(1);
/// How long a report of `last_value` waits for a running refill.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// A run of consecutive unused sequence values, all from one reserved block.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ValueRange {
    block_id: u64,
    first: i64,
    count: i64,
    increment: i64,
}

impl ValueRange {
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
    sequence: Oid,
    stored: Stored,
    last_value: i64,
}

/// The state of the reservation that follows a block.
enum Refill {
    NotStarted,
    Running(Receiver<Reserved>),
    /// The new values do not adjoin the block.
    Apart(Reserved),
    Failed,
}

/// A block of sequence values that this node has reserved.
struct Block {
    unused: ValueRange,
    definition: Sequence,
    /// The state that this node stored for the sequence when it reserved this block of values. As
    /// long as storage holds the same state, no node has reserved a later block.
    stored: Stored,
    epoch_checked_at: Timestamp,
    /// The replication epoch in which the block was reserved. The epoch increases with each
    /// switchover or failover. The block is invalid in a later epoch, because another cluster may
    /// have been the primary and allocated later values.
    primary_epoch: u64,
    size: i64,
    reserved_at: Instant,
    refill: Refill,
}

impl Block {
    fn new(
        services: &Services,
        definition: &Sequence,
        stored: Stored,
        first: i64,
        count: i64,
        size: i64,
    ) -> Block {
        let increment = definition.increment;
        Block {
            unused: ValueRange { block_id: rand::random(), first, count, increment },
            definition: definition.clone(),
            stored,
            epoch_checked_at: Timestamp::ZERO,
            primary_epoch: services.node.epoch(),
            size,
            reserved_at: Instant::now(),
            refill: Refill::NotStarted,
        }
    }

    fn is_valid(
        &mut self,
        services: &Services,
        oid: Oid,
        definition: &Sequence,
    ) -> SqlResult<bool> {
        if self.definition != *definition || self.primary_epoch != services.node.epoch() {
            return Ok(false);
        }
        if services.storage.changed_at() > self.epoch_checked_at {
            let tau = services.storage.watermark();
            if !self.stored.has_current_epoch(services, oid, tau)? {
                return Ok(false);
            }
            self.epoch_checked_at = tau;
        }
        Ok(true)
    }

    fn next_size(&self) -> i64 {
        match self.reserved_at.elapsed() < BLOCK_TIME {
            true => (self.size * 2).min(LARGEST_BLOCK),
            false => self.size,
        }
    }

    /// Takes at most `wanted` values, and starts a refill if few are left.
    fn take(&mut self, services: &Services, oid: Oid, wanted: i64) -> ValueRange {
        let taken = self.unused.take(wanted);
        if self.unused.count < self.size / 2
            && matches!(self.refill, Refill::NotStarted)
            && services.node.others_commit()
        {
            self.size = self.next_size().max(size_for(wanted));
            let (definition, stored) = (self.definition.clone(), self.stored.clone());
            let size = self.size.max(definition.cache);
            self.refill = Refill::Running(refill::start(services, oid, definition, stored, size));
        }
        taken
    }

    /// Takes the result of a running refill, if it arrives within `timeout`. Returns `false` if the
    /// refill is still running.
    fn finish_refill(&mut self, timeout: Duration) -> bool {
        let Refill::Running(receiver) = &self.refill else { return true };
        let received = match receiver.try_recv() {
            Err(TryRecvError::Empty) if timeout.is_zero() => Err(RecvTimeoutError::Timeout),
            Err(_) => tokio::task::block_in_place(|| receiver.recv_timeout(timeout)),
            Ok(reserved) => Ok(reserved),
        };
        match received {
            Ok(reserved) if reserved.first == self.unused.end() => self.extend(reserved),
            Ok(reserved) => self.refill = Refill::Apart(reserved),
            Err(RecvTimeoutError::Disconnected) => self.refill = Refill::Failed,
            Err(RecvTimeoutError::Timeout) => return false,
        }
        true
    }

    fn wait_for_refill(&mut self) -> SqlResult<()> {
        while !self.finish_refill(interruptible::POLL_INTERVAL) {
            interruptible::check_thread()?;
        }
        Ok(())
    }

    fn extend(&mut self, Reserved { stored, count, .. }: Reserved) {
        self.unused.count += count;
        (self.stored, self.reserved_at, self.refill) = (stored, Instant::now(), Refill::NotStarted);
    }

    /// Gives up the unused values for those of a refill that does not adjoin them, if there is one.
    fn skip_to_refill(&mut self) {
        match std::mem::replace(&mut self.refill, Refill::NotStarted) {
            Refill::Apart(reserved) => {
                let (block_id, first) = (rand::random(), reserved.first);
                self.unused = ValueRange { block_id, first, count: 0, ..self.unused };
                self.extend(reserved);
            }
            other @ (Refill::NotStarted | Refill::Running(_) | Refill::Failed) => {
                self.refill = other
            }
        }
    }

    /// Whether no node has reserved a later block.
    fn is_newest(&self, services: &Services, oid: Oid) -> SqlResult<bool> {
        Ok(self.stored == Stored::read(services, oid, services.storage.watermark())?)
    }
}

/// The size of a block that serves a request for `wanted` values, and the next one like it.
fn size_for(wanted: i64) -> i64 {
    wanted.saturating_mul(2).clamp(SMALLEST_BLOCK, LARGEST_BLOCK)
}

type Slot = WaitMutex<Option<Block>>;

/// As [`interruptible::lock`], for callers that cannot fail.
fn lock(slot: &Slot) -> MutexGuard<'_, Option<Block>> {
    slot.try_lock().unwrap_or_else(|| tokio::task::block_in_place(|| slot.lock()))
}

/// The blocks of sequence values that this node has reserved, at most one for each sequence.
#[derive(Default)]
pub struct Blocks {
    slots: CountedMap<Oid, Arc<Slot>>,
}

impl Blocks {
    fn existing(&self, oid: Oid) -> Option<Arc<Slot>> {
        self.slots.held().get(&oid).map(|slot| Arc::clone(&slot))
    }

    /// Discards this node's reserved block of sequence values if another node has reserved a later
    /// block.
    fn drop_unless_newest(&self, services: &Services, oid: Oid) -> SqlResult<()> {
        let Some(slot) = self.existing(oid) else { return Ok(()) };
        let mut held = interruptible::lock(&slot)?;
        let Some(block) = &mut *held else { return Ok(()) };
        if !block.is_newest(services, oid)? {
            // The later block may be this node's own refill.
            block.wait_for_refill()?;
            block.skip_to_refill();
            if !block.is_newest(services, oid)? {
                *held = None;
            }
        }
        Ok(())
    }
}

impl SequenceAllocator for Blocks {
    fn next_values(
        &self,
        services: &Services,
        oid: Oid,
        name: &str,
        definition: &Sequence,
        wanted: i64,
    ) -> SqlResult<ValueRange> {
        let slot = Arc::clone(&self.slots.held().entry(oid).or_default());
        let mut held = interruptible::lock(&slot)?;
        let wanted = wanted.min(LARGEST_BLOCK);
        let mut size = SMALLEST_BLOCK;
        if let Some(block) = &mut *held {
            let is_valid = block.is_valid(services, oid, definition)?;
            block.finish_refill(Duration::ZERO);
            if !is_valid || block.unused.count < wanted {
                block.wait_for_refill()?;
            }
            if is_valid {
                if block.unused.is_empty() {
                    block.skip_to_refill();
                }
                // Enlarge a block that is too short, to save the caller a second request.
                let needs_more = block.unused.is_empty()
                    || block.unused.count < wanted
                        && services.node.others_commit()
                        && block.is_newest(services, oid)?;
                if !needs_more {
                    return Ok(block.take(services, oid, wanted));
                }
                size = block.next_size();
            }
        }
        if services.node.others_commit() {
            size = size.max(size_for(wanted));
        }
        let block = interruptible::block_on(
            services,
            services.committer.run_internal_transaction(|tau| {
                let stored = Stored::read(services, oid, tau)?;
                // If no node has reserved a later block than this node's, continue after the last
                // value that this node used. ALTER SEQUENCE invalidates the block, and its unused
                // values would otherwise be skipped.
                let from = match held.as_ref().filter(|block| block.stored == stored) {
                    Some(block) => {
                        Counter::after(block.unused.first.wrapping_sub(block.unused.increment))
                    }
                    None => stored.counter(definition)?,
                };
                let (first, count, counter) = reserve(from, definition, size.max(definition.cache))
                    .ok_or_else(|| limit_error(definition, name))?;
                let stored = stored.advanced_to(counter);
                Ok((
                    stored.update(oid),
                    Block::new(services, definition, stored, first, count, size),
                ))
            }),
        )?;
        Ok(held.insert(block).take(services, oid, wanted))
    }

    fn ordered_values(
        &self,
        services: &Services,
        request: OrderedRequest,
    ) -> SqlResult<ValueRange> {
        match ordered::forward(services, &request)? {
            Some(values) => Ok(values),
            None => self.serve_ordered(services, request),
        }
    }

    fn serve_ordered(&self, services: &Services, request: OrderedRequest) -> SqlResult<ValueRange> {
        let ValuesRequest { sequence, name, definition, left_over, wanted } = request.values;
        if let Some(values) = left_over {
            self.give_back(sequence, values);
        }
        self.drop_unless_newest(services, sequence)?;
        self.next_values(services, sequence, &name, &definition, wanted.max(1))
    }

    fn give_back(&self, oid: Oid, values: ValueRange) {
        let Some(slot) = self.existing(oid) else { return };
        if let Some(Block { unused, .. }) = &mut *lock(&slot)
            && unused.block_id == values.block_id
            && unused.first == values.end()
        {
            *unused = ValueRange { count: values.count + unused.count, ..values };
        }
    }

    fn position(&self, sequence: Oid) -> Option<BlockPosition> {
        let slot = self.existing(sequence)?;
        let mut held = lock(&slot);
        let block = held.as_mut()?;
        block.finish_refill(REPORT_TIMEOUT);
        let (stored, next) = match &block.refill {
            // Other nodes may have used all values up to those of the refill.
            Refill::Apart(reserved) => (&reserved.stored, reserved.first),
            Refill::NotStarted | Refill::Running(_) | Refill::Failed => {
                (&block.stored, block.unused.first)
            }
        };
        let last_value = next.wrapping_sub(block.unused.increment);
        Some(BlockPosition { sequence, stored: stored.clone(), last_value })
    }

    fn next_value(
        &self,
        services: &Services,
        oid: Oid,
        name: &str,
        definition: &Sequence,
    ) -> SqlResult<i64> {
        Ok(self.next_values(services, oid, name, definition, 1)?.take_one())
    }

    fn set_value(
        &self,
        services: &Services,
        oid: Oid,
        name: &str,
        definition: &Sequence,
        value: i64,
        is_called: bool,
    ) -> SqlResult<()> {
        let stored = Stored::in_new_epoch(Counter::set(definition, name, value, is_called)?);
        let slot = Arc::clone(&self.slots.held().entry(oid).or_default());
        let mut held = interruptible::lock(&slot)?;
        interruptible::block_on(
            services,
            services.committer.run_internal_transaction(|_| Ok((stored.update(oid), ()))),
        )?;
        let next = value.wrapping_add(definition.increment);
        *held =
            is_called.then(|| Block::new(services, definition, stored, next, 0, SMALLEST_BLOCK));
        Ok(())
    }

    fn states(
        &self,
        services: &Arc<Services>,
        sequences: Vec<(Oid, Sequence)>,
    ) -> SqlResult<Vec<(i64, bool)>> {
        let read = |oid| Stored::read(services, oid, services.storage.watermark());
        let mut states = Vec::with_capacity(sequences.len());
        // `remote` collects the sequences whose most recently reserved block of values may belong
        // to another node. It maps each of them to its stored state and its index in `states`.
        let mut remote = HashMap::new();
        for (oid, definition) in sequences {
            let (own, stored) = (self.position(oid), read(oid)?);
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
        self.slots.held().remove(&oid);
    }
}
