//! The blocks of a node, and the reservation of a new one.
//!
//! Rows are read at the watermark, after a wait for the writes of the caller's snapshot that matter to it.
//! Every future here may be dropped at any wait. A reservation that it has submitted then becomes a gap.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use limits::shared::RwLock;
use protocol::Timestamp;
use types::{Oid, SqlResult};

use super::block::{Block, BlockPosition, LARGEST_BLOCK, SMALLEST_BLOCK, ValueRange, size_for};
use super::counter::{Counter, limit_error, reserve};
use super::refill::Reserved;
use super::rows::{self, Stored};
use super::{Host, Mutation, Sequence};
use crate::lost_ids::reserve_after_skip;

/// How long a report of `last_value` waits for a running refill.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sessions take turns at this mutex while one of them reserves a block. It is not fair, so a busy
/// sequence does not wait for a sleeping thread at each value.
type Slot = futures::lock::Mutex<Option<Block>>;

/// The blocks of sequence values that this node has reserved, at most one for each sequence.
#[derive(Default)]
pub struct Blocks {
    slots: RwLock<BTreeMap<Oid, Arc<Slot>>>,
}

impl Blocks {
    fn existing(&self, oid: Oid) -> Option<Arc<Slot>> {
        self.slots.read().get(&oid).cloned()
    }

    fn slot(&self, oid: Oid) -> Arc<Slot> {
        self.existing(oid).unwrap_or_else(|| self.slots.write().entry(oid).or_default().clone())
    }

    /// Allocates at least one and at most `wanted` consecutive values, which follow every `setval` of
    /// `snapshot`.
    pub async fn next_values(
        &self,
        host: &dyn Host,
        sequence: Sequence<'_>,
        wanted: i64,
        snapshot: Timestamp,
    ) -> SqlResult<ValueRange> {
        if !Mutation::IgnorePendingEpoch.is_active() {
            let epoch = || vec![rows::range_of_epoch(sequence.oid)];
            host.committer().wait_for_keys(snapshot, epoch).await?;
        }
        let slot = self.slot(sequence.oid);
        let mut held = slot.lock().await;
        take(host, &mut held, sequence, wanted).await
    }

    /// Like [`Blocks::next_values`], but from a block that is no older than the newest one of `snapshot`.
    pub(super) async fn newest_values(
        &self,
        host: &dyn Host,
        sequence: Sequence<'_>,
        wanted: i64,
        snapshot: Timestamp,
    ) -> SqlResult<ValueRange> {
        let keys = || match Mutation::IgnorePendingReservation.is_active() {
            true => vec![rows::range_of_epoch(sequence.oid)],
            false => vec![rows::range(sequence.oid)],
        };
        host.committer().wait_for_keys(snapshot, keys).await?;
        let slot = self.slot(sequence.oid);
        let mut held = slot.lock().await;
        if let Some(block) = &mut *held
            && !block.is_newest(host, sequence.oid)?
            && !Mutation::ServeOlderBlock.is_active()
        {
            // The later block may be this node's own refill.
            block.wait_for_refill().await;
            block.skip_to_refill();
            if !block.is_newest(host, sequence.oid)? {
                *held = None;
            }
        }
        take(host, &mut held, sequence, wanted).await
    }

    /// Takes back unused values, so that they can be handed out again. Does nothing if later values
    /// have been handed out in the meantime.
    pub async fn give_back(&self, oid: Oid, values: ValueRange) {
        let Some(slot) = self.existing(oid) else { return };
        if let Some(block) = &mut *slot.lock().await {
            block.give_back(values);
        }
    }

    /// How far this node has used its block, if it has one.
    pub async fn position(&self, oid: Oid) -> Option<BlockPosition> {
        let slot = self.existing(oid)?;
        let mut held = slot.lock().await;
        let block = held.as_mut()?;
        // After the timeout, the position is that before the refill.
        let _ = tokio::time::timeout(REPORT_TIMEOUT, block.wait_for_refill()).await;
        Some(block.position(oid))
    }

    /// `setval`: takes effect at once, whether or not the caller's transaction commits.
    pub async fn set_value(
        &self,
        host: &dyn Host,
        sequence: Sequence<'_>,
        value: i64,
        is_called: bool,
    ) -> SqlResult<()> {
        let Sequence { oid, name, definition } = sequence;
        let stored = Stored::in_new_epoch(Counter::set(&definition, name, value, is_called)?);
        let slot = self.slot(oid);
        let mut held = slot.lock().await;
        host.committer().run_internal_transaction(|_| Ok((stored.update(oid), ()))).await?;
        let empty = Reserved { stored, first: value.wrapping_add(definition.increment), count: 0 };
        *held = is_called.then(|| Block::new(host, definition, empty, SMALLEST_BLOCK));
        Ok(())
    }

    /// Discards the block of a sequence that was dropped.
    pub fn forget(&self, oid: Oid) {
        self.slots.write().remove(&oid);
    }
}

async fn take(
    host: &dyn Host,
    held: &mut Option<Block>,
    sequence: Sequence<'_>,
    wanted: i64,
) -> SqlResult<ValueRange> {
    let (wanted, mut size) = (wanted.clamp(1, LARGEST_BLOCK), SMALLEST_BLOCK);
    if let Some(block) = held {
        let is_valid = block.validate(host, sequence)?;
        block.poll_refill();
        if !is_valid || block.unused_count() < wanted {
            block.wait_for_refill().await;
        }
        if is_valid {
            if block.unused_count() == 0 {
                block.skip_to_refill();
            }
            // Enlarge a block that is too short, to save the caller a second request.
            let needs_more = block.unused_count() == 0
                || block.unused_count() < wanted
                    && host.others_commit()
                    && block.is_newest(host, sequence.oid)?;
            if !needs_more {
                return Ok(block.take(host, sequence, wanted));
            }
            size = block.next_size();
        }
    }
    if host.others_commit() {
        size = size.max(size_for(wanted));
    }
    let reserved = Box::pin(reserve_block(host, held.as_ref(), sequence, size)).await?;
    let block = held.insert(Block::new(host, sequence.definition, reserved, size));
    Ok(block.take(host, sequence, wanted))
}

async fn reserve_block(
    host: &dyn Host,
    held: Option<&Block>,
    Sequence { oid, name, definition }: Sequence<'_>,
    size: i64,
) -> SqlResult<Reserved> {
    let make = |tau| {
        let stored = Stored::read(&**host.storage(), oid, tau)?;
        // If no node has reserved a later block than this node's, continue after the last value that
        // this node used. ALTER SEQUENCE invalidates the block, and its unused values would otherwise
        // be skipped.
        let is_newest =
            |block: &&Block| block.stored == stored || Mutation::ContinueOlderBlock.is_active();
        let from = match held.filter(is_newest) {
            Some(block) => Counter::after(block.last_used()),
            None => stored.counter(&definition)?,
        };
        let (first, count, counter) = reserve(from, &definition, size.max(definition.cache))
            .ok_or_else(|| limit_error(&definition, name))?;
        let stored = stored.advanced_to(counter);
        Ok((stored.reservation(oid), Reserved { stored, first, count }))
    };
    reserve_after_skip(&**host.storage(), host.committer(), make).await
}
