//! A stalled replication slot holds the old versions only of the tables that it needs.

use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use protocol::delivery::DeliverySink;
use protocol::key::{DESCRIPTOR_TABLE, SLOT_TABLE, prefix, range_deletion_key, table_of};
use protocol::storage::{Direction, ReadError, ReadStorage};
use protocol::{TableId, Timestamp};
use storage::copy::copy_in;
use storage::engine::{KeyRange, Space};
use storage::{KvEngine, MemoryEngine, SlotNeeds, Storage};

use crate::support::{delivery, scan, short_retention, tiny_pages, transaction, write};

const HELD: TableId = TableId(2_000);
const OTHER: TableId = TableId(2_001);
const DROPPED: TableId = TableId(2_002);

/// Each version of a descriptor names a held table.
fn held_tables(
    _slots: &[Bytes],
    descriptors: &mut dyn Iterator<Item = (Bytes, Bytes)>,
) -> Option<BTreeSet<TableId>> {
    descriptors.map(|(_, value)| table_of(&value)).collect()
}

fn key(table: TableId, number: u64) -> Vec<u8> {
    [&prefix(table, 1)[..], &number.to_be_bytes()].concat()
}

struct Node {
    engine: Arc<dyn KvEngine>,
    storage: Arc<Storage>,
}

impl Node {
    /// Tables that are not held can be read for 100 nanoseconds.
    fn open(engine: Arc<dyn KvEngine>) -> Node {
        let storage = Storage::open(engine.clone(), short_retention(40)).expect("opens");
        storage.release_tables_with(SlotNeeds { all_tables_nanos: 60, held_tables });
        Node { engine, storage }
    }

    /// A slot stalls at 5. The descriptor that names `HELD` is deleted just after that.
    fn stalled() -> Node {
        let node = Node::open(tiny_pages(Arc::new(MemoryEngine::new())));
        node.commit(1, &[(key(DESCRIPTOR_TABLE, 0), Some(key(HELD, 0)))]);
        node.commit(5, &[(key(SLOT_TABLE, 0), Some(5_u64.to_be_bytes().to_vec()))]);
        node.commit(6, &[(key(DESCRIPTOR_TABLE, 0), None), (key(DROPPED, 0), Some(vec![1]))]);
        node.commit(7, &[(range_deletion_key(&prefix(DROPPED, 1)), Some(Vec::new()))]);
        node
    }

    fn commit(&self, tau: u64, rows: &[(Vec<u8>, Option<Vec<u8>>)]) {
        let writes = rows.iter().map(|(key, value)| write(key, value.as_deref())).collect();
        self.storage.apply(&delivery(vec![transaction(tau, writes)], tau, tau)).expect("applied");
    }

    /// Every ten nanoseconds, each table gets an update, an insert and a deletion.
    fn run(&self, times: std::ops::RangeInclusive<u64>) {
        for tau in times.step_by(10) {
            let value = Some(tau.to_be_bytes().to_vec());
            let rows = |table| {
                let deleted = (key(table, tau - 1), None);
                [(key(table, 0), value.clone()), deleted, (key(table, tau + 9), value.clone())]
            };
            self.commit(tau, &[rows(HELD), rows(OTHER)].concat());
            self.storage.collect(u64::MAX).expect("collects");
        }
    }

    /// The oldest timestamp at which `table` can be read. All answers from then on must be right.
    fn oldest(&self, table: TableId) -> u64 {
        let (storage, [start, end]) = (&*self.storage, [1, 2].map(|index| prefix(table, index)));
        let is_readable = |tau: &u64| {
            let value = storage.get(&key(table, 0), Timestamp(*tau));
            let rows = scan(storage, &start, &end, *tau, Direction::Ascending, 8);
            if matches!(value, Err(ReadError::TooOld { .. })) {
                assert_matches!(rows, Err(ReadError::TooOld { .. }));
                return false;
            }
            assert_eq!(value.expect("read").as_deref(), Some(&tau.to_be_bytes()[..]));
            assert_eq!(rows.expect("read").len(), 2);
            true
        };
        (10..=storage.watermark().0).step_by(10).filter(is_readable).min().expect("readable")
    }

    /// The number of stored versions and tombstones of `table`.
    fn versions(&self, table: TableId) -> usize {
        self.storage.persist().expect("persists");
        let mut count = 0;
        for (space, skipped) in [(Space::Latest, 0), (Space::Undo, 8)] {
            let mut pairs = KeyRange::all(space).pairs(&*self.engine.view());
            while let Some((key, _)) = pairs.next().expect("read") {
                count += usize::from(table_of(&key[skipped..]) == Some(table));
            }
        }
        count
    }
}

#[test]
fn stalled_slot_holds_only_its_tables_also_after_a_restart_and_in_a_copy() {
    let node = Node::stalled();
    node.run(10..=1_000);
    let (versions, held) = (node.versions(OTHER), node.versions(HELD));
    assert!(versions < 40 && held > 290 && node.versions(DROPPED) == 0, "{versions}, {held}");
    let (mut copy, engine) = (node.storage.copy_out(), Arc::new(MemoryEngine::new()));
    while let Some(chunk) = copy.next_chunk(4 << 10).expect("read") {
        copy_in(&*engine, &chunk).expect("stored");
    }
    for engine in [node.engine.clone(), engine as Arc<dyn KvEngine>] {
        let node = Node::open(engine);
        assert_eq!([node.oldest(HELD), node.oldest(OTHER)], [10, 900]);
        node.run(1_010..=2_000);
        assert_eq!([node.oldest(HELD), node.oldest(OTHER)], [10, 1_900]);
        assert_eq!(node.versions(OTHER), versions);
    }
}

#[test]
fn table_is_held_by_a_pin_and_from_its_publication_on() {
    let node = Node::stalled();
    let pin = node.storage.pin_snapshot(Timestamp(200));
    node.run(10..=500);
    assert_eq!(node.oldest(OTHER), 200);
    drop(pin);
    node.run(510..=600);
    node.commit(605, &[(key(DESCRIPTOR_TABLE, 1), Some(key(OTHER, 0)))]);
    node.run(610..=1_000);
    assert_eq!([node.oldest(HELD), node.oldest(OTHER)], [10, 500]);
    node.commit(1_005, &[(key(SLOT_TABLE, 0), None)]);
    node.run(1_010..=1_020);
    assert_eq!([node.oldest(HELD), node.oldest(OTHER)], [980, 980]);
    assert_eq!(node.engine.get(Space::Meta, b"table horizons"), Ok(None));
}

#[test]
fn slot_holds_all_tables_if_a_descriptor_is_unreadable() {
    let node = Node::stalled();
    node.commit(8, &[(key(DESCRIPTOR_TABLE, 1), Some(Vec::new()))]);
    node.run(10..=500);
    assert_eq!(node.oldest(OTHER), 10);
}
