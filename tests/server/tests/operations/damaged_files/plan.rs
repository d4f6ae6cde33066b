//! What a seed does to a cluster, and the oracle that says what the cluster then owes.
//!
//! The oracle knows only the plan and the bytes in the files. It shares no code with recovery.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

/// The commits that follow the load. Each inserts one note.
pub const NOTES: usize = 12;
pub const TABLES: usize = 2;

/// Damage always hits the middle of an object, so two nodes lose either the same rows or distant ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Object {
    Table(usize),
    Index(usize),
}

pub const OBJECTS: [Object; 2 * TABLES] =
    [Object::Table(0), Object::Table(1), Object::Index(0), Object::Index(1)];

/// What a node has of the commits that follow the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    /// It has stored them, and was stopped.
    Stopped,
    /// It was killed, and may have them only in its WAL.
    Killed,
    /// It was down.
    Lagging,
    /// It had them, but gets an earlier copy of its directory back. It starts last, as the manual asks.
    OldCopy,
}

#[derive(Clone, Debug)]
pub struct Node {
    pub is_witness: bool,
    pub history: History,
    pub bad_blocks: BTreeSet<Object>,
    /// The notes whose WAL entries are damaged.
    pub bad_entries: BTreeSet<usize>,
    /// Whether its WAL is gone, with its votes.
    pub loses_wal: bool,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub nodes: Vec<Node>,
    pub journals: u32,
    /// Whether a commit before the notes changes every page of the first table.
    pub updates: bool,
    /// Whether the lagging node returns only when the others have discarded the row versions of its time.
    pub is_late: bool,
    pub start_order: Vec<usize>,
    /// This node is killed during its repair.
    pub interrupted: Option<usize>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Everything has an intact copy. The cluster must heal without a command.
    Intact,
    /// Every commit has one, but these objects do not. All else must be readable and writable.
    Unreadable(BTreeSet<Object>),
    /// The cluster may have to wait for an operator. No start may remove an intact copy.
    CommitLost,
}

impl Plan {
    pub fn of(seed: u64) -> Plan {
        let random = &mut StdRng::seed_from_u64(seed);
        let count = if random.random_ratio(1, 5) { 1 } else { 3 };
        let has_witness = count > 1 && random.random_ratio(2, 5);
        // Few candidates, so that nodes often lose the same entry.
        let notes = [(); 3].map(|()| random.random_range(0..NOTES));
        let mut nodes = Vec::from_iter((0..count).map(|index| {
            let is_witness = has_witness && index == 2;
            let (blocks, entries) = (random.random_range(0..3), random.random_range(0..3));
            let blocks = OBJECTS.sample(random, if is_witness { 0 } else { blocks });
            Node {
                is_witness,
                bad_blocks: blocks.copied().collect(),
                bad_entries: notes.sample(random, entries).copied().collect(),
                history: if random.random() { History::Stopped } else { History::Killed },
                loses_wal: false,
            }
        }));
        let mut order = Vec::from_iter(0..count);
        order.shuffle(random);
        if let [lagging, other, _] = order[..] {
            if random.random_ratio(3, 5) {
                nodes[lagging].history = History::Lagging;
                nodes[lagging].bad_entries.clear();
            }
            let other = &mut nodes[other];
            match random.random_range(0..6) {
                0 => (other.history, other.bad_blocks) = (History::OldCopy, BTreeSet::new()),
                1 => other.loses_wal = true,
                _ => {}
            }
        }
        order.shuffle(random);
        let is_absent = |node: &Node| node.loses_wal || node.history == History::OldCopy;
        Plan {
            journals: random.random_range(1..=2),
            updates: random.random(),
            is_late: random.random::<bool>() && !nodes.iter().any(is_absent),
            interrupted: random.random::<bool>().then(|| random.random_range(0..count)),
            start_order: order,
            nodes,
        }
    }

    /// `is_logged` says whether every note still has an intact entry in some WAL.
    pub fn judge(&self, is_logged: bool) -> Verdict {
        // The rows of a node count only if it can get, or has stored, every commit.
        let is_current = |node: &&Node| match node.history {
            _ if node.is_witness => false,
            History::OldCopy => false,
            History::Stopped => is_logged || !node.loses_wal,
            History::Killed | History::Lagging => is_logged,
        };
        let current = || self.nodes.iter().filter(is_current);
        let is_lost = |object: &Object| current().all(|node| node.bad_blocks.contains(object));
        match BTreeSet::from_iter(OBJECTS.into_iter().filter(is_lost)) {
            lost if lost.is_empty() => Verdict::Intact,
            lost if is_logged => Verdict::Unreadable(lost),
            _ => Verdict::CommitLost,
        }
    }
}
