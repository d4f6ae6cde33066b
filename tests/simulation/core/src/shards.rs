//! Runs the adjudicators, their journals, and the delivery of entries to the replicas.

use std::sync::Arc;

use adjudicator::coordinator::Event as CoordinatorEvent;
use adjudicator::{Adjudicator, Input, Output};
use crossbar::{Merge, MergeError};
use protocol::adjudication::{ClosedTimestamp, ShardMessage};
use protocol::journal::{JournalEntry, JournalError, Position};
use protocol::{JournalId, ShardId, Timestamp, TransactionId};

use crate::fault_injection::Site;
use crate::journal::Pending;
use crate::plan::{MICRO, MILLI, Mutant, SECOND};
use crate::world::{Event, Host, World};

impl World {
    pub(crate) fn message(&mut self, node: usize, shard: usize, message: &Arc<ShardMessage>) {
        if self.nodes[node].hosts[shard].is_none() {
            return;
        }
        if self.injects_faults && self.random.per_mille(self.plan.duplication) {
            self.mark("message duplicated");
            // The network delivers a duplicate of this message to the shard's current leader. If
            // the message asks for a commit, mark its transaction as duplicated, because one copy
            // may now be refused while the other commits.
            match message.as_ref() {
                ShardMessage::Commit(request) => self.duplicated(request.id),
                ShardMessage::Prepare(prepare) if prepare.deciding_part.is_some() => {
                    self.duplicated(prepare.id)
                }
                _ => {}
            }
            let late = if self.random.per_mille(200) { 2 * SECOND } else { self.plan.delay * 4 };
            let after = self.random.below(late);
            let copy = message.clone();
            let to = self.journals[shard].leader;
            self.post(after, Event::Message { node: to, shard, message: copy });
        }
        self.step(node, shard, Input::Message(ShardMessage::clone(message)));
    }

    /// Feeds one input to an adjudicator's state machine, and carries out the outputs.
    fn step(&mut self, node: usize, shard: usize, input: Input) {
        let now = self.reading(node);
        let flush_now = self.random.per_mille(500);
        let mut outputs = std::mem::take(&mut self.outputs);
        let Some(host) = &mut self.nodes[node].hosts[shard] else { return };
        host.machine.step(now, input, &mut outputs);
        let waits = host.machine.next_wake().is_some();
        if flush_now {
            host.machine.step(now, Input::Flush, &mut outputs);
        } else if !host.flush_posted {
            host.flush_posted = true;
            let late = if self.buggify(Site::FlushLate) { 100 * MILLI } else { 0 };
            self.post(200 * MICRO + late, Event::Flush { node, shard });
        }
        self.perform_outputs(node, shard, outputs);
        if waits {
            self.schedule_poll(node);
        }
    }

    pub(crate) fn flush(&mut self, node: usize, shard: usize) {
        let now = self.reading(node);
        let mut outputs = std::mem::take(&mut self.outputs);
        if let Some(host) = &mut self.nodes[node].hosts[shard] {
            host.flush_posted = false;
            host.machine.step(now, Input::Flush, &mut outputs);
        }
        self.perform_outputs(node, shard, outputs);
    }

    fn perform_outputs(&mut self, node: usize, shard: usize, mut outputs: Vec<Output>) {
        for output in outputs.drain(..) {
            match output {
                Output::Append { number, entry } => self.append(node, shard, number, entry),
                Output::Reply { id, outcome } => {
                    self.send_to_coordinator(node, id, CoordinatorEvent::Reply(outcome))
                }
                Output::Status { id, status } => {
                    self.send_to_coordinator(node, id, CoordinatorEvent::Status(status))
                }
                Output::Send { to, message } => self.to_shard(node, to, Arc::new(message)),
                Output::Closed { token, answer: Ok(closed) } => {
                    let requester = token as usize;
                    let incarnation = self.nodes[requester].incarnation;
                    self.send(
                        node,
                        requester,
                        Event::Closed { node: requester, incarnation, closed },
                    );
                }
                Output::Pushed { token, closed: Some(closed) } => {
                    let requester = token as usize;
                    let incarnation = self.nodes[requester].incarnation;
                    self.mark("closed timestamp pushed");
                    self.send(
                        node,
                        requester,
                        Event::Pushed { node: requester, incarnation, closed },
                    );
                }
                Output::Pushed { closed: None, .. } => {}
                Output::Closed { answer: Err(_), .. } => self.mark("close request refused"),
                Output::Handover(_) => unreachable!("this simulator begins no planned transfer"),
                Output::AwaitLeadership => {
                    self.mark("leadership uncertain");
                    let after = self.random.between(MILLI, 20 * MILLI);
                    let term = self.nodes[node].hosts[shard].as_ref().map_or(0, |host| host.term);
                    if self.journals[shard].leader == node && self.journals[shard].term == term {
                        self.post(after, Event::LeadershipGained { shard, term });
                    }
                }
            }
        }
        self.outputs = outputs;
    }

