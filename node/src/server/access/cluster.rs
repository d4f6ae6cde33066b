//! Exchanges a node's copy of the access record with the one that its cluster stores.
//!
//! A node *follows* by reading the stored record, and *publishes* by committing what its copy has
//! that is newer. Publishing is repeated until a read shows its result, so an unknown outcome needs
//! no look-up. A standby's node and a witness cannot commit, so they forward their copy to a node
//! that can. A witness stores no such rows, and follows by asking another node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commit::{new_commit_id, request_at};
use data_directory::access::{Record, digest, digest_key, record_key};
use membership::requests::remote_reads::RemoteReplicas;
use membership::{Member, Role};
use protocol::adjudication::Commit;
use protocol::journal::BoxFuture;
use protocol::storage::ReadStorage;
use protocol::transaction::{ConflictClass, Outcome, Write};
use protocol::{Feature, Timestamp};
use replication::{Replication, WriteFence};
use session::{DatabaseAccess, Directory, RoleCredentials};
use storage::scattered::{ReplicaRequest, ReplicaResponse, Replicas};
use tokio::time::{sleep, timeout};
use types::{Oid, SqlError};

use super::Access;
use super::state::{Delivery, Followed, successor};

const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node waits for its forwarded copy to come back, before it sends the copy again.
const REPLICATION_LIMIT: Duration = Duration::from_secs(2);
const REPLICATION_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a start or a reload waits for a quorum. The node keeps trying afterwards.
const QUORUM_LIMIT: Duration = Duration::from_secs(10);

pub(super) struct Cluster {
    member: Arc<Member>,
    replication: Arc<Replication>,
    commits: WriteFence,
    /// Set on a witness.
    replicas: Option<RemoteReplicas>,
}

fn to_text(error: impl ToString) -> String {
    error.to_string()
}

fn decode(row: Option<&[u8]>) -> Result<Record, String> {
    row.map_or_else(|| Ok(Record::default()), Record::decode)
}

impl Cluster {
    pub fn is_removed_standby(&self) -> bool {
        self.replication.is_removed()
    }

    fn delivery(&self) -> Delivery {
        match self.replicas.is_some() || self.replication.is_read_only() {
            true => Delivery::Forwarded,
            false => Delivery::Committed,
        }
    }

    /// The latest value of a row that this node can get without waiting for a quorum.
    async fn read(&self, key: Bytes) -> Result<Option<Bytes>, String> {
        let Some(replicas) = &self.replicas else {
            let storage = self.member.storage();
            return ReadStorage::get(&**storage, &key, storage.watermark()).map_err(to_text);
        };
        let mut holders = replicas.holders(0).into_iter();
        let holder = holders.find_map(|(node, _)| Some((node, replicas.watermark_of(node)?)));
        let (node, tau) = holder.ok_or("no node with rows answers")?;
        match replicas.read(node, tau, ReplicaRequest::Keys(vec![key])).await.map_err(to_text)? {
            ReplicaResponse::Values(mut values) => Ok(values.pop().flatten()),
            other => Err(format!("unexpected response: {other:?}")),
        }
    }

    /// Enforces the stored record, if it has changed.
    async fn follow(&self, access: &Arc<Access>) -> Result<(), String> {
        let may_store = self.member.membership().version().has(Feature::ClusterAccess);
        let delivery = self.delivery();
        let stored = self.read(digest_key()).await?;
        let stored = stored.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let current = Some(Followed { digest: stored, may_store, delivery });
        if access.standing.lock().followed == current {
            return Ok(());
        }
        let row = self.read(record_key()).await?;
        let access = Arc::clone(access);
        let absorbed = runtime::spawn_blocking(move || {
            let followed = Followed { digest: row.as_deref().map(digest), may_store, delivery };
            access.absorb(decode(row.as_deref())?, followed).map_err(|exit| exit.message)
        });
        absorbed.await.map_err(to_text)?
    }

    /// Waits for a snapshot that includes every commit up to now, and returns its timestamp.
    async fn catch_up(&self) -> Result<Timestamp, String> {
        let storage = self.member.storage();
        storage.wait_for(self.member.clock().now().latest).await.map_err(to_text)?;
        Ok(storage.watermark())
    }

    fn must_publish(&self, access: &Access) -> bool {
        access.standing.lock().has_news && !self.is_removed_standby()
    }

    /// Commits what the copy of this or another node has that is newer.
    async fn store(&self, copy: Record, delivery: Delivery) -> Result<(), String> {
        let tau = self.catch_up().await?;
        let row = ReadStorage::get(&**self.member.storage(), &record_key(), tau);
        let stored = decode(row.map_err(to_text)?.as_deref())?;
        let next = runtime::spawn_blocking(move || successor(&stored, &copy, delivery));
        if let Some(next) = next.await.map_err(to_text)? {
            let record = next.encode();
            let rows = [(digest_key(), Bytes::from(digest(&record))), (record_key(), record)];
            let class = Some(ConflictClass::Exclusive);
            let writes = rows.map(|(key, value)| Write { key, value: Some(value), class });
            let id = new_commit_id(self.member.clock().now().latest);
            match self.commits.commit(request_at(id, tau, Vec::from(writes))).await {
                Outcome::Committed { tau_commit } => {
                    self.member.storage().wait_for(tau_commit).await.map_err(to_text)?;
                }
                Outcome::Refused(refusal) => return Err(format!("{refusal:?}")),
                Outcome::Unknown { reason } => return Err(reason),
            }
        }
        Ok(())
    }

