//! All adjudicators as one node sees them: commits, statuses, promises, here and on other nodes.
//!
//! A node alone has every shard and calls its tasks. One of several has a task for every shard as well, but decides only
//! for those whose journals it leads; for the others it goes [`elsewhere`](crate::elsewhere).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coordinator::{Action, Coordinator, Event};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use protocol::adjudication::{
    BumpError, Commit, Promise, PromiseAhead, Promises, ShardMessage, ShardStatus, StatusQuestion,
};
use protocol::delivery::{ApplyError, Delivery, DeliverySink};
use protocol::journal::{BoxFuture, Journal};
use protocol::key::ShardMap;
use protocol::transaction::{CommitRequest, Outcome, Refusal, TransactionStatus};
use protocol::{JournalId, ShardId, Timestamp, TransactionId};
use runtime::Clock;
use tokio::sync::{mpsc, oneshot};

use crate::adjudicator::Adjudicator;
use crate::config::Config;
use crate::elsewhere::{Answer, Elsewhere, NoAnswer, Owner, Question, elsewhere, is_elsewhere};
use crate::handover::Handover;
use crate::lead::Followers;
pub use crate::service::Standing;
use crate::service::{INBOX, Request, Service, Visible, until_past};

/// How long a commit looks for the owner of a shard that has none, or that has just moved: as long as the beginning of a
/// transaction does.
const OWNER_PATIENCE: Duration = Duration::from_secs(10);
/// How often it looks.
const OWNER_POLL: Duration = Duration::from_millis(10);
/// A prepare waits so many polls for a participant to have a leader. The election of a planned transfer takes fewer.
const ELECTION_POLLS: u32 = 50;
/// How often somebody who waits for an answer looks whether the shard has another owner.
const REPLACED_POLL: Duration = Duration::from_millis(50);

/// Carries messages between shards.
///
/// Contract: a message arrives at most once, in any order, or never.
pub trait Peers: Send + Sync {
    fn send(&self, from: ShardId, to: ShardId, message: ShardMessage);

    /// Asks the other shards that this node leads to close `tau`, without waiting for their answers.
    fn close_others(&self, from: ShardId, tau: Timestamp);
}

/// A message to a shard of this process is put into its inbox. One that finds it full is lost, which the protocol
/// allows; the transaction then runs out of time.
struct Inboxes {
    here: Vec<mpsc::WeakSender<Request>>,
    elsewhere: Option<Arc<dyn Elsewhere>>,
}

impl Peers for Inboxes {
    fn send(&self, _from: ShardId, to: ShardId, message: ShardMessage) {
        if let Some(elsewhere) = &self.elsewhere {
            match elsewhere.owner(to) {
                Owner::Here => {}
                Owner::Node(node) => return elsewhere.tell(node, to, message),
                Owner::Nobody => return,
            }
        }
        let inbox = self.here.get(to.0 as usize).and_then(mpsc::WeakSender::upgrade);
        if let Some(inbox) = inbox {
            // Full or closed: lost, see above.
            let _ = inbox.try_send(Request::Message(message));
        }
    }

    fn close_others(&self, from: ShardId, tau: Timestamp) {
        for (shard, inbox) in (0..).map(ShardId).zip(&self.here) {
            let is_here = self.elsewhere.as_ref().is_none_or(|all| all.owner(shard) == Owner::Here);
            if let Some(inbox) = inbox.upgrade().filter(|_| is_here && shard != from) {
                // If this is lost, the crossbar asks again.
                let _ =
                    inbox.try_send(Request::Bump { at_least: tau, reply: oneshot::channel().0 });
            }
        }
    }
}

struct Shard {
    inbox: mpsc::Sender<Request>,
    visible: Arc<Visible>,
}

struct Shared {
    shards: Vec<Shard>,
    map: ShardMap,
    elsewhere: Option<Arc<dyn Elsewhere>>,
    clock: Arc<dyn Clock>,
    /// Up to where deliveries were seen.
    delivered: Mutex<Timestamp>,
    /// The highest floor that was heard of.
    floor: AtomicU64,
}

/// Keeps a shard from taking on work during a planned transfer.
pub struct Pause {
    _ended: oneshot::Sender<()>,
}

