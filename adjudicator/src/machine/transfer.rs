//! The steps of a planned leader transfer. [`crate::handover`] states the rules.

use std::sync::Arc;

use protocol::journal::Leadership;
use protocol::transaction::Unavailability;
use protocol::{ClockReading, Timestamp};

use super::Adjudicator;
use super::events::Output;
use crate::config::Mutation;
use crate::handover::{Handover, Stage, Transfer};
use crate::outcomes::{Finished, Outcomes};

impl Adjudicator {
    pub fn is_draining(&self) -> bool {
        self.transfer.stage == Stage::Draining
    }

    /// Whether this adjudicator, when it last became the leader, adopted the previous leader's
    /// conflict history in a planned leader transfer.
    pub fn has_adopted(&self) -> bool {
        self.transfer.has_adopted
    }

    /// Whether this adjudicator is the leader, and no later leader can start with a lower floor
    /// than this one's. The result is false between a failed leader transfer and the next append.
    /// Until that append, another node could still become the leader and adopt the handover that
    /// was sent to it, which has a lower floor.
    pub fn is_established(&self) -> bool {
        self.leading && !self.is_revoking()
    }

    fn is_revoking(&self) -> bool {
        self.transfer.given_in == Some(self.last_term) && self.ceiling == Timestamp::ZERO
    }

    pub(super) fn drain(&mut self) {
        if self.leading {
            self.transfer.stage = Stage::Draining;
        }
    }

    pub(super) fn hand_over_if_drained(&mut self, outputs: &mut Vec<Output>) {
        let is_drained = self.is_draining()
            && self.batch.is_empty()
            && self.in_flight.is_empty()
            && self.waiting.is_empty()
            && (self.fences.is_empty() || self.config.is_mutated(Mutation::HandOverOpenVotes));
        if !is_drained {
            return;
        }
        invariant!(
            self,
            self.highest_used >= self.highest_final,
            "a handover covers every closed timestamp and commit"
        );
        let (keys, keys_floor) = self.history.newest(self.config.max_handover_key_bytes);
        let (outcomes, outcomes_floor) =
            self.outcomes.newest(self.config.max_handover_outcome_bytes);
        let handover = Handover {
            term: self.last_term,
            position: self.last_position,
            floor: self.floor.max(keys_floor).max(outcomes_floor),
            highest_used: self.highest_used,
            keys,
            tables: self.schema.history(),
            outcomes,
        };
        self.step_down(&Unavailability::LeadershipLost, outputs);
        self.transfer.stage = Stage::SteppedDown;
        self.transfer.given_in = Some(self.last_term);
        outputs.push(Output::Handover(Arc::new(handover)));
    }

    pub(super) fn on_transfer_ended(&mut self, outputs: &mut Vec<Output>) {
        if std::mem::take(&mut self.transfer.stage) == Stage::SteppedDown {
            outputs.push(Output::AwaitLeadership);
        }
    }

    pub(super) fn on_handover(&mut self, handover: Arc<Handover>, outputs: &mut Vec<Output>) {
        if handover.term > self.last_term {
            // Step down first if this node still considers itself the leader: an idle leader may
            // not have noticed that it was deposed.
            self.on_leadership_lost(&Unavailability::LeadershipLost, outputs);
            self.transfer.offered = Some(handover);
        }
    }

    /// Adopts the previous leader's handover (its conflict history and transaction outcomes) if the
    /// handover is still current. It is current if it comes from the preceding term and ends
    /// exactly at the journal position where this leader starts. Returns whether it was adopted.
    pub(super) fn adopt(&mut self, leadership: Leadership) -> bool {
        let Transfer { offered, has_answered_unknown, given_in, .. } =
            std::mem::take(&mut self.transfer);
        self.transfer.given_in = given_in;
        let is_current = |handover: &Arc<Handover>| {
            let is_next_term = leadership.term.checked_sub(1) == Some(handover.term)
                || self.config.is_mutated(Mutation::AdoptFromAnyTerm);
            let is_last_position = leadership.position == handover.position
                || self.config.is_mutated(Mutation::AdoptAtAnyPosition);
            is_next_term && is_last_position
        };
        let Some(handover) = offered.filter(is_current) else { return false };
        let Handover { floor, highest_used, keys, tables, outcomes, .. } =
            Arc::unwrap_or_clone(handover);
        self.floor =
            self.floor.max(if has_answered_unknown { floor.max(highest_used) } else { floor });
        self.floor = self.floor.max(self.history.restore(keys)).max(self.schema.restore(tables));
        // Replace the outcomes that this node recorded in earlier terms with those that the
        // previous leader handed over. This node's old records are safe to use only with a high
        // floor, such as the one that an unplanned failover sets. A planned transfer adopts the
        // previous leader's floor, which is lower.
        self.outcomes = Outcomes::new(self.config.max_outcomes);
        for Finished { id, record, floor } in outcomes {
            self.record_outcome(id, record, floor);
        }
        self.highest_used = highest_used.max(self.floor);
        self.entries.reset(highest_used);
        self.transfer.has_adopted = true;
        true
    }

    /// Appends a ceiling entry immediately after a failed leader transfer. The entry invalidates
    /// the handover that was already sent, because a new leader discards a handover if the journal
    /// has grown since the handover was made. Queries for a transaction's outcome wait until the
    /// handover is invalid. Without this entry, they would wait until some other request caused an
    /// append.
    pub(super) fn revoke_handover(&mut self, now: ClockReading, outputs: &mut Vec<Output>) {
        if self.leading && self.is_revoking() {
            self.raise_ceiling(now, self.floor, outputs);
        }
    }
}
