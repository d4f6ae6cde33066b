//! Continues a cluster that has lost the majority of its voters, from the logs of the survivors.
//!
//! ```text
//! running ──order──▶ stop, store the order, restart ──▶ exchange surveys ──▶ store the plan ──▶ edit the log ──▶ running
//! ```
//!
//! The *order* is the operator's confirmed command, and a *survey* describes a stopped survivor's
//! logs. A node that has stored the order forwards it until every survivor has stopped and sent its
//! survey. All survivors therefore compute the same [`Plan`] from logs that no longer change, and
//! no edited log ever replicates with an unedited one. Every step is recorded in `recovery.json`:
//! after a crash a node repeats its step, and a node that has the plan sends it to the others.
//!
//! The lost nodes are stored in the identity file before the log is edited, and their connections
//! are rejected from then on. Until a survivor has the plan, the operator can [`abandon`] the
//! recovery.

pub mod abandon;
pub mod detach;
pub mod preview;
pub mod reset_wal;
mod slots;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordination::lost_ids::Skip;
use exit::{Code, Exit, from_io};
use futures::future::{BoxFuture, join_all};
use journal::JournalConfig;
use journal::recovery::{StoppedLog, Tail};
use membership::health::recovery::plan::{AppliedEntries, Plan, SequencePositions, Survey};
use membership::{ChangeError, Identity, Member, NodeRecord, NodeState};
use parking_lot::Mutex;
use protocol::{JournalId, ServiceId, Timestamp};
use runtime::files::SystemFiles;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use transport::{Caller, Class, Network, Route, Service, Transport};

use self::abandon::{Inquiry, Note, Step, Withdrawal};
use crate::DataDirectory;
use crate::lost_ids::{LostIds, note_sequences};
use crate::small_files::SmallFile;

pub const FILE: SmallFile<'_> = SmallFile::json::<Record>("recovery.json");
/// The folder in which the last entries of each journal are saved before the recovery rewrites
/// them.
const TAILS: &str = "recovery";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The operator's confirmed command to recover the cluster without the `lost` nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    pub lost: BTreeSet<u32>,
    /// The address of each surviving node, by node id.
    pub survivors: BTreeMap<u32, String>,
    pub keep_later_commits: bool,
    /// The ids that the survivors skip afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip: Option<Skip>,
}

impl Order {
    /// Whether two operator commands describe the same quorum recovery: they name the same lost
    /// nodes and agree on `keep_later_commits`. Node ids are never reused, so a later recovery has
    /// a different set of lost nodes.
    fn is_same(&self, other: &Order) -> bool {
        (&self.lost, self.keep_later_commits) == (&other.lost, other.keep_later_commits)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Progress {
    Ordered,
    /// The logs have been rewritten, so the journals may start again.
    Edited,
    /// The removal of the lost nodes from the membership table has been committed.
    Complete,
}

/// The contents of `recovery.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    pub order: Order,
    pub progress: Progress,
    /// The storage watermark when the node stopped.
    watermark: Timestamp,
    /// See [`Survey::applied`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    applied: Vec<AppliedEntries>,
    survey: Option<Survey>,
    pub plan: Option<Plan>,
    /// The survivors that have not answered yet.
    pub waiting_for: Vec<u32>,
}

impl Record {
    pub fn read(directory: &Path) -> Result<Option<Record>, Exit> {
        FILE.read_json(directory)
    }

    fn write(&self, directory: &Path) -> Result<(), Exit> {
        FILE.write_json(directory, self)
    }
}

#[derive(Serialize, Deserialize)]
enum OrderResponse {
    Stopping,
    Stopped(Survey),
    Decided(Plan),
}

/// This node's part in recovering from the loss of a majority of voters. It receives the recovery
/// command (`Order`) from the operator or from another surviving node.
pub struct Recovery {
    /// The stored record of the latest quorum recovery in which this node took part, if any.
    record: Mutex<Option<Record>>,
    order: watch::Sender<Option<Order>>,
    /// Locked after `record`.
    withdrawal: Mutex<Option<Withdrawal>>,
    /// The nodes that were declared lost. An order that counts on one of them is out of date.
    lost_nodes: Mutex<BTreeSet<u32>>,
}

impl Service for Recovery {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        // An order has no tag.
        if let Ok(inquiry) = serde_json::from_slice::<Inquiry>(&body) {
            return Box::pin(std::future::ready(Ok(to_json(&abandon::answer(self, inquiry)))));
        }
        let order = serde_json::from_slice(&body).map_err(|error| error.to_string());
        let answer = order.and_then(|order| self.answer(order));
        Box::pin(std::future::ready(answer.map(|answer| to_json(&answer))))
    }
}

