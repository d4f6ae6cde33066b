//! Damages synced bytes of a WAL, when that is most likely to lose commits.
//!
//! In each round a minority first lags, so that the latest commits have as few copies as possible. One
//! holder, the *victim*, then stops and its WAL is damaged. The other holders usually stop too, and
//! return last. The next round waits until no log lacks entries, so every commit keeps an intact copy.
//!
//! Other rounds damage [`several`] nodes, or a running one, or put back an [`old_copy`].
//!
//! A single node must start without an entry that storage has, and refuse to start without its last
//! write if that had entries. It then gets its files back.
//!
//! Checks: D1, R1

mod old_copy;
mod oracle;
mod several;
mod wal_files;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use journal::LogFailure;
use journal::log::{end_file, last_batch_offset};
use runtime::files::{Files, SimulatedFiles};

pub(crate) use self::old_copy::{Directory, is_refused};
pub(crate) use self::several::checkpoint;
pub(crate) use self::wal_files::WalFiles;
use crate::clock::MILLI;
use crate::faults::Action;
use crate::platform::JOURNAL;
use crate::random::Random;
use crate::world::World;

const HEADER_BYTES: usize = 4096;
const SECTOR_BYTES: usize = 512;
/// The part of the end file that is written without a sync.
const UNSYNCED_END: std::ops::Range<usize> = 8192..12288;

/// The contents of the segments.
type Segments = BTreeMap<PathBuf, Vec<u8>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    FlippedBit,
    FlippedLastWrite,
    ZeroedSector,
    ZeroedEnd,
    MisplacedSector,
    Short,
    MissingSegment,
    MissingSegments,
    Outdated,
    MissingEndFile,
}

const KINDS: [(Kind, &str); 12] = [
    (Kind::FlippedBit, "damage: flipped bit"),
    (Kind::FlippedLastWrite, "damage: flipped bit in the last write"),
    (Kind::FlippedLastWrite, "damage: flipped bit in the last write"),
    (Kind::ZeroedSector, "damage: zeroed sector"),
    (Kind::ZeroedEnd, "damage: zeroed end"),
    (Kind::MisplacedSector, "damage: misplaced sector"),
    (Kind::Short, "damage: short segment"),
    (Kind::MissingSegment, "damage: missing segment"),
    (Kind::MissingSegments, "damage: all segments missing"),
    (Kind::MissingSegments, "damage: all segments missing"),
    (Kind::Outdated, "damage: outdated segments"),
    (Kind::MissingEndFile, "damage: missing end file"),
];

/// The next step of a round.
#[derive(Default)]
enum Step {
    #[default]
    Lag,
    Damage {
        victim: usize,
        lagging: Vec<usize>,
        earlier: Segments,
    },
    Restart {
        victim: usize,
    },
    /// A single node is starting on damaged files.
    Refusal {
        segments: Segments,
        end: Vec<u8>,
        /// False if only other records are damaged, such as that of a trim. The node may then start.
        has_lost_entries: bool,
    },
    DamageSeveral {
        lagging: Vec<usize>,
    },
    /// Some commit has no intact copy.
    Loss(several::Loss),
    OldCopy(Box<old_copy::Round>),
}

#[derive(Default)]
pub(crate) struct Rounds {
    step: Step,
    due: u64,
    /// The machines whose WAL has been damaged.
    struck: BTreeSet<usize>,
    /// The machine that was last replaced by an old copy.
    old_copy: Option<usize>,
}

/// Whether the repair of a WAL explains that the machine's process asks for a restart.
pub(crate) fn may_restart(world: &World, index: usize) -> bool {
    let machine = &world.machines[index];
    let failure =
        machine.opened().and_then(|node| node.member.journals().failure().borrow().clone());
    if matches!(failure, Some(LogFailure::Restart { .. })) {
        world.trace.mark("damage: log completed without a leader");
        return world.plan.damages_wal;
    }
    machine.directory.lock().has_lost_entries
}

/// Whether every node runs, and no log lacks entries.
pub(crate) fn is_repaired(world: &World) -> bool {
    world.in_service().all(|machine| {
        machine.opened().is_some_and(|node| {
            let journals = node.member.journals();
            let is_whole = |id| {
                journals.missing_index(id).is_none() && !journals.has_holes(id)
                    || journals.is_following(id)
            };
            node.is_ready() && journals.journal_ids().all(is_whole)
        })
    })
}

