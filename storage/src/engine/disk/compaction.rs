//! Decides which runs are merged, and runs the merges on a thread that sleeps while there is no work.
//!
//! | merge | when | cost |
//! | --- | --- | --- |
//! | of adjacent runs | none has more than a quarter of their bytes | a byte is rewritten once for each fourfold growth of its run |
//! | of the key span with the most garbage, in the runs that have it | the [garbage](super::garbage) exceeds a fifth of the live bytes | at most about five bytes for each byte freed |
//!
//! Merges of different runs take turns step by step, so a long one does not let new runs pile up.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use lsm_tree::{Table, TableId};
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::garbage::{Garbage, LIVE_BYTES_PER_GARBAGE_BYTE};
use super::merge::Merge;
use super::store::Store;
use super::tree::{Run, first_key, last_key};
use super::{garbage, guarded, translate, translate_io};
use crate::engine::EngineError;

/// The fewest runs in a merge, and the least factor by which the merge enlarges each of them.
const FAN_IN: usize = 4;
/// A smaller run counts as having this size, so that tiny runs are merged soon.
const RUN_BYTES_MIN: u64 = 64 << 10;
/// With this many runs outside merges, or twice as many in all, the smallest adjacent ones are merged
/// even if their sizes differ widely.
const CROWDED_RUNS: usize = 16;
/// With this many runs, bulk loads should wait.
pub(super) const CONGESTED_RUNS: usize = 36;
/// With this many runs, a flush first works on the merges.
const RUNS_MAX: usize = 48;

/// The garbage that is tolerated is a share of the live bytes, plus this size, plus the recently
/// flushed bytes. The last term keeps a small, busy tree from constant merges.
const GARBAGE_BYTES_MIN: u64 = 256 << 10;
const RECENT_BYTES_MAX: u64 = 96 << 20;
/// While less than this multiple of the reserve is free, half as much garbage is tolerated, and
/// recent flushes do not count.
const LOW_SPACE_RESERVES: u64 = 4;

/// A *tick* is a flush, or this time without a flush or a step.
const TICK: Duration = Duration::from_secs(1);
/// The recently flushed bytes shrink by one part in this many with each tick.
const DECAY: u64 = 8;
const TICKS_PER_MEASUREMENT: u64 = 6;

#[derive(Default)]
struct Merges {
    /// The merge whose turn is next is the first.
    running: VecDeque<Merge>,
    /// How many merges of all keys into the oldest run have ended.
    deepest_ended: u64,
}

#[derive(Default)]
struct Signals {
    flushed_bytes: Option<u64>,
    is_stopping: bool,
}

struct Shared {
    store: Arc<Store>,
    /// Locked during each step.
    merges: Mutex<Merges>,
    signals: Mutex<Signals>,
    signalled: Condvar,
}

/// The handle of the compaction thread. Dropping it stops the thread after its current step.
pub(super) struct Compactor {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Compactor {
    pub fn start(store: Arc<Store>) -> Result<Compactor, EngineError> {
        let (merges, signals, signalled) = Default::default();
        let shared = Arc::new(Shared { store, merges, signals, signalled });
        let own = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("compaction".into()).spawn(move || own.run());
        Ok(Compactor { shared, thread: Some(thread.map_err(translate_io)?) })
    }

    pub fn note_flush(&self, bytes: u64) {
        *self.shared.signals.lock().flushed_bytes.get_or_insert(0) += bytes;
        self.shared.signalled.notify_all();
    }

    /// Works on the merges until there is room for another run.
    pub fn limit_runs(&self) -> Result<(), EngineError> {
        let Shared { store, merges, .. } = &*self.shared;
        while store.tree().runs.len() >= RUNS_MAX && self.shared.step(merges.lock())? {}
        Ok(())
    }

    /// Merges all runs on the calling thread. If `proceed` returns `false` after a step, the
    /// compaction thread finishes the merge.
    pub fn merge_all(&self, proceed: &mut dyn FnMut() -> bool) -> Result<(), EngineError> {
        let mut merges = self.shared.merges.lock();
        merges.running.clear();
        // The second merge drops the tombstones that the first one leaves.
        let ended = merges.deepest_ended + 2;
        while merges.deepest_ended < ended {
            let latch = &self.shared.store.corruption;
            if let Some(reason) = latch.reason().or_else(|| latch.damage()) {
                return Err(EngineError::Corrupt(reason));
            }
            self.shared.begin_full_merge(&mut merges);
            self.shared.step(merges)?;
            if !proceed() {
                self.note_flush(0);
                break;
            }
            merges = self.shared.merges.lock();
        }
        Ok(())
    }

