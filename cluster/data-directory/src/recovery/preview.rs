//! The preview of `quorate cluster recover`: computes the recovery plan and the resulting data loss
//! from the state of the surviving nodes while they run. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use archive::WallTime;
use bytes::Bytes;
use coordination::lost_ids::Summary;
use futures::future::{BoxFuture, join_all};
use journal::Remainder;
use membership::health::fault_tolerance::slots_missing_from;
use membership::health::recovery::plan::{LogsBehind, Plan, Replica, Survey};
use membership::{Member, NodeRecord};
use protocol::journal::Position;
use protocol::slots::SlotSet;
use protocol::storage_shard::{SLOTS, StorageShard};
use protocol::{JournalId, ServiceId, Timestamp};
use serde::{Deserialize, Serialize};
use transport::{Caller, Service};

use super::{applied_entries, call, to_json};

/// The plan of a quorum recovery, in the form that is shown to the operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Preview {
    pub lost: BTreeSet<u32>,
    pub survivors: BTreeSet<u32>,
    /// The commits that the recovery may lose. `None` if the surviving nodes have every
    /// acknowledged commit.
    pub data_loss: Option<DataLoss>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DataLoss {
    /// The recovery keeps every commit up to this time.
    pub complete_until: WallTime,
    /// The number of commits in the surviving nodes' journals that are later than `complete_until`.
    pub later_commits: u64,
    pub journals: Vec<JournalSource>,
    /// What the sequences skip. `None` if they skip nothing, or if this node has no catalog.
    #[serde(default)]
    pub skipped_ids: Option<Summary>,
}

/// Names the surviving node whose copy of a journal's log is used after the recovery.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JournalSource {
    pub journal: u32,
    pub node: u32,
    pub later_commits: u64,
}

#[derive(Clone, Serialize, Deserialize)]
struct PreviewRequest {
    lost: BTreeSet<u32>,
    /// The responding node must count its journals' commits after this timestamp, because the
    /// recovery may drop those commits.
    above: Timestamp,
}

#[derive(Serialize, Deserialize)]
struct SurvivorState {
    survey: Survey,
    /// The held slots if they are adjacent, and otherwise none.
    rows: StorageShard,
    /// The held slots, if `rows` cannot describe them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    slots: Option<SlotSet>,
    /// For each journal, the position up to which the node's storage has applied it. Both this
    /// vector and `has_majority` are indexed by journal.
    positions: Vec<Position>,
    has_majority: Vec<bool>,
    nodes: BTreeSet<u32>,
}

fn remainders(member: &Member, lost: &BTreeSet<u32>) -> Vec<Remainder> {
    let lost = lost.iter().copied().map(u64::from).collect();
    let journals = (0..member.shards().shard_count()).map(JournalId);
    journals.map(|journal| member.journals().remainder(journal, &lost)).collect()
}

fn check_unreachable(member: &Member, lost: &BTreeSet<u32>) -> Result<(), String> {
    let (membership, own) = (member.membership(), member.membership().node_id());
    let mut named = membership.nodes().into_iter().filter(|one| lost.contains(&one.node));
    match named.find(|one| membership.is_reachable(one.node)) {
        Some(alive) => Err(format!("node {} is not lost: node {own} can reach it", alive.node)),
        None => Ok(()),
    }
}

