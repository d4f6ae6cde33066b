//! Single-shard commits, the steps that multi-shard commits share with them, and status queries.
//!
//! 1. A repeated request gets its recorded outcome.
//! 2. Admission control refuses the request if this node is not the leader, or is overloaded.
//! 3. Validation passes it, refuses it, or makes it wait for a fence.
//! 4. It gets a timestamp above all that are used, and its keys enter the conflict history.
//! 5. It joins the next journal entry. The reply follows when that entry is durable.
//!
//! # A crash, step by step
//!
//! The leader decides T at 1.2 s and crashes during the append. If the entry survives, the
//! successor's floor is at least 1.2 s, so it refuses every snapshot that could conflict with T,
//! and also a repeated T. If the entry is lost, T has not committed, and no client was told that it
//! had.
//!
//! Upholds: I1, D2, A1

use std::collections::VecDeque;

use protocol::adjudication::{ShardStatus, StatusQuery};
use protocol::run::CheckRun;
use protocol::transaction::{
    CommitRequest, ConflictClass, DecidedTransaction, Outcome, Refusal, SchemaUse,
};
use protocol::{ClockReading, Timestamp, TransactionId};

use super::events::{Output, reply, unknown_outcome};
use super::validation::{Footprint, Scope, Validation};
use super::{Adjudicator, PendingCommit, WaitFor, Waiter};
use crate::config::Mutation;
use crate::index_entries;
use crate::outcomes::Record;

impl Adjudicator {
    pub(super) fn on_commit(
        &mut self,
        now: ClockReading,
        request: CommitRequest,
        outputs: &mut Vec<Output>,
    ) {
        if self.answer_duplicate(&request.id, outputs) {
            return;
        }
        if let Err(refusal) = self.admit(now, request.tau_start) {
            return reply(outputs, request.id, Outcome::Refused(refusal));
        }
        self.outcomes.begin(request.id);
        self.try_commit(now, request, outputs);
    }

    /// Handles a repeated request. Returns `false` if the transaction is new. A transaction that is
    /// still in progress is answered when it ends.
    pub(super) fn answer_duplicate(&self, id: &TransactionId, outputs: &mut Vec<Output>) -> bool {
        if self.config.is_mutated(Mutation::ForgetOutcomes) {
            return false;
        }
        match self.outcomes.get(id) {
            None => return false,
            Some(Record::Running | Record::Appending { .. } | Record::OtherShardDecides { .. }) => {
            }
            Some(Record::Committed { tau_commit }) => {
                reply(outputs, *id, Outcome::Committed { tau_commit: *tau_commit });
            }
            Some(Record::Refused(refusal)) => {
                reply(outputs, *id, Outcome::Refused((**refusal).clone()));
            }
            Some(Record::Unknown { .. }) => reply(outputs, *id, unknown_outcome()),
        }
        true
    }

    /// Admission control for a new request. A refusal here is not recorded, so the same request may
    /// succeed later.
    pub(super) fn admit(&self, now: ClockReading, tau_start: Timestamp) -> Result<(), Refusal> {
        if !self.leading || self.is_draining() {
            return Err(Refusal::NOT_LEADER);
        }
        if self.batch.len() >= self.config.max_batch_transactions
            || self.batch_bytes >= self.config.max_batch_bytes
            || self.waiting.len() >= self.config.max_waiting
        {
            return Err(Refusal::unavailable("too many commits are in flight"));
        }
        if tau_start > now.latest.plus_nanos(self.config.max_ahead_nanos) {
            return Err(Refusal::unavailable("the snapshot is ahead of the adjudicator's clock"));
        }
        Ok(())
    }

    /// Checks a single-shard commit for conflicts, and then commits it, refuses it or makes it
    /// wait. The request has already passed admission control.
    pub(super) fn try_commit(
        &mut self,
        now: ClockReading,
        request: CommitRequest,
        outputs: &mut Vec<Output>,
    ) {
        let footprint = Footprint {
            id: request.id,
            tau_start: request.tau_start,
            ranges: &request.ranges,
            schema: &request.schema,
            scope: Scope::SingleShard,
        };
        let entries = index_entries::of_request(&request).map(|(entry, _)| entry);
        let validation = self.validate(&footprint, request.checked_keys(), entries);
        match validation {
            Validation::Refuse(refusal) => {
                if self.must_raise_ceiling_to_abort(request.tau_start, &refusal) {
                    let needed = now.latest.max(request.tau_start.next());
                    self.waiting.push_back((WaitFor::Ceiling, Waiter::Commit(request)));
                    return self.raise_ceiling(now, needed, outputs);
                }
                self.refuse(request.id, request.tau_start, refusal, outputs);
            }
            Validation::Wait(holder) => {
                self.waiting.push_back((WaitFor::Fence(holder), Waiter::Commit(request)));
            }
            Validation::Pass => {
                invariant!(
                    self,
                    request.tau_start >= self.floor,
                    "the conflict history covers the snapshot"
                );
                let tau_commit = self.issue_timestamp(now, request.tau_start, Timestamp::ZERO);
                let keys = request.writes.len() + request.row_deltas.len() + request.checks.len();
                if keys < self.config.min_run_keys {
                    self.record_each(now, request.checked_keys(), tau_commit, request.id);
                } else {
                    // Copy the keys, so that the conflict history does not keep the values alive.
                    self.record_keys(
                        now,
                        &request.checked_keys().collect(),
                        tau_commit,
                        request.id,
                    );
                }
                self.entries.record(
                    index_entries::of_request(&request).map(|(entry, _)| entry),
                    (tau_commit, request.id),
                    self.history_cutoff(now),
                );
                self.record_schema(&request.schema, tau_commit);
                let decided = DecidedTransaction {
                    id: request.id,
                    tau_start: request.tau_start,
                    tau_commit,
                    writes: request.writes.into(),
                    row_deltas: request.row_deltas,
                };
                self.add_to_batch(decided, outputs);
            }
        }
    }

