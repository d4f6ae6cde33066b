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
use crate::table_horizons::TableHorizons;
use crate::undo::visit_superseded;

/// The largest page size that a request may ask for.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// A page also ends after scanning this many times its size, because slots are interleaved.
const SCANNED_PER_PAGE: usize = 8;
/// The older versions of one row take at most this many times the page size. Those beyond it are left
/// out, which ends the page and raises its `since`.
const HISTORY_PER_PAGE: usize = 8;

/// A snapshot of a replica that holds the requested slots.
pub struct Donor<'a> {
    pub view: &'a dyn KvView,
    /// The range tombstones, loaded before `view` was opened.
    pub deletions: Option<&'a DeletionSet>,
    /// The oldest timestamp at which `view` can be read.
    pub since: Timestamp,
    /// The tables that can be read only from a later timestamp on.
    pub table_horizons: &'a TableHorizons,
}

fn size_of(value: Option<&[u8]>) -> usize {
    LATEST_HEADER_BYTES + value.map_or(0, <[u8]>::len)
}

impl Donor<'_> {
    pub fn page(self, request: &PageRequest) -> Result<SlotPage, EngineError> {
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
        let (mut next, mut cut_at) = (None, None);
        while let Some((key, stored)) = pairs.next()? {
            if cut_at.is_some() || bytes >= limit || scanned >= limit * SCANNED_PER_PAGE {
                next = Some(Bytes::copy_from_slice(key));
                break;
            }
            scanned += key.len() + stored.len();
            if !slot_of(key).is_some_and(|slot| request.slots.contains(slot)) {
                continue;
            }
            let (versions, is_cut) = self.versions(key, stored, tau, limit * HISTORY_PER_PAGE)?;
            cut_at = versions.first().filter(|_| is_cut).map(|(oldest, _)| *oldest);
            if !versions.is_empty() {
                let values = versions.iter().map(|(_, value)| size_of(value.as_deref()));
                bytes += key.len() + values.sum::<usize>();
                rows.push((Bytes::copy_from_slice(key), versions));
            }
        }
        let uncut_since = cut_at.map(|_| self.since);
        let (since, table_horizons) = (cut_at.unwrap_or(self.since), self.table_horizons.clone());
        Ok(SlotPage { rows, next, since, uncut_since, table_horizons })
    }

    /// The versions of `key` that reads from `self.since` to `tau` see. A range tombstone becomes a
    /// deletion of the row, because the receiver may already have purged its own copy of that tombstone.
    /// Also returns whether the oldest versions were left out.
    fn versions(
        &self,
        key: &[u8],
        stored: &[u8],
        tau: Timestamp,
        history_bytes: usize,
    ) -> Result<(Versions, bool), EngineError> {
        let (written_at, value) = split_latest(stored)?;
        let deleting = self.deletions.and_then(|set| set.deleting(key, written_at, tau));
        let deleted = deleting
            .filter(|_| value.is_some() && !Mutation::CopiesUnderRangeTombstone.is_active())
            .map(|deletion| (deletion.tau, None));
        let newest = (written_at <= tau).then_some((written_at, value));
        let (mut versions, mut bytes, view) = (Versions::new(), 0, self.view);
        let mut add = |at: Timestamp, value: Option<&[u8]>| {
            if !versions.is_empty() {
                bytes += size_of(value);
                if bytes > history_bytes {
                    return ControlFlow::Break(());
                }
            }
            versions.push((at, value.map(Bytes::copy_from_slice)));
            if at <= self.since { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        if deleted.into_iter().chain(newest).all(|(at, value)| add(at, value).is_continue()) {
            visit_superseded(view, key, written_at, Timestamp::ZERO..=tau, add)?;
        }
        let is_cut = bytes > history_bytes;
        while !is_cut && versions.pop_if(|(_, value)| value.is_none()).is_some() {}
        versions.reverse();
        Ok((versions, is_cut))
    }
}
