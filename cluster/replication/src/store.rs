//! The rows of the replication table, and the transaction that changes them.
//!
//! | row | contents | written |
//! | --- | --- | --- |
//! | `state` | [`State`], as JSON | by each transition of the state machine |
//! | `directory` | [`Directory`], as JSON | when it changes |
//! | `checkpoint` | a standby's position, as JSON | by every transaction on this table, so that any two of them conflict |
//! | `read-only` | nothing; present unless the cluster is a primary | with a schema change of this table; see [`crate::WriteFence`] |
//! | `failover` | [`Failover`] | by a failover |
//!
//! None of them is replicated or backed up.

use std::borrow::Borrow;
use std::sync::Arc;
use std::time::Duration;

use archive::stream::StreamPosition;
use archive::{Source, history};
use bytes::Bytes;
use change_feed::lineage::{Failover, read_only_key};
use protocol::adjudication::Commit;
use protocol::key::{PREFIX_BYTES, PRIMARY_INDEX, REPLICATION_TABLE, prefix};
use protocol::storage::ReadStorage;
use protocol::transaction::{
    CommitRequest, ConflictClass, DecidedTransaction, Outcome, Refusal, SchemaUse, Write,
};
use protocol::{ActiveVersion, Feature, Timestamp, TransactionId};
use runtime::Clock;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use topology::ClusterRole;
use uuid::Uuid;

use crate::batch::Changes;
use crate::directory::Directory;
use crate::error::{Error, Result};
use crate::state::State;

const STATE: &str = "state";
const DIRECTORY: &str = "directory";
const CHECKPOINT: &str = "checkpoint";

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ATTEMPTS: u32 = 100;
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A cluster's stored replication state. A cluster that never had a standby has no record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub state: State,
    pub directory: Directory,
}

impl Record {
    /// Returns this record with its state replaced by `state`. If `state` promotes this cluster to
    /// primary, also updates `directory`, the list of member clusters: the list gets a new revision
    /// that belongs to the new primary's timeline.
    pub fn with_state(&self, state: State) -> Record {
        let is_promoted = state.is_writable() && state.timeline() != self.state.timeline();
        let directory = match is_promoted {
            true => self.directory.for_new_primary(state.timeline()),
            false => self.directory.clone(),
        };
        Record { state, directory }
    }

    pub fn with_directory(&self, directory: Directory) -> Record {
        Record { state: self.state.clone(), directory }
    }

    /// Whether this cluster knows that an operator has removed it as a standby.
    pub fn is_removed(&self) -> bool {
        self.directory.is_removed(self.state.cluster())
    }

    /// The ids of all clusters other than this one, whether primary or standby. The primary is
    /// included even if this cluster's list of members does not have it yet.
    pub fn others(&self) -> impl Iterator<Item = Uuid> {
        let (members, primary) = (self.directory.members(), self.state.timeline().primary);
        let unlisted = Some(primary).filter(|id| !id.is_nil() && !members.contains_key(id));
        members.keys().copied().chain(unlisted).filter(|cluster| *cluster != self.state.cluster())
    }
}

fn key(name: &str) -> Bytes {
    [&prefix(REPLICATION_TABLE, PRIMARY_INDEX), name.as_bytes()].concat().into()
}

fn decode<T: DeserializeOwned>(row: &[u8]) -> Result<T> {
    serde_json::from_slice(row)
        .map_err(|error| Error::Refused(format!("could not decode the replication state: {error}")))
}

fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("plain data").into()
}

pub fn state_written_by(commit: &DecidedTransaction) -> Result<Option<State>> {
    let is_state = |key: &[u8]| {
        key.starts_with(&prefix(REPLICATION_TABLE, PRIMARY_INDEX))
            && key[PREFIX_BYTES..] == *STATE.as_bytes()
    };
    let write = commit.writes.system_writes().find(|write| is_state(write.key));
    write.and_then(|write| write.value).map(decode).transpose()
}

