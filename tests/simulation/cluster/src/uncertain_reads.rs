//! A reader on each node of the `clocks` and `distant` plans, which takes snapshots and waits as a SQL session does.
//!
//! When the wait ends, the rows must be those of a timestamp that is certainly past. Otherwise a later
//! snapshot on a slower clock could lack a commit that the reader has shown to its client.
//!
//! Rows that were read above the watermark must also be those that storage has once it has reached the snapshot.
//!
//! Checks: I2, L1

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commit::snapshots::Age;
use commit::uncertain_reads::{KeyRange, UncertainReads};
use protocol::Timestamp;
use protocol::storage::{Direction, ScanRequest, StoredRow};
use tokio::runtime::Handle;

use crate::client::work;
use crate::fibers::{self, block_on};
use crate::large::work::{ROWS, SHARED, key};
use crate::node::{Node, Setup};
use crate::random::Random;
use crate::world::INITIAL_COMMIT;

/// The events that a campaign of the `clocks` plan must reach.
pub const MARKS: [&str; 2] = [WAITED, RETURNED_EARLY];
const WAITED: &str = "uncertain reads: waited for a write";
const RETURNED_EARLY: &str = "uncertain reads: returned before the snapshot's last commit was past";
/// The events that a campaign of the `distant` plan must reach.
pub const PENDING_MARKS: [&str; 2] = [READ_ABOVE, WAITED_FOR_PENDING];
const READ_ABOVE: &str = "pending reads: returned above the watermark";
const WAITED_FOR_PENDING: &str = "pending reads: waited for a write";
const PAUSE_MILLIS_MAX: u64 = 60;
/// Less than the uncertainty of most simulated clocks.
const STALE_MICROS_MAX: u64 = 2_000;

struct Reader {
    node: Arc<Node>,
    random: Random,
    reads: UncertainReads,
}

/// A step that returns `None` has failed because of a fault.
impl Reader {
    /// A few keys of the plan's workload.
    fn any_keys(&mut self) -> KeyRange {
        let length = self.random.between(1, 3);
        if self.node.plan.has_large {
            let (table, first) = (self.random.pick(&SHARED), self.random.below(ROWS.into()));
            return (key(table, first as u32), key(table, (first + length) as u32));
        }
        let kinds = [work::LISTS, work::REGISTERS, work::ACCOUNTS, work::NAMES, work::COUNTERS];
        let (first, last) = self.random.pick(&kinds);
        let first = self.random.between(first, last);
        (work::encode_key(first), work::encode_key(first + length))
    }

    fn rows(&self, (start, end): KeyRange, tau: Timestamp) -> Option<Vec<StoredRow>> {
        let direction = Direction::Ascending;
        let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
        let (mut cursor, mut rows) = (self.node.rows.scan(request).ok()?, Vec::new());
        while cursor.next_batch(&mut rows, 64).ok()? {}
        Some(rows)
    }

    fn read(&mut self) -> Option<()> {
        let (mut range, node) = (self.any_keys(), self.node.clone());
        let age = match self.random.per_mille(300) {
            true => Age::AtMost(Duration::from_micros(self.random.between(1, STALE_MICROS_MAX))),
            false => Age::Now,
        };
        let snapshot = node.committer.snapshot(age, INITIAL_COMMIT, &self.reads);
        let tau = block_on(snapshot).ok()?;
        let last_commit = tau.min(node.rows.changed_at());
        if self.random.per_mille(300) {
            self.reads.note_key(&range.0);
            range.1 = Bytes::from([&range.0[..], &[0]].concat());
        } else {
            self.reads.note_range(&range.0, &range.1);
        }
        let watermark = node.rows.watermark();
        let shown = self.rows(range.clone(), tau)?;
        if node.rows.watermark() > watermark && tau > watermark {
            node.trace.mark(WAITED_FOR_PENDING);
        } else if tau > watermark {
            node.trace.mark(READ_ABOVE);
        }
        let before = node.member.clock().now().earliest;
        block_on(node.committer.wait_for_reads(&self.reads));
        let earliest = node.member.clock().now().earliest;
        if earliest > before {
            node.trace.mark(WAITED);
        }
        if last_commit >= earliest {
            node.trace.mark(RETURNED_EARLY);
        }
        if tau > watermark {
            block_on(node.committer.wait_for_storage(tau)).ok()?;
            if self.rows(range.clone(), tau)? != shown {
                let number = node.number;
                node.trace.fault(format!(
                    "Pending: node {number} misses a write of {range:?} between {watermark} and {tau}"
                ));
                return None;
            }
        }
        let past = tau.min(earliest.previous()).max(INITIAL_COMMIT);
        if self.rows(range.clone(), past)? != shown {
            let number = node.number;
            node.trace.fault(format!(
                "Uncertainty: node {number} shows {range:?} as of {tau}, and only {past} is past"
            ));
        }
        Some(())
    }
}

/// Reads while faults are injected, until the process ends.
pub fn start(node: &Arc<Node>, setup: &Setup) {
    let reads = UncertainReads::default();
    let mut reader = Reader { node: node.clone(), random: setup.random(41), reads };
    fibers::spawn(&Handle::current(), move || {
        loop {
            let pause = Duration::from_millis(reader.random.between(1, PAUSE_MILLIS_MAX));
            block_on(tokio::time::sleep(pause));
            if reader.node.trace.is_fault_phase() {
                reader.read();
            }
        }
    });
}
