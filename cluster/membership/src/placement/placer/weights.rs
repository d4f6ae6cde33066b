//! The sizes of the slots relative to each other, by which the placer balances bytes.
//!
//! While rows are divided, each node [measures](Census) the slots that it holds, and reports them in
//! heartbeats. The leader stores their *weights* in the settings row, so that all nodes plan with the same
//! figures. It replaces them only when they are far off, so sizes that fluctuate move no slots.

use std::sync::Arc;

use protocol::slots::SlotSet;
use protocol::storage_shard::SLOTS;
use protocol::threshold::Threshold;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::member::Context;
use crate::member::platform::blocking;

const COUNT: usize = SLOTS as usize;
/// The weight of a slot of average size.
pub(super) const AVERAGE: usize = 16;
/// The weights are replaced if they are off by this part of a node's rows, or in sum by this part of all
/// rows, and by at least `ERROR_BYTES_MIN`.
const NODE_ERROR_PERCENT: usize = 10;
const TOTAL_ERROR_PERCENT: usize = 25;
const ERROR_BYTES_MIN: Threshold = Threshold::new(64 << 20, 256 << 10..=512 << 10);
/// How many bytes a node reads in each step of a measurement.
const STEP_BYTES: usize = 4 << 20;
/// The least and the most milliseconds from the end of one measurement to the next. Between them, one
/// begins when slots are gained or the size of storage changes by a sixteenth.
const PAUSE_MIN: Threshold = Threshold::new(60_000, 500..=1_000);
const PAUSE_MAX: Threshold = Threshold::new(24 * 3_600_000, 5_000..=10_000);

/// The weight of each slot. By default, all are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weights(Vec<u16>);

impl Weights {
    pub(super) fn of_bytes(bytes: &[u64; COUNT]) -> Weights {
        let total = bytes.iter().sum::<u64>().max(1) as f64;
        let weight =
            |bytes: &u64| (*bytes as f64 / total * (AVERAGE * COUNT) as f64).round() as u16;
        Weights(bytes.iter().map(|bytes| weight(bytes).max(1)).collect())
    }

    pub(super) fn of_slot(&self, slot: u8) -> usize {
        self.0.get(usize::from(slot)).map_or(AVERAGE, |weight| usize::from(*weight))
    }

    pub(super) fn of(&self, slots: SlotSet) -> usize {
        match self.0.is_empty() {
            true => slots.len() * AVERAGE,
            false => slots.iter().map(|slot| self.of_slot(slot)).sum(),
        }
    }

    /// The weight of `count` slots of average size.
    pub(super) fn of_average(&self, count: usize) -> usize {
        count * self.of(SlotSet::ALL) / COUNT
    }

    /// The number of slots of average size that are as large as `slots`.
    pub(super) fn as_average(&self, slots: SlotSet) -> usize {
        (self.of(slots) * COUNT).div_ceil(self.of(SlotSet::ALL).max(1))
    }

    /// The weights of `bytes`, if these are far off. `assigned` has the slots of each node.
    pub(super) fn revised(&self, bytes: &[u64; COUNT], assigned: &[SlotSet]) -> Option<Weights> {
        let (new, total) = (Weights::of_bytes(bytes), self.of(SlotSet::ALL));
        let bytes_per_weight = bytes.iter().sum::<u64>() as usize / (AVERAGE * COUNT);
        let is_far_off = |error: usize, of: usize, percent: usize| {
            error * 100 > of * percent && error * bytes_per_weight >= ERROR_BYTES_MIN.get()
        };
        let is_off_for = |slots: &SlotSet| {
            let old = self.of(*slots);
            is_far_off(old.abs_diff(new.of(*slots)), old, NODE_ERROR_PERCENT)
        };
        let errors = SlotSet::ALL.iter().map(|slot| self.of_slot(slot).abs_diff(new.of_slot(slot)));
        (is_far_off(errors.sum(), total, TOTAL_ERROR_PERCENT) || assigned.iter().any(is_off_for))
            .then_some(new)
    }
}

/// The sizes of a node's slots. Each takes a byte: 0 if it is unknown, and
/// otherwise one more than eight times the binary logarithm of its kibibytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotSizes([[u8; 32]; COUNT / 32]);

impl SlotSizes {
    fn new(slots: SlotSet, bytes: &[u64; COUNT]) -> SlotSizes {
        let mut sizes = SlotSizes::default();
        for slot in slots.iter().map(usize::from) {
            let kibibytes = (bytes[slot] as f64 / 1024.0).max(1.0);
            sizes.0.as_flattened_mut()[slot] = (1.0 + 8.0 * kibibytes.log2()).round() as u8;
        }
        sizes
    }