    /// Has another node store the copy, and waits for a limited time until this one reads the result.
    async fn forward(&self, access: &Arc<Access>, copy: Record) -> Result<(), String> {
        let record = String::from_utf8_lossy(&copy.encode()).into_owned();
        self.replication.forward_access(record).await.map_err(to_text)?;
        let replicated = async {
            while self.must_publish(access) {
                sleep(REPLICATION_POLL_INTERVAL).await;
                self.try_follow(access).await;
            }
        };
        timeout(REPLICATION_LIMIT, replicated).await.map_err(|_| "the standby lags".to_owned())
    }

    async fn publish_once(&self, access: &Arc<Access>) -> Result<(), String> {
        let own = Arc::clone(access);
        let copy = runtime::spawn_blocking(move || own.state.lock().copy.record.clone());
        let copy = copy.await.map_err(to_text)?;
        match self.delivery() {
            Delivery::Committed => self.store(copy, Delivery::Committed).await?,
            Delivery::Forwarded => self.forward(access, copy).await?,
        }
        self.follow(access).await
    }

    /// Tries for a limited time to store what the node's copy has that is newer.
    pub async fn publish(&self, access: &Arc<Access>) {
        let attempts = async {
            while self.must_publish(access) {
                if let Err(reason) = self.publish_once(access).await {
                    tracing::debug!(reason, "could not store the access rules for the cluster");
                    sleep(RETRY_INTERVAL).await;
                    self.try_follow(access).await;
                }
            }
        };
        // After a timeout, the status shows what is not stored.
        let _ = timeout(QUORUM_LIMIT, attempts).await;
    }

    pub async fn try_follow(&self, access: &Arc<Access>) -> bool {
        let followed = self.follow(access).await;
        followed
            .inspect_err(|reason| tracing::debug!(reason, "could not read access rules"))
            .is_ok()
    }
}

/// Commits what the forwarded copy of another node has that is newer.
async fn store_forwarded(access: Arc<Access>, record: String) -> replication::Result<()> {
    let cluster = access.cluster.get().expect("it is set before copies are accepted");
    let copy = Record::decode(record.as_bytes()).map_err(replication::Error::Refused)?;
    cluster.store(copy, Delivery::Forwarded).await.map_err(replication::Error::Unavailable)
}

/// Returns once the node enforces its cluster's rules, and keeps them current from then on. A node
/// without clients does not wait for them.
pub async fn follow_cluster(
    access: Arc<Access>,
    member: Arc<Member>,
    replication: Arc<Replication>,
    role: Role,
) {
    if access.credentials.is_none() {
        return;
    }
    let remote = || RemoteReplicas::new(member.membership().clone(), member.heartbeats().clone());
    let cluster = access.cluster.get_or_init(|| Cluster {
        commits: WriteFence::new(member.commits().clone(), member.storage().clone()),
        replicas: (role == Role::Witness).then(remote),
        member: member.clone(),
        replication,
    });
    let receiver = Arc::clone(&access);
    cluster.replication.set_access_store(Arc::new(move |record| {
        Box::pin(store_forwarded(Arc::clone(&receiver), record))
    }));
    if role.serves_sql() {
        // If this fails, each login catches up, or is checked again later.
        let _ = timeout(QUORUM_LIMIT, cluster.catch_up()).await;
        while let Err(reason) = cluster.follow(&access).await {
            tracing::warn!(reason, "accepting no login until the access rules can be read");
            sleep(FOLLOW_INTERVAL).await;
        }
        // A standby's start does not wait for the primary.
        if cluster.delivery() == Delivery::Committed {
            cluster.publish(&access).await;
        }
    }
    runtime::spawn(async move {
        let cluster = access.cluster.get().expect("it is set above");
        loop {
            cluster.try_follow(&access).await;
            cluster.publish(&access).await;
            sleep(FOLLOW_INTERVAL).await;
        }
    });
}

/// Makes the access rules of a login as current as its role.
pub struct CurrentAccess<D> {
    pub roles: D,
    pub access: Arc<Access>,
}

impl<D: Directory> Directory for CurrentAccess<D> {
    fn catch_up(&self) -> BoxFuture<bool> {
        let (roles, access) = (self.roles.catch_up(), Arc::clone(&self.access));
        Box::pin(async move {
            let are_roles_current = roles.await;
            match access.cluster.get() {
                Some(cluster) => cluster.try_follow(&access).await && are_roles_current,
                None => are_roles_current,
            }
        })
    }

    fn role(&self, name: &str) -> BoxFuture<Result<Option<RoleCredentials>, SqlError>> {
        self.roles.role(name)
    }

    fn database(
        &self,
        name: &str,
        role: Oid,
    ) -> BoxFuture<Result<Option<DatabaseAccess>, SqlError>> {
        self.roles.database(name, role)
    }
}