/// All adjudicators of this process. Cheap to clone; the shards' tasks end with the last clone.
#[derive(Clone)]
pub struct Cluster {
    shared: Arc<Shared>,
}

impl Cluster {
    /// Starts one task per shard, on the runtime that is current. `journals[n]` is the journal of shard `n`.
    ///
    /// # Panics
    /// If the number of journals is not the number of shards, or outside of a tokio runtime.
    pub fn start(
        shards: ShardMap,
        journals: Vec<Arc<dyn Journal>>,
        clock: Arc<dyn Clock>,
    ) -> Cluster {
        Cluster::start_with(shards, journals, clock, Config::default(), None)
    }

    /// As [`Cluster::start`], with other bounds, and with shards that other nodes may lead.
    pub fn start_with(
        map: ShardMap,
        journals: Vec<Arc<dyn Journal>>,
        clock: Arc<dyn Clock>,
        config: Config,
        elsewhere: Option<Arc<dyn Elsewhere>>,
    ) -> Cluster {
        assert_eq!(journals.len(), map.shard_count() as usize, "one journal per shard");
        let (senders, receivers): (Vec<_>, Vec<_>) =
            map.shards().map(|_| mpsc::channel(INBOX)).unzip();
        let here = senders.iter().map(mpsc::Sender::downgrade).collect();
        let peers: Arc<dyn Peers> = Arc::new(Inboxes { here, elsewhere: elsewhere.clone() });
        let config = Arc::new(config);
        let mut shards = Vec::new();
        for (((shard, journal), inbox), receiver) in
            map.shards().zip(journals).zip(senders).zip(receivers)
        {
            assert_eq!(journal.id(), JournalId(shard.0), "shard n leads journal n");
            let visible = Arc::new(Visible::default());
            let machine = Adjudicator::new(shard, config.clone());
            let service = Service::new(
                machine,
                shard,
                journal,
                clock.clone(),
                peers.clone(),
                receiver,
                visible.clone(),
            );
            tokio::spawn(service.run());
            shards.push(Shard { inbox, visible });
        }
        let shared = Shared {
            shards,
            map,
            elsewhere,
            clock,
            delivered: Mutex::new(Timestamp::ZERO),
            floor: AtomicU64::new(0),
        };
        Cluster { shared: Arc::new(shared) }
    }

    /// How a shard stands where it is led; `None` if there is no such shard, it has ended or cannot be reached.
    pub async fn standing(&self, shard: ShardId) -> Option<Standing> {
        match self.shared.owner(shard) {
            Owner::Here => self.shared.standing_here(shard).await,
            Owner::Node(node) => {
                match self.shared.ask_node(node, shard, Question::Standing).await {
                    Ok(Answer::Standing(standing)) => Some(standing),
                    _ => None,
                }
            }
            Owner::Nobody => None,
        }
    }

    /// The highest floor of all shards that lead; a snapshot below it cannot commit. After a start a node lets its
    /// watermark reach this before it serves.
    pub async fn floor(&self) -> Timestamp {
        let mut floor = Timestamp::ZERO;
        for shard in self.shared.map.shards() {
            if let Some(standing) = self.standing(shard).await {
                floor = floor.max(standing.floor);
            }
        }
        self.shared.note_floor(floor);
        floor
    }

    /// What begins below this cannot commit, as far as this node has heard. A new leader's floor may lie in the future.
    pub fn known_floor(&self) -> Timestamp {
        Timestamp(self.shared.floor.load(Ordering::Relaxed))
    }

