//! Multi-shard commits: prepare, vote and decision, and recovery from the loss of any of them.
//!
//! # Rules
//!
//! A *participant* validates its keys, fences them, and votes yes for every `tau_commit` in
//! `minimum..=tau_max`.
//!
//! - `minimum` is above every timestamp that the participant has used. So a writer commits after
//!   each reader that this shard has accepted (`Relation::Later`).
//! - The fence blocks every transaction whose validation depends on the outcome. It is released
//!   only when the outcome is recorded, or when the keys are assumed written at `tau_max`. That
//!   assumption is always safe: a snapshot at or after `tau_max` includes the transaction, and an
//!   earlier snapshot is refused.
//! - `tau_max` is at most the participant's durable ceiling, which becomes its successor's floor.
//!   So a crash has the same effect as that assumption, although the successor knows nothing of the
//!   vote.
//! - A vote does not limit the participant's closed timestamps, because the transaction goes into
//!   another journal.
//!
//! The *deciding shard* chooses `tau_commit` above all timestamps that it has closed. From then on
//! the transaction counts as in flight, so no timestamp at or above `tau_commit` is closed until
//! the entry is durable ([`Adjudicator::first_not_durable`]). Before the decision it may close any
//! timestamp; if it closes the lowest `tau_max`, the transaction aborts. A reader waits for a
//! closed timestamp from every journal, so it does not matter which journal holds the transaction.
//!
//! An *abort* releases fences without a durable record, so it must be final: no other leader of the
//! deciding shard may ever commit the transaction.
//!
//! - `floor <= tau_start` rules out predecessors, which committed nothing above the floor. Below
//!   the floor, the deciding shard replies *too old* and sends nothing to the participants, which
//!   may be waiting for its predecessor's decision.
//! - `tau_start < ceiling` rules out successors, whose floor is at least the ceiling. If the
//!   ceiling is too low, the leader raises it first, which a deposed leader cannot do.
//!
//! The same two conditions apply to refusals of single-shard commits, because clients rely on them.
//!
//! The decision is sent together with the append, not after it. If the append is then lost,
//! participants record writes that never happened, which can only cause extra aborts. Status
//! queries therefore go to the deciding shard.
//!
//! # A crash, step by step
//!
//! Shard 0 decides T, which writes key a on shard 0 and key b on shard 1. Shard 1 votes yes up to
//! 1.9 s and crashes. Its successor reads the ceiling, 1.9 s, from the journal and takes it as its
//! floor. Shard 0 commits T at 1.2 s.
//!
//! U, with a snapshot at 1.0 s, writes b and is refused, because it is below the floor. V, with a
//! snapshot at 2.0 s, has seen T. Had T been allowed to commit at 2.1 s, above `tau_max`, then V
//! could have overwritten b without seeing T's write.
//!
//! Upholds: I1, I2, D2, F1, F2

use protocol::adjudication::{
    DecidingPart, Decision, Prepare, ShardMessage, Verdict, Vote, VoteAnswer,
};
use protocol::transaction::{DecidedTransaction, Outcome, Refusal, Unavailability};
use protocol::{ClockReading, ShardId, Timestamp, TransactionId};

use super::events::{Output, reply};
use super::validation::{Footprint, Scope, Validation};
use super::{Adjudicator, WaitFor, Waiter};
use crate::config::Mutation;
use crate::fences::{FenceMode, Phase, Prepared, VoteTally};
use crate::index_entries::is_entry;
use crate::outcomes::Record;

