//! Computes from the files before and after a damage whether every commit still has an intact copy.
//!
//! It compares bytes, and shares no rule with recovery. An entry counts as committed if a majority of its
//! journal's voters had it. A node that has lost its last header may have had any entry.

use std::collections::{BTreeMap, BTreeSet};

use journal::log::{EntryId, record_places};

use super::{HEADER_BYTES, Segments};

/// A journal, and an entry in it.
pub(super) type Key = (u32, EntryId);

/// One machine's WAL.
pub(super) struct Wal {
    pub before: Segments,
    pub after: Segments,
    /// The journals in which the node votes.
    pub votes_in: BTreeSet<u32>,
    /// For each journal, the first index that storage lacks. Empty if the node was down.
    pub unstored: BTreeMap<u32, u64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Intact,
    /// The entries without a copy are in the storage of every node that was running.
    Stored,
    /// The cluster need not heal. These intact entries follow a lost one, and no storage can get them.
    Lost(BTreeSet<Key>),
}

/// The entries that have an intact record.
pub(super) fn entries(segments: &Segments) -> BTreeSet<Key> {
    let places = segments.iter().flat_map(|(path, bytes)| record_places(path, bytes));
    places.filter_map(|place| place.entry).collect()
}

impl Wal {
    fn is_header_lost(&self) -> bool {
        self.before.last_key_value().is_some_and(|(path, bytes)| {
            self.after.get(path).and_then(|it| it.get(..HEADER_BYTES)) != bytes.get(..HEADER_BYTES)
        })
    }

    /// The entries that begin a term, and whether the records since their predecessor are intact. If they
    /// are not on any node, nothing shows what the entry follows.
    fn term_starts(&self) -> Vec<(Key, bool)> {
        let (mut starts, mut last) = (Vec::new(), BTreeMap::<u32, (u64, bool)>::new());
        for (path, bytes) in &self.before {
            let is_same = |range: std::ops::Range<usize>| {
                self.after.get(path).and_then(|it| it.get(range.clone())) == bytes.get(range)
            };
            if !is_same(0..HEADER_BYTES) {
                last.values_mut().for_each(|(_, is_unbroken)| *is_unbroken = false);
            }
            for place in record_places(path, bytes) {
                let is_intact = is_same(place.bytes);
                last.values_mut().for_each(|(_, is_unbroken)| *is_unbroken &= is_intact);
                let Some((group, id)) = place.entry else { continue };
                if let Some((term, is_unbroken)) = last.insert(group, (id.term, is_intact))
                    && term != id.term
                {
                    starts.push(((group, id), is_unbroken));
                }
            }
        }
        starts
    }
}

pub(super) fn judge(wals: &[Wal]) -> Verdict {
    let held: Vec<BTreeSet<Key>> = wals.iter().map(|wal| entries(&wal.before)).collect();
    let is_committed = |key: &Key| {
        let voters = || wals.iter().zip(&held).filter(|(wal, _)| wal.votes_in.contains(&key.0));
        let holders = voters().filter(|(wal, held)| held.contains(key) || wal.is_header_lost());
        let is_stored = |wal: &Wal| wal.unstored.get(&key.0).is_some_and(|at| key.1.index < *at);
        holders.count() * 2 > voters().count() || wals.iter().any(is_stored)
    };
    let intact: BTreeSet<Key> = wals.iter().flat_map(|wal| entries(&wal.after)).collect();
    let starts: Vec<(Key, bool)> = wals.iter().flat_map(Wal::term_starts).collect();
    let unlinked = starts.iter().map(|(key, _)| key).filter(|key| !starts.contains(&(**key, true)));
    let gone = || held.iter().flatten().filter(|key| !intact.contains(*key));
    let lost: BTreeSet<Key> = gone().chain(unlinked).copied().filter(is_committed).collect();
    let stored = |group: u32| wals.iter().filter_map(move |wal| wal.unstored.get(&group).copied());
    if lost.is_empty() {
        return Verdict::Intact;
    }
    if lost.iter().all(|(group, id)| stored(*group).all(|unstored| id.index < unstored)) {
        return Verdict::Stored;
    }
    let is_final = |key: &&Key| stored(key.0).all(|unstored| key.1.index >= unstored);
    let finals: Vec<&Key> = gone().filter(is_final).filter(|key| lost.contains(*key)).collect();
    let follows =
        |key: &Key| finals.iter().any(|lost| lost.0 == key.0 && lost.1.index < key.1.index);
    Verdict::Lost(intact.iter().copied().filter(follows).filter(is_committed).collect())
}
