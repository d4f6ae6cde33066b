//! Replaces a node's data directory by an old copy, when that is most likely to lose commits.
//!
//! A minority lags while the *victim* and the *holders* commit. The victim then goes back to its copy, and
//! some WALs are damaged if the [`oracle`] still finds every commit. One of three cases follows, in none of
//! which a commit may be lost:
//!
//! | case | the holders | the victim |
//! | --- | --- | --- |
//! | told | restart and so forget the victim, answer its start check, and then stop | may restart too |
//! | waiting | are down while the victim and the lagging nodes run | has `--wait-for-all-voters` |
//! | unchecked | keep running, but the start check does not reach them | gets no entry from a leader that knows what it had |
//!
//! A victim that is refused is started again as the manual says.
//!
//! Checks: D1, R2

use std::collections::BTreeMap;

use journal::log::end_file;
use membership::NodeError;
use membership::member::platform::{Folder, Mark};
use protocol::JournalId;
use runtime::files::Files;

use super::oracle::{self, Verdict, Wal};
use super::several::{entry_records, voters};
use super::{Segments, Step, read, read_segments, store};
use crate::clock::{MILLI, SECOND};
use crate::disk::SimulatedEngine;
use crate::faults::Action;
use crate::node::{Exit, Node};
use crate::platform::JOURNAL;
use crate::world::{Machine, World};

/// The longest time for which a round waits for a start, and keeps the lagging nodes down.
const PATIENCE: u64 = 3 * SECOND;

/// A copy of a machine's WAL and storage.
pub(crate) struct Directory {
    segments: Segments,
    end: Vec<u8>,
    engines: BTreeMap<Folder, SimulatedEngine>,
}

impl Directory {
    pub fn of(machine: &Machine) -> Directory {
        let engines = machine.directory.lock().engines.clone();
        Directory {
            segments: read_segments(&machine.files),
            end: read(&machine.files, &end_file(JOURNAL.as_ref())),
            engines: engines.iter().map(|(folder, it)| (*folder, it.after_crash(0))).collect(),
        }
    }

    pub fn put_back(self, machine: &Machine) {
        store(&machine.files, &self.segments, Some(&self.end));
        machine.directory.lock().engines = self.engines;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    Told,
    Waiting,
    Unchecked,
}

enum Phase {
    Lag,
    Commit(Directory),
    AwaitHolders,
    AwaitAnswers,
    /// Has the victim's last index in each journal and term whose leader knows that it is an old copy.
    Unchecked(BTreeMap<(JournalId, u64), Option<u64>>),
}

pub(super) struct Round {
    victim: usize,
    lagging: Vec<usize>,
    holders: Vec<usize>,
    phase: Phase,
    until: u64,
}

/// Whether the machine has exited as the old copy that it is. If so, all nodes restart, and it waits for
/// the others.
pub(crate) fn is_refused(world: &mut World, index: usize, exit: &Exit) -> bool {
    // If only its storage looks old, a real node joins again, which is not simulated.
    let Exit::Error(NodeError::DataDirectory(reason) | NodeError::Corrupt(reason)) = exit else {
        return false;
    };
    if world.damage.old_copy != Some(index) || !reason.contains("is older than what node") {
        return false;
    }
    world.machines[index].directory.lock().marks.remove(&Mark::Outdated);
    if matches!(world.damage.step, Step::OldCopy(_)) {
        world.damage.step = Step::Lag;
    }
    world.machines[index].directory.lock().waits_for_voters = true;
    (0..world.machines.len()).for_each(|index| world.kill(index));
    (0..world.machines.len()).for_each(|index| world.start(index));
    true
}

fn restart(world: &mut World, index: usize) {
    world.kill(index);
    world.start(index);
}

impl Round {
    pub fn begin(world: &mut World, victim: usize) -> Step {
        // A ready node has caught up, so the last copy is no longer old.
        world.machines.iter().for_each(|it| it.directory.lock().waits_for_voters = false);
        let count = world.machines.len();
        let mut others: Vec<usize> = (1..count).map(|next| (victim + next) % count).collect();
        others.rotate_left(world.random.index(count - 1));
        let holders = others.split_off((count - 1) / 2);
        others.iter().for_each(|index| world.kill(*index));
        // A commit that the lagging nodes have acknowledged must be in the copy.
        let (phase, until) = (Phase::Lag, world.now + 100 * MILLI);
        Step::OldCopy(Box::new(Round { victim, lagging: others, holders, phase, until }))
    }

