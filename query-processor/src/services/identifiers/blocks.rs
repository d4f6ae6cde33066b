//! Reserves blocks of ids from the stored counters, and hands them out.
//!
//! A cluster may have stored one *old counter* for all its ids. The counters of objects and tables
//! then start where it has stopped, and mark it as retired.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use coordination::lost_ids::{Reached, reserve_after_skip};
use protocol::Timestamp;
use protocol::key::{PRIMARY_INDEX, SEQUENCE_TABLE, prefix};
use protocol::storage::{ReadError, SnapshotPin, StoredRow};
use protocol::transaction::{ConflictClass, Write};
use types::oid::FIRST_USER_OID;
use types::{SqlError, SqlResult, sqlstate};

use super::counter::{Counter, Times};
use super::spaces::{Space, first_reused_id};
use crate::errors;
use crate::services::interruptible::WaitMutex;
use crate::services::{Services, interruptible};

/// A block is used for the maximum age of a transaction divided by this, or for [`BLOCK_LIFE_MIN`].
const BLOCK_LIFE_DIVISOR: u32 = 8;
const BLOCK_LIFE_MIN: Duration = Duration::from_secs(1);
/// How often to pin storage's horizon again, if it has moved on meanwhile.
const PIN_TRIES: usize = 16;
/// The byte that follows the value of the retired counter.
const RETIRED: u8 = 1;
/// The most OIDs of catalog objects, and of large objects, that are skipped after a loss of commits.
const SKIPPED_OBJECTS: u32 = 1 << 18;
const SKIPPED_LARGE_OBJECTS: u32 = 1 << 24;

struct Block {
    ids: Range<u32>,
    expiry: Timestamp,
    /// The replication epoch of the reservation. A later primary may not know of the block.
    epoch: u64,
}

/// The node's blocks.
#[derive(Default)]
pub struct Blocks(WaitMutex<HashMap<Space, Block>>);

fn later(time: Timestamp, by: Duration) -> Timestamp {
    Timestamp(time.0.saturating_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)))
}

fn corrupt() -> SqlError {
    SqlError::new(sqlstate::DATA_CORRUPTED, "the object counter is corrupt")
}

fn write(key: Bytes, value: Vec<u8>) -> Write {
    Write { key, value: Some(value.into()), class: Some(ConflictClass::Exclusive) }
}

/// The next number of `space`.
pub fn next(services: &Services, space: Space) -> SqlResult<u32> {
    let mut blocks = interruptible::lock(&services.id_blocks.0)?;
    let (now, epoch) = (services.clock.now().latest, services.node.epoch());
    let is_usable =
        |block: &Block| now < block.expiry && block.epoch == epoch && !block.ids.is_empty();
    if !blocks.get(&space).is_some_and(is_usable) {
        blocks.retain(|_, block| is_usable(block));
        let life = (services.config.transaction_age / BLOCK_LIFE_DIVISOR).max(BLOCK_LIFE_MIN);
        let expiry = later(now, life);
        blocks.insert(space, Block { ids: reserve(services, space, expiry)?, expiry, epoch });
    }
    let number = blocks.get_mut(&space).and_then(|block| block.ids.next());
    Ok(number.expect("a new block is not empty"))
}

/// The key of the old counter. It sorts before the counters of all sequences.
fn old_key() -> Bytes {
    [&prefix(SEQUENCE_TABLE, PRIMARY_INDEX)[..], &[0]].concat().into()
}

/// The next id of the old counter.
fn read_old(services: &Services, tau: Timestamp) -> SqlResult<u32> {
    let Some(value) = services.read_row(&old_key(), tau)? else { return Ok(FIRST_USER_OID) };
    value.first_chunk().copied().map(u32::from_be_bytes).ok_or_else(corrupt)
}

fn retired(next: u32) -> Vec<u8> {
    [&next.to_be_bytes()[..], &[RETIRED]].concat()
}

pub fn read_counter(
    services: &Services,
    space: Space,
    tau: Timestamp,
) -> SqlResult<Option<Counter>> {
    let value = services.read_row(&space.key(), tau)?;
    value.map(|value| postcard::from_bytes(&value).map_err(|_| corrupt())).transpose()
}