fn to_json(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("plain data").into()
}

async fn call<T: serde::de::DeserializeOwned>(
    network: &Network,
    (node, service): (u32, ServiceId),
    request: &impl Serialize,
) -> Result<T, String> {
    let route = Route { node: node.into(), class: Class::Control, service };
    let body = network.request(route, to_json(request), REQUEST_TIMEOUT).await;
    let body = body.map_err(|error| format!("node {node}: {error}"))?;
    serde_json::from_slice(&body).map_err(|error| format!("node {node}: {error}"))
}

/// What identifies the WAL of a node whose journals are stopped.
pub(crate) fn journal_config(directory: &Path, identity: &Identity) -> JournalConfig {
    JournalConfig {
        identity: identity.cluster_id.as_u64_pair().0,
        node: identity.node_id.into(),
        ..JournalConfig::single(directory.join("journal"))
    }
}

/// Opens the WAL of a node whose journals are stopped.
pub fn open_log(directory: &Path, identity: &Identity) -> Result<StoppedLog, journal::OpenError> {
    StoppedLog::open(Arc::new(SystemFiles), &journal_config(directory, identity))
}

fn log_failed(error: impl std::fmt::Display) -> Exit {
    Exit::failure(format!("could not recover the journals: {error}"))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Exit> + Send + 'static,
) -> Result<T, Exit> {
    runtime::spawn_blocking(work).await.map_err(log_failed)?
}

fn survey(
    directory: &Path,
    identity: &Identity,
    (watermark, applied): (Timestamp, Vec<AppliedEntries>),
) -> Result<Survey, Exit> {
    let log = open_log(directory, identity).map_err(log_failed)?;
    let (mut logs, mut sequences) = (Vec::new(), SequencePositions::new());
    for journal in (0..identity.shards().shard_count()).map(JournalId) {
        logs.push(log.summary(journal, Timestamp::MAX).map_err(log_failed)?);
        log.visit_commits(journal, watermark, |commit| note_sequences(&mut sequences, commit))
            .map_err(log_failed)?;
    }
    Ok(Survey { role: identity.role, watermark, logs, applied, sequences })
}

fn applied_entries(member: &Member) -> (Timestamp, Vec<AppliedEntries>) {
    AppliedEntries::of(member.storage(), member.shards().shard_count())
}

fn edit_log(directory: &Path, identity: &Identity, plan: &Plan) -> Result<(), Exit> {
    let log = open_log(directory, identity).map_err(log_failed)?;
    let folder = directory.join(TAILS);
    std::fs::create_dir_all(&folder)
        .and_then(|()| std::fs::File::open(directory)?.sync_all())
        .map_err(|error| from_io(&folder, "create", &error))?;
    for number in 0..identity.shards().shard_count() {
        let journal = JournalId(number);
        let file = SmallFile {
            name: &format!("term-{}-journal-{number}", plan.term),
            is_valid: |bytes| Tail::decode(bytes).is_ok_and(|tail| tail.encode() == bytes),
        };
        let tail = match file.read(&folder)? {
            Some(bytes) => Tail::decode(&bytes),
            None => log.tail(journal, plan.cut),
        };
        let tail = tail.map_err(log_failed)?;
        file.write(&folder, &tail.encode())?;
        let takeover = plan.takeover(number as usize, identity.node_id);
        log.rewrite(journal, tail, plan.cut, &takeover).map_err(log_failed)?;
    }
    Ok(())
}

