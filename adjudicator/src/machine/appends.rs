//! Journal appends: batching decided transactions, and handling each append's result.
//!
//! A batch of transactions that the shard has decided to commit forms one journal entry. Several
//! entries may be in flight, in the order of their numbers. Until an entry's result is known, its
//! transactions count as written for conflict detection, and as not durable for replies and closed
//! timestamps.
//!
//! | result | effect |
//! | --- | --- |
//! | durable | reply *committed* |
//! | disk or queue full | nothing was appended: refuse, and stay leader |
//! | not leader | nothing was appended: refuse, and step down |
//! | unknown | step down, and reply *unknown* for all appends in flight |
//!
//! Upholds: D2, A1

use std::collections::VecDeque;
use std::sync::Arc;

use protocol::adjudication::VoteAnswer;
use protocol::journal::{JournalEntry, JournalError, Position};
use protocol::transaction::{Outcome, Refusal, Unavailability};
use protocol::{ClockReading, Timestamp, TransactionId};

use super::events::{Output, reply};
use super::{Adjudicator, PendingAppend, PendingCommit, WaitFor, Waiter};
use crate::config::{ENTRY_NANOS, IN_FLIGHT_MAX};
use crate::outcomes::Record;

impl Adjudicator {
    /// Adapts to the measured append latency. A longer latency allows more appends in flight, and
    /// needs higher ceilings.
    pub fn set_append_latency(&mut self, nanos: u64) {
        self.append_nanos = nanos;
        let wanted = usize::try_from(nanos / ENTRY_NANOS).unwrap_or(IN_FLIGHT_MAX);
        self.max_in_flight = wanted.min(IN_FLIGHT_MAX).max(self.config.max_in_flight);
    }

    pub(super) fn flush(&mut self, outputs: &mut Vec<Output>) {
        if self.batch.is_empty() || !self.leading || self.in_flight.len() >= self.max_in_flight {
            return;
        }
        assert_eq!(self.batch.len(), self.batch_pending.len(), "each appended commit gets a reply");
        self.batch_bytes = 0;
        let entry = JournalEntry::Transactions(std::mem::take(&mut self.batch));
        let pending = PendingAppend::Commits(std::mem::take(&mut self.batch_pending));
        self.append(entry, pending, outputs);
    }

    pub(super) fn append(
        &mut self,
        entry: JournalEntry,
        pending: PendingAppend,
        outputs: &mut Vec<Output>,
    ) {
        invariant!(self, self.leading, "only a leader appends");
        let number = self.next_number;
        self.next_number += 1;
        self.in_flight.push_back((number, pending));
        outputs.push(Output::Append { number, entry: Arc::new(entry) });
    }

    /// The lowest commit timestamp that this shard has assigned to a transaction that is not yet
    /// known to be durable.
    pub(super) fn first_not_durable(&self) -> Option<Timestamp> {
        let in_flight = self.in_flight.iter().find_map(|(_, pending)| match pending {
            PendingAppend::Commits(all) => all.first().map(|one| one.tau_commit),
            PendingAppend::Ceiling(_) => None,
        });
        in_flight.or_else(|| self.batch.first().map(|one| one.tau_commit))
    }

    /// Returns the highest commit timestamp at or below `limit` among this shard's commits that are
    /// not yet known to be durable. Returns zero if there is none.
    pub(super) fn last_not_durable(&self, limit: Timestamp) -> Timestamp {
        let last = |all: &[PendingCommit]| {
            let below = all.partition_point(|one| one.tau_commit <= limit);
            below.checked_sub(1).map(|index| all[index].tau_commit)
        };
        let in_flight = self.in_flight.iter().filter_map(|(_, pending)| match pending {
            PendingAppend::Commits(all) => last(all),
            PendingAppend::Ceiling(_) => None,
        });
        in_flight.chain(last(&self.batch_pending)).max().unwrap_or_default()
    }

    pub(super) fn on_appended(
        &mut self,
        now: ClockReading,
        number: u64,
        result: Result<Position, JournalError>,
        outputs: &mut Vec<Output>,
    ) {
        let Some(index) = self.in_flight.iter().position(|(other, _)| *other == number) else {
            return self.on_orphaned_append(number, result.is_ok());
        };
        match result {
            Ok(position) => {
                let (_, pending) = self.in_flight.remove(index).expect("the index was just found");
                self.last_position = self.last_position.max(position);
                self.on_durable(now, pending, outputs);
            }
            Err(JournalError::Full) => {
                let (_, pending) = self.in_flight.remove(index).expect("the index was just found");
                self.refuse_pending(pending, "the disk is full", &Refusal::DiskFull, outputs);
            }
            Err(JournalError::Overloaded) => {
                let (_, pending) = self.in_flight.remove(index).expect("the index was just found");
                let reason = Unavailability::Other("the journal's queue is full".to_owned());
                self.refuse_unappended(pending, &reason, outputs);
            }
            Err(JournalError::NotLeader { .. }) => {
                let (_, pending) = self.in_flight.remove(index).expect("the index was just found");
                self.refuse_unappended(pending, &Unavailability::LeadershipLost, outputs);
                self.on_leadership_lost(&Unavailability::LeadershipLost, outputs);
            }
            Err(JournalError::Unknown { reason } | JournalError::Closed { reason }) => {
                self.on_leadership_lost(&Unavailability::Other(reason), outputs);
            }
        }
        self.flush(outputs);
        self.answer_close_requests(now, outputs);
    }

