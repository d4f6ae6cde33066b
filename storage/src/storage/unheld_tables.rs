//! Collects the garbage that lies above the horizon, in the tables that no replication slot holds.
//! [`crate::table_horizons`] gives the rules.
//!
//! `Undo` and `Garbage` are ordered by time, so the records of all tables are interleaved. A sweep passes
//! them once in each process, and removes those of these tables. The rest wait for the horizon.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::{DESCRIPTOR_TABLE, PRIMARY_INDEX, prefix};
use protocol::storage::{Direction, ReadStorage};
use protocol::threshold::Threshold;

use super::collection::ReplicationSlot;
use super::{Storage, Writer};
use crate::collect::{DeadRow, Step};
use crate::engine::{EngineError, KeyRange, KvView, Pairs, Space, WriteBatch};
use crate::layout::{
    Garbage, GarbageKind, HORIZON_KEY, TABLE_HORIZONS_KEY, decode_garbage, encode_garbage,
    encode_timestamp, split_latest, timed_key_tau,
};
use crate::repair::donor::has_old_history;
use crate::table_horizons::{SlotNeeds, TableHorizons};
use crate::undo::{key_of_undo, visit_superseded};

/// A step of a sweep ends after passing this many bytes.
const STEP_BYTES: Threshold = Threshold::new(256 << 10, 64..=4_096);
/// The most steps of a sweep in one collection, so that checkpoints continue during a long one.
const STEPS_MAX: usize = 256;
/// The horizons advance this often in each retention period. Each advance reads the catalog's history.
const ADVANCES_PER_RETENTION: u64 = 4;

#[derive(Default)]
pub(super) struct Sweep {
    /// The timestamp to which the horizons were last to advance.
    tried: Timestamp,
    /// The keys of `Garbage` and of `Undo` at which to continue.
    next: [Vec<u8>; 2],
}

/// The versions of the next descriptor in `pairs`, each with its key.
fn next_descriptor(
    view: &dyn KvView,
    pairs: &mut Pairs,
) -> Result<Option<Vec<(Bytes, Bytes)>>, EngineError> {
    let Some((key, stored)) = pairs.next()? else { return Ok(None) };
    let (key, (newest, value)) = (Bytes::copy_from_slice(key), split_latest(stored)?);
    let mut versions = Vec::new();
    let mut add = |_: Timestamp, value: Option<&[u8]>| {
        versions.extend(value.map(|value| (key.clone(), Bytes::copy_from_slice(value))));
        ControlFlow::<()>::Continue(())
    };
    let _ = add(newest, value);
    visit_superseded(view, &key, newest, Timestamp::ZERO..=newest, add)?;
    Ok(Some(versions))
}

/// Adds the removal of the tombstones that no read needs to `step`. The record keeps its other items.
fn sweep_garbage(
    (key, record): (&[u8], &[u8]),
    horizons: &TableHorizons,
    step: &mut Step,
) -> Result<(), EngineError> {
    let mut kept = Vec::new();
    for Garbage { kind, key, tau } in decode_garbage(record)? {
        match kind == GarbageKind::Tombstone && tau <= horizons.of_key(&key) {
            true => step.rows.push(DeadRow { key, tau, is_deleted: true }),
            false => encode_garbage(kind, &key, tau, &mut kept),
        }
    }
    if kept.is_empty() {
        step.batch.remove(Space::Garbage, key);
    } else if kept.len() < record.len() {
        step.batch.put(Space::Garbage, key, &[&kept]);
    }
    Ok(())
}

/// Advances the table horizons if that is due, and returns those up to which versions may be removed.
/// `limit` is where the horizon would be without `slots`.
pub(super) fn advance_table_horizons(
    storage: &Storage,
    sweep: &mut Sweep,
    slots: &[ReplicationSlot],
    limit: Timestamp,
) -> Result<Arc<TableHorizons>, EngineError> {
    let Some(needs) = storage.slot_needs.get() else { return Ok(Arc::default()) };
    let limit = limit.minus_nanos(needs.all_tables_nanos).min(storage.buffer.merged());
    let stalled = slots.iter().filter(|slot| slot.needed < limit);
    let stalled = Vec::from_iter(stalled.map(|slot| slot.row.clone()));
    if stalled.is_empty() && storage.horizon.tables().is_empty() {
        return Ok(Arc::default());
    }
    storage.horizon.forget_passed_tables();
    // A read continues in `History` where a chain in `Undo` ends, so those versions must go first.
    if has_old_history(storage.engine.view().as_ref())? {
        return Ok(Arc::default());
    }
    let interval = storage.options.retention_nanos / ADVANCES_PER_RETENTION;
    let latest = storage.horizon.tables().latest().max(storage.horizon.get());
    if !stalled.is_empty()
        && latest < limit.min(ReadStorage::changed_at(storage))
        && sweep.tried.plus_nanos(interval) <= limit
    {
        sweep.tried = limit;
        advance_unheld(storage, needs, &stalled, limit)?;
    }
    let horizons = storage.horizon.tables();
    store_table_horizons(storage, &mut storage.writer.lock())?;
    Ok(horizons)
}

