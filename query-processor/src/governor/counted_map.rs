//! A concurrent map that counts as a lock of [`limits::shared`] while it is in use.

use std::hash::Hash;

use dashmap::DashMap;
use limits::shared::Held;

pub struct CountedMap<K, V>(DashMap<K, V>);

impl<K: Eq + Hash, V> Default for CountedMap<K, V> {
    fn default() -> Self {
        CountedMap(DashMap::new())
    }
}

impl<K, V> CountedMap<K, V> {
    /// The map. This locks nothing itself, but the entries and iterators that do cannot outlive it.
    #[inline]
    pub fn held(&self) -> Held<&DashMap<K, V>> {
        Held::new(&self.0)
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "under a lock that other sessions need")]
    fn limit_check_while_an_entry_is_locked_panics() {
        CountedMap::default().held().entry(1).or_insert_with(limits::check);
    }
}
