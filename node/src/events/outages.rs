//! Records each [outage](membership::health::outages) once, after the quorum has returned.
//!
//! The leader of journal 0 reads the voters' gaps in their status documents. An outage is skipped
//! if the log already has one that ends after its start. The commit also writes the recorded state
//! of the cluster, so that two leaders conflict.

use std::collections::BTreeMap;
use std::time::Duration;

use archive::WallTime;
use futures::future::join_all;
use membership::health::outages::{self, Gap, Outage};
use protocol::JournalId;
use protocol::storage::ReadStorage;
use protocol::transaction::{ConflictClass, Write};
use query_processor::services::events::{Event, Log};
use query_processor::services::micros_of;
use serde::Deserialize;

use super::gaps::QuorumGaps;
use super::{Recorder, state_key};
use crate::http::console::fetch_report;

const KIND: &str = "quorum";
const INTERVAL: Duration = Duration::from_secs(2);
/// After a gap of its own, the leader asks this often, because the gaps of its peers may end later.
const ROUNDS: u32 = 15;

/// The part of a status document that is needed here. A node may leave out its gaps.
#[derive(Deserialize)]
struct PeerStatus {
    #[serde(default)]
    quorum_gaps: Vec<Gap>,
}

impl Recorder {
    pub(super) async fn record_outages(&self, gaps: &QuorumGaps) {
        let mut newest = None;
        let mut rounds_left = 0;
        loop {
            let own = gaps.all();
            if own.last() != newest.as_ref() {
                newest = own.last().copied();
                rounds_left = ROUNDS;
            }
            if rounds_left > 0 && self.term().is_some() {
                let outages = self.find_outages(own).await;
                match self.commit_outages(outages).await {
                    Ok(()) => rounds_left -= 1,
                    Err(reason) => tracing::debug!(reason, "could not record an outage; retrying"),
                }
            }
            runtime::ticks::next(INTERVAL).await;
        }
    }

    async fn find_outages(&self, own: Vec<Gap>) -> Vec<Outage> {
        let Ok(status) = self.member.journals().status(JournalId(0)) else { return Vec::new() };
        let voters = status.members.iter().filter(|one| one.is_voter);
        let voters: Vec<u32> = voters.filter_map(|one| one.node.try_into().ok()).collect();
        let own_id = self.member.membership().node_id();
        let peers = voters.iter().copied().filter(|node| *node != own_id);
        let answers = join_all(peers.map(|node| self.gaps_of(node))).await;
        let mut gaps: BTreeMap<u32, Vec<Gap>> = answers.into_iter().flatten().collect();
        gaps.insert(own_id, own);
        outages::find(&gaps, voters.len())
    }

    async fn gaps_of(&self, node: u32) -> Option<(u32, Vec<Gap>)> {
        // The last slot asks for no samples.
        let report = fetch_report(&self.member, node, u64::MAX).await?;
        let status: PeerStatus = serde_json::from_str(report.status.get()).ok()?;
        Some((node, status.quorum_gaps))
    }

    async fn commit_outages(&self, outages: Vec<Outage>) -> Result<(), String> {
        if outages.is_empty() {
            return Ok(());
        }
        let tau = self.catch_up().await?;
        let (storage, now) = (self.member.storage().clone(), self.now());
        let events = runtime::spawn_blocking(move || Log::Cluster.read(&*storage, tau, now)).await;
        let events = events.map_err(|error| error.to_string())?;
        let events = events.map_err(|error| error.to_string())?;
        let last_end = events.iter().rfind(|one| one.kind == KIND).map(|one| one.happened_at);
        let new = outages.iter().filter(|outage| last_end <= Some(micros_of(outage.from)));
        // The events of an observation are numbered from 0.
        let mut writes: Vec<Write> =
            new.map(|outage| Log::Cluster.insertion(event_of(outage), u64::MAX)).collect();
        if writes.is_empty() {
            return Ok(());
        }
        let state = self.member.storage().get(&state_key(), tau);
        let value = state.map_err(|error| error.to_string())?;
        writes.push(Write { key: state_key(), value, class: Some(ConflictClass::Exclusive) });
        self.commit(tau, writes).await
    }
}

fn event_of(outage: &Outage) -> Event {
    let [from, to] = [outage.from, outage.to].map(|time| WallTime::from_nanos(time.0));
    let seconds = outage.length().as_secs();
    Event {
        happened_at: micros_of(outage.to),
        kind: KIND.to_owned(),
        node: None,
        author: None,
        description: format!("the cluster had no quorum for {seconds} s, from {from} to {to}"),
    }
}