    /// Asks the adjudicator of a journal for a promise (see [`Promises`]).
    pub fn bump(
        &self,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<Promise, BumpError>> {
        if let Some(elsewhere) = &self.shared.elsewhere {
            match elsewhere.owner(ShardId(journal.0)) {
                Owner::Here => {}
                Owner::Node(node) => return self.bump_node(node, journal, at_least),
                Owner::Nobody => {
                    let reason = "nobody leads the journal now".to_owned();
                    return Box::pin(std::future::ready(Err(BumpError::Unavailable { reason })));
                }
            }
        }
        self.bump_here(journal, at_least)
    }

    fn bump_node(
        &self,
        node: u64,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<Promise, BumpError>> {
        let shared = self.shared.clone();
        Box::pin(async move {
            let unavailable = |reason: String| Err(BumpError::Unavailable { reason });
            let question = Question::Bump { at_least };
            match shared.ask_node(node, ShardId(journal.0), question).await {
                Ok(Answer::Promise(answer)) => answer,
                Ok(_) => unavailable(format!("node {node} does not lead the journal")),
                Err(NoAnswer::NotSent { reason } | NoAnswer::Unknown { reason }) => {
                    unavailable(reason)
                }
            }
        })
    }

    fn bump_here(
        &self,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<Promise, BumpError>> {
        let Some(shard) = self.shared.shards.get(journal.0 as usize) else {
            return Box::pin(std::future::ready(Err(BumpError::UnknownJournal)));
        };
        let known = *shard.visible.promise.lock();
        if let Some(promise) = known.filter(|promise| promise.up_to >= at_least) {
            return Box::pin(std::future::ready(Ok(promise)));
        }
        let (reply, answer) = oneshot::channel();
        let sent = shard.inbox.try_send(Request::Bump { at_least, reply });
        Box::pin(async move {
            let unavailable = |reason: &str| BumpError::Unavailable { reason: reason.to_owned() };
            if sent.is_err() {
                return Err(unavailable("the adjudicator is overloaded"));
            }
            match answer.await {
                Ok(answer) => answer,
                Err(_) => Err(unavailable("the adjudicator is stopping")),
            }
        })
    }

    /// Who leads which shard, as this node knows it.
    pub(crate) fn owners(&self) -> impl Iterator<Item = Owner> + '_ {
        self.shared.map.shards().map(|shard| self.shared.owner(shard))
    }

    /// Has all shards that this node leads promise as far ahead as suits the followers.
    pub(crate) async fn promise_ahead(&self, followers: &Followers) -> Vec<PromiseAhead> {
        let mut answers = Vec::new();
        for (shard, owner) in self.shared.shards.iter().zip(self.owners()) {
            if owner != Owner::Here {
                continue;
            }
            let lead_nanos = followers.lead(*shard.visible.append_nanos.lock());
            let (reply, answer) = oneshot::channel();
            // A full inbox has better things to do.
            if shard.inbox.try_send(Request::Ahead { lead_nanos, reply }).is_ok() {
                answers.push(answer);
            }
        }
        let answered = futures::future::join_all(answers).await;
        answered.into_iter().filter_map(|answer| answer.ok()?).collect()
    }

    /// Answers another node. A shard that this node does not lead is not asked.
    pub async fn answer(&self, shard: ShardId, question: Question) -> Answer {
        let shared = &self.shared;
        if shared.owner(shard) != Owner::Here {
            return Answer::NotOwner;
        }
        match question {
            Question::Decide(message) => match decided_transaction(&message) {
                Some(id) => Answer::Outcome(shared.decide_here(shard, message, id).await),
                None => Answer::NotOwner,
            },
            Question::Status(question) => Answer::Status(shared.ask_here(shard, question).await),
            Question::Bump { at_least } => {
                Answer::Promise(self.bump_here(JournalId(shard.0), at_least).await)
            }
            Question::Standing => match shared.standing_here(shard).await {
                Some(standing) => Answer::Standing(standing),
                None => Answer::NotOwner,
            },
        }
    }

    /// Begins a planned transfer of a shard that this node leads. The future gives the handover once the shard has finished its
    /// commits, or `None` if it does not lead or is overloaded.
    pub fn drain(&self, shard: ShardId) -> (Pause, BoxFuture<Option<Arc<Handover>>>) {
        let ((reply, handover), (pause, ended)) = (oneshot::channel(), oneshot::channel());
        if let Some(shard) = self.shared.shards.get(shard.0 as usize) {
            let _ = shard.inbox.try_send(Request::Drain { reply, ended });
        }
        (Pause { _ended: pause }, Box::pin(async move { handover.await.ok() }))
    }

    /// Gives a shard the handover of the leader that it is about to succeed.
    pub async fn offer(&self, shard: ShardId, handover: Handover) {
        let Some(shard) = self.shared.shards.get(shard.0 as usize) else { return };
        let (taken, done) = oneshot::channel();
        // Both fail only if the shard's task has ended.
        let _ = shard.inbox.send(Request::Offer { handover: Arc::new(handover), taken }).await;
        let _ = done.await;
    }

    /// Takes a message from a shard of another node. One that finds the inbox full is lost.
    pub fn take(&self, shard: ShardId, message: ShardMessage) {
        if let Some(shard) = self.shared.shards.get(shard.0 as usize) {
            let _ = shard.inbox.try_send(Request::Message(message));
        }
    }

    /// Waits until a timestamp is certainly past. A commit may be known before its time, and whoever is told of it must only be
    /// followed by transactions that begin above it (`docs/internals/commit-protocol.md`). Outcomes from adjudicators that decide come after that by
    /// themselves; those that are found later, by whatever way, have to wait here.
    pub async fn until_past(&self, tau: Timestamp) {
        until_past(self.shared.clock.as_ref(), tau).await;
    }

    /// Finds out how a transaction ended whose adjudicator was lost with it: by what the journals delivered. A commit is told when
    /// its time is past.
    ///
    /// `delivered` waits until everything up to a timestamp is delivered and then looks whether the transaction was
    /// among it. `None`: it cannot be known yet.
    ///
    /// Why that is the truth: an owner whose floor is above `tau_start` will not take the transaction in, nor will any
    /// after it. One that then has never heard of it, or has lost it from sight, has a floor at or above whatever
    /// timestamp an earlier owner or an earlier leadership may have given it, as far as that survived: what survived of
    /// earlier terms was in the journal before the owner began, and what the owner has forgotten is below its floor.
    pub async fn settle<F>(
        &self,
        request: &Unsettled,
        delivered: impl Fn(Timestamp) -> F,
    ) -> Option<Outcome>
    where
        F: Future<Output = Option<Option<Timestamp>>>,
    {
        let found = self.find(request, delivered).await?;
        if let Outcome::Committed { tau_commit } = found {
            self.until_past(tau_commit).await;
        }
        Some(found)
    }

    async fn find<F>(
        &self,
        request: &Unsettled,
        delivered: impl Fn(Timestamp) -> F,
    ) -> Option<Outcome>
    where
        F: Future<Output = Option<Option<Timestamp>>>,
    {
        let shard = request.leader;
        let refused = |floor| Outcome::Refused(Refusal::TooOld { floor });
        let before = self.standing(shard).await.filter(|standing| standing.leading)?;
        let question = StatusQuestion { id: request.id, tau_start: Some(request.tau_start) };
        match self.shared.ask(shard, question).await {
            ShardStatus::Committed { tau_commit } => {
                return Some(Outcome::Committed { tau_commit });
            }
            // A caller that does not know the leader asks every shard about its own journal.
            ShardStatus::NotCommitted | ShardStatus::ElsewhereBy { .. } => {
                return Some(refused(before.floor));
            }
            ShardStatus::Unknown if before.floor > request.tau_start => {}
            _ => return None,
        }
        let after = self.standing(shard).await.filter(|standing| standing.leading)?;
        Some(match delivered(after.floor).await? {
            Some(tau_commit) => Outcome::Committed { tau_commit },
            None => refused(after.floor),
        })
    }

    /// Routes a commit to its shards, without sending anything yet.
    pub fn route(&self, request: CommitRequest) -> Commitment {
        Commitment::new(self.shared.clone(), request)
    }
}

/// A commit whose end is not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsettled {
    pub id: TransactionId,
    pub tau_start: Timestamp,
    /// The shard whose journal it would be in.
    pub leader: ShardId,
}

/// The transaction that a message asks the shard to decide; `None` for any other message.
fn decided_transaction(message: &ShardMessage) -> Option<TransactionId> {
    match message {
        ShardMessage::Commit(request) => Some(request.id),
        ShardMessage::Prepare(prepare) if prepare.lead.is_some() => Some(prepare.id),
        _ => None,
    }
}

impl Promises for Cluster {
    fn bump(
        &self,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<Promise, BumpError>> {
        Cluster::bump(self, journal, at_least)
    }
}

impl Commit for Cluster {
    fn commit(&self, request: CommitRequest) -> BoxFuture<Outcome> {
        // A task of its own: dropping the future does not stop the commit.
        let task = tokio::spawn(self.route(request).run());
        Box::pin(async move {
            task.await.unwrap_or_else(|_| Outcome::Unknown {
                reason: "the commit coordinator has stopped".to_owned(),
            })
        })
    }