    fn duplicated(&mut self, id: TransactionId) {
        if let Some(one) = self.transactions.get_mut(id.0.as_u128() as usize) {
            one.duplicated = true;
        }
    }

    fn send_to_coordinator(&mut self, node: usize, id: TransactionId, event: CoordinatorEvent) {
        let transaction = id.0.as_u128() as usize;
        let Some(one) = self.transactions.get(transaction) else { return };
        let to = one.node;
        self.send(node, to, Event::Coordinate { transaction, event });
    }

    /// Sends a message to the shard's leader or, rarely, to a wrong node.
    pub(crate) fn to_shard(&mut self, from: usize, to: ShardId, message: Arc<ShardMessage>) {
        let shard = to.0 as usize;
        let mut node = self.journals[shard].leader;
        if self.injects_faults && self.random.per_mille(20) {
            node = self.random.index(self.nodes.len());
        }
        self.send(from, node, Event::Message { node, shard, message });
    }

    fn append(&mut self, node: usize, shard: usize, number: u64, entry: Arc<JournalEntry>) {
        let term = self.nodes[node].hosts[shard].as_ref().map_or(0, |host| host.term);
        let journal = &mut self.journals[shard];
        let leads = journal.leader == node && journal.term == term;
        if !leads {
            self.mark("deposed leader appended");
            if self.plan.is(Mutant::FencedLeaderAppends) {
                self.journals[shard].log.push(entry);
                let position = self.journals[shard].last();
                self.post_result(node, shard, number, Ok(position));
                return self.announce_all(shard);
            }
            let result = Err(JournalError::NotLeader { leader: None });
            return self.post_result(node, shard, number, result);
        }
        let is_unknown = self.injects_faults && self.random.per_mille(self.plan.unknown_results);
        self.journals[shard].pending.push_back(Pending { number, entry, is_unknown });
        if is_unknown {
            self.mark("append in doubt");
            let reason = "no answer".to_owned();
            self.post_result(node, shard, number, Err(JournalError::Unknown { reason }));
        } else if self.plan.is(Mutant::AcknowledgeBeforeQuorum) {
            let journal = &self.journals[shard];
            let position = Position(journal.last().0 + journal.pending.len() as u64);
            self.post_result(node, shard, number, Ok(position));
        }
        let mut took = self.random.between(100 * MICRO, self.plan.sync);
        if self.buggify(Site::DiskStalls) {
            took += self.injector.below(SECOND);
        }
        let journal = &mut self.journals[shard];
        journal.busy_until = journal.busy_until.max(self.now + took);
        let after = journal.busy_until - self.now;
        self.post(after, Event::Durable { shard, term });
    }

    fn post_result(
        &mut self,
        node: usize,
        shard: usize,
        number: u64,
        result: Result<Position, JournalError>,
    ) {
        let incarnation = self.nodes[node].incarnation;
        // The delay is constant, so results arrive in order.
        self.post(50 * MICRO, Event::Result { node, incarnation, shard, number, result });
    }

    pub(crate) fn durable(&mut self, shard: usize, term: u64) {
        let journal = &mut self.journals[shard];
        if journal.term != term {
            return;
        }
        let node = journal.leader;
        let Some((pending, position)) = journal.accept() else { return };
        if self.buggify(Site::CrashAfterDurable) {
            // The entry is durable, but the leader crashes before it learns that.
            self.crash(node);
            return self.announce_all(shard);
        }
        if !pending.is_unknown && !self.plan.is(Mutant::AcknowledgeBeforeQuorum) {
            self.post_result(node, shard, pending.number, Ok(position));
        }
        self.announce_all(shard);
    }

    pub(crate) fn result(
        &mut self,
        node: usize,
        incarnation: u64,
        shard: usize,
        number: u64,
        result: Result<Position, JournalError>,
    ) {
        if self.nodes[node].incarnation == incarnation {
            self.step(node, shard, Input::Appended { number, result });
        }
    }