    /// Chooses the next commit timestamp and marks it as used.
    pub(super) fn issue_timestamp(
        &mut self,
        now: ClockReading,
        tau_start: Timestamp,
        minimum: Timestamp,
    ) -> Timestamp {
        let lowest_unused = if self.config.is_mutated(Mutation::ReuseTimestamp) {
            self.highest_used
        } else {
            self.highest_used.next()
        };
        let tau_commit = now
            .earliest
            .plus_nanos(self.lead_nanos)
            .max(tau_start.next())
            .max(lowest_unused)
            .max(minimum);
        self.highest_used = self.highest_used.max(tau_commit);
        tau_commit
    }

    /// Adds a decided transaction to the next journal entry.
    pub(super) fn add_to_batch(&mut self, decided: DecidedTransaction, outputs: &mut Vec<Output>) {
        let (id, tau_commit) = (decided.id, decided.tau_commit);
        // Every replica stops at an entry whose commits are out of order, so these rules are
        // checked before the entry is proposed.
        invariant!(self, self.leading, "only a leader decides");
        invariant!(self, self.is_undecided(&id), "a transaction is decided once");
        invariant!(self, tau_commit > decided.tau_start, "a commit follows its snapshot");
        invariant!(
            self,
            tau_commit > self.highest_final,
            "a commit is above every closed timestamp and durable commit"
        );
        invariant!(
            self,
            tau_commit > self.last_not_durable(Timestamp::MAX),
            "commits are appended in timestamp order"
        );
        self.outcomes.appending(id, tau_commit);
        self.batch_bytes += decided.size_bytes();
        self.batch_pending.push(PendingCommit {
            id,
            tau_commit,
            floor_if_refused: decided.tau_start.next(),
        });
        self.batch.push(decided);
        if self.config.is_mutated(Mutation::AcknowledgeBeforeDurable) {
            reply(outputs, id, Outcome::Committed { tau_commit });
        }
        if self.batch.len() >= self.config.max_batch_transactions
            || self.batch_bytes >= self.config.max_batch_bytes
        {
            self.flush(outputs);
        }
    }

    /// Records the keys of a commit in the conflict history, as one run if there are enough of them.
    pub(super) fn record_keys(
        &mut self,
        now: ClockReading,
        keys: &CheckRun,
        tau_commit: Timestamp,
        writer: TransactionId,
    ) {
        if keys.len() < self.config.min_run_keys {
            return self.record_each(now, keys.iter(), tau_commit, writer);
        }
        let cutoff = self.history_cutoff(now);
        let floor = self.history.record_run(keys, tau_commit, writer, cutoff);
        self.floor = self.floor.max(floor.unwrap_or_default());
    }

    pub(super) fn record_each<'a>(
        &mut self,
        now: ClockReading,
        keys: impl Iterator<Item = (&'a [u8], ConflictClass)>,
        tau_commit: Timestamp,
        writer: TransactionId,
    ) {
        let cutoff = self.history_cutoff(now);
        for (key, class) in keys {
            let floor = self.history.record(key, class, tau_commit, writer, cutoff);
            self.floor = self.floor.max(floor.unwrap_or_default());
        }
    }

    pub(super) fn history_cutoff(&self, now: ClockReading) -> Timestamp {
        now.earliest.minus_nanos(self.config.history_age_nanos)
    }

    pub(super) fn record_schema(&mut self, schema: &[SchemaUse], tau_commit: Timestamp) {
        for used in schema {
            let floor = self.schema.record(*used, tau_commit);
            self.floor = self.floor.max(floor.unwrap_or_default());
        }
    }