    fn on_durable(&mut self, now: ClockReading, pending: PendingAppend, outputs: &mut Vec<Output>) {
        match pending {
            PendingAppend::Ceiling(ceiling) => {
                invariant!(self, self.is_raising_ceiling, "one ceiling is appended at a time");
                self.ceiling = self.ceiling.max(ceiling);
                self.is_raising_ceiling = false;
                self.retry_waiters(now, WaitFor::Ceiling, outputs);
            }
            PendingAppend::Commits(all) => {
                for one in all {
                    let tau_commit = one.tau_commit;
                    let is_appending =
                        self.outcomes.get(&one.id) == Some(&Record::Appending { tau_commit });
                    invariant!(self, is_appending, "an outcome does not change during its append");
                    self.highest_final = self.highest_final.max(tau_commit);
                    self.record_outcome(one.id, Record::Committed { tau_commit }, tau_commit);
                    reply(outputs, one.id, Outcome::Committed { tau_commit });
                }
            }
        }
    }

    /// Refuses the transactions of an entry that the journal did not accept. Their keys stay in the
    /// conflict history, which can only cause extra aborts.
    pub(super) fn refuse_unappended(
        &mut self,
        pending: PendingAppend,
        reason: &Unavailability,
        outputs: &mut Vec<Output>,
    ) {
        let refusal = Refusal::Unavailable { reason: reason.clone() };
        self.refuse_pending(pending, &reason.to_string(), &refusal, outputs);
    }

    fn refuse_pending(
        &mut self,
        pending: PendingAppend,
        reason: &str,
        refusal: &Refusal,
        outputs: &mut Vec<Output>,
    ) {
        match pending {
            PendingAppend::Ceiling(_) => {
                self.is_raising_ceiling = false;
                self.fail_close_requests(reason, outputs);
                self.fail_waiting(|event| event == WaitFor::Ceiling, refusal, outputs);
            }
            PendingAppend::Commits(all) => {
                for one in all {
                    let refusal = refusal.clone();
                    self.record_outcome(
                        one.id,
                        Record::Refused(Box::new(refusal.clone())),
                        one.floor_if_refused,
                    );
                    reply(outputs, one.id, Outcome::Refused(refusal));
                }
            }
        }
    }

    fn on_orphaned_append(&mut self, number: u64, durable: bool) {
        let Some(index) = self.orphaned_appends.iter().position(|(other, _)| *other == number)
        else {
            return;
        };
        let (_, all) = self.orphaned_appends.remove(index).expect("the index was just found");
        if durable {
            for one in all {
                self.resolve_unknown(one.id, one.tau_commit);
            }
        }
    }

    /// Records a commit for a transaction whose outcome was unknown.
    pub(super) fn resolve_unknown(&mut self, id: TransactionId, tau_commit: Timestamp) {
        if matches!(self.outcomes.get(&id), Some(Record::Unknown { .. })) {
            self.record_outcome(id, Record::Committed { tau_commit }, tau_commit);
        }
    }

    /// Refuses each waiting request for which `which` returns true. `which` receives the event that
    /// the request is waiting for.
    pub(super) fn fail_waiting(
        &mut self,
        which: impl Fn(WaitFor) -> bool,
        refusal: &Refusal,
        outputs: &mut Vec<Output>,
    ) {
        let (fail, still): (VecDeque<_>, VecDeque<_>) =
            std::mem::take(&mut self.waiting).into_iter().partition(|(event, _)| which(*event));
        self.waiting = still;
        for (_, waiter) in fail {
            invariant!(self, self.is_undecided(&waiter.id()), "no outcome is forgotten");
            // The waiting request has had no effect, so remove its outcome record. A retry of the
            // request can then be processed again.
            self.outcomes.remove(&waiter.id());
            match waiter {
                Waiter::Commit(request) => {
                    reply(outputs, request.id, Outcome::Refused(refusal.clone()));
                }
                Waiter::Prepare(prepare) => {
                    self.answer_prepare(&prepare, VoteAnswer::No(refusal.clone()), outputs);
                }
            }
        }
    }
}