    fn status(&self, id: TransactionId) -> BoxFuture<TransactionStatus> {
        let cluster = self.clone();
        Box::pin(async move {
            let status = cluster.shared.status(id).await;
            if let TransactionStatus::Committed { tau_commit } = status {
                cluster.until_past(tau_commit).await;
            }
            status
        })
    }
}

/// What was delivered settles votes whose go-ahead is lost. Subscribe it to the crossbar.
impl DeliverySink for Cluster {
    fn apply(&self, delivery: &Delivery) -> Result<(), ApplyError> {
        let shared = &self.shared;
        let after = std::mem::replace(&mut *shared.delivered.lock(), delivery.watermark);
        let waits = |shard: &&Shard| shard.visible.unsettled.load(Ordering::SeqCst) > 0;
        if shared.shards.iter().any(|shard| waits(&shard)) {
            let committed =
                delivery.transactions.iter().map(|one| (one.id, one.tau_commit)).collect();
            let committed = Arc::new(committed);
            for shard in shared.shards.iter().filter(waits) {
                let up_to = delivery.watermark;
                let seen = Request::Seen { after, up_to, committed: Arc::clone(&committed) };
                // A gap is noticed by the shard, and means that it goes on assuming the worst.
                let _ = shard.inbox.try_send(seen);
            }
        }
        Ok(())
    }
}

impl Shared {
    fn note_floor(&self, floor: Timestamp) {
        self.floor.fetch_max(floor.0, Ordering::Relaxed);
    }