impl Recovery {
    /// If this node restarted during a quorum recovery, finishes that recovery. A quorum recovery
    /// continues a cluster that has permanently lost a majority of its voters. Must run before the
    /// journals open.
    pub async fn resume(
        directory: &mut DataDirectory,
        network: &Network,
        rpc: &transport::Services,
    ) -> Result<Arc<Recovery>, Exit> {
        let stored = Record::read(&directory.path)?;
        let (record, order) = (Mutex::new(stored.clone()), watch::Sender::new(None));
        let lost_nodes = Mutex::new(directory.identity.lost_nodes.clone());
        let withdrawal = Mutex::default();
        let recovery = Arc::new(Recovery { record, order, withdrawal, lost_nodes });
        rpc.register(ServiceId::RecoveryOrder, recovery.clone());
        let Some(mut record) = stored.filter(|one| one.progress == Progress::Ordered) else {
            return Ok(recovery);
        };
        if record.survey.is_none() {
            let (path, identity) = (directory.path.clone(), directory.identity.clone());
            let stored = (record.watermark, record.applied.clone());
            record.survey = Some(blocking(move || survey(&path, &identity, stored)).await?);
            recovery.store(&directory.path, &record)?;
        }
        let plan = match record.plan.clone() {
            Some(plan) => Some(plan),
            None => recovery.agree(directory, network, &mut record).await?,
        };
        let Some(plan) = plan else {
            // A survivor that has not withdrawn would send its order again if it returned.
            let absent = abandon::absent_survivors(&recovery, &record.order);
            recovery.declare_lost(directory, &absent)?;
            recovery.forget(&directory.path)?;
            tracing::warn!(lost = ?record.order.lost, "abandoned the recovery");
            return Ok(recovery);
        };
        (record.plan, record.waiting_for) = (Some(plan.clone()), Vec::new());
        recovery.store(&directory.path, &record)?;
        if let Some(skip) = record.order.skip {
            LostIds::new(skip, &plan.sequences).write(&directory.path)?;
        }
        let lost = &record.order.lost;
        recovery.declare_lost(directory, lost)?;
        tracing::warn!(?lost, sources = ?plan.sources, "continuing without a majority of the voters");
        let (path, identity) = (directory.path.clone(), directory.identity.clone());
        blocking(move || edit_log(&path, &identity, &plan)).await?;
        record.progress = Progress::Edited;
        recovery.store(&directory.path, &record)?;
        Ok(recovery)
    }

    /// Whether the survivors have agreed on their logs, and have yet to remove the lost nodes.
    pub fn is_finishing(&self) -> bool {
        self.record.lock().as_ref().is_some_and(|record| record.progress == Progress::Edited)
    }

    /// Durably writes the recovery record, and only then updates the in-memory copy, so that peers
    /// see only durable state.
    fn store(&self, directory: &Path, record: &Record) -> Result<(), Exit> {
        record.write(directory)?;
        *self.record.lock() = Some(record.clone());
        Ok(())
    }

    fn declare_lost(
        &self,
        directory: &mut DataDirectory,
        lost: &BTreeSet<u32>,
    ) -> Result<(), Exit> {
        crate::update(&directory.path, |identity| identity.lost_nodes.extend(lost))?;
        // Add the lost nodes to the in-memory identity too. Do not reload it from the file: in a
        // copied data directory, the file has a different cluster id.
        directory.identity.lost_nodes.extend(lost);
        self.lost_nodes.lock().extend(lost);
        Ok(())
    }

    fn forget(&self, directory: &Path) -> Result<(), Exit> {
        FILE.remove(directory)?;
        // The record's survey must not come back after the log has changed.
        let synced = std::fs::File::open(directory).and_then(|folder| folder.sync_all());
        synced.map_err(|error| from_io(directory, "sync", &error))?;
        let mut record = self.record.lock();
        *record = None;
        *self.withdrawal.lock() = None;
        Ok(())
    }

