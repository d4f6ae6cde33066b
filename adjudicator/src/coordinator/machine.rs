//! The state machine for one transaction's commit, from the first request to the outcome.

use protocol::adjudication::{ShardMessage, ShardStatus, StatusQuery};
use protocol::key::ShardMap;
use protocol::transaction::{CommitRequest, Outcome, Refusal};
use protocol::{ShardId, Timestamp};

use crate::coordinator::route::Route;

/// The maximum number of times that the coordinator sends a commit request. After that it only asks
/// for the transaction's status.
pub const MAX_ATTEMPTS: u32 = 3;
/// The maximum number of status queries that the coordinator sends before it reports the outcome as
/// unknown.
pub const MAX_STATUS_QUERIES: u32 = 3;
/// How long the coordinator waits for the first reply before it sends the request again. Each later
/// timeout is twice the previous one. The first timeout is longer than the lifetime of a shard's
/// vote, so most transactions end before their request is repeated.
pub const FIRST_TIMEOUT_NANOS: u64 = 2_000_000_000;

/// An input of the coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// The deciding shard's reply to the commit.
    Reply(Outcome),
    /// The deciding shard's answer to a status query.
    Status(ShardStatus),
    /// The coordinator's node has received the committed transaction from the deciding shard's
    /// journal. `earliest` is the current lower bound of that node's clock. The coordinator ignores
    /// this event unless the commit wait is over.
    Delivered { tau_commit: Timestamp, earliest: Timestamp },
    /// The delay of the last [`Action::Wait`] has elapsed.
    Timeout,
}

/// An action for the caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Send {
        to: ShardId,
        message: ShardMessage,
    },
    /// Asks the caller to deliver [`Event::Timeout`] after this delay, unless another event comes
    /// first. Replaces any earlier wait.
    Wait {
        nanos: u64,
    },
    /// The final outcome.
    Done(Outcome),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum State {
    /// The request was sent and awaits a reply. Holds the number of times that it was sent.
    Sent(u32),
    /// A status query was sent and awaits its answer. Holds the number of queries sent.
    Querying(u32),
    Done,
}

/// Coordinates the commit of one transaction.
#[derive(Clone, Debug)]
pub struct Coordinator {
    request: CommitRequest,
    route: Option<Route>,
    state: State,
    /// A refusal that arrived after the commit request had been sent more than once. Another copy
    /// of the request may still commit, so the refusal is reported only after a status query has
    /// confirmed the abort.
    refusal: Option<Refusal>,
}

/// Whether a refusal proves that the transaction is aborted, even if its commit request was sent
/// several times. `Unavailable`, `DiskFull` and `TooOld` prove only that one copy of the request
/// had no effect.
fn is_final(refusal: &Refusal) -> bool {
    !matches!(refusal, Refusal::Unavailable { .. } | Refusal::DiskFull | Refusal::TooOld { .. })
}

impl Coordinator {
    pub fn new(request: CommitRequest, map: &ShardMap, nearest: Option<ShardId>) -> Coordinator {
        let route = Route::new(&request, map, nearest);
        Coordinator { request, route, state: State::Sent(0), refusal: None }
    }

    /// The transaction's deciding shard; `None` for an empty transaction.
    pub fn deciding_shard(&self) -> Option<ShardId> {
        self.route.as_ref().map(|route| route.deciding_shard)
    }

    /// Hashes the mutable state, for the model checker.
    pub fn fingerprint(&self, hasher: &mut impl std::hash::Hasher) {
        std::hash::Hash::hash(&(self.state, &self.refusal), hasher);
    }

    /// Sends the commit request to the shards for the first time.
    pub fn start(&mut self, actions: &mut Vec<Action>) {
        assert_eq!(self.state, State::Sent(0), "a commit starts once");
        if self.route.is_none() {
            // An empty transaction involves no shard. Its commit timestamp is its snapshot
            // timestamp.
            let tau_commit = self.request.tau_start;
            return self.finish(Outcome::Committed { tau_commit }, actions);
        }
        self.send(1, actions);
    }

    /// Processes one event, and adds the resulting actions to `actions`.
    pub fn step(&mut self, event: Event, actions: &mut Vec<Action>) {
        match (self.state, event) {
            (State::Done, _) => {}
            (_, Event::Delivered { tau_commit, earliest }) => {
                if earliest > tau_commit {
                    self.finish(Outcome::Committed { tau_commit }, actions);
                }
            }
            (State::Sent(attempts), Event::Reply(outcome)) => {
                self.on_reply(attempts, outcome, actions)
            }
            (State::Querying(_), Event::Reply(outcome)) => match outcome {
                Outcome::Unknown { .. } => {}
                Outcome::Refused(refusal) if !is_final(&refusal) => self.refusal = Some(refusal),
                known => self.finish(known, actions),
            },
            (State::Sent(attempts), Event::Timeout) if attempts < MAX_ATTEMPTS => {
                self.send(attempts + 1, actions);
            }
            (State::Sent(_), Event::Timeout) => self.query_status(1, actions),
            (State::Querying(queries), Event::Timeout) if queries < MAX_STATUS_QUERIES => {
                self.query_status(queries + 1, actions);
            }
            (State::Querying(_), Event::Timeout) => {
                let reason = "the adjudicators did not answer".to_owned();
                self.finish(Outcome::Unknown { reason }, actions);
            }
            (State::Querying(queries), Event::Status(status)) => {
                self.on_status(queries, status, actions);
            }
            (State::Sent(_), Event::Status(_)) => {}
        }
    }

