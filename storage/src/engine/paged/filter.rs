//! A Bloom filter of the keys of one page. It exists only in memory.

use xxhash_rust::xxh3::xxh3_64;

use super::page::Page;

/// Each key sets five bits of one word. About one absent key in a hundred then passes the filter.
const KEYS_PER_WORD: usize = 5;

pub(super) struct KeyFilter(Box<[u64]>);

impl KeyFilter {
    pub fn of(page: &Page) -> KeyFilter {
        let mut filter = KeyFilter(vec![0; page.len() / KEYS_PER_WORD + 1].into());
        for index in 0..page.len() {
            let (word, bits) = filter.bits_of(page.key(index));
            filter.0[word] |= bits;
        }
        filter
    }

    #[inline]
    fn bits_of(&self, key: &[u8]) -> (usize, u64) {
        let hash = xxh3_64(key);
        let bits = (0..5).fold(0, |bits, field| bits | 1 << (hash >> (6 * field) & 63));
        ((((hash >> 32) * self.0.len() as u64) >> 32) as usize, bits)
    }

    #[inline]
    pub fn may_contain(&self, key: &[u8]) -> bool {
        let (word, bits) = self.bits_of(key);
        self.0[word] & bits == bits
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_passes_every_key_of_its_page_and_few_others() {
        let keys: Vec<[u8; 4]> = (0..300_u32).map(u32::to_be_bytes).collect();
        let entries: Vec<_> = keys.iter().map(|key| (&key[..], Some(&[][..]))).collect();
        let filter = KeyFilter::of(&Page::pack(&entries));
        assert!(keys.iter().all(|key| filter.may_contain(key)));
        let passed = (300..10_300_u32).filter(|key| filter.may_contain(&key.to_be_bytes()));
        assert!(passed.count() < 200);
    }
}
