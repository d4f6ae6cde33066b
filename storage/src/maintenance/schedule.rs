//! Decides when the maintenance thread runs a checkpoint.
//!
//! A checkpoint stores a page once, however often it has changed, so rare checkpoints write less. One
//! is due when:
//!
//! | condition | purpose |
//! | --- | --- |
//! | the engine asks for one | bounds the memory of dirty pages, and the replay after a crash |
//! | the applied journal entries reach [`StorageOptions::journal_bytes`] | bounds the WAL, also that which other nodes keep for this one |
//! | writes have nearly stopped | an idle node has nothing to replay, and trims its WAL |
//! | five minutes have passed, or 30 seconds with enough collected garbage | the space of removed rows returns |
//! | the disk has little room | the checkpoint must fit, and only it frees the WAL |
//!
//! Time is counted in *ticks* of [`StorageOptions::persist_every`], which is normally a second.
//!
//! [`StorageOptions::journal_bytes`]: crate::StorageOptions::journal_bytes
//! [`StorageOptions::persist_every`]: crate::StorageOptions::persist_every

use protocol::slots::SlotSet;

/// A tick is quiet if its journal entries and the growth of the dirty pages are smaller than this.
const QUIET_BYTES: u64 = 64 << 10;
/// A checkpoint needs one quiet tick, and one more for each this many dirty bytes, so that a short
/// pause in a load does not cause a large one.
const DIRTY_BYTES_PER_QUIET_TICK: u64 = 16 << 20;
const TICKS_MAX: u64 = 300;
const TICKS_WITH_GARBAGE_MAX: u64 = 30;
/// Collected garbage is worth a checkpoint of this size, plus a page for each item. So a few old versions
/// do not cause one in a long load.
const GARBAGE_CHECKPOINT_BYTES: u64 = 16 << 20;
const BYTES_PER_COLLECTED_ITEM: u64 = 16 << 10;
/// The disk has little room if less than `LOW_SPACE_BYTES` plus this multiple of the dirty bytes is free.
const FREE_BYTES_PER_DIRTY_BYTE: u64 = 4;
const LOW_SPACE_BYTES: u64 = 1 << 30;

/// A node that receives only some rows lets the journals grow to this multiple of their limit.
const FILTERED_JOURNAL_FACTOR: u64 = 2;

/// The size of the applied entries at which a checkpoint is due. The entries have only the rows of the
/// slots `received`, but the nodes with the logs keep all rows until this node has stored its own.
pub(super) fn journal_bytes_max(limit_bytes: u64, received: SlotSet) -> u64 {
    let per_slot = limit_bytes / SlotSet::ALL.len() as u64;
    let slots = received.len().max(1) as u64;
    per_slot.saturating_mul(FILTERED_JOURNAL_FACTOR * slots).clamp(1, limit_bytes.max(1))
}

/// The state of storage in one round of the maintenance thread.
#[derive(Clone, Copy, Default)]
pub(super) struct Round {
    /// Whether a whole tick has passed since the last round.
    pub has_waited: bool,
    /// Whether the engine or a caller has asked for a checkpoint.
    pub is_requested: bool,
    /// The number of items that garbage collection has removed in this round.
    pub collected: u64,
    /// The size of all journal entries that were applied since storage was opened.
    pub journal_bytes: u64,
    pub dirty_bytes: u64,
    pub free_bytes: Option<u64>,
}

/// What has happened since the last checkpoint.
#[derive(Default)]
pub(super) struct Schedule {
    /// [`Round::journal_bytes`] at the last checkpoint.
    stored_journal_bytes: u64,
    /// [`Round::journal_bytes`] and [`Round::dirty_bytes`] at the last tick.
    last_tick: (u64, u64),
    ticks: u64,
    quiet_ticks: u64,
    collected: u64,
}

impl Schedule {
    /// The schedule after a checkpoint in `round`.
    pub fn after_checkpoint(round: Round) -> Schedule {
        let bytes = round.journal_bytes;
        Schedule { stored_journal_bytes: bytes, last_tick: (bytes, 0), ..Schedule::default() }
    }

