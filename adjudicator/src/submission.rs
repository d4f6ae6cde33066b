//! Brings a commit's request and prepares to their shards, so that no vote waits for rows in transit.
//!
//! A vote expires at its shard's ceiling, about half a second ahead, but rows can need many seconds on a
//! link. So a shard is asked for its vote only when nothing slow is left to do:
//!
//! | rows in transit | rule |
//! | --- | --- |
//! | to the deciding shard | The prepares of a *large* commit travel with its rows, and the deciding shard's node passes them on. Those of a small commit do so if that node leads their shards. |
//! | to a participant on another node | That node votes first. The deciding shard's node prepares its own shards once all others have received their keys. |
//! | from a leader to its followers | A new ceiling waits behind them. So a node prepares its shards only when each has a ceiling with room for a vote. |
//! | ahead of a new leader's first entry | The shard takes over only when that is durable. No participant is asked before, because it would repeat its first vote to every retry. |
//!
//! Room can be gone at any moment: a push may lengthen a shard's lead, or another commit may raise its timestamps.
//! Both are likely just after a leader change, when the shards' leads differ most. So the deciding shard's task
//! checks the room again, directly before it asks for the votes.
//!
//! A large commit of one shard also waits for that room, because a stream of them would otherwise keep
//! every ceiling late. Small commits that have waited with a large one go first, because a commit with a
//! later timestamp would not be visible until the large one has crossed the link.
//!
//! These rules only delay and reorder the coordinator's messages, which the protocol allows any network
//! to do. Every wait here has a limit, after which the commit goes on and may expire.
//!
//! A request that certainly had no effect is retried until a leader takes it. This module never resends
//! one that may have arrived. It reports the outcome as *unknown*, and the coordinator decides what to do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use protocol::adjudication::ShardMessage;
use protocol::transaction::{Outcome, Refusal, Unavailability};
use protocol::{ShardId, Timestamp, TransactionId};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::config::Mutation;
use crate::machine::VoteRange;
use crate::published::Addressed;
use crate::remote::{
    DECIDE_TIMEOUT, RpcError, SMALL_BYTES, ShardLeader, ShardRequest, ShardResponse,
};
use crate::routing::{LEADER_POLL, LEADER_TIMEOUT, Router};
use crate::task::{Precondition, Request};

/// How many times a participating shard without a leader is polled before its prepare is dropped.
/// Together, the polls last longer than the election in a planned leader transfer.
const ELECTION_POLLS: u32 = 50;
/// How long a commit waits for ceilings with room. A small commit's coordinator asks for its status
/// after 14 s, which would abort it.
const ROOM_TIMEOUT: Duration = Duration::from_secs(12);
/// How often a commit asks its shards for room. A ceiling that has waited behind rows is too low when
/// it is durable, so one round is not enough. If a journal refuses appends, all rounds fail at once.
const ROOM_ROUNDS: usize = 8;
/// How long a large commit waits for its shards to take over, because a refusal would have its rows sent again.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The time that a large commit leaves to the small ones that have waited with it.
const HEAD_START: Duration = Duration::from_millis(2);

/// How a wait for ceilings with room has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Room {
    AtOnce,
    Awaited,
    /// The wait has reached one of its limits.
    Missing,
    /// A shard could not append its ceiling, and has stepped down.
    LeadershipLost,
}

/// The message for a transaction's deciding shard, with the prepares for the other participants.
#[derive(Clone)]
pub(crate) struct Submission {
    id: TransactionId,
    shard: ShardId,
    message: ShardMessage,
    prepares: Vec<Addressed>,
    /// Whether the messages together are too long for the connection for control traffic.
    pub is_large: bool,
}

