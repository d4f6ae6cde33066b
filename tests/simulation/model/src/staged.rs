//! An abstract model of large transactions and revalidation (`docs/using/large-transactions.md`),
//! searched exhaustively.
//!
//! Three transactions write or lock two keys of one table; each key is in its own block. Ordinary
//! commits are atomic steps here; the rest of this crate checks that they are. At any time the
//! adjudicators may lose their conflict history, a background job may abort or resolve any large
//! transaction, and a resolving commit may arrive late. A crashed transaction simply takes no more
//! steps.
//!
//! Unlike the rest of the crate, this does not run the production code.

use std::collections::{HashMap, VecDeque};

const KEYS: usize = 2;
const TRANSACTIONS: usize = 3;

/// A bit set of keys or of transactions.
type Set = u8;

fn members(set: Set) -> impl Iterator<Item = usize> {
    (0..TRANSACTIONS).filter(move |member| set >> member & 1 == 1)
}

/// The keys that a transaction writes and locks. Bit `k` is key `k`. A lock conflicts only with a
/// write.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub is_large: bool,
    /// Whether the keys that are absent at the snapshot are inserted in place.
    pub inserts: bool,
    pub writes: Set,
    pub locks: Set,
}

impl Plan {
    fn keys(self) -> Set {
        self.writes | self.locks
    }

    fn conflicts_with(self, other: Plan) -> bool {
        self.writes & other.keys() != 0 || other.writes & self.keys() != 0
    }
}

/// A deliberate bug, which disables one rule of the protocol. `Model::has(mutation)` returns true
/// if the rule is in force, that is, if the model runs without that bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    NoFence,
    IgnorePrepared,
    PrepareBesideAnother,
    WriteBeforeResolve,
    PublishBeforeResolve,
    SkipComparison,
    NoLockLog,
    IgnorePublishedLocks,
    PublishAfterAbort,
    ResolveTwice,
    ShowInserted,
    UndoUnvalidated,
    InsertAfterAbort,
    WriteBeforeUndo,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A read differs from the last committed write.
    WrongRead,
    /// Two concurrent transactions that conflict have committed.
    MissedConflict,
    /// No action is possible, but staged blocks or unfinished transactions remain.
    Stuck,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    Absent,
    Staging,
    Prepared,
    Inserting,
    Published,
    Aborted,
    Undoing,
}

