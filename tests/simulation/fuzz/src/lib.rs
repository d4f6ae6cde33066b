//! A mutation fuzzer for the decoders of untrusted bytes: from files, other nodes and clients.
//!
//! A target takes a random number generator. It builds an input, usually a valid one with a few
//! bytes changed, decodes it, and asserts the invariants of any accepted value. [`campaign`] runs a
//! target with consecutive seeds. A panic or a slow input fails the test and prints the seed that
//! reproduces it.
//!
//! ```text
//! cargo test -p fuzz                                  a fixed number of inputs for each target
//! FUZZ_SECONDS=1800 cargo test -p fuzz -- --nocapture half an hour for each
//! FUZZ_SEED=17 cargo test -p fuzz row_decoder         one input again
//! ```
//!
//! The short run always uses the same seeds, so its result depends only on the code. A run with
//! `FUZZ_SECONDS` starts at a random seed.
//!
//! Mutations are not coverage-guided, so they reach little beyond their valid inputs. Each target
//! therefore starts from inputs of every shape in its format.

#![allow(clippy::print_stdout, reason = "what a failing test prints is its report")]

use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The time limit for one input, with a margin for a busy machine.
const INPUT_LIMIT: Duration = Duration::from_secs(5);

/// Fuzzes `target`. By default it runs `inputs` times. With `FUZZ_SECONDS` set it runs for that
/// long, and with `FUZZ_SEED` set it runs once with that seed.
///
/// `name` must be the test's name, because a failure prints a replay command with `name` as the
/// test filter.
pub fn campaign(name: &str, inputs: u64, mut target: impl FnMut(&mut StdRng)) {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    if let Some(seed) = number("FUZZ_SEED") {
        return target(&mut StdRng::seed_from_u64(seed));
    }
    let limit = number("FUZZ_SECONDS").map(Duration::from_secs);
    let first = limit.map_or(0, |_| u64::from(rand::random::<u32>()));
    let begun = Instant::now();
    let mut seed = first << 20;
    while limit.map_or(seed < inputs, |limit| begun.elapsed() < limit) {
        let running = Running { name, seed };
        let started = Instant::now();
        target(&mut StdRng::seed_from_u64(seed));
        let taken = started.elapsed();
        assert!(taken < INPUT_LIMIT, "{name}: an input took {taken:?}");
        drop(running);
        seed += 1;
    }
    println!("{name}: {} inputs from seed {} on", seed - (first << 20), first << 20);
}

/// A guard that prints the current seed if the fuzz target panics.
struct Running<'a> {
    name: &'a str,
    seed: u64,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{0}: FUZZ_SEED={1} cargo test -p fuzz {0}", self.name, self.seed);
        }
    }
}

/// Applies a few random bit flips, overwrites, truncations, deletions, duplications and insertions.
pub fn mutate(bytes: &mut Vec<u8>, random: &mut StdRng) {
    const BOUNDARY_BYTES: [u8; 10] = [0, 1, 2, 3, 0x7f, 0x80, 0xfe, 0xff, b'"', b'\\'];
    for _ in 0..random.random_range(0..6) {
        let at = random.random_range(0..=bytes.len());
        let end = (at + random.random_range(0..9)).min(bytes.len());
        match random.random_range(0..7) {
            0 if at < bytes.len() => bytes[at] ^= 1 << random.random_range(0..8),
            1 if at < bytes.len() => {
                bytes[at] = BOUNDARY_BYTES[random.random_range(0..BOUNDARY_BYTES.len())]
            }
            2 => bytes.truncate(at),
            3 => drop(bytes.drain(at..end)),
            4 => {
                let piece: Vec<u8> = bytes[at..end].to_vec();
                bytes.splice(at..at, piece);
            }
            5 => bytes.insert(at, random.random()),
            // Overwrite four bytes with a boundary value, to hit length and count fields.
            _ if at + 4 <= bytes.len() => {
                let numbers = [0, 1, -1, i32::MAX, i32::MIN, 1 << 20, 0x0100_0000];
                let number = numbers[random.random_range(0..numbers.len())];
                let bytes_of = if random.random_bool(0.5) {
                    number.to_be_bytes()
                } else {
                    number.to_le_bytes()
                };
                bytes[at..at + 4].copy_from_slice(&bytes_of);
            }
            _ => {}
        }
    }
}

/// A random sample with a few bytes changed. Invalid UTF-8 is replaced.
pub fn mutated_text(samples: &[&str], random: &mut StdRng) -> String {
    let mut bytes = samples[random.random_range(0..samples.len())].as_bytes().to_vec();
    if random.random_bool(0.2) {
        let other = samples[random.random_range(0..samples.len())].as_bytes();
        let at = random.random_range(0..=bytes.len());
        bytes.splice(at..at, other.iter().copied());
    }
    mutate(&mut bytes, random);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Up to `most` random bytes.
pub fn noise(most: usize, random: &mut StdRng) -> Vec<u8> {
    let mut bytes = vec![0; random.random_range(0..=most)];
    random.fill(&mut bytes[..]);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "found")]
    fn fuzzer_fails_when_its_target_panics() {
        campaign("target_panic", 100_000, |random| {
            assert!(random.random_range(0..100) != 7, "found");
        });
    }

    #[test]
    fn fuzz_inputs_are_deterministic() {
        let input = || mutated_text(&["select 1", "[1, 2]"], &mut StdRng::seed_from_u64(5));
        assert_eq!(input(), input());
    }
}
