//! Estimates how many slots this node's disk can hold, and reports that in heartbeats. Each node makes
//! its own estimate, so all nodes see the same figures, and a new leader knows of earlier shortages.
//!
//! The *usable* space is the size of storage plus the free space above the low-space level. The size of
//! a slot is the median of what the nodes store per slot, where a slot counts by its
//! [weight](super::Weights). Neither changes when a node begins to copy
//! slots. A lower capacity is reported only once it has lasted for some minutes, so temporary files and
//! space that is reclaimed late move no slots.
//!
//! The estimate can be too high, because the weights are rough. A node that runs low on space therefore
//! lowers it to the slots that it holds and half of those that it was copying. So it never repeats a gain
//! that did not fit, unless its disk grows or the rows shrink.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Weights;
use super::weights::Census;
use crate::NodeRecord;
use crate::member::Context;
use crate::member::platform::blocking;

/// The highest capacity. It is so far above 256 slots that it limits nothing.
pub(super) const AMPLE: u16 = 1_024;
const INTERVAL: Duration = Duration::from_millis(200);
/// The interval while the size of storage stays the same. A heartbeat reports the result no more often.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// What a node reports about its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Space {
    pub stored_bytes: u64,
    /// The number of slots at which the disk would be low on space. `None` until the node knows the
    /// size of a slot.
    pub capacity: Option<u16>,
}

#[derive(Clone, Copy, Default)]
struct Sample {
    stored_bytes: u64,
    spare_bytes: i64,
    held: usize,
    gaining: usize,
    /// The cluster's bytes per slot; `None` until a node with slots has reported its size.
    slot_bytes: Option<u64>,
}

/// What a shortage of space has shown.
#[derive(Clone, Copy)]
struct Shortage {
    at: Instant,
    /// How many slots fit into `usable` bytes.
    fitting: u64,
    usable: u64,
    /// The cluster's bytes per slot at that time.
    slot_bytes: u64,
    /// When the cluster's figure was last at least half of `slot_bytes`.
    confirmed_at: Instant,
}

impl Shortage {
    /// The most slots for a disk with `usable` bytes. Only a larger disk raises it.
    fn limit(self, usable: u64) -> u64 {
        usable.max(self.usable) / (self.usable / self.fitting).max(1)
    }
}

#[derive(Default)]
struct Estimator {
    was_gaining: usize,
    /// The most usable space since the last gain began, and when that gain was last seen running.
    last_gain: Option<(u64, Instant)>,
    shortage: Option<Shortage>,
    /// The highest capacity in the previous and in the current period, and when the latter began.
    peaks: Option<([u16; 2], Instant)>,
}

impl Estimator {
    /// Returns the capacity. A shortage lowers it at most once per `backoff`, because the slots that
    /// the node then gives up take some time to free their space.
    fn observe(&mut self, sample: Sample, now: Instant, backoff: Duration) -> Option<u16> {
        // The placer may already have cancelled the gain that caused a shortage.
        let gaining = std::mem::replace(&mut self.was_gaining, sample.gaining).max(sample.gaining);
        let slot_bytes = sample.slot_bytes?.max(1);
        let usable = sample.stored_bytes.saturating_add_signed(sample.spare_bytes);
        // Files that are being compacted or deleted count neither as stored nor as free. So `usable`
        // is lowest during a shortage, and its recovery must not look like a larger disk.
        self.last_gain.take_if(|(_, at)| now - *at >= backoff);
        let most_usable = self.last_gain.map_or(0, |(most, _)| most).max(usable);
        if gaining > 0 {
            self.last_gain = Some((most_usable, now));
        }
        if let Some(known) = &mut self.shortage
            && slot_bytes >= known.slot_bytes / 2
        {
            known.confirmed_at = now;
        }
        self.shortage.take_if(|known| now - known.confirmed_at >= backoff);
        let is_new = self.shortage.is_none_or(|known| now - known.at >= backoff);
        if sample.spare_bytes < 0 && is_new && sample.held + gaining > 0 {
            let known = self.shortage.map_or(u64::MAX, |known| known.limit(most_usable));
            let fitting = known.min((sample.held + gaining / 2) as u64).max(1);
            let usable = most_usable;
            self.shortage =
                Some(Shortage { at: now, fitting, usable, slot_bytes, confirmed_at: now });
        }
        let limit = self.shortage.map_or(u64::MAX, |known| known.limit(usable));
        let capacity = (usable / slot_bytes).min(limit).min(AMPLE.into()) as u16;
        let (peaks, since) = match self.peaks.filter(|_| sample.spare_bytes >= 0) {
            None => ([capacity; 2], now),
            Some(([_, current], since)) if now - since >= backoff / 2 => ([current, capacity], now),
            Some(([previous, current], since)) => ([previous, current.max(capacity)], since),
        };
        self.peaks = Some((peaks, since));
        peaks.into_iter().max()
    }
}

/// Updates `sizes`, each node's bytes per slot, and returns their lower median. A node that is copying
/// slots keeps its last figure.
fn slot_bytes(context: &Context, weights: &Weights, sizes: &mut BTreeMap<u32, u64>) -> Option<u64> {
    let measured = |one: &NodeRecord| {
        let held = Some(one.held_slots()).filter(|held| held.includes(one.wanted_slots()))?;
        let space = context.heartbeats.last_response(one.node)?.space?;
        space.stored_bytes.checked_div(weights.as_average(held) as u64)
    };
    let size =
        |one: &NodeRecord| Some((one.node, measured(one).or(sizes.get(&one.node).copied())?));
    *sizes = context.membership.nodes().iter().filter_map(size).collect();
    let mut sorted: Vec<u64> = sizes.values().copied().collect();
    sorted.sort_unstable();
    sorted.get(sorted.len().checked_sub(1)? / 2).copied()
}

