//! Raft RPCs between the replicas of a journal.
//!
//! A [`Transport`] sends a request to one group on another node and returns the response.
//! [`InProcessTransport`] calls the other node's [`Receiver`] directly; [`super::wire`] encodes the
//! same messages for TCP.

use std::collections::{BTreeSet, HashMap};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::base::{BoxFuture as RaftFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError,
    StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::{EntryPayload, OptionalSend, Raft};
use parking_lot::Mutex;
use protocol::JournalId;
use protocol::journal::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use transport::{StreamReceiver, StreamSender};

use super::commit_updates::CoalescedAppends;
use super::early_commit::{Notices, Synced};
use super::elections::{may_lead, may_vote_for};
use super::forwarding::{Forwarding, Omitted, Outgoing};
use super::heartbeats::{HEARTBEAT_TIMEOUT, Heartbeats};
use super::lost_voters::LostVoters;
use super::only_voter;
use super::pacing::Responses;
use super::repair::LogStatus;
use super::reversion::Reversions;
use super::state_machine::StateMachine;
use super::types::{Entry, JournalTypes, SnapshotMeta, Vote, is_placeholder, log_id};
use crate::error::Mismatch;
use crate::log::holes::EntryCopy;
use crate::log::space::Reservation;
use crate::log::{EntryId, Log};

/// The delay before reporting a node as unreachable. openraft retries immediately, and would
/// otherwise spin.
pub(crate) const UNREACHABLE_PAUSE: Duration = Duration::from_millis(50);

/// A Raft RPC to a group on another node.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub enum GroupRequest {
    Append(AppendEntriesRequest<JournalTypes>),
    Vote(VoteRequest<JournalTypes>),
    PreVote(VoteRequest<JournalTypes>),
    /// A complete Raft snapshot. It is sent in one message, because it is only a few hundred bytes.
    Snapshot {
        vote: Vote,
        meta: SnapshotMeta,
        state: Vec<u8>,
    },
    /// A leader transfer: asks the target to start an election.
    Transfer(TransferLeaderRequest<JournalTypes>),
    /// A learner asks a member in its region for the entries that the leader has left out.
    Fetch(Omitted),
    /// Asks for the state of the receiver's log.
    Status,
    /// Asks for the entries that the sender's log lacks.
    Copies(Vec<EntryId>),
}

/// The response to a [`GroupRequest`].
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub enum GroupResponse {
    Append(AppendEntriesResponse<JournalTypes>),
    Vote(VoteResponse<JournalTypes>),
    Snapshot(SnapshotResponse<JournalTypes>),
    Transfer(TransferLeaderResponse<JournalTypes>),
    Fetched(Vec<Entry>),
    Status(LogStatus),
    Copies(Vec<EntryCopy>),
}

/// Why an RPC got no response. The target may still have executed it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TransportError {
    pub reason: String,
}

/// Carries Raft RPCs between nodes.
pub trait Transport: Send + Sync {
    /// Sends a request to a journal's group on node `target` and waits for the response. The caller
    /// may drop the future before it completes.
    fn send(
        &self,
        target: u64,
        journal: JournalId,
        request: GroupRequest,
        timeout: Duration,
    ) -> BoxFuture<Result<GroupResponse, TransportError>>;

    /// Opens a stream on which appends to one group are pipelined. Returns `None` if the transport
    /// has no streams; each append is then a separate request.
    fn open_appends(
        &self,
        target: u64,
        journal: JournalId,
        timeout: Duration,
    ) -> Option<BoxFuture<Result<AppendStream, TransportError>>> {
        let _ = (target, journal, timeout);
        None
    }

    /// Waits until attempts to connect to `node` are failing. That is only a hint, which is used to
    /// speed up elections.
    fn until_down(&self, node: u64) -> BoxFuture<()> {
        let _ = node;
        Box::pin(std::future::pending())
    }

    /// Whether entries are in transit to or from `node`, and making progress.
    fn is_moving(&self, node: u64) -> bool {
        let _ = node;
        false
    }

    /// Tells another member how far this node has synced its log. A leader also names the
    /// [listeners](super::early_commit). The notice may be lost.
    fn notify_synced(&self, target: u64, journal: JournalId, synced: Synced, listeners: &[u64]) {
        let _ = (target, journal, synced, listeners);
    }
}