/// The contents of storage. For each key, `table` holds the number of the transaction that wrote
/// it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Database {
    table: [Option<usize>; KEYS],
    phases: [Phase; TRANSACTIONS],
    blocks: [Set; TRANSACTIONS],
    /// The keys whose blocks are undo blocks.
    undo: [Set; TRANSACTIONS],
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Next {
    #[default]
    Begin,
    Admit,
    Submit,
    Revalidate,
    Stage,
    Prepare,
    /// Inserts one of these keys in place, or publishes the transaction if none is left.
    Publish(Set),
    Done,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Transaction {
    next: Next,
    snapshot: Database,
    /// The transactions that have committed since this transaction's current snapshot. The snapshot
    /// moves forward whenever the transaction is revalidated, that is, checked for conflicts
    /// against storage.
    since_snapshot: Set,
    /// The transactions that have committed since this transaction began.
    concurrent: Set,
    /// Whether the snapshot is older than the oldest one that the adjudicators accept.
    is_too_old: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Step(usize),
    Forget,
    Abort(usize),
    ReadBlock(usize, usize),
    RemoveBlock(usize, usize),
    RemoveState(usize),
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct World {
    database: Database,
    transactions: [Transaction; TRANSACTIONS],
    /// For each large transaction, the staged blocks that are being resolved. A block is in this
    /// set while a commit that moves its writes into the table is in flight.
    resolving: [Set; TRANSACTIONS],
    has_forgotten: bool,
    /// For each key, the last transaction that committed a write to it. Reads must return this
    /// value.
    committed: [Option<usize>; KEYS],
    has_missed_conflict: bool,
}

pub struct Model {
    pub plans: [Plan; TRANSACTIONS],
    pub mutation: Option<Mutation>,
}

impl Model {
    fn has(&self, rule: Mutation) -> bool {
        self.mutation != Some(rule)
    }

    /// The transactions that are in `phase` and for which `is_wanted` holds.
    fn in_phase(
        &self,
        database: &Database,
        phase: Phase,
        is_wanted: impl Fn(usize) -> bool,
    ) -> Set {
        let found =
            (0..TRANSACTIONS).filter(|other| database.phases[*other] == phase && is_wanted(*other));
        found.fold(0, |set, other| set | 1 << other)
    }

    /// The keys of the remaining blocks of `large` that reads merge over the table.
    fn overlay(&self, database: &Database, large: usize) -> Set {
        database.blocks[large]
            & match database.phases[large] {
                Phase::Published => self.plans[large].writes & !database.undo[large],
                Phase::Inserting | Phase::Undoing => database.undo[large],
                Phase::Absent | Phase::Staging | Phase::Prepared | Phase::Aborted => 0,
            }
    }

    fn read(&self, database: &Database, key: usize) -> Option<usize> {
        match (0..TRANSACTIONS).find(|large| self.overlay(database, *large) >> key & 1 == 1) {
            Some(large) if database.phases[large] == Phase::Published => Some(large),
            Some(_) if self.has(Mutation::ShowInserted) => None,
            Some(_) | None => database.table[key],
        }
    }

    fn meets_prepared(&self, database: &Database, own: usize) -> bool {
        let conflicts =
            |other: usize| other != own && self.plans[own].conflicts_with(self.plans[other]);
        [Phase::Prepared, Phase::Inserting]
            .into_iter()
            .any(|phase| self.in_phase(database, phase, conflicts) != 0)
    }

    /// Whether transaction `own` must wait for blocks to be resolved. It must wait if its snapshot
    /// includes a decided large transaction that still overlays one of `keys`.
    fn must_resolve(&self, world: &World, own: usize, keys: Set) -> bool {
        let is_left = |other: usize| self.overlay(&world.database, other) & keys != 0;
        let has = |phase| self.in_phase(&world.transactions[own].snapshot, phase, is_left) != 0;
        has(Phase::Published) || has(Phase::Undoing) && self.has(Mutation::WriteBeforeUndo)
    }

    /// Revalidates transaction `own` against storage, and advances its snapshot to the present.
    /// Returns whether it has no conflict.
    fn validate(&self, world: &mut World, own: usize) -> bool {
        let (plan, before) = (self.plans[own], world.transactions[own]);
        let has_changed = |key| self.read(&before.snapshot, key) != self.read(&world.database, key);
        let is_logged = |other: &Plan| match other.is_large {
            true => self.has(Mutation::IgnorePublishedLocks),
            false => self.has(Mutation::NoLockLog),
        };
        let mut logged =
            members(before.since_snapshot).map(|other| self.plans[other]).filter(is_logged);
        let conflicts = self.has(Mutation::SkipComparison) && members(plan.keys()).any(has_changed)
            || logged.any(|other| other.locks & plan.writes != 0);
        world.transactions[own] = Transaction {
            snapshot: world.database,
            since_snapshot: 0,
            is_too_old: false,
            ..before
        };
        !conflicts
    }

    fn commit(&self, world: &mut World, own: usize) {
        let mut concurrent = members(world.transactions[own].concurrent);
        world.has_missed_conflict |=
            concurrent.any(|other| self.plans[own].conflicts_with(self.plans[other]));
        members(self.plans[own].writes).for_each(|key| world.committed[key] = Some(own));
        for other in &mut world.transactions {
            other.since_snapshot |= 1 << own;
            other.concurrent |= 1 << own;
        }
    }

    /// Runs the next step of transaction `own`. Returns the step after that, or `None` if the
    /// transaction has to wait.
    fn step(&self, world: &mut World, own: usize) -> Option<Next> {
        let (plan, transaction) = (self.plans[own], world.transactions[own]);
        let phase = world.database.phases[own];
        let is_prepared = matches!(phase, Phase::Prepared | Phase::Inserting);
        let continue_if = |is_valid, next| if is_valid { next } else { Next::Done };
        Some(match transaction.next {
            Next::Begin => {
                world.transactions[own] =
                    Transaction { snapshot: world.database, ..Transaction::default() };
                if plan.is_large { Next::Stage } else { Next::Admit }
            }
            Next::Admit
                if self.has(Mutation::WriteBeforeResolve)
                    && self.must_resolve(world, own, plan.writes) =>
            {
                return None;
            }
            Next::Admit => continue_if(
                !self.has(Mutation::IgnorePrepared)
                    || !self.meets_prepared(&transaction.snapshot, own),
                Next::Submit,
            ),
            Next::Submit if transaction.is_too_old => Next::Revalidate,
            Next::Submit => {
                // Check for conflicts with small transactions only, because adjudicators do not see
                // the keys of a large transaction.
                let mut others = members(transaction.since_snapshot).map(|other| self.plans[other]);
                if !others.any(|other| !other.is_large && plan.conflicts_with(other)) {
                    members(plan.writes).for_each(|key| world.database.table[key] = Some(own));
                    self.commit(world, own);
                }
                Next::Done
            }
            Next::Revalidate => continue_if(self.validate(world, own), Next::Admit),
            Next::Stage => {
                (world.database.phases[own], world.database.blocks[own]) =
                    (Phase::Staging, plan.keys());
                let is_new = |key: &usize| self.read(&transaction.snapshot, *key).is_none();
                let new = members(plan.writes).filter(|key| plan.inserts && is_new(key));
                world.database.undo[own] = new.fold(0, |set, key| set | 1 << key);
                Next::Prepare
            }
            Next::Prepare if phase != Phase::Staging => Next::Done,
            Next::Prepare => {
                world.database.phases[own] = Phase::Prepared;
                world
                    .transactions
                    .iter_mut()
                    .for_each(|other| other.is_too_old |= self.has(Mutation::NoFence));
                let is_alone = !self.has(Mutation::PrepareBesideAnother)
                    || !self.meets_prepared(&world.database, own);
                let next = Next::Publish(world.database.undo[own]);
                continue_if(self.validate(world, own) && is_alone, next)
            }
            Next::Publish(_)
                if self.has(Mutation::PublishBeforeResolve)
                    && self.must_resolve(world, own, Set::MAX) =>
            {
                return None;
            }
            Next::Publish(1..) if !is_prepared && self.has(Mutation::InsertAfterAbort) => {
                Next::Done
            }
            Next::Publish(left @ 1..) => {
                world.database.table[left.trailing_zeros() as usize] = Some(own);
                if is_prepared {
                    world.database.phases[own] = Phase::Inserting;
                }
                Next::Publish(left & (left - 1))
            }
            Next::Publish(0) if !is_prepared && self.has(Mutation::PublishAfterAbort) => Next::Done,
            Next::Publish(0) => {
                world.database.phases[own] = Phase::Published;
                self.commit(world, own);
                Next::Done
            }
            Next::Done => return None,
        })
    }

    /// The next state; `None` if the action is not enabled.
    fn perform(&self, mut world: World, action: Action) -> Option<World> {
        let Database { phases, blocks, .. } = world.database;
        let is_decided = |large: usize| {
            matches!(phases[large], Phase::Published | Phase::Aborted | Phase::Undoing)
        };
        match action {
            Action::Step(own) => world.transactions[own].next = self.step(&mut world, own)?,
            Action::Forget if !world.has_forgotten => {
                world.has_forgotten = true;
                world.transactions.iter_mut().for_each(|transaction| transaction.is_too_old = true);
            }
            Action::Abort(large)
                if phases[large] == Phase::Inserting
                    || phases[large] == Phase::Prepared && !self.has(Mutation::UndoUnvalidated) =>
            {
                world.database.phases[large] = Phase::Undoing;
            }
            Action::Abort(large) if matches!(phases[large], Phase::Staging | Phase::Prepared) => {
                world.database.phases[large] = Phase::Aborted;
            }
            Action::ReadBlock(large, key)
                if matches!(phases[large], Phase::Published | Phase::Undoing)
                    && blocks[large] >> key & 1 == 1 =>
            {
                world.resolving[large] |= 1 << key;
            }
            Action::RemoveBlock(large, key) if world.resolving[large] >> key & 1 == 1 => {
                let exists = blocks[large] >> key & 1 == 1;
                let whole = Database { blocks: [Set::MAX; TRANSACTIONS], ..world.database };
                if self.overlay(&whole, large) >> key & 1 == 1
                    && (exists || !self.has(Mutation::ResolveTwice))
                {
                    world.database.table[key] =
                        Some(large).filter(|_| phases[large] == Phase::Published);
                }
                world.database.blocks[large] &= !(1 << key);
                // This action applies a commit that moves a staged block into the table. If the
                // block still existed, keep its bit in `resolving`, so that the action can run
                // again. That models a duplicate of the commit that arrives later.
                world.resolving[large] &= if exists { Set::MAX } else { !(1 << key) };
            }
            Action::RemoveBlock(large, key)
                if phases[large] == Phase::Aborted && blocks[large] >> key & 1 == 1 =>
            {
                world.database.blocks[large] &= !(1 << key);
            }
            Action::RemoveState(large) if is_decided(large) && blocks[large] == 0 => {
                (world.database.phases[large], world.database.undo[large]) = (Phase::Absent, 0);
            }
            Action::Forget
            | Action::Abort(_)
            | Action::ReadBlock(..)
            | Action::RemoveBlock(..)
            | Action::RemoveState(_) => {
                return None;
            }
        }
        for idle in
            world.transactions.iter_mut().filter(|one| matches!(one.next, Next::Begin | Next::Done))
        {
            *idle = Transaction { next: idle.next, ..Transaction::default() };
        }
        Some(world)
    }

    fn check(&self, world: &World, is_final: bool) -> Option<Violation> {
        let is_clean = world.database == Database { table: world.committed, ..Database::default() }
            && world.transactions.iter().all(|transaction| transaction.next == Next::Done);
        if world.has_missed_conflict {
            Some(Violation::MissedConflict)
        } else if (0..KEYS).any(|key| self.read(&world.database, key) != world.committed[key]) {
            Some(Violation::WrongRead)
        } else {
            (is_final && !is_clean).then_some(Violation::Stuck)
        }
    }

    /// Explores every reachable state. Returns the number of states, or a violation and the
    /// shortest sequence of actions that leads to it.
    pub fn explore(&self) -> Result<usize, (Violation, Vec<Action>)> {
        let of_one = |one| {
            let blocks = (0..KEYS)
                .flat_map(move |key| [Action::ReadBlock(one, key), Action::RemoveBlock(one, key)]);
            blocks.chain([Action::Step(one), Action::Abort(one), Action::RemoveState(one)])
        };
        let actions: Vec<Action> =
            (0..TRANSACTIONS).flat_map(of_one).chain([Action::Forget]).collect();
        let mut parents = HashMap::from([(World::default(), None::<(World, Action)>)]);
        let mut frontier = VecDeque::from([World::default()]);
        while let Some(world) = frontier.pop_front() {
            let mut is_final = true;
            for action in &actions {
                let Some(next) = self.perform(world, *action) else { continue };
                is_final = false;
                parents.entry(next).or_insert_with(|| {
                    frontier.push_back(next);
                    Some((world, *action))
                });
            }
            if let Some(violation) = self.check(&world, is_final) {
                let steps = std::iter::successors(parents[&world], |(before, _)| parents[before]);
                let mut path: Vec<Action> = steps.map(|(_, action)| action).collect();
                path.reverse();
                return Err((violation, path));
            }
        }
        Ok(parents.len())
    }
}
