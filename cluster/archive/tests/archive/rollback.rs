//! The archiver of a cluster whose data directory is copied, rolled back and wiped at random. `SEED=N` replays one run.

use std::sync::Arc;

use archive::{Error, OnGap};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use crate::database::{DAY, Database, settle};
use crate::store::TestStore;

fn new_archive(database: &mut Database, random: &mut StdRng) -> Arc<TestStore> {
    let store = Arc::<TestStore>::default();
    let archiver = database.claim(store.clone(), OnGap::Skip).expect("claims");
    database.work(random, 1, 1);
    settle(&archiver, DAY).expect("settles");
    store
}

/// Returns how often the archive was refused.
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
                // Otherwise the clock has gone back too.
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
fn a_rolled_back_cluster_is_archived_exactly_or_refused_without_a_write() {
    match std::env::var("SEED") {
        Ok(seed) => _ = simulate(seed.parse().expect("a number")),
        Err(_) => assert!((0..20).map(simulate).sum::<usize>() >= 20, "the runs are too tame"),
    }
}
