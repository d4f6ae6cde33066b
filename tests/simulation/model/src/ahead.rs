//! An abstract model of rows that are committed ahead of their transaction
//! (`docs/internals/decisions/commit-protocol.md`), searched exhaustively.
//!
//! One transaction creates a table, and its statements insert and update two rows. It may open a
//! cursor, set a savepoint, roll back to it and restart a statement. The transaction must behave like
//! one that keeps all its writes until COMMIT.
//!
//! This does not run the production code. The cluster simulator runs the rules of `commit::ahead`, but
//! has no write set, savepoints or restarts.

use std::collections::{HashMap, VecDeque};

const KEYS: usize = 2;
const STEPS: u8 = 2;

/// Logical time: the number of commits so far.
type Time = usize;
type Step = u8;
/// The rows of the model's only table, one per key. A row's value is the number of the last
/// statement that wrote the row. The exception is `Action::Touch`, which updates a row but keeps
/// its value.
type Rows = [Option<Step>; KEYS];

/// A deliberate bug: one rule of the protocol that the model leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    ReadLaterBatches,
    IgnoreInsertsInBatches,
    CommitUpdatesAhead,
    CommitAheadUnderSavepoint,
    RestartAfterBatch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A statement or a cursor sees the wrong rows. It must see exactly the rows that earlier
    /// statements wrote.
    WrongRead,
    /// A statement checks whether it has itself written a row, and gets the wrong answer.
    WrongWriter,
    /// The committed table differs from the transaction's writes.
    WrongTable,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// Inserts or updates a row.
    Write(usize),
    /// Updates a row without changing its value.
    Touch(usize),
    CommitBatch,
    EndStatement,
    RestartStatement,
    OpenCursor,
    SetSavepoint,
    RollBack,
    Commit,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    Open,
    Committed,
    Aborted,
}

/// The values that each statement has written.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Writes([Rows; STEPS as usize + 1]);

impl Writes {
    fn over(&self, stored: Rows, below: Step) -> Rows {
        let steps = &self.0[..usize::from(below)];
        std::array::from_fn(|key| steps.iter().rev().find_map(|rows| rows[key]).or(stored[key]))
    }

    fn roll_back_to(&mut self, step: Step) {
        self.0[usize::from(step)..].fill(Rows::default());
    }
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct World {
    /// The contents of the table after each commit.
    history: Vec<Rows>,
    phase: Phase,
    step: Step,
    write_set: Writes,
    batches: Vec<(Step, Time)>,
    has_updated: bool,
    cursor: Option<Step>,
    savepoint: Option<Step>,
    /// The write set that the transaction would have if it committed no rows ahead. Reads and the
    /// final table are compared with it.
    expected: Writes,
}

impl World {
    fn now(&self) -> Time {
        self.history.len()
    }

    fn stored(&self, time: Time) -> Rows {
        time.checked_sub(1).map_or_else(Rows::default, |last| self.history[last])
    }

    fn own_batches(&self) -> impl Iterator<Item = Time> {
        self.batches.iter().filter(|(step, _)| *step == self.step).map(|(_, time)| *time)
    }

    fn is_between_statements(&self) -> bool {
        self.expected.0[usize::from(self.step)] == Rows::default()
    }

    fn roll_back_to(&mut self, step: Step) {
        self.write_set.roll_back_to(step);
        self.expected.roll_back_to(step);
        self.has_updated = false;
    }
}

pub struct Model {
    pub mutation: Option<Mutation>,
}

impl Model {
    fn has(&self, rule: Mutation) -> bool {
        self.mutation != Some(rule)
    }

    fn read(&self, world: &World, below: Step) -> Rows {
        let hidden = world.batches.iter().find(|(step, _)| *step >= below);
        let time = match hidden.filter(|_| self.has(Mutation::ReadLaterBatches)) {
            Some((_, time)) => time - 1,
            None => world.batches.last().map_or(0, |(_, time)| *time),
        };
        world.write_set.over(world.stored(time), below)
    }

    fn has_written(&self, world: &World, key: usize) -> bool {
        let exists = |time| world.stored(time)[key].is_some();
        let interval = world.own_batches().min().zip(world.own_batches().max());
        world.write_set.0[usize::from(world.step)][key].is_some()
            || self.has(Mutation::IgnoreInsertsInBatches)
                && interval.is_some_and(|(first, last)| !exists(first - 1) && exists(last))
    }

    fn write(&self, world: &mut World, key: usize, value: Step) -> Option<()> {
        let step = usize::from(world.step);
        (world.step < STEPS && world.expected.0[step][key].is_none()).then_some(())?;
        world.has_updated |= self.read(world, world.step)[key].is_some();
        world.write_set.0[step][key] = Some(value);
        world.expected.0[step][key] = Some(value);
        Some(())
    }