impl Adjudicator {
    pub(super) fn on_prepare(
        &mut self,
        now: ClockReading,
        prepare: Prepare,
        outputs: &mut Vec<Output>,
    ) {
        if self.answer_duplicate_prepare(&prepare, outputs) {
            return;
        }
        if self.is_draining() && prepare.deciding_part.is_some() {
            // Refuse with *not leader* and record no abort, because the coordinator resends the
            // same request to the next leader.
            return reply(outputs, prepare.id, Outcome::Refused(Refusal::NOT_LEADER));
        }
        let has_room = self.fences.len() < self.config.max_prepared;
        let admitted = match self.admit(now, prepare.tau_start) {
            Ok(()) if !has_room => Err(Refusal::unavailable("too many transactions are prepared")),
            other => other,
        };
        if let Err(refusal) = admitted {
            return self.answer_prepare(&prepare, VoteAnswer::No(refusal), outputs);
        }
        self.outcomes.begin(prepare.id);
        self.try_prepare(now, prepare, outputs);
    }

    /// Handles a repeated prepare. Returns `false` if the transaction is new.
    fn answer_duplicate_prepare(&mut self, prepare: &Prepare, outputs: &mut Vec<Output>) -> bool {
        if prepare.deciding_part.is_some() {
            return self.answer_duplicate(&prepare.id, outputs);
        }
        let answer = match self.outcomes.get(&prepare.id) {
            None => return false,
            Some(Record::Refused(refusal)) => VoteAnswer::No((**refusal).clone()),
            Some(Record::Running) => match self.fences.get(&prepare.id) {
                Some(prepared) => {
                    VoteAnswer::Yes { minimum: prepared.minimum, tau_max: prepared.tau_max }
                }
                None => return true,
            },
            Some(_) => return true,
        };
        self.answer_prepare(prepare, answer, outputs);
        true
    }

    /// Sends this shard's vote to the deciding shard. If this shard is itself the deciding shard, a
    /// "no" vote refuses the transaction at once.
    pub(super) fn answer_prepare(
        &mut self,
        prepare: &Prepare,
        answer: VoteAnswer,
        outputs: &mut Vec<Output>,
    ) {
        match (&prepare.deciding_part, answer) {
            (Some(part), VoteAnswer::No(refusal)) => {
                if self.has_abort_authority(prepare.tau_start)
                    || self.config.is_mutated(Mutation::AbortWithoutAuthority)
                {
                    let record = Record::Refused(Box::new(refusal.clone()));
                    self.record_outcome(prepare.id, record, prepare.tau_start.next());
                    send_decision(&part.participants, prepare.id, Verdict::Aborted, outputs);
                }
                self.early_votes.remove(&prepare.id);
                reply(outputs, prepare.id, Outcome::Refused(refusal));
            }
            (Some(_), VoteAnswer::Yes { .. }) => {}
            (None, answer) => {
                let vote = Vote { id: prepare.id, from: self.shard, answer };
                let message = ShardMessage::Vote(vote);
                outputs.push(Output::Send { to: prepare.deciding_shard, message });
            }
        }
    }

    /// Checks a prepare request for conflicts, and then votes on it or makes it wait. The request
    /// has already passed admission control.
    pub(super) fn try_prepare(
        &mut self,
        now: ClockReading,
        prepare: Prepare,
        outputs: &mut Vec<Output>,
    ) {
        let footprint = Footprint {
            id: prepare.id,
            tau_start: prepare.tau_start,
            ranges: &prepare.part.ranges,
            schema: &prepare.part.schema,
            scope: Scope::MultiShard,
        };
        let keys = prepare.part.keys.iter().filter(|key| !is_entry(key));
        let entries = prepare.part.keys.iter().filter(is_entry).map(|(key, _)| key);
        let validation = self.validate(&footprint, keys, entries);
        match validation {
            Validation::Refuse(refusal) => {
                if prepare.deciding_part.is_some()
                    && self.must_raise_ceiling_to_abort(prepare.tau_start, &refusal)
                {
                    let needed = now.latest.max(prepare.tau_start.next());
                    self.waiting.push_back((WaitFor::Ceiling, Waiter::Prepare(prepare)));
                    return self.raise_ceiling(now, needed, outputs);
                }
                let record = Record::Refused(Box::new(refusal.clone()));
                self.record_outcome(prepare.id, record, prepare.tau_start.next());
                self.answer_prepare(&prepare, VoteAnswer::No(refusal), outputs);
            }
            Validation::Wait(holder) => {
                self.waiting.push_back((WaitFor::Fence(holder), Waiter::Prepare(prepare)));
            }
            Validation::Pass => {
                let minimum =
                    now.earliest.max(prepare.tau_start.next()).max(self.highest_used.next());
                // A vote cannot permit timestamps above the ceiling. If the ceiling leaves no room
                // for the commit timestamp that the deciding shard will choose, raise the ceiling
                // before voting. Assume that the deciding shard chooses timestamps as far ahead of
                // the clock (`lead_nanos`) as this shard does.
                let needed = now.latest.plus_nanos(self.lead_nanos).max(minimum);
                if self.ceiling < needed.plus_nanos(self.vote_room()) {
                    self.waiting.push_back((WaitFor::Ceiling, Waiter::Prepare(prepare)));
                    return self.raise_ceiling(now, needed, outputs);
                }
                self.vote_yes(now, prepare, minimum, outputs);
            }
        }
    }

