//! The workload of the `tenants` plan: sessions write and read a table with the key `(tenant, id)` and an
//! index, and change the [placement](Placement) of both as DDL does, by a copy under another id.
//!
//! One row stands for the catalog. Every commit also writes to it what the table now holds, so each read
//! is checked at once against its own snapshot.
//!
//! Checks: I2

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commit::{new_commit_id, request_at};
use protocol::key::{PRIMARY_INDEX, prefix, prefix_end, range_deletion_key, spread_table};
use protocol::key_placement::{LeadingType, Placement};
use protocol::pushdown::RangeReads;
use protocol::storage::{Direction, ScanRequest, StoredRow};
use protocol::transaction::{ConflictClass, Outcome, Write};
use protocol::{TableId, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use crate::fibers::{self, block_on};
use crate::large::Stage;
use crate::node::{Node, Setup};
use crate::random::Random;

/// The events that a campaign of the `tenants` plan must reach.
pub const MARKS: [&str; 4] = [
    "tenants: placement changed",
    "tenants: placement changed while a slot is gained",
    "tenants: placed rows read by a node without all slots",
    "tenants: rows on every node read by a node without all slots",
];

const CATALOG: u32 = 90_000;
const TENANTS: u64 = 12;
const IDS: u64 = 4;
const BY_TENANT: Placement = Placement::LeadingColumn(LeadingType::Integer);

/// The value of the catalog's row.
#[derive(Serialize, Deserialize)]
struct Definition {
    table: u32,
    index: u16,
    /// The value of each row, by tenant and id.
    rows: BTreeMap<(u64, u64), u64>,
}

fn catalog_key() -> Bytes {
    Bytes::copy_from_slice(&prefix(spread_table(CATALOG), PRIMARY_INDEX))
}

impl Definition {
    fn start(&self, index: u16, tenant: u64) -> Vec<u8> {
        [&prefix(TableId(self.table), index)[..], &[1], &tenant.to_be_bytes()].concat()
    }

    fn key(&self, index: u16, (tenant, id): (u64, u64)) -> Bytes {
        [&self.start(index, tenant)[..], &[1], &(id << 12).to_be_bytes()].concat().into()
    }

    /// The range of the tenants from `first` to `last`.
    fn range(&self, index: u16, first: u64, last: u64) -> (Bytes, Bytes) {
        let end = prefix_end(&self.start(index, last)).expect("not the last key");
        (self.start(index, first).into(), end.into())
    }

    fn expected(&self, index: u16, (start, end): &(Bytes, Bytes)) -> Vec<StoredRow> {
        let row = |(row, value): (&(u64, u64), &u64)| StoredRow {
            key: self.key(index, *row),
            value: Bytes::copy_from_slice(&value.to_be_bytes()),
        };
        self.rows.iter().map(row).filter(|row| *start <= row.key && row.key < *end).collect()
    }

    /// The writes of a row and of its index entry.
    fn writes(&self, row: (u64, u64)) -> [Write; 2] {
        let value = self.rows.get(&row).map(|value| Bytes::copy_from_slice(&value.to_be_bytes()));
        let write = |index| Write { key: self.key(index, row), value: value.clone(), class: None };
        [PRIMARY_INDEX, self.index].map(write)
    }
}

struct Session {
    node: Arc<Node>,
    random: Random,
    /// The last table number that this process has used. No other process has the next ones.
    number: u32,
}

/// A step that returns `None` has failed because of a fault or a conflict.
impl Session {
    fn transact(&mut self) -> Option<()> {
        let tau = block_on(self.node.committer.fresh_snapshot(Timestamp::ZERO)).ok()?;
        let _pin = self.node.rows.pin_snapshot(tau);
        let definition = match self.node.rows.get(&catalog_key(), tau).ok()? {
            Some(stored) => postcard::from_bytes(&stored).expect("a definition"),
            None => {
                let rows = (0..TENANTS * IDS).map(|row| ((row / IDS, row % IDS), row)).collect();
                return self.change_placement(Definition { table: 0, index: 0, rows }, tau);
            }
        };
        match self.random.below(20) {
            0 | 1 => self.change_placement(definition, tau),
            2..6 => self.write(definition, tau),
            _ => self.read(&definition, tau),
        }
    }

    fn commit(
        &self,
        definition: &Definition,
        mut writes: Vec<Write>,
        tau: Timestamp,
    ) -> Option<()> {
        let value = Some(postcard::to_vec(definition).expect("plain data").into());
        writes.push(Write { key: catalog_key(), value, class: Some(ConflictClass::Exclusive) });
        writes.sort_by(|left, right| left.key.cmp(&right.key));
        let id = new_commit_id(self.node.member.clock().now().latest);
        let outcome = block_on(self.node.member.commits().commit(request_at(id, tau, writes)));
        matches!(outcome, Outcome::Committed { .. }).then_some(())
    }

    fn write(&mut self, mut definition: Definition, tau: Timestamp) -> Option<()> {
        let row = (self.random.below(TENANTS), self.random.below(IDS));
        match self.random.per_mille(200) {
            true => definition.rows.remove(&row),
            false => definition.rows.insert(row, self.random.word()),
        };
        self.commit(&definition, definition.writes(row).into(), tau)
    }

    fn change_placement(&mut self, old: Definition, tau: Timestamp) -> Option<()> {
        self.number += 1;
        let rule =
            self.random.pick(&[Placement::WholeKey, BY_TENANT, BY_TENANT, Placement::EveryNode]);
        let table = rule.table_id(self.number).expect("a small number").0;
        let index = self.random.pick(&[2, LeadingType::Integer.index_number(2)]);
        let new = Definition { table, index, rows: old.rows };
        let mut writes: Vec<Write> = new.rows.keys().flat_map(|row| new.writes(*row)).collect();
        if old.table != 0 {
            let key = range_deletion_key(&old.table.to_be_bytes()).into();
            writes.push(Write { key, value: Some(Bytes::new()), class: None });
        }
        self.commit(&new, writes, tau)?;
        self.node.trace.mark_under_faults(MARKS[0]);
        let nodes = self.node.member.membership().nodes();
        if nodes.iter().any(|one| !one.held_slots().includes(one.wanted_slots())) {
            self.node.trace.mark_under_faults(MARKS[1]);
        }
        Some(())
    }

    fn read(&mut self, definition: &Definition, tau: Timestamp) -> Option<()> {
        let index = self.random.pick(&[PRIMARY_INDEX, definition.index]);
        let direction = self.random.pick(&[Direction::Ascending, Direction::Descending]);
        let count = self.random.between(1, 3);
        let mut draw = |_| {
            let first = self.random.below(TENANTS);
            definition.range(index, first, first + self.random.pick(&[0, 0, 0, 1, TENANTS]))
        };
        let ranges: Vec<(Bytes, Bytes)> = (0..count).map(&mut draw).collect();
        let reads = RangeReads { ranges: ranges.clone(), direction, limit: None, then_reads: None };
        let together =
            if count > 1 { self.node.rows.read_ranges(&reads, tau).ok()? } else { Vec::new() };
        let mut together = together.into_iter();
        for range in ranges {
            let found = together.next().flatten();
            let mut rows = found.or_else(|| self.scan(range.clone(), direction, tau))?;
            if direction == Direction::Descending {
                rows.reverse();
            }
            let expected = definition.expected(index, &range);
            if rows != expected {
                let (node, found, expected) = (self.node.number, rows.len(), expected.len());
                self.node.trace.fault(format!(
                    "Placement: node {node} at {tau} reads {found} rows of {range:?}, which has {expected}"
                ));
            }
        }
        match Placement::of_index(TableId(definition.table), index) {
            _ if !self.node.rows.is_scattered() => {}
            Placement::WholeKey => {}
            Placement::LeadingColumn(_) => self.node.trace.mark_under_faults(MARKS[2]),
            Placement::EveryNode => self.node.trace.mark_under_faults(MARKS[3]),
        }
        Some(())
    }

    fn scan(
        &mut self,
        (start, end): (Bytes, Bytes),
        direction: Direction,
        tau: Timestamp,
    ) -> Option<Vec<StoredRow>> {
        let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
        let (mut cursor, mut rows) = (self.node.rows.scan(request).ok()?, Vec::new());
        while cursor.next_batch(&mut rows, 3).ok()? {
            if self.random.per_mille(100) {
                self.pause();
            }
        }
        Some(rows)
    }

    fn pause(&mut self) {
        block_on(tokio::time::sleep(Duration::from_millis(self.random.between(1, 300))));
    }
}

/// Starts the node's session, which runs while faults are injected.
pub fn start(node: &Arc<Node>, setup: &Setup) {
    let number = (setup.node << 22 | setup.incarnation << 12) as u32;
    let mut session = Session { node: node.clone(), random: setup.random(3), number };
    let record = setup.large.clone();
    fibers::spawn(&Handle::current(), move || {
        loop {
            session.pause();
            let stage = record.lock().stage;
            match stage {
                Stage::Forming => {}
                Stage::Running => _ = session.transact(),
                Stage::Ending | Stage::Auditing => return,
            }
        }
    });
}
