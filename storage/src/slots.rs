//! Which slots a replica holds, gains and drops, and the check that every read passes.
//!
//! ```text
//!  absent ──▶ gaining ──▶ held ──▶ dropping ──▶ absent
//!                └───────────────────▲
//! ```
//!
//! The state is stored in the same batches as the rows and the watermark. Storage that has never
//! moved a slot stores none, and holds [`StorageOptions::share`](crate::StorageOptions::share).
//!
//! Upholds: I2, P1.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf, BufMut, Bytes};
use parking_lot::RwLock;
use protocol::Timestamp;
use protocol::slots::{SlotSet, slot_of, slots_of_range};
use protocol::storage::ReadError;

use crate::engine::EngineError;
use crate::moves::Mutation;

const FORMAT: u8 = 1;
const KIND_GAINED: u8 = 0;
const KIND_GAINING: u8 = 1;

/// The slots that a scan of `start..end` needs.
pub(crate) fn needed_for(start: &[u8], end: &[u8]) -> SlotSet {
    let narrowed = Mutation::ReadsTooFewSlots.is_active().then(|| slots_of_range(start, start));
    narrowed.unwrap_or_else(|| slots_of_range(start, end))
}

/// The slots whose holders are asked for `start..end`. Rows without a slot come from the first one's.
pub(crate) fn asked_for(start: &[u8], end: &[u8]) -> SlotSet {
    Some(needed_for(start, end)).filter(|slots| !slots.is_empty()).unwrap_or(SlotSet::single(0))
}

/// Slots that are being copied together.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Gain {
    slots: SlotSet,
    /// The rows below this key are stored and kept current. Empty before the first page.
    cursor: Bytes,
    /// The stored rows have all their versions from this timestamp on.
    since: Timestamp,
}

/// The state of every slot in one replica. A slot is in at most one of `held`, `gains` and `dropping`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slots {
    held: SlotSet,
    /// The held slots that were gained, with the oldest timestamp at which they can be read.
    gained: Vec<(SlotSet, Timestamp)>,
    gains: Vec<Gain>,
    dropping: SlotSet,
}

impl Slots {
    pub(crate) fn fixed(held: SlotSet) -> Slots {
        Slots { held, ..Slots::default() }
    }

    /// The slots that are complete and current.
    pub fn held(&self) -> SlotSet {
        self.held
    }

    /// The slots that can be read at `tau`.
    pub fn held_at(&self, tau: Timestamp) -> SlotSet {
        let newer = self.gained.iter().filter(|(_, since)| *since > tau);
        newer.fold(self.held, |held, (slots, _)| held - *slots)
    }

    /// From this timestamp on, all held slots can be read.
    pub fn since(&self) -> Timestamp {
        self.since_of(self.held)
    }

    /// From this timestamp on, the held ones of `wanted` can be read.
    pub fn since_of(&self, wanted: SlotSet) -> Timestamp {
        let gained = self.gained.iter().filter(|(slots, _)| !(*slots & wanted).is_empty());
        gained.map(|(_, since)| *since).max().unwrap_or_default()
    }

    /// Whether some rows were copied from another replica by a move.
    pub(crate) fn has_gained(&self) -> bool {
        !self.gained.is_empty() || !self.gains.is_empty()
    }

    pub fn gaining(&self) -> SlotSet {
        self.gains().fold(SlotSet::NONE, |all, slots| all | slots)
    }

    /// The slots that are being gained, in groups with a common cursor, oldest group first.
    pub fn gains(&self) -> impl Iterator<Item = SlotSet> {
        self.gains.iter().map(|gain| gain.slots)
    }

    /// The slots whose rows are being deleted.
    pub fn dropping(&self) -> SlotSet {
        self.dropping
    }

    /// The slots that are held or being gained.
    pub fn needed(&self) -> SlotSet {
        self.held | self.gaining()
    }

    /// Whether a write of `key` is applied.
    #[inline]
    pub(crate) fn stores(&self, key: &[u8]) -> bool {
        if self.held == SlotSet::ALL {
            return true;
        }
        let Some(slot) = slot_of(key) else { return true };
        let is_copied = |gain: &Gain| {
            (*key < gain.cursor[..] || Mutation::AppliesBeyondCursor.is_active())
                && !Mutation::DiscardsBelowCursor.is_active()
        };
        self.held.contains(slot)
            || self.gains.iter().any(|gain| gain.slots.contains(slot) && is_copied(gain))
    }

