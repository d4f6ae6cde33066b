//! Determines from a key's versions whether it changed in an interval.

use std::ops::ControlFlow;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::storage::{Changed, ReadError};

use super::Storage;
use crate::buffer::BufferedView;
use crate::engine::{EngineError, KeyRange};
use crate::layout::split_latest;
use crate::range_deletions::DeletionSet;
use crate::sorted_reads;
use crate::undo::visit_superseded;

/// Reads each key's newest version first. If neither it nor a range tombstone is newer than `before`,
/// the key is unchanged and its older versions need not be read. This is the case for most keys.
pub(super) fn changes(
    storage: &Storage,
    keys: &[Bytes],
    before: Timestamp,
    after: Timestamp,
) -> Result<Vec<Changed>, ReadError> {
    let (engine, deletions) = (storage.engine.as_ref(), storage.deletions.current());
    let (mut view, mut changed) = (None, Vec::new());
    let open = || storage.buffer.view(engine, after);
    let is_newer = |stored: &[u8]| split_latest(stored).map(|(tau, _)| tau > before);
    let mut is_written = vec![false; keys.len()];
    for (key, is_written) in keys.iter().zip(&mut is_written) {
        *is_written =
            deletions.as_ref().is_some_and(|set| set.deleting(key, before, after).is_some());
        if storage.buffer.may_have(key)
            && let Some(stored) = view.get_or_insert_with(open).buffered(key, after)?
        {
            *is_written |= is_newer(&stored)?;
        }
    }
    let borrowed: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
    let mut position = 0;
    sorted_reads::visit(engine, &borrowed, |stored| {
        is_written[position] |= stored.map_or(Ok(false), is_newer)?;
        position += 1;
        Ok(())
    })?;
    for position in (0..keys.len()).filter(|position| is_written[*position] && before < after) {
        let versions = Versions {
            view: view.get_or_insert_with(open),
            deletions: deletions.as_deref(),
            key: &keys[position],
        };
        changed.extend(change_of(storage, position, &versions, (before, after))?);
    }
    storage.check_vacated(before, || keys.iter().map(|key| KeyRange::of_row(key)))?;
    storage.check_horizon(keys, before)?;
    Ok(changed)
}

/// The versions of one key.
#[derive(Clone, Copy)]
struct Versions<'a> {
    view: &'a BufferedView,
    deletions: Option<&'a DeletionSet>,
    key: &'a [u8],
}

impl Versions<'_> {
    /// Passes the values that were written after `before` and up to `after` to `visit`, newest first.
    /// Returns whether `visit` has ended the search.
    fn visit(
        &self,
        (before, after): (Timestamp, Timestamp),
        mut visit: impl FnMut(Option<&[u8]>) -> ControlFlow<()>,
    ) -> Result<bool, EngineError> {
        let (Versions { view, deletions, key }, mut at) = (*self, after);
        while at > before
            && let Some(stored) = view.latest(key, at)?
        {
            let (written_at, value) = split_latest(&stored)?;
            if written_at > at {
                let visit = |_, value: Option<&[u8]>| visit(value);
                return Ok(
                    visit_superseded(view, key, written_at, before.next()..=at, visit)?.is_some()
                );
            }
            let deletion = deletions.and_then(|set| set.deleting(key, written_at, at));
            if deletion.is_some_and(|one| one.tau > before) && visit(None).is_break()
                || written_at > before && visit(value).is_break()
            {
                return Ok(true);
            }
            at = written_at.previous();
        }
        Ok(false)
    }
}

/// Reports whether a key changed between the timestamps `before` and `after`, where `before <
/// after`. A version that repeats the previous value does not count as a change.
fn change_of(
    storage: &Storage,
    position: usize,
    versions: &Versions<'_>,
    (before, after): (Timestamp, Timestamp),
) -> Result<Option<Changed>, ReadError> {
    let newest = storage.read_key(versions.key, after)?;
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
    if versions.visit((before, after), visit)? {
        return Ok(Some(changed(true)));
    }
    let oldest = storage.read_key(versions.key, before)?;
    Ok(match previous {
        Some(previous) => Some(changed(previous.as_deref() != oldest.as_deref())),
        None => (newest != oldest).then(|| changed(false)),
    })
}
