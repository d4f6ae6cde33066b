//! The `Directory`, which holds the member clusters and the settings of a global database. A global
//! database is a primary cluster together with its standbys. The primary changes the directory, and
//! the standbys keep a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use topology::{ClusterRole, Node};
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::inventory::Inventory;
use crate::peers::Summary;
use crate::timeline::TimelineId;

pub const MAX_STANDBYS: usize = 10;

/// The version of a `Directory`, which is the list of member clusters. The first value is the
/// timeline on which the list was last changed. The second is a counter of changes.
pub type Revision = (TimelineId, u64);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Member {
    /// The cluster's nodes, without the fields that change often: readiness and reader addresses.
    pub nodes: Vec<Node>,
    /// Whether this member has streamed commits from the primary since the last failover. The limit
    /// on replication lag (the RPO limit) applies only to standbys that have this flag. The primary
    /// pauses commits when all of those standbys exceed the limit.
    pub has_streamed: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Directory {
    pub global_id: Uuid,
    revision: Revision,
    rpo_limit: Option<Duration>,
    /// All clusters, including the primary.
    members: BTreeMap<Uuid, Member>,
    removed: BTreeSet<Uuid>,
    /// What the primary has besides its rows.
    #[serde(default, skip_serializing_if = "Inventory::is_empty")]
    inventory: Inventory,
    /// What former primaries had, and the primary is not known to have.
    #[serde(default, skip_serializing_if = "Inventory::is_empty")]
    inherited: Inventory,
}

pub fn too_many_standbys() -> Error {
    Error::Refused(format!(
        "the global database already has {MAX_STANDBYS} standbys; remove one with quorate cluster remove-standby"
    ))
}

impl Directory {
    pub fn new(global_id: Uuid) -> Directory {
        let (revision, rpo_limit, members, removed, inventory, inherited) = Default::default();
        Directory { global_id, revision, rpo_limit, members, removed, inventory, inherited }
    }

    pub fn revision(&self) -> Revision {
        self.revision
    }

    pub fn rpo_limit(&self) -> Option<Duration> {
        self.rpo_limit
    }

    pub fn members(&self) -> &BTreeMap<Uuid, Member> {
        &self.members
    }

    pub fn is_removed(&self, cluster: Uuid) -> bool {
        self.removed.contains(&cluster)
    }

    pub fn inherited(&self) -> &Inventory {
        &self.inherited
    }

    /// What the next primary should have.
    pub fn for_successor(&self) -> Inventory {
        self.inherited.with(&self.inventory)
    }

    /// Whether a cluster should replace its copy of the member list (`self`) with revision `other`.
    /// `timeline` is the timeline that the cluster follows. The revision must be newer than the
    /// copy, and must belong to that timeline.
    pub fn is_outdated_by(&self, other: Revision, timeline: TimelineId) -> bool {
        other.0 == timeline && other > self.revision
    }

    fn changed(&self, timeline: TimelineId, change: impl FnOnce(&mut Directory)) -> Directory {
        let mut next = Directory { revision: (timeline, self.revision.1 + 1), ..self.clone() };
        change(&mut next);
        next
    }

    /// Returns a new member list in which the cluster that `summary` describes is added, or has its
    /// addresses updated. Returns `None` if nothing changes.
    pub fn observe(&self, summary: &Summary, timeline: TimelineId) -> Result<Option<Directory>> {
        let peer = &summary.announcement;
        let known = self.members.get(&peer.cluster);
        let standbys = self.members.keys().filter(|member| **member != timeline.primary).count();
        if known.is_none() && peer.cluster != timeline.primary && standbys >= MAX_STANDBYS {
            return Err(too_many_standbys());
        }
        let stable = |node: &Node| Node { ready: false, reader_addr: None, ..node.clone() };
        let is_streaming = peer.timeline == timeline
            && matches!(peer.role, ClusterRole::Standby | ClusterRole::Primary);
        let member = Member {
            nodes: summary.nodes.iter().map(stable).collect(),
            has_streamed: is_streaming || known.is_some_and(|known| known.has_streamed),
        };
        Ok((known != Some(&member)).then(|| {
            self.changed(timeline, |next| drop(next.members.insert(peer.cluster, member)))
        }))
    }

    /// Returns the directory for a cluster that has just become the primary and begins `timeline`.
    ///
    /// After a failover, `has_streamed` is cleared for all members, because some of them may no
    /// longer exist. If such members kept the flag, their replication lag would exceed the RPO
    /// limit, and that could make the new primary pause commits.
    pub fn for_new_primary(&self, timeline: TimelineId) -> Directory {
        self.changed(timeline, |next| {
            next.members.values_mut().for_each(|member| member.has_streamed &= !timeline.is_forced);
            (next.inventory, next.inherited) = (Inventory::default(), self.for_successor());
        })
    }

    /// Records the inventories of the primary's `running` nodes, and drops the inherited items that
    /// they have, and that the nodes that are `down` had too. Returns `None` if nothing changes.
    pub fn with_inventory(
        &self,
        running: &[Inventory],
        down: &[Inventory],
        timeline: TimelineId,
    ) -> Option<Directory> {
        let inventory = Inventory::of_cluster(running);
        let inherited = self.inherited.missing_from(&[running, down].concat());
        (inventory != self.inventory || inherited != self.inherited).then(|| {
            self.changed(timeline, |next| (next.inventory, next.inherited) = (inventory, inherited))
        })
    }

    pub fn without_inherited(&self, timeline: TimelineId) -> Directory {
        self.changed(timeline, |next| next.inherited = Inventory::default())
    }

    pub fn without(&self, cluster: Uuid, timeline: TimelineId) -> Directory {
        self.changed(timeline, |next| {
            next.members.remove(&cluster);
            next.removed.insert(cluster);
        })
    }

    pub fn with_rpo_limit(&self, limit: Option<Duration>, timeline: TimelineId) -> Directory {
        self.changed(timeline, |next| next.rpo_limit = limit)
    }
}