/// Takes the next step, if it is due.
pub(crate) fn advance(world: &mut World) {
    if let Step::Refusal { has_lost_entries, .. } = world.damage.step {
        if world.nodes().next().is_none() {
            return;
        }
        if has_lost_entries {
            world.trace.fault("Damage: a single node starts without its last commits".to_owned());
        } else {
            world.damage.step = Step::Lag;
        }
        return;
    }
    if world.now < world.damage.due {
        return;
    }
    let step = match std::mem::take(&mut world.damage.step) {
        Step::Lag if is_repaired(world) => lag(world),
        Step::Damage { victim, lagging, earlier } => strike(world, victim, &lagging, earlier),
        Step::DamageSeveral { lagging } => several::strike(world, &lagging),
        Step::Loss(loss) => loss.advance(world),
        Step::OldCopy(round) => round.advance(world),
        Step::Restart { victim } if world.is_up(victim) => {
            world.kill(victim);
            world.start(victim);
            Step::Lag
        }
        Step::Lag | Step::Restart { .. } | Step::Refusal { .. } => return,
    };
    // An old copy is watched at every tick.
    if !matches!(step, Step::OldCopy(_)) {
        world.damage.due = world.now + world.random.between(600, 1_500) * MILLI;
    }
    world.damage.step = step;
}

/// Puts back the files that cannot be repaired. Returns whether those of a single node were damaged.
pub(crate) fn undo(world: &mut World) -> bool {
    let (segments, end) = match std::mem::take(&mut world.damage.step) {
        Step::Refusal { segments, end, .. } => (segments, end),
        Step::Loss(loss) => {
            loss.undo(world);
            return false;
        }
        Step::OldCopy(round) => {
            round.end(world);
            return false;
        }
        Step::Lag | Step::Damage { .. } | Step::DamageSeveral { .. } | Step::Restart { .. } => {
            return false;
        }
    };
    world.lose_power(0);
    store(&world.machines[0].files, &segments, Some(&end));
    world.start(0);
    true
}

fn lag(world: &mut World) -> Step {
    let count = world.machines.len();
    let victim = world.random.index(count);
    if world.machines.iter().any(|machine| machine.has_disk_fault) {
        return Step::Lag;
    }
    if world.plan.restores_copies {
        return old_copy::Round::begin(world, victim);
    }
    if count > 1 && world.random.per_mille(150) {
        tear_all(world);
        return Step::Lag;
    }
    if world.random.per_mille(if count > 1 { 100 } else { 400 }) {
        world.damage.struck.insert(victim);
        several::strike_one(world, victim);
        return Step::Lag;
    }
    let minority = if world.random.per_mille(850) { (count - 1) / 2 } else { 0 };
    let first = 1 + world.random.index(2);
    let lagging: Vec<usize> =
        (first..first + minority).map(|next| (victim + next) % count).collect();
    lagging.iter().for_each(|index| world.kill(*index));
    if count > 1 && world.random.per_mille(500) {
        return Step::DamageSeveral { lagging };
    }
    Step::Damage { victim, lagging, earlier: read_segments(&world.machines[victim].files) }
}

/// Every node fails in its next write, and then loses power.
fn tear_all(world: &mut World) {
    world.trace.mark("damage: all nodes fail in a write");
    for machine in &mut world.machines {
        machine.has_disk_fault = true;
        machine.files.fail_syncs(0, 1);
    }
}

fn strike(world: &mut World, victim: usize, lagging: &[usize], earlier: Segments) -> Step {
    lagging.iter().for_each(|index| world.schedule(20 * MILLI, Action::Start(*index)));
    let machine = &world.machines[victim];
    let Some(node) = machine.opened().filter(|_| !machine.has_disk_fault) else { return Step::Lag };
    let journals = node.member.journals();
    let lacks_entries = journals.journal_ids().any(|id| journals.missing_index(id).is_some());
    let (files, storage) = (machine.files.clone(), node.member.storage().clone());
    let (mut segments, mut end) =
        (read_segments(&files), read(&files, &end_file(JOURNAL.as_ref())));
    if world.machines.len() == 1 {
        storage.persist().expect("a simulated engine persists");
        world.kill(victim);
        world.start(victim);
        return strike_single(world, segments, end);
    }
    let (kind, name) = world.random.pick(&KINDS);
    // A node that loses the end file before its damaged segments are trimmed may join under a new id,
    // which is not simulated.
    let was_struck = !world.damage.struck.insert(victim);
    if kind == Kind::MissingEndFile && (lacks_entries || was_struck) {
        return Step::Lag;
    }
    // After a power loss, nothing tells outdated segments from those of a node that was down.
    if kind != Kind::Outdated && world.random.per_mille(700) {
        end[UNSYNCED_END].fill(0);
    }
    world.kill(victim);
    world.trace.mark(name);
    world.trace.line(format_args!("node {}: {name}", victim + 1));
    apply(kind, &mut segments, earlier, &mut world.random);
    store(&files, &segments, (kind != Kind::MissingEndFile).then_some(&end[..]));
    world.schedule(20 * MILLI, Action::Start(victim));
    if world.random.per_mille(750) {
        let holders =
            (0..world.machines.len()).filter(|one| *one != victim && !lagging.contains(one));
        for holder in holders {
            // The holder still receives the victim's last acknowledgement.
            world.schedule(20 * MILLI, Action::Kill(holder));
            let after = world.random.between(1_500, 3_500) * MILLI;
            world.schedule(after, Action::Start(holder));
        }
    }
    if world.random.per_mille(400) { Step::Restart { victim } } else { Step::Lag }
}

