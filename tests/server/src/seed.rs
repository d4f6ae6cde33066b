//! The seed of a randomized test. It is fixed, so that every run makes the same choices.

const DEFAULT_SEED: u64 = 1;

/// Returns the number in the environment variable `SEED`, or else the default seed. Prints it, so
/// that the output of a failed test shows it.
pub fn seed() -> u64 {
    let seed =
        std::env::var("SEED").map_or(DEFAULT_SEED, |text| text.parse().expect("SEED is a number"));
    eprintln!("SEED={seed}");
    seed
}
