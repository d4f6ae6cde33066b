//! A sorted buffer of keys and values, with interpolation search.
//!
//! Each probe costs a CPU cache miss, and a binary search of two thousand rows needs eleven probes.
//! Row keys are often consecutive numbers, so the search estimates the position by interpolating
//! between the first and last keys. It then moves from there in exponentially growing steps. A
//! correct estimate needs one probe, and a bad one about twice as many as a binary search.

use std::cmp::Ordering;

#[derive(Default)]
pub struct Rows {
    bytes: Vec<u8>,
    /// For each pair, the offsets in `bytes` at which its key and its value begin.
    places: Vec<(u32, u32)>,
    scale: Scale,
}

/// The inputs for estimating a key's position by interpolation. `shared` is the length of the
/// prefix that all keys have in common. `first` and `last` are the next eight bytes of the first
/// key and of the last key.
#[derive(Default)]
struct Scale {
    shared: usize,
    first: u64,
    last: u64,
}

/// Returns the eight bytes of `key` that follow its first `shared` bytes, as a number that sorts
/// like the key.
fn head(key: &[u8], shared: usize) -> u64 {
    let mut head = [0; 8];
    let rest = key.get(shared..).unwrap_or_default();
    let length = rest.len().min(8);
    head[..length].copy_from_slice(&rest[..length]);
    u64::from_be_bytes(head)
}

impl Rows {
    /// Adds a pair whose key is above all others.
    pub fn push(&mut self, key: &[u8], stored: &[u8]) {
        let offset = |bytes: &Vec<u8>| u32::try_from(bytes.len()).expect("a span is small");
        let key_at = offset(&self.bytes);
        self.bytes.extend_from_slice(key);
        self.places.push((key_at, offset(&self.bytes)));
        self.bytes.extend_from_slice(stored);
    }

    /// Prepares the buffer for searches. No more pairs may be added.
    pub fn finish(&mut self) {
        self.bytes.shrink_to_fit();
        self.places.shrink_to_fit();
        if let Some(last) = self.places.len().checked_sub(1) {
            let (first, last) = (self.key(0), self.key(last));
            let shared = first.iter().zip(last).take_while(|(one, other)| one == other).count();
            self.scale = Scale { shared, first: head(first, shared), last: head(last, shared) };
        }
    }

    pub fn len(&self) -> usize {
        self.places.len()
    }

    pub fn key(&self, index: usize) -> &[u8] {
        let (key_at, value_at) = self.places[index];
        &self.bytes[key_at as usize..value_at as usize]
    }

    pub fn stored(&self, index: usize) -> &[u8] {
        let end =
            self.places.get(index + 1).map_or(self.bytes.len(), |(key_at, _)| *key_at as usize);
        &self.bytes[self.places[index].1 as usize..end]
    }

    /// The index that `key` would have if the keys were uniformly distributed.
    fn guess(&self, key: &[u8]) -> usize {
        let Scale { shared, first, last } = self.scale;
        let (range, distance) = (last - first, head(key, shared).clamp(first, last) - first);
        let steps = self.places.len() as u128 - 1;
        match range {
            0 => 0,
            _ => (u128::from(distance) * steps / u128::from(range)) as usize,
        }
    }

    /// The index of the first key at or after `key`. Requires [`Rows::finish`].
    pub fn first_at(&self, key: &[u8]) -> usize {
        let (mut low, mut high) = (0, self.places.len());
        if high == 0 {
            return 0;
        }
        // Invariant: the keys before `low` are less than `key`, and those from `high` on are not.
        let (mut look, mut step) = (self.guess(key), 1);
        while low < high {
            match self.key(look).cmp(key) {
                Ordering::Equal => return look,
                Ordering::Less => low = look + 1,
                Ordering::Greater => high = look,
            }
            // Move away from the initial guess in exponentially growing steps. Once a step would
            // pass the middle of the remaining range, probe the middle instead, as in a binary
            // search.
            let middle = low.midpoint(high);
            look = if low > look {
                middle.min(low + step)
            } else {
                middle.max(high.saturating_sub(step))
            };
            step *= 4;
        }
        low
    }

    pub fn size_bytes(&self) -> usize {
        self.bytes.capacity() + self.places.capacity() * size_of::<(u32, u32)>()
    }

    /// The total size of the stored keys and values, in bytes.
    pub fn filled_bytes(&self) -> usize {
        self.bytes.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(keys: &[Vec<u8>]) -> Rows {
        let mut rows = Rows::default();
        for key in keys {
            rows.push(key, b"value");
        }
        rows.finish();
        rows
    }

    /// Compares the search with `partition_point`, for each key and its neighbours.
    fn check(mut keys: Vec<Vec<u8>>) {
        keys.sort();
        keys.dedup();
        let rows = rows(&keys);
        let mut asked = vec![Vec::new(), vec![0xff; 12]];
        for key in &keys {
            let (mut above, mut below) = (key.clone(), key.clone());
            above.push(0);
            below.pop();
            asked.extend([key.clone(), above, below]);
        }
        for key in asked {
            let expected = keys.partition_point(|known| *known < key);
            assert_eq!(rows.first_at(&key), expected, "{key:x?} among {} keys", keys.len());
        }
    }

    #[test]
    fn row_cache_key_search_is_correct_for_any_key_distribution() {
        check(Vec::new());
        check(vec![b"one".to_vec()]);
        let numbered = |of: &dyn Fn(u64) -> u64| {
            (0..700).map(|n| [b"table".to_vec(), of(n).to_be_bytes().to_vec()].concat()).collect()
        };
        check(numbered(&|n| n));
        check(numbered(&|n| n * n * n));
        check(numbered(&|n| u64::MAX - (1 << (n % 64)) - n / 64));
        check(numbered(&|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
        check((0..300_usize).map(|n| vec![b'a'; n]).collect());
    }

    #[test]
    fn row_cache_interpolation_search_guesses_exactly_for_uniform_keys() {
        let keys: Vec<Vec<u8>> = (0..2_048_u32).map(|n| n.to_be_bytes().to_vec()).collect();
        let rows = rows(&keys);
        assert!(keys.iter().enumerate().all(|(index, key)| rows.guess(key) == index));
    }
}
