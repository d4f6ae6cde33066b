//! Closed timestamps, and the durable ceiling that bounds them.
//!
//! Closing H at position P guarantees that every entry after P has only commits above H.
//!
//! | rule | who can then add no commit at or below H after P |
//! | --- | --- |
//! | closing raises `highest_used`, which every new commit must exceed, to H | this leader, with a new commit |
//! | the answer waits until all commits up to H are durable, and so at or before P | this leader, with a commit already in flight |
//! | H is at most the durable ceiling, which becomes the successor's floor | any later leader |
//!
//! A request to close a timestamp raises `highest_used` at once, even if its answer has to wait.
//! Otherwise a stream of new commits could delay the answer forever.
//!
//! The ceiling is raised on demand: when a closed timestamp or a vote does not fit under it, and
//! early when a closed timestamp comes near it, so that steady traffic never waits. An idle
//! adjudicator appends nothing. With a distant quorum, the distances grow with the append latency:
//!
//! | distance to the ceiling | must cover |
//! | --- | --- |
//! | a vote's room | the way of the other prepares and votes to the deciding shard: one round trip |
//! | the room at which it is renewed | a vote's room, and the append of the new ceiling |
//! | a new ceiling's stride | that room, and its own append, during which no other ceiling is appended |
//!
//! A request from a distant node costs a round trip. So while there are readers, commit timestamps
//! run ahead of the clock by the *timestamp lead*, and the timestamps below them are closed and
//! sent to the readers' nodes without a request. `timestamp_lead` chooses the lead, and `push`
//! sends the results.
//!
//! # A crash, step by step
//!
//! Leader A has a durable ceiling of 1.6 s. It closes 1.3 s, which needs no append, and crashes.
//! Its successor B does not know about 1.3 s. But B reads the ceiling from the journal and commits
//! only above 1.6 s, so a reader at 1.3 s has missed nothing.
//!
//! Upholds: I2, F2

use protocol::adjudication::{CloseTimestampError, ClosedTimestamp, PushedClosedTimestamp};
use protocol::journal::JournalEntry;
use protocol::transaction::Unavailability;
use protocol::{ClockReading, Timestamp};

use super::events::{Input, Output};
use super::{Adjudicator, PendingAppend};
use crate::config::{CLOSING_STRIDE_NANOS, Mutation};

/// The commit timestamps for which a shard can vote without a new ceiling.
#[derive(Clone, Copy)]
pub(crate) struct VoteRange {
    lead_nanos: u64,
    highest_used: Timestamp,
    /// The ceiling, less a vote's room.
    limit: Timestamp,
}

impl VoteRange {
    /// The commit timestamp that the shard would choose now.
    pub fn expected(self, now: ClockReading) -> Timestamp {
        now.latest.plus_nanos(self.lead_nanos).max(self.highest_used.next())
    }

    /// Whether the shard could vote now, if another one needs a timestamp of `at_least`.
    pub fn has_room(self, now: ClockReading, at_least: Timestamp) -> bool {
        self.expected(now).max(at_least) <= self.limit
    }
}

impl Adjudicator {
    pub(super) fn close_timestamp(
        &mut self,
        now: ClockReading,
        token: u64,
        at_least: Timestamp,
        outputs: &mut Vec<Output>,
    ) {
        let at_most = now.latest.plus_nanos(self.config.max_ahead_nanos).max(self.ceiling);
        let error = if !self.leading {
            Some(unavailable(&Unavailability::NotLeader.to_string()))
        } else if at_least > at_most {
            Some(CloseTimestampError::TooFarAhead { at_most })
        } else if self.close_requests.len() >= self.config.max_close_requests {
            Some(unavailable("too many closed timestamp requests"))
        } else {
            None
        };
        if let Some(error) = error {
            return outputs.push(Output::Closed { token, answer: Err(error) });
        }
        if !self.config.is_mutated(Mutation::CloseOverInFlight) {
            self.highest_used = self.highest_used.max(at_least);
        }
        self.close_requests.push((token, at_least));
        self.answer_close_requests(now, outputs);
    }