    /// Records the refusal and replies to the coordinator.
    pub(super) fn refuse(
        &mut self,
        id: TransactionId,
        tau_start: Timestamp,
        refusal: Refusal,
        outputs: &mut Vec<Output>,
    ) {
        invariant!(self, self.is_undecided(&id), "only an undecided transaction is refused");
        invariant!(
            self,
            tau_start < self.ceiling || matches!(refusal, Refusal::TooOld { .. }),
            "no later leader can commit an aborted transaction"
        );
        self.record_outcome(id, Record::Refused(Box::new(refusal.clone())), tau_start.next());
        reply(outputs, id, Outcome::Refused(refusal));
    }

    pub(super) fn is_undecided(&self, id: &TransactionId) -> bool {
        matches!(self.outcomes.get(id), Some(Record::Running))
    }

    pub(super) fn record_outcome(&mut self, id: TransactionId, record: Record, floor: Timestamp) {
        let eviction_floor = self.outcomes.finish(id, record, floor);
        self.floor = self.floor.max(eviction_floor.unwrap_or_default());
    }

    /// Validates again the requests that were waiting for `event`.
    pub(super) fn retry_waiters(
        &mut self,
        now: ClockReading,
        event: WaitFor,
        outputs: &mut Vec<Output>,
    ) {
        if !self.waiting.iter().any(|(waits_for, _)| *waits_for == event) {
            return;
        }
        let (free, still): (VecDeque<_>, VecDeque<_>) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|(waits_for, _)| *waits_for == event);
        self.waiting = still;
        for (_, waiter) in free {
            match waiter {
                Waiter::Commit(request) => self.try_commit(now, request, outputs),
                Waiter::Prepare(prepare) => self.try_prepare(now, prepare, outputs),
            }
        }
    }

    /// Answers a coordinator that asks for a transaction's outcome because the reply to its commit
    /// request was lost. The answer *not committed* must be final. So the shard gives that answer
    /// only if it has recorded a final refusal of the transaction, or if no earlier or later leader
    /// can commit the transaction (`has_abort_authority`).
    pub(super) fn on_status_query(
        &mut self,
        now: ClockReading,
        query: StatusQuery,
        outputs: &mut Vec<Output>,
    ) {
        let id = query.id;
        // Three kinds of recorded refusal are not final by themselves: `Unavailable`, `TooOld` and
        // `DiskFull`. They may be from an earlier term, and another leader may since have committed
        // a resent copy of the request. They prove an abort only if no other leader can commit the
        // transaction, which `has_abort_authority` checks.
        let has_abort_authority = query.tau_start.is_some_and(|tau| self.has_abort_authority(tau));
        let status = match self.outcomes.get(&id) {
            Some(Record::Committed { tau_commit }) => {
                ShardStatus::Committed { tau_commit: *tau_commit }
            }
            Some(Record::Refused(refusal)) => match **refusal {
                Refusal::TooOld { .. } | Refusal::Unavailable { .. } | Refusal::DiskFull
                    if !has_abort_authority =>
                {
                    ShardStatus::Unknown
                }
                _ => ShardStatus::NotCommitted,
            },
            Some(Record::Running) => match self.fences.get(&id) {
                Some(prepared) if prepared.deciding_shard != self.shard => {
                    ShardStatus::OtherShardDecides { deciding_shard: prepared.deciding_shard }
                }
                _ => ShardStatus::InProgress,
            },
            Some(Record::Appending { .. }) => ShardStatus::InProgress,
            // The result of the transaction's append is unknown, but `has_abort_authority` shows
            // that the append never became durable. A durable append would imply `tau_commit <=
            // floor`, whereas `has_abort_authority` implies that `floor` is at most `tau_start`,
            // which is below `tau_commit`.
            Some(Record::Unknown { .. }) if has_abort_authority => ShardStatus::NotCommitted,
            Some(Record::Unknown { .. }) => ShardStatus::Unknown,
            Some(Record::OtherShardDecides { deciding_shard }) => {
                ShardStatus::OtherShardDecides { deciding_shard: *deciding_shard }
            }
            None => match query.tau_start {
                // No leader has committed the transaction. Record a refusal, so that a delayed
                // commit request cannot commit it later.
                Some(tau_start) if self.has_abort_authority(tau_start) => {
                    let record = Record::Refused(Box::new(Refusal::Expired));
                    self.record_outcome(id, record, tau_start.next());
                    ShardStatus::NotCommitted
                }
                // The shard cannot yet guarantee that no later leader will commit the transaction.
                // Raise the ceiling above `tau_start`, so that the next query gets a final answer.
                Some(tau_start) if self.leading && tau_start >= self.floor => {
                    self.raise_ceiling(now, now.latest.max(tau_start.next()), outputs);
                    ShardStatus::InProgress
                }
                _ => ShardStatus::Unknown,
            },
        };
        self.transfer.has_answered_unknown |=
            !self.leading && query.tau_start.is_some() && status == ShardStatus::Unknown;
        outputs.push(Output::Status { id, status });
    }
}
