//! When the archiver makes requests, and what it reports of those that fail.

use std::sync::Arc;

use archive::OnGap;
use protocol::Timestamp;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::database::Database;
use crate::store::TestStore;

#[test]
fn a_failed_job_counts_until_a_job_succeeds() {
    let (mut database, store) = (Database::empty(), Arc::<TestStore>::default());
    database.work(&mut StdRng::seed_from_u64(1), 20, 1);
    let archiver = database.claim(store.clone(), OnGap::Refuse).expect("claims");
    let step = || (archiver.maintain(Timestamp::ZERO).is_ok(), archiver.has_failed_job());
    assert_eq!(step(), (true, false), "the first sweep");
    *store.is_read_only.lock() = true;
    assert_eq!(step(), (false, true), "the snapshot");
    *store.is_read_only.lock() = false;
    assert_eq!(step(), (true, true), "the sweep after it");
    assert_eq!(step(), (true, false), "the snapshot");
}
