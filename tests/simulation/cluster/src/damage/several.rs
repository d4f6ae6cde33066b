//! Stops all nodes and damages the entries of several, or damages one entry of a running node.
//!
//! If the [`oracle`] finds a copy of every commit, the cluster must heal by itself. Otherwise its nodes
//! restart for a while, and must keep what they have. They then get the damaged bytes back.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use journal::log::{RecordPlace, end_file, record_places};
use runtime::files::Files;

use super::oracle::{self, Key, Verdict, Wal};
use super::{SECTOR_BYTES, Segments, Step, read, read_segments, store};
use crate::clock::MILLI;
use crate::faults::Action;
use crate::node::Node;
use crate::platform::JOURNAL;
use crate::random::Random;
use crate::world::World;

/// The number of steps for which a cluster runs without some commit.
const LOSS_STEPS: u32 = 5;
/// Half of the damage is in this many last entries, which few nodes have and storage does not.
const RECENT_ENTRIES: usize = 30;

/// A cluster that lacks a commit.
pub(super) struct Loss {
    wals: Vec<Wal>,
    /// The entries that no start may remove.
    kept: BTreeSet<Key>,
    steps: u32,
}

impl Loss {
    pub fn advance(mut self, world: &mut World) -> Step {
        if self.steps == LOSS_STEPS {
            self.undo(world);
            return Step::Lag;
        }
        self.steps += 1;
        let index = world.random.index(world.machines.len());
        if world.random.per_mille(400) {
            world.kill(index);
            world.start(index);
        }
        Step::Loss(self)
    }

    pub fn undo(self, world: &mut World) {
        let mut left = BTreeSet::new();
        for (index, wal) in self.wals.into_iter().enumerate() {
            world.lose_power(index);
            let files = world.machines[index].files.clone();
            let mut segments = read_segments(&files);
            left.extend(oracle::entries(&segments));
            for (path, bytes) in wal.before {
                let is_trimmed = wal.after.contains_key(&path) && !segments.contains_key(&path);
                if wal.after.get(&path) != Some(&bytes) && !is_trimmed {
                    segments.insert(path, bytes);
                }
            }
            store(&files, &segments, Some(&read(&files, &end_file(JOURNAL.as_ref()))));
            world.start(index);
        }
        if let Some((journal, id)) = self.kept.difference(&left).next() {
            world.trace.fault(format!("Damage: a start has removed {id:?} of journal {journal}"));
        }
    }
}

pub(super) fn entry_records(segments: &Segments) -> Vec<(PathBuf, RecordPlace)> {
    let places = segments.iter().flat_map(|(path, bytes)| {
        record_places(path, bytes).into_iter().map(move |place| (path.clone(), place))
    });
    places.filter(|(_, place)| place.entry.is_some()).collect()
}

/// Makes a checkpoint, and returns the first index of each journal that storage lacks.
pub(crate) fn checkpoint(node: &Node) -> BTreeMap<u32, u64> {
    let (journals, applied) = (node.member.journals(), node.member.storage().persist());
    let positions = applied.expect("a simulated engine persists").positions;
    journals.note_checkpoint();
    let unstored = journals.journal_ids().map(|id| {
        (id.0, positions.get(&id).and_then(|at| journals.index_after(id, *at)).unwrap_or(0))
    });
    unstored.collect()
}

/// Flips a bit of one entry. A member then finds it by a scrub, and a single node at its next start.
pub(super) fn strike_one(world: &mut World, index: usize) {
    let (machine, is_single) = (&world.machines[index], world.machines.len() == 1);
    let mut records = entry_records(&read_segments(&machine.files));
    if is_single {
        let unstored = machine.inspect(checkpoint).unwrap_or_default();
        let is_stored = |(group, id): Key| unstored.get(&group).is_some_and(|at| id.index < *at);
        records.retain(|(_, place)| place.entry.is_some_and(is_stored));
    }
    if records.is_empty() {
        return;
    }
    let (path, place) = &records[world.random.index(records.len())];
    machine.files.flip_bit(path, place.bytes.end as u64 - 1, 0);
    if is_single {
        world.trace.mark("damage: stored entry of a single node");
        world.kill(index);
        return world.start(index);
    }
    world.trace.mark("damage: running node");
    machine.inspect(|node| node.member.journals().verify_wal(&mut |_| true));
}