    fn vote_yes(
        &mut self,
        now: ClockReading,
        prepare: Prepare,
        minimum: Timestamp,
        outputs: &mut Vec<Output>,
    ) {
        let (id, tau_max) = (prepare.id, self.ceiling);
        invariant!(
            self,
            prepare.tau_start >= self.floor,
            "the conflict history covers the snapshot"
        );
        invariant!(
            self,
            minimum > prepare.tau_start.max(self.highest_final),
            "a vote permits only timestamps above the snapshot and all closed ones"
        );
        invariant!(self, minimum <= tau_max, "a vote fits under the durable ceiling");
        invariant!(
            self,
            self.is_undecided(&id) && self.fences.get(&id).is_none(),
            "a leader votes once for a transaction"
        );
        let mode = if self.config.is_mutated(Mutation::DropFence) {
            FenceMode::VoteOnly
        } else if prepare.part.keys.len() >= self.config.min_run_keys {
            FenceMode::Run
        } else {
            FenceMode::Keys
        };
        self.answer_prepare(&prepare, VoteAnswer::Yes { minimum, tau_max }, outputs);
        let tally = prepare.deciding_part.map(|part| VoteTally {
            part,
            votes: [(self.shard, (minimum, tau_max))].into_iter().collect(),
        });
        let is_deciding = tally.is_some();
        let prepared = Prepared {
            id,
            tau_start: prepare.tau_start,
            deciding_shard: prepare.deciding_shard,
            part: prepare.part,
            minimum,
            tau_max,
            phase: Phase::Held,
            tally,
        };
        self.fences.place(prepared, mode);
        if is_deciding {
            for vote in self.early_votes.remove(&id).unwrap_or_default() {
                self.on_vote(now, vote, outputs);
            }
            self.decide_if_complete(now, id, outputs);
        }
    }

    // The methods below handle a multi-shard transaction on its deciding shard.

    pub(super) fn on_vote(&mut self, now: ClockReading, vote: Vote, outputs: &mut Vec<Output>) {
        if !self.leading {
            return;
        }
        let deciding = self
            .fences
            .get_mut(&vote.id)
            .and_then(|prepared| prepared.tally.as_mut().map(|tally| (prepared.tau_start, tally)));
        let Some((tau_start, tally)) = deciding else {
            return self.vote_without_prepare(vote, outputs);
        };
        if !tally.part.participants.contains(&vote.from) {
            return;
        }
        match vote.answer {
            VoteAnswer::Yes { minimum, tau_max } => {
                tally.votes.entry(vote.from).or_insert((minimum, tau_max));
                self.decide_if_complete(now, vote.id, outputs);
            }
            VoteAnswer::No(refusal) => {
                // Report a participant's *not leader* refusal as *unavailable*. On *not leader* the
                // coordinator would resend the request, which cannot succeed because this shard
                // records the abort.
                let refusal = if refusal == Refusal::NOT_LEADER {
                    Refusal::Unavailable { reason: Unavailability::LeadershipLost }
                } else {
                    refusal
                };
                self.abort(now, vote.id, tau_start, refusal, outputs);
            }
        }
    }

