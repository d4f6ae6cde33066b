//! The simulator's random choices, drawn from [`protocol::splitmix`].

/// A random number generator. The same seed always gives the same numbers.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Random {
        Random(seed ^ 0x6A09_E667_F3BC_C908)
    }

    pub fn word(&mut self) -> u64 {
        protocol::splitmix::next(&mut self.0)
    }

    /// A random number in the range `0..end`. `end` must not be zero. The modulo bias does not
    /// matter here.
    pub fn below(&mut self, end: u64) -> u64 {
        self.word() % end
    }

    pub fn index(&mut self, length: usize) -> usize {
        self.below(length as u64) as usize
    }

    /// A random number from `first` up to and including `last`.
    pub fn between(&mut self, first: u64, last: u64) -> u64 {
        first + self.below(last - first + 1)
    }

    pub fn per_mille(&mut self, chance: u64) -> bool {
        self.below(1_000) < chance
    }

    pub fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.index(all.len())]
    }
}
