//! Determines from a key's versions whether it changed in an interval.

use std::ops::ControlFlow;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::storage::{Changed, ReadError};

use super::Storage;
use crate::layout::split_latest;
use crate::sorted_reads;
use crate::undo::visit_superseded;

impl Storage {
    /// Reads each key's newest version first. If that version is not newer than `before`, the key
    /// is unchanged and its older versions need not be read. This is the case for most keys.
    pub(super) fn changes(
        &self,
        keys: &[Bytes],
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Vec<Changed>, ReadError> {
        let mut changed = Vec::new();
        let borrowed: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
        let mut times = Vec::with_capacity(keys.len());
        sorted_reads::visit(self.engine.as_ref(), &borrowed, |stored| {
            times.push(stored.map(split_latest).transpose()?.map(|(tau, _)| tau));
            Ok(())
        })?;
        for (position, (key, written_at)) in keys.iter().zip(times).enumerate() {
            let Some(written_at) = written_at else { continue };
            if written_at > before && before < after {
                changed.extend(self.change_of(position, (key, written_at), (before, after))?);
            }
        }
        self.check_horizon(before)?;
        Ok(changed)
    }

    /// Reports whether `key` changed between the timestamps `before` and `after`, where `before <
    /// after`. A version that repeats the previous value does not count as a change. `written_at`
    /// is the timestamp of a stored version that is the last one at or before `after`, or a later one.
    fn change_of(
        &self,
        position: usize,
        (key, written_at): (&[u8], Timestamp),
        (before, after): (Timestamp, Timestamp),
    ) -> Result<Option<Changed>, ReadError> {
        let newest = self.read_key(key, after)?;
        let changed = |is_repeated| Changed { position, is_deleted: newest.is_none(), is_repeated };
        // The key's versions are visited from newest to oldest. `previous` is set to the first value
        // that differs from `newest`, which is the value that the key had before its last change.
        let mut previous: Option<Option<Vec<u8>>> = None;
        let visit = |_, value: Option<&[u8]>| {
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
        let oldest = self.read_key(key, before)?;
        Ok(match previous {
            Some(previous) => Some(changed(previous.as_deref() != oldest.as_deref())),
            None => (newest != oldest).then(|| changed(false)),
        })
    }
}
