//! The most recent commits of this node, for `sys.transactions` and the winners in `sys.conflicts`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use commit::{CommitFailure, micros_of};
use limits::shared::Mutex;
use protocol::{Timestamp, TransactionId};
use types::{Datum, Oid, Row};

use crate::statistics::conflicts::{Location, Party, Search, Winner, Winners, keep_first};
use crate::statistics::trace::{KeyUse, Origin, statement_of};

/// The number of commits that are kept. A winner must still be among them when its loser fails.
const CAPACITY: usize = 8_192;
/// The number of commits that `sys.transactions` shows.
const SHOWN: usize = 1_000;
/// A commit's timestamp may be this far ahead of the time at which its node learns the outcome.
const TIMESTAMP_LEAD_MICROS: i64 = 100_000;

/// The facts that are recorded when a commit is submitted.
pub struct SubmittedCommit {
    pub id: TransactionId,
    pub process_id: i32,
    pub database: Oid,
    /// When the transaction began, in microseconds since 2000-01-01 UTC.
    pub began_at: i64,
    pub writes: usize,
    pub reads: usize,
    pub origin: Origin,
}

/// A transaction whose commit has been decided, or has an unknown outcome.
#[derive(Clone)]
struct Record {
    id: TransactionId,
    party: Party,
    database: Oid,
    began_at: i64,
    at: i64,
    state: &'static str,
    committed_at: Option<Timestamp>,
    writes: usize,
    reads: usize,
    key_count: usize,
}

#[derive(Default)]
struct Recent {
    records: VecDeque<Record>,
    /// The sampled keys of all records, in their order.
    keys: VecDeque<KeyUse>,
}

#[derive(Default)]
pub struct History(Mutex<Recent>);

/// A number that is the same for all attempts of a commit.
pub fn commit_number(id: TransactionId) -> u128 {
    id.0.as_u128() / TransactionId::ATTEMPTS as u128
}

impl History {
    pub fn decided(
        &self,
        submitted: SubmittedCommit,
        at: i64,
        result: &Result<Timestamp, CommitFailure>,
    ) {
        let SubmittedCommit { id, process_id, database, began_at, writes, reads, origin } =
            submitted;
        let (state, committed_at) = match result {
            Ok(tau) => ("committed", Some(*tau)),
            Err(CommitFailure::Refused(_)) => ("not committed", None),
            Err(CommitFailure::Unknown { .. }) => ("unknown", None),
        };
        let Origin { application, statement, keys } = origin;
        let (party, key_count) = (Party { process_id, application, statement }, keys.len());
        let record = Record {
            id,
            party,
            database,
            began_at,
            at,
            state,
            committed_at,
            writes,
            reads,
            key_count,
        };
        let mut recent = self.0.lock();
        if recent.records.len() == CAPACITY
            && let Some(oldest) = recent.records.pop_front()
        {
            recent.keys.drain(..oldest.key_count);
        }
        recent.keys.extend(&keys);
        recent.records.push_back(record);
    }

    /// Copies the commits that were decided at or after the time `oldest`. Every commit needs the
    /// mutex, so a search must not hold it.
    fn since(&self, oldest: i64) -> Recent {
        let recent = self.0.lock();
        let wanted = recent.records.iter().rev().take_while(|record| record.at >= oldest);
        let (records, keys) =
            wanted.fold((0, 0), |(records, keys), one| (records + 1, keys + one.key_count));
        Recent {
            records: recent.records.range(recent.records.len() - records..).cloned().collect(),
            keys: recent.keys.range(recent.keys.len() - keys..).copied().collect(),
        }
    }

    /// Finds the winners among this node's commits, in one pass.
    pub fn winners(&self, searches: &[Search], location: &Location) -> Winners {
        let (mut by_id, mut by_key) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for search in searches {
            match search.id {
                Some(id) => by_id.entry(commit_number(id)).or_default().push(search),
                None => by_key.entry(search.key).or_default().push(search),
            }
        }
        let oldest = searches.iter().map(|one| micros_of(one.snapshot)).min().unwrap_or(i64::MAX);
        let recent = self.since(oldest - TIMESTAMP_LEAD_MICROS);
        let (mut winners, mut start) = (Winners::new(), 0);
        for record in &recent.records {
            let keys = recent.keys.range(start..start + record.key_count);
            start += record.key_count;
            let mut found = by_id.get(&commit_number(record.id)).cloned().unwrap_or_default();
            for written in keys.clone().filter(|used| used.is_write) {
                if let Some((tau, open)) = record.committed_at.zip(by_key.get_mut(&written.key)) {
                    found.extend(open.extract_if(.., |one| one.snapshot < tau && tau <= one.until));
                }
            }
            for search in found {
                let Record { id, committed_at, database, ref party, .. } = *record;
                let party = Party {
                    process_id: party.process_id,
                    application: Arc::clone(&party.application),
                    statement: statement_of(keys.clone(), search.key).unwrap_or(party.statement),
                };
                let winner =
                    Winner { id, committed_at, party, database, location: location.clone() };
                keep_first(&mut winners, *search, winner);
            }
        }
        winners
    }

    /// The rows of `sys.transactions`, newest first, each with its database's OID appended.
    pub fn rows(&self) -> Vec<Row> {
        let count = |count: usize| Datum::Int8(i64::try_from(count).unwrap_or(i64::MAX));
        let row = |one: &Record| {
            vec![
                Datum::Uuid(one.id.0),
                Datum::Int4(one.party.process_id),
                Datum::TimestampTz(one.began_at),
                Datum::TimestampTz(one.at),
                Datum::text(one.state),
                count(one.reads),
                count(one.writes),
                Datum::Oid(one.database),
            ]
        };
        // Making a row checks limits, so the lock is released first.
        let shown = Vec::from_iter(self.0.lock().records.iter().rev().take(SHOWN).cloned());
        shown.iter().map(row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statistics::trace::KeyDigest;
    use crate::statistics::usage::StatementId;

    #[test]
    fn commit_history_finds_winners_only_among_the_latest_transactions() {
        let history = History::default();
        let id = |number: u64| TransactionId(uuid::Uuid::from_u128(u128::from(number) << 8));
        let key = KeyDigest::new(protocol::TableId(2_000), b"key");
        for number in 0..CAPACITY as u64 + 5 {
            let statement = StatementId { role: 10, number: number.cast_signed() };
            let mut origin = Origin::default();
            origin.keys.extend((0..number % 3).map(|_| KeyUse { key, is_write: true, statement }));
            let (id, process_id, database) = (id(number), 1, 5);
            let submitted = SubmittedCommit {
                id,
                process_id,
                database,
                began_at: 0,
                writes: 1,
                reads: 0,
                origin,
            };
            history.decided(submitted, 9, &Ok(Timestamp(number)));
        }
        assert_eq!(history.rows().len(), SHOWN);
        let winner = |id| {
            let search = Search { id, key, snapshot: Timestamp(8), until: Timestamp(20) };
            let winners = history.winners(&[search], &Location::default());
            winners.get(&search).map(|winner| winner.party.statement.number)
        };
        assert_eq!(winner(Some(id(4))), None);
        assert_eq!(winner(id(14).attempts().last()), Some(14));
        assert_eq!(winner(None), Some(10), "commit 9 did not write the key");
    }
}