/// A stream of appends and their responses, in order. A response also acknowledges all earlier
/// appends.
pub struct AppendStream {
    pub(crate) sender: StreamSender,
    pub(crate) receiver: StreamReceiver,
    /// The streams of all journals to one node share this lock. It is held while an append is in flight
    /// that exceeds any flow control window.
    pub(crate) oversized: Arc<tokio::sync::Mutex<()>>,
}

/// Dispatches incoming RPCs to the node's Raft groups.
#[derive(Clone)]
pub struct Receiver {
    pub(crate) log: Log,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) groups: Arc<Mutex<HashMap<JournalId, Raft<JournalTypes, StateMachine>>>>,
    pub(crate) notices: Arc<Mutex<HashMap<JournalId, watch::Sender<Notices>>>>,
    /// The term and leader of the newest heartbeat received for each journal.
    pub(crate) announced: Arc<Mutex<HashMap<JournalId, (u64, u64)>>>,
}

impl Receiver {
    /// Executes a request from another node.
    pub async fn receive(
        &self,
        journal: JournalId,
        request: GroupRequest,
    ) -> Result<GroupResponse, TransportError> {
        let failed = |reason: String| TransportError { reason };
        let raft = self.groups.lock().get(&journal).cloned();
        let raft = raft.ok_or_else(|| failed(format!("no journal {journal} on this node")))?;
        match request {
            GroupRequest::Append(mut request) => {
                self.check_leader(journal, &raft, &request.vote)?;
                self.note_leader(journal, &request.vote);
                self.check_committed(journal, &request)?;
                self.reserve_wal_space(&mut request).await?;
                let response = raft.append_entries(request).await;
                response.map(GroupResponse::Append).map_err(|error| failed(error.to_string()))
            }
            GroupRequest::Vote(request) | GroupRequest::PreVote(request)
                if !may_vote_for(&self.log, journal, request.last_log_id.as_ref())
                    || only_voter::refuses(&raft, &self.log, journal, &request.vote) =>
            {
                // A pre-vote changes nothing, and returns this node's vote and last entry.
                let own =
                    raft.pre_vote(request).await.map_err(|error| failed(error.to_string()))?;
                // A peer must not give up an entry in doubt that this node is known to have had.
                let lost = self.log.missing(journal.0).and_then(|missing| missing.lost);
                let last = own.last_log_id.max(lost.map(log_id));
                Ok(GroupResponse::Vote(VoteResponse::new(own.vote, last, false)))
            }
            GroupRequest::Transfer(_) if !may_lead(&self.log, journal) => {
                Err(failed("this node's log lacks entries".to_owned()))
            }
            GroupRequest::Vote(request) => {
                let response = raft.vote(request).await;
                response.map(GroupResponse::Vote).map_err(|error| failed(error.to_string()))
            }
            GroupRequest::PreVote(request) => {
                let response = raft.pre_vote(request).await;
                response.map(GroupResponse::Vote).map_err(|error| failed(error.to_string()))
            }
            GroupRequest::Snapshot { vote, meta, state } => {
                self.check_leader(journal, &raft, &vote)?;
                let snapshot = Snapshot { meta, snapshot: state };
                let response = raft.install_full_snapshot(vote, snapshot).await;
                response.map(GroupResponse::Snapshot).map_err(|error| failed(error.to_string()))
            }
            GroupRequest::Transfer(request) => {
                let response = raft.handle_transfer_leader(request).await;
                response.map(GroupResponse::Transfer).map_err(|error| failed(error.to_string()))
            }
            GroupRequest::Fetch(omitted) => {
                let read = omitted.read(&self.log, journal, &raft, &*self.transport).await;
                read.map(GroupResponse::Fetched).ok_or_else(|| failed("no such entries".to_owned()))
            }
            GroupRequest::Status => {
                // A group that has stopped must not answer.
                raft.is_initialized().await.map_err(|error| failed(error.to_string()))?;
                Ok(GroupResponse::Status(LogStatus::of(&raft, &self.log, journal)))
            }
            GroupRequest::Copies(ids) => {
                runtime::inline::hand_off().await;
                Ok(GroupResponse::Copies(self.log.copies(journal.0, &ids)))
            }
        }
    }

