//! RPC clients through which a query processor in a child process uses the services that exist once
//! per node.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use catalog::SessionActivity;
use commit::outcome::Xid;
use protocol::journal::BoxFuture;
use protocol::transaction::CommitRequest;
use protocol::{TableId, Timestamp, TransactionId};
use types::{Oid, Row, SqlResult};

use crate::admission::UsageByRole;
use crate::process::interrupts::InterruptibleRequests;
use crate::process::messages::{AsyncRequest, Request, WireError};
use crate::process::remote_locks::RemoteLocks;
use crate::process::remote_sequences::RemoteSequences;
use crate::process::rpc::RpcClient;
use crate::services::catalogs::changes::DescriptorLog;
use crate::services::commit::history::{SubmittedCommit, commit_number};
use crate::services::identifiers::{IdAllocator, Space, TemporaryTableOwner};
use crate::services::monitor::{Monitor, StatementFilter};
use crate::services::notifications::{
    ListenAction, Listening, Mailbox, NotificationService, Notifications,
};
use crate::services::peers::{self, Broadcast, Replies};
use crate::services::running_ids::RunningIds;
use crate::services::temporary_rows::{TemporaryRowService, Update};
use crate::services::{Services, SharedServices};
use crate::statistics::changes::Follower;
use crate::statistics::conflicts::Conflict;
use crate::statistics::trace::Origin;

pub fn connect(rpc: &Arc<RpcClient>) -> SharedServices {
    let node =
        Arc::new(RemoteNode { rpc: Arc::clone(rpc), requests: InterruptibleRequests::default() });
    SharedServices {
        sequences: Arc::new(RemoteSequences::new(Arc::clone(rpc))),
        locks: Arc::new(RemoteLocks::new(Arc::clone(rpc))),
        notifications: node.clone(),
        ids: node.clone(),
        temporary_rows: node.clone(),
        monitor: node.clone(),
        descriptors: node.clone(),
        cluster: node,
    }
}

/// Implements the node's services by RPC. A method whose signature has no error result returns a
/// default value if the node is unreachable, because this process is then about to exit.
struct RemoteNode {
    rpc: Arc<RpcClient>,
    requests: InterruptibleRequests,
}

impl IdAllocator for RemoteNode {
    fn xid(&self, _: &Arc<Services>) -> SqlResult<Xid> {
        self.requests.call(&self.rpc, &Request::NextXid)
    }

    fn running(&self) -> Option<&Arc<RunningIds>> {
        None
    }

    fn number(&self, _: &Services, space: Space) -> SqlResult<u32> {
        self.requests.call(&self.rpc, &Request::Number(space))
    }

    fn temporary_table(&self, _: &Services, owner: TemporaryTableOwner) -> SqlResult<TableId> {
        self.requests.call(&self.rpc, &Request::TemporaryTable(owner))
    }
}

impl DescriptorLog for RemoteNode {
    fn changed_since(
        &self,
        _: &Services,
        tau: Timestamp,
        start: &[u8],
    ) -> SqlResult<Option<Vec<Bytes>>> {
        Ok(self.rpc.call(&Request::ChangedDescriptors { tau, start: start.to_vec() })?)
    }
}

impl TemporaryRowService for RemoteNode {
    fn update(&self, update: Update) -> SqlResult<()> {
        let answer: Result<(), WireError> = self.rpc.call(&Request::TemporaryRows(update))?;
        Ok(answer?)
    }

    /// Does nothing: the node removes the rows when its relay of the session ends.
    fn end_session(&self, _: i32) {}

    fn may_have_table(&self, _: std::ops::Range<u32>) -> bool {
        true
    }
}

impl Broadcast for RemoteNode {
    fn send(&self, _: Arc<Services>, request: peers::Request) -> BoxFuture<SqlResult<Replies>> {
        let rpc = Arc::clone(&self.rpc);
        Box::pin(async move { Ok(rpc.call_async(&AsyncRequest::AskCluster { request }).await?) })
    }
}

/// Implements `Monitor` by RPC to the node. The node records each commit when it receives it, so
/// `commit_submitted` only keeps the origin that is sent with the commit.
impl Monitor for RemoteNode {
    fn sessions(&self, _: &Services) -> Vec<SessionActivity> {
        self.rpc.call(&Request::Sessions).unwrap_or_default()
    }

    fn role_usage(&self, _: &Services) -> UsageByRole {
        self.rpc.call(&Request::RoleUsage).unwrap_or_default()
    }

    fn view_rows(&self, services: &Services, view: &str) -> Option<Vec<Row>> {
        services.node.system_rows(view)
    }

    fn reset_usage(&self, services: &Services, statements: Option<StatementFilter>) {
        self.publish_usage(services);
        let _ = self.rpc.call::<()>(&Request::ResetUsage { statements });
    }

    fn changed_rows(&self, table: TableId) -> u64 {
        self.rpc.call(&Request::ChangedRows { table }).unwrap_or_default()
    }

    fn forget_changed_rows(&self, table: TableId, rows: u64) {
        let _ = self.rpc.call::<()>(&Request::ForgetChanges { table, rows });
    }

    fn count_changed_rows(&self, _: &CommitRequest) {}

    /// Returns nothing, because background jobs run in the node.
    fn take_written_tables(&self, _: Follower) -> HashSet<TableId> {
        HashSet::new()
    }

    fn commit_submitted(
        &self,
        _: &Services,
        _: i32,
        request: &CommitRequest,
        origin: Origin,
    ) -> Option<SubmittedCommit> {
        self.rpc.origins.lock().insert(commit_number(request.id), origin);
        None
    }

    fn commit_decided(&self, id: TransactionId) {
        self.rpc.origins.lock().remove(&commit_number(id));
    }

    fn record_conflict(&self, _: &Arc<Services>, conflict: Conflict) {
        let _ = self.rpc.call::<()>(&Request::Conflict(Box::new(conflict)));
    }

    fn publish_usage(&self, services: &Services) {
        let _ = self.rpc.usage_reports.flush(&self.rpc, &services.usage);
    }
}

/// The node holds the sessions' notification mailboxes, and itself sends the notifications to the
/// clients. So the mailboxes in this process stay empty.
impl NotificationService for RemoteNode {
    fn mailbox(&self, process_id: i32, database: Oid) -> Arc<Mailbox> {
        Mailbox::new(process_id, database)
    }

    fn local(&self) -> Option<Arc<Notifications>> {
        None
    }

    fn has_pending(&self) -> bool {
        false
    }

    fn channels(&self, mailbox: &Mailbox) -> Vec<String> {
        let (process_id, database) = (mailbox.process_id(), mailbox.database());
        self.rpc.call(&Request::Channels { process_id, database }).unwrap_or_default()
    }

    fn listen(
        &self,
        _: &Services,
        mailbox: &Arc<Mailbox>,
        actions: &[ListenAction],
    ) -> SqlResult<Listening> {
        let (process_id, database) = (mailbox.process_id(), mailbox.database());
        let request = Request::Listen { process_id, database, actions: actions.to_vec() };
        let answer: Result<Listening, WireError> = self.rpc.call(&request)?;
        Ok(answer?)
    }

    fn unlisten(&self, mailbox: &Mailbox, actions: &[ListenAction]) {
        let (process_id, actions) = (mailbox.process_id(), actions.to_vec());
        let request = Request::Unlisten { process_id, actions, ready_at: mailbox.taken_at() };
        let _ = self.rpc.call::<()>(&request);
    }

    fn usage(&self) -> f64 {
        self.rpc.call(&Request::NotificationUsage).unwrap_or_default()
    }
}
