//! The Bloom filter over the keys in one file of archived changes (a log layer). A clone, which
//! reads its rows directly from the archive, uses it to skip most files when it looks up a single
//! key.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
pub use xxhash_rust::xxh3::xxh3_64 as hash;

const BITS_PER_KEY: usize = 10;
const PROBES: u64 = 4;

/// A Bloom filter over key hashes. An empty filter matches every key.
#[derive(Serialize, Deserialize)]
pub struct Bloom(Bytes);

/// The filter bits for a key's hash, each as a byte offset and a bit mask.
fn probes(hash: u64, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    (0..PROBES).map(move |probe| {
        let mixed = hash.wrapping_add(probe.wrapping_mul(hash.rotate_left(32)));
        (((u128::from(mixed) * bytes as u128) >> 64) as usize, 1 << (mixed % 8))
    })
}

impl Bloom {
    pub fn new(hashes: &[u64]) -> Bloom {
        let mut bits = vec![0; (hashes.len() * BITS_PER_KEY).div_ceil(8)];
        for hash in hashes {
            probes(*hash, bits.len()).for_each(|(byte, mask)| bits[byte] |= mask);
        }
        Bloom(bits.into())
    }

    pub fn may_contain(&self, key: &[u8]) -> bool {
        self.0.is_empty()
            || probes(hash(key), self.0.len()).all(|(byte, mask)| self.0[byte] & mask != 0)
    }
}