    /// Fails if this node is the [only voter](only_voter), and `vote` is that of another leader.
    pub(crate) fn check_leader(
        &self,
        journal: JournalId,
        raft: &Raft<JournalTypes, StateMachine>,
        vote: &Vote,
    ) -> Result<(), TransportError> {
        match only_voter::refuses(raft, &self.log, journal, vote) {
            true => Err(TransportError { reason: "this node is the only voter".to_owned() }),
            false => Ok(()),
        }
    }

    fn note_leader(&self, journal: JournalId, vote: &Vote) {
        let mut announced = self.announced.lock();
        let known = announced.entry(journal).or_default();
        *known = (*known).max((vote.leader_id.term, vote.leader_id.voted_for));
    }

    /// Stops the journals if the leader has replaced an entry that is committed here, which means that
    /// other nodes have lost it unnoticed. openraft would take the leader's entry for the local one.
    pub(crate) fn check_committed(
        &self,
        journal: JournalId,
        request: &AppendEntriesRequest<JournalTypes>,
    ) -> Result<(), TransportError> {
        let Some(committed) = self.log.committed(journal.0) else { return Ok(()) };
        let sent = request.prev_log_id.iter().chain(request.entries.iter().map(|one| &one.log_id));
        let mut overlap = sent.take_while(|id| id.index <= committed.index);
        let is_deposed =
            || self.log.vote(journal.0).is_some_and(|own| own.term > request.vote.leader_id.term);
        if overlap.all(|id| id.leader_id.term <= committed.term) || is_deposed() {
            return Ok(());
        }
        let problem =
            format!("the leader lacks the committed entry with index {}", committed.index);
        let error = self.log.stop_for(Mismatch { journal: journal.0, problem });
        Err(TransportError { reason: error.to_string() })
    }

    /// Reserves WAL space for the entries before Raft sees them, because a failed log write would
    /// stop the group.
    pub(crate) async fn reserve_wal_space(
        &self,
        request: &mut AppendEntriesRequest<JournalTypes>,
    ) -> Result<(), TransportError> {
        let sizes = request.entries.iter().filter_map(|entry| match &entry.payload {
            EntryPayload::Normal(proposal) => Some(proposal.encoded.len()),
            _ => None,
        });
        let sizes: Vec<usize> = sizes.collect();
        if !sizes.is_empty() {
            let reservation = self.log.reserve_together(sizes).await;
            let reservation =
                reservation.map_err(|refused| TransportError { reason: format!("{refused:?}") })?;
            attach_reservation(request, Arc::new(reservation));
        }
        Ok(())
    }
}

/// Attaches `reservation` to the first Raft entry in `request` that carries a journal entry. The
/// reservation covers the WAL space for all entries of the request.
fn attach_reservation(
    request: &mut AppendEntriesRequest<JournalTypes>,
    reservation: Arc<Reservation>,
) {
    let first = request.entries.iter_mut().find_map(|entry| match &mut entry.payload {
        EntryPayload::Normal(proposal) => Some(proposal),
        _ => None,
    });
    if let Some(first) = first {
        first.reservation = Some(reservation);
    }
}

/// A transport between nodes in one process, by function calls.
#[derive(Clone, Default)]
pub struct InProcessTransport {
    receivers: Arc<Mutex<HashMap<u64, Receiver>>>,
}

impl InProcessTransport {
    pub fn connect(&self, node: u64, receiver: Receiver) {
        self.receivers.lock().insert(node, receiver);
    }

    /// Makes all later requests to the node fail.
    pub fn disconnect(&self, node: u64) {
        self.receivers.lock().remove(&node);
    }
}

impl Transport for InProcessTransport {
    fn send(
        &self,
        target: u64,
        journal: JournalId,
        request: GroupRequest,
        timeout: Duration,
    ) -> BoxFuture<Result<GroupResponse, TransportError>> {
        let receiver = self.receivers.lock().get(&target).cloned();
        Box::pin(async move {
            match receiver {
                Some(receiver) => {
                    let response =
                        tokio::time::timeout(timeout, receiver.receive(journal, request));
                    let late = |_| TransportError { reason: "the request timed out".to_owned() };
                    response.await.map_err(late)?
                }
                None => Err(TransportError { reason: format!("node {target} is not connected") }),
            }
        })
    }
}

