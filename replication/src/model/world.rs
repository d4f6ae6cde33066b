//! The clusters of the model, the steps that they can take, and the properties.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use archive::stream::StreamPosition;
use bytes::Bytes;
use protocol::key::{FIRST_USER_TABLE, PRIMARY_INDEX, prefix};
use protocol::transaction::{DecidedTransaction, DecidedWrite};
use protocol::{TableId, Timestamp, TransactionId};
use topology::ClusterRole;
use uuid::Uuid;

use crate::batch::{Batcher, changes_of};
use crate::directory::Directory;
use crate::state::{Announcement, Export, State, Step};
use crate::store::{self, Record};
use crate::timeline::{Checkpoint, TimelineId};

/// What operators and clients may still do.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Budget {
    pub writes: u8,
    pub requests: u8,
    pub failovers: u8,
    pub reseeds: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Write,
    Request,
    Expire,
    /// The announcement of a cluster at this index of all that it has made.
    Hear(usize, usize),
    /// Receives the next commit that matters, or a snapshot, into memory.
    Fetch,
    /// Commits what was fetched, or exports.
    Commit,
    TakeOver,
    /// Loses what was fetched.
    Crash,
    FailOver,
    /// The primary's journals are trimmed.
    Reseed,
}

/// The rows are the ids of the writes in order, so a write that is applied twice shows.
type Rows = Vec<u8>;

#[derive(Clone, Hash)]
enum Fetched {
    Batch { from: Checkpoint, to: Checkpoint, rows: Rows },
    Snapshot { run: u64, at: Checkpoint, rows: Rows },
}

#[derive(Clone)]
struct Cluster {
    state: State,
    rows: Rows,
    /// The row that the gate reads.
    is_read_only: bool,
    journal: Vec<Rc<DecidedTransaction>>,
    announced: Vec<Rc<Announcement>>,
    fetched: Option<Fetched>,
    /// Running hashes of `journal` and `announced`, and the hash of everything. Hashing is most of the search's work.
    digests: [u64; 3],
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.digests[2].hash(hasher);
    }
}

pub fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[derive(Clone, Hash)]
pub struct World {
    clusters: Vec<Rc<Cluster>>,
    budget: Budget,
    acknowledged: Rows,
    exported: Rows,
    timelines: Vec<TimelineId>,
}

fn id(index: usize) -> Uuid {
    Uuid::from_u128(index as u128 + 1)
}

fn row_key(write: u8) -> Bytes {
    [&prefix(TableId(FIRST_USER_TABLE), PRIMARY_INDEX)[..], &[write]].concat().into()
}

fn spend(left: &mut u8) -> Option<()> {
    *left = left.checked_sub(1)?;
    Some(())
}

impl Cluster {
    /// The clocks of the clusters are far apart.
    fn position(&self) -> StreamPosition {
        let clock = self.state.cluster().as_u128() as u64 * 7 % 5 * 10_000;
        StreamPosition {
            watermark: Timestamp(clock + self.journal.len() as u64),
            ..StreamPosition::default()
        }
    }

    fn commit(&mut self, state: State, rows: &[u8]) {
        // Nobody reads a standby's other commits, whose number would only multiply the states.
        let leads = |state: &State| state.timeline().primary == state.cluster();
        if leads(&self.state) || leads(&state) || !rows.is_empty() {
            self.append(&state, rows);
        }
        self.rows.extend(rows);
        self.state = state;
        self.announce();
    }

    fn append(&mut self, state: &State, rows: &[u8]) {
        self.digests[0] = digest((self.digests[0], state.timeline(), state.marker(), rows));
        let record =
            |state: &State| Record { state: state.clone(), directory: Directory::new(id(0)) };
        let (own, schema) = store::writes_between(Some(&record(&self.state)), &record(state));
        if let Some(write) = own.iter().find(|write| write.key == store::read_only_key()) {
            assert!(!schema.is_empty(), "open transactions must conflict with it");
            self.is_read_only = write.value.is_some();
        }
        let own = own.into_iter().map(|write| DecidedWrite { key: write.key, value: write.value });
        let user = rows
            .iter()
            .map(|write| DecidedWrite { key: row_key(*write), value: Some(Bytes::new()) });
        let tau_start = self.position().watermark;
        self.journal.push(Rc::new(DecidedTransaction {
            id: TransactionId(Uuid::nil()),
            tau_start,
            tau_commit: tau_start.next(),
            writes: own.chain(user).collect(),
            additions: Vec::new(),
        }));
    }