    fn copy(mut self: Box<Self>, world: &mut World) -> Step {
        let machine = &world.machines[self.victim];
        if machine.has_disk_fault || machine.opened().is_none() {
            self.end(world);
            return Step::Lag;
        }
        self.phase = Phase::Commit(Directory::of(machine));
        self.until = world.now + world.random.pick(&[30, 300, 1_500, 2_500]) * MILLI;
        Step::OldCopy(self)
    }

    /// Whether each commit since the copy is on every running voter.
    fn needs_all_holders(&self, world: &World, voters: &[(u32, u64)]) -> bool {
        (0..world.plan.shards).all(|journal| {
            let votes =
                |index: &usize| voters.contains(&(journal, world.machines[*index].id().into()));
            let count = voters.iter().filter(|(of, _)| *of == journal).count();
            self.lagging.iter().all(votes) && count == 2 * self.lagging.len() + 1
        })
    }

    fn then(mut self: Box<Self>, world: &World, phase: Phase) -> Step {
        (self.phase, self.until) = (phase, world.now + PATIENCE);
        Step::OldCopy(self)
    }

    pub fn advance(mut self: Box<Self>, world: &mut World) -> Step {
        let (victim, is_late) = (self.victim, world.now >= self.until);
        let is_open = |world: &World, index: usize| world.machines[index].opened().is_some();
        // A restart that another fault has scheduled must not end the lag.
        let awaits = matches!(self.phase, Phase::AwaitHolders).then_some(&victim);
        for index in self.lagging.iter().chain(awaits) {
            if world.is_up(*index) {
                world.kill(*index);
            }
        }
        if let Phase::Unchecked(known) = &mut self.phase {
            check_not_fed(world, victim, known);
        }
        match self.phase {
            Phase::Lag if is_late => self.copy(world),
            Phase::Commit(_) if is_late => self.put_back(world),
            Phase::AwaitHolders if self.holders.iter().all(|index| is_open(world, *index)) => {
                world.start(victim);
                self.then(world, Phase::AwaitAnswers)
            }
            Phase::AwaitAnswers if is_open(world, victim) && self.is_told(world) => {
                world.trace.mark("old copy: told by the holders");
                if world.random.per_mille(500) {
                    restart(world, victim);
                }
                self.leave_with_lagging(world)
            }
            Phase::AwaitHolders | Phase::AwaitAnswers if is_late => self.wait_for_voters(world),
            Phase::Unchecked(_) if is_late => {
                self.end(world);
                Step::Lag
            }
            Phase::Lag
            | Phase::Commit(_)
            | Phase::AwaitHolders
            | Phase::AwaitAnswers
            | Phase::Unchecked(_) => Step::OldCopy(self),
        }
    }

    /// Ends the round early, in a way that loses no commit.
    pub fn end(&self, world: &mut World) {
        if !matches!(self.phase, Phase::Lag | Phase::Commit(_)) {
            world.machines[self.victim].directory.lock().waits_for_voters = true;
            // A running victim must be noticed without a restart, unless it could elect a lagging node.
            if !matches!(self.phase, Phase::Unchecked(_)) || !self.is_watched(world) {
                restart(world, self.victim);
            }
        }
        self.lagging.iter().for_each(|index| world.start(*index));
    }

    /// Whether a holder leads every journal.
    fn is_watched(&self, world: &World) -> bool {
        let holders = || self.holders.iter().filter_map(|index| world.machines[*index].opened());
        (0..world.plan.shards).map(JournalId).all(|journal| {
            holders().any(|node| node.member.journals().leader(journal) == Some(node.id()))
        })
    }

    fn is_told(&self, world: &World) -> bool {
        let checked_by = world.machines[self.victim].directory.lock().checked_by.clone();
        self.holders.iter().all(|index| checked_by.contains(&world.machines[*index].id().into()))
    }