    fn owner(&self, shard: ShardId) -> Owner {
        self.elsewhere.as_ref().map_or(Owner::Here, |elsewhere| elsewhere.owner(shard))
    }

    async fn ask_node(
        &self,
        node: u64,
        shard: ShardId,
        question: Question,
    ) -> Result<Answer, NoAnswer> {
        let Some(elsewhere) = &self.elsewhere else {
            return Err(NoAnswer::NotSent { reason: "this node has no peers".to_owned() });
        };
        // A machine that has fallen silent would be waited for long after another has taken over.
        let replaced = async {
            loop {
                tokio::time::sleep(REPLACED_POLL).await;
                if ![Owner::Node(node), Owner::Nobody].contains(&elsewhere.owner(shard)) {
                    // One that has handed over is about to answer.
                    return tokio::time::sleep(REPLACED_POLL).await;
                }
            }
        };
        tokio::select! {
            biased;
            answer = elsewhere.ask(node, shard, question) => answer,
            () = replaced => Err(NoAnswer::Unknown { reason: format!("node {node} is no longer the leader") }),
        }
    }

    async fn standing_here(&self, shard: ShardId) -> Option<Standing> {
        let (reply, answer) = oneshot::channel();
        let inbox = &self.shards.get(shard.0 as usize)?.inbox;
        inbox.send(Request::Standing { reply }).await.ok()?;
        answer.await.ok()
    }

    async fn decide_here(
        &self,
        shard: ShardId,
        message: ShardMessage,
        id: TransactionId,
    ) -> Outcome {
        let stopped = || "the adjudicator has stopped".to_owned();
        let gone = || Outcome::Refused(Refusal::Unavailable { reason: stopped() });
        let Some(shard) = self.shards.get(shard.0 as usize) else { return gone() };
        let (reply, answer) = oneshot::channel();
        if shard.inbox.send(Request::Commit { message, id, reply }).await.is_err() {
            return gone();
        }
        // If the shard's task has ended, it had the commit in its hands.
        answer.await.unwrap_or_else(|_| Outcome::Unknown { reason: stopped() })
    }