/// The responses to a stream of appends.
pub(crate) type AppendResponses<'s> = RaftFuture<
    's,
    Result<
        BoxStream<'s, Result<StreamAppendResult<JournalTypes>, RPCError<JournalTypes>>>,
        RPCError<JournalTypes>,
    >,
>;

/// Adapts a [`Transport`] to openraft's network factory, for one group.
#[derive(Clone)]
pub(crate) struct GroupNetwork {
    pub transport: Arc<dyn Transport>,
    pub journal: JournalId,
    pub log: Log,
    pub lost_voters: LostVoters,
    pub reversions: Arc<Reversions>,
    pub reading_nodes: Option<watch::Receiver<BTreeSet<u64>>>,
    pub forwarding: Arc<Forwarding>,
    pub responses: Arc<Responses>,
}

/// openraft's client for one target node.
pub(crate) struct GroupPeer {
    network: GroupNetwork,
    target: u64,
    /// Set if this client sends only heartbeats.
    heartbeats: Option<Heartbeats>,
    /// Whether the last stream of appends has failed.
    has_failed: Arc<AtomicBool>,
}

impl RaftNetworkFactory<JournalTypes> for GroupNetwork {
    type Network = GroupPeer;

    async fn new_client(&mut self, target: u64, _node: &()) -> GroupPeer {
        GroupPeer { network: self.clone(), target, heartbeats: None, has_failed: Arc::default() }
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &()) -> GroupPeer {
        let heartbeats = Some(Heartbeats::default());
        GroupPeer { network: self.clone(), target, heartbeats, has_failed: Arc::default() }
    }
}

impl GroupPeer {
    async fn send(
        &self,
        request: GroupRequest,
        option: &RPCOption,
    ) -> Result<GroupResponse, Unreachable<JournalTypes>> {
        let GroupNetwork { transport, journal, lost_voters, responses, .. } = &self.network;
        let response = match &self.heartbeats {
            _ if lost_voters.includes(self.target) => {
                lost_voters.response(self.target, &request).await
            }
            Some(heartbeats) => {
                let sent = transport.send(self.target, *journal, request, HEARTBEAT_TIMEOUT);
                heartbeats.response(sent, self.target, responses.clone()).await
            }
            None => transport.send(self.target, *journal, request, option.hard_ttl()).await,
        };
        response.map_err(|error| Unreachable::from_string(error.reason))
    }

    async fn ask_vote(
        &self,
        request: GroupRequest,
        option: &RPCOption,
    ) -> Result<VoteResponse<JournalTypes>, RPCError<JournalTypes>> {
        if !may_lead(&self.network.log, self.network.journal) {
            return Err(Unreachable::from_string("this node's log lacks entries").into());
        }
        match self.send(request, option).await? {
            GroupResponse::Vote(response) => Ok(response),
            _ => Err(unexpected().into()),
        }
    }
}

/// Turns an append of holes into the question whether the follower has them. If it does, replication
/// goes on after them.
fn ask_for_holes(
    mut append: AppendEntriesRequest<JournalTypes>,
) -> AppendEntriesRequest<JournalTypes> {
    if append.entries.first().is_some_and(is_placeholder) {
        append.prev_log_id = std::mem::take(&mut append.entries).pop().map(|last| last.log_id);
    }
    append
}

async fn refuse(reason: &str) -> RPCError<JournalTypes> {
    tokio::time::sleep(UNREACHABLE_PAUSE).await;
    Unreachable::from_string(reason).into()
}

fn unexpected() -> Unreachable<JournalTypes> {
    Unreachable::from_string("the response does not match the request")
}

