//! Collects the pairs of one lost range from its donors. This is a state machine without I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::SystemIndex;
use protocol::slots::{SlotSet, slots_of_range};
use protocol::storage::ReadError;

use super::donor::has_old_history;
use super::{FetchedPair, RangePart, RangeRequest};
use crate::engine::paged::{Contents, Holes};
use crate::engine::{EngineError, KeyRange, KvView, Space};
use crate::layout::{EARLY_DELTAS_KEY, encode_timestamp, split_latest};
use crate::range_deletions::DeletionSet;
use crate::slots::Slots;
use crate::table_horizons::TableHorizons;

/// The most bytes of one range, which is held in memory. Its largest part is not counted, because a
/// single row may be larger.
const RANGE_BYTES_MAX: usize = 32 << 20;

/// Why a range could not be fetched.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    /// The other holders are down, behind or damaged at the same keys. A later attempt may succeed.
    #[error("no other node has supplied the rows ({0})")]
    NoDonor(String),
    #[error("the other nodes no longer have the rows as of this node's watermark")]
    TooOld,
    #[error("the lost range is too large")]
    TooLarge,
}

/// What is still missing of some slots.
#[derive(Clone)]
struct Open {
    request: RangeRequest,
    /// The nodes that have failed at the first key of `request`.
    failed: Vec<u32>,
    failure: FetchError,
    /// Whether one of them has only lacked old versions.
    has_fallback: bool,
}

pub struct Fetch {
    pub(crate) range: KeyRange,
    /// The request of the last element is the one under way.
    open: Vec<Open>,
    pairs: Vec<FetchedPair>,
    bytes: usize,
    largest_part_bytes: usize,
    /// The pairs are right for reads from this timestamp on.
    pub(crate) since: Timestamp,
    pub(crate) table_horizons: TableHorizons,
    /// A donor should be able to read at this timestamp.
    needed: Timestamp,
}

impl Fetch {
    /// For a replica with this view, these slots and these range tombstones, which is read from `horizon` to `tau`.
    pub(crate) fn new(
        view: &dyn KvView,
        range: KeyRange,
        (horizon, tau): (Timestamp, Timestamp),
        slots: &Slots,
        deletions: Option<&DeletionSet>,
    ) -> Result<Fetch, EngineError> {
        if has_old_history(view)? {
            return Err(EngineError::Corrupt("old row versions have an earlier layout".to_owned()));
        }
        let (mut wanted, mut since) = (range.clone(), horizon);
        let time = |tau: Timestamp| Bytes::copy_from_slice(&encode_timestamp(tau));
        let slots = match range.space {
            Space::Latest => {
                let within = range.end.as_ref().map(|end| slots_of_range(&range.start, end));
                Some(slots.needed() & within.unwrap_or(SlotSet::ALL))
            }
            // Such a commit has rows above the watermark, which only its undo records can revert.
            Space::Undo if view.get(Space::Meta, EARLY_DELTAS_KEY)?.is_some() => {
                return Err(EngineError::Corrupt("a large commit is applied in part".to_owned()));
            }
            Space::Undo => {
                // A gain turns range tombstones into undo records, which a donor may not have.
                let has_gained = slots.has_gained();
                for at in deletions.filter(|_| has_gained).into_iter().flat_map(DeletionSet::times)
                {
                    let records = range.clone().within(&time(at), Some(&time(at.next())));
                    if at <= tau && !records.is_empty() {
                        since = since.max(at);
                    }
                }
                wanted = wanted.within(&time(since.next()), Some(&time(tau.next())));
                Some(slots.needed())
            }
            Space::Outcomes => Some(SlotSet::NONE),
            // Each replica has its own queues. Without these records, a little garbage stays.
            Space::Garbage | Space::OutcomeTimes => None,
            space @ (Space::Meta | Space::History | Space::Pages | Space::Aside) => {
                return Err(EngineError::Corrupt(format!("a page of {space:?} is lost")));
            }
        };
        let open = slots.filter(|_| !wanted.is_empty()).map(|slots| Open {
            request: RangeRequest { range: wanted, tau, slots, has_shared: true },
            failed: Vec::new(),
            failure: FetchError::NoDonor("there is no other copy".to_owned()),
            has_fallback: false,
        });
        let (open, pairs) = (Vec::from_iter(open), Vec::new());
        Ok(Fetch {
            range,
            open,
            pairs,
            bytes: 0,
            largest_part_bytes: 0,
            since,
            table_horizons: TableHorizons::default(),
            needed: Timestamp::MAX,
        })
    }

    /// Leaves out the vacant holes, whose pairs this replica has aside.
    pub(crate) fn without_vacant(mut self, holes: &Holes) -> Fetch {
        let Some(whole) = self.open.pop() else { return self };
        for (range, contents) in holes.divide(&whole.request.range) {
            if !matches!(contents, Some(Contents::Vacant { .. })) {
                let request = RangeRequest { range, ..whole.request.clone() };
                self.open.push(Open { request, ..whole.clone() });
            }
        }
        self
    }

    /// Prefers the donors with which this replica can still read at `needed`.
    pub(crate) fn keeping(self, needed: Timestamp) -> Fetch {
        Fetch { needed: needed.max(self.since), ..self }
    }