    /// Has a transaction decided by whoever leads the shard. While nobody does, or the one that was asked does not any
    /// more and has done nothing, it looks again. The votes went to the same wrong place, so the other participants then get
    /// their `prepares` again.
    async fn decide(
        &self,
        shard: ShardId,
        message: ShardMessage,
        id: TransactionId,
        prepares: Vec<(ShardId, ShardMessage)>,
    ) -> Outcome {
        let mut patience = std::pin::pin!(tokio::time::sleep(OWNER_PATIENCE));
        loop {
            let outcome = match self.owner(shard) {
                Owner::Here => self.decide_here(shard, message.clone(), id).await,
                Owner::Node(node) => {
                    let question = Question::Decide(message.clone());
                    match self.ask_node(node, shard, question).await {
                        Ok(Answer::Outcome(outcome)) => outcome,
                        Ok(_) | Err(NoAnswer::NotSent { .. }) => elsewhere(),
                        Err(NoAnswer::Unknown { reason }) => Outcome::Unknown { reason },
                    }
                }
                Owner::Nobody => elsewhere(),
            };
            if !is_elsewhere(&outcome) {
                return outcome;
            }
            tokio::select! {
                biased;
                () = &mut patience => return outcome,
                () = tokio::time::sleep(OWNER_POLL) => {}
            }
            if !prepares.is_empty() && self.owner(shard) != Owner::Nobody {
                for (to, prepare) in &prepares {
                    self.try_tell(*to, prepare.clone()).await;
                }
            }
        }
    }

    /// Sends a prepare to a participant, or returns it if the shard has no leader.
    async fn try_tell(&self, to: ShardId, message: ShardMessage) -> Option<ShardMessage> {
        match (self.owner(to), &self.elsewhere) {
            (Owner::Node(node), Some(elsewhere)) => elsewhere.tell(node, to, message),
            (Owner::Nobody, _) => return Some(message),
            _ => {
                // A participant that has ended cannot vote; the leader runs out of time.
                if let Some(shard) = self.shards.get(to.0 as usize) {
                    let _ = shard.inbox.send(Request::Message(message)).await;
                }
            }
        }
        None
    }

    /// Sends a prepare when the participant's election is over. The transaction would otherwise hold its keys until its votes expire.
    async fn tell_after_election(self: Arc<Self>, to: ShardId, mut message: ShardMessage) {
        for _ in 0..ELECTION_POLLS {
            tokio::time::sleep(OWNER_POLL).await;
            match self.try_tell(to, message).await {
                Some(unsent) => message = unsent,
                None => return,
            }
        }
    }

    /// As [`Shared::decide`], for a question.
    async fn ask(&self, shard: ShardId, question: StatusQuestion) -> ShardStatus {
        let mut patience = std::pin::pin!(tokio::time::sleep(OWNER_PATIENCE));
        loop {
            match self.owner(shard) {
                Owner::Here => return self.ask_here(shard, question).await,
                Owner::Node(node) => {
                    let asked = self.ask_node(node, shard, Question::Status(question)).await;
                    if let Ok(Answer::Status(status)) = asked {
                        return status;
                    }
                }
                Owner::Nobody => {}
            }
            tokio::select! {
                biased;
                () = &mut patience => return ShardStatus::Unknown,
                () = tokio::time::sleep(OWNER_POLL) => {}
            }
        }
    }

    async fn ask_here(&self, shard: ShardId, question: StatusQuestion) -> ShardStatus {
        let (reply, answer) = oneshot::channel();
        let request =
            Request::Status { message: ShardMessage::Status(question), id: question.id, reply };
        let Some(shard) = self.shards.get(shard.0 as usize) else {
            return ShardStatus::Unknown;
        };
        if shard.inbox.send(request).await.is_err() {
            return ShardStatus::Unknown;
        }
        answer.await.unwrap_or(ShardStatus::Unknown)
    }

    /// Every shard may have led the transaction. What none of them remembers may be in the table of outcomes.
    async fn status(&self, id: TransactionId) -> TransactionStatus {
        let question = StatusQuestion { id, tau_start: None };
        let mut found = TransactionStatus::Forgotten;
        for shard in self.map.shards() {
            match self.ask(shard, question).await {
                ShardStatus::Committed { tau_commit } => {
                    return TransactionStatus::Committed { tau_commit };
                }
                ShardStatus::InProgress => found = TransactionStatus::InProgress,
                ShardStatus::NotCommitted if found == TransactionStatus::Forgotten => {
                    found = TransactionStatus::NotCommitted;
                }
                _ => {}
            }
        }
        found
    }
}

/// One commit under way.
pub struct Commitment {
    shared: Arc<Shared>,
    id: TransactionId,
    tau_start: Timestamp,
    coordinator: Coordinator,
    answers: FuturesUnordered<BoxFuture<Event>>,
    wait: Duration,
}

impl Commitment {
    fn new(shared: Arc<Shared>, request: CommitRequest) -> Commitment {
        let (id, tau_start) = (request.id, request.tau_start);
        let coordinator = Coordinator::new(request, &shared.map, None);
        Commitment {
            shared,
            id,
            tau_start,
            coordinator,
            answers: FuturesUnordered::new(),
            wait: Duration::MAX,
        }
    }

