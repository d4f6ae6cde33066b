//! The actions that clusters can take in the model of switchover and failover, and the properties
//! that must hold.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use archive::history::Verdict;
use protocol::Timestamp;
use topology::ClusterRole;
use uuid::Uuid;

use super::cluster::{Cluster, Fetched, Rows};
use crate::batch::changes_of;
use crate::state::{Export, Step};
use crate::timeline::{Checkpoint, TimelineId};

/// The size of one step of the model's clock, in runs that can roll back data directories. Each
/// rollback shifts the clock by a small offset, and this step is larger than any such offset.
const COARSE_STEP: u64 = 64;

/// How many more actions of each kind the simulated operators and clients may take.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub struct Budget {
    pub writes: u8,
    pub requests: u8,
    pub failovers: u8,
    pub reseeds: u8,
    pub removals: u8,
    /// How many more times a data directory may be replaced by an older copy or an empty one. At
    /// most five.
    pub replacements: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Write,
    Request,
    Expire,
    /// The cluster receives a message in which another cluster announced its state. The fields are
    /// the sender, and the message's index among that sender's announcements.
    Receive(usize, usize),
    /// A standby receives one of these from the primary: the next write, the commit with which the
    /// primary stops accepting writes for a switchover, or a snapshot. The standby keeps what it
    /// received in memory until its `Commit` action.
    Fetch,
    /// The cluster commits the batch of writes or the snapshot that it received in its `Fetch`
    /// action. If the cluster is a former primary, this action instead exports its writes that the
    /// new primary never received.
    Commit,
    TakeOver,
    /// A standby crashes, and loses the batch or snapshot that it had fetched but not committed.
    Crash,
    FailOver,
    /// The cluster must copy the primary's rows again, because the primary's journals were trimmed
    /// or an operator has discarded this cluster's rows.
    Reseed,
    /// The cluster sends a request to the given cluster and gets its response, in one step. Unlike
    /// `Receive`, this also transfers the list of member clusters, and tells a removed cluster of
    /// its removal.
    Contact(usize),
    Remove(usize),
    /// The cluster's journal grows by an entry that holds no commit.
    Idle,
    Copy,
    RollBack {
        keeps_clock: bool,
    },
    /// The cluster starts on an empty directory, with or without `--standby-of`.
    Wipe {
        as_standby: bool,
    },
}

pub fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[derive(Clone, Hash)]
pub struct World {
    pub(super) clusters: Vec<Rc<Cluster>>,
    pub(super) budget: Budget,
    /// The last copy that an operator made of each cluster's data directory. The list is empty
    /// unless this run of the model may remove standbys or replace data directories.
    pub(super) copies: Vec<Option<Rc<Cluster>>>,
    pub(super) has_removal: bool,
    pub(super) replaced: u8,
    acknowledged: Rows,
    /// For each write, the write that preceded it on the same primary.
    parents: Vec<Option<u8>>,
    exported: Rows,
    timelines: Vec<TimelineId>,
}

/// Counts of what happened in one simulation, taken at its end.
pub struct Ending {
    pub epoch: u64,
    pub exported: usize,
    pub diverged: usize,
    pub removed: usize,
}

pub fn spend(left: &mut u8) -> Option<()> {
    *left = left.checked_sub(1)?;
    Some(())
}

impl World {
    /// Creates a model of `count` clusters: one primary, and standbys that have copied its rows and
    /// applied its first write.
    pub fn new(count: usize, budget: Budget) -> World {
        let id = |index: usize| Uuid::from_u128(index as u128 + 1);
        let step = if budget.replacements > 0 { COARSE_STEP } else { 1 };
        let mut clusters = Vec::from_iter((0..count).map(|at| Cluster::new(id(at), id(0), step)));
        clusters[0].become_first_primary(id(0));
        let has_faults = budget.removals > 0 || budget.replacements > 0;
        let mut world = World {
            timelines: vec![clusters[0].state.timeline()],
            clusters: clusters.into_iter().map(Rc::new).collect(),
            budget: Budget { writes: budget.writes + 1, ..budget },
            copies: vec![None; if has_faults { count } else { 0 }],
            has_removal: false,
            replaced: 0,
            acknowledged: Rows::new(),
            parents: Vec::new(),
            exported: Rows::new(),
        };
        world.run_without_faults();
        world = world.after((0, Action::Write)).expect("it is the primary");
        world.run_without_faults();
        world.end_connections();
        world
    }

    /// Simulates closed connections by dropping the state announcements that are still in flight.
    /// Only the last announcement of each cluster is kept.
    pub(super) fn end_connections(&mut self) {
        for cluster in &mut self.clusters {
            let announced = &mut Rc::make_mut(cluster).announced;
            announced.drain(..announced.len() - 1);
        }
    }

