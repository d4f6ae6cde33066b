//! A merge on several threads stores the same pairs as one thread does. Checks: I2.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::TableId;
use protocol::delivery::DeliverySink;
use protocol::key::{PRIMARY_INDEX, prefix, range_deletion_key};
use protocol::transaction::DecidedWrite;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use storage::engine::{KeyRange, Space};
use storage::{KvEngine, MemoryEngine, PageOptions, PagedEngine, Storage, StorageOptions};

use crate::support::{delivery, open_storage, seed, transaction, write};

struct Node {
    base: Arc<MemoryEngine>,
    engine: Arc<PagedEngine>,
    storage: Arc<Storage>,
}

/// A serial node and a parallel one.
fn nodes(pages: &PageOptions) -> [Node; 2] {
    [1, 4].map(|write_threads| {
        let pages = PageOptions { write_threads, keys_per_thread: 8, ..pages.clone() };
        let base = Arc::new(MemoryEngine::default());
        let engine = Arc::new(PagedEngine::open(base.clone(), &pages).expect("opens"));
        let options = StorageOptions { buffer_bytes: 64 << 20, ..StorageOptions::default() };
        let storage = open_storage(engine.clone(), options);
        while storage.compact().expect("converts") {}
        Node { base, engine, storage }
    })
}

fn key(table: u32, number: u32) -> Vec<u8> {
    [&prefix(TableId(20_000 + table), PRIMARY_INDEX)[..], &number.to_be_bytes()].concat()
}

fn commit(nodes: &[Node], tau: u64, writes: &[DecidedWrite]) {
    for node in nodes {
        let delivery = delivery(vec![transaction(tau, writes.to_vec())], tau, tau);
        node.storage.apply(&delivery).expect("applies");
    }
}

fn pairs(engine: &dyn KvEngine, space: Space) -> Vec<(Vec<u8>, Vec<u8>)> {
    let (mut stream, mut pairs) = (KeyRange::all(space).pairs(&*engine.view()), Vec::new());
    while let Some((key, value)) = stream.next().expect("reads") {
        pairs.push((key.to_vec(), value.to_vec()));
    }
    pairs
}

/// Also compares what the parallel node has after a restart.
fn assert_equal_after_merge([serial, parallel]: &[Node; 2], spaces: &[Space]) {
    serial.storage.persist().expect("persists");
    parallel.storage.persist().expect("persists");
    let reopened =
        PagedEngine::open(parallel.base.clone(), &PageOptions::default()).expect("opens");
    for &space in spaces {
        let expected = pairs(&*serial.engine, space);
        assert!(pairs(&*parallel.engine, space) == expected, "{space:?}");
        assert!(pairs(&reopened, space) == expected, "{space:?} after a restart");
    }
}

#[test]
fn parallel_merge_stores_the_same_pairs_as_a_serial_one() {
    let mut random = StdRng::seed_from_u64(seed());
    // With the small cache, batches run out of room and are written through. Its slices then depend on
    // the timing of the threads, and so does the grouping of the garbage collection queue.
    for (cache_bytes, spaces) in [(64 << 20, &Space::ALL[..]), (16 << 10, &[Space::Latest])] {
        let nodes = nodes(&PageOptions { cache_bytes, ..PageOptions::tiny() });
        for tau in 10..90 {
            let (table, first) = (random.random_range(0..3), random.random_range(0..3_000));
            let width = [10, 300, 3_000][random.random_range(0..3)];
            let mut writes = BTreeMap::new();
            for _ in 0..random.random_range(1..300) {
                let value = vec![tau as u8; random.random_range(0..60)];
                let number = first + random.random_range(0..width);
                writes.insert(key(table, number), random.random_bool(0.7).then_some(value));
            }
            if random.random_bool(0.05) {
                let rows = prefix(TableId(20_000 + table), PRIMARY_INDEX);
                writes = BTreeMap::from([(range_deletion_key(&rows), Some(Vec::new()))]);
            }
            let writes = writes.iter().map(|(key, value)| write(key, value.as_deref()));
            commit(&nodes, tau, &Vec::from_iter(writes));
            if random.random_bool(0.2) {
                assert_equal_after_merge(&nodes, spaces);
            }
        }
        assert_equal_after_merge(&nodes, spaces);
    }
}

#[test]
fn parallel_merge_gives_way_to_a_slice_that_supersedes_too_much() {
    let rows = |numbers: std::ops::Range<u32>, value: Option<&[u8]>| {
        Vec::from_iter(numbers.map(|number| write(&key(0, number), value)))
    };
    for commits in [1, 4] {
        let nodes = nodes(&PageOptions::default());
        commit(&nodes, 10, &rows(0..400, Some(&[7; 30 << 10])));
        assert_equal_after_merge(&nodes, &[Space::Latest]);
        for (tau, part) in (20..).zip(rows(0..400, None).chunks(400 / commits)) {
            commit(&nodes, tau, part);
        }
        assert_equal_after_merge(&nodes, &[Space::Latest, Space::Undo]);
        assert_eq!(pairs(&*nodes[1].engine, Space::Undo).len(), 400);
    }
}