pub fn read(storage: &dyn ReadStorage, tau: Timestamp) -> Result<Option<Record>> {
    let row = |name| storage.get(&key(name), tau);
    let Some((state, directory)) = row(STATE)?.zip(row(DIRECTORY)?) else { return Ok(None) };
    let checkpoint = row(CHECKPOINT)?.as_deref().map(decode).transpose()?;
    let state = decode::<State>(&state)?.with_checkpoint(checkpoint);
    Ok(Some(Record { state, directory: decode(&directory)? }))
}

/// Returns the writes that change the stored replication record from `before` to `after`. If the
/// cluster becomes read-only or writable, also returns a schema change of the replication table,
/// which must be committed with the writes.
pub fn writes_between(before: Option<&Record>, after: &Record) -> (Vec<Write>, Vec<SchemaUse>) {
    let write = |key, value| Write { key, value, class: None };
    let mut writes = vec![Write {
        class: Some(ConflictClass::Exclusive),
        ..write(key(CHECKPOINT), after.state.checkpoint().map(encode))
    }];
    let stored = |record: &Record| record.state.clone().with_checkpoint(None);
    if before.map(stored) != Some(stored(after)) {
        writes.push(write(key(STATE), Some(encode(&after.state))));
    }
    if before.map(|before| &before.directory) != Some(&after.directory) {
        writes.push(write(key(DIRECTORY), Some(encode(&after.directory))));
    }
    let is_seeding = |record: &Record| record.state.role() == ClusterRole::Seeding;
    if before.is_some_and(is_seeding) != is_seeding(after) {
        writes.push(write(archive::seeding_key(), is_seeding(after).then(Bytes::new)));
    }
    let is_writable = after.state.is_writable();
    if before.is_none_or(|before| before.state.is_writable()) == is_writable {
        return (writes, Vec::new());
    }
    writes.push(write(read_only_key(), (!is_writable).then(Bytes::new)));
    (writes, vec![SchemaUse::Definition(REPLICATION_TABLE)])
}

/// The write that records a failover, if the change from `before` to `after` is one.
fn failover_between(before: &State, after: &State) -> Option<Write> {
    let own = after.history().last()?;
    let failover = Failover { epoch: own.id.epoch, start: own.start.watermark };
    let is_failover = after.is_writable() && own.id.is_forced && own.id != before.timeline();
    is_failover.then(|| Write { key: Failover::key(), value: Some(failover.encode()), class: None })
}

/// Runs blocking `work`, such as a read of storage or a journal, from async code.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    if crate::simulated::is_simulated() {
        return work();
    }
    runtime::spawn_blocking(work).await.map_err(Error::unavailable)?
}

/// The result of [`Store::update`].
pub struct Updated {
    pub record: Option<Record>,
    /// The id and timestamp of the commit; `None` if there was nothing to change.
    pub commit: Option<(TransactionId, Timestamp)>,
}

pub struct Store {
    pub source: Source,
    /// Submits commits directly, bypassing the [`crate::WriteFence`] that fences writes while the cluster
    /// is read-only.
    pub commits: Arc<dyn Commit>,
    pub clock: Arc<dyn Clock>,
    pub version: ActiveVersion,
}

impl Store {
    pub async fn reach(&self, tau: Timestamp) -> Result<()> {
        let reached =
            tokio::time::timeout(SNAPSHOT_TIMEOUT, self.source.storage.wait_for(tau)).await;
        Ok(reached.map_err(|_| Error::unavailable("could not obtain a snapshot: no quorum"))??)
    }

    /// Waits until local storage has applied every acknowledged commit. Returns the position that
    /// storage has then reached in the commit stream.
    pub async fn present(&self) -> Result<StreamPosition> {
        self.reach(self.clock.now().latest).await?;
        Ok(self.source.position())
    }

    /// The commit timestamp of the latest change to the replication state that local storage has
    /// applied.
    pub fn state_written_at(&self) -> Result<Option<Timestamp>> {
        Ok(self.source.storage.written_at(&key(STATE))?)
    }

