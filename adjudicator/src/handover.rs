//! Passes a shard's conflict history to the successor in a planned leader transfer.
//!
//! Upholds: I1, F2, A1
//!
//! The leader *drains*: it admits nothing new and finishes what it has begun. With no append, vote or waiter left, it steps
//! down and outputs a [`Handover`]. A successor that adopts it continues as the same adjudicator would have, with the same
//! floor instead of one at the ceiling. That is safe only if nobody has decided or closed anything since:
//!
//! - The successor's term is the next one. A leader in between could have closed timestamps without an append.
//! - The journal ends where the handover says. If the transfer fails, the old leader resumes without a ceiling, so it must
//!   append before it commits, votes, aborts or closes a timestamp.
//!
//! Aborts that were final because of the ceiling stay final, because the outcomes are handed over too. Whatever is left out
//! for size raises the floor, as when a leader forgets it. Without a valid handover the successor starts as after a crash.
//!
//! # A failed transfer, step by step
//!
//! A hands over to B at term 3 and position 70, but the message that starts B's election is lost. A resumes and commits T at
//! position 71. Then A crashes and B wins term 4. B's handover lacks T, and B discards it because the journal ends at 71.

use std::sync::Arc;

use protocol::journal::{Leadership, Position};
use protocol::{ClockReading, Timestamp};
use serde::{Deserialize, Serialize};

use crate::adjudicator::{Adjudicator, Output};
use crate::config::Mutation;
use crate::elsewhere::LEADERSHIP_LOST;
use crate::memory::KeyHistory;
use crate::outcomes::{Ended, Outcomes};
use crate::schema::TableHistory;

/// What a leader knew when it stepped down. Sent between nodes from cluster version 3 on.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Handover {
    term: u64,
    /// The journal's last entry.
    position: Position,
    floor: Timestamp,
    bar: Timestamp,
    /// Oldest first, as are the outcomes.
    keys: Vec<KeyHistory>,
    tables: Vec<TableHistory>,
    outcomes: Vec<Ended>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Stage {
    #[default]
    Inactive,
    Draining,
    /// The handover is out. Leadership is not asked for again until the transfer has ended.
    SteppedDown,
}

/// An adjudicator's part in transfers, as either side.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Transfer {
    pub stage: Stage,
    /// The last term in which it gave a handover.
    given_in: Option<u64>,
    /// Its latest leadership began with a handover.
    has_adopted: bool,
    /// From the leader that it is about to succeed.
    offered: Option<Arc<Handover>>,
    /// While not leading, it has told a status query that it does not know a transaction. The asker then looks in storage up to
    /// the next leader's floor, which must therefore cover all earlier commits.
    pub has_denied_knowledge: bool,
}

impl Adjudicator {
    pub fn is_draining(&self) -> bool {
        self.transfer.stage == Stage::Draining
    }

    /// Whether its latest leadership began with the predecessor's state.
    pub fn has_adopted(&self) -> bool {
        self.transfer.has_adopted
    }

    /// Whether it leads, and no successor can have a lower floor. One can until an append has made this term's handover invalid.
    pub fn is_established(&self) -> bool {
        self.leading && !self.is_revoking()
    }

    fn is_revoking(&self) -> bool {
        self.transfer.given_in == Some(self.last_term) && self.ceiling == Timestamp::ZERO
    }

    pub(crate) fn drain(&mut self) {
        if self.leading {
            self.transfer.stage = Stage::Draining;
        }
    }

    pub(crate) fn hand_over_if_drained(&mut self, outputs: &mut Vec<Output>) {
        let is_drained = self.is_draining()
            && self.batch.is_empty()
            && self.in_flight.is_empty()
            && self.waiting.is_empty()
            && (self.fences.is_empty() || self.config.broken(Mutation::HandOverOpenVotes));
        if !is_drained {
            return;
        }
        let (keys, keys_floor) = self.memory.newest(self.config.max_handover_key_bytes);
        let (outcomes, outcomes_floor) =
            self.outcomes.newest(self.config.max_handover_outcome_bytes);
        let handover = Handover {
            term: self.last_term,
            position: self.last_position,
            floor: self.floor.max(keys_floor).max(outcomes_floor),
            bar: self.bar,
            keys,
            tables: self.schema.history(),
            outcomes,
        };
        self.step_down(LEADERSHIP_LOST, outputs);
        self.transfer.stage = Stage::SteppedDown;
        self.transfer.given_in = Some(self.last_term);
        outputs.push(Output::Handover(Arc::new(handover)));
    }

    pub(crate) fn transfer_ended(&mut self, outputs: &mut Vec<Output>) {
        if std::mem::take(&mut self.transfer.stage) == Stage::SteppedDown {
            outputs.push(Output::Relead);
        }
    }

    pub(crate) fn offered(&mut self, handover: Arc<Handover>, outputs: &mut Vec<Output>) {
        if handover.term > self.last_term {
            // An idle leader does not notice that it was deposed.
            self.lost(LEADERSHIP_LOST, outputs);
            self.transfer.offered = Some(handover);
        }
    }

    /// Takes over the predecessor's state, if it was offered and covers everything before this leadership.
    pub(crate) fn adopt(&mut self, leadership: Leadership) -> bool {
        let Transfer { offered, has_denied_knowledge, given_in, .. } =
            std::mem::take(&mut self.transfer);
        self.transfer.given_in = given_in;
        let is_current = |handover: &Arc<Handover>| {
            let is_next_term = leadership.term.checked_sub(1) == Some(handover.term)
                || self.config.broken(Mutation::AdoptFromAnyTerm);
            let is_last_position = leadership.position == handover.position
                || self.config.broken(Mutation::AdoptAtAnyPosition);
            is_next_term && is_last_position
        };
        let Some(handover) = offered.filter(is_current) else { return false };
        let Handover { floor, bar, keys, tables, outcomes, .. } = Arc::unwrap_or_clone(handover);
        self.floor = self.floor.max(if has_denied_knowledge { floor.max(bar) } else { floor });
        self.floor = self.floor.max(self.memory.restore(keys)).max(self.schema.restore(tables));
        // This node's own records are of an earlier leadership, and only its floor kept them from being misread.
        self.outcomes = Outcomes::new(self.config.max_outcomes);
        for Ended { id, record, floor } in outcomes {
            self.end(id, record, floor);
        }
        self.bar = bar.max(self.floor);
        self.transfer.has_adopted = true;
        true
    }

    /// After a failed transfer, appends at once, so that status queries need not wait for other work to do so.
    pub(crate) fn revoke_handover(&mut self, now: ClockReading, outputs: &mut Vec<Output>) {
        if self.leading && self.is_revoking() {
            self.raise(now, self.floor, outputs);
        }
    }
}