    /// Processes [`Input::CloseTimestamp`] if its only output is the closed timestamp. Otherwise
    /// changes nothing and returns `None`. A caller can thus close an idle shard's timestamp without
    /// being able to append to its journal.
    pub fn close_if_idle(
        &mut self,
        now: ClockReading,
        at_least: Timestamp,
    ) -> Option<ClosedTimestamp> {
        let highest = at_least.max(now.earliest.plus_nanos(self.lead_nanos));
        let is_idle = self.leading
            && !self.is_stepping
            && !self.is_draining()
            && self.close_requests.is_empty()
            && self.config.max_close_requests > 0
            && self.first_not_durable().is_none_or(|first| first > at_least)
            && highest <= self.ceiling
            && (self.is_raising_ceiling || !self.is_near_ceiling(highest));
        if !is_idle {
            return None;
        }
        let mut outputs = Vec::new();
        self.step(now, Input::CloseTimestamp { token: 0, at_least }, &mut outputs);
        match outputs[..] {
            [Output::Closed { answer: Ok(closed), .. }] => Some(closed),
            _ => unreachable!("an idle shard only answers: {outputs:?}"),
        }
    }

    /// Answers each waiting request to close a timestamp, if that timestamp can now be closed.
    pub(super) fn answer_close_requests(&mut self, now: ClockReading, outputs: &mut Vec<Output>) {
        if self.close_requests.is_empty() {
            return;
        }
        let mut first_not_durable = self.first_not_durable();
        if self.config.is_mutated(Mutation::CloseOverInFlight) {
            first_not_durable = None;
        }
        let ignores_ceiling = self.config.is_mutated(Mutation::CloseAboveCeiling);
        let mut needed = None;
        let mut still_waiting = Vec::new();
        for (token, at_least) in std::mem::take(&mut self.close_requests) {
            if at_least > self.ceiling && !ignores_ceiling {
                needed = needed.max(Some(at_least));
                still_waiting.push((token, at_least));
                continue;
            }
            if first_not_durable.is_some_and(|first| first <= at_least) {
                still_waiting.push((token, at_least));
                continue;
            }
            // Close a later timestamp than was requested if that delays no commit. A new commit's
            // timestamp is at least the clock plus `lead_nanos`, so it is above `closable` anyway.
            let closable = now.earliest.plus_nanos(self.lead_nanos).previous();
            let mut up_to = at_least.max(closable.min(self.ceiling));
            if let Some(first) = first_not_durable {
                up_to = up_to.min(first.previous());
            }
            self.highest_used = self.highest_used.max(up_to);
            invariant!(self, up_to >= at_least, "an answer closes the requested timestamp");
            invariant!(
                self,
                self.last_not_durable(up_to) == Timestamp::ZERO,
                "an answer follows every commit at or below its closed timestamp"
            );
            let closed = self.close(up_to);
            outputs.push(Output::Closed { token, answer: Ok(closed) });
            if self.is_near_ceiling(up_to) {
                needed = needed.max(Some(up_to));
            }
        }
        self.close_requests = still_waiting;
        if let Some(needed) = needed {
            self.raise_ceiling_by(self.closing_stride(), now, needed, outputs);
        }
    }

    /// Closes the highest timestamp that does not force new commits to wait. The result is pushed
    /// to other nodes, which have not requested it. This method does not wait for the appends in
    /// flight. Instead, its output names the last in-flight commit at or below the closed
    /// timestamp. A receiving node uses the closed timestamp only once that commit has arrived.
    pub(super) fn close_for_push(
        &mut self,
        now: ClockReading,
        token: u64,
        lead_nanos: u64,
        outputs: &mut Vec<Output>,
    ) {
        self.lead_nanos = lead_nanos;
        if !self.leading {
            return outputs.push(Output::Pushed { token, closed: None });
        }
        let closable = now.earliest.plus_nanos(lead_nanos).previous();
        let ignores_ceiling = self.config.is_mutated(Mutation::CloseAboveCeiling);
        let up_to = if ignores_ceiling { closable } else { closable.min(self.ceiling) };
        let in_flight_up_to = match self.config.is_mutated(Mutation::CloseOverInFlight) {
            true => Timestamp::ZERO,
            false => self.last_not_durable(up_to),
        };
        // Raise `highest_used` to the closed timestamp. Future commits then stay above the closed
        // timestamp, even if `lead_nanos` shrinks or the clock moves back.
        if !self.config.is_mutated(Mutation::ForgetPushedTimestamp) {
            self.highest_used = self.highest_used.max(up_to);
        }
        let closed = self.close(up_to);
        outputs.push(Output::Pushed {
            token,
            closed: Some(PushedClosedTimestamp { closed, in_flight_up_to }),
        });
        // A vote measures its room from the clock's upper bound.
        let needed = now.latest.plus_nanos(lead_nanos).previous();
        if self.is_near_ceiling(needed) {
            self.raise_ceiling_by(self.closing_stride(), now, needed, outputs);
        }
    }