    /// Starts a new term on a random running node.
    pub(crate) fn elect(&mut self, shard: usize) {
        let up = self.up_nodes();
        if up.is_empty() {
            return;
        }
        self.mark("leader changed");
        let leader = self.random.pick(&up);
        let in_flight = self.journals[shard].pending.len();
        let surviving = self.random.index(in_flight + 1);
        let old = self.journals[shard].leader;
        let old_term = self.journals[shard].term;
        let old_incarnation = self.nodes[old].incarnation;
        let (survived, dropped) = self.journals[shard].elect(leader, surviving);
        for pending in survived.iter().chain(&dropped) {
            if !pending.is_unknown && self.nodes[old].up {
                let reason = "leadership has moved".to_owned();
                let result = Err(JournalError::Unknown { reason });
                self.post_result(old, shard, pending.number, result);
            }
        }
        if !dropped.is_empty() {
            self.mark("append lost with its leader");
        }
        self.announce_all(shard);
        if self.random.per_mille(700) {
            let after = self.random.below(self.plan.delay * 8);
            let incarnation = old_incarnation;
            self.post(
                after,
                Event::LeadershipLost { node: old, incarnation, shard, term: old_term },
            );
        }
        let after = self.random.between(MILLI, 30 * MILLI);
        let term = self.journals[shard].term;
        self.post(after, Event::LeadershipGained { shard, term });
    }

    pub(crate) fn lost(&mut self, node: usize, incarnation: u64, shard: usize, term: u64) {
        let still = self.nodes[node].hosts[shard].as_ref().is_some_and(|host| host.term == term);
        if self.nodes[node].incarnation == incarnation && still {
            self.step(node, shard, Input::LeadershipLost);
        }
    }

    pub(crate) fn gained(&mut self, shard: usize, term: u64) {
        let journal = &mut self.journals[shard];
        let node = journal.leader;
        if journal.term != term || !self.nodes[node].up {
            return;
        }
        journal.announced = true;
        let leadership = journal.leadership;
        // As in production, the new leader first receives all entries of earlier terms.
        let (incarnation, up_to) = (self.nodes[node].incarnation, leadership.position.0 as usize);
        self.deliver(node, incarnation, shard, up_to);
        let host = &mut self.nodes[node].hosts[shard];
        let present = host.is_some();
        if !present {
            let machine = Adjudicator::new(ShardId(shard as u32), self.config.clone());
            *host = Some(Host { machine, term, flush_posted: false });
        }
        let before = host.as_mut().map(|host| std::mem::replace(&mut host.term, term));
        if present && before != Some(term) {
            self.step(node, shard, Input::LeadershipLost);
        }
        self.step(node, shard, Input::LeadershipGained(leadership));
    }

    pub(crate) fn announce_all(&mut self, shard: usize) {
        for node in 0..self.nodes.len() {
            self.announce(shard, node);
        }
    }

    /// Schedules the delivery of the journal's entries to a node, after a random delay.
    pub(crate) fn announce(&mut self, shard: usize, node: usize) {
        if self.nodes[node].up {
            let after = self.random.between(10 * MICRO, self.plan.delay);
            let (incarnation, up_to) =
                (self.nodes[node].incarnation, self.journals[shard].log.len());
            self.post(after, Event::Deliver { node, incarnation, shard, up_to });
        }
    }

    pub(crate) fn deliver(&mut self, node: usize, incarnation: u64, shard: usize, up_to: usize) {
        let state = &mut self.nodes[node];
        if state.incarnation != incarnation || !state.up {
            return;
        }
        let by_arrival = self.plan.mutant == Some(Mutant::MergeByArrival);
        while state.pulled[shard] < up_to {
            let index = state.pulled[shard];
            state.pulled[shard] += 1;
            let entry = self.journals[shard].log[index].clone();
            if let (true, JournalEntry::Transactions(all)) = (by_arrival, entry.as_ref()) {
                all.iter().for_each(|one| state.replica.write(one));
            }
            let position = Position(index as u64 + 1);
            if let Err(error) = state.merge.deliver(JournalId(shard as u32), position, entry) {
                self.fault = Some(format!("F2: {error}"));
                return;
            }
        }
        self.release(node);
    }