    /// Adds the timestamp of each journal's last commit to `position`, unless it has them. It must
    /// be a position in this cluster's own journals.
    pub async fn with_heads(&self, position: StreamPosition) -> Result<StreamPosition> {
        if !position.heads.is_empty() {
            return Ok(position);
        }
        let journals = self.source.journals.clone();
        blocking(move || history::with_heads(position, &*journals).map_err(Error::unavailable))
            .await
    }

    /// Commits a new replication `Record` together with `changes`. `decide` computes the new record
    /// from the current record and from the position of this cluster's commit stream. After a
    /// conflict or an unknown outcome, `decide` is called again. If the earlier attempt did commit,
    /// `decide` then receives its own earlier result as the current record.
    pub async fn update(
        &self,
        changes: &Changes,
        decide: impl Fn(Option<&Record>, &StreamPosition) -> Result<Option<Record>>,
    ) -> Result<Updated> {
        self.update_with(|_| Ok(changes), decide).await
    }

    /// Like [`Store::update`], but calls `changes_at` with the transaction's snapshot timestamp to
    /// compute the changes that are committed with the record.
    pub async fn update_with<C: Borrow<Changes>>(
        &self,
        changes_at: impl Fn(Timestamp) -> Result<C>,
        decide: impl Fn(Option<&Record>, &StreamPosition) -> Result<Option<Record>>,
    ) -> Result<Updated> {
        let mut failure = String::new();
        for _ in 0..MAX_ATTEMPTS {
            let position = self.present().await?;
            let before = read(&*self.source.storage, position.watermark)?;
            let tau = position.watermark;
            let mut after = decide(before.as_ref(), &position)?;
            // If this update starts a new primary's timeline at `position`, add the timestamp of
            // each journal's last commit to the position and call `decide` again. Other updates
            // skip this step, because finding those timestamps requires reading the journals.
            let timeline = after.as_ref().and_then(|after| after.state.history().last());
            if timeline.is_some_and(|timeline| timeline.start == position) {
                let start = self.with_heads(position).await?;
                after = decide(before.as_ref(), &start)?;
                after = after.map(|new| Record { state: new.state.with_feed_offset(), ..new });
            }
            let Some(after) = after else { return Ok(Updated { record: before, commit: None }) };
            let request = self.request(tau, changes_at(tau)?.borrow(), before.as_ref(), &after);
            let id = request.id;
            failure = match self.commits.commit(request).await {
                Outcome::Committed { tau_commit } => {
                    self.reach(tau_commit).await?;
                    return Ok(Updated { record: Some(after), commit: Some((id, tau_commit)) });
                }
                Outcome::Refused(Refusal::DiskFull) => {
                    return Err(Error::unavailable("the disk is full"));
                }
                Outcome::Refused(refusal) => format!("{refusal:?}"),
                Outcome::Unknown { reason } => reason,
            };
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Err(Error::Unavailable(format!("could not commit: {failure}")))
    }

    fn request(
        &self,
        tau_start: Timestamp,
        changes: &Changes,
        before: Option<&Record>,
        after: &Record,
    ) -> CommitRequest {
        let (mut writes, row_deltas) = changes.to_request();
        let (own, schema) = writes_between(before, after);
        writes.extend(own);
        if self.version.has(Feature::GuardedReplay) {
            writes.extend(before.and_then(|before| failover_between(&before.state, &after.state)));
        }
        let now = Duration::from_nanos(self.clock.now().latest.0);
        let time = uuid::Timestamp::from_unix(uuid::NoContext, now.as_secs(), now.subsec_nanos());
        let id = TransactionId(Uuid::new_v7(time));
        CommitRequest {
            id,
            tau_start,
            writes: writes.into(),
            row_deltas,
            checks: Vec::new(),
            ranges: Vec::new(),
            schema,
        }
    }
}