async fn survivor_state(
    member: Arc<Member>,
    request: PreviewRequest,
) -> Result<SurvivorState, String> {
    check_unreachable(&member, &request.lost)?;
    let read = move || -> Result<SurvivorState, String> {
        let (membership, applied) = (member.membership(), member.storage().applied());
        let journals = || (0..member.shards().shard_count()).map(JournalId);
        if let Some(journal) = journals().find(|journal| member.journals().has_holes(*journal)) {
            return Err(format!(
                "the WAL of node {} has a damaged entry in journal {journal}; list that node as lost too, or \
                 stop it and run quorate node reset-wal --leave-cluster",
                membership.node_id()
            ));
        }
        // Storage is read before the logs, which only grow.
        let (watermark, entries) = applied_entries(&member);
        let logs = journals().map(|journal| member.journals().summary(journal, request.above));
        let logs = logs.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
        let role = membership.get(membership.node_id()).unwrap_or_default().role;
        let position = |journal| applied.positions.get(&journal).copied().unwrap_or_default();
        let remainders = remainders(&member, &request.lost);
        let held = member.storage().slots().held();
        Ok(SurvivorState {
            survey: Survey {
                role,
                watermark,
                logs,
                applied: entries,
                sequences: Default::default(),
            },
            rows: held.as_shard().unwrap_or(StorageShard::NONE),
            slots: held.as_shard().is_none().then_some(held),
            positions: journals().map(position).collect(),
            has_majority: remainders.iter().map(|left| *left == Remainder::Majority).collect(),
            nodes: membership.nodes().iter().map(|one| one.node).collect(),
        })
    };
    runtime::spawn_blocking(read).await.map_err(|error| error.to_string())?
}

struct PreviewService(Arc<Member>);

impl Service for PreviewService {
    fn request(&self, _caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let member = self.0.clone();
        Box::pin(async move {
            let request = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
            Ok(to_json(&survivor_state(member, request).await?))
        })
    }
}

pub fn register(member: &Arc<Member>, rpc: &transport::Services) {
    rpc.register(ServiceId::RecoveryPreview, Arc::new(PreviewService(member.clone())));
}

async fn ask_all(
    member: &Arc<Member>,
    survivors: &BTreeSet<u32>,
    request: PreviewRequest,
) -> Result<BTreeMap<u32, SurvivorState>, String> {
    let own = member.membership().node_id();
    let others: Vec<u32> = survivors.iter().copied().filter(|node| *node != own).collect();
    let mut asked = Vec::new();
    for node in &others {
        asked.push(call::<SurvivorState>(
            member.network(),
            (*node, ServiceId::RecoveryPreview),
            &request,
        ));
    }
    let mut all = BTreeMap::new();
    for (node, answer) in others.iter().zip(join_all(asked).await) {
        let refused = |reason| format!("all surviving nodes must be running and agree; {reason}");
        all.insert(*node, answer.map_err(refused)?);
    }
    all.insert(own, survivor_state(member.clone(), request).await?);
    Ok(all)
}

fn unknown_node(node: u32) -> String {
    format!("there is no node {node}; see quorate node ls")
}

fn has_quorum() -> String {
    "the other nodes are a majority of every journal's voters, so there is nothing to recover; start those that \
     are down, and remove the lost ones with quorate node decommission"
        .to_owned()
}

fn lacks_rows(missing: usize) -> String {
    format!(
        "no survivor has the rows of {missing} of the {SLOTS} storage slots; restore a backup instead"
    )
}

/// Checks by the membership table that running survivors hold every slot.
fn check_slots(member: &Member, lost: &BTreeSet<u32>) -> Result<(), String> {
    let mut survivors = member.membership().nodes();
    survivors.retain(|one| !lost.contains(&one.node));
    let missing = slots_missing_from(&survivors);
    if !missing.is_empty() {
        return Err(lacks_rows(missing.len()));
    }
    let (running, down): (Vec<&NodeRecord>, Vec<_>) =
        survivors.iter().partition(|one| member.membership().is_reachable(one.node));
    let missing = slots_missing_from(running);
    match down.iter().find(|one| !(one.held_slots() & missing).is_empty()) {
        Some(holder) => Err(format!(
            "no running node has the rows of {} of the {SLOTS} storage slots; start node {}",
            missing.len(),
            holder.node
        )),
        None => Ok(()),
    }
}

