//! The Bloom filter on the keys of a join.

use executor::keys::hash_all;
use executor::operators::key_filter::{KeyBloomFilter, TRIAL_ROWS};
use types::Datum;

#[test]
fn bloom_filter_has_no_false_negatives_and_few_false_positives() {
    let hash = |number: i64| hash_all([&Datum::Int8(number)]);
    for count in [0, 1, 100, 10_000] {
        let keys = KeyBloomFilter::new(count as usize, (0..count).map(hash));
        assert!((0..count).all(|number| keys.may_have(hash(number))));
        let wrong = (count..count + 10_000).filter(|number| keys.may_have(hash(*number)));
        assert!(wrong.count() < 50, "of {count}");
    }
}

#[test]
fn join_bloom_filter_is_disabled_if_it_rejects_few_rows() {
    let keys = KeyBloomFilter::new(1, [7].into_iter());
    for _ in 0..TRIAL_ROWS.get() as u32 {
        assert!(keys.is_selective());
        keys.count(true);
    }
    assert!(!keys.is_selective());
}
