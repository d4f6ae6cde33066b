//! Determines from a key's versions whether it changed in an interval.

use std::ops::ControlFlow;

use protocol::Timestamp;
use protocol::storage::{Changed, ReadError, ReadStorage};

use super::Storage;
use crate::undo::visit_superseded;

impl Storage {
    /// Reports whether `key` changed between the timestamps `before` and `after`, where `before <
    /// after`. A version that repeats the previous value does not count as a change. `written_at`
    /// is the timestamp of a stored version that is the last one at or before `after`, or a later one.
    pub(super) fn change_of(
        &self,
        position: usize,
        (key, written_at): (&[u8], Timestamp),
        (before, after): (Timestamp, Timestamp),
    ) -> Result<Option<Changed>, ReadError> {
        let newest = self.get(key, after)?;
        let changed = |is_repeated| Changed { position, is_deleted: newest.is_none(), is_repeated };
        // The key's versions are visited from newest to oldest. `previous` is set to the first value
        // that differs from `newest`, which is the value that the key had before its last change.
        let mut previous: Option<Option<Vec<u8>>> = None;
        let visit = |value: Option<&[u8]>| {
            match &previous {
                Some(previous) if previous.as_deref() != value => return ControlFlow::Break(()),
                None if newest.as_deref() != value => previous = Some(value.map(<[u8]>::to_vec)),
                Some(_) | None => {}
            }
            ControlFlow::Continue(())
        };
        let view = self.engine.view();
        if visit_superseded(view.as_ref(), key, written_at, before.next()..=after, visit)?.is_some()
        {
            return Ok(Some(changed(true)));
        }
        let oldest = self.get(key, before)?;
        Ok(match previous {
            Some(previous) => Some(changed(previous.as_deref() != oldest.as_deref())),
            None => (newest != oldest).then(|| changed(false)),
        })
    }
}