    /// Agrees on a recovery plan with the other survivors. Keeps sending them the recovery command
    /// until all have stopped and described their logs, or until one of them returns the plan.
    /// Returns `None` if the survivors abandon the recovery.
    async fn agree(
        &self,
        directory: &DataDirectory,
        network: &Network,
        record: &mut Record,
    ) -> Result<Option<Plan>, Exit> {
        let (order, own) = (record.order.clone(), directory.identity.node_id);
        let mut surveys: BTreeMap<u32, Survey> =
            record.survey.iter().map(|survey| (own, survey.clone())).collect();
        for (node, address) in order.survivors.iter().filter(|(node, _)| **node != own) {
            network.set_address(u64::from(*node), address.clone());
        }
        let mut is_obstacle_logged = false;
        loop {
            match abandon::next_step(self, directory, network, &order).await? {
                Step::ExchangeSurveys => {}
                Step::AwaitWithdrawals => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    continue;
                }
                Step::Follow(plan) => return Ok(Some(plan)),
                Step::Abandon => return Ok(None),
            }
            let missing = order.survivors.keys().filter(|node| !surveys.contains_key(*node));
            let missing: Vec<u32> = missing.copied().collect();
            if missing.is_empty() {
                let plan = Plan::new(&surveys);
                // The preview has passed this check, but a node may have applied more since.
                match plan.check(&surveys) {
                    Ok(()) => {
                        let cut = if order.keep_later_commits { Timestamp::MAX } else { plan.cut };
                        return Ok(Some(Plan { cut, ..plan }));
                    }
                    Err(reason) if !is_obstacle_logged => {
                        tracing::error!(
                            %reason,
                            "the recovery cannot continue; run quorate cluster recover --abandon"
                        );
                        is_obstacle_logged = true;
                    }
                    Err(_) => {}
                }
            } else if missing != record.waiting_for {
                tracing::warn!(nodes = ?missing, "recovery is waiting for the other survivors");
                record.waiting_for.clone_from(&missing);
                self.store(&directory.path, record)?;
            }
            let asked =
                missing.iter().map(|node| call(network, (*node, ServiceId::RecoveryOrder), &order));
            let answers: Vec<Result<OrderResponse, String>> = join_all(asked).await;
            for (node, answer) in missing.iter().zip(answers) {
                match answer {
                    Ok(OrderResponse::Decided(plan)) => return Ok(Some(plan)),
                    Ok(OrderResponse::Stopped(survey)) => {
                        surveys.insert(*node, survey);
                    }
                    Ok(OrderResponse::Stopping) | Err(_) => {}
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    fn answer(&self, order: Order) -> Result<OrderResponse, String> {
        match &*self.record.lock() {
            Some(record) if record.order.is_same(&order) => {
                let survey = record.survey.clone().filter(|_| self.withdrawal.lock().is_none());
                let stopped = survey.map_or(OrderResponse::Stopping, OrderResponse::Stopped);
                Ok(record.plan.clone().map_or(stopped, OrderResponse::Decided))
            }
            Some(record) if record.progress == Progress::Ordered => {
                Err(format!("a recovery without nodes {:?} is in progress", record.order.lost))
            }
            Some(_) | None => {
                let lost = self.lost_nodes.lock();
                if let Some(node) = order.survivors.keys().find(|node| lost.contains(node)) {
                    return Err(format!("node {node} was declared lost; add it to --lost"));
                }
                self.order.send_replace(Some(order));
                Ok(OrderResponse::Stopping)
            }
        }
    }

    /// Starts the quorum recovery that `order`, the operator's command, describes. Repeating the
    /// same command has no effect.
    pub fn begin(&self, order: Order) -> Result<(), String> {
        self.answer(order).map(drop)
    }

    /// Waits until this node receives the operator's command to begin a quorum recovery. The caller
    /// must then call [`stop`].
    pub async fn ordered(&self) -> Order {
        let mut orders = self.order.subscribe();
        let order = orders.wait_for(Option::is_some).await.ok().and_then(|order| order.clone());
        order.expect("the sender lives in self")
    }

    /// The last step of a quorum recovery: removes the lost nodes from the membership table, as
    /// soon as this node is able to commit again.
    pub async fn complete(&self, directory: &DataDirectory, member: &Member) -> Result<(), Exit> {
        let record = self.record.lock().clone();
        let Some(mut record) = record.filter(|one| one.progress == Progress::Edited) else {
            return Ok(());
        };
        let remove = |snapshot: &membership::table::view::MembershipSnapshot| {
            let is_gone = |node: &u32| {
                snapshot.nodes.iter().any(|one| one.node == *node && one.state == NodeState::Gone)
            };
            let lost = directory.identity.lost_nodes.iter().copied().filter(|node| !is_gone(node));
            let mut writes: Vec<_> = lost.map(|node| NodeRecord::gone(node).write()).collect();
            let slots = slots::deletions(&**member.storage());
            writes.extend(slots.map_err(|error| ChangeError::Unavailable(error.to_string()))?);
            Ok((writes, ()))
        };
        while let Err(error) = member.changes().transact(remove).await {
            tracing::info!(%error, "could not remove the lost nodes; retrying");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        record.progress = Progress::Complete;
        self.store(&directory.path, &record)
    }
}

/// Stops the node's roles and durably stores the operator's recovery command (`order`). Returns the
/// `Exit` that restarts the process, which then continues with [`Recovery::resume`].
pub async fn stop(directory: &DataDirectory, member: &Member, order: Order) -> Exit {
    member.shutdown().await;
    let (watermark, applied) = applied_entries(member);
    let record = Record {
        order,
        progress: Progress::Ordered,
        watermark,
        applied,
        survey: None,
        plan: None,
        waiting_for: Vec::new(),
    };
    let restart = || Exit::new(Code::Restart, "the operator has declared most voters lost");
    // A request that was left behind is not meant for this recovery.
    let stored = Note::remove(&directory.path).and_then(|()| record.write(&directory.path));
    stored.err().unwrap_or_else(restart)
}

#[cfg(test)]
mod golden_tests;
