//! The comparison of keys in searches and scans.

use std::cmp::Ordering;

const WORD_BYTES: usize = 8;
const INLINE_WORDS: usize = 3;

/// Compares keys by their bytes. Most differ or end within 24 bytes, which need no call of `memcmp`.
#[inline(always)]
pub fn compare(left: &[u8], right: &[u8]) -> Ordering {
    let common = left.len().min(right.len());
    let Some(last) = common.checked_sub(WORD_BYTES) else { return left.cmp(right) };
    for index in 0..INLINE_WORDS {
        // The last word overlaps the one before it.
        let at = last.min(index * WORD_BYTES);
        let word = |key: &[u8]| {
            u64::from_be_bytes(key[at..at + WORD_BYTES].try_into().expect("eight bytes"))
        };
        match word(left).cmp(&word(right)) {
            Ordering::Equal if at == last => return left.len().cmp(&right.len()),
            Ordering::Equal => {}
            unequal => return unequal,
        }
    }
    left[INLINE_WORDS * WORD_BYTES..].cmp(&right[INLINE_WORDS * WORD_BYTES..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_any_lengths_that_differ_at_any_byte_are_ordered_as_slices() {
        let mut keys = Vec::new();
        for length in 0..28 {
            keys.push(vec![1; length]);
            for (at, byte) in (0..length).flat_map(|at| [(at, 0), (at, 0xFF)]) {
                let mut key = vec![1; length];
                key[at] = byte;
                keys.push(key);
            }
        }
        for left in &keys {
            keys.iter().for_each(|right| assert_eq!(compare(left, right), left.cmp(right)));
        }
    }
}
