//! The size and the expiry of the outcomes of commits.

use std::sync::Arc;

use protocol::delivery::DeliverySink;
use protocol::key::{OUTCOME_TABLE, PRIMARY_INDEX, prefix};
use protocol::transaction::DecidedTransaction;
use protocol::{Timestamp, TransactionId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use storage::engine::{KeyRange, Space, WriteBatch};
use storage::{KvEngine, MemoryEngine, PageOptions, PagedEngine, Storage, StorageOptions};

use crate::support::*;

const SECOND: u64 = 1_000_000_000;
const START: u64 = 1_800_000_000 * SECOND;
const RETENTION: u64 = 600 * SECOND;

fn open(base: &Arc<MemoryEngine>, pages: &PageOptions) -> Arc<Storage> {
    let engine = Arc::new(PagedEngine::open(base.clone(), pages).expect("opens"));
    let options = StorageOptions { outcome_retention_nanos: RETENTION, ..Default::default() };
    open_storage(engine, options)
}

/// A commit at `tau` whose id has the time `created`.
fn commit(tau: u64, created: u64, random: &mut StdRng) -> DecidedTransaction {
    let id = uuid::Builder::from_unix_timestamp_millis(created / 1_000_000, &random.random());
    DecidedTransaction { id: TransactionId(id.into_uuid()), ..transaction(tau, Vec::new()) }
}

/// The commits arrive at 10,000 a second. `docs/operating/sizing.md` has these sizes.
#[test]
fn outcome_takes_fifteen_stored_bytes() {
    const COMMITS: u64 = 20_000;
    let (base, mut random) = (Arc::new(MemoryEngine::new()), StdRng::seed_from_u64(seed()));
    let commits = Vec::from_iter((0..COMMITS).map(|number| {
        let tau = START + number * 100_000 + random.random_range(0..100_000);
        commit(tau, tau, &mut random)
    }));
    let storage = open(&base, &PageOptions::default());
    for (part, position) in commits.chunks(2_000).zip(1..) {
        let watermark = part[part.len() - 1].tau_commit.0;
        storage.apply(&delivery(part.to_vec(), watermark, position)).expect("applies");
    }
    storage.persist().expect("persists");
    let (mut pairs, mut bytes) = (KeyRange::all(Space::Pages).pairs(base.view().as_ref()), 0);
    while let Some((key, value)) = pairs.next().expect("reads") {
        bytes += (key.len() + value.len()) as u64;
    }
    assert!((10..16).contains(&(bytes / COMMITS)), "{bytes} bytes");
    let storage = open(&base, &PageOptions::default());
    for DecidedTransaction { id, tau_commit, .. } in &commits {
        assert_eq!(storage.outcome(*id).expect("reads"), Some(*tau_commit));
    }
}

/// Some ids are far older or newer than their commits. Storage is reopened now and then.
#[test]
fn outcome_is_kept_for_its_retention_and_then_removed_whatever_time_its_id_has() {
    let (base, mut random) = (Arc::new(MemoryEngine::new()), StdRng::seed_from_u64(seed()));
    // The queue may also list an id that has the time of its commit.
    let (listed, mut batch) = (commit(START, START, &mut random).id, WriteBatch::new());
    let key = [&prefix(OUTCOME_TABLE, PRIMARY_INDEX)[..], listed.0.as_bytes()].concat();
    batch.put(Space::Outcomes, &key, &[&START.to_be_bytes()]);
    let key = [&START.to_be_bytes()[..], &[0; 4]].concat();
    batch.put(Space::OutcomeTimes, &key, &[listed.0.as_bytes()]);
    base.write(&batch).expect("writes");
    let mut storage = open(&base, &PageOptions::tiny());
    let (mut tau, mut all) = (START, vec![(listed, START)]);
    for round in 1..=60 {
        let commits = Vec::from_iter((0..20).map(|_| {
            tau += random.random_range(1..4 * SECOND);
            let skew = [0, 59, 61, 300, 700, 5_000][random.random_range(0..6)] * SECOND;
            commit(tau, if random.random() { tau - skew } else { tau + skew }, &mut random)
        }));
        all.extend(commits.iter().map(|one| (one.id, one.tau_commit.0)));
        storage.apply(&delivery(commits, tau, round)).expect("applies");
        storage.collect(u64::MAX).expect("collects");
        if round % 10 == 0 {
            storage.persist().expect("persists");
            storage = open(&base, &PageOptions::tiny());
        }
        for (id, committed) in &all {
            let (found, age) = (storage.outcome(*id).expect("reads"), tau - committed);
            assert!(age >= RETENTION || found == Some(Timestamp(*committed)), "{id} is lost");
            assert!(age <= RETENTION + 121 * SECOND || found.is_none(), "{id} is left");
        }
    }
}