    pub fn epoch(&self) -> u64 {
        self.timelines.iter().map(|timeline| timeline.epoch).max().unwrap_or(0)
    }

    pub fn actions(&self) -> Vec<(usize, Action)> {
        use Action::{
            Commit, Crash, Expire, FailOver, Fetch, Receive, Request, Reseed, TakeOver, Write,
        };
        let of = |at: usize| {
            let others = self.clusters.iter().enumerate().filter(move |(from, _)| *from != at);
            let heard = others.flat_map(|(from, one)| {
                (0..one.announced.len()).map(move |index| Receive(from, index))
            });
            [Write, Request, Expire, Fetch, Commit, TakeOver, Crash, FailOver, Reseed]
                .into_iter()
                .chain(heard)
                .chain(self.faults_of(at))
        };
        (0..self.clusters.len()).flat_map(|at| of(at).map(move |action| (at, action))).collect()
    }

    /// The relative probability of an action in a random simulation. Progress is more likely than
    /// faults, and recent messages are more likely to be received than old ones.
    pub fn weight(&self, (_, action): (usize, Action)) -> u32 {
        match action {
            Action::Fetch | Action::Commit => 100,
            Action::Receive(from, index) if index + 1 == self.clusters[from].announced.len() => 40,
            Action::TakeOver => 60,
            Action::Idle => 30,
            Action::Write | Action::Contact(_) => 20,
            Action::Request | Action::Crash | Action::Copy => 10,
            Action::Expire => 4,
            Action::Receive(..) | Action::RollBack { .. } => 2,
            Action::FailOver | Action::Reseed | Action::Remove(_) => 1,
            // Choose a wipe only when the budget allows exactly one more replacement of a data
            // directory. The earlier replacements are then rollbacks. An earlier wipe would leave
            // those rollbacks no data to roll back.
            Action::Wipe { .. } => u32::from(self.budget.replacements == 1),
        }
    }

    /// Returns the state of the model after cluster `at` takes `action`; `None` if the action is
    /// not possible or changes nothing.
    pub fn after(&self, (at, action): (usize, Action)) -> Option<World> {
        let (own, mut budget) = (&self.clusters[at], self.budget);
        let state = &own.state;
        let next = match action {
            Action::Write if own.is_read_only => return None,
            Action::Write => spend(&mut budget.writes).map(|()| state.clone()),
            // The real switchover command sends no new request while one is pending, and fails on a
            // standby that has been removed.
            Action::Request if state.request_deadline().is_some() || own.is_removed() => {
                return None;
            }
            Action::Request => {
                spend(&mut budget.requests).and_then(|()| state.request(Timestamp(1)))
            }
            Action::Expire => state.expire(Timestamp::MAX),
            Action::Receive(from, _) if !Self::accepts_messages(own, &self.clusters[from]) => {
                return None;
            }
            Action::Receive(from, index) => {
                let peer = &self.clusters[from].announced[index];
                state.receive(peer, own.check_fork(peer))
            }
            Action::TakeOver => state.take_over(&own.position()),
            Action::FailOver => {
                spend(&mut budget.failovers).and_then(|()| state.fail_over(&own.position()))
            }
            Action::Reseed if state.role() != ClusterRole::Standby && self.replaced == 0 => {
                return None;
            }
            Action::Reseed => spend(&mut budget.reseeds).and_then(|()| state.discard()),
            Action::Crash => {
                return own.fetched.as_ref().map(|_| self.with(at, |own| own.fetched = None));
            }
            Action::Fetch => return self.fetch(at),
            Action::Commit => return self.commit(at),
            Action::Contact(to) => return self.contact(at, to),
            Action::Remove(target) => return self.remove(at, target),
            Action::Idle => return Some(self.with(at, Cluster::idle)),
            Action::Copy => return Some(self.copy(at)),
            Action::RollBack { keeps_clock } => return self.roll_back(at, keeps_clock),
            Action::Wipe { as_standby } => return self.wipe(at, as_standby),
        }?;
        let written =
            Vec::from_iter((action == Action::Write).then_some(self.acknowledged.len() as u8));
        let mut world = World { budget, ..self.with(at, |own| own.commit(next.clone(), &written)) };
        if action == Action::FailOver && own.is_removed() {
            world = world.with(at, Self::leave);
        }
        world.parents.extend(written.iter().map(|_| own.rows.last().copied()));
        world.acknowledged.extend(written);
        if !world.timelines.contains(&next.timeline()) {
            world.timelines.push(next.timeline());
        }
        Some(world)
    }

    pub(super) fn with(&self, at: usize, change: impl FnOnce(&mut Cluster)) -> World {
        let mut world = self.clone();
        let own = Rc::make_mut(&mut world.clusters[at]);
        change(own);
        own.digests[2] = digest((&own.digests[..2], &own.state, &own.rows, &own.fetched));
        world
    }