/// The engine has all descriptors from the horizon up to `limit`, because only the caller removes any.
fn advance_unheld(
    storage: &Storage,
    needs: &SlotNeeds,
    stalled: &[Bytes],
    limit: Timestamp,
) -> Result<(), EngineError> {
    let [start, end] =
        [PRIMARY_INDEX, PRIMARY_INDEX + 1].map(|index| prefix(DESCRIPTOR_TABLE, index));
    let (view, mut read) = (storage.engine.view(), Ok(()));
    let mut pairs = KeyRange::all(Space::Latest).within(&start, Some(&end)).pairs(&*view);
    let next = || {
        next_descriptor(&*view, &mut pairs).unwrap_or_else(|error| {
            read = Err(error);
            None
        })
    };
    let held = (needs.held_tables)(stalled, &mut std::iter::from_fn(next).flatten());
    read?;
    if let Some(held) = held {
        storage.horizon.advance_tables(limit, &held);
    }
    Ok(())
}

/// Raises the table horizons to a donor's, before its pairs are stored.
pub(super) fn adopt_table_horizons(
    storage: &Storage,
    writer: &mut Writer,
    donor: &TableHorizons,
) -> Result<(), EngineError> {
    assert!(donor.latest() <= writer.applied.watermark, "no horizon passes the watermark");
    storage.horizon.raise_tables(donor);
    store_table_horizons(storage, writer).inspect_err(|error| storage.note(error))
}

/// The batch also has the horizon, which may be the reason why there are no table horizons.
fn store_table_horizons(storage: &Storage, writer: &mut Writer) -> Result<(), EngineError> {
    let (horizons, mut batch) = (storage.horizon.tables(), WriteBatch::new());
    if horizons == writer.table_horizons {
        return Ok(());
    }
    batch.put(Space::Meta, HORIZON_KEY, &[&encode_timestamp(storage.horizon.get())]);
    match horizons.is_empty() {
        true => batch.remove(Space::Meta, TABLE_HORIZONS_KEY),
        false => batch.put(Space::Meta, TABLE_HORIZONS_KEY, &[&horizons.encode()]),
    }
    storage.engine.write(&batch)?;
    writer.table_horizons = horizons;
    Ok(())
}

/// Continues the sweep up to `horizons`, which must be stored. Returns the number of items removed.
pub(super) fn sweep(
    storage: &Storage,
    sweep: &mut Sweep,
    horizons: &TableHorizons,
) -> Result<u64, EngineError> {
    let first = encode_timestamp(storage.horizon.get().next()).to_vec();
    let end = encode_timestamp(horizons.latest().next());
    let mut removed = 0;
    for (space, next) in [Space::Garbage, Space::Undo].into_iter().zip(&mut sweep.next) {
        *next = std::mem::take(next).max(first.clone());
        for _ in 0..STEPS_MAX {
            if next[..] >= end[..] {
                break;
            }
            let (step, rest) = sweep_step(storage, space, (&next[..], &end[..]), horizons)?;
            if !step.batch.is_empty() {
                removed += storage.write_with_horizon(step)?;
            }
            *next = rest;
        }
        if next[..] < end[..] {
            storage.dirty.hurry();
        }
    }
    Ok(removed)
}

/// Returns the removals among the first records of `start..end`, and the key at which to continue.
fn sweep_step(
    storage: &Storage,
    space: Space,
    (start, end): (&[u8], &[u8]),
    horizons: &TableHorizons,
) -> Result<(Step, Vec<u8>), EngineError> {
    let (from, to) = (Bound::Included(start), Bound::Excluded(end));
    let mut records = storage.engine.view().range(space, from, to, Direction::Ascending);
    let (mut step, mut bytes, mut rest) = (Step::default(), 0, end.to_vec());
    while let Some((key, record)) = records.next()? {
        if bytes >= STEP_BYTES.get() {
            rest = key.to_vec();
            break;
        }
        bytes += key.len() + record.len();
        if space == Space::Garbage {
            sweep_garbage((key, record), horizons, &mut step)?;
        } else if timed_key_tau(key)? <= horizons.of_key(key_of_undo(key)) {
            step.batch.remove(space, key);
            step.count += 1;
        }
    }
    step.keep_newest_rows(storage.engine.as_ref())?;
    Ok((step, rest))
}