impl Submission {
    /// Returns `None` unless `message` asks `shard` to decide a transaction, and `prepares` ask for votes on it.
    pub fn new(shard: ShardId, message: ShardMessage, prepares: Vec<Addressed>) -> Option<Self> {
        let id = match &message {
            ShardMessage::Commit(request) => request.id,
            ShardMessage::Prepare(prepare) if prepare.deciding_part.is_some() => prepare.id,
            ShardMessage::Prepare(_)
            | ShardMessage::Vote(_)
            | ShardMessage::Decision(_)
            | ShardMessage::Status(_) => return None,
        };
        let asks_for_vote = |(to, message): &Addressed| {
            *to != shard
                && matches!(message, ShardMessage::Prepare(one)
                    if one.id == id && one.deciding_shard == shard && one.deciding_part.is_none())
        };
        let bytes = postcard::serialized_size(&(&message, &prepares)).ok()?;
        let is_large = bytes > SMALL_BYTES.get();
        let is_valid = prepares.iter().all(asks_for_vote);
        is_valid.then_some(Submission { id, shard, message, prepares, is_large })
    }
}

impl Router {
    /// Sends a transaction to the leader of its deciding shard. Retries while that shard has no leader,
    /// or while the node that was asked replies *not leader*. The participants may have sent their votes
    /// to that node, so each retry also repeats the prepares.
    pub async fn decide(self: &Arc<Self>, submission: Submission) -> Outcome {
        let mut deadline = None;
        loop {
            let outcome = match self.leader(submission.shard) {
                ShardLeader::Local => self.decide_here(submission.clone()).await,
                ShardLeader::Remote(node) => self.decide_on(node, submission.clone()).await,
                ShardLeader::Unknown => Outcome::Refused(Refusal::NOT_LEADER),
            };
            if outcome != Outcome::Refused(Refusal::NOT_LEADER) {
                return outcome;
            }
            let now = Instant::now();
            if now >= *deadline.get_or_insert(now + LEADER_TIMEOUT) {
                return outcome;
            }
            sleep(LEADER_POLL).await;
        }
    }

    async fn decide_on(self: &Arc<Self>, node: u64, submission: Submission) -> Outcome {
        let Submission { shard, message, mut prepares, is_large, .. } = submission;
        let forwards = !self.config.is_mutated(Mutation::PrepareBesideRows);
        let is_direct = |(to, _): &mut Addressed| {
            !forwards || !is_large && self.leader(*to) != ShardLeader::Remote(node)
        };
        let direct = prepares.extract_if(.., is_direct).collect();
        self.send_prepares(direct).await;
        let request = match prepares.is_empty() {
            true => ShardRequest::Decide(message),
            false => ShardRequest::PrepareAndDecide { message, prepares },
        };
        match self.call_node(node, shard, request).await {
            Ok(ShardResponse::Outcome(outcome)) => outcome,
            Ok(ShardResponse::NotLeader) | Err(RpcError::NotSent { .. }) => {
                Outcome::Refused(Refusal::NOT_LEADER)
            }
            Ok(other) => Outcome::Unknown { reason: format!("node {node} answered: {other:?}") },
            Err(RpcError::Unknown { reason }) => Outcome::Unknown { reason },
        }
    }