    /// The key at which the copy of `slots` continues; `None` unless they are in one group.
    pub(crate) fn cursor_of(&self, slots: SlotSet) -> Option<&Bytes> {
        let gain = self.gains.iter().find(|gain| gain.slots.includes(slots))?;
        (!slots.is_empty()).then_some(&gain.cursor)
    }

    /// The state of a replica that has only the held ones of `wanted`.
    pub(crate) fn part(&self, wanted: SlotSet) -> Slots {
        let gained = self.gained.iter().map(|(slots, since)| (*slots & wanted, *since));
        let gained = gained.filter(|(slots, _)| !slots.is_empty()).collect();
        Slots { held: self.held & wanted, gained, ..Slots::default() }
    }

    /// Drops the slots outside `wanted`, and begins to gain the absent ones within it.
    pub(crate) fn towards(&self, wanted: SlotSet) -> Slots {
        let mut next =
            Slots { dropping: self.dropping | (self.held - wanted), ..self.part(wanted) };
        for gain in self.gains.iter().filter(|gain| !gain.cursor.is_empty()) {
            next.dropping |= gain.slots - wanted;
            next.gains.push(Gain { slots: gain.slots & wanted, ..gain.clone() });
        }
        if Mutation::GainsBeforeDeletion.is_active() {
            next.dropping -= wanted;
        }
        let absent = wanted - next.needed() - next.dropping;
        next.gains.push(Gain { slots: absent, cursor: Bytes::new(), since: Timestamp::ZERO });
        next.gains.retain(|gain| !gain.slots.is_empty());
        next
    }

    /// Records a page of `slots`, which leave their group if they are only a part of it. `next` is the
    /// new cursor, or `None` after the last page.
    pub(crate) fn after_page(
        &self,
        slots: SlotSet,
        next: Option<Bytes>,
        since: Timestamp,
    ) -> Slots {
        let mut after = self.clone();
        let at = after.gains.iter().position(|gain| gain.slots.includes(slots));
        let at = at.expect("a page is requested for one group");
        let since = since.max(after.gains[at].since);
        after.gains[at].slots -= slots;
        match next {
            Some(cursor) => after.gains.insert(at, Gain { slots, cursor, since }),
            None => {
                after.held |= slots;
                if !Mutation::ReadsBelowSince.is_active() {
                    after.gained.push((slots, since));
                }
            }
        }
        after.gains.retain(|gain| !gain.slots.is_empty());
        after
    }