    /// Handles a vote that reaches the deciding shard while it is not collecting votes for that
    /// transaction. Either the vote has overtaken this shard's own prepare request, or the voter
    /// has missed the decision.
    fn vote_without_prepare(&mut self, vote: Vote, outputs: &mut Vec<Output>) {
        let verdict = match self.outcomes.get(&vote.id) {
            Some(Record::Appending { tau_commit } | Record::Committed { tau_commit }) => {
                Verdict::Committed { tau_commit: *tau_commit }
            }
            // Send no decision for a transaction that was refused as too old, because a previous
            // leader may have committed it.
            Some(Record::Refused(refusal)) if matches!(**refusal, Refusal::TooOld { .. }) => return,
            Some(Record::Refused(_)) => Verdict::Aborted,
            Some(Record::Unknown { .. } | Record::OtherShardDecides { .. }) => return,
            Some(Record::Running) | None => {
                let known = self.early_votes.contains_key(&vote.id);
                if !known && self.early_votes.len() >= self.config.max_early_votes {
                    self.early_votes.pop_first();
                }
                let votes = self.early_votes.entry(vote.id).or_default();
                if votes.iter().all(|other| other.from != vote.from) {
                    votes.push(vote);
                }
                return;
            }
        };
        send_decision(&[vote.from], vote.id, verdict, outputs);
    }

    /// Does nothing until all participants have voted yes. Then commits at a timestamp that every
    /// vote permits, or aborts if there is no such timestamp.
    fn decide_if_complete(
        &mut self,
        now: ClockReading,
        id: TransactionId,
        outputs: &mut Vec<Output>,
    ) {
        let Some(prepared) = self.fences.get(&id) else { return };
        let Some(tally) = &prepared.tally else { return };
        if tally.votes.len() <= tally.part.participants.len() {
            return;
        }
        let has_voted = |shard| tally.votes.contains_key(shard);
        invariant!(
            self,
            has_voted(&self.shard) && tally.part.participants.iter().all(has_voted),
            "a commit needs the vote of every participant"
        );
        let tau_start = prepared.tau_start;
        let minimum = tally.votes.values().map(|(minimum, _)| *minimum).max().unwrap_or_default();
        let limit = tally.votes.values().map(|(_, tau_max)| *tau_max).min().unwrap_or_default();
        let before = self.highest_used;
        let tau_commit = self.issue_timestamp(now, tau_start, minimum);
        if tau_commit > limit && !self.config.is_mutated(Mutation::IgnoreTauMax) {
            self.highest_used = before;
            return self.abort(now, id, tau_start, Refusal::Expired, outputs);
        }
        invariant!(
            self,
            (minimum..=limit.min(self.ceiling)).contains(&tau_commit),
            "a commit is within every vote, and under the ceiling"
        );
        let prepared = self.fences.remove(&id).expect("a fence stays until the decision");
        self.record_part(now, &prepared, tau_commit);
        let tally = prepared.tally.expect("the deciding shard has the votes");
        let verdict = Verdict::Committed { tau_commit };
        send_decision(&tally.part.participants, id, verdict, outputs);
        let DecidingPart { writes, row_deltas, .. } = tally.part;
        self.add_to_batch(
            DecidedTransaction { id, tau_start, tau_commit, writes, row_deltas },
            outputs,
        );
        self.retry_waiters(now, WaitFor::Fence(id), outputs);
    }