/// The oldest snapshot that can be read, and a pin that keeps it readable.
fn pin_horizon(services: &Services) -> SqlResult<(Timestamp, Option<SnapshotPin>)> {
    let (mut horizon, mut pin) = (Timestamp::ZERO, None);
    for _ in 0..PIN_TRIES {
        match services.storage.get(&[], horizon) {
            Ok(_) => break,
            Err(ReadError::TooOld { oldest }) => {
                (horizon, pin) = (oldest, Some(services.storage.pin_past_snapshot(oldest)));
            }
            Err(error) => return Err(errors::from_read(error)),
        }
    }
    Ok((horizon, pin))
}

fn times(services: &Services, horizon: Timestamp, block_expiry: Timestamp) -> Times {
    let last_commit = later(block_expiry, services.config.transaction_age);
    Times { horizon, now: services.clock.now().latest, block_expiry, last_commit }
}

fn counter_write(space: Space, counter: &Counter) -> Write {
    write(space.key(), postcard::to_vec(counter).expect("a counter encodes"))
}

/// The stored counter of `space`, or else its first state. That may retire the old counter, by an
/// addition to `writes`.
fn counter_or_first(
    services: &Services,
    space: Space,
    tau: Timestamp,
    times: Times,
    writes: &mut Vec<Write>,
) -> SqlResult<Counter> {
    let next = match (read_counter(services, space, tau)?, space) {
        (Some(counter), _) => return Ok(counter),
        (None, Space::Objects | Space::Tables { .. }) => {
            let next = read_old(services, tau)?;
            writes.push(write(old_key(), retired(next)));
            next
        }
        (None, Space::LargeObjects) => 0,
        (None, Space::Indexes { .. }) => first_reused_id().into(),
    };
    Ok(Counter::after(next, &space.numbers(), times))
}

fn reserve(services: &Services, space: Space, block_expiry: Timestamp) -> SqlResult<Range<u32>> {
    let (horizon, _pin) = pin_horizon(services)?;
    let times = times(services, horizon, block_expiry);
    let numbers = space.numbers();
    let make = |tau| {
        let mut writes = Vec::new();
        let mut counter = counter_or_first(services, space, tau, times, &mut writes)?;
        let in_use = || space.in_use(services, horizon, tau);
        let block = match space {
            // Two transactions that create one large object conflict, so its OID may be reused at once.
            Space::LargeObjects => Some(counter.reserve_unchecked(space.block_size(), &numbers)),
            Space::Objects | Space::Tables { .. } | Space::Indexes { .. } => {
                counter.reserve(space.block_size(), &numbers, times, in_use)?
            }
        };
        writes.push(counter_write(space, &counter));
        Ok((writes, block.ok_or_else(|| space.exhausted())?))
    };
    let reservation = reserve_after_skip(&*services.storage, &services.committer, make);
    interruptible::block_on(services, reservation)
}

/// The positions of the OID counters in the database that `scan` reads.
pub fn reached_oids(scan: impl Fn(Vec<u8>) -> SqlResult<Vec<StoredRow>>) -> SqlResult<Reached> {
    let position = |space: Space| -> SqlResult<Option<u32>> {
        let Some(row) = scan(space.key().to_vec())?.pop() else { return Ok(None) };
        let counter: Counter = postcard::from_bytes(&row.value).map_err(|_| corrupt())?;
        Ok(Some(counter.position()))
    };
    Ok(Reached {
        object: position(Space::Objects)?,
        large_object: position(Space::LargeObjects)?,
        ..Reached::default()
    })
}

/// The writes that skip at most `count` OIDs, beyond those in `reached`.
pub fn skip_oids(
    services: &Services,
    count: u64,
    reached: &Reached,
    tau: Timestamp,
) -> SqlResult<Vec<Write>> {
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    let times = times(services, Timestamp::ZERO, services.clock.now().latest);
    let mut writes = Vec::new();
    let mut objects = counter_or_first(services, Space::Objects, tau, times, &mut writes)?;
    objects.catch_up(reached.object);
    objects.skip(count.min(SKIPPED_OBJECTS));
    let mut large = counter_or_first(services, Space::LargeObjects, tau, times, &mut writes)?;
    large.catch_up(reached.large_object);
    large.reserve_unchecked(count.min(SKIPPED_LARGE_OBJECTS), &Space::LargeObjects.numbers());
    writes.push(counter_write(Space::Objects, &objects));
    writes.push(counter_write(Space::LargeObjects, &large));
    Ok(writes)
}