    fn put_back(mut self: Box<Self>, world: &mut World) -> Step {
        let Phase::Commit(copy) = std::mem::replace(&mut self.phase, Phase::AwaitHolders) else {
            unreachable!("only a copy is put back")
        };
        if world.machines.iter().any(|machine| machine.has_disk_fault) {
            self.lagging.iter().for_each(|index| world.start(*index));
            return Step::Lag;
        }
        let (victim, voters) = (self.victim, world.nodes().next().and_then(voters));
        // Otherwise a holder may lag too, and elect the victim.
        let is_any_safe = voters.as_ref().is_some_and(|it| self.needs_all_holders(world, it));
        let cases = [Case::Waiting, Case::Told, Case::Unchecked];
        let case = world.random.pick(&cases[..if is_any_safe { 3 } else { 1 }]);
        world.kill(victim);
        world.trace.line(format_args!("node {} is an old copy, {case:?}", victim + 1));
        world.delivered.note_old_copy(world.machines[victim].node);
        world.damage.old_copy = Some(victim);
        let latest = read_segments(&world.machines[victim].files);
        copy.put_back(&world.machines[victim]);
        {
            let directory = &mut *world.machines[victim].directory.lock();
            // The peers may have trimmed what the copy lacks.
            directory.has_lost_entries = true;
            directory.checked_by.clear();
            directory.skips_start_check = case == Case::Unchecked;
        }
        if case == Case::Unchecked {
            world.trace.mark("old copy: unchecked at its start");
            world.start(victim);
            return self.then(world, Phase::Unchecked(BTreeMap::new()));
        }
        self.holders.iter().for_each(|index| world.kill(*index));
        if let Some(voters) = voters.filter(|_| world.random.per_mille(400)) {
            damage_several(world, (victim, latest), &voters);
        }
        if case == Case::Waiting {
            return self.wait_for_voters(world);
        }
        self.holders.iter().for_each(|index| world.start(*index));
        self.then(world, Phase::AwaitHolders)
    }

    fn wait_for_voters(&self, world: &mut World) -> Step {
        world.trace.mark("old copy: waits for all voters");
        world.machines[self.victim].directory.lock().waits_for_voters = true;
        restart(world, self.victim);
        self.leave_with_lagging(world)
    }

    /// Gives the victim and the lagging nodes time for an election among themselves.
    fn leave_with_lagging(&self, world: &mut World) -> Step {
        for &holder in &self.holders {
            world.kill(holder);
            let after = world.random.between(1_500, 3_000) * MILLI;
            world.schedule(after, Action::Start(holder));
        }
        self.lagging.iter().for_each(|index| world.start(*index));
        Step::Lag
    }
}

/// Fails if the victim gets entries from a leader that has seen it acknowledge more than it has.
fn check_not_fed(
    world: &World,
    victim: usize,
    known: &mut BTreeMap<(JournalId, u64), Option<u64>>,
) {
    let Some(victim) = world.machines[victim].opened() else { return };
    let own = victim.member.journals();
    for journal in (0..world.plan.shards).map(JournalId) {
        let (term, claimed) = (own.local_term(journal), own.claimed_index(journal));
        let knows = |node: &Node| {
            let journals = node.member.journals();
            journals.local_term(journal) == term
                && journals.confirmed_index(journal, victim.id()) > claimed
        };
        if world.nodes().any(knows) {
            known.entry((journal, term)).or_insert(claimed);
        }
        if known.get(&(journal, term)).is_some_and(|before| claimed > *before) {
            let node = victim.number;
            world
                .trace
                .fault(format!("Old copy: node {node} is given entries of journal {journal}"));
        }
    }
}

/// Flips a bit in some WALs of a stopped cluster, provided that every commit keeps an intact copy.
fn damage_several(world: &mut World, (victim, latest): (usize, Segments), voters: &[(u32, u64)]) {
    let (mut wals, mut flips) = (Vec::new(), Vec::new());
    for (index, machine) in world.machines.iter().enumerate() {
        let (before, id) = (read_segments(&machine.files), u64::from(machine.id()));
        let (mut after, records) = (before.clone(), entry_records(&before));
        let chosen = records.iter().nth_back(world.random.index(records.len().clamp(1, 100)));
        let has_end = machine.files.open(&end_file(JOURNAL.as_ref())).is_ok();
        if let Some((path, place)) = chosen.filter(|_| has_end && world.random.per_mille(700)) {
            after.get_mut(path).expect("it has the record")[place.bytes.end - 1] ^= 1;
            flips.push((index, path.clone(), place.bytes.end as u64 - 1));
        }
        let before = if index == victim { latest.clone() } else { before };
        let votes_in = voters.iter().filter(|(_, voter)| *voter == id).map(|it| it.0).collect();
        wals.push(Wal { before, after, votes_in, unstored: BTreeMap::new() });
    }
    if oracle::judge(&wals) == Verdict::Intact {
        world.trace.mark("old copy: with damaged WALs");
        for (index, path, offset) in flips {
            world.machines[index].files.flip_bit(&path, offset, 0);
        }
    }
}
