//! Checks journal streams: a filter omits no row that its node needs, and a reader of the commit
//! stream, such as a backup, gets every commit whole, also on a node that keeps no log.
//!
//! Checks: P1, P3

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use archive::stream::{CommitStream, JournalReader, Positions, StreamPosition};
use archive::{Error, Result};
use journal::Entries;
use parking_lot::Mutex;
use protocol::journal::Position;
use protocol::slots::SlotSet;
use protocol::storage::ReadStorage;
use protocol::transaction::DecidedTransaction;
use protocol::{JournalId, Timestamp};
use storage::Storage;

use crate::fibers;
use crate::node::{Node, Setup};

/// Longer than the interval between flushes, so that the reader needs entries that storage does not.
const READ_INTERVAL: Duration = Duration::from_millis(1_700);

/// The rows that the streams to one process have omitted.
#[derive(Default)]
pub struct Omissions {
    pub storage: OnceLock<Arc<Storage>>,
    /// For each slot, the last commit that arrived without its rows.
    last: Mutex<BTreeMap<u8, Timestamp>>,
}

impl Omissions {
    pub fn record(&self, setup: &Setup, omitted: &[(Timestamp, SlotSet)]) {
        let needed = self.storage.get().map(|storage| storage.slots().needed()).unwrap_or_default();
        let (mut last, node) = (self.last.lock(), setup.node);
        for &(tau, slots) in omitted {
            if !(slots & needed).is_empty() {
                setup.trace.fault(format!("Filter: node {node} lacks its rows of commit {tau}"));
            }
            for slot in slots.iter() {
                last.entry(slot).and_modify(|known| *known = tau.max(*known)).or_insert(tau);
            }
        }
    }

    /// The commits after a page are replayed onto it, so they must have the rows of its slots.
    pub fn check_page(&self, setup: &Setup, slots: SlotSet, tau: Timestamp) {
        if self.last.lock().iter().any(|(slot, last)| slots.contains(*slot) && *last > tau) {
            let node = setup.node;
            setup.trace.fault(format!("Filter: node {node} lacks rows after its page at {tau}"));
        }
    }
}

/// Reads journals for a [`CommitStream`], and suspends its fiber while it waits.
struct Reader<'a>(&'a Node);

impl JournalReader for Reader<'_> {
    fn journals(&self) -> Vec<JournalId> {
        unreachable!("a commit stream takes the journals from its position")
    }

    fn read(&self, journal: JournalId, after: Position) -> Result<Entries> {
        Ok(fibers::block_on(self.0.member.journals().read_committed(journal, after))?)
    }

    fn trim_point_before(&self, _: JournalId, _: Position) -> Result<(Position, Timestamp)> {
        unreachable!("a commit stream starts at its position")
    }
}

/// Reads the commits from `from` up to the node's watermark.
fn pull(node: &Node, from: &StreamPosition) -> Result<(Vec<DecidedTransaction>, StreamPosition)> {
    let mut stream = CommitStream::new(from.clone());
    let pulled = stream.pull(&Reader(node), node.member.storage().watermark(), usize::MAX)?;
    let commits = pulled.iter().map(|one| DecidedTransaction::clone(one)).collect();
    Ok((commits, stream.position().clone()))
}

fn applied(node: &Node) -> StreamPosition {
    let applied = node.member.storage().applied();
    let mut positions = applied.positions;
    for journal in (0..node.plan.shards).map(JournalId) {
        positions.entry(journal).or_default();
    }
    StreamPosition { watermark: applied.watermark, positions, ..StreamPosition::default() }
}

/// Whether the node reads the commit stream. If so, it retains all entries until it begins.
pub fn prepare_reader(node: &Node) -> bool {
    let plan = &node.plan;
    let reads = plan.node_count > u64::from(plan.voters)
        && !plan.has_standbys
        && plan.roles[node.number as usize - 1].0.serves_sql()
        && node.number % 3 == 1;
    if reads {
        node.member.journals().retain_after(Some(&Positions::new()));
    }
    reads
}

/// Reads the commit stream until the process ends. The position survives a restart. It must run in
/// a fiber.
pub async fn read_commits(node: Arc<Node>, setup: Setup) {
    let number = node.number;
    loop {
        let from = setup.directory.lock().read_up_to.get_or_insert_with(|| applied(&node)).clone();
        node.member.journals().retain_after(Some(&from.positions));
        tokio::time::sleep(READ_INTERVAL).await;
        match pull(&node, &from) {
            Ok((commits, to)) => {
                let range = from.watermark.next()..=to.watermark;
                if commits != setup.delivered.commits(&from.positions, range) {
                    let tau = to.watermark;
                    node.trace.fault(format!("Reader: node {number} has a gap before {tau}"));
                }
                setup.directory.lock().read_up_to = Some(to);
            }
            Err(Error::NotReady(_)) => {}
            Err(Error::Trimmed)
                if node.plan.journal_retention_bytes.is_some()
                    || setup.directory.lock().has_lost_entries =>
            {
                setup.directory.lock().read_up_to = None;
            }
            Err(error) => node.trace.fault(format!("Reader: node {number}: {error}")),
        }
    }
}