    fn on_reply(&mut self, attempts: u32, outcome: Outcome, actions: &mut Vec<Action>) {
        match outcome {
            Outcome::Unknown { .. } => self.query_status(1, actions),
            // After a retry, this refusal does not prove an abort. Another copy of the request may
            // still be in transit and succeed. Or the refusal may come from a new leader, which
            // cannot know what the previous leader did with an earlier copy.
            Outcome::Refused(refusal) if attempts > 1 && !is_final(&refusal) => {
                self.refusal = Some(refusal);
                self.query_status(1, actions);
            }
            known => self.finish(known, actions),
        }
    }

    fn on_status(&mut self, queries: u32, status: ShardStatus, actions: &mut Vec<Action>) {
        match status {
            ShardStatus::Committed { tau_commit } => {
                self.finish(Outcome::Committed { tau_commit }, actions);
            }
            ShardStatus::NotCommitted => {
                let refusal = self.refusal.take().unwrap_or_else(|| {
                    Refusal::unavailable("the commit did not reach its adjudicator in time")
                });
                self.finish(Outcome::Refused(refusal), actions);
            }
            // Nothing to do yet: the timeout that is already set will send the next status query.
            ShardStatus::InProgress if queries <= MAX_STATUS_QUERIES => {}
            ShardStatus::InProgress
            | ShardStatus::OtherShardDecides { .. }
            | ShardStatus::Unknown => {
                let reason = "the connection to the adjudicator was lost during commit".to_owned();
                self.finish(Outcome::Unknown { reason }, actions);
            }
        }
    }

    fn send(&mut self, attempt: u32, actions: &mut Vec<Action>) {
        let Some(route) = &self.route else { return };
        assert_eq!(
            self.state,
            State::Sent(attempt - 1),
            "every copy of the request is counted, and none follows a status query"
        );
        self.state = State::Sent(attempt);
        let messages = route.messages(&self.request);
        actions.extend(messages.into_iter().map(|(to, message)| Action::Send { to, message }));
        actions.push(Action::Wait { nanos: FIRST_TIMEOUT_NANOS << (attempt - 1) });
    }

    fn query_status(&mut self, number: u32, actions: &mut Vec<Action>) {
        let Some(route) = &self.route else { return };
        self.state = State::Querying(number);
        let query = StatusQuery { id: self.request.id, tau_start: Some(self.request.tau_start) };
        actions
            .push(Action::Send { to: route.deciding_shard, message: ShardMessage::Status(query) });
        actions.push(Action::Wait { nanos: FIRST_TIMEOUT_NANOS << (number - 1) });
    }