    /// Puts `new` in the place of the file `old`, if the tree still has it.
    pub fn replace_file(&self, old: TableId, new: &[Table]) -> Result<(), EngineError> {
        let (store, mut merges) = (&self.shared.store, self.shared.merges.lock());
        let replace = |runs: &mut Vec<Run>| {
            for run in runs {
                if run.files.iter().any(|file| file.id() == old) {
                    merges.running.retain(|merge| !merge.involves(run));
                    run.replace(old, new);
                }
            }
        };
        store.change(|| store.install(false, replace))?;
        self.note_flush(0);
        Ok(())
    }

    /// Drops the files that lie within `start..end`, except those of the running merges.
    pub fn drop_files(&self, start: &[u8], end: &[u8]) -> Result<(), EngineError> {
        let (store, merges) = (&self.shared.store, self.shared.merges.lock());
        let is_within = |file: &_| start <= first_key(file) && last_key(file) < end;
        if !store.tree().files().any(is_within) {
            return Ok(());
        }
        let drop_files = |runs: &mut Vec<Run>| {
            let idle = runs.iter_mut().filter(|run| !merges.involve(run));
            idle.for_each(|run| run.retain(|file| !is_within(file)));
        };
        store.change(|| store.install(false, drop_files))
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        self.shared.signals.lock().is_stopping = true;
        self.shared.signalled.notify_all();
        // The thread catches its own panics.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Merges {
    fn involve(&self, run: &Run) -> bool {
        self.running.iter().any(|merge| merge.involves(run))
    }

    fn has_deepest(&self) -> bool {
        self.running.iter().any(|merge| merge.is_deepest)
    }
}

impl Shared {
    fn run(&self) {
        let (mut ticks, mut recent_bytes) = (0, 0);
        // The tree is settled if its garbage was measured after the last change and without regard
        // to recent flushes, and was tolerable.
        let (mut has_stepped, mut is_settled, mut is_full) = (false, false, false);
        // Whether further spans may need a merge. The garbage is then measured as soon as no merge runs.
        let mut has_more_spans = false;
        loop {
            let mut signals = self.signals.lock();
            let is_quiet = |it: &mut Signals| it.flushed_bytes.is_none() && !it.is_stopping;
            if is_settled {
                self.signalled.wait_while(&mut signals, is_quiet);
            } else if !has_stepped && !has_more_spans {
                self.signalled.wait_while_for(&mut signals, is_quiet, TICK);
            }
            if signals.is_stopping {
                return;
            }
            let flushed_bytes = signals.flushed_bytes.take();
            drop(signals);
            if !self.store.is_active() {
                continue;
            }
            is_settled = false;
            if flushed_bytes.is_some() || !has_stepped {
                ticks += 1;
                recent_bytes = recent_bytes * (DECAY - 1) / DECAY + flushed_bytes.unwrap_or(0);
                recent_bytes = recent_bytes.min(RECENT_BYTES_MAX);
                if ticks % TICKS_PER_MEASUREMENT == 0 || has_more_spans && !has_stepped {
                    has_more_spans = self.limit_garbage(recent_bytes, ticks);
                    is_settled = recent_bytes < GARBAGE_BYTES_MIN / DECAY && !has_more_spans;
                }
            }
            let was_full = is_full;
            (has_stepped, is_full) = match self.step(self.merges.lock()) {
                Ok(has_stepped) => (has_stepped, false),
                Err(EngineError::Full { .. }) => (false, true),
                Err(error) => return tracing::error!(%error, "compaction has failed"),
            };
            if is_full && !was_full {
                tracing::warn!("compaction is waiting for disk space");
            }
            is_settled &= !has_stepped && !is_full;
            has_more_spans &= !is_full;
        }
    }

