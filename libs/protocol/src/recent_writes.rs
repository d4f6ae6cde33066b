//! Remembers which keys the latest commits wrote, so that a read in a cluster waits only for the commits
//! that may have changed its result. Storage lists the commits that it applies, and an adjudicator those that
//! it appends.
//!
//! Every approximation here reports more writes than there were: long keys are truncated, a commit of
//! many keys is listed as one span for each index, and a commit that is not listed counts as a write of
//! every key. Nothing is listed before the first question, so a single node pays no more than a store.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;

use crate::Timestamp;
use crate::key::{PREFIX_BYTES, deleted_range};
use crate::transaction::DecidedTransaction;

/// The most spans that are listed.
const SPANS_MAX: usize = 4_096;
/// A commit of more keys than this is listed by index.
const KEYS_PER_COMMIT_MAX: usize = 64;
const SHORT_KEY_BYTES: usize = 48;

/// A key that is truncated or padded to a fixed length. Of two keys, the greater one never has the smaller
/// short key.
type ShortKey = [u8; SHORT_KEY_BYTES];

fn short_key(key: &[u8], padding: u8) -> ShortKey {
    let (mut short, length) = ([padding; SHORT_KEY_BYTES], key.len().min(SHORT_KEY_BYTES));
    short[..length].copy_from_slice(&key[..length]);
    short
}

/// The keys whose short keys lie in `first..=last`.
#[derive(Clone, Copy)]
struct Span {
    first: ShortKey,
    last: ShortKey,
}

impl Span {
    fn of_write(key: &[u8]) -> Span {
        match deleted_range(key) {
            Some(prefix) => Span { first: short_key(prefix, 0), last: short_key(prefix, u8::MAX) },
            None => Span { first: short_key(key, 0), last: short_key(key, 0) },
        }
    }

    fn of_range((start, end): &(Bytes, Bytes)) -> Span {
        let last = match end.split_last() {
            Some((byte @ 1.., before)) if end.len() <= SHORT_KEY_BYTES => {
                let mut last = short_key(before, u8::MAX);
                last[before.len()] = byte - 1;
                last
            }
            _ => short_key(end, 0),
        };
        Span { first: short_key(start, 0), last }
    }

    fn overlaps(&self, other: &Span) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

pub struct RecentWrites {
    is_asked: AtomicBool,
    /// The last commit whose writes may be missing from `spans`.
    unlisted_up_to: AtomicU64,
    /// In the order of their commit timestamps.
    spans: RwLock<VecDeque<(Timestamp, Span)>>,
}

impl RecentWrites {
    /// For a replica that has applied the commits up to `watermark`.
    pub fn after(watermark: Timestamp) -> RecentWrites {
        let (is_asked, spans) = Default::default();
        RecentWrites { is_asked, unlisted_up_to: AtomicU64::new(watermark.0), spans }
    }

    /// Like [`RecentWrites::after`], but lists commits even before the first question.
    pub fn listing_after(tau: Timestamp) -> RecentWrites {
        RecentWrites { is_asked: AtomicBool::new(true), ..RecentWrites::after(tau) }
    }

    /// Lists the writes of a commit, including those of rows that this replica does not store. It must be
    /// called before the watermark reaches the commit.
    pub fn note(&self, transaction: &DecidedTransaction) {
        let tau = transaction.tau_commit;
        if !self.is_asked.load(Ordering::Relaxed) {
            return self.leave_unlisted(tau);
        }
        let mut spans = self.spans.write();
        // A delivery that failed is applied again.
        if spans.back().is_some_and(|(newest, _)| *newest > tau) {
            return self.leave_unlisted(tau);
        }
        let is_large =
            transaction.writes.len() + transaction.row_deltas.len() > KEYS_PER_COMMIT_MAX;
        let written = transaction.writes.iter().map(|write| write.key);
        let added = transaction.row_deltas.iter().map(|row_delta| &row_delta.key[..]);
        for span in written.chain(added).map(Span::of_write) {
            if let Some((at, open)) = spans.back_mut()
                && is_large
                && *at == tau
                && open.first[..PREFIX_BYTES] == span.first[..PREFIX_BYTES]
            {
                *open = Span { first: open.first.min(span.first), last: open.last.max(span.last) };
                continue;
            }
            if spans.len() == SPANS_MAX
                && let Some((oldest, _)) = spans.pop_front()
            {
                self.leave_unlisted(oldest);
            }
            spans.push_back((tau, span));
        }
    }

    fn leave_unlisted(&self, tau: Timestamp) {
        self.unlisted_up_to.fetch_max(tau.0, Ordering::Release);
    }

