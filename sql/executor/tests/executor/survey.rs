//! Sampling of stored rows by key.

use executor::operators::pushdown::survey::Survey;

#[test]
fn sample_of_consecutive_keys_has_its_rate_and_no_period() {
    let is_sampled = |number: &u64| Survey { halvings: 3 }.samples(&number.to_be_bytes());
    let sampled: Vec<u64> = (0..80_000).filter(is_sampled).collect();
    assert!((9_500..10_500).contains(&sampled.len()), "{}", sampled.len());
    let adjacent = sampled.windows(2).filter(|pair| pair[1] == pair[0] + 1).count();
    assert!((1_000..1_500).contains(&adjacent), "{adjacent}");
}