    /// Finds the primary that writes `timeline`. Returns `None` if there is no such cluster, or if
    /// the cluster `own` cannot exchange messages with it. A real standby would report an error in
    /// those cases.
    fn source_of(&self, own: &Cluster, timeline: TimelineId) -> Option<(usize, &Cluster)> {
        let at = self.clusters.iter().position(|one| one.id() == timeline.primary)?;
        let source = &*self.clusters[at];
        (source.id() != own.id() && !own.is_removed() && Self::accepts_messages(source, own))
            .then_some((at, source))
    }

    fn fetch(&self, at: usize) -> Option<World> {
        let own = Some(&self.clusters[at]).filter(|own| own.fetched.is_none())?;
        match own.state.next_step() {
            Step::Stream { from, until } => {
                let found = self.source_of(own, from.timeline);
                let verdict = found.map(|(_, source)| source.admits(&from));
                if let (Some((_, source)), Some(Verdict::Continues)) = (found, verdict)
                    && let Some(batch) = source.send(&from, until, !self.copies.is_empty())
                {
                    return Some(self.with(at, |own| own.fetched = Some(batch)));
                }
                match verdict {
                    Some(Verdict::Behind) => Some(self.with(found?.0, |one| drop(one.touch()))),
                    Some(Verdict::Diverged) if !own.state.has_diverged() => {
                        Some(self.with(at, |own| own.commit(own.state.diverged(), &[])))
                    }
                    // The standby needs commits of a former primary and cannot get them. A real
                    // standby times out waiting for that primary, and then copies all rows again.
                    _ if until.is_some() => self.seed(at),
                    _ => None,
                }
            }
            Step::Seed => self.seed(at),
            Step::Lead | Step::Export { .. } => None,
        }
    }

    fn seed(&self, at: usize) -> Option<World> {
        let own = &self.clusters[at];
        let (source, primary) = self.source_of(own, own.state.timeline())?;
        // A real standby contacts the primary before it copies the primary's rows, and so learns
        // the primary's timeline. The model therefore lets a standby copy rows only from a writable
        // primary on the standby's own timeline.
        let leads = primary.state.is_writable() && primary.state.timeline() == own.state.timeline();
        let seeding = own.state.begin_seeding().filter(|_| leads)?;
        let mut position = primary.position();
        let world = self.with(source, |primary| position = primary.touch());
        let snapshot = Checkpoint::of_snapshot(primary.state.timeline(), position);
        let (run, rows) = (seeding.seeded().run, primary.rows.clone());
        Some(world.with(at, |own| {
            own.commit(seeding, &[u8::MAX]);
            own.fetched = Some(Fetched::Snapshot { run, at: snapshot, rows });
        }))
    }

    fn export(&self, at: usize, since: &archive::stream::StreamPosition) -> Option<World> {
        let own = &self.clusters[at];
        let mut forks = own.state.history().iter().filter_map(|timeline| timeline.fork.as_ref());
        let fork = forks.find(|fork| fork.position == *since);
        match own.judge(since, fork.map_or(since.watermark, |fork| fork.last_write)) {
            Verdict::Continues => {}
            Verdict::Behind => return Some(self.with(at, |own| drop(own.touch()))),
            Verdict::Diverged => return None,
        }
        let changes = own.commits_after(since).flat_map(changes_of);
        let lost: Rows = changes.filter_map(|(key, _)| key.last().copied()).collect();
        let export = Export { node: 1, file: "lost".into(), transactions: lost.len() as u64 };
        let next = own.state.exported(since, export, !lost.is_empty())?;
        let mut world = self.with(at, |own| own.commit(next, &[]));
        world.exported.extend(lost);
        Some(world)
    }

    fn commit(&self, at: usize) -> Option<World> {
        let own = &self.clusters[at];
        if let Step::Export { since, .. } = own.state.next_step() {
            return self.export(at, &since);
        }
        let fetched = own.fetched.clone()?;
        Some(self.with(at, |own| {
            own.fetched = None;
            match fetched {
                Fetched::Batch { from, to, rows } => {
                    own.state
                        .apply(&from, &to)
                        .into_iter()
                        .for_each(|next| own.commit(next, &rows));
                }
                Fetched::Snapshot { run, at, rows } => {
                    if let Some(next) = own.state.finish_seeding(run, &at, own.position().watermark)
                    {
                        own.rows.clear();
                        own.commit(next, &rows);
                    }
                }
            }
        }))
    }

    fn writable(&self) -> Vec<&Cluster> {
        self.clusters.iter().map(|one| &**one).filter(|one| !one.is_read_only).collect()
    }

