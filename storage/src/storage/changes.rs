//! Determines from a key's versions whether it changed in an interval.

use std::ops::Bound::Included;

use protocol::Timestamp;
use protocol::storage::{Changed, Direction, ReadError, ReadStorage};

use super::Storage;
use crate::engine::Space;
use crate::layout::{history_key, split_history};

impl Storage {
    /// Reports whether `key` changed between the timestamps `before` and `after`, where `before <
    /// after`. A version that repeats the previous value does not count as a change.
    pub(super) fn change_of(
        &self,
        position: usize,
        key: &[u8],
        (before, after): (Timestamp, Timestamp),
    ) -> Result<Option<Changed>, ReadError> {
        let newest = self.get(key, after)?;
        let changed = |is_repeated| Changed { position, is_deleted: newest.is_none(), is_repeated };
        let (start, end) = (history_key(key, after), history_key(key, before.next()));
        let view = self.engine.view();
        let mut versions =
            view.range(Space::History, Included(&start), Included(&end), Direction::Ascending);
        // The loop reads the key's versions from newest to oldest. It sets `previous` to the first
        // value that differs from `newest`, which is the value that the key had before its last
        // change.
        let mut previous: Option<Option<Vec<u8>>> = None;
        while let Some((_, stored)) = versions.next()? {
            let value = split_history(stored)?;
            match &previous {
                Some(previous) if previous.as_deref() != value => return Ok(Some(changed(true))),
                None if newest.as_deref() != value => previous = Some(value.map(<[u8]>::to_vec)),
                Some(_) | None => {}
            }
        }
        let oldest = self.get(key, before)?;
        Ok(match previous {
            Some(previous) => Some(changed(previous.as_deref() != oldest.as_deref())),
            None => (newest != oldest).then(|| changed(false)),
        })
    }
}