    pub(crate) fn after_deletion(&self, slots: SlotSet) -> Slots {
        Slots { dropping: self.dropping - slots, ..self.clone() }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = [&[FORMAT][..], &self.held.to_bytes(), &self.dropping.to_bytes()].concat();
        let gained = self.gained.iter().map(|(slots, since)| (KIND_GAINED, slots, since, &[][..]));
        let gains = self
            .gains
            .iter()
            .map(|gain| (KIND_GAINING, &gain.slots, &gain.since, &gain.cursor[..]));
        for (kind, slots, since, cursor) in gained.chain(gains) {
            bytes.put_u8(kind);
            bytes.put_slice(&slots.to_bytes());
            bytes.put_u64(since.0);
            bytes.put_u32(u32::try_from(cursor.len()).expect("a key is smaller than 4 GiB"));
            bytes.put_slice(cursor);
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Slots, EngineError> {
        Slots::parse(bytes).ok_or_else(|| EngineError::Corrupt("invalid slot record".to_owned()))
    }

    fn parse(mut bytes: &[u8]) -> Option<Slots> {
        let set = |bytes: &mut &[u8]| {
            let (set, rest) = bytes.split_first_chunk()?;
            *bytes = rest;
            Some(SlotSet::from_bytes(*set))
        };
        bytes.try_get_u8().ok().filter(|format| *format == FORMAT)?;
        let (held, dropping) = (set(&mut bytes)?, set(&mut bytes)?);
        let mut parsed = Slots { held, dropping, ..Slots::default() };
        while let Ok(kind) = bytes.try_get_u8() {
            let (slots, since) = (set(&mut bytes)?, Timestamp(bytes.try_get_u64().ok()?));
            let length = bytes.try_get_u32().ok()? as usize;
            let cursor = Bytes::copy_from_slice(bytes.split_off(..length)?);
            match kind {
                KIND_GAINED => parsed.gained.push((slots, since)),
                KIND_GAINING => parsed.gains.push(Gain { slots, cursor, since }),
                _ => return None,
            }
        }
        Some(parsed)
    }
}

/// The [`Slots`] that readers see. Only the holder of storage's writer lock replaces them.
pub(crate) struct SharedSlots {
    current: RwLock<Arc<Slots>>,
    /// From this timestamp on, every slot can be read; `u64::MAX` if some slot is not held.
    complete_since: AtomicU64,
    /// How often held slots were dropped.
    drops: AtomicU64,
}

fn complete_since(slots: &Slots) -> u64 {
    if slots.held == SlotSet::ALL { slots.since().0 } else { u64::MAX }
}

impl SharedSlots {
    pub fn new(slots: Arc<Slots>) -> SharedSlots {
        let complete_since = AtomicU64::new(complete_since(&slots));
        SharedSlots { current: RwLock::new(slots), complete_since, drops: AtomicU64::new(0) }
    }

    pub fn current(&self) -> Arc<Slots> {
        Arc::clone(&self.current.read())
    }

    pub fn is_complete(&self) -> bool {
        self.complete_since.load(Ordering::SeqCst) != u64::MAX
    }

    pub fn replace(&self, slots: Arc<Slots>) {
        let (since, held) = (complete_since(&slots), slots.held);
        let before = std::mem::replace(&mut *self.current.write(), slots);
        self.complete_since.store(since, Ordering::SeqCst);
        if !held.includes(before.held) {
            self.drops.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Runs `read` if `is_enough` accepts the slots that can be read at `tau`. Call it after checking
    /// the watermark. A read that overlaps a drop may have missed deleted rows, and is repeated.
    #[inline]
    pub fn read<T>(
        &self,
        tau: Timestamp,
        is_enough: impl Fn(SlotSet) -> bool,
        read: impl Fn() -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        loop {
            let drops = self.drops.load(Ordering::SeqCst);
            let is_complete = self.complete_since.load(Ordering::SeqCst) <= tau.0;
            if !is_complete && !is_enough(self.current.read().held_at(tau)) {
                return Err(ReadError::NotHeld);
            }
            let result = read();
            if self.drops.load(Ordering::SeqCst) == drops {
                return result;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn slot_record_round_trips_and_rejects_truncation() {
        let slots = Slots::fixed((0..8).collect()).towards((4..16).collect());
        let slots = slots.after_page((8..10).collect(), None, Timestamp(7));
        let slots = slots.after_page((10..12).collect(), Some("key".into()), Timestamp(9));
        assert_eq!((slots.held(), slots.dropping()), ((4..10).collect(), (0..4).collect()));
        assert_eq!((slots.held_at(Timestamp(6)), slots.gains().count()), ((4..8).collect(), 2));
        let bytes = slots.encode();
        assert_eq!(Slots::decode(&bytes), Ok(slots));
        for length in [0, 1, 64, 66, 100, bytes.len() - 1] {
            assert!(Slots::decode(&bytes[..length]).is_err(), "{length}");
        }
    }

    /// Checks: I2
    #[test]
    fn read_that_overlaps_a_drop_is_checked_again() {
        for (slot, expected) in [(0, Some(2)), (1, None)] {
            let shared = SharedSlots::new(Arc::new(Slots::fixed(SlotSet::ALL)));
            let reads = Cell::new(0);
            let read = || {
                shared.replace(Arc::new(shared.current().towards(SlotSet::single(0))));
                reads.set(reads.get() + 1);
                Ok(reads.get())
            };
            assert_eq!(shared.read(Timestamp(1), |held| held.contains(slot), read).ok(), expected);
        }
    }
}
