//! Models the operator's actions: removing a standby, and copying, rolling back or wiping a data
//! directory.

use protocol::ClusterVersion;
use uuid::Uuid;

use super::cluster::Cluster;
use super::world::{Action, World, spend};
use crate::directory::Directory;
use crate::peers::Summary;
use crate::service::exchange::{is_replaced_primary, receive};
use crate::service::removal::after_removal;
use crate::store::Record;
use crate::timeline::TimelineId;

fn summary(record: &Record) -> Summary {
    Summary {
        announcement: record.state.announce(TimelineId::default()),
        nodes: Vec::new(),
        complete: None,
        lag_seconds: None,
        active_version: ClusterVersion::LATEST,
        supported_version: ClusterVersion::LATEST,
    }
}

/// The global id that a removed standby takes when it becomes an independent primary. A global id
/// is the id that a primary shares with its standbys.
fn independent_id(cluster: &Cluster) -> Uuid {
    Uuid::from_u128(1_000 + cluster.id().as_u128())
}

impl World {
    pub(super) fn faults_of(&self, at: usize) -> Vec<Action> {
        let others = (0..self.copies.len()).filter(|other| *other != at);
        let mut faults = Vec::from_iter(
            others.flat_map(|other| [Action::Contact(other), Action::Remove(other)]),
        );
        if self.budget.replacements > 0 || self.replaced > 0 {
            faults.extend([Action::Idle, Action::Copy]);
            faults.extend([false, true].map(|keeps_clock| Action::RollBack { keeps_clock }));
            faults.extend([false, true].map(|as_standby| Action::Wipe { as_standby }));
        }
        faults
    }

    /// Whether the cluster `own` accepts replication messages from the cluster `sender`.
    pub(super) fn accepts_messages(own: &Cluster, sender: &Cluster) -> bool {
        own.directory.global_id == sender.directory.global_id
            && !own.is_removed()
            && !own.directory.is_removed(sender.id())
    }

    /// Makes a cluster independent of its former primary, after the cluster was removed as a
    /// standby and then promoted. The cluster gets a new global id (the id that a primary shares
    /// with its standbys).
    pub(super) fn leave(own: &mut Cluster) {
        let directory = Directory::new(independent_id(own)).for_new_primary(own.state.timeline());
        own.store(own.record().with_directory(directory));
    }

    pub(super) fn contact(&self, at: usize, to: usize) -> Option<World> {
        let (own, other) = (&self.clusters[at], &self.clusters[to]);
        let (asker, asked) = (own.record(), other.record());
        // A primary contacts only the clusters that it has recorded as members. A standby can also
        // contact other clusters, through its `--standby-of` address.
        let is_known = asker.others().any(|one| one == other.id());
        if !is_known && asker.state.is_writable()
            || asker.directory.global_id != asked.directory.global_id
            || asker.is_removed()
            || asked.is_removed()
        {
            return None;
        }
        let request = summary(&asker);
        let is_refused = asked.directory.is_removed(own.id());
        if is_refused && !is_replaced_primary(&asked, &request.announcement) {
            let mut informants = own.informants.clone();
            let is_new_informant = informants.insert(other.id());
            let next = after_removal(&asker, other.id(), &informants, independent_id(own));
            return (is_new_informant || next.is_some()).then(|| {
                self.with(at, |own| {
                    own.informants = informants;
                    next.into_iter().for_each(|next| own.store(next));
                })
            });
        }
        let check = other.check_fork(&request.announcement);
        let received = if is_refused { None } else { receive(&asked, &request, check).ok()? };
        let mut answered = received.unwrap_or_else(|| asked.clone());
        if answered.state.is_writable() {
            // A primary's list of member clusters (`directory`) includes the primary itself.
            let listed = answered.directory.observe(&summary(&answered), answered.state.timeline());
            answered.directory = listed.ok()?.unwrap_or(answered.directory);
        }
        let mut next = asker.clone();
        let reply = summary(&answered);
        if let Ok(received) = receive(&asker, &reply, own.check_fork(&reply.announcement)) {
            next = received.unwrap_or(next);
            let revision = answered.directory.revision();
            if !is_refused && next.directory.is_outdated_by(revision, next.state.timeline()) {
                next = next.with_directory(answered.directory.clone());
            }
        }
        (next != asker || answered != asked)
            .then(|| self.with(to, |other| other.store(answered)).with(at, |own| own.store(next)))
    }

    pub(super) fn remove(&self, at: usize, target: usize) -> Option<World> {
        let (own, cluster, mut budget) =
            (&self.clusters[at], self.clusters[target].id(), self.budget);
        spend(&mut budget.removals).filter(|()| own.state.is_writable())?;
        let record = Some(own.record()).filter(|one| one.others().any(|other| other == cluster))?;
        let next = record.with_directory(record.directory.without(cluster, own.state.timeline()));
        let mut world = self.with(at, |own| own.store(next));
        (world.budget, world.has_removal) = (budget, true);
        Some(world)
    }

    pub(super) fn copy(&self, at: usize) -> World {
        let mut world = self.clone();
        world.copies[at] = Some(self.clusters[at].clone());
        world
    }

    fn replace(&self, at: usize, cluster: Cluster) -> Option<World> {
        let mut world = self.with(at, |own| *own = cluster);
        spend(&mut world.budget.replacements)?;
        world.replaced += 1;
        world.end_connections();
        Some(world)
    }

    pub(super) fn roll_back(&self, at: usize, keeps_clock: bool) -> Option<World> {
        let (own, mut copy) = (&self.clusters[at], Cluster::clone(self.copies[at].as_ref()?));
        let ticks = if keeps_clock { own.clock.now.max(copy.clock.now) } else { copy.clock.now };
        let step = copy.clock.step;
        copy.clock.now.0 = ticks.0 / step * step + u64::from(self.replaced) + 1;
        copy.fetched = None;
        copy.informants.clear();
        self.replace(at, copy)
    }

    pub(super) fn wipe(&self, at: usize, as_standby: bool) -> Option<World> {
        let own = &self.clusters[at];
        let id = Uuid::from_u128(100 + u128::from(self.replaced));
        let mut empty = Cluster::new(id, own.directory.global_id, own.clock.step);
        if !as_standby {
            empty.become_first_primary(id);
        }
        self.replace(at, empty)
    }
}
