//! Keeps the latest status summary of each other cluster. The summaries determine the topology, the
//! journal entries to keep, and whether the standbys lag by more than the recovery point objective
//! (RPO).
//!
//! Times are readings of a monotonic clock. Summaries are kept only in memory, so a restart loses
//! them. A cluster without a summary is assumed to be as far behind as possible.

use std::collections::BTreeMap;
use std::time::Duration;

use archive::stream::Positions;
use protocol::{ClusterVersion, Timestamp};
use serde::{Deserialize, Serialize};
use topology::{Cluster, ClusterRole, Node};
use uuid::Uuid;

use crate::state::Announcement;
use crate::store::Record;
use crate::timeline::TimelineId;

/// A cluster from which no status has arrived for this long is shown as disconnected.
const DISCONNECTED_AFTER: Duration = Duration::from_secs(4);

/// The state of a cluster, as one of its nodes reports it to other clusters.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summary {
    pub announcement: Announcement,
    pub nodes: Vec<Node>,
    /// If the cluster is a standby: the timestamp up to which it has applied every commit of the
    /// primary that it follows.
    pub complete: Option<Timestamp>,
    pub lag_seconds: Option<f64>,
    pub active_version: ClusterVersion,
    pub supported_version: ClusterVersion,
}

/// One cluster's status summary as forwarded by another cluster or node, with the summary's age.
pub type Relayed = (Summary, Duration);

#[derive(Default)]
pub struct Peers {
    summaries: BTreeMap<Uuid, (Summary, Duration)>,
}

impl Peers {
    pub fn note(&mut self, mut summary: Summary, at: Duration) {
        summary.announcement.history = None;
        let cluster = summary.announcement.cluster;
        let is_older = self.summaries.get(&cluster).is_some_and(|(known, known_at)| {
            (summary.announcement.timeline, at) < (known.announcement.timeline, *known_at)
        });
        if !is_older {
            self.summaries.insert(cluster, (summary, at));
        }
    }

    pub fn note_relayed(&mut self, relayed: Vec<Relayed>, now: Duration) {
        relayed.into_iter().for_each(|(summary, age)| self.note(summary, now.saturating_sub(age)));
    }

    pub fn relay(&self, record: &Record, now: Duration) -> Vec<Relayed> {
        let summaries = record.others().filter_map(|cluster| self.summaries.get(&cluster));
        summaries.map(|(summary, at)| (summary.clone(), now.saturating_sub(*at))).collect()
    }

    pub fn get(&self, cluster: Uuid) -> Option<&Summary> {
        self.summaries.get(&cluster).map(|(summary, _)| summary)
    }

    pub fn timeline(&self, cluster: Uuid) -> TimelineId {
        self.get(cluster).map(|summary| summary.announcement.timeline).unwrap_or_default()
    }

    pub fn age(&self, cluster: Uuid, now: Duration) -> Duration {
        self.summaries.get(&cluster).map_or(Duration::MAX, |(_, at)| now.saturating_sub(*at))
    }

    pub fn nodes<'a>(&'a self, record: &'a Record, cluster: Uuid) -> &'a [Node] {
        let stored = record.directory.members().get(&cluster).map(|member| &member.nodes);
        self.get(cluster).map(|summary| &summary.nodes).or(stored).map_or(&[], Vec::as_slice)
    }

    /// Returns, for each of this cluster's journals, the position after which other clusters may
    /// still need its entries. `None` means that they need no entries. An empty map means that they
    /// may need all entries.
    pub fn needed(&self, record: &Record) -> Option<Positions> {
        let state = &record.state;
        // Two kinds of cluster keep every journal entry, even if no other cluster needs it: a
        // primary that has stopped writes for a switchover, and a fenced former primary. Both must
        // still be able to read their own journals at the position where the new primary takes
        // over.
        if matches!(state.role(), ClusterRole::Switching | ClusterRole::Fenced) {
            return Some(Positions::new());
        }
        let own = || state.history().iter().filter(|one| one.id.primary == state.cluster());
        own().next()?;
        let needed_by = |cluster| {
            let peer = self.get(cluster).map(|summary| &summary.announcement);
            let Some(at) = peer.and_then(|peer| peer.checkpoint.as_ref()) else {
                let may_be_reading = peer.is_none() || state.timeline().primary == state.cluster();
                return may_be_reading.then(Positions::new);
            };
            let next = own().find(|one| one.id >= at.timeline)?;
            Some(if next.id == at.timeline { &at.position } else { &next.start }.positions.clone())
        };
        record.others().filter_map(needed_by).reduce(archive::stream::earliest)
    }

    /// The timestamp up to which all standbys that follow this primary have stored its commits. It is
    /// zero while one of them has not reported a checkpoint, because it may already be able to take over.
    pub fn replicated_up_to(&self, record: &Record) -> Option<Timestamp> {
        let stored = |cluster| {
            let Some(summary) = self.get(cluster) else { return Some(Timestamp::ZERO) };
            match &summary.announcement.checkpoint {
                Some(at) => {
                    (at.timeline == record.state.timeline()).then_some(at.position.watermark)
                }
                None => {
                    matches!(summary.announcement.role, ClusterRole::Standby | ClusterRole::Seeding)
                        .then_some(Timestamp::ZERO)
                }
            }
        };
        record.others().filter_map(stored).min()
    }