    fn abort(
        &mut self,
        now: ClockReading,
        id: TransactionId,
        tau_start: Timestamp,
        refusal: Refusal,
        outputs: &mut Vec<Output>,
    ) {
        if let Some(tally) = self.fences.remove(&id).and_then(|prepared| prepared.tally) {
            send_decision(&tally.part.participants, id, Verdict::Aborted, outputs);
        }
        self.refuse(id, tau_start, refusal, outputs);
        self.retry_waiters(now, WaitFor::Fence(id), outputs);
    }

    /// Called on stepping down. Aborts the prepared transactions for which this is the deciding
    /// shard. The fences of all other prepared transactions are dropped, because the next leader's
    /// floor gives the same protection.
    pub(super) fn abort_prepared(&mut self, refusal: &Refusal, outputs: &mut Vec<Output>) {
        for prepared in self.fences.clear() {
            match prepared.tally {
                Some(tally) => {
                    send_decision(&tally.part.participants, prepared.id, Verdict::Aborted, outputs);
                    self.refuse(prepared.id, prepared.tau_start, refusal.clone(), outputs);
                }
                None => {
                    let record =
                        Record::OtherShardDecides { deciding_shard: prepared.deciding_shard };
                    self.record_outcome(prepared.id, record, Timestamp::ZERO);
                }
            }
        }
    }

    // The methods below handle a multi-shard transaction on a shard that votes on it but does not
    // decide it.

    pub(super) fn on_decision(
        &mut self,
        now: ClockReading,
        decision: Decision,
        outputs: &mut Vec<Output>,
    ) {
        if !self.leading {
            return;
        }
        match self.fences.get(&decision.id) {
            Some(prepared) if prepared.tally.is_some() => {}
            Some(_) => self.resolve_vote(now, decision.id, decision.verdict, outputs),
            None if decision.verdict == Verdict::Aborted => self.abort_before_vote(decision.id),
            None => {}
        }
    }

    /// Records an abort that arrives before this shard has voted. The prepare request is either in
    /// this shard's wait queue or has not arrived yet.
    fn abort_before_vote(&mut self, id: TransactionId) {
        let waiting = self.waiting.iter().position(|(_, waiter)| match waiter {
            Waiter::Prepare(prepare) => prepare.id == id && prepare.deciding_part.is_none(),
            Waiter::Commit(_) => false,
        });
        if let Some(index) = waiting {
            self.waiting.remove(index);
        } else if self.outcomes.get(&id).is_some() {
            return;
        }
        let record = Record::Refused(Box::new(Refusal::Expired));
        self.record_outcome(id, record, Timestamp::ZERO);
    }

    /// Applies the outcome of a transaction that this shard voted for, and releases its fences.
    fn resolve_vote(
        &mut self,
        now: ClockReading,
        id: TransactionId,
        verdict: Verdict,
        outputs: &mut Vec<Output>,
    ) {
        let Some(prepared) = self.fences.remove(&id) else { return };
        invariant!(self, prepared.tally.is_none(), "the deciding shard accepts no other decision");
        invariant!(self, self.is_undecided(&id), "a fenced transaction has no outcome yet");
        let record = match verdict {
            Verdict::Committed { tau_commit } => {
                self.highest_used = self.highest_used.max(tau_commit);
                self.record_part(now, &prepared, tau_commit);
                Record::OtherShardDecides { deciding_shard: prepared.deciding_shard }
            }
            Verdict::Aborted => Record::Refused(Box::new(Refusal::Expired)),
        };
        self.record_outcome(id, record, prepared.tau_start.next());
        self.retry_waiters(now, WaitFor::Fence(id), outputs);
    }

    fn record_part(&mut self, now: ClockReading, prepared: &Prepared, tau_commit: Timestamp) {
        let (keys, cutoff) = (&prepared.part.keys, self.history_cutoff(now));
        let entries = keys.iter().filter(is_entry).map(|(key, _)| key);
        self.entries.record(entries, (tau_commit, prepared.id), cutoff);
        let checked = keys.iter().filter(|key| !is_entry(key));
        match checked.clone().count() {
            all if all == keys.len() => self.record_keys(now, keys, tau_commit, prepared.id),
            few if few < self.config.min_run_keys => {
                self.record_each(now, checked, tau_commit, prepared.id);
            }
            _ => self.record_keys(now, &checked.collect(), tau_commit, prepared.id),
        }
        self.record_schema(&prepared.part.schema, tau_commit);
    }