    /// Prepares the participants and has the transaction decided, on the node that leads its deciding shard.
    pub async fn decide_here(self: &Arc<Self>, submission: Submission) -> Outcome {
        let Submission { id, shard, message, mut prepares, is_large } = submission;
        let _counted = if is_large { None } else { self.join_group().await };
        if is_large {
            self.until_taken_over(prepares.iter().map(|(to, _)| *to).chain([shard])).await;
        }
        if !prepares.is_empty() && !self.is_deciding(shard) {
            return Outcome::Refused(Refusal::NOT_LEADER);
        }
        let is_elsewhere = |(to, _): &mut Addressed| self.leader(*to) != ShardLeader::Local;
        let elsewhere: Vec<Addressed> = prepares.extract_if(.., is_elsewhere).collect();
        let shards = || prepares.iter().map(|(to, _)| *to).chain([shard]);
        // Not *not leader*, on which the rows would be sent again at once to a leader without a quorum.
        let lost = || Refusal::Unavailable { reason: Unavailability::LeadershipLost };
        if is_large && !elsewhere.is_empty() {
            if self.until_vote_room(shards(), &mut None).await == Room::LeadershipLost {
                return Outcome::Refused(lost());
            }
            Box::pin(self.prepare_other_nodes(elsewhere)).await;
        } else {
            self.send_prepares(elsewhere).await;
        }
        if !is_large && !matches!(message, ShardMessage::Prepare(_)) {
            return in_time(self.decide_local(shard, message, id, prepares, None)).await;
        }
        let shards: Arc<[ShardId]> = shards().collect();
        let mut deadline = None;
        for _ in 0..ROOM_ROUNDS {
            match self.until_vote_room(shards.iter().copied(), &mut deadline).await {
                Room::Awaited if is_large => sleep(HEAD_START).await,
                Room::AtOnce | Room::Awaited => {}
                Room::Missing => break,
                Room::LeadershipLost => return Outcome::Refused(lost()),
            }
            if prepares.is_empty() || self.config.is_mutated(Mutation::TrustEarlierRoom) {
                break;
            }
            let (router, shards) = (self.clone(), shards.clone());
            let can_vote: Precondition = Box::new(move || {
                router.is_deciding(shard) && router.missing_room(shards.iter().copied()).is_none()
            });
            let (message, prepares) = (message.clone(), prepares.clone());
            let decided = self.decide_local(shard, message, id, prepares, Some(can_vote));
            let outcome = in_time(decided).await;
            if outcome != Outcome::Refused(Refusal::NOT_LEADER) || !self.is_deciding(shard) {
                return outcome;
            }
        }
        in_time(self.decide_local(shard, message, id, prepares, None)).await
    }

    fn vote_range(&self, shard: ShardId) -> Option<VoteRange> {
        *self.shards.get(shard.0 as usize)?.published.vote_range.lock()
    }

    /// Whether this node leads the journal of `shard`, but its adjudicator has not taken over yet, or is handing over.
    fn is_changing_leader(&self, shard: ShardId) -> bool {
        self.vote_range(shard).is_none()
            && self.leader(shard) == ShardLeader::Local
            && !self.config.is_mutated(Mutation::PrepareBeforeTakeover)
    }

    fn is_deciding(&self, shard: ShardId) -> bool {
        self.vote_range(shard).is_some() || self.config.is_mutated(Mutation::PrepareBeforeTakeover)
    }

    async fn until_taken_over(&self, shards: impl Iterator<Item = ShardId> + Clone) {
        let deadline = Instant::now() + TAKEOVER_TIMEOUT;
        while shards.clone().any(|shard| self.is_changing_leader(shard))
            && Instant::now() < deadline
        {
            sleep(LEADER_POLL).await;
        }
    }

    /// Sends each node the prepares for its shards, and waits until all have passed them on.
    async fn prepare_other_nodes(self: &Arc<Self>, prepares: Vec<Addressed>) {
        let (mut by_node, mut others) = (BTreeMap::<u64, Vec<Addressed>>::new(), Vec::new());
        for prepare in prepares {
            match self.leader(prepare.0) {
                ShardLeader::Remote(node) => by_node.entry(node).or_default().push(prepare),
                ShardLeader::Local | ShardLeader::Unknown => others.push(prepare),
            }
        }
        let calls = by_node.into_iter().map(|(node, prepares)| {
            self.call_node(node, prepares[0].0, ShardRequest::Prepare(prepares))
        });
        // If a call has failed, a vote is missing and the transaction expires.
        join_all(calls).await;
        self.send_prepares(others).await;
    }

    /// Handles [`ShardRequest::Prepare`].
    pub async fn prepare_here(self: &Arc<Self>, prepares: Vec<Addressed>) {
        let shards: Vec<ShardId> = prepares.iter().map(|(to, _)| *to).collect();
        self.until_vote_room(shards.iter().copied(), &mut None).await;
        self.send_prepares(prepares).await;
    }

