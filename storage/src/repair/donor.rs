//! Reads a part of a key range for a replica that has lost it.

use std::ops::ControlFlow;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::paging::PAGE_BYTES;

use super::{FetchedPair, RangePart, RangeRequest};
use crate::engine::{EngineError, KeyRange, KvView, Space};
use crate::layout::{decode_timestamp, latest_header, split_latest, timed_key_tau};
use crate::moves::donor::Donor;
use crate::undo::{LOST_RECORD, key_of_undo, visit_superseded};

/// Whether `view` has versions in `History`. Each replica began to use `Undo` at another commit, so
/// their records of `Undo` differ until those versions have expired.
pub fn has_old_history(view: &dyn KvView) -> Result<bool, EngineError> {
    Ok(KeyRange::all(Space::History).pairs(view).next()?.is_some())
}

pub fn read(donor: &Donor<'_>, request: &RangeRequest) -> Result<RangePart, EngineError> {
    let (since, table_horizons) = (donor.since, donor.table_horizons.clone());
    let mut part = RangePart { pairs: Vec::new(), next: None, since, table_horizons };
    match fill(donor, request, &mut part) {
        Err(EngineError::BadBlock { .. }) if part.next.as_ref() > Some(&request.range.start) => {
            Ok(part)
        }
        filled => filled.map(|()| part),
    }
}

/// After an error, `part` is complete up to its `next`.
fn fill(
    donor: &Donor<'_>,
    request: &RangeRequest,
    part: &mut RangePart,
) -> Result<(), EngineError> {
    let space = request.range.space;
    if !matches!(space, Space::Latest | Space::Undo | Space::Outcomes)
        || has_old_history(donor.view)?
    {
        return Err(EngineError::Unavailable(format!("this replica cannot supply {space:?}")));
    }
    let (mut pairs, mut bytes) = (request.range.pairs(donor.view), 0);
    loop {
        let (key, stored) = match pairs.next() {
            Ok(Some(pair)) => pair,
            Ok(None) => break,
            Err(error) => {
                part.next = pairs.unread().map(|range| range.start);
                return Err(error);
            }
        };
        let key = part.next.insert(Bytes::copy_from_slice(key)).clone();
        if bytes >= PAGE_BYTES.get() {
            return Ok(());
        }
        let versions = if space == Space::Latest && request.wants(&key) {
            versions(donor, &key, stored, request.tau)?
        } else if space == Space::Undo && stored == LOST_RECORD && request.wants(key_of_undo(&key))
        {
            // No read from this timestamp on needs the record.
            part.since = part.since.max(timed_key_tau(&key)?);
            Vec::new()
        } else if space == Space::Undo && request.wants(key_of_undo(&key))
            || space == Space::Outcomes && decode_timestamp(stored)? <= request.tau
        {
            vec![Bytes::copy_from_slice(stored)]
        } else {
            Vec::new()
        };
        bytes += key.len() + stored.len().max(versions.iter().map(Bytes::len).sum());
        let mut versions = versions.into_iter();
        if let Some(stored) = versions.next() {
            part.pairs.push(FetchedPair { key, stored, deleted: versions.next() });
        }
    }
    part.next = None;
    Ok(())
}

/// The version of a row at `tau`, and if that is a deletion, the version before it. A range tombstone
/// becomes a deletion of the row, because the receiver may already have purged that tombstone.
fn versions(
    donor: &Donor<'_>,
    key: &[u8],
    stored: &[u8],
    tau: Timestamp,
) -> Result<Vec<Bytes>, EngineError> {
    let (written_at, value) = split_latest(stored)?;
    let deleting = donor.deletions.and_then(|set| set.deleting(key, written_at, tau));
    let deleted = deleting.filter(|_| value.is_some()).map(|deletion| (deletion.tau, None));
    let newest = (written_at <= tau).then_some((written_at, value));
    let mut found = Vec::new();
    let mut add = |at: Timestamp, value: Option<&[u8]>| {
        found.push([&latest_header(at, value), value.unwrap_or_default()].concat().into());
        match value.is_none() && found.len() == 1 && at > donor.since {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    };
    if deleted.into_iter().chain(newest).all(|(at, value)| add(at, value).is_continue()) {
        visit_superseded(donor.view, key, written_at, Timestamp::ZERO..=tau, add)?;
    }
    Ok(found)
}
