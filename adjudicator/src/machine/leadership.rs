//! Gaining and losing the journal's leadership.
//!
//! The adjudicator's state is lost with its leadership. Two rules make that safe:
//!
//! - A leader never votes, closes a timestamp or aborts above its durable *ceiling*.
//! - A new leader's *floor* is the higher of the journal's last ceiling and last commit. It refuses
//!   snapshots below the floor, and commits only above it.
//!
//! A deposed leader cannot append, so it cannot raise its ceiling. No lease is needed.
//!
//! # A failover, step by step
//!
//! Leader A has a ceiling of 2.0 s when a partition cuts it off at 1.5 s. B is elected and takes
//! 2.0 s as its floor. A has not noticed, and closes 1.8 s for a local reader. That holds, because
//! B commits only above 2.0 s. To close 2.1 s, A must append a new ceiling. The append fails, and A
//! steps down.
//!
//! Upholds: F1, F2, A1

use protocol::Timestamp;
use protocol::journal::Leadership;
use protocol::transaction::{Refusal, Unavailability};

use super::events::{Output, reply, unknown_outcome};
use super::{Adjudicator, PendingAppend};
use crate::config::{IN_FLIGHT_MAX, Mutation};
use crate::handover::Stage;
use crate::outcomes::Record;

/// After losing the leadership, an adjudicator keeps waiting for the results of at most this many
/// of its unfinished appends.
const MAX_ORPHANED_APPENDS: usize = IN_FLIGHT_MAX;

impl Adjudicator {
    pub(super) fn on_leadership_gained(&mut self, leadership: Leadership) {
        if leadership.term < self.last_term || (self.leading && leadership.term == self.last_term) {
            return;
        }
        let same_term = leadership.term == self.last_term;
        // Set the floor for the new leadership.
        //
        // If this node resumes leading in the same term, an earlier append that never returned a
        // result may still become durable. The floor must then cover every timestamp that this node
        // has issued, closed or voted for. The ceiling is also reset to zero, so the node closes no
        // timestamp until a new ceiling is durable. The journal is ordered, so by then the earlier
        // append has either become durable or been lost for good.
        let known = leadership.ceiling.max(leadership.last_commit);
        if !self.adopt(leadership) {
            self.floor = self.floor.max(known);
            if same_term {
                self.floor = self.floor.max(self.highest_used).max(self.ceiling);
            }
            self.highest_used = self.floor;
        }
        self.ceiling = if same_term { Timestamp::ZERO } else { leadership.ceiling };
        if self.config.is_mutated(Mutation::ForgetFloor) {
            self.floor = Timestamp::ZERO;
            self.highest_used = Timestamp::ZERO;
        }
        if !same_term {
            self.highest_final = leadership.last_commit;
        }
        self.last_term = leadership.term;
        self.last_position = self.last_position.max(leadership.position);
        self.leading = true;
    }

    /// Steps down. Transactions that are not yet appended are refused, and those whose append is in
    /// flight get an unknown outcome. The conflict history is dropped, because the next leader
    /// refuses all snapshots that are old enough to need it.
    pub(super) fn on_leadership_lost(
        &mut self,
        reason: &Unavailability,
        outputs: &mut Vec<Output>,
    ) {
        if self.leading {
            self.step_down(reason, outputs);
            outputs.push(Output::AwaitLeadership);
        }
    }

    pub(super) fn step_down(&mut self, reason: &Unavailability, outputs: &mut Vec<Output>) {
        invariant!(self, self.leading, "only a leader steps down");
        self.leading = false;
        self.transfer.stage = Stage::Inactive;
        self.is_raising_ceiling = false;
        let batch = PendingAppend::Commits(std::mem::take(&mut self.batch_pending));
        self.batch.clear();
        self.batch_bytes = 0;
        self.refuse_unappended(batch, reason, outputs);
        for (number, pending) in std::mem::take(&mut self.in_flight) {
            if let PendingAppend::Commits(all) = pending {
                for one in &all {
                    let tau_commit = one.tau_commit;
                    self.record_outcome(one.id, Record::Unknown { tau_commit }, tau_commit);
                    reply(outputs, one.id, unknown_outcome());
                }
                self.orphaned_appends.push_back((number, all));
            }
        }
        while self.orphaned_appends.len() > MAX_ORPHANED_APPENDS {
            self.orphaned_appends.pop_front();
        }
        let refusal = Refusal::Unavailable { reason: reason.clone() };
        self.abort_prepared(&refusal, outputs);
        self.fail_waiting(|_| true, &refusal, outputs);
        self.fail_close_requests(&reason.to_string(), outputs);
        self.early_votes.clear();
        self.history.clear();
        self.entries.reset(Timestamp::ZERO);
        self.schema.clear();
    }
}
