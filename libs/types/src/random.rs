//! A seeded generator for the property tests.

pub(crate) struct Random(pub(crate) u64);

impl Random {
    /// A number below `bound`.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % bound
    }

    pub(crate) fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.below(choices.len())]
    }

    /// Fewer than `bound` of the `parts`, joined.
    pub(crate) fn text(&mut self, parts: &[&str], bound: usize) -> String {
        (0..self.below(bound)).map(|_| self.pick(parts)).collect()
    }
}
