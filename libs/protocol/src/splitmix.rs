//! SplitMix64 (Steele, Lea and Flood 2014), for pseudo-random numbers that must never change.
//!
//! Simulations and tiny thresholds are replayed from a seed, and ANALYZE samples the same rows in
//! every release. Other code uses `rand`, whose sequences may change with its version.

const INCREMENT: u64 = 0x9E37_79B9_7F4A_7C15;

/// The number at `position` in the sequence of `seed`. The first position is 1.
#[inline]
pub const fn nth(seed: u64, position: u64) -> u64 {
    let value = seed.wrapping_add(position.wrapping_mul(INCREMENT));
    let value = (value ^ (value >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    value ^ (value >> 31)
}

/// Hashes `value` to the first number of its sequence.
#[inline]
pub const fn mix(value: u64) -> u64 {
    nth(value, 1)
}

/// Returns the next number of a sequence. `state` starts as the seed.
#[inline]
pub const fn next(state: &mut u64) -> u64 {
    let number = mix(*state);
    *state = state.wrapping_add(INCREMENT);
    number
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splitmix_sequence_of_a_seed_never_changes() {
        let expected = [0xE220_A839_7B1D_CDAF, 0x6E78_9E6A_A1B9_65F4, 0x06C4_5D18_8009_454F];
        let mut state = 0;
        assert_eq!([(); 3].map(|()| next(&mut state)), expected);
        assert_eq!([1, 2, 3].map(|position| nth(0, position)), expected);
    }
}