    /// The checkpoint only steers journal retention, which the model leaves out.
    fn announce(&mut self) {
        let announcement =
            Announcement { checkpoint: None, ..self.state.announce(TimelineId::default()) };
        if self.announced.last().is_none_or(|last| **last != announcement) {
            self.digests[1] = digest((self.digests[1], &announcement));
            self.announced.push(Rc::new(announcement));
        }
    }

    fn after(&self, tau: Timestamp) -> impl Iterator<Item = &DecidedTransaction> {
        self.journal.iter().map(|commit| &**commit).filter(move |commit| commit.tau_commit > tau)
    }

    /// The stream up to the first commit that changes the rows or the marker, or to its end.
    fn send(&self, from: &Checkpoint, until: Option<Timestamp>) -> Option<Fetched> {
        let mut batcher = Batcher::new(from.clone(), until);
        let commits = self.after(from.position.watermark).map(Some);
        for commit in commits.chain([None]) {
            let watermark = commit.map_or(self.position().watermark, |commit| commit.tau_commit);
            let reached = StreamPosition { watermark, ..StreamPosition::default() };
            let batch =
                batcher.cut(commit, &reached).expect("valid rows").pop().expect("at least one");
            let rows: Rows =
                batch.changes.iter().filter_map(|(key, _)| key.last().copied()).collect();
            if !rows.is_empty() || batch.end.marker != from.marker || batcher.is_over() {
                return (batch.end != *from).then(|| Fetched::Batch {
                    from: from.clone(),
                    to: batch.end,
                    rows,
                });
            }
        }
        None
    }
}

impl World {
    /// A primary, and standbys that it has seeded.
    pub fn new(count: usize, budget: Budget) -> World {
        let cluster = |index| Cluster {
            state: State::new_standby(id(index)),
            rows: Rows::new(),
            is_read_only: index > 0,
            journal: Vec::new(),
            announced: Vec::new(),
            fetched: None,
            digests: [0; 3],
        };
        let mut clusters: Vec<Cluster> = (0..count).map(cluster).collect();
        clusters[0].state = State::first_primary(id(0), clusters[0].position());
        let timelines = vec![clusters[0].state.timeline()];
        clusters.iter_mut().for_each(Cluster::announce);
        let clusters = clusters.into_iter().map(Rc::new).collect();
        let mut world =
            World { clusters, budget, acknowledged: Rows::new(), exported: Rows::new(), timelines };
        world.run_without_faults();
        for cluster in &mut world.clusters {
            let announced = &mut Rc::make_mut(cluster).announced;
            announced.drain(..announced.len() - 1);
        }
        world
    }

    pub fn epoch(&self) -> u64 {
        self.timelines.iter().map(|timeline| timeline.epoch).max().unwrap_or(0)
    }

    pub fn actions(&self) -> Vec<(usize, Action)> {
        use Action::{
            Commit, Crash, Expire, FailOver, Fetch, Hear, Request, Reseed, TakeOver, Write,
        };
        let of = |at: usize| {
            let others = self.clusters.iter().enumerate().filter(move |(from, _)| *from != at);
            let heard = others.flat_map(|(from, one)| {
                (0..one.announced.len()).map(move |index| Hear(from, index))
            });
            [Write, Request, Expire, Fetch, Commit, TakeOver, Crash, FailOver, Reseed]
                .into_iter()
                .chain(heard)
        };
        (0..self.clusters.len()).flat_map(|at| of(at).map(move |action| (at, action))).collect()
    }

    /// For random runs: progress is more likely than faults, and recent messages more than old ones.
    pub fn weight(&self, (_, action): (usize, Action)) -> u32 {
        match action {
            Action::Fetch | Action::Commit => 100,
            Action::Hear(from, index) if index + 1 == self.clusters[from].announced.len() => 40,
            Action::TakeOver => 60,
            Action::Write => 20,
            Action::Request | Action::Crash => 10,
            Action::Expire => 4,
            Action::Hear(..) => 2,
            Action::FailOver | Action::Reseed => 1,
        }
    }