    /// The commit timestamp for which `shards` must make room. `None` if all that this node leads can vote
    /// without raising their ceilings.
    fn missing_room(&self, shards: impl Iterator<Item = ShardId> + Clone) -> Option<Timestamp> {
        let now = self.clock.now();
        let mut ranges = shards.filter_map(|shard| self.vote_range(shard));
        // A shard whose appends were slow has a longer lead, and the other votes must reach that far.
        // A small difference fits into their room.
        let highest = ranges.clone().map(|range| range.expected(now)).max().unwrap_or_default();
        let at_least = highest.minus_nanos(self.config.minimum_room_nanos / 2);
        let has_room = ranges.all(|range| range.has_room(now, at_least))
            || self.config.is_mutated(Mutation::PrepareWithoutRoom);
        (!has_room).then_some(at_least)
    }

    /// Waits until no room is missing. The first wait sets `deadline`.
    async fn until_vote_room(
        &self,
        shards: impl Iterator<Item = ShardId> + Clone,
        deadline: &mut Option<Instant>,
    ) -> Room {
        for round in 0..ROOM_ROUNDS {
            let Some(at_least) = self.missing_room(shards.clone()) else {
                return if round == 0 { Room::AtOnce } else { Room::Awaited };
            };
            let mut answers = Vec::new();
            for shard in shards.clone() {
                let (reply, answer) = oneshot::channel();
                // A full inbox drops `reply`, which counts as an answer.
                if let Some(shard) = self.shards.get(shard.0 as usize) {
                    let _ = shard.inbox.try_send(Request::MakeVoteRoom { at_least, reply });
                }
                answers.push(answer);
            }
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + ROOM_TIMEOUT);
            let Ok(answers) = timeout_at(deadline, join_all(answers)).await else { break };
            if answers.iter().any(Result::is_ok) {
                return Room::LeadershipLost;
            }
        }
        Room::Missing
    }

    async fn send_prepares(self: &Arc<Self>, prepares: Vec<Addressed>) {
        for (to, prepare) in prepares {
            if let Some(unsent) = self.try_send_prepare(to, prepare).await {
                runtime::spawn_unboxed(self.clone().send_prepare_after_election(to, unsent));
            }
        }
    }

    /// Sends a prepare message to a participating shard. If the shard has no leader, returns the
    /// unsent message.
    async fn try_send_prepare(&self, to: ShardId, message: ShardMessage) -> Option<ShardMessage> {
        match (self.leader(to), &self.remote) {
            (ShardLeader::Remote(node), Some(remote)) => remote.send(node, to, message),
            (ShardLeader::Unknown, _) => return Some(message),
            _ => {
                // The send fails only if the participant's task has stopped. That shard then never
                // votes, and the deciding shard times out.
                if let Some(shard) = self.shards.get(to.0 as usize) {
                    let _ = shard.inbox.send(Request::Message(message)).await;
                }
            }
        }
        None
    }

    /// Waits until the participating shard `to` has a leader again, then sends it the prepare
    /// `message`. If the message were dropped instead, the other shards would keep the
    /// transaction's keys fenced until their votes expire.
    async fn send_prepare_after_election(self: Arc<Self>, to: ShardId, mut message: ShardMessage) {
        for _ in 0..ELECTION_POLLS {
            sleep(LEADER_POLL).await;
            match self.try_send_prepare(to, message).await {
                Some(unsent) => message = unsent,
                None => return,
            }
        }
    }
}

async fn in_time(decided: impl Future<Output = Outcome>) -> Outcome {
    let late = |_| Outcome::Unknown { reason: "the adjudicator did not answer".to_owned() };
    timeout(DECIDE_TIMEOUT, decided).await.unwrap_or_else(late)
}
