//! The size and the expiry of the outcomes of commits.

use std::sync::Arc;

use protocol::delivery::DeliverySink;
use protocol::transaction::DecidedTransaction;
use protocol::{ActiveVersion, ClusterVersion, Timestamp, TransactionId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use storage::engine::{KeyRange, Space};
use storage::{KvEngine, MemoryEngine, PageOptions, PagedEngine, Storage, StorageOptions};

use crate::support::*;

const SECOND: u64 = 1_000_000_000;
const START: u64 = 1_800_000_000 * SECOND;
const RETENTION: u64 = 600 * SECOND;

fn open(base: &Arc<MemoryEngine>, pages: &PageOptions, version: ClusterVersion) -> Arc<Storage> {
    let engine = Arc::new(PagedEngine::open(base.clone(), pages).expect("opens"));
    let options = StorageOptions { outcome_retention_nanos: RETENTION, ..Default::default() };
    let storage = Storage::open(engine, options).expect("opens");
    storage.follow_version(ActiveVersion::new(version));
    storage
}

/// A commit at `tau` whose id has the time `created`.
fn commit(tau: u64, created: u64, random: &mut StdRng) -> DecidedTransaction {
    let id = uuid::Builder::from_unix_timestamp_millis(created / 1_000_000, &random.random());
    DecidedTransaction { id: TransactionId(id.into_uuid()), ..transaction(tau, Vec::new()) }
}

/// The commits arrive at 10,000 a second. `docs/operating/sizing.md` has these sizes.
#[test]
fn outcome_takes_fifteen_stored_bytes_from_cluster_version_5_on() {
    const COMMITS: u64 = 20_000;
    let versions = [(ClusterVersion::V4, 35..54), (ClusterVersion::LATEST, 10..16)];
    for (version, expected) in versions {
        let (base, mut random) = (Arc::new(MemoryEngine::new()), StdRng::seed_from_u64(seed()));
        let commits = Vec::from_iter((0..COMMITS).map(|number| {
            let tau = START + number * 100_000 + random.random_range(0..100_000);
            commit(tau, tau, &mut random)
        }));
        let storage = open(&base, &PageOptions::default(), version);
        for (part, position) in commits.chunks(2_000).zip(1..) {
            let watermark = part[part.len() - 1].tau_commit.0;
            storage.apply(&delivery(part.to_vec(), watermark, position)).expect("applies");
        }
        storage.persist().expect("persists");
        let (mut pairs, mut bytes) = (KeyRange::all(Space::Pages).pairs(base.view().as_ref()), 0);
        while let Some((key, value)) = pairs.next().expect("reads") {
            bytes += (key.len() + value.len()) as u64;
        }
        assert!(expected.contains(&(bytes / COMMITS)), "{bytes} bytes at version {version}");
        let storage = open(&base, &PageOptions::default(), version);
        for DecidedTransaction { id, tau_commit, .. } in &commits {
            assert_eq!(storage.outcome(*id).expect("reads"), Some(*tau_commit));
        }
    }
}

/// Some ids are far older or newer than their commits. Storage is upgraded, and reopened now and then.
#[test]
fn outcome_is_kept_for_its_retention_and_then_removed_whatever_time_its_id_has() {
    let (base, mut random) = (Arc::new(MemoryEngine::new()), StdRng::seed_from_u64(seed()));
    let mut storage = open(&base, &PageOptions::tiny(), ClusterVersion::V4);
    let (mut tau, mut all) = (START, Vec::<(TransactionId, u64)>::new());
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
            storage = open(&base, &PageOptions::tiny(), ClusterVersion::LATEST);
        }
        for (id, committed) in &all {
            let (found, age) = (storage.outcome(*id).expect("reads"), tau - committed);
            assert!(age >= RETENTION || found == Some(Timestamp(*committed)), "{id} is lost");
            assert!(age <= RETENTION + 121 * SECOND || found.is_none(), "{id} is left");
        }
    }
}