    /// What [`Cluster::settle`] needs of the commit; `None` if there is nothing to decide.
    pub fn unsettled(&self) -> Option<Unsettled> {
        let leader = self.coordinator.leader()?;
        Some(Unsettled { id: self.id, tau_start: self.tau_start, leader })
    }

    /// Coordinates the commit in the caller's task. If the future is dropped, the shards decide what they have received.
    pub async fn run(mut self) -> Outcome {
        let mut actions = Vec::new();
        self.coordinator.start(&mut actions);
        loop {
            let mut prepares = self.prepares_in(&actions);
            for action in actions.drain(..) {
                match action {
                    Action::Done(outcome) => {
                        if let Outcome::Refused(Refusal::TooOld { floor }) = &outcome {
                            self.shared.note_floor(*floor);
                        }
                        return outcome;
                    }
                    Action::Wait { nanos } => self.wait = Duration::from_nanos(nanos),
                    Action::Send { to, message } => self.send(to, message, &mut prepares).await,
                }
            }
            let event = tokio::select! {
                biased;
                Some(event) = self.answers.next(), if !self.answers.is_empty() => event,
                () = tokio::time::sleep(self.wait) => Event::Timeout,
            };
            self.coordinator.step(event, &mut actions);
        }
    }

    /// The messages to other participants, if the deciding shard can move.
    fn prepares_in(&self, actions: &[Action]) -> Vec<(ShardId, ShardMessage)> {
        let can_move = self.shared.elsewhere.as_ref().is_some_and(|elsewhere| elsewhere.several());
        let prepares = actions.iter().filter_map(|action| match action {
            Action::Send { to, message } if can_move && self.coordinator.leader() != Some(*to) => {
                Some((*to, message.clone()))
            }
            Action::Send { .. } | Action::Wait { .. } | Action::Done(_) => None,
        });
        prepares.collect()
    }

    async fn send(
        &mut self,
        to: ShardId,
        message: ShardMessage,
        prepares: &mut Vec<(ShardId, ShardMessage)>,
    ) {
        let (id, shared) = (self.id, self.shared.clone());
        if let ShardMessage::Status(question) = message {
            let answer = async move {
                let status = shared.ask(to, question).await;
                if let ShardStatus::Committed { tau_commit } = status {
                    until_past(shared.clock.as_ref(), tau_commit).await;
                }
                Event::Status(status)
            };
            self.answers.push(Box::pin(answer));
        } else if self.coordinator.leader() != Some(to) {
            if let Some(unsent) = shared.try_tell(to, message).await {
                tokio::spawn(shared.tell_after_election(to, unsent));
            }
        } else if shared.elsewhere.as_ref().is_some_and(|elsewhere| elsewhere.several()) {
            let prepares = std::mem::take(prepares);
            let answer =
                async move { Event::Reply(shared.decide(to, message, id, prepares).await) };
            self.answers.push(Box::pin(answer));
        } else {
            self.send_here(to, message).await;
        }
    }

    /// Puts the leader's message into its inbox before the participants get theirs.
    async fn send_here(&mut self, to: ShardId, message: ShardMessage) {
        let stopped = || "the adjudicator has stopped".to_owned();
        let Some(shard) = self.shared.shards.get(to.0 as usize) else { return };
        let (reply, answer) = oneshot::channel();
        let id = self.id;
        if shard.inbox.send(Request::Commit { message, id, reply }).await.is_err() {
            let refusal = Refusal::Unavailable { reason: stopped() };
            let gone = Event::Reply(Outcome::Refused(refusal));
            self.answers.push(Box::pin(std::future::ready(gone)));
            return;
        }
        self.answers.push(Box::pin(async move {
            // If the shard's task has ended, it had the commit in its hands.
            let lost = |_| Outcome::Unknown { reason: stopped() };
            Event::Reply(answer.await.unwrap_or_else(lost))
        }));
    }
}