    /// The bytes of each slot, by the largest report. `None` unless every slot is in one.
    pub(super) fn combined(reports: &[SlotSizes]) -> Option<[u64; COUNT]> {
        let mut bytes = [0; COUNT];
        for (slot, bytes) in bytes.iter_mut().enumerate() {
            let largest = reports.iter().map(|sizes| sizes.0.as_flattened()[slot]).max()?;
            *bytes = ((f64::from(largest.checked_sub(1)?) / 8.0).exp2() * 1024.0) as u64;
        }
        Some(bytes)
    }
}

/// A measurement that is under way.
struct Pass {
    /// The slots that have been held since it began.
    slots: SlotSet,
    next_key: Vec<u8>,
    bytes: Box<[u64; COUNT]>,
}

/// Measures this node's slots by reading its rows in steps. Slots are interleaved in storage, so the
/// engine's own statistics cannot tell their sizes.
#[derive(Default)]
pub(super) struct Census {
    pass: Option<Pass>,
    /// When the last measurement ended, with its slots and the size of storage then.
    last: Option<(Instant, SlotSet, u64)>,
}

impl Census {
    pub(super) fn is_running(&self) -> bool {
        self.pass.is_some()
    }

    fn is_due(&self, held: SlotSet, stored_bytes: u64) -> bool {
        self.last.is_none_or(|(at, slots, bytes)| {
            let has_changed = !slots.includes(held) || stored_bytes.abs_diff(bytes) > bytes / 16;
            at.elapsed() >= if has_changed { PAUSE_MIN.duration() } else { PAUSE_MAX.duration() }
        })
    }

    /// Takes the next step, if the placer needs a measurement.
    pub(super) async fn step(&mut self, context: &Context, stored_bytes: u64) {
        let (snapshot, held) = (context.membership.snapshot(), context.storage.slots().held());
        let (settings, node) = (&snapshot.settings, context.membership.node_id());
        let placed = || snapshot.present().filter(|one| one.is_placed());
        let is_needed = settings.is_automatic()
            && settings.division.divides_rows()
            && placed().count() > settings.copies()
            && placed().any(|one| one.node == node)
            && !held.is_empty();
        if !is_needed {
            *self = Census::default();
            return context.heartbeats.set_slot_sizes(None);
        }
        let begun = || Pass { slots: held, next_key: Vec::new(), bytes: Box::new([0; COUNT]) };
        let is_due = self.is_due(held, stored_bytes);
        let Some(mut pass) = self.pass.take().or_else(|| is_due.then(begun)) else { return };
        let storage = Arc::clone(&context.storage);
        let read = move || {
            let next = storage.measure_slots(&pass.next_key, STEP_BYTES, &mut pass.bytes);
            pass.slots &= storage.slots().held();
            (next, pass)
        };
        match blocking(&*context.platform, read).await {
            Ok((Ok(Some(next_key)), pass)) => self.pass = Some(Pass { next_key, ..pass }),
            Ok((Ok(None), pass)) => {
                context.heartbeats.set_slot_sizes(Some(SlotSizes::new(pass.slots, &pass.bytes)));
                self.last = Some((Instant::now(), pass.slots, stored_bytes));
            }
            // Storage reports its own failures. Try again after the shortest pause.
            Ok((Err(_), _)) | Err(_) => self.last = Some((Instant::now(), SlotSet::NONE, 0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn halves() -> [SlotSet; 2] {
        [(0..128).collect(), (128..=255).collect()]
    }

    #[test]
    fn reported_sizes_are_close_and_need_every_slot() {
        let bytes = std::array::from_fn(|slot| (slot as u64 + 1).pow(4) * 1_024 / 2 + 1_024);
        let reports = halves().map(|slots| SlotSizes::new(slots, &bytes));
        assert_eq!(SlotSizes::combined(&reports[..1]), None);
        let combined = SlotSizes::combined(&reports).expect("every slot is reported");
        assert!(combined.iter().zip(bytes).all(|(found, real)| found.abs_diff(real) <= real / 20));
    }

    #[test]
    fn weights_change_only_for_a_large_difference() {
        let with_tenant = |others: u64, tenant: u64| {
            std::array::from_fn(|slot| if slot == 7 { tenant } else { others })
        };
        let equal = Weights::default();
        assert_eq!(equal.revised(&with_tenant(1_024, 20 * MIB), &halves()), None, "few bytes");
        assert_eq!(equal.revised(&with_tenant(100 * MIB, 1_000 * MIB), &halves()), None);
        let skewed = equal.revised(&with_tenant(100 * MIB, 8_000 * MIB), &halves());
        let skewed = skewed.expect("one node has a quarter more than expected");
        assert_eq!((skewed.of_slot(7), skewed.of_slot(8)), (978, 12));
        assert_eq!(skewed.as_average(SlotSet::ALL), 256);
        assert_eq!(skewed.revised(&with_tenant(100 * MIB, 9_000 * MIB), &halves()), None);
        let undivided = equal.revised(&with_tenant(100 * MIB, 8_000 * MIB), &[SlotSet::ALL]);
        assert_eq!(undivided, Some(skewed));
    }
}