    /// Notes `round`, and returns whether it should run a checkpoint.
    pub fn is_due(&mut self, round: Round, journal_bytes_max: u64) -> bool {
        let Round { journal_bytes, dirty_bytes, .. } = round;
        self.collected += round.collected;
        if round.has_waited {
            let before = std::mem::replace(&mut self.last_tick, (journal_bytes, dirty_bytes));
            let written_bytes = journal_bytes - before.0 + dirty_bytes.saturating_sub(before.1);
            self.quiet_ticks = if written_bytes < QUIET_BYTES { self.quiet_ticks + 1 } else { 0 };
            self.ticks += 1;
        }
        let ample_bytes = LOW_SPACE_BYTES + FREE_BYTES_PER_DIRTY_BYTE * dirty_bytes;
        let has_garbage = self.collected > 0
            && dirty_bytes <= GARBAGE_CHECKPOINT_BYTES + self.collected * BYTES_PER_COLLECTED_ITEM;
        round.is_requested
            || journal_bytes - self.stored_journal_bytes >= journal_bytes_max
            || self.quiet_ticks > dirty_bytes / DIRTY_BYTES_PER_QUIET_TICK
            || self.ticks >= if has_garbage { TICKS_WITH_GARBAGE_MAX } else { TICKS_MAX }
            || round.free_bytes.is_some_and(|free_bytes| free_bytes < ample_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The ticks at which a checkpoint runs. `written` gives the journal bytes of a tick, and the growth
    /// of the dirty pages in it.
    fn checkpoints(ticks: u64, first: Round, written: impl Fn(u64) -> (u64, u64)) -> Vec<u64> {
        let (mut schedule, mut round) = (Schedule::default(), Round { has_waited: true, ..first });
        let is_due = |tick: &u64| {
            round.journal_bytes += written(*tick).0;
            round.dirty_bytes += written(*tick).1;
            let is_due = schedule.is_due(round, 128 * MIB);
            if is_due {
                (schedule, round.dirty_bytes) = (Schedule::after_checkpoint(round), 0);
            }
            is_due
        };
        (1..=ticks).filter(is_due).collect()
    }

    #[test]
    fn checkpoints_follow_the_volume_of_a_load_and_not_its_duration() {
        for mib_per_tick in [1, 8, 64] {
            let written = |_| (mib_per_tick * MIB, MIB);
            assert_eq!(checkpoints(512 / mib_per_tick, Round::default(), written).len(), 4);
        }
    }

    #[test]
    fn slow_load_has_a_checkpoint_every_five_minutes_or_sooner_to_free_space() {
        let slow = |_| (1 << 10, MIB);
        let collecting = |collected| Round { collected, ..Round::default() };
        assert_eq!(checkpoints(700, Round::default(), slow), [300, 600]);
        assert_eq!(checkpoints(70, collecting(100), slow), [30, 60]);
        assert_eq!(checkpoints(70, collecting(1), |_| (1 << 10, MIB / 4)), [30, 60]);
        assert_eq!(checkpoints(700, collecting(1), slow), [300, 600]);
    }

    #[test]
    fn checkpoint_follows_the_end_of_a_load_but_not_a_short_pause() {
        let load = |tick| if tick <= 10 && tick != 8 { (MIB, 4 * MIB) } else { (100, 100) };
        assert_eq!(checkpoints(13, Round::default(), load), [13]);
        assert_eq!(checkpoints(2, Round::default(), |_| (100, 100)), [1, 2]);
    }

    #[test]
    fn checkpoint_runs_while_it_still_fits_on_the_disk() {
        let with_free = |mib| Round { free_bytes: Some(mib * MIB), ..Round::default() };
        assert_eq!(checkpoints(3, with_free(500), |_| (MIB, MIB)), [1, 2, 3]);
        assert_eq!(checkpoints(30, with_free(2_048), |_| (MIB, 10 * MIB)), [26]);
    }

    #[test]
    fn node_that_receives_few_rows_stores_them_before_the_whole_journal_is_large() {
        let limits = [SlotSet::ALL, (0..32).collect(), SlotSet::NONE];
        let limits = limits.map(|received| journal_bytes_max(128 * MIB, received));
        assert_eq!(limits, [128 * MIB, 32 * MIB, MIB]);
    }

    #[test]
    fn round_that_did_not_wait_is_not_quiet() {
        let mut schedule = Schedule::default();
        assert!(!schedule.is_due(Round::default(), MIB));
        assert!(schedule.is_due(Round { is_requested: true, ..Round::default() }, MIB));
    }
}