/// Runs until the process ends, unless the size of the disk is unknown.
pub(super) async fn report(context: Arc<Context>, backoff: Duration) {
    let (mut estimator, mut sizes) = (Estimator::default(), BTreeMap::new());
    let mut census = Census::default();
    if context.platform.spare_bytes().is_none() {
        return;
    }
    let (mut is_idle, mut last_bytes) = (false, None);
    loop {
        runtime::ticks::next(if is_idle { IDLE_INTERVAL } else { INTERVAL }).await;
        let (storage, platform) = (context.storage.clone(), context.platform.clone());
        let measure = move || Some((storage.approximate_bytes(), platform.spare_bytes()?));
        let Ok(Some((stored_bytes, spare_bytes))) = blocking(&*context.platform, measure).await
        else {
            continue;
        };
        let (slots, weights) = (context.storage.slots(), context.membership.settings().weights);
        let slot_bytes = slot_bytes(&context, &weights, &mut sizes);
        let (held, gaining) =
            (weights.as_average(slots.held()), weights.as_average(slots.gaining()));
        let sample = Sample { stored_bytes, spare_bytes, held, gaining, slot_bytes };
        let capacity = estimator.observe(sample, Instant::now(), backoff);
        context.heartbeats.set_space(Space { stored_bytes, capacity });
        census.step(&context, stored_bytes).await;
        let has_changed = last_bytes.replace(stored_bytes) != Some(stored_bytes);
        is_idle = !has_changed && slots.gaining().is_empty() && !census.is_running();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Duration = Duration::from_mins(5);

    fn sample(stored_bytes: u64, spare_bytes: i64, held: usize, gaining: usize) -> Sample {
        Sample { stored_bytes, spare_bytes, held, gaining, slot_bytes: Some(100) }
    }

    #[test]
    fn capacity_does_not_change_while_slots_are_copied_or_deleted() {
        let mut estimator = Estimator::default();
        let mut capacity = |sample| estimator.observe(sample, Instant::now(), BACKOFF);
        assert_eq!(capacity(Sample { slot_bytes: None, ..sample(0, 10_000, 0, 0) }), None);
        assert_eq!(capacity(sample(0, 10_000, 0, 70)), Some(100));
        assert_eq!(capacity(sample(5_000, 5_000, 0, 70)), Some(100));
        assert_eq!(capacity(sample(7_000, 3_000, 10, 0)), Some(100));
        assert_eq!(capacity(sample(0, -1, 0, 0)), Some(0));
        assert_eq!(capacity(sample(0, i64::MAX, 0, 0)), Some(AMPLE));
    }

    #[test]
    fn capacity_falls_only_if_the_space_stays_used() {
        let (mut estimator, begun) = (Estimator::default(), Instant::now());
        let mut capacity = |spare, seconds| {
            let now = begun + Duration::from_secs(seconds);
            estimator.observe(sample(7_000, spare, 70, 0), now, BACKOFF)
        };
        for (spare, seconds) in [(3_000, 0), (500, 100), (500, 200), (3_000, 240), (500, 400)] {
            assert_eq!(capacity(spare, seconds), Some(100), "after {seconds} s");
        }
        assert_eq!(capacity(500, 550), Some(75));
    }

    #[test]
    fn gain_that_did_not_fit_is_not_repeated_until_the_disk_grows_or_the_rows_shrink() {
        let (mut estimator, begun) = (Estimator::default(), Instant::now());
        let mut capacity =
            |sample, backoffs: u32| estimator.observe(sample, begun + BACKOFF * backoffs, BACKOFF);
        assert_eq!(capacity(sample(9_000, 1_000, 20, 40), 0), Some(100));
        assert_eq!(capacity(sample(10_100, -100, 20, 0), 0), Some(40));
        assert_eq!(capacity(sample(10_100, -100, 20, 0), 0), Some(40), "the space is not back yet");
        assert_eq!(capacity(sample(4_000, 6_000, 20, 0), 9), Some(40));
        assert_eq!(capacity(sample(4_000, 16_000, 20, 0), 9), Some(80));
        assert_eq!(capacity(sample(20_100, -100, 50, 0), 9), Some(50), "its own slots fill it");
        let shrunk = Sample { slot_bytes: Some(40), ..sample(4_000, 16_000, 50, 0) };
        assert_eq!(capacity(shrunk, 9), Some(50), "the sizes may only fluctuate");
        assert_eq!(capacity(shrunk, 10), Some(500));
    }

    #[test]
    fn temporary_files_during_a_shortage_do_not_make_the_disk_look_larger_afterwards() {
        let (mut estimator, begun) = (Estimator::default(), Instant::now());
        let mut capacity =
            |sample, backoffs: u32| estimator.observe(sample, begun + BACKOFF * backoffs, BACKOFF);
        assert_eq!(capacity(sample(2_000, 8_000, 20, 40), 0), Some(100));
        assert_eq!(capacity(sample(5_100, -100, 20, 40), 0), Some(40));
        assert_eq!(capacity(sample(2_000, 8_000, 20, 0), 9), Some(40));
        assert_eq!(capacity(sample(2_000, 1_000, 20, 0), 10), Some(40));
        assert_eq!(capacity(sample(2_000, 1_000, 20, 0), 11), Some(30), "a smaller disk");
    }
}