    /// The next request and its donor, the first suitable one of `holders`. `None` once the range is
    /// complete.
    pub fn next_request(
        &mut self,
        holders: &[(u32, SlotSet)],
    ) -> Result<Option<(u32, RangeRequest)>, FetchError> {
        let Some(open) = self.open.last_mut() else { return Ok(None) };
        if self.bytes - self.largest_part_bytes > RANGE_BYTES_MAX {
            return Err(FetchError::TooLarge);
        }
        let slots = open.request.slots;
        let is_suitable = |(node, held): &&(u32, SlotSet)| {
            !open.failed.contains(node) && (slots.is_empty() || !(slots & *held).is_empty())
        };
        let Some(&(node, held)) = holders.iter().find(is_suitable) else {
            if !std::mem::take(&mut open.has_fallback) {
                return Err(open.failure.clone());
            }
            open.failed.clear();
            self.needed = Timestamp::MAX;
            return self.next_request(holders);
        };
        let request = RangeRequest { slots: slots & held, ..open.request.clone() };
        if !held.includes(slots) {
            let asked = Open { request: request.clone(), ..open.clone() };
            (open.request.slots, open.request.has_shared) = (slots - held, false);
            self.open.push(asked);
        }
        Ok(Some((node, request)))
    }

    /// Takes the answer to the last request.
    pub fn receive(&mut self, node: u32, answer: Result<RangePart, ReadError>) {
        let mut open = self.open.pop().expect("a request is under way");
        match answer.and_then(|part| checked(part, &open.request)) {
            Ok(part) if part.since > self.needed && self.range.space != Space::Outcomes => {
                open.has_fallback = true;
                open.failed.push(node);
            }
            Ok(RangePart { pairs, next, since, table_horizons }) => {
                let size = |pair: &FetchedPair| {
                    pair.key.len() + pair.stored.len() + pair.deleted.as_ref().map_or(0, Bytes::len)
                };
                let bytes: usize = pairs.iter().map(size).sum();
                self.bytes += bytes;
                self.largest_part_bytes = self.largest_part_bytes.max(bytes);
                self.pairs.extend(pairs);
                if self.range.space != Space::Outcomes {
                    self.since = self.since.max(since);
                    self.table_horizons = self.table_horizons.merged(&table_horizons);
                }
                let Some(next) = next else { return };
                open.request.range.start = next;
                open.failed.clear();
            }
            Err(error) => {
                if matches!(error, ReadError::TooOld { .. }) {
                    open.failure = FetchError::TooOld;
                } else if open.failed.is_empty() || open.failure != FetchError::TooOld {
                    open.failure = FetchError::NoDonor(format!("node {node}: {error}"));
                }
                open.failed.push(node);
            }
        }
        self.open.push(open);
    }

    /// The pairs that the replica should have. Its horizon must be `since`.
    pub(crate) fn into_pairs(
        self,
        slots: &Slots,
        deletions: Option<&DeletionSet>,
    ) -> Result<BTreeMap<Bytes, Bytes>, EngineError> {
        assert!(self.open.is_empty(), "only a complete range is stored");
        let mut pairs = BTreeMap::new();
        for FetchedPair { key, mut stored, deleted } in self.pairs {
            if self.range.space == Space::Latest {
                let (at, value) = split_latest(&stored)?;
                let expires = value.is_none() || key.starts_with(&SystemIndex::LockLog.prefix());
                let horizon = self.since.max(self.table_horizons.of_key(&key));
                if !slots.stores(&key) || expires && at <= horizon {
                    continue;
                }
                if let Some((row, set)) = deleted.zip(deletions)
                    && set.deleting(&key, split_latest(&row)?.0, at).is_some()
                {
                    stored = row;
                }
            }
            pairs.insert(key, stored);
        }
        Ok(pairs)
    }
}

fn checked(part: RangePart, request: &RangeRequest) -> Result<RangePart, ReadError> {
    let range = &request.range;
    let is_valid = part.since <= request.tau
        && part.next.as_ref().is_none_or(|next| *next > range.start)
        && part.pairs.iter().all(|pair| range.contains(&pair.key));
    is_valid.then_some(part).ok_or_else(|| ReadError::Engine("invalid part of a range".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KvEngine, MemoryEngine};

    #[test]
    fn repair_passes_a_replication_slot_only_if_no_donor_has_its_versions() {
        for (horizons, expected) in [([30, 15], 15), ([20, 15], 20), ([30, 40], 30)] {
            let (view, range) = (MemoryEngine::default().view(), KeyRange::all(Space::Latest));
            let (times, slots) = ((Timestamp(10), Timestamp(50)), Slots::fixed(SlotSet::ALL));
            let fetch = Fetch::new(view.as_ref(), range, times, &slots, None).unwrap();
            let mut fetch = fetch.keeping(Timestamp(20));
            let holders = [(0, SlotSet::ALL), (1, SlotSet::ALL)];
            while let Some((node, _)) = fetch.next_request(&holders).unwrap() {
                let since = Timestamp(horizons[node as usize]);
                let (pairs, table_horizons) = Default::default();
                fetch.receive(node, Ok(RangePart { pairs, next: None, since, table_horizons }));
            }
            assert_eq!(fetch.since, Timestamp(expected));
        }
    }
}