/// Computes what a recovery without the `lost` nodes would do, without changing anything. Fails
/// with the reason if the recovery is not possible.
pub async fn preview(member: &Arc<Member>, lost: &BTreeSet<u32>) -> Result<Preview, String> {
    check_unreachable(member, lost)?;
    let membership = member.membership();
    let mut survivors: BTreeSet<u32> = membership.nodes().iter().map(|one| one.node).collect();
    survivors.retain(|node| !lost.contains(node));
    let remainders = remainders(member, lost);
    let data_loss = if remainders.contains(&Remainder::Minority) {
        Some(data_loss(member, lost, &survivors).await?)
    } else if let Some(node) = lost.iter().find(|node| membership.get(**node).is_none()) {
        return Err(unknown_node(*node));
    } else {
        check_slots(member, lost)?;
        None
    };
    Ok(Preview { lost: lost.clone(), survivors, data_loss })
}

async fn data_loss(
    member: &Arc<Member>,
    lost: &BTreeSet<u32>,
    survivors: &BTreeSet<u32>,
) -> Result<DataLoss, String> {
    let request = |above| PreviewRequest { lost: lost.clone(), above };
    let all = ask_all(member, survivors, request(Timestamp::MAX)).await?;
    let plan = check(&all, lost, |node| member.membership().get(node).is_some())?;
    let counted = ask_all(member, survivors, request(plan.cut)).await?;
    let mut journals = Vec::new();
    for (journal, node) in (0..).zip(plan.sources) {
        let later_commits = counted[&node].survey.logs[journal as usize].later_commits;
        journals.push(JournalSource { journal, node, later_commits });
    }
    let ahead = u64::try_from(member.clock().ahead_of_wall().as_nanos()).unwrap_or(0);
    Ok(DataLoss {
        complete_until: WallTime::from_nanos(plan.cut.0.saturating_sub(ahead)),
        later_commits: journals.iter().map(|source| source.later_commits).sum(),
        journals,
        skipped_ids: None,
    })
}

/// Computes the recovery plan from the surviving nodes' states. Fails if the survivors still have a
/// quorum, disagree on the cluster's members, or together lack some of the rows.
fn check(
    all: &BTreeMap<u32, SurvivorState>,
    lost: &BTreeSet<u32>,
    is_known: impl Fn(u32) -> bool,
) -> Result<Plan, String> {
    let known: BTreeSet<u32> = all.values().flat_map(|one| one.nodes.iter().copied()).collect();
    if let Some(node) = lost.iter().find(|node| !known.contains(*node) && !is_known(**node)) {
        return Err(unknown_node(*node));
    }
    if let Some(node) = known.iter().find(|node| !all.contains_key(*node) && !lost.contains(*node))
    {
        return Err(format!(
            "another survivor knows node {node}; run the command there, or add the node to --lost"
        ));
    }
    let surveys: BTreeMap<u32, Survey> =
        all.iter().map(|(node, one)| (*node, one.survey.clone())).collect();
    let plan = Plan::new(&surveys);
    // Refuse the recovery if every journal still has a majority of its voters. For each journal,
    // use the report of the node with the most advanced log, because that node has the latest Raft
    // configuration.
    if plan.sources.iter().enumerate().all(|(journal, node)| all[node].has_majority[journal]) {
        return Err(has_quorum());
    }
    let replica = |one: &SurvivorState| Replica {
        slots: one.slots.unwrap_or(one.rows.into()),
        positions: one.positions.clone(),
    };
    if let Err(behind) = plan.check(&surveys) {
        let LogsBehind::NodesAhead { journal, nodes } = &behind else {
            return Err(behind.to_string());
        };
        let others = all.iter().filter(|(node, _)| !nodes.contains(node));
        let others: Vec<Replica> = others.map(|(_, one)| replica(one)).collect();
        return Err(match plan.missing_slots(&surveys, &others) {
            0 => behind.to_string(),
            _ => format!(
                "nodes {nodes:?} have applied entries of journal {journal} that no surviving log has, \
                 and hold the last copy of some rows; start another of its voters, restore a backup or \
                 fail over to a standby"
            ),
        });
    }
    let replicas: Vec<Replica> = all.values().map(replica).collect();
    match plan.missing_slots(&surveys, &replicas) {
        0 => Ok(plan),
        missing => Err(lacks_rows(missing)),
    }
}

#[cfg(test)]
mod golden_tests;