    /// Begins a merge if there is too much garbage. Returns whether one span's merge may not be enough.
    fn limit_garbage(&self, recent_bytes: u64, round: u64) -> bool {
        let (store, mut merges) = (&self.store, self.merges.lock());
        if store.corruption.reason().is_some() || store.corruption.damage().is_some() {
            return false;
        } else if merges.has_deepest() {
            return merges.running.iter().any(|merge| merge.is_partial);
        }
        let tree = store.tree();
        let estimate =
            || garbage::estimate(&tree.runs, store.span_bytes(), round).map_err(translate);
        let Garbage { bytes: garbage, fullest, kept_runs } = match guarded(estimate) {
            Ok(garbage) => garbage,
            Err(error) => {
                tracing::warn!(%error, "could not measure the garbage in storage");
                store.corruption.observe(&error);
                return false;
            }
        };
        metrics::gauge!("quorate_storage_garbage_bytes").set(garbage as f64);
        let share = (tree.file_bytes() - garbage) / LIVE_BYTES_PER_GARBAGE_BYTE;
        let needed_bytes = store.options.reserve_bytes + store.merge_room.load(Ordering::Relaxed);
        let ample_bytes = needed_bytes.saturating_mul(LOW_SPACE_RESERVES);
        let tolerated = match store.check_room(ample_bytes) {
            Ok(_) => share + recent_bytes,
            Err(_) => share / 2,
        };
        if garbage <= tolerated + GARBAGE_BYTES_MIN {
            return false;
        }
        // Spans are merged often, so giving up the running merges each time would let few of them end.
        if merges.running.is_empty() || garbage > 2 * tolerated {
            merges.running = [Merge::of_span(store, &tree.runs[kept_runs..], fullest)].into();
        }
        true
    }

    /// Replaces the running merges with one of all runs, unless one already includes the oldest.
    fn begin_full_merge(&self, merges: &mut Merges) {
        if !merges.has_deepest() {
            merges.running = [Merge::new(&self.store, &self.store.tree().runs, true)].into();
        }
    }

    /// Begins a merge of adjacent runs if one is due, and runs one step of the merge whose turn it
    /// is. Returns `false` if there is none.
    fn step(&self, mut merges: MutexGuard<'_, Merges>) -> Result<bool, EngineError> {
        let store = &self.store;
        let has_stepped = store.change(|| {
            let tree = store.tree();
            let suspects = store.corruption.suspects();
            let is_intact =
                |run: &Run| run.files.iter().all(|file| !suspects.contains_key(&file.id()));
            let idle_bytes =
                |run: &Run| (!merges.involve(run) && is_intact(run)).then_some(run.bytes);
            if let Some(range) = choose(&tree.runs.iter().map(idle_bytes).collect::<Vec<_>>()) {
                let is_deepest = range.end == tree.runs.len();
                merges.running.push_back(Merge::new(store, &tree.runs[range], is_deepest));
            }
            drop(tree);
            if merges.running.is_empty() {
                return Ok(false);
            }
            let room = store.room_for_step()?;
            let Some(mut merge) = merges.running.pop_front() else { return Ok(false) };
            match merge.step(store, room)? {
                true => merges.running.push_back(merge),
                false => merges.deepest_ended += u64::from(merge.is_deepest && !merge.is_partial),
            }
            Ok(true)
        });
        MutexGuard::unlock_fair(merges);
        match has_stepped {
            // The merge is given up, and later ones leave the damaged run out.
            Err(EngineError::BadBlock { .. }) => Ok(true),
            other => other,
        }
    }
}

/// The adjacent runs that should be merged, given the size of each run that is in no merge.
pub(super) fn choose(sizes: &[Option<u64>]) -> Option<Range<usize>> {
    let (mut even, mut smallest) = (None::<Range<usize>>, None::<(u64, Range<usize>)>);
    for start in 0..sizes.len() {
        let (mut total, mut largest) = (0, 0);
        for (bytes, end) in sizes[start..].iter().map_while(|bytes| *bytes).zip(start + 1..) {
            total += bytes.max(RUN_BYTES_MIN);
            largest = largest.max(bytes.max(RUN_BYTES_MIN));
            let is_longer = even.as_ref().is_none_or(|even| end - start > even.len());
            if largest * FAN_IN as u64 <= total && is_longer {
                even = Some(start..end);
            }
            if end - start == FAN_IN && smallest.as_ref().is_none_or(|least| total < least.0) {
                smallest = Some((total, start..end));
            }
        }
    }
    let is_crowded =
        sizes.iter().flatten().count() >= CROWDED_RUNS || sizes.len() >= 2 * CROWDED_RUNS;
    even.or(smallest.filter(|_| is_crowded).map(|(_, range)| range))
}