    fn commit_batch(&self, world: &mut World) -> Option<()> {
        let is_forbidden = world.has_updated && self.has(Mutation::CommitUpdatesAhead)
            || world.savepoint.is_some() && self.has(Mutation::CommitAheadUnderSavepoint);
        let older = world.write_set.over(Rows::default(), world.step);
        let (mut rows, mut is_empty) = (world.stored(world.now()), true);
        for key in (0..KEYS).filter(|key| older[*key].is_none()) {
            if let Some(value) = world.write_set.0[usize::from(world.step)][key].take() {
                (rows[key], is_empty) = (Some(value), false);
            }
        }
        world.history.push(rows);
        world.batches.push((world.step, world.now()));
        (!is_forbidden && !is_empty).then_some(())
    }

    fn perform_in_transaction(&self, world: &mut World, action: Action) -> Option<()> {
        let is_idle = world.is_between_statements();
        match action {
            Action::Write(key) => self.write(world, key, world.step)?,
            Action::Touch(key) => {
                let value = self.read(world, world.step)[key]?;
                self.write(world, key, value)?;
            }
            Action::CommitBatch => self.commit_batch(world)?,
            Action::EndStatement if !is_idle => {
                (world.step, world.has_updated) = (world.step + 1, false);
            }
            Action::RestartStatement if !is_idle => {
                if world.own_batches().next().is_some() && self.has(Mutation::RestartAfterBatch) {
                    world.phase = Phase::Aborted;
                }
                world.roll_back_to(world.step);
            }
            Action::OpenCursor if is_idle => world.cursor = Some(world.step),
            Action::SetSavepoint if is_idle => world.savepoint = Some(world.step),
            Action::RollBack => {
                let savepoint = world.savepoint?;
                world.roll_back_to(savepoint);
                world.cursor.take_if(|opened| *opened > savepoint);
            }
            Action::Commit if is_idle => {
                world.history.push(world.write_set.over(world.stored(world.now()), world.step));
                world.phase = Phase::Committed;
            }
            Action::EndStatement
            | Action::RestartStatement
            | Action::OpenCursor
            | Action::SetSavepoint
            | Action::Commit => return None,
        }
        Some(())
    }

    /// The next state; `None` if the action is not enabled.
    fn perform(&self, mut world: World, action: Action) -> Option<World> {
        (world.phase == Phase::Open).then_some(())?;
        self.perform_in_transaction(&mut world, action)?;
        Some(world)
    }

    fn check(&self, world: &World) -> Option<Violation> {
        let expected = |below| world.expected.over(Rows::default(), below);
        match world.phase {
            Phase::Committed => {
                (world.stored(world.now()) != expected(world.step)).then_some(Violation::WrongTable)
            }
            Phase::Open => {
                let mut views = world.cursor.into_iter().chain([world.step, world.step + 1]);
                let written = world.expected.0[usize::from(world.step)];
                if views.any(|below| self.read(world, below) != expected(below)) {
                    return Some(Violation::WrongRead);
                }
                let is_wrong = |key| self.has_written(world, key) != written[key].is_some();
                (0..KEYS).any(is_wrong).then_some(Violation::WrongWriter)
            }
            Phase::Aborted => None,
        }
    }

    /// Explores all reachable states. Returns the number of states in which the transaction has
    /// committed, or a shortest path to a violation.
    pub fn explore(&self) -> Result<usize, (Violation, Vec<Action>)> {
        let writes = (0..KEYS).flat_map(|key| [Action::Write(key), Action::Touch(key)]);
        let others = [
            Action::CommitBatch,
            Action::EndStatement,
            Action::RestartStatement,
            Action::OpenCursor,
            Action::SetSavepoint,
            Action::RollBack,
            Action::Commit,
        ];
        let actions: Vec<Action> = writes.chain(others).collect();
        let mut parents = HashMap::from([(World::default(), None::<(World, Action)>)]);
        let mut frontier = VecDeque::from([World::default()]);
        while let Some(world) = frontier.pop_front() {
            if let Some(violation) = self.check(&world) {
                let first = parents[&world].as_ref();
                let steps = std::iter::successors(first, |(before, _)| parents[before].as_ref());
                let mut path: Vec<Action> = steps.map(|(_, action)| *action).collect();
                path.reverse();
                return Err((violation, path));
            }
            for action in &actions {
                let Some(next) = self.perform(world.clone(), *action) else { continue };
                parents.entry(next).or_insert_with_key(|next| {
                    frontier.push_back(next.clone());
                    Some((world.clone(), *action))
                });
            }
        }
        Ok(parents.keys().filter(|world| world.phase == Phase::Committed).count())
    }
}