    fn finish(&mut self, outcome: Outcome, actions: &mut Vec<Action>) {
        assert_ne!(self.state, State::Done, "a commit has one outcome");
        if let (State::Sent(attempts), Outcome::Refused(refusal)) = (self.state, &outcome) {
            assert!(
                attempts <= 1 || is_final(refusal),
                "the refusal of one copy does not prove that the others had no effect"
            );
        }
        self.state = State::Done;
        actions.push(Action::Done(outcome));
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use bytes::Bytes;
    use protocol::TransactionId;
    use protocol::transaction::{ConflictClass, Write};

    fn started() -> (Coordinator, Vec<Action>) {
        let request = CommitRequest {
            id: TransactionId(uuid::Uuid::from_u128(1)),
            tau_start: Timestamp(5),
            writes: vec![Write {
                key: Bytes::from_static(b"key"),
                value: None,
                class: Some(ConflictClass::Exclusive),
            }]
            .into(),
            row_deltas: Vec::new(),
            checks: vec![],
            ranges: vec![],
            schema: vec![],
        };
        let mut coordinator = Coordinator::new(request, &ShardMap::new(1), None);
        let mut actions = Vec::new();
        coordinator.start(&mut actions);
        (coordinator, actions)
    }

    fn step(coordinator: &mut Coordinator, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        coordinator.step(event, &mut actions);
        actions
    }

    fn unavailable() -> Outcome {
        Outcome::Refused(Refusal::unavailable("test"))
    }

    fn unknown() -> Outcome {
        Outcome::Unknown { reason: "test".into() }
    }

    #[test]
    fn coordinator_takes_first_reply_as_outcome_and_ignores_later_ones() {
        let (mut coordinator, actions) = started();
        assert_matches!(actions[..], [Action::Send { .. }, Action::Wait { .. }]);
        let outcome = Outcome::Committed { tau_commit: Timestamp(9) };
        let done = step(&mut coordinator, Event::Reply(outcome.clone()));
        assert_eq!(done, [Action::Done(outcome)]);
        assert_eq!(step(&mut coordinator, Event::Reply(unavailable())), []);
    }

    /// If the commit request was sent more than once, the coordinator reports an *unavailable*
    /// refusal only after a status query has confirmed that the transaction did not commit.
    ///
    /// Checks: A1
    #[test]
    fn unavailable_reply_aborts_a_commit_at_once_unless_it_was_resent() {
        let (mut once, _) = started();
        let done = step(&mut once, Event::Reply(unavailable()));
        assert_eq!(done, [Action::Done(unavailable())]);
        let (mut twice, _) = started();
        step(&mut twice, Event::Timeout);
        let asks = step(&mut twice, Event::Reply(unavailable()));
        assert_matches!(&asks[0], Action::Send { message: ShardMessage::Status(_), .. });
        let done = step(&mut twice, Event::Status(ShardStatus::NotCommitted));
        assert_matches!(&done[..], [Action::Done(Outcome::Refused(_))]);
    }

    /// After a *too old* refusal of a resent request, the coordinator needs a status query to learn
    /// the outcome.
    ///
    /// The refusal may come from a new leader, which has no conflict history below its floor. If
    /// the transaction's snapshot is below that floor, the new leader cannot know whether the
    /// previous leader committed the transaction.
    ///
    /// Checks: A1
    #[test]
    fn too_old_refusal_of_a_resent_commit_is_not_taken_as_an_abort() {
        let too_old = Outcome::Refused(Refusal::TooOld { floor: Timestamp(9) });
        let (mut moved, _) = started();
        step(&mut moved, Event::Timeout);
        step(&mut moved, Event::Reply(too_old.clone()));
        let done = step(&mut moved, Event::Status(ShardStatus::Unknown));
        assert_matches!(&done[..], [Action::Done(Outcome::Unknown { .. })]);
        let (mut knows, _) = started();
        step(&mut knows, Event::Timeout);
        step(&mut knows, Event::Reply(too_old.clone()));
        let done = step(&mut knows, Event::Status(ShardStatus::NotCommitted));
        assert_eq!(done, [Action::Done(too_old)]);
    }

    /// Checks: A1
    #[test]
    fn coordinator_sends_a_status_query_when_the_commit_outcome_is_unknown() {
        let (mut lost, _) = started();
        step(&mut lost, Event::Reply(unknown()));
        let done = step(&mut lost, Event::Status(ShardStatus::Unknown));
        assert_matches!(&done[..], [Action::Done(Outcome::Unknown { .. })]);
        let (mut found, _) = started();
        step(&mut found, Event::Reply(unknown()));
        let committed = ShardStatus::Committed { tau_commit: Timestamp(7) };
        let done = step(&mut found, Event::Status(committed));
        assert_eq!(done, [Action::Done(Outcome::Committed { tau_commit: Timestamp(7) })]);
    }

    /// In this test the coordinator gets no successful reply from the shard. It learns of the
    /// commit when the journal delivers the transaction to the coordinator's node.
    ///
    /// Checks: L1
    #[test]
    fn coordinator_reports_a_commit_only_after_commit_wait() {
        let tau_commit = Timestamp(9);
        let delivered = |earliest| Event::Delivered { tau_commit, earliest: Timestamp(earliest) };
        let (sent, _) = started();
        let mut querying = sent.clone();
        step(&mut querying, Event::Reply(unknown()));
        for mut coordinator in [sent, querying] {
            assert_eq!(step(&mut coordinator, delivered(9)), []);
            let done = step(&mut coordinator, delivered(10));
            assert_eq!(done, [Action::Done(Outcome::Committed { tau_commit })]);
            assert_eq!(step(&mut coordinator, Event::Reply(unknown())), []);
        }
    }

    #[test]
    fn repeated_commit_timeouts_end_with_unknown_outcome() {
        let (mut coordinator, _) = started();
        let mut timeouts = 0;
        loop {
            timeouts += 1;
            let actions = step(&mut coordinator, Event::Timeout);
            if let [Action::Done(outcome)] = &actions[..] {
                assert_matches!(outcome, Outcome::Unknown { .. });
                break;
            }
        }
        assert_eq!(timeouts, MAX_ATTEMPTS + MAX_STATUS_QUERIES);
    }
}
