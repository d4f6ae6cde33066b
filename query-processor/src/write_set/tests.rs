//! Model test: compares a write set that spills at random times with a plain list of its writes.

use std::collections::BTreeMap;

use commit::claim::Claim;
use commit::staged::staging::user_keys;
use protocol::run::RunWrite;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

fn key(number: u32) -> Bytes {
    [FIRST_USER_KEY, &number.to_be_bytes()].concat().into()
}

/// An open scan, and the changes that it must still return regardless of later writes, spills and
/// rollbacks.
type OpenScan = (Changes, std::vec::IntoIter<Change>);

/// Reads a few changes from a random scan, and closes the scan at its end.
fn advance(scans: &mut Vec<OpenScan>, random: &mut StdRng) {
    let Some(index) = (random.next_u32() as usize).checked_rem(scans.len()) else { return };
    for _ in 0..random.next_u32() % 8 {
        let (changes, expected) = &mut scans[index];
        let next = expected.next();
        assert_eq!(changes.next().transpose().expect("readable"), next);
        if next.is_none() {
            drop(scans.swap_remove(index));
            return;
        }
    }
}

fn compare(
    set: &WriteSet,
    model: &[(Bytes, Version)],
    random: &mut StdRng,
    step: Step,
) -> Vec<OpenScan> {
    let before = random.next_u64() % (step + 2);
    let (start, end) = (key(random.next_u32() % 30), key(30 + random.next_u32() % 40));
    let earlier = model.iter().filter(|(_, version)| version.step < before);
    let visible: BTreeMap<Bytes, Option<Bytes>> =
        earlier.map(|(key, version)| (key.clone(), version.write.value.clone())).collect();
    assert_eq!(set.get(&start, before).expect("readable"), visible.get(&start).cloned());
    let is_nested = |(key, version): &(Bytes, Version)| {
        *key == start && version.step >= before && version.depth == 1
    };
    let was_written = set.was_written(&start, before, |depth| depth == 1).expect("readable");
    assert_eq!(was_written, model.iter().any(is_nested));
    let mut expected: Vec<Change> =
        visible.into_iter().filter(|(key, _)| (&start..&end).contains(&key)).collect();
    let mut scans = Vec::new();
    for direction in [Direction::Ascending, Direction::Descending] {
        let changes = set.changes((&start, &end), direction, before).into_iter().flatten();
        assert_eq!(changes.collect::<Result<Vec<_>, _>>().expect("readable"), expected);
        let open = set.changes((&start, &end), direction, before);
        scans.extend(open.map(|changes| (changes, expected.clone().into_iter())));
        expected.reverse();
    }
    scans
}

fn run(seed: u64) {
    let (mut random, directory) = (StdRng::seed_from_u64(seed), std::env::temp_dir());
    let (mut set, mut model, mut step) = (WriteSet::default(), Vec::<(Bytes, Version)>::new(), 0);
    let mut scans = Vec::new();
    for round in 0..1_500u32 {
        advance(&mut scans, &mut random);
        match random.next_u32() % 40 {
            0..=2 => set.spill(&directory).expect("writable"),
            3 => {
                let mark = step - random.next_u64() % (step + 1).min(4);
                set.roll_back_to(mark);
                model.retain(|(_, version)| version.step < mark);
                step += 1;
            }
            4..=9 => step += 1,
            14 => {
                let is_wanted = |key: &[u8]| !key[key.len() - 1].is_multiple_of(3);
                let mut newest = BTreeMap::new();
                let earlier =
                    |key: &Bytes| model.iter().any(|one| one.0 == key && one.1.step < step);
                for (key, version) in model.iter().filter(|one| is_wanted(&one.0)) {
                    let value = version.write.value.clone();
                    newest.insert(key.clone(), value.filter(|_| !earlier(key)));
                }
                let taken = set.take_new(step, is_wanted).expect("readable");
                let is_newest = |one: RunWrite<'_>| newest[one.key].as_deref() == one.value;
                assert!(taken.is_sorted() && taken.iter().all(is_newest));
                assert!(set.has_spilled() || taken.len() == newest.values().flatten().count());
                model.retain(|one| taken.search(&one.0).is_err());
            }
            10..=13 => scans.extend(compare(&set, &model, &mut random, step)),
            choice => {
                let value = (choice > 17).then(|| round.to_string().repeat(100).into());
                let class = if choice == 20 {
                    ConflictClass::Exclusive
                } else {
                    ConflictClass::NonKeyUpdate
                };
                let write = BufferedWrite::whole(value, Some(class));
                let (key, version) =
                    (key(random.next_u32() % 64), Version { step, depth: step as u32 % 2, write });
                set.insert(key.clone(), version.clone());
                model.push((key, version));
            }
        }
    }
    let mut expected = BTreeMap::<Bytes, BufferedWrite>::new();
    for (key, version) in model {
        expected.insert(key.clone(), version.write.after(expected.get(&key)));
    }
    let claim = |(key, write): (Bytes, BufferedWrite)| Claim {
        key,
        class: write.class,
        write: Some(write.value),
    };
    set.spill(&directory).expect("writable");
    let claims: Vec<Claim> =
        set.take_spilled().claims_in(user_keys()).collect::<SqlResult<_>>().expect("readable");
    assert_eq!(claims, expected.into_iter().map(claim).collect::<Vec<_>>());
}

#[test]
fn write_set_matches_model_across_spills_and_rollbacks() {
    let seeds = std::env::var("SEED").map_or(0..=7, |seed| {
        let seed = seed.parse().expect("a number");
        seed..=seed
    });
    for seed in seeds {
        let result = std::panic::catch_unwind(|| run(seed));
        assert!(
            result.is_ok(),
            "replay: SEED={seed} cargo test -p query-processor --lib write_set"
        );
    }
}
