//! Maps log entries to WAL segments. This shows how far each journal must be trimmed before a
//! segment can be removed.

use std::ops::Range;

use super::Log;

impl Log {
    /// The segment that holds an entry; `None` if it is not written yet, or purged.
    pub(crate) fn segment_of(&self, group: u32, index: u64) -> Option<u64> {
        let mut state = self.shared.state.lock();
        let segment = state.groups.get_mut(&group)?.slot_mut(index)?.segment;
        (segment != 0).then_some(segment)
    }

    /// Whether these entries are all in the cache, and have at most `bytes`.
    pub(crate) fn has_cached(&self, group: u32, mut indexes: Range<u64>, bytes: u64) -> bool {
        let mut state = self.shared.state.lock();
        let Some(group) = state.groups.get_mut(&group) else { return false };
        let left = indexes.try_fold(bytes, |left, index| {
            let slot = group.slot_mut(index).filter(|slot| slot.cached.is_some())?;
            left.checked_sub(u64::from(slot.payload_bytes))
        });
        left.is_some()
    }

    /// The segments that could become the oldest one, newest first, each with the bytes of WAL that
    /// would then be retained.
    pub(crate) fn segment_sizes(&self) -> Vec<(u64, u64)> {
        let newest_first: Vec<_> = {
            let state = self.shared.state.lock();
            state.segments.iter().rev().map(|(number, live)| (*number, live.file.clone())).collect()
        };
        let Some((_oldest, newer)) = newest_first.split_last() else { return Vec::new() };
        let mut total = 0;
        // Do not count the newest segment, because it is preallocated and may be nearly empty.
        let sizes = newer.iter().skip(1).map(|(number, file)| {
            total += file.size().unwrap_or(self.shared.config.segment_bytes);
            (total, *number)
        });
        sizes.collect()
    }

    /// The index of the Raft group's first entry that is not stored in a segment older than
    /// `segment`. That entry may not have been written yet.
    pub(crate) fn first_index_from(&self, group: u32, segment: u64) -> Option<u64> {
        let state = self.shared.state.lock();
        let group = state.groups.get(&group)?;
        let older = group.slots.partition_point(|slot| (1..segment).contains(&slot.segment));
        Some(group.first + older as u64)
    }
}
