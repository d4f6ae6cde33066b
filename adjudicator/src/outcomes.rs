//! Remembers recent transaction outcomes, so that a repeated request gets the same answer.
//!
//! Evicting an outcome must not let the transaction run again. So each outcome carries a timestamp.
//! When the shard evicts the outcome, it raises its floor (the oldest snapshot that it accepts) to
//! that timestamp. A repeated request is then refused as too old.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::{Hash, Hasher};

use protocol::transaction::Refusal;
use protocol::{ShardId, Timestamp, TransactionId};
use serde::{Deserialize, Serialize};

/// The state of one transaction on this shard. It is serialized and sent to the next leader in a
/// planned leader transfer, so new variants must be added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Record {
    /// The transaction is undecided: it is waiting, or this shard is collecting votes for it or has
    /// voted for it.
    Running,
    /// The shard has decided to commit the transaction, and its journal append is in flight.
    Appending {
        tau_commit: Timestamp,
    },
    Committed {
        tau_commit: Timestamp,
    },
    Refused(Box<Refusal>),
    /// The result of the transaction's journal append is unknown, so it may or may not have
    /// committed.
    Unknown {
        tau_commit: Timestamp,
    },
    /// Another shard decides the transaction. This shard has only voted on it, and has nothing more
    /// to do.
    OtherShardDecides {
        deciding_shard: ShardId,
    },
}

/// A finished transaction's outcome, as sent to the next leader in a planned leader transfer. When
/// an adjudicator evicts the outcome, it must raise its own floor to `floor`, so that the
/// transaction cannot run again.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Finished {
    pub id: TransactionId,
    pub record: Record,
    pub floor: Timestamp,
}

/// The approximate encoded size of one transaction outcome (a [`Finished`]) that is handed to the
/// next leader. A refusal's key or message adds to it.
const FINISHED_BYTES: usize = 40;

/// The memory of one finished transaction, in a hash table that is half full and in the queue.
pub(crate) const OUTCOME_BYTES: usize =
    2 * size_of::<(TransactionId, Record)>() + size_of::<(TransactionId, Timestamp)>();

/// The running transactions, and a bounded number of finished ones.
#[derive(Clone, Debug)]
pub struct Outcomes {
    records: HashMap<TransactionId, Record>,
    /// Finished transactions, oldest first, each with the timestamp to which the floor must rise
    /// when it is evicted.
    finished: VecDeque<(TransactionId, Timestamp)>,
    maximum: usize,
}

impl Outcomes {
    pub fn new(maximum: usize) -> Outcomes {
        Outcomes { records: HashMap::new(), finished: VecDeque::new(), maximum }
    }

    pub fn len(&self) -> usize {
        self.records.len()
    }

    pub fn get(&self, id: &TransactionId) -> Option<&Record> {
        self.records.get(id)
    }

    /// Marks the transaction as running.
    pub fn begin(&mut self, id: TransactionId) {
        self.records.insert(id, Record::Running);
    }

    pub fn appending(&mut self, id: TransactionId, tau_commit: Timestamp) {
        self.records.insert(id, Record::Appending { tau_commit });
    }

    /// Forgets a running transaction, as if its request had never arrived.
    pub fn remove(&mut self, id: &TransactionId) {
        self.records.remove(id);
    }

    /// Records a transaction's outcome, along with `floor`: the timestamp to which the shard's
    /// floor must rise when this outcome is evicted, so that the transaction cannot run again. If
    /// an older outcome is evicted to make room, returns that outcome's `floor`.
    pub fn finish(
        &mut self,
        id: TransactionId,
        record: Record,
        floor: Timestamp,
    ) -> Option<Timestamp> {
        let was_finished = matches!(
            self.records.insert(id, record),
            Some(
                Record::Committed { .. }
                    | Record::Refused(_)
                    | Record::Unknown { .. }
                    | Record::OtherShardDecides { .. }
            )
        );
        if was_finished {
            return None;
        }
        self.finished.push_back((id, floor));
        if self.finished.len() <= self.maximum {
            return None;
        }
        let (evicted, floor) = self.finished.pop_front()?;
        self.records.remove(&evicted);
        Some(floor)
    }

    /// Returns the most recent outcomes that fit into `bytes`, oldest first, for the next leader.
    /// Also returns the floor that the next leader must adopt. If a transaction's outcome did not
    /// fit, this floor makes the next leader refuse a repeated request for that transaction as too
    /// old.
    pub fn newest(&self, bytes: usize) -> (Vec<Finished>, Timestamp) {
        let (mut kept, mut left_out, mut used) = (Vec::new(), Timestamp::ZERO, 0);
        for &(id, floor) in self.finished.iter().rev() {
            let record = if used <= bytes { self.records.get(&id) } else { None };
            used += FINISHED_BYTES;
            if let Some(Record::Refused(refusal)) = record {
                used += postcard::to_vec(refusal).map_or(0, |encoded| encoded.len());
            }
            match record.filter(|_| used <= bytes) {
                Some(record) => kept.push(Finished { id, record: record.clone(), floor }),
                None => left_out = left_out.max(floor),
            }
        }
        kept.reverse();
        (kept, left_out)
    }

    pub(crate) fn fingerprint(&self, hasher: &mut impl Hasher) {
        let sorted: BTreeMap<_, _> = self.records.iter().collect();
        sorted.hash(hasher);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u128) -> TransactionId {
        TransactionId(uuid::Uuid::from_u128(number))
    }

    #[test]
    fn evicting_a_commit_outcome_returns_its_timestamp_as_the_new_floor() {
        let mut outcomes = Outcomes::new(2);
        outcomes.begin(id(1));
        for number in 1..=2 {
            let record = Record::Committed { tau_commit: Timestamp(number) };
            assert_eq!(outcomes.finish(id(number.into()), record, Timestamp(number)), None);
        }
        let record = Record::OtherShardDecides { deciding_shard: ShardId(1) };
        assert_eq!(outcomes.finish(id(3), record, Timestamp::ZERO), Some(Timestamp(1)));
        assert_eq!(outcomes.get(&id(1)), None);
        assert_eq!(outcomes.len(), 2);
    }
}