    pub(crate) fn on_closed_timestamp(
        &mut self,
        node: usize,
        incarnation: u64,
        take: impl FnOnce(&mut Merge) -> Result<(), MergeError>,
    ) {
        let state = &mut self.nodes[node];
        if state.incarnation != incarnation || !state.up {
            return;
        }
        if let Err(error) = take(&mut state.merge) {
            self.fault = Some(format!("F2: {error}"));
            return;
        }
        self.release(node);
    }

    fn release(&mut self, node: usize) {
        let persists = self.random.per_mille(300);
        let state = &mut self.nodes[node];
        if self.plan.mutant == Some(Mutant::IgnoreOneJournal) {
            // Inject the deliberate bug: pretend that the last journal's closed timestamp has
            // reached the newest timestamp of the other journals.
            let last = JournalId(self.journals.len() as u32 - 1);
            let others = state.merge.newest();
            let after = Position(state.pulled.last().map_or(0, |pulled| *pulled as u64));
            let _ = state.merge.close(ClosedTimestamp { journal: last, up_to: others, after });
        }
        let after = state.merge.watermark();
        let Some(delivery) = state.merge.release() else { return };
        if self.plan.mutant == Some(Mutant::MergeByArrival) {
            state.replica.watermark = delivery.watermark;
            state.replica.positions.extend(delivery.positions.iter().copied());
        } else {
            state.replica.apply(&delivery);
        }
        if persists {
            state.replica.persist();
        }
        state.poll_interval = MILLI;
        let up_to = delivery.watermark;
        let committed: Vec<(TransactionId, Timestamp)> =
            delivery.transactions.iter().map(|one| (one.id, one.tau_commit)).collect();
        for shard in 0..self.journals.len() {
            if self.nodes[node].hosts[shard].is_some() {
                let committed = committed.clone();
                self.step(node, shard, Input::Delivered { after, up_to, committed });
            }
        }
        self.progress(node);
    }

    pub(crate) fn close_timestamp(
        &mut self,
        node: usize,
        shard: usize,
        requester: usize,
        at_least: Timestamp,
    ) {
        if self.nodes[node].up {
            self.step(node, shard, Input::CloseTimestamp { token: requester as u64, at_least });
        }
    }

    /// Makes the shard's leader send a closed timestamp to a random node without being asked. The
    /// timestamp is a random distance ahead of the clock.
    pub(crate) fn push_closed_timestamp(&mut self, shard: usize) {
        let (node, requester) = (self.journals[shard].leader, self.random.index(self.nodes.len()));
        let lead_nanos = self.random.below(self.plan.lead);
        if self.nodes[node].up {
            self.step(
                node,
                shard,
                Input::PushClosedTimestamp { token: requester as u64, lead_nanos },
            );
        }
        if self.injects_faults {
            let after = self.random.between(MILLI, 20 * MILLI);
            self.post(after, Event::Push { shard });
        }
    }

    pub(crate) fn schedule_poll(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        if state.up && !state.is_poll_posted {
            state.is_poll_posted = true;
            let after = state.poll_interval;
            self.post(after, Event::Poll { node });
        }
    }

    /// A node's periodic poll: fires the adjudicators' timers, resumes waiting transactions, and
    /// requests the closed timestamps that they need.
    pub(crate) fn poll_node(&mut self, node: usize) {
        if !self.nodes[node].up {
            return;
        }
        self.nodes[node].is_poll_posted = false;
        let interval = &mut self.nodes[node].poll_interval;
        *interval = (*interval * 2).min(100 * MILLI);
        let earliest = self.reading(node).earliest;
        let mut again = false;
        for shard in 0..self.journals.len() {
            let wake =
                self.nodes[node].hosts[shard].as_ref().and_then(|host| host.machine.next_wake());
            if let Some(due) = wake {
                again = true;
                if due < earliest {
                    self.step(node, shard, Input::Tick);
                }
            }
        }
        self.progress(node);
        if let Some(wanted) = self.wanted(node) {
            again = true;
            let journals: Vec<JournalId> = self.nodes[node].merge.behind(wanted).collect();
            for journal in journals {
                let shard = journal.0 as usize;
                let leader = self.journals[shard].leader;
                let (requester, at_least) = (node, wanted);
                self.send(
                    node,
                    leader,
                    Event::CloseTimestamp { node: leader, shard, requester, at_least },
                );
            }
        }
        if again || !self.nodes[node].active.is_empty() {
            self.schedule_poll(node);
        }
    }
}