    /// Whether this primary has standbys, and all of them lag by more than the configured recovery
    /// point objective (RPO).
    pub fn exceeds_rpo_limit(&self, record: &Record, now: Timestamp) -> bool {
        let Record { state, directory } = record;
        let (Some(limit), Some(timeline), true) =
            (directory.rpo_limit(), state.history().last(), state.is_writable())
        else {
            return false;
        };
        let complete = |cluster: &Uuid| {
            let summary = self.get(*cluster)?;
            let at = summary.announcement.checkpoint.as_ref()?;
            summary.complete.filter(|_| at.timeline == timeline.id)
        };
        let counted = directory.members().iter();
        counted
            .filter(|(cluster, member)| member.has_streamed && **cluster != state.cluster())
            .map(|(cluster, _)| complete(cluster).unwrap_or(timeline.start.watermark))
            .max()
            .is_some_and(|best| Duration::from_nanos(now.nanos_since(best)) > limit)
    }

    /// Describes the primary and its standbys. Returns the id of the latest known timeline, and a
    /// list of all clusters in which the local cluster comes first.
    pub fn clusters(
        &self,
        record: &Record,
        own: &Summary,
        now: Duration,
    ) -> (TimelineId, Vec<Cluster>) {
        let timelines = record.others().map(|cluster| self.timeline(cluster));
        let latest = timelines.fold(own.announcement.timeline, TimelineId::max);
        let describe = |cluster: Uuid, summary: Option<&Summary>, age: Duration, nodes: &[Node]| {
            let role = match summary.map(|one| (one.announcement.timeline, one.announcement.role)) {
                // A removed standby is reported with the role `Fenced`, because clients of every
                // release avoid clusters with that role.
                _ if record.directory.is_removed(cluster) => ClusterRole::Fenced,
                Some((timeline, role)) if timeline == latest => role,
                _ if cluster == latest.primary => ClusterRole::Primary,
                Some((_, ClusterRole::Primary)) => ClusterRole::Fenced,
                Some((_, role)) => role,
                None => ClusterRole::Standby,
            };
            let connected = age < DISCONNECTED_AFTER;
            let silence = if connected { 0.0 } else { age.as_secs_f64() };
            let lag =
                summary.and_then(|one| one.lag_seconds).filter(|_| role == ClusterRole::Standby);
            let node = |node: &Node| Node { ready: node.ready && connected, ..node.clone() };
            Cluster {
                id: cluster.to_string(),
                role,
                lag_seconds: lag.map(|lag| lag + silence),
                connected,
                nodes: nodes.iter().map(node).collect(),
            }
        };
        let first = describe(own.announcement.cluster, Some(own), Duration::ZERO, &own.nodes);
        let others = record.others().map(|cluster| {
            describe(
                cluster,
                self.get(cluster),
                self.age(cluster, now),
                self.nodes(record, cluster),
            )
        });
        (latest, std::iter::once(first).chain(others).collect())
    }
}

#[cfg(test)]
mod tests {
    use archive::stream::StreamPosition;

    use super::*;
    use crate::directory::Directory;
    use crate::state::State;
    use crate::timeline::Checkpoint;

    fn summary(announcement: Announcement) -> Summary {
        Summary {
            announcement,
            nodes: Vec::new(),
            complete: None,
            lag_seconds: None,
            active_version: ClusterVersion::LATEST,
            supported_version: ClusterVersion::LATEST,
        }
    }

    /// The primary A switches over to B, and B then hands the primary role to C. A has not learned
    /// of either change yet, and must still keep its journal entries.
    #[test]
    fn old_primary_keeps_journal_entries_until_it_learns_the_switchover_outcome() {
        let (own, target) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let primary = State::first_primary(own, Default::default());
        let timeline = primary.timeline();
        let request = Announcement {
            cluster: target,
            role: ClusterRole::Standby,
            attempts: 1,
            is_requesting: true,
            ..primary.announce(timeline)
        };
        let state = primary.receive(&request, None).expect("it stops writes");
        let later = TimelineId { epoch: 3, is_forced: false, primary: Uuid::from_u128(3) };
        let checkpoint = Some(Checkpoint::of_snapshot(later, Default::default()));
        let summary = summary(Announcement { timeline: later, checkpoint, ..request });
        let directory = Directory::new(own).observe(&summary, timeline);
        let directory = directory.expect("there is room").expect("the target is new");
        let mut peers = Peers::default();
        peers.note(summary, Duration::ZERO);
        assert_eq!(peers.needed(&Record { state, directory }), Some(Positions::new()));
    }

    #[test]
    fn standby_has_stored_nothing_until_it_reports_a_checkpoint() {
        let (own, standby) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let state = State::first_primary(own, Default::default());
        let timeline = state.timeline();
        let mut summary = summary(State::new_standby(standby).announce(timeline));
        let directory = Directory::new(own).observe(&summary, timeline);
        let directory = directory.expect("there is room").expect("the standby is new");
        let (record, mut peers) = (Record { state, directory }, Peers::default());
        assert_eq!(peers.replicated_up_to(&record), Some(Timestamp::ZERO));
        peers.note(summary.clone(), Duration::ZERO);
        assert_eq!(peers.replicated_up_to(&record), Some(Timestamp::ZERO));
        let position = StreamPosition { watermark: Timestamp(7), ..Default::default() };
        summary.announcement.checkpoint = Some(Checkpoint::of_snapshot(timeline, position));
        peers.note(summary, Duration::ZERO);
        assert_eq!(peers.replicated_up_to(&record), Some(Timestamp(7)));
    }
}
