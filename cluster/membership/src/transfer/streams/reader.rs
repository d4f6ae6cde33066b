//! Reads whole entries from the members of a journal, for the backup, the standbys and the replication
//! slots on a node that follows it by stream.
//!
//! The leader is asked first. The follower has received every position, so it knows how far the
//! journal reaches. It takes an empty answer to mean that a member is behind, and asks the others
//! for up to eight seconds.

use std::sync::Arc;
use std::time::Duration;

use journal::{Entries, ReadError, RemoteJournals};
use protocol::journal::{BoxFuture, Position};
use protocol::{JournalId, Timestamp};
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use transport::Class;

use super::{Request, route};
use crate::Membership;
use crate::health::heartbeat::Heartbeats;
use crate::member::Context;
use crate::member::hooks::{Event, Hooks, Mutation};

/// The limit of one request to a member that answers heartbeats. One entry can have hundreds of MB.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const SILENCE_CHECK: Duration = Duration::from_secs(1);
/// How long the members are asked again. After the loss of the leader, they learn of its last commits
/// only from the next one.
const RETRY_FOR: Duration = Duration::from_secs(8);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub struct RemoteReader {
    membership: Arc<Membership>,
    heartbeats: Arc<Heartbeats>,
    hooks: Arc<dyn Hooks>,
    runtime: Handle,
}

impl RemoteReader {
    pub fn new(context: &Context) -> RemoteReader {
        RemoteReader {
            membership: context.membership.clone(),
            heartbeats: context.heartbeats.clone(),
            hooks: context.hooks.clone(),
            runtime: Handle::current(),
        }
    }

    fn answers(&self, node: u64) -> bool {
        u32::try_from(node).is_ok_and(|node| self.heartbeats.last_response(node).is_some())
    }

    /// Gives up as soon as the member stops answering heartbeats.
    async fn ask<T: DeserializeOwned>(&self, node: u64, request: Request) -> Result<T, ReadError> {
        let silence = async {
            sleep(SILENCE_CHECK).await;
            while self.answers(node) {
                sleep(SILENCE_CHECK).await;
            }
        };
        let route = route(node, Class::Bulk);
        let call = self.membership.call::<Result<T, ReadError>>(route, &request, REQUEST_TIMEOUT);
        tokio::select! {
            biased;
            answer = call => answer.map_err(ReadError::NotReady)?,
            () = silence => Err(ReadError::NotReady(format!("node {node} does not answer"))),
        }
    }

    /// Asks the members in turn for an answer that `is_useful`. Reports the entries as trimmed only
    /// once every member that answers heartbeats has said so.
    async fn ask_any<T: DeserializeOwned>(
        &self,
        mut members: Vec<u64>,
        request: Request,
        is_useful: impl Fn(&T) -> bool,
    ) -> Result<T, ReadError> {
        let deadline = Instant::now() + RETRY_FOR;
        loop {
            members.sort_by_key(|node| !self.answers(*node));
            let (mut reason, mut is_trimmed, mut is_open) = (String::new(), false, false);
            for &node in &members {
                reason = match self.ask(node, request).await {
                    Ok(answer) if is_useful(&answer) => return Ok(answer),
                    Ok(_) => format!("node {node} is behind"),
                    Err(ReadError::NotReady(reason)) => reason,
                    Err(ReadError::Trimmed) => {
                        is_trimmed = true;
                        continue;
                    }
                };
                is_open |= self.answers(node);
            }
            if is_trimmed && !is_open {
                return Err(ReadError::Trimmed);
            }
            if Instant::now() >= deadline {
                return Err(ReadError::NotReady(format!("no voter has the entries: {reason}")));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Runs the requests as a task, so that a blocked caller is released when the runtime ends.
    fn spawn<T: DeserializeOwned + Send + 'static>(
        &self,
        members: Vec<u64>,
        request: Request,
        is_useful: fn(&T) -> bool,
    ) -> BoxFuture<Result<T, ReadError>> {
        let reader = self.clone();
        let asking = async move { reader.ask_any(members, request, is_useful).await };
        let task = runtime::spawn_on(&self.runtime, asking);
        Box::pin(async move { task.await.map_err(|error| ReadError::NotReady(error.to_string()))? })
    }
}

impl RemoteJournals for RemoteReader {
    fn read(
        &self,
        journal: JournalId,
        mut members: Vec<u64>,
        after: Position,
    ) -> BoxFuture<Result<Entries, ReadError>> {
        metrics::counter!("quorate_journal_remote_reads_total").increment(1);
        self.hooks.observe(Event::RemoteJournalRead);
        let request = Request::Read { journal, after };
        if self.hooks.mutation() == Some(Mutation::TrustEmptyRead) {
            members.reverse();
            return self.spawn::<Entries>(members, request, |_| true);
        }
        self.spawn::<Entries>(members, request, |entries| !entries.is_empty())
    }

    fn trim_point_before(
        &self,
        journal: JournalId,
        members: Vec<u64>,
        position: Position,
    ) -> BoxFuture<Result<(Position, Timestamp), ReadError>> {
        let request = Request::TrimPoint { journal, position };
        self.spawn::<(Position, Timestamp)>(members, request, |_| true)
    }

    fn runtime(&self) -> &Handle {
        &self.runtime
    }
}