    /// Handles the transactions that are still undecided at their deadline. If this is the deciding
    /// shard, it aborts the transaction. Otherwise it assumes that the transaction wrote its keys
    /// at `tau_max`.
    pub(super) fn expire_votes(&mut self, now: ClockReading, outputs: &mut Vec<Output>) {
        while let Some(id) = self.fences.overdue(now.earliest) {
            let prepared = self.fences.get(&id).expect("a deadline belongs to a vote");
            let (tau_start, tau_max) = (prepared.tau_start, prepared.tau_max);
            invariant!(self, now.earliest > tau_max, "a vote is kept until its tau_max has passed");
            if prepared.tally.is_some() {
                self.abort(now, id, tau_start, Refusal::Expired, outputs);
            } else if self.config.is_mutated(Mutation::AbortOnLostDecision) {
                self.resolve_vote(now, id, Verdict::Aborted, outputs);
            } else if prepared.phase == Phase::Held {
                let keep_until = tau_max.plus_nanos(self.config.assumed_keep_nanos);
                self.fences.postpone(id, tau_max, keep_until);
                if let Some(prepared) = self.fences.get_mut(&id) {
                    prepared.phase = Phase::Assumed;
                }
                self.highest_used = self.highest_used.max(tau_max);
                self.retry_waiters(now, WaitFor::Fence(id), outputs);
            } else {
                // Neither the deciding shard nor the crossbar has reported the outcome. Assume that
                // the transaction committed, and record its keys in the conflict history as written
                // at `tau_max`.
                self.resolve_vote(now, id, Verdict::Committed { tau_commit: tau_max }, outputs);
            }
        }
    }

    /// Learns from the crossbar's deliveries whether the transactions that this shard voted for
    /// have committed, in case their decision messages were lost.
    ///
    /// This shard receives no deliveries while it has no undecided vote. So it treats a transaction
    /// as aborted only if it has seen an unbroken sequence of deliveries that covers every commit
    /// timestamp that the transaction could have.
    pub(super) fn on_delivered(
        &mut self,
        now: ClockReading,
        after: Timestamp,
        up_to: Timestamp,
        committed: Vec<(TransactionId, Timestamp)>,
        outputs: &mut Vec<Output>,
    ) {
        for (id, tau_commit) in committed {
            self.resolve_unknown(id, tau_commit);
            if self.fences.get(&id).is_some_and(|prepared| prepared.tally.is_none()) {
                self.resolve_vote(now, id, Verdict::Committed { tau_commit }, outputs);
            }
        }
        if after > self.delivered_up_to || up_to < self.delivered_after {
            self.delivered_after = after;
            self.delivered_up_to = up_to;
        } else {
            self.delivered_after = self.delivered_after.min(after);
            self.delivered_up_to = self.delivered_up_to.max(up_to);
        }
        let absent: Vec<TransactionId> = self
            .fences
            .all()
            .filter(|prepared| {
                prepared.tally.is_none()
                    && self.delivered_after < prepared.minimum
                    && self.delivered_up_to >= prepared.tau_max
            })
            .map(|prepared| prepared.id)
            .collect();
        for id in absent {
            self.resolve_vote(now, id, Verdict::Aborted, outputs);
        }
    }
}

fn send_decision(
    participants: &[ShardId],
    id: TransactionId,
    verdict: Verdict,
    outputs: &mut Vec<Output>,
) {
    for to in participants {
        let message = ShardMessage::Decision(Decision { id, verdict });
        outputs.push(Output::Send { to: *to, message });
    }
}