    /// Guarantees that no commit at or below `up_to` is decided from now on.
    fn close(&mut self, up_to: Timestamp) -> ClosedTimestamp {
        invariant!(self, self.leading, "only a leader closes a timestamp");
        invariant!(self, up_to <= self.ceiling, "no timestamp is closed above the durable ceiling");
        invariant!(self, up_to <= self.highest_used, "a closed timestamp counts as used");
        self.highest_final = self.highest_final.max(up_to);
        ClosedTimestamp { journal: self.journal(), up_to, after: self.last_position }
    }

    /// The round trip to the quorum. An append that takes over half a stride has waited for a disk,
    /// and must not delay a successor by a multiple of that time.
    fn round_trip(&self) -> u64 {
        self.append_nanos.min(self.config.stride_nanos / 2)
    }

    fn slow_round_trip(&self) -> u64 {
        self.round_trip() / 4 * 5
    }

    /// How far the ceiling must be above the expected commit timestamp for a vote.
    pub(super) fn vote_room(&self) -> u64 {
        self.config.minimum_room_nanos.max(self.slow_round_trip())
    }

    /// `None` if the shard refuses prepares anyway.
    pub(crate) fn vote_range(&self) -> Option<VoteRange> {
        (self.leading && !self.is_draining()).then(|| VoteRange {
            lead_nanos: self.lead_nanos,
            highest_used: self.highest_used,
            limit: self.ceiling.minus_nanos(self.vote_room()),
        })
    }

    /// Whether the shard is appending a new ceiling, and needs it to vote for `at_least`.
    pub(crate) fn awaits_vote_room(&self, now: ClockReading, at_least: Timestamp) -> bool {
        self.is_raising_ceiling
            && self.vote_range().is_some_and(|range| !range.has_room(now, at_least))
    }

    /// Also renews a ceiling that still has room, because the prepare may wait for another shard's.
    pub(super) fn make_vote_room(
        &mut self,
        now: ClockReading,
        at_least: Timestamp,
        outputs: &mut Vec<Output>,
    ) {
        let Some(range) = self.vote_range() else { return };
        let needed = range.expected(now).max(at_least);
        if !range.has_room(now, at_least) {
            self.raise_ceiling(now, needed, outputs);
        } else if self.is_near_ceiling(needed) {
            self.raise_ceiling_by(self.closing_stride(), now, needed, outputs);
        }
    }

    fn renewal_room(&self) -> u64 {
        let least = (self.config.stride_nanos / 2).min(CLOSING_STRIDE_NANOS / 3 * 2);
        least.max(self.vote_room() + self.slow_round_trip())
    }

    fn closing_stride(&self) -> u64 {
        let least = self.config.stride_nanos.min(CLOSING_STRIDE_NANOS);
        least.max(self.renewal_room() + self.round_trip())
    }

    fn is_near_ceiling(&self, closed: Timestamp) -> bool {
        closed.plus_nanos(self.renewal_room()) > self.ceiling
    }

    /// Appends a new ceiling that is at least `stride_nanos` above both `needed` and the clock.
    /// Only one ceiling append is in flight at a time. If the new ceiling is still too low for a
    /// waiting request, that request causes another append.
    ///
    /// If appends are slow, the ceiling is set higher, so that it still has room for a vote when it
    /// is durable.
    pub(super) fn raise_ceiling(
        &mut self,
        now: ClockReading,
        needed: Timestamp,
        outputs: &mut Vec<Output>,
    ) {
        let stride = self.config.stride_nanos;
        let append = self.append_nanos.min(self.config.max_ahead_nanos);
        let for_vote = append + self.vote_room() + stride / 4;
        let stride = stride.max(for_vote).max(self.closing_stride());
        self.raise_ceiling_by(stride, now, needed, outputs);
    }

    fn raise_ceiling_by(
        &mut self,
        stride_nanos: u64,
        now: ClockReading,
        needed: Timestamp,
        outputs: &mut Vec<Output>,
    ) {
        if self.is_raising_ceiling {
            return;
        }
        self.is_raising_ceiling = true;
        let ceiling = needed.max(now.latest).plus_nanos(stride_nanos).max(self.ceiling);
        self.append(JournalEntry::Ceiling(ceiling), PendingAppend::Ceiling(ceiling), outputs);
    }

    pub(super) fn fail_close_requests(&mut self, reason: &str, outputs: &mut Vec<Output>) {
        for (token, _) in std::mem::take(&mut self.close_requests) {
            outputs.push(Output::Closed { token, answer: Err(unavailable(reason)) });
        }
    }
}

fn unavailable(reason: &str) -> CloseTimestampError {
    CloseTimestampError::Unavailable { reason: reason.to_owned() }
}