impl RaftNetworkV2<JournalTypes> for GroupPeer {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<JournalTypes>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<JournalTypes>, RPCError<JournalTypes>> {
        match self.send(GroupRequest::Append(request), &option).await? {
            GroupResponse::Append(response) => Ok(response),
            _ => Err(unexpected().into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<JournalTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<JournalTypes>, RPCError<JournalTypes>> {
        self.ask_vote(GroupRequest::Vote(request), &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<JournalTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<JournalTypes>, RPCError<JournalTypes>> {
        self.ask_vote(GroupRequest::PreVote(request), &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<
            openraft::type_config::alias::CommittedLeaderIdOf<JournalTypes>,
            u64,
            (),
            Vec<u8>,
        >,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<JournalTypes>, StreamingError<JournalTypes>> {
        if !self.network.reversions.check_learner(self.target).await {
            return Err(refuse("the learner's log could not be checked").await.into());
        }
        let request =
            GroupRequest::Snapshot { vote, meta: snapshot.meta, state: snapshot.snapshot };
        let response = tokio::select! {
            closed = cancel => return Err(closed.into()),
            response = self.send(request, &option) => response?,
        };
        match response {
            GroupResponse::Snapshot(response) => Ok(response),
            _ => Err(unexpected().into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<JournalTypes>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<JournalTypes>, RPCError<JournalTypes>> {
        match self.send(GroupRequest::Transfer(request), &option).await? {
            GroupResponse::Transfer(response) => Ok(response),
            _ => Err(unexpected().into()),
        }
    }

    fn stream_append<'s, S>(&'s mut self, input: S, option: RPCOption) -> AppendResponses<'s>
    where
        S: Stream<Item = AppendEntriesRequest<JournalTypes>> + OptionalSend + Unpin + 'static,
    {
        let (target, has_failed) = (self.target, self.has_failed.clone());
        if self.network.lost_voters.includes(target) {
            return stream_append_sequential(self, input, option);
        }
        let (log, group) = (self.network.log.clone(), self.network.journal.0);
        let (reversions, is_heartbeat) =
            (self.network.reversions.clone(), self.heartbeats.is_some());
        Box::pin(async move {
            // A heartbeat cannot wait for another round trip.
            if reversions.is_unchecked(target)
                && (is_heartbeat || !reversions.check_learner(target).await)
            {
                return Err(refuse("the learner's log could not be checked").await);
            }
            let responses = if is_heartbeat {
                stream_append_sequential(self, input, option).await?
            } else {
                if has_failed.swap(true, Ordering::Relaxed) && !reversions.may_resume(target).await
                {
                    return Err(refuse("the follower's log could not be checked").await);
                }
                self.open_stream(input.map(ask_for_holes), option).await?
            };
            has_failed.store(false, Ordering::Relaxed);
            let responses = responses.then(move |response| {
                let admission = match &response {
                    Ok(Err(StreamAppendError::Conflict(id))) => {
                        if !is_heartbeat && log.is_hole(group, id.index) {
                            log.note_blocked(group, id.index);
                        }
                        Some(Box::pin(reversions.clone().admit_conflict(target, id.index)))
                    }
                    Ok(_) => None,
                    Err(_) => {
                        has_failed.store(true, Ordering::Relaxed);
                        None
                    }
                };
                async move {
                    if let Some(admission) = admission
                        && !admission.await
                    {
                        return Err(refuse("the follower lacks entries that it acknowledged").await);
                    }
                    response
                }
            });
            let responses: BoxStream<'s, _> = Box::pin(responses);
            Ok(responses)
        })
    }
}

impl GroupPeer {
    fn open_stream<'s, S>(&'s mut self, input: S, option: RPCOption) -> AppendResponses<'s>
    where
        S: Stream<Item = AppendEntriesRequest<JournalTypes>> + OptionalSend + Unpin + 'static,
    {
        let GroupNetwork { transport, journal, reading_nodes, forwarding, .. } = &self.network;
        let (reading_nodes, forwarding) = (reading_nodes.clone(), forwarding.clone());
        match transport.open_appends(self.target, *journal, option.soft_ttl()) {
            None => stream_append_sequential(self, input, option),
            Some(opening) => Box::pin(async move {
                let opened = opening.await;
                let opened = match opened {
                    Ok(opened) => opened,
                    Err(error) => {
                        tokio::time::sleep(UNREACHABLE_PAUSE).await;
                        return Err(Unreachable::from_string(error.reason).into());
                    }
                };
                let (target, members) = (self.target, forwarding.clone());
                let input = CoalescedAppends::new(input, target, reading_nodes)
                    .batched_if(move |reading| members.may_batch(target, reading));
                let outgoing =
                    Outgoing::new(forwarding, self.network.transport.clone(), self.target);
                Ok(super::wire::pipeline(opened, input, outgoing))
            }),
        }
    }
}
