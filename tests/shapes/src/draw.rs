//! The seeded order of shapes.
//!
//! A run has time for few shapes, so each is the best of many random candidates: the one with the
//! most values that have not come up, and then with the most new pairs of values. The first shapes
//! also take the [`PRESSURES`] in turn.

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use crate::shape::{Change, Choices, DIMENSIONS, Keys, Load, Shape};

const CANDIDATES: usize = 100;
const VALUES_MAX: usize = 8;
const POSITIONS: usize = DIMENSIONS.len() * VALUES_MAX;

/// The combinations that strain a resource only together, and that few shapes have by chance. Each
/// gets a shape without the others, so that one finding does not hide the next. Paused scans can
/// exhaust memory at any size, so only the first has them.
const PRESSURES: [fn(&Shape) -> bool; 6] = [
    // More is written than fits in memory, while scans are paused.
    |shape| shape.pauses_scans() && shape.fills_memory(),
    // One statement touches more pages than fit in memory.
    |shape| matches!(shape.keys, Keys::Scattered | Keys::Random) && shape.fills_memory(),
    // Much space is freed, a little at a time.
    |shape| {
        matches!(shape.change, Change::Purge | Change::Queue)
            && shape.rows_per_commit() > 1
            && shape.fills_memory()
    },
    // A load that exceeds the caches returns to each page many times.
    |shape| {
        shape.keys == Keys::Random
            && shape.load == Load::Copy
            && shape.exceeds_caches()
            && shape.rows_per_group() >= 32
    },
    // Each small commit touches many trees at random.
    |shape| shape.keys == Keys::Random && shape.load == Load::Commits && shape.indexes >= 3,
    // A batch of a few thousand rows does not fit in memory.
    |shape| shape.has_operations && shape.rows_per_group() == 1 && shape.fills_memory(),
];

/// An endless sequence of shapes.
pub struct Draws {
    random: StdRng,
    /// The positions in [`PRESSURES`] that have not come up.
    pressures: Vec<usize>,
    /// How often each pair of values has come up. A value paired with itself counts that value.
    counts: Vec<u32>,
}

impl Draws {
    pub fn new(seed: u64) -> Draws {
        let mut random = StdRng::seed_from_u64(seed);
        let mut pressures: Vec<usize> = (0..PRESSURES.len()).collect();
        pressures.shuffle(&mut random);
        Draws { random, pressures, counts: vec![0; POSITIONS * POSITIONS] }
    }

    fn candidate(&mut self, pressure: Option<usize>) -> Shape {
        loop {
            let choices = DIMENSIONS.map(|(_, values)| self.random.random_range(0..values.len()));
            let shape = Shape::new(choices);
            let has_only = |wanted| {
                shape.pauses_scans() == (wanted == 0)
                    && PRESSURES
                        .iter()
                        .enumerate()
                        .all(|(at, holds)| holds(&shape) == (at == wanted))
            };
            if pressure.is_none_or(has_only) {
                return shape;
            }
        }
    }

    /// The number of new values in a shape, and of new pairs.
    fn novelty(&self, choices: Choices) -> (usize, usize) {
        let new = pairs(choices).filter(|(one, other)| self.counts[one * POSITIONS + other] == 0);
        new.fold((0, 0), |(values, all), (one, other)| {
            (values + usize::from(one == other), all + 1)
        })
    }
}

fn pairs(choices: Choices) -> impl Iterator<Item = (usize, usize)> {
    let position = move |dimension: usize| dimension * VALUES_MAX + choices[dimension];
    (0..choices.len())
        .flat_map(move |one| (0..=one).map(move |other| (position(one), position(other))))
}

impl Iterator for Draws {
    type Item = Shape;

    fn next(&mut self) -> Option<Shape> {
        let pressure = self.pressures.pop();
        let candidates: Vec<Shape> = (0..CANDIDATES).map(|_| self.candidate(pressure)).collect();
        let best = candidates.into_iter().max_by_key(|shape| self.novelty(shape.choices))?;
        for (one, other) in pairs(best.choices) {
            self.counts[one * POSITIONS + other] += 1;
        }
        Some(best)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_shapes_of_any_seed_have_every_pressure_and_every_value() {
        let seeds = if std::env::var_os("QUORATE_LONG_TESTS").is_some() { 10 } else { 1 };
        for seed in 0..seeds {
            let shapes: Vec<Shape> = Draws::new(seed).take(10).collect();
            assert!(PRESSURES.iter().all(|holds| shapes[..PRESSURES.len()].iter().any(holds)));
            for (at, (name, values)) in DIMENSIONS.iter().enumerate() {
                for (choice, value) in values.iter().enumerate() {
                    let is_drawn = shapes.iter().any(|shape| shape.choices[at] == choice);
                    assert!(is_drawn, "seed {seed} lacks {name}={value}");
                }
            }
        }
    }

    #[test]
    fn seed_determines_the_shapes() {
        let first = |seed| Draws::new(seed).take(2).collect::<Vec<_>>();
        assert_eq!(first(1), first(1));
        assert_ne!(first(1), first(2));
    }
}