    /// `None` if the step is not possible or changes nothing.
    pub fn after(&self, (at, action): (usize, Action)) -> Option<World> {
        let (own, mut budget) = (&self.clusters[at], self.budget);
        let (state, start) = (&own.state, own.position());
        let next = match action {
            Action::Write if own.is_read_only => return None,
            Action::Write => spend(&mut budget.writes).map(|()| state.clone()),
            Action::Request if state.request_deadline().is_some() => return None,
            Action::Request => {
                spend(&mut budget.requests).and_then(|()| state.request(Timestamp(1)))
            }
            Action::Expire => state.expire(Timestamp::MAX),
            Action::Hear(from, index) => state.receive(&self.clusters[from].announced[index]),
            Action::TakeOver => state.take_over(&start),
            Action::FailOver => spend(&mut budget.failovers).and_then(|()| state.fail_over(&start)),
            Action::Reseed if state.role() != ClusterRole::Standby => return None,
            Action::Reseed => spend(&mut budget.reseeds).and_then(|()| state.discard()),
            Action::Crash => {
                return own.fetched.as_ref().map(|_| self.with(at, |own| own.fetched = None));
            }
            Action::Fetch => return self.fetch(at),
            Action::Commit => return self.commit(at),
        }?;
        let written =
            Vec::from_iter((action == Action::Write).then_some(self.acknowledged.len() as u8));
        let mut world = World { budget, ..self.with(at, |own| own.commit(next.clone(), &written)) };
        world.acknowledged.extend(written);
        if !world.timelines.contains(&next.timeline()) {
            world.timelines.push(next.timeline());
        }
        Some(world)
    }

    fn with(&self, at: usize, change: impl FnOnce(&mut Cluster)) -> World {
        let mut world = self.clone();
        let own = Rc::make_mut(&mut world.clusters[at]);
        change(own);
        own.digests[2] = digest((&own.digests[..2], &own.state, &own.rows, &own.fetched));
        world
    }

    fn primary_of(&self, timeline: TimelineId) -> Option<&Cluster> {
        self.clusters.iter().map(|one| &**one).find(|one| one.state.cluster() == timeline.primary)
    }

    fn fetch(&self, at: usize) -> Option<World> {
        let own = Some(&self.clusters[at]).filter(|own| own.fetched.is_none())?;
        match own.state.next_step() {
            Step::Stream { from, until } => {
                let batch = self.primary_of(from.timeline)?.send(&from, until)?;
                Some(self.with(at, |own| own.fetched = Some(batch)))
            }
            Step::Seed => {
                let primary =
                    self.primary_of(own.state.timeline()).filter(|one| one.state.is_writable())?;
                let snapshot =
                    Checkpoint::of_snapshot(primary.state.timeline(), primary.position());
                let seeding = own.state.begin_seeding()?;
                let (run, rows) = (seeding.seeded().run, primary.rows.clone());
                Some(self.with(at, |own| {
                    own.commit(seeding, &[u8::MAX]);
                    own.fetched = Some(Fetched::Snapshot { run, at: snapshot, rows });
                }))
            }
            Step::Lead | Step::Export { .. } => None,
        }
    }

    fn commit(&self, at: usize) -> Option<World> {
        let own = &self.clusters[at];
        if let Step::Export { since, .. } = own.state.next_step() {
            let changes = own.after(since.watermark).flat_map(changes_of);
            let lost: Rows = changes.filter_map(|(key, _)| key.last().copied()).collect();
            let export = Export { node: 1, file: "lost".into(), transactions: lost.len() as u64 };
            let next = own.state.exported(&since, export, !lost.is_empty())?;
            let mut world = self.with(at, |own| own.commit(next, &[]));
            world.exported.extend(lost);
            return Some(world);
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

    pub fn check(&self) -> Result<(), String> {
        if self.timelines.iter().any(|timeline| timeline.is_forced) {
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
            Action::Hear(from, index) => index + 1 == world.clusters[from].announced.len(),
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

    /// Ends all faults. Returns the last epoch and how many writes were exported.
    pub fn settle(mut self) -> Result<(u64, usize), String> {
        self.run_without_faults();
        self.check()?;
        let [primary] = self.writable()[..] else {
            return Err("there is not exactly one primary".to_owned());
        };
        let follows = |one: &Rc<Cluster>| {
            one.rows == primary.rows
                && (!one.is_read_only || one.state.role() == ClusterRole::Standby)
        };
        if !self.clusters.iter().all(follows) {
            return Err("the clusters have not converged".to_owned());
        }
        // Only the primary of a timeline that a failover ends exports, so competing timelines are not accounted for.
        if primary.state.history().len() == self.timelines.len() {
            let mut all = [&primary.rows[..], &self.exported].concat();
            all.sort_unstable();
            if all != self.acknowledged || !primary.rows.is_sorted() {
                return Err(format!("kept {:?} and exported {:?}", primary.rows, self.exported));
            }
        }
        Ok((self.epoch(), self.exported.len()))
    }
}