/// Damages `same` if it is given, or else any entry.
fn damage(segments: &mut Segments, same: Option<Key>, random: &mut Random) -> Option<Key> {
    let mut records = entry_records(segments);
    records.retain(|(_, place)| same.is_none() || place.entry == same);
    let count = records.len().min(random.pick(&[RECENT_ENTRIES, usize::MAX]));
    let (path, place) = records.iter().nth_back(random.index(count.max(1)))?;
    let bytes = segments.get_mut(path).expect("the segment has the record");
    let at = place.bytes.start + random.index(place.bytes.len());
    match random.below(10) {
        0..6 => bytes[at] ^= 1 << random.below(8),
        6 | 7 => {
            let sector = bytes.iter_mut().skip(at / SECTOR_BYTES * SECTOR_BYTES);
            sector.take(SECTOR_BYTES).for_each(|byte| *byte = 0);
        }
        8 => bytes.truncate(at),
        _ => drop(segments.remove(path)),
    }
    place.entry
}

/// The ids of each journal's voters; `None` while they change.
pub(super) fn voters(node: &Node) -> Option<Vec<(u32, u64)>> {
    let (journals, mut voters) = (node.member.journals(), Vec::new());
    for id in journals.journal_ids() {
        let status = journals.status(id).ok().filter(|it| !it.is_changing && !it.is_joint)?;
        voters.extend(status.members.iter().filter(|it| it.is_voter).map(|it| (id.0, it.node)));
    }
    Some(voters)
}

pub(super) fn strike(world: &mut World, lagging: &[usize]) -> Step {
    let end_path = end_file(JOURNAL.as_ref());
    let is_usable = world.machines.iter().enumerate().all(|(index, machine)| {
        let lacks_entries = |node: &Node| {
            let journals = node.member.journals();
            journals.journal_ids().any(|id| journals.missing_index(id).is_some())
        };
        !machine.has_disk_fault
            && machine.files.open(&end_path).is_ok()
            && machine.opened().map_or(lagging.contains(&index), |node| !lacks_entries(node))
    });
    let Some(voters) = world.nodes().next().and_then(voters).filter(|_| is_usable) else {
        lagging.iter().for_each(|index| world.start(*index));
        return Step::Lag;
    };
    // Without a checkpoint now, the oracle assumes that storage has nothing.
    let (has_checkpoint, is_same) = (world.random.per_mille(500), world.random.per_mille(300));
    let (mut wals, mut same) = (Vec::new(), None);
    for index in 0..world.machines.len() {
        let machine = &world.machines[index];
        let (files, id) = (machine.files.clone(), u64::from(machine.id()));
        let unstored = machine.inspect(|node| match has_checkpoint {
            true => checkpoint(node),
            false => node.member.journals().journal_ids().map(|id| (id.0, 0)).collect(),
        });
        world.kill(index);
        let before = read_segments(&files);
        let mut after = before.clone();
        if !lagging.contains(&index) || world.random.per_mille(300) {
            let damaged = damage(&mut after, same, &mut world.random);
            same = same.or(damaged).filter(|_| is_same && !lagging.contains(&index)).or(same);
            if world.random.per_mille(300) {
                damage(&mut after, None, &mut world.random);
            }
            store(&files, &after, Some(&read(&files, &end_path)));
            world.damage.struck.insert(index);
        }
        let votes_in = voters.iter().filter(|(_, voter)| *voter == id).map(|it| it.0).collect();
        wals.push(Wal { before, after, votes_in, unstored: unstored.unwrap_or_default() });
        let after = world.random.pick(&[20, 20, 20, 1_500]);
        world.schedule(after * MILLI, Action::Start(index));
    }
    let verdict = oracle::judge(&wals);
    world.trace.line(format_args!("several WALs are damaged: {verdict:?}"));
    if verdict != Verdict::Intact {
        world.machines.iter().for_each(|it| it.directory.lock().has_lost_entries = true);
    }
    match verdict {
        Verdict::Intact => world.trace.mark("damage: several nodes"),
        Verdict::Stored => world.trace.mark("damage: all copies of a stored entry"),
        Verdict::Lost(kept) => {
            world.trace.mark("damage: all copies of an entry");
            let kept = if has_checkpoint { kept } else { BTreeSet::new() };
            return Step::Loss(Loss { wals, kept, steps: 0 });
        }
    }
    Step::Restart { victim: world.random.index(world.machines.len()) }
}
