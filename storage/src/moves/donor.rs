//! Reads a page of slots for a replica that gains them.

use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::FIRST_USER_TABLE;
use protocol::slots::slot_of;
use protocol::storage::Direction;

use super::{Mutation, PageRequest, SlotPage, Versions};
use crate::engine::{EngineError, KvView, Space};
use crate::layout::{LATEST_HEADER_BYTES, split_latest};
use crate::range_deletions::DeletionSet;
use crate::undo::visit_superseded;

/// The largest page size that a request may ask for.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// A page also ends after scanning this many times its size, because slots are interleaved.
const SCANNED_PER_PAGE: usize = 8;
/// The older versions of one row take at most this many times the page size. Those beyond it are left
/// out, which raises the page's `since`.
const HISTORY_PER_PAGE: usize = 8;

/// A snapshot of a replica that holds the requested slots.
pub struct Donor<'a> {
    pub view: &'a dyn KvView,
    /// The range tombstones, loaded before `view` was opened.
    pub deletions: Option<&'a DeletionSet>,
    /// The oldest timestamp at which `view` can be read.
    pub since: Timestamp,
}

fn size_of(value: Option<&[u8]>) -> usize {
    LATEST_HEADER_BYTES + value.map_or(0, <[u8]>::len)
}

impl Donor<'_> {
    pub fn page(mut self, request: &PageRequest) -> Result<SlotPage, EngineError> {
        let limit = (request.bytes as usize).clamp(1, PAGE_BYTES_MAX);
        let tau = match Mutation::ReadsAtDonorTime.is_active() {
            true => Timestamp::MAX,
            false => request.tau,
        };
        let first_user_key = FIRST_USER_TABLE.to_be_bytes();
        let start = Bound::Included(std::cmp::max(&request.from[..], &first_user_key[..]));
        let mut pairs =
            self.view.range(Space::Latest, start, Bound::Unbounded, Direction::Ascending);
        let (mut rows, mut bytes, mut scanned) = (Vec::new(), 0, 0);
        while let Some((key, stored)) = pairs.next()? {
            if bytes >= limit || scanned >= limit * SCANNED_PER_PAGE {
                let next = Some(Bytes::copy_from_slice(key));
                return Ok(SlotPage { rows, next, since: self.since });
            }
            scanned += key.len() + stored.len();
            if !slot_of(key).is_some_and(|slot| request.slots.contains(slot)) {
                continue;
            }
            let versions = self.versions(key, stored, tau, limit * HISTORY_PER_PAGE)?;
            if !versions.is_empty() {
                let values = versions.iter().map(|(_, value)| size_of(value.as_deref()));
                bytes += key.len() + values.sum::<usize>();
                rows.push((Bytes::copy_from_slice(key), versions));
            }
        }
        Ok(SlotPage { rows, next: None, since: self.since })
    }

    /// The versions of `key` that reads from `self.since` to `tau` see. A range tombstone becomes a
    /// deletion of the row, because the receiver may already have purged its own copy of that tombstone.
    fn versions(
        &mut self,
        key: &[u8],
        stored: &[u8],
        tau: Timestamp,
        history_bytes: usize,
    ) -> Result<Versions, EngineError> {
        let (written_at, value) = split_latest(stored)?;
        let deleting = self.deletions.and_then(|set| set.deleting(key, written_at, tau));
        let deleted = deleting
            .filter(|_| value.is_some() && !Mutation::CopiesUnderRangeTombstone.is_active())
            .map(|deletion| (deletion.tau, None));
        let newest = (written_at <= tau).then_some((written_at, value));
        let (mut versions, mut bytes, view) = (Versions::new(), 0, self.view);
        let mut add = |at: Timestamp, value: Option<&[u8]>| {
            if let Some((oldest, _)) = versions.last() {
                bytes += size_of(value);
                if bytes > history_bytes {
                    self.since = *oldest;
                    return ControlFlow::Break(());
                }
            }
            versions.push((at, value.map(Bytes::copy_from_slice)));
            if at <= self.since { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        if deleted.into_iter().chain(newest).all(|(at, value)| add(at, value).is_continue()) {
            visit_superseded(view, key, written_at, Timestamp::ZERO..=tau, add)?;
        }
        while versions.pop_if(|(_, value)| value.is_none()).is_some() {}
        versions.reverse();
        Ok(versions)
    }
}