    /// An upper bound on the timestamp of the last commit in `from..=up_to` that wrote a key of `ranges`.
    /// It is at most `up_to`.
    pub fn last_write(
        &self,
        ranges: &[(Bytes, Bytes)],
        (from, up_to): (Timestamp, Timestamp),
    ) -> Timestamp {
        self.is_asked.store(true, Ordering::Relaxed);
        let read: Vec<Span> = ranges.iter().map(Span::of_range).collect();
        let spans = self.spans.read();
        let newest_first = spans.range(..spans.partition_point(|(tau, _)| *tau <= up_to)).rev();
        let listed = newest_first
            .take_while(|(tau, _)| *tau >= from)
            .find(|(_, written)| read.iter().any(|span| span.overlaps(written)));
        let unlisted = Timestamp(self.unlisted_up_to.load(Ordering::Acquire)).min(up_to);
        listed.map_or(unlisted, |(tau, _)| unlisted.max(*tau))
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::key::{prefix, range_deletion_key};
    use crate::transaction::{DecidedWrite, RowDelta};
    use crate::{TableId, TransactionId};

    fn key(index: u16, columns: &[u8]) -> Bytes {
        [&prefix(TableId(2_000), index)[..], columns].concat().into()
    }

    fn commit(tau: u64, keys: impl IntoIterator<Item = Bytes>) -> DecidedTransaction {
        DecidedTransaction {
            id: TransactionId(uuid::Uuid::from_u128(tau.into())),
            tau_start: Timestamp::ZERO,
            tau_commit: Timestamp(tau),
            writes: keys.into_iter().map(|key| DecidedWrite { key, value: None }).collect(),
            row_deltas: Vec::new(),
        }
    }

    fn last(recent: &RecentWrites, index: u16, (start, end): (u8, u8), up_to: u64) -> u64 {
        let range = (key(index, &[start]), key(index, &[end]));
        recent.last_write(&[range], (Timestamp::ZERO, Timestamp(up_to))).0
    }

    #[test]
    fn last_write_ignores_other_keys_and_later_commits() {
        let recent = RecentWrites::after(Timestamp::ZERO);
        recent.note(&commit(5, [key(9, &[1])]));
        assert_eq!(last(&recent, 1, (1, 2), 99), 5, "nothing is listed before the first question");
        recent.note(&commit(10, [key(1, &[1]), key(1, &[3])]));
        let row_deltas = vec![RowDelta { key: key(1, &[3]), deltas: Vec::new() }];
        recent.note(&DecidedTransaction { row_deltas, ..commit(20, []) });
        assert_eq!([(1, 2), (2, 3), (0, 9)].map(|range| last(&recent, 1, range, 99)), [10, 5, 20]);
        assert_eq!(last(&recent, 1, (3, 4), 19), 10);
        recent.note(&commit(30, [range_deletion_key(&key(1, &[])).into()]));
        recent.note(&commit(40, (100..200).map(|row| key(2, &[row]))));
        assert_eq!(last(&recent, 1, (2, 3), 99), 30, "a range tombstone writes all its keys");
        assert_eq!([(0, 100), (150, 151)].map(|range| last(&recent, 2, range, 99)), [5, 40]);
    }

    #[test]
    fn commits_that_are_no_longer_listed_count_as_writes_of_every_key() {
        let recent = RecentWrites::after(Timestamp::ZERO);
        assert_eq!(last(&recent, 1, (1, 2), 0), 0);
        (1..=SPANS_MAX as u64 + 7).for_each(|tau| recent.note(&commit(tau, [key(2, &[0])])));
        assert_eq!(last(&recent, 1, (1, 2), u64::MAX), 7);
        assert_eq!(recent.spans.read().len(), SPANS_MAX);
    }

    #[test]
    fn last_write_never_misses_a_key_of_the_range() {
        for seed in 0..2_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let common =
                vec![7; [0, SHORT_KEY_BYTES - PREFIX_BYTES - 2][random.random_range(0..2)]];
            let count = [1, 3, KEYS_PER_COMMIT_MAX + 1][random.random_range(0..3)];
            let mut any_key = || {
                let mut columns = common.clone();
                for _ in 0..random.random_range(0..5) {
                    columns.push([0, 1, u8::MAX][random.random_range(0..3)]);
                }
                key(random.random_range(1..3), &columns)
            };
            let (range, interval) = ([(any_key(), any_key())], (Timestamp(1), Timestamp(1)));
            let written: Vec<Bytes> = (0..count).map(|_| any_key()).collect();
            let recent = RecentWrites::after(Timestamp::ZERO);
            recent.last_write(&range, interval);
            recent.note(&commit(1, written.clone()));
            let is_written = written.iter().any(|key| range[0].0 <= *key && *key < range[0].1);
            let is_found = recent.last_write(&range, interval) == Timestamp(1);
            assert!(is_found || !is_written, "seed {seed}: {written:?} in {range:?}");
        }
    }
}