    /// The primary that the standby `own` streams from; `None` if `own` has diverged from it or
    /// still needs commits of an earlier primary.
    fn followed_by(&self, own: &Cluster) -> Option<&Cluster> {
        let Step::Stream { from, until: None } = own.state.next_step() else { return None };
        let (_, source) = self.source_of(own, from.timeline)?;
        let leads = source.state.timeline() == from.timeline;
        (leads && source.admits(&from) == Verdict::Continues).then_some(source)
    }

    fn check_histories(&self) -> Result<(), String> {
        for own in self.clusters.iter().filter(|one| one.state.role() != ClusterRole::Seeding) {
            let before = [None].into_iter().chain(own.rows.iter().copied().map(Some));
            if !own
                .rows
                .iter()
                .map(|write| self.parents[usize::from(*write)])
                .eq(before.take(own.rows.len()))
            {
                return Err(format!("no primary ever had the rows {:?}", own.rows));
            }
            if self.followed_by(own).is_some_and(|source| !source.rows.starts_with(&own.rows)) {
                return Err(format!("{:?} is no prefix of its source, and has no error", own.rows));
            }
            if own.state.has_diverged() && self.replaced == 0 {
                return Err("a false alarm of divergence".to_owned());
            }
        }
        Ok(())
    }

    pub fn check(&self) -> Result<(), String> {
        if !self.copies.is_empty() {
            self.check_histories()?;
        }
        if self.replaced > 0 || self.timelines.iter().any(|timeline| timeline.is_forced) {
            return Ok(());
        }
        let writable = self.writable();
        if writable.len() > 1 {
            return Err("two clusters are writable".to_owned());
        }
        if writable.iter().any(|one| one.rows != self.acknowledged) {
            return Err("the primary lacks an acknowledged write".to_owned());
        }
        let mut readable =
            self.clusters.iter().filter(|one| one.state.role() != ClusterRole::Seeding);
        match readable.any(|one| {
            !self.acknowledged.starts_with(&one.rows) || one.state.role() == ClusterRole::Fenced
        }) {
            true => Err("a cluster has left the history".to_owned()),
            false => Ok(()),
        }
    }

    fn run_without_faults(&mut self) {
        let is_fair = |world: &World, (_, action): &(usize, Action)| match *action {
            Action::Receive(from, index) => index + 1 == world.clusters[from].announced.len(),
            Action::Contact(_) => true,
            other => {
                matches!(other, Action::Fetch | Action::Commit | Action::TakeOver | Action::Expire)
            }
        };
        for _ in 0..10_000 {
            let mut fair = self.actions().into_iter().filter(|action| is_fair(self, action));
            match fair.find_map(|action| self.after(action)) {
                Some(next) => *self = next,
                None => return,
            }
        }
    }

    /// Runs the model without faults until nothing changes any more, and checks the final state.
    pub fn settle(mut self) -> Result<Ending, String> {
        self.run_without_faults();
        self.check()?;
        let count = |is: fn(&Cluster) -> bool| self.clusters.iter().filter(|one| is(one)).count();
        let ending = Ending {
            epoch: self.epoch(),
            exported: self.exported.len(),
            diverged: count(|one| one.state.has_diverged()),
            removed: count(Cluster::is_removed),
        };
        let lags =
            |own: &Rc<Cluster>| self.followed_by(own).is_some_and(|one| one.rows != own.rows);
        if self.clusters.iter().any(lags) {
            return Err("a standby without an error lacks rows of its source".to_owned());
        }
        if self.replaced > 0 {
            return Ok(ending);
        }
        for own in self.clusters.iter().filter(|one| !one.is_removed()) {
            let mut primaries = self.writable();
            primaries.retain(|one| one.directory.global_id == own.directory.global_id);
            let [primary] = primaries[..] else {
                let all = Vec::from_iter(self.clusters.iter().map(|one| one.outline()));
                return Err(format!("there is not exactly one primary: {all:#?}"));
            };
            if own.rows != primary.rows
                || own.is_read_only && own.state.role() != ClusterRole::Standby
            {
                return Err("the clusters have not converged".to_owned());
            }
            // Check that every acknowledged write is either in the primary's rows or was exported
            // as lost. Skip the check if a cluster was removed. Also skip it if concurrent
            // failovers created competing primaries. A primary exports its lost writes only when a
            // failover has replaced it, so a primary that lost to a competitor may not have
            // exported them.
            if !self.has_removal && primary.state.history().len() == self.timelines.len() {
                let mut all = [&primary.rows[..], &self.exported].concat();
                all.sort_unstable();
                if all != self.acknowledged || !primary.rows.is_sorted() {
                    return Err(format!(
                        "kept {:?} and exported {:?}",
                        primary.rows, self.exported
                    ));
                }
            }
        }
        Ok(ending)
    }
}
