//! Randomized test of the archiver while the cluster's data directory is copied, rolled back and
//! wiped. `SEED=N` replays the test with one seed.

use std::sync::Arc;

use archive::{Error, OnGap};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::database::{DAY, Database, settle};
use crate::store::TestStore;

fn new_archive(database: &mut Database, random: &mut StdRng) -> Arc<TestStore> {
    let store = Arc::<TestStore>::default();
    let archiver = database.claim(store.clone(), OnGap::Skip).expect("claims");
    database.work(random, 1, 1);
    settle(&archiver, DAY).expect("settles");
    store
}

/// Runs one random history, and returns how often the archiver refused to continue the archive.
fn simulate(seed: u64) -> usize {
    eprintln!("replay with: SEED={seed} cargo test -p archive rolled_back");
    let random = &mut StdRng::seed_from_u64(seed);
    let mut database = Database::empty();
    let mut store = new_archive(&mut database, random);
    let (mut copies, mut is_replaced, mut refusals) = (vec![database.copy()], false, 0);
    for _ in 0..100 {
        match random.random_range(0..12) {
            0 => database.work(random, 2, 1),
            1..5 => database.work(random, 0, 1),
            5 | 6 => copies.push(database.copy()),
            7 => {
                let now = database.now;
                database = match random.random_range(0..6) {
                    0 => {
                        let mut wiped = Database::empty();
                        wiped.id = database.id;
                        wiped
                    }
                    1 => copies.choose(random).expect("at least one").copy(),
                    _ => copies.last().expect("at least one").copy(),
                };
                // In half of the rollbacks, only the data directory is rolled back and the clock
                // keeps its current time. In the other half, the clock is rolled back too.
                if random.random() {
                    database.now = database.now.max(now);
                }
                is_replaced = true;
            }
            _ => {
                let before = store.objects.lock().clone();
                match database.claim(store.clone(), OnGap::Skip) {
                    Ok(archiver) => {
                        database.work(random, 0, 1);
                        settle(&archiver, DAY).expect("settles");
                        database.assert_restores(archiver.archive(), database.now);
                    }
                    Err(error @ (Error::Incompatible(_) | Error::NotReady(_))) if is_replaced => {
                        assert!(*store.objects.lock() == before, "a refused claim wrote");
                        if matches!(error, Error::Incompatible(_)) {
                            store = new_archive(&mut database, random);
                            (is_replaced, refusals) = (false, refusals + 1);
                        }
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }
    refusals
}

#[test]
fn cluster_rolled_back_to_an_old_copy_cannot_corrupt_its_archive() {
    match std::env::var("SEED") {
        Ok(seed) => _ = simulate(seed.parse().expect("a number")),
        Err(_) => {
            assert!((0..20).map(simulate).sum::<usize>() >= 20, "the runs have too few refusals")
        }
    }
}

/// A rolled-back data directory still has the latest archived commit, but lacks an earlier commit
/// from another journal.
///
/// The archiver detects this from each journal's last commit timestamp.
#[test]
fn archiver_rejects_a_data_directory_that_lost_an_earlier_commit() {
    let random = &mut StdRng::seed_from_u64(1);
    let mut original = Database::empty();
    let store = new_archive(&mut original, random);
    let archiver = original.claim(store.clone(), OnGap::Refuse).expect("claims");

    let (mut complete, mut torn) = (original.copy(), original.copy());
    for journal in [0, 1] {
        original.now = original.now.next();
        original.write(journal, 0, Some([1, 0]));
        complete.copy_pending(&original, journal);
    }
    torn.copy_pending(&original, 1);
    for database in [&mut original, &mut complete, &mut torn] {
        database.deliver();
    }
    settle(&archiver, DAY).expect("settles");
    original.assert_restores(archiver.archive(), original.now);

    torn.work(random, 0, 1);
    assert!(matches!(torn.claim(store.clone(), OnGap::Skip), Err(Error::Incompatible(_))));
    assert!(complete.claim(store, OnGap::Refuse).is_ok());
}