fn strike_single(world: &mut World, segments: Segments, end: Vec<u8>) -> Step {
    let (mut damaged, files) = (segments.clone(), &world.machines[0].files);
    let kind = world.random.pick(&[Kind::FlippedLastWrite, Kind::Short, Kind::MissingSegments]);
    let mut last = damaged.split_off(segments.keys().last().expect("a WAL has a segment"));
    apply(kind, &mut last, Segments::new(), &mut world.random);
    damaged.retain(|_, _| kind != Kind::MissingSegments);
    damaged.extend(last);
    // If the end file is gone too, only storage shows the loss.
    store(files, &damaged, (kind != Kind::MissingSegments).then_some(&end[..]));
    world.trace.mark("damage: single node");
    let has_lost_entries =
        kind == Kind::MissingSegments || oracle::entries(&damaged) != oracle::entries(&segments);
    Step::Refusal { segments, end, has_lost_entries }
}

fn apply(kind: Kind, segments: &mut Segments, earlier: Segments, random: &mut Random) {
    let is_last = matches!(kind, Kind::FlippedLastWrite | Kind::ZeroedEnd) || random.per_mille(600);
    let from_end = if is_last { 0 } else { random.index(segments.len()) };
    let (path, bytes) = segments.iter_mut().nth_back(from_end).expect("a WAL has a segment");
    // An earlier round may have shortened the segment.
    bytes.resize(bytes.len().max(HEADER_BYTES), 0);
    let last = last_batch_offset(path, bytes).map_or(HEADER_BYTES - 1, |last| last as usize);
    let (path, at) = (path.clone(), random.index(last));
    let sector = |at: usize| at / SECTOR_BYTES * SECTOR_BYTES;
    let length = SECTOR_BYTES.min(bytes.len() - sector(at));
    match kind {
        Kind::FlippedBit => bytes[at] ^= 1 << random.below(8),
        Kind::FlippedLastWrite => bytes[last] ^= 1 << random.below(8),
        Kind::ZeroedSector => bytes[sector(at)..][..length].fill(0),
        Kind::ZeroedEnd => bytes[at.max(last.saturating_sub(random.index(4096)))..].fill(0),
        Kind::MisplacedSector => {
            let from = sector(random.index(last - SECTOR_BYTES));
            bytes.copy_within(from..from + length, sector(at));
        }
        Kind::Short => bytes.truncate(at),
        Kind::MissingSegment => drop(segments.remove(&path)),
        Kind::MissingSegments => segments.clear(),
        Kind::Outdated => *segments = earlier,
        Kind::MissingEndFile => {}
    }
}

fn read(files: &SimulatedFiles, path: &Path) -> Vec<u8> {
    let file = files.open(path).expect("the file exists");
    let mut bytes = vec![0; file.size().expect("the disk works") as usize];
    file.read_at(&mut bytes, 0).expect("the disk works");
    bytes
}

fn read_segments(files: &SimulatedFiles) -> Segments {
    let names = files.list(JOURNAL.as_ref()).expect("the disk works").into_iter();
    let paths =
        names.filter(|name| name.ends_with(".log")).map(|name| Path::new(JOURNAL).join(name));
    paths.map(|path| (path.clone(), read(files, &path))).collect()
}

/// Durably replaces the segments and the end file.
fn store(files: &SimulatedFiles, segments: &Segments, end: Option<&[u8]>) {
    let end_path = end_file(JOURNAL.as_ref());
    for path in read_segments(files).keys().chain([&end_path]) {
        // The end file may be missing already.
        let _ = files.remove(path);
    }
    let segments = segments.iter().map(|(path, bytes)| (path, &bytes[..]));
    for (path, bytes) in segments.chain(end.map(|end| (&end_path, end))) {
        let file = files.create(path).expect("the disk works");
        file.write_at(bytes, 0).and_then(|()| file.sync_all()).expect("the disk works");
    }
    for directory in [JOURNAL, "/"] {
        files.sync_directory(directory.as_ref()).expect("the disk works");
    }
}
